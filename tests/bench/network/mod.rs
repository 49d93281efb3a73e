//! `./x bench network`: time from a change in the API to the packet filters of all nodes, and what the agents need for it.
//!
//! Services have endpoints that this program writes; only the pods that are killed are real.

mod filter;
mod names;

use std::{net::Ipv4Addr, ops::Range, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use nix::{sys::signal::Signal, unistd::Pid};
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::Instant};
use trireme_client::{Api, Client, TypedWatchItem};
use trireme_proto::{
    api::{
        core::v1::{Node, Service},
        discovery::v1::EndpointSlice,
    },
    json::decode_value,
    v1::PatchType,
};
use trireme_tests::harness::{ClusterOptions, PATIENCE, Site, condition, text, wait_until};

use self::filter::{Change, FilterWatch};
use super::{
    machine,
    report::{Figure, percentile},
};

const NAMESPACE: &str = "default";
/// Begins the name of the table with the services.
const TABLE: &[u8] = b"trireme-services-";
/// Number of nodes.
const NODES: usize = 3;
/// Services and policies for the measurement of memory.
const FEW_SERVICES: usize = 1_000;
const POLICIES: usize = 100;
/// Pods whose process is killed.
const VICTIMS: usize = 12;
/// Port of every endpoint.
const PORT: u16 = 8080;
/// Concurrent writers.
const WRITERS: usize = 64;
/// Idle time before memory is measured.
const SETTLE: Duration = Duration::from_secs(10);
/// Times that each name is asked for.
const ROUNDS_OF_NAMES: usize = 3;

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct NetworkOptions {
    /// Program to measure.
    pub trireme: PathBuf,
    /// Number of services while the time of changes is measured.
    pub services: usize,
    /// Number of services in the end.
    pub services_max: usize,
    /// Number of measured changes.
    pub changes: usize,
    /// Idle time before memory is measured.
    pub settle: Duration,
}

impl NetworkOptions {
    /// Returns the sizes for docs/BENCHMARKS.md, or smaller ones for a minute or two.
    pub fn new(trireme: PathBuf, is_quick: bool) -> Self {
        let (services, services_max, changes) = if is_quick {
            (1_000, 4_000, 100)
        } else {
            (10_000, 44_000, 300)
        };
        Self {
            trireme,
            services,
            services_max,
            changes,
            settle: SETTLE,
        }
    }
}

/// Starts a cluster, and runs all measurements one after the other.
pub async fn run(options: &NetworkOptions) -> Result<Vec<Figure>> {
    ensure!(
        nix::unistd::geteuid().is_root(),
        "nodes with a network of their own need root; run this as root"
    );
    let mut site = Site::start(ClusterOptions {
        trireme: options.trireme.clone(),
        agents: NODES,
        ..ClusterOptions::default()
    })
    .await?;
    let figures = measure(&mut site, options).await;
    site.cluster.with_logs(figures)
}

/// Runs all measurements with `NODES` nodes. The last one is lost in the end.
pub async fn measure(site: &mut Site, options: &NetworkOptions) -> Result<Vec<Figure>> {
    ensure!(site.machines.len() == NODES, "this takes {NODES} nodes");
    let filters = site
        .machines
        .iter()
        .map(|machine| FilterWatch::start(&machine.namespace));
    let mut bench = Bench {
        filters: filters.collect::<Result<_>>()?,
        client: site.cluster.client()?,
        site,
        created: 0,
        changed: 0,
    };
    bench.measure(options).await
}

struct Bench<'s> {
    filters: Vec<FilterWatch>,
    client: Client,
    site: &'s mut Site,
    /// Number of services.
    created: usize,
    /// Number of changed endpoints.
    changed: u32,
}

