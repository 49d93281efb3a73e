//! Finds the user at the other end of a loopback connection, in the kernel's table of sockets.

use std::net::{SocketAddr, SocketAddrV4};

/// State of an open connection. The table gives closed ones to root.
const ESTABLISHED: &str = "01";

/// Returns true if a program of this user has connected from `client` to `server`.
pub(super) fn is_own(client: SocketAddr, server: SocketAddr) -> bool {
    let (SocketAddr::V4(client), SocketAddr::V4(server)) = (client, server) else {
        return false;
    };
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    owner(&table, client, server) == Some(rustix::process::geteuid().as_raw())
}

fn owner(table: &str, client: SocketAddrV4, server: SocketAddrV4) -> Option<u32> {
    let (client, server) = (in_table(client), in_table(server));
    table.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        match *fields {
            [_, local, remote, ESTABLISHED, _, _, _, user, ..] if local == client && remote == server => {
                user.parse().ok()
            }
            _ => None,
        }
    })
}

fn in_table(address: SocketAddrV4) -> String {
    let host = u32::from_ne_bytes(address.ip().octets());
    format!("{host:08X}:{:04X}", address.port())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn the_owner_is_that_of_the_clients_open_socket() {
        let [server, open, closed] = [80, 81, 82].map(|port| SocketAddrV4::new(Ipv4Addr::LOCALHOST, port));
        let row = |local, remote, state: &str, user: u32| {
            let (local, remote) = (in_table(local), in_table(remote));
            format!("  0: {local} {remote} {state} 00000000:00000000 00:00000000 00000000  {user}  0 4711\n")
        };
        let table = [
            row(server, open, "01", 1000),
            row(open, server, "01", 1001),
            row(closed, server, "06", 0),
        ]
        .concat();
        assert_eq!(owner(&table, open, server), Some(1001));
        assert_eq!(owner(&table, closed, server), None);
    }
}
