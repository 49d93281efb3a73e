//! Assigns pending pods to nodes, many in one pass.
//!
//! A pass is a pure function of the world, a seed, and what the last pass learned about nodes. It takes pods by priority
//! and age. Filters and scores judge each node once for all pods of a `shape`, and afterwards only the nodes that
//! changed. Rules about other pods are added by `neighbours`. Filters return a typed [reason](FilterReason), which
//! becomes the pod's condition and an event, so users see with numbers why a pod is pending.
//!
//! A pod that no node suits waits in the `queue` until something happens that can help it.
//!
//! Users control what their pods cost. So a scheduler with a clock gives up an attempt at a deadline, and ends a pass early.
//!
//! A binding is a proposal. The registry rejects it if the pod is already bound (I4).

mod awaited_rooms;
mod claim_steps;
mod class;
mod devices;
mod early_rooms;
mod events;
mod filters;
mod gang;
mod given_devices;
mod images;
mod moves;
mod neighbours;
mod node_selector;
mod node_state;
mod nodes;
mod panics;
mod pass;
mod preemption;
pub mod profile;
mod queue;
mod reasons;
mod refused_writes;
mod report;
mod scores;
mod shape;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use trireme_apimachinery::{
    deadline::{Clock, Deadline},
    limits::{
        EXPLANATION_MS, NODES_JUDGED_PER_PASS, PODS_PER_PASS, REPEATED_REFUSALS_PER_PASS, SCHEDULING_PASS_MS,
        UNSCHEDULABLE_WRITES_PER_PASS,
    },
};
use trireme_kinds::{facts::pods, object::ObjectKey};
use trireme_proto::api::{core::v1::Pod, meta::v1::Time, scheduling::v1alpha2::PodGroup};
use trireme_world::{Change, World};

pub use self::{
    claim_steps::ClaimStep,
    class::Class,
    events::ClusterEvents,
    gang::GroupReport,
    moves::{Move, has_new_pods, moves},
    node_state::NodeState,
    preemption::Preemption,
    reasons::{FilterReason, Reasons},
};
use self::{
    gang::Rooms,
    neighbours::Neighbours,
    nodes::Nodes,
    pass::Pass,
    preemption::{Preemptions, Searches},
    profile::Profiles,
    queue::Queue,
    shape::Shapes,
};
use crate::devices::DeviceCache;

/// Arguments of a pass besides the world.
#[derive(Debug, Clone)]
pub struct Options {
    /// Maximum number of bindings in one pass.
    pub limit: usize,
    /// Seed for the choice among equal nodes.
    pub seed: u64,
    /// Current time, for conditions.
    pub now: Time,
}

/// Result of a pass.
#[derive(Debug, Default)]
pub struct Decisions {
    /// Pods with their new nodes.
    pub bindings: Vec<Binding>,
    /// Pods that have a node, but cannot be bound before their claims are.
    pub waiting: Vec<Binding>,
    /// Steps towards the volumes and devices of waiting pods.
    pub claim_steps: Vec<ClaimStep>,
    /// Pods that fit on no node.
    pub unschedulable: Vec<Unschedulable>,
    /// Pods that must end to make room for others.
    pub preemptions: Vec<Preemption>,
    /// Outcome for each PodGroup that was tried.
    pub groups: Vec<GroupReport>,
    /// Reason why the configured profiles cannot be used. Reported once.
    pub problem: Option<String>,
    /// True if a limit ended the pass early.
    pub more: bool,
}

/// Assignment of a pod to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binding {
    /// The pod.
    pub pod: ObjectKey,
    /// Uid.
    pub uid: String,
    /// The node's name.
    pub node: String,
}

/// A pod that fits on no node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unschedulable {
    /// The pod.
    pub pod: ObjectKey,
    /// Uid.
    pub uid: String,
    /// Number of nodes that each reason excludes. Several reasons can exclude the same node.
    pub reasons: Reasons,
    /// The reasons as a message for users.
    pub message: String,
    /// Node on which the pod gets room once other pods have ended; empty if there is none.
    pub nominated_node: String,
}

/// The scheduler, with what it keeps from pass to pass. All of it can be read from the world again.
#[derive(Debug, Default)]
pub struct Scheduler {
    limits: Limits,
    /// Without it, the time of passes has no limit.
    clock: Option<Clock>,
    profiles: Profiles,
    /// Place of the next node for profiles without preferences.
    turn: usize,
    queue: Queue,
    /// Pods whose refusal the last pass reported.
    reported: Vec<ObjectKey>,
    nodes: Nodes,
    shapes: Shapes,
    devices: DeviceCache,
    rooms: Rooms,
    /// Pod about which the running pass decides. It stays set if the pass panics.
    deciding: Option<Arc<ObjectKey>>,
    /// Pods at which a pass panicked, with the time in milliseconds.
    panicked: BTreeMap<ObjectKey, u64>,
}

