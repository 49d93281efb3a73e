//! Resource requests of pods, and their running sum for each node.
//!
//! Amounts are integers: thousandths of a CPU, bytes, counts. A pod's request follows Kubernetes' rule: containers and
//! sidecars together, or the largest init step if that is more, plus the overhead.

use std::collections::BTreeMap;

use trireme_apimachinery::limits::COUNTED_REQUEST_MAX;
use trireme_kinds::facts::pods;
use trireme_proto::api::{
    core::v1::{Container, ContainerStatus, Pod, ResourceRequirements},
    meta::v1::Quantity,
};

/// Thousandths of a CPU that scores assume for a container without a request.
const SCORED_MILLI_CPU: i64 = 100;
/// Bytes of memory that scores assume for a container without a request.
const SCORED_MEMORY_BYTES: i64 = 200 << 20;

/// Amounts of all resources.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resources {
    /// Thousandths of a CPU.
    pub milli_cpu: i64,
    /// Bytes of memory.
    pub memory_bytes: i64,
    /// Bytes of local storage.
    pub ephemeral_storage_bytes: i64,
    /// Number of pods.
    pub pods: i64,
    /// All other resources by name: huge pages in bytes, devices as counts.
    pub extended: BTreeMap<String, i64>,
}

/// A port on a node's own address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// Port number. It is the first field, so that all users of a number are neighbours in sorted order.
    pub port: i32,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// IP address; empty for all addresses of the node.
    pub ip: String,
}

/// Resources and ports that one pod needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodRequest {
    /// Requested resources.
    pub resources: Resources,
    /// Thousandths of a CPU for scores; never 0.
    pub scored_milli_cpu: i64,
    /// Bytes of memory for scores; never 0.
    pub scored_memory_bytes: i64,
    /// Ports on the node's address.
    pub host_ports: Vec<HostPort>,
}

/// Resources used by all unfinished pods of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeUsage {
    /// Requested resources.
    pub resources: Resources,
    /// Thousandths of a CPU for scores.
    pub scored_milli_cpu: i64,
    /// Bytes of memory for scores.
    pub scored_memory_bytes: i64,
    host_ports: BTreeMap<HostPort, u32>,
}

impl Resources {
    /// Converts a resource list. Unreadable quantities count as 0; validation rejects them earlier.
    pub fn from_list(list: &BTreeMap<String, Quantity>) -> Self {
        let mut resources = Self::default();
        for (name, quantity) in list {
            let amount = quantity.amount().unwrap_or_default();
            match name.as_str() {
                "cpu" => resources.milli_cpu = amount.milli_value(),
                "memory" => resources.memory_bytes = amount.value(),
                "ephemeral-storage" => resources.ephemeral_storage_bytes = amount.value(),
                "pods" => resources.pods = amount.value(),
                _ => {
                    resources.extended.insert(name.clone(), amount.value());
                }
            }
        }
        resources
    }

    /// Adds `other`, or subtracts it if `sign` is -1.
    pub fn add(&mut self, other: &Self, sign: i64) {
        self.combine(other, |own, other| own.saturating_add(sign.saturating_mul(other)));
    }

    /// Replaces each amount by a function of it and that of `other`.
    fn combine(&mut self, other: &Self, function: impl Fn(i64, i64) -> i64) {
        self.milli_cpu = function(self.milli_cpu, other.milli_cpu);
        self.memory_bytes = function(self.memory_bytes, other.memory_bytes);
        self.ephemeral_storage_bytes = function(self.ephemeral_storage_bytes, other.ephemeral_storage_bytes);
        self.pods = function(self.pods, other.pods);
        for (name, amount) in &other.extended {
            let result = self.extended.entry(name.clone()).or_default();
            *result = function(*result, *amount);
            if *result == 0 {
                self.extended.remove(name);
            }
        }
    }

