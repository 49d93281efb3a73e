//! Faults of the leader, and slow disks and links around them.

use std::net::SocketAddr;

use anyhow::Result;
use nix::sys::signal::Signal;

use crate::harness::{
    Cluster, Member,
    faults::{DiskLatency, LinkLatency, Sandbox},
};

/// Type of the fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Fault {
    /// Kill it with SIGKILL, then start it again with its data.
    Kill,
    /// Stop it with SIGSTOP, then continue it. It still believes that it leads.
    Stop,
}

impl Fault {
    /// Applies the fault to a server.
    pub fn strike(self, cluster: &Cluster, member: &Member) -> Result<()> {
        match self {
            Self::Kill => cluster.signal(member, Signal::SIGKILL),
            Self::Stop => cluster.signal(member, Signal::SIGSTOP),
        }
    }

    /// Ends the fault.
    pub async fn mend(self, cluster: &Cluster, member: &Member) -> Result<()> {
        match self {
            Self::Kill => cluster.up().await.map(drop),
            Self::Stop => cluster.signal(member, Signal::SIGCONT),
        }
    }
}

/// Disk and link latency of a cluster.
pub(super) struct Latency<'a> {
    disks: DiskLatency,
    links: LinkLatency<'a>,
}

impl<'a> Latency<'a> {
    pub(super) fn new(sandbox: &'a Sandbox, disks: DiskLatency, members: &[Member]) -> Result<Self> {
        let port = |member: &Member| Ok(member.peer_address.parse::<SocketAddr>()?.port());
        let links = sandbox.links(&members.iter().map(port).collect::<Result<Vec<_>>>()?)?;
        Ok(Self { disks, links })
    }

    /// Slows down all disks, the links, one disk, or disks and links, in turn by `step`. Returns a description.
    pub(super) fn inject(&self, step: usize, members: &[Member]) -> Result<String> {
        // Log-uniform from 40 ms, so that the longest latencies do not use up the run's time.
        let draw = |max_ms: f64| (40.0 * (max_ms / 40.0).powf(rand::random())) as u64;
        let (fsync_ms, round_trip_ms) = (draw(1_000.0), draw(400.0));
        let (fsync_ms, member, round_trip_ms) = match step % 4 {
            0 => (fsync_ms, None, 0),
            1 => (0, None, round_trip_ms),
            2 => (fsync_ms, Some(&members[rand::random_range(0..members.len())]), 0),
            _ => (fsync_ms, None, round_trip_ms),
        };
        self.disks
            .set(fsync_ms / 2..=fsync_ms, member.map(|member| member.process_id));
        self.links.set(round_trip_ms)?;
        let place = member.map_or("all hosts", |member| &member.name);
        Ok(format!(
            "round trip {round_trip_ms} ms, fsync up to {fsync_ms} ms on {place}"
        ))
    }

    pub(super) fn clear(&self) -> Result<()> {
        self.disks.set(0..=0, None);
        self.links.set(0)
    }
}
