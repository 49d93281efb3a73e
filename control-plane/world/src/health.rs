//! Liveness of nodes since this leader was elected.
//!
//! It is kept in the leader's memory and never stored. All times are milliseconds on a monotonic clock that starts at 0
//! with the leadership, so a change of the wall clock cannot make a node look dead or alive.
//!
//! Earlier heartbeats went to the previous leader, so this server may have missed the latest. A node that has not been
//! heard keeps its state until the leader has listened for long enough.
//!
//! The control plane calls [`NodeHealthBook::start`] when it begins to listen, [`NodeHealthBook::heard`] for each
//! heartbeat and [`NodeHealthBook::noticed`] for each other sign of life. It calls [`NodeHealthBook::set_time`] before
//! controllers reconcile.

use std::collections::BTreeMap;

use trireme_apimachinery::limits::{NODE_QUIET_MS, NODE_RENEWAL_LIMIT_MS, NODE_SILENCE_LIMIT_MS, SILENCE_JUDGEMENT_MS};

/// Silence after which the stored condition of a node shows it.
const JUDGED_MS: u64 = NODE_SILENCE_LIMIT_MS + SILENCE_JUDGEMENT_MS;

/// Liveness of all nodes.
#[derive(Debug, Clone, Default)]
pub struct NodeHealthBook {
    /// Current time in milliseconds since this leader was elected.
    now_ms: u64,
    nodes: BTreeMap<String, SignOfLife>,
    /// Number of nodes with a recent heartbeat or renewal.
    heard_lately: usize,
    /// Number of nodes that missed a heartbeat, and are silent for too short a time to be judged by it.
    falling_silent: usize,
}

/// The last sign of life of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignOfLife {
    /// Time in milliseconds since this leader was elected.
    pub at_ms: u64,
    /// Type of the sign.
    pub kind: SignKind,
}

/// Types of signs of life.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SignKind {
    /// A heartbeat from a node agent.
    Heartbeat {
        /// True if the container runtime works.
        ready: bool,
        /// Reason if it does not work.
        message: String,
    },
    /// The node renewed its Lease or its status, as a kubelet does.
    Renewal,
    /// The Node object was created.
    Creation,
}

impl NodeHealthBook {
    /// Clears everything. The leader begins to listen now.
    pub fn start(&mut self) {
        *self = Self::default();
    }

    /// Sets the current time, in milliseconds since this leader was elected.
    pub fn set_time(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        (self.heard_lately, self.falling_silent) = (0, 0);
        for last in self.nodes.values() {
            match (&last.kind, now_ms.saturating_sub(last.at_ms)) {
                (SignKind::Heartbeat { .. }, 0..=NODE_QUIET_MS) | (SignKind::Renewal, 0..=NODE_RENEWAL_LIMIT_MS) => {
                    self.heard_lately += 1;
                }
                (SignKind::Heartbeat { .. }, 0..=JUDGED_MS) => self.falling_silent += 1,
                _ => {}
            }
        }
    }

    /// Returns the current time in milliseconds since this leader was elected.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns the number of nodes that have stopped sending heartbeats within the last seconds.
    pub fn falling_silent(&self) -> usize {
        self.falling_silent
    }

    /// Returns true if no node has reported to this leader lately.
    pub fn are_all_silent(&self) -> bool {
        self.heard_lately == 0
    }

    /// Records a heartbeat at `at_ms`, unless a later one is known. Returns true if the node should be reconciled at
    /// once, because it was silent for long or reports something new.
    pub fn heard(&mut self, node: &str, at_ms: u64, ready: bool, message: &str) -> bool {
        // An agent's first heartbeat may come before the world shows the node that it registered.
        let is_later = |last: &SignOfLife| last.at_ms < at_ms || last.kind == SignKind::Creation;
        if !self.nodes.get(node).is_none_or(is_later) {
            return false;
        }
        self.now_ms = self.now_ms.max(at_ms);
        let kind = SignKind::Heartbeat {
            ready,
            message: message.to_owned(),
        };
        let sign = SignOfLife { at_ms, kind };
        match self.nodes.get_mut(node) {
            Some(last) => {
                let is_news = last.kind != sign.kind || at_ms.saturating_sub(last.at_ms) > NODE_SILENCE_LIMIT_MS;
                *last = sign;
                is_news
            }
            None => {
                self.nodes.insert(node.to_owned(), sign);
                true
            }
        }
    }

