//! One replica of the state, without consensus: MVCC on RocksDB, watches and leases.
//!
//! Only this crate depends on RocksDB (D3). `LocalKv` runs it in memory for tests.

pub mod blocking;
pub mod conformance;
pub mod engine;
pub mod faults;
pub mod lease;
pub mod local;
pub mod simulation;
pub mod watch;
