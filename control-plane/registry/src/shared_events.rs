//! Shares the work for recent watch events among all watches.
//!
//! The first watch that needs the key, the object or the encoding of an event produces it, and others reuse it. The
//! cache has a fixed size and holds the newest events. A watch that is further behind produces its own.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use bytes::Bytes;
use tokio::sync::OnceCell;
use trireme_base::{limits, status::ApiError};
use trireme_kinds::object::KindOps;
use trireme_kv::{Event, EventKind, KeyValue, Revision};

use super::{Registry, Selection, Stored, footprint::footprint, watch_object::WatchObject};

/// Cache of the newest events.
#[derive(Debug)]
pub(super) struct SharedEvents {
    /// Limit of the cache in bytes.
    limit_bytes: usize,
    held: Mutex<Held>,
}

/// Identifies an event and the API version in which it is shown. Keys of newer events are greater.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EventKey {
    revision: Revision,
    key: Bytes,
    group: &'static str,
    version: &'static str,
    /// Address of a custom kind, of which there is one for each schema; 0 for other kinds.
    custom: usize,
}

/// A watch event. Both states have the event's revision.
#[derive(Debug)]
pub(super) struct SharedEvent {
    /// The old state; `None` if the object was created.
    pub(super) before: Option<Arc<WatchObject>>,
    /// The new state; `None` if the object was deleted.
    pub(super) after: Option<Arc<WatchObject>>,
    /// Copies of both states that selectors decode. An event that waits for its client thus keeps no decoded object.
    for_selectors: OnceLock<[Option<Stored>; 2]>,
    /// Set when a webhook has converted both states.
    converted: OnceCell<()>,
}

impl SharedEvent {
    /// Returns the states before and after the event, each only if it is selected. Call it after a conversion.
    pub(super) fn selected(&self, selection: &Selection) -> Result<[Option<Arc<WatchObject>>; 2], ApiError> {
        let mut states = [self.before.clone(), self.after.clone()];
        if selection.is_everything() {
            return Ok(states);
        }
        let copies = self.for_selectors.get_or_init(|| {
            states
                .each_ref()
                .map(|state| state.as_deref().map(|told| Stored::clone(told)))
        });
        for (state, copy) in states.iter_mut().zip(copies) {
            if let Some(copy) = copy
                && !selection.matches(copy)?
            {
                *state = None;
            }
        }
        Ok(states)
    }

    /// Lets a webhook bring both states into the version of `ops`. One watch asks it, and the others wait.
    ///
    /// # Errors
    /// Those of [`Registry::convert`].
    pub(super) async fn convert(&self, registry: &Registry, ops: &'static dyn KindOps) -> Result<(), ApiError> {
        let states = [&self.before, &self.after].into_iter().flatten();
        let states: Vec<&Stored> = states.map(|told| &***told).collect();
        self.converted
            .get_or_try_init(|| registry.convert(ops, &states))
            .await?;
        Ok(())
    }
}

#[derive(Debug, Default)]
struct Held {
    events: BTreeMap<EventKey, Counted>,
    bytes: usize,
}

#[derive(Debug)]
struct Counted {
    event: Arc<SharedEvent>,
    bytes: usize,
}

impl Default for SharedEvents {
    fn default() -> Self {
        Self::within(limits::SHARED_EVENTS_BYTES)
    }
}

