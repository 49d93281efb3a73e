//! Learns from systemd-logind that the machine is being switched off, and delays that until the pods have ended.
//!
//! It uses systemd's own tools `systemd-inhibit` and `busctl`, which every machine with logind has.

use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

/// Directory that exists while systemd runs the machine.
const SYSTEMD_DIRECTORY: &str = "/run/systemd/system";
/// File with which an agent makes logind wait for pods. The last file by name wins, and unattended-upgrades has one, too.
pub const LOGIND_CONFIGURATION: &str = "/etc/systemd/logind.conf.d/zz-trireme.conf";
const MANAGER: [&str; 3] = [
    "org.freedesktop.login1",
    "/org/freedesktop/login1",
    "org.freedesktop.login1.Manager",
];
/// The sender is part of the rule, because every user of the machine may send a signal with this name.
const SIGNAL: &str = "type='signal',sender='org.freedesktop.login1',interface='org.freedesktop.login1.Manager',member='PrepareForShutdown'";

/// Delays the machine's shutdown until it is dropped.
#[derive(Debug)]
pub(super) struct ShutdownLock(#[expect(dead_code, reason = "it ends when it is dropped")] Child);

/// Returns true if systemd runs this machine.
pub(super) fn is_available() -> bool {
    std::path::Path::new(SYSTEMD_DIRECTORY).is_dir()
}

impl ShutdownLock {
    /// Takes the lock, and makes logind wait for at least `delay`.
    pub(super) async fn take(delay: Duration) -> io::Result<Self> {
        if let Err(error) = extend_delay(delay).await {
            tracing::warn!(%error, "cannot change how long the machine's shutdown waits for pods");
        }
        // `cat` ends when its input does, so nothing is left of the agent's lock after a crash.
        let lock = Command::new("systemd-inhibit")
            .args(["--what=shutdown", "--mode=delay", "--who=trireme"])
            .args(["--why=Pods have to end", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        Ok(Self(lock))
    }
}

/// Signals of logind about the machine's shutdown.
pub(super) struct Announcements {
    _monitor: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Announcements {
    pub(super) fn listen() -> io::Result<Self> {
        let mut monitor = Command::new("busctl")
            .args(["--system", "monitor", "--match", SIGNAL])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        let output = monitor.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self {
            _monitor: monitor,
            lines: BufReader::new(output).lines(),
        })
    }

    /// Waits for the next signal. Returns true if a shutdown begins, and false if it is cancelled.
    pub(super) async fn next(&mut self) -> io::Result<bool> {
        while let Some(line) = self.lines.next_line().await? {
            if let Some(begins) = begins_shutdown(&line) {
                return Ok(begins);
            }
        }
        Err(io::Error::other("busctl has ended"))
    }
}

/// Returns the signal's argument, if the line has it.
fn begins_shutdown(line: &str) -> Option<bool> {
    line.trim().strip_prefix("BOOLEAN ")?.strip_suffix(';')?.parse().ok()
}

/// Configures logind, which waits for 5 s by default.
async fn extend_delay(delay: Duration) -> io::Result<()> {
    let [service, path, interface] = MANAGER;
    let output = Command::new("busctl")
        .args([
            "--system",
            "get-property",
            service,
            path,
            interface,
            "InhibitDelayMaxUSec",
        ])
        .stdin(Stdio::null())
        .output()
        .await?;
    let text = String::from_utf8_lossy(&output.stdout);
    let present = parse_micros(&text).ok_or_else(|| io::Error::other(format!("logind says {text:?}")))?;
    if present >= delay {
        return Ok(());
    }
    let configuration = format!("[Login]\nInhibitDelayMaxSec={}\n", delay.as_secs());
    if let Some(directory) = std::path::Path::new(LOGIND_CONFIGURATION).parent() {
        std::fs::create_dir_all(directory)?;
    }
    std::fs::write(LOGIND_CONFIGURATION, configuration)?;
    let status = Command::new("systemctl")
        .args(["kill", "--signal=HUP", "systemd-logind.service"])
        .stdin(Stdio::null())
        .status()
        .await?;
    if status.success() {
        Ok(())
    } else {
        Err(io::Error::other("systemd-logind does not read its new configuration"))
    }
}

/// Parses a property such as `t 5000000`.
fn parse_micros(text: &str) -> Option<Duration> {
    let micros = text.trim().strip_prefix("t ")?.parse().ok()?;
    Some(Duration::from_micros(micros))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_systemds_tools_is_understood() {
        assert_eq!(begins_shutdown("          BOOLEAN true;"), Some(true));
        assert_eq!(begins_shutdown("          BOOLEAN false;"), Some(false));
        assert_eq!(begins_shutdown("  };"), None);
        assert_eq!(parse_micros("t 5000000\n"), Some(Duration::from_secs(5)));
        assert_eq!(parse_micros(""), None);
    }
}
