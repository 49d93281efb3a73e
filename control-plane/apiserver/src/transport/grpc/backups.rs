//! gRPC service `Backups`: the schedule, the list of backups, and a backup on request.

use std::sync::Arc;

use futures::{StreamExt, stream::BoxStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status};
use trireme_auth::caller_of;
use trireme_base::status::ApiError;
use trireme_cluster::backups::BackupKeeper;
use trireme_kv::Consistency;
use trireme_proto::v1::{
    ListBackupsRequest, ListBackupsResponse, SetBackupScheduleRequest, SetBackupScheduleResponse, TakeBackupRequest,
    TakeBackupResponse,
    backups_server::{Backups, BackupsServer},
};

/// Serves the calls with this server's keeper.
pub struct BackupsService(pub Arc<BackupKeeper>);

impl BackupsService {
    /// Wraps the service for the router.
    #[must_use]
    pub fn into_server(self) -> BackupsServer<Self> {
        const MESSAGE_MAX_BYTES: usize = 64 << 10;
        BackupsServer::new(self).max_decoding_message_size(MESSAGE_MAX_BYTES)
    }
}

#[tonic::async_trait]
impl Backups for BackupsService {
    type TakeBackupStream = BoxStream<'static, Result<TakeBackupResponse, Status>>;

    async fn list_backups(
        &self,
        request: Request<ListBackupsRequest>,
    ) -> Result<Response<ListBackupsResponse>, Status> {
        caller_of(&request)?;
        let records = self.0.read(Consistency::Linearizable).await.map_err(ApiError::from)?;
        Ok(Response::new(ListBackupsResponse {
            schedule: Some(records.schedule.clone()),
            schedule_revision: records.revision,
            reports: records.reports.clone(),
        }))
    }

    async fn set_backup_schedule(
        &self,
        request: Request<SetBackupScheduleRequest>,
    ) -> Result<Response<SetBackupScheduleResponse>, Status> {
        let user = caller_of(&request)?.user().to_owned();
        self.0.set_schedule(request.into_inner()).await?;
        tracing::info!(user, "an administrator changed the schedule of backups");
        Ok(Response::new(SetBackupScheduleResponse {}))
    }

    async fn take_backup(
        &self,
        request: Request<TakeBackupRequest>,
    ) -> Result<Response<Self::TakeBackupStream>, Status> {
        caller_of(&request)?;
        let keeper = self.0.clone();
        // A backup has three steps and one result. It goes on without a receiver.
        let (sender, messages) = mpsc::unbounded_channel::<Result<TakeBackupResponse, Status>>();
        trireme_task::spawn(async move {
            let on_step = |step: &str| {
                let _ = sender.send(Ok(TakeBackupResponse {
                    step: step.to_owned(),
                    ..TakeBackupResponse::default()
                }));
            };
            let taken = keeper.take_now(&on_step).await;
            let _ = sender.send(taken.map_err(|problem| ApiError::from(problem).into()));
        });
        Ok(Response::new(UnboundedReceiverStream::new(messages).boxed()))
    }
}
