//! Finds the target of a stream into a pod, and starts the stream.

use super::Driver;
use crate::agent::pods::PodState;
use crate::session::{self, ImageService, StreamJob, StreamSource};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use trireme_node_base::pod_spec::spec_of;
use trireme_proto::v1::StreamRequest;
use trireme_proto::v1::stream_target::Action;
use trireme_runtime::{ContainerState, SandboxState, StreamTo};

impl Driver {
    /// Opens a stream for the server that requested it.
    pub(super) fn open_stream(&mut self, server: String, request: StreamRequest) {
        let wanted = request.target.unwrap_or_default();
        let slot = self.stream_slots.take(&wanted.namespace);
        let target = match (wanted.action, self.pods.get(&self.own_uid(&request.pod_uid))) {
            (Some(Action::Image(action)), _) => Ok(StreamSource::Images(self.image_service(), action)),
            (Some(Action::Document(_)), _) => Ok(StreamSource::Documents(self.documents.clone())),
            (Some(Action::Proxy(proxy)), Some(state)) => {
                let node = &self.context.node;
                let address = open_address(state, node.addresses.first().copied(), node.isolates_files());
                address.and_then(|address| {
                    Ok(StreamSource::Address {
                        address: SocketAddr::new(address, port_of(proxy.port)?),
                        tls: proxy.tls,
                    })
                })
            }
            (action, Some(state)) => target_of(state, action).map(StreamSource::Runtime),
            (_, None) => Err("the pod is not on this node".to_owned()),
        };
        let job = StreamJob {
            request_id: request.request_id,
            server,
            target: if slot.is_some() {
                target
            } else {
                Err("too many streams are open on this node; close some, and try again".to_owned())
            },
        };
        let (cluster, runtime) = (self.cluster.clone(), Arc::clone(&self.context.runtime));
        self.tasks.spawn(trireme_task::boxed(async move {
            let _slot = slot;
            session::serve_stream(cluster, runtime, job).await;
        }));
    }

    fn image_service(&self) -> ImageService {
        ImageService {
            runtime: Arc::clone(&self.context.runtime),
            records: self.context.pulls.records.clone(),
            scratch: self.context.layout.arriving_images(),
        }
    }
}

fn port_of(number: u32) -> Result<u16, String> {
    u16::try_from(number).map_err(|_| format!("{number} is not a port"))
}

/// Returns the address at which other pods reach this one. `host` is the node's address, and `is_isolated` is true if pods have
/// a network of their own.
///
/// The address is the one that the runtime has given to the pod, whatever its status says. As in Kubernetes, loopback and
/// link-local addresses are refused, because the node's own services and those of its cloud answer there.
fn open_address(state: &PodState, host: Option<IpAddr>, is_isolated: bool) -> Result<IpAddr, String> {
    let mut sandboxes = state.observed.sandboxes.iter();
    let sandbox = sandboxes.rfind(|sandbox| sandbox.state == SandboxState::Ready);
    let sandbox = sandbox.ok_or("the pod is not running")?;
    let uses_host = state.pod.as_deref().is_some_and(|pod| spec_of(pod).host_network);
    let address = if uses_host {
        host
    } else {
        sandbox.addresses.first().copied()
    };
    let address = address.ok_or("the pod has no address")?;
    // Pods of the process runtime have loopback addresses of their own.
    let is_own_loopback = address.is_loopback() && !uses_host && !is_isolated;
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    let is_refused = is_link_local || address.is_loopback() || address.is_unspecified() || address.is_multicast();
    if is_refused && !is_own_loopback {
        return Err("address not allowed".to_owned());
    }
    Ok(address)
}

