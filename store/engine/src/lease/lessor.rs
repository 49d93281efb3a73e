//! [`Lessor`]: decides which leases have expired and which need a checkpoint. No I/O, no clock.
//!
//! A lease has a deadline, and a renewal sets a new one. From time to time, the leader stores a checkpoint: the remaining time,
//! from which the next leader continues. A grant counts as a checkpoint of the whole time. A lease with a checkpoint is renewed
//! only after the checkpoint was cleared. Otherwise the next leader could revoke it earlier than the renewal promised.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use trireme_kv::limits;
use trireme_mvcc::types::{Lease, LeaseChange};

/// All leases, with their deadlines on the leader.
#[derive(Debug, Default)]
pub(crate) struct Lessor {
    leases: BTreeMap<i64, Held>,
    /// Times at which leases expire, or their revocation is tried again.
    expiries: BTreeSet<(Instant, i64)>,
    /// Times at which leases need a checkpoint.
    checkpoints: BTreeSet<(Instant, i64)>,
}

#[derive(Debug)]
struct Held {
    ttl_s: i64,
    deadline: Instant,
    /// Place in `expiries`; `None` while the revocation is under way.
    expiry: Option<Instant>,
    /// Place in `checkpoints`.
    checkpoint: Option<Instant>,
    /// True once the lease has expired. It cannot be renewed any more.
    revoking: bool,
    /// True while a checkpoint is under way.
    checkpointing: bool,
    /// True if every server may know the end of the lease, from a checkpoint or from the grant.
    has_checkpoint: bool,
}

/// Start of a lease's remaining time, for a new leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CountsFrom {
    /// Time of the present checkpoint, or of the grant.
    Checkpoint(Instant),
    /// Time of the last renewal.
    Renewal(Instant),
}

/// Result of a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// The lease does not exist.
    Unknown,
    /// A revocation or checkpoint is under way and must end first.
    Busy,
    /// The next leader would continue from a checkpoint or the grant, which must be cleared first.
    Checkpointed,
    /// The lease has its whole time again, in seconds.
    Renewed(i64),
}

/// Work that is due.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Due {
    /// Leases to revoke.
    pub(crate) expired: Vec<i64>,
    /// Leases that need a checkpoint, with their remaining seconds.
    pub(crate) checkpoints: Vec<(i64, i64)>,
    /// Time of the next work, if nothing happens before.
    pub(crate) next: Option<Instant>,
}

impl Lessor {
    /// Adds a lease from the state, as a new leader. The remaining time is that of the checkpoint, or all of it, less the time
    /// since `from`. It is at least [`LEASE_TAKEOVER_MIN_S`](limits::LEASE_TAKEOVER_MIN_S), because the lease could not be
    /// renewed without a leader.
    pub(crate) fn load(&mut self, id: i64, lease: Lease, from: CountsFrom, now: Instant) {
        self.remove(id);
        let Lease {
            granted_ttl_s,
            remaining_ttl_s,
        } = lease;
        let (has_checkpoint, from) = match from {
            CountsFrom::Checkpoint(at) => (true, at),
            CountsFrom::Renewal(at) => (false, at),
        };
        let last_s = if remaining_ttl_s > 0 {
            remaining_ttl_s
        } else {
            granted_ttl_s
        };
        let age_s = i64::try_from(now.saturating_duration_since(from).as_secs()).unwrap_or(i64::MAX);
        let left_s = last_s
            .saturating_sub(age_s)
            .max(limits::LEASE_TAKEOVER_MIN_S.min(last_s));
        let held = Held {
            ttl_s: granted_ttl_s,
            deadline: now,
            expiry: None,
            checkpoint: None,
            revoking: false,
            checkpointing: false,
            has_checkpoint,
        };
        self.leases.insert(id, held);
        self.set_deadline(id, left_s, now);
    }

    /// Applies a change that a log entry made.
    pub(crate) fn apply(&mut self, change: LeaseChange, now: Instant) {
        match change {
            LeaseChange::Set { id, lease, granted } => match self.leases.get_mut(&id) {
                // A checkpoint that is under way can be applied after this change, even if its result stays unknown.
                Some(held) if !granted => held.has_checkpoint = held.checkpointing || lease.remaining_ttl_s > 0,
                _ => self.load(id, lease, CountsFrom::Checkpoint(now), now),
            },
            LeaseChange::Revoked { id } => self.remove(id),
        }
    }

    /// Renews a lease, if possible.
    pub(crate) fn renew(&mut self, id: i64, now: Instant) -> Renewal {
        match self.leases.get(&id) {
            None => Renewal::Unknown,
            Some(held) if held.revoking || held.checkpointing => Renewal::Busy,
            Some(held) if held.has_checkpoint => Renewal::Checkpointed,
            Some(held) => {
                let ttl_s = held.ttl_s;
                self.set_deadline(id, ttl_s, now);
                Renewal::Renewed(ttl_s)
            }
        }
    }

