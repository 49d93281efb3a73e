//! Places the pods of a PodGroup together: at least its `minCount` at once, or none.
//!
//! A group is decided in one pass and holds nothing while it waits for more pods or nodes, so two groups never block each
//! other. Room is kept for a whole group only, while pods of lower priority end for it or until the claims of its pods are
//! bound, and only for a limited time.

use std::{cmp::Reverse, collections::BTreeMap};

use trireme_apimachinery::limits::{GROUP_DOMAINS, GROUP_ROOM_MS};
use trireme_kinds::{
    facts::{
        owners, pods,
        scheduling::{gang_size, group_of},
        times,
    },
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{core::v1::Pod, scheduling::v1alpha2::PodGroup};
use trireme_world::World;

use super::{
    ClaimStep, Class, Decisions, FilterReason, Reasons, Unschedulable, is_ours,
    nodes::Nodes,
    pass::{Claims, Pass, Refusal},
    shape::UNFIT,
};

/// Topology and domain in which all pods of a group must run.
pub(super) type Domain = (usize, usize);

/// Groups for which room is kept, with the time of the first attempt in milliseconds.
pub(super) type Rooms = BTreeMap<ObjectKey, u64>;

/// Outcome for a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupReport {
    /// The group.
    pub group: ObjectKey,
    /// True if enough of its pods have nodes.
    pub is_scheduled: bool,
    /// Number of pods that exist or fit; empty if enough have nodes.
    pub message: String,
}

impl GroupReport {
    fn waiting(group: &ObjectKey, message: String) -> Self {
        Self {
            group: group.clone(),
            is_scheduled: false,
            message,
        }
    }
}

/// Way in which a pod is placed.
enum Membership<'w> {
    /// By itself.
    Alone,
    /// Not before its group exists.
    Unknown(ObjectKey),
    /// With others: at least this number at once.
    Gang(&'w PodGroup, usize),
}

/// Pods of a group.
struct Members<'w> {
    /// Pods that have nodes.
    bound: Vec<&'w Pod>,
    /// Pods that this scheduler can place, in order.
    waiting: Vec<&'w Pod>,
    /// Number of all pods, with those that have done their work.
    count: usize,
    /// Number of waiting pods that must get nodes at once.
    missing: usize,
}

/// Places for pods of a group, and the pods that fit nowhere beside them.
#[derive(Default)]
struct Trial<'w> {
    placed: Vec<(Class<'w>, usize)>,
    refused: Vec<(Class<'w>, Refusal)>,
    /// Steps towards the volumes of placed pods.
    steps: Vec<ClaimStep>,
    /// Number of placed pods that can be bound at once.
    ready: usize,
}

fn membership<'w>(world: &'w World, pod: &Pod) -> Membership<'w> {
    let Some(key) = group_of(pod) else {
        return Membership::Alone;
    };
    let Some(group) = world.get::<PodGroup>(&key) else {
        return Membership::Unknown(key);
    };
    gang_size(group).map_or(Membership::Alone, |size| Membership::Gang(group, size))
}

