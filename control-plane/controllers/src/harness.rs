//! In-memory cluster for tests: a store with the registry's rules, the controllers, the scheduler, and agents that run
//! pods. Tests control the time.
//!
//! The loops see the store through a view that may lag, in steps chosen by the seed. As in the control plane, a key is
//! reconciled again only once the view shows its own writes.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use trireme_admission::network_settings::NetworkSettings;
use trireme_apimachinery::{field_error::FieldErrors, kind_info::KindInfo};
use trireme_kinds::{
    facts::{conditions, owners, pods, times},
    kind::{Kind, metadata_of},
    object::{Object, ObjectKey},
    testing::{at, mk_namespace, mk_node},
};
use trireme_proto::api::{
    core::v1::{ContainerState, ContainerStateTerminated, ContainerStatus, Node, Pod, Service},
    meta::v1::Time,
};
use trireme_scheduler::Scheduler;
use trireme_world::{
    Mutation, World,
    account_tokens::stored::TOKEN,
    controller::{
        Action, Conflict, Context, Controller, Effect, EventRecord, Outcome, Refusal, Write, batches, effect_of,
        is_released, recognition::recognizes,
    },
    network::claims,
    take_excerpt,
};

/// Image of a container that never becomes ready.
pub(crate) const NEVER_READY: &str = "never-ready:1";
/// Image of a container that fails at once and for good.
pub(crate) const FAILING: &str = "failing:1";
/// More steps than any test needs. It ends endless loops.
const STEPS_LIMIT: usize = 200_000;

/// Check that runs after every write.
type Invariant = Box<dyn Fn(&World)>;

/// Tells with which exit code the containers of a running pod end. `None` keeps them running.
type Program = Box<dyn Fn(&Pod) -> Option<i32>>;

/// Changes what loops create.
type Webhook = Box<dyn Fn(&mut dyn Object)>;

/// An in-memory cluster.
pub struct Harness {
    /// Stored objects.
    pub store: World,
    /// View of the loops.
    pub view: World,
    /// Current time.
    pub now: Time,
    /// All events.
    pub events: Vec<EventRecord>,
    /// Number of created objects by plural name.
    pub created: BTreeMap<&'static str, usize>,
    /// Number of objects deleted by controllers, by plural name.
    pub deleted: BTreeMap<&'static str, usize>,
    /// Nodes with a running agent.
    pub alive: BTreeSet<String>,
    /// True if the view lags.
    pub lags: bool,
    /// True if some passes stop in the middle of their writes, as after the loss of a leader.
    pub stumbles: bool,
    /// Maximum number of pods, as if by a quota.
    pub pod_quota: usize,
    /// Objects that loops can only delete, as if they were at the size limit, with the number of refused writes.
    pub full: BTreeMap<ObjectKey, usize>,
    /// Refusals that did not end the last list of writes.
    skipped: Vec<Refusal>,
    controllers: Vec<Box<dyn Controller>>,
    queues: Vec<Queue>,
    pending: VecDeque<(Mutation, i64)>,
    invariant: Option<Invariant>,
    program: Program,
    webhook: Webhook,
    schedules: bool,
    scheduler: Scheduler,
    bindings: BTreeMap<String, usize>,
    random: u64,
    revision: i64,
    monotonic_ms: u64,
}

#[derive(Default)]
struct Queue {
    due: BTreeSet<ObjectKey>,
    /// Times in milliseconds of the monotonic clock, by key.
    timers: BTreeMap<ObjectKey, u64>,
    /// Revision that the view must reach before the key is reconciled again.
    gates: BTreeMap<ObjectKey, i64>,
    /// Number of consecutive refusals of keys whose last write was refused for its content.
    refusals: BTreeMap<ObjectKey, u32>,
}

