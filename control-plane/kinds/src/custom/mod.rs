//! Kinds that users define by CustomResourceDefinitions.
//!
//! Code holds kinds by `&'static` references. Therefore each distinct definition becomes static once, and stays in memory
//! until the process ends. A server serves the kinds in its [`Catalogue`](super::Catalogue).

mod body;
pub(crate) mod embedded;
mod object;
pub(super) mod version_order;

use std::{
    collections::HashMap,
    fmt,
    sync::{LazyLock, OnceLock, PoisonError, RwLock},
};

use bytes::Bytes;
use prost::Message as _;
use serde_json::Value;
use sha2::{Digest, Sha256};
use trireme_apimachinery::{
    field_error::FieldErrors,
    fields::FieldTypes,
    kind_info::{CellType, ColumnDefinition, KindInfo, NameRule},
};
use trireme_proto::{
    api::apiextensions::v1::{
        CustomResourceDefinition, CustomResourceDefinitionNames, CustomResourceDefinitionSpec,
        CustomResourceDefinitionVersion, WebhookConversion,
    },
    schema::MessageSchema,
};
use trireme_schema::{Columns, ScalePaths, Schema, SelectableFields};

pub use self::object::CustomObject;
use self::version_order::rank;
use super::custom_resource_definition::{
    NAMESPACED, WEBHOOK_CONVERSION, names_of,
    schemas::{has_status, json_of, list_of, schema_of},
    spec_of,
};
use crate::object::{JsonError, KindOps, Object};

/// One version of a custom kind.
pub struct CustomKind {
    info: KindInfo,
    version: CustomResourceDefinitionVersion,
    /// Digest of the schema. A stored object with the same one needs no pruning and no defaults.
    schema_id: u64,
    columns: Columns,
    /// Warning for clients, if the version is deprecated.
    deprecation: Option<&'static str>,
    /// Parts that are compiled when the first object is decoded.
    compiled: OnceLock<Compiled>,
    /// All versions, and the index of this one. Set as soon as they are static.
    family: OnceLock<(&'static CustomVersions, usize)>,
}

/// All versions of a custom kind, as one definition has them.
#[derive(Debug)]
pub struct CustomVersions {
    /// Versions, the preferred one first.
    versions: Vec<CustomKind>,
    /// Kind of lists.
    list_kind: &'static str,
    /// Webhook that converts objects between versions. Without one, only their `apiVersion` differs.
    converter: Option<WebhookConversion>,
}

#[derive(Debug)]
struct Compiled {
    schema: Schema,
    scale: Option<ScalePaths>,
    selectable_fields: SelectableFields,
}

/// All static definitions.
#[derive(Default)]
struct Interned {
    by_digest: HashMap<[u8; 32], &'static CustomVersions>,
    /// Kinds by the address of their info.
    by_info: HashMap<usize, &'static CustomKind>,
}

static INTERNED: LazyLock<RwLock<Interned>> = LazyLock::new(RwLock::default);

/// Returns the versions of a definition that no server has accepted yet, under the names that it asks for.
pub fn requested(definition: &CustomResourceDefinition) -> &'static CustomVersions {
    let spec = spec_of(definition);
    intern(spec, names_of(spec))
}

/// Returns the versions of a definition, served under the given names.
pub fn intern(spec: &CustomResourceDefinitionSpec, names: &CustomResourceDefinitionNames) -> &'static CustomVersions {
    let mut digest = Sha256::new();
    digest.update(names.encode_length_delimited_to_vec());
    digest.update(spec.encode_to_vec());
    let digest: [u8; 32] = digest.finalize().into();
    let mut interned = INTERNED.write().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = interned.by_digest.get(&digest) {
        return known;
    }
    let versions: &'static CustomVersions = Box::leak(Box::new(CustomVersions::new(spec, names)));
    for (place, kind) in versions.versions.iter().enumerate() {
        let _ = kind.family.set((versions, place));
        interned.by_info.insert(address(&kind.info), kind);
    }
    interned.by_digest.insert(digest, versions);
    versions
}

/// Returns the custom kind that a description belongs to; `None` for a compiled kind.
pub fn custom_kind(info: &KindInfo) -> Option<&'static CustomKind> {
    if !info.is_custom() {
        return None;
    }
    let interned = INTERNED.read().unwrap_or_else(PoisonError::into_inner);
    interned.by_info.get(&address(info)).copied()
}

fn address(info: &KindInfo) -> usize {
    std::ptr::from_ref(info).addr()
}

impl CustomVersions {
    fn new(spec: &CustomResourceDefinitionSpec, names: &CustomResourceDefinitionNames) -> Self {
        let mut versions: Vec<_> = spec.versions.iter().collect();
        versions.sort_by(|one, other| rank(&other.name).cmp(&rank(&one.name)));
        let conversion = spec.conversion.as_ref();
        let conversion = conversion.filter(|conversion| conversion.strategy == WEBHOOK_CONVERSION);
        Self {
            versions: versions
                .into_iter()
                .map(|version| CustomKind::new(spec, names, version))
                .collect(),
            list_kind: leak(&names.list_kind),
            converter: conversion.map(|conversion| conversion.webhook.clone().unwrap_or_default()),
        }
    }

