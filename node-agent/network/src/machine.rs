//! State of the whole machine, which its agents share: addresses, kernel settings, and the lock that lets only one agent write
//! them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};
use nix::ifaddrs::InterfaceAddress;
use tokio::sync::oneshot;
use trireme_node_base::sockets::{LISTENING, ListeningSocket, in_memory, listening_sockets};

use super::plan::Protocol;
use super::pods::enable_forwarding;
use super::range::AddressRange;
use super::user_ports::{Listener, UserPorts};

/// Holds one lock file for each network namespace.
const LOCK_DIRECTORY: &str = "/run/trireme";
/// Fewest connections that the kernel must be able to track, in all and for each processor.
const CONNECTIONS_MIN: u64 = 131_072;
const CONNECTIONS_PER_PROCESSOR: u64 = 32_768;
/// Fewest entries of the table of neighbours, which the host and all pods share. The kernel's default is 1,024.
const NEIGHBOURS_MIN: u64 = 32_768;

/// The addresses of this machine's interfaces.
pub fn addresses() -> BTreeSet<IpAddr> {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    interfaces.filter_map(|interface| address_of(&interface)).collect()
}

/// The IP address of an entry in the list of the machine's interfaces; `None` for other addresses.
pub(super) fn address_of(interface: &InterfaceAddress) -> Option<IpAddr> {
    let address = interface.address.as_ref()?;
    let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
}

/// Most ports of the machine's own programs that are told to the servers; the lowest ones, which people choose.
const HOST_PORTS_MAX: usize = 64;
/// Default range of node ports. They are reported last, because users can make the agent listen on them for health checks.
const NODE_PORTS: RangeInclusive<u16> = 30_000..=32_767;
/// State of a UDP socket that takes packets from anyone.
const UNCONNECTED: &str = "07";
/// From this port on, Linux chooses ports for clients. They come and go.
const CHOSEN_PORTS_MIN: u16 = 32_768;

/// Finds the ports of the machine's own programs.
#[derive(Clone, Debug, Default)]
pub struct PortScanner {
    /// UDP ports of the previous scan.
    earlier_udp: Option<BTreeSet<Listener>>,
    /// Ports that unprivileged users held before any Service.
    pub users: UserPorts,
}

impl PortScanner {
    /// Returns a scanner that knows the users' ports of the previous agent.
    pub fn load(data_dir: &Path) -> Self {
        Self {
            earlier_udp: None,
            users: UserPorts::load(data_dir.join("user-ports")),
        }
    }

    /// Returns the TCP or UDP ports on which programs of this machine listen, at one of `addresses` or at every address.
    pub fn scan(&mut self, addresses: &[IpAddr], protocol: Protocol) -> BTreeSet<u16> {
        let (tables, state) = if protocol == Protocol::Udp {
            (["udp", "udp6"], UNCONNECTED)
        } else {
            (["tcp", "tcp6"], LISTENING)
        };
        let mut ports = BTreeSet::new();
        for table in tables {
            let text = std::fs::read_to_string(format!("/proc/thread-self/net/{table}")).unwrap_or_default();
            for address in addresses {
                ports.extend(listening(&text, *address, state));
            }
        }
        self.choose(ports, protocol)
    }

    fn choose(&mut self, mut ports: BTreeSet<Listener>, protocol: Protocol) -> BTreeSet<u16> {
        // The socket of a UDP client looks like that of a server, such as WireGuard, but does not last.
        if protocol == Protocol::Udp
            && let Some(earlier) = self.earlier_udp.replace(ports.clone())
        {
            ports.retain(|listener| listener.port < CHOSEN_PORTS_MIN || earlier.contains(listener));
        }
        ports.retain(|listener| self.users.permits(protocol, *listener));
        let mut ports = Vec::from_iter(ports);
        ports.sort_by_key(|listener| (NODE_PORTS.contains(&listener.port), listener.is_unprivileged()));
        ports.truncate(HOST_PORTS_MAX);
        self.users.record(protocol, &ports);
        ports.into_iter().map(|listener| listener.port).collect()
    }
}

