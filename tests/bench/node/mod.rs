//! `./x bench node`: what the agent adds to the times of its container runtime, and what it needs itself.
//!
//! Each time is compared with that of plain calls to the same containerd in the same run.

mod containerd;
mod streams;

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::time::Instant;
use trireme_client::{Api, Client, TypedWatchItem};
use trireme_proto::{api::core::v1::Pod, json::decode_value};
use trireme_tests::harness::{Cluster, ClusterOptions, PATIENCE, Runtime, text};

use self::containerd::Containerd;
use super::{
    machine,
    report::{Figure, percentile},
};

const NODE: &str = "node-1";
const NAMESPACE: &str = "default";
/// The image of most pods.
const IMAGE: &str = "trireme.local/hello:1";
/// Time that the agent may add to the start of a pod.
const START_MARGIN: Duration = Duration::from_millis(150);
/// Time that many pods may take, as a multiple of containerd's own.
const CROWD_FACTOR: f64 = 1.3;
/// Number of pods on the node while the agent is at rest.
const PODS_AT_REST: usize = 30;
/// Memory of an agent with these pods, in megabytes.
const MEMORY_MAX_MB: f64 = 35.0;
/// Processor time of an agent with these pods, in percent of one core.
const PROCESSOR_MAX_PERCENT: f64 = 0.5;
/// Time until an agent is at rest after its last pod has started.
const SETTLE: Duration = Duration::from_secs(20);
/// Time in which the kernel and containerd free the namespaces and snapshots of removed pods.
const CLEAN_UP: Duration = Duration::from_secs(5);

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// Program to measure.
    pub trireme: PathBuf,
    /// Number of pods that start one after the other.
    pub starts: usize,
    /// Number of pods that start at once.
    pub crowd: usize,
    /// Time for which the agent is observed at rest.
    pub observed: Duration,
    /// Number of commands and of log lines.
    pub commands: usize,
    /// Size of the data that is sent to and from pods, in mebibytes.
    pub sent_mib: usize,
}

impl NodeOptions {
    /// Returns the sizes for docs/BENCHMARKS.md, or smaller ones for a minute or two.
    pub fn new(trireme: PathBuf, is_quick: bool) -> Self {
        let (starts, crowd, observed, commands, sent_mib) = if is_quick {
            (5, 20, Duration::from_secs(20), 10, 100)
        } else {
            (20, 50, Duration::from_secs(120), 100, 1024)
        };
        Self {
            trireme,
            starts,
            crowd,
            observed,
            commands,
            sent_mib,
        }
    }
}

/// Runs all measurements one after the other.
///
/// # Errors
/// Fails without root and containerd.
pub async fn run(options: &NodeOptions) -> Result<Vec<Figure>> {
    ensure!(
        nix::unistd::geteuid().is_root(),
        "containers need root; run this as root"
    );
    let cluster = Cluster::start(ClusterOptions {
        trireme: options.trireme.clone(),
        servers: 1,
        agents: 1,
        runtime: Runtime::Cri,
        ..ClusterOptions::default()
    })
    .await?;
    let measured = async {
        let bench = Bench {
            containerd: Containerd::of_node(&cluster, NODE).await?,
            client: cluster.client()?,
            cluster: &cluster,
        };
        bench.measure(options).await
    };
    cluster.with_logs(measured.await)
}

struct Bench<'a> {
    cluster: &'a Cluster,
    client: Client,
    containerd: Containerd,
}

