//! gRPC service `NodeAgent`: sessions, assignments, pod status, logs and streams into pods.
//!
//! Every call acts for the node that the caller's certificate names, and accesses only that node's objects (I6).

mod feed;

use std::{
    future::ready,
    pin::{Pin, pin},
    sync::{Arc, Weak},
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use prost::Message;
use tokio::{
    sync::{Semaphore, mpsc},
    time::Instant,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use trireme_admission::node_registration::{belongs_to, foreign_range, is_registered_by, withhold_taken_ranges};
use trireme_auth::{Budget, NodeName, Peer, Permit, Slot, caller_of};
use trireme_base::{
    limits::{
        AGENT_VERSION_LOGGED_CHARS, ASSIGNMENTS_DEBOUNCE, FEED_MESSAGE_BYTES, NODE_HEARTBEAT_PERIOD,
        NODE_MESSAGE_MAX_BYTES, OPEN_REQUEST_BYTES, REPORTED_VOLUMES_MAX, SESSION_COMMANDS_IN_FLIGHT,
        STATUS_REPORTS_CONCURRENT, STATUS_REPORTS_CONCURRENT_BYTES, UNREADABLE_PODS_PERIOD,
    },
    status::{ApiError, Reason},
    worker_share::WorkerShare,
};
use trireme_cluster::{
    nodes::{
        access::name_in,
        assignments::{AssignmentSet, Difference, Messages, SentSet},
        heartbeats::Heartbeats,
        leader_contact::LeaderContact,
        missing_key::MissingKey,
        network_feed::NetworkFeed,
        restore_hold::{RestoreHold, are_bound},
        sessions::{LogFrame, NodeSessions},
        tunnel::holding,
        usage::UsageReports,
    },
    peers::ServerList,
};
use trireme_kinds::{
    facts::pods,
    kind::metadata_of,
    object::{KindOps, Object, ObjectKey},
};
use trireme_kv::{Kv, Revision};
use trireme_pki::Authorities;
use trireme_proto::{
    api::{
        authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec},
        core::v1::{Node, PodStatus},
        storage::v1::CsiNode,
    },
    release, schema,
    v1::{
        AssignedKind, AssignedObject, AssignmentsMessage, AssignmentsRequest, CheckRestoreHoldRequest,
        CheckRestoreHoldResponse, CreatePodTokenRequest, CreatePodTokenResponse, Heartbeat, Hello, NetworkMessage,
        NetworkRequest, PodStatusReport, ReportStatusRequest, ReportStatusResponse, SendLogsRequest, SendLogsResponse,
        SessionRequest, SessionResponse, StreamFrame, Welcome,
        node_agent_server::{NodeAgent, NodeAgentServer},
        report_status_response::Outcome,
        session_request, session_response,
        stream_frame::Frame,
    },
    wire::check_messages,
};
use trireme_registry::{ReadFrom, Registry, ReportOutcome, latest_revision, name_taken, world_cache::WorldCache};
use trireme_world::{
    World,
    network::state::{EntryKey, Step},
};

use self::feed::{Feed, FeedKey, Feeds, NodeAgentRoute};
use super::resources::watch_wire::frame;
use crate::{handlers::AccountTokens, transport::body::Budgets};

/// The service. Cloning it is cheap.
#[derive(Clone)]
pub struct NodeAgentService {
    /// The store, for its latest revision.
    pub kv: Arc<dyn Kv>,
    /// Stores nodes and pod status.
    pub registry: Arc<Registry>,
    /// This server's view of the cluster.
    pub world: Arc<WorldCache>,
    /// Sessions of this server.
    pub sessions: Arc<NodeSessions>,
    /// Open calls for assignments and the network state.
    pub feeds: Arc<Feeds>,
    /// Latest heartbeats.
    pub heartbeats: Arc<Heartbeats>,
    /// Latest resource usage.
    pub usage: Arc<UsageReports>,
    /// Ends the nodes' streams when heartbeats do not reach the leader.
    pub leader_contact: Arc<LeaderContact>,
    /// Tells when nodes must get their Secrets from another server.
    pub missing_key: Arc<MissingKey>,
    /// Delays stateful pods after a restore.
    pub restore_hold: Arc<RestoreHold>,
    /// The network state that agents receive.
    pub network: Arc<NetworkFeed>,
    /// Addresses of all servers, for agents.
    pub servers: Arc<ServerList>,
    /// Tokens of service accounts, for pods.
    pub tokens: Arc<AccountTokens>,
    /// Authorities that agents must trust.
    pub authorities: Arc<Authorities>,
}

type Outgoing<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl NodeAgent for NodeAgentService {
    type SessionStream = Outgoing<SessionResponse>;
    type AssignmentsStream = Outgoing<AssignmentsMessage>;
    type NetworkStream = Outgoing<NetworkMessage>;
    type ServeStreamStream = Outgoing<StreamFrame>;

    async fn session(
        &self,
        request: Request<Streaming<SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let permit = node_permit(&request)?;
        let slot = self.admit_call(&permit)?;
        let memory = feed::count(&budget_of(&request), OPEN_REQUEST_BYTES)?;
        let certificate = request
            .extensions()
            .get::<Peer>()
            .map_or_else(Default::default, |peer| {
                (peer.certificate_end_seconds(), peer.certificate_issuer().to_owned())
            });
        let mut incoming = request.into_inner();
        let Some(hello) = first_hello(&mut incoming).await? else {
            return Err(ApiError::bad_request("the first message of a session must be `hello`").into());
        };
        let program = hello.program.clone().unwrap_or_default();
        let served = release::own().serves_agent(&release::or_first(program.release.as_ref()));
        served.map_err(|why| ApiError::forbidden(format!("this agent {why}")))?;
        let node = permit.require_node()?.to_owned();
        let uid = match self.register(&permit, &hello).await {
            Ok(uid) => uid,
            Err(error) => return Err(self.refusal(&node, error).await),
        };

        let (commands, outgoing) = mpsc::channel(SESSION_COMMANDS_IN_FLIGHT);
        let session = self.sessions.open(&node, commands.clone(), certificate);
        self.sessions.set_program(&node, program);
        self.heartbeats.record(
            &node,
            Heartbeat {
                ready: true,
                message: String::new(),
            },
            Instant::now(),
        );
        let agent: String = hello.agent_version.chars().take(AGENT_VERSION_LOGGED_CHARS).collect();
        tracing::info!(node, session, agent, "node connected");

        let (service, reports_pods) = (self.clone(), hello.reports_stateful_pods);
        trireme_task::spawn(async move {
            tokio::select! {
                () = service.serve_session((&permit, &node), reports_pods, incoming, commands) => {}
                // The agent will register the node again.
                () = service.node_removed(&node, &uid, permit.identity().installation()) => {
                    tracing::info!(node, "node deleted, or taken from its agent");
                }
            }
            service.sessions.close(&node, session);
            tracing::info!(node, session, "node disconnected");
        });
        let responses: Self::SessionStream = ReceiverStream::new(outgoing).map(Ok).boxed();
        Ok(Response::new(holding(slot, holding(memory, responses))))
    }

    async fn assignments(
        &self,
        request: Request<AssignmentsRequest>,
    ) -> Result<Response<Self::AssignmentsStream>, Status> {
        let permit = node_permit(&request)?;
        let slot = self.admit_call(&permit)?;
        // The first set must contain all pods that were bound before this call. Otherwise, a restarted agent could run
        // a pod that no longer exists (kubernetes#59848).
        let revision = latest_revision(&*self.kv).await?;
        self.world.wait_for(revision).await?;
        self.is_registered(&permit)?;
        let (key, service) = (feed_key(&permit, "Assignments")?, self.clone());
        let share = WorkerShare::of(permit.identity().tenant_flow());
        let work = move |feed: Feed| async move { share.run(pin!(service.stream_assignments(&permit, &feed))).await };
        Ok(self.respond_with_feed(key, slot, budget_of(&request), work)?)
    }

    async fn network(
        &self,
        request: Request<Streaming<NetworkRequest>>,
    ) -> Result<Response<Self::NetworkStream>, Status> {
        let permit = node_permit(&request)?;
        let slot = self.admit_call(&permit)?;
        // The first state must hold all policies that were made before this call.
        let revision = latest_revision(&*self.kv).await?;
        self.network.reached(revision).await;
        self.is_registered(&permit)?;
        let (key, service) = (feed_key(&permit, "Network")?, self.clone());
        let (budget, requests) = (budget_of(&request), request.into_inner());
        let work = move |feed: Feed| async move { service.stream_network(&permit, requests, &feed).await };
        Ok(self.respond_with_feed(key, slot, budget, work)?)
    }

    async fn report_status(
        &self,
        request: Request<ReportStatusRequest>,
    ) -> Result<Response<ReportStatusResponse>, Status> {
        let permit = node_permit(&request)?;
        if request.get_ref().removed_volumes.len() + request.get_ref().expanded_claims.len() > REPORTED_VOLUMES_MAX {
            let message = format!("a report can name at most {REPORTED_VOLUMES_MAX} volumes and claims");
            return Err(ApiError::bad_request(message).into());
        }
        let _slot = self.admit_call(&permit)?;
        self.require_agent(&permit).await?;
        let bytes = bytes_at_a_time(&request.get_ref().pods);
        let _seat = self.registry.acquire_seat(&permit, bytes).await?;
        for volume in &request.get_ref().removed_volumes {
            self.registry.release_volume(&permit, &volume.name, &volume.uid).await?;
            tokio::task::yield_now().await;
        }
        for claim in &request.get_ref().expanded_claims {
            let key = ObjectKey::new(claim.namespace.as_str(), claim.name.as_str());
            let node = permit.require_node()?;
            let uses_it = |world: &World| {
                world
                    .pods_using_claim(&key)
                    .any(|pod| pods::spec(pod).node_name == node)
            };
            if self.world.read(uses_it) {
                self.registry.finish_expansion(&permit, claim).await?;
            }
            // A report can name many claims, and none of them has to wait.
            tokio::task::yield_now().await;
        }
        let room = Semaphore::new(STATUS_REPORTS_CONCURRENT_BYTES);
        let outcomes: Vec<Result<Outcome, ApiError>> = futures::stream::iter(request.into_inner().pods)
            .map(|report| self.store_report(&permit, report, &room))
            .buffered(STATUS_REPORTS_CONCURRENT)
            .collect()
            .await;
        let outcomes: Result<Vec<i32>, ApiError> = outcomes
            .into_iter()
            .map(|outcome| outcome.map(|outcome| outcome as i32))
            .collect();
        Ok(Response::new(ReportStatusResponse { outcomes: outcomes? }))
    }

    async fn send_logs(
        &self,
        request: Request<Streaming<SendLogsRequest>>,
    ) -> Result<Response<SendLogsResponse>, Status> {
        let permit = node_permit(&request)?;
        self.require_agent(&permit).await?;
        let mut frames = request.into_inner();
        if let Some(first) = frames.message().await? {
            let user = self
                .sessions
                .take_log_request(permit.require_node()?, &first.request_id);
            let user = user.ok_or_else(|| ApiError::not_found_other("no client waits for this log any more"))?;
            forward_log(futures::stream::iter([Ok(first)]).chain(frames), &user).await;
        }
        Ok(Response::new(SendLogsResponse {}))
    }

    async fn serve_stream(
        &self,
        request: Request<Streaming<StreamFrame>>,
    ) -> Result<Response<Self::ServeStreamStream>, Status> {
        let permit = node_permit(&request)?;
        self.require_agent(&permit).await?;
        let mut frames = request.into_inner();
        let Some(StreamFrame {
            frame: Some(Frame::Answer(answer)),
        }) = frames.message().await?
        else {
            return Err(ApiError::bad_request("the first frame of an agent's stream must be its answer").into());
        };
        let gone = || ApiError::not_found_other("the client of this stream has gone");
        let awaited = self
            .sessions
            .take_awaited_stream(permit.require_node()?, &answer.request_id)
            .ok_or_else(gone)?;
        let opened = if answer.error.is_empty() {
            Ok(frames.boxed())
        } else {
            Err(answer.error)
        };
        awaited.answer.send(opened).map_err(|_| gone())?;
        Ok(Response::new(Box::pin(ReceiverStream::new(awaited.frames).map(Ok))))
    }

    async fn check_restore_hold(
        &self,
        request: Request<CheckRestoreHoldRequest>,
    ) -> Result<Response<CheckRestoreHoldResponse>, Status> {
        self.require_agent(&node_permit(&request)?).await?;
        let reason = self.restore_hold.check().unwrap_or_default();
        Ok(Response::new(CheckRestoreHoldResponse { reason }))
    }

    async fn create_pod_token(
        &self,
        request: Request<CreatePodTokenRequest>,
    ) -> Result<Response<CreatePodTokenResponse>, Status> {
        let permit = node_permit(&request)?;
        self.tokens.catch_up_if_outdated().await?;
        self.require_agent(&permit).await?;
        let wanted = request.into_inner();
        let pod = ObjectKey::new(wanted.namespace.as_str(), wanted.pod.as_str());
        let node = permit.require_node()?;
        let audiences: Vec<String> = [wanted.audience].into_iter().filter(|name| !name.is_empty()).collect();
        let account = self
            .tokens
            .account_of_pod(node, (&pod, &wanted.pod_uid), &audiences)
            .await?;
        let spec = TokenRequestSpec {
            audiences,
            expiration_seconds: (wanted.expiration_seconds != 0).then_some(wanted.expiration_seconds),
            bound_object_ref: Some(BoundObjectReference {
                api_version: "v1".to_owned(),
                kind: "Pod".to_owned(),
                name: wanted.pod,
                uid: wanted.pod_uid,
            }),
        };
        let request = TokenRequest {
            spec: Some(spec),
            ..TokenRequest::default()
        };
        let status = self.tokens.create(&account, request).await?.status.unwrap_or_default();
        Ok(Response::new(CreatePodTokenResponse {
            token: status.token,
            expires_at_seconds: status.expiration_timestamp.map_or(0, |time| time.seconds),
        }))
    }
}

impl NodeAgentService {
    /// Returns the service for the router.
    pub fn into_server(self) -> NodeAgentRoute {
        NodeAgentRoute(NodeAgentServer::new(self).max_decoding_message_size(NODE_MESSAGE_MAX_BYTES))
    }

    /// Returns a response with the messages that `work` sends. It keeps `slot`, and counts in `budget`.
    fn respond_with_feed<T: Send + 'static, F>(
        &self,
        key: FeedKey,
        slot: Slot,
        budget: Arc<Budget>,
        work: impl FnOnce(Feed) -> F,
    ) -> Result<Response<Outgoing<T>>, ApiError>
    where
        F: Future<Output = Result<(), ApiError>> + Send + 'static,
    {
        let memory = feed::count(&budget, OPEN_REQUEST_BYTES)?;
        let pieces = self.feeds.start(key, budget, work);
        Ok(feed::respond(holding(slot, holding(memory, pieces))))
    }

    /// Returns the status for a failed registration. An agent without a session gets no assignments, so the status tells it if the
    /// pods of its deleted node must end (I7).
    async fn refusal(&self, node: &str, error: ApiError) -> Status {
        let must_end = || {
            self.world
                .read(|world| world.is_node_missing(node) && has_pods_to_end(world, node))
        };
        let mut status = Status::from(error);
        // A stale world must not end the pods of a node that has registered again.
        if must_end()
            && let Ok(revision) = latest_revision(&*self.kv).await
            && self.world.wait_for(revision).await.is_ok()
            && must_end()
        {
            let yes = tonic::metadata::MetadataValue::from_static("true");
            status.metadata_mut().insert(trireme_proto::NODE_DELETED_METADATA, yes);
        }
        status
    }

    /// Stores the node that an agent reports. Returns the uid of its object, once this server's world contains it.
    async fn register(&self, permit: &Permit, hello: &Hello) -> Result<String, ApiError> {
        let reported = [
            ("", "Node", &hello.node),
            ("storage.k8s.io", "CSINode", &hello.csi_node),
        ];
        for (group, kind, bytes) in reported {
            if let Some(Err(error)) = schema::kind(group, "v1", kind).map(|schema| check_messages(schema, bytes)) {
                return Err(ApiError::bad_request(format!(
                    "the {kind} in `hello` does not decode: {error}"
                )));
            }
        }
        let mut node = Node::decode(hello.node.clone())
            .map_err(|error| ApiError::bad_request(format!("the node in `hello` does not decode: {error}")))?;
        let name = permit.require_node()?;
        if self.world.read(|world| world.is_node_missing(name)) {
            let revision = latest_revision(&*self.kv).await?;
            self.world.wait_for(revision).await?;
            if hello.only_refresh && self.world.read(|world| world.is_node_missing(name)) {
                return Err(ApiError::forbidden(format!(
                    "there is no node \"{name}\", and its agent was told not to create it; create it, or start the agent \
                     without --register-node=false"
                )));
            }
            let (is_new, ranges) = self.world.read(|world| {
                (
                    world.is_node_missing(name),
                    trireme_world::network::settings::of(world).pod_cidrs,
                )
            });
            if let Some(range) = foreign_range(&node, &ranges).filter(|_| is_new) {
                let ranges: Vec<String> = ranges.iter().map(ToString::to_string).collect();
                return Err(ApiError::forbidden(format!(
                    "the pod range {range} is not within the cluster's ({}); pass another --pod-cidr, or none",
                    ranges.join(", ")
                )));
            }
            let must_wait = self.world.read(|world| {
                let others = world.list::<Node>("").filter(|other| metadata_of(*other).name != name);
                withhold_taken_ranges(&mut node, others);
                world.is_node_missing(name) && has_pods_to_end(world, name)
            });
            if must_wait {
                let why = format!("the pods of the deleted node \"{name}\" have not ended yet; try again");
                return Err(ApiError::unavailable(why));
            }
        }
        let stored = self.registry.upsert_node(permit, &node).await?;
        self.register_drivers(permit, hello).await?;
        self.world.wait_for(stored.revision()).await?;
        Ok(stored.object()?.metadata().uid.clone())
    }

    /// Stores the CSI drivers of the node. A driver with an invalid description does not keep the node away.
    async fn register_drivers(&self, permit: &Permit, hello: &Hello) -> Result<(), ApiError> {
        if hello.csi_node.is_empty() {
            return Ok(());
        }
        let drivers = CsiNode::decode(hello.csi_node.clone())
            .map_err(|error| ApiError::bad_request(format!("the CSINode in `hello` does not decode: {error}")))?;
        let node = permit.require_node()?;
        match self.registry.upsert_drivers(permit, &drivers).await {
            Err(error) if error.reason() == Reason::Invalid => {
                tracing::warn!(node, %error, "a CSI driver describes itself wrongly");
                Ok(())
            }
            other => other,
        }
    }

    fn admit_call(&self, permit: &Permit) -> Result<Slot, ApiError> {
        self.sessions.admit_call(permit.require_node()?)
    }

    /// Returns true if the caller has registered its node. Refuses it if the name belongs to another installation.
    fn is_registered(&self, permit: &Permit) -> Result<bool, ApiError> {
        let (name, installation) = (permit.require_node()?, permit.identity().installation());
        match self.world.read(|world| name_in(world, name, installation)) {
            NodeName::Own => Ok(true),
            NodeName::Free => Ok(false),
            NodeName::Taken => Err(name_taken(name)),
        }
    }

    /// Refuses a caller that has not registered its node: its join token may be revoked. The agent of a deleted node passes, because
    /// it still ends its pods.
    async fn require_agent(&self, permit: &Permit) -> Result<(), ApiError> {
        if self.is_registered(permit)? {
            return Ok(());
        }
        // The agent can have registered at another server just now.
        self.world.wait_for(latest_revision(&*self.kv).await?).await?;
        let name = permit.require_node()?;
        let is_missing = self
            .world
            .read(|world| world.get::<Node>(&ObjectKey::new("", name)).is_none());
        if self.is_registered(permit)? || (is_missing && !self.registry.check_enrolment(permit.identity()).await?) {
            return Ok(());
        }
        Err(ApiError::forbidden(format!("node \"{name}\" is not registered")))
    }

    /// Returns when the node's object with this uid is deleted and its agent has ended its pods, or when it belongs to another
    /// installation.
    async fn node_removed(&self, node: &str, uid: &str, installation: Option<&str>) {
        let wakeup = self.world.node_wakeup(node);
        loop {
            // Subscribe before reading the world, so that no change is missed.
            let changed = wakeup.notified();
            let is_removed = self
                .world
                .read(|world| match world.get::<Node>(&ObjectKey::new("", node)) {
                    Some(present) => metadata_of(present).uid != uid || !belongs_to(present, installation),
                    None => world.is_node_missing(node) && !has_pods_to_end(world, node),
                });
            if is_removed {
                return;
            }
            changed.await;
        }
    }

    /// Receives heartbeats, resource usage and changes of the node until the session ends, and sends changed server addresses and
    /// certificate authorities.
    /// Ends the session if heartbeats do not reach the leader, so that the node connects to another server.
    async fn serve_session(
        &self,
        (permit, node): (&Permit, &str),
        reports_stateful_pods: bool,
        mut incoming: Streaming<SessionRequest>,
        commands: mpsc::Sender<SessionResponse>,
    ) {
        let mut servers = self.servers.subscribe();
        servers.mark_changed();
        let mut authorities = self.authorities.subscribe();
        loop {
            tokio::select! {
                biased;
                message = incoming.message() => match message {
                    Ok(Some(SessionRequest { message: Some(session_request::Message::Heartbeat(heartbeat)) })) => {
                        self.heartbeats.record(node, heartbeat, Instant::now());
                        // Only the minimum time of the hold covers the pods of an older agent.
                        if !reports_stateful_pods {
                            self.restore_hold.clear(node);
                        }
                    }
                    Ok(Some(SessionRequest { message: Some(session_request::Message::StatefulPods(pods)) })) => {
                        if self.world.read(|world| are_bound(world, node, &pods.uids)) {
                            self.restore_hold.clear(node);
                        }
                    }
                    Ok(Some(SessionRequest { message: Some(session_request::Message::Usage(report)) })) => {
                        self.usage.record(node, report, Instant::now());
                    }
                    Ok(Some(SessionRequest { message: Some(session_request::Message::Hello(hello)) })) => {
                        self.sessions.set_program(node, hello.program.clone().unwrap_or_default());
                        if let Err(error) = self.register(permit, &hello).await {
                            // The agent registers again with its next session.
                            tracing::warn!(node, %error, "cannot update the node");
                            return;
                        }
                    }
                    Ok(Some(SessionRequest { message: None })) => {}
                    Ok(None) | Err(_) => return,
                },
                () = self.leader_contact.lost() => return,
                changed = async {
                    tokio::select! {
                        changed = servers.changed() => changed,
                        changed = authorities.changed() => changed,
                    }
                } => {
                    if changed.is_err() {
                        return;
                    }
                    let welcome = Welcome {
                        servers: servers.borrow_and_update().clone(),
                        heartbeat_period_ms: NODE_HEARTBEAT_PERIOD.as_millis() as u32,
                        certificate_authorities: authorities.borrow_and_update().trusted_pem.clone(),
                    };
                    let response = SessionResponse { message: Some(session_response::Message::Welcome(welcome)) };
                    if commands.send(response).await.is_err() {
                        return;
                    }
                }
            }
        }
    }

    /// Stores the status of one pod. `room` limits the bytes of the statuses that are decoded at the same time.
    async fn store_report(
        &self,
        permit: &Permit,
        report: PodStatusReport,
        room: &Semaphore,
    ) -> Result<Outcome, ApiError> {
        let bytes = report.status.len().min(STATUS_REPORTS_CONCURRENT_BYTES);
        // The semaphore is never closed.
        let _room = room.acquire_many(bytes as u32).await;
        let status = decode_status(report.status).map_err(|error| {
            ApiError::bad_request(format!("the status of pod {} does not decode: {error}", report.name))
        })?;
        let outcome = self
            .registry
            .update_pod_status(
                permit,
                &ObjectKey::new(report.namespace, report.name),
                &report.uid,
                &status,
                report.terminated,
            )
            .await?;
        Ok(match outcome {
            ReportOutcome::Stored => Outcome::Stored,
            ReportOutcome::Gone => Outcome::Gone,
            ReportOutcome::NotYours => Outcome::NotYours,
            ReportOutcome::Stale => Outcome::Stale,
        })
    }
}

