//! Executes the operations of pods. Reports failures with the reason for the pod's status, and creates events.

mod containers;
mod images;
mod permits;
mod resizing;
pub(crate) mod service_env;
mod variables;

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(crate) use containers::{IMAGE_INSPECT_ERROR, Target, Targets, UNEXPECTED_ADMISSION_ERROR, VOLUME_NOT_MOUNTED};
pub(crate) use images::{Pulls, import_images};
use permits::Permit;
pub(crate) use permits::{Permits, ProbeQueue};
use tokio::time::Instant;
use tracing::Instrument;
use trireme_network::local::SharedLocalPods;
use trireme_network::pod_filter::PolicyBarrier;
use trireme_network::state::SharedNetwork;
use trireme_node_base::cgroups::PodGroups;
use trireme_node_base::events::PodEvent;
use trireme_node_base::limits;
use trireme_node_base::logs::remove_log;
use trireme_node_base::metrics::OperationCounts;
use trireme_node_base::paths::{Layout, blocking};
use trireme_node_base::pod_spec::{PodIdentity, spec_of};
use trireme_node_base::resources::is_static;
use trireme_node_client::event_recorder::EventRecorder;
use trireme_pod::journal::{JournalStore, PodJournal};
use trireme_pod::volumes::nfs::NfsMount;
use trireme_pod::{NodeFacts, Operation, References, dns, hosts};
use trireme_proto::api::core::v1::Pod;
use trireme_runtime::{Runtime, RuntimeError, SandboxConfig};
use trireme_volume::kubelet_view;
use trireme_volume::plugins::Plugins;
use trireme_volume::plugins::csi::MountOrder;
use trireme_volume::sub_path::SubPathWatch;
use trireme_volume::tokens::{PodTokens, Tokens};

/// Log target of the operations on pods.
const LOG_TARGET: &str = "trireme::node";
/// Beginning of the message about a pod that cannot be ended.
const KILLING: &str = "error killing pod: ";

/// Services, files and facts that operations use.
#[derive(Clone)]
pub(crate) struct OperationContext {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) journals: JournalStore,
    pub(crate) layout: Layout,
    pub(crate) node: Arc<NodeFacts>,
    pub(crate) events: EventRecorder,
    pub(crate) permits: Permits,
    /// Control groups of the pods, unless they run as plain processes.
    pub(crate) groups: Option<PodGroups>,
    pub(crate) pulls: Pulls,
    pub(crate) sub_paths: SubPathWatch,
    /// The cluster's network as the servers describe it.
    pub(crate) network: SharedNetwork,
    /// The node's pods as the network needs them.
    pub(crate) local_pods: SharedLocalPods,
    /// Tells when a pod's network policies are in force.
    pub(crate) policies: PolicyBarrier,
    pub(crate) tokens: Tokens,
    pub(crate) plugins: Plugins,
    pub(crate) counts: OperationCounts,
}

/// Work for one pod: save the journal if it changed, then execute the operation if there is one.
#[derive(Clone)]
pub(crate) struct Order {
    pub(crate) identity: PodIdentity,
    pub(crate) journal: Option<PodJournal>,
    pub(crate) turn: SaveTurn,
    pub(crate) operation: Option<Operation>,
    pub(crate) pod: Option<Arc<Pod>>,
    pub(crate) references: tokio::sync::watch::Receiver<Arc<References>>,
    pub(crate) pod_addresses: Vec<IpAddr>,
    /// Resources that running containers still have during a resize.
    pub(crate) outdated: trireme_pod::resize::Grants,
    /// Containers that may have to be stopped.
    pub(crate) targets: Targets,
    /// Ids of the containers and sandboxes that the runtime lists as ended.
    pub(crate) ended: Vec<String>,
}

impl Order {
    /// Returns the current objects that pods name. Do not keep them during a wait that a pod controls, such as a hook or a pull: each
    /// waiting operation would keep another version of all ConfigMaps and Secrets.
    fn references(&self) -> Arc<References> {
        Arc::clone(&self.references.borrow())
    }
}

/// Turn of a pod's journal to be saved. Operations of one pod save it at the same time, and an older state must not replace a newer
/// one.
#[derive(Clone, Debug, Default)]
pub(crate) struct SaveTurn {
    number: u64,
    /// Number of the newest journal on disk.
    newest: Arc<Mutex<u64>>,
}

