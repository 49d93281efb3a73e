//! Columns, cells and status counts that ReplicaSets and ReplicationControllers share.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{CellType, ColumnDefinition},
};
use trireme_proto::api::{
    apps::v1::ReplicaSetStatus,
    core::v1::{PodTemplateSpec, ReplicationControllerStatus},
    meta::v1::{ObjectMeta, Time},
};

use super::{
    columns::{AGE, age, column},
    workload::{self, CONTAINERS, IMAGES, SELECTOR},
};
use crate::validation::not_negative;

/// Columns.
pub(super) const COLUMNS: &[ColumnDefinition] = &[
    column("Desired", "Pods that are wanted.").of(CellType::Integer),
    column("Current", "Pods that exist.").of(CellType::Integer),
    column("Ready", "Pods that are ready.").of(CellType::Integer),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

/// Counts in the status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) replicas: i32,
    fully_labeled: i32,
    ready: i32,
    available: i32,
    observed_generation: i64,
}

macro_rules! counts_of {
    ($status:ty) => {
        impl From<&Option<$status>> for Counts {
            fn from(status: &Option<$status>) -> Self {
                status.as_ref().map_or_else(Self::default, |status| Self {
                    replicas: status.replicas,
                    fully_labeled: status.fully_labeled_replicas,
                    ready: status.ready_replicas,
                    available: status.available_replicas,
                    observed_generation: status.observed_generation,
                })
            }
        }
    };
}

counts_of!(ReplicaSetStatus);
counts_of!(ReplicationControllerStatus);

impl Counts {
    /// Validates the counts. The path is that of the status.
    pub(super) fn validate(self, errors: &mut FieldErrors) {
        errors.field("observedGeneration", |errors| {
            not_negative(self.observed_generation, errors);
        });
        for (field, value) in [
            ("replicas", self.replicas),
            ("fullyLabeledReplicas", self.fully_labeled),
            ("readyReplicas", self.ready),
            ("availableReplicas", self.available),
        ] {
            errors.field(field, |errors| {
                not_negative(value.into(), errors);
                if value > self.replicas {
                    errors.invalid(value, "cannot be greater than status.replicas");
                }
            });
        }
        if self.available > self.ready {
            errors.field("availableReplicas", |errors| {
                errors.invalid(self.available, "cannot be greater than readyReplicas");
            });
        }
    }

    /// Returns the cells of [`COLUMNS`]. `wanted` is the desired number of pods, and `selector` their selector.
    pub(super) fn cells(
        self,
        wanted: Option<i32>,
        meta: &ObjectMeta,
        template: Option<&PodTemplateSpec>,
        selector: String,
        now: Time,
    ) -> Vec<String> {
        let [containers, images] = workload::template_cells(template);
        vec![
            wanted.unwrap_or(0).to_string(),
            self.replicas.to_string(),
            self.ready.to_string(),
            age(meta, now),
            containers,
            images,
            selector,
        ]
    }
}
