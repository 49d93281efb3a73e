//! The address of a webhook, with its TLS configuration and its open connections.

use std::sync::{Arc, Mutex, PoisonError};

use http::{HeaderValue, Request, Uri, header};
use http_body_util::Full;
use hyper::{body::Bytes, client::conn::http1::SendRequest};
use rustls_pki_types::ServerName;
use tokio::{sync::Semaphore, time::Instant};
use tokio_rustls::TlsConnector;
use trireme_base::limits::{WEBHOOK_CALLS_MAX, WEBHOOK_CONNECTION_IDLE_TIMEOUT, WEBHOOK_CONNECTIONS_IDLE_MAX};
use trireme_kinds::webhook::DEFAULT_PORT;
use trireme_pki::webhook_client_config;
use trireme_proto::api::admissionregistration::v1::{ServiceReference, WebhookClientConfig};

/// Place to connect to.
#[derive(Debug)]
pub(super) enum Place {
    /// A port of a service of the cluster.
    Service(ServiceReference),
    /// A host and port outside the cluster.
    Host(String, u16),
}

/// Address of a webhook.
pub(super) struct Target {
    pub(super) place: Place,
    pub(super) tls: TlsConnector,
    pub(super) server_name: ServerName<'static>,
    /// Limits concurrent calls.
    pub(super) seats: Semaphore,
    /// Host and port, as the webhook sees them.
    authority: String,
    path: String,
    idle: Mutex<Vec<Idle>>,
}

/// An open connection without a request.
struct Idle {
    sender: SendRequest<Full<Bytes>>,
    since: Instant,
}

impl Target {
    /// Reads an address.
    ///
    /// # Errors
    /// The reason why it is unusable.
    pub(super) fn new(client: &WebhookClientConfig) -> Result<Arc<Self>, String> {
        let (place, authority, name, path) = match (&client.service, &client.url) {
            (Some(service), _) => {
                let name = format!("{}.{}.svc", service.name, service.namespace);
                let port = service.port.unwrap_or(DEFAULT_PORT);
                let path = service.path.clone().unwrap_or_default();
                (Place::Service(service.clone()), format!("{name}:{port}"), name, path)
            }
            (None, Some(url)) => {
                let uri: Uri = url.parse().map_err(|error| format!("Unparsable URL: {error}"))?;
                let authority = uri.authority().ok_or("the URL has no host")?;
                let host = authority.host().trim_matches(['[', ']']).to_owned();
                let place = Place::Host(host.clone(), authority.port_u16().unwrap_or(443));
                (place, authority.to_string(), host, uri.path().to_owned())
            }
            (None, None) => return Err("webhook configuration must have either service or URL".to_owned()),
        };
        let bundle = String::from_utf8_lossy(&client.ca_bundle);
        let tls =
            webhook_client_config(&bundle).map_err(|error| format!("unable to load root certificates: {error}"))?;
        Ok(Arc::new(Self {
            place,
            tls: TlsConnector::from(tls),
            server_name: ServerName::try_from(name).map_err(|error| error.to_string())?,
            seats: Semaphore::new(WEBHOOK_CALLS_MAX),
            authority,
            path: if path.starts_with('/') {
                path
            } else {
                format!("/{path}")
            },
            idle: Mutex::default(),
        }))
    }

    /// Returns the path of a request, with the time that the webhook has.
    pub(super) fn path(&self, timeout_seconds: u64) -> String {
        format!("{}?timeout={timeout_seconds}s", self.path)
    }

    /// Returns the URL of a path, for errors.
    pub(super) fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.authority)
    }

    /// Builds a request.
    pub(super) fn request(&self, path: &str, body: Bytes) -> Result<Request<Full<Bytes>>, http::Error> {
        let json = HeaderValue::from_static("application/json");
        Request::post(path)
            .header(header::HOST, &self.authority)
            .header(header::CONTENT_TYPE, json.clone())
            .header(header::ACCEPT, json)
            .header(header::USER_AGENT, concat!("trireme/", env!("CARGO_PKG_VERSION")))
            .body(Full::new(body))
    }

    /// Takes an open connection, if there is a fresh one.
    pub(super) fn take_idle(&self) -> Option<SendRequest<Full<Bytes>>> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|idle| idle.sender.is_ready() && idle.since.elapsed() < WEBHOOK_CONNECTION_IDLE_TIMEOUT);
        idle.pop().map(|idle| idle.sender)
    }

    /// Keeps a connection for the next request.
    pub(super) fn keep(&self, sender: SendRequest<Full<Bytes>>) {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() < WEBHOOK_CONNECTIONS_IDLE_MAX {
            idle.push(Idle {
                sender,
                since: Instant::now(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn addresses_are_services_or_urls() {
        for (client, url, name) in [
            (
                json!({"service": {"namespace": "shop", "name": "hook"}}),
                "https://hook.shop.svc:443/?timeout=5s",
                "hook.shop.svc",
            ),
            (
                json!({"service": {"namespace": "shop", "name": "hook", "path": "/pods", "port": 8443}}),
                "https://hook.shop.svc:8443/pods?timeout=5s",
                "hook.shop.svc",
            ),
            (
                json!({"url": "https://example.com/a"}),
                "https://example.com/a?timeout=5s",
                "example.com",
            ),
            (
                json!({"url": "https://[::1]:99"}),
                "https://[::1]:99/?timeout=5s",
                "::1",
            ),
        ] {
            let client: WebhookClientConfig = serde_json::from_value(client).expect("a client");
            let bundle = rcgen::generate_simple_self_signed(["a".to_owned()]).expect("a certificate");
            let client = WebhookClientConfig {
                ca_bundle: bundle.cert.pem().into(),
                ..client
            };
            let target = Target::new(&client).expect("an address");
            assert_eq!(target.url(&target.path(5)), url);
            assert_eq!(target.server_name, ServerName::try_from(name).expect("a name"));
        }
        assert!(Target::new(&WebhookClientConfig::default()).is_err());
    }
}
