//! Decides which daemon pods are created and deleted now.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use trireme_apimachinery::limits::{EVENTS_PER_RECONCILE, WRITES_PER_RECONCILE};
use trireme_kinds::{
    facts::{owners, pods, pods::Availability, times},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    apps::v1::{DaemonSet, DaemonSetSpec},
    core::v1::{Node, Pod},
    meta::v1::Time,
};
use trireme_world::{
    World,
    controller::{Context, EventRecord, EventType, Outcome, Write},
};

use super::{
    backoff,
    node_fit::{NodeFit, Rules},
    pod::{self, name_prefix},
    status,
    update::Limits,
};
use crate::{
    names,
    ownership::{most_pods, pod_events},
    revisions::{POD_REVISION, Revisions},
};

/// A node with the set's pods.
#[derive(Debug)]
pub(super) struct Place<'a> {
    pub(super) node: &'a str,
    pub(super) fit: NodeFit,
    /// Bound pods first, then the oldest. Includes finished pods and those that are being deleted.
    pub(super) pods: Vec<&'a Pod>,
}

/// State of one pass.
pub(super) struct Plan<'a> {
    world: &'a World,
    set: &'a DaemonSet,
    spec: DaemonSetSpec,
    /// Limits of a rolling update, if that is the strategy.
    pub(super) limits: Option<Limits>,
    revisions: Revisions<'a>,
    pub(super) places: Vec<Place<'a>>,
    context: &'a Context,
    /// Nodes that get a pod, with the number of failures before it.
    wanted: Vec<(&'a str, u32)>,
    surplus: Vec<&'a Pod>,
    /// Finished pods. They are deleted after their replacements exist, which know the number of failures.
    finished: Vec<&'a Pod>,
    events: Vec<EventRecord>,
    requeue_at: Option<Time>,
}

impl<'a> Place<'a> {
    /// Returns the pods that are neither finished nor being deleted.
    pub(super) fn active(&self) -> impl Iterator<Item = &'a Pod> {
        self.pods.iter().copied().filter(|pod| pods::is_active(pod))
    }
}

impl<'a> Plan<'a> {
    pub(super) fn new(
        world: &'a World,
        set: &'a DaemonSet,
        revisions: Revisions<'a>,
        owned: &[&'a Pod],
        context: &'a Context,
    ) -> Self {
        let mut by_node: BTreeMap<&str, Vec<&Pod>> = BTreeMap::new();
        for pod in owned {
            if let Some(node) = trireme_world::controller::recognition::node_of(pod) {
                by_node.entry(node).or_default().push(pod);
            }
        }
        let rules = Rules::new(set);
        let place = |node: &'a Node| {
            let name = metadata_of(node).name.as_str();
            let mut pods = by_node.remove(name).unwrap_or_default();
            pods.sort_by_key(|pod| {
                let meta = metadata_of(*pod);
                let created = meta.creation_timestamp.map(times::order);
                (Reverse(pods::is_bound(pod)), created, meta.name.as_str())
            });
            let fit = rules.fit(node);
            Place { node: name, fit, pods }
        };
        let places: Vec<Place<'_>> = world.list::<Node>("").map(place).collect();
        // Pods of deleted nodes. No other component removes those that were never bound.
        let unbound = by_node.into_values().flatten();
        let unbound = unbound.filter(|pod| !pods::is_bound(pod) && !owners::is_terminating(*pod));
        let spec = set.spec.clone().unwrap_or_default();
        Self {
            world,
            set,
            limits: Limits::new(&spec, &places),
            spec,
            revisions,
            places,
            context,
            wanted: Vec::new(),
            surplus: unbound.collect(),
            finished: Vec::new(),
            events: Vec::new(),
            requeue_at: None,
        }
    }

    /// Adds all writes to the outcome.
    pub(super) fn run(mut self, outcome: &mut Outcome) {
        for place in std::mem::take(&mut self.places) {
            self.tend(&place);
            self.places.push(place);
        }
        if self.wanted.is_empty() && self.surplus.is_empty() {
            self.update();
        }
        self.delete_surplus(outcome);
        // A refused pod ends the writes.
        let all = self.places.iter().flat_map(|place| &place.pods);
        let used: BTreeSet<&str> = all.map(|pod| hash_of(pod)).collect();
        self.revisions.prune(self.set, &used, outcome);
        self.create_wanted(outcome);
        let finished = self.finished.iter().take(WRITES_PER_RECONCILE);
        outcome.writes.extend(finished.map(|pod| Write::delete(*pod)));
        outcome.events.append(&mut self.events);
        outcome.requeue_at = times::earlier(outcome.requeue_at, self.requeue_at);
        status::report(self.set, &self.places, &self.revisions, self.context.now, outcome);
    }

    /// True if the pod has the present template.
    pub(super) fn is_current(&self, pod: &Pod) -> bool {
        hash_of(pod) == self.revisions.hash
    }

    pub(super) fn is_available(&self, pod: &Pod) -> bool {
        pods::availability(pod, self.spec.min_ready_seconds, self.context.now) == Availability::Available
    }

