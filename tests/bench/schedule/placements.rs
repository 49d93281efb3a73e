//! Times at which pods get their nodes.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context, Result};
use tokio::{task::JoinSet, time::Instant};
use trireme_client::{Api, TypedWatchItem};
use trireme_proto::{
    TypedObject,
    api::core::v1::{Event, Pod},
};
use trireme_tests::harness::Cluster;

use crate::{
    api::{NAMESPACE, clients, creates::CLIENTS, servers_cpu},
    store::histogram::Histogram,
};

/// Connections shared by the clients, spread evenly over the servers.
const CONNECTIONS: usize = 9;
/// Timeout for all pods to have nodes.
const PATIENCE: Duration = Duration::from_secs(600);

/// Result of one load.
#[derive(Debug)]
pub(super) struct Placed {
    /// Number of pods.
    pub(super) count: usize,
    /// Time from the first create to the last binding.
    pub(super) elapsed: Duration,
    /// Times from the request for a pod to its binding. Empty if controllers created the pods.
    pub(super) latencies: Histogram,
    /// CPU time of all servers.
    pub(super) cpu: Duration,
}

impl Placed {
    /// Pods per second.
    pub(super) fn rate(&self) -> f64 {
        self.count as f64 / self.elapsed.as_secs_f64()
    }
}

/// Creates `objects` copies of `templates` in turn, and waits until `pods` new pods have nodes.
pub(super) async fn place<K: TypedObject>(
    cluster: &Cluster,
    prefix: &str,
    (objects, pods): (usize, usize),
    templates: Vec<K>,
) -> Result<Placed> {
    let client = cluster.client()?;
    // Pods leave this selection only when they are deleted.
    let mut watch = Api::<Pod>::namespaced(&client, NAMESPACE)
        .watch("", "spec.nodeName!=", 0)
        .patient();
    let mut known = HashMap::new();
    loop {
        match watch.next().await? {
            TypedWatchItem::Applied(pod, _) => drop(known.insert(name_of(&pod), None)),
            TypedWatchItem::Bookmark(_, true) => break,
            _ => {}
        }
    }
    let cpu_before = servers_cpu(cluster).await?;
    let created: Arc<Mutex<HashMap<String, Instant>>> = Arc::default();
    let started = Instant::now();
    let creating = trireme_task::spawn(create(
        clients(cluster, CONNECTIONS).await?,
        prefix.to_owned(),
        objects,
        Arc::clone(&created),
        templates,
    ));
    let placed = async {
        let mut missing = pods;
        while missing > 0 {
            if let TypedWatchItem::Applied(pod, _) = watch.next().await? {
                known.entry(name_of(&pod)).or_insert_with(|| {
                    missing -= 1;
                    Some(Instant::now())
                });
            }
        }
        anyhow::Ok(started.elapsed())
    };
    // A refused create ends the wait for its pod.
    let both = async { tokio::try_join!(placed, async { creating.await? }) };
    let (elapsed, ()) = tokio::time::timeout(PATIENCE, both)
        .await
        .with_context(|| format!("not all {pods} pods of {prefix} got nodes in time"))??;
    let cpu = servers_cpu(cluster).await?.saturating_sub(cpu_before);
    let created = created.lock().expect("no client panics while it holds the times");
    let mut latencies = Histogram::default();
    for (name, at) in created.iter() {
        if let Some(Some(placed)) = known.get(name) {
            latencies.record(placed.saturating_duration_since(*at));
        }
    }
    Ok(Placed {
        count: pods,
        elapsed,
        latencies,
        cpu,
    })
}

/// Waits until this number of bindings have an event.
pub(super) async fn wait_for_events(cluster: &Cluster, bindings: usize) -> Result<()> {
    let client = cluster.client()?;
    let mut watch = Api::<Event>::namespaced(&client, NAMESPACE)
        .watch("", "reason=Scheduled", 0)
        .patient();
    let recorded = async {
        let mut pods = HashSet::new();
        while pods.len() < bindings {
            if let TypedWatchItem::Applied(event, _) = watch.next().await? {
                pods.extend(event.involved_object.map(|pod| pod.name));
            }
        }
        anyhow::Ok(())
    };
    let in_time = tokio::time::timeout(PATIENCE, recorded).await;
    in_time.context("not all bindings got an event in time")?
}

async fn create<K: TypedObject>(
    connections: Vec<trireme_client::Client>,
    prefix: String,
    count: usize,
    created: Arc<Mutex<HashMap<String, Instant>>>,
    templates: Vec<K>,
) -> Result<()> {
    let (templates, mut tasks) = (Arc::new(templates), JoinSet::new());
    for index in 0..CLIENTS {
        let api: Api<K> = Api::namespaced(&connections[index % connections.len()], NAMESPACE);
        let (templates, created, prefix) = (Arc::clone(&templates), Arc::clone(&created), prefix.clone());
        tasks.spawn(trireme_task::boxed(async move {
            for number in (index..count).step_by(CLIENTS) {
                let mut object = templates[number % templates.len()].clone();
                let name = format!("{prefix}-{number}");
                object.metadata_or_default().name.clone_from(&name);
                created
                    .lock()
                    .expect("no client panics while it holds the times")
                    .insert(name, Instant::now());
                api.create(&object).await?;
            }
            anyhow::Ok(())
        }));
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

fn name_of(pod: &Pod) -> String {
    pod.metadata.as_ref().map(|meta| meta.name.clone()).unwrap_or_default()
}
