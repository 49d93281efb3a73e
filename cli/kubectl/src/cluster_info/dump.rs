//! `cluster-info dump` command: prints the objects and logs that help to find a fault.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use serde_json::{Value, json};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::{ManagedFields, pretty_json, print, say};
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::session::Session;
use trireme_proto::v1::LogsRequest;
use trireme_proto::yaml;

/// Types that are shown of each namespace.
const TYPES: [&str; 7] = [
    "events",
    "replicationcontrollers",
    "services",
    "daemonsets",
    "deployments",
    "replicasets",
    "pods",
];

/// Flags of `cluster-info dump`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster-info dump
  trireme cluster-info dump --namespaces shop,kube-system --output-directory out")]
pub(super) struct DumpArgs {
    /// Namespaces to show (default: the present one and kube-system)
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    namespaces: Vec<String>,
    /// Show all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Write files to this folder; `-` for standard output
    #[arg(long, value_name = "FOLDER")]
    output_directory: Option<PathBuf>,
    /// Format of the objects
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = ["json", "yaml"], default_value = "json")]
    output: String,
    /// Also show who manages which fields
    #[arg(long, hide = true)]
    show_managed_fields: bool,
}

/// Destination of the dump: files in a folder, or standard output.
struct Target<'a> {
    folder: Option<&'a Path>,
    format: &'a str,
    managed_fields: ManagedFields,
}

pub(super) async fn run(args: &DumpArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let folder = args
        .output_directory
        .as_deref()
        .filter(|folder| *folder != Path::new("-"));
    let target = Target {
        folder,
        format: &args.output,
        managed_fields: if args.show_managed_fields {
            ManagedFields::Shown
        } else {
            ManagedFields::Hidden
        },
    };
    target.objects("nodes", &list("nodes", "", &discovery, session).await?)?;
    let namespaces: BTreeSet<String> = if args.all_namespaces {
        let all = list("namespaces", "", &discovery, session).await?;
        all.iter().map(|namespace| namespace.name().to_owned()).collect()
    } else if args.namespaces.is_empty() {
        BTreeSet::from([session.namespace.clone(), "kube-system".to_owned()])
    } else {
        args.namespaces.iter().cloned().collect()
    };
    for namespace in &namespaces {
        for kind in TYPES {
            let objects = list(kind, namespace, &discovery, session).await?;
            target.objects(&format!("{namespace}/{kind}"), &objects)?;
            if kind == "pods" {
                for pod in &objects {
                    target.logs(pod, session).await?;
                }
            }
        }
    }
    match folder {
        Some(folder) => say(format!("Cluster info dumped to {}", folder.display())),
        None => Ok(()),
    }
}

async fn list(kind: &str, namespace: &str, discovery: &Discovery, session: &Session) -> Result<Vec<Object>> {
    let place = reference(discovery.resource(kind)?, namespace, "");
    session.resources().list(&place, &Selection::default()).await
}

impl Target<'_> {
    fn write(&self, name: &str, text: &str) -> Result<()> {
        let Some(folder) = self.folder else {
            return print(text);
        };
        let path = folder.join(name);
        let write = || {
            std::fs::create_dir_all(path.parent().unwrap_or(folder))?;
            std::fs::write(&path, text)
        };
        write().with_context(|| format!("cannot write {}", path.display()))
    }

    fn objects(&self, name: &str, objects: &[Object]) -> Result<()> {
        let items: Vec<&Value> = objects.iter().map(Object::value).collect();
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
        let list = self.managed_fields.applied_to(list);
        let text = match self.format {
            "yaml" => format!("---\n{}", yaml::to_string(&list)),
            _ => pretty_json(&list),
        };
        self.write(&format!("{name}.{}", self.format), &text)
    }

    /// Writes the logs of a pod's containers.
    async fn logs(&self, pod: &Object, session: &Session) -> Result<()> {
        let (namespace, name) = (pod.namespace(), pod.name());
        let mut text = String::new();
        for container in pod.list("/spec/containers") {
            let container = container["name"].as_str().unwrap_or_default();
            let title = format!("logs for container {container} of pod {namespace}/{name} ====\n");
            let log = whole_log(namespace, name, container, session).await;
            // A container that has not started has no log.
            let log = log.unwrap_or_else(|error| format!("{error}\n"));
            text.push_str(&format!("==== START {title}{log}==== END {title}"));
        }
        self.write(&format!("{namespace}/{name}/logs.txt"), &text)
    }
}

async fn whole_log(namespace: &str, pod: &str, container: &str, session: &Session) -> Result<String> {
    let request = LogsRequest {
        namespace: namespace.to_owned(),
        pod: pod.to_owned(),
        container: container.to_owned(),
        ..LogsRequest::default()
    };
    let (mut stub, _) = session.client.resources().await?;
    let mut stream = stub.logs(request).await?.into_inner();
    let mut log = Vec::new();
    while let Some(chunk) = stream.message().await? {
        log.extend_from_slice(&chunk.data);
    }
    Ok(String::from_utf8_lossy(&log).into_owned())
}
