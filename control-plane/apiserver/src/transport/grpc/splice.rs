//! Connects a caller's gRPC stream to a stream into a pod.

use futures::{StreamExt, stream::BoxStream};
use tonic::{Response, Status, Streaming};
use trireme_auth::PermissionEnd;
use trireme_cluster::nodes::NodeStream;
use trireme_proto::v1::{StreamFrame, stream_frame::Frame};

/// Passes the caller's frames on to the node, and returns those of the node. Either side ends both, and so does `end`.
pub(super) fn splice(
    mut caller: Streaming<StreamFrame>,
    node: NodeStream,
    end: PermissionEnd,
) -> Response<BoxStream<'static, Result<StreamFrame, Status>>> {
    let NodeStream { sender, frames } = node.until(end.clone());
    trireme_task::spawn(async move {
        let pass_on = async {
            while let Ok(Some(frame)) = caller.message().await {
                // Only a first frame names a target. Decoded, it can be many times as large.
                let is_first = matches!(frame.frame, Some(Frame::Target(_) | Frame::Request(_)));
                if is_first || sender.send(frame).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = pass_on => {}
            // A caller that does not read could go on sending.
            _ = end.reached() => {}
            () = sender.closed() => {}
        }
    });
    let frames = frames.map(|frame| Ok(StreamFrame { frame: Some(frame) }));
    Response::new(frames.boxed())
}