/// Listening ports in a table of the kernel.
fn listening(table: &str, address: IpAddr, state: &'static str) -> impl Iterator<Item = Listener> {
    let own = in_memory(address);
    let trusted = [0, nix::unistd::geteuid().as_raw()];
    let is_met = move |socket: &ListeningSocket<'_>| {
        let is_everywhere = socket.address.bytes().all(|digit| digit == b'0');
        // Any user can listen on a service's node port, and would get its clients.
        let counts = trusted.contains(&socket.user) || !NODE_PORTS.contains(&socket.port);
        counts && (is_everywhere || socket.address == own)
    };
    listening_sockets(table, state)
        .filter(is_met)
        .map(|ListeningSocket { port, user, .. }| Listener { port, user })
}

/// The right to write what the agents of one network namespace share. It ends with the process.
#[derive(Debug)]
pub(super) struct MachineLock {
    _file: Flock<File>,
}

impl MachineLock {
    /// Takes the lock if no other agent of this network namespace has it.
    pub(super) fn try_acquire(table: &str) -> io::Result<Option<Self>> {
        let locked = Self::try_lock(table)?;
        Ok(locked.ok().map(|file| Self { _file: file }))
    }

    /// Removes the lock file of a table that is gone.
    pub(super) fn forget(table: &str) {
        if let Ok(path) = lock_path(Path::new(LOCK_DIRECTORY), table) {
            let _ = std::fs::remove_file(path);
        }
    }

    fn try_lock(table: &str) -> io::Result<Result<Flock<File>, File>> {
        let path = lock_path(Path::new(LOCK_DIRECTORY), table)?;
        // Any user who can read the file could hold the lock.
        let file = File::options().create(true).append(true).mode(0o600).open(path)?;
        Ok(Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(file, _)| file))
    }

    /// Waits until no other agent of this network namespace has the lock.
    pub(super) async fn acquire(table: &str) -> io::Result<Self> {
        let file = match Self::try_lock(table)? {
            Ok(file) => return Ok(Self { _file: file }),
            Err(file) => file,
        };
        tracing::info!("another agent of this machine serves its services; standing by");
        let (sender, receiver) = oneshot::channel();
        // A thread of its own: the runtime waits for its blocking threads when it ends, and this one may never return.
        let wait = move || {
            let locked = Flock::lock(file, FlockArg::LockExclusive);
            let _ = sender.send(locked.map_err(|(_, error)| io::Error::from(error)));
        };
        std::thread::Builder::new().name("machine-lock".into()).spawn(wait)?;
        let file = receiver.await.map_err(io::Error::other)??;
        Ok(Self { _file: file })
    }
}

fn lock_path(directory: &Path, table: &str) -> io::Result<PathBuf> {
    std::fs::create_dir_all(directory)?;
    let namespace = std::fs::metadata("/proc/thread-self/ns/net")?.ino();
    Ok(directory.join(format!("{table}-{namespace}.lock")))
}

/// Sets what services need of the kernel. A setting that cannot be written is told, and harms only what needs it.
pub(super) fn configure_kernel(pod_ranges: &[AddressRange], connects_pods: bool) {
    let processors = std::thread::available_parallelism().map_or(1, |count| u64::try_from(count.get()).unwrap_or(1));
    let connections = CONNECTIONS_MIN.max(CONNECTIONS_PER_PROCESSOR * processors);
    if let Err(error) = enable_forwarding(pod_ranges) {
        tracing::warn!(%error, "cannot enable IP forwarding, which pods need; set it by sysctl");
    }
    // Endpoints and callers may have loopback addresses. The service table keeps others away from them. Trireme's own plugin
    // sets this for the pods' interfaces only, so that other machines stay out when the table is gone (CVE-2020-8558).
    if !connects_pods {
        set("net/ipv4/conf/all/route_localnet", 1, |present| present == 1);
    }
    set("net/netfilter/nf_conntrack_max", connections, |present| {
        present >= connections
    });
    for family in ["ipv4", "ipv6"] {
        for (name, least) in [("gc_thresh3", NEIGHBOURS_MIN), ("gc_thresh2", NEIGHBOURS_MIN / 2)] {
            set(&format!("net/{family}/neigh/default/{name}"), least, |present| {
                present >= least
            });
        }
    }
    // A packet out of its window would otherwise pass without its address being changed back, and reset the connection.
    set("net/netfilter/nf_conntrack_tcp_be_liberal", 1, |present| present == 1);
    set("net/netfilter/nf_conntrack_tcp_timeout_established", 86_400, |_| false);
    set("net/netfilter/nf_conntrack_tcp_timeout_close_wait", 3_600, |_| false);
}

