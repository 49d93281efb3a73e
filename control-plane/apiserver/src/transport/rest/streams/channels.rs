//! Messages of WebSocket clients: each starts with the number of its channel. Pure.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::{Bytes, BytesMut};
use tokio_tungstenite::tungstenite::{
    Message,
    protocol::{CloseFrame, frame::coding::CloseCode},
};

/// Channel of standard input.
pub(super) const STDIN: u8 = 0;
/// Channel of standard output.
pub(super) const STDOUT: u8 = 1;
/// Channel of standard error.
pub(super) const STDERR: u8 = 2;
/// Channel that tells how the command ended.
pub(super) const ERROR: u8 = 3;
/// Channel with the sizes of the client's terminal.
pub(super) const RESIZE: u8 = 4;
/// In version 5, a message with this and a channel's number ends that channel.
const CLOSE: u8 = 255;

/// Subprotocol whose messages carry a SPDY connection.
pub(super) const PORTS_OVER_SPDY: &str = "SPDY/3.1+portforward.k8s.io";

/// A subprotocol with channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ChannelProtocol {
    /// Messages are text: the channel as a digit, and the data in base64.
    is_text: bool,
    /// The error channel carries a `Status` in JSON, instead of an error message.
    pub(super) has_status: bool,
    /// The client can end a channel.
    can_close: bool,
}

/// Content of a client's message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ClientMessage {
    /// Data of a channel.
    Data(u8, Bytes),
    /// The channel has ended.
    End(u8),
}

impl ChannelProtocol {
    /// Subprotocols of `exec` and `attach`.
    pub(super) const NAMES: &[&str] = &[
        "v5.channel.k8s.io",
        "v4.channel.k8s.io",
        "v4.base64.channel.k8s.io",
        "channel.k8s.io",
        "base64.channel.k8s.io",
    ];
    /// Subprotocols of `port-forward`.
    pub(super) const NAMES_FOR_PORTS: &[&str] = &[PORTS_OVER_SPDY, "v4.channel.k8s.io", "v4.base64.channel.k8s.io"];

    /// Returns the subprotocol with this name. Clients that name none speak `channel.k8s.io`.
    pub(super) fn of(name: Option<&str>) -> Self {
        let name = name.unwrap_or_default();
        Self {
            is_text: name.contains("base64."),
            has_status: name.starts_with("v4.") || name.starts_with("v5."),
            can_close: name.starts_with("v5."),
        }
    }

    /// Encodes data for the client.
    pub(super) fn encode(self, channel: u8, data: &[u8]) -> Message {
        if self.is_text {
            let mut text = String::from(char::from(b'0' + channel));
            STANDARD.encode_string(data, &mut text);
            return Message::text(text);
        }
        let mut message = BytesMut::with_capacity(1 + data.len());
        message.extend_from_slice(&[channel]);
        message.extend_from_slice(data);
        Message::Binary(message.freeze())
    }

    /// Decodes a message. Returns `None` for control messages and for invalid ones, which are ignored as in Kubernetes.
    pub(super) fn decode(self, message: Message) -> Option<ClientMessage> {
        let mut bytes = match message {
            Message::Binary(bytes) => bytes,
            Message::Text(text) => text.into(),
            Message::Ping(_) | Message::Pong(_) | Message::Close(_) | Message::Frame(_) => return None,
        };
        if bytes.is_empty() {
            return None;
        }
        let channel = bytes.split_to(1)[0];
        if self.is_text {
            let channel = channel.checked_sub(b'0')?;
            return Some(ClientMessage::Data(channel, STANDARD.decode(bytes).ok()?.into()));
        }
        if self.can_close && channel == CLOSE {
            return bytes.first().copied().map(ClientMessage::End);
        }
        Some(ClientMessage::Data(channel, bytes))
    }
}

/// Returns the message that ends a connection as planned. `kubectl` treats every other end as an error.
pub(super) fn goodbye() -> Message {
    Message::Close(Some(CloseFrame {
        code: CloseCode::Normal,
        reason: "".into(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binary(bytes: &'static [u8]) -> Message {
        Message::Binary(Bytes::from_static(bytes))
    }

    #[test]
    fn messages_start_with_their_channel() {
        let v5 = ChannelProtocol::of(Some("v5.channel.k8s.io"));
        assert_eq!(v5.encode(STDOUT, b"hi"), binary(b"\x01hi"));
        let data = |channel, data: &'static str| Some(ClientMessage::Data(channel, data.into()));
        assert_eq!(v5.decode(binary(b"\x00ls")), data(STDIN, "ls"));
        assert_eq!(v5.decode(binary(b"\xff\x00")), Some(ClientMessage::End(STDIN)));
        for ignored in [
            binary(b""),
            binary(b"\xff"),
            Message::Ping(Bytes::new()),
            Message::Close(None),
        ] {
            assert_eq!(v5.decode(ignored), None);
        }
        // Older versions cannot end a channel.
        let v4 = ChannelProtocol::of(Some("v4.channel.k8s.io"));
        assert_eq!(v4.decode(binary(b"\xff\x00")), data(255, "\0"));
        assert!(v4.has_status && !ChannelProtocol::of(None).has_status);
    }

    #[test]
    fn text_has_digits_and_base64() {
        let text = ChannelProtocol::of(Some("base64.channel.k8s.io"));
        assert_eq!(text.encode(STDERR, b"hi"), Message::text("2aGk="));
        let data = ClientMessage::Data(STDIN, "ls".into());
        assert_eq!(text.decode(Message::text("0bHM=")), Some(data));
        assert_eq!(text.decode(Message::text("0?")), None);
    }

    #[test]
    fn every_name_is_a_protocol_of_its_own() {
        let all: Vec<_> = ChannelProtocol::NAMES
            .iter()
            .map(|name| ChannelProtocol::of(Some(name)))
            .collect();
        for (index, protocol) in all.iter().enumerate() {
            assert!(!all[..index].contains(protocol), "{}", ChannelProtocol::NAMES[index]);
        }
    }
}
