//! Sends a container's log to the server that requested it.
//!
//! Each log has a connection of its own: unread lines fill only that connection, and never hold up the node's heartbeats.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use trireme_node_base::limits::LOG_FRAME_MAX_BYTES;
use trireme_node_base::log_watch::LogWatch;
use trireme_node_base::logs::{LogOptions, LogReader};
use trireme_node_client::connection::Cluster;
use trireme_proto::v1;

/// Maximum number of queued frames.
const FRAME_QUEUE: usize = 4;

/// Running containers: uid, container, attempt.
pub(crate) type RunningContainers = Arc<BTreeSet<(String, String, u32)>>;

/// A requested log.
#[derive(Debug)]
pub(crate) struct LogJob {
    pub(crate) request_id: String,
    /// Address of the server that waits for the log. The agent's other calls can have moved to another one.
    pub(crate) server: String,
    /// The file, or the reason why there is none.
    pub(crate) source: Result<PathBuf, String>,
    pub(crate) options: LogOptions,
    /// Continue with new lines while this run of the container lasts.
    pub(crate) follow: Option<(String, String, u32)>,
    pub(crate) running: watch::Receiver<RunningContainers>,
}

/// Sends a log. Returns when it is complete, when the container has ended, or when the client has gone.
pub(crate) async fn send(cluster: Cluster, job: LogJob) {
    let (frames, queue) = mpsc::channel(FRAME_QUEUE);
    let server = job.server.clone();
    let sending = async {
        let stub = cluster.stream_stub(&server).await;
        let mut stub = stub.map_err(|error| error.to_string())?;
        let outcome = stub.send_logs(ReceiverStream::new(queue)).await;
        outcome.map(drop).map_err(|status| status.message().to_owned())
    };
    tokio::pin!(sending);
    let sent = tokio::select! {
        sent = &mut sending => sent,
        () = read(job, frames) => sending.await,
    };
    if let Err(error) = sent {
        tracing::debug!(error, "a log was not sent completely");
    }
}

async fn read(mut job: LogJob, frames: mpsc::Sender<v1::SendLogsRequest>) {
    let failed = |error: String| v1::SendLogsRequest {
        error,
        ..Default::default()
    };
    let opened = match &job.source {
        Ok(path) => LogReader::open(path, job.options)
            .await
            .map_err(|error| format!("cannot read the log: {error}")),
        Err(error) => Err(error.clone()),
    };
    // The first frame says whether there is a log, so that the server can still refuse the request.
    let first = v1::SendLogsRequest {
        request_id: job.request_id.clone(),
        error: opened.as_ref().err().cloned().unwrap_or_default(),
        announces_end: true,
        ..Default::default()
    };
    if frames.send(first).await.is_err() {
        return;
    }
    let (Ok(mut reader), Ok(path)) = (opened, &job.source) else {
        return;
    };
    let watch = LogWatch::of(path);
    loop {
        // Check this before reading, so that everything written before the container's end is read.
        let goes_on = job
            .follow
            .as_ref()
            .is_some_and(|run| job.running.borrow_and_update().contains(run));
        match reader.next().await {
            Ok(data) if data.is_empty() && !goes_on => {
                let last = v1::SendLogsRequest {
                    end: true,
                    ..Default::default()
                };
                let _ = frames.send(last).await;
                return;
            }
            Ok(data) if data.is_empty() => {
                tokio::select! {
                    () = frames.closed() => return,
                    () = watch.changed() => {}
                }
            }
            Ok(data) => {
                // Servers refuse large frames, and a runtime may write lines of any length.
                for piece in data.chunks(LOG_FRAME_MAX_BYTES) {
                    let frame = v1::SendLogsRequest {
                        data: piece.to_vec().into(),
                        ..Default::default()
                    };
                    if frames.send(frame).await.is_err() {
                        return;
                    }
                }
            }
            Err(error) => {
                let _ = frames.send(failed(format!("cannot read the log: {error}"))).await;
                return;
            }
        }
    }
}
