//! `apply` command: creates and updates objects from manifests, and keeps what others set.

mod apply_set;
pub(crate) mod prune;
mod recorded;
mod server_side;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::Value;
use trireme_admission::apply::LAST_APPLIED;
use trireme_cli_runtime::apply::{annotate, diff, three_way};
use trireme_cli_runtime::definitions::NewKinds;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::input::manifest;
use trireme_cli_runtime::input::manifest::{Document, FileArgs};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::{warn, warn_all};
use trireme_cli_runtime::resolve::{Discovery, qualified, reference};
use trireme_cli_runtime::resources::{Changed, Resources, WriteOptions, object_of};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::write_args::{DryRun, WriteArgs};
use trireme_cli_runtime::written::WrittenArgs;
use trireme_client::ClientError;
use trireme_proto::v1::ApiResource;

use self::apply_set::ApplySet;
use self::prune::PruneArgs;
use self::recorded::Verb;
pub(crate) use self::server_side::ServerSideArgs;
use crate::delete::{DeletionArgs, remove};

/// Flags of `apply`.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:
  trireme apply -f hello.yaml
  trireme apply -R -f manifests/
  cat hello.yaml | trireme apply -f -
  trireme apply -f hello.yaml --dry-run=server --validate=warn
  trireme apply --server-side -f hello.yaml --field-manager release
  trireme apply --prune -l app=hello -f manifests/
  trireme apply --prune --applyset hello -n default -f manifests/
  trireme apply view-last-applied deploy/hello"
)]
pub struct ApplyArgs {
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    written: WrittenArgs,
    #[command(flatten)]
    server_side: ServerSideArgs,
    #[command(flatten)]
    prune: PruneArgs,
    /// With --prune: the object that remembers what was applied, as TYPE/NAME or the name of a Secret
    #[arg(long, value_name = "PARENT", requires = "prune", conflicts_with_all = ["all", "force", "selector", "prune_allowlist"])]
    applyset: Option<String>,
    #[command(flatten)]
    force: ForceArgs,
    #[command(subcommand)]
    verb: Option<Verb>,
}

/// Flags for objects that cannot be changed as the manifest wants it.
#[derive(Debug, Clone, Default, Args)]
struct ForceArgs {
    /// Delete an object and create it again if it cannot be changed otherwise
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    deletion: DeletionArgs,
}

/// Result for one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The object was created.
    Created,
    /// The object was updated.
    Configured,
    /// The object needed no change.
    Unchanged,
}

impl Outcome {
    /// Returns the word that is printed after the object's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Configured => "configured",
            Self::Unchanged => "unchanged",
        }
    }
}

/// An applied document.
#[derive(Debug, Clone)]
pub struct Applied {
    /// Object before; `None` if it is new.
    pub before: Option<Object>,
    /// Object after.
    pub object: Object,
    /// What the apply did to the object.
    pub outcome: Outcome,
}

impl ApplyArgs {
    /// Refuses flags that contradict each other.
    fn check(&self) -> Result<(), Failure> {
        self.server_side.check()?;
        let (server_side, force) = (self.server_side.server_side, self.force.force);
        let message = match self.written.write.dry_run {
            DryRun::Client if server_side => {
                "--dry-run=client doesn't work with --server-side (did you mean --dry-run=server instead?)"
            }
            DryRun::Server if force => "--dry-run=server cannot be used with --force",
            _ if server_side && force => "--force cannot be used with --server-side",
            _ if self.applyset.is_some() => return Ok(()),
            _ => return self.prune.check(server_side, force),
        };
        Err(Failure::usage(message))
    }
}

