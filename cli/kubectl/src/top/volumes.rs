//! `top volumes`: shows how full the volumes of claims are, as the nodes of their pods report it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use clap::Args;
use futures::StreamExt;
use serde_json::Value;
use trireme_cli_runtime::http::read_json;
use trireme_cli_runtime::limits::SURVEY_REQUESTS_MAX;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{print, size, tell_none_found};
use trireme_cli_runtime::session::Session;
use trireme_client::Api;
use trireme_kinds::facts::pods;
use trireme_proto::api::core::v1::Pod;

use super::percent;

/// Flags of `top volumes`.
#[derive(Debug, Args)]
#[command(
    after_help = "Only claims of running pods are shown. The figures are those of the file system, which local volumes share \
                        with their node. The command needs the permission to get nodes/proxy."
)]
pub(super) struct VolumeArgs {
    /// Show the claims of all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Omit the headings
    #[arg(long)]
    no_headers: bool,
}

pub(super) async fn run(args: &VolumeArgs, session: &Session) -> Result<()> {
    let namespace = if args.all_namespaces { "" } else { &session.namespace };
    let api = Api::<Pod>::namespaced(&session.client, namespace);
    let running = api.list("", "status.phase=Running").await?.items;
    let mut nodes = BTreeSet::new();
    for spec in running.iter().map(pods::spec) {
        let mut volumes = spec.volumes.iter().filter_map(|volume| volume.volume_source.as_ref());
        if volumes.any(|source| source.persistent_volume_claim.is_some() || source.ephemeral.is_some()) {
            nodes.insert(spec.node_name.as_str());
        }
    }
    let summaries = nodes.into_iter().map(|node| async move {
        let path = format!("/api/v1/nodes/{node}/proxy/stats/summary");
        let summary = read_json(session, &path, "application/json").await;
        summary.with_context(|| format!("node/{node}"))
    });
    let summaries: Vec<Result<Value>> = futures::stream::iter(summaries)
        .buffered(SURVEY_REQUESTS_MAX)
        .collect()
        .await;
    let (read, failed): (Vec<_>, Vec<_>) = summaries.into_iter().partition(Result::is_ok);
    let table = table(&read.into_iter().flatten().collect::<Vec<Value>>(), namespace);
    if table.is_empty() {
        tell_none_found(namespace);
    } else {
        print(&table.render(!args.no_headers))?;
    }
    let mut outcomes = Outcomes::default();
    for failure in failed {
        outcomes.note(failure)?;
    }
    outcomes.finish()
}

/// Returns a row for each claim of a namespace, or of all if it is empty.
fn table(summaries: &[Value], namespace: &str) -> Table {
    let mut rows = BTreeMap::new();
    for summary in summaries {
        let pods = summary["pods"].as_array().into_iter().flatten();
        for volume in pods.filter_map(|pod| pod["volume"].as_array()).flatten() {
            let [place, claim] =
                ["namespace", "name"].map(|field| volume["pvcRef"][field].as_str().unwrap_or_default());
            if !claim.is_empty() && (namespace.is_empty() || namespace == place) {
                rows.insert(
                    (place, claim),
                    (summary["node"]["nodeName"].as_str().unwrap_or_default(), volume),
                );
            }
        }
    }
    let mut table = Table::new([
        "Namespace",
        "Claim",
        "Node",
        "Size",
        "Used",
        "Available",
        "Use",
        "Inodes",
    ]);
    for ((place, claim), (node, volume)) in rows {
        let number = |field: &str| volume[field].as_i64().unwrap_or_default();
        let mut cells = [place, claim, node].map(str::to_owned).to_vec();
        cells.extend(["capacityBytes", "usedBytes", "availableBytes"].map(|field| size(number(field).unsigned_abs())));
        cells.push(percent(number("usedBytes"), number("capacityBytes")));
        cells.push(percent(number("inodesUsed"), number("inodes")));
        table.row(cells);
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_claim_of_the_namespace_has_one_row() {
        let pod = |namespace: &str| {
            let claim = json!({
                "pvcRef": {"namespace": namespace, "name": "data"},
                "capacityBytes": 400, "usedBytes": 100, "availableBytes": 300, "inodes": 10, "inodesUsed": 1,
            });
            json!({"volume": [{"name": "scratch"}, claim]})
        };
        let summary = json!({"node": {"nodeName": "n1"}, "pods": [pod("shop"), pod("shop"), pod("other")]});
        let text = table(&[summary], "shop").render(false);
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(words, "shop data n1 400 B 100 B 300 B 25% 10%");
    }
}
