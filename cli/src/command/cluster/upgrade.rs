//! `cluster upgrade` and `cluster finalize` commands. The servers do the work; these commands begin it and show its progress.

mod program;

use std::collections::BTreeSet;
use std::future::ready;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use futures::{StreamExt, stream};
use program::Program;
use tokio::time::Instant;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::{say, size};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{duration, limits};
use trireme_client::programs::chunks_of;
use trireme_client::{ApiError, ClientError, Link};
use trireme_proto::v1::upgrades_client::UpgradesClient;
use trireme_proto::v1::{
    BeginUpgradeRequest, BeginUpgradeResponse, CancelUpgradeRequest, FinalizeUpgradeRequest, ShowUpgradeRequest,
    StatusResponse, Upgrade, UpgradeHeader, UpgradePhase,
};

use crate::local::progress::Progress;

/// Flags of `cluster upgrade`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster upgrade trireme_0.2.0_amd64.deb --dry-run
  trireme cluster upgrade trireme_0.2.0_amd64.deb
  trireme cluster upgrade trireme_0.1.0_amd64.deb     go back
  trireme cluster upgrade                             show the latest upgrade
  trireme cluster upgrade --cancel

It checks the cluster, and sends the program to the servers. They restart one after the other, the leader last. Then the agents
restart, and their containers keep running. A server or agent that is not ready in time returns to its old program, and the
upgrade stops. The upgrade goes on if this command is interrupted. You can go back until you run `trireme cluster finalize`.")]
pub(super) struct UpgradeArgs {
    /// The program, or the .deb, .rpm or .tar.gz of a release
    path: Option<PathBuf>,
    /// Run the checks only
    #[arg(long, requires = "path")]
    dry_run: bool,
    /// Stop the running upgrade after its present step
    #[arg(long, conflicts_with = "path")]
    cancel: bool,
    /// Number of agents that restart at the same time
    #[arg(long, default_value_t = 10, value_name = "COUNT")]
    batch: u32,
    /// Time within which each server and agent must be ready with the new program
    #[arg(long, default_value = "2m", value_name = "DURATION", value_parser = duration::parse)]
    ready_timeout: Duration,
    /// Go on without a recent verified backup
    #[arg(long)]
    without_backup: bool,
    /// Go on with fewer than three servers; the API is down while one restarts
    #[arg(long)]
    allow_outage: bool,
}

pub(super) async fn run(args: UpgradeArgs, session: &Session) -> Result<()> {
    if args.cancel {
        return cancel(session).await;
    }
    let progress = Progress::start();
    let upgrade = match &args.path {
        Some(path) => begin(&args, path, session, &progress).await?,
        None => match latest(session).await? {
            Some(upgrade) => upgrade,
            None => return say("This cluster has had no upgrade."),
        },
    };
    if args.dry_run {
        let release = upgrade.release.unwrap_or_default();
        return say(format!("All checks have passed for {release}. Nothing was changed."));
    }
    let upgrade = follow(upgrade, session, &progress).await?;
    if upgrade.phase() != UpgradePhase::Done {
        let help = "remove the cause and run the command again, or run it with the old program to go back";
        let failure = Failure::new(Exit::Other, format!("the upgrade has stopped: {}", upgrade.message));
        return Err(failure.help(help).into());
    }
    say(format!("The upgrade is complete: {}.", upgrade.message))?;
    reminder(&session.client.cluster_status().await?).map_or(Ok(()), say)
}

/// Begins an upgrade, unless one to the same program runs.
async fn begin(args: &UpgradeArgs, path: &Path, session: &Session, progress: &Progress) -> Result<Upgrade> {
    progress.step(format!("reading {}", path.display()));
    let program = Program::read(path)?;
    if let Some(upgrade) = latest(session).await?
        && upgrade.phase() == UpgradePhase::Running
        && upgrade
            .order
            .as_ref()
            .is_some_and(|order| order.sha256 == program.sha256)
        && !args.dry_run
    {
        progress.step(format!("following the upgrade that {} began", upgrade.user));
        return Ok(upgrade);
    }
    let header = UpgradeHeader {
        sha256: program.sha256,
        size_bytes: program.size_bytes,
        architecture: program.architecture.to_owned(),
        batch: args.batch,
        ready_timeout_seconds: u32::try_from(args.ready_timeout.as_secs()).unwrap_or(u32::MAX),
        without_program: false,
        allow_outage: args.allow_outage,
        dry_run: args.dry_run,
    };
    let mut problems = check(session, header.clone()).await?;
    if !args.without_backup {
        let backups = session.client.cluster_status().await?.backups.unwrap_or_default();
        let now = jiff::Timestamp::now().as_second();
        problems.extend(backup_problem(backups.last_verified_at_seconds, now));
    }
    refuse(&problems)?;
    progress.step(format!(
        "the cluster is ready; sending {} with SHA-256 {}",
        size(header.size_bytes),
        header.sha256
    ));
    let response = send(session, header, program.file, progress).await?;
    refuse(&response.problems)?;
    response.upgrade.context("the server has sent no upgrade")
}

