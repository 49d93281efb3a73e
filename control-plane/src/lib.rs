//! Assembles a server from the store, the API server, and the leader's scheduler and controllers.
//!
//! `offline` reads the data directory of a stopped server. `docs/ARCHITECTURE.md` lists the crates below this one.
#![forbid(unsafe_code)]

pub mod offline;
pub mod server;

pub use server::{EtcdListen, ServerConfig, ServerError, Start, run as run_server};
