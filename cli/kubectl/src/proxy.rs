//! `proxy` command: opens the Kubernetes API on a local port, with this user's credentials.

use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use clap::Args;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use regex::Regex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::http::{Body, body};
use trireme_cli_runtime::output::say;
use trireme_cli_runtime::relay::{Relay, listen};
use trireme_cli_runtime::session::Session;

/// Beginning of the paths of gRPC calls. They name their object in the body, where no filter sees it.
const CALLS_PREFIX: &str = "/trireme.";

/// Flags of `proxy`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme proxy
  trireme proxy --port 0
  trireme proxy --www ./site --www-prefix /site/ --api-prefix /api/
  curl localhost:8001/api/v1/namespaces/default/pods")]
pub struct ProxyArgs {
    /// Local port; 0 for any free one
    #[arg(short = 'p', long, default_value_t = 8001)]
    port: u16,
    /// Local address
    #[arg(long, default_value = "127.0.0.1")]
    address: IpAddr,
    /// Listen on this socket instead of a port
    #[arg(short = 'u', long, value_name = "FILE")]
    unix_socket: Option<PathBuf>,
    /// Path below which the API is
    #[arg(long, value_name = "PATH", default_value = "/")]
    api_prefix: String,
    /// Also serve the files of this folder
    #[arg(short = 'w', long, value_name = "FOLDER")]
    www: Option<PathBuf>,
    /// Path below which the files are
    #[arg(short = 'P', long, value_name = "PATH", default_value = "/static/")]
    www_prefix: String,
    /// Hosts that requests may name, as regular expressions
    #[arg(
        long,
        value_name = "PATTERNS",
        default_value = r"^localhost$,^127\.0\.0\.1$,^\[::1\]$",
        value_delimiter = ','
    )]
    accept_hosts: Vec<Regex>,
    /// Paths that are served, as regular expressions
    #[arg(long, value_name = "PATTERNS", default_value = "^.*", value_delimiter = ',')]
    accept_paths: Vec<Regex>,
    /// Paths that are refused, as regular expressions
    #[arg(
        long,
        value_name = "PATTERNS",
        default_value = "^/api/.*/pods/.*/exec,^/api/.*/pods/.*/attach",
        value_delimiter = ','
    )]
    reject_paths: Vec<Regex>,
    /// Methods that are refused, as regular expressions
    #[arg(long, value_name = "PATTERNS", default_value = "^$", value_delimiter = ',')]
    reject_methods: Vec<Regex>,
    /// Serve all requests; web pages can then use the API, too
    #[arg(long)]
    disable_filter: bool,
}

/// State that all requests share.
struct Proxy {
    args: ProxyArgs,
    relay: Relay,
}

/// Runs `trireme proxy`.
pub async fn run(args: ProxyArgs, session: &Session) -> Result<()> {
    // Tell at once if no server can be reached.
    session.discovery().await?;
    let proxy = Arc::new(Proxy {
        relay: Relay::new(session)?,
        args,
    });
    if let Some(path) = &proxy.args.unix_socket {
        let listener = unix_listener(path).with_context(|| format!("cannot listen on {}", path.display()))?;
        say(format!("Starting to serve on {}", path.display()))?;
        loop {
            let (stream, _) = listener.accept().await?;
            trireme_task::spawn(serve(stream, Ipv4Addr::LOCALHOST.into(), Arc::clone(&proxy)));
        }
    }
    let listener = listen(proxy.args.address, proxy.args.port).await?;
    say(format!("Starting to serve on {}", listener.local_addr()?))?;
    loop {
        let (stream, client) = listener.accept().await?;
        trireme_task::spawn(serve(stream, client.ip(), Arc::clone(&proxy)));
    }
}

/// Listens on a socket that only this user can open. Replaces one that an earlier proxy has left.
fn unix_listener(path: &Path) -> std::io::Result<UnixListener> {
    if std::fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket()) {
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, client: IpAddr, proxy: Arc<Proxy>) {
    let respond = service_fn(move |request| {
        let proxy = Arc::clone(&proxy);
        async move { Ok::<_, std::convert::Infallible>(proxy.respond(request, client).await) }
    });
    let connection = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), respond);
    // A client that closes its connection early is no error.
    let _ = connection.with_upgrades().await;
}

