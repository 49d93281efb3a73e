//! Writes of node agents through the functions for nodes: their own `Node` object, the status of their pods, and the release
//! of volumes that they have removed (invariants I4, I6).

use trireme_admission::node_registration::{
    belongs_to, csi_node, describe_drivers, may_join, refresh, registered, runs_elsewhere,
};
use trireme_apimachinery::field_error::FieldErrors;
use trireme_auth::{Identity, Permit, Subresource};
use trireme_base::{
    limits::{STATUS_MESSAGE_CUT_BYTES, scaled},
    status::{ApiError, Reason},
};
use trireme_kinds::{
    facts::{
        pods::{DISRUPTION_TARGET, RESIZE_IN_PROGRESS, RESIZE_PENDING},
        storage::{LOCAL_VOLUME_DIRECTORY, finish_expansion, node_to_remove_from},
    },
    kind::{Kind, metadata_of},
    object::{Object, ObjectKey},
};
use trireme_kv::{Consistency, KeyRange, RangeRequest};
use trireme_proto::{
    api::{
        core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, PodCondition, PodStatus},
        meta::v1::{Quantity, Time},
        storage::v1::CsiNode,
    },
    v1::ExpandedClaim,
};

use super::{
    Registry, Stored, change::Attempts, growth::require_size_of_node_object, pod_ranges::require_narrow_pod_ranges,
};
use crate::admission::{
    Decoded,
    admit::{AdmittedChange, is_finished},
    ops_of,
    owners::{own_by_registry, own_changed},
};

/// Result of a status report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReportOutcome {
    /// Stored, or unchanged.
    Stored,
    /// The pod does not exist.
    Gone,
    /// The pod is not bound to this node.
    NotYours,
    /// The report is older than the stored status.
    Stale,
}

impl Registry {
    /// Stores a pod's status as its node reports it. With `terminated`, nothing of the pod runs any more, and a pod
    /// that is being deleted is removed.
    ///
    /// # Errors
    /// Those of the store. An invalid report is not an error but an outcome.
    pub async fn update_pod_status(
        &self,
        permit: &Permit,
        key: &ObjectKey,
        uid: &str,
        status: &PodStatus,
        terminated: bool,
    ) -> Result<ReportOutcome, ApiError> {
        let stored = match self.store_pod_status(permit, key, uid, status, terminated).await {
            // The agent does not repeat a refused report.
            Err(error) if error.reason() == Reason::RequestEntityTooLarge => {
                let short = with_short_messages(status);
                self.store_pod_status(permit, key, uid, &short, terminated).await
            }
            other => other,
        };
        match stored {
            // The deletion of the pod waits for this report.
            Err(error) if terminated && error.reason() == Reason::RequestEntityTooLarge => {
                let short = PodStatus {
                    phase: status.phase.clone(),
                    ..PodStatus::default()
                };
                self.store_pod_status(permit, key, uid, &short, terminated).await
            }
            other => other,
        }
    }

    async fn store_pod_status(
        &self,
        permit: &Permit,
        key: &ObjectKey,
        uid: &str,
        status: &PodStatus,
        terminated: bool,
    ) -> Result<ReportOutcome, ApiError> {
        let node = permit.require_node()?.to_owned();
        let now = self.environment.now();
        let mut refusal = None;
        let changed = self
            .change(permit, ops_of("", "pods"), key, Attempts::of_write(false), |current| {
                refusal = None;
                reported(current, &node, uid, (status, terminated), now).or_else(|outcome| match outcome {
                    NotReported::Refused(outcome) => {
                        refusal = Some(outcome);
                        Ok(AdmittedChange::unchanged())
                    }
                    NotReported::Failed(error) => Err(error),
                })
            })
            .await;
        match changed {
            Ok(_) => Ok(refusal.unwrap_or(ReportOutcome::Stored)),
            Err(error) if error.reason() == Reason::NotFound => Ok(ReportOutcome::Gone),
            Err(error) => Err(error),
        }
    }

