//! Metrics in Prometheus' text format, with the names and labels of the kubelet and its cAdvisor. Pure.

use super::agent_text;
use super::figures::{DeviceFigures, Figures, InterfaceFigures};
use super::monitor::{ContainerFigures, NodeFigures, PodFigures};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use trireme_node_base::metrics::{Counts, Histogram};
use trireme_node_base::time::Moment;
use trireme_proto::prometheus::push_labels;
use trireme_runtime::disk_usage::FileSystem;

const NANOS_PER_SECOND: f64 = 1e9;

type Labels<'a> = Vec<(&'a str, &'a str)>;
/// Name, type, help text, and value; `None` if a group does not have it.
type Family<T> = (&'static str, &'static str, &'static str, fn(&T) -> Option<f64>);

/// End of the name, help text, and value.
type VolumeFamily = (&'static str, &'static str, fn(&FileSystem) -> u64);

/// Metrics of each control group.
const GROUP_FAMILIES: [Family<Figures>; 18] = [
    (
        "container_cpu_user_seconds_total",
        "counter",
        "Cumulative user cpu time consumed in seconds.",
        |found| Some(seconds(found.cpu_user_nanos)),
    ),
    (
        "container_cpu_system_seconds_total",
        "counter",
        "Cumulative system cpu time consumed in seconds.",
        |found| Some(seconds(found.cpu_system_nanos)),
    ),
    (
        "container_cpu_cfs_periods_total",
        "counter",
        "Number of elapsed enforcement period intervals.",
        |found| found.throttling.map(|[periods, _, _]| periods as f64),
    ),
    (
        "container_cpu_cfs_throttled_periods_total",
        "counter",
        "Number of throttled period intervals.",
        |found| found.throttling.map(|[_, throttled, _]| throttled as f64),
    ),
    (
        "container_cpu_cfs_throttled_seconds_total",
        "counter",
        "Total time duration the container has been throttled.",
        |found| found.throttling.map(|[_, _, nanos]| seconds(nanos)),
    ),
    (
        "container_memory_cache",
        "gauge",
        "Number of bytes of page cache memory.",
        |found| Some(found.memory.cache as f64),
    ),
    ("container_memory_rss", "gauge", "Size of RSS in bytes.", |found| {
        Some(found.memory.rss as f64)
    }),
    (
        "container_memory_mapped_file",
        "gauge",
        "Size of memory mapped files in bytes.",
        |found| Some(found.memory.mapped_files as f64),
    ),
    (
        "container_memory_swap",
        "gauge",
        "Container swap usage in bytes.",
        |found| Some(found.memory.swap as f64),
    ),
    (
        "container_memory_failcnt",
        "counter",
        "Number of memory usage hits limits",
        |found| Some(found.memory.failures as f64),
    ),
    (
        "container_memory_usage_bytes",
        "gauge",
        "Current memory usage in bytes, including all memory regardless of when it was accessed",
        |found| Some(found.memory.usage as f64),
    ),
    (
        "container_memory_max_usage_bytes",
        "gauge",
        "Maximum memory usage recorded in bytes",
        |found| Some(found.memory.peak as f64),
    ),
    (
        "container_memory_working_set_bytes",
        "gauge",
        "Current working set in bytes.",
        |found| Some(found.memory.working_set as f64),
    ),
    (
        "container_spec_memory_limit_bytes",
        "gauge",
        "Memory limit for the container.",
        |found| Some(found.memory.limit.unwrap_or(0) as f64),
    ),
    (
        "container_processes",
        "gauge",
        "Number of processes running inside the container.",
        |found| Some(found.processes as f64),
    ),
    (
        "container_oom_events_total",
        "counter",
        "Count of out of memory events observed for the container",
        |found| Some(found.memory.kills as f64),
    ),
    // With the label `cpu`, see `cadvisor`.
    (
        "container_cpu_usage_seconds_total",
        "counter",
        "Cumulative cpu time consumed in seconds.",
        |found| Some(seconds(found.cpu_nanos)),
    ),
    (
        "container_threads",
        "gauge",
        "Number of threads running inside the container",
        |found| Some(found.threads as f64),
    ),
];

/// Metrics of each network interface of a pod.
const NETWORK_FAMILIES: [Family<InterfaceFigures>; 8] = [
    (
        "container_network_receive_bytes_total",
        "counter",
        "Cumulative count of bytes received",
        |found| Some(found.received[0] as f64),
    ),
    (
        "container_network_receive_packets_total",
        "counter",
        "Cumulative count of packets received",
        |found| Some(found.received[1] as f64),
    ),
    (
        "container_network_receive_errors_total",
        "counter",
        "Cumulative count of errors encountered while receiving",
        |found| Some(found.received[2] as f64),
    ),
    (
        "container_network_receive_packets_dropped_total",
        "counter",
        "Cumulative count of packets dropped while receiving",
        |found| Some(found.received[3] as f64),
    ),
    (
        "container_network_transmit_bytes_total",
        "counter",
        "Cumulative count of bytes transmitted",
        |found| Some(found.sent[0] as f64),
    ),
    (
        "container_network_transmit_packets_total",
        "counter",
        "Cumulative count of packets transmitted",
        |found| Some(found.sent[1] as f64),
    ),
    (
        "container_network_transmit_errors_total",
        "counter",
        "Cumulative count of errors encountered while transmitting",
        |found| Some(found.sent[2] as f64),
    ),
    (
        "container_network_transmit_packets_dropped_total",
        "counter",
        "Cumulative count of packets dropped while transmitting",
        |found| Some(found.sent[3] as f64),
    ),
];

/// Metrics of each device that a container uses.
const DEVICE_FAMILIES: [Family<DeviceFigures>; 4] = [
    (
        "container_fs_reads_total",
        "counter",
        "Cumulative count of reads completed",
        |found| Some(found.reads as f64),
    ),
    (
        "container_fs_reads_bytes_total",
        "counter",
        "Cumulative count of bytes read",
        |found| Some(found.read_bytes as f64),
    ),
    (
        "container_fs_writes_total",
        "counter",
        "Cumulative count of writes completed",
        |found| Some(found.writes as f64),
    ),
    (
        "container_fs_writes_bytes_total",
        "counter",
        "Cumulative count of bytes written",
        |found| Some(found.written_bytes as f64),
    ),
];

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / NANOS_PER_SECOND
}

