//! Opens a stream into a pod for the server that requested it.
//!
//! Each stream has a connection of its own: unread data fills only that connection, and never holds up the
//! node's heartbeats and assignments.

use super::image_stream::ImageService;
use crate::documents::Documents;
use crate::prober;
use futures::{FutureExt as _, StreamExt as _};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use trireme_node_base::limits;
use trireme_node_client::connection::{CallError, Cluster};
use trireme_proto::v1::{ImageAction, StreamAnswer, StreamFrame};
use trireme_runtime::{Frame, Runtime, StreamEnds, StreamRun, StreamTo, carry};

/// A requested stream.
#[derive(Debug)]
pub(crate) struct StreamJob {
    pub(crate) request_id: String,
    /// Address of the server that waits for the stream.
    pub(crate) server: String,
    /// The target, or the reason why there is none.
    pub(crate) target: Result<StreamSource, String>,
}

/// Target of a stream.
#[derive(Debug)]
pub(crate) enum StreamSource {
    /// A container, or a port in a pod's network.
    Runtime(StreamTo),
    /// The node's images.
    Images(ImageService, ImageAction),
    /// A port at a pod's address.
    Address {
        address: SocketAddr,
        /// Speak TLS.
        tls: bool,
    },
    /// The agent's own documents.
    Documents(Documents),
}

impl StreamSource {
    async fn open(self, runtime: &dyn Runtime, ends: StreamEnds) -> Result<StreamRun, String> {
        match self {
            Self::Runtime(target) => {
                let opened = runtime.open_stream(&target, ends).await;
                opened.map_err(|error| error.one_line())
            }
            Self::Address { address, tls } => {
                let connecting = tokio::time::timeout(limits::STREAM_OPEN_TIMEOUT, connect(address, tls, ends));
                let late = |_| format!("dial tcp {address}: no response in time");
                connecting.await.map_err(late)?
            }
            Self::Documents(documents) => Ok(documents.serve(ends)),
            Self::Images(service, action) => Ok(service.serve(action, ends).boxed()),
        }
    }
}

async fn connect(address: SocketAddr, tls: bool, ends: StreamEnds) -> Result<StreamRun, String> {
    let host = address.ip().to_string();
    let connection = prober::connect(&host, address.port()).await?;
    if !tls {
        return Ok(carry(connection, ends));
    }
    let secured = prober::tls::connect(&host, connection).await;
    secured
        .map(|connection| carry(connection, ends))
        .map_err(|error| format!("TLS with {address}: {error}"))
}

fn framed(frame: Frame) -> StreamFrame {
    StreamFrame { frame: Some(frame) }
}

/// Serves a stream until it has ended, or until the user has gone.
pub(crate) async fn serve(cluster: Cluster, runtime: Arc<dyn Runtime>, job: StreamJob) {
    if let Err(error) = try_serve(&cluster, runtime.as_ref(), job).await {
        // The server has told the user.
        tracing::debug!(
            error = trireme_node_base::message::error_chain(&error),
            "a stream into a pod was not opened"
        );
    }
}

async fn try_serve(cluster: &Cluster, runtime: &dyn Runtime, job: StreamJob) -> Result<(), CallError> {
    let (to_runtime, input) = mpsc::channel(limits::STREAM_FRAMES_WAITING_MAX);
    let (to_server, output) = mpsc::channel(limits::STREAM_FRAMES_WAITING_MAX);
    let opened = match job.target {
        Ok(target) => {
            let ends = StreamEnds {
                input,
                output: to_server.clone(),
            };
            target.open(runtime, ends).await
        }
        Err(error) => Err(error),
    };
    let answer = StreamAnswer {
        request_id: job.request_id,
        error: opened.as_ref().err().cloned().unwrap_or_default(),
    };
    let first = futures::stream::iter([Frame::Answer(answer)]);
    let frames = first.chain(ReceiverStream::new(output)).map(framed);
    let mut stub = cluster.stream_stub(&job.server).await?;
    let mut incoming = stub.serve_stream(frames).await?.into_inner();
    let Ok(run) = opened else { return Ok(()) };
    let from_server = async {
        // After the runtime has ended the stream, its input is read and dropped until the server has received everything.
        while let Ok(Some(StreamFrame { frame })) = incoming.message().await {
            if let Some(frame) = frame {
                let _ = to_runtime.send(frame).await;
            }
        }
    };
    tokio::pin!(from_server);
    let outcome = tokio::select! {
        outcome = run => outcome,
        // The user has gone. Dropping the stream ends the command or the connection.
        () = &mut from_server => return Ok(()),
    };
    tokio::select! {
        sent = to_server.send(Frame::Outcome(outcome)) => if sent.is_err() {
            return Ok(());
        },
        () = &mut from_server => return Ok(()),
    }
    drop(to_server);
    from_server.await;
    Ok(())
}