impl Bench<'_> {
    async fn measure(&mut self, options: &NetworkOptions) -> Result<Vec<Figure>> {
        tell("killing pods");
        let mut figures = self.killed_pods().await?;
        tell("measuring memory");
        figures.extend(self.memory(options.settle).await?);
        for (count, has_target) in [(options.services, true), (options.services_max, false)] {
            tell(&format!("changing endpoints of {count} services"));
            self.create(count).await?;
            figures.extend(self.changes(options.changes, has_target).await?);
        }
        tell("starting an agent");
        figures.push(self.full_sync().await?);
        tell("losing a node");
        figures.push(self.lost_node().await?);
        Ok(figures)
    }

    /// Calls `act`, and returns the time until every node's kernel has the change.
    async fn time<T>(
        &self,
        change: Change,
        endpoint: Ipv4Addr,
        act: impl Future<Output = Result<T>>,
    ) -> Result<Duration> {
        let content = [&endpoint.octets()[..], &PORT.to_be_bytes()].concat();
        let seen: Vec<_> = self
            .filters
            .iter()
            .map(|filter| filter.expect(change, &content))
            .collect();
        let began = Instant::now();
        act.await?;
        let times = futures::future::try_join_all(seen).await?;
        Ok(times
            .into_iter()
            .max()
            .context("there are nodes")?
            .duration_since(began))
    }

    /// Brings the number of services to `count` at least, and waits until every node has them.
    async fn create(&mut self, count: usize) -> Result<()> {
        create_services(&self.client, self.created..count).await?;
        self.created = self.created.max(count);
        // Once the last change of all is there, so is everything before it.
        self.change_endpoint().await.map(drop)
    }

    /// Replaces the second endpoint of a service. Returns the time until it is in the kernel of every node.
    async fn change_endpoint(&mut self) -> Result<Duration> {
        /// Spreads the changes over the services.
        const STEP: usize = 7_919;
        self.changed += 1;
        let name = name(self.changed as usize * STEP % self.created);
        let new = Ipv4Addr::from_bits(Ipv4Addr::new(10, 254, 0, 0).to_bits() + self.changed);
        let patch = json!([{"op": "replace", "path": "/endpoints/1/addresses/0", "value": new}]).to_string();
        let slices: Api<EndpointSlice> = Api::namespaced(&self.client, NAMESPACE);
        let patched = async { Ok(slices.patch(&name, PatchType::Json, patch.as_bytes()).await?) };
        self.time(Change::ElementAdded, new, patched).await
    }

    async fn changes(&mut self, count: usize, has_target: bool) -> Result<Vec<Figure>> {
        let agent = self.site.machines[0].agent()?;
        let before = machine::cpu_time(agent)?;
        let mut times = Vec::with_capacity(count);
        for _ in 0..count {
            times.push(self.change_endpoint().await?);
        }
        let cpu = (machine::cpu_time(agent)? - before) / u32::try_from(count)?;
        times.sort();
        let what = format!(
            "one endpoint of {} services changed: in the kernel of every node",
            self.created
        );
        let (median, slowest) = (percentile(&times, 50), percentile(&times, 99));
        let mut figures = if has_target {
            vec![
                Figure::millis(format!("{what}, p50 [Kubernetes, 100 nodes: 1.5 s]"), median, 50),
                Figure::millis(format!("{what}, p99 [6.8 s]"), slowest, 200),
            ]
        } else {
            let spread = format!("p50 {} ms, p99 {} ms", median.as_millis(), slowest.as_millis());
            vec![Figure::plain(what, spread)]
        };
        let what = format!(
            "processor time of an agent for such a change with {} services",
            self.created
        );
        figures.push(Figure::millis(what, cpu, 5));
        Ok(figures)
    }

    /// Memory that services, their names and policies take in an agent and its DNS daemon, and the time of DNS queries.
    async fn memory(&mut self, settle: Duration) -> Result<Vec<Figure>> {
        let agent = self.site.machines[0].agent()?;
        tokio::time::sleep(settle).await;
        let daemons = self.site.machines[0].dns_daemons()?;
        let resident_bytes = || -> Result<u64> {
            let processes = daemons.iter().copied().map(i64::from).chain([agent]);
            processes.map(machine::resident_bytes).sum()
        };
        let before = resident_bytes()?;
        let policy = |number: usize| {
            json!({
                "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
                "metadata": {"name": format!("policy-{number}"), "namespace": NAMESPACE},
                "spec": {
                    "podSelector": {"matchLabels": {"app": "victim"}},
                    "ingress": [{"from": [{"podSelector": {"matchLabels": {"caller": number.to_string()}}}], "ports": [{"port": PORT}]}],
                },
            })
        };
        self.apply((0..POLICIES).map(policy).collect()).await?;
        self.create(FEW_SERVICES).await?;
        let asked = (0..ROUNDS_OF_NAMES * FEW_SERVICES).map(|number| name(number % FEW_SERVICES));
        let dns = self
            .site
            .cluster
            .json(&["get", "service/kube-dns", "-n", "kube-system"])
            .await?;
        let server: Ipv4Addr = text(&dns, "/spec/clusterIP").parse()?;
        let mut times = names::ask(&self.site.machines[0].namespace, server, asked.collect()).await?;
        times.sort();
        tokio::time::sleep(settle).await;
        let added = resident_bytes()?.saturating_sub(before);
        let memory = Figure {
            name: format!("memory that {FEW_SERVICES} services, their names and {POLICIES} policies add to an agent"),
            value: format!("{:.1} MB", added as f64 / 1e6),
            target: "at most 15 MB".to_owned(),
            reached: Some(added <= 15_000_000),
        };
        let (median, slowest) = (percentile(&times, 50), percentile(&times, 99));
        let spread = format!("p50 {} µs, p99 {} µs", median.as_micros(), slowest.as_micros());
        Ok(vec![
            memory,
            Figure::plain("DNS query for a service on its node", spread),
        ])
    }

    async fn apply(&self, items: Vec<Value>) -> Result<()> {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
        self.site.cluster.apply(&list.to_string()).await.map(drop)
    }

    /// Kills the process of pods that have a service each, and waits until no node sends packets there.
    async fn killed_pods(&mut self) -> Result<Vec<Figure>> {
        let pods = (0..VICTIMS).map(|number| {
            let node = &self.site.machines[number % NODES].name;
            // Without a probe, the next container can be ready before any node has heard of the end.
            let probe = json!({"tcpSocket": {"port": PORT}, "initialDelaySeconds": 1, "periodSeconds": 1});
            let container = json!({"name": "main", "image": "trireme.local/hello:1", "imagePullPolicy": "IfNotPresent",
                "readinessProbe": probe});
            json!({"apiVersion": "v1", "kind": "Pod",
                "metadata": {"name": victim(number), "namespace": NAMESPACE, "labels": {"app": "victim", "number": number.to_string()}},
                "spec": {"nodeName": node, "containers": [container]}})
        });
        let services = (0..VICTIMS).map(|number| {
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": victim(number), "namespace": NAMESPACE},
                "spec": {"selector": {"number": number.to_string()}, "ports": [{"port": 80, "targetPort": PORT}]}})
        });
        self.apply(pods.chain(services).collect()).await?;
        let has_its_pod = |slice: &Value| {
            let service = text(slice, "/metadata/labels/kubernetes.io~1service-name");
            service.starts_with("victim-") && slice["endpoints"][0]["conditions"]["ready"] == true
        };
        wait_until("the services to find the pods", PATIENCE, || async {
            let slices = self.site.cluster.items(&["endpointslices"]).await?;
            Ok(slices.iter().filter(|slice| has_its_pod(slice)).count() >= VICTIMS)
        })
        .await?;
        // Afterwards every node has the endpoints. One that it never had is not removed, either.
        self.create(1).await?;
        let mut times = Vec::new();
        for pod in self.ready_pods().await? {
            let process = process_of(text(&pod, "/metadata/name"))?;
            let kill = async { Ok(nix::sys::signal::kill(process, Signal::SIGKILL)?) };
            times.push(self.time(Change::ElementRemoved, address_of(&pod)?, kill).await?);
        }
        times.sort();
        let what = "the process of a pod killed: no node sends packets there";
        Ok(vec![
            Figure::millis(format!("{what}, p50 of {VICTIMS}"), percentile(&times, 50), 100),
            Figure::millis(format!("{what}, slowest"), percentile(&times, 100), 100),
        ])
    }

    /// Waits until all pods are ready. Returns them.
    async fn ready_pods(&self) -> Result<Vec<Value>> {
        let pods = || self.site.cluster.items(&["pods", "-l", "app=victim"]);
        wait_until("the pods to be ready", PATIENCE, || async {
            Ok(pods()
                .await?
                .iter()
                .filter(|pod| condition(pod, "Ready") == "True")
                .count()
                == VICTIMS)
        })
        .await?;
        pods().await
    }

    /// Time from the start of an agent until all services are in the kernel.
    async fn full_sync(&mut self) -> Result<Figure> {
        self.site.machines[0].kill_agent()?;
        let written = self.filters[0].expect(Change::TableAdded, TABLE);
        let started = Instant::now();
        self.site.start_agent(0)?;
        let synced = written.await?.duration_since(started);
        let services = self.created;
        let what = format!(
            "an agent starts: {services} services are in the kernel [kube-proxy, 44,125 services: 16 min 44 s]"
        );
        Ok(Figure::at_most(what, synced, Duration::from_secs(5)))
    }

    /// Time from a node being declared dead until the others send no packets to its pods.
    async fn lost_node(&mut self) -> Result<Figure> {
        let pods = self.ready_pods().await?;
        self.filters.truncate(NODES - 1);
        let lost = &mut self.site.machines[NODES - 1];
        let name = lost.name.clone();
        lost.kill_agent()?;
        let pod = pods.iter().find(|pod| text(pod, "/spec/nodeName") == name);
        let nodes: Api<Node> = Api::all(&self.client);
        let mut watch = nodes.watch("", &format!("metadata.name={name}"), 0).patient();
        let mut declared = Instant::now();
        let is_declared = async {
            loop {
                if let TypedWatchItem::Applied(node, _) = watch.next().await?
                    && !is_ready(&node)
                {
                    declared = Instant::now();
                    return Ok(());
                }
            }
        };
        let began = Instant::now();
        let address = address_of(pod.context("every node has a pod")?)?;
        let gone = began + self.time(Change::ElementRemoved, address, is_declared).await?;
        Ok(Figure::millis(
            "a node is declared dead: the others send no packets to its pods",
            gone.saturating_duration_since(declared),
            1_000,
        ))
    }
}

