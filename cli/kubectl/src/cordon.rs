//! `cordon` and `uncordon` commands: stop or allow the scheduling of new pods onto a node.

use anyhow::Result;
use clap::Args;
use serde_json::Value;
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::{say, tell_none_found};
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::resources::{Resources, Selection, WriteOptions};
use trireme_cli_runtime::selected::check_exist;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::write_args::DryRun;
use trireme_proto::v1::ResourceRef;

/// Flags of both commands.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cordon node-1
  trireme uncordon node-1 node-2
  trireme cordon -l zone=a")]
pub struct CordonArgs {
    /// Names of nodes
    #[arg(required_unless_present = "selector", conflicts_with = "selector")]
    nodes: Vec<String>,
    #[command(flatten)]
    chosen: NodeArgs,
}

/// Flags that choose nodes, and how to change them.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// Nodes with these labels
    // A script's unset variable must not choose all nodes.
    #[arg(short = 'l', long, value_name = "SELECTOR", value_parser = selector_of_nodes)]
    selector: Option<String>,
    /// Change nothing
    #[arg(long, value_enum, default_value_t, value_name = "WHERE", num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    pub(crate) dry_run: DryRun,
}

/// Refuses an empty selector.
pub(crate) fn selector_of_nodes(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() {
        return Err("an empty selector would choose all nodes");
    }
    Ok(text.to_owned())
}

/// Returns the nodes that match the selector, or without one the named ones.
pub(crate) async fn chosen_nodes(
    selector: Option<&str>,
    named: &[String],
    discovery: &Discovery,
    resources: &Resources,
) -> Result<Vec<ResourceRef>> {
    let kind = discovery.resource("nodes")?;
    let Some(selector) = selector else {
        let mut places = Vec::new();
        for name in named {
            let (given, name) = name.split_once('/').unwrap_or(("nodes", name));
            if discovery.resource(given)? != kind {
                return Err(Failure::usage(format!("expected resource of type node, got {given:?}")).into());
            }
            places.push(reference(kind, "", name));
        }
        return Ok(places);
    };
    let selection = Selection {
        labels: selector.to_owned(),
        ..Selection::default()
    };
    let found = resources.list(&reference(kind, "", ""), &selection).await?;
    if found.is_empty() {
        tell_none_found("");
    }
    Ok(found.iter().map(|node| reference(kind, "", node.name())).collect())
}

impl NodeArgs {
    /// Returns the chosen nodes. Fails if one of several is missing, so that none is changed.
    pub(crate) async fn find(
        &self,
        named: &[String],
        discovery: &Discovery,
        resources: &Resources,
    ) -> Result<Vec<ResourceRef>> {
        let places = chosen_nodes(self.selector.as_deref(), named, discovery, resources).await?;
        if self.selector.is_none() {
            check_exist(places.iter(), resources).await?;
        }
        Ok(places)
    }

    /// Options of the requests.
    pub(crate) fn options(&self) -> WriteOptions {
        WriteOptions {
            dry_run: self.dry_run != DryRun::None,
            ..WriteOptions::default()
        }
    }
}

/// Runs `cordon` if `closed`, else `uncordon`.
pub async fn run(args: CordonArgs, closed: bool, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let resources = session.resources();
    let mut outcomes = Outcomes::default();
    for place in args.chosen.find(&args.nodes, &discovery, &resources).await? {
        let changed = set_unschedulable(&resources, &place, closed, &args.chosen.options()).await;
        if let Some(changed) = outcomes.note(changed)? {
            say(format!(
                "node/{} {}{}",
                place.name,
                sentence(closed, changed),
                args.chosen.dry_run.suffix()
            ))?;
        }
    }
    outcomes.finish()
}

/// Returns what was done to a node.
pub(crate) fn sentence(closed: bool, changed: bool) -> &'static str {
    match (closed, changed) {
        (true, true) => "cordoned",
        (true, false) => "already cordoned",
        (false, true) => "uncordoned",
        (false, false) => "already uncordoned",
    }
}

/// Allows or stops new pods on a node. Returns true if this changed the node.
pub(crate) async fn set_unschedulable(
    resources: &Resources,
    place: &ResourceRef,
    closed: bool,
    options: &WriteOptions,
) -> Result<bool> {
    let change = |live: &Object| {
        let mut wanted = live.value().clone();
        let is_closed = wanted.pointer("/spec/unschedulable") == Some(&Value::Bool(true));
        if closed != is_closed {
            match (closed, wanted.get_mut("spec")) {
                (false, Some(Value::Object(spec))) => {
                    spec.remove("unschedulable");
                }
                _ => wanted["spec"]["unschedulable"] = Value::Bool(closed),
            }
        }
        Ok(wanted)
    };
    Ok(resources.change(place, options, change).await?.changed)
}
