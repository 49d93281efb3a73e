//! Makes room for a pod by ending pods of lower priority.
//!
//! The pod gets a *nominated node*, and its victims there are deleted. Until they have ended, passes keep room for the pod
//! on that node: pods of the same or a lower priority cannot use it. As in Kubernetes, victims come from one node only, and
//! disruption budgets are respected if that is possible.
//!
//! Pods of one shape and priority have the same victims on a node. So a pass searches a node once for all of them, and again
//! only after the node or a budget has changed.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use trireme_admission::disruption::covers;
use trireme_apimachinery::limits::{
    NODES_JUDGED_PER_VICTIM_SEARCH, PREEMPTION_CANDIDATES, PREEMPTION_CANDIDATES_PERCENT, VICTIM_PATIENCE_SECONDS,
};
use trireme_kinds::{
    facts::{owners, pods, times},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{core::v1::Pod, meta::v1::Time, policy::v1::PodDisruptionBudget};
use trireme_world::{NodeUsage, PodRequest, World};

use super::{
    Class, Decisions, FilterReason, NodeState,
    filters::{self, node_affinity::only_node},
    nodes::Nodes,
    pass::{Pass, Refusal},
};

/// Policy of pods that end no others.
const NEVER: &str = "Never";

/// Pods that must end for another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preemption {
    /// Uid of the pod that needs the room.
    pub by: String,
    /// The node's name.
    pub node: String,
    /// The pods to end.
    pub victims: Vec<ObjectKey>,
}

/// State that the preemptions of a pass share.
#[derive(Debug, Clone, Default)]
pub(super) struct Preemptions<'w> {
    /// Uids of the victims.
    victims: BTreeSet<&'w str>,
    /// Disruptions taken from each budget.
    charged: BTreeMap<ObjectKey, i32>,
    /// Highest priority for which room was made on a node, by place.
    displaced: BTreeMap<usize, i32>,
    /// Highest priority for which no node can be freed, by the number of the pod's shape.
    pub(super) hopeless: BTreeMap<u64, i32>,
}

/// Results of the searches of a pass, by the number of the pods' shape and their priority.
pub(super) type Searches<'w> = BTreeMap<(u64, i32), Searched<'w>>;

/// Results of the searches for pods of one shape and priority.
#[derive(Debug, Default)]
pub(super) struct Searched<'w> {
    /// Number of changes of nodes that are taken into account.
    seen: usize,
    /// Candidates by place; `None` if the node cannot be freed.
    results: BTreeMap<usize, Option<Rc<Candidate<'w>>>>,
}

impl Searched<'_> {
    /// Drops the results for nodes that changed.
    fn catch_up(&mut self, nodes: &Nodes) {
        match nodes.changed_since(self.seen) {
            Some(changed) if !self.results.is_empty() => {
                for place in changed {
                    self.results.remove(place);
                }
            }
            Some(_) | None => self.results.clear(),
        }
        self.seen = nodes.change_count();
    }
}

/// Sort key of candidates: the lowest is best. Rules of Kubernetes: few broken budgets, low priorities, few pods, and
/// short-lived ones.
type Cost = (usize, i64, i64, usize, Reverse<(i64, i32)>);

/// A node with the victims that make room there, the most important first.
#[derive(Debug)]
struct Candidate<'w> {
    place: usize,
    victims: Vec<&'w Pod>,
    cost: Cost,
}

impl<'w> Candidate<'w> {
    fn new(place: usize, victims: Vec<&'w Pod>, broken_budgets: usize, now: Time) -> Self {
        let priorities = || victims.iter().map(|pod| i64::from(pods::priority(pod)));
        let highest = priorities().max().unwrap_or(i64::MIN);
        // Priorities can be negative. So that each victim costs something, they count from the lowest.
        let sum = priorities().map(|priority| priority - i64::from(i32::MIN) + 1).sum();
        let most_important = victims.iter().filter(|pod| i64::from(pods::priority(pod)) == highest);
        let earliest = most_important.map(|pod| started_at(pod, now)).min();
        let started = Reverse(earliest.unwrap_or((i64::MAX, 0)));
        let cost = (broken_budgets, highest, sum, victims.len(), started);
        Self { place, victims, cost }
    }
}

