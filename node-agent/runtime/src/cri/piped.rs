//! Runs commands with piped input through containerd's own API.
//!
//! containerd's streaming server ends a command's input when the command closes standard output or error, as `dd of=FILE` does
//! (containerd's issue 13934). The rest of the input is lost, and the exit code is 0. Here the agent serves the FIFOs itself.

use super::super::RuntimeError;
use super::super::stream::{Frame, StreamEnds, StreamRun, copy, detached, exited, failed, feed};
use super::{CONTAINERD_NAMESPACE, CriRuntime, call};
use nix::errno::Errno;
use nix::sys::stat::Mode;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::unix::pipe;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use trireme_node_base::limits;
use trireme_node_base::paths::{make_private_directory, remove_tree};
use trireme_proto::cri::tasks::tasks_client::TasksClient;
use trireme_proto::cri::tasks::{CloseIoRequest, ExecProcessRequest, Process, TypedJson};
use trireme_proto::v1::{StandardStreams, StreamChannel};

const OPERATION: &str = "running a command";
const PROCESS_TYPE: &str = "types.containerd.io/opencontainers/runtime-spec/1/Process";
/// The shim whose use of FIFOs this module relies on.
const RUNC_SHIM: &str = "io.containerd.runc.v2";
const FIFOS: [&str; 3] = ["stdin", "stdout", "stderr"];
const POLL_PERIOD: Duration = Duration::from_millis(5);

/// A command that has not started yet.
pub(super) struct PipedCommand {
    tasks: TasksClient<Channel>,
    process: Process,
    spec: Value,
    directory: TempDir,
}

impl CriRuntime {
    /// Removes the FIFOs that a killed agent has left.
    pub fn without_old_fifos(self) -> Self {
        let _ = remove_tree(&self.fifos);
        self
    }

    /// Prepares a command. Returns `None` if the streaming server must run it.
    pub(super) async fn piped_command(
        &self,
        container_id: &str,
        words: &[String],
        streams: &StandardStreams,
    ) -> Result<Option<PipedCommand>, RuntimeError> {
        if !streams.stdin || streams.tty {
            return Ok(None);
        }
        let Some(spec) = process_spec(&self.container_details(container_id).await?, words) else {
            return Ok(None);
        };
        Ok(Some(PipedCommand {
            tasks: self.tasks.clone(),
            process: Process {
                container_id: container_id.to_owned(),
                exec_id: hex::encode(rand::random::<[u8; 32]>()),
            },
            spec,
            directory: make_fifos(&self.fifos).map_err(problem)?,
        }))
    }
}

impl PipedCommand {
    /// Starts the command. When the user has gone, its input ends and its output is no longer read, as with the streaming
    /// server. It keeps `room` until it has ended.
    pub(super) fn start(self, streams: StandardStreams, ends: StreamEnds, room: OwnedSemaphorePermit) -> StreamRun {
        let (mut tasks, process) = (self.tasks.clone(), self.process.clone());
        detached(move |gone| async move {
            let _room = room;
            let outcome = self.run(streams, ends, &gone).await;
            // This fails if the container is gone, and the record with it.
            let _ = call(OPERATION, tasks.delete_process(request(process))).await;
            outcome.map_or_else(|error| failed(error.one_line()), exited)
        })
    }

    /// Returns the exit code, when the command has ended and its output is closed.
    async fn run(
        self,
        streams: StandardStreams,
        ends: StreamEnds,
        gone: &CancellationToken,
    ) -> Result<i32, RuntimeError> {
        let (mut tasks, process) = (self.tasks.clone(), self.process.clone());
        let (stdin, stdout, stderr) = self.spawn().await?;
        let StreamEnds { input, output } = ends;
        let from_user = async {
            gone.run_until_cancelled(feed(input, Some(stdin))).await;
            std::future::pending().await
        };
        let to_user = async {
            let stdout = forward(stdout, streams.stdout.then_some(StreamChannel::Stdout), &output);
            let stderr = forward(stderr, streams.stderr.then_some(StreamChannel::Stderr), &output);
            gone.run_until_cancelled(futures::future::join(stdout, stderr)).await;
            tasks.wait(request(process)).await
        };
        let ended = tokio::select! {
            ended = to_user => ended,
            never = from_user => never,
        };
        Ok(ended
            .map_err(|status| problem(status.message()))?
            .into_inner()
            .exit_status
            .cast_signed())
    }