    /// Returns the maximum of each resource.
    fn max(mut self, other: &Self) -> Self {
        self.milli_cpu = self.milli_cpu.max(other.milli_cpu);
        self.memory_bytes = self.memory_bytes.max(other.memory_bytes);
        self.ephemeral_storage_bytes = self.ephemeral_storage_bytes.max(other.ephemeral_storage_bytes);
        for (name, amount) in &other.extended {
            let most = self.extended.entry(name.clone()).or_default();
            *most = (*most).max(*amount);
        }
        self
    }
}

impl HostPort {
    /// True if one node cannot provide both ports.
    pub fn conflicts(&self, other: &Self) -> bool {
        let everywhere = |ip: &str| ip.is_empty() || ip == "0.0.0.0" || ip == "::";
        self.port == other.port
            && self.protocol == other.protocol
            && (self.ip == other.ip || everywhere(&self.ip) || everywhere(&other.ip))
    }
}

impl PodRequest {
    /// Computes the needs of a pod. While it is resized, it and each container need the larger of what they ask for and have.
    pub fn of(pod: &Pod) -> Self {
        let spec = pods::spec(pod);
        let container_request = |container: &Container| resized_request(pod, container);
        let mut running = Resources::default();
        let mut largest_step = Resources::default();
        for container in &spec.init_containers {
            let request = container_request(container);
            // Only this container's resources can reach a new maximum, so the others are not copied.
            let of_sidecars = |name: &String| Some((name.clone(), *running.extended.get(name)?));
            let mut step = Resources {
                extended: request.extended.keys().filter_map(of_sidecars).collect(),
                ..running
            };
            step.add(&request, 1);
            largest_step = largest_step.max(&step);
            if container.restart_policy.as_deref() == Some("Always") {
                running.add(&request, 1);
            }
        }
        let (mut bare_cpu, mut bare_memory) = (0, 0);
        for container in &spec.containers {
            let request = container_request(container);
            bare_cpu += i64::from(request.milli_cpu == 0);
            bare_memory += i64::from(request.memory_bytes == 0);
            running.add(&request, 1);
        }
        let mut resources = running.max(&largest_step);
        if let Some(requirements) = &spec.resources {
            // Requests of the whole pod replace the sums of its containers.
            let status = pods::status(pod);
            let whole = while_resized(
                pod,
                requested(requirements),
                &status.allocated_resources,
                status.resources.as_ref(),
            );
            if whole.milli_cpu > 0 {
                (resources.milli_cpu, bare_cpu) = (whole.milli_cpu, 0);
            }
            if whole.memory_bytes > 0 {
                (resources.memory_bytes, bare_memory) = (whole.memory_bytes, 0);
            }
            resources.extended.extend(whole.extended);
        }
        resources.add(&Resources::from_list(&spec.overhead), 1);
        resources.pods = 1;
        Self {
            scored_milli_cpu: resources.milli_cpu.min(COUNTED_REQUEST_MAX) + bare_cpu * SCORED_MILLI_CPU,
            scored_memory_bytes: resources.memory_bytes.min(COUNTED_REQUEST_MAX) + bare_memory * SCORED_MEMORY_BYTES,
            resources,
            host_ports: HostPort::all_of(pod),
        }
    }
}

impl HostPort {
    /// Returns the ports that a pod needs on its node, sorted.
    pub fn all_of(pod: &Pod) -> Vec<Self> {
        let spec = pods::spec(pod);
        let mut ports = Vec::new();
        for port in pods::lasting_containers(spec).flat_map(|container| &container.ports) {
            let number = if port.host_port == 0 && spec.host_network {
                port.container_port
            } else {
                port.host_port
            };
            if number > 0 {
                let protocol = if port.protocol.is_empty() {
                    "TCP"
                } else {
                    &port.protocol
                };
                ports.push(Self {
                    port: number,
                    protocol: protocol.to_owned(),
                    ip: port.host_ip.clone(),
                });
            }
        }
        ports.sort();
        ports.dedup();
        ports
    }
}

