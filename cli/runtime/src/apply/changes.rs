//! Lists the fields in which two versions of an object differ, by paths that people can read.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use trireme_admission::apply::LAST_APPLIED;
use trireme_proto::schema::{FieldSchema, MessageSchema};

use super::three_way::{inner_schema, item_keys, schema_of};
use crate::limits::SHOWN_VALUE_CHARS;
use crate::object::Object;

/// Value shown for the data of a Secret.
const HIDDEN: &str = "(hidden)";
/// Metadata that the server sets.
const SERVERS_METADATA: [&str; 5] = [
    "creationTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "uid",
];

/// A field that differs.
#[derive(Debug, Clone, PartialEq)]
pub struct Difference {
    /// Path, such as `spec.template.spec.containers[web].image`.
    pub path: String,
    /// Value before; `None` if the field is new.
    pub before: Option<Value>,
    /// Value after; `None` if the field is removed.
    pub after: Option<Value>,
}

impl Difference {
    /// Returns `BEFORE -> AFTER`. Of long values, it shows the part in which they begin to differ.
    pub fn values_text(&self) -> String {
        let (before, after) = (value_text(&self.before), value_text(&self.after));
        let equal = before.chars().zip(after.chars()).take_while(|(a, b)| a == b).count();
        let is_long = before.chars().count().max(after.chars().count()) > SHOWN_VALUE_CHARS;
        let start = if is_long && equal > SHOWN_VALUE_CHARS / 2 {
            equal - SHOWN_VALUE_CHARS / 3
        } else {
            0
        };
        format!("{} -> {}", excerpt(&before, start), excerpt(&after, start))
    }

    /// Returns a JSON object with `path`, `before` and `after`.
    pub fn to_json(&self) -> Value {
        json!({"path": self.path, "before": self.before, "after": self.after})
    }
}

