//! Documents for monitoring, with the kubelet's paths, names and labels: `/stats/summary`, `/metrics`, `/metrics/cadvisor`
//! and `/metrics/resource`. `/metrics/kube-proxy` is the page of kube-proxy.
//!
//! The counters are read when a document is requested, so they cost nothing between requests.

use super::disk::PodFiles;
use super::figures::{Figures, InterfaceFigures, MemoryFigures, interfaces};
use super::measurer::Measurer;
use super::{MeasuredContainer, Measurement, Source, agent_text, machine, summary, text};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;
use trireme_node_base::limits::DOCUMENT_MEASUREMENT_TIMEOUT;
use trireme_node_base::metrics::OperationCounts;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_base::time::{Moment, wall_now};
use trireme_pod::pressure::storage::PodDisk;
use trireme_runtime::Runtime;
use trireme_runtime::disk_usage::FileSystem;
use trireme_volume::plugins::csi::CsiVolumes;

pub(crate) const TEXT_TYPE: &str = trireme_proto::prometheus::CONTENT_TYPE;
pub(crate) const JSON_TYPE: &str = "application/json";

/// Source of the documents. Clones share it.
#[derive(Clone)]
pub struct Monitor {
    /// Node name.
    pub node: String,
    /// Container runtime.
    pub runtime: Arc<dyn Runtime>,
    /// Latest measurement of the containers.
    pub measurements: watch::Receiver<Measurement>,
    /// Current paths of each pod's files.
    pub files: watch::Receiver<Arc<Vec<PodFiles>>>,
    /// Storage drivers, which measure their volumes themselves.
    pub drivers: CsiVolumes,
    /// The agent's data directory.
    pub nodefs: PathBuf,
    /// Measures the file systems of claims, by path.
    pub claims: Measurer<PathBuf, Option<FileSystem>>,
    /// Measures the files of pods, by uid.
    pub disks: Measurer<String, PodDisk>,
    /// Counts of the agent's operations.
    pub operations: OperationCounts,
}

impl std::fmt::Debug for Monitor {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Monitor")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// State of the node and of its running pods.
#[derive(Debug)]
pub(super) struct NodeFigures {
    pub(super) name: String,
    pub(super) at: Moment,
    pub(super) figures: Figures,
    /// Average use of processors over the last period, if it is known.
    pub(super) nanocores: Option<u64>,
    pub(super) memory_capacity: u64,
    pub(super) processors: usize,
    pub(super) processes_max: i64,
    pub(super) interfaces: Vec<InterfaceFigures>,
    pub(super) nodefs: Option<FileSystem>,
    pub(super) imagefs: Option<FileSystem>,
    pub(super) pods: Vec<PodFigures>,
}

/// State of a running pod.
#[derive(Debug)]
pub(super) struct PodFigures {
    pub(super) pod: PodIdentity,
    /// Control group. Empty for plain processes.
    pub(super) group: String,
    pub(super) figures: Figures,
    pub(super) interfaces: Vec<InterfaceFigures>,
    pub(super) containers: Vec<ContainerFigures>,
    /// `None` unless disks were measured.
    pub(super) disk: Option<PodDisk>,
    /// Claims with their file systems: name of the volume, and name of the claim.
    pub(super) claims: Vec<(String, String, FileSystem)>,
}

/// State of a running container.
#[derive(Debug)]
pub(super) struct ContainerFigures {
    pub(super) measured: MeasuredContainer,
    pub(super) group: String,
    pub(super) figures: Figures,
}

impl Monitor {
    /// Returns media type and content of a document, or `None` if there is none at this path.
    pub async fn document(&self, path: &str) -> Option<(&'static str, Vec<u8>)> {
        Some(match path {
            "/stats/summary" => {
                let value = summary::of(&self.read(true).await);
                (JSON_TYPE, value.to_string().into_bytes())
            }
            "/metrics/cadvisor" => (TEXT_TYPE, text::cadvisor(&self.read(false).await).into_bytes()),
            "/metrics/resource" => (TEXT_TYPE, text::resource(&self.read(false).await).into_bytes()),
            "/metrics" => {
                let own = text::kubelet(&self.read(false).await, &self.operations.read());
                (TEXT_TYPE, with_process(own).await)
            }
            "/metrics/kube-proxy" => {
                let own = agent_text::proxy(&self.operations.read());
                (TEXT_TYPE, with_process(own).await)
            }
            _ => return None,
        })
    }

