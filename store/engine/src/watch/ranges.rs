//! Finds the ranges that contain a key.
//!
//! Nearly all watched ranges are single keys or prefixes. They are found by lookups, one for each prefix length in use.
//! Only other ranges are compared one by one. So the cost depends on the number of matches, not on the number of
//! ranges.

use std::collections::BTreeMap;

use bytes::Bytes;
use trireme_mvcc::types::KeyRange;

/// Ranges with their owners. An owner may have the same range several times.
#[derive(Debug)]
pub(super) struct Ranges<T> {
    keys: BTreeMap<Bytes, Group<T>>,
    prefixes: BTreeMap<Bytes, Group<T>>,
    /// Number of groups with a prefix of this length.
    prefix_lengths: BTreeMap<usize, usize>,
    others: BTreeMap<(Bytes, Bytes), Group<T>>,
    round: u64,
}

/// Owners of one range, each with the number of times it has the range.
#[derive(Debug)]
pub(super) struct Group<T> {
    owners: BTreeMap<u64, (T, usize)>,
    /// Round of the last match.
    last_round: u64,
}

impl<T> Group<T> {
    /// Owners with the number of times each has the range.
    pub(super) fn counted(&self) -> impl Iterator<Item = (&T, usize)> {
        self.owners.values().map(|(owner, times)| (owner, *times))
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = (u64, &T)> {
        self.owners.iter().map(|(id, (owner, _))| (*id, owner))
    }
}

impl<T> Default for Group<T> {
    fn default() -> Self {
        Self {
            owners: BTreeMap::new(),
            last_round: 0,
        }
    }
}

impl<T> Default for Ranges<T> {
    fn default() -> Self {
        Self {
            keys: BTreeMap::new(),
            prefixes: BTreeMap::new(),
            prefix_lengths: BTreeMap::new(),
            others: BTreeMap::new(),
            round: 0,
        }
    }
}

enum Shape<'r> {
    Key(&'r Bytes),
    Prefix(&'r Bytes),
    Other(&'r Bytes, &'r Bytes),
}

fn shape(range: &KeyRange) -> Shape<'_> {
    match &range.end {
        None => Shape::Key(&range.start),
        Some(end) if *end == KeyRange::prefix_end(&range.start) && !is_all_ones(&range.start) => {
            Shape::Prefix(&range.start)
        }
        Some(end) => Shape::Other(&range.start, end),
    }
}

/// A prefix of 0xff bytes has no end. Its range equals the unbounded range from there on, which is not a prefix.
fn is_all_ones(start: &[u8]) -> bool {
    !start.is_empty() && start.iter().all(|byte| *byte == u8::MAX)
}

impl<T> Ranges<T> {
    /// Adds a range of the owner `id`.
    pub(super) fn add(&mut self, range: &KeyRange, id: u64, owner: T) {
        let group = match shape(range) {
            Shape::Key(key) => self.keys.entry(key.clone()).or_default(),
            Shape::Prefix(prefix) => {
                if !self.prefixes.contains_key(prefix) {
                    *self.prefix_lengths.entry(prefix.len()).or_default() += 1;
                }
                self.prefixes.entry(prefix.clone()).or_default()
            }
            Shape::Other(start, end) => self.others.entry((start.clone(), end.clone())).or_default(),
        };
        group.owners.entry(id).or_insert((owner, 0)).1 += 1;
    }

    /// Removes one occurrence of a range of the owner `id`.
    pub(super) fn remove(&mut self, range: &KeyRange, id: u64) {
        match shape(range) {
            Shape::Key(key) => {
                leave(&mut self.keys, key, id);
            }
            Shape::Prefix(prefix) => {
                if leave(&mut self.prefixes, prefix, id)
                    && let Some(groups) = self.prefix_lengths.get_mut(&prefix.len())
                {
                    *groups -= 1;
                    if *groups == 0 {
                        self.prefix_lengths.remove(&prefix.len());
                    }
                }
            }
            Shape::Other(start, end) => {
                leave(&mut self.others, &(start.clone(), end.clone()), id);
            }
        }
    }

    /// Begins a round. [`for_each_new_match`](Self::for_each_new_match) visits each group at most once per round.
    pub(super) fn begin_round(&mut self) {
        self.round += 1;
    }

    /// Visits the groups that contain `key` and were not visited in this round.
    pub(super) fn for_each_new_match(&mut self, key: &Bytes, mut found: impl FnMut(&Group<T>)) {
        let round = self.round;
        self.groups_of(key, |group| {
            if group.last_round != round {
                group.last_round = round;
                found(group);
            }
        });
    }

    /// Visits all groups that contain `key`.
    pub(super) fn for_each_match(&mut self, key: &Bytes, mut found: impl FnMut(&Group<T>)) {
        self.groups_of(key, |group| found(group));
    }

