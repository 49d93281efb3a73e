//! The network state that a server streams to node agents: every item encoded once, in the order of its last change.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use prost::Message;
use trireme_apimachinery::limits;
use trireme_kinds::facts::owners::key_of;
use trireme_proto::{
    api::{core::v1::Pod, networking::v1::NetworkPolicy},
    v1::{NetworkEntry, network_entry::Value},
};

use super::{items, items::ItemKey, peers::PeerSets, policy_room::Omissions};
use crate::{Change, World};

/// All items, and which were removed lately.
#[derive(Debug, Default)]
pub struct NetworkState {
    sets: PeerSets,
    omissions: Omissions,
    items: BTreeMap<Arc<ItemKey>, Item>,
    /// Items by the number of their last change.
    order: BTreeMap<u64, Arc<ItemKey>>,
    /// Number of the last change.
    latest: u64,
    /// Removals up to this change are forgotten: an agent that is further behind gets everything.
    forgotten: u64,
    removals: usize,
    revision: i64,
}

/// An encoded entry of the network state, or its removal.
#[derive(Debug)]
pub struct Item {
    changed: u64,
    /// An encoded [`NetworkEntry`].
    entry: Bytes,
    is_removed: bool,
}

/// Computed changes of a [`NetworkState`].
#[derive(Debug)]
pub struct Update {
    /// The changed entries, each with true if it removes its item.
    entries: Vec<(ItemKey, Bytes, bool)>,
    policies: Option<(PeerSets, Omissions)>,
}

/// Key of an entry. Unlike the entry, it keeps no superseded data alive.
#[derive(Debug)]
pub struct EntryKey(Arc<ItemKey>);

/// Changes that bring an agent up to date.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Step<E = Bytes> {
    /// The agent must forget what it has.
    pub complete: bool,
    /// Encoded entries, or their keys.
    pub entries: Vec<E>,
    /// The revision that the agent has afterwards.
    pub revision: i64,
    /// Number of the last change that the agent has afterwards.
    pub position: u64,
}

