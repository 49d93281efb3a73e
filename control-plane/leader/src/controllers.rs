//! Runs the controllers on the leading server.
//!
//! A task receives changes, queues the affected keys, and reconciles them against the world. Writes run in tasks of
//! their own. A key is reconciled again only after the world contains the key's last write.
//!
//! A panic in a controller's decision is logged, and stops neither the other keys nor the server.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{
    task::{JoinError, JoinSet},
    time::Instant,
};
use trireme_base::{
    limits::{
        NODE_HEALTH_PERIOD, RECONCILE_TIME_SLICE, RECONCILES_CONCURRENT, RECONCILES_PER_TURN, REVIEWED_RECONCILES_MAX,
        SLOW_KEY_SEARCH, SLOW_KEY_SEARCHES_MAX,
    },
    threads::LoopThread,
    trace::TimedSpan,
};
use trireme_controllers::node_lifecycle::NAME as NODE_LIFECYCLE;
use trireme_kinds::object::ObjectKey;
use trireme_proto::api::meta::v1::Time;
use trireme_world::{
    Change, World,
    account_tokens::{TokenClaims, stored::TOKEN},
    controller::{Context, Controller, Outcome, Refusal, TokenOrder, Write, recognition::unrecognized},
};

use super::{
    LoopContext, catch_panic, certificates,
    held_writes::HeldWrites,
    metrics::QueueObserver,
    work_queue::{Completion, WorkItem, WorkQueue},
    writes::{carry_out, carry_out_all},
};

type Controllers = Arc<[Box<dyn Controller>]>;

/// The controllers that share a task and a thread.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Group {
    /// The node lifecycle controller, with the heartbeats. Costly objects of tenants must not delay the detection of dead nodes.
    NodeHealth,
    Others,
}

impl Group {
    fn of(controller: &dyn Controller) -> Self {
        if controller.name() == NODE_LIFECYCLE {
            Self::NodeHealth
        } else {
            Self::Others
        }
    }

    pub(super) fn thread(self) -> &'static LoopThread {
        static NODE_HEALTH: LoopThread = LoopThread::new("node-health");
        static OTHERS: LoopThread = LoopThread::new("controllers");
        match self {
            Self::NodeHealth => &NODE_HEALTH,
            Self::Others => &OTHERS,
        }
    }
}

/// Starts the task of each group.
pub(super) fn start(context: &Arc<LoopContext>, loops: &mut JoinSet<()>) {
    // A new observer resets the metrics of all queues, so no driver may run yet.
    for driver in [Group::NodeHealth, Group::Others].map(|group| Driver::new(context.clone(), group)) {
        driver.group.thread().spawn(loops, driver.run());
    }
}

struct Driver {
    group: Group,
    context: Arc<LoopContext>,
    controllers: Controllers,
    queue: WorkQueue,
    observer: QueueObserver,
    running: JoinSet<Finished>,
    /// Running reconciles that wait for webhooks. They take no place of others: a webhook that does not answer would stop all
    /// controllers.
    reviewed: usize,
    held: HeldWrites,
    held_for_webhooks: HeldWrites,
    /// Computing time of the reconciles in the present time slice.
    spent: Duration,
}

/// A reconcile whose writes have ended.
struct Finished {
    item: WorkItem,
    completion: Completion,
    was_reviewed: bool,
    held_bytes: usize,
    began: Instant,
}

/// Limits the time in which one controller searches for the keys of a batch of changes. Changes could otherwise arrive faster than
/// they are taken, and each keeps an old object in memory.
#[derive(Clone, Default)]
struct KeySearches {
    slow_time: Duration,
    /// True if all keys of the controller must be reconciled.
    has_skipped: bool,
}

impl KeySearches {
    fn run(&mut self, search: impl FnOnce() -> BTreeSet<ObjectKey>) -> BTreeSet<ObjectKey> {
        if self.slow_time >= SLOW_KEY_SEARCHES_MAX {
            self.has_skipped = true;
            return BTreeSet::new();
        }
        let began = Instant::now();
        let keys = search();
        self.count(began.elapsed());
        keys
    }

    fn count(&mut self, time: Duration) {
        if time >= SLOW_KEY_SEARCH {
            self.slow_time += time;
        }
    }
}

