//! Leader task. Polls all servers, raises alarms, and quarantines a server whose state hash differs from the
//! majority's.
//!
//! A quarantined server and a nearly full disk each raise an alarm that all servers know. If the states differ and no
//! majority agrees, writes stop. Each round starts from the current facts, so a new leader continues where the old one
//! stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};

use futures::future::join_all;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use trireme_engine::blocking;
use trireme_kv::space::{DiskSpace, Reserve};
use trireme_kv::{KvError, limits};
use trireme_mvcc::alarm::{Alarm, AlarmKind, WHOLE_CLUSTER};
use trireme_mvcc::command::Command;
use trireme_mvcc::hash::StateHash;
use trireme_mvcc::outcome::Outcome;
use trireme_proto::peer::v1 as proto;

use super::node::Node;
use super::pool::Purpose;
use super::retention::fullest_disk;
use super::view::Member;
use crate::integrity::{Difference, Verdict, judge};

/// Prefix of the causes of disk alarms that this task raises. It clears no others.
const DISK_CAUSE: &str = "its disk has only";

/// Cause of the quarantine of a server with a different state.
pub(crate) fn difference(index: u64) -> String {
    format!("its state at log index {index} differs from the majority's")
}

impl Node {
    /// Recorded state hashes of this server, by log index.
    pub(crate) fn samples(&self) -> BTreeMap<u64, StateHash> {
        self.samples.lock().unwrap_or_else(PoisonError::into_inner).all()
    }

    /// Reports the condition of this server.
    pub(crate) fn condition(&self) -> proto::ConditionResponse {
        let space = *self.space.borrow();
        let hashes = self.samples().into_iter().map(|(index, hash)| proto::HashSample {
            index,
            hash: hash.to_vec().into(),
        });
        proto::ConditionResponse {
            server_id: self.config.server_id,
            quarantine: self.gate.cause().unwrap_or_default(),
            hashes: hashes.collect(),
            free_bytes: space.free_bytes,
            low_space: space.low,
        }
    }

    /// Quarantines this server.
    pub(crate) fn quarantine(&self, cause: &str) {
        self.gate.close(cause);
    }

    /// Raises an alarm. Returns false if it was active already.
    pub(crate) async fn raise_alarm(&self, alarm: Alarm) -> Result<bool, KvError> {
        self.propose_alarm(&Command::RaiseAlarm(alarm)).await
    }

    /// Clears an alarm. Returns whether it was active.
    pub async fn clear_alarm(&self, kind: AlarmKind, member: u64) -> Result<bool, KvError> {
        self.propose_alarm(&Command::ClearAlarm { kind, member }).await
    }

    async fn propose_alarm(&self, command: &Command) -> Result<bool, KvError> {
        match self.propose(command.check_and_encode()?).await? {
            Outcome::Alarm(changed) => Ok(changed),
            other => Err(KvError::UnknownOutcome(format!(
                "unexpected result of an alarm command: {other:?}"
            ))),
        }
    }

    /// Polls another server; `None` without a timely response.
    pub(crate) async fn ask_condition(&self, member: &Member) -> Option<proto::ConditionResponse> {
        let mut pick = self.pool.get(member.id, &member.peer_address, Purpose::Forward).ok()?;
        let asked = pick.client.condition(proto::ConditionRequest {});
        match tokio::time::timeout(self.timeout(limits::CONDITION_TIMEOUT), asked).await {
            Ok(Ok(answer)) => Some(answer.into_inner()).filter(|answer| answer.server_id == member.id),
            // Forwarded requests share this connection and handle its errors.
            Ok(Err(_)) | Err(_) => None,
        }
    }

    async fn request_quarantine(&self, member: &Member, difference: &Difference) {
        let request = proto::QuarantineRequest {
            index: difference.index,
            expected: difference.expected.to_vec().into(),
        };
        let Ok(mut pick) = self.pool.get(member.id, &member.peer_address, Purpose::Forward) else {
            return;
        };
        // The next round repeats this if the message is lost.
        let _ = tokio::time::timeout(self.timeout(limits::CONDITION_TIMEOUT), pick.client.quarantine(request)).await;
    }
}

/// Task that checks the free space on this server's disk.
pub(crate) async fn watch_space(node: Arc<Node>, stop: CancellationToken) {
    let mut reserve = Reserve::new(&node.config.data_dir, node.config.space);
    let mut ticks = tokio::time::interval(limits::SPACE_CHECK_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        let checked = blocking::run(move || {
            let space = reserve.check();
            (reserve, space)
        });
        let Ok((back, space)) = checked.await else { return };
        reserve = back;
        match space {
            Ok(space) => {
                node.space.send_replace(node.full_disk.apply(space));
            }
            Err(error) => tracing::warn!(%error, "cannot read the free disk space"),
        }
    }
}

/// Task of the integrity checks. It acts only on the leader.
pub(crate) struct IntegrityMonitor {
    node: Arc<Node>,
}

