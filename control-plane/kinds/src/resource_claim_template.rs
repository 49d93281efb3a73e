//! ResourceClaimTemplates: claims to devices that are made for single pods.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    meta::v1::{ObjectMeta, Time},
    resource::v1::ResourceClaimTemplate,
};

use super::{
    columns::{AGE, age},
    device_requests,
};
use crate::{
    kind::{Kind, metadata_of},
    validation::{labels, metadata, unchanged},
};

impl Kind for ResourceClaimTemplate {
    const INFO: KindInfo = KindInfo {
        group: "resource.k8s.io",
        version: "v1",
        kind: "ResourceClaimTemplate",
        plural: "resourceclaimtemplates",
        singular: "resourceclaimtemplate",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &[],
        columns: &[AGE],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        let claim = self.spec.get_or_insert_default().spec.get_or_insert_default();
        device_requests::set_defaults(claim.devices.get_or_insert_default());
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("spec", |errors| {
            errors.field("metadata", |errors| {
                let meta = spec.metadata.unwrap_or_default();
                errors.field("labels", |errors| labels::labels(&meta.labels, errors));
                errors.field("annotations", |errors| metadata::annotations(&meta.annotations, errors));
                let copied = ObjectMeta {
                    labels: meta.labels.clone(),
                    annotations: meta.annotations.clone(),
                    ..ObjectMeta::default()
                };
                if copied != meta {
                    errors.forbidden("only labels and annotations may be set");
                }
            });
            let devices = spec.spec.and_then(|claim| claim.devices).unwrap_or_default();
            errors.field("spec", |errors| {
                errors.field("devices", |errors| device_requests::validate(&devices, errors));
            });
        });
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        errors.field("spec", |errors| unchanged(&self.spec, &old.spec, errors));
    }

    fn cells(&self, now: Time) -> Vec<String> {
        vec![age(metadata_of(self), now)]
    }
}
