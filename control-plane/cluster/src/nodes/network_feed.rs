//! The network state that this server streams to node agents, kept up to date from its own world.

use std::sync::{Arc, PoisonError, RwLock};

use bytes::Bytes;
use tokio::sync::watch;
use trireme_kv::Revision;
use trireme_proto::v1::NetworkMessage;
use trireme_registry::world_cache::WorldCache;
use trireme_world::network::state::{EntryKey, NetworkState, Step};

/// The state, shared by all streams.
pub struct NetworkFeed {
    state: RwLock<NetworkState>,
    /// Number of the last change of an item.
    position: watch::Sender<u64>,
    /// The revision that the state covers.
    revision: watch::Sender<Revision>,
}

impl NetworkFeed {
    /// An empty state; [`follow`](Self::follow) fills it.
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            state: RwLock::default(),
            position: watch::Sender::new(0),
            revision: watch::Sender::new(0),
        })
    }

    /// Follows the world until the server stops.
    pub async fn follow(self: Arc<Self>, world: Arc<WorldCache>) {
        let mut changes = world.subscribe();
        let mut revisions = world.revisions();
        if revisions.wait_for(|revision| *revision > 0).await.is_err() {
            return;
        }
        let mut needs_all = true;
        loop {
            // Every change up to the published revision is in the channel already.
            let revision = *revisions.borrow_and_update();
            if changes.has_lagged() {
                (changes, needs_all) = (world.subscribe(), true);
            }
            let batch: Vec<_> = changes.drain().collect();
            let update = world.read(|world| {
                let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
                if std::mem::take(&mut needs_all) {
                    state.prepare_all(world)
                } else {
                    state.prepare(batch.iter().map(Arc::as_ref), world)
                }
            });
            drop(batch);
            let position = {
                let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
                state.apply(update, revision);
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

    /// Returns the changes for an agent that has everything up to change number `position`. They are keys, so that a call that
    /// waits for its node keeps no superseded entry (I9).
    pub fn since(&self, position: Option<u64>) -> Step<EntryKey> {
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        state.keys_since(position)
    }

    /// Returns the message of `step` that begins at the key with index `start`. The entries are the current ones; the next step
    /// repeats those that are newer than this step.
    pub fn message(&self, step: &Step<EntryKey>, start: usize, bytes_max: usize) -> NetworkMessage {
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        message_of(step, start, bytes_max, |key| state.entry(key))
    }

    /// Watches the number of the last change.
    pub fn positions(&self) -> watch::Receiver<u64> {
        self.position.subscribe()
    }

    /// Returns once the state covers `revision`.
    pub async fn reached(&self, revision: Revision) {
        let mut revisions = self.revision.subscribe();
        // The sender lives as long as `self`.
        let _ = revisions.wait_for(|covered| *covered >= revision).await;
    }
}

/// Returns a message with one entry, or with at most `bytes_max` bytes of entries.
fn message_of<K>(step: &Step<K>, start: usize, bytes_max: usize, entry_of: impl Fn(&K) -> Bytes) -> NetworkMessage {
    let (mut entries, mut bytes) = (Vec::new(), 0);
    for entry in step.entries.iter().skip(start).map(entry_of) {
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
        more: start + entries.len() < step.entries.len(),
        entries,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_step_comes_in_several_messages() {
        let step = Step {
            complete: true,
            entries: vec![Bytes::from_static(b"entry"); 5],
            revision: 7,
            position: 9,
        };
        let told = [(0, 10), (2, 10), (4, 10), (1, 1)].map(|(start, bytes_max)| {
            let message = message_of(&step, start, bytes_max, Bytes::clone);
            (message.entries.len(), message.complete, message.more)
        });
        assert_eq!(
            told,
            [(2, true, true), (2, false, true), (1, false, false), (1, false, true)]
        );
    }
}
