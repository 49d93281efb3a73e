//! Control groups of pods: one for each pod, below the group of its quality of service class.
//!
//! `names` has the paths and `settings` the limits; both are pure. `hierarchy` does the work in the file system, and
//! `systemd` registers the groups as slices where the container runtime expects that.

mod hierarchy;
mod names;
mod settings;
mod systemd;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use hierarchy::{Hierarchies, ROOT, processes_below};
pub(crate) use names::GroupName;
pub use names::{GroupDriver, GroupNames, agent_group};
pub use settings::{CPU_PERIOD_MICROS, GroupSettings, GroupVersion, cpu_quota_micros, cpu_shares};
use tokio::sync::Mutex;
use tokio::time::Instant;
use trireme_proto::api::core::v1::PodSpec;

use crate::huge_pages::{self, PageSize};
use crate::limits;
use crate::paths::blocking;
use crate::resources::QosClass;

const POLL_PERIOD: Duration = Duration::from_millis(20);

/// Control groups of the agent's pods. Clones share them.
#[derive(Clone, Debug)]
pub struct PodGroups {
    names: GroupNames,
    hierarchies: Hierarchies,
    /// Maximum number of processes of one pod.
    processes_max: Option<i64>,
    /// Sizes of huge pages that the kernel supports.
    page_sizes: Arc<[PageSize]>,
    /// Held while the weight of a class is computed and written.
    weights: Arc<Mutex<()>>,
}

impl PodGroups {
    /// Detects the host's cgroup hierarchies and huge page sizes. `processes_max` is the PID limit per pod.
    pub fn new(names: GroupNames, processes_max: Option<i64>) -> Self {
        Self {
            names,
            hierarchies: Hierarchies::of_machine(),
            processes_max,
            page_sizes: huge_pages::of_machine(Path::new(huge_pages::KERNEL_DIRECTORY))
                .into_keys()
                .collect(),
            weights: Arc::default(),
        }
    }

    /// Creates the groups of all pods and of the classes. `all` limits all pods together.
    pub async fn prepare(&self, all: &GroupSettings) -> io::Result<()> {
        self.hierarchies.vacate_top()?;
        self.create(&self.names.all_pods(), all).await?;
        let least = GroupSettings {
            cpu_shares: cpu_shares(0),
            cpu_quota_micros: None,
            memory_bytes: None,
            processes: None,
        };
        for class in [QosClass::Burstable, QosClass::BestEffort] {
            self.create(&self.names.class(class), &least).await?;
        }
        // Pods of an earlier agent may be running.
        self.weigh_burstable().await;
        Ok(())
    }

    /// Creates a pod's group, or brings its limits up to date.
    pub async fn make(&self, uid: &str, spec: &PodSpec) -> io::Result<()> {
        let class = QosClass::of(spec);
        let settings = GroupSettings::of_pod(spec, self.processes_max);
        let group = self.names.pod(uid, class);
        self.create(&group, &settings).await?;
        let mut pages = huge_pages::of_pod(spec);
        for size in self.page_sizes.iter() {
            pages.entry(*size).or_insert(0);
        }
        let hierarchies = self.hierarchies.clone();
        blocking(move || hierarchies.limit_huge_pages(&group.path(), &pages)).await?;
        if class == QosClass::Burstable {
            self.weigh_burstable().await;
        }
        Ok(())
    }

    /// Lets a pod have what either of two specifications allows, while its containers change from one to the other.
    pub async fn widen(&self, uid: &str, specs: [&PodSpec; 2]) -> io::Result<()> {
        let [one, other] = specs.map(|spec| GroupSettings::of_pod(spec, self.processes_max));
        let group = self.names.pod(uid, QosClass::of(specs[1]));
        self.create(&group, &one.or_more(&other)).await
    }

    /// Removes a pod's group. Kills what is left in it.
    pub async fn remove(&self, uid: &str) -> io::Result<()> {
        for class in QosClass::ALL {
            let group = self.names.pod(uid, class);
            if self.hierarchies.exists(&group.path()) {
                self.end(&group).await?;
                self.weigh_burstable().await;
            }
        }
        Ok(())
    }

    /// Removes the groups of all pods, and the agent's.
    pub async fn remove_all(&self) -> io::Result<()> {
        self.end(&self.names.agent()).await
    }

    /// Returns the groups of pods that are not in `known`.
    pub fn unknown(&self, known: &BTreeSet<String>) -> Vec<GroupName> {
        let mut unknown = Vec::new();
        for class in QosClass::ALL {
            let groups: BTreeSet<String> = known.iter().map(|uid| self.names.pod(uid, class).directory()).collect();
            let present = self.hierarchies.children(&self.names.class(class).path());
            let strange = present.into_iter().filter(|name| !groups.contains(name));
            unknown.extend(strange.filter_map(|name| self.names.pod_of_directory(&name, class)));
        }
        unknown
    }

