//! Updates field owners after creates, updates and patches.
//!
//! A writer owns the fields that it changes, and all other managers lose them. A writer without a manager, such as a
//! controller, owns nothing, but the other managers still lose the fields that it changes.

use std::collections::BTreeMap;

use serde_json::Value;
use trireme_apimachinery::{
    fields::{FieldTypes, field_set::FieldSet, types::Type},
    limits,
};
use trireme_proto::api::meta::v1::{FieldsV1, ManagedFieldsEntry, ObjectMeta, Time};

use super::{
    compare::Comparison,
    edit,
    managers::{self, Managed, ManagerId, Managers, Operation, encode_entry, stored_fields},
    part::Part,
};

/// Manager name if a client sends none.
pub const UNKNOWN_MANAGER: &str = "unknown";

/// Properties of a request that decide about ownership.
#[derive(Debug, Clone, Copy)]
pub struct Change<'a> {
    /// Ownership types of the object's fields.
    pub types: FieldTypes,
    /// API version of the request, such as `apps/v1`.
    pub api_version: &'a str,
    /// Part of the object that the request changes.
    pub part: Part,
    /// Current time.
    pub now: Time,
}

impl Change<'_> {
    /// Returns the identity of a manager's entry for this request.
    pub(super) fn entry_of(&self, manager: &str, operation: Operation) -> ManagerId {
        let name = if manager.is_empty() { UNKNOWN_MANAGER } else { manager };
        ManagerId {
            name: name.to_owned(),
            operation,
            api_version: match operation {
                Operation::Apply => String::new(),
                Operation::Update => self.api_version.to_owned(),
            },
            subresource: self.part.subresource().to_owned(),
        }
    }

    /// Updates the owners without decoding their fields. Returns `None` if that is not possible, for example because an
    /// entry names fields in another version.
    pub(super) fn edited(
        &self,
        manager: Option<&str>,
        entries: &[ManagedFieldsEntry],
        comparison: &Comparison,
    ) -> Option<Vec<ManagedFieldsEntry>> {
        let set = comparison.set();
        let lost = set.union(&comparison.removed);
        let won = self.part.ownable(set);
        let winner = manager.filter(|_| !won.is_empty());
        let winner = winner.map(|manager| self.entry_of(manager, Operation::Update));
        let mut is_there = winner.is_none();
        let mut edited = Vec::with_capacity(entries.len() + 1);
        for entry in entries {
            if entry.api_version != self.api_version || !managers::is_known(entry) {
                return None;
            }
            let wins = winner.as_ref().is_some_and(|winner| winner.is_of(entry));
            let nothing = FieldSet::default();
            let before = stored_fields(entry);
            let fields = edit::edit(before, &lost, if wins { &won } else { &nothing })?;
            if fields == edit::EMPTY {
                continue;
            }
            let mut entry = entry.clone();
            if fields != before {
                entry.fields_v1 = Some(FieldsV1 { raw: fields.into() });
            }
            if wins {
                entry.time = Some(self.now);
                is_there = true;
            }
            edited.push(entry);
        }
        if let Some(winner) = winner.filter(|_| !is_there) {
            edited.push(encode_entry(&winner, &self.managed(won)));
        }
        let updates = edited
            .iter()
            .filter(|entry| entry.operation == Operation::Update.as_str());
        if updates.count() > limits::UPDATE_MANAGERS {
            return None;
        }
        managers::sort(&mut edited);
        Some(edited)
    }

    /// Updates the owners by decoding all of them.
    pub(super) fn read_and_changed(
        &self,
        manager: Option<&str>,
        entries: &[ManagedFieldsEntry],
        comparison: Comparison,
        old: &Value,
        new: &Value,
    ) -> Vec<ManagedFieldsEntry> {
        let Ok(mut managers) = Managers::decode(entries) else {
            return Vec::new();
        };
        let won = self.part.ownable(comparison.set());
        managers.lose(&self.in_versions(comparison, &managers, old, new));
        if let Some(manager) = manager
            && !won.is_empty()
        {
            managers.win(self.entry_of(manager, Operation::Update), self.managed(won));
            managers.cap_updates();
        }
        managers.encode()
    }

    /// Compares two versions, limited to what this request can change.
    pub(super) fn compare(&self, old: &Value, new: &Value) -> Comparison {
        let comparison = Comparison::of(Type::root(self.types), old, new);
        comparison.filtered(|set| self.part.reach(set))
    }

    pub(super) fn managed(&self, fields: FieldSet) -> Managed {
        Managed {
            fields,
            api_version: self.api_version.to_owned(),
            time: Some(self.now),
        }
    }
}

