//! Restores the objects that were deleted with a namespace or a CustomResourceDefinition.

use anyhow::{Context, Result};
use serde_json::json;
use tokio::time::{Instant, sleep};
use trireme_cli_runtime::history::changes::chosen;
use trireme_cli_runtime::holder::Holder;
use trireme_cli_runtime::http::read_json;
use trireme_cli_runtime::limits;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::say;
use trireme_cli_runtime::resolve::{Discovery, api_version, reference};
use trireme_cli_runtime::restore::{has_controller, has_finished, rank};
use trireme_client::ClientError;
use trireme_proto::v1::ApiResource;

use super::Undo;

impl Undo<'_> {
    /// Creates the content that a holder had at `revision`, and leaves existing objects alone. One object's failure does not stop the
    /// others. `existed` is true if the holder was there before this undo.
    pub(super) async fn restore_content(&self, holder: Holder, name: &str, revision: i64, existed: bool) -> Result<()> {
        let is_missing = self.options.dry_run && !existed;
        if holder == Holder::Definition && is_missing {
            return say("its objects would be restored, too");
        }
        let discovery = self.discovery_with(holder, name).await?;
        let (mut kinds, namespace) = holder.content(name, &discovery);
        kinds.sort_by_key(|kind| rank(&kind.plural));
        let (mut outcomes, mut controlled) = (Outcomes::default(), 0);
        for kind in kinds {
            let listed = self.list_at(kind, namespace, revision).await;
            let listed = listed.with_context(|| format!("cannot read the deleted {}", kind.plural));
            for object in outcomes.note(listed)?.unwrap_or_default() {
                if !object.text("/metadata/deletionTimestamp").is_empty() {
                    continue;
                }
                if has_controller(&object) {
                    controlled += 1;
                } else if has_finished(&object) {
                    say(format!(
                        "{} left out: it had finished, and would run again",
                        object.title()
                    ))?;
                } else if is_missing {
                    // A server would refuse it, because its namespace is missing.
                    say(format!("{} restored{}", object.title(), self.suffix))?;
                } else {
                    outcomes.note(self.create_missing(kind, &object).await)?;
                }
            }
        }
        if controlled > 0 {
            say(format!(
                "objects left out, because their controllers create new ones: {controlled}"
            ))?;
        }
        outcomes.finish()
    }

    /// Returns the kinds of the cluster, once they include the one that a restored definition defines.
    async fn discovery_with(&self, holder: Holder, name: &str) -> Result<Discovery> {
        let deadline = Instant::now() + limits::NEW_KIND_TIMEOUT;
        loop {
            let discovery = self.session.discovery().await?;
            if holder == Holder::Namespace || discovery.defined_by(name).is_some() {
                return Ok(discovery);
            }
            anyhow::ensure!(
                Instant::now() < deadline,
                "the kind of {name} is not served, so its objects were not restored; see `trireme describe crd {name}`"
            );
            sleep(limits::NEW_KIND_POLL).await;
        }
    }

    /// Creates an object, unless a controller has been faster.
    async fn create_missing(&self, kind: &ApiResource, object: &Object) -> Result<()> {
        match self.create(kind, object).await {
            Err(error)
                if error
                    .downcast_ref::<ClientError>()
                    .is_some_and(ClientError::is_already_exists) =>
            {
                self.fill_default_account(kind, object).await
            }
            created => created.with_context(|| format!("cannot restore {}", object.title())),
        }
    }

    /// Gives the account `default` its old settings, if it is still as the controller made it.
    async fn fill_default_account(&self, kind: &ApiResource, old: &Object) -> Result<()> {
        if (old.api_version(), old.kind(), old.name()) != ("v1", "ServiceAccount", "default") {
            return Ok(());
        }
        let place = reference(kind, old.namespace(), old.name());
        let live = self.resources.get(&place).await?;
        let metadata = json!({"name": old.name(), "namespace": old.namespace(), "annotations": {}});
        let empty = json!({"apiVersion": "v1", "kind": old.kind(), "metadata": metadata});
        if chosen(&live) == empty && chosen(old) != empty {
            self.revert(&place, &live, old).await?;
        }
        Ok(())
    }

    /// Lists objects as they were at a revision. Only the REST API can do that.
    async fn list_at(&self, kind: &ApiResource, namespace: &str, revision: i64) -> Result<Vec<Object>> {
        let (root, version) = (if kind.group.is_empty() { "api" } else { "apis" }, api_version(kind));
        let scope = match namespace {
            "" => String::new(),
            namespace => format!("namespaces/{namespace}/"),
        };
        let path = format!(
            "/{root}/{version}/{scope}{}?limit={}",
            kind.plural,
            limits::LIST_PAGE_ITEMS
        );
        let mut start = format!("resourceVersion={revision}&resourceVersionMatch=Exact");
        let mut objects = Vec::new();
        loop {
            let page = read_json(self.session, &format!("{path}&{start}"), "application/json").await?;
            for item in page["items"].as_array().into_iter().flatten() {
                let mut item = item.clone();
                item["apiVersion"] = version.as_str().into();
                item["kind"] = kind.kind.as_str().into();
                objects.push(Object::new(item)?);
            }
            match page["metadata"]["continue"].as_str() {
                None | Some("") => return Ok(objects),
                Some(token) => start = format!("continue={token}"),
            }
        }
    }
}
