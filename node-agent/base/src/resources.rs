//! Requests and limits of a pod as a whole, its quality of service class, and the OOM scores that follow from them. Pure.

use crate::convert::quantity_value;
use crate::pod_spec::{all_containers, is_sidecar, spec_of};
use std::collections::BTreeMap;
use trireme_proto::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use trireme_proto::api::meta::v1::Quantity;

/// Amounts by resource, in thousandths of the resource's unit.
pub type Amounts = BTreeMap<String, i128>;

/// Thousandths in one unit.
pub const MILLI_PER_UNIT: i128 = 1_000;

/// Lowest priority of a critical pod.
const CRITICAL_PRIORITY: i32 = 2_000_000_000;
/// Annotation that says where a kubelet has a pod from.
const SOURCE_ANNOTATION: &str = "kubernetes.io/config.source";
/// Priority class of pods that the node itself needs.
const NODE_CRITICAL: &str = "system-node-critical";

/// OOM score adjustment of a pod without requests and limits.
const OOM_SCORE_BEST_EFFORT: i64 = 1000;
/// OOM score adjustment of a pod whose limits equal its requests, and of one that the node needs.
const OOM_SCORE_GUARANTEED: i64 = -997;
/// Minimum OOM score adjustment of other pods.
const OOM_SCORE_BURSTABLE_MIN: i64 = 3;
const OOM_SCORE_BURSTABLE_MAX: i64 = 999;

/// Quality of service class of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QosClass {
    /// Limits equal requests.
    Guaranteed,
    /// Some requests or limits.
    Burstable,
    /// No requests and no limits.
    BestEffort,
}

impl QosClass {
    /// All QoS classes, from highest to lowest.
    pub const ALL: [Self; 3] = [Self::Guaranteed, Self::Burstable, Self::BestEffort];

    /// Returns the class of a pod.
    pub fn of(spec: &PodSpec) -> Self {
        let empty = ResourceRequirements::default();
        let containers = all_containers(spec).map(|container| container.resources.as_ref().unwrap_or(&empty));
        // Amounts for the whole pod take the place of its containers'.
        let counted: Vec<&ResourceRequirements> = match &spec.resources {
            Some(of_pod) if !of_pod.requests.is_empty() || !of_pod.limits.is_empty() => vec![of_pod],
            _ => containers.collect(),
        };
        let (mut is_guaranteed, mut is_best_effort) = (true, true);
        for requirements in counted {
            for resource in ["cpu", "memory"] {
                let limit = positive(&requirements.limits, resource);
                let request = positive(&requirements.requests, resource);
                is_best_effort &= limit.is_none() && request.is_none();
                is_guaranteed &= limit.is_some() && (request == limit || !requirements.requests.contains_key(resource));
            }
        }
        match (is_best_effort, is_guaranteed) {
            (true, _) => Self::BestEffort,
            (false, true) => Self::Guaranteed,
            (false, false) => Self::Burstable,
        }
    }

    /// Returns Kubernetes' name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        }
    }
}

fn positive(quantities: &BTreeMap<String, Quantity>, resource: &str) -> Option<i128> {
    quantities
        .get(resource)
        .and_then(quantity_value)
        .filter(|amount| *amount > 0)
}

/// Converts an object's quantities. Drops invalid ones and zeros.
pub fn amounts(quantities: &BTreeMap<String, Quantity>) -> Amounts {
    let known = quantities.keys();
    known
        .filter_map(|name| Some((name.clone(), positive(quantities, name)?)))
        .collect()
}

fn add(sum: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        *sum.entry(name.clone()).or_default() += amount;
    }
}

/// Raises each amount to at least the other's.
fn raise(amounts: &mut Amounts, least: &Amounts) {
    for (name, amount) in least {
        let present = amounts.entry(name.clone()).or_default();
        *present = (*present).max(*amount);
    }
}

/// Adds up the containers that run at the same time: either all main containers with the sidecars, or one init container
/// with the sidecars before it.
fn total(spec: &PodSpec, of: impl Fn(&Container) -> Amounts) -> Amounts {
    let mut running = Amounts::new();
    for container in &spec.containers {
        add(&mut running, &of(container));
    }
    let (mut sidecars, mut highest) = (Amounts::new(), Amounts::new());
    for container in &spec.init_containers {
        let own = of(container);
        if is_sidecar(container) {
            add(&mut running, &own);
            add(&mut sidecars, &own);
        } else {
            // The other resources of the sidecars count among those that keep running.
            let mut together = own;
            for (name, amount) in &mut together {
                *amount += sidecars.get(name).copied().unwrap_or(0);
            }
            raise(&mut highest, &together);
        }
    }
    raise(&mut running, &highest);
    running
}

/// Returns the requests, and the limit of each resource without one. A request of 0 reserves nothing, whatever its limit.
fn requested(requirements: &ResourceRequirements) -> Amounts {
    let mut requests = amounts(&requirements.limits);
    requests.retain(|name, _| !requirements.requests.contains_key(name));
    requests.extend(amounts(&requirements.requests));
    requests
}

