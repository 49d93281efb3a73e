//! The server's end of a stream into a pod.

use futures::{StreamExt, stream, stream::BoxStream};
use tokio::sync::mpsc;
use tonic::Status;
use trireme_auth::PermissionEnd;
use trireme_proto::v1::{StreamData, StreamFrame, StreamOutcome, stream_frame::Frame};

/// A stream into a pod: a command, an attached container, or a connection to a port. Dropping it ends the command or the
/// connection.
pub struct NodeStream {
    /// Frames to the node.
    pub sender: mpsc::Sender<StreamFrame>,
    /// Frames from the node. The last one is always the outcome.
    pub frames: BoxStream<'static, Frame>,
}

impl NodeStream {
    /// Creates a stream from both directions of a call. If the call breaks off, the outcome says so.
    #[must_use]
    pub fn new(
        node: &str,
        sender: mpsc::Sender<StreamFrame>,
        frames: BoxStream<'static, Result<StreamFrame, Status>>,
    ) -> Self {
        let node = node.to_owned();
        let frames = stream::unfold(Some(frames), move |frames| {
            let node = node.clone();
            async move {
                let mut frames = frames?;
                let frame = match frames.next().await {
                    Some(Ok(StreamFrame { frame: Some(frame) })) => frame,
                    // A newer agent may send unknown frames. An empty one does no harm.
                    Some(Ok(StreamFrame { frame: None })) => Frame::Data(StreamData::default()),
                    Some(Err(status)) => lost(&node, status.message()),
                    None => lost(&node, "the node ended the stream"),
                };
                let is_last = matches!(frame, Frame::Outcome(_));
                Some((frame, (!is_last).then_some(frames)))
            }
        });
        Self {
            sender,
            frames: frames.boxed(),
        }
    }

    /// Returns the same stream, whose outcome says so if the caller's permission ends first.
    #[must_use]
    pub fn until(self, end: PermissionEnd) -> Self {
        let frames = end.limit(self.frames, |error| {
            Frame::Outcome(StreamOutcome {
                exit_code: 0,
                error: error.message().to_owned(),
            })
        });
        Self {
            sender: self.sender,
            frames,
        }
    }
}

/// Wraps a frame for a call.
#[must_use]
pub(super) fn framed(frame: Frame) -> StreamFrame {
    StreamFrame { frame: Some(frame) }
}

fn lost(node: &str, why: &str) -> Frame {
    Frame::Outcome(StreamOutcome {
        exit_code: 0,
        error: format!("the connection to node {node:?} was lost: {why}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(text: &'static str) -> Frame {
        Frame::Data(StreamData {
            channel: 1,
            data: text.into(),
        })
    }

    fn outcome(exit_code: i32) -> Frame {
        Frame::Outcome(StreamOutcome {
            exit_code,
            error: String::new(),
        })
    }

    async fn received(frames: Vec<Result<StreamFrame, Status>>) -> Vec<Frame> {
        let (sender, _) = mpsc::channel(1);
        NodeStream::new("n1", sender, stream::iter(frames).boxed())
            .frames
            .collect()
            .await
    }

    #[tokio::test]
    async fn a_stream_always_ends_with_an_outcome() {
        let whole = vec![Ok(framed(data("a"))), Ok(framed(outcome(3))), Ok(framed(data("b")))];
        assert_eq!(received(whole).await, [data("a"), outcome(3)]);
        for (end, why) in [
            (Some(Err(Status::unavailable("it restarts"))), "it restarts"),
            (None, "ended the stream"),
        ] {
            let frames = std::iter::once(Ok(framed(data("a")))).chain(end).collect();
            let received = received(frames).await;
            let [first, Frame::Outcome(last)] = received.as_slice() else {
                panic!("{received:?}");
            };
            assert_eq!(*first, data("a"));
            assert!(last.error.contains("n1") && last.error.contains(why), "{last:?}");
        }
    }
}
