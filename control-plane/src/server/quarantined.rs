//! Runs a quarantined server, which only reports why it is quarantined.
//!
//! The replica is closed. Clients are told to use another server. The leader learns of the quarantine over the peer
//! port and raises an alarm.

use std::{pin::Pin, sync::Arc};

use futures::Stream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming, service::Routes};
use trireme_apiserver::transport::{AllowedClients, BoundListener, peer_router, quarantined_router};
use trireme_auth::caller_of;
use trireme_base::{environment::VERSION, status::ApiError};
use trireme_pki::{CertificateSource, server_config};
use trireme_proto::v1::{
    FetchNodeLogsRequest, ForwardHeartbeatsRequest, ForwardHeartbeatsResponse, ForwardUsageRequest,
    ForwardUsageResponse, LogsChunk, ReadAuditRequest, ReadAuditResponse, ReadUsageRequest, ReadUsageResponse,
    ServerStatusRequest, ServerStatusResponse, StreamFrame,
    server_internal_server::{ServerInternal, ServerInternalServer},
};
use trireme_store::{CLUSTER_REPLACED, REMOVED};

use super::{ServerConfig, ServerError, ServerIdentity, directory::ServerDirectory};

/// Serves until `shutdown`.
pub(super) async fn serve(
    config: &ServerConfig,
    server_dir: &ServerDirectory,
    api_listener: BoundListener,
    cause: &str,
    shutdown: CancellationToken,
) -> Result<(), ServerError> {
    let identity = &server_dir.identity;
    let remedy = match cause {
        CLUSTER_REPLACED => "if the other server only tests a backup, stop it and restart this one; otherwise stop this one and move its \
                             data directory aside, because it holds backups and their keys"
            .to_owned(),
        REMOVED => {
            "stop it and delete its data directory; join it again with a new token if it is still needed".to_owned()
        }
        _ => format!("replace it: `trireme cluster replace {}`", identity.name),
    };
    tracing::error!(
        server = identity.name,
        cause,
        remedy,
        "server is quarantined and serves no requests"
    );
    eprintln!(
        "trireme: server {} is quarantined: {cause}; it takes no part any more; {remedy}",
        identity.name
    );
    let certificates = CertificateSource::new(&server_dir.certificate_pem, &server_dir.key_pem)?;
    let tls = server_config(certificates, &server_dir.authorities().trusted_pem)?;

    let peer_listener = BoundListener::bind(config.peer_listen).await?;
    let peer_routes = trireme_store::quarantined_peer_service(identity.server_id, cause.to_owned());
    let peers = peer_listener.serve(
        tls.clone(),
        peer_router(peer_routes),
        AllowedClients::ServersOnly,
        shutdown.child_token(),
    );
    let service = QuarantinedServer {
        identity: Arc::new(identity.clone()),
        cause: cause.to_owned(),
    };
    let router = quarantined_router(Routes::new(ServerInternalServer::new(service)), cause).await;
    let clients = api_listener.serve(tls, router, AllowedClients::Anyone, shutdown.child_token());
    tokio::join!(peers, clients);
    Ok(())
}

/// The service for other servers.
#[derive(Clone)]
struct QuarantinedServer {
    identity: Arc<ServerIdentity>,
    cause: String,
}

impl QuarantinedServer {
    fn refusal(&self) -> Status {
        ApiError::unavailable(format!("this server is quarantined: {}", self.cause)).into()
    }
}

#[tonic::async_trait]
impl ServerInternal for QuarantinedServer {
    type FetchNodeLogsStream = Pin<Box<dyn Stream<Item = Result<LogsChunk, Status>> + Send>>;

    async fn forward_heartbeats(
        &self,
        _request: Request<ForwardHeartbeatsRequest>,
    ) -> Result<Response<ForwardHeartbeatsResponse>, Status> {
        Err(self.refusal())
    }

    type ReadUsageStream = Pin<Box<dyn Stream<Item = Result<ReadUsageResponse, Status>> + Send>>;

    async fn forward_usage(
        &self,
        _request: Request<ForwardUsageRequest>,
    ) -> Result<Response<ForwardUsageResponse>, Status> {
        Err(self.refusal())
    }

    async fn read_usage(&self, _request: Request<ReadUsageRequest>) -> Result<Response<Self::ReadUsageStream>, Status> {
        Err(self.refusal())
    }

    async fn fetch_node_logs(
        &self,
        _request: Request<FetchNodeLogsRequest>,
    ) -> Result<Response<Self::FetchNodeLogsStream>, Status> {
        Err(self.refusal())
    }

    type OpenNodeStreamStream = Pin<Box<dyn Stream<Item = Result<StreamFrame, Status>> + Send>>;

    async fn open_node_stream(
        &self,
        _request: Request<Streaming<StreamFrame>>,
    ) -> Result<Response<Self::OpenNodeStreamStream>, Status> {
        Err(self.refusal())
    }

    type ReadServerAuditStream = Pin<Box<dyn Stream<Item = Result<ReadAuditResponse, Status>> + Send>>;

    async fn read_server_audit(
        &self,
        _request: Request<ReadAuditRequest>,
    ) -> Result<Response<Self::ReadServerAuditStream>, Status> {
        Err(self.refusal())
    }

    async fn server_status(
        &self,
        request: Request<ServerStatusRequest>,
    ) -> Result<Response<ServerStatusResponse>, Status> {
        caller_of(&request)?;
        Ok(Response::new(ServerStatusResponse {
            id: self.identity.server_id,
            name: self.identity.name.clone(),
            process_id: i64::from(std::process::id()),
            version: VERSION.to_owned(),
            quarantine: self.cause.clone(),
            ..ServerStatusResponse::default()
        }))
    }
}
