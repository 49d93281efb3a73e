//! Identity of a data directory: it belongs to one server of one cluster.
//!
//! The identity is written when the directory is first used, and checked at each start. A server with the log of
//! another cluster, or with another server's id, could vote twice (I1).

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use trireme_proto::files;

pub(super) const FILE: &str = "identity.json";
pub(super) const FORMAT: u32 = 1;

/// Server and cluster that a data directory belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Layout version of the directory.
    format: u32,
    /// Cluster id.
    pub cluster_id: String,
    /// Raft id of the server. It is never 0 and never reused.
    pub server_id: u64,
    /// Ids of the clusters that this one was created from. Their servers must not run any more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<String>,
}

/// Error of a data directory.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The directory belongs to another cluster.
    #[error(
        "the data directory {path} belongs to cluster {found}, not to {wanted}; \
         give this server a directory of its own, or delete that one if its cluster is gone"
    )]
    OtherCluster {
        /// Data directory.
        path: String,
        /// Owner found there.
        found: String,
        /// Expected owner.
        wanted: String,
    },
    /// The directory belongs to another server of this cluster.
    #[error("the data directory {path} belongs to server {found} of this cluster, not to server {wanted}")]
    OtherServer {
        /// Data directory.
        path: String,
        /// Owner found there.
        found: u64,
        /// Expected owner.
        wanted: u64,
    },
    /// The directory has the layout of another version.
    #[error("the data directory {path} has layout version {found}, but this program reads only version {FORMAT}")]
    Format {
        /// Data directory.
        path: String,
        /// Layout version found there.
        found: u32,
    },
    /// The directory has a log but no identity.
    #[error("the data directory {path} has a Raft log but no {FILE}; it is incomplete: replace this server")]
    Nameless {
        /// Data directory.
        path: String,
    },
    /// The identity file is invalid.
    #[error("{path} is invalid: {what}")]
    Damaged {
        /// Identity file.
        path: String,
        /// Reason.
        what: String,
    },
    /// The directory or file could not be read or written.
    #[error("cannot read or write the data directory {path}")]
    Io {
        /// Data directory.
        path: String,
        /// Cause.
        #[source]
        source: std::io::Error,
    },
}

impl Identity {
    /// Creates an identity with the current layout version.
    pub fn new(cluster_id: impl Into<String>, server_id: u64) -> Self {
        Self {
            format: FORMAT,
            cluster_id: cluster_id.into(),
            server_id,
            replaces: Vec::new(),
        }
    }

    /// Reads the identity of `directory`; `None` for a new or absent directory.
    pub fn read(directory: &Path) -> Result<Option<Self>, IdentityError> {
        let path = directory.join(FILE);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(source) => {
                return Err(IdentityError::Io {
                    path: path.display().to_string(),
                    source,
                });
            }
        };
        let damaged = |what: String| IdentityError::Damaged {
            path: path.display().to_string(),
            what,
        };
        let identity: Self = serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
        if identity.server_id == 0 || identity.cluster_id.is_empty() {
            return Err(damaged("an id is empty".into()));
        }
        if identity.format != FORMAT {
            return Err(IdentityError::Format {
                path: directory.display().to_string(),
                found: identity.format,
            });
        }
        Ok(Some(identity))
    }

    /// Claims a new `directory` for this identity, or checks that it belongs to it.
    pub(crate) fn claim(&self, directory: &Path, log_directory: &Path) -> Result<(), IdentityError> {
        let shown = || directory.display().to_string();
        match Self::read(directory)? {
            Some(found) if found.cluster_id != self.cluster_id => Err(IdentityError::OtherCluster {
                path: shown(),
                found: found.cluster_id,
                wanted: self.cluster_id.clone(),
            }),
            Some(found) if found.server_id != self.server_id => Err(IdentityError::OtherServer {
                path: shown(),
                found: found.server_id,
                wanted: self.server_id,
            }),
            Some(_) => Ok(()),
            None if log_directory.exists() => Err(IdentityError::Nameless { path: shown() }),
            None => self
                .write(directory)
                .map_err(|source| IdentityError::Io { path: shown(), source }),
        }
    }

    /// Overwrites the identity of `directory`.
    pub(crate) fn replace(&self, directory: &Path) -> Result<(), IdentityError> {
        self.write(directory).map_err(|source| IdentityError::Io {
            path: directory.display().to_string(),
            source,
        })
    }

    fn write(&self, directory: &Path) -> std::io::Result<()> {
        fs::create_dir_all(directory)?;
        files::replace_file(&directory.join(FILE), &serde_json::to_vec_pretty(self)?, 0o644)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_belongs_to_one_server_of_one_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let (path, log) = (directory.path(), directory.path().join("raft-log"));
        assert_eq!(Identity::read(path).unwrap(), None);
        let owner = Identity::new("blue", 2);
        owner.claim(path, &log).unwrap();
        owner.claim(path, &log).unwrap();
        assert_eq!(Identity::read(path).unwrap(), Some(owner));

        let error = Identity::new("red", 2).claim(path, &log).unwrap_err().to_string();
        assert!(error.contains("belongs to cluster blue, not to red"), "{error}");
        let error = Identity::new("blue", 3).claim(path, &log).unwrap_err().to_string();
        assert!(
            error.contains("belongs to server 2 of this cluster, not to server 3"),
            "{error}"
        );
    }

    #[test]
    fn a_log_without_an_identity_is_not_adopted() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("raft-log");
        fs::create_dir(&log).unwrap();
        let refused = Identity::new("blue", 1).claim(directory.path(), &log);
        assert!(matches!(refused, Err(IdentityError::Nameless { .. })));
    }

    #[test]
    fn a_damaged_identity_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        for content in [
            "",
            "{",
            r#"{"format":1,"cluster_id":"","server_id":1}"#,
            r#"{"format":9,"cluster_id":"a","server_id":1}"#,
        ] {
            fs::write(directory.path().join(FILE), content).unwrap();
            assert!(Identity::read(directory.path()).is_err(), "{content}");
        }
    }
}
