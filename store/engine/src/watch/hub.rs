//! Receives applied changes and notifies the watchers that they concern.
//!
//! Publishing only appends to the window. Notifying watchers costs more with more watchers, so a task of its own does
//! it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use trireme_kv::flow_control::Flow;
use trireme_kv::metrics::{Collect, Page};
use trireme_kv::shared_change::SharedChange;
use trireme_kv::topics::{TopicFilter, TopicTable};
use trireme_kv::watch_metrics::WatchMetrics;
use trireme_kv::{KvError, WatchRequest, Watcher};
use trireme_mvcc::machine::Applied;
use trireme_mvcc::types::{KeyRange, Revision};

use super::cursor::Cursor;
use super::notify::WatchNotify;
use super::ranges::{Group, Ranges};
use super::window::{Found, Window, WindowLimits};
use crate::engine::limits::{PROGRESS_PERIOD, WATCH_STEP_REVISIONS};
use crate::engine::{Engine, HistoryBudget};
use crate::faults::{self, Failpoint};

/// Distributes changes to the watchers of this server. See [the module](super).
#[derive(Debug)]
pub struct Hub {
    engine: Arc<Engine>,
    shared: Arc<Shared>,
    /// Latest revision that watchers can read.
    applied: watch::Sender<Revision>,
    running: AtomicBool,
    next_subscriber: AtomicU64,
}

/// State shared with the tasks of the hub.
#[derive(Debug)]
struct Shared {
    window: RwLock<Window>,
    subscriptions: Mutex<Subscriptions>,
    published: Notify,
    /// All watchers have been notified of changes up to this revision.
    notified_revision: watch::Sender<Revision>,
    /// Revision that idle watchers report as their progress.
    progress: watch::Sender<Revision>,
    closed: CancellationToken,
    metrics: WatchMetrics,
}

/// Maps key ranges and topics to their subscribers.
#[derive(Debug, Default)]
struct Subscriptions {
    ranges: Ranges<Arc<WatchNotify>>,
    topics: TopicTable<Arc<WatchNotify>>,
}

/// Subscription of one watcher, or of one [`WatchSet`](super::WatchSet). The owner removes each range that it has
/// added.
#[derive(Debug)]
pub(super) struct Subscriber {
    shared: Arc<Shared>,
    id: u64,
    notify: Arc<WatchNotify>,
}

impl Hub {
    /// Creates a hub at the current revision of `engine`.
    pub fn new(engine: Arc<Engine>) -> Arc<Self> {
        Self::with_limits(engine, WindowLimits::default())
    }

    pub(super) fn with_limits(engine: Arc<Engine>, limits: WindowLimits) -> Arc<Self> {
        let revision = engine.revision();
        let shared = Shared {
            window: RwLock::new(Window::new(limits, revision)),
            subscriptions: Mutex::default(),
            published: Notify::new(),
            notified_revision: watch::Sender::new(revision),
            progress: watch::Sender::new(revision),
            closed: CancellationToken::new(),
            metrics: WatchMetrics::default(),
        };
        Arc::new(Self {
            engine,
            shared: Arc::new(shared),
            applied: watch::Sender::new(revision),
            running: AtomicBool::new(false),
            next_subscriber: AtomicU64::new(0),
        })
    }

    /// Publishes an applied chunk. The state machine calls this after each chunk, in order.
    pub fn publish(&self, applied: &Applied) {
        if applied.changes.is_empty() {
            return;
        }
        {
            let mut window = self.shared.window.write().unwrap_or_else(PoisonError::into_inner);
            for change in &applied.changes {
                window.push(Arc::new(SharedChange::new(change.clone())));
            }
        }
        self.applied.send_replace(applied.revision);
        self.shared.published.notify_one();
    }

    /// Restarts from the current state of the engine, which was replaced by a snapshot. Watchers continue from its
    /// history.
    pub fn reset(&self) {
        let revision = self.engine.revision();
        self.shared
            .window
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .reset(revision);
        self.applied.send_replace(revision);
        self.shared.published.notify_one();
    }

