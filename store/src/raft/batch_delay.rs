//! Delays the next batch after a large one, so that more requests share its fixed cost.
//!
//! A batch costs the same for one request as for a hundred. Under load, a short wait lets many requests share that cost.
//! A single request is never delayed.

use std::time::Duration;

use trireme_kv::limits;

/// Rule for the time between two batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchDelay {
    /// Number of requests from which on a batch counts as large.
    min_requests: usize,
    /// Time from the start of a large batch to the start of the next one.
    delay: Duration,
}

impl BatchDelay {
    /// For batches of commands. Each costs every server a write, a sync and two messages.
    pub(crate) const PROPOSALS: Self = Self {
        min_requests: limits::PROPOSAL_DELAY_MIN_COMMANDS,
        delay: limits::PROPOSAL_DELAY,
    };

    /// For read index rounds. Each costs a message to every server.
    pub(crate) const READS: Self = Self {
        min_requests: limits::READ_INDEX_DELAY_MIN_READS,
        delay: limits::READ_INDEX_DELAY,
    };

    /// Minimum time from the start of a batch of `requests` to the start of the next one.
    pub(crate) fn after(self, requests: usize) -> Duration {
        if requests >= self.min_requests {
            self.delay
        } else {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_batches_cause_a_delay() {
        for rule in [BatchDelay::PROPOSALS, BatchDelay::READS] {
            for few in [1, rule.min_requests - 1] {
                assert_eq!(rule.after(few), Duration::ZERO, "{rule:?}, {few}");
            }
            assert_eq!(rule.after(rule.min_requests), rule.delay);
            // Far below the time after which a heartbeat counts as missed.
            assert!(rule.delay.as_millis() < u128::from(limits::HEARTBEAT_PERIOD_MS) / 10);
        }
    }
}
