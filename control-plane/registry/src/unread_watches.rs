//! Limits the watches whose client does not read (invariant I9).
//!
//! Each of them holds a slice of objects and their encoding. A user with too many cannot start further ones. Running watches go on,
//! unless their tables, large events and other unshared data exceed a limit in bytes.
//! Idle watches hold memory, too, so all open ones have a larger limit.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use trireme_auth::{Budget, CallerBudgets, Identity, Role, Slot, tenant_of};
use trireme_base::{
    limits::{
        BODY_RETRY, SELECTOR_BYTES_A_BYTE, SHARED_EVENT_UNCOUNTED_BYTES, UNREAD_WATCHES_MAX,
        WATCH_BATCH_COUNTED_MAX_BYTES, WATCH_BYTES,
        scaled::{OPEN_WATCHES_BYTES, UNREAD_WATCHES_BYTES},
    },
    status::ApiError,
};

use super::{Registry, Selection, WatchObject};

/// Counts the watches of each tenant that start, or whose data is not sent yet.
pub(super) struct UnreadWatches {
    /// `open` limits the sum.
    unread: CallerBudgets,
    /// Estimated memory of all open watches.
    open: CallerBudgets,
    /// Bytes of unsent pieces that watches do not share, and of those in `large`.
    unshared: CallerBudgets,
    large: Arc<LargeEvents>,
}

/// Slots of large shared events that are not sent yet, by the addresses of the budget and of the event, and by its size.
///
/// An unread event stays in memory after the cache has dropped it. So it counts once for each tenant.
#[derive(Default)]
struct LargeEvents(Mutex<BTreeMap<(usize, usize, usize), Weak<Slot>>>);

impl LargeEvents {
    fn slot(&self, budget: &Arc<Budget>, address: usize, bytes: usize) -> Option<Arc<Slot>> {
        let key = (Arc::as_ptr(budget).addr(), address, bytes);
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(slot) = slots.get(&key).and_then(Weak::upgrade) {
            return Some(slot);
        }
        let slot = Arc::new(budget.slot_of(bytes)?);
        slots.retain(|_, slot| slot.strong_count() > 0);
        slots.insert(key, Arc::downgrade(&slot));
        Some(slot)
    }
}

/// Counts the objects that a watch has read from the store, but not encoded yet.
pub(super) struct CountedBatch {
    unshared: Arc<Budget>,
    large: Arc<LargeEvents>,
    slot: Option<Arc<Slot>>,
}

impl CountedBatch {
    /// Counts these objects instead of the former ones. Watches of a tenant with the same objects share a slot.
    ///
    /// # Errors
    /// `ServiceUnavailable` if they do not fit. Clients then resume the watch.
    pub(super) fn hold<'a>(&mut self, objects: impl Iterator<Item = &'a Arc<WatchObject>>) -> Result<(), ApiError> {
        self.slot = None;
        let (mut addresses, mut bytes) = (0_usize, 0);
        for object in objects {
            addresses = addresses.wrapping_add(Arc::as_ptr(object).addr());
            bytes += object.size_bytes();
        }
        if bytes > SHARED_EVENT_UNCOUNTED_BYTES {
            let slot = self
                .large
                .slot(&self.unshared, addresses, bytes.min(WATCH_BATCH_COUNTED_MAX_BYTES));
            self.slot = Some(
                slot.ok_or_else(|| ApiError::unavailable("too many events are unread; read or close other watches"))?,
            );
        }
        Ok(())
    }
}

/// Permission to start one watch.
pub struct WatchTicket(Option<CountedWatch>);

struct CountedWatch {
    budget: Arc<Budget>,
    unshared: Arc<Budget>,
    large: Arc<LargeEvents>,
    /// Counts the watch until its stream is first read from.
    starting: Option<Arc<Slot>>,
    /// The slot that the unsent pieces of the watch share.
    slot: Weak<Slot>,
    _memory: Slot,
}

impl Default for UnreadWatches {
    fn default() -> Self {
        Self {
            unread: CallerBudgets::new(UNREAD_WATCHES_MAX, Some(usize::MAX)),
            open: CallerBudgets::scaled(OPEN_WATCHES_BYTES),
            unshared: CallerBudgets::scaled(UNREAD_WATCHES_BYTES),
            large: Arc::default(),
        }
    }
}

