//! Connects a client to a command or an attached container.

use std::sync::Arc;

use bytes::Bytes;
use futures::{SinkExt, StreamExt, future::join};
use serde::Deserialize;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{mpsc, watch},
    time::timeout,
};
use tokio_tungstenite::tungstenite::Message;
use trireme_auth::Budget;
use trireme_base::limits;
use trireme_cluster::nodes::NodeStream;
use trireme_proto::v1::{StandardStreams, StreamChannel, StreamData, StreamFrame, TerminalSize, stream_frame::Frame};
use trireme_spdy::{Frame as SpdyFrame, FrameReader, write_frames};

use super::{
    channels::{self, ChannelProtocol, ClientMessage, goodbye},
    outcome,
    socket::websocket,
};

/// Maximum number of terminal sizes in one message. Further ones are ignored.
const SIZES_MAX: usize = 256;

/// Version of `exec` and `attach` over SPDY.
#[derive(Debug, Clone, Copy)]
pub(super) struct SpdyVersion {
    /// The error stream carries a `Status` in JSON.
    has_status: bool,
    /// The client opens a stream for the sizes of its terminal.
    has_sizes: bool,
}

impl SpdyVersion {
    pub(super) const NAMES: &[&str] = &[
        "v4.channel.k8s.io",
        "v3.channel.k8s.io",
        "v2.channel.k8s.io",
        "channel.k8s.io",
    ];

    pub(super) fn of(name: Option<&str>) -> Self {
        let name = name.unwrap_or_default();
        Self {
            has_status: name.starts_with("v4."),
            has_sizes: name.starts_with("v4.") || name.starts_with("v3."),
        }
    }
}

/// A terminal's size in JSON.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Size {
    #[serde(alias = "width")]
    width: u16,
    #[serde(alias = "height")]
    height: u16,
}

/// Wraps data for the node, in pieces that fit into its messages.
pub(super) fn pieces(channel: StreamChannel, mut data: Bytes) -> impl Iterator<Item = StreamFrame> {
    std::iter::from_fn(move || {
        if data.is_empty() {
            return None;
        }
        let data = data.split_to(data.len().min(limits::STREAM_PIECE_MAX_BYTES));
        let channel = channel.into();
        Some(framed(Frame::Data(StreamData { channel, data })))
    })
}

pub(super) fn framed(frame: Frame) -> StreamFrame {
    StreamFrame { frame: Some(frame) }
}

/// Returns the frames for the sizes in a piece of JSON. Clients send each size whole.
fn sizes(json: &[u8]) -> impl Iterator<Item = StreamFrame> {
    let all = serde_json::Deserializer::from_slice(json).into_iter::<Size>();
    all.map_while(Result::ok).take(SIZES_MAX).map(|size| {
        framed(Frame::Resize(TerminalSize {
            width: size.width.into(),
            height: size.height.into(),
        }))
    })
}

/// Converts a client's message to frames for the node.
fn to_node(message: ClientMessage) -> Vec<StreamFrame> {
    match message {
        ClientMessage::Data(channels::STDIN, data) => pieces(StreamChannel::Stdin, data).collect(),
        ClientMessage::Data(channels::RESIZE, json) => sizes(&json).collect(),
        ClientMessage::End(channels::STDIN) => vec![framed(Frame::End(StreamChannel::Stdin.into()))],
        ClientMessage::Data(..) | ClientMessage::End(_) => Vec::new(),
    }
}

/// Converts a frame of the node to a client's message; `None` if the client need not know it.
fn to_client(frame: &Frame, protocol: ChannelProtocol) -> Option<Message> {
    match frame {
        Frame::Data(StreamData { channel, data }) => {
            let channel = match StreamChannel::try_from(*channel).ok()? {
                StreamChannel::Stdin => return None,
                StreamChannel::Stdout => channels::STDOUT,
                StreamChannel::Stderr => channels::STDERR,
            };
            Some(protocol.encode(channel, data))
        }
        Frame::Outcome(outcome) => {
            let text = outcome::encoded(outcome, protocol.has_status);
            (!text.is_empty()).then(|| protocol.encode(channels::ERROR, &text))
        }
        Frame::Target(_) | Frame::Request(_) | Frame::Answer(_) | Frame::End(_) | Frame::Resize(_) => None,
    }
}

