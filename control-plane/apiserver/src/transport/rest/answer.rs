//! Builds responses: pretty-printing, YAML, compression, warnings and errors.

use std::io::Write as _;

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures::{Stream, StreamExt, TryStreamExt, stream, stream::BoxStream};
use http::{HeaderMap, HeaderValue, StatusCode, header, request::Parts};
use prost::Message;
use trireme_base::{
    limits,
    status::{ApiError, Reason},
};
use trireme_proto::api::meta::v1::Status;

use super::{
    envelope,
    negotiate::{Accepted, Format},
    pretty::Pretty,
    query::Query,
    yaml,
};
use crate::transport::headers::text;

/// Fast compression: compressed responses are large, and clients wait for them.
const LEVEL: Compression = Compression::new(1);
/// User agents of tools for people, which receive indented JSON as in Kubernetes.
const AGENTS_OF_PEOPLE: [&str; 3] = ["curl", "Wget", "Mozilla/5.0"];

/// Options of a response, besides its format.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResponseOptions {
    gzip: bool,
    pretty: bool,
}

/// Chunks of a response body.
pub(super) type Pieces = BoxStream<'static, Result<Bytes, ApiError>>;

impl ResponseOptions {
    pub(super) fn of(parts: &Parts, query: &Query) -> Self {
        let agent = text(&parts.headers, header::USER_AGENT);
        let is_person = AGENTS_OF_PEOPLE.iter().any(|name| agent.starts_with(name));
        Self {
            gzip: accepts_gzip(&parts.headers),
            pretty: query.boolean("pretty").unwrap_or(is_person),
        }
    }

    /// Builds a response from a complete body.
    pub(super) fn whole(self, status: StatusCode, format: Format, body: Vec<u8>) -> Result<Response, ApiError> {
        let mut body = match format {
            Format::Json if self.pretty => Pretty::default().feed(&body),
            Format::Json | Format::Protobuf => body,
            Format::Yaml => yaml::write(&body)?.into_bytes(),
        };
        if format == Format::Json {
            body.push(b'\n');
        }
        let is_gzip = self.gzip && body.len() >= limits::GZIP_MIN_BYTES;
        if is_gzip {
            let mut gzip = Gzip::new();
            body = [gzip.feed(&body)?, gzip.finish()?].concat();
        }
        let mut response = (status, Body::from(body)).into_response();
        set_headers(&mut response, format.media_type(), is_gzip);
        Ok(response)
    }

    /// Builds a streamed response. An error before the first chunk is an error response; a later one ends the stream.
    pub(super) async fn in_pieces(self, format: Format, pieces: Pieces) -> Result<Response, ApiError> {
        let mut pieces = if self.pretty && format == Format::Json {
            indented(pieces)
        } else {
            pieces
        };
        let (mut first, mut length) = (Vec::new(), 0);
        let is_all = loop {
            if length >= limits::GZIP_MIN_BYTES {
                break false;
            }
            match pieces.next().await {
                Some(piece) => {
                    let piece = piece?;
                    length += piece.len();
                    first.push(Ok(piece));
                }
                None => break true,
            }
        };
        let is_gzip = self.gzip && length >= limits::GZIP_MIN_BYTES;
        let is_there = is_all && !is_gzip;
        let body = if is_there {
            let whole: Result<Vec<Bytes>, ApiError> = first.into_iter().collect();
            Body::from(whole?.concat())
        } else {
            let all = stream::iter(first).chain(pieces);
            Body::from_stream(if is_gzip { compressed(all).boxed() } else { all.boxed() })
        };
        let mut response = body.into_response();
        set_headers(&mut response, format.media_type(), is_gzip);
        if !is_there {
            trireme_kv::flow_control::close_if_stalled(&mut response);
        }
        Ok(response)
    }
}

/// Builds the response of a watch.
pub(super) fn events(format: Format, pieces: Pieces) -> Response {
    let mut response = Body::from_stream(pieces).into_response();
    let media_type = match format {
        Format::Json | Format::Yaml => Format::Json.media_type(),
        Format::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
    };
    set_headers(&mut response, media_type, false);
    response
}