    /// True if the lease exists.
    pub(crate) fn contains(&self, id: i64) -> bool {
        self.leases.contains_key(&id)
    }

    /// Returns the number of leases.
    pub(crate) fn count(&self) -> usize {
        self.leases.len()
    }

    /// Returns a lease's whole time and its remaining time, in seconds, rounded up; `None` if there is no such lease.
    pub(crate) fn remaining(&self, id: i64, now: Instant) -> Option<(i64, i64)> {
        self.leases
            .get(&id)
            .map(|held| (held.ttl_s, seconds(held.deadline.saturating_duration_since(now))))
    }

    /// Returns the work that is due, at most so many of each. It counts as under way from then on.
    pub(crate) fn due(&mut self, now: Instant, expired_max: usize, checkpoints_max: usize) -> Due {
        let mut due = Due::default();
        while due.expired.len() < expired_max
            && let Some(&(at, id)) = self.expiries.first()
            && at <= now
        {
            self.expiries.pop_first();
            if let Some(held) = self.leases.get_mut(&id) {
                held.expiry = None;
                held.revoking = true;
                due.expired.push(id);
            }
        }
        while due.checkpoints.len() < checkpoints_max
            && let Some(&(at, id)) = self.checkpoints.first()
            && at <= now
        {
            self.checkpoints.pop_first();
            let Some(held) = self.leases.get_mut(&id) else { continue };
            held.checkpoint = None;
            if held.revoking {
                continue;
            }
            held.checkpointing = true;
            // From now on, the state may contain the checkpoint.
            held.has_checkpoint = true;
            // At least a second: 0 means the whole time.
            let left_s = seconds(held.deadline.saturating_duration_since(now)).max(1);
            due.checkpoints.push((id, left_s));
        }
        let next = [self.expiries.first(), self.checkpoints.first()];
        due.next = next.into_iter().flatten().map(|(at, _)| *at).min();
        due
    }

    /// Plans another revocation at `at`, after one that failed or whose result is unknown.
    pub(crate) fn retry(&mut self, id: i64, at: Instant) {
        if let Some(held) = self.leases.get_mut(&id)
            && held.expiry.is_none()
        {
            held.expiry = Some(at);
            self.expiries.insert((at, id));
        }
    }

    /// Notes the end of a checkpoint, successful or not.
    pub(crate) fn checkpoint_ended(&mut self, id: i64, now: Instant) {
        if let Some(held) = self.leases.get_mut(&id) {
            held.checkpointing = false;
            self.plan_checkpoint(id, now);
        }
    }

