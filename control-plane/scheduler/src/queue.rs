//! Pods that wait for a node.
//!
//! A refused pod sleeps until something happens in the cluster that can help it, and at least for a pause that doubles with
//! each refusal. So thousands of pods without a node cost nothing.
//!
//! A namespace whose pods take much time rests: none of its pods is tried, so that other namespaces and the API get their turn.
//!
//! The queue follows the changes of the world. It may know less than the world that a pass reads, but never more. A change
//! that comes after a pass has begun wakes the pods which that pass refuses, so none sleeps through it.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use trireme_apimachinery::limits::{
    COSTLY_ATTEMPTS, EARLY_ATTEMPTS, REFUSED_POD_PAUSE_MAX_MS, REFUSED_POD_PAUSE_MS, REFUSED_POD_RETRY_MS,
    REST_CHARGE_MS, REST_MAX_MS, REST_MS_PER_CHARGED_MS,
};
use trireme_kinds::{
    facts::{owners, pods, scheduling::group_of, times},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::core::v1::Pod;
use trireme_world::{Change, World};

use super::{events::ClusterEvents, is_ours, profile::Profiles};

/// Pods that wait for a node.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// True once the pods of the world are in the queue.
    is_filled: bool,
    pods: HashMap<Arc<ObjectKey>, Waiting>,
    /// Pods to try in the next pass.
    ready: BTreeSet<QueuePosition>,
    /// Pods that can be tried again at the end of their pause, by its time.
    pausing: BTreeSet<(u64, Arc<ObjectKey>)>,
    /// Sleeping pods by the events that wake them.
    sleeping: BTreeMap<ClusterEvents, BTreeSet<Arc<ObjectKey>>>,
    /// The same pods by the time of their refusal.
    sleeping_since: BTreeSet<(u64, Arc<ObjectKey>)>,
    /// Pods for which room is kept on a node, also those that sleep.
    holders: BTreeSet<QueuePosition>,
    /// Events since the last pass began.
    events: ClusterEvents,
    /// Namespaces whose rest begins with the next pass, with its milliseconds.
    charged: Vec<(String, u64)>,
    resting: BTreeMap<String, Rest>,
}

/// Time in which the pods of a namespace are not tried.
#[derive(Debug, Default)]
struct Rest {
    until_ms: u64,
    /// Pods that are ready afterwards.
    ready: BTreeSet<QueuePosition>,
}

/// Place in the order in which pods are tried: by priority, then those for which room is kept, then by age.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueuePosition {
    priority: Reverse<i32>,
    holds_room: Reverse<bool>,
    created: Option<(i64, i32)>,
    pub(super) pod: Arc<ObjectKey>,
}

impl QueuePosition {
    /// True if both pods have one priority, and room is kept for both.
    pub(super) fn holds_room_beside(&self, other: &Self) -> bool {
        self.holds_room.0 && other.holds_room.0 && self.priority == other.priority
    }
}

#[derive(Debug)]
struct Waiting {
    uid: String,
    turn: QueuePosition,
    /// Node on which room is kept for the pod; empty if there is none.
    node: String,
    /// Number of refusals.
    refusals: u32,
    refused_at_ms: u64,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    /// Until this time in milliseconds.
    Pausing(u64),
    Sleeping(ClusterEvents),
}

impl Queue {
    /// True if the queue must be [filled](Self::fill) before a pass.
    pub(super) fn is_incomplete(&self) -> bool {
        !self.is_filled
    }

    /// Adds the pending pods of the world.
    pub(super) fn fill(&mut self, world: &World, profiles: &Profiles) {
        self.is_filled = true;
        let pending = world.pending_pods().filter(|pod| is_ours(pod, profiles));
        pending.for_each(|pod| self.add(pod));
    }

    /// Lets the next pass fill the queue again, because pods may have got or lost their profile.
    pub(super) fn refill(&mut self) {
        self.is_filled = false;
    }

