//! HTTP/1.1 connections: to the API server for what gRPC does not serve, and to other servers for manifests.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
pub use http::Method;
use http::{Request, Response, StatusCode, header};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use trireme_client::ConnectError;

use crate::exit::{Exit, Failure, Lead};
use crate::limits;
use crate::session::Session;

/// Timeout for connecting, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Longest error response that is read, in bytes.
const ERROR_MAX_BYTES: usize = 64 << 10;

/// Accepts any form of a response, and prefers JSON.
const ANY_CONTENT: &str = "application/json, */*";

/// Body of a request.
pub type Body = BoxBody<Bytes, hyper::Error>;

/// Makes connections with one set of trusted authorities.
#[derive(Clone)]
pub struct Connector {
    tls: TlsConnector,
    /// Name in the server's certificate, if it is not the host.
    server_name: Option<String>,
}

/// Returns a body with this content.
pub fn body(content: impl Into<Bytes>) -> Body {
    Full::new(content.into()).map_err(|never| match never {}).boxed()
}

fn connector(roots: RootCertStore, identity: Option<&trireme_client::Identity>) -> Result<TlsConnector> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let config = match identity {
        None => config.with_no_client_auth(),
        Some(identity) => {
            let chain = CertificateDer::pem_slice_iter(identity.cert_pem.as_bytes()).collect::<Result<_, _>>()?;
            let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())?;
            config.with_client_auth_cert(chain, key)?
        }
    };
    Ok(TlsConnector::from(Arc::new(config)))
}

impl Connector {
    /// Trusts the cluster's authority, and uses the user's certificate.
    pub fn to_cluster(session: &Session) -> Result<Self> {
        let config = session.client.connection().config();
        Self::trusting(&config.ca_pem, config.identity.as_ref(), config.tls_server_name.clone())
    }

    /// Trusts one authority.
    pub fn trusting(
        ca_pem: &str,
        identity: Option<&trireme_client::Identity>,
        server_name: Option<String>,
    ) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
            roots.add(certificate.context("the cluster's certificate authority is not usable")?)?;
        }
        Ok(Self {
            tls: connector(roots, identity)?,
            server_name,
        })
    }

    /// Trusts the authorities that this machine trusts.
    pub fn to_others() -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Ok(Self {
            tls: connector(roots, None)?,
            server_name: None,
        })
    }

    /// Connects to `host:port`. The connection closes when its sender is dropped.
    pub async fn connect(&self, address: &str, is_encrypted: bool) -> Result<SendRequest<Body>> {
        let (host, _) = address.rsplit_once(':').context("an address has a port")?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let connect = async {
            let tcp = TcpStream::connect(address).await?;
            tcp.set_nodelay(true)?;
            if !is_encrypted {
                let (sender, connection) = handshake(TokioIo::new(tcp)).await?;
                trireme_task::spawn(connection.with_upgrades());
                return anyhow::Ok(sender);
            }
            let name = self.server_name.clone().unwrap_or(host);
            let stream = self.tls.connect(ServerName::try_from(name)?, tcp).await?;
            let (sender, connection) = handshake(TokioIo::new(stream)).await?;
            trireme_task::spawn(connection.with_upgrades());
            Ok(sender)
        };
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, connect).await;
        let connected = connected.unwrap_or_else(|_| Err(anyhow::anyhow!("no answer in time")));
        connected.map_err(|error| {
            let message = format!("cannot connect to {address}: {}", Failure::of(&error).message);
            Failure::new(Exit::Unavailable, message).into()
        })
    }
}

/// Reads a page as text, up to a size.
pub async fn fetch(connector: &Connector, address: &str, path: &str, bytes_max: usize) -> Result<(StatusCode, String)> {
    let mut sender = connector.connect(address, true).await?;
    let request = Request::get(path).header(header::HOST, address).body(body(""))?;
    let response = sender.send_request(request).await?;
    let status = response.status();
    let content = http_body_util::Limited::new(response.into_body(), bytes_max)
        .collect()
        .await;
    let content = content.map_err(|error| anyhow::anyhow!("{path}: {error}"))?.to_bytes();
    Ok((status, String::from_utf8_lossy(&content).into_owned()))
}