    /// Removes groups that [`PodGroups::unknown`] has found.
    pub async fn remove_unknown(&self, groups: Vec<GroupName>) {
        for group in groups {
            tracing::info!(
                group = group.as_parent(),
                "removing the control group of an unknown pod"
            );
            if let Err(error) = self.end(&group).await {
                tracing::warn!(group = group.as_parent(), %error, "cannot remove a control group");
            }
        }
    }

    async fn create(&self, group: &GroupName, settings: &GroupSettings) -> io::Result<()> {
        if self.names.driver() == GroupDriver::Systemd {
            let properties = settings.properties(self.hierarchies.version());
            // A slice that runs cannot be started again.
            if self.hierarchies.exists(&group.path()) {
                systemd::change(&group.directory(), &properties).await?;
            } else {
                systemd::start(&group.directory(), &properties).await?;
                self.await_group(group).await?;
            }
        }
        let (hierarchies, path, settings) = (self.hierarchies.clone(), group.path(), *settings);
        blocking(move || {
            hierarchies
                .make(&path)
                .and_then(|()| hierarchies.apply(&path, &settings))
        })
        .await
    }

    /// Waits until systemd has created a group.
    async fn await_group(&self, group: &GroupName) -> io::Result<()> {
        let deadline = Instant::now() + limits::CONTROL_GROUP_TIMEOUT;
        while !self.hierarchies.exists(&group.path()) {
            if Instant::now() >= deadline {
                let message = format!("systemd has not started {} in time", group.directory());
                return Err(io::Error::new(io::ErrorKind::TimedOut, message));
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
        Ok(())
    }

    /// Ends a group with all its processes.
    async fn end(&self, group: &GroupName) -> io::Result<()> {
        if self.names.driver() == GroupDriver::Systemd {
            systemd::stop(&group.directory()).await?;
        }
        self.kill(group.path()).await
    }

    /// Thaws all groups of a pod. Containers that share their processes can freeze each other's.
    pub async fn thaw(&self, uid: &str) {
        for class in QosClass::ALL {
            let (hierarchies, path) = (self.hierarchies.clone(), self.names.pod(uid, class).path());
            let _ = trireme_task::spawn_blocking(move || hierarchies.thaw(&path)).await;
        }
    }

    /// Kills what is left of these containers of a pod.
    pub async fn kill_containers(&self, uid: &str, ids: &[String]) -> io::Result<()> {
        for class in QosClass::ALL.into_iter().filter(|_| !ids.is_empty()) {
            let pod = self.names.pod(uid, class).path();
            let (hierarchies, path) = (self.hierarchies.clone(), pod.clone());
            for name in blocking(move || Ok(hierarchies.children(&path))).await? {
                // With systemd, the name has a prefix and a suffix.
                if name.split(['-', '.']).any(|part| ids.iter().any(|id| id == part)) {
                    self.kill(pod.join(name)).await?;
                }
            }
        }
        Ok(())
    }

    /// Kills the processes of a group, and removes it if the kernel allows that. An empty group must not keep a pod's files.
    async fn kill(&self, group: PathBuf) -> io::Result<()> {
        let deadline = Instant::now() + limits::CONTROL_GROUP_TIMEOUT;
        loop {
            let (hierarchies, path, is_last) = (self.hierarchies.clone(), group.clone(), Instant::now() >= deadline);
            if blocking(move || Ok(hierarchies.remove(&path) || is_last && hierarchies.processes(&path).is_empty()))
                .await?
            {
                return Ok(());
            }
            if is_last {
                let message = format!("processes are still running in /{} after SIGKILL", group.display());
                return Err(io::Error::new(io::ErrorKind::ResourceBusy, message));
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }

    /// Gives the burstable pods together the weight of all of them. The best-effort pods keep the least.
    async fn weigh_burstable(&self) {
        let _guard = self.weights.lock().await;
        if let Err(error) = self.try_weigh_burstable().await {
            // The next pod tries it again.
            tracing::warn!(%error, "cannot set the CPU weight of all burstable pods");
        }
    }

    async fn try_weigh_burstable(&self) -> io::Result<()> {
        let class = self.names.class(QosClass::Burstable);
        let (hierarchies, path) = (self.hierarchies.clone(), class.path());
        let weigh = move || {
            let weight = hierarchies.wanted_weight(&path);
            hierarchies.set_weight(&path, weight).map(|()| weight)
        };
        let weight = blocking(weigh).await?;
        if self.names.driver() == GroupDriver::Systemd {
            let name = match self.hierarchies.version() {
                GroupVersion::V1 => "CPUShares",
                GroupVersion::V2 => "CPUWeight",
            };
            systemd::change(&class.directory(), &[(name, "t", weight.to_string())]).await?;
        }
        Ok(())
    }
}
