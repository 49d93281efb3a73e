//! Kubernetes events about the pods of this node, with Kubernetes' texts.
//!
//! The operations create most events. This file defines the type, and derives events from status changes.

use crate::pod_spec::spec_of;
use std::borrow::Cow;
use std::collections::BTreeMap;
use trireme_proto::api::core::v1::{Container, ContainerStatus, Pod, PodStatus};

/// An event about a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodEvent {
    /// The event is of type Warning.
    pub is_warning: bool,
    /// Machine-readable reason, in upper camel case.
    pub reason: Cow<'static, str>,
    /// Human-readable explanation.
    pub message: String,
    /// Path of the container in the object, such as `spec.containers{web}`. Empty for the pod itself.
    pub field_path: String,
}

impl PodEvent {
    /// Creates an event of type Normal.
    pub fn normal(reason: impl Into<Cow<'static, str>>, message: String) -> Self {
        Self {
            is_warning: false,
            reason: reason.into(),
            message: crate::message::shortened(message),
            field_path: String::new(),
        }
    }

    /// Creates an event of type Warning.
    pub fn warning(reason: impl Into<Cow<'static, str>>, message: String) -> Self {
        Self {
            is_warning: true,
            ..Self::normal(reason, message)
        }
    }

    /// Sets the container that the event is about.
    pub fn about(mut self, pod: Option<&Pod>, container: &str) -> Self {
        self.field_path = field_path(pod, container);
        self
    }
}

fn field_path(pod: Option<&Pod>, container: &str) -> String {
    let has = |containers: &[Container]| containers.iter().any(|candidate| candidate.name == container);
    let list = match pod.map(spec_of) {
        Some(spec) if has(&spec.init_containers) => "initContainers",
        Some(spec) if !spec.ephemeral_containers.is_empty() && !has(&spec.containers) => "ephemeralContainers",
        _ => "containers",
    };
    format!("spec.{list}{{{container}}}")
}

/// Returns the events for a status change: containers that start to wait.
pub fn of_status(pod: &Pod, before: Option<&PodStatus>, after: &PodStatus) -> Vec<PodEvent> {
    let mut events = Vec::new();
    let known = before.into_iter().flat_map(statuses);
    let reasons: BTreeMap<&str, &str> = known.map(|known| (known.name.as_str(), waiting(known).0)).collect();
    for status in statuses(after) {
        let (reason, message) = waiting(status);
        if reasons.get(status.name.as_str()) != Some(&reason) {
            events.extend(of_waiting(pod, status, reason, message));
        }
    }
    events
}

/// Returns the statuses of a pod's init containers and containers.
pub fn statuses(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    status.init_container_statuses.iter().chain(&status.container_statuses)
}

/// Returns reason and message of a waiting container.
fn waiting(status: &ContainerStatus) -> (&str, &str) {
    let waiting = status.state.as_ref().and_then(|state| state.waiting.as_ref());
    waiting.map_or(("", ""), |waiting| (&waiting.reason, &waiting.message))
}

fn of_waiting(pod: &Pod, status: &ContainerStatus, reason: &str, message: &str) -> Option<PodEvent> {
    let meta = pod.metadata.as_ref().map_or_else(Cow::default, Cow::Borrowed);
    let event = match reason {
        "CrashLoopBackOff" => PodEvent::warning(
            "BackOff",
            format!(
                "Back-off restarting failed container {} in pod {}_{}({})",
                status.name, meta.name, meta.namespace, meta.uid
            ),
        ),
        "ImagePullBackOff" => PodEvent::normal(
            "BackOff",
            format!("Back-off pulling image {:?}: {message}", status.image),
        ),
        "CreateContainerConfigError" => PodEvent::warning("Failed", format!("Error: {message}")),
        _ => return None,
    };
    Some(event.about(Some(pod), &status.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::api::core::v1::{ContainerState, ContainerStateWaiting};

    fn status(reason: &str) -> PodStatus {
        let waiting = ContainerStateWaiting {
            reason: reason.to_owned(),
            message: "because".to_owned(),
        };
        PodStatus {
            container_statuses: vec![ContainerStatus {
                name: "web".to_owned(),
                image: "shop/web:1".to_owned(),
                state: Some(ContainerState {
                    waiting: (!reason.is_empty()).then_some(waiting),
                    ..ContainerState::default()
                }),
                ..ContainerStatus::default()
            }],
            ..PodStatus::default()
        }
    }

    #[test]
    fn a_container_that_begins_to_wait_is_told_once() {
        for (before, after, expected) in [
            ("", "ContainerCreating", None),
            (
                "",
                "CrashLoopBackOff",
                Some("Back-off restarting failed container web in pod "),
            ),
            ("CrashLoopBackOff", "CrashLoopBackOff", None),
            ("CrashLoopBackOff", "", None),
            (
                "ErrImagePull",
                "ImagePullBackOff",
                Some("Back-off pulling image \"shop/web:1\": because"),
            ),
            ("", "CreateContainerConfigError", Some("Error: because")),
        ] {
            let events = of_status(&Pod::default(), Some(&status(before)), &status(after));
            match (events.as_slice(), expected) {
                ([], None) => {}
                ([event], Some(start)) => {
                    assert!(event.message.starts_with(start), "{}", event.message);
                    assert_eq!(event.field_path, "spec.containers{web}");
                }
                other => panic!("{before} to {after}: {other:?}"),
            }
        }
    }
}
