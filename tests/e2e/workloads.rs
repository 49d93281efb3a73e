//! Tests that workloads of every kind do their work in real containers. They share a running cluster.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use trireme_tests::harness::{Cluster, condition, number, text};

use crate::e2e::manifests::{IMAGE, deployment};

/// Tests all kinds at the same time, because each test mostly waits.
pub(crate) async fn workloads_do_their_work(cluster: &Cluster) -> Result<()> {
    tokio::try_join!(
        a_job_completes_despite_failures(cluster),
        a_cron_job_starts_jobs(cluster),
        a_daemon_runs_on_every_node(cluster),
        each_replica_serves(cluster, "ReplicaSet"),
        each_replica_serves(cluster, "ReplicationController"),
        a_new_member_has_the_old_data(cluster),
        an_autoscaler_follows_the_load(cluster),
        a_plan_changes_nothing(cluster),
    )?;
    Ok(())
}

/// Conformance: Job should run a job to completion when tasks sometimes fail and are locally restarted.
async fn a_job_completes_despite_failures(cluster: &Cluster) -> Result<()> {
    let container = |name: &str, arguments: &[&str]| {
        let mounts = json!([{"name": "data", "mountPath": "/data"}]);
        json!({"name": name, "image": IMAGE, "args": arguments, "volumeMounts": mounts})
    };
    // The first container fails until the second one has run.
    let containers = [
        container("reader", &["exists", "/data/ready"]),
        container("writer", &["write", "/data/ready", "yes"]),
    ];
    let template = json!({"spec": {
        "restartPolicy": "OnFailure",
        "volumes": [{"name": "data", "emptyDir": {}}],
        "containers": containers,
    }});
    let job = json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": "once"},
        "spec": {"completions": 2, "parallelism": 2, "template": template},
    });
    cluster.apply(&job.to_string()).await?;
    cluster
        .ok(&["wait", "job/once", "--for=condition=Complete", "--timeout", "90s"])
        .await?;
    let done = cluster.json(&["get", "job/once"]).await?;
    ensure!(number(&done, "/status/succeeded") == 2, "{done:#}");
    Ok(())
}

async fn a_cron_job_starts_jobs(cluster: &Cluster) -> Result<()> {
    let containers = json!([{"name": "main", "image": IMAGE, "args": ["log", "3"]}]);
    let template = json!({"spec": {"restartPolicy": "Never", "containers": containers}});
    let cron = json!({
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {"name": "often"},
        // On a slow machine, Jobs would come faster than they end, and delay the pods of the other tests.
        "spec": {"schedule": "@every 2s", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": {"template": template}}},
    });
    cluster.apply(&cron.to_string()).await?;
    let has_succeeded = |cron: &Value| !text(cron, "/status/lastSuccessfulTime").is_empty();
    cluster
        .until("a Job of the CronJob to succeed", &["cronjob/often"], has_succeeded)
        .await?;
    cluster.ok(&["delete", "cronjob/often", "--timeout", "60s"]).await?;
    Ok(())
}

async fn a_daemon_runs_on_every_node(cluster: &Cluster) -> Result<()> {
    let mut daemon = deployment("daemon", 1);
    daemon["kind"] = json!("DaemonSet");
    if let Some(spec) = daemon["spec"].as_object_mut() {
        spec.remove("replicas");
    }
    cluster.apply(&daemon.to_string()).await?;
    cluster
        .ok(&["rollout", "status", "daemonset/daemon", "--timeout", "90s"])
        .await?;
    let nodes = cluster.items(&["nodes"]).await?;
    let pods = cluster.items(&["pods", "-l", "app=daemon"]).await?;
    let expected: BTreeSet<&str> = nodes.iter().map(|node| text(node, "/metadata/name")).collect();
    let used: BTreeSet<&str> = pods.iter().map(|pod| text(pod, "/spec/nodeName")).collect();
    ensure!(pods.len() == expected.len() && used == expected, "{used:?}");
    Ok(())
}

/// - Conformance: ReplicaSet should serve a basic image on each replica with a public image.
/// - Conformance: ReplicationController should serve a basic image on each replica with a public image.
async fn each_replica_serves(cluster: &Cluster, kind: &str) -> Result<()> {
    let name = kind.to_lowercase();
    let mut owner = deployment(&name, 1);
    owner["kind"] = json!(kind);
    let container = &mut owner["spec"]["template"]["spec"]["containers"][0];
    container["args"] = json!(["serve"]);
    container["readinessProbe"] = json!({"tcpSocket": {"port": 8080}, "periodSeconds": 1});
    if kind == "ReplicationController" {
        owner["apiVersion"] = json!("v1");
        owner["spec"]["selector"] = json!({"app": name});
    }
    cluster.apply(&owner.to_string()).await?;
    let (target, is_ready) = (format!("{name}/{name}"), |owner: &Value| {
        number(owner, "/status/readyReplicas") == 1
    });
    cluster.until("the replica to be ready", &[&target], is_ready).await?;
    for pod in cluster.items(&["pods", "-l", &format!("app={name}")]).await? {
        let pod = text(&pod, "/metadata/name");
        let fetch = ["exec", pod, "--", "/hello", "fetch", "http://127.0.0.1:8080/"];
        let answer = cluster.ok(&fetch).await?;
        ensure!(answer.contains(pod), "{answer:?}");
    }
    cluster.ok(&["delete", &target]).await?;
    Ok(())
}

/// The claim of a StatefulSet's pod outlives the pod.
async fn a_new_member_has_the_old_data(cluster: &Cluster) -> Result<()> {
    let mut set = deployment("db", 2);
    set["kind"] = json!("StatefulSet");
    set["spec"]["serviceName"] = json!("db");
    set["spec"]["template"]["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}},
    }}]);
    cluster.apply(&set.to_string()).await?;
    cluster
        .ok(&["rollout", "status", "statefulset/db", "--timeout", "90s"])
        .await?;
    let old = cluster.json(&["get", "pod/db-0"]).await?;
    cluster
        .ok(&["exec", "db-0", "--", "/hello", "write", "/data/note", "kept"])
        .await?;
    cluster.ok(&["delete", "pod/db-0", "--timeout", "60s"]).await?;
    let is_new =
        |pod: &Value| text(pod, "/metadata/uid") != text(&old, "/metadata/uid") && condition(pod, "Ready") == "True";
    cluster.until("the member to be back", &["pod/db-0"], is_new).await?;
    let note = cluster
        .ok(&["exec", "db-0", "--", "/hello", "cat", "/data/note"])
        .await?;
    ensure!(note == "kept", "{note:?}");
    Ok(())
}

