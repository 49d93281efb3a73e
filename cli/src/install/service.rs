//! Talks to systemd.

use std::path::Path;
use std::process::{Output, Stdio};

use anyhow::{Context, Result};
use tokio::process::Command;
use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::exit::{EXIT_CODES, Exit, Failure};
use trireme_cli_runtime::limits;

use crate::local::progress::Progress;

/// Directory that exists while systemd manages the machine.
const MARK: &str = "/run/systemd/system";

/// Returns true if systemd manages this machine.
pub(crate) fn has_systemd() -> bool {
    Path::new(MARK).is_dir()
}

/// Runs `systemctl` and returns its output.
async fn output(arguments: &[&str]) -> Result<Output> {
    let run = Command::new("systemctl").args(arguments).output().await;
    run.context("cannot run systemctl")
}

/// Runs `systemctl`. Fails if it does.
pub(crate) async fn systemctl(arguments: &[&str]) -> Result<()> {
    let output = output(arguments).await?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let message = format!("`systemctl {}` failed: {}", arguments.join(" "), said.trim());
    Err(Failure::new(Exit::Local, message).into())
}

/// Returns a property of a service, or an empty text.
async fn property(daemon: Daemon, name: &str) -> String {
    let output = output(&["show", daemon.service(), "--value", "--property", name]).await;
    output.map_or_else(
        |_| String::new(),
        |output| String::from_utf8_lossy(&output.stdout).trim().to_owned(),
    )
}

/// Returns true if the service is ready.
pub(crate) async fn is_active(daemon: Daemon) -> bool {
    property(daemon, "ActiveState").await == "active"
}

/// Returns true if the service runs, but is not ready. An agent stays so for as long as it finds no server.
pub(crate) async fn is_activating(daemon: Daemon) -> bool {
    property(daemon, "ActiveState").await == "activating"
}

/// Starts a service with the machine from now on, and now. Waits until it is ready.
pub(crate) async fn start(daemon: Daemon, progress: &Progress) -> Result<()> {
    let service = daemon.service();
    systemctl(&["enable", "--quiet", service]).await?;
    let mut start = Command::new("systemctl");
    // It ends when the service is ready, or has failed once.
    start.args(["start", "--quiet", service]).stderr(Stdio::null());
    let mut start = start.spawn().context("cannot run systemctl")?;
    loop {
        tokio::select! {
            ended = start.wait() => {
                if !ended?.success() {
                    return Err(failure(daemon).await.into());
                }
                progress.step(format!("{service} is ready"));
                return Ok(());
            }
            () = tokio::time::sleep(limits::READINESS_POLL) => {
                let status = property(daemon, "StatusText").await;
                let status = if status.is_empty() { "starting" } else { &status };
                progress.waits_for(&format!("{service}: {status}"));
            }
        }
    }
}

/// Finds out why a service did not start.
async fn failure(daemon: Daemon) -> Failure {
    let service = daemon.service();
    let lines = limits::SERVICE_LOG_LINES.to_string();
    let log = Command::new("journalctl")
        .args(["--unit", service, "--output", "cat", "--no-pager", "--lines", &lines])
        .output()
        .await;
    let log = log.map_or_else(
        |_| String::new(),
        |log| String::from_utf8_lossy(&log.stdout).into_owned(),
    );
    let code = property(daemon, "ExecMainStatus").await.parse().ok();
    explain(service, &log, code)
}

/// Takes the error from the log of a service that has failed.
fn explain(service: &str, log: &str, code: Option<i32>) -> Failure {
    let lines: Vec<&str> = log.lines().collect();
    let last = |start: &str| lines.iter().rposition(|line| line.starts_with(start));
    let help = last("help: ");
    // Errors of connections have a beginning of their own, but each error with a remedy stands right before it.
    let error = help.and_then(|place| place.checked_sub(1)).or_else(|| last("error: "));
    let exit = EXIT_CODES.iter().map(|(exit, _)| *exit);
    let exit = exit
        .into_iter()
        .find(|exit| code == Some(*exit as i32))
        .unwrap_or(Exit::Other);
    let message = error.map_or("the service did not start", |place| {
        lines[place].strip_prefix("error: ").unwrap_or(lines[place])
    });
    let failure = Failure::new(exit, format!("{service}: {message}"));
    failure.helped_as(
        help.map(|place| lines[place]),
        &format!("see `journalctl --unit {service}`"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_explains_a_failure() {
        let log = "error: old\nhelp: old\nINFO starting\nerror: port 6443 is in use\nhelp: stop the other program\n";
        let failure = explain("trireme-server", log, Some(10));
        assert_eq!(failure.exit, Exit::Local);
        assert_eq!(failure.message, "trireme-server: port 6443 is in use");
        let help = "stop the other program; see `journalctl --unit trireme-server`";
        assert_eq!(failure.help, help);
        let failure = explain("trireme-agent", "", None);
        assert_eq!(
            (failure.exit, failure.help.as_str()),
            (Exit::Other, "see `journalctl --unit trireme-agent`")
        );
    }
}