    /// Takes a change of the world into account.
    pub(super) fn observe(&mut self, change: &Change, profiles: &Profiles) {
        self.events |= ClusterEvents::of(change);
        let Some((old, new)) = change.of::<Pod>() else {
            return;
        };
        let Some(pod) = new.filter(|pod| is_ours(pod, profiles)) else {
            let held = self
                .take(&change.key)
                .is_some_and(|(_, waiting)| !waiting.node.is_empty());
            if !new.is_some_and(pods::is_bound) {
                if held {
                    self.events |= ClusterEvents::POD_GONE;
                }
                if old.is_some_and(|old| !pods::is_bound(old) && group_of(old).is_some()) {
                    // The rest of its group may have too few pods now.
                    self.events |= ClusterEvents::POD_GROUPS;
                }
            }
            return;
        };
        let is_known = self
            .pods
            .get(&change.key)
            .is_some_and(|known| known.uid == owners::uid_of(pod));
        let has_new_rules = old.is_none_or(|old| {
            pods::spec(old) != pods::spec(pod)
                || metadata_of(old).labels != metadata_of(pod).labels
                // The claims to devices that were made for the pod.
                || pods::status(old).resource_claim_statuses != pods::status(pod).resource_claim_statuses
        });
        let nominated = &pods::status(pod).nominated_node_name;
        if !is_known || has_new_rules {
            self.add(pod);
        } else if old.is_some_and(|old| pods::status(old).nominated_node_name != *nominated)
            && let Some((key, mut waiting)) = self.take(&change.key)
        {
            if waiting.node != *nominated {
                self.events |= ClusterEvents::POD_GONE;
            }
            waiting.node.clone_from(nominated);
            let state = waiting.state;
            self.enter(key, waiting, state);
        }
    }

    /// Adds a pod to those that are ready.
    fn add(&mut self, pod: &Pod) {
        let (key, uid) = (owners::key_of(pod), owners::uid_of(pod));
        let known = self.pods.get(&key).filter(|known| known.uid == uid);
        let refusals = known.map_or(0, |known| known.refusals);
        self.remove(&key);
        let key = Arc::new(key);
        let waiting = Waiting {
            uid: uid.to_owned(),
            turn: QueuePosition {
                priority: Reverse(pods::priority(pod)),
                holds_room: Reverse(false),
                created: metadata_of(pod).creation_timestamp.map(times::order),
                pod: Arc::clone(&key),
            },
            node: pods::status(pod).nominated_node_name.clone(),
            refusals,
            refused_at_ms: 0,
            state: State::Ready,
        };
        self.enter(key, waiting, State::Ready);
    }

    /// Removes a pod that no longer waits.
    pub(super) fn remove(&mut self, pod: &ObjectKey) {
        self.take(pod);
    }

    /// Takes a pod out of all sets.
    fn take(&mut self, pod: &ObjectKey) -> Option<(Arc<ObjectKey>, Waiting)> {
        let (key, waiting) = self.pods.remove_entry(pod)?;
        self.holders.remove(&waiting.turn);
        match waiting.state {
            State::Ready => {
                self.ready_of(&key).remove(&waiting.turn);
            }
            State::Pausing(until_ms) => {
                self.pausing.remove(&(until_ms, Arc::clone(&key)));
            }
            State::Sleeping(events) => {
                if let Some(pods) = self.sleeping.get_mut(&events) {
                    pods.remove(&key);
                }
                self.sleeping_since.remove(&(waiting.refused_at_ms, Arc::clone(&key)));
            }
        }
        Some((key, waiting))
    }

