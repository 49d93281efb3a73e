//! One run of the chaos test.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail};
use tokio::{sync::watch, time::Instant};
use trireme_client::{Api, Client};
use trireme_proto::api::{
    apps::v1::Deployment,
    core::v1::{ConfigMap, Pod},
};

use super::{
    check::{Violation, violations},
    faults::{Fault, Latency},
    history::{FinalObject, History},
    workload::{
        DEPLOYMENT, NAMESPACE, Progress, WRITER_LABEL, revision_of, scale, spawn_pod_watcher, spawn_scaler,
        spawn_watcher, spawn_writer,
    },
};
use crate::harness::{Cluster, ClusterOptions, faults::Sandbox, poll_until, wait_until};

/// Timeout for anything that normally takes seconds.
const PATIENCE: Duration = Duration::from_secs(120);
/// Minimum number of acknowledged writes between two faults.
const WRITES_BETWEEN_FAULTS: u64 = 200;
/// Final number of replicas of the Deployment.
const FINAL_REPLICAS: i32 = 4;

/// Options of a run.
#[derive(Debug, Clone)]
pub struct ChaosOptions {
    /// The cluster.
    pub cluster: ClusterOptions,
    /// Number of faults.
    pub faults: usize,
    /// Type of the faults.
    pub fault: Fault,
    /// Slow down disks or links around every second fault. Needs root.
    pub latency: bool,
    /// Text that the leader must have logged before the fault, for example that a planted bug is active. Empty for
    /// none.
    pub logged: &'static str,
    /// Concurrent writers.
    pub writers: usize,
    /// Do not end the fault, and check the other servers. For one fault only.
    pub leave_broken: bool,
    /// Print progress.
    pub verbose: bool,
}

/// Result of a run.
#[derive(Debug)]
pub struct ChaosReport {
    /// Violations.
    pub violations: Vec<Violation>,
    /// Number of acknowledged writes.
    pub acknowledged: u64,
    /// Number of writes with unknown outcome.
    pub unknown: u64,
    /// Number of changes that the watcher received.
    pub watched: usize,
    /// For each fault, the time to the next acknowledged write.
    pub write_gaps: Vec<Duration>,
    /// Directory with the data of a failed run.
    pub kept: Option<PathBuf>,
}

/// Runs the test.
///
/// # Errors
/// Fails if the cluster does not start or recover, or if a client fails. Violations are in the report.
pub async fn run(options: &ChaosOptions) -> Result<ChaosReport> {
    if !options.latency {
        let cluster = Cluster::start(options.cluster.clone()).await?;
        return run_and_keep(cluster, options, None).await;
    }
    let options = options.clone();
    Sandbox::run(async move |sandbox| {
        let disks = sandbox.disks()?;
        let cluster = Cluster::start(options.cluster.clone()).await?;
        let latency = Latency::new(sandbox, disks, &cluster.all_healthy().await?)?;
        run_and_keep(cluster, &options, Some(&latency)).await
    })
    .await
}

/// Runs the test, and keeps the cluster's data if it fails.
async fn run_and_keep(
    mut cluster: Cluster,
    options: &ChaosOptions,
    latency: Option<&Latency<'_>>,
) -> Result<ChaosReport> {
    let result = run_on(&cluster, options, latency).await;
    let kept = match &result {
        Ok(report) if report.violations.is_empty() => None,
        _ => Some(cluster.keep()),
    };
    match result {
        Ok(report) => Ok(ChaosReport { kept, ..report }),
        Err(error) => {
            let kept = kept.unwrap_or_default();
            Err(error.context(format!(
                "the data of the run is in {}\n{}",
                kept.display(),
                cluster.logs_tail()
            )))
        }
    }
}

