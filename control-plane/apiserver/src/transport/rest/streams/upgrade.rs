//! Finds out which protocol a client wants to speak on its connection, and accepts it. Pure.

use axum::response::Response;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use trireme_base::status::ApiError;

use crate::transport::headers::text;

const SPDY_PROTOCOL: HeaderName = HeaderName::from_static(trireme_spdy::PROTOCOL_HEADER);

/// The protocol that a client offers, with the subprotocols that it knows, in its order of preference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::transport::rest) enum Offer {
    /// WebSocket.
    WebSocket {
        /// Value that the response must prove to know.
        key: String,
        protocols: Vec<String>,
    },
    /// SPDY/3.1.
    Spdy { protocols: Vec<String> },
}

impl Offer {
    /// Reads the headers of a request.
    ///
    /// # Errors
    /// `BadRequest` if the client does not offer a known protocol.
    pub(super) fn of(headers: &HeaderMap) -> Result<Self, ApiError> {
        let list = |name| -> Vec<String> {
            let all = text(headers, name);
            let values = all.split(',').map(str::trim).filter(|value| !value.is_empty());
            values.map(str::to_owned).collect()
        };
        let has = |name, wanted: &str| list(name).iter().any(|value| value.eq_ignore_ascii_case(wanted));
        if has(header::CONNECTION, "upgrade") && has(header::UPGRADE, "websocket") {
            let key = text(headers, header::SEC_WEBSOCKET_KEY);
            return if key.is_empty() {
                Err(ApiError::bad_request("the WebSocket request has no key"))
            } else {
                Ok(Self::WebSocket {
                    key,
                    protocols: list(header::SEC_WEBSOCKET_PROTOCOL),
                })
            };
        }
        if has(header::CONNECTION, "upgrade") && has(header::UPGRADE, trireme_spdy::UPGRADE) {
            return Ok(Self::Spdy {
                protocols: list(SPDY_PROTOCOL),
            });
        }
        Err(ApiError::bad_request("Upgrade request required"))
    }

    /// Makes a response accept the offer.
    pub(super) fn accept(&self, protocol: Option<&str>, response: &mut Response) {
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        let named = match self {
            Self::WebSocket { key, .. } => {
                headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
                if let Ok(proof) = HeaderValue::try_from(derive_accept_key(key.as_bytes())) {
                    headers.insert(header::SEC_WEBSOCKET_ACCEPT, proof);
                }
                header::SEC_WEBSOCKET_PROTOCOL
            }
            Self::Spdy { .. } => {
                headers.insert(header::UPGRADE, HeaderValue::from_static(trireme_spdy::UPGRADE));
                SPDY_PROTOCOL
            }
        };
        if let Some(protocol) = protocol.and_then(|protocol| HeaderValue::from_str(protocol).ok()) {
            headers.insert(named, protocol);
        }
    }
}

/// Returns the client's first subprotocol that this server knows; `None` if the client names none, which means the oldest.
///
/// # Errors
/// `Forbidden`, as in Kubernetes, if this server knows none of them.
pub(super) fn choose(offered: &[String], known: &[&'static str]) -> Result<Option<&'static str>, ApiError> {
    if offered.is_empty() {
        return Ok(None);
    }
    let find = |offer: &String| known.iter().copied().find(|name| name == offer);
    offered.iter().find_map(find).map(Some).ok_or_else(|| {
        ApiError::forbidden(format!(
            "unable to upgrade: unable to negotiate protocol: client supports [{}], server accepts [{}]",
            offered.join(" "),
            known.join(" ")
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(headers: &[(&'static str, &'static str)]) -> Result<Offer, ApiError> {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, HeaderValue::from_static(value));
        }
        Offer::of(&map)
    }

    fn texts(list: &[&str]) -> Vec<String> {
        list.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn clients_say_what_they_speak() {
        let websocket = offer(&[
            ("connection", "keep-alive, Upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
            ("sec-websocket-protocol", "v5.channel.k8s.io, v4.channel.k8s.io"),
        ]);
        let websocket = websocket.expect("an offer");
        let protocols = texts(&["v5.channel.k8s.io", "v4.channel.k8s.io"]);
        let key = "dGhlIHNhbXBsZSBub25jZQ==".to_owned();
        assert_eq!(websocket, Offer::WebSocket { key, protocols });
        let spdy = offer(&[
            ("connection", "Upgrade"),
            ("upgrade", "SPDY/3.1"),
            ("x-stream-protocol-version", "v4.channel.k8s.io"),
            ("x-stream-protocol-version", "channel.k8s.io"),
        ]);
        let protocols = texts(&["v4.channel.k8s.io", "channel.k8s.io"]);
        assert_eq!(spdy.expect("an offer"), Offer::Spdy { protocols });

        let mut response = Response::default();
        websocket.accept(Some("v5.channel.k8s.io"), &mut response);
        assert_eq!(response.status(), 101);
        // The example of RFC 6455.
        let headers = response.headers();
        assert_eq!(headers["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(headers["sec-websocket-protocol"], "v5.channel.k8s.io");
    }

    #[test]
    fn other_requests_are_refused() {
        for headers in [
            &[][..],
            &[("upgrade", "websocket")],
            &[("connection", "upgrade"), ("upgrade", "h2c")],
            &[("connection", "upgrade"), ("upgrade", "websocket")],
        ] {
            assert!(offer(headers).is_err(), "{headers:?}");
        }
    }

    #[test]
    fn the_clients_first_known_protocol_is_chosen() {
        for (offered, expected) in [
            (&[][..], Some(None)),
            (&["b", "a"], Some(Some("b"))),
            (&["x", "a"], Some(Some("a"))),
            (&["x"], None),
        ] {
            assert_eq!(choose(&texts(offered), &["a", "b"]).ok(), expected, "{offered:?}");
        }
    }
}
