//! VolumeAttributesClasses: settings of volumes that can change while a volume is in use, such as its speed.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{meta::v1::Time, storage::v1::VolumeAttributesClass};

use super::{
    columns::{AGE, age, column},
    storage_class::{validate_parameters, validate_provisioner},
};
use crate::kind::{Kind, metadata_of};

impl Kind for VolumeAttributesClass {
    const INFO: KindInfo = KindInfo {
        group: "storage.k8s.io",
        version: "v1",
        kind: "VolumeAttributesClass",
        plural: "volumeattributesclasses",
        singular: "volumeattributesclass",
        short_names: &["vac"],
        categories: &[],
        namespaced: false,
        subresources: &[],
        columns: &[column("DriverName", "The driver that knows the settings."), AGE],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn validate(&self, errors: &mut FieldErrors) {
        errors.field("driverName", |errors| validate_provisioner(&self.driver_name, errors));
        errors.field("parameters", |errors| {
            if self.parameters.is_empty() {
                errors.required("must contain at least one key/value pair");
            }
            validate_parameters(&self.parameters, errors);
        });
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        for (field, changed) in [
            ("driverName", self.driver_name != old.driver_name),
            ("parameters", self.parameters != old.parameters),
        ] {
            if changed {
                errors.field(field, |errors| {
                    errors.forbidden(format_args!("updates to {field} are forbidden."));
                });
            }
        }
    }

    fn cells(&self, now: Time) -> Vec<String> {
        vec![self.driver_name.clone(), age(metadata_of(self), now)]
    }
}
