//! Measures how long this leader has been able to receive heartbeats.
//!
//! A node is judged by its silence during that time. Time in which the leader itself was stopped or suspended does not
//! count.

use std::sync::{Mutex, MutexGuard};

use tokio::time::Instant;
use trireme_base::limits::LISTENING_GAP;

/// Start of the time in which this leader received heartbeats without a gap.
#[derive(Debug)]
pub(super) struct Listening {
    state: Mutex<State>,
}

#[derive(Debug, Clone, Copy)]
struct State {
    since: Instant,
    last_look: Instant,
}

impl Listening {
    /// Starts the time at `now`.
    pub(super) fn begin(now: Instant) -> Self {
        let state = State {
            since: now,
            last_look: now,
        };
        Self {
            state: Mutex::new(state),
        }
    }

    /// Records that the leader processes heartbeats. After a gap, restarts the time and returns true.
    pub(super) fn look(&self, now: Instant) -> bool {
        let mut state = self.lock();
        let has_gap = now.saturating_duration_since(state.last_look) > LISTENING_GAP;
        if has_gap {
            state.since = now;
        }
        state.last_look = now;
        has_gap
    }

    /// Returns the start of the time.
    pub(super) fn since(&self) -> Instant {
        self.lock().since
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds the times")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_was_stopped_begins_again() {
        let start = Instant::now();
        let listening = Listening::begin(start);
        for (seconds, begins_again, since) in [(5, false, 0), (10, false, 0), (60, true, 60), (61, false, 60)] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(listening.look(now), begins_again, "at {seconds} s");
            assert_eq!(listening.since(), start + Duration::from_secs(since), "at {seconds} s");
        }
    }
}
