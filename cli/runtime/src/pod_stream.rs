//! Streams into pods, and their connection to this program's terminal.

use std::io::{self, Read as _, Write as _};

use anyhow::Result;
use rustix::termios::{OptionalActions, Termios, isatty, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use trireme_client::{ApiError, ClientError};
use trireme_proto::v1::stream_frame::Frame;
use trireme_proto::v1::stream_target::Action;
use trireme_proto::v1::{
    AttachAction, StandardStreams, StreamChannel, StreamData, StreamFrame, StreamOutcome, StreamTarget, TerminalSize,
};

use crate::exit::{CommandFailed, Exit, Failure};
use crate::object::Object;
use crate::session::Session;
use crate::{limits, tell};

/// Errors of container runtimes about a container that has ended.
const ENDED: [&str; 3] = ["CONTAINER_EXITED", "container not found", "no running task found"];

/// An open stream. Dropping it ends the command or the connection.
pub struct PodStream {
    /// Frames to the pod.
    pub sender: mpsc::Sender<StreamFrame>,
    frames: Streaming<StreamFrame>,
}

/// Opens a stream into a pod.
pub async fn open(session: &Session, pod: &Object, action: Action) -> Result<PodStream> {
    let target = StreamTarget {
        namespace: pod.namespace().to_owned(),
        pod: pod.name().to_owned(),
        action: Some(action),
    };
    open_target(session, target).await
}

/// Opens a stream into a pod or to a node.
pub async fn open_target(session: &Session, target: StreamTarget) -> Result<PodStream> {
    let (mut stub, link) = session.client.resources().await?;
    let (sender, frames) = mpsc::channel(limits::STREAM_FRAMES_WAITING);
    // The channel is empty, so this does not block.
    let _ = sender.send(framed(Frame::Target(target))).await;
    let opened = stub.open_stream(ReceiverStream::new(frames)).await;
    let frames = opened
        .map_err(|status| {
            let error = failure(&status);
            if is_disconnected(&error) {
                session.client.connection().abandon(&link);
            }
            error
        })?
        .into_inner();
    Ok(PodStream { sender, frames })
}

fn failure(status: &tonic::Status) -> ClientError {
    ClientError::Api(Box::new(ApiError::from_status(status)))
}

/// Returns true if the connection to the server was lost. The next stream uses another server.
pub fn is_disconnected(error: &ClientError) -> bool {
    error.api().is_some_and(|error| !error.from_server)
}

fn framed(frame: Frame) -> StreamFrame {
    StreamFrame { frame: Some(frame) }
}

/// Wraps data for the pod.
pub fn input(data: &[u8]) -> StreamFrame {
    framed(Frame::Data(StreamData {
        channel: StreamChannel::Stdin.into(),
        data: data.to_vec().into(),
    }))
}

/// The end of what is sent to the pod.
pub fn end_of_input() -> StreamFrame {
    framed(Frame::End(StreamChannel::Stdin.into()))
}

impl PodStream {
    /// Returns the next data or the outcome.
    pub async fn next(&mut self) -> Result<Result<(StreamChannel, Vec<u8>), StreamOutcome>> {
        loop {
            let frame = self.frames.message().await.map_err(|status| failure(&status))?;
            match frame.and_then(|frame| frame.frame) {
                Some(Frame::Data(StreamData { channel, data })) => {
                    let channel = StreamChannel::try_from(channel).unwrap_or(StreamChannel::Stdout);
                    return Ok(Ok((channel, data.to_vec())));
                }
                Some(Frame::Outcome(outcome)) => return Ok(Err(outcome)),
                Some(_) => {}
                None => return Err(Failure::new(Exit::Unavailable, "the server ended the stream").into()),
            }
        }
    }
}

fn has_ended(error: &str) -> bool {
    ENDED.iter().any(|ended| error.contains(ended))
}

/// Opens a stream to the main process of a container. Returns `None` if the container has ended.
async fn open_attached(
    session: &Session,
    pod: &Object,
    container: &str,
    streams: StandardStreams,
) -> Result<Option<PodStream>> {
    let attach = AttachAction {
        container: container.to_owned(),
        streams: Some(streams),
    };
    match open(session, pod, Action::Attach(attach)).await {
        Err(error) if has_ended(&format!("{error:#}")) => Ok(None),
        opened => opened.map(Some),
    }
}

/// Connects this program's standard streams to a container until one side ends. Returns `None` if the container had ended
/// before: then only its log tells what it has printed.
pub async fn attach(
    session: &Session,
    pod: &Object,
    container: &str,
    streams: StandardStreams,
) -> Result<Option<StreamOutcome>> {
    let Some(stream) = open_attached(session, pod, container, streams).await? else {
        return Ok(None);
    };
    let outcome = carry(stream, &streams).await?;
    Ok((!has_ended(&outcome.error)).then_some(outcome))
}

/// Turns the failure of an attachment into a warning, as `kubectl run` and `kubectl debug` do. The caller then shows the log.
/// Failures of this program, such as a signal, stay errors.
pub fn or_log<T: Default>(attached: Result<T>, pod: &Object) -> Result<T> {
    match attached {
        Err(error) if error.is::<ClientError>() => {
            let (name, cause) = (pod.name(), Failure::of(&error).message);
            tell!("warning: couldn't attach to pod/{name}, falling back to streaming logs: {cause}");
            Ok(T::default())
        }
        other => other,
    }
}

/// Converts the outcome of a command to the result of this program.
pub fn result_of(outcome: &StreamOutcome) -> Result<()> {
    if !outcome.error.is_empty() {
        return Err(Failure::new(Exit::Other, outcome.error.clone()).into());
    }
    match outcome.exit_code {
        0 => Ok(()),
        code => Err(CommandFailed(u8::try_from(code).unwrap_or(u8::MAX)).into()),
    }
}

/// Returns the standard streams to ask for. A terminal needs one on this side, too.
pub fn wanted_streams(stdin: bool, tty: bool, quiet: bool) -> StandardStreams {
    let has_terminal = stdin && isatty(io::stdin());
    if stdin && tty && !has_terminal && !quiet {
        tell!("Unable to use a TTY - input is not a terminal or the right kind of file");
    }
    let tty = tty && has_terminal;
    StandardStreams {
        stdin,
        stdout: true,
        stderr: !tty,
        tty,
    }
}

/// Connects a stream to this program's standard streams until it ends.
pub async fn carry(mut stream: PodStream, wanted: &StandardStreams) -> Result<StreamOutcome> {
    let raw = wanted.tty.then(RawTerminal::enter).transpose()?;
    if wanted.stdin {
        read_input(stream.sender.clone());
    }
    let sizes = stream.sender.clone();
    let tell_sizes = async {
        let mut changes = signal(SignalKind::window_change())?;
        while let Ok(size) = tcgetwinsize(io::stdin()) {
            let size = TerminalSize {
                width: size.ws_col.into(),
                height: size.ws_row.into(),
            };
            let _ = sizes.send(framed(Frame::Resize(size))).await;
            changes.recv().await;
        }
        std::future::pending::<Result<StreamOutcome>>().await
    };
    let output = async {
        loop {
            match stream.next().await? {
                Ok((channel, data)) => match write_output(channel, &data) {
                    // The reader has closed the pipe (`| head`).
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(StreamOutcome::default()),
                    written => written?,
                },
                Err(outcome) => return Ok(outcome),
            }
        }
    };
    if raw.is_none() {
        return output.await;
    }
    // Signals would end this program before it has restored the terminal.
    let (mut terminated, mut hung_up) = (signal(SignalKind::terminate())?, signal(SignalKind::hangup())?);
    tokio::select! {
        outcome = output => outcome,
        outcome = tell_sizes => outcome,
        _ = terminated.recv() => Err(Failure::new(Exit::Other, "terminated").into()),
        _ = hung_up.recv() => Err(Failure::new(Exit::Other, "the terminal was closed").into()),
    }
}

/// Sends this program's standard input to a container in the background, and takes no output.
pub async fn feed(session: &Session, pod: &Object, container: &str) -> Result<()> {
    let only_input = StandardStreams {
        stdin: true,
        ..StandardStreams::default()
    };
    if let Some(mut stream) = open_attached(session, pod, container, only_input).await? {
        read_input(stream.sender.clone());
        trireme_task::spawn(async move { while let Ok(Ok(_)) = stream.next().await {} });
    }
    Ok(())
}

fn write_output(channel: StreamChannel, data: &[u8]) -> io::Result<()> {
    if channel == StreamChannel::Stderr {
        io::stderr().lock().write_all(data)
    } else {
        let mut out = io::stdout().lock();
        out.write_all(data).and_then(|()| out.flush())
    }
}

/// Sends standard input from a thread of its own. A read cannot be cancelled, and must not keep this program from ending.
fn read_input(sender: mpsc::Sender<StreamFrame>) {
    std::thread::spawn(move || {
        let mut stdin = io::stdin().lock();
        let mut piece = vec![0; limits::STREAM_PIECE_BYTES];
        loop {
            match stdin.read(&mut piece) {
                Ok(count @ 1..) => {
                    if sender.blocking_send(input(&piece[..count])).is_err() {
                        return;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => break,
            }
        }
        let _ = sender.blocking_send(end_of_input());
    });
}

/// A terminal that passes every key on. Dropping this restores its settings.
struct RawTerminal {
    before: Termios,
}

impl RawTerminal {
    fn enter() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self { before })
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn this_program_ends_as_the_command_did() {
        let outcome = |exit_code, error: &str| StreamOutcome {
            exit_code,
            error: error.to_owned(),
        };
        assert!(result_of(&outcome(0, "")).is_ok());
        let failed = result_of(&outcome(137, "")).unwrap_err();
        assert_eq!(failed.downcast_ref(), Some(&CommandFailed(137)));
        assert_eq!(failed.to_string(), "command terminated with exit code 137");
        let broken = result_of(&outcome(0, "no such program")).unwrap_err();
        assert_eq!(Failure::of(&broken).message, "no such program");
    }

    #[test]
    fn only_a_failure_of_the_cluster_leads_to_the_log() {
        let pod = serde_json::json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}});
        let pod = Object::new(pod).unwrap();
        let refused = failure(&tonic::Status::invalid_argument("no standard input"));
        assert_eq!(or_log::<Option<u8>>(Err(refused.into()), &pod).unwrap(), None);
        assert_eq!(or_log(Ok(Some(3)), &pod).unwrap(), Some(3));
        let signalled = Failure::new(Exit::Other, "terminated");
        assert!(or_log::<()>(Err(signalled.into()), &pod).is_err());
    }
}
