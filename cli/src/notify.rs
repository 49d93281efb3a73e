//! Tells systemd when a server or agent is ready, and what it waits for. Each message is one datagram, as `sd_notify` sends it.

use std::ffi::OsStr;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr as UnixAddress, UnixDatagram};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use http::StatusCode;
use tokio_util::sync::CancellationToken;
use trireme_cli_runtime::http::{Connector, fetch};
use trireme_cli_runtime::limits;

/// Environment variable with the path of systemd's socket.
pub(crate) const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Environment variable with the longest time between two signs of life, in microseconds.
const WATCHDOG_VARIABLE: &str = "WATCHDOG_USEC";

/// Certificate authority in a server's data directory.
const AUTHORITY: &str = "pki/ca.crt";

/// Name that every server's certificate has.
const SERVER_NAME: &str = "localhost";

/// Follows a server from its start to its end. `listen` is the address of its API.
pub(crate) fn follow_server(listen: SocketAddr, data_dir: PathBuf, shutdown: CancellationToken) {
    let address = reachable(listen);
    follow(shutdown, Duration::ZERO, async move {
        let mut told = String::new();
        loop {
            let state = match probe(&address, &data_dir).await {
                Ok((status, text)) => state_of(status, &text),
                Err(_) => State::Waiting("starting, or joining the cluster".to_owned()),
            };
            match state {
                State::Ready(status) => return status,
                State::Waiting(reason) if reason != told => {
                    send(&format!("STATUS={reason}"));
                    told = reason;
                }
                State::Waiting(_) => {}
            }
            tokio::time::sleep(limits::READINESS_POLL).await;
        }
    });
}

/// Follows an agent from its start to its end. At its end, its pods can take up to `pods_grace`.
pub(crate) fn follow_agent(data_dir: PathBuf, pods_grace: Duration, shutdown: CancellationToken) {
    follow(shutdown, pods_grace, async move {
        send("STATUS=waiting for the cluster");
        while !trireme_node_agent::is_in_service(&data_dir, std::process::id()) {
            tokio::time::sleep(limits::READINESS_POLL).await;
        }
        "running pods".to_owned()
    });
}

/// Tells that the program is ready when `ready` gives its status, and that it stops when `shutdown` says so. Does nothing if
/// systemd did not start the program.
fn follow(shutdown: CancellationToken, grace: Duration, ready: impl Future<Output = String> + Send + 'static) {
    if std::env::var_os(SOCKET_VARIABLE).is_none() {
        return;
    }
    trireme_task::spawn(async move {
        tokio::select! {
            status = ready => {
                send(&format!("READY=1\nSTATUS={status}"));
                show_life(&shutdown).await;
            }
            () = shutdown.cancelled() => {}
        }
        let limit = (grace + limits::AGENT_STOP_TIMEOUT).as_micros();
        send(&format!("STOPPING=1\nSTATUS=stopping\nEXTEND_TIMEOUT_USEC={limit}"));
    });
}

/// Shows that the program still works until it stops. If it hangs, systemd starts it again.
pub(crate) async fn show_life(shutdown: &CancellationToken) {
    let limit = std::env::var(WATCHDOG_VARIABLE).ok();
    let Some(period) = limit.and_then(|limit| life_period(&limit)) else {
        return shutdown.cancelled().await;
    };
    while tokio::time::timeout(period, shutdown.cancelled()).await.is_err() {
        send("WATCHDOG=1");
    }
}

/// Shows that the program lives while it tries a new one.
pub(crate) async fn during_trial() -> std::convert::Infallible {
    loop {
        send("WATCHDOG=1\nSTATUS=trying a new program");
        tokio::time::sleep(limits::TRIAL_LIFE_PERIOD).await;
    }
}

/// Asks the server on this machine whether it serves. Returns the reason if it does not.
pub(crate) async fn serves(listen: SocketAddr, data_dir: &Path) -> Result<(), String> {
    let probed = probe(&reachable(listen), data_dir).await;
    let (status, text) = probed.map_err(|_| "its port does not respond".to_owned())?;
    match state_of(status, &text) {
        State::Ready(_) if status.is_success() => Ok(()),
        State::Ready(reason) | State::Waiting(reason) => Err(reason),
    }
}

