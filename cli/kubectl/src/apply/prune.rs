//! `apply --prune`: deletes objects that were applied before, and that the manifests no longer have.

use std::collections::BTreeSet;
use std::str::FromStr;

use anyhow::Result;
use clap::Args;
use trireme_admission::apply::LAST_APPLIED;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::input::manifest;
use trireme_cli_runtime::input::manifest::Document;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::selected::LabelSelectorArgs;
use trireme_cli_runtime::write_args::DryRun;
use trireme_proto::v1::{ApiResource, DeleteRequest};

use super::Applier;

/// Kinds that are pruned if none is named.
const USUAL: [&str; 16] = [
    "core/v1/ConfigMap",
    "core/v1/Endpoints",
    "core/v1/Namespace",
    "core/v1/PersistentVolumeClaim",
    "core/v1/PersistentVolume",
    "core/v1/Pod",
    "core/v1/ReplicationController",
    "core/v1/Secret",
    "core/v1/Service",
    "batch/v1/Job",
    "batch/v1/CronJob",
    "networking.k8s.io/v1/Ingress",
    "apps/v1/DaemonSet",
    "apps/v1/Deployment",
    "apps/v1/ReplicaSet",
    "apps/v1/StatefulSet",
];

/// Flags of pruning.
#[derive(Debug, Args)]
pub(crate) struct PruneArgs {
    /// Delete objects that were applied before and are no longer in the manifests; needs -l or --all
    #[arg(long)]
    prune: bool,
    /// With --prune: objects with any labels
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    labels: LabelSelectorArgs,
    /// With --prune: only objects of this kind, such as core/v1/ConfigMap; repeatable
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    prune_allowlist: Vec<PrunedKind>,
}

/// A kind as GROUP/VERSION/KIND.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PrunedKind {
    group: String,
    version: String,
    kind: String,
}

impl FromStr for PrunedKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts: Vec<&str> = text.split('/').collect();
        let [group, version, kind] = parts.as_slice() else {
            return Err("GROUP/VERSION/KIND is expected, such as core/v1/ConfigMap".to_owned());
        };
        Ok(Self {
            group: if *group == "core" { "" } else { group }.to_owned(),
            version: (*version).to_owned(),
            kind: (*kind).to_owned(),
        })
    }
}

impl PrunedKind {
    fn is(&self, resource: &ApiResource) -> bool {
        self.group == resource.group && self.version == resource.version && self.kind == resource.kind
    }
}

impl PruneArgs {
    /// Refuses flags that would delete more or less than is meant.
    pub(super) fn check(&self, server_side: bool, force: bool) -> Result<(), Failure> {
        let message = if self.all && !self.labels.selector.is_empty() {
            "cannot set --all and --selector at the same time"
        } else if self.prune && force {
            "--force cannot be used with --prune"
        } else if self.prune && !self.all && self.labels.selector.is_empty() {
            "all resources selected for prune without explicitly passing --all. To prune all resources, pass the --all flag. If \
             you did not mean to prune all resources, specify a label selector"
        } else if self.prune && server_side {
            // They have no annotation that would tell them from objects of others.
            "--prune is in alpha and doesn't currently work on objects created by server-side apply"
        } else {
            return Ok(());
        };
        Err(Failure::usage(message))
    }

    /// Keeps only the documents with the wanted labels.
    pub(crate) fn select(&self, documents: &mut Vec<Document>) -> Result<(), Failure> {
        manifest::select(documents, &self.labels.selector)
    }

    /// Refuses a kind that the server does not have.
    pub(crate) fn check_kinds(&self, discovery: &Discovery) -> Result<(), Failure> {
        let is_missing = |kind: &&PrunedKind| !discovery.resources().iter().any(|resource| kind.is(resource));
        match self.prune_allowlist.iter().find(is_missing) {
            None => Ok(()),
            Some(PrunedKind { group, version, kind }) => {
                let message = format!("no matches for kind {kind:?} in group {group:?} and version {version:?}");
                Err(Failure::new(Exit::NotFound, message).help("see `trireme api-resources` for the kinds that exist"))
            }
        }
    }

