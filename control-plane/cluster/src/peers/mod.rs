//! Connections and calls to the other servers of the cluster.

mod calls;
mod connector;
mod partition;
mod server_list;

pub use calls::{ServerPeers, StatusSource};
pub use connector::Connector;
pub use partition::{Partition, PartitionedStream};
pub use server_list::ServerList;
