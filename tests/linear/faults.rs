//! Faults of the servers while clients work.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

use crate::harness::{
    etcd::{EtcdCluster, Place},
    faults::{Disk, Network},
};

/// Length of each freeze of a slow disk, and of the time between them.
const STALL: Duration = Duration::from_millis(300);
const STALL_GAP: Duration = Duration::from_millis(60);

/// Type of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Fault {
    /// No fault, to run the checker without faults first.
    None,
    /// The leader is killed with SIGKILL.
    Kill,
    /// A follower is killed.
    KillFollower,
    /// All are killed at once.
    KillAll,
    /// The leader is stopped with SIGSTOP, and still believes that it leads when it continues.
    Stop,
    /// A follower is stopped.
    StopFollower,
    /// All are stopped, and continued one after the other.
    StopAll,
    /// The leader is cut off from both others.
    Partition,
    /// A random server is cut off from both others.
    Halves,
    /// The leader can send but not receive, or the other way round.
    OneWay,
    /// The link between the leader and one follower is cut. The third server reaches both.
    Bridge,
    /// The network is partitioned in a new way every few hundred milliseconds.
    Flapping,
    /// A follower is removed and replaced by a new server.
    Replace,
    /// The leader is removed and replaced by a new server.
    ReplaceLeader,
    /// The leader's disk freezes repeatedly.
    SlowDisk,
    /// The leader's disk is full.
    FullDisk,
    /// The leader loses its power, and with it all unsynced data.
    Power,
    /// All servers lose their power.
    PowerAll,
}

/// Environment that a fault needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// Processes on loopback.
    Nothing,
    /// A network namespace for each server. Needs root.
    Network,
    /// A file system for each server. Needs root.
    Disks,
}

/// Environment of a run.
#[derive(Debug)]
pub enum FaultContext {
    /// Loopback.
    Plain,
    /// Namespaces.
    Network(Network),
    /// File systems.
    Disks(Vec<Disk>),
}

/// Active faults.
#[derive(Debug, Default)]
pub struct Broken {
    killed: Vec<usize>,
    stopped: Vec<usize>,
    full: Option<usize>,
    replaced: bool,
}

impl Fault {
    /// All faults, in the order of a long run.
    pub const ALL: [Self; 18] = [
        Self::None,
        Self::Kill,
        Self::Stop,
        Self::Partition,
        Self::KillAll,
        Self::OneWay,
        Self::Bridge,
        Self::Power,
        Self::Replace,
        Self::SlowDisk,
        Self::Halves,
        Self::PowerAll,
        Self::KillFollower,
        Self::StopFollower,
        Self::StopAll,
        Self::Flapping,
        Self::FullDisk,
        Self::ReplaceLeader,
    ];

    /// Returns the environment that the fault needs.
    pub fn needs(self) -> Needs {
        match self {
            Self::None
            | Self::Kill
            | Self::KillFollower
            | Self::KillAll
            | Self::Stop
            | Self::StopFollower
            | Self::StopAll
            | Self::Replace
            | Self::ReplaceLeader => Needs::Nothing,
            Self::Partition | Self::Halves | Self::OneWay | Self::Bridge | Self::Flapping => Needs::Network,
            Self::SlowDisk | Self::FullDisk | Self::Power | Self::PowerAll => Needs::Disks,
        }
    }

    /// Applies the fault for about `hold`. Returns what must be repaired afterwards.
    pub async fn strike(
        self,
        cluster: &mut EtcdCluster,
        around: &mut FaultContext,
        random: &mut StdRng,
        hold: Duration,
    ) -> Result<Broken> {
        let leader = cluster.leader().await?;
        let all: Vec<usize> = (0..cluster.len()).collect();
        let others: Vec<usize> = all.iter().copied().filter(|member| *member != leader).collect();
        let follower = *others.choose(random).context("a cluster has followers")?;
        let mut broken = Broken::default();
        match self {
            Self::None => {}
            Self::Kill => broken.kill(cluster, &[leader])?,
            Self::KillFollower => broken.kill(cluster, &[follower])?,
            Self::KillAll => broken.kill(cluster, &all)?,
            Self::Stop => broken.stop(cluster, &[leader])?,
            Self::StopFollower => broken.stop(cluster, &[follower])?,
            Self::StopAll => broken.stop(cluster, &all)?,
            Self::Partition => around.network()?.isolate(leader)?,
            Self::Halves => around.network()?.isolate(random.random_range(0..all.len()))?,
            Self::OneWay => around.network()?.one_way(leader, random.random_bool(0.5))?,
            Self::Bridge => around.network()?.cut(&[(leader, follower), (follower, leader)])?,
            Self::Flapping => flap(around.network()?, random, hold).await?,
            Self::Replace => {
                cluster.replace(follower, leader).await?;
                broken.replaced = true;
            }
            Self::ReplaceLeader => {
                cluster.replace(leader, follower).await?;
                broken.replaced = true;
            }
            Self::SlowDisk => around.disk(leader)?.stutter(hold, STALL, STALL_GAP).await?,
            Self::FullDisk => {
                around.disk(leader)?.fill()?;
                broken.full = Some(leader);
            }
            Self::Power => broken.cut_power(cluster, around, &[leader])?,
            Self::PowerAll => broken.cut_power(cluster, around, &all)?,
        }
        if !matches!(
            self,
            Self::Flapping | Self::SlowDisk | Self::Replace | Self::ReplaceLeader
        ) {
            tokio::time::sleep(hold).await;
        }
        Ok(broken)
    }

