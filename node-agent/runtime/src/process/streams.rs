//! Streams into pods of plain processes.

use super::super::RuntimeError;
use super::super::stream::{
    Frame, PIECE_BYTES, StreamEnds, StreamRun, StreamTo, carry, copy, data, exited, failed, feed,
};
use super::records::{self, ContainerRecord, EXIT_FILE, RUNNING_FILE, RunningRecord};
use super::terminal::Terminal;
use super::{ProcessRuntime, io, launch, loopback, shim};
use futures::FutureExt as _;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use trireme_node_base::limits;
use trireme_node_base::log_watch::LogWatch;
use trireme_node_base::logs::{LogOptions, LogReader};
use trireme_proto::v1::{StandardStreams, StreamChannel, StreamData, StreamOutcome, TerminalSize};

/// Time for which output of a command's remaining descendants is read after the command has ended.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

impl ProcessRuntime {
    /// Opens a stream.
    pub(super) async fn connect(&self, to: &StreamTo, ends: StreamEnds) -> Result<StreamRun, RuntimeError> {
        match to {
            StreamTo::Command {
                container_id,
                command,
                streams,
            } => {
                let (_, record) = self.container(container_id)?;
                let program = launch::find_command(&self.images, &record, command)?;
                let arguments = command.get(1..).unwrap_or_default();
                if streams.tty {
                    self.on_terminal(&record, &program, arguments, ends)
                } else {
                    with_pipes(&record, &program, arguments, streams, ends)
                }
            }
            StreamTo::Container { container_id, streams } => {
                if streams.stdin {
                    return Err(RuntimeError::Failed {
                        operation: "attaching to a container",
                        message: "containers of the process runtime have no standard input; attach without it"
                            .to_owned(),
                    });
                }
                let (directory, record) = self.container(container_id)?;
                follow_output(&directory, &record, ends.output).await
            }
            StreamTo::Port { sandbox_id, port } => {
                let sandbox = self.sandbox(sandbox_id)?.ok_or_else(|| RuntimeError::NotFound {
                    what: format!("sandbox {sandbox_id}"),
                })?;
                let address = sandbox.address.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
                let stream = match to_port(address, *port).await {
                    Ok(stream) => stream,
                    Err(refused) => match loopback::find(&self.groups_of(sandbox_id)?, *port) {
                        Some(address) => to_port(address, *port).await?,
                        None => return Err(refused),
                    },
                };
                Ok(carry(stream, ends))
            }
        }
    }

    /// Returns the leaders of the process groups of a pod.
    fn groups_of(&self, sandbox_id: &str) -> Result<BTreeSet<i32>, RuntimeError> {
        let mut groups = BTreeSet::new();
        for container in self.containers_of(sandbox_id)? {
            let directory = records::directory_of(&self.containers, &container.id)?;
            let running: Option<RunningRecord> = records::read(&directory, RUNNING_FILE)?;
            let leader = running.filter(|running| running.process.is_alive());
            groups.extend(leader.map(|running| running.process.pid));
        }
        Ok(groups)
    }

    fn on_terminal(
        &self,
        record: &ContainerRecord,
        program: &Path,
        arguments: &[String],
        ends: StreamEnds,
    ) -> Result<StreamRun, RuntimeError> {
        let doing = "opening a terminal";
        let (terminal, other) = Terminal::open().map_err(io(doing))?;
        // Programs may open their terminal again by its name.
        let _ = std::os::unix::fs::fchown(&other, record.user, record.group);
        // The shim makes the terminal that of the command, and becomes the command.
        let mut command = prepared(record, &self.shim.program);
        command
            .arg0("trireme")
            .args(&self.shim.arguments)
            .arg(shim::ON_TERMINAL)
            .arg(program)
            .args(arguments)
            .stdin(other.try_clone().map_err(io(doing))?)
            .stdout(other.try_clone().map_err(io(doing))?)
            .stderr(other);
        let mut child = command.spawn().map_err(io("running a command"))?;
        // The terminal closes when the command has closed its end. This copy would keep it open.
        drop(command);
        let StreamEnds { mut input, output } = ends;
        let run = async move {
            let from_user = async {
                while let Some(frame) = input.recv().await {
                    match frame {
                        Frame::Data(StreamData { data, .. }) => {
                            let _ = terminal.write_all(&data).await;
                        }
                        Frame::Resize(TerminalSize { width, height }) => {
                            let cells = |count| u16::try_from(count).unwrap_or(u16::MAX);
                            let _ = terminal.resize(cells(width), cells(height));
                        }
                        _ => {}
                    }
                }
                std::future::pending::<()>().await;
            };
            let to_user = async {
                let mut piece = vec![0; PIECE_BYTES];
                while let Ok(count @ 1..) = terminal.read(&mut piece).await {
                    let frame = data(StreamChannel::Stdout, piece[..count].to_vec());
                    if output.send(frame).await.is_err() {
                        return;
                    }
                }
            };
            tokio::select! {
                outcome = until_exit(&mut child, to_user) => outcome,
                () = from_user => failed(""),
            }
        };
        Ok(run.boxed())
    }
}

