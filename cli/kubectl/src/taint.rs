//! `taint` command: changes the taints of nodes.

use std::str::FromStr;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::written::WrittenArgs;
use trireme_proto::api::core::v1 as core;

use crate::cordon::chosen_nodes;

/// Flags of `taint`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme taint node node-1 dedicated=db:NoSchedule
  trireme taint node node-1 dedicated:NoSchedule-
  trireme taint node node-1 dedicated-
  trireme taint node -l zone=a dedicated=db:PreferNoSchedule")]
pub struct TaintArgs {
    // An attribute, because rustdoc reads brackets as links.
    #[arg(
        required = true,
        help = "`node` NAME..., then KEY[=VALUE]:EFFECT to add and KEY[:EFFECT]- to remove"
    )]
    arguments: Vec<String>,
    /// Replace the value of an existing taint
    #[arg(long)]
    overwrite: bool,
    /// All nodes
    #[arg(long, conflicts_with = "selector")]
    all: bool,
    /// Nodes with these labels
    #[arg(short = 'l', long, value_name = "SELECTOR", value_parser = super::cordon::selector_of_nodes)]
    selector: Option<String>,
    #[command(flatten)]
    written: WrittenArgs,
}

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// A taint as the command line names it: KEY, KEY:EFFECT or KEY=VALUE:EFFECT.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Taint {
    key: String,
    value: String,
    effect: Option<String>,
}

impl FromStr for Taint {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        let (named, effect) = text.split_once(':').map_or((text, None), |(named, e)| (named, Some(e)));
        let (key, value) = named.split_once('=').unwrap_or((named, ""));
        if key.is_empty() || (effect.is_none() && named.contains('=')) {
            return Err(Failure::usage(format!("invalid taint spec: {text}")));
        }
        if let Some(effect) = effect.filter(|effect| !EFFECTS.contains(effect)) {
            let message = format!("invalid taint effect: {effect}, unsupported taint effect");
            return Err(Failure::usage(message).help(format!("use {}", EFFECTS.join(", "))));
        }
        Ok(Self {
            key: key.to_owned(),
            value: value.to_owned(),
            effect: effect.map(str::to_owned),
        })
    }
}

impl Taint {
    /// Returns true if a taint of a node has the same key and, if there is one, effect.
    fn matches(&self, taint: &Value) -> bool {
        taint["key"] == self.key.as_str()
            && self
                .effect
                .as_ref()
                .is_none_or(|effect| taint["effect"] == effect.as_str())
    }

    /// Returns the taint as nodes have it.
    fn as_value(&self) -> Value {
        let mut taint = json!({"key": self.key, "effect": self.effect});
        if !self.value.is_empty() {
            taint["value"] = json!(self.value);
        }
        taint
    }

    /// KEY or KEY:EFFECT
    fn title(&self) -> String {
        match &self.effect {
            Some(effect) => format!("{}:{effect}", self.key),
            None => self.key.clone(),
        }
    }
}

/// Parses KEY=VALUE:EFFECT or KEY:EFFECT.
pub fn parse_taint(text: &str) -> Result<core::Taint, Failure> {
    let Taint { key, value, effect } = text.parse()?;
    let missing = || Failure::usage(format!("invalid taint spec: {text}")).help("add an effect, such as :NoSchedule");
    Ok(core::Taint {
        key,
        value,
        effect: effect.ok_or_else(missing)?,
        time_added: None,
    })
}

/// Taints to add and to remove.
#[derive(Debug, Default)]
struct Changes {
    added: Vec<Taint>,
    removed: Vec<Taint>,
}

/// Returns true if an argument changes taints, and names no node.
fn is_change(argument: &str) -> bool {
    argument.contains(['=', ':']) || argument.ends_with('-')
}

impl Changes {
    fn parse(arguments: &[String]) -> Result<Self, Failure> {
        let mut changes = Self::default();
        for argument in arguments {
            if !is_change(argument) {
                let message = format!("all resources must be specified before taint changes: {argument}");
                return Err(Failure::usage(message));
            }
            if let Some(removed) = argument.strip_suffix('-') {
                changes.removed.push(removed.parse()?);
                continue;
            }
            let taint: Taint = argument.parse()?;
            if taint.effect.is_none() {
                return Err(Failure::usage(format!("invalid taint spec: {argument}")));
            }
            changes.added.push(taint);
        }
        let is_added = |removed: &&Taint| changes.added.iter().any(|added| removed.matches(&added.as_value()));
        let both: Vec<String> = changes.removed.iter().filter(is_added).map(Taint::title).collect();
        if !both.is_empty() {
            let both = both.join(", ");
            let message = format!("can not both modify and remove the following taint(s) in the same command: {both}");
            return Err(Failure::usage(message));
        }
        Ok(changes)
    }

    /// Returns the taints that a node should have, the new ones first.
    fn apply(&self, present: &[Value], node: &str, overwrite: bool) -> Result<Vec<Value>, Failure> {
        let exists = |taint: &&Taint| present.iter().any(|known| taint.matches(known));
        let existing: Vec<&str> = self
            .added
            .iter()
            .filter(exists)
            .map(|taint| taint.key.as_str())
            .collect();
        if !overwrite && !existing.is_empty() {
            let existing = existing.join(",");
            let message =
                format!("node {node} already has {existing} taint(s) with same effect(s) and --overwrite is false");
            return Err(Failure::new(Exit::Conflict, message).help("pass --overwrite to replace it"));
        }
        let missing: Vec<String> = self
            .removed
            .iter()
            .filter(|taint| !exists(taint))
            .map(|taint| format!("taint {:?} not found", taint.title()))
            .collect();
        if !missing.is_empty() {
            return Err(Failure::new(Exit::NotFound, missing.join("; ")));
        }
        let is_kept = |known: &&Value| !self.added.iter().chain(&self.removed).any(|taint| taint.matches(known));
        let kept = present.iter().filter(is_kept).cloned();
        Ok(self.added.iter().map(Taint::as_value).chain(kept).collect())
    }

