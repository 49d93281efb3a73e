//! Headers of proxied requests and their answers. Pure.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue, header, request::Parts};

use super::links::Links;
use crate::transport::{headers::text, websocket_token::remove_tokens};

/// Headers that concern one connection only.
const OF_CONNECTION: [HeaderName; 9] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    HeaderName::from_static("proxy-connection"),
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// Headers for this server, which a target must not see. A pod could use the caller's credentials.
const FOR_THIS_SERVER: [HeaderName; 2] = [header::AUTHORIZATION, header::EXPECT];

/// Beginnings of the names of headers that tell who the caller is. A target that expects them from an authenticating proxy would
/// believe what the caller wrote there.
const OF_IDENTITY: [&str; 5] = [
    "impersonate-",
    "x-remote-user",
    "x-remote-group",
    "x-remote-uid",
    "x-remote-extra-",
];

/// Permissions that a target gives to other origins. They are not for it to give on this server.
const CROSS_ORIGIN: [HeaderName; 4] = [
    header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
    header::ACCESS_CONTROL_ALLOW_HEADERS,
    header::ACCESS_CONTROL_ALLOW_METHODS,
    header::ACCESS_CONTROL_ALLOW_ORIGIN,
];

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");

/// Returns the protocol to which a client wants to change.
pub(super) fn upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let connection = text(headers, header::CONNECTION);
    let mut options = connection.split(',');
    options
        .any(|option| option.trim().eq_ignore_ascii_case("upgrade"))
        .then(|| headers.get(header::UPGRADE).cloned())
        .flatten()
}

/// Returns the host that the client names.
pub(super) fn host(parts: &Parts) -> String {
    // HTTP/2 has it in the URI.
    match parts.uri.authority() {
        Some(authority) => authority.to_string(),
        None => text(&parts.headers, header::HOST),
    }
}

/// Returns the headers for the target of a request.
pub(super) fn for_target(parts: &Parts, client: Option<IpAddr>) -> HeaderMap {
    let mut headers = parts.headers.clone();
    let upgrade = upgrade(&headers);
    remove_of_connection(&mut headers);
    for name in FOR_THIS_SERVER {
        headers.remove(name);
    }
    remove_tokens(&mut headers);
    remove_identity(&mut headers);
    if let Some(protocol) = upgrade {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, protocol);
    }
    let mut set = |name: HeaderName, value: &str| {
        if let Ok(value) = HeaderValue::try_from(value) {
            headers.insert(name, value);
        }
    };
    set(header::HOST, &host(parts));
    set(FORWARDED_URI, parts.uri.path());
    if let Some(client) = client {
        let before = text(&parts.headers, FORWARDED_FOR);
        let separator = if before.is_empty() { "" } else { ", " };
        set(FORWARDED_FOR, &format!("{before}{separator}{client}"));
    }
    headers
}

/// Removes headers of an answer that are not for the client.
pub(super) fn clean_response(headers: &mut HeaderMap) {
    remove_of_connection(headers);
    for name in CROSS_ORIGIN {
        headers.remove(name);
    }
}

/// Makes a redirect lead through this server.
pub(super) fn redirect_through(headers: &mut HeaderMap, links: &Links) {
    let location = headers.get(header::LOCATION).and_then(|value| value.to_str().ok());
    let rewritten = location.and_then(|location| HeaderValue::try_from(links.rewritten(location)?).ok());
    if let Some(location) = rewritten {
        headers.insert(header::LOCATION, location);
    }
}

fn remove_of_connection(headers: &mut HeaderMap) {
    let named = text(headers, header::CONNECTION);
    for name in named.split(',') {
        headers.remove(name.trim());
    }
    for name in OF_CONNECTION {
        headers.remove(name);
    }
}

fn remove_identity(headers: &mut HeaderMap) {
    let tells = |name: &HeaderName| OF_IDENTITY.iter().any(|start| name.as_str().starts_with(start));
    let found: Vec<HeaderName> = headers.keys().filter(|name| tells(name)).cloned().collect();
    for name in found {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn passed_on(headers: &[(&str, &str)]) -> Vec<(String, String)> {
        let mut request = Request::get("/api/v1/nodes/n1/proxy/x");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (parts, ()) = request.body(()).expect("a request").into_parts();
        let headers = for_target(&parts, Some([10, 0, 0, 9].into()));
        let mut all: Vec<(String, String)> = headers
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_str().expect("text").to_owned()))
            .collect();
        all.sort();
        all
    }

    #[test]
    fn a_target_sees_the_clients_headers_but_no_credentials() {
        let all = passed_on(&[
            ("host", "api.example:6443"),
            ("authorization", "Bearer secret"),
            ("connection", "keep-alive, x-private"),
            ("x-private", "1"),
            ("x-remote-user", "admin"),
            ("x-remote-extra-scopes", "all"),
            ("impersonate-user", "ann"),
            ("x-forwarded-for", "192.0.2.1"),
            ("accept", "text/html"),
        ]);
        let expected = [
            ("accept", "text/html"),
            ("host", "api.example:6443"),
            ("x-forwarded-for", "192.0.2.1, 10.0.0.9"),
            ("x-forwarded-uri", "/api/v1/nodes/n1/proxy/x"),
        ];
        assert_eq!(all, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    #[test]
    fn a_change_of_the_protocol_is_passed_on_without_tokens() {
        let all = passed_on(&[
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            (
                "sec-websocket-protocol",
                "chat, base64url.bearer.authorization.k8s.io.c2VjcmV0",
            ),
        ]);
        let value = |name: &str| {
            all.iter()
                .find(|header| header.0 == name)
                .map(|header| header.1.as_str())
        };
        assert_eq!(value("connection"), Some("Upgrade"));
        assert_eq!(value("upgrade"), Some("websocket"));
        assert_eq!(value("sec-websocket-protocol"), Some("chat"));
    }
}
