//! An object as it is stored, with conversions for responses.

use std::sync::{Arc, OnceLock};

use bytes::{BufMut, Bytes, BytesMut};
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use serde_json::{Map, Value};
use trireme_apimachinery::{
    json,
    kind_info::KindInfo,
    limits::{JSON_VALUES, OBJECT_MESSAGES},
};
use trireme_auth::Permit;
use trireme_base::{limits, status::ApiError};
use trireme_kinds::{
    custom::custom_kind,
    object::{KindOps, Object, ObjectKey},
};
use trireme_kv::{KeyValue, Revision};
use trireme_pki::encryption::{OVERHEAD_BYTES, is_encrypted_kind, key_id_of};
use trireme_proto::{
    api::meta::v1::{ObjectMeta, PartialObjectMetadata},
    json::transcode,
    parts,
};

/// Field number of `metadata` in every kind's message.
const METADATA_TAG: u32 = 1;
/// Maximum size of tag and length of the metadata.
const METADATA_HEAD_BYTES_MAX: usize = 11;
/// Estimated size of JSON for each byte of protobuf.
const JSON_BYTES_A_BYTE: usize = 3;
/// Field number of `resourceVersion` in the metadata's message.
const RESOURCE_VERSION_TAG: u32 = 6;

/// One version of an object. It is decoded only when necessary.
#[derive(Clone)]
pub struct Stored {
    /// Operations of the API version in which the object is shown. The stored version can be another.
    ops: &'static dyn KindOps,
    key: ObjectKey,
    value: Bytes,
    revision: Revision,
    /// Encoding of the object after a webhook's conversion.
    converted: OnceLock<Bytes>,
    object: OnceLock<Arc<dyn Object>>,
}

/// An object that is split in two.
pub(super) struct Named {
    /// The fields that a document names, as JSON with type.
    pub(super) json: Vec<u8>,
    /// The other fields, as protobuf; empty if there are none.
    pub(super) rest: Vec<u8>,
}

impl Stored {
    pub(super) fn new(ops: &'static dyn KindOps, key: ObjectKey, value: Bytes, revision: Revision) -> Self {
        Self {
            ops,
            key,
            value,
            revision,
            converted: OnceLock::new(),
            object: OnceLock::new(),
        }
    }

    /// Creates the value with a decoded object, which must match `value`. Sets the object's revision.
    pub(super) fn with_object(mut object: Box<dyn Object>, value: Bytes, revision: Revision) -> Self {
        object.metadata_mut().resource_version = revision_text(revision);
        let stored = Self::new(object.ops(), object.key(), value, revision);
        let _ = stored.object.set(Arc::from(object));
        stored
    }

    /// Changes the API version in which the object is shown, if `ops` belongs to the same kind.
    pub(super) fn shown_by(self, ops: &'static dyn KindOps) -> Self {
        if !trireme_kinds::is_same_resource(ops.info(), self.ops.info()) {
            return self;
        }
        if ops.info().is_custom() && !std::ptr::eq(ops.info(), self.ops.info()) {
            // Each version of a custom kind decodes the object by its own schema.
            return Self::new(ops, self.key, self.value, self.revision);
        }
        Self { ops, ..self }
    }

    /// Changes the API version to that of a request, if the request is for this kind.
    pub(super) fn shown_to(self, permit: &Permit) -> Self {
        match permit.request_info() {
            Some(info) => self.shown_by(info.ops()),
            None => self,
        }
    }

    /// Wraps an object that is not stored, to show it like a stored one.
    pub fn made_up(object: Box<dyn Object>, ops: &'static dyn KindOps, revision: Revision) -> Self {
        let value = object.to_protobuf();
        Self::with_object(object, value, revision).shown_by(ops)
    }

    /// Returns the object of a kind, in the version of `ops`. Returns `None` if the key is not that of such an object.
    pub fn of_kind(ops: &'static dyn KindOps, kv: &KeyValue) -> Option<Self> {
        let key = trireme_kinds::object_key(ops.info(), std::str::from_utf8(&kv.key).ok()?)?;
        Some(Self::new(ops, key, kv.value.clone(), kv.mod_revision))
    }

    /// Returns the object of a compiled kind. Returns `None` if the key is not that of such an object.
    pub fn of_key_value(kv: &KeyValue) -> Option<Self> {
        let (ops, key) = trireme_kinds::parse_storage_key(std::str::from_utf8(&kv.key).ok()?)?;
        Some(Self::new(ops, key, kv.value.clone(), kv.mod_revision))
    }