/// Runs the servers' checks that need no program.
async fn check(session: &Session, mut header: UpgradeHeader) -> Result<Vec<String>> {
    header.without_program = true;
    let request = first_message(header);
    let call = |link: Link| {
        let messages = stream::iter([request.clone()]);
        async move { UpgradesClient::new(link.channel).begin_upgrade(messages).await }
    };
    Ok(session.client.read(call).await?.problems)
}

fn first_message(header: UpgradeHeader) -> BeginUpgradeRequest {
    BeginUpgradeRequest {
        header: Some(header),
        ..BeginUpgradeRequest::default()
    }
}

fn backup_problem(verified_at_seconds: i64, now_seconds: i64) -> Option<String> {
    let age = now_seconds - verified_at_seconds;
    let problem = match verified_at_seconds {
        0 => "there is no verified backup".to_owned(),
        _ if age > limits::UPGRADE_BACKUP_AGE_MAX_SECONDS => {
            format!("the last verified backup is {} old", duration::human(age))
        }
        _ => return None,
    };
    Some(format!(
        "{problem}; run `trireme cluster backup now`, or pass --without-backup"
    ))
}

fn refuse(problems: &[String]) -> Result<(), Failure> {
    if problems.is_empty() {
        return Ok(());
    }
    let lines = problems.join("\n  - ");
    let message = format!("the upgrade is refused, and nothing was changed:\n  - {lines}");
    Err(Failure::new(Exit::Conflict, message))
}

/// Sends the program. The server responds when all servers have it.
async fn send(
    session: &Session,
    header: UpgradeHeader,
    file: std::fs::File,
    progress: &Progress,
) -> Result<BeginUpgradeResponse> {
    let (total, sent) = (header.size_bytes, Arc::new(AtomicU64::new(0)));
    let counted = Arc::clone(&sent);
    // After an error, the server finds that the hash differs.
    let chunks = chunks_of(file.into()).filter_map(|chunk| ready(chunk.ok()));
    let chunks = chunks.map(move |data| {
        counted.fetch_add(data.len() as u64, Ordering::Relaxed);
        BeginUpgradeRequest { header: None, data }
    });
    let messages = stream::iter([first_message(header)]).chain(chunks).boxed();
    let mut client = UpgradesClient::new(session.client.connection().link().await?.channel);
    let mut call = pin!(client.begin_upgrade(messages));
    let outcome = loop {
        if let Ok(outcome) = tokio::time::timeout(limits::UPGRADE_PROGRESS_PERIOD, &mut call).await {
            break outcome;
        }
        match sent.load(Ordering::Relaxed) {
            sent if sent < total => progress.step(format!("sent {} of {}", size(sent), size(total))),
            _ => progress.waits_for("the servers to copy and check the program"),
        }
    };
    let failed = |status: tonic::Status| ClientError::Api(Box::new(ApiError::from_status(&status)));
    let response = outcome.map_err(failed);
    let response = response.context("the program was not accepted; run the command again")?;
    Ok(response.into_inner())
}

async fn latest(session: &Session) -> Result<Option<Upgrade>, ClientError> {
    let call = |link: Link| async move {
        UpgradesClient::new(link.channel)
            .show_upgrade(ShowUpgradeRequest {})
            .await
    };
    Ok(session.client.read(call).await?.upgrade)
}