    /// Starts a pass: returns at most `most` pods to try, in order. Among them are the sleeping pods for which room is kept.
    ///
    /// It also wakes at most `most` pods. If more are due it returns none, so that no pod gets ahead of one that still sleeps.
    pub(super) fn begin_pass(&mut self, now_ms: u64, most: usize) -> Vec<QueuePosition> {
        self.update_rests(now_ms);
        let mut allowed = 0..most;
        while let Some(pod) = self.next_to_wake(now_ms) {
            if allowed.next().is_none() {
                return Vec::new();
            }
            self.wake(&pod, now_ms);
        }
        self.events = ClusterEvents::default();
        // A few pods are tried again before their pause ends, if there is nothing else to do.
        let is_idle = self.ready.is_empty() && self.pausing.len() <= EARLY_ATTEMPTS;
        while let Some((until_ms, pod)) = self.pausing.first().cloned()
            && (until_ms <= now_ms || is_idle)
        {
            if allowed.next().is_none() {
                return Vec::new();
            }
            self.set(&pod, State::Ready);
        }
        let ready = self.ready.iter().take(most).cloned();
        if self.holders.is_empty() {
            return ready.collect();
        }
        let all: BTreeSet<QueuePosition> = ready.chain(self.holders.iter().cloned()).collect();
        all.into_iter().collect()
    }

    /// Lets a namespace rest if its pods took much time in this pass.
    pub(super) fn charge(&mut self, namespace: &str, time: Duration) {
        let time_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        if time_ms >= REST_CHARGE_MS {
            let rest_ms = time_ms.saturating_mul(REST_MS_PER_CHARGED_MS).min(REST_MAX_MS);
            self.charged.push((namespace.to_owned(), rest_ms));
        }
    }

    /// Ends and begins rests.
    fn update_rests(&mut self, now_ms: u64) {
        for (_, rest) in self.resting.extract_if(.., |_, rest| rest.until_ms <= now_ms) {
            self.ready.extend(rest.ready);
        }
        for (namespace, rest_ms) in std::mem::take(&mut self.charged) {
            // Several namespaces that take turns must not fill the time.
            let until_ms = now_ms + rest_ms * (self.resting.len() as u64 + 1);
            let own = self.ready.extract_if(.., |turn| turn.pod.namespace == namespace);
            let own: Vec<QueuePosition> = own.collect();
            let rest = self.resting.entry(namespace).or_default();
            rest.until_ms = until_ms;
            rest.ready.extend(own);
        }
    }

    /// Returns the set that has the pod if it is ready.
    fn ready_of(&mut self, pod: &ObjectKey) -> &mut BTreeSet<QueuePosition> {
        match self.resting.get_mut(pod.namespace.as_str()) {
            Some(rest) => &mut rest.ready,
            None => &mut self.ready,
        }
    }

    /// True if the pod's namespace rests.
    pub(super) fn is_resting(&self, pod: &ObjectKey) -> bool {
        self.resting.contains_key(pod.namespace.as_str())
    }

    /// Wakes a pod whose attempt reached its deadline, unless it was refused often.
    pub(super) fn try_again(&mut self, pod: &Arc<ObjectKey>, now_ms: u64) {
        if self
            .pods
            .get(pod)
            .is_some_and(|waiting| waiting.refusals < COSTLY_ATTEMPTS)
        {
            self.wake(pod, now_ms);
        }
    }

    /// Returns a sleeping pod that the latest events can help, or that has slept for the longest time allowed.
    fn next_to_wake(&self, now_ms: u64) -> Option<Arc<ObjectKey>> {
        let mut helped = self
            .sleeping
            .iter()
            .filter(|(wakes_on, _)| wakes_on.intersects(self.events));
        let overdue = || {
            let (since_ms, pod) = self.sleeping_since.first()?;
            (since_ms + REFUSED_POD_RETRY_MS <= now_ms).then_some(pod)
        };
        helped.find_map(|(_, pods)| pods.first()).or_else(overdue).cloned()
    }

    /// True if the next pass tries the pod.
    pub(super) fn is_ready(&self, pod: &ObjectKey) -> bool {
        !self.is_resting(pod) && self.pods.get(pod).is_some_and(|waiting| waiting.state == State::Ready)
    }

