//! Counts what callers hold on this server, so that one caller cannot use up a limit for all (invariant I9).

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, RandomState},
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use trireme_base::limits::{
    CALLER_COUNTERS,
    scaled::{Scaled, Shares},
};
use trireme_kv::flow_control::Flow;
use trireme_world::account_tokens::account_of_user;

use super::{Identity, Role};

/// Returns the name under which a user is counted.
///
/// The service accounts of a namespace count as one, because its owner can create any number of them. An administrator counts
/// alone, so that other accounts cannot use up its share.
pub fn tenant_of(user: &str, is_admin: bool) -> String {
    match account_of_user(user) {
        Some((namespace, _)) if !is_admin => format!("system:serviceaccounts:{namespace}"),
        _ => user.to_owned(),
    }
}

impl Identity {
    /// Returns the flow of work that has no permit yet. A tenant has one, however many connections it opens.
    pub fn tenant_flow(&self) -> Flow {
        match self.role() {
            Role::Admin | Role::Server | Role::System => self.flow(),
            Role::Node | Role::User | Role::Anonymous => {
                Flow(BuildHasherDefault::<DefaultHasher>::default().hash_one(tenant_of(self.user(), false)))
            }
        }
    }
}

/// A counter with a limit, for example of bytes or of connections.
#[derive(Debug)]
pub struct Budget {
    held: AtomicUsize,
    most: Scaled,
    /// The limit of which this one is a part.
    whole: Option<Arc<Whole>>,
}

/// Counter of all callers together.
#[derive(Debug)]
struct Whole {
    held: AtomicUsize,
    shares: Shares,
}

impl Whole {
    /// Counts `units` for a caller that then has `of_caller`. Only a small caller can use the reserve.
    fn take(&self, units: usize, of_caller: usize) -> bool {
        let mut most = self.shares.together.now();
        if of_caller <= self.shares.small {
            most = most.saturating_add(self.shares.reserve.now());
        }
        add_within(&self.held, units, most).is_some()
    }
}

/// Adds `units` to a counter and returns the sum, unless that exceeds `most`.
fn add_within(held: &AtomicUsize, units: usize, most: usize) -> Option<usize> {
    let before = held.fetch_add(units, Ordering::Relaxed);
    let sum = before.checked_add(units).filter(|sum| *sum <= most);
    if sum.is_none() {
        held.fetch_sub(units, Ordering::Relaxed);
    }
    sum
}

/// Units of a [`Budget`]. Dropping it returns them.
#[derive(Debug)]
pub struct Slot {
    budget: Arc<Budget>,
    units: usize,
}

impl Budget {
    /// Creates a budget with a fixed limit of `most` units.
    pub fn new(most: usize) -> Arc<Self> {
        Self::part_of(None, Scaled::fixed(most))
    }

    fn part_of(whole: Option<Arc<Whole>>, most: Scaled) -> Arc<Self> {
        let held = AtomicUsize::new(0);
        Arc::new(Self { held, most, whole })
    }

    /// Counts `units`, or returns false if they do not fit.
    pub fn take(&self, units: usize) -> bool {
        let Some(held) = add_within(&self.held, units, self.most.now()) else {
            return false;
        };
        let fits = self.whole.as_ref().is_none_or(|whole| whole.take(units, held));
        if !fits {
            self.held.fetch_sub(units, Ordering::Relaxed);
        }
        fits
    }

    /// Releases units, also in the parent budget.
    pub fn give_back(&self, units: usize) {
        self.held.fetch_sub(units, Ordering::Relaxed);
        if let Some(whole) = &self.whole {
            whole.held.fetch_sub(units, Ordering::Relaxed);
        }
    }

    /// Counts one unit if it fits.
    pub fn slot(self: &Arc<Self>) -> Option<Slot> {
        self.slot_of(1)
    }

    /// Counts `units` if they fit.
    pub fn slot_of(self: &Arc<Self>, units: usize) -> Option<Slot> {
        self.take(units).then(|| Slot {
            budget: Arc::clone(self),
            units,
        })
    }

    /// Counts one unit even if it does not fit.
    pub fn forced_slot(self: &Arc<Self>) -> Slot {
        self.held.fetch_add(1, Ordering::Relaxed);
        if let Some(whole) = &self.whole {
            whole.held.fetch_add(1, Ordering::Relaxed);
        }
        Slot {
            budget: Arc::clone(self),
            units: 1,
        }
    }
}

impl Slot {
    /// Returns `data` as bytes that keep this slot until their last copy is dropped.
    pub fn held_by(self: Arc<Self>, data: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        struct Owner<T> {
            data: T,
            _slot: Arc<Slot>,
        }
        impl<T: AsRef<[u8]>> AsRef<[u8]> for Owner<T> {
            fn as_ref(&self) -> &[u8] {
                self.data.as_ref()
            }
        }
        Bytes::from_owner(Owner { data, _slot: self })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.budget.give_back(self.units);
    }
}

/// Gives each caller a [`Budget`].
#[derive(Debug)]
pub struct CallerBudgets {
    each: Scaled,
    /// Without it, callers share [`CALLER_COUNTERS`] budgets by chance, which limits their sum.
    whole: Option<Arc<Whole>>,
    parts: Mutex<Parts>,
    /// Keeps a caller from choosing the part of another one.
    hasher: RandomState,
}

/// Budgets that are in use, by the hash of their caller.
#[derive(Debug, Default)]
struct Parts {
    budgets: BTreeMap<u64, Weak<Budget>>,
    /// Number of entries at which the unused ones are removed.
    sweep_at: usize,
}

