//! Delays the replacements of failed pods.
//!
//! It keeps no state. The delay follows from the stored pods, or from the failures that the last pod of an index carries
//! in its annotations.

use trireme_apimachinery::limits::{JOB_BACKOFF_MAX_SECONDS, JOB_BACKOFF_SECONDS};
use trireme_kinds::facts::{jobs, owners, pods, times};
use trireme_proto::api::{core::v1::Pod, meta::v1::Time};

use super::state::State;

/// Returns the time before which no pods may be created, or `None` for no delay. The failures since the last success
/// count. Deleted pods are replaced at once.
pub(super) fn of_job(state: &State<'_>, now: Time) -> Option<Time> {
    let ended = |wanted: fn(&Pod) -> bool| {
        let pods = state.pods.iter().map(|pod| pod.pod).filter(move |pod| wanted(pod));
        pods.filter_map(pods::ended_at)
    };
    let last_success = ended(|pod| pods::status(pod).phase == "Succeeded").max_by_key(|time| times::order(*time));
    let failures = ended(|pod| pods::is_failed(pod) && !owners::is_terminating(pod))
        .filter(|failure| last_success.is_none_or(|success| times::is_after(*failure, success)));
    let (count, last) = failures.fold((0, None), |(count, last), time| {
        (count + 1, times::later(last, Some(time)))
    });
    end_of_delay(count, last?, now)
}

/// Does the same for one index, whose last pod failed.
pub(super) fn of_index(last: &Pod, now: Time) -> Option<Time> {
    end_of_delay(failures_before(last) + 1, pods::ended_at(last)?, now)
}

/// Returns how many pods of the same index failed before this one.
pub(super) fn failures_before(pod: &Pod) -> i32 {
    let ignored = jobs::number_in(pod, jobs::INDEX_IGNORED_FAILURES).unwrap_or(0);
    counted_failures_before(pod).saturating_add(ignored)
}

/// Returns how many of these failures count against the limit of the index.
pub(super) fn counted_failures_before(pod: &Pod) -> i32 {
    jobs::number_in(pod, jobs::INDEX_FAILURES).unwrap_or(0)
}

fn end_of_delay(failures: i32, last: Time, now: Time) -> Option<Time> {
    let doublings = u32::try_from(failures - 1).ok()?.min(16);
    let delay = (JOB_BACKOFF_SECONDS << doublings).min(JOB_BACKOFF_MAX_SECONDS);
    times::end_of(last, delay, now)
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::at;

    use super::*;

    #[test]
    fn delays_double_up_to_the_limit() {
        let delays = [(0, 0), (1, 10), (2, 20), (6, 320), (7, 600), (1_000_000, 600)];
        for (failures, seconds) in delays {
            let expected = (seconds > 0).then(|| at(seconds));
            assert_eq!(end_of_delay(failures, at(0), at(0)), expected, "{failures} failures");
        }
        assert_eq!(end_of_delay(3, at(0), at(40)), None);
    }
}
