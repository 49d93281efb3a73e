//! `cluster backup` command: saves all data of the cluster to one file with checksums. Its subcommands manage the backups that
//! servers take.
//!
//! The data goes to a temporary file first. It gets the requested name when it is complete, synced and verified.

pub(super) mod list;
mod schedule;
mod show;
pub(super) mod source;

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use tokio::time::Instant;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::{say, size};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{limits, tell_part};
use trireme_client::Link;
use trireme_proto::files;
use trireme_proto::v1::cluster_client::ClusterClient;
use trireme_proto::v1::{BackupChunk, BackupInfo, BackupRequest};
use trireme_store::BackupFile;

/// Flags of `cluster backup`.
#[derive(Debug, Args)]
#[command(
    subcommand_negates_reqs = true,
    after_help = "Examples:
  trireme cluster backup monday.backup
  trireme cluster backup /backups/latest --overwrite
  trireme cluster backup now
  trireme cluster backup list
  trireme cluster backup schedule

Two servers take a backup every 6 hours. With a file, this command saves one on this machine. It contains all objects; \
Secrets and the certificate authority are encrypted. To restore any backup, you need the recovery key: \
`trireme cluster recovery-key --output recovery.key`."
)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// File to create
    #[arg(required = true)]
    file: Option<PathBuf>,
    /// Replace an existing file
    #[arg(long)]
    overwrite: bool,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Let a server take a backup, verify it, and send it to the bucket
    Now,
    /// List the backups, and the times that can be restored
    List(Box<list::ListArgs>),
    /// Show and change when backups are taken and where they go
    Schedule(Box<schedule::ScheduleArgs>),
    /// List the objects in a backup, or print them as manifests
    Show(Box<show::ShowArgs>),
}

impl BackupArgs {
    /// Runs the subcommands that need no running cluster. Returns the others.
    pub(super) async fn run_offline(self, namespace: &str) -> Result<Option<Self>> {
        match self.verb {
            Some(Verb::Show(args)) => show::run(*args, namespace).await.map(|()| None),
            Some(Verb::List(args)) if args.source.is_some() => list::run_offline(*args).await.map(|()| None),
            verb => Ok(Some(Self { verb, ..self })),
        }
    }
}

pub(crate) async fn run(args: BackupArgs, session: &Session) -> Result<()> {
    match args.verb {
        None => save_as(&args.file.unwrap_or_default(), args.overwrite, session).await,
        Some(Verb::Now) => take_now(session).await,
        Some(Verb::List(args)) => list::run(*args, session).await,
        Some(Verb::Schedule(args)) => schedule::run(*args, session).await,
        Some(Verb::Show(_)) => unreachable!("it needs no cluster"),
    }
}

async fn take_now(session: &Session) -> Result<()> {
    let started = Instant::now();
    let taken = session.client.take_backup(source::show_step).await;
    source::show_step("");
    let taken = taken?;
    let backup = taken.backup.unwrap_or_default();
    let sent = match taken.sent_to.as_str() {
        "" => String::new(),
        url => format!(", sent to {url}"),
    };
    say(format!(
        "{}/{} saved on {}: {}, restored aside and verified{sent}, {:.1} s",
        taken.directory,
        backup.name,
        taken.server,
        size(backup.bytes),
        started.elapsed().as_secs_f64()
    ))?;
    match taken.problems.into_iter().next() {
        Some(problem) => Err(Failure::new(Exit::Other, problem.cause).help(problem.remedy).into()),
        None => Ok(()),
    }
}

/// Fails if the backup cannot get this name.
fn check_target(file: &Path, overwrite: bool) -> Result<(), Failure> {
    let (fault, help) = if file.is_dir() {
        ("is a directory", "name a file in it")
    } else if file.exists() && !overwrite {
        ("exists already", "choose another name, or pass --overwrite")
    } else {
        return Ok(());
    };
    Err(Failure::new(Exit::Local, format!("{} {fault}", file.display())).help(help))
}

/// Creates a file that only its owner can read.
fn create_private(path: &Path) -> io::Result<File> {
    // Another user may have put a link or a file of their own there. If it cannot be removed, `create_new` fails.
    let _ = fs::remove_file(path);
    OpenOptions::new().create_new(true).write(true).mode(0o600).open(path)
}

/// Gives a complete backup its name, or removes it.
fn publish(part: &Path, file: &Path) -> Result<()> {
    let renamed = files::rename_synced(part, file);
    if renamed.is_err() {
        let _ = fs::remove_file(part);
    }
    renamed.with_context(|| format!("cannot create {}", file.display()))
}

async fn save_as(file: &Path, overwrite: bool, session: &Session) -> Result<()> {
    check_target(file, overwrite)?;
    let beside = beside(file);
    let saved = save(session, &beside).await;
    let (info, bytes, seconds) = match saved {
        Ok(saved) => saved,
        Err(error) => {
            // An incomplete backup is useless.
            let _ = fs::remove_file(&beside);
            return Err(error);
        }
    };
    publish(&beside, file)?;
    say(format!(
        "{} saved: revision {} of cluster {}, {}, checksum verified, {seconds:.1} s; to restore it, you need the recovery key {} \
         (`trireme cluster recovery-key`)",
        file.display(),
        info.revision,
        info.cluster_id,
        size(bytes),
        info.recovery_key_id
    ))
}