fn tell(what: &str) {
    eprintln!("bench: {what}");
}

fn is_ready(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| condition.r#type == "Ready" && condition.status == "True")
}

fn address_of(pod: &Value) -> Result<Ipv4Addr> {
    text(pod, "/status/podIP").parse().context("a ready pod has an address")
}

fn victim(number: usize) -> String {
    format!("victim-{number}")
}

/// Finds the first process of a pod's container, which has the pod's name in its environment.
fn process_of(pod: &str) -> Result<Pid> {
    let wanted = format!("HOSTNAME={pod}");
    for entry in std::fs::read_dir("/proc")?.flatten() {
        let Ok(process) = entry.file_name().to_string_lossy().parse::<i32>() else {
            continue;
        };
        let read = |file| std::fs::read(entry.path().join(file)).unwrap_or_default();
        let environment = read("environ");
        let mut words = environment.split(|byte| *byte == 0);
        if read("comm") == b"hello\n" && words.any(|word| word == wanted.as_bytes()) {
            return Ok(Pid::from_raw(process));
        }
    }
    anyhow::bail!("pod {pod} has no process")
}

/// Name of a service and of its slice.
fn name(number: usize) -> String {
    format!("bench-{number}")
}

/// Creates the services of these numbers, with two endpoints each.
async fn create_services(client: &Client, numbers: Range<usize>) -> Result<()> {
    let numbers = Arc::new(std::sync::Mutex::new(numbers));
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS {
        let (client, numbers) = (client.clone(), Arc::clone(&numbers));
        writers.spawn(trireme_task::boxed(async move {
            let next = || numbers.lock().ok()?.next();
            while let Some(number) = next() {
                let own = Ipv4Addr::from_bits(Ipv4Addr::new(10, 252, 0, 0).to_bits() + u32::try_from(number)?);
                let slice = json!({
                    "metadata": {"name": name(number), "namespace": NAMESPACE,
                        "labels": {"kubernetes.io/service-name": name(number)}},
                    "addressType": "IPv4", "ports": [{"name": "", "port": PORT, "protocol": "TCP"}],
                    "endpoints": [{"addresses": [own]}, {"addresses": ["10.253.0.1"]}],
                });
                let service = json!({"metadata": {"name": name(number), "namespace": NAMESPACE}, "spec": {"ports": [{"port": 80}]}});
                // The slice first, so that each service comes with its endpoints.
                let slice: EndpointSlice = decode_value(&slice)?.value;
                Api::namespaced(&client, NAMESPACE).create(&slice).await?;
                let service: Service = decode_value(&service)?.value;
                Api::namespaced(&client, NAMESPACE).create(&service).await?;
            }
            anyhow::Ok(())
        }));
    }
    while let Some(done) = writers.join_next().await {
        done??;
    }
    Ok(())
}
