//! Daemons: unprivileged processes of this binary that serve pods and outlive the agent (ADR 0096).
//!
//! An agent starts a new daemon and sends it length-prefixed messages, which the daemon acknowledges. After the first message the
//! daemon shares the listening sockets of its predecessor, which then drains. Only the records in `/run/trireme` and the meaning of
//! SIGTERM are common to different releases.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use nix::sys::prctl;
use nix::sys::signal::Signal;
use nix::unistd::{Gid, Uid, setgid, setgroups, setsid, setuid};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};
use trireme_node_base::limits;
use trireme_node_base::paths::replace_file;
use trireme_node_base::sockets::inodes_at;

use crate::containerd::RUN_DIRECTORIES;
use crate::process::liveness::ProcessIdentity;

/// UID and GID of `nobody`.
const NOBODY: u32 = 65_534;
/// Acknowledges a message. All other bytes from a daemon are its standard error.
const ACK: u8 = 0;
const STDERR_BYTES_MAX: u64 = 4_096;
const RECORD_EXTENSION: &str = "daemon";
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// A started daemon. Other releases read it: only add optional fields.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    process: ProcessIdentity,
    /// Instance name of the agent that started it.
    agent: String,
    /// Inode of its network namespace.
    namespace: u64,
    addresses: Vec<SocketAddr>,
}

impl Record {
    /// Reads the records of this host, each with its path.
    fn all() -> impl Iterator<Item = (PathBuf, Self)> {
        let entries = std::fs::read_dir(RUN_DIRECTORIES).into_iter().flatten().flatten();
        entries.filter_map(|entry| {
            let path = entry.path();
            path.extension().filter(|found| *found == RECORD_EXTENSION)?;
            let record = serde_json::from_slice(&std::fs::read(&path).ok()?).ok()?;
            Some((path, record))
        })
    }

    /// Reads the records of daemons at one of `addresses` in this network namespace, whichever agent started them.
    fn at(addresses: &[SocketAddr]) -> io::Result<Vec<(PathBuf, Self)>> {
        let namespace = network_namespace()?;
        let found = Self::all().filter(|(_, record)| {
            record.namespace == namespace && record.addresses.iter().any(|address| addresses.contains(address))
        });
        Ok(found.collect())
    }

    /// Sends each signal in turn until the process has exited, and removes the record.
    async fn stop(self, path: PathBuf, signals: &[Signal]) {
        for signal in signals {
            self.process.signal_group(*signal);
            if drain(|| !self.process.is_alive()).await {
                let _ = std::fs::remove_file(path);
                return;
            }
        }
        tracing::warn!(pid = self.process.pid, "a daemon is still running after SIGKILL");
    }
}

fn network_namespace() -> io::Result<u64> {
    Ok(std::fs::metadata("/proc/thread-self/ns/net")?.ino())
}

/// Polls `is_done`. Returns false after [`limits::DAEMON_DRAIN_TIMEOUT`].
async fn drain(is_done: impl Fn() -> bool) -> bool {
    let done = async {
        while !is_done() {
            sleep(POLL_PERIOD).await;
        }
    };
    timeout(limits::DAEMON_DRAIN_TIMEOUT, done).await.is_ok()
}

/// Kills the daemons that the agent with this instance name has started. The agent must not be running.
pub async fn remove_all(agent: &str) {
    for (path, record) in Record::all().filter(|(_, record)| record.agent == agent) {
        record.stop(path, &[Signal::SIGKILL]).await;
    }
}

/// The agent's connection to a daemon. The daemon keeps serving when this is dropped.
#[derive(Debug)]
pub struct Daemon {
    stream: BufReader<UnixStream>,
}

impl Daemon {
    /// Runs this binary under `name`, which must lead to [`main`], and sends it `state`. Once it serves `addresses`, earlier daemons
    /// there are terminated. `agent` is the instance name for [`remove_all`].
    ///
    /// # Errors
    /// Fails if the daemon does not serve within [`limits::DAEMON_LOAD_TIMEOUT`]. Earlier daemons then keep running.
    pub async fn start(name: &str, agent: &str, addresses: &[SocketAddr], state: Vec<u8>) -> io::Result<Self> {
        let predecessors = Record::at(addresses)?;
        let (own, other) = UnixStream::pair()?;
        let other = OwnedFd::from(other.into_std()?);
        // This link stays valid when a package replaces the file.
        let mut child = tokio::process::Command::new("/proc/self/exe")
            .arg0(name)
            .args(addresses.iter().map(ToString::to_string))
            // The environment can hold the join token.
            .env_clear()
            .current_dir("/")
            .stdin(other.try_clone()?)
            .stdout(Stdio::null())
            .stderr(other)
            .spawn()?;
        let process = child.id().and_then(|pid| ProcessIdentity::of(pid.cast_signed()));
        trireme_task::spawn(async move { child.wait().await });
        let record = Record {
            process: process.ok_or_else(|| io::Error::other("the process is missing from /proc"))?,
            agent: agent.to_owned(),
            namespace: network_namespace()?,
            addresses: addresses.to_vec(),
        };
        // Before its first message a daemon exits with the agent, so none survives without a record.
        let pid = record.process.pid;
        let path = Path::new(RUN_DIRECTORIES).join(format!("{name}-{pid}.{RECORD_EXTENSION}"));
        replace_file(&path, &serde_json::to_vec(&record)?, 0o600)
            .map_err(|error| io::Error::other(format!("cannot write {}: {error}", path.display())))?;
        let mut daemon = Self {
            stream: BufReader::new(own),
        };
        if let Err(error) = daemon.send(&state, limits::DAEMON_LOAD_TIMEOUT).await {
            record.stop(path, &[Signal::SIGKILL]).await;
            return Err(error);
        }
        tracing::info!(name, pid, ?addresses, "started a daemon");
        for (path, record) in predecessors {
            trireme_task::spawn(record.stop(path, &[Signal::SIGTERM, Signal::SIGKILL]));
        }
        Ok(daemon)
    }

