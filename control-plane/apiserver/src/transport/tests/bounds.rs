//! Tests the limits on the resources of one client. A client that reaches a limit does not harm others. The limits are smaller
//! here, so that tests reach them soon.

use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use http_body_util::{Empty, StreamBody};
use hyper::{body::Frame, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::{Code, Status};
use tower::ServiceExt;
use trireme_client::{Api, Channel};
use trireme_kinds::testing::mk_pod;
use trireme_pki::client_config;
use trireme_proto::{
    api::core::v1::Pod,
    v1::{DiscoverRequest, ResourceRef, WatchEvent, WatchRequest, resources_client::ResourcesClient},
};

use super::{
    super::{intake::tests::frame, listener::Bounds},
    *,
};

/// Time limit of steps that should take well under a second.
const PATIENCE: Duration = Duration::from_secs(20);
/// The shortest time limit of these tests.
const SHORT: Duration = Duration::from_millis(150);

async fn channel(client: &Client) -> Channel {
    client.connection().link().await.expect("connected").channel
}

async fn discover(channel: &Channel) -> Result<(), Status> {
    let mut client = ResourcesClient::new(channel.clone());
    client.discover(DiscoverRequest {}).await.map(drop)
}

/// Repeats a call until it succeeds. On a busy machine, clients can be slower than the limits of these tests.
async fn served(client: &Client) {
    let calls = async { while client.discover().await.is_err() {} };
    tokio::time::timeout(PATIENCE, calls).await.expect("served in time");
}

/// Opens a TLS connection with a server's certificate, which every port accepts, and sends nothing.
async fn connected(server: &TestServer) -> TlsStream<TcpStream> {
    let own = server.issue(&Profile::server("s2", 2, []));
    let source = CertificateSource::new(&own.certificate_pem, &own.key_pem).expect("a certificate");
    let config = client_config(source, server.authority.certificate_pem()).expect("TLS");
    let tcp = TcpStream::connect(&server.address).await.expect("connected");
    let name = ServerName::try_from("localhost").expect("a name");
    TlsConnector::from(config)
        .connect(name, tcp)
        .await
        .expect("a handshake")
}

/// Waits until the server closes a connection.
async fn closed(mut stream: impl tokio::io::AsyncRead + Unpin) {
    let mut rest = Vec::new();
    // A reset counts, too.
    let read = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut rest)).await;
    let _ = read.expect("the server lets go of the connection");
}

/// A neighbour with an open watch, which is there as long as the test.
async fn watching(server: &TestServer) -> tonic::Streaming<WatchEvent> {
    let resource = ResourceRef {
        resource: "pods".to_owned(),
        ..ResourceRef::default()
    };
    let request = WatchRequest {
        resource: Some(resource),
        ..WatchRequest::default()
    };
    let begun = async {
        loop {
            let mut client = ResourcesClient::new(channel(&server.admin()).await);
            if let Ok(watch) = client.watch(request.clone()).await {
                return watch.into_inner();
            }
        }
    };
    let mut watch = tokio::time::timeout(PATIENCE, begun).await.expect("watching in time");
    assert!(watch.message().await.expect("a bookmark").is_some());
    watch
}

#[tokio::test]
async fn a_handshake_that_does_not_go_on_ends() {
    let bounds = Bounds {
        handshake: SHORT,
        ..Bounds::default()
    };
    let server = TestServer::start_within(AllowedClients::Anyone, bounds).await;
    for begun in [&b""[..], b"\x16", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"] {
        let mut stream = TcpStream::connect(&server.address).await.expect("connected");
        stream.write_all(begun).await.expect("sent");
        closed(stream).await;
    }
    served(&server.admin()).await;
}

#[tokio::test]
async fn a_connection_without_a_request_ends_and_one_with_a_request_does_not() {
    let bounds = Bounds {
        first_request: SHORT,
        idle: SHORT,
        headers: PATIENCE,
        ..Bounds::default()
    };
    let server = TestServer::start_within(AllowedClients::Anyone, bounds).await;
    let mut neighbour = watching(&server).await;
    // The neighbour's watch has been silent for longer than the time limit of each of them.
    for begun in [
        &b""[..],
        b"G",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"GET /healthz HTTP/1.1\r\n",
    ] {
        let mut stream = connected(&server).await;
        stream.write_all(begun).await.expect("sent");
        closed(stream).await;
    }
    // A connection after its last request is closed, too. The client connects again.
    let admin = server.admin();
    for _ in 0..3 {
        served(&admin).await;
        closed(connected(&server).await).await;
    }
    let pods = Api::<Pod>::namespaced(&admin, "default");
    let created = async {
        while pods
            .create(&mk_pod("default", "web"))
            .await
            .is_err_and(|error| error.api().is_none())
        {}
    };
    tokio::time::timeout(PATIENCE, created).await.expect("created in time");
    let told = tokio::time::timeout(PATIENCE, neighbour.message())
        .await
        .expect("told in time");
    assert!(told.expect("the watch goes on").is_some());
}

