//! Engine: one server's replica of the state, on disk or in memory.
//!
//! It runs the deterministic state machine of `trireme-mvcc` on a storage and serves local reads. It does not know
//! Raft. The Raft layer:
//!
//! - applies committed entries in order with [`Engine::apply_chunk`] and publishes each result to the watch hub,
//! - flushes with [`Engine::flush`] and purges its log up to [`Engine::flushed_position`] only, because the state has
//!   no log of its own,
//! - exports and installs snapshots,
//! - calls [`Engine::remove_compacted`] from a background task.
//!
//! Errors of `apply_chunk`, `flush` and `remove_compacted` are fatal: the process must end (D4). Failed reads report
//! through [`Engine::failed`].
//!
//! This module keeps invariants I1 (the applied position is in the same atomic batch as the data) and I2 (one revision,
//! one result).

mod backend;
mod counts;
mod error;
mod index_builder;
pub mod limits;
mod pinned;
pub(crate) mod range_assembler;
mod reads;
mod replica;
pub mod rocks;
mod simulated;
pub mod sliced;
mod state_directory;
mod usage;
mod verify;
pub mod version;

#[cfg(test)]
pub mod conformance;
#[cfg(test)]
mod tests;

pub use error::EngineError;
pub use pinned::Pinned;
pub use replica::{Engine, EngineOptions, Entry, import_into};
pub use simulated::SimulatedStorage;
pub use state_directory::{StateDirectory, current_state};
pub use trireme_mvcc::command::Command;
pub use trireme_mvcc::history::{HistoryBudget, HistoryChunk};
pub use trireme_mvcc::machine::{Applied, AppliedPosition, Change};
pub use trireme_mvcc::outcome::{Outcome, Refusal};
pub use trireme_mvcc::snapshot::SnapshotHeader;
pub use trireme_mvcc::storage::StorageError;
pub use usage::StateUsage;
pub use verify::verify_snapshot;
