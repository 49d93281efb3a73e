//! Large range reads in slices. Each slice waits for a seat of its priority level.

use std::sync::Arc;

use bytes::Bytes;
use trireme_kv::KvError;
use trireme_kv::flow_control::{PriorityLevel, Requester, ResponseReservation, Seat};
use trireme_kv::limits::{BULK_SLICE_BYTES, BULK_SLICE_KEYS, RANGE_RESTARTS_MAX, SEAT_BYTES, SMALL_RANGE_KEYS};
use trireme_mvcc::slice::{SliceBudget, cached_slice, slice};
use trireme_mvcc::storage::Storage;
use trireme_mvcc::types::RangeRequest;

use super::range_assembler::{AssembledRange, Encode, RangeAssembler};
use super::replica::Engine;

/// Limits of a slice.
const BUDGET: SliceBudget = SliceBudget {
    keys: BULK_SLICE_KEYS,
    bytes: BULK_SLICE_BYTES,
};

impl Engine {
    /// Reads a range and encodes its keys. The first slice runs at the priority level of the request, and so does the
    /// count of the remaining keys. All other slices are bulk work. A response that is too large fails; it is never
    /// truncated. The returned reservation holds the memory of the response.
    ///
    /// # Errors
    /// Those of [`read_range`](Self::read_range), and [`KvError::Overloaded`].
    pub async fn read_sliced(
        self: &Arc<Self>,
        requester: Requester,
        request: RangeRequest,
        encode: Encode,
    ) -> Result<(AssembledRange, ResponseReservation), KvError> {
        if let Some(known) = self.known_count(&request) {
            let assembled = AssembledRange {
                pieces: Vec::new(),
                found: 0,
                more: false,
                count: known.count,
                revision: known.revision,
            };
            return Ok((assembled, self.flow_control().reserve_response(requester.flow)));
        }
        let mut restarts = 0;
        loop {
            let read = self.read_slices(requester, request.clone(), encode).await;
            // A read of the latest revision may restart if that revision is compacted meanwhile.
            let can_restart = request.revision <= 0 && restarts < RANGE_RESTARTS_MAX;
            if !(can_restart && matches!(read, Err(KvError::Compacted { .. }))) {
                return read;
            }
            restarts += 1;
        }
    }

    async fn read_slices(
        self: &Arc<Self>,
        requester: Requester,
        request: RangeRequest,
        encode: Encode,
    ) -> Result<(AssembledRange, ResponseReservation), KvError> {
        let mut answer = self.flow_control().reserve_response(requester.flow);
        let expected_bytes = request.limit.clamp(1, SMALL_RANGE_KEYS) * SEAT_BYTES;
        let mut assembler = RangeAssembler::new(request, encode);
        if requester.level != PriorityLevel::Bulk {
            let seat = self.flow_control().acquire(requester, expected_bytes).await?;
            assembler = self.add_slice(assembler, seat, requester.level).await?;
            answer.reserve(requester.level, assembler.bytes())?;
        }
        while assembler.wants().is_some() {
            // A page stays a small request even if the number of remaining keys must be counted.
            if requester.level != PriorityLevel::Bulk && assembler.only_counts() {
                let seat = self
                    .flow_control()
                    .acquire(requester, SMALL_RANGE_KEYS * SEAT_BYTES)
                    .await?;
                assembler = self.add_slice(assembler, seat, requester.level).await?;
                continue;
            }
            let seat = answer.acquire_slice().await?;
            assembler = self.add_slice(assembler, seat, PriorityLevel::Bulk).await?;
            answer.set_bytes(assembler.bytes());
        }
        answer.complete();
        if let Some((range, keys)) = assembler.rest_counted() {
            self.counts.note(range, assembler.at(), keys);
        }
        Ok((assembler.into_range(), answer))
    }

    async fn add_slice(
        self: &Arc<Self>,
        mut assembler: RangeAssembler,
        seat: Seat,
        level: PriorityLevel,
    ) -> Result<RangeAssembler, KvError> {
        let work = move |engine: &Self| {
            let Some(wanted) = assembler.wants() else {
                return Ok(assembler);
            };
            let storage = engine.storage();
            let cached = engine.report_failure_of(cached_slice(&*storage, engine.read_cache(), wanted, BUDGET))?;
            let read = match cached {
                Some(read) => read,
                None => engine.report_failure_of(slice(&storage.snapshot(), wanted, BUDGET))?,
            };
            assembler.take(read, |range, revision| engine.counts.get(range, revision))?;
            // The seat belongs to the work, because the caller may be gone.
            drop(seat);
            Ok(assembler)
        };
        if level == PriorityLevel::Bulk {
            // The seats bound the number of these threads.
            self.blocking_with(None, work).await
        } else {
            self.blocking(work).await
        }
    }
}

/// Encoder for reads that only count.
pub fn encode_nothing(_: Vec<trireme_mvcc::types::KeyValue>) -> Bytes {
    Bytes::new()
}
