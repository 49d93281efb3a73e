//! Accepts the names of custom kinds, and deletes the objects of kinds whose definition is deleted.
//!
//! A name belongs to one kind of its group. The definitions of a group are therefore reconciled together.

use std::collections::BTreeSet;

use trireme_apimachinery::limits::WRITES_PER_RECONCILE;
use trireme_kinds::{
    custom_resource_definition::{
        ESTABLISHED, FINALIZER, NAMES_ACCEPTED, TERMINATING, accepted_names,
        approval::{Approval, approval, is_needed},
        is_true, names_of, spec_of,
    },
    facts::{conditions, owners},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    apiextensions::v1::{CustomResourceDefinition, CustomResourceDefinitionNames},
    meta::v1::Time,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// Condition of a definition in a group of the Kubernetes project.
const APPROVED: &str = "KubernetesAPIApprovalPolicyConformant";

/// Controller of CustomResourceDefinition objects. Its keys are API groups.
pub struct CustomResourceDefinitions;

impl Controller for CustomResourceDefinitions {
    fn name(&self) -> &'static str {
        "crd-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((old, new)) = change.of::<CustomResourceDefinition>() {
            keys.extend(old.into_iter().chain(new).map(group_key));
        } else if change.info.is_custom() && change.new.is_none() {
            let kind = world.kinds().custom_resource(change.info);
            if kind.is_some_and(|kind| kind.is_terminating) {
                keys.insert(ObjectKey::new("", change.info.group));
            }
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<CustomResourceDefinition>("").map(group_key).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let definitions = world.list::<CustomResourceDefinition>("");
        let definitions: Vec<_> = definitions
            .filter(|definition| spec_of(definition).group == key.name)
            .collect();
        let mut taken = TakenNames::default();
        definitions
            .iter()
            .for_each(|definition| taken.add(accepted_names(definition)));
        let mut outcome = Outcome::default();
        for definition in definitions {
            if owners::is_terminating(definition) {
                end(world, definition, context.now, &mut outcome);
                continue;
            }
            let mut changed = definition.clone();
            if accept(&mut changed, &mut taken, context.now) {
                outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
            }
        }
        outcome
    }
}

fn group_key(definition: &CustomResourceDefinition) -> ObjectKey {
    ObjectKey::new("", spec_of(definition).group.as_str())
}

/// Names that the kinds of a group have.
#[derive(Default)]
struct TakenNames {
    /// Names in commands and paths.
    resources: BTreeSet<String>,
    /// Kinds of objects and lists.
    kinds: BTreeSet<String>,
}

impl TakenNames {
    fn add(&mut self, names: &CustomResourceDefinitionNames) {
        let resources = [&names.plural, &names.singular].into_iter().chain(&names.short_names);
        self.resources.extend(resources.cloned());
        self.kinds.extend([names.kind.clone(), names.list_kind.clone()]);
    }
}

/// Accepts the names that no other kind has, and sets the conditions. Returns true if anything changed.
fn accept(definition: &mut CustomResourceDefinition, taken: &mut TakenNames, now: Time) -> bool {
    let wanted = names_of(spec_of(definition)).clone();
    let before = accepted_names(definition).clone();
    let mut accepted = before.clone();
    let mut conflict = None;
    let mut try_name = |reason, taken: &BTreeSet<String>, wanted: &str, accepted: &mut String| {
        if wanted != accepted && taken.contains(wanted) {
            conflict = Some((reason, format!("{wanted:?} is already in use")));
        } else {
            wanted.clone_into(accepted);
        }
    };
    let resources = &taken.resources;
    try_name("PluralConflict", resources, &wanted.plural, &mut accepted.plural);
    try_name("SingularConflict", resources, &wanted.singular, &mut accepted.singular);
    try_name("KindConflict", &taken.kinds, &wanted.kind, &mut accepted.kind);
    try_name(
        "ListKindConflict",
        &taken.kinds,
        &wanted.list_kind,
        &mut accepted.list_kind,
    );
    let is_used = |name: &&String| !before.short_names.contains(name) && resources.contains(*name);
    let used: Vec<String> = wanted
        .short_names
        .iter()
        .filter(is_used)
        .map(|name| format!("{name:?}"))
        .collect();
    if used.is_empty() {
        accepted.short_names.clone_from(&wanted.short_names);
    } else {
        conflict = Some(("ShortNamesConflict", format!("{} is already in use", used.join(", "))));
    }
    accepted.categories.clone_from(&wanted.categories);
    taken.add(&accepted);

    let is_established = is_true(definition, ESTABLISHED);
    let approval = is_needed(&spec_of(definition).group).then(|| approval(definition));
    let status = definition.status.get_or_insert_default();
    let mut is_changed = accepted != before || status.accepted_names.is_none();
    status.accepted_names = Some(accepted);
    let mut set = |condition, value, reason: &str, message: &str| {
        is_changed |= conditions::set(&mut status.conditions, condition, value, reason, message, now);
    };
    match &conflict {
        None => set(NAMES_ACCEPTED, "True", "NoConflicts", "no conflicts found"),
        Some((reason, message)) => set(NAMES_ACCEPTED, "False", reason, message),
    }
    if !is_established {
        // It becomes true as soon as all servers serve the kind.
        match conflict {
            None => set(
                ESTABLISHED,
                "False",
                "Installing",
                "the initial names have been accepted",
            ),
            Some(_) => set(ESTABLISHED, "False", "NotAccepted", "not all names are accepted"),
        }
    }
    if let Some((state, message)) = approval {
        let (value, reason) = match state {
            Approval::Approved => ("True", "ApprovedAnnotation"),
            Approval::Bypassed => ("False", "UnapprovedAnnotation"),
            Approval::Missing => ("False", "MissingAnnotation"),
            Approval::Invalid => ("False", "InvalidAnnotation"),
        };
        set(APPROVED, value, reason, &message);
    }
    is_changed
}

