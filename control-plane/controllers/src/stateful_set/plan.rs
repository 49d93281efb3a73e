//! Decides which pods of a StatefulSet are created and deleted now.
//!
//! The policy `OrderedReady` changes one pod at a time, and only while all pods before it are available. `Parallel`
//! changes all at once, except during an update, which `maxUnavailable` limits for both.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use trireme_apimachinery::limits::{
    COPIES_PER_RECONCILE_BYTES, EVENTS_PER_RECONCILE, FAILED_MEMBER_SECONDS, WRITES_PER_RECONCILE,
};
use trireme_kinds::{
    facts::{owners, pods, pods::Availability, times},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::{
    Rounding,
    api::{
        apps::v1::{RollingUpdateStatefulSetStrategy, StatefulSet, StatefulSetSpec},
        core::v1::Pod,
        meta::v1::Time,
    },
};
use trireme_world::{
    World,
    controller::{Context, EventRecord, EventType, Outcome, Write, copy_bytes},
};

use super::{claims, identity, status};
use crate::{
    ownership::obstacle,
    revisions::{POD_REVISION, Revisions},
};

/// State of one pass.
pub(super) struct Plan<'a> {
    world: &'a World,
    set: &'a StatefulSet,
    spec: StatefulSetSpec,
    revisions: Revisions<'a>,
    /// Name of the revision that pods below the partition have.
    current: String,
    /// Existing pods by ordinal.
    pods: BTreeMap<i64, &'a Pod>,
    now: Time,
    /// Updates and creates of claims. They are written before the pods.
    claims: Vec<Write>,
    created: Vec<Pod>,
    /// Size of the new pods, and of the new and changed claims.
    created_bytes: usize,
    deleted: BTreeMap<i64, &'a Pod>,
    events: Vec<EventRecord>,
    requeue_at: Option<Time>,
    /// Reason why no pods are created.
    obstacle: Option<String>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(
        world: &'a World,
        set: &'a StatefulSet,
        revisions: Revisions<'a>,
        pods: &[&'a Pod],
        context: &Context,
    ) -> Self {
        let stored = set.status.as_ref().map_or("", |status| &status.current_revision);
        let current = if revisions.template(stored).is_some() {
            stored
        } else {
            &revisions.name
        };
        let with_ordinal = |pod: &&'a Pod| Some((identity::ordinal_in(set, &metadata_of(*pod).name)?, *pod));
        Self {
            world,
            set,
            spec: set.spec.clone().unwrap_or_default(),
            current: current.to_owned(),
            revisions,
            pods: pods.iter().filter_map(with_ordinal).collect(),
            now: context.now,
            claims: Vec::new(),
            created: Vec::new(),
            created_bytes: 0,
            deleted: BTreeMap::new(),
            events: Vec::new(),
            requeue_at: None,
            obstacle: None,
        }
    }

    /// Adds all writes to the outcome.
    pub(super) fn run(mut self, outcome: &mut Outcome) {
        self.claims = claims::release_unused(self.world, self.set, |ordinal| self.pods.contains_key(&ordinal));
        self.keep_wanted_claims();
        if self.tend_wanted() && self.remove_surplus() {
            self.update();
        }
        if self.created_bytes >= COPIES_PER_RECONCILE_BYTES {
            // New claims start no pass.
            self.requeue_at = times::earlier(self.requeue_at, Some(times::plus_seconds(self.now, 1)));
        }
        self.tell_changes();
        if let Some(message) = self.obstacle.take() {
            self.tell(EventType::Warning, "FailedCreate", message);
        }
        outcome.requeue_at = times::earlier(outcome.requeue_at, self.requeue_at);
        outcome.events.append(&mut self.events);
        // Creates come last: a quota may refuse them until the deletes have made room.
        let owned = self.claims.extract_if(.., |write| !matches!(write, Write::Create(_)));
        outcome.writes.extend(owned);
        outcome
            .writes
            .extend(self.deleted.values().rev().map(|pod| Write::delete(*pod)));
        let pods: Vec<&Pod> = self.pods.values().copied().collect();
        let mut used: BTreeSet<&str> = pods.iter().map(|pod| revision_of(pod)).collect();
        used.insert(&self.current);
        self.revisions.prune(self.set, &used, outcome);
        outcome.writes.append(&mut self.claims);
        let created = std::mem::take(&mut self.created).into_iter();
        outcome.writes.extend(created.map(|pod| Write::Create(Box::new(pod))));
        let names = (self.current.as_str(), self.revisions.name.as_str());
        let collisions = self.revisions.collision_count;
        status::report(self.set, &pods, names, collisions, self.now, outcome);
    }

    /// Returns the ordinals of the wanted pods.
    fn range(&self) -> Range<i64> {
        let start = self.spec.ordinals.as_ref().map_or(0, |ordinals| ordinals.start.into());
        start..start + i64::from(self.spec.replicas.unwrap_or(1))
    }

    fn is_ordered(&self) -> bool {
        self.spec.pod_management_policy != "Parallel"
    }

    /// Gives the claims of all wanted pods their owner, whatever state a pod or one below it has. After a scale-down that was taken
    /// back, they belong to a terminating pod, and would go with it.
    fn keep_wanted_claims(&mut self) {
        let wanted = self.pods.range(self.range());
        let wanted: Vec<(i64, &Pod)> = wanted.map(|(ordinal, pod)| (*ordinal, *pod)).collect();
        for (ordinal, pod) in wanted {
            if self.is_full() {
                return;
            }
            self.own_claims(pod, ordinal, false);
        }
    }

    fn own_claims(&mut self, pod: &Pod, ordinal: i64, is_removed: bool) {
        for write in claims::own(self.world, self.set, pod, ordinal, is_removed) {
            self.created_bytes += write.object().map_or(0, copy_bytes);
            self.claims.push(write);
        }
    }

    fn is_full(&self) -> bool {
        self.created.len().max(self.deleted.len()) >= WRITES_PER_RECONCILE
            || self.created_bytes >= COPIES_PER_RECONCILE_BYTES
    }

    /// Returns the settings of a rolling update, if that is the strategy.
    fn rolling_update(&self) -> Option<RollingUpdateStatefulSetStrategy> {
        let strategy = self.spec.update_strategy.clone().unwrap_or_default();
        (strategy.r#type == "RollingUpdate").then(|| strategy.rolling_update.unwrap_or_default())
    }

    /// Returns the lowest ordinal that a rolling update changes, or `None` if the user deletes the pods.
    fn first_updated(&self) -> Option<i64> {
        let partition = self.rolling_update()?.partition.unwrap_or(0);
        Some(self.range().start + i64::from(partition))
    }

    /// Returns the name of the revision that a new pod gets.
    fn revision_for(&self, ordinal: i64) -> &str {
        if self.first_updated().is_some_and(|first| ordinal < first) {
            &self.current
        } else {
            &self.revisions.name
        }
    }

    fn is_available(&self, pod: &Pod) -> bool {
        !owners::is_terminating(pod)
            && !pods::is_finished(pod)
            && pods::availability(pod, self.spec.min_ready_seconds, self.now) == Availability::Available
    }

    /// Creates missing pods and replaces broken ones. Returns false if the rest has to wait.
    fn tend_wanted(&mut self) -> bool {
        for ordinal in self.range() {
            let is_settled = match self.pods.get(&ordinal).copied() {
                None => {
                    self.create(ordinal);
                    false
                }
                Some(pod) => self.tend(ordinal, pod),
            };
            if (self.is_ordered() && !is_settled) || self.is_full() || self.obstacle.is_some() {
                return false;
            }
        }
        true
    }

    fn create(&mut self, ordinal: i64) {
        let name = identity::pod_name(self.set, ordinal);
        let key = ObjectKey::new(metadata_of(self.set).namespace.as_str(), name.as_str());
        if self.world.get::<Pod>(&key).is_some() || self.world.is_unreadable(&Pod::INFO, &key) {
            let set = &metadata_of(self.set).name;
            let message = format!("create Pod {name} in StatefulSet {set} failed error: pods {name:?} already exists");
            self.tell(EventType::Warning, "FailedCreate", message);
            return;
        }
        // The claims' deletion starts the next pass.
        if claims::are_leaving(self.world, self.set, ordinal) {
            return;
        }
        self.create_claims(ordinal);
        let revision = self.revision_for(ordinal);
        let stored = self.revisions.template(revision);
        let Some(template) = stored.as_ref().or(self.spec.template.as_ref()) else {
            return;
        };
        let pod = identity::new_pod(self.set, template, revision, ordinal);
        match obstacle(self.world, template, self.now) {
            Some((message, until)) => {
                self.requeue_at = times::earlier(self.requeue_at, Some(until));
                self.obstacle = Some(message);
            }
            None => {
                self.created_bytes += copy_bytes(&pod);
                self.created.push(pod);
            }
        }
    }

    fn create_claims(&mut self, ordinal: i64) {
        let pod = identity::pod_name(self.set, ordinal);
        for claim in claims::missing(self.world, self.set, ordinal) {
            if self.claims.len() < EVENTS_PER_RECONCILE {
                let (set, claim) = (&metadata_of(self.set).name, &metadata_of(&claim).name);
                let message = format!("create Claim {claim} Pod {pod} in StatefulSet {set} success");
                self.tell(EventType::Normal, "SuccessfulCreate", message);
            }
            self.created_bytes += copy_bytes(&claim);
            self.claims.push(Write::Create(Box::new(claim)));
        }
    }

    /// Takes care of an existing pod. Returns true if it is as wanted and available.
    fn tend(&mut self, ordinal: i64, pod: &'a Pod) -> bool {
        if owners::is_terminating(pod) {
            return false;
        }
        if pods::is_finished(pod) {
            // A node may refuse the pod again and again.
            let created = metadata_of(pod).creation_timestamp.unwrap_or(self.now);
            match times::end_of(created, FAILED_MEMBER_SECONDS, self.now) {
                Some(until) => self.requeue_at = times::earlier(self.requeue_at, Some(until)),
                None => {
                    self.deleted.insert(ordinal, pod);
                }
            }
            return false;
        }
        if pods::status(pod).phase == "Pending" {
            self.create_claims(ordinal);
        }
        if self.is_left_behind(ordinal, pod) {
            self.deleted.insert(ordinal, pod);
            return false;
        }
        self.is_available(pod)
    }

    /// True if the pod has never worked and has a revision that it should not have. Waiting for such a pod would stop
    /// the update that repairs it.
    fn is_left_behind(&self, ordinal: i64, pod: &Pod) -> bool {
        let revision = revision_of(pod);
        self.first_updated().is_some()
            && revision != self.revisions.name
            && revision != self.revision_for(ordinal)
            && pods::is_stuck(pod)
    }

    /// Deletes the pods that are no longer wanted, the highest ordinal first. Returns false if the update has to wait.
    fn remove_surplus(&mut self) -> bool {
        let range = self.range();
        let surplus = self.pods.iter().filter(|(ordinal, _)| !range.contains(ordinal));
        let surplus: Vec<(i64, &Pod)> = surplus.map(|(ordinal, pod)| (*ordinal, *pod)).collect();
        let first_unavailable = surplus.iter().find(|(_, pod)| !self.is_available(pod));
        let first_unavailable = first_unavailable.map(|(ordinal, _)| *ordinal);
        for (ordinal, pod) in surplus.into_iter().rev() {
            let is_terminating = owners::is_terminating(pod);
            // An ordered set does not shrink while pods are unavailable, except by the first of these.
            let is_held = !self.is_available(pod) && !pods::is_finished(pod) && first_unavailable != Some(ordinal);
            if is_terminating {
                self.own_claims(pod, ordinal, true);
            } else if !(self.is_ordered() && is_held) {
                self.own_claims(pod, ordinal, true);
                self.deleted.insert(ordinal, pod);
            }
            if self.is_ordered() || self.is_full() {
                return false;
            }
        }
        true
    }

    /// Deletes pods with an old revision, the highest ordinal first, as far as `maxUnavailable` permits. The next pass
    /// creates them again.
    fn update(&mut self) {
        let (Some(rolling), Some(first)) = (self.rolling_update(), self.first_updated()) else {
            return;
        };
        let range = self.range();
        let replicas = self.spec.replicas.unwrap_or(1);
        let bound = rolling.max_unavailable.unwrap_or_else(|| 1.into());
        let most = i64::from(bound.resolve(replicas, Rounding::Down).unwrap_or(1).max(1));
        let available = self.pods.range(range.clone()).filter(|(_, pod)| self.is_available(pod));
        let mut unavailable = i64::from(replicas) - i64::try_from(available.count()).unwrap_or(i64::MAX);
        let updated = first.min(range.end)..range.end;
        let mut available_above = 0;
        for (&ordinal, &pod) in self.pods.range(updated).rev() {
            let is_outdated = revision_of(pod) != self.revisions.name && !owners::is_terminating(pod);
            let is_available = self.is_available(pod);
            // An unavailable pod waits only for those above it. Otherwise two of them would wait for each other.
            let awaited = if is_available {
                unavailable
            } else {
                range.end - 1 - ordinal - available_above
            };
            if is_outdated && awaited < most && !self.is_full() {
                self.deleted.insert(ordinal, pod);
                unavailable += i64::from(is_available);
            } else {
                available_above += i64::from(is_available);
            }
        }
    }

    /// Emits one event for each created and deleted pod if there are few, and one for all if there are many.
    fn tell_changes(&mut self) {
        let created: Vec<String> = self.created.iter().map(|pod| metadata_of(pod).name.clone()).collect();
        let deleted = self.deleted.values().rev();
        let deleted: Vec<String> = deleted.map(|pod| metadata_of(*pod).name.clone()).collect();
        let set = metadata_of(self.set).name.clone();
        for (verb, reason, names) in [
            ("create", "SuccessfulCreate", created),
            ("delete", "SuccessfulDelete", deleted),
        ] {
            if names.len() > EVENTS_PER_RECONCILE {
                let (count, first) = (names.len(), &names[0]);
                let message = format!("{verb} {count} Pods in StatefulSet {set} successful: {first} and others");
                self.tell(EventType::Normal, reason, message);
                continue;
            }
            for name in names {
                let message = format!("{verb} Pod {name} in StatefulSet {set} successful");
                self.tell(EventType::Normal, reason, message);
            }
        }
    }

    fn tell(&mut self, event_type: EventType, reason: &str, message: String) {
        self.events
            .push(EventRecord::about(self.set, event_type, reason, message));
    }
}

/// Returns the name of the revision whose template the pod has.
fn revision_of(pod: &Pod) -> &str {
    metadata_of(pod).labels.get(POD_REVISION).map_or("", String::as_str)
}
