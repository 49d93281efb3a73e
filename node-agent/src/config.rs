//! Configuration of the agent.

use crate::shutdown::ShutdownGrace;
use crate::static_pods::StaticPods;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use trireme_client::Switcher;
use trireme_network::pods::TunnelSettings;
use trireme_node_base::limits;
use trireme_node_base::paths::Layout;
use trireme_pod::allocatable::Reserved;
use trireme_pod::pressure::EvictionThresholds;
use trireme_proto::api::core::v1::Taint;
use trireme_runtime::pod_cidr::PodCidr;
use trireme_runtime::process::ShimCommand;

/// Runtime that runs the pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeChoice {
    /// A containerd that the agent starts and supervises. Needs root.
    Containerd,
    /// An existing runtime, reached through its CRI socket.
    Cri {
        /// Path of the socket.
        socket: PathBuf,
    },
    /// Plain processes of this user, without isolation.
    Process,
}

impl RuntimeChoice {
    /// Returns `Containerd` if the agent runs as root and everything is installed, else `Process`.
    #[must_use]
    pub fn detect() -> Self {
        let is_installed = trireme_runtime::containerd::is_installed();
        if nix::unistd::geteuid().is_root() && is_installed {
            Self::Containerd
        } else {
            Self::Process
        }
    }
}

/// Network plugin of the pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkPlugin {
    /// The agent.
    Trireme,
    /// A program that is installed on the node, such as Cilium or Calico.
    Other,
}

/// The agent's configuration.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// Name of the node and of its Node object.
    pub node_name: String,
    /// Data directory. Made absolute at the start.
    pub data_dir: PathBuf,
    /// Directory for storage drivers and device plugins, which pods see as `/var/lib/kubelet`; `kubelet` in the data directory if
    /// unset.
    pub kubelet_dir: Option<PathBuf>,
    /// Directory of the containers' logs, which pods see as `/var/log`. `None` for one in `data_dir`.
    pub log_dir: Option<PathBuf>,
    /// API addresses (`host:port`) of servers. After the first session, the servers provide the list.
    pub servers: Vec<String>,
    /// Join token. Needed only until `data_dir` has a certificate.
    pub token: Option<String>,
    /// Runtime that runs the pods.
    pub runtime: RuntimeChoice,
    /// Directory whose `*.tar` files are imported as image archives at the start.
    pub image_dir: Option<PathBuf>,
    /// Pods that the node runs with or without a cluster.
    pub static_pods: Option<StaticPods>,
    /// Configuration file of credential providers, and the directory of their programs.
    pub credential_providers: Option<(PathBuf, PathBuf)>,
    /// Network plugin of the pods. If unset, it is the agent with its own containerd, and another program with a runtime
    /// that is there already.
    pub network_plugin: Option<NetworkPlugin>,
    /// Directory of network plugins, instead of `/opt/cni/bin`. The agent's own runtime with its own plugin uses neither.
    pub cni_bin_dir: Option<PathBuf>,
    /// Addresses at which node ports answer, beside the primary ones. The machine need not have them at all times.
    pub node_port_ips: Vec<IpAddr>,
    /// Path of packets between the pods of different nodes.
    pub tunnel: TunnelSettings,
    /// The node's pod addresses, if they are not to be chosen for it.
    pub pod_cidr: Option<PodCidr>,
    /// Addresses of the node, at most one of each family. If empty, the one on the route to the servers.
    pub addresses: Vec<IpAddr>,
    /// Additional labels of the node.
    pub labels: BTreeMap<String, String>,
    /// Taints with which the node is created.
    pub taints: Vec<Taint>,
    /// Create the Node object. If false, an agent whose node was deleted does not register again.
    pub register_node: bool,
    /// Maximum number of pods.
    pub pods_max: u32,
    /// Maximum number of processes of one pod; a part of the machine's if unset.
    pub pod_processes_max: Option<u32>,
    /// Kernel settings that pods may change beside the safe ones. One that ends with `*` stands for all that begin so.
    pub unsafe_sysctls: Vec<String>,
    /// Containers that name no seccomp profile get `RuntimeDefault` (KEP-2413).
    pub seccomp_default: bool,
    /// Resources for the agent and the container runtime.
    pub kube_reserved: Reserved,
    /// Resources for the machine's other programs.
    pub system_reserved: Reserved,
    /// Pods are evicted if less than this is left.
    pub eviction_hard: EvictionThresholds,
    /// Unused images are removed when the second part of their file system is used, until the first is, in percent.
    pub image_percents: (u8, u8),
    /// Time for pods to end when the machine is switched off.
    pub shutdown_grace: ShutdownGrace,
    /// End all pods when the agent is stopped, within the same time.
    pub ends_pods_on_stop: bool,
    /// Lets an old containerd that the agent has not started run images that the agent cannot check.
    pub allows_unchecked_images: bool,
    /// Command that starts the process runtime's shims.
    pub shim: ShimCommand,
    /// Takes the orders of upgrades. The agent ends when it is told to leave, and its pods keep running.
    pub switcher: Arc<Switcher>,
}

