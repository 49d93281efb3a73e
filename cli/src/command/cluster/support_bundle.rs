//! `cluster support-bundle` command: collects what others need to find a fault, without secrets.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use jiff::Timestamp;
use serde_json::Value;
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::http::{Connector, fetch};
use trireme_cli_runtime::output::say;
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{duration, limits, tell};
use trireme_proto::v1::keys_client::KeysClient;
use trireme_proto::v1::{ListCertificatesRequest, StatusResponse};
use trireme_proto::yaml;

use super::to_json;
use crate::support::{Bundle, machine, redact};

/// Types of objects in the bundle. Secrets and ConfigMaps are never among them.
const TYPES: [&str; 13] = [
    "nodes",
    "namespaces",
    "events",
    "pods",
    "deployments",
    "replicasets",
    "statefulsets",
    "daemonsets",
    "jobs",
    "services",
    "persistentvolumes",
    "persistentvolumeclaims",
    "leases",
];

/// Mode of the archive.
const MODE: u32 = 0o600;

/// Flags of `cluster support-bundle`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster support-bundle
  trireme cluster support-bundle --output /tmp/fault.tar.gz --duration 1m

The bundle has the state of the servers, their metrics and recent debug logs, objects without data, variables and arguments, and facts about this machine
with the logs of its services. Run it on a server. It works without a leader. Secrets are left out, but look at the
files before you publish them.")]
pub(super) struct SupportBundleArgs {
    /// File to write (default: trireme-support-TIME.tar.gz)
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Time between two readings of the metrics
    #[arg(long, default_value = "10s", value_parser = duration::parse, value_name = "DURATION")]
    duration: Duration,
}

pub(super) async fn run(args: SupportBundleArgs, session: &Session) -> Result<()> {
    let now = Timestamp::now();
    let end = tokio::time::Instant::now() + args.duration;
    tell!("Collecting. If servers do not answer, this takes a minute or two.");
    let mut bundle = Bundle::default();
    let status = in_time(async { Ok(session.client.cluster_status().await?) }).await;
    let servers = servers(session, status.as_ref().ok());
    bundle.add("status.json", status.map(|status| format!("{:#}\n", to_json(&status))));
    add_pages(&mut bundle, session, &servers, &pages_at("begin")).await;
    machine::add(&mut bundle).await;
    bundle.add("certificates.json", in_time(certificates(session)).await);
    add_objects(&mut bundle, session).await;
    tokio::time::sleep_until(end).await;
    let mut pages = pages_at("end");
    pages.push(("recent.log".to_owned(), "/debug/log"));
    add_pages(&mut bundle, session, &servers, &pages).await;

    let time = now.strftime("%Y%m%dT%H%M%SZ");
    let name = format!("trireme-support-{time}");
    let path = args.output.unwrap_or_else(|| format!("{name}.tar.gz").into());
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(MODE).open(&path);
    let seconds = u64::try_from(now.as_second()).unwrap_or_default();
    let written = file.and_then(|file| bundle.write(&name, seconds, file));
    written.with_context(|| format!("cannot write {}", path.display()))?;
    let missing = bundle.index().matches(": MISSING: ").count();
    say(format!(
        "{} written; files missing in it: {missing}, see its index.txt",
        path.display()
    ))
}

/// Limits the time for one part of the bundle, and turns its error into text.
async fn in_time<T>(part: impl Future<Output = Result<T>>) -> Result<T, String> {
    match tokio::time::timeout(limits::SUPPORT_TIMEOUT, part).await {
        Ok(result) => result.map_err(|error| Failure::of(&error).message),
        Err(_) => Err("it took too long".to_owned()),
    }
}

/// Returns names and addresses of the servers.
fn servers(session: &Session, status: Option<&StatusResponse>) -> Vec<(String, String)> {
    match status {
        Some(status) => {
            let members = status.members.iter();
            members
                .map(|member| (member.name.clone(), member.api_address.clone()))
                .collect()
        }
        None => session
            .servers
            .iter()
            .map(|server| (server.clone(), server.clone()))
            .collect(),
    }
}

/// Returns the files with metrics and readiness at a moment, each with the path of its page.
fn pages_at(moment: &str) -> Vec<(String, &'static str)> {
    let pages = [
        ("metrics", "/metrics"),
        ("metrics-store", "/metrics/etcd"),
        ("metrics-scheduler", "/metrics/kube-scheduler"),
        ("metrics-controllers", "/metrics/kube-controller-manager"),
        ("readiness", "/readyz?verbose"),
    ];
    Vec::from(pages.map(|(file, path)| (format!("{file}-{moment}.txt"), path)))
}

/// Reads all pages of all servers at once, so that servers which hang cost one timeout in all.
async fn add_pages(bundle: &mut Bundle, session: &Session, servers: &[(String, String)], pages: &[(String, &str)]) {
    let mut reads = Vec::new();
    for (name, address) in servers {
        for (file, path) in pages {
            let file = format!("servers/{name}/{file}");
            reads.push(async move { (file, in_time(page(session, address, path)).await) });
        }
    }
    for (file, text) in futures::future::join_all(reads).await {
        bundle.add(file, text);
    }
}

/// Reads a page of one server, which needs no leader.
async fn page(session: &Session, address: &str, path: &str) -> Result<String> {
    let connector = Connector::to_cluster(session)?;
    let (_, page) = fetch(&connector, address, path, limits::SUPPORT_PAGE_MAX_BYTES).await?;
    Ok(page)
}

async fn certificates(session: &Session) -> Result<String> {
    let call = |link: trireme_client::Link| async move {
        let request = ListCertificatesRequest {};
        KeysClient::new(link.channel).list_certificates(request).await
    };
    let certificates = session.client.read(call).await?.certificates;
    let certificates: Value = certificates.iter().map(super::keys::to_json).collect();
    Ok(format!("{certificates:#}\n"))
}

async fn add_objects(bundle: &mut Bundle, session: &Session) {
    let discovery = match in_time(session.discovery()).await {
        Ok(discovery) => discovery,
        Err(reason) => return bundle.add("objects", Err(reason)),
    };
    for name in TYPES {
        let objects = in_time(objects(session, &discovery, name)).await;
        let has_failed = objects.is_err();
        bundle.add(format!("objects/{name}.yaml"), objects);
        // Without a leader, each further type would wait in vain.
        if has_failed && !has_leader(session).await {
            return bundle.add("objects", Err("the cluster has no leader".to_owned()));
        }
    }
}

async fn has_leader(session: &Session) -> bool {
    let status = in_time(async { Ok(session.client.cluster_status().await?) }).await;
    status.is_ok_and(|status| status.leader_id != 0)
}

async fn objects(session: &Session, discovery: &Discovery, name: &str) -> Result<String> {
    let all = reference(discovery.resource(name)?, "", "");
    let objects = session.resources().list(&all, &Selection::default()).await?;
    let texts = objects.into_iter().map(|object| {
        let mut value = object.into_value();
        redact::object(&mut value);
        yaml::to_string(&value)
    });
    Ok(texts.collect::<Vec<_>>().join("---\n"))
}
