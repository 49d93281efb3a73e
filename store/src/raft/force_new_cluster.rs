//! Creates a cluster of one server from a backup, or from the data of a surviving server.
//!
//! Both start a new log for the state, with a server id that the old cluster never used, and increase the revision by a
//! large gap. So no revision of the old cluster equals one of the new cluster (I2). The log starts behind the state, so
//! a server that joins gets a snapshot first.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use openraft::EntryPayload;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use tokio_util::sync::CancellationToken;
use trireme_engine::engine::{AppliedPosition, Command, Engine, EngineError, EngineOptions, Entry, Outcome};
use trireme_kv::limits;
use trireme_mvcc::alarm::{AlarmKind, WHOLE_CLUSTER};
use trireme_mvcc::types::{KeyRange, Op, RangeRequest, Revision, Txn};

use super::identity::{Identity, IdentityError};
use super::log::{LogOpenError, LogStore};
use super::membership::SERVER_ID_KEY;
use super::state_machine::{decode_membership, encode_membership};
use super::types::{LogEntry, LogId, MemberNode, RaftMembership, StoredMembership, Vote, log_id};
use super::{config, verify};
use crate::backup::{AsideState, BackupError, BackupHeader};
use crate::quarantine;

/// Result of creating the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveredCluster {
    /// Raft id of its server.
    pub server_id: u64,
    /// Revision before the change.
    pub former_revision: Revision,
    /// Revision after the change.
    pub revision: Revision,
}

/// Error of [`restore`]. Delete the directory afterwards.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup cannot be used.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The directory is not empty.
    #[error("{} is not empty; choose an empty directory", path.display())]
    NotEmpty {
        /// Directory.
        path: PathBuf,
    },
    /// The data of the new server could not be written.
    #[error(transparent)]
    Write(#[from] ForceNewClusterError),
}

/// Error of [`inspect`] and [`recover`].
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The directory has no data of a server.
    #[error("{} holds no data of a server", path.display())]
    Nothing {
        /// Directory.
        path: PathBuf,
    },
    /// The data is damaged.
    #[error("the data is damaged ({0}); restore a backup, or recover another surviving server")]
    Damaged(String),
    /// The data could not be read or written.
    #[error(transparent)]
    Write(#[from] ForceNewClusterError),
}

