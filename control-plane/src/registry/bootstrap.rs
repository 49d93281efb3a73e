//! Creates the objects that every cluster needs.

use trireme_logic::{
    kinds::priority_class::SYSTEM_PRIORITY_CLASSES, network::settings, object::Object, storage::local_path,
};
use trireme_proto::api::{
    core::v1::{ConfigMap, Namespace},
    meta::v1::ObjectMeta,
    scheduling::v1::PriorityClass,
};

use super::Registry;
use crate::{
    admission::Decoded,
    auth::Permit,
    status::{ApiError, Reason},
};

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
        for class in SYSTEM_PRIORITY_CLASSES {
            objects.push(Box::new(PriorityClass {
                metadata: metadata(class.name),
                value: class.value,
                description: class.description.to_owned(),
                ..PriorityClass::default()
            }));
        }
        objects.push(Box::new(local_path::storage_class()));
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
                name: settings::NAME.to_owned(),
                namespace: settings::NAMESPACE.to_owned(),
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
