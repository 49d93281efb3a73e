//! Chooses the next step of an upgrade. Pure.
//!
//! One server restarts at a time, and only while all others are ready. The leader is last. No agent is ever newer than a server:
//! agents follow the servers upwards, and precede them on the way back.

use std::time::Duration;

use trireme_base::limits;
use trireme_proto::v1::{ProgramOrder, Upgrade};

use super::survey::{Survey, SurveyedServer, can_run, listed, release_of};

/// Next step of an upgrade.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Wait, for this reason.
    Wait(String),
    /// Restart the server with this id and name.
    Server(u64, String),
    /// Transfer the leadership to this server.
    HandOver(u64),
    /// Restart these agents. So many are left in all.
    Nodes(Vec<String>, usize),
    /// End, with this result.
    Done(String),
    /// Stop, for this reason.
    Fail(String),
}

/// Returns the next step for the leader, which has made the survey. `waited` is the time that it has spent on the present one.
pub(super) fn next(upgrade: &Upgrade, survey: &Survey, waited: Duration) -> Step {
    let order = upgrade.order.clone().unwrap_or_default();
    if let Some(failure) = failure(&order, survey) {
        return Step::Fail(failure);
    }
    let Some(why) = unfinished(upgrade, &order, survey) else {
        return choose(upgrade, &order, survey, waited);
    };
    // A step has two starts: the trial, and then the new or the old program.
    let patience = 2 * Duration::from_secs(order.ready_timeout_seconds.into()) + limits::UPGRADE_STEP_GRACE;
    if waited > patience {
        return Step::Fail(format!("no progress for {} s: {why}", waited.as_secs()));
    }
    let is_next = |own: &SurveyedServer| own.member.id == upgrade.server && !runs(own, &order);
    let must_hand_over = survey.server(survey.own_id).is_some_and(is_next) && survey.unready_servers().is_empty();
    let others = survey.servers.iter().filter(|other| other.member.id != survey.own_id);
    match others.max_by_key(|other| runs(other, &order)) {
        Some(successor) if must_hand_over => Step::HandOver(successor.member.id),
        Some(_) | None => Step::Wait(why),
    }
}

fn runs(server: &SurveyedServer, order: &ProgramOrder) -> bool {
    server.program().is_some_and(|program| program.sha256 == order.sha256)
}

/// Returns the first failure that a server or agent reports.
fn failure(order: &ProgramOrder, survey: &Survey) -> Option<String> {
    let servers = survey.servers.iter();
    let servers = servers.filter_map(|server| Some(("server", server.member.name.as_str(), server.program()?)));
    let agents = survey.agents().into_iter();
    let mut all = servers.chain(agents.map(|(name, program)| ("node", name, program)));
    let (role, name, program) = all.find(|(_, _, program)| program.failed_upgrade == order.upgrade)?;
    Some(format!(
        "{role} {name} stays with {}: {}",
        release_of(program),
        program.failure
    ))
}

/// Returns the reason why the next step must wait.
fn unfinished(upgrade: &Upgrade, order: &ProgramOrder, survey: &Survey) -> Option<String> {
    if let Some(why) = survey.unready_servers().into_iter().next() {
        return Some(why);
    }
    if let Some(server) = survey.server(upgrade.server).filter(|server| !runs(server, order)) {
        return Some(format!("server {} has not restarted", server.member.name));
    }
    let agents = survey.agents();
    let mut late = Vec::new();
    for name in upgrade.nodes.iter().filter(|name| survey.nodes.contains(*name)) {
        let program = agents.get(name.as_str());
        if program.is_none_or(|program| program.sha256 != order.sha256) {
            late.push(name.as_str());
        }
    }
    (!late.is_empty()).then(|| format!("the agents of {} are not back", listed(&late)))
}

/// Chooses the next server or agents.
fn choose(upgrade: &Upgrade, order: &ProgramOrder, survey: &Survey, waited: Duration) -> Step {
    let target = upgrade.release.clone().unwrap_or_default();
    let agents = survey.agents();
    let (mut waiting, mut newer, mut unable) = (Vec::new(), Vec::new(), Vec::new());
    for (name, program) in agents.iter().filter(|(_, program)| program.sha256 != order.sha256) {
        if !can_run(program, &target) {
            unable.push(*name);
            continue;
        }
        waiting.push(*name);
        if target.is_older_than(&release_of(program)) {
            newer.push(*name);
        }
    }
    let batch = |names: &[&str]| {
        // A node that fails each time must not hold up the others when the command is repeated.
        let mut names = names.to_vec();
        names.sort_by_key(|name| agents.get(*name).is_some_and(|program| !program.failure.is_empty()));
        let names = names.into_iter().take(upgrade.batch as usize);
        Step::Nodes(names.map(str::to_owned).collect(), waiting.len())
    };
    if !newer.is_empty() {
        return batch(&newer);
    }
    let servers = survey.servers.iter().filter(|server| !runs(server, order));
    if let Some(server) = servers.min_by_key(|server| server.member.id == survey.own_id) {
        return Step::Server(server.member.id, server.member.name.clone());
    }
    if !waiting.is_empty() {
        return batch(&waiting);
    }
    let nodes = survey.nodes.iter().map(String::as_str);
    let absent: Vec<&str> = nodes.filter(|name| !agents.contains_key(name)).collect();
    if !absent.is_empty() && waited < limits::UPGRADE_ABSENT_NODES_WAIT {
        return Step::Wait(format!("the agents of {} are not connected", listed(&absent)));
    }
    let mut result = format!(
        "{} of {} servers and {} of {} nodes run {target}",
        survey.servers.len(),
        survey.servers.len(),
        agents.len() - unable.len(),
        agents.len() + absent.len()
    );
    for (names, why) in [
        (absent, "not connected; run the same command when they are back"),
        (unable, "cannot run this file; install their package and restart them"),
    ] {
        if !names.is_empty() {
            result.push_str(&format!("; left out: {} ({why})", listed(&names)));
        }
    }
    Step::Done(result)
}
