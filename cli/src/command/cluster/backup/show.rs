//! `cluster backup show` command: lists the objects in a backup, or prints them as manifests.

use anyhow::{Context, Result};
use clap::Args;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{Format, OutputArgs, neat, print, print_objects, tell_none_found, warn};
use trireme_cli_runtime::resolve::Discovery;
use trireme_cli_runtime::restore::{has_controller, has_finished, rank, retained};
use trireme_cli_runtime::tell;
use trireme_cluster::backups::BackupObjects;
use trireme_control_plane::server::read_backup;

use super::source::{SourceArgs, show_step, warn_unless_exact};
use crate::command::cluster::force_new_cluster::explain;

/// Resources that the cluster writes itself, without an owner.
const NOT_WRITTEN_BY_PEOPLE: [&str; 5] = ["endpoints", "events", "ipaddresses", "leases", "nodes"];

/// Flags of `cluster backup show`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster backup show monday.backup --recovery-key recovery.key
  trireme cluster backup show monday.backup cm/a -o yaml | trireme apply -f -
  trireme cluster backup show /backups -n shop --at 15m --recovery-key k -o yaml

It needs no running cluster. With -o, objects are printed so that they can be applied again. Without a type, objects that \
controllers make are left out. Secrets and scheduled backups need the recovery key.")]
pub(super) struct ShowArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Types and names as for `trireme get` (default: all types)
    #[arg(value_name = "TYPE[/NAME]")]
    objects: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Objects of one kind that were asked for.
struct Wanted {
    kind: &'static KindInfo,
    /// Empty for all objects.
    names: Vec<String>,
}

/// `namespace` is empty if none was given.
pub(super) async fn run(args: ShowArgs, namespace: &str) -> Result<()> {
    let (from, keys) = (args.source.selection()?, args.source.keys()?);
    let scratch = trireme_cli_runtime::scratch::directory("trireme-")
        .context("cannot create a temporary directory; set TMPDIR")?;
    let opened = read_backup(&from, keys.as_ref(), scratch.path()).await;
    show_step("");
    let (backup, point) = opened.map_err(explain)?;
    warn_unless_exact(&point);
    if let Some(time) = point.changed_at {
        tell!("State of {time}, from {}", point.backup);
    }
    let (mut objects, unreadable) = find(&backup, &args.objects, namespace)?;
    // Printing ends the process if the reader has left, and the directory holds the whole state.
    drop(backup);
    drop(scratch);

    let format = args.output.format();
    if !matches!(format, Format::Table | Format::Wide) {
        for object in &mut objects {
            if let Some(volume) = retained(object) {
                tell!(
                    "{} is printed with the policy Retain: Delete would erase it if its claim is gone",
                    object.title()
                );
                *object = volume;
            }
        }
    }
    match format {
        _ if objects.is_empty() => tell_none_found(namespace),
        Format::Table | Format::Wide => print(&table(&objects))?,
        Format::Yaml(_) => print_objects(&Format::Manifest, &objects, false)?,
        _ => {
            let manifests = objects.iter().map(|object| Object::new(neat::manifest(object.value())));
            let manifests = manifests.collect::<Result<Vec<_>, _>>()?;
            let is_named = args.objects.len() > 1 || args.objects.iter().any(|word| word.contains('/'));
            print_objects(&format, &manifests, is_named)?;
        }
    }
    unreadable.iter().for_each(warn);
    if unreadable.is_empty() || args.output.chosen().is_none() {
        return Ok(());
    }
    let help = match keys {
        None => "Secrets need --recovery-key FILE",
        Some(_) => "try an older backup",
    };
    let message = format!("{} of the objects cannot be read and are left out", unreadable.len());
    Err(Failure::new(Exit::Other, message).help(help).into())
}

fn wanted(kinds: Vec<&'static KindInfo>, words: &[String], namespace: &str) -> Result<Vec<Wanted>, Failure> {
    let mut all = Vec::new();
    if words.is_empty() {
        for kind in kinds {
            let names = match kind.plural {
                _ if !kind.is_custom() && NOT_WRITTEN_BY_PEOPLE.contains(&kind.plural) => continue,
                _ if namespace.is_empty() || kind.namespaced => Vec::new(),
                "namespaces" if kind.group.is_empty() => vec![namespace.to_owned()],
                _ => continue,
            };
            all.push(Wanted { kind, names });
        }
        all.sort_by_key(|wanted| rank(wanted.kind.plural));
        return Ok(all);
    }
    for target in Discovery::default().with(kinds.iter().copied()).targets(words)? {
        let is_meant = |kind: &&KindInfo| kind.group == target.resource.group && kind.plural == target.resource.plural;
        if let Some(kind) = kinds.iter().copied().find(is_meant) {
            let names = target.names;
            all.push(Wanted { kind, names });
        }
    }
    Ok(all)
}

/// Returns the objects, and the reasons for those that are unreadable.
fn find(backup: &BackupObjects, words: &[String], namespace: &str) -> Result<(Vec<Object>, Vec<String>)> {
    let (mut objects, mut unreadable) = (Vec::new(), Vec::new());
    for Wanted { kind, names } in wanted(backup.kinds(), words, namespace)? {
        let place = match namespace {
            "" if !names.is_empty() => "default",
            given => given,
        };
        let mut missing = names.clone();
        backup.visit(kind, place, |name, value| {
            if !names.is_empty() && !names.iter().any(|wanted| wanted == name) {
                return;
            }
            missing.retain(|wanted| wanted != name);
            match value.and_then(|value| Object::new(value).map_err(|error| error.to_string())) {
                Ok(object) if words.is_empty() && has_controller(&object) => {}
                Ok(object) if words.is_empty() && has_finished(&object) => {
                    tell!("{} left out: it had finished, and would run again", object.title());
                }
                Ok(object) => objects.push(object),
                Err(reason) => unreadable.push(reason),
            }
        })?;
        if let Some(name) = missing.first() {
            let message = format!("{} {name:?} not found in the backup", kind.plural);
            let help = "name its namespace with -n, or an earlier time with --at";
            return Err(Failure::new(Exit::NotFound, message).help(help).into());
        }
    }
    Ok((objects, unreadable))
}

fn table(objects: &[Object]) -> String {
    let mut table = Table::new(["Namespace", "Name", "Created"]);
    for object in objects {
        let created = object.text("/metadata/creationTimestamp");
        table.row([object.namespace(), object.title().as_str(), created]);
    }
    table.render(true)
}
