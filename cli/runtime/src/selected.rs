//! Finds the objects that a command changes: by name, by manifest, by label, or all of a type.

use anyhow::{Context, Result};
use clap::Args;
use serde_json::Value;
use trireme_proto::v1::{ApiResource, ResourceRef};

use crate::exit::{Exit, Failure};
use crate::input::manifest::{self, Document, FileArgs};
use crate::object::Object;
use crate::outcomes::Outcomes;
use crate::output::tell_none_found;
use crate::resolve::{Discovery, Target, no_name, reference};
use crate::resources::{Resources, Selection};
use crate::session::Session;
use crate::written::WrittenArgs;

/// Flag that selects by labels.
#[derive(Debug, Clone, Default, Args)]
pub struct LabelSelectorArgs {
    /// Only objects with these labels, such as `app=hello,tier!=db`
    #[arg(
        short = 'l',
        long,
        value_name = "SELECTOR",
        default_value = "",
        hide_default_value = true
    )]
    pub selector: String,
}

/// Flags that select by labels and fields.
#[derive(Debug, Clone, Default, Args)]
pub struct SelectionArgs {
    #[command(flatten)]
    labels: LabelSelectorArgs,
    /// Only objects with these fields, such as `status.phase=Running`
    #[arg(long, value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    field_selector: String,
}

impl SelectionArgs {
    /// Returns true if there is a selector.
    pub fn is_given(&self) -> bool {
        !self.labels.selector.is_empty() || !self.field_selector.is_empty()
    }

    /// Parses positional arguments. Types come with names, or with a selector or `all`, never with both.
    pub fn targets(&self, all: bool, arguments: &[String], discovery: &Discovery) -> Result<Vec<Target>, Failure> {
        if arguments.is_empty() {
            return Err(nothing_named());
        }
        if all && self.is_given() {
            return Err(Failure::usage(
                "setting 'all' parameter but found a non empty selector.",
            ));
        }
        let targets = discovery.targets(arguments)?;
        refuse_names(&targets, all || self.is_given())?;
        let has_type_alone = targets.iter().any(|target| target.names.is_empty());
        if has_type_alone && !all && !self.is_given() {
            return Err(no_name().help("name the objects, or pass -l SELECTOR or --all"));
        }
        Ok(targets)
    }

    /// Reads the manifests, and keeps those with the selected labels.
    pub async fn documents(&self, files: &FileArgs) -> Result<Vec<Document>> {
        let mut documents = manifest::read_if_any(files).await?;
        manifest::select(&mut documents, &self.labels.selector)?;
        Ok(documents)
    }

    /// Returns the selection for a list or a watch.
    pub fn selection(&self) -> Selection {
        Selection {
            labels: self.labels.selector.clone(),
            fields: self.field_selector.clone(),
        }
    }
}

/// Flags that select objects.
#[derive(Debug, Clone, Default, Args)]
pub struct SelectedArgs {
    #[command(flatten)]
    files: FileArgs,
    /// All objects of the type in the namespace
    #[arg(long)]
    all: bool,
    /// The objects of all namespaces
    #[arg(short = 'A', long, hide = true)]
    all_namespaces: bool,
    #[command(flatten)]
    selection: SelectionArgs,
}

/// A selected object.
#[derive(Debug, Clone)]
pub struct Selected {
    /// The resource type.
    pub resource: ApiResource,
    /// Reference to the object in requests.
    pub place: ResourceRef,
}

impl SelectedArgs {
    /// Selects the objects of manifests, or named ones.
    pub fn of(files: &FileArgs) -> Self {
        Self {
            files: files.clone(),
            ..Self::default()
        }
    }

    /// Selects all objects of a type if none is named.
    #[must_use]
    pub fn or_all(&self, arguments: &[String]) -> Self {
        Self {
            all: self.all || !(has_names(arguments) || self.selection.is_given()),
            ..self.clone()
        }
    }

    /// Returns the selected objects, and tells if there are none. `arguments` are the positional ones: TYPE NAME..., TYPE/NAME...,
    /// or only TYPE.
    pub async fn find(&self, arguments: &[String], discovery: &Discovery, session: &Session) -> Result<Vec<Selected>> {
        let selected = self.find_any(arguments, discovery, session).await?;
        if selected.is_empty() {
            tell_none_found(if self.all_namespaces { "" } else { &session.namespace });
        }
        Ok(selected)
    }

    /// Returns the selected objects, and fails if there are none, as some commands of `kubectl` do.
    pub async fn find_some(
        &self,
        arguments: &[String],
        discovery: &Discovery,
        session: &Session,
        command: &str,
    ) -> Result<Vec<Selected>> {
        let selected = self.find_any(arguments, discovery, session).await?;
        if selected.is_empty() {
            return Err(Failure::new(Exit::NotFound, format!("no objects passed to {command}")).into());
        }
        Ok(selected)
    }

    async fn find_any(&self, arguments: &[String], discovery: &Discovery, session: &Session) -> Result<Vec<Selected>> {
        refuse_both(&self.files, arguments)?;
        if self.files.is_given() {
            return self.of_manifests(discovery, session).await;
        }
        let targets = self.selection.targets(self.all, arguments, discovery)?;
        refuse_names_everywhere(&targets, self.all_namespaces)?;
        let namespace = if self.all_namespaces { "" } else { &session.namespace };
        let mut selected = Vec::new();
        for Target { resource, names } in targets {
            selected.extend(names.iter().map(|name| Selected {
                place: reference(&resource, &session.namespace, name),
                resource: resource.clone(),
            }));
            if names.is_empty() {
                let all = reference(&resource, namespace, "");
                let found = session.resources().list(&all, &self.selection.selection()).await?;
                selected.extend(found.iter().map(|object| Selected {
                    place: reference(&resource, object.namespace(), object.name()),
                    resource: resource.clone(),
                }));
            }
        }
        Ok(selected)
    }