impl Driver {
    fn new(context: Arc<LoopContext>, group: Group) -> Self {
        let mut controllers = trireme_controllers::selected(&context.controllers);
        controllers.retain(|controller| Group::of(&**controller) == group);
        let observer = QueueObserver::new(&context.metrics, controllers.iter().map(|controller| controller.name()));
        Self {
            group,
            context,
            controllers: controllers.into(),
            queue: WorkQueue::default(),
            observer,
            running: JoinSet::new(),
            reviewed: 0,
            held: HeldWrites::default(),
            held_for_webhooks: HeldWrites::default(),
            spent: Duration::ZERO,
        }
    }

    /// Runs until it is dropped.
    async fn run(mut self) {
        // Otherwise controllers would repeat creates of the previous leader that the world does not show yet.
        let revision = self.context.registry.applied_revision();
        if self.context.world.wait_for(revision).await.is_err() {
            return;
        }
        // Subscribe before the full pass, so that no change is missed.
        let mut changes = self.context.world.subscribe();
        let mut revisions = self.context.world.revisions();
        let mut health = tokio::time::interval(NODE_HEALTH_PERIOD);
        health.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut authorities = self.context.authorities.subscribe();
        if self.group == Group::Others {
            self.context.publish_authorities();
        }
        self.touch_everything();
        loop {
            self.queue.fire_timers(Instant::now());
            let has_more = self.start_due();
            if has_more {
                // Reconciles without writes never wait, and a task can be stopped only while it does.
                tokio::task::yield_now().await;
            }
            // Otherwise each turn could end with a finished reconcile, and changes would wait.
            let mut has_finished = false;
            while let Some(finished) = self.running.try_join_next() {
                self.finish(finished);
                has_finished = true;
            }
            let next_timer = self
                .queue
                .next_timer()
                .unwrap_or_else(|| Instant::now() + Duration::from_secs(3_600));
            tokio::select! {
                biased;
                Some(finished) = self.running.join_next() => self.finish(finished),
                _ = health.tick(), if self.group == Group::NodeHealth => self.observe_heartbeats(),
                Ok(()) = authorities.changed(), if self.group == Group::Others => {
                    self.context.publish_authorities();
                    self.touch_everything();
                }
                change = changes.recv() => {
                    self.touch(change.into_iter().chain(changes.drain()));
                    if changes.has_lagged() {
                        changes = self.context.world.subscribe();
                        self.touch_everything();
                    }
                    self.queue.world_reached(self.context.world.revision(), Instant::now());
                }
                revision = revisions.changed(), if self.queue.has_parked() => {
                    if revision.is_err() {
                        return;
                    }
                    let revision = *revisions.borrow_and_update();
                    self.queue.world_reached(revision, Instant::now());
                }
                () = tokio::time::sleep_until(next_timer) => {}
                () = std::future::ready(()), if has_more || has_finished => {}
            }
        }
    }

    fn finish(&mut self, finished: Result<Finished, JoinError>) {
        let Finished {
            item,
            completion,
            was_reviewed,
            held_bytes,
            began,
        } = finished.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        self.observer.note_done(&item, completion, began.elapsed());
        self.reviewed -= usize::from(was_reviewed);
        self.held_writes(was_reviewed).release(held_bytes);
        let revision = self.context.world.revision();
        self.queue.complete(item, completion, revision, Instant::now());
    }

    fn touch_everything(&mut self) {
        let all = (0..self.controllers.len())
            .flat_map(|controller| self.items_of(controller))
            .collect();
        let now = Instant::now();
        self.observer.note_due(&self.queue, now);
        for dropped in self.queue.resync(all) {
            self.observer.note_taken(&dropped, now);
        }
    }

    fn items_of(&self, controller: usize) -> impl Iterator<Item = WorkItem> + use<> {
        let keys = self
            .context
            .world
            .read(|world| all_keys(&*self.controllers[controller], world));
        keys.into_iter().map(move |key| WorkItem { controller, key })
    }

    fn touch(&mut self, changes: impl Iterator<Item = Arc<Change>>) {
        let mut searches = vec![KeySearches::default(); self.controllers.len()];
        for change in changes {
            if self.group == Group::NodeHealth {
                self.context.observe_change(&change);
            }
            if change.is_only_pod_version() {
                continue;
            }
            self.context.world.read(|world| {
                for (controller, searches) in searches.iter_mut().enumerate() {
                    for key in searches.run(|| keys_for(&*self.controllers[controller], &change, world)) {
                        self.queue.touch(WorkItem { controller, key });
                    }
                }
            });
            if self.queue.is_overgrown() {
                self.touch_everything();
            }
        }
        for (controller, searches) in searches.iter().enumerate() {
            if searches.has_skipped {
                self.items_of(controller).for_each(|item| self.queue.touch(item));
            }
        }
    }

