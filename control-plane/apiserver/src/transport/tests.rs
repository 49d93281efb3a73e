//! Tests a whole API port on the loopback interface with real clients: TLS, roles, joining, both HTTP versions.

mod access;
mod agents;
mod attackers;
mod authority;
mod bounds;
mod clients;
mod device_claims;
mod impersonation;
mod issuers;
mod joining;
mod long_requests;
mod page;
mod port;
mod rest;
mod reused_names;
mod signers;
mod token_webhook;
mod websockets;

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::mpsc,
    task::JoinHandle,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::{AuthenticationConfig, Authenticators, audit::AuditLog};
use trireme_base::{environment::Environment, status::ApiError};
use trireme_client::{Client, ClientConfig, Identity};
use trireme_cluster::{
    nodes::{
        NodeAccess, NodeStream, ResourceMetrics, WorldNodeObjects, leader_contact::LeaderContact,
        network_feed::NetworkFeed,
    },
    peers::{ServerList, StatusSource},
};
use trireme_engine::local::LocalKv;
use trireme_kinds::{
    object::{Object, ObjectKey},
    testing::mk_node,
};
use trireme_kv::Kv;
use trireme_pki::{
    Authorities, CertificateAuthority, CertificateSource, IssuedCertificates, IssuedIdentity, Profile, TokenKeys,
    TokenStore,
    encryption::{ClusterKeys, Recovery},
    server_config, server_config_with,
};
use trireme_policy::audit::AuditPolicy;
use trireme_proto::v1::{
    FetchLogs, LogsChunk, PortAction, ProxyAction, ReadAuditRequest, ReadAuditResponse, ResourceUsage,
    ServerStatusRequest, ServerStatusResponse, StreamChannel, StreamData, StreamFrame, StreamOutcome, StreamRequest,
    UsageReport, stream_frame::Frame, stream_target::Action,
};
use trireme_registry::{Registry, aggregation::AggregatedServers, world_cache::WorldCache};
use trireme_store::{Alarm, AlarmKind, Backup, Member, MemberNode, Role, StoreStatus};
use trireme_world::{Mutation, ReportedUsage, World};

use super::{
    AllowedClients, BoundListener, Recorder, RestService, api_router, audited,
    grpc::{node::NodeAgentService, resources::ResourcesService},
    listener::Bounds,
    page_router,
};
use crate::{
    handlers::{
        AccountTokens, EndpointConnector,
        cluster::{ClusterControl, ClusterService},
    },
    page::PageService,
};

/// A server of one, with everything but Raft.
struct TestServer {
    authority: Arc<CertificateAuthority>,
    authorities: Arc<Authorities>,
    environment: Environment,
    address: String,
    control: Arc<FakeControl>,
    kv: Arc<LocalKv>,
    leader_contact: Arc<LeaderContact>,
    ready: Arc<AtomicBool>,
    certificates: Arc<CertificateSource>,
    stop: CancellationToken,
    served: JoinHandle<()>,
    audit: Arc<AuditLog>,
    _audit_dir: TempDir,
}

impl TestServer {
    async fn start() -> Self {
        Self::start_for(AllowedClients::Anyone).await
    }

    async fn start_for(admits: AllowedClients) -> Self {
        Self::start_within(admits, Bounds::default()).await
    }

    async fn start_within(admits: AllowedClients, bounds: Bounds) -> Self {
        let authenticators = Authenticators::new(AuthenticationConfig::default()).expect("no issuers");
        Self::start_with(admits, bounds, authenticators).await
    }

