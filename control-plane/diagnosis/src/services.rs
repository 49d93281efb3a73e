//! Explains which pods answer for a service, and why the others do not.

use std::collections::BTreeSet;

use trireme_apimachinery::limits::{EXPLAINED_NAMES_MAX, EXPLAINED_PORTS_MAX};
use trireme_kinds::{
    facts::{endpoint_slices::SERVICE_NAME, owners, pods, selectors},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{Pod, Service, ServiceSpec},
    discovery::v1::{Endpoint, EndpointSlice},
    networking::v1::NetworkPolicy,
};
use trireme_world::World;

use super::{Explanation, pods::problem, text};

/// An endpoint of a service, or a selected pod that is none.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EndpointState {
    /// Name of its node; empty if it has none.
    pub node: String,
    /// The pod's name; empty for an endpoint without a pod.
    pub pod: String,
    /// Address with ports, such as `10.1.2.3:8080`; empty if the pod is no endpoint.
    pub address: String,
    /// True if connections go to it.
    pub is_ready: bool,
    /// `ready`, or why it is not.
    pub state: String,
}

/// A network policy that concerns the pods of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyState {
    /// The policy's name.
    pub name: String,
    /// Directions that it isolates, such as `Ingress`.
    pub directions: Vec<String>,
    /// Number of the service's pods that it selects.
    pub pods: usize,
}

/// Returns the endpoints of a service and the selected pods that are none, by node and pod.
pub fn endpoints(world: &World, service: &Service) -> Vec<EndpointState> {
    let meta = metadata_of(service);
    let spec = service.spec.clone().unwrap_or_default();
    let mut found = Vec::new();
    let mut listed = BTreeSet::new();
    for slice in world.with_labels::<EndpointSlice>(&meta.namespace, &[(SERVICE_NAME, &meta.name)]) {
        let ports = SlicePorts::of(&spec, slice);
        for endpoint in &slice.endpoints {
            let target = endpoint.target_ref.as_ref().filter(|target| target.kind == "Pod");
            let name = target.map(|target| target.name.clone()).unwrap_or_default();
            let pod = world.get::<Pod>(&ObjectKey::new(meta.namespace.as_str(), name.as_str()));
            found.push(of_endpoint(&ports, endpoint, name.clone(), pod));
            listed.insert(name);
        }
    }
    let missing = selected(world, service).filter(|pod| !listed.contains(&metadata_of(*pod).name));
    found.extend(missing.map(|pod| EndpointState {
        node: pods::spec(pod).node_name.clone(),
        pod: metadata_of(pod).name.clone(),
        address: String::new(),
        is_ready: false,
        state: why_missing(&spec, pod),
    }));
    found.sort();
    found
}

/// Returns the network policies that select pods of the service.
pub fn policies(world: &World, service: &Service) -> Vec<PolicyState> {
    let policies = world.list::<NetworkPolicy>(&metadata_of(service).namespace);
    let states = policies.map(|policy| {
        let spec = policy.spec.clone().unwrap_or_default();
        let selector = spec.pod_selector.clone().unwrap_or_default();
        let is_selected = |pod: &&Pod| selectors::matches(&selector, &metadata_of(*pod).labels);
        PolicyState {
            name: metadata_of(policy).name.clone(),
            directions: spec.policy_types,
            pods: selected(world, service).filter(is_selected).count(),
        }
    });
    states.filter(|state| state.pods > 0).collect()
}

/// Pods that the service selects; none without a selector.
fn selected<'w>(world: &'w World, service: &'w Service) -> impl Iterator<Item = &'w Pod> {
    let selector = service.spec.as_ref().map(|spec| &spec.selector);
    let selector = selector.filter(|selector| !selector.is_empty());
    let pods = world.list::<Pod>(&metadata_of(service).namespace);
    pods.filter(move |pod| selector.is_some_and(|selector| selectors::contains(&metadata_of(*pod).labels, selector)))
}

/// Comparison of a slice's ports with those of its service. It holds for all endpoints of the slice.
struct SlicePorts {
    /// The first numbers, such as `80,443`.
    numbers: String,
    /// Ports of the service that the slice does not have, as text.
    lacking: Option<String>,
    /// False if all ports of the service are lacking.
    is_usable: bool,
}