/// Returns the bytes for which a report takes seats. It keeps them for long, so they are only those that are stored at a time.
fn bytes_at_a_time(pods: &[PodStatusReport]) -> usize {
    let bytes: usize = pods.iter().map(|pod| pod.status.len()).sum();
    bytes.min(STATUS_REPORTS_CONCURRENT_BYTES)
}

/// The first field of a [`PodStatus`].
#[derive(Clone, PartialEq, Message)]
struct OnlyPhase {
    #[prost(string, tag = "1")]
    phase: String,
}

/// Decodes the status of a pod. One that would fill the memory, or that has a value without JSON, keeps only its phase.
fn decode_status(bytes: Bytes) -> Result<PodStatus, prost::DecodeError> {
    let of_status = schema::kind("", "v1", "Pod").and_then(|pod| pod.field("status")?.message());
    if of_status.is_none_or(|of_status| check_messages(of_status, &bytes).is_ok()) {
        return PodStatus::decode(bytes);
    }
    Ok(PodStatus {
        phase: OnlyPhase::decode(bytes)?.phase,
        ..PodStatus::default()
    })
}

/// Returns true if containers of a missing node's pods may still be running. No agent starts a late pod, but a kubelet may.
fn has_pods_to_end(world: &World, node: &str) -> bool {
    world.pods_on_node(node).any(|pod| {
        let may_have_started = !world.is_late_pod(pod) || pods::status(pod).phase == "Running";
        may_have_started && metadata_of(pod).deletion_grace_period_seconds != Some(0)
    })
}

