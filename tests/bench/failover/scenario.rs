//! Runs three servers under one fault while a client writes. The benchmark and the end-to-end tests share this code.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep};
use trireme_tests::harness::{
    PATIENCE,
    etcd::{EtcdCluster, EtcdOptions},
    faults::{DiskLatency, Network, Sandbox},
    poll_until,
};

use super::writer::{Write, Writer, pause};

const MEMBERS: [usize; 3] = [0, 1, 2];
/// Write period where pauses take milliseconds. It is the resolution of the result.
const SHORT_PERIOD: Duration = Duration::from_millis(10);
/// Write period elsewhere.
const LONG_PERIOD: Duration = Duration::from_millis(100);
const VALUE_BYTES: usize = 256;
/// Largest packet that passes a broken link, and a value that needs larger ones.
const PACKET_MAX_BYTES: usize = 1_000;
const LARGE_VALUE_BYTES: usize = 4_096;
/// Busy threads for each CPU and cluster.
const BUSY_THREADS_PER_CPU: usize = 8;
const SECOND: Duration = Duration::from_secs(1);

/// What happens to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaderFault {
    /// SIGKILL.
    Kill,
    /// SIGTERM.
    Terminate,
    /// SIGTERM, and a start as soon as it has exited.
    Restart,
    /// SIGSTOP for 0.8 s.
    Pause,
    /// SIGSTOP until all writes have completed.
    Hang,
}

/// A fault. It begins abruptly in a healthy cluster.
#[derive(Debug, Clone)]
pub enum Scenario {
    /// The leader fails once per round. Writes go through the followers.
    Leader(LeaderFault),
    /// The same, while each fsync of each server takes this many milliseconds longer.
    SlowDisks(RangeInclusive<u64>, LeaderFault),
    /// The same, while the round trip between servers takes this many milliseconds.
    SlowLinks(u64, LeaderFault),
    /// All disks stall for 1 s per round.
    Stall,
    /// The round trip between servers takes this many milliseconds. A round is 1 s. The first half has no writes, because
    /// appends would stand in for failing heartbeats.
    RoundTrip(u64),
    /// A follower's large packets to the leader are dropped, and large writes go through it. A round is 1 s.
    LargePackets,
    /// Busy threads saturate all CPUs. A round is 1 s.
    Saturation,
}

/// What the client saw.
#[derive(Debug, Default)]
pub struct Outcome {
    /// True if no write succeeded before a deadline, which ends the run.
    pub is_unavailable: bool,
    /// Number of new Raft terms.
    pub elections: u64,
    /// Longest time without an acknowledged write after each leader fault, sorted.
    pub pauses: Vec<Duration>,
    /// Latency of each acknowledged write, sorted.
    pub latencies: Vec<Duration>,
    /// Longest time that a write took to succeed or fail.
    pub slowest: Duration,
    /// Number of failed writes by error message.
    pub failures: BTreeMap<String, usize>,
    /// Number of failed writes that were sent while the leader hung. Those in flight before can have an unknown outcome.
    pub failures_while_hung: usize,
    /// The ends of the servers' logs.
    pub logs: String,
}

/// A run in progress.
struct Run {
    cluster: EtcdCluster,
    rounds: u32,
    deadline: Duration,
    outcome: Outcome,
}

impl Scenario {
    /// Runs the scenario on a new cluster. It counts as unavailable after `deadline` without an acknowledged write.
    ///
    /// # Errors
    /// Without root, or if the cluster does not work while there is no fault.
    pub async fn run(self, mut options: EtcdOptions, rounds: u32, deadline: Duration) -> Result<Outcome> {
        Sandbox::run(async move |sandbox| {
            // Interception adds two context switches to each sync, so the other scenarios go without it.
            let disks = matches!(self, Self::SlowDisks(..) | Self::Stall)
                .then(|| sandbox.disks())
                .transpose()?;
            let network = matches!(self, Self::LargePackets)
                .then(|| Network::make(MEMBERS.len()))
                .transpose()?;
            if let Some(network) = &network {
                options.places = MEMBERS.map(|member| network.place(member)).into();
            }
            let mut run = Run {
                cluster: EtcdCluster::start(options).await?,
                rounds,
                deadline,
                outcome: Outcome::default(),
            };
            let result = run.measure(self, sandbox, disks, network.as_ref()).await;
            run.outcome.logs = run.cluster.logs_tail();
            result.context(run.outcome.logs.clone())?;
            run.outcome.pauses.sort();
            run.outcome.latencies.sort();
            Ok(run.outcome)
        })
        .await
    }
}

