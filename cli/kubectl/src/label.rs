//! `label` and `annotate` commands: change the labels or annotations of objects.

use std::cell::RefCell;
use std::collections::BTreeMap;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::Value;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::say;
use trireme_cli_runtime::resources::CHANGE_CAUSE;
use trireme_cli_runtime::selected::{Changes, Selected, SelectedArgs, changes, has_names};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::written::WrittenArgs;

/// Flags of both commands.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme label pod hello tier=web
  trireme label deploy/hello tier-
  trireme label pods --all env=test --overwrite
  trireme annotate node node-1 owner='the crew'")]
pub struct LabelArgs {
    /// TYPE NAME... or TYPE/NAME..., then KEY=VALUE to set and KEY- to remove
    arguments: Vec<String>,
    /// Replace existing values
    #[arg(long)]
    overwrite: bool,
    /// Show them, and change none
    #[arg(long, conflicts_with = "output")]
    list: bool,
    /// Change the manifest that -f names, and no object of the cluster
    #[arg(long)]
    local: bool,
    /// Change it only if the object has this version
    #[arg(long, value_name = "VERSION")]
    resource_version: Option<String>,
    #[command(flatten)]
    selected: SelectedArgs,
    #[command(flatten)]
    written: WrittenArgs,
}

/// Part of the metadata that the commands change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    /// `metadata.labels`.
    Labels,
    /// `metadata.annotations`.
    Annotations,
}

impl Field {
    /// Name in an object's metadata.
    fn name(self) -> &'static str {
        match self {
            Self::Labels => "labels",
            Self::Annotations => "annotations",
        }
    }

    fn path(self) -> String {
        format!("/metadata/{}", self.name())
    }

    /// Splits the arguments into objects and changes.
    fn split(self, arguments: &[String]) -> Result<(Vec<String>, Changes), Failure> {
        let (objects, changes) = changes(arguments)?;
        let is_set = |key: &str| changes.iter().any(|(known, value)| known == key && value.is_some());
        let removed = changes.iter().filter(|(_, value)| value.is_none());
        let both: Vec<&str> = removed.map(|(key, _)| key.as_str()).filter(|key| is_set(key)).collect();
        if !both.is_empty() {
            let what = match self {
                Self::Labels => "a label in the same command".to_owned(),
                Self::Annotations => format!("the following annotation(s) in the same command: {}", both.join(", ")),
            };
            return Err(Failure::usage(format!("can not both modify and remove {what}")));
        }
        Ok((objects, changes))
    }

    /// Returns the object with the changes applied.
    fn change(self, live: &Object, changes: &Changes, overwrite: bool) -> Result<Value, Failure> {
        let path = self.path();
        let present = live.texts(&path);
        if !overwrite {
            self.refuse_existing(&present, changes)?;
        }
        let mut wanted = live.value().clone();
        for (key, value) in changes {
            match value {
                Some(value) => wanted["metadata"][self.name()][key] = Value::from(value.as_str()),
                None => {
                    if let Some(Value::Object(map)) = wanted.pointer_mut(&path) {
                        map.remove(key);
                    }
                }
            }
        }
        Ok(wanted)
    }

    fn refuse_existing(self, present: &BTreeMap<&str, &str>, changes: &Changes) -> Result<(), Failure> {
        // The cause of a change belongs to the last change, so it may always be replaced.
        let kept = changes.iter().filter(|(key, _)| key != CHANGE_CAUSE);
        let suffix = match self {
            Self::Labels => ", and --overwrite is false",
            Self::Annotations => "",
        };
        let existing = kept.filter_map(|(key, value)| {
            let old = present.get(key.as_str())?;
            let differs = value.as_deref().is_some_and(|value| value != *old);
            differs.then(|| format!("'{key}' already has a value ({old}){suffix}"))
        });
        let existing: Vec<String> = existing.collect();
        if existing.is_empty() {
            return Ok(());
        }
        let start = match self {
            Self::Labels => "",
            Self::Annotations => "--overwrite is false but found the following declared annotation(s): ",
        };
        let message = format!("{start}{}", existing.join("; "));
        Err(Failure::new(Exit::Conflict, message))
    }

    /// Returns what was done to an object, as `kubectl` tells it.
    fn outcome(self, before: &Object, after: &Object, overwrite: bool) -> &'static str {
        let path = self.path();
        let (before, after) = (before.texts(&path), after.texts(&path));
        let size =
            |texts: &BTreeMap<&str, &str>| -> usize { texts.iter().map(|(key, value)| key.len() + value.len()).sum() };
        match self {
            Self::Annotations => "annotated",
            Self::Labels if before == after => "not labeled",
            Self::Labels if !overwrite && size(&after) < size(&before) => "unlabeled",
            Self::Labels => "labeled",
        }
    }
}

