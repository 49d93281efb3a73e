//! Applies a configuration: the fields of an object that one manager sets.
//!
//! The configuration is merged into the object, and the manager owns its fields. Fields that the manager applied before
//! but left out now are removed, unless another manager owns them. Changing a field of another manager is a conflict,
//! unless forced.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use trireme_apimachinery::fields::{
    field_set::{FieldSet, Node},
    new_fields::new_fields,
    path::PathElement,
    types::Type,
};
use trireme_proto::api::meta::v1::ManagedFieldsEntry;

use super::{
    client_side,
    conflict::Conflicts,
    extract::{InvalidConfig, check_config, fields_of},
    managers::{InvalidEntry, Managed, Managers, Operation},
    merge::merge,
    part::Part,
    remove::{remove, restore_empty_maps, with_fields_above},
    update::Change,
};

/// Manager that owns the existing fields of a custom object without managed fields at the first apply.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";
/// The same for a built-in object, which a controller or an agent has made. Flux and others take over the fields of
/// [`BEFORE_FIRST_APPLY`], and then remove those that their manifest lacks.
const CONTROL_PLANE: &str = "trireme-control-plane";

/// A configuration and its options.
#[derive(Debug, Clone, Copy)]
pub struct Config<'a> {
    /// JSON of the configuration. Its values have the types of their fields.
    pub json: &'a Map<String, Value>,
    /// Name of the field manager.
    pub manager: &'a str,
    /// True to take over fields of other managers.
    pub force: bool,
}

/// Result of an apply.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    /// JSON of the object, without managed fields and defaults.
    pub object: Value,
    /// New managed fields. If nothing changed, they equal the old ones, including times.
    pub managers: Vec<ManagedFieldsEntry>,
}

