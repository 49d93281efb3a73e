//! Cache of key counts, so that a list read in pages counts its keys once.
//!
//! A count at a revision never changes. The first page tells how many keys follow, so later pages need not scan the
//! rest.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use trireme_mvcc::types::{KeyRange, Order, RangeRequest, RangeResponse, Revision};

use super::limits::COUNTS_KEPT;

/// Latest known key counts of ranges.
#[derive(Debug, Default)]
pub(super) struct Counts {
    /// Newest last.
    known: Mutex<VecDeque<Count>>,
}

#[derive(Debug)]
struct Count {
    range: KeyRange,
    revision: Revision,
    keys: u64,
}

impl Counts {
    /// Number of keys of a range at a revision, if known.
    pub(super) fn get(&self, range: &KeyRange, revision: Revision) -> Option<u64> {
        let known = self.lock();
        let found = known
            .iter()
            .rev()
            .find(|count| count.revision == revision && count.range == *range)?;
        Some(found.keys)
    }

    /// Remembers what a response tells: the count of the range, and of the keys behind a page.
    pub(super) fn learn(&self, request: &RangeRequest, response: &RangeResponse, count: Option<u64>) {
        let revision = if request.revision > 0 {
            request.revision
        } else {
            response.revision
        };
        let Some(keys) = count.filter(|_| request.range.end.is_some()) else {
            return;
        };
        if request.count_only {
            self.put(request.range.clone(), revision, keys);
        }
        let in_order = request.filter.is_unrestricted() && request.order == Order::default();
        if let Some(last) = response.kvs.last().filter(|_| response.more && in_order) {
            let range = request.range.after(&last.key);
            self.put(range, revision, keys.saturating_sub(response.kvs.len() as u64));
        }
    }

    /// Remembers the number of keys of a range.
    pub(super) fn note(&self, range: KeyRange, revision: Revision, keys: u64) {
        self.put(range, revision, keys);
    }

    /// Clears the cache, because the state was replaced.
    pub(super) fn clear(&self) {
        self.lock().clear();
    }

    fn put(&self, range: KeyRange, revision: Revision, keys: u64) {
        let mut known = self.lock();
        known.retain(|count| count.revision != revision || count.range != range);
        if known.len() >= COUNTS_KEPT {
            known.pop_front();
        }
        known.push_back(Count { range, revision, keys });
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Count>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