impl SlicePorts {
    fn of(spec: &ServiceSpec, slice: &EndpointSlice) -> Self {
        let all: BTreeSet<i32> = slice.ports.iter().filter_map(|port| port.port).collect();
        let mut numbers: Vec<String> = all.iter().take(EXPLAINED_PORTS_MAX).map(ToString::to_string).collect();
        if all.len() > EXPLAINED_PORTS_MAX {
            numbers.push("...".to_owned());
        }
        let offered = slice.ports.iter().map(|port| port.name.as_deref().unwrap_or_default());
        let offered: BTreeSet<&str> = offered.collect();
        let lacking: Vec<String> = spec
            .ports
            .iter()
            .filter(|port| !offered.contains(port.name.as_str()))
            .map(|port| match port.name.as_str() {
                "" => "port without a name".to_owned(),
                name => format!("port {name}"),
            })
            .collect();
        Self {
            numbers: numbers.join(","),
            lacking: (!lacking.is_empty()).then(|| text::list(&lacking, EXPLAINED_NAMES_MAX)),
            is_usable: lacking.len() < spec.ports.len().max(1),
        }
    }
}

fn of_endpoint(ports: &SlicePorts, endpoint: &Endpoint, pod_name: String, pod: Option<&Pod>) -> EndpointState {
    let conditions = endpoint.conditions.unwrap_or_default();
    let is_ready = conditions.ready.unwrap_or(true);
    let is_serving = conditions.serving.unwrap_or(is_ready);
    let address = endpoint.addresses.first().cloned().unwrap_or_default();
    let address = if address.contains(':') {
        format!("[{address}]")
    } else {
        address
    };
    let state = if let Some(lacking) = &ports.lacking {
        format!("the pod does not offer {lacking}")
    } else if conditions.terminating == Some(true) && is_serving {
        "ending; gets connections only if no pod is ready".to_owned()
    } else if conditions.terminating == Some(true) {
        "ending".to_owned()
    } else if is_ready {
        "ready".to_owned()
    } else {
        let cause = pod.and_then(problem).map(|problem| format!(": {}", problem.cause));
        format!("not ready{}", cause.unwrap_or_default())
    };
    EndpointState {
        node: endpoint.node_name.clone().unwrap_or_default(),
        pod: pod_name,
        address: format!("{address}:{}", ports.numbers),
        is_ready: is_ready && ports.is_usable,
        state,
    }
}

/// Explains why a selected pod is no endpoint.
fn why_missing(spec: &ServiceSpec, pod: &Pod) -> String {
    if pods::is_finished(pod) {
        return "missing: the pod has finished".to_owned();
    }
    if owners::is_terminating(pod) {
        return "missing: the pod is being deleted".to_owned();
    }
    let addresses = pods::addresses(pod);
    if addresses.is_empty() {
        let cause = problem(pod).map_or(String::new(), |problem| format!(": {}", problem.cause));
        return format!("missing: the pod has no address{cause}");
    }
    let family = |address: &&str| if address.contains(':') { "IPv6" } else { "IPv4" };
    let fits = |address: &&str| spec.ip_families.iter().any(|wanted| wanted == family(address));
    if !spec.ip_families.is_empty() && !addresses.iter().any(fits) {
        return format!("missing: the pod has no {} address", spec.ip_families.join(" or "));
    }
    "missing: its endpoint is not written yet, or its node was deleted".to_owned()
}

pub(super) fn why(world: &World, service: &Service) -> Explanation {
    let spec = service.spec.clone().unwrap_or_default();
    if spec.r#type == "ExternalName" {
        return Explanation::new(format!("is only a name for {}", spec.external_name));
    }
    let endpoints = endpoints(world, service);
    let (total, ready) = (
        endpoints.len(),
        endpoints.iter().filter(|endpoint| endpoint.is_ready).count(),
    );
    if total == 0 && spec.selector.is_empty() {
        return Explanation::new("has no endpoints: it has no selector, and no EndpointSlice names it");
    }
    if total == 0 {
        let selector: Vec<String> = spec
            .selector
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        return Explanation::new(format!(
            "has no endpoints: no pod has the labels {}",
            selector.join(",")
        ))
        .help("trireme get pods --show-labels");
    }
    let mut answer = Explanation::new(match (ready, total) {
        (1, 1) => "answers: its endpoint is ready".to_owned(),
        (0, 1) => "does not answer: its endpoint is not ready".to_owned(),
        (0, _) => format!("does not answer: none of {total} endpoints is ready"),
        (1, _) => format!("answers, but only 1 of {total} endpoints is ready"),
        (ready, total) if ready == total => format!("answers: all {total} endpoints are ready"),
        _ => format!("answers, but only {ready} of {total} endpoints are ready"),
    });
    let others = endpoints.iter().filter(|endpoint| !endpoint.is_ready);
    answer.facts.extend(
        others
            .take(EXPLAINED_NAMES_MAX)
            .map(|endpoint| format!("pod {}: {}", endpoint.pod, endpoint.state)),
    );
    answer
}
