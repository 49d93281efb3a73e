//! A small stand-in for a cluster's server: joins a node, tells it its pods, takes its reports. Real
//! sockets and real mutual TLS, so the agent's whole way to a server is tested.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{broadcast, mpsc};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tokio_stream::{Stream, StreamExt as _};
use tonic::transport::{Certificate, Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status, Streaming};
use trireme_client::token::{CaDigest, Token, TokenRole};
use trireme_proto::api::core::v1::{Node, PersistentVolume, Pod, PodStatus};
use trireme_proto::api::storage::v1::CsiNode;
use trireme_proto::v1::cluster_server::{Cluster, ClusterServer};
use trireme_proto::v1::node_agent_server::{NodeAgent, NodeAgentServer};
use trireme_proto::v1::report_status_response::Outcome;
use trireme_proto::v1::{self, AssignedKind, session_request, session_response};

use prost::Message as _;

const SECRET: &str = "openSesame";
const HEARTBEAT_PERIOD_MS: u32 = 200;

/// The stand-in. Cloning shares it.
#[derive(Clone)]
pub struct TestCluster {
    state: Arc<Mutex<State>>,
    changes: broadcast::Sender<v1::AssignmentsMessage>,
    network_changes: broadcast::Sender<v1::NetworkMessage>,
    ca_pem: String,
    ca_key_pem: String,
    pub address: SocketAddr,
}

#[derive(Default)]
struct State {
    revision: i64,
    pods: BTreeMap<String, Pod>,
    /// Volumes by name, with what the agent is to do with them.
    volumes: BTreeMap<String, (AssignedKind, PersistentVolume)>,
    /// Other objects, by kind and name.
    objects: BTreeMap<(i32, String), v1::AssignedObject>,
    statuses: BTreeMap<String, PodStatus>,
    /// Pods that were reported unready since the statuses were forgotten.
    unready: BTreeSet<String>,
    node: Option<Node>,
    /// The node's storage drivers.
    drivers: Option<CsiNode>,
    expanded_claims: Vec<v1::ExpandedClaim>,
    heartbeats: Vec<v1::Heartbeat>,
    commands: Option<mpsc::Sender<Result<v1::SessionResponse, Status>>>,
    logs: BTreeMap<String, (Vec<u8>, String)>,
    /// Streams that the agent was asked for: frames to it, and from it.
    streams: BTreeMap<String, (mpsc::Receiver<v1::StreamFrame>, mpsc::Sender<v1::StreamFrame>)>,
    withholds_assignments: bool,
    restore_hold_ms: u32,
    network: BTreeMap<String, v1::NetworkEntry>,
    /// A batch with the status of this pod is refused.
    refused_uid: String,
}

/// A running server of the stand-in, with a runtime of its own, so that all its connections break at
/// once when it ends, as those of a killed process do.
pub struct Running {
    runtime: Option<tokio::runtime::Runtime>,
}

impl Running {
    /// Ends the server. Its port is free afterwards.
    pub async fn kill(mut self) {
        let runtime = self.runtime.take().unwrap();
        trireme_task::spawn_blocking(|| runtime.shutdown_timeout(Duration::from_secs(5)))
            .await
            .unwrap();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl TestCluster {
    /// A stand-in on a free port. It does not answer before [`TestCluster::serve`].
    pub async fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = params.self_signed(&key).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Self {
            state: Arc::default(),
            changes: broadcast::channel(64).0,
            network_changes: broadcast::channel(64).0,
            ca_pem: ca.pem(),
            ca_key_pem: key.serialize_pem(),
            address: listener.local_addr().unwrap(),
        }
    }

    fn issuer(&self) -> Issuer<'static, KeyPair> {
        Issuer::from_ca_cert_pem(&self.ca_pem, KeyPair::from_pem(&self.ca_key_pem).unwrap()).unwrap()
    }

    /// A token to join with.
    pub fn token(&self) -> String {
        let ca_digest = CaDigest::of_pem(&self.ca_pem).unwrap();
        Token {
            role: TokenRole::Node,
            ca_digest,
            id: "id1".to_owned(),
            secret: SECRET.to_owned(),
        }
        .to_string()
    }

