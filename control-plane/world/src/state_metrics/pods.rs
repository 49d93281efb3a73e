//! Metrics of pods and their containers.

use std::collections::BTreeMap;

use trireme_kinds::{
    facts::{owners, pods},
    kind::metadata_of,
};
use trireme_proto::api::{
    core::v1::{ContainerStatus, Pod, ResourceRequirements},
    meta::v1::Quantity,
};

use super::family::{Family, Samples, family, text_of};

const PHASES: [&str; 5] = ["Pending", "Running", "Succeeded", "Failed", "Unknown"];

pub(super) const PODS: &[Family<Pod>] = &[
    family("kube_pod_info", "Node, addresses and creator.", info),
    family("kube_pod_created", "Time of creation.", |pod, out| {
        out.time(metadata_of(pod).creation_timestamp);
    }),
    family(
        "kube_pod_start_time",
        "Time at which the node accepted the pod.",
        |pod, out| {
            out.time(pods::status(pod).start_time);
        },
    ),
    family(
        "kube_pod_deletion_timestamp",
        "Time by which the pod must end.",
        |pod, out| {
            out.time(metadata_of(pod).deletion_timestamp);
        },
    ),
    family("kube_pod_owner", "Owners.", |pod, out| out.owners(metadata_of(pod))),
    family("kube_pod_status_phase", "Phase.", |pod, out| {
        out.one_of("phase", &PHASES, &pods::status(pod).phase);
    }),
    family("kube_pod_status_ready", "Status of the condition Ready.", |pod, out| {
        if let Some(ready) = pods::condition(pod, "Ready") {
            out.condition(&[], "condition", &ready.status);
        }
    }),
    family(
        "kube_pod_status_unschedulable",
        "1 if no node suits the pod.",
        |pod, out| {
            if scheduling_reason(pod) == "Unschedulable" {
                out.add(&[], 1);
            }
        },
    ),
    family(
        "kube_pod_status_reason",
        "Reason why the pod has ended or is held back.",
        reason,
    ),
    family(
        "kube_pod_container_info",
        "Image and id of each container.",
        |pod, out| {
            for status in &pods::status(pod).container_statuses {
                let facts = [
                    ("container", status.name.as_str()),
                    ("image", status.image.as_str()),
                    ("container_id", status.container_id.as_str()),
                ];
                out.add(&facts, 1);
            }
        },
    ),
    family(
        "kube_pod_container_resource_requests",
        "Requested resources.",
        |pod, out| {
            resources(pod, out, |resources| &resources.requests);
        },
    ),
    family(
        "kube_pod_container_resource_limits",
        "Limits of resources.",
        |pod, out| {
            resources(pod, out, |resources| &resources.limits);
        },
    ),
    family(
        "kube_pod_container_status_ready",
        "1 if the container is ready.",
        |pod, out| {
            for status in &pods::status(pod).container_statuses {
                out.add(&[("container", status.name.as_str())], status.ready);
            }
        },
    ),
    family("kube_pod_container_status_restarts_total", "Restarts.", |pod, out| {
        for status in &pods::status(pod).container_statuses {
            out.add(&[("container", status.name.as_str())], status.restart_count);
        }
    }),
    family(
        "kube_pod_container_status_waiting_reason",
        "Reason why the container waits.",
        |pod, out| {
            reasons(&pods::status(pod).container_statuses, out, waiting_reason);
        },
    ),
    family(
        "kube_pod_init_container_status_waiting_reason",
        "Reason why the container waits.",
        |pod, out| {
            reasons(&pods::status(pod).init_container_statuses, out, waiting_reason);
        },
    ),
    family(
        "kube_pod_container_status_terminated_reason",
        "Reason why the container ended.",
        |pod, out| {
            reasons(&pods::status(pod).container_statuses, out, terminated_reason);
        },
    ),
    family(
        "kube_pod_container_status_last_terminated_reason",
        "Reason why the previous run ended.",
        |pod, out| {
            reasons(&pods::status(pod).container_statuses, out, last_terminated_reason);
        },
    ),
];

fn info(pod: &Pod, out: &mut Samples) {
    let (spec, status) = (pods::spec(pod), pods::status(pod));
    let creator = owners::controller_of(metadata_of(pod));
    let facts = [
        ("host_ip", status.host_ip.as_str()),
        ("pod_ip", status.pod_ip.as_str()),
        ("node", spec.node_name.as_str()),
        ("created_by_kind", creator.map_or("", |owner| owner.kind.as_str())),
        ("created_by_name", creator.map_or("", |owner| owner.name.as_str())),
        ("priority_class", spec.priority_class_name.as_str()),
        ("host_network", text_of(spec.host_network)),
    ];
    out.add(&facts, 1);
}

/// Returns the reason of the condition `PodScheduled`; empty if there is none.
fn scheduling_reason(pod: &Pod) -> &str {
    pods::condition(pod, "PodScheduled").map_or("", |found| found.reason.as_str())
}

/// Adds only the reasons that apply. Samples with 0 for the others would make the page a third larger.
fn reason(pod: &Pod, out: &mut Samples) {
    let own = pods::status(pod).reason.as_str();
    if !own.is_empty() {
        out.add(&[("reason", own)], 1);
    }
    if !pods::spec(pod).scheduling_gates.is_empty() {
        out.add(&[("reason", "SchedulingGated")], 1);
    }
}

fn resources(pod: &Pod, out: &mut Samples, side: fn(&ResourceRequirements) -> &BTreeMap<String, Quantity>) {
    let spec = pods::spec(pod);
    for container in &spec.containers {
        if let Some(resources) = &container.resources {
            let place = [
                ("container", container.name.as_str()),
                ("node", spec.node_name.as_str()),
            ];
            out.resources(&place, side(resources));
        }
    }
}

fn reasons(statuses: &[ContainerStatus], out: &mut Samples, reason_of: fn(&ContainerStatus) -> Option<&str>) {
    for status in statuses {
        if let Some(reason) = reason_of(status) {
            out.add(&[("container", status.name.as_str()), ("reason", reason)], 1);
        }
    }
}

fn waiting_reason(status: &ContainerStatus) -> Option<&str> {
    Some(status.state.as_ref()?.waiting.as_ref()?.reason.as_str())
}

fn terminated_reason(status: &ContainerStatus) -> Option<&str> {
    Some(status.state.as_ref()?.terminated.as_ref()?.reason.as_str())
}

fn last_terminated_reason(status: &ContainerStatus) -> Option<&str> {
    Some(status.last_state.as_ref()?.terminated.as_ref()?.reason.as_str())
}
