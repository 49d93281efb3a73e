//! Resolves a request for a container's log to a node, which sends the log.

use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use trireme_auth::{Permit, Subresource};
use trireme_base::status::{ApiError, Reason};
use trireme_cluster::nodes::{NodeAccess, tunnel::holding};
use trireme_kinds::{
    facts::{owners, pods},
    object::ObjectKey,
};
use trireme_policy::rbac::Access;
use trireme_proto::{
    api::core::v1::{ContainerState, EphemeralContainer, Pod, PodSpec},
    v1::{FetchLogs, LogsChunk, LogsRequest},
};
use trireme_registry::{ReadFrom, Registry, admission::ops_of};

use super::streams::admit_stream_of;

/// Access of a log collector. It follows all containers, so only the limits of namespaces and nodes apply to it.
const ALL_LOGS: Access<'static> = Access {
    verb: "get",
    group: "",
    resource: "pods",
    subresource: "log",
    namespace: "",
    name: "",
};

/// Finds the pod's node and requests the log from it. The log ends with the permission.
pub(crate) async fn logs(
    registry: &Registry,
    source: &dyn NodeAccess,
    permit: &Permit,
    key: &ObjectKey,
    mut request: LogsRequest,
) -> Result<BoxStream<'static, Result<LogsChunk, ApiError>>, ApiError> {
    let stored = registry
        .get_part(permit, ops_of("", "pods"), Subresource::Log, key, ReadFrom::Latest)
        .await?;
    let (name, wanted, previous) = (key.name.clone(), request.container.clone(), request.previous);
    let take = move |pod: &Pod| -> Result<_, ApiError> {
        let spec = pods::spec(pod);
        let chosen = container(spec, &name, &wanted)?;
        let why_none = no_run(pod, &chosen, previous);
        Ok((owners::uid_of(pod).to_owned(), spec.node_name.clone(), chosen, why_none))
    };
    let (pod_uid, node, chosen, why_none) = registry.excerpt(stored, take).await?;
    request.container = chosen;
    if node.is_empty() {
        return Err(ApiError::bad_request(format!(
            "pod {} does not have a host assigned",
            key.name
        )));
    }
    let fetch = FetchLogs {
        request_id: registry.environment().uid(),
        pod_uid,
        logs: Some(request),
    };
    let slot = if permit.identity().may(ALL_LOGS) {
        None
    } else {
        Some(admit_stream_of(permit.identity())?)
    };
    let mut chunks = source.logs(&node, fetch).await?;
    if let Some(slot) = slot {
        chunks = holding(slot, chunks);
    }
    let chunks = permit.end(registry.environment().now()).limit(chunks, Err);
    begun(chunks).await.map_err(|error| match (error.reason(), why_none) {
        (Reason::BadRequest, Some(why)) => ApiError::bad_request(why),
        _ => error,
    })
}

/// Waits for the first chunk, which a node sends at once, even for an empty log. An unreadable log is then an error
/// response instead of a response that breaks off.
async fn begun(
    mut chunks: BoxStream<'static, Result<LogsChunk, ApiError>>,
) -> Result<BoxStream<'static, Result<LogsChunk, ApiError>>, ApiError> {
    match chunks.next().await {
        None => Ok(stream::empty().boxed()),
        Some(first) => {
            let first = first?;
            Ok(stream::once(async { Ok(first) }).chain(chunks).boxed())
        }
    }
}

/// Explains why a container has no log, in Kubernetes' wording.
fn no_run(pod: &Pod, container: &str, previous: bool) -> Option<String> {
    let name = pod.metadata.as_ref().map_or("", |metadata| metadata.name.as_str());
    let status = pod.status.clone().unwrap_or_default();
    let all = status.init_container_statuses.iter().chain(&status.container_statuses);
    let mut all = all.chain(&status.ephemeral_container_statuses);
    let status = all.find(|status| status.name == container);
    let ended = |state: &Option<ContainerState>| state.as_ref().is_some_and(|state| state.terminated.is_some());
    let ran_before = status.is_some_and(|status| ended(&status.last_state));
    if previous {
        return (!ran_before).then(|| format!("previous terminated container {container:?} in pod {name:?} not found"));
    }
    let Some(status) = status else {
        return Some(format!("container {container:?} in pod {name:?} is not available"));
    };
    let waiting = status.state.as_ref().and_then(|state| state.waiting.as_ref());
    let why = match waiting.filter(|_| !ran_before)?.reason.as_str() {
        "ErrImagePull" => "image can't be pulled",
        "ImagePullBackOff" => "trying and failing to pull image",
        reason => reason,
    };
    Some(format!(
        "container {container:?} in pod {name:?} is waiting to start: {why}"
    ))
}

