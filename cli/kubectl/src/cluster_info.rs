//! `cluster-info` and `api-versions` commands: show the address of the control plane, and the served API versions.

mod dump;

use std::collections::BTreeSet;

use anyhow::Result;
use clap::{Args, Subcommand};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::{print, say};
use trireme_cli_runtime::resolve::{api_version, reference};
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::served::served;
use trireme_cli_runtime::session::Session;

use self::dump::DumpArgs;

/// Flags of `cluster-info`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster-info
  trireme cluster-info dump --output-directory state")]
pub struct ClusterInfoArgs {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Print the objects and logs that help to find a fault
    Dump(DumpArgs),
}

/// Flags of `api-versions`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme api-versions")]
pub struct ApiVersionsArgs {}

/// Runs `cluster-info`.
pub async fn run(args: &ClusterInfoArgs, session: &Session) -> Result<()> {
    if let Some(Verb::Dump(args)) = &args.verb {
        return dump::run(args, session).await;
    }
    let discovery = session.discovery().await?;
    let labels = Selection {
        labels: "kubernetes.io/cluster-service=true".to_owned(),
        ..Selection::default()
    };
    let place = reference(discovery.resource("services")?, "kube-system", "");
    let services = session.resources().list(&place, &labels).await?;
    for address in &session.servers {
        say(format!("Kubernetes control plane is running at https://{address}"))?;
    }
    let server = session.servers.first().map(String::as_str).unwrap_or_default();
    for service in &services {
        let labels = service.texts("/metadata/labels");
        let name = labels.get("kubernetes.io/name").copied().unwrap_or(service.name());
        say(format!("{name} is running at https://{server}{}", proxy_path(service)))?;
    }
    say("\nTo further debug and diagnose cluster problems, use 'trireme cluster-info dump'.")
}

/// Returns the path through which the API server leads to a service.
fn proxy_path(service: &Object) -> String {
    let port = service.list("/spec/ports").first().cloned().unwrap_or_default();
    let port_name = port["name"].as_str().unwrap_or_default();
    let name = match (port_name == "https" || port["port"] == 443, port_name) {
        (true, _) => format!("https:{}:{port_name}", service.name()),
        (false, "") => service.name().to_owned(),
        (false, _) => format!("{}:{port_name}", service.name()),
    };
    format!("/api/v1/namespaces/{}/services/{name}/proxy", service.namespace())
}

/// Runs `api-versions`.
pub async fn versions(session: &Session) -> Result<()> {
    let versions: BTreeSet<String> = served(session).await?.iter().map(api_version).collect();
    print(
        &versions
            .iter()
            .map(|version| format!("{version}\n"))
            .collect::<String>(),
    )
}
