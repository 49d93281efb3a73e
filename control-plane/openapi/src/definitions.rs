//! Collects the definitions that a document needs, directly or through other definitions.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::{
    custom::{CustomKind, custom_kind},
    object::KindOps as _,
};
use trireme_proto::schema::{self, JsonForm, MessageSchema};

use super::{Dialect, field, names, operation::Content, static_definitions};
use crate::discovery::{GroupVersionKind, Version};

const KIND: &str = "The kind, such as `Pod`.";
// Kubernetes' conformance suite looks for the first words of the next three texts in the output of `kubectl explain`.
const API_VERSION: &str =
    "APIVersion defines the group and version of the kind, such as `apps/v1`, or the version alone in the core group.";
const METADATA: &str = "Standard object's metadata: name, labels and what else all objects have.";
const CREATION_TIMESTAMP: &str = "CreationTimestamp is a timestamp that the server sets when it creates the object.";

/// Definitions of one document.
pub(super) struct Definitions {
    dialect: Dialect,
    /// All group versions. The kinds of options exist in each of them.
    group_versions: Vec<(String, String)>,
    /// Kinds with a schema instead of a message.
    custom: Vec<&'static CustomKind>,
    /// Definitions by name; `null` until they are written.
    written: BTreeMap<String, Value>,
    pending: Vec<&'static MessageSchema>,
}

impl Definitions {
    /// Makes an empty collection.
    pub(super) fn new(dialect: Dialect, versions: &[&Version]) -> Self {
        let kinds = versions.iter().flat_map(|version| &version.kinds);
        Self {
            dialect,
            group_versions: versions
                .iter()
                .map(|version| (version.group.to_owned(), version.name.to_owned()))
                .collect(),
            custom: kinds.filter_map(|ops| custom_kind(ops.info())).collect(),
            written: BTreeMap::new(),
            pending: Vec::new(),
        }
    }

    pub(super) fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// Returns the schema of a request or response body.
    pub(super) fn content(&mut self, content: &Content) -> Value {
        match content {
            Content::Text => json!({"type": "string"}),
            Content::Kind(kind) => self.kind(kind),
            Content::List(kind) => self.list(kind),
            Content::Meta(name) => self.kind(&GroupVersionKind {
                group: String::new(),
                version: "v1".to_owned(),
                kind: (*name).to_owned(),
            }),
            Content::Static(name) => self.static_reference(name),
        }
    }

    /// Returns a reference to the definition of a message. The definition is written later.
    pub(super) fn reference(&mut self, message: &'static MessageSchema) -> Value {
        let name = names::definition(message);
        if !self.written.contains_key(&name) {
            self.written.insert(name.clone(), Value::Null);
            self.pending.push(message);
        }
        self.to(&name)
    }

    /// Returns all referenced definitions.
    pub(super) fn finish(mut self) -> BTreeMap<String, Value> {
        while let Some(message) = self.pending.pop() {
            let definition = self.definition(message);
            self.written.insert(names::definition(message), definition);
        }
        self.written
    }

    fn to(&self, name: &str) -> Value {
        json!({"$ref": format!("{}{name}", self.dialect.prefix())})
    }

    fn kind(&mut self, kind: &GroupVersionKind) -> Value {
        match schema::kind(&kind.group, &kind.version, &kind.kind) {
            Some(message) => self.reference(message),
            None => match self.custom(kind) {
                Some(custom) => self.custom_reference(custom),
                // Kinds of connections have parameters, but no objects.
                None => json!({"type": "object"}),
            },
        }
    }