    /// Starts to answer.
    pub async fn serve(&self) -> Running {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["127.0.0.1".to_owned(), "localhost".to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &self.issuer()).unwrap();
        let chain = format!("{}{}", certificate.pem(), self.ca_pem);
        let tls = ServerTlsConfig::new()
            .identity(Identity::from_pem(chain, key.serialize_pem()))
            .client_ca_root(Certificate::from_pem(&self.ca_pem))
            .client_auth_optional(true);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let server = Server::builder()
            .tls_config(tls)
            .unwrap()
            .add_service(NodeAgentServer::new(self.clone()))
            .add_service(ClusterServer::new(self.clone()));
        let address = self.address;
        let bound = runtime
            .spawn(trireme_task::boxed(
                async move { TcpListener::bind(address).await.unwrap() },
            ))
            .await
            .unwrap();
        runtime.spawn(trireme_task::boxed(async move {
            server.serve_with_incoming(TcpListenerStream::new(bound)).await.unwrap();
        }));
        Running { runtime: Some(runtime) }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Creates or changes a pod.
    pub fn put_pod(&self, pod: &Pod) {
        let uid = pod.metadata.as_ref().unwrap().uid.clone();
        self.state().pods.insert(uid, pod.clone());
        self.tell(v1::AssignmentsMessage {
            upserts: vec![assigned(pod)],
            ..Default::default()
        });
    }

    /// Assigns a volume for use by pods, or for the removal of its directory.
    pub fn put_volume(&self, kind: AssignedKind, volume: &PersistentVolume) {
        let name = volume.metadata.as_ref().unwrap().name.clone();
        let before = self.state().volumes.insert(name.clone(), (kind, volume.clone()));
        let other = before.filter(|(before, _)| *before != kind);
        let removals = other.map(|(before, _)| v1::AssignedRef {
            kind: before.into(),
            name,
            ..v1::AssignedRef::default()
        });
        self.tell(v1::AssignmentsMessage {
            upserts: vec![assigned_volume(kind, volume)],
            removals: removals.into_iter().collect(),
            ..Default::default()
        });
    }

    /// Assigns an object of another kind, in protobuf.
    pub fn put_object(&self, kind: AssignedKind, name: &str, object: Vec<u8>) {
        let object = v1::AssignedObject {
            kind: kind.into(),
            object: object.into(),
        };
        let key = (object.kind, name.to_owned());
        self.state().objects.insert(key, object.clone());
        self.tell(v1::AssignmentsMessage {
            upserts: vec![object],
            ..Default::default()
        });
    }

    /// The storage drivers that the agent has reported.
    pub fn drivers(&self) -> Option<CsiNode> {
        self.state().drivers.clone()
    }

    /// The claims that have grown.
    pub fn expanded_claims(&self) -> Vec<v1::ExpandedClaim> {
        self.state().expanded_claims.clone()
    }

    /// True until the agent has reported that the volume's directory is gone.
    pub fn has_volume(&self, name: &str) -> bool {
        self.state().volumes.contains_key(name)
    }

    /// Marks a pod for deletion, as a graceful `delete` does.
    pub fn delete_pod(&self, uid: &str, grace_seconds: i64) {
        let mut pod = self.state().pods[uid].clone();
        let meta = pod.metadata.as_mut().unwrap();
        meta.deletion_timestamp = Some(trireme_proto::api::meta::v1::Time { seconds: 1, nanos: 0 });
        meta.deletion_grace_period_seconds = Some(grace_seconds);
        self.put_pod(&pod);
    }

    /// Removes a pod without waiting for its node.
    pub fn remove_pod(&self, uid: &str) {
        let pod = self.state().pods.remove(uid).unwrap();
        let meta = pod.metadata.unwrap();
        let removal = v1::AssignedRef {
            kind: AssignedKind::Pod.into(),
            namespace: meta.namespace,
            name: meta.name,
            uid: meta.uid,
        };
        self.tell(v1::AssignmentsMessage {
            removals: vec![removal],
            ..Default::default()
        });
    }

    fn tell(&self, mut message: v1::AssignmentsMessage) {
        let mut state = self.state();
        state.revision += 1;
        message.revision = state.revision;
        // There may be no receiver.
        let _ = self.changes.send(message);
    }

    /// Makes assignment streams say nothing at all.
    pub fn withhold_assignments(&self, withhold: bool) {
        self.state().withholds_assignments = withhold;
    }

    /// Makes later assignment streams delay stateful pods, as after a restore.
    pub fn hold_after_restore(&self, milliseconds: u32) {
        self.state().restore_hold_ms = milliseconds;
    }

    /// Refuses every batch of statuses that has this pod in it.
    pub fn refuse_status(&self, uid: &str) {
        uid.clone_into(&mut self.state().refused_uid);
    }

    /// The last status that was reported of a pod.
    pub fn status(&self, uid: &str) -> Option<PodStatus> {
        self.state().statuses.get(uid).cloned()
    }

    fn store_status(&self, uid: &str, status: PodStatus) {
        let mut state = self.state();
        if !status.container_statuses.iter().all(|container| container.ready) {
            state.unready.insert(uid.to_owned());
        }
        // Agents that connect later are told it with the pod.
        if let Some(pod) = state.pods.get_mut(uid) {
            pod.status = Some(status.clone());
        }
        state.statuses.insert(uid.to_owned(), status);
    }

    /// Forgets all statuses, to see fresh ones.
    pub fn forget_statuses(&self) {
        let mut state = self.state();
        state.statuses.clear();
        state.unready.clear();
    }

    /// True if the pod was reported unready since the statuses were forgotten.
    pub fn was_unready(&self, uid: &str) -> bool {
        self.state().unready.contains(uid)
    }

    pub fn has_pod(&self, uid: &str) -> bool {
        self.state().pods.contains_key(uid)
    }

    pub fn node(&self) -> Option<Node> {
        self.state().node.clone()
    }

    pub fn heartbeats(&self) -> Vec<v1::Heartbeat> {
        self.state().heartbeats.clone()
    }

    /// Asks the agent for a log.
    pub async fn fetch_logs(&self, request_id: &str, pod_uid: &str, logs: v1::LogsRequest) {
        let command = v1::FetchLogs {
            request_id: request_id.to_owned(),
            logs: Some(logs),
            pod_uid: pod_uid.to_owned(),
        };
        let commands = self.state().commands.clone().unwrap();
        let message = session_response::Message::FetchLogs(command);
        commands
            .send(Ok(v1::SessionResponse { message: Some(message) }))
            .await
            .unwrap();
    }

    /// Asks the agent for a stream. Returns the sender of frames to it, and the receiver of its frames.
    pub async fn open_stream(
        &self,
        request: v1::StreamRequest,
    ) -> (mpsc::Sender<v1::StreamFrame>, mpsc::Receiver<v1::StreamFrame>) {
        let ((to_agent, outgoing), (incoming, from_agent)) = (mpsc::channel(8), mpsc::channel(8));
        let commands = {
            let mut state = self.state();
            state.streams.insert(request.request_id.clone(), (outgoing, incoming));
            state.commands.clone().unwrap()
        };
        let message = session_response::Message::OpenStream(request);
        commands
            .send(Ok(v1::SessionResponse { message: Some(message) }))
            .await
            .unwrap();
        (to_agent, from_agent)
    }

    /// Returns the part of a log that has arrived: its bytes and its error.
    pub fn log(&self, request_id: &str) -> Option<(String, String)> {
        let state = self.state();
        state
            .logs
            .get(request_id)
            .map(|(data, error)| (String::from_utf8_lossy(data).into_owned(), error.clone()))
    }
}

impl TestCluster {
    /// Changes, adds or (without a value) removes items of the network state.
    pub fn change_network(&self, entries: Vec<v1::NetworkEntry>) {
        let mut state = self.state();
        state.revision += 1;
        let message = network_message(false, state.revision, entries.iter());
        for entry in entries {
            if entry.value.is_some() {
                state.network.insert(entry.key.clone(), entry);
            } else {
                state.network.remove(&entry.key);
            }
        }
        // Without a connected agent, there is no receiver. An agent that connects gets the whole state.
        let _ = self.network_changes.send(message);
    }
}

impl TestCluster {
    /// A node with the range of pod addresses that it asked for, or with one that stands for this cluster.
    fn network_node(&self, node: &Node) -> v1::NetworkEntry {
        let name = node.metadata.as_ref().unwrap().name.clone();
        let mut pod_cidrs = node.spec.clone().unwrap().pod_cidrs;
        if pod_cidrs.is_empty() {
            let [high, low] = self.address.port().to_be_bytes();
            pod_cidrs.push(format!("10.{}.{low}.0/24", 128 + high / 4));
        }
        let node = v1::NetworkNode {
            name: name.clone(),
            pod_cidrs,
            ..v1::NetworkNode::default()
        };
        v1::NetworkEntry {
            key: format!("node/{name}"),
            value: Some(v1::network_entry::Value::Node(node)),
        }
    }
}

fn network_message<'a>(
    complete: bool,
    revision: i64,
    entries: impl Iterator<Item = &'a v1::NetworkEntry>,
) -> v1::NetworkMessage {
    v1::NetworkMessage {
        complete,
        revision,
        entries: entries.map(|entry| entry.encode_to_vec().into()).collect(),
        more: false,
    }
}

