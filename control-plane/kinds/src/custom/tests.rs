//! Tests of custom kinds and their objects.

use serde_json::{Value, json};
use trireme_apimachinery::{field_error::FieldErrors, fields::to_json};

use super::*;
use crate::{
    custom_resource_definition::{accepted_names, spec_of},
    object::Object,
    testing::{at, custom_definition},
};

fn kind(changes: &Value) -> &'static CustomKind {
    let definition = custom_definition("widgets.example.com", "Widget", changes);
    intern(spec_of(&definition), accepted_names(&definition)).stored()
}

#[expect(clippy::needless_pass_by_value, reason = "callers write JSON in place")]
fn widget(fields: Value) -> Value {
    let mut widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "one"}});
    json_patch::merge(&mut widget, &fields);
    widget
}

fn decoded(kind: &CustomKind, json: &Value) -> Box<dyn Object> {
    let text = json.to_string();
    kind.from_json(text.as_bytes(), &mut |path| panic!("unknown field {path}"))
        .expect("an object")
}

fn shown(object: &dyn Object) -> Value {
    let text = object.to_json().expect("has JSON");
    let json: Value = serde_json::from_slice(&text).expect("is JSON");
    assert_eq!(json, object.to_json_value().expect("has JSON"));
    json
}

#[test]
fn an_object_goes_through_the_store() {
    let kind = kind(&json!({}));
    let object = decoded(kind, &widget(json!({"spec": {"color": "red"}})));
    let expected = widget(json!({"spec": {"color": "red", "size": 1}}));
    assert_eq!(shown(&*object), expected);
    let again = kind.from_protobuf(object.to_protobuf()).expect("was stored");
    assert_eq!(shown(&*again), expected);
    assert!(again.is_equal(&*object));
    let empty = decoded(kind, &widget(json!({})));
    assert_eq!(shown(&*empty), widget(json!({})));
}

