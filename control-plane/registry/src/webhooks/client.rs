//! Sends requests to webhooks.
//!
//! A call ends at its time limit, whatever it waits for. Redirects are not followed: a webhook could otherwise make a server send
//! requests to places that only the server reaches.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use http::{Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    body::{Bytes, Incoming},
    client::conn::http1::{self, SendRequest},
};
use hyper_util::rt::TokioIo;
use prost::Message;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use trireme_base::{
    limits::{WEBHOOK_RESPONSE_MAX_BYTES, WEBHOOK_TARGETS_MAX, WEBHOOK_TEXT_MAX_BYTES},
    status::ApiError,
};
use trireme_kv::metrics::Page;
use trireme_pki::{LenientClose, failure_of_tls};
use trireme_proto::api::admissionregistration::v1::{ServiceReference, WebhookClientConfig};

use super::{
    metrics::{Call, Conversion, Metrics},
    target::{Place, Target},
};

/// A connection of bytes.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// Connects to services of the cluster.
#[async_trait::async_trait]
pub trait ServiceConnector: Send + Sync {
    /// Connects to a port of a service. It may lead to any of its ready endpoints.
    ///
    /// # Errors
    /// `NotFound`, or `ServiceUnavailable` without a ready endpoint.
    async fn connect(&self, service: &ServiceReference) -> Result<Box<dyn Transport>, ApiError>;
}

/// Calls webhooks.
#[derive(Default)]
pub struct WebhookClient {
    services: OnceLock<Arc<dyn ServiceConnector>>,
    /// Addresses by their configuration, so that a changed CA bundle makes new connections.
    targets: Mutex<BTreeMap<Vec<u8>, Arc<Target>>>,
    metrics: Metrics,
}

impl WebhookClient {
    /// Sets the way to services of the cluster. Only the first call has an effect.
    pub fn reach_services_by(&self, connector: Arc<dyn ServiceConnector>) {
        let _ = self.services.set(connector);
    }

    /// Adds the metrics to a page.
    pub fn collect(&self, page: &mut Page) {
        self.metrics.collect(page);
    }

    /// Counts a call.
    pub fn observe(&self, call: &Call<'_>) {
        self.metrics.observe(call);
    }

    /// Counts a conversion of objects.
    pub(crate) fn observe_conversion(&self, conversion: &Conversion<'_>) {
        self.metrics.observe_conversion(conversion);
    }

    /// Sends `body`, which is JSON, and returns the response. The webhook must accept the same request twice.
    ///
    /// # Errors
    /// The reason why there is no response, for users.
    pub async fn call(
        &self,
        client: &WebhookClientConfig,
        body: Vec<u8>,
        timeout_seconds: u64,
    ) -> Result<Bytes, String> {
        let target = self.target(client)?;
        let path = target.path(timeout_seconds);
        let url = target.url(&path);
        let lost = |why: &str| format!("Post {url:?}: {why}");
        let request = target
            .request(&path, body.into())
            .map_err(|error| lost(&error.to_string()))?;
        let exchange = async {
            let _seat = target.seats.acquire().await;
            let (sender, response) = self.exchange(&target, request).await.map_err(|why| lost(&why))?;
            let answer = read(response).await?;
            target.keep(sender);
            Ok::<_, String>(answer)
        };
        let answered = tokio::time::timeout(Duration::from_secs(timeout_seconds), exchange).await;
        answered.unwrap_or_else(|_| Err(lost("context deadline exceeded")))
    }

    fn target(&self, client: &WebhookClientConfig) -> Result<Arc<Target>, String> {
        let key = client.encode_to_vec();
        let mut targets = self.targets.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = targets.get(&key) {
            return Ok(known.clone());
        }
        let target = Target::new(client)?;
        if targets.len() >= WEBHOOK_TARGETS_MAX {
            // Old configurations are never asked for again.
            targets.retain(|_, target| Arc::strong_count(target) > 1);
        }
        targets.insert(key, target.clone());
        Ok(target)
    }

    /// Sends a request on an open connection, or on a new one if that fails.
    async fn exchange(
        &self,
        target: &Target,
        request: Request<Full<Bytes>>,
    ) -> Result<(SendRequest<Full<Bytes>>, Response<Incoming>), String> {
        if let Some(mut sender) = target.take_idle()
            && let Ok(response) = sender.send_request(request.clone()).await
        {
            return Ok((sender, response));
        }
        let mut sender = self.connect(target).await?;
        let response = sender.send_request(request).await.map_err(|error| with_cause(&error))?;
        Ok((sender, response))
    }

    async fn connect(&self, target: &Target) -> Result<SendRequest<Full<Bytes>>, String> {
        let stream: Box<dyn Transport> = match &target.place {
            Place::Host(host, port) => {
                let stream = TcpStream::connect((host.as_str(), *port)).await;
                Box::new(stream.map_err(|error| match error.kind() {
                    io::ErrorKind::ConnectionRefused => format!("dial tcp {host}:{port}: connect: connection refused"),
                    _ => format!("dial tcp {host}:{port}: {error}"),
                })?)
            }
            Place::Service(service) => {
                let services = self.services.get().ok_or("this server does not reach services")?;
                let connected = services.connect(service).await;
                connected.map_err(|error| error.message().to_owned())?
            }
        };
        let stream = target.tls.connect(target.server_name.clone(), stream).await;
        let stream = stream.map_err(|error: io::Error| failure_of_tls(&error))?;
        let (sender, connection) = http1::handshake(TokioIo::new(LenientClose(stream)))
            .await
            .map_err(|error| with_cause(&error))?;
        // It ends with the sender.
        trireme_task::spawn(connection);
        Ok(sender)
    }
}

impl std::fmt::Debug for WebhookClient {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("WebhookClient")
    }
}

/// Returns the error with its cause, which says what happened on the connection. `EOF` means that it ended, as in Kubernetes.
fn with_cause(error: &hyper::Error) -> String {
    match std::error::Error::source(error) {
        None if error.is_incomplete_message() => "EOF".to_owned(),
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

/// Reads the body of a successful response.
async fn read(response: Response<Incoming>) -> Result<Bytes, String> {
    let (parts, body) = response.into_parts();
    let status = parts.status;
    if status.is_redirection() {
        let location = parts.headers.get(header::LOCATION).map(http::HeaderValue::as_bytes);
        let location = shortened(location.unwrap_or_default());
        return Err(format!("the webhook redirects to {location:?}, which is not followed"));
    }
    let body = Limited::new(body, WEBHOOK_RESPONSE_MAX_BYTES).collect().await;
    let body = body
        .map_err(|error| format!("the response cannot be read: {error}"))?
        .to_bytes();
    if status.is_success() {
        return Ok(body);
    }
    Err(match status.as_u16() {
        404 => "the server could not find the requested resource".to_owned(),
        500.. => format!(
            "an error on the server ({:?}) has prevented the request from succeeding",
            shortened(&body).trim()
        ),
        code => format!(
            "the server responded with the status code {code}: {:?}",
            shortened(&body).trim()
        ),
    })
}

fn shortened(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(WEBHOOK_TEXT_MAX_BYTES)]).into_owned()
}