/// Returns what a container requests.
pub fn container_requests(container: &Container) -> Amounts {
    container.resources.as_ref().map(requested).unwrap_or_default()
}

/// Returns what a pod requests, with its overhead.
pub fn requests(spec: &PodSpec) -> Amounts {
    let mut requests = total(spec, container_requests);
    if let Some(of_pod) = &spec.resources {
        requests.extend(requested(of_pod));
    }
    add(&mut requests, &amounts(&spec.overhead));
    requests
}

/// Returns the limits of a container.
pub fn container_limits(container: &Container) -> Amounts {
    let requirements = container.resources.as_ref();
    requirements.map_or_else(Amounts::new, |requirements| amounts(&requirements.limits))
}

/// Returns the limits of a pod's containers together. Containers without a limit do not count.
pub fn summed_limits(spec: &PodSpec) -> Amounts {
    total(spec, container_limits)
}

/// Returns the limits of a pod. A resource is unlimited if one of the containers has no limit for it and the pod has none.
pub fn limits(spec: &PodSpec) -> Amounts {
    let mut limits = summed_limits(spec);
    let of_each: Vec<Amounts> = all_containers(spec).map(container_limits).collect();
    limits.retain(|name, _| of_each.iter().all(|own| own.contains_key(name)));
    if let Some(of_pod) = &spec.resources {
        limits.extend(amounts(&of_pod.limits));
    }
    let overhead = amounts(&spec.overhead);
    for (name, limit) in &mut limits {
        *limit += overhead.get(name).copied().unwrap_or(0);
    }
    limits
}

/// Returns the pod's priority.
pub fn priority(pod: &Pod) -> i32 {
    spec_of(pod).priority.unwrap_or(0)
}

/// Returns true for a pod of the node's own configuration.
pub fn is_static(pod: &Pod) -> bool {
    let annotations = pod.metadata.as_ref().map(|meta| &meta.annotations);
    let source = annotations.and_then(|annotations| annotations.get(SOURCE_ANNOTATION));
    source.is_some_and(|source| source != "api")
}

/// Returns true for a pod without which the cluster or the node does not work.
pub fn is_critical(pod: &Pod) -> bool {
    priority(pod) >= CRITICAL_PRIORITY || is_static(pod)
}

/// Returns the OOM score adjustment of a container. The more of the machine's memory it requests, the later it is killed.
pub fn oom_score(pod: &Pod, container: &Container, machine_memory_bytes: i64) -> i64 {
    let spec = spec_of(pod);
    if is_critical(pod) && spec.priority_class_name == NODE_CRITICAL {
        return OOM_SCORE_GUARANTEED;
    }
    match QosClass::of(spec) {
        QosClass::Guaranteed => return OOM_SCORE_GUARANTEED,
        QosClass::BestEffort => return OOM_SCORE_BEST_EFFORT,
        QosClass::Burstable => {}
    }
    let spare = spare_memory(spec);
    let own = burstable_score(container, spare, machine_memory_bytes);
    if !is_sidecar(container) {
        return own;
    }
    // A sidecar must not be killed before the containers that need it.
    let mains = spec.containers.iter();
    mains
        .map(|main| burstable_score(main, spare, machine_memory_bytes))
        .fold(own, i64::min)
}

/// Returns each container's equal share of the memory that `spec.resources` requests beyond the containers.
fn spare_memory(spec: &PodSpec) -> i128 {
    let Some(of_pod) = &spec.resources else { return 0 };
    let memory = |amounts: Amounts| amounts.get("memory").copied().unwrap_or(0);
    let spare = memory(requested(of_pod)) - memory(total(spec, container_requests));
    let count = i128::try_from(all_containers(spec).count()).unwrap_or(0);
    spare.max(0).checked_div(count).unwrap_or(0)
}

