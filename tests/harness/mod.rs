//! Test harness: clusters of real processes.

mod cluster;
pub mod etcd;
pub mod faults;
mod initial;
mod look;
mod metrics;
mod namespace;
mod ports;
mod reserve;
mod site;
mod wait;

pub use cluster::{Cluster, ClusterOptions, Member, Output, Runtime, default_trireme, workspace};
pub use look::{PATIENCE, condition, number, rows, runs, text};
pub use metrics::metrics;
pub use namespace::Namespace;
pub use ports::free_ports;
pub use site::{Machine, Net, Site};
pub use wait::{poll_until, wait_until};
