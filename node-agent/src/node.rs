//! Describes this machine as a Node object, for the first message of a session.

use crate::config::{AgentConfig, RuntimeChoice};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use tokio::sync::watch;
use trireme_network::PortScanner;
use trireme_network::plan::Protocol;
use trireme_network::state::SharedNetwork;
use trireme_node_base::convert::{bytes, count, cpu_millis};
use trireme_node_base::huge_pages::HugePages;
use trireme_node_base::resources::{Amounts, MILLI_PER_UNIT};
use trireme_node_base::time::wall_now;
use trireme_node_base::{huge_pages, limits};
use trireme_pod::allocatable::{allocatable, unreserved};
use trireme_pod::pressure::node_conditions;
use trireme_proto::api::core::v1::{
    Node, NodeAddress, NodeFeatures, NodeRuntimeHandler, NodeRuntimeHandlerFeatures, NodeSpec, NodeStatus,
    NodeSystemInfo,
};
use trireme_proto::api::meta::v1::{ObjectMeta, Quantity};
use trireme_runtime::{HandlerFeatures, RuntimeFeatures, RuntimeVersion};

const BYTES_PER_KIBIBYTE: i64 = 1024;
/// Annotation with the id of the data directory. It lets the servers detect a copied directory.
pub(crate) const DATA_DIRECTORY_ANNOTATION: &str = "trireme.io/data-directory";
/// Annotation with the TCP ports on which programs of the machine listen. Services do not take them.
pub(crate) const HOST_PORTS_ANNOTATION: &str = "trireme.io/host-ports";
/// The same for UDP.
pub(crate) const HOST_UDP_PORTS_ANNOTATION: &str = "trireme.io/host-udp-ports";

/// Annotation with the directory of persistent volumes. The servers name it in the volumes that this agent makes.
const VOLUME_DIRECTORY_ANNOTATION: &str = "trireme.io/volume-directory";

/// Resources of the machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Capacity {
    pub(crate) cpu_millis: i64,
    pub(crate) memory_bytes: i64,
    pub(crate) storage_bytes: i64,
    pub(crate) huge_pages: HugePages,
}

/// Measures the machine's resources. `directory` is on the file system that pods use.
pub(crate) fn measure(directory: &Path) -> Capacity {
    let cpus = std::thread::available_parallelism().map_or(1, |count| i64::try_from(count.get()).unwrap_or(1));
    let memory = std::fs::read_to_string("/proc/meminfo")
        .ok()
        .and_then(|text| memory_total(&text))
        .unwrap_or(0);
    let storage = nix::sys::statvfs::statvfs(directory).map_or(0, |stat| {
        i64::try_from(stat.blocks())
            .unwrap_or(i64::MAX)
            .saturating_mul(i64::try_from(stat.fragment_size()).unwrap_or(0))
    });
    Capacity {
        cpu_millis: cpus * 1_000,
        memory_bytes: memory,
        storage_bytes: storage,
        huge_pages: huge_pages::of_machine(Path::new(huge_pages::KERNEL_DIRECTORY)),
    }
}

/// Returns the machine's memory without what is set aside as huge pages, which are resources of their own.
fn memory_total(meminfo: &str) -> Option<i64> {
    let kibibytes = |name: &str| -> Option<i64> {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().next()?.parse().ok()
    };
    Some((kibibytes("MemTotal:")? - kibibytes("Hugetlb:").unwrap_or(0)) * BYTES_PER_KIBIBYTE)
}