/// Text that grows line by line.
#[derive(Default)]
pub(super) struct Text(pub(super) String);

impl Text {
    pub(super) fn family(&mut self, name: &str, kind: &str, help: &str) {
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    pub(super) fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: f64, at: Option<Moment>) {
        self.0.push_str(name);
        if !labels.is_empty() {
            self.0.push('{');
            push_labels(&mut self.0, labels);
            self.0.push('}');
        }
        let _ = write!(self.0, " {value}");
        if let Some(at) = at {
            let _ = write!(self.0, " {}", at.nanos() / 1_000_000);
        }
        self.0.push('\n');
    }

    pub(super) fn histogram(&mut self, name: &str, labels: &[(&str, &str)], found: &Histogram) {
        let bucket = format!("{name}_bucket");
        let bounds = found.cumulative().map(|(bound, count)| (bound.to_string(), count));
        for (bound, count) in bounds.chain([("+Inf".to_owned(), found.count)]) {
            let labels = [labels, &[("le", bound.as_str())]].concat();
            self.sample(&bucket, &labels, count as f64, None);
        }
        self.sample(&format!("{name}_sum"), labels, found.sum_seconds, None);
        self.sample(&format!("{name}_count"), labels, found.count as f64, None);
    }

    /// Adds what the agent has done.
    fn operations(&mut self, counts: &Counts) {
        for (name, help, found) in [
            (
                "kubelet_pleg_relist_duration_seconds",
                "[ALPHA] Duration in seconds for relisting pods in PLEG.",
                &counts.lists,
            ),
            (
                "kubelet_pleg_relist_interval_seconds",
                "Time between two lists of the runtime's containers.",
                &counts.list_intervals,
            ),
            (
                "kubelet_pod_start_duration_seconds",
                "[ALPHA] Duration in seconds from kubelet seeing a pod for the first time to the pod starting to run",
                &counts.starts,
            ),
        ] {
            self.family(name, "histogram", help);
            self.histogram(name, &[], found);
        }
        for (name, help) in [
            (
                "kubelet_runtime_operations_duration_seconds",
                "[ALPHA] Duration in seconds of runtime operations. Broken down by operation type.",
            ),
            (
                "kubelet_pod_worker_duration_seconds",
                "[ALPHA] Duration in seconds to sync a single pod. Broken down by operation type.",
            ),
        ] {
            self.family(name, "histogram", help);
            for (operation, found) in &counts.operations {
                self.histogram(name, &[("operation_type", operation)], found);
            }
        }
        let name = "kubelet_runtime_operations_total";
        self.family(
            name,
            "counter",
            "[ALPHA] Cumulative number of runtime operations by operation type.",
        );
        for (operation, found) in &counts.operations {
            self.sample(name, &[("operation_type", operation)], found.count as f64, None);
        }
        let name = "kubelet_runtime_operations_errors_total";
        self.family(
            name,
            "counter",
            "[ALPHA] Cumulative number of runtime operation errors by operation type.",
        );
        for (operation, errors) in &counts.errors {
            self.sample(name, &[("operation_type", operation)], *errors as f64, None);
        }
    }
}