    /// Updates node health in the world from heartbeats, and queues the nodes whose health changed.
    fn observe_heartbeats(&mut self) {
        let news = self.context.observe_heartbeats();
        let lifecycle = self
            .controllers
            .iter()
            .position(|controller| controller.name() == NODE_LIFECYCLE);
        if let Some(controller) = lifecycle {
            for node in news {
                self.queue.touch(WorkItem {
                    controller,
                    key: ObjectKey::new("", node),
                });
            }
        }
    }

    /// Reconciles due keys. Returns true if it has stopped only to let other tasks run.
    fn start_due(&mut self) -> bool {
        for _ in 0..RECONCILES_PER_TURN {
            if self.spent >= RECONCILE_TIME_SLICE {
                self.spent = Duration::ZERO;
                return true;
            }
            let began = Instant::now();
            self.observer.note_due(&self.queue, began);
            let has_room = self.queue.in_flight() - self.reviewed < RECONCILES_CONCURRENT;
            let Some(item) = has_room.then(|| self.queue.take()).flatten() else {
                return false;
            };
            self.observer.note_taken(&item, began);
            // Use one time for both, because the clock may be set in between.
            let now = self.context.now();
            let span = TimedSpan::reconcile(self.controllers[item.controller].name(), &item.key);
            let outcome = span.span().in_scope(|| self.reconcile(&item, now));
            self.spent += began.elapsed();
            // A slice most likely ends in the namespace that takes the most time.
            if self.spent >= RECONCILE_TIME_SLICE {
                self.queue.postpone(&item.key.namespace);
            }
            let Some(mut outcome) = outcome else { continue };
            outcome.limit_size();
            if let Some(order) = outcome.certificate_order.take() {
                let (authority, environment) = (self.context.authorities.issuer(), &self.context.environment);
                let authorizer = self.context.world.authorizer();
                outcome
                    .writes
                    .extend(certificates::carry_out(order, authorizer, &authority, environment));
            }
            if let Some(history) = outcome.scaling_history.clone() {
                let key = &item.key;
                self.context
                    .world
                    .update(|world| world.set_scaling_history(key, history));
            }
            if let Some(at) = outcome.requeue_at {
                self.queue
                    .touch_at(item.clone(), Instant::now() + duration_until(now, at));
            }
            if outcome.writes.is_empty() && outcome.token_order.is_none() {
                self.context
                    .record_events(self.controllers[item.controller].name(), outcome.events);
                let (completion, ended) = (Completion::Written { revision: 0 }, Instant::now());
                self.observer.note_done(&item, completion, ended - began);
                self.queue.complete(item, completion, 0, ended);
                continue;
            }
            let was_reviewed = self.waits_for_webhooks(&item, &outcome.writes);
            let has_place = !was_reviewed || self.reviewed < REVIEWED_RECONCILES_MAX;
            let held = has_place.then(|| self.held_writes(was_reviewed).hold(&outcome.writes));
            let Some(held_bytes) = held.flatten() else {
                let later = Completion::Failed { revision: 0 };
                self.queue.complete(item, later, 0, Instant::now());
                continue;
            };
            self.reviewed += usize::from(was_reviewed);
            span.set("writes", outcome.writes.len());
            let context = self.context.clone();
            let controllers = self.controllers.clone();
            self.running.spawn(trireme_task::boxed(async move {
                let executed = execute(&context, &controllers, &item, outcome);
                let completion = span.run(executed).await;
                Finished {
                    item,
                    completion,
                    was_reviewed,
                    held_bytes,
                    began,
                }
            }));
        }
        true
    }

    fn held_writes(&mut self, is_reviewed: bool) -> &mut HeldWrites {
        if is_reviewed {
            &mut self.held_for_webhooks
        } else {
            &mut self.held
        }
    }

