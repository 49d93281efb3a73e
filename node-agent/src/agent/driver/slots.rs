//! Shares the streams that a node can have open among namespaces.

use std::collections::BTreeMap;
use std::sync::Arc;
use trireme_node_base::limits::STREAMS_PER_FREE_SLOT;

/// Counts the open streams of each namespace. A namespace always leaves a part of the free slots to others.
pub(super) struct StreamSlots {
    most: usize,
    /// Each further reference is an open stream.
    namespaces: BTreeMap<String, Arc<()>>,
}

/// Counts one stream until it is dropped.
pub(super) struct StreamSlot {
    _counter: Arc<()>,
}

impl StreamSlots {
    pub(super) fn new(most: usize) -> Self {
        Self {
            most,
            namespaces: BTreeMap::new(),
        }
    }

    /// Returns `None` if the namespace has its share. A stream to the node itself has the empty namespace.
    pub(super) fn take(&mut self, namespace: &str) -> Option<StreamSlot> {
        let open = |counter: &Arc<()>| Arc::strong_count(counter) - 1;
        self.namespaces.retain(|_, counter| open(counter) > 0);
        let free = self.most.saturating_sub(self.namespaces.values().map(open).sum());
        let own = self.namespaces.entry(namespace.to_owned()).or_default();
        (open(own) < free * STREAMS_PER_FREE_SLOT).then(|| StreamSlot {
            _counter: Arc::clone(own),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_leaves_slots_for_others() {
        let mut slots = StreamSlots::new(256);
        let mut fill =
            |namespace: &str| -> Vec<StreamSlot> { (0..300).filter_map(|_| slots.take(namespace)).collect() };
        let held = ["a", "b", "c", "d", "e", "f"].map(&mut fill);
        assert_eq!(held.each_ref().map(Vec::len), [192, 48, 12, 3, 1, 0]);
        drop(held);
        assert_eq!(fill("f").len(), 192);
    }
}