    /// Returns the pods for which room is kept.
    pub(super) fn holders(&self) -> impl Iterator<Item = &ObjectKey> {
        self.holders.iter().map(|turn| &*turn.pod)
    }

    /// Returns the node on which room is kept for a pod.
    pub(super) fn held_node(&self, pod: &ObjectKey) -> Option<&str> {
        let waiting = self.pods.get(pod)?;
        (!waiting.node.is_empty()).then_some(&waiting.node)
    }

    /// Ends the sleep of the pods that these events can help.
    fn wake_on(&mut self, events: ClusterEvents, now_ms: u64) {
        let woken = self.sleeping.extract_if(.., |wakes_on, _| wakes_on.intersects(events));
        let woken: Vec<Arc<ObjectKey>> = woken.flat_map(|(_, pods)| pods).collect();
        for pod in woken {
            self.wake(&pod, now_ms);
        }
    }

    /// Keeps no more room for these pods. Those that wait for room are tried in the next pass.
    pub(super) fn give_up_rooms<'a>(&mut self, pods: impl IntoIterator<Item = &'a ObjectKey>, now_ms: u64) {
        let mut is_free = false;
        for pod in pods {
            if self.held_node(pod).is_some()
                && let Some((key, mut waiting)) = self.take(pod)
            {
                waiting.node.clear();
                let state = waiting.state;
                self.enter(key, waiting, state);
                is_free = true;
            }
        }
        if is_free {
            self.wake_on(ClusterEvents::POD_GONE, now_ms);
        }
    }

    /// Ends the sleep of a pod. It is ready after its pause.
    fn wake(&mut self, pod: &Arc<ObjectKey>, now_ms: u64) {
        let Some(waiting) = self.pods.get(pod) else { return };
        let until_ms = waiting.refused_at_ms + pause_ms(waiting.refusals);
        let state = if until_ms <= now_ms {
            State::Ready
        } else {
            State::Pausing(until_ms)
        };
        self.set(pod, state);
    }

    /// Lets a refused pod sleep until one of these events. Meanwhile room is kept for it on `node`, if that is not empty.
    pub(super) fn refuse(&mut self, pod: &ObjectKey, wakes_on: ClusterEvents, node: &str, now_ms: u64) {
        if let Some(waiting) = self.pods.get_mut(pod) {
            waiting.refusals = waiting.refusals.saturating_add(1);
        }
        self.hold(pod, wakes_on, node, now_ms);
    }

    /// Lets a pod sleep until one of these events, as [`refuse`](Self::refuse) does, though a node suits it.
    pub(super) fn hold(&mut self, pod: &ObjectKey, wakes_on: ClusterEvents, node: &str, now_ms: u64) {
        if let Some((key, mut waiting)) = self.take(pod) {
            node.clone_into(&mut waiting.node);
            waiting.refused_at_ms = now_ms;
            self.enter(key, waiting, State::Sleeping(wakes_on));
        }
    }

    /// Lets a pod sleep whatever happens in the cluster. Others may find the room that it had.
    pub(super) fn set_aside(&mut self, pod: &ObjectKey, now_ms: u64) {
        self.refuse(pod, ClusterEvents::default(), "", now_ms);
        self.events = ClusterEvents::ALL;
    }

    /// Takes back the last pass, because not all its writes succeeded. These pods are ready again, and the others that it
    /// refused may find the room that it gave away.
    pub(super) fn retry(&mut self, pods: impl IntoIterator<Item = ObjectKey>) {
        for pod in pods {
            self.set(&pod, State::Ready);
        }
        self.events = ClusterEvents::ALL;
    }

    fn set(&mut self, pod: &ObjectKey, state: State) {
        if let Some((key, waiting)) = self.take(pod) {
            self.enter(key, waiting, state);
        }
    }

    fn enter(&mut self, key: Arc<ObjectKey>, mut waiting: Waiting, state: State) {
        waiting.state = state;
        waiting.turn.holds_room = Reverse(!waiting.node.is_empty());
        if waiting.turn.holds_room.0 {
            self.holders.insert(waiting.turn.clone());
        }
        match state {
            State::Ready => {
                self.ready_of(&key).insert(waiting.turn.clone());
            }
            State::Pausing(until_ms) => {
                self.pausing.insert((until_ms, Arc::clone(&key)));
            }
            State::Sleeping(events) => {
                self.sleeping.entry(events).or_default().insert(Arc::clone(&key));
                self.sleeping_since.insert((waiting.refused_at_ms, Arc::clone(&key)));
            }
        }
        self.pods.insert(key, waiting);
    }

    /// Returns the number of ready, of pausing and of sleeping pods.
    pub(super) fn lengths(&self) -> [usize; 3] {
        let resting: usize = self.resting.values().map(|rest| rest.ready.len()).sum();
        [
            self.ready.len(),
            self.pausing.len() + resting,
            self.sleeping_since.len(),
        ]
    }

    /// Returns the number of pods to try in the next pass.
    pub(super) fn ready_count(&self) -> usize {
        self.ready.len()
    }

    /// Returns the time of the next pass in milliseconds; 0 if it is due, and `None` if only a change can make it due.
    pub(super) fn next_pass_ms(&self) -> Option<u64> {
        let mut sleeping = self.sleeping.iter().filter(|(_, pods)| !pods.is_empty());
        let wakes_some = sleeping.any(|(wakes_on, _)| wakes_on.intersects(self.events));
        let tries_early = (1..=EARLY_ATTEMPTS).contains(&self.pausing.len());
        if !self.is_filled || !self.ready.is_empty() || wakes_some || tries_early || !self.charged.is_empty() {
            return Some(0);
        }
        let pause_end = self.pausing.first().map(|(until_ms, _)| *until_ms);
        let retry = self
            .sleeping_since
            .first()
            .map(|(since_ms, _)| since_ms + REFUSED_POD_RETRY_MS);
        let rest_ends = self.resting.values().map(|rest| rest.until_ms);
        pause_end.into_iter().chain(retry).chain(rest_ends).min()
    }
}