/// Returns the address of a server that responds.
pub(crate) async fn live_server(session: &Session) -> Result<String, ConnectError> {
    Ok(session.client.connection().link().await?.endpoint)
}

/// Sends a request to a path of the API server, and returns a successful response.
pub async fn request(
    session: &Session,
    method: Method,
    path: &str,
    content: impl Into<Bytes>,
) -> Result<Response<Incoming>> {
    send(session, method, path, ANY_CONTENT, content).await
}

/// Reads a JSON document in the form that `accept` names.
pub async fn read_json(session: &Session, path: &str, accept: &str) -> Result<Value> {
    let response = send(session, Method::GET, path, accept, "").await?;
    let content = http_body_util::Limited::new(response.into_body(), limits::DOCUMENT_MAX_BYTES)
        .collect()
        .await;
    let content = content.map_err(|error| anyhow::anyhow!("{path}: {error}"))?.to_bytes();
    serde_json::from_slice(&content).with_context(|| format!("the server's answer to {path} is not JSON"))
}

async fn send(
    session: &Session,
    method: Method,
    path: &str,
    accept: &str,
    content: impl Into<Bytes>,
) -> Result<Response<Incoming>> {
    let address = live_server(session).await?;
    let mut sender = Connector::to_cluster(session)?.connect(&address, true).await?;
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, &address)
        .header(header::ACCEPT, accept)
        .header(header::CONTENT_TYPE, "application/json")
        .body(body(content))
        .map_err(|_| Failure::usage(format!("{path:?} is not a path such as /healthz")))?;
    let config = session.client.connection().config();
    config.request_headers().add_to(request.headers_mut());
    let response = sender.send_request(request).await?;
    // The connection must live until the body was read.
    trireme_task::spawn(async move { sender.ready().await });
    if response.status().is_success() {
        return Ok(response);
    }
    let status = response.status();
    let content = http_body_util::Limited::new(response.into_body(), ERROR_MAX_BYTES)
        .collect()
        .await;
    let content = content.map(http_body_util::Collected::to_bytes).unwrap_or_default();
    Err(refusal(path, status, &content).into())
}

/// Returns the error in a response. The API server explains itself with a `Status`.
fn refusal(path: &str, status: StatusCode, content: &[u8]) -> Failure {
    let explained: Value = serde_json::from_slice(content).unwrap_or_default();
    let lead = match explained["reason"].as_str() {
        Some(reason) if !reason.is_empty() => Lead::Server(reason.to_owned()),
        _ => Lead::Error,
    };
    let message = match explained["message"].as_str() {
        Some(message) => message.to_owned(),
        None => format!("{path}: {status}: {}", String::from_utf8_lossy(content).trim()),
    };
    let exit = match status {
        StatusCode::NOT_FOUND => Exit::NotFound,
        StatusCode::CONFLICT => Exit::Conflict,
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => Exit::Invalid,
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Exit::Forbidden,
        StatusCode::SERVICE_UNAVAILABLE => Exit::Unavailable,
        _ => Exit::Other,
    };
    Failure {
        lead,
        ..Failure::new(exit, message.trim_end_matches([':', ' ']))
    }
}

/// Sends a request to a path of the API server, and prints the response as it arrives.
pub async fn print_response(session: &Session, method: Method, path: &str, content: impl Into<Bytes>) -> Result<()> {
    let mut response = request(session, method, path, content).await?.into_body();
    while let Some(frame) = response.frame().await {
        if let Ok(data) = frame?.into_data() {
            crate::output::print_bytes(&data)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_have_the_servers_words() {
        let status = br#"{"kind":"Status","message":"pods \"a\" not found"}"#;
        let check = |status, content: &[u8]| {
            let failure = refusal("/x", status, content);
            (failure.exit, failure.message)
        };
        assert_eq!(
            check(StatusCode::NOT_FOUND, status),
            (Exit::NotFound, "pods \"a\" not found".to_owned())
        );
        assert_eq!(
            check(StatusCode::BAD_GATEWAY, b""),
            (Exit::Other, "/x: 502 Bad Gateway".to_owned())
        );
    }
}
