//! Builds the objects of a kustomization: a folder with a `kustomization.yaml`.
//!
//! This is a subset of `kustomize`, with the same output. Fields outside of it are refused, never ignored.

mod fields;
mod file;
mod generate;
mod images;
mod labels;
mod merge;
mod names;
mod patches;
mod replacements;
mod resource;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::{Value, json};
use trireme_proto::yaml;

use self::fields::{Missing, visit};
use self::file::Kustomization;
pub use self::resource::hash;
use self::resource::{Resource, sort};
use crate::exit::{Exit, Failure};
use crate::input::url::is_url;
use crate::limits;

/// Deepest nesting of kustomizations.
const DEPTH_MAX: usize = 32;
/// Annotation of an object that only serves the build.
const LOCAL_CONFIG: &str = "config.kubernetes.io/local-config";

/// Returns the objects of the kustomization in a folder.
pub fn build(folder: &Path) -> Result<Vec<Value>> {
    let folder = folder
        .canonicalize()
        .with_context(|| format!("cannot read {}", folder.display()))?;
    let mut builder = Builder { folders: Vec::new() };
    let (mut all, file) = builder.accumulate(&folder, Vec::new(), Role::Kustomization)?;
    for resource in &mut all {
        resource.add_hash();
    }
    names::update_references(&mut all)?;
    all.retain(|resource| {
        let local = &resource.value["metadata"]["annotations"][LOCAL_CONFIG];
        local.is_null() || local == "false"
    });
    sort(&mut all, file.sort_options.as_ref())?;
    Ok(all.into_iter().map(|resource| resource.value).collect())
}

/// Formats objects as one YAML text.
pub fn to_yaml(objects: &[Value]) -> String {
    let documents: Vec<String> = objects.iter().map(yaml::to_string).collect();
    documents.join("---\n")
}

/// Error in a kustomization.
fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(Exit::Invalid, message)
}

/// Use of a folder. A component changes the objects of the kustomization that names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Kustomization,
    Component,
}

struct Builder {
    /// Folders that are being read, outermost first.
    folders: Vec<PathBuf>,
}

impl Builder {
    /// Adds the objects of a folder to `all`, and changes them as its file says.
    fn accumulate(
        &mut self,
        folder: &Path,
        mut all: Vec<Resource>,
        role: Role,
    ) -> Result<(Vec<Resource>, Kustomization)> {
        if self.folders.iter().any(|known| known == folder) {
            return Err(invalid(format!("{} refers to itself", folder.display())).into());
        }
        if self.folders.len() == DEPTH_MAX {
            return Err(invalid(format!("kustomizations are nested more than {DEPTH_MAX} times")).into());
        }
        self.folders.push(folder.to_owned());
        let (path, file) = Kustomization::read(folder, role == Role::Component)?;
        let in_file = || path.display().to_string();
        for name in file.resources.iter().chain(&file.bases) {
            let added = self.resources(folder, name).with_context(in_file)?;
            for resource in added {
                resource::add(&mut all, resource).with_context(in_file)?;
            }
        }
        for generated in generate::all(&file, folder).with_context(in_file)? {
            generate::absorb(&mut all, generated).with_context(in_file)?;
        }
        for name in &file.components {
            let component = below(folder, name)?;
            all = self.accumulate(&component, all, Role::Component)?.0;
        }
        transform(&mut all, &file, folder).with_context(in_file)?;
        self.folders.pop();
        Ok((all, file))
    }

    /// Returns the objects of a file or of another kustomization.
    fn resources(&mut self, folder: &Path, name: &str) -> Result<Vec<Resource>> {
        let path = below(folder, name)?;
        if path.is_dir() {
            return Ok(self.accumulate(&path, Vec::new(), Role::Kustomization)?.0);
        }
        let objects = read_objects(&path)?;
        Ok(objects.into_iter().map(Resource::new).collect())
    }
}

/// Returns the path of a local file or folder.
fn below(folder: &Path, name: &str) -> Result<PathBuf> {
    let is_remote =
        is_url(name) || name.starts_with("git@") || name.starts_with("github.com/") || name.contains("?ref=");
    if is_remote {
        let help = "download it, and refer to the local copy";
        return Err(invalid(format!("{name:?} is not on this machine")).help(help).into());
    }
    let path = folder.join(name);
    path.canonicalize()
        .with_context(|| format!("cannot read {}", path.display()))
}