async fn run_on(cluster: &Cluster, options: &ChaosOptions, latency: Option<&Latency<'_>>) -> Result<ChaosReport> {
    let say = |line: String| {
        if options.verbose {
            eprintln!("chaos: {line}");
        }
    };
    let client = cluster.client()?;
    create_deployment(cluster).await?;
    let config_maps: Api<ConfigMap> = Api::namespaced(&client, NAMESPACE);
    let watch_start = config_maps.list("", "").await?.revision;

    let (stop, stopped) = watch::channel(false);
    let (until, watched_until) = watch::channel(None);
    let progress = Arc::new(Progress::default());
    let watcher = spawn_watcher(cluster.client()?, watch_start, watched_until);
    let pod_watcher = spawn_pod_watcher(cluster.client()?, stopped.clone());
    let scaler = spawn_scaler(cluster.client()?, stopped.clone());
    let writers = (0..options.writers)
        .map(|writer| {
            Ok(spawn_writer(
                cluster.client()?,
                writer,
                progress.clone(),
                stopped.clone(),
            ))
        })
        .collect::<Result<Vec<_>>>()?;

    let mut write_gaps = Vec::new();
    for fault in 0..options.faults {
        let leader = cluster.leader().await?;
        wait_until(
            &format!("{:?} in the leader's log", options.logged),
            PATIENCE,
            || async { Ok(cluster.log(&leader.name).contains(options.logged)) },
        )
        .await?;
        progress.wait_for(WRITES_BETWEEN_FAULTS).await?;
        let latency = latency.filter(|_| fault % 2 == 1);
        if let Some(latency) = latency {
            say(latency.inject(fault / 2, &cluster.all_healthy().await?)?);
            progress.wait_for(options.writers as u64 + 1).await?;
        }
        let leader = cluster.leader().await?;
        options.fault.strike(cluster, &leader)?;
        let struck = Instant::now();
        // The response to one write may have been in flight at the fault. The second write was made after it.
        progress.wait_for(options.writers as u64 + 1).await?;
        let gap = struck.elapsed();
        write_gaps.push(gap);
        let successor = cluster.leader_other_than(leader.id).await?;
        say(format!(
            "fault {} of {}: {:?} of {}; {} leads, writes again after {} ms",
            fault + 1,
            options.faults,
            options.fault,
            leader.name,
            successor.name,
            gap.as_millis()
        ));
        if let Some(latency) = latency {
            latency.clear()?;
        }
        if !options.leave_broken {
            options.fault.mend(cluster, &leader).await?;
            cluster.all_healthy().await?;
        }
    }
    progress.wait_for(WRITES_BETWEEN_FAULTS).await?;
    stop.send_replace(true);
    let mut history = History {
        watch_start,
        ..History::default()
    };
    for writer in writers {
        history.writes.extend(writer.await?);
    }
    scaler.await?;
    scale(&client, FINAL_REPLICAS).await?;
    // An agent does not repeat a report that was falsely acknowledged, so a violation can show here.
    history.unsettled = deployment_settles(&client).await.err().map(|why| format!("{why:#}"));

    // All writes are at or below this revision.
    let end = config_maps.list("", "").await?.revision;
    until.send_replace(Some(end));
    history.watched = tokio::time::timeout(PATIENCE, watcher)
        .await
        .with_context(|| format!("the watcher did not reach revision {end}"))???;
    history.pods = pod_watcher.await??;
    read_final_state(cluster, options.leave_broken, &mut history).await?;

    let found = violations(&history);
    let unknown = history
        .writes
        .iter()
        .filter(|write| write.outcome == super::history::WriteOutcome::Unknown)
        .count() as u64;
    Ok(ChaosReport {
        violations: found,
        acknowledged: progress.acknowledged(),
        unknown,
        watched: history.watched.len(),
        write_gaps,
        kept: None,
    })
}

async fn create_deployment(cluster: &Cluster) -> Result<()> {
    let manifest = format!(
        r#"{{"apiVersion":"apps/v1","kind":"Deployment","metadata":{{"name":"{DEPLOYMENT}"}},
        "spec":{{"replicas":3,"selector":{{"matchLabels":{{"app":"{DEPLOYMENT}"}}}},
        "template":{{"metadata":{{"labels":{{"app":"{DEPLOYMENT}"}}}},
        "spec":{{"terminationGracePeriodSeconds":1,"containers":[{{"name":"hello","image":"trireme.local/hello:1"}}]}}}}}}}}"#
    );
    let output = cluster.run_with_input(&["apply", "-f", "-"], &manifest).await?;
    if output.code != 0 {
        bail!("the Deployment was not created: {}{}", output.stdout, output.stderr);
    }
    Ok(())
}

/// Waits until the Deployment has its final count of pods, all ready.
async fn deployment_settles(client: &Client) -> Result<()> {
    let api: Api<Deployment> = Api::namespaced(client, NAMESPACE);
    let pods: Api<Pod> = Api::namespaced(client, NAMESPACE);
    poll_until("the Deployment to reach its number of replicas", PATIENCE, || async {
        let deployment = api.get(DEPLOYMENT).await?;
        let generation = deployment.metadata.as_ref().map_or(0, |meta| meta.generation);
        let status = deployment.status.unwrap_or_default();
        let present = pods.list(&format!("app={DEPLOYMENT}"), "").await?.items;
        let settled = status.observed_generation == generation
            && status.ready_replicas == FINAL_REPLICAS
            && status.replicas == FINAL_REPLICAS
            && present.len() == FINAL_REPLICAS as usize;
        if !settled {
            bail!("{} pods exist, the status is {status:?}", present.len());
        }
        Ok(Some(()))
    })
    .await
}

/// Reads the state from each server, after all have applied the same revision.
async fn read_final_state(cluster: &Cluster, survivors_only: bool, history: &mut History) -> Result<()> {
    let members = poll_until(
        "all servers to have the same state at the same index",
        PATIENCE,
        || async {
            let members = if survivors_only {
                let members = cluster.members().await?;
                members.into_iter().filter(|member| member.process_id != 0).collect()
            } else {
                cluster.all_healthy().await?
            };
            let indexes: BTreeSet<u64> = members.iter().map(|member| member.applied_index).collect();
            if indexes.len() > 1 {
                bail!("the servers have applied up to {indexes:?}");
            }
            Ok(Some(members))
        },
    )
    .await?;
    for member in &members {
        history
            .hashes
            .insert(member.name.clone(), (member.applied_index, member.state_hash.clone()));
        let api: Api<ConfigMap> = Api::namespaced(&cluster.client_of(member)?, NAMESPACE);
        let objects = api.list(&format!("app={WRITER_LABEL}"), "").await?.items;
        let objects = objects
            .into_iter()
            .map(|object| {
                let revision = revision_of(object.metadata.as_ref());
                let name = object.metadata.unwrap_or_default().name;
                FinalObject {
                    name,
                    value: object.data.get("value").cloned().unwrap_or_default(),
                    revision,
                }
            })
            .collect();
        history.finals.insert(member.name.clone(), objects);
    }
    Ok(())
}
