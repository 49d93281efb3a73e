//! A pod's interface: made, checked and removed.
//!
//! Each pod has a pair of interfaces, one in its own network namespace and one on the host, and the host has a route to the
//! pod's address. There is no bridge, so packets between pods pass the host's firewall like all others.
//!
//! The kernel is the only record of who has which address: an address is taken while the host has a route to it. The alias
//! of the host's interface names the agent, the sandbox and the addresses. Nothing can leak when a program is killed, since
//! all of it vanishes with the pod's network namespace.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::{fmt, io};

use nix::errno::Errno;
use nix::sched::{CloneFlags, setns};

use super::netlink::{Existing, Interface, Kernel, NeighbourKind, Route, is};
use super::node_network::NodeNetwork;
use crate::range::AddressRange;

/// First word of the alias of a pod's interface on the host.
const ALIAS_MARK: &str = "trireme";
/// Begins the names of pods' interfaces on the host. Network managers leave interfaces with such names alone.
const NAME_PREFIX: &str = "veth";
/// Hexadecimal digits after the prefix: a name has up to 15 characters.
const NAME_DIGITS: usize = 11;
/// Begins the hardware addresses of pods' interfaces on the host. They are locally administered.
const HARDWARE_PREFIX: [u8; 3] = [0x02, b'T', b'R'];
/// Distance of the first pod's address from the first address of the node's range.
const PODS_OFFSET: u128 = 2;

/// Names an interface of a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attachment {
    /// The runtime's id of the sandbox.
    pub(super) sandbox: String,
    /// The interface's name in the pod.
    pub(super) interface: String,
}

/// Content of the alias of a pod's interface on the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// The agent whose pod it is.
    pub(super) agent: String,
    pub(super) attachment: Attachment,
    /// At most one of each address family.
    pub(super) addresses: Vec<IpAddr>,
}

/// A pod's interface as it was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Attached {
    pub(super) host: Interface,
    /// Hardware address of the interface in the pod.
    pub(super) hardware_address: Vec<u8>,
    /// Addresses with their gateways.
    pub(super) addresses: Vec<(IpAddr, IpAddr)>,
}

/// Reason for which a pod's interface cannot be made, or is not in order.
#[derive(Debug, thiserror::Error)]
pub(super) enum AttachError {
    /// The pod's network namespace cannot be used.
    #[error("the network namespace {path} cannot be used")]
    Namespace {
        path: String,
        #[source]
        source: io::Error,
    },
    /// The sandbox has the interface already.
    #[error("the sandbox already has an interface {0:?}")]
    Exists(String),
    /// All addresses of a range are taken.
    #[error("no address of {range} is free; the node has too many pods for its range")]
    Exhausted { range: AddressRange },
    /// Something that was made is gone or was changed.
    #[error("{0}")]
    Damaged(String),
    /// The kernel refused a request.
    #[error("{doing} failed")]
    Kernel {
        doing: &'static str,
        #[source]
        source: io::Error,
    },
}

/// Names what was asked of the kernel.
fn doing(doing: &'static str) -> impl Fn(io::Error) -> AttachError {
    move |source| AttachError::Kernel { doing, source }
}

impl Attachment {
    /// The name of the pod's interface on the host.
    fn host_name(&self) -> String {
        let digest = hex::encode(trireme_node_base::digest::hash(&format!(
            "{}/{}",
            self.sandbox, self.interface
        )));
        format!("{NAME_PREFIX}{}", &digest[..NAME_DIGITS])
    }

    fn hardware_address(&self) -> [u8; 6] {
        let [first, second, third, ..] =
            trireme_node_base::digest::hash(&format!("{} {}", self.sandbox, self.interface));
        let [a, b, c] = HARDWARE_PREFIX;
        [a, b, c, first, second, third]
    }
}

/// True for the host's interface of a pod, whichever agent's, also while it is being made.
pub(super) fn is_of_pod(interface: &Interface) -> bool {
    interface.name.starts_with(NAME_PREFIX) && interface.hardware_address.starts_with(&HARDWARE_PREFIX)
}