/// Creates a command with a container's environment, working directory and user.
fn prepared(record: &ContainerRecord, program: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .env_clear()
        .envs(record.env.iter().map(|(name, value)| (name, value)))
        .current_dir(&record.directory)
        .kill_on_drop(true);
    if let Some(group) = record.group {
        command.gid(group);
    }
    if let Some(user) = record.user {
        command.uid(user);
    }
    command
}

/// Kills a command with its children, unless it has ended by itself.
struct Group {
    leader: Option<Pid>,
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(leader) = self.leader {
            // The group may have ended in the meantime.
            let _ = killpg(leader, Signal::SIGKILL);
        }
    }
}

fn with_pipes(
    record: &ContainerRecord,
    program: &Path,
    arguments: &[String],
    streams: &StandardStreams,
    ends: StreamEnds,
) -> Result<StreamRun, RuntimeError> {
    let pipe = |is_wanted| if is_wanted { Stdio::piped() } else { Stdio::null() };
    let mut child = prepared(record, program)
        .args(arguments)
        .stdin(pipe(streams.stdin))
        .stdout(pipe(streams.stdout))
        .stderr(pipe(streams.stderr))
        .process_group(0)
        .spawn()
        .map_err(io("running a command"))?;
    let leader = child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
    let StreamEnds { input, output } = ends;
    let run = async move {
        let mut group = Group { leader };
        let stdin = child.stdin.take();
        let from_user = async {
            feed(input, stdin).await;
            std::future::pending::<()>().await;
        };
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let to_user = async {
            tokio::join!(
                copy(stdout, StreamChannel::Stdout, &output),
                copy(stderr, StreamChannel::Stderr, &output)
            );
        };
        let outcome = tokio::select! {
            outcome = until_exit(&mut child, to_user) => outcome,
            () = from_user => failed(""),
        };
        // Processes that the command has left in the background stay, as in a container.
        group.leader = None;
        outcome
    };
    Ok(run.boxed())
}

/// Waits until the command has ended and its output was read.
async fn until_exit(child: &mut Child, output: impl Future<Output = ()>) -> StreamOutcome {
    tokio::pin!(output);
    let status = tokio::select! {
        () = &mut output => child.wait().await,
        status = child.wait() => {
            // Something in the background may keep the output open.
            let _ = tokio::time::timeout(DRAIN_TIMEOUT, output).await;
            status
        }
    };
    match status {
        Ok(status) => exited(code_of(status)),
        Err(error) => failed(format!("cannot wait for the command: {error}")),
    }
}

fn code_of(status: ExitStatus) -> i32 {
    let after_signal = status.signal().map(|signal| 128 + signal);
    status.code().or(after_signal).unwrap_or(-1)
}

/// Sends what a container writes from now on. Its log is the only place where that can be read, so both output streams
/// arrive as one.
async fn follow_output(
    directory: &Path,
    record: &ContainerRecord,
    output: mpsc::Sender<Frame>,
) -> Result<StreamRun, RuntimeError> {
    let options = LogOptions {
        tail_lines: Some(0),
        ..LogOptions::default()
    };
    let mut log = LogReader::open(&record.log, options)
        .await
        .map_err(io("reading a container's output"))?;
    let (exit, watch) = (directory.join(EXIT_FILE), LogWatch::of(&record.log));
    let run = async move {
        loop {
            // Check this before reading, so that everything written before the container's end is read.
            let has_ended = exit.exists();
            match log.next().await {
                Ok(text) if text.is_empty() && has_ended => return exited(0),
                Ok(text) if text.is_empty() => watch.changed().await,
                Ok(text) => {
                    if output.send(data(StreamChannel::Stdout, text)).await.is_err() {
                        return exited(0);
                    }
                }
                Err(error) => return failed(format!("cannot read the container's output: {error}")),
            }
        }
    };
    Ok(run.boxed())
}

async fn to_port(address: IpAddr, port: u16) -> Result<TcpStream, RuntimeError> {
    let connecting = tokio::time::timeout(limits::STREAM_OPEN_TIMEOUT, TcpStream::connect((address, port)));
    let refused = |message: String| RuntimeError::Failed {
        operation: "connecting to a port",
        message: format!("{address}:{port}: {message}"),
    };
    match connecting.await {
        Ok(connected) => connected.map_err(|error| refused(error.to_string())),
        Err(_) => Err(refused("no response in time".to_owned())),
    }
}
