//! `bench` command: puts load on a cluster, to test and measure it.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::{Args, Subcommand};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::input::pair;
use trireme_cli_runtime::limits::HOLLOW_PROGRESS_PERIOD;
use trireme_cli_runtime::tell;
use trireme_node_agent::{HollowConfig, run_hollow};
use trireme_proto::api::meta::v1::Quantity;

use crate::command::agent::explain;
use crate::command::server::{parse_token, stop_on_signal};
use crate::open_files;

/// Flags of `bench`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme bench hollow --nodes 5000 --join 10.0.0.1:6443 --token TOKEN
  trireme bench hollow --nodes 9 --join oar:6443 --token TOKEN --capacity cpu=8")]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    load: Load,
}

#[derive(Debug, Subcommand)]
enum Load {
    /// Run many nodes in this process, whose pods exist only in memory
    Hollow(HollowArgs),
}

/// Flags of `bench hollow`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme bench hollow --nodes 5000 --join 10.0.0.1:6443 --token TOKEN

A hollow node has a session, sends heartbeats and reports pods like a real one. Its pods run as soon as they are assigned. A container
with the arguments `exit N` ends at once with code N, all others run until they are deleted.

Each node takes a pod range. A local cluster has 64 of them, unless it was made with `trireme up --cluster-cidr 10.128.0.0/10`.

Run the command again with the same token to continue with the same nodes. To remove them, stop it and run
`trireme delete nodes -l trireme.io/hollow=true`.")]
struct HollowArgs {
    /// Number of nodes
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    nodes: u32,
    /// Address (host:port) of a server; repeatable
    #[arg(long, required = true, value_name = "HOST:PORT", value_delimiter = ',')]
    join: Vec<String>,
    /// The join token
    #[arg(long, env = "TRIREME_TOKEN", hide_env_values = true)]
    token: String,
    /// Start of the nodes' names, which end with a number
    #[arg(long, default_value = "hollow", value_name = "PREFIX")]
    name_prefix: String,
    /// Resources of each node
    #[arg(
        long,
        default_value = "cpu=4,memory=32Gi,pods=110",
        value_name = "NAME=AMOUNT",
        value_delimiter = ','
    )]
    capacity: Vec<String>,
    /// Label for all nodes, KEY=VALUE; repeatable
    #[arg(long = "label", value_name = "KEY=VALUE", value_delimiter = ',')]
    labels: Vec<String>,
    /// Number of zones over which the nodes are spread
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    zones: u32,
}

impl HollowArgs {
    fn config(self) -> Result<HollowConfig, Failure> {
        parse_token(&self.token)?;
        let mut capacity = BTreeMap::new();
        for text in &self.capacity {
            let (name, amount) = pair(text)?;
            let amount: Quantity = amount
                .parse()
                .map_err(|error| Failure::usage(format!("--capacity: {name}: {error}")))?;
            capacity.insert(name.to_owned(), amount);
        }
        let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
        let labels = self.labels.iter().map(|text| pair(text).map(owned));
        Ok(HollowConfig {
            nodes: self.nodes,
            name_prefix: self.name_prefix,
            servers: self.join,
            token: self.token,
            capacity,
            labels: labels.collect::<Result<_, _>>()?,
            zones: self.zones,
        })
    }
}

/// Puts load on a cluster until a signal ends it.
pub(crate) async fn run(args: BenchArgs) -> Result<()> {
    let Load::Hollow(args) = args.load;
    let config = args.config()?;
    // Each node has a connection of its own.
    open_files::raise_limit();
    let shutdown = CancellationToken::new();
    stop_on_signal(&shutdown)?;
    let (in_session, progress) = watch::channel(0);
    let nodes = config.nodes;
    tokio::select! {
        ended = run_hollow(config, in_session, shutdown) => ended.map_err(explain),
        () = tell(progress, nodes) => Ok(()),
    }
}

/// Prints how many nodes the cluster has accepted, until it is dropped.
async fn tell(mut progress: watch::Receiver<u32>, nodes: u32) {
    while progress.changed().await.is_ok() {
        let count = *progress.borrow_and_update();
        tell!("nodes in session: {count} of {nodes}");
        tokio::time::sleep(HOLLOW_PROGRESS_PERIOD).await;
    }
    std::future::pending::<()>().await;
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Program {
        #[command(flatten)]
        hollow: HollowArgs,
    }

    fn parse(flags: &[&str]) -> Result<HollowConfig, Failure> {
        let token = format!("trireme.node.{}.id1.secret", "0".repeat(64));
        let usual = ["hollow", "--nodes", "3", "--join", "a:1,b:2", "--token", &token];
        Program::parse_from(usual.iter().chain(flags)).hollow.config()
    }

    #[test]
    fn capacity_is_a_list_of_amounts() {
        let config = parse(&["--capacity", "cpu=64,nvidia.com/gpu=8"]).unwrap();
        assert_eq!(config.capacity["nvidia.com/gpu"].to_string(), "8");
        assert!(!config.capacity.contains_key("pods"));
        assert_eq!(config.servers, ["a:1", "b:2"]);
        let failure = parse(&["--capacity", "memory=much"]).unwrap_err();
        assert!(format!("{failure:?}").contains("--capacity: memory"));
    }
}
