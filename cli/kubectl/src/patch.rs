//! `patch` command: changes fields of objects.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use serde_json::Value;
use trireme_apimachinery::patch;
use trireme_cli_runtime::apply::three_way::schema_of;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::warn_all;
use trireme_cli_runtime::resources::{Patch, object_of};
use trireme_cli_runtime::selected::{Selected, SelectedArgs};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::written::WrittenArgs;
use trireme_proto::v1::PatchType;
use trireme_proto::yaml;

/// Format of a patch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Type {
    /// JSON patch (RFC 6902).
    Json,
    /// JSON merge patch (RFC 7386): lists are replaced.
    Merge,
    /// Kubernetes' strategic merge patch: lists of objects merge by their key.
    #[default]
    Strategic,
}

/// Flags of `patch`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme patch deploy hello -p '{\"spec\": {\"replicas\": 5}}'
  trireme patch node node-1 -p 'spec: {unschedulable: true}'
  trireme patch cm/app --type json -p '[{\"op\":\"remove\",\"path\":\"/data/mode\"}]'
  trireme patch deploy/hello --patch-file change.yaml")]
pub struct PatchArgs {
    /// TYPE NAME..., or TYPE/NAME...
    resources: Vec<String>,
    #[command(flatten)]
    selected: SelectedArgs,
    /// The patch, as JSON or YAML
    #[arg(
        short = 'p',
        long,
        required_unless_present = "patch_file",
        conflicts_with = "patch_file"
    )]
    patch: Option<String>,
    /// File with the patch
    #[arg(long, value_name = "FILE")]
    patch_file: Option<PathBuf>,
    /// Format of the patch
    #[arg(long = "type", value_enum, default_value_t)]
    kind: Type,
    /// Part of the object to change, such as `status` or `scale`
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    subresource: String,
    /// Change the manifest that -f names, and no object of the cluster
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    written: WrittenArgs,
}

impl PatchArgs {
    fn read(&self) -> Result<Value> {
        let text = match (&self.patch, &self.patch_file) {
            (Some(text), _) => text.clone(),
            (None, Some(file)) => {
                std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?
            }
            (None, None) => String::new(),
        };
        Ok(parse(&text, self.kind)?)
    }
}

fn parse(text: &str, kind: Type) -> Result<Value, Failure> {
    let invalid = |reason: String| Failure::new(Exit::Invalid, format!("the patch {reason}"));
    let documents =
        yaml::read(text, &limits::MANIFEST_BOUNDS).map_err(|e| invalid(format!("is not JSON or YAML: {e}")))?;
    let [document] = documents.as_slice() else {
        return Err(invalid("must have exactly one document".to_owned()));
    };
    match (kind, &document.value) {
        (Type::Json, Value::Array(_)) | (Type::Merge | Type::Strategic, Value::Object(_)) => Ok(document.value.clone()),
        (Type::Json, _) => Err(invalid("must be a list of operations with --type json".to_owned())),
        (_, Value::Array(_)) => Err(invalid("is a list of operations".to_owned()).help("pass --type json")),
        _ => Err(invalid("must be a map of the fields to change".to_owned())),
    }
}

/// Runs `trireme patch`.
pub async fn run(args: PatchArgs, session: &Session) -> Result<()> {
    let body = args.read()?;
    let kind = match args.kind {
        Type::Json => PatchType::Json,
        Type::Merge => PatchType::Merge,
        Type::Strategic => PatchType::StrategicMerge,
    };
    if args.local {
        let patched = |object: &Object| {
            let kind = match args.kind {
                Type::Json => patch::PatchType::Json,
                Type::Merge => patch::PatchType::Merge,
                Type::Strategic => patch::PatchType::StrategicMerge,
            };
            let schema = schema_of(object.value());
            Ok(patch::apply(schema, kind, object.value(), body.to_string().as_bytes())?)
        };
        return args
            .selected
            .change_local(&args.resources, &args.written, "patched", patched)
            .await;
    }
    let discovery = session.discovery().await?;
    let resources = session.resources();
    let mut written = args.written.report();
    let mut outcomes = Outcomes::default();
    let selected = args
        .selected
        .find_some(&args.resources, &discovery, session, "patch")
        .await?;
    for Selected { mut place, .. } in selected {
        let patched = async {
            let before = resources.get(&place).await?;
            place.subresource.clone_from(&args.subresource);
            let patch = Patch::new(kind, &body);
            let item = resources
                .patch(&place, patch, &args.written.write.options(), false)
                .await?;
            warn_all(&item.warnings);
            let mut after = object_of(&item)?;
            let options = args.written.write.options();
            if options.change_cause.is_some() {
                place.subresource.clear();
                let same = |live: &Object| Ok(live.value().clone());
                after = resources.change(&place, &options, same).await?.object;
            }
            let is_same = after.resource_version() == before.resource_version();
            anyhow::Ok((after, is_same && !args.written.write.options().dry_run))
        };
        if let Some((object, is_same)) = outcomes.note(patched.await)? {
            written.add(object, if is_same { "patched (no change)" } else { "patched" })?;
        }
    }
    written.finish(outcomes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_has_the_form_of_its_type() {
        for (text, kind, expected) in [
            (r#"{"a": 1}"#, Type::Strategic, None),
            ("a: {b: 1}", Type::Merge, None),
            (r#"[{"op": "remove", "path": "/a"}]"#, Type::Json, None),
            ("[]", Type::Merge, Some("is a list of operations")),
            ("a: 1", Type::Json, Some("must be a list of operations")),
            ("text", Type::Strategic, Some("must be a map")),
            ("", Type::Strategic, Some("exactly one document")),
            ("a: [", Type::Strategic, Some("is not JSON or YAML")),
        ] {
            let found = parse(text, kind).err().map(|failure| failure.message);
            let is_expected = match (&found, expected) {
                (None, None) => true,
                (Some(message), Some(part)) => message.contains(part),
                _ => false,
            };
            assert!(is_expected, "{text:?}: {found:?}");
        }
    }
}
