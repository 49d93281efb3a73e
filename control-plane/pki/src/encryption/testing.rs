//! A cluster key for tests.

use super::ClusterKeys;

/// Returns a set with one fixed key.
pub fn cluster_keys() -> ClusterKeys {
    ClusterKeys::parse(&"07".repeat(32)).expect("a key")
}
