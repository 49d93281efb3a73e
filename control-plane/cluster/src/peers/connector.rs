//! Opens mutual TLS connections to other servers, and verifies which server answers.

use std::sync::Arc;

use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};
use trireme_pki::{CertificateSource, TLS_SERVER_NAME, TlsError, TrustedRoots, client_config_with, server_tls_name};
use trireme_store::{ConnectError, PeerConnector, tune};

use super::{Partition, PartitionedStream};

/// Connects to other servers, for consensus and for API calls.
#[derive(Clone)]
pub struct Connector {
    tls: TlsConnector,
    partition: Arc<Partition>,
}

impl Connector {
    /// Creates a connector that presents the certificate of `source` and trusts only servers of these authorities.
    ///
    /// # Errors
    /// [`TlsError::Setup`].
    pub fn new(source: Arc<CertificateSource>, roots: Arc<TrustedRoots>) -> Result<Self, TlsError> {
        Ok(Self {
            tls: TlsConnector::from(client_config_with(source, roots)?),
            partition: Arc::default(),
        })
    }

    /// Returns the switch that stops its connections. Listeners use the same one.
    pub fn partition(&self) -> Arc<Partition> {
        self.partition.clone()
    }

    /// Returns a channel to server `server_id` at `address` (`host:port`). It connects at its first use, and again
    /// after a failure.
    ///
    /// # Errors
    /// [`ConnectError`] for an invalid address.
    pub fn channel(&self, server_id: u64, address: &str) -> Result<Channel, ConnectError> {
        self.channel_to(server_id, server_tls_name(server_id), address)
    }

    /// Returns a channel to the server whose certificate contains `name`.
    fn channel_to(&self, server_id: u64, name: String, address: &str) -> Result<Channel, ConnectError> {
        let unusable = |reason: String| ConnectError {
            server_id,
            address: address.to_owned(),
            reason,
        };
        let endpoint =
            tune(Endpoint::from_shared(format!("http://{address}")).map_err(|error| unusable(error.to_string()))?);
        let name = ServerName::try_from(name).map_err(|error| unusable(error.to_string()))?;
        let (tls, address) = (self.tls.clone(), address.to_owned());
        let partition = self.partition.clone();
        Ok(
            endpoint.connect_with_connector_lazy(tower::service_fn(move |_: http::Uri| {
                let (tls, name, address) = (tls.clone(), name.clone(), address.clone());
                let partition = partition.clone();
                async move {
                    let stream = TcpStream::connect(&address).await?;
                    stream.set_nodelay(true)?;
                    let stream = PartitionedStream::new(stream, Some(partition));
                    tls.connect(name, stream).await.map(TokioIo::new)
                }
            })),
        )
    }
}

impl PeerConnector for Connector {
    fn connect(&self, server_id: u64, peer_address: &str) -> Result<Channel, ConnectError> {
        self.channel(server_id, peer_address)
    }

    fn connect_to_any(&self, peer_address: &str) -> Result<Channel, ConnectError> {
        self.channel_to(0, TLS_SERVER_NAME.to_owned(), peer_address)
    }
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Connector")
    }
}
