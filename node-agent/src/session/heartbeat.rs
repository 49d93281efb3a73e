//! Session stream: registers the node, sends heartbeats and resource usage, and receives requests.

use super::{Health, NodeReports, SessionEvent, bounded_period, program};
use prost::Message as _;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use trireme_node_base::limits;
use trireme_node_client::connection::{CallError, Cluster};
use trireme_node_client::reconnect;
use trireme_proto::NODE_DELETED_METADATA;
use trireme_proto::api::core::v1::Node;
use trireme_proto::api::storage::v1::CsiNode;
use trireme_proto::v1::{self, session_request, session_response};

/// Maximum number of queued messages. A full queue means that the connection hangs.
const OUTGOING_QUEUE: usize = 6;

/// Keeps a session open while the agent runs. `registered` is true while the cluster accepts this agent as the node's.
pub(super) async fn run(
    cluster: Cluster,
    (mut reports, registered): (NodeReports, watch::Sender<bool>),
    events: mpsc::Sender<SessionEvent>,
) {
    let (mut failures, mut refusals) = (0, 0);
    let mut deleted_since: Option<Instant> = None;
    loop {
        let began = Instant::now();
        let Err(error) = one_session(&cluster, (&mut reports, &registered), &events).await;
        let is_deleted =
            matches!(&error, CallError::Status(status) if status.metadata().contains_key(NODE_DELETED_METADATA));
        deleted_since = is_deleted.then(|| deleted_since.unwrap_or(began));
        // An open stream of assignments is about to bring a longer grace period.
        let is_due = |since: Instant| !*registered.borrow() || since.elapsed() >= limits::DELETED_NODE_PATIENCE;
        if deleted_since.is_some_and(is_due) {
            // The driver is gone only when the agent ends.
            let _ = events.send(SessionEvent::NodeDeleted).await;
        }
        if is_refusal(&error) {
            refusals = if registered.send_replace(false) {
                1
            } else {
                refusals + 1
            };
            let delay = reconnect::delay_after_refusals(refusals);
            tracing::warn!(
                error = trireme_node_base::message::error_chain(&error),
                delay_ms = delay.as_millis(),
                "the cluster refuses this node"
            );
            tokio::time::sleep(delay).await;
            continue;
        }
        // A session that lasted for a while resets the back-off.
        failures = if began.elapsed() > limits::RECONNECT_BACKOFF_MAX {
            0
        } else {
            failures + 1
        };
        let delay = reconnect::delay(failures);
        tracing::info!(
            error = trireme_node_base::message::error_chain(&error),
            delay_ms = delay.as_millis(),
            "the session ended"
        );
        tokio::time::sleep(delay).await;
    }
}

/// Returns true if a server refused this agent as the node's, or found its report invalid.
fn is_refusal(error: &CallError) -> bool {
    let refusals = [tonic::Code::PermissionDenied, tonic::Code::InvalidArgument];
    matches!(error, CallError::Status(status) if refusals.contains(&status.code()))
}

async fn one_session(
    cluster: &Cluster,
    (reports, registered): (&mut NodeReports, &watch::Sender<bool>),
    events: &mpsc::Sender<SessionEvent>,
) -> Result<std::convert::Infallible, CallError> {
    let (mut stub, link) = cluster.node_agent().await?;
    let (outgoing, queue) = mpsc::channel(OUTGOING_QUEUE);
    // The queue is empty, so this does not block.
    let _ = outgoing.send(hello(cluster, reports)).await;
    let outcome = async {
        let mut incoming = stub.session(ReceiverStream::new(queue)).await?.into_inner();
        registered.send_replace(true);
        tracing::info!(server = %link.endpoint, "in session");
        converse((cluster, &link.endpoint), reports, events, &outgoing, &mut incoming).await
    };
    let outcome = outcome.await;
    if outcome.is_err() {
        cluster.abandon(&link);
    }
    outcome
}

/// Describes the node. The first message of a session, sent again when something has changed.
fn hello(cluster: &Cluster, reports: &mut NodeReports) -> v1::SessionRequest {
    let drivers = reports.drivers.borrow_and_update();
    let drivers = drivers.as_ref().map(CsiNode::encode_to_vec);
    request(session_request::Message::Hello(v1::Hello {
        node: reports.node.borrow_and_update().encode_to_vec().into(),
        csi_node: drivers.unwrap_or_default().into(),
        agent_version: trireme_proto::release::own().version.clone(),
        program: Some(cluster.switcher().status()),
        process_id: std::process::id().into(),
        only_refresh: !cluster.register_node(),
        reports_stateful_pods: true,
    }))
}

fn request(message: session_request::Message) -> v1::SessionRequest {
    v1::SessionRequest { message: Some(message) }
}

