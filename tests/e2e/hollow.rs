//! Tests the control plane with hollow nodes, whose pods exist only in memory.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::time::{Instant, timeout};
use trireme_bench::{
    report::{markdown, percentile},
    schedule::{
        self, ScheduleOptions,
        hollow::{HollowKind, HollowNodes},
    },
};
use trireme_client::{Api, TypedWatchItem};
use trireme_proto::{
    api::{core::v1::Service, discovery::v1::EndpointSlice},
    json::decode_value,
};
use trireme_tests::harness::{Cluster, ClusterOptions, PATIENCE, text, wait_until};

/// Number of hollow nodes.
const NODES: usize = 4;
/// Number of services that are made one after the other.
const SERVICES: usize = 100;

#[tokio::test]
async fn hollow_nodes_run_what_is_scheduled() -> Result<()> {
    let options = ClusterOptions {
        agents: 0,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let kind = HollowKind {
        prefix: "hollow",
        capacity: "cpu=4,memory=8Gi,pods=20",
        zones: 2,
    };
    let _nodes = HollowNodes::start(&cluster, NODES, kind).await?;
    let result = async {
        workloads_run(&cluster).await?;
        services_find_their_pod(&cluster).await?;
        pods_choose_a_profile(&cluster).await?;
        groups_are_placed_whole(&cluster).await
    };
    cluster.with_logs(result.await)
}

/// The benchmark of the scheduler works. Its sizes are too small here to say anything about speed.
#[tokio::test]
async fn the_scheduler_can_be_measured() -> Result<()> {
    let options = ScheduleOptions {
        nodes: 10,
        pods: 50,
        silent_nodes: 10,
        loaded_pods: 50,
        observed: Duration::from_secs(2),
        ..ScheduleOptions::quick(ClusterOptions::default().trireme)
    };
    let figures = schedule::run(&options).await?;
    println!("{}", markdown(&figures));
    for part in [
        "only created",
        "event for each",
        "displace",
        "unschedulable",
        "heartbeats",
        "leader killed",
    ] {
        ensure!(
            figures.iter().any(|figure| figure.name.contains(part)),
            "{part}: {figures:#?}"
        );
    }
    Ok(())
}

async fn wait(cluster: &Cluster, object: &str, condition: &str) -> Result<()> {
    let condition = format!("--for=condition={condition}");
    cluster.ok(&["wait", object, &condition, "--timeout", "90s"]).await?;
    Ok(())
}

async fn workloads_run(cluster: &Cluster) -> Result<()> {
    cluster
        .ok(&["create", "deployment", "web", "--image", "web:1", "--replicas", "8"])
        .await?;
    wait(cluster, "deploy/web", "Available").await?;
    cluster
        .ok(&["create", "job", "count", "--image", "count:1", "--", "exit", "0"])
        .await?;
    wait(cluster, "job/count", "Complete").await?;
    cluster
        .ok(&["delete", "deploy/web", "job/count", "--timeout", "60s"])
        .await?;
    Ok(())
}

/// Each new service has its endpoint before the next one is made. Kubernetes' conformance tests measure the time for it.
async fn services_find_their_pod(cluster: &Cluster) -> Result<()> {
    cluster
        .ok(&["create", "deployment", "target", "--image", "web:1"])
        .await?;
    wait(cluster, "deploy/target", "Available").await?;
    let client = cluster.client()?;
    let slices: Api<EndpointSlice> = Api::namespaced(&client, "default");
    let mut watch = slices.watch("", "", 0).patient();
    let mut times = Vec::new();
    for number in 0..SERVICES {
        let name = format!("target-{number}");
        let service = json!({"metadata": {"name": name, "namespace": "default"},
            "spec": {"selector": {"app": "target"}, "ports": [{"port": 80}]}});
        let service: Service = decode_value(&service)?.value;
        let began = Instant::now();
        Api::namespaced(&client, "default").create(&service).await?;
        let has_endpoint = async {
            loop {
                let TypedWatchItem::Applied(slice, _) = watch.next().await? else {
                    continue;
                };
                let labels = slice.metadata.unwrap_or_default().labels;
                if labels.get("kubernetes.io/service-name") == Some(&name) && !slice.endpoints.is_empty() {
                    return anyhow::Ok(());
                }
            }
        };
        let found = timeout(PATIENCE, has_endpoint).await;
        found.with_context(|| format!("service {name} has no endpoint"))??;
        times.push(began.elapsed());
    }
    times.sort();
    let (median, most) = (percentile(&times, 50), percentile(&times, 90));
    println!("{SERVICES} services, time until the endpoint is there: p50 {median:?}, p90 {most:?}");
    cluster
        .ok(&["delete", "deploy/target", "--timeout", "60s"])
        .await
        .map(drop)
}

/// A profile from the ConfigMap fills one node before the next.
async fn pods_choose_a_profile(cluster: &Cluster) -> Result<()> {
    let configuration = json!({
        "kind": "KubeSchedulerConfiguration",
        "profiles": [{
            "schedulerName": "packing",
            "plugins": {"score": {"disabled": [{"name": "*"}], "enabled": [{"name": "NodeResourcesFit"}]}},
            "pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}],
        }],
    });
    let map = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "scheduler-profiles", "namespace": "kube-system"},
        "data": {"config.yaml": configuration.to_string()},
    });
    cluster.apply(&map.to_string()).await?;
    for (profile, nodes) in [("round-robin", NODES), ("packing", 1)] {
        let template = json!({
            "metadata": {"labels": {"app": profile}},
            "spec": {
                "schedulerName": profile,
                "containers": [{"name": "main", "image": "web:1", "resources": {"requests": {"cpu": "100m"}}}],
            },
        });
        let deployment = json!({
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": profile},
            "spec": {"replicas": NODES, "selector": {"matchLabels": {"app": profile}}, "template": template},
        });
        // Pods of earlier steps would change the nodes' scores when they go.
        wait_until("the nodes to be empty", PATIENCE, || async {
            Ok(cluster.items(&["pods"]).await?.is_empty())
        })
        .await?;
        cluster.apply(&deployment.to_string()).await?;
        // The condition `Available` needs only three of the four pods.
        cluster
            .ok(&["rollout", "status", &format!("deploy/{profile}"), "--timeout", "90s"])
            .await?;
        let pods = cluster.items(&["pods", "-l", &format!("app={profile}")]).await?;
        let used: BTreeSet<&str> = pods.iter().map(|pod| text(pod, "/spec/nodeName")).collect();
        ensure!(used.len() == nodes, "{profile}: {used:?}");
        cluster
            .ok(&["delete", &format!("deploy/{profile}"), "--timeout", "60s"])
            .await?;
    }
    Ok(())
}

