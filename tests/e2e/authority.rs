//! Test of a new certificate authority: it replaces the old one under load, although the leader dies in each half of the work.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;
use trireme_client::{Api, Kubeconfig};
use trireme_proto::api::core::v1::ConfigMap;
use trireme_tests::harness::{Cluster, ClusterOptions, PATIENCE, poll_until, text, wait_until};

use super::{agents::containers, manifests::deployment};

const SERVERS: [&str; 3] = ["server-1", "server-2", "server-3"];
/// Beginning of the names of all authorities but the first.
const NEW_NAME: &str = "trireme-ca-";

#[tokio::test]
async fn the_certificate_authority_is_replaced_under_load() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    cluster.with_logs(replace_the_authority(&cluster).await)
}

async fn replace_the_authority(cluster: &Cluster) -> Result<()> {
    cluster.apply(&deployment("web", 3).to_string()).await?;
    cluster
        .ok(&["rollout", "status", "deploy/web", "--timeout", "90s"])
        .await?;
    let pods = containers(&cluster.items(&["pods", "-l", "app=web"]).await?);
    let old = authority_of(cluster, "server-1")?;
    let first_kubeconfig = cluster.data_dir().join("first.kubeconfig");
    std::fs::copy(cluster.kubeconfig(), &first_kubeconfig)?;
    let load = Load::start(cluster.kubeconfig());

    through_a_failover(cluster, &["cluster", "rotate-ca"]).await?;
    let said = cluster.ok(&["cluster", "rotate-ca"]).await?;
    ensure!(said.contains("rotate-ca --finish"), "{said}");
    ensure!(authority_of(cluster, "server-1")? == old, "the old one is still in use");

    // An administrator with the old file would lose access.
    let kubeconfig = first_kubeconfig.display().to_string();
    let refused = cluster
        .run(&["--kubeconfig", &kubeconfig, "cluster", "rotate-ca", "--finish"])
        .await?;
    ensure!(refused.stderr.contains("does not know the new"), "{refused:?}");
    let kubeconfig = cluster.kubeconfig().display().to_string();
    cluster.ok(&["cluster", "kubeconfig", "--output", &kubeconfig]).await?;
    wait_until("the agents to have new certificates", PATIENCE, || async {
        let all = cluster.json(&["cluster", "certs"]).await?;
        let issuers = ["node-1", "node-2"].map(|node| issuer_of(&all, node));
        ensure!(issuers.iter().all(|issuer| issuer.starts_with(NEW_NAME)), "{all:#}");
        Ok(true)
    })
    .await?;
    through_a_failover(cluster, &["cluster", "rotate-ca", "--finish"]).await?;
    wait_until("all servers to have only the new authority", PATIENCE, || async {
        let left = SERVERS.map(|server| cluster.server_dir(server).join("pki/rotation.json").exists());
        if left == [false; 3] && SERVERS.iter().all(|server| is_new(cluster, server, &old)) {
            return Ok(true);
        }
        // The order may have been lost with the leader. If it was not, this is refused or changes nothing.
        cluster.run(&["cluster", "rotate-ca", "--finish"]).await?;
        Ok(false)
    })
    .await?;

    load.end().await?;
    let output = cluster
        .run(&["--kubeconfig", &first_kubeconfig.display().to_string(), "get", "nodes"])
        .await?;
    ensure!(output.code != 0, "the old authority is still trusted");
    everything_works(cluster, &old).await?;
    let after = containers(&cluster.items(&["pods", "-l", "app=web"]).await?);
    ensure!(after == pods, "before: {pods:#?}\nafter: {after:#?}");
    Ok(())
}

/// Runs a command, and kills the leader while it runs.
async fn through_a_failover(cluster: &Cluster, arguments: &[&str]) -> Result<()> {
    let mut command = cluster.command().args(arguments).spawn()?;
    let leader = cluster.leader().await?;
    cluster.end_process(&leader.name, Signal::SIGKILL).await?;
    cluster.leader_other_than(leader.id).await?;
    cluster.up().await?;
    // It may have lost its server. Then the caller repeats it.
    tokio::time::timeout(PATIENCE, command.wait()).await??;
    Ok(())
}

/// Returns the name of the authority that signed the certificate of a node.
fn issuer_of<'a>(certificates: &'a Value, node: &str) -> &'a str {
    let all = certificates
        .get("items")
        .or(Some(certificates))
        .and_then(Value::as_array);
    let mut all = all.into_iter().flatten();
    let found = all.find(|certificate| text(certificate, "/kind") == "node" && text(certificate, "/holder") == node);
    found.map_or("", |certificate| text(certificate, "/issuer"))
}

fn authority_of(cluster: &Cluster, server: &str) -> Result<String> {
    let path = cluster.server_dir(server).join("pki/ca.crt");
    std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))
}

fn is_new(cluster: &Cluster, server: &str, old: &str) -> bool {
    authority_of(cluster, server).is_ok_and(|present| present != old)
}

/// Restarts all servers and agents, and runs a new pod.
async fn everything_works(cluster: &Cluster, old: &str) -> Result<()> {
    let new = authority_of(cluster, "server-1")?;
    ensure!(
        SERVERS
            .iter()
            .all(|server| authority_of(cluster, server).is_ok_and(|other| other == new))
    );
    let published = cluster
        .until(
            "pods to get the new authority",
            &["configmap/kube-root-ca.crt"],
            |map| text(map, "/data/ca.crt") == new,
        )
        .await?;
    ensure!(!text(&published, "/data/ca.crt").contains(old));
    for process in SERVERS.iter().chain(&["node-1", "node-2"]) {
        cluster.end_process(process, Signal::SIGKILL).await?;
    }
    cluster.up().await?;
    cluster.all_healthy().await?;
    cluster.apply(&deployment("late", 2).to_string()).await?;
    cluster
        .ok(&["rollout", "status", "deploy/late", "--timeout", "90s"])
        .await
        .map(drop)
}

/// Clients that connect anew for each request.
struct Load {
    stop: Arc<AtomicBool>,
    requests: Arc<AtomicUsize>,
    task: tokio::task::JoinHandle<Result<()>>,
}

impl Load {
    fn start(kubeconfig: PathBuf) -> Self {
        let (stop, requests) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let (stopped, counted) = (stop.clone(), requests.clone());
        let task = trireme_task::spawn(async move {
            while !stopped.load(Ordering::SeqCst) {
                let directory = kubeconfig.parent().context("a directory")?;
                let config = Kubeconfig::read(&kubeconfig)?.access(None, directory)?.config;
                let client = trireme_client::Client::new(config)?;
                let maps = Api::<ConfigMap>::namespaced(&client, "default");
                maps.get("kube-root-ca.crt").await.context("a request was refused")?;
                counted.fetch_add(1, Ordering::SeqCst);
            }
            Ok(())
        });
        Self { stop, requests, task }
    }

    async fn end(self) -> Result<()> {
        let before = self.requests.load(Ordering::SeqCst);
        let more = poll_until("requests after the replacement", PATIENCE, || async {
            let count = self.requests.load(Ordering::SeqCst);
            Ok((count > before || self.task.is_finished()).then_some(count))
        });
        more.await?;
        self.stop.store(true, Ordering::SeqCst);
        self.task.await?
    }
}
