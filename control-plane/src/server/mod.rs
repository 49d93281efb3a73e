//! Starts a server: identity, replica, listeners, services and loops. Begin reading at [`run`].

mod admin_access;
mod authority;
mod cluster_settings;
mod directory;
mod etcd;
#[cfg(any(debug_assertions, feature = "faults"))]
mod faults;
mod force_new_cluster;
mod membership;
mod memory;
mod metrics;
mod quarantined;
mod restored_state;
mod upgrade;
mod virtual_ip;

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
};

pub use admin_access::new_admin_kubeconfig;
pub(crate) use directory::STORE_DIR;
pub use directory::{ServerDirectoryError, ServerIdentity};
pub use etcd::EtcdListen;
#[cfg(any(debug_assertions, feature = "faults"))]
pub use faults::FaultOptions;
pub use force_new_cluster::{ForceNewClusterError, OldKeys, Restore, inspect, recover, restore};
pub use restored_state::read_backup;
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use trireme_admission::network_settings::NetworkSettings;
use trireme_apiserver::{
    handlers::{
        AccountTokens, DrillService, EndpointConnector, HeldCertificates, KeysService, cluster::ClusterService,
    },
    page::{ConnectionExplainer, PageService},
    transport::{
        AllowedClients, BoundListener, ListenError, Readiness, Recorder, RequestMetrics, RestService, api_router,
        audited,
        grpc::{
            backups::BackupsService, internal::ServerInternalService, node::NodeAgentService,
            resources::ResourcesService,
        },
        identified, page_router, peer_router, recent_log_router, stop_profile,
    },
};
use trireme_auth::{AuthenticationConfig, Authenticators, audit::AuditLog};
use trireme_base::{
    environment::Environment,
    limits::{READINESS_LAG, SHUTDOWN_DRAIN, SHUTDOWN_GRACE},
    recent_log::RecentLog,
    settings::ClusterSettings,
    threads::LoopThread,
};
use trireme_client::{Switcher, token::Token};
use trireme_cluster::{
    backups::BackupKeeper,
    nodes::{
        NodeTunnel, ResourceMetricsReader, WorldNodeObjects, forwarding,
        heartbeats::Heartbeats,
        leader_contact::LeaderContact,
        missing_key::MissingKey,
        network_feed::NetworkFeed,
        restore_hold::{RestoreHold, awaited_nodes},
        sessions::NodeSessions,
        usage,
        usage::UsageReports,
    },
    peers::{Connector, Partition, ServerList, ServerPeers},
};
use trireme_kv::Kv;
use trireme_leader::{LeaderMetrics, LeaderSettings, LoopContext};
use trireme_pki::{
    Authorities, CertificateSource, IssuedCertificates, PkiError, TlsError, TokenKeys, TokenStore, encryption,
    encryption::{AuthorityRotations, DataKeys, EncryptedKv, Recovery, TokenSecrets},
    server_config_with,
};
use trireme_policy::audit::AuditPolicy;
use trireme_proto::v1::server_internal_server::ServerInternalServer;
use trireme_registry::{Registry, aggregation::AggregatedServers, world_cache::WorldCache};
use trireme_store::{MemberNode, OpenError, Store, StoreConfig, Timings};
pub use virtual_ip::{VirtualIpChannels, VirtualIpClaim};

static NETWORK_FEED: LoopThread = LoopThread::new("network-feed");
use cluster_settings::SettingsFollower;
use directory::ServerDirectory;

/// Directory of the audit files, in the data directory.
const AUDIT_DIR: &str = "audit";

