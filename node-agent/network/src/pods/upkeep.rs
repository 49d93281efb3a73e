//! Compares pods' interfaces with the runtime's sandboxes, and restores what other programs removed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::Path;

use tokio::time::Instant;
use trireme_node_base::limits;
use trireme_runtime::{SandboxInfo, SandboxState};

use super::attachment::{Attachment, Record, detach, restore};
use super::netlink::Kernel;
use crate::range::AddressRange;

/// Remembers what the last comparison found.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    agent: String,
    /// Name of the bridge that earlier versions made.
    bridge: String,
    /// Interfaces without a sandbox, and since when they are known as such.
    orphans: BTreeMap<Attachment, Instant>,
    /// Addresses of sandboxes that another network plugin connected.
    foreign: BTreeSet<IpAddr>,
    /// Ranges from which the network plugin takes addresses. Empty while they are unknown.
    ranges: Vec<AddressRange>,
    /// Sandboxes with an address outside these ranges.
    stranded: BTreeSet<String>,
}

impl Upkeep {
    pub(super) fn new(agent: String, bridge: String) -> Self {
        Self {
            agent,
            bridge,
            ..Self::default()
        }
    }

    /// Addresses that pods have by another network plugin.
    pub(super) fn foreign_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.foreign.iter().copied()
    }

    /// Takes the node's ranges. Returns true if they have changed, so that a check is due.
    pub(super) fn set_ranges(&mut self, ranges: Vec<AddressRange>) -> bool {
        std::mem::replace(&mut self.ranges, ranges) != self.ranges
    }

    /// Ids of the sandboxes that had an address outside the node's ranges at the last check.
    pub(super) fn stranded(&self) -> &BTreeSet<String> {
        &self.stranded
    }

    /// Compares the interfaces with the runtime's sandboxes. With `removes`, interfaces that have none for long are removed.
    /// Returns the ids of the sandboxes that have lost their interface.
    pub(super) async fn check(&mut self, sandboxes: Vec<SandboxInfo>, removes: bool, now: Instant) -> Vec<String> {
        let (agent, bridge) = (self.agent.clone(), self.bridge.clone());
        let looked = trireme_task::spawn_blocking(move || {
            keep_bridge(&bridge)?;
            let records = restore(&agent)?;
            let mut kernel = Kernel::open()?;
            let lost = disconnected(&sandboxes, &records, |address| matches!(kernel.path(address), Ok(None)));
            io::Result::Ok((sandboxes, records, lost))
        });
        let (sandboxes, records, lost) = match looked.await.map_err(io::Error::other).flatten() {
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(%error, "the pods' interfaces cannot be checked");
                return Vec::new();
            }
        };
        self.foreign = foreign(&sandboxes, &records);
        self.stranded = stranded(&records, &self.ranges);
        if !removes {
            return lost;
        }
        for orphan in self.expired(&sandboxes, &records, now) {
            let sandbox = orphan.sandbox.clone();
            tracing::info!(sandbox, "removing a pod's interface: the runtime has no such sandbox");
            let removed = trireme_task::spawn_blocking(move || detach(&orphan)).await;
            if let Ok(Err(error)) = removed {
                tracing::warn!(
                    sandbox,
                    error = trireme_node_base::message::error_chain(&error),
                    "the interface cannot be removed"
                );
            }
        }
        lost
    }

    /// Interfaces whose sandbox the runtime has not listed for longer than it may take to make one.
    fn expired(&mut self, sandboxes: &[SandboxInfo], records: &[Record], now: Instant) -> Vec<Attachment> {
        let known: BTreeSet<&str> = sandboxes.iter().map(|sandbox| sandbox.id.as_str()).collect();
        let orphans = records.iter().map(|record| &record.attachment);
        let orphans = orphans.filter(|attachment| !known.contains(attachment.sandbox.as_str()));
        self.orphans = orphans
            .map(|attachment| {
                let since = self.orphans.get(attachment).copied().unwrap_or(now);
                (attachment.clone(), since)
            })
            .collect();
        let expired = self.orphans.iter();
        let expired = expired.filter(|(_, since)| now.duration_since(**since) > limits::RUNTIME_CALL_TIMEOUT);
        expired.map(|(attachment, _)| attachment.clone()).collect()
    }
}

fn foreign(sandboxes: &[SandboxInfo], records: &[Record]) -> BTreeSet<IpAddr> {
    let own: BTreeSet<&str> = records
        .iter()
        .map(|record| record.attachment.sandbox.as_str())
        .collect();
    let others = sandboxes.iter().filter(|sandbox| sandbox.state == SandboxState::Ready);
    let others = others.filter(|sandbox| !own.contains(sandbox.id.as_str()));
    others.flat_map(|sandbox| sandbox.addresses.iter().copied()).collect()
}

