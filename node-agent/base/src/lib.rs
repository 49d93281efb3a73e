//! What all parts of the agent share: pod resources, cgroups, paths, mounts, container logs, events, clocks and limits.

pub mod cgroups;
pub mod convert;
pub mod descriptor;
pub mod digest;
pub mod events;
pub mod huge_pages;
pub mod kubelet_directory;
pub mod limits;
mod log_directory;
pub mod log_watch;
pub mod logs;
pub mod message;
pub mod metrics;
pub mod mounts;
pub mod paths;
pub mod per_namespace;
pub mod pod_spec;
pub mod resources;
pub mod sockets;
pub mod sysctls;
pub mod time;
