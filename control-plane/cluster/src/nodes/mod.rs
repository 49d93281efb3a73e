//! State of the node agents that are connected to the cluster: sessions, heartbeats, pod assignments, resource usage and the
//! tunnel to pods.

pub mod access;
pub mod assignments;
mod connection;
pub mod forwarding;
pub mod heartbeats;
pub mod leader_contact;
mod metrics;
pub mod missing_key;
pub mod network_feed;
pub mod restore_hold;
pub mod role;
pub mod sessions;
mod streams;
pub mod tunnel;
pub mod usage;

pub use access::WorldNodeObjects;
pub use connection::NodeConnection;
pub use metrics::{ResourceMetrics, ResourceMetricsReader};
pub use streams::NodeStream;
pub use tunnel::{NodeAccess, NodeTunnel};
