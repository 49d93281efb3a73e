//! Type-erased objects, for code that handles all kinds alike.
//!
//! [`Object`] is an object, and [`KindOps`] has the functions of its kind. Both have one implementation for every
//! [`Kind`].

use std::{any::Any, fmt, marker::PhantomData};

use bytes::Bytes;
use trireme_apimachinery::{
    field_error::FieldErrors,
    fields,
    fields::{FieldSet, FieldTypes},
    kind_info::{KindInfo, api_version},
};
use trireme_proto::{
    api::meta::v1::{ObjectMeta, Time},
    json::{DecodeError, TypeMeta, decode, decode_value, encode, encode_value},
    schema::{self, MessageSchema},
};

use crate::kind::{Kind, Scale};

/// An object of any kind.
pub trait Object: Any + fmt::Debug + Send + Sync {
    /// Returns the functions of its kind.
    fn ops(&self) -> &'static dyn KindOps;
    /// Returns the constant facts of its kind.
    fn info(&self) -> &'static KindInfo;
    /// Returns its metadata. Decoding makes sure that there is some.
    fn metadata(&self) -> &ObjectMeta;
    /// Returns its metadata, to change them.
    fn metadata_mut(&mut self) -> &mut ObjectMeta;
    /// Encodes to Kubernetes protobuf.
    fn to_protobuf(&self) -> Bytes;
    /// Encodes to Kubernetes JSON, with `apiVersion` and `kind`.
    fn to_json(&self) -> Result<Vec<u8>, serde_json::Error>;
    /// Converts to a JSON value.
    fn to_json_value(&self) -> Result<serde_json::Value, serde_json::Error>;
    /// Returns the fields that its creator owns. See [`new_fields`](trireme_apimachinery::fields::new_fields()).
    fn new_fields(&self) -> Result<FieldSet, serde_json::Error>;
    /// Returns a copy. `Clone` itself cannot be part of a trait object.
    fn clone_object(&self) -> Box<dyn Object>;
    /// Calls [`Kind::cells`].
    fn cells(&self, now: Time) -> Vec<String>;
    /// Calls [`Kind::selectable_field`].
    fn selectable_field(&self, path: &str) -> Option<String>;
    /// Calls [`Kind::scale`].
    fn scale(&self) -> Option<Scale>;
    /// Calls [`Kind::set_replicas`].
    fn set_replicas(&mut self, replicas: i32);
    /// Calls [`Kind::graceful_deletion_seconds`].
    fn graceful_deletion_seconds(&self, requested: Option<i64>) -> Option<i64>;
    /// Brings the object into its [normal form](trireme_proto::Normalize), then calls [`Kind::set_defaults`]. Two
    /// objects with the same meaning for Kubernetes are equal afterwards.
    fn set_defaults(&mut self);
    /// True if both objects are equal and of the same kind.
    fn is_equal(&self, other: &dyn Object) -> bool;
    /// Calls [`Kind::prepare_create`].
    fn prepare_create(&mut self);
    /// Calls [`Kind::forget_identity`].
    fn forget_identity(&mut self);
    /// Calls [`Kind::inherit`]. `old` must be of the same kind.
    fn inherit(&mut self, old: &dyn Object);
    /// Calls [`Kind::prepare_update`]. `old` must be of the same kind.
    fn prepare_update(&mut self, old: &dyn Object);
    /// Calls [`Kind::prepare_status_update`]. `old` must be of the same kind.
    fn prepare_status_update(&mut self, old: &dyn Object);
    /// Calls [`Kind::prepare_part_update`]. `old` must be of the same kind.
    fn prepare_part_update(&mut self, part: &str, old: &dyn Object);
    /// Calls [`Kind::stamp`]. `old` must be of the same kind.
    fn stamp(&mut self, old: Option<&dyn Object>, now: Time);
    /// Calls [`Kind::validate`].
    fn validate(&self, errors: &mut FieldErrors);
    /// Calls [`Kind::validate_create`].
    fn validate_create(&self, errors: &mut FieldErrors);
    /// Calls [`Kind::validate_sent`].
    fn validate_sent(&self, errors: &mut FieldErrors);
    /// Calls [`Kind::validate_update`]. `old` must be of the same kind.
    fn validate_update(&self, old: &dyn Object, errors: &mut FieldErrors);
    /// Calls [`Kind::validate_status_update`]. `old` must be of the same kind.
    fn validate_status_update(&self, old: &dyn Object, errors: &mut FieldErrors);
    /// Calls [`Kind::validate_part_update`]. `old` must be of the same kind.
    fn validate_part_update(&self, part: &str, old: &dyn Object, errors: &mut FieldErrors);
    /// Calls [`Kind::warnings`]. `old` must be of the same kind.
    fn warnings(&self, old: Option<&dyn Object>) -> Vec<String>;
    /// For downcasts.
    fn as_any(&self) -> &dyn Any;
    /// For downcasts.
    fn as_any_mut(&mut self) -> &mut dyn Any;
}

