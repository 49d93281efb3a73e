//! Limits the share of time that costly checks of roles take (I9).
//!
//! A check runs on a worker thread, and its cost grows with roles that a tenant can write. The namespace of the roles pays, because
//! a tenant can bind them to any caller. Nothing waits here: a watch would go on delivering while its check waits.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;
use trireme_base::limits::{CHECK_COST_FACTOR, CHECK_COUNTED_MAX};

/// Admits checks by the generic cell rate algorithm.
#[derive(Debug)]
pub(super) struct CheckPacing {
    debt_max: Duration,
    /// Time at which the earlier checks of each namespace are paid for.
    paid_at: Mutex<BTreeMap<String, Instant>>,
}

impl CheckPacing {
    pub(super) fn new(debt_max: Duration) -> Self {
        Self {
            debt_max,
            paid_at: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        self.paid_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns true if the namespace has used up its share.
    fn is_exhausted(&self, namespace: &str) -> bool {
        let latest = Instant::now() + self.debt_max;
        self.lock().get(namespace).is_some_and(|paid_at| *paid_at > latest)
    }

    pub(super) fn charge(&self, namespace: &str, time: Duration) {
        let (mut all, now) = (self.lock(), Instant::now());
        all.retain(|_, paid_at| *paid_at > now);
        // The namespaces with debts divide one share equally, because one tenant can have many.
        let debtors = all.len() + usize::from(!all.contains_key(namespace));
        let factor = CHECK_COST_FACTOR.saturating_mul(u32::try_from(debtors).unwrap_or(u32::MAX));
        *all.entry(namespace.to_owned()).or_insert(now) += time.min(CHECK_COUNTED_MAX) * factor;
    }

    /// Runs a check; `None` if the namespace has used up its share.
    pub(super) fn run<T>(&self, namespace: &str, check: impl FnOnce() -> T) -> Option<T> {
        if self.is_exhausted(namespace) {
            return None;
        }
        let start = Instant::now();
        let outcome = check();
        self.charge(namespace, start.elapsed());
        Some(outcome)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use trireme_base::limits::GRANT_DEBT_MAX;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn checks_of_one_namespace_are_refused_until_the_earlier_ones_are_paid_for() {
        let pacing = CheckPacing::new(GRANT_DEBT_MAX);
        let check = |time| pacing.run("shop", || tokio::time::advance(time).now_or_never());
        assert!(check(Duration::from_secs(60)).is_some(), "a pause of the process");
        let passes = [(); 3].map(|()| check(CHECK_COUNTED_MAX).is_some());
        assert_eq!(passes, [true, true, false]);
        assert!(!pacing.is_exhausted("bank"));
        tokio::time::advance(GRANT_DEBT_MAX).await;
        assert!(!pacing.is_exhausted("shop"));
    }

    #[tokio::test(start_paused = true)]
    async fn many_namespaces_get_no_more_time_than_one() {
        let (pacing, step, steps) = (CheckPacing::new(GRANT_DEBT_MAX), Duration::from_millis(10), 12_000);
        let mut checks = [0; 12];
        for number in (0..checks.len()).cycle().take(steps) {
            let namespace = number.to_string();
            if !pacing.is_exhausted(&namespace) {
                pacing.charge(&namespace, step);
                checks[number] += 1;
            }
            tokio::time::advance(step).await;
        }
        let share = steps / checks.len() / CHECK_COST_FACTOR as usize;
        assert!(
            checks.iter().all(|count| (share..share * 11 / 10).contains(count)),
            "{checks:?}"
        );
    }
}
