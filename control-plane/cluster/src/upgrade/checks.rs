//! Reasons to refuse an upgrade or a new cluster version. Each is a sentence with its remedy. Pure.

use trireme_base::limits;
use trireme_proto::v1::{Release, Upgrade, UpgradeHeader};

use super::survey::{Survey, SurveyedServer, can_run, listed, release_of};

/// Fewest voters that keep their quorum while one restarts.
const VOTERS_MIN: usize = 3;

/// Returns the problem that a running upgrade is for another one.
pub(super) fn of_running(upgrade: &Upgrade) -> String {
    let began = jiff::Timestamp::from_second(upgrade.began_at_seconds).unwrap_or_default();
    format!(
        "{} began an upgrade to {} at {began}; wait for its end, or stop it with `trireme cluster upgrade --cancel`",
        upgrade.user,
        upgrade.release.clone().unwrap_or_default()
    )
}

/// Checks the options of an upgrade.
pub(super) fn of_options(header: &UpgradeHeader) -> Vec<String> {
    let mut problems = Vec::new();
    let (batch_max, timeout_max) = (limits::UPGRADE_BATCH_MAX, limits::UPGRADE_READY_TIMEOUT_MAX_SECONDS);
    if !(1..=batch_max).contains(&header.batch) {
        problems.push(format!("--batch must be between 1 and {batch_max}"));
    }
    if !(1..=timeout_max).contains(&header.ready_timeout_seconds) {
        problems.push(format!("--ready-timeout must be between 1 s and {timeout_max} s"));
    }
    problems
}

/// Checks all that needs no program.
pub(super) fn of_cluster(survey: &Survey, header: &UpgradeHeader) -> Vec<String> {
    let mut problems = unready(survey);
    if survey.servers.len() < VOTERS_MIN && !header.allow_outage {
        problems.push(format!(
            "with fewer than {VOTERS_MIN} servers, the API is down while one restarts; add servers, or pass --allow-outage"
        ));
    }
    for server in &survey.servers {
        let sentence = |why: String| format!("server {} {why}", server.member.name);
        problems.extend(of_server(server, header).into_iter().map(sentence));
    }
    problems
}

fn unready(survey: &Survey) -> Vec<String> {
    let with_remedy = |why: String| format!("{why}; start it, wait for it, or replace it (`trireme cluster status`)");
    survey.unready_servers().into_iter().map(with_remedy).collect()
}

fn of_server(server: &SurveyedServer, header: &UpgradeHeader) -> Vec<String> {
    let (Ok(report), Some(program)) = (&server.report, server.program()) else {
        return Vec::new();
    };
    let mut problems = Vec::new();
    if !program.can_switch {
        problems.push("runs inside another program; replace that program".to_owned());
    }
    let (own, wanted) = (release_of(program).architecture, &header.architecture);
    if !wanted.is_empty() && own != *wanted {
        problems.push(format!(
            "has an {own} processor, but the program is for {wanted}; use the file for {own}"
        ));
    }
    let needed = header.size_bytes.saturating_add(limits::UPGRADE_SPARE_BYTES);
    if report.free_bytes < needed {
        problems.push(format!(
            "has {} MiB free on its disk, but needs {} MiB; free some space",
            report.free_bytes >> 20,
            needed >> 20
        ));
    }
    if server.clock_offset_ms.abs() > limits::UPGRADE_CLOCK_OFFSET_MAX_MS {
        problems.push(format!(
            "has a clock that differs from another server's by {} s; set the clocks, for example with NTP",
            server.clock_offset_ms.abs() / 1_000
        ));
    }
    problems
}

/// Checks that a release can take over the cluster.
pub(super) fn of_release(survey: &Survey, release: &Release) -> Vec<String> {
    let mut problems = Vec::new();
    problems.extend(
        release
            .supports(survey.cluster_version)
            .err()
            .map(|why| why.to_string()),
    );
    let (mut too_old, mut too_new) = (Vec::new(), Vec::new());
    for (name, program) in survey.agents() {
        let agent = release_of(program);
        if release.serves_agent(&agent).is_ok() {
            continue;
        }
        if agent.is_older_than(release) {
            too_old.push(name);
        } else if !can_run(program, release) {
            // The other agents go back before the servers do.
            too_new.push(name);
        }
    }
    if !too_new.is_empty() {
        problems.push(format!(
            "the agents of {} are too new for servers of {release}, and cannot run this file; install that release on them \
             first, and restart them",
            listed(&too_new)
        ));
    }
    if !too_old.is_empty() {
        problems.push(format!(
            "the agents of {} are too old for servers of {release}; run this command with the servers' present program first",
            listed(&too_old)
        ));
    }
    problems
}

/// Checks that the cluster version can rise to `version`.
pub(super) fn of_finalize(survey: &Survey, version: u32) -> Vec<String> {
    if version != survey.cluster_version + 1 {
        return vec![format!(
            "the cluster version is {}, and rises by one at a time",
            survey.cluster_version
        )];
    }
    let mut problems = unready(survey);
    for server in &survey.servers {
        let release = server.program().map(release_of);
        if let Some(release) = release.filter(|release| release.supports(version).is_err()) {
            problems.push(format!(
                "server {} runs {release}, which does not support cluster version {version}; run `trireme cluster upgrade` first",
                server.member.name
            ));
        }
    }
    problems
}