/// Returns the pause after a number of refusals.
fn pause_ms(refusals: u32) -> u64 {
    let doublings = refusals.saturating_sub(1).min(u64::BITS / 2);
    (REFUSED_POD_PAUSE_MS << doublings).min(REFUSED_POD_PAUSE_MAX_MS)
}

#[cfg(test)]
mod tests {
    use trireme_apimachinery::limits::PODS_PER_PASS;
    use trireme_kinds::{
        kind::Kind,
        testing::{at, mk_node, mk_pod},
    };
    use trireme_world::Mutation;

    use super::*;

    /// A queue with its world.
    struct Cluster {
        world: World,
        queue: Queue,
    }

    impl Cluster {
        fn new() -> Self {
            let (world, mut queue) = (World::new(), Queue::default());
            queue.fill(&world, &Profiles::default());
            Self { world, queue }
        }

        fn put(&mut self, object: impl Kind) {
            let change = self.world.apply(Mutation::Put(Arc::new(object)), 1).unwrap();
            self.queue.observe(&change, &Profiles::default());
        }

        /// Starts a pass and refuses all pods. Returns their names.
        fn refuse_all(&mut self, wakes_on: ClusterEvents, now_ms: u64) -> Vec<String> {
            let turns = self.queue.begin_pass(now_ms, PODS_PER_PASS);
            for turn in &turns {
                self.queue.refuse(&turn.pod, wakes_on, "", now_ms);
            }
            turns.iter().map(|turn| turn.pod.name.clone()).collect()
        }
    }

