//! Latest heartbeat of each node, in memory.
//!
//! The server that a node is connected to receives its heartbeats and forwards them to the leader in batches. They are
//! never written to the store. The node lifecycle controller reads [`Heartbeats::read_new`] and writes a node's state when
//! it changes.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use tokio::time::Instant;
use trireme_base::limits::{HEARTBEAT_KEPT, HEARTBEAT_TEXT_MAX_BYTES};
use trireme_proto::v1::{Heartbeat, NodeHeartbeat};

/// Latest heartbeats that this server knows.
#[derive(Debug, Default)]
pub struct Heartbeats {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Latest heartbeat of each node, from local sessions and other servers.
    latest: BTreeMap<String, Record>,
    /// Local heartbeats that were not forwarded to the leader yet.
    to_forward: BTreeMap<String, Record>,
    merged_batches: u64,
}

/// A received heartbeat.
#[derive(Debug, Clone)]
pub struct Record {
    /// Time of receipt.
    pub received_at: Instant,
    /// Content.
    pub heartbeat: Heartbeat,
    /// True if the leader has used it.
    is_read: bool,
}

impl Record {
    fn new(heartbeat: Heartbeat, received_at: Instant) -> Self {
        Self {
            received_at,
            heartbeat,
            is_read: false,
        }
    }
}

impl State {
    /// Removes nodes that have been silent for long. The leader has judged them by then.
    fn drop_old(&mut self, now: Instant) {
        self.latest
            .retain(|_, record| now.saturating_duration_since(record.received_at) < HEARTBEAT_KEPT);
    }
}

impl Heartbeats {
    /// Records a heartbeat from a local session.
    pub fn record(&self, node: &str, mut heartbeat: Heartbeat, now: Instant) {
        let end = heartbeat.message.floor_char_boundary(HEARTBEAT_TEXT_MAX_BYTES);
        heartbeat.message.truncate(end);
        heartbeat.message.shrink_to_fit();
        let record = Record::new(heartbeat, now);
        let mut state = self.lock();
        state.latest.insert(node.to_owned(), record.clone());
        state.to_forward.insert(node.to_owned(), record);
    }

    /// Records a batch from another server. Heartbeats older than the known ones are dropped.
    pub fn merge(&self, batch: Vec<NodeHeartbeat>, now: Instant) {
        let mut state = self.lock();
        state.merged_batches += 1;
        for item in batch {
            let age = Duration::from_millis(u64::from(item.age_ms));
            // `None` if the time is before the start of this machine's clock.
            let Some(received_at) = now.checked_sub(age) else {
                continue;
            };
            let known = state.latest.get(&item.node);
            if known.is_none_or(|known| known.received_at < received_at) {
                let heartbeat = item.heartbeat.unwrap_or_default();
                state.latest.insert(item.node, Record::new(heartbeat, received_at));
            }
        }
    }

    /// Returns the number of batches that other servers have sent.
    pub fn merged_batches(&self) -> u64 {
        self.lock().merged_batches
    }

    /// Takes the heartbeats to forward to the leader.
    pub(crate) fn take_batch(&self, now: Instant) -> Vec<NodeHeartbeat> {
        let mut state = self.lock();
        state.drop_old(now);
        let records = std::mem::take(&mut state.to_forward);
        drop(state);
        records
            .into_iter()
            .map(|(node, record)| {
                let age = now.saturating_duration_since(record.received_at);
                NodeHeartbeat {
                    node,
                    heartbeat: Some(record.heartbeat),
                    age_ms: u32::try_from(age.as_millis()).unwrap_or(u32::MAX),
                }
            })
            .collect()
    }

    /// Returns a batch that could not be forwarded. Newer heartbeats replace its entries.
    pub(crate) fn put_back(&self, batch: Vec<NodeHeartbeat>, now: Instant) {
        let mut state = self.lock();
        for item in batch {
            let age = Duration::from_millis(u64::from(item.age_ms));
            let Some(received_at) = now.checked_sub(age) else {
                continue;
            };
            let heartbeat = item.heartbeat.unwrap_or_default();
            state
                .to_forward
                .entry(item.node)
                .or_insert(Record::new(heartbeat, received_at));
        }
    }

