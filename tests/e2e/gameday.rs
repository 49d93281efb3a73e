//! Runs `trireme gameday`, and checks the rules that make its faults safe.

use anyhow::{Context, Result, ensure};
use trireme_client::{ClientError, Link};
use trireme_proto::v1::{DrillFault, StartDrillRequest, drills_client::DrillsClient};
use trireme_tests::harness::{Cluster, Member, PATIENCE, number, text, wait_until};

use crate::e2e::damage::servers_only;

#[tokio::test]
async fn a_gameday_loses_no_write_and_its_faults_end_by_themselves() -> Result<()> {
    let cluster = Cluster::start(servers_only(3)).await?;
    let all = async {
        is_refused_without_a_backup(&cluster).await?;
        cluster.ok(&["cluster", "backup", "now"]).await?;
        passes(&cluster).await?;
        an_abandoned_fault_ends(&cluster).await
    };
    cluster.with_logs(all.await)
}

/// Cuts a server off for 10 s, as a command does that dies afterwards.
async fn cut_off(cluster: &Cluster, member: &Member) -> Result<Result<(), ClientError>> {
    let request = StartDrillRequest {
        fault: DrillFault::Partition.into(),
        server_id: member.id,
        seconds: 10,
    };
    let call = |link: Link| async move { DrillsClient::new(link.channel).start_drill(request).await };
    Ok(cluster.client_of(member)?.write(call).await.map(drop))
}

async fn is_refused_without_a_backup(cluster: &Cluster) -> Result<()> {
    let members = cluster.all_healthy().await?;
    let refused = cluster.run(&["gameday", "--yes"]).await?;
    ensure!(
        refused.code == 5 && refused.stderr.contains("trireme cluster backup now"),
        "{refused:?}"
    );
    // The servers do not rely on the command.
    let refusal = cut_off(cluster, &members[0]).await?.err().context("a fault started")?;
    ensure!(refusal.to_string().contains("no backup was verified"), "{refusal}");
    Ok(())
}

async fn passes(cluster: &Cluster) -> Result<()> {
    let unconfirmed = cluster.run(&["gameday"]).await?;
    ensure!(unconfirmed.stderr.contains("nothing was changed"), "{unconfirmed:?}");
    let key = cluster.data_dir().join("recovery.key").display().to_string();
    cluster.ok(&["cluster", "recovery-key", "--output", &key]).await?;

    let flags = ["gameday", "--yes", "--fault-duration", "15s", "--recovery-key", &key];
    let report = cluster.json(&flags).await?;
    let drills = report["drills"].as_array().context("a list")?;
    let names = drills.iter().map(|drill| text(drill, "/drill"));
    ensure!(names.eq(["kill", "partition", "full-disk", "restore"]), "{report:#}");
    for drill in drills {
        let has_passed = drill["lostWrites"] == 0 && drill["problem"].is_null();
        ensure!(has_passed && drill["recoverySeconds"].is_number(), "{report:#}");
    }
    for fault in &drills[..3] {
        ensure!(number(fault, "/acknowledgedWrites") > 0, "{report:#}");
    }
    ensure!(text(&drills[3], "/note").contains("the backup of"), "{report:#}");
    let log = cluster.log(text(&drills[0], "/server"));
    ensure!(log.matches("server started").count() == 2, "no restart:\n{log}");
    wait_until("the test writes to be deleted", PATIENCE, || async {
        Ok(!cluster.ok(&["get", "namespaces"]).await?.contains("gameday-"))
    })
    .await
}

async fn an_abandoned_fault_ends(cluster: &Cluster) -> Result<()> {
    let (members, leader) = (cluster.all_healthy().await?, cluster.leader().await?);
    let follower = members.iter().find(|member| member.id != leader.id);
    let follower = follower.context("a follower")?;
    cut_off(cluster, follower).await??;
    let refusal = cut_off(cluster, &leader).await?.err().context("two faults at once")?;
    ensure!(refusal.to_string().contains("another drill"), "{refusal}");

    let witness = cluster.client_of(&leader)?;
    for health in ["Unreachable", "Healthy"] {
        wait_until(&format!("the follower to be {health}"), PATIENCE, || async {
            let members = witness.cluster_status().await?.members;
            Ok(members
                .iter()
                .any(|member| member.id == follower.id && member.health == health))
        })
        .await?;
    }
    Ok(())
}
