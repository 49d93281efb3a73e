//! `history` command: shows who changed an object, when, and how.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_cli_runtime::apply::changes::Difference;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::history::changes::{Action, Change, changes};
use trireme_cli_runtime::history::{object_at, read};
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{Format, ManagedFields, OutputArgs, print_objects, show, warn};
use trireme_cli_runtime::resolve::reference;
use trireme_cli_runtime::session::Session;
use trireme_proto::REVISION_ANNOTATION;
use trireme_proto::v1::{ReadAuditRequest, ResourceRef};

use crate::audit;

/// Verbs of the audit records that can belong to a change.
const WRITES: [&str; 4] = ["create", "update", "patch", "delete"];

/// Flags of `history`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme history configmap/settings
  trireme history deploy hello -o json
  trireme history configmap/settings --revision 4711

It also works for a deleted object, and needs the permission to watch it. Only administrators see the users, who come from the audit
records. The store keeps the last 5 minutes and the last 100,000 writes, whichever is more; see `trireme cluster settings`.")]
pub struct HistoryArgs {
    /// TYPE NAME, or TYPE/NAME
    #[arg(required = true)]
    resources: Vec<String>,
    /// Show the whole object as it was at this revision
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    revision: Option<i64>,
    /// Maximum number of changes; the newest are shown
    #[arg(long, default_value_t = 20, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    limit: u16,
    #[command(flatten)]
    output: OutputArgs,
}

/// A change with its origin. A text is empty if it is unknown.
struct Entry<'c> {
    change: &'c Change<'c>,
    time: String,
    user: String,
    manager: &'c str,
}

/// Runs `trireme history`.
pub async fn run(args: HistoryArgs, session: &Session) -> Result<()> {
    let (resource, name) = session.discovery().await?.one(&args.resources)?;
    let (resources, place) = (session.resources(), reference(&resource, &session.namespace, &name));
    if let Some(revision) = args.revision {
        let format = match args.output.format() {
            Format::Table | Format::Wide => Format::Yaml(ManagedFields::Hidden),
            format => format,
        };
        return print_objects(&format, &[object_at(&resources, &place, revision).await?], true);
    }
    let versions = read(&resources, &place, args.limit.into()).await?;
    let changes = changes(&versions);
    let records = records(&place, session).await;
    let newest = changes.iter().take(args.limit.into());
    let entries: Vec<Entry<'_>> = newest.rev().map(|change| Entry::of(change, &records)).collect();
    let json = || entries.iter().map(Entry::to_json).collect::<Value>();
    show(&args.output.format(), json, || table(&entries).render(true))
}

/// Returns the audit records of the object's writes by their revisions; none for a user who may not read them.
async fn records(place: &ResourceRef, session: &Session) -> BTreeMap<i64, Value> {
    let request = ReadAuditRequest {
        verbs: WRITES.map(str::to_owned).to_vec(),
        namespace: place.namespace.clone(),
        name: place.name.clone(),
        ..ReadAuditRequest::default()
    };
    let found = match audit::read(&request, session)
        .await
        .map_err(|error| Failure::of(&error))
    {
        Ok(found) => found,
        Err(failure) => {
            if failure.exit != Exit::Forbidden {
                warn(format!("users are not shown: {}", failure.message));
            }
            return BTreeMap::new();
        }
    };
    for server in &found.missing_servers {
        warn(format!(
            "server {server} does not answer; the users of its changes are not shown"
        ));
    }
    let by_revision = |event: Value| {
        let revision: i64 = event["annotations"][REVISION_ANNOTATION].as_str()?.parse().ok()?;
        Some((revision, event))
    };
    audit::events_of(&found.records)
        .into_iter()
        .filter_map(by_revision)
        .collect()
}

impl<'c> Entry<'c> {
    fn of(change: &'c Change<'c>, records: &BTreeMap<i64, Value>) -> Self {
        let (manager, time) = change.manager_and_time();
        let record = records.get(&change.version.revision);
        let time = record
            .and_then(|record| record["stageTimestamp"].as_str())
            .unwrap_or(time);
        let time = time.parse::<Timestamp>().map(|time| format!("{time:.0}"));
        Self {
            change,
            time: time.unwrap_or_default(),
            user: record.map(audit::user_of).unwrap_or_default(),
            manager,
        }
    }

    fn action(&self) -> &'static str {
        match self.change.action {
            Action::Created => "created",
            Action::Changed => "changed",
            Action::Deleted => "deleted",
            Action::Existed => "existed",
        }
    }

    fn to_json(&self) -> Value {
        let differences: Value = self.change.differences.iter().map(Difference::to_json).collect();
        json!({
            "revision": self.change.version.revision,
            "action": self.action(),
            "time": self.time,
            "user": self.user,
            "manager": self.manager,
            "differences": differences,
        })
    }
}

fn table(entries: &[Entry<'_>]) -> Table {
    let mut table = Table::new(["Revision", "Time", "User", "Manager", "Change"]);
    for entry in entries {
        let revision = entry.change.version.revision.to_string();
        let origin = [
            revision.as_str(),
            entry.time.as_str(),
            entry.user.as_str(),
            entry.manager,
        ];
        let mut cells = origin.map(|cell| if cell.is_empty() { "-" } else { cell });
        if entry.change.differences.is_empty() {
            table.row(cells.into_iter().chain([entry.action()]));
        }
        for difference in &entry.change.differences {
            let text = format!("{}: {}", difference.path, difference.values_text());
            table.row(cells.into_iter().chain([text.as_str()]));
            cells = [""; 4];
        }
    }
    table
}
