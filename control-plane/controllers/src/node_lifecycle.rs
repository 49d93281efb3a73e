//! Derives the condition and taints of nodes from heartbeats, evicts pods from failed nodes, and removes the pods of
//! deleted nodes.
//!
//! Keys are node names, including those that only pods still refer to. The `Ready` condition is written only when it
//! changes. Pods on a silent node are only *marked* for deletion (I7). They stay until the node reports that they
//! ended, or until the Node object is deleted and its agent is silent.

mod disruption;
mod eviction;
mod readiness;
mod renewal;
mod taints;

use std::collections::BTreeSet;

use trireme_apimachinery::limits::{
    GRACE_OF_DELETED_NODE_SECONDS, NEW_POD_STAY_SECONDS, NODE_SILENCE_LIMIT_MS, NODE_TAKEOVER_GRACE_MS,
    PAUSED_EVICTION_CHECK_SECONDS, WRITES_PER_RECONCILE,
};
use trireme_kinds::{
    facts::{conditions, owners, pods, times},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::core::v1::{Node, NodeStatus, Pod, PodStatus};
use trireme_world::{
    Change, SignKind, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write, room_for_copies},
};

pub use self::renewal::sign_of_life;
use self::{disruption::Eviction, readiness::Readiness};
use super::pod_gc;

/// Name of the controller. The leader queues its keys when heartbeats change something.
pub const NAME: &str = "node-lifecycle-controller";

/// Message of the condition of pods whose node was deleted, as in Kubernetes.
const NODE_GONE: &str = "PodGC: node no longer exists";

/// Taint of a node whose machine is off for good, or for long.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Controller of nodes.
pub struct NodeLifecycle;

impl Controller for NodeLifecycle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((old, new)) = change.of::<Node>() {
            keys.insert(change.key.clone());
            if disruption::changes_pace(world, old, new) {
                keys.extend(
                    world
                        .list::<Node>("")
                        .filter(|node| in_trouble(node))
                        .map(owners::key_of),
                );
            }
        }
        // Pod changes matter only while their node is in trouble, so status updates in a healthy cluster cause no work.
        if let Some((old, Some(pod))) = change.of::<Pod>()
            && pods::is_bound(pod)
            && !old.is_some_and(|old| looks_same(old, pod))
        {
            let key = ObjectKey::new("", pods::spec(pod).node_name.as_str());
            if world.get::<Node>(&key).is_none_or(in_trouble) {
                keys.insert(key);
            }
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let nodes = world.list::<Node>("").map(owners::key_of);
        nodes
            .chain(world.nodes_with_pods().map(|name| ObjectKey::new("", name)))
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome {
            outlasts_refusals: true,
            ..Outcome::default()
        };
        let Some(node) = world.get::<Node>(key) else {
            if world.is_unreadable(&Node::INFO, key) {
                return outcome;
            }
            end_stranded(world, &key.name, context, &mut outcome);
            return outcome;
        };
        let readiness = readiness::of(world, node, context, &mut outcome);
        let eviction = disruption::eviction_from(world, node, context.now);
        outcome.requeue_at = times::earlier(outcome.requeue_at, eviction.starts_at());
        // The end of a pause has no wake-up if several nodes return in one batch of changes.
        if matches!(eviction, Eviction::Paused { .. }) && in_trouble(node) {
            let again = times::plus_seconds(context.now, PAUSED_EVICTION_CHECK_SECONDS);
            outcome.requeue_at = times::earlier(outcome.requeue_at, Some(again));
        }
        follow(node, &readiness, &eviction, context, &mut outcome);
        // If the network is broken, services keep their pods.
        if readiness == Readiness::Silent && !disruption::is_network_suspect(world) {
            unready_pods(world, node, context, &mut outcome);
        }
        eviction::evict(world, node, &readiness, &eviction, context, &mut outcome);
        end_out_of_service(world, node, context, &mut outcome);
        outcome
    }
}

/// Removes the pods of a deleted node. If its agent is alive, it is told to stop them soon, and they are removed
/// when it reports that. If it is silent, they are removed without it. A new leader first waits for heartbeats.
fn end_stranded(world: &World, node: &str, context: &Context, outcome: &mut Outcome) {
    let silence_ms = world.node_health.silence_ms(node);
    let again_at = |limit_ms: u64| Some(times::plus_millis(context.now, limit_ms.saturating_sub(silence_ms) + 1));
    let mut pods = Vec::new();
    for pod in world.pods_on_node(node) {
        let is_pending = pods::status(pod).phase == "Pending" && !owners::is_terminating(pod);
        let created = metadata_of(pod).creation_timestamp.filter(|_| is_pending);
        match created.and_then(|created| times::end_of(created, NEW_POD_STAY_SECONDS, context.now)) {
            Some(until) => outcome.requeue_at = times::earlier(outcome.requeue_at, Some(until)),
            None => pods.push(pod),
        }
    }
    if pods.is_empty() {
        return;
    }
    let pods = pods.into_iter();
    let is_alive = match world.node_health.last(node).map(|last| &last.kind) {
        None if silence_ms <= NODE_TAKEOVER_GRACE_MS => {
            outcome.requeue_at = again_at(NODE_TAKEOVER_GRACE_MS);
            return;
        }
        Some(SignKind::Heartbeat { .. }) => silence_ms <= NODE_SILENCE_LIMIT_MS,
        Some(SignKind::Renewal | SignKind::Creation) | None => false,
    };
    if !is_alive {
        outcome
            .writes
            .extend(pod_gc::remove(pods, Some(NODE_GONE), context.now));
        return;
    }
    let was_told = |pod: &&Pod| {
        let grace = metadata_of(*pod).deletion_grace_period_seconds;
        grace.is_some_and(|seconds| seconds <= GRACE_OF_DELETED_NODE_SECONDS)
    };
    // Their agent may never report them as removed: the drivers that would unmount their volumes end, too.
    let has_ended = |pod: &&Pod| was_told(pod) && pods::is_finished(pod);
    outcome
        .writes
        .extend(pod_gc::remove(pods.clone().filter(has_ended), None, context.now));
    let grace_of = |pod: &Pod| {
        let own = pods::spec(pod).termination_grace_period_seconds;
        // With 0, the object would go before its containers.
        own.unwrap_or(i64::MAX).clamp(1, GRACE_OF_DELETED_NODE_SECONDS)
    };
    let told = pods.filter(|pod| !was_told(pod)).take(WRITES_PER_RECONCILE);
    outcome.writes.extend(told.map(|pod| Write::Delete {
        info: &Pod::INFO,
        key: owners::key_of(pod),
        uid: owners::uid_of(pod).to_owned(),
        resource_version: String::new(),
        grace_period_seconds: Some(grace_of(pod)),
    }));
    outcome.requeue_at = again_at(NODE_SILENCE_LIMIT_MS);
}