    async fn start_with(admits: AllowedClients, bounds: Bounds, authenticators: Arc<Authenticators>) -> Self {
        let environment = Environment::system();
        let authority = CertificateAuthority::create("test-cluster", environment.timestamp()).expect("a CA");
        let authority = Arc::new(authority);
        let own = issue(&authority, &environment, &Profile::server("s1", 1, []));
        let certificates = CertificateSource::new(&own.certificate_pem, &own.key_pem).expect("a certificate");
        let authorities = Authorities::new(&authority, None).expect("authorities");
        let tls = server_config_with(certificates.clone(), authorities.roots().clone()).expect("TLS");
        let listener = BoundListener::bind(([127, 0, 0, 1], 0).into())
            .await
            .expect("a port")
            .within(bounds)
            .following(authorities.roots().clone());
        let address = listener.address().to_string();

        let audit_dir = tempfile::tempdir().expect("a directory");
        let kv = Arc::new(LocalKv::new());
        let registry = Registry::start(kv.clone(), environment.clone());
        registry.bootstrap().await.expect("bootstrapped");
        let control = Arc::new(FakeControl::new(&address));
        let ready = Arc::new(AtomicBool::new(true));
        let world = WorldCache::new();
        trireme_task::spawn(world.clone().follow(kv.clone()));
        trireme_task::spawn(registry.clone().report_converters(world.clone()));
        WorldNodeObjects::open(&world);
        registry.find_by(world.clone());
        let audit = AuditLog::new(audit_dir.path(), AuditPolicy::default(), environment.clone());
        let recorder = Recorder {
            log: audit.clone(),
            authorizer: world.authorizer().clone(),
            environment: environment.clone(),
            requests: Arc::default(),
        };
        let cluster = Arc::new(cluster_service(
            (&control, &world, &audit),
            &kv,
            &authorities,
            &environment,
        ));
        let keys = TokenKeys::start(kv.clone(), vec!["secret"], environment.clone());
        let tokens = AccountTokens::new(kv.clone(), world.clone(), (keys, authenticators), &registry);
        let leader_contact = Arc::new(LeaderContact::default());
        let network = NetworkFeed::new();
        trireme_task::spawn(network.clone().follow(world.clone()));
        let agents = NodeAgentService {
            feeds: Arc::default(),
            missing_key: Arc::default(),
            restore_hold: Arc::new(trireme_cluster::nodes::restore_hold::RestoreHold::new("test-cluster")),
            kv: kv.clone(),
            registry: registry.clone(),
            world,
            sessions: Arc::default(),
            leader_contact: leader_contact.clone(),
            heartbeats: Arc::default(),
            usage: Arc::default(),
            network,
            servers: Arc::new(ServerList::new(address.clone())),
            tokens: tokens.clone(),
            authorities: authorities.clone(),
        };
        let (node, metrics) = (Arc::new(FakeNode), Arc::new(CannedMetrics));
        let services = EndpointConnector::install(&registry, node.clone());
        let aggregated = AggregatedServers::new(services, authorities.clone(), environment.clone());
        let kinds = recorder.authorizer.served_kinds();
        trireme_task::spawn({
            let aggregated = aggregated.clone();
            async move { aggregated.follow(kinds).await }
        });
        let rest = RestService::new(
            registry.clone(),
            node.clone(),
            metrics.clone(),
            tokens.clone(),
            aggregated,
        );
        let page = PageService::new(cluster.clone(), metrics.clone(), Box::new(|| true), None);
        let page = page_router(page, tokens.clone());
        let resources = ResourcesService::new(registry, node, metrics, tokens);
        let routes = Routes::new(resources.into_server())
            .add_service(cluster.into_server())
            .add_service(agents.into_server());
        let readiness: super::Readiness = {
            let ready = ready.clone();
            Arc::new(move || {
                if ready.load(Ordering::SeqCst) {
                    Ok(())
                } else {
                    Err("no leader".to_owned())
                }
            })
        };
        let router = audited(api_router(routes, &readiness, rest).merge(page), Arc::new(recorder));
        let stop = CancellationToken::new();
        let served = trireme_task::spawn(listener.serve(tls, router, admits, stop.clone()));
        Self {
            authority,
            authorities,
            environment,
            address,
            control,
            kv,
            leader_contact,
            ready,
            certificates,
            stop,
            served,
            audit,
            _audit_dir: audit_dir,
        }
    }