/// Returns the owners of a new object: its creator owns `fields`, as [`new_fields`](trireme_apimachinery::fields::new_fields())
/// returns them.
pub fn owners_of_new(change: &Change<'_>, manager: &str, fields: FieldSet) -> Vec<ManagedFieldsEntry> {
    let fields = change.part.ownable(fields);
    if fields.is_empty() {
        return Vec::new();
    }
    vec![encode_entry(
        &change.entry_of(manager, Operation::Update),
        &change.managed(fields),
    )]
}

/// Returns the entries that a request starts from. These are the entries in the new version, unless they are invalid or
/// the request changes only part of the object. The result is empty if the client resets the entries with a single
/// empty one.
pub fn owners_before(part: Part, old: &ObjectMeta, new: &ObjectMeta) -> Vec<ManagedFieldsEntry> {
    let (old, new) = (&old.managed_fields, &new.managed_fields);
    if !part.subresource().is_empty() || new.is_empty() || old == new {
        return old.clone();
    }
    if is_reset(new) {
        return Vec::new();
    }
    match (Managers::decode(old), Managers::decode(new)) {
        // Another program may have written the same entries in another order.
        (Ok(before), Ok(after)) if before == after => old.clone(),
        // Entries are decoded and encoded again, so nothing is stored exactly as a client sent it.
        (_, Ok(after)) => after.encode(),
        (_, Err(_)) => old.clone(),
    }
}

/// True if the client resets the managed fields with one empty entry. Protobuf cannot distinguish an empty list from a
/// missing one.
pub fn is_reset(entries: &[ManagedFieldsEntry]) -> bool {
    matches!(entries, [entry] if *entry == ManagedFieldsEntry::default())
}

/// Returns the owners after a change from `old` to `new`, both JSON without managed fields. If the object has no valid
/// entries, it has none afterwards either.
pub fn owners_of_changed(
    change: &Change<'_>,
    manager: Option<&str>,
    entries: &[ManagedFieldsEntry],
    old: &Value,
    new: &Value,
) -> Vec<ManagedFieldsEntry> {
    if entries.is_empty() {
        return Vec::new();
    }
    let comparison = change.compare(old, new);
    if comparison.is_same() {
        return entries.to_vec();
    }
    change
        .edited(manager, entries, &comparison)
        .unwrap_or_else(|| change.read_and_changed(manager, entries, comparison, old, new))
}

impl Managers {
    /// Removes changed and deleted fields from all managers, in the version of each. Entries in versions that the kind
    /// no longer has are dropped.
    pub(super) fn lose(&mut self, by_version: &BTreeMap<String, Comparison>) {
        let lost = |comparison: &Comparison| comparison.set().union(&comparison.removed);
        let lost: BTreeMap<&str, FieldSet> = by_version
            .iter()
            .map(|(version, comparison)| (version.as_str(), lost(comparison)))
            .collect();
        self.entries.retain(|_, managed| {
            let Some(lost) = lost.get(managed.api_version.as_str()) else {
                return false;
            };
            managed.fields.subtract(lost);
            !managed.fields.is_empty()
        });
    }

    /// Adds fields to a manager.
    pub(super) fn win(&mut self, id: ManagerId, mut won: Managed) {
        if let Some(before) = self.entries.remove(&id) {
            let gained = std::mem::replace(&mut won.fields, before.fields);
            won.fields.add(&gained);
        }
        self.entries.insert(id, won);
    }
}
