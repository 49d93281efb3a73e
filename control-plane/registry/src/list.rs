//! Reads a range slice by slice, for a page in memory or for a streamed response.

use std::sync::Arc;

use bytes::Bytes;
use trireme_auth::{Budget, Permit, Subresource, Verb};
use trireme_base::{
    limits,
    status::{ApiError, Reason},
};
use trireme_kinds::object::{KindOps, ObjectKey};
use trireme_kv::{Consistency, KeyRange, KvError, RangeResponse, Revision, flow_control::ResponseReservation};
use trireme_world::World;

use super::{
    ListRequest, ReadFrom, Registry, Selection, Stored,
    continue_token::ContinueToken,
    list_admission::{ListAdmission, bulk},
    object_range,
    read::{Progress, REVISION_WAITS},
};

/// End of a list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListEnd {
    /// Token of the next page; empty after the last.
    pub continue_token: String,
    /// Number of objects on later pages, if known.
    pub remaining: Option<i64>,
}

/// A list that is read slice by slice. All slices have the same revision.
pub struct ObjectList {
    registry: Arc<Registry>,
    /// The caller's permit, until the first slice has fixed the revision. That for Secrets is checked for each slice.
    unconfirmed: Option<Permit>,
    admission: ListAdmission,
    progress: Progress,
    selection: Selection,
    /// Parameters of an index lookup that is tried before the range is read.
    sought: Option<Sought>,
    /// Namespace that must be as old as the revision that the caller has named. The first read checks it.
    only_namespace: Option<String>,
    /// Common prefix of the store keys, which tokens omit.
    prefix: String,
    /// Store key at which this page starts, unless it is the first one.
    continued_at: Option<Bytes>,
    /// Maximum number of objects; 0 for no limit.
    limit: usize,
    taken: usize,
    /// Size of the returned objects in bytes.
    taken_bytes: usize,
    /// Required freshness of the first read.
    freshness: Consistency,
    /// Counts the caller's reads that wait for a revision.
    waits: Arc<Budget>,
    /// Slices that use memory while the next one is read.
    kept: RetainedSlices,
    /// Size of these slices in bytes.
    held_bytes: usize,
    /// Size of the newest slice in bytes.
    newest_bytes: usize,
    end: Option<ListEnd>,
}

/// Slices that use memory while the next one is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RetainedSlices {
    /// None: the caller has sent them.
    Nothing,
    /// The newest, which is still being sent.
    Newest,
    /// All, until the client has the complete list.
    All,
}

/// Parameters of an index lookup.
struct Sought {
    ops: &'static dyn KindOps,
    namespace: String,
    from: ReadFrom,
}

impl Registry {
    /// Starts a list whose slices are sent one by one. Each reserves memory until the next one is requested.
    ///
    /// # Errors
    /// `BadRequest` for an invalid `continue` token.
    pub fn list_in_slices(
        self: &Arc<Self>,
        permit: &Permit,
        ops: &'static dyn KindOps,
        request: &ListRequest,
    ) -> Result<ObjectList, ApiError> {
        self.begin_list(permit, Verb::List, ops, request, RetainedSlices::Nothing)
    }

    pub(super) fn begin_list(
        self: &Arc<Self>,
        permit: &Permit,
        verb: Verb,
        ops: &'static dyn KindOps,
        request: &ListRequest,
        kept: RetainedSlices,
    ) -> Result<ObjectList, ApiError> {
        let place = ObjectKey::new(request.namespace.as_str(), "");
        permit.require(&[verb], ops.info(), Subresource::None, &place)?;
        self.contact.check(request.from)?;
        let prefix = trireme_kinds::namespace_prefix(ops.info(), &request.namespace);
        let mut progress = Progress::new(ops, selected_range(ops, request, &prefix));
        let (mut sought, mut continued_at) = (None, None);
        if !request.continue_token.is_empty() {
            let token = ContinueToken::decode(&request.continue_token, prefix.as_bytes())?;
            continued_at = Some(token.start.clone());
            progress.begin_at(token.start, token.revision);
        } else if let Some(revision) = request.from.exact_revision() {
            progress.fix(revision);
        } else if is_told_by_indexes(ops, &request.selection) {
            sought = Some(Sought {
                ops,
                namespace: request.namespace.clone(),
                from: request.from,
            });
        }
        let only_namespace = match progress.revision() {
            0 => None,
            _ => permit.only_namespace().map(str::to_owned),
        };
        Ok(ObjectList {
            registry: Arc::clone(self),
            unconfirmed: Some(permit.clone()),
            admission: self.list_admission(permit, request.limit),
            progress,
            selection: request.selection.clone(),
            sought,
            only_namespace,
            prefix,
            continued_at,
            limit: request.limit,
            taken: 0,
            taken_bytes: 0,
            freshness: request.from.consistency(),
            waits: REVISION_WAITS.of_tenant(permit.identity()),
            kept,
            held_bytes: 0,
            newest_bytes: 0,
            end: None,
        })
    }
}

