//! Binds a pod to a node, at most once (invariant I4). The pod gets the labels of the node's place.

use trireme_admission::{add_missing_labels, topology_labels};
use trireme_apimachinery::field_error::FieldErrors;
use trireme_auth::{Permit, Subresource, Verb};
use trireme_base::status::ApiError;
use trireme_kinds::{
    object::{Object, ObjectKey},
    validation::metadata,
};
use trireme_kv::Consistency;
use trireme_proto::api::{
    core::v1::{Binding, Pod, PodCondition},
    meta::v1::{ObjectMeta, Time},
};

use super::{Changed, DeleteOptions, Registry, Stored, change::Attempts, delete::check_preconditions};
use crate::admission::{admit::AdmittedChange, ops_of};

const SCHEDULED: &str = "PodScheduled";

/// A place for a pod.
struct Placement<'a> {
    /// Name of the node.
    node: &'a str,
    /// Uid and version that the pod must have, if they are not empty; and labels and annotations that the pod gets.
    meta: ObjectMeta,
}

impl Registry {
    /// Binds a pod to a node. A non-empty `uid` must be the pod's.
    ///
    /// # Errors
    /// `NotFound`; `Conflict` if the pod has another uid, is bound already, or is being deleted.
    pub async fn bind(&self, permit: &Permit, key: &ObjectKey, uid: &str, node: &str) -> Result<Changed, ApiError> {
        let meta = ObjectMeta {
            uid: uid.to_owned(),
            ..ObjectMeta::default()
        };
        self.bind_or_try(permit, key, Placement { node, meta }, false).await
    }

    /// Binds a pod as requested by a `Binding`. The pod gets the labels and annotations of the binding.
    ///
    /// # Errors
    /// As [`bind`](Self::bind), `BadRequest` if the target is not a node, and `Invalid` for wrong labels.
    pub async fn create_binding(
        &self,
        permit: &Permit,
        key: &ObjectKey,
        binding: &Binding,
        dry_run: bool,
    ) -> Result<Changed, ApiError> {
        let target = binding.target.as_ref();
        let node = target.map(|target| target.name.as_str()).unwrap_or_default();
        let kind = target.map(|target| target.kind.as_str()).unwrap_or_default();
        if node.is_empty() || !matches!(kind, "" | "Node") {
            return Err(ApiError::bad_request(
                "a binding's target must be a Node, with its name",
            ));
        }
        let meta = binding.metadata.clone().unwrap_or_default();
        self.bind_or_try(permit, key, Placement { node, meta }, dry_run).await
    }

    async fn bind_or_try(
        &self,
        permit: &Permit,
        key: &ObjectKey,
        mut placement: Placement<'_>,
        dry_run: bool,
    ) -> Result<Changed, ApiError> {
        let pods = ops_of("", "pods");
        permit.require(&[Verb::Create], pods.info(), Subresource::Binding, key)?;
        if let Some(node) = self.read_node(placement.node, Consistency::Serializable).await? {
            add_missing_labels(&mut placement.meta.labels, topology_labels(&node));
        }
        let now = self.environment.now();
        self.change(permit, pods, key, Attempts::of_write(dry_run), |current| {
            bound(current, &placement, &now)
        })
        .await
    }

    /// Adds the labels of the node's place to a new pod that is bound already.
    pub(super) async fn label_bound(&self, object: &mut dyn Object) -> Result<(), ApiError> {
        let Some(pod) = object.downcast_mut::<Pod>() else {
            return Ok(());
        };
        let node = pod.spec.as_ref().map_or("", |spec| &spec.node_name);
        if node.is_empty() {
            return Ok(());
        }
        if let Some(node) = self.read_node(node, Consistency::Serializable).await? {
            add_missing_labels(&mut pod.metadata.get_or_insert_default().labels, topology_labels(&node));
        }
        Ok(())
    }
}

fn bound(current: &Stored, placement: &Placement<'_>, now: &Time) -> Result<AdmittedChange, ApiError> {
    let Placement { node, meta: given } = placement;
    let (info, name) = (current.kind(), current.key().name.as_str());
    let mut object = current.decode()?;
    let pod = object
        .downcast_mut::<Pod>()
        .ok_or_else(|| ApiError::internal("a pod is not a pod"))?;
    let meta = pod.metadata.get_or_insert_default();
    let preconditions = DeleteOptions {
        uid: given.uid.clone(),
        resource_version: given.resource_version.clone(),
        ..DeleteOptions::default()
    };
    check_preconditions(current, meta, &preconditions)?;
    if meta.deletion_timestamp.is_some() {
        return Err(ApiError::conflict(
            info,
            name,
            format!("pod {name} is being deleted, cannot be assigned to a host"),
        ));
    }
    let given_labels = given.labels.iter().map(|(key, value)| (key.clone(), value.clone()));
    let given_annotations = given
        .annotations
        .iter()
        .map(|(key, value)| (key.clone(), value.clone()));
    meta.labels.extend(given_labels);
    meta.annotations.extend(given_annotations);
    let mut errors = FieldErrors::default();
    metadata::validate(info, meta, &mut errors);
    if !errors.is_empty() {
        return Err(ApiError::invalid(info, name, &errors.into_errors()));
    }
    let spec = pod.spec.get_or_insert_default();
    if !spec.node_name.is_empty() {
        let why = format!("pod {name} is already assigned to node \"{}\"", spec.node_name);
        return Err(ApiError::conflict(info, name, why));
    }
    if !spec.scheduling_gates.is_empty() {
        let why = format!("pod {name} has non-empty .spec.schedulingGates");
        return Err(ApiError::conflict(info, name, why));
    }
    (*node).clone_into(&mut spec.node_name);
    let status = pod.status.get_or_insert_default();
    status.nominated_node_name.clear();
    let conditions = &mut status.conditions;
    conditions.retain(|condition| condition.r#type != SCHEDULED);
    conditions.push(PodCondition {
        r#type: SCHEDULED.to_owned(),
        status: "True".to_owned(),
        last_transition_time: Some(*now),
        ..PodCondition::default()
    });
    Ok(AdmittedChange::internal(object))
}
