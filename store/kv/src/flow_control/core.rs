//! State machine of flow control. No I/O, no clock.
//!
//! It keeps these invariants:
//!
//! - The levels `system` and `users` have seats that no other level gets. The level `bulk` has the seats of one slice.
//!   Beyond them it uses spare seats: a bound that counts the seats in use on all levels.
//! - No queue is longer than its limit. Flows are served round robin.
//! - The bytes of responses stay below their limit. One bulk response at a time may exceed it, so that it is always
//!   finished.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::queue::{Fit, Queue, Waiting};
use super::{
    Flow, FlowControlLimits, FlowControlUsage, LevelLimits, LevelUsage, OverloadReason, Overloaded, PriorityLevel,
};

/// Request for seats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SeatRequest {
    pub(super) level: PriorityLevel,
    pub(super) flow: Flow,
    pub(super) seats: u32,
    /// Response that grows by this work.
    pub(super) growth: Option<Growth>,
    /// Waits without a timeout, whatever the length of the queue. For work whose amount is bounded otherwise.
    pub(super) patient: bool,
}

/// Growth of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Growth {
    /// Number of the reservation.
    pub(super) reservation: u64,
    /// Additional bytes.
    pub(super) bytes: u64,
    /// True if this is the first slice.
    pub(super) is_first: bool,
}

/// Decision about a new request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// The request has its seats.
    Granted,
    /// The request waits under this ticket until this time.
    Waits(u64, Option<Instant>),
}

#[derive(Debug)]
struct LevelState<W> {
    size: LevelLimits,
    in_use: u32,
    queue: Queue<W>,
    answers: ResponseBytes,
    admitted: u64,
    refused: u64,
}

/// Bytes of responses in one level.
#[derive(Debug, Default)]
struct ResponseBytes {
    bytes: u64,
    by_flow: BTreeMap<Flow, u64>,
    /// Reservation that may exceed the limit.
    overflow: Option<u64>,
}

/// State of flow control. A `W` delivers the decision to a waiting task.
#[derive(Debug)]
pub(super) struct Core<W> {
    levels: [LevelState<W>; 3],
    spare_seats: u32,
    overflow_response_bytes: u64,
    next_ticket: u64,
}

impl<W> Core<W> {
    pub(super) fn new(sizes: FlowControlLimits) -> Self {
        let level = |size| LevelState {
            size,
            in_use: 0,
            queue: Queue::new(),
            answers: ResponseBytes::default(),
            admitted: 0,
            refused: 0,
        };
        Self {
            levels: [level(sizes.system), level(sizes.users), level(sizes.bulk)],
            spare_seats: sizes.spare_seats,
            overflow_response_bytes: sizes.overflow_response_bytes,
            next_ticket: 0,
        }
    }

    /// Sets the limit of a level for unread responses, in bytes.
    pub(super) fn limit_responses(&mut self, level: PriorityLevel, bytes: u64) {
        let size = &mut self.level_mut(level).size;
        size.response_bytes = bytes;
        size.response_bytes_of_flow = bytes / crate::limits::FLOW_SHARE as u64;
    }

    /// Limits a number of seats to what the level has.
    pub(super) fn clamp(&self, level: PriorityLevel, seats: u32) -> u32 {
        seats.clamp(1, self.level(level).size.seats)
    }

    /// Handles a new request. If it has to wait, the caller must call [`grant_next`](Self::grant_next) afterwards. A
    /// request that runs at once neither reads the clock nor allocates memory.
    pub(super) fn arrive(
        &mut self,
        request: SeatRequest,
        now: impl FnOnce() -> Instant,
        waiter: impl FnOnce() -> W,
    ) -> Result<Arrival, Overloaded> {
        let level = self.level(request.level);
        let patience = level.size.patience;
        if level.queue.is_empty() && self.fit(&request) == Fit::Yes {
            self.grant(&request);
            return Ok(Arrival::Granted);
        }
        if !request.patient {
            self.check_queue(request.level, request.flow)?;
        }
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        let deadline = (!request.patient).then(|| now() + patience);
        self.level_mut(request.level).queue.push(Waiting {
            ticket,
            request,
            deadline,
            waiter: waiter(),
        });
        Ok(Arrival::Waits(ticket, deadline))
    }

