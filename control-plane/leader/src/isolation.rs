//! Decides when a leader hands over because the other servers cannot reach its API port. Pure.
//!
//! Raft has its own port, so such a leader keeps its majority. But it gets no heartbeats, and would mark all nodes as not ready.

use trireme_base::limits::LEADER_ISOLATED_ROUNDS;
use trireme_proto::v1::ServerStatusResponse;

/// Counts the rounds of status calls in which this leader was out of reach.
#[derive(Debug, Default)]
pub(super) struct Isolation {
    rounds: u32,
    batches: u64,
}

impl Isolation {
    /// Records one round, and returns the id of the successor if one is due. `voters` are the other voters that serve. `batches`
    /// counts the batches of heartbeats that have arrived: a leader that gets them late is busy, and another one would be, too.
    pub(super) fn record(&mut self, voters: &[&ServerStatusResponse], batches: u64) -> Option<u64> {
        let has_heard = std::mem::replace(&mut self.batches, batches) != batches;
        let is_isolated = !has_heard && !voters.is_empty() && voters.iter().all(|voter| voter.misses_leader);
        self.rounds = if is_isolated { self.rounds + 1 } else { 0 };
        if self.rounds < LEADER_ISOLATED_ROUNDS {
            return None;
        }
        self.rounds = 0;
        let furthest = voters.iter().max_by_key(|voter| (voter.applied_index, voter.id));
        furthest.map(|voter| voter.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leader_that_no_voter_reaches_hands_over() {
        let voter = |id, applied_index, misses_leader| ServerStatusResponse {
            id,
            applied_index,
            misses_leader,
            ..ServerStatusResponse::default()
        };
        let (ahead, behind, served) = (voter(2, 9, true), voter(3, 8, true), voter(4, 9, false));
        for (name, voters, batches_per_round, expected) in [
            ("blocked", vec![&ahead, &behind], 0, Some(2)),
            ("busy", vec![&ahead, &behind], 1, None),
            ("one follower is cut off", vec![&ahead, &served], 0, None),
            ("alone", vec![], 0, None),
        ] {
            let mut isolation = Isolation::default();
            for round in 1..=2 * LEADER_ISOLATED_ROUNDS {
                let found = isolation.record(&voters, u64::from(round) * batches_per_round);
                let is_due = round % LEADER_ISOLATED_ROUNDS == 0;
                assert_eq!(found, expected.filter(|_| is_due), "{name}, round {round}");
            }
        }
    }
}
