//! Objects of custom kinds.

use std::{any::Any, collections::BTreeSet};

use bytes::Bytes;
use prost::Message as _;
use serde::ser::Error as _;
use serde_json::{Map, Value};
use trireme_apimachinery::{
    field_error::FieldErrors,
    fields,
    fields::FieldSet,
    json,
    json::parse_last_wins,
    kind_info::{KindInfo, api_version},
};
use trireme_proto::{
    Normalize as _,
    api::meta::v1::{ObjectMeta, Time},
    json::{DecodeError, decode_value, encode, encode_value},
};
use trireme_schema::Scope;

use super::{CustomKind, body::Body, embedded};
use crate::{
    columns::{NONE, since},
    kind::Scale,
    object::{JsonError, KindOps, Object, check_type, type_meta_of},
};

const STATUS: &str = "status";

/// An object of a custom kind: metadata like those of all objects, and JSON.
///
/// If a webhook converts the objects of the kind, an object has the version in which it is stored until the webhook was asked.
#[derive(Debug, Clone)]
pub struct CustomObject {
    kind: &'static CustomKind,
    metadata: ObjectMeta,
    body: Body,
    /// Numbers of replicas, if the body was dropped.
    excerpt: Option<Box<Scale>>,
    /// Hashes of the labels, if the labels were dropped.
    label_hashes: Box<[u64]>,
    /// Version in which the object is stored, if its definition does not have the version any more. The body is then as it was.
    lost_version: Option<String>,
}

/// Stored form of an object. The metadata comes first, as in the messages of all kinds, so that it can be read alone.
#[derive(Clone, PartialEq, prost::Message)]
struct StoredObject {
    #[prost(message, optional, tag = "1")]
    metadata: Option<ObjectMeta>,
    /// JSON of the other fields.
    #[prost(bytes = "bytes", tag = "2")]
    body: Bytes,
    /// Version in which the object was written.
    #[prost(string, tag = "3")]
    version: String,
    /// Digest of the schema that the body was pruned and completed by.
    #[prost(fixed64, tag = "4")]
    schema: u64,
}

/// Returns the version in which an object was stored; `None` if it is not readable.
pub(super) fn stored_version(bytes: Bytes) -> Option<String> {
    StoredObject::decode(bytes).ok().map(|stored| stored.version)
}

impl CustomObject {
    /// Decodes a stored object. It gets the version of `kind`, unless only a webhook can convert it.
    pub(super) fn from_protobuf(
        kind: &'static CustomKind,
        bytes: Bytes,
    ) -> Result<Box<dyn Object>, prost::DecodeError> {
        let stored = StoredObject::decode(bytes)?;
        let reader = kind.reader_of(&stored.version);
        let kind = reader.unwrap_or(kind);
        let mut body = Body::of_text(stored.body);
        // A bookmark has no body.
        if reader.is_some() && stored.schema != kind.schema_id && !body.text().is_empty() {
            normalize(kind, body.fields_mut());
            body = Body::of_text(body.text().clone());
        }
        Ok(Box::new(Self {
            kind,
            metadata: stored.metadata.unwrap_or_default(),
            body,
            excerpt: None,
            label_hashes: Box::default(),
            lost_version: reader.is_none().then_some(stored.version),
        }))
    }

    /// Decodes JSON text. A duplicate field is an error.
    pub(super) fn from_text(
        kind: &'static CustomKind,
        text: &[u8],
        unknown: &mut dyn FnMut(String),
    ) -> Result<Box<dyn Object>, JsonError> {
        let (json, twice) = parse_last_wins(text).map_err(|error| invalid("", error))?;
        if let Some(path) = twice.first() {
            return Err(invalid(path, "duplicate field"));
        }
        let object = Self::from_json(kind, json, unknown)?;
        if let Some(custom) = object.as_any().downcast_ref::<Self>() {
            json::check(custom.body.text()).map_err(|error| invalid("", format_args!("with its defaults, {error}")))?;
        }
        Ok(object)
    }

    /// Converts JSON. Calls `unknown` with the path of each field that the schema does not have.
    pub(super) fn from_json(
        kind: &'static CustomKind,
        json: Value,
        unknown: &mut dyn FnMut(String),
    ) -> Result<Box<dyn Object>, JsonError> {
        check_type(&kind.info, &type_meta_of(&json))?;
        let Value::Object(mut fields) = json else {
            return Err(invalid("", "expected an object"));
        };
        fields.remove("apiVersion");
        fields.remove("kind");
        let metadata = match fields.remove("metadata") {
            None | Some(Value::Null) => ObjectMeta::default(),
            Some(metadata) => {
                let decoded = decode_value::<ObjectMeta>(&metadata).map_err(in_metadata)?;
                let paths = decoded.unknown_fields.into_iter();
                paths.for_each(|path| unknown(format!("metadata.{path}")));
                decoded.value
            }
        };
        normalize(kind, &mut fields).into_iter().for_each(unknown);
        Ok(Box::new(Self {
            kind,
            metadata,
            body: Body::of_fields(fields),
            excerpt: None,
            label_hashes: Box::default(),
            lost_version: None,
        }))
    }

