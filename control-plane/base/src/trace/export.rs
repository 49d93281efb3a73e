//! Samples spans and queues them for export. The program sends them to an OpenTelemetry collector.
//!
//! Work never waits for the collector: a full queue drops spans.

use std::sync::{
    Arc, Mutex, MutexGuard, OnceLock, PoisonError,
    atomic::{AtomicU64, Ordering},
};

use jiff::Timestamp;
use tokio::sync::mpsc;

use super::TraceParent;
use crate::{environment::Environment, limits};

/// Unit of the sampling rate.
const MILLION: u64 = 1_000_000;

/// Like the log, there is one for the process.
static SAMPLER: OnceLock<Arc<Sampler>> = OnceLock::new();

/// A span that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinishedSpan {
    /// Id of the trace.
    pub trace_id: [u8; 16],
    /// Id of the span.
    pub span_id: [u8; 8],
    /// Id of the enclosing span, if there is one.
    pub parent_id: Option<[u8; 8]>,
    /// Type of the work: `request`, `reconcile`, `scheduling_pass`, `queue` or `commit`.
    pub name: &'static str,
    /// Time of the start.
    pub start: Timestamp,
    /// Time of the end.
    pub end: Timestamp,
    /// Fields, with the names that they have in the log.
    pub fields: Vec<(&'static str, String)>,
}

/// Receives the sampled spans.
#[derive(Debug)]
pub struct SpanQueue {
    spans: mpsc::Receiver<FinishedSpan>,
    dropped: Arc<AtomicU64>,
}

impl SpanQueue {
    /// Starts to sample `per_million` of a million spans. Returns `None` if this process samples already.
    #[must_use]
    pub fn install(per_million: u32) -> Option<Self> {
        let (sampler, queue) = Sampler::new(per_million, Environment::system());
        SAMPLER.set(sampler).ok().map(|()| queue)
    }

    /// Waits for a span, and returns it with those that wait behind it, at most `count` in all.
    pub async fn next_batch(&mut self, count: usize) -> Vec<FinishedSpan> {
        let mut batch = Vec::new();
        self.spans.recv_many(&mut batch, count).await;
        batch
    }

    /// Returns the number of spans that found the queue full since the last call.
    #[must_use]
    pub fn take_dropped(&self) -> u64 {
        self.dropped.swap(0, Ordering::Relaxed)
    }
}

struct Sampler {
    per_million: u64,
    environment: Environment,
    spans: mpsc::Sender<FinishedSpan>,
    dropped: Arc<AtomicU64>,
}

impl Sampler {
    fn new(per_million: u32, environment: Environment) -> (Arc<Self>, SpanQueue) {
        let (sender, spans) = mpsc::channel(limits::TRACE_QUEUE_SPANS);
        let dropped = Arc::new(AtomicU64::new(0));
        let sampler = Self {
            per_million: u64::from(per_million),
            environment,
            spans: sender,
            dropped: dropped.clone(),
        };
        (Arc::new(sampler), SpanQueue { spans, dropped })
    }

    fn open(self: &Arc<Self>, name: &'static str, parent: Option<TraceParent>) -> Option<Arc<OpenSpan>> {
        let is_drawn = self.environment.seed() % MILLION < self.per_million;
        (is_drawn || parent.is_some_and(|parent| parent.is_sampled)).then(|| {
            Arc::new(OpenSpan {
                sampler: self.clone(),
                name,
                start: self.environment.timestamp(),
                is_drawn,
                parent,
                state: Mutex::default(),
            })
        })
    }

