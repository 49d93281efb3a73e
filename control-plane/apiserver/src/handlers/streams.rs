//! Resolves a request for a stream into a pod to the pod's node, which opens it.

use std::sync::{Arc, LazyLock};

use trireme_auth::{Budget, CallerBudgets, Identity, Permit, Slot, Subresource};
use trireme_base::{
    environment::Environment,
    limits::{BODY_RETRY, scaled::POD_STREAMS},
    status::ApiError,
};
use trireme_cluster::nodes::{NodeAccess, NodeStream, tunnel::holding};
use trireme_kinds::{
    facts::{owners, pods},
    object::ObjectKey,
};
use trireme_proto::{
    api::core::v1::{Container, EphemeralContainer, Pod, PodSpec},
    v1::{PortAction, ProxyAction, StreamRequest, StreamTarget, stream_target::Action},
};
use trireme_registry::{ReadFrom, Registry, admission::ops_of};

use super::logs::container;

/// Counts the logs and streams of each tenant. Each holds unread data in both directions.
static STREAMS: LazyLock<CallerBudgets> = LazyLock::new(|| CallerBudgets::scaled(POD_STREAMS));

/// Counts a new log or stream, or the connection that carries it.
pub(crate) fn admit_stream(budget: &Arc<Budget>) -> Result<Slot, ApiError> {
    let message = "too many requests: too many logs and streams into pods are open; close some";
    budget
        .slot()
        .ok_or_else(|| ApiError::too_many_requests(message, BODY_RETRY))
}

/// Counts a new log or stream of a caller.
pub(crate) fn admit_stream_of(identity: &Identity) -> Result<Slot, ApiError> {
    admit_stream(&STREAMS.of_tenant(identity))
}

/// Returns only the names of the containers, and their first ports.
fn outline(spec: &PodSpec) -> PodSpec {
    let short = |container: &Container| Container {
        name: container.name.clone(),
        ports: container.ports.iter().take(1).cloned().collect(),
        ..Container::default()
    };
    let debugger = |container: &EphemeralContainer| {
        let mut named = EphemeralContainer::default();
        if let Some(common) = &container.ephemeral_container_common {
            let own = named.ephemeral_container_common.get_or_insert_default();
            own.name.clone_from(&common.name);
        }
        named
    };
    PodSpec {
        containers: spec.containers.iter().map(short).collect(),
        init_containers: spec.init_containers.iter().map(short).collect(),
        ephemeral_containers: spec.ephemeral_containers.iter().map(debugger).collect(),
        ..PodSpec::default()
    }
}

/// A pod that has a node.
#[derive(Debug, Clone)]
pub(crate) struct PodOnNode {
    key: ObjectKey,
    uid: String,
    node: String,
    spec: PodSpec,
    /// Addresses in the pod's status.
    addresses: Vec<String>,
    /// Counts the streams of the caller.
    budget: Arc<Budget>,
}

impl PodOnNode {
    /// Finds the pod. `part` is the subresource that the permit allows.
    ///
    /// # Errors
    /// `NotFound`, and `BadRequest` if the pod has no node yet.
    pub(crate) async fn find(
        registry: &Registry,
        permit: &Permit,
        part: Subresource,
        key: &ObjectKey,
    ) -> Result<Self, ApiError> {
        let stored = registry
            .get_part(permit, ops_of("", "pods"), part, key, ReadFrom::Latest)
            .await?;
        let (key, budget) = (key.clone(), STREAMS.of_tenant(permit.identity()));
        registry
            .excerpt(stored, move |pod: &Pod| Self::of(pod, key, budget))
            .await
    }

    fn of(pod: &Pod, key: ObjectKey, budget: Arc<Budget>) -> Result<Self, ApiError> {
        let spec = pods::spec(pod);
        if spec.node_name.is_empty() {
            return Err(ApiError::bad_request(format!(
                "pod {} does not have a host assigned",
                key.name
            )));
        }
        let addresses = pod.status.iter().flat_map(|status| &status.pod_ips);
        Ok(Self {
            key,
            uid: owners::uid_of(pod).to_owned(),
            node: spec.node_name.clone(),
            addresses: addresses.map(|address| address.ip.clone()).collect(),
            spec: outline(spec),
            budget,
        })
    }

    /// Counts streams for another caller than the one that found the pod.
    pub(crate) fn count_for(&mut self, identity: &Identity) {
        self.budget = STREAMS.of_tenant(identity);
    }

    /// Drops the spec, which can be large. Connections to ports do not need it.
    pub(crate) fn without_spec(mut self) -> Self {
        self.spec = PodSpec::default();
        self
    }

    /// Returns the name of the pod's node.
    pub(crate) fn node(&self) -> &str {
        &self.node
    }

    /// Returns the addresses in the pod's status.
    pub(crate) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Returns the first port that a container declares.
    pub(crate) fn first_port(&self) -> Option<i32> {
        let mut ports = self.spec.containers.iter().flat_map(|container| &container.ports);
        ports.next().map(|port| port.container_port)
    }