/// Configuration of a server.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// Name; unique in the cluster.
    pub name: String,
    /// Data directory; used by this server only.
    pub data_dir: PathBuf,
    /// Action if `data_dir` contains no server. It has no effect on an existing server.
    pub start: Start,
    /// Address for clients, agents and joining servers.
    pub listen: SocketAddr,
    /// Address for the other servers.
    pub peer_listen: SocketAddr,
    /// Address for clients of etcd's API, if it is served.
    pub etcd_listen: Option<EtcdListen>,
    /// Host name or address under which others reach both ports.
    pub advertise_host: String,
    /// Further host names and addresses in the certificate.
    pub subject_alt_names: Vec<String>,
    /// Timeouts of Raft.
    pub timings: Timings,
    /// Settings for a cluster that has none yet. A server with other values than the cluster's cannot join.
    pub settings: ClusterSettings,
    /// Newest lines of this program's log, which `/debug/log` serves.
    pub recent_log: Arc<RecentLog>,
    /// Settings of the scheduler and the controllers, which run while this server leads.
    pub leader: LeaderSettings,
    /// Network settings of a new cluster. They have no effect on an existing one.
    pub network: NetworkSettings,
    /// Decides which requests are recorded. A policy that is sent later takes effect at once.
    pub audit_policy: watch::Sender<AuditPolicy>,
    /// Ways to identify callers besides the cluster's own.
    pub authentication: AuthenticationConfig,
    /// Explains connections for the web page. Without it the page cannot.
    pub explain_connection: Option<ConnectionExplainer>,
    /// Connection to the announcer of the virtual IP.
    pub virtual_ip: VirtualIpChannels,
    /// Takes the orders of upgrades. The server ends when it is told to leave.
    pub switcher: Arc<Switcher>,
    /// Faults to inject.
    #[cfg(any(debug_assertions, feature = "faults"))]
    pub faults: FaultOptions,
}

/// Origin of a new server.
#[derive(Debug, Clone)]
pub enum Start {
    /// Creates a new cluster.
    ClusterInit,
    /// Joins a cluster.
    Join {
        /// API addresses (`host:port`) of its servers.
        servers: Vec<String>,
        /// A join token for servers.
        token: Token,
        /// Name or id of the dead server to replace; empty for none.
        replaces: String,
    },
    /// Only resumes an existing server.
    Resume,
}

