//! Merges a configuration that an admission policy makes. It has no owner, and so it removes nothing.

use serde_json::{Map, Value};
use trireme_apimachinery::fields::{FieldTypes, types::Type};
use trireme_proto::schema::{FieldSchema, JsonForm, ListType, MessageSchema, Shape};

use super::{
    extract::{InvalidConfig, check_config},
    merge::merge,
};

/// Reason why a policy's configuration cannot be merged.
#[derive(Debug, thiserror::Error)]
pub enum PolicyConfigError {
    /// The configuration has fields outside the schema, or list items that cannot be identified.
    #[error("failed to convert patch object to typed object: {0}")]
    Invalid(#[from] InvalidConfig),
    /// The configuration has values that would be replaced as a whole, and so could lose what it does not mention.
    #[error("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}", .0.join(", "))]
    Atomic(Vec<String>),
}

/// Merges a configuration into an object.
pub fn merge_config(
    types: FieldTypes,
    object: &Value,
    config: &Map<String, Value>,
) -> Result<Value, PolicyConfigError> {
    let of_type = Type::root(types);
    check_config(of_type, config)?;
    let mut atomics = Vec::new();
    if let Some(schema) = types.message() {
        find_atomics(schema, config, "", &mut atomics);
    }
    if atomics.is_empty() {
        Ok(merge(of_type, object, &Value::Object(config.clone())))
    } else {
        Err(PolicyConfigError::Atomic(atomics))
    }
}

/// Adds the paths of lists, maps and messages that have one owner.
fn find_atomics(message: &MessageSchema, fields: &Map<String, Value>, path: &str, found: &mut Vec<String>) {
    for (name, value) in fields {
        let Some(field) = message.field(name) else { continue };
        let path = format!("{path}.{name}");
        match (field.shape, value) {
            (Shape::List, Value::Array(items)) => {
                if field.atomic || !matches!(field.list_type, ListType::Set | ListType::Map) {
                    found.push(path.clone());
                }
                for (index, item) in items.iter().enumerate() {
                    find_in_value(field, item, &format!("{path}[{index}]"), found);
                }
            }
            (Shape::Map, Value::Object(_)) if field.atomic => found.push(path),
            (Shape::Single, _) => find_in_value(field, value, &path, found),
            (Shape::List | Shape::Map, _) => {}
        }
    }
}

fn find_in_value(field: &FieldSchema, value: &Value, path: &str, found: &mut Vec<String>) {
    let Some(message) = field.message().filter(|message| message.form == JsonForm::Object) else {
        return;
    };
    if let Value::Object(fields) = value {
        if (message.atomic && !field.granular) || (field.atomic && field.shape == Shape::Single) {
            found.push(path.to_owned());
        }
        find_atomics(message, fields, path, found);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_proto::schema;

    use super::*;

    fn merged(config: &Value) -> Result<Value, String> {
        let object =
            json!({"metadata": {"labels": {"a": "1"}}, "spec": {"containers": [{"name": "web", "image": "w"}]}});
        let config = config.as_object().expect("an object");
        merge_config(schema::kind("", "v1", "Pod").into(), &object, config).map_err(|error| error.to_string())
    }

    #[test]
    fn configurations_add_and_replace() {
        let config = json!({"metadata": {"labels": {"b": "2"}}, "spec": {
            "containers": [{"name": "proxy", "image": "p"}, {"name": "web", "stdin": true}]}});
        let expected = json!({"metadata": {"labels": {"a": "1", "b": "2"}}, "spec": {
            "containers": [{"name": "proxy", "image": "p"}, {"name": "web", "image": "w", "stdin": true}]}});
        assert_eq!(merged(&config), Ok(expected));
    }

    #[test]
    fn what_has_one_owner_cannot_be_changed_in_part() {
        let config = json!({"spec": {"containers": [{"name": "web", "args": ["-v"]}], "tolerations": [{"key": "a"}]}});
        let why = "invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: \
                   .spec.containers[0].args, .spec.tolerations";
        assert_eq!(merged(&config), Err(why.to_owned()));
        let why = "failed to convert patch object to typed object: .spec.color: field not declared in schema";
        assert_eq!(merged(&json!({"spec": {"color": "red"}})), Err(why.to_owned()));
    }
}
