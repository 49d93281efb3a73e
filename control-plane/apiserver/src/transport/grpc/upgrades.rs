//! gRPC service `Upgrades`: new programs for servers and agents, and the cluster version.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use tonic::{Request, Response, Status, Streaming};
use trireme_auth::caller_of;
use trireme_base::status::ApiError;
use trireme_client::programs::{ProgramError, chunks_of};
use trireme_cluster::{nodes::tunnel::holding, upgrade::Upgrader};
use trireme_proto::v1::{
    BeginUpgradeRequest, BeginUpgradeResponse, CancelUpgradeRequest, FinalizeUpgradeRequest, FinalizeUpgradeResponse,
    PrepareProgramResponse, ProgramChunk, ProgramReport, ProgramRequest, ReportProgramsRequest, ShowUpgradeRequest,
    ShowUpgradeResponse,
    upgrades_server::{Upgrades, UpgradesServer},
};

/// The gRPC service of an [`Upgrader`].
pub struct UpgradesService(pub Arc<Upgrader>);

impl UpgradesService {
    /// Wraps the service for the router.
    #[must_use]
    pub fn into_server(self) -> UpgradesServer<Self> {
        UpgradesServer::new(self)
    }
}

fn refusal(error: &ProgramError) -> Status {
    ApiError::conflict_other(error.to_string()).into()
}

#[tonic::async_trait]
impl Upgrades for UpgradesService {
    type FetchProgramStream = BoxStream<'static, Result<ProgramChunk, Status>>;

    async fn begin_upgrade(
        &self,
        request: Request<Streaming<BeginUpgradeRequest>>,
    ) -> Result<Response<BeginUpgradeResponse>, Status> {
        let user = caller_of(&request)?.user().to_owned();
        let mut messages = request.into_inner();
        let Some(header) = messages.message().await?.and_then(|first| first.header) else {
            return Err(ApiError::bad_request("the first message of an upgrade must be its header").into());
        };
        let chunks = messages.map_ok(|message| message.data).boxed();
        Ok(Response::new(self.0.begin(&user, &header, chunks).await?))
    }

    async fn show_upgrade(
        &self,
        request: Request<ShowUpgradeRequest>,
    ) -> Result<Response<ShowUpgradeResponse>, Status> {
        caller_of(&request)?;
        let upgrade = self.0.show().await?;
        Ok(Response::new(ShowUpgradeResponse { upgrade }))
    }

    async fn cancel_upgrade(
        &self,
        request: Request<CancelUpgradeRequest>,
    ) -> Result<Response<ShowUpgradeResponse>, Status> {
        let upgrade = self.0.cancel(caller_of(&request)?.user()).await?;
        Ok(Response::new(ShowUpgradeResponse { upgrade }))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<FinalizeUpgradeRequest>,
    ) -> Result<Response<FinalizeUpgradeResponse>, Status> {
        let user = caller_of(&request)?.user();
        self.0.finalize(user, request.get_ref().cluster_version).await?;
        Ok(Response::new(FinalizeUpgradeResponse {}))
    }

    async fn report_programs(
        &self,
        request: Request<ReportProgramsRequest>,
    ) -> Result<Response<ProgramReport>, Status> {
        caller_of(&request)?;
        Ok(Response::new(self.0.report()))
    }

    async fn prepare_program(
        &self,
        request: Request<ProgramRequest>,
    ) -> Result<Response<PrepareProgramResponse>, Status> {
        caller_of(&request)?;
        let sha256 = &request.get_ref().sha256;
        self.0.fetch(sha256).await.map_err(|error| refusal(&error))?;
        let described = self.0.switcher.programs().describe(sha256).await;
        described.map_err(|error| refusal(&error))?;
        Ok(Response::new(PrepareProgramResponse {}))
    }

    async fn fetch_program(
        &self,
        request: Request<ProgramRequest>,
    ) -> Result<Response<Self::FetchProgramStream>, Status> {
        let sha256 = &request.get_ref().sha256;
        let node = caller_of(&request)?.node_name();
        let slot = node.map(|node| self.0.sessions.admit_call(node)).transpose()?;
        if let Some(node) = node {
            self.0.require_order(node, sha256).await?;
            self.0.fetch(sha256).await.map_err(|error| refusal(&error))?;
        }
        let path = self.0.switcher.programs().path(sha256);
        let file = tokio::fs::File::open(path.map_err(|error| refusal(&error))?).await;
        let file = file.map_err(|_| ApiError::not_found_other("this server does not have the program"))?;
        let chunks = chunks_of(file).map_ok(|data| ProgramChunk { data });
        let mut chunks = chunks.map_err(Status::from).boxed();
        if let Some(slot) = slot {
            chunks = holding(slot, chunks);
        }
        Ok(Response::new(chunks))
    }
}
