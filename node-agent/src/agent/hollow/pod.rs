//! A pod of a hollow node. The pod machine decides about it, and its operations change only memory.
//!
//! A container with the arguments `exit N` ends at once with code N. All others run until they are stopped.

use crate::agent::pods::readiness;
use std::net::IpAddr;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_base::time::{Moment, Now, Tick};
use trireme_pod::machine::grace_seconds;
use trireme_pod::probe::Verdict;
use trireme_pod::{
    Goal, ImageObservation, Input, NodeFacts, Observed, Operation, References, VolumeObservation, machine, resize,
};
use trireme_proto::api::core::v1::{Pod, PodStatus};
use trireme_runtime::fake::{KILLED_EXIT_CODE, end, requested_exit};
use trireme_runtime::{ContainerConfig, ContainerInfo, ContainerState, SandboxInfo, SandboxState};

pub(super) struct HollowPod {
    pub(super) identity: PodIdentity,
    address: IpAddr,
    /// `last_status` in it is the last reported one.
    observed: Observed,
    /// True if the last report said that nothing is left of the pod. `None` before the first report.
    is_gone: Option<bool>,
    /// Time of the next decision without a change.
    pub(super) wake_at: Option<Tick>,
}

impl HollowPod {
    pub(super) fn new(identity: PodIdentity, address: IpAddr) -> Self {
        Self {
            identity,
            address,
            observed: Observed {
                volumes: VolumeObservation::Ready,
                ..Observed::default()
            },
            is_gone: None,
            wake_at: None,
        }
    }

    /// Returns the status to report, and whether nothing is left of the pod.
    pub(super) fn report(&self) -> Option<(&PodStatus, bool)> {
        Some((self.observed.last_status.as_ref()?, self.is_gone?))
    }

    /// Executes what the pod needs. Returns true if there is something new to report.
    pub(super) fn advance(&mut self, pod: &Pod, references: &References, node: &NodeFacts, now: Now) -> bool {
        let is_deleted = pod
            .metadata
            .as_ref()
            .is_some_and(|meta| meta.deletion_timestamp.is_some());
        let goal = if is_deleted {
            Goal::End {
                grace_seconds: grace_seconds(Some(pod)),
            }
        } else {
            Goal::Run
        };
        if self.observed.last_status.is_none() {
            self.observed.last_status.clone_from(&pod.status);
        }
        let plan = loop {
            let plan = machine::plan(&Input {
                identity: &self.identity,
                pod: Some(pod),
                goal,
                references,
                node,
                observed: &self.observed,
                now,
            });
            // A decision can consist of a note in the journal, on which the next one builds.
            let is_settled = self.observed.journal == plan.journal;
            self.observed.journal.clone_from(&plan.journal);
            match plan.operation {
                Some(operation) => self.execute(operation, now),
                None if is_settled => break plan,
                None => {}
            }
        };
        self.wake_at = plan.wake_at;
        // The cluster marks pods of a silent node as not ready, and only the node can correct this.
        let last = self.observed.last_status.as_ref();
        let is_contradicted = pod.status.as_ref().and_then(readiness) != last.and_then(readiness);
        let is_known = self.is_gone == Some(plan.gone) && !is_contradicted && last == plan.status.as_ref();
        self.is_gone = Some(plan.gone);
        self.observed.last_status = plan.status;
        !is_known
    }

    fn execute(&mut self, operation: Operation, now: Now) {
        let observed = &mut self.observed;
        match operation {
            Operation::PrepareVolumes => observed.volumes = VolumeObservation::Ready,
            Operation::RunSandbox(config) => observed.sandboxes.push(SandboxInfo {
                id: format!("{}-{}", config.pod.uid, config.attempt),
                pod: config.pod,
                attempt: config.attempt,
                state: SandboxState::Ready,
                created_at: now.wall,
                addresses: if config.host_network {
                    Vec::new()
                } else {
                    vec![self.address]
                },
            }),
            Operation::EnsureImage { image, .. } => {
                observed.images.insert(image, ImageObservation::Present);
            }
            Operation::RunContainer {
                sandbox_id, container, ..
            } => self.run_container(sandbox_id, *container, now),
            Operation::StartContainer { container_id, .. } => {
                let created = observed.containers.iter_mut().filter(|info| info.id == container_id);
                created.for_each(|info| info.state = ContainerState::Running);
            }
            Operation::StopContainers { container_ids, grace } => {
                let code = if grace.is_zero() { KILLED_EXIT_CODE } else { 0 };
                let stopped = observed
                    .containers
                    .iter_mut()
                    .filter(|info| container_ids.contains(&info.id));
                stopped.for_each(|info| end(info, code));
            }
            Operation::StopSandbox { sandbox_id } => {
                let stopped = observed.sandboxes.iter_mut().filter(|info| info.id == sandbox_id);
                stopped.for_each(|info| info.state = SandboxState::NotReady);
            }
            Operation::RemoveContainer { container_id, .. } => {
                observed.containers.retain(|info| info.id != container_id);
            }
            Operation::RemoveSandbox { sandbox_id } => {
                observed.containers.retain(|info| info.sandbox_id != sandbox_id);
                observed.sandboxes.retain(|info| info.id != sandbox_id);
            }
            Operation::Resize(changed) => resize::record_change(&mut observed.journal, &changed),
            Operation::ReleaseVolumes => observed.journal.holds_volumes = false,
            Operation::RemoveData => {
                observed.journal.has_data = false;
                observed.journal.holds_volumes = false;
            }
        }
    }