fn read_file(path: &Path) -> Result<Vec<u8>> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    if bytes.len() > limits::MANIFEST_MAX_BYTES {
        return Err(invalid(format!(
            "{} is larger than {} bytes",
            path.display(),
            limits::MANIFEST_MAX_BYTES
        ))
        .into());
    }
    Ok(bytes)
}

/// Reads the documents of a text.
fn documents(text: &str, place: &str) -> Result<Vec<Value>, Failure> {
    let read = yaml::read_with_two_booleans(text, &limits::MANIFEST_BOUNDS);
    let read = read.map_err(|error| invalid(format!("{place} is not YAML: {error}")))?;
    Ok(read.into_iter().map(|document| document.value).collect())
}

/// Reads the objects of a file. Lists are split.
fn read_objects(path: &Path) -> Result<Vec<Value>> {
    let place = path.display().to_string();
    let text = String::from_utf8(read_file(path)?).map_err(|_| invalid(format!("{place} is not UTF-8 text")))?;
    let mut objects = Vec::new();
    for document in documents(&text, &place)? {
        let is_list = document["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
        match document.get("items").and_then(Value::as_array).filter(|_| is_list) {
            Some(items) => objects.extend(items.iter().cloned()),
            None => objects.push(document),
        }
    }
    let is_object = |object: &Value| object["kind"].is_string() && object["apiVersion"].is_string();
    if let Some(other) = objects.iter().find(|object| !is_object(object)) {
        let kind = &other["kind"];
        return Err(invalid(format!(
            "{place} has a document without kind or apiVersion (kind: {kind})"
        ))
        .into());
    }
    Ok(objects)
}

/// Applies the changes of a file, in the order of `kustomize`.
fn transform(all: &mut Vec<Resource>, file: &Kustomization, folder: &Path) -> Result<()> {
    for patch in &file.patches_strategic_merge {
        patches::apply_strategic(all, patch, folder)?;
    }
    for patch in &file.patches {
        patches::apply(all, patch, folder)?;
    }
    if !file.namespace.is_empty() {
        set_namespace(all, &file.namespace);
        // Objects of two namespaces can have become one.
        for resource in std::mem::take(all) {
            resource::add(all, resource).context("namespace")?;
        }
    }
    for resource in all.iter_mut() {
        resource.add_prefix(&file.name_prefix);
        resource.add_suffix(&file.name_suffix);
    }
    labels::apply(all, file);
    for patch in &file.patches_json6902 {
        patches::apply(all, patch, folder)?;
    }
    for replicas in &file.replicas {
        set_replicas(all, &replicas.name, replicas.count)?;
    }
    for image in &file.images {
        for resource in all.iter_mut() {
            images::apply(&mut resource.value, image);
        }
    }
    replacements::apply(all, &file.replacements, folder)
}

fn set_namespace(all: &mut [Resource], namespace: &str) {
    for resource in all {
        resource.remember();
        let kind = resource.kind().to_owned();
        let value = &mut resource.value;
        let set = &mut |place: &mut Value| *place = Value::from(namespace);
        if kind == "Namespace" {
            visit(value, &["metadata", "name"], Missing::Create(Value::Null), set);
        }
        if kind == "APIService" {
            visit(
                value,
                &["spec", "service", "namespace"],
                Missing::Create(Value::Null),
                set,
            );
        }
        if kind == "CustomResourceDefinition" {
            let path = ["spec", "conversion", "webhook", "clientConfig", "service", "namespace"];
            visit(value, &path, Missing::Skip, set);
        }
        if kind.ends_with("RoleBinding") {
            // Other subjects change with the objects that they name.
            let subjects = value.get_mut("subjects").and_then(Value::as_array_mut);
            for subject in subjects.into_iter().flatten() {
                if subject["name"] == "default" {
                    subject["namespace"] = json!(namespace);
                }
            }
        }
        if resource.is_namespaced() {
            visit(
                &mut resource.value,
                &["metadata", "namespace"],
                Missing::Create(Value::Null),
                set,
            );
        }
    }
}

fn set_replicas(all: &mut [Resource], name: &str, count: i64) -> Result<(), Failure> {
    let is_meant = |resource: &&mut Resource| {
        let kinds = ["Deployment", "ReplicationController", "ReplicaSet", "StatefulSet"];
        kinds.contains(&resource.kind()) && resource.has_name(name)
    };
    let mut found = false;
    for resource in all.iter_mut().filter(is_meant) {
        resource.value["spec"]["replicas"] = json!(count);
        found = true;
    }
    if found {
        return Ok(());
    }
    Err(invalid(format!(
        "replicas: there is no deployment or other set of pods {name:?}"
    )))
}
