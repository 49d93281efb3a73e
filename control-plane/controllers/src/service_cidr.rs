//! Keeps the ranges of cluster IPs ready, and holds those that are being deleted until no service needs them.

use std::collections::BTreeSet;

use ipnet::IpNet;
use trireme_admission::network_settings::ranges_of;
use trireme_kinds::{
    facts::{conditions, owners, times},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{core::v1::Service, networking::v1::ServiceCidr};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
    network::claims::{Claim, claims_of},
};

/// Finalizer of ranges that services may use.
const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
/// Condition that says whether services get addresses.
const READY: &str = "Ready";
/// Seconds after which every server knows that a range is being deleted, and gives out none of its addresses any more.
const DELETION_GRACE_SECONDS: i64 = 10;

/// The controller.
pub(crate) struct ServiceCidrController;

impl Controller for ServiceCidrController {
    fn name(&self) -> &'static str {
        "service-cidr-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        let is_range = change.of::<ServiceCidr>().is_some();
        if is_range {
            keys.insert(change.key.clone());
        }
        if is_range || change.of::<Service>().is_some() {
            // A new range, or a service that is gone, may let another range go.
            let going = world
                .list::<ServiceCidr>("")
                .filter(|range| owners::is_terminating(*range));
            keys.extend(going.map(owners::key_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<ServiceCidr>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let Some(object) = world.get::<ServiceCidr>(key) else {
            return outcome;
        };
        let has_finalizer = metadata_of(object)
            .finalizers
            .iter()
            .any(|finalizer| finalizer == FINALIZER);
        let Some(since) = metadata_of(object).deletion_timestamp else {
            let write = if has_finalizer {
                set_ready(object, true, context)
            } else {
                let mut changed = object.clone();
                let finalizers = &mut changed.metadata.get_or_insert_default().finalizers;
                finalizers.push(FINALIZER.to_owned());
                Some(Write::UpdateMetadata(Box::new(changed)))
            };
            outcome.writes.extend(write);
            return outcome;
        };
        if !has_finalizer {
            return outcome;
        }
        if is_needed(world, object) {
            outcome.writes.extend(set_ready(object, false, context));
            return outcome;
        }
        let end = times::plus_seconds(since, DELETION_GRACE_SECONDS);
        if times::is_after(end, context.now) {
            outcome.requeue_at = Some(end);
            return outcome;
        }
        let mut released = object.clone();
        let finalizers = &mut released.metadata.get_or_insert_default().finalizers;
        finalizers.retain(|finalizer| finalizer != FINALIZER);
        outcome.writes.push(Write::UpdateMetadata(Box::new(released)));
        outcome
    }
}

/// True if a service has an address that no other range contains.
fn is_needed(world: &World, object: &ServiceCidr) -> bool {
    let others = world
        .list::<ServiceCidr>("")
        .filter(|other| !owners::is_terminating(*other));
    let others: Vec<IpNet> = others.flat_map(ranges_of).collect();
    let own: Vec<IpNet> = ranges_of(object)
        .filter(|range| !others.iter().any(|other| other.contains(range)))
        .collect();
    let claims = world.list::<Service>("").flat_map(|service| claims_of(service));
    let mut addresses = claims.filter_map(|claim| match claim {
        Claim::ClusterIp(address) => Some(address),
        Claim::NodePort(_) | Claim::PodRange(_) => None,
    });
    !own.is_empty()
        && addresses.any(|address| {
            let is_in = |ranges: &[IpNet]| ranges.iter().any(|range| range.contains(&address));
            is_in(&own) && !is_in(&others)
        })
}

fn set_ready(object: &ServiceCidr, is_ready: bool, context: &Context) -> Option<Write> {
    let (reason, message) = if is_ready {
        ("", "Kubernetes Service CIDR is ready")
    } else {
        (
            "Terminating",
            "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR",
        )
    };
    let mut changed = object.clone();
    let found = &mut changed.status.get_or_insert_default().conditions;
    let status = conditions::text(is_ready);
    conditions::set(found, READY, status, reason, message, context.now).then(|| Write::UpdateStatus(Box::new(changed)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::testing::mk_service;
    use trireme_proto::{api::meta::v1::Condition, json::decode_value};

    use super::*;
    use crate::harness::Harness;

    fn range(name: &str, cidr: &str) -> ServiceCidr {
        let json = json!({"metadata": {"name": name}, "spec": {"cidrs": [cidr]}});
        decode_value(&json).expect("a range").value
    }

    fn ready(harness: &Harness, name: &str) -> Condition {
        let object: &ServiceCidr = harness.get("", name);
        object.status.as_ref().unwrap().conditions[0].clone()
    }

    #[test]
    fn a_range_stays_until_no_service_needs_it() {
        let mut harness = Harness::with(vec![Box::new(ServiceCidrController)], 1);
        harness.create(range("old", "10.80.0.0/24"));
        let mut service = mk_service("default", "web");
        service.spec.as_mut().unwrap().cluster_ip = "10.80.0.7".into();
        harness.put(Box::new(service));
        harness.settle();
        assert_eq!(ready(&harness, "old").status, "True");

        harness.delete::<ServiceCidr>("", "old", None);
        harness.pass_seconds(DELETION_GRACE_SECONDS + 1);
        let condition = ready(&harness, "old");
        assert_eq!(
            (condition.status.as_str(), condition.reason.as_str()),
            ("False", "Terminating")
        );
        // A larger range takes the addresses over.
        harness.create(range("new", "10.80.0.0/16"));
        harness.settle();
        assert_eq!(harness.list::<ServiceCidr>().len(), 1);

        harness.delete::<ServiceCidr>("", "new", None);
        harness.settle();
        assert_eq!(ready(&harness, "new").status, "False");
        harness.delete::<Service>("default", "web", None);
        harness.settle();
        assert_eq!(harness.list::<ServiceCidr>().len(), 1, "servers may not know yet");
        harness.pass_seconds(DELETION_GRACE_SECONDS + 1);
        assert!(harness.list::<ServiceCidr>().is_empty());
    }
}
