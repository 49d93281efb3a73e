//! Collects the status of all servers, in parallel and with a short timeout.

use std::collections::BTreeMap;

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use trireme_base::limits;
use trireme_client::NoQuorum;
use trireme_cluster::backups::Records;
use trireme_kv::{
    Consistency,
    flow_control::{LevelUsage, PriorityLevel},
};
use trireme_proto::{
    release,
    v1::{self, ServerStatusRequest, ServerStatusResponse, StatusResponse},
};
use trireme_store::{Member, Role, StoreStatus};
use trireme_world::eviction_rate::paused_evictions;

use super::{
    ClusterService, alarms,
    health::{Health, StatusResult, count_voters, furthest, is_suspect, judge},
};

/// Returns this server's status, as other servers receive it.
#[must_use]
pub(crate) fn local_status(status: StoreStatus, name: &str) -> ServerStatusResponse {
    ServerStatusResponse {
        id: status.id,
        name: name.to_owned(),
        process_id: i64::from(std::process::id()),
        role: status.role.to_string(),
        applied_revision: status.applied_revision,
        applied_index: status.state_hash_index,
        state_hash: status.state_hash,
        version: release::own().version.clone(),
        release: Some(release::own().clone()),
        term: status.term,
        quarantine: String::new(),
        idle_ms: u64::try_from(status.idle.as_millis()).unwrap_or(u64::MAX),
        priority_levels: status.flow_control.by_level().map(level_to_wire).to_vec(),
        certificates: Vec::new(),
        world_revision: 0,
        authority_step: 0,
        authority: String::new(),
        misses_leader: false,
        has_cluster_key: None,
        latency_warnings: status.latency_warnings,
    }
}

fn level_to_wire((level, used): (PriorityLevel, LevelUsage)) -> v1::PriorityLevelUse {
    v1::PriorityLevelUse {
        name: level.name().to_owned(),
        seats_in_use: used.seats_in_use,
        seats: used.seats,
        waiting: used.waiting,
        answer_bytes: used.response_bytes,
        admitted: used.admitted,
        refused: used.refused,
    }
}

impl ClusterService {
    pub(crate) async fn members_status(&self) -> StatusResponse {
        let own = self.control.status();
        let members = self.control.members();
        let mut answers: BTreeMap<u64, StatusResult> = BTreeMap::new();
        let mut asked: FuturesUnordered<_> = members
            .iter()
            .filter(|member| member.id != own.id)
            .map(|member| self.ask(member))
            .collect();
        while let Some((id, answer)) = asked.next().await {
            answers.insert(id, answer);
        }
        let own_name = members
            .iter()
            .find(|member| member.id == own.id)
            .map_or("", |member| member.name.as_str());
        let mut own_status = local_status(self.control.status(), own_name);
        own_status.has_cluster_key = Some(self.recovery.require_key().is_ok());
        answers.insert(own.id, Ok(own_status));
        let quarantined: BTreeMap<u64, String> = answers
            .iter()
            .filter_map(|(id, answer)| Some((*id, answer.as_ref().ok()?.quarantine.clone())))
            .filter(|(_, cause)| !cause.is_empty())
            .collect();
        let furthest = furthest(&answers);
        let again = self.look_again(&members, &answers, furthest).await;
        let (voters, voters_answering) = count_voters(&members, &answers);
        // The status must also be readable if the store is not.
        let unfetched_recovery_key = self.recovery.unfetched().await.ok().flatten().unwrap_or_default();
        let backups = self.backups.read(&members, Consistency::Serializable).await.ok();
        let mut status = StatusResponse {
            cluster_id: self.cluster_id.clone(),
            members: Vec::with_capacity(members.len()),
            leader_id: own.leader_id.unwrap_or(0),
            term: own.term,
            alarms: self.alarms(&members, &quarantined),
            voters,
            voters_answering,
            unfetched_recovery_key,
            backups: backups.as_ref().map(Records::status),
            cluster_version: self.control.cluster_version(),
        };
        status.alarms.extend(backups.iter().flat_map(Records::alarms));
        let lost = NoQuorum::of(&status);
        if lost.is_some() {
            // The former leader does not know yet that it has no followers.
            status.leader_id = 0;
        }
        for member in &members {
            let answer = answers.get(&member.id);
            let health = match (judge(member, answer, again.get(&member.id), furthest), lost) {
                (health @ (Health::Quarantined { .. } | Health::Unreachable { .. }), _) | (health, None) => health,
                (_, Some(lost)) => Health::NoQuorum(lost),
            };
            status.members.push(describe(member, answer, &health));
        }
        status
    }