/// Reason why a configuration was rejected.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The configuration contains managed fields.
    #[error("metadata.managedFields must be nil")]
    HasManagedFields,
    /// The configuration has fields outside the schema, or list items that cannot be identified.
    #[error("{0}")]
    Invalid(#[source] InvalidConfig),
    /// Other managers own fields that the configuration changes.
    #[error("{0}")]
    Conflict(Conflicts),
    /// The object's managed fields cannot be decoded.
    #[error("failed to decode managed fields")]
    UnreadableManagers(#[source] InvalidEntry),
    /// The object cannot be encoded as JSON.
    #[error("the object has no JSON")]
    Unwritable(#[source] serde_json::Error),
}

/// Applies a configuration to an object, given as JSON without managed fields, or to an empty object if it does not
/// exist yet.
pub fn apply(
    change: &Change<'_>,
    config: Config<'_>,
    live: Option<&Value>,
    entries: &[ManagedFieldsEntry],
) -> Result<Applied, ApplyError> {
    if managed_fields_of(config.json).is_some_and(|entries| !entries.is_null()) {
        return Err(ApplyError::HasManagedFields);
    }
    let of_type = Type::root(change.types);
    check_config(of_type, config.json).map_err(ApplyError::Invalid)?;
    let mut managers = Managers::decode(entries).map_err(ApplyError::UnreadableManagers)?;
    if let Some(live) = live
        && managers.entries.is_empty()
    {
        own_all(change, live, &mut managers)?;
        if change.part == Part::Status {
            // A later apply would remove a spec without an owner together with its own last field there.
            let part = Part::Object { status_apart: true };
            own_all(&Change { part, ..*change }, live, &mut managers)?;
        }
    }
    let empty = Value::Object(Map::new());
    let applying = Applying {
        change,
        config,
        of_type,
        live: live.unwrap_or(&empty),
        managers: &managers,
    };
    let (mut object, managers) = match applying.merged(config.force) {
        Err(conflicts) if config.manager == client_side::APPLIER => {
            let allowed = client_side::applied_fields(change, applying.live).unwrap_or_default();
            let conflicts = conflicts.except(&allowed);
            if conflicts.is_empty() {
                applying.merged(true)
            } else {
                Err(conflicts)
            }
        }
        merged => merged,
    }
    .map_err(ApplyError::Conflict)?;
    if config.manager == client_side::APPLIER {
        client_side::follow(&mut object, config.json);
    }
    let id = change.entry_of(config.manager, Operation::Apply);
    Ok(Applied {
        managers: settle_time(change, live, entries, &object, managers, &id),
        object,
    })
}

/// Keeps the old entries if nothing changed, so that repeating an apply writes nothing.
fn settle_time(
    change: &Change<'_>,
    live: Option<&Value>,
    before: &[ManagedFieldsEntry],
    object: &Value,
    mut managers: Managers,
    id: &super::managers::ManagerId,
) -> Vec<ManagedFieldsEntry> {
    if live == Some(object) && super::managers::same_but_times(&managers.encode(), before) {
        return before.to_vec();
    }
    if let Some(managed) = managers.entries.get_mut(id) {
        managed.time = Some(change.now);
    }
    managers.encode()
}

fn managed_fields_of(config: &Map<String, Value>) -> Option<&Value> {
    config.get("metadata")?.get("managedFields")
}

/// Makes a separate manager own all existing fields, so that the first apply has the same conflicts as later ones. Fields of
/// client-side apply belong to its manager: `kubectl` takes over everything from the owner of the annotation.
fn own_all(change: &Change<'_>, live: &Value, managers: &mut Managers) -> Result<(), ApplyError> {
    let fields = new_fields(change.types, live).map_err(ApplyError::Unwritable)?;
    let fields = change.part.ownable(fields);
    let mut recorded = client_side::applied_fields(change, live).unwrap_or_default();
    recorded.insert(&client_side::RECORD);
    let recorded = fields.intersection(&recorded);
    let maker = match change.types.message() {
        Some(_) => CONTROL_PLANE,
        None => BEFORE_FIRST_APPLY,
    };
    for (manager, fields) in [
        (maker, fields.difference(&recorded)),
        (client_side::CLIENT_SIDE_APPLIER, recorded),
    ] {
        if !fields.is_empty() {
            managers.win(change.entry_of(manager, Operation::Update), change.managed(fields));
        }
    }
    Ok(())
}

/// Returns those of some fields that loops and nodes can have written. They own nothing, but must keep their parents.
fn written_by_loops(fields: &FieldSet, is_built_in: bool) -> FieldSet {
    let only = |set: &FieldSet, names: &[&'static str]| {
        let named = |name: &&'static str| Some((PathElement::known(name), set.field(name)?.clone()));
        FieldSet::from_nodes(names.iter().filter_map(named).collect())
    };
    // The fields without an owner in a custom status are defaults, which go with their parent.
    let mut found = only(fields, if is_built_in { &["status"] } else { &[] });
    let of_spec: &[&str] = if is_built_in { &["podCIDR", "podCIDRs"] } else { &[] };
    for (parent, names) in [
        ("metadata", &["annotations", "finalizers", "labels"][..]),
        ("spec", of_spec),
    ] {
        let children = fields.field(parent).map(|node| only(&node.children, names));
        if let Some(children) = children.filter(|children| !children.is_empty()) {
            let node = Node {
                member: false,
                children,
            };
            found.add(&FieldSet::from_nodes(vec![(PathElement::known(parent), node)]));
        }
    }
    found
}

/// State of one apply.
struct Applying<'a> {
    change: &'a Change<'a>,
    config: Config<'a>,
    of_type: Type,
    live: &'a Value,
    managers: &'a Managers,
}

impl Applying<'_> {
    /// Returns the merged object and its owners.
    fn merged(&self, force: bool) -> Result<(Value, Managers), Conflicts> {
        let config = Value::Object(self.config.json.clone());
        let id = self.change.entry_of(self.config.manager, Operation::Apply);
        let mut managers = self.managers.clone();
        let wanted = self.change.part.reach(fields_of(self.of_type, &config));
        let last = managers.entries.get(&id).cloned();
        let managed = Managed {
            time: last.as_ref().and_then(|last| last.time),
            ..self.change.managed(wanted.clone())
        };
        managers.entries.insert(id.clone(), managed);

        let merged = merge(self.of_type, self.live, &config);
        drop(config);
        let object = match last {
            Some(last) => self.prune(&merged, &last.fields, &managers),
            None => merged,
        };

        managers.entries.remove(&id);
        let comparison = self.change.compare(self.live, &object);
        let by_version = self.change.in_versions(comparison, &managers, self.live, &object);
        let changed: BTreeMap<&str, FieldSet> = by_version
            .iter()
            .map(|(version, comparison)| (version.as_str(), comparison.set()))
            .collect();
        let conflicts = managers
            .entries
            .iter()
            .filter_map(|(owner, managed)| {
                let changed = changed.get(managed.api_version.as_str())?;
                Some((owner.clone(), managed.fields.intersection(changed)))
            })
            .collect();
        let conflicts = Conflicts::of(conflicts);
        if !force && !conflicts.is_empty() {
            return Err(conflicts);
        }
        managers.lose(&by_version);
        let owned = self.change.part.ownable(wanted);
        if !owned.is_empty() {
            let time = self.managers.entries.get(&id).and_then(|last| last.time);
            let managed = Managed {
                time,
                ..self.change.managed(owned)
            };
            managers.entries.insert(id, managed);
        }
        Ok((object, managers))
    }

    /// Removes fields that the manager applied last time, left out now, and that no other manager owns. A parent field
    /// stays if it contains fields of others.
    ///
    /// A path means the same field in all API versions. So a field that this version has renamed stays.
    fn prune(&self, merged: &Value, last: &FieldSet, managers: &Managers) -> Value {
        let of_type = self.of_type;
        let last = with_fields_above(of_type, last);
        let all = with_fields_above(of_type, &fields_of(of_type, merged));
        let of_loops = written_by_loops(&all.difference(&last), self.change.types.message().is_some());
        let owned = managers.entries.values().map(|managed| &managed.fields);
        let owned: Vec<&FieldSet> = owned.chain([&of_loops]).collect();
        let owned = with_fields_above(of_type, &FieldSet::union_of(&owned));
        // Each pruned copy is freed before the next one is made.
        let left_without = |fields: &FieldSet| {
            let left = fields_of(of_type, &remove(of_type, merged, fields));
            with_fields_above(of_type, &left)
        };

        let unowned = all.difference(&left_without(&last).union(&owned));
        let removed = all.difference(&left_without(&unowned)).intersection(&last);
        let mut pruned = remove(of_type, merged, &removed);
        restore_empty_maps(of_type, &mut pruned, self.config.json);
        pruned
    }
}
