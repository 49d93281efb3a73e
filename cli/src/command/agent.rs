//! `agent` command: runs a node agent. Only this file turns flags into the agent's configuration.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Error, Result};
use clap::{Args, ValueEnum};
use tokio_util::sync::CancellationToken;
use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::error_id::ErrorId;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::input::static_pod;
use trireme_cli_runtime::{duration, limits};
use trireme_kubectl::taint::parse_taint;
use trireme_node_agent::{AgentConfig, AgentError, NetworkPlugin, RuntimeChoice, ShutdownGrace, StaticPods};
use trireme_pod::allocatable::Reserved;
use trireme_pod::pressure::EvictionThresholds;

use crate::command::server::{default_name, parse_token, stop_on_signal};
use crate::config_file::flags::FileFlags;
use crate::config_watch::{restart_on_change, start_again};
use crate::launch::{Launch, Probe};
use crate::{config_file, notify};

/// Runtime that runs the pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RuntimeKind {
    /// Containers if possible (as root, with containerd installed), otherwise processes.
    #[default]
    Auto,
    /// Containers.
    Cri,
    /// Plain processes of this user, without isolation.
    Process,
}

/// Network plugin of the pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Cni {
    /// The agent, with its own network plugin.
    Trireme,
    /// Another network plugin that is installed on the node, such as Cilium or Calico.
    None,
}

impl Cni {
    pub(crate) fn plugin(self) -> NetworkPlugin {
        match self {
            Self::Trireme => NetworkPlugin::Trireme,
            Self::None => NetworkPlugin::Other,
        }
    }
}

/// Flags of `agent`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme agent --join 10.0.0.1:6443 --token TOKEN --name node-1 --data-dir /srv
  trireme agent --join oar:6443 --containerd-socket /run/containerd.sock

A node needs the token only to join. Create tokens with `trireme token create --role node`. A node name belongs to
the data directory that registered it first; to give it to another machine, stop the old agent and delete the node. SIGTERM stops the
agent and leaves its containers running; the next agent takes them over.

