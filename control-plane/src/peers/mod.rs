//! Connections and calls to the other servers of the cluster.

mod calls;
mod connector;
mod partition;
mod server_list;

pub(crate) use calls::{ServerPeers, StatusSource};
pub(crate) use connector::Connector;
pub(crate) use partition::{Partition, PartitionedStream};
pub(crate) use server_list::ServerList;
