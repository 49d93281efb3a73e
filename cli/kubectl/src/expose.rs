//! `expose` command: creates a service for the pods of an object.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::input::manifest::FileArgs;
use trireme_cli_runtime::input::overrides::OverrideArgs;
use trireme_cli_runtime::input::pairs;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::selected::{Selected, SelectedArgs};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::written::WrittenArgs;

use crate::create::make;

/// Type of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "PascalCase")]
enum Type {
    #[value(name = "ClusterIP")]
    ClusterIp,
    NodePort,
    LoadBalancer,
    ExternalName,
}

/// Flags of `expose`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme expose deploy/hello --port 80 --target-port 8080
  trireme expose pod hello --port 80 --type NodePort --name front")]
pub struct ExposeArgs {
    /// TYPE NAME, or TYPE/NAME
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Ports of the service (default: the ports of the containers)
    #[arg(long, value_delimiter = ',', value_name = "PORTS")]
    port: Vec<u16>,
    /// Port of the containers, as a number or name (default: that of the service)
    #[arg(long, value_name = "PORT")]
    target_port: Option<String>,
    /// Protocol of the ports (default: that of the object's port, or TCP)
    #[arg(long)]
    protocol: Option<String>,
    /// Name of the service (default: that of the object)
    #[arg(long)]
    name: Option<String>,
    /// Type of the service
    #[arg(long = "type", value_enum)]
    kind: Option<Type>,
    /// `None` for a service without an address
    #[arg(long = "cluster-ip", value_name = "ADDRESS")]
    cluster_ip: Option<String>,
    /// Address through which the service is reached, too
    #[arg(long = "external-ip", value_name = "ADDRESS")]
    external_ip: Option<String>,
    /// Address that the load balancer is to have
    #[arg(long = "load-balancer-ip", value_name = "ADDRESS")]
    load_balancer_ip: Option<String>,
    /// Labels of the pods (default: those that the object selects)
    #[arg(long, value_delimiter = ',', value_name = "KEY=VALUE")]
    selector: Vec<String>,
    #[command(flatten)]
    overrides: OverrideArgs,
    /// `ClientIP` to send each client to the same pod
    #[arg(long, value_name = "HOW")]
    session_affinity: Option<String>,
    /// Labels of the service
    #[arg(short = 'l', long, value_delimiter = ',', value_name = "KEY=VALUE")]
    labels: Vec<String>,
    #[command(flatten)]
    written: WrittenArgs,
}

/// Runs `trireme expose`.
pub async fn run(args: ExposeArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let mut written = args.written.report();
    let mut outcomes = Outcomes::default();
    for Selected { place, .. } in SelectedArgs::of(&args.files)
        .find(&args.resources, &discovery, session)
        .await?
    {
        let exposed = async {
            let object = session.resources().get(&place).await?;
            let service = service(&object, &args)?;
            make(service, &args.written.write, &discovery, session).await
        };
        if let Some(object) = outcomes.note(exposed.await)? {
            written.add(object, "exposed")?;
        }
    }
    written.finish(outcomes)
}

/// Returns the labels of the object's pods.
fn selector(object: &Object) -> Result<BTreeMap<&str, &str>, Failure> {
    let (pointer, is_exact) = match object.kind() {
        "Pod" => ("/metadata/labels", true),
        "Service" | "ReplicationController" => ("/spec/selector", true),
        _ => (
            "/spec/selector/matchLabels",
            object.list("/spec/selector/matchExpressions").is_empty(),
        ),
    };
    let labels = object.texts(pointer);
    if labels.is_empty() || !is_exact {
        let message = format!("{} has no labels that a service could select", object.title());
        return Err(Failure::usage(message).help("write a service with its own selector, see `trireme create service`"));
    }
    Ok(labels)
}

/// Returns the ports that the object's containers declare, or those of a service.
fn declared_ports(object: &Object) -> Vec<(u16, String)> {
    let of = |port: &Value, number: &str| {
        let protocol = port["protocol"].as_str().unwrap_or("TCP").to_owned();
        Some((u16::try_from(port[number].as_u64()?).ok()?, protocol))
    };
    if object.kind() == "Service" {
        return object
            .list("/spec/ports")
            .iter()
            .filter_map(|port| of(port, "port"))
            .collect();
    }
    let containers = object.pod_spec_pointer().map(|pointer| format!("{pointer}/containers"));
    let containers = object.list(containers.as_deref().unwrap_or_default());
    let ports = containers
        .iter()
        .filter_map(|container| container.get("ports")?.as_array())
        .flatten();
    ports.filter_map(|port| of(port, "containerPort")).collect()
}