#[test]
fn unknown_and_duplicate_fields_are_found() {
    let kind = kind(&json!({}));
    let json = widget(json!({"spec": {"colour": "red"}, "metadata": {"lables": {}}, "data": 1}));
    let mut unknown = Vec::new();
    let object = kind
        .from_json(json.to_string().as_bytes(), &mut |path| unknown.push(path))
        .expect("an object");
    assert_eq!(unknown, ["metadata.lables", "data", "spec.colour"]);
    assert_eq!(shown(&*object), widget(json!({"spec": {"size": 1}})));
    for (text, expected) in [
        (r#"{"spec":{"size":1,"size":2}}"#, "spec.size: duplicate field"),
        (r#"{"kind":"Pod"}"#, "kind: is \"Pod\", expected \"Widget\""),
        (r#"{"metadata":{"labels":{"a":1}}}"#, "metadata.labels.a: invalid type"),
        ("[]", "expected an object"),
    ] {
        let error = kind
            .from_json(text.as_bytes(), &mut |_| {})
            .expect_err("refused")
            .to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

/// Objects that an older schema stored are read by the rules of the newer one.
#[test]
fn stored_objects_follow_the_schema() {
    let old = kind(&json!({}));
    let stored = decoded(old, &widget(json!({"spec": {"color": "red"}}))).to_protobuf();
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {
        "size": {"type": "integer"}, "shape": {"type": "string", "default": "round"},
    }}}});
    let versions = json!([{"name": "v2", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]);
    let new = kind(&json!({"spec": {"versions": versions}}));
    let read = new.from_protobuf(stored).expect("was stored");
    let mut expected = widget(json!({"spec": {"size": 1, "shape": "round"}}));
    expected["apiVersion"] = json!("example.com/v2");
    assert_eq!(shown(&*read), expected);
}

#[test]
fn the_status_belongs_to_its_subresource() {
    let kind = kind(&json!({}));
    let mut old = decoded(kind, &widget(json!({"spec": {"size": 1}, "status": {"size": 1}})));
    old.prepare_create();
    assert_eq!(shown(&*old)["status"], json!(null));
    assert_eq!(old.metadata().generation, 1);

    let mut reported = decoded(kind, &widget(json!({"spec": {"size": 9}, "status": {"size": 1}})));
    reported.metadata_mut().generation = 1;
    reported.prepare_status_update(&*old);
    assert_eq!(shown(&*reported)["spec"], json!({"size": 1}));
    assert_eq!(shown(&*reported)["status"], json!({"size": 1}));
    assert_eq!(reported.metadata().generation, 1);

    let mut updated = decoded(kind, &widget(json!({"spec": {"size": 2}, "status": {"size": 7}})));
    updated.prepare_update(&*reported);
    assert_eq!(shown(&*updated)["status"], json!({"size": 1}));
    assert_eq!(updated.metadata().generation, 2);
}

#[test]
fn a_new_object_has_the_default_status() {
    let schema = json!({"type": "object", "properties": {"status": {
        "type": "object", "default": {"observedGeneration": -1}, "properties": {"observedGeneration": {"type": "integer"}},
    }}});
    let version = json!({
        "name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": {"openAPIV3Schema": schema},
    });
    let kind = kind(&json!({"spec": {"versions": [version]}}));
    for sent in [json!({}), json!({"status": {"observedGeneration": 1}})] {
        let mut object = decoded(kind, &widget(sent));
        object.prepare_create();
        let read = kind.from_protobuf(object.to_protobuf()).expect("was stored");
        assert_eq!(shown(&*read)["status"], json!({"observedGeneration": -1}));
    }
}

#[test]
fn values_are_validated_and_what_was_invalid_may_stay() {
    let kind = kind(&json!({}));
    let invalid = decoded(kind, &widget(json!({"spec": {"size": -1}})));
    let mut errors = FieldErrors::default();
    invalid.validate_create(&mut errors);
    let errors = errors.into_errors();
    assert_eq!(errors[0].field, "spec.size", "{errors:?}");
    let changed = decoded(kind, &widget(json!({"spec": {"size": -1, "color": "red"}})));
    let mut errors = FieldErrors::default();
    changed.validate_update(&*invalid, &mut errors);
    assert!(errors.is_empty(), "{errors:?}");
}

#[test]
fn columns_and_scale_follow_their_paths() {
    let columns = json!([
        {"name": "Size", "type": "integer", "jsonPath": ".spec.size"},
        {"name": "Color", "type": "string", "jsonPath": ".spec.color", "priority": 1},
    ]);
    let scale = json!({"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size"});
    let mut definition = custom_definition("widgets.example.com", "Widget", &json!({}));
    let version = &mut definition.spec.as_mut().expect("a spec").versions[0];
    version.additional_printer_columns = serde_json::from_value(columns).expect("columns");
    version.subresources = serde_json::from_value(json!({"scale": scale})).expect("subresources");
    let kind = intern(spec_of(&definition), accepted_names(&definition)).stored();
    assert_eq!(kind.info.columns[1].priority, 1);
    assert_eq!(kind.info.subresources, ["scale"]);
    let mut object = decoded(kind, &widget(json!({"spec": {"size": 3}})));
    assert_eq!(object.cells(at(0)), ["3", "<none>"]);
    assert_eq!(object.scale().expect("scalable").spec_replicas, 3);
    object.set_replicas(5);
    assert_eq!(shown(&*object)["spec"]["size"], json!(5));
}

#[test]
fn the_creator_owns_the_fields_by_the_schema() {
    let kind = kind(&json!({}));
    let object = decoded(
        kind,
        &widget(json!({"spec": {"color": "red"}, "metadata": {"labels": {"a": "b"}}})),
    );
    let fields = object.new_fields().expect("has JSON");
    let text = String::from_utf8(to_json(&fields)).expect("is text");
    let expected =
        r#"{"f:metadata":{"f:labels":{".":{},"f:a":{}},"f:name":{}},"f:spec":{".":{},"f:color":{},"f:size":{}}}"#;
    assert_eq!(text, expected);
}

#[test]
fn a_deprecated_version_names_a_better_one() {
    let version = |name: &str, deprecated: bool| {
        let schema = json!({"openAPIV3Schema": {"type": "object"}});
        json!({"name": name, "served": true, "storage": name == "v1", "deprecated": deprecated, "schema": schema})
    };
    let versions = json!([
        version("v1", false),
        version("v2beta1", false),
        version("v1alpha1", true)
    ]);
    let stored = kind(&json!({"spec": {"versions": versions}}));
    let old = stored.in_version("v1alpha1").expect("a version");
    assert_eq!(
        old.deprecation(),
        Some("example.com/v1alpha1 Widget is deprecated; use example.com/v1 Widget")
    );
    assert_eq!(stored.deprecation(), None);
}
