//! Watches a range on this server's replica. Each change is delivered once and in order (invariant I3).

use std::{collections::VecDeque, pin::Pin, sync::Arc};

use futures::{
    FutureExt,
    future::{BoxFuture, try_join_all},
};
use tokio::time::{Instant, Sleep};
use trireme_auth::{Permit, Subresource, Verb};
use trireme_base::{limits, limits::CONVERTED_EVENTS_CONCURRENT, status::ApiError};
use trireme_kinds::object::{KindOps, ObjectKey};
use trireme_kv::{KeyRange, KvError, Revision, Watcher};

use super::{
    Registry, Selection,
    contact::Contact,
    conversion::has_converter,
    list_admission::ListAdmission,
    object_range,
    read::Progress,
    shared_events::{SharedEvent, SharedEvents},
    topics,
    unread_watches::{CountedBatch, WatchTicket},
    watch_object::WatchObject,
};

/// Parameters of a watch.
#[derive(Debug, Clone)]
pub struct WatchRequest {
    /// Namespace; empty for all.
    pub namespace: String,
    /// Object name; empty for all.
    pub name: String,
    /// Selectors.
    pub selection: Selection,
    /// Revision after which changes are delivered; 0 to deliver the existing objects first.
    pub start: Revision,
    /// Requests periodic bookmarks.
    pub bookmarks: bool,
}

/// An event of a watch.
#[derive(Debug)]
pub enum WatchChange {
    /// An object was created, or matches the selectors now.
    Added(Arc<WatchObject>),
    /// An object changed.
    Modified(Arc<WatchObject>),
    /// An object was deleted, or no longer matches the selectors. Contains its last state, at the revision of this
    /// change.
    Deleted(Arc<WatchObject>),
    /// All changes up to a revision were delivered.
    Bookmark {
        /// The revision.
        revision: Revision,
        /// True if all objects that existed at the start were delivered.
        initial_events_end: bool,
    },
}

/// A running watch. It ends when it is dropped.
pub struct ObjectWatch {
    /// Existing objects that are not delivered yet.
    present: Option<Present>,
    /// Set if a webhook converts the objects.
    converter: Option<Arc<Registry>>,
    /// Events that are not converted yet, with their revisions.
    unconverted: VecDeque<(Revision, Arc<SharedEvent>)>,
    watcher: Box<dyn Watcher>,
    shared_events: Arc<SharedEvents>,
    ops: &'static dyn KindOps,
    selection: Selection,
    pending: VecDeque<WatchChange>,
    /// Counts the last batch of events for the caller.
    counted: Option<CountedBatch>,
    bookmarks: bool,
    /// All changes up to this revision are delivered or in `pending`.
    position: Revision,
    /// Revision of the last event that the client received.
    told: Revision,
    /// Timer of the next bookmark. It is kept between changes, so that not each of them creates a timer.
    bookmark_due: Pin<Box<Sleep>>,
    /// Completes when this server's replica is no longer updated, or when the definition of a custom kind changes. Kept
    /// between changes, too.
    contact_lost: BoxFuture<'static, ApiError>,
    /// Completes when the caller may no longer watch these objects.
    permission_lost: BoxFuture<'static, ApiError>,
    /// Revision at which a revocable permission was confirmed. Missed changes would reach the watch before their revocation does.
    confirmed_at: Option<(Arc<Contact>, Revision)>,
    /// Permit of a watch of Secrets, and the revision of the newest Secret for which it was confirmed.
    secrets_permit: Option<(Box<Permit>, Revision)>,
}

