//! Drills with a fault: start it, wait until the cluster reacts, end it, and wait until all is as before.

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use tokio::time::Instant;
use trireme_apiserver::handlers::check_drill;
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::limits;
use trireme_client::{ClientError, Link};
use trireme_proto::v1::cluster_client::ClusterClient;
use trireme_proto::v1::drills_client::DrillsClient;
use trireme_proto::v1::{DrillFault, EndDrillRequest, StartDrillRequest, StatusRequest, StatusResponse};

use super::report::Finding;
use super::{Gameday, Server, eventually};

impl Gameday<'_> {
    /// Runs one drill. An error means that the fault has not started.
    pub(super) async fn inject(&self, fault: DrillFault) -> Result<Finding> {
        let leader = self.await_health().await?.leader_id;
        let hits_leader = fault != DrillFault::FullDisk;
        let mut servers = self.servers.iter();
        let victim = servers.find(|server| (server.member.id == leader) == hits_leader);
        let victim = victim.context("the servers of the cluster have changed")?;
        let name = &victim.member.name;
        let request = StartDrillRequest {
            fault: fault.into(),
            server_id: victim.member.id,
            seconds: u32::try_from(self.args.fault_duration.as_secs())?,
        };
        let call = |link: Link| async move { DrillsClient::new(link.channel).start_drill(request).await };
        victim.client.write(call).await?;
        let start = Instant::now();
        self.progress.step(match fault {
            DrillFault::Kill => format!("{name}, the leader, is killed"),
            DrillFault::Partition => format!("{name}, the leader, is cut off"),
            DrillFault::FullDisk | DrillFault::Unspecified => format!("{name} reports a full disk"),
        });

        let reaction = eventually(self.args.fault_duration, async || {
            self.reaction(fault, victim, start).await
        })
        .await;
        if let Ok(reaction) = &reaction {
            self.progress.step(reaction);
        }
        let recovered = self.await_recovery(victim).await;
        let mut finding = Finding::of(name.clone());
        if recovered.is_ok() {
            self.progress.step("all servers are healthy, and accept writes");
            finding.recovery = Some(start.elapsed());
        }
        match recovered.and(reaction) {
            Ok(reaction) => finding.note = reaction,
            Err(error) => finding.problem = Some(Failure::of(&error).message),
        }
        Ok(finding)
    }

    /// Describes how the cluster has reacted to a fault. Fails if it has not yet.
    async fn reaction(&self, fault: DrillFault, victim: &Server, start: Instant) -> Result<String> {
        let id = victim.member.id;
        let witness = self.servers.iter().find(|server| server.member.id != id);
        let status = status_of(witness.context("there is no other server")?).await?;
        if fault == DrillFault::FullDisk {
            let mut alarms = status.alarms.iter();
            let is_raised = alarms.any(|alarm| alarm.kind == "NoSpace" && alarm.member_id == id);
            ensure!(is_raised, "the alarm NoSpace was not raised");
            ensure!(self.writers.count_since(start).failed > 0, "no write was refused");
            return Ok("the alarm NoSpace stopped new data".to_owned());
        }
        let mut others = status.members.iter().filter(|member| member.id != id);
        let leader = others.find(|member| member.id == status.leader_id);
        Ok(format!(
            "{} took over",
            leader.context("no other server became the leader")?.name
        ))
    }

    async fn await_recovery(&self, victim: &Server) -> Result<()> {
        eventually(limits::GAMEDAY_RECOVERY_TIMEOUT, async || Ok(end(victim).await?)).await?;
        self.await_health().await?;
        self.writers.await_all_servers(Instant::now()).await
    }

    /// Waits until every server would accept a drill.
    async fn await_health(&self) -> Result<StatusResponse> {
        eventually(limits::GAMEDAY_RECOVERY_TIMEOUT, async || {
            let mut status = StatusResponse::default();
            for server in &self.servers {
                status = status_of(server).await?;
                check_drill(&status, Timestamp::now().as_second())?;
            }
            Ok(status)
        })
        .await
    }
}

/// Ends the fault of a server, if it has one.
pub(super) async fn end(server: &Server) -> Result<(), ClientError> {
    let call = |link: Link| async move { DrillsClient::new(link.channel).end_drill(EndDrillRequest {}).await };
    server.client.write(call).await.map(drop)
}

async fn status_of(server: &Server) -> Result<StatusResponse, ClientError> {
    let call = |link: Link| async move { ClusterClient::new(link.channel).status(StatusRequest {}).await };
    server.client.read(call).await
}