/// Removes the ending pods of a node that an administrator has declared out of service. The taint says that the machine
/// is off, so nothing of them runs any more (I7).
fn end_out_of_service(world: &World, node: &Node, context: &Context, outcome: &mut Outcome) {
    let mut taints = node.spec.iter().flat_map(|spec| &spec.taints);
    let is_ready = readiness::stored(node).is_none_or(|(status, _)| status == "True");
    if is_ready || !taints.any(|taint| taint.key == OUT_OF_SERVICE) {
        return;
    }
    let pods = world.pods_on_node(&metadata_of(node).name);
    let ending = pods.filter(|pod| owners::is_terminating(*pod));
    outcome.writes.extend(pod_gc::remove(ending, None, context.now));
}

/// True if the change of the pod does not affect its readiness or eviction.
fn looks_same(old: &Pod, new: &Pod) -> bool {
    let place = |pod: &Pod| (pods::is_active(pod), pods::is_finished(pod), pods::is_ready(pod));
    let (old_spec, new_spec) = (pods::spec(old), pods::spec(new));
    place(old) == place(new) && old_spec.node_name == new_spec.node_name && old_spec.tolerations == new_spec.tolerations
}

/// True if pods of the node may have to be marked as unready or evicted.
fn in_trouble(node: &Node) -> bool {
    node.spec
        .as_ref()
        .is_some_and(|spec| spec.taints.iter().any(|taint| taint.effect == "NoExecute"))
        || readiness::stored(node).is_some_and(|(status, _)| status != "True")
}

/// Updates condition and taints from heartbeats. Each write changes the node's version, so there is one for each pass:
/// first the condition, then the taints.
fn follow(node: &Node, readiness: &Readiness, eviction: &Eviction, context: &Context, outcome: &mut Outcome) {
    let mut changed = node.clone();
    let status = changed.status.get_or_insert_with(NodeStatus::default);
    if let Some((value, reason, message)) = readiness.condition() {
        let before = readiness::stored(node).map(|(status, _)| status.to_owned());
        if conditions::set(&mut status.conditions, "Ready", value, reason, message, context.now) {
            if before.as_deref() != Some(value) {
                outcome.events.push(event(node, value));
            }
            outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
            return;
        }
    }
    let is_unready = readiness::stored(node).is_some_and(|(status, _)| status != "True");
    if is_unready && matches!(eviction, Eviction::Undecided { .. }) {
        return;
    }
    if let Some(taints) = taints::wanted(node, eviction.is_allowed(), context.now) {
        if let Eviction::Paused { why, .. } = eviction
            && is_unready
        {
            let message = format!("Pods stay on the node though it is not ready: {why}");
            outcome
                .events
                .push(EventRecord::about(node, EventType::Warning, "EvictionPaused", message));
        }
        changed.spec.get_or_insert_default().taints = taints;
        outcome.writes.push(Write::Update(Box::new(changed)));
    }
}

fn event(node: &Node, ready: &str) -> EventRecord {
    let name = &metadata_of(node).name;
    match ready {
        "True" => EventRecord::about(
            node,
            EventType::Normal,
            "NodeReady",
            format!("Node {name} status is now: NodeReady"),
        ),
        _ => EventRecord::about(
            node,
            EventType::Warning,
            "NodeNotReady",
            format!("Node {name} status is now: NodeNotReady"),
        ),
    }
}

/// Marks the pods of a silent node as not ready. The node resets their condition when it is back.
fn unready_pods(world: &World, node: &Node, context: &Context, outcome: &mut Outcome) {
    let ready = world
        .pods_on_node(&metadata_of(node).name)
        .filter(|pod| pods::is_ready(pod) && !pods::is_finished(pod));
    let mut has_room = room_for_copies::<Pod>();
    for pod in ready.filter(|&pod| has_room(pod)).take(WRITES_PER_RECONCILE) {
        let mut pod = pod.clone();
        let status = pod.status.get_or_insert_with(PodStatus::default);
        let message = "The node stopped reporting.";
        conditions::set(
            &mut status.conditions,
            "Ready",
            "False",
            "NodeNotReady",
            message,
            context.now,
        );
        outcome.writes.push(Write::UpdateStatus(Box::new(pod)));
    }
}

#[cfg(test)]
mod tests;