impl Registry {
    /// Starts a watch.
    ///
    /// # Errors
    /// `Expired` if the start revision was compacted.
    pub async fn watch(
        self: &Arc<Self>,
        permit: &Permit,
        ops: &'static dyn KindOps,
        request: WatchRequest,
    ) -> Result<ObjectWatch, ApiError> {
        let place = ObjectKey::new(request.namespace.as_str(), request.name.as_str());
        permit.require(&[Verb::Watch], ops.info(), Subresource::None, &place)?;
        self.contact.check_current()?;
        let range = watched_range(ops, &request);
        let mut pending = VecDeque::new();
        let mut position = request.start;
        let mut present = None;
        if request.start == 0 {
            let mut reading = Present {
                registry: Arc::clone(self),
                admission: self.bulk_list_admission(permit),
                progress: Progress::new(ops, range.clone()),
            };
            // The first slice determines the revision after which changes follow.
            let has_more = reading.read(&request.selection, &mut pending).await?;
            position = reading.progress.revision();
            present = has_more.then_some(reading);
        } else {
            self.require_readable(permit.only_namespace(), request.start).await?;
        }
        let watch = trireme_kv::WatchRequest {
            range,
            start_revision: position + 1,
        };
        let watcher = match topics::topic_filter(ops, &request) {
            Some(filter) => self.kv.watch_topic(watch, filter).await,
            None => self.kv.watch(watch).await,
        };
        let watcher = watcher.map_err(too_old)?;
        let is_revocable = permit.identity().role().is_revocable();
        let confirmed_at = is_revocable.then(|| (self.contact.clone(), self.applied_revision()));
        self.contact.confirm(permit).await?;
        Ok(ObjectWatch {
            confirmed_at,
            secrets_permit: permit.guards_secrets().then(|| (Box::new(permit.clone()), 0)),
            present,
            converter: has_converter(ops.info()).then(|| Arc::clone(self)),
            unconverted: VecDeque::new(),
            watcher,
            shared_events: Arc::clone(&self.shared_events),
            ops,
            selection: request.selection,
            pending,
            counted: None,
            bookmarks: request.bookmarks,
            position,
            told: position,
            bookmark_due: Box::pin(tokio::time::sleep(limits::BOOKMARK_PERIOD)),
            contact_lost: if ops.info().is_custom() {
                let replaced = permit.identity().authorizer().replaced(ops.info());
                futures::future::select(self.contact.lost(), replaced)
                    .map(|lost| lost.factor_first().0)
                    .boxed()
            } else {
                self.contact.lost()
            },
            permission_lost: permit.lost(self.environment.timestamp().as_second()),
        })
    }
}

/// Existing objects, read slice by slice at the client's pace.
struct Present {
    registry: Arc<Registry>,
    admission: ListAdmission,
    progress: Progress,
}

impl Present {
    /// Reads the next slice. Returns false after the last.
    async fn read(&mut self, selection: &Selection, pending: &mut VecDeque<WatchChange>) -> Result<bool, ApiError> {
        let read = self
            .registry
            .read_with_seat(&mut self.admission, &mut self.progress, selection);
        let (objects, has_more) = read.await?;
        let present = objects.into_iter().map(|stored| Arc::new(WatchObject::alone(stored)));
        pending.extend(present.map(WatchChange::Added));
        if !has_more {
            pending.push_back(WatchChange::Bookmark {
                revision: self.progress.revision(),
                initial_events_end: true,
            });
        }
        Ok(has_more)
    }
}

fn watched_range(ops: &'static dyn KindOps, request: &WatchRequest) -> KeyRange {
    let name = if request.name.is_empty() {
        request.selection.only_name()
    } else {
        Some(request.name.as_str())
    };
    match name {
        Some(name) if !ops.info().namespaced || !request.namespace.is_empty() => {
            object_range(ops.info(), &ObjectKey::new(request.namespace.as_str(), name))
        }
        _ => KeyRange::prefix(trireme_kinds::namespace_prefix(ops.info(), &request.namespace)),
    }
}

fn too_old(error: KvError) -> ApiError {
    match error {
        KvError::Compacted { requested, oldest } => ApiError::too_old(requested - 1, oldest),
        other => other.into(),
    }
}

impl ObjectWatch {
    /// Counts the events that wait in this watch for the holder of a ticket.
    pub fn counted_for(mut self, ticket: &WatchTicket) -> Self {
        self.counted = ticket.batch();
        self
    }

