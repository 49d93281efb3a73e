//! Reports expressions of validating policies that read fields which do not exist.

use std::collections::BTreeSet;

use trireme_admission::policies::warnings_of;
use trireme_kinds::{facts::owners, kind::metadata_of, object::ObjectKey};
use trireme_proto::api::admissionregistration::v1::{TypeChecking, ValidatingAdmissionPolicy};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// Controller of the status of validating admission policies.
pub(crate) struct PolicyStatusController;

impl Controller for PolicyStatusController {
    fn name(&self) -> &'static str {
        "validatingadmissionpolicy-status-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<ValidatingAdmissionPolicy>().is_some() {
            keys.insert(change.key.clone());
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world
            .list::<ValidatingAdmissionPolicy>("")
            .map(owners::key_of)
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let Some(policy) = world.get::<ValidatingAdmissionPolicy>(key) else {
            return outcome;
        };
        let generation = metadata_of(policy).generation;
        let observed = policy.status.as_ref().map_or(0, |status| status.observed_generation);
        if generation <= observed {
            return outcome;
        }
        let mut changed = policy.clone();
        let status = changed.status.get_or_insert_default();
        status.observed_generation = generation;
        status.type_checking = Some(TypeChecking {
            expression_warnings: warnings_of(policy),
        });
        outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
        outcome
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::harness::Harness;

    #[test]
    fn unknown_fields_are_reported_once() {
        let mut harness = Harness::with(vec![Box::new(PolicyStatusController)], 1);
        let policy = json!({"metadata": {"name": "p"}, "spec": {
            "matchConstraints": {"resourceRules": [
                {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments", "*/scale"], "operations": ["*"]}
            ]},
            "variables": [{"name": "replicas", "expression": "object.spec.replicas"}],
            "validations": [
                {"expression": "variables.replicas < 5 && object.metadata.labels.a == 'b'"},
                {"expression": "object.spec.replica < 5", "messageExpression": "'to ' + object.metadata.nam"},
            ],
        }});
        harness.create(serde_json::from_value::<ValidatingAdmissionPolicy>(policy).expect("a policy"));
        harness.settle();
        let policy = harness.get::<ValidatingAdmissionPolicy>("", "p").clone();
        let status = policy.status.expect("a status");
        assert_eq!(status.observed_generation, 1);
        let warnings = status.type_checking.expect("checked").expression_warnings;
        let found: Vec<_> = warnings
            .iter()
            .map(|warning| (warning.field_ref.as_str(), warning.warning.as_str()))
            .collect();
        let replicas = "apps/v1, Kind=Deployment: ERROR: <input>:1:12: undefined field 'replica'\n | object.spec.replica < 5\n | ...........^\n";
        assert_eq!(found[0], ("spec.validations[1].expression", replicas));
        assert_eq!((found.len(), found[1].0), (2, "spec.validations[1].messageExpression"));
    }
}