fn set_headers(response: &mut Response, media_type: &'static str, is_gzip: bool) {
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    if is_gzip {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}

/// Adds a `Warning` header for each warning.
pub(super) fn warn(response: &mut Response, warnings: &[String]) {
    for warning in warnings.iter().take(limits::WARNINGS_MAX) {
        let mut end = warning.len().min(limits::WARNING_MAX_BYTES);
        while !warning.is_char_boundary(end) {
            end -= 1;
        }
        let text: String = warning[..end].chars().filter(|letter| !letter.is_control()).collect();
        let text = text.replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{text}\"").as_bytes()) {
            response.headers_mut().append(header::WARNING, value);
        }
    }
}

/// Encodes a status as JSON or protobuf.
pub(super) fn status_bytes(status: &Status, format: Format) -> Result<Vec<u8>, ApiError> {
    match format {
        Format::Protobuf => Ok(envelope::wrap("v1", "Status", &status.encode_to_vec())),
        Format::Json | Format::Yaml => {
            serde_json::to_vec(status).map_err(|error| ApiError::internal("a status has no JSON").context(error))
        }
    }
}

/// Builds the response for an error.
pub(in crate::transport) fn failure(parts: &Parts, error: &ApiError) -> Response {
    if error.reason() == Reason::InternalError {
        tracing::error!(error = ?error, path = parts.uri.path(), "internal error in a request");
    }
    let format = Accepted::of_failure(&text(&parts.headers, header::ACCEPT));
    let query = Query::parse(parts.uri.query().unwrap_or_default()).unwrap_or_default();
    let code = StatusCode::from_u16(error.http_code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let status = error.to_status();
    let body =
        status_bytes(&status, format).and_then(|body| ResponseOptions::of(parts, &query).whole(code, format, body));
    let mut response = body.unwrap_or_else(|_| code.into_response());
    response.extensions_mut().insert(error.clone());
    if let Some(seconds) = status
        .details
        .map(|details| details.retry_after_seconds)
        .filter(|seconds| *seconds > 0)
    {
        response
            .headers_mut()
            .insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

pub(in crate::transport) fn accepts_gzip(headers: &HeaderMap) -> bool {
    let accepted = text(headers, header::ACCEPT_ENCODING);
    accepted.split(',').any(|clause| {
        let (coding, weight) = clause.split_once(';').unwrap_or((clause, ""));
        let is_refused = weight
            .trim()
            .strip_prefix("q=")
            .is_some_and(|weight| weight.trim().trim_matches(['0', '.']).is_empty());
        coding.trim().eq_ignore_ascii_case("gzip") && !is_refused
    })
}

/// Bytes that are indented at once. Deep nesting multiplies them, and they stay in memory until the client reads.
const INDENTED_BYTES: usize = 16 << 10;

fn indented(pieces: Pieces) -> Pieces {
    let mut pretty = Pretty::default();
    pieces
        .map_ok(|piece| {
            let starts = (0..piece.len()).step_by(INDENTED_BYTES);
            stream::iter(starts.map(move |start| Ok(piece.slice(start..piece.len().min(start + INDENTED_BYTES)))))
        })
        .try_flatten()
        .map_ok(move |piece: Bytes| {
            let mut lines = pretty.feed(&piece);
            // The text ends with its only line break. Remove the space between chunks.
            if piece.ends_with(b"\n") {
                lines.push(b'\n');
            }
            lines.into()
        })
        .boxed()
}

/// Streaming compression.
struct Gzip(GzEncoder<Vec<u8>>);

impl Gzip {
    fn new() -> Self {
        Self(GzEncoder::new(Vec::new(), LEVEL))
    }

    fn feed(&mut self, piece: &[u8]) -> Result<Vec<u8>, ApiError> {
        self.0.write_all(piece).map_err(not_compressed)?;
        Ok(std::mem::take(self.0.get_mut()))
    }

    fn finish(self) -> Result<Vec<u8>, ApiError> {
        self.0.finish().map_err(not_compressed)
    }
}

fn not_compressed(error: std::io::Error) -> ApiError {
    ApiError::internal("an answer could not be compressed").context(error)
}

fn compressed(
    pieces: impl Stream<Item = Result<Bytes, ApiError>> + Send + 'static,
) -> impl Stream<Item = Result<Bytes, ApiError>> + Send {
    let state = Some((pieces.boxed(), Gzip::new()));
    let all = stream::unfold(state, |state| async move {
        let (mut pieces, mut gzip) = state?;
        match pieces.next().await {
            Some(Ok(piece)) => Some((gzip.feed(&piece).map(Bytes::from), Some((pieces, gzip)))),
            Some(Err(error)) => Some((Err(error), None)),
            None => Some((gzip.finish().map(Bytes::from), None)),
        }
    });
    // The encoder can buffer small chunks completely.
    all.filter(|piece| std::future::ready(!matches!(piece, Ok(piece) if piece.is_empty())))
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use http_body_util::BodyExt;

    use super::*;

    fn headers(name: header::HeaderName, value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_static(value))])
    }

    #[test]
    fn who_accepts_gzip() {
        for (value, expected) in [
            ("gzip", true),
            ("deflate, GZIP;q=0.5", true),
            ("gzip;q=0", false),
            ("gzip; q=0.000", false),
            ("deflate", false),
            ("", false),
        ] {
            assert_eq!(
                accepts_gzip(&headers(header::ACCEPT_ENCODING, value)),
                expected,
                "{value}"
            );
        }
    }

    async fn bytes(response: Response) -> Vec<u8> {
        response
            .into_body()
            .collect()
            .await
            .expect("a body")
            .to_bytes()
            .to_vec()
    }

    #[tokio::test]
    async fn what_is_large_is_compressed_and_nothing_else() {
        for (gzip, length, is_compressed) in [
            (true, limits::GZIP_MIN_BYTES - 1, false),
            (true, limits::GZIP_MIN_BYTES, true),
            (false, limits::GZIP_MIN_BYTES, false),
        ] {
            let text: Vec<u8> = (0..length).map(|index| b'a' + (index % 23) as u8).collect();
            let response_options = ResponseOptions { gzip, pretty: false };
            let pieces: Vec<_> = text
                .chunks(1_000)
                .map(|piece| Ok(Bytes::copy_from_slice(piece)))
                .collect();
            let whole = response_options
                .whole(StatusCode::OK, Format::Protobuf, text.clone())
                .expect("an answer");
            let in_pieces = response_options
                .in_pieces(Format::Protobuf, stream::iter(pieces).boxed())
                .await
                .expect("an answer");
            for response in [whole, in_pieces] {
                assert_eq!(response.headers().contains_key(header::CONTENT_ENCODING), is_compressed);
                let mut body = bytes(response).await;
                if is_compressed {
                    let mut plain = Vec::new();
                    flate2::read::GzDecoder::new(body.as_slice())
                        .read_to_end(&mut plain)
                        .expect("gzip");
                    body = plain;
                }
                assert_eq!(body, text);
            }
        }
    }

    #[tokio::test]
    async fn a_failure_before_anything_is_sent_is_told() {
        let response_options = ResponseOptions {
            gzip: true,
            pretty: false,
        };
        let pieces = stream::iter([Ok(Bytes::from_static(b"[")), Err(ApiError::expired("gone"))]);
        let error = response_options
            .in_pieces(Format::Json, pieces.boxed())
            .await
            .expect_err("it failed");
        assert_eq!(error.reason(), Reason::Expired);
    }

    #[test]
    fn warnings_are_quoted_and_bounded() {
        let mut response = Response::new(Body::empty());
        let long = "é".repeat(limits::WARNING_MAX_BYTES);
        let mut warnings = vec!["unknown field \"a\\b\"\n".to_owned(), long];
        warnings.extend(vec!["more".to_owned(); limits::WARNINGS_MAX]);
        warn(&mut response, &warnings);
        let values: Vec<_> = response.headers().get_all(header::WARNING).iter().collect();
        assert_eq!(values.len(), limits::WARNINGS_MAX);
        assert_eq!(values[0], r#"299 - "unknown field \"a\\b\"""#);
        assert!(values[1].len() <= limits::WARNING_MAX_BYTES + 8);
    }
}
