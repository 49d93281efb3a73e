//! Lets tasks wait for the decisions of the state machine. A cancelled task gives back its place and its seats.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::stream::{self, BoxStream, StreamExt};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::core::{Arrival, Core, SeatRequest};
use super::{
    Flow, FlowControlLimits, FlowControlUsage, OverloadReason, Overloaded, PriorityLevel, Requester,
    ResponseReservation,
};
use crate::{KvError, limits};

/// Flows from this value on do not belong to connections.
const OWN_FLOWS: u64 = 1 << 63;

/// Delivers the decision to a waiting task.
pub(super) type Waiter = oneshot::Sender<Result<(), Overloaded>>;

/// Flow control of one server. See [the module](super).
#[derive(Debug)]
pub struct FlowControl {
    core: Mutex<Core<Waiter>>,
    next_answer: AtomicU64,
}

/// Permission to work on a request. Dropping it frees the seats.
#[derive(Debug)]
#[must_use = "dropping the seat ends the permission to work"]
pub struct Seat {
    flow_control: Arc<FlowControl>,
    level: PriorityLevel,
    seats: u32,
}

impl FlowControl {
    /// Creates flow control with these limits.
    #[must_use]
    pub fn new(sizes: FlowControlLimits) -> Arc<Self> {
        Arc::new(Self {
            core: Mutex::new(Core::new(sizes)),
            next_answer: AtomicU64::new(0),
        })
    }

    /// Waits for a seat for a request that is expected to read and write `bytes`.
    ///
    /// # Errors
    /// [`Overloaded`]: the request must be rejected.
    pub async fn acquire(self: &Arc<Self>, requester: Requester, bytes: usize) -> Result<Seat, Overloaded> {
        let Requester { level, flow } = requester;
        self.enter(SeatRequest {
            level,
            flow,
            seats: seats_for(bytes),
            growth: None,
            patient: false,
        })
        .await
    }

    /// Waits for a seat for one slice of bulk work.
    pub async fn acquire_slice(self: &Arc<Self>, flow: Flow) -> Result<Seat, Overloaded> {
        let level = PriorityLevel::Bulk;
        self.acquire(Requester { level, flow }, limits::BULK_SLICE_BYTES).await
    }

    /// Like [`acquire_slice`](Self::acquire_slice), but without a timeout or a bound of the queue. For work that cannot
    /// be rejected and whose amount is bounded otherwise. It never fails.
    pub async fn acquire_slice_patiently(self: &Arc<Self>, flow: Flow) -> Result<Seat, Overloaded> {
        self.enter(SeatRequest {
            patient: true,
            ..slice_of(flow)
        })
        .await
    }

    /// Returns true if a slice of bulk work would have to wait now.
    #[must_use]
    pub fn is_bulk_busy(&self) -> bool {
        self.core().would_wait(&slice_of(Flow::default()))
    }

    /// Fails if the queue is full, so that a request can be rejected before any work is done for it.
    pub fn check_queue(&self, requester: Requester) -> Result<(), Overloaded> {
        self.core().check_queue(requester.level, requester.flow)
    }

    /// Creates an empty reservation for a response of this flow.
    #[must_use]
    pub fn reserve_response(self: &Arc<Self>, flow: Flow) -> ResponseReservation {
        let id = self.next_answer.fetch_add(1, Ordering::Relaxed);
        ResponseReservation::new(Arc::clone(self), id, flow)
    }

    /// Sets the limits for unread responses, in bytes, in the order of [`PriorityLevel::ALL`]. Existing reservations stay.
    pub fn limit_responses(&self, bytes: [u64; 3]) {
        self.with_core(|core| {
            for level in PriorityLevel::ALL {
                core.limit_responses(level, bytes[level.index()]);
            }
        });
    }

    /// Creates a flow that no connection has.
    fn own_flow(&self) -> Flow {
        Flow(OWN_FLOWS | self.next_answer.fetch_add(1, Ordering::Relaxed))
    }

    /// Load of all priority levels.
    #[must_use]
    pub fn usage(&self) -> FlowControlUsage {
        self.core().usage()
    }

    /// Counts a rejection that was decided elsewhere, and returns its error.
    pub fn refuse(&self, level: PriorityLevel, reason: OverloadReason) -> Overloaded {
        self.core().refuse(level, reason)
    }

