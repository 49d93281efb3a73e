//! Metrics of webhook calls, with the names of Kubernetes.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use trireme_admission::Operation;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::limits::WEBHOOK_METRICS_MAX;
use trireme_kv::metrics::{Kind, Page};

/// Upper bounds of the buckets in seconds, those of Kubernetes.
const BOUNDS_SECONDS: [f64; 8] = [0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];

/// Outcome of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallOutcome {
    /// The webhook let the request pass.
    Allowed,
    /// The webhook denied the request.
    Denied,
    /// The webhook did not answer as it should, and the request was refused.
    FailedClosed,
    /// The webhook did not answer as it should, and the request went on.
    FailedOpen,
}

/// A finished call.
#[derive(Debug)]
pub struct Call<'a> {
    /// Name of the webhook.
    pub webhook: &'a str,
    /// True if it can change the object.
    pub is_mutating: bool,
    pub operation: Operation,
    pub outcome: CallOutcome,
    pub duration: Duration,
}

/// A finished request to convert objects of a custom kind.
#[derive(Debug)]
pub(crate) struct Conversion<'a> {
    /// The kind, in the version that the objects should get.
    pub(crate) kind: &'a KindInfo,
    /// Version of the first object.
    pub(crate) from: &'a str,
    pub(crate) is_converted: bool,
    pub(crate) duration: Duration,
}

/// Calls by their labels.
#[derive(Debug, Default)]
pub(super) struct Metrics {
    calls: Mutex<BTreeMap<(String, CallOutcome), Observed>>,
    conversions: Mutex<BTreeMap<String, Observed>>,
}

/// Calls with the same labels.
#[derive(Debug, Default, Clone)]
struct Observed {
    buckets: [u64; BOUNDS_SECONDS.len()],
    count: u64,
    seconds: f64,
}

impl Observed {
    fn add(&mut self, duration: Duration) {
        let seconds = duration.as_secs_f64();
        for (count, bound) in self.buckets.iter_mut().zip(BOUNDS_SECONDS) {
            *count += u64::from(seconds <= bound);
        }
        self.count += 1;
        self.seconds += seconds;
    }

    /// Returns the lines of a histogram.
    fn lines(&self, labels: &str) -> Vec<(String, f64)> {
        let buckets = BOUNDS_SECONDS.iter().zip(self.buckets);
        let mut lines: Vec<_> = buckets
            .map(|(bound, count)| (format!("_bucket{{{labels},le=\"{bound}\"}}"), count as f64))
            .collect();
        lines.extend([
            (format!("_bucket{{{labels},le=\"+Inf\"}}"), self.count as f64),
            (format!("_sum{{{labels}}}"), self.seconds),
            (format!("_count{{{labels}}}"), self.count as f64),
        ]);
        lines
    }
}

/// Returns the entry with these labels; `None` if there are too many others.
fn entry_of<K: Ord>(observed: &mut BTreeMap<K, Observed>, labels: K) -> Option<&mut Observed> {
    if observed.len() >= WEBHOOK_METRICS_MAX && !observed.contains_key(&labels) {
        return None;
    }
    Some(observed.entry(labels).or_default())
}

impl CallOutcome {
    /// Value of the label `error_type` of a rejection.
    fn error_type(self) -> Option<&'static str> {
        match self {
            Self::Allowed | Self::FailedOpen => None,
            Self::Denied => Some("no_error"),
            Self::FailedClosed => Some("calling_webhook_error"),
        }
    }
}

impl Metrics {
    pub(super) fn observe(&self, call: &Call<'_>) {
        let labels = format!(
            "name={:?},operation=\"{}\",type=\"{}\"",
            call.webhook,
            call.operation.as_str(),
            if call.is_mutating { "admit" } else { "validating" }
        );
        let mut observed = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = entry_of(&mut observed, (labels, call.outcome)) {
            entry.add(call.duration);
        }
    }

    pub(super) fn observe_conversion(&self, conversion: &Conversion<'_>) {
        let KindInfo {
            plural, group, version, ..
        } = conversion.kind;
        let labels = format!(
            "crd_name=\"{plural}.{group}\",from_version=\"{}\",to_version=\"{version}\",succeeded=\"{}\"",
            conversion.from, conversion.is_converted
        );
        let mut observed = self.conversions.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = entry_of(&mut observed, labels) {
            entry.add(conversion.duration);
        }
    }

