//! Tests probes against servers on the loopback interface.

use super::*;
use std::net::Ipv4Addr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{self};
use tokio_stream::wrappers::TcpListenerStream;
use tonic_health::ServingStatus;
use trireme_proto::api::core::v1::{
    ContainerPort, ExecAction, GrpcAction, HttpGetAction, HttpHeader, ProbeHandler, TcpSocketAction,
};
use trireme_runtime::fake::FakeRuntime;

const LOOPBACK: Option<IpAddr> = Some(IpAddr::V4(Ipv4Addr::LOCALHOST));

fn number(port: u16) -> Option<IntOrString> {
    Some(IntOrString {
        int_val: port.into(),
        ..IntOrString::default()
    })
}

fn container() -> Container {
    Container {
        ports: vec![ContainerPort {
            name: "web".to_owned(),
            container_port: 80,
            ..ContainerPort::default()
        }],
        ..Container::default()
    }
}

async fn serve(answer: &'static str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    trireme_task::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut buffer = [0; 1024];
            let _ = stream.read(&mut buffer).await;
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    port
}

async fn closed_port() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    listener.local_addr().unwrap().port()
}

/// Runs a probe. `expected` is a part of the error text, or `None` for success.
async fn check(handler: ProbeHandler, expected: Option<&str>) {
    let probe = Probe {
        handler: Some(handler),
        ..Probe::default()
    };
    let outcome = run(&FakeRuntime::default(), &container(), "none", LOOPBACK, &probe).await;
    match (outcome, expected) {
        (Ok(_), None) => {}
        (Err(Problem::Failed(said)), Some(part)) => assert!(said.contains(part), "{said:?} does not hold {part:?}"),
        (outcome, expected) => panic!("{outcome:?}, expected {expected:?}"),
    }
}

#[tokio::test]
async fn a_runtime_that_fails_says_nothing_about_the_container() {
    let exec = ExecAction {
        command: vec!["check".to_owned()],
    };
    let probe = Probe {
        handler: Some(ProbeHandler {
            exec: Some(exec),
            ..ProbeHandler::default()
        }),
        ..Probe::default()
    };
    let runtime = FakeRuntime::default();
    runtime.set_failing(Some("containerd restarts"));
    let outcome = run(&runtime, &container(), "c", LOOPBACK, &probe).await;
    let Err(Problem::NotRun(said)) = outcome else {
        panic!("{outcome:?}");
    };
    assert!(said.contains("containerd restarts"), "{said}");
}

#[tokio::test]
async fn http_answers_are_judged_by_their_status() {
    for (answer, expected) in [
        ("HTTP/1.1 200 OK\r\n\r\n", None),
        ("HTTP/1.1 302 Found\r\n\r\n", None),
        (
            "HTTP/1.1 500 No\r\n\r\n",
            Some("HTTP probe failed with statuscode: 500"),
        ),
        ("nonsense", Some("not HTTP")),
    ] {
        let http = HttpGetAction {
            path: "/healthz".to_owned(),
            port: number(serve(answer).await),
            ..HttpGetAction::default()
        };
        let handler = ProbeHandler {
            http_get: Some(http),
            ..ProbeHandler::default()
        };
        check(handler, expected).await;
    }
}

/// Serves redirects: each path to its location, and all others to a good response that repeats the request's head.
async fn serve_redirects(locations: &'static [(&'static str, &'static str)]) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    trireme_task::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut buffer = [0; 1024];
            let count = stream.read(&mut buffer).await.unwrap();
            let request = String::from_utf8_lossy(&buffer[..count]).into_owned();
            let path = request.split(' ').nth(1).unwrap().to_owned();
            let target = locations.iter().find(|(from, _)| *from == path);
            let answer = match target {
                Some((_, to)) => format!(
                    "HTTP/1.1 302 Found\r\nX-Padding: {}\r\nLOCATION: {to}\r\n\r\n",
                    "x".repeat(4_096)
                ),
                None if path == "/end" && request.contains("Host: shop.example\r\n") => {
                    "HTTP/1.1 200 OK\r\n\r\n".to_owned()
                }
                None => "HTTP/1.1 404 Not Found\r\n\r\n".to_owned(),
            };
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    port
}

