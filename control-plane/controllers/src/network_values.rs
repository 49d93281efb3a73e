//! Gives cluster IPs, node ports and pod ranges to objects that lack them: those that a version without them stored.
//!
//! New objects get theirs from the write that stores them (see [`claims`](trireme_world::network::claims)). Here an update that
//! changes nothing is enough, since it goes through the same step.

use std::collections::BTreeSet;

use trireme_kinds::{facts::owners, object::ObjectKey};
use trireme_proto::api::core::v1::{Node, Service};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// The controller. Keys of nodes have no namespace.
pub(crate) struct NetworkValues;

impl Controller for NetworkValues {
    fn name(&self) -> &'static str {
        "network-values-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        let lacks = match (change.of::<Service>(), change.of::<Node>()) {
            (Some((_, Some(service))), _) => service_lacks_values(service),
            (_, Some((_, Some(node)))) => node_lacks_range(node),
            _ => false,
        };
        if lacks {
            keys.insert(change.key.clone());
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let services = world
            .list::<Service>("")
            .filter(|service| service_lacks_values(service));
        let nodes = world.list::<Node>("").filter(|node| node_lacks_range(node));
        services.map(owners::key_of).chain(nodes.map(owners::key_of)).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let write = if key.namespace.is_empty() {
            let node = world.get::<Node>(key).filter(|node| node_lacks_range(node));
            node.map(|node| Write::Update(Box::new(node.clone())))
        } else {
            let service = world
                .get::<Service>(key)
                .filter(|service| service_lacks_values(service));
            service.map(|service| Write::Update(Box::new(service.clone())))
        };
        Outcome {
            writes: write.into_iter().collect(),
            ..Outcome::default()
        }
    }
}

fn service_lacks_values(service: &Service) -> bool {
    let Some(spec) = &service.spec else { return false };
    let has_node_ports = match spec.r#type.as_str() {
        "NodePort" => true,
        "LoadBalancer" => spec.allocate_load_balancer_node_ports != Some(false),
        _ => false,
    };
    let lacks_port = has_node_ports && spec.ports.iter().any(|port| port.node_port == 0);
    spec.r#type != "ExternalName" && (spec.cluster_ip.is_empty() || lacks_port) && !owners::is_terminating(service)
}

fn node_lacks_range(node: &Node) -> bool {
    node.spec.as_ref().is_none_or(|spec| spec.pod_cidrs.is_empty()) && !owners::is_terminating(node)
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{mk_node, mk_service};
    use trireme_world::Mutation;

    use super::*;

    #[test]
    fn objects_without_values_are_written_again() {
        let mut world = World::new();
        let mut service = mk_service("shop", "old");
        service.spec.as_mut().unwrap().cluster_ip.clear();
        let mut complete = mk_service("shop", "new");
        complete.spec.as_mut().unwrap().cluster_ip = "10.96.0.20".into();
        let mut node = mk_node("a");
        node.spec.get_or_insert_default().pod_cidrs.clear();
        world.apply(Mutation::Put(std::sync::Arc::new(service)), 1);
        world.apply(Mutation::Put(std::sync::Arc::new(complete)), 2);
        world.apply(Mutation::Put(std::sync::Arc::new(node)), 3);
        let keys = NetworkValues.all_keys(&world);
        assert_eq!(keys, [ObjectKey::new("", "a"), ObjectKey::new("shop", "old")].into());
        let context = Context {
            now: trireme_kinds::testing::at(0),
            seed: 1,
        };
        for key in &keys {
            assert_eq!(NetworkValues.reconcile(&world, key, &context).writes.len(), 1, "{key}");
        }
        let done = NetworkValues.reconcile(&world, &ObjectKey::new("shop", "new"), &context);
        assert!(done.writes.is_empty());
    }
}
