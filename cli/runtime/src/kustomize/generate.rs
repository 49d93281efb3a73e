//! Generates ConfigMaps and Secrets from files and literal values.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

use super::file::{Generator, GeneratorOptions, Kustomization};
use super::resource::{Resource, add};
use super::{invalid, read_file};
use crate::exit::Failure;

/// Length of a line of base64. `kustomize` breaks longer texts, and hashes them with the line breaks.
const LINE_CHARS: usize = 70;

/// A generated object, and how it joins the others.
pub(super) struct Generated {
    resource: Resource,
    behavior: Behavior,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Behavior {
    Create,
    Merge,
    Replace,
}

/// Generates the objects of a file.
pub(super) fn all(file: &Kustomization, folder: &Path) -> Result<Vec<Generated>> {
    let mut all = Vec::new();
    for (kind, generators) in [
        ("ConfigMap", &file.config_map_generator),
        ("Secret", &file.secret_generator),
    ] {
        for generator in generators {
            let made = one(kind, generator, &file.generator_options, folder);
            all.push(made.with_context(|| format!("generating the {kind} {:?}", generator.name))?);
        }
    }
    Ok(all)
}

fn one(kind: &str, generator: &Generator, common: &GeneratorOptions, folder: &Path) -> Result<Generated> {
    let behavior = match generator.behavior.as_str() {
        "" | "create" => Behavior::Create,
        "merge" => Behavior::Merge,
        "replace" => Behavior::Replace,
        other => return Err(invalid(format!("behavior: {other:?} must be create, merge or replace")).into()),
    };
    if generator.name.is_empty() {
        return Err(invalid("name: must be set").into());
    }
    let mut object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": generator.name}});
    if !generator.namespace.is_empty() {
        object["metadata"]["namespace"] = json!(generator.namespace);
    }
    let data = data(generator, folder)?;
    if kind == "Secret" {
        let secret_type = generator.secret_type.as_str();
        object["type"] = json!(if secret_type.is_empty() { "Opaque" } else { secret_type });
        let encoded = data.into_iter().map(|(key, bytes)| (key, Value::from(encoded(&bytes))));
        object["data"] = Value::Object(encoded.collect());
    } else {
        for (key, bytes) in data {
            match String::from_utf8(bytes) {
                Ok(text) => object["data"][key] = json!(text),
                Err(error) => object["binaryData"][key] = json!(encoded(error.as_bytes())),
            }
        }
    }
    let options = &generator.options;
    for (field, own, common) in [
        ("labels", &options.labels, &common.labels),
        ("annotations", &options.annotations, &common.annotations),
    ] {
        for (key, value) in common.iter().chain(own) {
            object["metadata"][field][key] = json!(value);
        }
    }
    if options.immutable || common.immutable {
        object["immutable"] = json!(true);
    }
    let mut resource = Resource::new(object);
    resource.needs_hash = !(options.disable_name_suffix_hash || common.disable_name_suffix_hash);
    Ok(Generated { resource, behavior })
}

fn encoded(bytes: &[u8]) -> String {
    let text = STANDARD.encode(bytes);
    if text.len() < LINE_CHARS {
        return text;
    }
    let lines = text.as_bytes().chunks(LINE_CHARS);
    lines
        .map(|line| format!("{}\n", String::from_utf8_lossy(line)))
        .collect()
}

/// Reads keys and values. A key may not be given twice.
fn data(generator: &Generator, folder: &Path) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut pairs: Vec<(String, Vec<u8>)> = Vec::new();
    for name in generator
        .envs
        .iter()
        .chain([&generator.env])
        .filter(|name| !name.is_empty())
    {
        let text =
            String::from_utf8(read_file(&folder.join(name))?).map_err(|_| invalid(format!("{name} is not text")))?;
        for line in text.trim_start_matches('\u{feff}').lines().map(str::trim_start) {
            if !line.is_empty() && !line.starts_with('#') {
                let (key, value) = line.split_once('=').unwrap_or((line, ""));
                pairs.push((key.to_owned(), value.as_bytes().to_vec()));
            }
        }
    }
    for literal in &generator.literals {
        let (key, value) = literal
            .split_once('=')
            .filter(|(key, _)| !key.is_empty())
            .ok_or_else(|| invalid(format!("literals: {literal:?} is not KEY=VALUE")))?;
        pairs.push((key.to_owned(), unquoted(value).as_bytes().to_vec()));
    }
    for source in &generator.files {
        let (key, path) = match source.split_once('=') {
            Some((key, path)) if !key.is_empty() && !path.is_empty() && !path.contains('=') => (key, path),
            Some(_) => return Err(invalid(format!("files: {source:?} is not [KEY=]FILE")).into()),
            None => (source.rsplit('/').next().unwrap_or(source), source.as_str()),
        };
        pairs.push((key.to_owned(), read_file(&folder.join(path))?));
    }
    let mut data = BTreeMap::new();
    for (key, value) in pairs {
        let is_valid = !key.is_empty() && key.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
        if !is_valid {
            return Err(invalid(format!("{key:?} is not a valid key")).into());
        }
        if data.insert(key.clone(), value).is_some() {
            return Err(invalid(format!("the key {key:?} is given twice")).into());
        }
    }
    Ok(data)
}

/// Removes one pair of quotes around a value.
fn unquoted(value: &str) -> &str {
    let inner = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    inner('"').or_else(|| inner('\'')).unwrap_or(value)
}

/// Adds a generated object, or combines it with the one that it names.
pub(super) fn absorb(all: &mut Vec<Resource>, generated: Generated) -> Result<(), Failure> {
    let Generated {
        resource: mut new,
        behavior,
    } = generated;
    let id = new.id();
    let old = all.iter_mut().find(|known| known.has_id(&id));
    let old = match (behavior, old) {
        (Behavior::Create, None) => return add(all, new),
        (Behavior::Create, Some(_)) => {
            let help = "set `behavior: merge` or `behavior: replace`";
            return Err(invalid(format!("{id} exists already")).help(help));
        }
        (Behavior::Merge | Behavior::Replace, None) => {
            return Err(invalid(format!(
                "{id} does not exist, so it cannot be merged or replaced"
            )));
        }
        (Behavior::Merge | Behavior::Replace, Some(old)) => old,
    };
    let kept: &[&str] = match behavior {
        Behavior::Merge => &["data", "binaryData"],
        Behavior::Create | Behavior::Replace => &[],
    };
    for field in kept {
        merge_maps(&mut new.value, &old.value, field);
    }
    let mut metadata = new.value["metadata"].take();
    for field in ["labels", "annotations"] {
        merge_maps(&mut metadata, &old.value["metadata"], field);
    }
    for field in ["name", "namespace"] {
        if let Some(value) = old.value["metadata"].get(field) {
            metadata[field] = value.clone();
        }
    }
    new.value["metadata"] = metadata;
    old.value = new.value;
    old.needs_hash &= new.needs_hash;
    Ok(())
}

/// Adds the entries of a map in `from` that `into` does not have.
fn merge_maps(into: &mut Value, from: &Value, field: &str) {
    let Some(from) = from.get(field).and_then(Value::as_object) else {
        return;
    };
    let own = into.get(field).and_then(Value::as_object).cloned().unwrap_or_default();
    let merged: Map<String, Value> = from.clone().into_iter().chain(own).collect();
    into[field] = Value::Object(merged);
}
