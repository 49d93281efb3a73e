//! `server` command: runs a server. Only this file turns flags into the server's configuration.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Error, Result};
use clap::Args;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trireme_admission::network_settings::NetworkSettings;
use trireme_auth::AuthenticationConfig;
use trireme_base::limits::LOOP_EVENTS_PER_SECOND;
use trireme_base::settings::{ClusterSettings, Setting};
use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::duration;
use trireme_cli_runtime::error_id::ErrorId;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_client::Kubeconfig;
use trireme_client::token::Token;
use trireme_control_plane::server::ServerIdentity;
use trireme_control_plane::{EtcdListen, ServerConfig, ServerError, Start};
use trireme_leader::LeaderSettings;
use trireme_pki::TokenWebhookConfig;
use trireme_policy::audit::AuditPolicy;
use trireme_policy::token_issuers::AuthenticationSettings;
use trireme_policy::token_webhook::TokenReviewVersion;
use trireme_store::Timings;

use crate::config_file::flags::FileFlags;
use crate::launch::{Launch, Probe};
use crate::otlp::{self, Collector};
use crate::{config_file, notify, virtual_ip};

/// Flags of `server`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme server --cluster-init --name oar-1 --data-dir /var/lib/trireme
  trireme server --join 10.0.0.1:6443 --token TOKEN --name oar-2 --data-dir /srv
  trireme server --join 10.0.0.1:6443 --token TOKEN --name oar-4 --replace oar-2

A server with an existing data directory continues with its data. --cluster-init, --join and --token are
needed only at the first start. Create tokens with `trireme token create --role server`.

