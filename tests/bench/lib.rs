//! Benchmarks whose results are in docs/BENCHMARKS.md.

pub mod api;
pub mod basics;
pub mod failover;
pub mod machine;
pub mod network;
pub mod node;
pub mod report;
pub mod schedule;
pub mod store;
