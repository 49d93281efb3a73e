//! Decides when a server campaigns, and whether it grants a pre-vote (Ongaro's dissertation, sections 4.2.3 and 9.6). Pure.
//!
//! A pre-vote changes no state, so it is repeated quickly. A split vote costs fsyncs and a timeout, so servers that
//! campaign at the same moment agree in the pre-vote on one candidate.

use std::cmp::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::config::Timings;
use super::latency::Latency;

/// Pause between the first two pre-votes, and between the first pre-votes of two servers, without the round trip.
const STAGGER: Duration = Duration::from_millis(15);
/// Most that slow disks add to the wait for a silent leader. They make a needless election costly, but delay no heartbeat.
const SYNC_ALLOWANCE_MAX: Duration = Duration::from_millis(400);
/// Number of times that the timeout doubles while elections fail.
const BACKOFF_STEPS_MAX: u64 = 3;

/// What a server that does not lead knows about the leader or candidate that it has voted for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Situation {
    pub(super) now: Instant,
    pub(super) term: u64,
    /// True if the term has a leader.
    pub(super) has_leader: bool,
    /// Time of the leader's last message, or of the vote.
    pub(super) heard: Instant,
    /// True if the process of that leader or candidate has ended.
    pub(super) is_dead: bool,
    /// Number of the remaining voters with a lower id than this server.
    pub(super) rank: u32,
    pub(super) latency: Latency,
}

#[derive(Debug)]
pub(super) struct ElectionTimer {
    timings: Timings,
    /// Last term with a leader, or the term at the start.
    led_term: u64,
    /// Silence counts from here at the earliest.
    awake_since: Instant,
    campaign: Option<Campaign>,
}

/// Pre-votes during one silence.
#[derive(Debug, Clone, Copy)]
struct Campaign {
    /// The start of the silence.
    heard: Instant,
    next_at: Instant,
    first_at: Option<Instant>,
    /// True if `next_at` was put off for another candidate. Once is the limit, because that one may be unable to win.
    has_yielded: bool,
}

impl ElectionTimer {
    pub(super) fn new(timings: Timings, term: u64, now: Instant) -> Self {
        Self {
            timings,
            led_term: term,
            awake_since: now,
            campaign: None,
        }
    }

    /// Records that this server was not running until `now`, so that messages may be waiting for it.
    pub(super) fn resume(&mut self, now: Instant) {
        self.awake_since = now;
    }

    /// Records a term with a leader, which ends the backoff.
    pub(super) fn note_leader(&mut self, term: u64) {
        self.led_term = term;
    }

    /// End of the time in which this server neither campaigns nor supports another's campaign.
    fn trusts_until(&self, situation: &Situation) -> Instant {
        if situation.is_dead {
            return situation.heard;
        }
        let timeout = if situation.has_leader {
            leader_timeout(self.timings, situation.latency)
        } else {
            let failed = situation.term.saturating_sub(self.led_term).saturating_sub(1);
            situation
                .latency
                .timeout(self.timings.election_timeout_min() * (1 << failed.min(BACKOFF_STEPS_MAX)))
        };
        let drained = self.awake_since + 2 * self.timings.heartbeat_period();
        drained.max(situation.heard + timeout)
    }

    /// Returns the current campaign, or the time at which one can begin.
    fn campaign(&mut self, situation: &Situation, jitter: f64) -> Result<&mut Campaign, Instant> {
        let trusts_until = self.trusts_until(situation);
        self.campaign.take_if(|campaign| campaign.heard != situation.heard);
        if situation.now < trusts_until {
            return Err(trusts_until);
        }
        let delay = if situation.is_dead {
            (STAGGER + situation.latency.round_trip) * situation.rank
        } else {
            (self.timings.election_timeout_spread() + situation.latency.round_trip).mul_f64(jitter)
        };
        Ok(self.campaign.get_or_insert(Campaign {
            heard: situation.heard,
            next_at: situation.now + delay,
            first_at: None,
            has_yielded: false,
        }))
    }

    /// Returns whether to start a pre-vote now, and when to ask again. `jitter` is random, from 0 to 1.
    pub(super) fn poll(&mut self, situation: &Situation, jitter: f64) -> (bool, Instant) {
        let (now, pause_max) = (situation.now, self.timings.election_timeout_min());
        let campaign = match self.campaign(situation, jitter) {
            Ok(campaign) => campaign,
            Err(later) => return (false, later),
        };
        let is_due = now >= campaign.next_at;
        if is_due {
            let lasted = now - *campaign.first_at.get_or_insert(now);
            let pause = STAGGER + lasted.min(pause_max) / 2 + situation.latency.round_trip;
            (campaign.next_at, campaign.has_yielded) = (now + pause.mul_f64(1.0 + jitter), false);
        }
        (is_due, campaign.next_at)
    }

