//! Sends an HTTP request to a pod. Probes judge the response by its status. For lifecycle hooks, any response will do.

use super::response::Response;
use super::url::Url;
use super::{Failure, Pass, connect, host_of, port_number, tls};
use prost::Message as _;
use std::io;
use std::net::IpAddr;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use trireme_node_base::limits::PROBE_REQUEST_MAX_BYTES;
use trireme_proto::api::core::v1::{Container, HttpGetAction};

/// Maximum number of requests that follow from redirects, the first one included. It is that of the kubelet.
const REQUESTS_MAX: usize = 10;
/// The kubelet's name. Programs recognize probes by it, to let them in or to keep them out of their logs.
const USER_AGENT: &str = "kube-probe/1.36";
/// Statuses of responses that redirect.
const REDIRECTS: [u16; 5] = [301, 302, 303, 307, 308];

/// Sends a GET request. A status from 200 to 399 is a success.
pub(super) async fn probe(
    container: &Container,
    http: &HttpGetAction,
    address: Option<IpAddr>,
) -> Result<Pass, Failure> {
    match get(container, http, address).await? {
        200..300 => Ok(Pass::default()),
        300..400 => Ok(Pass {
            warning: Some("Probe terminated redirects".to_owned()),
        }),
        status => Err(format!("HTTP probe failed with statuscode: {status}")),
    }
}

/// Sends the GET request of a lifecycle hook. As in Kubernetes, it fails only without a response.
pub(crate) async fn notify(
    container: &Container,
    http: &HttpGetAction,
    address: Option<IpAddr>,
) -> Result<(), Failure> {
    get(container, http, address).await.map(drop)
}

/// Sends a GET request and returns the last status. Follows redirects only on the same host, so that a pod cannot reach the
/// node's own listeners or its network through the agent.
async fn get(container: &Container, http: &HttpGetAction, address: Option<IpAddr>) -> Result<u16, Failure> {
    if http.encoded_len() > PROBE_REQUEST_MAX_BYTES {
        return Err(format!(
            "the path and the headers have more than {PROBE_REQUEST_MAX_BYTES} bytes"
        ));
    }
    let host = host_of(&http.host, address)?;
    let mut url = Url {
        is_secure: http.scheme.eq_ignore_ascii_case("HTTPS"),
        port: port_number(container, http.port.as_ref())?,
        path: path_of(http),
        host: host.clone(),
    };
    // The Host header of the object is meant for its own host.
    let mut has_own_host = true;
    for _ in 0..REQUESTS_MAX {
        let broken = |reason: &dyn std::fmt::Display| format!("Get \"{url}\": {reason}");
        let request = request(http, &url.path, &url.authority(), has_own_host)?;
        let stream = connect(&url.host, url.port).await?;
        let answered = if url.is_secure {
            match tls::connect(&url.host, stream).await {
                Ok(stream) => exchange(stream, &request).await,
                Err(error) => Err(error),
            }
        } else {
            exchange(stream, &request).await
        };
        let response = answered.map_err(|error| broken(&error))?;
        let status = response.status().ok_or_else(|| broken(&"the response is not HTTP"))?;
        let location = response.header("location").filter(|_| REDIRECTS.contains(&status));
        let Some(location) = location else { return Ok(status) };
        let next = url.join(location);
        let next = next.ok_or_else(|| broken(&format_args!("failed to parse Location header {location:?}")))?;
        if next.host != host {
            return Ok(status);
        }
        has_own_host &= next.authority() == url.authority();
        url = next;
    }
    Err(format!("Get \"{url}\": stopped after {REQUESTS_MAX} redirects"))
}

async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> io::Result<Response> {
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    Response::read(stream).await
}

/// Returns the path as Go sends it: without a fragment, and with spaces and other letters than ASCII escaped.
fn path_of(http: &HttpGetAction) -> String {
    let given = http.path.split('#').next().unwrap_or_default();
    // Kubernetes reads the path as a URL, and replaces its scheme and host.
    let after_scheme = ["http:", "https:"].iter().find_map(|scheme| given.strip_prefix(scheme));
    let given = match after_scheme.unwrap_or(given).strip_prefix("//") {
        Some(rest) if !rest.starts_with('/') => &rest[rest.find(['/', '?']).unwrap_or(rest.len())..],
        _ => given,
    };
    let mut path = String::from('/');
    for byte in given.strip_prefix('/').unwrap_or(given).bytes() {
        if byte == b' ' || !byte.is_ascii() {
            path.push_str(&format!("%{byte:02X}"));
        } else {
            path.push(char::from(byte));
        }
    }
    path
}

