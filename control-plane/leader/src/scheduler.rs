//! Runs the scheduler on the leading server.
//!
//! A pass places many pods from one view of the world and writes all bindings together. The next pass starts when the
//! world contains them.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use trireme_base::{environment::clock, limits::SCHEDULING_PASS_PODS, trace::TimedSpan};
use trireme_kinds::facts::scheduling::SCHEDULER_NAME;
use trireme_registry::change_queue::ChangeReceiver;
use trireme_scheduler::{Options, Scheduler};
use trireme_world::controller::Outcome;

use super::{
    LoopContext, catch_panic,
    metrics::{PassSummary, SchedulingObserver},
    millis,
    writes::carry_out_all,
};

/// Pause after a pass of which a write failed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Pause after a panic outside the decision about a pod. The next pass probably panics, too.
const PANIC_PAUSE: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(super) async fn run(context: Arc<LoopContext>) {
    let start = Instant::now();
    // The scheduler reads the world in its first pass, and must learn of every change after that.
    let mut changes = context.world.subscribe();
    let mut scheduler = Scheduler::with_clock(clock);
    let mut observer = SchedulingObserver::new(&context.metrics, start);
    loop {
        if changes.has_lagged() {
            (changes, scheduler) = (context.world.subscribe(), Scheduler::with_clock(clock));
            observer = SchedulingObserver::new(&context.metrics, Instant::now());
        }
        for change in changes.drain() {
            scheduler.observe(&change);
            observer.observe(&change);
        }
        observer.set_queue_lengths(scheduler.queue_lengths());
        let now_ms = millis(start.elapsed());
        match scheduler.next_pass_ms() {
            Some(due_ms) if due_ms <= now_ms => {
                if run_pass(&context, &mut scheduler, &mut observer, &mut changes, now_ms)
                    .await
                    .is_none()
                {
                    return;
                }
            }
            due_ms => {
                let due = async {
                    match due_ms {
                        Some(due_ms) => tokio::time::sleep_until(start + Duration::from_millis(due_ms)).await,
                        None => std::future::pending().await,
                    }
                };
                tokio::select! {
                    change = changes.recv() => if let Some(change) = change {
                        scheduler.observe(&change);
                        observer.observe(&change);
                    },
                    () = due => {}
                }
            }
        }
    }
}

/// Runs one pass and waits until the world shows its writes. Returns `None` if this server stops.
async fn run_pass(
    context: &LoopContext,
    scheduler: &mut Scheduler,
    observer: &mut SchedulingObserver<'_>,
    changes: &mut ChangeReceiver,
    now_ms: u64,
) -> Option<()> {
    let began = Instant::now();
    let span = TimedSpan::scheduling_pass();
    let decided = span.span().in_scope(|| decide(context, scheduler, observer, now_ms));
    let (mut outcome, summary) = match decided {
        Ok(decided) => decided,
        Err(error) => {
            drop(span);
            if let Some(pod) = scheduler.restart_after_panic(now_ms) {
                tracing::error!(%pod, %error, "scheduler panicked; setting the pod aside");
                tokio::task::yield_now().await;
            } else {
                tracing::error!(%error, "scheduler panicked; retrying");
                tokio::time::sleep(PANIC_PAUSE).await;
            }
            return Some(());
        }
    };
    span.note_decision();
    span.set("writes", outcome.writes.len());
    if outcome.writes.is_empty() {
        observer.end_pass(summary, began.elapsed(), false);
        context.record_events(SCHEDULER_NAME, outcome.events);
        // A pass can end at its limit without a decision. Other tasks run before the next one.
        tokio::task::yield_now().await;
        return Some(());
    }
    let permit = context.permit(SCHEDULER_NAME);
    // A pass can have thousands of writes, so their own fields are not part of its span.
    let writing = carry_out_all(&context.registry, &permit, outcome.writes, outcome.outlasts_refusals);
    tokio::pin!(writing);
    // Writes can wait for seconds, and each queued change keeps an old version of its object.
    let written = loop {
        tokio::select! {
            biased;
            written = &mut writing => break written,
            Some(change) = changes.recv() => {
                scheduler.observe(&change);
                observer.observe(&change);
            }
        }
    };
    span.set("revision", written.revision);
    drop(span);
    observer.end_pass(summary, began.elapsed(), written.failure.is_some());
    context.metrics.observe_scheduler_writes(&written.timed);
    if written.failure.is_some() {
        scheduler.retry();
    }
    if !written.skipped.is_empty() {
        let events = &mut outcome.events;
        context
            .world
            .read(|world| scheduler.set_aside(world, &written.skipped, now_ms, events));
    }
    match written.failure {
        None => context.record_events(SCHEDULER_NAME, outcome.events),
        Some(failure) => {
            tracing::debug!(error = %failure.error, "a write of the scheduler failed; the next pass retries");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
    context.world.wait_for(written.revision).await.ok()
}

/// Runs a pass without its writes. The error is the message of a panic.
fn decide(
    context: &LoopContext,
    scheduler: &mut Scheduler,
    observer: &mut SchedulingObserver<'_>,
    now_ms: u64,
) -> Result<(Outcome, PassSummary), String> {
    let options = Options {
        limit: SCHEDULING_PASS_PODS,
        seed: context.seed(),
        now: context.now(),
    };
    context.world.read(|world| {
        catch_panic(|| {
            let began = Instant::now();
            let decisions = scheduler.pass(world, &options, now_ms);
            let summary = observer.summarize(world, &decisions, began.elapsed());
            (decisions.outcome(world, &options), summary)
        })
    })
}