#[tokio::test]
async fn redirects_are_followed_on_the_same_host() {
    let port = serve_redirects(&[
        ("/start", "middle"),
        ("/middle", "/end"),
        ("/lost", "/nowhere"),
        ("/away", "http://other.example:1/"),
        ("/round", "/round"),
    ])
    .await;
    for (path, expected) in [
        ("start", Ok(None)),
        ("lost", Err("HTTP probe failed with statuscode: 404")),
        ("away", Ok(Some("Probe terminated redirects"))),
        ("round", Err("stopped after 10 redirects")),
    ] {
        let http = HttpGetAction {
            path: path.to_owned(),
            port: number(port),
            http_headers: vec![HttpHeader {
                name: "Host".to_owned(),
                value: "shop.example".to_owned(),
            }],
            ..HttpGetAction::default()
        };
        let probe = Probe {
            handler: Some(ProbeHandler {
                http_get: Some(http),
                ..ProbeHandler::default()
            }),
            ..Probe::default()
        };
        let outcome = run(&FakeRuntime::default(), &container(), "none", LOOPBACK, &probe).await;
        match (outcome, expected) {
            (Ok(pass), Ok(warning)) => assert_eq!(pass.warning.as_deref(), warning, "{path}"),
            (Err(Problem::Failed(failure)), Err(part)) => assert!(failure.contains(part), "{path}: {failure}"),
            other => panic!("{path}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn a_hook_needs_any_response() {
    for (port, succeeds) in [
        (serve("HTTP/1.1 500 No\r\n\r\n").await, true),
        (closed_port().await, false),
        // A redirect to another host is not followed. Nothing listens there.
        (
            serve("HTTP/1.1 302 Found\r\nLocation: http://127.0.0.2:1/\r\n\r\n").await,
            true,
        ),
    ] {
        let http = HttpGetAction {
            port: number(port),
            ..HttpGetAction::default()
        };
        let sent = http::notify(&container(), &http, LOOPBACK).await;
        assert_eq!(sent.is_ok(), succeeds, "{sent:?}");
    }
}

/// Serves one response over TLS with a self-signed certificate, and keeps the connections open.
async fn serve_tls(answer: &'static str) -> u16 {
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(vec!["elsewhere.example".to_owned()]).unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
        )
        .unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    trireme_task::spawn(async move {
        let mut kept = Vec::new();
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = acceptor.accept(stream).await else {
                continue;
            };
            let mut buffer = [0; 1024];
            let _ = stream.read(&mut buffer).await;
            let _ = stream.write_all(answer.as_bytes()).await;
            let _ = stream.flush().await;
            kept.push(stream);
        }
    });
    port
}

#[tokio::test]
async fn https_answers_are_judged_by_their_status_and_not_by_their_certificate() {
    for (port, expected) in [
        (serve_tls("HTTP/1.1 204 No Content\r\n\r\n").await, None),
        (
            serve_tls("HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n").await,
            Some("HTTP probe failed with statuscode: 503"),
        ),
        (serve("HTTP/1.1 200 OK\r\n\r\n").await, Some("Get \"https://127.0.0.1")),
    ] {
        let http = HttpGetAction {
            scheme: "HTTPS".to_owned(),
            port: number(port),
            ..HttpGetAction::default()
        };
        let handler = ProbeHandler {
            http_get: Some(http),
            ..ProbeHandler::default()
        };
        check(handler, expected).await;
    }
}

#[tokio::test]
async fn a_port_that_answers_is_enough_for_tcp() {
    for (port, expected) in [
        (serve("").await, None),
        (closed_port().await, Some("dial tcp 127.0.0.1")),
    ] {
        let tcp = TcpSocketAction {
            port: number(port),
            ..TcpSocketAction::default()
        };
        let handler = ProbeHandler {
            tcp_socket: Some(tcp),
            ..ProbeHandler::default()
        };
        check(handler, expected).await;
    }
}

fn grpc(port: u16, service: &str) -> ProbeHandler {
    ProbeHandler {
        grpc: Some(GrpcAction {
            port: port.into(),
            service: Some(service.to_owned()),
        }),
        ..ProbeHandler::default()
    }
}

#[tokio::test]
async fn grpc_services_are_asked_for_their_health() {
    let (reporter, health) = tonic_health::server::health_reporter();
    reporter
        .set_service_status("shop.Orders", ServingStatus::NotServing)
        .await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    trireme_task::spawn(
        tonic::transport::Server::builder()
            .add_service(health)
            .serve_with_incoming(TcpListenerStream::new(listener)),
    );
    check(grpc(port, ""), None).await;
    check(
        grpc(port, "shop.Orders"),
        Some("service unhealthy (responded with \"NOT_SERVING\")"),
    )
    .await;
    check(grpc(port, "shop.Nobody"), Some("NotFound")).await;
    reporter.set_service_status("shop.Orders", ServingStatus::Serving).await;
    check(grpc(port, "shop.Orders"), None).await;
}

#[tokio::test]
async fn what_speaks_no_grpc_is_not_healthy() {
    check(grpc(closed_port().await, ""), Some("failed to connect service")).await;
    check(
        grpc(serve("HTTP/1.1 200 OK\r\n\r\n").await, ""),
        Some("does not speak gRPC"),
    )
    .await;
    // A server without a health service.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    trireme_task::spawn(
        tonic::transport::Server::builder()
            .add_routes(tonic::service::Routes::default())
            .serve_with_incoming(TcpListenerStream::new(listener)),
    );
    check(grpc(port, ""), Some("does not implement the grpc health protocol")).await;
}

#[tokio::test]
async fn a_server_that_is_silent_is_given_up_on() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    check(grpc(port, ""), Some("no answer within 1s")).await;
}

#[test]
fn ports_are_found_by_name() {
    let container = container();
    let named = |name: &str| IntOrString {
        r#type: 1,
        str_val: name.to_owned(),
        ..IntOrString::default()
    };
    assert_eq!(port_number(&container, Some(&named("web"))), Ok(80));
    assert_eq!(port_number(&container, Some(&named("8080"))), Ok(8080));
    assert!(port_number(&container, Some(&named("other"))).is_err());
}

#[test]
fn a_command_can_name_variables() {
    let mut container = container();
    container.env.push(trireme_proto::api::core::v1::EnvVar {
        name: "PORT".to_owned(),
        value: "80".to_owned(),
        value_from: None,
    });
    let command = ["--port=$(PORT)", "$(pidof web)"].map(str::to_owned);
    assert_eq!(expanded(&container, &command).unwrap(), ["--port=80", "$(pidof web)"]);
}

#[test]
fn a_command_cannot_multiply_a_large_variable() {
    let mut container = Container::default();
    container.env.push(trireme_proto::api::core::v1::EnvVar {
        name: "A".to_owned(),
        value: "a".repeat(2 * limits::PROBE_GROWTH_MAX_BYTES),
        ..Default::default()
    });
    expanded(&container, &["$(A)".to_owned()]).unwrap();
    expanded(&container, &["$(A)$(A)".to_owned()]).unwrap_err();
}