/// Formats the request. Refuses or omits text with line breaks. A header in the object replaces the default one, or
/// removes it if it is empty. Without `has_own_host`, its Host header does not count.
fn request(http: &HttpGetAction, path: &str, authority: &str, has_own_host: bool) -> Result<String, Failure> {
    let is_plain = |text: &str| !text.contains(['\r', '\n']);
    if !is_plain(path) {
        return Err("the path contains a line break".to_owned());
    }
    let usual = [("Host", authority), ("User-Agent", USER_AGENT), ("Accept", "*/*")];
    let is_usual = |name: &str| usual.iter().any(|(usual, _)| usual.eq_ignore_ascii_case(name));
    let is_given = |name: &str| {
        let mut given = http.http_headers.iter();
        // The Host header is required.
        let is_missing = |value: &str| name == "Host" && (value.is_empty() || !has_own_host);
        given.any(|header| header.name.eq_ignore_ascii_case(name) && !is_missing(&header.value))
    };
    let usual_headers = usual.iter().filter(|(name, _)| !is_given(name)).copied();
    let given_headers = http.http_headers.iter();
    let given_headers = given_headers
        .filter(|header| !(header.value.is_empty() && is_usual(&header.name)))
        .filter(|header| has_own_host || !header.name.eq_ignore_ascii_case("host"))
        .map(|header| (header.name.as_str(), header.value.as_str()))
        .filter(|(name, value)| is_plain(name) && is_plain(value));
    let mut request = format!("GET {path} HTTP/1.1\r\nConnection: close\r\n");
    for (name, value) in usual_headers.chain(given_headers) {
        request.push_str(&format!("{name}: {value}\r\n"));
    }
    request.push_str("\r\n");
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prober::authority;
    use trireme_proto::api::core::v1::HttpHeader;

    fn headers(given: &[(&str, &str)], authority: &str) -> Vec<String> {
        let header = |(name, value): &(&str, &str)| HttpHeader {
            name: (*name).to_owned(),
            value: (*value).to_owned(),
        };
        let http = HttpGetAction {
            http_headers: given.iter().map(header).collect(),
            ..HttpGetAction::default()
        };
        let request = request(&http, "/", authority, true).unwrap();
        let lines = request.trim_end().split("\r\n").map(str::to_owned);
        lines.skip(2).collect()
    }

    #[test]
    fn a_header_of_the_object_takes_the_place_of_the_usual_one() {
        assert_eq!(
            headers(&[], "10.0.0.7:80"),
            ["Host: 10.0.0.7:80", "User-Agent: kube-probe/1.36", "Accept: */*"]
        );
        assert_eq!(
            headers(&[("user-agent", "me"), ("X-One", "1"), ("X-One", "2")], "a:80"),
            ["Host: a:80", "Accept: */*", "user-agent: me", "X-One: 1", "X-One: 2"]
        );
        assert_eq!(
            headers(&[("Host", "shop.example"), ("Accept", ""), ("User-Agent", "")], "a:80"),
            ["Host: shop.example"]
        );
        assert_eq!(headers(&[("Host", "")], "a:80")[0], "Host: a:80");
    }

    #[test]
    fn an_ipv6_address_is_in_brackets() {
        assert_eq!(authority("fd00::7", 80), "[fd00::7]:80");
        assert_eq!(authority("10.0.0.7", 80), "10.0.0.7:80");
    }

    #[test]
    fn a_path_is_sent_as_go_sends_it() {
        for (path, expected) in [
            ("", "/"),
            ("http://localhost:8080/health", "/health"),
            ("//health", "/"),
            ("///a", "///a"),
            ("is well/ü?a=%20#b", "/is%20well/%C3%BC?a=%20"),
        ] {
            let http = HttpGetAction {
                path: path.to_owned(),
                ..HttpGetAction::default()
            };
            assert_eq!(path_of(&http), expected);
        }
    }

    #[tokio::test]
    async fn a_large_request_is_not_sent() {
        let http = HttpGetAction {
            path: "/".repeat(PROBE_REQUEST_MAX_BYTES),
            ..HttpGetAction::default()
        };
        let refusal = get(&Container::default(), &http, None).await.unwrap_err();
        assert_eq!(refusal, "the path and the headers have more than 16384 bytes");
    }
}
