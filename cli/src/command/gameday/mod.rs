//! `gameday` command: injects faults into a running cluster while it writes, and reports lost writes and times.
//!
//! The servers keep a drill safe, not this command: they refuse a fault unless all are healthy, and end it by themselves.

mod faults;
mod report;
mod restore;
mod writers;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use jiff::Timestamp;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use trireme_apiserver::handlers::check_drill;
use trireme_base::limits::DRILL_MAX;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::{OutputArgs, is_confirmed, print, show, warn};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{duration, limits};
use trireme_client::{Api, Client, ClientConfig, DeleteOptions};
use trireme_proto::api::core::v1::Namespace;
use trireme_proto::api::meta::v1::ObjectMeta;
use trireme_proto::v1::{DrillFault, Member, StatusResponse};

use self::report::{DrillResult, Finding};
use self::writers::Writers;
use crate::local::progress::Progress;

/// Flags of `gameday`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme gameday
  trireme gameday --yes --recovery-key recovery.key -o json
  trireme gameday --only kill,partition

It needs three healthy servers and a backup that was verified in the last 24 hours. One server at a time has a fault, and each
fault ends by itself, also if this command dies. Pods keep running. The command fails if a write is lost, or if the cluster does
not recover.")]
pub(crate) struct GamedayArgs {
    /// Run only these drills
    #[arg(long, value_enum, value_delimiter = ',', value_name = "DRILLS")]
    only: Vec<Drill>,
    /// Longest time of each fault; a killed server stays down for all of it
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = parse_fault_duration)]
    fault_duration: Duration,
    /// File with the recovery key, to check that it opens the backup
    #[arg(long, value_name = "FILE")]
    recovery_key: Option<PathBuf>,
    /// Do not ask
    #[arg(long, short = 'y')]
    yes: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// The drills, in the order in which they run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Drill {
    Kill,
    Partition,
    FullDisk,
    Restore,
}

impl Drill {
    fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Partition => "partition",
            Self::FullDisk => "full-disk",
            Self::Restore => "restore",
        }
    }

    /// Describes the drill and what users notice of it.
    fn effect(self) -> &'static str {
        match self {
            Self::Kill => "The leader is killed, and starts again. Writes pause for an election.",
            Self::Partition => "The leader is cut off from the other servers. Writes pause for an election.",
            Self::FullDisk => "A follower reports a full disk. THE CLUSTER REFUSES NEW DATA for some seconds.",
            Self::Restore => "A backup is restored into a temporary directory of this machine.",
        }
    }

    fn fault(self) -> Option<DrillFault> {
        match self {
            Self::Kill => Some(DrillFault::Kill),
            Self::Partition => Some(DrillFault::Partition),
            Self::FullDisk => Some(DrillFault::FullDisk),
            Self::Restore => None,
        }
    }
}

/// A server, with a client that uses no other one and does not retry.
#[derive(Clone)]
struct Server {
    member: Member,
    client: Client,
}

/// State that the drills share.
struct Gameday<'a> {
    args: &'a GamedayArgs,
    session: &'a Session,
    servers: Vec<Server>,
    /// Namespace of the test writes.
    namespace: String,
    writers: Writers,
    progress: Progress,
}

pub(crate) async fn run(args: GamedayArgs, session: &Session) -> Result<()> {
    let is_chosen = |drill: &Drill| args.only.is_empty() || args.only.contains(drill);
    let drills: Vec<Drill> = Drill::value_variants().iter().copied().filter(is_chosen).collect();
    if let Some(path) = args.recovery_key.as_ref().filter(|path| !path.is_file()) {
        return Err(Failure::new(Exit::Local, format!("there is no file {}", path.display())).into());
    }
    let status = session.client.cluster_status().await?;
    check_drill(&status, Timestamp::now().as_second())
        .map_err(|refusal| Failure::new(Exit::Conflict, refusal.to_string()))?;
    let servers = connect(session, &status).await?;
    if !args.yes {
        confirm(&drills, &status)?;
    }
    // The default action of these would leave a restored copy of the cluster's data behind.
    let listen = |kind| signal(kind).context("cannot listen for signals");
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;
    let namespace = create_namespace(session).await?;
    let gameday = Gameday {
        args: &args,
        session,
        writers: Writers::start(&servers, &namespace),
        servers,
        namespace,
        progress: Progress::start(),
    };
    let mut results = Vec::new();
    let outcome = tokio::select! {
        outcome = gameday.run_all(&drills, &mut results) => Some(outcome),
        _ = interrupt.recv() => None,
        _ = terminate.recv() => None,
        _ = hangup.recv() => None,
    };
    gameday.clean_up().await;
    if !results.is_empty() {
        let format = args.output.format();
        show(&format, || report::to_json(&results), || report::text(&results))?;
    }
    outcome.unwrap_or_else(|| Err(Failure::new(Exit::Other, "interrupted").into()))
}

