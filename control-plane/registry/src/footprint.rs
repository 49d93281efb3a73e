//! Estimates the memory that the objects of each namespace take on a server. No I/O, no clock.
//!
//! The stored size alone says little: a subject of a RoleBinding has 25 bytes in the store, and ten times as many in memory.
//! So the estimate also counts messages, values and maps. Old versions do not count, because their caches have fixed sizes.

use std::collections::BTreeMap;

use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::object::KindOps;
use trireme_kv::{Event, EventKind, KeyValue};
use trireme_proto::{
    schema::{self, MessageSchema},
    structure::{structure_bytes, take_field},
};

/// Memory for the keys and index entries of an object, in bytes.
const OBJECT_BYTES: usize = 1 << 10;

/// Name under which all events count. Nodes and loops write them, so they must not count against a tenant. No namespace can have it.
pub(crate) const EVENTS: &str = "(events)";

/// Estimated memory of the stored objects by namespace, in bytes. Cluster-scoped objects have the empty namespace.
#[derive(Debug, Default)]
pub(crate) struct Footprints {
    by_namespace: BTreeMap<String, usize>,
    pub(super) total_bytes: usize,
}

impl Footprints {
    /// Returns the footprint of a namespace.
    pub(super) fn of(&self, namespace: &str) -> usize {
        self.by_namespace.get(namespace).copied().unwrap_or_default()
    }

    /// Returns the namespace with the largest footprint.
    pub(super) fn largest(&self) -> Option<(String, usize)> {
        let (namespace, bytes) = self.by_namespace.iter().max_by_key(|(_, bytes)| **bytes)?;
        Some((namespace.clone(), *bytes))
    }

    /// Counts a stored object.
    pub(super) fn add(&mut self, object: &KeyValue) {
        self.replace(&object.key, None, Some(object));
    }

    /// Counts a change of a stored object. Returns the footprint of its old version.
    pub(super) fn note(&mut self, event: &Event) -> usize {
        let new = matches!(event.kind, EventKind::Put).then_some(&event.kv);
        self.replace(&event.kv.key, event.prev_kv.as_ref(), new)
    }

    /// Uses only key and values, so that an object subtracts what it has added, even if its definition changes meanwhile.
    fn replace(&mut self, key: &[u8], old: Option<&KeyValue>, new: Option<&KeyValue>) -> usize {
        let Ok(key) = std::str::from_utf8(key) else { return 0 };
        let Some(namespace) = namespace_in(key) else { return 0 };
        let ops = trireme_kinds::parse_storage_key(key).map(|(ops, _)| ops);
        let namespace = ops.map_or(namespace, |ops| counted_in(ops.info(), namespace));
        let schema = schema_of(ops);
        let [old, new] = [old, new].map(|version| version.map_or(0, |kv| estimate(schema, &kv.value)));
        match (self.of(namespace) + new).saturating_sub(old) {
            0 => self.by_namespace.remove(namespace),
            bytes => self.by_namespace.insert(namespace.to_owned(), bytes),
        };
        self.total_bytes = (self.total_bytes + new).saturating_sub(old);
        old
    }
}

/// Returns the estimated memory of one stored object, in bytes.
pub fn footprint(ops: &'static dyn KindOps, value: &[u8]) -> usize {
    estimate(schema_of(Some(ops)), value)
}

/// Returns the part of an object's footprint that its status takes, in bytes.
pub(super) fn status_footprint(ops: &'static dyn KindOps, mut value: &[u8]) -> usize {
    let Some(field) = schema_of(Some(ops)).and_then(|schema| schema.field("status")) else {
        return 0;
    };
    let status = std::iter::from_fn(|| take_field(&mut value)).find(|(number, _)| *number == field.number);
    status.zip(field.message()).map_or(0, |((_, content), schema)| {
        content.len() + structure_bytes(schema, content)
    })
}

/// Returns the name of the footprint in which an object of a namespace counts.
pub(super) fn counted_in<'a>(info: &KindInfo, namespace: &'a str) -> &'a str {
    if is_event(info) { EVENTS } else { namespace }
}

pub(super) fn is_event(info: &KindInfo) -> bool {
    matches!((info.group, info.plural), ("" | "events.k8s.io", "events"))
}

/// Returns the namespace in a storage key, which has group, plural, perhaps a namespace, and name.
fn namespace_in(key: &str) -> Option<&str> {
    let rest = key
        .strip_prefix(trireme_kinds::REGISTRY_PREFIX)?
        .splitn(3, '/')
        .nth(2)?;
    Some(rest.split_once('/').map_or("", |(namespace, _)| namespace))
}

/// Returns the message type of a kind's stored objects. Of a custom object, a server keeps only the metadata decoded.
fn schema_of(ops: Option<&'static dyn KindOps>) -> Option<&'static MessageSchema> {
    ops.and_then(|ops| ops.stored().schema())
        .or_else(|| schema::message("kubernetes.meta.v1.PartialObjectMetadata"))
}

fn estimate(schema: Option<&MessageSchema>, value: &[u8]) -> usize {
    OBJECT_BYTES + value.len() + schema.map_or(0, |schema| structure_bytes(schema, value))
}

#[cfg(test)]
mod tests {
    use trireme_kinds::{object::Object, testing::mk_meta};
    use trireme_proto::api::{
        core::v1::ConfigMap,
        rbac::v1::{RoleBinding, Subject},
    };

    use super::*;

    fn stored(key: &str, object: &dyn Object) -> KeyValue {
        KeyValue {
            key: format!("{}{key}", trireme_kinds::REGISTRY_PREFIX).into(),
            value: object.to_protobuf(),
            create_revision: 1,
            mod_revision: 1,
            version: 1,
            lease: 0,
        }
    }

    fn with_labels(count: usize) -> ConfigMap {
        let mut meta = mk_meta("shop", "a");
        meta.labels = (0..count).map(|n| (n.to_string(), String::new())).collect();
        ConfigMap {
            metadata: Some(meta),
            ..ConfigMap::default()
        }
    }

    #[test]
    fn small_parts_count_with_their_decoded_size() {
        let binding = RoleBinding {
            subjects: vec![Subject::default(); 1_000],
            ..RoleBinding::default()
        };
        assert!(footprint(Object::ops(&binding), &binding.to_protobuf()) > 1_000 * size_of::<Subject>());

        let mut footprints = Footprints::default();
        footprints.add(&stored("example.com/widgets/shop/a", &with_labels(1_000)));
        assert!(
            footprints.of("shop") > 1_000 * trireme_proto::structure::MAP_ENTRY_BYTES,
            "a custom object"
        );
    }

    #[test]
    fn a_footprint_follows_creates_updates_and_deletes() {
        let mut footprints = Footprints::default();
        for (key, namespace) in [("example.com/widgets/shop/a", "shop"), ("example.com/globals/a", "")] {
            let (small, large) = (stored(key, &with_labels(0)), stored(key, &with_labels(9)));
            footprints.add(&small);
            let before = footprints.of(namespace);
            assert_eq!(footprints.largest(), Some((namespace.to_owned(), before)));
            let mut note = |kind, old: &KeyValue, new: &KeyValue| {
                footprints.note(&Event {
                    kind,
                    kv: new.clone(),
                    prev_kv: Some(old.clone()),
                });
                footprints.of(namespace)
            };
            assert_eq!(note(EventKind::Put, &small, &small), before);
            assert!(note(EventKind::Put, &small, &large) > before);
            assert_eq!(note(EventKind::Delete, &large, &large), 0);
            assert_eq!(footprints.largest(), None);
        }
    }
}
