//! A cluster key for tests.

use super::ClusterKeys;

pub(crate) fn cluster_keys() -> ClusterKeys {
    ClusterKeys::parse(&"07".repeat(32)).expect("a key")
}
