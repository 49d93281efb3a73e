//! Assembles the response to a range read from slices, all at one revision. Pure.
//!
//! Each slice is encoded on its own. So no large response is in memory twice, and none is encoded in one long step that
//! blocks a thread.

use bytes::Bytes;
use trireme_kv::limits::BULK_SLICE_BYTES;
use trireme_mvcc::limits::{RANGE_BYTES_MAX, VALUE_BYTES_MAX};
use trireme_mvcc::range::ReadError;
use trireme_mvcc::rank::TopKeys;
use trireme_mvcc::slice::Slice;
use trireme_mvcc::types::{KeyRange, KeyValue, Order, RangeRequest, Revision, SortBy};

/// Encodes keys of the response.
pub(crate) type Encode = fn(Vec<KeyValue>) -> Bytes;

/// Result of a range read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssembledRange {
    /// Encoded keys in order.
    pub pieces: Vec<Bytes>,
    /// Number of keys.
    pub found: usize,
    /// True if more keys follow behind the limit.
    pub more: bool,
    /// Number of keys in the range, if it was requested or is known anyway.
    pub count: Option<u64>,
    /// Revision of the store at the start of the read.
    pub revision: Revision,
}

/// Next step of the read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Read keys of the response.
    Keys,
    /// Find out whether one more key passes the filter.
    OneMore,
    /// Count the remaining keys.
    Count,
    /// Finished.
    Done,
}

/// State of a range read.
#[derive(Debug)]
pub(crate) struct RangeAssembler {
    asked: RangeRequest,
    /// Request for the next slice.
    rest: RangeRequest,
    phase: Phase,
    /// Keys of a response that is not sorted by key.
    sorted: Option<TopKeys>,
    encode: Encode,
    bytes: usize,
    seen: u64,
    last: Option<Bytes>,
    assembled: AssembledRange,
}

impl RangeAssembler {
    /// Starts a read. The request must not set `bytes_max`.
    pub(crate) fn new(asked: RangeRequest, encode: Encode) -> Self {
        debug_assert_eq!(asked.bytes_max, 0, "answers in parts are not assembled");
        let is_sorted = !asked.count_only && asked.order != Order::default();
        let limit = if asked.limit == 0 { usize::MAX } else { asked.limit };
        let rest = RangeRequest {
            order: Order::default(),
            // Sorting needs all keys, and sorting by value needs the values.
            limit: if is_sorted { 0 } else { asked.limit },
            keys_only: asked.keys_only && !(is_sorted && asked.order.by == SortBy::Value),
            ..asked.clone()
        };
        Self {
            rest,
            phase: if asked.count_only { Phase::Count } else { Phase::Keys },
            sorted: is_sorted.then(|| TopKeys::new(asked.order, limit, usize::MAX)),
            encode,
            bytes: 0,
            seen: 0,
            last: None,
            assembled: AssembledRange {
                pieces: Vec::new(),
                found: 0,
                more: false,
                count: None,
                revision: 0,
            },
            asked,
        }
    }

    /// Request for the next slice; `None` once the response is complete.
    pub(crate) fn wants(&self) -> Option<&RangeRequest> {
        (self.phase != Phase::Done).then_some(&self.rest)
    }

    /// Returns true if all keys of the response are there and the rest is only counted.
    pub(crate) fn only_counts(&self) -> bool {
        matches!(self.phase, Phase::OneMore | Phase::Count)
    }

    /// Estimated size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a slice. `known` returns the number of keys of a range at a revision, if it is known.
    ///
    /// # Errors
    /// [`ReadError::TooLarge`].
    pub(crate) fn take(
        &mut self,
        slice: Slice,
        known: impl Fn(&KeyRange, Revision) -> Option<u64>,
    ) -> Result<(), ReadError> {
        if self.assembled.revision == 0 {
            self.assembled.revision = slice.current;
            self.rest.revision = slice.at;
            self.assembled.count = known(&self.asked.range, slice.at);
        }
        self.seen += slice.seen;
        let is_end = slice.next.is_none();
        match self.phase {
            Phase::Keys => self.take_keys(slice.kvs, is_end)?,
            Phase::OneMore if !slice.kvs.is_empty() => self.meet_more(),
            Phase::OneMore | Phase::Count | Phase::Done => {}
        }
        if is_end {
            self.assembled.count = Some(self.seen);
        }
        let is_counted = self.assembled.count.is_some() || !(self.asked.count_total || self.asked.count_only);
        if is_end || (self.phase == Phase::Count && is_counted) {
            self.finish();
        }
        if let Some(next) = slice.next {
            self.rest.range.start = next;
        }
        Ok(())
    }