    /// Returns the served versions, the preferred one first.
    pub fn served(&'static self) -> impl Iterator<Item = &'static CustomKind> {
        self.versions.iter().filter(|kind| kind.version.served)
    }

    /// Returns the version in which controllers see objects: the stored one.
    pub fn stored(&'static self) -> &'static CustomKind {
        let stored = self.versions.iter().find(|kind| kind.version.storage);
        stored.unwrap_or(&self.versions[0])
    }
}

impl CustomKind {
    fn new(
        spec: &CustomResourceDefinitionSpec,
        names: &CustomResourceDefinitionNames,
        version: &CustomResourceDefinitionVersion,
    ) -> Self {
        // Definitions were validated when they were stored.
        let columns = Columns::compile(
            &list_of(&version.additional_printer_columns),
            &mut FieldErrors::default(),
        );
        let scale = version.subresources.as_ref().and_then(|parts| parts.scale.as_ref());
        let mut subresources = Vec::new();
        subresources.extend(has_status(version).then_some("status"));
        subresources.extend(scale.map(|_| "scale"));
        let selectable = version.selectable_fields.iter();
        let selectable: Vec<String> = selectable
            .map(|field| field.json_path.trim_start_matches('.').to_owned())
            .collect();
        let info = KindInfo {
            group: leak(&spec.group),
            version: leak(&version.name),
            kind: leak(&names.kind),
            plural: leak(&names.plural),
            singular: leak(&names.singular),
            short_names: leak_all(&names.short_names),
            categories: leak_all(&names.categories),
            namespaced: spec.scope == NAMESPACED,
            subresources: subresources.leak(),
            columns: columns_of(&columns),
            selectable_fields: leak_all(&selectable),
            name_rule: NameRule::CustomObject,
        };
        let schema = schema_of(version)
            .map(prost::Message::encode_to_vec)
            .unwrap_or_default();
        let digest = Sha256::digest(schema);
        Self {
            info,
            version: version.clone(),
            schema_id: digest.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte)),
            columns,
            deprecation: deprecation(spec, names, version).map(|warning| leak(&warning)),
            compiled: OnceLock::new(),
            family: OnceLock::new(),
        }
    }

    /// Returns the kind by a reference that is valid for ever.
    fn this(&self) -> &'static Self {
        let (family, place) = self.family();
        &family.versions[place]
    }

    fn family(&self) -> (&'static CustomVersions, usize) {
        *self.family.get().expect("it is set before anybody gets the kind")
    }

    /// Returns the same kind in another version.
    pub fn in_version(&self, version: &str) -> Option<&'static Self> {
        let mut versions = self.family().0.versions.iter();
        versions.find(|kind| kind.version.name == version)
    }

    /// Returns the version in which clients' writes are stored.
    pub fn storage_version(&self) -> &'static Self {
        self.family().0.stored()
    }

    /// Returns true if a stored object is not in the storage version.
    pub fn is_outdated(&self, stored: Bytes) -> bool {
        let version = object::stored_version(stored);
        version.is_some_and(|version| version != self.storage_version().info.version)
    }

    /// Returns the storage version if it has another schema, and no webhook converts between them. This version can then lack
    /// fields of stored objects.
    pub fn differing_storage_version(&self) -> Option<&'static Self> {
        let storage = self.storage_version();
        (self.converter().is_none() && storage.schema_id != self.schema_id).then_some(storage)
    }

    /// Returns the webhook that converts objects between versions; `None` if only their `apiVersion` differs.
    pub fn converter(&self) -> Option<&'static WebhookConversion> {
        self.family().0.converter.as_ref()
    }

    /// Returns the version in which an object can be read that was stored in `version`: this one, unless only a webhook can
    /// convert the object. `None` if the definition does not have the version any more.
    fn reader_of(&self, version: &str) -> Option<&'static Self> {
        // Bookmarks have no version.
        if version.is_empty() || self.converter().is_none() {
            return Some(self.this());
        }
        self.in_version(version)
    }

    /// Returns the other served versions of the kind.
    pub fn other_versions(&self) -> impl Iterator<Item = &'static Self> {
        let served = self.family().0.served();
        served.filter(|kind| !std::ptr::eq(&kind.info, &self.info))
    }

    /// Returns the kind of lists.
    pub fn list_kind(&self) -> &'static str {
        self.family().0.list_kind
    }

    /// Returns the warning for clients, if the version is deprecated.
    pub fn deprecation(&self) -> Option<&'static str> {
        self.deprecation
    }

    /// Returns the schema of the objects.
    pub fn schema(&self) -> &Schema {
        &self.compiled().schema
    }

    /// Returns the schema as the definition has it.
    pub fn schema_json(&self) -> Option<Value> {
        schema_of(&self.version).map(json_of)
    }

    /// Returns the error for an object without a number of desired replicas, if objects can be scaled.
    pub fn no_replicas(&self) -> Option<String> {
        self.compiled().scale.as_ref().map(ScalePaths::no_replicas)
    }

    /// Returns the path of the desired replicas, such as `.spec.replicas`, if objects can be scaled.
    pub fn replicas_path(&'static self) -> Option<&'static str> {
        let scale = self.version.subresources.as_ref()?.scale.as_ref()?;
        Some(&scale.spec_replicas_path)
    }

    fn compiled(&self) -> &Compiled {
        self.compiled.get_or_init(|| {
            let schema = schema_of(&self.version).map_or_else(Schema::any, |schema| Schema::load(&json_of(schema)));
            let scale = self
                .version
                .subresources
                .as_ref()
                .and_then(|parts| parts.scale.as_ref());
            let mut ignored = FieldErrors::default();
            let selectable_fields = list_of(&self.version.selectable_fields);
            Compiled {
                scale: scale.and_then(|scale| ScalePaths::compile(&json_of(scale), &mut ignored)),
                selectable_fields: SelectableFields::compile(&selectable_fields, &schema, &mut ignored),
                schema,
            }
        })
    }
}

