//! Tests the access control of every route of the API port, for each content type and HTTP version.
//!
//! The routes come from the descriptors, the discovery document and the list of kinds, so that a new one is tested
//! without a line here.

use http::{Method, Request, Response, Version, header};
use http_body_util::{BodyExt, Full};
use hyper::{
    body::{Bytes, Incoming},
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::{Role, all_methods, permitted_roles};
use trireme_kinds::{KINDS, served};
use trireme_openapi::discovery::{groups, root_paths};

use super::*;

const PATIENCE: Duration = Duration::from_secs(20);
/// The services that the port of these tests has.
const SERVED: &[&str] = &["/trireme.v1.Resources/", "/trireme.v1.Cluster/"];
/// An empty message in its gRPC frame.
const EMPTY_MESSAGE: &[u8] = &[0; 5];
/// Content types that a request may carry. The last three are those that a web page can send to any address.
const CONTENT_TYPES: &[Option<&str>] = &[
    Some("application/grpc"),
    Some("application/grpc+proto"),
    Some("APPLICATION/GRPC"),
    Some("application/json"),
    None,
    Some("text/plain"),
    Some("multipart/form-data"),
    Some("application/x-www-form-urlencoded"),
];
/// Paths that a caller without a certificate may read.
const OPEN: &[&str] = &["/healthz", "/livez", "/readyz", "/version"];
/// The one method of ours that such a caller may call: its token is checked instead.
const JOIN: &str = "/trireme.v1.Cluster/Join";

/// One connection, over which requests go one after the other.
enum Connection {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

/// Opens a connection with a certificate, or without one.
pub(super) async fn connect(server: &TestServer, profile: Option<&Profile>) -> TlsStream<TcpStream> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(server.authority.certificate_der().clone()).expect("a CA");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots);
    let config = match profile {
        None => config.with_no_client_auth(),
        Some(profile) => {
            use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
            let own = server.issue(profile);
            let certificate = CertificateDer::from_pem_slice(own.certificate_pem.as_bytes()).expect("a certificate");
            let key = PrivateKeyDer::from_pem_slice(own.key_pem.as_bytes()).expect("a key");
            config.with_client_auth_cert(vec![certificate], key).expect("a pair")
        }
    };
    let tcp = TcpStream::connect(&server.address).await.expect("connected");
    let name = ServerName::try_from("localhost").expect("a name");
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    connector.connect(name, tcp).await.expect("TLS")
}

impl Connection {
    async fn open(server: &TestServer, profile: Option<&Profile>, version: Version) -> Self {
        let io = TokioIo::new(connect(server, profile).await);
        if version == Version::HTTP_2 {
            let (sender, driver) = http2::handshake(TokioExecutor::new(), io).await.expect("HTTP/2");
            trireme_task::spawn(driver);
            Self::Http2(sender)
        } else {
            let (sender, driver) = http1::handshake(io).await.expect("HTTP/1.1");
            trireme_task::spawn(driver);
            Self::Http1(sender)
        }
    }

    async fn send(&mut self, method: Method, path: &str, content_type: Option<&str>) -> Response<Incoming> {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(content_type) = content_type {
            request = request.header(header::CONTENT_TYPE, content_type);
        }
        let body = Full::new(Bytes::from_static(EMPTY_MESSAGE));
        let answer = match self {
            Self::Http1(sender) => {
                sender.ready().await.expect("a connection");
                let request = request.header(header::HOST, "localhost").body(body);
                sender.send_request(request.expect("a request")).await
            }
            Self::Http2(sender) => {
                let request = request.uri(format!("https://localhost{path}")).body(body);
                sender.send_request(request.expect("a request")).await
            }
        };
        answer.expect("an answer")
    }

