//! Replaces the program of all servers and agents, and raises the cluster version.
//!
//! `commands` checks the cluster, spreads the program and stores a record. From then on, the record is the only state: the leader
//! writes into it which server or agents restart next, and each server follows it. `checks` and `plan` decide, and are pure.

mod checks;
mod commands;
mod driver;
mod plan;
mod record;
mod survey;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::{TryStreamExt, future::join_all};
use survey::{Survey, SurveyedServer};
use tokio::time::Instant;
use trireme_base::{environment::Environment, limits};
use trireme_client::{Switcher, programs::ProgramError};
use trireme_kinds::kind::metadata_of;
use trireme_kv::{Consistency, KvError};
use trireme_proto::{
    api::core::v1::Node,
    v1::{ProgramReport, ProgramRequest, ReportProgramsRequest},
};
use trireme_registry::world_cache::WorldCache;
use trireme_store::{Member, Store};

use crate::{nodes::sessions::NodeSessions, peers::ServerPeers};

/// Returns true while an upgrade runs.
pub async fn is_running(store: &Store, cluster_id: &str) -> Result<bool, KvError> {
    let record = record::Record::read(store, cluster_id, Consistency::Linearizable).await?;
    Ok(record.running().is_some())
}

/// This server's part in upgrades.
pub struct Upgrader {
    /// Id of the cluster.
    pub cluster_id: String,
    /// This server's replica.
    pub store: Arc<Store>,
    /// Connections to the other servers.
    pub peers: Arc<ServerPeers>,
    /// Sessions of the node agents connected to this server.
    pub sessions: Arc<NodeSessions>,
    /// This server's `World`.
    pub world: Arc<WorldCache>,
    /// Switches this process to another binary.
    pub switcher: Arc<Switcher>,
    /// Returns the reason if this server is not ready.
    pub readiness: Arc<dyn Fn() -> Result<(), String> + Send + Sync>,
    /// Clock and random source.
    pub environment: Environment,
    /// Held while a program is fetched from another server.
    pub fetching: tokio::sync::Mutex<()>,
}

impl Upgrader {
    /// Returns the programs of this server and of its agents.
    pub fn report(&self) -> ProgramReport {
        let hashes = self.store.state_hashes().into_iter();
        ProgramReport {
            program: Some(self.switcher.status()),
            not_ready: (self.readiness)().err().unwrap_or_default(),
            state_hashes: hashes.map(|(index, hash)| (index, hash.to_vec().into())).collect(),
            free_bytes: self.store.space().free_bytes,
            clock_ms: self.environment.timestamp().as_millisecond(),
            nodes: self.sessions.programs(),
        }
    }

    /// Asks all servers for their reports.
    async fn survey(&self) -> Survey {
        let asked = self.store.members().into_iter().map(|member| self.ask(member));
        let servers = join_all(asked).await;
        Survey {
            own_id: self.store.server_id(),
            cluster_version: self.store.cluster_version(),
            servers,
            nodes: self.world.read(|world| {
                let nodes = world.list::<Node>("");
                nodes.map(|node| metadata_of(node).name.clone()).collect()
            }),
        }
    }

    /// Like [`survey`](Self::survey), but gives unready servers a moment. A busy server or an election must not cause a refusal.
    async fn settled_survey(&self) -> Survey {
        let deadline = Instant::now() + limits::UPGRADE_SETTLE;
        loop {
            let survey = self.survey().await;
            if survey.unready_servers().is_empty() || Instant::now() >= deadline {
                return survey;
            }
            tokio::time::sleep(limits::UPGRADE_STEP_PERIOD).await;
        }
    }

    async fn ask(&self, member: Member) -> SurveyedServer {
        let now_ms = || self.environment.timestamp().as_millisecond();
        let asked_at_ms = now_ms();
        let report = if member.id == self.store.server_id() {
            Ok(self.report())
        } else {
            let asked = tokio::time::timeout(limits::UPGRADE_REPORT_TIMEOUT, self.report_of(&member)).await;
            asked.unwrap_or_else(|_| Err("no response in time".to_owned()))
        };
        // The server has read its clock at some time between request and response.
        let offset = |report: &ProgramReport| report.clock_ms - report.clock_ms.min(now_ms()).max(asked_at_ms);
        SurveyedServer {
            clock_offset_ms: report.as_ref().map_or(0, offset),
            member,
            report,
        }
    }

    async fn report_of(&self, member: &Member) -> Result<ProgramReport, String> {
        let client = self.peers.upgrades_client(member);
        let mut client = client.map_err(|error| error.message().to_owned())?;
        match client.report_programs(ReportProgramsRequest {}).await {
            Ok(report) => Ok(report.into_inner()),
            Err(status) => Err(status.message().to_owned()),
        }
    }

    /// Fetches a program from another server, unless it is here.
    pub async fn fetch(&self, sha256: &str) -> Result<(), ProgramError> {
        let _fetching = self.fetching.lock().await;
        if self.switcher.programs().has(sha256) {
            return Ok(());
        }
        let mut outcome = Err(ProgramError::Transfer("no other server has it".to_owned()));
        for member in self.peers.others() {
            outcome = self.fetch_from(&member, sha256).await;
            if !matches!(outcome, Err(ProgramError::Transfer(_) | ProgramError::Mismatch(_))) {
                break;
            }
        }
        outcome
    }

    async fn fetch_from(&self, member: &Member, sha256: &str) -> Result<(), ProgramError> {
        let client = self.peers.separate_upgrades_client(member);
        let mut client = client.map_err(|error| ProgramError::Transfer(error.message().to_owned()))?;
        let request = ProgramRequest {
            sha256: sha256.to_owned(),
        };
        let chunks = client.fetch_program(request).await?.into_inner();
        let programs = self.switcher.programs();
        programs.receive(sha256, chunks.map_ok(|chunk| chunk.data)).await
    }
}