Settings of the cluster are stored once, and count for all servers; change them with `trireme cluster settings`. SIGHUP reloads the
configuration file.")]
pub(crate) struct ServerArgs {
    /// File with values for these flags; empty for none (default: /etc/trireme/config.yaml, if it exists)
    #[arg(long, env = config_file::PATH_VARIABLE, value_name = "FILE")]
    config: Option<OsString>,
    /// Create a new cluster
    #[arg(long, conflicts_with = "join")]
    cluster_init: bool,
    /// Address (host:port) of a server of the cluster to join; repeatable
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    join: Vec<String>,
    /// The join token
    #[arg(long, env = "TRIREME_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Name or id of the dead or quarantined server to replace
    #[arg(long, value_name = "NAME", requires = "join")]
    replace: Option<String>,
    /// The server's name, unique in the cluster (default: the host's name at the first start)
    #[arg(long)]
    name: Option<String>,
    /// The server's data directory
    #[arg(long, default_value = "/var/lib/trireme", value_name = "DIR")]
    data_dir: PathBuf,
    /// Address for clients, agents and joining servers
    #[arg(long, default_value = "0.0.0.0:6443", value_name = "IP:PORT")]
    listen: SocketAddr,
    /// Address for the other servers
    #[arg(long, default_value = "0.0.0.0:6444", value_name = "IP:PORT")]
    peer_listen: SocketAddr,
    /// Address for etcd's v3 API, for clients with an administrator's certificate (default: not served)
    #[arg(long, value_name = "IP:PORT")]
    etcd_listen: Option<SocketAddr>,
    /// Serve etcd's API without TLS and without authentication; only on a loopback address
    #[arg(long, requires = "etcd_listen")]
    etcd_insecure: bool,
    /// Host name or address at which others reach this server (default: detected)
    #[arg(long, value_name = "HOST")]
    advertise_address: Option<String>,
    /// Additional name or address for the certificate; repeatable; without it, a restart keeps the known ones
    #[arg(long, value_name = "NAME")]
    tls_san: Vec<String>,
    /// Setting of the cluster: unused address in the servers' subnet at which one of them always serves the API (default: none)
    #[arg(long, value_name = "IP")]
    virtual_ip: Option<String>,
    /// Setting of the cluster: keep the history of at least this long, for `undo`, paged lists and watches (default: 5m)
    #[arg(long, value_name = "DURATION")]
    history_min_age: Option<String>,
    /// Setting of the cluster: keep at least this many revisions in the history (default: 100000)
    #[arg(long, value_name = "COUNT")]
    history_min_revisions: Option<String>,
    /// Setting of the cluster: keep pods for this long on a node that is not ready, unless their tolerations say otherwise
    #[arg(long, value_name = "SECONDS")]
    default_toleration_seconds: Option<String>,
    /// Setting of the cluster: controllers to run, such as `*,-job-controller` for all but one (default: all)
    #[arg(long, value_name = "LIST")]
    controllers: Option<String>,
    /// Record at most this many events per second about what scheduler and controllers do
    #[arg(long, env = "TRIREME_EVENT_QPS", default_value_t = LOOP_EVENTS_PER_SECOND, value_name = "COUNT")]
    event_qps: u32,
    /// Address ranges of pods, for a new cluster; one of IPv4, one of IPv6, or both with a comma between
    #[arg(long, requires = "cluster_init", value_name = "CIDR")]
    cluster_cidr: Option<String>,
    /// Address ranges of services, for a new cluster
    #[arg(long, requires = "cluster_init", value_name = "CIDR")]
    service_cidr: Option<String>,
    /// Ports of services of type NodePort, for a new cluster
    #[arg(long, requires = "cluster_init", value_name = "FIRST-LAST")]
    service_node_port_range: Option<String>,
    /// DNS domain of a new cluster
    #[arg(long, requires = "cluster_init", value_name = "DOMAIN")]
    cluster_domain: Option<String>,
    /// File with external issuers of tokens (OpenID Connect), in the format of Kubernetes (AuthenticationConfiguration);
    /// its changes take effect at once
    #[arg(long, value_name = "FILE")]
    authentication_config: Option<PathBuf>,
    /// Kubeconfig file with the URL of a webhook that identifies the callers of tokens (TokenReview)
    #[arg(long, value_name = "FILE")]
    authentication_token_webhook_config_file: Option<PathBuf>,
    /// Time for which answers of this webhook are remembered
    #[arg(long, default_value = "2m", value_name = "DURATION", value_parser = duration::parse)]
    authentication_token_webhook_cache_ttl: Duration,
    /// API version in which this webhook is asked: v1 or v1beta1
    #[arg(long, default_value = "v1beta1", value_name = "VERSION", value_parser = parse_review_version)]
    authentication_token_webhook_version: TokenReviewVersion,
    /// Audit policy file in the format of Kubernetes (default: who changed or read what, without contents)
    #[arg(long, value_name = "FILE")]
    audit_policy_file: Option<PathBuf>,
    /// Log every API request when it ends: identifier, user, resource, status code and duration
    #[arg(long, env = "TRIREME_ACCESS_LOG", value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) access_log: bool,
    /// URL of an OpenTelemetry collector that receives traces by OTLP over HTTP, such as `http://collector:4318`
    #[arg(long, env = "TRIREME_OTLP_ENDPOINT", value_name = "URL", value_parser = Collector::parse)]
    otlp_endpoint: Option<Collector>,
    /// Send traces of this many in a million requests, besides those that ask for it with the header `traceparent`
    #[arg(long, env = "TRIREME_TRACES_PER_MILLION", default_value_t = 1_000, value_name = "COUNT",
        value_parser = clap::value_parser!(u32).range(..=1_000_000))]
    traces_per_million: u32,
    /// Do not start before this time, in milliseconds since 1970; a server sets it when a drill kills it
    #[arg(long, env = trireme_apiserver::handlers::DOWN_UNTIL_VARIABLE, hide = true, value_name = "MS")]
    down_until_ms: Option<i64>,
    /// Period of the leader's heartbeats; no timer needs tuning for slow disks or links (default: 100)
    #[arg(long, value_name = "MS")]
    heartbeat_period_ms: Option<u64>,
    /// Minimum time without a heartbeat before an election; measured latency is added (default: 700)
    #[arg(long, value_name = "MS")]
    election_timeout_min_ms: Option<u64>,
    /// Maximum time without a heartbeat before an election; measured latency is added (default: 850)
    #[arg(long, value_name = "MS")]
    election_timeout_max_ms: Option<u64>,
    #[cfg(any(debug_assertions, feature = "faults"))]
    #[command(flatten)]
    faults: FaultArgs,
}

