//! Reads the listening sockets from `/proc/net`.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::IpAddr;

/// State of a listening socket in the kernel's tables.
pub const LISTENING: &str = "0A";

/// Inodes of the sockets at which programs of this machine listen at exactly this address and port.
pub fn inodes_at(address: IpAddr, port: u16) -> BTreeSet<u64> {
    let table = match address {
        IpAddr::V4(_) => "/proc/thread-self/net/tcp",
        IpAddr::V6(_) => "/proc/thread-self/net/tcp6",
    };
    // The kernel lists listeners first. The connections after them can take megabytes.
    let lines = File::open(table)
        .into_iter()
        .flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
    let lines = lines.take_while(|line| matches!(line.split_whitespace().nth(3), Some("st" | LISTENING)));
    let text = lines.collect::<Vec<_>>().join("\n");
    let digits = in_memory(address);
    let sockets = listening_sockets(&text, LISTENING).filter(|socket| socket.address == digits && socket.port == port);
    sockets.map(|socket| socket.inode).collect()
}

/// A listening socket in a table of the kernel.
pub struct ListeningSocket<'a> {
    /// Address as [`in_memory`].
    pub address: &'a str,
    /// Local port.
    pub port: u16,
    /// UID of the socket's owner.
    pub user: u32,
    inode: u64,
}

/// Parses a table such as `/proc/net/tcp`, and returns the sockets whose `st` column equals `state`.
pub fn listening_sockets<'a>(table: &'a str, state: &'static str) -> impl Iterator<Item = ListeningSocket<'a>> {
    table.lines().skip(1).filter_map(move |line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (address, port) = fields.get(1)?.split_once(':')?;
        (*fields.get(3)? == state).then_some(ListeningSocket {
            address,
            port: u16::from_str_radix(port, 16).ok()?,
            user: fields.get(7).and_then(|user| user.parse().ok()).unwrap_or(0),
            inode: fields.get(9).and_then(|inode| inode.parse().ok()).unwrap_or(0),
        })
    })
}

/// Returns an address as the kernel's tables show it: as it lies in memory, by words of 32 bits.
pub fn in_memory(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("{:08X}", u32::from_ne_bytes(address.octets())),
        IpAddr::V6(address) => {
            let octets = address.octets();
            let word = |at: usize| u32::from_ne_bytes([octets[at], octets[at + 1], octets[at + 2], octets[at + 3]]);
            [0, 4, 8, 12].map(|at| format!("{:08X}", word(at))).concat()
        }
    }
}