fn pod_labels<'a>(pod: &'a PodFigures, id: &'a str) -> Labels<'a> {
    vec![
        ("container", ""),
        ("id", id),
        ("image", ""),
        ("name", ""),
        ("namespace", &pod.pod.namespace),
        ("pod", &pod.pod.name),
    ]
}

fn container_labels(container: &ContainerFigures) -> Labels<'_> {
    let info = &container.measured.info;
    vec![
        ("container", &info.name),
        ("id", &container.group),
        ("image", &info.image),
        ("name", &info.id),
        ("namespace", &info.pod.namespace),
        ("pod", &info.pod.name),
    ]
}

/// Returns the document `/metrics/cadvisor`.
pub(super) fn cadvisor(node: &NodeFigures) -> String {
    let mut text = Text::default();
    let at = Some(node.at);
    let root: Labels<'_> = ["container", "id", "image", "name", "namespace", "pod"]
        .map(|label| (label, if label == "id" { "/" } else { "" }))
        .into();
    let mut groups = vec![(root, &node.figures)];
    for pod in &node.pods {
        groups.push((pod_labels(pod, &pod.group), &pod.figures));
        groups.extend(
            pod.containers
                .iter()
                .map(|found| (container_labels(found), &found.figures)),
        );
    }
    for (name, kind, help, value) in GROUP_FAMILIES {
        text.family(name, kind, help);
        for (labels, figures) in &groups {
            let mut labels = labels.clone();
            if name == "container_cpu_usage_seconds_total" {
                labels.insert(1, ("cpu", "total"));
            }
            if let Some(value) = value(figures) {
                text.sample(name, &labels, value, at);
            }
        }
    }
    let name = "container_memory_failures_total";
    text.family(name, "counter", "Cumulative count of memory allocation failures.");
    for (labels, figures) in &groups {
        for (kind, value) in [
            ("pgfault", figures.memory.page_faults),
            ("pgmajfault", figures.memory.major_page_faults),
        ] {
            let mut labels = labels.clone();
            labels.insert(1, ("failure_type", kind));
            labels.push(("scope", "hierarchy"));
            text.sample(name, &labels, value as f64, at);
        }
    }
    for (name, kind, help, value) in NETWORK_FAMILIES {
        text.family(name, kind, help);
        for pod in &node.pods {
            for interface in &pod.interfaces {
                let mut labels = pod_labels(pod, &pod.group);
                labels.insert(3, ("interface", &interface.name));
                text.sample(name, &labels, value(interface).unwrap_or(0.0), at);
            }
        }
    }
    for (name, kind, help, value) in DEVICE_FAMILIES {
        text.family(name, kind, help);
        for container in node.pods.iter().flat_map(|pod| &pod.containers) {
            for device in &container.figures.devices {
                let mut labels = container_labels(container);
                labels.insert(1, ("device", &device.device));
                text.sample(name, &labels, value(device).unwrap_or(0.0), at);
            }
        }
    }
    let name = "container_start_time_seconds";
    text.family(
        name,
        "gauge",
        "Start time of the container since unix epoch in seconds.",
    );
    for container in node.pods.iter().flat_map(|pod| &pod.containers) {
        let started_at = container.measured.info.started_at.seconds();
        text.sample(name, &container_labels(container), started_at as f64, at);
    }
    text.family("machine_cpu_cores", "gauge", "Number of logical CPU cores.");
    text.sample("machine_cpu_cores", &[], node.processors as f64, None);
    text.family(
        "machine_memory_bytes",
        "gauge",
        "Amount of memory installed on the machine.",
    );
    text.sample("machine_memory_bytes", &[], node.memory_capacity as f64, None);
    text.0
}

