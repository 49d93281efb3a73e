//! Evicts pods whose devices have a taint with the effect `NoExecute` (KEP-5055).

use std::collections::{BTreeMap, BTreeSet};

use trireme_apimachinery::limits::{NEW_POD_STAY_SECONDS, WRITES_PER_RECONCILE};
use trireme_kinds::{
    facts::{device_claims, owners, pods, times, tolerations},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{Pod, Taint},
    meta::v1::Time,
    resource::v1::{ResourceClaim, ResourceSlice},
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write},
    device_id,
};

/// Controller with one key for all devices: few have such taints.
pub(crate) struct DeviceTaintEviction;

impl Controller for DeviceTaintEviction {
    fn name(&self) -> &'static str {
        "device-taint-eviction-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        let is_used = |claim| !device_claims::status(claim).reserved_for.is_empty();
        let claim = change.of::<ResourceClaim>().and_then(|(_, new)| new);
        if change.of::<ResourceSlice>().is_some() || claim.is_some_and(is_used) {
            keys.extend(self.all_keys(world));
        }
    }

    fn all_keys(&self, _world: &World) -> BTreeSet<ObjectKey> {
        [ObjectKey::new("", "")].into()
    }

    fn reconcile(&self, world: &World, _key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome {
            outlasts_refusals: true,
            ..Outcome::default()
        };
        let taints = evicting_taints(world);
        if taints.is_empty() {
            return outcome;
        }
        let mut leaving = BTreeMap::new();
        for claim in world.list::<ResourceClaim>("") {
            let Some(end) = tolerated_until(claim, &taints, context.now) else {
                continue;
            };
            for pod in users_of(world, claim) {
                // Its replacement can get the same device.
                let created = metadata_of(pod).creation_timestamp;
                let stay = created.and_then(|created| times::end_of(created, NEW_POD_STAY_SECONDS, context.now));
                match times::later(Some(end), stay).filter(|end| times::is_after(*end, context.now)) {
                    Some(end) => outcome.requeue_at = times::earlier(outcome.requeue_at, Some(end)),
                    None => leaving.extend([(owners::key_of(pod), pod)]),
                }
            }
        }
        if leaving.len() > WRITES_PER_RECONCILE {
            outcome.requeue_at = Some(times::plus_seconds(context.now, 1));
        }
        for (key, pod) in leaving.into_iter().take(WRITES_PER_RECONCILE) {
            let message = "Marking for deletion".to_owned();
            let event = EventRecord::about(pod, EventType::Normal, "DeviceTaintManagerEviction", message);
            outcome.events.push(event);
            outcome.writes.push(Write::Disrupt {
                pod: key,
                uid: owners::uid_of(pod).to_owned(),
                reason: "DeletionByDeviceTaintManager",
                message: "Device Taint manager: deleting due to NoExecute taint".to_owned(),
            });
        }
        outcome
    }
}

/// Returns the taints with `NoExecute` by [device](device_id). Only the newest generation of a pool counts.
fn evicting_taints(world: &World) -> BTreeMap<String, Vec<Taint>> {
    let slices = || {
        let specs = world.list::<ResourceSlice>("").filter_map(|slice| slice.spec.as_ref());
        specs.filter_map(|spec| Some((spec, spec.pool.as_ref()?)))
    };
    let mut newest = BTreeMap::new();
    for (spec, pool) in slices() {
        let generation = newest.entry((&spec.driver, &pool.name)).or_insert(pool.generation);
        *generation = pool.generation.max(*generation);
    }
    let mut taints: BTreeMap<String, Vec<Taint>> = BTreeMap::new();
    for (spec, pool) in slices().filter(|(spec, pool)| newest[&(&spec.driver, &pool.name)] == pool.generation) {
        for device in &spec.devices {
            for taint in device.taints.iter().filter(|taint| taint.effect == "NoExecute") {
                let id = device_id(&spec.driver, &pool.name, &device.name);
                taints.entry(id).or_default().push(tolerations::device_taint(taint));
            }
        }
    }
    taints
}