    /// Returns what is done to the nodes.
    fn outcome(&self, overwrite: bool) -> &'static str {
        if overwrite || !(self.added.is_empty() || self.removed.is_empty()) {
            "modified"
        } else if self.removed.is_empty() {
            "tainted"
        } else {
            "untainted"
        }
    }
}

/// Runs `trireme taint`.
pub async fn run(args: TaintArgs, session: &Session) -> Result<()> {
    let first = args.arguments.iter().position(|argument| is_change(argument));
    let (named, changes) = args.arguments.split_at(first.unwrap_or(args.arguments.len()));
    let Some((given, nodes)) = named.split_first() else {
        return Err(Failure::usage("one or more resources must be specified as <resource> <name>").into());
    };
    if changes.is_empty() {
        let failure = Failure::usage("at least one taint update is required");
        return Err(failure.help("see `trireme taint --help`").into());
    }
    let changes = Changes::parse(changes)?;
    let discovery = session.discovery().await?;
    let resources = session.resources();
    let kind = discovery.resource("nodes")?;
    let (given, name) = given
        .split_once('/')
        .map_or((given.as_str(), None), |(kind, name)| (kind, Some(name)));
    if discovery.resource(given)? != kind {
        let message = format!("invalid resource type {given}, only node types are supported");
        return Err(Failure::usage(message).into());
    }
    let nodes: Vec<String> = name
        .map(str::to_owned)
        .into_iter()
        .chain(nodes.iter().cloned())
        .collect();
    let selector = if args.all { Some("") } else { args.selector.as_deref() };
    if selector.is_none() && nodes.is_empty() {
        let message = "at least one resource name must be specified since 'all' parameter is not set";
        return Err(Failure::usage(message).into());
    }
    if selector.is_some() && !nodes.is_empty() {
        return Err(Failure::usage("name nodes, or pass a selector or --all, but not both").into());
    }
    let mut outcomes = Outcomes::default();
    let mut written = args.written.report();
    for place in chosen_nodes(selector, &nodes, &discovery, &resources).await? {
        let change = |live: &Object| {
            let taints = changes.apply(live.list("/spec/taints"), &place.name, args.overwrite)?;
            let mut wanted = live.value().clone();
            if taints.is_empty() {
                if let Some(Value::Object(spec)) = wanted.get_mut("spec") {
                    spec.remove("taints");
                }
            } else {
                wanted["spec"]["taints"] = Value::Array(taints);
            }
            Ok(wanted)
        };
        let changed = resources.change(&place, &args.written.write.options(), change).await;
        if let Some(changed) = outcomes.note(changed)? {
            written.add(changed.object, changes.outcome(args.overwrite))?;
        }
    }
    written.finish(outcomes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn run(changes: &str, overwrite: bool) -> Result<(String, &'static str), String> {
        let present = [json!({"key": "a", "value": "1", "effect": "NoSchedule"})];
        let arguments: Vec<String> = changes.split(' ').map(str::to_owned).collect();
        let changes = Changes::parse(&arguments).map_err(|failure| failure.message)?;
        let taints = changes.apply(&present, "n", overwrite);
        let taints = taints.map_err(|failure| failure.message)?;
        let text = |taint: &Value| {
            let value = taint["value"].as_str().unwrap_or_default();
            format!(
                "{}={value}:{}",
                taint["key"].as_str().unwrap(),
                taint["effect"].as_str().unwrap()
            )
        };
        let taints: Vec<String> = taints.iter().map(text).collect();
        Ok((taints.join(" "), changes.outcome(overwrite)))
    }

    #[test]
    fn taints_change_as_in_kubectl() {
        for (changes, overwrite, expected, done) in [
            ("b:NoExecute", false, "b=:NoExecute a=1:NoSchedule", "tainted"),
            ("a=2:NoSchedule", true, "a=2:NoSchedule", "modified"),
            ("b:NoExecute a-", false, "b=:NoExecute", "modified"),
            ("a-", false, "", "untainted"),
            ("a:NoSchedule-", false, "", "untainted"),
            ("a=1:NoSchedule-", false, "", "untainted"),
        ] {
            assert_eq!(run(changes, overwrite), Ok((expected.to_owned(), done)), "{changes}");
        }
    }

    #[test]
    fn mistakes_are_refused() {
        for (changes, expected) in [
            (
                "a=1:NoSchedule",
                "node n already has a taint(s) with same effect(s) and --overwrite is false",
            ),
            ("a:NoExecute-", "taint \"a:NoExecute\" not found"),
            ("a:Never", "invalid taint effect: Never, unsupported taint effect"),
            ("a=1", "invalid taint spec: a=1"),
            (
                "a:NoSchedule node-1",
                "all resources must be specified before taint changes: node-1",
            ),
            (
                "a=2:NoSchedule a-",
                "can not both modify and remove the following taint(s) in the same command: a",
            ),
        ] {
            assert_eq!(run(changes, false).unwrap_err(), expected);
        }
    }
}