impl Outcome {
    fn record(&mut self, writes: Vec<Write>) {
        for write in writes {
            self.slowest = self.slowest.max(write.done - write.sent);
            match write.error {
                None => self.latencies.push(write.done - write.sent),
                Some(error) => *self.failures.entry(error).or_default() += 1,
            }
        }
    }
}

impl Run {
    async fn measure(
        &mut self,
        scenario: Scenario,
        sandbox: &Sandbox,
        disks: Option<DiskLatency>,
        network: Option<&Network>,
    ) -> Result<()> {
        let disks = disks.context("the scenario controls no disks");
        let leader = self.healthy_leader().await?;
        let first_term = self.term().await?;
        let duration = SECOND * self.rounds;
        let peer_ports = MEMBERS.map(|member| self.cluster.peer_port(member));
        match scenario {
            Scenario::Leader(fault) => self.fail_leaders(fault, None).await?,
            Scenario::SlowDisks(latency_ms, fault) => {
                let disks = disks?;
                let set_slow = |is_slow| {
                    disks.set(if is_slow { latency_ms.clone() } else { 0..=0 }, None);
                    Ok(())
                };
                self.fail_leaders(fault, Some(&set_slow)).await?;
            }
            Scenario::SlowLinks(millis, fault) => {
                let links = sandbox.links(&peer_ports)?;
                let set_slow = |is_slow| links.set(if is_slow { millis } else { 0 });
                self.fail_leaders(fault, Some(&set_slow)).await?;
            }
            Scenario::Stall => {
                let disks = disks?;
                let writer = Writer::start(&self.cluster, &MEMBERS, LONG_PERIOD, VALUE_BYTES).await?;
                for _ in 0..self.rounds {
                    disks.stall(SECOND);
                    sleep(2 * SECOND).await;
                }
                self.write_for(writer, Duration::ZERO).await;
            }
            Scenario::RoundTrip(millis) => {
                let links = sandbox.links(&peer_ports)?;
                links.set(millis)?;
                sleep(duration / 2).await;
                let writer = Writer::start(&self.cluster, &MEMBERS, LONG_PERIOD, VALUE_BYTES).await?;
                self.write_for(writer, duration / 2).await;
                let is_delayed = |latency: &Duration| *latency >= Duration::from_millis(millis);
                ensure!(
                    self.outcome.latencies.iter().all(is_delayed),
                    "a write took less than a round trip"
                );
            }
            Scenario::LargePackets => {
                let network = network.context("the scenario controls no network")?;
                let [follower, _] = followers(leader);
                network.drop_larger_than(PACKET_MAX_BYTES, &[(follower, leader)])?;
                let writer = Writer::start(&self.cluster, &[follower], LONG_PERIOD, LARGE_VALUE_BYTES).await?;
                self.write_for(writer, duration).await;
            }
            Scenario::Saturation => {
                let writer = Writer::start(&self.cluster, &MEMBERS, SHORT_PERIOD, VALUE_BYTES).await?;
                let _busy = saturate_cpus()?;
                self.write_for(writer, duration).await;
            }
        }
        self.outcome.elections = self.term().await?.saturating_sub(first_term);
        Ok(())
    }

    async fn write_for(&mut self, writer: Writer, duration: Duration) {
        sleep(duration).await;
        self.outcome.record(writer.finish().await);
        self.outcome.is_unavailable = self.outcome.latencies.is_empty();
    }

