//! Reads single objects and pages of a range.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use trireme_auth::{Budget, CallerBudgets, Permit, Subresource, Verb};
use trireme_base::{limits, status::ApiError};
use trireme_kinds::object::{KindOps, ObjectKey};
use trireme_kv::{
    Consistency, KeyRange, KeyValue, Kv, KvError, RangeRequest, RangeResponse, Revision,
    flow_control::{ResponseReservation, Seat},
};

use super::{
    Registry, Selection, Stored, conversion::has_converter, large_objects, list::RetainedSlices,
    list_admission::ListAdmission, object_range,
};
use crate::admission::ops_of;

/// Counts the reads of each tenant that wait for a revision.
pub(super) static REVISION_WAITS: LazyLock<CallerBudgets> =
    LazyLock::new(|| CallerBudgets::new(limits::REVISION_WAITS_MAX, None));

/// Freshness of a read, which clients express by a resource version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadFrom {
    /// No version: contains all writes acknowledged before.
    Latest,
    /// Version `0`: any state that this server has.
    Anything,
    /// This revision or a later one.
    NotOlderThan(Revision),
    /// Exactly this revision. Only for lists.
    Exactly(Revision),
}

/// Parameters of a list.
#[derive(Debug, Clone)]
pub struct ListRequest {
    /// Namespace; empty for all.
    pub namespace: String,
    /// Selectors.
    pub selection: Selection,
    /// Maximum number of objects; 0 for no limit.
    pub limit: usize,
    /// Token of the previous page; empty for the first page.
    pub continue_token: String,
    /// Freshness of the first page.
    pub from: ReadFrom,
}

/// A page of a list.
#[derive(Debug)]
pub struct ListPage {
    /// Objects, ordered by namespace and name.
    pub items: Vec<Stored>,
    /// Revision of all pages.
    pub revision: Revision,
    /// Token of the next page; empty if this is the last.
    pub continue_token: String,
    /// Number of objects on later pages, if known.
    pub remaining: Option<i64>,
    /// Memory reservation of the page, until the client has received it.
    pub room: Option<ResponseReservation>,
}

impl ReadFrom {
    /// Parses a `resourceVersion`.
    ///
    /// # Errors
    /// `BadRequest` if it is not a number.
    pub fn parse(resource_version: &str) -> Result<Self, ApiError> {
        match resource_version {
            "" => Ok(Self::Latest),
            "0" => Ok(Self::Anything),
            text => super::change::parse_revision(text).map(Self::NotOlderThan),
        }
    }

    pub(super) fn consistency(self) -> Consistency {
        match self {
            Self::Latest => Consistency::Linearizable,
            Self::Anything => Consistency::Serializable,
            Self::NotOlderThan(revision) | Self::Exactly(revision) => Consistency::AtLeast(revision),
        }
    }

    pub(super) fn exact_revision(self) -> Option<Revision> {
        match self {
            Self::Exactly(revision) => Some(revision),
            Self::Latest | Self::Anything | Self::NotOlderThan(_) => None,
        }
    }
}

/// State of a list that is being read.
pub(super) struct Progress {
    /// Kind in the version in which the objects are shown.
    ops: &'static dyn KindOps,
    range: KeyRange,
    revision: Revision,
    items: Vec<Stored>,
    /// Size of the items in bytes.
    bytes: usize,
}

/// Returns the revision of the last acknowledged write, confirmed by a majority.
///
/// # Errors
/// `ServiceUnavailable` without a majority.
pub async fn latest_revision(kv: &dyn Kv) -> Result<Revision, ApiError> {
    Ok(kv.range(nothing(), Consistency::Linearizable).await?.revision)
}

/// Returns a read that finds no object.
fn nothing() -> RangeRequest {
    RangeRequest {
        count_only: true,
        ..RangeRequest::latest(KeyRange::key("/"))
    }
}

