//! Documents that a kubelet serves, such as `/healthz`. Clients read them at `nodes/NAME/proxy`, over the agent's own connection.

use crate::session::Health;
use futures::FutureExt as _;
use serde_json::{Value, json};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::watch;
use trireme_node_base::limits;
use trireme_proto::api::core::v1::Node;
use trireme_runtime::{StreamEnds, StreamRun, carry};
use trireme_stats::monitor::Monitor;

/// Largest head of a request, in bytes.
const HEAD_MAX_BYTES: usize = 64 * 1024;
/// Bytes that wait between the answer and the connection.
const BUFFER_BYTES: usize = 64 * 1024;
const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";

/// A document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Document {
    /// Status code of HTTP.
    pub(crate) status: u16,
    /// Media type.
    pub(crate) content_type: &'static str,
    pub(crate) body: Vec<u8>,
}

/// Sources of the documents.
#[derive(Clone, Debug)]
pub(crate) struct Documents {
    /// The node as the agent reports it.
    pub(crate) node: watch::Receiver<Node>,
    pub(crate) health: watch::Receiver<Health>,
    pub(crate) monitor: Monitor,
}

fn text(status: u16, text: impl Into<String>) -> Document {
    Document {
        status,
        content_type: TEXT,
        body: text.into().into_bytes(),
    }
}

fn object(value: &Value) -> Document {
    Document {
        status: 200,
        content_type: JSON,
        body: value.to_string().into_bytes(),
    }
}

impl Documents {
    /// Returns the document at a path.
    pub(crate) async fn get(&self, path: &str) -> Document {
        match path.trim_end_matches('/') {
            "/healthz" | "/healthz/ping" | "/healthz/syncloop" => {
                let health = self.health.borrow();
                if health.ready {
                    text(200, "ok")
                } else {
                    text(500, format!("{}\n", health.message))
                }
            }
            "/configz" => object(&self.configuration()),
            other => match self.monitor.document(other).await {
                Some((content_type, body)) => Document {
                    status: 200,
                    content_type,
                    body,
                },
                None => text(404, format!("this agent has no document {other:?}\n")),
            },
        }
    }

    /// Returns the agent's settings, under the kubelet's names.
    fn configuration(&self) -> Value {
        let node = self.node.borrow();
        let status = node.status.as_ref();
        let pods = status.and_then(|status| status.capacity.get("pods"));
        let pods: Option<i64> = pods.and_then(|pods| pods.to_string().parse().ok());
        json!({"kubeletconfig": {
            "containerLogMaxFiles": limits::LOG_ROTATED_FILES_MAX + 1,
            "containerLogMaxSize": limits::LOG_FILE_MAX_BYTES.to_string(),
            "maxPods": pods,
            "podCIDR": node.spec.as_ref().map_or("", |spec| spec.pod_cidr.as_str()),
        }})
    }

    /// Answers a request on a stream.
    pub(crate) fn serve(self, ends: StreamEnds) -> StreamRun {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        async move {
            let answered = async {
                if let Err(error) = answer(near, &self).await {
                    tracing::debug!(%error, "a request for a document was not answered");
                }
            };
            tokio::join!(answered, carry(far, ends)).1
        }
        .boxed()
    }
}

/// Reads a request, and sends the document that it names.
async fn answer(mut stream: impl AsyncRead + AsyncWrite + Unpin, documents: &Documents) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.windows(4).any(|bytes| bytes == b"\r\n\r\n") {
        if head.len() > HEAD_MAX_BYTES || stream.read_buf(&mut head).await? == 0 {
            return Err(io::Error::other("the request is too long, or broke off"));
        }
    }
    let head = String::from_utf8_lossy(&head);
    let mut words = head.split(' ');
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let path = target.split('?').next().unwrap_or_default();
    let document = match method {
        "GET" | "HEAD" => documents.get(path).await,
        _ => text(405, "documents can only be read\n"),
    };
    let (status, kind, length) = (document.status, document.content_type, document.body.len());
    let head =
        format!("HTTP/1.1 {status} \r\nContent-Type: {kind}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    if method != "HEAD" {
        stream.write_all(&document.body).await?;
    }
    stream.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tokio::sync::mpsc;
    use trireme_node_base::metrics::OperationCounts;
    use trireme_proto::v1::stream_frame::Frame;
    use trireme_proto::v1::{StreamChannel, StreamData};
    use trireme_runtime::fake::FakeRuntime;
    use trireme_stats::Measurement;
    use trireme_stats::measurer::Measurer;

    fn documents(ready: bool) -> Documents {
        let health = Health {
            ready,
            message: "containerd is gone".to_owned(),
        };
        let monitor = Monitor {
            node: "n1".to_owned(),
            runtime: Arc::new(FakeRuntime::default()),
            measurements: watch::channel(Measurement::default()).1,
            files: watch::channel(Arc::default()).1,
            drivers: trireme_volume::plugins::Plugins::open(&trireme_node_base::paths::Layout::new("/absent".into()))
                .volumes,
            nodefs: "/".into(),
            claims: Measurer::default(),
            disks: Measurer::default(),
            operations: OperationCounts::default(),
        };
        Documents {
            node: watch::channel(Node::default()).1,
            health: watch::channel(health).1,
            monitor,
        }
    }

    #[tokio::test]
    async fn documents_are_those_of_a_kubelet() {
        let sound = documents(true);
        assert_eq!(sound.get("/healthz").await, text(200, "ok"));
        assert_eq!(
            documents(false).get("/healthz").await,
            text(500, "containerd is gone\n")
        );
        let configuration: Value = serde_json::from_slice(&sound.get("/configz").await.body).unwrap();
        assert_eq!(configuration["kubeletconfig"]["containerLogMaxFiles"], 5);
        let summary: Value = serde_json::from_slice(&sound.get("/stats/summary").await.body).unwrap();
        assert_eq!(summary["node"]["nodeName"], "n1");
        assert_eq!(sound.get("/metrics/cadvisor").await.status, 200);
        assert_eq!(sound.get("/exec/a/b/c").await.status, 404);
    }

    #[tokio::test]
    async fn a_request_is_answered_on_its_stream() {
        for (request, expected) in [
            ("GET /healthz?x HTTP/1.1\r\nHost: n1\r\n\r\n", "HTTP/1.1 200 \r\n"),
            ("POST /healthz HTTP/1.1\r\n\r\n", "HTTP/1.1 405 \r\n"),
        ] {
            let (sender, input) = mpsc::channel(1);
            let (output, mut received) = mpsc::channel(8);
            let run = documents(true).serve(StreamEnds { input, output });
            let data = StreamData {
                channel: StreamChannel::Stdin.into(),
                data: request.into(),
            };
            sender.send(Frame::Data(data)).await.unwrap();
            assert_eq!(run.await.error, "");
            let mut text = String::new();
            while let Some(Frame::Data(data)) = received.recv().await {
                text.push_str(std::str::from_utf8(&data.data).unwrap());
            }
            assert!(text.starts_with(expected), "{text}");
            assert_eq!(text.ends_with("\r\n\r\nok"), expected.contains("200"), "{text}");
        }
    }
}
