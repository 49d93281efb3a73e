//! Order in which pods end before the machine is switched off: critical ones last. Pure.

use std::time::Duration;

/// Part of the time that critical pods get if none is set for them, in percent. Without one, they would never be told to end.
const CRITICAL_PERCENT: u32 = 20;

/// Time that pods have when the machine is switched off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShutdownGrace {
    /// For all pods together. 0 leaves them to the machine's own shutdown.
    pub total: Duration,
    /// The last part of it, for critical pods.
    pub critical: Duration,
}

/// A pod that still runs or has its volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunningPod {
    pub(crate) uid: String,
    pub(crate) is_critical: bool,
    /// It was told to end.
    pub(crate) is_ending: bool,
    /// It has ended, but may need a storage driver in a critical pod to unmount its volumes.
    pub(crate) is_unmounting: bool,
}

/// Next step of a shutdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// End these pods within the given time.
    End(Vec<String>, Duration),
    /// Pods are ending.
    Wait,
    /// No pod runs any more, or the time is over.
    Done,
}

/// Decides what to do when `elapsed` has passed since the shutdown began.
pub(crate) fn next(pods: &[RunningPod], elapsed: Duration, grace: ShutdownGrace) -> Step {
    if pods.iter().all(|pod| pod.is_unmounting) || elapsed >= grace.total {
        return Step::Done;
    }
    let needs_part = grace.critical.is_zero() && pods.iter().any(|pod| pod.is_critical);
    let critical = if needs_part {
        grace.total * CRITICAL_PERCENT / 100
    } else {
        grace.critical
    };
    let for_others = grace.total.saturating_sub(critical);
    // Critical pods wait for the others, but not for longer than those may take.
    let is_last_part = elapsed >= for_others || pods.iter().all(|pod| pod.is_critical);
    let end_at = if is_last_part { grace.total } else { for_others };
    let due = pods
        .iter()
        .filter(|pod| !pod.is_ending && !pod.is_unmounting && (is_last_part || !pod.is_critical));
    let due: Vec<String> = due.map(|pod| pod.uid.clone()).collect();
    if due.is_empty() {
        Step::Wait
    } else {
        Step::End(due, end_at.saturating_sub(elapsed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn critical_pods_end_last() {
        let grace = ShutdownGrace {
            total: Duration::from_secs(30),
            critical: Duration::from_secs(10),
        };
        let pod = |uid: &str, is_ending: bool| RunningPod {
            uid: uid.to_owned(),
            is_critical: uid == "dns",
            is_ending,
            is_unmounting: uid == "ended",
        };
        let end = |uid: &str, seconds| Step::End(vec![uid.to_owned()], Duration::from_secs(seconds));
        for (pods, elapsed, expected) in [
            (vec![pod("dns", false), pod("web", false)], 0, end("web", 20)),
            (vec![pod("dns", false), pod("web", true)], 5, Step::Wait),
            (vec![pod("dns", false)], 5, end("dns", 25)),
            // Another pod does not end, and critical pods still get their time.
            (vec![pod("dns", false), pod("web", true)], 20, end("dns", 10)),
            (vec![pod("dns", true)], 29, Step::Wait),
            (vec![pod("dns", true)], 30, Step::Done),
            (vec![pod("dns", false), pod("ended", true)], 5, Step::Wait),
            (vec![pod("dns", false), pod("ended", true)], 20, end("dns", 10)),
            (vec![pod("ended", true)], 5, Step::Done),
            (vec![], 0, Step::Done),
        ] {
            assert_eq!(
                next(&pods, Duration::from_secs(elapsed), grace),
                expected,
                "{pods:?} after {elapsed} s"
            );
        }
        let without_part = ShutdownGrace {
            critical: Duration::ZERO,
            ..grace
        };
        let pods = [pod("dns", false), pod("web", true)];
        assert_eq!(next(&pods, Duration::from_secs(24), without_part), end("dns", 6));
        let pods = [pod("web", false)];
        assert_eq!(next(&pods, Duration::ZERO, ShutdownGrace::default()), Step::Done);
    }
}
