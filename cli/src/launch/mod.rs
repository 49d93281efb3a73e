//! Chooses the program that runs a server or agent, and changes it for an upgrade.
//!
//! The installed program is never overwritten. It starts the one that the last upgrade has selected. For an upgrade, the old
//! program stops serving, runs the new one as its child until that is ready, and then becomes either the new or the old one. Each
//! change is an `exec`, so the process keeps its id, and a service manager notices nothing.

mod handover;
mod selection;
mod trial;

use std::path::Path;
use std::pin::pin;
use std::process::Stdio;
use std::sync::Arc;

use anyhow::{Context, Result};
use handover::{Handover, Step, Trial};
use nix::unistd::Pid;
use selection::Selection;
use tokio_util::sync::CancellationToken;
pub(crate) use trial::Probe;
use trireme_cli_runtime::limits;
use trireme_client::Switcher;
use trireme_client::programs::ProgramDirectory;
use trireme_proto::release;
use trireme_proto::v1::ProgramStatus;

use crate::notify;

/// True if scripts count as programs. Tests send them, because they are small.
pub(crate) const ACCEPTS_SCRIPTS: bool = cfg!(any(debug_assertions, feature = "faults"));

/// A server or agent that this program runs itself.
pub(crate) struct Launch {
    handover: Handover,
    is_restart: bool,
    switcher: Arc<Switcher>,
}

impl Launch {
    /// Returns only if this program is the one to run the server or agent. Call it before any thread is started.
    pub(crate) fn begin(data_dir: &Path, probe: Probe) -> Result<Self> {
        // A server and an agent can share a data directory, and change their programs at different times.
        let root = data_dir.join(match probe {
            Probe::Server(_) => "programs",
            Probe::Agent => "agent-programs",
        });
        let programs = ProgramDirectory::new(&std::path::absolute(root)?, ACCEPTS_SCRIPTS);
        let received = Handover::received();
        let is_restart = received.is_some();
        let handover = match received {
            Some(handover) => handover,
            None => start_selected(&programs)?,
        };
        match &handover.step {
            Step::Run => reap_inherited_children(),
            Step::OnTrial => {}
            Step::CheckSettings => std::process::exit(0),
            Step::Supervise(trial) => return Err(trial::supervise(&handover, trial, &programs, data_dir, probe)),
        }
        let on_trial = handover.step == Step::OnTrial;
        let status = ProgramStatus {
            release: None,
            sha256: handover.sha256.clone(),
            can_switch: true,
            on_trial,
            failed_upgrade: handover.failed_upgrade.clone(),
            failure: handover.failure.clone(),
        };
        let switcher = Arc::new(Switcher::new(programs, status));
        if on_trial {
            trial::leave_with_supervisor(Arc::clone(&switcher));
        } else {
            switcher.allow_restarts(Box::new(handover.clone()));
        }
        Ok(Self {
            handover,
            is_restart,
            switcher,
        })
    }

    pub(crate) fn switcher(&self) -> Arc<Switcher> {
        Arc::clone(&self.switcher)
    }

    /// Returns true if another program has had the same flags before.
    pub(crate) fn is_restart(&self) -> bool {
        self.is_restart
    }

    /// Runs the server or agent until it ends, or until it has made room for another program.
    pub(crate) async fn run(
        self,
        shutdown: &CancellationToken,
        daemon: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        if self.is_restart {
            // systemd's watchdog runs already, and the start can take longer than its limit.
            let shutdown = shutdown.clone();
            trireme_task::spawn(async move { notify::show_life(&shutdown).await });
        }
        let mut daemon = pin!(daemon);
        let trial = tokio::select! {
            ended = &mut daemon => return ended,
            trial = self.next_trial() => Some(trial),
            () = self.switcher.leaving() => None,
        };
        self.switcher.leave();
        match tokio::time::timeout(limits::PROGRAM_LEAVE_TIMEOUT, daemon).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(error = format!("{error:#}"), "stopped with an error"),
            Err(_) => tracing::warn!("did not stop in time"),
        }
        match trial {
            // The `exec` closes all files and ports that are still open.
            Some(trial) if !shutdown.is_cancelled() => Err(self.handover.with(Step::Supervise(trial)).exec_own()),
            Some(_) | None => Ok(()),
        }
    }

    /// Waits for an order that leaves a way back.
    async fn next_trial(&self) -> Trial {
        loop {
            let (order, release) = self.switcher.prepared().await;
            if let Err(error) = self.check_settings().await {
                self.switcher.fail(&order, format!("{error:#}"));
                continue;
            }
            tracing::info!(version = release.version, "stopping for an upgrade");
            return Trial {
                upgrade: order.upgrade,
                sha256: order.sha256,
                release: release.to_line(),
                ready_timeout_seconds: order.ready_timeout_seconds,
            };
        }
    }

    /// Checks that this program could start again. Its configuration file may have changed since its start.
    async fn check_settings(&self) -> Result<()> {
        let mut check = tokio::process::Command::from(self.handover.with(Step::CheckSettings).own_command());
        let output = check.stdin(Stdio::null()).kill_on_drop(true).output().await;
        let output = output.context("cannot check its settings")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        let said = errors.lines().next().unwrap_or_default();
        anyhow::ensure!(output.status.success(), "its settings would prevent a restart ({said})");
        Ok(())
    }
}

/// Becomes the program that the last upgrade has selected. Returns if there is none.
fn start_selected(programs: &ProgramDirectory) -> Result<Handover> {
    let installed = Handover {
        installed: std::env::current_exe().context("cannot find this program's file")?,
        ..Handover::default()
    };
    let Some(selection) = Selection::read(programs) else {
        return Ok(installed);
    };
    if selection.yields_to(release::own(), &selection::stamp(&installed.installed)) {
        tracing::info!("the installed program was replaced; it runs instead of that of the last upgrade");
        Selection::remove(programs);
        return Ok(installed);
    }
    let selected = Handover {
        sha256: selection.sha256,
        ..installed.clone()
    };
    let error = selected.exec_selected(programs);
    tracing::error!(
        error = format!("{error:#}"),
        "the installed program runs instead of that of the last upgrade"
    );
    Ok(installed)
}

/// Waits for the children of the program that had this process before, such as shims. Otherwise they would stay as zombies.
fn reap_inherited_children() {
    let children = format!("/proc/self/task/{}/children", std::process::id());
    let children = std::fs::read_to_string(children).unwrap_or_default();
    for child in children.split_whitespace().filter_map(|id| id.parse().ok()) {
        std::thread::spawn(move || nix::sys::wait::waitpid(Pid::from_raw(child), None));
    }
}

/// Takes the release that a test has set in the environment.
#[cfg(any(debug_assertions, feature = "faults"))]
pub(crate) fn pretend_release() {
    let line = std::env::var(trireme_client::programs::PRETENDED_RELEASE_VARIABLE).unwrap_or_default();
    if let Some(pretended) = trireme_proto::v1::Release::from_line(&line) {
        release::pretend(pretended);
    }
}
