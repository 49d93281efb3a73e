//! Decides whether the node accepts a new pod, as the kubelet does. Pure.
//!
//! The scheduler has judged most pods already. Others name their node themselves, or two schedulers chose the same room.

use crate::pressure::Condition;
use crate::{NodeFacts, resize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use trireme_node_base::pod_spec::{lasting_containers, spec_of};
use trireme_node_base::resources::{Amounts, MILLI_PER_UNIT, QosClass, is_critical};
use trireme_node_base::{huge_pages, resources, sysctls};
use trireme_proto::api::core::v1::{
    ContainerPort, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, Toleration,
};

const OPERATING_SYSTEM: &str = "linux";
/// Resources with a fixed place in the order of the checks. Others follow by name.
const FIRST_RESOURCES: [&str; 4] = ["pods", "cpu", "memory", "ephemeral-storage"];
const MEMORY_PRESSURE_TAINT: &str = "node.kubernetes.io/memory-pressure";

/// Reason why the node refuses a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// One word.
    pub reason: Cow<'static, str>,
    /// Human-readable explanation.
    pub message: String,
}

fn refuse(reason: impl Into<Cow<'static, str>>, message: String) -> Refusal {
    Refusal {
        reason: reason.into(),
        message,
    }
}

fn predicate(name: &'static str, why: &str) -> Refusal {
    refuse(name, format!("Predicate {name} failed: {why}"))
}

/// Returns the reason for which the node refuses a new pod. `others` are the pods that it has accepted and that have not
/// ended.
pub fn refusal(pod: &Pod, others: &[&Pod], node: &NodeFacts, conditions: &BTreeSet<Condition>) -> Option<Refusal> {
    let spec = spec_of(pod);
    if let Some(refusal) = under_pressure(pod, conditions) {
        return Some(refusal);
    }
    if spec.os.as_ref().is_some_and(|os| os.name != OPERATING_SYSTEM) {
        let message = "Failed to admit pod as the OS field doesn't match node OS";
        return Some(refuse("PodOSNotSupported", message.to_owned()));
    }
    if wants_strict_groups(spec) && !node.features.strict_groups {
        let message = "SupplementalGroupsPolicy=Strict is not supported in this node";
        return Some(refuse("SupplementalGroupsPolicyNotSupported", message.to_owned()));
    }
    let mut settings = spec.security_context.iter().flat_map(|security| &security.sysctls);
    if let Some(setting) = settings.find(|setting| !sysctls::is_allowed(&setting.name, &node.unsafe_sysctls)) {
        let message = format!(
            "forbidden sysctl: {:?} not allowlisted; allow it with the agent's --allowed-unsafe-sysctls",
            setting.name
        );
        return Some(refuse("SysctlForbidden", message));
    }
    if let Some(refusal) = out_of_resources(spec, others, &node.allocatable) {
        return Some(refusal);
    }
    if !suits_node(spec, &node.labels) {
        let why = "node(s) didn't match Pod's node affinity/selector";
        return Some(predicate("NodeAffinity", why));
    }
    let wanted: BTreeSet<HostPort<'_>> = host_ports(spec).collect();
    let mut taken = others.iter().flat_map(|other| host_ports(spec_of(other)));
    if !wanted.is_empty() && taken.any(|port| collides(port, &wanted)) {
        let why = "node(s) didn't have free ports for the requested pod ports";
        return Some(predicate("NodePorts", why));
    }
    None
}

/// True if the pod refuses the groups that its images give to their users.
pub(crate) fn wants_strict_groups(spec: &PodSpec) -> bool {
    let security = spec.security_context.as_ref();
    security.and_then(|security| security.supplemental_groups_policy.as_deref()) == Some("Strict")
}