/// Flags of development builds, and of optimised builds with the feature `faults`.
#[cfg(any(debug_assertions, feature = "faults"))]
#[derive(Debug, Args)]
struct FaultArgs {
    /// Bug to switch on
    #[arg(long, env = "TRIREME_PLANTED", hide = true, value_name = "NAME")]
    planted: Option<trireme_engine::faults::Planted>,
    /// Crash at the failpoints listed in the file DATA_DIR.failpoints
    #[arg(long, hide = true)]
    failpoints: bool,
    /// Number of log entries between snapshots
    #[arg(long, hide = true, value_name = "COUNT")]
    snapshot_log_entries: Option<u64>,
}

#[cfg(any(debug_assertions, feature = "faults"))]
impl FaultArgs {
    fn options(self) -> trireme_control_plane::server::FaultOptions {
        trireme_control_plane::server::FaultOptions {
            planted: self.planted,
            failpoints: self.failpoints,
            snapshot_log_entries: self.snapshot_log_entries,
        }
    }
}

impl ServerArgs {
    /// Turns the flags into a configuration.
    pub(crate) fn config(self) -> Result<ServerConfig, Failure> {
        let (start, network) = (self.start()?, self.network()?);
        let (audit_policy, authentication) = (self.audit_policy()?, self.authentication()?);
        let settings = self.settings()?;
        let advertise_host = match self.advertise_address {
            Some(host) => host,
            None if !self.listen.ip().is_unspecified() => self.listen.ip().to_string(),
            None => known_host(&self.data_dir)
                .unwrap_or_else(|| own_address(self.join.first().map(String::as_str)).to_string()),
        };
        let timings = Timings::with_overrides(
            self.heartbeat_period_ms,
            self.election_timeout_min_ms,
            self.election_timeout_max_ms,
        );
        let timings = timings
            .map_err(|error| Failure::new(Exit::Usage, error).help("leave the timer flags out: the defaults adapt"))?;
        Ok(ServerConfig {
            name: self
                .name
                .map_or_else(|| default_name(Daemon::Server, &self.data_dir), Ok)?,
            data_dir: self.data_dir,
            start,
            listen: self.listen,
            peer_listen: self.peer_listen,
            etcd_listen: self.etcd_listen.map(|address| EtcdListen {
                address,
                insecure: self.etcd_insecure,
            }),
            advertise_host,
            subject_alt_names: self.tls_san,
            timings,
            settings,
            recent_log: crate::logging::RECENT.clone(),
            leader: LeaderSettings {
                events_per_second: self.event_qps,
            },
            network,
            audit_policy: watch::Sender::new(audit_policy),
            authentication,
            virtual_ip: Default::default(),
            explain_connection: Some(super::debug::explain_connection),
            switcher: Default::default(),
            #[cfg(any(debug_assertions, feature = "faults"))]
            faults: self.faults.options(),
        })
    }

    /// Checks the flags that are settings of the cluster.
    fn settings(&self) -> Result<ClusterSettings, Failure> {
        let mut settings = ClusterSettings::default();
        for setting in Setting::ALL {
            let given = match setting {
                Setting::Controllers => &self.controllers,
                Setting::DefaultTolerationSeconds => &self.default_toleration_seconds,
                Setting::HistoryMinAge => &self.history_min_age,
                Setting::HistoryMinRevisions => &self.history_min_revisions,
                Setting::VirtualIp => &self.virtual_ip,
            };
            if let Some(value) = given {
                set_setting(&mut settings, setting, value)?;
            }
        }
        Ok(settings)
    }

