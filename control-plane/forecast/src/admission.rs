//! Admission of new objects in a simulated cluster.

use std::sync::Arc;

use trireme_admission::{
    AdmissionLookup, AdmissionRequest, NamespacePhase, Operation, PodAccount, PriorityClasses,
    default_ingress_class_of, default_storage_class_of,
};
use trireme_kinds::{
    kind::metadata_of,
    object::{Object, ObjectKey},
};
use trireme_proto::api::{
    core::v1::{LimitRange, ResourceQuota},
    networking::v1::IngressClass,
    node::v1::RuntimeClass,
    scheduling::v1::PriorityClass,
    storage::v1::StorageClass,
};
use trireme_world::World;

/// The objects that admission plugins read.
struct Lookup<'w>(&'w World);

/// Fills in what admission adds to a new object, and charges the quotas of its namespace. Returns these quotas.
///
/// # Errors
/// If a quota does not permit the object.
pub(super) fn admit(world: &World, object: &mut dyn Object) -> Result<Vec<ResourceQuota>, String> {
    let request = AdmissionRequest {
        operation: Operation::Create,
        info: object.info(),
        key: object.key(),
    };
    trireme_admission::mutate(&request, object, &Lookup(world));
    let usage = trireme_admission::usage_of(object);
    let quotas = world.list::<ResourceQuota>(&request.key.namespace);
    let charged = quotas.filter(|_| request.info.namespaced).filter_map(|quota| {
        let charged = trireme_admission::charge(quota, &usage);
        charged.map_err(|why| why.to_string()).transpose()
    });
    charged.collect()
}

impl AdmissionLookup for Lookup<'_> {
    fn namespace(&self, _name: &str) -> Option<NamespacePhase> {
        Some(NamespacePhase::Active)
    }

    fn limit_ranges(&self, namespace: &str) -> Vec<Arc<LimitRange>> {
        self.0.list::<LimitRange>(namespace).cloned().map(Arc::new).collect()
    }

    fn priority_classes(&self) -> Arc<PriorityClasses> {
        let classes = self.0.list::<PriorityClass>("");
        Arc::new(
            classes
                .map(|class| (metadata_of(class).name.clone(), Arc::new(class.clone())))
                .collect(),
        )
    }

    fn default_storage_class(&self) -> Option<String> {
        default_storage_class_of(self.0.list::<StorageClass>("")).map(str::to_owned)
    }

    fn default_ingress_class(&self) -> Option<String> {
        default_ingress_class_of(self.0.list::<IngressClass>("")).map(str::to_owned)
    }

    fn can_expand(&self, storage_class: &str) -> bool {
        let class = self.0.get::<StorageClass>(&ObjectKey::new("", storage_class));
        class.is_some_and(|class| class.allow_volume_expansion == Some(true))
    }

    fn service_account(&self, _namespace: &str, _name: &str) -> Option<PodAccount> {
        Some(PodAccount::default())
    }

    fn runtime_class(&self, name: &str) -> Option<Arc<RuntimeClass>> {
        let class = self.0.get::<RuntimeClass>(&ObjectKey::new("", name));
        class.cloned().map(Arc::new)
    }
}
