//! Tests that apply to every kind in `KINDS`. Their data is in `tests/kinds/`.

use expect_test::expect_file;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use trireme_apimachinery::kind_info::api_version;

use super::complaints;
use crate::{
    KINDS,
    object::{KindOps, Object},
    testing::{full_object, test_data, test_data_path},
};

fn read(ops: &dyn KindOps, json: &Value) -> Box<dyn Object> {
    let what = format!("{} {}", api_version(ops.info()), ops.info().kind);
    let object = ops.from_json(json.to_string().as_bytes(), &mut |path| {
        panic!("{what} does not know {path}")
    });
    object.unwrap_or_else(|error| panic!("{what}: {error}"))
}

/// Returns the JSON in the version of `ops`.
fn shown(ops: &dyn KindOps, object: &dyn Object) -> Value {
    serde_json::from_slice(&ops.json_of(object).expect("has JSON")).expect("is JSON")
}

/// JSON, protobuf and the stored form have the same content for every field.
#[test]
fn each_form_says_the_same() {
    for ops in KINDS {
        let given = full_object(*ops);
        let object = read(*ops, &given);
        let json = shown(*ops, &*object);
        if crate::is_same(ops.stored().info(), ops.info()) {
            assert_eq!(json, given, "what is shown is what was sent");
        }
        let sent_back = read(*ops, &json);
        assert_eq!(shown(*ops, &*sent_back), json);
        let protobuf = ops.protobuf_of(&*object);
        let from_protobuf = ops.from_protobuf(protobuf.clone()).expect("is protobuf");
        assert_eq!(ops.protobuf_of(&*from_protobuf), protobuf, "{}", ops.info().kind);
        assert_eq!(shown(*ops, &*from_protobuf), json);
        let stored = object.to_protobuf();
        let from_store = ops.stored().from_protobuf(stored.clone()).expect("was stored");
        assert_eq!(from_store.to_protobuf(), stored, "{}", ops.info().kind);
        assert_eq!(shown(*ops, &*from_store), json);
    }
}

/// Compares the size and digest of a stored object with every field set. Existing stores contain such bytes, so they
/// may only change by new fields. `UPDATE_EXPECT=1` records the current values.
#[test]
fn what_is_stored_is_golden() {
    for ops in KINDS {
        let bytes = ops.protobuf_of(&*read(*ops, &full_object(*ops)));
        let digest: String = Sha256::digest(&bytes)[..6]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let mut data = test_data(*ops);
        data["stored"] = format!("{} bytes {digest}", bytes.len()).into();
        let text = serde_json::to_string_pretty(&data).expect("is JSON");
        expect_file![test_data_path(*ops)].assert_eq(&format!("{text}\n"));
    }
}

#[test]
fn defaults_are_set_once_whatever_is_there() {
    for ops in KINDS {
        for given in [full_object(*ops), json!({}), json!({"metadata": {}, "spec": {}})] {
            let Ok(mut once) = ops.from_json(given.to_string().as_bytes(), &mut |_| {}) else {
                panic!("{given}")
            };
            once.set_defaults();
            let bytes = once.to_protobuf();
            once.set_defaults();
            assert_eq!(once.to_protobuf(), bytes, "{given}");
        }
        // An object keeps its defaults when a client sends it back.
        let mut once = read(*ops, &full_object(*ops));
        once.set_defaults();
        let mut back = read(*ops, &shown(*ops, &*once));
        back.set_defaults();
        assert_eq!(shown(*ops, &*back), shown(*ops, &*once), "{}", ops.info().kind);
    }
}

#[test]
fn every_kind_refuses_by_the_fields_path() {
    for ops in KINDS {
        let data = test_data(*ops);
        let (mut given, change) = (data["example"].clone(), &data["invalid"]["change"]);
        let field = data["invalid"]["field"].as_str().expect("the path of a field");
        json_patch::merge(&mut given, change);
        let found = complaints(&given);
        assert!(
            found.lines().any(|line| line.starts_with(&format!("{field}: "))),
            "{} {change}: {found:?} does not tell {field}",
            ops.info().kind
        );
    }
}
