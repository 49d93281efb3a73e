//! Node agent: runs the pods of one node and reports their status.
//!
//! `session` receives assignments, `trireme-pod` decides on the next operation of each pod, `operations` executes it with the
//! runtime, volume and network crates, and `agent` connects them. Containers outlive the agent, and no container is stopped
//! because the cluster is unreachable.

mod agent;
mod config;
mod documents;
mod hooks;
mod node;
mod operations;
mod prober;
mod session;
mod shutdown;
mod static_pods;

pub use agent::{AgentError, HollowConfig, LOGIND_CONFIGURATION, is_in_service, run, run_hollow, teardown};
pub use config::{AgentConfig, NetworkPlugin, RuntimeChoice};
pub use shutdown::ShutdownGrace;
pub use static_pods::StaticPods;