    /// Starts the process, and returns its standard input, output and error.
    async fn spawn(mut self) -> Result<(pipe::Sender, pipe::Receiver, pipe::Receiver), RuntimeError> {
        let [stdin, stdout, stderr] = FIFOS.map(|name| self.directory.path().join(name).display().to_string());
        let open = |path: &str| pipe::OpenOptions::new().open_receiver(path).map_err(problem);
        let outputs = (open(&stdout)?, open(&stderr)?);
        let Process { container_id, exec_id } = self.process.clone();
        let exec = ExecProcessRequest {
            container_id: container_id.clone(),
            exec_id: exec_id.clone(),
            stdin: stdin.clone(),
            stdout,
            stderr,
            spec: Some(TypedJson {
                type_url: PROCESS_TYPE.to_owned(),
                value: self.spec.to_string(),
            }),
        };
        call(OPERATION, self.tasks.exec(request(exec))).await?;
        call(OPERATION, self.tasks.start(request(self.process))).await?;
        let input = open_input(&stdin).await;
        // The agent is the only writer from now on, so the input also ends if the agent dies.
        let close = CloseIoRequest {
            container_id,
            exec_id,
            stdin: true,
        };
        call(OPERATION, self.tasks.close_io(request(close))).await?;
        Ok((input.map_err(problem)?, outputs.0, outputs.1))
    }
}

/// Reads an output to its end. The user gets it on `channel`.
async fn forward(mut source: pipe::Receiver, channel: Option<StreamChannel>, output: &mpsc::Sender<Frame>) {
    match channel {
        Some(channel) => copy(Some(source), channel, output).await,
        None => drop(tokio::io::copy(&mut source, &mut tokio::io::sink()).await),
    }
}

/// Opens a FIFO as soon as the shim reads it. The shim opens it in the background.
async fn open_input(path: &str) -> io::Result<pipe::Sender> {
    let deadline = Instant::now() + limits::STREAM_OPEN_TIMEOUT;
    loop {
        match pipe::OpenOptions::new().open_sender(path) {
            Err(error) if error.raw_os_error() == Some(Errno::ENXIO as i32) && Instant::now() < deadline => {
                tokio::time::sleep(POLL_PERIOD).await;
            }
            opened => return opened,
        }
    }
}

fn make_fifos(parent: &Path) -> io::Result<TempDir> {
    make_private_directory(parent)?;
    let directory = tempfile::tempdir_in(parent)?;
    for name in FIFOS {
        nix::unistd::mkfifo(&directory.path().join(name), Mode::S_IRUSR | Mode::S_IWUSR)?;
    }
    Ok(directory)
}

/// Returns the container's own process with other arguments. So the command has the same user, capabilities and profile.
fn process_spec(details: &BTreeMap<String, String>, words: &[String]) -> Option<Value> {
    let info: Value = serde_json::from_str(details.get("info")?).ok()?;
    let mut process = info["runtimeSpec"]["process"].as_object()?.clone();
    process.insert("args".to_owned(), json!(words));
    process.remove("terminal");
    (info["runtimeType"] == RUNC_SHIM && info["pid"] != 0).then(|| process.into())
}

fn request<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    let namespace = MetadataValue::from_static(CONTAINERD_NAMESPACE);
    request.metadata_mut().insert("containerd-namespace", namespace);
    request
}

fn problem(error: impl std::fmt::Display) -> RuntimeError {
    RuntimeError::Failed {
        operation: OPERATION,
        message: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_has_the_restrictions_of_its_container() {
        let spec = |shim: &str, pid: i32| {
            let process = json!({"terminal": true, "args": ["serve"], "user": {"uid": 7}, "noNewPrivileges": true});
            let info = json!({"pid": pid, "runtimeType": shim, "runtimeSpec": {"process": process}});
            process_spec(
                &BTreeMap::from([("info".to_owned(), info.to_string())]),
                &["dd".to_owned()],
            )
        };
        let expected = json!({"args": ["dd"], "user": {"uid": 7}, "noNewPrivileges": true});
        assert_eq!(spec(RUNC_SHIM, 42), Some(expected));
        assert_eq!(spec(RUNC_SHIM, 0), None);
        assert_eq!(spec("io.containerd.kata.v2", 42), None);
    }
}
