//! [`Keeper`]: shares the [`Lessor`] between tasks. There is a lessor only while this server leads.
//!
//! Every server also remembers the times of grants, checkpoints and renewals, in case it becomes the leader. A grant or
//! checkpoint is cleared before the lease is renewed, so it is enough to know when a lease ends. Only a majority is certain to
//! know a renewal.
//!
//! The state machine reports changes of leases before clients get their responses, so a client can renew a new lease at once.
//! Changes that are applied while a new leader reads the leases from the state wait until it has read them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;
use tokio::time::Instant;
use trireme_kv::limits;
use trireme_mvcc::types::{Lease, LeaseChange};

use super::lessor::{CountsFrom, Lessor};
use super::renewals::Renewals;

/// The lessor, and the times that every server remembers.
#[derive(Debug)]
pub struct Keeper {
    leading: Mutex<Option<Leading>>,
    memory: Mutex<Memory>,
    /// Notifies of every change.
    changed: watch::Sender<()>,
}

/// State of leases that this server has in memory, on the leader and on followers.
#[derive(Debug)]
struct Memory {
    /// Time at which this server applied the present checkpoint or the grant of each lease. `None` once that was cleared.
    /// Other servers may still know a checkpoint of a lease that is absent.
    checkpoints: BTreeMap<i64, Option<Instant>>,
    /// Renewals of the other leases, and times at which their checkpoints were cleared.
    renewals: Renewals,
}

#[derive(Debug)]
struct Leading {
    term: u64,
    lessor: Lessor,
    /// Changes that were applied since loading began; `None` once all is loaded.
    pending: Option<Vec<LeaseChange>>,
}

impl Default for Keeper {
    fn default() -> Self {
        Self {
            leading: Mutex::default(),
            memory: Mutex::new(Memory::unknown()),
            changed: watch::Sender::new(()),
        }
    }
}

impl Keeper {
    /// Adds changes that were applied.
    pub fn applied(&self, changes: &[LeaseChange]) {
        if changes.is_empty() {
            return;
        }
        self.remember(changes);
        if let Some(leading) = &mut *self.lock() {
            match &mut leading.pending {
                Some(pending) => pending.extend_from_slice(changes),
                None => leading.take_in(changes),
            }
        }
        self.changed.send_replace(());
    }

    fn remember(&self, changes: &[LeaseChange]) {
        let now = Instant::now();
        let mut memory = self.memory();
        for change in changes {
            match change {
                LeaseChange::Set { id, lease, granted } if *granted || lease.remaining_ttl_s > 0 => {
                    memory.checkpoints.insert(*id, Some(now));
                }
                LeaseChange::Set { id, .. } => {
                    memory.checkpoints.insert(*id, None);
                    memory.renewals.record(&[*id], now, limits::LEASE_RENEWALS_REMEMBERED);
                }
                LeaseChange::Revoked { id } => {
                    memory.checkpoints.remove(id);
                    memory.renewals.remove(*id);
                }
            }
        }
    }

    /// Records that the leader, this server or another, renews these leases.
    pub fn renewing(&self, ids: &[i64]) {
        let max = limits::LEASE_RENEWALS_REMEMBERED;
        self.memory().renewals.record(ids, Instant::now(), max);
    }

    /// Returns the renewals that this server knows.
    pub fn renewals(&self) -> Renewals {
        self.memory().renewals.clone()
    }

    /// Forgets the renewals. Leases may have been renewed until now without this server's knowledge.
    pub fn forget_renewals(&self) {
        self.memory().renewals = Renewals::unknown(Instant::now());
    }

    /// Forgets all times, after the state was replaced by another server's. The age of its checkpoints is unknown.
    pub(crate) fn forget(&self) {
        *self.memory() = Memory::unknown();
    }

    /// Starts a lessor for `term`, in which this server leads. [`load`](Self::load) must follow.
    pub fn begin(&self, term: u64) {
        *self.lock() = Some(Leading {
            term,
            lessor: Lessor::default(),
            pending: Some(Vec::new()),
        });
    }