impl AgentConfig {
    pub(crate) fn network_config(&self) -> trireme_network::NetworkConfig {
        trireme_network::NetworkConfig {
            node_name: self.node_name.clone(),
            instance: self.instance(),
            data_dir: self.data_dir.clone(),
            node_port_ips: self.node_port_ips.clone(),
            tunnel_port: self.tunnel_port(),
            has_pod_network: self.runtime != RuntimeChoice::Process,
        }
    }

    /// Creates a configuration with default values.
    #[must_use]
    pub fn new(node_name: impl Into<String>, data_dir: impl Into<PathBuf>, servers: Vec<String>) -> Self {
        Self {
            node_name: node_name.into(),
            data_dir: data_dir.into(),
            kubelet_dir: None,
            log_dir: None,
            servers,
            token: None,
            runtime: RuntimeChoice::detect(),
            image_dir: None,
            static_pods: None,
            credential_providers: None,
            network_plugin: None,
            cni_bin_dir: None,
            node_port_ips: Vec::new(),
            tunnel: TunnelSettings::default(),
            pod_cidr: None,
            addresses: Vec::new(),
            labels: BTreeMap::new(),
            taints: Vec::new(),
            register_node: true,
            pods_max: limits::PODS_MAX_DEFAULT,
            pod_processes_max: None,
            unsafe_sysctls: Vec::new(),
            seccomp_default: false,
            kube_reserved: Reserved::default(),
            system_reserved: Reserved::default(),
            eviction_hard: EvictionThresholds::default(),
            image_percents: (
                limits::IMAGE_COLLECTION_LOW_PERCENT,
                limits::IMAGE_COLLECTION_HIGH_PERCENT,
            ),
            shutdown_grace: ShutdownGrace::default(),
            ends_pods_on_stop: false,
            allows_unchecked_images: false,
            shim: ShimCommand::default(),
            switcher: Arc::default(),
        }
    }

    /// The agent's name on this machine, from which its control group, its containers' label and the marks of its pods'
    /// interfaces are derived. Nodes of two clusters may have one name, but never one data directory.
    pub(crate) fn instance(&self) -> String {
        let directory = std::path::absolute(&self.data_dir).unwrap_or_else(|_| self.data_dir.clone());
        let digest = trireme_node_base::digest::hash(&directory.display().to_string());
        format!("{}-{}", self.node_name, hex::encode(&digest[..4]))
    }

    /// Addresses of pods that share the host's network.
    pub(crate) fn loopback_addresses(&self) -> PodCidr {
        self.pod_cidr.unwrap_or_else(|| PodCidr::for_loopback(&self.instance()))
    }

    /// True if the agent connects the pods.
    pub(crate) fn connects_pods(&self) -> bool {
        match (&self.runtime, self.network_plugin) {
            (RuntimeChoice::Process, _) => false,
            (RuntimeChoice::Containerd, None) => true,
            (RuntimeChoice::Cri { .. }, None) => false,
            (_, Some(plugin)) => plugin == NetworkPlugin::Trireme,
        }
    }

    /// Returns the UDP port of the tunnel between nodes, if the agent connects the pods.
    pub(crate) fn tunnel_port(&self) -> Option<u16> {
        self.connects_pods().then_some(self.tunnel.port)
    }

    pub(crate) fn layout(&self) -> std::io::Result<Layout> {
        let mut layout = Layout::new(std::path::absolute(Path::new(&self.data_dir))?);
        if let Some(directory) = &self.kubelet_dir {
            layout = layout.with_kubelet_directory(std::path::absolute(directory)?);
        }
        if let Some(directory) = &self.log_dir {
            layout = layout.with_log_directory(std::path::absolute(directory)?);
        }
        Ok(layout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_of_two_clusters_on_one_machine_do_not_collide() {
        let one = AgentConfig::new("node-1", "/data/one/agents/node-1", Vec::new());
        let two = AgentConfig::new("node-1", "/data/two/agents/node-1", Vec::new());
        assert_ne!(one.instance(), two.instance());
        assert_ne!(one.loopback_addresses(), two.loopback_addresses());
        assert_eq!(one.instance(), one.clone().instance());
        assert!(one.instance().starts_with("node-1-"));
    }
}
