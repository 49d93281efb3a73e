//! Common part of locks and elections: a key below a name that lives as long as its lease, and waiting for older keys.
//!
//! The oldest key below a name is the owner. Each other key waits only for the one before it, so that a release wakes
//! one waiter.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tonic::Status;
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, EventKind, KeyRange, KeyValue, Kv, KvError, Op, OpResponse,
    Order, RangeRequest, Revision, RevisionFilter, SortBy, Txn, TxnResponse, WatchRequest,
};

use super::{Etcd, convert, errors, limits};

/// Created or existing key below a name.
pub(super) struct CreatedKey {
    pub(super) session_key: SessionKey,
    /// Revision of the transaction that created or found it.
    pub(super) revision: Revision,
    /// Existing key-value pair, if the key was there already.
    pub(super) found: Option<KeyValue>,
}

/// Key below a name. Dropping it deletes the key, unless it was [kept](Self::keep).
pub(super) struct SessionKey {
    etcd: Arc<Etcd>,
    pub(super) key: Bytes,
    /// Revision of its creation.
    pub(super) created: Revision,
    kept: bool,
}

impl SessionKey {
    /// Keeps the key until its lease ends or its owner deletes it.
    pub(super) fn keep(mut self) -> (Bytes, Revision) {
        self.kept = true;
        (self.key.clone(), self.created)
    }
}

impl Drop for SessionKey {
    /// The caller was cancelled while it waited, and no one else would delete the key.
    fn drop(&mut self) {
        if self.kept {
            return;
        }
        let (etcd, key, created) = (Arc::clone(&self.etcd), self.key.clone(), self.created);
        trireme_task::spawn(async move {
            if let Err(error) = etcd.store.txn(delete_own(&key, created), None).await {
                tracing::debug!(%error, "cannot delete the key of a cancelled waiter; its lease will delete it");
            }
        });
    }
}

/// Returns the prefix of the keys of a name.
pub(super) fn prefix(name: &[u8]) -> Result<Bytes, Status> {
    if name.len() >= trireme_mvcc::limits::KEY_BYTES_MAX {
        return Err(errors::REQUEST_TOO_LARGE.into());
    }
    let mut prefix = BytesMut::from(name);
    prefix.extend_from_slice(b"/");
    Ok(prefix.freeze())
}

/// Returns the key of a lease: its number in hexadecimal.
fn key_of(prefix: &[u8], lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    let number = format!("{sign}{:x}", lease.unsigned_abs());
    [prefix, number.as_bytes()].concat().into()
}

/// Creates a transaction that runs `success` if the key still has this create revision.
pub(super) fn if_own(key: &Bytes, created: Revision, success: Vec<Op>) -> Txn {
    Txn {
        compares: vec![Compare {
            range: KeyRange::key(key.clone()),
            result: CompareResult::Equal,
            target: CompareTarget::CreateRevision(created),
        }],
        success,
        failure: Vec::new(),
    }
}

/// Creates a transaction that deletes the key if it still has this create revision.
pub(super) fn delete_own(key: &Bytes, created: Revision) -> Txn {
    let delete = Op::Delete {
        range: KeyRange::key(key.clone()),
        prev_kv: false,
    };
    if_own(key, created, vec![delete])
}

impl Etcd {
    /// Returns the given lease, or a new one if it is 0.
    pub(super) async fn session(&self, lease: i64) -> Result<i64, Status> {
        if lease != 0 {
            return Ok(lease);
        }
        Ok(self.grant(0, limits::SESSION_TTL_S).await?.id)
    }

