//! Writes the addresses of a Service's pods to EndpointSlices.
//!
//! Existing slices keep their endpoints as long as these are still wanted, so a change of one pod changes one slice.
//! Slices of Services without a selector belong to users and are not touched. The garbage collector deletes the slices
//! of a deleted Service.

pub(crate) mod endpoints;
pub(super) mod packing;
mod topology;

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{
        endpoint_slices::{MANAGED_BY, SERVICE_NAME},
        owners, pods, selectors,
    },
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{Node, Pod, Service},
    discovery::v1::EndpointSlice,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write},
    network::truncated_at,
};

/// This controller, in that label.
pub(crate) const MANAGER: &str = "endpointslice-controller.k8s.io";

/// Controller of EndpointSlices.
pub(crate) struct EndpointSliceController;

impl Controller for EndpointSliceController {
    fn name(&self) -> &'static str {
        "endpointslice-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<Service>().is_some() {
            keys.insert(change.key.clone());
        }
        if let Some((old, new)) = change.of::<EndpointSlice>() {
            for slice in [old, new].into_iter().flatten() {
                if let Some(service) = metadata_of(slice).labels.get(SERVICE_NAME) {
                    keys.insert(ObjectKey::new(change.key.namespace.as_str(), service.as_str()));
                }
            }
        }
        add_services_of_pod(change, world, keys);
        if let Some((old, new)) = change.of::<Node>()
            && old.map(endpoints::zone_of) != new.map(endpoints::zone_of)
        {
            let pods = world.pods_on_node(&change.key.name);
            keys.extend(pods.flat_map(|pod| services_of(world, pod)));
        }
        if let Some((old, new)) = change.of::<Node>()
            && old.and_then(topology::cpus_of) != new.and_then(topology::cpus_of)
        {
            let services = world.list::<Service>("");
            let automatic = services.filter(|service| is_ours(service) && topology::is_automatic(service));
            keys.extend(automatic.map(owners::key_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<Service>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let Some(service) = world.get::<Service>(key) else {
            return Outcome::default();
        };
        // The limit holds for the slices of users, too.
        let mut events: Vec<EventRecord> = limit_warning(world, service).into_iter().collect();
        if !is_ours(service) {
            return Outcome {
                events,
                ..Outcome::default()
            };
        }
        let mut wanted = endpoints::wanted(world, service);
        if topology::is_automatic(service) {
            events.extend(topology::set_hints(world, service, &mut wanted));
        }
        let labels = [(SERVICE_NAME, &*key.name), (MANAGED_BY, MANAGER)];
        let mut existing = world.with_labels::<EndpointSlice>(&key.namespace, &labels);
        existing.retain(|slice| !owners::is_terminating(*slice));
        let mut writes = packing::pack(service, wanted, existing, context.seed);
        if is_closed(world, service) {
            writes.retain(|write| !matches!(write, Write::Create(_)));
        }
        Outcome {
            writes,
            events,
            ..Outcome::default()
        }
    }
}

/// True if the Service or its namespace is being deleted. It gets no new objects, but the existing ones must follow its pods: a
/// finalizer can keep it for long, nodes serve it meanwhile, and other pods get the free addresses.
pub(super) fn is_closed(world: &World, service: &Service) -> bool {
    owners::is_terminating(service) || world.is_namespace_closed(&metadata_of(service).namespace)
}

/// Returns an event if nodes get only a part of a Service's endpoints.
fn limit_warning(world: &World, service: &Service) -> Option<EventRecord> {
    let used = truncated_at(world, service)?;
    let message = format!(
        "Only {used} endpoints get connections, because the service has too many pairs of a port and an endpoint; \
         split it into several services"
    );
    Some(EventRecord::about(
        service,
        EventType::Warning,
        "TooManyEndpoints",
        message,
    ))
}

/// Adds the Services whose endpoints a change of a pod affects.
pub(super) fn add_services_of_pod(change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
    let Some((old, new)) = change.of::<Pod>() else { return };
    if let (Some(old), Some(new)) = (old, new)
        && endpoints::looks_same(old, new)
    {
        return;
    }
    let pods = [old, new].into_iter().flatten();
    keys.extend(pods.flat_map(|pod| services_of(world, pod)));
}

/// Returns the Services that select a pod.
fn services_of(world: &World, pod: &Pod) -> Vec<ObjectKey> {
    let meta = metadata_of(pod);
    let services = world.services_selecting(&meta.namespace, &meta.labels).into_iter();
    let selecting = services.filter(|service| selects(service, pod));
    selecting.map(owners::key_of).collect()
}

/// True if the control plane finds the Service's endpoints by its selector.
pub(super) fn is_ours(service: &Service) -> bool {
    service
        .spec
        .as_ref()
        .is_some_and(|spec| !spec.selector.is_empty() && spec.r#type != "ExternalName")
}

pub(super) fn selects(service: &Service, pod: &Pod) -> bool {
    is_ours(service)
        && service
            .spec
            .as_ref()
            .is_some_and(|spec| selectors::contains(&metadata_of(pod).labels, &spec.selector))
}

/// Returns the pods that a Service selects.
pub(crate) fn pods_of<'a>(world: &'a World, service: &'a Service) -> impl Iterator<Item = &'a Pod> {
    let selector = service.spec.iter().flat_map(|spec| &spec.selector);
    let labels: Vec<(&str, &str)> = selector.map(|(key, value)| (key.as_str(), value.as_str())).collect();
    let pods = world.with_labels::<Pod>(&metadata_of(service).namespace, &labels);
    pods.into_iter()
        .filter(|pod| selects(service, pod) && !pods::is_finished(pod))
}

#[cfg(test)]
mod tests;
