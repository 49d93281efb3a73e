//! Follows a connection through the cluster's network, from the objects alone. Pure.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use trireme_apiserver::page::{ConnectionOutcome, ConnectionPath, MayList, PathEndpoint};
use trireme_cli_runtime::output::table::{Table, harmless};
use trireme_diagnosis::pods::problem;
use trireme_kinds::facts::{pods, selectors};
use trireme_kinds::kind::{Kind, metadata_of};
use trireme_kinds::object::ObjectKey;
use trireme_network::explain::{Connection, Resolution, Verdict, judge, resolve, target_at};
use trireme_network::local::LocalPod;
use trireme_network::plan::Protocol;
use trireme_network::plan::policies::{Direction, isolating};
use trireme_network::plan::services::Front;
use trireme_network::range::AddressRange;
use trireme_network::state::{NetworkState, SharedNetwork};
use trireme_proto::api::core::v1::{Namespace, Node, Pod, Service};
use trireme_proto::api::discovery::v1::EndpointSlice;
use trireme_proto::api::networking::v1::NetworkPolicy;
use trireme_proto::v1::NetworkMessage;
use trireme_world::World;
use trireme_world::network::state::NetworkState as ServerState;

use super::{Host, Target};

/// Revision of the state. It shows one moment, not a history.
const REVISION: i64 = 1;
/// Port of a target that names none and has none.
const USUAL_PORT: u16 = 80;

/// The way of a connection so far.
#[derive(Debug, Default)]
struct Path(ConnectionPath);

impl Path {
    fn step(&mut self, name: &'static str, text: impl Into<String>) {
        self.0.steps.push((name, text.into()));
    }

    fn end_with(mut self, outcome: ConnectionOutcome, result: impl Into<String>) -> ConnectionPath {
        (self.0.outcome, self.0.result) = (outcome, result.into());
        self.0
    }

    /// Ends a way of which the objects do not tell whether a connection arrives.
    fn end(self, result: impl Into<String>) -> ConnectionPath {
        self.end_with(ConnectionOutcome::Unknown, result)
    }

    fn stop(self, result: impl Into<String>) -> ConnectionPath {
        self.end_with(ConnectionOutcome::Stopped, result)
    }
}

/// The objects that the caller may see, and the lists that it may read.
#[derive(Clone, Copy)]
struct Visible<'a> {
    world: &'a World,
    may_list: MayList<'a>,
}

impl Visible<'_> {
    /// Returns the text that replaces a verdict if the caller may not list a kind in a namespace, or in all if it is empty.
    /// The text depends on no hidden object.
    fn doubt<K: Kind>(self, namespace: &str) -> Option<String> {
        let info = &K::INFO;
        if (self.may_list)(info, namespace) {
            return None;
        }
        let place = match (info.namespaced, namespace) {
            (false, _) => String::new(),
            (true, "") => " in all namespaces".to_owned(),
            (true, name) => format!(" in namespace {name}"),
        };
        Some(format!("unknown, because you may not list {}{place}", info.plural))
    }

    /// Returns the doubt about a name for which no service was found.
    fn doubt_about_name(self, namespace: &str, name: &str) -> Option<String> {
        let service = self.world.get::<Service>(&ObjectKey::new(namespace, name));
        let spec = service.and_then(|service| service.spec.as_ref());
        let is_alias = spec.is_some_and(|spec| !spec.external_name.is_empty());
        let namespace = if is_alias || name.contains('.') { "" } else { namespace };
        self.doubt::<Service>(namespace)
            .or_else(|| self.doubt::<EndpointSlice>(namespace))
    }

    /// Returns the doubt about policies that block a connection: their rules can select namespaces by hidden labels.
    fn doubt_about_block(self, verdict: &Verdict) -> Option<String> {
        let selects_namespaces = |title: &str| {
            let (namespace, name) = title.split_once('/')?;
            let policy = self.world.get::<NetworkPolicy>(&ObjectKey::new(namespace, name))?;
            let spec = policy.spec.as_ref()?;
            let incoming = spec.ingress.iter().flat_map(|rule| &rule.from);
            let mut peers = incoming.chain(spec.egress.iter().flat_map(|rule| &rule.to));
            Some(peers.any(|peer| peer.namespace_selector.is_some()))
        };
        let mut titles = verdict.isolating.iter();
        let needs_labels = titles.any(|title| selects_namespaces(title.as_str()) == Some(true));
        self.doubt::<Namespace>("").filter(|_| needs_labels)
    }
}