/// Error while reading or writing the data.
#[derive(Debug, thiserror::Error)]
pub enum ForceNewClusterError {
    /// The state could not be read or written.
    #[error("cannot read or write the state")]
    State(#[from] EngineError),
    /// The log could not be opened.
    #[error(transparent)]
    Log(#[from] LogOpenError),
    /// The identity file could not be read or written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Another file operation failed.
    #[error("cannot {doing}")]
    Io {
        /// Operation that failed.
        doing: &'static str,
        /// Cause.
        #[source]
        source: std::io::Error,
    },
}

/// Contents of a surviving server's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurvivingReplica {
    /// Cluster id.
    pub cluster_id: String,
    /// Raft id of the server.
    pub server_id: u64,
    /// Names of the servers that it knows.
    pub members: Vec<String>,
    /// Term and index of the last entry of its log.
    pub last_entry: (u64, u64),
    /// Highest index that it knows to be committed.
    pub committed_index: u64,
    /// Index and revision of its state. The log may have more entries.
    pub applied: (u64, Revision),
}

fn io(doing: &'static str) -> impl Fn(std::io::Error) -> ForceNewClusterError {
    move |source| ForceNewClusterError::Io { doing, source }
}

/// Creates a cluster of one from a backup, in an absent or empty `directory`, without the keys in `removed`.
///
/// # Errors
/// After [`RestoreError::Backup`], nothing was written.
pub async fn restore(
    backup: &Path,
    directory: &Path,
    cluster_id: &str,
    node: MemberNode,
    removed: Vec<KeyRange>,
) -> Result<(BackupHeader, RecoveredCluster), RestoreError> {
    let (file, aside) = (backup.to_owned(), directory.to_owned());
    let state = blocking(move || AsideState::open(&file, &aside, &CancellationToken::new())).await?;
    restore_aside(state, cluster_id, node, removed).await
}

/// Creates a cluster of one from a restored state, in its directory, without the keys in `removed`.
pub async fn restore_aside(
    state: AsideState,
    cluster_id: &str,
    node: MemberNode,
    removed: Vec<KeyRange>,
) -> Result<(BackupHeader, RecoveredCluster), RestoreError> {
    let imported = blocking(move || {
        let (directory, header) = state.close()?;
        let engine = Engine::open(&config::state_dir(&directory), EngineOptions::default());
        let engine = engine.map_err(ForceNewClusterError::from)?;
        if !removed.is_empty() {
            remove(&engine, removed)?;
        }
        Ok::<_, RestoreError>((directory, header, Arc::new(engine)))
    });
    let (directory, header, engine) = imported.await?;
    let directory = directory.as_path();
    let mut log = LogStore::open(&config::log_dir(directory), limits::LOG_TAIL_CACHE_BYTES)
        .map_err(ForceNewClusterError::from)?;
    let former = Former {
        clusters: vec![header.cluster_id.clone()],
        last_id: header.members.iter().map(|member| member.id).max().unwrap_or(0),
    };
    let cluster = force_new_cluster(directory, cluster_id, node, &engine, &mut log, former).await?;
    Ok((header, cluster))
}

/// Deletes keys from the state, as if a log entry did.
fn remove(engine: &Engine, ranges: Vec<KeyRange>) -> Result<(), ForceNewClusterError> {
    let delete = |range| Op::Delete { range, prev_kv: false };
    let txn = Txn {
        success: ranges.into_iter().map(delete).collect(),
        ..Txn::default()
    };
    // This alarm refuses deletions. It ends with the old cluster anyway.
    let (kind, member) = (AlarmKind::Corrupt, WHOLE_CLUSTER);
    apply_next(engine, &Command::ClearAlarm { kind, member })?;
    match apply_next(engine, &Command::Txn { txn, fence_term: None })? {
        Some(Outcome::Txn(_)) => Ok(()),
        other => Err(io("delete keys")(std::io::Error::other(format!("{other:?}")))),
    }
}

/// Applies a command at the next index, without a log.
fn apply_next(engine: &Engine, command: &Command) -> Result<Option<Outcome>, EngineError> {
    let before = engine.applied_position();
    let position = AppliedPosition {
        term: before.as_ref().map_or(0, |position| position.term),
        index: before.as_ref().map_or(0, |position| position.index) + 1,
        opaque: before.map(|position| position.opaque).unwrap_or_default(),
    };
    let command = Some(command.encode());
    Ok(engine.apply_chunk([Entry { position, command }])?.outcomes.pop())
}

/// Reads the data of a surviving server without changing it. The server must not run.
pub async fn inspect(directory: &Path) -> Result<SurvivingReplica, RecoverError> {
    let (identity, mut log, engine) = open(directory).await?;
    let survivor = survey(&identity, &mut log, &engine).await;
    close(&log, engine).await;
    survivor
}

/// Creates a cluster of one from the data of a surviving server. It keeps the state and all log entries, even those
/// that may never have been committed. The server must not run.
///
/// # Errors
/// [`RecoverError`]. The call can be repeated.
pub async fn recover(
    directory: &Path,
    cluster_id: &str,
    node: MemberNode,
) -> Result<(SurvivingReplica, RecoveredCluster), RecoverError> {
    let (identity, mut log, engine) = open(directory).await?;
    let survivor = survey(&identity, &mut log, &engine).await?;
    replay(&mut log, &engine, survivor.last_entry.1).await?;
    let stored = membership(&engine)?;
    let last_id = stored.nodes().map(|(id, _)| *id).max().unwrap_or(0);
    let former = Former {
        clusters: [identity.replaces, vec![identity.cluster_id]].concat(),
        last_id: last_id.max(identity.server_id),
    };
    let cluster = force_new_cluster(directory, cluster_id, node, &engine, &mut log, former).await?;
    Ok((survivor, cluster))
}

async fn open(directory: &Path) -> Result<(Identity, LogStore, Arc<Engine>), RecoverError> {
    let nothing = || RecoverError::Nothing {
        path: directory.to_owned(),
    };
    let identity = Identity::read(directory)
        .map_err(ForceNewClusterError::from)?
        .ok_or_else(nothing)?;
    let (log_dir, state_dir) = (config::log_dir(directory), config::state_dir(directory));
    if !log_dir.exists() || !state_dir.exists() {
        return Err(nothing());
    }
    if let Some(cause) = quarantine::read(directory).map_err(io("read the quarantine mark"))? {
        return Err(RecoverError::Damaged(cause));
    }
    let opened = blocking(move || {
        let log = LogStore::open(&log_dir, limits::LOG_TAIL_CACHE_BYTES).map_err(|error| match error {
            LogOpenError::Quarantined { what, .. } => RecoverError::Damaged(what),
            other => RecoverError::Write(other.into()),
        })?;
        let engine = Engine::open(&state_dir, EngineOptions::default()).map_err(|error| {
            let text = quarantine::error_chain(&error);
            if quarantine::is_damage(&text) {
                RecoverError::Damaged(text)
            } else {
                RecoverError::Write(error.into())
            }
        })?;
        Ok::<_, RecoverError>((log, Arc::new(engine)))
    });
    let (mut log, engine) = opened.await?;
    if let Err(cause) = verify::agree(&mut log, engine.applied_position().as_ref()).await {
        close(&log, engine).await;
        return Err(RecoverError::Damaged(cause));
    }
    Ok((identity, log, engine))
}

async fn survey(
    identity: &Identity,
    log: &mut LogStore,
    engine: &Arc<Engine>,
) -> Result<SurvivingReplica, RecoverError> {
    let read = io("read the log");
    let state = log.get_log_state().await.map_err(&read)?;
    let committed = log.read_committed().await.map_err(&read)?;
    let position = engine.applied_position();
    let applied = position.as_ref().map(|position| (position.term, position.index));
    let last = state.last_log_id.map(|id| (id.leader_id.term, id.index));
    let applied_index = applied.map_or(0, |(_, index)| index);
    // The state may be ahead of a purged log.
    let last_entry = last.max(applied).unwrap_or_default();
    let members = latest_membership(log, engine, last_entry.1).await?;
    Ok(SurvivingReplica {
        cluster_id: identity.cluster_id.clone(),
        server_id: identity.server_id,
        members: members.nodes().map(|(_, node)| node.name.clone()).collect(),
        last_entry,
        committed_index: committed.map_or(0, |id| id.index).max(applied_index),
        applied: (applied_index, engine.revision()),
    })
}

fn membership(engine: &Engine) -> Result<StoredMembership, ForceNewClusterError> {
    match engine.applied_position() {
        Some(position) => decode_membership(&position.opaque).map_err(io("read the membership")),
        None => Ok(StoredMembership::default()),
    }
}

/// Membership at the end of the log.
async fn latest_membership(log: &mut LogStore, engine: &Engine, last: u64) -> Result<StoredMembership, RecoverError> {
    let mut stored = membership(engine)?;
    let mut next = engine.applied_position().map_or(0, |position| position.index + 1);
    while next <= last {
        for entry in read_entries(log, next, last).await? {
            next = entry.log_id.index + 1;
            if let EntryPayload::Membership(membership) = entry.payload {
                stored = StoredMembership::new(Some(entry.log_id), membership);
            }
        }
    }
    Ok(stored)
}

/// Reads entries from `next` to `last`, at least one. Their number depends on their size, because 256 entries can
/// exceed 1 GiB.
async fn read_entries(log: &mut LogStore, next: u64, last: u64) -> Result<Vec<LogEntry>, RecoverError> {
    let read = log.limited_get_log_entries(next, last + 1).await;
    let entries = read.map_err(io("read the log"))?;
    if entries.is_empty() {
        return Err(RecoverError::Damaged(format!("entry {next} of the log is missing")));
    }
    Ok(entries)
}

/// Applies the log entries behind the state.
async fn replay(log: &mut LogStore, engine: &Arc<Engine>, last: u64) -> Result<(), RecoverError> {
    let mut stored = membership(engine)?;
    let mut next = engine.applied_position().map_or(0, |position| position.index + 1);
    while next <= last {
        let entries = read_entries(log, next, last).await?;
        let mut chunk = Vec::with_capacity(entries.len());
        for entry in entries {
            let command = match entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Normal(command) => Some(command.0),
                EntryPayload::Membership(membership) => {
                    stored = StoredMembership::new(Some(entry.log_id), membership);
                    None
                }
            };
            next = entry.log_id.index + 1;
            chunk.push(Entry {
                position: position(entry.log_id, &stored),
                command,
            });
        }
        let engine = engine.clone();
        blocking(move || engine.apply_chunk(chunk).map(drop))
            .await
            .map_err(ForceNewClusterError::from)?;
    }
    Ok(())
}