/// Returns a value without the quotes of a string.
fn value_text(value: &Option<Value>) -> String {
    match value {
        None => "<none>".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}

/// Returns the part of a text that begins at the character `start`, with dots for the rest.
fn excerpt(text: &str, start: usize) -> String {
    let mut rest = text.chars().skip(start);
    let shown: String = rest.by_ref().take(SHOWN_VALUE_CHARS).collect();
    let dots = |is_cut: bool| if is_cut { "..." } else { "" };
    format!("{}{shown}{}", dots(start > 0), dots(rest.next().is_some()))
}

/// Compares two versions of an object. Ignores what only the server writes, and hides the data of Secrets.
pub fn differences(before: &Object, after: &Object) -> Vec<Difference> {
    let mut found = Vec::new();
    let (before_value, after_value) = (users_part(before), users_part(after));
    let types = Types::Value(schema_of(before.value()));
    compare("", types, &before_value, &after_value, &mut found);
    if before.kind() == "Secret" {
        for difference in &mut found {
            if difference.path.starts_with("data") || difference.path.starts_with("stringData") {
                for value in [&mut difference.before, &mut difference.after].into_iter().flatten() {
                    *value = Value::from(HIDDEN);
                }
            }
        }
    }
    found
}

/// Returns the object without its status and without metadata of the server.
fn users_part(object: &Object) -> Value {
    let mut object = object.clone();
    for field in SERVERS_METADATA {
        object.remove_metadata(field);
    }
    object.remove_annotation(LAST_APPLIED);
    let mut value = object.into_value();
    if let Value::Object(map) = &mut value {
        map.remove("status");
    }
    value
}

/// Schema of the compared values.
#[derive(Clone, Copy)]
enum Types {
    /// Schema of the values, if it is known.
    Value(Option<&'static MessageSchema>),
    /// Field that has the values.
    Field(&'static FieldSchema),
}

impl Types {
    fn schema(self) -> Option<&'static MessageSchema> {
        match self {
            Self::Value(schema) => schema,
            Self::Field(field) => inner_schema(field),
        }
    }

    fn of_field(self, name: &str) -> Self {
        let field = self.schema().and_then(|schema| schema.field(name));
        field.map_or(Self::Value(None), Self::Field)
    }
}

fn compare(path: &str, types: Types, before: &Value, after: &Value, found: &mut Vec<Difference>) {
    if before == after {
        return;
    }
    if let (Value::Object(before), Value::Object(after)) = (before, after) {
        let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
        for name in names {
            let inner = member(path, name);
            compare_parts(&inner, types.of_field(name), before.get(name), after.get(name), found);
        }
        return;
    }
    if let (Value::Array(before), Value::Array(after), Types::Field(field)) = (before, after, types)
        && let Some([old_keys, new_keys]) = item_keys(field, [before, after])
    {
        let old: BTreeMap<&String, &Value> = old_keys.iter().zip(before).collect();
        let new: BTreeMap<&String, &Value> = new_keys.iter().zip(after).collect();
        let keys: BTreeSet<&String> = old.keys().chain(new.keys()).copied().collect();
        for key in keys {
            let inner = format!("{path}[{}]", key.replace('"', ""));
            let item = Types::Value(field.message());
            compare_parts(&inner, item, old.get(key).copied(), new.get(key).copied(), found);
        }
        return;
    }
    note(path, Some(before), Some(after), found);
}

fn compare_parts(path: &str, types: Types, before: Option<&Value>, after: Option<&Value>, found: &mut Vec<Difference>) {
    match (before, after) {
        (Some(before), Some(after)) => compare(path, types, before, after, found),
        _ => note(path, before, after, found),
    }
}

fn note(path: &str, before: Option<&Value>, after: Option<&Value>, found: &mut Vec<Difference>) {
    found.push(Difference {
        path: path.to_owned(),
        before: before.cloned(),
        after: after.cloned(),
    });
}

/// Appends a name to a path. Names with dots, such as those of labels, are put in brackets.
fn member(path: &str, name: &str) -> String {
    if name.contains(['.', '/']) {
        format!("{path}[{name}]")
    } else if path.is_empty() {
        name.to_owned()
    } else {
        format!("{path}.{name}")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    fn between(kind: &str, before: Value, after: Value) -> Vec<String> {
        let object = |mut value: Value| {
            value["apiVersion"] = json!("v1");
            value["kind"] = json!(kind);
            Object::new(value).unwrap()
        };
        let tell = |difference: &Difference| {
            let text = |value: &Option<Value>| value.as_ref().map_or_else(|| "-".to_owned(), ToString::to_string);
            let (before, after) = (text(&difference.before), text(&difference.after));
            format!("{}: {before} -> {after}", difference.path)
        };
        differences(&object(before), &object(after)).iter().map(tell).collect()
    }

    #[test]
    fn long_values_are_shown_where_they_differ() {
        let (start, shown) = ("é".repeat(100), "é".repeat(SHOWN_VALUE_CHARS / 3));
        let difference = Difference {
            path: String::new(),
            before: Some(json!(format!("{start}a"))),
            after: Some(json!(start)),
        };
        assert_eq!(difference.values_text(), format!("...{shown}a -> ...{shown}"));
    }

    #[test]
    fn paths_name_fields_and_items() {
        let pods = |image: &str, labels: Value| {
            json!({"metadata": {"labels": labels}, "spec": {"containers": [
                {"name": "web", "image": image}, {"name": "log", "args": ["a"]}]}})
        };
        assert_eq!(
            between(
                "Pod",
                pods("web:1", json!({"app.kubernetes.io/name": "a"})),
                pods("web:2", json!({"app.kubernetes.io/name": "b", "tier": "x"})),
            ),
            [
                r#"metadata.labels[app.kubernetes.io/name]: "a" -> "b""#,
                r#"metadata.labels.tier: - -> "x""#,
                r#"spec.containers[web].image: "web:1" -> "web:2""#,
            ]
        );
        assert_eq!(
            between(
                "ConfigMap",
                json!({"data": {"list": [1]}}),
                json!({"data": {"list": [1, 2]}})
            ),
            ["data.list: [1] -> [1,2]"]
        );
    }

    #[test]
    fn what_the_server_writes_does_not_count() {
        let object = |version: &str| json!({"metadata": {"resourceVersion": version, "annotations": {LAST_APPLIED: version}}, "status": version});
        assert!(between("Pod", object("1"), object("2")).is_empty());
    }

    #[test]
    fn secrets_stay_secret() {
        let secret = |text: &str| json!({"data": {"password": text}, "type": text});
        assert_eq!(
            between("Secret", secret("a"), secret("b")),
            [r#"data.password: "(hidden)" -> "(hidden)""#, r#"type: "a" -> "b""#]
        );
    }
}
