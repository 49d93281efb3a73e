//! Sends a log as messages of a WebSocket.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::tungstenite::Message;
use trireme_auth::Budget;
use trireme_base::limits::WEBSOCKET_MESSAGE_MAX_BYTES;

use super::{channels::goodbye, command::until_closed, socket::websocket};
use crate::transport::rest::logs::LogPieces;

/// A subprotocol without channels.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogProtocol {
    /// Messages are text in base64.
    is_text: bool,
}

impl LogProtocol {
    pub(super) const NAMES: &[&str] = &["binary.k8s.io", "base64.binary.k8s.io"];

    /// Returns the subprotocol with this name. Clients that name none receive bytes.
    pub(super) fn of(name: Option<&str>) -> Self {
        Self {
            is_text: name.is_some_and(|name| name.starts_with("base64.")),
        }
    }

    fn encode(self, piece: bytes::Bytes) -> Message {
        if self.is_text {
            Message::text(STANDARD.encode(piece))
        } else {
            Message::Binary(piece)
        }
    }
}

/// Sends all pieces, or what came before an error.
pub(super) async fn over_websocket(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send,
    protocol: LogProtocol,
    mut pieces: LogPieces,
    budget: Arc<Budget>,
) {
    let (mut sink, mut messages) = websocket(connection, WEBSOCKET_MESSAGE_MAX_BYTES, budget).await;
    let output = async {
        // As in Kubernetes, an empty message says that the log begins.
        sink.send(protocol.encode(bytes::Bytes::new())).await?;
        while let Some(Ok(piece)) = pieces.next().await {
            if !piece.is_empty() {
                sink.send(protocol.encode(piece)).await?;
            }
        }
        sink.send(goodbye()).await
    };
    let input = async { while messages.receive().await.is_some() {} };
    until_closed(output, input).await;
}
