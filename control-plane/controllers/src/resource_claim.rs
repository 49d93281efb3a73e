//! Makes the claims to devices that pods have templates for, and frees the devices of pods that have ended.

use std::collections::BTreeSet;

use trireme_apimachinery::limits::COPIES_PER_RECONCILE_BYTES;
use trireme_kinds::{
    facts::{
        device_claims,
        device_claims::{ClaimUse, NAME_IN_POD, PROTECTION},
        node_selectors, owners, pods, times,
    },
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{Node, Pod, PodResourceClaimStatus},
    meta::v1::ObjectMeta,
    resource::v1::{ResourceClaim, ResourceClaimConsumerReference, ResourceClaimTemplate},
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write, copy_bytes},
};

use super::{
    names::{self, StableHash},
    volume_protection::with_finalizer,
};

/// Controller of claims to devices. Keys are pods and claims; both of one name are reconciled together.
pub struct ResourceClaimController;

impl Controller for ResourceClaimController {
    fn name(&self) -> &'static str {
        "resourceclaim-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((old, new)) = change.of::<Pod>() {
            for pod in old.into_iter().chain(new) {
                add_keys(world, pod, keys);
            }
        } else if let Some((old, new)) = change.of::<ResourceClaim>() {
            keys.insert(change.key.clone());
            let owner = old
                .or(new)
                .and_then(|claim| owners::controller_key::<Pod>(metadata_of(claim)));
            keys.extend(owner.filter(|_| new.is_none()));
        } else if change.of::<ResourceClaimTemplate>().is_some() {
            let name = change.key.name.as_str();
            let is_named = |pod: &&Pod| device_claims::claims_of(pod).any(|used| used.template == Some(name));
            let pods = world.list::<Pod>(&change.key.namespace);
            keys.extend(pods.filter(is_named).map(owners::key_of));
        } else if change.of::<Node>().is_some() && change.new.is_none() {
            keys.extend(world.list::<ResourceClaim>("").map(owners::key_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let mut keys: BTreeSet<ObjectKey> = world.list::<ResourceClaim>("").map(owners::key_of).collect();
        world.list::<Pod>("").for_each(|pod| add_keys(world, pod, &mut keys));
        keys
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let is_open = !world.is_namespace_closed(&key.namespace);
        let pod = world
            .get::<Pod>(key)
            .filter(|pod| pods::is_active(pod) && !pods::is_bound(pod));
        if let Some(pod) = pod.filter(|_| is_open) {
            make_claims(world, pod, context, &mut outcome);
        }
        if let Some(claim) = world.get::<ResourceClaim>(key) {
            outcome.writes.extend(settle(world, claim));
        }
        outcome
    }
}

/// Adds a pod with claims, and those of them that exist. It can name thousands of others.
fn add_keys(world: &World, pod: &Pod, keys: &mut BTreeSet<ObjectKey>) {
    let key = owners::key_of(pod);
    for used in device_claims::claims_of(pod) {
        let claim = used.claim.map(|claim| ObjectKey::new(key.namespace.as_str(), claim));
        keys.extend(claim.filter(|claim| world.get::<ResourceClaim>(claim).is_some()));
        keys.insert(key.clone());
    }
}

/// Makes the claims of a pod's templates, and notes their names in the pod.
fn make_claims(world: &World, pod: &Pod, context: &Context, outcome: &mut Outcome) {
    let key = owners::key_of(pod);
    let mut created_bytes = 0;
    let mut changed = pod.clone();
    let statuses = &mut changed.status.get_or_insert_default().resource_claim_statuses;
    for (index, used) in (0..).zip(device_claims::claims_of(pod)) {
        let Some(template) = used.template else { continue };
        if created_bytes >= COPIES_PER_RECONCILE_BYTES {
            // New claims start no pass for their pod.
            outcome.requeue_at = Some(times::plus_seconds(context.now, 1));
            break;
        }
        let name = used
            .claim
            .map_or_else(|| name_for(pod, &used, index), ToOwned::to_owned);
        let fail = |why: &str| {
            let message = format!("PodResourceClaim {}: {why}", used.name);
            EventRecord::about(pod, EventType::Warning, "FailedResourceClaimCreation", message)
        };
        match world.get::<ResourceClaim>(&ObjectKey::new(key.namespace.as_str(), name.as_str())) {
            Some(claim) if device_claims::is_made_for(claim, pod) => {}
            Some(_) => {
                outcome
                    .events
                    .push(fail(&format!("resourceclaim {name:?} belongs to something else")));
                continue;
            }
            None => {
                let Some(template) = world.get(&ObjectKey::new(key.namespace.as_str(), template)) else {
                    outcome
                        .events
                        .push(fail(&format!("resourceclaimtemplate {template:?} not found")));
                    continue;
                };
                let claim = claim_for(pod, &used, &name, template);
                created_bytes += copy_bytes(&claim);
                outcome.writes.push(Write::Create(Box::new(claim)));
            }
        }
        if !used.is_settled {
            statuses.push(PodResourceClaimStatus {
                name: used.name.to_owned(),
                resource_claim_name: Some(name),
            });
        }
    }
    if pods::status(&changed) != pods::status(pod) {
        outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
    }
}

/// Returns the name of a claim that is made for a pod. It is always the same one.
fn name_for(pod: &Pod, used: &ClaimUse<'_>, index: u64) -> String {
    let prefix = format!("{}-{}-", metadata_of(pod).name, used.name);
    let seed = StableHash::new().write(owners::uid_of(pod).as_bytes()).finish();
    names::generate(&prefix, seed, index, |_| false)
}

fn claim_for(pod: &Pod, used: &ClaimUse<'_>, name: &str, template: &ResourceClaimTemplate) -> ResourceClaim {
    let template = template.spec.clone().unwrap_or_default();
    let from = template.metadata.unwrap_or_default();
    let mut annotations = from.annotations;
    annotations.insert(NAME_IN_POD.into(), used.name.to_owned());
    ResourceClaim {
        metadata: Some(ObjectMeta {
            name: name.to_owned(),
            namespace: metadata_of(pod).namespace.clone(),
            labels: from.labels,
            annotations,
            owner_references: vec![owners::controller_reference(pod)],
            ..ObjectMeta::default()
        }),
        spec: template.spec,
        status: None,
    }
}

/// Returns the next write for a claim: its users without pods that have ended, no devices without users, and its finalizer.
fn settle(world: &World, claim: &ResourceClaim) -> Option<Write> {
    let (key, status) = (owners::key_of(claim), device_claims::status(claim));
    let pod_of = |user: &ResourceClaimConsumerReference| {
        let pod = world.get::<Pod>(&ObjectKey::new(key.namespace.as_str(), user.name.as_str()));
        pod.filter(|pod| owners::uid_of(*pod) == user.uid)
    };
    let owner = owners::controller_named::<Pod>(metadata_of(claim));
    let is_for_ended_pod = owner.is_some_and(|owner| {
        let pod = world.get::<Pod>(&ObjectKey::new(key.namespace.as_str(), owner.name.as_str()));
        pod.is_some_and(|pod| owners::uid_of(pod) == owner.uid && has_ended(pod))
    });
    let mut changed = claim.clone();
    let users = &mut changed.status.get_or_insert_default().reserved_for;
    users.retain(|user| user.resource != "pods" || pod_of(user).is_some_and(|pod| !has_ended(pod)));
    if is_out_of_reach(world, claim) && !users.iter().filter_map(pod_of).any(pods::is_bound) {
        // The node of the devices is gone. The scheduler finds others.
        users.clear();
    }
    let is_unused = users.is_empty();
    if is_unused && status.allocation.is_some() {
        let status = changed.status.get_or_insert_default();
        status.allocation = None;
        status.devices.clear();
    }
    if device_claims::status(&changed) != status {
        return Some(Write::UpdateStatus(Box::new(changed)));
    }
    if is_for_ended_pod && is_unused && !owners::is_terminating(claim) {
        return Some(Write::Delete {
            info: &ResourceClaim::INFO,
            uid: owners::uid_of(claim).to_owned(),
            key,
            resource_version: String::new(),
            grace_period_seconds: None,
        });
    }
    if status.allocation.is_none() && !owners::is_terminating(claim) {
        // kube-scheduler adds the finalizer first, and the allocation in a second write.
        return None;
    }
    let changed = with_finalizer(claim, PROTECTION, status.allocation.is_some())?;
    Some(Write::UpdateMetadata(Box::new(changed)))
}

/// True if the pod uses no devices any more, and never will.
fn has_ended(pod: &Pod) -> bool {
    pods::is_finished(pod) || (owners::is_terminating(pod) && !pods::is_bound(pod))
}

/// True if no node can use the claim's devices.
fn is_out_of_reach(world: &World, claim: &ResourceClaim) -> bool {
    let allocation = device_claims::status(claim).allocation.as_ref();
    let selector = allocation.and_then(|allocation| allocation.node_selector.as_ref());
    selector.is_some_and(|selector| {
        let is_reached = |node: &Node| {
            let meta = metadata_of(node);
            node_selectors::matches(selector, &meta.name, &meta.labels)
        };
        // The selector mostly names one node, so this one is looked up before all are read.
        let rules = selector.node_selector_terms.iter().flat_map(|term| &term.match_fields);
        let names = rules.flat_map(|rule| &rule.values);
        let named = names.filter_map(|name| world.get::<Node>(&ObjectKey::new("", name.as_str())));
        !named.chain(world.list::<Node>("")).any(is_reached)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trireme_kinds::testing::mk_pod;
    use trireme_proto::{
        api::resource::v1::{DeviceClass, ResourceSlice},
        json::decode_value,
    };

    use super::*;
    use crate::harness::Harness;

    fn decoded<K: Kind>(json: &Value) -> K {
        decode_value::<K>(json).expect("an object").value
    }

    /// A cluster with one device, on the second of two nodes.
    fn cluster(seed: u64) -> Harness {
        let mut harness = Harness::new(2, seed);
        harness.settle();
        harness.create(decoded::<ResourceSlice>(&json!({"metadata": {"name": "s"}, "spec": {
            "driver": "gpu.example.com", "nodeName": "node-1", "devices": [{"name": "a"}],
            "pool": {"name": "node-1", "generation": 1, "resourceSliceCount": 1}}})));
        harness.create(decoded::<DeviceClass>(
            &json!({"metadata": {"name": "gpu"}, "spec": {}}),
        ));
        let request = json!({"name": "r", "exactly": {"deviceClassName": "gpu"}});
        harness.create(decoded::<ResourceClaimTemplate>(&json!({
            "metadata": {"name": "one-gpu", "namespace": "default"},
            "spec": {"metadata": {"labels": {"a": "b"}}, "spec": {"devices": {"requests": [request]}}}})));
        harness
    }

    fn claimant(name: &str) -> Pod {
        let claims = json!([{"name": "gpu", "resourceClaimTemplateName": "one-gpu"}]);
        let claims = decoded::<Pod>(&json!({"spec": {"resourceClaims": claims}})).spec;
        let mut pod = mk_pod("default", name);
        pod.spec.get_or_insert_default().resource_claims = claims.unwrap_or_default().resource_claims;
        pod
    }

    #[test]
    fn a_claim_without_devices_keeps_its_finalizer_until_it_is_deleted() {
        let mut harness = cluster(0);
        let request = json!({"name": "r", "exactly": {"deviceClassName": "gpu"}});
        harness.create(decoded::<ResourceClaim>(&json!({
            "metadata": {"name": "gpu", "namespace": "default", "finalizers": [PROTECTION]},
            "spec": {"devices": {"requests": [request]}}})));
        harness.settle();
        let claim = harness.get::<ResourceClaim>("default", "gpu");
        assert_eq!(metadata_of(claim).finalizers, [PROTECTION]);
        harness.delete::<ResourceClaim>("default", "gpu", None);
        harness.settle();
        assert!(harness.list::<ResourceClaim>().is_empty());
    }

    #[test]
    fn a_pod_has_the_device_until_it_ends() {
        for seed in 0..10 {
            let mut harness = cluster(seed);
            harness.create(claimant("first"));
            harness.settle();
            harness.create(claimant("second"));
            harness.settle();
            let pod = |harness: &Harness, name: &str| {
                let key = ObjectKey::new("default", name);
                harness.store.get::<Pod>(&key).cloned()
            };
            let first = pod(&harness, "first").expect("it exists");
            assert_eq!(pods::spec(&first).node_name, "node-1", "seed {seed}");
            let second = pod(&harness, "second").expect("it exists");
            assert!(!pods::is_bound(&second));
            let claims: Vec<&ResourceClaim> = harness.store.list("default").collect();
            assert_eq!(claims.len(), 2);
            let own = claims
                .iter()
                .find(|claim| device_claims::is_made_for(claim, &first))
                .expect("made");
            assert_eq!(metadata_of(*own).labels["a"], "b");
            assert_eq!(metadata_of(*own).finalizers, [PROTECTION]);
            harness.delete::<Pod>("default", "first", None);
            harness.settle();
            let second = pod(&harness, "second").expect("it exists");
            assert_eq!(pods::spec(&second).node_name, "node-1", "seed {seed}");
            assert_eq!(harness.store.list::<ResourceClaim>("default").count(), 1);
        }
    }

    #[test]
    fn absent_claims_get_no_keys() {
        let claims = serde_json::json!([{"name": "a", "resourceClaimName": "absent"}]);
        let pod =
            serde_json::json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": {"resourceClaims": claims}});
        let mut keys = BTreeSet::new();
        add_keys(&World::new(), &serde_json::from_value(pod).unwrap(), &mut keys);
        assert_eq!(keys, [ObjectKey::new("shop", "web")].into());
    }
}