pub(super) fn render(path: &ConnectionPath) -> String {
    let line = |(name, text): &(&str, String)| format!("{:<10}{}\n", format!("{name}:"), harmless(text.clone()));
    let mut text: String = path.steps.iter().map(line).collect();
    if !path.endpoints.is_empty() {
        let mut table = Table::new(["Endpoint", "Pod", "Node", "Policies"]);
        for row in &path.endpoints {
            table.row([&row.address, &row.pod, &row.node, &row.policies].map(String::as_str));
        }
        text.push_str(&format!("\n{}\n", table.render(true)));
    }
    text + &line(&("Result", path.result.clone()))
}

/// The pod that connects, or one that answers.
struct End {
    title: String,
    node: String,
    /// `None` for pods on the network of their node, which policies leave alone.
    local: Option<LocalPod>,
}

impl End {
    fn of(pod: &Pod) -> Self {
        let (meta, spec) = (metadata_of(pod), pods::spec(pod));
        Self {
            title: format!("{}/{}", meta.namespace, meta.name),
            node: spec.node_name.clone(),
            local: (!spec.host_network).then(|| LocalPod::new(pod, addresses(pod))),
        }
    }
}

fn addresses(pod: &Pod) -> Vec<IpAddr> {
    let addresses = pods::addresses(pod).into_iter();
    addresses.filter_map(|text| text.parse().ok()).collect()
}

/// The state that agents would receive of these objects.
fn agents_state(world: &World) -> SharedNetwork {
    let mut server = ServerState::default();
    server.apply(server.prepare_all(world), REVISION);
    let network = SharedNetwork::default();
    network.receive(NetworkMessage {
        complete: true,
        revision: REVISION,
        entries: server.since(None).entries,
        more: false,
    });
    network
}

/// Follows a connection from a pod to a target. Without a target it tells what policies say about the pod.
pub(super) fn explain(world: &World, may_list: MayList<'_>, source: &Pod, target: Option<&Target>) -> ConnectionPath {
    let visible = Visible { world, may_list };
    let mut path = Path::default();
    let from = End::of(source);
    let own = addresses(source);
    let texts: Vec<String> = own.iter().map(ToString::to_string).collect();
    let Some(first) = own.first() else {
        path.step("From", format!("pod {}", from.title));
        let cause = problem(source).map_or(String::new(), |problem| format!(": {}", problem.cause));
        return path.stop(format!("the pod has no address{cause}"));
    };
    path.step(
        "From",
        format!("pod {} ({}) on node {}", from.title, texts.join(", "), from.node),
    );
    if first.is_loopback() {
        return path.end(
            "the pod is a plain process on its machine's own network: names of services do not resolve, network policies do \
             not apply, and cluster IPs work only if the agent runs as root",
        );
    }
    let network = agents_state(world);
    let state = network.read();
    match target {
        Some(target) => follow(visible, &state, &from, source, target, path),
        None => overview(visible, &state, &from, source, path),
    }
}

