//! The rows of `./x bench failover` as tests, and new clusters on slow disks and links. They assert conditions, not times.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use trireme_bench::failover::{LeaderFault, Outcome, Scenario};
use trireme_tests::{
    chaos::{
        history::WriteOutcome,
        workload::{Progress, spawn_writer},
    },
    harness::{Cluster, ClusterOptions, condition, etcd::EtcdOptions, faults::Sandbox, wait_until},
};

use super::manifests::pod;

/// Time without an acknowledged write after which a test fails.
const DEADLINE: Duration = Duration::from_secs(60);
/// Election timeouts far beyond [`DEADLINE`], so that no timer can cause the election.
const NO_TIMEOUT: &[&str] = &["--election-timeout-min-ms=600000", "--election-timeout-max-ms=900000"];

/// Runs a scenario. The cluster must stay available, and `holds` must be true.
async fn check(scenario: Scenario, rounds: u32, flags: &[&str], holds: fn(&Outcome) -> bool) -> Result<()> {
    if !trireme_require::root() {
        return Ok(());
    }
    let outcome = scenario
        .clone()
        .run(EtcdOptions::breakable(flags), rounds, DEADLINE)
        .await?;
    eprintln!("{scenario:?}: {outcome}");
    ensure!(
        !outcome.is_unavailable && holds(&outcome),
        "{outcome}\n{:#?}\n{}",
        outcome.failures,
        outcome.logs
    );
    Ok(())
}

fn has_elected(outcome: &Outcome) -> bool {
    outcome.elections > 0
}

fn no_write_failed(outcome: &Outcome) -> bool {
    outcome.failures.is_empty()
}

fn is_undisturbed(outcome: &Outcome) -> bool {
    no_write_failed(outcome) && !has_elected(outcome)
}

#[tokio::test]
async fn slow_disks_elect_a_leader() -> Result<()> {
    check(Scenario::SlowDisks(120..=200, LeaderFault::Kill), 1, &[], has_elected).await
}

#[tokio::test]
async fn a_round_trip_of_200_ms_causes_no_election() -> Result<()> {
    check(Scenario::RoundTrip(200), 6, &[], is_undisturbed).await
}

#[tokio::test]
async fn stalled_disks_cause_no_election() -> Result<()> {
    check(Scenario::Stall, 2, &[], is_undisturbed).await
}

#[tokio::test]
async fn sigterm_transfers_leadership_and_fails_no_write() -> Result<()> {
    check(Scenario::Leader(LeaderFault::Terminate), 2, NO_TIMEOUT, no_write_failed).await
}

#[tokio::test]
async fn sigkill_causes_an_election_without_a_timeout() -> Result<()> {
    check(Scenario::Leader(LeaderFault::Kill), 2, NO_TIMEOUT, has_elected).await
}

#[tokio::test]
async fn a_hung_leader_fails_no_write_through_a_follower() -> Result<()> {
    check(Scenario::Leader(LeaderFault::Hang), 1, &[], |outcome| {
        outcome.failures_while_hung == 0
    })
    .await
}

#[tokio::test]
async fn dropped_large_packets_fail_no_write() -> Result<()> {
    check(Scenario::LargePackets, 7, &[], no_write_failed).await
}

#[tokio::test]
async fn status_metric_and_log_name_a_slow_disk() -> Result<()> {
    if !trireme_require::root() {
        return Ok(());
    }
    Sandbox::run(async |sandbox| {
        let disks = sandbox.disks()?;
        let cluster = Cluster::start(ClusterOptions {
            servers: 1,
            agents: 0,
            ..ClusterOptions::default()
        })
        .await?;
        disks.set(120..=200, None);
        for name in ["a", "b", "c", "d"] {
            cluster.ok(&["create", "configmap", name]).await?;
        }
        cluster
            .until_printed(&["cluster", "status"], &["slow disk (fsync takes"])
            .await?;
        cluster
            .until_printed(&["get", "--raw", "/metrics/etcd"], &["\ntrireme_store_slow_disk 1"])
            .await?;
        wait_until("a warning", DEADLINE, || async {
            Ok(cluster.log("server-1").contains("slow disk"))
        })
        .await?;
        disks.set(0..=0, None);
        Ok(())
    })
    .await
}

/// Only `./x test --full` runs these.
mod full {
    use super::*;

    #[tokio::test]
    async fn slow_disks_survive_a_restarted_or_paused_leader() -> Result<()> {
        check(
            Scenario::SlowDisks(120..=200, LeaderFault::Restart),
            2,
            &[],
            has_elected,
        )
        .await?;
        check(Scenario::SlowDisks(120..=200, LeaderFault::Pause), 2, &[], |_| true).await
    }

