//! Decides which objects a node may read over the API: its pods, and what these use (I6).
//!
//! This corresponds to the node authorizer of Kubernetes. The agent itself gets its objects through its session; this is for
//! programs that use the node's certificate.

use std::sync::{Arc, Weak};

use trireme_admission::node_registration::{belongs_to, is_registered_by};
use trireme_auth::{NodeName, NodeObjects};
use trireme_kinds::{
    facts::{configuration::ConfigurationKind, device_claims, pods, storage},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_policy::rbac::Access;
use trireme_proto::{
    api::{
        certificates::v1beta1::ClusterTrustBundle,
        core::v1::{Node, PersistentVolume, Pod},
    },
    trust_bundles::selects,
};
use trireme_registry::world_cache::WorldCache;
use trireme_world::World;

use super::assignments::trust_sources;

/// Objects of every node in a world.
#[derive(Debug)]
pub struct WorldNodeObjects(Weak<WorldCache>);

impl WorldNodeObjects {
    /// Lets nodes read their objects in this world.
    pub fn open(world: &Arc<WorldCache>) {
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
        let world = self.0.upgrade();
        world.map_or(NodeName::Free, |world| {
            world.read(|world| name_in(world, node, installation))
        })
    }
}

/// Returns how a node's name relates to an installation of the agent.
pub fn name_in(world: &World, node: &str, installation: Option<&str>) -> NodeName {
    match world.get::<Node>(&ObjectKey::new("", node)) {
        Some(node) if is_registered_by(node, installation) => NodeName::Own,
        Some(node) if !belongs_to(node, installation) => NodeName::Taken,
        Some(_) | None => NodeName::Free,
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
    // Tenants can ask this in access reviews, so no answer may need the node's whole set of assignments.
    let uses = |kind| world.nodes_using(kind, key.clone()).any(|user| user == node);
    let mounts = |volume: &PersistentVolume| {
        let has_it = |pod: &Pod| {
            is_on_node(pod)
                && world
                    .volumes_of_pod(pod)
                    .any(|used| metadata_of(used).name == metadata_of(volume).name)
        };
        storage::claim_key_of(volume).is_some_and(|claim| world.pods_using_claim(&claim).any(has_it))
    };
    let mut on_node = world.pods_on_node(node);
    match what {
        ("", "pods", "") => world.get::<Pod>(&key).is_some_and(is_on_node),
        ("", "secrets", "") => {
            let needs_it = |volume: &&PersistentVolume| {
                storage::csi_source(volume)
                    .is_some_and(|source| storage::secrets_on_node(source).any(|secret| secret == key))
            };
            uses(ConfigurationKind::Secret) || world.list::<PersistentVolume>("").filter(needs_it).any(mounts)
        }
        ("", "configmaps", "") => uses(ConfigurationKind::ConfigMap),
        ("", "persistentvolumes", "") => world.get::<PersistentVolume>(&key).is_some_and(mounts),
        ("", "persistentvolumeclaims", "") => world.pods_using_claim(&key).any(is_on_node),
        ("certificates.k8s.io", "clustertrustbundles", "") => {
            let bundle = world.get::<ClusterTrustBundle>(&key);
            bundle.is_some_and(|bundle| on_node.flat_map(trust_sources).any(|source| selects(source, bundle)))
        }
        ("node.k8s.io", "runtimeclasses", "") => {
            on_node.any(|pod| pods::spec(pod).runtime_class_name.as_ref() == Some(&key.name))
        }
        ("resource.k8s.io", "resourceclaims", "") => {
            let in_namespace = on_node.filter(|pod| metadata_of(*pod).namespace == key.namespace);
            in_namespace
                .flat_map(device_claims::claims_of)
                .any(|used| used.claim == Some(key.name.as_str()))
        }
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
    use trireme_kinds::{kind::Kind, object::Object};
    use trireme_proto::{
        api::core::v1::{ConfigMap, PersistentVolumeClaim, Secret},
        json::decode_value,
    };
    use trireme_world::Mutation;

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
            let mut claim = json!({"metadata": meta["metadata"], "spec": {"volumeName": name}});
            claim["metadata"]["annotations"] = json!({storage::BIND_COMPLETED: "yes"});
            objects.push(object::<PersistentVolumeClaim>(&claim));
            let csi = json!({"driver": "disk", "nodePublishSecretRef": {"namespace": "driver", "name": name}});
            let spec = json!({"claimRef": meta["metadata"], "csi": csi});
            objects.push(object::<PersistentVolume>(
                &json!({"metadata": {"name": name}, "spec": spec}),
            ));
            objects.push(object::<ClusterTrustBundle>(&json!({"metadata": {"name": name}})));
            objects.push(object::<Pod>(&json!({
                "metadata": {"name": name, "namespace": "shop", "uid": name},
                "spec": {"nodeName": node, "serviceAccountName": name, "containers": [], "volumes": [
                    {"name": "a", "secret": {"secretName": name}},
                    {"name": "b", "configMap": {"name": name}},
                    {"name": "c", "persistentVolumeClaim": {"claimName": name}},
                    {"name": "d", "projected": {"sources": [{"clusterTrustBundle": {"name": name}}]}},
                ], "runtimeClassName": name, "resourceClaims": [{"name": "gpu", "resourceClaimName": name}]},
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

    #[test]
    fn a_node_reads_the_volumes_classes_and_devices_of_its_own_pods() {
        let world = world();
        for (group, resource, namespace) in [
            ("", "persistentvolumes", ""),
            ("", "secrets", "driver"),
            ("certificates.k8s.io", "clustertrustbundles", ""),
            ("node.k8s.io", "runtimeclasses", ""),
            ("resource.k8s.io", "resourceclaims", "shop"),
        ] {
            let access = |name| Access {
                verb: "get",
                group,
                resource,
                namespace,
                name,
                subresource: "",
            };
            assert_eq!(
                ["web", "api"].map(|name| may(&world, "n1", access(name))),
                [true, false],
                "{resource}"
            );
        }
    }
}
