//! `get` command: shows objects as a table or in another format.

mod decode;
mod rows;
mod sort;
mod watch;

use anyhow::Result;
use clap::Args;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::http::{Method, print_response};
use trireme_cli_runtime::input::manifest::FileArgs;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::{Format, OutputArgs, print, print_objects, tell_none_found};
use trireme_cli_runtime::resolve::{Discovery, Target, qualified, reference};
use trireme_cli_runtime::resources::{Resources, object_of};
use trireme_cli_runtime::selected::{SelectionArgs, refuse_both, refuse_names, refuse_names_everywhere};
use trireme_cli_runtime::session::Session;
use trireme_proto::v1::watch_event::Type;
use trireme_proto::v1::{ApiResource, Column, Item, ResourceRef, View};

use self::rows::{Shape, ShapeOptions};
use self::sort::SortKey;

/// Flags of `get`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme get pods -A -o wide
  trireme get deploy/hello svc/hello
  trireme get pods -l app=hello --field-selector status.phase=Running -w
  trireme get all -n shop
  trireme get everything -n shop
  trireme get secret login --decode password
  trireme get pods --sort-by .metadata.creationTimestamp -L app
  trireme get deploy/hello -o manifest > hello.yaml
  trireme get pod hello -o jsonpath='{.status.podIP}'
  trireme get --raw /readyz?verbose")]
pub struct GetArgs {
    /// TYPE[,TYPE...] [NAME...], TYPE/NAME..., or `everything` for all types of a namespace
    pub resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Continue with each change; on a terminal, the table changes in place
    #[arg(short = 'w', long)]
    watch: bool,
    /// Show only changes from now on
    #[arg(long)]
    watch_only: bool,
    /// Show the response of the API server to this path
    #[arg(long, value_name = "PATH", conflicts_with_all = ["resources", "filename", "watch", "output"])]
    raw: Option<String>,
    /// Part of the object to show, such as `status` or `scale`
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    subresource: String,
    /// Print the value of this key of a Secret, not its base64 form
    #[arg(long, value_name = "KEY", conflicts_with_all = ["raw", "filename", "watch", "watch_only", "output"])]
    decode: Option<String>,
    /// Start each name with its type
    #[arg(long)]
    show_kind: bool,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Show objects of all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Add a column with the labels
    #[arg(long)]
    show_labels: bool,
    /// Add a column for each of these labels
    #[arg(short = 'L', long, value_delimiter = ',', value_name = "KEYS")]
    label_columns: Vec<String>,
    /// Sort by a field, such as `.metadata.creationTimestamp`
    #[arg(long, value_name = "PATH")]
    sort_by: Option<SortKey>,
    /// With --watch: show whether objects were added, modified or deleted
    #[arg(long)]
    output_watch_events: bool,
    /// Omit the headings
    #[arg(long)]
    no_headers: bool,
    /// Succeed if an object does not exist
    #[arg(long)]
    ignore_not_found: bool,
}

impl GetArgs {
    /// Refuses flags that contradict each other.
    fn check(&self) -> Result<(), Failure> {
        let is_table = matches!(self.output.format(), Format::Table | Format::Wide);
        if self.show_labels && !is_table {
            return Err(Failure::usage(
                "--show-labels option cannot be used with this output format",
            ));
        }
        if self.output_watch_events && !(self.watch || self.watch_only) {
            let message = "--output-watch-events option can only be used with --watch or --watch-only";
            return Err(Failure::usage(message));
        }
        Ok(())
    }
}

/// Requested objects of one kind.
struct Asked {
    resource: ApiResource,
    /// Empty for all objects.
    names: Vec<String>,
    /// Empty for all namespaces.
    namespace: String,
}

