//! Time for which a replica counts as up to date. It also ends while the process is paused or its machine is suspended.

use std::time::SystemTime;

use tokio::time::{Duration, Instant};

use crate::{Revision, limits};

/// Result of the last check that a replica is up to date.
#[derive(Debug, Clone, Copy)]
pub struct Freshness {
    since: Revision,
    until: Instant,
    /// Start of the check by the machine's clocks. The monotonic one stands still while the machine is suspended.
    checked_at: (std::time::Instant, SystemTime),
}

impl Freshness {
    /// Creates the result of a check that starts now.
    #[must_use]
    #[expect(
        clippy::disallowed_methods,
        reason = "a simulated clock would look like a suspension"
    )]
    pub fn lasting(duration: Duration) -> Self {
        Self {
            since: 0,
            until: Instant::now() + duration,
            checked_at: (std::time::Instant::now(), SystemTime::now()),
        }
    }

    /// Completes the check. The replica has caught up with `applied`, unless the previous result still holds.
    #[must_use]
    pub fn after(self, previous: Option<Self>, applied: Revision) -> Self {
        let since = previous.and_then(Self::since).unwrap_or(applied);
        Self { since, ..self }
    }

    /// Returns the revision with which the replica last caught up; `None` if the check is too old.
    #[must_use]
    pub fn since(self) -> Option<Revision> {
        (!self.left().is_zero() && !self.was_suspended()).then_some(self.since)
    }

    /// Returns the remaining time; zero after expiry.
    pub fn left(self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    /// Also returns true if the wall clock was set forward, until the next check.
    fn was_suspended(self) -> bool {
        let (monotonic, wall) = self.checked_at;
        wall.elapsed().unwrap_or_default() > monotonic.elapsed() + limits::SUSPENSION_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_secs(3);

    fn checked(previous: Option<Freshness>, applied: Revision) -> Freshness {
        Freshness::lasting(GRACE).after(previous, applied)
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_the_freshness_without_a_probe() {
        let freshness = checked(Some(checked(None, 5)), 6);
        assert_eq!(freshness.since(), Some(5));
        tokio::time::advance(GRACE).await;
        assert_eq!(freshness.since(), None);
        assert_eq!(checked(Some(freshness), 9).since(), Some(9));
    }

    #[tokio::test(start_paused = true)]
    async fn a_suspension_ends_the_freshness() {
        let mut freshness = checked(None, 5);
        freshness.checked_at.1 -= 10 * limits::SUSPENSION_MIN;
        assert_eq!(freshness.since(), None);
        assert_eq!(checked(Some(freshness), 9).since(), Some(9));
    }
}
