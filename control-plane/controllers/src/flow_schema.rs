//! Reports flow schemas whose priority level does not exist.

use std::collections::BTreeSet;

use trireme_kinds::{
    DANGLING,
    facts::{conditions, owners},
    object::ObjectKey,
};
use trireme_proto::api::flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// Controller of their conditions.
pub(crate) struct FlowSchemaController;

impl Controller for FlowSchemaController {
    fn name(&self) -> &'static str {
        "flowschema-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<FlowSchema>().is_some() {
            keys.insert(change.key.clone());
        } else if change.of::<PriorityLevelConfiguration>().is_some() {
            keys.extend(self.all_keys(world));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<FlowSchema>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let Some(schema) = world.get::<FlowSchema>(key) else {
            return outcome;
        };
        let level = schema
            .spec
            .as_ref()
            .and_then(|spec| spec.priority_level_configuration.as_ref());
        let level = level.map_or("", |level| &level.name);
        let is_missing = world
            .get::<PriorityLevelConfiguration>(&ObjectKey::new("", level))
            .is_none();
        let (reason, ending) = if is_missing {
            ("NotFound", "but there is no such object")
        } else {
            ("Found", "and it exists")
        };
        let message =
            format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?} {ending}");
        let mut changed = schema.clone();
        conditions::set(
            &mut changed.status.get_or_insert_default().conditions,
            DANGLING,
            conditions::text(is_missing),
            reason,
            &message,
            context.now,
        );
        if changed != *schema {
            outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::flow_defaults::{flow_schemas, priority_levels};

    use super::*;
    use crate::harness::Harness;

    #[test]
    fn a_schema_without_its_level_is_dangling() {
        let mut harness = Harness::with(vec![Box::new(FlowSchemaController)], 1);
        harness.create(flow_schemas().remove(0));
        harness.settle();
        let status = |harness: &Harness| {
            let status = harness.get::<FlowSchema>("", "exempt").status.clone();
            status.expect("a status").conditions[0].status.clone()
        };
        assert_eq!(status(&harness), "True");
        harness.create(priority_levels().remove(0));
        harness.settle();
        assert_eq!(status(&harness), "False");
    }
}
