//! [`BackupObjects`]: the objects in a restored state, with decrypted Secrets.

use std::collections::BTreeMap;

use prost::Message;
use serde_json::Value;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::{Catalogue, KINDS, object::KindOps};
use trireme_kv::{KeyRange, KvError};
use trireme_pki::encryption::{ClusterKeys, DATA_KEYS_PREFIX, SECRETS, StoredKeys, key_id_of};
use trireme_proto::api::apiextensions::v1::CustomResourceDefinition;
use trireme_registry::Stored;
use trireme_store::AsideState;

const DEFINITIONS: &str = "/registry/apiextensions.k8s.io/customresourcedefinitions/";

/// The objects of a backup. All methods block.
pub struct BackupObjects {
    state: AsideState,
    /// Compiled and custom kinds by the prefix of their keys.
    kinds: BTreeMap<String, &'static dyn KindOps>,
    keys: StoredKeys,
}

fn keys_of(state: &AsideState, cluster_keys: &ClusterKeys) -> Result<StoredKeys, KvError> {
    let mut keys = StoredKeys::default();
    state.visit(KeyRange::prefix(DATA_KEYS_PREFIX), |kv| keys.add(&kv, cluster_keys))?;
    Ok(keys)
}

/// Counts the Secrets that the cluster key does not open.
pub(super) fn unreadable_secrets(state: &AsideState, cluster_keys: &ClusterKeys) -> Result<usize, KvError> {
    let (keys, mut count) = (keys_of(state, cluster_keys)?, 0);
    state.visit(KeyRange::prefix(SECRETS), |mut kv| {
        keys.decrypt(&mut kv);
        count += usize::from(key_id_of(&kv.value).is_some());
    })?;
    Ok(count)
}

impl BackupObjects {
    /// Without a key, Secrets are unreadable.
    pub fn new(state: AsideState, cluster_keys: Option<&ClusterKeys>) -> Result<Self, KvError> {
        let keys = cluster_keys.map(|key| keys_of(&state, key)).transpose()?;
        let mut catalogue = Catalogue::default();
        state.visit(KeyRange::prefix(DEFINITIONS), |kv| {
            let name = String::from_utf8_lossy(&kv.key[DEFINITIONS.len()..]).into_owned();
            let definition = CustomResourceDefinition::decode(kv.value).ok();
            if let Some(next) = catalogue.after(&name, definition.as_ref()) {
                catalogue = next;
            }
        })?;
        let mut all: Vec<&'static dyn KindOps> = KINDS.iter().map(|ops| ops.stored()).collect();
        for resource in catalogue.custom() {
            all.push(resource.versions.stored());
        }
        let by_prefix = all
            .into_iter()
            .map(|ops| (trireme_kinds::storage_prefix(ops.info()), ops));
        Ok(Self {
            state,
            kinds: by_prefix.collect(),
            keys: keys.unwrap_or_default(),
        })
    }

    /// Returns the kinds in their stored versions.
    #[must_use]
    pub fn kinds(&self) -> Vec<&'static KindInfo> {
        self.kinds.values().map(|ops| ops.info()).collect()
    }

    /// Visits name and JSON of each object of a kind, or the reason why it is unreadable. An empty namespace means all.
    pub fn visit(
        &self,
        kind: &KindInfo,
        namespace: &str,
        mut visit: impl FnMut(&str, Result<Value, String>),
    ) -> Result<(), KvError> {
        let Some(ops) = self.kinds.get(&trireme_kinds::storage_prefix(kind)).copied() else {
            return Ok(());
        };
        let prefix = trireme_kinds::namespace_prefix(kind, if kind.namespaced { namespace } else { "" });
        self.state.visit(KeyRange::prefix(prefix), |mut kv| {
            self.keys.decrypt(&mut kv);
            let Some(stored) = Stored::of_kind(ops, &kv) else {
                return;
            };
            let json = stored.to_json().map_err(|error| error.message().to_owned());
            let value = json.and_then(|json| serde_json::from_slice(&json).map_err(|error| error.to_string()));
            let key = String::from_utf8_lossy(&kv.key);
            visit(key.rsplit('/').next().unwrap_or_default(), value);
        })
    }
}

impl std::fmt::Debug for BackupObjects {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("BackupObjects")
    }
}
