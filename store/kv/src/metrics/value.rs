//! Counters, gauges and histograms. They use relaxed atomics, because metrics need not be consistent with each other.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Value that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds to the value.
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Value that goes up and down.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    /// Increases the value.
    pub fn add(&self, by: u64) {
        self.0.fetch_add(by, Ordering::Relaxed);
    }

    /// Subtracts what was added before.
    pub fn subtract(&self, by: u64) {
        self.0.fetch_sub(by, Ordering::Relaxed);
    }

    /// Adds one until the returned guard is dropped.
    pub fn hold(&self) -> GaugeGuard<'_> {
        self.add(1);
        GaugeGuard(self)
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Guard of [`Gauge::hold`].
#[derive(Debug)]
pub struct GaugeGuard<'a>(&'a Gauge);

impl Drop for GaugeGuard<'_> {
    fn drop(&mut self) {
        self.0.subtract(1);
    }
}

/// Number of observations per bucket.
#[derive(Debug)]
pub struct Histogram {
    /// Upper bounds of all buckets but the last, ascending.
    bounds: &'static [u64],
    counts: Box<[AtomicU64]>,
    sum: AtomicU64,
    /// Divisor from the observed to the reported unit.
    divisor: u32,
}

/// Snapshot of a histogram in the reported unit.
#[derive(Debug, Clone, PartialEq)]
pub struct Distribution {
    /// Upper bound of each bucket but the last, with the number of observations up to it.
    pub buckets: Vec<(f64, u64)>,
    /// Sum of all observations.
    pub sum: f64,
    /// Number of observations.
    pub count: u64,
}

impl Histogram {
    /// Creates a histogram of numbers.
    pub fn of_numbers(bounds: &'static [u64]) -> Self {
        Self {
            bounds,
            counts: (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect(),
            sum: AtomicU64::new(0),
            divisor: 1,
        }
    }

    /// Creates a histogram of durations. Bounds are in microseconds; reports are in seconds.
    pub fn of_durations(bounds_us: &'static [u64]) -> Self {
        Self {
            divisor: 1_000_000,
            ..Self::of_numbers(bounds_us)
        }
    }

    /// Counts a number.
    pub fn observe(&self, value: u64) {
        let range = self.bounds.partition_point(|bound| *bound < value);
        self.counts[range].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(value, Ordering::Relaxed);
    }

    /// Counts a duration.
    pub fn observe_duration(&self, duration: Duration) {
        self.observe(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX));
    }

    /// Returns the number of observations.
    pub fn count(&self) -> u64 {
        self.counts.iter().map(|range| range.load(Ordering::Relaxed)).sum()
    }

    /// Returns the samples for a page. `labels` are the labels besides `le`, without braces.
    pub fn samples(&self, labels: &str) -> Vec<(String, f64)> {
        let read = self.read();
        let (before_bound, alone) = match labels {
            "" => (String::new(), String::new()),
            _ => (format!("{labels},"), format!("{{{labels}}}")),
        };
        let buckets = read.buckets.iter();
        let mut samples: Vec<(String, f64)> = buckets
            .map(|(bound, count)| (format!("_bucket{{{before_bound}le=\"{bound}\"}}"), *count as f64))
            .collect();
        samples.push((format!("_bucket{{{before_bound}le=\"+Inf\"}}"), read.count as f64));
        samples.push((format!("_sum{alone}"), read.sum));
        samples.push((format!("_count{alone}"), read.count as f64));
        samples
    }

    /// Returns the current value.
    pub fn read(&self) -> Distribution {
        let mut count = 0;
        let mut reached = self.counts.iter().map(|range| {
            count += range.load(Ordering::Relaxed);
            count
        });
        let buckets = self
            .bounds
            .iter()
            .map(|bound| *bound as f64 / f64::from(self.divisor))
            .zip(reached.by_ref())
            .collect();
        let count = reached.next().unwrap_or(0);
        Distribution {
            buckets,
            sum: self.sum.load(Ordering::Relaxed) as f64 / f64::from(self.divisor),
            count,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_counted_in_its_range_and_all_above() {
        let histogram = Histogram::of_numbers(&[1, 10]);
        for value in [0, 1, 2, 10, 11, 1_000] {
            histogram.observe(value);
        }
        let want = Distribution {
            buckets: vec![(1.0, 2), (10.0, 4)],
            sum: 1_024.0,
            count: 6,
        };
        assert_eq!(histogram.read(), want);
    }

    #[test]
    fn durations_are_told_in_seconds() {
        let histogram = Histogram::of_durations(&[1_500]);
        histogram.observe_duration(Duration::from_millis(1));
        histogram.observe_duration(Duration::from_secs(2));
        let read = histogram.read();
        assert_eq!((read.buckets, read.count), (vec![(0.0015, 1)], 2));
        assert!((read.sum - 2.001).abs() < 1e-9);
    }

    #[test]
    fn a_gauge_falls_when_its_guard_is_dropped() {
        let gauge = Gauge::default();
        gauge.add(5);
        {
            let _one = gauge.hold();
            assert_eq!(gauge.get(), 6);
        }
        gauge.subtract(2);
        assert_eq!(gauge.get(), 3);
    }
}
