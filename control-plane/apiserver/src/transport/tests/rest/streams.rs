//! Tests streams into pods with the protocols of `kubectl` and of client libraries.

use futures::SinkExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::{
    WebSocketStream, client_async,
    tungstenite::{self, Message, client::IntoClientRequest},
};
use trireme_spdy::{Frame as SpdyFrame, FrameReader, write_frames};

use super::*;

async fn server_with_pod() -> TestServer {
    let server = TestServer::start().await;
    let mut bound = pod("web");
    bound["spec"]["nodeName"] = json!("n1");
    Http::admin(&server).post(PODS, &bound).await.good();
    server
}

async fn websocket(
    server: &TestServer,
    target: &str,
    protocol: &str,
) -> Result<WebSocketStream<TlsStream<TcpStream>>, tungstenite::Error> {
    let stream = connect(server, &Profile::admin()).await;
    let url = format!("ws://localhost{PODS}/web/{target}");
    let mut request = url.into_client_request().expect("a request");
    if !protocol.is_empty() {
        let headers = request.headers_mut();
        headers.insert("sec-websocket-protocol", protocol.parse().expect("a header"));
    }
    client_async(request, stream).await.map(|(socket, _)| socket)
}

/// Receives messages up to the end, and returns them with the code of the end.
async fn received(mut socket: WebSocketStream<TlsStream<TcpStream>>) -> (Vec<Vec<u8>>, u16) {
    let mut messages = Vec::new();
    let all = async {
        while let Some(Ok(message)) = socket.next().await {
            match message {
                Message::Close(end) => return end.map_or(0, |end| end.code.into()),
                message => messages.push(message.into_data().to_vec()),
            }
        }
        0
    };
    let code = tokio::time::timeout(PATIENCE, all).await.expect("an end");
    (messages, code)
}

#[tokio::test]
async fn a_command_runs_over_a_websocket() {
    let server = server_with_pod().await;
    let target = "exec?command=ls&command=-l&stdin=true&stdout=true&tty=true";
    let mut socket = websocket(&server, target, "v5.channel.k8s.io").await.expect("accepted");
    for message in [&b"\x04{\"Width\":80,\"Height\":24}"[..], b"\x00hi\n", b"\xff\x00"] {
        socket.send(Message::Binary(message.into())).await.expect("sent");
    }
    let (messages, code) = received(socket).await;
    assert_eq!(code, 1000, "kubectl treats another code as a failure");
    let (status, output) = messages.split_last().expect("messages");
    assert!(output.iter().all(|message| message[0] == 1), "{output:?}");
    let text: Vec<u8> = output.iter().flat_map(|message| message[1..].to_vec()).collect();
    assert_eq!(String::from_utf8_lossy(&text), "ls -l in main\n80x24\nhi\n");
    let text: Value = serde_json::from_slice(&status[1..]).expect("a status");
    assert_eq!((status[0], &text["details"]["causes"][0]["message"]), (3, &json!("3")));
}

#[tokio::test]
async fn old_clients_get_text() {
    let server = server_with_pod().await;
    let mut socket = websocket(&server, "exec?command=ls&stdout=1&stdin=1", "base64.channel.k8s.io")
        .await
        .expect("accepted");
    socket.send(Message::text("0aGk=")).await.expect("sent");
    let first: Vec<_> = (&mut socket).take(3).collect().await;
    let first: Vec<String> = first
        .into_iter()
        .map(|message| message.expect("received").into_text().expect("text").to_string())
        .collect();
    assert_eq!(first, ["1", "1bHMgaW4gbWFpbgo=", "1aGk="]);
}

#[tokio::test]
async fn logs_are_read_over_a_websocket() {
    let server = server_with_pod().await;
    for (protocol, expected) in [
        ("", ["", "main on n1\n", "bye\n"]),
        ("binary.k8s.io", ["", "main on n1\n", "bye\n"]),
        ("base64.binary.k8s.io", ["", "bWFpbiBvbiBuMQo=", "YnllCg=="]),
    ] {
        let socket = websocket(&server, "log?follow=true", protocol).await.expect("accepted");
        let (messages, code) = received(socket).await;
        assert_eq!(
            (messages, code),
            (expected.map(|text| text.as_bytes().to_vec()).to_vec(), 1000)
        );
    }
}