fn service(object: &Object, args: &ExposeArgs) -> Result<Object, Failure> {
    let declared = declared_ports(object);
    let of_number = |number: &u16| {
        let found = declared.iter().find(|(declared, _)| declared == number);
        found.cloned().unwrap_or_else(|| (*number, "TCP".to_owned()))
    };
    let mut ports = match args.port.as_slice() {
        [] => declared.clone(),
        numbers => numbers.iter().map(of_number).collect(),
    };
    if let Some(given) = &args.protocol {
        ports
            .iter_mut()
            .for_each(|(_, protocol)| *protocol = given.to_uppercase());
        let mut seen = BTreeSet::new();
        ports.retain(|port| seen.insert(port.clone()));
    }
    if ports.is_empty() {
        let failure = Failure::usage("couldn't find port via --port flag or introspection");
        return Err(failure.help(format!(
            "the containers of {} declare no port; pass --port",
            object.title()
        )));
    }
    let target = |port: u16| match args.target_port.as_deref().map(|text| (text, text.parse::<u16>())) {
        None => json!(port),
        Some((_, Ok(number))) => json!(number),
        Some((name, Err(_))) => json!(name),
    };
    let several = ports.len() > 1;
    let port = |(position, (port, protocol)): (usize, &(u16, String))| {
        let mut value = json!({"port": port, "protocol": protocol, "targetPort": target(*port)});
        if several {
            value["name"] = Value::from(format!("port-{}", position + 1));
        }
        value
    };
    let ports: Vec<Value> = ports.iter().enumerate().map(port).collect();
    let name = args.name.as_deref().unwrap_or(object.name());
    let labels = if args.labels.is_empty() {
        json!(object.texts("/metadata/labels"))
    } else {
        json!(pairs::<BTreeMap<_, _>>(&args.labels)?)
    };
    let selector = match args.selector.as_slice() {
        [] => selector(object)?,
        given => pairs(given)?,
    };
    let mut spec = json!({"selector": selector, "ports": ports});
    if let Some(kind) = args.kind.and_then(|kind| kind.to_possible_value()) {
        spec["type"] = Value::from(kind.get_name());
    }
    if let Some(address) = &args.cluster_ip {
        spec["clusterIP"] = Value::from(address.as_str());
    }
    if let Some(address) = &args.load_balancer_ip {
        spec["loadBalancerIP"] = Value::from(address.as_str());
    }
    if let Some(address) = &args.external_ip {
        spec["externalIPs"] = json!([address]);
    }
    if let Some(affinity) = &args.session_affinity {
        spec["sessionAffinity"] = Value::from(affinity.as_str());
    }
    let metadata = json!({"name": name, "namespace": object.namespace(), "labels": labels});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
    Object::new(args.overrides.apply(service)?).map_err(|error| Failure::usage(error.to_string()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: ExposeArgs,
    }

    fn check(object: Value, flags: &str) -> Result<Value, String> {
        let args = Line::parse_from(["expose"].into_iter().chain(flags.split_whitespace())).args;
        let object = Object::new(object).unwrap();
        service(&object, &args)
            .map(|service| service.value()["spec"].clone())
            .map_err(|f| f.message)
    }

    #[test]
    fn a_service_has_the_labels_and_ports_of_the_pods() {
        let ports = json!([{"containerPort": 8080}, {"containerPort": 53, "protocol": "UDP"}]);
        let template = json!({"spec": {"containers": [{"name": "a", "ports": ports}]}});
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "a"},
            "spec": {"selector": {"matchLabels": {"app": "a"}}, "template": template},
        });
        assert_eq!(
            check(deployment.clone(), "--port 80 --target-port web --type NodePort").unwrap(),
            json!({
                "selector": {"app": "a"}, "type": "NodePort",
                "ports": [{"port": 80, "protocol": "TCP", "targetPort": "web"}],
            })
        );
        for line in ["--port 53", "--protocol UDP"] {
            assert_eq!(check(deployment.clone(), line).unwrap()["ports"][0]["protocol"], "UDP");
        }
        assert_eq!(
            check(deployment, "").unwrap()["ports"],
            json!([
                {"name": "port-1", "port": 8080, "protocol": "TCP", "targetPort": 8080},
                {"name": "port-2", "port": 53, "protocol": "UDP", "targetPort": 53},
            ])
        );
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": {"containers": []}});
        assert!(check(pod, "--port 80").unwrap_err().contains("no labels"));
    }
}