impl UnreadWatches {
    fn ticket(&self, user: &str, selector_bytes: usize) -> Result<WatchTicket, ApiError> {
        let tenant = tenant_of(user, false);
        let (budget, open) = (self.unread.of(tenant.as_str()), self.open.of(tenant.as_str()));
        let Some(slot) = budget.slot().map(Arc::new) else {
            let message =
                format!("too many requests: {UNREAD_WATCHES_MAX} watches are starting or unread; read or close them");
            return Err(ApiError::too_many_requests(message, BODY_RETRY));
        };
        let bytes = WATCH_BYTES + selector_bytes * SELECTOR_BYTES_A_BYTE;
        let Some(memory) = open.slot_of(bytes) else {
            let message = "too many requests: too many watches are open; close some, or use shorter selectors";
            return Err(ApiError::too_many_requests(message.to_owned(), BODY_RETRY));
        };
        Ok(WatchTicket(Some(CountedWatch {
            budget,
            unshared: self.unshared.of(tenant.as_str()),
            large: Arc::clone(&self.large),
            slot: Arc::downgrade(&slot),
            starting: Some(slot),
            _memory: memory,
        })))
    }
}

impl Registry {
    /// Lets a caller start a watch. Administrators and servers have no limit.
    ///
    /// # Errors
    /// `TooManyRequests`.
    pub fn watch_ticket(&self, identity: &Identity, selection: &Selection) -> Result<WatchTicket, ApiError> {
        match identity.role() {
            Role::Admin | Role::Server | Role::System => Ok(WatchTicket(None)),
            Role::Node | Role::User | Role::Anonymous => {
                let selectors = format!("{}{}", selection.labels(), selection.fields());
                self.unread_watches.ticket(identity.user(), selectors.len())
            }
        }
    }
}

impl WatchTicket {
    /// Returns `None` for a caller without limits.
    pub(super) fn batch(&self) -> Option<CountedBatch> {
        self.0.as_ref().map(|watch| CountedBatch {
            unshared: Arc::clone(&watch.unshared),
            large: Arc::clone(&watch.large),
            slot: None,
        })
    }

    /// Returns the slot of the starting watch. The watch holds on to it while its first object waits to be encoded.
    pub fn starting(&self) -> Weak<Slot> {
        self.0.as_ref().map_or_else(Weak::new, |watch| watch.slot.clone())
    }

    /// Counts the watch whenever one of its pieces is not sent yet. Ends it before a piece that does not fit; clients then
    /// resume it.
    pub fn count<E: 'static>(
        self,
        mut pieces: BoxStream<'static, Result<Bytes, E>>,
    ) -> BoxStream<'static, Result<Bytes, E>> {
        let Some(mut watch) = self.0 else {
            return pieces;
        };
        stream::poll_fn(move |context| {
            let polled = pieces.poll_next_unpin(context).map_ok(|bytes| watch.marked(bytes));
            drop(watch.starting.take());
            polled.map(|piece| piece.and_then(Result::transpose))
        })
        .fuse()
        .boxed()
    }
}