impl NodeAgentService {
    /// Sends the whole network state, then its changes, until the agent hangs up. The agent may ask to hear when the state
    /// covers a revision. An agent receives nothing until its node is registered.
    async fn stream_network(
        &self,
        permit: &Permit,
        mut requests: Streaming<NetworkRequest>,
        feed: &Feed,
    ) -> Result<(), ApiError> {
        let Some(mut wanted) = self.await_registration(permit, &mut requests).await? else {
            return Ok(());
        };
        let mut positions = self.network.positions();
        let mut position = None;
        // True until the agent has heard of `wanted`, the revision that it asked about last.
        let mut must_tell = wanted > 0;
        loop {
            positions.borrow_and_update();
            let step = self.network.since(position);
            let is_news = step.complete || !step.entries.is_empty() || (must_tell && step.revision >= wanted);
            if is_news {
                must_tell &= step.revision < wanted;
                position = Some(step.position);
                // The name can have passed to another installation.
                self.is_registered(permit)?;
                self.tell_step(&step, feed).await?;
                continue;
            }
            tokio::select! {
                changed = positions.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                }
                () = self.network.reached(wanted), if must_tell => {}
                request = requests.message() => match request {
                    Ok(Some(request)) if request.revision != wanted => (wanted, must_tell) = (request.revision, true),
                    Ok(Some(_)) => {}
                    Ok(None) | Err(_) => return Ok(()),
                },
            }
        }
    }

    /// Sends a step. Each entry is read when its turn comes.
    async fn tell_step(&self, step: &Step<EntryKey>, feed: &Feed) -> Result<(), ApiError> {
        let mut start = 0;
        loop {
            let message = self.network.message(step, start, FEED_MESSAGE_BYTES);
            let (encoded, count, more) = (frame(&message)?, message.entries.len(), message.more);
            drop(message);
            let again = || ready(frame(&self.network.message(step, start, FEED_MESSAGE_BYTES)));
            feed.send_frame(encoded, again).await?;
            if !more {
                return Ok(());
            }
            start += count;
        }
    }

    /// Waits until the caller has registered its node. Returns the highest revision that the agent asked about meanwhile, or `None` if it hung up.
    async fn await_registration(
        &self,
        permit: &Permit,
        requests: &mut Streaming<NetworkRequest>,
    ) -> Result<Option<Revision>, ApiError> {
        let node = permit.require_node()?;
        let wakeup = self.world.node_wakeup(node);
        let mut wanted: Revision = 0;
        loop {
            // Subscribe before reading the world, so that no change is missed.
            let changed = wakeup.notified();
            if self.is_registered(permit)? {
                return Ok(Some(wanted));
            }
            tokio::select! {
                () = changed => {}
                request = requests.message() => match request {
                    Ok(Some(request)) => wanted = wanted.max(request.revision),
                    Ok(None) | Err(_) => return Ok(None),
                },
            }
        }
    }
}

