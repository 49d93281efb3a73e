//! Finds running pods that would get a better node if they were scheduled again.
//!
//! A move counts only if the pod leaves a node that is clearly fuller than the new one. So every move evens out the nodes,
//! and moves come to an end.

use std::cmp::Reverse;

use prost::Message;
use trireme_apimachinery::limits::{MOVE_GAIN_PERCENT, MOVED_RULES_BYTES, MOVES_CONSIDERED};
use trireme_kinds::{
    facts::{pods, times},
    kind::metadata_of,
};
use trireme_proto::api::{core::v1::Pod, meta::v1::Time};
use trireme_world::{PodRequest, World};

use super::{NodeState, Options, Scheduler, is_ours, pass::Pass, profile::Profiles};

/// A move of a pod to a better node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// Name of the better node.
    pub to: String,
    /// Percentage of its scarcest resource that the old node uses.
    pub from_percent: i64,
    /// The same of the better node, with the pod.
    pub to_percent: i64,
}

/// True if the scheduler has not judged a pod yet that came after `since`.
pub fn has_new_pods(world: &World, since: Time) -> bool {
    let profiles = Profiles::read(world);
    world.pending_pods().any(|pod| {
        let created = metadata_of(pod).creation_timestamp;
        let is_new = created.is_some_and(|created| times::is_after(created, since));
        is_new && pods::condition(pod, "PodScheduled").is_none() && is_ours(pod, &profiles)
    })
}

/// Finds up to `limit` moves of these running pods. Considers [`MOVES_CONSIDERED`] pods, those of the fullest nodes first; if
/// there are more, the seed selects which. Only moves that `accept` returns true for count, and later ones take them into
/// account.
pub fn moves<'p>(
    world: &World,
    mut running: Vec<&'p Pod>,
    options: &Options,
    mut accept: impl FnMut(&'p Pod, &Move) -> bool,
) {
    let mut scheduler = Scheduler {
        profiles: Profiles::read(world),
        ..Scheduler::default()
    };
    scheduler.nodes.refresh(world);
    // This search has no deadline.
    running.retain(|pod| rules_bytes(pod) <= MOVED_RULES_BYTES);
    running.sort_by_cached_key(|pod| {
        let place = scheduler.nodes.place(&pods::spec(pod).node_name);
        Reverse(place.map(|place| used_percent(&scheduler.nodes.at(place))))
    });
    let parts = running.len().div_ceil(MOVES_CONSIDERED).max(1) as u64;
    let part = usize::try_from(options.seed % parts).unwrap_or(0);
    running.drain(..part * MOVES_CONSIDERED);
    running.truncate(MOVES_CONSIDERED);
    let unbound = |pod: &&Pod| {
        let mut pod = (*pod).clone();
        pod.spec.get_or_insert_default().node_name.clear();
        pod
    };
    let unbound: Vec<Pod> = running.iter().map(unbound).collect();
    let mut pass = scheduler.start_pass(world, options, 0);
    let mut count = 0;
    for (pod, unbound) in running.into_iter().zip(&unbound) {
        if count >= options.limit {
            return;
        }
        count += usize::from(pass.try_move(pod, unbound, |better| accept(pod, better)));
    }
}

impl<'w> Pass<'w, '_> {
    /// Moves a pod if that is worth it and accepted.
    fn try_move(&mut self, pod: &'w Pod, unbound: &'w Pod, accept: impl FnOnce(&Move) -> bool) -> bool {
        let Some(from) = self.nodes.place(&pods::spec(pod).node_name) else {
            return false;
        };
        if self.profiles.of(unbound).is_none() {
            return false;
        }
        let from_percent = used_percent(&self.nodes.at(from));
        self.nodes.release(from, &PodRequest::of(pod));
        self.neighbours.release(pod, from, self.nodes);
        let class = self.class_of(unbound);
        let to = self.choose(&class).unwrap_or(from);
        self.keep_room(unbound, to);
        let to_percent = used_percent(&self.nodes.at(to));
        let better = Move {
            to: self.nodes.at(to).name.to_owned(),
            from_percent,
            to_percent,
        };
        if to != from && from_percent - to_percent >= MOVE_GAIN_PERCENT && accept(&better) {
            return true;
        }
        self.nodes.release(to, &PodRequest::of(unbound));
        self.neighbours.release(unbound, to, self.nodes);
        self.keep_room(pod, from);
        false
    }
}

/// Returns the size of the rules that are compared with nodes and other pods.
fn rules_bytes(pod: &Pod) -> usize {
    let spec = pods::spec(pod);
    let affinity = spec.affinity.iter().map(Message::encoded_len);
    let tolerations = spec.tolerations.iter().map(Message::encoded_len);
    let constraints = spec.topology_spread_constraints.iter().map(Message::encoded_len);
    affinity.chain(tolerations).chain(constraints).sum()
}

/// Returns the requested percentage of CPU or memory, whichever is higher.
fn used_percent(node: &NodeState<'_>) -> i64 {
    let (used, offered) = (&node.usage.resources, node.allocatable);
    let percent = |used: i64, offered: i64| {
        if offered > 0 {
            used.saturating_mul(100) / offered
        } else {
            0
        }
    };
    percent(used.milli_cpu, offered.milli_cpu).max(percent(used.memory_bytes, offered.memory_bytes))
}