    /// Deletes what was applied before and is not among `applied`. Returns the deleted objects.
    pub(crate) async fn prune(&self, applied: &[Object], applier: &Applier<'_>) -> Result<Vec<Object>> {
        if !self.prune {
            return Ok(Vec::new());
        }
        let usual = || USUAL.iter().filter_map(|kind| kind.parse().ok()).collect();
        let kinds: Vec<PrunedKind> = match self.prune_allowlist.as_slice() {
            [] => usual(),
            named => named.to_vec(),
        };
        // Objects in other namespaces belong to other sets of manifests.
        let session = applier.session;
        let named = session.namespace_is_explicit.then_some(session.namespace.as_str());
        let namespaces = applied.iter().map(Object::namespace).chain(named);
        let pruning = Pruning {
            labels: &self.labels.selector,
            kept: applied.iter().map(identity).collect(),
            namespaces: namespaces.filter(|namespace| !namespace.is_empty()).collect(),
            is_member: |object| object.annotation(LAST_APPLIED).is_some(),
        };
        let resources = applier.discovery.resources().iter();
        let resources = resources.filter(|resource| kinds.iter().any(|kind| kind.is(resource)));
        pruning.prune(resources, applier).await
    }
}

/// Objects to delete, unless they are kept.
pub(super) struct Pruning<'p> {
    /// Label selector.
    pub(super) labels: &'p str,
    /// Identities of the kept objects.
    pub(super) kept: BTreeSet<String>,
    pub(super) namespaces: BTreeSet<&'p str>,
    /// Tells whether an earlier apply has made an object.
    pub(super) is_member: fn(&Object) -> bool,
}

impl Pruning<'_> {
    /// Deletes the objects of these kinds. Returns them.
    pub(super) async fn prune(
        &self,
        kinds: impl Iterator<Item = &ApiResource>,
        applier: &Applier<'_>,
    ) -> Result<Vec<Object>> {
        let mut pruned = Vec::new();
        for kind in kinds {
            if !kind.namespaced {
                pruned.extend(self.prune_kind(kind, "", applier).await?);
                continue;
            }
            for namespace in &self.namespaces {
                pruned.extend(self.prune_kind(kind, namespace, applier).await?);
            }
        }
        Ok(pruned)
    }

    async fn prune_kind(&self, kind: &ApiResource, namespace: &str, applier: &Applier<'_>) -> Result<Vec<Object>> {
        let selection = Selection {
            labels: self.labels.to_owned(),
            ..Selection::default()
        };
        let mut found = applier
            .resources
            .list(&reference(kind, namespace, ""), &selection)
            .await?;
        found.retain(|object| {
            let is_going = !object.text("/metadata/deletionTimestamp").is_empty();
            (self.is_member)(object) && !self.kept.contains(&identity(object)) && !is_going
        });
        for object in &found {
            let request = DeleteRequest {
                dry_run: applier.write.dry_run != DryRun::None,
                ..applier.force.deletion.request(kind, object)
            };
            match applier.resources.delete(request).await.map_err(anyhow::Error::from) {
                // Another client has deleted it already.
                Err(error) if Failure::of(&error).exit != Exit::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(found)
    }
}

/// Returns what tells an object from others, also in a dry run, in which a new one has no uid that counts. The version of the
/// API is left out, because one object can have several.
pub(super) fn identity(object: &Object) -> String {
    format!("{} {}", object.namespace(), object.title())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn one_says_what_is_pruned() {
        let check = |prune: bool, all: bool, selector: &str, server_side: bool| {
            let args = PruneArgs {
                prune,
                all,
                labels: LabelSelectorArgs {
                    selector: selector.to_owned(),
                },
                prune_allowlist: Vec::new(),
            };
            args.check(server_side, false).is_ok()
        };
        assert!(check(true, true, "", false) && check(true, false, "a=b", false) && check(false, false, "", true));
        assert!(!check(true, false, "", false) && !check(true, true, "a=b", false) && !check(true, true, "", true));
    }

    #[test]
    fn kinds_are_read() {
        assert!(USUAL.iter().all(|kind| PrunedKind::from_str(kind).is_ok()));
        let kind: PrunedKind = "core/v1/Pod".parse().unwrap();
        let pod = ApiResource {
            version: "v1".to_owned(),
            kind: "Pod".to_owned(),
            ..ApiResource::default()
        };
        assert!(kind.is(&pod));
        assert!(PrunedKind::from_str("v1/Pod").is_err());
    }
}