/// Returns the limit of the node's unfinished messages. A caller that only acts as a node has none.
fn budget_of<T>(request: &Request<T>) -> Arc<Budget> {
    match request.extensions().get::<Budgets>() {
        Some(Budgets([_, of_node])) => Arc::clone(of_node),
        None => Budget::new(usize::MAX),
    }
}

fn feed_key(permit: &Permit, method: &'static str) -> Result<FeedKey, ApiError> {
    Ok(FeedKey {
        node: permit.require_node()?.to_owned(),
        installation: permit.identity().installation().map(str::to_owned),
        method,
    })
}

fn node_permit<T>(request: &Request<T>) -> Result<Permit, ApiError> {
    Permit::node(caller_of(request)?.clone())
}

async fn first_hello(incoming: &mut Streaming<SessionRequest>) -> Result<Option<Hello>, Status> {
    match incoming.message().await? {
        Some(SessionRequest {
            message: Some(session_request::Message::Hello(hello)),
        }) => Ok(Some(hello)),
        _ => Ok(None),
    }
}

impl NodeAgentService {
    /// Sends the full set, then differences, until the agent disconnects. While the node is deleted, only the agent
    /// that owned it receives its pods, because another agent may register the name next.
    async fn stream_assignments(&self, permit: &Permit, feed: &Feed) -> Result<(), ApiError> {
        let (node, installation) = (permit.require_node()?, permit.identity().installation());
        let mut is_owner = false;
        let wakeup = self.world.node_wakeup(node);
        let mut current = |sent: &SentSet| {
            self.world.read(|world| {
                is_owner = match world.get::<Node>(&ObjectKey::new("", node)) {
                    Some(present) if is_owner => belongs_to(present, installation),
                    Some(present) => is_registered_by(present, installation),
                    None => is_owner || !world.is_node_missing(node),
                };
                if is_owner {
                    sent.following(world, node)
                } else {
                    AssignmentSet::empty(world)
                }
            })
        };
        let mut sent = SentSet::default();
        let mut complete = true;
        loop {
            // Subscribe before reading the world, so that no change is missed.
            let changed = wakeup.notified();
            let next = current(&sent);
            if let Some(difference) = sent.advance_to(next, complete) {
                complete = false;
                self.tell(difference, &mut sent, &mut current, feed).await?;
            }
            tokio::select! {
                () = changed => {}
                () = tokio::time::sleep(UNREADABLE_PODS_PERIOD), if !sent.unreadable_pods().is_empty() => {}
                () = self.leader_contact.lost() => {
                    return Err(ApiError::unavailable("this server cannot reach the leader"));
                }
                // The session stays, and each new stream gets the whole set. So a node that reaches no other server keeps working.
                () = self.missing_key.has_substitute() => {
                    return Err(ApiError::unavailable("this server lacks the cluster key; use another one"));
                }
            }
            // Wait a little, so that pods that were bound together share a message.
            tokio::time::sleep(ASSIGNMENTS_DEBOUNCE).await;
        }
    }

