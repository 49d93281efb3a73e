//! One pass of the scheduler.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use trireme_apimachinery::{
    deadline::{Clock, Deadline},
    limits::{ATTEMPT_MS, FREE_ATTEMPT_MS, UNSCHEDULABLE_WRITE_BYTES},
};
use trireme_kinds::{
    facts::{owners, pods},
    object::ObjectKey,
};
use trireme_proto::api::core::v1::Pod;
use trireme_world::{World, controller::copy_bytes};

use super::{
    Binding, ClaimStep, Class, ClusterEvents, Decisions, FilterReason, Limits, Options, Reasons, Unschedulable,
    filters::{
        self,
        node_affinity::only_node,
        volume_limits::{self, Attachments},
        volumes::PodVolumes,
    },
    gang::{Domain, Rooms, totals_within},
    is_ours,
    neighbours::Neighbours,
    nodes::Nodes,
    preemption::{Preemptions, Searches},
    profile::Profiles,
    queue::{Queue, QueuePosition},
    report::is_news,
    shape::{Shapes, UNFIT},
};
use crate::devices::DeviceCache;

/// State of a pass.
pub(super) struct Pass<'w, 's> {
    pub(super) world: &'w World,
    pub(super) options: &'s Options,
    pub(super) limits: Limits,
    pub(super) now_ms: u64,
    pub(super) clock: Option<Clock>,
    /// End of the present attempt.
    pub(super) deadline: Deadline,
    pub(super) profiles: &'s Profiles,
    pub(super) queue: &'s mut Queue,
    pub(super) reported: &'s mut Vec<ObjectKey>,
    pub(super) nodes: &'s mut Nodes,
    pub(super) shapes: &'s mut Shapes,
    pub(super) devices: &'s mut DeviceCache,
    pub(super) neighbours: Neighbours<'w>,
    pub(super) preemptions: Preemptions<'w>,
    pub(super) searches: Searches<'w>,
    /// Pods with claims to volumes that were assigned in this pass.
    pub(super) claimants: Vec<Claimant>,
    /// Pods that waited for their claims when the pass began, by place.
    pub(super) awaited_rooms: BTreeMap<usize, Vec<&'w Pod>>,
    /// Pods whose room is kept before their turn, by place.
    pub(super) early_rooms: BTreeMap<usize, Vec<&'w Pod>>,
    /// Place of the node to prefer among equals.
    pub(super) next: usize,
    /// The same for profiles without preferences. It is kept from pass to pass.
    pub(super) turn: &'s mut usize,
    pub(super) rooms: &'s mut Rooms,
    /// Pod about which the pass decides now.
    pub(super) deciding: &'s mut Option<Arc<ObjectKey>>,
    /// PodGroups that this pass has tried.
    pub(super) decided_groups: BTreeSet<ObjectKey>,
    /// Domain in which the present group must stay.
    pub(super) within: Option<Domain>,
}

/// Use of volumes by a pod that was assigned in this pass.
pub(super) struct Claimant {
    /// Place of its node.
    place: usize,
    attachments: Attachments,
    /// Claims that only this pod may use.
    exclusive: Vec<ObjectKey>,
}

/// State of a pod's claims if it ran on some node.
pub(super) enum Claims {
    /// All are bound, or it has none.
    Bound,
    /// They get their volumes by these steps, or only need time.
    Open(Vec<ClaimStep>),
    /// They cannot have volumes there besides those of other pods of this pass.
    Taken,
}

/// Explains why no node suits a pod.
#[derive(Debug, Default)]
pub(super) struct Refusal {
    /// Number of nodes that each reason excludes.
    pub(super) reasons: Reasons,
    /// Number of nodes that only lack room: the end of other pods could help.
    pub(super) helpable: usize,
}

impl Refusal {
    /// Returns the refusal of a pod whose attempt reached its deadline.
    pub(super) fn too_costly() -> Self {
        let mut refusal = Self::default();
        refusal.reasons.add(&FilterReason::TooCostly, 1);
        refusal
    }
}

