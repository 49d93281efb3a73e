//! Specs of Kubernetes' conformance suite for nodes and storage. Tables have them by their names there.

mod containers;
mod pods;
mod updates;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use trireme_proto::yaml::{self, Bounds};
use trireme_tests::harness::{Cluster, ClusterOptions};

use crate::e2e::cri::{in_containers, possible};

/// Limits of the tables.
const BOUNDS: Bounds = Bounds {
    bytes: 1 << 20,
    depth: 50,
    documents: 1,
    aliases: 0,
    nodes: 100_000,
};

/// All specs share a cluster, because its start takes longer than most of them.
#[tokio::test]
async fn nodes_conform() -> Result<()> {
    if !possible() {
        return Ok(());
    }
    let options = ClusterOptions {
        servers: 1,
        agents: 1,
        ..in_containers()
    };
    let cluster = Cluster::start(options).await?;
    let tables = [
        containers::see_their_surroundings(&cluster).await,
        updates::reach_running_pods(&cluster).await,
        pods::take_their_course(&cluster).await,
    ];
    let failed = tables.into_iter().filter_map(Result::err);
    let problems: Vec<_> = failed.map(|error| format!("{error:#}")).collect();
    cluster.with_logs(report(&problems))
}

/// Reads a table.
fn table(text: &str) -> Result<Value> {
    let mut documents = yaml::read(text, &BOUNDS)?;
    let document = documents.pop().context("the table is empty")?;
    ensure!(document.duplicates.is_empty(), "{:?}", document.duplicates);
    Ok(document.value)
}

/// Returns the items of a list, or nothing if there is none.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Fails with all problems at once.
fn report(problems: &[String]) -> Result<()> {
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}