fn assigned(pod: &Pod) -> v1::AssignedObject {
    v1::AssignedObject {
        kind: AssignedKind::Pod.into(),
        object: pod.encode_to_vec().into(),
    }
}

fn assigned_volume(kind: AssignedKind, volume: &PersistentVolume) -> v1::AssignedObject {
    v1::AssignedObject {
        kind: kind.into(),
        object: volume.encode_to_vec().into(),
    }
}

type Boxed<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl NodeAgent for TestCluster {
    type SessionStream = Boxed<v1::SessionResponse>;
    type AssignmentsStream = Boxed<v1::AssignmentsMessage>;
    type NetworkStream = Boxed<v1::NetworkMessage>;
    type ServeStreamStream = Boxed<v1::StreamFrame>;

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        assert!(request.peer_certs().is_some(), "a session without a certificate");
        let mut incoming = request.into_inner();
        let (commands, queue) = mpsc::channel(8);
        let welcome = v1::Welcome {
            servers: vec![self.address.to_string()],
            heartbeat_period_ms: HEARTBEAT_PERIOD_MS,
            ..Default::default()
        };
        let welcome = session_response::Message::Welcome(welcome);
        commands
            .send(Ok(v1::SessionResponse { message: Some(welcome) }))
            .await
            .unwrap();
        self.state().commands = Some(commands);
        let cluster = self.clone();
        trireme_task::spawn(async move {
            while let Ok(Some(message)) = incoming.message().await {
                match message.message {
                    Some(session_request::Message::Hello(hello)) => {
                        let node = Node::decode(hello.node).unwrap();
                        cluster.change_network(vec![cluster.network_node(&node)]);
                        let drivers = Some(hello.csi_node).filter(|drivers| !drivers.is_empty());
                        let mut state = cluster.state();
                        state.node = Some(node);
                        if let Some(drivers) = drivers {
                            state.drivers = Some(CsiNode::decode(drivers).unwrap());
                        }
                    }
                    Some(session_request::Message::Heartbeat(heartbeat)) => {
                        cluster.state().heartbeats.push(heartbeat);
                    }
                    Some(session_request::Message::Usage(_) | session_request::Message::StatefulPods(_)) | None => {}
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(queue))))
    }

    async fn assignments(
        &self,
        _request: Request<v1::AssignmentsRequest>,
    ) -> Result<Response<Self::AssignmentsStream>, Status> {
        let (sender, queue) = mpsc::channel(8);
        let cluster = self.clone();
        trireme_task::spawn(async move {
            while cluster.state().withholds_assignments {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            let (complete, mut changes) = {
                let state = cluster.state();
                let complete = v1::AssignmentsMessage {
                    complete: true,
                    revision: state.revision,
                    upserts: {
                        let volumes = state.volumes.values();
                        let volumes = volumes.map(|(kind, volume)| assigned_volume(*kind, volume));
                        let objects = state.objects.values().cloned();
                        state
                            .pods
                            .values()
                            .map(assigned)
                            .chain(volumes)
                            .chain(objects)
                            .collect()
                    },
                    removals: Vec::new(),
                    more: false,
                    restore_hold_ms: state.restore_hold_ms,
                };
                (complete, cluster.changes.subscribe())
            };
            if sender.send(Ok(complete)).await.is_err() {
                return;
            }
            while let Ok(message) = changes.recv().await {
                if sender.send(Ok(message)).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(queue))))
    }

    async fn network(
        &self,
        request: Request<Streaming<v1::NetworkRequest>>,
    ) -> Result<Response<Self::NetworkStream>, Status> {
        let mut requests = request.into_inner();
        let (sender, queue) = mpsc::channel(8);
        let cluster = self.clone();
        trireme_task::spawn(async move {
            let (first, mut changes) = {
                let state = cluster.state();
                let first = network_message(true, state.revision.max(1), state.network.values());
                (first, cluster.network_changes.subscribe())
            };
            let mut next = first;
            while sender.send(Ok(next)).await.is_ok() {
                next = tokio::select! {
                    change = changes.recv() => match change {
                        Ok(change) => change,
                        Err(_) => return,
                    },
                    request = requests.message() => match request {
                        Ok(Some(request)) => {
                            let revision = cluster.state().revision.max(request.revision);
                            network_message(false, revision, std::iter::empty())
                        }
                        Ok(None) | Err(_) => return,
                    },
                };
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(queue))))
    }

    async fn report_status(
        &self,
        request: Request<v1::ReportStatusRequest>,
    ) -> Result<Response<v1::ReportStatusResponse>, Status> {
        let mut outcomes = Vec::new();
        let v1::ReportStatusRequest {
            pods,
            removed_volumes,
            expanded_claims,
        } = request.into_inner();
        self.state().expanded_claims.extend(expanded_claims);
        for removed in removed_volumes {
            self.state().volumes.remove(&removed.name);
        }
        if pods.iter().any(|report| report.uid == self.state().refused_uid) {
            return Err(Status::invalid_argument("one of the statuses is invalid"));
        }
        for report in pods {
            let is_known = self.state().pods.contains_key(&report.uid);
            outcomes.push(i32::from(if is_known { Outcome::Stored } else { Outcome::Gone }));
            if is_known {
                let status = PodStatus::decode(report.status).unwrap();
                self.store_status(&report.uid, status);
                if report.terminated {
                    self.remove_pod(&report.uid);
                }
            }
        }
        Ok(Response::new(v1::ReportStatusResponse { outcomes }))
    }

    async fn serve_stream(
        &self,
        request: Request<Streaming<v1::StreamFrame>>,
    ) -> Result<Response<Self::ServeStreamStream>, Status> {
        let mut frames = request.into_inner();
        let first = frames.message().await?.unwrap();
        let Some(v1::stream_frame::Frame::Answer(answer)) = &first.frame else {
            panic!("{first:?}");
        };
        let (outgoing, incoming) = self.state().streams.remove(&answer.request_id).unwrap();
        trireme_task::spawn(async move {
            let mut next = Some(first);
            while let Some(frame) = next {
                if incoming.send(frame).await.is_err() {
                    return;
                }
                next = frames.message().await.ok().flatten();
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing).map(Ok))))
    }

    async fn send_logs(
        &self,
        request: Request<Streaming<v1::SendLogsRequest>>,
    ) -> Result<Response<v1::SendLogsResponse>, Status> {
        let mut frames = request.into_inner();
        let mut request_id = String::new();
        while let Some(frame) = frames.next().await {
            let frame = frame?;
            if !frame.request_id.is_empty() {
                request_id = frame.request_id;
            }
            let mut state = self.state();
            let log = state.logs.entry(request_id.clone()).or_default();
            log.0.extend_from_slice(&frame.data);
            log.1.push_str(&frame.error);
        }
        self.state().logs.entry(format!("{request_id} ended")).or_default();
        Ok(Response::new(v1::SendLogsResponse {}))
    }

    async fn check_restore_hold(
        &self,
        _: Request<v1::CheckRestoreHoldRequest>,
    ) -> Result<Response<v1::CheckRestoreHoldResponse>, Status> {
        Err(Status::unimplemented("as an older server"))
    }

    async fn create_pod_token(
        &self,
        request: Request<v1::CreatePodTokenRequest>,
    ) -> Result<Response<v1::CreatePodTokenResponse>, Status> {
        Ok(Response::new(v1::CreatePodTokenResponse {
            token: format!("token for {}", request.into_inner().audience),
            expires_at_seconds: i64::from(i32::MAX),
        }))
    }
}

