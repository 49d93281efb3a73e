//! Definitions of custom kinds.

use serde_json::{Value, json};
use trireme_proto::{api::apiextensions::v1::CustomResourceDefinition, json::decode_value};

use super::at;

/// Returns an established definition of a kind in namespaces, with a status. Objects have a color and a size. `name` is that
/// of the definition, and `changes` is merged into it.
pub fn custom_definition(name: &str, kind: &str, changes: &Value) -> CustomResourceDefinition {
    let (plural, group) = name.split_once('.').expect("a name with a group");
    let names = json!({
        "plural": plural, "singular": kind.to_lowercase(), "kind": kind, "listKind": format!("{kind}List"),
    });
    let condition = |of_type: &str| json!({"type": of_type, "status": "True"});
    let schema = json!({"type": "object", "properties": {
        "spec": {"type": "object", "properties": {
            "color": {"type": "string"},
            "size": {"type": "integer", "minimum": 0, "default": 1},
        }},
        "status": {"type": "object", "properties": {"size": {"type": "integer"}}},
    }});
    let mut definition = json!({
        "metadata": {
            "name": name, "uid": format!("uid-{name}"), "generation": 1, "resourceVersion": "1",
            "creationTimestamp": at(0).to_string(),
        },
        "spec": {
            "group": group, "names": names, "scope": "Namespaced", "conversion": {"strategy": "None"},
            "versions": [{
                "name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": schema},
            }],
        },
        "status": {
            "acceptedNames": names, "storedVersions": ["v1"],
            "conditions": [condition("NamesAccepted"), condition("Established")],
        },
    });
    json_patch::merge(&mut definition, changes);
    let decoded = decode_value(&definition);
    decoded.unwrap_or_else(|error| panic!("{error}")).value
}
