//! Communication with the cluster: registration, heartbeats, assignments, status reports, logs, and streams into
//! pods.
//!
//! Each task reconnects on its own while the agent runs, and passes messages to the driver as [`SessionEvent`]s. None
//! of them makes decisions about pods.

mod assignments;
mod heartbeat;
mod image_stream;
mod log_stream;
mod network;
mod pod_budget;
mod pod_stream;
mod program;
pub(crate) mod reporter;

pub(crate) use image_stream::ImageService;
pub(crate) use log_stream::{LogJob, RunningContainers, send as send_logs};
pub(crate) use pod_stream::{StreamJob, StreamSource, serve as serve_stream};
use reporter::Reporter;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use trireme_network::state::SharedNetwork;
use trireme_node_base::limits;
use trireme_node_client::connection::Cluster;
use trireme_node_client::event_recorder::EventRecorder;
use trireme_node_client::identity::IdentityStore;
use trireme_proto::api::certificates::v1beta1::ClusterTrustBundle;
use trireme_proto::api::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret};
use trireme_proto::api::node::v1::RuntimeClass;
use trireme_proto::api::resource::v1::ResourceClaim;
use trireme_proto::api::storage::v1::{CsiDriver, CsiNode, VolumeAttachment};
use trireme_proto::v1;

/// Events from the cluster for the driver.
#[derive(Debug)]
pub(crate) enum SessionEvent {
    /// The assignments changed.
    Assignments(AssignmentChange),
    /// A client requests a log.
    FetchLogs {
        /// Address of the server that waits for it.
        server: String,
        command: v1::FetchLogs,
    },
    /// A client requests a stream into a pod.
    OpenStream {
        /// Address of the server that waits for it.
        server: String,
        request: v1::StreamRequest,
    },
    /// The node is deleted, and the cluster waits for the end of its pods.
    NodeDeleted,
    /// The cluster no longer knows this pod.
    Gone {
        /// Uid of the pod.
        uid: String,
    },
}

/// A change of the assignments.
#[derive(Debug, Default)]
pub(crate) struct AssignmentChange {
    /// This is the complete set, not a difference.
    pub(crate) complete: bool,
    /// With `complete`: minimum time for which stateful pods must not start.
    pub(crate) restore_hold: std::time::Duration,
    /// The cluster was restored, or its servers have returned to older data.
    pub(crate) has_gone_back: bool,
    pub(crate) pods: Vec<Pod>,
    /// Uids of those `pods` that are only excerpts, because their namespace has no room for them.
    pub(crate) refused_pods: Vec<String>,
    pub(crate) config_maps: Vec<ConfigMap>,
    pub(crate) secrets: Vec<Secret>,
    pub(crate) volumes: Vec<PersistentVolume>,
    /// Deleted volumes whose directories must be removed.
    pub(crate) removed_volumes: Vec<PersistentVolume>,
    pub(crate) runtime_classes: Vec<RuntimeClass>,
    /// Claims whose volumes belong to storage drivers.
    pub(crate) claims: Vec<PersistentVolumeClaim>,
    pub(crate) drivers: Vec<CsiDriver>,
    pub(crate) attachments: Vec<VolumeAttachment>,
    /// Claims to devices.
    pub(crate) device_claims: Vec<ResourceClaim>,
    pub(crate) trust_bundles: Vec<ClusterTrustBundle>,
    pub(crate) removals: Vec<Removal>,
}

/// An object that is no longer assigned to the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Removal {
    pub(crate) kind: v1::AssignedKind,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
}

/// Health of the node, for its heartbeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Health {
    pub(crate) ready: bool,
    pub(crate) message: String,
}

/// Latest state of the node, for its session.
#[derive(Clone, Debug)]
pub(crate) struct NodeReports {
    /// The node's object as the agent describes it.
    pub(crate) node: watch::Receiver<Node>,
    /// The node's storage drivers. `None` before all of them were asked.
    pub(crate) drivers: watch::Receiver<Option<CsiNode>>,
    pub(crate) health: watch::Receiver<Health>,
    /// `None` before the first measurement.
    pub(crate) usage: watch::Receiver<Option<v1::UsageReport>>,
    /// `None` until the agent knows its pods.
    pub(crate) stateful_pods: watch::Receiver<Option<v1::StatefulPods>>,
}

/// Starts the tasks. They end when the set is dropped.
pub(crate) fn start(
    cluster: &Cluster,
    reports: NodeReports,
    (reporter, recorder, network): (&Reporter, &EventRecorder, &SharedNetwork),
    events: &mpsc::Sender<SessionEvent>,
) -> JoinSet<()> {
    let name = reports.node.borrow().metadata.as_ref().map(|meta| meta.name.clone());
    let (mut tasks, is_registered) = start_essentials(cluster, reports, reporter, events);
    let events = recorder
        .clone()
        .run(cluster.clone(), is_registered.clone(), name.unwrap_or_default());
    tasks.spawn(trireme_task::boxed(events));
    tasks.spawn(trireme_task::boxed(network::run(
        cluster.clone(),
        is_registered,
        network.clone(),
    )));
    tasks.spawn(trireme_task::boxed(trireme_node_client::identity::renew_forever(
        cluster.clone(),
    )));
    if let Some(Ok(secret)) = cluster.store().map(IdentityStore::installation) {
        tasks.spawn(trireme_task::boxed(async move {
            let Err(error) = trireme_client::local_agent::listen(&secret).await;
            tracing::warn!(%error, "cannot listen for a server on this host; the node may lack the control-plane label");
        }));
    }
    tasks
}

/// Starts only the tasks for the session, the assignments and the reports about pods. Also returns whether the cluster has
/// accepted the node.
pub(crate) fn start_essentials(
    cluster: &Cluster,
    reports: NodeReports,
    reporter: &Reporter,
    events: &mpsc::Sender<SessionEvent>,
) -> (JoinSet<()>, watch::Receiver<bool>) {
    let mut tasks = JoinSet::new();
    let (registered, is_registered) = watch::channel(false);
    tasks.spawn(trireme_task::boxed(heartbeat::run(
        cluster.clone(),
        (reports, registered),
        events.clone(),
    )));
    tasks.spawn(trireme_task::boxed(assignments::run(
        cluster.clone(),
        is_registered.clone(),
        events.clone(),
    )));
    tasks.spawn(trireme_task::boxed(
        reporter.clone().run(cluster.clone(), events.clone()),
    ));
    (tasks, is_registered)
}

/// Limits a heartbeat period from a server to a valid range.
fn bounded_period(milliseconds: u32) -> std::time::Duration {
    std::time::Duration::from_millis(milliseconds.into())
        .clamp(limits::HEARTBEAT_PERIOD_MIN, limits::HEARTBEAT_PERIOD_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heartbeat_period_is_bounded() {
        assert_eq!(bounded_period(0), limits::HEARTBEAT_PERIOD_MIN);
        assert_eq!(bounded_period(5_000).as_secs(), 5);
        assert_eq!(bounded_period(u32::MAX), limits::HEARTBEAT_PERIOD_MAX);
    }
}
