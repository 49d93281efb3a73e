//! Flow control for reads and writes of the registry: one seat for a small request, one seat per slice for a large
//! read.

use std::sync::Arc;

use trireme_auth::{Identity, Permit, RequestPermit, Verb};
use trireme_base::{
    status::ApiError,
    trace::{record, timed},
};
use trireme_kv::{
    KvError,
    flow_control::{Flow, FlowControl, PriorityLevel, Requester, ResponseReservation, Seat},
    limits::SEAT_BYTES,
};

use super::Registry;

/// Flow control of one read. The first slice uses the requester's priority level, all later ones the bulk level.
#[derive(Debug)]
pub(super) struct ListAdmission {
    flow_control: Option<Arc<FlowControl>>,
    requester: Requester,
    /// Expected size of the first slice in bytes.
    expected_bytes: usize,
    room: Option<ResponseReservation>,
    has_begun: bool,
}

impl Registry {
    /// Sets the limits for unread responses, in bytes, in the order of [`PriorityLevel::ALL`].
    pub fn limit_responses(&self, bytes: [usize; 3]) {
        if let Some(flow_control) = self.kv.flow_control() {
            flow_control.limit_responses(bytes.map(|bytes| bytes as u64));
        }
    }

    /// Waits for a seat to read or write about `bytes` bytes.
    ///
    /// # Errors
    /// `TooManyRequests` if the queue is full. The request must then do nothing.
    pub async fn acquire_seat(&self, permit: &Permit, bytes: usize) -> Result<Option<Seat>, ApiError> {
        let Some(flow_control) = self.kv.flow_control() else {
            return Ok(None);
        };
        let requester = permit.requester(0);
        record("priority_level", || requester.level.name());
        let seat = timed("queue_ms", flow_control.acquire(requester, bytes)).await;
        Ok(Some(seat.map_err(KvError::from)?))
    }

    /// Waits for a seat of the bulk level, for work on many objects in memory.
    ///
    /// # Errors
    /// `TooManyRequests` if the queue is full.
    pub async fn acquire_bulk_seat(&self, flow: Flow) -> Result<Option<Seat>, ApiError> {
        let Some(flow_control) = self.kv.flow_control() else {
            return Ok(None);
        };
        let seat = flow_control.acquire(bulk(flow), 0).await;
        Ok(Some(seat.map_err(KvError::from)?))
    }

    /// Reserves memory for a response of `bytes` bytes, until the client has received it.
    ///
    /// # Errors
    /// `TooManyRequests` if there is not enough. The response must then be dropped. After a write it is `UnknownOutcome`, because
    /// clients take a refusal to mean that nothing changed.
    pub fn room(&self, permit: &RequestPermit, bytes: usize) -> Result<Option<ResponseReservation>, ApiError> {
        let room = self.room_for(permit.requester(0), bytes);
        if matches!(permit.request().verb(), Verb::Get | Verb::List | Verb::Watch) {
            return room;
        }
        room.map_err(|_| {
            ApiError::unknown_outcome(
                "the request was carried out, but too many responses are unread; read them, and then get the object",
            )
        })
    }

    /// Does the same for a response that needs no permit, such as the answer to a review.
    pub fn room_of_caller(&self, identity: &Identity, bytes: usize) -> Result<Option<ResponseReservation>, ApiError> {
        let (level, flow) = (PriorityLevel::Users, identity.tenant_flow());
        self.room_for(Requester { level, flow }, bytes)
    }

    /// Reserves memory for the unsent chunks of a list.
    pub fn room_for_chunks(&self, permit: &Permit, bytes: usize) -> Result<Option<ResponseReservation>, ApiError> {
        self.room_for(beside_slices(permit, 1), bytes)
    }

    /// Reserves memory for the items of a list that its slices do not count.
    pub fn room_for_items(&self, permit: &Permit, bytes: usize) -> Result<Option<ResponseReservation>, ApiError> {
        self.room_for(beside_slices(permit, 2), bytes)
    }

    /// Reserves memory for a large object while a request changes it. The seats of the request count only its body.
    pub(super) fn room_for_change(
        &self,
        permit: &Permit,
        object_bytes: usize,
    ) -> Result<Option<ResponseReservation>, ApiError> {
        if !super::large_objects::waits_with(object_bytes) {
            return Ok(None);
        }
        self.room_for(permit.requester(0), object_bytes)
    }

