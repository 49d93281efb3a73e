//! Revisions of a workload: `rollout history` and `rollout undo`. They are the ReplicaSets of a Deployment, and the
//! ControllerRevisions of the others.

use std::borrow::Cow;

use anyhow::{Context, Result};
use serde_json::Value;
use trireme_admission::apply::LAST_APPLIED;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::{Printer, print, say};
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::resources::{CHANGE_CAUSE, Resources, Selection, WriteOptions};
use trireme_cli_runtime::rollout::{is_controlled_by, revision};
use trireme_proto::yaml;

use super::What;

/// Annotations that a Deployment and its ReplicaSets have for themselves.
const NOT_COPIED: [&str; 6] = [
    LAST_APPLIED,
    "deployment.kubernetes.io/revision",
    "deployment.kubernetes.io/revision-history",
    "deployment.kubernetes.io/desired-replicas",
    "deployment.kubernetes.io/max-replicas",
    "deprecated.deployment.rollback.to",
];
/// Label that the deployment controller adds to each template.
const TEMPLATE_HASH: &str = "pod-template-hash";

impl What {
    /// Returns the object, and the objects that hold its revisions, oldest first.
    async fn revisions(&self, resources: &Resources, discovery: &Discovery) -> Result<(Object, Vec<Object>)> {
        let owner = resources.get(&self.place()).await?;
        let kind = discovery.resource(if owner.kind() == "Deployment" {
            "replicasets.apps"
        } else {
            "controllerrevisions.apps"
        })?;
        let all = resources
            .list(&reference(kind, &self.namespace, ""), &Selection::default())
            .await?;
        let mut mine: Vec<Object> = all.into_iter().filter(|set| is_controlled_by(set, &owner)).collect();
        mine.sort_by_key(|set| (revision(set), set.name().to_owned()));
        Ok((owner, mine))
    }

    /// Shows the revisions, or only the wanted one if it is not 0.
    pub(super) async fn history(
        &self,
        resources: &Resources,
        discovery: &Discovery,
        wanted: i64,
        printer: Option<&mut Printer>,
    ) -> Result<()> {
        let (owner, sets) = self.revisions(resources, discovery).await?;
        let found = sets.iter().find(|set| revision(set) == wanted);
        if wanted > 0 && found.is_none() {
            let failure = Failure::new(Exit::NotFound, "unable to find the specified revision");
            return Err(failure.help(known(&sets)).into());
        }
        if let Some(printer) = printer {
            let mut shown = sets.iter().filter(|set| wanted == 0 || revision(set) == wanted);
            return shown.try_for_each(|set| printer.print(&applied(&owner, set)?));
        }
        if let Some(set) = found {
            let template = template_of(set).context("the revision has no template")?;
            return print(&format!(
                "{} with revision #{wanted}\n{}",
                self.title(),
                yaml::to_string(&template)
            ));
        }
        if sets.is_empty() {
            return say(format!("{} \nNo rollout history found.", self.title()));
        }
        // This table has its own widths in `kubectl`, too.
        let mut text = format!("{} \nREVISION  CHANGE-CAUSE\n", self.title());
        for set in &sets {
            let cause = set.annotation(CHANGE_CAUSE).unwrap_or("<none>");
            text.push_str(&format!("{:<8}  {cause}\n", revision(set)));
        }
        print(&(text + "\n"))
    }

    fn no_history(&self, kind: &str) -> Failure {
        let message = match kind {
            "Deployment" => format!("no rollout history found for deployment {:?}", self.name),
            _ => "no last revision to roll back to".to_owned(),
        };
        Failure::new(Exit::NotFound, message)
    }

    /// Goes back to a revision; 0 for the previous one. Returns the object, and what was done to it.
    pub(super) async fn undo(
        &self,
        resources: &Resources,
        discovery: &Discovery,
        to_revision: i64,
        options: &WriteOptions,
    ) -> Result<(Object, Cow<'static, str>)> {
        let (owner, sets) = self.revisions(resources, discovery).await?;
        if owner.value().pointer("/spec/paused") == Some(&Value::Bool(true)) {
            let message =
                "you cannot rollback a paused deployment; resume it first with 'trireme rollout resume' and try again";
            return Err(Failure::new(Exit::Conflict, message).into());
        }
        let present = match owner.kind() {
            "Deployment" => revision(&owner),
            // The controller gives the present template the highest number.
            _ => sets.last().map_or(0, revision),
        };
        let target = if to_revision == 0 {
            let before = sets.iter().rfind(|set| revision(set) < present);
            before.ok_or_else(|| self.no_history(owner.kind()))?
        } else {
            let found = sets.iter().find(|set| revision(set) == to_revision);
            found.ok_or_else(|| {
                let message = format!("unable to find specified revision {to_revision} in history");
                Failure::new(Exit::NotFound, message).help(known(&sets))
            })?
        };
        let template = template_of(target).context("the revision has no template")?;
        let change = |live: &Object| {
            let mut wanted = live.value().clone();
            wanted["spec"]["template"] = template.clone();
            if live.kind() == "Deployment" {
                wanted["metadata"]["annotations"] = restored_annotations(live, target);
            }
            Ok(wanted)
        };
        let changed = resources.change(&self.place(), options, change).await?;
        let done = if changed.changed {
            "rolled back".into()
        } else {
            let revision = revision(target);
            format!("skipped rollback (current template already matches revision {revision})").into()
        };
        Ok((changed.object, done))
    }
}

