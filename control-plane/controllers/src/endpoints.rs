//! Writes the addresses of a Service's pods to the Endpoints object of the same name, for clients that do not read
//! EndpointSlices yet.
//!
//! An object holds at most [`ADDRESSES_PER_ENDPOINTS`] addresses and says so if there are more.

mod subsets;

use std::collections::BTreeSet;

use trireme_apimachinery::limits::ADDRESSES_PER_ENDPOINTS;
use trireme_kinds::{
    facts::{endpoint_slices::HEADLESS, owners},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{Endpoints, Service},
    meta::v1::ObjectMeta,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

use super::endpoint_slice;

/// Label of the objects that this controller writes.
const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
/// This controller, in that label.
const MANAGER: &str = "endpoint-controller";
/// Annotation of objects that lack some addresses.
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// Value of that annotation.
const TRUNCATED: &str = "truncated";
/// Annotation of objects that old clients elect their leaders with. Such objects belong to no Service.
pub(super) const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";

/// Controller of Endpoints.
pub(crate) struct EndpointsController;

impl Controller for EndpointsController {
    fn name(&self) -> &'static str {
        "endpoints-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<Service>().is_some() {
            keys.insert(change.key.clone());
        } else if change.of::<Endpoints>().is_some() {
            if world.get::<Service>(&change.key).is_some_and(endpoint_slice::is_ours) {
                keys.insert(change.key.clone());
            }
        } else {
            endpoint_slice::add_services_of_pod(change, world, keys);
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let services = world.list::<Service>("").map(owners::key_of);
        let written = world.list::<Endpoints>("").filter(|endpoints| is_managed(endpoints));
        services.chain(written.map(owners::key_of)).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let present = world.get::<Endpoints>(key);
        let write = match world.get::<Service>(key) {
            None if world.is_unreadable(&Service::INFO, key) => None,
            // As in Kubernetes, Endpoints are deleted with their Service, even if a user wrote them.
            None => present.and_then(delete),
            Some(service) if !endpoint_slice::is_ours(service) => None,
            Some(service) if present.is_none() && endpoint_slice::is_closed(world, service) => None,
            Some(service) => {
                let wanted = wanted(world, service, present);
                match present {
                    None => Some(Write::Create(Box::new(wanted))),
                    Some(present) if *present == wanted => None,
                    Some(_) => Some(Write::Update(Box::new(wanted))),
                }
            }
        };
        Outcome {
            writes: write.into_iter().collect(),
            ..Outcome::default()
        }
    }
}

fn is_managed(endpoints: &Endpoints) -> bool {
    metadata_of(endpoints)
        .labels
        .get(MANAGED_BY)
        .is_some_and(|manager| manager == MANAGER)
}

fn delete(endpoints: &Endpoints) -> Option<Write> {
    let stays = metadata_of(endpoints).annotations.contains_key(LEADER) || owners::is_terminating(endpoints);
    (!stays).then(|| Write::delete_any_version(endpoints))
}

fn wanted(world: &World, service: &Service, present: Option<&Endpoints>) -> Endpoints {
    let mut wanted = present.cloned().unwrap_or_else(|| Endpoints {
        metadata: Some(ObjectMeta {
            namespace: metadata_of(service).namespace.clone(),
            name: metadata_of(service).name.clone(),
            ..ObjectMeta::default()
        }),
        ..Endpoints::default()
    });
    let (subsets, is_truncated) = subsets::of(world, service, ADDRESSES_PER_ENDPOINTS);
    wanted.subsets = subsets;
    let meta = wanted.metadata.get_or_insert_default();
    meta.labels.clone_from(&metadata_of(service).labels);
    meta.labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    if service.spec.as_ref().is_some_and(|spec| spec.cluster_ip == "None") {
        meta.labels.insert(HEADLESS.to_owned(), String::new());
    } else {
        meta.labels.remove(HEADLESS);
    }
    if is_truncated {
        meta.annotations.insert(OVER_CAPACITY.to_owned(), TRUNCATED.to_owned());
    } else {
        meta.annotations.remove(OVER_CAPACITY);
    }
    wanted
}

#[cfg(test)]
mod tests;