    pub(super) fn room_for(
        &self,
        Requester { level, flow }: Requester,
        bytes: usize,
    ) -> Result<Option<ResponseReservation>, ApiError> {
        let Some(flow_control) = self.kv.flow_control() else {
            return Ok(None);
        };
        let mut room = flow_control.reserve_response(flow);
        room.reserve(level, bytes).map_err(KvError::from)?;
        Ok(Some(room))
    }

    /// Starts the flow control of a read with at most `limit` objects; 0 for no limit.
    pub(super) fn list_admission(&self, permit: &Permit, limit: usize) -> ListAdmission {
        let requester = permit.requester(limit);
        record("priority_level", || requester.level.name());
        self.list_admission_of(requester, limit)
    }

    /// Starts the flow control of a read that is bulk work from the beginning.
    pub(super) fn bulk_list_admission(&self, permit: &Permit) -> ListAdmission {
        let Requester { flow, .. } = permit.requester(0);
        self.list_admission_of(bulk(flow), 0)
    }

    fn list_admission_of(&self, requester: Requester, limit: usize) -> ListAdmission {
        let flow_control = self.kv.flow_control().cloned();
        ListAdmission {
            room: flow_control
                .as_ref()
                .map(|flow_control| flow_control.reserve_response(requester.flow)),
            flow_control,
            requester,
            expected_bytes: limit.max(1) * SEAT_BYTES,
            has_begun: false,
        }
    }
}

/// Returns the requester of a list's further reservation. It avoids the level `bulk`, which lists fill while they take turns.
///
/// Only the first reservation of a flow can exceed its share. So each `part` has its own flow, or a list could refuse itself.
fn beside_slices(permit: &Permit, part: u64) -> Requester {
    let Requester { level, flow } = permit.requester(0);
    let level = match level {
        PriorityLevel::System => PriorityLevel::System,
        PriorityLevel::Users | PriorityLevel::Bulk => PriorityLevel::Users,
    };
    let flow = Flow(flow.0 ^ (part << (u64::BITS - 3)));
    Requester { level, flow }
}

/// Returns the requester of a flow's bulk work.
pub(super) fn bulk(flow: Flow) -> Requester {
    let level = PriorityLevel::Bulk;
    Requester { level, flow }
}

impl ListAdmission {
    /// Waits for a seat for the next slice. Report its size with [`keep`](Self::keep).
    pub(super) async fn next(&mut self) -> Result<Option<Seat>, ApiError> {
        let is_in_own_level = self.is_in_own_level();
        let (Some(flow_control), Some(room)) = (&self.flow_control, &mut self.room) else {
            return Ok(None);
        };
        let seat = if is_in_own_level {
            flow_control.acquire(self.requester, self.expected_bytes).await
        } else {
            room.acquire_slice().await
        };
        Ok(Some(seat.map_err(KvError::from)?))
    }

    /// Sets the size of the response so far.
    pub(super) fn keep(&mut self, bytes: usize) -> Result<(), ApiError> {
        let is_in_own_level = self.is_in_own_level();
        self.has_begun = true;
        let Some(room) = &mut self.room else { return Ok(()) };
        if is_in_own_level {
            room.reserve(self.requester.level, bytes).map_err(KvError::from)?;
        } else {
            room.set_bytes(bytes);
        }
        Ok(())
    }

    /// Reduces the reservation to `bytes`.
    pub(super) fn shrink(&mut self, bytes: usize) {
        match &mut self.room {
            Some(room) if bytes > 0 => room.set_bytes(bytes),
            _ => self.release(),
        }
    }

    /// Releases the reservation. The client has received everything.
    pub(super) fn release(&mut self) {
        if let Some(room) = &mut self.room {
            room.release();
        }
    }

    /// Returns the reservation of the complete response.
    pub(super) fn into_room(self) -> Option<ResponseReservation> {
        self.room
    }

    /// Returns the flow that the read belongs to.
    pub(super) fn flow(&self) -> Flow {
        self.requester.flow
    }

    fn is_in_own_level(&self) -> bool {
        !self.has_begun && self.requester.level != PriorityLevel::Bulk
    }
}
