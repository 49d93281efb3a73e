//! One change, shared by all watchers. Its topics and its encoding are computed once.

use std::any::TypeId;
use std::borrow::Cow;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use trireme_mvcc::machine::Change;
use trireme_mvcc::types::Event;

use super::topics::TopicExtractor;
use crate::watch_metrics::WatchMetrics;

/// Encodes events for the clients of one API.
pub trait EventEncoder: 'static {
    /// Encodes an event, with the previous version of its key if `with_previous`.
    fn encode(event: &Event, with_previous: bool) -> Bytes;
}

/// A change with caches for what watchers derive from it.
#[derive(Debug)]
pub struct SharedChange {
    change: Change,
    encoded: OnceLock<EncodedEvents>,
    topics: OnceLock<TopicsOfEvents>,
}

/// Topics of each event of a change.
#[derive(Debug)]
struct TopicsOfEvents {
    /// Name of the extractor.
    extractor: &'static str,
    topics: Box<[Box<[Bytes]>]>,
}

/// Encodings of all events of a change, made by one encoder.
#[derive(Debug)]
struct EncodedEvents {
    encoder: TypeId,
    events: Box<[EncodedEvent]>,
}

/// One event, encoded without and with the previous version of its key.
#[derive(Debug, Default)]
struct EncodedEvent {
    plain: OnceLock<Bytes>,
    with_previous: OnceLock<Bytes>,
}

impl SharedChange {
    /// Wraps a change. Its topics and encoding are computed on first use.
    pub fn new(change: Change) -> Self {
        Self {
            change,
            encoded: OnceLock::new(),
            topics: OnceLock::new(),
        }
    }

    /// Topics of the event at `place`. The cache serves the first extractor that asks. Others, which are rare, compute theirs.
    pub fn topics(&self, extractor: &'static dyn TopicExtractor, place: usize) -> Cow<'_, [Bytes]> {
        let topics_of = |event: &Arc<Event>| {
            let mut found = Vec::new();
            extractor.extract(event, &mut |topic| found.push(Bytes::copy_from_slice(topic)));
            found
        };
        let cached = self.topics.get_or_init(|| TopicsOfEvents {
            extractor: extractor.name(),
            topics: self
                .change
                .events
                .iter()
                .map(|event| topics_of(event).into_boxed_slice())
                .collect(),
        });
        if cached.extractor == extractor.name() {
            Cow::Borrowed(&cached.topics[place])
        } else {
            Cow::Owned(topics_of(&self.change.events[place]))
        }
    }

    /// Encoding of the event at `place`. The cache serves the first encoder that asks.
    pub fn encoded<E: EventEncoder>(&self, place: usize, with_previous: bool, metrics: &WatchMetrics) -> Bytes {
        let event: &Event = &self.change.events[place];
        let with_previous = with_previous && event.prev_kv.is_some();
        let encode = || {
            metrics.encoded.add(1);
            E::encode(event, with_previous)
        };
        let cached = self.encoded.get_or_init(|| EncodedEvents {
            encoder: TypeId::of::<E>(),
            events: self.change.events.iter().map(|_| EncodedEvent::default()).collect(),
        });
        if cached.encoder != TypeId::of::<E>() {
            return encode();
        }
        let EncodedEvent {
            plain,
            with_previous: with,
        } = &cached.events[place];
        let slot = if with_previous { with } else { plain };
        slot.get_or_init(encode).clone()
    }
}

impl Deref for SharedChange {
    type Target = Change;

    fn deref(&self) -> &Change {
        &self.change
    }
}
