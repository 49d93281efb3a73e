//! Task of every server: follows the record of a running upgrade, and advances it while this server leads.

use std::{convert::Infallible, sync::Arc};

use tokio::time::Instant;
use trireme_base::{limits, status::ApiError};
use trireme_kv::{Consistency, Leadership};
use trireme_proto::v1::{ProgramOrder, Upgrade, UpgradePhase};

use super::{
    Upgrader,
    plan::{self, Step},
    record::Record,
    survey::listed,
};

/// Identifies a step that this server works on as the leader: term, order, server and nodes.
type StepKey = (Leadership, ProgramOrder, u64, Vec<String>);

impl Upgrader {
    /// Runs until it is dropped.
    pub async fn run(self: Arc<Self>) -> Infallible {
        let mut step = None;
        loop {
            let local = self.record(Consistency::Serializable).await;
            if !local.is_ok_and(|record| record.running().is_some()) {
                tokio::time::sleep(limits::UPGRADE_IDLE_PERIOD).await;
                continue;
            }
            if let Err(error) = self.take_turn(&mut step).await {
                tracing::debug!(%error, "cannot work on the upgrade now");
            }
            tokio::time::sleep(limits::UPGRADE_STEP_PERIOD).await;
        }
    }

    pub(super) async fn record(&self, consistency: Consistency) -> Result<Record, ApiError> {
        Ok(Record::read(&*self.store, &self.cluster_id, consistency).await?)
    }

    async fn take_turn(&self, step: &mut Option<(StepKey, Instant)>) -> Result<(), ApiError> {
        // A server that replays its log sees orders that are over.
        let record = self.record(Consistency::Linearizable).await?;
        let Some(upgrade) = record.running() else {
            return Ok(());
        };
        let order = upgrade.order.clone().unwrap_or_default();
        for node in &upgrade.nodes {
            self.sessions.order_program(node, &order);
        }
        let leadership = *self.store.leadership().borrow();
        if upgrade.server == self.store.server_id() && (leadership.is_none() || self.peers.others().is_empty()) {
            self.restart(&order).await;
        }
        let Some(leadership) = leadership else {
            return Ok(());
        };
        let key = (leadership, order, upgrade.server, upgrade.nodes.clone());
        step.take_if(|(present, _)| *present != key);
        let waited = step.get_or_insert_with(|| (key, Instant::now())).1.elapsed();
        let next = match plan::next(upgrade, &self.survey().await, waited) {
            Step::HandOver(successor) => return Ok(self.store.transfer_leadership(successor).await?),
            Step::Wait(_) if waited < limits::UPGRADE_STALL => return Ok(()),
            next => advanced(upgrade, next),
        };
        if next != *upgrade && record.replace(&*self.store, &next, Some(leadership)).await? {
            tracing::info!(
                step = next.message,
                phase = next.phase().as_str_name(),
                "the upgrade advanced"
            );
        }
        Ok(())
    }

    /// Restarts this server with the new program, unless another server has failed since the leader gave the order.
    async fn restart(&self, order: &ProgramOrder) {
        if self.switcher.status().needs(order) && self.survey().await.unready_servers().is_empty() {
            self.switcher.follow(order, self.fetch(&order.sha256)).await;
        }
    }
}

/// Returns the record after a step.
pub(super) fn advanced(upgrade: &Upgrade, step: Step) -> Upgrade {
    let mut next = upgrade.clone();
    let release = upgrade.release.clone().unwrap_or_default();
    match step {
        Step::HandOver(_) => {}
        Step::Wait(why) => next.message = format!("waiting: {why}"),
        Step::Server(id, name) => {
            next.message = format!("server {name} restarts with {release}");
            (next.server, next.nodes) = (id, Vec::new());
        }
        Step::Nodes(names, left) => {
            let shown = listed(&names.iter().map(String::as_str).collect::<Vec<_>>());
            next.message = match left - names.len() {
                0 => format!("the agents of {shown} restart with {release}"),
                later => format!("the agents of {shown} restart with {release}; {later} more follow"),
            };
            (next.server, next.nodes) = (0, names);
        }
        Step::Done(result) => {
            next.set_phase(UpgradePhase::Done);
            next.message = result;
        }
        Step::Fail(why) => {
            next.set_phase(UpgradePhase::Failed);
            next.message = why;
        }
    }
    next
}
