//! Three-way merge of the last applied, the new and the live version of an object.
//!
//! Fields in the new version are set. Fields only in the last applied version are removed. All other fields stay. Lists
//! are merged item by item if a strategic merge patch would do so. Custom kinds have no such lists, as in `kubectl`.
//!
//! Server-side apply cannot replace this merge. `kubectl apply` merges on the client by default, and both programs must give the
//! same result.

use serde_json::{Map, Value};
use trireme_kinds::object::KindOps;
use trireme_proto::schema::{FieldSchema, MessageSchema, Shape};

/// Schema of a JSON object. `None` if it is unknown.
pub type Schema = Option<&'static MessageSchema>;

/// Treatment of a field that another client changed and the user did not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Drift {
    /// Restore the user's value.
    Undo,
    /// Keep the live value.
    Keep,
}

/// Applies the difference between `original` (last applied) and `modified` (new) to `live`.
pub fn merge(original: &Value, modified: &Value, live: &Value) -> Value {
    Drift::Undo.merge_value(schema_of(modified), original, modified, live)
}

/// Applies only the user's own changes, to an object that may have changed since the user read it.
pub fn rebase(original: &Value, modified: &Value, live: &Value) -> Value {
    Drift::Keep.merge_value(schema_of(modified), original, modified, live)
}

/// Returns the schema of an object; `None` for custom kinds.
pub fn schema_of(object: &Value) -> Schema {
    let text = |field: &str| object[field].as_str().unwrap_or_default();
    trireme_kinds::by_api_version(text("apiVersion"), text("kind")).and_then(KindOps::schema)
}

impl Drift {
    fn merge_value(self, schema: Schema, original: &Value, modified: &Value, live: &Value) -> Value {
        match (modified, live) {
            (Value::Object(modified), Value::Object(live)) => {
                let empty = Map::new();
                let original = original.as_object().unwrap_or(&empty);
                Value::Object(self.merge_map(schema, original, modified, live))
            }
            _ => without_nulls(modified),
        }
    }

    fn merge_map(
        self,
        schema: Schema,
        original: &Map<String, Value>,
        modified: &Map<String, Value>,
        live: &Map<String, Value>,
    ) -> Map<String, Value> {
        let mut result = live.clone();
        for key in original.keys().filter(|key| !modified.contains_key(*key)) {
            result.remove(key);
        }
        for (key, wanted) in modified {
            if wanted.is_null() {
                result.remove(key);
                continue;
            }
            if self == Self::Keep && original.get(key) == Some(wanted) {
                continue;
            }
            let before = original.get(key).unwrap_or(&Value::Null);
            let present = live.get(key).unwrap_or(&Value::Null);
            let field = schema.and_then(|schema| schema.field(key));
            let merged = match (wanted, present, field) {
                (Value::Array(wanted), Value::Array(present), Some(field)) => {
                    let before = before.as_array().map(Vec::as_slice).unwrap_or_default();
                    Value::Array(self.merge_list(field, before, wanted, present))
                }
                _ => self.merge_value(field.and_then(inner_schema), before, wanted, present),
            };
            let retains_keys = field.is_some_and(|field| field.retain_keys && field.shape == Shape::Single);
            let merged = if retains_keys {
                retain_keys(merged, wanted)
            } else {
                merged
            };
            result.insert(key.clone(), merged);
        }
        result
    }

    fn merge_list(self, field: &FieldSchema, original: &[Value], modified: &[Value], live: &[Value]) -> Vec<Value> {
        if [original, modified, live].iter().all(|list| have_keys(field, list)) {
            self.merge_items(field, original, modified, live)
        } else {
            modified.iter().map(without_nulls).collect()
        }
    }

    /// Merges item by item. The user's items have the user's order, and the others keep their places among them.
    fn merge_items(self, field: &FieldSchema, original: &[Value], modified: &[Value], live: &[Value]) -> Vec<Value> {
        let key = |item: &Value| key_of(field, item);
        let find = |list: &[Value], wanted: &Option<String>| list.iter().find(|item| key(item) == *wanted).cloned();
        let mut result: Vec<Value> = Vec::with_capacity(modified.len());
        for item in modified {
            let item_key = key(item);
            let before = find(original, &item_key).unwrap_or_default();
            if self == Self::Keep && before == *item {
                // The live item may have been changed or removed.
                result.extend(find(live, &item_key));
                continue;
            }
            result.push(match find(live, &item_key) {
                Some(present) => {
                    let merged = self.merge_value(field.message(), &before, item, &present);
                    if field.retain_keys {
                        retain_keys(merged, item)
                    } else {
                        merged
                    }
                }
                None => without_nulls(item),
            });
        }
        let place_of = |item: &Value| live.iter().position(|other| key(other) == key(item));
        let mut next = 0;
        for (place, item) in live.iter().enumerate() {
            let item_key = key(item);
            let mine = find(original, &item_key).is_some() || find(modified, &item_key).is_some();
            if !mine {
                let is_later = |other: &Value| place_of(other).is_some_and(|other| other > place);
                next += result[next..].iter().take_while(|other| !is_later(other)).count();
                result.insert(next, item.clone());
            }
        }
        result
    }
}