    /// Waits for the next event.
    ///
    /// # Errors
    /// `Expired` if the watch is too far behind; `ServiceUnavailable` if the server stops, is cut off, or has no room for the events;
    /// `Forbidden` or `Unauthorized` if the caller may not watch any more. The watch has then ended.
    pub async fn next(&mut self) -> Result<WatchChange, ApiError> {
        loop {
            self.confirm_next_secret().await?;
            if let Some(change) = self.pending.pop_front() {
                return Ok(change);
            }
            if let Some(present) = &mut self.present {
                if !present.read(&self.selection, &mut self.pending).await? {
                    self.present = None;
                }
                continue;
            }
            if !self.unconverted.is_empty() {
                self.convert().await?;
                continue;
            }
            self.count_waiting()?;
            let untold = self.bookmarks && self.position > self.told;
            let batch = tokio::select! {
                biased;
                error = &mut self.permission_lost => return Err(error),
                batch = self.watcher.next() => batch.map_err(too_old)?,
                // Send bookmarks even without changes, because clients can wait for a revision.
                () = self.bookmark_due.as_mut(), if untold => {
                    self.bookmark_due.as_mut().reset(Instant::now() + limits::BOOKMARK_PERIOD);
                    self.told = self.position;
                    return Ok(WatchChange::Bookmark { revision: self.position, initial_events_end: false });
                }
                error = &mut self.contact_lost => return Err(error),
            };
            if let Some((contact, revision)) = &self.confirmed_at {
                contact.check_current_since(*revision)?;
            }
            for event in &batch.events {
                let Some(shared) = self.shared_events.share(self.ops, event) else {
                    continue;
                };
                let revision = event.kv.mod_revision;
                if self.converter.is_some() {
                    self.unconverted.push_back((revision, shared));
                } else {
                    self.add(revision, &shared)?;
                }
            }
            self.position = self.position.max(batch.progress);
            self.count_waiting()?;
        }
    }

    /// Checks that the caller may get the next Secret. If the caller drops this future, no event is lost.
    async fn confirm_next_secret(&mut self) -> Result<(), ApiError> {
        if let Some((permit, confirmed)) = &mut self.secrets_permit
            && let Some((contact, _)) = &self.confirmed_at
            && let Some(WatchChange::Added(next) | WatchChange::Modified(next) | WatchChange::Deleted(next)) =
                self.pending.front()
            && next.revision() > *confirmed
        {
            contact.confirm_secret(permit, next.revision()).await?;
            *confirmed = next.revision();
        }
        Ok(())
    }

    /// Counts the events that wait now, instead of the former ones.
    fn count_waiting(&mut self) -> Result<(), ApiError> {
        let Some(counted) = &mut self.counted else {
            return Ok(());
        };
        let pending = self.pending.iter().filter_map(|change| match change {
            WatchChange::Added(told) | WatchChange::Modified(told) | WatchChange::Deleted(told) => Some(told),
            WatchChange::Bookmark { .. } => None,
        });
        let unconverted = self
            .unconverted
            .iter()
            .flat_map(|(_, event)| event.before.iter().chain(&event.after));
        counted.hold(pending.chain(unconverted))
    }

    /// Adds a change to the pending ones, if the client selects it.
    fn add(&mut self, revision: Revision, event: &SharedEvent) -> Result<(), ApiError> {
        if let Some(change) = change_of(event, &self.selection)? {
            self.told = revision;
            self.pending.push_back(change);
        }
        Ok(())
    }

    /// Lets the webhook convert the next events, and adds them. If the caller drops this future, no event is lost.
    async fn convert(&mut self) -> Result<(), ApiError> {
        let Some(registry) = &self.converter else { return Ok(()) };
        let next = self.unconverted.iter().take(CONVERTED_EVENTS_CONCURRENT);
        let conversions: Vec<_> = next.map(|(_, event)| event.convert(registry, self.ops)).collect();
        let count = conversions.len();
        tokio::select! {
            biased;
            error = &mut self.permission_lost => return Err(error),
            converted = try_join_all(conversions) => drop(converted?),
        }
        let converted: Vec<_> = self.unconverted.drain(..count).collect();
        converted
            .iter()
            .try_for_each(|(revision, event)| self.add(*revision, event))
    }

    /// Returns the revision up to which changes were delivered or are pending.
    #[must_use]
    pub fn position(&self) -> Revision {
        self.position
    }

    /// Returns true if events wait to be delivered.
    #[must_use]
    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }
}

/// Converts an event for a client that sees only selected objects: an object that starts to match is added, one that
/// stops to match is deleted.
fn change_of(event: &SharedEvent, selection: &Selection) -> Result<Option<WatchChange>, ApiError> {
    let [before, after] = event.selected(selection)?;
    Ok(match (before, after) {
        (None, Some(after)) => Some(WatchChange::Added(after)),
        (Some(_), Some(after)) => Some(WatchChange::Modified(after)),
        (Some(before), None) => Some(WatchChange::Deleted(before)),
        (None, None) => None,
    })
}
