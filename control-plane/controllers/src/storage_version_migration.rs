//! Stores all objects of a resource again if a StorageVersionMigration asks for it.
//!
//! All servers store the same version of a kind. But an object that does not change keeps the form in which an older
//! release stored it, for example without the defaults that came later.

use std::collections::BTreeSet;

use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::{
    facts::{conditions, owners},
    object::ObjectKey,
    storage_version_migration::{FAILED, RUNNING, SUCCEEDED, full_name, has, resource_of},
};
use trireme_proto::api::{
    apiextensions::v1::CustomResourceDefinition, storagemigration::v1beta1::StorageVersionMigration,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Refusal, Write},
};

/// Controller of StorageVersionMigration objects.
pub(crate) struct StorageVersionMigrator;

impl Controller for StorageVersionMigrator {
    fn name(&self) -> &'static str {
        "storage-version-migrator-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<StorageVersionMigration>().is_some() {
            keys.insert(change.key.clone());
        }
        if change.of::<CustomResourceDefinition>().is_some() {
            let migrations = world.list::<StorageVersionMigration>("");
            keys.extend(
                migrations
                    .filter(|migration| has(migration, RUNNING))
                    .map(owners::key_of),
            );
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let migrations = world.list::<StorageVersionMigration>("");
        migrations.map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let Some(migration) = unfinished(world, key) else {
            return outcome;
        };
        let resource = resource_of(migration);
        let Some(ops) = world.kinds().by_resource(&resource.group, "", &resource.resource) else {
            let why = format!(
                "the API has no stored resource {:?}; \"kubectl api-resources\" lists the resources",
                full_name(&resource)
            );
            outcome.writes.push(ended(migration, Err(why), context));
            return outcome;
        };
        if has(migration, RUNNING) {
            // If the first write fails, the second one is not executed, and both are repeated.
            let info = ops.stored().info();
            outcome.writes.push(Write::Migrate(info));
            // A change of the definition causes another pass, which reports the success.
            let next = without_former_versions(world, info).unwrap_or_else(|| ended(migration, Ok(()), context));
            outcome.writes.push(next);
        } else {
            outcome.writes.push(begun(migration, world.revision(), context));
        }
        outcome
    }

    fn on_refusal(&self, world: &World, key: &ObjectKey, refusal: &Refusal, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        if let Some(migration) = unfinished(world, key) {
            let why = format!("migration encountered unhandled error: {}", refusal.message);
            outcome.writes.push(ended(migration, Err(why), context));
        }
        outcome
    }
}

fn unfinished<'a>(world: &'a World, key: &ObjectKey) -> Option<&'a StorageVersionMigration> {
    let migration = world.get::<StorageVersionMigration>(key)?;
    let is_finished = has(migration, SUCCEEDED) || has(migration, FAILED);
    (!is_finished && !owners::is_terminating(migration)).then_some(migration)
}

/// Leaves only the version of `info` in its definition's `storedVersions`; `None` if there is no other. The write fails if the
/// definition has changed during the migration.
fn without_former_versions(world: &World, info: &KindInfo) -> Option<Write> {
    let key = ObjectKey::new("", format!("{}.{}", info.plural, info.group));
    let mut definition = world.get::<CustomResourceDefinition>(&key)?.clone();
    let stored = &mut definition.status.as_mut()?.stored_versions;
    if !info.is_custom() || *stored == [info.version] {
        return None;
    }
    *stored = vec![info.version.to_owned()];
    Some(Write::UpdateStatus(Box::new(definition)))
}

fn begun(migration: &StorageVersionMigration, revision: i64, context: &Context) -> Write {
    let mut changed = migration.clone();
    let status = changed.status.get_or_insert_default();
    status.resource_version = revision.to_string();
    let (reason, message) = ("MigrationRunning", "The migration is running");
    conditions::set(&mut status.conditions, RUNNING, "True", reason, message, context.now);
    Write::UpdateStatus(Box::new(changed))
}

/// Reports success, or the reason for a failure.
fn ended(migration: &StorageVersionMigration, result: Result<(), String>, context: &Context) -> Write {
    let mut changed = migration.clone();
    let found = &mut changed.status.get_or_insert_default().conditions;
    if has(migration, RUNNING) {
        let (reason, message) = ("MigrationCompleted", "Migration completed");
        conditions::set(found, RUNNING, "False", reason, message, context.now);
    }
    let (condition, reason, message) = match result {
        Ok(()) => (SUCCEEDED, "StorageVersionMigrationSucceeded", String::new()),
        Err(why) => (FAILED, "StorageVersionMigrationFailed", why),
    };
    conditions::set(found, condition, "True", reason, &message, context.now);
    Write::UpdateStatus(Box::new(changed))
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{custom_definition, mk_meta};
    use trireme_proto::api::{meta::v1::GroupResource, storagemigration::v1beta1::StorageVersionMigrationSpec};

    use super::*;
    use crate::harness::Harness;

    /// Conditions of the migration of a resource, such as `Running=False MigrationCompleted`.
    fn conditions_of(group: &str, resource: &str) -> Vec<String> {
        migrate(
            &mut Harness::with(vec![Box::new(StorageVersionMigrator)], 1),
            group,
            resource,
        )
    }

    fn migrate(harness: &mut Harness, group: &str, resource: &str) -> Vec<String> {
        harness.create(StorageVersionMigration {
            metadata: Some(mk_meta("", "all")),
            spec: Some(StorageVersionMigrationSpec {
                resource: Some(GroupResource {
                    group: group.into(),
                    resource: resource.into(),
                }),
            }),
            ..StorageVersionMigration::default()
        });
        harness.settle();
        let migration: &StorageVersionMigration = harness.get("", "all");
        let found = migration.status.iter().flat_map(|status| &status.conditions);
        found
            .map(|condition| format!("{}={} {}", condition.r#type, condition.status, condition.reason))
            .collect()
    }

    #[test]
    fn migrations_end() {
        let succeeded = [
            "Running=False MigrationCompleted",
            "Succeeded=True StorageVersionMigrationSucceeded",
        ];
        // The last one has its objects in common with the events of the core group.
        for (group, resource) in [("", "secrets"), ("apps", "deployments"), ("events.k8s.io", "events")] {
            assert_eq!(conditions_of(group, resource), succeeded, "{resource}");
        }
        for (group, resource) in [("", "deployments"), ("authentication.k8s.io", "tokenreviews")] {
            assert_eq!(
                conditions_of(group, resource),
                ["Failed=True StorageVersionMigrationFailed"],
                "{resource}"
            );
        }
    }

    #[test]
    fn a_definition_forgets_its_former_versions() {
        let mut harness = Harness::with(vec![Box::new(StorageVersionMigrator)], 1);
        let changes = serde_json::json!({"status": {"storedVersions": ["v1beta1", "v1"]}});
        harness.put(Box::new(custom_definition("widgets.example.com", "Widget", &changes)));
        harness.settle();
        let found = migrate(&mut harness, "example.com", "widgets");
        assert_eq!(found[1], "Succeeded=True StorageVersionMigrationSucceeded");
        let definition: &CustomResourceDefinition = harness.get("", "widgets.example.com");
        assert_eq!(definition.status.as_ref().expect("a status").stored_versions, ["v1"]);
    }
}