    /// Ends all watches and waits with [`KvError::Stopped`].
    pub fn close(&self) {
        self.shared.closed.cancel();
        // Idle watchers wake up and see that the hub is closed.
        self.shared.subscriptions().all().for_each(|notify| notify.notify(0));
    }

    /// Latest revision that watchers can read.
    pub fn applied_revision(&self) -> Revision {
        *self.applied.borrow()
    }

    /// Waits until `revision` is applied. Fails with [`KvError::Stopped`] if the hub closes.
    pub async fn wait_applied(&self, revision: Revision) -> Result<(), KvError> {
        let mut applied = self.applied.subscribe();
        tokio::select! {
            biased;
            () = self.shared.closed.cancelled() => Err(stopped()),
            reached = applied.wait_for(|applied| *applied >= revision) => match reached {
                Ok(_) => Ok(()),
                Err(_) => Err(stopped()),
            },
        }
    }

    /// Starts a watch. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`KvError::Compacted`] if the start revision is compacted, [`KvError::Invalid`] if it is negative,
    /// [`KvError::Stopped`].
    pub fn watch(self: &Arc<Self>, request: WatchRequest) -> Result<Box<dyn Watcher>, KvError> {
        Ok(Box::new(self.cursor(request, None)?))
    }

    /// Starts a watch of one topic of a range. Other changes neither wake it nor appear in it.
    pub fn watch_topic(
        self: &Arc<Self>,
        request: WatchRequest,
        filter: TopicFilter,
    ) -> Result<Box<dyn Watcher>, KvError> {
        Ok(Box::new(self.cursor(request, Some(filter))?))
    }

    pub(super) fn cursor(
        self: &Arc<Self>,
        request: WatchRequest,
        filter: Option<TopicFilter>,
    ) -> Result<Cursor, KvError> {
        let WatchRequest { range, start_revision } = request;
        if self.shared.closed.is_cancelled() {
            return Err(stopped());
        }
        if start_revision < 0 {
            return Err(KvError::Invalid(format!(
                "a watch cannot start at revision {start_revision}"
            )));
        }
        let oldest = self.engine.compacted_revision();
        if start_revision > 0 && start_revision < oldest {
            return Err(KvError::Compacted {
                requested: start_revision,
                oldest,
            });
        }
        let subscriber = self.subscribe();
        let revision = subscriber.add(&range, filter.as_ref());
        let start = if start_revision == 0 {
            revision + 1
        } else {
            start_revision
        };
        Ok(Cursor::new(
            Arc::clone(self),
            range,
            filter,
            start,
            subscriber,
            self.shared.progress.subscribe(),
        ))
    }

    /// Creates a subscriber without ranges. Must be called within a tokio runtime.
    pub(super) fn subscribe(self: &Arc<Self>) -> Subscriber {
        self.start();
        Subscriber {
            shared: Arc::clone(&self.shared),
            id: self.next_subscriber.fetch_add(1, Ordering::Relaxed),
            notify: Arc::default(),
        }
    }

    pub(super) fn changes_from(&self, next: Revision, max: usize) -> Found {
        self.shared.changes_from(next, max)
    }

    /// Passes up to `max` changes to `look` while holding the window's lock. `look` must be short: it blocks
    /// publishing.
    pub(super) fn look_from<T>(
        &self,
        next: Revision,
        max: usize,
        look: impl FnOnce(&mut dyn Iterator<Item = &Arc<SharedChange>>) -> T,
    ) -> Found<T> {
        self.shared.look_from(next, max, look)
    }

    /// Reads about `bytes` of the history of a range. Returns the changes and the first revision after them.
    pub(super) async fn history(
        &self,
        flow: Flow,
        range: &KeyRange,
        start: Revision,
        end: Revision,
        bytes: usize,
    ) -> Result<(Vec<Arc<SharedChange>>, Revision), KvError> {
        self.shared.metrics.history_reads.add(1);
        // This wait has no timeout: a watch that gave up would have to start again.
        let _seat = self.engine.flow_control().acquire_slice_patiently(flow).await?;
        let budget = HistoryBudget {
            bytes,
            ..HistoryBudget::default()
        };
        let chunk = self.engine.read_history(range.clone(), start, end, budget).await?;
        faults::point(Failpoint::WatchCatchingUp);
        let changes = chunk
            .changes
            .into_iter()
            .map(|change| Arc::new(SharedChange::new(change)));
        Ok((changes.collect(), chunk.next_revision))
    }