    #[test]
    fn pauses_double_up_to_a_limit() {
        let pauses: Vec<u64> = [1, 2, 3, 4, 5, 6, u32::MAX].map(pause_ms).into();
        assert_eq!(pauses, [1_000, 2_000, 4_000, 8_000, 10_000, 10_000, 10_000]);
    }

    #[test]
    fn a_refused_pod_sleeps_until_an_event_that_helps_it() {
        let mut cluster = Cluster::new();
        cluster.put(mk_pod("default", "p"));
        assert_eq!(cluster.refuse_all(ClusterEvents::NODE_ADDED, 0), ["p"]);
        cluster.put(mk_pod("default", "other"));
        assert_eq!(cluster.refuse_all(ClusterEvents::POD_GONE, 0), ["other"]);
        assert_eq!(cluster.queue.next_pass_ms(), Some(REFUSED_POD_RETRY_MS));
        cluster.put(mk_node("a"));
        assert_eq!(cluster.queue.next_pass_ms(), Some(0));
        assert_eq!(cluster.refuse_all(ClusterEvents::NODE_ADDED, 5_000), ["p"]);
        assert!(cluster.refuse_all(ClusterEvents::NODE_ADDED, 6_000).is_empty());
        let late = REFUSED_POD_RETRY_MS + 5_000;
        assert_eq!(
            cluster.refuse_all(ClusterEvents::NODE_ADDED, late).len(),
            2,
            "after 5 minutes"
        );
    }

    /// Kubernetes lost such events: kubernetes/kubernetes#120413.
    #[test]
    fn an_event_during_the_attempt_counts() {
        let mut cluster = Cluster::new();
        cluster.put(mk_pod("default", "p"));
        let turns = cluster.queue.begin_pass(0, PODS_PER_PASS);
        cluster.put(mk_node("a"));
        cluster.queue.refuse(&turns[0].pod, ClusterEvents::NODE_ADDED, "", 0);
        assert_eq!(cluster.queue.next_pass_ms(), Some(0));
        assert_eq!(cluster.queue.begin_pass(1, PODS_PER_PASS).len(), 1);
    }

    #[test]
    fn room_that_is_kept_no_longer_wakes_others() {
        let mut cluster = Cluster::new();
        cluster.put(mk_pod("default", "holder"));
        cluster.put(mk_pod("default", "other"));
        cluster.queue.begin_pass(0, PODS_PER_PASS);
        for (name, node) in [("holder", "a"), ("other", "")] {
            let key = ObjectKey::new("default", name);
            cluster.queue.refuse(&key, ClusterEvents::POD_GONE, node, 0);
        }
        let turns = cluster.queue.begin_pass(0, PODS_PER_PASS);
        assert_eq!((turns.len(), cluster.queue.held_node(&turns[0].pod)), (1, Some("a")));
        assert!(!cluster.queue.is_ready(&turns[0].pod));
        let mut leaving = mk_pod("default", "holder");
        leaving.metadata.as_mut().unwrap().deletion_timestamp = Some(at(0));
        cluster.put(leaving);
        assert_eq!(cluster.refuse_all(ClusterEvents::POD_GONE, 0), ["other"]);
    }

    #[test]
    fn room_that_is_given_up_wakes_others() {
        let mut cluster = Cluster::new();
        let [holder, other] = ["holder", "other"].map(|name| ObjectKey::new("default", name));
        cluster.put(mk_pod("default", "holder"));
        cluster.put(mk_pod("default", "other"));
        cluster.queue.begin_pass(0, PODS_PER_PASS);
        cluster.queue.refuse(&holder, ClusterEvents::VOLUMES, "a", 0);
        cluster.queue.refuse(&other, ClusterEvents::POD_GONE, "", 0);
        cluster.queue.give_up_rooms([&other], 0);
        assert!(
            !cluster.queue.is_ready(&other) && cluster.queue.pausing.is_empty(),
            "it had none"
        );
        cluster.queue.give_up_rooms([&holder], 0);
        assert_eq!(
            (cluster.queue.held_node(&holder), cluster.queue.pausing.len()),
            (None, 1)
        );
    }