impl fmt::Display for Record {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Attachment { sandbox, interface } = &self.attachment;
        write!(formatter, "{ALIAS_MARK} {} {sandbox} {interface}", self.agent)?;
        self.addresses
            .iter()
            .try_for_each(|address| write!(formatter, " {address}"))
    }
}

impl Record {
    /// Reads an alias; `None` if it is none of ours.
    pub(super) fn parse(alias: &str) -> Option<Self> {
        let mut words = alias.split(' ');
        if words.next()? != ALIAS_MARK {
            return None;
        }
        let agent = words.next()?.to_owned();
        let attachment = Attachment {
            sandbox: words.next()?.to_owned(),
            interface: words.next()?.to_owned(),
        };
        let addresses: Result<_, _> = words.map(str::parse).collect();
        Some(Self {
            agent,
            attachment,
            addresses: addresses.ok()?,
        })
    }
}

/// Gives a pod an interface with an address of each of the node's ranges.
pub(super) fn attach(
    agent: &str,
    attachment: &Attachment,
    namespace: &Path,
    node: &NodeNetwork,
) -> Result<Attached, AttachError> {
    let namespace = Namespace::open(namespace)?;
    enable_forwarding(&node.ranges).map_err(doing("enabling IP forwarding"))?;
    let mut kernel = Kernel::open().map_err(doing("connecting to the kernel"))?;
    let name = attachment.host_name();
    let host = (name.as_str(), attachment.hardware_address());
    let pod = (attachment.interface.as_str(), namespace.file.as_fd());
    kernel.add_pair(host, pod, node.mtu).map_err(|source| match source {
        source if is(&source, Errno::EEXIST) => AttachError::Exists(attachment.interface.clone()),
        source => AttachError::Kernel {
            doing: "making the pod's interface",
            source,
        },
    })?;
    let host = kernel
        .interface(&name)
        .map_err(doing("looking up the pod's interface"))?;
    let host = host.ok_or_else(|| AttachError::Damaged(format!("interface {name} is gone")))?;
    let attached = configure(&mut kernel, agent, attachment, &namespace, node, &host);
    if attached.is_err() {
        // The runtime asks for the removal as well; until then no other pod gets the addresses.
        let _ = kernel.remove_interface(host.index);
    }
    attached
}

fn configure(
    kernel: &mut Kernel,
    agent: &str,
    attachment: &Attachment,
    namespace: &Namespace,
    node: &NodeNetwork,
    host: &Interface,
) -> Result<Attached, AttachError> {
    let has_ipv6 = node.ranges.iter().any(|range| range.first().is_ipv6());
    permit_loopback(&host.name).map_err(doing("opening loopback addresses to services"))?;
    filter_arp(&host.name).map_err(doing("filtering the pod's ARP requests"))?;
    if has_ipv6 {
        prepare_ipv6(&host.name).map_err(doing("preparing IPv6 on the host"))?;
    } else {
        disable_ipv6(&host.name).map_err(doing("disabling IPv6 between the pod and the host"))?;
    }
    kernel
        .enable_interface(host.index)
        .map_err(doing("enabling the pod's interface on the host"))?;
    let interfaces = kernel.interfaces().map_err(doing("listing interfaces"))?;
    let records = interfaces
        .iter()
        .filter_map(|interface| Record::parse(&interface.alias));
    let mut taken: BTreeSet<IpAddr> = records.flat_map(|record| record.addresses).collect();
    taken.extend(&node.reserved);
    let mut addresses = Vec::new();
    for range in &node.ranges {
        let exhausted = AttachError::Exhausted { range: *range };
        let gateway = range.gateway().ok_or(exhausted)?;
        // Probes and replies of the host to the pod come from the gateway's address.
        kernel
            .add_address(host.index, gateway)
            .map_err(doing("adding the gateway's address"))?;
        addresses.push((claim(kernel, *range, &taken, host.index)?, gateway));
    }
    let record = Record {
        agent: agent.to_owned(),
        attachment: attachment.clone(),
        addresses: addresses.iter().map(|(address, _)| *address).collect(),
    };
    kernel
        .set_alias(host.index, &record.to_string())
        .map_err(doing("recording the pod's addresses"))?;
    let hardware_address = namespace.run(|| configure_inside(attachment, &addresses, has_ipv6))?;
    if let Ok(hardware) = <[u8; 6]>::try_from(hardware_address.as_slice()) {
        // Permanent entries also work while another pod fills the table of neighbours.
        for address in &record.addresses {
            kernel
                .add_neighbour(host.index, *address, hardware)
                .map_err(doing("adding the pod as a neighbour"))?;
        }
    }
    Ok(Attached {
        host: host.clone(),
        hardware_address,
        addresses,
    })
}

