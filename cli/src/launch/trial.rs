//! Tries a new program as a child of the old one. The way back does not depend on the new program: it may crash or hang.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Error, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;
use trireme_cli_runtime::limits;
use trireme_client::Switcher;
use trireme_client::programs::ProgramDirectory;

use super::handover::{Handover, Step, Trial};
use super::selection::{Selection, stamp};
use crate::notify;

/// Way to find out that a server or agent is ready. Programs of other releases must support it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Probe {
    /// Ask `/readyz` at the address on which the server listens.
    Server(SocketAddr),
    /// Read the agent's mark.
    Agent,
}

/// Runs a trial. Then this process becomes the new program, or the old one again. Returns only if that fails. SIGHUP stays blocked
/// meanwhile.
pub(super) fn supervise(
    own: &Handover,
    trial: &Trial,
    programs: &ProgramDirectory,
    data_dir: &Path,
    probe: Probe,
) -> Error {
    let next = Handover {
        installed: own.installed.clone(),
        ..Handover::default()
    };
    let select = || -> Result<()> {
        tracing::info!(release = trial.release, "trying the new program");
        let command = next.with(Step::OnTrial).command(&programs.path(&trial.sha256)?);
        let patience = Duration::from_secs(trial.ready_timeout_seconds.into());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(try_out(command.into(), patience, data_dir, probe))?;
        let selection = Selection {
            sha256: trial.sha256.clone(),
            release: trial.release.clone(),
            installed: stamp(&own.installed),
        };
        selection.write(programs).context("cannot select the new program")
    };
    if let Err(error) = select() {
        let failure = format!("{error:#}");
        tracing::error!(failure, "returning to the old program");
        let back = Handover {
            failed_upgrade: trial.upgrade.clone(),
            failure,
            ..own.with(Step::Run)
        };
        return back.exec_own();
    }
    programs.keep_only(&trial.sha256);
    tracing::info!(release = trial.release, "the new program works; switching to it");
    let sha256 = trial.sha256.clone();
    Handover { sha256, ..next }.exec_selected(programs)
}

/// Runs the program until it is ready, and stops it. It has ended when this returns. A signal ends both processes.
async fn try_out(
    mut command: tokio::process::Command,
    patience: Duration,
    data_dir: &Path,
    probe: Probe,
) -> Result<()> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    command.stdin(Stdio::piped()).env_remove(notify::SOCKET_VARIABLE);
    let mut child = command.spawn().context("cannot start the new program")?;
    let outcome = tokio::select! {
        outcome = observe(&mut child, patience, data_dir, probe) => Some(outcome),
        never = notify::during_trial() => match never {},
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
    };
    if outcome.is_none()
        && let Some(id) = child.id()
    {
        // The program may have ended in the meantime.
        let _ = kill(Pid::from_raw(id.cast_signed()), Signal::SIGTERM);
        let _ = timeout(limits::PROGRAM_LEAVE_TIMEOUT, child.wait()).await;
    }
    // This fails only if it has ended.
    let _ = child.kill().await;
    outcome.unwrap_or_else(|| std::process::exit(0))
}

async fn observe(child: &mut Child, patience: Duration, data_dir: &Path, probe: Probe) -> Result<()> {
    // `wait` would close it.
    let input = child.stdin.take();
    let id = child.id().unwrap_or_default();
    let mut why = "no response".to_owned();
    let ready = async {
        loop {
            why = match probe {
                Probe::Server(listen) => match notify::serves(listen, data_dir).await {
                    Ok(()) => return,
                    Err(why) => why,
                },
                Probe::Agent if trireme_node_agent::is_in_service(data_dir, id) => return,
                Probe::Agent => "it has not taken over its pods".to_owned(),
            };
            tokio::time::sleep(limits::READINESS_POLL).await;
        }
    };
    let is_ready = tokio::select! {
        status = child.wait() => bail!("the new program ended before it was ready ({}); its log has the cause", status?),
        ready = timeout(patience, ready) => ready.is_ok(),
    };
    if !is_ready {
        bail!("the new program was not ready within {} s: {why}", patience.as_secs());
    }
    drop(input);
    let stopped = timeout(2 * limits::PROGRAM_LEAVE_TIMEOUT, child.wait()).await;
    let status = stopped.context("the new program did not stop after its trial")??;
    anyhow::ensure!(status.success(), "the new program failed after it was ready ({status})");
    Ok(())
}

/// Makes a program on trial stop when its standard input ends: its supervisor has closed it, or has died.
pub(super) fn leave_with_supervisor(switcher: Arc<Switcher>) {
    std::thread::spawn(move || {
        // An error ends the input, too.
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        switcher.leave();
    });
}