    /// Returns the description of the kind.
    #[must_use]
    pub fn kind(&self) -> &'static KindInfo {
        self.ops.info()
    }

    /// Returns the operations of the kind.
    #[must_use]
    pub fn ops(&self) -> &'static dyn KindOps {
        self.ops
    }

    /// Returns namespace and name.
    #[must_use]
    pub fn key(&self) -> &ObjectKey {
        &self.key
    }

    /// Returns the revision of this version. For a deleted object, it is that of the deletion.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the stored size in bytes.
    pub fn size_bytes(&self) -> usize {
        self.value.len()
    }

    pub(super) fn value(&self) -> &Bytes {
        &self.value
    }

    /// Returns the converted or else the stored bytes, or an error if they could not be decrypted.
    fn readable(&self) -> Result<&Bytes, ApiError> {
        match key_id_of(&self.value) {
            None => Ok(self.converted.get().unwrap_or(&self.value)),
            Some(key) => Err(ApiError::internal(format!(
                "{} \"{}\" cannot be decrypted: its value is damaged, or its encryption key {key} is missing",
                self.kind().plural,
                self.key
            ))),
        }
    }

    /// Decodes a copy in the stored API version.
    ///
    /// # Errors
    /// `InternalError` if the stored bytes are invalid or cannot be decrypted.
    pub fn decode(&self) -> Result<Box<dyn Object>, ApiError> {
        if let Some(object) = self.object.get() {
            return Ok(object.clone_object());
        }
        self.decode_part(self.readable()?.clone())
    }

    /// Decodes some of the object's fields.
    ///
    /// # Errors
    /// As [`decode`](Self::decode).
    pub(crate) fn decode_part(&self, part: Bytes) -> Result<Box<dyn Object>, ApiError> {
        let decoded = self.ops.stored().from_protobuf(part);
        let mut object = decoded.map_err(|error| self.undecodable(&error))?;
        object.metadata_mut().resource_version = revision_text(self.revision);
        Ok(object)
    }

    /// Returns the object in the stored API version. It is decoded once.
    ///
    /// # Errors
    /// As [`decode`](Self::decode).
    pub fn object(&self) -> Result<&Arc<dyn Object>, ApiError> {
        if let Some(object) = self.object.get() {
            return Ok(object);
        }
        let object = Arc::from(self.decode()?);
        Ok(self.object.get_or_init(|| object))
    }

    /// Like [`object`](Self::object), but keeps nothing decoded: what waits for a client counts only with its stored size.
    pub fn peek(&self) -> Result<Arc<dyn Object>, ApiError> {
        match self.object.get() {
            Some(object) => Ok(Arc::clone(object)),
            None => self.decode().map(Arc::from),
        }
    }

    /// Decodes only the metadata.
    pub fn metadata(&self) -> Result<ObjectMeta, ApiError> {
        if let Some(object) = self.object.get() {
            return Ok(object.metadata().clone());
        }
        let partial = <PartialObjectMetadata as prost::Message>::decode(self.readable()?.clone());
        let partial = partial.map_err(|error| self.undecodable(&error))?;
        Ok(ObjectMeta {
            resource_version: revision_text(self.revision),
            ..partial.metadata.unwrap_or_default()
        })
    }

    /// Returns the object if it is of another version than the one in which it is shown, because only a webhook converts it.
    ///
    /// # Errors
    /// As [`decode`](Self::decode).
    pub(super) fn in_other_version(&self) -> Result<Option<Box<dyn Object>>, ApiError> {
        let object = self.decode()?;
        if trireme_kinds::is_same(object.info(), self.ops.info()) {
            return Ok(None);
        }
        Ok(Some(object))
    }

    /// Returns true for a custom object that is stored in another version than the storage version.
    pub(super) fn is_outdated(&self) -> bool {
        custom_kind(self.kind()).is_some_and(|kind| kind.is_outdated(self.value.clone()))
    }

    /// Sets the result of a webhook's conversion, if there is none.
    pub(super) fn set_converted(&self, object: &dyn Object) {
        let _ = self.converted.set(object.to_protobuf());
    }

    /// Drops the decoded object, but keeps a conversion.
    pub(super) fn drop_decoded(&mut self) {
        self.object = OnceLock::new();
    }

    /// Returns the same object, which nothing has looked at.
    pub(super) fn undecoded(&self) -> Self {
        Self::new(self.ops, self.key.clone(), self.value.clone(), self.revision)
    }

    /// Returns the object as protobuf. The stored API version needs no decoding.
    ///
    /// # Errors
    /// As [`decode`](Self::decode), and `NotAcceptable` for custom kinds, which have only JSON.
    pub fn to_protobuf(&self) -> Result<Bytes, ApiError> {
        if self.kind().is_custom() {
            return Err(ApiError::not_acceptable(&["application/json"]));
        }
        if self.is_shown_as_stored() {
            Ok(with_revision(self.readable()?, self.revision))
        } else {
            Ok(self.ops.protobuf_of(&*self.peek()?))
        }
    }

    /// Returns the object as JSON.
    ///
    /// # Errors
    /// As [`decode`](Self::decode).
    pub fn to_json(&self) -> Result<Vec<u8>, ApiError> {
        let mut text = Vec::with_capacity(self.value.len() * JSON_BYTES_A_BYTE);
        self.write_json(true, &mut text)?;
        Ok(text)
    }

    /// Splits the object into the fields that a document names, and the others. `None` if that is not possible, because
    /// the object is shown in another API version or the document concerns the whole object.
    pub(super) fn named_by(&self, document: &Map<String, Value>) -> Option<Result<Named, ApiError>> {
        let schema = self.ops.schema().filter(|_| self.is_shown_as_stored())?;
        let value = match self.readable() {
            Ok(value) => with_revision(value, self.revision),
            Err(error) => return Some(Err(error)),
        };
        let pieces = parts::named_by(schema, &value, document)?;
        let mut json = Vec::new();
        let written = transcode(schema, &pieces.named, true, &mut json).map_err(|error| self.undecodable(&error));
        let rest = pieces.rest;
        Some(written.map(|()| Named { json, rest }))
    }

    /// Appends the object as JSON, without its type, as lists contain it.
    ///
    /// # Errors
    /// As [`decode`](Self::decode). `text` then can end with an incomplete object.
    pub fn write_json_in_list(&self, text: &mut Vec<u8>) -> Result<(), ApiError> {
        self.write_json(false, text)
    }

    /// Writes JSON. The stored API version needs no decoding.
    fn write_json(&self, has_type: bool, text: &mut Vec<u8>) -> Result<(), ApiError> {
        let schema = self.ops.schema();
        match schema.filter(|_| self.is_shown_as_stored()) {
            Some(schema) => transcode(schema, &with_revision(self.readable()?, self.revision), has_type, text)
                .map_err(|error| self.undecodable(&error)),
            None => {
                let json = self
                    .ops
                    .json_of(&*self.peek()?)
                    .map_err(|error| self.undecodable(&error))?;
                // As in Kubernetes, custom objects have their type in lists too.
                text.extend(if has_type || self.kind().is_custom() {
                    json
                } else {
                    without_type(self.kind(), json)
                });
                Ok(())
            }
        }
    }

    fn is_shown_as_stored(&self) -> bool {
        trireme_kinds::is_same(self.ops.info(), self.ops.stored().info())
    }

    fn undecodable(&self, error: &dyn std::fmt::Display) -> ApiError {
        let what = format!("the stored {} {} is not readable", self.kind().singular, self.key);
        ApiError::internal(what).context(format_args!("at revision {}: {error}", self.revision))
    }
}

