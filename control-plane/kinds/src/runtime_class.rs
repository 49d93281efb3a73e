//! RuntimeClasses: handlers of the container runtime that pods can choose.

use std::collections::BTreeSet;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{core::v1::ResourceRequirements, meta::v1::Time, node::v1::RuntimeClass};

use super::{
    columns::{AGE, age, column},
    pod_spec,
};
use crate::{
    kind::{Kind, metadata_of},
    validation::{labels, names, quantities, report, unchanged},
};

impl Kind for RuntimeClass {
    const INFO: KindInfo = KindInfo {
        group: "node.k8s.io",
        version: "v1",
        kind: "RuntimeClass",
        plural: "runtimeclasses",
        singular: "runtimeclass",
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &[],
        columns: &[column("Handler", "Name of the handler in the node's runtime."), AGE],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn validate(&self, errors: &mut FieldErrors) {
        errors.field("handler", |errors| {
            report(&self.handler, names::dns_label(&self.handler), errors);
        });
        if let Some(overhead) = &self.overhead {
            let limits = ResourceRequirements {
                limits: overhead.pod_fixed.clone(),
                ..ResourceRequirements::default()
            };
            errors.field("overhead", |errors| {
                quantities::requirements(&limits, &BTreeSet::new(), errors);
            });
        }
        if let Some(scheduling) = &self.scheduling {
            errors.field("scheduling", |errors| {
                errors.field("nodeSelector", |errors| {
                    labels::labels(&scheduling.node_selector, errors);
                });
                errors.field("tolerations", |errors| {
                    pod_spec::validate_tolerations(&scheduling.tolerations, errors);
                });
            });
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        errors.field("handler", |errors| unchanged(&self.handler, &old.handler, errors));
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let selected = self
            .scheduling
            .iter()
            .flat_map(|scheduling| scheduling.node_selector.keys());
        selected
            .filter_map(|key| {
                Some(format!(
                    "scheduling.nodeSelector: {key} is {}",
                    pod_spec::warnings::old_label(key)?
                ))
            })
            .collect()
    }

    fn cells(&self, now: Time) -> Vec<String> {
        vec![self.handler.clone(), age(metadata_of(self), now)]
    }
}
