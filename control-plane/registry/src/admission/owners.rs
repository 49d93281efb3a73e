//! Maintains `managedFields`: which field manager owns which fields of an object.
//!
//! A writer with a field manager owns the fields that it sets. A writer without one owns no fields, so that objects of
//! the controllers stay small, but it takes changed fields away from their owners. An object without `managedFields`
//! gets them with the first server-side apply.

use serde_json::Value;
use trireme_admission::{
    apply,
    apply::{Change, Part},
};
use trireme_apimachinery::{fields::FieldTypes, kind_info::KindInfo};
use trireme_auth::Subresource;
use trireme_base::status::ApiError;
use trireme_kinds::object::{KindOps, Object};
use trireme_proto::{
    api::{
        core::v1::Service,
        meta::v1::{ManagedFieldsEntry, Time},
    },
    json::transcode,
    parts::{self, Difference},
    schema::MessageSchema,
};
use trireme_world::owns_ingress;

/// Knowledge about the field owners of an object that will be stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owners {
    /// Derived from the difference to the old version.
    ToBeFound,
    /// Set by a server-side apply.
    Settled,
}

/// Returns the part of an object that a subresource changes.
pub(crate) fn part_of(info: &KindInfo, subresource: Subresource) -> Part {
    match subresource {
        Subresource::None => Part::Object {
            status_apart: info.subresources.contains(&Subresource::Status.as_str()),
        },
        Subresource::Status => Part::Status,
        other => Part::Other(other.as_str()),
    }
}

/// Makes the creator the owner of all fields of a new object.
///
/// # Errors
/// `BadRequest` if the object has no JSON form, such as a time out of range.
pub(crate) fn own_new(manager: Option<&str>, object: &mut dyn Object, now: Time) -> Result<(), ApiError> {
    // Owners that a client sends with a create do not count.
    object.metadata_mut().managed_fields.clear();
    let Some(manager) = manager else { return Ok(()) };
    let fields = object
        .new_fields()
        .map_err(|error| ApiError::bad_request(format!("the object has no JSON: {error}")))?;
    let info = object.info();
    let api_version = trireme_apimachinery::kind_info::api_version(info);
    let change = Change {
        types: FieldTypes::Whole,
        api_version: &api_version,
        part: part_of(info, Subresource::None),
        now,
    };
    object.metadata_mut().managed_fields = apply::owners_of_new(&change, manager, fields);
    Ok(())
}

/// Makes the manager of a change the owner of the changed fields. Without a manager, these fields lose their owners.
/// `managedFields` of the new version are ignored.
pub(crate) fn own_changed(
    manager: Option<&str>,
    old: &dyn Object,
    object: &mut dyn Object,
    subresource: Subresource,
    now: Time,
) {
    own_part(manager, old, object, part_of(old.info(), subresource), now);
}

/// Does the same for a change by the registry itself, in any part of the object.
pub(crate) fn own_by_registry(old: &dyn Object, object: &mut dyn Object, now: Time) {
    let whole = Part::Object { status_apart: false };
    own_part(None, old, object, whole, now);
}

fn own_part(manager: Option<&str>, old: &dyn Object, object: &mut dyn Object, part: Part, now: Time) {
    let info = old.info();
    let mut entries = apply::owners_before(part, old.metadata(), object.metadata());
    if old.as_any().is::<Service>() {
        // The owner of the addresses decides which checks a load balancer passes. Only a write to the status may make one.
        let stored = old.metadata().managed_fields.iter().filter(|entry| owns_ingress(entry));
        entries
            .retain(|entry| !owns_ingress(entry) || stored.clone().any(|stored| stored.fields_v1 == entry.fields_v1));
    }
    object.metadata_mut().managed_fields.clear();
    if entries.is_empty() {
        return;
    }
    if manager.is_none() && part == Part::Status && !entries.iter().any(is_of_status) {
        // Pod status updates are the most frequent writes, and these fields have no owners.
        object.metadata_mut().managed_fields = entries;
        return;
    }
    let api_version = trireme_apimachinery::kind_info::api_version(info);
    let change = Change {
        types: old.ops().field_types(),
        api_version: &api_version,
        part,
        now,
    };
    // Owners in another version of the kind need both objects converted to that version.
    let one_version = entries.iter().all(|entry| entry.api_version == api_version);
    let versions = one_version.then(|| differing(&change, old, object)).flatten();
    let versions = versions.or_else(|| Some((without_owners(old.ops(), old)?, without_owners(old.ops(), object)?)));
    let owners = match versions {
        Some((before, after)) => apply::owners_of_changed(&change, manager, &entries, &before, &after),
        // The comparison failed. Old owners are better than none.
        None => entries,
    };
    object.metadata_mut().managed_fields = owners;
}