/// Takes a free address of the range by adding the route to it. Of several programs that try the same address at the same
/// time, one gets it.
fn claim(
    kernel: &mut Kernel,
    range: AddressRange,
    taken: &BTreeSet<IpAddr>,
    interface: u32,
) -> Result<IpAddr, AttachError> {
    for address in candidates(range, interface) {
        if taken.contains(&address) {
            continue;
        }
        let route = Route {
            destination: AddressRange::single(address),
            interface,
            gateway: None,
            metric: 0,
        };
        match kernel.add_route(&route, Existing::Refuse) {
            Ok(()) => return Ok(address),
            Err(error) if is(&error, Errno::EEXIST) => {}
            Err(error) => return Err(doing("adding the route to the pod")(error)),
        }
    }
    Err(AttachError::Exhausted { range })
}

/// The range's addresses for pods, in the order in which an interface with this index tries them. The kernel counts
/// interfaces up, so an address that was given back is not taken again soon.
fn candidates(range: AddressRange, interface: u32) -> impl Iterator<Item = IpAddr> {
    // The last address of an IPv4 range is for broadcasts.
    let count = range.size().saturating_sub(PODS_OFFSET + 1);
    let start = u128::from(interface).checked_rem(count).unwrap_or(0);
    (0..count).filter_map(move |step| range.address(PODS_OFFSET + (start + step) % count))
}

/// Sets up the interface in the pod's network namespace, where this thread is; gives its hardware address.
fn configure_inside(
    attachment: &Attachment,
    addresses: &[(IpAddr, IpAddr)],
    has_ipv6: bool,
) -> Result<Vec<u8>, AttachError> {
    let name = &attachment.interface;
    let mut kernel = Kernel::open().map_err(doing("connecting to the kernel"))?;
    let mut find = |name: &str| {
        let found = kernel
            .interface(name)
            .map_err(doing("looking up the pod's interface"))?;
        found.ok_or_else(|| AttachError::Damaged(format!("interface {name} of the pod is gone")))
    };
    let (loopback, interface) = (find("lo")?, find(name)?);
    if has_ipv6 {
        prepare_ipv6(name).map_err(doing("preparing IPv6 in the pod"))?;
    }
    // The kernel then frees all but the gateway's entry when the shared table of neighbours is full. It would keep those for which it
    // searches, and those from solicitations that the pod sends to itself.
    kernel
        .disable_arp(interface.index)
        .map_err(doing("disabling the pod's search for neighbours"))?;
    for index in [loopback.index, interface.index] {
        kernel
            .enable_interface(index)
            .map_err(doing("enabling the pod's interface"))?;
    }
    for (address, gateway) in addresses {
        kernel
            .add_address(interface.index, *address)
            .map_err(doing("adding the pod's address"))?;
        kernel
            .add_neighbour(interface.index, *gateway, attachment.hardware_address())
            .map_err(doing("adding the pod's gateway"))?;
        let everywhere = AddressRange::new(*gateway, 0).into_iter();
        let to_gateway = Route {
            destination: AddressRange::single(*gateway),
            interface: interface.index,
            gateway: None,
            metric: 0,
        };
        let by_gateway = everywhere.map(|destination| Route {
            destination,
            interface: interface.index,
            gateway: Some(*gateway),
            metric: 0,
        });
        for route in std::iter::once(to_gateway).chain(by_gateway) {
            kernel
                .add_route(&route, Existing::Replace)
                .map_err(doing("adding the pod's routes"))?;
        }
    }
    Ok(interface.hardware_address)
}