Other network plugins install themselves in /opt/cni/bin and /etc/cni/net.d; with `--cni none` the pods use them. A runtime given by
--containerd-socket uses them anyway, unless `--cni trireme` installs Trireme's plugin there: the link /opt/cni/bin/trireme-cni and
the configuration /etc/cni/net.d/10-trireme.conflist. Between nodes that are not on one link, pods need UDP port 8472 (--vxlan-port).")]
pub(crate) struct AgentArgs {
    /// File with values for these flags; empty for none (default: /etc/trireme/config.yaml, if it exists)
    #[arg(long, env = config_file::PATH_VARIABLE, value_name = "FILE")]
    config: Option<OsString>,
    /// Restart by itself when its settings in this file have changed and are valid; pods keep running
    #[arg(long)]
    watch_config: bool,
    /// Address (host:port) of a server; repeatable
    #[arg(long, required = true, value_name = "HOST:PORT", value_delimiter = ',')]
    join: Vec<String>,
    /// The join token
    #[arg(long, env = "TRIREME_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// The node's name, unique in the cluster (default: the host's name at the first start)
    #[arg(long)]
    name: Option<String>,
    /// The agent's data directory
    #[arg(long, default_value = "/var/lib/trireme", value_name = "DIR")]
    data_dir: PathBuf,
    /// Directory for storage drivers (CSI) and device plugins, which their pods see as /var/lib/kubelet (default: `kubelet` in
    /// the data directory)
    #[arg(long, value_name = "DIR")]
    kubelet_dir: Option<PathBuf>,
    /// Directory of the containers' logs, which log collectors in pods see as /var/log (default: `logs` in the data directory)
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// Runtime that runs the pods
    #[arg(long, value_enum, default_value_t, value_name = "KIND")]
    runtime: RuntimeKind,
    /// Socket of a running container runtime; without it, the agent starts its own containerd
    #[arg(long, value_name = "SOCKET")]
    containerd_socket: Option<PathBuf>,
    /// With an old containerd at that socket, also run images that `ctr` cannot mount for a check (CVE-2026-47262)
    #[arg(long)]
    allow_unchecked_images: bool,
    /// Directory with image archives (*.tar) to import at the start
    #[arg(long, value_name = "DIR")]
    image_dir: Option<PathBuf>,
    /// Directory with manifests of pods (*.yaml, *.json) that this node runs with or without a cluster
    #[arg(long, value_name = "PATH")]
    pod_manifest_path: Option<PathBuf>,
    /// CredentialProviderConfig file, as for the kubelet: plugins that get passwords for image registries
    #[arg(long, value_name = "FILE", requires = "image_credential_provider_bin_dir")]
    image_credential_provider_config: Option<PathBuf>,
    /// Directory of these plugins
    #[arg(long, value_name = "DIR", requires = "image_credential_provider_config")]
    image_credential_provider_bin_dir: Option<PathBuf>,
    /// Network plugin of the pods; `trireme` unless --containerd-socket is given
    #[arg(long, value_enum, value_name = "KIND")]
    cni: Option<Cni>,
    /// Directory in which the runtime looks for network plugins; Debian's containerd service uses /usr/lib/cni (default: /opt/cni/bin)
    #[arg(long, value_name = "DIR")]
    cni_bin_dir: Option<PathBuf>,
    /// Further addresses at which node ports answer, such as that of another interface or of keepalived
    #[arg(long, value_name = "IP", value_delimiter = ',', value_parser = parse_node_port_ip)]
    node_port_ip: Vec<IpAddr>,
    /// UDP port for packets between pods of nodes that are not on one link; the same on all nodes
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    vxlan_port: Option<u16>,
    /// Send all packets between nodes' pods by VXLAN, for networks that drop packets from pods' addresses, as some clouds do
    #[arg(long)]
    vxlan_always: bool,
    /// The node's pod addresses, such as 10.64.1.0/24; otherwise the cluster chooses them
    #[arg(long, value_name = "CIDR")]
    pod_cidr: Option<String>,
    /// The node's address, or one IPv4 and one IPv6 address with a comma between (default: detected)
    #[arg(long, value_name = "IP", value_delimiter = ',')]
    node_ip: Vec<IpAddr>,
    /// Label for the node when it is created, KEY=VALUE; repeatable
    #[arg(long = "label", value_name = "KEY=VALUE", value_delimiter = ',')]
    labels: Vec<String>,
    /// Taint for the node when it is created, KEY=VALUE:EFFECT or KEY:EFFECT; repeatable
    #[arg(long = "taint", value_name = "TAINT", value_delimiter = ',')]
    taints: Vec<String>,
    /// Create the Node object; with `false` it must exist, and an agent whose node is deleted does not register again
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, value_name = "BOOL")]
    register_node: bool,
    /// Maximum number of pods on the node
    #[arg(long, value_name = "COUNT")]
    max_pods: Option<u32>,
    /// Maximum number of processes of one pod (default: half of the machine's)
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pod_max_pids: Option<u32>,
    /// Kernel settings that pods may change beside the safe ones, such as net.core.somaxconn,kernel.msg*
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    allowed_unsafe_sysctls: Vec<String>,
    /// Give the runtime's default seccomp profile to containers that name none and are not privileged
    #[arg(long)]
    seccomp_default: bool,
    /// Resources for the agent and the container runtime, such as cpu=100m,memory=200Mi; pods do not get them (default,
    /// unless a reservation names memory: 400Mi plus 2% of the memory, at most 30%)
    #[arg(long, default_value = "", hide_default_value = true, value_name = "LIST")]
    kube_reserved: Reserved,
    /// Resources for the machine's other programs; pods do not get them
    #[arg(long, default_value = "", hide_default_value = true, value_name = "LIST")]
    system_reserved: Reserved,
    /// Evict pods when the node has less left, such as memory.available<100Mi,nodefs.available<10%; empty for never (default:
    /// as in Kubernetes, and pid.available<10%)
    #[arg(long, value_name = "LIST")]
    eviction_hard: Option<EvictionThresholds>,
    /// Used part of the disk above which unused images are removed, in percent; 100 for never
    #[arg(long, default_value_t = 85, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=100))]
    image_gc_high_threshold: u8,
    /// Used part of the disk at which the removal of images ends, in percent
    #[arg(long, default_value_t = 80, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=100))]
    image_gc_low_threshold: u8,
    /// Time for pods to end when systemd switches the machine off, such as 60s; 0 leaves that to systemd
    #[arg(long, default_value = "0", value_parser = duration::parse, value_name = "DURATION")]
    shutdown_grace_period: Duration,
    /// The last part of that time, in which critical pods end; 0 means a fifth of it
    #[arg(long, default_value = "0", value_parser = duration::parse, value_name = "DURATION")]
    shutdown_grace_period_critical_pods: Duration,
    /// On SIGTERM, end all pods within --shutdown-grace-period instead of leaving them running
    #[arg(long, requires = "shutdown_grace_period")]
    end_pods_on_stop: bool,
}

/// Chooses the runtime. `cri` is used even if containers cannot run; only `auto` falls back to processes.
pub(crate) fn choose(kind: RuntimeKind, socket: Option<PathBuf>) -> RuntimeChoice {
    match (kind, socket) {
        (RuntimeKind::Process, _) => RuntimeChoice::Process,
        (RuntimeKind::Auto | RuntimeKind::Cri, Some(socket)) => RuntimeChoice::Cri { socket },
        (RuntimeKind::Cri, None) => RuntimeChoice::Containerd,
        (RuntimeKind::Auto, None) => RuntimeChoice::detect(),
    }
}

fn parse_node_port_ip(text: &str) -> Result<IpAddr, String> {
    match text.parse::<IpAddr>() {
        Ok(address) if !address.is_loopback() && !address.is_unspecified() && !address.is_multicast() => Ok(address),
        _ => Err("name single addresses that other machines can call, such as 192.168.1.10".to_owned()),
    }
}