    /// Drops the body except for the numbers of replicas, drops the annotations, and replaces each label with its `hash`.
    ///
    /// A map costs 640 bytes even for one label, and the annotation of `kubectl apply` is a copy of the whole object.
    pub fn take_excerpt(&mut self, hash: impl Fn(&str, &str) -> u64) {
        self.excerpt = self.scale().map(Box::new);
        self.body = Body::of_fields(Map::new());
        self.metadata.annotations.clear();
        let labels = std::mem::take(&mut self.metadata.labels);
        let hashes = labels.iter().map(|(key, value)| hash(key, value));
        self.label_hashes = self.label_hashes.iter().copied().chain(hashes).collect();
    }

    /// Returns the hashes of the labels that [`take_excerpt`](Self::take_excerpt) has dropped.
    pub fn label_hashes(&self) -> &[u64] {
        &self.label_hashes
    }

    /// Returns the whole object as JSON.
    fn whole(&self) -> Result<Value, serde_json::Error> {
        if let Some(version) = &self.lost_version {
            let KindInfo { plural, group, .. } = self.kind.info;
            return Err(serde_json::Error::custom(format_args!(
                "the object is stored in version {version}, which the definition of {plural}.{group} does not have any more"
            )));
        }
        let mut whole = self.body.peek().into_owned();
        whole.insert("apiVersion".to_owned(), api_version(&self.kind.info).into());
        whole.insert("kind".to_owned(), self.kind.info.kind.into());
        whole.insert("metadata".to_owned(), encode_value(&self.metadata)?);
        Ok(Value::Object(whole))
    }

    /// Like [`whole`](Self::whole), for code that cannot fail. An object that cannot be converted is `null`.
    fn shown(&self) -> Value {
        self.whole().unwrap_or_default()
    }

    fn has_status(&self) -> bool {
        self.kind.info.subresources.contains(&STATUS)
    }

    /// Replaces the status by that among the fields of another object.
    fn set_status(&mut self, of: &Map<String, Value>) {
        let status = of.get(STATUS);
        if status == self.body.fields().get(STATUS) {
            return;
        }
        let fields = self.body.fields_mut();
        match status {
            Some(status) => drop(fields.insert(STATUS.to_owned(), status.clone())),
            None => drop(fields.remove(STATUS)),
        }
    }

    fn check(&self, old: Option<&Self>, scope: Scope, errors: &mut FieldErrors) {
        let new = match self.whole() {
            Ok(new) => new,
            Err(error) => return errors.invalid_unshown(error),
        };
        let old = old.map(Self::shown);
        let compiled = self.kind.compiled();
        // Rules are not evaluated if there are errors before.
        if scope == Scope::Object {
            compiled.schema.validate_embedded(&new, embedded::validate_one, errors);
        }
        compiled.schema.validate(&new, old.as_ref(), scope, errors);
        if let Some(scale) = &compiled.scale {
            scale.validate(&new, scope, errors);
        }
    }
}