    /// Sends a difference. It contains the stored pods instead of the world's excerpts, and omits deleted ones, which
    /// the next difference removes. No object stays alive while the call waits for the node.
    async fn tell(
        &self,
        difference: Difference,
        sent: &mut SentSet,
        current: &mut (impl FnMut(&SentSet) -> AssignmentSet + Send),
        feed: &Feed,
    ) -> Result<(), ApiError> {
        let revision = difference.revision;
        let mut messages = Messages::new(revision, FEED_MESSAGE_BYTES);
        for id in difference.upserts {
            let seen_at = self.world.read(World::revision);
            let Some(object) = sent.object(&id, &mut *current) else {
                continue;
            };
            let is_required = difference.complete && !sent.unreadable_pods().contains(&id.1);
            let Some((assigned, version)) = self.assigned(id.0, &*object, is_required).await? else {
                continue;
            };
            let origin = Origin {
                kind: id.0,
                ops: object.ops(),
                key: id.1,
                version: version.or_else(|| object.metadata().resource_version.parse().ok()),
                seen_at,
                object: Arc::downgrade(&object),
            };
            drop(object);
            if assigned.object.len() > FEED_MESSAGE_BYTES {
                let encoded = frame_of_one(revision, assigned)?;
                feed.send_frame(encoded, || self.frame_again(revision, &origin)).await?;
            } else if let Some(message) = messages.add(assigned) {
                feed.send(&message).await?;
            }
        }
        let mut last = messages.finish(difference.complete, difference.removals);
        if last.complete {
            let hold = self.restore_hold.remaining(&*self.kv).await?;
            last.restore_hold_ms = u32::try_from(hold.as_millis()).unwrap_or(u32::MAX);
        }
        feed.send(&last).await
    }

