//! Compares the JSON of every kind with `k8s-openapi`, whose types are generated from Kubernetes' own.
//!
//! An object with every field set is made from the schema table. The judge must read and write it
//! exactly as we do, so we have no field that it does not have; and no field of the judge's object may be
//! left unset, so it has none that we do not have.
use k8s_openapi::api as k8s;
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as k8s_meta;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use trireme_proto::api::meta::v1 as meta;
use trireme_proto::json::{self, JsonMessage};
use trireme_proto::schema::{self, FieldSchema, JsonForm, MessageSchema, Scalar, Shape, ValueType};

/// An object with every field set, its values told apart by their field's number.
fn full(message: &MessageSchema) -> Value {
    full_within(message, &[])
}

/// Such an object within others. One that contains itself is empty there.
fn full_within(message: &MessageSchema, outer: &[&str]) -> Value {
    if outer.contains(&message.full_name) {
        return json!({});
    }
    let outer = [outer, &[message.full_name]].concat();
    let fields = message.json_fields();
    let mut object: Map<String, Value> = fields
        .iter()
        .map(|field| (field.json_name.to_owned(), full_field(field, &outer)))
        .collect();
    if let Some(kind) = message.kind {
        let api_version = match kind.group {
            "" => kind.version.to_owned(),
            group => format!("{group}/{}", kind.version),
        };
        object.insert("apiVersion".to_owned(), json!(api_version));
        object.insert("kind".to_owned(), json!(kind.kind));
    }
    Value::Object(object)
}

fn full_field(field: &FieldSchema, outer: &[&str]) -> Value {
    let value = match field.value {
        ValueType::Scalar(Scalar::Bool) => json!(true),
        ValueType::Scalar(Scalar::Double) => json!(0.5),
        ValueType::Scalar(Scalar::Int32 | Scalar::Int64) => json!(field.number),
        ValueType::Scalar(Scalar::String) => json!(format!("text-{}", field.number)),
        ValueType::Scalar(Scalar::Bytes) => json!("aGVsbG8="),
        ValueType::Message(message) => match (message.form, message.name) {
            (JsonForm::Object, _) => full_within(message, outer),
            (JsonForm::DateTime, "Time") => json!("2026-01-02T03:04:05Z"),
            (JsonForm::DateTime, _) => json!("2026-01-02T03:04:05.123456Z"),
            (JsonForm::Duration, _) => json!(format!("{}s", field.number)),
            (JsonForm::Quantity, _) => json!(format!("{}Gi", field.number)),
            (JsonForm::IntOrString, _) if field.number.is_multiple_of(2) => json!(field.number),
            (JsonForm::IntOrString, _) => json!(format!("{}%", field.number)),
            (JsonForm::Strings, _) => json!([format!("text-{}", field.number)]),
            (JsonForm::SchemaOrList, _) => json!([{}]),
            (JsonForm::SchemaOrBool, _) => json!(true),
            (JsonForm::SchemaOrNames, _) => json!(["text"]),
            (JsonForm::Any, _) => json!({"f:metadata": {"f:labels": {"f:app": {}}}}),
        },
    };
    match field.shape {
        Shape::Single => value,
        Shape::List => json!([value]),
        Shape::Map => json!({ format!("key-{}", field.number): value }),
    }
}

