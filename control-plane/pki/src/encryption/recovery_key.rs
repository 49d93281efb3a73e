//! Recovery keys, and the text in which administrators keep them.

use std::{fmt, str::FromStr};

use sha2::{Digest, Sha256};
use trireme_base::environment::Environment;

use super::{ClusterKey, sealing::KEY_BYTES};

/// Beginning of a recovery key's text.
const TEXT_PREFIX: &str = "trireme-recovery-";
/// Size of a recovery key's id in bytes.
const ID_BYTES: usize = 4;

/// Key that opens the backups of its time.
#[derive(Clone, PartialEq, Eq)]
pub struct RecoveryKey(pub(super) [u8; KEY_BYTES]);

/// One or more recovery keys of a cluster, oldest first. Their text has a line for each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryKeys(Vec<RecoveryKey>);

/// The text is not a complete recovery key.
#[derive(Debug, thiserror::Error)]
#[error("this is not a recovery key; it begins with {TEXT_PREFIX} and has {} characters", TEXT_PREFIX.len() + 2 * (ID_BYTES + KEY_BYTES) + 1)]
pub struct MalformedRecoveryKey;

impl RecoveryKey {
    /// Creates a random key.
    #[must_use]
    pub fn random(environment: &Environment) -> Self {
        Self(environment.bytes())
    }

    /// Returns the id, by which backups name the key.
    #[must_use]
    pub fn id(&self) -> String {
        hex::encode(&Sha256::digest(self.0)[..ID_BYTES])
    }

    /// Derives the cluster key of this key's time. Only a cluster's first pair of keys is unrelated.
    pub fn cluster_key(&self) -> ClusterKey {
        ClusterKey::derive(&self.0)
    }
}

impl fmt::Display for RecoveryKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{TEXT_PREFIX}{}-{}", self.id(), hex::encode(self.0))
    }
}

impl fmt::Debug for RecoveryKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "RecoveryKey({})", self.id())
    }
}

impl FromStr for RecoveryKey {
    type Err = MalformedRecoveryKey;

    fn from_str(text: &str) -> Result<Self, MalformedRecoveryKey> {
        let parts = text.strip_prefix(TEXT_PREFIX).and_then(|rest| rest.split_once('-'));
        let (id, digits) = parts.ok_or(MalformedRecoveryKey)?;
        let mut key = [0; KEY_BYTES];
        hex::decode_to_slice(digits, &mut key).map_err(|_| MalformedRecoveryKey)?;
        // The id is a checksum, too.
        Some(Self(key)).filter(|key| key.id() == id).ok_or(MalformedRecoveryKey)
    }
}

impl RecoveryKeys {
    fn new(keys: Vec<RecoveryKey>) -> Option<Self> {
        (!keys.is_empty()).then_some(Self(keys))
    }

    /// Returns the keys, oldest first.
    #[must_use]
    pub fn all(&self) -> &[RecoveryKey] {
        &self.0
    }

    /// Appends a key, unless it is among them.
    pub fn add(&mut self, key: RecoveryKey) {
        if !self.0.contains(&key) {
            self.0.push(key);
        }
    }

    /// Returns the last key.
    #[must_use]
    pub fn newest(&self) -> &RecoveryKey {
        self.0.last().expect("there is at least one key")
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let keys = bytes.chunks(KEY_BYTES).map(|key| key.try_into().ok().map(RecoveryKey));
        Self::new(keys.collect::<Option<_>>()?)
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        self.0.iter().flat_map(|key| key.0).collect()
    }
}

impl From<RecoveryKey> for RecoveryKeys {
    fn from(key: RecoveryKey) -> Self {
        Self(vec![key])
    }
}

impl fmt::Display for RecoveryKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        formatter.write_str(&lines.join("\n"))
    }
}

impl FromStr for RecoveryKeys {
    type Err = MalformedRecoveryKey;

    fn from_str(text: &str) -> Result<Self, MalformedRecoveryKey> {
        let keys = text.split_whitespace().map(str::parse);
        Self::new(keys.collect::<Result<_, _>>()?).ok_or(MalformedRecoveryKey)
    }
}