impl<'w> Pass<'w, '_> {
    /// Returns the place where room is kept for the pod. A node on which room was made for a pod of higher priority no
    /// longer counts.
    pub(super) fn nominated_place(&self, pod: &Pod) -> Option<usize> {
        let place = self.nodes.place(self.queue.held_node(&owners::key_of(pod))?)?;
        let displaced_by = self.preemptions.displaced.get(&place);
        displaced_by
            .is_none_or(|priority| *priority <= pods::priority(pod))
            .then_some(place)
    }

    /// Keeps room for a pod that waits for its victims.
    pub(super) fn keep_room(&mut self, pod: &'w Pod, place: usize) {
        self.nodes.assume(place, &PodRequest::of(pod));
        self.neighbours.assign(pod, place, self.nodes);
    }

    /// Finds a node for a refused pod on which it can get room. Returns its place, and the explanation for users.
    pub(super) fn make_room(
        &mut self,
        class: &Class<'w>,
        refusal: &Refusal,
        decisions: &mut Decisions,
    ) -> (Option<usize>, String) {
        let pod = class.pod;
        if pods::spec(pod).preemption_policy.as_deref() == Some(NEVER) {
            return (None, "not eligible due to preemptionPolicy=Never.".to_owned());
        }
        if let Some(place) = self
            .nominated_place(pod)
            .filter(|place| self.has_ending_pod(pod, *place))
            // A cordoned or lost node is not worth the wait (kubernetes/kubernetes#92600).
            .filter(|place| self.check_place(class, *place).iter().all(FilterReason::is_resolvable))
        {
            let why = "not eligible due to a terminating pod on the nominated node.";
            return (Some(place), why.to_owned());
        }
        let priority = pods::priority(pod);
        let lowest = self.world.lowest_running_priority();
        let candidates = if refusal.helpable > 0 && lowest.is_some_and(|lowest| lowest < priority) {
            self.candidates(class)
        } else {
            Vec::new()
        };
        let Some(best) = candidates.into_iter().min_by_key(|candidate| candidate.cost) else {
            return (None, useless(refusal.helpable, self.nodes.len()));
        };
        self.note_victims(&best.victims, best.place, priority);
        if !best.victims.is_empty() {
            decisions.preemptions.push(Preemption {
                by: owners::uid_of(pod).to_owned(),
                node: self.nodes.at(best.place).name.to_owned(),
                victims: best.victims.iter().map(|victim| owners::key_of(*victim)).collect(),
            });
        }
        (Some(best.place), String::new())
    }

    fn note_victims(&mut self, victims: &[&'w Pod], place: usize, priority: i32) {
        for victim in victims {
            self.preemptions.victims.insert(owners::uid_of(*victim));
            for budget in budgets_of(self.world, victim) {
                let charged = self.preemptions.charged.entry(owners::key_of(budget)).or_default();
                if *charged < disruptions_allowed(budget) {
                    // The end of its other pods may break the budget now.
                    self.searches.clear();
                }
                *charged += 1;
            }
        }
        let displaced = self.preemptions.displaced.entry(place).or_insert(priority);
        *displaced = priority.max(*displaced);
    }

    /// Returns nodes on which the pod can get room: all that are worth a comparison.
    fn candidates(&mut self, class: &Class<'w>) -> Vec<Rc<Candidate<'w>>> {
        let priority = pods::priority(class.pod);
        let group = self.neighbours.group_of(class.pod, class.profile(), self.nodes);
        // Preferences do not decide whether the pod gets room.
        let group = group.filter(|group| self.neighbours.is_hard(*group));
        let (places, shape) = self.helpable_places(class, group);
        let known = shape.filter(|_| group.is_none());
        let is_hopeless = |shape: u64| {
            self.preemptions
                .hopeless
                .get(&shape)
                .is_some_and(|known| priority <= *known)
        };
        if known.is_some_and(is_hopeless) || places.is_empty() {
            return Vec::new();
        }
        let enough = (places.len() * PREEMPTION_CANDIDATES_PERCENT / 100).max(PREEMPTION_CANDIDATES);
        let start = usize::try_from(self.options.seed % places.len() as u64).unwrap_or(0);
        // Rules about other pods, and claims, make the result depend on more than the node.
        let shared = known.filter(|_| !class.has_claims()).map(|shape| (shape, priority));
        let mut searched = shared.and_then(|key| self.searches.remove(&key)).unwrap_or_default();
        searched.catch_up(self.nodes);
        let (mut found, mut spares_budgets) = (Vec::new(), false);
        for place in places[start..].iter().chain(&places[..start]) {
            if self.deadline.is_over() {
                break;
            }
            self.shapes.charge(1);
            let result = searched.results.entry(*place).or_insert_with(|| {
                self.shapes.charge(NODES_JUDGED_PER_VICTIM_SEARCH);
                self.try_node(class, group, *place).map(Rc::new)
            });
            if let Some(candidate) = result {
                let is_free = candidate.victims.is_empty();
                found.push(Rc::clone(candidate));
                let (broken_budgets, ..) = candidate.cost;
                spares_budgets |= broken_budgets == 0;
                if is_free || (spares_budgets && found.len() >= enough) {
                    break;
                }
            }
        }
        if self.deadline.is_over() {
            // A search that was cut short has too many victims.
            return Vec::new();
        }
        if let Some(key) = shared {
            self.searches.insert(key, searched);
        }
        if let Some(shape) = known.filter(|_| found.is_empty()) {
            self.preemptions.hopeless.insert(shape, priority);
        }
        found
    }

    /// Returns the nodes that only lack room, and the number of the pod's shape.
    fn helpable_places(&mut self, class: &Class<'w>, group: Option<usize>) -> (Vec<usize>, Option<u64>) {
        if let Some(node) = only_node(class.pod) {
            return (self.nodes.place(node).into_iter().collect(), None);
        }
        let shape = self.shapes.of(class, self.nodes);
        let is_helpable = |place: &usize| {
            let reasons = shape.reasons_at(*place);
            if reasons.is_empty() {
                let reason = group.and_then(|group| self.neighbours.check(group, *place, self.nodes));
                return reason.is_some_and(|reason| reason.is_resolvable());
            }
            reasons.iter().all(FilterReason::is_resolvable)
        };
        let places = (0..self.nodes.len()).filter(is_helpable).collect();
        (places, Some(shape.serial()))
    }

    /// Finds the victims whose end gives the pod room on a node. Returns `None` if there are none, or if the end of all
    /// would not help.
    fn try_node(&mut self, class: &Class<'_>, group: Option<usize>, place: usize) -> Option<Candidate<'w>> {
        let (world, now, priority) = (self.world, self.options.now, pods::priority(class.pod));
        let node = self.nodes.at(place).name.to_owned();
        let lower = world
            .pods_on_node(&node)
            .filter(|other| !pods::is_finished(other) && pods::priority(other) < priority && !is_overdue(other, now));
        let (ending, mut staying): (Vec<&Pod>, Vec<&Pod>) = lower.partition(|other| {
            owners::is_terminating(*other) || self.preemptions.victims.contains(owners::uid_of(*other))
        });
        if ending.is_empty() && staying.is_empty() {
            return None;
        }
        staying.sort_by_key(|other| importance(other, now));
        let mut trial = Trial {
            usage: self.nodes.at(place).usage.clone(),
            absent: Vec::new(),
            class,
            group,
            place,
        };
        for other in ending.iter().chain(&staying) {
            trial.shift(self, other, -1);
        }
        let is_possible = trial.fits(self);
        let mut victims = Vec::new();
        let mut broken_budgets = 0;
        if is_possible {
            // Pods whose end would break a budget stay first.
            let breaks = self.breaks_budgets(&staying);
            let breaks = breaks.into_iter().chain(std::iter::repeat(false));
            let (breaking, others): (Vec<_>, Vec<_>) =
                staying.iter().copied().zip(breaks).partition(|(_, breaks)| *breaks);
            for (other, breaks) in breaking.into_iter().chain(others) {
                trial.shift(self, other, 1);
                if !trial.fits(self) {
                    trial.shift(self, other, -1);
                    victims.push(other);
                    broken_budgets += usize::from(breaks);
                }
            }
            victims.sort_by_key(|other| importance(other, now));
        } else {
            victims = staying;
        }
        for other in ending.iter().chain(&victims) {
            trial.shift(self, other, 1);
        }
        is_possible.then(|| Candidate::new(place, victims, broken_budgets, now))
    }

    /// Tells for each pod whether its end, after those before it, breaks a budget. The list ends at the deadline.
    fn breaks_budgets(&self, list: &[&'w Pod]) -> Vec<bool> {
        let mut taken = BTreeMap::new();
        let breaks = |pod: &&'w Pod| {
            let mut breaks = false;
            for budget in budgets_of(self.world, pod) {
                let key = owners::key_of(budget);
                let charged = self.preemptions.charged.get(&key).copied().unwrap_or(0);
                let taken = taken.entry(key).or_insert(charged);
                *taken += 1;
                breaks |= *taken > disruptions_allowed(budget);
            }
            breaks
        };
        list.iter()
            .take_while(|_| !self.deadline.is_over())
            .map(breaks)
            .collect()
    }

    /// True if a pod of lower priority is about to end on the node.
    fn has_ending_pod(&self, pod: &Pod, place: usize) -> bool {
        let now = self.options.now;
        let mut others = self.world.pods_on_node(self.nodes.at(place).name);
        others.any(|other| {
            let is_ending = owners::is_terminating(other) && !pods::is_finished(other) && !is_overdue(other, now);
            is_ending && pods::priority(other) < pods::priority(pod)
        })
    }
}

/// A node with some of its pods taken away.
struct Trial<'a> {
    usage: NodeUsage,
    /// Uids of the pods that are taken away. They matter only to a pod with claims.
    absent: Vec<String>,
    class: &'a Class<'a>,
    group: Option<usize>,
    place: usize,
}

impl Trial<'_> {
    /// Puts a pod back, or takes it away if `amount` is -1.
    fn shift<'w>(&mut self, pass: &mut Pass<'w, '_>, other: &'w Pod, amount: i64) {
        let request = PodRequest::of(other);
        if amount > 0 {
            self.usage.add(&request);
            self.absent.retain(|uid| uid != owners::uid_of(other));
        } else {
            self.usage.remove(&request);
            if self.class.has_claims() {
                self.absent.push(owners::uid_of(other).to_owned());
            }
        }
        if let Some(group) = self.group {
            pass.neighbours.shift(group, other, self.place, pass.nodes, amount);
        }
    }

    /// True if the pod fits now.
    fn fits(&self, pass: &Pass<'_, '_>) -> bool {
        let node = NodeState {
            usage: &self.usage,
            absent: &self.absent,
            ..pass.nodes.at(self.place)
        };
        let is_allowed = |group| pass.neighbours.check(group, self.place, pass.nodes).is_none();
        filters::check(self.class, &node).is_empty() && self.group.is_none_or(is_allowed)
    }
}

