//! Bearer tokens among the subprotocols of WebSocket requests, because browsers cannot send a header `Authorization` with them.
//! Pure.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{HeaderMap, HeaderValue, header};
use trireme_base::status::ApiError;
use trireme_proto::PAGE_KEY_PROTOCOL;

use super::headers::text;

/// Start of a subprotocol that carries a token.
const TOKEN_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";

/// Returns the token of a WebSocket request. As in Kubernetes, the client must offer another subprotocol, too, because the
/// answer must name one and must not contain the token.
///
/// # Errors
/// `Unauthorized` for a malformed token, and for several.
pub(super) fn token(headers: &HeaderMap) -> Result<Option<String>, ApiError> {
    if !text(headers, header::UPGRADE).eq_ignore_ascii_case("websocket") {
        return Ok(None);
    }
    let offered = text(headers, header::SEC_WEBSOCKET_PROTOCOL);
    let (mut encoded, mut others) = (Vec::new(), 0);
    for offer in offers(&offered) {
        match offer.strip_prefix(TOKEN_PROTOCOL) {
            Some(token) => encoded.push(token),
            None => others += 1,
        }
    }
    let encoded = match *encoded {
        [] => return Ok(None),
        [encoded] => encoded,
        _ => {
            return Err(ApiError::unauthorized(
                "the WebSocket subprotocols contain several tokens",
            ));
        }
    };
    if others == 0 {
        return Err(ApiError::unauthorized(
            "a WebSocket request with a token must offer another subprotocol, too",
        ));
    }
    let decoded = URL_SAFE_NO_PAD.decode(encoded).ok();
    let token = decoded.and_then(|token| String::from_utf8(token).ok());
    let token = token.filter(|token| !token.is_empty());
    token
        .map(Some)
        .ok_or_else(|| ApiError::unauthorized("the token in the WebSocket subprotocols is malformed"))
}

/// Removes tokens and the key of the web page, so that neither the answer nor the target of a proxied request gets them.
pub(super) fn remove_tokens(headers: &mut HeaderMap) {
    let offered = text(headers, header::SEC_WEBSOCKET_PROTOCOL);
    if !offered.contains(TOKEN_PROTOCOL) && !offered.contains(PAGE_KEY_PROTOCOL) {
        return;
    }
    let others: Vec<&str> = offers(&offered)
        .filter(|offer| !offer.starts_with(TOKEN_PROTOCOL) && !offer.starts_with(PAGE_KEY_PROTOCOL))
        .collect();
    headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
    if let Ok(others) = HeaderValue::try_from(others.join(", "))
        && !others.is_empty()
    {
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, others);
    }
}

fn offers(offered: &str) -> impl Iterator<Item = &str> {
    offered.split(',').map(str::trim).filter(|offer| !offer.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(upgrade: &'static str, protocols: &[&str]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::UPGRADE, HeaderValue::from_static(upgrade));
        for protocols in protocols {
            headers.append(header::SEC_WEBSOCKET_PROTOCOL, protocols.parse().expect("a value"));
        }
        headers
    }

    #[test]
    fn tokens_are_read_from_subprotocols() {
        let secret = format!("{TOKEN_PROTOCOL}c2VjcmV0");
        let beside = format!("v5.channel.k8s.io, {secret}");
        let broken = format!("chat, {TOKEN_PROTOCOL}***");
        let empty = format!("chat, {TOKEN_PROTOCOL}");
        for (upgrade, protocols, expected) in [
            ("websocket", &[][..], Ok(None)),
            ("websocket", &["chat"], Ok(None)),
            ("WebSocket", &[beside.as_str()], Ok(Some("secret".to_owned()))),
            ("websocket", &["chat", secret.as_str()], Ok(Some("secret".to_owned()))),
            ("SPDY/3.1", &[beside.as_str()], Ok(None)),
            ("websocket", &[secret.as_str()], Err(())),
            ("websocket", &[beside.as_str(), secret.as_str()], Err(())),
            ("websocket", &[broken.as_str()], Err(())),
            ("websocket", &[empty.as_str()], Err(())),
        ] {
            let found = token(&headers(upgrade, protocols)).map_err(drop);
            assert_eq!(found, expected, "{upgrade} {protocols:?}");
        }
    }

    #[test]
    fn tokens_are_removed() {
        let secret = format!("{TOKEN_PROTOCOL}c2VjcmV0");
        for (protocols, expected) in [
            (format!("a, {secret}, b"), "a, b"),
            (secret, ""),
            ("a,b".to_owned(), "a,b"),
        ] {
            let mut headers = headers("websocket", &[protocols.as_str()]);
            remove_tokens(&mut headers);
            assert_eq!(text(&headers, header::SEC_WEBSOCKET_PROTOCOL), expected);
        }
    }
}
