//! Streams by way of the runtime's streaming server.
//!
//! The runtime returns a URL on this machine for each command, attached container or port. The agent connects there and
//! speaks SPDY, because only SPDY can end standard input with every runtime.

use super::super::stream::{Frame, StreamEnds, StreamRun, StreamTo, data, exited, failed, is_end_of_input};
use super::super::{ExecOutcome, Runtime as _, RuntimeError};
use super::{CriRuntime, attaches, call, call_within, command_room};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tonic::transport::{Channel, Uri};
use trireme_node_base::limits;
use trireme_proto::cri::v1 as cri;
use trireme_proto::cri::v1::runtime_service_client::RuntimeServiceClient;
use trireme_proto::v1::{StandardStreams, StreamChannel, StreamData, StreamOutcome, TerminalSize};
use trireme_spdy::{Frame as Spdy, FrameReader, PROTOCOL_HEADER, UPGRADE, write_frames};

/// Protocol of commands and attached containers. Its error stream has the exit code.
const COMMAND_PROTOCOL: &str = "v4.channel.k8s.io";
/// Protocol of ports.
const PORT_PROTOCOL: &str = "portforward.k8s.io";
/// Largest head of the runtime's response, in bytes.
const HEAD_MAX_BYTES: usize = 16 * 1024;
/// Largest text on an error stream, in bytes.
const ERROR_MAX_BYTES: usize = 64 * 1024;
/// Maximum number of frames that wait to be written.
const QUEUE: usize = 4;
/// Errors of a connection that its peer has broken off. That is the peer's business, and ends only this connection.
const BROKEN_OFF: [&str; 2] = ["connection reset by peer", "broken pipe"];

/// Id of the agent's pings. Those of a server are even.
const PING_ID: u32 = 1;

/// Fate of a connection without traffic.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Idle {
    /// The runtime closes it, by default after 4 hours.
    Expires,
    /// Pings keep it open.
    Lasts,
}

/// A SPDY connection to the runtime, whose streams are open.
struct Session {
    reader: FrameReader<OwnedReadHalf>,
    writer: OwnedWriteHalf,
    /// Types of the streams. The first has id 1, the next one 3.
    streams: Vec<&'static str>,
    /// Frames that are written first: those that open the streams.
    opening: Vec<Spdy>,
}

fn problem(message: impl Into<String>) -> RuntimeError {
    RuntimeError::Failed {
        operation: "connecting to the runtime's streaming server",
        message: message.into(),
    }
}

/// Connects to a command or container behind `url`.
async fn command(url: &str, wanted: &StandardStreams, ends: StreamEnds, idle: Idle) -> Result<StreamRun, RuntimeError> {
    let streams = [
        ("error", true),
        ("stdin", wanted.stdin),
        ("stdout", wanted.stdout),
        ("stderr", wanted.stderr && !wanted.tty),
        ("resize", wanted.tty),
    ];
    let streams = streams.into_iter().filter(|(_, is_wanted)| *is_wanted);
    let session = Session::open(url, COMMAND_PROTOCOL, streams.map(|(name, _)| name).collect(), &[]).await?;
    Ok(async move {
        match session.run(ends, idle).await {
            Some(text) => outcome_of(&text),
            None => failed("the container runtime ended the stream without an exit code"),
        }
    }
    .boxed())
}

/// Prepares a command whose output the runtime does not buffer. The returned future runs it. The runtime never kills it.
pub(super) async fn start_command(
    mut runtime: RuntimeServiceClient<Channel>,
    container_id: &str,
    words: &[String],
) -> Result<BoxFuture<'static, Result<ExecOutcome, RuntimeError>>, RuntimeError> {
    let request = cri::ExecRequest {
        container_id: container_id.to_owned(),
        cmd: words.to_vec(),
        tty: false,
        stdin: false,
        stdout: true,
        stderr: true,
    };
    let streams = StandardStreams {
        stdout: true,
        stderr: true,
        ..StandardStreams::default()
    };
    let answer = call("running a command", runtime.exec(request)).await?;
    let (ends, counterparts) = attaches::pipe();
    let run = command(&answer.url, &streams, ends, Idle::Lasts).await?;
    Ok(collect(run, counterparts.input).boxed())
}

