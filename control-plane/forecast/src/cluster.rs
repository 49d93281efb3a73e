//! Simulated cluster: controllers and scheduler work on a copy of the cluster's objects. Every pod that gets a node is
//! ready at once, and every pod that is deleted ends at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use trireme_apimachinery::limits::REFUSED_POD_PAUSE_MAX_MS;
use trireme_controllers::{
    daemon_set::DaemonSetController, deployment::DeploymentController, ephemeral_volume::EphemeralVolumeController,
    job::JobController, replication, resource_claim::ResourceClaimController, resource_quota::ResourceQuotaController,
    stateful_set::StatefulSetController, volume_binder::VolumeBinder,
};
use trireme_kinds::{
    facts::{conditions, owners, pods},
    kind::Kind,
    object::{Object, ObjectKey},
};
use trireme_proto::api::{
    core::v1::{Namespace, Pod},
    meta::v1::{ObjectMeta, Time},
};
use trireme_scheduler::{Options, Scheduler};
use trireme_world::{
    Mutation, World,
    controller::{Conflict, Context, Controller, Effect, Write, effect_of, is_released},
};

use super::{DisplacedPod, Workload, admission, is_ending, node_of};

/// A simulated cluster.
pub(super) struct Cluster {
    pub(super) world: World,
    /// Pods that did not exist at the beginning.
    pub(super) created: BTreeSet<ObjectKey>,
    /// Pods that ended, by workload and node.
    pub(super) ended: Vec<(Workload, String)>,
    /// Pods that made room for others, by uid.
    pub(super) displaced: BTreeMap<String, DisplacedPod>,
    /// Workloads whose objects a quota refused.
    pub(super) refusals: BTreeMap<Workload, String>,
    now: Time,
    now_ms: u64,
    controllers: Vec<Box<dyn Controller>>,
    /// Keys to reconcile, with the index of their controller.
    due: BTreeSet<(usize, ObjectKey)>,
    scheduler: Scheduler,
    /// Pods that got a node or are being deleted, and of which no node took notice yet.
    changed_pods: BTreeSet<ObjectKey>,
    /// Uids of the pods that were being deleted at the beginning.
    leaving: BTreeSet<String>,
}

impl Cluster {
    pub(super) fn new(world: World, now: Time) -> Self {
        let leaving = world.list::<Pod>("").filter(|pod| is_ending(pod));
        let (changed_pods, leaving) = leaving
            .map(|pod| (owners::key_of(pod), owners::uid_of(pod).to_owned()))
            .unzip();
        Self {
            world,
            created: BTreeSet::new(),
            ended: Vec::new(),
            displaced: BTreeMap::new(),
            refusals: BTreeMap::new(),
            now,
            now_ms: 0,
            controllers: vec![
                Box::new(ResourceQuotaController),
                Box::new(DeploymentController),
                Box::new(replication::replica_set()),
                Box::new(replication::replication_controller()),
                Box::new(StatefulSetController),
                Box::new(DaemonSetController),
                Box::new(JobController),
                Box::new(EphemeralVolumeController),
                Box::new(ResourceClaimController),
                Box::new(VolumeBinder),
            ],
            due: BTreeSet::new(),
            scheduler: Scheduler::default(),
            changed_pods,
            leaving,
        }
    }

    /// Stores an object. Its namespace is created if the world does not have it.
    pub(super) fn put(&mut self, mut object: Box<dyn Object>) {
        let namespace = ObjectKey::new("", object.metadata().namespace.as_str());
        if !namespace.name.is_empty() && self.world.get::<Namespace>(&namespace).is_none() {
            self.put(Box::new(Namespace {
                metadata: Some(ObjectMeta {
                    name: namespace.name,
                    ..ObjectMeta::default()
                }),
                ..Namespace::default()
            }));
        }
        let version = self.next_revision().to_string();
        let meta = object.metadata_mut();
        if meta.uid.is_empty() {
            meta.uid = uid(&version);
        }
        meta.resource_version = version;
        self.record(Mutation::Put(Arc::from(object)));
    }

    /// Runs until nothing is left to do. Returns false if that takes more than `steps`.
    pub(super) fn run(&mut self, steps: usize) -> bool {
        (0..steps).any(|_| !(self.reconcile() || self.schedule() || self.run_pods()))
    }

    fn next_revision(&self) -> i64 {
        self.world.revision() + 1
    }

    fn context_seed(&self) -> u64 {
        self.world.revision().unsigned_abs()
    }