    /// Sends a message and waits until the daemon has applied it.
    ///
    /// # Errors
    /// Fails if the daemon has exited or takes longer than `limit`. The caller must then start another one.
    pub async fn send(&mut self, message: &[u8], limit: Duration) -> io::Result<()> {
        let exchange = async {
            let length = u32::try_from(message.len()).map_err(io::Error::other)?;
            self.stream.write_u32(length).await?;
            self.stream.write_all(message).await?;
            self.acknowledged().await
        };
        let outcome = timeout(limit, exchange).await;
        outcome.map_err(|_| io::Error::other(format!("the process did not respond within {limit:?}")))?
    }

    /// Waits until the daemon exits, and returns the cause. Cancel safe.
    pub async fn exited(&mut self) -> io::Error {
        let error = self.acknowledged().await.err();
        error.unwrap_or_else(|| io::Error::other("the process acknowledged a message that was not sent"))
    }

    async fn acknowledged(&mut self) -> io::Result<()> {
        let mut output = Vec::new();
        // A reset means the same as the end of the stream.
        let _ = (&mut self.stream)
            .take(STDERR_BYTES_MAX)
            .read_until(ACK, &mut output)
            .await;
        if output.last() == Some(&ACK) {
            return Ok(());
        }
        let output = String::from_utf8_lossy(&output);
        Err(io::Error::other(format!(
            "the process exited with output {:?}",
            output.trim()
        )))
    }
}

/// Runs the daemon `name` if the process was started under that name. Call it before any thread is started.
///
/// `apply` gets each message. After the first one, `listen` runs as root with the addresses and copies of the predecessors' file
/// descriptors. Its future runs as `nobody` until SIGTERM; spawned tasks then get [`limits::DAEMON_DRAIN_TIMEOUT`] to finish.
pub fn main<Serve: Future<Output = ()>>(
    name: &str,
    apply: impl Fn(Vec<u8>) -> io::Result<()>,
    listen: impl FnOnce(&[SocketAddr], &mut dyn Iterator<Item = OwnedFd>) -> io::Result<Serve>,
) -> Option<ExitCode> {
    std::env::args_os().next().filter(|own| own == name)?;
    let run = async {
        setsid()?;
        prctl::set_name(&std::ffi::CString::new(name)?)?;
        let addresses: Result<Vec<SocketAddr>, _> = std::env::args().skip(1).map(|text| text.parse()).collect();
        let addresses = addresses.map_err(io::Error::other)?;
        let mut agent = UnixStream::from_std(io::stdin().as_fd().try_clone_to_owned()?.into())?;
        apply(receive(&mut agent).await?)?;
        let mut terminate = signal(SignalKind::terminate())?;
        let others = Record::at(&addresses)?.into_iter().map(|(_, record)| record.process);
        let others = others.filter(|process| process.pid.cast_unsigned() != std::process::id());
        let serve = listen(
            &addresses,
            &mut others.filter_map(|process| descriptors(&process)).flatten(),
        )?;
        drop_privileges().map_err(|error| io::Error::other(format!("cannot switch to UID {NOBODY}: {error}")))?;
        let follow = async {
            while agent.write_u8(ACK).await.is_ok()
                && let Ok(message) = receive(&mut agent).await
            {
                apply(message)?;
            }
            // After a rollback to a release without daemons the agent listens itself, and half of the clients would get stale data.
            while addresses.iter().all(|at| inodes_at(at.ip(), at.port()).len() < 2) {
                sleep(limits::DAEMON_PROBE_PERIOD).await;
            }
            io::Result::Ok(())
        };
        tokio::select! {
            () = serve => {}
            superseded = follow => superseded?,
            _ = terminate.recv() => {}
        }
        // If the signal was not the agent's, it must start a successor now.
        let _ = agent.shutdown().await;
        let metrics = tokio::runtime::Handle::current().metrics();
        drain(|| metrics.num_alive_tasks() == 0).await;
        io::Result::Ok(())
    };
    // With one thread, an acknowledgement proves that clients are served, too.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    Some(match runtime.and_then(|runtime| runtime.block_on(run)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(io::stderr(), "{error}");
            ExitCode::FAILURE
        }
    })
}

async fn receive(agent: &mut UnixStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; agent.read_u32().await? as usize];
    agent.read_exact(&mut message).await?;
    Ok(message)
}

/// Copies the file descriptors of a process, even of one that hangs. Yields none before Linux 5.6 or without `CAP_SYS_PTRACE`; see
/// pidfd_getfd(2).
fn descriptors(process: &ProcessIdentity) -> Option<impl Iterator<Item = OwnedFd> + use<>> {
    let handle = pidfd_open(Pid::from_raw(process.pid)?, PidfdFlags::empty()).ok()?;
    let entries = std::fs::read_dir(format!("/proc/{}/fd", process.pid)).ok()?.flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let copies = numbers.filter_map(move |number| pidfd_getfd(&handle, number, PidfdGetfdFlags::empty()).ok());
    process.is_alive().then_some(copies)
}

fn drop_privileges() -> nix::Result<()> {
    setgroups(&[])?;
    setgid(Gid::from_raw(NOBODY))?;
    setuid(Uid::from_raw(NOBODY))?;
    prctl::set_no_new_privs()
}