/// Waits for a command, and keeps the start of its output.
async fn collect(run: StreamRun, mut frames: mpsc::Receiver<Frame>) -> Result<ExecOutcome, RuntimeError> {
    let mut output: Vec<u8> = Vec::new();
    let read = async {
        while let Some(frame) = frames.recv().await {
            if let Frame::Data(piece) = frame {
                let room = limits::COMMAND_OUTPUT_MAX_BYTES - output.len();
                output.extend(piece.data.iter().take(room));
            }
        }
    };
    let (outcome, ()) = futures::future::join(run, read).await;
    if !outcome.error.is_empty() {
        return Err(RuntimeError::Failed {
            operation: "running a command",
            message: outcome.error,
        });
    }
    Ok(ExecOutcome {
        exit_code: outcome.exit_code,
        output,
    })
}

/// Connects to a port behind `url`.
pub(super) async fn port(url: &str, port: u16, ends: StreamEnds) -> Result<StreamRun, RuntimeError> {
    let port = port.to_string();
    let headers = [("port", port.as_str()), ("requestid", "0")];
    let session = Session::open(url, PORT_PROTOCOL, vec!["error", "data"], &headers).await?;
    Ok(async move { port_outcome(&session.run(ends, Idle::Expires).await.unwrap_or_default()) }.boxed())
}

impl Session {
    async fn open(
        url: &str,
        protocol: &str,
        streams: Vec<&'static str>,
        headers: &[(&str, &str)],
    ) -> Result<Self, RuntimeError> {
        let connecting = tokio::time::timeout(limits::STREAM_OPEN_TIMEOUT, upgrade(url, protocol));
        let (stream, received) = connecting.await.map_err(|_| problem("no response in time"))??;
        let (read, writer) = stream.into_split();
        let opening = streams.iter().zip((1..).step_by(2)).map(|(name, stream)| {
            let own = [("streamtype", *name)];
            let headers = own.iter().chain(headers);
            let headers = headers.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            Spdy::Open {
                stream,
                headers: headers.collect(),
                is_last: false,
            }
        });
        Ok(Self {
            reader: FrameReader::new(read, &received),
            writer,
            opening: opening.collect(),
            streams,
        })
    }

    /// Carries data until the runtime has ended its streams. Returns the text of the error stream, if that was used or
    /// ended.
    async fn run(self, ends: StreamEnds, idle: Idle) -> Option<String> {
        let Self {
            mut reader,
            writer,
            streams,
            opening,
        } = self;
        let StreamEnds {
            input: from_user,
            output: to_user,
        } = ends;
        let (frames, queue) = mpsc::channel(QUEUE);
        let id_of = |wanted: &str| {
            let index = streams.iter().position(|name| *name == wanted)?;
            u32::try_from(2 * index + 1).ok()
        };
        let input_to = id_of("stdin").or(id_of("data"));
        let replies = frames.clone();
        // Data on a stream that the runtime has not accepted yet is lost.
        let (accepted, all_accepted) = tokio::sync::oneshot::channel();
        let input = async {
            for frame in opening {
                let _ = frames.send(frame).await;
            }
            if all_accepted.await.is_ok() {
                send_input(from_user, &frames, input_to, id_of("resize")).await;
            }
            std::future::pending::<()>().await;
        };
        // If the runtime reads no more, it may still send something.
        let writing = async {
            let _ = write_frames(writer, queue).await;
            std::future::pending::<()>().await;
        };
        let output = async {
            let mut state = Received::new(&streams);
            let mut accepted = Some(accepted);
            while let Ok(Some(frame)) = reader.next_frame().await {
                if let Spdy::Ping { id } = frame {
                    if id != PING_ID {
                        let _ = replies.send(Spdy::Ping { id }).await;
                    }
                    continue;
                }
                if let Some(output) = state.take(frame)
                    && to_user.send(output).await.is_err()
                {
                    break;
                }
                if state.are_all_accepted()
                    && let Some(accepted) = accepted.take()
                {
                    let _ = accepted.send(());
                }
                if state.is_complete() {
                    break;
                }
            }
            state.error
        };
        tokio::select! {
            error = output => error,
            () = input => None,
            () = writing => None,
            () = ping(&frames), if idle == Idle::Lasts => None,
        }
    }
}

/// Sends pings for ever.
async fn ping(frames: &mpsc::Sender<Spdy>) {
    loop {
        tokio::time::sleep(limits::RUNTIME_PING_PERIOD).await;
        let _ = frames.send(Spdy::Ping { id: PING_ID }).await;
    }
}