fn position(at: LogId, membership: &StoredMembership) -> AppliedPosition {
    AppliedPosition {
        term: at.leader_id.term,
        index: at.index,
        opaque: encode_membership(membership),
    }
}

/// Facts about the old cluster.
struct Former {
    /// Ids of the earlier clusters, newest last.
    clusters: Vec<String>,
    /// Greatest known server id.
    last_id: u64,
}

/// Starts a new log for the state, with `node` as the only server.
async fn force_new_cluster(
    directory: &Path,
    cluster_id: &str,
    node: MemberNode,
    engine: &Arc<Engine>,
    log: &mut LogStore,
    former: Former,
) -> Result<RecoveredCluster, ForceNewClusterError> {
    let server_id = former.last_id.max(last_given_id(engine).await?) + 1;
    let former_revision = engine.revision();
    let state = log.get_log_state().await.map_err(io("read the log"))?;
    let vote = log.read_vote().await.map_err(io("read the log"))?;
    let applied = engine.applied_position();
    let term = [
        vote.map(|vote| vote.leader_id.term),
        state.last_log_id.map(|id| id.leader_id.term),
        applied.as_ref().map(|position| position.term),
    ];
    let index = [
        state.last_log_id.map(|id| id.index),
        applied.as_ref().map(|position| position.index),
    ];
    let at = log_id(
        term.into_iter().flatten().max().unwrap_or(0) + 1,
        index.into_iter().flatten().max().unwrap_or(0) + 1,
    );
    let voters = vec![BTreeSet::from([server_id])];
    let members = RaftMembership::new(voters, BTreeMap::from([(server_id, node)]))
        .map_err(|error| io("create the membership")(std::io::Error::other(error)))?;
    let position = position(at, &StoredMembership::new(Some(at), members));
    // The vote is first, because a state of a later term than the vote counts as damaged.
    let write = io("write the log");
    log.save_vote(&Vote::new(at.leader_id.term, server_id))
        .await
        .map_err(&write)?;
    // After a crash behind this step the server is not a member, and a second call continues.
    let moved = engine.clone();
    let gap = revision_gap(engine.revision(), SystemTime::now());
    blocking(move || moved.move_to(position, gap)).await?;
    log.purge(at).await.map_err(&write)?;
    let revision = engine.revision();
    // Closing makes the purge durable.
    let closing = (log.clone(), engine.clone());
    blocking(move || closing.0.close()).await;
    let mut identity = Identity::new(cluster_id, server_id);
    identity.replaces = former.clusters;
    identity.replace(directory)?;
    Ok(RecoveredCluster {
        server_id,
        former_revision,
        revision,
    })
}

