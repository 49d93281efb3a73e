//! Tests of read commands: `get`, `describe`, `logs` and others.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use trireme_tests::harness::PATIENCE;

use crate::compat::kubectl::Kubectl;

pub(super) async fn looking(kubectl: &Kubectl) -> Result<()> {
    let resources = kubectl.ok("api-resources --no-headers").await?;
    for line in [
        "bindings v1 true Binding",
        "configmaps cm v1 true ConfigMap",
        "nodes no v1 false Node",
        "deployments deploy apps/v1 true Deployment",
        "selfsubjectaccessreviews authorization.k8s.io/v1 false SelfSubjectAccessReview",
    ] {
        let found = resources
            .lines()
            .any(|known| known.split_whitespace().eq(line.split_whitespace()));
        ensure!(found, "{line} is not among\n{resources}");
    }
    let versions = kubectl.ok("api-versions").await?;
    ensure!(versions.lines().any(|line| line == "apps/v1"), "{versions}");
    let version: Value = serde_json::from_str(&kubectl.ok("version -o json").await?)?;
    ensure!(version["serverVersion"]["major"] == "1", "{version}");
    kubectl
        .says(
            "get nodes",
            "NAME STATUS ROLES AGE VERSION\nnode-1 Ready control-plane *s v*",
        )
        .await?;
    kubectl
        .says(
            "get namespaces -o name",
            "namespace/default\nnamespace/kube-node-lease\nnamespace/kube-public\nnamespace/kube-system",
        )
        .await?;
    kubectl
        .says(
            "get --raw /readyz?verbose",
            "[+]ping ok\n[+]store ok\nreadyz check passed",
        )
        .await?;
    kubectl
        .says(
            "explain configmap.data",
            "KIND: ConfigMap\nVERSION: v1\nFIELD: data <map[string]string>\n...",
        )
        .await?;
    kubectl.says("cordon node-1", "node/node-1 cordoned").await?;
    kubectl
        .says(
            "get nodes",
            "NAME STATUS ROLES AGE VERSION\nnode-1 Ready,SchedulingDisabled control-plane *s v*",
        )
        .await?;
    kubectl.says("uncordon node-1", "node/node-1 uncordoned").await?;
    kubectl
        .fails(
            "get ships",
            1,
            "error: the server doesn't have a resource type \"ships\"",
        )
        .await?;
    kubectl
        .fails(
            "get pod none",
            1,
            "Error from server (NotFound): pods \"none\" not found",
        )
        .await?;
    // The leader stores an event after the change that it tells of.
    kubectl.shows_soon("get events -A --chunk-size=1", "NodeReady").await?;
    let described = kubectl.ok("describe node node-1").await?;
    // Older versions find events of a node only by its name in place of the uid, as kubelets once wrote them.
    if kubectl.is_since(22) {
        ensure!(described.contains("NodeReady"), "{described}");
    }
    ensure!(described.contains("KubeletReady"), "{described}");
    watch(kubectl).await
}

/// A watch begins with the objects that exist.
async fn watch(kubectl: &Kubectl) -> Result<()> {
    kubectl.ok("create configmap one").await?;
    let mut watching = kubectl
        .command("get configmaps --field-selector=metadata.name=one --watch --output-watch-events")
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let stdout = watching.stdout.take().context("standard output was asked for")?;
    let mut lines = BufReader::new(stdout).lines();
    let after_headings = async {
        lines.next_line().await?;
        lines.next_line().await
    };
    let event = tokio::time::timeout(PATIENCE, after_headings).await??;
    let event = event.context("the watch ended without an event")?;
    ensure!(event.starts_with("ADDED") && event.contains("one"), "{event}");
    watching.kill().await?;
    kubectl.says("delete configmap one", "configmap \"one\" deleted*").await
}