    /// Compacts all history.
    async fn compact(&self) {
        self.kv.compact(self.kv.applied_revision()).await.expect("compacted");
    }

    fn issue(&self, profile: &Profile) -> IssuedIdentity {
        issue(&self.authority, &self.environment, profile)
    }

    fn client(&self, profile: Option<&Profile>) -> Client {
        let identity = profile.map(|profile| {
            let issued = self.issue(profile);
            Identity {
                cert_pem: issued.certificate_pem,
                key_pem: issued.key_pem,
            }
        });
        self.client_as(self.authority.certificate_pem(), identity)
    }

    fn client_as(&self, ca_pem: &str, identity: Option<Identity>) -> Client {
        Client::new(ClientConfig::new(vec![self.address.clone()], ca_pem, identity)).expect("a client")
    }

    fn admin(&self) -> Client {
        self.client(Some(&Profile::admin()))
    }
}

fn cluster_service(
    (control, world, audit): (&Arc<FakeControl>, &Arc<WorldCache>, &Arc<AuditLog>),
    kv: &Arc<LocalKv>,
    authorities: &Arc<Authorities>,
    environment: &Environment,
) -> ClusterService {
    ClusterService {
        cluster_id: "test-cluster".to_owned(),
        control: control.clone(),
        peers: Arc::new(NoPeers),
        authorities: authorities.clone(),
        tokens: TokenStore::new(kv.clone(), environment.clone(), authorities.clone()),
        token_keys: TokenKeys::start(kv.clone(), vec!["secret"], environment.clone()),
        recovery: Arc::new(Recovery::new(
            kv.clone(),
            authorities.clone(),
            ClusterKeys::of(&authorities.issuer()),
            environment.clone(),
        )),
        backups: trireme_cluster::backups::BackupRecords::new(
            kv.clone(),
            ClusterKeys::of(&authorities.issuer()),
            environment.clone(),
        ),
        issued: Arc::new(IssuedCertificates::new(kv.clone(), environment.clone())),
        registry: Registry::start(kv.clone(), environment.clone()),
        world: world.clone(),
        audit: audit.clone(),
        environment: environment.clone(),
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

fn issue(authority: &CertificateAuthority, environment: &Environment, profile: &Profile) -> IssuedIdentity {
    authority
        .issue_with_key(profile, environment.bytes(), environment.timestamp())
        .expect("issued")
}

/// Membership without Raft.
struct FakeControl {
    members: Mutex<Vec<Member>>,
    next_id: AtomicU64,
}

impl FakeControl {
    fn new(address: &str) -> Self {
        let own = Member {
            id: 1,
            name: "s1".to_owned(),
            api_address: address.to_owned(),
            peer_address: "127.0.0.1:1".to_owned(),
            voter: true,
        };
        Self {
            members: Mutex::new(vec![own]),
            next_id: AtomicU64::new(2),
        }
    }
}

#[async_trait::async_trait]
impl ClusterControl for FakeControl {
    fn status(&self) -> StoreStatus {
        StoreStatus {
            latency_warnings: Vec::new(),
            flow_control: trireme_kv::flow_control::FlowControlUsage::default(),
            id: 1,
            role: Role::Leader,
            term: 3,
            leader_id: Some(1),
            first_log_index: 1,
            last_log_index: 9,
            applied_index: 9,
            applied_revision: 8,
            state_hash_index: 9,
            state_hash: "abc".to_owned(),
            idle: Duration::ZERO,
        }
    }

    fn members(&self) -> Vec<Member> {
        self.members.lock().expect("no panic").clone()
    }

    fn cluster_version(&self) -> u32 {
        trireme_proto::release::own().newest_cluster_version
    }

    async fn allocate_server_id(&self) -> Result<u64, ApiError> {
        Ok(self.next_id.fetch_add(1, Ordering::SeqCst))
    }

    async fn add_learner(&self, id: u64, node: MemberNode) -> Result<(), ApiError> {
        let MemberNode {
            name,
            api_address,
            peer_address,
        } = node;
        self.members.lock().expect("no panic").push(Member {
            id,
            name,
            api_address,
            peer_address,
            voter: false,
        });
        Ok(())
    }

    async fn promote(&self, id: u64) -> Result<(), ApiError> {
        let mut members = self.members.lock().expect("no panic");
        let member = members.iter_mut().find(|member| member.id == id);
        member
            .ok_or_else(|| ApiError::conflict_other(format!("server {id} is not a member")))?
            .voter = true;
        Ok(())
    }

    async fn remove(&self, id: u64) -> Result<(), ApiError> {
        self.members.lock().expect("no panic").retain(|member| member.id != id);
        Ok(())
    }

    async fn transfer_leadership(&self, _to: u64) -> Result<(), ApiError> {
        Ok(())
    }

    fn alarms(&self) -> Vec<Alarm> {
        Vec::new()
    }

    async fn clear_alarm(&self, _kind: AlarmKind, _member: u64) -> Result<bool, ApiError> {
        Ok(false)
    }

    async fn backup(&self) -> Result<Backup, ApiError> {
        Err(ApiError::unavailable("there is nothing to back up here"))
    }
}

/// Peers that do not answer.
struct NoPeers;

#[async_trait::async_trait]
impl StatusSource for NoPeers {
    async fn status_of(
        &self,
        _member: &Member,
        _request: ServerStatusRequest,
    ) -> Result<ServerStatusResponse, ApiError> {
        Err(ApiError::unavailable("connection refused"))
    }

    async fn audit_of(&self, _member: &Member, _request: &ReadAuditRequest) -> Result<ReadAuditResponse, ApiError> {
        Err(ApiError::unavailable("connection refused"))
    }
}

/// Lowest port of a [`FakeNode`] that is a port of this machine.
const REAL_PORTS: u32 = 10_000;

/// Container whose log does not end.
const ENDLESS: &str = "endless";

/// Node with the same two log lines from every container. Its commands and ports say what they are, return what they
/// receive, and end with code 3 when their input ends.
struct FakeNode;

#[async_trait::async_trait]
impl NodeAccess for FakeNode {
    async fn logs(
        &self,
        node: &str,
        fetch: FetchLogs,
    ) -> Result<BoxStream<'static, Result<LogsChunk, ApiError>>, ApiError> {
        let container = fetch.logs.unwrap_or_default().container;
        let rest = if container == ENDLESS {
            futures::stream::pending().boxed()
        } else {
            futures::stream::empty().boxed()
        };
        let lines = [format!("{container} on {node}\n"), "bye\n".to_owned()];
        let chunks = lines.map(|line| {
            Ok(LogsChunk {
                data: line.into_bytes().into(),
            })
        });
        Ok(futures::stream::iter(chunks).chain(rest).boxed())
    }

    async fn open_stream(&self, request: StreamRequest) -> Result<NodeStream, ApiError> {
        let (sender, mut input) = mpsc::channel::<StreamFrame>(1);
        let (output, queue) = mpsc::channel(1);
        let greeting = match request.target.clone().and_then(|target| target.action) {
            Some(Action::Exec(exec)) => format!("{} in {}\n", exec.command.join(" "), exec.container),
            Some(Action::Attach(attach)) => format!("{} attached\n", attach.container),
            Some(Action::Port(PortAction { port: 1 })) => return Err(ApiError::bad_request("connection refused")),
            Some(Action::Port(PortAction { port })) if port >= REAL_PORTS => {
                return Ok(connect_here(&request.node, port).await);
            }
            Some(Action::Port(port)) => format!("port {}\n", port.port),
            Some(Action::Image(action)) => format!("images of {}\n", action.node),
            Some(Action::Proxy(ProxyAction { port: 1, .. })) => {
                return Err(ApiError::bad_request("connection refused"));
            }
            Some(Action::Proxy(ProxyAction { port, tls: false })) if port >= REAL_PORTS => {
                return Ok(connect_here(&request.node, port).await);
            }
            Some(Action::Proxy(ProxyAction { port, tls })) => {
                let name = format!("port {port}{}", if tls { " with TLS" } else { "" });
                return Ok(serve_http(&request.node, name));
            }
            Some(Action::Document(_)) => return Ok(serve_http(&request.node, "agent".to_owned())),
            None => return Err(ApiError::bad_request("no action")),
        };
        trireme_task::spawn(async move {
            let mut next = Some(Bytes::from(greeting));
            while let Some(data) = next {
                let channel = StreamChannel::Stdout.into();
                let _ = output.send(Frame::Data(StreamData { channel, data })).await;
                next = match input.recv().await.and_then(|frame| frame.frame) {
                    Some(Frame::Data(data)) => Some(data.data),
                    Some(Frame::Resize(size)) => Some(format!("{}x{}\n", size.width, size.height).into()),
                    _ => None,
                };
            }
            let outcome = StreamOutcome {
                exit_code: 3,
                error: String::new(),
            };
            let _ = output.send(Frame::Outcome(outcome)).await;
        });
        let frames = ReceiverStream::new(queue).map(|frame| Ok(StreamFrame { frame: Some(frame) }));
        Ok(NodeStream::new(&request.node, sender, frames.boxed()))
    }
}

/// Opens a stream to a port of this machine.
async fn connect_here(node: &str, port: u32) -> NodeStream {
    let port = u16::try_from(port).expect("a port");
    let connection = TcpStream::connect(("127.0.0.1", port)).await.expect("connected");
    let (mut from, mut to) = connection.into_split();
    let (sender, mut input) = mpsc::channel::<StreamFrame>(1);
    let (output, queue) = mpsc::channel(1);
    trireme_task::spawn(async move {
        while let Some(Frame::Data(data)) = input.recv().await.and_then(|frame| frame.frame) {
            to.write_all(&data.data).await.expect("sent");
        }
    });
    trireme_task::spawn(async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let channel = StreamChannel::Stdout.into();
            let data = Bytes::copy_from_slice(&buffer[..length]);
            let _ = output.send(Frame::Data(StreamData { channel, data })).await;
        }
        let _ = output.send(Frame::Outcome(StreamOutcome::default())).await;
    });
    let frames = ReceiverStream::new(queue).map(|frame| Ok(StreamFrame { frame: Some(frame) }));
    NodeStream::new(node, sender, frames.boxed())
}

