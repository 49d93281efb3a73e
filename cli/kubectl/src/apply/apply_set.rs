//! `apply --prune --applyset`: deletes what earlier applies of a set of manifests have made, by `kubectl`'s ApplySet (KEP-3659).
//!
//! A parent object names the kinds and namespaces of the members. Each member has a label with the id of the set. The parent is
//! written before the members, so that an interrupted apply loses none.

use std::collections::BTreeSet;

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::json;
use sha2::{Digest, Sha256};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::input::manifest::Document;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::resolve::reference;
use trireme_cli_runtime::resources::{Patch, WriteOptions};
use trireme_cli_runtime::write_args::DryRun;
use trireme_proto::v1::{ApiResource, PatchType, ResourceRef};

use super::Applier;
use super::prune::{Pruning, identity};

/// Label of the parent with the id of its set.
const ID: &str = "applyset.kubernetes.io/id";
/// Label of a member with the id of its set.
const PART_OF: &str = "applyset.kubernetes.io/part-of";
/// Label of the definition of a custom kind that can be a parent.
const IS_PARENT_TYPE: &str = "applyset.kubernetes.io/is-parent-type";
/// Annotation of the parent with the program that manages the set.
const TOOLING: &str = "applyset.kubernetes.io/tooling";
/// Annotation of the parent with the kinds of the members.
const KINDS: &str = "applyset.kubernetes.io/contains-group-kinds";
/// Annotation of the parent with the namespaces of the members, except its own.
const NAMESPACES: &str = "applyset.kubernetes.io/additional-namespaces";

/// Name of the program, without its version. A set belongs to one program, and this one has the sets of `kubectl`.
const TOOL: &str = "kubectl";
/// Owner of the parent's labels and annotations.
const MANAGER: &str = "kubectl-applyset";

/// Kinds, such as `Deployment.apps`, and namespaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Extent {
    kinds: BTreeSet<String>,
    namespaces: BTreeSet<String>,
}

/// A set of applied objects.
pub(super) struct ApplySet {
    parent: ApiResource,
    place: ResourceRef,
    id: String,
    before: Extent,
    after: Extent,
}

impl ApplySet {
    /// Reads a set and adds the objects of the manifests. `parent` is TYPE/NAME, or the name of a Secret.
    pub(super) async fn open(parent: &str, documents: &mut [Document], applier: &Applier<'_>) -> Result<Self> {
        let (kind, name) = parent.split_once('/').unwrap_or(("secrets", parent));
        let parent = applier.discovery.resource(kind)?.clone();
        if parent.namespaced && !applier.session.namespace_is_explicit {
            let failure = Failure::usage("namespace is required to use namespace-scoped ApplySet");
            return Err(failure.help("pass -n NAMESPACE").into());
        }
        let place = reference(&parent, &applier.session.namespace, name);
        let id = id_of(&place, &parent);
        let before = read(&parent, &place, &id, applier).await?;
        let mut after = Extent::default();
        for document in documents {
            let (resource, object) = applier.place(document)?;
            after.kinds.insert(group_kind(&resource));
            if resource.namespaced {
                after.namespaces.insert(object.namespace().to_owned());
            }
            document.object = labelled(&document.object, &id)?;
        }
        let set = Self {
            parent,
            place,
            id,
            before,
            after,
        };
        let all = Extent {
            kinds: &set.before.kinds | &set.after.kinds,
            namespaces: &set.before.namespaces | &set.after.namespaces,
        };
        set.write(&all, applier).await?;
        Ok(set)
    }

