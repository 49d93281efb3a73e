//! Reads and writes the managed fields in an object's metadata.
//!
//! A manager that applies has one entry, in any version. A manager that updates has one entry for each version. Each
//! subresource has separate entries.

use std::collections::BTreeMap;

use trireme_apimachinery::{
    fields::{field_set::FieldSet, fields_v1, fields_v1::InvalidFields},
    limits,
};
use trireme_proto::api::meta::v1::{FieldsV1, ManagedFieldsEntry, Time};

/// The only encoding of field sets.
pub(super) const FIELDS_TYPE: &str = "FieldsV1";
/// Entry for the merged oldest updates, if there are too many.
const ANCIENT: &str = "ancient-changes";

/// Operation of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Apply: the manager states all fields that it wants, and gives up those that it leaves out.
    Apply,
    /// Create, update or patch: the manager owns the fields that it changed.
    Update,
}

/// Identity of an entry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ManagerId {
    /// Name of the manager.
    pub name: String,
    /// Operation of the manager.
    pub operation: Operation,
    /// API version of updates; empty for applies.
    pub api_version: String,
    /// Subresource; empty for the object itself.
    pub subresource: String,
}

/// Content of an entry.
#[derive(Debug, Clone, PartialEq)]
pub struct Managed {
    /// Owned fields.
    pub fields: FieldSet,
    /// API version in which the fields are named.
    pub api_version: String,
    /// Time of the last change.
    pub time: Option<Time>,
}

/// All entries of an object.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Managers {
    /// Entries by identity. None has an empty set.
    pub entries: BTreeMap<ManagerId, Managed>,
}

/// Reason why an entry cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum InvalidEntry {
    /// The operation is neither `Apply` nor `Update`.
    #[error("operation must be `Apply` or `Update`")]
    Operation,
    /// The API version is missing.
    #[error("apiVersion must not be empty")]
    NoVersion,
    /// The field set has an unknown encoding.
    #[error("invalid fieldsType {0:?} in a managed fields entry")]
    FieldsType(String),
    /// The field set is invalid.
    #[error("error decoding set")]
    Fields(#[source] InvalidFields),
}

impl Operation {
    /// Returns the name of the operation in the metadata.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Apply => "Apply",
            Self::Update => "Update",
        }
    }
}

impl ManagerId {
    /// True if the entry has this identity.
    pub(super) fn is_of(&self, entry: &ManagedFieldsEntry) -> bool {
        let api_version = match self.operation {
            Operation::Apply => "",
            Operation::Update => &entry.api_version,
        };
        self.name == entry.manager
            && self.operation.as_str() == entry.operation
            && self.api_version == api_version
            && self.subresource == entry.subresource
    }
}

impl Managers {
    /// Decodes the entries of an object.
    ///
    /// # Errors
    /// Returns the first invalid entry.
    pub fn decode(entries: &[ManagedFieldsEntry]) -> Result<Self, InvalidEntry> {
        entries
            .iter()
            .map(decode_entry)
            .collect::<Result<_, _>>()
            .map(|entries| Self { entries })
    }

    /// Encodes the entries: applies first, then by time and name.
    pub fn encode(&self) -> Vec<ManagedFieldsEntry> {
        let mut entries: Vec<_> = self
            .entries
            .iter()
            .filter(|(_, managed)| !managed.fields.is_empty())
            .map(|(id, managed)| encode_entry(id, managed))
            .collect();
        sort(&mut entries);
        entries
    }

    /// Merges the oldest updates until at most [`limits::UPDATE_MANAGERS`] are left.
    pub(super) fn cap_updates(&mut self) {
        let mut updates: Vec<(i64, ManagerId)> = self
            .entries
            .iter()
            .filter(|(id, _)| id.operation == Operation::Update)
            .map(|(id, managed)| (managed.time.map_or(0, |time| time.seconds), id.clone()))
            .collect();
        let mut count = updates.len();
        updates.sort();
        let mut first_of_version: BTreeMap<String, ManagerId> = BTreeMap::new();
        let mut gained: BTreeMap<ManagerId, Vec<FieldSet>> = BTreeMap::new();
        for (_, id) in updates {
            if count <= limits::UPDATE_MANAGERS {
                break;
            }
            let Some(first) = first_of_version.get(&id.api_version) else {
                first_of_version.insert(id.api_version.clone(), id);
                continue;
            };
            let bucket = ManagerId {
                name: ANCIENT.to_owned(),
                operation: Operation::Update,
                api_version: id.api_version.clone(),
                subresource: String::new(),
            };
            if id == bucket {
                continue;
            }
            if !self.entries.contains_key(&bucket)
                && let Some(managed) = self.entries.remove(first)
            {
                self.entries.insert(bucket.clone(), managed);
            }
            if let (Some(merged), Some(ancient)) = (self.entries.remove(&id), self.entries.get_mut(&bucket)) {
                // It is the more recent of the two.
                ancient.time = merged.time;
                gained.entry(bucket).or_default().push(merged.fields);
                count -= 1;
            }
        }
        for (bucket, sets) in gained {
            if let Some(ancient) = self.entries.get_mut(&bucket) {
                let sets: Vec<&FieldSet> = sets.iter().collect();
                ancient.fields.add(&FieldSet::union_of(&sets));
            }
        }
    }
}