/// Under memory pressure only pods without requests are refused, otherwise all that are not critical.
fn under_pressure(pod: &Pod, conditions: &BTreeSet<Condition>) -> Option<Refusal> {
    if conditions.is_empty() || is_critical(pod) {
        return None;
    }
    if conditions.iter().all(|condition| *condition == Condition::Memory) {
        let spec = spec_of(pod);
        let tolerates = |toleration: &Toleration| {
            let is_key = toleration.key == MEMORY_PRESSURE_TAINT || toleration.key.is_empty();
            is_key && toleration.value.is_empty() && matches!(toleration.effect.as_str(), "" | "NoSchedule")
        };
        if QosClass::of(spec) != QosClass::BestEffort || spec.tolerations.iter().any(tolerates) {
            return None;
        }
    }
    let names: Vec<&str> = conditions.iter().map(|condition| condition.name()).collect();
    let message = format!("The node had condition: [{}]. ", names.join(" "));
    Some(refuse("Evicted", message))
}

fn out_of_resources(spec: &PodSpec, others: &[&Pod], allocatable: &Amounts) -> Option<Refusal> {
    let with_itself = |spec: &PodSpec| {
        let mut requests = resources::requests(spec);
        requests.insert("pods".to_owned(), MILLI_PER_UNIT);
        requests
    };
    let wanted = with_itself(spec);
    let mut used = Amounts::new();
    for other in others {
        for (name, amount) in with_itself(spec_of(other)) {
            *used.entry(name).or_default() += amount;
        }
    }
    let further = wanted.keys().map(String::as_str);
    let further = further.filter(|name| !FIRST_RESOURCES.contains(name));
    let is_short = |name: &&str| {
        let amount = |amounts: &Amounts| amounts.get(*name).copied().unwrap_or(0);
        // A resource that the node does not know belongs to the whole cluster, unless it is a size of huge pages.
        let capacity = allocatable.get(*name);
        let capacity = capacity.or(name.starts_with(huge_pages::RESOURCE_PREFIX).then_some(&0));
        amount(&wanted) > 0 && capacity.is_some_and(|capacity| amount(&wanted) + amount(&used) > *capacity)
    };
    let name = FIRST_RESOURCES.into_iter().chain(further).find(is_short)?;
    // Kubernetes counts processors in thousandths and everything else in units.
    let divisor = if name == "cpu" { 1 } else { MILLI_PER_UNIT };
    let amount = |amounts: &Amounts| amounts.get(name).copied().unwrap_or(0) / divisor;
    let message = format!(
        "Node didn't have enough resource: {name}, requested: {}, used: {}, capacity: {}",
        amount(&wanted),
        amount(&used),
        amount(allocatable)
    );
    Some(refuse(format!("OutOf{name}"), message))
}

/// Returns the reason for which a running pod does not get other resources. `present` is what it has.
pub fn resize_refusal(
    wanted: &PodSpec,
    present: &PodSpec,
    others: &[&Pod],
    allocatable: &Amounts,
) -> Option<resize::ResizeRefusal> {
    let (requests, before) = (resources::requests(wanted), resources::requests(present));
    let amount = |amounts: &Amounts, name: &str| amounts.get(name).copied().unwrap_or(0);
    let grows = |name: &&str| amount(&requests, name) > amount(&before, name);
    let growing: Vec<&str> = ["cpu", "memory"].into_iter().filter(grows).collect();
    if growing.is_empty() {
        return None;
    }
    let is_too_large = |name: &&str| amount(&requests, name) > amount(allocatable, name);
    if let Some(name) = growing.iter().copied().find(is_too_large) {
        let divisor = if name == "cpu" { 1 } else { MILLI_PER_UNIT };
        let message = format!(
            "Node didn't have enough capacity: {name}, requested: {}, capacity: {}",
            amount(&requests, name) / divisor,
            amount(allocatable, name) / divisor
        );
        let reason = "Infeasible";
        return Some(resize::ResizeRefusal { reason, message });
    }
    let refusal = out_of_resources(wanted, others, allocatable)?;
    Some(resize::ResizeRefusal {
        reason: "Deferred",
        message: refusal.message,
    })
}