    #[test]
    fn after_a_failed_write_every_pod_is_tried() {
        let mut cluster = Cluster::new();
        cluster.put(mk_pod("default", "p"));
        cluster.refuse_all(ClusterEvents::NODE_ADDED, 0);
        cluster.queue.retry([]);
        assert_eq!(cluster.refuse_all(ClusterEvents::NODE_ADDED, 0), ["p"]);
    }

    #[test]
    fn many_woken_pods_wait_for_the_end_of_their_pause() {
        for (count, tried) in [(EARLY_ATTEMPTS, EARLY_ATTEMPTS), (EARLY_ATTEMPTS + 1, 0)] {
            let mut cluster = Cluster::new();
            for index in 0..count {
                cluster.put(mk_pod("default", &format!("p{index}")));
            }
            assert_eq!(cluster.refuse_all(ClusterEvents::NODE_ADDED, 0).len(), count);
            cluster.put(mk_node("a"));
            assert_eq!(
                cluster.queue.begin_pass(REFUSED_POD_PAUSE_MS - 1, PODS_PER_PASS).len(),
                tried
            );
            assert_eq!(
                cluster.queue.begin_pass(REFUSED_POD_PAUSE_MS, PODS_PER_PASS).len(),
                count
            );
        }
    }

    #[test]
    fn changed_pods_are_tried_and_others_leave() {
        let mut cluster = Cluster::new();
        cluster.put(mk_pod("default", "p"));
        cluster.refuse_all(ClusterEvents::NODE_ADDED, 0);
        let mut told = mk_pod("default", "p");
        told.status.as_mut().unwrap().phase = "Pending".into();
        cluster.put(told);
        assert!(
            cluster.refuse_all(ClusterEvents::NODE_ADDED, 0).is_empty(),
            "only its status changed"
        );
        let mut changed = mk_pod("default", "p");
        changed.metadata.as_mut().unwrap().labels.insert("a".into(), "b".into());
        cluster.put(changed.clone());
        assert_eq!(cluster.refuse_all(ClusterEvents::NODE_ADDED, 0), ["p"]);
        changed.spec.as_mut().unwrap().node_name = "a".into();
        cluster.put(changed);
        assert_eq!(cluster.queue.next_pass_ms(), None);
        assert!(cluster.queue.pods.is_empty());
    }

    #[test]
    fn a_pass_tries_a_limited_number_of_pods() {
        let mut cluster = Cluster::new();
        for index in 0..=PODS_PER_PASS {
            cluster.put(mk_pod("default", &format!("p{index}")));
        }
        assert_eq!(cluster.refuse_all(ClusterEvents::NODE_ADDED, 0).len(), PODS_PER_PASS);
        assert_eq!(cluster.refuse_all(ClusterEvents::NODE_ADDED, 0).len(), 1);
    }

    #[test]
    fn a_pass_wakes_a_limited_number_of_pods_and_keeps_their_order() {
        let mut cluster = Cluster::new();
        for (name, priority) in [("a", 0), ("b", 0), ("c", 1)] {
            let mut pod = mk_pod("default", name);
            pod.spec.as_mut().unwrap().priority = Some(priority);
            cluster.put(pod);
        }
        cluster.refuse_all(ClusterEvents::NODE_ADDED, 0);
        cluster.put(mk_node("a"));
        assert!(cluster.queue.begin_pass(REFUSED_POD_PAUSE_MS, 2).is_empty());
        assert_eq!(
            (cluster.queue.ready_count(), cluster.queue.next_pass_ms()),
            (2, Some(0))
        );
        let turns = cluster.queue.begin_pass(REFUSED_POD_PAUSE_MS, 2);
        let names: Vec<&str> = turns.iter().map(|turn| turn.pod.name.as_str()).collect();
        assert_eq!(names, ["c", "a"]);
    }
}