    pub(super) fn collect(&self, page: &mut Page) {
        let conversions = self.conversions.lock().unwrap_or_else(PoisonError::into_inner).clone();
        page.add(
            "apiserver_crd_webhook_conversion_duration_seconds",
            Kind::Histogram,
            "Duration of requests to convert objects of custom kinds.",
            conversions
                .iter()
                .flat_map(|(labels, entry)| entry.lines(labels))
                .collect(),
        );
        let observed = self.calls.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let (mut durations, mut rejections, mut ignored) = (Vec::new(), Vec::new(), Vec::new());
        for ((labels, outcome), entry) in observed {
            let rejected = outcome.error_type().is_some();
            // Failures that were ignored have the same labels as successes otherwise.
            let labelled = format!("{labels},rejected=\"{rejected}\",outcome=\"{outcome:?}\"");
            durations.extend(entry.lines(&labelled));
            if let Some(error_type) = outcome.error_type() {
                rejections.push((format!("{{{labels},error_type=\"{error_type}\"}}"), entry.count as f64));
            }
            if outcome == CallOutcome::FailedOpen {
                ignored.push((format!("{{{labels}}}"), entry.count as f64));
            }
        }
        page.add(
            "apiserver_admission_webhook_admission_duration_seconds",
            Kind::Histogram,
            "Duration of calls of admission webhooks.",
            durations,
        );
        page.add(
            "apiserver_admission_webhook_rejection_count",
            Kind::Counter,
            "Requests that were refused by an admission webhook, or because it did not answer.",
            rejections,
        );
        page.add(
            "apiserver_admission_webhook_fail_open_count",
            Kind::Counter,
            "Requests that went on although an admission webhook did not answer.",
            ignored,
        );
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::kind::Kind as _;
    use trireme_proto::api::core::v1::Pod;

    use super::*;

    #[test]
    fn calls_are_counted_by_webhook_and_outcome() {
        let metrics = Metrics::default();
        let call = |webhook, outcome, millis| {
            metrics.observe(&Call {
                webhook,
                is_mutating: false,
                operation: Operation::Create,
                outcome,
                duration: Duration::from_millis(millis),
            });
        };
        call("a", CallOutcome::Allowed, 50);
        call("a", CallOutcome::Allowed, 3_000);
        call("a", CallOutcome::Denied, 1);
        call("b", CallOutcome::FailedOpen, 1);
        call("b", CallOutcome::FailedClosed, 1);
        let mut page = Page::default();
        metrics.collect(&mut page);
        let text = page.to_text();
        let labels = |webhook: &str| format!("name=\"{webhook}\",operation=\"CREATE\",type=\"validating\"");
        let duration = "apiserver_admission_webhook_admission_duration_seconds";
        let rejection = "apiserver_admission_webhook_rejection_count";
        let allowed = format!("{},rejected=\"false\",outcome=\"Allowed\"", labels("a"));
        for line in [
            format!("{duration}_bucket{{{allowed},le=\"0.1\"}} 1"),
            format!("{duration}_count{{{allowed}}} 2"),
            format!("{rejection}{{{},error_type=\"no_error\"}} 1", labels("a")),
            format!("{rejection}{{{},error_type=\"calling_webhook_error\"}} 1", labels("b")),
            format!("apiserver_admission_webhook_fail_open_count{{{}}} 1", labels("b")),
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }

    #[test]
    fn the_number_of_webhooks_with_metrics_is_limited() {
        let metrics = Metrics::default();
        for number in 0..=WEBHOOK_METRICS_MAX {
            metrics.observe(&Call {
                webhook: &number.to_string(),
                is_mutating: true,
                operation: Operation::Update,
                outcome: CallOutcome::Allowed,
                duration: Duration::ZERO,
            });
        }
        assert_eq!(metrics.calls.lock().expect("no panic").len(), WEBHOOK_METRICS_MAX);
    }

    #[test]
    fn conversions_are_counted_by_definition_and_versions() {
        let metrics = Metrics::default();
        metrics.observe_conversion(&Conversion {
            kind: &KindInfo {
                group: "example.com",
                version: "v2",
                ..Pod::INFO
            },
            from: "v1",
            is_converted: true,
            duration: Duration::from_millis(7),
        });
        let mut page = Page::default();
        metrics.collect(&mut page);
        let text = page.to_text();
        let labels = "crd_name=\"pods.example.com\",from_version=\"v1\",to_version=\"v2\",succeeded=\"true\"";
        let line = format!("apiserver_crd_webhook_conversion_duration_seconds_count{{{labels}}} 1");
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
}
