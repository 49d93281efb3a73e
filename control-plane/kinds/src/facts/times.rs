//! Arithmetic on timestamps.

use trireme_apimachinery::limits::CLOCK_DIFFERENCE_SECONDS;
use trireme_proto::api::meta::v1::Time;

/// Returns a sort key for a timestamp: seconds, then nanoseconds.
pub fn order(time: Time) -> (i64, i32) {
    (time.seconds, time.nanos)
}

/// True if `one` is later than `other`.
pub fn is_after(one: Time, other: Time) -> bool {
    order(one) > order(other)
}

/// Adds seconds to a time.
pub fn plus_seconds(time: Time, seconds: i64) -> Time {
    Time {
        seconds: time.seconds.saturating_add(seconds),
        nanos: time.nanos,
    }
}

/// Adds milliseconds to a time, rounded up to whole seconds so that a deadline is not met too early.
pub fn plus_millis(time: Time, millis: u64) -> Time {
    plus_seconds(time, i64::try_from(millis.div_ceil(1000)).unwrap_or(i64::MAX))
}

/// Returns the end of a period that began at `start`, or `None` if it has passed.
///
/// A `start` further in the future than clocks may differ was recorded before the clock was set back. Its age is
/// unknown, so the period counts as over. Otherwise everything that waits for it would wait longer by the size of the
/// step.
pub fn end_of(start: Time, seconds: i64, now: Time) -> Option<Time> {
    let is_from_the_future = seconds_between(now, start) > CLOCK_DIFFERENCE_SECONDS;
    Some(plus_seconds(start, seconds)).filter(|end| !is_from_the_future && is_after(*end, now))
}

/// Returns the seconds from `earlier` to `later`; negative if `later` comes first.
pub fn seconds_between(earlier: Time, later: Time) -> i64 {
    later.seconds.saturating_sub(earlier.seconds)
}

/// Returns the earlier of two deadlines.
pub fn earlier(first: Option<Time>, second: Option<Time>) -> Option<Time> {
    match (first, second) {
        (Some(first), Some(second)) => Some(if is_after(first, second) { second } else { first }),
        (one, other) => one.or(other),
    }
}

/// Returns the later of two deadlines.
pub fn later(first: Option<Time>, second: Option<Time>) -> Option<Time> {
    match (first, second) {
        (Some(first), Some(second)) => Some(if is_after(first, second) { first } else { second }),
        (one, other) => one.or(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;

    #[test]
    fn a_clock_that_went_back_ends_what_began_in_its_future() {
        for (start, now, expected) in [
            (100, 100, Some(at(110))),
            (100, 109, Some(at(110))),
            (100, 110, None),
            // Another server's clock is ahead.
            (100, 100 - CLOCK_DIFFERENCE_SECONDS, Some(at(110))),
            (100, 99 - CLOCK_DIFFERENCE_SECONDS, None),
        ] {
            assert_eq!(end_of(at(start), 10, at(now)), expected, "{start} {now}");
        }
    }
}