/// Runs `trireme get`.
pub async fn run(args: GetArgs, session: &Session) -> Result<()> {
    if let Some(path) = &args.raw {
        return print_response(session, Method::GET, path, "").await;
    }
    if let Some(key) = &args.decode {
        return decode::run(&args.resources, key, session).await;
    }
    args.check()?;
    let asked = asked(&args, session, &session.discovery().await?).await?;
    let get = Get {
        args: &args,
        resources: session.resources(),
    };
    if args.watch || args.watch_only {
        let [asked] = asked.as_slice() else {
            let message = "watch is only supported on individual resources and resource collections - more than 1 resource \
                           was found";
            return Err(Failure::usage(message).into());
        };
        return get.watch(asked).await;
    }
    let mut outcomes = Outcomes::default();
    match get.format() {
        Format::Table | Format::Wide => {
            let has_printed = get.tables(&asked, &mut outcomes).await?;
            if !has_printed && !args.ignore_not_found && !outcomes.has_failed() {
                let is_namespaced = asked.iter().all(|asked| asked.resource.namespaced) && !args.all_namespaces;
                tell_none_found(if is_namespaced { &session.namespace } else { "" });
            }
        }
        format => get.objects(&asked, &format, &mut outcomes).await?,
    }
    outcomes.finish()
}

/// Returns the requested objects.
async fn asked(args: &GetArgs, session: &Session, discovery: &Discovery) -> Result<Vec<Asked>> {
    refuse_both(&args.files, &args.resources)?;
    if args.files.is_given() {
        let mut asked = Vec::new();
        for document in args.selection.documents(&args.files).await? {
            let resource = discovery.of_document(&document)?;
            asked.push(Asked {
                namespace: session.namespace_of(&document.object, resource)?.to_owned(),
                names: vec![document.object.name().to_owned()],
                resource: resource.clone(),
            });
        }
        return Ok(asked);
    }
    if args.resources.is_empty() {
        return Err(nothing_to_get().into());
    }
    // It is no category like `all`, so that `delete` does not know it.
    let targets = if args.resources == ["everything"] {
        let whole = |resource: &ApiResource| Target {
            resource: resource.clone(),
            names: Vec::new(),
        };
        discovery.namespace_content().into_iter().map(whole).collect()
    } else {
        discovery.targets(&args.resources)?
    };
    refuse_names(&targets, args.selection.is_given())?;
    refuse_names_everywhere(&targets, args.all_namespaces)?;
    if targets.iter().any(|target| target.names.is_empty()) && !args.subresource.is_empty() {
        let message = "subresource cannot be used when bulk resources are specified";
        return Err(Failure::usage(message).into());
    }
    let namespace = if args.all_namespaces { "" } else { &session.namespace };
    let asked = targets.into_iter().map(|Target { resource, names }| Asked {
        resource,
        names,
        namespace: namespace.to_owned(),
    });
    Ok(asked.collect())
}

/// Error for a command line without any type.
fn nothing_to_get() -> Failure {
    let message = "Required resource not specified.\n\
                   Use \"trireme explain <resource>\" for a detailed description of that resource (e.g. trireme explain pods).\n\
                   See 'trireme get -h' for help and examples";
    let types = "You must specify the type of resource to get. Use \"trireme api-resources\" for a complete list of supported \
                 resources.";
    Failure::sentence(Exit::Usage, format!("{types}\n\nerror: {message}"))
}

/// Runs `get` for one command line.
struct Get<'a> {
    args: &'a GetArgs,
    resources: Resources,
}

/// Rows of one table.
struct Found<'a> {
    resource: &'a ApiResource,
    items: Vec<Item>,
    columns: Vec<Column>,
}