/// Sends a request that changes the protocol to SPDY.
async fn upgraded(server: &TestServer, target: &str, protocol: &str) -> TlsStream<TcpStream> {
    let mut stream = connect(server, &Profile::admin()).await;
    let request = format!(
        "POST {PODS}/web/{target} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\
         X-Stream-Protocol-Version: {protocol}\r\nContent-Length: 0\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.expect("a response"));
    }
    let head = String::from_utf8(head).expect("text").to_lowercase();
    assert!(head.starts_with("http/1.1 101 "), "{head}");
    assert!(
        head.contains(&format!("x-stream-protocol-version: {protocol}\r\n")),
        "{head}"
    );
    stream
}

/// A SPDY client. It collects the data of each stream.
struct Spdy {
    frames: mpsc::Sender<SpdyFrame>,
    received: JoinHandle<std::collections::BTreeMap<u32, String>>,
}

impl Spdy {
    /// Opens streams with these headers, sends `input` on the last but one, and ends it.
    async fn start(
        connection: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        streams: &[&[(&str, &str)]],
        (input, text): (u32, &'static str),
    ) -> Self {
        let (read, write) = tokio::io::split(connection);
        let (frames, queue) = mpsc::channel(16);
        trireme_task::spawn(write_frames(write, queue));
        for (headers, stream) in streams.iter().zip((1..).step_by(2)) {
            let headers = headers
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let open = SpdyFrame::Open {
                stream,
                headers: headers.collect(),
                is_last: false,
            };
            frames.send(open).await.expect("sent");
        }
        let (count, mut ends) = (streams.len(), 0);
        let received = trireme_task::spawn(async move {
            let (mut reader, mut data) = (FrameReader::new(read, &[]), std::collections::BTreeMap::new());
            while ends < count
                && let Ok(Some(frame)) = reader.next_frame().await
            {
                if let SpdyFrame::Data {
                    stream,
                    data: bytes,
                    is_last,
                } = frame
                {
                    let text: &mut String = data.entry(stream).or_default();
                    text.push_str(&String::from_utf8_lossy(&bytes));
                    ends += usize::from(is_last);
                }
            }
            data
        });
        let data = SpdyFrame::Data {
            stream: input,
            data: text.into(),
            is_last: true,
        };
        frames.send(data).await.expect("sent");
        Self { frames, received }
    }

    async fn end(self) -> std::collections::BTreeMap<u32, String> {
        let received = tokio::time::timeout(PATIENCE, self.received).await;
        drop(self.frames);
        received.expect("an end").expect("no panic")
    }
}

#[tokio::test]
async fn a_command_runs_over_spdy() {
    let server = server_with_pod().await;
    let connection = upgraded(&server, "exec?command=ls&stdin=1&stdout=1", "v4.channel.k8s.io").await;
    let streams: [&[(&str, &str)]; 3] = [
        &[("streamtype", "error")],
        &[("streamtype", "stdout")],
        &[("streamtype", "stdin")],
    ];
    let client = Spdy::start(connection, &streams, (5, "hi\n")).await;
    let received = client.end().await;
    assert_eq!(received[&3], "ls in main\nhi\n");
    assert!(received[&1].contains("NonZeroExitCode"), "{received:?}");
}

const ERROR_OF_80: &[(&str, &str)] = &[("streamtype", "error"), ("port", "80"), ("requestid", "0")];
const DATA_OF_80: &[(&str, &str)] = &[("streamtype", "data"), ("port", "80"), ("requestid", "0")];

#[tokio::test]
async fn ports_are_reached_over_spdy_and_through_a_websocket() {
    let server = server_with_pod().await;
    let streams = [ERROR_OF_80, DATA_OF_80];
    let connection = upgraded(&server, "portforward", "portforward.k8s.io").await;
    let received = Spdy::start(connection, &streams, (3, "hi\n")).await.end().await;
    assert_eq!((received[&1].as_str(), received[&3].as_str()), ("", "port 80\nhi\n"));

    let socket = websocket(&server, "portforward", "SPDY/3.1+portforward.k8s.io").await;
    let (mut sink, mut messages) = socket.expect("accepted").split();
    let (near, far) = tokio::io::duplex(1 << 10);
    let (mut from_client, mut to_client) = tokio::io::split(far);
    trireme_task::spawn(async move {
        let mut piece = vec![0; 7];
        while let Ok(length @ 1..) = from_client.read(&mut piece).await {
            let message = Message::Binary(Bytes::copy_from_slice(&piece[..length]));
            sink.send(message).await.expect("sent");
        }
    });
    trireme_task::spawn(async move {
        while let Some(Ok(message)) = messages.next().await {
            let _ = to_client.write_all(&message.into_data()).await;
        }
    });
    let received = Spdy::start(near, &streams, (3, "hi\n")).await.end().await;
    assert_eq!(received[&3], "port 80\nhi\n");
}

#[tokio::test]
async fn a_port_that_cannot_be_reached_is_an_error_of_its_connection() {
    let server = server_with_pod().await;
    let connection = upgraded(&server, "portforward", "portforward.k8s.io").await;
    let streams: [&[(&str, &str)]; 2] = [
        &[("streamtype", "error"), ("port", "1")],
        &[("streamtype", "data"), ("port", "1")],
    ];
    let received = Spdy::start(connection, &streams, (3, "")).await.end().await;
    let error = &received[&1];
    assert!(error.starts_with("error forwarding port 1 to pod web"), "{error}");
    assert!(error.ends_with("connection refused"), "{error}");
}

#[tokio::test]
async fn libraries_have_two_channels_for_each_port() {
    let server = server_with_pod().await;
    let target = "portforward?ports=80&ports=443";
    let mut socket = websocket(&server, target, "v4.channel.k8s.io").await.expect("accepted");
    let first: Vec<_> = (&mut socket).take(6).collect().await;
    let mut first: Vec<Vec<u8>> = first
        .into_iter()
        .map(|message| message.expect("received").into_data().to_vec())
        .collect();
    first.sort();
    let expected: [&[u8]; 6] = [
        b"\x00P\x00",
        b"\x00port 80\n",
        b"\x01P\x00",
        b"\x02port 443\n",
        b"\x02\xbb\x01",
        b"\x03\xbb\x01",
    ];
    assert_eq!(first, expected);
}

#[tokio::test]
async fn input_before_a_close_reaches_the_port() {
    let server = server_with_pod().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port().to_string();
    let (mut encoder, mut tunneled) = (trireme_spdy::Encoder::default(), Vec::new());
    for (stream, name) in [(1, "error"), (3, "data")] {
        let headers = [("streamtype", name), ("port", port.as_str())];
        let open = SpdyFrame::Open {
            stream,
            headers: headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            is_last: false,
        };
        encoder.encode(&open, &mut tunneled);
    }
    let data = SpdyFrame::Data {
        stream: 3,
        data: "hi".into(),
        is_last: false,
    };
    encoder.encode(&data, &mut tunneled);
    let target = format!("portforward?ports={port}");
    for (protocol, message) in [
        ("v4.channel.k8s.io", b"\x00hi".to_vec()),
        ("SPDY/3.1+portforward.k8s.io", tunneled),
    ] {
        let mut socket = websocket(&server, &target, protocol).await.expect("accepted");
        socket.feed(Message::binary(message)).await.expect("queued");
        socket.send(Message::Close(None)).await.expect("sent");
        let mut text = String::new();
        let read = async {
            let (mut connection, _) = listener.accept().await.expect("a connection");
            connection.read_to_string(&mut text).await.expect("read");
        };
        tokio::time::timeout(PATIENCE, read).await.expect("an end");
        assert_eq!(text, "hi", "{protocol}");
    }
}

#[tokio::test]
async fn requests_that_open_no_stream_say_why() {
    let server = server_with_pod().await;
    let admin = Http::admin(&server);
    admin.post(PODS, &pod("waiting")).await.good();
    let plain = admin.get(&format!("{PODS}/web/exec?command=ls&stdout=1")).await;
    assert_status(
        &plain,
        StatusCode::BAD_REQUEST,
        "BadRequest",
        "Upgrade request required",
    );
    let put = admin.send(Method::PUT, &format!("{PODS}/web/exec"), JSON, "{}").await;
    assert_eq!(put.code, 405);
    let headers = [
        ("connection", "Upgrade"),
        ("upgrade", "SPDY/3.1"),
        ("x-stream-protocol-version", "v4.channel.k8s.io"),
    ];
    for (target, code, reason, words) in [
        (
            "none/exec?command=ls&stdout=1",
            404,
            "NotFound",
            "pods \"none\" not found",
        ),
        (
            "waiting/exec?command=ls&stdout=1",
            400,
            "BadRequest",
            "does not have a host assigned",
        ),
        ("web/exec?stdout=1", 400, "BadRequest", "at least one command"),
        ("web/attach", 400, "BadRequest", "at least 1 of stdin"),
        ("web/attach?stdout=1&container=x", 400, "BadRequest", "x is not valid"),
    ] {
        let refused = admin.ask(Method::POST, &format!("{PODS}/{target}"), &headers, "").await;
        let code = StatusCode::from_u16(code).expect("a code");
        assert_status(&refused, code, reason, words);
    }
    let Err(tungstenite::Error::Http(refused)) = websocket(&server, "attach?stdout=1", "v9.channel.k8s.io").await
    else {
        panic!("an unknown protocol was accepted");
    };
    assert_eq!(refused.status(), 403);
}
