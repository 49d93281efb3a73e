//! Tests with real processes, for bugs that show only after a crash.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::time::Instant;
use trireme_engine::faults::Planted;
use trireme_tests::{
    harness::{
        PATIENCE,
        etcd::{EtcdCluster, EtcdOptions},
        wait_until,
    },
    linear::{RunOptions, faults::Fault, regressions::Regression, run, targets, work::Work},
};

use crate::planted::Findings;

const CLIENTS: usize = 12;
/// Number of log entries between snapshots. A new cluster writes fewer until all servers have joined: with the bug, a
/// server that needs a snapshot cannot join.
const SNAPSHOT_LOG_ENTRIES: &str = "1000";

fn members(planted: Option<Planted>, arguments: &[&str]) -> EtcdOptions {
    let mut arguments = arguments.to_vec();
    if let Some(bug) = planted {
        arguments.extend(["--planted", bug.name()]);
    }
    EtcdOptions::breakable(&arguments)
}

/// Kills the leader under load.
pub(crate) async fn leader_killed(planted: Option<Planted>, seed: u64) -> Result<Findings> {
    let reports = run(&RunOptions {
        members: members(planted, &[]),
        rounds: Some(1),
        faults: vec![Fault::Kill],
        duration: None,
        seed,
        clients: CLIENTS,
        strikes: 1,
        hold: Duration::from_secs(2),
        verbose: true,
    })
    .await?;
    for kept in reports.iter().filter_map(|report| report.kept.as_deref()) {
        if planted.is_some() {
            // The failure is expected, so delete the data.
            std::fs::remove_dir_all(kept)?;
        }
    }
    Ok(reports.into_iter().flat_map(|report| report.findings).collect())
}

/// Kills a single server after each acknowledged write.
pub(crate) async fn lone_member_killed(planted: Option<Planted>) -> Result<Findings> {
    let lone = Regression::LoneMember.run(&members(planted, &[])).await;
    let broken = lone.err().map(|error| ("regression".to_owned(), format!("{error:#}")));
    Ok(broken.into_iter().collect())
}

/// Stops a follower for so long that it needs a snapshot.
pub(crate) async fn follower_caught_up(planted: Option<Planted>, seed: u64) -> Result<Findings> {
    let options = members(planted, &["--snapshot-log-entries", SNAPSHOT_LOG_ENTRIES]);
    let mut cluster = EtcdCluster::start(options).await?;
    let work = Work::begin(targets(&cluster), seed, 0..CLIENTS).await?;
    let shared = work.shared().clone();
    let leader = cluster.leader().await?;
    let follower = (leader + 1) % cluster.len();
    cluster.kill(follower)?;
    // A number of responses would not do: under load, one log entry holds the writes of many.
    wait_until("a snapshot to be sent", PATIENCE, || async {
        let leader = cluster.leader_now().await.context("no server leads")?;
        cluster.sends_snapshot(leader).await
    })
    .await?;
    cluster.restart(follower)?;
    let refused = caught_up(&mut cluster, follower, shared.newest()).await?;
    let found = refused.map(|line| ("installation".to_owned(), line));
    let record = work.finish(found.into_iter().collect()).await?;
    Ok(record.judge().findings)
}

/// Waits until a server has everything up to a revision. Returns the reason if it refuses the snapshot.
async fn caught_up(cluster: &mut EtcdCluster, member: usize, revision: i64) -> Result<Option<String>> {
    let until = Instant::now() + PATIENCE;
    while Instant::now() < until {
        let log = cluster.log(member);
        if let Some(line) = log.lines().rev().find(|line| line.contains("was announced as of")) {
            return Ok(Some(line.to_owned()));
        }
        if let Some(status) = cluster.ended(member) {
            bail!("it exited with {status}\n{log}");
        }
        let status = cluster.status(member).await.ok();
        let reached = status
            .and_then(|status| status.header)
            .map_or(0, |header| header.revision);
        if reached >= revision {
            return Ok(None);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    bail!("it neither caught up nor refused the snapshot")
}