pub(crate) async fn save(session: &Session, path: &Path) -> Result<(BackupInfo, u64, f64)> {
    let started = Instant::now();
    let call = |link: Link| async move { ClusterClient::new(link.channel).backup(BackupRequest {}).await };
    let mut chunks = session.client.read(call).await?;
    let cannot_write = || format!("cannot write {}", path.display());
    let mut out = create_private(path).with_context(cannot_write)?;
    let mut info = BackupInfo::default();
    let mut progress = Progress::begin();
    loop {
        let next = tokio::time::timeout(limits::BACKUP_IDLE_TIMEOUT, chunks.message());
        let next = next
            .await
            .map_err(|_| broken("the server stopped sending data"))?
            .map_err(|status| broken(status.message()))?;
        let Some(BackupChunk { info: told, data }) = next else {
            break;
        };
        info = told.unwrap_or(info);
        out.write_all(&data).with_context(cannot_write)?;
        progress.add(data.len(), info.estimated_bytes);
    }
    out.sync_all().with_context(cannot_write)?;
    let bytes = progress.end();
    let written = path.to_owned();
    let checked = trireme_task::spawn_blocking(move || BackupFile::open(&written)).await?;
    checked.map_err(|error| broken(&format!("the received backup is incomplete or damaged: {error}")))?;
    Ok((info, bytes, started.elapsed().as_secs_f64()))
}

fn broken(why: &str) -> Failure {
    Failure::new(Exit::Unavailable, format!("the backup was interrupted: {why}")).help("nothing was saved; try again")
}

fn beside(file: &Path) -> PathBuf {
    let mut name = file.file_name().unwrap_or_default().to_owned();
    name.push(".part");
    file.with_file_name(name)
}

/// Progress line on a terminal.
struct Progress {
    started: Instant,
    shown: Option<Instant>,
    bytes: u64,
    on: bool,
}

impl Progress {
    fn begin() -> Self {
        Self {
            started: Instant::now(),
            shown: None,
            bytes: 0,
            on: io::stderr().is_terminal(),
        }
    }

    fn add(&mut self, bytes: usize, estimated: u64) {
        self.bytes += bytes as u64;
        let due = self
            .shown
            .is_none_or(|shown| shown.elapsed() >= limits::PROGRESS_PERIOD);
        if self.on && due {
            self.shown = Some(Instant::now());
            tell_part!(
                "\r\x1b[K{}",
                line(self.bytes, estimated, self.started.elapsed().as_secs_f64())
            );
        }
    }

    fn end(self) -> u64 {
        if self.on {
            tell_part!("\r\x1b[K");
        }
        self.bytes
    }
}

fn line(bytes: u64, estimated: u64, seconds: f64) -> String {
    // The estimate is the compressed size on disk, so the backup can be larger.
    let of = if estimated > bytes {
        format!(" of about {}", size(estimated))
    } else {
        String::new()
    };
    let rate = bytes as f64 / seconds.max(0.001);
    format!("{}{of}, {}/s", size(bytes), size(rate as u64))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn rates_are_for_people() {
        assert_eq!(line(1 << 20, 4 << 20, 0.5), "1.0 MiB of about 4.0 MiB, 2.0 MiB/s");
        assert_eq!(line(8 << 20, 4 << 20, 2.0), "8.0 MiB, 4.0 MiB/s");
    }

    #[test]
    fn the_part_stands_beside_the_file() {
        assert_eq!(beside(Path::new("/b/monday")), Path::new("/b/monday.part"));
    }

    #[test]
    fn a_directory_is_refused_and_no_part_stays() {
        let directory = tempfile::tempdir().unwrap();
        let [target, part] = ["b", "b.part"].map(|name| directory.path().join(name));
        fs::create_dir(&target).unwrap();
        fs::write(&part, "backup").unwrap();
        let refused = check_target(&target, true).unwrap_err();
        assert!(refused.message.ends_with("is a directory"), "{}", refused.message);
        assert!(check_target(&part, false).is_err());
        assert!(check_target(&part, true).is_ok());
        assert!(publish(&part, &target).is_err());
        assert!(!part.exists());
    }

    #[test]
    fn a_link_in_place_of_the_part_is_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let [other, soft, hard] = ["other", "soft.part", "hard.part"].map(|name| directory.path().join(name));
        fs::write(&other, "kept").unwrap();
        symlink(&other, &soft).unwrap();
        fs::hard_link(&other, &hard).unwrap();
        for part in [soft, hard] {
            create_private(&part).unwrap().write_all(b"backup").unwrap();
            assert_eq!(fs::read_to_string(&other).unwrap(), "kept");
            let mode = fs::symlink_metadata(&part).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
    }
}