    /// Checks the network settings of a new cluster.
    fn network(&self) -> Result<NetworkSettings, Failure> {
        let given = [
            ("podCIDRs", &self.cluster_cidr),
            ("serviceCIDRs", &self.service_cidr),
            ("nodePortRange", &self.service_node_port_range),
            ("clusterDomain", &self.cluster_domain),
        ];
        let data = given
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value.clone()?)));
        NetworkSettings::parse(&data.collect())
            .map_err(|error| Failure::usage(format!("the network settings: {error}")))
    }

    fn audit_policy(&self) -> Result<AuditPolicy, Failure> {
        let Some(path) = &self.audit_policy_file else {
            return Ok(AuditPolicy::default());
        };
        AuditPolicy::parse(&read(path)?).map_err(|error| unusable(path, &error))
    }

    fn authentication(&self) -> Result<AuthenticationConfig, Failure> {
        let settings = match &self.authentication_config {
            None => AuthenticationSettings::default(),
            Some(path) => AuthenticationSettings::parse(&read(path)?).map_err(|error| unusable(path, &error))?,
        };
        Ok(AuthenticationConfig {
            settings,
            file: self.authentication_config.clone(),
            webhook: self.token_webhook()?,
        })
    }

    fn token_webhook(&self) -> Result<Option<TokenWebhookConfig>, Failure> {
        let Some(path) = &self.authentication_token_webhook_config_file else {
            return Ok(None);
        };
        let directory = path.parent().unwrap_or(Path::new("."));
        let endpoint = Kubeconfig::read(path).and_then(|kubeconfig| kubeconfig.endpoint(directory));
        let endpoint = endpoint.map_err(|error| unusable(path, &error))?;
        let version = self.authentication_token_webhook_version;
        TokenWebhookConfig::new(endpoint, version, self.authentication_token_webhook_cache_ttl)
            .map(Some)
            .map_err(|error| unusable(path, &error))
    }

    fn start(&self) -> Result<Start, Failure> {
        if self.cluster_init {
            return Ok(Start::ClusterInit);
        }
        // A server that has joined needs no token, so its operator may have removed it.
        if self.join.is_empty() || (self.token.is_none() && identity_in(&self.data_dir).is_some()) {
            return Ok(Start::Resume);
        }
        let token = self.token.as_deref().ok_or_else(|| {
            Failure::usage("--join needs a token")
                .help("create one with `trireme token create --role server` and pass --token TOKEN")
        })?;
        Ok(Start::Join {
            servers: self.join.clone(),
            token: parse_token(token)?,
            replaces: self.replace.clone().unwrap_or_default(),
        })
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    std::fs::read_to_string(path).map_err(|error| unusable(path, &error))
}

fn unusable(path: &Path, why: &dyn std::fmt::Display) -> Failure {
    Failure::usage(format!("the file {} cannot be used: {why}", path.display()))
}

/// Sets a setting of the cluster. A duration has the syntax of the command line, which also knows days.
pub(crate) fn set_setting(settings: &mut ClusterSettings, setting: Setting, value: &str) -> Result<(), Failure> {
    let age = duration::parse(value)
        .ok()
        .filter(|_| setting == Setting::HistoryMinAge);
    let value = age.map_or_else(|| value.to_owned(), |age| format!("{}s", age.as_secs()));
    settings
        .set(setting, &value)
        .map_err(|error| Failure::usage(error.to_string()))
}

fn parse_review_version(text: &str) -> Result<TokenReviewVersion, String> {
    text.parse()
}

/// Parses a token. An error is a usage error.
pub(crate) fn parse_token(token: &str) -> Result<Token, Failure> {
    token.parse().map_err(|error: trireme_client::token::TokenError| {
        Failure::usage(error.to_string()).help("copy the whole token, or create a new one with `trireme token create`")
    })
}

/// Returns the name that a server or agent has had so far, or else the host's. DHCP and cloud-init can rename a host.
pub(crate) fn default_name(daemon: Daemon, data_dir: &Path) -> Result<String, Failure> {
    let known = match daemon {
        Daemon::Server => identity_in(data_dir).map(|identity| identity.name),
        Daemon::Agent => trireme_node_client::identity::joined_name(data_dir),
    };
    known.map_or_else(host_name, Ok)
}