impl AgentArgs {
    /// Turns the flags into a configuration.
    pub(crate) fn config(self) -> Result<AgentConfig, Failure> {
        let name = self
            .name
            .map_or_else(|| default_name(Daemon::Agent, &self.data_dir), Ok)?;
        let mut config = AgentConfig::new(name, self.data_dir, self.join);
        if let Some(token) = &self.token {
            parse_token(token)?;
        }
        config.token = self.token;
        config.kubelet_dir = self.kubelet_dir;
        config.log_dir = self.log_dir;
        config.runtime = choose(self.runtime, self.containerd_socket);
        config.allows_unchecked_images = self.allow_unchecked_images;
        config.image_dir = self.image_dir;
        config.static_pods = self.pod_manifest_path.map(|path| StaticPods {
            path,
            read: static_pod::read,
        });
        let plugins = self.image_credential_provider_config;
        config.credential_providers = plugins.zip(self.image_credential_provider_bin_dir);
        config.network_plugin = self.cni.map(Cni::plugin);
        config.cni_bin_dir = self.cni_bin_dir;
        config.node_port_ips = self.node_port_ip;
        config.tunnel.port = self.vxlan_port.unwrap_or(config.tunnel.port);
        config.tunnel.always = self.vxlan_always;
        if let Some(cidr) = &self.pod_cidr {
            let parsed = cidr.parse().map_err(|e| Failure::usage(format!("--pod-cidr: {e}")))?;
            config.pod_cidr = Some(parsed);
        }
        if matches!(self.node_ip[..], [one, other, ..] if self.node_ip.len() > 2 || one.is_ipv4() == other.is_ipv4()) {
            return Err(Failure::usage("--node-ip takes at most one address of each family"));
        }
        config.addresses = self.node_ip;
        for label in &self.labels {
            let (key, value) = label
                .split_once('=')
                .ok_or_else(|| Failure::usage(format!("--label: {label:?} is not KEY=VALUE")))?;
            config.labels.insert(key.to_owned(), value.to_owned());
        }
        config.taints = self
            .taints
            .iter()
            .map(|text| parse_taint(text))
            .collect::<Result<_, _>>()?;
        config.register_node = self.register_node;
        config.pods_max = self.max_pods.unwrap_or(config.pods_max);
        config.pod_processes_max = self.pod_max_pids;
        config.unsafe_sysctls = self.allowed_unsafe_sysctls;
        config.seccomp_default = self.seccomp_default;
        config.kube_reserved = self.kube_reserved;
        config.system_reserved = self.system_reserved;
        config.shutdown_grace = ShutdownGrace {
            total: self.shutdown_grace_period,
            critical: self.shutdown_grace_period_critical_pods,
        };
        config.ends_pods_on_stop = self.end_pods_on_stop;
        config.image_percents = (self.image_gc_low_threshold, self.image_gc_high_threshold);
        config.eviction_hard = self.eviction_hard.unwrap_or(config.eviction_hard);
        Ok(config)
    }
}

/// Runs the agent until a signal stops it.
pub(crate) fn run(args: AgentArgs, from_file: FileFlags) -> Result<()> {
    let named = args.config.clone().unwrap_or_else(|| config_file::DEFAULT_PATH.into());
    let watched = args.watch_config.then(|| (PathBuf::from(named), from_file.clone()));
    let mut config = args.config()?;
    let launch = Launch::begin(&config.data_dir, Probe::Agent)?;
    config.switcher = launch.switcher();
    // The agent's containerd and its containers inherit the limit.
    crate::open_files::raise_limit();
    crate::reload::on_signal(from_file, None).context("cannot listen for signals")?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cores.min(limits::AGENT_THREADS_MAX))
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    runtime.block_on(async {
        let shutdown = CancellationToken::new();
        stop_on_signal(&shutdown)?;
        let pods_grace = Some(config.shutdown_grace.total).filter(|_| config.ends_pods_on_stop);
        notify::follow_agent(
            config.data_dir.clone(),
            pods_grace.unwrap_or_default(),
            shutdown.clone(),
        );
        let agent = trireme_node_agent::run(config, shutdown.clone());
        let switcher = launch.switcher();
        let agent = launch.run(&shutdown, async {
            match (agent.await, switcher.restarter()) {
                (Err(AgentError::AddressChanged(_)), _) if shutdown.is_cancelled() => Ok(()),
                (Err(AgentError::AddressChanged(address)), Some(restarter)) => {
                    tracing::warn!(%address, "the node's address has changed; restarting");
                    Err(start_again(restarter))
                }
                (ended, _) => ended.map_err(explain),
            }
        });
        match watched {
            Some((path, started)) => restart_on_change(&path, &started, &switcher, &shutdown, agent).await,
            None => agent.await,
        }
    })
}

/// Adds exit code and remedy to an error.
pub(crate) fn explain(error: AgentError) -> Error {
    let message = error.to_string();
    match error {
        AgentError::NoToken | AgentError::Expired => Failure::new(Exit::Forbidden, message)
            .id(ErrorId::JoinRefused)
            .help("make a token with `trireme token create --role node`")
            .into(),
        AgentError::InUse { .. } => Failure::new(Exit::Local, message)
            .id(ErrorId::DataDirInUse)
            .help("stop it, or pass another --data-dir")
            .into(),
        other => Error::new(other),
    }
}