impl CountedWatch {
    fn marked(&mut self, mut bytes: Bytes) -> Option<Bytes> {
        // One write can wake thousands of idle watches.
        if bytes.is_unique() {
            bytes = Arc::new(self.unshared.slot_of(bytes.len())?).held_by(bytes);
        } else if bytes.len() > SHARED_EVENT_UNCOUNTED_BYTES {
            bytes = self
                .large
                .slot(&self.unshared, bytes.as_ptr().addr(), bytes.len())?
                .held_by(bytes);
        }
        let slot = self
            .slot
            .upgrade()
            .unwrap_or_else(|| Arc::new(self.budget.forced_slot()));
        self.slot = Arc::downgrade(&slot);
        Some(slot.held_by(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_selectors_leave_room_for_fewer_watches() {
        let watches = UnreadWatches::default();
        let half = OPEN_WATCHES_BYTES.each.now() / SELECTOR_BYTES_A_BYTE / 2;
        let first = watches.ticket("ann", half).expect("there is room");
        assert!(watches.ticket("ann", half).is_err());
        assert!(watches.ticket("ann", 0).is_ok());
        drop(first);
        assert!(watches.ticket("ann", half).is_ok());
    }

    #[tokio::test]
    async fn a_watch_ends_if_its_unshared_piece_does_not_fit() {
        let watches = UnreadWatches::default();
        let first = |piece: Bytes| {
            let ticket = watches.ticket("ann", 0).expect("there is room");
            let mut pieces = ticket.count(stream::iter([Ok::<_, ()>(piece)]).boxed());
            async move { pieces.next().await }
        };
        let budget = watches.unshared.of("ann");
        let _others = budget
            .slot_of(UNREAD_WATCHES_BYTES.each.now() - 4)
            .expect("there is room");
        let held = first(Bytes::from(vec![1; 3])).await;
        assert!(held.is_some());
        assert!(first(Bytes::from(vec![1; 3])).await.is_none());
        let shared = Bytes::from(vec![1; 3]);
        assert!(first(shared.clone()).await.is_some());
        drop(held);
        assert!(first(shared).await.is_some());
    }

    #[test]
    fn objects_count_before_they_are_encoded() {
        let watches = UnreadWatches::default();
        let [mut one, mut same, mut other] =
            [(); 3].map(|()| watches.ticket("ann", 0).expect("room").batch().expect("counted"));
        let [first, second] = [1, 2].map(|revision| {
            let (ops, key) = (
                crate::admission::ops_of("", "pods"),
                trireme_kinds::object::ObjectKey::new("shop", "web"),
            );
            let value = Bytes::from(vec![0; WATCH_BATCH_COUNTED_MAX_BYTES + 1]);
            [Arc::new(WatchObject::alone(crate::Stored::new(
                ops, key, value, revision,
            )))]
        });
        let budget = watches.unshared.of("ann");
        let _others = budget
            .slot_of(UNREAD_WATCHES_BYTES.each.now() - WATCH_BATCH_COUNTED_MAX_BYTES)
            .expect("room");
        assert!(one.hold(first.iter()).is_ok() && same.hold(first.iter()).is_ok());
        assert!(other.hold(second.iter()).is_err());
        drop(same);
        assert!(one.hold(std::iter::empty()).is_ok() && other.hold(second.iter()).is_ok());
    }

    #[test]
    fn a_large_shared_event_counts_once_for_each_tenant() {
        let watches = UnreadWatches::default();
        let send = |user: &str, event: &Bytes| {
            let ticket = watches.ticket(user, 0).expect("there is room");
            ticket.0.expect("it is counted").marked(event.clone())
        };
        let bytes = SHARED_EVENT_UNCOUNTED_BYTES + 1;
        let (first, second) = (Bytes::from(vec![1; bytes]), Bytes::from(vec![2; bytes]));
        let budget = watches.unshared.of("ann");
        let _others = budget
            .slot_of(UNREAD_WATCHES_BYTES.each.now() - bytes)
            .expect("there is room");
        let held = [send("ann", &first), send("ann", &first)];
        assert!(held.iter().all(Option::is_some));
        assert!(send("ann", &second).is_none());
        let _of_bob = send("bob", &first).expect("there is room");
        drop(held);
        assert!(send("ann", &second).is_some());
    }

    #[tokio::test]
    async fn a_watch_counts_once_while_its_pieces_are_held() {
        let watches = UnreadWatches::default();
        let (mut open, mut held) = (Vec::new(), Vec::new());
        for number in 0..UNREAD_WATCHES_MAX {
            let ticket = watches.ticket(&format!("system:serviceaccount:shop:a{number}"), 0);
            let pieces = stream::repeat(Ok::<_, ()>(Bytes::from_static(b"a"))).boxed();
            let mut pieces = ticket.expect("there is room").count(pieces);
            held.push([pieces.next().await, pieces.next().await]);
            open.push(pieces);
        }
        assert!(watches.ticket("system:serviceaccount:shop:b", 0).is_err());
        held.truncate(UNREAD_WATCHES_MAX - 1);
        assert!(watches.ticket("system:serviceaccount:shop:b", 0).is_ok());
        assert_eq!(open.len(), UNREAD_WATCHES_MAX);
    }
}
