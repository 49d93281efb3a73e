//! Waits for the start of a container, and tells what holds it up.

use anyhow::Result;
use serde_json::Value;
use trireme_proto::v1::ApiResource;

use crate::exit::{Exit, Failure};
use crate::follow::Follow;
use crate::object::Object;
use crate::resources::Resources;
use crate::tell;

/// State of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// With the reason, if there is one.
    Waiting(String),
    /// The container is running.
    Running,
    /// The container has terminated.
    Ended,
}

/// Waits until a container runs or has ended. Unless it is to be `quiet`, tells what the container waits for.
pub async fn started(
    pod: &Object,
    container: &str,
    quiet: bool,
    pods_kind: &ApiResource,
    resources: &Resources,
) -> Result<State> {
    let mut follow = Follow::object(resources, pods_kind, pod.namespace(), pod.name());
    let mut told = String::new();
    let state = follow.until(|now| {
        let pod = now.first().ok_or_else(|| {
            let message = format!("pod/{} was deleted", pod.name());
            Failure::new(Exit::NotFound, message)
        })?;
        let state = state_of(pod, container);
        // A missing image, for example, can take long.
        if let State::Waiting(why) = &state
            && !quiet
            && !why.is_empty()
            && *why != told
        {
            tell!("container {container:?} is waiting: {why}");
            told.clone_from(why);
        }
        Ok((!matches!(state, State::Waiting(_))).then_some(state))
    });
    state.await
}

fn state_of(pod: &Object, container: &str) -> State {
    let ephemeral = pod.list("/status/ephemeralContainerStatuses").iter();
    let mut all = ephemeral.chain(pod.list("/status/containerStatuses"));
    let state = all
        .find(|status| status["name"] == container)
        .map(|status| &status["state"]);
    match state {
        Some(state) if state["running"].is_object() => State::Running,
        Some(state) if state["terminated"].is_object() => State::Ended,
        // A pod that was refused or evicted has no containers.
        _ if pod.has_finished() => State::Ended,
        Some(state) => State::Waiting(message(&state["waiting"]).to_owned()),
        None => State::Waiting(match pod.condition("PodScheduled") {
            Some(("False", _, why)) => why.to_owned(),
            _ => String::new(),
        }),
    }
}

fn message(waiting: &Value) -> &str {
    waiting["message"].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn states_are_found() {
        let waiting = |why: &str| State::Waiting(why.to_owned());
        let with = |state: Value| json!({"ephemeralContainerStatuses": [{"name": "a", "state": state}]});
        let unscheduled = json!({"type": "PodScheduled", "status": "False", "message": "no node is free"});
        for (status, expected) in [
            (
                with(json!({"waiting": {"reason": "ErrImagePull", "message": "no such image"}})),
                waiting("no such image"),
            ),
            (with(json!({"waiting": {"reason": "ContainerCreating"}})), waiting("")),
            (with(json!({"running": {}})), State::Running),
            (with(json!({"terminated": {"exitCode": 1}})), State::Ended),
            (
                json!({"containerStatuses": [{"name": "b", "state": {"running": {}}}]}),
                waiting(""),
            ),
            (json!({"phase": "Failed"}), State::Ended),
            (json!({"conditions": [unscheduled]}), waiting("no node is free")),
        ] {
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "status": status});
            assert_eq!(state_of(&Object::new(pod).unwrap(), "a"), expected, "{status}");
        }
    }
}