/// Error that ended a server, or prevented its start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// Error about the data directory.
    #[error(transparent)]
    Directory(#[from] ServerDirectoryError),
    /// A port cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// etcd's API without TLS was configured for an address that is not loopback.
    #[error("etcd's API without TLS can be served on a loopback address only, not on {address}")]
    EtcdExposed {
        /// The address.
        address: SocketAddr,
    },
    /// Error in the TLS configuration.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Error about keys or certificates.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The replica cannot be opened.
    #[error("cannot open the store")]
    Store(#[from] OpenError),
    /// A task ended that must run until the shutdown.
    #[error("{what} ended: {why}")]
    Ended {
        /// The task.
        what: &'static str,
        /// Reason.
        why: String,
    },
}

/// Runs a server until `shutdown`.
///
/// # Errors
/// [`ServerError`] with the reason. If a port is in use or a join is refused, nothing was changed on disk.
pub async fn run(config: ServerConfig, shutdown: CancellationToken) -> Result<(), ServerError> {
    #[cfg(any(debug_assertions, feature = "faults"))]
    config
        .faults
        .arm(&config.data_dir)
        .map_err(|error| ServerError::Ended {
            what: "the arming of failpoints",
            why: error.to_string(),
        })?;
    let environment = Environment::system();
    // Check both ports before anything is created or another server is called.
    let api_listener = BoundListener::bind(config.listen).await?;
    drop(BoundListener::bind(config.peer_listen).await?);
    let etcd_listener = EtcdListen::bind(config.etcd_listen).await?;
    let (mut server_dir, _lock) = ServerDirectory::take(&config, api_listener.address().port(), &environment).await?;

    let certificates = CertificateSource::new(&server_dir.certificate_pem, &server_dir.key_pem)?;
    let authorities = Authorities::new(&server_dir.authority, server_dir.rotation.as_ref())?;
    let connector = Arc::new(Connector::new(certificates.clone(), authorities.roots().clone())?);
    let store = match open_store(&config, &server_dir, connector.clone()).await {
        Ok(store) => Arc::new(store),
        Err(OpenError::Quarantined { cause }) => {
            return quarantined::serve(&config, &server_dir, api_listener, &cause, shutdown).await;
        }
        Err(error) => return Err(error.into()),
    };
    // A server with a full disk must start all the same.
    if let Err(error) = server_dir.note_replica() {
        tracing::warn!(%error, "cannot record that this server has a replica");
    }
    // Not a child of `shutdown`: both ports stay open until the leadership is transferred.
    let stop = CancellationToken::new();
    let _stop_on_error = stop.clone().drop_guard();
    let mut tasks = JoinSet::new();

    let peer_listener = on_consensus(&store, BoundListener::bind(config.peer_listen)).await?;
    let peer_listener = peer_listener.following(authorities.roots().clone());
    let peer_listener = peer_listener.stopped_by(connector.partition());
    let listener_tls = || server_config_with(certificates.clone(), authorities.roots().clone());
    let peer_tls = listener_tls()?;
    let peer_routes = peer_router(store.peer_service());
    let stop_peer = stop.child_token();
    store
        .consensus_runtime()
        .spawn(peer_listener.serve(peer_tls, peer_routes, AllowedClients::ServersOnly, stop_peer));

    let audit_dir = config.data_dir.join(AUDIT_DIR);
    let audit = AuditLog::new(&audit_dir, config.audit_policy.borrow().clone(), environment.clone());
    let authenticators = Authenticators::new(config.authentication.clone())?;
    let server = Server::assemble(
        &server_dir,
        store.clone(),
        connector,
        (certificates.clone(), authorities.clone()),
        (audit, authenticators.clone()),
        environment.clone(),
    );
    server.registry.set_initial_network(config.network.clone());
    let upgrader = upgrade::spawn(&mut tasks, &server_dir, &server, config.switcher.clone());
    let api_tls = listener_tls()?;
    let metrics = server.metrics_routes(config.virtual_ip.clone());
    let cluster = server.cluster(&server_dir);
    let page = page_router(server.page(cluster.clone(), &config), server.tokens.clone());
    let router = api_router(
        server
            .routes(&server_dir, cluster, config.switcher.clone())
            .add_service(trireme_apiserver::transport::grpc::upgrades::UpgradesService(upgrader).into_server()),
        &server.readiness(),
        server.rest(),
    )
    .merge(page)
    .merge(identified(metrics, server.tokens.clone()));
    let recent_log = recent_log_router(config.recent_log.clone());
    let router = router.merge(identified(recent_log, server.tokens.clone()));
    let router = audited(router, server.recorder());
    let stop_clients = stop.child_token();
    let stop_api = stop_clients.child_token();
    let (roots, partition) = (authorities.roots().clone(), server.partition.clone());
    let held = config.virtual_ip.held.subscribe();
    let serve_api = move |listener: BoundListener, stop| {
        let listener = listener.following(roots.clone()).stopped_by(partition.clone());
        let listener = listener.with_virtual_ips(held.clone());
        listener.serve(api_tls.clone(), router.clone(), AllowedClients::Anyone, stop)
    };
    let api_address = api_listener.address();
    let serving = serve_api(api_listener, stop_api.clone());
    tasks.spawn(trireme_task::boxed(async move {
        serving.await;
        Ok(())
    }));
    let serving = virtual_ip::listen(api_address, config.virtual_ip.held.subscribe(), stop_api, serve_api);
    tasks.spawn(trireme_task::boxed(async move { match serving.await {} }));
    let etcd_host = etcd::Host {
        server: &server,
        advertise_host: &config.advertise_host,
        tls: listener_tls()?,
    };
    etcd_host.spawn(&mut tasks, etcd_listener, stop_clients.child_token());
    server.spawn_loops(&mut tasks, &config);
    if let Some(file) = config.authentication.file.clone() {
        tasks.spawn(trireme_task::boxed(async move {
            authenticators.follow(&file).await;
            Ok(())
        }));
    }
    authority::spawn(&mut tasks, &server_dir, &server);
    membership::spawn(
        &mut tasks,
        &server_dir,
        &server,
        api_address.port(),
        certificates,
        environment,
    );
    tracing::info!(
        server = server_dir.identity.name,
        id = server_dir.identity.server_id,
        api = server_dir.identity.api_address,
        peer = server_dir.identity.peer_address,
        "server started"
    );

    let outcome = tokio::select! {
        _ = shutdown.run_until_cancelled(config.switcher.leaving()) => {
            store.step_down().await;
            if store.leadership().borrow().is_none() {
                config.virtual_ip.moved().await;
            }
            // Clients go to other servers, while their open requests still have the store.
            stop_clients.cancel();
            drain(&server).await;
            Ok(())
        }
        Some(ended) = tasks.join_next() => match ended {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(error),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => Ok(()),
        },
    };
    stop.cancel();
    tasks.shutdown().await;
    server.audit.flush().await;
    let quarantine = store.quarantined();
    store.shutdown().await;
    config.virtual_ip.release().await;
    stop_profile().await;
    match quarantine {
        Some(cause) if !shutdown.is_cancelled() => {
            // The quarantine caused all other failures.
            drop((server, store));
            let api_listener = BoundListener::bind(config.listen).await?;
            quarantined::serve(&config, &server_dir, api_listener, &cause, shutdown).await
        }
        Some(_) | None => {
            shutdown.cancel();
            outcome
        }
    }
}

/// Waits for the open requests, after the ports for clients were closed. Watches do not count, because they never end.
async fn drain(server: &Server) {
    tokio::time::sleep(SHUTDOWN_DRAIN).await;
    let unanswered = &server.requests.unanswered;
    unanswered.close();
    // The connections are closed after this time.
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, unanswered.wait()).await;
    tokio::time::sleep(SHUTDOWN_DRAIN).await;
}