    /// Creates the key of the lease below `prefix`, unless it exists.
    ///
    /// This runs in its own task, so the key is deleted even if the caller is cancelled during the write.
    pub(super) async fn create_session_key(
        self: &Arc<Self>,
        prefix: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<CreatedKey, Status> {
        let key = key_of(prefix, lease);
        let put = trireme_task::spawn(Arc::clone(self).put_session_key(key, lease, value));
        put.await.map_err(|error| Status::internal(error.to_string()))?
    }

    async fn put_session_key(self: Arc<Self>, key: Bytes, lease: i64, value: Bytes) -> Result<CreatedKey, Status> {
        let put = Op::Put {
            key: key.clone(),
            value,
            lease,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        let mut txn = if_own(&key, 0, vec![put]);
        txn.failure = vec![Op::Range(RangeRequest::latest(KeyRange::key(key.clone())))];
        let TxnResponse {
            responses, revision, ..
        } = self.store.txn(txn, None).await.map_err(errors::status)?;
        let found = match responses.into_iter().next() {
            Some(OpResponse::Put(_)) => None,
            Some(OpResponse::Range(response)) => response.kvs.into_iter().next(),
            _ => return Err(convert::unexpected_outcome()),
        };
        let session_key = SessionKey {
            etcd: self,
            key,
            created: found.as_ref().map_or(revision, |kv| kv.create_revision),
            kept: false,
        };
        Ok(CreatedKey {
            session_key,
            revision,
            found,
        })
    }

    /// Waits until a key is the oldest below `prefix`. Returns the revision at which it was.
    pub(super) async fn wait_for_turn(&self, prefix: &[u8], own: &SessionKey) -> Result<Revision, Status> {
        self.wait_for_older(prefix, own.created).await?;
        // The lease may have expired meanwhile. etcd does not check that for an election.
        let request = RangeRequest::latest(KeyRange::key(own.key.clone()));
        let found = self.store.range(request, Consistency::Linearizable).await;
        let found = found.map_err(errors::status)?;
        if found.kvs.first().map(|kv| kv.create_revision) != Some(own.created) {
            return Err(Status::unknown("mutex: session is expired"));
        }
        Ok(found.revision)
    }

    /// Waits until no key below `prefix` is older than `created`.
    async fn wait_for_older(&self, prefix: &[u8], created: Revision) -> Result<(), Status> {
        loop {
            let filter = RevisionFilter {
                max_create_revision: created - 1,
                ..RevisionFilter::default()
            };
            let (last, revision) = self.first_by_creation(prefix, true, filter).await?;
            match last {
                Some(kv) => self.wait_deleted(kv.key, revision).await?,
                None => return Ok(()),
            }
        }
    }

    /// Returns the key below `prefix` with the lowest or highest create revision, and the store's revision.
    pub(super) async fn first_by_creation(
        &self,
        prefix: &[u8],
        descending: bool,
        filter: RevisionFilter,
    ) -> Result<(Option<KeyValue>, Revision), Status> {
        let request = RangeRequest {
            limit: 1,
            order: Order {
                by: SortBy::CreateRevision,
                descending,
            },
            filter,
            ..RangeRequest::latest(KeyRange::prefix(Bytes::copy_from_slice(prefix)))
        };
        let response = self.store.range(request, Consistency::Linearizable).await;
        let response = response.map_err(errors::status)?;
        Ok((response.kvs.into_iter().next(), response.revision))
    }

    /// Waits until the key, which exists at `revision`, is deleted.
    async fn wait_deleted(&self, key: Bytes, revision: Revision) -> Result<(), Status> {
        let request = WatchRequest {
            range: KeyRange::key(key),
            start_revision: revision + 1,
        };
        let mut watcher = match self.store.watch(request).await {
            Ok(watcher) => watcher,
            // The caller reads the key again.
            Err(KvError::Compacted { .. }) => return Ok(()),
            Err(error) => return Err(errors::status(error)),
        };
        loop {
            match watcher.next().await {
                Ok(batch) if batch.events.iter().any(|event| event.kind == EventKind::Delete) => return Ok(()),
                Ok(_) => {}
                Err(KvError::Compacted { .. }) => return Ok(()),
                Err(error) => return Err(errors::status(error)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_named_after_their_lease() {
        let check = |lease: i64, expected: &'static str| {
            assert_eq!(key_of(&prefix(b"name").unwrap(), lease), expected);
        };
        check(0x0006_94d7, "name/694d7");
        check(i64::MAX, "name/7fffffffffffffff");
        check(-255, "name/-ff");
    }
}