/// Returns this machine's address on the route to the servers. Sends nothing.
pub(crate) fn own_address(servers: &[String]) -> IpAddr {
    let addresses = servers
        .iter()
        .filter_map(|server| server.to_socket_addrs().ok())
        .flatten();
    let mut found = addresses.filter_map(|address| local_address_to(address).ok());
    found.next().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

fn local_address_to(server: SocketAddr) -> std::io::Result<IpAddr> {
    let unspecified = if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(unspecified)?;
    socket.connect(server)?;
    Ok(trireme_network::announcer::real_address(socket.local_addr()?.ip()))
}

/// Returns device and inode of the data directory. They stay the same after a restart, and differ for a copy.
pub(crate) fn directory_id(path: &Path) -> std::io::Result<String> {
    let metadata = std::fs::metadata(path)?;
    Ok(format!("{}-{}", metadata.dev(), metadata.ino()))
}

/// Returns the Node object. `volumes` is the directory of persistent volumes.
pub(crate) fn object(
    config: &AgentConfig,
    (addresses, directory): (&[IpAddr], String),
    (capacity, volumes): (&Capacity, &Path),
    (runtime, features): (&RuntimeVersion, &RuntimeFeatures),
) -> Node {
    // The control plane chooses the addresses, unless the pods share the host's network or an operator wants certain ones.
    let cidr = match config.runtime {
        RuntimeChoice::Process => Some(config.loopback_addresses()),
        RuntimeChoice::Containerd | RuntimeChoice::Cri { .. } => config.pod_cidr,
    };
    let cidrs: Vec<String> = cidr.iter().map(ToString::to_string).collect();
    let mut annotations = BTreeMap::from([
        (DATA_DIRECTORY_ANNOTATION.to_owned(), directory),
        (VOLUME_DIRECTORY_ANNOTATION.to_owned(), volumes.display().to_string()),
    ]);
    // Pods of the process runtime listen on the machine, too, so its own ports cannot be told from theirs.
    if config.runtime != RuntimeChoice::Process {
        annotations.extend(port_annotations(
            &mut PortScanner::load(&config.data_dir),
            addresses,
            config.tunnel_port(),
        ));
    }
    Node {
        metadata: Some(ObjectMeta {
            name: config.node_name.clone(),
            labels: labels(config),
            annotations,
            ..ObjectMeta::default()
        }),
        spec: Some(NodeSpec {
            pod_cidr: cidrs.first().cloned().unwrap_or_default(),
            pod_cidrs: cidrs,
            taints: config.taints.clone(),
            ..NodeSpec::default()
        }),
        status: Some(NodeStatus {
            allocatable: quantities(&Shares::of(config, capacity).allocatable),
            capacity: quantities(&resources(config, capacity)),
            addresses: addresses
                .iter()
                .map(|address| ("InternalIP", address.to_string()))
                .chain([("Hostname", hostname())])
                .map(|(kind, address)| NodeAddress {
                    r#type: kind.to_owned(),
                    address,
                })
                .collect(),
            node_info: Some(system_info(runtime)),
            conditions: node_conditions(&BTreeSet::new(), wall_now()),
            runtime_handlers: features.handlers.iter().map(handler).collect(),
            features: features.strict_groups.then_some(NodeFeatures {
                supplemental_groups_policy: Some(true),
            }),
            ..NodeStatus::default()
        }),
    }
}

/// Returns the annotations with the ports that services must leave to the machine. The tunnel may open its port later.
fn port_annotations(
    scanner: &mut PortScanner,
    addresses: &[IpAddr],
    tunnel_port: Option<u16>,
) -> [(String, String); 2] {
    let kinds = [
        (HOST_PORTS_ANNOTATION, Protocol::Tcp, None),
        (HOST_UDP_PORTS_ANNOTATION, Protocol::Udp, tunnel_port),
    ];
    kinds.map(|(key, protocol, reserved)| {
        // It comes first, since servers read only so many.
        let others = scanner
            .scan(addresses, protocol)
            .into_iter()
            .filter(|port| Some(*port) != reserved);
        let ports: Vec<String> = reserved
            .into_iter()
            .chain(others)
            .map(|port| port.to_string())
            .collect();
        (key.to_owned(), ports.join(","))
    })
}

/// Keeps the machine's ports in the Node object up to date: programs also start after the agent.
pub(crate) async fn keep_ports_listed(
    mut scanner: PortScanner,
    network: SharedNetwork,
    addresses: Vec<IpAddr>,
    tunnel_port: Option<u16>,
    node: watch::Sender<Node>,
) {
    // The first scan is due at once: on a new node, every listener counts as older than all services until then.
    let mut scans = tokio::time::interval(limits::HOST_PORTS_PERIOD);
    scans.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        scans.tick().await;
        scanner.users.set_services(&network.read(), &addresses);
        let (addresses, mut moved) = (addresses.clone(), scanner.clone());
        let scan = move || {
            let found = port_annotations(&mut moved, &addresses, tunnel_port);
            if let Err(error) = moved.users.save() {
                tracing::warn!(%error, "cannot record the ports of the machine's users");
            }
            (found, moved)
        };
        let Ok((found, after)) = trireme_task::spawn_blocking(scan).await else {
            continue;
        };
        scanner = after;
        node.send_if_modified(|node| {
            let annotations = &mut node.metadata.get_or_insert_default().annotations;
            let is_changed = found.iter().any(|(key, ports)| annotations.get(key) != Some(ports));
            annotations.extend(found);
            is_changed
        });
    }
}