impl<'w> Pass<'w, '_> {
    /// Decides about pods in this order.
    pub(super) fn run(mut self, turns: &[QueuePosition]) -> Decisions {
        let mut decisions = Decisions::default();
        let now = self.clock.unwrap_or(Duration::default);
        let served =
            |decisions: &Decisions| decisions.bindings.len() + decisions.waiting.len() + decisions.preemptions.len();
        let mut spent = Duration::ZERO;
        let mut charges: BTreeMap<&str, Duration> = BTreeMap::new();
        self.note_awaited_rooms();
        for (index, turn) in turns.iter().enumerate() {
            if self.is_at_limit(&decisions) || spent >= Duration::from_millis(self.limits.time_ms) {
                break;
            }
            *self.deciding = Some(Arc::clone(&turn.pod));
            if index == 0 || !turn.holds_room_beside(&turns[index - 1]) {
                self.keep_rooms_early(&turns[index..]);
            }
            let Some(pod) = self.world.get(&turn.pod).filter(|pod| is_ours(pod, self.profiles)) else {
                self.queue.remove(&turn.pod);
                continue;
            };
            let (began, served_before) = (now(), served(&decisions));
            self.begin_attempt();
            if !self.decide(pod, &turn.pod, &mut decisions) {
                continue;
            }
            let took = now().saturating_sub(began);
            spent += took;
            let free = Duration::from_millis(FREE_ATTEMPT_MS * (served(&decisions) - served_before) as u64);
            let charge = charges.entry(turn.pod.namespace.as_str()).or_default();
            *charge += took.saturating_sub(free);
            if self.deadline.is_over() {
                if served(&decisions) == served_before {
                    *charge = Duration::MAX;
                    self.queue.try_again(&turn.pod, self.now_ms);
                }
                break;
            }
        }
        *self.deciding = None;
        for (namespace, charge) in charges {
            self.queue.charge(namespace, charge);
        }
        // Assigned pods leave the queue once the world shows their nodes.
        decisions.more = self.queue.ready_count() > decisions.bindings.len();
        decisions
    }

    /// Sets the deadline for one pod or group.
    fn begin_attempt(&mut self) {
        let time = Duration::from_millis(ATTEMPT_MS + self.nodes.len() as u64);
        self.deadline = Deadline::after(self.clock, time);
        self.neighbours.deadline = self.deadline;
    }

    /// Decides about a pod, or about its group. Returns false if it only keeps its room.
    fn decide(&mut self, pod: &'w Pod, key: &ObjectKey, decisions: &mut Decisions) -> bool {
        self.release_early_room(pod);
        let is_ready = self.queue.is_ready(key);
        if let Some(is_tried) = self.place_with_group(pod, decisions) {
            return is_tried;
        }
        if let Some(place) = self.nominated_place(pod).filter(|_| !is_ready) {
            self.keep_room(pod, place);
            if !pods::status(pod).nominated_node_name.is_empty() {
                // The replacements of its victims must not take the volumes either.
                self.claim_volumes(&PodVolumes::of(self.world, pod), place);
            }
            return false;
        }
        if self.queue.is_resting(key) {
            return false;
        }
        let class = self.class_of(pod);
        match self.find(&class) {
            _ if self.deadline.is_over() => self.refuse(&class, Refusal::too_costly(), decisions),
            Ok(place) => self.assign(&class, place, decisions),
            Err(refusal) => self.refuse(&class, refusal, decisions),
        }
        true
    }

    /// True if the pass has done as much work as it may.
    fn is_at_limit(&self, decisions: &Decisions) -> bool {
        decisions.bindings.len() >= self.options.limit
            || decisions.unschedulable.len() - self.reported.len() >= self.limits.repeats
            || self.shapes.judged() >= self.limits.nodes
    }

    /// Reads what decides which nodes suit a pod.
    pub(super) fn class_of(&mut self, pod: &'w Pod) -> Class<'w> {
        let profile = self.profiles.of(pod);
        let profile = profile.expect("only pods with a profile are in the queue");
        Class::new(self.world, pod, profile, self.nodes, self.devices, self.deadline)
    }

    /// Finds a node for a pod: the one on which room is kept for it, or the best.
    pub(super) fn find(&mut self, class: &Class<'w>) -> Result<usize, Refusal> {
        let nominated = self.nominated_place(class.pod).filter(|place| self.is_within(*place));
        if let Some(place) = nominated.filter(|place| self.fits_own_place(class, *place)) {
            return Ok(place);
        }
        match only_node(class.pod) {
            Some(node) => self.check_one(class, node),
            None => self.choose_sparing(class),
        }
    }

    /// True if the node is in the domain of the present group.
    pub(super) fn is_within(&self, place: usize) -> bool {
        self.within
            .is_none_or(|(topology, domain)| self.nodes.domain(topology, place) == Some(domain))
    }

    /// Binds a pod to a node. If its claims must be bound first, it keeps room there and proposes the next steps for them.
    pub(super) fn assign(&mut self, class: &Class<'w>, place: usize, decisions: &mut Decisions) {
        match self.claims_at(class, place, &[&decisions.claim_steps]) {
            Claims::Bound => decisions.bindings.push(self.bind(class, place)),
            Claims::Open(steps) => {
                self.nodes.given_devices().add(self.world, &steps);
                decisions.claim_steps.extend(steps);
                self.wait_for_claims(class, place, decisions);
            }
            Claims::Taken => {
                // The world shows soon what another pod of this pass took.
                let wakes_on = ClusterEvents::VOLUMES | ClusterEvents::POD_GONE | ClusterEvents::POD_MOVED;
                self.queue.hold(&owners::key_of(class.pod), wakes_on, "", self.now_ms);
            }
        }
    }

    /// Keeps room for a pod on a node until its claims are bound.
    pub(super) fn wait_for_claims(&mut self, class: &Class<'w>, place: usize, decisions: &mut Decisions) {
        let binding = self.bind(class, place);
        let wakes_on = ClusterEvents::VOLUMES | ClusterEvents::NODE_LABELS | ClusterEvents::POD_GROUPS;
        self.queue.hold(&binding.pod, wakes_on, &binding.node, self.now_ms);
        decisions.waiting.push(binding);
    }

    /// Returns the state of a pod's claims if it ran on a node. `taken` are the steps for other pods in this pass.
    pub(super) fn claims_at(&self, class: &Class<'w>, place: usize, taken: &[&[ClaimStep]]) -> Claims {
        if !class.has_claims() {
            return Claims::Bound;
        }
        let (volumes, devices) = (&class.volumes, &class.devices);
        let mut used = self.claimants.iter().flat_map(|claimant| &claimant.exclusive);
        if used.any(|claim| volumes.exclusive().contains(claim)) {
            return Claims::Taken;
        }
        let node = self.nodes.at(place);
        // The filter for the number of volumes counts only the pods that the world shows there.
        let mut attachments = volumes.attachments().clone();
        for other in self.claimants.iter().filter(|claimant| claimant.place == place) {
            for (driver, names) in &mut attachments {
                names.extend(other.attachments.get(driver).into_iter().flatten().cloned());
            }
        }
        if volume_limits::are_too_many(self.world, &node, &attachments) {
            return Claims::Taken;
        }
        match (volumes.steps(&node, taken), devices.steps(class.pod, &node)) {
            (None, _) | (_, None) => Claims::Taken,
            _ if volumes.are_bound() && devices.are_allocated() => Claims::Bound,
            (Some(of_volumes), Some(of_devices)) => Claims::Open([of_volumes, of_devices].concat()),
        }
    }

    /// Makes room for a pod on some node if that is possible, and lets it wait. If this pass writes no more conditions, the
    /// next one tries the pod again.
    pub(super) fn refuse(&mut self, class: &Class<'w>, refusal: Refusal, decisions: &mut Decisions) {
        if self.reported.len() >= self.limits.reports {
            return;
        }
        let mut message = refusal.reasons.message(self.nodes.len());
        let mut nominated_node = String::new();
        if self.nodes.len() > 0 {
            let (nominated, why) = self.make_room(class, &refusal, decisions);
            if let Some(place) = nominated {
                self.keep_room(class.pod, place);
                self.claim_volumes(&class.volumes, place);
                self.nodes.at(place).name.clone_into(&mut nominated_node);
            }
            if !why.is_empty() {
                message = format!("{message} preemption: {why}");
            }
        }
        let unschedulable = Unschedulable {
            pod: owners::key_of(class.pod),
            uid: owners::uid_of(class.pod).to_owned(),
            message,
            nominated_node,
            reasons: refusal.reasons,
        };
        self.report(class.pod, unschedulable, decisions);
    }

    /// Notes a refusal, and lets the pod wait. If room was kept for it until now, others can have that.
    pub(super) fn report(&mut self, pod: &'w Pod, unschedulable: Unschedulable, decisions: &mut Decisions) {
        if unschedulable.nominated_node.is_empty() {
            self.queue.give_up_rooms([&unschedulable.pod], self.now_ms);
        }
        if is_news(pod, &unschedulable) {
            self.reported.push(unschedulable.pod.clone());
            let further = copy_bytes(pod) / UNSCHEDULABLE_WRITE_BYTES;
            self.limits.reports = self.limits.reports.saturating_sub(further);
        }
        self.queue.refuse(
            &unschedulable.pod,
            unschedulable.reasons.wakes_on(),
            &unschedulable.nominated_node,
            self.now_ms,
        );
        decisions.unschedulable.push(unschedulable);
    }

    /// Chooses the best node.
    pub(super) fn choose(&mut self, class: &Class<'w>) -> Result<usize, Refusal> {
        let profile = class.profile();
        let shape = self.shapes.of(class, self.nodes);
        if shape.fit_count() == 0 {
            return Err(Refusal {
                reasons: shape.reasons(),
                helpable: shape.helpable_count(),
            });
        }
        let next = if profile.takes_turns() {
            *self.turn % self.nodes.len()
        } else {
            self.next
        };
        let within = self
            .within
            .map(|domain| totals_within(shape.totals(), domain, self.nodes));
        let totals = within.as_deref().unwrap_or_else(|| shape.totals());
        if within.is_some() && totals.iter().all(|total| *total == UNFIT) {
            let (mut reasons, helpable) = (shape.reasons(), shape.helpable_count());
            reasons.add(&FilterReason::OtherDomain, shape.fit_count());
            return Err(Refusal { reasons, helpable });
        }
        let Some(group) = self.neighbours.group_of(class.pod, profile, self.nodes) else {
            return Ok(best(totals, next));
        };
        let chosen = self.neighbours.choose(group, totals, next, self.nodes);
        chosen.ok_or_else(|| {
            let (mut reasons, mut helpable) = (shape.reasons(), shape.helpable_count());
            let fit = (0..self.nodes.len()).filter(|place| shape.totals()[*place] != UNFIT);
            for reason in fit.filter_map(|place| self.neighbours.check(group, place, self.nodes)) {
                reasons.add(&reason, 1);
                helpable += usize::from(reason.is_resolvable());
            }
            Refusal { reasons, helpable }
        })
    }

    /// Checks the only node that the pod may use.
    fn check_one(&mut self, class: &Class<'w>, node: &str) -> Result<usize, Refusal> {
        let mut refusal = Refusal::default();
        let place = self.nodes.place(node);
        let others = self.nodes.len() - usize::from(place.is_some());
        refusal.reasons.add(&FilterReason::OtherNode, others);
        if let Some(place) = place {
            let mut found = self.check_place(class, place);
            if !self.is_within(place) {
                found.push(FilterReason::OtherDomain);
            }
            if found.is_empty() {
                return Ok(place);
            }
            refusal.helpable = usize::from(found.iter().all(FilterReason::is_resolvable));
            found.iter().for_each(|reason| refusal.reasons.add(reason, 1));
        }
        Err(refusal)
    }

    /// Returns the reasons that exclude one node; none if it suits.
    pub(super) fn check_place(&mut self, class: &Class<'w>, place: usize) -> Vec<FilterReason> {
        let mut found = filters::check(class, &self.nodes.at(place));
        if found.is_empty() {
            let group = self.neighbours.group_of(class.pod, class.profile(), self.nodes);
            found.extend(group.and_then(|group| self.neighbours.check(group, place, self.nodes)));
        }
        found
    }

    /// Notes the volumes that a pod uses on a node.
    pub(super) fn claim_volumes(&mut self, volumes: &PodVolumes<'_>, place: usize) {
        if !volumes.are_none() {
            self.claimants.push(Claimant {
                place,
                attachments: volumes.attachments().clone(),
                exclusive: volumes.exclusive().to_vec(),
            });
        }
    }

    fn bind(&mut self, class: &Class<'w>, place: usize) -> Binding {
        let pod = class.pod;
        self.keep_room(pod, place);
        self.claim_volumes(&class.volumes, place);
        let next = (place + 1) % self.nodes.len();
        if class.profile().takes_turns() {
            *self.turn = next;
        } else {
            self.next = next;
        }
        Binding {
            pod: owners::key_of(pod),
            uid: owners::uid_of(pod).to_owned(),
            node: self.nodes.at(place).name.to_owned(),
        }
    }
}

/// Returns the place with the highest total. Among equals it prefers `next` and those after it.
fn best(totals: &[i32], next: usize) -> usize {
    let highest = totals.iter().copied().max().unwrap_or(UNFIT);
    let first_from = |start: usize| totals[start..].iter().position(|total| *total == highest);
    first_from(next).map_or_else(|| first_from(0).unwrap_or(0), |place| next + place)
}
