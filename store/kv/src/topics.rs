//! Watches that need only a part of a range, selected by a topic.
//!
//! The agent of a node watches pods in all namespaces, but needs only those of its node. Keys do not tell the node. If each
//! change woke every such watcher, its cost would grow with the number of nodes. So a watcher may name the topic that it needs
//! and a [`TopicExtractor`], which computes the topics of a change. Only changes with that topic wake it. The watch cache of
//! kube-apiserver does the same with its trigger index.

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use trireme_mvcc::types::{Event, EventKind, KeyRange};

use crate::shared_change::SharedChange;

/// Computes the topics of an event.
pub trait TopicExtractor: Debug + Send + Sync {
    /// Unique name of this extractor.
    fn name(&self) -> &'static str;

    /// Passes each topic of the event to `found`: those of the key's previous version and those of its new one.
    fn extract(&self, event: &Event, found: &mut dyn FnMut(&[u8]));
}

/// Selects the events of a range that have one topic.
#[derive(Debug, Clone)]
pub struct TopicFilter {
    /// Computes the topics of each event.
    pub extractor: &'static dyn TopicExtractor,
    /// Selected topic.
    pub topic: Bytes,
}

impl TopicFilter {
    /// Returns true if the event at `place` of a change has the topic.
    pub fn matches(&self, change: &SharedChange, place: usize) -> bool {
        change.topics(self.extractor, place).contains(&self.topic)
    }
}

/// Subscribers by range and topic.
#[derive(Debug)]
pub struct TopicTable<T> {
    ranges: Vec<TopicRange<T>>,
}

/// Subscribers of one range, by topic and id.
#[derive(Debug)]
struct TopicRange<T> {
    range: KeyRange,
    extractor: &'static dyn TopicExtractor,
    subscribers: BTreeMap<Bytes, BTreeMap<u64, T>>,
}

impl<T> Default for TopicTable<T> {
    fn default() -> Self {
        Self { ranges: Vec::new() }
    }
}

impl<T> TopicTable<T> {
    /// Adds a subscriber. An id has at most one subscription for each range and topic.
    pub fn add(&mut self, range: &KeyRange, filter: &TopicFilter, id: u64, subscriber: T) {
        let known = self.ranges.iter().position(|of| of.is(range, filter));
        let index = known.unwrap_or_else(|| {
            self.ranges.push(TopicRange {
                range: range.clone(),
                extractor: filter.extractor,
                subscribers: BTreeMap::new(),
            });
            self.ranges.len() - 1
        });
        let subscribers = self.ranges[index].subscribers.entry(filter.topic.clone()).or_default();
        subscribers.insert(id, subscriber);
    }

    /// Removes a subscriber.
    pub fn remove(&mut self, range: &KeyRange, filter: &TopicFilter, id: u64) {
        let Some(index) = self.ranges.iter().position(|of| of.is(range, filter)) else {
            return;
        };
        let all = &mut self.ranges[index].subscribers;
        if let Some(subscribers) = all.get_mut(&filter.topic) {
            subscribers.remove(&id);
            if subscribers.is_empty() {
                all.remove(&filter.topic);
            }
        }
        if all.is_empty() {
            self.ranges.swap_remove(index);
        }
    }

    /// Calls `found` for each subscriber of the event at `place` of a change. It may get a subscriber several times.
    pub fn for_each_match(&self, change: &SharedChange, place: usize, mut found: impl FnMut(&T)) {
        let key = &change.events[place].kv.key;
        for of in self.ranges.iter().filter(|of| of.range.contains(key)) {
            let topics = change.topics(of.extractor, place);
            let subscribers = topics.iter().filter_map(|topic| of.subscribers.get(topic));
            subscribers.flat_map(BTreeMap::values).for_each(&mut found);
        }
    }

