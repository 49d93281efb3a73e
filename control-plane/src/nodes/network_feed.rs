//! The network state that this server streams to node agents, kept up to date from its own world.

use std::{
    collections::HashMap,
    sync::{Arc, PoisonError, RwLock},
};

use bytes::Bytes;
use prost::Message;
use tokio::sync::watch;
use trireme_logic::network::state::{NetworkState, Step};
use trireme_proto::v1::NetworkMessage;
use trireme_store::kv::Revision;

use crate::registry::world_cache::WorldCache;

/// The state, shared by all streams.
pub(crate) struct NetworkFeed {
    state: RwLock<(NetworkState, Entries)>,
    /// Number of the last change of an item.
    position: watch::Sender<u64>,
    /// The revision that the state covers.
    revision: watch::Sender<Revision>,
}

/// The current entries by key, without removals. They share their bytes with the state.
#[derive(Default)]
struct Entries(HashMap<Arc<str>, Bytes>);

/// The first field of a network entry. Alone, it is the entry that removes the item.
#[derive(Clone, PartialEq, Message)]
struct OnlyKey {
    #[prost(string, tag = "1")]
    key: String,
}

/// A [`Step`] with keys in place of entries, so that a call that waits for its node keeps no superseded entry (I9).
pub(crate) struct KeyedStep {
    pub(crate) complete: bool,
    pub(crate) keys: Vec<Arc<str>>,
    pub(crate) revision: Revision,
    pub(crate) position: u64,
}

fn key_of(entry: &[u8]) -> OnlyKey {
    // The state has encoded the entry, so it decodes.
    OnlyKey::decode(entry).unwrap_or_default()
}

impl Entries {
    fn apply(&mut self, step: Step) {
        if step.complete {
            self.0.clear();
        }
        for entry in step.entries {
            let only = key_of(&entry);
            if only.encoded_len() == entry.len() {
                self.0.remove(only.key.as_str());
            } else {
                self.0.insert(only.key.into(), entry);
            }
        }
    }

    fn keyed(&self, step: &Step) -> KeyedStep {
        let shared_key = |entry: &Bytes| {
            let key = key_of(entry).key;
            match self.0.get_key_value(key.as_str()) {
                Some((shared, _)) => Arc::clone(shared),
                None => Arc::from(key),
            }
        };
        KeyedStep {
            complete: step.complete,
            keys: step.entries.iter().map(shared_key).collect(),
            revision: step.revision,
            position: step.position,
        }
    }

    fn message(&self, step: &KeyedStep, start: usize, bytes_max: usize) -> NetworkMessage {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for key in step.keys.iter().skip(start) {
            let removal = || {
                Bytes::from(
                    OnlyKey {
                        key: String::from(&**key),
                    }
                    .encode_to_vec(),
                )
            };
            let entry = self.0.get(key).cloned().unwrap_or_else(removal);
            // A large entry travels alone, so that only its own change can interrupt its message.
            if !entries.is_empty() && bytes + entry.len() > bytes_max {
                break;
            }
            bytes += entry.len();
            entries.push(entry);
        }
        NetworkMessage {
            complete: step.complete && start == 0,
            revision: step.revision,
            more: start + entries.len() < step.keys.len(),
            entries,
        }
    }
}

impl NetworkFeed {
    /// An empty state; [`follow`](Self::follow) fills it.
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            state: RwLock::default(),
            position: watch::Sender::new(0),
            revision: watch::Sender::new(0),
        })
    }

    /// Follows the world until the server stops.
    pub(crate) async fn follow(self: Arc<Self>, world: Arc<WorldCache>) {
        let mut changes = world.subscribe();
        let mut revisions = world.revisions();
        if revisions.wait_for(|revision| *revision > 0).await.is_err() {
            return;
        }
        let mut is_first = true;
        loop {
            // Every change up to the published revision is in the channel already.
            let revision = *revisions.borrow_and_update();
            let mut batch = Vec::new();
            while let Ok(change) = changes.try_recv() {
                batch.push(change);
            }
            let position = {
                let mut guard = self.state.write().unwrap_or_else(PoisonError::into_inner);
                let (state, entries) = &mut *guard;
                let before = state.position();
                world.read(|world| {
                    if std::mem::take(&mut is_first) {
                        state.rebuild(world, revision);
                    } else {
                        state.apply(batch.iter().map(Arc::as_ref), world, revision);
                    }
                });
                entries.apply(state.since(Some(before)));
                state.position()
            };
            self.position
                .send_if_modified(|known| std::mem::replace(known, position) != position);
            self.revision.send_replace(revision);
            if revisions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the changes for an agent that has everything up to change number `position`.
    pub(crate) fn since(&self, position: Option<u64>) -> KeyedStep {
        let guard = self.state.read().unwrap_or_else(PoisonError::into_inner);
        let (state, entries) = &*guard;
        entries.keyed(&state.since(position))
    }

    /// Returns the message of `step` that begins at the key with index `start`. It has one entry, or at most `bytes_max` of them.
    /// The entries are the current ones; the next step repeats those that are newer than this step.
    pub(crate) fn message(&self, step: &KeyedStep, start: usize, bytes_max: usize) -> NetworkMessage {
        let guard = self.state.read().unwrap_or_else(PoisonError::into_inner);
        guard.1.message(step, start, bytes_max)
    }

    /// Watches the number of the last change.
    pub(crate) fn positions(&self) -> watch::Receiver<u64> {
        self.position.subscribe()
    }

    /// Returns once the state covers `revision`.
    pub(crate) async fn reached(&self, revision: Revision) {
        let mut revisions = self.revision.subscribe();
        // The sender lives as long as `self`.
        let _ = revisions.wait_for(|covered| *covered >= revision).await;
    }
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::NetworkEntry;

    use super::*;

    /// Returns an entry of 5 bytes, whose value is an unknown field.
    fn entry(key: u8, value: u8) -> Bytes {
        vec![0x0a, 1, key, 0x78, value].into()
    }

    fn step(complete: bool, entries: Vec<Bytes>) -> Step {
        Step {
            complete,
            entries,
            revision: 7,
            position: 9,
        }
    }

    #[test]
    fn a_large_step_comes_in_several_messages() {
        let full = || step(true, (b'a'..=b'e').map(|key| entry(key, 1)).collect());
        let mut entries = Entries::default();
        entries.apply(full());
        let keyed = entries.keyed(&full());
        let told = [(0, 10), (2, 10), (4, 10), (1, 1)].map(|(start, bytes_max)| {
            let message = entries.message(&keyed, start, bytes_max);
            (message.entries.len(), message.complete, message.more)
        });
        assert_eq!(
            told,
            [(2, true, true), (2, false, true), (1, false, false), (1, false, true)]
        );
    }

    #[test]
    fn a_step_continues_with_the_current_entries() {
        let full = || step(true, vec![entry(b'a', 1), entry(b'b', 1)]);
        let mut entries = Entries::default();
        entries.apply(full());
        let keyed = entries.keyed(&full());
        let removal = NetworkEntry {
            key: "b".to_owned(),
            value: None,
        };
        let changed = vec![entry(b'a', 2), removal.encode_to_vec().into()];
        entries.apply(step(false, changed.clone()));
        assert_eq!(entries.0.len(), 1);
        assert_eq!(entries.message(&keyed, 0, 100).entries, changed);
    }
}
