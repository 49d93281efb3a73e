//! Connects a client to ports of a pod.
//!
//! One request carries many connections. Each is a stream of its own to the node, so that a slow one does not hold up the
//! others on the way there.

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Bytes, BytesMut};
use futures::{
    SinkExt, StreamExt,
    future::{join, join_all},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
    task::JoinSet,
    time::timeout,
};
use tokio_tungstenite::tungstenite::Message;
use trireme_auth::Budget;
use trireme_base::{limits, status::ApiError};
use trireme_cluster::nodes::NodeStream;
use trireme_proto::v1::{StreamChannel, StreamData, stream_frame::Frame};
use trireme_spdy::{Frame as SpdyFrame, FrameReader, write_frames};

use super::{
    channels::{ChannelProtocol, ClientMessage, goodbye},
    command::{framed, pieces, until_closed},
    socket::websocket,
};
use crate::handlers::PodPorts;

/// Buffer between a WebSocket and the SPDY connection in its messages, in bytes.
const TUNNEL_BYTES: usize = 64 << 10;
/// Maximum number of ports of a WebSocket request. Each has two channels, whose numbers are bytes.
const PORTS_MAX: usize = 100;
/// Longest id of a connection, in bytes. Clients send a number. It arrives compressed, and is kept.
const REQUEST_ID_MAX_BYTES: usize = 64;

/// Message from the client for a port.
enum Input {
    Data(Bytes),
    /// The client sends no more.
    End,
}

/// Message to the client about a connection.
enum Output {
    Data(Bytes),
    Error(String),
    /// No more errors follow.
    ErrorEnd,
    /// No more data follows.
    DataEnd,
}

/// Forwarded connections of one client.
#[derive(Default)]
struct Connections {
    /// Inputs by the client's number for their data: a SPDY stream or a channel. Dropping one ends its connection at once.
    inputs: BTreeMap<u32, mpsc::Sender<Input>>,
    tasks: JoinSet<()>,
}

impl Connections {
    /// Adds a connection. Returns its input.
    fn add(&mut self, number: u32) -> mpsc::Receiver<Input> {
        let (sender, input) = mpsc::channel(limits::STREAM_FRAMES_IN_FLIGHT);
        self.inputs.insert(number, sender);
        input
    }

    /// Ends the inputs after the client has gone. The pod has [`limits::LAST_INPUT_PATIENCE`] to read the rest and to close.
    async fn finish(self) {
        let Self { inputs, mut tasks } = self;
        let ends: Vec<_> = inputs.values().map(|input| input.send(Input::End)).collect();
        let closed = async { while tasks.join_next().await.is_some() {} };
        let _ = timeout(limits::LAST_INPUT_PATIENCE, join(join_all(ends), closed)).await;
    }
}

/// Parses the ports of a WebSocket request.
///
/// # Errors
/// `BadRequest`, in Kubernetes' wording.
pub(super) fn parse(values: &[String]) -> Result<Vec<u16>, ApiError> {
    if values.is_empty() {
        return Err(ApiError::bad_request("query parameter \"ports\" is required"));
    }
    let ports: Result<Vec<u16>, ApiError> = values.iter().flat_map(|value| value.split(',')).map(port).collect();
    ports.and_then(|ports| {
        if ports.len() > PORTS_MAX {
            return Err(ApiError::bad_request(format!(
                "{} ports are too many for one request; at most {PORTS_MAX} are possible",
                ports.len()
            )));
        }
        Ok(ports)
    })
}

fn port(text: &str) -> Result<u16, ApiError> {
    match text.parse() {
        Ok(0) => Err(ApiError::bad_request(format!("port {text:?} must be > 0"))),
        Ok(port) => Ok(port),
        Err(error) => Err(ApiError::bad_request(format!(
            "unable to parse {text:?} as a port: {error}"
        ))),
    }
}

/// Connects to a port, and carries data until one side has ended.
async fn forward<M>(
    ports: Arc<PodPorts>,
    port: u16,
    input: mpsc::Receiver<Input>,
    output: mpsc::Sender<M>,
    encode: impl Fn(Output) -> Option<M>,
) {
    let client = Client { output, encode };
    let error = match ports.connect(port).await {
        Ok(node) => carry(node, input, &client).await,
        Err(error) => error.message().to_owned(),
    };
    if !error.is_empty() {
        let error = format!("error forwarding port {port} to {}: {error}", ports.pod);
        client.tell(Output::Error(error)).await;
    }
    client.tell(Output::ErrorEnd).await;
    client.tell(Output::DataEnd).await;
}

