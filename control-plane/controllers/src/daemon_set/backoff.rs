//! Delays the replacement of daemon pods that fail again and again on one node.
//!
//! Each replacement carries the number of failures before it, so a new leader continues with the same delays.

use std::collections::BTreeMap;

use trireme_apimachinery::limits::{FAILED_DAEMON_BACKOFF_SECONDS, SHORT_LIFE_SECONDS};
use trireme_kinds::{
    facts::{pods, pods::FAILURES_BEFORE, times},
    kind::metadata_of,
};
use trireme_proto::api::{core::v1::Pod, meta::v1::Time};

/// Records the failures before a pod.
pub(super) fn note_failures(annotations: &mut BTreeMap<String, String>, failures: u32) {
    if failures > 0 {
        annotations.insert(FAILURES_BEFORE.to_owned(), failures.to_string());
    }
}

/// Returns the number of consecutive failures up to a failed pod.
pub(super) fn failures_with(pod: &Pod) -> u32 {
    if pods::life_seconds(pod) >= SHORT_LIFE_SECONDS {
        return 1;
    }
    let before = metadata_of(pod).annotations.get(FAILURES_BEFORE);
    let before = before.and_then(|text| text.parse::<u32>().ok()).unwrap_or(0);
    before.saturating_add(1)
}

/// Returns the time before which a failed pod is not replaced, or `None` if it may be replaced now. The first delay is
/// 1 s since the pod's creation, and each further one is twice as long.
pub(super) fn wait_until(pod: &Pod, now: Time) -> Option<Time> {
    let exponent = (failures_with(pod) - 1).min(16);
    let delay = (1_i64 << exponent).min(FAILED_DAEMON_BACKOFF_SECONDS);
    times::end_of(metadata_of(pod).creation_timestamp?, delay, now)
}