    /// Deletes the members that are not among `applied`. Returns them.
    pub(super) async fn prune(&self, applied: &[Object], applier: &Applier<'_>) -> Result<Vec<Object>> {
        let pruning = Pruning {
            labels: &format!("{PART_OF}={}", self.id),
            kept: applied.iter().map(identity).collect(),
            namespaces: self.before.namespaces.iter().map(String::as_str).collect(),
            is_member: |_| true,
        };
        let resources = applier.discovery.resources();
        // Of several versions, one is enough. A kind that is gone has no objects.
        let kinds = self.before.kinds.iter();
        let kinds = kinds.filter_map(|kind| resources.iter().find(|resource| group_kind(resource) == *kind));
        let pruned = pruning.prune(kinds, applier).await?;
        self.write(&self.after, applier).await?;
        Ok(pruned)
    }

    /// Writes the kinds and namespaces of the members to the parent.
    async fn write(&self, extent: &Extent, applier: &Applier<'_>) -> Result<()> {
        if applier.write.dry_run == DryRun::Client {
            return Ok(());
        }
        let others = extent.namespaces.iter().filter(|name| **name != self.place.namespace);
        let joined = |names: Vec<&str>| names.join(",");
        let mut parent = json!({
            "apiVersion": trireme_cli_runtime::resolve::api_version(&self.parent),
            "kind": self.parent.kind,
            "metadata": {
                "name": self.place.name,
                "labels": {ID: self.id},
                "annotations": {
                    TOOLING: concat!("kubectl/v", env!("CARGO_PKG_VERSION")),
                    KINDS: joined(extent.kinds.iter().map(String::as_str).collect()),
                    NAMESPACES: joined(others.map(String::as_str).collect()),
                },
            },
        });
        if self.parent.namespaced {
            parent["metadata"]["namespace"] = self.place.namespace.as_str().into();
        }
        let patch = Patch {
            force: true,
            ..Patch::new(PatchType::Apply, &parent)
        };
        let options = WriteOptions {
            field_manager: Some(MANAGER.to_owned()),
            ..applier.write.options()
        };
        applier.resources.patch(&self.place, patch, &options, false).await?;
        Ok(())
    }
}

/// Returns `Deployment.apps`, or only the kind in the core group.
fn group_kind(resource: &ApiResource) -> String {
    let dot = if resource.group.is_empty() { "" } else { "." };
    format!("{}{dot}{}", resource.kind, resource.group)
}

/// Returns the id of the set with this parent.
fn id_of(place: &ResourceRef, parent: &ApiResource) -> String {
    let name = [place.name.as_str(), &place.namespace, &parent.kind, &parent.group].join(".");
    format!("applyset-{}-v1", URL_SAFE_NO_PAD.encode(Sha256::digest(name)))
}

/// Returns the object as a member of a set.
fn labelled(object: &Object, id: &str) -> Result<Object> {
    if object.texts("/metadata/labels").contains_key(PART_OF) {
        let message = format!("ApplySet label {PART_OF:?} already set in input data");
        return Err(Failure::new(Exit::Invalid, message).into());
    }
    let mut value = object.value().clone();
    value["metadata"]["labels"][PART_OF] = id.into();
    Ok(Object::new(value)?)
}

/// Returns the kinds and namespaces of the members, from the parent. A ConfigMap or Secret need not exist yet.
async fn read(parent: &ApiResource, place: &ResourceRef, id: &str, applier: &Applier<'_>) -> Result<Extent> {
    let is_usual = parent.group.is_empty() && ["configmaps", "secrets"].contains(&parent.plural.as_str());
    if !is_usual {
        let definitions = applier.discovery.resource("customresourcedefinitions")?;
        let definition = reference(definitions, "", &format!("{}.{}", parent.plural, parent.group));
        let definition = applier.resources.get_opt(&definition).await?;
        if !definition.is_some_and(|definition| definition.texts("/metadata/labels").contains_key(IS_PARENT_TYPE)) {
            let message = format!("resource {:?} is not permitted as an ApplySet parent", parent.plural);
            let help =
                format!("use a Secret or a ConfigMap, or give the definition of the kind the label {IS_PARENT_TYPE}");
            return Err(Failure::usage(message).help(help).into());
        }
    }
    match applier.resources.get_opt(place).await? {
        Some(object) => Ok(extent_of(&object, place, id)?),
        None if is_usual => Ok(Extent::default()),
        None => Err(Failure::new(
            Exit::NotFound,
            "custom resource ApplySet parents cannot be created automatically",
        )
        .into()),
    }
}

