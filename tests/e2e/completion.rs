//! Tests completion in bash, with the script that users load, also of custom kinds.

use anyhow::{Result, ensure};
use tokio::process::Command;
use trireme_tests::harness::{Cluster, ClusterOptions, PATIENCE, wait_until};

/// Loads the completion script, and completes the line in `$LINE` as bash does.
const SCRIPT: &str = r#"
source <("$PROGRAM" completion bash)
COMP_LINE=$LINE COMP_POINT=${#LINE}
last=${LINE##*[ =]}
_trireme "$PROGRAM" "$last"
printf '%s|' "${COMPREPLY[@]}"
"#;

/// A custom kind and an object of it, in one manifest.
pub(super) const SHIPS: &str = r#"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ships.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: ships, singular: ship, kind: Ship}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              masts: {type: integer, minimum: 1}
---
apiVersion: example.com/v1
kind: Ship
metadata: {name: argo}
spec: {masts: 1}
"#;

/// Plans and applies a custom kind together with an object of it.
async fn a_kind_comes_with_its_objects(cluster: &Cluster) -> Result<()> {
    let planned = cluster.run_with_input(&["plan", "-f", "-"], SHIPS).await?;
    ensure!(
        planned.code == 0 && planned.stdout.contains("ship.example.com/argo"),
        "{planned:?}"
    );
    let wrong = SHIPS.replace("{masts: 1}", "{masts: 0}");
    let refused = cluster.run_with_input(&["plan", "-f", "-"], &wrong).await?;
    ensure!(
        refused.code != 0 && refused.stderr.contains("spec.masts"),
        "{refused:?}"
    );
    let applied = cluster.run_with_input(&["apply", "-f", "-"], SHIPS).await?;
    ensure!(
        applied.code == 0 && applied.stdout.contains("ship.example.com/argo created"),
        "{applied:?}"
    );
    let why = cluster.ok(&["why", "ship/argo"]).await?;
    ensure!(why.starts_with("ship.example.com/argo has no problem"), "{why}");
    Ok(())
}

#[tokio::test]
async fn names_of_the_cluster_are_completed() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions {
        servers: 1,
        agents: 0,
        ..ClusterOptions::default()
    })
    .await?;
    cluster.ok(&["create", "namespace", "shop"]).await?;
    for name in ["blue", "blank", "green"] {
        cluster.ok(&["create", "configmap", name, "-n", "shop"]).await?;
    }
    cluster
        .ok(&["run", "web", "-n", "shop", "--image", "trireme.local/hello:1"])
        .await?;
    cluster.with_logs(a_kind_comes_with_its_objects(&cluster).await)?;
    for (line, expected) in [
        ("trireme get shi", "ships |"),
        ("trireme get ship ar", "argo |"),
        ("trireme expl", "explain |"),
        ("trireme get configm", "configmaps |"),
        ("trireme get cm -n sho", "shop |"),
        ("trireme get cm -n shop b", "blank|blue|"),
        ("trireme -n shop delete configmap/gr", "configmap/green |"),
        ("trireme get pods --namespace=sh", "shop |"),
        ("trireme logs web -n shop -c ", "web |"),
        ("trireme get cm -o js", "json|jsonpath=|"),
        ("trireme rollout stat", "status |"),
        ("trireme get cm --no-head", "--no-headers |"),
    ] {
        // Completion gives up after 900 ms, and then offers no names.
        wait_until(line, PATIENCE, || async {
            let mut bash = Command::new("bash");
            bash.args(["-c", SCRIPT])
                .env("PROGRAM", cluster.command().as_std().get_program())
                .env("KUBECONFIG", cluster.kubeconfig())
                .env("LINE", line);
            let output = bash.output().await?;
            let completed = String::from_utf8_lossy(&output.stdout);
            let errors = String::from_utf8_lossy(&output.stderr);
            ensure!(completed == expected, "{completed} instead of {expected}\n{errors}");
            Ok(true)
        })
        .await?;
    }
    Ok(())
}