impl<'w> Pass<'w, '_> {
    /// Decides about a pod together with its group. Returns `None` if the pod is placed by itself, else whether it was tried.
    pub(super) fn place_with_group(&mut self, pod: &'w Pod, decisions: &mut Decisions) -> Option<bool> {
        match membership(self.world, pod) {
            Membership::Alone => None,
            Membership::Unknown(group) => {
                let is_ready = self.queue.is_ready(&owners::key_of(pod));
                if is_ready {
                    self.refuse_members(&group, "does not exist", Reasons::default(), &[pod], decisions);
                }
                Some(is_ready)
            }
            Membership::Gang(group, needed) => {
                let key = owners::key_of(group);
                if !self.decided_groups.insert(key.clone()) {
                    return Some(false);
                }
                let members = self.members_of(&key, needed);
                for pod in &members.waiting {
                    self.release_early_room(pod);
                }
                let is_ready = members
                    .waiting
                    .iter()
                    .any(|pod| self.queue.is_ready(&owners::key_of(*pod)));
                if is_ready {
                    self.place_group(group, &key, needed, &members, decisions);
                } else {
                    for pod in &members.waiting {
                        if let Some(place) = self.nominated_place(pod) {
                            self.keep_room(pod, place);
                        }
                    }
                }
                Some(is_ready)
            }
        }
    }

    fn place_group(
        &mut self,
        group: &'w PodGroup,
        key: &ObjectKey,
        needed: usize,
        members: &Members<'w>,
        decisions: &mut Decisions,
    ) {
        let waiting = &members.waiting;
        if self.reported.len() >= self.limits.reports {
            // The next pass tries the group.
            return;
        }
        if members.count < needed {
            let message = format!("{} of {needed} pods exist", members.count);
            decisions.groups.push(GroupReport::waiting(key, message));
            self.refuse_members(key, "is not complete", Reasons::default(), waiting, decisions);
            return;
        }
        let (mut reasons, mut fitting) = (Reasons::default(), 0);
        for domain in self.domains_for(group, &members.bound) {
            self.within = domain;
            let trial = self.try_group(waiting, &decisions.claim_steps);
            self.release(&trial.placed);
            if self.deadline.is_over() {
                reasons = Refusal::too_costly().reasons;
                break;
            }
            if trial.placed.len() >= members.missing {
                self.start_group(key, trial, members, decisions);
                self.within = None;
                return;
            }
            fitting = trial.placed.len().max(fitting);
            if let Some((_, first)) = trial.refused.into_iter().next() {
                reasons = first.reasons;
            }
        }
        self.within = None;
        if topology_of(group).is_none() && self.make_room_for_group(key, waiting, members.missing, decisions) {
            return;
        }
        let fitting = fitting + needed - members.missing;
        decisions
            .groups
            .push(GroupReport::waiting(key, format!("{fitting} of {needed} pods fit")));
        self.refuse_members(key, "does not fit as a whole", reasons, waiting, decisions);
    }

    /// Returns the pods of a group. Pods that have succeeded need no node any more, but count as present.
    fn members_of(&self, group: &ObjectKey, needed: usize) -> Members<'w> {
        let world = self.world;
        let all = || world.pods_of_group(group);
        let done = all().filter(|pod| pods::is_succeeded(pod)).count();
        let active = all().filter(|pod| pods::is_active(pod));
        let (bound, mut waiting): (Vec<&'w Pod>, Vec<&'w Pod>) = active.partition(|pod| pods::is_bound(pod));
        let count = bound.len() + waiting.len() + done;
        waiting.retain(|pod| is_ours(pod, self.profiles));
        waiting.sort_by_key(|pod| {
            let created = metadata_of(*pod).creation_timestamp.map(times::order);
            (Reverse(pods::priority(pod)), created, owners::key_of(*pod))
        });
        Members {
            missing: needed.saturating_sub(bound.len() + done),
            bound,
            waiting,
            count,
        }
    }

    /// Binds the pods of a group that fits, or keeps room for all of them until the claims of enough pods are bound.
    fn start_group(&mut self, key: &ObjectKey, trial: Trial<'w>, members: &Members<'w>, decisions: &mut Decisions) {
        if trial.ready >= members.missing {
            self.bind_group(key, trial, decisions);
            return;
        }
        if self.is_over_time(key) {
            let why = "waits for volumes";
            decisions.groups.push(GroupReport::waiting(key, why.to_owned()));
            let mut reasons = Reasons::default();
            let message = "pod has unbound PersistentVolumeClaims".to_owned();
            reasons.add(&FilterReason::Claims { message }, 1);
            self.refuse_members(key, why, reasons, &members.waiting, decisions);
            return;
        }
        self.nodes.given_devices().add(self.world, &trial.steps);
        decisions.claim_steps.extend(trial.steps);
        for (class, place) in &trial.placed {
            self.wait_for_claims(class, *place, decisions);
        }
        for (class, refusal) in trial.refused {
            self.refuse_member(class.pod, refusal.reasons, "", decisions);
        }
    }

    /// Binds the pods that fit. The others are treated like pods without a group.
    fn bind_group(&mut self, group: &ObjectKey, trial: Trial<'w>, decisions: &mut Decisions) {
        self.rooms.remove(group);
        decisions.groups.push(GroupReport {
            group: group.clone(),
            is_scheduled: true,
            message: String::new(),
        });
        for (class, place) in &trial.placed {
            self.assign(class, *place, decisions);
        }
        for (class, refusal) in trial.refused {
            if self.within.is_some() {
                self.refuse_member(class.pod, refusal.reasons, "", decisions);
            } else {
                self.refuse(&class, refusal, decisions);
            }
        }
    }

    /// Places as many pods as possible, and keeps their room. `taken` are the steps for other pods in this pass.
    fn try_group(&mut self, waiting: &[&'w Pod], taken: &[ClaimStep]) -> Trial<'w> {
        let mut trial = Trial::default();
        let claimants = self.claimants.len();
        for pod in waiting {
            if self.deadline.is_over() {
                break;
            }
            let class = self.class_of(pod);
            match self.find_with_claims(&class, &[taken, &trial.steps]) {
                Ok((place, claims)) => {
                    self.keep_room(pod, place);
                    self.claim_volumes(&class.volumes, place);
                    if let Claims::Open(steps) = claims {
                        self.nodes.given_devices().add(self.world, &steps);
                        trial.steps.extend(steps);
                    } else {
                        trial.ready += 1;
                    }
                    trial.placed.push((class, place));
                }
                Err(refusal) => trial.refused.push((class, refusal)),
            }
        }
        self.claimants.truncate(claimants);
        self.nodes.given_devices().remove(self.world, &trial.steps);
        trial
    }

    /// Finds a node for a pod where its claims can have volumes besides those of the pods before it.
    fn find_with_claims(&mut self, class: &Class<'w>, taken: &[&[ClaimStep]]) -> Result<(usize, Claims), Refusal> {
        let best = self.find(class)?;
        for place in std::iter::once(best).chain(0..self.nodes.len()) {
            let suits = place == best || (self.is_within(place) && self.check_place(class, place).is_empty());
            if !suits {
                continue;
            }
            let claims = self.claims_at(class, place, taken);
            if !matches!(claims, Claims::Taken) {
                return Ok((place, claims));
            }
        }
        let mut refusal = Refusal::default();
        refusal.reasons.add(&FilterReason::NoVolumeToBind, self.nodes.len());
        Err(refusal)
    }

    /// True if room has been kept for a group for too long. The next attempt begins anew, and until then others can use the
    /// room.
    fn is_over_time(&mut self, group: &ObjectKey) -> bool {
        let since_ms = *self.rooms.entry(group.clone()).or_insert(self.now_ms);
        let is_over = self.now_ms.saturating_sub(since_ms) >= GROUP_ROOM_MS;
        if is_over {
            self.rooms.remove(group);
        }
        is_over
    }

    /// Lets pods of lower priority end if that gives room for enough pods at once. Returns false if nothing helps, and then
    /// ends none.
    fn make_room_for_group(
        &mut self,
        group: &ObjectKey,
        waiting: &[&'w Pod],
        missing: usize,
        decisions: &mut Decisions,
    ) -> bool {
        if self.deadline.is_over() || self.is_over_time(group) {
            return false;
        }
        let (preemptions, count) = (self.preemptions.clone(), decisions.preemptions.len());
        let mut trial = self.try_group(waiting, &decisions.claim_steps);
        let short = missing.saturating_sub(trial.placed.len());
        let first = trial.refused.first().map(|(_, refusal)| refusal.reasons.clone());
        for (class, refusal) in trial.refused.into_iter().take(short) {
            if let (Some(place), _) = self.make_room(&class, &refusal, decisions) {
                self.keep_room(class.pod, place);
                trial.placed.push((class, place));
            }
        }
        if trial.placed.len() < missing || self.deadline.is_over() {
            self.release(&trial.placed);
            self.preemptions = preemptions;
            self.searches.clear();
            decisions.preemptions.truncate(count);
            self.rooms.remove(group);
            return false;
        }
        let why = "waits for pods of lower priority to end";
        decisions.groups.push(GroupReport::waiting(group, why.to_owned()));
        let reasons = because(group, why, first.unwrap_or_default());
        for pod in waiting {
            let place = trial.placed.iter().find(|(other, _)| std::ptr::eq(other.pod, *pod));
            let node = place.map_or_else(String::new, |(_, place)| self.nodes.at(*place).name.to_owned());
            self.refuse_member(pod, reasons.clone(), &node, decisions);
        }
        true
    }

    fn release(&mut self, placed: &[(Class<'w>, usize)]) {
        for (class, place) in placed {
            self.nodes.release(*place, class.request());
            self.neighbours.release(class.pod, *place, self.nodes);
        }
    }

    /// Lets pods wait for their group. The message has no numbers of the group, because each change of it is written to all pods.
    fn refuse_members(
        &mut self,
        group: &ObjectKey,
        why: &str,
        reasons: Reasons,
        waiting: &[&'w Pod],
        decisions: &mut Decisions,
    ) {
        let reasons = because(group, why, reasons);
        let keys: Vec<ObjectKey> = waiting.iter().map(|pod| owners::key_of(*pod)).collect();
        self.queue.give_up_rooms(&keys, self.now_ms);
        for pod in waiting {
            self.refuse_member(pod, reasons.clone(), "", decisions);
        }
    }

    fn refuse_member(&mut self, pod: &'w Pod, reasons: Reasons, node: &str, decisions: &mut Decisions) {
        let unschedulable = Unschedulable {
            pod: owners::key_of(pod),
            uid: owners::uid_of(pod).to_owned(),
            message: reasons.message(self.nodes.len()),
            nominated_node: node.to_owned(),
            reasons,
        };
        self.report(pod, unschedulable, decisions);
    }

    /// Returns the domains to try, one after the other: those with the most free CPUs come first.
    fn domains_for(&mut self, group: &PodGroup, bound: &[&'w Pod]) -> Vec<Option<Domain>> {
        let Some(key) = topology_of(group) else {
            return vec![None];
        };
        let topology = self.nodes.topology(key);
        if let Some(pod) = bound.first() {
            let place = self.nodes.place(&pods::spec(pod).node_name);
            let domain = place.and_then(|place| self.nodes.domain(topology, place));
            return domain.map(|domain| Some((topology, domain))).into_iter().collect();
        }
        let mut counts = vec![0; self.nodes.domain_count(topology)];
        for place in 0..self.nodes.len() {
            let free = self.nodes.at(place);
            if let Some(domain) = self.nodes.domain(topology, place) {
                counts[domain] += free.allocatable.milli_cpu - free.usage.resources.milli_cpu;
            }
        }
        let mut domains: Vec<usize> = (0..counts.len()).collect();
        domains.sort_by_key(|domain| Reverse(counts[*domain]));
        domains.truncate(GROUP_DOMAINS);
        domains.into_iter().map(|domain| Some((topology, domain))).collect()
    }
}

/// Returns the scores of the nodes in a domain; the others do not suit.
pub(super) fn totals_within(totals: &[i32], (topology, domain): Domain, nodes: &Nodes) -> Vec<i32> {
    let total = |(place, total): (usize, &i32)| {
        if nodes.domain(topology, place) == Some(domain) {
            *total
        } else {
            UNFIT
        }
    };
    totals.iter().enumerate().map(total).collect()
}

/// Adds the state of the group to the reasons of its pods.
fn because(group: &ObjectKey, why: &str, mut reasons: Reasons) -> Reasons {
    let message = format!("pod group {:?} {why}", group.name);
    reasons.add(&FilterReason::PodGroup { message }, 1);
    reasons
}

fn topology_of(group: &PodGroup) -> Option<&str> {
    let constraints = group.spec.as_ref()?.scheduling_constraints.as_ref()?;
    constraints.topology.first().map(|constraint| constraint.key.as_str())
}
