//! `./x bench failover`: Trireme and etcd under the same faults, both with default settings.

mod scenario;
mod writer;

use std::{fmt::Write as _, path::PathBuf, time::Duration};

use anyhow::Result;
use futures::future::join_all;
pub use scenario::{LeaderFault, Outcome, Scenario};
use trireme_tests::harness::{
    Cluster, ClusterOptions,
    etcd::{EtcdOptions, Peer},
};

use crate::{basics::kill_leaders, report::percentile};

/// Time without an acknowledged write after which a cluster counts as unavailable.
const DEADLINE: Duration = Duration::from_secs(30);
const KILL_GOAL: Goal = Goal::Percentiles(150, 300);

/// A row of the table, or a few that differ in one parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Row {
    /// Every fsync takes 120 to 200 ms; the leader is killed, restarted or paused.
    Fsync,
    /// The same with 1 s.
    #[value(name = "fsync-1s")]
    FsyncSecond,
    /// Round trips of 100, 200 and 400 ms between servers.
    Rtt,
    /// A round trip of 400 ms; the leader is killed.
    RttKill,
    /// All disks stall for 1 s.
    Stall,
    /// The leader gets SIGTERM.
    Sigterm,
    /// The leader gets SIGKILL.
    Sigkill,
    /// The same, until the next pod binding.
    Binding,
    /// The leader gets SIGSTOP.
    Sigstop,
    /// A follower's large packets are dropped.
    LargePackets,
    /// All CPUs are saturated for ten minutes.
    Saturation,
}

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct FailoverOptions {
    /// Binary to measure.
    pub trireme: PathBuf,
    /// Rows to measure.
    pub rows: Vec<Row>,
    /// Systems to measure.
    pub peers: Vec<Peer>,
    /// Fewer rounds.
    pub quick: bool,
    /// Also print Trireme's error messages and the ends of its logs.
    pub logs: bool,
}

/// One line of the table.
struct Case {
    name: String,
    scenario: Scenario,
    rounds: u32,
    goal: Goal,
}

/// Goal for Trireme. Times are in milliseconds.
#[derive(Debug, Clone, Copy)]
enum Goal {
    PauseLikeEtcd,
    ElectionsLikeEtcd,
    Undisturbed,
    NoFailure,
    Handover(u64),
    Percentiles(u64, u64),
    Response(u64),
}

impl Row {
    fn cases(self, quick: bool) -> Vec<Case> {
        let case = |name: &str, scenario, (few, many), goal| {
            let rounds: u32 = if quick { few } else { many };
            Case {
                name: name.replace('#', &rounds.to_string()),
                scenario,
                rounds,
                goal,
            }
        };
        let slow_disks = |latency: &str, min_ms, max_ms, rounds| {
            let faults = [
                (LeaderFault::Kill, "killed"),
                (LeaderFault::Restart, "restarted"),
                (LeaderFault::Pause, "paused for 0.8 s"),
            ];
            Vec::from(faults.map(|(fault, verb)| {
                let name = format!("fsync takes {latency}, leader {verb}");
                case(
                    &name,
                    Scenario::SlowDisks(min_ms..=max_ms, fault),
                    rounds,
                    Goal::PauseLikeEtcd,
                )
            }))
        };
        let leader = |name, fault, rounds, goal| vec![case(name, Scenario::Leader(fault), rounds, goal)];
        match self {
            Self::Fsync => slow_disks("120 to 200 ms", 120, 200, (1, 5)),
            Self::FsyncSecond => slow_disks("1 s", 1_000, 1_000, (1, 3)),
            Self::Rtt => Vec::from([100, 200, 400].map(|millis| {
                let name = format!("{millis} ms round trip for # s");
                case(&name, Scenario::RoundTrip(millis), (8, 20), Goal::Undisturbed)
            })),
            Self::RttKill => {
                let scenario = Scenario::SlowLinks(400, LeaderFault::Kill);
                vec![case(
                    "400 ms round trip, leader killed",
                    scenario,
                    (1, 3),
                    Goal::PauseLikeEtcd,
                )]
            }
            Self::Stall => vec![case(
                "all disks stall for 1 s, # times",
                Scenario::Stall,
                (2, 5),
                Goal::Undisturbed,
            )],
            Self::Sigterm => leader(
                "leader gets SIGTERM",
                LeaderFault::Terminate,
                (3, 9),
                Goal::Handover(50),
            ),
            Self::Sigkill => leader("leader gets SIGKILL", LeaderFault::Kill, (5, 30), KILL_GOAL),
            Self::Binding => leader(
                "leader gets SIGKILL: next pod binding",
                LeaderFault::Kill,
                (5, 30),
                KILL_GOAL,
            ),
            Self::Sigstop => leader("leader gets SIGSTOP", LeaderFault::Hang, (1, 3), Goal::Response(1_000)),
            Self::LargePackets => {
                let name = "a follower's large packets are dropped for # s";
                vec![case(name, Scenario::LargePackets, (14, 14), Goal::NoFailure)]
            }
            Self::Saturation => {
                let name = "all CPUs are saturated for # s";
                vec![case(name, Scenario::Saturation, (20, 600), Goal::ElectionsLikeEtcd)]
            }
        }
    }
}