fn overview(visible: Visible<'_>, state: &NetworkState, from: &End, pod: &Pod, mut path: Path) -> ConnectionPath {
    let Some(local) = &from.local else {
        return path.end("the pod uses the network of its node, so network policies do not apply to it");
    };
    let meta = metadata_of(pod);
    let selects = |service: &&Service| {
        let selector = service.spec.as_ref().map(|spec| &spec.selector);
        selector.is_some_and(|selector| !selector.is_empty() && selectors::contains(&meta.labels, selector))
    };
    let services = visible.world.list::<Service>(&meta.namespace).filter(selects);
    let services: Vec<&str> = services.map(|service| metadata_of(service).name.as_str()).collect();
    path.step(
        "Services",
        if services.is_empty() {
            let doubt = visible.doubt::<Service>(&meta.namespace);
            doubt.unwrap_or_else(|| "no service selects it".to_owned())
        } else {
            services.join(", ")
        },
    );
    if let Some(doubt) = visible.doubt::<NetworkPolicy>(&meta.namespace) {
        return path.end(doubt);
    }
    let mut is_isolated = false;
    for (name, direction) in [("Incoming", Direction::Ingress), ("Outgoing", Direction::Egress)] {
        let policies = isolating(state, local, direction);
        let policies: Vec<String> = policies.iter().map(|policy| policy.name.clone()).collect();
        is_isolated |= !policies.is_empty();
        path.step(
            name,
            if policies.is_empty() {
                "all connections are allowed: no network policy isolates the pod".to_owned()
            } else {
                format!("only what these network policies allow: {}", policies.join(", "))
            },
        );
    }
    path.end(if is_isolated {
        "name a target to see whether a connection to it is allowed"
    } else {
        "no network policy stops connections of this pod at its own end"
    })
}

/// True if the pod asks the cluster's DNS.
fn asks_cluster_dns(pod: &Pod) -> bool {
    let spec = pods::spec(pod);
    match spec.dns_policy.as_str() {
        "ClusterFirst" | "" => !spec.host_network,
        policy => policy == "ClusterFirstWithHostNet",
    }
}

fn follow(
    visible: Visible<'_>,
    state: &NetworkState,
    from: &End,
    source: &Pod,
    target: &Target,
    mut path: Path,
) -> ConnectionPath {
    let (world, own_namespace) = (visible.world, metadata_of(source).namespace.as_str());
    let found: Vec<IpAddr> = match &target.host {
        Host::Address(address) => vec![*address],
        Host::Pod(name) => {
            let key = ObjectKey::new(own_namespace, name.as_str());
            let Some(pod) = world.get::<Pod>(&key) else {
                return match visible.doubt::<Pod>(own_namespace) {
                    Some(doubt) => path.end(doubt),
                    None => path.stop(format!("there is no pod {key}")),
                };
            };
            path.step("To", format!("pod {key}"));
            addresses(pod)
        }
        Host::Name(name) => {
            if !asks_cluster_dns(source) {
                let policy = &pods::spec(source).dns_policy;
                return path.stop(format!(
                    "the pod does not ask the cluster's DNS for {name}, because its dnsPolicy is {policy}"
                ));
            }
            let resolution = resolve(state, own_namespace, name);
            if !matches!(resolution, Resolution::Found { .. })
                && let Some(doubt) = visible.doubt_about_name(own_namespace, name)
            {
                return path.end(doubt);
            }
            match resolution {
                Resolution::Found { names, addresses, .. } => {
                    let texts: Vec<String> = addresses.iter().map(ToString::to_string).collect();
                    path.step("Name", format!("{} -> {}", names.join(" -> "), texts.join(", ")));
                    addresses
                }
                Resolution::Elsewhere { names } => {
                    return path.end(format!(
                        "{} is not a name of the cluster{}; the name servers of node {} are asked for it",
                        names.join(" -> "),
                        if name.contains('.') {
                            ""
                        } else {
                            ", and no service here has this name"
                        },
                        from.node
                    ));
                }
                Resolution::Missing { tried } => {
                    return path.stop(format!(
                        "the name does not resolve: no service with a ready pod is called {}",
                        tried.first().map_or(name.as_str(), String::as_str)
                    ));
                }
            }
        }
    };
    let own = addresses(source);
    let same_family = |address: &&IpAddr| own.iter().any(|own| own.is_ipv4() == address.is_ipv4());
    let reachable: Vec<IpAddr> = found.iter().filter(same_family).copied().collect();
    let Some(first) = reachable.first() else {
        return path.stop("the pod and its target have no address of the same family (IPv4 or IPv6)");
    };
    let port = target
        .port
        .or_else(|| known_port(state, world, *first))
        .unwrap_or(USUAL_PORT);
    let front = Front {
        address: *first,
        protocol: target.protocol,
        port,
    };
    let named = format!("{port}/{}", protocol_name(target.protocol));
    let endpoints: Vec<SocketAddr> = match target_at(state, &from.node, front) {
        Some(((namespace, name), service)) => {
            path.step("Service", format!("{namespace}/{name}, port {named}"));
            if let Some(doubt) = visible.doubt::<EndpointSlice>(&namespace) {
                return path.end(doubt);
            }
            if service.endpoints.is_empty() && service.is_served {
                return path.stop(format!(
                    "dropped: internalTrafficPolicy is Local, and no ready pod of the service is on node {}",
                    from.node
                ));
            }
            if service.endpoints.is_empty() {
                return path.stop(format!(
                    "refused: no pod of the service is ready; see `trireme describe service {name} -n {namespace}`"
                ));
            }
            service.endpoints
        }
        None => {
            let text = first.to_string();
            let is_of_service = state
                .services
                .values()
                .any(|service| service.cluster_ips.contains(&text));
            if !is_of_service
                && let Some(doubt) = visible.doubt::<Service>("")
                && pod_at(world, *first).is_none()
            {
                return path.end(doubt);
            }
            if let Some((outcome, result)) = without_service(state, *first) {
                return path.end_with(outcome, format!("{result} (asked for {first}, port {named})"));
            }
            // The name of a headless service has the addresses of several pods.
            reachable
                .iter()
                .map(|address| SocketAddr::new(*address, port))
                .collect()
        }
    };
    judge_endpoints(visible, state, from, source, (&endpoints, target.protocol), path)
}

fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "TCP",
        Protocol::Udp => "UDP",
        Protocol::Sctp => "SCTP",
    }
}

/// The first port of the service or pod with an address.
fn known_port(state: &NetworkState, world: &World, address: IpAddr) -> Option<u16> {
    let text = address.to_string();
    let mut services = state.services.values();
    let of_service =
        services.find(|service| service.cluster_ips.contains(&text) || service.load_balancer_ips.contains(&text));
    if let Some(port) = of_service.and_then(|service| service.ports.first()) {
        return u16::try_from(port.port).ok();
    }
    let pod = pod_at(world, address)?;
    let mut ports = pods::spec(pod).containers.iter().flat_map(|container| &container.ports);
    u16::try_from(ports.next()?.container_port).ok()
}

/// Explains an address of the service range at which nothing answers; `None` for other addresses.
fn without_service(state: &NetworkState, address: IpAddr) -> Option<(ConnectionOutcome, String)> {
    let ranges = state.settings.service_cidrs.iter();
    let mut ranges = ranges.filter_map(|text| text.parse::<AddressRange>().ok());
    if !ranges.any(|range| range.contains(address)) {
        return None;
    }
    let text = address.to_string();
    if state.settings.dns_addresses.contains(&text) {
        let result = "the node itself answers here, for DNS queries at port 53";
        return Some((ConnectionOutcome::Unknown, result.to_owned()));
    }
    let service = state
        .services
        .values()
        .find(|service| service.cluster_ips.contains(&text));
    let result = match service {
        None => "dropped: no service has this address".to_owned(),
        Some(service) => {
            let ports = service
                .ports
                .iter()
                .map(|port| format!("{}/{}", port.port, port.protocol));
            let ports = ports.collect::<Vec<_>>().join(", ");
            format!(
                "refused: service {}/{} has only the ports {ports}",
                service.namespace, service.name
            )
        }
    };
    Some((ConnectionOutcome::Stopped, result))
}

fn pod_at(world: &World, address: IpAddr) -> Option<&Pod> {
    world
        .list::<Pod>("")
        .find(|pod| !pods::is_finished(pod) && !pods::spec(pod).host_network && addresses(pod).contains(&address))
}

