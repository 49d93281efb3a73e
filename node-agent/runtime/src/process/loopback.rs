//! Finds servers of a pod that listen only on the loopback address of the machine.
//!
//! In Kubernetes, `port-forward` reaches them, because each pod has a loopback address of its own. Plain processes share that of
//! the machine, where others listen, too. So only sockets count that a process of the pod has open.

use super::liveness::group_of;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use trireme_node_base::sockets::inodes_at;

/// Returns the loopback address at which a process of these groups listens on the port.
pub(super) fn find(groups: &BTreeSet<i32>, port: u16) -> Option<IpAddr> {
    let addresses = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    addresses.into_iter().find(|address| {
        let inodes = inodes_at(*address, port);
        !inodes.is_empty() && has_open(groups, &inodes)
    })
}

/// True if a process of these groups has one of the sockets open.
fn has_open(groups: &BTreeSet<i32>, inodes: &BTreeSet<u64>) -> bool {
    let names: BTreeSet<String> = inodes.iter().map(|inode| format!("socket:[{inode}]")).collect();
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut ids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    ids.any(|pid| {
        let is_own = group_of(pid).is_some_and(|group| groups.contains(&group));
        let files = is_own
            .then(|| std::fs::read_dir(format!("/proc/{pid}/fd")).ok())
            .flatten();
        let mut links = files
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|file| file.path().read_link().ok());
        links.any(|link| link.to_str().is_some_and(|link| names.contains(link)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_servers_of_the_pod_are_found() {
        let own = group_of(i32::try_from(std::process::id()).unwrap()).unwrap();
        for address in ["127.0.0.1", "::1"] {
            let address: IpAddr = address.parse().unwrap();
            let Ok(socket) = std::net::TcpListener::bind((address, 0)) else {
                // The machine has no IPv6.
                continue;
            };
            let port = socket.local_addr().unwrap().port();
            assert_eq!(find(&BTreeSet::from([own]), port), Some(address));
            assert_eq!(find(&BTreeSet::from([own + 1]), port), None, "a server of others");
        }
        let socket = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        assert_eq!(find(&BTreeSet::from([own]), port), None, "it has another address");
    }
}
