//! OpenAPI version 3 documents: one for each group version, and small ones for the paths above.

use serde_json::{Map, Value, json};

use super::{
    About, Dialect,
    definitions::Definitions,
    operation::{self, Content, Operation, path_parameter_description, path_parameters},
    parameters,
    v2::{add_extensions, reason},
};
use crate::discovery::{Group, Version};

/// Returns the paths of all documents below `/openapi/v3/`, such as `apis/apps/v1`.
pub fn paths(groups: &[Group]) -> Vec<String> {
    let mut paths = vec!["api".to_owned(), "apis".to_owned(), "version".to_owned()];
    for group in groups {
        if !group.name.is_empty() {
            paths.push(format!("apis/{}", group.name));
        }
        let versions = group.versions.iter().map(Version::path);
        paths.extend(versions.map(|path| path.trim_start_matches('/').to_owned()));
    }
    paths.sort();
    paths
}

/// Returns the document at one of the [`paths`], or `None` for an unknown path.
pub fn document(groups: &[Group], path: &str, about: About<'_>) -> Option<Value> {
    let operations = operations_of(groups, path)?;
    // Documents without custom kinds stay the same whatever custom groups there are.
    let is_own = |version: &&Version| {
        let is_custom = version.kinds.iter().all(|ops| ops.info().is_custom());
        !is_custom || version.path().trim_start_matches('/') == path
    };
    let versions: Vec<&Version> = versions(groups).filter(is_own).collect();
    let mut definitions = Definitions::new(Dialect::V3, &versions);
    let mut paths = Map::new();
    for operation in &operations {
        let path = paths
            .entry(operation.path.clone())
            .or_insert_with(|| json!({"parameters": of_path(&operation.path)}));
        path[operation.method] = write(operation, &mut definitions);
    }
    Some(json!({
        "openapi": "3.0.0",
        "info": {"title": about.title, "version": about.version},
        "paths": paths,
        "components": {"schemas": definitions.finish()},
    }))
}

/// Returns the versions of all groups.
pub(super) fn versions(groups: &[Group]) -> impl Iterator<Item = &Version> {
    groups.iter().flat_map(|group| &group.versions)
}

fn operations_of(groups: &[Group], path: &str) -> Option<Vec<Operation>> {
    match path {
        "api" => return Some(operation::of_core()),
        "apis" => return Some(operation::of_groups()),
        "version" => return Some(operation::of_server()),
        _ => {}
    }
    groups.iter().find_map(|group| {
        if !group.name.is_empty() && path.strip_prefix("apis/") == Some(group.name) {
            return Some(operation::of_group(group));
        }
        let version = group
            .versions
            .iter()
            .find(|version| version.path().trim_start_matches('/') == path)?;
        Some(operation::of_version(version))
    })
}

fn write(operation: &Operation, definitions: &mut Definitions) -> Value {
    let mut responses: Map<String, Value> = operation
        .answers
        .iter()
        .map(|(status, content)| {
            let answer = response(reason(*status), content, operation.produces, definitions);
            (status.to_string(), answer)
        })
        .collect();
    responses.insert("401".to_owned(), json!({"description": reason(401)}));
    let failure = response(
        "The request failed.",
        &Content::Meta("Status"),
        operation::OBJECT_TYPES,
        definitions,
    );
    responses.insert("default".to_owned(), failure);
    let mut value = json!({
        "description": operation.description,
        "operationId": operation.id,
        "responses": responses,
        "tags": [operation.tag],
    });
    let query: Vec<_> = operation.query.iter().map(|name| query(name)).collect();
    if !query.is_empty() {
        value["parameters"] = Value::Array(query);
    }
    if let Some(body) = &operation.body {
        let content = in_types(&body.content, body.consumes, definitions);
        value["requestBody"] = json!({"content": content, "required": body.required});
    }
    add_extensions(operation, &mut value);
    value
}

fn response(description: &str, content: &Content, types: &[&str], definitions: &mut Definitions) -> Value {
    json!({"description": description, "content": in_types(content, types, definitions)})
}

/// Returns the schema of the content for each media type.
fn in_types(content: &Content, types: &[&str], definitions: &mut Definitions) -> Map<String, Value> {
    let schema = definitions.content(content);
    types
        .iter()
        .map(|media_type| ((*media_type).to_owned(), json!({"schema": schema})))
        .collect()
}

fn of_path(path: &str) -> Vec<Value> {
    let in_path = path_parameters(path).into_iter().map(|name| {
        json!({
            "description": path_parameter_description(name), "in": "path", "name": name, "required": true,
            "schema": {"type": "string", "uniqueItems": true},
        })
    });
    in_path
        .chain(parameters::OF_PATHS.iter().map(|name| query(name)))
        .collect()
}

/// Parameters are repeated at each operation, because some clients do not resolve references.
fn query(name: &str) -> Value {
    let parameter = parameters::by_name(name);
    json!({
        "description": parameter.description, "in": "query", "name": parameter.name,
        "schema": {"type": parameter.kind, "uniqueItems": true},
    })
}