    /// Decides a pre-vote. `log` and `id` compare the candidate's with this server's.
    pub(super) fn grants(&mut self, situation: &Situation, log: Ordering, id: Ordering, jitter: f64) -> bool {
        let election = situation.latency.timeout(2 * self.timings.heartbeat_period());
        let Ok(campaign) = self.campaign(situation, jitter) else {
            return false;
        };
        // The lower id wins a tie, but only for a while, because it may be unable to win.
        let competes = campaign.first_at.is_some_and(|at| situation.now < at + election);
        let grants = log.is_gt() || log.is_eq() && (id.is_lt() || !competes);
        if grants && !campaign.has_yielded {
            (campaign.next_at, campaign.has_yielded) = (campaign.next_at.max(situation.now + election), true);
        }
        grants
    }
}

/// Time without a heartbeat after which a follower gives up its leader.
pub(super) fn leader_timeout(timings: Timings, latency: Latency) -> Duration {
    timings.election_timeout_min() + 2 * latency.round_trip + (2 * latency.sync).min(SYNC_ALLOWANCE_MAX)
}

#[cfg(test)]
mod tests {
    use Ordering::{Equal, Greater, Less};

    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// A follower in term 1 that has just heard its leader.
    fn follower() -> (ElectionTimer, Situation) {
        let now = Instant::now();
        let situation = Situation {
            now,
            term: 1,
            has_leader: true,
            heard: now,
            is_dead: false,
            rank: 0,
            latency: Latency::default(),
        };
        (ElectionTimer::new(Timings::default(), 1, now), situation)
    }

    /// Advances to the next pre-vote, and returns the length of the silence.
    fn next_pre_vote(timer: &mut ElectionTimer, situation: &mut Situation) -> Duration {
        while let (false, later) = timer.poll(situation, 0.0) {
            situation.now = later;
        }
        situation.now - situation.heard
    }

    #[test]
    fn the_timeout_follows_latency_and_backs_off() {
        for (term, has_leader, round_trip, sync, expected) in [
            (1, true, 0, 0, 700),
            (1, true, 400, 0, 1_500),
            (1, true, 0, 1_000, 1_100),
            (2, false, 0, 1_000, 4_700),
            (2, false, 0, 0, 700),
            (3, false, 0, 0, 1_400),
            (90, false, 0, 0, 5_600),
        ] {
            let (mut timer, mut situation) = follower();
            (situation.term, situation.has_leader) = (term, has_leader);
            (situation.latency.round_trip, situation.latency.sync) = (ms(round_trip), ms(sync));
            assert_eq!(next_pre_vote(&mut timer, &mut situation), ms(expected), "{situation:?}");
        }
    }

    #[test]
    fn only_a_dead_or_silent_leader_is_given_up() {
        let (mut timer, mut situation) = follower();
        assert!(!timer.grants(&situation, Greater, Less, 0.0));
        (situation.is_dead, situation.rank) = (true, 1);
        assert_eq!(next_pre_vote(&mut timer, &mut situation), STAGGER);
        assert!(!timer.grants(&situation, Less, Less, 0.0));
        assert!(timer.grants(&situation, Greater, Greater, 0.0));
    }

    #[test]
    fn a_server_that_was_paused_listens_first() {
        let (mut timer, mut situation) = follower();
        situation.now += ms(5_000);
        timer.resume(situation.now);
        assert!(!timer.grants(&situation, Greater, Less, 0.0));
        assert_eq!(next_pre_vote(&mut timer, &mut situation), ms(5_200));
    }

    #[test]
    fn a_server_that_cannot_win_blocks_nobody_for_long() {
        let (mut timer, mut situation) = follower();
        next_pre_vote(&mut timer, &mut situation);
        assert!(
            !timer.grants(&situation, Equal, Greater, 0.0),
            "the lower id wins a tie"
        );
        assert!(timer.grants(&situation, Equal, Less, 0.0));
        situation.now += ms(150);
        assert!(timer.grants(&situation, Equal, Less, 0.0));
        assert_eq!(next_pre_vote(&mut timer, &mut situation), ms(900), "it yields once");
        assert!(timer.grants(&situation, Equal, Greater, 0.0));
    }
}