    /// Waits for the seats.
    pub(super) async fn enter(self: &Arc<Self>, request: SeatRequest) -> Result<Seat, Overloaded> {
        let (mut waiting, deadline) = match self.arrive(request)? {
            Arrived::Granted(seat) => return Ok(seat),
            Arrived::Waits(waiting, deadline) => (waiting, deadline),
        };
        let too_late = async {
            match deadline {
                Some(deadline) => tokio::time::sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            told = &mut waiting.told => return waiting.settle(told),
            () = too_late => {}
        }
        // This expires every request that has waited too long, including this one.
        self.tick(Instant::now());
        let told = (&mut waiting.told).await;
        waiting.settle(told)
    }

    fn arrive(self: &Arc<Self>, mut request: SeatRequest) -> Result<Arrived, Overloaded> {
        let mut receiver = None;
        let mut core = self.core();
        request.seats = core.clamp(request.level, request.seats);
        let arrival = core.arrive(request, Instant::now, || {
            let (teller, told) = oneshot::channel();
            receiver = Some(told);
            teller
        })?;
        let (Arrival::Waits(ticket, deadline), Some(told)) = (arrival, receiver) else {
            return Ok(Arrived::Granted(self.seat(request)));
        };
        let flow_control = Arc::clone(self);
        let waiting = Waiting {
            flow_control,
            request,
            ticket,
            told,
            is_settled: false,
        };
        // This request may overtake others that wait for response bytes.
        wake(&mut core);
        Ok(Arrived::Waits(waiting, deadline))
    }

    fn seat(self: &Arc<Self>, request: SeatRequest) -> Seat {
        Seat {
            flow_control: Arc::clone(self),
            level: request.level,
            seats: request.seats,
        }
    }

    fn tick(&self, now: Instant) {
        let mut core = self.core();
        for (waiter, refused) in core.tick(now) {
            tell(waiter, Err(refused));
        }
        wake(&mut core);
    }

    /// Changes the state, then grants seats to requests that can now run.
    pub(super) fn with_core<T>(&self, change: impl FnOnce(&mut Core<Waiter>) -> T) -> T {
        let mut core = self.core();
        let outcome = change(&mut core);
        wake(&mut core);
        outcome
    }

    fn core(&self) -> MutexGuard<'_, Core<Waiter>> {
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes a stream acquire a seat of the level `bulk` for each item. It has no seat while its client does not ask for
/// the next item. Each stream is a flow of its own.
pub fn seat_per_item<T: Send + 'static>(
    flow_control: &Arc<FlowControl>,
    pieces: BoxStream<'static, Result<T, KvError>>,
) -> BoxStream<'static, Result<T, KvError>> {
    let flow = flow_control.own_flow();
    let turns = (Arc::clone(flow_control), pieces);
    let made = stream::unfold(Some(turns), move |turns| async move {
        let (flow_control, mut pieces) = turns?;
        let _seat = match flow_control.acquire_slice_patiently(flow).await {
            Ok(seat) => seat,
            Err(refused) => return Some((Err(refused.into()), None)),
        };
        let piece = pieces.next().await?;
        Some((piece, Some((flow_control, pieces))))
    });
    made.boxed()
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.flow_control.with_core(|core| core.finish(self.level, self.seats));
    }
}

/// Request for one slice of bulk work.
fn slice_of(flow: Flow) -> SeatRequest {
    SeatRequest {
        level: PriorityLevel::Bulk,
        flow,
        seats: limits::BULK_SLICE_SEATS,
        growth: None,
        patient: false,
    }
}

/// Seats for a request that is expected to read and write `bytes`.
fn seats_for(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(limits::SEAT_BYTES)).unwrap_or(u32::MAX)
}

fn wake(core: &mut Core<Waiter>) {
    while let Some(waiter) = core.grant_next() {
        tell(waiter, Ok(()));
    }
}

/// Delivers a decision. The receiver exists: a waiting task leaves the queue under the same lock before it goes.
fn tell(waiter: Waiter, outcome: Result<(), Overloaded>) {
    let was_heard = waiter.send(outcome).is_ok();
    debug_assert!(was_heard, "a waiting task leaves the queue before it is dropped");
}

enum Arrived {
    Granted(Seat),
    Waits(Waiting, Option<Instant>),
}

/// Place in a queue. Dropping it frees the place.
struct Waiting {
    flow_control: Arc<FlowControl>,
    request: SeatRequest,
    ticket: u64,
    told: oneshot::Receiver<Result<(), Overloaded>>,
    is_settled: bool,
}

impl Waiting {
    fn settle(&mut self, told: Result<Result<(), Overloaded>, oneshot::error::RecvError>) -> Result<Seat, Overloaded> {
        self.is_settled = true;
        let told = told.expect("the queue keeps the sender until it has sent the decision");
        told.map(|()| self.flow_control.seat(self.request))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if self.is_settled {
            return;
        }
        let SeatRequest {
            level,
            flow,
            seats,
            growth,
            ..
        } = self.request;
        let (ticket, told) = (self.ticket, &mut self.told);
        self.flow_control.with_core(|core| {
            let was_granted = !core.leave(level, flow, ticket) && matches!(told.try_recv(), Ok(Ok(())));
            if was_granted {
                core.finish(level, seats);
                core.shrink(level, flow, growth.map_or(0, |growth| growth.bytes));
            }
        });
    }
}