fn burstable_score(container: &Container, spare: i128, machine_memory_bytes: i64) -> i64 {
    let request = container_requests(container).get("memory").copied().unwrap_or(0) + spare;
    // The request is in thousandths of a byte, the score in thousandths of the machine.
    let share = request.checked_div(i128::from(machine_memory_bytes)).unwrap_or(0);
    let score = 1000_i64.saturating_sub(i64::try_from(share).unwrap_or(i64::MAX));
    score.clamp(OOM_SCORE_BURSTABLE_MIN, OOM_SCORE_BURSTABLE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEBIBYTE: i128 = 1024 * 1024 * MILLI_PER_UNIT;

    fn quantities(list: &[(&str, &str)]) -> BTreeMap<String, Quantity> {
        let quantity = |text: &str| Quantity {
            string: text.to_owned(),
        };
        list.iter()
            .map(|(name, text)| ((*name).to_owned(), quantity(text)))
            .collect()
    }

    fn container(requests: &[(&str, &str)], limits: &[(&str, &str)]) -> Container {
        Container {
            resources: Some(ResourceRequirements {
                requests: quantities(requests),
                limits: quantities(limits),
                ..ResourceRequirements::default()
            }),
            ..Container::default()
        }
    }

    fn sidecar(container: Container) -> Container {
        Container {
            restart_policy: Some("Always".to_owned()),
            ..container
        }
    }

    #[test]
    fn the_class_follows_from_requests_and_limits() {
        let both = [("cpu", "1"), ("memory", "1Gi")];
        let of = |containers: Vec<Container>| {
            QosClass::of(&PodSpec {
                containers,
                ..PodSpec::default()
            })
        };
        assert_eq!(of(vec![container(&[], &[])]), QosClass::BestEffort);
        assert_eq!(of(vec![container(&[("cpu", "0")], &[])]), QosClass::BestEffort);
        assert_eq!(of(vec![container(&both, &both)]), QosClass::Guaranteed);
        assert_eq!(of(vec![container(&[], &both)]), QosClass::Guaranteed);
        assert_eq!(of(vec![container(&both, &[])]), QosClass::Burstable);
        assert_eq!(
            of(vec![container(&both, &both), container(&[], &[])]),
            QosClass::Burstable
        );
        let of_pod = PodSpec {
            containers: vec![container(&[], &[])],
            resources: container(&both, &both).resources,
            ..PodSpec::default()
        };
        assert_eq!(QosClass::of(&of_pod), QosClass::Guaranteed);
    }

    #[test]
    fn a_request_of_zero_reserves_nothing() {
        let limited = container(&[("cpu", "0"), ("memory", "0")], &[("cpu", "2"), ("memory", "2Gi")]);
        for of_pod in [None, limited.resources.clone()] {
            let spec = PodSpec {
                containers: vec![limited.clone()],
                resources: of_pod,
                ..PodSpec::default()
            };
            assert_eq!(
                (requests(&spec), QosClass::of(&spec)),
                (Amounts::new(), QosClass::Burstable)
            );
        }
    }

    #[test]
    fn containers_that_run_together_add_up() {
        let spec = PodSpec {
            init_containers: vec![
                container(&[("cpu", "1")], &[]),
                sidecar(container(&[("cpu", "200m")], &[("memory", "10Mi")])),
                container(&[("cpu", "1500m")], &[("memory", "5Mi")]),
            ],
            containers: vec![
                container(&[("cpu", "300m")], &[("memory", "20Mi")]),
                container(&[("cpu", "400m")], &[("memory", "30Mi")]),
            ],
            overhead: quantities(&[("cpu", "50m"), ("memory", "1Mi")]),
            ..PodSpec::default()
        };
        let requests = requests(&spec);
        assert_eq!(requests["cpu"], 1_750, "an init container with the sidecar before it");
        assert_eq!(
            requests["memory"],
            61 * MEBIBYTE,
            "the main containers with the sidecar"
        );
        assert_eq!(
            limits(&spec).get("memory"),
            None,
            "the first init container has no limit"
        );
    }

    #[test]
    fn a_pod_is_limited_if_all_its_containers_are() {
        let mut spec = PodSpec {
            containers: vec![
                container(&[], &[("cpu", "1"), ("memory", "20Mi")]),
                container(&[], &[("memory", "30Mi")]),
            ],
            ..PodSpec::default()
        };
        assert_eq!(limits(&spec), Amounts::from([("memory".to_owned(), 50 * MEBIBYTE)]));
        spec.resources = Some(ResourceRequirements::default());
        assert_eq!(QosClass::of(&spec).name(), "Burstable");
        spec.resources = container(&[], &[("cpu", "2")]).resources;
        assert_eq!(limits(&spec)["cpu"], 2_000);
    }

    #[test]
    fn the_kernel_kills_what_matters_least_first() {
        let memory = 1 << 30;
        let half = [("memory", "512Mi")];
        let pod = |containers: Vec<Container>, class: &str| Pod {
            spec: Some(PodSpec {
                containers,
                priority: (!class.is_empty()).then_some(CRITICAL_PRIORITY + 1_000),
                priority_class_name: class.to_owned(),
                ..PodSpec::default()
            }),
            ..Pod::default()
        };
        let score = |own: Container, class: &str| oom_score(&pod(vec![own.clone()], class), &own, memory);
        assert_eq!(score(container(&[], &[]), ""), 1000);
        assert_eq!(score(container(&half, &[]), ""), 500);
        assert_eq!(score(container(&[("memory", "1")], &[]), ""), 999);
        assert_eq!(score(container(&[("memory", "4Gi")], &[]), ""), 3);
        let guaranteed = [("cpu", "1"), ("memory", "1Mi")];
        assert_eq!(score(container(&guaranteed, &guaranteed), ""), -997);
        assert_eq!(score(container(&[], &[]), NODE_CRITICAL), -997);
        assert_eq!(score(container(&[], &[]), "system-cluster-critical"), 1000);
        let small = sidecar(container(&[("memory", "1Mi")], &[]));
        assert_eq!(oom_score(&pod(vec![container(&half, &[])], ""), &small, memory), 500);
        let both = [container(&[("memory", "256Mi")], &[]), container(&[], &[])];
        let mut whole = pod(both.to_vec(), "");
        whole.spec.as_mut().unwrap().resources = container(&half, &[]).resources;
        assert_eq!(both.map(|own| oom_score(&whole, &own, memory)), [625, 875]);
    }
}