    #[tokio::test]
    async fn an_fsync_of_1_s_survives_each_leader_fault() -> Result<()> {
        for fault in [LeaderFault::Kill, LeaderFault::Restart, LeaderFault::Pause] {
            check(Scenario::SlowDisks(1_000..=1_000, fault), 1, &[], |_| true).await?;
        }
        Ok(())
    }

    #[tokio::test]
    async fn round_trips_of_100_and_400_ms_cause_no_election() -> Result<()> {
        check(Scenario::RoundTrip(100), 20, &[], is_undisturbed).await?;
        check(Scenario::RoundTrip(400), 20, &[], is_undisturbed).await
    }

    #[tokio::test]
    async fn a_round_trip_of_400_ms_elects_a_leader() -> Result<()> {
        check(Scenario::SlowLinks(400, LeaderFault::Kill), 2, &[], has_elected).await
    }

    #[tokio::test]
    async fn saturated_cpus_cause_no_election() -> Result<()> {
        check(Scenario::Saturation, 30, &[], |outcome| !has_elected(outcome)).await
    }

    #[tokio::test]
    async fn a_leader_whose_disk_hangs_is_replaced() -> Result<()> {
        if !trireme_require::root() {
            return Ok(());
        }
        Sandbox::run(async |sandbox| {
            let disks = sandbox.disks()?;
            let cluster = Cluster::start(ClusterOptions {
                agents: 0,
                ..ClusterOptions::default()
            })
            .await?;
            let leader = cluster.leader().await?;
            let follower = cluster
                .all_healthy()
                .await?
                .into_iter()
                .find(|member| member.id != leader.id);
            let client = cluster.client_of(&follower.expect("there are three servers"))?;
            disks.set(600_000..=600_000, Some(leader.process_id));
            cluster.ok(&["create", "configmap", "unsynced"]).await?;
            let replaced = || async { Ok(![0, leader.id].contains(&client.cluster_status().await?.leader_id)) };
            let result = wait_until("another leader", DEADLINE, replaced).await;
            cluster.signal(&leader, Signal::SIGKILL)?;
            cluster.with_logs(result)
        })
        .await
    }

    /// The scenarios write through followers. These clients use Kubernetes' API, also at the server that stops.
    #[tokio::test]
    async fn sigterm_fails_no_api_request_at_any_server() -> Result<()> {
        let cluster = Cluster::start(ClusterOptions {
            agents: 0,
            ..ClusterOptions::default()
        })
        .await?;
        let progress = Arc::new(Progress::default());
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let mut config = cluster.client_config()?;
        config.endpoints = cluster
            .all_healthy()
            .await?
            .into_iter()
            .map(|member| member.api_address)
            .collect();
        let mut writers = Vec::new();
        for writer in 0..9 {
            config.endpoints.rotate_left(1);
            let client = trireme_client::Client::new(config.clone())?;
            writers.push(spawn_writer(client, writer, progress.clone(), stopped.clone()));
        }
        for _ in 0..3 {
            progress.wait_for(100).await?;
            cluster
                .end_process(&cluster.leader().await?.name, Signal::SIGTERM)
                .await?;
            cluster.up().await?;
            cluster.all_healthy().await?;
        }
        stop.send_replace(true);
        let mut failed = futures::future::try_join_all(writers).await?.concat();
        failed.retain(|write| !matches!(write.outcome, WriteOutcome::Acknowledged { .. }));
        ensure!(failed.is_empty(), "{failed:?}\n{}", cluster.logs_tail());
        Ok(())
    }

    #[tokio::test]
    async fn a_new_cluster_runs_a_pod_with_a_round_trip_of_400_ms() -> Result<()> {
        bootstrap(0, 400).await
    }

    #[tokio::test]
    async fn a_new_cluster_runs_a_pod_with_an_fsync_of_1_s() -> Result<()> {
        bootstrap(1_000, 0).await
    }

    /// Bootstraps and joins three servers and an agent. The latencies also apply to the agent and the clients.
    async fn bootstrap(fsync_ms: u64, round_trip_ms: u64) -> Result<()> {
        if !trireme_require::root() {
            return Ok(());
        }
        Sandbox::run(async move |sandbox| {
            let (disks, links) = (sandbox.disks()?, sandbox.links(&[])?);
            disks.set(fsync_ms..=fsync_ms, None);
            links.set(round_trip_ms)?;
            let cluster = Cluster::start(ClusterOptions {
                agents: 1,
                ..ClusterOptions::default()
            })
            .await?;
            let result = async {
                cluster.all_healthy().await?;
                cluster.apply(&pod("first", &["sleep", "3600"]).to_string()).await?;
                cluster
                    .until("the pod to be ready", &["pod/first"], |pod| {
                        condition(pod, "Ready") == "True"
                    })
                    .await
            }
            .await;
            disks.set(0..=0, None);
            links.set(0)?;
            cluster.with_logs(result.map(drop))
        })
        .await
    }
}
