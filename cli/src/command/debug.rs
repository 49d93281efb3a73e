//! `debug` command: starts tools in a pod, explains its connections, and reads the files of a stopped server and backups.

mod network;

use std::path::{Path, PathBuf};

use anyhow::{Error, Result};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::table::{Table, harmless};
use trireme_cli_runtime::output::{OutputArgs, show};
use trireme_cli_runtime::session::Session;
use trireme_control_plane::offline;
use trireme_proto::yaml;
use trireme_store::offline::{
    ArchiveReport, LogFilter, LogRecord, LogSummary, OfflineError, PrefixUse, ServerFiles, StateSummary,
};

pub(super) use self::network::explain_connection;

/// Flags of `debug`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme debug pod -it hello-5d9c7 --image busybox
  trireme debug network client hello:80
  trireme debug log /var/lib/trireme
  trireme debug state /var/lib/trireme
  trireme debug snapshot monday.backup

Only `debug pod` changes something. Stop a server before you read its files.")]
pub(crate) struct DebugArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Add a container with tools to a running pod
    Pod(trireme_kubectl::debug::PodArgs),
    /// Explain which way a pod's connection takes: name, service, endpoints and network policies
    Network(network::NetworkArgs),
    /// Show the entries of a stopped server's Raft log
    Log(LogArgs),
    /// Show the state of a stopped server: its revision, what takes the space, and single keys
    State(StateArgs),
    /// Check backups and received snapshots, and show what they are of
    Snapshot(SnapshotArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme debug log /var/lib/trireme
  trireme debug log /var/lib/trireme --from 4200 --limit 20
  trireme debug log /var/lib/trireme --prefix /registry/core/pods/shop/ -o json")]
struct LogArgs {
    /// The server's data directory
    dir: PathBuf,
    /// Begin with the entry of this index
    #[arg(long, value_name = "INDEX")]
    from: Option<u64>,
    /// End with the entry of this index
    #[arg(long, value_name = "INDEX")]
    to: Option<u64>,
    /// Only commands that touch a key with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Entries at most: the first ones after --from, otherwise the last ones
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme debug state /var/lib/trireme
  trireme debug state /var/lib/trireme --prefix /registry/core/
  trireme debug state /var/lib/trireme --keys --prefix /registry/core/pods/
  trireme debug state /var/lib/trireme /registry/core/pods/shop/web

The state is as it was when the server last wrote it out. `trireme debug log` shows what came after.")]
struct StateArgs {
    /// The server's data directory
    dir: PathBuf,
    /// Show the value of this key; a Kubernetes object as YAML
    #[arg(conflicts_with_all = ["keys", "prefix"])]
    key: Option<String>,
    /// List the keys, instead of counting them
    #[arg(long)]
    keys: bool,
    /// Only keys with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Keys to list at most
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme debug snapshot monday.backup
  trireme debug snapshot /var/lib/trireme

Of a data directory, it checks the snapshots that the server has received but not installed.")]
struct SnapshotArgs {
    /// A backup, a snapshot, or a server's data directory
    #[arg(value_name = "FILE|DIR")]
    path: PathBuf,
    #[command(flatten)]
    output: OutputArgs,
}

impl DebugArgs {
    /// True if the verb reads files and asks no server.
    pub(crate) fn is_offline(&self) -> bool {
        !matches!(self.verb, Verb::Pod(_) | Verb::Network(_))
    }
}

/// Runs a verb that reads files.
pub(crate) fn run_offline(args: &DebugArgs) -> Result<()> {
    match &args.verb {
        Verb::Log(args) => log(args),
        Verb::State(args) => state(args),
        Verb::Snapshot(args) => snapshot(args),
        Verb::Pod(_) | Verb::Network(_) => unreachable!("is_offline() is false"),
    }
}

/// Runs a verb that asks the cluster.
pub(crate) async fn run(args: DebugArgs, session: &Session) -> Result<()> {
    match args.verb {
        Verb::Pod(args) => trireme_kubectl::debug::run(&args, session).await,
        Verb::Network(args) => network::run(&args, session).await,
        Verb::Log(_) | Verb::State(_) | Verb::Snapshot(_) => unreachable!("is_offline() is true"),
    }
}

fn log(args: &LogArgs) -> Result<()> {
    let filter = LogFilter {
        from: args.from,
        to: args.to,
        prefix: args.prefix.clone().into_bytes(),
        limit: args.limit,
    };
    let files = offline::open(&args.dir).map_err(explain)?;
    let (summary, records) = files.log(&filter).map_err(explain)?;
    let json = || json!({"server": server(&files), "log": summary, "entries": records});
    show(&args.output.format(), json, || log_text(&files, &summary, &records))
}

fn state(args: &StateArgs) -> Result<()> {
    let files = offline::open(&args.dir).map_err(explain)?;
    let state = files.state().map_err(explain)?;
    let format = args.output.format();
    if let Some(key) = &args.key {
        let found = state.key(key.as_bytes()).map_err(explain)?.ok_or_else(|| {
            Failure::new(Exit::NotFound, format!("there is no key {key:?} in the state"))
                .help("list the keys with --keys --prefix PREFIX")
        })?;
        if let Some(encryption_key) = offline::encryption_key(&found) {
            let bytes = found.value.len();
            return show(
                &format,
                || json!({"key": key, "encryptionKey": encryption_key, "bytes": bytes}),
                || format!("encrypted with the key {encryption_key}, {bytes} bytes; a running server decrypts it\n"),
            );
        }
        let object = offline::object(&found);
        return match object {
            Some(object) => show(&format, || object.clone(), || yaml::to_string(&object)),
            None => {
                let text = String::from_utf8_lossy(&found.value).into_owned();
                show(
                    &format,
                    || json!({"key": key, "value": text}),
                    || harmless(text.clone()) + "\n",
                )
            }
        };
    }
    let summary = state.summary().map_err(explain)?;
    let prefix = args.prefix.as_bytes();
    if args.keys {
        let keys = state.keys(prefix, args.limit).map_err(explain)?;
        let rows: Vec<Value> = keys
            .iter()
            .map(|kv| {
                json!({
                    "key": String::from_utf8_lossy(&kv.key),
                    "revision": kv.mod_revision,
                    "version": kv.version,
                    "lease": kv.lease,
                    "bytes": kv.value.len(),
                })
            })
            .collect();
        let json = || json!({"server": server(&files), "state": summary, "keys": rows});
        return show(&format, json, || keys_text(&rows));
    }
    let usage = state.usage(prefix).map_err(explain)?;
    let json = || json!({"server": server(&files), "state": summary, "prefixes": usage});
    show(&format, json, || state_text(&files, &summary, &usage))
}

fn snapshot(args: &SnapshotArgs) -> Result<()> {
    let paths = if args.path.is_dir() {
        // A server that runs could write to them.
        let _files = offline::open(&args.path).map_err(explain)?;
        offline::received_snapshots(&args.path).map_err(explain)?
    } else {
        vec![args.path.clone()]
    };
    let reports = paths
        .iter()
        .map(|path| trireme_store::offline::check_archive(path).map_err(explain));
    let reports: Vec<ArchiveReport> = reports.collect::<Result<_>>()?;
    show(
        &args.output.format(),
        || json!(reports),
        || archives_text(&args.path, &reports),
    )?;
    match reports
        .iter()
        .find_map(|report| report.damage.as_ref().map(|damage| (report, damage)))
    {
        Some((report, damage)) if !args.path.is_dir() => Err(Failure::new(
            Exit::Invalid,
            format!("{} cannot be used: {damage}", report.path.display()),
        )
        .into()),
        _ => Ok(()),
    }
}

fn server(files: &ServerFiles) -> Value {
    let identity = files.identity();
    json!({"clusterId": identity.cluster_id, "serverId": identity.server_id})
}

/// The first line of each report.
fn head(files: &ServerFiles) -> String {
    let identity = files.identity();
    format!("Server {} of cluster {}\n", identity.server_id, identity.cluster_id)
}

fn log_text(files: &ServerFiles, summary: &LogSummary, records: &[LogRecord]) -> String {
    format!(
        "{}{}\n{}",
        head(files),
        log_summary_text(summary),
        records_text(records)
    )
}

fn log_summary_text(summary: &LogSummary) -> String {
    let LogSummary {
        first_index,
        last_index,
        last_term,
        committed_index,
        vote_term,
        voted_for,
    } = summary;
    format!(
        "Entries {first_index} to {last_index} (term {last_term}); known to be committed up to {committed_index}\n\
         Last vote: for server {voted_for} in term {vote_term}\n"
    )
}

fn records_text(records: &[LogRecord]) -> String {
    let mut table = Table::new(["Index", "Term", "Bytes", "Kind", "Summary"]);
    for record in records {
        table.row([
            record.index.to_string().as_str(),
            &record.term.to_string(),
            &record.bytes.to_string(),
            record.kind,
            &record.summary,
        ]);
    }
    table.render(true)
}

fn state_text(files: &ServerFiles, summary: &StateSummary, usage: &[PrefixUse]) -> String {
    format!("{}{}\n{}", head(files), state_summary_text(summary), usage_text(usage))
}

fn state_summary_text(summary: &StateSummary) -> String {
    let StateSummary {
        revision,
        compacted_revision,
        applied_index,
        applied_term,
        state_hash,
        leases,
        members,
        alarms,
    } = summary;
    let alarms: String = alarms.iter().map(|alarm| format!("ALARM {alarm}\n")).collect();
    format!(
        "Revision {revision}, compacted up to {compacted_revision}\n\
         Applied up to entry {applied_index} (term {applied_term}), state hash {state_hash}\n\
         Members: {members}\n\
         Leases: {leases}\n{alarms}"
    )
}

fn usage_text(usage: &[PrefixUse]) -> String {
    let mut table = Table::new(["Prefix", "Keys", "Bytes", "Largest", "Largest-Key"]);
    for group in usage {
        table.row([
            group.prefix.as_str(),
            &group.keys.to_string(),
            &group.bytes.to_string(),
            &group.largest_bytes.to_string(),
            &group.largest_key,
        ]);
    }
    table.render(true)
}

fn keys_text(rows: &[Value]) -> String {
    let mut table = Table::new(["Key", "Revision", "Version", "Lease", "Bytes"]);
    for row in rows {
        let cell = |field: &str| match &row[field] {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        table.row(["key", "revision", "version", "lease", "bytes"].map(cell));
    }
    table.render(true)
}

fn archives_text(path: &Path, reports: &[ArchiveReport]) -> String {
    if reports.is_empty() {
        return format!("{} holds no received snapshot\n", path.display());
    }
    let mut table = Table::new(["File", "Kind", "Bytes", "Cluster", "Revision", "Entry", "Check"]);
    let known = |number: Option<String>| number.unwrap_or_else(|| "-".to_owned());
    for report in reports {
        table.row([
            report.path.display().to_string(),
            format!("{:?}", report.kind),
            report.bytes.to_string(),
            known(report.cluster_id.clone()),
            known(report.revision.map(|revision| revision.to_string())),
            known(report.applied_index.map(|index| index.to_string())),
            report.damage.clone().unwrap_or_else(|| "ok".to_owned()),
        ]);
    }
    table.render(true)
}

/// Gives a failure its exit code.
fn explain(error: OfflineError) -> Error {
    let message = Failure::of(&Error::new(error)).message;
    Failure::new(Exit::Local, message).into()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn tables_are_aligned() {
        let record = |index, kind, summary: &str| LogRecord {
            index,
            term: 2,
            bytes: 40,
            kind,
            summary: summary.to_owned(),
        };
        let summary = LogSummary {
            first_index: 8,
            last_index: 10,
            last_term: 2,
            committed_index: 9,
            vote_term: 2,
            voted_for: 1,
        };
        let records = [
            record(9, "Membership", "voters 1 (oar-1)"),
            record(10, "Txn", "put /registry/core/pods/shop/web (512 B)"),
        ];
        expect![[r#"
            Entries 8 to 10 (term 2); known to be committed up to 9
            Last vote: for server 1 in term 2
            INDEX   TERM   BYTES   KIND         SUMMARY
            9       2      40      Membership   voters 1 (oar-1)
            10      2      40      Txn          put /registry/core/pods/shop/web (512 B)
        "#]]
        .assert_eq(&(log_summary_text(&summary) + &records_text(&records)));

        let group = PrefixUse {
            prefix: "/registry/core/pods/".to_owned(),
            keys: 2,
            bytes: 1_200,
            largest_bytes: 700,
            largest_key: "/registry/core/pods/shop/web".to_owned(),
        };
        expect![[r#"
            PREFIX                 KEYS   BYTES   LARGEST   LARGEST-KEY
            /registry/core/pods/   2      1200    700       /registry/core/pods/shop/web
        "#]]
        .assert_eq(&usage_text(&[group]));
    }
}
