//! Calls of administrators: begin, show, cancel and finalize. Any server handles them.

use bytes::Bytes;
use futures::{Stream, future::join_all};
use tonic::Status;
use trireme_base::{limits, status::ApiError};
use trireme_client::programs::ProgramError;
use trireme_kv::Consistency;
use trireme_proto::v1::{
    BeginUpgradeResponse, ProgramOrder, ProgramRequest, Release, Upgrade, UpgradeHeader, UpgradePhase,
};
use trireme_store::Member;

use super::{Upgrader, checks, record::Record, survey::Survey};

impl Upgrader {
    /// Checks the cluster, receives the program, sends it to the other servers, and stores the upgrade.
    pub async fn begin(
        &self,
        user: &str,
        header: &UpgradeHeader,
        chunks: impl Stream<Item = Result<Bytes, Status>>,
    ) -> Result<BeginUpgradeResponse, ApiError> {
        let refused = |problems| BeginUpgradeResponse {
            upgrade: None,
            problems,
        };
        let record = self.record(Consistency::Linearizable).await?;
        if let Some(running) = record.running() {
            return Ok(refused(vec![checks::of_running(running)]));
        }
        let survey = self.settled_survey().await;
        let problems = [checks::of_options(header), checks::of_cluster(&survey, header)].concat();
        if !problems.is_empty() || header.without_program {
            return Ok(refused(problems));
        }
        let programs = self.switcher.programs();
        let was_here = programs.has(&header.sha256);
        let accepted = self.accept(header, chunks, &survey).await;
        if !was_here && (accepted.is_err() || header.dry_run) {
            programs.remove(&header.sha256);
        }
        let upgrade = match accepted {
            Ok(release) => self.new_upgrade(user, header, release),
            Err(problems) => return Ok(refused(problems)),
        };
        if !header.dry_run {
            if let Some(problem) = self.store_first(&record, &upgrade).await? {
                return Ok(refused(vec![problem]));
            }
            tracing::warn!(user, sha256 = header.sha256, "an administrator began an upgrade");
        }
        Ok(BeginUpgradeResponse {
            upgrade: Some(upgrade),
            problems: Vec::new(),
        })
    }

    /// Receives and checks the program. Unless this is a dry run, all servers have it afterwards.
    async fn accept(
        &self,
        header: &UpgradeHeader,
        chunks: impl Stream<Item = Result<Bytes, Status>>,
        survey: &Survey,
    ) -> Result<Release, Vec<String>> {
        let programs = self.switcher.programs();
        let problem = |error: ProgramError| vec![error.to_string()];
        programs.receive(&header.sha256, chunks).await.map_err(problem)?;
        let release = programs.describe(&header.sha256).await.map_err(problem)?;
        let mut problems = checks::of_release(survey, &release);
        if problems.is_empty() && !header.dry_run {
            let others = self.peers.others();
            let prepared = join_all(others.iter().map(|member| self.prepare_on(member, &header.sha256))).await;
            problems.extend(prepared.into_iter().filter_map(Result::err));
        }
        if problems.is_empty() {
            Ok(release)
        } else {
            Err(problems)
        }
    }

    async fn prepare_on(&self, member: &Member, sha256: &str) -> Result<(), String> {
        let problem = |why: &str| format!("server {}: {why}", member.name);
        let client = self.peers.upgrades_client(member);
        let mut client = client.map_err(|error| problem(error.message()))?;
        let request = ProgramRequest {
            sha256: sha256.to_owned(),
        };
        match tokio::time::timeout(limits::UPGRADE_STEP_GRACE, client.prepare_program(request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(problem(status.message())),
            Err(_) => Err(problem("the program did not arrive in time; check the network")),
        }
    }

    fn new_upgrade(&self, user: &str, header: &UpgradeHeader, release: Release) -> Upgrade {
        Upgrade {
            cluster_id: self.cluster_id.clone(),
            order: Some(ProgramOrder {
                upgrade: self.environment.uid(),
                sha256: header.sha256.clone(),
                ready_timeout_seconds: header.ready_timeout_seconds,
            }),
            message: format!("all servers have {release}"),
            release: Some(release),
            user: user.to_owned(),
            began_at_seconds: self.environment.timestamp().as_second(),
            batch: header.batch,
            ..Upgrade::default()
        }
    }

    /// Stores a new upgrade. Returns the problem if another administrator was faster.
    async fn store_first(&self, record: &Record, upgrade: &Upgrade) -> Result<Option<String>, ApiError> {
        if record.replace(&*self.store, upgrade, None).await? {
            return Ok(None);
        }
        let other = self.show().await?.unwrap_or_default();
        Ok(Some(checks::of_running(&other)))
    }

    /// Returns the latest upgrade.
    pub async fn show(&self) -> Result<Option<Upgrade>, ApiError> {
        Ok(self.record(Consistency::Linearizable).await?.upgrade)
    }

    /// Stops the running upgrade. Returns the latest one.
    pub async fn cancel(&self, user: &str) -> Result<Option<Upgrade>, ApiError> {
        loop {
            let record = self.record(Consistency::Linearizable).await?;
            let Some(mut upgrade) = record.running().cloned() else {
                return Ok(record.upgrade);
            };
            upgrade.set_phase(UpgradePhase::Cancelled);
            upgrade.message = format!("{user} cancelled it at this step: {}", upgrade.message);
            if record.replace(&*self.store, &upgrade, None).await? {
                return Ok(Some(upgrade));
            }
        }
    }

    /// Raises the cluster version.
    ///
    /// # Errors
    /// `Conflict` if an upgrade runs, or if a server is not ready or does not support the version.
    pub async fn finalize(&self, user: &str, version: u32) -> Result<(), ApiError> {
        let record = self.record(Consistency::Linearizable).await?;
        if version <= self.store.cluster_version() {
            return Ok(());
        }
        let problems = match record.running() {
            Some(running) => vec![checks::of_running(running)],
            None => checks::of_finalize(&self.settled_survey().await, version),
        };
        if let Some(problem) = problems.into_iter().next() {
            return Err(ApiError::conflict_other(problem));
        }
        self.store.raise_cluster_version(version).await?;
        tracing::warn!(user, version, "an administrator raised the cluster version");
        Ok(())
    }

    /// Checks that the running upgrade has ordered a node to run this program. Nodes get no other program, and none at other times.
    pub async fn require_order(&self, node: &str, sha256: &str) -> Result<(), ApiError> {
        let record = self.record(Consistency::Serializable).await?;
        let is_ordered = record.running().is_some_and(|upgrade| {
            let is_same = upgrade.order.as_ref().is_some_and(|order| order.sha256 == sha256);
            is_same && upgrade.nodes.iter().any(|name| name == node)
        });
        if is_ordered {
            return Ok(());
        }
        Err(ApiError::forbidden(format!(
            "no upgrade has ordered node {node:?} to run this program"
        )))
    }
}
