//! Reads the response to a probe or a hook.
//!
//! The body is read although nothing depends on it. A connection that is closed earlier makes the program's next write fail.

use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use trireme_node_base::limits::{PROBE_INTERIM_RESPONSES_MAX, PROBE_QUICK_READS_MAX, PROBE_READ_PAUSE};

/// Length of a response up to the end of its status, such as `HTTP/1.1 200`.
const STATUS_BYTES: usize = 12;
/// Size of a head after which reading stops, in bytes.
const HEAD_MAX_BYTES: usize = 16 * 1024;
/// Size of a body after which reading stops, in bytes. It is that of the kubelet.
const BODY_MAX_BYTES: usize = 10 * 1024;
/// Statuses of responses that have no body (RFC 9112, section 6.3).
const WITHOUT_BODY: [u16; 3] = [101, 204, 304];

/// Bytes of a response, as far as they have arrived.
#[derive(Debug, Default)]
pub(super) struct Response(Vec<u8>);

impl Response {
    /// Reads up to the end of the response, or to a limit.
    ///
    /// # Errors
    /// Fails if the connection breaks before the status has arrived.
    pub(super) async fn read(mut stream: impl AsyncRead + Unpin) -> io::Result<Self> {
        let mut response = Self::default();
        let (mut interim_count, mut read_count) = (0, 0);
        while !response.is_enough() {
            read_count += 1;
            if read_count > PROBE_QUICK_READS_MAX {
                tokio::time::sleep(PROBE_READ_PAUSE).await;
            }
            match stream.read_buf(&mut response.0).await {
                Err(error) if response.status().is_none() => return Err(error),
                Ok(0) | Err(_) => break,
                Ok(_) => {}
            }
            while interim_count < PROBE_INTERIM_RESPONSES_MAX
                && let Some(rest) = response.after_interim()
            {
                response = rest;
                interim_count += 1;
            }
        }
        Ok(response)
    }

    /// Returns the status, or `None` if the response is not HTTP.
    pub(super) fn status(&self) -> Option<u16> {
        let start = std::str::from_utf8(self.0.get(..STATUS_BYTES)?).ok()?;
        start.strip_prefix("HTTP/1.")?.get(2..5)?.parse().ok()
    }

    /// Returns the first value of a header that is not empty.
    pub(super) fn header(&self, wanted: &str) -> Option<&str> {
        let head = self.lines().skip(1).take_while(|line| !is_blank(line));
        head.filter_map(|line| std::str::from_utf8(line).ok()?.split_once(':'))
            .filter(|(name, _)| name.eq_ignore_ascii_case(wanted))
            .map(|(_, value)| value.trim())
            .find(|value| !value.is_empty())
    }

    fn lines(&self) -> impl Iterator<Item = &[u8]> {
        self.0.split_inclusive(|byte| *byte == b'\n')
    }

    /// Returns what follows the head, or `None` while the head is incomplete.
    fn body(&self) -> Option<&[u8]> {
        let mut end = 0;
        self.lines().find_map(|line| {
            end += line.len();
            is_blank(line).then(|| &self.0[end..])
        })
    }

    /// Returns the bytes after a complete interim response, such as `103 Early Hints`.
    fn after_interim(&self) -> Option<Self> {
        self.status().filter(|status| matches!(status, 100 | 102..200))?;
        Some(Self(self.body()?.to_vec()))
    }

    fn is_enough(&self) -> bool {
        let Some(status) = self.status() else {
            return self.0.len() >= STATUS_BYTES;
        };
        let Some(body) = self.body() else {
            return self.0.len() >= HEAD_MAX_BYTES;
        };
        let has_ended = if self.header("transfer-encoding").is_some() {
            body == b"0\r\n\r\n" || body.ends_with(b"\r\n0\r\n\r\n")
        } else {
            let length = self.header("content-length").and_then(|length| length.parse().ok());
            length.is_some_and(|length: usize| body.len() >= length)
        };
        has_ended || WITHOUT_BODY.contains(&status) || body.len() >= BODY_MAX_BYTES
    }
}

/// Servers in shell scripts often end their lines without a carriage return.
fn is_blank(line: &[u8]) -> bool {
    matches!(line, b"\r\n" | b"\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt as _;

    /// Sends text in pieces, and then more text without end. Returns the response that is read.
    async fn read_from(text: &str, piece_bytes: usize) -> Response {
        let (mut server, client) = tokio::io::duplex(piece_bytes);
        let send = async {
            let _ = server.write_all(text.as_bytes()).await;
            while server.write_all(&[b'x'; 1024]).await.is_ok() {}
        };
        tokio::join!(Response::read(client), send).0.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_is_read_to_its_end() {
        for text in [
            "HTTP/1.1 200 OK\r\ncontent-LENGTH: 3\r\n\r\nok\n",
            "HTTP/1.0 500 No\nContent-Length: 0\n\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
            "HTTP/1.1 204 No Content\r\n\r\n",
        ] {
            assert_eq!(String::from_utf8(read_from(text, 1).await.0).unwrap(), text);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn interim_responses_are_skipped() {
        for (count, status) in [
            (PROBE_INTERIM_RESPONSES_MAX, 204),
            (PROBE_INTERIM_RESPONSES_MAX + 1, 103),
        ] {
            let text = "HTTP/1.1 103 Early Hints\r\n\r\n".repeat(count) + "HTTP/1.1 204 No Content\r\n\r\n";
            for piece_bytes in [7, 1024] {
                assert_eq!(read_from(&text, piece_bytes).await.status(), Some(status));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_without_end_is_cut() {
        const PIECE_BYTES: usize = 256;
        for (head, limit) in [
            ("HTTP/1.1 200 OK\r\n\r\n", BODY_MAX_BYTES),
            ("HTTP/1.1 200 OK\r\nX-Long: ", HEAD_MAX_BYTES),
        ] {
            let response = read_from(head, PIECE_BYTES).await;
            assert_eq!(response.status(), Some(200));
            assert!((limit..limit + head.len() + PIECE_BYTES).contains(&response.0.len()));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_response_in_many_pieces_waits() {
        let text = "HTTP/1.1 204 No Content\r\n\r\n";
        for (piece_bytes, is_read) in [(2, true), (1, false)] {
            let read = tokio::time::timeout(PROBE_READ_PAUSE / 2, read_from(text, piece_bytes));
            assert_eq!(read.await.is_ok(), is_read);
        }
    }
}
