//! Accepts TLS servers that close their connection without `close_notify`, as Go's clients do.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// TLS stream of an HTTP/1 client that ends when its connection ends.
///
/// Some servers, such as Python's `http.server`, end a body in this way. hyper still detects an incomplete body that has a length
/// or chunks.
pub struct LenientClose<S>(pub S);

impl<S: AsyncRead + Unpin> AsyncRead for LenientClose<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(match ready!(Pin::new(&mut self.0).poll_read(context, buffer)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            other => other,
        })
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LenientClose<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use hyper::body::Bytes;
    use tokio::io::AsyncReadExt as _;
    use tokio_util::io::StreamReader;

    use super::*;

    async fn read_until(failure: io::ErrorKind) -> io::Result<String> {
        let parts = [Ok(Bytes::from_static(b"{}")), Err(io::Error::from(failure))];
        let mut stream = LenientClose(StreamReader::new(tokio_stream::iter(parts)));
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        Ok(text)
    }

    #[tokio::test]
    async fn only_a_missing_close_notify_is_an_end() {
        assert_eq!(read_until(io::ErrorKind::UnexpectedEof).await.unwrap(), "{}");
        assert!(read_until(io::ErrorKind::ConnectionReset).await.is_err());
    }
}