/// Runs either command.
pub async fn run(args: LabelArgs, field: Field, session: &Session) -> Result<()> {
    let (objects, changes) = field.split(&args.arguments)?;
    if changes.is_empty() && !args.list {
        let message = format!("at least one {} update is required", field.name().trim_end_matches('s'));
        return Err(Failure::usage(message)
            .help("write KEY=VALUE to set, KEY- to remove")
            .into());
    }
    if args.list || args.local {
        return preview(&args, field, &objects, &changes, session).await;
    }
    let discovery = session.discovery().await?;
    let resources = session.resources();
    let mut written = args.written.report();
    let mut outcomes = Outcomes::default();
    let selected = args.selected.find(&objects, &discovery, session).await?;
    if args.resource_version.is_some() && selected.len() > 1 {
        return Err(Failure::usage("--resource-version may only be used with a single resource").into());
    }
    for Selected { place, .. } in selected {
        let before = RefCell::new(None);
        let wanted = |live: &Object| {
            before.replace(Some(live.clone()));
            let wanted = args.resource_version.as_deref();
            if let Some(wanted) = wanted.filter(|version| *version != live.resource_version()) {
                let (title, version) = (live.title(), live.resource_version());
                let message = format!("{title} is at version {version}, not {wanted}");
                return Err(Failure::new(Exit::Conflict, message).into());
            }
            Ok(field.change(live, &changes, args.overwrite)?)
        };
        let changed = resources.change(&place, &args.written.write.options(), wanted).await;
        let Some(changed) = outcomes.note(changed)? else {
            continue;
        };
        let before = before.take().context("an object is read before it changes")?;
        if field == Field::Labels && args.written.output.chosen().is_none() {
            let present = before.texts(&field.path());
            let missing = changes
                .iter()
                .filter(|(key, value)| value.is_none() && !present.contains_key(key.as_str()));
            for (key, _) in missing {
                say(format!("label {key:?} not found."))?;
            }
        }
        let done = field.outcome(&before, &changed.object, args.overwrite);
        written.add(changed.object, done)?;
    }
    written.finish(outcomes)
}

/// Prints what the changes would make of the selected objects, and writes nothing.
async fn preview(
    args: &LabelArgs,
    field: Field,
    objects: &[String],
    changes: &Changes,
    session: &Session,
) -> Result<()> {
    let mut outcomes = Outcomes::default();
    let mut written = args.written.report();
    let found = args.selected.read(objects, args.local, session, &mut outcomes).await?;
    let is_one = found.len() == 1 && (has_names(objects) || objects.is_empty());
    for object in found {
        let changed = field.change(&object, changes, args.overwrite).map_err(Into::into);
        let Some(changed) = outcomes.also(changed)? else {
            continue;
        };
        let changed = Object::new(changed).context("a change keeps the form of an object")?;
        if !args.list {
            let done = field.outcome(&object, &changed, args.overwrite);
            written.add(changed, done)?;
            continue;
        }
        let indentation = if is_one { "" } else { " " };
        if !is_one {
            let group = object.api_version().split_once('/').map_or("", |(group, _)| group);
            let (field, kind, name) = (field.name(), object.kind(), object.name());
            say(format!("Listing {field} for {kind}.{group}/{name}:"))?;
        }
        for (key, value) in changed.texts(&field.path()) {
            say(format!("{indentation}{key}={value}"))?;
        }
    }
    written.finish(outcomes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    fn run(field: Field, words: &str, overwrite: bool) -> Result<(Value, &'static str), String> {
        let of = json!({"a": "1", "b": "2", CHANGE_CAUSE: "x"});
        let metadata = json!({"labels": of, "annotations": of});
        let live = Object::new(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata})).unwrap();
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        let (objects, changes) = field.split(&words).map_err(|failure| failure.message)?;
        assert_eq!(objects, ["pod", "x"]);
        let changed = field.change(&live, &changes, overwrite);
        let changed = Object::new(changed.map_err(|failure| failure.message)?).unwrap();
        let done = field.outcome(&live, &changed, overwrite);
        let mut values = changed.value()["metadata"][field.name()].clone();
        values.as_object_mut().unwrap().remove(CHANGE_CAUSE);
        Ok((values, done))
    }

    #[test]
    fn labels_change_as_in_kubectl() {
        for (words, overwrite, expected, done) in [
            ("pod x c=3", false, json!({"a": "1", "b": "2", "c": "3"}), "labeled"),
            ("pod x a- c-", false, json!({"b": "2"}), "unlabeled"),
            ("pod x a-", true, json!({"b": "2"}), "labeled"),
            ("pod x a- c=3", false, json!({"b": "2", "c": "3"}), "labeled"),
            ("pod x a=1 c-", false, json!({"a": "1", "b": "2"}), "not labeled"),
            ("pod x a=9", true, json!({"a": "9", "b": "2"}), "labeled"),
        ] {
            assert_eq!(run(Field::Labels, words, overwrite), Ok((expected, done)), "{words}");
        }
        assert_eq!(run(Field::Annotations, "pod x a-", false).unwrap().1, "annotated");
    }

    #[test]
    fn contradictions_are_refused() {
        let (labels, annotations) = (Field::Labels, Field::Annotations);
        for (field, words, expected) in [
            (
                labels,
                "pod x a=9",
                "'a' already has a value (1), and --overwrite is false",
            ),
            (
                annotations,
                "pod x a=9 b=9",
                "--overwrite is false but found the following declared annotation(s): 'a' already has a value (1); \
                 'b' already has a value (2)",
            ),
            (
                labels,
                "pod x a=9 a-",
                "can not both modify and remove a label in the same command",
            ),
            (
                annotations,
                "pod x a=9 a-",
                "can not both modify and remove the following annotation(s) in the same command: a",
            ),
        ] {
            assert_eq!(run(field, words, false).unwrap_err(), expected);
        }
        let cause = format!("pod x {CHANGE_CAUSE}=y");
        assert!(run(annotations, &cause, false).is_ok());
    }
}