impl NetworkState {
    /// The revision that the state covers; 0 before the first [`apply`](Self::apply).
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Number of the last change.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.latest
    }

    /// Computes every item anew.
    #[must_use]
    pub fn prepare_all(&self, world: &World) -> Update {
        let sets = PeerSets::of(world);
        let mut keys = items::all_keys(world, &sets);
        keys.extend(self.items.keys().map(Arc::as_ref).cloned());
        self.update_of(world, keys, Some((sets, Omissions::of(world))))
    }

    /// Computes the items of changes that the world shows. This can take long, so the state stays readable meanwhile.
    #[must_use]
    pub fn prepare<'a>(&self, changes: impl IntoIterator<Item = &'a Change>, world: &World) -> Update {
        let mut keys = BTreeSet::new();
        let mut policies_changed = false;
        for change in changes {
            items::keys_for(change, world, &self.sets, &mut keys);
            policies_changed |= change.of::<NetworkPolicy>().is_some();
        }
        let policies =
            policies_changed.then(|| (PeerSets::of(world).with_indexes_of(&self.sets), Omissions::of(world)));
        if let Some((sets, omissions)) = &policies {
            keys.extend(self.omissions.differing(omissions).cloned().map(ItemKey::Policy));
            keys.extend(self.members_of(&self.sets.without(sets).numbers()));
            let added = sets.without(&self.sets);
            if !added.is_empty() {
                let members = world
                    .list::<Pod>("")
                    .filter(|pod| items::pod(world, &added, pod).is_some());
                keys.extend(members.map(|pod| ItemKey::Pod(key_of(pod))));
            }
        }
        self.update_of(world, keys, policies)
    }

    /// Returns the pods whose entries name one of these peer sets. The world cannot tell, because it can be ahead of the changes.
    fn members_of(&self, sets: &BTreeSet<u64>) -> Vec<ItemKey> {
        let is_member = |item: &Item| match NetworkEntry::decode(item.entry.clone()).map(|entry| entry.value) {
            Ok(Some(Value::Pod(pod))) => pod.peer_sets.iter().any(|number| sets.contains(number)),
            _ => false,
        };
        let items = self.items.iter().take_while(|_| !sets.is_empty());
        let members = items.filter(|(key, item)| matches!(***key, ItemKey::Pod(_)) && is_member(item));
        members.map(|(key, _)| ItemKey::clone(key)).collect()
    }

    /// Returns the changes for an agent that has everything up to change number `position`; `None` for one that has nothing.
    #[must_use]
    pub fn since(&self, position: Option<u64>) -> Step {
        self.step(position, |_, item| item.entry.clone())
    }

    /// Returns the same changes as keys, for a caller that sends them slowly.
    #[must_use]
    pub fn keys_since(&self, position: Option<u64>) -> Step<EntryKey> {
        self.step(position, |key, _| EntryKey(Arc::clone(key)))
    }

    /// Returns the current entry of a key; for an item that is gone, the entry that removes it.
    #[must_use]
    pub fn entry(&self, key: &EntryKey) -> Bytes {
        let item = self.items.get(&key.0);
        item.map_or_else(|| encode(&key.0, None), |item| item.entry.clone())
    }

    fn step<E>(&self, position: Option<u64>, entry_of: impl Fn(&Arc<ItemKey>, &Item) -> E) -> Step<E> {
        let known = position.filter(|position| *position >= self.forgotten && *position <= self.latest);
        let changed = self.order.range(known.map_or(0, |known| known + 1)..);
        let items = changed.filter_map(|(_, key)| self.items.get_key_value(key));
        let wanted = items.filter(|(_, item)| known.is_some() || !item.is_removed);
        Step {
            complete: known.is_none(),
            entries: wanted.map(|(key, item)| entry_of(key, item)).collect(),
            revision: self.revision,
            position: self.latest,
        }
    }

    fn update_of(&self, world: &World, keys: BTreeSet<ItemKey>, policies: Option<(PeerSets, Omissions)>) -> Update {
        let (sets, omissions) = match &policies {
            Some((sets, omissions)) => (sets, omissions),
            None => (&self.sets, &self.omissions),
        };
        let settings = LazyCell::new(|| crate::network::settings::of(world));
        let entries = keys.into_iter().filter_map(|key| {
            let value = items::value(world, sets, omissions, &settings, &key);
            let is_removed = value.is_none();
            let entry = encode(&key, value);
            let is_known = self.items.get(&key).map_or(is_removed, |known| known.entry == entry);
            (!is_known).then_some((key, entry, is_removed))
        });
        Update {
            entries: entries.collect(),
            policies,
        }
    }

    /// Applies the update that was prepared last. The state then covers `revision`.
    pub fn apply(&mut self, update: Update, revision: i64) {
        self.revision = revision;
        if let Some(policies) = update.policies {
            (self.sets, self.omissions) = policies;
        }
        for (key, entry, is_removed) in update.entries {
            if let Some(known) = self.items.get(&key) {
                self.order.remove(&known.changed);
                self.removals -= usize::from(known.is_removed);
            }
            self.latest += 1;
            self.removals += usize::from(is_removed);
            let key = Arc::new(key);
            self.order.insert(self.latest, Arc::clone(&key));
            let item = Item {
                changed: self.latest,
                entry,
                is_removed,
            };
            self.items.insert(key, item);
        }
        if self.removals > limits::NETWORK_REMOVALS_KEPT {
            self.forget_removals();
        }
    }

    /// Forgets the older half of the removals.
    fn forget_removals(&mut self) {
        let is_removed = |key: &ItemKey| self.items.get(key).is_some_and(|item| item.is_removed);
        let removals = self.order.iter().filter(|(_, key)| is_removed(key));
        let oldest: Vec<(u64, Arc<ItemKey>)> = removals
            .take(self.removals / 2)
            .map(|(number, key)| (*number, Arc::clone(key)))
            .collect();
        for (number, key) in oldest {
            self.order.remove(&number);
            self.items.remove(&key);
            self.forgotten = self.forgotten.max(number);
            self.removals -= 1;
        }
    }
}

fn encode(key: &ItemKey, value: Option<Value>) -> Bytes {
    let key = key.to_string();
    NetworkEntry { key, value }.encode_to_vec().into()
}