async fn open_store(
    config: &ServerConfig,
    server_dir: &ServerDirectory,
    connector: Arc<Connector>,
) -> Result<Store, OpenError> {
    let identity = &server_dir.identity;
    let node = MemberNode {
        name: identity.name.clone(),
        api_address: identity.api_address.clone(),
        peer_address: identity.peer_address.clone(),
    };
    let mut store_config = StoreConfig::new(server_dir.store_dir(), &identity.cluster_id, identity.server_id, node);
    store_config.timings = config.timings;
    store_config.retention = config.settings.retention();
    #[cfg(any(debug_assertions, feature = "faults"))]
    config.faults.choose(&mut store_config);
    if identity.founder {
        Store::bootstrap_cluster(store_config, connector).await
    } else {
        Store::open(store_config, connector).await
    }
}

/// Runs `work` on the consensus runtime, to which its sockets then belong (D8).
async fn on_consensus<T: Send + 'static>(
    store: &Store,
    work: impl Future<Output = Result<T, ListenError>> + Send + 'static,
) -> Result<T, ServerError> {
    match store.consensus_runtime().spawn(work).await {
        Ok(outcome) => Ok(outcome?),
        Err(error) => Err(ServerError::Ended {
            what: "the consensus runtime",
            why: error.to_string(),
        }),
    }
}

/// Components of a running server.
pub(crate) struct Server {
    pub(crate) store: Arc<Store>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) servers: Arc<ServerList>,
    /// The store, with plain Secrets.
    kv: Arc<dyn Kv>,
    data_keys: Arc<DataKeys>,
    recovery: Arc<Recovery>,
    backups: Arc<BackupKeeper>,
    authorities: Arc<Authorities>,
    rotations: Arc<AuthorityRotations>,
    held_certificates: Arc<HeldCertificates>,
    issued_certificates: Arc<IssuedCertificates>,
    world: Arc<WorldCache>,
    heartbeats: Arc<Heartbeats>,
    usage: Arc<UsageReports>,
    resource_metrics: Arc<ResourceMetricsReader>,
    leader_contact: Arc<LeaderContact>,
    missing_key: Arc<MissingKey>,
    restore_hold: Arc<RestoreHold>,
    network: Arc<NetworkFeed>,
    sessions: Arc<NodeSessions>,
    peers: Arc<ServerPeers>,
    partition: Arc<Partition>,
    tunnel: Arc<NodeTunnel>,
    token_keys: Arc<TokenKeys>,
    tokens: Arc<AccountTokens>,
    audit: Arc<AuditLog>,
    aggregated: Arc<AggregatedServers>,
    requests: Arc<RequestMetrics>,
    leader_metrics: Arc<LeaderMetrics>,
    /// The cluster's virtual IP.
    virtual_ip: watch::Sender<Option<IpAddr>>,
}