/// Returns the budgets that a pod's end would charge.
fn budgets_of<'w>(world: &'w World, pod: &'w Pod) -> impl Iterator<Item = &'w PodDisruptionBudget> {
    let meta = metadata_of(pod);
    let budgets = world.list::<PodDisruptionBudget>(&meta.namespace);
    budgets.filter(move |budget| {
        let status = budget.status.as_ref();
        let is_charged = status.is_some_and(|status| status.disrupted_pods.contains_key(&meta.name));
        !is_charged && covers(budget, pod)
    })
}

fn disruptions_allowed(budget: &PodDisruptionBudget) -> i32 {
    budget.status.as_ref().map_or(0, |status| status.disruptions_allowed)
}

/// Sort key: the pod with the lowest is the most important. Among pods of one priority, those that can run on no other node
/// come first, such as those of a DaemonSet.
fn importance(pod: &Pod, now: Time) -> (Reverse<i32>, bool, (i64, i32)) {
    (
        Reverse(pods::priority(pod)),
        only_node(pod).is_none(),
        started_at(pod, now),
    )
}

/// Returns when the pod started, as a sort key.
fn started_at(pod: &Pod, now: Time) -> (i64, i32) {
    times::order(pods::status(pod).start_time.unwrap_or(now))
}

/// True if the pod should have ended long ago. Its node may never report its end, so no pod waits for that.
fn is_overdue(pod: &Pod, now: Time) -> bool {
    let end = metadata_of(pod).deletion_timestamp;
    end.is_some_and(|end| times::is_after(now, times::plus_seconds(end, VICTIM_PATIENCE_SECONDS)))
}

/// Explains why no pod is ended. `helpable` nodes only lack room.
fn useless(helpable: usize, nodes: usize) -> String {
    let parts = [
        (helpable, "No preemption victims found for incoming pod"),
        (nodes - helpable, "Preemption is not helpful for scheduling"),
    ];
    let parts = parts.iter().filter(|(count, _)| *count > 0);
    let mut parts: Vec<String> = parts.map(|(count, reason)| format!("{count} {reason}")).collect();
    parts.sort();
    format!("0/{nodes} nodes are available: {}.", parts.join(", "))
}
