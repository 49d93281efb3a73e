//! Table cells of a pod.
//!
//! The status cell shows the most important fact: the reason for waiting, how the pod ended, or that it is being
//! deleted.

use std::collections::BTreeMap;

use trireme_proto::api::{
    core::v1::{Container, ContainerState, ContainerStatus, Pod, PodSpec, PodStatus},
    meta::v1::Time,
};

use crate::{
    columns::{NONE, age, or_none, since},
    facts::pods::is_finished,
    kind::metadata_of,
};

/// Status reason of a pod on a lost node.
const NODE_LOST: &str = "NodeLost";

/// Sums over the containers of a pod.
#[derive(Default)]
struct Tally {
    ready: usize,
    restarts: i64,
    last_restart: Option<Time>,
}

/// Returns the cells of a pod.
pub(super) fn cells(pod: &Pod, now: Time) -> Vec<String> {
    let (no_spec, no_status) = (PodSpec::default(), PodStatus::default());
    let spec = pod.spec.as_ref().unwrap_or(&no_spec);
    let status = pod.status.as_ref().unwrap_or(&no_status);
    let (text, tally) = summary(pod, spec, status);
    let sidecars = spec
        .init_containers
        .iter()
        .filter(|container| is_sidecar(Some(container)))
        .count();
    let restarts = match &tally.last_restart {
        Some(then) if tally.restarts != 0 => format!("{} ({} ago)", tally.restarts, since(Some(then), now)),
        _ => tally.restarts.to_string(),
    };
    vec![
        format!("{}/{}", tally.ready, spec.containers.len() + sidecars),
        text,
        restarts,
        age(metadata_of(pod), now),
        or_none(status.pod_ips.first().map_or(&status.pod_ip, |address| &address.ip)),
        or_none(&spec.node_name),
        or_none(&status.nominated_node_name),
        readiness_gates(spec, status),
    ]
}

fn summary(pod: &Pod, spec: &PodSpec, status: &PodStatus) -> (String, Tally) {
    let mut text = if status.reason.is_empty() {
        status.phase.clone()
    } else {
        status.reason.clone()
    };
    if status
        .conditions
        .iter()
        .any(|condition| condition.r#type == "PodScheduled" && condition.reason == "SchedulingGated")
    {
        text = "SchedulingGated".into();
    }
    let (mut tally, sidecars, initializing) = init_containers(spec, status);
    if let Some(reason) = &initializing {
        text.clone_from(reason);
    }
    if initializing.is_none() || has_condition(status, "Initialized") {
        tally = sidecars;
        containers(status, &mut text, &mut tally);
    }
    if metadata_of(pod).deletion_timestamp.is_some() {
        if status.reason == NODE_LOST {
            text = "Unknown".into();
        } else if !is_finished(pod) {
            text = "Terminating".into();
        }
    }
    (text, tally)
}

/// Returns sums over init containers and sidecars, and the reason if the pod is still initializing.
fn init_containers(spec: &PodSpec, status: &PodStatus) -> (Tally, Tally, Option<String>) {
    let (mut all, mut sidecars) = (Tally::default(), Tally::default());
    let by_name: BTreeMap<&String, &Container> = spec.init_containers.iter().map(|one| (&one.name, one)).collect();
    for (index, container) in status.init_container_statuses.iter().enumerate() {
        all.count_restarts(container);
        let sidecar = is_sidecar(by_name.get(&container.name).copied());
        if sidecar {
            sidecars.count_restarts(container);
        }
        let state = container.state.clone().unwrap_or_default();
        if state.terminated.as_ref().is_some_and(|ended| ended.exit_code == 0) {
            continue;
        }
        if sidecar && container.started == Some(true) {
            let ready = usize::from(container.ready);
            all.ready += ready;
            sidecars.ready += ready;
            continue;
        }
        let reason = match ended_or_waiting(&state) {
            Some(reason) if reason != "PodInitializing" => format!("Init:{reason}"),
            _ => format!("Init:{index}/{}", spec.init_containers.len()),
        };
        return (all, sidecars, Some(reason));
    }
    (all, sidecars, None)
}

/// Adds the main containers. The first one with a reason sets the status.
fn containers(status: &PodStatus, text: &mut String, tally: &mut Tally) {
    let (mut running, mut failure) = (false, None);
    for container in status.container_statuses.iter().rev() {
        tally.count_restarts(container);
        let state = container.state.clone().unwrap_or_default();
        if let Some(reason) = ended_or_waiting(&state) {
            if state.terminated.as_ref().is_some_and(|ended| ended.exit_code != 0) {
                failure = Some(reason.clone());
            }
            *text = reason;
        } else if container.ready && state.running.is_some() {
            running = true;
            tally.ready += 1;
        }
    }
    // A pod is not completed while other containers run, or if one has failed.
    if text == "Completed" {
        match failure {
            _ if running && has_condition(status, "Ready") => "Running".clone_into(text),
            Some(reason) => *text = reason,
            None if running => "NotReady".clone_into(text),
            None => {}
        }
    }
}

/// Returns the reason for which a container waits or ended.
fn ended_or_waiting(state: &ContainerState) -> Option<String> {
    if let Some(waiting) = state.waiting.as_ref().filter(|waiting| !waiting.reason.is_empty()) {
        return Some(waiting.reason.clone());
    }
    let ended = state.terminated.as_ref()?;
    Some(match (ended.reason.as_str(), ended.signal) {
        ("", 0) => format!("ExitCode:{}", ended.exit_code),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    })
}

impl Tally {
    fn count_restarts(&mut self, container: &ContainerStatus) {
        self.restarts += i64::from(container.restart_count);
        let ended = container
            .last_state
            .as_ref()
            .and_then(|state| state.terminated.as_ref());
        if let Some(finished) = ended.and_then(|ended| ended.finished_at) {
            let later = self.last_restart.is_none_or(|last| finished.seconds > last.seconds);
            if later {
                self.last_restart = Some(finished);
            }
        }
    }
}

fn readiness_gates(spec: &PodSpec, status: &PodStatus) -> String {
    if spec.readiness_gates.is_empty() {
        return NONE.into();
    }
    let met = spec
        .readiness_gates
        .iter()
        .filter(|gate| has_condition(status, &gate.condition_type))
        .count();
    format!("{met}/{}", spec.readiness_gates.len())
}

fn has_condition(status: &PodStatus, name: &str) -> bool {
    status
        .conditions
        .iter()
        .any(|condition| condition.r#type == name && condition.status == "True")
}

fn is_sidecar(container: Option<&Container>) -> bool {
    container.is_some_and(|container| container.restart_policy.as_deref() == Some("Always"))
}