/// Last server id that the old cluster allocated.
async fn last_given_id(engine: &Arc<Engine>) -> Result<u64, ForceNewClusterError> {
    let request = RangeRequest::latest(KeyRange::key(SERVER_ID_KEY));
    let found = engine
        .read_range(request)
        .await
        .map_err(|error| io("read the counter of server ids")(std::io::Error::other(error)))?;
    let last = found
        .kvs
        .first()
        .and_then(|kv| std::str::from_utf8(&kv.value).ok()?.parse().ok());
    Ok(last.unwrap_or(0))
}

/// Returns the increase of the revision. The new revision follows from the time, so that a second restore from the same backup, or
/// from an older one, gets beyond the revisions of the first.
fn revision_gap(revision: Revision, now: SystemTime) -> Revision {
    let elapsed = now.duration_since(SystemTime::UNIX_EPOCH + limits::RESTORED_REVISION_EPOCH);
    let seconds = Revision::try_from(elapsed.unwrap_or_default().as_secs()).unwrap_or(Revision::MAX);
    let of_time = seconds.saturating_mul(limits::RESTORED_REVISIONS_PER_SECOND);
    let of_time = of_time.min(limits::RESTORED_REVISION_MAX);
    // No cluster writes as fast as the time counts. Otherwise the clock is wrong.
    if of_time > revision {
        of_time - revision
    } else {
        limits::FORCE_NEW_CLUSTER_REVISION_GAP
    }
}

