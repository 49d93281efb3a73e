//! `apply view-last-applied`, `set-last-applied` and `edit-last-applied`: the configuration that an object remembers.

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde_json::Value;
use trireme_admission::apply::LAST_APPLIED;
use trireme_cli_runtime::apply::annotate;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::input::manifest;
use trireme_cli_runtime::input::manifest::FileArgs;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::{Format, ManagedFields, OutputArgs, print_objects, say};
use trireme_cli_runtime::resources::{Changed, WriteOptions};
use trireme_cli_runtime::selected::{Selected, SelectedArgs};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::tell;
use trireme_cli_runtime::written::WrittenArgs;
use trireme_proto::yaml;

use crate::edit::{in_editor, parse};

#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Show the configuration that was applied last
    #[command(name = "view-last-applied")]
    View {
        #[command(flatten)]
        named: NamedArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Record manifests as the configuration that was applied last, and change nothing else
    #[command(name = "set-last-applied")]
    Set {
        #[command(flatten)]
        files: FileArgs,
        /// Also record it in objects that were not created by `apply`
        #[arg(long)]
        create_annotation: bool,
        #[command(flatten)]
        written: WrittenArgs,
    },
    /// Change the configuration that was applied last, in an editor
    #[command(name = "edit-last-applied")]
    Edit {
        #[command(flatten)]
        named: NamedArgs,
        #[command(flatten)]
        written: WrittenArgs,
    },
}

#[derive(Debug, Args)]
pub(super) struct NamedArgs {
    /// TYPE NAME..., TYPE/NAME..., or TYPE with -l or --all
    resources: Vec<String>,
    #[command(flatten)]
    selected: SelectedArgs,
}

impl NamedArgs {
    async fn find(&self, session: &Session) -> Result<Vec<Selected>> {
        let discovery = session.discovery().await?;
        self.selected.find(&self.resources, &discovery, session).await
    }
}

pub(super) async fn run(verb: &Verb, session: &Session) -> Result<()> {
    match verb {
        Verb::View { named, output } => view(named, output, session).await,
        Verb::Set {
            files,
            create_annotation,
            written,
        } => set(files, *create_annotation, written, session).await,
        Verb::Edit { named, written } => edit(named, written, session).await,
    }
}

/// Returns the configuration that was applied last.
fn last_applied(object: &Object) -> Result<Object> {
    let text = object.annotation(LAST_APPLIED).ok_or_else(|| {
        let message = format!(
            "no last-applied-configuration annotation found on resource: {}",
            object.name()
        );
        Failure::new(Exit::NotFound, message).help(format!("see `trireme get {} -o yaml`", object.title()))
    })?;
    let applied = serde_json::from_str(text).context("the last-applied annotation is not JSON")?;
    Object::new(applied).context("the last-applied annotation is not an object")
}

async fn view(named: &NamedArgs, output: &OutputArgs, session: &Session) -> Result<()> {
    let mut outcomes = Outcomes::default();
    let format = output.chosen().unwrap_or(Format::Yaml(ManagedFields::Hidden));
    for Selected { place, .. } in named.find(session).await? {
        let applied = session
            .resources()
            .get(&place)
            .await
            .and_then(|object| last_applied(&object));
        if let Some(applied) = outcomes.note(applied)? {
            print_objects(&format, &[applied], true)?;
        }
    }
    outcomes.finish()
}

async fn set(files: &FileArgs, creates: bool, written: &WrittenArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let options = written.write.options();
    let (mut report, mut outcomes) = (written.report(), Outcomes::default());
    for document in manifest::read_named(files).await? {
        let recorded = async {
            let resource = discovery.of_object(&document.object)?;
            let mut applied = document.object.clone();
            if resource.namespaced && applied.namespace().is_empty() {
                applied.set_namespace(&session.namespace);
            }
            let place = trireme_cli_runtime::resolve::reference(resource, applied.namespace(), applied.name());
            let change = |live: &Object| {
                if !creates {
                    last_applied(live).map_err(|error| Failure::of(&error).help("pass --create-annotation"))?;
                }
                Ok(recording(live, &applied))
            };
            session.resources().change(&place, &options, change).await
        };
        match outcomes.note(recorded.await)? {
            Some(Changed { object, changed, .. }) if !changed => {
                say(format!("set-last-applied {}: no changes required.", object.name()))?;
            }
            Some(Changed { object, .. }) => report.add(object, "configured")?,
            None => {}
        }
    }
    report.finish(outcomes)
}

async fn edit(named: &NamedArgs, written: &WrittenArgs, session: &Session) -> Result<()> {
    let options: WriteOptions = written.write.options();
    let (mut report, mut outcomes) = (written.report(), Outcomes::default());
    for Selected { place, .. } in named.find(session).await? {
        let object = session.resources().get(&place).await;
        let shown = object.and_then(|object| last_applied(&object));
        let Some(shown) = outcomes.note(shown)? else {
            continue;
        };
        let save = async |text: String| {
            let edited = parse(&text, &shown)?;
            let change = |live: &Object| Ok(recording(live, &edited));
            let changed = session.resources().change(&place, &options, change).await;
            changed.map(|_| edited).map_err(|error| Failure::of(&error))
        };
        let edited = in_editor(
            None,
            &format!("{}.yaml", place.name),
            yaml::to_string(shown.value()),
            save,
        )
        .await;
        match outcomes.note(edited)? {
            Some(Some(edited)) => report.add(edited, "edited")?,
            Some(None) => tell!("Edit cancelled, no changes made."),
            None => {}
        }
    }
    report.finish(outcomes)
}

/// Returns the object with a new record.
fn recording(live: &Object, applied: &Object) -> Value {
    let mut wanted = live.clone();
    if let Some(record) = annotate(applied).annotation(LAST_APPLIED) {
        wanted.set_annotation(LAST_APPLIED, record);
    }
    wanted.into_value()
}
