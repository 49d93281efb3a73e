//! Restores the state of a backup aside, for a new cluster or to read objects from it.

use std::path::Path;

use tokio_util::sync::CancellationToken;
use trireme_cluster::backups::{BackupObjects, BackupProblem, ProblemKind, RestoreFrom, RestoredPoint};
use trireme_kv::KeyRange;
use trireme_pki::encryption::{RECOVERY_RECORD, RecoveryKey, RecoveryRecord};
use trireme_store::AsideState;

use super::force_new_cluster::{ForceNewClusterError, OldKeys, cluster_keys_in};

/// Restores the chosen state into `store_dir`. The caller removes `scratch`.
pub(super) async fn restore_state(
    from: &RestoreFrom,
    keys: Option<&OldKeys>,
    store_dir: &Path,
    scratch: &Path,
) -> Result<(AsideState, RestoredPoint), ForceNewClusterError> {
    let fetched = from.fetch(scratch).await?;
    let key = match fetched.record()? {
        Some(record) => Some(cluster_keys_in(&record, keys)?.ok_or_else(|| {
            let id = &record.key_id;
            let cause = format!("this backup is encrypted as a whole, and the recovery key {id} is needed to open it");
            BackupProblem::new(ProblemKind::Invalid, cause, "pass --recovery-key FILE or --pki-dir DIR")
        })?),
        None => None,
    };
    let plain = match &key {
        Some(key) => fetched.unseal(key)?,
        None => fetched.path.clone(),
    };
    (from.progress)("restoring the state");
    let opened = AsideState::open(&plain, store_dir, &CancellationToken::new());
    let mut state = opened.map_err(|source| ForceNewClusterError::Restore {
        file: fetched.path.clone(),
        source,
    })?;
    // The log can continue with a later key than that of the backup.
    let key = key.map(|key| match keys {
        Some(OldKeys::Recovery(given)) => key.with(given.all().iter().map(RecoveryKey::cluster_key)),
        Some(OldKeys::Directory(_) | OldKeys::Lost) | None => key,
    });
    let point = fetched.replay(&mut state, key.as_ref()).await?;
    Ok((state, point))
}

/// Opens the objects of a backup. `scratch` is a private, empty directory that the caller removes after them.
///
/// # Errors
/// [`ForceNewClusterError`] with the reason.
pub async fn read_backup(
    from: &RestoreFrom,
    keys: Option<&OldKeys>,
    scratch: &Path,
) -> Result<(BackupObjects, RestoredPoint), ForceNewClusterError> {
    let (state, point) = restore_state(from, keys, &scratch.join("store"), &scratch.join("fetched")).await?;
    let mut record = None;
    let found = state.visit(KeyRange::key(RECOVERY_RECORD), |kv| {
        record = Some(RecoveryRecord::read(kv.value));
    });
    found.map_err(BackupProblem::from)?;
    let key = match &record {
        Some(record) => cluster_keys_in(record, keys)?,
        None => None,
    };
    let objects = BackupObjects::new(state, key.as_ref()).map_err(BackupProblem::from)?;
    Ok((objects, point))
}
