//! Ends the pods before the machine is switched off, or before the agent ends if it was told to take its pods along.

use super::{Driver, Event};
use crate::agent::logind::{self, Announcements, ShutdownLock};
use crate::shutdown::{self, RunningPod, ShutdownGrace, Step};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use trireme_node_base::limits;
use trireme_node_base::resources::is_critical;
use trireme_pod::journal::EndedByNode;

/// Reason of pods that end with the machine, as the kubelet writes it.
const REASON: &str = "Terminated";
const MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";

/// Rules for ending pods with the machine.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::agent) struct EndPolicy {
    pub(in crate::agent) grace: ShutdownGrace,
    /// SIGTERM ends the pods, too.
    pub(in crate::agent) on_signal: bool,
}

/// State of the end.
#[derive(Debug, Default)]
pub(super) struct Ending {
    pub(super) policy: EndPolicy,
    began_at: Option<Instant>,
    /// The agent ends afterwards.
    is_signalled: bool,
    /// Delays the machine until the pods have ended.
    lock: Option<ShutdownLock>,
}

impl Ending {
    pub(super) fn new(policy: EndPolicy) -> Self {
        Self {
            policy,
            ..Self::default()
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.began_at.is_some()
    }

    /// Takes back the end, unless the agent itself was told to stop. Returns true if it has done so.
    fn cancel(&mut self) -> bool {
        !self.is_signalled && self.began_at.take().is_some()
    }

    pub(super) fn is_signalled(&self) -> bool {
        self.is_signalled
    }
}

impl Driver {
    /// Listens for the machine's shutdown, if pods have time for theirs.
    pub(super) fn watch_machine(&mut self) {
        let delay = self.ending.policy.grace.total;
        if delay.is_zero() || !logind::is_available() {
            return;
        }
        let events = self.own_events.clone();
        self.tasks.spawn(trireme_task::boxed(async move {
            take_lock(delay, &events).await;
            loop {
                let Err(error) = follow_machine(delay, &events).await;
                tracing::warn!(%error, "cannot listen for the machine's shutdown");
                tokio::time::sleep(limits::SHUTDOWN_RETRY_DELAY).await;
            }
        }));
    }

    pub(super) fn hold_machine(&mut self, lock: ShutdownLock) {
        self.ending.lock = Some(lock);
    }

    /// Handles SIGTERM. Returns true if the agent ends at once and leaves its pods running.
    pub(super) fn on_signal(&mut self) -> bool {
        self.ending.is_signalled = true;
        if !self.ending.policy.on_signal && !self.ending.has_begun() {
            return true;
        }
        self.begin_end();
        false
    }

    /// Begins to end all pods. From now on the node takes no new ones.
    pub(super) fn begin_end(&mut self) {
        if !self.ending.has_begun() {
            tracing::info!("ending all pods of this node");
            self.ending.began_at = Some(Instant::now());
            self.set_health(false, String::new());
        }
    }

    /// Takes pods again after a cancelled shutdown. Ended pods stay ended, but static ones start afresh.
    pub(super) fn cancel_end(&mut self) {
        if !self.ending.cancel() {
            return;
        }
        tracing::info!("the machine's shutdown was cancelled");
        for state in self.pods.values_mut() {
            if state.observed.journal.is_static && state.observed.ended_by_node.is_some() {
                (state.is_assigned, state.is_retiring, state.is_dirty) = (false, true, true);
            }
        }
        // The next list sets the node's health.
        self.list_at = Instant::now();
    }

    /// Takes the next step of the end. Returns true when the agent can end, too.
    pub(super) fn advance_end(&mut self) -> bool {
        let Some(began_at) = self.ending.began_at else {
            return false;
        };
        let running = self
            .pods
            .iter()
            .filter(|(_, state)| state.delays_shutdown() || state.observed.journal.holds_volumes);
        let running = running.map(|(uid, state)| RunningPod {
            uid: uid.clone(),
            is_critical: state.pod.as_deref().is_some_and(is_critical),
            is_ending: state.is_ending() || state.observed.ended_by_node.is_some(),
            is_unmounting: !state.delays_shutdown(),
        });
        let running: Vec<RunningPod> = running.collect();
        let elapsed = began_at.elapsed();
        match shutdown::next(&running, elapsed, self.ending.policy.grace) {
            Step::End(uids, grace) => {
                let seconds = i64::try_from(grace.as_secs()).unwrap_or(i64::MAX);
                for uid in uids {
                    let ended = EndedByNode {
                        reason: REASON.to_owned(),
                        message: MESSAGE.to_owned(),
                        grace_seconds: Some(seconds),
                        is_own_fault: false,
                    };
                    self.end_by_node(&uid, ended);
                }
                false
            }
            Step::Wait => false,
            Step::Done => {
                // The cluster replaces the pods when it knows that they have ended.
                let limit = self.ending.policy.grace.total + limits::LAST_REPORT_TIMEOUT;
                let is_told = self.reporter.is_idle() || elapsed >= limit;
                if is_told {
                    self.ending.lock = None;
                }
                is_told && self.ending.is_signalled
            }
        }
    }
}

async fn take_lock(delay: Duration, events: &mpsc::Sender<Event>) {
    match ShutdownLock::take(delay).await {
        Ok(lock) => drop(events.send(Event::Locked(lock)).await),
        Err(error) => tracing::warn!(%error, "cannot delay the machine's shutdown until pods have ended"),
    }
}

/// Passes logind's signals on. After a cancelled shutdown, the next one needs a new lock.
async fn follow_machine(delay: Duration, events: &mpsc::Sender<Event>) -> std::io::Result<Infallible> {
    let mut announcements = Announcements::listen()?;
    loop {
        if announcements.next().await? {
            let _ = events.send(Event::MachineEnds).await;
        } else {
            let _ = events.send(Event::MachineStays).await;
            take_lock(delay, events).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancelled_shutdown_does_not_take_back_a_signal() {
        for is_signalled in [false, true] {
            let mut ending = Ending {
                began_at: Some(Instant::now()),
                is_signalled,
                ..Ending::default()
            };
            assert_eq!(ending.cancel(), !is_signalled);
            assert_eq!(ending.has_begun(), is_signalled);
        }
    }
}
