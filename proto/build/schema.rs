//! Generates the schema table of all messages and fields, for `explain`, patches and validation.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::descriptors::{Message, Shape, ValueType};
use crate::modules::group_and_version;
use crate::{json, names};

/// Messages that server-side apply always treats as one value: references, because their parts are meaningless alone,
/// and selectors, because each requirement changes the selected set.
const ATOMIC_MESSAGES: &[&str] = &[
    "kubernetes.admissionregistration.v1.MatchResources",
    "kubernetes.admissionregistration.v1.NamedRuleWithOperations",
    "kubernetes.admissionregistration.v1.ParamKind",
    "kubernetes.admissionregistration.v1.ParamRef",
    "kubernetes.admissionregistration.v1.Variable",
    "kubernetes.autoscaling.v1.CrossVersionObjectReference",
    "kubernetes.core.v1.ConfigMapKeySelector",
    "kubernetes.core.v1.EndpointAddress",
    "kubernetes.core.v1.EndpointPort",
    "kubernetes.core.v1.FileKeySelector",
    "kubernetes.core.v1.LocalObjectReference",
    "kubernetes.core.v1.NodeSelector",
    "kubernetes.core.v1.NodeSelectorTerm",
    "kubernetes.core.v1.ObjectFieldSelector",
    "kubernetes.core.v1.ObjectReference",
    "kubernetes.core.v1.ResourceFieldSelector",
    "kubernetes.core.v1.ScopeSelector",
    "kubernetes.core.v1.SecretKeySelector",
    "kubernetes.core.v1.SecretReference",
    "kubernetes.core.v1.TopologySelectorTerm",
    "kubernetes.core.v1.TypedLocalObjectReference",
    "kubernetes.discovery.v1.EndpointPort",
    "kubernetes.meta.v1.LabelSelector",
    "kubernetes.meta.v1.OwnerReference",
    "kubernetes.networking.v1.ServiceBackendPort",
    "kubernetes.rbac.v1.RoleRef",
    "kubernetes.rbac.v1.Subject",
];

/// Generates the code that `src/schema.rs` includes.
pub(crate) fn generate(messages: &BTreeMap<String, Message>) -> String {
    let mut code = String::new();
    for (name, message) in messages {
        write_message(&mut code, name, message);
    }
    let table: Vec<String> = messages.keys().map(|name| format!("&{}", ident(name))).collect();
    let _ = writeln!(code, "static MESSAGES: &[&MessageSchema] = &[{}];", table.join(", "));
    code
}

/// Returns the expression for the size of a message's type. The parts of a custom resource's schema have no types.
fn size_of_type(message: &Message) -> String {
    if json::SCHEMAS.contains(&message.full_name.as_str()) {
        return "0".to_owned();
    }
    let (group, version) = group_and_version(&message.package);
    format!(
        "size_of::<crate::api::{group}::{version}::{}>()",
        names::message(&message.name)
    )
}

fn write_message(code: &mut String, full_name: &str, message: &Message) {
    let form = match message.name.as_str() {
        "Time" | "MicroTime" => "DateTime",
        "Duration" => "Duration",
        "Quantity" => "Quantity",
        "IntOrString" => "IntOrString",
        "FieldsV1" | "RawExtension" | "JSON" => "Any",
        "JSONSchemaPropsOrArray" => "SchemaOrList",
        "JSONSchemaPropsOrBool" => "SchemaOrBool",
        "JSONSchemaPropsOrStringArray" => "SchemaOrNames",
        "ExtraValue" => "Strings",
        _ => "Object",
    };
    let kind = message
        .kind
        .as_ref()
        .map_or("None".to_owned(), |(group, version, kind)| {
            format!("Some(Kind {{ group: {group:?}, version: {version:?}, kind: {kind:?} }})")
        });
    let fields = if form == "Object" {
        message.fields.as_slice()
    } else {
        &[]
    };
    assert!(fields.len() <= 64, "{full_name} has more fields than a word has bits");
    let mut places = Vec::new();
    let mut always = 0_u64;
    for (place, field) in fields.iter().enumerate() {
        let number = field.number as usize;
        places.resize(places.len().max(number + 1), 0);
        places[number] = place + 1;
        if field.always && !field.inline {
            always |= 1 << place;
        }
    }
    let size_bytes = size_of_type(message);
    let _ = writeln!(
        code,
        "static {}: MessageSchema = MessageSchema {{ full_name: {full_name:?}, name: {:?}, doc: {:?}, kind: {kind}, form: JsonForm::{form}, atomic: {}, places: &{places:?}, always: {always}, size_bytes: {size_bytes}, fields: &[",
        ident(full_name),
        message.name,
        message.doc,
        ATOMIC_MESSAGES.contains(&full_name),
    );
    for field in fields {
        let shape = match field.shape {
            Shape::Plain | Shape::Optional => "Single",
            Shape::List => "List",
            Shape::Map => "Map",
        };
        let value = match &field.value {
            ValueType::Scalar(scalar) => format!("Scalar(Scalar::{scalar})"),
            ValueType::Message(name) => format!("Message(&{})", ident(name)),
        };
        let merge_key = if field.merge_key.is_empty() {
            "None".to_owned()
        } else {
            format!("Some({:?})", field.merge_key)
        };
        let default_value = if field.default_value.is_empty() {
            "None".to_owned()
        } else {
            format!("Some({:?})", field.default_value)
        };
        let list_type = match field.list_type.as_str() {
            "" => "Unspecified",
            "atomic" => "Atomic",
            "set" => "Set",
            "map" => "Map",
            other => panic!("{full_name}.{}: unknown list_type {other}", field.json_name),
        };
        let _ = writeln!(
            code,
            "FieldSchema {{ json_name: {:?}, number: {}, doc: {:?}, shape: Shape::{shape}, value: ValueType::{value}, inline: {}, by_value: {}, optional: {}, always: {}, required: {}, merge_key: {merge_key}, merge: {}, retain_keys: {}, replace: {}, list_type: ListType::{list_type}, list_map_keys: &{:?}, atomic: {}, granular: {}, default_value: {default_value} }},",
            field.json_name,
            field.number,
            field.doc,
            field.inline,
            field.by_value,
            field.shape == Shape::Optional,
            field.always,
            field.required,
            field.merge || !field.merge_key.is_empty(),
            field.retain_keys,
            field.replace,
            field.list_map_keys,
            field.atomic,
            field.granular,
        );
    }
    code.push_str("] };\n");
}

/// Returns the name of a message's static.
fn ident(full_name: &str) -> String {
    full_name.replace('.', "_").to_uppercase()
}