    /// Returns true if a request would have to wait now.
    pub(super) fn would_wait(&self, request: &SeatRequest) -> bool {
        !self.level(request.level).queue.is_empty() || self.fit(request) != Fit::Yes
    }

    /// Fails if the queue, or the share of the flow in it, is full.
    pub(super) fn check_queue(&mut self, level: PriorityLevel, flow: Flow) -> Result<(), Overloaded> {
        let LevelState { size, queue, .. } = self.level(level);
        if queue.len() >= size.waiting {
            return Err(self.refuse(level, OverloadReason::QueueFull));
        }
        if queue.len_of(flow) >= size.waiting_of_flow {
            return Err(self.refuse(level, OverloadReason::FlowQueueFull));
        }
        Ok(())
    }

    /// Grants seats to the next request that can run. Returns its waiter.
    pub(super) fn grant_next(&mut self) -> Option<W> {
        PriorityLevel::ALL.into_iter().find_map(|level| self.next_of(level))
    }

    fn next_of(&mut self, level: PriorityLevel) -> Option<W> {
        if self.level(level).queue.is_empty() {
            return None;
        }
        // The queue is taken out because `fit` needs the rest of the state.
        let mut queue = std::mem::replace(&mut self.level_mut(level).queue, Queue::new());
        let taken = queue.take(|request| self.fit(request));
        self.level_mut(level).queue = queue;
        let taken = taken?;
        self.grant(&taken.request);
        Some(taken.waiter)
    }

    /// Frees seats.
    pub(super) fn finish(&mut self, level: PriorityLevel, seats: u32) {
        let level = self.level_mut(level);
        debug_assert!(level.in_use >= seats, "seats are given back once");
        level.in_use = level.in_use.saturating_sub(seats);
    }

    /// Removes a cancelled request. Returns false if it has left the queue already: it was granted or rejected.
    pub(super) fn leave(&mut self, level: PriorityLevel, flow: Flow, ticket: u64) -> bool {
        self.level_mut(level).queue.remove(flow, ticket).is_some()
    }

    /// Rejects all requests whose time has expired.
    pub(super) fn tick(&mut self, now: Instant) -> Vec<(W, Overloaded)> {
        let mut over = Vec::new();
        for level in PriorityLevel::ALL {
            for waiting in self.level_mut(level).queue.expire(now) {
                let reason = if self.fits_bytes(&waiting.request) {
                    OverloadReason::Timeout
                } else {
                    OverloadReason::ResponseBytes
                };
                over.push((waiting.waiter, self.refuse(level, reason)));
            }
        }
        over
    }

    /// Reserves bytes of a response that exists already.
    pub(super) fn hold(&mut self, level: PriorityLevel, flow: Flow, bytes: u64) -> Result<(), Overloaded> {
        let LevelLimits {
            response_bytes,
            response_bytes_of_flow,
            ..
        } = self.level(level).size;
        let answers = &mut self.level_mut(level).answers;
        let of_flow = answers.of(flow);
        // One tenant's response can fill the level.
        let reserve = response_bytes / crate::limits::RESPONSE_RESERVE_SHARE;
        let is_small =
            level == PriorityLevel::Users && of_flow + bytes <= reserve / crate::limits::SMALL_FLOWS_IN_RESERVE;
        let most = response_bytes + if is_small { reserve } else { 0 };
        if answers.bytes + bytes > most || (of_flow > 0 && of_flow + bytes > response_bytes_of_flow) {
            return Err(self.refuse(level, OverloadReason::ResponseBytes));
        }
        answers.grow(flow, bytes);
        Ok(())
    }

    /// Adds bytes of a response that exceeds its reservation. The bytes are in memory already, so they count.
    pub(super) fn overrun(&mut self, level: PriorityLevel, flow: Flow, bytes: u64) {
        self.level_mut(level).answers.grow(flow, bytes);
    }