    /// Returns true if a planted bug lets watches skip compacted revisions.
    pub(super) fn skips_what_is_compacted(&self) -> bool {
        self.engine.faults().skips_what_is_compacted()
    }

    /// Oldest revision that is not compacted.
    pub(super) fn oldest(&self) -> Revision {
        self.engine.compacted_revision()
    }

    /// All watchers have been notified of changes up to this revision.
    pub(super) fn notified_revision(&self) -> Revision {
        *self.shared.notified_revision.borrow()
    }

    /// Receives each new value of [`notified_revision`](Self::notified_revision).
    pub(super) fn notified_revision_updates(&self) -> watch::Receiver<Revision> {
        self.shared.notified_revision.subscribe()
    }

    /// Returns the watch metrics.
    pub fn metrics(&self) -> &WatchMetrics {
        &self.shared.metrics
    }

    /// Number of watchers that need the history on disk.
    pub(super) fn behind(&self) -> usize {
        let first = self
            .shared
            .window
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .first();
        let subscriptions = self.shared.subscriptions();
        let watchers = subscriptions.ranges.groups().flat_map(Group::counted);
        let watchers = watchers.chain(subscriptions.topics.subscribers().map(|notify| (notify, 1)));
        let behind = watchers.filter(|(notify, _)| notify.is_behind(first));
        behind.map(|(_, times)| times).sum()
    }

    pub(super) fn closed(&self) -> &CancellationToken {
        &self.shared.closed
    }

    /// Starts the tasks of the hub, on the first watch.
    fn start(&self) {
        if self.running.swap(true, Ordering::Relaxed) {
            return;
        }
        trireme_task::spawn(run(Arc::clone(&self.shared), notify_watchers));
        let applied = self.applied.subscribe();
        trireme_task::spawn(run(Arc::clone(&self.shared), move |shared| {
            publish_progress(shared, applied)
        }));
    }

    #[cfg(test)]
    pub(super) fn groups(&self) -> usize {
        self.shared.subscriptions().ranges.groups().count()
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.close();
    }
}

impl Shared {
    fn subscriptions(&self) -> MutexGuard<'_, Subscriptions> {
        self.subscriptions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn changes_from(&self, next: Revision, max: usize) -> Found {
        self.look_from(next, max, |changes| changes.cloned().collect())
    }

    fn look_from<T>(
        &self,
        next: Revision,
        max: usize,
        look: impl FnOnce(&mut dyn Iterator<Item = &Arc<SharedChange>>) -> T,
    ) -> Found<T> {
        let window = self.window.read().unwrap_or_else(PoisonError::into_inner);
        match window.from(next, max) {
            Found::Changes(mut changes) => Found::Changes(look(&mut changes)),
            Found::Nothing => Found::Nothing,
            Found::History(until) => Found::History(until),
        }
    }

    fn revision(&self) -> Revision {
        self.window.read().unwrap_or_else(PoisonError::into_inner).revision()
    }

    /// Notifies the watchers of changes after `done`. Returns the last revision covered; `None` if there is nothing
    /// new.
    fn notify_after(&self, done: Revision) -> Option<Revision> {
        let next = done + 1;
        match self.changes_from(next, WATCH_STEP_REVISIONS) {
            Found::Nothing => None,
            Found::Changes(changes) => {
                let mut subscriptions = self.subscriptions();
                let Subscriptions { ranges, topics } = &mut *subscriptions;
                ranges.begin_round();
                for change in &changes {
                    for (place, event) in change.events.iter().enumerate() {
                        ranges.for_each_new_match(&event.kv.key, |group| {
                            group.owners().for_each(|(_, notify)| notify.notify(change.revision));
                        });
                        topics.for_each_match(change, place, |notify| notify.notify(change.revision));
                    }
                }
                changes.last().map(|change| change.revision)
            }
            // The changes are no longer in memory, so every watcher must look.
            Found::History(until) => {
                self.subscriptions().all().for_each(|notify| notify.notify(next));
                Some(until)
            }
        }
    }
}

