//! `./x bench store`: compares Debian's etcd with Trireme, three servers each, on one disk and with the same client.
//!
//! A round starts new servers of one type, measures, and stops them, so only one cluster runs at a time. Measurements
//! that take minutes (memory, restarts, pauses) run only in the first round.

mod crowd;
pub mod drive;
pub mod figures;
mod flood;
mod frame;
pub mod histogram;
mod hpack;
pub mod ledger;
mod memory;
mod messages;
pub mod noise;
mod pauses;
pub mod pulse;
mod restart;
mod steady;
pub mod table;
pub mod watch;
pub mod wire;
pub mod work;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result};

use self::{
    figures::{Figure, Samples},
    ledger::{Meter, Phase},
};
use trireme_tests::harness::{
    etcd::{EtcdCluster, EtcdOptions, Peer},
    workspace,
};

/// Quota of etcd. By default it refuses writes at 2 GiB.
const ETCD_QUOTA: &str = "--quota-backend-bytes=8589934592";
/// Log level of etcd. By default it logs every request that takes over 100 ms. With a thousand clients that is every
/// request, and logging costs more than the request.
const ETCD_LOG_LEVEL: &str = "--log-level=error";

/// A group of measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Group {
    /// Puts of many clients.
    Put,
    /// Puts of one client.
    One,
    /// Linearizable reads of one key.
    Read,
    /// Ranges.
    Range,
    /// One writer, many watchers.
    Watch,
    /// One writer, very many watchers on one server.
    Crowd,
    /// Small writes with and without a flood of large reads.
    Flood,
    /// Memory after many keys.
    Memory,
    /// Restart of a server with much data.
    Restart,
    /// Longest pause of writes during maintenance.
    Pauses,
}

/// Sizes of the measurements.
#[derive(Debug, Clone)]
pub struct Sizes {
    /// Number of rounds.
    pub rounds: usize,
    /// Time before a measurement starts.
    pub lead_in: Duration,
    /// Measured time.
    pub measured: Duration,
    /// Number of keys for the closed loops.
    pub keys: u64,
    /// Length of their values, in bytes.
    pub value_bytes: usize,
    /// Number of keys in a range.
    pub width: u64,
    /// Number of clients.
    pub clients: usize,
    /// Number of clients in a second run.
    pub crowd: usize,
    /// Number of watchers.
    pub watchers: usize,
    /// Number of watchers on one server.
    pub watcher_crowd: usize,
    /// Number of keys for the memory measurement.
    pub memory_keys: u64,
    /// Idle time before the memory measurement.
    pub settle: Duration,
    /// Amount of data in a restarted server, in bytes.
    pub restart_bytes: u64,
    /// Number of restarts.
    pub restarts: usize,
    /// Number of keys during maintenance.
    pub pause_keys: u64,
    /// Number of log entries that a server misses before it returns. More than either store keeps in its log.
    pub entries_behind: u64,
}

impl Sizes {
    /// Returns the sizes for docs/BENCHMARKS.md.
    pub fn full() -> Self {
        Self {
            rounds: 3,
            lead_in: Duration::from_secs(2),
            measured: Duration::from_secs(6),
            keys: 100_000,
            value_bytes: 256,
            width: 1_000,
            clients: 1_000,
            crowd: 8_000,
            watchers: 1_000,
            watcher_crowd: 10_000,
            memory_keys: 1_000_000,
            settle: Duration::from_secs(10),
            restart_bytes: 1_000_000_000,
            restarts: 3,
            pause_keys: 200_000,
            entries_behind: 120_000,
        }
    }

    /// Returns smaller sizes, for a few minutes.
    pub fn quick() -> Self {
        Self {
            rounds: 1,
            lead_in: Duration::from_millis(500),
            measured: Duration::from_millis(2_500),
            keys: 20_000,
            memory_keys: 100_000,
            settle: Duration::from_secs(2),
            restart_bytes: 50_000_000,
            restarts: 1,
            pause_keys: 20_000,
            entries_behind: 12_000,
            ..Self::full()
        }
    }
}

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct StoreOptions {
    /// Trireme's program.
    pub trireme: PathBuf,
    /// etcd's program.
    pub etcd: PathBuf,
    /// Directory for the data, which selects the disk.
    pub parent: PathBuf,
    /// Types of servers, in this order.
    pub peers: Vec<Peer>,
    /// Groups of measurements.
    pub groups: Vec<Group>,
    /// Sizes of the measurements.
    pub sizes: Sizes,
}

/// Results.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// The figures.
    pub samples: Samples,
    /// CPU time of each phase.
    pub phases: Vec<Phase>,
    /// Notes for the reader.
    pub notes: Vec<String>,
    /// Failed groups with their errors.
    pub failures: Vec<String>,
}

