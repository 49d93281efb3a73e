//! Drill that restores a backup into a temporary directory, with the command that an administrator would use.
//!
//! The restored server is never started: its controllers would call the real cluster's webhooks and use its bucket.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use tokio::process::Command;
use tokio::time::Instant;
use trireme_cli_runtime::duration;
use trireme_cli_runtime::exit::Failure;
use trireme_control_plane::offline;

use super::Gameday;
use super::report::Finding;
use crate::command::cluster::download_backup;

/// A backup on this machine.
struct Source {
    file: PathBuf,
    server: String,
    description: String,
    /// Flags that open it if the recovery key is not at hand.
    other_keys: Vec<OsString>,
    /// Test writes that it must contain.
    expected: BTreeSet<String>,
}

impl Gameday<'_> {
    pub(super) async fn restore(&self) -> Result<Finding> {
        // It gets all data of the cluster.
        let scratch = trireme_cli_runtime::scratch::directory("trireme-gameday.")?;
        let source = match self.last_backup().await? {
            Some(source) => source,
            None => self.download(scratch.path().join("backup")).await?,
        };
        self.progress.step(format!("restoring {}", source.description));
        let (start, data_dir) = (Instant::now(), scratch.path().join("server"));
        let mut finding = Finding::of(source.server);
        let keys = match &self.args.recovery_key {
            Some(file) => vec!["--recovery-key".into(), file.into()],
            None => source.other_keys,
        };
        if let Err(error) = restore(&source.file, &data_dir, &keys).await {
            finding.problem = Some(Failure::of(&error).message);
            return Ok(finding);
        }
        finding.recovery = Some(start.elapsed());
        let prefix = format!("/registry/core/configmaps/{}/", self.namespace);
        let (objects, written) = trireme_task::spawn_blocking(move || read(&data_dir, &prefix)).await??;
        finding.lost = source.expected.difference(&written).cloned().collect();
        let secrets = match self.args.recovery_key {
            Some(_) => "the recovery key opens it",
            None => "no --recovery-key was checked",
        };
        finding.note = format!("{objects} objects from {}; {secrets}", source.description);
        Ok(finding)
    }

    /// Returns the newest verified backup among those whose files are on this machine.
    async fn last_backup(&self) -> Result<Option<Source>> {
        let mut found = Vec::new();
        for report in self.session.client.list_backups().await?.reports {
            let directory = report.directory.unwrap_or_default();
            for backup in directory.backups.iter().filter(|backup| backup.verified) {
                let file = Path::new(&directory.location).join(&backup.name);
                if std::fs::File::open(&file).is_ok() {
                    found.push((backup.taken_at_ms, file, report.server.clone()));
                }
            }
        }
        Ok(found.into_iter().max().map(|(taken_at_ms, file, server)| {
            let age = duration::human((Timestamp::now().as_millisecond() - taken_at_ms) / 1_000);
            // The backups are in the server's data directory.
            let pki = file.with_file_name("../pki");
            Source {
                other_keys: vec!["--pki-dir".into(), pki.into()],
                file,
                server,
                description: format!("the backup of {age} ago"),
                expected: BTreeSet::new(),
            }
        }))
    }

    async fn download(&self, file: PathBuf) -> Result<Source> {
        let expected = self.writers.acknowledged();
        download_backup(self.session, &file).await?;
        Ok(Source {
            file,
            server: "-".to_owned(),
            description: "a new backup, because this machine has none".to_owned(),
            other_keys: vec!["--without-secrets".into()],
            expected,
        })
    }
}

async fn restore(file: &Path, data_dir: &Path, keys: &[OsString]) -> Result<()> {
    let mut command = Command::new(std::env::current_exe().context("cannot find this program's executable")?);
    command.args(["cluster", "restore", "--name", "gameday", "--new-authority"]);
    command
        .arg("--data-dir")
        .arg(data_dir)
        .arg(file)
        .args(keys)
        .kill_on_drop(true);
    let output = command.output().await.context("cannot run `trireme cluster restore`")?;
    let said = String::from_utf8_lossy(&output.stderr);
    let error = said
        .lines()
        .find(|line| line.starts_with("error"))
        .unwrap_or(said.trim());
    ensure!(output.status.success(), "{}", error.trim_start_matches("error: "));
    Ok(())
}

/// Returns the number of objects in a restored state, and the names of those below `prefix`.
fn read(data_dir: &Path, prefix: &str) -> Result<(u64, BTreeSet<String>)> {
    let files = offline::open(data_dir)?;
    let state = files.state()?;
    let objects = state.usage(b"/registry/")?.iter().map(|kind| kind.keys).sum();
    let keys = state.keys(prefix.as_bytes(), usize::MAX)?;
    let names = keys
        .iter()
        .map(|kv| String::from_utf8_lossy(&kv.key[prefix.len()..]).into_owned());
    Ok((objects, names.collect()))
}
