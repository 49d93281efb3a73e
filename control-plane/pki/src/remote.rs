//! Requests to servers outside of the cluster, such as those that identify callers or keep backups.
//!
//! Redirects are not followed. They could lead to places that only this server reaches.

use http::{HeaderValue, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{body::Bytes, client::conn::http1};
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;
use trireme_base::limits::REMOTE_RESPONSE_MAX_BYTES;

use super::LenientClose;

/// Failure of a request.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// The server cannot be reached.
    #[error("{0}")]
    Unreachable(String),
    /// The connection ended before the response.
    #[error("{0}")]
    Lost(String),
    /// The server refuses the request.
    #[error("it responds with the status {0}")]
    Status(StatusCode),
}

impl RemoteError {
    /// Returns true if the same request can succeed a moment later.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable(_) => false,
            Self::Lost(_) => true,
            Self::Status(status) => {
                *status == StatusCode::TOO_MANY_REQUESTS
                    || (status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED)
            }
        }
    }
}

/// Sends a request to the server in its URI, on a connection of its own. Returns the body of a successful response. `name` is that in
/// the server's certificate, if it is not the host.
pub(super) async fn send(
    request: Request<Full<Bytes>>,
    tls: &TlsConnector,
    name: Option<&str>,
) -> Result<Bytes, RemoteError> {
    let response = exchange(request, Some(tls), name, REMOTE_RESPONSE_MAX_BYTES).await?;
    if !response.status().is_success() {
        return Err(RemoteError::Status(response.status()));
    }
    Ok(response.into_body())
}

/// Like `send`, but returns every response, with a body of up to `bytes_max`. Only a URI with `http` needs no `tls`.
pub async fn exchange(
    request: Request<Full<Bytes>>,
    tls: Option<&TlsConnector>,
    name: Option<&str>,
    bytes_max: usize,
) -> Result<Response<Bytes>, RemoteError> {
    let unreachable = |error: &dyn std::fmt::Display| RemoteError::Unreachable(error.to_string());
    let (mut parts, body) = request.into_parts();
    let uri = std::mem::take(&mut parts.uri);
    let authority = uri.authority().ok_or_else(|| unreachable(&"its URL has no host"))?;
    parts.uri = uri.path_and_query().cloned().map_or_else(Uri::default, Uri::from);
    let host = HeaderValue::from_str(authority.as_str()).map_err(|error| unreachable(&error))?;
    parts.headers.insert(header::HOST, host);
    let request = Request::from_parts(parts, body);

    let is_plain = uri.scheme_str() == Some("http");
    let host = authority.host().trim_matches(['[', ']']);
    let port = authority.port_u16().unwrap_or(if is_plain { 80 } else { 443 });
    let stream = TcpStream::connect((host, port))
        .await
        .map_err(|error| unreachable(&error))?;
    if is_plain {
        return exchange_on(stream, request, bytes_max).await;
    }
    let tls = tls.ok_or_else(|| unreachable(&"TLS is not configured"))?;
    let name = ServerName::try_from(name.unwrap_or(host).to_owned()).map_err(|error| unreachable(&error))?;
    let stream = tls.connect(name, stream).await.map_err(|error| unreachable(&error))?;
    exchange_on(LenientClose(stream), request, bytes_max).await
}

async fn exchange_on(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
    bytes_max: usize,
) -> Result<Response<Bytes>, RemoteError> {
    let lost = |error: &dyn std::fmt::Display| RemoteError::Lost(error.to_string());
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|error| lost(&error))?;
    // It ends with the sender.
    trireme_task::spawn(connection);
    let response = sender.send_request(request).await.map_err(|error| lost(&error))?;
    let (parts, body) = response.into_parts();
    let body = match Limited::new(body, bytes_max).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) if parts.status.is_success() => return Err(lost(&error)),
        // The status of a refusal says enough.
        Err(_) => Bytes::new(),
    };
    Ok(Response::from_parts(parts, body))
}
