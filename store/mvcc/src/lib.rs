//! Deterministic state machine of the store: revisions, transactions, ranges, history, compaction.
//!
//! It follows the data model of etcd v3. It is pure: no clock, no randomness, no threads, no async. Its only side
//! effects go through the [`storage::Storage`] trait. Servers that apply the same entries have the same state, byte for
//! byte (invariant I2). They compare it with [`machine::StateMachine::hash`].
//!
//! [`machine::StateMachine::apply`] changes the state. [`range::range`], [`execute::read_txn`], [`history::history`],
//! [`hash_kv::hash_kv`], [`lease`] and [`snapshot::Exporter`] read it, each from a consistent view of the storage.

#![forbid(unsafe_code)]

pub mod alarm;
pub mod check;
mod codec;
pub mod command;
pub mod compact;
pub mod execute;
pub mod hash;
pub mod hash_kv;
pub mod history;
pub mod index;
pub mod keys;
pub mod lease;
pub mod limits;
pub mod machine;
pub mod memory;
pub mod meta;
pub mod outcome;
pub mod range;
pub mod rank;
pub mod read_cache;
pub mod record;
mod scan;
pub mod slice;
pub mod snapshot;
pub mod storage;
pub mod types;
pub mod version;
mod view;

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod removal_tests;
#[cfg(test)]
mod testing;