/// Time between two signs of life, so that one may be late.
fn life_period(limit_micros: &str) -> Option<Duration> {
    let limit = limit_micros.parse().ok().filter(|limit| *limit > 0)?;
    Some(Duration::from_micros(limit) / 3)
}

/// Sets the text that `systemctl status` shows.
pub(crate) fn status(text: &str) {
    send(&format!("STATUS={}", text.replace('\n', " ")));
}

fn send(message: &str) {
    let Some(socket) = std::env::var_os(SOCKET_VARIABLE) else {
        return;
    };
    if let Err(error) = send_to(&socket, message) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

/// Sends one datagram. A name that begins with `@` is in Linux's abstract namespace.
fn send_to(socket: &OsStr, message: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => UnixAddress::from_abstract_name(name)?,
        None => UnixAddress::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?
        .send_to_addr(message.as_bytes(), &address)
        .map(drop)
}

/// Readiness of a server.
#[derive(Debug, PartialEq)]
enum State {
    /// It serves, or will never do so. The text says which.
    Ready(String),
    /// Reason why it does not serve yet.
    Waiting(String),
}

/// Interprets the response of `/readyz`.
fn state_of(status: StatusCode, text: &str) -> State {
    if status.is_success() {
        return State::Ready("serving".to_owned());
    }
    let failed = text.lines().find_map(|line| line.strip_prefix("[-]"));
    let reason = failed.map_or("not ready", |check| {
        check.split_once(": ").map_or(check, |(_, reason)| reason)
    });
    if reason.contains("quarantined") {
        // The process stays up to tell this, and waiting longer would not help.
        State::Ready(reason.to_owned())
    } else {
        State::Waiting(reason.to_owned())
    }
}

/// Asks the server for its readiness, as a client would.
pub(crate) async fn probe(address: &str, data_dir: &Path) -> Result<(StatusCode, String)> {
    let authority = tokio::fs::read_to_string(data_dir.join(AUTHORITY)).await?;
    let connector = Connector::trusting(&authority, None, Some(SERVER_NAME.to_owned()))?;
    fetch(&connector, address, "/readyz", limits::READINESS_MAX_BYTES).await
}

/// Returns the address at which this machine reaches a listener.
fn reachable(listen: SocketAddr) -> String {
    let host = match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(host, listen.port()).to_string()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_message_is_one_datagram() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let name = format!("@trireme-test-{}", std::process::id());
        let sockets = [
            (path.as_os_str(), UnixDatagram::bind(&path).unwrap()),
            (
                OsStr::new(&name),
                UnixDatagram::bind_addr(&UnixAddress::from_abstract_name(&name[1..]).unwrap()).unwrap(),
            ),
        ];
        for (name, socket) in sockets {
            send_to(name, "READY=1\nSTATUS=serving").unwrap();
            let mut buffer = [0; 64];
            let length = socket.recv(&mut buffer).unwrap();
            assert_eq!(&buffer[..length], b"READY=1\nSTATUS=serving");
        }
        assert!(send_to(directory.path().join("absent").as_os_str(), "READY=1").is_err());
    }

    #[test]
    fn signs_of_life_come_in_time() {
        assert_eq!(life_period("30000000"), Some(Duration::from_secs(10)));
        assert_eq!([life_period("0"), life_period("soon")], [None, None]);
    }

    #[test]
    fn the_reason_for_waiting_is_told() {
        let failed = StatusCode::INTERNAL_SERVER_ERROR;
        for (status, text, expected) in [
            (StatusCode::OK, "ok", State::Ready("serving".to_owned())),
            (
                failed,
                "[+]ping ok\n[-]store failed: no leader\nreadyz check failed\n",
                State::Waiting("no leader".to_owned()),
            ),
            (
                failed,
                "[-]store failed: this server is quarantined: its log is damaged\n",
                State::Ready("this server is quarantined: its log is damaged".to_owned()),
            ),
            (StatusCode::FORBIDDEN, "", State::Waiting("not ready".to_owned())),
        ] {
            assert_eq!(state_of(status, text), expected, "{text}");
        }
    }

    #[test]
    fn a_server_asks_itself() {
        for (listen, expected) in [
            ("0.0.0.0:6443", "127.0.0.1:6443"),
            ("[::]:6443", "[::1]:6443"),
            ("10.0.0.1:7443", "10.0.0.1:7443"),
        ] {
            assert_eq!(reachable(listen.parse().unwrap()), expected);
        }
    }
}
