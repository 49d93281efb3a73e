//! Shared code of the end-to-end tests, the chaos test, the linearizability test, the simulation and the benchmarks.

#[path = "chaos/mod.rs"]
pub mod chaos;
#[path = "harness/mod.rs"]
pub mod harness;
#[path = "linear/mod.rs"]
pub mod linear;
#[path = "sim/mod.rs"]
pub mod sim;
#[path = "watch_rules/mod.rs"]
pub mod watch_rules;