/// Serves a WebSocket client until the command has ended or the client has gone.
pub(super) async fn over_websocket(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send,
    protocol: ChannelProtocol,
    node: NodeStream,
    budget: Arc<Budget>,
) {
    let (mut sink, mut messages) = websocket(connection, limits::WEBSOCKET_INPUT_MAX_BYTES, budget).await;
    let NodeStream { sender, frames } = node;
    let mut frames = frames.fuse();
    let (mut has_input, mut is_input_open) = (false, true);
    let output = async {
        // Some clients wait for a first message.
        sink.send(protocol.encode(channels::STDOUT, b"")).await?;
        while let Some(frame) = frames.next().await {
            if let Some(message) = to_client(&frame, protocol) {
                sink.send(message).await?;
            }
        }
        sink.send(goodbye()).await
    };
    let input = async {
        // Continue after the command has ended: unread data would destroy the end of the output on its way.
        while let Some(message) = messages.receive().await.filter(|message| !message.is_close()) {
            for frame in protocol.decode(message).map(to_node).unwrap_or_default() {
                has_input |= matches!(frame.frame, Some(Frame::Data(_)));
                is_input_open &= !matches!(frame.frame, Some(Frame::End(_)));
                let _ = sender.send(frame).await;
            }
        }
    };
    until_closed(output, input).await;
    // Closing ends the input, and before version 5 nothing else does. Clients copy files so, and expect all of it to arrive.
    if has_input {
        let end = async {
            if is_input_open {
                let _ = sender.send(framed(Frame::End(StreamChannel::Stdin.into()))).await;
            }
        };
        let _ = timeout(limits::LAST_INPUT_PATIENCE, join(end, frames.count())).await;
    }
    // Reading sends the answer to the client's close.
    let _ = timeout(limits::LAST_INPUT_PATIENCE, messages.receive()).await;
}

/// Runs both directions. After the output, reads the rest of the input for a moment. Input that ends first means that the
/// client has gone. So does a failed output, but the client's last input can still wait in the connection.
pub(super) async fn until_closed<E>(output: impl Future<Output = Result<(), E>>, input: impl Future<Output = ()>) {
    tokio::pin!(input);
    let patience = tokio::select! {
        output = output => output.map_or(limits::LAST_INPUT_PATIENCE, |()| limits::STREAM_CLOSE_PATIENCE),
        () = &mut input => return,
    };
    let _ = timeout(patience, input).await;
}

/// Streams of a SPDY client, by what they are for.
#[derive(Debug, Clone, Copy, Default)]
struct SpdyStreams {
    error: Option<u32>,
    stdin: Option<u32>,
    stdout: Option<u32>,
    stderr: Option<u32>,
    resize: Option<u32>,
}

impl SpdyStreams {
    fn note(&mut self, stream_type: &str, stream: u32) {
        let place = match stream_type {
            "error" => &mut self.error,
            "stdin" => &mut self.stdin,
            "stdout" => &mut self.stdout,
            "stderr" => &mut self.stderr,
            "resize" => &mut self.resize,
            _ => return,
        };
        *place = Some(stream);
    }

    /// Returns true if the client has opened all that it asked for.
    fn are_open(&self, wanted: StandardStreams, version: SpdyVersion) -> bool {
        let needed = [
            (true, self.error),
            (wanted.stdin, self.stdin),
            (wanted.stdout, self.stdout),
            (wanted.stderr, self.stderr),
            (wanted.tty && version.has_sizes, self.resize),
        ];
        needed.iter().all(|(is_needed, stream)| !is_needed || stream.is_some())
    }