    /// Encodes the message of a large object once more. A superseded version comes from the store's history, so that frequent
    /// writes do not interrupt a slow node.
    async fn frame_again(&self, revision: Revision, origin: &Origin) -> Result<Bytes, ApiError> {
        let in_world = origin.object.upgrade().filter(|_| origin.kind != AssignedKind::Pod);
        let object = if let Some(object) = in_world {
            object.to_protobuf()
        } else {
            let version = origin.version.ok_or_else(feed::changed_while_sent)?;
            let seen_at = origin.seen_at.max(version);
            let stored = self
                .registry
                .read_version((origin.ops, &origin.key), version, seen_at)
                .await;
            let stored = stored.ok().flatten().ok_or_else(feed::changed_while_sent)?;
            let mut object = stored.decode().map_err(|_| feed::changed_while_sent())?;
            object.metadata_mut().managed_fields = Vec::new();
            object.to_protobuf()
        };
        let kind = origin.kind as i32;
        frame_of_one(revision, AssignedObject { kind, object })
    }

    /// Encodes an object for a node. A pod comes with the revision of its stored version. `None` if it is gone.
    async fn assigned(
        &self,
        kind: AssignedKind,
        object: &dyn Object,
        is_required: bool,
    ) -> Result<Option<(AssignedObject, Option<Revision>)>, ApiError> {
        let whole = match kind {
            AssignedKind::Pod => self
                .whole_pod(object, is_required)
                .await?
                .map(|(pod, version)| (pod, Some(version))),
            AssignedKind::ConfigMap
            | AssignedKind::Secret
            | AssignedKind::PersistentVolume
            | AssignedKind::RemovedVolume
            | AssignedKind::RuntimeClass
            | AssignedKind::PersistentVolumeClaim
            | AssignedKind::CsiDriver
            | AssignedKind::VolumeAttachment
            | AssignedKind::ResourceClaim
            | AssignedKind::ClusterTrustBundle => Some((object.to_protobuf(), None)),
        };
        let kind = kind as i32;
        Ok(whole.map(|(object, version)| (AssignedObject { kind, object }, version)))
    }