impl Goal {
    /// Returns the goal's text and whether it is met; `None` if that depends on a missing result of etcd.
    fn evaluate(self, ours: &Outcome, etcd: Option<&Outcome>) -> (String, Option<bool>) {
        let pause_within = |percent, millis| percentile(&ours.pauses, percent) <= Duration::from_millis(millis);
        let none_failed = ours.failures.is_empty();
        let (text, is_met) = match self {
            Self::PauseLikeEtcd => (
                "median no longer than etcd's".to_owned(),
                etcd.map(|etcd| etcd.is_unavailable || percentile(&ours.pauses, 50) <= percentile(&etcd.pauses, 50)),
            ),
            Self::ElectionsLikeEtcd => (
                "no more elections than etcd".to_owned(),
                etcd.map(|etcd| ours.elections <= etcd.elections),
            ),
            Self::Undisturbed => (
                "no election, no failed write".to_owned(),
                Some(ours.elections == 0 && none_failed),
            ),
            Self::NoFailure => ("no failed write".to_owned(), Some(none_failed)),
            Self::Handover(millis) => (
                format!("no failed write, each pause below {millis} ms"),
                Some(none_failed && pause_within(100, millis)),
            ),
            Self::Percentiles(median, p99) => (
                format!("median {median} ms, p99 {p99} ms"),
                Some(pause_within(50, median) && pause_within(99, p99)),
            ),
            Self::Response(millis) => (
                format!("pause and slowest write {millis} ms"),
                Some(pause_within(100, millis) && ours.slowest <= Duration::from_millis(millis)),
            ),
        };
        (text, if ours.is_unavailable { Some(false) } else { is_met })
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let millis = |sorted, percent| percentile(sorted, percent).as_millis();
        if self.is_unavailable {
            write!(f, "**unavailable**")?;
        } else if self.pauses.is_empty() {
            write!(f, "median latency {} ms", millis(&self.latencies, 50))?;
        } else {
            let (median, p99) = (millis(&self.pauses, 50), millis(&self.pauses, 99));
            write!(f, "pause: median {median} ms, p99 {p99} ms (n={})", self.pauses.len())?;
        }
        let failed: usize = self.failures.values().sum();
        let total = failed + self.latencies.len();
        if total > 0 {
            let (slowest, elections) = (self.slowest.as_millis(), self.elections);
            write!(
                f,
                "; {failed} of {total} writes failed, slowest {slowest} ms; elections: {elections}"
            )?;
        }
        Ok(())
    }
}

/// Runs the benchmark. Returns a Markdown table, and the errors of the cases that could not be measured.
pub async fn run(options: &FailoverOptions) -> (String, Vec<String>) {
    let mut table = String::from("| Fault | Trireme | etcd | Goal | Met |\n|---|---|---|---|---|\n");
    let mut errors = Vec::new();
    for row in &options.rows {
        let cases = row.cases(options.quick);
        let results = join_all(cases.iter().map(|case| compare(options, *row, case))).await;
        for (case, results) in cases.iter().zip(results) {
            let [ours, etcd] = results.map(|result| {
                result.unwrap_or_else(|error| {
                    errors.push(format!("{}: {error:#}", case.name));
                    None
                })
            });
            let (goal, is_met) = ours
                .as_ref()
                .map(|ours| case.goal.evaluate(ours, etcd.as_ref()))
                .unwrap_or_default();
            let cell = |outcome: &Option<Outcome>| outcome.as_ref().map(Outcome::to_string).unwrap_or_default();
            let met = is_met.map_or("", |is_met| if is_met { "yes" } else { "**no**" });
            let line = format!("| {} | {} | {} | {goal} | {met} |", case.name, cell(&ours), cell(&etcd));
            eprintln!("bench: {line}");
            if let Some(ours) = ours.filter(|_| options.logs) {
                eprintln!(
                    "pauses: {:?}\nfailures: {:#?}\n{}",
                    ours.pauses, ours.failures, ours.logs
                );
            }
            let _ = writeln!(table, "{line}");
        }
    }
    (table, errors)
}

/// Measures Trireme and etcd: in turn where milliseconds count, else side by side.
async fn compare(options: &FailoverOptions, row: Row, case: &Case) -> [Result<Option<Outcome>>; 2] {
    let [ours, etcd] = [Peer::Trireme, Peer::Etcd].map(|peer| measure(options, row, case, peer));
    if matches!(row, Row::Sigterm | Row::Sigkill) {
        [ours.await, etcd.await]
    } else {
        tokio::join!(ours, etcd).into()
    }
}

async fn measure(options: &FailoverOptions, row: Row, case: &Case, peer: Peer) -> Result<Option<Outcome>> {
    if !options.peers.contains(&peer) || (row, peer) == (Row::Binding, Peer::Etcd) {
        return Ok(None);
    }
    let trireme = options.trireme.clone();
    if row == Row::Binding {
        let cluster = Cluster::start(ClusterOptions {
            trireme,
            ..ClusterOptions::default()
        })
        .await?;
        return Ok(Some(Outcome {
            pauses: kill_leaders(&cluster, case.rounds as usize).await?.placements,
            logs: cluster.logs_tail(),
            ..Outcome::default()
        }));
    }
    let members = EtcdOptions {
        trireme,
        ..EtcdOptions::new(peer)
    };
    case.scenario
        .clone()
        .run(members, case.rounds, DEADLINE)
        .await
        .map(Some)
}
