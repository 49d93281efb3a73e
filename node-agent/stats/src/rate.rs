//! Converts counters to usage: the average over the window between two samples, as Kubernetes' metrics server does. Pure.

use std::time::Duration;
use trireme_node_base::time::{Now, Tick};
use trireme_proto::v1::ResourceUsage;

/// Shortest window for a container with one sample. Over less time, its start dominates the average.
const FRESH_WINDOW_MIN: Duration = Duration::from_secs(5);
/// Longest window for a container with one sample. Over more time, the average says little about its present use.
const FRESH_WINDOW_MAX: Duration = Duration::from_secs(30);

/// State of the kernel's counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Counters {
    /// Processor time since the start.
    pub(super) cpu_nanos: u64,
    /// Used memory without inactive file caches.
    pub(super) memory_bytes: u64,
}

/// Counters at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sample {
    pub(super) at: Now,
    pub(super) counters: Counters,
}

/// Returns the usage between two samples, or between the start and the first sample of a new container. Returns `None` if
/// there is no usable window, or if the counters started again.
pub(super) fn usage(previous: Option<&Sample>, sample: &Sample, started_at: Option<Tick>) -> Option<ResourceUsage> {
    let (window, cpu_before) = match previous {
        Some(previous) => (sample.at.tick.since(previous.at.tick), previous.counters.cpu_nanos),
        None => {
            let age = sample.at.tick.since(started_at?);
            if !(FRESH_WINDOW_MIN..=FRESH_WINDOW_MAX).contains(&age) {
                return None;
            }
            (age, 0)
        }
    };
    let cpu_nanos = sample.counters.cpu_nanos.checked_sub(cpu_before)?;
    let nanocores = u128::from(cpu_nanos) * Duration::from_secs(1).as_nanos();
    let nanocores = nanocores.checked_div(window.as_nanos())?;
    Some(ResourceUsage {
        cpu_nanocores: u64::try_from(nanocores).unwrap_or(u64::MAX),
        memory_bytes: sample.counters.memory_bytes,
        measured_at_ms: sample.at.wall.nanos() / 1_000_000,
        window_ms: u32::try_from(window.as_millis()).unwrap_or(u32::MAX),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_node_base::time::Moment;

    const SECOND: u64 = 1_000_000_000;

    fn sample(seconds: u64, cpu_nanos: u64) -> Sample {
        let since_start = Duration::from_secs(seconds);
        Sample {
            at: Now {
                wall: Moment::from_seconds(1_000).plus(since_start),
                tick: Tick::default().plus(since_start),
            },
            counters: Counters {
                cpu_nanos,
                memory_bytes: 7,
            },
        }
    }

    #[test]
    fn usage_is_the_average_over_the_window() {
        let used = usage(Some(&sample(100, 5 * SECOND)), &sample(110, 10 * SECOND), None);
        let expected = ResourceUsage {
            cpu_nanocores: SECOND / 2,
            memory_bytes: 7,
            measured_at_ms: 1_110_000,
            window_ms: 10_000,
        };
        assert_eq!(used, Some(expected));
        let idle = usage(Some(&sample(100, 5)), &sample(110, 5), None);
        assert_eq!(idle.map(|used| used.cpu_nanocores), Some(0));
    }

    #[test]
    fn a_new_container_is_measured_since_its_start() {
        let started_at = |seconds| Some(Tick::default().plus(Duration::from_secs(seconds)));
        let first = sample(100, 2 * SECOND);
        for (start, expected) in [(99, None), (90, Some(SECOND / 5)), (69, None), (0, None)] {
            let used = usage(None, &first, started_at(start));
            assert_eq!(used.map(|used| used.cpu_nanocores), expected, "started at {start} s");
        }
        assert_eq!(usage(None, &first, None), None);
    }

    #[test]
    fn counters_that_started_again_give_no_usage() {
        assert_eq!(usage(Some(&sample(100, 10)), &sample(110, 9), None), None);
        assert_eq!(usage(Some(&sample(100, 10)), &sample(100, 20), None), None, "no window");
    }
}
