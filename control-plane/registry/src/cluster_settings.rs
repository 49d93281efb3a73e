//! Reads, stores and watches the settings that all servers share.

use trireme_auth::Permit;
use trireme_base::{
    settings::{ClusterSettings, NAME, NAMESPACE},
    status::{ApiError, Reason},
};
use trireme_kinds::object::ObjectKey;
use trireme_kv::{Consistency, KeyRange, RangeRequest, Revision, WatchRequest};
use trireme_proto::api::{core::v1::ConfigMap, meta::v1::ObjectMeta};

use super::{Registry, Stored, object_range};
use crate::admission::{Decoded, ops_of};

fn range() -> KeyRange {
    object_range(ops_of("", "configmaps").info(), &ObjectKey::new(NAMESPACE, NAME))
}

impl Registry {
    /// Returns the stored settings, if there are any, and the revision at which they were read.
    pub async fn cluster_settings(
        &self,
        consistency: Consistency,
    ) -> Result<(Option<ClusterSettings>, Revision), ApiError> {
        let response = self.kv.range(RangeRequest::latest(range()), consistency).await?;
        let Some(stored) = response.kvs.first().and_then(Stored::of_key_value) else {
            return Ok((None, response.revision));
        };
        let object = stored.decode()?;
        let data = object.downcast_ref::<ConfigMap>().map(|map| map.data.clone());
        let (settings, errors) = ClusterSettings::read(&data.unwrap_or_default());
        for error in errors {
            tracing::warn!(%error, "ignored a setting of the cluster");
        }
        Ok((Some(settings), response.revision))
    }

    /// Stores the first settings of the cluster. Does nothing if it has some.
    pub async fn create_cluster_settings(&self, settings: &ClusterSettings) -> Result<(), ApiError> {
        let map = ConfigMap {
            metadata: Some(ObjectMeta {
                name: NAME.to_owned(),
                namespace: NAMESPACE.to_owned(),
                ..ObjectMeta::default()
            }),
            data: settings.to_data(),
            ..ConfigMap::default()
        };
        let permit = Permit::system("bootstrap", None);
        match self.create(&permit, Decoded::internal(Box::new(map)), false).await {
            Err(error) if error.reason() != Reason::AlreadyExists => Err(error),
            _ => Ok(()),
        }
    }

    /// Waits until the stored settings change after `revision`.
    pub async fn cluster_settings_changed(&self, revision: Revision) -> Result<(), ApiError> {
        let request = WatchRequest {
            range: range(),
            start_revision: revision + 1,
        };
        let mut watcher = self.kv.watch(request).await?;
        while watcher.next().await?.events.is_empty() {}
        Ok(())
    }
}
