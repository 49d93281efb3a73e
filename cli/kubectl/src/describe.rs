//! `describe` command: shows an object of any kind in detail, with its events.

use anyhow::Result;
use clap::Args;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::input::manifest::FileArgs;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::describe::node::describe_node;
use trireme_cli_runtime::output::describe::pod::describe_pod;
use trireme_cli_runtime::output::describe::service::{ServiceDetails, describe_service};
use trireme_cli_runtime::output::describe::workload::describe_workload;
use trireme_cli_runtime::output::describe::{describe, sort_events};
use trireme_cli_runtime::output::{print, tell_none_found, warn};
use trireme_cli_runtime::resolve::{Discovery, Target, reference};
use trireme_cli_runtime::resources::{Resources, Selection};
use trireme_cli_runtime::selected::{LabelSelectorArgs, Selected, SelectedArgs, refuse_names, refuse_names_everywhere};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::world::{WorldReader, by_field, by_labels};
use trireme_diagnosis::services;
use trireme_kinds::facts::endpoint_slices::SERVICE_NAME;
use trireme_kinds::facts::pods::is_finished;
use trireme_kinds::object::{KindOps, OpsOf};
use trireme_proto::api::core::v1::{Pod, Service};
use trireme_proto::api::discovery::v1::EndpointSlice;
use trireme_proto::api::networking::v1::NetworkPolicy;

use crate::why;

/// Flags of `describe`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme describe pod hello
  trireme describe deploy/hello
  trireme describe service hello
  trireme describe pods -l app=hello")]
pub struct DescribeArgs {
    /// TYPE [NAME...], or TYPE/NAME...; the start of a name will do
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    labels: LabelSelectorArgs,
    /// Show objects of all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Omit the events
    #[arg(long)]
    no_events: bool,
    /// Show the events
    #[arg(long, hide = true, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    show_events: bool,
}

/// Runs `trireme describe`.
pub async fn run(args: DescribeArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let resources = session.resources();
    let namespace = if args.all_namespaces { "" } else { &session.namespace };
    let mut first = true;
    let mut outcomes = Outcomes::default();
    let selection = Selection {
        labels: args.labels.selector.clone(),
        ..Default::default()
    };
    let mut targets: Vec<(Target, String)> = Vec::new();
    if args.files.is_given() {
        for Selected { resource, place } in SelectedArgs::of(&args.files).find(&[], &discovery, session).await? {
            let names = vec![place.name];
            targets.push((Target { resource, names }, place.namespace));
        }
    } else {
        if args.resources.is_empty() {
            let message = "You must specify the type of resource to describe. Use \"trireme api-resources\" for a complete list \
                           of supported resources.";
            return Err(Failure::usage(message).into());
        }
        let named = discovery.targets(&args.resources)?;
        refuse_names(&named, !args.labels.selector.is_empty())?;
        refuse_names_everywhere(&named, args.all_namespaces)?;
        targets.extend(named.into_iter().map(|target| (target, namespace.to_owned())));
    }
    for (target, namespace) in targets {
        let all = reference(&target.resource, &namespace, "");
        let mut objects = Vec::new();
        if target.names.is_empty() {
            objects = resources.list(&all, &selection).await?;
        }
        for name in &target.names {
            let found = match resources.get(&reference(&target.resource, &namespace, name)).await {
                Err(error) if Failure::of(&error).exit == Exit::NotFound => {
                    let mut similar = resources.list(&all, &Selection::default()).await?;
                    similar.retain(|object| object.name().starts_with(name.as_str()));
                    if similar.is_empty() { Err(error) } else { Ok(similar) }
                }
                found => found.map(|object| vec![object]),
            };
            objects.extend(outcomes.note(found)?.into_iter().flatten());
        }
        for object in objects {
            let events = if args.no_events || !args.show_events {
                Vec::new()
            } else {
                events_of(&object, &resources, &discovery).await
            };
            if !first {
                print("\n\n")?;
            }
            first = false;
            print(&description(&object, &events, session).await?)?;
        }
    }
    if first && !outcomes.has_failed() && !args.files.is_given() {
        tell_none_found(namespace);
    }
    outcomes.finish()
}

/// Describes an object with what is around it.
async fn description(object: &Object, events: &[Object], session: &Session) -> Result<String> {
    let now = jiff::Timestamp::now();
    let explained = async || why::explain(object, session).await;
    Ok(match (object.api_version(), object.kind()) {
        ("v1", "Service") => {
            let details = service_details(object, &session.resources()).await?;
            describe_service(object, &details, events, now)
        }
        ("v1", "Pod") => describe_pod(object, &explained().await?.summary(), events, now),
        ("v1", "Node") => {
            let mut reader = WorldReader::new(session.resources());
            let on_node = by_field("spec.nodeName", object.name());
            reader.read_if_allowed::<Pod>("", &on_node).await?;
            let pods: Vec<&Pod> = reader.world.list("").filter(|pod| !is_finished(pod)).collect();
            describe_node(object, &explained().await?.summary(), &pods, events, now)
        }
        ("apps/v1", "DaemonSet" | "Deployment" | "ReplicaSet" | "StatefulSet")
        | ("batch/v1", "Job")
        | ("v1", "ReplicationController") => {
            let explained = explained().await?;
            describe_workload(object, &explained.summary(), &explained.world, events, now)
        }
        _ => describe(object, events, now),
    })
}

/// Reads the endpoints, pods and network policies of a service.
async fn service_details(object: &Object, resources: &Resources) -> Result<ServiceDetails> {
    let service = OpsOf::<Service>::new().from_json_value(object.value().clone())?;
    let mut reader = WorldReader::new(resources.clone());
    let namespace = object.namespace();
    let of_service = format!("{SERVICE_NAME}={}", object.name());
    let slices = Selection {
        labels: of_service,
        ..Selection::default()
    };
    reader.read_if_allowed::<EndpointSlice>(namespace, &slices).await?;
    let selector = object.texts("/spec/selector");
    if !selector.is_empty() {
        let pods = by_labels(selector);
        reader.read_if_allowed::<Pod>(namespace, &pods).await?;
        let all = Selection::default();
        reader.read_if_allowed::<NetworkPolicy>(namespace, &all).await?;
    }
    let Some(service) = service.downcast_ref::<Service>() else {
        return Ok(ServiceDetails::default());
    };
    Ok(ServiceDetails {
        endpoints: services::endpoints(&reader.world, service),
        policies: services::policies(&reader.world, service),
    })
}

/// Returns the events about an object, oldest first. If they cannot be read, it warns and returns none.
pub(crate) async fn events_of(object: &Object, resources: &Resources, discovery: &Discovery) -> Vec<Object> {
    let Ok(resource) = discovery.resource("events") else {
        return Vec::new();
    };
    // Events about cluster-scoped objects are in this namespace.
    let namespace = if object.namespace().is_empty() {
        "default"
    } else {
        object.namespace()
    };
    let place = reference(resource, namespace, "");
    let fields = format!(
        "involvedObject.name={},involvedObject.kind={}",
        object.name(),
        object.kind()
    );
    match resources
        .list(
            &place,
            &Selection {
                fields,
                ..Default::default()
            },
        )
        .await
    {
        Ok(mut events) => {
            // Skip events about an earlier object with the same name.
            events.retain(|event| ["", object.uid()].contains(&event.text("/involvedObject/uid")));
            sort_events(&mut events);
            events
        }
        Err(error) => {
            warn(format!("the events cannot be read: {error:#}"));
            Vec::new()
        }
    }
}
