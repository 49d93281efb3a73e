//! Fetches container logs from nodes and opens streams into their pods, through the server that the node is connected to
//! (D10).

use std::{future::Future, sync::Arc};

use async_trait::async_trait;
use futures::{StreamExt, stream::BoxStream};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use trireme_auth::{CallerBudgets, Slot};
use trireme_base::{
    limits::{BODY_RETRY, LOG_ANSWER_DEADLINE, NAMESPACE_STREAMS_MAX, STREAM_ANSWER_DEADLINE, STREAM_FRAMES_IN_FLIGHT},
    status::ApiError,
};
use trireme_proto::v1::{FetchLogs, FetchNodeLogsRequest, LogsChunk, StreamRequest, stream_frame::Frame};

use super::{
    sessions::{LogFrame, NodeSessions},
    streams::{NodeStream, framed},
};
use crate::peers::ServerPeers;

/// Reaches the pods of any node of the cluster.
#[async_trait]
pub trait NodeAccess: Send + Sync + 'static {
    /// Returns the log that `fetch` describes. Its `request_id` must be new and unique.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the node is connected to no server; the node's own error if the log cannot be read.
    async fn logs(
        &self,
        node: &str,
        fetch: FetchLogs,
    ) -> Result<BoxStream<'static, Result<LogsChunk, ApiError>>, ApiError>;

    /// Opens a stream into a pod. The `request_id` must be new and unique.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the node is connected to no server; the node's own error if it opens no stream.
    async fn open_stream(&self, request: StreamRequest) -> Result<NodeStream, ApiError>;
}

/// Finds the session of a node on this server or on another.
pub struct NodeTunnel {
    /// Sessions of this server.
    pub sessions: Arc<NodeSessions>,
    /// The other servers.
    pub peers: Arc<ServerPeers>,
    /// Logs and streams that clients of this server have open.
    pub open: OpenStreams,
}

/// Counts logs and streams by the namespace of their pod.
pub struct OpenStreams(CallerBudgets);

impl Default for OpenStreams {
    fn default() -> Self {
        Self(CallerBudgets::new(NAMESPACE_STREAMS_MAX, None))
    }
}

impl OpenStreams {
    /// Counts a new stream. A stream to the node itself has the empty namespace.
    fn admit(&self, namespace: &str) -> Result<Slot, ApiError> {
        self.0.of(namespace).slot().ok_or_else(|| {
            let message = format!(
                "too many requests: {NAMESPACE_STREAMS_MAX} logs and streams are open in the namespace {namespace:?}; close some"
            );
            ApiError::too_many_requests(message, BODY_RETRY)
        })
    }
}

/// Keeps `slot` until the stream is dropped.
pub fn holding<T: 'static>(slot: Slot, stream: BoxStream<'static, T>) -> BoxStream<'static, T> {
    stream
        .map(move |item| {
            let _slot = &slot;
            item
        })
        .boxed()
}

impl NodeTunnel {
    /// Returns a log of a node that is connected to this server, else `None`.
    pub fn local_logs(&self, node: &str, fetch: FetchLogs) -> Option<BoxStream<'static, Result<LogsChunk, ApiError>>> {
        let frames = self.sessions.fetch_logs(node, fetch)?;
        Some(chunks(node.to_owned(), frames))
    }

    async fn remote_logs(
        &self,
        node: &str,
        fetch: &FetchLogs,
    ) -> Result<Option<BoxStream<'static, Result<LogsChunk, ApiError>>>, ApiError> {
        for server in self.peers.others() {
            // A log that its user does not read must not hold up other calls between servers.
            let mut client = self.peers.separate_client(&server)?;
            let request = FetchNodeLogsRequest {
                node: node.to_owned(),
                fetch: Some(fetch.clone()),
            };
            match within_deadline(client.fetch_node_logs(request)).await {
                Some(Ok(response)) => {
                    let stream = response.into_inner().map(move |chunk| {
                        // The connection closes with its client.
                        let _connection = &client;
                        chunk.map_err(|status| of_other_server(&status))
                    });
                    return Ok(Some(stream.boxed()));
                }
                Some(Err(status)) if status.code() == Code::NotFound => {}
                Some(Err(status)) => {
                    tracing::debug!(server = server.name, %status, "cannot request a node's log from a server");
                }
                None => {}
            }
        }
        Ok(None)
    }

    /// Opens a stream into a pod of a node that is connected to this server, else returns `None`.
    ///
    /// # Errors
    /// The node's own error if it opens no stream.
    pub async fn open_local_stream(&self, request: StreamRequest) -> Result<Option<NodeStream>, ApiError> {
        let node = request.node.clone();
        let Some((sender, answer)) = self.sessions.open_stream(request) else {
            return Ok(None);
        };
        match timeout(STREAM_ANSWER_DEADLINE, answer).await {
            Ok(Ok(Ok(frames))) => Ok(Some(NodeStream::new(&node, sender, frames))),
            Ok(Ok(Err(why))) => Err(ApiError::bad_request(why)),
            Ok(Err(_)) | Err(_) => Err(ApiError::unavailable(format!(
                "node {node:?} did not answer within {} s",
                STREAM_ANSWER_DEADLINE.as_secs()
            ))),
        }
    }

    async fn open_remote_stream(&self, request: &StreamRequest) -> Result<Option<NodeStream>, ApiError> {
        for server in self.peers.others() {
            let mut client = self.peers.separate_client(&server)?;
            let (sender, frames) = mpsc::channel(STREAM_FRAMES_IN_FLIGHT);
            // The channel is empty, so this does not block.
            let _ = sender.send(framed(Frame::Request(request.clone()))).await;
            let opened = client.open_node_stream(ReceiverStream::new(frames));
            let opened = timeout(STREAM_ANSWER_DEADLINE, opened).await;
            match opened {
                Ok(Ok(response)) => {
                    let frames = response.into_inner().map(move |frame| {
                        // The connection closes with its client.
                        let _connection = &client;
                        frame
                    });
                    return Ok(Some(NodeStream::new(&request.node, sender, frames.boxed())));
                }
                Ok(Err(status)) if status.code() == Code::NotFound => {}
                Ok(Err(status)) if status.code() == Code::InvalidArgument => return Err(of_other_server(&status)),
                Ok(Err(status)) => {
                    tracing::debug!(server = server.name, %status, "cannot open a stream to a node through a server");
                }
                Err(_) => {}
            }
        }
        Ok(None)
    }
}

