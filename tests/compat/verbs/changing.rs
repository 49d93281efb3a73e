//! Tests of `set`, `edit`, `replace`, `diff`, `apply` and `rollout`.

use anyhow::{Result, ensure};
use trireme_tests::harness::{PATIENCE, wait_until};

use crate::compat::kubectl::Kubectl;

/// Commands in the namespace `changing`, with their output.
const CHANGES: &[(&str, &str)] = &[
    (
        "set image deployment/web hello=trireme.local/hello:2",
        "deployment.apps/web image updated",
    ),
    (
        "set resources deployment/web --limits=cpu=100m --requests=cpu=50m",
        "deployment.apps/web resource requirements updated",
    ),
    ("set env deployment/web COLOUR=red", "deployment.apps/web env updated"),
    (
        "set env deployment/web --list",
        "# Deployment web, container hello\nCOLOUR=red",
    ),
    (
        "set serviceaccount deployment/web default",
        "deployment.apps/web serviceaccount updated",
    ),
    (
        "set selector service/web app=web,tier=front",
        "service/web selector updated",
    ),
    (
        "set subject rolebinding/readers --user=jane",
        "rolebinding.rbac.authorization.k8s.io/readers subjects updated",
    ),
    ("rollout resume deployment/web", "deployment.apps/web resumed"),
    ("rollout restart deployment/web", "deployment.apps/web restarted"),
    ("rollout pause deployment/web", "deployment.apps/web paused"),
    ("rollout resume deployment/web", "deployment.apps/web resumed"),
    ("edit configmap text", "configmap/text edited"),
    ("get configmap text -o jsonpath={.data.k}", "after-edit"),
];

/// Manifest of the tests.
const TEXT: &str = "
apiVersion: v1
kind: ConfigMap
metadata:
  name: applied
  namespace: changing
data:
  k: v
";

pub(super) async fn changing(kubectl: &Kubectl) -> Result<()> {
    kubectl.ok("create namespace changing").await?;
    kubectl
        .ok("create deployment web --image=trireme.local/hello:1 -n changing")
        .await?;
    observed(kubectl).await?;
    for command in [
        "rollout pause deployment/web -n changing",
        "create service clusterip web --tcp=80:8080 -n changing",
        "create role reader --verb=get --resource=pods -n changing",
        "create rolebinding readers --role=reader --user=joe -n changing",
        "create configmap text --from-literal=k=before-edit -n changing",
    ] {
        kubectl.ok(command).await?;
    }
    for (command, said) in CHANGES {
        kubectl.says(&format!("{command} -n changing"), said).await?;
        if command.starts_with("rollout") {
            observed(kubectl).await?;
        }
    }
    rollouts(kubectl).await?;
    applied(kubectl).await?;
    kubectl.ok("delete namespace changing --timeout=90s").await?;
    Ok(())
}

/// Waits until the controller has seen the deployment's spec. A template that it has not seen gets no revision.
async fn observed(kubectl: &Kubectl) -> Result<()> {
    let command = "get deployment web -n changing -o jsonpath={.metadata.generation}:{.status.observedGeneration}";
    wait_until("the controller to see the deployment", PATIENCE, || async {
        let generations = kubectl.ok(command).await?;
        Ok(generations.split_once(':').is_some_and(|(wanted, seen)| wanted == seen))
    })
    .await
}

/// Rolls a deployment back to earlier revisions.
async fn rollouts(kubectl: &Kubectl) -> Result<()> {
    let history = kubectl.ok("rollout history deployment/web -n changing").await?;
    ensure!(
        history.lines().filter(|line| line.contains("<none>")).count() >= 2,
        "{history}"
    );
    kubectl
        .says(
            "rollout undo deployment/web -n changing",
            "deployment.apps/web rolled back",
        )
        .await?;
    let revisions = kubectl
        .ok("rollout history deployment/web --revision=3 -n changing")
        .await?;
    ensure!(revisions.to_lowercase().contains("image:"), "{revisions}");
    Ok(())
}

/// Checks `diff` without and with a change.
async fn differences(kubectl: &Kubectl, changed: &str) -> Result<()> {
    let same = kubectl.run("diff -f -", TEXT).await?;
    ensure!(
        same.code == 0 && same.stdout.is_empty(),
        "{}{}",
        same.stdout,
        same.stderr
    );
    let other = kubectl.run("diff -f -", changed).await?;
    ensure!(
        other.code == 1 && other.stdout.contains("-  k: v") && other.stdout.contains("+  k: w"),
        "{}{}",
        other.stdout,
        other.stderr
    );
    Ok(())
}

/// Tests client-side and server-side apply.
async fn applied(kubectl: &Kubectl) -> Result<()> {
    let changed = TEXT.replace("k: v", "k: w");
    let said = async |command: &str, input: &str, said: &str| -> Result<()> {
        let printed = kubectl.ok_with(command, input).await?;
        ensure!(printed.trim() == said, "kubectl {command} said: {printed}");
        Ok(())
    };
    said("apply -f -", TEXT, "configmap/applied created").await?;
    differences(kubectl, &changed).await?;
    // Of several values of a key, the last one counts.
    let twice = TEXT.replace("  k: v", "  k: v\n  k: w");
    said("apply -f -", &twice, "configmap/applied configured").await?;
    let last = kubectl
        .ok("apply view-last-applied configmap/applied -n changing")
        .await?;
    ensure!(last.contains("k: w"), "{last}");
    said("replace -f -", TEXT, "configmap/applied replaced").await?;
    said(
        "apply --server-side --field-manager=other --force-conflicts -f -",
        &changed,
        "configmap/applied serverside-applied",
    )
    .await?;
    let conflict = kubectl
        .run("apply --server-side --field-manager=third -f -", TEXT)
        .await?;
    ensure!(
        conflict.code > 0 && conflict.stderr.contains("conflict with \"other\": .data.k"),
        "{}{}",
        conflict.stdout,
        conflict.stderr
    );
    let replaced = kubectl.ok_with("replace --force -f -", TEXT).await?;
    ensure!(
        replaced.contains("\"applied\" deleted") && replaced.contains("configmap/applied replaced"),
        "{replaced}"
    );
    said("delete --wait -f - -o name", TEXT, "configmap/applied").await
}
