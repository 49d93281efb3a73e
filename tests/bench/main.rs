//! `./x bench basics`, `api`, `extension`, `failover`, `network`, `node`, `schedule` and `store`: run benchmarks, print the results, and write docs/BENCHMARKS.md.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};
use trireme_bench::{
    api::{
        self, ApiOptions,
        extension::{self, ExtensionOptions},
    },
    basics,
    failover::{self, FailoverOptions, Row},
    machine,
    network::{self, NetworkOptions},
    node::{self, NodeOptions},
    report,
    schedule::{self, Part, ScheduleOptions},
    store::{self, Group, Sizes, StoreOptions, ledger, table},
};
use trireme_tests::harness::etcd::Peer;

/// Heading of the API's results in docs/BENCHMARKS.md.
const API_HEADING: &str = "## The API of a large cluster";
/// Heading of the results for custom resources in docs/BENCHMARKS.md.
const EXTENSION_HEADING: &str = "## Custom resources";
/// Heading of the failover results in docs/BENCHMARKS.md.
const FAILOVER_HEADING: &str = "## Failover beside etcd";
/// Heading of the network's results in docs/BENCHMARKS.md.
const NETWORK_HEADING: &str = "## The network of 44,000 services";
/// Heading of the agent's results in docs/BENCHMARKS.md.
const NODE_HEADING: &str = "## The node beside its container runtime";
/// Heading of the scheduler's results in docs/BENCHMARKS.md.
const SCHEDULE_HEADING: &str = "## Scheduling with hollow nodes";
/// Heading of the store's results in docs/BENCHMARKS.md.
const STORE_HEADING: &str = "## The store beside etcd";

/// Measures Trireme on this machine.
#[derive(Debug, Parser)]
#[command(name = "./x bench")]
struct Arguments {
    /// Program to measure
    #[arg(long, global = true, default_value = "target/release/trireme")]
    trireme: PathBuf,
    #[command(subcommand)]
    suite: Suite,
}

#[derive(Debug, Subcommand)]
enum Suite {
    /// Start, failover, idle memory, rate of creates
    Basics {
        /// Number of times that the leader is killed
        #[arg(long, default_value_t = 20)]
        kills: usize,
        /// Number of created pods
        #[arg(long, default_value_t = 10_000)]
        pods: usize,
        /// Also write the results to this file
        #[arg(long)]
        write: Option<PathBuf>,
    },
    /// Creates, lists, watches and memory with 5,000 nodes and 150,000 pods
    Api {
        /// Smaller sizes, for one or two minutes
        #[arg(long)]
        quick: bool,
        /// Number of pods
        #[arg(long)]
        pods: Option<usize>,
        /// Also replace the results on this page
        #[arg(long)]
        write: Option<PathBuf>,
    },
    /// 100,000 custom objects beside built-in ones, 300 definitions at once, rules in CEL, admission
    Extension {
        /// Smaller sizes, for one minute
        #[arg(long)]
        quick: bool,
        /// Also replace the results on this page
        #[arg(long)]
        write: Option<PathBuf>,
    },
    /// Trireme and Debian's etcd with slow disks, slow links and failing leaders; needs root
    Failover(FailoverArguments),
    /// Changes on their way to the packet filters of three nodes, with 44,000 services; needs root
    Network {
        /// Smaller sizes, for one or two minutes
        #[arg(long)]
        quick: bool,
        /// Also replace the results on this page
        #[arg(long)]
        write: Option<PathBuf>,
    },
    /// Pods, commands, logs and copies on one node, beside plain calls to containerd; needs root and containerd
    Node {
        /// Smaller sizes, for one or two minutes
        #[arg(long)]
        quick: bool,
        /// Also replace the results on this page
        #[arg(long)]
        write: Option<PathBuf>,
    },
    /// Scheduler and controllers with 5,000 hollow nodes and 10,000 pods
    Schedule {
        /// Smaller sizes, for a few minutes
        #[arg(long)]
        quick: bool,
        /// Only these parts
        #[arg(long, value_delimiter = ',')]
        only: Vec<Part>,
        /// Number of nodes
        #[arg(long)]
        nodes: Option<usize>,
        /// Number of pods of each load
        #[arg(long)]
        pods: Option<usize>,
        /// Also replace the results on this page
        #[arg(long)]
        write: Option<PathBuf>,
    },
    /// Debian's etcd and Trireme's store, over etcd's API
    Store(StoreArguments),
}

