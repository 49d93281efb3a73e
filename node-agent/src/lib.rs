//! Node agent: runs the pods of one node and reports their status.
//!
//! `session` receives assignments. `pod` decides on the next operation of each pod; it is pure. `runtime` executes
//! operations and lists containers. `plugins` works with storage drivers and device plugins. `agent` connects them. `journal`
//! keeps what must survive a restart. Containers outlive the agent, and no container is stopped because the cluster is
//! unreachable.

mod admission;
mod agent;
mod allocatable;
mod cgroups;
mod config;
mod convert;
mod descriptor;
mod documents;
mod events;
mod hooks;
mod huge_pages;
pub mod image;
mod journal;
mod kubelet_directory;
mod limits;
mod log_directory;
mod log_watch;
mod logs;
mod mounts;
pub mod network;
mod node;
mod operations;
mod paths;
mod per_namespace;
mod plugins;
mod pod;
mod pressure;
mod prober;
pub mod runtime;
mod session;
mod shutdown;
mod static_pods;
mod sysctls;
mod time;
mod usage;
mod volume;

pub use agent::{AgentError, HollowConfig, LOGIND_CONFIGURATION, is_in_service, run, run_hollow, teardown};
pub use allocatable::Reserved;
pub use config::{AgentConfig, NetworkPlugin, RuntimeChoice};
pub use mounts::below as mounts_below;
pub use network::pods::{TunnelSettings, plugin_main};
pub use pressure::EvictionThresholds;
pub use runtime::process::{ShimCommand, shim_main};
pub use session::identity::{has_expired, joined_name};
pub use shutdown::ShutdownGrace;
pub use static_pods::StaticPods;

/// Formats an error with all its causes in one line.
pub(crate) fn error_chain(error: &dyn std::error::Error) -> String {
    let mut line = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        line.push_str(": ");
        line.push_str(&cause.to_string());
        source = cause.source();
    }
    line
}

/// Cuts a message off at [`limits::MESSAGE_MAX_BYTES`], and frees the rest.
pub(crate) fn shortened(mut message: String) -> String {
    message.truncate(message.floor_char_boundary(limits::MESSAGE_MAX_BYTES));
    message.shrink_to(limits::MESSAGE_MAX_BYTES);
    message
}