/// Enables the loopback interface of a pod.
pub(super) fn enable_loopback(namespace: &Path) -> Result<(), AttachError> {
    Namespace::open(namespace)?.run(|| {
        let mut kernel = Kernel::open().map_err(doing("connecting to the kernel"))?;
        let loopback = kernel
            .interface("lo")
            .map_err(doing("looking up the loopback interface"))?;
        let loopback = loopback.ok_or_else(|| AttachError::Damaged("the pod has no loopback interface".to_owned()))?;
        kernel
            .enable_interface(loopback.index)
            .map_err(doing("enabling the loopback interface"))
    })
}

/// Removes a pod's interface with its addresses and routes. One that is gone is fine.
pub(super) fn detach(attachment: &Attachment) -> Result<(), AttachError> {
    let mut kernel = Kernel::open().map_err(doing("connecting to the kernel"))?;
    let found = kernel.interface(&attachment.host_name());
    let Some(host) = found.map_err(doing("looking up the pod's interface"))? else {
        return Ok(());
    };
    kernel
        .remove_interface(host.index)
        .map_err(doing("removing the pod's interface"))
}

/// Fails if a pod's interface lacks something that [`attach`] made.
pub(super) fn check(attachment: &Attachment, namespace: &Path) -> Result<(), AttachError> {
    let mut kernel = Kernel::open().map_err(doing("connecting to the kernel"))?;
    let name = attachment.host_name();
    let host = kernel
        .interface(&name)
        .map_err(doing("looking up the pod's interface"))?;
    let host = host.ok_or_else(|| AttachError::Damaged(format!("interface {name} of the host is gone")))?;
    let record = Record::parse(&host.alias);
    let record = record.ok_or_else(|| AttachError::Damaged(format!("the alias of interface {name} was changed")))?;
    let routes = kernel.routes().map_err(doing("listing routes"))?;
    for address in &record.addresses {
        let destination = AddressRange::single(*address);
        let is_routed = routes
            .iter()
            .any(|route| route.destination == destination && route.interface == host.index);
        if !is_routed {
            return Err(AttachError::Damaged(format!("the host has no route to {address}")));
        }
    }
    Namespace::open(namespace)?.run(|| {
        let mut kernel = Kernel::open().map_err(doing("connecting to the kernel"))?;
        let name = &attachment.interface;
        let interface = kernel
            .interface(name)
            .map_err(doing("looking up the pod's interface"))?;
        let interface =
            interface.ok_or_else(|| AttachError::Damaged(format!("interface {name} of the pod is gone")))?;
        let present = kernel.addresses().map_err(doing("listing addresses"))?;
        match record
            .addresses
            .iter()
            .find(|address| !present.contains(&(interface.index, **address)))
        {
            Some(address) => Err(AttachError::Damaged(format!(
                "interface {name} of the pod lacks {address}"
            ))),
            None => Ok(()),
        }
    })
}

/// Adds what the host lacks of the interfaces of an agent's pods, as after another program removed all routes; gives the
/// records of all of them.
pub(super) fn restore(agent: &str) -> io::Result<Vec<Record>> {
    let mut kernel = Kernel::open()?;
    let interfaces = kernel.interfaces()?;
    let routes: BTreeSet<Route> = kernel.routes()?.into_iter().collect();
    let neighbours = kernel.neighbour_kinds()?;
    let mut records = Vec::new();
    for interface in interfaces {
        let Some(record) = Record::parse(&interface.alias).filter(|record| record.agent == agent) else {
            continue;
        };
        for address in &record.addresses {
            let route = Route {
                destination: AddressRange::single(*address),
                interface: interface.index,
                gateway: None,
                metric: 0,
            };
            if neighbours.get(&(interface.index, *address)) != Some(&NeighbourKind::Static)
                && let Err(error) = restore_neighbour(&mut kernel, interface.index, *address)
            {
                tracing::warn!(%address, %error, "cannot restore a pod's entry in the table of neighbours");
            }
            if routes.contains(&route) {
                continue;
            }
            match kernel.add_route(&route, Existing::Replace) {
                Ok(()) => tracing::warn!(%address, "restored the route to a pod, which another program had removed"),
                // The pod ended since the interfaces were listed.
                Err(error) if is(&error, Errno::ENODEV) => {}
                Err(error) => return Err(error),
            }
        }
        records.push(record);
    }
    Ok(records)
}

