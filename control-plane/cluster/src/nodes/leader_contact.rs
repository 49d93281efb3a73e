//! Tracks whether heartbeats reach the leader. If they do not, connected nodes must switch to another server.

use tokio::{sync::watch, time::Instant};
use trireme_base::limits::HEARTBEAT_FORWARD_PATIENCE;

/// State of the contact with the leader. Forwarding sets it; the nodes' streams read it.
#[derive(Debug, Default)]
pub struct LeaderContact {
    is_lost: watch::Sender<bool>,
}

/// Derives the state from the results of forwarding.
#[derive(Debug, Default)]
pub(super) struct ContactJudge {
    failing_since: Option<Instant>,
}

impl LeaderContact {
    /// Returns when heartbeats no longer reach the leader.
    pub async fn lost(&self) {
        let mut is_lost = self.is_lost.subscribe();
        // The sender lives as long as `self`.
        let _ = is_lost.wait_for(|is_lost| *is_lost).await;
    }

    /// True while heartbeats do not reach the leader.
    pub fn is_lost(&self) -> bool {
        *self.is_lost.borrow()
    }

    /// Sets the state. Wakes the nodes' streams only if it changes.
    pub fn set_lost(&self, now_lost: bool) {
        // Each notification wakes the streams of all nodes.
        let replace = |is_lost: &mut bool| std::mem::replace(is_lost, now_lost) != now_lost;
        if self.is_lost.send_if_modified(replace) {
            tracing::info!(lost = now_lost, "forwarding of heartbeats to the leader changed state");
        }
    }
}

impl ContactJudge {
    /// Records the result of an attempt that began at `start`. Returns true if the contact is lost.
    pub(super) fn is_lost(&mut self, reached: bool, start: Instant, now: Instant) -> bool {
        if reached {
            self.failing_since = None;
            return false;
        }
        let since = *self.failing_since.get_or_insert(start);
        now.saturating_duration_since(since) >= HEARTBEAT_FORWARD_PATIENCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_short_election_is_no_loss() {
        let mut judge = ContactJudge::default();
        let (first, patience) = (Instant::now(), HEARTBEAT_FORWARD_PATIENCE);
        let mut attempt = |reached, at| judge.is_lost(reached, at, at);
        assert!(!attempt(false, first));
        assert!(!attempt(false, first + patience / 2));
        assert!(!attempt(true, first + patience));
        assert!(!attempt(false, first + patience), "counted anew");
        assert!(attempt(false, first + patience * 2));
    }

    #[tokio::test]
    async fn streams_learn_of_a_loss() {
        let contact = LeaderContact::default();
        let stream = contact.is_lost.subscribe();
        contact.set_lost(false);
        assert!(!stream.has_changed().unwrap(), "nothing is new");
        contact.set_lost(true);
        contact.lost().await;
    }
}