/// Functions of a kind that need no object.
#[expect(
    clippy::wrong_self_convention,
    reason = "they make objects of the kind that `self` stands for"
)]
pub trait KindOps: Send + Sync {
    /// Returns the constant facts.
    fn info(&self) -> &'static KindInfo;
    /// Returns the functions of the stored version, which is this one unless this is a further
    /// version. All objects passed to or returned by these functions are of the stored version.
    fn stored(&self) -> &'static dyn KindOps;
    /// Decodes Kubernetes protobuf.
    fn from_protobuf(&self, bytes: Bytes) -> Result<Box<dyn Object>, prost::DecodeError>;
    /// Decodes a Kubernetes JSON value. Unknown fields are ignored.
    fn from_json_value(&self, json: serde_json::Value) -> Result<Box<dyn Object>, serde_json::Error>;
    /// Decodes Kubernetes JSON text and calls `unknown` with the path of each unknown field.
    fn from_json(&self, json: &[u8], unknown: &mut dyn FnMut(String)) -> Result<Box<dyn Object>, JsonError>;
    /// Encodes an object to Kubernetes JSON in this version. `object` must be of the stored version.
    fn json_of(&self, object: &dyn Object) -> Result<Vec<u8>, serde_json::Error> {
        object.to_json()
    }
    /// Encodes an object to Kubernetes protobuf in this version. `object` must be of the stored version.
    fn protobuf_of(&self, object: &dyn Object) -> Bytes {
        object.to_protobuf()
    }
    /// Validates rules for new objects that were sent in this version. `object` must be of the stored version.
    fn validate_create_in_version(&self, _object: &dyn Object, _errors: &mut FieldErrors) {}
    /// Returns the message type of the objects; `None` for custom kinds.
    fn schema(&self) -> Option<&'static MessageSchema>;
    /// Returns the ownership types of the objects' fields.
    fn field_types(&self) -> FieldTypes {
        self.schema().into()
    }
}

/// The JSON is not an object of the kind.
#[derive(Debug, thiserror::Error)]
#[error("{path}{}{source}", if .path.is_empty() { "" } else { ": " })]
pub struct JsonError {
    /// JSON path of the field at fault; empty for the whole object.
    pub path: String,
    /// Cause.
    #[source]
    pub source: serde_json::Error,
}

/// Implements [`KindOps`] for a [`Kind`].
pub struct OpsOf<K>(PhantomData<fn() -> K>);

impl<K> OpsOf<K> {
    /// Returns the functions of `K`.
    #[expect(clippy::new_without_default, reason = "used in statics only")]
    pub const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<K: Kind> Object for K {
    fn ops(&self) -> &'static dyn KindOps {
        const { &OpsOf::<K>::new() }
    }