    /// Removes an expired lease that the state no longer has. A new lease with the same id stays.
    pub(crate) fn revocation_ended(&mut self, id: i64) {
        if self.leases.get(&id).is_some_and(|held| held.revoking) {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: i64) {
        if let Some(held) = self.leases.remove(&id) {
            if let Some(at) = held.expiry {
                self.expiries.remove(&(at, id));
            }
            if let Some(at) = held.checkpoint {
                self.checkpoints.remove(&(at, id));
            }
        }
    }

    fn set_deadline(&mut self, id: i64, left_s: i64, now: Instant) {
        let Some(held) = self.leases.get_mut(&id) else { return };
        let left = Duration::from_secs(u64::try_from(left_s).unwrap_or(0));
        // The clock cannot express such a time, so it never comes.
        let far = || now + limits::LEASE_HORIZON;
        held.deadline = now.checked_add(left).unwrap_or_else(far);
        if let Some(at) = held.expiry.replace(held.deadline) {
            self.expiries.remove(&(at, id));
        }
        self.expiries.insert((held.deadline, id));
        self.plan_checkpoint(id, now);
    }

    /// Plans the next checkpoint for when half of the remaining time is over, but at most some minutes later. So a lease that is
    /// renewed in good time needs no checkpoints, and a change of the leader at most doubles the remaining time.
    fn plan_checkpoint(&mut self, id: i64, now: Instant) {
        let Some(held) = self.leases.get_mut(&id) else { return };
        if let Some(at) = held.checkpoint.take() {
            self.checkpoints.remove(&(at, id));
        }
        let half = held.deadline.saturating_duration_since(now) / 2;
        if half >= limits::LEASE_CHECKPOINT_PERIOD_MIN && !held.checkpointing && !held.revoking {
            let at = now + half.min(limits::LEASE_CHECKPOINT_PERIOD_MAX);
            held.checkpoint = Some(at);
            self.checkpoints.insert((at, id));
        }
    }
}

/// Returns whole seconds, rounded up.
fn seconds(duration: Duration) -> i64 {
    let seconds = duration.as_secs() + u64::from(duration.subsec_nanos() > 0);
    i64::try_from(seconds).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(start: Instant, seconds: f64) -> Instant {
        start + Duration::from_secs_f64(seconds)
    }

    fn lease(ttl_s: i64, remaining_ttl_s: i64) -> Lease {
        Lease {
            granted_ttl_s: ttl_s,
            remaining_ttl_s,
        }
    }

    fn granted(id: i64, ttl_s: i64) -> LeaseChange {
        LeaseChange::Set {
            id,
            lease: lease(ttl_s, 0),
            granted: true,
        }
    }

    fn checkpointed(id: i64, ttl_s: i64, remaining_ttl_s: i64) -> LeaseChange {
        LeaseChange::Set {
            id,
            lease: lease(ttl_s, remaining_ttl_s),
            granted: false,
        }
    }

    fn due(lessor: &mut Lessor, at: Instant) -> (Vec<i64>, Vec<(i64, i64)>) {
        let due = lessor.due(at, 100, 100);
        (due.expired, due.checkpoints)
    }

    #[test]
    fn a_lease_expires_once_unless_it_is_renewed() {
        let start = Instant::now();
        let mut lessor = Lessor::default();
        lessor.apply(granted(1, 10), start);
        lessor.apply(granted(2, 1), start);
        assert_eq!(due(&mut lessor, after(start, 0.9)), (vec![], vec![]));
        assert_eq!(due(&mut lessor, after(start, 1.0)), (vec![2], vec![]));
        assert_eq!(due(&mut lessor, after(start, 2.0)), (vec![], vec![]), "it is under way");
        assert_eq!(lessor.renew(2, after(start, 2.0)), Renewal::Busy);
        lessor.apply(LeaseChange::Revoked { id: 2 }, after(start, 2.0));
        assert_eq!(lessor.renew(2, after(start, 2.0)), Renewal::Unknown);

        assert_eq!(
            lessor.renew(1, after(start, 4.0)),
            Renewal::Checkpointed,
            "all servers know its end from the grant"
        );
        lessor.apply(checkpointed(1, 10, 0), after(start, 4.0));
        assert_eq!(lessor.renew(1, after(start, 4.0)), Renewal::Renewed(10));
        assert_eq!(lessor.remaining(1, after(start, 4.5)), Some((10, 10)));
        assert_eq!(lessor.remaining(1, after(start, 6.0)), Some((10, 8)));
        // The renewal has postponed the checkpoint, too.
        assert_eq!(due(&mut lessor, after(start, 8.9)), (vec![], vec![]));
        assert_eq!(due(&mut lessor, after(start, 9.0)), (vec![], vec![(1, 5)]));
        assert_eq!(due(&mut lessor, after(start, 14.0)), (vec![1], vec![]));
        assert_eq!(lessor.remaining(1, after(start, 15.0)), Some((10, 0)));
    }

    #[test]
    fn a_revocation_that_failed_is_tried_again() {
        let start = Instant::now();
        let mut lessor = Lessor::default();
        lessor.apply(granted(1, 1), start);
        assert_eq!(due(&mut lessor, after(start, 1.0)).0, [1]);
        lessor.retry(1, after(start, 2.0));
        lessor.retry(1, after(start, 2.5));
        assert_eq!(
            lessor.renew(1, after(start, 1.5)),
            Renewal::Busy,
            "it may be revoked already"
        );
        assert_eq!(due(&mut lessor, after(start, 1.9)).0, [0i64; 0]);
        assert_eq!(due(&mut lessor, after(start, 3.0)).0, [1]);
        lessor.remove(1);
        lessor.retry(1, start);
        assert_eq!(due(&mut lessor, after(start, 9.0)).0, [0i64; 0]);
    }

    #[test]
    fn a_checkpoint_is_cleared_before_a_renewal() {
        let start = Instant::now();
        let mut lessor = Lessor::default();
        lessor.apply(granted(1, 100), start);
        assert_eq!(due(&mut lessor, after(start, 50.0)).1, [(1, 50)]);
        assert_eq!(
            lessor.renew(1, after(start, 50.0)),
            Renewal::Busy,
            "the checkpoint is under way"
        );
        lessor.apply(checkpointed(1, 100, 50), after(start, 50.1));
        lessor.checkpoint_ended(1, after(start, 50.1));
        assert_eq!(lessor.renew(1, after(start, 51.0)), Renewal::Checkpointed);
        lessor.apply(checkpointed(1, 100, 0), after(start, 51.1));
        assert_eq!(lessor.renew(1, after(start, 51.1)), Renewal::Renewed(100));
        // A checkpoint with an unknown result counts as stored.
        assert_eq!(due(&mut lessor, after(start, 101.1)).1, [(1, 50)]);
        lessor.checkpoint_ended(1, after(start, 111.0));
        assert_eq!(lessor.renew(1, after(start, 111.0)), Renewal::Checkpointed);
        // The next checkpoint comes after half of the remaining time.
        let at = lessor.due(after(start, 111.0), 1, 1).next.expect("there is more to do");
        assert_eq!(at, after(start, 111.0 + (151.1 - 111.0) / 2.0));
    }

    /// Otherwise the next leader could end the lease by a checkpoint from before the renewal.
    #[test]
    fn a_checkpoint_with_an_unknown_result_outlasts_an_earlier_clear() {
        let start = Instant::now();
        let mut lessor = Lessor::default();
        lessor.apply(granted(1, 100), start);
        assert_eq!(lessor.renew(1, after(start, 49.9)), Renewal::Checkpointed);
        // The clear of that renewal is under way when the checkpoint starts.
        assert_eq!(due(&mut lessor, after(start, 50.0)).1, [(1, 50)]);
        lessor.apply(checkpointed(1, 100, 0), after(start, 50.1));
        lessor.checkpoint_ended(1, after(start, 60.0));
        assert_eq!(lessor.renew(1, after(start, 60.0)), Renewal::Checkpointed);
        lessor.apply(checkpointed(1, 100, 0), after(start, 60.1));
        assert_eq!(lessor.renew(1, after(start, 60.1)), Renewal::Renewed(100));
    }

    #[test]
    fn a_new_leader_continues_from_the_last_checkpoint_or_renewal() {
        let start = Instant::now();
        let now = after(start, 20.0);
        let cases = [
            ("a checkpoint", lease(100, 30), CountsFrom::Checkpoint(start), 10),
            ("the grant", lease(100, 0), CountsFrom::Checkpoint(start), 80),
            ("a renewal", lease(100, 0), CountsFrom::Renewal(start), 80),
            ("a renewal just now", lease(100, 0), CountsFrom::Renewal(now), 100),
            (
                "its time is over",
                lease(15, 0),
                CountsFrom::Renewal(start),
                limits::LEASE_TAKEOVER_MIN_S,
            ),
        ];
        for (name, lease, from, left_s) in cases {
            let mut lessor = Lessor::default();
            lessor.load(1, lease, from, now);
            assert_eq!(lessor.remaining(1, now), Some((lease.granted_ttl_s, left_s)), "{name}");
            let renewal = match from {
                CountsFrom::Checkpoint(_) => Renewal::Checkpointed,
                CountsFrom::Renewal(_) => Renewal::Renewed(lease.granted_ttl_s),
            };
            assert_eq!(lessor.renew(1, now), renewal, "{name}");
        }
    }

    #[test]
    fn long_leases_get_a_checkpoint_every_few_minutes_and_short_ones_none() {
        let start = Instant::now();
        let mut lessor = Lessor::default();
        lessor.apply(granted(1, trireme_mvcc::limits::LEASE_TTL_MAX_S), start);
        let first = lessor.due(start, 9, 9).next.expect("a checkpoint");
        assert_eq!(first, start + limits::LEASE_CHECKPOINT_PERIOD_MAX);
        lessor.remove(1);
        assert_eq!(lessor.due(start, 9, 9).next, None);
        lessor.apply(granted(2, 1), start);
        assert_eq!(lessor.due(start, 9, 9).next, Some(after(start, 1.0)), "only its end");
    }

    #[test]
    fn work_is_limited() {
        let start = Instant::now();
        let mut lessor = Lessor::default();
        for id in 1..=10 {
            lessor.apply(granted(id, 1), start);
        }
        let one = lessor.due(after(start, 5.0), 4, 4);
        assert_eq!((one.expired, one.next), (vec![1, 2, 3, 4], Some(after(start, 1.0))));
        assert_eq!(lessor.due(after(start, 5.0), 100, 4).expired.len(), 6);
    }

    #[test]
    fn the_end_of_a_revocation_spares_a_new_lease_with_the_same_id() {
        let (mut lessor, mut now, id) = (Lessor::default(), Instant::now(), 7);
        let lease = Lease {
            granted_ttl_s: 5,
            remaining_ttl_s: 0,
        };
        for _ in 0..2 {
            lessor.apply(LeaseChange::Revoked { id }, now);
            lessor.apply(
                LeaseChange::Set {
                    id,
                    lease,
                    granted: true,
                },
                now,
            );
            lessor.revocation_ended(id);
            now += Duration::from_secs(5);
            assert_eq!(lessor.due(now, 1, 0).expired, [id]);
        }
        lessor.revocation_ended(id);
        assert!(!lessor.contains(id));
    }
}
