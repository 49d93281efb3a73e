//! Streams a backup to the client.

use futures::{StreamExt, stream, stream::BoxStream};
use tonic::Status;
use trireme_base::status::ApiError;
use trireme_proto::v1::{BackupChunk, BackupInfo};
use trireme_store::Backup;

/// Returns the messages of a backup. After an error, the receiver has no complete file.
pub(super) fn chunks(backup: Backup, recovery_key_id: String) -> BoxStream<'static, Result<BackupChunk, Status>> {
    let info = BackupInfo {
        cluster_id: backup.header.cluster_id,
        revision: backup.header.revision,
        estimated_bytes: backup.estimated_bytes,
        recovery_key_id,
    };
    let first = BackupChunk {
        info: Some(info),
        ..BackupChunk::default()
    };
    let rest = backup.stream.map(|piece| match piece {
        Ok(data) => Ok(BackupChunk { info: None, data }),
        Err(error) => Err(ApiError::from(error).into()),
    });
    Box::pin(stream::once(async move { Ok(first) }).chain(rest))
}
