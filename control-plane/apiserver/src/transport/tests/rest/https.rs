//! HTTPS servers for tests: webhooks and other programs that the API server calls.

use axum::Router;
use base64::{Engine, engine::general_purpose::STANDARD};

use super::*;

/// A real HTTPS server. It stops with this value.
pub(super) struct HttpsServer {
    pub(super) port: u16,
    /// Certificate, as configurations have it.
    pub(super) ca_bundle: String,
    stop: CancellationToken,
}

impl HttpsServer {
    /// Serves a router as `localhost`, and as the service `hook` of the namespace `default`.
    pub(super) async fn start(router: Router) -> Self {
        Self::start_for(router, None).await
    }

    /// Does the same for clients with a certificate of an authority.
    pub(super) async fn start_for(router: Router, authority_pem: Option<&str>) -> Self {
        let names = ["localhost", "hook.default.svc"].map(str::to_owned);
        let made = rcgen::generate_simple_self_signed(names).expect("a certificate");
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let source = CertificateSource::new(&certificate, &key).expect("a certificate");
        let tls = server_config(source, authority_pem.unwrap_or(&certificate)).expect("TLS");
        let listener = BoundListener::bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
        let (port, stop) = (listener.address().port(), CancellationToken::new());
        trireme_task::spawn(listener.serve(tls, router, AllowedClients::Anyone, stop.clone()));
        Self {
            port,
            ca_bundle: STANDARD.encode(certificate),
            stop,
        }
    }

    /// Returns the address of a path, as configurations have it.
    pub(super) fn client(&self, path: &str) -> Value {
        json!({"url": format!("https://localhost:{}{path}", self.port), "caBundle": self.ca_bundle})
    }
}

impl Drop for HttpsServer {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
