//! Marks a thread as simulated, and holds its seeded random number generator.

use std::cell::RefCell;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

thread_local! {
    static CHANCE: RefCell<Option<SmallRng>> = const { RefCell::new(None) };
}

/// Makes this thread simulate. Random choices of consensus follow from `seed`.
pub fn simulate_on_this_thread(seed: u64) {
    CHANCE.with_borrow_mut(|chance| *chance = Some(SmallRng::seed_from_u64(seed)));
}

/// Returns true if this thread simulates.
pub fn is_simulated() -> bool {
    CHANCE.with_borrow(Option::is_some)
}

/// Random number generator of the simulation, if this thread simulates.
pub fn chance() -> Option<SmallRng> {
    CHANCE.with_borrow_mut(|chance| chance.as_mut().map(|chance| SmallRng::seed_from_u64(chance.random())))
}