async fn an_autoscaler_follows_the_load(cluster: &Cluster) -> Result<()> {
    let mut busy = deployment("busy", 1);
    let container = &mut busy["spec"]["template"]["spec"]["containers"][0];
    container["args"] = json!(["serve"]);
    container["resources"] = json!({"requests": {"cpu": "20m"}});
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "busy"},
        "spec": {"selector": {"app": "busy"}, "ports": [{"port": 80, "targetPort": 8080}]},
    });
    let target = json!({"type": "Utilization", "averageUtilization": 50});
    let autoscaler = json!({
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "busy"},
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "busy"},
            "minReplicas": 1,
            "maxReplicas": 2,
            "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": target}}],
            "behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}},
        },
    });
    for object in [&busy, &service, &autoscaler] {
        cluster.apply(&object.to_string()).await?;
    }
    cluster
        .ok(&["rollout", "status", "deploy/busy", "--timeout", "90s"])
        .await?;
    let mut visitor = deployment("visitor", 1);
    let container = &mut visitor["spec"]["template"]["spec"]["containers"][0];
    container["args"] = json!(["fetch", "http://busy/", "1000000000"]);
    container["resources"] = json!({"limits": {"cpu": "100m"}});
    cluster.apply(&visitor.to_string()).await?;
    let has = |replicas: i64| move |deployment: &Value| number(deployment, "/spec/replicas") == replicas;
    cluster
        .until("the autoscaler to add a pod", &["deploy/busy"], has(2))
        .await?;
    cluster.ok(&["delete", "deploy/visitor", "--timeout", "60s"]).await?;
    cluster
        .until("the autoscaler to remove it", &["deploy/busy"], has(1))
        .await?;
    Ok(())
}

async fn a_plan_changes_nothing(cluster: &Cluster) -> Result<()> {
    let planned = deployment("planned", 3).to_string();
    let plan = cluster.run_with_input(&["plan", "-f", "-"], &planned).await?;
    ensure!(
        plan.code == 0 && plan.stdout.contains("deployment.apps/planned") && plan.stdout.contains("node-"),
        "{plan:?}"
    );
    let missing = cluster.run(&["get", "deploy/planned"]).await?;
    ensure!(missing.code == 1, "{missing:?}");
    Ok(())
}