    async fn read(&self, with_disks: bool) -> NodeFigures {
        let (node, nodefs) = (self.node.clone(), self.nodefs.clone());
        let measured = self.measurements.borrow().clone();
        let files = running(&self.files.borrow(), &measured);
        let (mut disks, mut images) = (BTreeMap::new(), None);
        if with_disks {
            images = self.runtime.image_directory().await.ok().flatten();
            disks = self.measure_disks(&files, images.as_deref()).await;
        }
        let systems = self.measure_claims(&files).await;
        let read = move || NodeFigures {
            pods: pods(&measured, (&files, &systems), &disks),
            nodefs: FileSystem::at(&nodefs),
            imagefs: images.and_then(|place| FileSystem::at(&place)),
            nanocores: measured.node_nanocores,
            ..machine_figures(node)
        };
        // Nothing in it panics.
        let read = trireme_task::spawn_blocking(read).await;
        read.unwrap_or_else(|_| machine_figures(self.node.clone()))
    }
}

/// Adds the metrics of this process to a page.
async fn with_process(mut page: String) -> Vec<u8> {
    let stat = tokio::fs::read_to_string("/proc/self/stat").await.unwrap_or_default();
    let status = tokio::fs::read_to_string("/proc/self/status").await.unwrap_or_default();
    page.push_str(&agent_text::process(&stat, &status));
    page.into_bytes()
}

/// Returns the files of the pods that have a running container.
fn running(files: &[PodFiles], measured: &Measurement) -> Vec<PodFiles> {
    let containers = measured.containers.iter();
    let uids: BTreeSet<&String> = containers.map(|container| &container.info.pod.uid).collect();
    files
        .iter()
        .filter(|files| uids.contains(&files.pod.uid))
        .cloned()
        .collect()
}

/// File systems of claims, by path.
type FileSystems = BTreeMap<PathBuf, FileSystem>;

impl Monitor {
    /// Measures the files of pods, by uid. Leaves out those that take too long.
    async fn measure_disks(&self, files: &[PodFiles], images: Option<&Path>) -> BTreeMap<String, PodDisk> {
        let layers = Arc::new(self.runtime.writable_layers().await.unwrap_or_default());
        let mut jobs = Vec::new();
        for files in files {
            let (files, layers, images) = (files.clone(), Arc::clone(&layers), images.map(Path::to_owned));
            let uid = files.pod.uid.clone();
            jobs.push((uid, move || files.measure(&layers, images.as_deref())));
        }
        self.disks.measure(jobs, DOCUMENT_MEASUREMENT_TIMEOUT).await
    }

    /// Measures the volumes of claims. Leaves out those that do not respond.
    async fn measure_claims(&self, files: &[PodFiles]) -> FileSystems {
        let mut systems = self.measured_by_drivers(files).await;
        let mut jobs = Vec::new();
        for files in files {
            for (_, _, path) in &files.claims {
                if !systems.contains_key(path) {
                    let own = path.clone();
                    jobs.push((path.clone(), move || FileSystem::at(&own)));
                }
            }
        }
        let measured = self.claims.measure(jobs, DOCUMENT_MEASUREMENT_TIMEOUT).await;
        systems.extend(measured.into_iter().filter_map(|(path, system)| Some((path, system?))));
        systems
    }