/// Deletes the objects of a kind, and then releases its definition.
fn end(world: &World, definition: &CustomResourceDefinition, now: Time, outcome: &mut Outcome) {
    let finalizers = &metadata_of(definition).finalizers;
    if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
        return;
    }
    let spec = spec_of(definition);
    let place = (spec.group.as_str(), names_of(spec).plural.as_str());
    // A definition can have the name of a compiled kind, whose objects are not its own.
    let mut tables = world.tables().filter(|table| table.info().is_custom());
    let objects = tables.find(|table| (table.info().group, table.info().plural) == place);
    let mut objects = objects.into_iter().flat_map(|table| table.list("")).peekable();
    if objects.peek().is_none() {
        let mut released = definition.clone();
        let finalizers = &mut released.metadata.get_or_insert_default().finalizers;
        finalizers.retain(|finalizer| finalizer != FINALIZER);
        let is_last = finalizers.is_empty();
        // Another finalizer keeps the definition, which then tells that the objects are gone.
        let told = report(
            definition,
            "False",
            "InstanceDeletionCompleted",
            "removed all instances",
            now,
        );
        match told.filter(|_| !is_last) {
            Some(told) => outcome.writes.push(told),
            None => outcome.writes.push(Write::UpdateMetadata(Box::new(released))),
        }
        return;
    }
    let message = "CustomResource deletion is in progress";
    outcome
        .writes
        .extend(report(definition, "True", "InstanceDeletionInProgress", message, now));
    let alive = objects.filter(|object| object.metadata().deletion_timestamp.is_none());
    let deletions = alive.map(|object| Write::Delete {
        info: object.info(),
        key: object.key(),
        uid: object.metadata().uid.clone(),
        resource_version: String::new(),
        grace_period_seconds: None,
    });
    outcome.writes.extend(deletions.take(WRITES_PER_RECONCILE));
}

/// Returns the write that sets the condition `Terminating`, if it is not so yet.
fn report(definition: &CustomResourceDefinition, value: &str, reason: &str, message: &str, now: Time) -> Option<Write> {
    let mut changed = definition.clone();
    let known = &mut changed.status.get_or_insert_default().conditions;
    let is_new = conditions::set(known, TERMINATING, value, reason, message, now);
    is_new.then(|| Write::UpdateStatus(Box::new(changed)))
}

/// Returns the definitions that wait to be established: their kinds are served by all servers that show this world.
fn installing(world: &World) -> impl Iterator<Item = &CustomResourceDefinition> {
    let definitions = world.list::<CustomResourceDefinition>("");
    definitions.filter(|definition| {
        is_true(definition, NAMES_ACCEPTED) && !is_true(definition, ESTABLISHED) && !owners::is_terminating(*definition)
    })
}

/// True if a definition waits to be established.
pub fn is_installing(world: &World) -> bool {
    installing(world).next().is_some()
}

/// Returns the writes that establish definitions, if all servers show at least `revision`.
pub fn establish(world: &World, revision: i64, now: Time) -> Vec<Write> {
    let is_served = |definition: &&CustomResourceDefinition| {
        let version = metadata_of(*definition).resource_version.parse::<i64>();
        version.is_ok_and(|version| version <= revision)
    };
    installing(world)
        .filter(is_served)
        .map(|definition| {
            let mut changed = definition.clone();
            let known = &mut changed.status.get_or_insert_default().conditions;
            let (reason, message) = ("InitialNamesAccepted", "the initial names have been accepted");
            conditions::set(known, ESTABLISHED, "True", reason, message, now);
            Write::UpdateStatus(Box::new(changed))
        })
        .collect()
}

#[cfg(test)]
mod tests;