    /// Converts a frame of the node.
    fn to_client(self, frame: &Frame, version: SpdyVersion) -> Vec<SpdyFrame> {
        let data =
            |stream: Option<u32>, data: Bytes, is_last| stream.map(|stream| SpdyFrame::Data { stream, data, is_last });
        let end = |stream: Option<u32>| stream.map(SpdyFrame::end_of);
        match frame {
            Frame::Data(StreamData { channel, data: bytes }) => {
                let stream = match StreamChannel::try_from(*channel) {
                    Ok(StreamChannel::Stdout) => self.stdout,
                    Ok(StreamChannel::Stderr) => self.stderr,
                    Ok(StreamChannel::Stdin) | Err(_) => None,
                };
                data(stream, bytes.clone(), false).into_iter().collect()
            }
            Frame::Outcome(outcome) => {
                let text = outcome::encoded(outcome, version.has_status);
                let all = [end(self.stdout), end(self.stderr), data(self.error, text, true)];
                all.into_iter().flatten().collect()
            }
            Frame::Target(_) | Frame::Request(_) | Frame::Answer(_) | Frame::End(_) | Frame::Resize(_) => Vec::new(),
        }
    }
}

/// Serves a SPDY client until the command has ended or the client has gone.
pub(super) async fn over_spdy(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send,
    version: SpdyVersion,
    wanted: StandardStreams,
    node: NodeStream,
) {
    let (read, write) = tokio::io::split(connection);
    let (replies, queue) = mpsc::channel(limits::STREAM_FRAMES_IN_FLIGHT);
    // The writer ends when the output has ended, although the input goes on.
    let for_replies = replies.downgrade();
    let (opened, mut streams) = watch::channel(SpdyStreams::default());
    let NodeStream { sender, mut frames } = node;
    let output = async move {
        let all_open = streams.wait_for(|streams| streams.are_open(wanted, version));
        let Ok(Ok(streams)) = timeout(limits::SPDY_STREAMS_DEADLINE, all_open)
            .await
            .map(|open| open.map(|open| *open))
        else {
            return;
        };
        while let Some(frame) = frames.next().await {
            for frame in streams.to_client(&frame, version) {
                if replies.send(frame).await.is_err() {
                    return;
                }
            }
        }
    };
    let output = async { tokio::join!(write_frames(write, queue), output).0 };
    let input = async move {
        let (mut reader, mut streams) = (FrameReader::new(read, &[]), SpdyStreams::default());
        while let Ok(Some(frame)) = reader.next_frame().await {
            let reply = match frame {
                SpdyFrame::Open { stream, .. } => {
                    streams.note(frame.header("streamtype"), stream);
                    Some(SpdyFrame::Reply { stream })
                }
                SpdyFrame::Ping { id } => Some(SpdyFrame::Ping { id }),
                SpdyFrame::Data { stream, data, is_last } => {
                    let channel = match Some(stream) {
                        stream if stream == streams.stdin => channels::STDIN,
                        stream if stream == streams.resize => channels::RESIZE,
                        _ => continue,
                    };
                    let mut frames = to_node(ClientMessage::Data(channel, data));
                    if is_last {
                        frames.extend(to_node(ClientMessage::End(channel)));
                    }
                    for frame in frames {
                        let _ = sender.send(frame).await;
                    }
                    None
                }
                SpdyFrame::Reply { .. } | SpdyFrame::Reset { .. } | SpdyFrame::GoAway => None,
            };
            if let (Some(reply), Some(replies)) = (reply, for_replies.upgrade()) {
                let _ = replies.send(reply).await;
            }
            // Only after the reply: data on a stream without one is lost.
            opened.send_replace(streams);
        }
    };
    until_closed(output, input).await;
}

#[cfg(test)]
mod tests {
    use tokio_stream::wrappers::ReceiverStream;
    use tokio_tungstenite::{WebSocketStream, tungstenite::protocol::Role};