    /// All subscribers.
    pub fn subscribers(&self) -> impl Iterator<Item = &T> {
        let topics = self.ranges.iter().flat_map(|of| of.subscribers.values());
        topics.flat_map(BTreeMap::values)
    }
}

impl<T> TopicRange<T> {
    fn is(&self, range: &KeyRange, filter: &TopicFilter) -> bool {
        self.range == *range && self.extractor.name() == filter.extractor.name()
    }
}

/// For tests: the topics of a change are the previous and the new value.
#[derive(Debug)]
pub struct Values;

impl TopicExtractor for Values {
    fn name(&self) -> &'static str {
        "values"
    }

    fn extract(&self, event: &Event, found: &mut dyn FnMut(&[u8])) {
        event.prev_kv.iter().for_each(|kv| found(&kv.value));
        if event.kind == EventKind::Put {
            found(&event.kv.value);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_mvcc::machine::Change;
    use trireme_mvcc::types::{EventKind, KeyValue};

    use super::*;

    fn filter(topic: &'static str) -> TopicFilter {
        TopicFilter {
            extractor: &Values,
            topic: topic.into(),
        }
    }

    fn change(key: &'static str, before: Option<&'static str>, after: &'static str) -> SharedChange {
        let kv = |value: &'static str| KeyValue {
            key: key.into(),
            value: value.into(),
            ..KeyValue::default()
        };
        let event = Event {
            kind: EventKind::Put,
            kv: kv(after),
            prev_kv: before.map(kv),
        };
        SharedChange::new(Change {
            revision: 1,
            events: vec![Arc::new(event)],
        })
    }

    fn matching(table: &TopicTable<u64>, change: &SharedChange) -> Vec<u64> {
        let mut ids = Vec::new();
        table.for_each_match(change, 0, |id| ids.push(*id));
        ids.sort_unstable();
        ids
    }

    /// The topic of a change is its key.
    #[derive(Debug)]
    struct Keys;

    impl TopicExtractor for Keys {
        fn name(&self) -> &'static str {
            "keys"
        }

        fn extract(&self, event: &Event, found: &mut dyn FnMut(&[u8])) {
            found(&event.kv.key);
        }
    }

    /// The cache of one extractor is not used for another.
    #[test]
    fn extractors_do_not_share_topics() {
        let change = change("pods/x", Some("a"), "b");
        for _ in 0..2 {
            assert_eq!(*change.topics(&Values, 0), ["a", "b"]);
            assert_eq!(*change.topics(&Keys, 0), ["pods/x"]);
        }
        assert!(filter("b").matches(&change, 0));
        assert!(!filter("c").matches(&change, 0));
    }

    #[test]
    fn only_subscribers_of_the_topic_match() {
        let (pods, nodes) = (KeyRange::prefix("pods/"), KeyRange::prefix("nodes/"));
        let mut table = TopicTable::default();
        for (id, range, topic) in [(1, &pods, "a"), (2, &pods, "a"), (3, &pods, "b"), (4, &nodes, "a")] {
            table.add(range, &filter(topic), id, id);
        }
        assert_eq!(matching(&table, &change("pods/x", None, "a")), [1, 2]);
        assert_eq!(matching(&table, &change("pods/x", Some("a"), "b")), [1, 2, 3]);
        assert_eq!(matching(&table, &change("nodes/x", None, "a")), [4]);
        assert!(matching(&table, &change("pods/x", None, "c")).is_empty());
        assert!(matching(&table, &change("others/x", None, "a")).is_empty());
        assert_eq!(table.subscribers().count(), 4);

        table.remove(&pods, &filter("a"), 1);
        assert_eq!(matching(&table, &change("pods/x", Some("a"), "b")), [2, 3]);
        for (id, range, topic) in [(2, &pods, "a"), (3, &pods, "b"), (4, &nodes, "a"), (4, &nodes, "a")] {
            table.remove(range, &filter(topic), id);
        }
        assert!(table.ranges.is_empty());
    }
}
