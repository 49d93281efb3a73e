//! Disk and network faults. The kernel applies them, so they work alike for Trireme and etcd. All need root.

mod disk;
mod latency;
mod network;
mod sys;
mod tool;

pub use disk::Disk;
pub use latency::{DiskLatency, LinkLatency, Sandbox};
pub use network::Network;
