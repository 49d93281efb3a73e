//! Shows the cluster IPs of services as IPAddress objects, and tells of values that several services have.
//!
//! The services' claims decide who has an address (see [`claims`](trireme_world::network::claims)). These objects follow them, so
//! deleting one by hand frees nothing. After an import of objects from another cluster, two services can have the same
//! address or node port. The older one keeps it, and events tell of the other.

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{owners, times},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::Service,
    meta::v1::ObjectMeta,
    networking::v1::{IpAddress, IpAddressSpec, ParentReference},
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write},
    network::{
        claims::{Claim, MANAGED_BY, MANAGER, claims_of},
        shared_claims::{holder_of, lost_claims, sharing_with},
    },
};

/// Label with the address family.
const FAMILY: &str = "ipaddress.kubernetes.io/ip-family";
/// Seconds after which an address is looked at again whose object still names the service that had it before.
const TAKEOVER_SECONDS: i64 = 1;
/// Seconds between two events about the same value of two services.
const REMINDER_SECONDS: i64 = 600;

/// The controller. Keys are those of services, and of IPAddresses, which have no namespace.
pub(crate) struct IpAddressController;

impl Controller for IpAddressController {
    fn name(&self) -> &'static str {
        "service-ip-address-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((old, new)) = change.of::<Service>() {
            let claims = |service: Option<&Service>| service.map(|service| claims_of(service)).unwrap_or_default();
            let (before, after) = (claims(old), claims(new));
            if before != after {
                keys.insert(change.key.clone());
                keys.extend(before.symmetric_difference(&after).filter_map(address_key));
                let services = [old, new].into_iter().flatten();
                keys.extend(services.flat_map(|service| sharing_with(world, service)));
            }
        } else if let Some((old, new)) = change.of::<IpAddress>() {
            keys.insert(change.key.clone());
            keys.extend([old, new].into_iter().flatten().filter_map(service_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let services = world.list::<Service>("").map(owners::key_of);
        services
            .chain(world.list::<IpAddress>("").map(owners::key_of))
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        if key.namespace.is_empty() {
            let stale = world.get::<IpAddress>(key).filter(|address| is_stale(world, address));
            outcome.writes.extend(stale.map(Write::delete_any_version));
            return outcome;
        }
        let Some(service) = world.get::<Service>(key) else {
            return outcome;
        };
        let lost = lost_claims(world, service);
        for address_key in claims_of(service).difference(&lost).filter_map(address_key) {
            match world.get::<IpAddress>(&address_key) {
                None if world.is_unreadable(&IpAddress::INFO, &address_key) => {}
                None => outcome
                    .writes
                    .push(Write::Create(Box::new(object(&address_key.name, key)))),
                Some(present) if is_stale(world, present) => {
                    outcome.requeue_at = Some(times::plus_seconds(context.now, TAKEOVER_SECONDS));
                }
                Some(_) => {}
            }
        }
        if !lost.is_empty() {
            outcome.events = lost.iter().map(|claim| conflict(service, claim)).collect();
            let reminder = times::plus_seconds(context.now, REMINDER_SECONDS);
            outcome.requeue_at = times::earlier(outcome.requeue_at, Some(reminder));
        }
        outcome
    }
}

/// Returns the key of the object that shows an address.
fn address_key(claim: &Claim) -> Option<ObjectKey> {
    match claim {
        Claim::ClusterIp(address) => Some(ObjectKey::new("", address.to_string())),
        Claim::NodePort(_) | Claim::PodRange(_) => None,
    }
}

/// Returns the event about a value that belongs to an older service, in the words of Kubernetes.
fn conflict(service: &Service, claim: &Claim) -> EventRecord {
    let (reason, value) = match claim {
        Claim::ClusterIp(address) => {
            let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
            ("ClusterIPAlreadyAllocated", format!("Cluster IP [{family}]:{address}"))
        }
        Claim::NodePort(port) => ("PortAlreadyAllocated", format!("Port {port}")),
        Claim::PodRange(range) => ("CIDRNotAvailable", format!("Range {range}")),
    };
    let message = format!("{value} was assigned to multiple services; please recreate service");
    EventRecord::about(service, EventType::Warning, reason, message)
}

/// The service that an address belongs to, if this controller wrote the object.
fn service_of(address: &IpAddress) -> Option<ObjectKey> {
    let manager = metadata_of(address).labels.get(MANAGED_BY);
    manager.filter(|manager| *manager == MANAGER)?;
    let parent = address.spec.as_ref()?.parent_ref.as_ref()?;
    let is_service = parent.group == Service::INFO.group && parent.resource == Service::INFO.plural;
    is_service.then(|| ObjectKey::new(parent.namespace.as_str(), parent.name.as_str()))
}

/// True if an address does not belong to its service any more.
fn is_stale(world: &World, address: &IpAddress) -> bool {
    let Some(key) = service_of(address) else { return false };
    let is_known = world.get::<Service>(&key).is_some() || !world.is_unreadable(&Service::INFO, &key);
    let claim = metadata_of(address).name.parse().map(Claim::ClusterIp);
    let holder = claim.ok().and_then(|claim| holder_of(world, &claim));
    is_known && !owners::is_terminating(address) && holder.map(owners::key_of) != Some(key)
}

fn object(address: &str, service: &ObjectKey) -> IpAddress {
    let family = if address.contains(':') { "IPv6" } else { "IPv4" };
    let labels = [(FAMILY, family), (MANAGED_BY, MANAGER)];
    IpAddress {
        metadata: Some(ObjectMeta {
            name: address.to_owned(),
            labels: labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            ..ObjectMeta::default()
        }),
        spec: Some(IpAddressSpec {
            parent_ref: Some(ParentReference {
                resource: Service::INFO.plural.to_owned(),
                namespace: service.namespace.clone(),
                name: service.name.clone(),
                ..ParentReference::default()
            }),
        }),
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{at, mk_service};

    use super::*;
    use crate::harness::Harness;

    /// Each address with its service.
    fn shown(harness: &Harness) -> Vec<(String, String)> {
        let addresses = harness.list::<IpAddress>().into_iter();
        let shown = addresses.map(|address| {
            let parent = service_of(address).map_or_else(|| "another".to_owned(), |key| key.to_string());
            (metadata_of(address).name.clone(), parent)
        });
        shown.collect()
    }

    fn service(name: &str, address: &str) -> Service {
        let mut service = mk_service("default", name);
        let spec = service.spec.as_mut().unwrap();
        spec.cluster_ip = address.into();
        spec.cluster_ips = vec![address.into()];
        service
    }

    #[test]
    fn each_cluster_ip_has_an_object() {
        let mut harness = Harness::with(vec![Box::new(IpAddressController)], 1);
        harness.create(service("web", "10.96.0.7"));
        harness.create(service("headless", "None"));
        let reserved = object("10.96.0.9", &ObjectKey::new("default", "front"));
        harness.create(IpAddress {
            metadata: Some(ObjectMeta {
                name: "10.96.0.9".into(),
                ..ObjectMeta::default()
            }),
            ..reserved
        });
        harness.settle();
        let web = || ("10.96.0.7".to_owned(), "default/web".to_owned());
        let front = || ("10.96.0.9".to_owned(), "another".to_owned());
        assert_eq!(shown(&harness), [web(), front()]);

        harness.delete::<IpAddress>("", "10.96.0.7", None);
        harness.settle();
        assert_eq!(shown(&harness), [web(), front()], "the service still has the address");

        // Another service gets the address at once.
        harness.delete::<Service>("default", "web", None);
        harness.create(service("next", "10.96.0.7"));
        harness.pass_seconds(TAKEOVER_SECONDS + 1);
        assert_eq!(
            shown(&harness),
            [("10.96.0.7".to_owned(), "default/next".to_owned()), front()]
        );
        harness.delete::<Service>("default", "next", None);
        harness.settle();
        assert_eq!(shown(&harness), [front()]);
    }

    /// Case 30 of the network: two services with one address after an import.
    #[test]
    fn the_older_of_two_services_keeps_a_value_of_both() {
        for (seed, names) in [(1, ["old", "young"]), (2, ["young", "old"])] {
            let mut harness = Harness::with(vec![Box::new(IpAddressController)], seed);
            for name in names {
                let mut service = service(name, "10.96.0.7");
                let spec = service.spec.as_mut().unwrap();
                (spec.r#type, spec.ports[0].node_port) = ("NodePort".into(), 30_080);
                let meta = service.metadata.as_mut().unwrap();
                meta.creation_timestamp = Some(at(if name == "old" { 1 } else { 2 }));
                harness.put(Box::new(service));
                harness.settle();
            }
            harness.pass_seconds(TAKEOVER_SECONDS + 1);
            let shown_for = |name: &str| vec![("10.96.0.7".to_owned(), format!("default/{name}"))];
            assert_eq!(shown(&harness), shown_for("old"));
            let young = harness.get::<Service>("default", "young");
            assert_eq!(lost_claims(&harness.store, young).len(), 2);
            let expected = "Cluster IP [IPv4]:10.96.0.7 was assigned to multiple services; please recreate service";
            assert!(harness.messages("ClusterIPAlreadyAllocated").contains(&expected));
            let about = |reason: &str| {
                harness
                    .events
                    .iter()
                    .rfind(|event| event.reason == reason)
                    .unwrap()
                    .key
                    .clone()
            };
            assert_eq!(about("PortAlreadyAllocated").name, "young");

            harness.delete::<Service>("default", "old", None);
            harness.pass_seconds(TAKEOVER_SECONDS + 1);
            assert_eq!(shown(&harness), shown_for("young"), "the value is free");
        }
    }
}