/// Finds the sandboxes with an address of a former range, which a restore can take from the node. No other node routes to them.
fn stranded(records: &[Record], ranges: &[AddressRange]) -> BTreeSet<String> {
    let is_outside = |address: &IpAddr| !ranges.is_empty() && !ranges.iter().any(|range| range.contains(*address));
    let outside = records.iter().filter(|record| record.addresses.iter().any(is_outside));
    outside.map(|record| record.attachment.sandbox.clone()).collect()
}

/// Finds the sandboxes without an interface. Those of another network plugin have no record either, but a route.
fn disconnected(
    sandboxes: &[SandboxInfo],
    records: &[Record],
    mut lacks_route: impl FnMut(IpAddr) -> bool,
) -> Vec<String> {
    let lost = sandboxes.iter().filter(|sandbox| {
        sandbox.state == SandboxState::Ready
            && records.iter().all(|record| record.attachment.sandbox != sandbox.id)
            && sandbox.addresses.first().copied().is_some_and(&mut lacks_route)
    });
    lost.map(|sandbox| sandbox.id.clone()).collect()
}

/// Looks after the bridge of an earlier version: its pods reach new ones, and it goes with the last of them.
fn keep_bridge(name: &str) -> io::Result<()> {
    let mut kernel = Kernel::open()?;
    let Some(bridge) = kernel.interface(name)? else {
        return Ok(());
    };
    let interfaces = kernel.interfaces()?;
    if interfaces
        .iter()
        .any(|interface| interface.controller == Some(bridge.index))
    {
        // Pods on the bridge look for all addresses of the node's range there.
        let path = Path::new("/proc/sys/net/ipv4/conf").join(name).join("proxy_arp");
        return std::fs::write(path, "1");
    }
    kernel.remove_interface(bridge.index)
}

/// Removes the bridge of an earlier version.
pub(super) fn remove_bridge(name: &str) -> io::Result<()> {
    let mut kernel = Kernel::open()?;
    match kernel.interface(name)? {
        Some(bridge) => kernel.remove_interface(bridge.index),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn record(sandbox: &str, address: &str) -> Record {
        Record {
            agent: "a".to_owned(),
            attachment: Attachment {
                sandbox: sandbox.to_owned(),
                interface: "eth0".to_owned(),
            },
            addresses: vec![address.parse().unwrap()],
        }
    }

    fn sandbox(id: &str, address: &str) -> SandboxInfo {
        SandboxInfo {
            id: id.to_owned(),
            pod: trireme_node_base::pod_spec::PodIdentity::default(),
            attempt: 0,
            state: SandboxState::Ready,
            created_at: trireme_node_base::time::Moment::default(),
            addresses: vec![address.parse().unwrap()],
        }
    }

    #[test]
    fn an_interface_outlives_its_sandbox_by_no_more_than_a_runtime_call() {
        let mut upkeep = Upkeep::default();
        let records = [record("gone", "10.1.2.3"), record("kept", "10.1.2.4")];
        let sandboxes = [sandbox("kept", "10.1.2.4")];
        let start = Instant::now();
        let mut names = |sandboxes: &[SandboxInfo], seconds| -> Vec<String> {
            let now = start + Duration::from_secs(seconds);
            let expired = upkeep.expired(sandboxes, &records, now).into_iter();
            expired.map(|attachment| attachment.sandbox).collect()
        };
        assert!(names(&sandboxes, 0).is_empty(), "its sandbox may be about to be listed");
        assert!(names(&sandboxes, 120).is_empty());
        assert_eq!(names(&sandboxes, 121), ["gone"]);
        let both = [sandbox("kept", "10.1.2.4"), sandbox("gone", "10.1.2.3")];
        assert!(names(&both, 200).is_empty(), "it is listed again");
        assert!(names(&sandboxes, 300).is_empty(), "the time counts anew");
    }

    #[test]
    fn a_sandbox_without_interface_and_route_is_disconnected() {
        let sandboxes = [sandbox("lost", "10.1.2.9"), sandbox("kept", "10.1.2.3")];
        let records = [record("kept", "10.1.2.3")];
        assert_eq!(disconnected(&sandboxes, &records, |_| true), ["lost"]);
        assert!(disconnected(&sandboxes, &records, |_| false).is_empty());
    }

    #[test]
    fn a_sandbox_outside_the_ranges_is_stranded() {
        let records = [record("former", "10.1.2.9"), record("present", "10.1.3.9")];
        assert!(stranded(&records, &[]).is_empty(), "no range is known");
        let ranges = ["10.1.3.0/24", "fd00::/64"].map(|range| range.parse().unwrap());
        assert_eq!(stranded(&records, &ranges), ["former".to_owned()].into());
    }

    #[test]
    fn addresses_of_other_plugins_are_known() {
        let sandboxes = [sandbox("old", "10.1.2.9"), sandbox("new", "10.1.2.3")];
        let found = foreign(&sandboxes, &[record("new", "10.1.2.3")]);
        assert_eq!(found, ["10.1.2.9".parse().unwrap()].into());
    }
}