    fn info(&self) -> &'static KindInfo {
        const { &K::INFO }
    }

    fn metadata(&self) -> &ObjectMeta {
        crate::kind::metadata_of(self)
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        self.metadata_or_default()
    }

    fn to_protobuf(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    fn to_json(&self) -> Result<Vec<u8>, serde_json::Error> {
        encode(self)
    }

    fn to_json_value(&self) -> Result<serde_json::Value, serde_json::Error> {
        encode_value(self)
    }

    fn new_fields(&self) -> Result<FieldSet, serde_json::Error> {
        fields::new_fields(self.ops().schema(), self)
    }

    fn clone_object(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn cells(&self, now: Time) -> Vec<String> {
        Kind::cells(self, now)
    }

    fn selectable_field(&self, path: &str) -> Option<String> {
        Kind::selectable_field(self, path)
    }

    fn scale(&self) -> Option<Scale> {
        Kind::scale(self)
    }

    fn set_replicas(&mut self, replicas: i32) {
        Kind::set_replicas(self, replicas);
    }

    fn graceful_deletion_seconds(&self, requested: Option<i64>) -> Option<i64> {
        Kind::graceful_deletion_seconds(self, requested)
    }

    fn set_defaults(&mut self) {
        self.normalize();
        self.metadata_or_default();
        Kind::set_defaults(self);
    }

    fn is_equal(&self, other: &dyn Object) -> bool {
        other.downcast_ref::<K>() == Some(self)
    }

    fn prepare_create(&mut self) {
        Kind::prepare_create(self);
    }

    fn forget_identity(&mut self) {
        Kind::forget_identity(self);
    }

    fn inherit(&mut self, old: &dyn Object) {
        Kind::inherit(self, same_kind(old));
    }

    fn prepare_update(&mut self, old: &dyn Object) {
        Kind::prepare_update(self, same_kind(old));
    }

    fn prepare_status_update(&mut self, old: &dyn Object) {
        Kind::prepare_status_update(self, same_kind(old));
    }

    fn prepare_part_update(&mut self, part: &str, old: &dyn Object) {
        Kind::prepare_part_update(self, part, same_kind(old));
    }

    fn stamp(&mut self, old: Option<&dyn Object>, now: Time) {
        Kind::stamp(self, old.map(same_kind), now);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        Kind::validate(self, errors);
    }

    fn validate_create(&self, errors: &mut FieldErrors) {
        Kind::validate_create(self, errors);
    }

    fn validate_sent(&self, errors: &mut FieldErrors) {
        Kind::validate_sent(self, errors);
    }

    fn validate_update(&self, old: &dyn Object, errors: &mut FieldErrors) {
        Kind::validate_update(self, same_kind(old), errors);
    }

    fn validate_status_update(&self, old: &dyn Object, errors: &mut FieldErrors) {
        Kind::validate_status_update(self, same_kind(old), errors);
    }

    fn validate_part_update(&self, part: &str, old: &dyn Object, errors: &mut FieldErrors) {
        Kind::validate_part_update(self, part, same_kind(old), errors);
    }

    fn warnings(&self, old: Option<&dyn Object>) -> Vec<String> {
        Kind::warnings(self, old.map(same_kind))
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

impl<K: Kind> KindOps for OpsOf<K> {
    fn info(&self) -> &'static KindInfo {
        const { &K::INFO }
    }

    fn stored(&self) -> &'static dyn KindOps {
        const { &Self::new() }
    }

    fn from_protobuf(&self, bytes: Bytes) -> Result<Box<dyn Object>, prost::DecodeError> {
        K::decode(bytes).map(with_metadata)
    }

    fn from_json_value(&self, json: serde_json::Value) -> Result<Box<dyn Object>, serde_json::Error> {
        let decoded =
            check_type(&K::INFO, &type_meta_of(&json)).and_then(|()| decode_value::<K>(&json).map_err(JsonError::from));
        decoded
            .map(|decoded| with_metadata(decoded.value))
            .map_err(serde::de::Error::custom)
    }

    fn from_json(&self, json: &[u8], unknown: &mut dyn FnMut(String)) -> Result<Box<dyn Object>, JsonError> {
        check_type(&K::INFO, &TypeMeta::peek(json)?)?;
        let decoded = decode::<K>(json)?;
        decoded.unknown_fields.into_iter().for_each(unknown);
        Ok(with_metadata(decoded.value))
    }

    fn schema(&self) -> Option<&'static MessageSchema> {
        schema::kind(K::INFO.group, K::INFO.version, K::INFO.kind)
    }
}

impl From<DecodeError> for JsonError {
    fn from(error: DecodeError) -> Self {
        Self {
            path: error.path,
            source: serde::de::Error::custom(error.message),
        }
    }
}

/// Adds empty metadata if there is none. All other code relies on it.
pub(crate) fn with_metadata<K: Kind>(mut object: K) -> Box<dyn Object> {
    object.metadata_or_default();
    Box::new(object)
}

/// Reads `apiVersion` and `kind` of a JSON object.
pub(crate) fn type_meta_of(json: &serde_json::Value) -> TypeMeta {
    let name = |field: &str| {
        let text = json.get(field).and_then(serde_json::Value::as_str);
        text.unwrap_or_default().to_owned()
    };
    TypeMeta {
        api_version: name("apiVersion"),
        kind: name("kind"),
    }
}

/// Checks `apiVersion` and `kind`, if they are set.
pub(crate) fn check_type(info: &KindInfo, named: &TypeMeta) -> Result<(), JsonError> {
    let api_version = api_version(info);
    for (path, given, expected) in [
        ("apiVersion", &named.api_version, api_version.as_str()),
        ("kind", &named.kind, info.kind),
    ] {
        if !given.is_empty() && given != expected {
            let source = serde::de::Error::custom(format_args!("is {given:?}, expected {expected:?}"));
            return Err(JsonError {
                path: path.into(),
                source,
            });
        }
    }
    Ok(())
}

/// Downcasts the older version of an object. Both versions have the same storage key, so they are of the same kind.
fn same_kind<K: Kind>(old: &dyn Object) -> &K {
    old.downcast_ref().expect("two versions of one object are of one kind")
}

impl dyn Object {
    /// Downcasts to a `K`.
    pub fn downcast_ref<K: Kind>(&self) -> Option<&K> {
        self.as_any().downcast_ref()
    }

    /// Downcasts to a `K`.
    pub fn downcast_mut<K: Kind>(&mut self) -> Option<&mut K> {
        self.as_any_mut().downcast_mut()
    }

    /// Returns the object's namespace and name.
    pub fn key(&self) -> ObjectKey {
        let meta = self.metadata();
        ObjectKey {
            namespace: meta.namespace.clone(),
            name: meta.name.clone(),
        }
    }
}

/// Namespace and name of an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ObjectKey {
    /// Namespace; empty for cluster-scoped kinds.
    pub namespace: String,
    /// Name.
    pub name: String,
}

impl ObjectKey {
    /// Makes a key.
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
        }
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() {
            formatter.write_str(&self.name)
        } else {
            write!(formatter, "{}/{}", self.namespace, self.name)
        }
    }
}