/// Returns the host's name if it is valid as an object name.
pub(crate) fn host_name() -> Result<String, Failure> {
    let name = nix::unistd::gethostname()
        .ok()
        .and_then(|name| name.into_string().ok())
        .unwrap_or_default();
    let name: String = name
        .to_lowercase()
        .chars()
        .filter(|c| c.is_ascii_alphanumeric() || *c == '-' || *c == '.')
        .collect();
    let name = name.trim_matches(['-', '.']).to_owned();
    if name.is_empty() {
        return Err(Failure::new(Exit::Local, "this machine has no usable host name").help("pass --name NAME"));
    }
    Ok(name)
}

/// Returns the identity of the server in this directory; `None` if there is none.
pub(crate) fn identity_in(data_dir: &Path) -> Option<ServerIdentity> {
    let identity = std::fs::read_to_string(data_dir.join("server.json")).ok()?;
    serde_json::from_str(&identity).ok()
}

/// Returns the address that the server in this directory has announced. Only an explicit flag changes it, because a
/// detected address may belong to another interface each time.
pub(crate) fn known_host(data_dir: &Path) -> Option<String> {
    let identity = identity_in(data_dir)?;
    let (host, _) = identity.api_address.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    (!host.is_empty()).then(|| host.to_owned())
}

/// Returns this machine's address on the route to a peer or to the internet. Sends nothing.
fn own_address(peer: Option<&str>) -> IpAddr {
    // An address reserved for documentation. It only selects the interface of the default route.
    let target = peer.unwrap_or("192.0.2.1:6443");
    let probe = || -> std::io::Result<IpAddr> {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.connect(target)?;
        Ok(socket.local_addr()?.ip())
    };
    probe().unwrap_or(IpAddr::from([127, 0, 0, 1]))
}

/// Returns true if `host` is an IP address that no interface of this machine has.
fn is_foreign(host: &str) -> bool {
    let bound = host.parse().map(|address: IpAddr| UdpSocket::bind((address, 0)));
    matches!(bound, Ok(Err(error)) if error.kind() == std::io::ErrorKind::AddrNotAvailable)
}

/// Runs the server until a signal stops it.
pub(crate) fn run(args: ServerArgs, from_file: FileFlags) -> Result<()> {
    let (collector, traces_per_million) = (args.otlp_endpoint.clone(), args.traces_per_million);
    let down_time = down_time(args.down_until_ms, jiff::Timestamp::now());
    let is_address_given = args.advertise_address.is_some();
    let mut config = args.config()?;
    if !is_address_given && is_foreign(&config.advertise_host) {
        tracing::warn!(
            address = config.advertise_host,
            "this machine does not have the address that the server advertises; if it has moved, set --advertise-address"
        );
    }
    let launch = Launch::begin(&config.data_dir, Probe::Server(config.listen))?;
    config.switcher = launch.switcher();
    if launch.is_restart() && identity_in(&config.data_dir).is_some() {
        // The token of the first start names a certificate authority that may have been replaced since.
        config.start = Start::Resume;
    }
    crate::open_files::raise_limit();
    crate::reload::on_signal(from_file, Some(config.audit_policy.clone())).context("cannot listen for signals")?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    runtime.block_on(async {
        let shutdown = CancellationToken::new();
        stop_on_signal(&shutdown)?;
        if !down_time.is_zero() && tokio::time::timeout(down_time, shutdown.cancelled()).await.is_ok() {
            return Ok(());
        }
        match virtual_ip::check_flag(&config).await {
            // A member must start, also after its cluster has changed the setting.
            Err(failure) if identity_in(&config.data_dir).is_some() => {
                tracing::warn!(error = failure.message, "ignored --virtual-ip");
                config
                    .settings
                    .set(Setting::VirtualIp, &Setting::VirtualIp.default_value())?;
            }
            checked => checked?,
        }
        virtual_ip::announce(&config.virtual_ip).context("cannot start the announcer of the virtual IP")?;
        if let Some(collector) = collector {
            otlp::start(collector, traces_per_million, config.name.clone())?;
        }
        notify::follow_server(config.listen, config.data_dir.clone(), shutdown.clone());
        // The server cancels its token when it ends, also for an upgrade. systemd must not learn of that.
        let server = trireme_control_plane::run_server(config, shutdown.child_token());
        launch.run(&shutdown, async { server.await.map_err(explain) }).await
    })
}