    /// The outcome of one request: its HTTP code, or the gRPC code of an answer that is a refusal in the headers.
    async fn outcome(&mut self, method: Method, path: &str, content_type: Option<&str>) -> Outcome {
        let answer = async {
            let (parts, body) = self.send(method, path, content_type).await.into_parts();
            let grpc_status = parts.headers.get("grpc-status").cloned();
            let outcome = match (
                parts.status.as_u16(),
                grpc_status.as_ref().map(http::HeaderValue::as_bytes),
            ) {
                (401 | 403, _) | (200, Some(b"7" | b"16")) => Outcome::Denied,
                (415, _) => Outcome::WrongContentType,
                _ => Outcome::Answered,
            };
            // A connection of HTTP/1.1 is free again only then.
            let _ = body.collect().await;
            outcome
        };
        tokio::time::timeout(PATIENCE, answer).await.expect("an answer in time")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Denied,
    WrongContentType,
    Answered,
}

fn collection(kind: &KindInfo) -> String {
    let KindInfo {
        group, version, plural, ..
    } = kind;
    match *group {
        "" => format!("/api/{version}/{plural}"),
        group => format!("/apis/{group}/{version}/{plural}"),
    }
}

/// Paths that are read: the documents, the probes, and every kind's collection.
fn readable_paths() -> Vec<String> {
    let mut paths = root_paths(&groups(&served())).paths;
    assert!(paths.len() > 20, "{paths:?}");
    paths.extend(served().iter().map(|ops| collection(ops.info())));
    paths.extend(["/metrics", "/nothing", "/api/v1/nothing"].map(str::to_owned));
    paths
}

#[tokio::test]
async fn without_a_certificate_no_content_type_opens_a_route() {
    let server = TestServer::start().await;
    for version in [Version::HTTP_11, Version::HTTP_2] {
        let mut nobody = Connection::open(&server, None, version).await;
        for content_type in CONTENT_TYPES {
            for path in all_methods().iter().filter(|path| *path != JOIN) {
                let outcome = nobody.outcome(Method::POST, path, *content_type).await;
                assert_eq!(outcome, Outcome::Denied, "{version:?} POST {path} {content_type:?}");
            }
        }
        for path in readable_paths() {
            let outcome = nobody.outcome(Method::GET, &path, None).await;
            let is_open = OPEN.iter().any(|open| path.starts_with(open));
            assert_eq!(
                outcome != Outcome::Denied,
                is_open,
                "{version:?} GET {path}: {outcome:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_node_calls_its_own_methods_and_only_as_grpc() {
    let server = TestServer::start().await;
    for version in [Version::HTTP_11, Version::HTTP_2] {
        let mut node = Connection::open(&server, Some(&Profile::node("n1")), version).await;
        for path in all_methods()
            .into_iter()
            .filter(|path| SERVED.iter().any(|service| path.starts_with(service)))
        {
            let is_admitted = permitted_roles(&path).contains(&Role::Node);
            for content_type in CONTENT_TYPES {
                let is_grpc = content_type.is_some_and(|name| name.starts_with("application/grpc"));
                let expected = match (is_admitted, is_grpc) {
                    (false, _) => Outcome::Denied,
                    (true, false) => Outcome::WrongContentType,
                    // Other tests look at what an admitted call answers.
                    (true, true) => continue,
                };
                let outcome = node.outcome(Method::POST, &path, *content_type).await;
                assert_eq!(outcome, expected, "{version:?} {path} {content_type:?}");
            }
        }
        for kind in KINDS {
            let path = collection(kind.info());
            let outcome = node.outcome(Method::GET, &path, None).await;
            assert_eq!(outcome, Outcome::Denied, "{version:?} GET {path}");
        }
    }
}

/// The services ask for an identity themselves, so that one that is mounted without the router's check is closed.
#[tokio::test]
async fn a_service_without_the_routers_check_serves_nobody() {
    use tower::ServiceExt;
    let server = TestServer::start().await;
    for path in all_methods()
        .iter()
        .filter(|path| path.starts_with("/trireme.v1.Cluster/"))
    {
        let request = Request::post(path)
            .header(header::CONTENT_TYPE, "application/grpc")
            .body(axum::body::Body::from(EMPTY_MESSAGE));
        let service = cluster_service(
            (&server.control, &WorldCache::new(), &server.audit),
            &server.kv,
            &server.authorities,
            &server.environment,
        );
        let service = Arc::new(service).into_server();
        let answer = service.oneshot(request.expect("a request")).await;
        let answer = answer.expect("a service never fails");
        assert_eq!(answer.headers()["grpc-status"], "16", "{path}");
    }
}