    use super::*;

    #[tokio::test]
    async fn input_before_a_close_reaches_the_command() {
        send_and_close("v4.channel.k8s.io", false).await;
        send_and_close("v5.channel.k8s.io", false).await;
        send_and_close("v5.channel.k8s.io", true).await;
    }

    #[tokio::test(start_paused = true)]
    async fn input_is_read_for_a_limited_time_after_the_output_has_failed() {
        let started = tokio::time::Instant::now();
        until_closed(std::future::ready(Err::<(), ()>(())), std::future::pending()).await;
        assert_eq!(started.elapsed().as_secs(), limits::LAST_INPUT_PATIENCE.as_secs());
    }

    async fn send_and_close(protocol: &str, ends_input: bool) {
        let (near, far) = tokio::io::duplex(limits::STREAM_PIECE_MAX_BYTES);
        let (sender, mut input) = mpsc::channel(1);
        let (output, frames) = mpsc::channel::<Frame>(1);
        let frames = ReceiverStream::new(frames).boxed();
        let protocol = ChannelProtocol::of(Some(protocol));
        let server = over_websocket(far, protocol, NodeStream { sender, frames }, Budget::new(1));
        let others = async move {
            let mut client = WebSocketStream::from_raw_socket(near, Role::Client, None).await;
            client
                .send(protocol.encode(channels::STDIN, b"hi"))
                .await
                .expect("sent");
            if ends_input {
                let end = Message::Binary(Bytes::from_static(b"\xff\x00"));
                client.send(end).await.expect("sent");
            }
            client.send(goodbye()).await.expect("sent");
            assert_eq!(
                input.recv().await,
                pieces(StreamChannel::Stdin, Bytes::from("hi")).next()
            );
            assert_eq!(
                input.recv().await,
                Some(framed(Frame::End(StreamChannel::Stdin.into())))
            );
            assert!(!output.is_closed(), "the command still runs");
            drop(output);
            while !client.next().await.expect("open").expect("a message").is_close() {}
            assert_eq!(input.recv().await, None, "the input ends only once");
        };
        join(server, others).await;
    }

    #[test]
    fn large_pieces_are_split() {
        let data = Bytes::from(vec![7; limits::STREAM_PIECE_MAX_BYTES + 1]);
        let lengths: Vec<usize> = pieces(StreamChannel::Stdin, data)
            .map(|frame| match frame.frame {
                Some(Frame::Data(data)) => data.data.len(),
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(lengths, [limits::STREAM_PIECE_MAX_BYTES, 1]);
    }

    #[test]
    fn terminals_tell_their_sizes() {
        let size = |width, height| framed(Frame::Resize(TerminalSize { width, height }));
        let json = b"{\"Width\":80,\"Height\":24}\n{\"Width\":100,\"Height\":30}\nrest";
        assert_eq!(sizes(json).collect::<Vec<_>>(), [size(80, 24), size(100, 30)]);
        assert_eq!(sizes(&b"[1,1]".repeat(SIZES_MAX + 1)).count(), SIZES_MAX);
    }

    #[test]
    fn a_spdy_client_opens_what_it_asked_for() {
        let wanted = StandardStreams {
            stdin: true,
            stdout: true,
            stderr: false,
            tty: true,
        };
        let mut streams = SpdyStreams::default();
        for (stream, name) in [(1, "error"), (3, "stdin"), (5, "stdout")] {
            assert!(!streams.are_open(wanted, SpdyVersion::of(None)), "{name}");
            streams.note(name, stream);
        }
        // Only newer versions have one for sizes.
        assert!(streams.are_open(wanted, SpdyVersion::of(Some("v2.channel.k8s.io"))));
        assert!(!streams.are_open(wanted, SpdyVersion::of(Some("v4.channel.k8s.io"))));
        streams.note("resize", 7);
        assert!(streams.are_open(wanted, SpdyVersion::of(Some("v4.channel.k8s.io"))));
    }
}