    /// Reads the stored pod for an excerpt and its revision, possibly in a newer version. `None` if the pod is gone, cannot be
    /// decoded, or was replaced by another with the same name. Fails for an undecodable pod that `is_required`: the node would
    /// stop it.
    async fn whole_pod(&self, excerpt: &dyn Object, is_required: bool) -> Result<Option<(Bytes, Revision)>, ApiError> {
        let permit = Permit::system("assignments", None);
        let (ops, key) = (excerpt.ops(), excerpt.key());
        let stored = match self.registry.get(&permit, ops, &key, ReadFrom::Anything).await {
            Err(error) if error.reason() == Reason::NotFound => return Ok(None),
            found => found?,
        };
        let mut pod = match stored.decode() {
            Ok(pod) => pod,
            Err(error) => {
                tracing::error!(pod = %key, %error, "cannot decode a pod; its node does not receive it");
                if is_required {
                    return Err(ApiError::unavailable("a pod of the node has become undecodable; retry"));
                }
                return Ok(None);
            }
        };
        // The node does not use them.
        pod.metadata_mut().managed_fields = Vec::new();
        let is_the_same = pod.metadata().uid == excerpt.metadata().uid;
        Ok(is_the_same.then(|| (pod.to_protobuf(), stored.revision())))
    }
}

