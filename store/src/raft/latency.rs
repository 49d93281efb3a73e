//! Estimates of round-trip and fsync times, and the timeouts that follow from them (D17).

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// Number of samples that an estimate rests on.
const WINDOW: usize = 8;
/// Longest sample that counts. Anything longer is an outage, which must not stretch the timeouts without bound.
const SAMPLE_MAX: Duration = Duration::from_secs(2);
/// Duration of an unfinished fsync from which on its server counts as failed.
pub(super) const HUNG: Duration = Duration::from_secs(10);
/// Duration of an fsync or a round trip from which on it is reported as slow.
const SLOW: Duration = Duration::from_millis(100);

/// The latest durations of one operation.
#[derive(Debug, Clone, Default)]
pub(crate) struct LatencyWindow {
    samples: VecDeque<Duration>,
    /// Start of the operation in progress, if it was noted.
    began: Option<Instant>,
}

impl LatencyWindow {
    /// Notes the start of the operation whose duration is recorded next.
    pub(crate) fn begin(&mut self) {
        self.began = Some(Instant::now());
    }

    /// Duration of the operation in progress, if it is [`HUNG`].
    pub(crate) fn hung(&self) -> Option<Duration> {
        self.began.map(|began| began.elapsed()).filter(|lasted| *lasted >= HUNG)
    }

    pub(crate) fn record(&mut self, sample: Duration) {
        self.began = None;
        self.samples.truncate(WINDOW - 1);
        self.samples.push_front(sample.min(SAMPLE_MAX));
    }

    /// Duration to allow for; zero without samples. It rises with the first slow sample and ignores one older outlier.
    pub(crate) fn estimate(&self) -> Duration {
        self.hung().unwrap_or(self.latest().max(self.nth_longest(2)))
    }

    /// The median, if both it and the latest sample are slow, or the duration of a hang.
    pub(crate) fn slow(&self) -> Option<Duration> {
        let median = self.nth_longest(WINDOW / 2);
        self.hung().or((median.min(self.latest()) >= SLOW).then_some(median))
    }

    fn latest(&self) -> Duration {
        self.samples.front().copied().unwrap_or_default()
    }

    fn nth_longest(&self, rank: usize) -> Duration {
        let mut sorted: [Duration; WINDOW] =
            std::array::from_fn(|at| self.samples.get(at).copied().unwrap_or_default());
        sorted.sort_unstable();
        sorted[WINDOW - rank]
    }
}

/// The slowest link and the slowest disk among the servers that respond.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Latency {
    pub(crate) round_trip: Duration,
    pub(crate) sync: Duration,
}

impl Latency {
    /// Extends a timeout for fast hardware by four round trips and fsyncs. That covers a new TLS connection, a hop to
    /// the leader and its round with a majority, or an election, each behind an fsync in progress.
    pub(crate) fn timeout(self, base: Duration) -> Duration {
        base + 4 * (self.round_trip + self.sync.min(SAMPLE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_rises_at_once_and_the_warning_only_if_it_lasts() {
        let ms = Duration::from_millis;
        for (samples, estimate, slow) in [
            (&[][..], 0, None),
            (&[1, 2, 900], 900, None),
            (&[1, 900, 2], 2, None),
            (&[300, 900, 2], 300, None),
            (&[1, 1, 150, 160, 170, 180], 180, Some(150)),
            (&[150, 160, 170, 180, 1], 170, None),
            (&[900, 900, 1, 1, 1, 1, 1, 1, 1], 1, None),
            (&[60_000], 2_000, None),
        ] {
            let mut window = LatencyWindow::default();
            samples.iter().for_each(|sample| window.record(ms(*sample)));
            assert_eq!(
                (window.estimate(), window.slow()),
                (ms(estimate), slow.map(ms)),
                "{samples:?}"
            );
        }
    }
}