/// Returns the schema of a field's value. The keys of a map are no fields.
pub(crate) fn inner_schema(field: &FieldSchema) -> Schema {
    field.message().filter(|_| field.shape != Shape::Map)
}

/// Returns the keys by which the items of two versions of a list are matched; `None` if the list is one value.
pub(crate) fn item_keys(field: &FieldSchema, lists: [&[Value]; 2]) -> Option<[Vec<String>; 2]> {
    let is_merged = field.merge_key.is_some() && lists.iter().all(|list| have_keys(field, list));
    is_merged.then(|| lists.map(|list| list.iter().filter_map(|item| key_of(field, item)).collect()))
}

fn have_keys(field: &FieldSchema, items: &[Value]) -> bool {
    items.iter().all(|item| key_of(field, item).is_some())
}

/// Returns the key of a list's item. An item may omit all fields of the key except the merge key.
fn key_of(field: &FieldSchema, item: &Value) -> Option<String> {
    let Some(merge_key) = field.merge_key else {
        return field.merge.then(|| item.to_string());
    };
    let part = |name: &str| match item.get(name) {
        Some(value @ (Value::String(_) | Value::Number(_))) => Some(value.to_string()),
        None if name != merge_key => {
            let default = field.message().and_then(|message| message.field(name)?.default_value);
            Some(Value::from(default.unwrap_or_default()).to_string())
        }
        _ => None,
    };
    let others = field.list_map_keys.iter().copied().filter(|name| *name != merge_key);
    let parts: Option<Vec<String>> = std::iter::once(merge_key).chain(others).map(part).collect();
    Some(parts?.join("/"))
}

/// Removes the fields that the user does not set. They belong to another variant of the value, such as another strategy of a
/// deployment. An empty value names no variant.
fn retain_keys(mut merged: Value, wanted: &Value) -> Value {
    if let Value::Object(fields) = &mut merged
        && wanted.as_object().is_some_and(|wanted| !wanted.is_empty())
    {
        fields.retain(|name, _| wanted.get(name).is_some());
    }
    merged
}