/// Limits of the work in one pass, after which its decisions are written.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// Number of pods to try.
    pods: usize,
    /// Number of nodes to judge, counted again for each shape of pods.
    nodes: usize,
    /// Number of conditions to write.
    reports: usize,
    /// Number of pods to refuse for the reason that their condition has already.
    repeats: usize,
    /// Milliseconds after which no further attempt begins.
    time_ms: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            pods: PODS_PER_PASS,
            nodes: NODES_JUDGED_PER_PASS,
            reports: UNSCHEDULABLE_WRITES_PER_PASS,
            repeats: REPEATED_REFUSALS_PER_PASS,
            time_ms: SCHEDULING_PASS_MS,
        }
    }
}

/// Decides about all pending pods at once, without what earlier passes learned.
pub fn schedule(world: &World, options: &Options) -> Decisions {
    schedule_in_time(world, options, None)
}

/// Does the same as [`schedule`]. With a clock, it leaves out the pods that it does not reach in [`EXPLANATION_MS`].
pub fn schedule_in_time(world: &World, options: &Options, clock: Option<Clock>) -> Decisions {
    let mut scheduler = Scheduler {
        clock,
        limits: Limits {
            pods: usize::MAX,
            nodes: usize::MAX,
            reports: usize::MAX,
            repeats: usize::MAX,
            time_ms: EXPLANATION_MS,
        },
        ..Scheduler::default()
    };
    scheduler.pass(world, options, 0)
}

impl Scheduler {
    /// Creates a scheduler that limits the time of each pass, of each attempt and of each namespace.
    pub fn with_clock(clock: Clock) -> Self {
        Self {
            clock: Some(clock),
            ..Self::default()
        }
    }

    /// Takes a change of the world into account. Must be called for every change after the first pass began.
    pub fn observe(&mut self, change: &Change) {
        if profile::is_about(change) {
            self.queue.refill();
        }
        self.queue.observe(change, &self.profiles);
    }

    /// Returns the time of the next pass on the monotonic clock, or `None` if only a change can make one useful.
    pub fn next_pass_ms(&self) -> Option<u64> {
        self.queue.next_pass_ms()
    }

    /// Returns the number of pods that are ready, that pause after a refusal, and that wait for a change of the cluster.
    pub fn queue_lengths(&self) -> [usize; 3] {
        self.queue.lengths()
    }

    /// Tells that not all writes of the last pass succeeded.
    pub fn retry(&mut self) {
        self.queue.retry(self.reported.drain(..));
    }

    /// Schedules the pods that are ready. `now_ms` is the time of a monotonic clock.
    pub fn pass(&mut self, world: &World, options: &Options, now_ms: u64) -> Decisions {
        let mut problem = None;
        if self.queue.is_incomplete() {
            let mut profiles = Profiles::read(world);
            problem = profiles.problem.take();
            if profiles != self.profiles {
                self.profiles = profiles;
                self.shapes = Shapes::default();
            }
            self.queue.fill(world, &self.profiles);
            self.set_panicked_aside(world, now_ms);
        }
        self.reported.clear();
        let turns = self.queue.begin_pass(now_ms, self.limits.pods);
        if turns.is_empty() {
            return Decisions {
                problem,
                more: self.next_pass_ms().is_some_and(|due_ms| due_ms <= now_ms),
                ..Decisions::default()
            };
        }
        let pass = self.start_pass(world, options, now_ms);
        Decisions {
            problem,
            ..pass.run(&turns)
        }
    }

    /// Reads what changed in the world, and starts to decide.
    fn start_pass<'w, 's>(&'s mut self, world: &'w World, options: &'s Options, now_ms: u64) -> Pass<'w, 's> {
        self.nodes.refresh(world);
        self.shapes.begin_pass();
        self.rooms.retain(|group, _| world.get::<PodGroup>(group).is_some());
        let count = self.nodes.len().max(1) as u64;
        Pass {
            world,
            options,
            limits: self.limits,
            now_ms,
            clock: self.clock,
            deadline: Deadline::default(),
            profiles: &self.profiles,
            queue: &mut self.queue,
            reported: &mut self.reported,
            neighbours: Neighbours::new(world, &mut self.nodes),
            nodes: &mut self.nodes,
            shapes: &mut self.shapes,
            devices: &mut self.devices,
            preemptions: Preemptions::default(),
            searches: Searches::new(),
            claimants: Vec::new(),
            awaited_rooms: BTreeMap::new(),
            early_rooms: BTreeMap::new(),
            next: usize::try_from(options.seed % count).unwrap_or(0),
            turn: &mut self.turn,
            rooms: &mut self.rooms,
            deciding: &mut self.deciding,
            decided_groups: BTreeSet::new(),
            within: None,
        }
    }
}

/// True if the pod waits for this scheduler to find a node.
fn is_ours(pod: &Pod, profiles: &Profiles) -> bool {
    let is_gated = !pods::spec(pod).scheduling_gates.is_empty();
    !is_gated && !pods::is_bound(pod) && pods::is_active(pod) && profiles.of(pod).is_some()
}

#[cfg(test)]
mod tests;