fn refused<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("not in this stand-in"))
}

#[tonic::async_trait]
impl Cluster for TestCluster {
    type BackupStream = tokio_stream::Empty<Result<v1::BackupChunk, Status>>;

    async fn backup(&self, _: Request<v1::BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
        Err(Status::unimplemented(""))
    }

    type ReadAuditStream = tokio_stream::Empty<Result<v1::ReadAuditResponse, Status>>;

    async fn read_audit(&self, _: Request<v1::ReadAuditRequest>) -> Result<Response<Self::ReadAuditStream>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn clear_alarm(&self, _: Request<v1::ClearAlarmRequest>) -> Result<Response<v1::ClearAlarmResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn join(&self, request: Request<v1::JoinRequest>) -> Result<Response<v1::JoinResponse>, Status> {
        let request = request.into_inner();
        if request.token != self.token() {
            return Err(Status::unauthenticated("no such token"));
        }
        let csr = CertificateSigningRequestParams::from_pem(&request.csr_pem).unwrap();
        let mut csr = csr;
        csr.params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = csr.signed_by(&self.issuer()).unwrap();
        Ok(Response::new(v1::JoinResponse {
            certificate_pem: certificate.pem(),
            ca_certificate_pem: self.ca_pem.clone(),
            servers: vec![self.address.to_string()],
            cluster_id: "test".to_owned(),
            ..Default::default()
        }))
    }

