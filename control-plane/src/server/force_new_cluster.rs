//! Creates a new cluster from a backup, or from the data of one surviving server.
//!
//! The result is a data directory with one server of a new cluster. Start it, and join others as usual. The certificates stay
//! valid, unless a restore creates a new certificate authority.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use trireme_base::environment::Environment;
use trireme_cluster::backups::{BackupProblem, RestoreFrom, RestoredPoint};
use trireme_kv::KeyRange;
use trireme_pki::{
    CertificateAuthority, PkiError, Rotation, TOKEN_KEYS_PREFIX,
    encryption::{
        AUTHORITY_ROTATION, ClusterKeys, DATA_KEYS_PREFIX, RECOVERY_RECORD, RecoveryError, RecoveryKeys,
        RecoveryRecord, SEALED_PREFIXES,
    },
    files::create_private_directory,
};
use trireme_proto::files;
use trireme_store::{
    BackupHeader, MemberNode, RecoverError, RecoveredCluster, RestoreError, SurvivingReplica,
    offline::{OfflineError, ServerFiles},
};

use super::{
    directory::{IDENTITY_FILE, STORE_DIR, ServerDirectory, ServerDirectoryError, ServerIdentity},
    restored_state::restore_state,
};

/// Directory of an unfinished restore. It is inside the data directory, which can be a mount point.
const UNFINISHED_DIR: &str = ".restoring";

/// Parameters of a restore.
#[derive(Debug, Clone)]
pub struct Restore {
    /// The backup and the point in time.
    pub from: RestoreFrom,
    /// Data directory of the new server; must be empty or missing.
    pub data_dir: PathBuf,
    /// Name of the new server.
    pub name: String,
    /// Source of the old cluster's keys. Only backups without Secrets, and those of older versions, need none.
    pub keys: Option<OldKeys>,
    /// Creates a new certificate authority, so that the certificates of the old cluster are invalid.
    pub new_authority: bool,
}

/// Source of the certificate authority and the cluster key.
#[derive(Debug, Clone)]
pub enum OldKeys {
    /// The backup itself, which the recovery key opens.
    Recovery(RecoveryKeys),
    /// A copy of a server's `pki` directory.
    Directory(PathBuf),
    /// The keys are lost. The new cluster has no Secrets.
    Lost,
}

