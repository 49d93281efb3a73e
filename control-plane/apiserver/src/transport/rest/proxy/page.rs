//! Rewrites the links of HTML pages while they pass.

use std::io::Write as _;

use axum::{
    body::{Body, HttpBody as _},
    response::Response,
};
use bytes::Bytes;
use flate2::write::GzDecoder;
use futures::{Stream, stream};
use http::header;
use http_body_util::BodyExt;
use trireme_base::limits::{
    PROXY_COMPRESSED_PIECE_BYTES, PROXY_PAGE_PIECE_BYTES, PROXY_PREFIX_MAX_BYTES, PROXY_TAG_MAX_BYTES,
};

use super::{
    links::{Links, element},
    media_type,
};
use crate::transport::headers::text;

/// Elements whose text can look like tags. It ends only with the element's own end tag.
const TEXT_ELEMENTS: [&str; 5] = ["script", "style", "textarea", "title", "xmp"];

/// Rewrites the links of an answer if it is a page. Compressed pages arrive uncompressed.
pub(super) fn with_links(response: Response, links: Links) -> Response {
    let coding = text(response.headers(), header::CONTENT_ENCODING).to_ascii_lowercase();
    let is_gzip = coding == "gzip";
    let is_readable = is_gzip || matches!(coding.as_str(), "" | "identity");
    let is_page = media_type(response.headers()) == "text/html" && !response.body().is_end_stream();
    if !is_page || !is_readable || links.prefix.len() > PROXY_PREFIX_MAX_BYTES {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.remove(header::CONTENT_ENCODING);
    let page = Page {
        gzip: is_gzip.then(|| GzDecoder::new(Vec::new())),
        plain: Bytes::new(),
        rewriter: Rewriter::new(links),
    };
    Response::from_parts(parts, Body::from_stream(rewritten(body, page)))
}

fn rewritten(body: Body, page: Page) -> impl Stream<Item = Result<Bytes, axum::Error>> {
    stream::unfold(Some((body, Bytes::new(), page)), |state| async move {
        let (mut body, mut unread, mut page) = state?;
        loop {
            while unread.is_empty() && page.plain.is_empty() {
                match body.frame().await {
                    Some(Ok(frame)) => unread = frame.into_data().unwrap_or_default(),
                    Some(Err(error)) => return Some((Err(error), None)),
                    None => {
                        let rest = page.rewriter.tag;
                        return (!rest.is_empty()).then(|| (Ok(rest.into()), None));
                    }
                }
            }
            // One compressed frame can have thousands of pieces.
            tokio::task::yield_now().await;
            match page.next_piece(&mut unread) {
                Ok(output) if output.is_empty() => {}
                Ok(output) => return Some((Ok(output.into()), Some((body, unread, page)))),
                Err(error) => return Some((Err(axum::Error::new(error)), None)),
            }
        }
    })
}

/// A page that arrives in pieces.
struct Page {
    gzip: Option<GzDecoder<Vec<u8>>>,
    /// Unpacked bytes that are not rewritten yet.
    plain: Bytes,
    rewriter: Rewriter,
}

impl Page {
    /// Rewrites a small piece, because unpacking and rewriting both multiply its size.
    fn next_piece(&mut self, unread: &mut Bytes) -> std::io::Result<Vec<u8>> {
        if self.plain.is_empty() {
            self.plain = if let Some(gzip) = &mut self.gzip {
                gzip.write_all(&unread.split_to(unread.len().min(PROXY_COMPRESSED_PIECE_BYTES)))?;
                // Bytes that the decoder holds back come with the next piece.
                gzip.flush()?;
                Bytes::from(std::mem::take(gzip.get_mut()))
            } else {
                std::mem::take(unread)
            };
        }
        let length = self.plain.len().min(PROXY_PAGE_PIECE_BYTES);
        Ok(self.rewriter.feed(&self.plain.split_to(length)))
    }
}

/// Position in a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Text,
    /// After `<`.
    Opening,
    /// In a tag.
    Tag {
        /// Quote around the value of the current attribute.
        quote: Option<u8>,
        /// The last character was `=`, apart from spaces.
        is_value: bool,
    },
    /// After `<!`.
    Declaration,
    /// In a comment, with the number of dashes before this position.
    Comment(usize),
    /// In the text of one of [`TEXT_ELEMENTS`].
    TextOf(&'static str),
    /// Behind a tag that is too long. The rest stays as it is.
    Rest,
}

/// Finds the tags of a page.
struct Rewriter {
    links: Links,
    place: Place,
    /// The current tag, as far as it was received.
    tag: Vec<u8>,
}

impl Rewriter {
    const IN_TAG: Place = Place::Tag {
        quote: None,
        is_value: false,
    };

    fn new(links: Links) -> Self {
        Self {
            links,
            place: Place::Text,
            tag: Vec::new(),
        }
    }

    fn feed(&mut self, piece: &[u8]) -> Vec<u8> {
        let mut output = Vec::with_capacity(piece.len() + self.tag.len());
        for byte in piece {
            self.take(*byte, &mut output);
        }
        if self.tag.len() > PROXY_TAG_MAX_BYTES {
            self.place = Place::Rest;
            output.append(&mut self.tag);
        }
        output
    }

    fn take(&mut self, byte: u8, output: &mut Vec<u8>) {
        match self.place {
            Place::Rest => output.push(byte),
            Place::Text if byte == b'<' => {
                self.tag.push(byte);
                self.place = Place::Opening;
            }
            Place::Text => output.push(byte),
            Place::Opening => {
                if byte == b'<' {
                    output.push(byte);
                    return;
                }
                self.tag.push(byte);
                match byte {
                    b'/' | b'a'..=b'z' | b'A'..=b'Z' => self.place = Self::IN_TAG,
                    b'!' => self.place = Place::Declaration,
                    _ => self.leave(Place::Text, output),
                }
            }
            Place::Declaration => {
                self.tag.push(byte);
                if self.tag == b"<!--" {
                    self.leave(Place::Comment(0), output);
                } else if byte == b'>' {
                    self.leave(Place::Text, output);
                }
            }
            Place::Comment(dashes) => {
                output.push(byte);
                self.place = match byte {
                    b'-' => Place::Comment(dashes + 1),
                    b'>' if dashes >= 2 => Place::Text,
                    _ => Place::Comment(0),
                };
            }
            Place::TextOf(element) => self.take_text(element, byte, output),
            Place::Tag { quote, is_value } => {
                self.tag.push(byte);
                let (quote, is_value) = match (quote, byte) {
                    (None, b'>') => return self.end_tag(output),
                    (None, b'"' | b'\'') if is_value => (Some(byte), false),
                    (Some(open), _) if open == byte => (None, false),
                    (Some(_), _) => (quote, false),
                    (None, _) => (None, byte == b'=' || (is_value && byte.is_ascii_whitespace())),
                };
                self.place = Place::Tag { quote, is_value };
            }
        }
    }

    /// Looks for the end tag of an element with text.
    fn take_text(&mut self, element: &'static str, byte: u8, output: &mut Vec<u8>) {
        let expected = |at: usize| match at {
            0 => Some(b'<'),
            1 => Some(b'/'),
            _ => element.as_bytes().get(at - 2).copied(),
        };
        if expected(self.tag.len()) != Some(byte.to_ascii_lowercase()) {
            output.append(&mut self.tag);
            if byte != b'<' {
                output.push(byte);
                return;
            }
        }
        self.tag.push(byte);
        if self.tag.len() == element.len() + 2 {
            self.place = Self::IN_TAG;
        }
    }

    /// Sends what was received of the tag.
    fn leave(&mut self, place: Place, output: &mut Vec<u8>) {
        output.append(&mut self.tag);
        self.place = place;
    }

    fn end_tag(&mut self, output: &mut Vec<u8>) {
        let mut place = Place::Text;
        // Names of elements and attributes with links are ASCII. Other encodings than UTF-8 stay as they are.
        if let Ok(tag) = std::str::from_utf8(&self.tag) {
            let name = element(tag);
            if let Some(element) = TEXT_ELEMENTS.iter().find(|element| **element == name) {
                place = Place::TextOf(element);
            }
            if let Some(rewritten) = self.links.in_tag(tag).filter(|tag| tag.len() <= PROXY_TAG_MAX_BYTES) {
                self.tag = rewritten.into_bytes();
            }
        }
        self.leave(place, output);
    }
}

#[cfg(test)]
mod tests {
    use flate2::{Compression, write::GzEncoder};

    use super::*;

    const PAGE: &str = r#"<!DOCTYPE html><!-- <a href="/no"> -- > --><a title="a > b" href='/x'>1 < 2 <<b>é</b></a>
        <script src=/s.js>if (a<b) "<a href='/no'>"</SCRIPT ><img src="/i">"#;
    const REWRITTEN: &str = r#"<!DOCTYPE html><!-- <a href="/no"> -- > --><a title="a > b" href='/P/x'>1 < 2 <<b>é</b></a>
        <script src=/P/s.js>if (a<b) "<a href='/no'>"</SCRIPT ><img src="/P/i">"#;

    fn links() -> Links {
        Links {
            prefix: "/P".to_owned(),
            own_hosts: Vec::new(),
        }
    }

    fn response(kind: &str, coding: &str, body: &[u8]) -> Response {
        let pieces: Vec<Result<Bytes, axum::Error>> =
            body.chunks(7).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
        Response::builder()
            .header("content-type", kind)
            .header("content-encoding", coding)
            .body(Body::from_stream(stream::iter(pieces)))
            .expect("a response")
    }

    async fn received(response: Response) -> String {
        let body = with_links(response, links()).into_body().collect().await;
        String::from_utf8(body.expect("a body").to_bytes().to_vec()).expect("text")
    }

    #[tokio::test]
    async fn links_of_pages_are_rewritten_and_nothing_else() {
        let plain = || PAGE.as_bytes().to_vec();
        assert_eq!(
            received(response("text/html; charset=utf-8", "", &plain())).await,
            REWRITTEN
        );
        assert_eq!(received(response("application/json", "", &plain())).await, PAGE);
        assert_eq!(received(response("text/html", "br", &plain())).await, PAGE);
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(PAGE.as_bytes()).expect("compressed");
        let compressed = gzip.finish().expect("compressed");
        assert_eq!(received(response("text/html", "gzip", &compressed)).await, REWRITTEN);
        assert_eq!(received(response("text/html", "", b"<a href=/x")).await, "<a href=/x");
    }

    #[tokio::test]
    async fn a_page_with_many_compressed_links_leaves_in_small_pieces() {
        const LINKS: usize = 20_000;
        let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
        gzip.write_all(&b"<a href=/>".repeat(LINKS)).expect("compressed");
        let compressed = gzip.finish().expect("compressed");
        let page = response("text/html", "gzip", b"").map(|_| Body::from(compressed));
        let mut body = with_links(page, links()).into_body();
        let mut total = 0;
        while let Some(frame) = body.frame().await {
            let length = frame.expect("a frame").into_data().expect("data").len();
            assert!(length <= 2 * PROXY_PAGE_PIECE_BYTES);
            total += length;
        }
        assert_eq!(total, LINKS * "<a href=/P/>".len());
    }

    #[test]
    fn a_tag_without_an_end_does_not_fill_the_memory() {
        let mut rewriter = Rewriter::new(links());
        let (mut sent, mut received) = (b"<a ".to_vec(), rewriter.feed(b"<a "));
        while received.is_empty() {
            assert!(sent.len() <= PROXY_TAG_MAX_BYTES + PROXY_PAGE_PIECE_BYTES);
            sent.extend([b'x'; PROXY_PAGE_PIECE_BYTES]);
            received.extend(rewriter.feed(&[b'x'; PROXY_PAGE_PIECE_BYTES]));
        }
        assert_eq!(sent, received);
        assert_eq!(rewriter.feed(b"><a href=/x>"), b"><a href=/x>");
    }
}