fn plain(status: StatusCode, text: &str) -> Response<Body> {
    let mut response = Response::new(body(text.to_owned()));
    *response.status_mut() = status;
    response
}

impl Proxy {
    async fn respond(&self, mut request: Request<Incoming>, client: IpAddr) -> Response<Body> {
        let path = request.uri().path().to_owned();
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
        if !self.args.disable_filter
            && !self
                .args
                .accepts(request.method().as_str(), &path, host.unwrap_or_default())
        {
            return plain(StatusCode::FORBIDDEN, "Forbidden\n");
        }
        if !self.args.disable_filter && is_from_other_site(request.headers()) {
            let message = "another site made the browser send this request; type the address instead\n";
            return plain(StatusCode::FORBIDDEN, message);
        }
        if let (Some(folder), Some(file)) = (&self.args.www, path.strip_prefix(&self.args.www_prefix)) {
            return file_response(folder, file);
        }
        let Some(path) = self.args.api_path(&path) else {
            return plain(StatusCode::NOT_FOUND, "404 page not found\n");
        };
        // Without this header, the server would take a browser's request for one of another site.
        if let Ok(client) = HeaderValue::try_from(client.to_string()) {
            request.headers_mut().append("x-forwarded-for", client);
        }
        match self.relay.forward(request, &path, CancellationToken::new()).await {
            Ok(response) => response,
            Err(error) => plain(StatusCode::BAD_GATEWAY, &format!("{}\n", Failure::of(&error).message)),
        }
    }
}

/// Returns true if a page of another origin made a browser send the request. Links count, because they can open a pod's scripts here.
fn is_from_other_site(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    if let Some(site) = text("sec-fetch-site") {
        return !matches!(site, "none" | "same-origin");
    }
    // A browser's WebSocket may have only `Origin`. Libraries send any value there.
    let is_browser = text("user-agent").is_some_and(|agent| agent.starts_with("Mozilla/"));
    let is_own = |origin: &str| {
        origin
            .split_once("://")
            .is_some_and(|(_, host)| Some(host) == text("host"))
    };
    is_browser && !text("origin").is_none_or(is_own)
}

impl ProxyArgs {
    /// Returns true if the filters let a request pass. They stop web pages that another host has sent to this address.
    fn accepts(&self, method: &str, path: &str, host: &str) -> bool {
        let matches = |patterns: &[Regex], text: &str| patterns.iter().any(|pattern| pattern.is_match(text));
        let has_port = host
            .rsplit_once(':')
            .filter(|(_, port)| port.bytes().all(|b| b.is_ascii_digit()));
        let host = has_port.map_or(host, |(host, _)| host);
        // The server decodes the path, and gets it without the prefix.
        let path: &str = &percent_decode_str(path).decode_utf8_lossy();
        let is_rejected = |path: &str| path.starts_with(CALLS_PREFIX) || matches(&self.reject_paths, path);
        matches(&self.accept_hosts, host)
            && matches(&self.accept_paths, path)
            && !is_rejected(path)
            && self.api_path(path).is_none_or(|path| !is_rejected(&path))
            && !matches(&self.reject_methods, method)
    }

    /// Returns the path in the API. A prefix other than that of the API itself is removed.
    fn api_path(&self, path: &str) -> Option<String> {
        let prefix = format!("/{}/", self.api_prefix.trim_matches('/')).replace("//", "/");
        let below = path.strip_prefix(&prefix)?;
        if prefix == "/api/" || prefix == "/" {
            return Some(path.to_owned());
        }
        Some(format!("/{below}"))
    }
}