    /// Gives `read` the latest heartbeat of each node since `start`, and within [`HEARTBEAT_KEPT`]. One for which it returns
    /// true is not given again.
    ///
    /// A new leader must not use older ones: others went to the previous leader, so its set is incomplete.
    pub fn read_new(&self, start: Instant, now: Instant, mut read: impl FnMut(&str, &Record) -> bool) {
        let mut state = self.lock();
        state.drop_old(now);
        for (node, record) in &mut state.latest {
            if !record.is_read && record.received_at >= start {
                record.is_read = read(node, record);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds the heartbeats")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beat(node: &str, age_ms: u32) -> NodeHeartbeat {
        NodeHeartbeat {
            node: node.into(),
            heartbeat: Some(Heartbeat {
                ready: true,
                message: String::new(),
            }),
            age_ms,
        }
    }

    fn unread(heartbeats: &Heartbeats, start: Instant, now: Instant) -> BTreeMap<String, Record> {
        let mut all = BTreeMap::new();
        heartbeats.read_new(start, now, |node, record| {
            all.insert(node.to_owned(), record.clone());
            false
        });
        all
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_is_offered_until_it_is_used() {
        let heartbeats = Heartbeats::default();
        let start = Instant::now();
        heartbeats.merge(vec![beat("known", 0), beat("joining", 0)], start);
        heartbeats.read_new(start, start, |node, _| node == "known");
        let left: Vec<String> = unread(&heartbeats, start, start).into_keys().collect();
        assert_eq!(left, ["joining"]);
        tokio::time::advance(Duration::from_secs(5)).await;
        heartbeats.merge(vec![beat("known", 0)], Instant::now());
        assert_eq!(unread(&heartbeats, start, Instant::now()).len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn an_older_heartbeat_never_replaces_a_newer_one() {
        let heartbeats = Heartbeats::default();
        tokio::time::advance(Duration::from_secs(60)).await;
        let now = Instant::now();
        heartbeats.merge(vec![beat("a", 100)], now);
        heartbeats.merge(vec![beat("a", 5_000)], now);
        let start = now - Duration::from_secs(60);
        assert_eq!(
            unread(&heartbeats, start, now)["a"].received_at,
            now - Duration::from_millis(100)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_from_before_a_leadership_do_not_count() {
        let heartbeats = Heartbeats::default();
        heartbeats.merge(vec![beat("dead", 0)], Instant::now());
        tokio::time::advance(Duration::from_secs(60)).await;
        let start = Instant::now();
        tokio::time::advance(Duration::from_secs(3)).await;
        let now = Instant::now();
        // One of them was long on its way.
        heartbeats.merge(vec![beat("late", 3_001), beat("alive", 2_999)], now);
        let heard: Vec<String> = unread(&heartbeats, start, now).into_keys().collect();
        assert_eq!(heard, ["alive"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_long_silent_is_forgotten() {
        let heartbeats = Heartbeats::default();
        let start = Instant::now();
        heartbeats.merge(vec![beat("gone", 0)], start);
        tokio::time::advance(HEARTBEAT_KEPT / 2).await;
        heartbeats.merge(vec![beat("there", 0)], Instant::now());
        assert_eq!(unread(&heartbeats, start, Instant::now()).len(), 2);
        tokio::time::advance(HEARTBEAT_KEPT / 2).await;
        let kept: Vec<String> = unread(&heartbeats, start, Instant::now()).into_keys().collect();
        assert_eq!(kept, ["there"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_that_failed_is_sent_again_unless_superseded() {
        let heartbeats = Heartbeats::default();
        let start = Instant::now();
        heartbeats.record(
            "a",
            Heartbeat {
                ready: true,
                message: String::new(),
            },
            start,
        );
        let batch = heartbeats.take_batch(start);
        assert_eq!(batch.len(), 1);
        assert!(heartbeats.take_batch(start).is_empty());
        tokio::time::advance(Duration::from_secs(1)).await;
        let later = Instant::now();
        heartbeats.put_back(batch, later);
        heartbeats.record(
            "a",
            Heartbeat {
                ready: false,
                message: "disk".into(),
            },
            later,
        );
        let again = heartbeats.take_batch(later);
        assert_eq!(again.len(), 1);
        assert!(!again[0].heartbeat.as_ref().unwrap().ready);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_text_is_cut_off() {
        let heartbeats = Heartbeats::default();
        let heartbeat = Heartbeat {
            ready: false,
            message: "é".repeat(HEARTBEAT_TEXT_MAX_BYTES),
        };
        heartbeats.record("a", heartbeat, Instant::now());
        let batch = heartbeats.take_batch(Instant::now());
        let kept = batch[0].heartbeat.as_ref().expect("a heartbeat");
        assert_eq!(kept.message.len(), HEARTBEAT_TEXT_MAX_BYTES);
    }
}
