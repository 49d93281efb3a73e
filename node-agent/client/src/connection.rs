//! Connection to any available server. Only this file uses the client library.

use super::identity::IdentityStore;
use std::sync::Arc;
use std::time::Duration;
use trireme_client::join::{Renewed, renew};
use trireme_client::token::{Token, TokenRole};
use trireme_client::{
    Api, Channel, Client, ClientConfig, ClientError, DeleteOptions, Identity, JoinError, JoinParams, Link, Switcher,
    join,
};
use trireme_node_base::limits;
use trireme_proto::api::core::v1::{Event, Pod};
use trireme_proto::v1;
use trireme_proto::v1::node_agent_client::NodeAgentClient;
use trireme_proto::v1::upgrades_client::UpgradesClient;

/// Credentials of the node.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// Client certificate and key.
    pub identity: Identity,
    /// Trusted CA certificates, in PEM.
    pub ca_pem: String,
    /// Server addresses.
    pub servers: Vec<String>,
}

/// Error of a call or stream.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No server could be reached.
    #[error(transparent)]
    Connect(#[from] trireme_client::ConnectError),
    /// The server refused the call, or the connection failed.
    #[error("{} ({:?})", .0.message(), .0.code())]
    Status(#[from] Box<tonic::Status>),
    /// The server ended the stream.
    #[error("the server ended the stream")]
    Ended,
    /// The server sent an invalid message.
    #[error("the server sent an invalid message: {0}")]
    Malformed(String),
    /// The server's state is older than what the agent has already seen.
    #[error("the server is at revision {got}, but the agent has already seen revision {seen}")]
    Behind {
        /// Revision of the server.
        got: i64,
        /// Latest revision seen before.
        seen: i64,
    },
}

impl From<tonic::Status> for CallError {
    fn from(status: tonic::Status) -> Self {
        Self::Status(Box::new(status))
    }
}

/// Client of the cluster, through any available server.
#[derive(Clone, Debug)]
pub struct Cluster {
    client: Client,
    /// Files with the certificate and the servers, if they are stored.
    store: Option<IdentityStore>,
    /// Create the Node object.
    register_node: bool,
    /// Addresses from `--join`.
    join_addresses: Arc<[String]>,
    switcher: Arc<Switcher>,
    /// Ends the session after a renewal. Servers report the expiry of the certificate that it was opened with.
    pub renewed: Arc<tokio::sync::Notify>,
}

impl Cluster {
    /// Creates a client. It connects when first used.
    pub fn new(
        credentials: &Credentials,
        store: Option<IdentityStore>,
        register_node: bool,
    ) -> Result<Self, trireme_client::ConfigError> {
        let mut config = ClientConfig::new(
            credentials.servers.clone(),
            credentials.ca_pem.clone(),
            Some(credentials.identity.clone()),
        );
        // Choose servers at random, to spread many agents.
        config.spread = true;
        config.keepalive_interval = limits::KEEPALIVE_INTERVAL;
        Ok(Self {
            client: Client::new(config)?,
            store,
            register_node,
            join_addresses: Arc::default(),
            switcher: Arc::default(),
            renewed: Arc::default(),
        })
    }

    /// Uses these addresses beside those that the servers announce. Behind a forwarded port, they are the only ones that work.
    pub fn with_join_addresses(mut self, addresses: &[String]) -> Self {
        self.join_addresses = addresses.into();
        self
    }

    /// Lets the agent take the orders of upgrades.
    pub fn with_switcher(self, switcher: Arc<Switcher>) -> Self {
        Self { switcher, ..self }
    }

    /// Returns the handle that switches this process to another binary.
    pub fn switcher(&self) -> &Switcher {
        &self.switcher
    }

    /// Returns the service with programs on one server, with a connection of its own.
    pub async fn upgrades_stub(&self, server: &str) -> Result<UpgradesClient<Channel>, CallError> {
        let timeout = trireme_client::limits::KEEPALIVE_TIMEOUT;
        let channel = self.client.connection().separate(server, timeout).await?;
        Ok(UpgradesClient::new(channel))
    }

    /// Returns the agents' service on the current server.
    pub async fn node_agent(&self) -> Result<(NodeAgentClient<Channel>, Link), CallError> {
        let (stub, link) = self.client.node_agent().await?;
        let stub = stub.max_decoding_message_size(limits::ASSIGNMENTS_MESSAGE_MAX_BYTES);
        Ok((stub, link))
    }

    /// Returns the agents' service on one server, with a connection that closes with the last call.
    pub async fn stream_stub(&self, server: &str) -> Result<NodeAgentClient<Channel>, CallError> {
        let timeout = limits::STREAM_KEEPALIVE_TIMEOUT;
        let channel = self.client.connection().separate(server, timeout).await?;
        Ok(NodeAgentClient::new(channel))
    }

    /// Uses another server for the next call.
    pub fn abandon(&self, link: &Link) {
        self.client.connection().abandon(link);
    }

    /// Stores and uses the list of servers that the cluster sent.
    pub fn set_servers(&self, servers: &[String]) {
        self.client
            .connection()
            .set_endpoints(&all_addresses(servers, &self.join_addresses));
        let stored = self.store.as_ref().map_or(Ok(()), |store| store.save_servers(servers));
        if let Err(error) = stored {
            tracing::warn!(%error, "cannot store the list of servers");
        }
    }

    /// True if the agent creates its Node object.
    pub fn register_node(&self) -> bool {
        self.register_node
    }

    /// Returns the credential files. `None` if the credentials are not stored.
    pub fn store(&self) -> Option<&IdentityStore> {
        self.store.as_ref()
    }

    /// Gets a new certificate with the authorities to trust, stores both and uses them.
    pub(crate) async fn renew(&self) -> Result<(), RenewError> {
        let Renewed { identity, ca_pem } = renew(&self.client).await?;
        if let Some(store) = &self.store {
            store.save_renewed(&identity, &ca_pem)?;
        }
        self.client.connection().set_identity(&identity, &ca_pem)?;
        Ok(())
    }

    /// Follows the certificate authorities that the cluster sent. Returns true if the agent has a new certificate.
    pub async fn follow_authorities(&self, ca_pem: &str) -> Result<bool, RenewError> {
        // Servers of older versions send none.
        if ca_pem.is_empty() || self.client.connection().authorities() == ca_pem {
            return Ok(false);
        }
        self.renew().await.map(|()| true)
    }

    /// Sends a batch of statuses.
    pub async fn report(&self, request: v1::ReportStatusRequest) -> Result<v1::ReportStatusResponse, CallError> {
        let (mut stub, link) = self.node_agent().await?;
        let answer = tokio::time::timeout(limits::STATUS_CALL_TIMEOUT, stub.report_status(request)).await;
        match answer {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => {
                self.abandon_unless_refused(&link, &status);
                Err(status.into())
            }
            Err(_) => {
                self.abandon(&link);
                Err(tonic::Status::deadline_exceeded("no response in time").into())
            }
        }
    }

    /// Asks for a token of a pod's service account.
    pub async fn create_pod_token(
        &self,
        request: v1::CreatePodTokenRequest,
    ) -> Result<v1::CreatePodTokenResponse, CallError> {
        let (mut stub, link) = self.node_agent().await?;
        let answer = tokio::time::timeout(limits::STATUS_CALL_TIMEOUT, stub.create_pod_token(request)).await;
        match answer {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => {
                self.abandon_unless_refused(&link, &status);
                Err(status.into())
            }
            Err(_) => {
                self.abandon(&link);
                Err(tonic::Status::deadline_exceeded("no response in time").into())
            }
        }
    }

    /// Creates an event.
    pub(crate) async fn create_event(&self, event: &Event) -> Result<Event, ClientError> {
        self.events_of(event).create(event).await
    }

    /// Updates an event of this node.
    pub(crate) async fn update_event(&self, event: &Event) -> Result<Event, ClientError> {
        self.events_of(event).update(event).await
    }

    /// Creates a mirror pod.
    pub async fn create_pod(&self, pod: &Pod) -> Result<(), ClientError> {
        let namespace = pod.metadata.as_ref().map_or("", |meta| meta.namespace.as_str());
        Api::<Pod>::namespaced(&self.client, namespace)
            .create(pod)
            .await
            .map(drop)
    }

    /// Deletes a mirror pod at once.
    pub async fn delete_pod(&self, namespace: &str, name: &str, uid: &str) -> Result<(), ClientError> {
        let options = DeleteOptions {
            grace_period_seconds: Some(0),
            uid: uid.to_owned(),
            ..DeleteOptions::default()
        };
        let pods = Api::<Pod>::namespaced(&self.client, namespace);
        pods.delete(name, &options).await.map(drop)
    }

    fn events_of(&self, event: &Event) -> Api<Event> {
        let namespace = event.metadata.as_ref().map_or("", |meta| meta.namespace.as_str());
        Api::namespaced(&self.client, namespace)
    }

    /// Switches to another server after an error, except after a refusal: a server that refuses a request works.
    pub(crate) fn abandon_unless_refused(&self, link: &Link, status: &tonic::Status) {
        let refused = matches!(
            status.code(),
            tonic::Code::InvalidArgument | tonic::Code::PermissionDenied
        );
        if !refused {
            self.abandon(link);
        }
    }
}

/// Error while renewing the certificate.
#[derive(Debug, thiserror::Error)]
pub enum RenewError {
    /// The servers refused, or could not be reached.
    #[error("the servers issued no new certificate")]
    Call(#[from] JoinError),
    /// The new certificate could not be stored.
    #[error("cannot store the new certificate")]
    Store(#[from] std::io::Error),
    /// The new certificate is not usable.
    #[error("cannot use the new certificate")]
    Use(#[from] trireme_client::ConfigError),
}

/// Returns the addresses that the servers announce, and then the other configured ones.
pub fn all_addresses(announced: &[String], configured: &[String]) -> Vec<String> {
    let others = configured.iter().filter(|address| !announced.contains(address));
    announced.iter().chain(others).cloned().collect()
}

/// Joins the cluster with a token. Retries while no server can be reached.
pub async fn join_cluster(
    node: &str,
    installation: &str,
    servers: &[String],
    token: &str,
) -> Result<Credentials, JoinClusterError> {
    let token: Token = token.parse()?;
    let mut attempt = 0;
    loop {
        let params = JoinParams {
            servers: servers.to_vec(),
            token: token.clone(),
            role: TokenRole::Node,
            name: node.to_owned(),
            api_address: String::new(),
            peer_address: String::new(),
            subject_alt_names: Vec::new(),
            installation: installation.to_owned(),
        };
        match join(params).await {
            Ok(joined) => {
                let servers = all_addresses(&joined.servers, servers);
                return Ok(Credentials {
                    identity: joined.identity,
                    ca_pem: joined.ca_pem,
                    servers,
                });
            }
            Err(JoinError::Call(
                error
                @ (ClientError::Connect(_) | ClientError::Unavailable { .. } | ClientError::UnknownOutcome { .. }),
            )) => {
                let delay: Duration = super::reconnect::delay(attempt);
                attempt += 1;
                tracing::info!(%error, delay_ms = delay.as_millis(), "cannot join yet");
                tokio::time::sleep(delay).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Permanent error while joining.
#[derive(Debug, thiserror::Error)]
pub enum JoinClusterError {
    /// The token is invalid.
    #[error("the join token is invalid")]
    Token(#[from] trireme_client::token::TokenError),
    /// The cluster refused.
    #[error("the cluster refused the node")]
    Refused(#[from] JoinError),
}