/// Returns the time for which a server stays down after a drill has killed it. A wrong clock cannot prolong it.
fn down_time(until_ms: Option<i64>, now: jiff::Timestamp) -> Duration {
    let left_ms = until_ms.unwrap_or_default().saturating_sub(now.as_millisecond());
    Duration::from_millis(u64::try_from(left_ms).unwrap_or_default()).min(trireme_base::limits::DRILL_MAX)
}

/// Cancels the token on the first SIGTERM or SIGINT.
pub(crate) fn stop_on_signal(shutdown: &CancellationToken) -> Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for signals")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for signals")?;
    let shutdown = shutdown.clone();
    trireme_task::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => tracing::info!("stopping: received SIGTERM"),
            _ = interrupt.recv() => tracing::info!("stopping: received SIGINT"),
        }
        shutdown.cancel();
    });
    Ok(())
}

/// Adds exit code and remedy to an error.
fn explain(error: ServerError) -> Error {
    use trireme_control_plane::server::ServerDirectoryError;
    let message = error.to_string();
    match error {
        ServerError::Directory(ServerDirectoryError::Join(error)) => error.into(),
        ServerError::Directory(ServerDirectoryError::Kubeconfig(error)) => error.into(),
        ServerError::Directory(ServerDirectoryError::Empty { .. }) => Failure::usage(message)
            .help("make a token on a running server with `trireme token create --role server`, or check --data-dir")
            .into(),
        ServerError::Directory(
            ServerDirectoryError::OtherCluster { .. } | ServerDirectoryError::OtherServer { .. },
        ) => Failure::new(Exit::WrongCluster, message)
            .help("check --data-dir, --name and --token")
            .into(),
        ServerError::EtcdExposed { .. } => Failure::usage(message)
            .help("omit --etcd-insecure and give clients the administrator's certificate, or listen on 127.0.0.1")
            .into(),
        ServerError::Listen(_) => Failure::new(Exit::Local, message)
            .id(ErrorId::PortInUse)
            .help("choose others with --listen, --peer-listen and --etcd-listen")
            .into(),
        other => Error::new(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_killed_server_stays_down_for_a_limited_time() {
        let now = jiff::Timestamp::from_second(100).expect("a time");
        for (until_ms, seconds) in [(None, 0), (Some(90_000), 0), (Some(105_000), 5), (Some(i64::MAX), 30)] {
            assert_eq!(down_time(until_ms, now), Duration::from_secs(seconds));
        }
    }

    #[test]
    fn only_the_first_start_needs_a_token() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().to_str().expect("a text");
        let words = ["server", "--join", "oar-1:6443", "--data-dir", path];
        let matches = ServerArgs::augment_args(clap::Command::new("server")).get_matches_from(words);
        let args: ServerArgs = clap::FromArgMatches::from_arg_matches(&matches).expect("valid flags");
        assert!(args.start().is_err());
        let identity = serde_json::json!({
            "cluster_id": "c", "server_id": 2, "name": "oar-2", "api_address": "", "peer_address": "", "founder": false,
        });
        std::fs::write(directory.path().join("server.json"), identity.to_string()).expect("written");
        assert!(matches!(args.start(), Ok(Start::Resume)));
    }

    #[test]
    fn only_an_address_of_another_machine_is_foreign() {
        for (host, expected) in [("127.0.0.1", false), ("oar-1.example", false), ("203.0.113.9", true)] {
            assert_eq!(is_foreign(host), expected, "{host}");
        }
    }

    #[test]
    fn the_history_has_a_least_age() {
        let age = |value: &str| {
            let mut settings = ClusterSettings::default();
            set_setting(&mut settings, Setting::HistoryMinAge, value).map(|()| settings.value(Setting::HistoryMinAge))
        };
        assert_eq!(age("1d"), Ok("24h".to_owned()));
        assert_eq!(age("10"), Ok("10s".to_owned()));
        assert!(age("9s").is_err_and(|why| why.message.contains("paged lists")));
        assert!(age("soon").is_err_and(|why| why.message.contains("must be a duration")));
    }
}
