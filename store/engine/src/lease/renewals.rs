//! [`Renewals`]: the last renewal of each lease, as one server knows it.
//!
//! The leader acknowledges a renewal once a majority has recorded it. So a new leader that asks a majority learns of every
//! acknowledged renewal. Servers exchange ages, and never compare their clocks.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The last renewal of each lease. A time may be too late, which gives the lease more time, but never too early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renewals {
    known: BTreeMap<i64, Instant>,
    /// No lease that is absent from `known` was renewed after this.
    absent: Instant,
}

impl Renewals {
    /// Nothing is known: any lease may have been renewed as late as `now`.
    pub fn unknown(now: Instant) -> Self {
        Self {
            known: BTreeMap::new(),
            absent: now,
        }
    }

    /// Converts the ages that another server reported at `now`. An age that the clock cannot express counts as 0.
    pub fn from_ages(absent: Duration, known: impl IntoIterator<Item = (i64, Duration)>, now: Instant) -> Self {
        let at = |age| now.checked_sub(age).unwrap_or(now);
        Self {
            known: known.into_iter().map(|(id, age)| (id, at(age))).collect(),
            absent: at(absent),
        }
    }

    /// Ages at `now`: for all absent leases, and for each known one.
    pub fn ages(&self, now: Instant) -> (Duration, impl Iterator<Item = (i64, Duration)>) {
        let age = move |at: Instant| now.saturating_duration_since(at);
        (age(self.absent), self.known.iter().map(move |(id, at)| (*id, age(*at))))
    }

    /// Records renewals. Beyond `max` leases, it forgets the half that was renewed longest ago.
    pub fn record(&mut self, ids: &[i64], now: Instant, max: usize) {
        self.known.extend(ids.iter().map(|id| (*id, now)));
        if self.known.len() > max {
            let mut times: Vec<Instant> = self.known.values().copied().collect();
            let middle = times.len() / 2;
            let median = *times.select_nth_unstable(middle).1;
            self.known.retain(|_, at| *at > median);
            self.absent = self.absent.max(median);
        }
    }

    /// Forgets a lease that has ended.
    ///
    /// The forgotten time counts for all absent leases from now on. The id may have been granted again, and a renewal of the
    /// new lease can arrive before this server applies the end of the old one.
    pub fn remove(&mut self, id: i64) {
        if let Some(at) = self.known.remove(&id) {
            self.absent = self.absent.max(at);
        }
    }

    /// The last renewal of the lease `id`, at the latest.
    pub fn last(&self, id: i64) -> Instant {
        self.known.get(&id).copied().unwrap_or(self.absent)
    }

    /// Adds the renewals that another server knows. The later time counts.
    pub(crate) fn merge(&mut self, other: &Self) {
        let later = |id: &i64| (*id, self.last(*id).max(other.last(*id)));
        self.known = self.known.keys().chain(other.known.keys()).map(later).collect();
        self.absent = self.absent.max(other.absent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 100;

    fn after(start: Instant, seconds: u64) -> Instant {
        start + Duration::from_secs(seconds)
    }

    /// Recorded renewals, as lease and second, of a server that started at second `since`.
    fn renewals(start: Instant, since: u64, recorded: &[(i64, u64)]) -> Renewals {
        let mut renewals = Renewals::unknown(after(start, since));
        for (id, at) in recorded {
            renewals.record(&[*id], after(start, *at), MAX);
        }
        renewals
    }

    #[test]
    fn the_latest_time_that_any_server_of_a_majority_knows_counts() {
        let start = Instant::now();
        // Renewals of lease 7 as two servers know them, the start of their memories, and the result.
        type Server = (u64, &'static [(i64, u64)]);
        let cases: [(&str, Server, Server, u64); 5] = [
            ("both know the last one", (0, &[(7, 50)]), (0, &[(7, 50)]), 50),
            ("one missed the last one", (0, &[(7, 50)]), (0, &[(7, 70)]), 70),
            ("one never heard of it", (0, &[]), (0, &[(7, 70)]), 70),
            ("one was restarted after it", (90, &[]), (0, &[(7, 70)]), 90),
            ("one was restarted before it", (60, &[(7, 70)]), (0, &[(7, 50)]), 70),
        ];
        for (name, (one_since, one), (other_since, other), expected) in cases {
            let one = renewals(start, one_since, one);
            let other = renewals(start, other_since, other);
            for (mut merged, other) in [(one.clone(), &other), (other.clone(), &one)] {
                merged.merge(other);
                assert_eq!(merged.last(7), after(start, expected), "{name}");
            }
        }
    }

    #[test]
    fn a_time_that_is_forgotten_counts_for_all_absent_leases() {
        let start = Instant::now();
        let mut renewals = renewals(start, 0, &[(1, 10), (2, 20), (3, 30)]);
        renewals.remove(2);
        renewals.remove(9);
        let last = [1, 2, 3, 4].map(|id| renewals.last(id));
        assert_eq!(last, [10, 20, 30, 20].map(|at| after(start, at)));
    }

    #[test]
    fn the_leases_renewed_longest_ago_are_forgotten_first() {
        let start = Instant::now();
        let mut renewals = Renewals::unknown(start);
        for id in 0..=4 {
            renewals.record(&[id], after(start, id.unsigned_abs()), 4);
        }
        assert_eq!(renewals.known.keys().copied().collect::<Vec<_>>(), [3, 4]);
        assert_eq!(renewals.last(0), after(start, 2));
    }

    #[test]
    fn ages_survive_the_way_to_another_clock() {
        let start = Instant::now();
        let there = renewals(start, 5, &[(1, 10), (2, 20)]);
        let (absent, known) = there.ages(after(start, 30));
        assert_eq!(Renewals::from_ages(absent, known, after(start, 30)), there);
        let (absent, known) = there.ages(after(start, 30));
        let later = Renewals::from_ages(absent, known, after(start, 130));
        assert_eq!(
            [1, 2, 3].map(|id| later.last(id)),
            [110, 120, 105].map(|at| after(start, at))
        );
        let endless = Renewals::from_ages(Duration::MAX, [], start);
        assert_eq!(endless.last(1), start);
    }
}
