//! A compressed document with its `ETag`.

use std::{
    io::{Read, Write},
    sync::{Arc, Mutex, PoisonError, Weak},
};

use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use sha2::{Digest, Sha256};

use crate::transport::unsent::BodyMemory;

/// A compressed document.
pub(super) struct Stored {
    gzip: Bytes,
    plain_bytes: usize,
    hash: String,
    /// The uncompressed document, while responses hold it. They share it, so that unread ones cannot fill the memory.
    unpacked: Mutex<Weak<Vec<u8>>>,
}

/// An uncompressed document in a response.
struct Unpacked(Arc<Vec<u8>>);

impl AsRef<[u8]> for Unpacked {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Stored {
    /// Compresses a document.
    ///
    /// # Panics
    /// Never, because writing to memory does not fail.
    pub(super) fn new(plain: &[u8]) -> Self {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let written = encoder.write_all(plain).and_then(|()| encoder.finish());
        let mut gzip = written.expect("a vector takes as much as it is given");
        gzip.shrink_to_fit();
        Self {
            gzip: gzip.into(),
            plain_bytes: plain.len(),
            hash: hex::encode_upper(Sha256::digest(plain)),
            unpacked: Mutex::default(),
        }
    }

    /// Returns the document's hash in hexadecimal.
    pub(super) fn hash(&self) -> &str {
        &self.hash
    }

    /// Returns the uncompressed document.
    fn plain(&self) -> Bytes {
        let mut unpacked = self.unpacked.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(plain) = unpacked.upgrade() {
            return Bytes::from_owner(Unpacked(plain));
        }
        let mut plain = Vec::with_capacity(self.plain_bytes);
        GzDecoder::new(&*self.gzip)
            .read_to_end(&mut plain)
            .expect("what was compressed here can be decompressed");
        let plain = Arc::new(plain);
        *unpacked = Arc::downgrade(&plain);
        Bytes::from_owner(Unpacked(plain))
    }

    /// Answers a request: `304` if the client has the document, compressed if the client accepts gzip.
    pub(super) fn answer(&self, request: &HeaderMap, content_type: &'static str, cache: &'static str) -> Response {
        let tag = format!("\"{}\"", self.hash);
        let known = request
            .get_all(header::IF_NONE_MATCH)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split(','))
            .map(|value| value.trim().trim_start_matches("W/"))
            .any(|value| value == tag || value == "*");
        let compressed = takes_gzip(request);
        let mut response = if known {
            StatusCode::NOT_MODIFIED.into_response()
        } else if compressed {
            self.gzip.clone().into_response()
        } else {
            self.plain().into_response()
        };
        response.extensions_mut().insert(BodyMemory::Covered);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        headers.insert(header::VARY, HeaderValue::from_static("Accept, Accept-Encoding"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(cache));
        if let Ok(tag) = HeaderValue::from_str(&tag) {
            headers.insert(header::ETAG, tag);
        }
        if known {
            headers.remove(header::CONTENT_TYPE);
        } else if compressed {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response
    }
}

/// Returns true if the client accepts gzip.
fn takes_gzip(headers: &HeaderMap) -> bool {
    headers
        .get_all(header::ACCEPT_ENCODING)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .any(|clause| {
            let (coding, rest) = clause.split_once(';').unwrap_or((clause, ""));
            let refused = rest
                .trim()
                .strip_prefix("q=")
                .is_some_and(|quality| quality.trim().parse::<f32>().is_ok_and(|quality| quality <= 0.0));
            matches!(coding.trim(), "gzip" | "*") && !refused
        })
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    fn headers(pairs: &[(http::HeaderName, &'static str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (name.clone(), HeaderValue::from_static(value)))
            .collect()
    }

    async fn body(response: Response) -> Bytes {
        response.into_body().collect().await.expect("a body").to_bytes()
    }

    #[test]
    fn responses_share_the_uncompressed_document_until_the_last_ends() {
        let stored = Stored::new(b"text");
        let (first, second) = (stored.plain(), stored.plain());
        assert_eq!(first.as_ptr(), second.as_ptr());
        drop((first, second));
        assert!(stored.unpacked.lock().expect("not poisoned").upgrade().is_none());
    }

    #[tokio::test]
    async fn a_document_is_given_as_the_client_takes_it() {
        let text = "all the same ".repeat(100);
        let stored = Stored::new(text.as_bytes());
        assert!(stored.gzip.len() < text.len() / 10);

        let plain = stored.answer(&HeaderMap::new(), "text/plain", "public");
        assert_eq!(plain.headers()["cache-control"], "public");
        assert_eq!(plain.headers()["content-type"], "text/plain");
        assert!(!plain.headers().contains_key("content-encoding"));
        let tag = plain.headers()["etag"].clone();
        assert_eq!(tag.to_str().expect("text"), format!("\"{}\"", stored.hash()));
        assert_eq!(body(plain).await, text);

        let gzip = stored.answer(
            &headers(&[(header::ACCEPT_ENCODING, "br, gzip;q=0.9")]),
            "text/plain",
            "public",
        );
        assert_eq!(gzip.headers()["content-encoding"], "gzip");
        assert_eq!(body(gzip).await, stored.gzip);
        let refused = stored.answer(
            &headers(&[(header::ACCEPT_ENCODING, "gzip;q=0")]),
            "text/plain",
            "public",
        );
        assert_eq!(body(refused).await, text);

        let mut known = HeaderMap::new();
        known.insert(header::IF_NONE_MATCH, tag.clone());
        let unchanged = stored.answer(&known, "text/plain", "public");
        assert_eq!((unchanged.status().as_u16(), &unchanged.headers()["etag"]), (304, &tag));
        assert!(body(unchanged).await.is_empty());
        let changed = stored.answer(
            &headers(&[(header::IF_NONE_MATCH, "\"other\"")]),
            "text/plain",
            "public",
        );
        assert_eq!(changed.status().as_u16(), 200);
    }
}
