//! Flow control: limits the work that this server does at a time for others, by priority level.
//!
//! It works like API Priority and Fairness in Kubernetes. Each request belongs to one of three priority levels. A level has
//! seats, a bounded queue, and a bound on the bytes of responses that clients have not read yet. The levels `system` and
//! `users` have seats that no other level gets. The level `bulk` has the seats of one slice, and may use spare processors.
//! Bulk work runs in slices of bounded size and waits for a seat before each slice. Within a level, flows (connections) are
//! served round robin, so one client cannot block the others.
//!
//! Consensus and heartbeats are not subject to flow control: they have their own threads and port.
//!
//! `core` and `queue` are the state machine, without I/O or clock. `shell` lets tasks wait for its decisions. The priority
//! level of a request is chosen by `store/etcd/src/priority.rs`, and by the request pipeline of the API server.

mod core;
mod level_limits;
mod queue;
mod reservation;
mod response_body;
mod shell;

#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use level_limits::{FlowControlLimits, LevelLimits};
pub use reservation::ResponseReservation;
pub use response_body::{
    ReservedBody, attach_reservation, attach_reservation_http, close_if_stalled, has_reservation, into_reserved,
};
pub use shell::{FlowControl, Seat, seat_per_item};

/// Priority of a request. A level that is listed first is served first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PriorityLevel {
    /// Requests of the cluster's own nodes, servers and controllers, and lease renewals.
    System,
    /// Small requests of users: reads and writes of a few keys, and new watches.
    Users,
    /// Large requests: whole ranges, backups, hashes, history.
    Bulk,
}

impl PriorityLevel {
    /// All levels, highest priority first.
    pub const ALL: [Self; 3] = [Self::System, Self::Users, Self::Bulk];

    /// Name in errors, metrics and status output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::Users => "users",
            Self::Bulk => "bulk",
        }
    }

    /// Position in [`ALL`](Self::ALL).
    #[must_use]
    pub fn index(self) -> usize {
        match self {
            Self::System => 0,
            Self::Users => 1,
            Self::Bulk => 2,
        }
    }
}

impl std::fmt::Display for PriorityLevel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// Unit of fairness within a priority level: one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Flow(pub u64);

/// Priority level and flow of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Requester {
    /// Priority level.
    pub level: PriorityLevel,
    /// Flow.
    pub flow: Flow,
}

/// Bound that a rejected request ran into.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OverloadReason {
    /// The queue of the priority level is full.
    QueueFull,
    /// The flow has too many requests in the queue.
    FlowQueueFull,
    /// No seat became free in time.
    Timeout,
    /// Too many bytes of responses wait for their clients.
    ResponseBytes,
    /// Too many bytes of commands are being replicated.
    ProposalBytes,
}

/// Error for a request that was rejected because of overload. Nothing of it was carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "too many requests: {} ({waiting} waiting in queue `{level}`); retry in {retry_after:?}",
    self.explanation()
)]
pub struct Overloaded {
    /// Priority level of the request.
    pub level: PriorityLevel,
    /// Bound that was reached.
    pub reason: OverloadReason,
    /// Number of requests in the queue of the level.
    pub waiting: usize,
    /// Time after which the client should retry.
    pub retry_after: Duration,
}

impl Overloaded {
    fn explanation(&self) -> &'static str {
        match self.reason {
            OverloadReason::QueueFull => "the queue is full",
            OverloadReason::FlowQueueFull => "this connection has too many requests in the queue",
            OverloadReason::Timeout => "timed out in the queue",
            OverloadReason::ResponseBytes => "clients have not read earlier responses",
            OverloadReason::ProposalBytes => "too many writes are in progress",
        }
    }
}

/// Load of one priority level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LevelUsage {
    /// Seats in use.
    pub seats_in_use: u64,
    /// Seats reserved for this level.
    pub seats: u64,
    /// Requests in the queue.
    pub waiting: u64,
    /// Bytes of responses that clients have not read yet.
    pub response_bytes: u64,
    /// Total number of granted seat requests. Bulk work counts once per slice.
    pub admitted: u64,
    /// Total number of rejected requests.
    pub refused: u64,
}

/// Load of all priority levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FlowControlUsage {
    /// Load of [`PriorityLevel::System`].
    pub system: LevelUsage,
    /// Load of [`PriorityLevel::Users`].
    pub users: LevelUsage,
    /// Load of [`PriorityLevel::Bulk`].
    pub bulk: LevelUsage,
}

impl FlowControlUsage {
    /// Load by level, highest priority first.
    #[must_use]
    pub fn by_level(&self) -> [(PriorityLevel, LevelUsage); 3] {
        [
            (PriorityLevel::System, self.system),
            (PriorityLevel::Users, self.users),
            (PriorityLevel::Bulk, self.bulk),
        ]
    }
}
