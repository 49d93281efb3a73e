//! `drain` command: removes all pods from a node before maintenance. Evictions respect disruption budgets.

mod judge;
mod node;

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use trireme_cli_runtime::duration;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::say;
use trireme_cli_runtime::session::Session;

use self::node::Drain;
use crate::cordon::{NodeArgs, sentence, set_unschedulable};

/// Flags of `drain`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme drain node-1
  trireme drain node-1 --ignore-daemonsets --delete-emptydir-data
  trireme drain node-1 --force --grace-period 5 --timeout 10m

If a disruption budget does not allow an eviction, it is retried until it does.")]
pub struct DrainArgs {
    /// Names of nodes
    #[arg(required_unless_present = "selector", conflicts_with = "selector")]
    nodes: Vec<String>,
    #[command(flatten)]
    chosen: NodeArgs,
    /// Ignore pods of DaemonSets, which would be created again at once
    #[arg(long)]
    ignore_daemonsets: bool,
    /// Also evict pods without a controller, which are not replaced
    #[arg(long)]
    force: bool,
    /// Also evict pods with local data, which is lost
    #[arg(long)]
    delete_emptydir_data: bool,
    /// Delete pods instead of evicting them, and ignore disruption budgets
    #[arg(long)]
    disable_eviction: bool,
    /// Evict only pods with these labels
    #[arg(long, value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    pod_selector: String,
    /// Seconds that a pod has to stop; a negative value uses the pod's own
    #[arg(long, value_name = "SECONDS", default_value_t = -1, allow_negative_numbers = true)]
    grace_period: i64,
    /// Time to wait for each node; 0 waits without a limit
    #[arg(long, default_value = "0", value_parser = duration::parse, value_name = "DURATION")]
    timeout: Duration,
    /// Do not wait for pods whose deletion began more than this many seconds ago; 0 waits for all
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    skip_wait_for_delete_timeout: u32,
}

/// Cordons all nodes, then drains them one by one.
pub async fn run(args: DrainArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let pods = discovery.resource("pods")?;
    let resources = session.resources();
    let mut outcomes = Outcomes::default();
    let mut cordoned = Vec::new();
    let suffix = args.chosen.dry_run.suffix();
    for place in args.chosen.find(&args.nodes, &discovery, &resources).await? {
        let changed = set_unschedulable(&resources, &place, true, &args.chosen.options()).await;
        if let Some(changed) = outcomes.note(changed)? {
            say(format!("node/{} {}{suffix}", place.name, sentence(true, changed)))?;
            cordoned.push(place.name);
        }
    }
    for node in &cordoned {
        let drain = Drain::new(&args, &resources, pods, node).run();
        let drained = if args.timeout.is_zero() {
            drain.await
        } else {
            let drained = tokio::time::timeout(args.timeout, drain).await;
            drained.unwrap_or_else(|_| Err(not_in_time(node).into()))
        };
        if outcomes.also(drained)?.is_some() {
            say(format!("node/{node} drained{suffix}"))?;
        }
    }
    outcomes.finish()
}

fn not_in_time(node: &str) -> Failure {
    let help = format!(
        "see `trireme get pods -A --field-selector spec.nodeName={node}` and `trireme get pdb -A`; \
         `trireme uncordon {node}` gives up"
    );
    Failure::new(Exit::Timeout, format!("node/{node} is not empty in time")).help(help)
}
