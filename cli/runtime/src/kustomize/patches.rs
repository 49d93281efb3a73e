//! Applies patches: strategic merge patches, and lists of operations (RFC 6902).

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use regex::Regex;
use serde_json::Value;
use trireme_apimachinery::patch;
use trireme_apimachinery::patch::PatchType;
use trireme_proto::selector::LabelSelector;

use super::file::{Patch, PatchOptions, Selector};
use super::merge::merge;
use super::resource::{Id, Resource};
use super::{documents, invalid, read_file};
use crate::apply::three_way::schema_of;
use crate::exit::Failure;

/// Applies a patch of the field `patchesStrategicMerge`: a file, or the patch itself.
pub(super) fn apply_strategic(all: &mut Vec<Resource>, patch: &str, folder: &Path) -> Result<()> {
    let is_file = !patch.contains('\n') && folder.join(patch).is_file();
    let (path, patch) = if is_file { (patch, "") } else { ("", patch) };
    let patch = Patch {
        path: path.to_owned(),
        patch: patch.to_owned(),
        ..Patch::default()
    };
    apply(all, &patch, folder)
}

/// Applies a patch to the objects that it selects.
pub(super) fn apply(all: &mut Vec<Resource>, patch: &Patch, folder: &Path) -> Result<()> {
    let (text, place) = match (patch.path.as_str(), patch.patch.as_str()) {
        ("", "") => return Err(invalid("patches: set `path` or `patch`").into()),
        ("", text) => (text.to_owned(), "a patch".to_owned()),
        (path, "") => {
            let text = read_file(&folder.join(path))?;
            (
                String::from_utf8(text).map_err(|_| invalid(format!("{path} is not text")))?,
                path.to_owned(),
            )
        }
        _ => return Err(invalid("patches: set either `path` or `patch`").into()),
    };
    let documents = documents(&text, &place)?;
    if let [operations @ Value::Array(_)] = documents.as_slice() {
        let target = patch.target.as_ref();
        let target = target.ok_or_else(|| invalid(format!("{place} is a list of operations, so it needs a target")))?;
        let selected = Selected::new(target)?;
        for resource in all.iter_mut().filter(|resource| selected.includes(resource)) {
            resource.remember();
            let patched = patch::apply(
                None,
                PatchType::Json,
                &resource.value,
                operations.to_string().as_bytes(),
            );
            resource.value = patched.with_context(|| format!("{place} does not fit {}", resource.id()))?;
        }
        return Ok(());
    }
    if let Some(target) = &patch.target {
        let [document] = documents.as_slice() else {
            return Err(invalid(format!("{place} has a target, so it must have one document")).into());
        };
        let selected = Selected::new(target)?;
        merge_into(all, document, patch.options, |resource| selected.includes(resource));
        return Ok(());
    }
    for document in &documents {
        let id = Id::of(document);
        if !all.iter().any(|resource| resource.has_id(&id)) {
            let help = "correct apiVersion, kind and name, or set a target";
            return Err(invalid(format!("{place}: there is no {id} to patch")).help(help).into());
        }
        merge_into(all, document, patch.options, |resource| resource.has_id(&id));
    }
    Ok(())
}

/// Merges a patch into objects. It can delete them.
fn merge_into(all: &mut Vec<Resource>, patch: &Value, options: PatchOptions, is_meant: impl Fn(&Resource) -> bool) {
    all.retain_mut(|resource| {
        if !is_meant(resource) {
            return true;
        }
        let old = resource.value.clone();
        let Some(mut new) = merge(schema_of(&old), old.clone(), patch) else {
            return false;
        };
        // The patch only names the object by these fields.
        new["apiVersion"] = old["apiVersion"].clone();
        if !options.allow_kind_change {
            new["kind"] = old["kind"].clone();
        }
        for field in ["name", "namespace"] {
            if field == "name" && options.allow_name_change {
                continue;
            }
            match old["metadata"].get(field) {
                Some(value) => new["metadata"][field] = value.clone(),
                None => drop(
                    new["metadata"]
                        .as_object_mut()
                        .and_then(|metadata| metadata.remove(field)),
                ),
            }
        }
        if options.allow_name_change || options.allow_kind_change {
            resource.remember();
        }
        resource.value = new;
        true
    });
}

/// A selector that is ready to use.
pub(super) struct Selected {
    group: Option<Regex>,
    version: Option<Regex>,
    kind: Option<Regex>,
    name: Option<Regex>,
    namespace: Option<Regex>,
    labels: LabelSelector,
    annotations: LabelSelector,
}

impl Selected {
    pub(super) fn new(selector: &Selector) -> Result<Self, Failure> {
        let pattern = |text: &String| {
            let whole = (!text.is_empty()).then(|| Regex::new(&format!("^(?:{text})$")));
            whole.transpose().map_err(|error| invalid(error.to_string()))
        };
        let labels = |text: &String| text.parse().map_err(|error| invalid(format!("{text:?}: {error}")));
        Ok(Self {
            group: pattern(&selector.group)?,
            version: pattern(&selector.version)?,
            kind: pattern(&selector.kind)?,
            name: pattern(&selector.name)?,
            namespace: pattern(&selector.namespace)?,
            labels: labels(&selector.label_selector)?,
            annotations: labels(&selector.annotation_selector)?,
        })
    }

    /// Returns true if the selector fits the object, with its present or an earlier name.
    pub(super) fn includes(&self, resource: &Resource) -> bool {
        let fits = |pattern: &Option<Regex>, text: &str| pattern.as_ref().is_none_or(|pattern| pattern.is_match(text));
        let (now, original) = (resource.id(), resource.original());
        let is_namespace = |namespace: &str| {
            let namespace = if namespace.is_empty() { "default" } else { namespace };
            fits(&self.namespace, namespace)
        };
        let texts = |field: &str| -> BTreeMap<String, String> {
            let map = resource.value["metadata"].get(field).and_then(Value::as_object);
            let texts = map.into_iter().flatten();
            texts
                .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
                .collect()
        };
        fits(&self.group, &now.group)
            && fits(&self.version, &now.version)
            && fits(&self.kind, &now.kind)
            && (fits(&self.name, &now.name) || fits(&self.name, &original.name))
            && (is_namespace(&now.namespace) || is_namespace(&original.namespace))
            && self.labels.matches(&texts("labels"))
            && self.annotations.matches(&texts("annotations"))
    }
}