impl std::fmt::Debug for Stored {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} {} @{}", self.kind().kind, self.key, self.revision)
    }
}

/// Returns an empty text for 0, the revision of a dry run's result.
pub(super) fn revision_text(revision: Revision) -> String {
    if revision == 0 {
        String::new()
    } else {
        revision.to_string()
    }
}

fn without_type(info: &KindInfo, json: Vec<u8>) -> Vec<u8> {
    let head = format!(
        "{{\"apiVersion\":\"{}\",\"kind\":\"{}\",",
        trireme_apimachinery::kind_info::api_version(info),
        info.kind
    );
    match json.strip_prefix(head.as_bytes()) {
        Some(rest) => [b"{", rest].concat(),
        None => json,
    }
}

/// Encodes an object for the store, without its revision. Refuses objects above the size limit.
pub(crate) fn encode(object: &mut dyn Object) -> Result<Bytes, ApiError> {
    if object.metadata().deletion_timestamp.is_some() {
        return encode_deleted(object);
    }
    let limit = limits::OBJECT_MAX_BYTES - limits::DELETION_RESERVE_BYTES;
    match encode_within(object, limit) {
        // The fields of an apply must stay, because the next one prunes by them.
        Err(_) if has_only_updaters(object.metadata()) => encode_without_managers(object, limit),
        encoded => encoded,
    }
}

