//! Targets for server-side apply: configurations and managed fields.

use serde_json::Value;
use trireme_admission::{
    apply,
    apply::{Change, Config, Managers, Part},
};
use trireme_apimachinery::{fields, json, kind_info::api_version};
use trireme_kinds::{KINDS, object::KindOps};
use trireme_proto::api::meta::v1::{ManagedFieldsEntry, Time};

use super::api;

/// Current time in the tests.
const NOW: Time = Time {
    seconds: 1_700_000_000,
    nanos: 0,
};

/// A parsed field set is formatted to the same JSON, in canonical order.
pub(super) fn managed_fields(input: &[u8]) -> bool {
    let Ok(set) = fields::from_json(input) else {
        return false;
    };
    let text = fields::to_json(&set);
    assert_eq!(fields::from_json(&text).ok().as_ref(), Some(&set));
    let value: Value = serde_json::from_slice(&text).expect("it is written as JSON");
    assert_eq!(
        fields::from_json(value.to_string().as_bytes()).ok().as_ref(),
        Some(&set)
    );
    let (with, without) = (set.union(&set), set.difference(&set));
    assert!(with == set && without.is_empty());
    true
}

pub(super) fn managed_fields_seeds() -> Vec<Vec<u8>> {
    let texts = [
        "{}",
        r#"{"f:metadata":{"f:labels":{".":{},"f:app":{}},"f:finalizers":{"v:\"example.com/a\"":{}}}}"#,
        r#"{"f:spec":{"f:ports":{"k:{\"containerPort\":80,\"protocol\":\"TCP\"}":{".":{},"f:containerPort":{}}},"i:3":{}}}"#,
        r#"{"f:list":{"v:1":{},"v:1.5":{},"v:true":{},"v:null":{}},"f:a\"b":{}}"#,
    ];
    texts.map(|text| text.as_bytes().to_vec()).into()
}

/// `kind (1) | force (1) | length (2) | the object's JSON | the configuration`.
///
/// Another manager has created the object. After a configuration was applied, applying it again causes no conflict and
/// changes nothing.
pub(super) fn configuration(input: &[u8]) -> bool {
    let Some(([which, force, high, low], rest)) = input.split_first_chunk::<4>() else {
        return false;
    };
    let ops = KINDS[usize::from(*which) % KINDS.len()].stored();
    let length = usize::from(u16::from_be_bytes([*high, *low])).min(rest.len());
    let (live, config) = rest.split_at(length);
    let (Ok(live), Ok(Value::Object(config))) = (json::parse(live), json::parse(config)) else {
        return false;
    };
    let Some(live) = stored(ops, &live) else {
        return false;
    };
    let version = api_version(ops.info());
    let change = Change {
        types: ops.field_types(),
        api_version: &version,
        part: Part::Object { status_apart: true },
        now: NOW,
    };
    let made = fields::new_fields(ops.schema(), &live).expect("it has JSON");
    let owners = apply::owners_of_new(&change, "creator", made);
    let wanted = Config {
        json: &config,
        manager: "applier",
        force: force % 2 == 1,
    };
    let Ok(applied) = apply::apply(&change, wanted, Some(&live), &owners) else {
        return false;
    };
    check_owners(&applied.managers);
    // The result may not be a valid object of its kind. The decoder detects this.
    let Some(object) = stored(ops, &applied.object) else {
        return true;
    };
    let unforced = Config { force: false, ..wanted };
    let again = apply::apply(&change, unforced, Some(&object), &applied.managers);
    let again = again.unwrap_or_else(|error| panic!("who has applied meets no conflict: {error}"));
    assert_eq!(owners_of(&again.managers), owners_of(&applied.managers));
    assert_eq!(
        stored(ops, &again.object),
        Some(object),
        "applying again changes nothing"
    );
    true
}

/// Returns the object as it would be stored, with defaults. `None` if it is invalid.
fn stored(ops: &dyn KindOps, json: &Value) -> Option<Value> {
    let mut object = ops.from_json_value(json.clone()).ok()?;
    object.set_defaults();
    object.metadata_mut().managed_fields.clear();
    object.to_json_value().ok()
}

/// Returns the owners without their times.
fn owners_of(entries: &[ManagedFieldsEntry]) -> Vec<ManagedFieldsEntry> {
    let timeless = |entry: &ManagedFieldsEntry| ManagedFieldsEntry {
        time: None,
        ..entry.clone()
    };
    entries.iter().map(timeless).collect()
}

fn check_owners(entries: &[ManagedFieldsEntry]) {
    assert!(Managers::decode(entries).is_ok(), "what is written can be read");
    for entry in entries {
        let fields = entry.fields_v1.as_ref().expect("every entry has fields");
        assert!(managed_fields(&fields.raw));
    }
}

pub(super) fn configuration_seeds() -> Vec<Vec<u8>> {
    let seed = |(which, force, live, config): (u8, u8, &Value, &str)| {
        let live = live.to_string();
        let length = u16::try_from(live.len()).expect("a seed is short").to_be_bytes();
        [&[which, force][..], &length, live.as_bytes(), config.as_bytes()].concat()
    };
    let (pod, live) = api::pod();
    let configs = [
        // Only its own fields, and its own item in a shared list.
        (
            0,
            r#"{"metadata":{"labels":{"c":"d"},"finalizers":["z/w"]},"spec":{"containers":[{"name":"side","image":"s"}]}}"#,
        ),
        // Fields of the creator, with the same and with another value.
        (0, r#"{"spec":{"containers":[{"name":"c","image":"i:1"}]}}"#),
        (
            1,
            r#"{"spec":{"containers":[{"name":"c","image":"j","ports":[{"containerPort":80,"protocol":"UDP"}]}],"tolerations":[]}}"#,
        ),
        // Empty values, and one that is stored in another form.
        (
            1,
            r#"{"metadata":{"annotations":{},"labels":null},"spec":{"containers":[{"name":"c","resources":{"limits":{"cpu":"2000m"}}}]}}"#,
        ),
    ];
    configs
        .into_iter()
        .map(|(force, config)| seed((pod, force, &live, config)))
        .collect()
}
