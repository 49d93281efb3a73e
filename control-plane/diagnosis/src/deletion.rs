//! Explains why an object that was deleted still exists.

use trireme_apimachinery::limits::EXPLAINED_NAMES_MAX;
use trireme_kinds::{
    facts::{conditions, pods, times},
    human::duration_short,
    object::{Object, ObjectKey},
};
use trireme_proto::api::{
    core::v1::{Namespace, Node, Pod},
    meta::v1::{ObjectMeta, Time},
};
use trireme_world::World;

use super::{Explanation, text};

/// Finalizers of Kubernetes, with what they wait for.
const KNOWN_FINALIZERS: [(&str, &str); 7] = [
    ("foregroundDeletion", "its dependents are deleted first"),
    ("orphan", "its dependents are released first"),
    (
        "kubernetes.io/pvc-protection",
        "a pod still uses the claim; when it ends, a volume with the policy Delete is erased",
    ),
    ("kubernetes.io/pv-protection", "a claim is still bound to the volume"),
    (
        "batch.kubernetes.io/job-tracking",
        "the job has not counted the pod yet",
    ),
    (
        "networking.k8s.io/service-cidr-finalizer",
        "services still use its addresses",
    ),
    (
        "service.kubernetes.io/load-balancer-cleanup",
        "the load balancer still exists",
    ),
];

/// Explains the deletion; `None` if the object is not being deleted.
pub(super) fn why(world: &World, object: &dyn Object, now: Time) -> Option<Explanation> {
    let meta = object.metadata();
    let mut answer = of_metadata(meta, now)?;
    if let Some(namespace) = object.downcast_ref::<Namespace>() {
        let status = namespace.status.clone().unwrap_or_default();
        let found = status.conditions.iter().filter(|condition| condition.status == "True");
        answer.facts.extend(found.map(|condition| condition.message.clone()));
        answer.help = format!("trireme get all -n {} shows what is left", meta.name);
    }
    let dependents: Vec<String> = world
        .owned_by(&meta.uid)
        .map(|dependent| format!("{}/{}", dependent.info().singular, dependent.metadata().name))
        .collect();
    if meta
        .finalizers
        .iter()
        .any(|finalizer| finalizer == "foregroundDeletion")
        && !dependents.is_empty()
    {
        let dependents = text::list(&dependents, EXPLAINED_NAMES_MAX);
        answer.facts.push(format!("still there: {dependents}"));
    }
    if let Some(pod) = object.downcast_ref::<Pod>().filter(|_| meta.finalizers.is_empty()) {
        return Some(of_pod(world, pod, meta, now));
    }
    Some(answer)
}

/// Explains the deletion by the finalizers alone.
pub(super) fn of_metadata(meta: &ObjectMeta, now: Time) -> Option<Explanation> {
    let deleted = meta.deletion_timestamp?;
    let since = duration_short(times::seconds_between(deleted, now).max(0));
    let Some((first, more)) = meta.finalizers.split_first() else {
        return Some(Explanation::new(format!("is being deleted for {since}")));
    };
    let cause = |finalizer: &String| {
        let known = KNOWN_FINALIZERS.iter().find(|(name, _)| name == finalizer);
        match known {
            Some((name, meaning)) => format!("finalizer {name}: {meaning}"),
            None => format!("finalizer {finalizer}: the program that set it must remove it"),
        }
    };
    let mut answer = Explanation::new(format!("is being deleted for {since}, held by {}", cause(first)));
    let named = more.iter().take(EXPLAINED_NAMES_MAX);
    answer
        .facts
        .extend(named.map(|finalizer| format!("also held by {}", cause(finalizer))));
    if more.len() > EXPLAINED_NAMES_MAX {
        answer
            .facts
            .push(format!("also held by {} more", more.len() - EXPLAINED_NAMES_MAX));
    }
    let is_known = |finalizer: &String| KNOWN_FINALIZERS.iter().any(|(name, _)| name == finalizer);
    if let Some(foreign) = meta.finalizers.iter().find(|finalizer| !is_known(finalizer)) {
        answer.help = format!(
            "if the program behind {foreign} is gone for good, remove the finalizer from the object with `trireme edit`"
        );
    }
    Some(answer)
}

fn of_pod(world: &World, pod: &Pod, meta: &ObjectMeta, now: Time) -> Explanation {
    let node_name = pods::spec(pod).node_name.as_str();
    // The deletion time of a pod is the end of its grace period.
    let left = meta
        .deletion_timestamp
        .map_or(0, |end| times::seconds_between(now, end));
    if left > 0 {
        let grace = meta.deletion_grace_period_seconds.unwrap_or_default();
        return Explanation::new(format!(
            "is being deleted: its containers have {} more of {grace} s to stop",
            duration_short(left)
        ));
    }
    let late = duration_short(-left);
    let node = world.get::<Node>(&ObjectKey::new("", node_name));
    let is_ready = node.is_some_and(|node| {
        let status = node.status.clone().unwrap_or_default();
        conditions::find(&status.conditions, "Ready").is_some_and(|ready| ready.status == "True")
    });
    if is_ready {
        return Explanation::new(format!(
            "is being deleted: its grace period ended {late} ago, and node {node_name} has not confirmed yet that its \
             containers have stopped"
        ))
        .help(format!("see the log of the agent on {node_name}"));
    }
    Explanation::new(format!(
        "is being deleted: node {node_name} does not answer, so nothing confirms that its containers have stopped"
    ))
    .help(format!(
        "start the node again; or, if it is off for good, `trireme delete node {node_name}`"
    ))
}