impl CallerBudgets {
    /// Lets each caller hold `each` units, and all together `together`.
    pub fn new(each: usize, together: Option<usize>) -> Self {
        let shares = together.map(|together| Shares::fixed(each, Scaled::fixed(together)));
        Self::within(shares, Scaled::fixed(each))
    }

    /// Creates budgets that follow the server's memory limit.
    pub fn scaled(shares: Shares) -> Self {
        Self::within(Some(shares), shares.each)
    }

    fn within(shares: Option<Shares>, each: Scaled) -> Self {
        let whole = shares.map(|shares| {
            let held = AtomicUsize::new(0);
            Arc::new(Whole { held, shares })
        });
        Self {
            each,
            whole,
            parts: Mutex::default(),
            hasher: RandomState::new(),
        }
    }

    /// Returns the budget of a caller. Keep it for as long as it counts anything; a [`Slot`] does so.
    pub fn of(&self, caller: impl Hash) -> Arc<Budget> {
        let mut key = self.hasher.hash_one(caller);
        if self.whole.is_none() {
            key %= CALLER_COUNTERS as u64;
        }
        let mut parts = self.parts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(budget) = parts.budgets.get(&key).and_then(Weak::upgrade) {
            return budget;
        }
        if parts.budgets.len() >= parts.sweep_at {
            parts.budgets.retain(|_, budget| budget.strong_count() > 0);
            parts.sweep_at = CALLER_COUNTERS.max(2 * parts.budgets.len());
        }
        let budget = Budget::part_of(self.whole.clone(), self.each);
        parts.budgets.insert(key, Arc::downgrade(&budget));
        budget
    }

    /// Returns the budget of a caller's tenant. Administrators and servers have no limit.
    pub fn of_tenant(&self, identity: &Identity) -> Arc<Budget> {
        match identity.role() {
            Role::Admin | Role::Server | Role::System => Budget::new(usize::MAX),
            Role::Node | Role::User | Role::Anonymous => self.of(tenant_of(identity.user(), false)),
        }
    }
}

#[cfg(test)]
mod tests {
    use trireme_pki::Subject;

    use super::*;
    use crate::Peer;

    #[test]
    fn only_administrators_exceed_the_limit_of_a_tenant() {
        let budgets = CallerBudgets::new(2, Some(2));
        let user = Subject::User {
            name: "ann".into(),
            groups: Vec::new(),
        };
        for (subject, fits) in [(user, false), (Subject::Admin, true)] {
            let peer = Peer::for_tests(Some(subject));
            let identity = peer.identity().expect("known");
            let held = budgets.of_tenant(identity).slot_of(2).expect("there is room");
            assert_eq!(budgets.of_tenant(identity).slot().is_some(), fits);
            drop(held);
            assert!(budgets.of_tenant(identity).slot_of(2).is_some());
        }
    }

    #[test]
    fn the_flow_of_a_tenant_depends_on_its_name() {
        let flow = |name: &str| {
            let peer = Peer::for_tests(Some(Subject::Node(name.into())));
            peer.identity().expect("known").tenant_flow().0
        };
        assert_eq!(flow("a"), flow("a"));
        assert_ne!(flow("a"), flow("b"));
    }

    #[test]
    fn the_accounts_of_a_namespace_are_one_tenant() {
        let of_shop = tenant_of("system:serviceaccount:shop:a", false);
        assert_eq!(tenant_of("system:serviceaccount:shop:b", false), of_shop);
        assert_ne!(tenant_of("system:serviceaccount:bank:a", false), of_shop);
        assert_ne!(tenant_of("system:serviceaccount:shop:admin", true), of_shop);
        assert_ne!(tenant_of("shop", false), of_shop);
    }

    #[test]
    fn a_full_whole_refuses_only_large_callers() {
        let mut shares = Shares::fixed(10, Scaled::fixed(10)).reserving(2, 0);
        shares.reserve = Scaled::fixed(3);
        let budgets = CallerBudgets::scaled(shares);
        let _large = budgets.of("a").slot_of(10).expect("there is room");
        let _small = budgets.of("b").slot_of(2).expect("the reserve has room");
        assert!(budgets.of("b").slot().is_none());
        assert!(budgets.of("c").slot_of(2).is_none());
        assert!(budgets.of("c").slot().is_some());
    }

    #[test]
    fn callers_within_a_whole_count_exactly_and_are_forgotten() {
        let budgets = CallerBudgets::new(1, Some(usize::MAX));
        let callers = 4 * CALLER_COUNTERS;
        let held: Vec<_> = (0..callers).filter_map(|caller| budgets.of(caller).slot()).collect();
        assert_eq!(held.len(), callers);
        assert!((0..callers).all(|caller| budgets.of(caller).slot().is_none()));
        drop(held);
        assert!((callers..4 * callers).all(|caller| budgets.of(caller).slot().is_some()));
        assert!(budgets.parts.lock().expect("not poisoned").budgets.len() <= CALLER_COUNTERS);
    }

    #[test]
    fn a_caller_has_its_own_limit_within_the_whole() {
        let budgets = CallerBudgets::new(2, Some(3));
        let (first, second) = (budgets.of("a"), budgets.of("b"));
        assert!(first.take(2));
        assert!(first.slot().is_none());
        let last = second.slot().expect("there is room");
        assert!(second.slot().is_none());
        let forced = first.forced_slot();
        drop(last);
        assert!(second.slot().is_none());
        drop(forced);
        assert!(second.slot().is_some());
    }
}