/// Returns the document `/metrics/resource`, which the metrics server reads.
pub(super) fn resource(node: &NodeFigures) -> String {
    let mut text = Text::default();
    let at = Some(node.at);
    let containers = || node.pods.iter().flat_map(|pod| &pod.containers);
    let of_container = |found: &ContainerFigures| {
        let info = found.measured.info.clone();
        [
            ("container", info.name),
            ("namespace", info.pod.namespace),
            ("pod", info.pod.name),
        ]
    };
    let of_pod = |found: &PodFigures| {
        let pod = found.pod.clone();
        [("namespace", pod.namespace), ("pod", pod.name)]
    };
    let cpu: fn(&Figures) -> f64 = |figures| seconds(figures.cpu_nanos);
    let memory: fn(&Figures) -> f64 = |figures| figures.memory.working_set as f64;
    let swap: fn(&Figures) -> f64 = |figures| figures.memory.swap as f64;
    for (name, kind, what, value) in [
        (
            "cpu_usage_seconds_total",
            "counter",
            "Cumulative cpu time consumed by the",
            cpu,
        ),
        (
            "memory_working_set_bytes",
            "gauge",
            "Current working set of the",
            memory,
        ),
        ("swap_usage_bytes", "gauge", "Current swap usage of the", swap),
    ] {
        let unit = if kind == "counter" {
            " in core-seconds"
        } else {
            " in bytes"
        };
        let family = |text: &mut Text, subject: &str| {
            let family = format!("{subject}_{name}");
            text.family(&family, kind, &format!("[STABLE] {what} {subject}{unit}"));
            family
        };
        let family_name = family(&mut text, "container");
        for found in containers() {
            let labels = of_container(found);
            let labels: Labels<'_> = labels.iter().map(|(label, value)| (*label, value.as_str())).collect();
            text.sample(&family_name, &labels, value(&found.figures), at);
        }
        let family_name = family(&mut text, "node");
        text.sample(&family_name, &[], value(&node.figures), at);
        let family_name = family(&mut text, "pod");
        for found in &node.pods {
            let labels = of_pod(found);
            let labels: Labels<'_> = labels.iter().map(|(label, value)| (*label, value.as_str())).collect();
            text.sample(&family_name, &labels, value(&found.figures), at);
        }
    }
    let name = "container_start_time_seconds";
    text.family(
        name,
        "gauge",
        "[STABLE] Start time of the container since unix epoch in seconds",
    );
    for found in containers() {
        let labels = of_container(found);
        let labels: Labels<'_> = labels.iter().map(|(label, value)| (*label, value.as_str())).collect();
        text.sample(name, &labels, found.measured.info.started_at.seconds() as f64, None);
    }
    let help = "1 if there was an error while getting container metrics, 0 otherwise";
    for name in ["resource_scrape_error", "scrape_error"] {
        text.family(name, "gauge", help);
        text.sample(name, &[], 0.0, None);
    }
    text.0
}

