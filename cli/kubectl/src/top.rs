//! `top` command: shows the CPU and memory that pods and nodes use, in tables like those of `kubectl`.

mod requests;
mod volumes;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use trireme_cli_runtime::error_id::ErrorId;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{print, tell_none_found};
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::selected::{LabelSelectorArgs, SelectionArgs};
use trireme_cli_runtime::session::Session;
use trireme_client::Api;
use trireme_proto::TypedObject;
use trireme_proto::api::core::v1::{Node, Pod};
use trireme_proto::api::meta::v1::Quantity;
use trireme_proto::api::metrics::v1beta1::{NodeMetrics, PodMetrics};
use trireme_proto::quantity::Amount;

const BYTES_PER_MEBIBYTE: i64 = 1 << 20;
/// Cell for a node that has not reported.
const UNKNOWN: &str = "<unknown>";

/// Flags of `top`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme top pods
  trireme top pods -A --sort-by memory
  trireme top pods -l app=hello --containers
  trireme top nodes
  trireme top nodes --requests
  trireme top volumes -A")]
pub struct TopArgs {
    #[command(subcommand)]
    of: Of,
}

#[derive(Debug, Subcommand)]
enum Of {
    /// Show what pods use
    #[command(visible_alias = "pod", alias = "po")]
    Pods(PodArgs),
    /// Show what nodes use
    #[command(visible_alias = "node", alias = "no")]
    Nodes(NodeArgs),
    /// Show how full the volumes of claims are
    #[command(visible_alias = "volume", alias = "pvc")]
    Volumes(volumes::VolumeArgs),
}

#[derive(Debug, Args)]
struct PodArgs {
    /// Show only this pod
    #[arg(conflicts_with = "selector")]
    pod: Option<String>,
    /// Show the pods of all namespaces
    #[arg(short = 'A', long, conflicts_with = "pod")]
    all_namespaces: bool,
    /// Show each container
    #[arg(long)]
    containers: bool,
    /// Add the sum of all pods
    #[arg(long)]
    sum: bool,
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    shown: ShownArgs,
}

#[derive(Debug, Args)]
struct NodeArgs {
    /// Show only this node
    #[arg(conflicts_with = "selector")]
    node: Option<String>,
    /// Compare with the whole capacity, not with what pods may use
    #[arg(long)]
    show_capacity: bool,
    /// Also show the requests and limits of the nodes' pods
    #[arg(long, conflicts_with_all = ["show_capacity", "sort_by"])]
    requests: bool,
    #[command(flatten)]
    labels: LabelSelectorArgs,
    #[command(flatten)]
    shown: ShownArgs,
}

/// Flags of both tables.
#[derive(Debug, Default, Args)]
struct ShownArgs {
    /// Show the largest users first
    #[arg(long, value_name = "RESOURCE")]
    sort_by: Option<Resource>,
    /// Omit the headings
    #[arg(long)]
    no_headers: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Resource {
    Cpu,
    Memory,
}

/// Used amounts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Usage {
    cpu: Amount,
    memory: Amount,
}

/// Cells before the usage, and the usage.
type Row = (Vec<String>, Usage);

/// Runs `trireme top`.
pub async fn run(args: TopArgs, session: &Session) -> Result<()> {
    match args.of {
        Of::Pods(args) => pods(args, session).await,
        Of::Nodes(args) if args.requests => requests::run(&args, session).await,
        Of::Nodes(args) => nodes(args, session).await,
        Of::Volumes(args) => volumes::run(&args, session).await,
    }
}

async fn pods(args: PodArgs, session: &Session) -> Result<()> {
    let namespace = if args.all_namespaces { "" } else { &session.namespace };
    let Selection { labels, fields } = args.selection.selection();
    let api = Api::<PodMetrics>::namespaced(&session.client, namespace);
    let found = match &args.pod {
        Some(pod) => vec![api.get(pod).await?],
        None => api.list(&labels, &fields).await?.items,
    };
    if found.is_empty() {
        let pods = Api::<Pod>::namespaced(&session.client, namespace);
        if !pods.list(&labels, &fields).await?.items.is_empty() {
            return Err(not_yet("nodes report a container about 10 s after its start; try again then").into());
        }
        tell_none_found(namespace);
        return Ok(());
    }
    print(&pods_table(&args, &found).render(!args.shown.no_headers))
}

