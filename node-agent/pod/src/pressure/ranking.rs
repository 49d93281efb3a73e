//! Chooses the pod that ends first when a resource runs out, in Kubernetes' order. Pure.

use super::{Shortage, Signal};
use std::cmp::Reverse;
use trireme_node_base::convert::{bytes, count};

/// Usage by a pod of the resource that runs out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodUse {
    /// UID of the pod.
    pub uid: String,
    /// Priority of the pod.
    pub priority: i32,
    /// The node or the cluster needs it, so it is never ended.
    pub is_critical: bool,
    /// Usage, in the unit of the eviction signal.
    pub used: i64,
    /// 0 for resources that cannot be requested.
    pub requested: i64,
    /// Usage of each container.
    pub containers: Vec<ContainerUse>,
}

/// Usage by a container of the resource that runs out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerUse {
    /// Container name.
    pub name: String,
    /// Usage, in the unit of the eviction signal.
    pub used: i64,
    /// The container's request, in the same unit.
    pub requested: i64,
}

/// Returns the pod that ends first: one that uses more than it requested, of the lowest priority, with the largest excess.
pub fn first_to_end(signal: Signal, pods: &[PodUse]) -> Option<&PodUse> {
    let order = |pod: &&PodUse| {
        let excess = pod.used.saturating_sub(pod.requested);
        // Inodes and process ids cannot be requested, so every pod would exceed its request.
        let is_within = signal.can_be_requested() && excess <= 0;
        (is_within, pod.priority, Reverse(excess), pod.uid.clone())
    };
    pods.iter().filter(|pod| !pod.is_critical).min_by_key(order)
}

/// Returns the message for a pod that is ended because of a shortage, in Kubernetes' words.
pub fn message(shortage: &Shortage, pod: &PodUse) -> String {
    let resource = shortage.signal.resource();
    let quantity = |amount: i64| match shortage.signal {
        Signal::NodefsInodesFree | Signal::ImagefsInodesFree | Signal::PidAvailable => count(amount),
        Signal::MemoryAvailable | Signal::NodefsAvailable | Signal::ImagefsAvailable => bytes(amount),
    };
    let mut message = format!(
        "The node was low on resource: {resource}. Threshold quantity: {}, available: {}. ",
        quantity(shortage.least),
        quantity(shortage.available)
    );
    for container in pod
        .containers
        .iter()
        .filter(|container| container.used > container.requested)
    {
        message.push_str(&format!(
            "Container {} was using {}, request is {}, has larger consumption of {resource}. ",
            container.name,
            quantity(container.used),
            quantity(container.requested)
        ));
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(uid: &str, priority: i32, used: i64, requested: i64) -> PodUse {
        PodUse {
            uid: uid.to_owned(),
            priority,
            used,
            requested,
            ..PodUse::default()
        }
    }

    fn order(signal: Signal, mut pods: Vec<PodUse>) -> String {
        let mut uids = String::new();
        while let Some(uid) = first_to_end(signal, &pods).map(|pod| pod.uid.clone()) {
            pods.retain(|pod| pod.uid != uid);
            uids.push_str(&uid);
        }
        uids
    }

    #[test]
    fn pods_end_in_kubernetes_order() {
        let critical = PodUse {
            is_critical: true,
            ..pod("x", 0, 1_000, 0)
        };
        let pods = || {
            vec![
                critical.clone(),
                pod("a", 0, 100, 200),
                pod("b", 5, 300, 100),
                pod("c", 0, 20, 10),
                pod("d", 0, 40, 10),
                pod("e", -1, 5, 5),
            ]
        };
        assert_eq!(order(Signal::MemoryAvailable, pods()), "dcbea");
        let processes = pods().into_iter().map(|pod| PodUse { requested: 0, ..pod }).collect();
        assert_eq!(order(Signal::PidAvailable, processes), "eadcb");
    }

    #[test]
    fn the_message_names_the_containers_that_use_too_much() {
        let container = |name: &str, used: i64, requested: i64| ContainerUse {
            name: name.to_owned(),
            used,
            requested,
        };
        let pod = PodUse {
            containers: vec![container("app", 2 << 20, 1 << 20), container("side", 1, 2)],
            ..PodUse::default()
        };
        let shortage = Shortage {
            signal: Signal::MemoryAvailable,
            least: 100 << 20,
            available: 90 << 20,
        };
        assert_eq!(
            message(&shortage, &pod),
            "The node was low on resource: memory. Threshold quantity: 100Mi, available: 90Mi. \
             Container app was using 2Mi, request is 1Mi, has larger consumption of memory. "
        );
    }
}
