//! State of a simulated server that survives the end of its process: what was flushed, and no more.
//!
//! A database also flushes on its own when its memory is full. A flush always covers whole batches. So a simulated
//! restart finds the state at the last requested flush or later, never half of a batch.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use trireme_mvcc::memory::MemorySnapshot;

/// State that the next process of a simulated server finds.
pub struct SimulatedStorage(Mutex<Inner>);

struct Inner {
    state: Option<MemorySnapshot>,
    /// Decides after each write whether the database flushes on its own.
    flushes_by_itself: Box<dyn FnMut() -> bool + Send>,
}

impl fmt::Debug for SimulatedStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedStorage").finish_non_exhaustive()
    }
}

impl SimulatedStorage {
    /// Creates an empty storage. `flushes_by_itself` is called after each write.
    pub fn new(flushes_by_itself: impl FnMut() -> bool + Send + 'static) -> Self {
        Self(Mutex::new(Inner {
            state: None,
            flushes_by_itself: Box::new(flushes_by_itself),
        }))
    }

    /// Last flushed state.
    pub fn state(&self) -> Option<MemorySnapshot> {
        self.lock().state.clone()
    }

    /// Stores a requested flush.
    pub fn flush(&self, state: MemorySnapshot) {
        self.lock().state = Some(state);
    }

    /// Handles a write, which may trigger a flush.
    pub(crate) fn written(&self, state: impl FnOnce() -> MemorySnapshot) {
        let mut inner = self.lock();
        if (inner.flushes_by_itself)() {
            inner.state = Some(state());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