    fn record(&mut self, mutation: Mutation) {
        let Some(change) = self.world.apply(mutation, self.next_revision()) else {
            return;
        };
        self.scheduler.observe(&change);
        for (index, controller) in self.controllers.iter().enumerate() {
            let mut keys = BTreeSet::new();
            controller.keys_for(&change, &self.world, &mut keys);
            self.due.extend(keys.into_iter().map(|key| (index, key)));
        }
        let Some((old, new)) = change.of::<Pod>() else { return };
        match (old, new) {
            (None, Some(_)) => {
                self.created.insert(change.key.clone());
            }
            (Some(old), None) if !self.created.remove(&change.key) => {
                let uid = owners::uid_of(old);
                if !self.displaced.contains_key(uid) && !self.leaving.contains(uid) {
                    self.ended.push((Workload::of(&self.world, old), node_of(old)));
                }
            }
            _ => {}
        }
        let starts = |pod: &Pod| pods::is_bound(pod) && old.is_none_or(|old| !pods::is_bound(old));
        if new.is_some_and(|pod| starts(pod) || is_ending(pod)) {
            self.changed_pods.insert(change.key.clone());
        }
    }

    /// Reconciles all keys that are due. Returns false if there are none.
    fn reconcile(&mut self) -> bool {
        let due = std::mem::take(&mut self.due);
        let is_busy = !due.is_empty();
        for (index, key) in due {
            let context = Context {
                now: self.now,
                seed: self.context_seed(),
            };
            let outcome = self.controllers[index].reconcile(&self.world, &key, &context);
            if self.execute(outcome.writes) == Err(Conflict) {
                self.due.insert((index, key));
            }
        }
        is_busy
    }

    /// Runs a pass of the scheduler. Returns false if it had nothing to decide.
    fn schedule(&mut self) -> bool {
        // Each pass comes after the longest pause, so that no pod is left out.
        self.now_ms += REFUSED_POD_PAUSE_MAX_MS;
        let options = Options {
            limit: usize::MAX,
            seed: self.context_seed(),
            now: self.now,
        };
        let mut decisions = self.scheduler.pass(&self.world, &options, self.now_ms);
        // No provisioner makes volumes here, so their pods do not wait for them.
        let waiting = std::mem::take(&mut decisions.waiting);
        decisions.bindings.extend(waiting);
        decisions.claim_steps.clear();
        for preemption in &decisions.preemptions {
            let Some(by) = self.world.by_uid(&preemption.by) else {
                continue;
            };
            let displaced_by = Workload::of(&self.world, &**by);
            for victim in &preemption.victims {
                let uid = self.world.get::<Pod>(victim).map(owners::uid_of).unwrap_or_default();
                let displaced = DisplacedPod {
                    pod: victim.clone(),
                    node: preemption.node.clone(),
                    displaced_by: displaced_by.clone(),
                };
                self.displaced.insert(uid.to_owned(), displaced);
            }
        }
        let writes = decisions.outcome(&self.world, &options).writes;
        let is_busy = !writes.is_empty() || decisions.more;
        if self.execute(writes).is_err() {
            self.scheduler.retry();
        }
        is_busy
    }

    /// Starts and ends pods. Returns false if there are none.
    fn run_pods(&mut self) -> bool {
        let changed = std::mem::take(&mut self.changed_pods);
        let is_busy = !changed.is_empty();
        for key in changed {
            let Some(mut pod) = self.world.get::<Pod>(&key).cloned() else {
                continue;
            };
            if owners::is_terminating(&pod) {
                pod.metadata.get_or_insert_default().deletion_grace_period_seconds = Some(0);
                if is_released(&pod) {
                    self.record(Mutation::Remove { info: &Pod::INFO, key });
                    continue;
                }
                if !pods::is_finished(&pod) {
                    pod.status.get_or_insert_default().phase = "Failed".to_owned();
                }
            } else {
                let status = pod.status.get_or_insert_default();
                status.phase = "Running".to_owned();
                status.start_time = Some(self.now);
                // Ready since 1970, so that no workload waits for `minReadySeconds`.
                conditions::set(&mut status.conditions, "Ready", "True", "", "", Time::default());
            }
            self.put(Box::new(pod));
        }
        is_busy
    }

    /// Executes writes until one conflicts or is refused.
    fn execute(&mut self, writes: Vec<Write>) -> Result<(), Conflict> {
        for write in writes {
            let is_new = matches!(write, Write::Create(_));
            let uid = uid(&self.next_revision().to_string());
            match effect_of(&self.world, write, uid, self.now)? {
                Some(Effect::Put(object)) => {
                    if !is_new {
                        self.put(object);
                    } else if !self.create(object) {
                        return Ok(());
                    }
                }
                Some(Effect::Remove { info, key }) => self.record(Mutation::Remove { info, key }),
                None => {}
            }
        }
        Ok(())
    }

    /// Stores a new object if the quotas permit it.
    fn create(&mut self, mut object: Box<dyn Object>) -> bool {
        match admission::admit(&self.world, &mut *object) {
            Ok(charged) => {
                for quota in charged {
                    self.put(Box::new(quota));
                }
                self.put(object);
                true
            }
            Err(why) => {
                self.refusals.insert(Workload::of(&self.world, &*object), why);
                false
            }
        }
    }
}

/// Returns the uid of an object that exists only here.
fn uid(version: &str) -> String {
    format!("planned-{version}")
}