impl Gameday<'_> {
    /// Runs the drills until one fails.
    async fn run_all(&self, drills: &[Drill], results: &mut Vec<DrillResult>) -> Result<()> {
        self.writers.await_all_servers(Instant::now()).await?;
        for drill in drills {
            let start = Instant::now();
            let finding = match drill.fault() {
                Some(fault) => self.inject(fault).await?,
                None => self.restore().await?,
            };
            let result = self.judge(*drill, start, finding).await;
            let problem = result.problem();
            results.push(result);
            if let Some(problem) = problem {
                let failure = Failure::new(Exit::Other, format!("the drill {} failed: {problem}", drill.name()));
                return Err(failure.help("run `trireme cluster support-bundle` now").into());
            }
        }
        Ok(())
    }

    /// Counts the writes of a drill, and looks for all acknowledged ones on every server.
    async fn judge(&self, drill: Drill, start: Instant, mut finding: Finding) -> DrillResult {
        let writes = self.writers.count_since(start);
        match self.writers.find_lost().await {
            Ok(lost) => finding.lost.extend(lost),
            Err(error) => {
                let problem = format!("cannot read the writes back: {}", Failure::of(&error).message);
                finding.problem.get_or_insert(problem);
            }
        }
        DrillResult {
            drill: drill.name(),
            writes,
            finding,
        }
    }

    /// Ends the fault of an interrupted drill, and deletes the test writes.
    async fn clean_up(&self) {
        self.writers.stop();
        futures::future::join_all(self.servers.iter().map(faults::end)).await;
        let namespaces = Api::<Namespace>::all(&self.session.client);
        if let Err(error) = namespaces.delete(&self.namespace, &DeleteOptions::default()).await {
            let name = &self.namespace;
            warn(format!("{error}; run `trireme delete namespace {name}` later"));
        }
    }
}

fn parse_fault_duration(text: &str) -> Result<Duration, String> {
    let duration = duration::parse(text)?;
    if !(limits::GAMEDAY_FAULT_MIN..=DRILL_MAX).contains(&duration) {
        let (least, most) = (limits::GAMEDAY_FAULT_MIN.as_secs(), DRILL_MAX.as_secs());
        return Err(format!("a fault lasts from {least} to {most} s"));
    }
    Ok(duration)
}

/// Connects to each server at its own address.
async fn connect(session: &Session, status: &StatusResponse) -> Result<Vec<Server>> {
    let mut servers = Vec::new();
    for member in &status.members {
        let client = Client::new(ClientConfig {
            endpoints: vec![member.api_address.clone()],
            request_timeout: limits::GAMEDAY_REQUEST_TIMEOUT,
            retry_for: Duration::ZERO,
            give_up_without_quorum: false,
            ..session.client.connection().config().clone()
        })?;
        client.connection().link().await.map_err(|error| {
            Failure::new(Exit::Unavailable, format!("server {}: {error}", member.name))
                .help("run the command on a machine that reaches each server at its own address")
        })?;
        let member = member.clone();
        servers.push(Server { member, client });
    }
    Ok(servers)
}

fn confirm(drills: &[Drill], status: &StatusResponse) -> Result<()> {
    let line = |drill: &Drill| format!("  {:<10} {}\n", drill.name(), drill.effect());
    let lines: String = drills.iter().map(line).collect();
    print(&format!("Drills for cluster {}:\n\n{lines}\n", status.cluster_id))?;
    if is_confirmed()? {
        return Ok(());
    }
    let failure = Failure::new(Exit::Other, "nothing was changed");
    Err(failure.help("in a script, pass --yes").into())
}

async fn create_namespace(session: &Session) -> Result<String> {
    let namespace = Namespace {
        metadata: Some(ObjectMeta {
            generate_name: "gameday-".to_owned(),
            ..ObjectMeta::default()
        }),
        ..Namespace::default()
    };
    let created = Api::<Namespace>::all(&session.client).create(&namespace).await?;
    Ok(created.metadata.unwrap_or_default().name)
}

/// Repeats `look` until it succeeds. Returns its last error after `patience`.
async fn eventually<T>(patience: Duration, look: impl AsyncFn() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + patience;
    loop {
        match look().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(limits::GAMEDAY_POLL).await,
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_fault_is_limited() {
        for (text, is_valid) in [("4s", false), ("5s", true), ("30s", true), ("31s", false)] {
            assert_eq!(parse_fault_duration(text).is_ok(), is_valid, "{text}");
        }
    }
}