/// The client's end of one connection.
struct Client<M, E> {
    output: mpsc::Sender<M>,
    encode: E,
}

impl<M, E: Fn(Output) -> Option<M>> Client<M, E> {
    /// Sends something to the client. Discards it if the client has gone, whose last input may still be on its way.
    async fn tell(&self, output: Output) {
        let Some(message) = (self.encode)(output) else { return };
        let _ = self.output.send(message).await;
    }
}

/// Carries data in both directions. Returns the node's error, if there is one.
async fn carry<M, E: Fn(Output) -> Option<M>>(
    node: NodeStream,
    mut input: mpsc::Receiver<Input>,
    client: &Client<M, E>,
) -> String {
    let NodeStream { sender, mut frames } = node;
    let up = async {
        let mut has_ended = false;
        while let Some(input) = input.recv().await {
            let frames: Vec<_> = match input {
                Input::Data(data) => pieces(StreamChannel::Stdin, data).collect(),
                Input::End if has_ended => Vec::new(),
                Input::End => {
                    has_ended = true;
                    vec![framed(Frame::End(StreamChannel::Stdin.into()))]
                }
            };
            for frame in frames {
                let _ = sender.send(frame).await;
            }
        }
    };
    let down = async {
        while let Some(frame) = frames.next().await {
            match frame {
                Frame::Outcome(outcome) => return outcome.error,
                Frame::Data(StreamData { data, .. }) => client.tell(Output::Data(data)).await,
                _ => {}
            }
        }
        String::new()
    };
    tokio::select! {
        error = down => error,
        // The client has given up the connection.
        () = up => String::new(),
    }
}

/// Streams that clients have opened for connections to come: each needs one for data and one for errors.
#[derive(Debug, Default)]
struct Pairs(BTreeMap<String, Pair>);

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Pair {
    port: u16,
    error: Option<u32>,
    data: Option<u32>,
}

impl Pairs {
    /// Adds a stream. Returns the pair once it is complete.
    ///
    /// # Errors
    /// `BadRequest` for a stream that belongs to no connection.
    fn add(&mut self, frame: &SpdyFrame, stream: u32) -> Result<Option<Pair>, ApiError> {
        let port = port(frame.header("port"))?;
        let is_error = match frame.header("streamtype") {
            "error" => true,
            "data" => false,
            other => return Err(ApiError::bad_request(format!("invalid stream type {other:?}"))),
        };
        let request = match frame.header("requestid") {
            // Old clients open the stream for errors, and next the one for data.
            "" if is_error => stream.to_string(),
            "" => stream.saturating_sub(2).to_string(),
            id if id.len() > REQUEST_ID_MAX_BYTES => return Err(ApiError::bad_request("the request id is too long")),
            id => id.to_owned(),
        };
        if self.0.len() >= limits::FORWARDED_CONNECTIONS_MAX {
            return Err(ApiError::bad_request("too many streams wait for their counterpart"));
        }
        let pair = self.0.entry(request.clone()).or_default();
        pair.port = port;
        *(if is_error { &mut pair.error } else { &mut pair.data }) = Some(stream);
        let is_complete = pair.error.is_some() && pair.data.is_some();
        Ok(is_complete.then(|| self.0.remove(&request)).flatten())
    }
}

impl Pair {
    /// Encodes what the client is told about the connection.
    fn encode(self, output: Output) -> Option<SpdyFrame> {
        let data = |stream, data| SpdyFrame::Data {
            stream,
            data,
            is_last: false,
        };
        match output {
            Output::Data(bytes) => Some(data(self.data?, bytes)),
            Output::Error(text) => Some(data(self.error?, text.into())),
            Output::ErrorEnd => self.error.map(SpdyFrame::end_of),
            Output::DataEnd => self.data.map(SpdyFrame::end_of),
        }
    }
}

/// Serves a SPDY client until it has gone.
pub(super) async fn over_spdy(connection: impl AsyncRead + AsyncWrite + Unpin + Send, ports: Arc<PodPorts>) {
    let (read, write) = tokio::io::split(connection);
    let (frames, queue) = mpsc::channel(limits::STREAM_FRAMES_IN_FLIGHT);
    let mut connections = Connections::default();
    let input = serve_streams(FrameReader::new(read, &[]), frames, ports, &mut connections);
    until_closed(write_frames(write, queue), input).await;
    connections.finish().await;
}