    async fn renew_certificate(
        &self,
        _request: Request<v1::RenewCertificateRequest>,
    ) -> Result<Response<v1::RenewCertificateResponse>, Status> {
        refused()
    }

    async fn status(&self, _request: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>, Status> {
        refused()
    }

    async fn remove_member(
        &self,
        _request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        refused()
    }

    async fn promote_member(
        &self,
        _request: Request<v1::PromoteMemberRequest>,
    ) -> Result<Response<v1::PromoteMemberResponse>, Status> {
        refused()
    }

    async fn transfer_leadership(
        &self,
        _request: Request<v1::TransferLeadershipRequest>,
    ) -> Result<Response<v1::TransferLeadershipResponse>, Status> {
        refused()
    }

    async fn create_user_certificate(
        &self,
        _request: Request<v1::CreateUserCertificateRequest>,
    ) -> Result<Response<v1::CreateUserCertificateResponse>, Status> {
        refused()
    }

    async fn rotate_token_key(
        &self,
        _request: Request<v1::RotateTokenKeyRequest>,
    ) -> Result<Response<v1::RotateTokenKeyResponse>, Status> {
        refused()
    }

    async fn create_token(
        &self,
        _request: Request<v1::CreateTokenRequest>,
    ) -> Result<Response<v1::CreateTokenResponse>, Status> {
        refused()
    }

    async fn list_tokens(
        &self,
        _request: Request<v1::ListTokensRequest>,
    ) -> Result<Response<v1::ListTokensResponse>, Status> {
        refused()
    }

    async fn revoke_token(
        &self,
        _request: Request<v1::RevokeTokenRequest>,
    ) -> Result<Response<v1::RevokeTokenResponse>, Status> {
        refused()
    }
}