/// Returns the document `/metrics`, with what dashboards ask of the kubelet itself.
pub(super) fn kubelet(node: &NodeFigures, counts: &Counts) -> String {
    let mut text = Text::default();
    text.operations(counts);
    agent_text::add_pod_work(&mut text, counts);
    text.family(
        "kubelet_node_name",
        "gauge",
        "[ALPHA] The node's name. The count is always 1.",
    );
    text.sample("kubelet_node_name", &[("node", &node.name)], 1.0, None);
    text.family(
        "kubelet_running_pods",
        "gauge",
        "[ALPHA] Number of pods that have a running pod sandbox",
    );
    text.sample("kubelet_running_pods", &[], node.pods.len() as f64, None);
    let name = "kubelet_running_containers";
    text.family(name, "gauge", "[ALPHA] Number of containers currently running");
    let running: usize = node.pods.iter().map(|pod| pod.containers.len()).sum();
    text.sample(name, &[("container_state", "running")], running as f64, None);
    // Pods can share a claim, but a page must not repeat a series.
    let mut claims = BTreeMap::new();
    for pod in &node.pods {
        for (_, claim, system) in &pod.claims {
            claims.insert((pod.pod.namespace.as_str(), claim.as_str()), system);
        }
    }
    let families: [VolumeFamily; 6] = [
        ("capacity_bytes", "Capacity in bytes of the volume", |system| {
            system.capacity_bytes
        }),
        ("available_bytes", "Number of available bytes in the volume", |system| {
            system.available_bytes
        }),
        ("used_bytes", "Number of used bytes in the volume", |system| {
            system.capacity_bytes.saturating_sub(system.available_bytes)
        }),
        ("inodes", "Maximum number of inodes in the volume", |system| {
            system.inodes
        }),
        ("inodes_free", "Number of free inodes in the volume", |system| {
            system.inodes_free
        }),
        ("inodes_used", "Number of used inodes in the volume", |system| {
            system.inodes.saturating_sub(system.inodes_free)
        }),
    ];
    for (name, help, value) in families {
        let name = format!("kubelet_volume_stats_{name}");
        text.family(&name, "gauge", &format!("[ALPHA] {help}"));
        for (&(namespace, claim), &system) in &claims {
            let labels = [("namespace", namespace), ("persistentvolumeclaim", claim)];
            text.sample(&name, &labels, value(system) as f64, None);
        }
    }
    text.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::testing;
    use std::time::Duration;
    use trireme_node_base::metrics::OperationCounts;

    fn has(text: &str, line: &str) {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }

    #[test]
    fn dashboards_find_cadvisors_metrics() {
        let text = cadvisor(&testing::node());
        let of_app =
            "id=\"/kubepods/poduid-1/c1\",image=\"example.com/app:1\",name=\"c1\",namespace=\"shop\",pod=\"web\"";
        has(
            &text,
            &format!("container_cpu_usage_seconds_total{{container=\"app\",cpu=\"total\",{of_app}}} 2.5 1000000"),
        );
        has(
            &text,
            &format!("container_memory_working_set_bytes{{container=\"app\",{of_app}}} 200 1000000"),
        );
        has(
            &text,
            &format!("container_cpu_cfs_throttled_periods_total{{container=\"app\",{of_app}}} 3 1000000"),
        );
        has(
            &text,
            "container_network_receive_bytes_total{container=\"\",id=\"/kubepods/poduid-1\",image=\"\",interface=\"eth0\",\
             name=\"\",namespace=\"shop\",pod=\"web\"} 10 1000000",
        );
        has(&text, "machine_memory_bytes 5000");
    }

    #[test]
    fn the_metrics_server_finds_its_metrics() {
        let text = resource(&testing::node());
        let labels = "{container=\"app\",namespace=\"shop\",pod=\"web\"}";
        has(&text, &format!("container_cpu_usage_seconds_total{labels} 2.5 1000000"));
        has(&text, &format!("container_start_time_seconds{labels} 900"));
        has(
            &text,
            "pod_memory_working_set_bytes{namespace=\"shop\",pod=\"web\"} 200 1000000",
        );
        has(&text, "node_cpu_usage_seconds_total 2.5 1000000");
        has(&text, "resource_scrape_error 0");
    }

    #[test]
    fn a_claim_of_two_pods_has_one_series() {
        let mut node = testing::node();
        node.pods.extend(testing::node().pods);
        let text = kubelet(&node, &OperationCounts::default().read());
        assert_eq!(text.matches("\nkubelet_volume_stats_used_bytes{").count(), 1, "{text}");
    }

    #[test]
    fn the_kubelets_own_metrics_tell_of_claims() {
        let counts = OperationCounts::default();
        counts.listed(tokio::time::Instant::now(), Duration::from_millis(20));
        counts.ended("run_podsandbox", Duration::from_secs(2), false);
        let text = kubelet(&testing::node(), &counts.read());
        has(&text, "kubelet_pleg_relist_duration_seconds_bucket{le=\"0.01\"} 0");
        has(&text, "kubelet_pleg_relist_duration_seconds_bucket{le=\"0.025\"} 1");
        has(
            &text,
            "kubelet_runtime_operations_total{operation_type=\"run_podsandbox\"} 1",
        );
        has(
            &text,
            "kubelet_runtime_operations_errors_total{operation_type=\"run_podsandbox\"} 1",
        );
        has(&text, "kubelet_running_pods 1");
        let labels = "{namespace=\"shop\",persistentvolumeclaim=\"data-web-0\"}";
        has(&text, &format!("kubelet_volume_stats_available_bytes{labels} 400"));
        let mut odd = Text::default();
        odd.sample("m", &[("l", "a\"b\\c\n")], 1.0, None);
        assert_eq!(odd.0, "m{l=\"a\\\"b\\\\c\\n\"} 1\n");
    }
}