    /// Removes the finalizer of a deleted volume whose directory its node has removed. Other volumes stay unchanged.
    pub async fn release_volume(&self, permit: &Permit, name: &str, uid: &str) -> Result<(), ApiError> {
        let node = permit.require_node()?.to_owned();
        let (volumes, key) = (ops_of("", "persistentvolumes"), ObjectKey::new("", name));
        let now = self.environment.now();
        let released = self
            .change(permit, volumes, &key, Attempts::of_write(false), |current| {
                let mut object = current.decode()?;
                let volume = object.downcast_ref::<PersistentVolume>();
                let is_awaited = volume.is_some_and(|volume| {
                    metadata_of(volume).uid == uid && node_to_remove_from(volume) == Some(node.as_str())
                });
                if !is_awaited {
                    return Ok(AdmittedChange::unchanged());
                }
                let finalizers = &mut object.metadata_mut().finalizers;
                finalizers.retain(|finalizer| finalizer != LOCAL_VOLUME_DIRECTORY);
                own_by_registry(&**current.object()?, &mut *object, now);
                Ok(if is_finished(&*object) {
                    AdmittedChange::removal(object)
                } else {
                    AdmittedChange::internal(object)
                })
            })
            .await;
        match released {
            Err(error) if error.reason() != Reason::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Stores the size that a node has given to the file system of a claim. A claim that was replaced stays unchanged.
    pub async fn finish_expansion(&self, permit: &Permit, expanded: &ExpandedClaim) -> Result<(), ApiError> {
        permit.require_node()?;
        let claims = ops_of("", "persistentvolumeclaims");
        let key = ObjectKey::new(expanded.namespace.as_str(), expanded.name.as_str());
        let size = Quantity {
            string: expanded.capacity.clone(),
        };
        if size.amount().is_err() {
            let message = format!("the size {:?} of claim {key} is not a quantity", expanded.capacity);
            return Err(ApiError::bad_request(message));
        }
        let now = self.environment.now();
        let changed = self
            .change(permit, claims, &key, Attempts::of_write(false), |current| {
                let mut object = current.decode()?;
                let claim = object.downcast_mut::<PersistentVolumeClaim>();
                let Some(claim) = claim.filter(|claim| metadata_of(&**claim).uid == expanded.uid) else {
                    return Ok(AdmittedChange::unchanged());
                };
                finish_expansion(claim, size.clone());
                own_changed(None, &**current.object()?, &mut *object, Subresource::Status, now);
                Ok(AdmittedChange::internal(object))
            })
            .await;
        match changed {
            Err(error) if error.reason() != Reason::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Stores the CSI drivers that a node reports, in its `Node` and its `CSINode`.
    ///
    /// # Errors
    /// `Invalid` if a driver describes itself wrongly; those of the store.
    pub async fn upsert_drivers(&self, permit: &Permit, reported: &CsiNode) -> Result<(), ApiError> {
        let name = permit.require_node()?.to_owned();
        let (nodes, key) = (ops_of("", "nodes"), ObjectKey::new("", name.as_str()));
        let now = self.environment.now();
        let changed = self
            .change(permit, nodes, &key, Attempts::of_write(false), |current| {
                let mut object = current.decode()?;
                let stored = object
                    .downcast_mut::<Node>()
                    .ok_or_else(|| ApiError::internal("a node is not a node"))?;
                describe_drivers(stored, reported);
                own_by_registry(&**current.object()?, &mut *object, now);
                Ok(AdmittedChange::internal(object))
            })
            .await?;
        let node = changed.stored.object()?;
        let node = node.downcast_ref::<Node>().cloned().unwrap_or_default();
        let wanted = csi_node(&node, reported);
        let mut errors = FieldErrors::default();
        Kind::validate(&wanted, &mut errors);
        if !errors.is_empty() {
            return Err(ApiError::invalid(&CsiNode::INFO, &name, &errors.into_errors()));
        }
        let replaced = self.replace_csi_node(permit, &key, &wanted, now).await;
        match replaced {
            Err(error) if error.reason() == Reason::NotFound => {
                require_size_of_node_object(&wanted)?;
                // The name is that of the caller.
                let permit = Permit::system("node-registration", None);
                let created = self.create(&permit, Decoded::internal(Box::new(wanted)), false).await;
                created.map(drop)
            }
            other => other,
        }
    }

    async fn replace_csi_node(
        &self,
        permit: &Permit,
        key: &ObjectKey,
        wanted: &CsiNode,
        now: Time,
    ) -> Result<(), ApiError> {
        let kind = ops_of("storage.k8s.io", "csinodes");
        let replaced = self
            .change(permit, kind, key, Attempts::of_write(false), |current| {
                let mut object = current.decode()?;
                let stored = object
                    .downcast_mut::<CsiNode>()
                    .ok_or_else(|| ApiError::internal("a CSINode is not a CSINode"))?;
                stored.spec.clone_from(&wanted.spec);
                let owners = &metadata_of(wanted).owner_references;
                stored
                    .metadata
                    .get_or_insert_default()
                    .owner_references
                    .clone_from(owners);
                own_by_registry(&**current.object()?, &mut *object, now);
                Ok(AdmittedChange::internal(object))
            })
            .await;
        replaced.map(drop)
    }

    /// Creates or updates a `Node` object from its agent's report. [`trireme_admission::node_registration`] decides which
    /// fields count.
    ///
    /// # Errors
    /// `Forbidden` if the object or the name belongs to another agent; `Invalid`.
    pub async fn upsert_node(&self, permit: &Permit, node: &Node) -> Result<Stored, ApiError> {
        let name = permit.require_node()?.to_owned();
        let reported_name = node.metadata.as_ref().map_or("", |meta| &meta.name);
        if reported_name != name {
            return Err(ApiError::forbidden(format!(
                "node \"{name}\" may not write the node \"{reported_name}\""
            )));
        }
        let is_enrolled = self.check_enrolment(permit.identity()).await?;
        let stored = self.store_node(permit, &name, node).await?;
        if is_enrolled {
            self.finish_enrolment(permit.identity()).await?;
        }
        Ok(stored)
    }

    async fn store_node(&self, permit: &Permit, name: &str, node: &Node) -> Result<Stored, ApiError> {
        // Another session of the node can create the object before a create, or a user can delete it before an update.
        for _ in 0..2 {
            match self.refresh_node(permit, name, node).await {
                Err(error) if error.reason() == Reason::NotFound => {}
                other => return other,
            }
            match self.create_node(permit, name, node).await {
                Err(error) if error.reason() == Reason::AlreadyExists => {}
                other => return other,
            }
        }
        self.refresh_node(permit, name, node).await
    }

    async fn create_node(&self, permit: &Permit, name: &str, reported: &Node) -> Result<Stored, ApiError> {
        let mut errors = FieldErrors::default();
        let node = registered(name, reported, permit.identity().installation(), &mut errors);
        if !errors.is_empty() {
            return Err(ApiError::invalid(&Node::INFO, name, &errors.into_errors()));
        }
        require_size_of_node_object(&node)?;
        require_narrow_pod_ranges(&node)?;
        if let Some(most) = scaled::nodes_max() {
            self.require_room_for_node(most).await?;
        }
        // The name was checked above.
        let permit = Permit::system("node-registration", None);
        self.create(&permit, Decoded::internal(Box::new(node)), false).await
    }

    pub(super) async fn count_nodes(&self) -> Result<u64, ApiError> {
        let request = RangeRequest {
            count_only: true,
            ..RangeRequest::latest(KeyRange::prefix(trireme_kinds::namespace_prefix(
                ops_of("", "nodes").info(),
                "",
            )))
        };
        let applied = Consistency::AtLeast(self.kv.applied_revision());
        Ok(self.bounded_range(request, applied).await?.count.unwrap_or(0))
    }

    /// Refuses a new node if `most` nodes exist. Nodes that register at the same time can exceed the limit.
    pub(super) async fn require_room_for_node(&self, most: usize) -> Result<(), ApiError> {
        let count = self.count_nodes().await?;
        if count < most as u64 {
            return Ok(());
        }
        Err(ApiError::forbidden(format!(
            "the cluster has {count} nodes, and this server has memory for {most}; delete unused nodes, or give each server \
             {} MiB of memory for each node",
            scaled::NODE_MEMORY_MIB
        )))
    }

    async fn refresh_node(&self, permit: &Permit, name: &str, node: &Node) -> Result<Stored, ApiError> {
        let (nodes, key) = (ops_of("", "nodes"), ObjectKey::new("", name));
        let now = self.environment.now();
        let installation = permit.identity().installation();
        let changed = self
            .change(permit, nodes, &key, Attempts::of_write(false), |current| {
                let mut object = current.decode()?;
                let stored = object
                    .downcast_mut::<Node>()
                    .ok_or_else(|| ApiError::internal("a node is not a node"))?;
                if !belongs_to(stored, installation) {
                    return Err(name_taken(name));
                }
                if runs_elsewhere(stored, node) {
                    return Err(runs_twice(name));
                }
                refresh(stored, node, installation);
                Kind::set_defaults(stored);
                let mut errors = FieldErrors::default();
                Kind::validate_status_update(&*stored, &Node::default(), &mut errors);
                if !errors.is_empty() {
                    return Err(ApiError::invalid(&Node::INFO, name, &errors.into_errors()));
                }
                own_by_registry(&**current.object()?, &mut *object, now);
                Ok(AdmittedChange::internal(object))
            })
            .await?;
        Ok(changed.stored)
    }
}

impl Registry {
    /// Refuses a node name that belongs to another agent installation.
    ///
    /// # Errors
    /// `Forbidden`, with the remedy.
    pub async fn require_free_node_name(&self, name: &str, installation: Option<&str>) -> Result<(), ApiError> {
        match self.read_node(name, Consistency::Linearizable).await? {
            Some(node) if !may_join(&node, installation) => Err(name_taken(name)),
            Some(_) | None => Ok(()),
        }
    }

    /// Refuses an agent whose node was deleted, or belongs to another installation by now.
    ///
    /// # Errors
    /// `Forbidden`.
    pub async fn require_registered_node(&self, agent: &Identity) -> Result<(), ApiError> {
        match self.read_node(agent.name(), Consistency::Linearizable).await? {
            Some(node) if belongs_to(&node, agent.installation()) => self.check_enrolment(agent).await.map(drop),
            Some(_) => Err(name_taken(agent.name())),
            None => Err(ApiError::forbidden(format!(
                "node \"{}\" is not registered in this cluster any more",
                agent.name()
            ))),
        }
    }

    pub(super) async fn read_node(&self, name: &str, consistency: Consistency) -> Result<Option<Node>, ApiError> {
        let key = ObjectKey::new("", name);
        let Some(stored) = self.read_one(ops_of("", "nodes"), &key, consistency).await? else {
            return Ok(None);
        };
        Ok(stored.object()?.downcast_ref::<Node>().cloned())
    }
}

/// Returns the error for a node name that belongs to another agent installation.
pub fn name_taken(name: &str) -> ApiError {
    ApiError::forbidden(format!(
        "the node name \"{name}\" belongs to another installation of the agent; choose another --name, or, if that machine \
         is gone or was installed anew, delete its node with `trireme delete node {name}` and start this agent again; keep \
         the node of a stolen machine, because its certificate could register it again"
    ))
}

fn runs_twice(name: &str) -> ApiError {
    ApiError::forbidden(format!(
        "node \"{name}\" is alive with another copy of this data directory; on the copy, start the agent with an empty \
         --data-dir and another --name; to move the node, switch the other machine off, because containers outlive a stopped agent; this \
         agent is accepted once the node counts as unreachable"
    ))
}

/// Reason for an unused report.
enum NotReported {
    Refused(ReportOutcome),
    Failed(ApiError),
}

impl From<ApiError> for NotReported {
    fn from(error: ApiError) -> Self {
        Self::Failed(error)
    }
}

fn reported(
    current: &Stored,
    node: &str,
    uid: &str,
    (status, terminated): (&PodStatus, bool),
    now: Time,
) -> Result<AdmittedChange, NotReported> {
    let mut object = current.decode()?;
    let pod = object
        .downcast_mut::<Pod>()
        .ok_or_else(|| ApiError::internal("a pod is not a pod"))?;
    if pod.metadata.as_ref().is_none_or(|meta| meta.uid != uid) {
        return Err(NotReported::Refused(ReportOutcome::Gone));
    }
    if pod.spec.as_ref().is_none_or(|spec| spec.node_name != node) {
        return Err(NotReported::Refused(ReportOutcome::NotYours));
    }
    let before = pod.status.take().unwrap_or_default();
    if progress_of(&status.phase) < progress_of(&before.phase)
        || (is_final(&before.phase) && status.phase != before.phase)
    {
        return Err(NotReported::Refused(ReportOutcome::Stale));
    }
    pod.status = Some(merge_status(before, status));
    if terminated {
        end_grace(&mut *object);
    }
    own_changed(None, &**current.object()?, &mut *object, Subresource::Status, now);
    Ok(if is_finished(&*object) {
        AdmittedChange::removal(object)
    } else {
        AdmittedChange::internal(object)
    })
}

/// Returns a status whose messages are cut off.
fn with_short_messages(status: &PodStatus) -> PodStatus {
    let cut = |message: &mut String| message.truncate(message.floor_char_boundary(STATUS_MESSAGE_CUT_BYTES));
    let mut status = status.clone();
    cut(&mut status.message);
    for condition in &mut status.conditions {
        cut(&mut condition.message);
    }
    let containers = [
        &mut status.init_container_statuses,
        &mut status.container_statuses,
        &mut status.ephemeral_container_statuses,
    ];
    for container in containers.into_iter().flatten() {
        for state in [&mut container.state, &mut container.last_state].into_iter().flatten() {
            if let Some(waiting) = &mut state.waiting {
                cut(&mut waiting.message);
            }
            if let Some(terminated) = &mut state.terminated {
                cut(&mut terminated.message);
            }
        }
    }
    status
}

/// Ends the grace period of a finished pod.
fn end_grace(object: &mut dyn Object) {
    let meta = object.metadata_mut();
    if meta.deletion_timestamp.is_some() {
        meta.deletion_grace_period_seconds = Some(0);
    }
}

/// Returns the order of a phase, which only increases. An unknown phase has none.
fn progress_of(phase: &str) -> u8 {
    match phase {
        "Running" | "Unknown" => 1,
        "Succeeded" | "Failed" => 2,
        _ => 0,
    }
}

fn is_final(phase: &str) -> bool {
    progress_of(phase) == 2
}

/// Maximum number of a pod's addresses: one for IPv4 and one for IPv6, as in Kubernetes.
const ADDRESS_FAMILIES: usize = 2;

/// Pod conditions that the node sets, as in Kubernetes.
const CONDITIONS_OF_NODE: [&str; 8] = [
    "PodReadyToStartContainers",
    "Initialized",
    "ContainersReady",
    "Ready",
    "PodScheduled",
    "AllContainersRestarting",
    RESIZE_PENDING,
    RESIZE_IN_PROGRESS,
];

/// Returns true for a condition that the node has set. Controllers set `DisruptionTarget`, too, with other reasons.
fn is_of_node(condition: &PodCondition) -> bool {
    CONDITIONS_OF_NODE.contains(&condition.r#type.as_str())
        || (condition.r#type == DISRUPTION_TARGET && condition.reason == "TerminationByKubelet")
}

/// Merges a reported status into the stored one. Fields and conditions of other writers stay, because the node may have
/// seen old versions.
fn merge_status(before: PodStatus, reported: &PodStatus) -> PodStatus {
    let mut status = reported.clone();
    if status.qos_class.is_empty() {
        status.qos_class = before.qos_class;
    }
    if status.nominated_node_name.is_empty() {
        status.nominated_node_name = before.nominated_node_name;
    }
    if status.start_time.is_none() {
        status.start_time = before.start_time;
    }
    // Each address goes into endpoints and into the packet filters of all nodes.
    status.pod_ips.truncate(ADDRESS_FAMILIES);
    status.resource_claim_statuses = before.resource_claim_statuses;
    let mut known: Vec<PodCondition> = std::mem::take(&mut status.conditions);
    known.retain(is_of_node);
    known.sort_by(|one, two| one.r#type.cmp(&two.r#type));
    known.dedup_by(|one, two| one.r#type == two.r#type);
    let mut conditions: Vec<PodCondition> = before
        .conditions
        .into_iter()
        .filter(|old| known.iter().all(|new| new.r#type != old.r#type))
        // These two end when the node no longer reports them.
        .filter(|old| old.r#type != RESIZE_PENDING && old.r#type != RESIZE_IN_PROGRESS)
        .collect();
    conditions.extend(known);
    // Sort them, so that an unchanged status is equal whatever the order of reports.
    conditions.sort_by(|one, two| one.r#type.cmp(&two.r#type));
    status.conditions = conditions;
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_cannot_repeat_addresses_and_conditions() {
        let mut reported = PodStatus::default();
        reported.pod_ips.resize_with(3, Default::default);
        let ready = PodCondition {
            r#type: "Ready".to_owned(),
            ..PodCondition::default()
        };
        reported.conditions.resize(3, ready);
        let merged = merge_status(PodStatus::default(), &reported);
        assert_eq!((merged.pod_ips.len(), merged.conditions.len()), (2, 1));
    }
}