/// Returns the named container, or the only one.
pub(super) fn container(spec: &PodSpec, pod: &str, wanted: &str) -> Result<String, ApiError> {
    let common = |container: &EphemeralContainer| container.ephemeral_container_common.clone().unwrap_or_default();
    let debuggers = spec.ephemeral_containers.iter().map(|container| common(container).name);
    let containers = spec.init_containers.iter().chain(&spec.containers);
    let all: Vec<String> = containers
        .map(|container| container.name.clone())
        .chain(debuggers)
        .collect();
    match (wanted, spec.containers.as_slice()) {
        ("", [only]) => Ok(only.name.clone()),
        ("", several) => {
            let names: Vec<&str> = several.iter().map(|container| container.name.as_str()).collect();
            Err(ApiError::bad_request(format!(
                "a container name must be specified for pod {pod}, choose one of: [{}]",
                names.join(" ")
            )))
        }
        (name, _) if all.iter().any(|known| known == name) => Ok(name.to_owned()),
        (name, _) => Err(ApiError::bad_request(format!(
            "container {name} is not valid for pod {pod}; it has [{}]",
            all.join(" ")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_proto::api::core::v1::Container;

    use super::*;

    #[tokio::test]
    async fn a_log_that_cannot_be_read_is_an_error_before_it_begins() {
        let piece = |text: &'static str| Ok(LogsChunk { data: text.into() });
        let broken = || Err(ApiError::bad_request("no such run"));
        assert!(begun(stream::iter([broken()]).boxed()).await.is_err());
        let all = begun(stream::iter([piece("a"), piece("b"), broken()]).boxed()).await;
        let all: Vec<_> = all.expect("it begins").map(|piece| piece.is_ok()).collect().await;
        assert_eq!(all, [true, true, false]);
        assert_eq!(begun(stream::empty().boxed()).await.expect("empty").count().await, 0);
    }

    #[test]
    fn a_missing_run_is_told_in_kubernetes_words() {
        let check = |status: serde_json::Value, previous: bool| {
            let status =
                json!({"containerStatuses": [{"name": "c", "state": status["state"], "lastState": status["last"]}]});
            let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p"}, "status": status})).expect("a pod");
            no_run(&pod, "c", previous)
        };
        let (running, ended) = (json!({"running": {}}), json!({"terminated": {"exitCode": 1}}));
        let waiting = |reason: &str| json!({"waiting": {"reason": reason}});
        let wait = |why: &str| Some(format!("container \"c\" in pod \"p\" is waiting to start: {why}"));
        for (status, previous, expected) in [
            (json!({"state": running}), false, None),
            (
                json!({"state": running}),
                true,
                Some("previous terminated container \"c\" in pod \"p\" not found".to_owned()),
            ),
            (json!({"state": running, "last": ended}), true, None),
            (
                json!({"state": waiting("ContainerCreating")}),
                false,
                wait("ContainerCreating"),
            ),
            (
                json!({"state": waiting("ErrImagePull")}),
                false,
                wait("image can't be pulled"),
            ),
            // The log of the crashed container can be read.
            (
                json!({"state": waiting("CrashLoopBackOff"), "last": ended}),
                false,
                None,
            ),
        ] {
            assert_eq!(check(status.clone(), previous), expected, "{status} {previous}");
        }
    }

    #[test]
    fn the_container_is_the_only_one_or_the_one_named() {
        let named = |name: &str| Container {
            name: name.to_owned(),
            ..Container::default()
        };
        let one = PodSpec {
            containers: vec![named("a")],
            init_containers: vec![named("i")],
            ..PodSpec::default()
        };
        let two = PodSpec {
            containers: vec![named("a"), named("b")],
            ..PodSpec::default()
        };
        assert_eq!(container(&one, "p", "").expect("the only one"), "a");
        assert_eq!(container(&one, "p", "i").expect("named"), "i");
        assert_eq!(container(&two, "p", "b").expect("named"), "b");
        let error = container(&two, "p", "").expect_err("which?");
        assert!(error.message().ends_with("choose one of: [a b]"), "{error}");
        assert!(container(&two, "p", "c").is_err());
    }
}