impl Server {
    fn assemble(
        server_dir: &ServerDirectory,
        store: Arc<Store>,
        connector: Arc<Connector>,
        (certificate, authorities): (Arc<CertificateSource>, Arc<Authorities>),
        (audit, authenticators): (Arc<AuditLog>, Arc<Authenticators>),
        environment: Environment,
    ) -> Self {
        let data_keys = DataKeys::start(store.clone(), server_dir.cluster_keys.clone(), environment.clone());
        let kv: Arc<dyn Kv> = EncryptedKv::new(store.clone(), data_keys.clone());
        let recovery = Recovery::new(
            store.clone(),
            authorities.clone(),
            server_dir.cluster_keys.clone(),
            environment.clone(),
        );
        let recovery = Arc::new(recovery);
        let backups = BackupKeeper::new(
            store.clone(),
            recovery.clone(),
            (&server_dir.identity.cluster_id, &server_dir.identity.name),
            server_dir.directory(),
            environment.clone(),
        );
        let rotations = AuthorityRotations::new(store.clone(), server_dir.cluster_keys.clone(), environment.clone());
        let secrets = TokenSecrets {
            recovery: recovery.clone(),
            authority: server_dir.authority.clone(),
        };
        let token_keys = TokenKeys::start(kv.clone(), secrets, environment.clone());
        let partition = connector.partition();
        let peers = Arc::new(ServerPeers::new(store.clone(), connector));
        let sessions = Arc::new(NodeSessions::default());
        let (registry, world) = (Registry::start(kv.clone(), environment.clone()), WorldCache::new());
        registry.find_by(world.clone());
        WorldNodeObjects::open(&world);
        let usage = Arc::new(UsageReports::default());
        let resource_metrics = ResourceMetricsReader {
            reports: usage.clone(),
            world: world.clone(),
            peers: peers.clone(),
        };
        let issued_certificates = IssuedCertificates::new(kv.clone(), environment.clone());
        let held_certificates = HeldCertificates {
            server: server_dir.identity.name.clone(),
            certificate,
            admin_kubeconfig: server_dir.kubeconfig_path(),
            sessions: sessions.clone(),
            authorities: authorities.clone(),
        };
        let tunnel = Arc::new(NodeTunnel {
            sessions: sessions.clone(),
            peers: peers.clone(),
            open: Default::default(),
        });
        let services = EndpointConnector::install(&registry, tunnel.clone());
        let aggregated = AggregatedServers::new(services, authorities.clone(), environment);
        let trusted = (token_keys.clone(), authenticators);
        let tokens = AccountTokens::new(kv.clone(), world.clone(), trusted, &registry);
        Self {
            registry,
            data_keys,
            recovery,
            backups,
            authorities,
            rotations: Arc::new(rotations),
            aggregated,
            held_certificates: Arc::new(held_certificates),
            issued_certificates: Arc::new(issued_certificates),
            usage,
            token_keys,
            tokens,
            resource_metrics: Arc::new(resource_metrics),
            servers: Arc::new(ServerList::new(server_dir.identity.api_address.clone())),
            world,
            heartbeats: Arc::new(Heartbeats::default()),
            leader_contact: Arc::default(),
            missing_key: Arc::default(),
            restore_hold: Arc::new(RestoreHold::new(&server_dir.identity.cluster_id)),
            requests: Arc::default(),
            leader_metrics: Arc::default(),
            virtual_ip: watch::Sender::default(),
            network: NetworkFeed::new(),
            tunnel,
            store,
            kv,
            sessions,
            peers,
            partition,
            audit,
        }
    }

    fn cluster(&self, server_dir: &ServerDirectory) -> Arc<ClusterService> {
        let environment = self.registry.environment().clone();
        Arc::new(ClusterService {
            cluster_id: server_dir.identity.cluster_id.clone(),
            control: self.store.clone(),
            peers: self.peers.clone(),
            authorities: self.authorities.clone(),
            tokens: TokenStore::new(self.kv.clone(), environment.clone(), self.authorities.clone()),
            token_keys: self.token_keys.clone(),
            recovery: self.recovery.clone(),
            backups: self.backups.records(),
            issued: self.issued_certificates.clone(),
            registry: self.registry.clone(),
            world: self.world.clone(),
            audit: self.audit.clone(),
            environment,
        })
    }

    fn page(&self, cluster: Arc<ClusterService>, config: &ServerConfig) -> Arc<PageService> {
        let readiness = self.readiness();
        let is_current = Box::new(move || readiness().is_ok());
        PageService::new(
            cluster,
            self.resource_metrics.clone(),
            is_current,
            config.explain_connection,
        )
    }

