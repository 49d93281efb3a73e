//! `auth reconcile` command: creates roles and bindings, or adds to existing ones what they lack.

use anyhow::Result;
use clap::Args;
use serde_json::Value;
use trireme_cli_runtime::input::manifest;
use trireme_cli_runtime::input::manifest::{Document, FileArgs};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::warn;
use trireme_cli_runtime::resolve::reference;
use trireme_cli_runtime::resources::object_of;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::written::WrittenArgs;
use trireme_proto::v1::ApiResource;

use crate::apply::Applier;
use crate::delete::{DeletionArgs, remove};

const RBAC: &str = "rbac.authorization.k8s.io";
/// Annotation whose value `false` protects an object from this command.
const AUTO_UPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";

#[derive(Debug, Args)]
#[command(
    after_help = "A binding refers to one role for good. If a manifest names another one, the binding is created again.

Examples:
  trireme auth reconcile -f roles.yaml
  trireme auth reconcile -f roles.yaml --remove-extra-permissions"
)]
pub(super) struct ReconcileArgs {
    #[command(flatten)]
    files: FileArgs,
    /// Also remove rules that the manifest does not have
    #[arg(long)]
    remove_extra_permissions: bool,
    /// Also remove subjects that the manifest does not have
    #[arg(long)]
    remove_extra_subjects: bool,
    #[command(flatten)]
    written: WrittenArgs,
}

pub(super) async fn run(args: &ReconcileArgs, session: &Session) -> Result<()> {
    let documents = manifest::read_named(&args.files).await?;
    let applier = Applier::new(session, args.written.write.clone()).await?;
    let mut written = args.written.report();
    let mut outcomes = Outcomes::default();
    for document in documents {
        if let Some(Some(object)) = outcomes.note(reconcile(args, &document, &applier).await)? {
            written.add(object, "reconciled")?;
        }
    }
    written.finish(outcomes)
}

/// Returns the object, or `None` if it is no role or binding.
async fn reconcile(args: &ReconcileArgs, document: &Document, applier: &Applier<'_>) -> Result<Option<Object>> {
    let (resource, object) = applier.place(document)?;
    if resource.group != RBAC {
        warn(format!("{} is skipped: it is no role or binding", object.title()));
        return Ok(None);
    }
    let place = reference(&resource, object.namespace(), object.name());
    let (resources, options) = (&applier.resources, args.written.write.options());
    let Some(live) = resources.get_opt(&place).await? else {
        return create(&object, &resource, applier).await.map(Some);
    };
    if live.annotation(AUTO_UPDATE) == Some("false") {
        warn(format!("{} is unchanged: it has {AUTO_UPDATE}=false", live.title()));
        return Ok(Some(live));
    }
    if !is_same_role(live.value().get("roleRef"), object.value().get("roleRef")) {
        // The subjects of the old role do not get the new one.
        if options.dry_run {
            return Ok(Some(object));
        }
        applier.check_new(&resource, &object).await?;
        remove(resources, &resource, &live, &DeletionArgs::default()).await?;
        return create(&object, &resource, applier).await.map(Some);
    }
    let change = |live: &Object| {
        let mut wanted = live.value().clone();
        for field in ["labels", "annotations"] {
            for (key, value) in object.value()["metadata"][field].as_object().into_iter().flatten() {
                let present = &mut wanted["metadata"][field][key];
                if present.is_null() {
                    present.clone_from(value);
                }
            }
        }
        for (field, replaces) in [
            ("rules", args.remove_extra_permissions),
            ("subjects", args.remove_extra_subjects),
        ] {
            let pointer = format!("/{field}");
            let own = object.list(&pointer);
            let all = if replaces {
                own.to_vec()
            } else {
                joined(live.list(&pointer), own)
            };
            if !all.is_empty() || (replaces && wanted.get(field).is_some()) {
                wanted = with(&wanted, field, all);
            }
        }
        Ok(wanted)
    };
    Ok(Some(resources.change(&place, &options, change).await?.object))
}

async fn create(object: &Object, resource: &ApiResource, applier: &Applier<'_>) -> Result<Object> {
    let all = reference(resource, object.namespace(), "");
    let options = applier.write.options();
    object_of(&applier.resources.create(&all, object, &options).await?)
}

/// Returns true if two references name the same role. The group may be left out.
fn is_same_role(one: Option<&Value>, other: Option<&Value>) -> bool {
    let names = |role: Option<&Value>| ["kind", "name"].map(|field| role.and_then(|role| role.get(field)).cloned());
    names(one) == names(other)
}

fn with(object: &Value, field: &str, values: Vec<Value>) -> Value {
    let mut object = object.clone();
    object[field] = Value::Array(values);
    object
}

/// Returns the entries of both lists, each once.
fn joined(one: &[Value], other: &[Value]) -> Vec<Value> {
    let mut all = one.to_vec();
    for entry in other {
        if !all.contains(entry) {
            all.push(entry.clone());
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_role_is_known_by_kind_and_name() {
        let role = |kind: &str, name: &str| json!({"kind": kind, "name": name});
        let full = json!({"kind": "Role", "name": "a", "apiGroup": RBAC});
        assert!(is_same_role(Some(&full), Some(&role("Role", "a"))));
        assert!(!is_same_role(Some(&full), Some(&role("ClusterRole", "a"))));
        assert!(!is_same_role(Some(&full), Some(&role("Role", "b"))));
        assert!(is_same_role(None, None));
    }

    #[test]
    fn entries_are_joined() {
        let [a, b] = ["a", "b"].map(|name| json!({"name": name}));
        assert_eq!(joined(std::slice::from_ref(&a), &[a.clone(), b.clone()]), [a, b]);
    }
}
