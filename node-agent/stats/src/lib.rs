//! Measures CPU, memory and disk usage of the host and its pods, for autoscaling, `top` and the kubelet's metrics endpoints.
//!
//! [`run`] lists the containers, reads their counters in a blocking task, and publishes rates. A container with a control
//! group of its own is measured by it; one without, as in the process runtime, by the processes of its session.

mod agent_text;
mod cgroup;
pub mod disk;
mod figures;
mod machine;
pub mod measurer;
pub mod monitor;
mod rate;
mod summary;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

pub use machine::{memory, processes};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use trireme_node_base::limits;
use trireme_node_base::time::Now;
use trireme_proto::v1::{ContainerUsage, PodUsage, ResourceUsage, UsageReport};
use trireme_runtime::{ContainerInfo, ContainerState, Runtime};

use self::cgroup::ControlGroup;
pub use self::cgroup::{memory_of_group, supplies_of_group, threads_of_group};
use self::machine::Sessions;
use self::rate::{Counters, Sample};

/// Counters of the running containers at one time.
#[derive(Clone, Debug, Default)]
pub struct Measurement {
    /// Average use of the machine's processors over the last period, if it is known.
    node_nanocores: Option<u64>,
    /// The running containers.
    pub containers: Arc<Vec<MeasuredContainer>>,
}

/// A running container, and where its counters are.
#[derive(Clone, Debug)]
pub struct MeasuredContainer {
    /// The container as the runtime lists it.
    pub info: ContainerInfo,
    source: Source,
    /// Its first process.
    process: i32,
    /// Processor time since the start.
    cpu_nanos: u64,
    /// Average use of processors over the last period, if it is known.
    nanocores: Option<u64>,
    /// Memory without inactive file caches.
    pub memory_bytes: u64,
    /// Processes and threads. 0 if it has no control group of its own.
    pub processes: u64,
}

impl Measurement {
    /// Returns a container of a pod.
    pub fn container(&self, uid: &str, name: &str) -> Option<&MeasuredContainer> {
        let mut containers = self.containers.iter();
        containers.find(|found| found.info.pod.uid == uid && found.info.name == name)
    }
}

/// Publishes a report for the cluster and the counters of all containers each [`limits::USAGE_PERIOD`]. Runs until it is
/// dropped.
pub async fn run(
    runtime: Arc<dyn Runtime>,
    (reports, measurements): (watch::Sender<Option<UsageReport>>, watch::Sender<Measurement>),
) {
    let mut meter = Meter::default();
    let mut ticks = tokio::time::interval(limits::USAGE_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        // The driver lists the containers too, and reports a runtime that fails.
        let Ok(inventory) = runtime.inventory().await else {
            continue;
        };
        let mut running = inventory.containers;
        running.retain(|container| container.state == ContainerState::Running);
        meter.find_sources(&*runtime, &running).await;
        let measuring = trireme_task::spawn_blocking(move || {
            let report = meter.measure(&running, Now::read());
            let node_nanocores = report.node.as_ref().map(|usage| usage.cpu_nanocores);
            let measurement = Measurement {
                node_nanocores,
                containers: Arc::new(meter.measured(running)),
            };
            (meter, report, measurement)
        });
        // After a panic, the next measurement starts anew.
        let Ok((used, report, measurement)) = measuring.await else {
            meter = Meter::default();
            continue;
        };
        meter = used;
        measurements.send_replace(measurement);
        reports.send_replace(Some(report));
    }
}

/// Source of a container's counters.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    /// Its control group.
    Group(ControlGroup),
    /// The processes of a session.
    Session(i32),
}

/// Sources and latest samples of all containers.
#[derive(Debug, Default)]
struct Meter {
    /// By container id.
    sources: BTreeMap<String, Source>,
    /// First process of each container.
    processes: BTreeMap<String, i32>,
    samples: BTreeMap<String, Sample>,
    nanocores: BTreeMap<String, u64>,
    machine: Option<Sample>,
}

impl Meter {
    /// Finds the sources of new containers, and forgets those that ended.
    async fn find_sources(&mut self, runtime: &dyn Runtime, running: &[ContainerInfo]) {
        let ids: BTreeSet<&str> = running.iter().map(|container| container.id.as_str()).collect();
        self.sources.retain(|id, _| ids.contains(id.as_str()));
        self.samples.retain(|id, _| ids.contains(id.as_str()));
        self.processes.retain(|id, _| ids.contains(id.as_str()));
        self.nanocores.retain(|id, _| ids.contains(id.as_str()));
        for id in ids {
            if self.sources.contains_key(id) {
                continue;
            }
            // A container without a process has just ended. Any other is tried again at the next measurement.
            if let Ok(Some(process)) = runtime.main_process(id).await
                && let Some(source) = source_of(process, id)
            {
                self.sources.insert(id.to_owned(), source);
                self.processes.insert(id.to_owned(), process);
            }
        }
    }

