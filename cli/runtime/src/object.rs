//! An object of any kind as JSON, with access to the fields that all objects have.

use std::collections::BTreeMap;

use serde_json::Value;

/// An object: a JSON map with `apiVersion` and `kind`.
#[derive(Debug, Clone, PartialEq)]
pub struct Object(Value);

/// Reason why a value is not an object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    /// It is not a map.
    #[error("this is not an object: a map with apiVersion, kind and metadata is expected")]
    NotAMap,
    /// This required field is not set.
    #[error("{0}: must be set")]
    Missing(&'static str),
    /// A field has the wrong type.
    #[error("{0}: must be {1}")]
    Type(&'static str, &'static str),
}

impl Object {
    /// Checks only the fields that all objects have.
    pub fn new(value: Value) -> Result<Self, ObjectError> {
        let Value::Object(map) = &value else {
            return Err(ObjectError::NotAMap);
        };
        for field in ["apiVersion", "kind"] {
            match map.get(field) {
                None | Some(Value::Null) => return Err(ObjectError::Missing(field)),
                Some(Value::String(text)) if text.is_empty() => return Err(ObjectError::Missing(field)),
                Some(Value::String(_)) => {}
                Some(_) => return Err(ObjectError::Type(field, "a text")),
            }
        }
        match map.get("metadata") {
            None | Some(Value::Null | Value::Object(_)) => {}
            Some(_) => return Err(ObjectError::Type("metadata", "a map")),
        }
        for (pointer, field) in [
            ("/metadata/name", "metadata.name"),
            ("/metadata/namespace", "metadata.namespace"),
        ] {
            match value.pointer(pointer) {
                None | Some(Value::Null | Value::String(_)) => {}
                Some(_) => {
                    return Err(ObjectError::Type(
                        field,
                        "a string (quote it if it looks like a number)",
                    ));
                }
            }
        }
        Ok(Self(value))
    }

    /// Returns the object's JSON.
    pub fn value(&self) -> &Value {
        &self.0
    }

    /// Converts the object to its JSON.
    pub fn into_value(self) -> Value {
        self.0
    }

    /// Returns `apiVersion`.
    pub fn api_version(&self) -> &str {
        self.text("/apiVersion")
    }

    /// Returns `kind`.
    pub fn kind(&self) -> &str {
        self.text("/kind")
    }

    /// Returns `deployment.apps/hello`, as `kubectl` prints objects.
    pub fn title(&self) -> String {
        let kind = self.kind().to_lowercase();
        match self.api_version().split_once('/') {
            Some((group, _)) => format!("{kind}.{group}/{}", self.name()),
            None => format!("{kind}/{}", self.name()),
        }
    }

    /// Returns the JSON pointer to the pod specification in this object: its own, or that of its template.
    pub fn pod_spec_pointer(&self) -> Option<&'static str> {
        [
            "/spec/containers",
            "/spec/template/spec/containers",
            "/spec/jobTemplate/spec/template/spec/containers",
        ]
        .into_iter()
        .find(|pointer| self.0.pointer(pointer).is_some())
        .and_then(|pointer| pointer.strip_suffix("/containers"))
    }

    /// `metadata.name`; empty if it is not set.
    pub fn name(&self) -> &str {
        self.text("/metadata/name")
    }

    /// `metadata.namespace`; empty if it is not set.
    pub fn namespace(&self) -> &str {
        self.text("/metadata/namespace")
    }

    /// Returns `metadata.uid`.
    pub fn uid(&self) -> &str {
        self.text("/metadata/uid")
    }

    /// Returns `metadata.resourceVersion`.
    pub fn resource_version(&self) -> &str {
        self.text("/metadata/resourceVersion")
    }

    /// Returns the string at a JSON pointer, or an empty one.
    pub fn text(&self, pointer: &str) -> &str {
        self.0.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns the integer at a JSON pointer.
    pub fn number(&self, pointer: &str) -> Option<i64> {
        self.0.pointer(pointer).and_then(Value::as_i64)
    }

    /// Returns the list at a JSON pointer, or an empty one.
    pub fn list(&self, pointer: &str) -> &[Value] {
        self.0
            .pointer(pointer)
            .and_then(Value::as_array)
            .map(Vec::as_slice)
            .unwrap_or_default()
    }

    /// Returns true if a pod has succeeded or failed.
    pub fn has_finished(&self) -> bool {
        matches!(self.text("/status/phase"), "Succeeded" | "Failed")
    }

    /// Returns the specs of a pod's containers: the normal ones, then init containers, then debug containers.
    pub fn all_containers(&self) -> impl Iterator<Item = &Value> {
        let lists = ["/spec/containers", "/spec/initContainers", "/spec/ephemeralContainers"];
        lists.into_iter().flat_map(|list| self.list(list))
    }

    /// Returns the strings of the map at a JSON pointer, such as labels.
    pub fn texts(&self, pointer: &str) -> BTreeMap<&str, &str> {
        let map = self.0.pointer(pointer).and_then(Value::as_object);
        map.into_iter()
            .flatten()
            .filter_map(|(k, v)| Some((k.as_str(), v.as_str()?)))
            .collect()
    }

    /// Returns the value of an annotation, if it is set.
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.0.pointer("/metadata/annotations")?.get(key)?.as_str()
    }

    /// Sets `metadata.namespace`.
    pub fn set_namespace(&mut self, namespace: &str) {
        self.set_metadata("namespace", namespace);
    }

    /// Adds or replaces an annotation.
    pub fn set_annotation(&mut self, key: &str, value: &str) {
        let metadata = self.metadata_mut();
        let annotations = metadata
            .entry("annotations")
            .or_insert_with(|| Value::Object(serde_json::Map::new()));
        if !annotations.is_object() {
            *annotations = Value::Object(serde_json::Map::new());
        }
        if let Value::Object(annotations) = annotations {
            annotations.insert(key.to_owned(), Value::from(value));
        }
    }

    /// Removes an annotation, and the map of annotations if it was the last.
    pub fn remove_annotation(&mut self, key: &str) {
        let metadata = self.metadata_mut();
        if let Some(Value::Object(annotations)) = metadata.get_mut("annotations") {
            annotations.remove(key);
            if annotations.is_empty() {
                metadata.remove("annotations");
            }
        }
    }

    /// Removes a field of `metadata`.
    pub fn remove_metadata(&mut self, field: &str) {
        self.metadata_mut().remove(field);
    }

    /// Sets a string field of `metadata`.
    pub fn set_metadata(&mut self, field: &str, value: &str) {
        self.metadata_mut().insert(field.to_owned(), Value::from(value));
    }

    fn metadata_mut(&mut self) -> &mut serde_json::Map<String, Value> {
        let Value::Object(map) = &mut self.0 else {
            unreachable!("an Object is only made of a map");
        };
        let metadata = map
            .entry("metadata")
            .or_insert_with(|| Value::Object(serde_json::Map::new()));
        if metadata.is_null() {
            *metadata = Value::Object(serde_json::Map::new());
        }
        let Value::Object(metadata) = metadata else {
            unreachable!("an Object's metadata is only ever a map");
        };
        metadata
    }

    /// Returns status, reason and message of a condition.
    pub fn condition(&self, kind: &str) -> Option<(&str, &str, &str)> {
        let condition = self.list("/status/conditions").iter().find(|c| {
            c.get("type")
                .and_then(Value::as_str)
                .is_some_and(|t| t.eq_ignore_ascii_case(kind))
        })?;
        let field = |name: &str| condition.get(name).and_then(Value::as_str).unwrap_or_default();
        Some((field("status"), field("reason"), field("message")))
    }
}