impl Bench<'_> {
    async fn measure(&self, options: &NodeOptions) -> Result<Vec<Figure>> {
        // The first pod of a node waits for its network, and the first file of an image is read from the disk.
        self.run_pods("first", 1).await?;
        self.containerd.measure("first", 1).await?;
        tell(&format!("starting {} pods one after the other", options.starts));
        let mut figures = vec![self.single_starts(options.starts).await?];
        tell(&format!("starting {} pods at once", options.crowd));
        figures.push(self.crowd(options.crowd).await?);
        tell(&format!("observing the agent with {PODS_AT_REST} pods"));
        figures.extend(self.at_rest(options.observed).await?);
        figures.extend(streams::measure(self, options).await?);
        Ok(figures)
    }

    /// Creates pods, and measures the time until all of them run.
    async fn start_pods(&self, name: &str, count: usize) -> Result<Duration> {
        let api: Api<Pod> = Api::namespaced(&self.client, NAMESPACE);
        let pods = (0..count).map(|number| pod(&format!("{name}-{number}"), name));
        let pods: Vec<Pod> = pods.collect::<Result<_>>()?;
        let mut watch = api.watch(&format!("app={name}"), "", 0).patient();
        let mut running = BTreeSet::new();
        let began = Instant::now();
        let creates = pods.iter().map(|pod| api.create(pod));
        futures::future::try_join_all(creates).await?;
        let all_run = async {
            while running.len() < count {
                if let TypedWatchItem::Applied(pod, _) = watch.next().await?
                    && pod.status.is_some_and(|status| status.phase == "Running")
                {
                    running.insert(pod.metadata.unwrap_or_default().name);
                }
            }
            anyhow::Ok(began.elapsed())
        };
        tokio::time::timeout(PATIENCE, all_run)
            .await
            .with_context(|| format!("{count} pods did not start in time"))?
    }

    /// Starts pods, and removes them again.
    async fn run_pods(&self, name: &str, count: usize) -> Result<Duration> {
        let took = self.start_pods(name, count).await?;
        let selector = format!("app={name}");
        let deletion = [
            "delete",
            "pods",
            "-l",
            &selector,
            "--grace-period",
            "1",
            "--timeout",
            "90s",
        ];
        self.cluster.ok(&deletion).await?;
        Ok(took)
    }

    async fn single_starts(&self, count: usize) -> Result<Figure> {
        let (mut ours, mut plain) = (Vec::new(), Vec::new());
        for number in 0..count {
            plain.push(self.containerd.measure(&format!("single-{number}"), 1).await?);
            ours.push(self.run_pods(&format!("single-{number}"), 1).await?);
        }
        let (ours, plain) = (median(ours), median(plain));
        let name = format!(
            "from the create of a pod until it runs, median of {count} [containerd alone {}]",
            millis(plain)
        );
        Ok(Figure {
            name,
            value: millis(ours),
            target: format!("at most {}", millis(plain + START_MARGIN)),
            reached: Some(ours <= plain + START_MARGIN),
        })
    }

    async fn crowd(&self, count: usize) -> Result<Figure> {
        let plain = self.containerd.measure("crowd", count).await?;
        tokio::time::sleep(CLEAN_UP).await;
        let ours = self.run_pods("crowd", count).await?;
        let most = plain.mul_f64(CROWD_FACTOR);
        let name = format!(
            "{count} pods created at once until all run [containerd alone {:.1} s]",
            plain.as_secs_f64()
        );
        Ok(Figure::at_most(name, ours, most))
    }

    /// Measures the agent while its pods do nothing.
    async fn at_rest(&self, observed: Duration) -> Result<[Figure; 2]> {
        self.start_pods("rest", PODS_AT_REST).await?;
        tokio::time::sleep(SETTLE).await;
        let agent = i64::from(self.cluster.process_id(NODE)?);
        let (began, before) = (Instant::now(), machine::cpu_time(agent)?);
        tokio::time::sleep(observed).await;
        let used = machine::cpu_time(agent)?.saturating_sub(before);
        let percent = 100.0 * used.as_secs_f64() / began.elapsed().as_secs_f64();
        let megabytes = machine::resident_bytes(agent)? as f64 / 1e6;
        let private = machine::private_bytes(agent)? as f64 / 1e6;
        Ok([
            Figure {
                name: format!(
                    "resident memory of an agent with {PODS_AT_REST} pods [kubelet 100 MB, k3s agent 275 MB]"
                ),
                value: format!("{megabytes:.1} MB ({private:.1} MB without the pages of its program)"),
                target: format!("at most {MEMORY_MAX_MB} MB"),
                reached: Some(megabytes <= MEMORY_MAX_MB),
            },
            Figure {
                name: format!("processor time of an agent with {PODS_AT_REST} pods at rest [k3s agent 3 %]"),
                value: format!("{percent:.2} % of a core"),
                target: format!("at most {PROCESSOR_MAX_PERCENT} %"),
                reached: Some(percent <= PROCESSOR_MAX_PERCENT),
            },
        ])
    }

    /// Applies a pod and waits until it is ready. Returns it.
    async fn ready_pod(&self, manifest: &Value) -> Result<Value> {
        self.cluster.apply(&manifest.to_string()).await?;
        let name = format!("pod/{}", text(manifest, "/metadata/name"));
        let wait = ["wait", &name, "--for=condition=Ready", "--timeout", "90s"];
        self.cluster.ok(&wait).await?;
        self.cluster.json(&["get", &name]).await
    }
}

/// Returns a pod that does nothing.
fn pod(name: &str, app: &str) -> Result<Pod> {
    Ok(decode_value(&manifest(name, app, IMAGE, &["pause"]))?.value)
}

fn manifest(name: &str, app: &str, image: &str, arguments: &[&str]) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": {"app": app}},
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "main", "image": image, "args": arguments}],
        },
    })
}

fn median(mut values: Vec<Duration>) -> Duration {
    values.sort();
    percentile(&values, 50)
}

fn millis(value: Duration) -> String {
    format!("{:.0} ms", value.as_secs_f64() * 1e3)
}

fn tell(what: &str) {
    eprintln!("bench: {what}");
}
