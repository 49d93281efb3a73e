//! What all parts of a server share: API errors, limits, cluster settings, clock and randomness, threads and tracing.

pub mod environment;
pub mod limits;
pub mod recent_log;
pub mod settings;
pub mod status;
pub mod threads;
pub mod trace;
pub mod worker_share;
