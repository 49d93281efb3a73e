//! `scale` command: changes the number of replicas.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use trireme_cli_runtime::duration;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::follow::Follow;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::warn_all;
use trireme_cli_runtime::resolve::api_version;
use trireme_cli_runtime::resources::Resources;
use trireme_cli_runtime::selected::{Selected, SelectedArgs};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::written::WrittenArgs;
use trireme_proto::v1::ResourceRef;

/// Flags of `scale`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme scale deploy/hello --replicas 5
  trireme scale deploy hello --current-replicas 3 --replicas 5
  trireme scale deploy -l app=shop --replicas 0")]
pub struct ScaleArgs {
    /// TYPE NAME..., or TYPE/NAME...
    resources: Vec<String>,
    #[command(flatten)]
    selected: SelectedArgs,
    /// New number of replicas
    #[arg(long, value_parser = clap::value_parser!(i32).range(0..))]
    replicas: i32,
    /// Change it only if the current number of replicas is this
    #[arg(long, allow_negative_numbers = true)]
    current_replicas: Option<i64>,
    /// Change it only if the object has this version
    #[arg(long, value_name = "VERSION")]
    resource_version: Option<String>,
    /// Time to wait until the new number is reached; 0 does not wait
    #[arg(long, default_value = "0", value_parser = duration::parse, value_name = "DURATION")]
    timeout: Duration,
    #[command(flatten)]
    written: WrittenArgs,
}

/// Runs `trireme scale`.
pub async fn run(args: ScaleArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let resources = session.resources();
    let mut written = args.written.report();
    let mut outcomes = Outcomes::default();
    let all = args
        .selected
        .find_some(&args.resources, &discovery, session, "scale")
        .await?;
    for selected in all {
        let scaled = async {
            let mut object = scale(&args, &resources, &selected).await?;
            let options = args.written.write.options();
            if options.change_cause.is_some() {
                // The cause is not part of the scale, so this is another change.
                let same = |live: &Object| Ok(live.value().clone());
                object = resources.change(&selected.place, &options, same).await?.object;
            }
            if !args.timeout.is_zero() && !options.dry_run {
                reached(&args, &resources, &selected).await?;
            }
            Ok(object)
        };
        if let Some(object) = outcomes.note(scaled.await)? {
            written.add(object, "scaled")?;
        }
    }
    written.finish(outcomes)
}

/// Waits until an object has as many pods as it should.
async fn reached(args: &ScaleArgs, resources: &Resources, selected: &Selected) -> Result<()> {
    let place = &selected.place;
    let mut follow = Follow::object(resources, &selected.resource, &place.namespace, &place.name);
    let has_all = |now: &Follow| {
        let count = now.first().map(|object| object.number("/status/replicas").unwrap_or(0));
        Ok((count == Some(args.replicas.into())).then_some(()))
    };
    let reached = tokio::time::timeout(args.timeout, follow.until(has_all)).await;
    reached.unwrap_or_else(|_| {
        let message = format!("timed out waiting for {:?} to be synced", place.name);
        Err(Failure::new(Exit::Timeout, message).into())
    })
}

/// Scales one object by its subresource, which knows the place of the number. Returns the object as far as it is printed.
async fn scale(args: &ScaleArgs, resources: &Resources, selected: &Selected) -> Result<Object> {
    let Selected { resource, place } = selected;
    if !resource.subresources.iter().any(|s| s == "scale") {
        let message = format!("{} have no replicas to scale", resource.plural);
        let help = "scale a deployment, replica set, stateful set or replication controller";
        return Err(Failure::usage(message).help(help).into());
    }
    let part = ResourceRef {
        subresource: "scale".to_owned(),
        ..place.clone()
    };
    write_scale(args, resources, &part).await?;
    if args.written.output.chosen().is_some() {
        let mut object = resources.get(place).await?.value().clone();
        if let Some(replicas) = object
            .pointer_mut("/spec/replicas")
            .filter(|_| args.written.write.options().dry_run)
        {
            *replicas = args.replicas.into();
        }
        return Ok(Object::new(object)?);
    }
    // The user may have no other permission.
    let metadata = json!({"name": place.name, "namespace": place.namespace});
    Ok(Object::new(
        json!({"apiVersion": api_version(resource), "kind": resource.kind, "metadata": metadata}),
    )?)
}

async fn write_scale(args: &ScaleArgs, resources: &Resources, place: &ResourceRef) -> Result<()> {
    let options = args.written.write.options();
    let expected = args.current_replicas.filter(|expected| *expected >= 0);
    if expected.is_none() && args.resource_version.is_none() {
        // The patch sets only this field, so it needs no fresh read and is safe to repeat.
        let patch = json!({"spec": {"replicas": args.replicas}});
        let item = resources.merge_patch(place, &patch, &options).await?;
        warn_all(&item.warnings);
        return Ok(());
    }
    let change = |live: &Object| {
        let present = live.number("/spec/replicas").unwrap_or(0);
        if let Some(expected) = expected.filter(|expected| *expected != present) {
            let message = format!("Expected replicas to be {expected}, was {present}");
            return Err(Failure::new(Exit::Conflict, message).into());
        }
        if let Some(wanted) = args.resource_version.as_deref()
            && wanted != live.resource_version()
        {
            let message = format!(
                "Expected resource version to be {wanted}, was {}",
                live.resource_version()
            );
            return Err(Failure::new(Exit::Conflict, message).into());
        }
        let mut wanted = live.value().clone();
        wanted["spec"]["replicas"] = Value::from(args.replicas);
        Ok(wanted)
    };
    let changed = resources.change(place, &options, change).await?;
    warn_all(&changed.warnings);
    Ok(())
}