/// Returns true if the pod's selector and required affinity match. `labels` are those that the machine itself decides; a
/// label that only the cluster knows counts as matching, because the scheduler has judged it.
fn suits_node(spec: &PodSpec, labels: &BTreeMap<String, String>) -> bool {
    let is_selected = spec
        .node_selector
        .iter()
        .all(|(key, value)| labels.get(key).is_none_or(|label| label == value));
    let affinity = spec
        .affinity
        .as_ref()
        .and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    let may_match = |term: &NodeSelectorTerm| {
        let requirements = term.match_expressions.iter();
        requirements.into_iter().all(|requirement| fulfils(requirement, labels))
    };
    is_selected && required.is_none_or(|selector| selector.node_selector_terms.iter().any(may_match))
}

fn fulfils(requirement: &NodeSelectorRequirement, labels: &BTreeMap<String, String>) -> bool {
    let Some(label) = labels.get(&requirement.key) else {
        return true;
    };
    match requirement.operator.as_str() {
        "In" => requirement.values.contains(label),
        "NotIn" => !requirement.values.contains(label),
        "DoesNotExist" => false,
        _ => true,
    }
}

/// Number, protocol and address of a port of the host. An empty address stands for all.
type HostPort<'a> = (i32, &'a str, &'a str);

fn host_ports(spec: &PodSpec) -> impl Iterator<Item = HostPort<'_>> {
    let ports = lasting_containers(spec).flat_map(|container| &container.ports);
    ports.filter(|port| port.host_port > 0).map(host_port)
}

fn host_port(port: &ContainerPort) -> HostPort<'_> {
    let protocol = match port.protocol.as_str() {
        "" => "TCP",
        protocol => protocol,
    };
    let address = match port.host_ip.as_str() {
        "0.0.0.0" | "::" => "",
        address => address,
    };
    (port.host_port, protocol, address)
}