    fn alarms(&self, members: &[Member], quarantined: &BTreeMap<u64, String>) -> Vec<v1::Alarm> {
        let mut all = alarms::describe(&self.control.alarms(), members, quarantined);
        let paused = self.world.read(|world| paused_evictions(world.zones()));
        all.extend(paused.as_deref().map(alarms::evictions_paused));
        all
    }

    /// Asks servers that may be stalled again, after a pause in which a working server makes progress.
    async fn look_again(
        &self,
        members: &[Member],
        answers: &BTreeMap<u64, StatusResult>,
        furthest: u64,
    ) -> BTreeMap<u64, StatusResult> {
        let suspects: Vec<&Member> = members
            .iter()
            .filter(|member| {
                let answer = answers.get(&member.id).and_then(|answer| answer.as_ref().ok());
                answer.is_some_and(|answer| is_suspect(answer, furthest))
            })
            .collect();
        if suspects.is_empty() {
            return BTreeMap::new();
        }
        tokio::time::sleep(limits::STALLED_LOOK_PAUSE).await;
        let asked = suspects.into_iter().map(|member| self.ask_any(member));
        join_all(asked).await.into_iter().collect()
    }

    /// Asks a server, which can be this one.
    async fn ask_any(&self, member: &Member) -> (u64, StatusResult) {
        let own = self.control.status();
        if member.id == own.id {
            (own.id, Ok(local_status(own, &member.name)))
        } else {
            self.ask(member).await
        }
    }

    pub(super) async fn ask(&self, member: &Member) -> (u64, StatusResult) {
        let asked = self.peers.status_of(member, ServerStatusRequest::default());
        let answer = tokio::time::timeout(limits::SERVER_STATUS_TIMEOUT, asked).await;
        let answer = match answer {
            Ok(Ok(answer)) if answer.id == member.id => Ok(answer),
            Ok(Ok(answer)) => Err(format!("server {} answers at {}", answer.id, member.api_address)),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!(
                "no answer within {} ms",
                limits::SERVER_STATUS_TIMEOUT.as_millis()
            )),
        };
        (member.id, answer)
    }
}

fn describe(member: &Member, answer: Option<&StatusResult>, health: &Health) -> v1::Member {
    let mut described = v1::Member {
        id: member.id,
        name: member.name.clone(),
        api_address: member.api_address.clone(),
        peer_address: member.peer_address.clone(),
        role: "Unknown".to_owned(),
        health: health.word().to_owned(),
        health_message: health.message(),
        ..v1::Member::default()
    };
    if let Some(Ok(answer)) = answer {
        described.process_id = answer.process_id;
        described.version.clone_from(&answer.version);
        described.release.clone_from(&answer.release);
        let notes = [&described.health_message].into_iter().chain(&answer.latency_warnings);
        let notes: Vec<&str> = notes.map(String::as_str).filter(|note| !note.is_empty()).collect();
        described.health_message = notes.join("; ");
        // A damaged server's report about its state is not reliable.
        if !matches!(health, Health::Quarantined { .. }) {
            described.role.clone_from(&answer.role);
            if matches!(health, Health::NoQuorum(_)) && described.role == Role::Leader.to_string() {
                described.role = Role::Follower.to_string();
            }
            described.applied_revision = answer.applied_revision;
            described.applied_index = answer.applied_index;
            described.state_hash.clone_from(&answer.state_hash);
            described.priority_levels.clone_from(&answer.priority_levels);
        }
    }
    described
}