impl Queue {
    /// Queues keys that a change affects. As in the control plane, a key whose write was refused does not become due by
    /// its own writes.
    fn touch(&mut self, mut keys: BTreeSet<ObjectKey>, revision: i64) {
        let is_own = |key: &ObjectKey| self.gates.get(key).is_some_and(|gate| revision <= *gate);
        keys.retain(|key| !self.refusals.contains_key(key) || !is_own(key));
        self.due.append(&mut keys);
    }
}

/// A rejected write. It has a message if the write was refused for its content.
#[derive(Debug, Default)]
struct Refused(Option<String>);

impl Harness {
    /// A cluster of some nodes, with the namespace `default`, all controllers and the scheduler.
    pub fn new(nodes: usize, seed: u64) -> Self {
        let mut controllers = crate::all();
        // It has objects to write in an empty cluster, which tests would have to subtract.
        controllers.retain(|controller| controller.name() != crate::api_service::NAME);
        let mut harness = Self::with(controllers, seed);
        harness.schedules = true;
        for index in 0..nodes {
            harness.add_node(&format!("node-{index}"));
        }
        harness
    }

    /// A cluster without nodes, with the namespace `default` and some controllers.
    pub fn with(controllers: Vec<Box<dyn Controller>>, seed: u64) -> Self {
        let queues = controllers.iter().map(|_| Queue::default()).collect();
        let mut harness = Self {
            store: World::new(),
            view: World::new(),
            now: at(0),
            events: Vec::new(),
            created: BTreeMap::new(),
            deleted: BTreeMap::new(),
            alive: BTreeSet::new(),
            lags: false,
            stumbles: false,
            pod_quota: usize::MAX,
            full: BTreeMap::new(),
            skipped: Vec::new(),
            controllers,
            queues,
            pending: VecDeque::new(),
            invariant: None,
            program: Box::new(|_| None),
            webhook: Box::new(|_| ()),
            schedules: false,
            scheduler: Scheduler::default(),
            bindings: BTreeMap::new(),
            random: seed,
            revision: 0,
            monotonic_ms: 0,
        };
        harness.put(Box::new(mk_namespace("default")));
        harness
    }

    /// Adds a node with a running agent.
    pub fn add_node(&mut self, name: &str) {
        self.put(Box::new(mk_node(name)));
        self.alive.insert(name.to_owned());
        self.beat();
    }

    /// Sets a check that runs after every write.
    pub fn always(&mut self, invariant: impl Fn(&World) + 'static) {
        self.invariant = Some(Box::new(invariant));
    }

    /// Sets what the containers of pods do.
    pub fn run_program(&mut self, program: impl Fn(&Pod) -> Option<i32> + 'static) {
        self.program = Box::new(program);
    }

    /// Sets a webhook that changes what the loops create.
    pub fn add_webhook(&mut self, change: impl Fn(&mut dyn Object) + 'static) {
        self.webhook = Box::new(change);
    }

    /// Stores an object as a user would create it.
    pub fn create(&mut self, object: impl Kind) {
        self.apply(Write::Create(Box::new(object)))
            .expect("the test's object is new and its namespace open");
    }

    /// Changes an object as a user would.
    pub fn change<K: Kind>(&mut self, namespace: &str, name: &str, change: impl FnOnce(&mut K)) {
        let mut object = self
            .store
            .get::<K>(&ObjectKey::new(namespace, name))
            .expect("the test's object")
            .clone();
        change(&mut object);
        self.apply(Write::Update(Box::new(object)))
            .expect("the version is the present one");
    }

    /// Deletes an object as a user would.
    pub fn delete<K: Kind>(&mut self, namespace: &str, name: &str, grace: Option<i64>) {
        let key = ObjectKey::new(namespace, name);
        let uid = owners::uid_of(self.get::<K>(namespace, name)).to_owned();
        let write = Write::Delete {
            info: const { &K::INFO },
            key,
            uid,
            resource_version: String::new(),
            grace_period_seconds: grace,
        };
        self.apply(write).expect("a deletion cannot conflict");
    }

