//! Calls about the backups that servers take and keep.

use trireme_proto::v1::backups_client::BackupsClient;
use trireme_proto::v1::{ListBackupsRequest, ListBackupsResponse, TakeBackupRequest, TakeBackupResponse};

use crate::client::Client;
use crate::error::{ApiError, ClientError};

impl Client {
    /// Reads the schedule and the backups of all servers.
    ///
    /// # Errors
    /// As [`Client::read`].
    pub async fn list_backups(&self) -> Result<ListBackupsResponse, ClientError> {
        self.read(|link| async move {
            BackupsClient::new(link.channel)
                .list_backups(ListBackupsRequest {})
                .await
        })
        .await
    }

    /// Lets a server take and verify a backup now, and waits for it. `on_step` receives the name of each step. Afterwards
    /// the cluster's status has its time in `backups.last_verified_at_seconds`.
    ///
    /// # Errors
    /// [`ClientError::Api`] with cause and remedy if the backup fails, and those of [`Client::read`].
    pub async fn take_backup(&self, mut on_step: impl FnMut(&str)) -> Result<TakeBackupResponse, ClientError> {
        // A second backup does no harm, so the call may be repeated.
        let call =
            self.read(|link| async move { BackupsClient::new(link.channel).take_backup(TakeBackupRequest {}).await });
        let mut messages = call.await?;
        loop {
            match messages.message().await {
                Ok(Some(message)) if message.backup.is_some() => return Ok(message),
                Ok(Some(message)) => on_step(&message.step),
                Ok(None) => return Err(interrupted("the server ended the call")),
                Err(status) => {
                    let error = ApiError::from_status(&status);
                    return Err(if error.from_server {
                        ClientError::Api(Box::new(error))
                    } else {
                        interrupted(&error.message)
                    });
                }
            }
        }
    }
}

fn interrupted(why: &str) -> ClientError {
    ClientError::Unavailable {
        message: format!("the backup was interrupted: {why}"),
    }
}