#[tokio::test]
async fn headers_that_do_not_end_are_not_waited_for() {
    let bounds = Bounds {
        headers: SHORT,
        ..Bounds::default()
    };
    let server = TestServer::start_within(AllowedClients::Anyone, bounds).await;
    let mut stream = connected(&server).await;
    stream
        .write_all(b"GET /healthz HTTP/1.1\r\nhost: localhost\r\nx-slow: ")
        .await
        .expect("sent");
    closed(stream).await;
    served(&server.admin()).await;
}

#[tokio::test]
async fn more_connections_than_allowed_wait_for_room() {
    let bounds = Bounds {
        connections: 2,
        first_request: PATIENCE * 10,
        ..Bounds::default()
    };
    let server = TestServer::start_within(AllowedClients::Anyone, bounds).await;
    let admin = channel(&server.admin()).await;
    discover(&admin).await.expect("served");
    let other = connected(&server).await;
    // A client would give up after its own time limit, so this is a bare handshake.
    let mut third = Box::pin(connected(&server));
    for _ in 0..100 {
        assert!(futures::poll!(&mut third).is_pending(), "a third connection was let in");
        discover(&admin).await.expect("those that are in are served");
    }
    drop(other);
    tokio::time::timeout(PATIENCE, third).await.expect("there is room now");
}

#[tokio::test]
async fn a_new_connection_displaces_an_unidentified_one() {
    let bounds = Bounds {
        pool_bytes: trireme_base::limits::CONNECTION_BYTES,
        handshake: PATIENCE * 10,
        ..Bounds::default()
    };
    let server = TestServer::start_within(AllowedClients::Anyone, bounds).await;
    let first = channel(&server.admin()).await;
    discover(&first).await.expect("served");
    let silent = TcpStream::connect(&server.address).await.expect("connected");
    served(&server.admin()).await;
    closed(silent).await;
    discover(&first).await.expect("still served");
}

/// Sends a call whose message is these bytes, without an end.
fn unfinished(bytes: impl Into<Bytes>) -> http::Request<tonic::body::Body> {
    let begun = stream::iter([Ok::<_, Status>(Frame::data(bytes.into()))]).chain(stream::pending());
    http::Request::post("/trireme.v1.Resources/Discover")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(tonic::body::Body::new(StreamBody::new(begun)))
        .expect("a request")
}

/// Returns the status of a call.
async fn status_of(channel: &Channel, request: http::Request<tonic::body::Body>) -> Code {
    let call = async {
        let answer = channel.clone().oneshot(request).await.expect("an answer");
        Status::from_header_map(answer.headers()).map_or(Code::Ok, |status| status.code())
    };
    tokio::time::timeout(PATIENCE, call).await.expect("the call ends")
}

/// Returns the first `there` bytes of a message of `length` bytes.
fn part(length: u32, there: usize) -> Vec<u8> {
    let mut message = vec![0];
    message.extend_from_slice(&length.to_be_bytes());
    message.resize(message.len() + there, 0);
    message
}

#[tokio::test]
async fn a_message_that_does_not_go_on_ends_its_call_and_no_other() {
    let bounds = Bounds {
        message: SHORT,
        ..Bounds::default()
    };
    let server = TestServer::start_within(AllowedClients::Anyone, bounds).await;
    let admin = channel(&server.admin()).await;
    for begun in [vec![0], vec![0, 0, 0], part(100, 0), part(100, 99), part(0, 0)] {
        assert_eq!(status_of(&admin, unfinished(begun)).await, Code::DeadlineExceeded);
        discover(&admin).await.expect("the connection serves on");
    }
    let mut stream = unfinished(Bytes::new());
    *stream.uri_mut() = http::Uri::from_static("/trireme.v1.Resources/OpenStream");
    assert_eq!(status_of(&admin, stream).await, Code::DeadlineExceeded);
}

#[tokio::test]
async fn a_message_with_too_many_items_is_refused_before_its_end() {
    let server = TestServer::start().await;
    let admin = channel(&server.admin()).await;
    let mut message = part(1 << 20, 0);
    message.extend(b"\x0a\x00".repeat(trireme_base::limits::MESSAGE_ITEMS_MAX + 1));
    assert_eq!(status_of(&admin, unfinished(message)).await, Code::InvalidArgument);
    discover(&admin).await.expect("the connection serves on");
}