/// Error while a new cluster is created from existing data.
#[derive(Debug, thiserror::Error)]
pub enum ForceNewClusterError {
    /// The backup cannot be restored.
    #[error("cannot restore {}", file.display())]
    Restore {
        /// The backup file.
        file: PathBuf,
        /// Reason.
        #[source]
        source: RestoreError,
    },
    /// The backup or a log segment cannot be found or read.
    #[error(transparent)]
    Source(#[from] BackupProblem),
    /// The surviving server's data cannot be recovered.
    #[error("cannot recover {}", data_dir.display())]
    Recover {
        /// Data directory.
        data_dir: PathBuf,
        /// Reason.
        #[source]
        source: RecoverError,
    },
    /// The backup needs a key.
    #[error("the Secrets in this backup are encrypted, and the recovery key {key_id} is needed to restore it")]
    KeyNeeded {
        /// Id of the recovery key.
        key_id: String,
    },
    /// The recovery key cannot be used.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// The backup was made by a version without recovery keys.
    #[error("this backup is of an older version and has no recovery key")]
    NoRecoveryKey,
    /// The directory contains the keys of another cluster.
    #[error("the keys in {} are of another cluster than the backup, or were replaced before it", directory.display())]
    OtherCluster {
        /// The directory.
        directory: PathBuf,
    },
    /// The restored state cannot be read.
    #[error("cannot read the restored state")]
    State(#[from] OfflineError),
    /// The data directory is not empty.
    #[error("{} is not empty; nothing was changed", data_dir.display())]
    NotEmpty {
        /// The directory.
        data_dir: PathBuf,
    },
    /// Error about the data directory.
    #[error(transparent)]
    Directory(#[from] ServerDirectoryError),
    /// Error about the certificate authority.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// A directory cannot be created or moved.
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// The failed operation.
        doing: &'static str,
        /// The directory.
        path: PathBuf,
        /// Error of the operating system.
        #[source]
        source: io::Error,
    },
}

/// Restores a backup to a server of a new cluster. The server's identity appears only when the rest is complete.
///
/// # Errors
/// [`ForceNewClusterError`] with the reason. Nothing is left behind.
pub async fn restore(wish: Restore) -> Result<(BackupHeader, RecoveredCluster, RestoredPoint), ForceNewClusterError> {
    let environment = Environment::system();
    let Restore {
        from,
        data_dir,
        name,
        keys,
        new_authority,
    } = wish;
    if has_content(&data_dir) {
        return Err(ForceNewClusterError::NotEmpty { data_dir });
    }
    let cluster_id = environment.uid();
    let mut removed = match keys {
        Some(OldKeys::Lost) => SEALED_PREFIXES.map(KeyRange::prefix).to_vec(),
        Some(OldKeys::Recovery(_) | OldKeys::Directory(_)) | None => Vec::new(),
    };
    if new_authority || matches!(keys, Some(OldKeys::Lost)) {
        // Tokens end together with the certificates.
        removed.push(KeyRange::prefix(TOKEN_KEYS_PREFIX));
    }
    if matches!(&keys, Some(OldKeys::Directory(directory)) if !Rotation::is_in(directory)) {
        // A replacement in the backup would bring back an authority that the directory has dropped.
        removed.push(KeyRange::key(AUTHORITY_ROTATION));
    }
    let is_new = !data_dir.exists();
    create_private_directory(&data_dir)?;
    let unfinished = data_dir.join(UNFINISHED_DIR);
    remove(&unfinished)?;
    let node = MemberNode {
        name: name.clone(),
        ..MemberNode::default()
    };
    let made = async {
        let store_dir = unfinished.join(STORE_DIR);
        let scratch = unfinished.join("fetched");
        let (state, point) = restore_state(&from, keys.as_ref(), &store_dir, &scratch).await?;
        remove(&scratch)?;
        let restored = trireme_store::restore_aside(state, &cluster_id, node, removed).await;
        let file = PathBuf::from(&point.backup);
        let (header, cluster) = restored.map_err(|source| ForceNewClusterError::Restore { file, source })?;
        let old = old_keys(keys, &Sealed::read(&store_dir)?)?;
        let (authority, cluster_keys) = match old {
            Some(old) if !new_authority => old,
            old => {
                let authority = CertificateAuthority::create(&cluster_id, environment.timestamp())?;
                let cluster_keys = old.map_or_else(|| ClusterKeys::of(&authority), |(_, cluster_keys)| cluster_keys);
                (authority, cluster_keys)
            }
        };
        let identity = ServerIdentity {
            cluster_id: cluster_id.clone(),
            server_id: cluster.server_id,
            name,
            api_address: String::new(),
            peer_address: String::new(),
            subject_alt_names: Vec::new(),
            founder: false,
            has_replica: true,
            joined_authority: None,
        };
        ServerDirectory::make(unfinished.clone(), identity, (authority, cluster_keys), &environment)?;
        put_in_place(&unfinished, &data_dir).map_err(|source| ForceNewClusterError::Io {
            doing: "make",
            path: data_dir.clone(),
            source,
        })?;
        Ok((header, cluster, point))
    };
    let made = made.await;
    if made.is_err() {
        remove(&unfinished)?;
        if is_new {
            // The first error is the one to report.
            let _ = fs::remove_dir(&data_dir);
        }
    }
    made
}

/// Parts of a restored state that only the old cluster's keys open.
struct Sealed {
    record: Option<RecoveryRecord>,
    needs_keys: bool,
}

impl Sealed {
    fn read(store_dir: &Path) -> Result<Self, OfflineError> {
        let files = ServerFiles::open(store_dir)?;
        let state = files.state()?;
        let record = state.key(RECOVERY_RECORD.as_bytes())?;
        let record = record.map(|kv| RecoveryRecord::read(kv.value));
        let has_data_keys = !state.keys(DATA_KEYS_PREFIX.as_bytes(), 1)?.is_empty();
        Ok(Self {
            needs_keys: has_data_keys || record.as_ref().is_some_and(RecoveryRecord::has_replaced_keys),
            record,
        })
    }
}

/// Returns the cluster key that belongs to a record; `None` without keys.
pub(super) fn cluster_keys_in(
    record: &RecoveryRecord,
    keys: Option<&OldKeys>,
) -> Result<Option<ClusterKeys>, ForceNewClusterError> {
    let sealed = Sealed {
        record: Some(record.clone()),
        needs_keys: false,
    };
    Ok(old_keys(keys.cloned(), &sealed)?.map(|(_, cluster_keys)| cluster_keys))
}

/// Returns the old cluster's certificate authority and key; `None` if the new cluster needs neither.
fn old_keys(
    keys: Option<OldKeys>,
    sealed: &Sealed,
) -> Result<Option<(CertificateAuthority, ClusterKeys)>, ForceNewClusterError> {
    match (keys, &sealed.record) {
        (Some(OldKeys::Recovery(key)), Some(record)) => Ok(Some(record.open(&key)?)),
        (Some(OldKeys::Recovery(_)), None) => Err(ForceNewClusterError::NoRecoveryKey),
        (Some(OldKeys::Directory(directory)), record) => {
            let authority = CertificateAuthority::load(&directory)?;
            let cluster_keys = ClusterKeys::load(&directory, &authority)?;
            if record.as_ref().is_some_and(|record| !record.is_of(&cluster_keys)) {
                return Err(ForceNewClusterError::OtherCluster { directory });
            }
            Ok(Some((authority, cluster_keys)))
        }
        (None, Some(record)) if sealed.needs_keys => Err(ForceNewClusterError::KeyNeeded {
            key_id: record.key_id.clone(),
        }),
        (Some(OldKeys::Lost) | None, _) => Ok(None),
    }
}

/// Reads the state of a surviving server without changing it.
///
/// # Errors
/// [`ForceNewClusterError::Recover`].
pub async fn inspect(data_dir: &Path) -> Result<SurvivingReplica, ForceNewClusterError> {
    let server_dir = ServerDirectory::open(data_dir)?;
    trireme_store::inspect(&server_dir.store_dir())
        .await
        .map_err(|source| ForceNewClusterError::Recover {
            data_dir: data_dir.to_owned(),
            source,
        })
}

/// Creates a cluster of one server from the data of a surviving server, which keeps its name, addresses and authority.
///
/// # Errors
/// [`ForceNewClusterError`] with the reason. The recovery can be repeated.
pub async fn recover(data_dir: &Path) -> Result<(SurvivingReplica, RecoveredCluster), ForceNewClusterError> {
    let environment = Environment::system();
    let mut server_dir = ServerDirectory::open(data_dir)?;
    let cluster_id = environment.uid();
    let node = MemberNode {
        name: server_dir.identity.name.clone(),
        api_address: server_dir.identity.api_address.clone(),
        peer_address: server_dir.identity.peer_address.clone(),
    };
    let recovered = trireme_store::recover(&server_dir.store_dir(), &cluster_id, node).await;
    let (survivor, cluster) = recovered.map_err(|source| ForceNewClusterError::Recover {
        data_dir: data_dir.to_owned(),
        source,
    })?;
    server_dir.become_another(cluster_id, cluster.server_id, &environment)?;
    Ok((survivor, cluster))
}

/// True if the directory contains more than a new file system or an interrupted restore leaves there.
fn has_content(data_dir: &Path) -> bool {
    let is_spare = |entry: fs::DirEntry| entry.file_name() == UNFINISHED_DIR || entry.file_name() == "lost+found";
    fs::read_dir(data_dir).is_ok_and(|mut entries| !entries.all(|entry| entry.is_ok_and(is_spare)))
}

fn remove(path: &Path) -> Result<(), ForceNewClusterError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(ForceNewClusterError::Io {
            doing: "remove",
            path: path.to_owned(),
            source: error,
        }),
        _ => Ok(()),
    }
}