    fn run_container(&mut self, sandbox_id: String, config: ContainerConfig, now: Now) {
        self.observed.journal.pending_hooks.clear();
        let id = format!("{}-{}-{}", self.identity.uid, config.name, config.attempt);
        let mut info = ContainerInfo {
            id: id.clone(),
            sandbox_id,
            pod: self.identity.clone(),
            image_id: config.image.clone(),
            user: None,
            name: config.name,
            attempt: config.attempt,
            state: ContainerState::Running,
            image: config.image,
            created_at: now.wall,
            started_at: now.wall,
            finished_at: Moment::default(),
            exit_code: 0,
            reason: String::new(),
            message: String::new(),
        };
        if let Some(code) = requested_exit(config.command.iter().chain(&config.args)) {
            end(&mut info, code);
        }
        let healthy = Verdict {
            ready: true,
            started: true,
            must_restart: false,
        };
        self.observed.probes.insert(id, healthy);
        self.observed.containers.push(info);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use trireme_node_base::cgroups::GroupNames;
    use trireme_node_base::paths::Layout;
    use trireme_node_base::resources::Amounts;
    use trireme_proto::api::core::v1::{Container, PodSpec};
    use trireme_proto::api::meta::v1::{ObjectMeta, Time};
    use trireme_runtime::RuntimeFeatures;

    fn pod(restart_policy: &str, arguments: &[&str]) -> Pod {
        let container = |name: &str| Container {
            name: name.to_owned(),
            image: "app:1".to_owned(),
            args: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
            ..Container::default()
        };
        Pod {
            metadata: Some(ObjectMeta::default()),
            spec: Some(PodSpec {
                containers: vec![container("web"), container("log")],
                restart_policy: restart_policy.to_owned(),
                ..PodSpec::default()
            }),
            ..Pod::default()
        }
    }

    /// Lets a pod advance. Returns the phase that it reports, and whether nothing is left.
    fn advance(hollow: &mut HollowPod, pod: &mut Pod) -> Option<(String, bool)> {
        let node = NodeFacts {
            name: "hollow-00000".to_owned(),
            addresses: Vec::new(),
            memory_bytes: 1 << 30,
            runtime_name: "hollow".to_owned(),
            layout: Layout::new("/".into()),
            allocatable: Amounts::new(),
            groups: GroupNames::default(),
            labels: BTreeMap::new(),
            features: RuntimeFeatures::default(),
            user_ids: 0..0,
            unsafe_sysctls: Vec::new(),
            seccomp_default: false,
        };
        let is_news = hollow.advance(pod, &References::default(), &node, Now::read());
        let (status, gone) = hollow.report().filter(|_| is_news)?;
        pod.status = Some(status.clone());
        Some((status.phase.clone(), gone))
    }

    fn hollow() -> HollowPod {
        let identity = PodIdentity {
            namespace: "shop".to_owned(),
            name: "web".to_owned(),
            uid: "u1".to_owned(),
        };
        HollowPod::new(identity, [10, 0, 0, 1].into())
    }

    #[test]
    fn a_pod_runs_at_once_and_ends_when_it_is_deleted() {
        let (mut hollow, mut pod) = (hollow(), pod("Always", &[]));
        assert_eq!(advance(&mut hollow, &mut pod), Some(("Running".to_owned(), false)));
        let status = pod.status.clone().unwrap();
        assert_eq!((readiness(&status), status.pod_ip.as_str()), (Some("True"), "10.0.0.1"));
        assert_eq!(advance(&mut hollow, &mut pod), None, "nothing has changed");
        // The cluster has marked it as not ready.
        pod.status.get_or_insert_default().conditions.clear();
        assert!(advance(&mut hollow, &mut pod).is_some());
        pod.metadata.get_or_insert_default().deletion_timestamp = Some(Time::default());
        let (_, gone) = advance(&mut hollow, &mut pod).unwrap();
        assert!(gone);
        assert_eq!(advance(&mut hollow, &mut pod), None);
    }

    #[test]
    fn containers_end_with_the_code_that_their_arguments_name() {
        for (code, phase) in [("0", "Succeeded"), ("3", "Failed")] {
            let (mut hollow, mut pod) = (hollow(), pod("Never", &["exit", code]));
            assert_eq!(advance(&mut hollow, &mut pod), Some((phase.to_owned(), false)));
        }
        let (mut hollow, mut pod) = (hollow(), pod("Always", &["exit", "1"]));
        assert_eq!(advance(&mut hollow, &mut pod), Some(("Running".to_owned(), false)));
        assert!(hollow.wake_at.is_some(), "it is started again after its back-off");
    }
}