fn judge_endpoints(
    visible: Visible<'_>,
    state: &NetworkState,
    from: &End,
    source: &Pod,
    (endpoints, protocol): (&[SocketAddr], Protocol),
    mut path: Path,
) -> ConnectionPath {
    let own = addresses(source);
    let mut blockers = BTreeSet::new();
    let mut allowed = 0;
    for endpoint in endpoints {
        let own = own.iter().find(|own| own.is_ipv4() == endpoint.is_ipv4());
        let connection = Connection {
            source: own.copied().unwrap_or(endpoint.ip()),
            destination: *endpoint,
            protocol,
        };
        let to = pod_at(visible.world, endpoint.ip()).map(End::of);
        let (passes, text) = verdict(visible, state, from, to.as_ref(), connection, &mut blockers);
        allowed += usize::from(passes == Some(true));
        let (pod, node) = to.map_or(("-".to_owned(), "-".to_owned()), |to| (to.title, to.node));
        path.0.endpoints.push(PathEndpoint {
            address: endpoint.to_string(),
            pod,
            node,
            policies: text,
            is_allowed: passes,
        });
    }
    let undecided = path.0.endpoints.iter().find(|endpoint| endpoint.is_allowed.is_none());
    if let Some(doubt) = undecided.map(|endpoint| endpoint.policies.clone()) {
        return path.end(doubt);
    }
    let blockers = blockers.into_iter().collect::<Vec<_>>().join(", ");
    let total = endpoints.len();
    let outcome = match allowed {
        0 => ConnectionOutcome::Stopped,
        some if some < total => ConnectionOutcome::Partly,
        _ => ConnectionOutcome::Open,
    };
    let result = match (allowed, total) {
        (0, _) => format!("blocked by network policies: {blockers}"),
        (allowed, total) if allowed < total => {
            format!("{allowed} of {total} endpoints can be reached; network policies block the others: {blockers}")
        }
        (_, 1) => "nothing stops this connection".to_owned(),
        (_, total) => format!("nothing stops this connection; each goes to one of {total} endpoints"),
    };
    path.end_with(outcome, result)
}