    /// Requests a pod for a node, unless the last one failed there a moment ago. Returns true if the node gets one.
    pub(super) fn want(&mut self, place: &Place<'a>) -> bool {
        let failures = self.clear_finished(place, false);
        self.wanted.extend(failures.map(|failures| (place.node, failures)));
        failures.is_some()
    }

    /// Deletes a pod.
    pub(super) fn remove(&mut self, pod: &'a Pod) {
        self.surplus.push(pod);
    }

    /// Gives the node its pod, or removes what it has too many.
    fn tend(&mut self, place: &Place<'a>) {
        if place.fit == NodeFit::Unfit {
            let present = place.pods.iter().filter(|pod| !owners::is_terminating(**pod));
            self.surplus.extend(present.copied());
            return;
        }
        let surges = self.limits.is_some_and(|limits| limits.surge > 0);
        let active: Vec<&Pod> = place.active().collect();
        let is_leaving = place.pods.iter().any(|pod| owners::is_terminating(*pod));
        // The update starts the next pod beside an old one, and looks at those that failed there.
        let is_updated = surges && place.fit == NodeFit::Runs && !active.is_empty();
        let failures = if is_updated && !active.iter().any(|pod| self.is_current(pod)) {
            None
        } else {
            self.clear_finished(place, !active.is_empty())
        };
        match failures {
            // With surge, the next pod need not wait for the end of the last one.
            Some(failures) if active.is_empty() && place.fit == NodeFit::Runs && (surges || !is_leaving) => {
                self.wanted.push((place.node, failures));
            }
            Some(_) | None => {}
        }
        if surges {
            self.remove_surged(&active);
        } else {
            self.surplus.extend(active.into_iter().skip(1));
        }
    }

    /// Deletes the finished pods of a node if their delay is over. Returns the number of failures before the next pod,
    /// or `None` if the node has to wait for it.
    fn clear_finished(&mut self, place: &Place<'a>, is_replaced: bool) -> Option<u32> {
        let finished = place
            .pods
            .iter()
            .filter(|pod| pods::is_finished(pod) && !owners::is_terminating(**pod));
        let finished: Vec<&Pod> = finished.copied().collect();
        let waits = finished
            .iter()
            .filter_map(|pod| backoff::wait_until(pod, self.context.now))
            .reduce(|one, other| if times::is_after(one, other) { one } else { other });
        if let Some(until) = waits.filter(|_| !is_replaced) {
            self.requeue_at = times::earlier(self.requeue_at, Some(until));
            return None;
        }
        for pod in &finished {
            self.tell_finished(pod, place.node);
        }
        let failures = finished.iter().map(|pod| backoff::failures_with(pod)).max();
        self.finished.extend(finished);
        Some(failures.unwrap_or(0))
    }

    fn tell_finished(&mut self, pod: &Pod, node: &str) {
        if self.events.len() >= EVENTS_PER_RECONCILE {
            return;
        }
        let key = owners::key_of(pod);
        let (event_type, reason, message) = if pods::is_failed(pod) {
            let message = format!("Found failed daemon pod {key} on node {node}, will try to kill it");
            (EventType::Warning, "FailedDaemonPod", message)
        } else {
            let message = format!("Found succeeded daemon pod {key} on node {node}, will try to delete it");
            (EventType::Normal, "SucceededDaemonPod", message)
        };
        self.events
            .push(EventRecord::about(self.set, event_type, reason, message));
    }

    /// Creates the wanted pods, up to the limit of a pass.
    fn create_wanted(&mut self, outcome: &mut Outcome) {
        let Some(template) = self.spec.template.take() else {
            return;
        };
        let prefix = name_prefix(self.set);
        let namespace = metadata_of(self.set).namespace.as_str();
        let mut fresh = BTreeSet::new();
        for (index, (node, failures)) in self.wanted.iter().take(most_pods(&template)).enumerate() {
            let name = names::generate(&prefix, self.context.seed, index as u64, |name| {
                fresh.contains(name) || self.world.get::<Pod>(&ObjectKey::new(namespace, name)).is_some()
            });
            fresh.insert(name.clone());
            let pod = pod::new_pod(self.set, &template, &self.revisions.hash, node, name, *failures);
            outcome.writes.push(Write::Create(Box::new(pod)));
        }
        let names: Vec<String> = fresh.into_iter().collect();
        self.events
            .extend(pod_events(self.set, "SuccessfulCreate", "Created", &names));
    }

    fn delete_surplus(&mut self, outcome: &mut Outcome) {
        self.surplus.truncate(WRITES_PER_RECONCILE);
        outcome
            .writes
            .extend(self.surplus.iter().map(|pod| Write::delete(*pod)));
        let names: Vec<String> = self.surplus.iter().map(|pod| metadata_of(*pod).name.clone()).collect();
        self.events
            .extend(pod_events(self.set, "SuccessfulDelete", "Deleted", &names));
    }
}

/// Returns the hash of the template that the pod has.
fn hash_of(pod: &Pod) -> &str {
    metadata_of(pod).labels.get(POD_REVISION).map_or("", String::as_str)
}