    /// Loads the leases of the state, read after [`begin`](Self::begin) of this term, and the renewals that the other servers
    /// of a majority know. Without a majority, each renewed lease gets its whole time again.
    pub fn load(&self, term: u64, leases: &[(i64, Lease)], others: Option<&[Renewals]>) {
        if let Some(leading) = self.lock().as_mut().filter(|leading| leading.term == term) {
            let now = Instant::now();
            let memory = self.memory();
            let mut renewals = memory.renewals.clone();
            match others {
                Some(others) => others.iter().for_each(|other| renewals.merge(other)),
                None => renewals = Renewals::unknown(now),
            }
            for (id, lease) in leases {
                let from = match memory.checkpoints.get(id) {
                    Some(Some(at)) => CountsFrom::Checkpoint(*at),
                    Some(None) => CountsFrom::Renewal(renewals.last(*id)),
                    None if lease.remaining_ttl_s > 0 => CountsFrom::Checkpoint(now),
                    // Another server may end it by its grant, unless that is cleared before the next renewal.
                    None => CountsFrom::Checkpoint(renewals.last(*id)),
                };
                leading.lessor.load(*id, *lease, from, now);
            }
            drop(memory);
            // The loaded state may already hold some of these. Applying a change twice has the same result.
            let pending = leading.pending.take().unwrap_or_default();
            leading.take_in(&pending);
        }
        self.changed.send_replace(());
    }

    /// Drops the lessor of `term`, in which this server leads no more.
    pub fn end(&self, term: u64) {
        self.lock().take_if(|leading| leading.term == term);
        self.changed.send_replace(());
    }

    /// Returns the term in which this server leads, once it has loaded the leases.
    pub fn term(&self) -> Option<u64> {
        let leading = self.lock();
        let leading = leading.as_ref().filter(|leading| leading.pending.is_none())?;
        Some(leading.term)
    }

    /// Calls a function with the lessor of `term`; `None` if this server does not lead in it or has not loaded the leases.
    pub(crate) fn with<T>(&self, term: u64, work: impl FnOnce(&mut Lessor) -> T) -> Option<T> {
        let mut leading = self.lock();
        let leading = leading
            .as_mut()
            .filter(|leading| leading.term == term && leading.pending.is_none())?;
        Some(work(&mut leading.lessor))
    }

    /// True if this server leads and knows the lease `id`.
    pub fn contains(&self, id: i64) -> bool {
        self.lock().as_ref().is_some_and(|leading| leading.lessor.contains(id))
    }

    /// Returns the number of leases; 0 if this server does not lead.
    pub fn count(&self) -> usize {
        self.lock().as_ref().map_or(0, |leading| leading.lessor.count())
    }

    /// Wakes all subscribers.
    pub fn notify(&self) {
        self.changed.send_replace(());
    }