/// Returns true if an index can help. A selector that names one object needs none.
fn is_told_by_indexes(ops: &'static dyn KindOps, selection: &Selection) -> bool {
    selection.only_name().is_none() && World::tells(ops.stored().info(), selection.labels(), selection.fields())
}

/// Returns the part of the range that the selectors leave: one key, if they name it.
fn selected_range(ops: &'static dyn KindOps, request: &ListRequest, prefix: &str) -> KeyRange {
    let has_place = !ops.info().namespaced || !request.namespace.is_empty();
    match request.selection.only_name() {
        Some(name) if has_place => object_range(ops.info(), &ObjectKey::new(request.namespace.as_str(), name)),
        _ => KeyRange::prefix(prefix.to_owned()),
    }
}

impl ObjectList {
    /// Counts the list as bulk work of the caller for whom the server reads it. Call it before the first slice.
    pub fn counted_for(mut self, caller: &Permit) -> Self {
        self.admission = self.registry.bulk_list_admission(caller);
        self
    }

    /// Returns the next objects, possibly none. Call it until [`end`](Self::end) returns a value.
    ///
    /// # Errors
    /// `Expired` if the revision was compacted, `TooManyRequests` if a queue is full.
    pub async fn next(&mut self) -> Result<Vec<Stored>, ApiError> {
        self.read(self.kept).await
    }

    /// Does the same while the newest slice is still being sent, which therefore keeps its reservation.
    pub(super) async fn next_beside(&mut self) -> Result<Vec<Stored>, ApiError> {
        self.read(RetainedSlices::Newest).await
    }

    async fn read(&mut self, kept: RetainedSlices) -> Result<Vec<Stored>, ApiError> {
        self.release(kept);
        let wanted = match self.limit {
            0 => limits::LIST_CHUNK_ITEMS,
            limit => (limit - self.taken).min(limits::LIST_CHUNK_ITEMS),
        };
        let revision = match (self.progress.revision(), self.freshness) {
            (0, Consistency::AtLeast(revision)) | (revision, _) => revision,
        };
        self.registry.await_revision(&self.waits, revision).await?;
        let seat = self.admission.next().await?;
        if let Some(namespace) = self.only_namespace.take() {
            self.registry.require_readable(Some(&namespace), revision).await?;
        }
        let found = self.find().await?;
        let (registry, progress, selection) = (&self.registry, &mut self.progress, &self.selection);
        let has_more = match found {
            Some(found) => registry.add_selected(progress, selection, &found, seat).await?,
            None => {
                let read = (wanted, self.freshness);
                let result = registry.read_on(progress, selection, read, seat).await;
                result.map_err(|error| self.offer_rest(error))?
            }
        };
        if let Some(permit) = &self.unconfirmed {
            self.registry.contact.confirm(permit).await?;
            if permit.guards_secrets() {
                let written_at = self.progress.newest_write();
                self.registry.contact.confirm_secret(permit, written_at).await?;
            } else {
                self.unconfirmed = None;
            }
        }
        let items = self.progress.take_items();
        self.newest_bytes = self.progress.take_bytes();
        self.held_bytes += self.newest_bytes;
        self.admission.keep(self.held_bytes)?;
        self.taken += items.len();
        self.taken_bytes += self.newest_bytes;
        let is_full = self.taken >= self.limit || self.taken_bytes >= limits::LIST_PAGE_BYTES;
        if !has_more {
            self.end = Some(ListEnd::default());
        } else if self.limit > 0 && is_full {
            self.end = Some(self.page_end().await?);
        }
        Ok(items)
    }

