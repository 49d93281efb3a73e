//! Calls to the API ports of the other servers.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use futures::future::join_all;
use tonic::{Request, Status, service::interceptor::InterceptedService, transport::Channel};
use trireme_base::{
    limits::{SERVER_STATUS_TIMEOUT, USAGE_FORWARD_TIMEOUT},
    status::ApiError,
};
use trireme_kv::request_id;
use trireme_proto::v1::{
    ForwardHeartbeatsRequest, ForwardUsageRequest, NodeUsageReport, ReadAuditRequest, ReadAuditResponse,
    ReadUsageRequest, ServerStatusRequest, ServerStatusResponse, keys_client::KeysClient,
    server_internal_client::ServerInternalClient, upgrades_client::UpgradesClient,
};
use trireme_store::{Member, Store};

use super::Connector;

/// Reads status and audit records of other servers.
#[async_trait::async_trait]
pub trait StatusSource: Send + Sync + 'static {
    /// Returns the status that a server reports.
    ///
    /// # Errors
    /// The reason why the server does not answer.
    async fn status_of(&self, member: &Member, request: ServerStatusRequest) -> Result<ServerStatusResponse, ApiError>;

    /// Returns the newest audit records of a server.
    ///
    /// # Errors
    /// The reason why the server does not answer.
    async fn audit_of(&self, member: &Member, request: &ReadAuditRequest) -> Result<ReadAuditResponse, ApiError>;
}

/// Client of another server. Its calls name the request that they are made for.
pub(super) type InternalClient =
    ServerInternalClient<InterceptedService<Channel, fn(Request<()>) -> Result<Request<()>, Status>>>;

/// Calls the API ports of the other servers.
pub struct ServerPeers {
    store: Arc<Store>,
    connector: Arc<Connector>,
    channels: Mutex<BTreeMap<(u64, String), Channel>>,
}

impl ServerPeers {
    /// Creates the caller for the members that `store` knows.
    pub fn new(store: Arc<Store>, connector: Arc<Connector>) -> Self {
        Self {
            store,
            connector,
            channels: Mutex::default(),
        }
    }

    /// Returns true if this server leads.
    pub(crate) fn leads(&self) -> bool {
        self.store
            .leader()
            .is_some_and(|leader| leader.id == self.store.server_id())
    }

    /// Returns the id of the leader, if there is one.
    pub fn leader_id(&self) -> Option<u64> {
        self.store.leader().map(|leader| leader.id)
    }

    /// Makes another voter the leader.
    ///
    /// # Errors
    /// The reason why it has not become the leader.
    pub async fn hand_over(&self, successor: u64) -> Result<(), ApiError> {
        Ok(self.store.transfer_leadership(successor).await?)
    }

    /// Returns a client of the leader.
    fn leader_client(&self) -> Result<InternalClient, ApiError> {
        let leader = self.store.leader();
        self.client(&leader.ok_or_else(|| ApiError::unavailable("there is no leader at present"))?)
    }

    /// Returns all servers except this one.
    pub fn others(&self) -> Vec<Member> {
        let own = self.store.server_id();
        self.store
            .members()
            .into_iter()
            .filter(|member| member.id != own)
            .collect()
    }

    /// Asks the other servers for their status.
    pub async fn call_others(&self) -> Vec<(Member, Option<ServerStatusResponse>)> {
        let ask = |member: Member| async move {
            let asked = self.status_of(&member, ServerStatusRequest::default());
            let status = tokio::time::timeout(SERVER_STATUS_TIMEOUT, asked).await;
            (member, status.ok().and_then(Result::ok))
        };
        join_all(self.others().into_iter().map(ask)).await
    }

    /// The address of this server's API, as the others know it.
    pub fn own_address(&self) -> Option<String> {
        let own = self.store.server_id();
        let member = self.store.members().into_iter().find(|member| member.id == own);
        member.map(|member| member.api_address)
    }

    /// Returns a client of one server. Its connection is reused.
    ///
    /// # Errors
    /// `InternalError` if the server's address is invalid.
    pub fn client(&self, member: &Member) -> Result<InternalClient, ApiError> {
        let channel = self.shared_channel(member)?;
        Ok(ServerInternalClient::with_interceptor(channel, name_request as _))
    }

    /// Like [`client`](Self::client), for the calls about upgrades.
    pub(crate) fn upgrades_client(&self, member: &Member) -> Result<UpgradesClient<Channel>, ApiError> {
        self.shared_channel(member).map(UpgradesClient::new)
    }

    /// Like [`separate_client`](Self::separate_client), for the transfer of a program.
    pub(crate) fn separate_upgrades_client(&self, member: &Member) -> Result<UpgradesClient<Channel>, ApiError> {
        self.connect(member).map(UpgradesClient::new)
    }

