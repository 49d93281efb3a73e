//! StorageVersionMigrations: requests to store all objects of a resource again, in the form that this release stores.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    meta::v1::{GroupResource, Time},
    storagemigration::v1beta1::{StorageVersionMigration, StorageVersionMigrationStatus},
};

use super::columns::column;
use crate::{
    facts::conditions,
    kind::Kind,
    validation::{AsJson, IMMUTABLE, conditions::conditions as validate_conditions, unchanged},
};

/// Condition of a migration that has begun. False once it has ended.
pub const RUNNING: &str = "Running";
/// Condition of a migration after which all objects have the present form.
pub const SUCCEEDED: &str = "Succeeded";
/// Condition of a migration that has ended without success.
pub const FAILED: &str = "Failed";

impl Kind for StorageVersionMigration {
    const INFO: KindInfo = KindInfo {
        group: "storagemigration.k8s.io",
        version: "v1beta1",
        kind: "StorageVersionMigration",
        plural: "storageversionmigrations",
        singular: "storageversionmigration",
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &["status"],
        columns: &[column("Resource", "The resource to migrate, with its group.")],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default().resource.get_or_insert_default();
        self.status.get_or_insert_default();
    }

    fn prepare_create(&mut self) {
        self.status = Some(StorageVersionMigrationStatus::default());
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status.clone_from(&old.status);
    }

    fn prepare_status_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        if resource_of(self).resource.is_empty() {
            errors.field("spec.resource.resource", |errors| {
                errors.required("resource is required");
            });
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        errors.field("spec.resource", |errors| {
            unchanged(&resource_of(self), &resource_of(old), errors);
        });
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors) {
        let status = self.status.clone().unwrap_or_default();
        errors.field("status.resourceVersion", |errors| {
            let before = old.status.as_ref().map_or("", |status| &status.resource_version);
            let version = status.resource_version.as_str();
            if !version.is_empty() && version.parse::<u64>().is_err() {
                errors.invalid(version, "must be a non-negative integer");
            }
            if !before.is_empty() && version != before {
                errors.invalid(version, IMMUTABLE);
            }
        });
        let is = |condition| has(self, condition);
        let faults = [
            (
                is(SUCCEEDED) && is(FAILED),
                "Both success and failed conditions cannot be true at the same time",
            ),
            (
                is(SUCCEEDED) && is(RUNNING),
                "Running condition cannot be true when success condition is true",
            ),
            (
                is(FAILED) && is(RUNNING),
                "Running condition cannot be true when failed condition is true",
            ),
            (
                has(old, SUCCEEDED) && !is(SUCCEEDED),
                "Success condition cannot be set to false once it is true",
            ),
            (
                has(old, FAILED) && !is(FAILED),
                "Failed condition cannot be set to false once it is true",
            ),
        ];
        errors.field("status.conditions", |errors| {
            validate_conditions(&status.conditions, errors);
            for (_, why) in faults.iter().filter(|(is_there, _)| *is_there) {
                errors.invalid(AsJson(&status.conditions), why);
            }
        });
    }

    fn cells(&self, _now: Time) -> Vec<String> {
        vec![full_name(&resource_of(self))]
    }
}

/// Returns the resource to migrate.
pub fn resource_of(migration: &StorageVersionMigration) -> GroupResource {
    let spec = migration.spec.as_ref();
    spec.and_then(|spec| spec.resource.clone()).unwrap_or_default()
}

/// Returns the name of a resource with its group, such as `deployments.apps`.
pub fn full_name(resource: &GroupResource) -> String {
    let GroupResource { group, resource } = resource;
    if group.is_empty() {
        resource.clone()
    } else {
        format!("{resource}.{group}")
    }
}

/// True if a condition of the migration holds.
pub fn has(migration: &StorageVersionMigration, condition: &str) -> bool {
    let known = migration.status.as_ref().map_or(&[][..], |status| &status.conditions);
    conditions::find(known, condition).is_some_and(|condition| condition.status == "True")
}