#[derive(Debug, clap::Args)]
struct FailoverArguments {
    /// Fewer rounds, for a few minutes
    #[arg(long)]
    quick: bool,
    /// Only these rows
    #[arg(long, value_delimiter = ',', value_name = "ROW")]
    only: Vec<Row>,
    /// Not these rows
    #[arg(long, value_delimiter = ',', value_name = "ROW", hide_possible_values = true)]
    skip: Vec<Row>,
    /// Only these servers
    #[arg(long, value_delimiter = ',')]
    peer: Vec<Peer>,
    /// Also print Trireme's error messages and the ends of its logs
    #[arg(long)]
    logs: bool,
    /// Also replace the results on this page
    #[arg(long)]
    write: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct StoreArguments {
    /// Number of rounds
    #[arg(long)]
    rounds: Option<usize>,
    /// Smaller sizes, for a few minutes
    #[arg(long)]
    quick: bool,
    /// Only these groups of measurements
    #[arg(long, value_delimiter = ',')]
    only: Vec<Group>,
    /// Only these servers
    #[arg(long, value_delimiter = ',')]
    peer: Vec<Peer>,
    /// Also print the CPU time of each process in each phase
    #[arg(long)]
    profile: bool,
    /// etcd's program
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// Directory for the data, which selects the disk
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Also replace the results on this page
    #[arg(long)]
    write: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    match arguments.suite {
        Suite::Basics { kills, pods, write } => {
            let options = basics::BasicsOptions {
                kills,
                pods,
                ..basics::BasicsOptions::full(arguments.trireme)
            };
            run_basics(&options, write.as_deref()).await
        }
        Suite::Api { quick, pods, write } => {
            let mut options = if quick {
                ApiOptions::quick(arguments.trireme)
            } else {
                ApiOptions::full(arguments.trireme)
            };
            options.pods = pods.unwrap_or(options.pods);
            run_api(&options, write.as_deref()).await
        }
        Suite::Extension { quick, write } => {
            run_extension(&ExtensionOptions::new(arguments.trireme, quick), write.as_deref()).await
        }
        Suite::Failover(failover) => run_failover(arguments.trireme, failover).await,
        Suite::Network { quick, write } => {
            run_network(&NetworkOptions::new(arguments.trireme, quick), write.as_deref()).await
        }
        Suite::Node { quick, write } => run_node(&NodeOptions::new(arguments.trireme, quick), write.as_deref()).await,
        Suite::Schedule {
            quick,
            only,
            nodes,
            pods,
            write,
        } => {
            let mut options = if quick {
                ScheduleOptions::quick(arguments.trireme)
            } else {
                ScheduleOptions::full(arguments.trireme)
            };
            options.parts = all_unless_named(only);
            options.nodes = nodes.unwrap_or(options.nodes);
            options.pods = pods.unwrap_or(options.pods);
            run_schedule(&options, write.as_deref()).await
        }
        Suite::Store(store) => run_store(arguments.trireme, store).await,
    }
}

async fn run_basics(options: &basics::BasicsOptions, write: Option<&Path>) -> Result<()> {
    let figures = basics::run(options).await?;
    let text = format!("{}\n\n{}", machine::describe(), report::markdown(&figures));
    println!("{text}");
    if let Some(path) = write {
        let page = format!("# Benchmarks\n\nMeasured by `./x bench basics`, on {text}");
        std::fs::write(path, page)?;
    }
    Ok(())
}

async fn run_api(options: &ApiOptions, write: Option<&Path>) -> Result<()> {
    let figures = api::run(options).await?;
    let text = format!(
        "Measured by `./x bench api`: three servers on one disk, every write synced, load from a process on the same machine. \
         Values in brackets are those of kube-apiserver 1.36 with one etcd on a similar machine. On {}.\n\n{}",
        machine::describe(),
        report::markdown(&figures)
    );
    publish(write, API_HEADING, &text)
}

async fn run_extension(options: &ExtensionOptions, write: Option<&Path>) -> Result<()> {
    let figures = extension::run(options).await?;
    let text = format!(
        "Measured by `./x bench extension`: three servers on one disk, every write synced, load over REST from a process on the \
         same machine. Values in brackets are those of PodTemplates with the same content. On {}.\n\n{}",
        machine::describe(),
        report::markdown(&figures)
    );
    publish(write, EXTENSION_HEADING, &text)
}

async fn run_failover(trireme: PathBuf, arguments: FailoverArguments) -> Result<()> {
    let mut options = FailoverOptions {
        trireme,
        rows: all_unless_named(arguments.only),
        peers: all_unless_named(arguments.peer),
        quick: arguments.quick,
        logs: arguments.logs,
    };
    options.rows.retain(|row| !arguments.skip.contains(row));
    let version = etcd_version(Path::new("etcd"))?;
    let (table, errors) = failover::run(&options).await;
    let text = format!(
        "Measured by `./x bench failover`: Trireme and {version}, three servers each, with default settings. A client writes \
         over etcd's API at a steady rate and never retries; if the leader fails, it uses the followers. A pause is the longest \
         time without an acknowledged write after one fault; below n=100, its p99 is the maximum. Elections are new terms. \
         On {}.\n\n{table}",
        machine::describe()
    );
    publish(arguments.write.as_deref(), FAILOVER_HEADING, &text)?;
    ensure!(errors.is_empty(), "not measured:\n{}", errors.join("\n"));
    Ok(())
}

async fn run_network(options: &NetworkOptions, write: Option<&Path>) -> Result<()> {
    let figures = network::run(options).await?;
    let text = format!(
        "Measured by `./x bench network`: three servers and three nodes on one machine, each node in a network namespace of its \
         own. Times begin with the request to the API. Values in brackets are published ones of Kubernetes. On {}.\n\n{}",
        machine::describe(),
        report::markdown(&figures)
    );
    publish(write, NETWORK_HEADING, &text)
}

async fn run_node(options: &NodeOptions, write: Option<&Path>) -> Result<()> {
    let figures = node::run(options).await?;
    let text = format!(
        "Measured by `./x bench node`: one server and one agent with its own containerd. Values in brackets are those of plain calls \
         to this containerd in the same run, and published ones of other agents. On {}.\n\n{}",
        machine::describe(),
        report::markdown(&figures)
    );
    publish(write, NODE_HEADING, &text)
}

async fn run_schedule(options: &ScheduleOptions, write: Option<&Path>) -> Result<()> {
    let figures = schedule::run(options).await?;
    let text = format!(
        "Measured by `./x bench schedule`: three servers on one disk, every write synced, hollow nodes and clients on the same \
         machine. Each rate is compared with the rate at which the same clients only create pods. Values in brackets are those of \
         Kubernetes 1.36 on a similar machine. On {}.\n\n{}",
        machine::describe(),
        report::markdown(&figures)
    );
    publish(write, SCHEDULE_HEADING, &text)
}

async fn run_store(trireme: PathBuf, arguments: StoreArguments) -> Result<()> {
    let mut sizes = if arguments.quick { Sizes::quick() } else { Sizes::full() };
    sizes.rounds = arguments.rounds.unwrap_or(sizes.rounds);
    let options = StoreOptions {
        trireme,
        parent: arguments.dir.map_or_else(store::default_parent, Ok)?,
        peers: all_unless_named(arguments.peer),
        groups: all_unless_named(arguments.only),
        sizes,
        etcd: arguments.etcd,
    };
    let version = etcd_version(&options.etcd)?;
    let report = store::run(&options).await;
    let rows = table::rows(&report.samples, &options.sizes);
    let conditions = conditions(&options.sizes, &version);
    println!("{conditions}\n\n{}", table::aligned(&rows));
    if arguments.profile {
        println!("{}", ledger::table(&report.phases));
    }
    let mut markdown = format!("{conditions}\n\n{}", table::markdown(&rows));
    if !report.notes.is_empty() {
        let notes: Vec<String> = report.notes.iter().map(|note| format!("- {note}")).collect();
        println!("{}\n", notes.join("\n"));
        markdown.push_str(&format!("\n{}\n", notes.join("\n")));
    }
    publish(arguments.write.as_deref(), STORE_HEADING, &markdown)?;
    ensure!(
        report.failures.is_empty(),
        "not measured:\n{}",
        report.failures.join("\n")
    );
    Ok(())
}

fn all_unless_named<T: clap::ValueEnum>(named: Vec<T>) -> Vec<T> {
    if named.is_empty() {
        T::value_variants().to_vec()
    } else {
        named
    }
}

/// Describes the conditions of the measurement.
fn conditions(sizes: &Sizes, etcd_version: &str) -> String {
    format!(
        "Measured by `./x bench store` in {} rounds: {etcd_version} and Trireme, three servers each, in turn on the same disk, \
         every write synced, load from a process on the same machine. Each value is the median of the rounds, with the \
         smallest and the largest in brackets. On {}.",
        sizes.rounds,
        machine::describe()
    )
}

fn etcd_version(program: &Path) -> Result<String> {
    let output = std::process::Command::new(program)
        .arg("--version")
        .output()
        .with_context(|| format!("{} is not installed (Debian: etcd-server)", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().next().unwrap_or_default();
    Ok(version.replace("etcd Version:", "etcd"))
}

/// Prints results, and writes them under a heading of the page at `path`.
fn publish(path: Option<&Path>, heading: &str, text: &str) -> Result<()> {
    println!("{text}");
    let Some(path) = path else { return Ok(()) };
    let page = std::fs::read_to_string(path).unwrap_or_else(|_| "# Benchmarks\n".to_owned());
    std::fs::write(path, with_section(&page, heading, text)).with_context(|| format!("writing {}", path.display()))
}

/// Replaces the section under a heading, or adds it at the end.
fn with_section(page: &str, heading: &str, content: &str) -> String {
    let section = format!("{heading}\n\n{}\n", content.trim_end());
    let Some(start) = page.find(heading) else {
        return format!("{}\n\n{section}", page.trim_end());
    };
    let after = start + heading.len();
    let end = page[after..].find("\n## ").map_or(page.len(), |at| after + at + 1);
    let rest = &page[end..];
    let gap = if rest.is_empty() { "" } else { "\n" };
    format!("{}{section}{gap}{rest}", &page[..start])
}
