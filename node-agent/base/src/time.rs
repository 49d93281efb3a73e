//! Wall clock and monotonic clock of the agent. Only this file reads them.
//!
//! A [`Moment`] is wall-clock time, for users. The wall clock can be changed at any time, so waits and durations use a
//! [`Tick`]. The pod machine receives [`Now`] as an argument.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Wall-clock time in nanoseconds since 1970, UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Moment(i64);

impl Moment {
    /// From nanoseconds since 1970.
    pub const fn from_nanos(nanos: i64) -> Self {
        Self(nanos)
    }

    /// From seconds since 1970.
    pub const fn from_seconds(seconds: i64) -> Self {
        Self(seconds.saturating_mul(NANOS_PER_SECOND))
    }

    /// Nanoseconds since 1970.
    pub const fn nanos(self) -> i64 {
        self.0
    }

    /// Whole seconds since 1970.
    pub const fn seconds(self) -> i64 {
        self.0.div_euclid(NANOS_PER_SECOND)
    }

    /// Returns true for zero, which means "never" in a runtime's responses.
    #[must_use]
    pub const fn is_unset(self) -> bool {
        self.0 == 0
    }

    /// Adds a duration. Saturates.
    pub fn plus(self, duration: Duration) -> Self {
        Self(
            self.0
                .saturating_add(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)),
        )
    }

    /// Returns the time since `earlier`, or zero if it is not earlier.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// Parses RFC 3339, such as the times of log lines.
    pub fn parse(text: &str) -> Option<Self> {
        let timestamp: jiff::Timestamp = text.parse().ok()?;
        i64::try_from(timestamp.as_nanosecond()).ok().map(Self)
    }
}

impl fmt::Display for Moment {
    /// Formats RFC 3339 in UTC with nine fractional digits, as in log files.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match jiff::Timestamp::from_nanosecond(i128::from(self.0)) {
            Ok(timestamp) => write!(formatter, "{timestamp:.9}"),
            Err(_) => write!(formatter, "{}ns", self.0),
        }
    }
}

/// Monotonic time in nanoseconds since boot. It is meaningless after a reboot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Tick(i64);

impl Tick {
    /// Adds a duration. Saturates.
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(nanos(duration)))
    }

    /// Subtracts a duration. Saturates.
    pub fn minus(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(duration)))
    }

    /// Returns the time since `earlier`, or zero if it is not earlier.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Current time of both clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// For users.
    pub wall: Moment,
    /// For waits and durations.
    pub tick: Tick,
}

impl Now {
    /// Reads both clocks. Only drivers call this, and pass the value on.
    pub fn read() -> Self {
        Self {
            wall: wall_now(),
            tick: tick_now(),
        }
    }

    /// Converts a runtime's wall-clock time to a tick. Call it once, as soon as the time is seen, and keep the result:
    /// it is exact if the clock was not changed in between.
    pub fn tick_of(self, moment: Moment) -> Tick {
        self.tick.minus(self.wall.since(moment))
    }
}

fn tick_now() -> Tick {
    // Read the uptime once; later values are measured with tokio's clock.
    static ANCHOR: LazyLock<(Instant, Duration)> = LazyLock::new(|| {
        let text = std::fs::read_to_string("/proc/uptime").unwrap_or_default();
        let seconds = text.split(' ').next().and_then(|word| word.parse().ok());
        let uptime = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        (Instant::now(), uptime.unwrap_or_default())
    });
    let (anchor, uptime) = *ANCHOR;
    Tick(nanos(uptime.saturating_add(anchor.elapsed())))
}

/// Returns the boot id of the machine.
pub fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id")
        .map_or_else(|_| "unknown".to_owned(), |id| id.trim().to_owned())
}

/// Reads the wall clock. Only drivers call this, and pass the value on.
pub fn wall_now() -> Moment {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Moment(i64::try_from(since_epoch.as_nanos()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_prints_and_parses_back() {
        let moment = Moment::from_nanos(1_700_000_000_120_000_000);
        assert_eq!(moment.to_string(), "2023-11-14T22:13:20.120000000Z");
        assert_eq!(Moment::parse(&moment.to_string()), Some(moment));
        assert_eq!(Moment::parse("yesterday"), None);
    }

    #[test]
    fn a_date_becomes_a_tick_that_outlasts_a_change_of_the_clock() {
        let now = Now {
            wall: Moment::from_seconds(10_000),
            tick: Tick::default().plus(Duration::from_secs(100)),
        };
        let before = now.tick_of(Moment::from_seconds(9_990));
        assert_eq!(now.tick.since(before), Duration::from_secs(10));
        // The clock was set back after this time.
        assert_eq!(now.tick_of(Moment::from_seconds(13_600)), now.tick);
        let earlier_boot = now.tick_of(Moment::from_seconds(9_000));
        assert_eq!(now.tick.since(earlier_boot), Duration::from_secs(1_000));
    }

    #[test]
    fn ticks_go_forward() {
        let first = Now::read();
        assert!(Now::read().tick >= first.tick);
    }

    #[test]
    fn arithmetic_saturates() {
        let early = Moment::from_seconds(5);
        let late = early.plus(Duration::from_secs(3));
        assert_eq!(late.since(early), Duration::from_secs(3));
        assert_eq!(early.since(late), Duration::ZERO);
        assert_eq!(
            Moment::from_nanos(i64::MAX).plus(Duration::from_secs(1)).nanos(),
            i64::MAX
        );
    }
}