/// Opens a stream to something that answers one HTTP request.
fn serve_http(node: &str, name: String) -> NodeStream {
    let (sender, input) = mpsc::channel(1);
    let (output, queue) = mpsc::channel(1);
    trireme_task::spawn(rest::proxy::serve_http(name, input, output));
    let frames = ReceiverStream::new(queue).map(|frame| Ok(StreamFrame { frame: Some(frame) }));
    NodeStream::new(node, sender, frames.boxed())
}

/// Usage of the nodes `n1` and `n2`, and no pods.
struct CannedMetrics;

#[async_trait::async_trait]
impl ResourceMetrics for CannedMetrics {
    async fn metrics(&self, info: &'static KindInfo, key: &ObjectKey) -> Result<Vec<Box<dyn Object>>, ApiError> {
        let mut world = World::new();
        let mut usage = ReportedUsage::default();
        for name in ["n1", "n2"] {
            world.apply(Mutation::Put(Arc::new(mk_node(name))), 1);
            let node = Some(ResourceUsage {
                cpu_nanocores: 250_000_000,
                memory_bytes: 1 << 30,
                measured_at_ms: 60_000,
                window_ms: 10_000,
            });
            usage.set(
                name,
                UsageReport {
                    node,
                    ..UsageReport::default()
                },
            );
        }
        Ok(usage.objects(&world, info, key))
    }
}