fn handler((name, features): (&String, &HandlerFeatures)) -> NodeRuntimeHandler {
    NodeRuntimeHandler {
        name: name.clone(),
        features: Some(NodeRuntimeHandlerFeatures {
            recursive_read_only_mounts: Some(features.recursive_read_only),
            user_namespaces: Some(features.user_namespaces),
        }),
    }
}

/// The parts of the machine that pods can have.
#[derive(Clone, Debug)]
pub(crate) struct Shares {
    /// Amounts that pods can request.
    pub(crate) allocatable: Amounts,
    /// Amounts that pods can use together.
    pub(crate) usable: Amounts,
}

impl Shares {
    pub(crate) fn of(config: &AgentConfig, capacity: &Capacity) -> Self {
        let resources = resources(config, capacity);
        let reserved = [&config.kube_reserved, &config.system_reserved];
        Self {
            allocatable: allocatable(&resources, &reserved, &config.eviction_hard),
            usable: unreserved(&resources, &reserved),
        }
    }
}

fn resources(config: &AgentConfig, capacity: &Capacity) -> Amounts {
    let units = |units: i64| i128::from(units) * MILLI_PER_UNIT;
    let mut amounts = Amounts::from([
        ("cpu".to_owned(), capacity.cpu_millis.into()),
        ("memory".to_owned(), units(capacity.memory_bytes)),
        ("ephemeral-storage".to_owned(), units(capacity.storage_bytes)),
        ("pods".to_owned(), units(config.pods_max.into())),
    ]);
    let pages = capacity.huge_pages.iter();
    amounts.extend(pages.map(|(size, bytes)| (size.resource(), units(*bytes))));
    amounts
}

fn quantities(amounts: &Amounts) -> BTreeMap<String, Quantity> {
    let quantity = |(name, amount): (&String, &i128)| {
        let clamped = |amount: i128| i64::try_from(amount).unwrap_or(i64::MAX);
        let units = clamped(*amount / MILLI_PER_UNIT);
        let quantity = match name.as_str() {
            "cpu" => cpu_millis(clamped(*amount)),
            "memory" | "ephemeral-storage" => bytes(units),
            name if name.starts_with(huge_pages::RESOURCE_PREFIX) => bytes(units),
            _ => count(units),
        };
        (name.clone(), quantity)
    };
    amounts.iter().map(quantity).collect()
}

fn labels(config: &AgentConfig) -> BTreeMap<String, String> {
    let mut labels = config.labels.clone();
    labels.insert("kubernetes.io/hostname".to_owned(), config.node_name.clone());
    labels.extend(machine_labels());
    labels
}