#[tokio::test]
async fn a_second_message_or_a_large_frame_ends_a_call() {
    let server = TestServer::start().await;
    let admin = channel(&server.admin()).await;
    let two = [part(0, 0), part(0, 0)].concat();
    assert_eq!(status_of(&admin, unfinished(two)).await, Code::InvalidArgument);
    let length = u32::try_from(trireme_base::limits::STREAM_FRAME_MAX_BYTES + 1).expect("it fits");
    let mut large = unfinished(part(length, 0));
    *large.uri_mut() = http::Uri::from_static("/trireme.v1.Resources/OpenStream");
    assert_eq!(status_of(&admin, large).await, Code::InvalidArgument);
    discover(&admin).await.expect("the connection serves on");
}

#[tokio::test]
async fn what_is_unfinished_is_bounded_by_connection_and_by_port() {
    let most = 64 << 10;
    for whole_port in [false, true] {
        let (connection_bytes, port_bytes) = if whole_port {
            (usize::MAX, most)
        } else {
            (most, usize::MAX)
        };
        let bounds = Bounds {
            connection_bytes,
            port_bytes,
            ..Bounds::default()
        };
        let server = TestServer::start_within(AllowedClients::Anyone, bounds).await;
        let first = channel(&server.admin()).await;
        let second = if whole_port {
            channel(&server.admin()).await
        } else {
            first.clone()
        };
        let held = trireme_task::spawn(first.clone().oneshot(unfinished(part(1 << 20, most / 2))));
        // Repeat the call until it is refused: the first may not have arrived.
        let refused = async {
            let mut others = stream::FuturesUnordered::new();
            others.push(status_of(&second, unfinished(part(1 << 20, most / 2 + 1))));
            others.push(status_of(&second, unfinished(part(1 << 20, most / 2 + 1))));
            others.next().await
        };
        let code = tokio::time::timeout(PATIENCE, refused).await.expect("one is refused");
        assert_eq!(code, Some(Code::ResourceExhausted));
        discover(&first).await.expect("small calls are served");
        held.abort();
        // The memory of the calls is released when they end.
        let freed = async {
            let all_of_it = || part(u32::try_from(most).expect("it fits"), most);
            while status_of(&first, unfinished(all_of_it())).await == Code::ResourceExhausted {}
            discover(&first).await
        };
        tokio::time::timeout(PATIENCE, freed)
            .await
            .expect("in time")
            .expect("served");
    }
}

#[tokio::test]
async fn the_body_of_a_stranger_is_limited_and_arrives_in_time() {
    let check = || {
        let mut request = unfinished(Bytes::new());
        *request.uri_mut() = http::Uri::from_static("/grpc.health.v1.Health/Check");
        request
    };
    // The limit of all strangers is smaller than one request here. The first request of an address has room anyway.
    let bounds = Bounds {
        message: SHORT,
        port_bytes: trireme_base::limits::STRANGER_HEAD_BYTES,
        ..Bounds::default()
    };
    let server = TestServer::start_within(AllowedClients::Anyone, bounds).await;
    let stranger = channel(&server.client(None)).await;
    assert_eq!(status_of(&stranger, check()).await, Code::DeadlineExceeded);
    let admin = channel(&server.admin()).await;
    assert_eq!(status_of(&admin, check()).await, Code::DeadlineExceeded);
    let bounds = Bounds {
        port_bytes: trireme_base::limits::STRANGER_HEAD_BYTES,
        ..Bounds::default()
    };
    let server = TestServer::start_within(AllowedClients::Anyone, bounds).await;
    let stranger = channel(&server.client(None)).await;
    let calls = (0..=trireme_base::limits::ADDRESS_UNFINISHED_REQUESTS).map(|_| status_of(&stranger, check()));
    let mut calls: stream::FuturesUnordered<_> = calls.collect();
    assert_eq!(calls.next().await, Some(Code::ResourceExhausted));
    served(&server.admin()).await;
}

#[tokio::test]
async fn calls_whose_message_never_begins_are_limited() {
    // With its headers, only one call fits.
    let bounds = Bounds {
        port_bytes: 2 * trireme_base::limits::OPEN_REQUEST_BYTES * trireme_base::limits::UNFINISHED_SHARES,
        ..Bounds::default()
    };
    let server = TestServer::start_within(AllowedClients::Anyone, bounds).await;
    let node = channel(&server.client(Some(&Profile::node("n1")))).await;
    let calls = (0..2).map(|_| status_of(&node, unfinished(Bytes::new())));
    let mut calls: stream::FuturesUnordered<_> = calls.collect();
    assert_eq!(calls.next().await, Some(Code::ResourceExhausted));
    served(&server.admin()).await;
}

