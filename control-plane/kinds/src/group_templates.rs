//! Workloads: templates from which controllers make PodGroups.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
    limits::GROUP_TEMPLATES,
};
use trireme_proto::api::{meta::v1::Time, scheduling::v1alpha2::Workload};

use super::{
    columns::{AGE, age},
    first_generation,
    pod_group::{validate_constraints, validate_policy},
};
use crate::{
    kind::{Kind, metadata_of},
    validation::{names, report, unchanged},
};

impl Kind for Workload {
    const INFO: KindInfo = KindInfo {
        group: "scheduling.k8s.io",
        version: "v1alpha2",
        kind: "Workload",
        plural: "workloads",
        singular: "workload",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &[],
        columns: &[AGE],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default();
    }

    fn prepare_create(&mut self) {
        first_generation(&mut self.metadata);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let templates = self.spec.as_ref().map_or(&[][..], |spec| &spec.pod_group_templates);
        errors.field("spec.podGroupTemplates", |errors| {
            if templates.is_empty() {
                errors.required("");
            }
            if templates.len() > GROUP_TEMPLATES {
                errors.too_many(templates.len(), GROUP_TEMPLATES);
            }
            for (place, template) in templates.iter().enumerate() {
                errors.index(place, |errors| {
                    errors.field("name", |errors| {
                        report(&template.name, names::dns_label(&template.name), errors);
                    });
                    validate_policy(template.scheduling_policy.as_ref(), errors);
                    validate_constraints(template.scheduling_constraints.as_ref(), errors);
                });
            }
        });
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        errors.field("spec", |errors| unchanged(&self.spec, &old.spec, errors));
    }

    fn cells(&self, now: Time) -> Vec<String> {
        vec![age(metadata_of(self), now)]
    }
}