/// Sorts entries as in the metadata.
pub(super) fn sort(entries: &mut [ManagedFieldsEntry]) {
    let seconds = |entry: &ManagedFieldsEntry| entry.time.map_or(0, |time| time.seconds);
    entries.sort_by(|one, two| {
        (
            &one.operation,
            seconds(one),
            &one.manager,
            &one.api_version,
            &one.subresource,
        )
            .cmp(&(
                &two.operation,
                seconds(two),
                &two.manager,
                &two.api_version,
                &two.subresource,
            ))
    });
}

/// True if the entry's operation and encoding are known. This holds for all stored entries.
pub(super) fn is_known(entry: &ManagedFieldsEntry) -> bool {
    operation_of(entry).is_ok() && entry.fields_type == FIELDS_TYPE
}

fn operation_of(entry: &ManagedFieldsEntry) -> Result<Operation, InvalidEntry> {
    [Operation::Apply, Operation::Update]
        .into_iter()
        .find(|operation| operation.as_str() == entry.operation)
        .ok_or(InvalidEntry::Operation)
}

/// Returns the encoded field set of an entry.
pub(super) fn stored_fields(entry: &ManagedFieldsEntry) -> &[u8] {
    let fields = entry.fields_v1.as_ref();
    fields.map_or(&[], |fields| &fields.raw)
}

fn decode_entry(entry: &ManagedFieldsEntry) -> Result<(ManagerId, Managed), InvalidEntry> {
    let operation = operation_of(entry)?;
    if entry.api_version.is_empty() {
        return Err(InvalidEntry::NoVersion);
    }
    if entry.fields_type != FIELDS_TYPE {
        return Err(InvalidEntry::FieldsType(entry.fields_type.clone()));
    }
    let fields = fields_v1::from_json(stored_fields(entry)).map_err(InvalidEntry::Fields)?;
    let id = ManagerId {
        name: entry.manager.clone(),
        operation,
        api_version: match operation {
            Operation::Apply => String::new(),
            Operation::Update => entry.api_version.clone(),
        },
        subresource: entry.subresource.clone(),
    };
    let managed = Managed {
        fields,
        api_version: entry.api_version.clone(),
        time: entry.time,
    };
    Ok((id, managed))
}

pub(super) fn encode_entry(id: &ManagerId, managed: &Managed) -> ManagedFieldsEntry {
    ManagedFieldsEntry {
        manager: id.name.clone(),
        operation: id.operation.as_str().to_owned(),
        api_version: managed.api_version.clone(),
        time: managed.time,
        fields_type: FIELDS_TYPE.to_owned(),
        fields_v1: Some(FieldsV1 {
            raw: fields_v1::to_json(&managed.fields).into(),
        }),
        subresource: id.subresource.clone(),
    }
}

/// True if the entries differ only in their times.
pub fn same_but_times(one: &[ManagedFieldsEntry], two: &[ManagedFieldsEntry]) -> bool {
    fn sorted(entries: &[ManagedFieldsEntry]) -> Vec<([&String; 5], Option<&[u8]>)> {
        let mut keys = Vec::with_capacity(entries.len());
        for entry in entries {
            let names = [
                &entry.manager,
                &entry.operation,
                &entry.api_version,
                &entry.subresource,
                &entry.fields_type,
            ];
            keys.push((names, entry.fields_v1.is_some().then(|| stored_fields(entry))));
        }
        keys.sort_unstable();
        keys
    }
    // The order depends on the times, so it is not compared.
    one.len() == two.len() && sorted(one) == sorted(two)
}