/// Adds a pod to the table of neighbours again. The kernel cannot do that, because pods answer no ARP requests.
fn restore_neighbour(kernel: &mut Kernel, interface: u32, address: IpAddr) -> io::Result<()> {
    let peer = kernel.peer_of(interface)?;
    let hardware = peer.and_then(|peer| <[u8; 6]>::try_from(peer.hardware_address).ok());
    kernel.add_neighbour(interface, address, hardware.ok_or(Errno::ENODEV)?)
}

/// Removes the interfaces of an agent's pods, but for those to be kept.
pub(super) fn detach_others(agent: &str, keep: impl Fn(&Attachment) -> bool) -> io::Result<()> {
    let mut kernel = Kernel::open()?;
    for interface in kernel.interfaces()? {
        let record = Record::parse(&interface.alias);
        if record.is_some_and(|record| record.agent == agent && !keep(&record.attachment)) {
            kernel.remove_interface(interface.index)?;
        }
    }
    Ok(())
}

/// A pod's network namespace.
struct Namespace {
    file: File,
}

impl Namespace {
    fn open(path: &Path) -> Result<Self, AttachError> {
        let file = File::open(path).map_err(|source| AttachError::Namespace {
            path: path.display().to_string(),
            source,
        })?;
        Ok(Self { file })
    }

    /// Runs something in the namespace, in a thread of its own.
    fn run<T: Send>(&self, work: impl FnOnce() -> Result<T, AttachError> + Send) -> Result<T, AttachError> {
        let inside = || {
            setns(&self.file, CloneFlags::CLONE_NEWNET)
                .map_err(io::Error::from)
                .map_err(doing("entering the pod's network namespace"))?;
            work()
        };
        std::thread::scope(|scope| {
            let outcome = scope.spawn(inside).join();
            outcome.unwrap_or_else(|_| {
                Err(AttachError::Damaged(
                    "setting up the pod's interface panicked".to_owned(),
                ))
            })
        })
    }
}

/// Lets the host pass on packets of the address families that pods have.
pub(crate) fn enable_forwarding(ranges: &[AddressRange]) -> io::Result<()> {
    for range in ranges {
        let path = if range.first().is_ipv4() {
            "/proc/sys/net/ipv4/ip_forward"
        } else {
            "/proc/sys/net/ipv6/conf/all/forwarding"
        };
        if std::fs::read_to_string(path)?.trim() == "1" {
            continue;
        }
        if range.first().is_ipv6() {
            keep_router_advertisements()?;
        }
        std::fs::write(path, "1")?;
    }
    Ok(())
}

/// A host that forwards ignores routers' advertisements, by which it may have its default route, unless told otherwise.
fn keep_router_advertisements() -> io::Result<()> {
    for interface in std::fs::read_dir("/proc/sys/net/ipv6/conf")? {
        let path = interface?.path().join("accept_ra");
        if std::fs::read_to_string(&path).is_ok_and(|value| value.trim() == "1") {
            std::fs::write(path, "2")?;
        }
    }
    Ok(())
}

/// Lets services lead from a pod to loopback addresses of the host, and host ports the other way. The service table keeps the pod
/// itself away from them.
fn permit_loopback(interface: &str) -> io::Result<()> {
    let directory = Path::new("/proc/sys/net/ipv4/conf").join(interface);
    std::fs::write(directory.join("route_localnet"), "1")
}

