//! Creates the objects that every cluster needs.

use trireme_auth::Permit;
use trireme_base::status::{ApiError, Reason};
use trireme_kinds::{
    object::{Object, ObjectKey},
    priority_class::SYSTEM_PRIORITY_CLASSES,
};
use trireme_kv::Consistency;
use trireme_proto::api::{
    core::v1::{ConfigMap, Namespace},
    meta::v1::ObjectMeta,
    scheduling::v1::PriorityClass,
};
use trireme_world::storage::local_path;

use super::Registry;
use crate::admission::{Decoded, ops_of};

/// Namespaces that always exist.
const NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];

impl Registry {
    /// Creates missing objects that every cluster needs.
    ///
    /// # Errors
    /// `ServiceUnavailable` without a leader.
    pub async fn bootstrap(&self) -> Result<(), ApiError> {
        let permit = Permit::system("bootstrap", None);
        let metadata = |name: &str| {
            Some(ObjectMeta {
                name: name.to_owned(),
                ..ObjectMeta::default()
            })
        };
        let mut objects: Vec<Box<dyn Object>> = Vec::new();
        for name in NAMESPACES {
            objects.push(Box::new(Namespace {
                metadata: metadata(name),
                ..Namespace::default()
            }));
        }
        // An administrator can delete the storage class. The priority classes come after it, and so show that it was created.
        let later = ObjectKey::new("", SYSTEM_PRIORITY_CLASSES[0].name);
        let classes = ops_of("scheduling.k8s.io", "priorityclasses");
        if self
            .read_one(classes, &later, Consistency::Linearizable)
            .await?
            .is_none()
        {
            objects.push(Box::new(local_path::storage_class()));
        }
        for class in SYSTEM_PRIORITY_CLASSES {
            objects.push(Box::new(PriorityClass {
                metadata: metadata(class.name),
                value: class.value,
                description: class.description.to_owned(),
                ..PriorityClass::default()
            }));
        }
        for object in objects {
            match self.create(&permit, Decoded::internal(object), false).await {
                Ok(_) => {}
                Err(error) if error.reason() == Reason::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Stores the network settings of a new cluster, if there are none.
    ///
    /// # Errors
    /// `ServiceUnavailable` without a leader.
    pub async fn store_network_settings(&self) -> Result<(), ApiError> {
        let network = self.initial_network.get().cloned().unwrap_or_default();
        let settings = ConfigMap {
            metadata: Some(ObjectMeta {
                name: trireme_admission::network_settings::NAME.to_owned(),
                namespace: trireme_admission::network_settings::NAMESPACE.to_owned(),
                ..ObjectMeta::default()
            }),
            data: network.to_data(),
            ..ConfigMap::default()
        };
        let permit = Permit::system("bootstrap", None);
        match self.create(&permit, Decoded::internal(Box::new(settings)), false).await {
            Err(error) if error.reason() != Reason::AlreadyExists => Err(error),
            _ => Ok(()),
        }
    }
}