    /// Records another sign of life at `at_ms`. A node that sends heartbeats is judged by heartbeats alone.
    pub fn noticed(&mut self, node: &str, at_ms: u64, kind: SignKind) {
        let sends_heartbeats = self.nodes.get(node).is_some_and(|last| {
            matches!(last.kind, SignKind::Heartbeat { .. }) && at_ms.saturating_sub(last.at_ms) <= NODE_SILENCE_LIMIT_MS
        });
        if !sends_heartbeats {
            self.nodes.insert(node.to_owned(), SignOfLife { at_ms, kind });
        }
    }

    /// Removes a deleted node.
    pub fn forget(&mut self, node: &str) {
        self.nodes.remove(node);
    }

    /// Returns the last sign of life of a node, or `None` if there was none under this leader.
    pub fn last(&self, node: &str) -> Option<&SignOfLife> {
        self.nodes.get(node)
    }

    /// Returns the milliseconds since a node's last sign of life, or since the election if there was none.
    pub fn silence_ms(&self, node: &str) -> u64 {
        self.now_ms.saturating_sub(self.last(node).map_or(0, |last| last.at_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_news_asks_for_a_reconcile() {
        let mut book = NodeHealthBook::default();
        assert!(book.heard("a", 10, true, ""), "first heartbeat");
        assert!(!book.heard("a", 5_010, true, ""), "same again");
        assert!(book.heard("a", 10_010, false, "runtime is down"), "not ready");
        assert!(!book.heard("a", 15_010, false, "runtime is down"), "same again");
        assert!(book.heard("a", 20_010, true, ""), "ready again");
        assert!(book.heard("a", 20_011 + NODE_SILENCE_LIMIT_MS, true, ""), "was silent");
        assert_eq!(book.silence_ms("a"), 0);
        assert_eq!(book.silence_ms("never"), book.now_ms());
    }

    #[test]
    fn nodes_that_stop_together_are_counted() {
        let mut book = NodeHealthBook::default();
        assert!(book.are_all_silent(), "no node ever reported");
        for (node, at_ms) in [("a", 0), ("b", 4_000), ("c", 5_000)] {
            book.heard(node, at_ms, true, "");
        }
        for (now_ms, falling_silent, all_silent) in [
            (7_500, 0, false),
            (7_501, 1, false),
            (12_500, 2, false),
            (12_501, 3, true),
            (20_000, 3, true),
            (20_001, 2, true),
            (25_001, 0, true),
        ] {
            book.set_time(now_ms);
            let counted = (book.falling_silent(), book.are_all_silent());
            assert_eq!(counted, (falling_silent, all_silent), "at {now_ms} ms");
        }
        book.noticed("kubelet", 30_000, SignKind::Renewal);
        for (silence_ms, all_silent) in [(NODE_RENEWAL_LIMIT_MS, false), (NODE_RENEWAL_LIMIT_MS + 1, true)] {
            book.set_time(30_000 + silence_ms);
            assert_eq!(book.are_all_silent(), all_silent, "{silence_ms} ms after a renewal");
        }
    }

    #[test]
    fn a_first_heartbeat_counts_though_the_node_is_seen_later() {
        let mut book = NodeHealthBook::default();
        book.noticed("a", 20, SignKind::Creation);
        assert!(book.heard("a", 10, true, ""));
        assert!(!book.heard("a", 10, true, ""), "the same again");
        book.noticed("b", 20, SignKind::Renewal);
        assert!(!book.heard("b", 10, true, ""), "an agent was there before");
        assert_eq!(book.last("b").map(|last| &last.kind), Some(&SignKind::Renewal));
    }

    #[test]
    fn renewals_count_once_heartbeats_end() {
        let mut book = NodeHealthBook::default();
        book.heard("a", 0, true, "");
        book.noticed("a", NODE_SILENCE_LIMIT_MS, SignKind::Renewal);
        assert_eq!(book.last("a").map(|last| last.at_ms), Some(0));
        book.noticed("a", NODE_SILENCE_LIMIT_MS + 1, SignKind::Renewal);
        let last = book.last("a").expect("the node gave signs of life");
        assert_eq!(
            (last.at_ms, &last.kind),
            (NODE_SILENCE_LIMIT_MS + 1, &SignKind::Renewal)
        );
    }
}