/// Servers under measurement.
struct Session<'s> {
    cluster: &'s mut EtcdCluster,
    sizes: &'s Sizes,
    report: &'s mut Report,
}

/// Returns the default directory for the data. It is on the project's disk, because the system's temporary directory
/// may be in memory, where a sync costs nothing.
pub fn default_parent() -> Result<PathBuf> {
    let parent = workspace().join("target/bench");
    std::fs::create_dir_all(&parent).with_context(|| format!("making {}", parent.display()))?;
    Ok(parent)
}

/// Runs all groups one after the other. Records failures and continues.
pub async fn run(options: &StoreOptions) -> Report {
    const STEADY: [Group; 6] = [
        Group::Put,
        Group::One,
        Group::Read,
        Group::Range,
        Group::Watch,
        Group::Flood,
    ];
    const ONCE: [Group; 4] = [Group::Crowd, Group::Memory, Group::Pauses, Group::Restart];
    let mut report = Report::default();
    for round in 0..options.sizes.rounds {
        for peer in &options.peers {
            let steady: Vec<Group> = STEADY
                .into_iter()
                .filter(|group| options.groups.contains(group))
                .collect();
            if !steady.is_empty() {
                run_groups(options, *peer, round, &steady, &mut report).await;
            }
            for group in ONCE {
                if round == 0 && options.groups.contains(&group) {
                    run_groups(options, *peer, round, &[group], &mut report).await;
                }
            }
        }
    }
    report
}

/// Runs groups on new servers.
async fn run_groups(options: &StoreOptions, peer: Peer, round: usize, groups: &[Group], report: &mut Report) {
    let name = format!("{peer:?}").to_lowercase();
    let cluster_options = EtcdOptions {
        trireme: options.trireme.clone(),
        etcd: options.etcd.clone(),
        parent: Some(options.parent.clone()),
        arguments: match peer {
            Peer::Etcd => vec![ETCD_QUOTA.to_owned(), ETCD_LOG_LEVEL.to_owned()],
            Peer::Trireme => Vec::new(),
        },
        ..EtcdOptions::new(peer)
    };
    let mut cluster = match EtcdCluster::start(cluster_options).await {
        Ok(cluster) => cluster,
        Err(error) => {
            report
                .failures
                .push(format!("{name}: starting for {groups:?}: {error:#}"));
            return;
        }
    };
    for (index, group) in groups.iter().enumerate() {
        eprintln!("bench: round {}, {name}: {group:?}", round + 1);
        let mut session = Session {
            cluster: &mut cluster,
            sizes: &options.sizes,
            report,
        };
        if let Err(error) = session.run(*group, index == 0).await {
            eprintln!("bench: {name} {group:?} failed: {error:#}\n{}", cluster.logs_tail());
            report.failures.push(format!("{name} {group:?}: {error:#}"));
        }
    }
}

impl Session<'_> {
    async fn run(&mut self, group: Group, first: bool) -> Result<()> {
        let steady = matches!(
            group,
            Group::Put | Group::One | Group::Read | Group::Range | Group::Watch | Group::Flood
        );
        if steady && first {
            self.prepare().await?;
        }
        match group {
            Group::Put => self.puts().await,
            Group::One => self.one().await,
            Group::Read => self.reads().await,
            Group::Range => self.ranges().await,
            Group::Watch => self.watches().await,
            Group::Crowd => self.crowd().await,
            Group::Flood => self.floods().await,
            Group::Memory => self.memory().await,
            Group::Restart => self.restarts().await,
            Group::Pauses => self.pauses().await,
        }
    }

    /// Returns `HOST:PORT` of every server's etcd API.
    fn addresses(&self) -> Vec<String> {
        let endpoints = self.cluster.endpoints();
        let bare = endpoints
            .iter()
            .map(|endpoint| endpoint.trim_start_matches("http://").to_owned());
        bare.collect()
    }

    async fn leader_address(&self) -> Result<String> {
        Ok(self.addresses().swap_remove(self.cluster.leader().await?))
    }

    fn add(&mut self, figure: Figure, value: f64) {
        self.report.samples.add(figure, self.cluster.peer(), value);
    }

    fn note(&mut self, text: &str) {
        let peer = format!("{:?}", self.cluster.peer()).to_lowercase();
        self.report.notes.push(format!("{peer}: {text}"));
    }

    fn meter(&self) -> Meter {
        Meter::start(self.cluster)
    }

    /// Records a phase. Returns the CPU seconds of all servers.
    fn note_phase(&mut self, meter: Meter, name: &'static str) -> f64 {
        let phase = meter.stop(self.cluster, name);
        let seconds = phase.servers_seconds();
        self.report.phases.push(phase);
        seconds
    }
}
