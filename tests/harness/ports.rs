//! Ports on loopback for the clusters of tests that run at the same time.
//!
//! A port that is free may be taken by another test before the server that it is meant for listens there. So each process
//! reserves a block of ports until it ends, by a lock on a file, and hands out ports of this block only.

use std::{
    fs::File,
    net::TcpListener,
    ops::Range,
    sync::{Mutex, PoisonError},
};

use anyhow::{Result, bail};
use nix::fcntl::Flock;

use super::reserve::reserve;

/// All ports for tests. They lie below those that Linux gives to outgoing connections.
const PORTS: Range<u16> = 20_000..32_000;
/// Ports in one block. A cluster takes at most 22.
const BLOCK_PORTS: u16 = 200;

/// The ports of this process.
struct Block {
    ports: Range<u16>,
    /// The next port to hand out. Blocks are used in turn from front to back, since a server may still be closing the last ones.
    next: u16,
    _lock: Flock<File>,
}

static BLOCK: Mutex<Option<Block>> = Mutex::new(None);

/// Returns the first of `count` consecutive free ports on loopback, which no other test gets.
pub fn free_ports(count: usize) -> Result<u16> {
    let count = u16::try_from(count)?;
    let mut block = BLOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let block = match &mut *block {
        Some(block) => block,
        none => none.insert(reserve_block()?),
    };
    for _ in block.ports.clone() {
        if block.next + count > block.ports.end {
            block.next = block.ports.start;
        }
        let first = block.next;
        let used = (first..first + count).rfind(|port| TcpListener::bind(("127.0.0.1", *port)).is_err());
        block.next = used.map_or(first + count, |port| port + 1);
        if used.is_none() {
            return Ok(first);
        }
    }
    bail!("no {count} consecutive ports of {:?} are free", block.ports)
}

/// Reserves a block that no other process has.
fn reserve_block() -> Result<Block> {
    let (start, lock) = reserve("ports", PORTS.step_by(usize::from(BLOCK_PORTS)))?;
    Ok(Block {
        ports: start..start + BLOCK_PORTS,
        next: start,
        _lock: lock,
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_handed_out_once_until_all_others_were() {
        let first = free_ports(20).unwrap();
        let second = free_ports(20).unwrap();
        assert!(second >= first + 20 || second + 20 <= first, "{first} and {second}");
    }

    #[test]
    fn blocks_of_two_processes_do_not_overlap() {
        let (one, other) = (reserve_block().unwrap(), reserve_block().unwrap());
        assert!(one.ports.end <= other.ports.start || other.ports.end <= one.ports.start);
    }

    #[test]
    fn used_ports_are_passed_over() {
        let first = free_ports(1).unwrap();
        let held = TcpListener::bind(("127.0.0.1", first + 2)).unwrap();
        let next = free_ports(3).unwrap();
        assert!(!(next..next + 3).contains(&(first + 2)), "{next} is in use: {held:?}");
    }
}
