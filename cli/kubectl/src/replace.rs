//! `replace` command: replaces objects by those of manifests.

use anyhow::{Context, Result};
use clap::Args;
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::http::{Method, print_response};
use trireme_cli_runtime::input::manifest;
use trireme_cli_runtime::input::manifest::{Document, FileArgs};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::{say, warn_all};
use trireme_cli_runtime::resolve::{qualified, reference};
use trireme_cli_runtime::resources::object_of;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::write_args::DryRun;
use trireme_cli_runtime::written::WrittenArgs;
use trireme_proto::v1::{ApiResource, ResourceRef};

use crate::apply::{Applier, creatable};
use crate::delete::{DeletionArgs, await_removal, begin_removal};

/// Flags of `replace`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme replace -f hello.yaml
  trireme replace --force -f job.yaml
  trireme get deploy/hello -o yaml | sed 's/:1$/:2/' | trireme replace -f -")]
pub struct ReplaceArgs {
    #[command(flatten)]
    files: FileArgs,
    /// Delete the objects and create them again
    #[arg(long)]
    force: bool,
    /// Send the manifest to this path of the API server, as it is
    #[arg(long, value_name = "PATH", conflicts_with = "dry_run")]
    raw: Option<String>,
    /// Part of the object to replace, such as `status`
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    subresource: String,
    #[command(flatten)]
    deletion: DeletionArgs,
    #[command(flatten)]
    written: WrittenArgs,
}

/// Runs `trireme replace`.
pub async fn run(args: ReplaceArgs, session: &Session) -> Result<()> {
    if let Some(path) = &args.raw {
        let content = args.files.read_as_is()?;
        return print_response(session, Method::PUT, path, content).await;
    }
    let documents = manifest::read_if_any(&args.files).await?;
    if !args.force {
        args.deletion.require_force()?;
    } else if args.written.write.dry_run != DryRun::None {
        return Err(Failure::usage("--dry-run can not be used when --force is set").into());
    }
    let applier = Applier::new(session, args.written.write.clone()).await?;
    let mut written = args.written.report();
    let mut outcomes = Outcomes::default();
    let mut checked = Vec::new();
    for document in &documents {
        checked.extend(outcomes.note(Replacement::check(document, &applier, &args).await)?);
    }
    if args.force && outcomes.has_failed() {
        // An object that stays could keep a deleted one from ending.
        return written.finish(outcomes);
    }
    // All deletions come first: a claim goes only after the pods that use it, and a namespace takes its content with it.
    let mut deleted = Vec::new();
    for replacement in checked {
        if outcomes.also(replacement.delete(&applier, &args).await)?.is_some() {
            deleted.push(replacement);
        }
    }
    let mut gone = Vec::new();
    for replacement in deleted {
        if outcomes.also(replacement.await_end(&applier, &args).await)?.is_some() {
            gone.push(replacement);
        }
    }
    for replacement in gone {
        if let Some(object) = outcomes.also(replacement.write(&applier, &args).await)? {
            written.add(object, "replaced")?;
        }
    }
    written.finish(outcomes)
}

/// The replacement of one object.
struct Replacement {
    resource: ApiResource,
    object: Object,
    /// The object that `--force` deletes.
    before: Option<Object>,
    /// Beginning of error messages.
    context: String,
}

impl Replacement {
    /// Reads a document. With `--force`, also checks that its object can be created again.
    async fn check(document: &Document, applier: &Applier<'_>, args: &ReplaceArgs) -> Result<Self> {
        let (resource, object) = applier.place(document)?;
        applier.write.check(document);
        let mut object = applier.write.with_config(object);
        applier.write.record(&mut object);
        let (context, mut before) = (format!("error when replacing {:?}", document.place), None);
        if args.force {
            object = creatable(object);
            let place = reference(&resource, object.namespace(), object.name());
            before = applier.resources.get_opt(&place).await?;
        }
        if before.is_some() {
            applier.check_new(&resource, &object).await.context(context.clone())?;
        }
        Ok(Self {
            resource,
            object,
            before,
            context,
        })
    }

    async fn delete(&self, applier: &Applier<'_>, args: &ReplaceArgs) -> Result<()> {
        let Some(before) = &self.before else { return Ok(()) };
        let deleted = begin_removal(&applier.resources, &self.resource, before, &args.deletion).await;
        deleted.context(self.context.clone())?;
        say(format!("{} \"{}\" deleted", qualified(&self.resource), before.name()))
    }

    async fn await_end(&self, applier: &Applier<'_>, args: &ReplaceArgs) -> Result<()> {
        let Some(before) = &self.before else { return Ok(()) };
        let gone = await_removal(&applier.resources, &self.resource, before, &args.deletion).await;
        gone.context(self.context.clone())
    }

    async fn write(self, applier: &Applier<'_>, args: &ReplaceArgs) -> Result<Object> {
        let Self {
            resource,
            object,
            context,
            ..
        } = self;
        if !args.force {
            let mut place = reference(&resource, object.namespace(), object.name());
            place.subresource.clone_from(&args.subresource);
            if applier.write.dry_run == DryRun::Client {
                return Ok(object);
            }
            return replace_latest(&place, object, applier).await.context(context);
        }
        let (all, options) = (reference(&resource, object.namespace(), ""), applier.write.options());
        let item = applier
            .resources
            .create(&all, &object, &options)
            .await
            .context(context)?;
        warn_all(&item.warnings);
        object_of(&item)
    }
}

/// Replaces an object. Without a version in the manifest, it replaces the latest one: servers want a version for some kinds.
async fn replace_latest(place: &ResourceRef, mut object: Object, applier: &Applier<'_>) -> Result<Object> {
    let names_version = !object.resource_version().is_empty();
    let mut attempt = 0;
    let item = loop {
        if !names_version && let Some(live) = applier.resources.get_opt(place).await? {
            object.set_metadata("resourceVersion", live.resource_version());
        }
        let options = applier.write.options();
        let replaced = applier.resources.replace(place, &object, &options);
        match replaced.await {
            Err(error) if error.is_conflict() && !names_version && attempt < limits::CONFLICT_RETRIES => attempt += 1,
            other => break other?,
        }
    };
    warn_all(&item.warnings);
    object_of(&item)
}
