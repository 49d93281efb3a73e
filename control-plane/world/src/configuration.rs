//! Index of the nodes whose pods use a Secret or a ConfigMap.

use std::collections::{BTreeMap, btree_map::Entry};

use trireme_kinds::{
    facts::{
        configuration::{ConfigurationKind, references_of},
        pods,
    },
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::core::v1::Pod;

/// Number of pods by the object that they name and by their node. The object need not exist.
#[derive(Debug, Clone, Default)]
pub(super) struct ConfigurationUsers(BTreeMap<(ConfigurationKind, ObjectKey), BTreeMap<Box<str>, usize>>);

impl ConfigurationUsers {
    /// Counts a pod that has a node.
    pub(super) fn add(&mut self, pod: &Pod) {
        let node = pods::spec(pod).node_name.as_str();
        for object in objects_of(pod) {
            *self.0.entry(object).or_default().entry(node.into()).or_default() += 1;
        }
    }

    /// Takes back what [`add`](Self::add) has counted.
    pub(super) fn remove(&mut self, pod: &Pod) {
        let node = pods::spec(pod).node_name.as_str();
        for object in objects_of(pod) {
            let Entry::Occupied(mut nodes) = self.0.entry(object) else {
                continue;
            };
            match nodes.get_mut().get_mut(node) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    nodes.get_mut().remove(node);
                }
            }
            if nodes.get().is_empty() {
                nodes.remove();
            }
        }
    }

    pub(super) fn nodes(&self, kind: ConfigurationKind, key: ObjectKey) -> impl Iterator<Item = &str> {
        let nodes = self.0.get(&(kind, key));
        nodes.into_iter().flat_map(BTreeMap::keys).map(|node| &**node)
    }
}

fn objects_of(pod: &Pod) -> impl Iterator<Item = (ConfigurationKind, ObjectKey)> {
    let namespace = metadata_of(pod).namespace.as_str();
    let references = references_of(pod).into_iter();
    references.map(move |(kind, name)| (kind, ObjectKey::new(namespace, name)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_kinds::{kind::Kind, testing::mk_pod};
    use trireme_proto::api::core::v1::LocalObjectReference;

    use super::*;
    use crate::{Mutation, World};

    #[test]
    fn a_node_uses_a_secret_until_its_last_pod_with_it_is_gone() {
        let mut world = World::new();
        let put = |name: &str, node: &str, secret: &str| {
            let mut pod = mk_pod("shop", name);
            let spec = pod.spec.get_or_insert_default();
            spec.node_name = node.into();
            spec.image_pull_secrets = vec![LocalObjectReference { name: secret.into() }];
            Mutation::Put(Arc::new(pod))
        };
        let remove = |name: &str| Mutation::Remove {
            info: const { &Pod::INFO },
            key: ObjectKey::new("shop", name),
        };
        for (mutation, expected) in [
            (put("a", "", "key"), &[][..]),
            (put("a", "n1", "key"), &["n1"]),
            (put("b", "n1", "key"), &["n1"]),
            (put("c", "n2", "other"), &["n1"]),
            (put("c", "n2", "key"), &["n1", "n2"]),
            (remove("a"), &["n1", "n2"]),
            (remove("b"), &["n2"]),
            (remove("c"), &[]),
        ] {
            world.apply(mutation, 1);
            let key = ObjectKey::new("shop", "key");
            let nodes: Vec<&str> = world.nodes_using(ConfigurationKind::Secret, key.clone()).collect();
            assert_eq!(nodes, expected);
            assert_eq!(world.nodes_using(ConfigurationKind::ConfigMap, key).count(), 0);
        }
    }
}