    /// Opens a stream into the pod.
    ///
    /// # Errors
    /// `BadRequest` for an invalid action, `TooManyRequests`, and those of the node.
    pub(crate) async fn open(
        &self,
        nodes: &dyn NodeAccess,
        environment: &Environment,
        action: Action,
    ) -> Result<NodeStream, ApiError> {
        let target = StreamTarget {
            namespace: self.key.namespace.clone(),
            pod: self.key.name.clone(),
            action: Some(self.checked(action)?),
        };
        let request = StreamRequest {
            request_id: environment.uid(),
            node: self.node.clone(),
            pod_uid: self.uid.clone(),
            target: Some(target),
        };
        let slot = admit_stream(&self.budget)?;
        let NodeStream { sender, frames } = nodes.open_stream(request).await?;
        let frames = holding(slot, frames);
        Ok(NodeStream { sender, frames })
    }

    /// Checks an action, and fills in the name of the only container.
    fn checked(&self, mut action: Action) -> Result<Action, ApiError> {
        let (named, streams) = match &mut action {
            Action::Exec(exec) => {
                if exec.command.is_empty() {
                    return Err(ApiError::bad_request(
                        "you must specify at least one command for the container",
                    ));
                }
                (&mut exec.container, exec.streams.get_or_insert_default())
            }
            Action::Attach(attach) => (&mut attach.container, attach.streams.get_or_insert_default()),
            Action::Image(_) => return Err(ApiError::bad_request("images belong to nodes, not to pods")),
            Action::Document(_) => return Err(ApiError::bad_request("a pod has no documents")),
            Action::Port(PortAction { port }) | Action::Proxy(ProxyAction { port, .. }) => {
                return if (1..=u32::from(u16::MAX)).contains(port) {
                    Ok(action)
                } else {
                    Err(ApiError::bad_request(format!(
                        "port {port} is not between 1 and {}",
                        u16::MAX
                    )))
                };
            }
        };
        *named = container(&self.spec, &self.key.name, named)?;
        // A terminal has one output.
        streams.stderr &= !streams.tty;
        if !(streams.stdin || streams.stdout || streams.stderr) {
            return Err(ApiError::bad_request(
                "you must specify at least 1 of stdin, stdout, stderr",
            ));
        }
        Ok(action)
    }
}

impl std::fmt::Display for PodOnNode {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "pod {}, uid {}", self.key.name, self.uid)
    }
}

/// Opens connections to the ports of one pod.
#[derive(Clone)]
pub(crate) struct PodPorts {
    pub(crate) pod: PodOnNode,
    /// Reaches the pod's node.
    pub(crate) nodes: Arc<dyn NodeAccess>,
    /// Source of request ids.
    pub(crate) environment: Environment,
}

impl PodPorts {
    /// Connects to a port.
    ///
    /// # Errors
    /// As [`PodOnNode::open`].
    pub(crate) async fn connect(&self, port: u16) -> Result<NodeStream, ApiError> {
        let action = Action::Port(PortAction { port: port.into() });
        self.pod.open(&*self.nodes, &self.environment, action).await
    }
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::{AttachAction, ExecAction, StandardStreams};

    use super::*;

    fn pod() -> PodOnNode {
        let main = Container {
            name: "main".to_owned(),
            ..Container::default()
        };
        PodOnNode {
            key: ObjectKey::new("shop", "web"),
            uid: "u".to_owned(),
            node: "n1".to_owned(),
            spec: PodSpec {
                containers: vec![main],
                ..PodSpec::default()
            },
            addresses: Vec::new(),
            budget: Budget::new(1),
        }
    }

    fn streams(stdin: bool, output: bool, tty: bool) -> Option<StandardStreams> {
        Some(StandardStreams {
            stdin,
            stdout: output,
            stderr: output,
            tty,
        })
    }

    #[test]
    fn an_outline_has_only_what_streams_need() {
        let mut spec = pod().spec;
        spec.hostname = "web".to_owned();
        spec.containers[0].args.push("large".to_owned());
        assert_eq!(outline(&spec), pod().spec);
    }

    #[test]
    fn actions_are_completed() {
        let exec = |container: &str, streams| {
            Action::Exec(ExecAction {
                container: container.to_owned(),
                command: vec!["ls".to_owned()],
                streams,
            })
        };
        let checked = pod().checked(exec("", streams(true, true, true))).expect("valid");
        let mut terminal = streams(true, true, true).expect("set");
        terminal.stderr = false;
        assert_eq!(checked, exec("main", Some(terminal)));
        let checked = pod().checked(exec("main", streams(false, true, false)));
        assert_eq!(checked.expect("valid"), exec("main", streams(false, true, false)));
    }

    #[test]
    fn invalid_actions_say_what_is_wrong() {
        let attach = |container: &str, streams| {
            Action::Attach(AttachAction {
                container: container.to_owned(),
                streams,
            })
        };
        let port = |port| Action::Port(PortAction { port });
        for (action, words) in [
            (Action::Exec(ExecAction::default()), "at least one command"),
            (attach("", None), "at least 1 of stdin, stdout, stderr"),
            (attach("", streams(false, false, true)), "at least 1 of"),
            (attach("other", streams(true, true, false)), "other is not valid"),
            (port(0), "port 0 is not between"),
            (port(65_536), "port 65536 is not between"),
        ] {
            let error = pod().checked(action).expect_err(words);
            assert!(error.message().contains(words), "{error}");
        }
        assert!(pod().checked(port(65_535)).is_ok());
    }
}