/// Reads the annotations of a parent. Refuses an object that is no parent, or that of another program.
fn extent_of(parent: &Object, place: &ResourceRef, id: &str) -> Result<Extent, Failure> {
    let refused = |reason: String| {
        let message = format!(
            "ApplySet parent object {:?} already exists and {reason}",
            parent.title()
        );
        Failure::new(Exit::Conflict, message).help("name another object with --applyset")
    };
    let tooling = parent.annotation(TOOLING);
    let tooling = tooling.ok_or_else(|| refused(format!("is missing required annotation {TOOLING:?}")))?;
    let tool = tooling.rsplit_once('/').map_or(tooling, |(tool, _)| tool);
    if tool != TOOL {
        return Err(refused(format!("is managed by tooling {tool:?} instead of {TOOL:?}")));
    }
    if parent.texts("/metadata/labels").get(ID) != Some(&id) {
        return Err(refused(format!("has incorrect value for label {ID:?} (want: {id})")));
    }
    let kinds = parent.annotation(KINDS);
    let kinds = kinds.ok_or_else(|| refused(format!("is missing required annotation {KINDS:?}")))?;
    let names = |text: &str| {
        text.split(',')
            .filter(|name| !name.is_empty())
            .map(str::to_owned)
            .collect()
    };
    let mut namespaces: BTreeSet<String> = names(parent.annotation(NAMESPACES).unwrap_or_default());
    if !place.namespace.is_empty() {
        namespaces.insert(place.namespace.clone());
    }
    Ok(Extent {
        kinds: names(kinds),
        namespaces,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn secrets() -> ApiResource {
        ApiResource {
            kind: "Secret".to_owned(),
            plural: "secrets".to_owned(),
            version: "v1".to_owned(),
            namespaced: true,
            ..ApiResource::default()
        }
    }

    #[test]
    fn a_set_has_the_id_that_kubectl_gives_it() {
        let place = reference(&secrets(), "test", "my-set");
        assert_eq!(
            id_of(&place, &secrets()),
            "applyset-0eFHV8ySqp7XoShsGvyWFQD3s96yqwHmzc4e0HR1dsY-v1"
        );
    }

    #[test]
    fn a_parent_names_kinds_and_namespaces() {
        let place = reference(&secrets(), "shop", "all");
        let parent = |tool: &str, id: &str| {
            let annotations = json!({TOOLING: tool, KINDS: "ConfigMap,Deployment.apps", NAMESPACES: "db"});
            let metadata = json!({"name": "all", "labels": {ID: id}, "annotations": annotations});
            Object::new(json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})).unwrap()
        };
        let read = |tool: &str, id: &str| extent_of(&parent(tool, id), &place, "x").map_err(|failure| failure.message);
        let extent = read("kubectl/v1.32.0", "x").unwrap();
        assert_eq!(extent.kinds, ["ConfigMap", "Deployment.apps"].map(str::to_owned).into());
        assert_eq!(extent.namespaces, ["db", "shop"].map(str::to_owned).into());
        assert!(
            read("helm/v3", "x")
                .unwrap_err()
                .contains("managed by tooling \"helm\"")
        );
        assert!(read("kubectl/v1.32.0", "y").unwrap_err().contains("incorrect value"));
    }

    #[test]
    fn an_object_is_in_one_set() {
        let object = Object::new(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}})).unwrap();
        let member = labelled(&object, "x").unwrap();
        assert_eq!(member.text("/metadata/labels/applyset.kubernetes.io~1part-of"), "x");
        assert!(labelled(&member, "y").is_err());
    }
}
