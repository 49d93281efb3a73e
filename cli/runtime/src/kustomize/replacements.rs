//! Copies fields from one object to others.

use std::path::Path;

use anyhow::Result;
use serde_json::{Map, Value, json};

use super::file::{FieldOptions, ReplacementEntry, Source, Target};
use super::patches::Selected;
use super::resource::Resource;
use super::{documents, invalid, read_file};
use crate::exit::Failure;

const DEFAULT_PATH: &str = "metadata.name";

/// Makes the replacements of a file, in order.
pub(super) fn apply(all: &mut [Resource], entries: &[ReplacementEntry], folder: &Path) -> Result<()> {
    for entry in entries {
        if entry.path.is_empty() {
            replace(all, entry)?;
            continue;
        }
        let place = &entry.path;
        let text =
            String::from_utf8(read_file(&folder.join(place))?).map_err(|_| invalid(format!("{place} is not text")))?;
        for document in documents(&text, place)? {
            let entries = if document.is_array() {
                document
            } else {
                json!([document])
            };
            let entries: Vec<ReplacementEntry> =
                serde_json::from_value(entries).map_err(|error| invalid(format!("{place}: {error}")))?;
            for entry in &entries {
                replace(all, entry)?;
            }
        }
    }
    Ok(())
}

fn replace(all: &mut [Resource], entry: &ReplacementEntry) -> Result<(), Failure> {
    let value = match (&entry.source, &entry.source_value) {
        (Some(source), None) => value_of(all, source)?,
        (None, Some(text)) => json!(text),
        _ => return Err(invalid("replacements: set either `source` or `sourceValue`")),
    };
    for target in &entry.targets {
        let selected = Selected::new(&target.select)?;
        let rejected = target.reject.iter().map(Selected::new).collect::<Result<Vec<_>, _>>()?;
        let is_meant = |resource: &&mut Resource| {
            selected.includes(resource) && !rejected.iter().any(|rejected| rejected.includes(resource))
        };
        for resource in all.iter_mut().filter(is_meant) {
            write(resource, target, &value)?;
        }
    }
    Ok(())
}

/// Returns the field that a replacement copies.
fn value_of(all: &[Resource], source: &Source) -> Result<Value, Failure> {
    let fits = |wanted: &str, own: &str| wanted.is_empty() || wanted == own;
    let is_source = |resource: &&Resource| {
        let id = resource.id();
        fits(&source.group, &id.group)
            && fits(&source.version, &id.version)
            && fits(&source.kind, &id.kind)
            && (source.name.is_empty() || resource.has_name(&source.name))
            && fits(&source.namespace, &id.namespace)
    };
    let found: Vec<&Resource> = all.iter().filter(is_source).collect();
    let title = format!("{} {:?}", source.kind, source.name);
    let [resource] = found.as_slice() else {
        return Err(invalid(format!(
            "replacements: {} objects fit the source {title}",
            found.len()
        )));
    };
    let path = or_default(&source.field_path);
    let mut value = resource.value.clone();
    let mut found = None;
    walk(&mut value, &split(path), None, &mut |place| found = Some(place.clone()));
    let found = found.filter(|value| !value.is_null());
    let value = found.ok_or_else(|| invalid(format!("replacements: {title} has no field {path}")))?;
    let options = &source.options;
    if options.delimiter.is_empty() {
        return Ok(value);
    }
    let text = text_of(&value);
    let part = usize::try_from(options.index)
        .ok()
        .and_then(|index| text.split(&options.delimiter).nth(index));
    let part = part.ok_or_else(|| invalid(format!("replacements: {text:?} has no part {}", options.index)))?;
    Ok(json!(part))
}

fn or_default(path: &str) -> &str {
    if path.is_empty() { DEFAULT_PATH } else { path }
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn write(resource: &mut Resource, target: &Target, value: &Value) -> Result<(), Failure> {
    let options = &target.options;
    let default = [DEFAULT_PATH.to_owned()];
    let paths = if target.field_paths.is_empty() {
        &default[..]
    } else {
        &target.field_paths
    };
    for path in paths {
        let create = options.create.then(|| match value {
            Value::Object(_) => json!({}),
            Value::Array(_) => json!([]),
            _ => json!(""),
        });
        let mut count = 0;
        walk(&mut resource.value, &split(path), create.as_ref(), &mut |place| {
            *place = combined(place, value, options);
            count += 1;
        });
        if count == 0 {
            let help = "correct the path, or set `create: true`";
            return Err(invalid(format!("replacements: {} has no field {path}", resource.id())).help(help));
        }
    }
    Ok(())
}

/// Returns the new value of a field. A number or boolean keeps its type if the text allows that.
fn combined(old: &Value, value: &Value, options: &FieldOptions) -> Value {
    if !options.delimiter.is_empty() {
        let (old, new) = (text_of(old), text_of(value));
        let mut parts: Vec<&str> = old.split(&options.delimiter).collect();
        match usize::try_from(options.index) {
            Err(_) => parts.insert(0, &new),
            Ok(index) if index < parts.len() => parts[index] = &new,
            Ok(_) => parts.push(&new),
        }
        return json!(parts.join(&options.delimiter));
    }
    match (old, value) {
        (Value::String(_), scalar @ (Value::Number(_) | Value::Bool(_))) => json!(scalar.to_string()),
        (Value::Number(_) | Value::Bool(_), Value::String(text)) => {
            serde_json::from_str(text).unwrap_or_else(|_| value.clone())
        }
        _ => value.clone(),
    }
}

/// Splits `spec.containers.[name=web].image`. Brackets also protect dots: `metadata.annotations.[a.b/c]`.
fn split(path: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut depth = 0_usize;
    let mut is_escaped = false;
    for character in path.chars() {
        match character {
            '.' if depth == 0 && !is_escaped => parts.push(String::new()),
            '\\' if !is_escaped => {
                is_escaped = true;
                continue;
            }
            other => {
                match other {
                    '[' => depth += 1,
                    ']' => depth = depth.saturating_sub(1),
                    _ => {}
                }
                parts.last_mut().expect("it begins with one").push(other);
            }
        }
        is_escaped = false;
    }
    let plain = |part: String| match part.strip_prefix('[').and_then(|part| part.strip_suffix(']')) {
        Some(inner) if !inner.contains('=') => inner.to_owned(),
        _ => part,
    };
    parts.into_iter().map(plain).collect()
}

/// Calls `set` for each value at the path. `create` is the value of a missing field.
fn walk(value: &mut Value, path: &[String], create: Option<&Value>, set: &mut dyn FnMut(&mut Value)) {
    let Some((name, rest)) = path.split_first() else {
        return set(value);
    };
    match value {
        Value::Array(items) => {
            let condition = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
            let condition = condition.and_then(|condition| condition.split_once('='));
            let position = name.parse::<usize>().ok();
            for (index, item) in items.iter_mut().enumerate() {
                let is_meant = match condition {
                    Some(("", text)) => text_of(item) == text,
                    Some((key, text)) => item.get(key).is_some_and(|value| text_of(value) == text),
                    None => name == "*" || position == Some(index),
                };
                if is_meant {
                    walk(item, rest, create, set);
                }
            }
        }
        Value::Object(map) => {
            if let Some(create) = create.filter(|_| !map.contains_key(name)) {
                let new = if rest.is_empty() {
                    create.clone()
                } else {
                    Value::Object(Map::new())
                };
                map.insert(name.clone(), new);
            }
            if let Some(inner) = map.get_mut(name) {
                walk(inner, rest, create, set);
            }
        }
        _ => {}
    }
}