/// Each of two groups needs all nodes, so the second one waits until the first has ended.
async fn groups_are_placed_whole(cluster: &Cluster) -> Result<()> {
    for name in ["first", "second"] {
        let group = json!({
            "apiVersion": "scheduling.k8s.io/v1alpha2",
            "kind": "PodGroup",
            "metadata": {"name": name},
            "spec": {"schedulingPolicy": {"gang": {"minCount": NODES}}},
        });
        let template = json!({
            "schedulingGroup": {"podGroupName": name},
            "restartPolicy": "Never",
            "containers": [{"name": "main", "image": "train:1", "resources": {"requests": {"cpu": "3"}}}],
        });
        let job = json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"name": name},
            "spec": {"completions": NODES, "parallelism": NODES, "template": {"spec": template}},
        });
        cluster.apply(&group.to_string()).await?;
        cluster.apply(&job.to_string()).await?;
        let expected = if name == "first" { "True" } else { "False" };
        let condition = format!("--for=condition=PodGroupScheduled={expected}");
        cluster
            .ok(&["wait", &format!("podgroup/{name}"), &condition, "--timeout", "90s"])
            .await?;
    }
    let waiting = cluster.items(&["pods", "-l", "job-name=second"]).await?;
    ensure!(
        waiting.iter().all(|pod| text(pod, "/spec/nodeName").is_empty()),
        "{waiting:#?}"
    );
    wait_until("the explanation for the second group", PATIENCE, || async {
        let why = cluster.ok(&["why", "job/second"]).await?;
        Ok(why.contains("pod group \"second\" does not fit as a whole: 0 of 4 pods fit"))
    })
    .await?;
    cluster.ok(&["delete", "job/first", "--timeout", "60s"]).await?;
    wait(cluster, "podgroup/second", "PodGroupScheduled").await
}
