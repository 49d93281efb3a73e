//! State of the node agents that are connected to the cluster: sessions, heartbeats, pod assignments, resource usage and the
//! tunnel to pods.

pub(crate) mod access;
pub(crate) mod assignments;
mod connection;
pub(crate) mod forwarding;
pub(crate) mod heartbeats;
pub(crate) mod leader_contact;
mod metrics;
pub(crate) mod missing_key;
pub(crate) mod network_feed;
pub(crate) mod restore_hold;
pub(crate) mod sessions;
mod streams;
pub(crate) mod tunnel;
pub(crate) mod usage;

pub(crate) use access::WorldNodeObjects;
pub(crate) use connection::NodeConnection;
pub(crate) use metrics::{ResourceMetrics, ResourceMetricsReader};
pub(crate) use streams::NodeStream;
pub(crate) use tunnel::{NodeAccess, NodeTunnel};