impl SaveTurn {
    /// Takes the next turn.
    pub(crate) fn next(&mut self) -> Self {
        self.number += 1;
        self.clone()
    }

    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Returns true if no later journal was saved.
    pub(crate) fn is_newest(&self) -> bool {
        *self.newest() <= self.number
    }

    fn newest(&self) -> MutexGuard<'_, u64> {
        // A panic cannot leave a number half written.
        self.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn save(&self, store: &JournalStore, journal: &PodJournal) -> std::io::Result<()> {
        let mut newest = self.newest();
        if *newest <= self.number {
            store.save(journal)?;
            *newest = self.number;
        }
        Ok(())
    }
}

/// Result of an [`Order`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OrderOutcome {
    /// The journal was saved.
    pub(crate) journal_saved: bool,
    pub(crate) result: Result<(), OrderFailure>,
}

/// Reason for a failed [`Order`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OrderFailure {
    /// Reason for the pod's status.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

fn failure(reason: &'static str, message: String) -> OrderFailure {
    let message = trireme_node_base::message::shortened(message);
    OrderFailure { reason, message }
}

fn of_runtime(reason: &'static str) -> impl Fn(RuntimeError) -> OrderFailure {
    move |error| failure(reason, error.one_line())
}

impl OperationContext {
    /// Executes an order. If the journal cannot be saved, operations that create something fail, but those that stop
    /// something run: a full disk must not keep pods alive.
    pub(crate) async fn carry_out(&self, order: Order) -> OrderOutcome {
        let span = tracing::debug_span!(
            target: LOG_TARGET,
            "pod_operation",
            pod = %order.identity,
            operation = order.operation.as_ref().map(Operation::name),
        );
        let start = Instant::now();
        let counted = order.operation.as_ref().and_then(Operation::name_of_kubelet);
        let on_volumes = match &order.operation {
            Some(Operation::PrepareVolumes) => Some("volume_mount"),
            Some(Operation::ReleaseVolumes) => Some("volume_unmount"),
            _ => None,
        };
        let outcome = self.execute(order).instrument(span.clone()).await;
        if let Some(name) = counted {
            self.counts.ended(name, start.elapsed(), outcome.result.is_ok());
        }
        if let Some(name) = on_volumes {
            self.counts.volumes_ended(name, start.elapsed(), outcome.result.is_ok());
        }
        let _entered = span.enter();
        let duration_ms = start.elapsed().as_millis();
        tracing::debug!(target: LOG_TARGET, duration_ms, succeeded = outcome.result.is_ok(), "done");
        outcome
    }

    async fn execute(&self, order: Order) -> OrderOutcome {
        // After the wait for a permit, this could undo a later resize.
        if matches!(order.operation, Some(Operation::RunContainer { .. }))
            && let Err(error) = self.update_group(&order).await
        {
            tracing::warn!(pod = %order.identity, %error, "cannot resize the pod's control group");
        }
        let permit = self
            .permits
            .for_operation(&order.identity.namespace, order.operation.as_ref())
            .await;
        let saved = self.save(order.journal.clone(), order.turn.clone()).await;
        let journal_saved = saved.is_ok();
        let result = match (saved, order.operation.clone()) {
            (Err(unsaved), Some(operation)) if operation.is_ending() => {
                tracing::warn!(
                    pod = %order.identity,
                    message = unsaved.message,
                    "stopping a pod although its journal cannot be saved"
                );
                self.operate(operation, order, permit).await
            }
            (Err(unsaved), _) => Err(unsaved),
            (Ok(()), Some(operation)) => self.operate(operation, order, permit).await,
            (Ok(()), None) => Ok(()),
        };
        OrderOutcome { journal_saved, result }
    }

    async fn save(&self, journal: Option<PodJournal>, turn: SaveTurn) -> Result<(), OrderFailure> {
        let Some(journal) = journal else { return Ok(()) };
        let store = self.journals.clone();
        let saved = trireme_task::spawn_blocking(move || turn.save(&store, &journal)).await;
        saved
            .map_err(|error| failure("JournalError", error.to_string()))?
            .map_err(|error| failure("JournalError", format!("cannot save the pod's journal: {error}")))
    }