    fn waits_for_webhooks(&self, item: &WorkItem, writes: &[Write]) -> bool {
        let name = self.controllers[item.controller].name();
        let registry = &self.context.registry;
        writes.iter().any(|write| {
            matches!(write, Write::Create(object) if registry.waits_for_webhooks(&**object))
                || matches!(write, Write::Scale { info, key, .. } if registry.scale_waits_for_webhooks(info, key))
                || matches!(write, Write::Delete { info, key, .. } if registry.deletion_waits_for_webhooks(name, info, key))
                || matches!(write, Write::Migrate(info) if info.is_custom())
        })
    }

    fn reconcile(&mut self, item: &WorkItem, now: Time) -> Option<Outcome> {
        let context = Context {
            now,
            seed: self.context.seed(),
        };
        let controller = &*self.controllers[item.controller];
        let (queue, observer) = (&mut self.queue, &self.observer);
        self.context
            .world
            .read(|world| reconcile_or_retry(controller, world, item, &context, queue, observer))
    }
}

/// Reconciles a key that is in flight. After a panic, queues the key with backoff and returns `None`.
fn reconcile_or_retry(
    controller: &dyn Controller,
    world: &World,
    item: &WorkItem,
    context: &Context,
    queue: &mut WorkQueue,
    observer: &QueueObserver,
) -> Option<Outcome> {
    match catch_panic(|| controller.reconcile(world, &item.key, context)) {
        Ok(outcome) => Some(outcome),
        Err(error) => {
            tracing::error!(controller = controller.name(), key = %item.key, %error, "reconcile panicked; retrying");
            observer.note_panic(item);
            queue.complete(item.clone(), Completion::Failed { revision: 0 }, 0, Instant::now());
            None
        }
    }
}

/// Returns the keys that a change affects. After a panic they are not known, so all keys count.
fn keys_for(controller: &dyn Controller, change: &Change, world: &World) -> BTreeSet<ObjectKey> {
    let mut keys = BTreeSet::new();
    if let Err(error) = catch_panic(|| controller.keys_for(change, world, &mut keys)) {
        tracing::error!(
            controller = controller.name(),
            key = %change.key,
            %error,
            "controller panicked at a change; reconciling all its keys"
        );
        keys.extend(all_keys(controller, world));
    }
    keys
}

/// Returns all keys of a controller; none after a panic.
fn all_keys(controller: &dyn Controller, world: &World) -> BTreeSet<ObjectKey> {
    catch_panic(|| controller.all_keys(world)).unwrap_or_else(|error| {
        tracing::error!(
            controller = controller.name(),
            %error,
            "controller panicked while listing its keys; it reconciles only objects that change"
        );
        BTreeSet::new()
    })
}

async fn execute(
    context: &LoopContext,
    controllers: &Controllers,
    item: &WorkItem,
    mut outcome: Outcome,
) -> Completion {
    let controller = &controllers[item.controller];
    if let Some(TokenOrder { mut secret, claims }) = outcome.token_order.take() {
        let claims = TokenClaims::Stored(claims);
        match context.token_keys.sign(&claims).await {
            Ok(token) => drop(secret.data.insert(TOKEN.to_owned(), token.into())),
            Err(error) => {
                tracing::warn!(key = %item.key, %error, "cannot sign a service account's token; retrying");
                return Completion::Failed { revision: 0 };
            }
        }
        outcome.writes.push(Write::Update(secret));
    }
    if let Some(refusal) = context.world.read(|world| unrecognized(world, &outcome.writes)) {
        let revision = tell_refusal(context, controllers, item, refusal).await;
        return Completion::Refused { revision };
    }
    let permit = context.permit(controller.name());
    let written = carry_out_all(&context.registry, &permit, outcome.writes, outcome.outlasts_refusals).await;
    context.metrics.observe_controller_writes(&written.timed);
    match written.failure {
        None if !written.skipped.is_empty() => {
            context.record_events(controller.name(), outcome.events);
            Completion::Refused {
                revision: written.revision,
            }
        }
        None => {
            context.record_events(controller.name(), outcome.events);
            Completion::Written {
                revision: written.revision,
            }
        }
        Some(failure) => {
            let error = &failure.error;
            tracing::debug!(controller = controller.name(), key = %item.key, %error, "reconcile failed; retrying");
            match failure.refusal {
                None => Completion::Failed {
                    revision: written.revision,
                },
                Some(refusal) => Completion::Refused {
                    revision: written
                        .revision
                        .max(tell_refusal(context, controllers, item, refusal).await),
                },
            }
        }
    }
}