/// Moves the restored files into the data directory.
fn put_in_place(unfinished: &Path, data_dir: &Path) -> io::Result<()> {
    let mut entries = fs::read_dir(unfinished)?.collect::<io::Result<Vec<_>>>()?;
    // The store is first: its move fails if a server has started here meanwhile.
    entries.sort_by_key(|entry| (entry.file_name() == IDENTITY_FILE, entry.file_name() != STORE_DIR));
    for entry in entries {
        fs::rename(entry.path(), data_dir.join(entry.file_name()))?;
        files::sync_directory(data_dir)?;
    }
    fs::remove_dir(unfinished)?;
    files::sync_directory(&data_dir.join(".."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_system_takes_a_restore() {
        let directory = tempfile::tempdir().unwrap();
        let (data_dir, unfinished) = (directory.path(), directory.path().join(UNFINISHED_DIR));
        fs::create_dir(data_dir.join("lost+found")).unwrap();
        fs::create_dir_all(unfinished.join(STORE_DIR)).unwrap();
        fs::write(unfinished.join(IDENTITY_FILE), "{}").unwrap();
        assert!(!has_content(data_dir));
        put_in_place(&unfinished, data_dir).unwrap();
        assert!(has_content(data_dir) && !unfinished.exists());
        assert!(data_dir.join(IDENTITY_FILE).exists() && data_dir.join(STORE_DIR).exists());
    }
}
