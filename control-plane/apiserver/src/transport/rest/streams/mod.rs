//! Serves `exec`, `attach` and `port-forward`: requests whose connection becomes a stream into a pod. Logs and watches can be
//! read over a WebSocket, too.
//!
//! Clients speak several protocols on the connection. [`upgrade`] finds out which; [`channels`] has the messages of
//! WebSocket clients. All of them become frames on one [`NodeStream`](trireme_cluster::nodes::NodeStream) per command or forwarded
//! connection.

mod channels;
mod command;
mod events;
mod log;
mod outcome;
mod ports;
mod socket;
mod upgrade;

use std::sync::{Arc, LazyLock};

use axum::{body::Body, response::Response};
use http::HeaderMap;
use hyper::upgrade::OnUpgrade;
use trireme_auth::{Budget, CallerBudgets, PermissionEnd, RawRequest, RequestPermit, Slot, Subresource, Verb};
use trireme_base::{
    limits::{
        BODY_RETRY,
        scaled::{POD_STREAMS, WATCH_SOCKETS, WEBSOCKET_BYTES},
    },
    status::ApiError,
};
use trireme_proto::v1::{AttachAction, ExecAction, PortAction, ResourceRef, StandardStreams, stream_target::Action};

use self::{
    channels::{ChannelProtocol, PORTS_OVER_SPDY},
    command::SpdyVersion,
    log::LogProtocol,
    upgrade::{Offer, choose},
};
use super::{Asked, RestService, answer::Pieces, logs::LogPieces, negotiate::Format, query::Query};
use crate::{
    handlers::{PodOnNode, PodPorts, admit_stream, review_connection},
    transport::handover::{Handover, Taken},
};

/// Protocol of port-forward over SPDY.
const PORT_FORWARD: &str = "portforward.k8s.io";

/// Counts the connections that were taken over.
static CONNECTIONS: LazyLock<CallerBudgets> = LazyLock::new(|| CallerBudgets::scaled(POD_STREAMS));

/// Counts the WebSockets of watches. They stay open for long, so they do not take the room of streams into pods.
static WATCHES: LazyLock<CallerBudgets> = LazyLock::new(|| CallerBudgets::scaled(WATCH_SOCKETS));

/// Counts the bytes of large WebSocket messages.
static MESSAGES: LazyLock<CallerBudgets> = LazyLock::new(|| CallerBudgets::scaled(WEBSOCKET_BYTES));

impl RestService {
    /// Opens a stream into a pod, and takes over the connection for it.
    pub(super) async fn connect(&self, asked: &Asked<'_>) -> Result<Response, ApiError> {
        let info = asked.permit.request();
        let end = permit_to_create(&asked.permit)?.end(self.environment().now());
        let offer = Offer::of(&asked.parts.headers)?;
        let pod = PodOnNode::find(&self.registry, &asked.permit, info.subresource(), info.key()).await?;
        let action = match info.subresource() {
            Subresource::Exec => Action::Exec(ExecAction {
                container: asked.query.get("container").to_owned(),
                command: asked.query.all("command").to_vec(),
                streams: Some(standard_streams(&asked.query)),
            }),
            Subresource::Attach => Action::Attach(AttachAction {
                container: asked.query.get("container").to_owned(),
                streams: Some(standard_streams(&asked.query)),
            }),
            _ => {
                // Clients name the port only now, or with each connection.
                let port = asked.query.get("ports").parse().unwrap_or_default();
                review_connection(&self.registry, &asked.permit, &Action::Port(PortAction { port })).await?;
                let ports = PodPorts {
                    pod: pod.without_spec(),
                    nodes: self.nodes.clone(),
                    environment: self.environment().clone(),
                };
                return forward_ports(asked, &offer, ports, end);
            }
        };
        review_connection(&self.registry, &asked.permit, &action).await?;
        self.run_command(asked, &offer, &pod, action, end).await
    }

    async fn run_command(
        &self,
        asked: &Asked<'_>,
        offer: &Offer,
        pod: &PodOnNode,
        action: Action,
        end: PermissionEnd,
    ) -> Result<Response, ApiError> {
        // Refuse a surplus connection and an unknown protocol before the command runs.
        let slot = admit_connection(asked)?;
        match offer {
            Offer::WebSocket { protocols, .. } => {
                let chosen = choose(protocols, ChannelProtocol::NAMES)?;
                let protocol = ChannelProtocol::of(chosen);
                let node = pod.open(&*self.nodes, self.environment(), action).await?;
                let node = node.until(end.clone());
                let budget = message_budget(asked);
                take_over(asked, offer, chosen, end, slot, move |connection| {
                    command::over_websocket(connection, protocol, node, budget)
                })
            }
            Offer::Spdy { protocols } => {
                let chosen = choose(protocols, SpdyVersion::NAMES)?;
                let version = SpdyVersion::of(chosen);
                let streams = standard_streams(&asked.query);
                let node = pod.open(&*self.nodes, self.environment(), action).await?;
                let node = node.until(end.clone());
                take_over(asked, offer, chosen, end, slot, move |connection| {
                    command::over_spdy(connection, version, streams, node)
                })
            }
        }
    }
}