    /// Removes a pod at once, as a deletion by force does on a node without agent.
    pub fn forget_pod(&mut self, key: &ObjectKey) {
        self.erase(&Pod::INFO, key.clone());
    }

    /// An object of the store.
    pub fn get<K: Kind>(&self, namespace: &str, name: &str) -> &K {
        self.store
            .get(&ObjectKey::new(namespace, name))
            .expect("the test's object")
    }

    /// All objects of a kind.
    pub fn list<K: Kind>(&self) -> Vec<&K> {
        self.store.list("").collect()
    }

    /// Unfinished pods that are not being deleted.
    pub fn active_pods(&self) -> Vec<&Pod> {
        self.store.list::<Pod>("").filter(|pod| pods::is_active(pod)).collect()
    }

    /// The messages of all events of a reason.
    pub fn messages(&self, reason: &str) -> Vec<&str> {
        self.events
            .iter()
            .filter(|event| event.reason == reason)
            .map(|event| event.message.as_str())
            .collect()
    }

    /// Runs every loop until nothing is left to do.
    pub fn settle(&mut self) {
        self.settle_within(STEPS_LIMIT);
    }

    /// Runs every loop until nothing is left to do. Fails after this number of steps.
    pub fn settle_within(&mut self, steps: usize) {
        for _ in 0..steps {
            if !self.step() {
                return;
            }
        }
        panic!(
            "the loops do not come to an end; last events: {:#?}",
            self.events.iter().rev().take(5).collect::<Vec<_>>()
        );
    }

    /// Runs the loops for some steps.
    pub fn steps(&mut self, count: usize) {
        for _ in 0..count {
            self.step();
        }
    }

    /// Advances the time in steps of a second, and runs everything that is due.
    pub fn pass_seconds(&mut self, seconds: i64) {
        for _ in 0..seconds {
            self.now = times::plus_seconds(self.now, 1);
            self.monotonic_ms += 1_000;
            self.beat();
            self.view.node_health.set_time(self.monotonic_ms);
            for queue in &mut self.queues {
                let due: Vec<ObjectKey> = queue
                    .timers
                    .extract_if(.., |_, at_ms| *at_ms <= self.monotonic_ms)
                    .map(|(key, _)| key)
                    .collect();
                queue.due.extend(due);
            }
            self.settle();
        }
    }

    /// Queues every key, as a new leader does.
    pub fn full_pass(&mut self) {
        for (controller, queue) in self.controllers.iter().zip(&mut self.queues) {
            queue.due.extend(controller.all_keys(&self.view));
        }
    }

    /// Starts a new leader, which has not heard any node yet.
    pub fn new_leader(&mut self) {
        self.view.node_health.start();
        self.scheduler = Scheduler::default();
        self.view.scaling_histories.clear();
        self.monotonic_ms = 0;
        self.full_pass();
    }

    /// Forgets the heartbeats of nodes without a running agent.
    pub fn forget_heartbeats(&mut self) {
        self.view.node_health.start();
        self.beat();
    }

