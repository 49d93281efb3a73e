//! Reservation of memory for a response until its client has read it.

use std::sync::Arc;

use super::core::{Growth, SeatRequest};
use super::{Flow, FlowControl, Overloaded, PriorityLevel, Seat};
use crate::limits;

/// Reserved bytes of one response. Dropping it frees them.
#[derive(Debug)]
pub struct ResponseReservation {
    flow_control: Arc<FlowControl>,
    id: u64,
    flow: Flow,
    held: Option<Held>,
}

/// Reserved bytes and their priority level. They move at most once, from `users` to `bulk`.
#[derive(Debug, Clone, Copy)]
struct Held {
    level: PriorityLevel,
    bytes: u64,
}

impl ResponseReservation {
    pub(super) fn new(flow_control: Arc<FlowControl>, id: u64, flow: Flow) -> Self {
        Self {
            flow_control,
            id,
            flow,
            held: None,
        }
    }

    /// Waits for a seat to read the next slice of the response, and reserves bytes for it. Call
    /// [`set_bytes`](Self::set_bytes) once the size of the slice is known.
    ///
    /// # Errors
    /// [`Overloaded`]: the response cannot be finished.
    pub async fn acquire_slice(&mut self) -> Result<Seat, Overloaded> {
        let before = self.held.filter(|held| held.level == PriorityLevel::Bulk);
        // Bytes that were read as a small request now belong to the level `bulk`.
        let moved = self
            .held
            .filter(|held| held.level != PriorityLevel::Bulk)
            .map_or(0, |held| held.bytes);
        let bytes = limits::BULK_SLICE_BYTES as u64 + moved;
        let request = SeatRequest {
            level: PriorityLevel::Bulk,
            flow: self.flow,
            seats: limits::BULK_SLICE_SEATS,
            growth: Some(Growth {
                reservation: self.id,
                bytes,
                is_first: before.is_none(),
            }),
            // A started response is not rejected. Its work would be lost, and under heavy load no response would ever
            // finish. There are few of them, because each holds reserved bytes.
            patient: before.is_some(),
        };
        let seat = self.flow_control.enter(request).await?;
        if before.is_none() {
            self.release();
        }
        let bytes = bytes + before.map_or(0, |held| held.bytes);
        self.held = Some(Held {
            level: PriorityLevel::Bulk,
            bytes,
        });
        Ok(seat)
    }

    /// Sets the size of the response, and frees what the last slice did not need.
    pub fn set_bytes(&mut self, bytes: usize) {
        let Some(held) = &mut self.held else { return };
        let bytes = bytes as u64;
        let (level, flow, before) = (held.level, self.flow, held.bytes);
        held.bytes = bytes;
        self.flow_control.with_core(|core| {
            if bytes < before {
                core.shrink(level, flow, before - bytes);
            } else {
                core.overrun(level, flow, bytes - before);
            }
        });
    }

    /// Reserves bytes for a response that exists already. Small responses need no reservation.
    ///
    /// # Errors
    /// [`Overloaded`]: the response must be dropped.
    pub fn reserve(&mut self, level: PriorityLevel, bytes: usize) -> Result<(), Overloaded> {
        self.release();
        if bytes <= limits::SMALL_RESPONSE_BYTES {
            return Ok(());
        }
        let bytes = bytes as u64;
        let flow = self.flow;
        self.flow_control.with_core(|core| core.hold(level, flow, bytes))?;
        self.held = Some(Held { level, bytes });
        Ok(())
    }

    /// Marks the response as complete: it needs no more slices.
    pub fn complete(&self) {
        if let Some(Held { level, .. }) = self.held {
            self.flow_control.with_core(|core| core.complete(level, self.id));
        }
    }

    /// Returns true if any bytes are reserved.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        self.held.is_some()
    }

    /// Frees all reserved bytes.
    pub fn release(&mut self) {
        let Some(Held { level, bytes }) = self.held.take() else {
            return;
        };
        let (flow, id) = (self.flow, self.id);
        self.flow_control.with_core(|core| {
            core.shrink(level, flow, bytes);
            core.complete(level, id);
        });
    }
}

impl Drop for ResponseReservation {
    fn drop(&mut self) {
        self.release();
    }
}