/// Finds the version of an object that is being sent, without keeping it in memory.
struct Origin {
    kind: AssignedKind,
    ops: &'static dyn KindOps,
    key: ObjectKey,
    version: Option<Revision>,
    /// The world's revision at the object's turn. The store may have compacted the revision `version` long ago.
    seen_at: Revision,
    object: Weak<dyn Object>,
}

/// Encodes a message with one object. Further messages of the same difference follow it.
fn frame_of_one(revision: Revision, object: AssignedObject) -> Result<Bytes, ApiError> {
    frame(&AssignmentsMessage {
        revision,
        upserts: vec![object],
        more: true,
        ..AssignmentsMessage::default()
    })
}

/// Passes a log on until it ends or its user has gone, also while it is quiet. Ending the call tells the agent to stop reading.
async fn forward_log(
    mut frames: impl Stream<Item = Result<SendLogsRequest, Status>> + Unpin,
    user: &mpsc::Sender<LogFrame>,
) {
    let mut has_end = false;
    loop {
        let frame = tokio::select! {
            frame = frames.next() => frame,
            () = user.closed() => return,
        };
        let piece = match frame {
            Some(Ok(frame)) if frame.end => return,
            Some(Ok(frame)) if frame.error.is_empty() => {
                has_end |= frame.announces_end;
                Ok(frame.data)
            }
            Some(Ok(frame)) => Err(ApiError::bad_request(frame.error)),
            None if !has_end => return,
            // A cancelled call ends like a complete one.
            None | Some(Err(_)) => Err(ApiError::unavailable(
                "the connection to the node broke before the log's end",
            )),
        };
        let is_last = piece.is_err();
        if user.send(piece).await.is_err() || is_last {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_quiet_log_ends_when_its_user_has_gone() {
        let (user, _) = mpsc::channel(1);
        let forwarded = forward_log(futures::stream::pending(), &user);
        let ended = tokio::time::timeout(NODE_HEARTBEAT_PERIOD, forwarded).await;
        assert!(ended.is_ok());
    }

    #[tokio::test]
    async fn a_log_without_its_end_is_an_error() {
        let frame = |announces_end, end| {
            Ok(SendLogsRequest {
                announces_end,
                end,
                ..SendLogsRequest::default()
            })
        };
        for (frames, is_complete) in [
            (vec![frame(true, false), frame(false, true)], true),
            (vec![frame(true, false)], false),
            (vec![frame(false, false)], true),
            (vec![frame(false, false), Err(Status::unknown("broken"))], false),
        ] {
            let (user, mut received) = mpsc::channel(2);
            forward_log(futures::stream::iter(frames), &user).await;
            assert!(received.try_recv().is_ok_and(|first| first.is_ok()));
            assert_eq!(received.try_recv().is_err(), is_complete);
        }
    }

    #[test]
    fn the_reports_of_one_node_leave_seats_for_others() {
        use trireme_kv::limits::{FLOW_SHARE, SEAT_BYTES, SYSTEM_SEATS};
        let all = [NODE_MESSAGE_MAX_BYTES; trireme_base::limits::NODE_CALLS_MAX].map(|bytes| {
            let report = PodStatusReport {
                status: vec![0; bytes].into(),
                ..PodStatusReport::default()
            };
            bytes_at_a_time(&[report])
        });
        assert!(all.iter().sum::<usize>() <= SYSTEM_SEATS as usize * SEAT_BYTES / FLOW_SHARE);
    }

    #[test]
    fn a_status_with_too_many_messages_keeps_its_phase() {
        let mut status = PodStatus {
            phase: "Running".to_owned(),
            ..PodStatus::default()
        };
        for (count, kept) in [(2, 2), (trireme_proto::limits::MESSAGES_MAX, 0)] {
            status.conditions.resize_with(count, Default::default);
            let decoded = decode_status(status.encode_to_vec().into()).expect("valid");
            assert_eq!((decoded.phase.as_str(), decoded.conditions.len()), ("Running", kept));
        }
    }
}
