//! `diff` command: shows what applying manifests would change.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::{Map, Value};
use trireme_admission::apply::LAST_APPLIED;
use trireme_cli_runtime::exit::{Ended, Exit, Failure};
use trireme_cli_runtime::input::manifest;
use trireme_cli_runtime::input::manifest::FileArgs;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::resolve::reference;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::write_args::WriteArgs;
use trireme_proto::yaml;

use crate::apply::prune::PruneArgs;
use crate::apply::{Applied, Applier, ServerSideArgs, warn_if_deleted};

/// Exit code of `diff` programs, and of this command, if there are differences.
const DIFFERENT: u8 = 1;

/// Fields of metadata that differ after each write.
const VOLATILE: [&str; 3] = ["generation", "managedFields", "resourceVersion"];

/// Flags of `diff`.
#[derive(Debug, Args)]
#[command(after_help = "The exit code is 0 without differences, and 1 with some.

Examples:
  trireme diff -f hello.yaml
  trireme diff -R -f manifests/
  KUBECTL_EXTERNAL_DIFF='diff -u --color=always' trireme diff -f hello.yaml")]
pub struct DiffArgs {
    #[command(flatten)]
    files: FileArgs,
    /// Program that compares two folders, with its flags
    #[arg(
        long,
        env = "KUBECTL_EXTERNAL_DIFF",
        value_name = "PROGRAM",
        default_value = "diff -u -N"
    )]
    program: String,
    #[command(flatten)]
    server_side: ServerSideArgs,
    #[command(flatten)]
    prune: PruneArgs,
    /// Name under which the changed fields would be owned
    #[arg(long, value_name = "NAME", hide = true)]
    field_manager: Option<String>,
    /// Also show the values of Secrets
    #[arg(long)]
    show_secrets: bool,
    /// Also compare who manages which fields
    #[arg(long)]
    show_managed_fields: bool,
}

/// Runs `trireme diff`.
pub async fn run(args: DiffArgs, session: &Session) -> Result<()> {
    args.server_side.check()?;
    let mut documents = manifest::read_if_any(&args.files).await?;
    args.prune.select(&mut documents)?;
    let applier = Applier::new(session, WriteArgs::server_dry_run(args.field_manager.clone())).await?;
    args.prune.check_kinds(&applier.discovery)?;
    let (live, merged) = (
        trireme_cli_runtime::scratch::directory("LIVE-")?,
        trireme_cli_runtime::scratch::directory("MERGED-")?,
    );
    let (live, merged) = (live.path(), merged.path());
    let hides = |object: &Object| object.kind() == "Secret" && !args.show_secrets;
    let mut all = Vec::new();
    for document in documents {
        let (before, mut after) = if args.server_side.server_side {
            let (resource, object) = applier.place(&document)?;
            let place = reference(&resource, object.namespace(), object.name());
            let before = applier.resources.get_opt(&place).await?;
            (before, applier.apply_on_server(&document, &args.server_side).await?)
        } else {
            let Applied { before, object, .. } = applier.apply(&document).await?;
            (before, object)
        };
        warn_if_deleted(&after);
        all.push(after.clone());
        if let Some(mut before) = before {
            if hides(&before) {
                (before, after) = masked(before, after);
            }
            args.write(live, before)?;
        } else if hides(&after) {
            after = masked(after.clone(), after).1;
        }
        args.write(merged, after)?;
    }
    for mut gone in args.prune.prune(&all, &applier).await? {
        if hides(&gone) {
            gone = masked(gone.clone(), gone).0;
        }
        args.write(live, gone)?;
    }
    compare(&args.program, live, merged)
}

/// Replaces the values of two versions of a Secret, so that one sees only which differ.
fn masked(before: Object, after: Object) -> (Object, Object) {
    let (mut before, mut after) = (before.into_value(), after.into_value());
    for field in ["data", "stringData"] {
        let values = |object: &Value| {
            object
                .get(field)
                .and_then(Value::as_object)
                .cloned()
                .unwrap_or_default()
        };
        let (old, new) = (values(&before), values(&after));
        let mask = |own: &Map<String, Value>, other: &Map<String, Value>, side: &str| -> Map<String, Value> {
            let differs = |key: &String, value: &Value| other.get(key).is_some_and(|other| other != value);
            let masked = own.iter().map(|(key, value)| {
                let text = if differs(key, value) {
                    format!("*** ({side})")
                } else {
                    "***".to_owned()
                };
                (key.clone(), Value::from(text))
            });
            masked.collect()
        };
        if !old.is_empty() {
            before[field] = Value::Object(mask(&old, &new, "before"));
        }
        if !new.is_empty() {
            after[field] = Value::Object(mask(&new, &old, "after"));
        }
    }
    let object = |value| Object::new(value).expect("only the data of an object has changed");
    (object(before), object(after))
}

impl DiffArgs {
    /// Writes an object to a file that is named after it.
    fn write(&self, folder: &Path, mut object: Object) -> Result<()> {
        let hidden = VOLATILE
            .iter()
            .filter(|field| !(self.show_managed_fields && **field == "managedFields"));
        hidden.for_each(|field| object.remove_metadata(field));
        object.remove_annotation(LAST_APPLIED);
        let api_version = object.api_version().replace('/', ".");
        let name = [&api_version, object.kind(), object.namespace(), object.name()].join(".");
        // Names of some kinds, such as roles, may have a colon, but none has a slash.
        Ok(std::fs::write(folder.join(name), yaml::to_string(object.value()))?)
    }
}

fn compare(program: &str, live: &Path, merged: &Path) -> Result<()> {
    let mut words = program.split_whitespace();
    let name = words.next().ok_or_else(|| Failure::usage("--program is empty"))?;
    let status = Command::new(name).args(words).args([live, merged]).status();
    let status = status.with_context(|| format!("cannot start {name:?}"))?;
    match status.code() {
        Some(0) => Ok(()),
        Some(code) if code == i32::from(DIFFERENT) => Err(Ended(DIFFERENT).into()),
        _ => Err(Failure::new(Exit::Local, format!("{name:?} ended with {status}")).into()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn values_of_secrets_are_not_shown() {
        let secret = |data: Value| Object::new(json!({"apiVersion": "v1", "kind": "Secret", "data": data})).unwrap();
        let (before, after) = masked(
            secret(json!({"a": "MQ==", "b": "Mg==", "c": "Mw=="})),
            secret(json!({"a": "MQ==", "b": "NA==", "d": "NQ=="})),
        );
        assert_eq!(
            before.value()["data"],
            json!({"a": "***", "b": "*** (before)", "c": "***"})
        );
        assert_eq!(
            after.value()["data"],
            json!({"a": "***", "b": "*** (after)", "d": "***"})
        );
    }
}
