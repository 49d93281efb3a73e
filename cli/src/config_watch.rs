//! Restarts an agent when its settings in the configuration file change, for `--watch-config`.
//!
//! Servers have no such flag: one tool that writes the file on all machines would restart them together.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::pin::pin;

use anyhow::Result;
use tokio_util::sync::CancellationToken;
use trireme_cli_runtime::limits;
use trireme_client::{Restarter, Switcher};

use crate::config_file::flags::FileFlags;
use crate::reload;

/// Runs `agent`. When the file has other valid settings than `started`, it stops the agent and starts this program again.
pub(crate) async fn restart_on_change(
    path: &Path,
    started: &FileFlags,
    switcher: &Switcher,
    shutdown: &CancellationToken,
    agent: impl Future<Output = Result<()>>,
) -> Result<()> {
    let Some(restarter) = switcher.restarter() else {
        return agent.await;
    };
    let mut agent = pin!(agent);
    tokio::select! {
        ended = &mut agent => return ended,
        () = changed(path, started) => {}
    }
    tracing::info!("the configuration has changed; restarting");
    switcher.leave();
    agent.await?;
    if shutdown.is_cancelled() {
        return Ok(());
    }
    Err(start_again(restarter))
}

/// Replaces this process with a new start of its program. Returns only if that fails.
pub(crate) fn start_again(restarter: &dyn Restarter) -> anyhow::Error {
    reload::defer();
    anyhow::Error::new(restarter.run_command().exec()).context("cannot start this program again")
}

async fn changed(path: &Path, started: &FileFlags) {
    let (mut seen, mut judged) = (None, None);
    loop {
        tokio::time::sleep(limits::CONFIG_WATCH_PERIOD).await;
        let before = std::mem::replace(&mut seen, tokio::fs::read(path).await.ok());
        // A file that is being written can be valid and incomplete.
        if seen.is_none() || seen != before || seen == judged {
            continue;
        }
        judged.clone_from(&seen);
        match trireme_task::spawn_blocking(|| reload::read().map(|(flags, _)| flags)).await {
            Ok(Ok(flags)) if flags != *started => return,
            Ok(Err(failure)) => {
                tracing::error!(
                    error = failure.message,
                    "cannot use the configuration; the last good one stays"
                );
            }
            Ok(Ok(_)) | Err(_) => {}
        }
    }
}
