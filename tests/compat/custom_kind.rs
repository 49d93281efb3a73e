//! Installs a custom kind with stock `kubectl`, uses it while the leader is killed, and removes it.

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use trireme_tests::harness::{Cluster, ClusterOptions, PATIENCE, poll_until, wait_until};

use crate::compat::kubectl::Kubectl;

/// Definition of the kind: the example in Kubernetes' documentation, with columns, scale and a rule.
const DEFINITION: &str = r#"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: crontabs.stable.example.com
spec:
  group: stable.example.com
  scope: Namespaced
  names:
    plural: crontabs
    singular: crontab
    kind: CronTab
    shortNames: [ct]
  versions:
  - name: v1
    served: true
    storage: true
    subresources:
      status: {}
      scale:
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
    additionalPrinterColumns:
    - {name: Schedule, type: string, jsonPath: .spec.schedule}
    - {name: Replicas, type: integer, jsonPath: .spec.replicas}
    selectableFields:
    - jsonPath: .spec.schedule
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              schedule:
                type: string
                description: The time of each run.
                pattern: '^(\d+|\*)( (\d+|\*)){4}$'
              replicas: {type: integer, minimum: 1, default: 1}
            x-kubernetes-validations:
            - rule: self.replicas <= 10
              message: there may be ten replicas
          status:
            type: object
            properties:
              replicas: {type: integer}
"#;

/// An object of the kind.
const OBJECT: &str = r#"
apiVersion: stable.example.com/v1
kind: CronTab
metadata:
  name: mine
spec:
  schedule: "0 5 * * *"
"#;

#[tokio::test]
async fn a_custom_kind_from_its_installation_to_its_removal() -> Result<()> {
    let cluster = Cluster::start(ClusterOptions {
        agents: 0,
        ..ClusterOptions::default()
    })
    .await?;
    for kubectl in Kubectl::all(&cluster).await? {
        let lived = life(&cluster, &kubectl).await.with_context(|| kubectl.version());
        cluster.with_logs(lived)?;
    }
    Ok(())
}

async fn life(cluster: &Cluster, kubectl: &Kubectl) -> Result<()> {
    let through = |address: &str| format!("--server=https://{address}");
    let leader = cluster.leader().await?;
    let server = through(&leader.api_address);
    let install = format!("{server} apply -f -");
    let created = kubectl.ok_with(&install, DEFINITION).await?;
    ensure!(created.contains("crontabs.stable.example.com created"), "{created}");
    kubectl
        .ok(&format!(
            "{server} wait --for condition=established --timeout=60s crd/crontabs.stable.example.com"
        ))
        .await?;
    // An established kind is served by all servers at once.
    for member in cluster.members().await? {
        let empty = kubectl
            .ok(&format!("{} get crontabs", through(&member.api_address)))
            .await?;
        ensure!(empty.is_empty(), "{empty}");
    }
    let applied = kubectl.ok_with(&install, OBJECT).await?;
    ensure!(applied.contains("crontab.stable.example.com/mine created"), "{applied}");

    cluster.signal(&leader, Signal::SIGKILL)?;
    let next = cluster.leader_other_than(leader.id).await?;
    use_it(kubectl, &through(&next.api_address)).await?;
    remove(kubectl, &through(&next.api_address)).await?;
    // The next version of kubectl needs all servers.
    cluster.up().await?;
    cluster.all_healthy().await.map(drop)
}

async fn use_it(kubectl: &Kubectl, server: &str) -> Result<()> {
    let row = poll_until("the new leader to answer", PATIENCE, || async {
        let table = kubectl.run(&format!("{server} get ct"), "").await?.stdout;
        Ok(table.lines().nth(1).map(str::to_owned))
    })
    .await?;
    let cells: Vec<&str> = row.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect();
    ensure!(cells == ["mine", "0 5 * * *", "1"], "{row}");
    for (command, expected) in [
        ("scale crontab/mine --replicas=3", "scaled"),
        ("get ct mine -o jsonpath={.spec.replicas}:{.metadata.generation}", "3:2"),
        (
            "patch ct mine --type=merge -p '{\"spec\":{\"schedule\":\"1 5 * * *\"}}'",
            "patched",
        ),
        (
            "get ct --field-selector 'spec.schedule=1 5 * * *' -o name",
            "crontab.stable.example.com/mine",
        ),
        ("explain crontab.spec.schedule", "The time of each run."),
        ("describe ct mine", "1 5 * * *"),
    ] {
        let said = kubectl.ok(&format!("{server} {command}")).await?;
        ensure!(said.contains(expected), "{command}: {said}");
    }
    for (patch, expected) in [
        (r#"{"spec":{"schedule":"often"}}"#, "spec.schedule"),
        (r#"{"spec":{"replicas":11}}"#, "there may be ten replicas"),
    ] {
        let refused = kubectl
            .run(&format!("{server} patch ct mine --type=merge -p '{patch}'"), "")
            .await?;
        ensure!(
            refused.code != 0 && refused.stderr.contains(expected),
            "{}",
            refused.stderr
        );
    }
    Ok(())
}

/// Deletes the definition. Its objects must go with it, for good.
async fn remove(kubectl: &Kubectl, server: &str) -> Result<()> {
    let definition = "crd crontabs.stable.example.com";
    kubectl
        .ok(&format!("{server} delete {definition} --timeout=60s"))
        .await?;
    // kubectl may still have the kind in its cache.
    let words = [
        "the server doesn't have a resource type",
        "the server could not find the requested resource",
    ];
    // A server learns of the deletion by a watch, as kubectl does.
    wait_until("the server to drop the kind", PATIENCE, || async {
        let gone = kubectl.run(&format!("{server} get crontabs"), "").await?;
        ensure!(
            gone.code != 0 && words.iter().any(|words| gone.stderr.contains(words)),
            "{}",
            gone.stderr
        );
        Ok(true)
    })
    .await?;
    kubectl.ok_with(&format!("{server} create -f -"), DEFINITION).await?;
    kubectl
        .ok(&format!(
            "{server} wait --for condition=established --timeout=60s {definition}"
        ))
        .await?;
    let remains = kubectl.ok(&format!("{server} get crontabs -A -o name")).await?;
    ensure!(remains.is_empty(), "{remains}");
    kubectl
        .ok(&format!("{server} delete {definition} --timeout=60s"))
        .await
        .map(drop)
}