fn not_yet(help: &str) -> Failure {
    Failure::new(Exit::Other, "metrics not available yet")
        .id(ErrorId::NoMetrics)
        .help(help)
}

fn pods_table(args: &PodArgs, pods: &[PodMetrics]) -> Table {
    let mut header = vec!["NAME", "CPU(cores)", "MEMORY(bytes)"];
    if args.containers {
        header.insert(0, "POD");
    }
    if args.all_namespaces {
        header.insert(0, "NAMESPACE");
    }
    let mut rows: Vec<Row> = Vec::new();
    for pod in pods {
        let mut cells = vec![pod.name().to_owned()];
        if args.all_namespaces {
            cells.insert(0, pod.namespace().to_owned());
        }
        let containers = pod
            .containers
            .iter()
            .map(|container| (&container.name, Usage::of(&container.usage)));
        if args.containers {
            rows.extend(
                containers.map(|(name, usage)| ([cells.as_slice(), std::slice::from_ref(name)].concat(), usage)),
            );
        } else {
            rows.push((
                cells,
                containers.map(|(_, usage)| usage).fold(Usage::default(), Usage::plus),
            ));
        }
    }
    args.shown.sort(&mut rows);
    let columns = header.len() - 2;
    let mut table = Table::with_header(header);
    let mut sum = Usage::default();
    for (mut cells, usage) in rows {
        sum = sum.plus(usage);
        cells.extend([usage.shown_cpu(), usage.shown_memory()]);
        table.row(cells);
    }
    if args.sum {
        let mut cells = vec![String::new(); columns];
        table.row([cells.clone(), vec!["________".to_owned(); 2]].concat());
        cells.extend([sum.shown_cpu(), sum.shown_memory()]);
        table.row(cells);
    }
    table
}

async fn nodes(args: NodeArgs, session: &Session) -> Result<()> {
    let (usage, nodes) = (
        Api::<NodeMetrics>::all(&session.client),
        Api::<Node>::all(&session.client),
    );
    let (found, all) = match &args.node {
        Some(node) => (vec![usage.get(node).await?], vec![nodes.get(node).await?]),
        None => (
            usage.list(&args.labels.selector, "").await?.items,
            nodes.list(&args.labels.selector, "").await?.items,
        ),
    };
    if found.is_empty() {
        return Err(not_yet("see `trireme get nodes`").into());
    }
    print(&nodes_table(&args, &found, &all).render(!args.shown.no_headers))
}

fn nodes_table(args: &NodeArgs, usage: &[NodeMetrics], nodes: &[Node]) -> Table {
    let mut rows: Vec<Row> = Vec::new();
    let mut silent = Vec::new();
    let mut limits = BTreeMap::new();
    for node in nodes {
        let limit = node.status.as_ref().map(|status| {
            let amounts = if args.show_capacity {
                &status.capacity
            } else {
                &status.allocatable
            };
            Usage::of(amounts)
        });
        limits.insert(node.name(), limit.unwrap_or_default());
        match usage.iter().find(|usage| usage.name() == node.name()) {
            Some(found) => rows.push((vec![node.name().to_owned()], Usage::of(&found.usage))),
            None => silent.push(node.name()),
        }
    }
    args.shown.sort(&mut rows);
    let mut table = Table::with_header(["NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)"]);
    for (cells, used) in rows {
        let name = &cells[0];
        let limit = limits.get(name.as_str()).copied().unwrap_or_default();
        table.row([
            name.clone(),
            used.shown_cpu(),
            percent(used.cpu.milli_value(), limit.cpu.milli_value()),
            used.shown_memory(),
            percent(used.memory.value(), limit.memory.value()),
        ]);
    }
    for name in silent {
        table.row([name, UNKNOWN, UNKNOWN, UNKNOWN, UNKNOWN]);
    }
    table
}

fn percent(used: i64, limit: i64) -> String {
    let share = i128::from(used) * 100;
    match share.checked_div(i128::from(limit)) {
        Some(share) => format!("{share}%"),
        None => UNKNOWN.to_owned(),
    }
}