    fn groups_of(&mut self, key: &Bytes, mut found: impl FnMut(&mut Group<T>)) {
        if let Some(group) = self.keys.get_mut(key) {
            found(group);
        }
        for length in self.prefix_lengths.keys().take_while(|length| **length <= key.len()) {
            if let Some(group) = self.prefixes.get_mut(&key[..*length]) {
                found(group);
            }
        }
        for ((start, end), group) in &mut self.others {
            if key < start {
                break;
            }
            if end.is_empty() || key < end {
                found(group);
            }
        }
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &Group<T>> {
        self.keys
            .values()
            .chain(self.prefixes.values())
            .chain(self.others.values())
    }

    /// Smallest range that covers all others; `None` if there are none.
    pub(super) fn covering_range(&self) -> Option<KeyRange> {
        let starts = [
            self.keys.keys().next(),
            self.prefixes.keys().next(),
            self.others.keys().next().map(|(start, _)| start),
        ];
        let start = starts.into_iter().flatten().min()?.clone();
        let mut end: Option<Bytes> = None;
        let mut reach = |candidate: Bytes| {
            // An empty end means that the range is unbounded.
            let further = match &end {
                None => true,
                Some(end) => !end.is_empty() && (candidate.is_empty() || candidate > *end),
            };
            if further {
                end = Some(candidate);
            }
        };
        if let Some((key, _)) = self.keys.last_key_value() {
            reach([key, &b"\0"[..]].concat().into());
        }
        self.prefixes
            .keys()
            .for_each(|prefix| reach(KeyRange::prefix_end(prefix)));
        self.others.keys().for_each(|(_, end)| reach(end.clone()));
        Some(KeyRange { start, end })
    }
}

/// Removes one occurrence of an owner. Returns whether the group is gone.
fn leave<K: Ord, T>(groups: &mut BTreeMap<K, Group<T>>, key: &K, id: u64) -> bool {
    let Some(group) = groups.get_mut(key) else { return false };
    if let Some((_, times)) = group.owners.get_mut(&id) {
        *times -= 1;
        if *times == 0 {
            group.owners.remove(&id);
        }
    }
    let empty = group.owners.is_empty();
    if empty {
        groups.remove(key);
    }
    empty
}

#[cfg(test)]
mod tests {
    use super::*;

    fn between(start: &'static str, end: &'static str) -> KeyRange {
        KeyRange {
            start: start.into(),
            end: Some(end.into()),
        }
    }

    fn found(ranges: &mut Ranges<()>, key: &'static str) -> Vec<u64> {
        let mut ids = Vec::new();
        ranges.for_each_match(&key.into(), |group| ids.extend(group.owners().map(|(id, ())| id)));
        ids.sort_unstable();
        ids
    }

    fn check(range: &KeyRange, key: &'static str, expected: bool) {
        let mut ranges = Ranges::default();
        ranges.add(&KeyRange::key("elsewhere"), 1, ());
        ranges.add(range, 2, ());
        assert_eq!(found(&mut ranges, key), [2].repeat(expected.into()), "{range:?} {key}");
        ranges.remove(range, 2);
        assert_eq!(ranges.groups().count(), 1);
        assert_eq!(ranges.prefix_lengths, BTreeMap::new());
    }

    #[test]
    fn finds_ranges_by_key() {
        check(&KeyRange::key("a"), "a", true);
        check(&KeyRange::key("a"), "ab", false);
        check(&KeyRange::prefix("a"), "a", true);
        check(&KeyRange::prefix("a"), "ab", true);
        check(&KeyRange::prefix("ab"), "a", false);
        check(&KeyRange::prefix("ab"), "ac", false);
        check(&KeyRange::prefix(""), "anything", true);
        check(&between("a", "c"), "b", true);
        check(&between("a", "c"), "c", false);
        check(&between("b", ""), "a", false);
        check(&between("b", ""), "z", true);
        check(&between("c", "a"), "b", false);
    }

    #[test]
    fn a_range_from_the_highest_byte_on_is_not_a_prefix() {
        let range = KeyRange {
            start: Bytes::from_static(&[0xff]),
            end: Some(Bytes::new()),
        };
        assert!(matches!(shape(&range), Shape::Other(..)));
    }

    #[test]
    fn an_owner_may_have_a_range_twice() {
        let mut ranges = Ranges::default();
        let range = KeyRange::prefix("p/");
        ranges.add(&range, 1, ());
        ranges.add(&range, 1, ());
        ranges.add(&range, 2, ());
        assert_eq!(found(&mut ranges, "p/x"), [1, 2]);
        ranges.remove(&range, 1);
        assert_eq!(found(&mut ranges, "p/x"), [1, 2]);
        ranges.remove(&range, 1);
        assert_eq!(found(&mut ranges, "p/x"), [2]);
        ranges.remove(&range, 2);
        assert_eq!(ranges.groups().count(), 0);
    }

    #[test]
    fn a_group_is_met_once_a_round() {
        let mut ranges = Ranges::default();
        ranges.add(&KeyRange::prefix("a"), 1, ());
        for _ in 0..2 {
            ranges.begin_round();
            let mut met = 0;
            for key in ["a", "ab", "ac"] {
                ranges.for_each_new_match(&key.into(), |_| met += 1);
            }
            assert_eq!(met, 1);
        }
    }

    #[test]
    fn the_hull_covers_all() {
        let check = |all: &[KeyRange], expected: Option<KeyRange>| {
            let mut ranges = Ranges::default();
            all.iter().for_each(|range| ranges.add(range, 1, ()));
            assert_eq!(ranges.covering_range(), expected, "{all:?}");
        };
        check(&[], None);
        check(&[KeyRange::key("k")], Some(between("k", "k\0")));
        check(&[KeyRange::key("k"), KeyRange::prefix("b")], Some(between("b", "k\0")));
        check(&[KeyRange::prefix("z"), between("a", "c")], Some(between("a", "{")));
        check(&[KeyRange::key("z"), between("m", "")], Some(between("m", "")));
        check(&[KeyRange::prefix(""), KeyRange::key("z")], Some(between("", "")));
    }
}