fn ticker(period: Duration) -> tokio::time::Interval {
    let mut ticker = tokio::time::interval(period);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticker
}

async fn converse(
    (cluster, server): (&Cluster, &str),
    reports: &mut NodeReports,
    events: &mpsc::Sender<SessionEvent>,
    outgoing: &mpsc::Sender<v1::SessionRequest>,
    incoming: &mut tonic::Streaming<v1::SessionResponse>,
) -> Result<std::convert::Infallible, CallError> {
    let mut heartbeats = ticker(limits::HEARTBEAT_PERIOD_DEFAULT);
    // Another server may not know the latest usage.
    reports.usage.mark_changed();
    let mut own_program = cluster.switcher().subscribe();
    if !own_program.borrow().failure.is_empty() {
        // The failure may have come after the first message.
        own_program.mark_changed();
    }
    loop {
        tokio::select! {
            biased;
            message = incoming.message() => match message?.ok_or(CallError::Ended)?.message {
                Some(session_response::Message::Welcome(welcome)) => {
                    if !welcome.servers.is_empty() {
                        cluster.set_servers(&welcome.servers);
                    }
                    if welcome.heartbeat_period_ms > 0 {
                        heartbeats = ticker(bounded_period(welcome.heartbeat_period_ms));
                    }
                    match cluster.follow_authorities(&welcome.certificate_authorities).await {
                        Ok(false) => {}
                        // The next session uses the new certificate.
                        Ok(true) => {
                            tracing::info!("the certificate authority is being replaced; got a new certificate");
                            return Err(CallError::Ended);
                        }
                        Err(error) => {
                            let error = trireme_node_base::message::error_chain(&error);
                            return Err(CallError::Malformed(format!("no certificate of the new authority: {error}")));
                        }
                    }
                }
                Some(session_response::Message::FetchLogs(command)) => {
                    let server = server.to_owned();
                    // The driver is gone only when the agent ends.
                    let _ = events.send(SessionEvent::FetchLogs { server, command }).await;
                }
                Some(session_response::Message::OpenStream(request)) => {
                    let server = server.to_owned();
                    let _ = events.send(SessionEvent::OpenStream { server, request }).await;
                }
                Some(session_response::Message::SwitchProgram(order)) => {
                    // The transfer must not hold up heartbeats, and has a connection of its own.
                    trireme_task::spawn(program::follow(cluster.clone(), server.to_owned(), order));
                }
                // A newer server may send unknown messages.
                None => {}
            },
            () = cluster.renewed.notified() => return Err(CallError::Ended),
            // Report a change of health at once.
            Ok(()) = reports.health.changed() => send_heartbeat(&mut reports.health, outgoing)?,
            _ = heartbeats.tick() => {
                send_heartbeat(&mut reports.health, outgoing)?;
                if let Some(pods) = reports.stateful_pods.borrow().clone() {
                    // If the queue is full, the next report replaces this one.
                    let _ = outgoing.try_send(request(session_request::Message::StatefulPods(pods)));
                }
            }
            Ok(()) = changed(&mut reports.node, &mut reports.drivers) => {
                let hello = hello(cluster, reports);
                outgoing.try_send(hello).map_err(|_| CallError::Ended)?;
            }
            Ok(()) = own_program.changed() => {
                let hello = hello(cluster, reports);
                outgoing.try_send(hello).map_err(|_| CallError::Ended)?;
            }
            Ok(()) = reports.usage.changed() => send_usage(&mut reports.usage, outgoing),
        }
    }
}

/// Waits until the description of the node has changed.
async fn changed(
    node: &mut watch::Receiver<Node>,
    drivers: &mut watch::Receiver<Option<CsiNode>>,
) -> Result<(), watch::error::RecvError> {
    tokio::select! {
        changed = node.changed() => changed,
        changed = drivers.changed() => changed,
    }
}

/// Sends the latest usage. If the queue is full, the next report replaces this one.
fn send_usage(usage: &mut watch::Receiver<Option<v1::UsageReport>>, outgoing: &mpsc::Sender<v1::SessionRequest>) {
    if let Some(report) = usage.borrow_and_update().clone() {
        let _ = outgoing.try_send(request(session_request::Message::Usage(report)));
    }
}

fn send_heartbeat(
    health: &mut watch::Receiver<Health>,
    outgoing: &mpsc::Sender<v1::SessionRequest>,
) -> Result<(), CallError> {
    let Health { ready, message } = health.borrow_and_update().clone();
    let heartbeat = session_request::Message::Heartbeat(v1::Heartbeat { ready, message });
    // A full queue means that the connection has been hanging for several periods.
    outgoing.try_send(request(heartbeat)).map_err(|_| CallError::Ended)
}