    /// Ends all faults.
    pub async fn mend(
        self,
        cluster: &mut EtcdCluster,
        around: &mut FaultContext,
        random: &mut StdRng,
        broken: Broken,
    ) -> Result<()> {
        match around {
            FaultContext::Plain => {}
            FaultContext::Network(network) => network.heal()?,
            FaultContext::Disks(disks) => {
                if let Some(full) = broken.full {
                    disks[full].relieve()?;
                }
                if matches!(self, Self::Power | Self::PowerAll) {
                    for member in &broken.killed {
                        disks[*member].power_on().await?;
                    }
                }
            }
        }
        for member in &broken.stopped {
            cluster.resume(*member)?;
            if broken.stopped.len() > 1 {
                tokio::time::sleep(Duration::from_millis(random.random_range(0..400))).await;
            }
        }
        for member in 0..cluster.len() {
            // A full or slow disk may have made a server exit.
            let ended = cluster.ended(member);
            if ended.is_some() || broken.killed.contains(&member) {
                cluster.restart(member)?;
            }
        }
        Ok(())
    }
}

impl Broken {
    fn kill(&mut self, cluster: &mut EtcdCluster, members: &[usize]) -> Result<()> {
        // Send all signals first. Otherwise the remaining servers would notice that others are gone.
        for member in members {
            cluster.signal(*member, Signal::SIGKILL)?;
        }
        for member in members {
            cluster.reap(*member)?;
            self.killed.push(*member);
        }
        Ok(())
    }

    fn stop(&mut self, cluster: &EtcdCluster, members: &[usize]) -> Result<()> {
        for member in members {
            cluster.pause(*member)?;
            self.stopped.push(*member);
        }
        Ok(())
    }

    /// Shuts the file systems down first, so that later writes of the processes are lost, as in a power loss.
    fn cut_power(&mut self, cluster: &mut EtcdCluster, around: &mut FaultContext, members: &[usize]) -> Result<()> {
        for member in members {
            around.disk(*member)?.power_off()?;
        }
        self.kill(cluster, members)
    }

    /// Returns true if a server was replaced.
    pub fn replaced(&self) -> bool {
        self.replaced
    }
}

impl FaultContext {
    /// Creates the environment of a fault for a number of servers, below a directory.
    pub fn make(needs: Needs, members: usize, folder: &Path) -> Result<Self> {
        ensure!(
            needs == Needs::Nothing || nix::unistd::geteuid().is_root(),
            "this fault needs root, for network namespaces or file systems"
        );
        match needs {
            Needs::Nothing => Ok(Self::Plain),
            Needs::Network => Ok(Self::Network(Network::make(members)?)),
            Needs::Disks => {
                let disks = (0..members).map(|member| Disk::make(folder, &format!("disk-{}", member + 1)));
                Ok(Self::Disks(disks.collect::<Result<_>>()?))
            }
        }
    }

    /// Returns the locations of the servers.
    pub fn places(&self, members: usize) -> Vec<Place> {
        let place = |member: usize| match self {
            Self::Plain => Place::default(),
            Self::Network(network) => network.place(member),
            Self::Disks(disks) => Place {
                network: None,
                data_dir: Some(disks[member].path().to_owned()),
            },
        };
        (0..members).map(place).collect()
    }

    fn network(&mut self) -> Result<&mut Network> {
        match self {
            Self::Network(network) => Ok(network),
            Self::Plain | Self::Disks(_) => anyhow::bail!("the members share the host's network"),
        }
    }

    fn disk(&mut self, member: usize) -> Result<&mut Disk> {
        match self {
            Self::Disks(disks) => disks.get_mut(member).context("each member has a disk"),
            Self::Plain | Self::Network(_) => anyhow::bail!("the members share the host's disk"),
        }
    }
}

/// Cuts different links every few hundred milliseconds.
async fn flap(network: &mut Network, random: &mut StdRng, hold: Duration) -> Result<()> {
    let until = tokio::time::Instant::now() + hold;
    while tokio::time::Instant::now() < until {
        let links = (0..3).flat_map(|from| (0..3).map(move |to| (from, to)));
        let cut: Vec<(usize, usize)> = links
            .filter(|(from, to)| from != to && random.random_bool(0.4))
            .collect();
        network.cut(&cut)?;
        tokio::time::sleep(Duration::from_millis(random.random_range(100..900))).await;
    }
    Ok(())
}