fn set(name: &str, value: u64, is_enough: impl Fn(u64) -> bool) {
    let path = Path::new("/proc/sys").join(name);
    let present = std::fs::read_to_string(&path).ok();
    let present = present.and_then(|text| text.trim().parse().ok());
    if present.is_some_and(is_enough) || present == Some(value) {
        return;
    }
    match std::fs::write(&path, value.to_string()) {
        Ok(()) => tracing::info!(setting = name, value, "changed a kernel setting"),
        // Network namespaces other than the first have no setting of their own for some.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(setting = name, value, %error, "cannot change a kernel setting; set it by sysctl"),
    }
}

#[cfg(test)]
mod tests {
    use trireme_node_base::sockets::inodes_at;

    use super::*;

    fn of_user(user: u32, ports: impl IntoIterator<Item = u16>) -> BTreeSet<Listener> {
        ports.into_iter().map(|port| Listener { port, user }).collect()
    }

    #[test]
    fn a_user_hides_no_system_port_and_gains_none_by_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let mut scanner = PortScanner::load(directory.path());
        let listeners = &of_user(1000, 2000..2100) | &of_user(0, [6443]);
        assert!(scanner.choose(listeners, Protocol::Tcp).contains(&6443));
        scanner.users.save().unwrap();
        let chosen = PortScanner::load(directory.path()).choose(of_user(1000, [2000, 8080]), Protocol::Tcp);
        assert_eq!(chosen, BTreeSet::from([2000]));
    }

    #[test]
    fn the_loopback_address_is_found() {
        assert!(addresses().contains(&"127.0.0.1".parse().unwrap()));
    }

    #[test]
    fn listening_ports_are_found() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        let tables = std::fs::read_to_string("/proc/thread-self/net/tcp").unwrap();
        let at =
            |address: &str| listening(&tables, address.parse().unwrap(), LISTENING).any(|found| found.port == port);
        assert!(at("127.0.0.1") && !at("192.0.2.1"));
        let inodes = |address: &str| inodes_at(address.parse().unwrap(), port).len();
        assert_eq!((inodes("127.0.0.1"), inodes("127.0.0.2"), inodes("::1")), (1, 0, 0));
        let table = "  sl  local_address                         remote_address                        st\n\
            0: 00000000000000000000000000000000:0016 00000000000000000000000000000000:0000 0A 00000000\n\
            1: 00000000000000000000000000000000:0017 00000000000000000000000000000000:0000 01 00000000\n";
        let found: Vec<u16> = listening(table, "192.0.2.1".parse().unwrap(), LISTENING)
            .map(|found| found.port)
            .collect();
        assert_eq!(found, [22], "open at every address, and listening");
    }

    #[test]
    fn other_users_cannot_take_a_node_port() {
        for (port, user, expected) in [(30_080, 0, 1), (30_080, 54_321, 0), (5_432, 54_321, 1)] {
            let table = format!("sl\n0: 00000000:{port:04X} 00000000:0000 0A 0:0 0:0 0 {user} 0 7\n");
            let found = listening(&table, "192.0.2.1".parse().unwrap(), LISTENING);
            assert_eq!(found.count(), expected, "{port} {user}");
        }
    }

    #[test]
    fn a_high_udp_port_counts_if_it_lasts() {
        let mut scanner = PortScanner::default();
        let mut scan = |ports: [u16; 3]| Vec::from_iter(scanner.choose(of_user(0, ports), Protocol::Udp));
        assert_eq!(scan([53, 40_000, 51_820]), [53, 40_000, 51_820]);
        assert_eq!(scan([123, 40_001, 51_820]), [123, 51_820]);
    }

    #[test]
    fn health_checks_do_not_hide_a_program() {
        let chosen = PortScanner::default().choose(of_user(0, NODE_PORTS.chain([22, 61_000])), Protocol::Tcp);
        assert_eq!(chosen.len(), HOST_PORTS_MAX);
        assert!(chosen.contains(&22) && chosen.contains(&61_000));
    }

    #[test]
    fn agents_of_one_namespace_share_a_lock() {
        let directory = tempfile::tempdir().unwrap();
        let path = lock_path(directory.path(), "test").unwrap();
        assert_eq!(path, lock_path(directory.path(), "test").unwrap());
    }
}