impl Get<'_> {
    fn place(&self, asked: &Asked, name: &str) -> ResourceRef {
        ResourceRef {
            subresource: self.args.subresource.clone(),
            ..reference(&asked.resource, &asked.namespace, name)
        }
    }

    /// Reads requested objects, and for tables the columns.
    async fn fetch<'q>(&self, asked: &'q Asked, view: View, outcomes: &mut Outcomes) -> Result<Found<'q>> {
        let mut found = Found {
            resource: &asked.resource,
            items: Vec::new(),
            columns: Vec::new(),
        };
        if asked.names.is_empty() {
            let selection = self.args.selection.selection();
            let list = self
                .resources
                .list_items(&self.place(asked, ""), &selection, view)
                .await;
            let list = outcomes.note(list.map_err(Into::into))?.unwrap_or_default();
            (found.items, found.columns) = (list.items, list.columns);
        }
        for name in &asked.names {
            match self.resources.get_item(&self.place(asked, name), view).await {
                Ok(mut item) => {
                    found.columns = std::mem::take(&mut item.columns);
                    found.items.extend(outcomes.note(Ok(item))?);
                }
                Err(error) if error.is_not_found() && self.args.ignore_not_found => {}
                Err(error) => {
                    outcomes.note::<()>(Err(error.into()))?;
                }
            }
        }
        Ok(found)
    }

    fn format(&self) -> Format {
        let mut format = self.args.output.format();
        if let Format::Columns(columns) = &mut format
            && self.args.no_headers
        {
            columns.omit_headings();
        }
        format
    }

    fn sort_key(&self) -> Option<&SortKey> {
        self.args.sort_by.as_ref().filter(|key| !key.is_empty())
    }

    fn view(&self) -> View {
        if self.args.show_labels || !self.args.label_columns.is_empty() || self.sort_key().is_some() {
            View::ObjectAndTable
        } else {
            View::Table
        }
    }

    /// Prints a table for each kind. Returns false if there are no objects.
    async fn tables(&self, asked: &[Asked], outcomes: &mut Outcomes) -> Result<bool> {
        let mut all: Vec<Found<'_>> = Vec::new();
        for asked in asked {
            let found = self.fetch(asked, self.view(), outcomes).await?;
            if found.items.is_empty() && !asked.names.is_empty() {
                continue;
            }
            match all.last_mut() {
                Some(last) if last.resource == found.resource => last.items.extend(found.items),
                _ => all.push(found),
            }
        }
        if let Some(key) = self.sort_key() {
            for found in all.iter_mut().filter(|found| found.items.len() > 1) {
                key.sort(&mut found.items, |item| Ok(object_of(item)?.into_value()))?;
            }
        }
        let has_several_kinds = all.iter().any(|found| found.resource != all[0].resource);
        let mut has_printed = false;
        for found in all.iter().filter(|found| !found.items.is_empty()) {
            let mut table = self.shape(found.resource, &found.columns, has_several_kinds);
            for item in &found.items {
                table.add(item, Type::Added)?;
            }
            if has_printed && !self.args.no_headers {
                print("\n")?;
            }
            has_printed = true;
            print(&table.table.render(!self.args.no_headers))?;
        }
        Ok(has_printed)
    }

    /// Returns an empty table for objects of a kind.
    fn shape(&self, resource: &ApiResource, columns: &[Column], shows_kind: bool) -> Shape {
        let prefix = if shows_kind || self.args.show_kind {
            format!("{}/", qualified(resource))
        } else {
            String::new()
        };
        Shape::new(ShapeOptions {
            columns,
            wide: self.args.output.format() == Format::Wide,
            namespaces: self.args.all_namespaces && resource.namespaced,
            labels: self.args.show_labels,
            label_columns: &self.args.label_columns,
            events: self.args.output_watch_events,
            prefix,
        })
    }

    /// Prints the objects in a format other than a table.
    async fn objects(&self, asked: &[Asked], format: &Format, outcomes: &mut Outcomes) -> Result<()> {
        let mut objects = Vec::new();
        for asked in asked {
            let found = self.fetch(asked, View::Object, outcomes).await?;
            objects.extend(found.items.iter().map(object_of).collect::<Result<Vec<Object>>>()?);
        }
        let is_single = matches!(asked, [asked] if asked.names.len() == 1);
        if objects.is_empty() && (is_single || self.args.ignore_not_found) {
            return Ok(());
        }
        if let Some(key) = self.sort_key().filter(|_| !is_single) {
            key.sort(&mut objects, |object| Ok(object.value().clone()))?;
        }
        print_objects(format, &objects, is_single)
    }
}