/// Encodes an object that is deleted. It may be larger than others, so that no object is too large to be deleted.
pub(super) fn encode_deleted(object: &mut dyn Object) -> Result<Bytes, ApiError> {
    let limit = limits::OBJECT_MAX_BYTES;
    encode_within(object, limit).or_else(|_| encode_without_managers(object, limit))
}

/// Drops the managed fields of an object that is too large with them, as Kubernetes does.
fn encode_without_managers(object: &mut dyn Object, limit: usize) -> Result<Bytes, ApiError> {
    object.metadata_mut().managed_fields.clear();
    encode_within(object, limit)
}

fn encode_within(object: &mut dyn Object, limit: usize) -> Result<Bytes, ApiError> {
    object.metadata_mut().resource_version.clear();
    let value = object.to_protobuf();
    let info = object.info();
    let limit = if is_encrypted_kind(info) {
        limit - OVERHEAD_BYTES
    } else {
        limit
    };
    if value.len() > limit {
        return Err(ApiError::too_large(format!(
            "{} \"{}\" is too large: {} bytes are more than the limit of {limit}",
            info.plural,
            object.metadata().name,
            value.len()
        )));
    }
    // The server adds managed fields after it has checked the request, and each manager can repeat the whole object.
    if value.len() > OBJECT_MESSAGES && managed_objects(object.metadata()) > OBJECT_MESSAGES {
        return Err(ApiError::too_large(format!(
            "{} \"{}\" is too large: its managedFields have more than {OBJECT_MESSAGES} objects; use fewer field managers",
            info.plural,
            object.metadata().name
        )));
    }
    // Clients must be able to patch it, and to write back what they read (I10).
    if value.len() > JSON_VALUES
        && info.is_custom()
        && !object.metadata().managed_fields.is_empty()
        && let Ok(text) = object.to_json()
        && let Err(error) = json::check(&text)
    {
        return Err(ApiError::too_large(format!(
            "{} \"{}\" is too large: with its managedFields, {error}; write it without server-side apply",
            info.plural,
            object.metadata().name
        )));
    }
    Ok(value)
}

/// Returns true if there are field managers, and none of them has used server-side apply.
fn has_only_updaters(metadata: &ObjectMeta) -> bool {
    let entries = &metadata.managed_fields;
    !entries.is_empty() && entries.iter().all(|entry| entry.operation == "Update")
}

/// Counts the JSON objects with members in all managed fields.
fn managed_objects(metadata: &ObjectMeta) -> usize {
    let sets = metadata
        .managed_fields
        .iter()
        .filter_map(|entry| entry.fields_v1.as_ref());
    sets.map(|fields| json::extent(&fields.raw).objects).sum()
}

/// Adds the revision to an encoded object without decoding it, as another field of the metadata, which is the first
/// field of stored objects. If it is not, appends a second `metadata` field, which protobuf decoders merge with the
/// first.
fn with_revision(value: &Bytes, revision: Revision) -> Bytes {
    if revision == 0 {
        return value.clone();
    }
    let text = revision_text(revision);
    // A revision has at most 19 digits, so its length needs one byte.
    let added = 2 + text.len();
    let (metadata, rest) = split_metadata(value).unwrap_or((&[], value));
    let mut bytes = BytesMut::with_capacity(value.len() + added + METADATA_HEAD_BYTES_MAX);
    encode_key(METADATA_TAG, WireType::LengthDelimited, &mut bytes);
    encode_varint((metadata.len() + added) as u64, &mut bytes);
    bytes.put_slice(metadata);
    encode_key(RESOURCE_VERSION_TAG, WireType::LengthDelimited, &mut bytes);
    encode_varint(text.len() as u64, &mut bytes);
    bytes.put_slice(text.as_bytes());
    bytes.put_slice(rest);
    bytes.freeze()
}

