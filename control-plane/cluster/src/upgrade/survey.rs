//! Programs and health of all servers and agents at one moment. Pure.

use std::collections::{BTreeMap, BTreeSet};

use trireme_base::limits;
use trireme_proto::{
    release,
    v1::{ProgramReport, ProgramStatus, Release},
};
use trireme_store::Member;

/// Reports of all servers.
#[derive(Debug, Clone)]
pub(super) struct Survey {
    /// Raft id of the server that has asked.
    pub(super) own_id: u64,
    pub(super) cluster_version: u32,
    /// The members, ordered by id.
    pub(super) servers: Vec<SurveyedServer>,
    /// Names of all nodes, connected or not.
    pub(super) nodes: BTreeSet<String>,
}

/// Report of one server.
#[derive(Debug, Clone)]
pub(super) struct SurveyedServer {
    pub(super) member: Member,
    /// The report, or the reason why there is none.
    pub(super) report: Result<ProgramReport, String>,
    /// Least difference between its clock and that of the asking server, in milliseconds.
    pub(super) clock_offset_ms: i64,
}

impl SurveyedServer {
    pub(super) fn program(&self) -> Option<&ProgramStatus> {
        self.report.as_ref().ok()?.program.as_ref()
    }
}

impl Survey {
    pub(super) fn server(&self, id: u64) -> Option<&SurveyedServer> {
        self.servers.iter().find(|server| server.member.id == id)
    }

    /// Returns the programs of the connected agents, by the name of the node.
    pub(super) fn agents(&self) -> BTreeMap<&str, &ProgramStatus> {
        let reports = self.servers.iter().filter_map(|server| server.report.as_ref().ok());
        let agents = reports.flat_map(|report| &report.nodes);
        agents.map(|(name, program)| (name.as_str(), program)).collect()
    }

    /// Returns one sentence for each server that is not ready, is behind, or has another state.
    pub(super) fn unready_servers(&self) -> Vec<String> {
        let sentence = |server: &SurveyedServer| {
            let why = self.check_ready(server).err()?;
            Some(format!("server {} {why}", server.member.name))
        };
        self.servers.iter().filter_map(sentence).collect()
    }

    fn check_ready(&self, server: &SurveyedServer) -> Result<(), String> {
        let report = server.report.as_ref();
        let report = report.map_err(|why| format!("does not respond ({why})"))?;
        if !report.not_ready.is_empty() {
            return Err(format!("is not ready ({})", report.not_ready));
        }
        if server.program().is_some_and(|program| program.on_trial) {
            return Err("tries a new program".to_owned());
        }
        if !server.member.voter {
            return Err("is still joining".to_owned());
        }
        let own = self.server(self.own_id).and_then(|own| own.report.as_ref().ok());
        let own = &own.ok_or("cannot be compared with a member")?.state_hashes;
        let hashes = &report.state_hashes;
        let [own_last, last] = [own, hashes].map(|all| all.keys().next_back().copied().unwrap_or(0));
        let is_near = own_last.saturating_sub(last) <= limits::CATCHING_UP_ENTRIES;
        match hashes.iter().rfind(|(index, _)| own.contains_key(*index)) {
            Some((index, hash)) if own.get(index) != Some(hash) => {
                Err(format!("has another state at log index {index}"))
            }
            Some(_) if is_near => Ok(()),
            Some(_) | None => Err("has not caught up".to_owned()),
        }
    }
}

/// Returns the release of a program.
pub(super) fn release_of(program: &ProgramStatus) -> Release {
    release::or_first(program.release.as_ref())
}

/// Returns true if an upgrade can give this release to the process.
pub(super) fn can_run(program: &ProgramStatus, target: &Release) -> bool {
    program.can_switch && release_of(program).architecture == target.architecture
}

/// Lists names for a message: `a, b, c and 7 more`.
pub(super) fn listed(names: &[&str]) -> String {
    let (shown, rest) = names.split_at(names.len().min(limits::UPGRADE_NAMES_LISTED));
    match rest.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
