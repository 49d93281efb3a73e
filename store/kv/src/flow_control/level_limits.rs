//! Limits of the priority levels, from the constants in `limits` and the number of processors.

use std::time::Duration;

use crate::limits;

/// Limits of one priority level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LevelLimits {
    /// Seats reserved for this level.
    pub seats: u32,
    /// Length of the queue.
    pub waiting: usize,
    /// Requests of one flow in the queue.
    pub waiting_of_flow: usize,
    /// Time after which a waiting request is rejected.
    pub patience: Duration,
    /// Time after which a rejected client should retry.
    pub retry_after: Duration,
    /// Bytes of responses that clients have not read yet.
    pub response_bytes: u64,
    /// Bytes that one flow may hold before it gets another response.
    pub response_bytes_of_flow: u64,
}

/// Limits of all priority levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FlowControlLimits {
    /// Limits of [`PriorityLevel::System`](super::PriorityLevel::System).
    pub system: LevelLimits,
    /// Limits of [`PriorityLevel::Users`](super::PriorityLevel::Users).
    pub users: LevelLimits,
    /// Limits of [`PriorityLevel::Bulk`](super::PriorityLevel::Bulk).
    pub bulk: LevelLimits,
    /// Seats in use on all levels up to which bulk work may use more than its own seats.
    pub spare_seats: u32,
    /// Bytes that one bulk response at a time may hold beyond the limit, so that it can be finished.
    pub overflow_response_bytes: u64,
}

impl FlowControlLimits {
    /// Limits for this machine.
    #[must_use]
    pub fn of_machine() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Self::of_processors(u32::try_from(processors).unwrap_or(u32::MAX))
    }

    /// Limits for a number of processors. An idle machine runs one bulk slice per processor; a busy one runs one at a
    /// time.
    #[must_use]
    pub fn of_processors(processors: u32) -> Self {
        let slices = processors.clamp(1, limits::BULK_SLICES_AT_ONCE_MAX);
        let level = |seats, waiting: usize, patience, retry_after, response_bytes| LevelLimits {
            seats,
            waiting,
            waiting_of_flow: waiting / limits::FLOW_SHARE,
            patience,
            retry_after,
            response_bytes,
            response_bytes_of_flow: response_bytes / limits::FLOW_SHARE as u64,
        };
        Self {
            system: level(
                limits::SYSTEM_SEATS,
                limits::SYSTEM_QUEUE_LENGTH,
                limits::SYSTEM_QUEUE_TIMEOUT,
                limits::OVERLOAD_RETRY,
                limits::SYSTEM_RESPONSE_BYTES,
            ),
            users: level(
                limits::USERS_SEATS,
                limits::USERS_QUEUE_LENGTH,
                limits::USERS_QUEUE_TIMEOUT,
                limits::OVERLOAD_RETRY,
                limits::USERS_RESPONSE_BYTES,
            ),
            bulk: level(
                limits::BULK_SLICE_SEATS,
                limits::BULK_QUEUE_LENGTH,
                limits::BULK_QUEUE_TIMEOUT,
                limits::BULK_RETRY,
                limits::BULK_RESPONSE_BYTES,
            ),
            spare_seats: slices * limits::BULK_SLICE_SEATS + limits::IDLE_SEATS,
            overflow_response_bytes: limits::BULK_OVERFLOW_RESPONSE_BYTES,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_machine_does_a_slice_on_each_processor() {
        for (processors, slices) in [
            (0, 1),
            (1, 1),
            (2, 2),
            (16, 16),
            (1_000, limits::BULK_SLICES_AT_ONCE_MAX),
        ] {
            let sizes = FlowControlLimits::of_processors(processors);
            let room = sizes.spare_seats - limits::IDLE_SEATS;
            assert_eq!(room / limits::BULK_SLICE_SEATS, slices, "{processors} processors");
        }
    }

    #[test]
    fn every_level_takes_the_largest_of_its_requests() {
        let sizes = FlowControlLimits::of_processors(1);
        for level in [sizes.system, sizes.users] {
            assert!(level.seats as usize * limits::SEAT_BYTES >= limits::COMMAND_BYTES);
            assert!(level.waiting_of_flow > 0 && level.response_bytes_of_flow > 0);
        }
        let largest = trireme_mvcc::limits::RANGE_BYTES_MAX + trireme_mvcc::limits::VALUE_BYTES_MAX;
        let with_slice = (largest + limits::BULK_SLICE_BYTES) as u64;
        assert!(
            sizes.overflow_response_bytes >= with_slice,
            "a response that may exceed the limit can always be finished"
        );
        assert!(sizes.bulk.response_bytes > limits::BULK_SLICE_BYTES as u64);
    }
}
