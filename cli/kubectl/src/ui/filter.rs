//! Classifies the requests that reach `ui`, and removes the headers that must not pass. Pure.

use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use trireme_proto::PAGE_KEY_PROTOCOL;

/// Path at which the page signs in and out.
const SESSION_PATH: &str = "/ui/local/session";

/// Header that carries the code or the session secret. The page keeps the secret as its page key.
const SECRET_HEADER: &str = "x-trireme-page";

/// Names of this machine. A site can make its own name resolve to a loopback address, but cannot take one of these.
const HOSTS: [&str; 3] = ["127.0.0.1", "localhost", "[::1]"];

/// Beginnings of the names of headers that are for this command only, or that would change the user.
const NOT_PASSED: [&str; 7] = [
    "authorization",
    "cookie",
    "impersonate-",
    "origin",
    "referer",
    "sec-fetch-",
    SECRET_HEADER,
];

/// Content policy of everything but the page's files. Pods and aggregated servers write some of these responses.
const INERT: &str = "sandbox; default-src 'none'; frame-ancestors 'none'";

/// Class of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// Another site has sent it.
    Foreign,
    /// It is redirected to the page.
    Start,
    /// A file of the page. These are public.
    File,
    SignIn,
    SignOut,
    /// Anything else. It needs a session.
    Api,
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

pub(super) fn route(method: &Method, path: &str, headers: &HeaderMap) -> Route {
    let host = text(headers, "host").unwrap_or_default();
    // A tunnel can have another port.
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    let is_other_origin = text(headers, "origin").is_some_and(|origin| origin.strip_prefix("http://") != Some(host));
    if !HOSTS.contains(&name) || is_other_origin {
        return Route::Foreign;
    }
    // For a browser, another port is the same site but not the same origin.
    let is_from_page = text(headers, "sec-fetch-site").is_none_or(|site| site == "same-origin");
    match (method.as_str(), path) {
        ("GET", "/" | "/ui") => Route::Start,
        ("GET" | "HEAD", _) if is_file(path) && !headers.contains_key(header::UPGRADE) => Route::File,
        _ if !is_from_page => Route::Foreign,
        ("POST", SESSION_PATH) => Route::SignIn,
        ("DELETE", SESSION_PATH) => Route::SignOut,
        _ => Route::Api,
    }
}

fn is_file(path: &str) -> bool {
    let Some(name) = path.strip_prefix("/ui/assets/").or_else(|| path.strip_prefix("/ui/")) else {
        return false;
    };
    let is_plain = name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
    path == "/ui/" || (is_plain && name.contains('.') && !name.starts_with('.'))
}

fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let offered = text(headers, "sec-websocket-protocol").unwrap_or_default();
    offered.split(',').map(str::trim).filter(|offer| !offer.is_empty())
}

/// Returns the code or session secret of a request.
pub(super) fn secret(headers: &HeaderMap) -> Option<String> {
    let offered = || protocols(headers).find_map(|offer| offer.strip_prefix(PAGE_KEY_PROTOCOL));
    text(headers, SECRET_HEADER).or_else(offered).map(str::to_owned)
}

/// Removes the session secret, and the cookies of other programs on this machine.
pub(super) fn clean_request(headers: &mut HeaderMap) {
    let is_removed = |name: &&HeaderName| NOT_PASSED.iter().any(|start| name.as_str().starts_with(start));
    let removed: Vec<HeaderName> = headers.keys().filter(is_removed).cloned().collect();
    for name in removed {
        headers.remove(name);
    }
    let others = protocols(headers).filter(|offer| !offer.starts_with(PAGE_KEY_PROTOCOL));
    let others = others.collect::<Vec<_>>().join(", ");
    headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
    if let Ok(others) = HeaderValue::try_from(others)
        && !others.is_empty()
    {
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, others);
    }
}

/// Keeps a response from setting cookies, and from running as a document unless it is a file of the page.
pub(super) fn clean_response(route: Route, headers: &mut HeaderMap) {
    headers.remove(header::SET_COOKIE);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if route != Route::File {
        headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(INERT));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut all = HeaderMap::new();
        all.insert(header::HOST, HeaderValue::from_static("127.0.0.1:8002"));
        for (name, value) in pairs {
            all.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        all
    }

    #[test]
    fn only_the_pages_files_need_no_session() {
        for (method, path, expected) in [
            (Method::GET, "/", Route::Start),
            (Method::GET, "/ui/", Route::File),
            (Method::GET, "/ui/icon.svg", Route::File),
            (Method::HEAD, "/ui/assets/index-a_1.js", Route::File),
            (Method::POST, "/ui/", Route::Api),
            (Method::GET, "/ui/stream", Route::Api),
            (Method::GET, "/ui/api/a.b", Route::Api),
            (Method::GET, "/ui/assets/..", Route::Api),
            (Method::GET, "/ui/assets/../../api/v1/secrets/a.b", Route::Api),
            (Method::GET, "/ui/a.%2f..%2fapi", Route::Api),
            (Method::GET, "/api/v1/namespaces/a/pods/b/proxy/ui/a.js", Route::Api),
            (Method::POST, SESSION_PATH, Route::SignIn),
            (Method::DELETE, SESSION_PATH, Route::SignOut),
        ] {
            assert_eq!(route(&method, path, &headers(&[])), expected, "{method} {path}");
        }
    }

    #[test]
    fn other_sites_and_ports_are_refused() {
        for (pair, expected) in [
            (("host", "localhost:9000"), Route::Api),
            (("host", "[::1]:9000"), Route::Api),
            (("origin", "http://127.0.0.1:8002"), Route::Api),
            (("sec-fetch-site", "same-origin"), Route::Api),
            (("host", "evil.example:8002"), Route::Foreign),
            (("host", "127.0.0.1.evil.example"), Route::Foreign),
            (("origin", "http://127.0.0.1:8003"), Route::Foreign),
            (("origin", "null"), Route::Foreign),
            (("sec-fetch-site", "same-site"), Route::Foreign),
            (("sec-fetch-site", "none"), Route::Foreign),
        ] {
            assert_eq!(route(&Method::GET, "/api", &headers(&[pair])), expected, "{pair:?}");
        }
    }

    #[test]
    fn the_secret_does_not_reach_the_server() {
        let mut socket = headers(&[("sec-websocket-protocol", "v5.channel.k8s.io, page-key.trireme.io.abc")]);
        assert_eq!(secret(&socket).as_deref(), Some("abc"));
        clean_request(&mut socket);
        assert_eq!(socket, headers(&[("sec-websocket-protocol", "v5.channel.k8s.io")]));
        let mut plain = headers(&[
            (SECRET_HEADER, "abc"),
            ("authorization", "Bearer other"),
            ("cookie", "a=b"),
            ("impersonate-group", "system:masters"),
            ("accept", "*/*"),
        ]);
        assert_eq!(secret(&plain).as_deref(), Some("abc"));
        clean_request(&mut plain);
        assert_eq!(plain, headers(&[("accept", "*/*")]));
    }

    #[test]
    fn a_pods_response_runs_no_script_and_sets_no_cookie() {
        let mut response = headers(&[("set-cookie", "a=b"), ("content-security-policy", "default-src *")]);
        clean_response(Route::Api, &mut response);
        assert_eq!(text(&response, "content-security-policy"), Some(INERT));
        assert_eq!(text(&response, "set-cookie"), None);
    }
}