/// Splits an encoded object into its metadata and the rest, if the metadata comes first.
fn split_metadata(value: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = value;
    let (tag, wire_type) = decode_key(&mut rest).ok()?;
    if (tag, wire_type) != (METADATA_TAG, WireType::LengthDelimited) {
        return None;
    }
    let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
    rest.split_at_checked(length)
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use trireme_kinds::testing::mk_pod;
    use trireme_proto::api::core::v1::Pod;

    use super::*;

    #[test]
    fn the_revision_is_filled_in_without_decoding() {
        let mut pod = mk_pod("shop", "web");
        let value = encode(&mut pod).expect("encoded");
        for revision in [1, 12_345, i64::MAX] {
            let stored = Stored::new(
                crate::admission::ops_of("", "pods"),
                ObjectKey::new("shop", "web"),
                value.clone(),
                revision,
            );
            let read = Pod::decode(stored.to_protobuf().expect("stored so")).expect("decoded");
            let mut expected = pod.clone();
            expected.metadata.as_mut().expect("present").resource_version = revision.to_string();
            assert_eq!(read, expected);
            let shown = stored.to_json().expect("stored so");
            assert_eq!(shown, trireme_proto::json::encode(&expected).expect("JSON"));
            assert_eq!(stored.metadata().ok(), expected.metadata);
            assert_eq!(stored.peek().expect("decoded").downcast_ref::<Pod>(), Some(&expected));
            assert!(stored.object.get().is_none());
            let decoded = stored.object().expect("decoded");
            assert_eq!(decoded.downcast_ref::<Pod>(), Some(&expected));
        }
    }

    #[test]
    fn the_revision_is_filled_in_wherever_the_metadata_stands() {
        // A status, then metadata: another order than ours; and no metadata at all.
        let apart = b"\x1a\x02\x0a\x00\x0a\x05\x0a\x03web";
        for (value, name) in [(&apart[..], "web"), (b"", ""), (b"\x0a\x00", "")] {
            let bytes = with_revision(&Bytes::copy_from_slice(value), 7);
            let metadata = Pod::decode(bytes).expect("decoded").metadata.expect("present");
            assert_eq!(
                (metadata.name.as_str(), metadata.resource_version.as_str()),
                (name, "7")
            );
        }
    }

    #[test]
    fn the_fields_of_all_managers_count_together() {
        let fields = format!("{{{}}}", vec![r#""f:a":{"f:b":{}}"#; OBJECT_MESSAGES / 2].join(","));
        let mut pod = mk_pod("shop", "web");
        for (managers, fits) in [(1, true), (2, false)] {
            let entries = &mut pod.metadata.get_or_insert_default().managed_fields;
            entries.resize_with(managers, Default::default);
            entries[managers - 1].fields_v1.get_or_insert_default().raw = fields.clone().into();
            assert_eq!(encode(&mut pod).is_ok(), fits);
        }
    }

    #[test]
    fn the_fields_of_updaters_give_way_to_the_content() {
        let fields = format!(r#"{{"f:{}":{{}}}}"#, "x".repeat(limits::OBJECT_MAX_BYTES));
        for (operation, fits) in [("Update", true), ("Apply", false)] {
            let mut pod = mk_pod("shop", "web");
            let entries = &mut pod.metadata.get_or_insert_default().managed_fields;
            entries.resize_with(1, Default::default);
            entries[0].operation = operation.into();
            entries[0].fields_v1.get_or_insert_default().raw = fields.clone().into();
            assert_eq!(encode(&mut pod).is_ok(), fits, "{operation}");
            encode_deleted(&mut pod).expect("a deletion needs no managers");
        }
    }

    #[test]
    fn objects_have_a_size_limit() {
        let mut pod = mk_pod("shop", "web");
        let mut encoded = |length: usize| {
            let annotations = &mut pod.metadata.as_mut().expect("present").annotations;
            annotations.insert("note".into(), "x".repeat(length));
            encode(&mut pod)
        };
        let near = limits::OBJECT_MAX_BYTES - 10_000;
        let beside = encoded(near).expect("small enough").len() - near;
        let limit = limits::OBJECT_MAX_BYTES - limits::DELETION_RESERVE_BYTES;
        let most = limit - beside;
        assert_eq!(encoded(most).expect("at the limit").len(), limit);
        let error = encoded(most + 1).expect_err("refused");
        assert_eq!(error.reason(), trireme_base::status::Reason::RequestEntityTooLarge);

        let meta = pod.metadata.as_mut().expect("present");
        meta.deletion_timestamp.get_or_insert_default().seconds = 1;
        encode(&mut pod).expect("a deletion has room");
        pod.metadata.as_mut().expect("present").generate_name = "x".repeat(limits::DELETION_RESERVE_BYTES);
        encode(&mut pod).expect_err("but not without limit");
    }
}