impl KindOps for CustomKind {
    fn info(&self) -> &'static KindInfo {
        &self.this().info
    }

    fn stored(&self) -> &'static dyn KindOps {
        // Each version reads and writes stored objects itself.
        self.this()
    }

    fn from_protobuf(&self, bytes: Bytes) -> Result<Box<dyn Object>, prost::DecodeError> {
        CustomObject::from_protobuf(self.this(), bytes)
    }

    fn from_json_value(&self, json: Value) -> Result<Box<dyn Object>, serde_json::Error> {
        CustomObject::from_json(self.this(), json, &mut |_| {}).map_err(serde::de::Error::custom)
    }

    fn from_json(&self, json: &[u8], unknown: &mut dyn FnMut(String)) -> Result<Box<dyn Object>, JsonError> {
        CustomObject::from_text(self.this(), json, unknown)
    }

    fn json_of(&self, object: &dyn Object) -> Result<Vec<u8>, serde_json::Error> {
        if std::ptr::eq(object.info(), &self.info) {
            return object.to_json();
        }
        let converted = self.from_protobuf(object.to_protobuf());
        let converted = converted.map_err(serde::ser::Error::custom)?;
        if !std::ptr::eq(converted.info(), &self.info) {
            let why = format!(
                "only the webhook of {}.{} converts objects",
                self.info.plural, self.info.group
            );
            return Err(serde::ser::Error::custom(why));
        }
        converted.to_json()
    }

    fn schema(&self) -> Option<&'static MessageSchema> {
        None
    }

    fn field_types(&self) -> FieldTypes {
        let kind = self.this();
        FieldTypes::Custom(kind.schema().root(), &kind.info)
    }
}

impl fmt::Debug for CustomKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{}/{} {}",
            self.info.group, self.info.version, self.info.kind
        )
    }
}

fn columns_of(columns: &Columns) -> &'static [ColumnDefinition] {
    let definition = |column: &trireme_schema::Column| ColumnDefinition {
        name: leak(&column.name),
        priority: column.priority,
        description: leak(&column.description),
        cell_type: CellType::Declared {
            type_name: leak(&column.cell_type),
            format: leak(&column.format),
        },
    };
    let definitions: Vec<ColumnDefinition> = columns.definitions().iter().map(definition).collect();
    definitions.leak()
}

/// Returns the warning of a deprecated version. Without one of its own, it names the best version that is not deprecated.
fn deprecation(
    spec: &CustomResourceDefinitionSpec,
    names: &CustomResourceDefinitionNames,
    version: &CustomResourceDefinitionVersion,
) -> Option<String> {
    if !version.deprecated {
        return None;
    }
    if let Some(warning) = &version.deprecation_warning {
        return Some(warning.clone());
    }
    let (group, kind) = (&spec.group, &names.kind);
    let warning = format!("{group}/{} {kind} is deprecated", version.name);
    let better = spec
        .versions
        .iter()
        .filter(|other| other.served && !other.deprecated && rank(&other.name) > rank(&version.name));
    Some(
        match better.max_by(|one, other| rank(&one.name).cmp(&rank(&other.name))) {
            Some(best) => format!("{warning}; use {group}/{} {kind}", best.name),
            None => warning,
        },
    )
}

fn leak(text: &str) -> &'static str {
    text.to_owned().leak()
}

fn leak_all(texts: &[String]) -> &'static [&'static str] {
    let texts: Vec<&'static str> = texts.iter().map(|text| leak(text)).collect();
    texts.leak()
}

#[cfg(test)]
mod tests;
