//! Records what the leader's loops did as `Event` objects.
//!
//! A repeated event increments the count of the stored one. Events above the rate limit are dropped, so that they never
//! delay other writes.

use std::{collections::BTreeMap, mem, sync::Arc};

use futures::future::join_all;
use tokio::{sync::mpsc, time::Instant};
use trireme_auth::Permit;
use trireme_base::{
    environment::Environment,
    limits::{
        LOOP_EVENT_MESSAGE_MAX_BYTES, LOOP_EVENTS_CONCURRENT, LOOP_EVENTS_QUEUED_MIN, RECENT_EVENTS_BYTES,
        RECENT_EVENTS_MAX,
    },
    status::ApiError,
};
use trireme_kv::Leadership;
use trireme_proto::api::{core::v1::Event, meta::v1::Time};
use trireme_registry::{Registry, admission::Decoded, new_event};
use trireme_world::controller::EventRecord;

/// Stores events in a task of its own, which ends when the recorder is dropped.
pub(super) struct EventRecorder {
    queue: mpsc::Sender<Queued>,
}

struct Queued {
    component: &'static str,
    event: EventRecord,
    at: Time,
}

/// Key by which repeated events are recognised.
type Sameness = (&'static str, EventRecord);

impl EventRecorder {
    /// Starts a recorder for one leadership.
    pub(super) fn start(
        registry: Arc<Registry>,
        environment: Environment,
        leadership: Leadership,
        per_second: u32,
    ) -> Self {
        let (queue, queued) = mpsc::channel(LOOP_EVENTS_QUEUED_MIN.max(per_second as usize));
        let mut store = EventStore {
            registry,
            environment,
            leadership,
            budget: Budget::new(per_second, Instant::now()),
            recent: BTreeMap::new(),
            older: BTreeMap::new(),
        };
        trireme_task::spawn(async move { store.run(queued).await });
        Self { queue }
    }

    /// Queues events. Events that do not fit are dropped.
    pub(super) fn record(&self, component: &'static str, events: Vec<EventRecord>, at: Time) {
        for mut event in events {
            let end = event.message.floor_char_boundary(LOOP_EVENT_MESSAGE_MAX_BYTES);
            event.message.truncate(end);
            event.message.shrink_to_fit();
            if self.queue.try_send(Queued { component, event, at }).is_err() {
                tracing::debug!("event queue full; dropped an event");
            }
        }
    }
}

struct EventStore {
    registry: Arc<Registry>,
    environment: Environment,
    leadership: Leadership,
    budget: Budget,
    /// Stored events that can be repeated.
    recent: BTreeMap<Sameness, Event>,
    /// Events before them. They are forgotten together.
    older: BTreeMap<Sameness, Event>,
}

impl EventStore {
    async fn run(&mut self, mut queued: mpsc::Receiver<Queued>) {
        let mut batch = Vec::new();
        while queued.recv_many(&mut batch, LOOP_EVENTS_CONCURRENT).await > 0 {
            let mut events: BTreeMap<Sameness, Event> = BTreeMap::new();
            for Queued { component, event, at } in batch.drain(..) {
                if !self.budget.take(Instant::now()) {
                    tracing::debug!(reason = event.reason, "event rate limit exceeded; dropped an event");
                    continue;
                }
                let identity = (component, event);
                let known = events.remove(&identity).or_else(|| self.recall(&identity));
                let mut event = known.unwrap_or_else(|| self.new_event(&identity, at));
                event.count = event.count.saturating_add(1);
                event.last_timestamp = Some(at);
                events.insert(identity, event);
            }
            let (registry, leadership) = (&self.registry, self.leadership);
            let storing = events.into_iter().map(|(identity, event)| async move {
                let permit = Permit::system(identity.0, Some(leadership));
                let stored = store(registry, &permit, event).await;
                let stored = stored.inspect_err(|error| tracing::debug!(%error, "an event was not stored"));
                Some((identity, stored.ok()??))
            });
            self.recent.extend(join_all(storing).await.into_iter().flatten());
            let bytes: usize = self.recent.keys().map(|(_, event)| event.message.len()).sum();
            if self.recent.len() > RECENT_EVENTS_MAX / 2 || bytes > RECENT_EVENTS_BYTES / 2 {
                self.older = mem::take(&mut self.recent);
            }
        }
    }

    fn recall(&mut self, identity: &Sameness) -> Option<Event> {
        self.recent.remove(identity).or_else(|| self.older.remove(identity))
    }

    fn new_event(&self, (component, record): &Sameness, at: Time) -> Event {
        new_event(component, record, at, u64::from_le_bytes(self.environment.bytes()))
    }
}

/// Creates an event, or updates one that was stored before.
async fn store(registry: &Registry, permit: &Permit, event: Event) -> Result<Option<Event>, ApiError> {
    let is_stored = event
        .metadata
        .as_ref()
        .is_some_and(|meta| !meta.resource_version.is_empty());
    let event = Decoded::internal(Box::new(event));
    let stored = if is_stored {
        registry.update(permit, event, false).await?.stored
    } else {
        registry.create(permit, event, false).await?
    };
    Ok(stored.decode()?.downcast_ref::<Event>().cloned())
}

/// Token bucket with a capacity of one second's events.
struct Budget {
    per_second: f64,
    tokens: f64,
    refilled_at: Instant,
}

impl Budget {
    fn new(per_second: u32, now: Instant) -> Self {
        Self {
            per_second: f64::from(per_second),
            tokens: f64::from(per_second),
            refilled_at: now,
        }
    }

    fn take(&mut self, now: Instant) -> bool {
        let gained = now.saturating_duration_since(self.refilled_at).as_secs_f64() * self.per_second;
        self.tokens = (self.tokens + gained).min(self.per_second);
        self.refilled_at = now;
        let granted = self.tokens >= 1.0;
        if granted {
            self.tokens -= 1.0;
        }
        granted
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_events_is_cut_off_and_time_fills_the_budget_again() {
        let mut budget = Budget::new(200, Instant::now());
        let mut granted = || (0..400).filter(|_| budget.take(Instant::now())).count();
        assert_eq!(granted(), 200);
        tokio::time::advance(Duration::from_millis(500)).await;
        assert_eq!(granted(), 100);
    }

    #[test]
    fn a_long_message_is_cut_off() {
        use trireme_kinds::object::ObjectKey;
        use trireme_world::controller::EventType;

        let (queue, mut queued) = mpsc::channel(1);
        let event = EventRecord {
            api_version: "v1".to_owned(),
            kind: "Pod".to_owned(),
            key: ObjectKey::new("default", "web"),
            uid: String::new(),
            event_type: EventType::Warning,
            reason: "Failed".to_owned(),
            message: "x".repeat(LOOP_EVENT_MESSAGE_MAX_BYTES + 1),
        };
        EventRecorder { queue }.record("test", vec![event], Time::default());
        let message = queued.try_recv().unwrap().event.message;
        assert_eq!(message.len(), LOOP_EVENT_MESSAGE_MAX_BYTES);
    }
}
