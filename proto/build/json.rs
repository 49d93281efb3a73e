//! Generates the Rust code that reads and writes Kubernetes JSON, one `impl` per message.
//!
//! The generated code only names fields. `src/json` defines the format of values.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::descriptors::{Field, Message, ValueType};
use crate::names;

/// Messages whose JSON is not an object of their fields. Their code is in `src/scalars`.
const SCALARS: &[&str] = &[
    "kubernetes.authentication.v1.ExtraValue",
    "kubernetes.authorization.v1.ExtraValue",
    "kubernetes.certificates.v1.ExtraValue",
    "kubernetes.meta.v1.Duration",
    "kubernetes.meta.v1.FieldsV1",
    "kubernetes.meta.v1.IntOrString",
    "kubernetes.meta.v1.MicroTime",
    "kubernetes.meta.v1.Quantity",
    "kubernetes.meta.v1.RawExtension",
    "kubernetes.meta.v1.Time",
];

/// Messages that only occur in schemas of custom kinds. They have no types of their own: `src/scalars/json_schema.rs` keeps
/// them encoded, because a large schema needs a hundred times the memory as a tree of structs.
pub(crate) const SCHEMAS: &[&str] = &[
    "kubernetes.apiextensions.v1.ExternalDocumentation",
    "kubernetes.apiextensions.v1.JSON",
    "kubernetes.apiextensions.v1.JSONSchemaProps",
    "kubernetes.apiextensions.v1.JSONSchemaPropsOrArray",
    "kubernetes.apiextensions.v1.JSONSchemaPropsOrBool",
    "kubernetes.apiextensions.v1.JSONSchemaPropsOrStringArray",
    "kubernetes.apiextensions.v1.ValidationRule",
];

/// Full name of the metadata of API objects.
const OBJECT_META: &str = "kubernetes.meta.v1.ObjectMeta";

/// Maximum number of fields of a message, including inlined ones. The reader keeps one bit for each in one word.
const FIELDS_MAX: usize = 128;

/// Generates the code for one package.
pub(crate) fn generate(package: &str, messages: &BTreeMap<String, Message>) -> String {
    let mut code = String::new();
    let of_package = messages.values().filter(|message| message.package == package);
    for message in of_package.filter(|message| !has_own_code(message)) {
        write_message(&mut code, message, messages);
        if message.kind.is_some() {
            write_typed_object(&mut code, message);
        }
    }
    code
}

/// True if code for the message is not generated.
pub(crate) fn has_own_code(message: &Message) -> bool {
    [SCALARS, SCHEMAS].concat().contains(&message.full_name.as_str())
}

fn write_message(code: &mut String, message: &Message, messages: &BTreeMap<String, Message>) {
    let rust_name = names::message(&message.name);
    let names = json_names(message, messages);
    assert!(names.len() <= FIELDS_MAX, "{} has too many fields", message.full_name);
    let kind = message
        .kind
        .as_ref()
        .map_or("None".to_owned(), |(group, version, kind)| {
            format!("Some(({:?}, {kind:?}))", api_version(group, version))
        });

    let mut writes = String::new();
    let mut reads = String::new();
    let mut index = 0;
    for field in &message.fields {
        let ident = names::field_ident(&field.name);
        if field.inline {
            let count = json_names(inlined(field, messages), messages).len();
            let last = index + count - 1;
            let _ = writeln!(
                writes,
                "if let Some(inlined) = &self.{ident} {{ inlined.write_fields(write); }}"
            );
            let _ = writeln!(
                reads,
                "{index}..={last} => self.{ident}.get_or_insert_default().field_mut(index - {index}),"
            );
            index += count;
            continue;
        }
        let write = format!("write({:?}, self.{ident}.view());", field.json_name);
        let _ = if field.always {
            writeln!(writes, "{write}")
        } else {
            writeln!(writes, "if !self.{ident}.is_omitted() {{ {write} }}")
        };
        let _ = writeln!(reads, "{index} => &mut self.{ident},");
        index += 1;
    }
    let _ = write!(
        code,
        "
impl json::Fields for {rust_name} {{
    fn names(&self) -> &'static json::Names {{
        &json::Names {{ message: {name:?}, kind: {kind}, fields: &{names:?} }}
    }}
    fn write_fields(&self, write: &mut dyn FnMut(&str, json::View<'_>)) {{
        {writes}}}
    fn field_mut(&mut self, index: usize) -> &mut dyn json::Field {{
        match index {{
            {reads}_ => unreachable!(\"the index is that of a name\"),
        }}
    }}
}}
json::impl_serde!({rust_name});
",
        name = message.name,
    );
}

fn write_typed_object(code: &mut String, message: &Message) {
    let Some((group, version, kind)) = &message.kind else {
        return;
    };
    let has_metadata = message.fields.iter().any(|field| {
        field.json_name == "metadata" && matches!(&field.value, ValueType::Message(name) if name == OBJECT_META)
    });
    if !has_metadata {
        return;
    }
    let _ = write!(
        code,
        "
impl crate::TypedObject for {rust_name} {{
    const API_VERSION: &'static str = {api_version:?};
    const GROUP: &'static str = {group:?};
    const VERSION: &'static str = {version:?};
    const KIND: &'static str = {kind:?};
    fn metadata(&self) -> Option<&crate::api::meta::v1::ObjectMeta> {{ self.metadata.as_ref() }}
    fn metadata_mut(&mut self) -> &mut Option<crate::api::meta::v1::ObjectMeta> {{ &mut self.metadata }}
}}
",
        rust_name = names::message(&message.name),
        api_version = api_version(group, version),
    );
}

/// Returns the JSON names of a message's fields, with the fields of inlined messages.
fn json_names(message: &Message, messages: &BTreeMap<String, Message>) -> Vec<String> {
    let names = message.fields.iter().flat_map(|field| {
        if field.inline {
            json_names(inlined(field, messages), messages)
        } else {
            vec![field.json_name.clone()]
        }
    });
    names.collect()
}

fn inlined<'a>(field: &Field, messages: &'a BTreeMap<String, Message>) -> &'a Message {
    match &field.value {
        ValueType::Message(name) => &messages[name],
        ValueType::Scalar(_) => panic!("{} is inline but no message", field.json_name),
    }
}

fn api_version(group: &str, version: &str) -> String {
    if group.is_empty() {
        version.to_owned()
    } else {
        format!("{group}/{version}")
    }
}
