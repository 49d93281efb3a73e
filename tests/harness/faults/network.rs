//! Servers in separate network namespaces, connected by a bridge. nftables drops the packets of cut links at the
//! receiver.
//!
//! Clients connect inside a server's namespace, so they always reach it. Only links between servers are cut.

use std::{fs::File, process::Command};

use anyhow::Result;
use nix::fcntl::Flock;

use super::tool::{run, run_with_input};
use crate::harness::{etcd::Place, reserve::reserve};

/// First two bytes of the tried private networks. They are rarely in use.
const NETWORK_PREFIX: &str = "10.231";

/// Namespaces and their bridge. Dropping this removes them.
#[derive(Debug)]
pub struct Network {
    /// Part of all names, so that several runs can work in parallel.
    tag: u8,
    _lock: Flock<File>,
    members: usize,
}

impl Network {
    /// Creates namespaces for a number of servers, with all links up.
    ///
    /// # Errors
    /// If a tool fails.
    pub fn make(members: usize) -> Result<Self> {
        let (tag, _lock) = reserve("network", 1..=250)?;
        let network = Self { tag, _lock, members };
        // A run that was killed leaves its namespaces behind.
        network.remove();
        network.furnish()?;
        Ok(network)
    }

    fn furnish(&self) -> Result<()> {
        let bridge = self.bridge();
        run(&["ip", "link", "add", &bridge, "up", "type", "bridge"])?;
        for member in 0..self.members {
            let (namespace, outer) = (self.namespace(member), self.link(member));
            let address = format!("{}/24", self.address(member));
            run(&["ip", "netns", "add", &namespace])?;
            run(&[
                "ip", "link", "add", &outer, "type", "veth", "peer", "name", "eth0", "netns", &namespace,
            ])?;
            run(&["ip", "link", "set", &outer, "master", &bridge, "up"])?;
            run(&["ip", "-n", &namespace, "link", "set", "lo", "up"])?;
            run(&["ip", "-n", &namespace, "address", "add", &address, "dev", "eth0"])?;
            run(&["ip", "-n", &namespace, "link", "set", "eth0", "up"])?;
        }
        self.heal()
    }

    fn bridge(&self) -> String {
        format!("trl{}", self.tag)
    }

    fn link(&self, member: usize) -> String {
        format!("trl{}-{}", self.tag, member + 1)
    }

    /// Returns a server's location.
    pub fn place(&self, member: usize) -> Place {
        Place {
            network: Some((self.namespace(member), self.address(member))),
            data_dir: None,
        }
    }

    /// Returns a server's namespace.
    pub fn namespace(&self, member: usize) -> String {
        format!("trl{}-{}", self.tag, member + 1)
    }

    /// Returns a server's address.
    pub fn address(&self, member: usize) -> String {
        format!("{NETWORK_PREFIX}.{}.{}", self.tag, member + 1)
    }

    /// Cuts exactly these directions, each from one server to another. Restores all others.
    ///
    /// # Errors
    /// If nftables refuses.
    pub fn cut(&self, directions: &[(usize, usize)]) -> Result<()> {
        self.drop_larger_than(0, directions)
    }

    /// Like [`Network::cut`], but IP packets of up to `bytes` pass, as in a path MTU black hole.
    ///
    /// # Errors
    /// As [`Network::cut`].
    pub fn drop_larger_than(&self, bytes: usize, directions: &[(usize, usize)]) -> Result<()> {
        for member in 0..self.members {
            let mut rules = String::from(
                "table inet trireme_test {}\nflush table inet trireme_test\ntable inet trireme_test {\n chain input {\n  type filter hook input priority 0;\n",
            );
            for (from, _) in directions.iter().filter(|(_, to)| *to == member) {
                rules.push_str(&format!(
                    "  ip saddr {} meta length > {bytes} drop\n",
                    self.address(*from)
                ));
            }
            rules.push_str(" }\n}\n");
            run_with_input(
                &["ip", "netns", "exec", &self.namespace(member), "nft", "-f", "-"],
                &rules,
            )?;
        }
        Ok(())
    }

    /// Cuts a server off from all others.
    ///
    /// # Errors
    /// As [`Network::cut`].
    pub fn isolate(&self, member: usize) -> Result<()> {
        let others = (0..self.members).filter(|other| *other != member);
        let links: Vec<(usize, usize)> = others.flat_map(|other| [(member, other), (other, member)]).collect();
        self.cut(&links)
    }

    /// Lets a server only send (`deaf`), or only receive.
    ///
    /// # Errors
    /// As [`Network::cut`].
    pub fn one_way(&self, member: usize, deaf: bool) -> Result<()> {
        let others = (0..self.members).filter(|other| *other != member);
        let links: Vec<(usize, usize)> = others
            .map(|other| if deaf { (other, member) } else { (member, other) })
            .collect();
        self.cut(&links)
    }

    /// Restores all links.
    ///
    /// # Errors
    /// As [`Network::cut`].
    pub fn heal(&self) -> Result<()> {
        self.cut(&[])
    }

    fn remove(&self) {
        let quiet = |line: &[&str]| {
            // Ignore errors: the item may not exist.
            let _ = Command::new("ip").args(line).output();
        };
        for member in 0..self.members {
            quiet(&["link", "delete", &self.link(member)]);
            quiet(&["netns", "delete", &self.namespace(member)]);
        }
        quiet(&["link", "delete", &self.bridge()]);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.remove();
    }
}