/// Runs `trireme apply`.
pub async fn run(args: ApplyArgs, session: &Session) -> Result<()> {
    if let Some(verb) = &args.verb {
        return recorded::run(verb, session).await;
    }
    args.check()?;
    let mut documents = manifest::read_named(&args.files).await?;
    args.prune.select(&mut documents)?;
    manifest::require_some(&documents, "apply")?;
    let mut applier = Applier {
        force: args.force,
        ..Applier::new(session, args.written.write.clone()).await?
    };
    args.prune.check_kinds(&applier.discovery)?;
    let set = match &args.applyset {
        Some(parent) => Some(ApplySet::open(parent, &mut documents, &applier).await?),
        None => None,
    };
    let mut written = args.written.report_as_list();
    let mut outcomes = Outcomes::default();
    for document in &documents {
        applier.await_kind(document).await?;
        let applied = if args.server_side.server_side {
            let applied = applier.apply_on_server(document, &args.server_side).await;
            applied.map(|object| (object, "serverside-applied"))
        } else {
            let applied = applier.apply(document).await;
            applied.map(|applied| (applied.object, applied.outcome.as_str()))
        };
        if let Some((object, done)) = outcomes.note(applied)? {
            warn_if_deleted(&object);
            applier.new_kinds.add(&object);
            written.add(object, done)?;
        }
    }
    // If a manifest failed, its object would seem to be gone.
    if !outcomes.has_failed() {
        let pruned = match &set {
            Some(set) => set.prune(written.objects(), &applier).await?,
            None => args.prune.prune(written.objects(), &applier).await?,
        };
        for object in pruned {
            written.add(object, "pruned")?;
        }
    }
    written.finish(outcomes)
}

/// Applies documents one by one. Also used by `up`.
pub struct Applier<'s> {
    /// Connection to the cluster.
    pub session: &'s Session,
    /// Resolves the kinds of the documents.
    pub discovery: Discovery,
    /// Reads and writes the objects.
    pub resources: Resources,
    /// Write flags, such as `--dry-run`.
    pub write: WriteArgs,
    /// Kinds that applied objects define.
    pub new_kinds: NewKinds,
    force: ForceArgs,
}

impl<'s> Applier<'s> {
    /// Reads the kinds that the server supports.
    pub async fn new(session: &'s Session, write: WriteArgs) -> Result<Self> {
        Ok(Self {
            session,
            discovery: session.discovery().await?,
            resources: session.resources(),
            write,
            new_kinds: NewKinds::default(),
            force: ForceArgs::default(),
        })
    }

    /// Waits until the server has the kind of a document, if an object that was applied before defines it.
    pub async fn await_kind(&mut self, document: &Document) -> Result<()> {
        if self.write.dry_run != DryRun::None {
            return Ok(());
        }
        let kinds = &self.new_kinds;
        kinds
            .await_kind(&document.object, &mut self.discovery, self.session)
            .await
    }

    /// Returns the document's resource type, and its object with the namespace set.
    pub fn place(&self, document: &Document) -> Result<(ApiResource, Object)> {
        let resource = self.discovery.of_document(document)?;
        let mut object = document.object.clone();
        if object.name().is_empty() {
            let message = match object.text("/metadata/generateName") {
                "" => format!("{}: metadata.name: must be set", document.place),
                prefix => format!("from {prefix}: cannot use generate name with apply"),
            };
            let help = "give the object a name; only `create` accepts generateName";
            return Err(Failure::new(Exit::Invalid, message).help(help).into());
        }
        if resource.namespaced {
            object.set_namespace(self.session.namespace_of(&document.object, resource)?);
        }
        Ok((resource.clone(), object))
    }

    /// Creates or updates the document's object. Retries on conflicts.
    pub async fn apply(&self, document: &Document) -> Result<Applied> {
        let (resource, object) = self.place(document)?;
        self.write.check(document);
        let mut attempt = 0;
        loop {
            match self.attempt(&resource, &object, &document.place).await {
                Err(error) if attempt < limits::CONFLICT_RETRIES && raced(&error) => attempt += 1,
                Err(error) if self.force.force && self.write.dry_run == DryRun::None && is_immutable(&error) => {
                    return self.recreate(&resource, &object).await;
                }
                other => return other,
            }
        }
    }