/// Shows the steps of an upgrade until it ends. Servers are expected to be away meanwhile.
async fn follow(mut upgrade: Upgrade, session: &Session, progress: &Progress) -> Result<Upgrade> {
    let ready_timeout = upgrade.order.as_ref().map_or(0, |order| order.ready_timeout_seconds);
    let patience = Duration::from_secs(ready_timeout.into()) + limits::UPGRADE_SILENCE_MAX;
    let (mut shown, mut heard_at) = (String::new(), Instant::now());
    while upgrade.phase() == UpgradePhase::Running {
        if upgrade.message != shown {
            progress.step(&upgrade.message);
            shown.clone_from(&upgrade.message);
        }
        tokio::time::sleep(limits::UPGRADE_POLL).await;
        match latest(session).await {
            Ok(Some(latest)) if latest.order == upgrade.order => (upgrade, heard_at) = (latest, Instant::now()),
            Ok(_) => {
                let failure = Failure::new(Exit::Conflict, "another upgrade has taken the place of this one");
                return Err(failure.help("`trireme cluster upgrade` shows it").into());
            }
            Err(_) if heard_at.elapsed() < patience => progress.waits_for("a server to respond"),
            Err(error) => return Err(error).context("cannot follow the upgrade"),
        }
    }
    Ok(upgrade)
}

async fn cancel(session: &Session) -> Result<()> {
    let call = |link: Link| async move {
        UpgradesClient::new(link.channel)
            .cancel_upgrade(CancelUpgradeRequest {})
            .await
    };
    // A second call changes nothing.
    let upgrade = session.client.read(call).await?.upgrade;
    match upgrade.filter(|upgrade| upgrade.phase() == UpgradePhase::Cancelled) {
        Some(upgrade) => say(format!(
            "The upgrade has stopped: {}.\nServers and agents keep the programs that they have.",
            upgrade.message
        )),
        None => say("No upgrade is running."),
    }
}

/// Runs `cluster finalize`.
pub(super) async fn finalize(session: &Session) -> Result<()> {
    let status = session.client.cluster_status().await?;
    let present = status.cluster_version;
    if newest_versions(&status).all(|newest| newest.is_some_and(|newest| newest <= present)) {
        return say(format!(
            "The cluster version is {present}, the newest that its servers support."
        ));
    }
    let request = FinalizeUpgradeRequest {
        cluster_version: present + 1,
    };
    let call = |link: Link| async move { UpgradesClient::new(link.channel).finalize_upgrade(request).await };
    // The request names the version, so a second call changes nothing.
    session.client.read(call).await?;
    say(format!(
        "The cluster version is now {}. Older releases cannot run this cluster any more.",
        present + 1
    ))
}

/// Returns the newest cluster version of each server; `None` for one that does not respond.
fn newest_versions(status: &StatusResponse) -> impl Iterator<Item = Option<u32>> {
    let releases = status.members.iter().map(|member| member.release.as_ref());
    releases.map(|release| release.map(|release| release.newest_cluster_version))
}

/// Returns a reminder if an upgrade is unfinished or not finalized.
pub(super) fn reminder(status: &StatusResponse) -> Option<String> {
    let releases = status.members.iter().filter_map(|member| member.release.as_ref());
    let versions: BTreeSet<&str> = releases.map(|release| release.version.as_str()).collect();
    if versions.len() > 1 {
        return Some(format!(
            "The servers run different releases: {}. `trireme cluster upgrade` shows the latest upgrade.",
            Vec::from_iter(versions).join(", ")
        ));
    }
    let (present, supported) = (status.cluster_version, newest_versions(status).min()??);
    (supported > present).then(|| {
        format!(
            "The upgrade is not finalized: the cluster version is {present}, and all servers support {supported}. When you are \
             sure that you will not go back, run `trireme cluster finalize`."
        )
    })
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::{Member, Release};

    use super::*;

    #[test]
    fn the_status_reminds_until_the_version_is_raised() {
        let said = |cluster_version: u32, releases: [&str; 2]| {
            let member = |line: &str| Member {
                release: Release::from_line(&format!("{line} x86_64")),
                ..Member::default()
            };
            let status = StatusResponse {
                cluster_version,
                members: releases.map(member).to_vec(),
                ..StatusResponse::default()
            };
            reminder(&status).unwrap_or_default()
        };
        let (old, new) = ("0.1.0 1 1", "0.2.0 1 2");
        assert!(said(1, [old, new]).contains("different releases: 0.1.0, 0.2.0"));
        assert!(said(1, [new, new]).contains("trireme cluster finalize"));
        for quiet in [said(1, [old, old]), said(2, [new, new]), said(1, [new, "down"])] {
            assert_eq!(quiet, "");
        }
    }

    #[test]
    fn the_backup_must_be_recent() {
        let oldest = 1_000 + limits::UPGRADE_BACKUP_AGE_MAX_SECONDS;
        assert_eq!(backup_problem(1_000, oldest), None);
        assert!(backup_problem(1_000, oldest + 1).is_some_and(|why| why.contains("24h old")));
        assert!(backup_problem(0, 5).is_some_and(|why| why.contains("no verified backup")));
    }
}