/// Returns the running container or the sandbox that an action names.
fn target_of(state: &PodState, action: Option<Action>) -> Result<StreamTo, String> {
    let running = |name: &str| {
        let mut containers = state.observed.containers.iter();
        let found = containers.find(|info| info.name == name && info.state == ContainerState::Running);
        found
            .map(|info| info.id.clone())
            // Kubernetes' wording.
            .ok_or_else(|| format!("container not found ({name:?})"))
    };
    match action {
        Some(Action::Exec(exec)) => Ok(StreamTo::Command {
            container_id: running(&exec.container)?,
            command: exec.command,
            streams: exec.streams.unwrap_or_default(),
        }),
        Some(Action::Attach(attach)) => Ok(StreamTo::Container {
            container_id: running(&attach.container)?,
            streams: attach.streams.unwrap_or_default(),
        }),
        Some(Action::Port(port)) => {
            let mut sandboxes = state.observed.sandboxes.iter();
            let sandbox = sandboxes.rfind(|sandbox| sandbox.state == SandboxState::Ready);
            Ok(StreamTo::Port {
                sandbox_id: sandbox.ok_or("the pod is not running")?.id.clone(),
                port: port_of(port.port)?,
            })
        }
        Some(Action::Image(_) | Action::Proxy(_) | Action::Document(_)) | None => {
            Err("this agent does not know the requested kind of stream".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_node_base::pod_spec::PodIdentity;
    use trireme_node_base::time::Moment;
    use trireme_proto::api::core::v1::{Pod, PodSpec, PodStatus};
    use trireme_proto::v1::{AttachAction, PortAction};
    use trireme_runtime::{ContainerInfo, SandboxInfo};

    fn container(id: &str, state: ContainerState) -> ContainerInfo {
        ContainerInfo {
            id: id.to_owned(),
            sandbox_id: String::new(),
            pod: PodIdentity::default(),
            name: "main".to_owned(),
            attempt: 0,
            state,
            image: String::new(),
            image_id: String::new(),
            user: None,
            created_at: Moment::default(),
            started_at: Moment::default(),
            finished_at: Moment::default(),
            exit_code: 0,
            reason: String::new(),
            message: String::new(),
        }
    }

    #[test]
    fn a_request_is_proxied_only_to_an_address_of_the_pod() {
        for (address, is_isolated, uses_host, expected) in [
            ("10.0.0.5", true, false, Ok("10.0.0.5")),
            ("fd00::5", true, false, Ok("fd00::5")),
            ("127.0.0.1", true, false, Err("address not allowed")),
            ("127.8.0.5", false, false, Ok("127.8.0.5")),
            ("127.0.0.1", false, true, Err("address not allowed")),
            ("169.254.169.254", true, false, Err("address not allowed")),
            ("169.254.169.254", false, false, Err("address not allowed")),
            ("fe80::1", true, true, Err("address not allowed")),
            ("0.0.0.0", true, false, Err("address not allowed")),
            ("192.0.2.7", true, true, Ok("192.0.2.7")),
        ] {
            let given: IpAddr = address.parse().unwrap();
            let mut state = PodState::new(PodIdentity::default());
            assert_eq!(
                open_address(&state, Some(given), is_isolated).unwrap_err(),
                "the pod is not running"
            );
            state.pod = Some(Arc::new(Pod {
                spec: Some(PodSpec {
                    host_network: uses_host,
                    ..PodSpec::default()
                }),
                // Users can write the status.
                status: Some(PodStatus {
                    pod_ip: "192.0.2.99".to_owned(),
                    ..PodStatus::default()
                }),
                ..Pod::default()
            }));
            state.observed.sandboxes = vec![SandboxInfo {
                id: "s".to_owned(),
                pod: PodIdentity::default(),
                attempt: 0,
                state: SandboxState::Ready,
                created_at: Moment::default(),
                addresses: if uses_host { Vec::new() } else { vec![given] },
            }];
            let open = open_address(&state, Some(given), is_isolated);
            let open = open.map(|address| address.to_string());
            assert_eq!(open.as_deref().map_err(String::as_str), expected, "{address}");
        }
    }

    #[test]
    fn only_a_running_container_is_reached() {
        let mut state = PodState::new(PodIdentity::default());
        let attach = |container: &str| {
            Some(Action::Attach(AttachAction {
                container: container.to_owned(),
                streams: None,
            }))
        };
        state.observed.containers = vec![container("old", ContainerState::Exited)];
        let refused = target_of(&state, attach("main")).unwrap_err();
        assert_eq!(refused, "container not found (\"main\")");
        state
            .observed
            .containers
            .push(container("new", ContainerState::Running));
        let expected = StreamTo::Container {
            container_id: "new".to_owned(),
            streams: trireme_proto::v1::StandardStreams::default(),
        };
        assert_eq!(target_of(&state, attach("main")), Ok(expected));
        let port = target_of(&state, Some(Action::Port(PortAction { port: 80 })));
        assert_eq!(port.unwrap_err(), "the pod is not running");
    }
}
