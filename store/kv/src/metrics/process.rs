//! Metrics of the process, with the names that all Prometheus clients use.

use std::fs;

use trireme_proto::prometheus::{cpu_seconds, resident_bytes};

use super::page::Page;
use super::registry::Collect;

/// Collects the metrics of this process.
#[derive(Debug)]
pub struct ProcessMetrics;

impl Collect for ProcessMetrics {
    fn collect(&self, page: &mut Page) {
        let read = |name: &str| fs::read_to_string(format!("/proc/self/{name}")).unwrap_or_default();
        page.gauge(
            "process_resident_memory_bytes",
            "Memory of the process that is in RAM.",
            resident_bytes(&read("status")),
        );
        page.sum(
            "process_cpu_seconds_total",
            "Processor time of the process, its own and the system's for it.",
            cpu_seconds(&read("stat")),
        );
        let open = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
        page.gauge(
            "process_open_fds",
            "Files and connections that the process has open.",
            open as f64,
        );
    }
}

impl Page {
    /// Adds the metrics of this process. Blocking.
    pub fn add_process(&mut self) {
        ProcessMetrics.collect(self);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn knows_this_process() {
        let mut page = Page::default();
        ProcessMetrics.collect(&mut page);
        assert!(page.value("process_resident_memory_bytes").unwrap() > 1_000_000.0);
        assert!(page.value("process_open_fds").unwrap() >= 3.0);
        assert!(page.value("process_cpu_seconds_total").is_some());
    }
}
