//! Protects people whose browser has credentials for this port: a client certificate, or the web page's cookie. Pure.
//!
//! A browser presents its certificate for every site that makes it send a request. And the responses of pods and aggregated API
//! servers have the origin of the web page.

use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use trireme_base::status::ApiError;

use super::{headers::text, page::cookie};

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Headers with which a response changes what the browser keeps for the origin.
const OF_ORIGIN: [HeaderName; 3] = [
    header::SET_COOKIE,
    HeaderName::from_static("clear-site-data"),
    HeaderName::from_static("service-worker-allowed"),
];

/// Returns true if a browser sent the request itself.
///
/// Libraries for WebSockets send any `Origin`, and `kubectl proxy` passes a browser's headers on. Another site can set neither
/// `User-Agent` nor `X-Forwarded-For` without the server's consent, which it never gets.
fn is_from_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT);
    let is_browser =
        headers.contains_key(FETCH_SITE) || agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"));
    is_browser && !headers.contains_key(FORWARDED_FOR)
}

/// Refuses a request that another site made a browser send, and one that loads API data as a script or a style.
///
/// # Errors
/// `Forbidden`.
pub(super) fn require_own_origin(uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
    if !is_from_browser(headers) {
        return Ok(());
    }
    // HTTP/2 has the host in the URI.
    let host = uri
        .authority()
        .map_or_else(|| text(headers, header::HOST), ToString::to_string);
    let origin = headers.get(header::ORIGIN);
    let is_own = matches!(text(headers, FETCH_SITE).as_str(), "" | "none" | "same-origin")
        && origin.is_none_or(|origin| {
            origin
                .as_bytes()
                .eq_ignore_ascii_case(format!("https://{host}").as_bytes())
        });
    if !is_own {
        return Err(ApiError::forbidden(
            "another site made the browser send this request; open /ui/ on this server instead",
        ));
    }
    match text(headers, FETCH_DEST).as_str() {
        "" | "empty" | "document" | "websocket" => Ok(()),
        _ => Err(ApiError::forbidden(
            "a page may not embed this path; use `trireme port-forward` for the pages of pods",
        )),
    }
}

/// Returns true if the response goes to a browser for which this port is an origin with credentials.
pub(super) fn needs_sandbox(headers: &HeaderMap) -> bool {
    is_from_browser(headers) || cookie::is_present(headers)
}

/// Makes a browser show a response without scripts, in an origin of its own.
pub(super) fn sandbox(response: &mut HeaderMap) {
    for name in OF_ORIGIN {
        response.remove(name);
    }
    // A browser enforces all policies of a response.
    let policy = HeaderValue::from_static("sandbox; frame-ancestors 'none'");
    response.append(header::CONTENT_SECURITY_POLICY, policy);
    response.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_browsers_are_held_to_their_origin() {
        const BROWSER: &str = "user-agent: Mozilla/5.0";
        for (lines, is_allowed) in [
            (&["user-agent: kubectl"][..], true),
            (&["origin: http://localhost"], true),
            (&[BROWSER, "sec-fetch-site: none", "sec-fetch-dest: document"], true),
            (
                &[BROWSER, "sec-fetch-site: same-origin", "origin: https://api:6443"],
                true,
            ),
            (
                &[BROWSER, "origin: http://localhost:8001", "x-forwarded-for: ::1"],
                true,
            ),
            (&["sec-fetch-site: cross-site"], false),
            (&[BROWSER, "sec-fetch-site: same-site"], false),
            (&[BROWSER, "origin: https://api:30443"], false),
            (&[BROWSER, "origin: null"], false),
            (
                &[BROWSER, "sec-fetch-site: same-origin", "sec-fetch-dest: script"],
                false,
            ),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines.iter().chain(&["host: api:6443"]) {
                let (name, value) = line.split_once(": ").expect("a header");
                headers.insert(name, HeaderValue::from_static(value));
            }
            let outcome = require_own_origin(&Uri::from_static("/api"), &headers);
            assert_eq!(outcome.is_ok(), is_allowed, "{lines:?}");
        }
    }
}