    fn custom(&self, kind: &GroupVersionKind) -> Option<&'static CustomKind> {
        let is_it = |info: &KindInfo| {
            (info.group, info.version, info.kind) == (kind.group.as_str(), kind.version.as_str(), kind.kind.as_str())
        };
        self.custom.iter().copied().find(|custom| is_it(custom.info()))
    }

    /// Returns a reference to the definition of a custom kind's objects.
    fn custom_reference(&mut self, kind: &'static CustomKind) -> Value {
        let info = kind.info();
        let name = names::custom(info);
        if !self.written.contains_key(&name) {
            let metadata = schema::message("kubernetes.meta.v1.ObjectMeta").map(|message| self.reference(message));
            let metadata = match (self.dialect, metadata.unwrap_or_default()) {
                (Dialect::V2, metadata) => metadata,
                (Dialect::V3, metadata) => json!({"allOf": [metadata]}),
            };
            let fields = Map::from_iter([
                (
                    "apiVersion".to_owned(),
                    json!({"type": "string", "description": API_VERSION}),
                ),
                ("kind".to_owned(), json!({"type": "string", "description": KIND})),
                ("metadata".to_owned(), with_description(metadata, METADATA)),
            ]);
            let dialect = match self.dialect {
                Dialect::V2 => trireme_schema::Dialect::V2,
                Dialect::V3 => trireme_schema::Dialect::V3,
            };
            let mut definition = trireme_schema::definition(kind.schema_json().as_ref(), dialect, &fields);
            definition["x-kubernetes-group-version-kind"] =
                json!([{"group": info.group, "kind": info.kind, "version": info.version}]);
            self.written.insert(name.clone(), definition);
        }
        self.to(&name)
    }

    fn list(&mut self, kind: &GroupVersionKind) -> Value {
        let Some(meta) = schema::message("kubernetes.meta.v1.ListMeta") else {
            return json!({"type": "object"});
        };
        let (name, list_kind) = match (schema::kind(&kind.group, &kind.version, &kind.kind), self.custom(kind)) {
            (Some(item), _) => (names::definition(item), format!("{}List", kind.kind)),
            (None, Some(custom)) => (names::custom(custom.info()), custom.list_kind().to_owned()),
            (None, None) => return json!({"type": "object"}),
        };
        let name = format!("{name}List");
        if !self.written.contains_key(&name) {
            let item = self.kind(kind);
            let meta = self.reference(meta);
            let meta = match self.dialect {
                Dialect::V2 => meta,
                Dialect::V3 => json!({"allOf": [meta]}),
            };
            let list_kind = json!([{"group": kind.group, "kind": list_kind, "version": kind.version}]);
            let definition = json!({
                "type": "object",
                "description": format!("A list of objects of kind {}.", kind.kind),
                "properties": {
                    "apiVersion": {"type": "string", "description": API_VERSION},
                    "items": {"type": "array", "description": "The objects.", "items": item},
                    "kind": {"type": "string", "description": KIND},
                    "metadata": with_description(meta, "The revision that the list shows, and how it goes on."),
                },
                "required": ["items"],
                "x-kubernetes-group-version-kind": list_kind,
            });
            self.written.insert(name.clone(), definition);
        }
        self.to(&name)
    }

    fn static_reference(&mut self, name: &str) -> Value {
        let prefix = self.dialect.prefix();
        for (name, definition) in static_definitions::with_all_it_needs(name, prefix) {
            self.written.entry(name).or_insert(definition);
        }
        self.to(&static_definitions::full_name(name))
    }

    fn definition(&mut self, message: &'static MessageSchema) -> Value {
        let mut definition = match (message.form, self.dialect) {
            (JsonForm::Object, _) => self.object(message),
            (JsonForm::DateTime, _) => json!({"type": "string", "format": "date-time"}),
            (JsonForm::Duration, _) | (JsonForm::Quantity, Dialect::V2) => json!({"type": "string"}),
            (JsonForm::Quantity, Dialect::V3) => json!({"oneOf": [{"type": "string"}, {"type": "number"}]}),
            (JsonForm::IntOrString, Dialect::V2) => json!({"type": "string", "format": "int-or-string"}),
            (JsonForm::IntOrString, Dialect::V3) => {
                json!({"oneOf": [{"type": "integer"}, {"type": "string"}], "format": "int-or-string"})
            }
            (JsonForm::Any, _) if message.name != "JSON" => json!({"type": "object"}),
            (JsonForm::Any | JsonForm::SchemaOrList | JsonForm::SchemaOrBool | JsonForm::SchemaOrNames, _) => json!({}),
            (JsonForm::Strings, _) => json!({"type": "array", "items": {"type": "string"}}),
        };
        if !message.doc.is_empty() {
            definition["description"] = json!(message.doc);
        }
        definition
    }

    fn object(&mut self, message: &'static MessageSchema) -> Value {
        let mut properties = Map::new();
        let mut required = Vec::new();
        if message.kind.is_some() {
            properties.insert(
                "apiVersion".to_owned(),
                json!({"type": "string", "description": API_VERSION}),
            );
            properties.insert("kind".to_owned(), json!({"type": "string", "description": KIND}));
        }
        for field in message.json_fields() {
            let mut property = field::property(field, self);
            if (message.name, field.json_name) == ("ObjectMeta", "creationTimestamp") {
                property = with_description(property, CREATION_TIMESTAMP);
            }
            properties.insert(field.json_name.to_owned(), property);
            if field.required {
                required.push(field.json_name);
            }
        }
        let mut definition = json!({"type": "object"});
        if !properties.is_empty() {
            definition["properties"] = Value::Object(properties);
        }
        if !required.is_empty() {
            definition["required"] = json!(required);
        }
        if message.atomic {
            definition["x-kubernetes-map-type"] = json!("atomic");
        }
        let kinds = self.kinds_of(message);
        if !kinds.is_empty() {
            definition["x-kubernetes-group-version-kind"] = Value::Array(kinds);
        }
        definition
    }

    /// Returns the kinds whose objects have this message type.
    fn kinds_of(&self, message: &MessageSchema) -> Vec<Value> {
        let Some(kind) = message.kind else {
            return Vec::new();
        };
        if kind.kind == "DeleteOptions" {
            let of =
                |(group, version): &(String, String)| json!({"group": group, "kind": kind.kind, "version": version});
            return self.group_versions.iter().map(of).collect();
        }
        vec![json!({"group": kind.group, "kind": kind.kind, "version": kind.version})]
    }
}

fn with_description(mut schema: Value, description: &str) -> Value {
    schema["description"] = json!(description);
    schema
}
