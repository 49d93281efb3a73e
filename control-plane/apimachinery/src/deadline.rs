//! Ends computations whose cost users control.

use std::time::Duration;

/// Monotonic clock that the caller hands in.
pub type Clock = fn() -> Duration;

/// Time at which a computation must end. The default is never.
#[derive(Debug, Clone, Copy, Default)]
pub struct Deadline(Option<(Clock, Duration)>);

impl Deadline {
    /// Returns the deadline after a time from now. Without a clock, there is none.
    pub fn after(clock: Option<Clock>, time: Duration) -> Self {
        Self(clock.map(|clock| (clock, clock() + time)))
    }

    /// True from the deadline on. A result that is computed then may be incomplete.
    pub fn is_over(self) -> bool {
        self.0.is_some_and(|(clock, end)| clock() >= end)
    }
}