async fn serve_streams<R: AsyncRead + Unpin>(
    mut reader: FrameReader<R>,
    frames: mpsc::Sender<SpdyFrame>,
    ports: Arc<PodPorts>,
    connections: &mut Connections,
) {
    let mut pairs = Pairs::default();
    loop {
        let frame = tokio::select! {
            frame = reader.next_frame() => frame,
            Some(_) = connections.tasks.join_next() => {
                connections.inputs.retain(|_, input| !input.is_closed());
                continue;
            }
        };
        let Ok(Some(frame)) = frame else { return };
        let reply = match frame {
            SpdyFrame::Open { stream, .. } => match pairs.add(&frame, stream) {
                Ok(_) if connections.tasks.len() >= limits::FORWARDED_CONNECTIONS_MAX => {
                    Some(SpdyFrame::Reset { stream })
                }
                Ok(pair) => {
                    if let Some((pair, data)) = pair.and_then(|pair| Some((pair, pair.data?))) {
                        let input = connections.add(data);
                        let encode = move |output| pair.encode(output);
                        let task = forward(ports.clone(), pair.port, input, frames.clone(), encode);
                        connections.tasks.spawn(trireme_task::boxed(task));
                    }
                    Some(SpdyFrame::Reply { stream })
                }
                Err(error) => {
                    tracing::debug!(%error, "refused a stream of a port-forward client");
                    Some(SpdyFrame::Reset { stream })
                }
            },
            SpdyFrame::Data { stream, data, is_last } => {
                if let Some(input) = connections.inputs.get(&stream) {
                    let _ = input.send(Input::Data(data)).await;
                    if is_last {
                        let _ = input.send(Input::End).await;
                    }
                }
                None
            }
            SpdyFrame::Reset { stream } => {
                connections.inputs.remove(&stream);
                None
            }
            SpdyFrame::Ping { id } => Some(SpdyFrame::Ping { id }),
            SpdyFrame::Reply { .. } | SpdyFrame::GoAway => None,
        };
        if let Some(reply) = reply {
            let _ = frames.send(reply).await;
        }
    }
}

/// Serves a client whose WebSocket messages carry a SPDY connection.
pub(super) async fn over_tunnel(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send,
    ports: Arc<PodPorts>,
    budget: Arc<Budget>,
) {
    let (mut sink, mut messages) = websocket(connection, limits::WEBSOCKET_MESSAGE_MAX_BYTES, budget).await;
    let (near, far) = tokio::io::duplex(TUNNEL_BYTES);
    let (mut from_session, mut to_session) = tokio::io::split(far);
    let output = async move {
        let mut bytes = BytesMut::new();
        loop {
            bytes.reserve(TUNNEL_BYTES);
            if from_session.read_buf(&mut bytes).await? == 0 {
                return sink.send(goodbye()).await;
            }
            sink.send(Message::Binary(bytes.split().freeze())).await?;
        }
    };
    let input = async move {
        while let Some(message) = messages.receive().await {
            if let Message::Binary(data) = message
                && to_session.write_all(&data).await.is_err()
            {
                return;
            }
        }
    };
    let mut session = Box::pin(over_spdy(near, ports));
    tokio::select! {
        () = until_closed(output, input) => {}
        () = &mut session => return,
    }
    // Both halves of the buffer are dropped, so the session reads the rest and then the end.
    let _ = timeout(limits::LAST_INPUT_PATIENCE, session).await;
}

