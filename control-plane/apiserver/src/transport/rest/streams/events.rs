//! Sends a watch as messages of a WebSocket, one for each event. fabric8 for Java watches in this way.

use std::sync::Arc;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::tungstenite::{
    Message,
    protocol::frame::{
        Frame,
        coding::{Data, OpCode},
    },
};
use trireme_auth::Budget;
use trireme_base::limits::STREAM_PIECE_MAX_BYTES;

use super::{channels::goodbye, command::until_closed, socket::websocket};
use crate::transport::rest::{answer::Pieces, negotiate::Format};

/// Sends all events, or those before an error. Each piece contains whole events.
pub(super) async fn over_websocket(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send,
    format: Format,
    mut pieces: Pieces,
    budget: Arc<Budget>,
) {
    let (mut sink, mut messages) = websocket(connection, STREAM_PIECE_MAX_BYTES, budget).await;
    let output = async move {
        while let Some(Ok(piece)) = pieces.next().await {
            for frame in frames(&piece, format) {
                sink.send(Message::Frame(frame)).await?;
            }
        }
        sink.send(goodbye()).await
    };
    let input = async { while messages.receive().await.is_some() {} };
    until_closed(output, input).await;
}

/// Splits a piece into messages, and these into frames that fit into the socket's buffer. As in Kubernetes, JSON is text, and
/// protobuf is binary without its length.
fn frames(piece: &Bytes, format: Format) -> Vec<Frame> {
    let (kind, events): (Data, Vec<&[u8]>) = match format {
        Format::Protobuf => (Data::Binary, without_lengths(piece)),
        Format::Json | Format::Yaml => (Data::Text, piece.split_inclusive(|byte| *byte == b'\n').collect()),
    };
    let mut frames = Vec::new();
    for event in events {
        let count = event.len().div_ceil(STREAM_PIECE_MAX_BYTES);
        for (index, part) in event.chunks(STREAM_PIECE_MAX_BYTES).enumerate() {
            let code = OpCode::Data(if index == 0 { kind } else { Data::Continue });
            frames.push(Frame::message(piece.slice_ref(part), code, index + 1 == count));
        }
    }
    frames
}

fn without_lengths(mut piece: &[u8]) -> Vec<&[u8]> {
    let mut events = Vec::new();
    while let Some((length, rest)) = piece.split_first_chunk::<4>()
        && let Some((event, rest)) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)
    {
        events.push(event);
        piece = rest;
    }
    events
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use tokio_tungstenite::{WebSocketStream, tungstenite::protocol::Role};
    use trireme_base::limits::WEBSOCKET_UNSENT_MAX_BYTES;

    use super::*;

    /// Returns the messages that a client receives for one piece.
    async fn received(format: Format, piece: Bytes) -> Vec<Message> {
        let (near, far) = tokio::io::duplex(STREAM_PIECE_MAX_BYTES);
        let pieces: Pieces = stream::iter([Ok(piece)]).boxed();
        let client = async move {
            let mut socket = WebSocketStream::from_raw_socket(near, Role::Client, None).await;
            let mut messages = Vec::new();
            loop {
                let message = socket.next().await.expect("open").expect("a message");
                if message.is_close() {
                    return messages;
                }
                messages.push(message);
            }
        };
        tokio::join!(client, over_websocket(far, format, pieces, Budget::new(1))).0
    }

    #[tokio::test]
    async fn each_json_event_is_one_text_of_any_size() {
        let large = format!("\"{}\"\n", "ä".repeat(WEBSOCKET_UNSENT_MAX_BYTES));
        let messages = received(Format::Json, format!("1\n{large}2\n").into()).await;
        assert_eq!(
            messages,
            [Message::text("1\n"), Message::text(large), Message::text("2\n")]
        );
    }

    #[tokio::test]
    async fn protobuf_events_lose_their_length() {
        let messages = received(Format::Protobuf, Bytes::from_static(b"\0\0\0\x02a\n\0\0\0\x01b")).await;
        let expected = ["a\n", "b"].map(|event| Message::Binary(Bytes::from(event)));
        assert_eq!(messages, expected);
    }
}