/// Leaves out what is the same as an absent field: `null`, and empty texts, lists and objects.
fn normal(value: Value) -> Value {
    match value {
        Value::Object(object) => {
            let fields = object.into_iter().map(|(name, value)| (name, normal(value)));
            Value::Object(fields.filter(|(_, value)| !is_absent(value)).collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(normal).collect()),
        other => other,
    }
}

fn is_absent(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Object(object) => object.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::String(text) => text.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Our object and the judge's from the same JSON write the same JSON.
fn check_json<Ours, Theirs>(sample: &Value) -> Theirs
where
    Ours: JsonMessage + prost::Message + DeserializeOwned + Serialize + PartialEq,
    Theirs: DeserializeOwned + Serialize,
{
    let ours = json::decode::<Ours>(sample.to_string().as_bytes()).unwrap();
    assert_eq!(ours.unknown_fields, Vec::<String>::new());
    let our_json = json::encode_value(&ours.value).unwrap();
    let theirs: Theirs = serde_json::from_value(sample.clone()).unwrap();
    let their_json = serde_json::to_value(&theirs).unwrap();
    assert_eq!(
        normal(our_json.clone()),
        normal(their_json.clone()),
        "{}",
        Ours::default().names().message
    );

    // The judge's own output, which nothing here shaped, must mean the same object to us.
    let again = json::decode_value::<Ours>(&their_json).unwrap();
    assert_eq!(
        again.unknown_fields,
        Vec::<String>::new(),
        "{}",
        Ours::default().names().message
    );
    assert_eq!(normal(json::encode_value(&again.value).unwrap()), normal(our_json));

    // Protobuf keeps every field too.
    let wire = ours.value.encode_to_vec();
    assert!(
        Ours::decode(wire.as_slice()).unwrap() == ours.value,
        "{}",
        Ours::default().names().message
    );
    check_transcoding(&ours.value);
    theirs
}

/// JSON that is made without the object is the same text.
fn check_transcoding<Ours: JsonMessage + prost::Message>(object: &Ours) {
    let Some((api_version, kind)) = Ours::default().names().kind else {
        return;
    };
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let message = schema::kind(group, version, kind).unwrap();
    let mut text = Vec::new();
    json::transcode(message, &object.encode_to_vec(), true, &mut text).unwrap();
    let made = json::encode(object).unwrap();
    if kind == "CustomResourceDefinition" {
        // The object keeps its schemas as JSON values, whose fields are sorted.
        let value = |text: &[u8]| serde_json::from_slice::<Value>(text).unwrap();
        assert_eq!(value(&text), value(&made));
    } else {
        assert_eq!(String::from_utf8(text).unwrap(), String::from_utf8(made).unwrap());
    }
}

fn check<Ours, Theirs>()
where
    Ours: JsonMessage + prost::Message + DeserializeOwned + Serialize + PartialEq,
    Theirs: DeserializeOwned + Serialize + std::fmt::Debug,
{
    let (api_version, kind) = Ours::default().names().kind.unwrap();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let message = schema::kind(group, version, kind).unwrap();
    let theirs = check_json::<Ours, Theirs>(&full(message));
    let shown = format!("{theirs:#?}");
    let lines: Vec<&str> = shown.lines().collect();
    let unset: Vec<_> = (0..lines.len())
        .filter(|&i| {
            ["None", "[]", "{}"]
                .iter()
                .any(|e| lines[i].trim_end_matches(',').ends_with(e))
        })
        .map(|i| lines[i].trim())
        .filter(|line| !KNOWN_TO_JUDGE_ONLY.contains(line))
        .filter(|line| !shown.contains("JSONSchemaProps {") || !is_set_elsewhere(&lines, line))
        .collect();
    assert!(
        unset.is_empty(),
        "{}: fields that only the judge has: {unset:?}",
        Ours::default().names().message
    );

    // Each field by itself: what is always written is written beside it.
    for field in message.json_fields() {
        let alone = json!({ field.json_name: full_field(field, &[]) });
        check_transcoding(&json::decode_value::<Ours>(&alone).unwrap().value);
    }

    // An object of nothing.
    let mut nothing = json!({"apiVersion": api_version, "kind": kind, "metadata": {}});
    for field in message.json_fields() {
        match field.value {
            // The judge writes the numbers in a spec that is not there; we write them once there is one.
            ValueType::Message(spec) if field.json_name == "spec" => {
                let has_pool = spec.json_fields().iter().any(|field| field.json_name == "pool");
                nothing["spec"] = if has_pool { json!({"pool": {}}) } else { json!({}) };
            }
            // Here it is the judge that leaves out what Kubernetes always writes.
            ValueType::Scalar(Scalar::Int32) if field.always => nothing[field.json_name] = json!(0),
            _ => {}
        }
    }
    check_json::<Ours, Theirs>(&nothing);
}

/// True if the field is set in another message. A schema is only full at its outermost place.
fn is_set_elsewhere(lines: &[&str], unset: &str) -> bool {
    let name = unset.split(':').next().unwrap_or_default();
    let is_same = |line: &&&str| line.trim_start().split(':').next() == Some(name) && line.trim_start() != unset;
    lines.iter().any(|line| is_same(&line))
}

/// Empty by nature: the end of [`full`]'s `FieldsV1`, and messages without fields.
const KNOWN_TO_JUDGE_ONLY: &[&str] = &["\"f:app\": Object {},", "Object {},"];

#[test]
fn every_kind_reads_and_writes_like_the_judge() {
    macro_rules! kind {
        // Not objects of the API: other tests judge them, and the judge has no type for an object of which only the
        // metadata is known.
        ($ours:path, meta, $version:ident, $kind:ident) => {};
        // The judge does not know this group, which is not part of Kubernetes' own API server.
        ($ours:path, metrics, $version:ident, $kind:ident) => {};
        ($ours:path, apiextensions, $version:ident, $kind:ident) => {{
            check::<$ours, k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::$version::$kind>();
        }};
        ($ours:path, apiregistration, $version:ident, $kind:ident) => {{
            check::<$ours, k8s_openapi::kube_aggregator::pkg::apis::apiregistration::$version::$kind>();
        }};
        ($ours:path, $group:ident, $version:ident, $kind:ident) => {{
            check::<$ours, k8s::$group::$version::$kind>();
        }};
    }
    // Written by the build script, from the descriptors.
    include!(concat!(env!("OUT_DIR"), "/kinds.rs"));
}

#[test]
fn status_and_options() {
    check::<meta::Status, k8s_meta::Status>();
    let options = schema::kind("", "v1", "DeleteOptions").unwrap();
    check_json::<meta::DeleteOptions, k8s_meta::DeleteOptions>(&normal(full(options)))
        .preconditions
        .unwrap();
}