async fn close(log: &LogStore, engine: Arc<Engine>) {
    let log = log.clone();
    blocking(move || {
        log.close();
        drop(engine);
    })
    .await;
}

/// Runs blocking work on the blocking pool.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match trireme_task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

#[cfg(test)]
#[test]
fn a_later_restore_of_an_older_state_gets_higher_revisions() {
    let at = |seconds| SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
    let restored = |revision, seconds| revision + revision_gap(revision, at(seconds));
    let first = restored(900_000, 1_800_000_000);
    assert!(restored(500_000, 1_800_000_060) > first + 60 * 100_000);
    assert!(restored(first, 1_800_000_120) > restored(first, 1_800_000_060) + 60 * 100_000);
    assert_eq!(restored(7, 0), 7 + limits::FORCE_NEW_CLUSTER_REVISION_GAP);
    assert_eq!(restored(7, 200_000_000_000), limits::RESTORED_REVISION_MAX);
}

#[cfg(test)]
#[tokio::test]
async fn a_recovery_that_could_not_write_the_log_can_be_repeated() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    Identity::new("old", 1).replace(directory).unwrap();
    let mut log = LogStore::open(&config::log_dir(directory), limits::LOG_TAIL_CACHE_BYTES).unwrap();
    log.save_vote(&Vote::new(1, 1)).await.unwrap();
    log.close();
    let engine = Arc::new(Engine::open(&config::state_dir(directory), EngineOptions::default()).unwrap());
    let start = position(log_id(1, 1), &StoredMembership::default());
    engine.move_to(start, 0).unwrap();
    let former = Former {
        clusters: Vec::new(),
        last_id: 1,
    };
    let first = force_new_cluster(directory, "new", MemberNode::default(), &engine, &mut log, former).await;
    assert_eq!(first.unwrap_err().to_string(), "cannot write the log");
    drop((log, engine));
    let (_, cluster) = recover(directory, "new", MemberNode::default()).await.unwrap();
    assert_eq!(inspect(directory).await.unwrap().server_id, cluster.server_id);
}

#[cfg(test)]
#[test]
fn alarms_in_a_backup_do_not_refuse_the_removal_of_keys() {
    let engine = Engine::in_memory();
    for kind in [AlarmKind::Corrupt, AlarmKind::NoSpace] {
        let (member, cause) = (WHOLE_CLUSTER, String::new());
        let alarm = trireme_mvcc::alarm::Alarm { kind, member, cause };
        apply_next(&engine, &Command::RaiseAlarm(alarm)).unwrap();
    }
    remove(&engine, vec![KeyRange::prefix("/keys/")]).unwrap();
}