#[tokio::test]
async fn responses_behind_a_closed_window_are_limited() {
    let bounds = Bounds {
        port_bytes: 0,
        ..Bounds::default()
    };
    let server = TestServer::start_within(AllowedClients::Anyone, bounds).await;
    let io = TokioIo::new(access::connect(&server, None).await);
    let mut builder = http2::Builder::new(TokioExecutor::new());
    let (mut sender, driver) = builder
        .initial_stream_window_size(1)
        .handshake(io)
        .await
        .expect("HTTP/2");
    let driver = trireme_task::spawn(driver);
    let mut get = || {
        let request = http::Request::get("https://localhost/healthz").body(Empty::<Bytes>::new());
        sender.send_request(request.expect("a request"))
    };
    let mut unread = Vec::new();
    for _ in 0..trireme_base::limits::CONNECTION_UNSENT_RESPONSES {
        unread.push(get().await.expect("a response"));
    }
    unread.extend(get().await);
    let ended = tokio::time::timeout(PATIENCE, driver).await;
    drop(ended.expect("the server closes the connection"));
    drop(unread);
}

#[tokio::test]
async fn indexed_headers_and_trailers_are_limited() {
    let bounds = Bounds {
        port_bytes: 0,
        pool_bytes: trireme_base::limits::CONNECTION_BYTES + trireme_base::limits::UNFINISHED_HEAD_BYTES - 1,
        ..Bounds::default()
    };
    let server = TestServer::start_within(AllowedClients::Anyone, bounds).await;
    // A call that waits for its message, and the header `a` with 1,800 references to it, in HPACK.
    let call = b"\x83\x87\x04\x1c/grpc.health.v1.Health/Check\x01\x01x\x0f\x10\x10application/grpc".to_vec();
    let many = [b"\x40\x01a\x00".to_vec(), vec![0xbe; 1_800]].concat();
    let large = [call.as_slice(), many.as_slice()].concat();
    let (headers, end_stream, end_headers) = (1, 1, 4);
    let waiting = frame(headers, end_headers, &large);
    let unfinished = frame(headers, 0, &large);
    let trailers = [
        frame(headers, end_headers, &call),
        frame(headers, end_headers | end_stream, &many),
    ]
    .concat();
    for frames in [waiting, unfinished, trailers] {
        let mut stream = access::connect(&server, None).await;
        // The preface, and empty settings.
        let mut input = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00".to_vec();
        input.extend(frames);
        stream.write_all(&input).await.expect("sent");
        closed(stream).await;
    }
    served(&server.admin()).await;
}

#[tokio::test]
async fn large_heads_are_served_while_they_fit() {
    let server = TestServer::start().await;
    let io = TokioIo::new(access::connect(&server, None).await);
    let (mut sender, driver) = http2::handshake(TokioExecutor::new(), io).await.expect("HTTP/2");
    trireme_task::spawn(driver);
    let responses = (0..10).map(|_| {
        let request = http::Request::get("https://localhost/healthz").header("x-token", "y".repeat(30_000));
        let request = (0..300).fold(request, |request, group| request.header("x-group", format!("g{group}")));
        sender.send_request(request.body(Empty::<Bytes>::new()).expect("a request"))
    });
    let responses = tokio::time::timeout(PATIENCE, futures::future::join_all(responses)).await;
    for response in responses.expect("in time") {
        assert_eq!(response.expect("a response").status(), 200);
    }
}

#[tokio::test]
async fn an_expired_certificate_opens_no_port() {
    for admits in [AllowedClients::Anyone, AllowedClients::ServersOnly] {
        let server = TestServer::start_for(admits).await;
        let long_ago = server.environment.timestamp() - trireme_base::limits::ADMIN_VALIDITY * 2;
        for profile in [Profile::admin(), Profile::node("n1"), Profile::server("s2", 2, [])] {
            let expired = server
                .authority
                .issue_with_key(&profile, server.environment.bytes(), long_ago)
                .expect("issued");
            let identity = Identity {
                cert_pem: expired.certificate_pem,
                key_pem: expired.key_pem,
            };
            let client = server.client_as(server.authority.certificate_pem(), Some(identity));
            let served = match client.connection().link().await {
                Ok(link) => discover(&link.channel).await.is_ok(),
                Err(_) => false,
            };
            assert!(!served, "{admits:?} let in {profile:?}");
        }
    }
}