    fn take_keys(&mut self, kvs: Vec<KeyValue>, is_end: bool) -> Result<(), ReadError> {
        if let Some(first) = &mut self.sorted {
            kvs.into_iter().for_each(|kv| first.offer(kv));
            self.bytes = first.bytes();
        } else if !kvs.is_empty() {
            self.assembled.found += kvs.len();
            self.bytes += kvs.iter().map(KeyValue::bytes).sum::<usize>();
            self.last = kvs.last().map(|kv| kv.key.clone());
            self.assembled.pieces.push((self.encode)(kvs));
        }
        let max = RANGE_BYTES_MAX + VALUE_BYTES_MAX;
        if self.bytes > max {
            return Err(ReadError::TooLarge { max });
        }
        if self.rest.limit == 0 {
            return Ok(());
        }
        self.rest.limit = self.asked.limit - self.assembled.found;
        if self.rest.limit == 0 && !is_end {
            if self.asked.filter.is_unrestricted() {
                self.meet_more();
            } else {
                self.phase = Phase::OneMore;
                self.rest.limit = 1;
                self.rest.keys_only = true;
            }
        }
        Ok(())
    }

    /// Handles a key behind the limit.
    fn meet_more(&mut self) {
        self.assembled.more = true;
        self.phase = Phase::Count;
        self.rest.count_only = true;
    }