    fn beat(&mut self) {
        for name in &self.alive {
            self.view.node_health.heard(name, self.monotonic_ms, true, "");
        }
        for (controller, queue) in self.controllers.iter().zip(&mut self.queues) {
            if controller.name() == "node-lifecycle-controller" {
                queue
                    .due
                    .extend(self.alive.iter().map(|name| ObjectKey::new("", name.as_str())));
            }
        }
    }

    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(1);
        trireme_apimachinery::hash::mix(self.random)
    }

    /// Runs one step. Returns false if there is nothing to do.
    fn step(&mut self) -> bool {
        let holds_back = self.lags && self.next_random().is_multiple_of(3);
        if !holds_back && self.deliver_one() {
            return true;
        }
        if self.reconcile_one() {
            return true;
        }
        if self.deliver_one() {
            return true;
        }
        self.schedule() || self.run_agents()
    }

    fn deliver_one(&mut self) -> bool {
        let Some((mutation, revision)) = self.pending.pop_front() else {
            return false;
        };
        if let Some(change) = self.view.apply(excerpt(mutation), revision) {
            if let Some((node, kind)) = crate::node_lifecycle::sign_of_life(&change) {
                self.view.node_health.noticed(node, self.monotonic_ms, kind);
            }
            self.scheduler.observe(&change);
            if change.is_only_pod_version() {
                return true;
            }
            for (controller, queue) in self.controllers.iter().zip(&mut self.queues) {
                let mut keys = BTreeSet::new();
                controller.keys_for(&change, &self.view, &mut keys);
                queue.touch(keys, revision);
            }
        }
        true
    }

    fn reconcile_one(&mut self) -> bool {
        let revision = self.view.revision();
        let ready: Vec<(usize, ObjectKey)> = self
            .queues
            .iter()
            .enumerate()
            .flat_map(|(index, queue)| {
                let open = |key: &&ObjectKey| queue.gates.get(*key).is_none_or(|gate| *gate <= revision);
                queue.due.iter().filter(open).map(move |key| (index, key.clone()))
            })
            .take(64)
            .collect();
        if ready.is_empty() {
            return false;
        }
        let choice = usize::try_from(self.next_random()).unwrap_or(0) % ready.len();
        let (index, key) = ready[choice].clone();
        let context = Context {
            now: self.now,
            seed: self.next_random(),
        };
        let mut outcome = self.controllers[index].reconcile(&self.view, &key, &context);
        outcome.limit_size();
        self.queues[index].due.remove(&key);
        if let Some(history) = outcome.scaling_history.clone() {
            self.view.set_scaling_history(&key, history);
        }
        match outcome.requeue_at {
            Some(time) => {
                let seconds = times::seconds_between(self.now, time).max(0).unsigned_abs();
                let at_ms = self.monotonic_ms + seconds * 1_000;
                self.queues[index].timers.insert(key.clone(), at_ms)
            }
            None => self.queues[index].timers.remove(&key),
        };
        let is_outdated = outcome.writes.iter().any(|write| self.deletes_changed_pod(write));
        let result = self.execute(outcome);
        let result = result.and(self.skipped.pop().map_or(Ok(()), |refusal| Err(Some(refusal))));
        if let Err(Some(refusal)) = &result {
            let told = self.controllers[index].on_refusal(&self.view, &key, refusal, &context);
            // If these writes fail, too, the next attempt repeats them.
            let _ = self.execute(told);
        }
        let queue = &mut self.queues[index];
        queue.gates.insert(key.clone(), self.revision);
        match result {
            Ok(()) => {
                queue.refusals.remove(&key);
                if is_outdated {
                    queue.due.insert(key);
                }
            }
            Err(None) => {
                queue.due.insert(key);
            }
            Err(Some(_)) => {
                let refusals = queue.refusals.entry(key.clone()).or_default();
                let retry_at_ms = self.monotonic_ms + (1_000 << (*refusals).min(8));
                *refusals += 1;
                let at_ms = queue.timers.entry(key).or_insert(retry_at_ms);
                *at_ms = retry_at_ms.min(*at_ms);
            }
        }
        true
    }

    /// True if the write deletes an older version of a pod. As in the control plane, its key is reconciled again.
    fn deletes_changed_pod(&self, write: &Write) -> bool {
        let Write::Delete {
            info,
            key,
            resource_version,
            ..
        } = write
        else {
            return false;
        };
        let is_changed = |pod: &Pod| metadata_of(pod).resource_version != *resource_version;
        info.kind == Pod::INFO.kind
            && !resource_version.is_empty()
            && self.store.get::<Pod>(key).is_some_and(is_changed)
    }

    fn schedule(&mut self) -> bool {
        if !self.schedules || self.view.revision() != self.store.revision() {
            return false;
        }
        let options = trireme_scheduler::Options {
            limit: 1_000,
            seed: self.next_random(),
            now: self.now,
        };
        let decisions = self.scheduler.pass(&self.view, &options, self.monotonic_ms);
        let outcome = decisions.outcome(&self.view, &options);
        let before = self.revision;
        let has_failed = self.execute(outcome).is_err();
        if has_failed {
            self.scheduler.retry();
        }
        let mut events = Vec::new();
        self.scheduler
            .set_aside(&self.view, &self.skipped, self.monotonic_ms, &mut events);
        self.events.append(&mut events);
        has_failed || !self.skipped.is_empty() || self.revision > before
    }

    /// Executes writes in batches, as the control plane does. The error is the refusal of a write for its content, if
    /// there was one.
    fn execute(&mut self, outcome: Outcome) -> Result<(), Option<Refusal>> {
        self.events.extend(outcome.events);
        self.skipped.clear();
        let mut writes = outcome.writes;
        if let Some(mut order) = outcome.token_order {
            let token = format!("signed-{}", self.revision);
            order.secret.data.insert(TOKEN.to_owned(), token.into());
            writes.push(Write::Update(order.secret));
        }
        for batch in batches(writes) {
            let mut result = Ok(());
            for write in batch {
                if self.stumbles && self.next_random().is_multiple_of(4) {
                    return Err(None);
                }
                let target = write.target();
                let Err(Refused(message)) = self.write(write) else {
                    continue;
                };
                match message.map(|message| Refusal::new(target, message)) {
                    Some(refusal) if outcome.outlasts_refusals => self.skipped.push(refusal),
                    refusal => result = result.and(Err(refusal)),
                }
            }
            result?;
        }
        Ok(())
    }

    /// Executes a write of a loop and counts it.
    fn write(&mut self, mut write: Write) -> Result<(), Refused> {
        if let (Action::Update, _, key) = write.target()
            && let Some(refused) = self.full.get_mut(&key)
        {
            *refused += 1;
            return Err(Refused(Some(format!("{key} is too large"))));
        }
        if let Write::Create(object) = &mut write {
            *self.created.entry(object.info().plural).or_default() += 1;
            self.review(&mut **object)?;
            self.check_quota(&**object)?;
        }
        match &write {
            Write::Update(object) => assert_ne!(
                object.info().kind,
                "Pod",
                "the world has excerpts of pods, not what would replace one"
            ),
            Write::Create(_)
            | Write::UpdateStatus(_)
            | Write::UpdateMetadata(_)
            | Write::Scale { .. }
            | Write::Bind { .. }
            | Write::Migrate(_) => {}
            Write::Disrupt { pod, uid, .. } => {
                if self.store.get::<Pod>(pod).is_some_and(|pod| owners::uid_of(pod) == uid) {
                    *self.deleted.entry(Pod::INFO.plural).or_default() += 1;
                }
            }
            Write::Delete {
                info,
                key,
                resource_version,
                ..
            } => {
                let stored = self.store.get_object(info, key).map(|stored| stored.metadata());
                if resource_version.is_empty()
                    || stored.is_none_or(|stored| stored.resource_version == *resource_version)
                {
                    *self.deleted.entry(info.plural).or_default() += 1;
                }
            }
        }
        self.apply(write)
    }

    /// Lets the webhook change an object that a loop creates. As in the registry, the owner must still find it.
    fn review(&self, object: &mut dyn Object) -> Result<(), Refused> {
        (self.webhook)(object);
        let reference = owners::controller_of(object.metadata());
        let owner = reference.and_then(|reference| self.store.by_uid(&reference.uid));
        match owner {
            Some(owner) if !recognizes(&**owner, object) => Err(Refused(Some("its owner does not find it".to_owned()))),
            _ => Ok(()),
        }
    }

    fn check_quota(&self, object: &dyn Object) -> Result<(), Refused> {
        let is_new_pod = object.info().kind == Pod::INFO.kind
            && self.store.get_object(object.info(), &object.key()).is_none()
            && !self.store.is_namespace_closed(&object.metadata().namespace);
        if is_new_pod && self.store.count::<Pod>() >= self.pod_quota {
            let message = format!("pods {:?} is forbidden: exceeded quota: all", object.metadata().name);
            return Err(Refused(Some(message)));
        }
        Ok(())
    }

    fn apply(&mut self, write: Write) -> Result<(), Refused> {
        let is_status = matches!(write, Write::UpdateStatus(_));
        let bound = match &write {
            Write::Bind { pod, uid, .. } => Some((pod.clone(), uid.clone())),
            _ => None,
        };
        let uid = format!("uid-{}", self.revision + 1);
        let effect = effect_of(&self.store, write, uid, self.now).map_err(|Conflict| Refused::default())?;
        if let Some((pod, uid)) = bound {
            let bindings = self.bindings.entry(uid).or_default();
            *bindings += 1;
            assert_eq!(*bindings, 1, "I4: {pod} is bound twice");
        }
        match effect {
            Some(Effect::Put(object)) => {
                self.assert_valid(&*object, is_status);
                self.put(object);
            }
            Some(Effect::Remove { info, key }) => self.erase(info, key),
            None => {}
        }
        Ok(())
    }

    fn assert_valid(&self, object: &dyn Object, is_status: bool) {
        let mut errors = FieldErrors::default();
        match self.store.get_object(object.info(), &object.key()) {
            None => object.validate(&mut errors),
            Some(stored) if is_status => object.validate_status_update(&**stored, &mut errors),
            Some(_) => {}
        }
        let is_valid = errors.is_empty();
        assert!(is_valid, "{} is invalid: {:?}", object.key(), errors.into_errors());
    }

    /// Stores an object with a new version.
    pub fn put(&mut self, mut object: Box<dyn Object>) {
        self.complete(&mut *object);
        self.revision += 1;
        object.metadata_mut().resource_version = self.revision.to_string();
        self.record(Mutation::Put(Arc::from(object)));
    }

    /// Gives out cluster IPs, node ports and pod ranges, as the registry does.
    fn complete(&self, object: &mut dyn Object) {
        if !claims::may_claim(object.info()) {
            return;
        }
        let own = object.key();
        let others = [&Service::INFO, &Node::INFO].map(|info| self.store.list_objects(info, ""));
        let others = others.into_iter().flatten().filter(|other| other.key() != own);
        let taken = others.flat_map(|other| claims::claims_of(&**other)).collect();
        let mut errors = FieldErrors::default();
        let settings = NetworkSettings::default();
        // Tests may name values that a real cluster would refuse.
        claims::complete(
            object,
            None,
            (&settings, &taken, self.revision.unsigned_abs()),
            &mut errors,
        );
    }

    fn erase(&mut self, info: &'static KindInfo, key: ObjectKey) {
        self.revision += 1;
        self.record(Mutation::Remove { info, key });
    }

    fn record(&mut self, mutation: Mutation) {
        self.store.apply(mutation.clone(), self.revision);
        self.pending.push_back((mutation, self.revision));
        if let Some(invariant) = &self.invariant {
            invariant(&self.store);
        }
    }

    /// Advances the state of one pod. Returns false if there is none to advance.
    fn run_agents(&mut self) -> bool {
        let on_living = |pod: &&Pod| {
            let node = pods::spec(pod).node_name.as_str();
            let is_registered = self.store.get::<Node>(&ObjectKey::new("", node)).is_some();
            self.alive.contains(node) && (is_registered || owners::is_terminating(*pod))
        };
        let wants = |pod: &&Pod| {
            let is_ending = owners::is_terminating(*pod) && !is_only_held(pod);
            let exits = pods::status(pod).phase == "Running" && (self.program)(pod).is_some();
            is_ending || pods::status(pod).phase == "Pending" || exits || stale_readiness(pod)
        };
        let waiting: Vec<ObjectKey> = self
            .store
            .list::<Pod>("")
            .filter(on_living)
            .filter(wants)
            .map(owners::key_of)
            .take(16)
            .collect();
        if waiting.is_empty() {
            return false;
        }
        let choice = usize::try_from(self.next_random()).unwrap_or(0) % waiting.len();
        let mut pod = self.store.get::<Pod>(&waiting[choice]).expect("just listed").clone();
        if owners::is_terminating(&pod) {
            let mut meta = pod.metadata.clone().unwrap_or_default();
            meta.deletion_grace_period_seconds = Some(0);
            pod.metadata = Some(meta);
            if is_released(&pod) {
                self.erase(&Pod::INFO, owners::key_of(&pod));
            } else {
                end_pod(&mut pod, 137, self.now);
                self.put(Box::new(pod));
            }
            return true;
        }
        let exit_code = (self.program)(&pod).filter(|_| pods::status(&pod).phase == "Running");
        if let Some(exit_code) = exit_code {
            end_pod(&mut pod, exit_code, self.now);
            self.put(Box::new(pod));
            return true;
        }
        let (image, address) = (
            image_of(&pod).to_owned(),
            format!("10.1.{}.{}", self.revision / 250, self.revision % 250),
        );
        let now = self.now;
        let status = pod.status.get_or_insert_default();
        if image == FAILING {
            status.phase = "Failed".to_owned();
        } else {
            status.phase = "Running".to_owned();
            status.start_time.get_or_insert(now);
            status.pod_ip = address;
            let ready = conditions::text(image != NEVER_READY);
            conditions::set(&mut status.conditions, "Ready", ready, "", "", now);
        }
        self.put(Box::new(pod));
        true
    }
}

