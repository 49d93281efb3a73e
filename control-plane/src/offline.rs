//! The files of a stopped server, for people who debug it: its Raft log, its state, and the objects in it.

use std::path::{Path, PathBuf};

use serde_json::Value;
use trireme_kv::KeyValue;
use trireme_pki::encryption::key_id_of;
use trireme_registry::Stored;
use trireme_store::offline::{OfflineError, ServerFiles};

/// Returns the directory of the store's files in a server's data directory. The store's own directory is accepted, too.
fn store_dir(data_dir: &Path) -> PathBuf {
    let inside = data_dir.join(crate::server::STORE_DIR);
    if inside.is_dir() { inside } else { data_dir.to_owned() }
}

/// Takes the data directory of a stopped server.
///
/// # Errors
/// [`OfflineError`]: a server uses it, or it holds no server's data.
pub fn open(data_dir: &Path) -> Result<ServerFiles, OfflineError> {
    ServerFiles::open(&store_dir(data_dir))
}

/// The snapshots that the server has received but not installed.
///
/// # Errors
/// [`OfflineError::Io`].
pub fn received_snapshots(data_dir: &Path) -> Result<Vec<PathBuf>, OfflineError> {
    trireme_store::offline::received_snapshots(&store_dir(data_dir))
}

/// The Kubernetes object that a key holds; `None` if it holds something else.
pub fn object(kv: &KeyValue) -> Option<Value> {
    let json = Stored::of_key_value(kv)?.to_json().ok()?;
    serde_json::from_slice(&json).ok()
}

/// The id of the key that a value is encrypted with; `None` for a plain value. Only a running server can decrypt it.
pub fn encryption_key(kv: &KeyValue) -> Option<&str> {
    key_id_of(&kv.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_of_the_registry_hold_objects() {
        let kv = |key: &'static str, value: &'static [u8]| KeyValue {
            key: key.into(),
            value: value.into(),
            mod_revision: 7,
            ..KeyValue::default()
        };
        let object = object(&kv("/registry/core/namespaces/shop", b"")).unwrap();
        assert_eq!(object["kind"], "Namespace");
        assert_eq!(object["metadata"]["resourceVersion"], "7");
        assert_eq!(super::object(&kv("/trireme/server-id", b"3")), None);
        assert_eq!(super::object(&kv("/registry/core/namespaces/shop", b"\xff")), None);
    }
}
