//! Kinds with more than one API version.
//!
//! An object is stored, defaulted, validated and reconciled in one version, that of its [`Kind`]. Another version has
//! an `impl Version` in the kind's file and a line in [`KINDS`](crate::KINDS). Requests are converted when they
//! are decoded, and responses when they are encoded. All code between sees the stored version.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use trireme_apimachinery::{field_error::FieldErrors, kind_info::KindInfo};
use trireme_proto::{
    TypedObject,
    json::{TypeMeta, decode, decode_value, encode},
    schema::{self, MessageSchema},
};

use crate::{
    kind::Kind,
    object::{JsonError, KindOps, Object, OpsOf, check_type, type_meta_of, with_metadata},
};

/// Another version of a kind.
pub(crate) trait Version:
    TypedObject + prost::Message + Default + Serialize + DeserializeOwned + 'static
{
    /// Type of the stored version.
    type Stored: Kind;

    /// Constant facts. Columns and selectable fields are those of the stored version.
    const INFO: KindInfo;

    /// Converts from the stored version. Nothing is lost: fields that this version lacks become annotations.
    fn from_stored(stored: &Self::Stored) -> Self;

    /// Converts to the stored version.
    fn into_stored(self) -> Self::Stored;

    /// Validates rules that apply only to new objects sent in this version.
    fn validate_create(_stored: &Self::Stored, _errors: &mut FieldErrors) {}
}

/// Implements [`KindOps`] for a [`Version`].
pub(crate) struct VersionOf<V>(PhantomData<fn() -> V>);

impl<V> VersionOf<V> {
    /// Returns the functions of `V`.
    pub(crate) const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<V: Version> KindOps for VersionOf<V> {
    fn info(&self) -> &'static KindInfo {
        const { &V::INFO }
    }

    fn stored(&self) -> &'static dyn KindOps {
        const { &OpsOf::<V::Stored>::new() }
    }

    fn from_protobuf(&self, bytes: Bytes) -> Result<Box<dyn Object>, prost::DecodeError> {
        V::decode(bytes).map(|object| with_metadata(object.into_stored()))
    }

    fn from_json_value(&self, json: serde_json::Value) -> Result<Box<dyn Object>, serde_json::Error> {
        let decoded = check_type(self.info(), &type_meta_of(&json))
            .and_then(|()| decode_value::<V>(&json).map_err(JsonError::from));
        decoded
            .map(|decoded| with_metadata(decoded.value.into_stored()))
            .map_err(serde::de::Error::custom)
    }

    fn from_json(&self, json: &[u8], unknown: &mut dyn FnMut(String)) -> Result<Box<dyn Object>, JsonError> {
        check_type(self.info(), &TypeMeta::peek(json)?)?;
        let decoded = decode::<V>(json)?;
        decoded.unknown_fields.into_iter().for_each(unknown);
        Ok(with_metadata(decoded.value.into_stored()))
    }

    fn json_of(&self, object: &dyn Object) -> Result<Vec<u8>, serde_json::Error> {
        match object.downcast_ref() {
            Some(stored) => encode(&V::from_stored(stored)),
            None => object.to_json(),
        }
    }

    fn protobuf_of(&self, object: &dyn Object) -> Bytes {
        match object.downcast_ref() {
            Some(stored) => V::from_stored(stored).encode_to_vec().into(),
            None => object.to_protobuf(),
        }
    }

    fn validate_create_in_version(&self, object: &dyn Object, errors: &mut FieldErrors) {
        if let Some(stored) = object.downcast_ref() {
            V::validate_create(stored, errors);
        }
    }

    fn schema(&self) -> Option<&'static MessageSchema> {
        schema::kind(V::INFO.group, V::INFO.version, V::INFO.kind)
    }
}