/// True if only finalizers keep the pod.
fn is_only_held(pod: &Pod) -> bool {
    let grace = metadata_of(pod).deletion_grace_period_seconds;
    pods::is_finished(pod) && grace.unwrap_or(0) == 0
}

/// Ends the containers of a pod that has not ended yet.
fn end_pod(pod: &mut Pod, exit_code: i32, now: Time) {
    if pods::is_finished(pod) {
        return;
    }
    let containers = pods::spec(pod).containers.iter();
    let statuses = containers.map(|container| ContainerStatus {
        name: container.name.clone(),
        state: Some(ContainerState {
            terminated: Some(ContainerStateTerminated {
                exit_code,
                finished_at: Some(now),
                ..ContainerStateTerminated::default()
            }),
            ..ContainerState::default()
        }),
        ..ContainerStatus::default()
    });
    let statuses = statuses.collect();
    let status = pod.status.get_or_insert_default();
    status.container_statuses = statuses;
    status.phase = if exit_code == 0 { "Succeeded" } else { "Failed" }.to_owned();
    conditions::set(&mut status.conditions, "Ready", "False", "", "", now);
}

fn image_of(pod: &Pod) -> &str {
    pods::spec(pod)
        .containers
        .first()
        .map_or("", |container| &container.image)
}

/// True if a component other than the agent marked a running pod as not ready.
fn stale_readiness(pod: &Pod) -> bool {
    let marked = pods::condition(pod, "Ready").is_some_and(|ready| ready.reason == "NodeNotReady");
    pods::status(pod).phase == "Running" && marked && image_of(pod) != NEVER_READY
}

/// Returns a mutation as the `World` of a server receives it.
fn excerpt(mutation: Mutation) -> Mutation {
    match mutation {
        Mutation::Put(object) => {
            let mut object = object.clone_object();
            take_excerpt(&mut *object);
            Mutation::Put(Arc::from(object))
        }
        other => other,
    }
}
