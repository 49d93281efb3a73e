//! `events` command: lists events, oldest first.

use anyhow::Result;
use clap::Args;
use trireme_cli_runtime::follow::Follow;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::describe::{event_age, sort_events};
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{Format, OutputArgs, Printer, print, print_objects};
use trireme_cli_runtime::resolve::reference;
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{signals, tell};

/// Flags of `events`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme events
  trireme events --for deploy/hello
  trireme events -A --types Warning -w")]
pub struct EventsArgs {
    /// Show only events about this object, TYPE/NAME
    #[arg(long = "for", value_name = "TYPE/NAME")]
    about: Option<String>,
    /// Show events of all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Show only these types: Normal, Warning
    #[arg(long, value_delimiter = ',', value_name = "TYPE", value_parser = ["Normal", "Warning"], ignore_case = true)]
    types: Vec<String>,
    /// Continue with new events
    #[arg(short = 'w', long)]
    watch: bool,
    /// Omit the headings
    #[arg(long)]
    no_headers: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `trireme events`.
pub async fn run(args: EventsArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let kind = discovery.resource("events")?;
    let mut selection = Selection::default();
    if let Some(about) = &args.about {
        let (resource, name) = discovery.one(std::slice::from_ref(about))?;
        selection.fields = format!("involvedObject.name={name},involvedObject.kind={}", resource.kind);
    }
    let namespace = if args.all_namespaces {
        ""
    } else {
        session.namespace.as_str()
    };
    let resources = session.resources();
    if args.watch {
        return watch(&args, &mut Follow::selection(&resources, kind, namespace, &selection)).await;
    }
    let mut events = resources.list(&reference(kind, namespace, ""), &selection).await?;
    events.retain(|event| args.wants(event));
    sort_events(&mut events);
    match args.output.format() {
        Format::Table | Format::Wide if events.is_empty() => {
            match namespace {
                "" => tell!("No events found."),
                namespace => tell!("No events found in {namespace} namespace."),
            }
            Ok(())
        }
        Format::Table | Format::Wide => print(&args.table(&events).render(!args.no_headers)),
        format => print_objects(&format, &events, false),
    }
}

impl EventsArgs {
    fn wants(&self, event: &Object) -> bool {
        self.types.is_empty() || self.types.iter().any(|t| t.eq_ignore_ascii_case(event.text("/type")))
    }

    fn table(&self, events: &[Object]) -> Table {
        let mut header = vec!["Last seen", "Type", "Reason", "Object", "Message"];
        if self.all_namespaces {
            header.insert(0, "Namespace");
        }
        let mut table = Table::new(header);
        for event in events {
            self.add(&mut table, event);
        }
        table
    }

    fn add(&self, table: &mut Table, event: &Object) {
        let about = format!(
            "{}/{}",
            event.text("/involvedObject/kind"),
            event.text("/involvedObject/name")
        );
        let age = event_age(event, jiff::Timestamp::now());
        let mut row = vec![
            age.as_str(),
            event.text("/type"),
            event.text("/reason"),
            &about,
            event.text("/message"),
        ];
        if self.all_namespaces {
            row.insert(0, event.namespace());
        }
        table.row(row);
    }
}

async fn watch(args: &EventsArgs, follow: &mut Follow) -> Result<()> {
    signals::end_watch()?;
    // Shown events, by uid and resource version. A repeated event has a new version and is shown again.
    let mut shown = std::collections::BTreeSet::new();
    let mut table = args.table(&[]);
    let mut printer = args
        .output
        .chosen()
        .filter(|format| *format != Format::Wide)
        .map(Printer::new);
    loop {
        follow.changed().await?;
        let mut fresh: Vec<Object> = follow.objects().filter(|event| args.wants(event)).cloned().collect();
        fresh.retain(|event| shown.insert((event.uid().to_owned(), event.resource_version().to_owned())));
        sort_events(&mut fresh);
        for event in &fresh {
            if let Some(printer) = &mut printer {
                printer.print(event)?;
                continue;
            }
            let first = table.is_empty();
            args.add(&mut table, event);
            let widths = table.widths();
            print(&if first {
                table.render(!args.no_headers)
            } else {
                table.render_last(&widths)
            })?;
        }
    }
}