/// Returns a file of the folder. Paths that lead out of it are not found.
fn file_response(folder: &Path, name: &str) -> Response<Body> {
    let missing = || plain(StatusCode::NOT_FOUND, "404 page not found\n");
    let below = Path::new(name);
    if !below.components().all(|part| matches!(part, Component::Normal(_))) {
        return missing();
    }
    let mut path = folder.join(below);
    if path.is_dir() {
        path.push("index.html");
    }
    let Ok(content) = std::fs::read(&path) else {
        return missing();
    };
    let kind = match path.extension().and_then(|extension| extension.to_str()) {
        Some("html" | "htm") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js" | "mjs") => "text/javascript; charset=utf-8",
        Some("json") => "application/json",
        Some("svg") => "image/svg+xml",
        Some("png") => "image/png",
        Some("txt" | "yaml" | "yml") => "text/plain; charset=utf-8",
        _ => "application/octet-stream",
    };
    let mut response = Response::new(body(content));
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: ProxyArgs,
    }

    fn args(flags: &[&str]) -> ProxyArgs {
        Line::parse_from([&["proxy"], flags].concat()).args
    }

    #[test]
    fn only_this_machines_programs_are_served() {
        let args = args(&[]);
        for (method, path, host, expected) in [
            ("GET", "/api/v1/pods", "localhost:8001", true),
            ("GET", "/api/v1/pods", "127.0.0.1", true),
            ("GET", "/api/v1/pods", "[::1]:8001", true),
            ("GET", "/api/v1/pods", "evil.example:8001", false),
            ("GET", "/api/v1/pods", "", false),
            ("POST", "/api/v1/namespaces/a/pods/b/exec", "localhost", false),
            ("GET", "/api/v1/namespaces/a/pods/b/%65xec", "localhost", false),
            ("POST", "/trireme.v1.Resources/OpenStream", "localhost", false),
        ] {
            assert_eq!(args.accepts(method, path, host), expected, "{host} {path}");
        }
    }

    #[test]
    fn pages_of_other_sites_are_refused() {
        const BROWSER: (&str, &str) = ("user-agent", "Mozilla/5.0");
        for (lines, expected) in [
            (&[("origin", "http://library")][..], false),
            (&[BROWSER], false),
            (&[BROWSER, ("sec-fetch-site", "none")], false),
            (&[BROWSER, ("sec-fetch-site", "same-origin")], false),
            (&[BROWSER, ("origin", "http://localhost:8001")], false),
            (&[BROWSER, ("sec-fetch-site", "cross-site")], true),
            (&[BROWSER, ("sec-fetch-site", "same-site")], true),
            (&[BROWSER, ("origin", "http://localhost:8080")], true),
            (&[BROWSER, ("origin", "null")], true),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in lines.iter().chain(&[("host", "localhost:8001")]) {
                headers.insert(*name, HeaderValue::from_static(value));
            }
            assert_eq!(is_from_other_site(&headers), expected, "{lines:?}");
        }
    }

    #[test]
    fn a_prefix_hides_no_path_from_the_filters() {
        let args = args(&["--api-prefix", "/k8s/"]);
        assert!(args.accepts("GET", "/k8s/api/v1/namespaces/a/pods/b", "localhost"));
        assert!(!args.accepts("GET", "/k8s/api/v1/namespaces/a/pods/b/exec", "localhost"));
    }

    #[test]
    fn the_api_can_have_another_path() {
        for (prefix, path, expected) in [
            ("/", "/api/v1", Some("/api/v1")),
            ("/api/", "/api/v1", Some("/api/v1")),
            ("/custom/", "/custom/api/v1", Some("/api/v1")),
            ("/k8s-api", "/k8s-api/version", Some("/version")),
            ("/custom/", "/api/v1", None),
        ] {
            let args = args(&["--api-prefix", prefix]);
            assert_eq!(args.api_path(path).as_deref(), expected, "{prefix} {path}");
        }
    }

    #[test]
    fn only_files_of_the_folder_are_served() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("site")).unwrap();
        std::fs::write(folder.path().join("site/index.html"), "x").unwrap();
        std::fs::write(folder.path().join("secret"), "x").unwrap();
        let status = |name: &str| file_response(&folder.path().join("site"), name).status();
        assert_eq!(status(""), StatusCode::OK);
        assert_eq!(status("index.html"), StatusCode::OK);
        for name in ["../secret", "/etc/passwd", "none"] {
            assert_eq!(status(name), StatusCode::NOT_FOUND, "{name}");
        }
    }
}