impl ShownArgs {
    /// Sorts rows by the wanted resource, largest first. Otherwise they stay in the order of the server.
    fn sort(&self, rows: &mut [Row]) {
        match self.sort_by {
            Some(Resource::Cpu) => rows.sort_by_key(|(_, usage)| Reverse(usage.cpu)),
            Some(Resource::Memory) => rows.sort_by_key(|(_, usage)| Reverse(usage.memory)),
            None => {}
        }
    }
}

impl Usage {
    fn of(amounts: &BTreeMap<String, Quantity>) -> Self {
        let amount = |name: &str| {
            amounts
                .get(name)
                .and_then(|amount| amount.amount().ok())
                .unwrap_or_default()
        };
        Self {
            cpu: amount("cpu"),
            memory: amount("memory"),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            cpu: self.cpu + other.cpu,
            memory: self.memory + other.memory,
        }
    }

    fn shown_cpu(self) -> String {
        format!("{}m", self.cpu.milli_value())
    }

    fn shown_memory(self) -> String {
        format!("{}Mi", self.memory.value() / BYTES_PER_MEBIBYTE)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use expect_test::{Expect, expect};
    use serde_json::{Value, json};
    use trireme_proto::json::decode_value;

    use super::*;

    fn pod(namespace: &str, name: &str, containers: &Value) -> PodMetrics {
        let pod = json!({"metadata": {"name": name, "namespace": namespace}, "containers": containers});
        decode_value(&pod).unwrap().value
    }

    fn check_pods(args: &PodArgs, expected: &Expect) {
        let main = |cpu: &str, memory: &str| json!({"name": "main", "usage": {"cpu": cpu, "memory": memory}});
        let proxy = json!({"name": "proxy", "usage": {"cpu": "1500u", "memory": "3Mi"}});
        let pods = [
            pod("bank", "web", &json!([main("250000001n", "20Mi"), proxy])),
            pod("shop", "db", &json!([main("1", "1Gi")])),
        ];
        expected.assert_eq(&pods_table(args, &pods).render(true));
    }

    #[test]
    fn pods_look_as_in_kubectl() {
        let args = |all_namespaces, containers, sort_by| PodArgs {
            pod: None,
            all_namespaces,
            containers,
            sum: containers,
            selection: SelectionArgs::default(),
            shown: ShownArgs {
                sort_by,
                ..ShownArgs::default()
            },
        };
        check_pods(
            &args(false, false, None),
            &expect![[r#"
                NAME   CPU(cores)   MEMORY(bytes)
                web    252m         23Mi
                db     1000m        1024Mi
            "#]],
        );
        check_pods(
            &args(true, true, Some(Resource::Memory)),
            &expect![[r#"
                NAMESPACE   POD   NAME    CPU(cores)   MEMORY(bytes)
                shop        db    main    1000m        1024Mi
                bank        web   main    251m         20Mi
                bank        web   proxy   2m           3Mi
                                          ________     ________
                                          1252m        1047Mi
            "#]],
        );
    }

    #[test]
    fn nodes_are_compared_with_what_pods_may_use() {
        let node = |name: &str| -> Node {
            let status = json!({"allocatable": {"cpu": "4", "memory": "8Gi"}});
            decode_value(&json!({"metadata": {"name": name}, "status": status}))
                .unwrap()
                .value
        };
        let usage = json!({"metadata": {"name": "n2"}, "usage": {"cpu": "1", "memory": "2Gi"}});
        let usage: NodeMetrics = decode_value(&usage).unwrap().value;
        let args = NodeArgs {
            node: None,
            show_capacity: false,
            requests: false,
            labels: LabelSelectorArgs::default(),
            shown: ShownArgs::default(),
        };
        let table = nodes_table(&args, &[usage], &[node("n1"), node("n2")]);
        expect![[r#"
            NAME   CPU(cores)   CPU(%)      MEMORY(bytes)   MEMORY(%)
            n2     1000m        25%         2048Mi          25%
            n1     <unknown>    <unknown>   <unknown>       <unknown>
        "#]]
        .assert_eq(&table.render(true));
    }
}