    /// Asks the storage drivers about the volumes of all pods.
    async fn measured_by_drivers(&self, files: &[PodFiles]) -> FileSystems {
        let claims = files.iter().flat_map(|files| {
            let claims = files.claims.iter();
            claims.map(move |(_, _, path)| async move {
                let system = self.drivers.measure(&files.pod.uid, path).await?;
                Some((path.clone(), system))
            })
        });
        let measured = futures::future::join_all(claims).await;
        measured.into_iter().flatten().collect()
    }
}

/// Reads the machine's own figures.
fn machine_figures(name: String) -> NodeFigures {
    let (figures, memory_capacity) = machine::figures();
    let processes = machine::processes();
    let running = processes.and_then(|supply| u64::try_from(supply.capacity - supply.available).ok());
    NodeFigures {
        name,
        at: wall_now(),
        figures: Figures {
            processes: machine::process_count(),
            threads: running.unwrap_or(0),
            ..figures
        },
        nanocores: None,
        memory_capacity,
        processors: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
        processes_max: processes.map_or(0, |supply| supply.capacity),
        interfaces: interfaces("self"),
        nodefs: None,
        imagefs: None,
        pods: Vec::new(),
    }
}

fn pods(
    measured: &Measurement,
    (files, systems): (&[PodFiles], &FileSystems),
    disks: &BTreeMap<String, PodDisk>,
) -> Vec<PodFigures> {
    let mut pods: BTreeMap<&str, Vec<&MeasuredContainer>> = BTreeMap::new();
    for container in measured.containers.iter() {
        pods.entry(&container.info.pod.uid).or_default().push(container);
    }
    let figures = |containers: Vec<&MeasuredContainer>| {
        let first = *containers.first()?;
        let pod = first.info.pod.clone();
        let files = files.iter().find(|files| files.pod.uid == pod.uid);
        let (group, own) = match &first.source {
            Source::Group(group) => (group.parent().name(), group.parent().figures()),
            Source::Session(_) => (String::new(), None),
        };
        let containers: Vec<ContainerFigures> = containers.into_iter().filter_map(container_figures).collect();
        Some(PodFigures {
            group,
            figures: own.unwrap_or_else(|| sum(&containers)),
            interfaces: interfaces(&first.process.to_string()),
            disk: disks.get(&pod.uid).cloned(),
            claims: files.map(|files| claims(files, systems)).unwrap_or_default(),
            pod,
            containers,
        })
    };
    pods.into_values().filter_map(figures).collect()
}

fn claims(files: &PodFiles, systems: &FileSystems) -> Vec<(String, String, FileSystem)> {
    let claims = files.claims.iter().filter_map(|(volume, claim, path)| {
        let system = *systems.get(path)?;
        Some((volume.clone(), claim.clone(), system))
    });
    claims.collect()
}

fn container_figures(measured: &MeasuredContainer) -> Option<ContainerFigures> {
    let (group, figures) = match &measured.source {
        Source::Group(group) => (group.name(), group.figures()?),
        Source::Session(_) => {
            let figures = Figures {
                cpu_nanos: measured.cpu_nanos,
                memory: MemoryFigures {
                    usage: measured.memory_bytes,
                    working_set: measured.memory_bytes,
                    rss: measured.memory_bytes,
                    ..MemoryFigures::default()
                },
                ..Figures::default()
            };
            (String::new(), figures)
        }
    };
    Some(ContainerFigures {
        measured: measured.clone(),
        group,
        figures,
    })
}

/// Adds up what the documents show of pods that have no control group.
fn sum(containers: &[ContainerFigures]) -> Figures {
    let mut sum = Figures::default();
    for ContainerFigures { figures, .. } in containers {
        sum.cpu_nanos += figures.cpu_nanos;
        sum.memory.usage += figures.memory.usage;
        sum.memory.working_set += figures.memory.working_set;
        sum.memory.rss += figures.memory.rss;
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_node_base::paths::Layout;
    use trireme_runtime::fake::FakeRuntime;

    #[tokio::test]
    async fn each_document_has_its_path() {
        let (_measurements, measurements) = watch::channel(Measurement::default());
        let (_files, files) = watch::channel(Arc::default());
        let monitor = Monitor {
            node: "node-1".to_owned(),
            runtime: Arc::new(FakeRuntime::default()),
            measurements,
            files,
            drivers: trireme_volume::plugins::Plugins::open(&Layout::new(PathBuf::from("/absent"))).volumes,
            nodefs: PathBuf::from("/"),
            claims: Measurer::default(),
            disks: Measurer::default(),
            operations: OperationCounts::default(),
        };
        for (path, kind, part) in [
            ("/stats/summary", JSON_TYPE, "\"nodeName\":\"node-1\""),
            ("/metrics/cadvisor", TEXT_TYPE, "\nmachine_cpu_cores "),
            ("/metrics/resource", TEXT_TYPE, "\nnode_memory_working_set_bytes "),
            ("/metrics/kube-proxy", TEXT_TYPE, "\nprocess_resident_memory_bytes "),
            ("/metrics", TEXT_TYPE, "\nkubelet_node_name{node=\"node-1\"} 1\n"),
        ] {
            let (found, body) = monitor.document(path).await.unwrap();
            assert_eq!(found, kind);
            let body = String::from_utf8(body).unwrap();
            assert!(body.contains(part), "{path}: {body}");
        }
        assert!(monitor.document("/secrets").await.is_none());
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use super::*;
    use trireme_runtime::{ContainerInfo, ContainerState, DiskUse};

    /// A node with one pod with one container.
    pub(crate) fn node() -> NodeFigures {
        let pod = PodIdentity {
            namespace: "shop".to_owned(),
            name: "web".to_owned(),
            uid: "uid-1".to_owned(),
        };
        let figures = Figures {
            cpu_nanos: 2_500_000_000,
            throttling: Some([10, 3, 500_000_000]),
            memory: MemoryFigures {
                usage: 300,
                working_set: 200,
                rss: 100,
                limit: Some(1_000),
                ..MemoryFigures::default()
            },
            processes: 4,
            threads: 4,
            ..Figures::default()
        };
        let started_at = Moment::from_seconds(900);
        let container = ContainerFigures {
            measured: MeasuredContainer {
                info: ContainerInfo {
                    id: "c1".to_owned(),
                    sandbox_id: "s1".to_owned(),
                    pod: pod.clone(),
                    name: "app".to_owned(),
                    attempt: 0,
                    state: ContainerState::Running,
                    image: "example.com/app:1".to_owned(),
                    image_id: "sha256:1".to_owned(),
                    user: None,
                    created_at: started_at,
                    started_at,
                    finished_at: Moment::default(),
                    exit_code: 0,
                    reason: String::new(),
                    message: String::new(),
                },
                source: Source::Session(1),
                process: 1,
                cpu_nanos: 0,
                nanocores: Some(7),
                memory_bytes: 200,
                processes: 4,
            },
            group: "/kubepods/poduid-1/c1".to_owned(),
            figures: figures.clone(),
        };
        let system = FileSystem {
            capacity_bytes: 1_000,
            available_bytes: 400,
            inodes: 100,
            inodes_free: 60,
        };
        let disk = PodDisk {
            volumes: [("cache".to_owned(), DiskUse { bytes: 30, inodes: 3 })].into(),
            containers: [("app".to_owned(), DiskUse { bytes: 20, inodes: 2 })].into(),
            ..PodDisk::default()
        };
        NodeFigures {
            name: "node-1".to_owned(),
            at: Moment::from_seconds(1_000),
            figures: figures.clone(),
            nanocores: Some(9),
            memory_capacity: 5_000,
            processors: 2,
            processes_max: 100,
            interfaces: Vec::new(),
            nodefs: Some(system),
            imagefs: Some(system),
            pods: vec![PodFigures {
                pod,
                group: "/kubepods/poduid-1".to_owned(),
                figures,
                interfaces: vec![InterfaceFigures {
                    name: "eth0".to_owned(),
                    received: [10, 11, 12, 13],
                    sent: [20, 21, 22, 23],
                }],
                containers: vec![container],
                disk: Some(disk),
                claims: vec![("data".to_owned(), "data-web-0".to_owned(), system)],
            }],
        }
    }
}