    async fn operate(&self, operation: Operation, order: Order, permit: Permit) -> Result<(), OrderFailure> {
        let runtime = self.runtime.as_ref();
        // A runtime that has lost its state lists containers as ended while they run.
        if matches!(
            operation,
            Operation::RunContainer { .. }
                | Operation::StopSandbox { .. }
                | Operation::RemoveSandbox { .. }
                | Operation::ReleaseVolumes
        ) {
            let killed = self.kill_containers(&order, &order.ended).await;
            self.tell_failure(&order.identity, "FailedKillPod", KILLING, killed)?;
        }
        match operation {
            Operation::PrepareVolumes => {
                let identity = order.identity.clone();
                let prepared = self.prepare_volumes(order, permit).await;
                self.tell_failure(&identity, "FailedMount", "MountVolume.SetUp failed for ", prepared)
            }
            Operation::RunSandbox(mut config) => {
                if config.attempt > 0 {
                    let message = "Pod sandbox changed, it will be killed and re-created.".to_owned();
                    self.events
                        .tell(&order.identity, PodEvent::normal("SandboxChanged", message));
                }
                self.make_group(&order).await?;
                let read = |path| std::fs::read_to_string(path).unwrap_or_default();
                let (host, upstream) = (read(dns::HOST_FILE), read(dns::UPSTREAM_FILE));
                let wanted = std::mem::take(&mut config.dns);
                // A sandbox keeps its name servers. Only a static pod must start without the cluster.
                let is_static = order.pod.as_deref().is_some_and(is_static);
                let made = match self.cluster_dns(&order.identity.namespace).await {
                    Err(unknown) if wanted.prefers_cluster && !is_static => Err(unknown),
                    cluster => {
                        let cluster = cluster.unwrap_or_default();
                        config.dns = dns::resolve(wanted, config.host_network, (&host, &upstream), cluster.as_ref());
                        self.run_sandbox(&order, *config).await
                    }
                };
                let doing = "Failed to create pod sandbox: ";
                self.tell_failure(&order.identity, "FailedCreatePodSandBox", doing, made)
            }
            Operation::EnsureImage { image, policy } => self.ensure_image(&order, &image, policy).await,
            Operation::RunContainer {
                sandbox_id,
                sandbox,
                container,
            } => {
                self.run_container(&order, &sandbox_id, &sandbox, *container, permit)
                    .await
            }
            Operation::StartContainer {
                container_id,
                is_running,
            } => {
                let target = order.targets.get(&container_id).cloned().unwrap_or_default();
                if is_running {
                    drop(permit);
                    return self.run_start_hook(&order, &container_id, &target.name).await;
                }
                let uninterrupted = self.permits.uninterrupted().await;
                self.start_container(&order, &container_id, &target.name, permit, uninterrupted)
                    .await
            }
            Operation::StopContainers { container_ids, grace } => {
                self.stop_containers(order, container_ids, grace).await
            }
            Operation::Resize(changes) => self.resize(&order, &changes).await,
            Operation::StopSandbox { sandbox_id } => {
                let stopped = self
                    .or_kill(&order, &sandbox_id, Duration::ZERO, runtime.stop_sandbox(&sandbox_id))
                    .await;
                let stopped = stopped.map_err(of_runtime("KillPodSandboxError"));
                self.tell_failure(&order.identity, "FailedKillPod", KILLING, stopped)
            }
            Operation::RemoveContainer {
                container_id,
                name,
                attempt,
            } => {
                runtime
                    .remove_container(&container_id)
                    .await
                    .map_err(of_runtime("RemoveContainerError"))?;
                let logs = self.layout.logs();
                if let Ok(path) = logs.of_container(&order.identity, &name, attempt) {
                    logs.unlink(&path);
                    remove_log(&path);
                }
                if let Ok(path) = self.layout.termination_file(&order.identity.uid, &name, attempt) {
                    let _ = tokio::fs::remove_file(path).await;
                }
                Ok(())
            }
            Operation::RemoveSandbox { sandbox_id } => self
                .or_kill(&order, &sandbox_id, Duration::ZERO, runtime.remove_sandbox(&sandbox_id))
                .await
                .map_err(of_runtime("RemovePodSandboxError")),
            Operation::ReleaseVolumes => {
                self.release_volumes(&order.identity.uid, permit).await?;
                self.release_own_volumes(order.identity.uid, order.pod).await
            }
            Operation::RemoveData => {
                let identity = order.identity.clone();
                let removed = self.remove_data(order.identity, permit).await;
                self.tell_failure(&identity, "FailedKillPod", KILLING, removed)
            }
        }
    }