impl Registry {
    /// Reads one object.
    ///
    /// # Errors
    /// `NotFound`, and those of the store.
    pub async fn get(
        &self,
        permit: &Permit,
        ops: &'static dyn KindOps,
        key: &ObjectKey,
        from: ReadFrom,
    ) -> Result<Stored, ApiError> {
        self.get_part(permit, ops, Subresource::None, key, from).await
    }

    /// Reads one object to return one of its subresources.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub async fn get_part(
        &self,
        permit: &Permit,
        ops: &'static dyn KindOps,
        part: Subresource,
        key: &ObjectKey,
        from: ReadFrom,
    ) -> Result<Stored, ApiError> {
        let verbs: &[Verb] = if part.is_stream() {
            &[Verb::Create, Verb::Get]
        } else {
            &[Verb::Get]
        };
        permit.require(verbs, ops.info(), part, key)?;
        self.contact.check(from)?;
        if let Consistency::AtLeast(revision) = from.consistency() {
            let waits = REVISION_WAITS.of_tenant(permit.identity());
            self.await_revision(&waits, revision).await?;
        }
        let found = self.read_one(ops, key, from.consistency()).await?;
        self.contact.confirm(permit).await?;
        let found = found.ok_or_else(|| ApiError::not_found(ops.info(), &key.name))?;
        self.contact.confirm_secret(permit, found.revision()).await?;
        self.convert(ops, &[&found]).await?;
        Ok(found)
    }

    /// Reads a page of a list. All pages have the same revision.
    ///
    /// # Errors
    /// `BadRequest` for an invalid `continue` token, `Expired` if its revision was compacted.
    pub async fn list(
        self: &Arc<Self>,
        permit: &Permit,
        ops: &'static dyn KindOps,
        request: &ListRequest,
    ) -> Result<ListPage, ApiError> {
        let mut list = self.begin_list(permit, Verb::List, ops, request, RetainedSlices::All)?;
        let mut items = Vec::new();
        let end = loop {
            items.append(&mut list.next().await?);
            if let Some(end) = list.end() {
                break end.clone();
            }
        };
        Ok(ListPage {
            items,
            revision: list.revision(),
            continue_token: end.continue_token,
            remaining: end.remaining,
            room: list.into_room(),
        })
    }

    /// Returns a revision that contains all acknowledged writes.
    ///
    /// # Errors
    /// `ServiceUnavailable` without a leader.
    pub async fn latest_revision(&self, ops: &'static dyn KindOps) -> Result<Revision, ApiError> {
        let request = RangeRequest {
            limit: 1,
            keys_only: true,
            ..RangeRequest::latest(KeyRange::prefix(trireme_kinds::namespace_prefix(ops.info(), "")))
        };
        Ok(self.bounded_range(request, Consistency::Linearizable).await?.revision)
    }

    /// Waits for a seat and reads the next slice of a range.
    pub(super) async fn read_with_seat(
        &self,
        admission: &mut ListAdmission,
        progress: &mut Progress,
        selection: &Selection,
    ) -> Result<(Vec<Stored>, bool), ApiError> {
        admission.release();
        let seat = admission.next().await?;
        let read = (limits::LIST_CHUNK_ITEMS, Consistency::Linearizable);
        let has_more = self.read_on(progress, selection, read, seat).await?;
        admission.keep(progress.take_bytes())?;
        Ok((progress.take_items(), has_more))
    }

    /// Reads at most `limit` further objects, and adds the selected ones to `progress`. The first read has the given
    /// freshness, and later ones use its revision. Returns false after the last object.
    pub(super) async fn read_on(
        &self,
        progress: &mut Progress,
        selection: &Selection,
        (limit, freshness): (usize, Consistency),
        seat: Option<Seat>,
    ) -> Result<bool, ApiError> {
        let consistency = match progress.revision {
            0 => freshness,
            // Every replica with this revision returns the same.
            revision => Consistency::AtLeast(revision),
        };
        let answer = self.read_chunk(progress, limit, consistency).await?;
        self.add_selected(progress, selection, &answer, seat).await
    }

    /// Adds the selected objects of a response to `progress`. Returns false after the last object. The seat is free as soon as a
    /// webhook is asked, so that others do not wait for it.
    pub(super) async fn add_selected(
        &self,
        progress: &mut Progress,
        selection: &Selection,
        answer: &RangeResponse,
        mut seat: Option<Seat>,
    ) -> Result<bool, ApiError> {
        // Evictions and deletions of collections decode all objects of a kind.
        large_objects::note_changed(answer.kvs.iter().map(|found| found.value.len()).sum()).await;
        let found = progress.objects_of(answer);
        if has_converter(progress.ops.info()) {
            seat = None;
            let objects: Vec<&Stored> = found.iter().map(|(stored, _)| stored).collect();
            self.convert(progress.ops, &objects).await?;
        }
        let has_more = progress.add(answer, found, selection);
        drop(seat);
        has_more
    }

    async fn read_chunk(
        &self,
        progress: &Progress,
        limit: usize,
        consistency: Consistency,
    ) -> Result<RangeResponse, ApiError> {
        let request = RangeRequest {
            limit,
            revision: progress.revision,
            bytes_max: limits::LIST_CHUNK_BYTES,
            ..RangeRequest::latest(progress.range.clone())
        };
        match self.bounded_range(request, consistency).await {
            Err(KvError::Compacted { .. }) => Err(ApiError::expired(
                "The provided continue parameter is too old to display a consistent list result. You must start a new list \
                 without the continue parameter.",
            )),
            other => Ok(other?),
        }
    }

    pub(super) async fn read_one(
        &self,
        ops: &'static dyn KindOps,
        key: &ObjectKey,
        consistency: Consistency,
    ) -> Result<Option<Stored>, ApiError> {
        let request = RangeRequest::latest(object_range(ops.info(), key));
        let answer = self.bounded_range(request, consistency).await?;
        let stored = |kv: &KeyValue| Stored::new(ops, key.clone(), kv.value.clone(), kv.mod_revision);
        Ok(answer.kvs.first().map(stored))
    }

    /// Reads one version of an object, unconverted: the current one, or else the one at revision `seen_at`. Returns `None` if
    /// neither is `version`. The caller has checked that its client may read that version.
    pub async fn read_version(
        &self,
        (ops, key): (&'static dyn KindOps, &ObjectKey),
        version: Revision,
        seen_at: Revision,
    ) -> Result<Option<Stored>, ApiError> {
        let latest = || RangeRequest::latest(object_range(ops.info(), key));
        let earlier = RangeRequest {
            revision: seen_at,
            ..latest()
        };
        for request in [latest(), earlier] {
            let answer = self.bounded_range(request, Consistency::Serializable).await?;
            if let Some(kv) = answer.kvs.first().filter(|kv| kv.mod_revision == version) {
                return Ok(Some(Stored::new(ops, key.clone(), kv.value.clone(), version)));
            }
        }
        Ok(None)
    }

    /// Returns the first revision that a caller may read whose permission holds only in `namespace`. Earlier revisions can show a
    /// deleted namespace of the same name, which was another tenant's.
    pub(super) async fn first_readable(&self, namespace: Option<&str>) -> Result<Revision, ApiError> {
        let Some(name) = namespace else { return Ok(0) };
        let request = RangeRequest {
            keys_only: true,
            ..RangeRequest::latest(object_range(ops_of("", "namespaces").info(), &ObjectKey::new("", name)))
        };
        let response = self.kv.range(request, Consistency::Serializable).await?;
        // Bindings outlive a namespace that was finalized by force.
        Ok(response
            .kvs
            .first()
            .map_or(response.revision, |found| found.create_revision))
    }

    /// Treats a revision before [`first_readable`](Self::first_readable) as compacted, so that the client lists again.
    pub(super) async fn require_readable(&self, namespace: Option<&str>, revision: Revision) -> Result<(), ApiError> {
        let first = self.first_readable(namespace).await?;
        if revision < first {
            return Err(ApiError::too_old(revision, first));
        }
        Ok(())
    }

    /// Waits until this server has a revision that a caller has named. It may never come, so a list must not have its seat yet.
    pub(super) async fn await_revision(&self, waits: &Arc<Budget>, requested: Revision) -> Result<(), KvError> {
        let current = self.kv.applied_revision();
        if requested > current {
            let _slot = waits.slot().ok_or(KvError::FutureRevision { requested, current })?;
            self.bounded_range(nothing(), Consistency::AtLeast(requested)).await?;
        }
        Ok(())
    }

    /// Reads a range, and gives up if the requested revision does not arrive in time.
    pub(super) async fn bounded_range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> Result<RangeResponse, KvError> {
        let read = self.kv.range(request, consistency);
        let Consistency::AtLeast(revision) = consistency else {
            return read.await;
        };
        let late = |_| KvError::FutureRevision {
            requested: revision,
            current: self.kv.applied_revision(),
        };
        tokio::time::timeout(limits::REVISION_WAIT, read).await.map_err(late)?
    }
}

