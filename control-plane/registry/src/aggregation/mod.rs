//! Sends requests to aggregated API servers.
//!
//! Such a server is a service of the cluster. It learns from headers who the caller is, and believes them because this server
//! presents a certificate that only servers get. The connection leads the same way as those to webhooks.

mod certificate;
mod content;
mod exchange;
mod headers;
mod metrics;
mod resources;

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use axum::body::Body;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::{Bytes, Incoming};
use rustls_pki_types::ServerName;
use tokio_rustls::{TlsConnector, client::TlsStream};
use trireme_base::{
    environment::Environment,
    limits::{AGGREGATED_ANSWER_MAX_BYTES, AGGREGATED_ANSWER_TIMEOUT, AGGREGATED_CONNECT_TIMEOUT},
};
use trireme_kinds::AggregatedApi;
use trireme_openapi::discovery::ExternalVersion;
use trireme_pki::{Authorities, LenientClose, aggregated_client_config, failure_of_tls};
use trireme_proto::api::{admissionregistration::v1::ServiceReference, authentication::v1::UserInfo};

use self::certificate::FrontProxyCertificate;
pub use self::exchange::exchange;
use crate::webhooks::{ServiceConnector, Transport};

/// The aggregated API servers of the cluster.
pub struct AggregatedServers {
    services: Arc<dyn ServiceConnector>,
    certificate: FrontProxyCertificate,
    /// Known API versions of the aggregated servers.
    versions: ArcSwap<Vec<ExternalVersion>>,
}

impl AggregatedServers {
    /// Creates the client of the aggregated servers.
    pub fn new(
        services: Arc<dyn ServiceConnector>,
        authorities: Arc<Authorities>,
        environment: Environment,
    ) -> Arc<Self> {
        Arc::new(Self {
            services,
            certificate: FrontProxyCertificate::new(authorities, environment),
            versions: ArcSwap::default(),
        })
    }

    /// Sends a request of a user, and returns the response once its headers are there.
    ///
    /// # Errors
    /// The reason why there is no response, for users.
    pub async fn send(
        &self,
        api: &AggregatedApi,
        user: &UserInfo,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, String> {
        headers::name_user(request.headers_mut(), user)?;
        let connected = tokio::time::timeout(AGGREGATED_CONNECT_TIMEOUT, self.connect(api)).await;
        let connection = connected.unwrap_or_else(|_| Err("the connection was not open in time".to_owned()))?;
        exchange(LenientClose(connection), request).await
    }

    /// Asks a question to which the server must have the answer at hand. Returns the status code and the body.
    ///
    /// # Errors
    /// The reason why there is no answer, for users.
    pub async fn ask(
        &self,
        api: &AggregatedApi,
        user: &UserInfo,
        method: Method,
        target: &str,
    ) -> Result<(StatusCode, Bytes), String> {
        self.ask_within(AGGREGATED_ANSWER_TIMEOUT, api, user, method, target)
            .await
    }

    async fn ask_within(
        &self,
        timeout: Duration,
        api: &AggregatedApi,
        user: &UserInfo,
        method: Method,
        target: &str,
    ) -> Result<(StatusCode, Bytes), String> {
        let request = Request::builder()
            .method(method)
            .uri(target)
            .header(header::HOST, host_of(api))
            .header(header::ACCEPT, "application/json")
            .header(header::USER_AGENT, concat!("trireme/", env!("CARGO_PKG_VERSION")))
            .body(Body::empty())
            .map_err(|error| error.to_string())?;
        let exchange = async {
            let (parts, body) = self.send(api, user, request).await?.into_parts();
            let body = Limited::new(body, AGGREGATED_ANSWER_MAX_BYTES).collect().await;
            let body = body.map_err(|error| error.to_string())?;
            Ok((parts.status, body.to_bytes()))
        };
        let answered = tokio::time::timeout(timeout, exchange).await;
        answered.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
    }

    async fn connect(&self, api: &AggregatedApi) -> Result<TlsStream<Box<dyn Transport>>, String> {
        let name = ServerName::try_from(host_of(api)).map_err(|error| error.to_string())?;
        let bundle = String::from_utf8_lossy(&api.spec.ca_bundle);
        let is_verified = !api.spec.insecure_skip_tls_verify;
        let tls = aggregated_client_config(&bundle, is_verified, self.certificate.current()?);
        let tls = TlsConnector::from(tls.map_err(|error| error.to_string())?);
        let service = ServiceReference {
            namespace: api.service.namespace.clone(),
            name: api.service.name.clone(),
            port: api.service.port,
            ..ServiceReference::default()
        };
        let connected = self.services.connect(&service).await;
        let connection = connected.map_err(|error| error.message().to_owned())?;
        tls.connect(name, connection)
            .await
            .map_err(|error| failure_of_tls(&error))
    }
}

/// Returns the name that the server's certificate must have.
fn host_of(api: &AggregatedApi) -> String {
    format!("{}.{}.svc", api.service.name, api.service.namespace)
}

pub mod testing {
    //! A cluster without aggregated API servers.

    use trireme_base::{environment::testing::manual, status::ApiError};
    use trireme_pki::CertificateAuthority;

    use super::*;

    struct NoServices;

    #[async_trait::async_trait]
    impl ServiceConnector for NoServices {
        async fn connect(&self, _service: &ServiceReference) -> Result<Box<dyn Transport>, ApiError> {
            Err(ApiError::unavailable("there are no services"))
        }
    }

    /// Returns an instance for tests, which resolves no Service.
    pub fn no_servers() -> Arc<AggregatedServers> {
        let (_, environment) = manual();
        let authority = CertificateAuthority::create("test", environment.timestamp()).expect("an authority");
        let authorities = Authorities::new(&Arc::new(authority), None).expect("authorities");
        AggregatedServers::new(Arc::new(NoServices), authorities, environment)
    }
}
