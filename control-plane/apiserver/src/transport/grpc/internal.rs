//! gRPC service `ServerInternal`: calls between servers, except those of Raft.

use std::{pin::Pin, sync::Arc};

use futures::{Stream, StreamExt, stream::BoxStream};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};
use trireme_auth::{PermissionEnd, audit::AuditLog, caller_of};
use trireme_base::{limits::USAGE_BATCH_NODES, status::ApiError};
use trireme_cluster::nodes::{NodeTunnel, heartbeats::Heartbeats, leader_contact::LeaderContact, usage::UsageReports};
use trireme_pki::encryption::Recovery;
use trireme_proto::v1::{
    FetchNodeLogsRequest, ForwardHeartbeatsRequest, ForwardHeartbeatsResponse, ForwardUsageRequest,
    ForwardUsageResponse, LogsChunk, ReadAuditRequest, ReadAuditResponse, ReadUsageRequest, ReadUsageResponse,
    ServerStatusRequest, ServerStatusResponse, StreamFrame, server_internal_server::ServerInternal,
    stream_frame::Frame,
};
use trireme_registry::world_cache::WorldCache;
use trireme_store::Store;

use super::splice::splice;
use crate::handlers::{
    HeldCertificates,
    cluster::{audit, local_status},
};

/// The service, for other servers only.
#[derive(Clone)]
pub struct ServerInternalService {
    /// Name of this server.
    pub name: String,
    /// Replica of this server.
    pub store: Arc<Store>,
    /// View of all objects.
    pub world: Arc<WorldCache>,
    /// Latest heartbeats.
    pub heartbeats: Arc<Heartbeats>,
    /// State of the forwarding of heartbeats.
    pub leader_contact: Arc<LeaderContact>,
    /// Latest resource usage.
    pub usage: Arc<UsageReports>,
    /// Reaches the pods of connected nodes.
    pub tunnel: Arc<NodeTunnel>,
    /// Audit records of this server.
    pub audit: Arc<AuditLog>,
    /// Certificates of this server and its nodes.
    pub certificates: Arc<HeldCertificates>,
    /// Knows if this server has the cluster key.
    pub recovery: Arc<Recovery>,
}

#[tonic::async_trait]
impl ServerInternal for ServerInternalService {
    type FetchNodeLogsStream = Pin<Box<dyn Stream<Item = Result<LogsChunk, Status>> + Send>>;

    async fn forward_heartbeats(
        &self,
        request: Request<ForwardHeartbeatsRequest>,
    ) -> Result<Response<ForwardHeartbeatsResponse>, Status> {
        caller_of(&request)?;
        self.heartbeats.merge(request.into_inner().heartbeats, Instant::now());
        Ok(Response::new(ForwardHeartbeatsResponse {}))
    }

    async fn forward_usage(
        &self,
        request: Request<ForwardUsageRequest>,
    ) -> Result<Response<ForwardUsageResponse>, Status> {
        caller_of(&request)?;
        self.usage.merge(request.into_inner().reports, Instant::now());
        Ok(Response::new(ForwardUsageResponse {}))
    }

    type ReadUsageStream = Pin<Box<dyn Stream<Item = Result<ReadUsageResponse, Status>> + Send>>;

    async fn read_usage(&self, request: Request<ReadUsageRequest>) -> Result<Response<Self::ReadUsageStream>, Status> {
        caller_of(&request)?;
        let leader = self.store.leader();
        if leader.is_none_or(|leader| leader.id != self.store.server_id()) {
            return Err(ApiError::unavailable("this server does not lead any more").into());
        }
        let reports = self.usage.select(request.get_ref(), Instant::now());
        let batches: Vec<_> = reports
            .chunks(USAGE_BATCH_NODES)
            .map(|reports| {
                Ok(ReadUsageResponse {
                    reports: reports.to_vec(),
                })
            })
            .collect();
        Ok(Response::new(Box::pin(futures::stream::iter(batches))))
    }

    async fn fetch_node_logs(
        &self,
        request: Request<FetchNodeLogsRequest>,
    ) -> Result<Response<Self::FetchNodeLogsStream>, Status> {
        caller_of(&request)?;
        let request = request.into_inner();
        let stream = self
            .tunnel
            .local_logs(&request.node, request.fetch.unwrap_or_default())
            .ok_or_else(|| ApiError::not_found_other(format!("node {:?} is not connected here", request.node)))?;
        Ok(Response::new(Box::pin(stream.map(|chunk| chunk.map_err(Status::from)))))
    }

    type OpenNodeStreamStream = BoxStream<'static, Result<StreamFrame, Status>>;

    async fn open_node_stream(
        &self,
        request: Request<Streaming<StreamFrame>>,
    ) -> Result<Response<Self::OpenNodeStreamStream>, Status> {
        caller_of(&request)?;
        let mut frames = request.into_inner();
        let Some(StreamFrame {
            frame: Some(Frame::Request(wanted)),
        }) = frames.message().await?
        else {
            return Err(
                ApiError::bad_request("the first frame of a stream between servers must be its request").into(),
            );
        };
        let not_here = ApiError::not_found_other(format!("node {:?} is not connected here", wanted.node));
        let node = self.tunnel.open_local_stream(wanted).await?.ok_or(not_here)?;
        // The server of the user ends the stream.
        Ok(splice(frames, node, PermissionEnd::never()))
    }

    async fn server_status(
        &self,
        request: Request<ServerStatusRequest>,
    ) -> Result<Response<ServerStatusResponse>, Status> {
        caller_of(&request)?;
        let mut status = local_status(self.store.status(), &self.name);
        status.world_revision = self.world.revision();
        status.misses_leader = self.leader_contact.is_lost();
        (status.authority_step, status.authority) = self.certificates.authority_step();
        if request.get_ref().with_certificates {
            status.certificates = self.certificates.list();
        }
        status.has_cluster_key = Some(self.recovery.require_key().is_ok());
        Ok(Response::new(status))
    }

    type ReadServerAuditStream = BoxStream<'static, Result<ReadAuditResponse, Status>>;

    async fn read_server_audit(
        &self,
        request: Request<ReadAuditRequest>,
    ) -> Result<Response<Self::ReadServerAuditStream>, Status> {
        caller_of(&request)?;
        let records = audit::read_local(&self.audit, &self.name, request.get_ref()).await?;
        let messages = audit::messages(records).into_iter().map(Ok);
        Ok(Response::new(futures::stream::iter(messages).boxed()))
    }
}