    async fn run_sandbox(&self, order: &Order, mut config: SandboxConfig) -> Result<(), OrderFailure> {
        const REASON: &str = "FailedCreatePodSandBox";
        if let Some(pod) = &order.pod {
            let full = hosts::full_hostname(pod, &self.cluster_domain());
            config.hostname = full
                .map_err(|message| failure(REASON, message))?
                .unwrap_or(config.hostname);
        }
        let made = self.runtime.run_sandbox(&config).await;
        made.map(drop).map_err(of_runtime(REASON))
    }

    /// Empty until a server has told it.
    fn cluster_domain(&self) -> String {
        self.network.read().settings.cluster_domain.clone()
    }

    /// Creates the pod's control group. It limits all containers of the pod together.
    async fn make_group(&self, order: &Order) -> Result<(), OrderFailure> {
        let (Some(groups), Some(pod)) = (&self.groups, &order.pod) else {
            return Ok(());
        };
        let began = Instant::now();
        let made = groups.make(&order.identity.uid, spec_of(pod)).await;
        self.counts.group_made(began.elapsed());
        let made = made.map_err(|error| failure("FailedCreatePodContainer", error.to_string()));
        let doing = "unable to ensure pod container exists: ";
        self.tell_failure(&order.identity, "FailedCreatePodContainer", doing, made)
    }

    /// Gives the pod's volumes back to their storage drivers. They can take long, so other pods' operations go on meanwhile.
    async fn release_volumes(&self, uid: &str, permit: Permit) -> Result<(), OrderFailure> {
        drop(permit);
        let released = self.plugins.volumes.release(uid).await;
        released.map_err(|message| failure("UnmountVolumeError", message))
    }

    /// Frees the memory and the disk space of the volumes that the agent has made for a finished pod.
    async fn release_own_volumes(&self, uid: String, pod: Option<Arc<Pod>>) -> Result<(), OrderFailure> {
        let layout = self.layout.clone();
        let released = blocking(move || {
            let volumes = pod.as_deref().map_or(&[][..], |pod| &spec_of(pod).volumes);
            trireme_volume::release(&layout, &uid, volumes)
        });
        released
            .await
            .map_err(|error| failure("UnmountVolumeError", error.to_string()))
    }

    /// Removes everything that a pod has left after its sandbox.
    async fn remove_data(&self, pod: PodIdentity, permit: Permit) -> Result<(), OrderFailure> {
        let failed = |what: &str, error: std::io::Error| failure("RemoveDataError", format!("{what}: {error}"));
        self.release_volumes(&pod.uid, permit).await?;
        let _permit = self
            .permits
            .for_operation(&pod.namespace, Some(&Operation::RemoveData))
            .await;
        if let Some(groups) = &self.groups {
            let removed = groups.remove(&pod.uid).await;
            removed.map_err(|error| failed("cannot remove the pod's control group", error))?;
        }
        for place in trireme_volume::image::mounted(&self.layout, &pod.uid) {
            let released = self.runtime.release_image(&place).await;
            released.map_err(of_runtime("RemoveDataError"))?;
        }
        let layout = self.layout.clone();
        let removed = blocking(move || trireme_volume::remove(&layout, &pod)).await;
        removed.map_err(|error| failed("cannot remove the pod's files", error))
    }

    /// Creates an event for a failure of the whole pod, and returns the failure.
    fn tell_failure(
        &self,
        pod: &PodIdentity,
        reason: &'static str,
        doing: &str,
        outcome: Result<(), OrderFailure>,
    ) -> Result<(), OrderFailure> {
        if let Err(failure) = &outcome {
            let message = format!("{doing}{}", failure.message);
            self.events.tell(pod, PodEvent::warning(reason, message));
        }
        outcome
    }

    /// Waits for the first state of the cluster's network. It comes within moments of the first pods.
    async fn await_network(&self) {
        let _ = tokio::time::timeout(limits::NETWORK_STATE_TIMEOUT, self.network.reached(1)).await;
    }

    /// The cluster's name resolution; `None` if pods of this node have no network of their own.
    async fn cluster_dns(&self, namespace: &str) -> Result<Option<dns::ClusterDns>, OrderFailure> {
        if !self.has_pod_network() {
            return Ok(None);
        }
        self.await_network().await;
        let state = self.network.read();
        if !state.is_complete() {
            let message = "the cluster's DNS settings have not arrived yet".to_owned();
            return Err(failure("NetworkNotReady", message));
        }
        let settings = &state.settings;
        Ok((!settings.dns_addresses.is_empty()).then(|| dns::ClusterDns {
            servers: settings.dns_addresses.clone(),
            domain: settings.cluster_domain.clone(),
            namespace: namespace.to_owned(),
        }))
    }

