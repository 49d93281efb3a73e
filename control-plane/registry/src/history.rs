//! Reads the earlier versions of one object. It shows nothing that a watch from an old revision does not show.

use trireme_auth::{Permit, Subresource, Verb};
use trireme_base::{
    limits::{HISTORY_PAGE_BYTES, HISTORY_PAGE_VERSIONS, HISTORY_SEARCH_TIMEOUT},
    status::ApiError,
};
use trireme_kinds::object::{KindOps, ObjectKey};
use trireme_kv::{
    Consistency, EventKind, KeyRange, KvError, RangeRequest, Revision, WatchRequest, flow_control::ResponseReservation,
};

use super::{Registry, Stored, latest_revision, object_range};

/// One write of an object.
#[derive(Debug)]
pub enum ObjectWrite {
    /// The object was created.
    Created(Stored),
    /// The object was updated.
    Changed(Stored),
    /// The object was deleted at this revision.
    Deleted(Revision),
}

/// A page of an object's history.
#[derive(Debug, Default)]
pub struct HistoryPage {
    /// Newest first.
    pub writes: Vec<ObjectWrite>,
    /// Revision at which the next page starts; 0 if the store has nothing older.
    pub next_revision: Revision,
    /// Stored size of all versions.
    pub bytes: usize,
    /// Counts the versions as unread responses of the caller.
    room: Vec<ResponseReservation>,
}

impl Registry {
    /// Reads the writes of an object backwards from `start`, or from the latest one if `start` is 0.
    pub async fn history(
        &self,
        permit: &Permit,
        ops: &'static dyn KindOps,
        key: &ObjectKey,
        start: Revision,
    ) -> Result<HistoryPage, ApiError> {
        permit.require(&[Verb::Watch], ops.info(), Subresource::None, key)?;
        if key.name.is_empty() || start < 0 {
            return Err(ApiError::bad_request(
                "a history needs the name of an object, and a revision that is not negative",
            ));
        }
        let range = object_range(ops.info(), key);
        let latest = latest_revision(&*self.kv).await?;
        if start > latest {
            let message = format!("revision {start} does not exist yet; the latest is {latest}");
            return Err(ApiError::bad_request(message));
        }
        let mut revision = if start == 0 { latest } else { start };
        let mut deletions: Option<Vec<Revision>> = None;
        let mut page = HistoryPage::default();
        let first = self.first_readable(permit.only_namespace()).await?.max(1);
        while revision >= first {
            if page.writes.len() >= HISTORY_PAGE_VERSIONS || page.bytes >= HISTORY_PAGE_BYTES {
                page.next_revision = revision;
                break;
            }
            let request = RangeRequest {
                revision,
                ..RangeRequest::latest(range.clone())
            };
            let seat = self.acquire_seat(permit, 0).await?;
            let response = match self.kv.range(request, Consistency::Serializable).await {
                Err(KvError::Compacted { .. }) => break,
                response => response?,
            };
            // Neither a conversion webhook nor the search for deletions may hold a seat.
            drop(seat);
            if let Some(found) = response.kvs.first() {
                self.contact.confirm_secret(permit, found.mod_revision).await?;
                page.room.extend(self.room_for(permit.requester(0), found.value.len())?);
                let stored = Stored::new(ops, key.clone(), found.value.clone(), found.mod_revision);
                self.convert(ops, &[&stored]).await?;
                page.writes.push(if found.version == 1 {
                    ObjectWrite::Created(stored)
                } else {
                    ObjectWrite::Changed(stored)
                });
                page.bytes += found.value.len();
                revision = found.mod_revision - 1;
                continue;
            }
            if deletions.is_none() {
                deletions = Some(self.deletions(&range, revision).await?);
            }
            let mut known = deletions.iter().flatten();
            let Some(deleted) = known.rfind(|deleted| (first..=revision).contains(*deleted)).copied() else {
                break;
            };
            page.writes.push(ObjectWrite::Deleted(deleted));
            revision = deleted - 1;
        }
        Ok(page)
    }

    /// Returns the revisions at which a key was deleted, ascending, at least up to `end`. A read cannot tell when a key went.
    async fn deletions(&self, range: &KeyRange, end: Revision) -> Result<Vec<Revision>, ApiError> {
        let search = async {
            let mut start = 1;
            loop {
                match self.deletions_between(range, start, end).await {
                    Err(KvError::Compacted { oldest, .. }) => start = oldest.max(start + 1),
                    found => return found,
                }
            }
        };
        let late =
            |_| ApiError::unavailable("the search in the history took too long; try again when the load is lower");
        Ok(tokio::time::timeout(HISTORY_SEARCH_TIMEOUT, search)
            .await
            .map_err(late)??)
    }

    async fn deletions_between(
        &self,
        range: &KeyRange,
        start: Revision,
        end: Revision,
    ) -> Result<Vec<Revision>, KvError> {
        let request = WatchRequest {
            range: range.clone(),
            start_revision: start,
        };
        let mut watcher = self.kv.watch(request).await?;
        let (mut found, mut progress) = (Vec::new(), start - 1);
        while progress < end {
            let batch = watcher.next().await?;
            let deletions = batch.events.iter().filter(|event| event.kind == EventKind::Delete);
            found.extend(deletions.map(|event| event.kv.mod_revision));
            progress = batch.progress;
        }
        Ok(found)
    }
}