impl IntegrityMonitor {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }

    /// Runs until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(limits::CONDITION_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let round = async {
                ticks.tick().await;
                let leads = self.node.views.leadership.borrow().is_some();
                if !leads {
                    self.node.fullest_disk.send_replace(DiskSpace::default());
                } else if let Err(error) = self.round().await {
                    // The next round tries again.
                    tracing::debug!(%error, "cannot update the alarms; the next round tries again");
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = round => {}
            }
        }
    }

    async fn round(&self) -> Result<(), KvError> {
        let members = self.node.view().members;
        let own = self.node.config.server_id;
        let others = members.iter().filter(|member| member.id != own);
        let asked = others.map(async |member| (member.id, self.node.ask_condition(member).await));
        let mut conditions: BTreeMap<u64, proto::ConditionResponse> = join_all(asked)
            .await
            .into_iter()
            .filter_map(|(id, condition)| Some((id, condition?)))
            .collect();
        conditions.insert(own, self.node.condition());
        let in_service = conditions.values().filter(|condition| condition.quarantine.is_empty());
        let disks = in_service.map(|condition| DiskSpace {
            free_bytes: condition.free_bytes,
            low: condition.low_space,
        });
        self.node.fullest_disk.send_replace(fullest_disk(disks));
        self.clear_alarms_of_removed(&members).await?;
        self.update_alarms(&conditions).await?;
        self.compare_hashes(&members, &conditions).await
    }

    /// Clears alarms of servers that are not members any more.
    async fn clear_alarms_of_removed(&self, members: &[Member]) -> Result<(), KvError> {
        for alarm in self.node.engine.alarms() {
            let known = alarm.member == WHOLE_CLUSTER || members.iter().any(|member| member.id == alarm.member);
            if !known {
                self.node.clear_alarm(alarm.kind, alarm.member).await?;
            }
        }
        Ok(())
    }

    async fn update_alarms(&self, conditions: &BTreeMap<u64, proto::ConditionResponse>) -> Result<(), KvError> {
        for (member, condition) in conditions {
            if !condition.quarantine.is_empty() {
                self.set(AlarmKind::Corrupt, *member, Some(condition.quarantine.clone()))
                    .await?;
            }
            // The disk of a quarantined server does not matter.
            let low = condition.low_space && condition.quarantine.is_empty();
            let cause = low.then(|| format!("{DISK_CAUSE} {} MiB left", condition.free_bytes >> 20));
            let ours = |alarm: &Alarm| alarm.member == *member && alarm.cause.starts_with(DISK_CAUSE);
            if cause.is_some() || self.node.engine.alarms().iter().any(ours) {
                self.set(AlarmKind::NoSpace, *member, cause).await?;
            }
        }
        Ok(())
    }

    async fn compare_hashes(
        &self,
        members: &[Member],
        conditions: &BTreeMap<u64, proto::ConditionResponse>,
    ) -> Result<(), KvError> {
        let voters: BTreeSet<u64> = members
            .iter()
            .filter(|member| member.voter)
            .map(|member| member.id)
            .collect();
        let trusted = conditions
            .iter()
            .filter(|(_, condition)| condition.quarantine.is_empty());
        let hashes = trusted.map(|(id, condition)| (*id, remembered(condition))).collect();
        let Verdict { odd, split } = judge(&voters, &hashes);
        for (id, found) in &odd {
            tracing::error!(
                server = id,
                index = found.index,
                "the state of a server differs from the majority's"
            );
            if *id == self.node.config.server_id {
                self.node.quarantine(&difference(found.index));
                return Ok(());
            }
            if let Some(member) = members.iter().find(|member| member.id == *id) {
                self.node.request_quarantine(member, found).await;
            }
        }
        match split {
            Some(index) => {
                let cause = format!("the servers' states differ at log index {index}, and no majority agrees");
                self.set(AlarmKind::Corrupt, WHOLE_CLUSTER, Some(cause)).await
            }
            // The divergent server is known and quarantined. The others agree.
            None if !odd.is_empty() => self.set(AlarmKind::Corrupt, WHOLE_CLUSTER, None).await,
            None => Ok(()),
        }
    }

    /// Raises the alarm if there is a cause, else clears it.
    async fn set(&self, kind: AlarmKind, member: u64, cause: Option<String>) -> Result<(), KvError> {
        let raised = self
            .node
            .engine
            .alarms()
            .iter()
            .any(|alarm| alarm.kind == kind && alarm.member == member);
        match cause {
            Some(cause) if !raised => {
                tracing::error!(?kind, member, cause, "raising an alarm");
                self.node.raise_alarm(Alarm { kind, member, cause }).await?;
            }
            None if raised => {
                tracing::info!(?kind, member, "clearing an alarm");
                self.node.clear_alarm(kind, member).await?;
            }
            Some(_) | None => {}
        }
        Ok(())
    }
}

/// Reads the hashes that a server reported, without invalid ones.
pub(super) fn remembered(condition: &proto::ConditionResponse) -> BTreeMap<u64, StateHash> {
    let hashes = condition.hashes.iter();
    hashes
        .filter_map(|sample| Some((sample.index, StateHash::try_from(&sample.hash[..]).ok()?)))
        .collect()
}
