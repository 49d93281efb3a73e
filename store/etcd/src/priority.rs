//! Assigns a priority level and an expected size to each call of etcd's API. Pure.

use tonic::Status;
use trireme_kv::flow_control::{Flow, PriorityLevel, Requester, Seat};
use trireme_kv::limits::{BULK_SLICE_BYTES, SEAT_BYTES, SMALL_RANGE_KEYS};
use trireme_kv::{Op, Order, RangeRequest, Txn};

use super::{Etcd, errors};

/// Facts about a call that decide its priority level.
#[derive(Debug, Clone, Copy)]
pub(super) enum Call<'a> {
    Range(&'a RangeRequest),
    Txn(&'a Txn),
    /// Compaction, or grant or revocation of a lease.
    Small,
    /// Renewal of a lease.
    KeepAlive,
    /// Status of a lease, with or without its keys.
    TimeToLive {
        keys: bool,
    },
    /// Start of a watch stream. Its reads of the history are bulk work.
    WatchStream,
    /// Status of this server.
    Status,
    /// Scan of all data: hashes, backups, all leases, streamed ranges.
    Everything,
}

/// Returns the priority level and the expected bytes; for bulk work, the bytes of one slice.
pub(super) fn classify(call: Call<'_>) -> (PriorityLevel, usize) {
    match call {
        Call::Range(range) if is_small(range) => (PriorityLevel::Users, expected_bytes(range)),
        Call::Txn(txn) => of_txn(txn),
        Call::Small | Call::WatchStream | Call::TimeToLive { keys: false } => (PriorityLevel::Users, SEAT_BYTES),
        Call::KeepAlive | Call::Status => (PriorityLevel::System, SEAT_BYTES),
        Call::Range(_) | Call::TimeToLive { keys: true } | Call::Everything => (PriorityLevel::Bulk, BULK_SLICE_BYTES),
    }
}

/// Returns true if a range has few keys, whatever the store holds.
fn is_small(range: &RangeRequest) -> bool {
    let few = (1..=SMALL_RANGE_KEYS).contains(&range.limit) && range.order == Order::default() && !range.count_only;
    range.range.end.is_none() || few
}

fn expected_bytes(range: &RangeRequest) -> usize {
    let keys = if range.range.end.is_none() { 1 } else { range.limit };
    keys * SEAT_BYTES
}

/// A transaction gets the lowest priority level of its compares and operations. It runs as a whole, not in slices. One
/// that may touch any number of keys takes the seats of a slice, which limits their number.
fn of_txn(txn: &Txn) -> (PriorityLevel, usize) {
    let many = (PriorityLevel::Bulk, BULK_SLICE_BYTES);
    let compares = txn.compares.iter().map(|compare| match compare.range.end {
        Some(_) => many,
        None => (PriorityLevel::Users, 0),
    });
    let ops = txn.success.iter().chain(&txn.failure).map(|op| match op {
        Op::Put { key, value, .. } => (PriorityLevel::Users, key.len() + value.len()),
        Op::Delete { range, .. } if range.end.is_some() => many,
        Op::Delete { .. } => (PriorityLevel::Users, 0),
        Op::Range(range) if is_small(range) => (PriorityLevel::Users, expected_bytes(range)),
        Op::Range(_) => many,
        Op::Txn(txn) => of_txn(txn),
    });
    let whole = (PriorityLevel::Users, SEAT_BYTES);
    compares
        .chain(ops)
        .fold(whole, |(level, bytes), (of, more)| (level.max(of), bytes + more))
}

/// Returns the flow of a request. Requests without a listener share the default flow.
pub(super) fn flow<T>(request: &tonic::Request<T>) -> Flow {
    request.extensions().get::<Flow>().copied().unwrap_or_default()
}

impl Etcd {
    /// Waits for a seat for a call.
    pub(super) async fn acquire_seat(&self, flow: Flow, call: Call<'_>) -> Result<Seat, Status> {
        let (level, bytes) = classify(call);
        let seat = self.flow_control().acquire(Requester { level, flow }, bytes).await;
        seat.map_err(|refused| errors::status(refused.into()))
    }
}

#[cfg(test)]
mod tests {
    use trireme_kv::{Compare, CompareResult, CompareTarget, KeyRange, SortBy};

    use super::*;

    fn put(bytes: usize) -> Op {
        Op::put("k", vec![0; bytes])
    }

    fn txn(success: Vec<Op>, failure: Vec<Op>) -> Txn {
        Txn {
            success,
            failure,
            ..Txn::default()
        }
    }

    fn range(limit: usize) -> RangeRequest {
        RangeRequest {
            limit,
            ..RangeRequest::latest(KeyRange::prefix("a"))
        }
    }

    #[test]
    fn ranges_are_small_if_nothing_can_make_them_large() {
        let one = || RangeRequest::latest(KeyRange::key("a"));
        let sorted = RangeRequest {
            order: Order {
                by: SortBy::Value,
                descending: false,
            },
            ..range(1)
        };
        let counted = RangeRequest {
            count_only: true,
            ..range(1)
        };
        let count_of_one = RangeRequest {
            count_only: true,
            ..one()
        };
        for (request, expected) in [
            (one(), (PriorityLevel::Users, SEAT_BYTES)),
            (count_of_one, (PriorityLevel::Users, SEAT_BYTES)),
            (range(1), (PriorityLevel::Users, SEAT_BYTES)),
            (
                range(SMALL_RANGE_KEYS),
                (PriorityLevel::Users, SMALL_RANGE_KEYS * SEAT_BYTES),
            ),
            (range(SMALL_RANGE_KEYS + 1), (PriorityLevel::Bulk, BULK_SLICE_BYTES)),
            (range(0), (PriorityLevel::Bulk, BULK_SLICE_BYTES)),
            (sorted, (PriorityLevel::Bulk, BULK_SLICE_BYTES)),
            (counted, (PriorityLevel::Bulk, BULK_SLICE_BYTES)),
        ] {
            assert_eq!(classify(Call::Range(&request)), expected, "{request:?}");
        }
    }

    #[test]
    fn transactions_are_as_large_as_their_largest_operation() {
        let delete = |range| Op::Delete { range, prev_kv: false };
        let comparing = |range| Txn {
            compares: vec![Compare {
                range,
                result: CompareResult::Equal,
                target: CompareTarget::Version(1),
            }],
            ..Txn::default()
        };
        let nested = Op::Txn(Box::new(txn(vec![], vec![Op::Range(range(0))])));
        for (txn, level) in [
            (
                txn(vec![put(3)], vec![Op::Range(RangeRequest::latest(KeyRange::key("a")))]),
                PriorityLevel::Users,
            ),
            (txn(vec![delete(KeyRange::key("a"))], vec![]), PriorityLevel::Users),
            (
                txn(vec![put(3)], vec![delete(KeyRange::prefix("a"))]),
                PriorityLevel::Bulk,
            ),
            (txn(vec![nested], vec![]), PriorityLevel::Bulk),
            (comparing(KeyRange::key("a")), PriorityLevel::Users),
            (comparing(KeyRange::prefix("a")), PriorityLevel::Bulk),
        ] {
            let (of, bytes) = classify(Call::Txn(&txn));
            assert_eq!(of, level, "{txn:?}");
            assert_eq!(bytes >= BULK_SLICE_BYTES, level == PriorityLevel::Bulk, "{txn:?}");
        }
        let (_, bytes) = classify(Call::Txn(&txn(vec![put(5_000)], vec![put(7_000)])));
        assert!((12_000..14_000).contains(&bytes), "{bytes}");
    }

    #[test]
    fn every_other_call_has_its_level() {
        for (call, level) in [
            (Call::Small, PriorityLevel::Users),
            (Call::KeepAlive, PriorityLevel::System),
            (Call::Status, PriorityLevel::System),
            (Call::WatchStream, PriorityLevel::Users),
            (Call::TimeToLive { keys: false }, PriorityLevel::Users),
            (Call::TimeToLive { keys: true }, PriorityLevel::Bulk),
            (Call::Everything, PriorityLevel::Bulk),
        ] {
            assert_eq!(classify(call).0, level, "{call:?}");
        }
    }
}