/// Removes nulls from maps: a field with null counts as absent.
pub fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let kept = map.iter().filter(|(_, v)| !v.is_null());
            Value::Object(kept.map(|(k, v)| (k.clone(), without_nulls(v))).collect())
        }
        Value::Array(items) => Value::Array(items.iter().map(without_nulls).collect()),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_proto::schema;

    use super::*;

    fn check(what: &str, original: Value, modified: Value, live: Value, expected: Value) {
        check_message("", what, original, modified, live, expected);
    }

    /// Checks a merge of parts of an object, such as `core.v1.PodSpec`.
    #[allow(clippy::needless_pass_by_value, reason = "the calls read better")]
    fn check_message(message: &str, what: &str, original: Value, modified: Value, live: Value, expected: Value) {
        let schema = schema::message(&format!("kubernetes.{message}"));
        let merge = |original, modified, live| Drift::Undo.merge_value(schema, original, modified, live);
        assert_eq!(merge(&original, &modified, &live), expected, "{what}");
        let again = merge(&modified, &modified, &expected);
        assert_eq!(again, expected, "{what}: to apply again changes nothing");
    }

    #[test]
    fn maps() {
        check(
            "set",
            json!({}),
            json!({"a": 1}),
            json!({"b": 2}),
            json!({"a": 1, "b": 2}),
        );
        check(
            "changed",
            json!({"a": 1}),
            json!({"a": 2}),
            json!({"a": 1, "b": 2}),
            json!({"a": 2, "b": 2}),
        );
        check(
            "taken out",
            json!({"a": 1, "b": 1}),
            json!({"a": 1}),
            json!({"a": 1, "b": 1, "c": 1}),
            json!({"a": 1, "c": 1}),
        );
        check(
            "drifted",
            json!({"a": 1}),
            json!({"a": 1}),
            json!({"a": 5}),
            json!({"a": 1}),
        );
        check(
            "never mine",
            json!({}),
            json!({}),
            json!({"replicas": 5}),
            json!({"replicas": 5}),
        );
        check(
            "another type",
            json!({"a": 1}),
            json!({"a": {"b": 1}}),
            json!({"a": 1}),
            json!({"a": {"b": 1}}),
        );
    }

    #[test]
    fn only_what_the_user_changed_is_changed() {
        let container = |image: &str, cpu: u8| json!({"name": "a", "image": image, "cpu": cpu});
        let object = |replicas: u8, item: Value, status: &str| {
            json!({"apiVersion": "v1", "kind": "Pod", "spec": {"replicas": replicas, "containers": [item, {"name": "b"}]},
                "status": status})
        };
        let shown = object(1, container("1", 1), "old");
        let edited = object(1, container("2", 1), "old");
        // Other clients have scaled the deployment, extended this container and removed the other one.
        let changed = |item: Value| json!({"apiVersion": "v1", "kind": "Pod", "spec": {"replicas": 5, "containers": [item]}, "status": "new"});
        let live = changed(container("1", 9));
        let expected = changed(container("2", 9));
        assert_eq!(rebase(&shown, &edited, &live), expected);
        assert_eq!(rebase(&shown, &shown, &live), live);
        assert_eq!(
            rebase(&json!({"a": 1, "b": 1}), &json!({"a": 1}), &json!({"a": 2, "b": 2})),
            json!({"a": 2})
        );
    }

    #[test]
    fn null_removes() {
        let merged = merge(
            &json!({}),
            &json!({"a": null, "n": {"x": null, "y": 1}}),
            &json!({"a": 1}),
        );
        assert_eq!(merged, json!({"n": {"y": 1}}));
    }

    #[test]
    fn lists_with_keys() {
        let image = |name: &str, image: &str| json!({"name": name, "image": image});
        check_message(
            "core.v1.PodSpec",
            "an item keeps what the server filled in",
            json!({"containers": [image("a", "1")]}),
            json!({"containers": [image("a", "2")]}),
            json!({"containers": [{"name": "a", "image": "1", "imagePullPolicy": "Always"}]}),
            json!({"containers": [{"name": "a", "image": "2", "imagePullPolicy": "Always"}]}),
        );
        check_message(
            "core.v1.PodSpec",
            "an item of others stays, one that was taken out goes",
            json!({"containers": [image("a", "1"), image("b", "1")]}),
            json!({"containers": [image("b", "1")]}),
            json!({"containers": [image("a", "1"), image("b", "1"), image("sidecar", "9")]}),
            json!({"containers": [image("b", "1"), image("sidecar", "9")]}),
        );
        check_message(
            "core.v1.Container",
            "the user's order",
            json!({"env": [{"name": "a"}, {"name": "b"}]}),
            json!({"env": [{"name": "c"}, {"name": "b"}, {"name": "a"}]}),
            json!({"env": [{"name": "a"}, {"name": "b"}]}),
            json!({"env": [{"name": "c"}, {"name": "b"}, {"name": "a"}]}),
        );
        check_message(
            "core.v1.ServiceSpec",
            "ports: a node port that the server chose stays; protocols are told apart",
            json!({"ports": [{"port": 53, "protocol": "UDP"}]}),
            json!({"ports": [{"port": 53, "protocol": "UDP"}, {"port": 53}]}),
            json!({"ports": [{"port": 53, "protocol": "UDP", "nodePort": 30001}]}),
            json!({"ports": [{"port": 53, "protocol": "UDP", "nodePort": 30001}, {"port": 53}]}),
        );
    }

    #[test]
    fn a_new_variant_drops_what_the_old_one_had() {
        let rolling = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%"}});
        check_message(
            "apps.v1.DeploymentSpec",
            "defaults of another strategy go",
            json!({"replicas": 1}),
            json!({"strategy": {"type": "Recreate"}}),
            json!({"strategy": rolling}),
            json!({"strategy": {"type": "Recreate"}}),
        );
        let volumes = |source: &str| json!({"volumes": [{"name": "a", source: {}}]});
        check_message(
            "core.v1.PodSpec",
            "another source of a volume",
            json!({}),
            volumes("emptyDir"),
            volumes("hostPath"),
            volumes("emptyDir"),
        );
    }

    #[test]
    fn other_lists_are_replaced() {
        check_message(
            "core.v1.Container",
            "plain",
            json!({"args": ["a"]}),
            json!({"args": ["b"]}),
            json!({"args": ["a", "x"]}),
            json!({"args": ["b"]}),
        );
        check_message(
            "core.v1.ServiceSpec",
            "items without the key",
            json!({"ports": []}),
            json!({"ports": [{"weight": 1}]}),
            json!({"ports": [{"port": 1}]}),
            json!({"ports": [{"weight": 1}]}),
        );
        check_message(
            "meta.v1.ObjectMeta",
            "sets",
            json!({"finalizers": ["a", "b"]}),
            json!({"finalizers": ["a"]}),
            json!({"finalizers": ["b", "other", "a"]}),
            json!({"finalizers": ["other", "a"]}),
        );
    }

    #[test]
    fn lists_of_custom_kinds_are_replaced() {
        let object = |names: &[&str]| {
            let containers: Vec<Value> = names.iter().map(|name| json!({"name": name})).collect();
            json!({"apiVersion": "example.com/v1", "kind": "Site", "spec": {"containers": containers}})
        };
        assert_eq!(
            merge(&object(&["a"]), &object(&["a"]), &object(&["a", "b"])),
            object(&["a"])
        );
    }

    #[test]
    fn an_unchanged_manifest_keeps_what_others_added() {
        let deployment = |strategy: Value, containers: &[&str]| {
            let containers: Vec<Value> = containers.iter().map(|name| json!({"name": name})).collect();
            let spec = json!({"strategy": strategy, "template": {"spec": {"initContainers": containers}}});
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": spec})
        };
        let own = deployment(json!({}), &["a", "b"]);
        let live = deployment(json!({"type": "Recreate"}), &["x", "y", "a", "z", "b", "w"]);
        assert_eq!(merge(&own, &own, &live), live);
    }
}