fn forward_ports(asked: &Asked<'_>, offer: &Offer, ports: PodPorts, end: PermissionEnd) -> Result<Response, ApiError> {
    let slot = admit_connection(asked)?;
    let ports = Arc::new(ports);
    match offer {
        Offer::WebSocket { protocols, .. } => {
            let chosen = choose(protocols, ChannelProtocol::NAMES_FOR_PORTS)?;
            let budget = message_budget(asked);
            if chosen == Some(PORTS_OVER_SPDY) {
                return take_over(asked, offer, chosen, end, slot, move |connection| {
                    ports::over_tunnel(connection, ports, budget)
                });
            }
            let protocol = ChannelProtocol::of(chosen);
            let wanted = ports::parse(asked.query.all("ports"))?;
            take_over(asked, offer, chosen, end, slot, move |connection| {
                ports::over_websocket(connection, protocol, ports, wanted, budget)
            })
        }
        Offer::Spdy { protocols } => {
            let chosen = choose(protocols, &[PORT_FORWARD])?;
            take_over(asked, offer, chosen, end, slot, move |connection| {
                ports::over_spdy(connection, ports)
            })
        }
    }
}

/// Returns the offer of a client that wants a WebSocket.
pub(super) fn websocket_offer(headers: &HeaderMap) -> Option<Offer> {
    let offer = Offer::of(headers).ok();
    offer.filter(|offer| matches!(offer, Offer::WebSocket { .. }))
}

/// Sends a log as messages of a WebSocket.
pub(super) fn send_log(
    asked: &Asked<'_>,
    offer: &Offer,
    pieces: LogPieces,
    end: PermissionEnd,
) -> Result<Response, ApiError> {
    let (Offer::WebSocket { protocols, .. } | Offer::Spdy { protocols }) = offer;
    let chosen = choose(protocols, LogProtocol::NAMES)?;
    let protocol = LogProtocol::of(chosen);
    let slot = admit_connection(asked)?;
    let budget = message_budget(asked);
    take_over(asked, offer, chosen, end, slot, move |connection| {
        log::over_websocket(connection, protocol, pieces, budget)
    })
}

/// Sends a watch as messages of a WebSocket.
pub(super) fn send_events(
    asked: &Asked<'_>,
    offer: &Offer,
    format: Format,
    pieces: Pieces,
    end: PermissionEnd,
) -> Result<Response, ApiError> {
    let (Offer::WebSocket { protocols, .. } | Offer::Spdy { protocols }) = offer;
    // As in Kubernetes, a subprotocol changes nothing. Browsers name one only beside their token.
    let chosen = protocols.first().map(String::as_str);
    let message = "too many requests: too many watches over WebSockets are open; close some";
    let slot = WATCHES.of_tenant(asked.permit.identity()).slot();
    let slot = slot.ok_or_else(|| ApiError::too_many_requests(message, BODY_RETRY))?;
    let budget = message_budget(asked);
    take_over(asked, offer, chosen, end, slot, move |connection| {
        events::over_websocket(connection, format, pieces, budget)
    })
}

fn message_budget(asked: &Asked<'_>) -> Arc<Budget> {
    MESSAGES.of_tenant(asked.permit.identity())
}

/// Counts a new connection of the caller.
fn admit_connection(asked: &Asked<'_>) -> Result<Slot, ApiError> {
    admit_stream(&CONNECTIONS.of_tenant(asked.permit.identity()))
}

/// Answers that the protocol changes, and serves the session afterwards.
fn take_over<F>(
    asked: &Asked<'_>,
    offer: &Offer,
    protocol: Option<&str>,
    end: PermissionEnd,
    slot: Slot,
    session: impl FnOnce(Taken) -> F + Send + 'static,
) -> Result<Response, ApiError>
where
    F: Future<Output = ()> + Send + 'static,
{
    let extensions = &asked.parts.extensions;
    let (Some(upgrade), Some(handover)) = (extensions.get::<OnUpgrade>(), extensions.get::<Handover>()) else {
        return Err(ApiError::bad_request("streams into pods need HTTP/1.1"));
    };
    let mut response = Response::new(Body::empty());
    offer.accept(protocol, &mut response);
    handover.serve(upgrade.clone(), end, move |connection| async move {
        session(connection).await;
        drop(slot);
    });
    Ok(response)
}

/// Refuses callers that may only read. As in Kubernetes since 1.35, a WebSocket request needs the permission to create, too,
/// although its method is `GET`.
fn permit_to_create(permit: &RequestPermit) -> Result<RequestPermit, ApiError> {
    let info = permit.request();
    if info.verb() == Verb::Create {
        return Ok(permit.clone());
    }
    let resource = ResourceRef {
        group: info.kind().group.to_owned(),
        version: info.kind().version.to_owned(),
        resource: info.kind().plural.to_owned(),
        namespace: info.key().namespace.clone(),
        name: info.key().name.clone(),
        subresource: info.subresource().as_str().to_owned(),
    };
    let raw = RawRequest {
        identity: permit.identity(),
        verb: Verb::Create,
        resource: &resource,
        field_selector: "",
    };
    RequestPermit::authorize(&raw)
}

fn standard_streams(query: &Query) -> StandardStreams {
    let is_set = |name| query.boolean(name).unwrap_or(false);
    let tty = is_set("tty");
    StandardStreams {
        stdin: is_set("stdin"),
        stdout: is_set("stdout"),
        // A terminal has one output.
        stderr: is_set("stderr") && !tty,
        tty,
    }
}