/// Judges both ends of a connection, and notes the policies that block it. Gives no verdict if hidden objects can change it.
fn verdict(
    visible: Visible<'_>,
    state: &NetworkState,
    from: &End,
    to: Option<&End>,
    connection: Connection,
    blockers: &mut BTreeSet<String>,
) -> (Option<bool>, String) {
    // Policies never stop traffic between a pod and its own node.
    let own_node = state.nodes.get(&from.node);
    let destination = connection.destination.ip().to_string();
    let is_own_node = own_node.is_some_and(|node| node.addresses.contains(&destination));
    let sender = from.local.as_ref().filter(|_| !is_own_node);
    let is_from_own_node = from.local.is_none() && to.is_some_and(|to| to.node == from.node);
    let receiver = to.and_then(|to| to.local.as_ref()).filter(|_| !is_from_own_node);
    // The address can belong to a hidden pod, which has policies and which rules can select.
    let is_stranger = to.is_none() && !is_own_node;
    let mut doubt = visible.doubt::<Pod>("").filter(|_| is_stranger);
    let of_stranger = doubt
        .clone()
        .or_else(|| visible.doubt::<Node>(""))
        .filter(|_| is_stranger);
    let mut parts = Vec::new();
    for (local, side, direction) in [
        (sender, Direction::Egress, "outgoing"),
        (receiver, Direction::Ingress, "incoming"),
    ] {
        let Some(local) = local else { continue };
        let verdict = judge(state, local, side, connection);
        let mut own_doubt = visible.doubt::<NetworkPolicy>(&local.namespace);
        if own_doubt.is_none() && !verdict.is_allowed() {
            own_doubt = of_stranger.clone().or_else(|| visible.doubt_about_block(&verdict));
        }
        if own_doubt.is_some() {
            // The other end can still block the connection for certain.
            doubt = own_doubt;
        } else if verdict.is_allowed() {
            parts.extend(
                verdict
                    .allowing
                    .iter()
                    .map(|policy| format!("{direction} allowed by {policy}")),
            );
        } else {
            blockers.extend(verdict.isolating.iter().cloned());
            let policies = verdict.isolating.join(", ");
            let pod = format!("{}/{}", local.namespace, local.name);
            return (
                Some(false),
                format!("blocked: no rule for {direction} connections of {pod} in {policies}"),
            );
        }
    }
    match doubt {
        Some(doubt) => (None, doubt),
        None if parts.is_empty() => (Some(true), "none applies".to_owned()),
        None => (Some(true), parts.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use expect_test::expect;
    use serde_json::{Value, json};
    use trireme_apimachinery::kind_info::KindInfo;
    use trireme_world::Mutation;

    use super::*;

    fn world(objects: &[Value]) -> World {
        let mut world = World::new();
        for object in objects {
            let (version, kind) = (object["apiVersion"].as_str().unwrap(), object["kind"].as_str().unwrap());
            let kind = trireme_kinds::by_api_version(version, kind).unwrap();
            let mut object = kind.from_json_value(object.clone()).unwrap();
            object.set_defaults();
            world.apply(Mutation::Put(Arc::from(object)), REVISION);
        }
        world
    }

    fn pod(name: &str, address: &str, node: &str) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": "shop", "labels": {"app": name.split('-').next()}},
            "spec": {"nodeName": node, "containers": [{"name": "main", "ports": [{"name": "http", "containerPort": 8080}]}]},
            "status": {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]},
        })
    }

    fn policy(name: &str, spec: &Value) -> Value {
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"name": name, "namespace": "shop"}, "spec": spec,
        })
    }

    /// Two pods of a service on two nodes, and a client.
    fn shop() -> Vec<Value> {
        let node = |name: &str, address: &str| {
            json!({
                "apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
                "status": {"addresses": [{"type": "InternalIP", "address": address}]},
            })
        };
        let endpoint = |pod: &str, address: &str| json!({"addresses": [address], "conditions": {"ready": true}, "targetRef": {"kind": "Pod", "name": pod}});
        vec![
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}),
            node("node-1", "10.0.0.1"),
            node("node-2", "10.0.0.2"),
            pod("client", "10.128.0.2", "node-1"),
            pod("web-1", "10.128.0.3", "node-1"),
            pod("web-2", "10.128.1.3", "node-2"),
            json!({
                "apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "shop"},
                "spec": {
                    "type": "ClusterIP", "selector": {"app": "web"}, "clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7"],
                    "ports": [{"name": "http", "port": 80, "targetPort": "http"}],
                },
            }),
            json!({
                "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
                "metadata": {"name": "web-1", "namespace": "shop", "labels": {"kubernetes.io/service-name": "web"}},
                "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
                "endpoints": [endpoint("web-1", "10.128.0.3"), endpoint("web-2", "10.128.1.3")],
            }),
        ]
    }

    fn told(objects: &[Value], target: &str) -> String {
        let world = world(objects);
        let source = world.get::<Pod>(&ObjectKey::new("shop", "client")).unwrap();
        let target = Some(target).filter(|text| !text.is_empty());
        let target = target.map(|text| Target::parse(text).unwrap());
        render(&explain(&world, &|_: &KindInfo, _: &str| true, source, target.as_ref()))
    }

    fn result(objects: &[Value], target: &str) -> String {
        let text = told(objects, target);
        text.lines()
            .last()
            .unwrap()
            .trim_start_matches("Result:")
            .trim()
            .to_owned()
    }

    #[test]
    fn a_name_leads_to_endpoints() {
        expect![[r#"
            From:     pod shop/client (10.128.0.2) on node node-1
            Name:     web.shop.svc.cluster.local -> 10.96.0.7
            Service:  shop/web, port 80/TCP

            ENDPOINT          POD          NODE     POLICIES
            10.128.0.3:8080   shop/web-1   node-1   none applies
            10.128.1.3:8080   shop/web-2   node-2   none applies

            Result:   nothing stops this connection; each goes to one of 2 endpoints
        "#]]
        .assert_eq(&told(&shop(), "web"));
    }

    #[test]
    fn the_policy_that_decides_is_named() {
        let mut objects = shop();
        objects.push(policy("deny", &json!({"podSelector": {}, "policyTypes": ["Ingress"]})));
        expect![[r#"
            From:     pod shop/client (10.128.0.2) on node node-1
            Name:     web.shop.svc.cluster.local -> 10.96.0.7
            Service:  shop/web, port 80/TCP

            ENDPOINT          POD          NODE     POLICIES
            10.128.0.3:8080   shop/web-1   node-1   blocked: no rule for incoming connections of shop/web-1 in shop/deny
            10.128.1.3:8080   shop/web-2   node-2   blocked: no rule for incoming connections of shop/web-2 in shop/deny

            Result:   blocked by network policies: shop/deny
        "#]]
        .assert_eq(&told(&objects, "web"));
        let rule = json!({"from": [{"podSelector": {"matchLabels": {"app": "client"}}}], "ports": [{"port": "http"}]});
        let allow =
            json!({"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Ingress"], "ingress": [rule]});
        objects.push(policy("open", &allow));
        assert!(told(&objects, "web").contains("incoming allowed by shop/open"));
        assert_eq!(
            result(&objects, "pod/web-1:8081"),
            "blocked by network policies: shop/deny, shop/open"
        );
        let expected = "only what these network policies allow: deny";
        assert!(told(&objects, "").contains(expected), "{}", told(&objects, ""));
    }

    /// Returns the end of a connection for a caller who may list nothing of one kind.
    fn end_without(kind: &str, objects: &[Value], target: &str) -> (ConnectionOutcome, String) {
        let is_seen = |object: &&Value| object["kind"] != kind || object["metadata"]["name"] == "client";
        let seen: Vec<Value> = objects.iter().filter(is_seen).cloned().collect();
        let world = world(&seen);
        let source = world.get::<Pod>(&ObjectKey::new("shop", "client")).unwrap();
        let may_list = |info: &KindInfo, _: &str| info.kind != kind;
        let path = explain(&world, &may_list, source, Some(&Target::parse(target).unwrap()));
        (path.outcome, path.result)
    }

    #[test]
    fn hidden_objects_that_can_decide_leave_no_verdict() {
        let mut denied = shop();
        denied.push(policy("deny", &json!({"podSelector": {}, "policyTypes": ["Ingress"]})));
        for (kind, target, list) in [
            ("NetworkPolicy", "web", "networkpolicies in namespace shop"),
            ("Service", "web", "services in namespace shop"),
            ("Service", "web.bank", "services in all namespaces"),
            ("Service", "10.96.0.7", "services in all namespaces"),
            ("EndpointSlice", "web", "endpointslices in namespace shop"),
            ("Pod", "web", "pods in all namespaces"),
            ("Pod", "pod/web-1", "pods in namespace shop"),
        ] {
            let expected = (
                ConnectionOutcome::Unknown,
                format!("unknown, because you may not list {list}"),
            );
            assert_eq!(end_without(kind, &shop(), target), expected, "{kind} {target}");
            assert_eq!(end_without(kind, &denied, target), expected, "{kind} {target}");
        }
        assert_eq!(end_without("Node", &shop(), "web").0, ConnectionOutcome::Open);
        assert_eq!(end_without("Namespace", &denied, "web").0, ConnectionOutcome::Stopped);
        let rule = json!({"from": [{"namespaceSelector": {"matchLabels": {"team": "shop"}}}]});
        let by_labels = json!({"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [rule]});
        denied.push(policy("team", &by_labels));
        let (_, text) = end_without("Namespace", &denied, "web");
        assert_eq!(text, "unknown, because you may not list namespaces");
    }

    #[test]
    fn every_end_has_a_reason() {
        let objects = shop();
        for (target, expected) in [
            (
                "10.96.0.7:81",
                "refused: service shop/web has only the ports 80/TCP (asked for 10.96.0.7, port 81/TCP)",
            ),
            (
                "10.96.0.8",
                "dropped: no service has this address (asked for 10.96.0.8, port 80/TCP)",
            ),
            ("pod/none", "there is no pod shop/none"),
            ("pod/web-1", "nothing stops this connection"),
            ("192.0.2.1", "nothing stops this connection"),
            (
                "none.shop.svc.cluster.local.",
                "the name does not resolve: no service with a ready pod is called none.shop.svc.cluster.local",
            ),
            (
                "example.org",
                "example.org is not a name of the cluster; the name servers of node node-1 are asked for it",
            ),
        ] {
            assert_eq!(result(&objects, target), expected, "{target}");
        }
        let without_endpoints = &objects[..objects.len() - 1];
        assert!(result(without_endpoints, "web").starts_with("refused: no pod of the service is ready"));
        let process = [pod("client", "127.6.1.2", "node-1")];
        assert!(result(&process, "web").starts_with("the pod is a plain process"));
        let pending = [pod("client", "", "")];
        assert!(result(&pending, "web").starts_with("the pod has no address"));
    }
}
