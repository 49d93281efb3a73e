//! Stable digests, from which interface, cgroup and table names are derived.

use sha2::{Digest, Sha256};

/// A short stable name for anything that is one a node.
pub fn hash(text: &str) -> [u8; 32] {
    Sha256::digest(text.as_bytes()).into()
}