    fn finish(&mut self) {
        self.phase = Phase::Done;
        let Some(first) = self.sorted.take() else { return };
        let (mut kvs, more) = first.finish();
        self.assembled.more = more;
        self.assembled.found = kvs.len();
        if self.asked.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
        }
        let mut piece = Vec::new();
        let mut bytes = 0;
        for kv in kvs {
            bytes += kv.bytes();
            piece.push(kv);
            if bytes >= BULK_SLICE_BYTES {
                self.assembled.pieces.push((self.encode)(std::mem::take(&mut piece)));
                bytes = 0;
            }
        }
        if !piece.is_empty() {
            self.assembled.pieces.push((self.encode)(piece));
        }
    }

    /// Range behind the last key of the response, with its number of keys if known.
    pub(crate) fn rest_counted(&self) -> Option<(KeyRange, u64)> {
        let last = self
            .last
            .as_ref()
            .filter(|_| self.assembled.more && self.asked.filter.is_unrestricted())?;
        let count = self.assembled.count?;
        let range = self.asked.range.after(last);
        Some((range, count.saturating_sub(self.assembled.found as u64)))
    }

    /// Revision of all slices.
    pub(crate) fn at(&self) -> Revision {
        self.rest.revision
    }

    pub(crate) fn into_range(self) -> AssembledRange {
        self.assembled
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use trireme_kv::{Op, Txn};
    use trireme_mvcc::slice::{SliceBudget, cached_slice, slice};
    use trireme_mvcc::storage::Storage as _;
    use trireme_mvcc::types::RevisionFilter;

    use super::*;
    use crate::engine::{AppliedPosition, Command, Engine, Entry};

    /// Encodes keys with their revisions and values.
    #[expect(clippy::needless_pass_by_value, reason = "it is an `Encode`")]
    fn encode(kvs: Vec<KeyValue>) -> Bytes {
        let text: String = kvs
            .iter()
            .map(|kv| {
                format!(
                    "{}@{}={};",
                    kv.key.escape_ascii(),
                    kv.mod_revision,
                    kv.value.escape_ascii()
                )
            })
            .collect();
        text.into()
    }

    fn apply(engine: &Engine, index: u64, op: Op) {
        let txn = Txn {
            success: vec![op],
            ..Txn::default()
        };
        let command = Command::Txn { txn, fence_term: None };
        let entry = Entry {
            position: AppliedPosition {
                term: 1,
                index,
                opaque: Bytes::new(),
            },
            command: Some(command.check_and_encode().unwrap()),
        };
        engine.apply_chunk([entry]).unwrap();
    }

    /// Engine with keys `a00` to `a39`. Some were written several times, some were deleted.
    fn filled() -> Engine {
        let engine = Engine::in_memory();
        let mut index = 0;
        let mut next = || {
            index += 1;
            index
        };
        for key in (0..40).chain((0..40).step_by(7)) {
            let value = format!("{}", (key * 37) % 11);
            apply(&engine, next(), Op::put(format!("a{key:02}"), value));
        }
        for key in (0..40).step_by(5) {
            let range = KeyRange::key(format!("a{key:02}"));
            apply(&engine, next(), Op::Delete { range, prev_kv: false });
        }
        engine
    }

    fn assemble(engine: &Engine, request: &RangeRequest, budget: SliceBudget) -> AssembledRange {
        let mut assembler = RangeAssembler::new(request.clone(), encode);
        while let Some(wanted) = assembler.wants() {
            let storage = engine.storage();
            let slice = slice(&storage.snapshot(), wanted, budget).unwrap();
            assert!(slice.seen <= budget.keys as u64);
            // The cache returns the same, or nothing.
            let cached = cached_slice(&*storage, engine.read_cache(), wanted, budget).unwrap();
            let is_latest = wanted.revision <= 0 || wanted.revision == engine.revision();
            assert_eq!(cached, is_latest.then(|| slice.clone()));
            assembler.take(slice, |_, _| None).unwrap();
        }
        assembler.into_range()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

        /// For any request and any size of slices, the response equals that of one read.
        #[test]
        fn slices_make_the_same_answer_as_one_read(
            limit in 0_usize..45,
            (keys_only, count_only, count_total, descending) in any::<(bool, bool, bool, bool)>(),
            by in 0_usize..5,
            min_mod_revision in 0_i64..60,
            revision in prop_oneof![Just(0_i64), 30_i64..50],
            (keys, bytes) in (1_usize..20, 1_usize..400),
        ) {
            let order = [SortBy::Key, SortBy::Version, SortBy::CreateRevision, SortBy::ModRevision, SortBy::Value];
            let request = RangeRequest {
                limit,
                revision,
                keys_only,
                count_only,
                count_total,
                order: Order { by: order[by], descending },
                filter: RevisionFilter { min_mod_revision, ..RevisionFilter::default() },
                ..RangeRequest::latest(KeyRange::prefix("a"))
            };
            let engine = filled();
            let one = engine.range(&request).unwrap();
            let sliced = assemble(&engine, &request, SliceBudget { keys, bytes });
            let text: Vec<u8> = sliced.pieces.concat();
            prop_assert_eq!(text, encode(one.kvs.clone()).to_vec());
            prop_assert_eq!((sliced.found, sliced.more), (one.kvs.len(), one.more));
            prop_assert_eq!(sliced.revision, one.revision);
            if count_only || count_total {
                prop_assert_eq!(sliced.count, one.count);
            }
        }
    }

    #[test]
    fn a_count_that_is_known_is_not_counted_again() {
        let engine = filled();
        let request = RangeRequest {
            limit: 3,
            count_total: true,
            ..RangeRequest::latest(KeyRange::prefix("a"))
        };
        let mut assembler = RangeAssembler::new(request, encode);
        let budget = SliceBudget {
            keys: 10,
            bytes: 10_000,
        };
        let storage = engine.storage();
        let slice = slice(&storage.snapshot(), assembler.wants().unwrap(), budget).unwrap();
        assembler.take(slice, |_, _| Some(32)).unwrap();
        assert_eq!(assembler.wants(), None);
        let (rest, count) = assembler.rest_counted().unwrap();
        assert_eq!((&rest.start[..], count), (&b"a03\0"[..], 29));
        assert_eq!(assembler.into_range().count, Some(32));
    }
}