/// Returns the annotations of a Deployment that goes back to a ReplicaSet: those that the ReplicaSet has copied, such as the cause of the
/// change.
fn restored_annotations(live: &Object, set: &Object) -> Value {
    let annotations = |object: &Object, is_copied: bool| {
        let all = object
            .value()
            .pointer("/metadata/annotations")
            .and_then(Value::as_object);
        let mut all = all.cloned().unwrap_or_default();
        all.retain(|key, _| NOT_COPIED.contains(&key.as_str()) != is_copied);
        all
    };
    let mut restored = annotations(live, false);
    restored.extend(annotations(set, true));
    Value::Object(restored)
}

/// Tells which revisions there are.
fn known(sets: &[Object]) -> String {
    let known: Vec<String> = sets.iter().map(|set| revision(set).to_string()).collect();
    format!("its revisions are {}", known.join(", "))
}

/// Returns the object that stands for a revision in other formats than the table: the ReplicaSet of a Deployment, or the workload as
/// it was.
fn applied(owner: &Object, set: &Object) -> Result<Object> {
    if owner.kind() == "Deployment" {
        return Ok(set.clone());
    }
    let mut workload = owner.value().clone();
    workload["spec"]["template"] = template_of(set).context("the revision has no template")?;
    Object::new(workload).context("a workload with another template is an object")
}

/// Returns the pod template of a revision, without what the controller added.
fn template_of(revision: &Object) -> Option<Value> {
    let value = revision.value();
    let stored = value.pointer("/data/spec/template");
    let mut template = stored.or_else(|| value.pointer("/spec/template"))?.clone();
    if let Value::Object(fields) = &mut template {
        fields.remove("$patch");
    }
    if let Some(Value::Object(labels)) = template.pointer_mut("/metadata/labels") {
        labels.remove(TEMPLATE_HASH);
    }
    if let Some(Value::Object(metadata)) = template.pointer_mut("/metadata") {
        metadata.remove("creationTimestamp");
    }
    Some(template)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn annotations_go_back_with_the_template() {
        let object = |annotations: Value| {
            Object::new(
                json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"annotations": annotations}}),
            )
            .unwrap()
        };
        let live = object(
            json!({LAST_APPLIED: "new", CHANGE_CAUSE: "v2", "note": "b", "deployment.kubernetes.io/revision": "2"}),
        );
        let set = object(json!({LAST_APPLIED: "old", CHANGE_CAUSE: "v1", "deployment.kubernetes.io/revision": "1"}));
        let expected = json!({LAST_APPLIED: "new", CHANGE_CAUSE: "v1", "deployment.kubernetes.io/revision": "2"});
        assert_eq!(restored_annotations(&live, &set), expected);
    }

    #[test]
    fn the_template_loses_what_the_controller_added() {
        let set = Object::new(json!({
            "apiVersion": "apps/v1", "kind": "ReplicaSet",
            "spec": {"template": {"metadata": {"creationTimestamp": null, "labels": {"app": "a", TEMPLATE_HASH: "x"}}, "spec": {"n": 1}}},
        }))
        .unwrap();
        assert_eq!(
            template_of(&set).unwrap(),
            json!({"metadata": {"labels": {"app": "a"}}, "spec": {"n": 1}})
        );
        let revision = Object::new(json!({
            "apiVersion": "apps/v1", "kind": "ControllerRevision", "revision": 3,
            "data": {"spec": {"template": {"$patch": "replace", "spec": {"n": 2}}}},
        }))
        .unwrap();
        assert_eq!(template_of(&revision).unwrap(), json!({"spec": {"n": 2}}));
        let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "spec": {"template": {"spec": {"n": 3}}}});
        let applied = applied(&Object::new(owner).unwrap(), &revision).unwrap();
        assert_eq!(applied.value()["spec"]["template"]["spec"]["n"], 2);
    }
}