fn collides<'a>(port: HostPort<'a>, others: &BTreeSet<HostPort<'a>>) -> bool {
    let (number, protocol, address) = port;
    let everywhere: HostPort<'a> = (number, protocol, "");
    if address.is_empty() {
        let next = others.range(everywhere..).next();
        return next.is_some_and(|other| (other.0, other.1) == (number, protocol));
    }
    others.contains(&port) || others.contains(&everywhere)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;
    use trireme_node_base::cgroups::GroupNames;
    use trireme_node_base::paths::Layout;
    use trireme_proto::api::core::v1::{Affinity, Container, NodeAffinity, NodeSelector, PodOs, ResourceRequirements};
    use trireme_proto::api::meta::v1::Quantity;

    fn node() -> NodeFacts {
        let units = |units: i128| units * MILLI_PER_UNIT;
        let allocatable = [
            ("cpu", 2_000),
            ("memory", units(1 << 30)),
            ("pods", units(3)),
            ("example.com/gpu", units(1)),
        ];
        let labels = [("kubernetes.io/arch", "amd64"), ("kubernetes.io/os", "linux")];
        NodeFacts {
            name: "n".to_owned(),
            addresses: Vec::new(),
            memory_bytes: 1 << 30,
            runtime_name: "fake".to_owned(),
            layout: Layout::new(PathBuf::from("/data")),
            allocatable: allocatable.map(|(name, amount)| (name.to_owned(), amount)).into(),
            groups: GroupNames::default(),
            labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            features: trireme_runtime::RuntimeFeatures::default(),
            user_ids: 0..0,
            unsafe_sysctls: Vec::new(),
            seccomp_default: false,
        }
    }

    fn pod(requests: &[(&str, &str)]) -> Pod {
        let quantity = |text: &str| Quantity {
            string: text.to_owned(),
        };
        let requests = requests
            .iter()
            .map(|(name, text)| ((*name).to_owned(), quantity(text)))
            .collect();
        let container = Container {
            resources: Some(ResourceRequirements {
                requests,
                ..ResourceRequirements::default()
            }),
            ..Container::default()
        };
        Pod {
            spec: Some(PodSpec {
                containers: vec![container],
                ..PodSpec::default()
            }),
            ..Pod::default()
        }
    }

    fn changed(change: impl Fn(&mut PodSpec)) -> Pod {
        let mut pod = pod(&[]);
        change(pod.spec.as_mut().unwrap());
        pod
    }

    fn reason(pod: &Pod, others: &[&Pod], conditions: &[Condition]) -> String {
        let conditions = conditions.iter().copied().collect();
        refusal(pod, others, &node(), &conditions).map_or(String::new(), |refusal| refusal.reason.into_owned())
    }

    #[test]
    fn a_pod_needs_room() {
        let large = pod(&[("cpu", "1500m")]);
        assert_eq!(refusal(&large, &[], &node(), &BTreeSet::new()), None);
        let refused = refusal(&large, &[&large], &node(), &BTreeSet::new()).unwrap();
        assert_eq!(refused.reason, "OutOfcpu");
        let expected = "Node didn't have enough resource: cpu, requested: 1500, used: 1500, capacity: 2000";
        assert_eq!(refused.message, expected);
        let small = pod(&[]);
        for (pod, others, expected) in [
            (pod(&[("memory", "1025Mi")]), vec![], "OutOfmemory"),
            (pod(&[("memory", "1Gi")]), vec![], ""),
            (pod(&[]), vec![&small, &small, &small], "OutOfpods"),
            (pod(&[("example.com/gpu", "1")]), vec![&small], ""),
            (pod(&[("example.com/gpu", "2")]), vec![], "OutOfexample.com/gpu"),
            (pod(&[("hugepages-2Mi", "4Mi")]), vec![], "OutOfhugepages-2Mi"),
            (pod(&[("hugepages-2Mi", "0")]), vec![], ""),
            // Resources of the cluster are not the node's.
            (pod(&[("example.com/licence", "2")]), vec![], ""),
        ] {
            assert_eq!(reason(&pod, &others, &[]), expected);
        }
    }

    #[test]
    fn a_running_pod_grows_if_there_is_room() {
        let check = |wanted: &str, present: &str, other: &str| {
            let (wanted, present, other) = (
                pod(&[("cpu", wanted)]),
                pod(&[("cpu", present)]),
                pod(&[("cpu", other)]),
            );
            let refused = resize_refusal(spec_of(&wanted), spec_of(&present), &[&other], &node().allocatable);
            refused.map(|refused| (refused.reason, refused.message))
        };
        assert_eq!(check("1500m", "1", "500m"), None);
        assert_eq!(check("1", "1500m", "5"), None, "it takes less than before");
        let (reason, message) = check("1500m", "1", "1").unwrap();
        assert_eq!(reason, "Deferred");
        assert_eq!(
            message,
            "Node didn't have enough resource: cpu, requested: 1500, used: 1000, capacity: 2000"
        );
        let (reason, message) = check("5", "1", "0").unwrap();
        assert_eq!(reason, "Infeasible");
        assert_eq!(
            message,
            "Node didn't have enough capacity: cpu, requested: 5000, capacity: 2000"
        );
    }

    #[test]
    fn a_pod_must_suit_the_machine() {
        let selects = |key: &str, value: &str| {
            changed(|spec| {
                spec.node_selector.insert(key.to_owned(), value.to_owned());
            })
        };
        assert_eq!(
            reason(&selects("kubernetes.io/arch", "arm64"), &[], &[]),
            "NodeAffinity"
        );
        assert_eq!(reason(&selects("kubernetes.io/arch", "amd64"), &[], &[]), "");
        assert_eq!(
            reason(&selects("disk", "ssd"), &[], &[]),
            "",
            "the scheduler knows better"
        );
        let requires = |operator: &str| {
            changed(|spec| {
                let requirement = NodeSelectorRequirement {
                    key: "kubernetes.io/os".to_owned(),
                    operator: operator.to_owned(),
                    values: vec!["linux".to_owned()],
                };
                let term = NodeSelectorTerm {
                    match_expressions: vec![requirement],
                    ..NodeSelectorTerm::default()
                };
                spec.affinity = Some(Affinity {
                    node_affinity: Some(NodeAffinity {
                        required_during_scheduling_ignored_during_execution: Some(NodeSelector {
                            node_selector_terms: vec![term],
                        }),
                        ..NodeAffinity::default()
                    }),
                    ..Affinity::default()
                });
            })
        };
        assert_eq!(reason(&requires("In"), &[], &[]), "");
        assert_eq!(reason(&requires("NotIn"), &[], &[]), "NodeAffinity");
        let windows = changed(|spec| {
            spec.os = Some(PodOs {
                name: "windows".to_owned(),
            });
        });
        assert_eq!(reason(&windows, &[], &[]), "PodOSNotSupported");
    }

    #[test]
    fn two_pods_cannot_have_one_host_port() {
        let with_port = |host_port: i32, host_ip: &str, protocol: &str| {
            changed(|spec| {
                spec.containers[0].ports = vec![ContainerPort {
                    host_port,
                    host_ip: host_ip.to_owned(),
                    protocol: protocol.to_owned(),
                    ..ContainerPort::default()
                }];
            })
        };
        let other = with_port(80, "192.0.2.1", "TCP");
        for (pod, expected) in [
            (with_port(80, "", ""), "NodePorts"),
            (with_port(80, "192.0.2.1", "TCP"), "NodePorts"),
            (with_port(80, "192.0.2.2", "TCP"), ""),
            (with_port(80, "", "UDP"), ""),
            (with_port(0, "", ""), ""),
        ] {
            assert_eq!(reason(&pod, &[&other], &[]), expected);
        }
        let everywhere = with_port(80, "0.0.0.0", "");
        assert_eq!(reason(&other, &[&everywhere], &[]), "NodePorts");
        assert_eq!(reason(&with_port(81, "", ""), &[&everywhere], &[]), "");
        // The scheduler does not count the ports of an init container either.
        let ports = spec_of(&other).containers.clone();
        let initializing = changed(|spec| spec.init_containers.clone_from(&ports));
        assert_eq!(reason(&initializing, &[&other], &[]), "");
    }

    #[test]
    fn pressure_keeps_new_pods_away() {
        let critical = changed(|spec| spec.priority = Some(2_000_000_000));
        let tolerant = changed(|spec| {
            spec.tolerations = vec![Toleration {
                key: MEMORY_PRESSURE_TAINT.to_owned(),
                operator: "Exists".to_owned(),
                ..Toleration::default()
            }];
        });
        let (plain, burstable) = (pod(&[]), pod(&[("cpu", "1")]));
        for (pod, in_memory, on_disk) in [
            (&plain, "Evicted", "Evicted"),
            (&burstable, "", "Evicted"),
            (&tolerant, "", "Evicted"),
            (&critical, "", ""),
        ] {
            assert_eq!(reason(pod, &[], &[Condition::Memory]), in_memory);
            assert_eq!(reason(pod, &[], &[Condition::Disk]), on_disk);
        }
        let both = [Condition::Disk, Condition::Memory].into();
        let refused = refusal(&burstable, &[], &node(), &both).unwrap();
        assert_eq!(
            refused.message,
            "The node had condition: [MemoryPressure DiskPressure]. "
        );
    }

    /// Conformance: "Sysctls should not launch unsafe, but not explicitly enabled sysctls on the node".
    #[test]
    fn unsafe_kernel_settings_need_the_operators_word() {
        let node = NodeFacts {
            unsafe_sysctls: vec!["kernel.msg*".to_owned(), "net.core.somaxconn".to_owned()],
            ..node()
        };
        for (name, is_allowed) in [
            ("kernel.shm_rmid_forced", true),
            ("kernel/shm_rmid_forced", true),
            ("kernel.msgmax", true),
            ("net.core.somaxconn", true),
            ("net.core.somaxconn2", false),
            ("kernel.shmmax", false),
        ] {
            let pod = changed(|spec| {
                let settings = &mut spec.security_context.get_or_insert_default().sysctls;
                settings.push(trireme_proto::api::core::v1::Sysctl {
                    name: name.to_owned(),
                    value: "1".to_owned(),
                });
            });
            let refused = refusal(&pod, &[], &node, &BTreeSet::new());
            let reason = refused.as_ref().map(|refused| &*refused.reason);
            assert_eq!(reason, (!is_allowed).then_some("SysctlForbidden"), "{name}");
        }
    }
}
