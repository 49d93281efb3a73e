//! Downloads manifests.

use anyhow::Result;
use http::{Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Limited};

use crate::exit::{Exit, Failure};
use crate::http::{Connector, body};
use crate::limits;

/// Maximum number of redirections that are followed.
const REDIRECTIONS_MAX: usize = 10;

/// Returns true if the name of a manifest is an address on the web.
pub(crate) fn is_url(name: &str) -> bool {
    name.starts_with("https://") || name.starts_with("http://")
}

/// Downloads a manifest.
pub(crate) async fn download(url: &str) -> Result<Vec<u8>> {
    let failed = |reason: String| Failure::new(Exit::Other, format!("cannot download {url}: {reason}"));
    let connector = Connector::to_others()?;
    let mut place = url.to_owned();
    for _ in 0..=REDIRECTIONS_MAX {
        let uri: Uri = place
            .parse()
            .map_err(|_| Failure::usage(format!("{place:?} is not a URL")))?;
        let host = uri
            .host()
            .ok_or_else(|| Failure::usage(format!("{place:?} names no host")))?;
        let is_encrypted = uri.scheme_str() != Some("http");
        let port = uri.port_u16().unwrap_or(if is_encrypted { 443 } else { 80 });
        let mut sender = connector.connect(&format!("{host}:{port}"), is_encrypted).await?;
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        let authority = uri.authority().map_or(host, |authority| authority.as_str());
        let request = Request::get(path)
            .header(header::HOST, authority)
            .header(header::USER_AGENT, concat!("trireme/", env!("CARGO_PKG_VERSION")))
            .header(header::ACCEPT, "*/*")
            .body(body(""))?;
        let response = sender.send_request(request).await?;
        let status = response.status();
        if status.is_redirection() && status != StatusCode::NOT_MODIFIED {
            let next = response
                .headers()
                .get(header::LOCATION)
                .and_then(|next| next.to_str().ok());
            let next = next.ok_or_else(|| failed(format!("{status} without a new address")))?;
            place = follow(&uri, next);
            if is_encrypted && place.starts_with("http://") {
                return Err(failed(format!("it leads to {place}, which is not encrypted")).into());
            }
            continue;
        }
        if !status.is_success() {
            return Err(failed(format!("the server responded {status}")).into());
        }
        let content = Limited::new(response.into_body(), limits::MANIFEST_MAX_BYTES)
            .collect()
            .await;
        let content = content.map_err(|error| failed(error.to_string()))?;
        return Ok(content.to_bytes().to_vec());
    }
    Err(failed(format!("more than {REDIRECTIONS_MAX} redirections")).into())
}

/// Returns the address that a redirection names. It may be relative.
fn follow(from: &Uri, next: &str) -> String {
    if is_url(next) {
        return next.to_owned();
    }
    let scheme = from.scheme_str().unwrap_or("https");
    let authority = from.authority().map_or("", |authority| authority.as_str());
    if let Some(next) = next.strip_prefix("//") {
        return format!("{scheme}://{next}");
    }
    if next.starts_with('/') {
        return format!("{scheme}://{authority}{next}");
    }
    let folder = from.path().rsplit_once('/').map_or("", |(folder, _)| folder);
    format!("{scheme}://{authority}{folder}/{next}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn redirections_may_be_relative() {
        let from = "https://a.example:8443/x/y.yaml".parse().unwrap();
        for (next, expected) in [
            ("https://b.example/z", "https://b.example/z"),
            ("//b.example/z", "https://b.example/z"),
            ("/z", "https://a.example:8443/z"),
            ("z", "https://a.example:8443/x/z"),
        ] {
            assert_eq!(follow(&from, next), expected);
        }
    }

    #[tokio::test]
    async fn a_manifest_is_found_behind_a_redirection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        trireme_task::spawn(async move {
            let responses = [
                "HTTP/1.1 302 Found\r\nLocation: /b\r\nContent-Length: 0\r\n\r\n",
                "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\na: 1",
                "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n",
            ];
            for response in responses {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 1024];
                assert!(stream.read(&mut request).await.unwrap() > 0);
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        let url = format!("http://{address}/a");
        assert_eq!(download(&url).await.unwrap(), b"a: 1");
        let missing = download(&url).await.unwrap_err().to_string();
        assert!(missing.contains("404 Not Found"), "{missing}");
    }
}
