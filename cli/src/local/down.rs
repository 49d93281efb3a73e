//! Stops a local cluster: first the agents, then their pods, then the servers.

use std::fs::DirEntry;
use std::path::PathBuf;

use anyhow::{Context, Result};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::output::warn;
use trireme_kinds::human::shell_word;
use trireme_node_agent::AgentConfig;

use crate::command::agent::choose;
use crate::install::delete::delete_data;
use crate::local::balancer;
use crate::local::layout::Layout;
use crate::local::plan::Plan;
use crate::local::process::ProcessRecord;
use crate::local::progress::Progress;

/// Stops all processes of the cluster.
pub(crate) async fn down(layout: &Layout, wipe: bool) -> Result<()> {
    let Some(plan) = Plan::read(layout)? else {
        let message = format!("there is no local cluster in {}", layout.root().display());
        return Err(Failure::new(Exit::NotFound, message)
            .help("pass the --data-dir that `trireme up` was given")
            .into());
    };
    let progress = Progress::start();
    let agents: Vec<&str> = plan.agents.iter().map(|agent| agent.name.as_str()).collect();
    let servers: Vec<&str> = plan.servers.iter().map(|server| server.name.as_str()).collect();
    futures::future::join_all(agents.iter().map(|name| stop(layout, name, &progress))).await;
    let torn_down = futures::future::join_all(agents.iter().map(|name| end_pods(layout, &plan, name, &progress))).await;
    stop(layout, balancer::NAME, &progress).await;
    futures::future::join_all(servers.iter().map(|name| stop(layout, name, &progress))).await;
    let left: Vec<&str> = agents
        .iter()
        .zip(torn_down)
        .filter(|(_, ended)| !ended)
        .map(|(name, _)| *name)
        .collect();
    if !left.is_empty() {
        return Err(pods_left(layout, &left, wipe).into());
    }
    if wipe {
        delete(layout, &[servers, agents, vec![balancer::NAME]].concat())?;
        progress.step(format!("the data in {} is deleted", layout.root().display()));
    }
    Ok(())
}

/// Returns an error if pods may still be running, because no process supervises them any more.
fn pods_left(layout: &Layout, nodes: &[&str], wipe: bool) -> Failure {
    let kept = if wipe { ", so their data is kept" } else { "" };
    let message = format!("pods of {} may still run{kept}", nodes.join(", "));
    let wipe = if wipe { " --wipe" } else { "" };
    let root = shell_word(layout.root().display());
    Failure::new(Exit::Local, message).help(format!(
        "the warnings above name the cause; then run `trireme down{wipe} --data-dir {root}` again"
    ))
}

/// Stops one process, if it runs.
pub(super) async fn stop(layout: &Layout, name: &str, progress: &Progress) {
    let path = layout.pid(name);
    let Some(record) = ProcessRecord::read(&path) else {
        return;
    };
    if record.is_alive() {
        let willing = record.stop(limits::DOWN_TIMEOUT).await;
        progress.step(format!(
            "{name} {}",
            if willing {
                "stopped"
            } else {
                "killed: it did not stop in time"
            }
        ));
    }
    // A remaining file is harmless: it names no running process.
    let _ = std::fs::remove_file(path);
}

/// Stops the pods that an agent left running, and its container runtime. Returns true if nothing is left.
async fn end_pods(layout: &Layout, plan: &Plan, name: &str, progress: &Progress) -> bool {
    let data_dir = layout.agent(name);
    if !data_dir.exists() {
        return true;
    }
    let mut config = AgentConfig::new(name, data_dir, plan.addresses());
    config.runtime = choose(plan.runtime, None);
    config.network_plugin = Some(plan.cni.plugin());
    match tokio::time::timeout(limits::DOWN_TIMEOUT, trireme_node_agent::teardown(&config)).await {
        Ok(Ok(())) => {
            progress.step(format!("the pods of {name} have stopped"));
            true
        }
        Ok(Err(error)) => {
            warn(format!(
                "the pods of {name} may still run: {:#}",
                anyhow::Error::new(error)
            ));
            false
        }
        Err(_) => {
            warn(format!(
                "the pods of {name} may still run: they did not stop within {} s",
                limits::DOWN_TIMEOUT.as_secs()
            ));
            false
        }
    }
}

/// Deletes the files that `up` created, and the directory if it is then empty. Continues after an error.
fn delete(layout: &Layout, processes: &[&str]) -> Result<()> {
    let folders = ["servers", "agents", "logs", "run"].map(|name| layout.root().join(name));
    // Delete the plan last: without it, a second `down --wipe` would find nothing to delete.
    let files = [layout.kubeconfig(), layout.etcd_endpoints()];
    let mut failures = Vec::new();
    // The user can have folders with these names, too.
    let is_ours = |entry: &DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        let stem = name.split('.').next().unwrap_or_default();
        stem == "lock" || processes.contains(&stem) || entry.path().join("server.json").exists()
    };
    let entries = folders.iter().flat_map(std::fs::read_dir).flatten().flatten();
    let entries: Vec<PathBuf> = entries.filter(is_ours).map(|entry| entry.path()).collect();
    for path in entries.iter().chain(&files) {
        if let Err(error) = delete_data(path) {
            failures.push(format!("{}: {error}", path.display()));
        }
    }
    if !failures.is_empty() {
        return Err(Failure::new(Exit::Local, format!("cannot delete {}", failures.join("; "))).into());
    }
    let plan = layout.plan();
    std::fs::remove_file(&plan).with_context(|| format!("cannot delete {}", plan.display()))?;
    for folder in folders.iter().map(PathBuf::as_path).chain([layout.root()]) {
        // It may contain the user's own files.
        let _ = std::fs::remove_dir(folder);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use std::path::Path;

    use super::*;

    #[tokio::test]
    async fn no_cluster_is_told() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path()).unwrap();
        let failure = Failure::of(&down(&layout, true).await.unwrap_err());
        assert_eq!(failure.exit, Exit::NotFound);
    }

    #[test]
    fn pods_that_may_run_are_told_with_the_remedy() {
        let layout = Layout::new(Path::new("/tmp/one")).unwrap();
        for (wipe, message, command) in [
            (
                false,
                "pods of node-1, node-2 may still run",
                "`trireme down --data-dir /tmp/one`",
            ),
            (
                true,
                "pods of node-1, node-2 may still run, so their data is kept",
                "`trireme down --wipe --data-dir /tmp/one`",
            ),
        ] {
            let failure = pods_left(&layout, &["node-1", "node-2"], wipe);
            assert_eq!((failure.exit, failure.message.as_str()), (Exit::Local, message));
            assert!(failure.help.contains(command));
        }
    }

    #[test]
    fn only_what_is_ours_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path()).unwrap();
        layout.create().unwrap();
        for ours in [layout.kubeconfig(), layout.plan(), layout.etcd_endpoints()] {
            std::fs::write(ours, "ours").unwrap();
        }
        std::fs::write(directory.path().join("notes"), "mine").unwrap();
        std::fs::write(layout.log("notes"), "mine").unwrap();
        std::fs::write(layout.pid("node-1"), "ours").unwrap();
        delete(&layout, &["node-1"]).unwrap();
        let mut left: Vec<_> = std::fs::read_dir(directory.path())
            .unwrap()
            .map(|e| e.unwrap().file_name())
            .collect();
        left.sort();
        assert_eq!(left, ["logs", "notes"]);
    }
}