    /// Adds a token to the error of an expired page, with which the client can read the page at the latest revision.
    fn offer_rest(&self, error: ApiError) -> ApiError {
        let start = self.continued_at.clone().filter(|_| error.reason() == Reason::Expired);
        let token = start.map(|start| ContinueToken { revision: 0, start }.encode(self.prefix.as_bytes()));
        match token {
            Some(Ok(token)) => error.continued_by(token),
            Some(Err(_)) | None => error,
        }
    }

    /// Releases the reservation of slices that are not needed any more.
    fn release(&mut self, kept: RetainedSlices) {
        self.held_bytes = match kept {
            RetainedSlices::Nothing => 0,
            RetainedSlices::Newest => self.newest_bytes,
            RetainedSlices::All => self.held_bytes,
        };
        self.admission.shrink(self.held_bytes);
    }

    /// Returns true if other bulk requests wait.
    pub(super) fn is_bulk_busy(&self) -> bool {
        self.registry
            .kv
            .flow_control()
            .is_some_and(|flow_control| flow_control.is_bulk_busy())
    }

    /// Looks the selected objects up in an index, once. `None` if the range must be read.
    async fn find(&mut self) -> Result<Option<RangeResponse>, ApiError> {
        let Some(Sought { ops, namespace, from }) = self.sought.take() else {
            return Ok(None);
        };
        self.registry
            .find_selected(ops, &namespace, &self.selection, from, self.limit)
            .await
    }

    /// Returns the revision of the list; 0 before the first slice.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.progress.revision()
    }

    /// Returns the end of the list, after the last object was returned.
    #[must_use]
    pub fn end(&self) -> Option<&ListEnd> {
        self.end.as_ref()
    }

    /// Returns the end of the list if it is known before the last slice. A list without limit has no next page.
    pub fn known_end(&self) -> Option<ListEnd> {
        let is_unbounded = self.limit == 0;
        self.end.clone().or_else(|| is_unbounded.then(ListEnd::default))
    }

    /// Returns a second reader for the remaining objects.
    pub fn rest_again(&self, permit: &Permit) -> Self {
        Self {
            unconfirmed: self.unconfirmed.clone(),
            only_namespace: self.only_namespace.clone(),
            registry: Arc::clone(&self.registry),
            admission: self.registry.list_admission(permit, 0),
            progress: self.progress.rest(),
            selection: self.selection.clone(),
            sought: None,
            continued_at: self.continued_at.clone(),
            prefix: self.prefix.clone(),
            limit: self.limit,
            taken: self.taken,
            taken_bytes: self.taken_bytes,
            freshness: self.freshness,
            waits: Arc::clone(&self.waits),
            kept: self.kept,
            held_bytes: 0,
            newest_bytes: 0,
            end: self.end.clone(),
        }
    }

    /// Returns the reservation of the complete list.
    pub(super) fn into_room(self) -> Option<ResponseReservation> {
        self.admission.into_room()
    }

    async fn page_end(&self) -> Result<ListEnd, ApiError> {
        let (start, revision) = (self.progress.start(), self.progress.revision());
        let kv = &self.registry.kv;
        // With a selector, counting needs a read of all objects. Counting is also skipped while bulk requests wait, so
        // that a page never waits for them.
        let remaining = if self.selection.is_everything() && !self.is_bulk_busy() {
            match kv
                .count_in(bulk(self.admission.flow()), self.progress.range(), revision)
                .await
            {
                Ok(count) => i64::try_from(count).ok(),
                // The count is optional.
                Err(KvError::Overloaded(_)) => None,
                Err(error) => return Err(error.into()),
            }
        } else {
            None
        };
        let token = ContinueToken { revision, start };
        Ok(ListEnd {
            continue_token: token.encode(self.prefix.as_bytes())?,
            remaining,
        })
    }
}