impl Subscriptions {
    /// Notification handles of all subscribers.
    fn all(&self) -> impl Iterator<Item = &Arc<WatchNotify>> {
        let of_ranges = self.ranges.groups().flat_map(Group::owners).map(|(_, notify)| notify);
        of_ranges.chain(self.topics.subscribers())
    }
}

impl Subscriber {
    /// Subscribes to a range, or to one topic of it. Notifications start after the returned revision.
    pub(super) fn add(&self, range: &KeyRange, filter: Option<&TopicFilter>) -> Revision {
        let notify = Arc::clone(&self.notify);
        {
            let mut subscriptions = self.shared.subscriptions();
            match filter {
                Some(filter) => subscriptions.topics.add(range, filter, self.id, notify),
                None => subscriptions.ranges.add(range, self.id, notify),
            }
        }
        self.shared.metrics.watchers.add(1);
        self.shared.revision()
    }

    pub(super) fn remove(&self, range: &KeyRange, filter: Option<&TopicFilter>) {
        {
            let mut subscriptions = self.shared.subscriptions();
            match filter {
                Some(filter) => subscriptions.topics.remove(range, filter, self.id),
                None => subscriptions.ranges.remove(range, self.id),
            }
        }
        self.shared.metrics.watchers.subtract(1);
    }

    /// Flow for reads of the history. Connections count up from 0, so they never share it.
    pub(super) fn flow(&self) -> Flow {
        Flow(u64::MAX - self.id)
    }

    pub(super) fn notify(&self) -> &WatchNotify {
        &self.notify
    }
}

/// Runs a task of the hub until the hub closes.
async fn run<F: Future<Output = ()>>(shared: Arc<Shared>, task: impl FnOnce(Arc<Shared>) -> F) {
    let closed = shared.closed.clone();
    tokio::select! {
        biased;
        () = closed.cancelled() => {}
        () = task(shared) => {}
    }
}

/// Notifies watchers after each publication.
async fn notify_watchers(shared: Arc<Shared>) {
    loop {
        let done = *shared.notified_revision.borrow();
        match shared.notify_after(done) {
            Some(done) => {
                shared.notified_revision.send_replace(done);
                tokio::task::yield_now().await;
            }
            None => shared.published.notified().await,
        }
    }
}

/// Publishes the progress, at most once per [`PROGRESS_PERIOD`].
async fn publish_progress(shared: Arc<Shared>, mut applied: watch::Receiver<Revision>) {
    while applied.changed().await.is_ok() {
        tokio::time::sleep(PROGRESS_PERIOD).await;
        shared.progress.send_replace(*applied.borrow_and_update());
    }
}

pub(super) fn stopped() -> KvError {
    KvError::Stopped("the store is shutting down".into())
}

impl Collect for Hub {
    fn collect(&self, page: &mut Page) {
        let WatchMetrics {
            watchers,
            queued_bytes,
            sent,
            encoded,
            history_reads,
        } = self.metrics();
        page.gauge_of("trireme_store_watchers", "Watchers that this server serves.", watchers);
        page.gauge(
            "trireme_store_watchers_behind",
            "Watchers that have fallen so far behind that they need the history on disk.",
            self.behind() as f64,
        );
        page.gauge_of(
            "trireme_store_watch_queued_bytes",
            "Events that are ready for clients of etcd's API which have not taken them yet.",
            queued_bytes,
        );
        page.counter(
            "trireme_store_watch_events_sent_total",
            "Events given to watchers, each as often as it was given.",
            sent,
        );
        page.counter(
            "trireme_store_watch_events_encoded_total",
            "Encodings of events for clients of etcd's API; one is shared by all who want it.",
            encoded,
        );
        page.counter(
            "trireme_store_watch_history_reads_total",
            "Reads of the history from disk for watchers that had fallen behind or begin in the past.",
            history_reads,
        );
    }
}