/// Ignores ARP requests from other addresses than the pod's. Each would take an entry of the table of neighbours, which the host and
/// all pods share, and which has 1,024 by default. So would each answer for one of the host's loopback addresses.
fn filter_arp(interface: &str) -> io::Result<()> {
    let directory = Path::new("/proc/sys/net/ipv4/conf").join(interface);
    std::fs::write(directory.join("arp_filter"), "1")?;
    // Answer only for the addresses of this interface.
    std::fs::write(directory.join("arp_ignore"), "1")
}

/// Keeps a pod from posing as the host's router (CVE-2020-10749), and from reaching the host at a link-local address.
fn disable_ipv6(interface: &str) -> io::Result<()> {
    let directory = Path::new("/proc/sys/net/ipv6/conf").join(interface);
    or_without_ipv6(std::fs::write(directory.join("disable_ipv6"), "1"))
}

fn or_without_ipv6(written: io::Result<()>) -> io::Result<()> {
    match written {
        // The kernel has no IPv6, or the interface's packets are too small for it.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        written => written,
    }
}

/// Spares an interface the search for duplicate addresses, which takes a second, and routers' advertisements.
fn prepare_ipv6(interface: &str) -> io::Result<()> {
    let directory = Path::new("/proc/sys/net/ipv6/conf").join(interface);
    std::fs::write(directory.join("accept_dad"), "0")?;
    std::fs::write(directory.join("accept_ra"), "0")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::Lab;
    use crate::plan::cases::A;

    fn attachment() -> Attachment {
        Attachment {
            sandbox: "4f".repeat(32),
            interface: "eth0".to_owned(),
        }
    }

    #[test]
    fn aliases_tell_who_has_an_address() {
        let record = Record {
            agent: "0123456789ab".to_owned(),
            attachment: attachment(),
            addresses: vec!["10.1.2.3".parse().unwrap(), "fd00::3".parse().unwrap()],
        };
        let alias = record.to_string();
        assert!(alias.len() < 256, "the kernel keeps 255 characters");
        assert_eq!(Record::parse(&alias), Some(record));
        for foreign in ["", "uplink", "trireme", "trireme a b c 10.1.2"] {
            assert_eq!(Record::parse(foreign), None, "{foreign:?}");
        }
    }

    #[test]
    fn a_lost_entry_of_a_pod_in_the_table_of_neighbours_comes_back() {
        let Some(lab) = Lab::new() else { return };
        lab.end(A).command("ip link set eth0 address 02:00:00:00:00:07");
        lab.node.run(|| {
            let mut kernel = Kernel::open().unwrap();
            let index = kernel.interface("pod0").unwrap().unwrap().index;
            kernel
                .set_alias(index, &format!("trireme agent sandbox eth0 {A}"))
                .unwrap();
            restore("agent").unwrap();
        });
        let entry = lab.node.command(&format!("ip neighbour show {A}"));
        assert!(entry.contains("02:00:00:00:00:07 PERMANENT"), "{entry}");
    }

    #[test]
    fn names_fit_the_kernels_bound() {
        let other = Attachment {
            interface: "net1".to_owned(),
            ..attachment()
        };
        assert_eq!(attachment().host_name().len(), 15);
        assert_ne!(attachment().host_name(), other.host_name());
    }

    #[test]
    fn addresses_are_tried_in_turn() {
        let range: AddressRange = "10.1.2.0/29".parse().unwrap();
        let order = |interface| -> Vec<String> {
            candidates(range, interface)
                .map(|address| address.to_string())
                .collect()
        };
        assert_eq!(order(0), ["10.1.2.2", "10.1.2.3", "10.1.2.4", "10.1.2.5", "10.1.2.6"]);
        assert_eq!(order(9), ["10.1.2.6", "10.1.2.2", "10.1.2.3", "10.1.2.4", "10.1.2.5"]);
        for small in ["10.1.2.0/31", "10.1.2.0/32", "10.1.2.0/30"] {
            assert!(candidates(small.parse().unwrap(), 7).count() <= 1, "{small}");
        }
    }
}