/// Serves a WebSocket client with two channels for each port: one for data and one for errors. Both begin with the port.
pub(super) async fn over_websocket(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send,
    protocol: ChannelProtocol,
    ports: Arc<PodPorts>,
    wanted: Vec<u16>,
    budget: Arc<Budget>,
) {
    let (mut sink, mut messages) = websocket(connection, limits::WEBSOCKET_MESSAGE_MAX_BYTES, budget).await;
    let (outputs, mut queue) = mpsc::channel(limits::STREAM_FRAMES_IN_FLIGHT);
    let mut connections = Connections::default();
    for (port, data) in wanted.into_iter().zip((0_u8..).step_by(2)) {
        for channel in [data, data + 1] {
            if sink.send(protocol.encode(channel, &port.to_le_bytes())).await.is_err() {
                return;
            }
        }
        let input = connections.add(u32::from(data));
        let encode = move |output| match output {
            Output::Data(bytes) => Some(protocol.encode(data, &bytes)),
            Output::Error(text) => Some(protocol.encode(data + 1, text.as_bytes())),
            // A channel cannot end alone.
            Output::ErrorEnd | Output::DataEnd => None,
        };
        let task = forward(ports.clone(), port, input, outputs.clone(), encode);
        connections.tasks.spawn(trireme_task::boxed(task));
    }
    drop(outputs);
    let output = async move {
        while let Some(message) = queue.recv().await {
            sink.send(message).await?;
        }
        sink.send(goodbye()).await
    };
    let inputs = &connections.inputs;
    let input = async move {
        while let Some(message) = messages.receive().await {
            if let Some(ClientMessage::Data(channel, data)) = protocol.decode(message)
                && let Some(input) = inputs.get(&u32::from(channel))
            {
                // Copies, because a waiting part would hold the whole message.
                for piece in data.chunks(limits::STREAM_PIECE_MAX_BYTES) {
                    let _ = input.send(Input::Data(Bytes::copy_from_slice(piece))).await;
                }
            }
        }
    };
    until_closed(output, input).await;
    connections.finish().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_as_kubernetes_reads_them() {
        let read = |values: &[&str]| parse(&values.iter().map(|value| (*value).to_owned()).collect::<Vec<_>>());
        assert_eq!(read(&["80,8080", "443"]).expect("ports"), [80, 8080, 443]);
        for (values, words) in [
            (&[][..], "is required"),
            (&["0"], "must be > 0"),
            (&["80,"], "unable to parse \"\""),
            (&["65536"], "unable to parse \"65536\""),
            (&[["80"; PORTS_MAX + 1].join(",").as_str()], "too many"),
        ] {
            let error = read(values).expect_err(words);
            assert!(error.message().contains(words), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pod_that_does_not_close_is_given_up() {
        let mut connections = Connections::default();
        let mut input = connections.add(1);
        connections.tasks.spawn(trireme_task::boxed(std::future::pending()));
        let started = tokio::time::Instant::now();
        connections.finish().await;
        assert_eq!(started.elapsed().as_secs(), limits::LAST_INPUT_PATIENCE.as_secs());
        assert!(matches!(input.recv().await, Some(Input::End)));
    }

    fn open(stream: u32, headers: &[(&str, &str)]) -> (SpdyFrame, u32) {
        let headers = headers
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let frame = SpdyFrame::Open {
            stream,
            headers: headers.collect(),
            is_last: false,
        };
        (frame, stream)
    }

    #[test]
    fn a_long_request_id_is_not_kept() {
        let id = "1".repeat(REQUEST_ID_MAX_BYTES + 1);
        let (frame, stream) = open(1, &[("streamtype", "data"), ("port", "80"), ("requestid", id.as_str())]);
        assert!(Pairs::default().add(&frame, stream).is_err());
    }

    #[test]
    fn two_streams_make_a_connection() {
        let mut pairs = Pairs::default();
        let mut add = |(frame, stream)| pairs.add(&frame, stream).map_err(|error| error.message().to_owned());
        let error = |request| [("streamtype", "error"), ("port", "80"), ("requestid", request)];
        let data = |request| [("streamtype", "data"), ("port", "80"), ("requestid", request)];
        let pair = |error, data| {
            Ok(Some(Pair {
                port: 80,
                error: Some(error),
                data: Some(data),
            }))
        };
        assert_eq!(add(open(1, &error("0"))), Ok(None));
        assert_eq!(add(open(3, &error("1"))), Ok(None));
        assert_eq!(add(open(5, &data("1"))), pair(3, 5));
        assert_eq!(add(open(7, &data("0"))), pair(1, 7));
        // Without ids, neighbours belong together.
        assert_eq!(add(open(9, &error("")[..2])), Ok(None));
        assert_eq!(add(open(11, &data("")[..2])), pair(9, 11));
        assert!(add(open(13, &[("streamtype", "data")])).is_err());
        assert!(add(open(13, &[("streamtype", "stdin"), ("port", "80")])).is_err());
    }
}
