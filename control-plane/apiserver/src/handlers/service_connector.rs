//! Connects to webhooks and aggregated API servers in the cluster. The way leads through the session of a pod's node, as no server is part of the pods' network.

use std::sync::{Arc, Weak};

use tokio::net::TcpStream;
use trireme_base::status::ApiError;
use trireme_cluster::nodes::NodeAccess;
use trireme_kinds::{object::ObjectKey, webhook::DEFAULT_PORT};
use trireme_proto::api::admissionregistration::v1::ServiceReference;
use trireme_registry::{
    Registry,
    webhooks::{ServiceConnector, Transport},
};

use super::proxy::ServiceEndpoint;

/// Connects to services by way of their endpoints.
pub struct EndpointConnector {
    /// The registry owns the connector.
    registry: Weak<Registry>,
    nodes: Arc<dyn NodeAccess>,
}

impl EndpointConnector {
    /// Lets the webhooks of a registry be services of the cluster. Returns the connector for others.
    pub fn install(registry: &Arc<Registry>, nodes: Arc<dyn NodeAccess>) -> Arc<dyn ServiceConnector> {
        let connector = Arc::new(Self {
            registry: Arc::downgrade(registry),
            nodes,
        });
        registry.webhook_client().reach_services_by(connector.clone());
        connector
    }
}

#[async_trait::async_trait]
impl ServiceConnector for EndpointConnector {
    async fn connect(&self, service: &ServiceReference) -> Result<Box<dyn Transport>, ApiError> {
        let registry = self.registry.upgrade();
        let registry = registry.ok_or_else(|| ApiError::unavailable("this server is stopping"))?;
        let key = ObjectKey::new(service.namespace.as_str(), service.name.as_str());
        let port = service.port.unwrap_or(DEFAULT_PORT);
        let transport: Box<dyn Transport> = match ServiceEndpoint::find(&registry, &key, port).await? {
            ServiceEndpoint::Pod(target) => Box::new(target.connect(&*self.nodes, registry.environment()).await?),
            ServiceEndpoint::Address(host, port) => {
                let connected = TcpStream::connect((host.as_str(), port)).await;
                let failed = |error| ApiError::unavailable(format!("dial tcp {host}:{port}: {error}"));
                Box::new(connected.map_err(failed)?)
            }
        };
        Ok(transport)
    }
}
