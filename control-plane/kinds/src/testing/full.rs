//! Generates objects with every field set, from the schema, to test fields that no example has.

use serde_json::{Map, Value, json};
use trireme_proto::schema::{FieldSchema, JsonForm, Kind, MessageSchema, Scalar, Shape, ValueType};

use crate::object::KindOps;

/// Returns the JSON of an object with every field set. Each value contains its field's number. Types are correct, but
/// most values are invalid.
pub fn full_object(ops: &dyn KindOps) -> Value {
    ops.schema().map(|schema| full(schema, &[])).unwrap_or_default()
}

/// Fills a message within others. One that contains itself is empty there.
fn full(message: &MessageSchema, outer: &[&str]) -> Value {
    if outer.contains(&message.full_name) {
        return json!({});
    }
    let outer = [outer, &[message.full_name]].concat();
    let fields = message.json_fields().into_iter();
    let mut object: Map<String, Value> = fields
        .map(|field| (field.json_name.to_owned(), values_of(field, &outer)))
        .collect();
    // An object inside another one has `apiVersion` and `kind` too.
    if let Some(Kind { group, version, kind }) = message.kind {
        let api_version = if group.is_empty() {
            version.to_owned()
        } else {
            format!("{group}/{version}")
        };
        object.insert("apiVersion".to_owned(), api_version.into());
        object.insert("kind".to_owned(), kind.into());
    }
    Value::Object(object)
}

fn values_of(field: &FieldSchema, outer: &[&str]) -> Value {
    let number = field.number;
    let value = match field.value {
        ValueType::Scalar(Scalar::Bool) => json!(true),
        ValueType::Scalar(Scalar::Double) => json!(0.5),
        ValueType::Scalar(Scalar::Int32 | Scalar::Int64) => json!(number),
        ValueType::Scalar(Scalar::String) => json!(format!("text-{number}")),
        ValueType::Scalar(Scalar::Bytes) => json!("aGVsbG8="),
        ValueType::Message(message) => match (message.form, message.name) {
            (JsonForm::Object, _) => full(message, outer),
            (JsonForm::DateTime, "Time") => json!("2026-01-02T03:04:05Z"),
            (JsonForm::DateTime, _) => json!("2026-01-02T03:04:05.123456Z"),
            (JsonForm::Duration, _) => json!(format!("{number}s")),
            (JsonForm::Quantity, _) => json!(format!("{number}Gi")),
            (JsonForm::IntOrString, _) if number.is_multiple_of(2) => json!(number),
            (JsonForm::IntOrString, _) => json!(format!("{number}%")),
            (JsonForm::Strings, _) => json!([format!("text-{number}")]),
            (JsonForm::SchemaOrList, _) => json!([{}]),
            (JsonForm::SchemaOrBool, _) => json!(true),
            (JsonForm::SchemaOrNames, _) => json!(["text"]),
            (JsonForm::Any, _) => json!({"f:metadata": {"f:labels": {"f:app": {}}}}),
        },
    };
    match field.shape {
        Shape::Single => value,
        Shape::List => json!([value]),
        Shape::Map => json!({ format!("key-{number}"): value }),
    }
}