    /// Subscribes to changes.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Leading>> {
        self.leading.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Memory {
    fn unknown() -> Self {
        Self {
            checkpoints: BTreeMap::new(),
            renewals: Renewals::unknown(Instant::now()),
        }
    }
}

impl Leading {
    fn take_in(&mut self, changes: &[LeaseChange]) {
        let now = Instant::now();
        for change in changes {
            self.lessor.apply(*change, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use trireme_kv::limits::LEASE_TAKEOVER_MIN_S;

    use super::super::lessor::Renewal;
    use super::*;

    fn granted(id: i64) -> LeaseChange {
        let lease = Lease {
            granted_ttl_s: 60,
            remaining_ttl_s: 0,
        };
        LeaseChange::Set {
            id,
            lease,
            granted: true,
        }
    }

    fn renew(keeper: &Keeper, id: i64) -> Option<Renewal> {
        keeper.with(7, |lessor| lessor.renew(id, Instant::now()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_with_a_checkpoint_gets_no_time_back_however_often_the_leader_changes() {
        let lease = Lease {
            granted_ttl_s: 60,
            remaining_ttl_s: 30,
        };
        let keeper = Keeper::default();
        keeper.applied(&[LeaseChange::Set {
            id: 1,
            lease,
            granted: false,
        }]);
        for term in 1..=3 {
            tokio::time::advance(Duration::from_secs(9)).await;
            keeper.begin(term);
            keeper.load(term, &[(1, lease)], Some(&[]));
        }
        let left = || keeper.with(3, |lessor| lessor.remaining(1, Instant::now()));
        assert_eq!(left(), Some(Some((60, 3))));
        // A lease that could not be renewed without a leader can still be renewed.
        tokio::time::advance(Duration::from_secs(9)).await;
        keeper.begin(3);
        keeper.load(3, &[(1, lease)], Some(&[]));
        assert_eq!(left(), Some(Some((60, LEASE_TAKEOVER_MIN_S))));
        // A checkpoint of unknown age counts from now on.
        keeper.forget();
        keeper.load(3, &[(1, lease)], Some(&[]));
        assert_eq!(left(), Some(Some((60, 30))));
        keeper.load(3, &[(2, lease)], Some(&[]));
        assert_eq!(
            keeper.with(3, |lessor| lessor.remaining(2, Instant::now())),
            Some(Some((60, 30)))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_that_was_never_renewed_ends_as_granted_with_any_leader() {
        let keeper = Keeper::default();
        keeper.applied(&[granted(1), granted(2)]);
        let LeaseChange::Set { lease, .. } = granted(1) else {
            unreachable!()
        };
        // Clears the grant for a renewal.
        keeper.applied(&[LeaseChange::Set {
            id: 2,
            lease,
            granted: false,
        }]);
        tokio::time::advance(Duration::from_secs(20)).await;
        keeper.begin(7);
        keeper.load(7, &[(1, lease), (2, lease)], None);
        let left = |id| keeper.with(7, |lessor| lessor.remaining(id, Instant::now()));
        assert_eq!([left(1), left(2)], [Some(Some((60, 40))), Some(Some((60, 60)))]);
        assert_eq!(
            [1, 2].map(|id| renew(&keeper, id)),
            [Some(Renewal::Checkpointed), Some(Renewal::Renewed(60))]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewed_lease_goes_on_from_its_last_renewal_if_a_majority_knows_it() {
        let cleared = LeaseChange::Set {
            id: 1,
            lease: Lease {
                granted_ttl_s: 60,
                remaining_ttl_s: 0,
            },
            granted: false,
        };
        let (keeper, other) = (Keeper::default(), Keeper::default());
        for server in [&keeper, &other] {
            server.applied(&[granted(1), cleared]);
        }
        let advance = |seconds| tokio::time::advance(Duration::from_secs(seconds));
        advance(10).await;
        other.renewing(&[1]);
        advance(20).await;
        let left = |others: Option<&[Renewals]>| {
            let LeaseChange::Set { lease, .. } = cleared else {
                unreachable!()
            };
            keeper.begin(7);
            keeper.load(7, &[(1, lease)], others);
            keeper.with(7, |lessor| lessor.remaining(1, Instant::now()).unwrap().1)
        };
        assert_eq!(left(Some(&[])), Some(30), "no other server is needed for a majority");
        assert_eq!(left(Some(&[other.renewals()])), Some(40));
        assert_eq!(left(None), Some(60), "no majority answers");
        other.forget_renewals();
        assert_eq!(left(Some(&[other.renewals()])), Some(60), "its memory begins now");
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_was_restarted_clears_the_grant_before_it_renews() {
        let (follower, restarted) = (Keeper::default(), Keeper::default());
        follower.applied(&[granted(1)]);
        let LeaseChange::Set { lease, .. } = granted(1) else {
            unreachable!()
        };
        let advance = |seconds| tokio::time::advance(Duration::from_secs(seconds));
        advance(50).await;
        restarted.begin(7);
        restarted.load(7, &[(1, lease)], Some(&[]));
        assert_eq!(renew(&restarted, 1), Some(Renewal::Checkpointed));
        let cleared = LeaseChange::Set {
            id: 1,
            lease,
            granted: false,
        };
        for keeper in [&follower, &restarted] {
            keeper.applied(&[cleared]);
        }
        assert_eq!(renew(&restarted, 1), Some(Renewal::Renewed(60)));
        // The follower leads next. It must not count from the grant.
        advance(20).await;
        follower.begin(8);
        follower.load(8, &[(1, lease)], Some(&[restarted.renewals()]));
        let left = follower.with(8, |lessor| lessor.remaining(1, Instant::now()));
        assert_eq!(left, Some(Some((60, 40))));
    }

    #[test]
    fn what_is_applied_while_the_leases_are_read_is_not_lost() {
        let keeper = Keeper::default();
        keeper.applied(&[granted(9)]);
        keeper.begin(7);
        assert_eq!((keeper.term(), renew(&keeper, 1)), (None, None), "nothing is known yet");
        keeper.applied(&[granted(2), LeaseChange::Revoked { id: 1 }]);
        let lease = Lease {
            granted_ttl_s: 30,
            remaining_ttl_s: 0,
        };
        keeper.load(6, &[(5, lease)], Some(&[]));
        keeper.load(7, &[(1, lease), (3, lease)], Some(&[]));
        let renewals = [1, 2, 3, 5, 9].map(|id| renew(&keeper, id));
        let (unknown, noted) = (Some(Renewal::Unknown), Some(Renewal::Checkpointed));
        assert_eq!(renewals, [unknown, noted, noted, unknown, unknown]);
        keeper.end(6);
        assert_eq!(keeper.term(), Some(7));
        keeper.end(7);
        assert_eq!((keeper.term(), renew(&keeper, 2)), (None, None));
    }
}
