//! Nodes in the order of their latest change, so that a reader can catch up with those that changed since its last visit.
//!
//! A node changes with its object, and with the resources that its pods use.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Bound,
    sync::Arc,
};

use trireme_apimachinery::limits::NODE_CHANGES;

/// The latest change of each node.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeChanges {
    /// Number of the latest change.
    latest: u64,
    /// Names of the nodes by the number of their latest change.
    names: BTreeMap<u64, Arc<str>>,
    /// The same numbers by name.
    numbers: HashMap<Arc<str>, u64>,
    /// The highest number that was removed, because there were too many.
    forgotten: u64,
}

impl NodeChanges {
    /// Records a change of a node.
    pub(super) fn note(&mut self, node: &str) {
        self.latest += 1;
        let known = self.numbers.get_mut(node).and_then(|number| {
            let name = self.names.remove(number)?;
            *number = self.latest;
            Some(name)
        });
        let name = known.unwrap_or_else(|| {
            let name: Arc<str> = node.into();
            self.numbers.insert(Arc::clone(&name), self.latest);
            name
        });
        self.names.insert(self.latest, name);
        if self.names.len() > NODE_CHANGES
            && let Some((number, name)) = self.names.pop_first()
        {
            self.numbers.remove(&name);
            self.forgotten = number;
        }
    }

    /// Returns the number of the latest change.
    pub(super) fn latest(&self) -> u64 {
        self.latest
    }

    /// Returns the nodes that changed after the change with this number. Returns `None` if some of them are forgotten, or
    /// if there was no such change.
    pub(super) fn since(&self, number: u64) -> Option<impl Iterator<Item = &str>> {
        let is_known = (self.forgotten..=self.latest).contains(&number);
        let after = (Bound::Excluded(number), Bound::Unbounded);
        is_known.then(|| self.names.range(after).map(|(_, name)| &**name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn since(changes: &NodeChanges, number: u64) -> Option<Vec<&str>> {
        changes.since(number).map(Iterator::collect)
    }

    #[test]
    fn each_node_is_listed_once_by_its_latest_change() {
        let mut changes = NodeChanges::default();
        for node in ["a", "b", "a", "c"] {
            changes.note(node);
        }
        assert_eq!(since(&changes, 0), Some(vec!["b", "a", "c"]));
        assert_eq!(since(&changes, 2), Some(vec!["a", "c"]));
        assert_eq!(since(&changes, changes.latest()), Some(vec![]));
        assert_eq!(since(&changes, 5), None, "a reader of another world");
    }

    #[test]
    fn the_oldest_are_forgotten() {
        let mut changes = NodeChanges::default();
        for node in 0..=NODE_CHANGES {
            changes.note(&node.to_string());
        }
        assert_eq!(since(&changes, 0), None);
        assert_eq!(since(&changes, 1).map(|nodes| nodes.len()), Some(NODE_CHANGES));
    }
}
