//! Encrypts Secrets before they enter the Raft log, and manages the keys for that.
//!
//! [`EncryptedKv`] encrypts them on the way to the store and decrypts them on the way back. Code above it sees plain objects.
//! Logs, snapshots, backups and etcd's API contain ciphertext.
//!
//! There are three kinds of keys:
//! - *Data keys* encrypt Secrets. The store contains them, sealed with the cluster key.
//! - The *cluster key* is in the files of each server, with all earlier ones.
//! - The *recovery key* opens the certificate authority and the cluster key in a backup. Administrators keep it.

mod authority_rotation;
mod cluster_key;
mod cluster_keys;
mod data_key;
mod data_keys;
mod encrypted_kv;
mod recovery;
mod recovery_key;
mod sealed_file;
mod sealing;
mod token_secrets;
mod upkeep;

pub mod testing;
#[cfg(test)]
mod tests;

pub use authority_rotation::{AUTHORITY_ROTATION, AuthorityRotations, RecordedRotation};
pub use cluster_key::ClusterKey;
pub use cluster_keys::ClusterKeys;
pub use data_key::{OVERHEAD_BYTES, key_id_of};
pub use data_keys::{DATA_KEYS_PREFIX, DataKeys, KeyUse, KeyUses, StoredKeys};
pub use encrypted_kv::{EncryptedKv, SECRETS, is_encrypted_kind};
pub use recovery::{RECOVERY_RECORD, Recovery, RecoveryError, RecoveryRecord};
pub use recovery_key::{MalformedRecoveryKey, RecoveryKey, RecoveryKeys};
pub use sealed_file::{SealedFile, SealedWriter};
pub use token_secrets::TokenSecrets;
pub use upkeep::run;

/// Keys in the store that a cluster cannot use without the old cluster key.
pub const SEALED_PREFIXES: [&str; 4] = [SECRETS, DATA_KEYS_PREFIX, RECOVERY_RECORD, AUTHORITY_ROTATION];