    /// True if pods have a network of their own, in which the cluster's addresses are reached.
    fn has_pod_network(&self) -> bool {
        self.node.runtime_name != "process"
    }

    /// Mounts NFS exports and the volumes of storage drivers. They can take long, so other pods' operations go on meanwhile.
    async fn mount_volumes(&self, order: &Order, permit: Permit) -> Result<(), OrderFailure> {
        drop(permit);
        let Some(pod) = &order.pod else { return Ok(()) };
        let used = trireme_pod::volumes::used_volumes(spec_of(pod));
        for volume in &spec_of(pod).volumes {
            let export = NfsMount::of(&order.references(), &self.layout, &order.identity, volume);
            if let Some(export) = export.filter(|_| used.contains(volume.name.as_str())) {
                let mounted = export.mount().await;
                mounted.map_err(|error| failure("FailedMount", format!("volume {:?}: {error}", volume.name)))?;
            }
        }
        let mounts = MountOrder {
            pod,
            identity: &order.identity,
            references: &order.references(),
            node: &self.node,
            tokens: &self.tokens,
            events: &self.events,
        };
        let mounted = self.plugins.volumes.mount(&mounts).await;
        mounted.map_err(|message| failure("FailedMount", message))
    }

    async fn prepare_volumes(&self, order: Order, permit: Permit) -> Result<(), OrderFailure> {
        let (layout, identity) = (self.layout.clone(), order.identity.clone());
        let pod = order.pod.as_deref().filter(|_| self.node.mounts_volumes());
        let shown = pod.map(|pod| kubelet_view::wanted(&order.references(), &layout, &identity, spec_of(pod)));
        let mounted = self.mount_volumes(&order, permit).await;
        // Tokens must be renewed while a storage driver fails.
        let written = self.write_volumes(order).await;
        mounted.and(written)?;
        let uid = identity.uid.clone();
        if let Some(shown) = shown
            && let Err(error) = blocking(move || kubelet_view::show(&layout, &uid, &shown)).await
        {
            tracing::warn!(pod = %identity, %error, "backup tools will not find the pod's volumes");
        }
        Ok(())
    }

    async fn write_volumes(&self, order: Order) -> Result<(), OrderFailure> {
        let (layout, node) = (self.layout.clone(), Arc::clone(&self.node));
        let tokens = match &order.pod {
            Some(pod) => {
                let volumes = layout
                    .pod(&order.identity.uid)
                    .map(|directory| directory.join("volumes"));
                self.tokens.of_pod(&order.identity, pod, volumes.ok().as_deref()).await
            }
            None => Ok(PodTokens::new()),
        };
        let tokens = tokens.map_err(|message| failure("FailedMount", message))?;
        // The permit comes after the tokens: a wait for silent servers must not delay the starts of other pods.
        let _permit = self
            .permits
            .for_operation(&order.identity.namespace, Some(&Operation::PrepareVolumes))
            .await;
        self.mount_images(&order).await?;
        let prepared = trireme_task::spawn_blocking(move || {
            let Some(pod) = &order.pod else { return Ok(()) };
            let sources = trireme_volume::Sources {
                pod,
                references: &|| order.references(),
                node: &node,
                pod_addresses: &order.pod_addresses,
            };
            trireme_volume::prepare(&sources, &tokens, &layout, &order.identity.uid)
                .map_err(|error| trireme_node_base::message::error_chain(&error))
        });
        prepared
            .await
            .map_err(|error| failure("FailedMount", error.to_string()))?
            .map_err(|message| failure("FailedMount", message))
    }
}

/// Returns the delay before a failed operation is retried.
pub(crate) fn retry_delay(operation: Option<&Operation>, failures: u32) -> Duration {
    let (base, max) = match operation {
        Some(Operation::EnsureImage { .. }) => (limits::IMAGE_BACKOFF_BASE, limits::IMAGE_BACKOFF_MAX),
        _ => (limits::OPERATION_BACKOFF_BASE, limits::OPERATION_BACKOFF_MAX),
    };
    trireme_pod::restart::exponential(base, failures.saturating_sub(1), max)
}