    /// Returns a client for calls about keys.
    pub fn keys_client(&self, member: &Member) -> Result<KeysClient<Channel>, ApiError> {
        Ok(KeysClient::new(self.shared_channel(member)?))
    }

    fn shared_channel(&self, member: &Member) -> Result<Channel, ApiError> {
        let key = (member.id, member.api_address.clone());
        let mut channels = self
            .channels
            .lock()
            .expect("no code panics while it holds the channels");
        let channel = match channels.get(&key) {
            Some(channel) => channel.clone(),
            None => {
                let channel = self.connect(member)?;
                channels.insert(key, channel.clone());
                channel
            }
        };
        Ok(channel)
    }

    /// Returns a client of one server with a connection of its own, which closes with the client. A stream whose reader is
    /// slow then does not hold up other calls.
    ///
    /// # Errors
    /// `InternalError` if the server's address is invalid.
    pub(crate) fn separate_client(&self, member: &Member) -> Result<InternalClient, ApiError> {
        let channel = self.connect(member)?;
        Ok(ServerInternalClient::with_interceptor(channel, name_request as _))
    }

    fn connect(&self, member: &Member) -> Result<Channel, ApiError> {
        self.connector
            .channel(member.id, &member.api_address)
            .map_err(|error| ApiError::internal(format!("server {}: {error}", member.name)))
    }

    /// Forwards heartbeats to the leader. If this server leads, it has stored them already, and only checks
    /// that it is not cut off.
    ///
    /// # Errors
    /// `ServiceUnavailable` if there is no leader, or if it does not answer.
    pub(crate) async fn forward_heartbeats(&self, request: ForwardHeartbeatsRequest) -> Result<(), ApiError> {
        if self.leads() {
            return match self.store.reaches_majority() {
                true => Ok(()),
                false => Err(ApiError::unavailable("this server has lost contact with the majority")),
            };
        }
        match self.leader_client()?.forward_heartbeats(request).await {
            Ok(_) => Ok(()),
            Err(status) => Err(ApiError::unavailable(format!("the leader did not take them: {status}"))),
        }
    }

    /// Forwards resource usage of nodes to the leader, which is another server.
    ///
    /// # Errors
    /// `ServiceUnavailable` if there is no leader, or if it does not answer.
    pub(crate) async fn forward_usage(&self, request: ForwardUsageRequest) -> Result<(), ApiError> {
        let forwarded = self.leader_client()?.forward_usage(request).await;
        forwarded.map(drop).map_err(|status| no_usage(&status))
    }

    /// Reads resource usage of nodes from the leader, which is another server.
    ///
    /// # Errors
    /// `ServiceUnavailable` if there is no leader, or if it does not answer in time.
    pub async fn read_usage(&self, request: ReadUsageRequest) -> Result<Vec<NodeUsageReport>, ApiError> {
        let mut client = self.leader_client()?;
        let read = async {
            let mut stream = client.read_usage(request).await?.into_inner();
            let mut reports = Vec::new();
            while let Some(message) = stream.message().await? {
                reports.extend(message.reports);
            }
            Ok::<_, Status>(reports)
        };
        match tokio::time::timeout(USAGE_FORWARD_TIMEOUT, read).await {
            Ok(reports) => reports.map_err(|status| no_usage(&status)),
            Err(_) => Err(ApiError::unavailable(format!(
                "the leader did not send the resource usage within {} s; try again",
                USAGE_FORWARD_TIMEOUT.as_secs()
            ))),
        }
    }
}

fn no_usage(status: &Status) -> ApiError {
    let why = status.message();
    ApiError::unavailable(format!("the leader did not exchange resource usage: {why}; try again"))
}

fn name_request(mut call: Request<()>) -> Result<Request<()>, Status> {
    request_id::attach(call.metadata_mut(), &request_id::current());
    Ok(call)
}

#[async_trait::async_trait]
impl StatusSource for ServerPeers {
    async fn status_of(&self, member: &Member, request: ServerStatusRequest) -> Result<ServerStatusResponse, ApiError> {
        match self.client(member)?.server_status(request).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(ApiError::unavailable(status.message())),
        }
    }

    async fn audit_of(&self, member: &Member, request: &ReadAuditRequest) -> Result<ReadAuditResponse, ApiError> {
        let failed = |status: Status| ApiError::unavailable(status.message());
        let mut client = self.client(member)?;
        let stream = client.read_server_audit(request.clone()).await.map_err(failed)?;
        let (mut stream, mut all) = (stream.into_inner(), ReadAuditResponse::default());
        while let Some(message) = stream.message().await.map_err(failed)? {
            all.records.extend(message.records);
            all.truncated |= message.truncated;
        }
        Ok(all)
    }
}