impl Object for CustomObject {
    fn ops(&self) -> &'static dyn KindOps {
        self.kind
    }

    fn info(&self) -> &'static KindInfo {
        &self.kind.info
    }

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }

    fn to_protobuf(&self) -> Bytes {
        let version = match &self.lost_version {
            Some(version) => version.as_str(),
            // All versions have the same body. A webhook that the definition gets later must know the version.
            None if self.kind.converter().is_none() => self.kind.storage_version().info.version,
            None => self.kind.info.version,
        };
        let stored = StoredObject {
            metadata: Some(self.metadata.clone()),
            body: self.body.text().clone(),
            version: version.to_owned(),
            schema: if self.lost_version.is_none() {
                self.kind.schema_id
            } else {
                0
            },
        };
        stored.encode_to_vec().into()
    }

    fn to_json(&self) -> Result<Vec<u8>, serde_json::Error> {
        if self.lost_version.is_some() {
            self.whole()?;
        }
        let (api_version, kind) = (api_version(&self.kind.info), self.kind.info.kind);
        let mut text = format!("{{\"apiVersion\":\"{api_version}\",\"kind\":\"{kind}\",\"metadata\":").into_bytes();
        text.extend(encode(&self.metadata)?);
        match self.body.text().strip_prefix(b"{") {
            Some(rest) if rest.len() > 1 => {
                text.push(b',');
                text.extend_from_slice(rest);
            }
            _ => text.push(b'}'),
        }
        Ok(text)
    }

    fn to_json_value(&self) -> Result<Value, serde_json::Error> {
        self.whole()
    }

    fn new_fields(&self) -> Result<FieldSet, serde_json::Error> {
        fields::new_fields(self.kind.field_types(), &self.whole()?)
    }

    fn clone_object(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let age = |time: Time| since(Some(&time), now);
        let cells = self.kind.columns.cells(&self.shown(), age);
        let text = |cell: Value| match cell {
            Value::Null => NONE.to_owned(),
            Value::String(text) => text,
            other => other.to_string(),
        };
        cells.into_iter().map(text).collect()
    }

    fn selectable_field(&self, path: &str) -> Option<String> {
        let value = self.body.selectable(&self.kind.compiled().selectable_fields, path)?;
        Some(match path {
            _ if self.lost_version.is_some() => String::new(),
            "apiVersion" => api_version(&self.kind.info),
            "kind" => self.kind.info.kind.to_owned(),
            _ => value,
        })
    }

    fn scale(&self) -> Option<Scale> {
        if let Some(scale) = &self.excerpt {
            return Some(Scale::clone(scale));
        }
        self.kind.replicas_path()?;
        let values = self.kind.compiled().scale.as_ref()?.read(&self.shown()).ok()?;
        Some(Scale {
            spec_replicas: values.spec_replicas?,
            status_replicas: values.status_replicas,
            selector: values.selector,
        })
    }

    fn set_replicas(&mut self, replicas: i32) {
        let Some(scale) = &self.kind.compiled().scale else {
            return;
        };
        let mut fields = Value::Object(std::mem::take(self.body.fields_mut()));
        // A value in the place of a parent, which the schema did not expect, is reported by validation.
        let _ = scale.set_replicas(&mut fields, replicas);
        if let Value::Object(fields) = fields {
            self.body = Body::of_fields(fields);
        }
    }

    fn graceful_deletion_seconds(&self, _requested: Option<i64>) -> Option<i64> {
        None
    }

    fn set_defaults(&mut self) {
        // Decoding completed the body.
        self.metadata.normalize();
    }

    fn is_equal(&self, other: &dyn Object) -> bool {
        let other = other.as_any().downcast_ref::<Self>();
        other.is_some_and(|other| self.metadata == other.metadata && self.body == other.body)
    }

    fn prepare_create(&mut self) {
        if self.has_status() {
            // Kubernetes drops the status, and adds its default whenever it reads the object.
            let mut defaults = Map::new();
            normalize(self.kind, &mut defaults);
            self.set_status(&defaults);
        }
        self.metadata.generation = 1;
    }

    fn forget_identity(&mut self) {}

    fn inherit(&mut self, _old: &dyn Object) {}

    fn prepare_update(&mut self, old: &dyn Object) {
        let Some(old) = old.as_any().downcast_ref::<Self>() else {
            return;
        };
        if self.has_status() {
            self.set_status(old.body.fields());
        }
        if self.body != old.body {
            self.metadata.generation = old.metadata.generation + 1;
        }
    }

    fn prepare_status_update(&mut self, old: &dyn Object) {
        let Some(old) = old.as_any().downcast_ref::<Self>() else {
            return;
        };
        let sent = self.clone();
        self.body = old.body.clone();
        self.set_status(sent.body.fields());
    }

    fn prepare_part_update(&mut self, _part: &str, _old: &dyn Object) {}

    fn stamp(&mut self, _old: Option<&dyn Object>, _now: Time) {}

    fn validate(&self, _errors: &mut FieldErrors) {
        // The schema is checked with the old object, whose errors it forgives itself.
    }

    fn validate_create(&self, errors: &mut FieldErrors) {
        self.check(None, Scope::Object, errors);
    }

    fn validate_sent(&self, _errors: &mut FieldErrors) {}

    fn validate_update(&self, old: &dyn Object, errors: &mut FieldErrors) {
        self.check(old.as_any().downcast_ref(), Scope::Object, errors);
    }

    fn validate_status_update(&self, old: &dyn Object, errors: &mut FieldErrors) {
        self.check(old.as_any().downcast_ref(), Scope::Status, errors);
    }

    fn validate_part_update(&self, _part: &str, _old: &dyn Object, _errors: &mut FieldErrors) {}

    fn warnings(&self, old: Option<&dyn Object>) -> Vec<String> {
        let known: BTreeSet<&String> = old.iter().flat_map(|old| &old.metadata().finalizers).collect();
        let finalizers = self.metadata.finalizers.iter();
        finalizers
            .filter(|name| !name.contains('/') && !known.contains(*name))
            .map(|name| {
                format!(
                    "metadata.finalizers: {name:?}: prefer a domain-qualified finalizer name including a path (/) to avoid \
                     accidental conflicts with other finalizer writers"
                )
            })
            .collect()
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

/// Removes fields that the schema does not have, and adds defaults. Returns the paths of the removed fields.
fn normalize(kind: &'static CustomKind, fields: &mut Map<String, Value>) -> Vec<String> {
    let mut object = Value::Object(std::mem::take(fields));
    let unknown = kind.schema().normalize(&mut object);
    if let Value::Object(normal) = object {
        *fields = normal;
    }
    unknown
}

fn invalid(path: &str, why: impl std::fmt::Display) -> JsonError {
    JsonError {
        path: path.to_owned(),
        source: serde::de::Error::custom(why),
    }
}

fn in_metadata(error: DecodeError) -> JsonError {
    let path = match error.path.as_str() {
        "" => "metadata".to_owned(),
        path => format!("metadata.{path}"),
    };
    invalid(&path, error.message)
}