    fn routes(&self, server_dir: &ServerDirectory, cluster: Arc<ClusterService>, switcher: Arc<Switcher>) -> Routes {
        let environment = self.registry.environment().clone();
        let resources = ResourcesService::new(
            self.registry.clone(),
            self.tunnel.clone(),
            self.resource_metrics.clone(),
            self.tokens.clone(),
        );
        let keys = KeysService {
            pki_dir: server_dir.pki_dir(),
            data_keys: self.data_keys.clone(),
            recovery: self.recovery.clone(),
            authorities: self.authorities.clone(),
            rotations: self.rotations.clone(),
            held: self.held_certificates.clone(),
            issued: self.issued_certificates.clone(),
            control: self.store.clone(),
            peers: self.peers.clone(),
            world: self.world.clone(),
            cluster_id: server_dir.identity.cluster_id.clone(),
            environment,
        };
        let nodes = NodeAgentService {
            feeds: Arc::default(),
            missing_key: self.missing_key.clone(),
            restore_hold: self.restore_hold.clone(),
            kv: self.kv.clone(),
            registry: self.registry.clone(),
            world: self.world.clone(),
            sessions: self.sessions.clone(),
            heartbeats: self.heartbeats.clone(),
            usage: self.usage.clone(),
            leader_contact: self.leader_contact.clone(),
            network: self.network.clone(),
            servers: self.servers.clone(),
            tokens: self.tokens.clone(),
            authorities: self.authorities.clone(),
        };
        let internal = ServerInternalService {
            name: server_dir.identity.name.clone(),
            store: self.store.clone(),
            world: self.world.clone(),
            heartbeats: self.heartbeats.clone(),
            leader_contact: self.leader_contact.clone(),
            usage: self.usage.clone(),
            tunnel: self.tunnel.clone(),
            audit: self.audit.clone(),
            certificates: self.held_certificates.clone(),
            recovery: self.recovery.clone(),
        };
        let drills = DrillService::new(self.store.clone(), cluster.clone(), self.partition.clone(), switcher);
        Routes::new(resources.into_server())
            .add_service(cluster.into_server())
            .add_service(keys.into_server())
            .add_service(BackupsService(self.backups.clone()).into_server())
            .add_service(drills.into_server())
            .add_service(nodes.into_server())
            .add_service(ServerInternalServer::new(internal))
    }

    /// Returns the REST service.
    fn rest(&self) -> Arc<RestService> {
        RestService::new(
            self.registry.clone(),
            self.tunnel.clone(),
            self.resource_metrics.clone(),
            self.tokens.clone(),
            self.aggregated.clone(),
        )
    }

    /// Returns what records the requests of a port.
    fn recorder(&self) -> Arc<Recorder> {
        Arc::new(Recorder {
            log: self.audit.clone(),
            authorizer: self.world.authorizer().clone(),
            requests: self.requests.clone(),
            environment: self.registry.environment().clone(),
        })
    }

    /// Returns the readiness check: this server has the cluster key, a leader updates its replica, and the world follows the replica.
    fn readiness(&self) -> Readiness {
        let (store, world, recovery) = (self.store.clone(), self.world.clone(), self.recovery.clone());
        Arc::new(move || {
            recovery.require_key()?;
            if store.leader().is_none() {
                return Err("no leader is known".to_owned());
            }
            if !store.is_current() {
                return Err("no leader keeps this server up to date".to_owned());
            }
            if world.revision() == 0 {
                return Err("the world is still being read".to_owned());
            }
            let behind = store.status().applied_revision.saturating_sub(world.revision());
            if behind > READINESS_LAG {
                return Err(format!("the world is {behind} revisions behind"));
            }
            Ok(())
        })
    }

