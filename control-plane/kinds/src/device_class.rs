//! DeviceClasses: devices that claims can name, with settings for their drivers.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{meta::v1::Time, resource::v1::DeviceClass};

use super::{
    bump_generation,
    columns::{AGE, age},
    device_requests, first_generation,
};
use crate::{
    kind::{Kind, metadata_of},
    validation::resource_names,
};

impl Kind for DeviceClass {
    const INFO: KindInfo = KindInfo {
        group: "resource.k8s.io",
        version: "v1",
        kind: "DeviceClass",
        plural: "deviceclasses",
        singular: "deviceclass",
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &[],
        columns: &[AGE],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn prepare_create(&mut self) {
        first_generation(&mut self.metadata);
    }

    fn prepare_update(&mut self, old: &Self) {
        bump_generation(&mut self.metadata, self.spec != old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("spec", |errors| {
            device_requests::selectors(&spec.selectors, errors);
            errors.field("config", |errors| {
                for (index, config) in spec.config.iter().enumerate() {
                    errors.index(index, |errors| {
                        device_requests::validate_configuration(config.device_configuration.as_ref(), errors);
                    });
                }
            });
            if let Some(resource) = &spec.extended_resource_name {
                errors.field("extendedResourceName", |errors| {
                    resource_names::resource(resource, errors);
                });
            }
        });
    }

    fn cells(&self, now: Time) -> Vec<String> {
        vec![age(metadata_of(self), now)]
    }
}