/// Returns the labels that only the machine decides. An administrator can change that of the host name.
pub(crate) fn machine_labels() -> BTreeMap<String, String> {
    [
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", architecture()),
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", architecture()),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into()
}

fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn hostname() -> String {
    nix::unistd::gethostname()
        .ok()
        .and_then(|name| name.into_string().ok())
        .unwrap_or_default()
}

fn system_info(runtime: &RuntimeVersion) -> NodeSystemInfo {
    let file = |path: &str| {
        std::fs::read_to_string(path)
            .map(|text| text.trim().to_owned())
            .unwrap_or_default()
    };
    let version = trireme_proto::release::kubernetes_version(&trireme_proto::release::own().version);
    NodeSystemInfo {
        machine_id: file("/etc/machine-id"),
        system_uuid: file("/sys/class/dmi/id/product_uuid"),
        boot_id: file("/proc/sys/kernel/random/boot_id"),
        kernel_version: file("/proc/sys/kernel/osrelease"),
        os_image: os_image(&file("/etc/os-release")),
        container_runtime_version: format!("{}://{}", runtime.name, runtime.version),
        kubelet_version: version,
        operating_system: "linux".to_owned(),
        architecture: architecture().to_owned(),
        ..NodeSystemInfo::default()
    }
}

fn os_image(os_release: &str) -> String {
    let name = os_release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    name.unwrap_or("Linux").trim_matches('"').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_the_system_are_read() {
        assert_eq!(
            memory_total("MemTotal:       2048 kB\nMemFree: 1 kB\n"),
            Some(2 * 1024 * 1024)
        );
        assert_eq!(memory_total("MemTotal: 3 kB\nHugetlb: 2 kB\n"), Some(1024));
        assert_eq!(memory_total("nothing"), None);
        assert_eq!(
            os_image("NAME=x\nPRETTY_NAME=\"Debian GNU/Linux 12\"\n"),
            "Debian GNU/Linux 12"
        );
    }

    #[test]
    fn the_object_names_the_node_and_what_it_has() {
        let config = AgentConfig::new("node-1", "/data", Vec::new());
        let capacity = Capacity {
            cpu_millis: 2_000,
            memory_bytes: 1 << 30,
            storage_bytes: 1 << 40,
            huge_pages: [(huge_pages::PageSize(2 << 20), 16 << 20)].into(),
        };
        let runtime = RuntimeVersion {
            name: "fake".to_owned(),
            version: "1".to_owned(),
        };
        let node = object(
            &config,
            (&[IpAddr::V4(Ipv4Addr::LOCALHOST)][..], "8-1".to_owned()),
            (&capacity, Path::new("/data/volumes")),
            (&runtime, &RuntimeFeatures::default()),
        );
        let status = node.status.unwrap();
        assert_eq!(status.allocatable["cpu"].to_string(), "2");
        assert_eq!(status.allocatable["memory"].to_string(), "617Mi");
        assert_eq!(status.capacity["memory"].to_string(), "1Gi");
        assert_eq!(status.allocatable["hugepages-2Mi"].to_string(), "16Mi");
        assert_eq!(status.capacity["pods"].to_string(), "110");
        assert_eq!(node.metadata.unwrap().labels["kubernetes.io/hostname"], "node-1");
    }

    #[test]
    fn an_unresolvable_server_leaves_loopback() {
        assert_eq!(
            own_address(&["127.0.0.1:9".to_owned()]),
            IpAddr::V4(Ipv4Addr::LOCALHOST)
        );
        assert_eq!(own_address(&[]), IpAddr::V4(Ipv4Addr::LOCALHOST));
    }

    #[tokio::test(start_paused = true)]
    async fn ports_are_reported_while_the_agent_runs() {
        let (node, mut reported) = watch::channel(Node::default());
        let directory = tempfile::tempdir().unwrap();
        let (scanner, network) = (PortScanner::load(directory.path()), SharedNetwork::default());
        let _task = trireme_task::spawn(keep_ports_listed(scanner, network, Vec::new(), Some(8472), node));
        reported.changed().await.unwrap();
        let annotations = reported.borrow().metadata.clone().unwrap().annotations;
        assert_eq!(annotations[HOST_UDP_PORTS_ANNOTATION], "8472");
    }
}