impl Progress {
    pub(super) fn new(ops: &'static dyn KindOps, range: KeyRange) -> Self {
        Self {
            ops,
            range,
            revision: 0,
            items: Vec::new(),
            bytes: 0,
        }
    }

    /// Continues after a page, at its revision.
    pub(super) fn begin_at(&mut self, start: Bytes, revision: Revision) {
        self.range.start = start;
        self.revision = revision;
    }

    /// Fixes the revision.
    pub(super) fn fix(&mut self, revision: Revision) {
        self.revision = revision;
    }

    /// Returns the range that is left to read.
    pub(super) fn range(&self) -> KeyRange {
        self.range.clone()
    }

    /// Returns the start of that range.
    pub(super) fn start(&self) -> Bytes {
        self.range.start.clone()
    }

    /// Returns the state of a second reader for that range.
    pub(super) fn rest(&self) -> Self {
        Self {
            revision: self.revision,
            ..Self::new(self.ops, self.range.clone())
        }
    }

    /// Takes the items out.
    pub(super) fn take_items(&mut self) -> Vec<Stored> {
        std::mem::take(&mut self.items)
    }

    /// Returns the revision of the newest object that is not taken yet; 0 if there is none.
    pub(super) fn newest_write(&self) -> Revision {
        self.items.iter().map(Stored::revision).max().unwrap_or(0)
    }