/// Returns the time until which a claim tolerates the taints of its devices; `None` for no limit.
fn tolerated_until(claim: &ResourceClaim, taints: &BTreeMap<String, Vec<Taint>>, now: Time) -> Option<Time> {
    let devices = device_claims::status(claim).allocation.as_ref()?.devices.as_ref()?;
    let mut end = None;
    for result in &devices.results {
        let Some(taints) = taints.get(&device_id(&result.driver, &result.pool, &result.device)) else {
            continue;
        };
        let tolerated = tolerations::device_tolerations(&result.tolerations);
        for taint in taints {
            let until = tolerations::seconds_on_device(&tolerated, taint).map(|seconds| match seconds {
                // A driver's clock can be ahead.
                ..=0 => now,
                _ => times::plus_seconds(taint.time_added.unwrap_or(now), seconds),
            });
            end = times::earlier(end, until);
        }
    }
    end
}

/// Returns the active pods for which a claim is reserved.
fn users_of<'w>(world: &'w World, claim: &'w ResourceClaim) -> impl Iterator<Item = &'w Pod> {
    let users = device_claims::status(claim).reserved_for.iter();
    users.filter_map(move |user| {
        let pod = world.get::<Pod>(&ObjectKey::new(
            metadata_of(claim).namespace.as_str(),
            user.name.as_str(),
        ))?;
        (owners::uid_of(pod) == user.uid && pods::is_active(pod)).then_some(pod)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};
    use trireme_kinds::kind::Kind;
    use trireme_proto::json::decode_value;
    use trireme_world::Mutation;

    use super::*;

    fn put<K: Kind>(world: &mut World, object: &Value) {
        world.apply(
            Mutation::Put(Arc::new(decode_value::<K>(object).expect("an object").value)),
            1,
        );
    }

    fn put_slice(world: &mut World, generation: i64, effect: &str) {
        let taint = json!({"key": "broken", "effect": effect, "timeAdded": "1970-01-01T00:01:40Z"});
        let devices = json!([{"name": "a", "taints": [taint]}, {"name": "b"}]);
        let spec = json!({"driver": "d", "pool": {"name": "p", "generation": generation}, "devices": devices});
        put::<ResourceSlice>(
            world,
            &json!({"metadata": {"name": format!("s{generation}")}, "spec": spec}),
        );
    }

    /// Returns the pods that are evicted at a time, and the time of the next pass.
    fn evicted(world: &World, seconds: i64) -> (Vec<String>, Option<i64>) {
        let now = Time { seconds, nanos: 0 };
        let outcome = DeviceTaintEviction.reconcile(world, &ObjectKey::new("", ""), &Context { now, seed: 0 });
        let names = outcome.writes.iter().map(|write| write.target().2.name);
        (names.collect(), outcome.requeue_at.map(|time| time.seconds))
    }

    #[test]
    fn pods_leave_a_tainted_device_when_their_toleration_ends() {
        let mut world = World::new();
        let tolerating =
            |seconds: Value| json!([{"key": "broken", "operator": "Exists", "tolerationSeconds": seconds}]);
        for (name, device, tolerations, uid) in [
            ("at-once", "a", json!([]), "at-once"),
            ("later", "a", tolerating(json!(30)), "later"),
            ("never", "a", tolerating(Value::Null), "never"),
            ("elsewhere", "b", json!([]), "elsewhere"),
            ("successor", "a", json!([]), "former"),
        ] {
            let metadata = json!({"namespace": "shop", "name": name, "uid": name});
            let result = json!({"driver": "d", "pool": "p", "device": device, "tolerations": tolerations});
            let status = json!({"allocation": {"devices": {"results": [result]}},
                "reservedFor": [{"resource": "pods", "name": name, "uid": uid}]});
            put::<Pod>(&mut world, &json!({"metadata": metadata}));
            put::<ResourceClaim>(&mut world, &json!({"metadata": metadata, "status": status}));
        }
        put_slice(&mut world, 1, "NoExecute");
        assert_eq!(evicted(&world, 90), (vec!["at-once".into()], Some(130)));
        assert_eq!(evicted(&world, 130), (vec!["at-once".into(), "later".into()], None));
        let metadata =
            json!({"namespace": "shop", "name": "later", "uid": "later", "creationTimestamp": "1970-01-01T00:02:10Z"});
        put::<Pod>(&mut world, &json!({"metadata": metadata}));
        assert_eq!(
            evicted(&world, 130),
            (vec!["at-once".into()], Some(130 + NEW_POD_STAY_SECONDS))
        );
        put_slice(&mut world, 2, "NoSchedule");
        assert_eq!(evicted(&world, 130), (Vec::new(), None));
    }
}
