//! Predicts what happens to pods after objects are changed.
//!
//! The controllers and the scheduler run on a copy of the cluster until nothing is left to do. So a forecast follows the
//! same rules as the leader, also for rolling updates, quotas and preemption.

mod admission;
mod cluster;

use std::collections::{BTreeMap, BTreeSet};

use trireme_apimachinery::{
    kind_info::KindInfo,
    limits::{FORECAST_STEPS, OWNERS_FOLLOWED},
};
use trireme_diagnosis::{pods::find_problem, scheduling::Verdicts};
use trireme_kinds::{
    facts::{owners, pods},
    kind::metadata_of,
    object::{Object, ObjectKey},
};
use trireme_proto::api::{core::v1::Pod, meta::v1::Time};
use trireme_world::World;

use self::cluster::Cluster;

/// Changes of pods that follow from a change of other objects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Forecast {
    /// New pods.
    pub started: Vec<PodCount>,
    /// Running pods that end because their workload no longer needs them.
    pub ended: Vec<PodCount>,
    /// Running pods that end to make room for others.
    pub displaced: Vec<DisplacedPod>,
    /// Workloads that get fewer pods than they want, with the reason.
    pub refusals: BTreeMap<Workload, String>,
    /// True if the forecast ended at its limit, before nothing was left to do.
    pub is_cut_off: bool,
}

/// Pods of one workload on one node, or without a node for one reason.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodCount {
    /// The workload.
    pub workload: Workload,
    /// The node's name; empty if no node suits.
    pub node: String,
    /// Reason why the pods have no node.
    pub why_pending: String,
    /// Number of pods.
    pub count: usize,
}

/// A pod that ends to make room for others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DisplacedPod {
    /// The pod.
    pub pod: ObjectKey,
    /// Node.
    pub node: String,
    /// The workload that gets the room.
    pub displaced_by: Workload,
}

/// An object that has pods and is not controlled by another: a Deployment, or a pod of its own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Workload {
    /// API group; empty for core.
    pub group: &'static str,
    /// Singular name of the kind, such as `deployment`.
    pub singular: &'static str,
    /// The object.
    pub key: ObjectKey,
}

impl Workload {
    fn new(info: &KindInfo, key: ObjectKey) -> Self {
        Self {
            group: info.group,
            singular: info.singular,
            key,
        }
    }

    /// Returns the object that controls another one in the end.
    fn of(world: &World, object: &dyn Object) -> Self {
        let mut top = object;
        // Owners can form a circle.
        for _ in 0..OWNERS_FOLLOWED {
            let controller = owners::controller_of(top.metadata());
            let Some(owner) = controller.and_then(|controller| world.by_uid(&controller.uid)) else {
                break;
            };
            top = &**owner;
        }
        Self::new(top.info(), top.key())
    }
}

/// Predicts what happens to pods if these objects are created or replaced. `world` has the cluster's other objects.
pub fn forecast(world: World, changed: Vec<Box<dyn Object>>, now: Time) -> Forecast {
    forecast_within(FORECAST_STEPS, world, changed, now)
}

fn forecast_within(steps: usize, world: World, changed: Vec<Box<dyn Object>>, now: Time) -> Forecast {
    let mut cluster = Cluster::new(world, now);
    for object in changed {
        cluster.put(object);
    }
    let is_cut_off = !cluster.run(steps);
    let verdicts = Verdicts::of(&cluster.world, now, None);
    let new_pods = cluster.created.iter().filter_map(|pod| cluster.world.get::<Pod>(pod));
    let started = new_pods.filter(|pod| pods::is_active(pod)).map(|pod| {
        let node = pods::spec(pod).node_name.clone();
        let problem = node.is_empty().then(|| find_problem(pod, &verdicts)).flatten();
        let why_pending = problem.map_or_else(String::new, |problem| problem.cause);
        (Workload::of(&cluster.world, pod), node, why_pending)
    });
    let started = grouped(started);
    let displaced: BTreeSet<DisplacedPod> = cluster.displaced.into_values().collect();
    let ended = cluster.ended.into_iter();
    Forecast {
        started,
        ended: grouped(ended.map(|(workload, node)| (workload, node, String::new()))),
        displaced: displaced.into_iter().collect(),
        refusals: cluster.refusals,
        is_cut_off,
    }
}

fn grouped(pods: impl Iterator<Item = (Workload, String, String)>) -> Vec<PodCount> {
    let mut counts: BTreeMap<(Workload, String, String), usize> = BTreeMap::new();
    for pod in pods {
        *counts.entry(pod).or_default() += 1;
    }
    let groups = counts
        .into_iter()
        .map(|((workload, node, why_pending), count)| PodCount {
            workload,
            node,
            why_pending,
            count,
        });
    groups.collect()
}

/// Returns the node of a pod.
fn node_of(pod: &Pod) -> String {
    pods::spec(pod).node_name.clone()
}

/// True if the pod's deletion was asked for, and its node has not ended it yet.
fn is_ending(pod: &Pod) -> bool {
    let is_over = pods::is_finished(pod) && metadata_of(pod).deletion_grace_period_seconds.unwrap_or(0) == 0;
    owners::is_terminating(pod) && !is_over
}

#[cfg(test)]
mod tests;