    /// Takes the size of the items out, in bytes.
    pub(super) fn take_bytes(&mut self) -> usize {
        std::mem::take(&mut self.bytes)
    }

    /// Returns the revision; 0 before the first read.
    pub(super) fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the objects of a response with their sizes in bytes.
    fn objects_of(&self, answer: &RangeResponse) -> Vec<(Stored, usize)> {
        let object = |kv: &KeyValue| {
            let stored = Stored::of_kind(self.ops, kv);
            if stored.is_none() {
                tracing::warn!(key = %kv.key.escape_ascii(), "skipped a key that is not an object's");
            }
            Some((stored?, kv.bytes()))
        };
        answer.kvs.iter().filter_map(object).collect()
    }

    /// Adds the selected objects of a response, and continues after it at its revision. Returns false after the last
    /// object.
    fn add(
        &mut self,
        answer: &RangeResponse,
        found: Vec<(Stored, usize)>,
        selection: &Selection,
    ) -> Result<bool, ApiError> {
        if self.revision == 0 {
            self.revision = answer.revision;
        }
        for (mut stored, bytes) in found {
            if selection.matches(&stored)? {
                // A selector decodes the object, but it counts with its stored size.
                stored.drop_decoded();
                self.bytes += bytes;
                self.items.push(stored);
            }
        }
        let last = answer.kvs.last().filter(|_| answer.more);
        if let Some(last) = last {
            self.range = self.range.after(&last.key);
        }
        Ok(last.is_some())
    }
}
