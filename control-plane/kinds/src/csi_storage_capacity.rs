//! CSIStorageCapacities: free storage of one class in one part of the cluster. CSI drivers report it for the scheduler.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{meta::v1::Time, storage::v1::CsiStorageCapacity};

use super::{
    columns::column,
    volumes::{self, UNSET},
};
use crate::{
    kind::Kind,
    validation::{labels, quantities, unchanged},
};

impl Kind for CsiStorageCapacity {
    const INFO: KindInfo = KindInfo {
        group: "storage.k8s.io",
        version: "v1",
        kind: "CSIStorageCapacity",
        plural: "csistoragecapacities",
        singular: "csistoragecapacity",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &[],
        columns: &[
            column("StorageClassName", "The class of the volumes."),
            column("Capacity", "Free storage."),
        ],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn validate(&self, errors: &mut FieldErrors) {
        if let Some(topology) = &self.node_topology {
            errors.field("nodeTopology", |errors| labels::label_selector(topology, errors));
        }
        errors.field("storageClassName", |errors| {
            volumes::class_name(&self.storage_class_name, errors);
        });
        if let Some(capacity) = &self.capacity
            && quantities::amount(capacity).is_negative()
        {
            errors.field("capacity", |errors| {
                errors.invalid(&capacity.string, "must be greater than or equal to 0");
            });
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        errors.field("nodeTopology", |errors| {
            unchanged(&self.node_topology, &old.node_topology, errors);
        });
        errors.field("storageClassName", |errors| {
            unchanged(&self.storage_class_name, &old.storage_class_name, errors);
        });
    }

    fn cells(&self, _now: Time) -> Vec<String> {
        let capacity = self.capacity.as_ref().map(ToString::to_string);
        vec![
            self.storage_class_name.clone(),
            capacity.unwrap_or_else(|| UNSET.into()),
        ]
    }
}
