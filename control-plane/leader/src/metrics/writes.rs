//! Metrics of a loop's writes. Kubernetes' loops are clients of the API, so these have the names of client metrics.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use trireme_kv::metrics::{Histogram, Kind, Page};

use super::DURATION_BOUNDS_US;

/// A write that has ended.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimedWrite {
    /// HTTP method that a client would use.
    pub(crate) method: &'static str,
    /// HTTP code that it would get.
    pub(crate) code: u16,
    pub(crate) duration: Duration,
}

/// Writes by method.
#[derive(Debug, Default)]
pub(super) struct WriteMetrics(Mutex<BTreeMap<&'static str, MethodMetrics>>);

#[derive(Debug)]
struct MethodMetrics {
    durations: Histogram,
    /// Number of writes by code.
    counts: BTreeMap<u16, u64>,
}

impl WriteMetrics {
    pub(super) fn observe(&self, writes: &[TimedWrite]) {
        let mut methods = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for write in writes {
            let method = methods.entry(write.method).or_insert_with(|| MethodMetrics {
                durations: Histogram::of_durations(DURATION_BOUNDS_US),
                counts: BTreeMap::new(),
            });
            method.durations.observe_duration(write.duration);
            *method.counts.entry(write.code).or_default() += 1;
        }
    }

    pub(super) fn collect(&self, page: &mut Page) {
        let (mut totals, mut durations) = (Vec::new(), Vec::new());
        let methods = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (name, method) in &*methods {
            durations.extend(method.durations.samples(&format!("host=\"self\",verb=\"{name}\"")));
            for (code, count) in &method.counts {
                let labels = format!("{{code=\"{code}\",host=\"self\",method=\"{name}\"}}");
                totals.push((labels, *count as f64));
            }
        }
        page.add("rest_client_requests_total", Kind::Counter, "Writes.", totals);
        let help = "Duration of writes.";
        page.add("rest_client_request_duration_seconds", Kind::Histogram, help, durations);
    }
}