    /// Frees bytes of a response.
    pub(super) fn shrink(&mut self, level: PriorityLevel, flow: Flow, bytes: u64) {
        self.level_mut(level).answers.shrink(flow, bytes);
    }

    /// Marks a response as complete.
    pub(super) fn complete(&mut self, level: PriorityLevel, answer: u64) {
        let overflow = &mut self.level_mut(level).answers.overflow;
        if *overflow == Some(answer) {
            *overflow = None;
        }
    }

    /// Counts a rejection and returns its error.
    pub(super) fn refuse(&mut self, level: PriorityLevel, reason: OverloadReason) -> Overloaded {
        let state = self.level_mut(level);
        state.refused += 1;
        Overloaded {
            level,
            reason,
            waiting: state.queue.len(),
            retry_after: state.size.retry_after,
        }
    }

    pub(super) fn usage(&self) -> FlowControlUsage {
        let of = |level: PriorityLevel| {
            let state = self.level(level);
            LevelUsage {
                seats_in_use: state.in_use.into(),
                seats: state.size.seats.into(),
                waiting: state.queue.len() as u64,
                response_bytes: state.answers.bytes,
                admitted: state.admitted,
                refused: state.refused,
            }
        };
        FlowControlUsage {
            system: of(PriorityLevel::System),
            users: of(PriorityLevel::Users),
            bulk: of(PriorityLevel::Bulk),
        }
    }

    fn level(&self, level: PriorityLevel) -> &LevelState<W> {
        &self.levels[level.index()]
    }

    fn level_mut(&mut self, level: PriorityLevel) -> &mut LevelState<W> {
        &mut self.levels[level.index()]
    }

    /// Checks whether a request can run. Bytes are checked first, because a request that waits for bytes blocks no
    /// other.
    fn fit(&self, request: &SeatRequest) -> Fit {
        if !self.fits_bytes(request) {
            Fit::NotThis
        } else if self.fits_seats(request) {
            Fit::Yes
        } else {
            Fit::NotYet
        }
    }

    fn fits_seats(&self, request: &SeatRequest) -> bool {
        let [system, users, bulk] = &self.levels;
        let level = self.level(request.level);
        if level.in_use + request.seats <= level.size.seats {
            return true;
        }
        let in_use = system.in_use + users.in_use + bulk.in_use;
        request.level == PriorityLevel::Bulk && in_use + request.seats <= self.spare_seats
    }

    fn fits_bytes(&self, request: &SeatRequest) -> bool {
        let Some(growth) = request.growth else { return true };
        let level = self.level(request.level);
        let (answers, size) = (&level.answers, &level.size);
        let of_flow = answers.of(request.flow);
        if growth.is_first && of_flow > 0 && of_flow + growth.bytes > size.response_bytes_of_flow {
            return false;
        }
        let bytes = answers.bytes + growth.bytes;
        let may_overflow = !growth.is_first && answers.overflow.is_none_or(|overflow| overflow == growth.reservation);
        bytes <= size.response_bytes || (may_overflow && bytes <= size.response_bytes + self.overflow_response_bytes)
    }

    fn grant(&mut self, request: &SeatRequest) {
        let level = self.level_mut(request.level);
        level.in_use += request.seats;
        level.admitted += 1;
        if let Some(growth) = request.growth {
            level.answers.grow(request.flow, growth.bytes);
            if level.answers.bytes > level.size.response_bytes {
                level.answers.overflow = Some(growth.reservation);
            }
        }
    }
}

impl ResponseBytes {
    fn of(&self, flow: Flow) -> u64 {
        self.by_flow.get(&flow).copied().unwrap_or(0)
    }

    fn grow(&mut self, flow: Flow, bytes: u64) {
        self.bytes += bytes;
        *self.by_flow.entry(flow).or_default() += bytes;
    }

    fn shrink(&mut self, flow: Flow, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
        if let Some(of_flow) = self.by_flow.get_mut(&flow) {
            *of_flow = of_flow.saturating_sub(bytes);
            if *of_flow == 0 {
                self.by_flow.remove(&flow);
            }
        }
    }
}
