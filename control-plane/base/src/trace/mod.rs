//! Spans of API requests and of the leader's work, with their durations.
//!
//! A span collects its fields while the work proceeds, and logs them once when the work ends. The log filter enables the targets
//! `REQUEST` and `LEADER` at level `debug`. While they are off, which is the default, no field is computed.
//! Independently of the log, a sample of the same spans can be exported.

mod export;
mod parent;

use std::{fmt::Display, future::Future, sync::Arc, time::Duration};

use tokio::time::Instant;
use tracing::{Instrument, Level, Span, field};

pub use export::OpenSpan;
pub use export::{FinishedSpan, SpanQueue};
use parent::TraceParent;

tokio::task_local! {
    /// The sampled span that this task works for.
    static SAMPLED: Arc<OpenSpan>;
}

/// Log target of API requests: the access log.
pub(crate) const REQUEST: &str = trireme_kv::request_id::LOG_TARGET;
/// Log target of reconciles and scheduling passes.
pub(crate) const LEADER: &str = "trireme::leader";

/// A span that logs its fields and its duration when it is dropped.
pub struct TimedSpan {
    span: Span,
    start: Instant,
    is_request: bool,
    sampled: Option<Arc<OpenSpan>>,
}

impl TimedSpan {
    /// Starts the span of a request. Code that serves the request adds the empty fields with [`record`] and [`timed`].
    pub fn request(id: &str, method: &http::Method, path: &str, sampled: Option<Arc<OpenSpan>>) -> Self {
        if let Some(sampled) = &sampled {
            for (name, value) in [("id", id), ("method", method.as_str()), ("path", path)] {
                sampled.set(name, value.to_owned());
            }
        }
        let span = tracing::debug_span!(
            target: REQUEST,
            "request",
            id,
            %method,
            path,
            user = field::Empty,
            acts_as = field::Empty,
            verb = field::Empty,
            resource = field::Empty,
            object = field::Empty,
            priority_level = field::Empty,
            queue_ms = field::Empty,
            commit_ms = field::Empty,
            revision = field::Empty,
            code = field::Empty,
            grpc_status = field::Empty,
            duration_ms = field::Empty,
        );
        Self::start(span, true, sampled)
    }

    /// Starts the span of one reconcile of an object.
    pub fn reconcile(controller: &str, key: &dyn Display) -> Self {
        let span = tracing::debug_span!(
            target: LEADER,
            "reconcile",
            controller,
            %key,
            writes = field::Empty,
            commit_ms = field::Empty,
            revision = field::Empty,
            duration_ms = field::Empty,
        );
        let sampled = OpenSpan::start("reconcile", || None);
        if let Some(sampled) = &sampled {
            sampled.set("controller", controller.to_owned());
            sampled.set("key", key.to_string());
        }
        Self::start(span, false, sampled)
    }

    /// Starts the span of a pass of the scheduler.
    pub fn scheduling_pass() -> Self {
        let span = tracing::debug_span!(
            target: LEADER,
            "scheduling_pass",
            decision_ms = field::Empty,
            writes = field::Empty,
            revision = field::Empty,
            duration_ms = field::Empty,
        );
        Self::start(span, false, OpenSpan::start("scheduling_pass", || None))
    }

    fn start(span: Span, is_request: bool, sampled: Option<Arc<OpenSpan>>) -> Self {
        Self {
            span,
            start: Instant::now(),
            is_request,
            sampled,
        }
    }

    /// Sets the field with the time until now, before the decisions are written.
    pub fn note_decision(&self) {
        if !self.span.is_disabled() {
            self.span.record("decision_ms", milliseconds(self.start.elapsed()));
        }
    }

    /// Sets a field.
    pub fn set<T: tracing::Value + Display + Copy>(&self, name: &'static str, value: T) {
        self.span.record(name, value);
        if let Some(sampled) = &self.sampled {
            sampled.set(name, value.to_string());
        }
    }

    /// Runs `work` in the span, so that [`record`] and [`timed`] add to it.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let work = work.instrument(self.span.clone());
        match &self.sampled {
            Some(sampled) => SAMPLED.scope(sampled.clone(), work).await,
            None => work.await,
        }
    }

    /// Returns the span, to run work in it.
    pub fn span(&self) -> &Span {
        &self.span
    }
}

impl Drop for TimedSpan {
    fn drop(&mut self) {
        if let Some(sampled) = &self.sampled {
            sampled.finish();
        }
        if self.span.is_disabled() {
            return;
        }
        self.span.record("duration_ms", milliseconds(self.start.elapsed()));
        let _entered = self.span.enter();
        if self.is_request {
            tracing::debug!(target: REQUEST, "request served");
        } else {
            tracing::debug!(target: LEADER, "done");
        }
    }
}

/// Returns true if the log filter lets requests be traced.
pub fn are_requests_traced() -> bool {
    tracing::enabled!(target: REQUEST, Level::DEBUG)
}

/// Decides whether a request may be exported, by the sampling rate and by its header `traceparent`.
pub fn sample_request(headers: &http::HeaderMap) -> Option<Arc<OpenSpan>> {
    OpenSpan::start("request", || TraceParent::of(headers))
}

/// Follows the header `traceparent` of the current request if its caller is trusted. Otherwise any client could flood the collector.
pub fn follow_parent_if(is_trusted: impl FnOnce() -> bool) {
    if let Some(sampled) = sampled().filter(|_| is_trusted()) {
        sampled.trust_parent();
    }
}

fn sampled() -> Option<Arc<OpenSpan>> {
    SAMPLED.try_with(Arc::clone).ok()
}

/// Sets a field of the current span. Without tracing, `value` is not called.
pub fn record<T: Display>(name: &'static str, value: impl FnOnce() -> T) {
    let sampled = sampled();
    if sampled.is_none() && !is_on() {
        return;
    }
    let value = value();
    Span::current().record(name, field::display(&value));
    if let Some(sampled) = sampled {
        sampled.set(name, value.to_string());
    }
}

/// Runs `work`, and sets a field of the current span to its duration in milliseconds. In an export, the work is a span of its own.
pub async fn timed<T>(name: &'static str, work: impl Future<Output = T>) -> T {
    let sampled = sampled().map(|sampled| (sampled.now(), sampled));
    let start = is_on().then(Instant::now);
    let outcome = work.await;
    if let Some(start) = start {
        Span::current().record(name, milliseconds(start.elapsed()));
    }
    if let Some((start, sampled)) = sampled {
        sampled.add_step(name.trim_end_matches("_ms"), start);
    }
    outcome
}

fn is_on() -> bool {
    are_requests_traced() || tracing::enabled!(target: LEADER, Level::DEBUG)
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1e3
}
