//! Serves the files of the web page, which `build.rs` has compressed. They are the same for everyone, and need no credentials.

use std::{
    collections::BTreeMap,
    io::Read as _,
    sync::{Mutex, PoisonError},
};

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use flate2::read::GzDecoder;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};

use crate::transport::{rest::accepts_gzip, unsent::BodyMemory};

/// Names and compressed contents.
type Files = &'static [(&'static str, &'static [u8])];

static FILES: Files = include!(concat!(env!("OUT_DIR"), "/page_files.rs"));

const NO_PAGE: &str = "This program was built without its web page.\n\
                       Install Node.js and run `./x build`, or install a package of Trireme.\n";

const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; \
                              img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'none'; \
                              frame-ancestors 'none'";

const HEADERS: [(&str, &str); 7] = [
    ("content-security-policy", CONTENT_POLICY),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("vary", "Accept-Encoding"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

pub(super) async fn serve(uri: Uri, headers: HeaderMap) -> Response {
    let mut response = file(FILES, uri.path(), accepts_gzip(&headers));
    response.extensions_mut().insert(BodyMemory::Covered);
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

fn file(files: Files, path: &str, is_gzip: bool) -> Response {
    let name = path.strip_prefix("/ui/").filter(|name| !name.is_empty());
    let name = name.unwrap_or("index.html");
    let Some((_, compressed)) = files.iter().find(|(known, _)| *known == name) else {
        let message = if files.is_empty() {
            NO_PAGE
        } else {
            "There is no such file. The page is at /ui/.\n"
        };
        return (StatusCode::NOT_FOUND, message).into_response();
    };
    // The names of assets change with their content.
    let caching = if name.starts_with("assets/") {
        "public, max-age=31536000, immutable"
    } else {
        "no-cache"
    };
    let headers = [
        (header::CONTENT_TYPE, media_type(name)),
        (header::CACHE_CONTROL, caching),
    ];
    if is_gzip {
        return (headers, [(header::CONTENT_ENCODING, "gzip")], Body::from(*compressed)).into_response();
    }
    match unpacked(compressed) {
        Some(plain) => (headers, Body::from(plain)).into_response(),
        None => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Returns the content of a file. All responses share it, because a stranger can leave thousands of them unread.
fn unpacked(compressed: &'static [u8]) -> Option<Bytes> {
    static UNPACKED: Mutex<BTreeMap<&[u8], Bytes>> = Mutex::new(BTreeMap::new());
    let mut known = UNPACKED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(plain) = known.get(compressed) {
        return Some(plain.clone());
    }
    let mut plain = Vec::new();
    GzDecoder::new(compressed).read_to_end(&mut plain).ok()?;
    let plain = Bytes::from(plain);
    known.insert(compressed, plain.clone());
    Some(plain)
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("txt") => "text/plain; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("png") => "image/png",
        Some("woff2") => "font/woff2",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    /// `a`, compressed.
    const A: &[u8] = &[31, 139, 8, 0, 0, 0, 0, 0, 0, 3, 75, 4, 0, 67, 190, 183, 232, 1, 0, 0, 0];

    async fn body(response: Response) -> Vec<u8> {
        response
            .into_body()
            .collect()
            .await
            .expect("a body")
            .to_bytes()
            .to_vec()
    }

    #[tokio::test]
    async fn files_are_found_by_their_exact_name() {
        const SOME: Files = &[("index.html", A), ("assets/a-1f.js", A)];
        let index = file(SOME, "/ui/", false);
        assert_eq!(index.headers()[header::CACHE_CONTROL], "no-cache");
        assert_eq!(body(index).await, b"a");
        let script = file(SOME, "/ui/assets/a-1f.js", true);
        assert_eq!(script.headers()[header::CONTENT_ENCODING], "gzip");
        assert_eq!(script.headers()[header::CONTENT_TYPE], "text/javascript; charset=utf-8");
        assert_eq!(body(script).await, A);
        assert_eq!(
            file(SOME, "/ui/assets/../index.html", true).status(),
            StatusCode::NOT_FOUND
        );
        assert_eq!(body(file(&[], "/ui/", true)).await, NO_PAGE.as_bytes());
    }

    #[test]
    fn a_file_is_unpacked_once() {
        let (first, second) = (unpacked(A).expect("valid"), unpacked(A).expect("valid"));
        assert_eq!(first.as_ptr(), second.as_ptr());
    }
}
