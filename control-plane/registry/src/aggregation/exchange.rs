//! One request on a connection of its own.

use axum::body::Body;
use http::{Request, Response};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends a request, and returns the response once its headers are there. The connection ends with the response's body.
///
/// # Errors
/// The reason why there is no response, for users.
pub async fn exchange(
    connection: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<Body>,
) -> Result<Response<Incoming>, String> {
    let handshake = http1::Builder::new()
        // Some servers know headers only in their usual spelling.
        .title_case_headers(true)
        .handshake(TokioIo::new(connection))
        .await;
    let (mut sender, connection) = handshake.map_err(|error| error.to_string())?;
    trireme_task::spawn(connection.with_upgrades());
    sender.send_request(request).await.map_err(|error| {
        // The cause says what happened on the connection.
        let cause = std::error::Error::source(&error).map(ToString::to_string);
        cause.unwrap_or_else(|| error.to_string())
    })
}