fn not_connected(node: &str) -> ApiError {
    ApiError::unavailable(format!("node {node:?} is not connected to any server at present"))
}

#[async_trait]
impl NodeAccess for NodeTunnel {
    async fn logs(
        &self,
        node: &str,
        fetch: FetchLogs,
    ) -> Result<BoxStream<'static, Result<LogsChunk, ApiError>>, ApiError> {
        let namespace = fetch.logs.as_ref().map_or("", |logs| logs.namespace.as_str());
        let slot = self.open.admit(namespace)?;
        if let Some(stream) = self.local_logs(node, fetch.clone()) {
            return Ok(holding(slot, stream));
        }
        match self.remote_logs(node, &fetch).await? {
            Some(stream) => Ok(holding(slot, stream)),
            None => Err(not_connected(node)),
        }
    }

    async fn open_stream(&self, request: StreamRequest) -> Result<NodeStream, ApiError> {
        let namespace = request.target.as_ref().map_or("", |target| target.namespace.as_str());
        let slot = self.open.admit(namespace)?;
        let mut opened = self.open_local_stream(request.clone()).await?;
        if opened.is_none() {
            opened = self.open_remote_stream(&request).await?;
        }
        let NodeStream { sender, frames } = opened.ok_or_else(|| not_connected(&request.node))?;
        let frames = holding(slot, frames);
        Ok(NodeStream { sender, frames })
    }
}

/// Converts an error of another server, or of a node that is connected to it.
fn of_other_server(status: &tonic::Status) -> ApiError {
    match status.code() {
        Code::InvalidArgument => ApiError::bad_request(status.message()),
        _ => ApiError::unavailable(status.message()),
    }
}

async fn within_deadline<T>(call: impl Future<Output = T>) -> Option<T> {
    timeout(LOG_ANSWER_DEADLINE, call).await.ok()
}

/// Forwards chunks. The first must arrive within a deadline. Later ones may take any time, because a log can be quiet.
fn chunks(node: String, mut frames: mpsc::Receiver<LogFrame>) -> BoxStream<'static, Result<LogsChunk, ApiError>> {
    let (sender, receiver) = mpsc::channel(1);
    trireme_task::spawn(async move {
        let mut next = within_deadline(frames.recv()).await.unwrap_or_else(|| {
            Some(Err(ApiError::bad_request(format!(
                "node {node:?} did not answer within {} s",
                LOG_ANSWER_DEADLINE.as_secs()
            ))))
        });
        while let Some(frame) = next {
            let failed = frame.is_err();
            let chunk = frame.map(|data| LogsChunk { data });
            if sender.send(chunk).await.is_err() || failed {
                return;
            }
            next = tokio::select! {
                frame = frames.recv() => frame,
                () = sender.closed() => return,
            };
        }
    });
    ReceiverStream::new(receiver).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_counts_for_its_namespace_until_it_is_dropped() {
        let open = OpenStreams::default();
        let begin = |_| {
            holding(
                open.admit("shop").expect("there is room"),
                futures::stream::pending::<()>().boxed(),
            )
        };
        let mut streams: Vec<_> = (0..NAMESPACE_STREAMS_MAX).map(begin).collect();
        assert!(open.admit("shop").is_err());
        // Some of these namespaces share a counter.
        assert!((0..100).any(|number| open.admit(&format!("bank{number}")).is_ok()));
        drop(streams.pop());
        assert!(open.admit("shop").is_ok());
    }
}
