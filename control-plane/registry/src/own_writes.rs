//! Writes of node agents through the API for everyone: events about their node and its pods, and mirror pods, which show the
//! pods that a node runs by itself (invariants I4, I6).

use trireme_admission::node_registration::belongs_to;
use trireme_auth::Permit;
use trireme_base::status::ApiError;
use trireme_kinds::{
    facts::{owners::controller_reference, pods, static_pods},
    kind::metadata_of,
    object::{Object, ObjectKey},
};
use trireme_kv::Consistency;
use trireme_proto::api::{
    core::v1::{Event, ObjectReference, Pod},
    meta::v1::OwnerReference,
};

use super::{Registry, node::name_taken};
use crate::admission::{Decoded, ops_of};

impl Registry {
    /// Refuses writes of a node, except events in its own name about itself or its pods, and mirror pods. Other callers pass. A pod
    /// can be deleted before the event about its end arrives, so any pod that does not exist counts as one of the node.
    pub(super) async fn require_own_write(&self, permit: &Permit, object: &dyn Object) -> Result<(), ApiError> {
        require_own_record(permit, object)?;
        let Some(node) = node_of(permit) else {
            return Ok(());
        };
        let owned = self.read_node(node, Consistency::Serializable).await?;
        if owned.is_some_and(|owned| !belongs_to(&owned, permit.identity().installation())) {
            return Err(name_taken(node));
        }
        if object.as_any().is::<Pod>() {
            return Ok(());
        }
        let about = object
            .downcast_ref::<Event>()
            .and_then(|event| event.involved_object.as_ref());
        let is_own = match about {
            Some(about) if about.kind == "Node" => about.name == node,
            Some(about) if about.kind == "Pod" => {
                // This server may lag behind the one that sent the assignment.
                !self.is_of_other_node(about, node, Consistency::Serializable).await?
                    || !self.is_of_other_node(about, node, Consistency::Linearizable).await?
            }
            _ => false,
        };
        if is_own {
            Ok(())
        } else {
            Err(ApiError::forbidden(format!(
                "node \"{node}\" may tell only of itself and of the pods that are bound to it"
            )))
        }
    }

    /// Makes the calling node the controller of a mirror pod that it creates. Without a controller, a replica set whose
    /// selector matches would adopt the pod and count it as its own.
    pub(super) async fn owned_by_own_node(&self, permit: &Permit, decoded: Decoded) -> Result<Decoded, ApiError> {
        let Some(name) = node_of(permit).filter(|_| decoded.object().as_any().is::<Pod>()) else {
            return Ok(decoded);
        };
        let node = self.read_node(name, Consistency::Linearizable).await?;
        let node = node.ok_or_else(|| ApiError::forbidden(format!("node \"{name}\" does not exist")))?;
        let owners = decoded.owners();
        let mut object = decoded.into_object();
        object.metadata_mut().owner_references = vec![OwnerReference {
            block_owner_deletion: None,
            ..controller_reference(&node)
        }];
        Ok(Decoded::internal(object).with_owners(owners))
    }

    /// Returns true if the pod exists and is not bound to the node.
    async fn is_of_other_node(
        &self,
        about: &ObjectReference,
        node: &str,
        consistency: Consistency,
    ) -> Result<bool, ApiError> {
        let key = ObjectKey::new(about.namespace.as_str(), about.name.as_str());
        let Some(stored) = self.read_one(ops_of("", "pods"), &key, consistency).await? else {
            return Ok(false);
        };
        let object = stored.object()?;
        let pod = object.downcast_ref::<Pod>();
        // A new pod can have the name of a deleted one.
        let pod = pod.filter(|pod| about.uid.is_empty() || metadata_of(*pod).uid == about.uid);
        Ok(pod.is_some_and(|pod| pods::spec(pod).node_name != node))
    }
}

/// Refuses writes of a node, except events with the node as their source and mirror pods of the node.
pub(super) fn require_own_record(permit: &Permit, object: &dyn Object) -> Result<(), ApiError> {
    let Some(node) = node_of(permit) else {
        return Ok(());
    };
    if let Some(pod) = object.downcast_ref::<Pod>() {
        return require_own_mirror(node, pod);
    }
    let source = object.downcast_ref::<Event>().and_then(|event| event.source.as_ref());
    if source.is_some_and(|source| source.host == node) {
        Ok(())
    } else {
        Err(ApiError::forbidden(format!(
            "node \"{node}\" may write only events, with itself as their source"
        )))
    }
}

/// Refuses pods that a node may not write. It may show those that it runs by itself. They must not refer to other objects, because the node
/// would get these (invariant I6).
fn require_own_mirror(node: &str, pod: &Pod) -> Result<(), ApiError> {
    let spec = pods::spec(pod);
    if !pods::is_mirror(pod) || spec.node_name != node {
        return Err(ApiError::forbidden(format!(
            "node \"{node}\" may write no pods except those that show its own static pods"
        )));
    }
    match static_pods::reference(spec) {
        None => Ok(()),
        Some(reference) => Err(ApiError::forbidden(format!(
            "node \"{node}\" may not write a pod that refers to other objects: {reference}"
        ))),
    }
}

/// Returns the node that makes a request; `None` for other callers and for the functions for nodes.
fn node_of(permit: &Permit) -> Option<&str> {
    permit.request_info()?;
    permit.identity().node_name()
}