/// Records an event about a refused write. Returns the revision of what was written, 0 if nothing was.
async fn tell_refusal(context: &LoopContext, controllers: &Controllers, item: &WorkItem, refusal: Refusal) -> i64 {
    let present = Context {
        now: context.now(),
        seed: context.seed(),
    };
    let controller = &controllers[item.controller];
    let (world, all, refused) = (context.world.clone(), controllers.clone(), item.clone());
    // It can cost as much as a reconcile.
    let tell = move |world: &World| {
        catch_panic(|| all[refused.controller].on_refusal(world, &refused.key, &refusal, &present))
    };
    let told = Group::of(&**controller)
        .thread()
        .compute(move || world.read(tell))
        .await
        .unwrap_or_else(|error| {
            tracing::error!(controller = controller.name(), key = %item.key, %error, "report of a refusal panicked");
            Outcome::default()
        });
    context.record_events(controller.name(), told.events);
    // If this write fails, too, the next attempt repeats it.
    carry_out(&context.registry, &context.permit(controller.name()), told.writes)
        .await
        .revision
}

/// Returns the time until `at`; zero if it has passed. Times beyond 584 years count as that far away.
fn duration_until(now: Time, at: Time) -> Duration {
    let nanos = |time: Time| i128::from(time.seconds) * 1_000_000_000 + i128::from(time.nanos);
    Duration::from_nanos(u64::try_from((nanos(at) - nanos(now)).max(0)).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use trireme_base::limits::RECONCILE_RETRY_INITIAL_MS;
    use trireme_kv::metrics::Page;

    use super::*;
    use crate::LeaderMetrics;

    /// Panics for the key `bad`.
    struct Faulty;

    impl Controller for Faulty {
        fn name(&self) -> &'static str {
            "faulty-controller"
        }

        fn keys_for(&self, _change: &Change, _world: &World, _keys: &mut BTreeSet<ObjectKey>) {}

        fn all_keys(&self, _world: &World) -> BTreeSet<ObjectKey> {
            BTreeSet::from([ObjectKey::new("default", "bad"), ObjectKey::new("default", "good")])
        }

        fn reconcile(&self, _world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
            assert_ne!(key.name, "bad");
            Outcome::default()
        }
    }

    #[test]
    fn a_panic_for_one_key_stops_no_other_key() {
        let (world, metrics, mut queue) = (World::new(), LeaderMetrics::default(), WorkQueue::default());
        let observer = QueueObserver::new(&metrics, std::iter::once(Faulty.name()));
        let context = Context {
            now: Time { seconds: 0, nanos: 0 },
            seed: 0,
        };
        for key in all_keys(&Faulty, &world) {
            queue.touch(WorkItem { controller: 0, key });
        }
        for (name, is_decided) in [("bad", false), ("good", true)] {
            let item = queue.take().unwrap();
            let outcome = reconcile_or_retry(&Faulty, &world, &item, &context, &mut queue, &observer);
            assert_eq!((item.key.name.as_str(), outcome.is_some()), (name, is_decided));
        }
        assert!(queue.take().is_none(), "the retry waits for its backoff");
        queue.fire_timers(Instant::now() + Duration::from_millis(RECONCILE_RETRY_INITIAL_MS));
        assert_eq!(queue.take().unwrap().key.name, "bad");
        let mut page = Page::default();
        metrics.collect_controllers(&mut page);
        let line = "controller_runtime_reconcile_panics_total{controller=\"faulty\"} 1";
        assert!(page.to_text().contains(line));
    }

    #[test]
    fn a_distant_time_is_not_due() {
        let until = |seconds| duration_until(Time { seconds: 100, nanos: 0 }, Time { seconds, nanos: 0 });
        assert_eq!((until(99), until(102)), (Duration::ZERO, Duration::from_secs(2)));
        assert_eq!(until(i64::MAX), Duration::from_nanos(u64::MAX));
        assert!(Instant::now().checked_add(until(i64::MAX)).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn only_slow_searches_for_keys_are_given_up() {
        let (mut searches, search) = (KeySearches::default(), || [ObjectKey::new("shop", "web")].into());
        for (time, expected) in [(SLOW_KEY_SEARCH / 2, (1, false)), (SLOW_KEY_SEARCH, (0, true))] {
            (0..10_000).for_each(|_| searches.count(time));
            assert_eq!((searches.run(search).len(), searches.has_skipped), expected);
        }
    }
}
