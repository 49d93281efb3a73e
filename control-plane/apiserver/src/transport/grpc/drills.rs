//! gRPC service `Drills`: faults that an administrator injects on purpose.

use tonic::{Request, Response, Status};
use trireme_auth::caller_of;
use trireme_proto::v1::{
    EndDrillRequest, EndDrillResponse, StartDrillRequest, StartDrillResponse,
    drills_server::{Drills, DrillsServer},
};

use crate::handlers::DrillService;

impl DrillService {
    /// Wraps the service for the router.
    #[must_use]
    pub fn into_server(self) -> DrillsServer<Self> {
        DrillsServer::new(self)
    }
}

#[tonic::async_trait]
impl Drills for DrillService {
    async fn start_drill(&self, request: Request<StartDrillRequest>) -> Result<Response<StartDrillResponse>, Status> {
        let caller = caller_of(&request)?;
        self.start(request.get_ref(), caller.user()).await?;
        Ok(Response::new(StartDrillResponse {}))
    }

    async fn end_drill(&self, request: Request<EndDrillRequest>) -> Result<Response<EndDrillResponse>, Status> {
        caller_of(&request)?;
        self.end().await?;
        Ok(Response::new(EndDrillResponse {}))
    }
}
