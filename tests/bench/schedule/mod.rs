//! `./x bench schedule`: measures scheduler and controllers of three servers with hollow nodes.
//!
//! The servers, the hollow nodes and the clients share one machine, whose speed differs from hour to hour. So each rate is
//! compared with the rate at which the same clients only create pods in the same cluster.

pub mod hollow;
mod passes;
mod placements;
mod workloads;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use clap::ValueEnum;
use tokio::time::Instant;
use trireme_client::Api;
use trireme_proto::api::scheduling::v1::PriorityClass;
use trireme_tests::harness::{Cluster, ClusterOptions};

use self::{
    hollow::{HollowKind, HollowNodes},
    placements::{Placed, place},
    workloads::CAPACITY,
};
use crate::{
    api::{self, creates, resident, servers_cpu},
    basics::{Outages, kill_leaders},
    report::{Figure, percentile},
};

/// Number of zones of the hollow nodes.
const ZONES: usize = 10;
/// Groups of pods that must not share a node.
const GROUPS: usize = 10;
/// Nodes that can run a pod while the others do not report.
const LIVE_NODES: usize = 10;
/// Number of times that the leader is killed.
const KILLS: usize = 3;
/// Time in which a DaemonSet should have a pod on every node.
const EVERYWHERE: Duration = Duration::from_secs(5);
/// Idle time before resources are measured.
const SETTLE: Duration = Duration::from_secs(10);

/// Environment variable that keeps the servers' logs short.
const QUIET: (&str, &str) = ("TRIREME_LOG", "warn");

/// Part of the benchmark. Each has a cluster of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// Pods of several kinds in a cluster with room.
    Rates,
    /// Pods with an event for each binding.
    Events,
    /// Preemption in a full cluster.
    Preemption,
    /// Jobs whose pods fit on no node.
    Unschedulable,
    /// Many nodes that only send heartbeats.
    Heartbeats,
    /// The leader is killed with many pods loaded.
    Failover,
}

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct ScheduleOptions {
    /// Program to measure.
    pub trireme: PathBuf,
    /// Parts to run.
    pub parts: Vec<Part>,
    /// Number of nodes.
    pub nodes: usize,
    /// Number of pods of each load.
    pub pods: usize,
    /// Number of nodes that only send heartbeats.
    pub silent_nodes: usize,
    /// Number of pods that are loaded when the leader is killed.
    pub loaded_pods: usize,
    /// Duration for which resources are measured.
    pub observed: Duration,
}

impl ScheduleOptions {
    /// Returns the sizes for docs/BENCHMARKS.md.
    pub fn full(trireme: PathBuf) -> Self {
        Self {
            trireme,
            parts: Part::value_variants().to_vec(),
            nodes: 5_000,
            pods: 10_000,
            silent_nodes: 20_000,
            loaded_pods: 150_000,
            observed: Duration::from_secs(60),
        }
    }

    /// Returns smaller sizes, for a few minutes.
    pub fn quick(trireme: PathBuf) -> Self {
        Self {
            nodes: 500,
            pods: 2_000,
            silent_nodes: 2_000,
            loaded_pods: 10_000,
            observed: Duration::from_secs(15),
            ..Self::full(trireme)
        }
    }
}

/// Runs the chosen parts one after the other.
pub async fn run(options: &ScheduleOptions) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for part in &options.parts {
        figures.extend(match part {
            Part::Rates => rates(options).await?,
            Part::Events => events(options).await?,
            Part::Preemption => preemption(options).await?,
            Part::Unschedulable => unschedulable(options).await?,
            Part::Heartbeats => heartbeats(options).await?,
            Part::Failover => failover(options).await?,
        });
    }
    Ok(figures)
}

fn tell(what: &str) {
    eprintln!("bench: {what}");
}

/// Starts three empty servers with these environment variables.
async fn start(options: &ScheduleOptions, environment: &[(&str, &str)]) -> Result<Cluster> {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    let cluster = Cluster::start(ClusterOptions {
        trireme: options.trireme.clone(),
        agents: 0,
        flags: api::RANGES.map(str::to_owned).into(),
        environment: environment.iter().map(owned).collect(),
        ..ClusterOptions::default()
    })
    .await?;
    cluster.all_healthy().await?;
    Ok(cluster)
}

async fn start_nodes(cluster: &Cluster, count: usize) -> Result<HollowNodes> {
    tell(&format!("starting {count} hollow nodes"));
    let kind = HollowKind {
        prefix: "hollow",
        capacity: CAPACITY,
        zones: ZONES,
    };
    HollowNodes::start(cluster, count, kind).await
}

/// The rate at which the clients only create pods.
struct Creates {
    rate: f64,
}

