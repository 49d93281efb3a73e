//! Facts about the node for the network plugin: a file that the agent writes and the plugin reads.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use trireme_node_base::paths::replace_file;

use crate::range::AddressRange;

/// The network of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeNetwork {
    /// Ranges of the node's pods; at most one of each address family. Empty until the control plane has given them.
    pub ranges: Vec<AddressRange>,
    /// Largest packet that pods send, in bytes.
    pub mtu: u32,
    /// Reason for which pods cannot have addresses of the ranges, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Addresses within the ranges that must not be given to pods.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub reserved: BTreeSet<IpAddr>,
}

impl NodeNetwork {
    /// Reads the file; `None` if the agent has not written it yet.
    ///
    /// # Errors
    /// Fails if it cannot be read or understood.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        match std::fs::read(path) {
            Ok(text) => Ok(Some(serde_json::from_slice(&text)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Replaces the file. Pods that are made afterwards follow it.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        replace_file(path, &serde_json::to_vec(self)?, 0o600)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_read_as_written() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("network.json");
        assert_eq!(NodeNetwork::read(&path).unwrap(), None);
        let network = NodeNetwork {
            ranges: vec!["10.1.2.0/24".parse().unwrap(), "fd00::/64".parse().unwrap()],
            mtu: 1450,
            problem: Some("taken".to_owned()),
            reserved: ["10.1.2.9".parse().unwrap()].into(),
        };
        network.write(&path).unwrap();
        assert_eq!(NodeNetwork::read(&path).unwrap(), Some(network));
        std::fs::write(&path, "{").unwrap();
        assert!(NodeNetwork::read(&path).is_err());
    }
}
