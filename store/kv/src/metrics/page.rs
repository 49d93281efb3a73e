//! Collected metrics, and their text format.

use std::fmt::Write;

use trireme_proto::prometheus;

use super::value::{Counter, Gauge, Histogram};

/// Type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Value that only grows.
    Counter,
    /// Value that goes up and down.
    Gauge,
    /// Number of observations per bucket.
    Histogram,
}

impl Kind {
    /// Name in Prometheus.
    pub fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// Metric with its samples.
#[derive(Debug, Clone, PartialEq)]
pub struct Family {
    /// Name, ending with the unit.
    pub name: &'static str,
    /// Type.
    pub kind: Kind,
    /// Help text: one sentence.
    pub help: &'static str,
    /// Samples: the suffix of the name with labels, and the value.
    pub samples: Vec<(String, f64)>,
}

/// Values of all metrics, ordered by component.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Page {
    families: Vec<Family>,
}

impl Page {
    /// Content type of the text format.
    pub const CONTENT_TYPE: &str = prometheus::CONTENT_TYPE;

    /// All metrics.
    pub fn families(&self) -> &[Family] {
        &self.families
    }

    /// Value of a metric without labels; for a histogram, the number of observations.
    pub fn value(&self, name: &str) -> Option<f64> {
        let family = self.families.iter().find(|family| family.name == name)?;
        let suffix = match family.kind {
            Kind::Counter | Kind::Gauge => "",
            Kind::Histogram => "_count",
        };
        let sample = family.samples.iter().find(|(after, _)| after == suffix)?;
        Some(sample.1)
    }

    /// Formats the metrics for Prometheus.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for family in &self.families {
            let Family {
                name,
                kind,
                help,
                samples,
            } = family;
            // Writing to a string does not fail.
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {}", kind.name());
            for (after, value) in samples {
                let _ = writeln!(text, "{name}{after} {value}");
            }
        }
        text
    }

    /// Adds a counter with its current value.
    pub fn counter(&mut self, name: &'static str, help: &'static str, counter: &Counter) {
        self.count(name, help, counter.get());
    }

    /// Adds a counter.
    pub fn count(&mut self, name: &'static str, help: &'static str, value: u64) {
        self.add(name, Kind::Counter, help, vec![(String::new(), value as f64)]);
    }

    /// Adds a counter with a fractional value.
    pub fn sum(&mut self, name: &'static str, help: &'static str, value: f64) {
        self.add(name, Kind::Counter, help, vec![(String::new(), value)]);
    }

    /// Adds a gauge with its current value.
    pub fn gauge_of(&mut self, name: &'static str, help: &'static str, gauge: &Gauge) {
        self.gauge(name, help, gauge.get() as f64);
    }

    /// Adds a gauge.
    pub fn gauge(&mut self, name: &'static str, help: &'static str, value: f64) {
        self.add(name, Kind::Gauge, help, vec![(String::new(), value)]);
    }

    /// Adds a gauge for each value of a label.
    pub fn gauges<'a>(
        &mut self,
        name: &'static str,
        help: &'static str,
        label: &str,
        values: impl IntoIterator<Item = (&'a str, f64)>,
    ) {
        self.add(name, Kind::Gauge, help, labelled(label, values));
    }

    /// Adds a counter for each value of a label.
    pub fn counts<'a>(
        &mut self,
        name: &'static str,
        help: &'static str,
        label: &str,
        values: impl IntoIterator<Item = (&'a str, u64)>,
    ) {
        let values = values.into_iter().map(|(value, count)| (value, count as f64));
        self.add(name, Kind::Counter, help, labelled(label, values));
    }

    /// Adds a histogram without labels.
    pub fn histogram(&mut self, name: &'static str, help: &'static str, histogram: &Histogram) {
        self.add(name, Kind::Histogram, help, histogram.samples(""));
    }

    /// Adds a metric with its samples.
    pub fn add(&mut self, name: &'static str, kind: Kind, help: &'static str, samples: Vec<(String, f64)>) {
        debug_assert!(
            self.families.iter().all(|family| family.name != name),
            "{name} is registered twice"
        );
        self.families.push(Family {
            name,
            kind,
            help,
            samples,
        });
    }
}

fn labelled<'a>(label: &str, values: impl IntoIterator<Item = (&'a str, f64)>) -> Vec<(String, f64)> {
    let values = values.into_iter();
    values
        .map(|(value, stands_at)| (format!("{{{}}}", prometheus::labels(&[(label, value)])), stands_at))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_what_prometheus_reads() {
        let mut page = Page::default();
        page.count("served_total", "What was served.", 12_345_678_901);
        page.gauge("left_bytes", "What is left.", 0.5);
        page.gauges("alarms", "Alarms by kind.", "kind", [("A", 1.0), ("B", 0.0)]);
        let histogram = Histogram::of_durations(&[1_000, 250_000]);
        histogram.observe(1_000);
        histogram.observe(1_000_000);
        page.histogram("sync_seconds", "How long a sync took.", &histogram);
        let want = "\
# HELP served_total What was served.
# TYPE served_total counter
served_total 12345678901
# HELP left_bytes What is left.
# TYPE left_bytes gauge
left_bytes 0.5
# HELP alarms Alarms by kind.
# TYPE alarms gauge
alarms{kind=\"A\"} 1
alarms{kind=\"B\"} 0
# HELP sync_seconds How long a sync took.
# TYPE sync_seconds histogram
sync_seconds_bucket{le=\"0.001\"} 1
sync_seconds_bucket{le=\"0.25\"} 1
sync_seconds_bucket{le=\"+Inf\"} 2
sync_seconds_sum 1.001
sync_seconds_count 2
";
        assert_eq!(page.to_text(), want);
        assert_eq!(page.value("left_bytes"), Some(0.5));
        assert_eq!(page.value("sync_seconds"), Some(2.0));
        assert_eq!(page.value("another"), None);
    }
}