/// Sends what the user sends, until the user has gone.
async fn send_input(
    mut input: mpsc::Receiver<Frame>,
    frames: &mpsc::Sender<Spdy>,
    stdin: Option<u32>,
    resize: Option<u32>,
) {
    while let Some(frame) = input.recv().await {
        let spdy = match (frame, stdin, resize) {
            (Frame::Data(StreamData { data, .. }), Some(stream), _) => Spdy::Data {
                stream,
                data,
                is_last: false,
            },
            (Frame::Resize(TerminalSize { width, height }), _, Some(stream)) => Spdy::Data {
                stream,
                data: json!({"Width": width, "Height": height}).to_string().into(),
                is_last: false,
            },
            (frame, Some(stream), _) if is_end_of_input(&frame) => Spdy::end_of(stream),
            _ => continue,
        };
        if frames.send(spdy).await.is_err() {
            return;
        }
    }
}

/// Data that the runtime has sent so far.
struct Received {
    /// Type of each stream, whether the runtime has accepted it, and whether it has ended it.
    streams: Vec<(&'static str, bool, bool)>,
    /// Text of the error stream.
    error: Option<String>,
}

impl Received {
    fn new(streams: &[&'static str]) -> Self {
        Self {
            streams: streams.iter().map(|name| (*name, false, false)).collect(),
            error: None,
        }
    }

    fn stream(&mut self, id: u32) -> Option<&mut (&'static str, bool, bool)> {
        let index = usize::try_from(id / 2).ok()?;
        self.streams.get_mut(index).filter(|_| id % 2 == 1)
    }

    /// Notes a frame. Returns what the user receives of it.
    fn take(&mut self, frame: Spdy) -> Option<Frame> {
        match frame {
            Spdy::Reply { stream } => {
                self.stream(stream)?.1 = true;
                None
            }
            Spdy::Reset { stream } => {
                self.stream(stream)?.2 = true;
                None
            }
            Spdy::Data {
                stream,
                data: bytes,
                is_last,
            } => {
                let (name, _, has_ended) = self.stream(stream)?;
                let name = *name;
                *has_ended |= is_last;
                let channel = match name {
                    "stdout" | "data" => StreamChannel::Stdout,
                    "stderr" => StreamChannel::Stderr,
                    "error" => {
                        let text = self.error.get_or_insert_default();
                        if text.len() + bytes.len() <= ERROR_MAX_BYTES {
                            text.push_str(&String::from_utf8_lossy(&bytes));
                        }
                        return None;
                    }
                    _ => return None,
                };
                (!bytes.is_empty()).then(|| data(channel, bytes))
            }
            Spdy::Open { .. } | Spdy::Ping { .. } | Spdy::GoAway => None,
        }
    }

    fn are_all_accepted(&self) -> bool {
        self.streams.iter().all(|(_, is_accepted, _)| *is_accepted)
    }

    /// Returns true if the runtime has ended all streams on which it sends.
    fn is_complete(&self) -> bool {
        let is_output = |name: &str| !matches!(name, "stdin" | "resize");
        self.streams
            .iter()
            .all(|(name, _, has_ended)| *has_ended || !is_output(name))
    }
}

/// Reads the `Status` on the error stream of a command.
fn outcome_of(text: &str) -> StreamOutcome {
    let Ok(status) = serde_json::from_str::<Value>(text) else {
        return failed(format!(
            "the container runtime reported an unreadable exit status: {text}"
        ));
    };
    if status["status"] == "Success" {
        return exited(0);
    }
    let causes = status["details"]["causes"].as_array().into_iter().flatten();
    let mut codes = causes.filter(|cause| cause["reason"] == "ExitCode");
    match codes.find_map(|cause| cause["message"].as_str()?.parse().ok()) {
        Some(code) if status["reason"] == "NonZeroExitCode" => exited(code),
        _ => {
            let message = status["message"].as_str().unwrap_or("it gave no reason");
            failed(message.trim_start_matches("Internal error occurred: "))
        }
    }
}

/// Reads the text on the error stream of a port. Newer runtimes send JSON.
fn port_outcome(text: &str) -> StreamOutcome {
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    let text = json["message"].as_str().unwrap_or(text).trim();
    if BROKEN_OFF.iter().any(|error| text.contains(error)) {
        return exited(0);
    }
    failed(text)
}

/// Connects to a URL of the runtime and changes the protocol to SPDY. Returns what was received after the response, too.
async fn upgrade(url: &str, protocol: &str) -> Result<(TcpStream, Vec<u8>), RuntimeError> {
    let uri: Uri = url.parse().map_err(|_| problem(format!("{url:?} is not a URL")))?;
    let (Some("http"), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
        return Err(problem(format!("{url:?} is not a plain HTTP address")));
    };
    let broken = |error: std::io::Error| problem(format!("{authority}: {error}"));
    let mut stream = TcpStream::connect((authority.host(), authority.port_u16().unwrap_or(80)))
        .await
        .map_err(broken)?;
    stream.set_nodelay(true).map_err(broken)?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: {authority}\r\nConnection: Upgrade\r\nUpgrade: {UPGRADE}\r\n\
         {PROTOCOL_HEADER}: {protocol}\r\nContent-Length: 0\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.map_err(broken)?;
    let mut received = Vec::new();
    loop {
        let end = received.windows(4).position(|bytes| bytes == b"\r\n\r\n");
        if let Some(end) = end {
            let rest = received.split_off(end + 4);
            let head = String::from_utf8_lossy(&received);
            let code = head.split_whitespace().nth(1).unwrap_or_default();
            return if code == "101" {
                Ok((stream, rest))
            } else {
                let body = String::from_utf8_lossy(&rest);
                Err(problem(format!("it answered {code}: {}", body.trim())))
            };
        }
        if received.len() > HEAD_MAX_BYTES {
            return Err(problem("its response is too long"));
        }
        let count = stream.read_buf(&mut received).await.map_err(broken)?;
        if count == 0 {
            return Err(problem("it closed the connection"));
        }
    }
}

impl CriRuntime {
    /// Asks the runtime for a URL and connects to it.
    pub(super) async fn connect(&self, to: &StreamTo, ends: StreamEnds) -> Result<StreamRun, RuntimeError> {
        let mut runtime = self.runtime.clone();
        match to {
            StreamTo::Command {
                container_id,
                command: words,
                streams,
            } => {
                let room = self.room_for_command(container_id).await?;
                if let Some(command) = self.piped_command(container_id, words, streams).await? {
                    return Ok(command.start(*streams, ends, room));
                }
                let ended = self.end_of_commands(container_id);
                let request = cri::ExecRequest {
                    container_id: container_id.clone(),
                    cmd: words.clone(),
                    tty: streams.tty,
                    stdin: streams.stdin,
                    stdout: streams.stdout,
                    stderr: streams.stderr && !streams.tty,
                };
                let answer = call_within("running a command", limits::STREAM_OPEN_TIMEOUT, runtime.exec(request));
                let run = command(&answer.await?.url, streams, ends, Idle::Expires).await?;
                Ok(command_room::hold(run, room, ended))
            }
            StreamTo::Container { container_id, streams } => {
                let version = self.version().await?;
                let slot = if attaches::leaks(&version) {
                    let slot = self.attached.take(&self.namespace_of(container_id));
                    Some(slot.ok_or_else(|| attaches::too_many(&version))?)
                } else {
                    None
                };
                let request = cri::AttachRequest {
                    container_id: container_id.clone(),
                    tty: streams.tty,
                    stdin: streams.stdin,
                    stdout: streams.stdout,
                    stderr: streams.stderr && !streams.tty,
                };
                let answer = call_within(
                    "attaching to a container",
                    limits::STREAM_OPEN_TIMEOUT,
                    runtime.attach(request),
                );
                let url = answer.await?.url;
                let Some(slot) = slot else {
                    return command(&url, streams, ends, Idle::Expires).await;
                };
                let (own, counterparts) = attaches::pipe();
                let run = command(&url, streams, own, Idle::Lasts).await?;
                Ok(attaches::outlast(run, counterparts, ends, slot))
            }
            StreamTo::Port {
                sandbox_id,
                port: number,
            } => {
                let request = cri::PortForwardRequest {
                    pod_sandbox_id: sandbox_id.clone(),
                    port: vec![i32::from(*number)],
                };
                let answer = call_within(
                    "forwarding a port",
                    limits::STREAM_OPEN_TIMEOUT,
                    runtime.port_forward(request),
                );
                port(&answer.await?.url, *number, ends).await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[test]
    fn exit_codes_are_found() {
        for (text, expected) in [
            (r#"{"status":"Success"}"#, exited(0)),
            (
                r#"{"status":"Failure","reason":"NonZeroExitCode","details":{"causes":[{"reason":"ExitCode","message":"3"}]}}"#,
                exited(3),
            ),
            (
                r#"{"status":"Failure","reason":"InternalError","message":"Internal error occurred: no such file"}"#,
                failed("no such file"),
            ),
        ] {
            assert_eq!(outcome_of(text), expected, "{text}");
        }
        assert!(outcome_of("{").error.contains("unreadable"));
    }

    #[test]
    fn a_connection_that_its_peer_breaks_off_is_no_error() {
        for (text, expected) in [
            ("", ""),
            ("read tcp: connection reset by peer", ""),
            (r#"{"message":"write: broken pipe"}"#, ""),
            ("connection refused\n", "connection refused"),
            (
                r#"{"closeConnection":true,"message":"connection refused"}"#,
                "connection refused",
            ),
        ] {
            assert_eq!(port_outcome(text).error, expected, "{text}");
        }
    }

    #[tokio::test]
    async fn only_the_start_of_the_output_is_kept() {
        let (sender, frames) = mpsc::channel(1);
        let run = async move {
            for _ in 0..3 {
                let piece = vec![0_u8; limits::COMMAND_OUTPUT_MAX_BYTES - 1];
                sender.send(data(StreamChannel::Stdout, piece)).await.unwrap();
            }
            exited(3)
        };
        let outcome = collect(run.boxed(), frames).await.unwrap();
        assert_eq!(outcome.exit_code, 3);
        assert_eq!(outcome.output.len(), limits::COMMAND_OUTPUT_MAX_BYTES);
    }

    /// A streaming server that returns standard input, in the order of frames that containerd has.
    async fn serve(listener: TcpListener) {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        assert!(head.starts_with(b"POST /exec/x HTTP/1.1\r\n"));
        stream
            .write_all(b"HTTP/1.1 101 Switching Protocols\r\n\r\n")
            .await
            .unwrap();
        let (read, write) = stream.into_split();
        let (frames, queue) = mpsc::channel(16);
        trireme_task::spawn(write_frames(write, queue));
        let mut reader = FrameReader::new(read, &[]);
        let mut opened = Vec::new();
        while opened.len() < 3 {
            let frame = reader.next_frame().await.unwrap().unwrap();
            let Spdy::Open { stream, .. } = frame else {
                panic!("{frame:?} before all streams are open");
            };
            opened.push(frame.header("streamtype").to_owned());
            frames.send(Spdy::Reply { stream }).await.unwrap();
        }
        assert_eq!(opened, ["error", "stdin", "stdout"]);
        while let Some(Spdy::Data { data, is_last, .. }) = reader.next_frame().await.unwrap() {
            let echo = Spdy::Data {
                stream: 5,
                data,
                is_last: false,
            };
            frames.send(echo).await.unwrap();
            if is_last {
                break;
            }
        }
        let status = Spdy::Data {
            stream: 1,
            data: r#"{"status":"Success"}"#.into(),
            is_last: false,
        };
        for frame in [
            status,
            Spdy::Reset { stream: 1 },
            Spdy::Reset { stream: 5 },
            Spdy::GoAway,
        ] {
            frames.send(frame).await.unwrap();
        }
    }

    #[tokio::test]
    async fn input_is_sent_when_the_runtime_has_accepted_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/exec/x", listener.local_addr().unwrap());
        let server = trireme_task::spawn(serve(listener));
        let (sender, input) = mpsc::channel(4);
        let (output, mut received) = mpsc::channel(4);
        let streams = StandardStreams {
            stdin: true,
            stdout: true,
            ..StandardStreams::default()
        };
        let run = command(&url, &streams, StreamEnds { input, output }, Idle::Lasts)
            .await
            .unwrap();
        sender.send(data(StreamChannel::Stdin, "hi")).await.unwrap();
        sender.send(Frame::End(StreamChannel::Stdin.into())).await.unwrap();
        assert_eq!(run.await, exited(0));
        assert_eq!(received.recv().await, Some(data(StreamChannel::Stdout, "hi")));
        server.await.unwrap();
    }

    #[tokio::test]
    async fn only_addresses_that_can_be_reached_are_used() {
        for (url, words) in [
            ("https://127.0.0.1:1/exec/x", "not a plain HTTP address"),
            ("/exec/x", "not a plain HTTP address"),
            ("http://127.0.0.1:1/exec/x", "127.0.0.1:1"),
        ] {
            let error = upgrade(url, COMMAND_PROTOCOL).await.unwrap_err().one_line();
            assert!(error.contains(words), "{error}");
        }
    }
}