impl SharedEvents {
    /// Creates an empty cache with a limit in bytes.
    pub(super) fn within(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            held: Mutex::default(),
        }
    }

    /// Returns the shared form of an event in the API version of `ops`; `None` if the event is not about an object.
    pub(super) fn share(self: &Arc<Self>, ops: &'static dyn KindOps, event: &Event) -> Option<Arc<SharedEvent>> {
        let info = ops.info();
        let key = EventKey {
            revision: event.kv.mod_revision,
            key: event.kv.key.clone(),
            group: info.group,
            version: info.version,
            custom: if info.is_custom() {
                std::ptr::from_ref(info).addr()
            } else {
                0
            },
        };
        if let Some(counted) = self.held().events.get(&key) {
            return Some(Arc::clone(&counted.event));
        }
        let made = Arc::new(self.make(ops, event, &key)?);
        let stored_bytes = bytes_of(&event.kv) + event.prev_kv.as_ref().map_or(0, bytes_of);
        let states = std::iter::once(&event.kv).chain(&event.prev_kv);
        let decoded_bytes: usize = states.map(|kv| footprint(ops, &kv.value)).sum();
        let bytes = limits::SHARED_EVENT_OVERHEAD_BYTES + stored_bytes + decoded_bytes;
        let mut held = self.held();
        match held.events.entry(key) {
            // Another watch added it meanwhile. Use that one, so that its encodings are shared.
            Entry::Occupied(other) => return Some(Arc::clone(&other.get().event)),
            Entry::Vacant(place) => {
                let event = Arc::clone(&made);
                place.insert(Counted { event, bytes });
            }
        }
        held.bytes += bytes;
        held.forget_beyond(self.limit_bytes);
        Some(made)
    }

    /// Adds encoded bytes to the size of an event, if it is still in the cache.
    pub(super) fn count(&self, key: &EventKey, bytes: usize) {
        let mut held = self.held();
        if let Some(counted) = held.events.get_mut(key) {
            counted.bytes += bytes;
            held.bytes += bytes;
            held.forget_beyond(self.limit_bytes);
        }
    }

    fn make(self: &Arc<Self>, ops: &'static dyn KindOps, event: &Event, key: &EventKey) -> Option<SharedEvent> {
        let object = trireme_kinds::object_key(ops.info(), std::str::from_utf8(&event.kv.key).ok()?)?;
        let told = |kv: &KeyValue| {
            let stored = Stored::new(ops, object.clone(), kv.value.clone(), event.kv.mod_revision);
            Arc::new(WatchObject::shared(stored, Arc::downgrade(self), key.clone()))
        };
        Some(SharedEvent {
            before: event.prev_kv.as_ref().map(told),
            after: (event.kind == EventKind::Put).then(|| told(&event.kv)),
            for_selectors: OnceLock::new(),
            converted: OnceCell::new(),
        })
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Held {
    /// Removes the oldest events. Watches that still use one keep it alive.
    fn forget_beyond(&mut self, limit_bytes: usize) {
        while self.bytes > limit_bytes
            && let Some((_, oldest)) = self.events.pop_first()
        {
            self.bytes -= oldest.bytes;
        }
    }
}

fn bytes_of(kv: &KeyValue) -> usize {
    kv.key.len() + kv.value.len()
}

#[cfg(test)]
mod tests {
    use trireme_kinds::{object::ObjectKey, testing::mk_pod};
    use trireme_proto::v1::Encoding;

    use super::*;
    use crate::{ApiKind, EncodingKey, admission::ops_of, stored::encode};

    const FORM: EncodingKey = EncodingKey {
        api: ApiKind::Rest,
        event: "MODIFIED",
        encoding: Encoding::Json,
        metadata: None,
    };

    /// A change of a pod at a revision, with so many bytes of each state.
    fn change(revision: Revision, bytes: usize) -> Event {
        let mut pod = mk_pod("shop", "web");
        let annotations = &mut pod.metadata.as_mut().expect("present").annotations;
        annotations.insert("note".to_owned(), "x".repeat(bytes));
        let key = trireme_kinds::storage_key(ops_of("", "pods").info(), &ObjectKey::new("shop", "web"));
        let kv = KeyValue {
            key: key.into(),
            value: encode(&mut pod).expect("encoded"),
            mod_revision: revision,
            ..KeyValue::default()
        };
        let before = KeyValue {
            mod_revision: revision - 1,
            ..kv.clone()
        };
        Event {
            kind: EventKind::Put,
            kv,
            prev_kv: Some(before),
        }
    }

    fn share(events: &Arc<SharedEvents>, event: &Event) -> Arc<SharedEvent> {
        events.share(ops_of("", "pods"), event).expect("a pod's event")
    }

    fn after(event: &SharedEvent) -> &Arc<WatchObject> {
        event.after.as_ref().expect("it was not deleted")
    }

    fn is_held(events: &Arc<SharedEvents>, revision: Revision) -> bool {
        events.held().events.keys().any(|key| key.revision == revision)
    }

    #[test]
    fn states_are_those_of_the_event_at_its_revision() {
        let events = Arc::<SharedEvents>::default();
        let put = change(7, 10);
        let deleted = Event {
            kind: EventKind::Delete,
            kv: KeyValue {
                value: Bytes::new(),
                mod_revision: 8,
                ..put.kv.clone()
            },
            prev_kv: Some(put.kv.clone()),
        };
        let created = Event {
            prev_kv: None,
            ..change(9, 10)
        };
        for (event, revision, states) in [
            (put, 7, (true, true)),
            (deleted, 8, (true, false)),
            (created, 9, (false, true)),
        ] {
            let seen = share(&events, &event);
            assert_eq!((seen.before.is_some(), seen.after.is_some()), states);
            for told in [&seen.before, &seen.after].into_iter().flatten() {
                assert_eq!(told.revision(), revision);
                assert_eq!(told.key(), &ObjectKey::new("shop", "web"));
                assert_eq!(told.object().expect("decodes").metadata().annotations["note"].len(), 10);
            }
        }
        let lease = Event {
            kv: KeyValue {
                key: "/elsewhere".into(),
                ..KeyValue::default()
            },
            ..change(10, 1)
        };
        assert!(events.share(ops_of("", "pods"), &lease).is_none());
    }

    #[test]
    fn an_event_is_one_for_all_and_its_bytes_are_made_once() {
        let events = Arc::<SharedEvents>::default();
        let event = change(7, 2_000);
        let made = std::sync::atomic::AtomicUsize::new(0);
        let start = std::sync::Barrier::new(8);
        let told_bytes = std::thread::scope(|scope| {
            let watch = || {
                start.wait();
                let told = Arc::clone(after(&share(&events, &event)));
                let bytes = told.in_form(FORM, |stored| {
                    made.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                    Ok(stored.to_json()?.into())
                });
                bytes.expect("JSON")
            };
            let watches: Vec<_> = (0..8).map(|_| scope.spawn(watch)).collect();
            watches
                .into_iter()
                .map(|watch| watch.join().expect("no panic"))
                .collect::<Vec<_>>()
        });
        assert_eq!(made.load(std::sync::atomic::Ordering::Relaxed), 1);
        let alone = after(&share(&Arc::default(), &event)).to_json().expect("JSON");
        for bytes in &told_bytes {
            assert_eq!(bytes.as_ptr(), told_bytes[0].as_ptr(), "shared, not copied");
            assert_eq!(*bytes, alone);
        }
        let metadata = EncodingKey {
            metadata: Some("v1"),
            ..FORM
        };
        let other = after(&share(&events, &event)).in_form(metadata, |_| Ok("metadata".into()));
        assert_eq!(other.expect("made"), "metadata", "another form has bytes of its own");
    }

    #[test]
    fn what_failed_to_be_made_is_tried_again() {
        let events = Arc::<SharedEvents>::default();
        let told = share(&events, &change(7, 10));
        let failed = after(&told).in_form(FORM, |_| Err(ApiError::internal("no")));
        failed.expect_err("it was refused");
        assert_eq!(after(&told).in_form(FORM, |_| Ok("yes".into())).expect("made"), "yes");
    }

    #[test]
    fn versions_that_are_shown_are_kept_apart() {
        let events = Arc::<SharedEvents>::default();
        let event = Event {
            kv: KeyValue {
                key: trireme_kinds::storage_key(
                    ops_of("autoscaling", "horizontalpodautoscalers").info(),
                    &ObjectKey::new("shop", "web"),
                )
                .into(),
                ..change(7, 0).kv
            },
            prev_kv: None,
            kind: EventKind::Put,
        };
        for version in ["v1", "v2"] {
            let ops = trireme_kinds::by_resource("autoscaling", version, "horizontalpodautoscalers").expect("served");
            let seen = events.share(ops, &event).expect("an object's");
            assert_eq!(after(&seen).kind().version, version);
        }
        assert_eq!(events.held().events.len(), 2);
    }

    /// The memory is bounded, holds the newest, and a watch that is behind is told the same without taking their place.
    #[test]
    fn the_memory_is_bounded_and_is_of_the_newest() {
        let limit_bytes = 200_000;
        let events = Arc::new(SharedEvents::within(limit_bytes));
        let mut previous = None;
        for revision in 1..=100 {
            let seen = share(&events, &change(revision, 2_000));
            let bytes = after(&seen).in_form(FORM, |stored| Ok(stored.to_json()?.into()));
            bytes.expect("JSON");
            let held = events.held();
            let counted: usize = held.events.values().map(|counted| counted.bytes).sum();
            assert_eq!(counted, held.bytes);
            assert!(counted <= limit_bytes, "{counted}");
            previous = Some(seen);
        }
        assert!(is_held(&events, 100) && !is_held(&events, 1));
        let fast = share(&events, &change(100, 2_000));
        assert!(Arc::ptr_eq(&fast, &previous.expect("a hundred")));

        let late = share(&events, &change(1, 2_000));
        assert_eq!(after(&late).revision(), 1);
        assert!(after(&late).to_json().is_ok());
        assert!(!is_held(&events, 1) && is_held(&events, 100));

        // Encodings of the only event count as well.
        let alone = share(&events, &change(200, 10));
        let bytes = after(&alone).in_form(FORM, |_| Ok(vec![0; limit_bytes].into()));
        assert_eq!(bytes.expect("made").len(), limit_bytes);
        let held = events.held();
        assert_eq!((held.events.len(), held.bytes), (0, 0));
    }

    #[test]
    fn an_event_counts_with_its_decoded_size() {
        let mut pod = mk_pod("shop", "web");
        pod.spec
            .get_or_insert_default()
            .tolerations
            .resize_with(5_000, Default::default);
        let mut event = change(7, 0);
        event.kv.value = encode(&mut pod).expect("encoded");
        let events = Arc::new(SharedEvents::within(200_000));
        share(&events, &event);
        assert!(!is_held(&events, 7));
    }
}
