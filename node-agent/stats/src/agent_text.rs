//! Metrics of the agent's own work on volumes, control groups and services, with the names of the kubelet and kube-proxy. Pure.

use super::text::Text;
use trireme_node_base::metrics::Counts;
use trireme_pod::pressure::Signal;
use trireme_proto::prometheus::{cpu_seconds, resident_bytes};

/// Adds the metrics of volumes, control groups and evictions.
pub(super) fn add_pod_work(text: &mut Text, counts: &Counts) {
    let name = "storage_operation_duration_seconds";
    text.family(name, "histogram", "Duration of an operation on all volumes of a pod.");
    for ((operation, succeeded), found) in &counts.storage {
        let status = if *succeeded { "success" } else { "fail-unknown" };
        text.histogram(name, &[("operation_name", *operation), ("status", status)], found);
    }
    let name = "volume_manager_total_volumes";
    text.family(name, "gauge", "Number of volumes that pods need, and that are ready.");
    for (state, count) in [
        ("desired_state_of_world", counts.volumes_wanted),
        ("actual_state_of_world", counts.volumes_ready),
    ] {
        text.sample(name, &[("state", state)], count as f64, None);
    }
    let name = "kubelet_cgroup_manager_duration_seconds";
    text.family(name, "histogram", "Time to create the control group of a pod.");
    text.histogram(name, &[("operation_type", "create")], &counts.groups);
    let name = "kubelet_evictions";
    text.family(name, "counter", "Number of evicted pods.");
    // Without a 0 before it, `rate` would miss the first eviction.
    let mut evictions = counts.evictions.clone();
    for signal in Signal::ALL {
        evictions.entry(signal.name()).or_insert(0);
    }
    for (signal, count) in evictions {
        text.sample(name, &[("eviction_signal", signal)], count as f64, None);
    }
}

/// Returns the document `/metrics/kube-proxy`.
pub(super) fn proxy(counts: &Counts) -> String {
    let mut text = Text::default();
    let name = "kubeproxy_sync_proxy_rules_duration_seconds";
    text.family(name, "histogram", "Time to write changes of services to the kernel.");
    text.histogram(name, &[], &counts.service_syncs);
    let name = "kubeproxy_sync_proxy_rules_nftables_sync_failures_total";
    text.family(name, "counter", "Number of failures of the service proxy.");
    text.sample(name, &[], counts.service_failures as f64, None);
    text.0
}

/// Returns the metrics of a process, from its files `stat` and `status` in `/proc`.
pub(super) fn process(stat: &str, status: &str) -> String {
    let mut text = Text::default();
    let name = "process_cpu_seconds_total";
    text.family(name, "counter", "Processor time of the agent.");
    text.sample(name, &[], cpu_seconds(stat), None);
    let name = "process_resident_memory_bytes";
    text.family(name, "gauge", "Memory of the agent that is in RAM.");
    text.sample(name, &[], resident_bytes(status), None);
    text.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use trireme_node_base::metrics::OperationCounts;

    #[test]
    fn the_agents_work_is_counted_under_kubernetes_names() {
        let counts = OperationCounts::default();
        counts.volumes_ended("volume_mount", Duration::from_secs(2), false);
        counts.set_volumes(3, 1);
        counts.evicted("memory.available");
        counts.services_synced(Duration::from_secs(1));
        let mut text = Text(proxy(&counts.read()));
        add_pod_work(&mut text, &counts.read());
        for line in [
            "storage_operation_duration_seconds_sum{operation_name=\"volume_mount\",status=\"fail-unknown\"} 2",
            "volume_manager_total_volumes{state=\"actual_state_of_world\"} 1",
            "kubelet_evictions{eviction_signal=\"memory.available\"} 1",
            "kubelet_evictions{eviction_signal=\"pid.available\"} 0",
            "kubeproxy_sync_proxy_rules_duration_seconds_count 1",
        ] {
            assert!(
                text.0.lines().any(|found| found == line),
                "{line} is not in\n{}",
                text.0
            );
        }
    }
}