    fn measure(&mut self, running: &[ContainerInfo], now: Now) -> UsageReport {
        let has_sessions = self.sources.values().any(|source| matches!(source, Source::Session(_)));
        let sessions = if has_sessions {
            Sessions::read()
        } else {
            Sessions::default()
        };
        let mut pods: BTreeMap<&str, PodUsage> = BTreeMap::new();
        // A part of a pod would look like a pod that needs less.
        let mut incomplete = BTreeSet::new();
        for container in running {
            let counters = self.sources.get(&container.id).and_then(|source| match source {
                Source::Group(group) => group.read(),
                Source::Session(session) => sessions.counters(*session),
            });
            let usage = counters.and_then(|counters| {
                let sample = Sample { at: now, counters };
                let previous = self.samples.insert(container.id.clone(), sample);
                let started_at = now.tick_of(container.started_at);
                rate::usage(previous.as_ref(), &sample, Some(started_at))
            });
            let Some(usage) = usage else {
                incomplete.insert(&container.pod.uid);
                continue;
            };
            self.nanocores.insert(container.id.clone(), usage.cpu_nanocores);
            let pod = &container.pod;
            let report = pods.entry(&pod.uid).or_insert_with(|| PodUsage {
                uid: pod.uid.clone(),
                namespace: pod.namespace.clone(),
                name: pod.name.clone(),
                containers: Vec::new(),
            });
            report.containers.push(ContainerUsage {
                name: container.name.clone(),
                usage: Some(usage),
            });
        }
        pods.retain(|_, pod| !incomplete.contains(&pod.uid));
        UsageReport {
            node: self.measure_machine(now),
            pods: pods.into_values().collect(),
        }
    }

    /// Returns the latest counters of the containers.
    fn measured(&self, running: Vec<ContainerInfo>) -> Vec<MeasuredContainer> {
        let containers = running.into_iter().filter_map(|info| {
            let sample = self.samples.get(&info.id)?;
            let source = self.sources.get(&info.id)?.clone();
            let processes = match &source {
                Source::Group(group) => group.threads().unwrap_or(0),
                Source::Session(_) => 0,
            };
            Some(MeasuredContainer {
                source,
                process: self.processes.get(&info.id).copied()?,
                cpu_nanos: sample.counters.cpu_nanos,
                nanocores: self.nanocores.get(&info.id).copied(),
                memory_bytes: sample.counters.memory_bytes,
                processes,
                info,
            })
        });
        containers.collect()
    }

    fn measure_machine(&mut self, now: Now) -> Option<ResourceUsage> {
        let counters: Counters = machine::read()?;
        let sample = Sample { at: now, counters };
        let previous = self.machine.replace(sample);
        rate::usage(previous.as_ref(), &sample, None)
    }
}

/// Returns the memory that a running container uses, without inactive file caches, in bytes.
pub async fn memory_of(runtime: &dyn Runtime, container_id: &str) -> Option<u64> {
    let process = runtime.main_process(container_id).await.ok()??;
    match source_of(process, container_id)? {
        Source::Group(group) => Some(group.read()?.memory_bytes),
        Source::Session(_) => None,
    }
}

/// Returns the source for a container's main process, or `None` if the process has ended.
fn source_of(process: i32, container_id: &str) -> Option<Source> {
    let groups = trireme_node_base::paths::read_lossy(format!("/proc/{process}/cgroup")).ok()?;
    match ControlGroup::find(Path::new(trireme_node_base::cgroups::ROOT), &groups, container_id) {
        Some(group) => Some(Source::Group(group)),
        None => machine::session_of(process).map(Source::Session),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use trireme_node_base::pod_spec::PodIdentity;
    use trireme_node_base::time::Moment;

    use super::*;

    fn container(id: &str, pod: &str, name: &str) -> ContainerInfo {
        ContainerInfo {
            id: id.to_owned(),
            sandbox_id: format!("sandbox-{pod}"),
            pod: PodIdentity {
                namespace: "shop".to_owned(),
                name: pod.to_owned(),
                uid: format!("uid-{pod}"),
            },
            name: name.to_owned(),
            attempt: 0,
            state: ContainerState::Running,
            image: String::new(),
            image_id: String::new(),
            user: None,
            created_at: Moment::default(),
            started_at: Moment::default(),
            finished_at: Moment::default(),
            exit_code: 0,
            reason: String::new(),
            message: String::new(),
        }
    }

    #[test]
    fn a_report_has_each_pod_whose_containers_are_all_known() {
        let own = i32::try_from(std::process::id()).unwrap();
        let source = source_of(own, "no-such-container").unwrap();
        assert_eq!(source, Source::Session(machine::session_of(own).unwrap()));

        let directory = tempfile::tempdir().unwrap();
        let group = cgroup::testing::unified(directory.path(), "one", 1_000, 4_096);
        let running = [
            container("one", "web", "app"),
            container("two", "job", "main"),
            container("three", "new", "main"),
            container("unknown", "new", "sidecar"),
        ];
        let mut meter = Meter::default();
        meter.sources.insert("one".to_owned(), Source::Group(group.clone()));
        meter.sources.insert("two".to_owned(), Source::Group(group.clone()));
        meter.sources.insert("three".to_owned(), Source::Group(group));
        let start = Now::read();
        assert!(meter.measure(&running, start).pods.is_empty());
        cgroup::testing::unified(directory.path(), "one", 2_001_000, 8_192);
        let later = Now {
            wall: start.wall.plus(Duration::from_secs(10)),
            tick: start.tick.plus(Duration::from_secs(10)),
        };
        let report = meter.measure(&running, later);
        let found: Vec<(&str, &str, u64, u64)> = report
            .pods
            .iter()
            .flat_map(|pod| pod.containers.iter().map(move |container| (pod, container)))
            .map(|(pod, container)| {
                let usage = container.usage.unwrap();
                (
                    pod.name.as_str(),
                    container.name.as_str(),
                    usage.cpu_nanocores,
                    usage.memory_bytes,
                )
            })
            .collect();
        // Two seconds of processor time within ten.
        assert_eq!(
            found,
            [("job", "main", 200_000_000, 8_192), ("web", "app", 200_000_000, 8_192)]
        );
        let machine = report.node.unwrap();
        assert!(machine.memory_bytes > 0);
    }
}