    /// Deletes an object and creates it again.
    async fn recreate(&self, resource: &ApiResource, object: &Object) -> Result<Applied> {
        let place = reference(resource, object.namespace(), object.name());
        let live = self.resources.get(&place).await?;
        let wanted = creatable(annotate(object));
        self.check_new(resource, &wanted).await?;
        remove(&self.resources, resource, &live, &self.force.deletion).await?;
        let all = reference(resource, object.namespace(), "");
        let item = self.resources.create(&all, &wanted, &self.write.options()).await?;
        warn_all(&item.warnings);
        Ok(Applied {
            before: Some(live),
            object: object_of(&item)?,
            outcome: Outcome::Configured,
        })
    }

    /// Fails if the server refuses the values of an object that is to replace one with the same name. So a mistake in a manifest
    /// does not cost the old object.
    pub(crate) async fn check_new(&self, resource: &ApiResource, wanted: &Object) -> Result<()> {
        let all = reference(resource, wanted.namespace(), "");
        let options = WriteOptions {
            dry_run: true,
            ..self.write.options()
        };
        let is_invalid = |error: &ClientError| {
            let reason = error.api().map(|refusal| refusal.reason.as_str());
            matches!(reason, Some("BadRequest" | "Invalid"))
        };
        match self.resources.create(&all, wanted, &options).await {
            Err(error) if is_invalid(&error) => Err(error.into()),
            // The name is still taken, and so is the old object's part of a quota.
            _ => Ok(()),
        }
    }

    async fn attempt(&self, resource: &ApiResource, object: &Object, file: &str) -> Result<Applied> {
        let place = reference(resource, object.namespace(), object.name());
        let mut wanted = annotate(object);
        self.write.record(&mut wanted);
        let is_local = self.write.dry_run == DryRun::Client;
        let Some(live) = self.resources.get_opt(&place).await? else {
            wanted.remove_metadata("resourceVersion");
            let mut created = Object::new(three_way::without_nulls(wanted.value()))?;
            if !is_local {
                let place = reference(resource, object.namespace(), "");
                let item = self.resources.create(&place, &created, &self.write.options()).await;
                let item = item.with_context(|| format!("error when creating {file:?}"))?;
                warn_all(&item.warnings);
                created = object_of(&item)?;
            }
            return Ok(Applied {
                before: None,
                object: created,
                outcome: Outcome::Created,
            });
        };
        let merged = merged(object, wanted, &live, resource)?;
        let patch = diff::between(live.value(), &merged);
        let changed = if is_local {
            Changed {
                changed: merged != *live.value(),
                object: Object::new(merged)?,
                warnings: Vec::new(),
            }
        } else {
            let options = self.write.options();
            let patched = self.resources.patch_live(&place, &live, patch, &options);
            patched.await.with_context(|| format!("error when patching {file:?}"))?
        };
        warn_all(&changed.warnings);
        let outcome = if changed.changed {
            Outcome::Configured
        } else {
            Outcome::Unchanged
        };
        Ok(Applied {
            before: Some(live),
            object: changed.object,
            outcome,
        })
    }
}

/// Returns the live object with the fields of a manifest. `wanted` is the manifest's object with its annotation.
fn merged(object: &Object, mut wanted: Object, live: &Object, resource: &ApiResource) -> Result<Value> {
    let stated = object.resource_version();
    if !stated.is_empty() && stated != live.resource_version() {
        let message = format!(
            "metadata.resourceVersion: the manifest names {stated}, but the object is at {}",
            live.resource_version()
        );
        let help = "remove resourceVersion from the manifest, or update it";
        return Err(Failure::new(Exit::Conflict, message).help(help).into());
    }
    wanted.remove_metadata("resourceVersion");
    let remembered = wanted.annotation(LAST_APPLIED).is_some();
    let mut merged = three_way::merge(&original(live, resource), wanted.value(), live.value());
    keep_servers_fields(&mut merged, live.value(), resource);
    if !remembered && let Some(Value::Object(annotations)) = merged.pointer_mut("/metadata/annotations") {
        // The annotation of an earlier apply in the manifest is outdated.
        annotations.remove(LAST_APPLIED);
    }
    Ok(merged)
}