    async fn of_manifests(&self, discovery: &Discovery, session: &Session) -> Result<Vec<Selected>> {
        let mut selected = Vec::new();
        for document in self.selection.documents(&self.files).await? {
            let resource = discovery.of_document(&document)?;
            let namespace = session.namespace_of(&document.object, resource)?;
            selected.push(Selected {
                place: reference(resource, namespace, document.object.name()),
                resource: resource.clone(),
            });
        }
        Ok(selected)
    }
}

impl SelectedArgs {
    /// Changes the manifests that the flags name, and prints them. Asks no server. `done` is what was done to each.
    pub async fn change_local(
        &self,
        arguments: &[String],
        written: &WrittenArgs,
        done: &str,
        change: impl Fn(&Object) -> Result<Value>,
    ) -> Result<()> {
        let mut report = written.report();
        for document in self.read_local(arguments).await? {
            let value = change(&document.object).with_context(|| document.place.clone())?;
            report.add(
                Object::new(value).context("a change keeps the form of an object")?,
                done,
            )?;
        }
        report.finish(Outcomes::default())
    }

    /// Reads the selected objects; with `local`, those of the manifests, without a server.
    pub async fn read(
        &self,
        arguments: &[String],
        local: bool,
        session: &Session,
        outcomes: &mut Outcomes,
    ) -> Result<Vec<Object>> {
        if local {
            let documents = self.read_local(arguments).await?.into_iter();
            return Ok(documents.map(|document| document.object).collect());
        }
        let discovery = session.discovery().await?;
        let mut objects = Vec::new();
        for Selected { place, .. } in self.find(arguments, &discovery, session).await? {
            objects.extend(outcomes.note(session.resources().get(&place).await)?);
        }
        Ok(objects)
    }

    /// Reads the manifests that change without a server.
    async fn read_local(&self, arguments: &[String]) -> Result<Vec<Document>> {
        if !self.files.is_given() || !arguments.is_empty() {
            let message = "you must specify resources by --filename when --local is set";
            return Err(Failure::usage(message).into());
        }
        manifest::read_if_any(&self.files).await
    }
}

/// Fails if one of several objects is missing, so that none is changed.
pub async fn check_exist<'r>(
    places: impl ExactSizeIterator<Item = &'r ResourceRef>,
    resources: &Resources,
) -> Result<()> {
    let mut outcomes = Outcomes::default();
    if places.len() > 1 {
        for place in places {
            outcomes.note(resources.get(place).await)?;
        }
    }
    outcomes.finish()
}

/// Refuses manifests beside other objects.
pub fn refuse_both(files: &FileArgs, arguments: &[String]) -> Result<(), Failure> {
    if !files.is_given() || arguments.is_empty() {
        return Ok(());
    }
    let message = "when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well";
    Err(Failure::usage(message))
}

/// Refuses names beside a selector: it is unclear which of them counts.
pub fn refuse_names(targets: &[Target], has_selector: bool) -> Result<(), Failure> {
    if has_selector && targets.iter().any(|target| !target.names.is_empty()) {
        return Err(Failure::usage("name cannot be provided when a selector is specified"));
    }
    Ok(())
}

/// Refuses names if objects of all namespaces are wanted.
pub fn refuse_names_everywhere(targets: &[Target], all_namespaces: bool) -> Result<(), Failure> {
    if all_namespaces && targets.iter().any(|target| !target.names.is_empty()) {
        let message = "a resource cannot be retrieved by name across all namespaces";
        return Err(Failure::usage(message));
    }
    Ok(())
}

/// Returns true if the positional arguments have names of objects, not only types.
pub fn has_names(arguments: &[String]) -> bool {
    arguments.len() > 1 || arguments.iter().any(|argument| argument.contains('/'))
}

/// Error for a command without any objects.
fn nothing_named() -> Failure {
    Failure::usage(
        "You must provide one or more resources by argument or filename.\n\
         Example resource specifications include:\n   \
         '-f rsrc.yaml'\n   '--filename=rsrc.json'\n   '<resource> <name>'\n   '<resource>'",
    )
}

/// Changes of keys, in the order of the command line: a value to set, or `None` to remove the key.
pub type Changes = Vec<(String, Option<String>)>;

/// Splits positional arguments into objects, and the changes KEY=VALUE and KEY- after them.
pub fn changes(arguments: &[String]) -> Result<(Vec<String>, Changes), Failure> {
    let (mut objects, mut changes) = (Vec::new(), Changes::new());
    for argument in arguments {
        // Object names cannot contain `=` or end in `-`.
        if let Some((key, value)) = argument.split_once('=') {
            changes.push((key.to_owned(), Some(value.to_owned())));
        } else if let Some(key) = argument.strip_suffix('-') {
            changes.push((key.to_owned(), None));
        } else if changes.is_empty() {
            objects.push(argument.clone());
        } else {
            return Err(Failure::usage(format!("{argument:?} is neither KEY=VALUE nor KEY-")));
        }
    }
    Ok((objects, changes))
}