impl Creates {
    async fn measure(cluster: &Cluster, pods: usize) -> Result<Self> {
        tell("creating pods that the scheduler ignores");
        let ignored = workloads::ignored();
        let created = creates::create_each(cluster, creates::ApiProtocol::Grpc, pods, move |number| {
            let mut pod = ignored.clone();
            pod.metadata.get_or_insert_default().name = format!("ignored-{number}");
            Ok(pod)
        });
        Ok(Self {
            rate: created.await?.rate(),
        })
    }

    /// Returns a rate compared with this one. It should be at least `percent` of it.
    fn compare(&self, name: String, placed: &Placed, percent: u32) -> Figure {
        let share = 100.0 * placed.rate() / self.rate;
        Figure {
            name,
            value: format!(
                "{:.0}/s, {share:.0} % of creates alone, CPU time {:.0} µs each",
                placed.rate(),
                placed.cpu.as_secs_f64() * 1e6 / placed.count as f64
            ),
            target: format!("at least {percent} %"),
            reached: Some(share >= f64::from(percent)),
        }
    }

    fn figure(&self, pods: usize) -> Figure {
        Figure::plain(format!("{pods} pods only created"), format!("{:.0}/s", self.rate))
    }
}

async fn rates(options: &ScheduleOptions) -> Result<Vec<Figure>> {
    let ScheduleOptions { nodes, pods, .. } = *options;
    let cluster = start(options, &[QUIET]).await?;
    let hollow = start_nodes(&cluster, nodes).await?;
    let creates = Creates::measure(&cluster, pods).await?;
    let mut figures = vec![creates.figure(pods)];
    let cpu_before = hollow.cpu()?;
    tell("placing plain pods");
    let plain = place(&cluster, "plain", (pods, pods), vec![workloads::plain()]).await?;
    let name = format!("{pods} plain pods created and bound on {nodes} nodes [30 %, 233/s]");
    figures.push(creates.compare(name, &plain, 60));
    figures.push(Figure::millis(
        format!(
            "time from the request for a plain pod to its binding, p99 (p50 {} ms) [13.2 s]",
            plain.latencies.percentile(50.0).as_millis()
        ),
        plain.latencies.percentile(99.0),
        250,
    ));
    let hollow_cpu = hollow.cpu()?.saturating_sub(cpu_before);
    tell("placing pods of Jobs");
    let jobs = place(&cluster, "job", (pods, pods), vec![workloads::job(true)]).await?;
    figures.push(creates.compare(format!("{pods} pods of {pods} Jobs"), &jobs, 25));
    tell("placing pods of a DaemonSet");
    let daemons = place(&cluster, "daemon", (1, nodes), vec![workloads::daemon_set()]).await?;
    figures.push(creates.compare(format!("{nodes} pods of a DaemonSet"), &daemons, 25));
    let name = format!("time until a DaemonSet has a pod on each of {nodes} nodes");
    figures.push(Figure::at_most(name, daemons.elapsed, EVERYWHERE));
    tell("placing pods that are spread over zones");
    let spread = place(&cluster, "spread", (pods, pods), vec![workloads::spread()]).await?;
    figures.push(creates.compare(format!("{pods} pods spread over {ZONES} zones"), &spread, 25));
    tell("placing pods that avoid each other");
    let count = pods.min(nodes * GROUPS);
    let apart = place(&cluster, "apart", (count, count), workloads::apart(GROUPS)).await?;
    let name = format!("{count} pods in {GROUPS} groups with anti-affinity between hosts");
    figures.push(creates.compare(name, &apart, 25));
    figures.push(Figure::plain(
        format!("resident memory of {nodes} hollow nodes; their CPU time for each plain pod"),
        format!(
            "{} MB; {:.0} µs",
            hollow.resident_bytes()? / 1_000_000,
            hollow_cpu.as_secs_f64() * 1e6 / pods as f64
        ),
    ));
    Ok(figures)
}

async fn events(options: &ScheduleOptions) -> Result<Vec<Figure>> {
    let pods = options.pods;
    let cluster = start(options, &[QUIET, ("TRIREME_EVENT_QPS", "1000000")]).await?;
    let _hollow = start_nodes(&cluster, options.nodes).await?;
    let creates = Creates::measure(&cluster, pods).await?;
    tell("placing plain pods, with an event for each");
    let began = Instant::now();
    let mut placed = place(&cluster, "plain", (pods, pods), vec![workloads::plain()]).await?;
    placements::wait_for_events(&cluster, pods).await?;
    placed.elapsed = began.elapsed();
    let name = format!("{pods} plain pods created and bound, with an event for each binding");
    Ok(vec![creates.compare(name, &placed, 45)])
}

