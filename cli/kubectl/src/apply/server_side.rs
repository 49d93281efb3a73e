//! `apply --server-side`: the server merges, by the fields that each manager owns (KEP-555).

use anyhow::Result;
use clap::Args;
use serde_json::Value;
use trireme_admission::apply::{APPLIER, take_over};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::input::manifest::Document;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::{warn, warn_all};
use trireme_cli_runtime::resolve::reference;
use trireme_cli_runtime::resources::{Patch, object_of};
use trireme_proto::api::meta::v1::ManagedFieldsEntry;
use trireme_proto::v1::PatchType;

use super::Applier;

/// Flags of server-side apply.
#[derive(Debug, Args)]
pub(crate) struct ServerSideArgs {
    /// Let the server merge, by the fields that each manager owns
    #[arg(long)]
    pub(crate) server_side: bool,
    /// Take fields that others own
    #[arg(long)]
    force_conflicts: bool,
    /// With --server-side: part of the object to change, such as `status`
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    subresource: String,
}

impl ServerSideArgs {
    /// Refuses flags that only server-side apply has.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        let message = if self.server_side {
            return Ok(());
        } else if self.force_conflicts {
            "--force-conflicts only works with --server-side"
        } else if !self.subresource.is_empty() {
            "--subresource can only be specified for --server-side"
        } else {
            return Ok(());
        };
        Err(Failure::usage(message))
    }
}

impl Applier<'_> {
    /// Lets the server merge the document. Fields of earlier client-side applies belong to its manager afterwards.
    pub(crate) async fn apply_on_server(&self, document: &Document, args: &ServerSideArgs) -> Result<Object> {
        let (resource, mut object) = self.place(document)?;
        self.write.check(document);
        object.remove_metadata("managedFields");
        self.write.record(&mut object);
        let mut place = reference(&resource, object.namespace(), object.name());
        place.subresource.clone_from(&args.subresource);
        let patch = Patch {
            force: args.force_conflicts,
            ..Patch::new(PatchType::Apply, object.value())
        };
        let mut options = self.write.options();
        let manager = options.field_manager.get_or_insert_with(|| APPLIER.to_owned()).clone();
        // The object has the cause already.
        options.change_cause = None;
        let apply = async || {
            let item = self.resources.patch(&place, patch.clone(), &options, false).await;
            let item = item.map_err(|error| match error.api() {
                Some(conflict) if conflict.reason == "Conflict" => {
                    let help = "remove these fields from the manifest, or take them with --force-conflicts";
                    Failure::new(Exit::Conflict, conflict.message.as_str())
                        .help(help)
                        .into()
                }
                _ => anyhow::Error::from(error).context(format!("error when patching {:?}", document.place)),
            })?;
            warn_all(&item.warnings);
            object_of(&item)
        };
        let applied = apply().await?;
        if options.dry_run || !args.subresource.is_empty() || owners_after(&applied, &manager).is_none() {
            return Ok(applied);
        }
        // Fields that the manifest no longer has can go only now.
        let change = |live: &Object| {
            let mut wanted = live.value().clone();
            if let Some(owners) = owners_after(live, &manager) {
                wanted["metadata"]["managedFields"] = owners;
            }
            Ok(wanted)
        };
        let again = async {
            self.resources.change(&place, &options, change).await?;
            apply().await
        };
        Ok(again.await.unwrap_or_else(|error: anyhow::Error| {
            warn(format!(
                "{}: fields that are no longer in the manifest may have stayed, and go with the next apply: {error:#}",
                applied.title()
            ));
            applied
        }))
    }
}

/// Returns the managed fields after a manager has taken over those of client-side apply; `None` if there are none.
fn owners_after(object: &Object, manager: &str) -> Option<Value> {
    let owners = object.value().pointer("/metadata/managedFields")?;
    let owners: Vec<ManagedFieldsEntry> = serde_json::from_value(owners.clone()).ok()?;
    serde_json::to_value(take_over(&owners, object.api_version(), manager)?).ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_of_client_side_apply_change_hands() {
        let entry = |manager: &str, operation: &str, fields: Value| {
            json!({"manager": manager, "operation": operation, "apiVersion": "v1", "time": "2026-01-01T00:00:00Z",
                "fieldsType": "FieldsV1", "fieldsV1": fields})
        };
        let object = |owners: Vec<Value>| {
            let metadata = json!({"name": "a", "managedFields": owners});
            Object::new(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})).unwrap()
        };
        let keys = json!({"f:data": {"f:a": {}, "f:b": {}}});
        let before = object(vec![
            entry("kubectl", "Apply", json!({"f:data": {"f:a": {}}})),
            entry("kubectl-client-side-apply", "Update", keys.clone()),
        ]);
        assert_eq!(
            owners_after(&before, APPLIER),
            Some(json!([entry("kubectl", "Apply", keys.clone())]))
        );
        assert_eq!(
            owners_after(&object(vec![entry("kubectl", "Apply", keys)]), APPLIER),
            None
        );
    }
}