/// Warns that an applied object will be gone soon.
pub(crate) fn warn_if_deleted(object: &Object) {
    if !object.text("/metadata/deletionTimestamp").is_empty() {
        let name = object.name();
        warn(format!(
            "Detected changes to resource {name} which is currently being deleted."
        ));
    }
}

/// Removes metadata that only the server sets, so that the object can be created.
pub(crate) fn creatable(mut object: Object) -> Object {
    for field in [
        "resourceVersion",
        "uid",
        "creationTimestamp",
        "generation",
        "managedFields",
    ] {
        object.remove_metadata(field);
    }
    object
}

/// Returns true if a retry with a fresh read can succeed.
fn raced(error: &anyhow::Error) -> bool {
    error
        .chain()
        .filter_map(|e| e.downcast_ref::<ClientError>())
        .any(|e| e.is_conflict() || e.is_already_exists())
}

/// Returns true if an object cannot be changed like this, but can be created like this.
fn is_immutable(error: &anyhow::Error) -> bool {
    matches!(Failure::of(error).exit, Exit::Invalid | Exit::Conflict)
}

/// Returns the configuration of the last apply from the live object's annotation.
fn original(live: &Object, resource: &ApiResource) -> Value {
    match live.annotation(LAST_APPLIED).map(serde_json::from_str) {
        Some(Ok(value)) => value,
        Some(Err(_)) => {
            warn(format!(
                "{}/{}: the last-applied annotation is invalid; no fields are removed",
                qualified(resource),
                live.name()
            ));
            Value::Null
        }
        None => {
            warn(format!(
                "resource {}/{} is missing the {LAST_APPLIED} annotation which is required by trireme apply. trireme apply \
                 should only be used on resources created declaratively by either trireme create --save-config or trireme \
                 apply. The missing annotation will be patched automatically.",
                resource.plural,
                live.name()
            ));
            Value::Null
        }
    }
}

/// Ignores fields in the manifest that only the server sets. They come from `get -o yaml`.
fn keep_servers_fields(merged: &mut Value, live: &Value, resource: &ApiResource) {
    for field in [
        "uid",
        "creationTimestamp",
        "generation",
        "resourceVersion",
        "selfLink",
        "managedFields",
        "deletionTimestamp",
    ] {
        let present = live.pointer(&format!("/metadata/{field}")).cloned();
        if let Some(Value::Object(metadata)) = merged.get_mut("metadata") {
            match present {
                Some(value) => metadata.insert(field.to_owned(), value),
                None => metadata.remove(field),
            };
        }
    }
    let status = live.get("status").cloned();
    // Without this subresource, the status of a custom kind is a field like others.
    let has_status = resource.subresources.iter().any(|subresource| subresource == "status");
    if has_status && let Value::Object(map) = merged {
        match status {
            Some(status) => map.insert("status".to_owned(), status),
            None => map.remove("status"),
        };
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_servers_fields_stay() {
        let live = json!({"metadata": {"uid": "u", "generation": 3}, "status": {"phase": "x"}});
        let mut merged = json!({"metadata": {"uid": "other", "creationTimestamp": "t"}, "status": {}, "spec": {}});
        let mut plain = merged.clone();
        let kind = |subresources: &[&str]| ApiResource {
            subresources: subresources.iter().map(|&name| name.to_owned()).collect(),
            ..ApiResource::default()
        };
        keep_servers_fields(&mut merged, &live, &kind(&["status"]));
        assert_eq!(
            merged,
            json!({"metadata": {"uid": "u", "generation": 3}, "status": {"phase": "x"}, "spec": {}})
        );
        keep_servers_fields(&mut plain, &live, &kind(&[]));
        assert_eq!(plain["status"], json!({}));
    }
}