async fn preemption(options: &ScheduleOptions) -> Result<Vec<Figure>> {
    let nodes = options.nodes;
    let cluster = start(options, &[QUIET]).await?;
    let _hollow = start_nodes(&cluster, nodes).await?;
    let creates = Creates::measure(&cluster, options.pods).await?;
    tell("filling the cluster");
    Api::<PriorityClass>::all(&cluster.client()?)
        .create(&workloads::high_priority())
        .await?;
    place(&cluster, "low", (nodes, nodes), vec![workloads::large(false)]).await?;
    tell("displacing pods");
    let count = nodes / 5;
    let displacing = place(&cluster, "high", (count, count), vec![workloads::large(true)]).await?;
    let name = format!("{count} pods that each displace another on {nodes} full nodes");
    Ok(vec![creates.compare(name, &displacing, 10)])
}

async fn unschedulable(options: &ScheduleOptions) -> Result<Vec<Figure>> {
    let pods = options.pods;
    let cluster = start(options, &[("TRIREME_LOG", "warn,trireme::leader=debug")]).await?;
    let _hollow = start_nodes(&cluster, options.nodes).await?;
    tell("creating Jobs whose pods fit on no node");
    place(&cluster, "impossible", (pods, 0), vec![workloads::job(false)]).await?;
    passes::wait_for_refusals(&cluster, pods).await?;
    tokio::time::sleep(SETTLE).await;
    let before = resident(&cluster).await?;
    let start_of_log = passes::of_all_servers(&cluster).await?.len();
    tell("watching the scheduler");
    let (began, mut round, mut latencies) = (Instant::now(), 0, Vec::new());
    // Each new pod starts a pass, and each deleted one may help those that wait.
    while began.elapsed() < options.observed {
        let prefix = format!("plain-{round}");
        let placed = place(&cluster, &prefix, (10, 10), vec![workloads::plain()]).await?;
        latencies.push(placed.latencies.max());
        cluster
            .ok(&["delete", "pods", "-l", "app=plain", "--wait=false"])
            .await?;
        round += 1;
    }
    let after = resident(&cluster).await?;
    let growth = after
        .iter()
        .zip(&before)
        .map(|(after, before)| after.saturating_sub(*before));
    let growth = growth.max().unwrap_or(0) / 1_000_000;
    let mut decisions = passes::of_all_servers(&cluster).await?.split_off(start_of_log);
    decisions.sort();
    latencies.sort();
    Ok(vec![
        Figure::millis(
            format!(
                "longest of {} scheduler passes with {pods} unschedulable Jobs",
                decisions.len()
            ),
            percentile(&decisions, 100),
            50,
        ),
        Figure::plain(
            "time until another pod is bound meanwhile, longest",
            format!("{} ms", percentile(&latencies, 100).as_millis()),
        ),
        Figure {
            name: format!(
                "growth of a server's memory in {} s of this",
                options.observed.as_secs()
            ),
            value: format!("{growth} MB (of {} MB)", before.iter().max().unwrap_or(&0) / 1_000_000),
            target: "at most 20 MB".to_owned(),
            reached: Some(growth <= 20),
        },
    ])
}

async fn heartbeats(options: &ScheduleOptions) -> Result<Vec<Figure>> {
    let cluster = start(options, &[QUIET]).await?;
    let hollow = start_nodes(&cluster, options.silent_nodes).await?;
    tokio::time::sleep(SETTLE).await;
    tell("measuring heartbeats");
    let revision = api::revision(&cluster).await?;
    let (servers, nodes) = (servers_cpu(&cluster).await?, hollow.cpu()?);
    let began = Instant::now();
    tokio::time::sleep(options.observed).await;
    let elapsed = began.elapsed().as_secs_f64();
    let cores = |after: Duration, before: Duration| after.saturating_sub(before).as_secs_f64() / elapsed;
    let (servers, nodes) = (
        cores(servers_cpu(&cluster).await?, servers),
        cores(hollow.cpu()?, nodes),
    );
    let writes = api::revision(&cluster).await? - revision;
    Ok(vec![
        Figure {
            name: format!(
                "CPU of all servers for the heartbeats of {} nodes, each every 5 s",
                options.silent_nodes
            ),
            value: format!("{servers:.2} cores (the nodes {nodes:.2})"),
            target: "at most 0.5 cores".to_owned(),
            reached: Some(servers <= 0.5),
        },
        Figure {
            name: format!("writes in {elapsed:.0} s of this"),
            value: writes.to_string(),
            target: "none".to_owned(),
            reached: Some(writes == 0),
        },
    ])
}

async fn failover(options: &ScheduleOptions) -> Result<Vec<Figure>> {
    let cluster = start(options, &[QUIET]).await?;
    let _hollow = start_nodes(&cluster, LIVE_NODES).await?;
    tell("loading pods");
    api::fill(&cluster, options.nodes, options.loaded_pods).await?;
    tell("killing the leader");
    let Outages { placements, .. } = kill_leaders(&cluster, KILLS).await?;
    let worst = *placements.last().context("the leader was killed")?;
    let name = format!(
        "leader killed with {} pods: time until a new pod is bound, longest of {KILLS}",
        options.loaded_pods
    );
    Ok(vec![Figure::at_most(name, worst, Duration::from_millis(1_500))])
}
