//! Decides which objects a node may read over the API: its pods, and what these use (I6).
//!
//! This corresponds to the node authorizer of Kubernetes. The agent itself gets its objects through its session; this is for
//! programs that use the node's certificate.

use std::sync::{Arc, Weak};

use trireme_logic::{
    kind::metadata_of,
    node_registration::{belongs_to, is_registered_by},
    object::ObjectKey,
    rbac::Access,
    world::World,
};
use trireme_proto::{
    api::core::v1::{Node, Pod},
    v1::AssignedKind,
};

use super::assignments::AssignmentSet;
use crate::{
    auth::{NodeName, NodeObjects},
    registry::world_cache::WorldCache,
};

/// Objects of every node in a world.
#[derive(Debug)]
pub(crate) struct WorldNodeObjects(Weak<WorldCache>);

impl WorldNodeObjects {
    /// Lets nodes read their objects in this world.
    pub(crate) fn open(world: &Arc<WorldCache>) {
        let objects = Self(Arc::downgrade(world));
        world.authorizer().open_to_nodes(Arc::new(objects));
    }
}

impl NodeObjects for WorldNodeObjects {
    fn may(&self, node: &str, access: Access<'_>) -> bool {
        let world = self.0.upgrade();
        world.is_some_and(|world| world.read(|world| may(world, node, access)))
    }

    fn name_of(&self, node: &str, installation: Option<&str>) -> NodeName {
        let name_in = |world: &World| match world.get::<Node>(&ObjectKey::new("", node)) {
            Some(node) if is_registered_by(node, installation) => NodeName::Own,
            Some(node) if !belongs_to(node, installation) => NodeName::Taken,
            Some(_) | None => NodeName::Free,
        };
        self.0.upgrade().map_or(NodeName::Free, |world| world.read(name_in))
    }
}

fn may(world: &World, node: &str, access: Access<'_>) -> bool {
    if access.name.is_empty() {
        return false;
    }
    let key = ObjectKey::new(access.namespace, access.name);
    let is_on_node = |pod: &Pod| pod.spec.as_ref().is_some_and(|spec| spec.node_name == node);
    let what = (access.group, access.resource, access.subresource);
    if what == ("", "serviceaccounts", "token") {
        let has_account = |pod: &Pod| {
            let spec = pod.spec.as_ref();
            metadata_of(pod).namespace == key.namespace
                && spec.is_some_and(|spec| spec.service_account_name == key.name)
        };
        return access.verb == "create" && world.pods_on_node(node).any(has_account);
    }
    if !matches!(access.verb, "get" | "list" | "watch") {
        return false;
    }
    let is_assigned = |kind| AssignmentSet::of(world, node).contains(kind, &key);
    match what {
        ("", "pods", "") => world.get::<Pod>(&key).is_some_and(is_on_node),
        ("", "secrets", "") => is_assigned(AssignedKind::Secret),
        ("", "configmaps", "") => is_assigned(AssignedKind::ConfigMap),
        ("", "persistentvolumes", "") => is_assigned(AssignedKind::PersistentVolume),
        ("", "persistentvolumeclaims", "") => world.pods_using_claim(&key).any(is_on_node),
        ("certificates.k8s.io", "clustertrustbundles", "") => is_assigned(AssignedKind::ClusterTrustBundle),
        ("node.k8s.io", "runtimeclasses", "") => is_assigned(AssignedKind::RuntimeClass),
        ("resource.k8s.io", "resourceclaims", "") => is_assigned(AssignedKind::ResourceClaim),
        ("storage.k8s.io", "volumeattachments", "") => {
            let mut attachments = world.attachments_on_node(node);
            attachments.any(|attachment| metadata_of(attachment).name == key.name)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trireme_logic::{kind::Kind, object::Object, world::Mutation};
    use trireme_proto::{
        api::core::v1::{ConfigMap, PersistentVolumeClaim, Secret},
        json::decode_value,
    };

    use super::*;

    fn object<K: Kind>(json: &Value) -> Arc<dyn Object> {
        Arc::new(decode_value::<K>(json).expect("an object").value)
    }

    /// A world with the pod `web` on the node `n1` and the pod `api` on `n2`, each with objects of its own name.
    fn world() -> World {
        let mut world = World::new();
        let mut objects = Vec::new();
        for (node, name) in [("n1", "web"), ("n2", "api")] {
            let meta = json!({"metadata": {"name": name, "namespace": "shop", "uid": name}});
            objects.push(object::<Secret>(&meta));
            objects.push(object::<ConfigMap>(&meta));
            objects.push(object::<PersistentVolumeClaim>(&meta));
            objects.push(object::<Pod>(&json!({
                "metadata": {"name": name, "namespace": "shop", "uid": name},
                "spec": {"nodeName": node, "serviceAccountName": name, "containers": [], "volumes": [
                    {"name": "a", "secret": {"secretName": name}},
                    {"name": "b", "configMap": {"name": name}},
                    {"name": "c", "persistentVolumeClaim": {"claimName": name}},
                ]},
            })));
        }
        for (revision, object) in (1..).zip(objects) {
            world.apply(Mutation::Put(object), revision);
        }
        world
    }

    #[test]
    fn a_node_reads_what_its_pods_use_and_nothing_else() {
        let world = world();
        for (verb, resource, expected) in [
            ("get", "pods", true),
            ("get", "secrets", true),
            ("watch", "secrets", true),
            ("get", "configmaps", true),
            ("get", "persistentvolumeclaims", true),
            ("create", "serviceaccounts/token", true),
            ("get", "serviceaccounts", false),
            ("update", "secrets", false),
            ("delete", "pods", false),
            ("get", "pods/log", false),
            ("create", "pods/exec", false),
            ("get", "replicationcontrollers", false),
        ] {
            let (plural, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            let access = |name| Access {
                verb,
                resource: plural,
                subresource,
                namespace: "shop",
                name,
                ..Access::default()
            };
            assert_eq!(may(&world, "n1", access("web")), expected, "{verb} {resource}");
            for other in ["api", "missing", ""] {
                assert!(!may(&world, "n1", access(other)), "{verb} {resource} {other:?}");
            }
        }
    }
}