/// Returns the JSON of the fields that differ, without `managedFields`; `None` if the protobuf bytes do not show it.
/// `object` must have no `managedFields`.
fn differing(change: &Change<'_>, old: &dyn Object, object: &mut dyn Object) -> Option<(Value, Value)> {
    let schema = change.types.message()?;
    let owners = old.metadata().managed_fields.clone();
    object.metadata_mut().managed_fields = owners;
    let new = object.to_protobuf();
    object.metadata_mut().managed_fields.clear();
    let Difference { old, new } = parts::difference(schema, &old.to_protobuf(), &new)?;
    Some((json_of(schema, &old)?, json_of(schema, &new)?))
}

fn json_of(schema: &'static MessageSchema, protobuf: &[u8]) -> Option<Value> {
    let mut text = Vec::new();
    transcode(schema, protobuf, true, &mut text).ok()?;
    serde_json::from_slice(&text).ok()
}

fn is_of_status(entry: &ManagedFieldsEntry) -> bool {
    entry.subresource == Subresource::Status.as_str()
}

/// Returns an object's JSON in one version of its kind, without `managedFields`.
pub(crate) fn without_owners(ops: &dyn KindOps, object: &dyn Object) -> Option<Value> {
    let mut json = if trireme_kinds::is_same(ops.info(), object.info()) {
        object.to_json_value().ok()?
    } else {
        serde_json::from_slice(&ops.json_of(object).ok()?).ok()?
    };
    if let Some(meta) = json.get_mut("metadata").and_then(Value::as_object_mut) {
        meta.remove("managedFields");
    }
    Some(json)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod() -> Value {
        json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"}, "annotations": {"note": "x"}},
            "spec": {
                "containers": [{"name": "main", "image": "web:1", "env": [{"name": "A", "value": "1"}]}],
                "securityContext": {"runAsUser": 7},
                "tolerations": [{"operator": "Exists"}],
            },
        })
    }

    fn object(json: &Value) -> Box<dyn Object> {
        let ops = trireme_kinds::by_api_version("v1", "Pod").expect("served");
        ops.from_json_value(json.clone()).expect("a pod")
    }

    #[test]
    fn only_a_write_to_the_status_owns_the_addresses_of_a_load_balancer() {
        let service = |ip: &str| {
            let json = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"},
                "spec": {"type": "LoadBalancer"}, "status": {"loadBalancer": {"ingress": [{"ip": ip}]}}});
            let ops = trireme_kinds::by_api_version("v1", "Service").expect("served");
            ops.from_json_value(json).expect("a service")
        };
        let is_foreign = |service: &dyn Object| service.metadata().managed_fields.iter().any(owns_ingress);
        let now = Time::default();
        let mut old = service("10.0.0.1");
        own_new(Some("tenant"), &mut *old, now).expect("JSON");
        let mut written = service("10.0.0.2");
        own_changed(Some("metallb"), &*old, &mut *written, Subresource::Status, now);
        assert!(!is_foreign(&*old) && is_foreign(&*written));
        for (before, expected) in [(&old, false), (&written, true)] {
            let mut sent = before.clone_object();
            let owners = &mut sent.metadata_mut().managed_fields;
            owners.clone_from(&written.metadata().managed_fields);
            own_changed(Some("tenant"), &**before, &mut *sent, Subresource::None, now);
            assert_eq!(is_foreign(&*sent), expected);
        }
    }

    /// Differences are found in the bytes, and the owners are those that a comparison of everything gives.
    #[test]
    fn owners_follow_from_what_differs() {
        let mut old = object(&pod());
        own_new(Some("creator"), &mut *old, Time::default()).expect("JSON");
        let set = |path: &'static str, value: Value| {
            let mut changed = pod();
            *changed.pointer_mut(path).expect("a value") = value;
            changed
        };
        let mut owners_seen = Vec::new();
        for changed in [
            pod(),
            set("/metadata/annotations", json!({"note": "y"})),
            set("/metadata/annotations", json!({})),
            set("/metadata/labels/app", json!("shop")),
            set("/spec/containers/0/image", json!("web:2")),
            set("/spec/containers/0/env", json!([{"name": "B"}])),
            set("/spec/securityContext", json!(null)),
            set("/spec/securityContext", json!({"fsGroup": 7})),
            set("/spec/tolerations", json!([])),
            set("/spec", json!({"containers": [], "hostname": "web"})),
            set("/spec", json!(null)),
        ] {
            let mut new = object(&changed);
            let change = Change {
                types: old.ops().field_types(),
                api_version: "v1",
                part: Part::Object { status_apart: true },
                now: Time::default(),
            };
            let (before, after) = differing(&change, &*old, &mut *new).expect("told from the bytes");
            let whole = |object: &dyn Object| without_owners(old.ops(), object).expect("JSON");
            let entries = &old.metadata().managed_fields;
            let owners = |before: &Value, after: &Value| {
                apply::owners_of_changed(&change, Some("editor"), entries, before, after)
            };
            let found = owners(&before, &after);
            assert_eq!(found, owners(&whole(&*old), &whole(&*new)), "{changed}");
            assert!(new.metadata().managed_fields.is_empty());
            owners_seen.push(format!("{found:?}"));
        }
        owners_seen.sort();
        owners_seen.dedup();
        assert!(owners_seen.len() > 8, "they differ: {}", owners_seen.len());
    }
}