    async fn fail_leaders(&mut self, fault: LeaderFault, set_slow: Option<&dyn Fn(bool) -> Result<()>>) -> Result<()> {
        // `margin` is how long the client writes before and after the fault.
        let (period, margin) = match set_slow {
            Some(_) => (LONG_PERIOD, SECOND),
            None => (SHORT_PERIOD, SECOND / 5),
        };
        let set_slow = set_slow.unwrap_or(&|_| Ok(()));
        // A server can take seconds to fail a lost write. The next round does not wait for that.
        let mut draining = Vec::new();
        while self.outcome.pauses.len() < self.rounds as usize && !self.outcome.is_unavailable {
            let leader = self.healthy_leader().await?;
            set_slow(true)?;
            let mut writer = Writer::start(&self.cluster, &followers(leader), period, VALUE_BYTES).await?;
            let mut is_available = writer.succeeds(margin, self.deadline).await;
            let mut injected = Instant::now();
            if is_available && self.cluster.leader_now().await == Some(leader) {
                let at = Instant::now();
                self.inject(fault, leader).await?;
                injected = Instant::now();
                is_available = writer.succeeds(margin, self.deadline).await;
                self.outcome.pauses.push(pause(&writer.completed(), at));
            }
            self.outcome.is_unavailable = !is_available;
            if fault == LeaderFault::Hang {
                let writes = writer.finish().await;
                let failed = writes
                    .iter()
                    .filter(|write| write.sent >= injected && write.error.is_some());
                self.outcome.failures_while_hung += failed.count();
                self.outcome.record(writes);
                self.cluster.resume(leader)?;
            } else {
                draining.push(writer.finish());
            }
            ensure!(
                draining.len() < self.rounds as usize + 10,
                "leaders keep changing before their fault"
            );
            set_slow(false)?;
            if self.cluster.pid(leader).is_none() {
                self.cluster.restart(leader)?;
            }
        }
        for writes in draining {
            self.outcome.record(writes.await);
        }
        Ok(())
    }

    async fn inject(&mut self, fault: LeaderFault, leader: usize) -> Result<()> {
        match fault {
            LeaderFault::Kill => self.cluster.kill(leader),
            LeaderFault::Terminate => self.cluster.terminate(leader).await,
            LeaderFault::Restart => {
                self.cluster.terminate(leader).await?;
                self.cluster.restart(leader)
            }
            LeaderFault::Pause => {
                self.cluster.pause(leader)?;
                sleep(Duration::from_millis(800)).await;
                self.cluster.resume(leader)
            }
            LeaderFault::Hang => self.cluster.pause(leader),
        }
    }

    /// Waits until each server has served a write, so that all have caught up and are connected. Returns the leader.
    async fn healthy_leader(&self) -> Result<usize> {
        self.cluster.wait_until_whole().await?;
        for member in MEMBERS {
            let mut writer = Writer::start(&self.cluster, &[member], LONG_PERIOD, VALUE_BYTES).await?;
            ensure!(
                writer.succeeds(Duration::ZERO, PATIENCE).await,
                "member {member} serves no write"
            );
        }
        self.cluster.leader().await
    }

    async fn term(&self) -> Result<u64> {
        poll_until("a server to report its term", PATIENCE, || async {
            Ok(Some(self.cluster.term().await).filter(|term| *term > 0))
        })
        .await
    }
}

fn followers(leader: usize) -> [usize; 2] {
    [1, 2].map(|offset| (leader + offset) % MEMBERS.len())
}

/// Keeps all CPUs busy until the result is dropped.
fn saturate_cpus() -> Result<Arc<()>> {
    let guard = Arc::new(());
    for _ in 0..std::thread::available_parallelism()?.get() * BUSY_THREADS_PER_CPU {
        let guard = Arc::downgrade(&guard);
        std::thread::spawn(move || while guard.strong_count() > 0 {});
    }
    Ok(guard)
}
