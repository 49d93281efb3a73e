//! Delays new pods of an owner whose pods fail at once.
//!
//! It keeps no state. The number of rounds follows from the failed pods.

use std::collections::BTreeSet;

use trireme_apimachinery::limits::{FAILED_POD_BACKOFF_SECONDS, FAILED_POD_MEMORY_SECONDS, SHORT_LIFE_SECONDS};
use trireme_kinds::{
    facts::{pods, times},
    kind::metadata_of,
};
use trireme_proto::api::{core::v1::Pod, meta::v1::Time};

/// Returns the time before which no pods may be created, or `None` for no delay.
pub(super) fn wait_until(failed: &[&Pod], now: Time) -> Option<Time> {
    let mut rounds = BTreeSet::new();
    let mut last = None;
    for pod in failed {
        let Some(created) = metadata_of(*pod).creation_timestamp else {
            continue;
        };
        let life_seconds = pods::life_seconds(pod);
        let is_remembered = times::end_of(created, FAILED_POD_MEMORY_SECONDS, now).is_some();
        if is_remembered && life_seconds < SHORT_LIFE_SECONDS {
            // All pods of one pass count as one round.
            rounds.insert(times::order(created));
            last = times::later(last, pods::ended_at(pod));
        }
    }
    let exponent = u32::try_from(rounds.len())
        .unwrap_or(u32::MAX)
        .saturating_sub(1)
        .min(16);
    let delay = (1_i64 << exponent).min(FAILED_POD_BACKOFF_SECONDS);
    times::end_of(last?, delay, now)
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{at, mk_pod};
    use trireme_proto::api::core::v1::{ContainerState, ContainerStateTerminated, ContainerStatus};

    use super::*;

    /// Makes a pod that was created at `created` and ran for `ran` seconds, on a node whose clock differs by `skew`.
    fn failed(created: i64, ran: i64, skew: i64) -> Pod {
        let mut pod = mk_pod("default", "web");
        pod.metadata.get_or_insert_default().creation_timestamp = Some(at(created));
        let terminated = ContainerStateTerminated {
            finished_at: Some(at(created + skew + ran)),
            ..ContainerStateTerminated::default()
        };
        let state = ContainerState {
            terminated: Some(terminated),
            ..ContainerState::default()
        };
        let status = pod.status.get_or_insert_default();
        status.phase = "Failed".into();
        status.start_time = Some(at(created + skew));
        status.container_statuses = vec![ContainerStatus {
            state: Some(state),
            ..ContainerStatus::default()
        }];
        pod
    }

    #[test]
    fn the_nodes_clock_does_not_matter() {
        for skew in [-500, 0, 500] {
            let pods = [failed(9_000, 1, skew), failed(9_010, 2, skew), failed(9_020, 3, skew)];
            let pods: Vec<&Pod> = pods.iter().collect();
            assert_eq!(wait_until(&pods, at(9_024)), Some(at(9_027)), "{skew}");
            assert_eq!(wait_until(&pods, at(9_027)), None, "{skew}");
            assert_eq!(wait_until(&[&failed(9_000, 60, skew)], at(9_060)), None, "{skew}");
        }
    }

    #[test]
    fn pods_from_before_the_clock_went_back_hold_nothing_up() {
        let (before, after) = (failed(9_500, 1, 0), failed(9_000, 1, 0));
        assert_eq!(wait_until(&[&before], at(9_001)), None);
        assert_eq!(wait_until(&[&before, &after], at(9_001)), Some(at(9_002)));
    }
}