    fn spawn_loops(&self, tasks: &mut JoinSet<Result<(), ServerError>>, config: &ServerConfig) {
        let (controllers, selection) = watch::channel(None);
        let follower = SettingsFollower {
            store: self.store.clone(),
            registry: self.registry.clone(),
            flags: config.settings.clone(),
            controllers,
            // A local copy of a cluster, restored from a backup, must not take the address of the original.
            virtual_ip: (!config.listen.ip().is_loopback()).then(|| self.virtual_ip.clone()),
        };
        let claimant = virtual_ip::Claimant {
            setting: self.virtual_ip.subscribe(),
            claim: config.virtual_ip.claim.clone(),
            store: self.store.clone(),
            registry: self.registry.clone(),
            readiness: self.readiness(),
        };
        tasks.spawn(trireme_task::boxed(async move { match claimant.run().await {} }));
        tasks.spawn(trireme_task::boxed(async move { match follower.run().await {} }));
        let recovery = self.recovery.clone();
        tasks.spawn(trireme_task::boxed(async move { match recovery.follow().await {} }));
        let (missing_key, recovery) = (self.missing_key.clone(), self.recovery.clone());
        let (store, peers) = (self.store.clone(), self.peers.clone());
        tasks.spawn(trireme_task::boxed(async move {
            match missing_key.run(&recovery, &store, &peers).await {}
        }));
        let (restore_hold, kv, world) = (self.restore_hold.clone(), self.kv.clone(), self.world.clone());
        tasks.spawn(trireme_task::boxed(async move {
            match restore_hold.run(&*kv, &|| world.read(awaited_nodes)).await {}
        }));
        let measuring = memory::watch(self.registry.clone(), self.world.clone());
        tasks.spawn(trireme_task::boxed(async move { match measuring.await {} }));
        let (audit, policies) = (self.audit.clone(), config.audit_policy.clone());
        tasks.spawn(trireme_task::boxed(async move {
            audit.follow_policy(&policies).await;
            Ok(())
        }));
        let (world, kv) = (self.world.clone(), self.kv.clone());
        tasks.spawn(trireme_task::boxed(async move {
            let Err(error) = world.follow(kv).await;
            Err(ServerError::Ended {
                what: "following the store",
                why: error.to_string(),
            })
        }));
        let audit = self.audit.clone();
        tasks.spawn(trireme_task::boxed(async move {
            audit.run().await;
            Ok(())
        }));
        let (aggregated, kinds) = (self.aggregated.clone(), self.world.authorizer().served_kinds());
        tasks.spawn(trireme_task::boxed(async move {
            aggregated.follow(kinds).await;
            Ok(())
        }));
        let reporting = self.registry.clone().report_converters(self.world.clone());
        tasks.spawn(trireme_task::boxed(async move { match reporting.await {} }));
        let (network, world) = (self.network.clone(), self.world.clone());
        NETWORK_FEED.spawn(tasks, async move {
            network.follow(world).await;
            Ok(())
        });
        let (registry, world, heartbeats) = (self.registry.clone(), self.world.clone(), self.heartbeats.clone());
        let (leadership, peers, usage) = (self.store.leadership(), self.peers.clone(), self.usage.clone());
        let (settings, authorities) = (config.leader.clone(), self.authorities.clone());
        let (token_keys, aggregated) = (self.token_keys.clone(), self.aggregated.clone());
        let metrics = self.leader_metrics.clone();
        tasks.spawn(trireme_task::boxed(async move {
            trireme_leader::run(leadership, selection, |leadership, controllers| {
                LoopContext::begin(
                    registry.clone(),
                    world.clone(),
                    (heartbeats.clone(), usage.clone(), metrics.clone()),
                    (peers.clone(), aggregated.clone()),
                    leadership,
                    (&settings, controllers),
                    (authorities.clone(), token_keys.clone()),
                )
            })
            .await;
            Ok(())
        }));
        let backups = self.backups.clone();
        tasks.spawn(trireme_task::boxed(async move {
            backups.run().await;
            Ok(())
        }));
        let (data_keys, recovery) = (self.data_keys.clone(), self.recovery.clone());
        let leadership = self.store.leadership();
        tasks.spawn(trireme_task::boxed(async move {
            encryption::run(data_keys, recovery, leadership).await;
            Ok(())
        }));
        let store = self.store.clone();
        tasks.spawn(trireme_task::boxed(async move {
            store.stopped().await;
            Err(ServerError::Ended {
                what: "the store",
                why: "see its last message".to_owned(),
            })
        }));
        let (heartbeats, peers) = (self.heartbeats.clone(), self.peers.clone());
        let contact = self.leader_contact.clone();
        tasks.spawn(trireme_task::boxed(async move {
            forwarding::run(heartbeats, peers, contact).await;
            Ok(())
        }));
        let (reports, peers) = (self.usage.clone(), self.peers.clone());
        tasks.spawn(trireme_task::boxed(async move {
            usage::forward(reports, peers).await;
            Ok(())
        }));
    }
}
