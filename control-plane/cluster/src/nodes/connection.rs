//! A stream to a port as a connection of bytes.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{BoxStream, Fuse},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::PollSender;
use trireme_base::limits::STREAM_PIECE_MAX_BYTES;
use trireme_proto::v1::{StreamChannel, StreamData, StreamFrame, stream_frame::Frame};

use super::streams::{NodeStream, framed};

/// A connection to a port. Dropping it closes the connection.
pub struct NodeConnection {
    sender: PollSender<StreamFrame>,
    frames: Fuse<BoxStream<'static, Frame>>,
    /// Received bytes that were not read yet.
    unread: Bytes,
}

impl From<NodeStream> for NodeConnection {
    fn from(stream: NodeStream) -> Self {
        Self {
            sender: PollSender::new(stream.sender),
            frames: stream.frames.fuse(),
            unread: Bytes::new(),
        }
    }
}

impl NodeConnection {
    /// Waits until a frame can be sent, and sends the one that `frame` makes.
    fn poll_send(&mut self, context: &mut Context<'_>, frame: impl FnOnce() -> Frame) -> Poll<io::Result<()>> {
        let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
        ready!(self.sender.poll_reserve(context)).map_err(gone)?;
        Poll::Ready(self.sender.send_item(framed(frame())).map_err(gone))
    }
}

impl AsyncRead for NodeConnection {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.unread.is_empty() {
            match ready!(this.frames.poll_next_unpin(context)) {
                Some(Frame::Data(StreamData { data, .. })) => this.unread = data,
                Some(Frame::Outcome(outcome)) if !outcome.error.is_empty() => {
                    return Poll::Ready(Err(io::Error::other(outcome.error)));
                }
                Some(Frame::Outcome(_)) | None => return Poll::Ready(Ok(())),
                Some(_) => {}
            }
        }
        let here = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.unread.split_to(here));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for NodeConnection {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let length = bytes.len().min(STREAM_PIECE_MAX_BYTES);
        let data = || {
            Frame::Data(StreamData {
                channel: StreamChannel::Stdin.into(),
                data: Bytes::copy_from_slice(&bytes[..length]),
            })
        };
        self.get_mut().poll_send(context, data).map_ok(|()| length)
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let end = || Frame::End(StreamChannel::Stdin.into());
        // A peer that has gone needs no end.
        self.get_mut().poll_send(context, end).map(|_| Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        sync::mpsc,
    };
    use trireme_proto::v1::StreamOutcome;

    use super::*;

    fn connection(frames: Vec<Frame>) -> (NodeConnection, mpsc::Receiver<StreamFrame>) {
        let (sender, sent) = mpsc::channel(4);
        let frames = stream::iter(frames).boxed();
        (NodeStream { sender, frames }.into(), sent)
    }

    fn data(text: &'static str) -> Frame {
        Frame::Data(StreamData {
            channel: StreamChannel::Stdin.into(),
            data: text.into(),
        })
    }

    #[tokio::test]
    async fn bytes_travel_in_frames() {
        let end = Frame::Outcome(StreamOutcome::default());
        let (mut connection, mut sent) = connection(vec![data("he"), data(""), data("llo"), end]);
        let mut text = String::new();
        connection.read_to_string(&mut text).await.expect("read");
        assert_eq!(text, "hello");
        assert_eq!(connection.read(&mut [0; 8]).await.expect("still at the end"), 0);
        connection.write_all(b"hi").await.expect("written");
        connection.shutdown().await.expect("ended");
        assert_eq!(sent.recv().await, Some(framed(data("hi"))));
        assert_eq!(sent.recv().await, Some(framed(Frame::End(StreamChannel::Stdin.into()))));
        drop(connection);
        assert_eq!(sent.recv().await, None);
    }

    #[tokio::test]
    async fn a_lost_connection_is_an_error() {
        let lost = StreamOutcome {
            exit_code: 0,
            error: "the node restarts".to_owned(),
        };
        let (mut connection, _sent) = connection(vec![data("a"), Frame::Outcome(lost)]);
        let error = connection.read_to_end(&mut Vec::new()).await.expect_err("lost");
        assert_eq!(error.to_string(), "the node restarts");
    }
}