    fn send(&self, span: FinishedSpan) {
        if self.spans.try_send(span).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// A span that may be exported when it ends.
pub struct OpenSpan {
    sampler: Arc<Sampler>,
    name: &'static str,
    start: Timestamp,
    /// True if the sampling rate chose it.
    is_drawn: bool,
    parent: Option<TraceParent>,
    state: Mutex<Collected>,
}

#[derive(Default)]
struct Collected {
    /// True if the caller may choose the trace, and whether it is recorded.
    is_parent_trusted: bool,
    fields: Vec<(&'static str, String)>,
    /// Names, starts and ends of the spans within this one.
    steps: Vec<(&'static str, Timestamp, Timestamp)>,
}

impl OpenSpan {
    /// Starts a span. Returns `None` if it will certainly not be exported.
    pub(super) fn start(name: &'static str, parent: impl FnOnce() -> Option<TraceParent>) -> Option<Arc<Self>> {
        SAMPLER.get()?.open(name, parent())
    }

    fn state(&self) -> MutexGuard<'_, Collected> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn now(&self) -> Timestamp {
        self.sampler.environment.timestamp()
    }

    pub(super) fn trust_parent(&self) {
        self.state().is_parent_trusted = true;
    }

    pub(super) fn set(&self, name: &'static str, mut value: String) {
        value.truncate(value.floor_char_boundary(limits::TRACE_FIELD_MAX_BYTES));
        let mut state = self.state();
        state.fields.retain(|(other, _)| *other != name);
        state.fields.push((name, value));
    }

    /// Adds a span within this one, which ends now.
    pub(super) fn add_step(&self, name: &'static str, start: Timestamp) {
        let mut state = self.state();
        if state.steps.len() < limits::TRACE_STEPS_MAX {
            state.steps.push((name, start, self.now()));
        }
    }

    /// Ends the span, and queues it if it is sampled.
    pub(super) fn finish(&self) {
        let state = std::mem::take(&mut *self.state());
        let parent = self.parent.filter(|_| state.is_parent_trusted);
        if !parent.map_or(self.is_drawn, |parent| parent.is_sampled) {
            return;
        }
        let random = &self.sampler.environment;
        let trace_id = parent.map_or_else(|| random.bytes(), |parent| parent.trace_id);
        let span_id = random.bytes();
        self.sampler.send(FinishedSpan {
            trace_id,
            span_id,
            parent_id: parent.map(|parent| parent.span_id),
            name: self.name,
            start: self.start,
            end: self.now(),
            fields: state.fields,
        });
        for (name, start, end) in state.steps {
            self.sampler.send(FinishedSpan {
                trace_id,
                span_id: random.bytes(),
                parent_id: Some(span_id),
                name,
                start,
                end,
                fields: Vec::new(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::testing::manual;

    const ALL: u32 = 1_000_000;

    fn drain(queue: &mut SpanQueue) -> Vec<FinishedSpan> {
        std::iter::from_fn(|| queue.spans.try_recv().ok()).collect()
    }

    #[test]
    fn only_trusted_callers_choose_the_trace() {
        // The last column tells if the span is exported, and then if it is in the caller's trace.
        for (per_million, is_sampled, is_trusted, expected) in [
            (0, true, true, Some(true)),
            (0, true, false, None),
            (0, false, true, None),
            (ALL, true, false, Some(false)),
            (ALL, false, false, Some(false)),
            (ALL, false, true, None),
        ] {
            let (sampler, mut queue) = Sampler::new(per_million, manual().1);
            let parent = TraceParent {
                trace_id: [1; 16],
                span_id: [2; 8],
                is_sampled,
            };
            if let Some(span) = sampler.open("request", Some(parent)) {
                if is_trusted {
                    span.trust_parent();
                }
                span.finish();
            }
            let found = drain(&mut queue).pop().map(|span| span.trace_id == parent.trace_id);
            assert_eq!(found, expected, "{per_million} {is_sampled} {is_trusted}");
        }
    }

    #[test]
    fn fields_steps_and_the_queue_are_limited() {
        let (sampler, mut queue) = Sampler::new(ALL, manual().1);
        let span = sampler.open("request", None).expect("sampled");
        span.set("path", "é".repeat(limits::TRACE_FIELD_MAX_BYTES));
        for _ in 0..=limits::TRACE_STEPS_MAX {
            span.add_step("commit", span.now());
        }
        span.finish();
        let spans = drain(&mut queue);
        assert_eq!(spans.len(), 1 + limits::TRACE_STEPS_MAX);
        assert_eq!(spans[0].fields[0].1.len(), limits::TRACE_FIELD_MAX_BYTES);
        assert_eq!(spans[1].parent_id, Some(spans[0].span_id));

        for _ in 0..limits::TRACE_QUEUE_SPANS + 3 {
            sampler.open("request", None).expect("sampled").finish();
        }
        assert_eq!((queue.take_dropped(), queue.take_dropped()), (3, 0));
    }
}
