//! PodGroups: pods that the scheduler places together.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{CellType, KindInfo, NameRule},
    limits::GROUP_TOPOLOGIES,
};
use trireme_proto::api::{
    meta::v1::Time,
    scheduling::v1alpha2::{PodGroup, PodGroupSchedulingConstraints, PodGroupSchedulingPolicy},
};

use super::{
    columns::{AGE, age, column},
    spec_and_status,
};
use crate::{
    facts,
    kind::{Kind, metadata_of},
    validation::{AsJson, conditions, names, report, unchanged},
};

/// Condition of a group that is placed.
pub const POD_GROUP_SCHEDULED: &str = "PodGroupScheduled";
/// Message for fields that have no effect.
const UNSUPPORTED: &str = "is not supported";

impl Kind for PodGroup {
    const INFO: KindInfo = KindInfo {
        group: "scheduling.k8s.io",
        version: "v1alpha2",
        kind: "PodGroup",
        plural: "podgroups",
        singular: "podgroup",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &["status"],
        columns: &[
            column("Min Count", "Number of pods that are placed at once.").of(CellType::Integer),
            column("Scheduled", "Scheduling state of the group."),
            AGE,
        ],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default();
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("spec", |errors| {
            validate_policy(spec.scheduling_policy.as_ref(), errors);
            validate_constraints(spec.scheduling_constraints.as_ref(), errors);
            let mode = spec.disruption_mode.as_deref();
            for (field, is_used) in [
                ("resourceClaims", !spec.resource_claims.is_empty()),
                ("disruptionMode", !matches!(mode, None | Some("Pod"))),
                ("priorityClassName", !spec.priority_class_name.is_empty()),
                ("priority", spec.priority.is_some()),
            ] {
                if is_used {
                    errors.field(field, |errors| errors.forbidden(UNSUPPORTED));
                }
            }
        });
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        errors.field("spec", |errors| unchanged(&self.spec, &old.spec, errors));
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors) {
        let status = self.status.clone().unwrap_or_default();
        errors.field("status", |errors| {
            errors.field("conditions", |errors| {
                conditions::conditions(&status.conditions, errors);
            });
        });
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let gang = spec.scheduling_policy.and_then(|policy| policy.gang);
        let conditions = self.status.as_ref().map_or(&[][..], |status| &status.conditions);
        let mut scheduled = conditions
            .iter()
            .filter(|condition| condition.r#type == POD_GROUP_SCHEDULED);
        vec![
            gang.map_or(1, |gang| gang.min_count).to_string(),
            scheduled
                .next()
                .map_or_else(String::new, |condition| condition.status.clone()),
            age(metadata_of(self), now),
        ]
    }
}

/// True if enough pods of the group have had nodes at once.
pub fn has_started(group: &PodGroup) -> bool {
    let conditions = group.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let scheduled = facts::conditions::find(conditions, POD_GROUP_SCHEDULED);
    scheduled.is_some_and(|scheduled| scheduled.status == "True")
}

/// Reports a policy that does not say exactly one thing.
pub(super) fn validate_policy(policy: Option<&PodGroupSchedulingPolicy>, errors: &mut FieldErrors) {
    let policy = policy.copied().unwrap_or_default();
    errors.field("schedulingPolicy", |errors| {
        if policy.basic.is_some() == policy.gang.is_some() {
            errors.invalid(AsJson(&policy), "must specify exactly one of: `basic`, `gang`");
        }
        if let Some(gang) = &policy.gang
            && gang.min_count < 1
        {
            errors.field("gang.minCount", |errors| {
                errors.invalid(gang.min_count, "must be greater than or equal to 1");
            });
        }
    });
}

/// Reports topologies that are no labels, or too many.
pub(super) fn validate_constraints(constraints: Option<&PodGroupSchedulingConstraints>, errors: &mut FieldErrors) {
    let topology = constraints.map_or(&[][..], |constraints| &constraints.topology);
    errors.field("schedulingConstraints.topology", |errors| {
        if topology.len() > GROUP_TOPOLOGIES {
            errors.too_many(topology.len(), GROUP_TOPOLOGIES);
        }
        for (place, constraint) in topology.iter().enumerate() {
            errors.index(place, |errors| {
                errors.field("key", |errors| {
                    report(&constraint.key, names::qualified_name(&constraint.key), errors);
                });
            });
        }
    });
}