impl NodeUsage {
    /// Adds a pod.
    pub fn add(&mut self, pod: &PodRequest) {
        self.change(pod, 1);
        for port in &pod.host_ports {
            *self.host_ports.entry(port.clone()).or_default() += 1;
        }
    }

    /// Subtracts a pod.
    pub fn remove(&mut self, pod: &PodRequest) {
        self.change(pod, -1);
        for port in &pod.host_ports {
            if let Some(count) = self.host_ports.get_mut(port) {
                *count -= 1;
                if *count == 0 {
                    self.host_ports.remove(port);
                }
            }
        }
    }

    /// Returns the ports that pods have on this node.
    pub fn host_ports(&self) -> impl Iterator<Item = &HostPort> {
        self.host_ports.keys()
    }

    /// True if a pod of this node has a port that conflicts with `wanted`.
    pub fn port_taken(&self, wanted: &HostPort) -> bool {
        let first = HostPort {
            port: wanted.port,
            protocol: String::new(),
            ip: String::new(),
        };
        self.host_ports
            .range(first..)
            .take_while(|(held, _)| held.port == wanted.port)
            .any(|(held, _)| held.conflicts(wanted))
    }

    /// Sums wrap and do not saturate, so that a removal undoes exactly what the addition did.
    fn change(&mut self, pod: &PodRequest, sign: i64) {
        let shift = |sum: i64, amount: i64| sum.wrapping_add(sign * amount.clamp(0, COUNTED_REQUEST_MAX));
        self.resources.combine(&pod.resources, shift);
        self.scored_milli_cpu = shift(self.scored_milli_cpu, pod.scored_milli_cpu);
        self.scored_memory_bytes = shift(self.scored_memory_bytes, pod.scored_memory_bytes);
    }
}

/// True if two versions of a pod with the same spec have the same needs. Most reports of nodes change no resources.
pub fn need_the_same(old: &Pod, new: &Pod) -> bool {
    let is_same = |one: &[ContainerStatus], other: &[ContainerStatus]| {
        let mut pairs = one.iter().zip(other);
        one.len() == other.len()
            && pairs.all(|(one, other)| {
                one.name == other.name
                    && one.allocated_resources == other.allocated_resources
                    && one.resources == other.resources
            })
    };
    let (before, after) = (pods::status(old), pods::status(new));
    let are_same = is_same(&before.container_statuses, &after.container_statuses)
        && is_same(&before.init_container_statuses, &after.init_container_statuses)
        && before.allocated_resources == after.allocated_resources
        && before.resources == after.resources
        && pods::is_resize_infeasible(old) == pods::is_resize_infeasible(new);
    are_same || PodRequest::of(old) == PodRequest::of(new)
}

/// Returns the request of a container with what its node has granted, and what it has.
fn resized_request(pod: &Pod, container: &Container) -> Resources {
    let asked = container_request(container);
    let Some(status) = pods::container_status(pod, &container.name) else {
        return asked;
    };
    while_resized(pod, asked, &status.allocated_resources, status.resources.as_ref())
}

fn while_resized(
    pod: &Pod,
    asked: Resources,
    granted: &BTreeMap<String, Quantity>,
    present: Option<&ResourceRequirements>,
) -> Resources {
    let mut has = Resources::from_list(granted);
    if let Some(resources) = present {
        has = has.max(&Resources::from_list(&resources.requests));
    }
    // A request that can never be granted does not count. A node that grants nothing reports nothing.
    if pods::is_resize_infeasible(pod) && !granted.is_empty() {
        return has;
    }
    asked.max(&has)
}

fn container_request(container: &Container) -> Resources {
    container.resources.as_ref().map_or_else(Resources::default, requested)
}

/// Returns the requests. A resource with only a limit requests its limit.
fn requested(requirements: &ResourceRequirements) -> Resources {
    if requirements
        .limits
        .keys()
        .all(|name| requirements.requests.contains_key(name))
    {
        return Resources::from_list(&requirements.requests);
    }
    let mut list = requirements.limits.clone();
    list.extend(requirements.requests.clone());
    Resources::from_list(&list)
}
