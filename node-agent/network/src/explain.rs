//! Explains which way a connection takes: name, service, endpoints, and the network policies of both ends.
//!
//! The answers come from the same pure functions that decide what agents write to the kernel and what they answer to DNS
//! queries. So an explanation cannot differ from what happens, as long as the given state is the agents' own.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::dns::zone::{Found, Record, Selection, Wanted, look_up};
use super::local::{LocalPod, LocalPods};
use super::plan::Protocol;
use super::plan::pod_table::PodPlan;
use super::plan::policies::{Direction, isolating};
use super::plan::services::{Front, LocalNodes, Target, fronts};
use super::plan::table::Family;
use super::plan::walk::{Packet, is_forwarded};
use super::state::{Changes, NetworkState};

/// Names with fewer dots are looked up in the search domains first: `ndots` in pods.
const SEARCH_BELOW_DOTS: usize = 5;
/// Aliases that are followed, as the DNS server does.
const ALIASES_MAX: usize = 8;

/// Answer of the cluster's DNS to a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// The name has addresses.
    Found {
        /// The name with its search domain, then the names that it is an alias of.
        names: Vec<String>,
        /// The addresses.
        addresses: Vec<IpAddr>,
        /// Namespace and name of the service that the last name belongs to.
        service: Option<(String, String)>,
    },
    /// The last name is not one of the cluster: the node's own name servers are asked.
    Elsewhere {
        /// The same as above.
        names: Vec<String>,
    },
    /// No such name exists.
    Missing {
        /// The names that were tried.
        tried: Vec<String>,
    },
}

/// Looks up a name as a pod of a namespace does, with its search domains.
#[must_use]
pub fn resolve(state: &NetworkState, namespace: &str, name: &str) -> Resolution {
    let domain = &state.settings.cluster_domain;
    let searches = [
        format!("{namespace}.svc.{domain}"),
        format!("svc.{domain}"),
        domain.clone(),
    ];
    let plain = name.trim_end_matches('.').to_lowercase();
    let searched = searches.iter().map(|search| format!("{plain}.{search}"));
    let candidates: Vec<String> = if name.ends_with('.') {
        vec![plain]
    } else if plain.matches('.').count() >= SEARCH_BELOW_DOTS {
        [plain.clone()].into_iter().chain(searched).collect()
    } else {
        searched.chain([plain.clone()]).collect()
    };
    for candidate in &candidates {
        if let Some(found) = follow(state, candidate) {
            return found;
        }
    }
    Resolution::Missing { tried: candidates }
}

/// Follows a full name and its aliases; `None` if there is no address.
fn follow(state: &NetworkState, name: &str) -> Option<Resolution> {
    let mut names = vec![name.to_owned()];
    for _ in 0..ALIASES_MAX {
        let last = names.last()?;
        let labels: Vec<String> = last.split('.').map(str::to_owned).collect();
        match look_up(state, &labels, &mut Selection::all(Wanted::Addresses)) {
            Found::Unknown | Found::Nothing => return None,
            Found::Elsewhere => return Some(Resolution::Elsewhere { names }),
            Found::Alias(target) => names.push(target),
            Found::Records(records) => {
                let addresses = records.iter().filter_map(|record| match record {
                    Record::Address(address) => Some(*address),
                    Record::Service { .. }
                    | Record::Pointer(_)
                    | Record::Text(_)
                    | Record::Authority
                    | Record::NameServer
                    | Record::Foreign { .. } => None,
                });
                let addresses: Vec<IpAddr> = addresses.collect();
                let service = service_of(&labels, &state.settings.cluster_domain);
                return (!addresses.is_empty()).then_some(Resolution::Found {
                    names,
                    addresses,
                    service,
                });
            }
        }
    }
    None
}

/// Namespace and name of the service in `NAME.NAMESPACE.svc.DOMAIN`, also with a host name before it.
fn service_of(labels: &[String], domain: &str) -> Option<(String, String)> {
    let end = labels.len().checked_sub(domain.split('.').count())?;
    match &labels[..end] {
        [.., name, namespace, kind] if kind == "svc" => Some((namespace.clone(), name.clone())),
        _ => None,
    }
}

/// Returns the target for callers on a node at an address of a service; `None` if no service answers there.
#[must_use]
pub fn target_at(state: &NetworkState, node: &str, front: Front) -> Option<((String, String), Target)> {
    let own = state.nodes.get(node);
    let own = own.into_iter().flat_map(|node| &node.addresses);
    let machine: BTreeSet<IpAddr> = own.filter_map(|text| text.parse().ok()).collect();
    let local = LocalNodes::find(&state.nodes, node, &machine);
    state.services.iter().find_map(|(name, service)| {
        let found = fronts(service, &local)
            .into_iter()
            .find(|(known, target)| *known == front && !target.is_direct)?;
        Some((name.clone(), found.1))
    })
}

/// Decision of network policies about one end of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Policies that isolate the pod in this direction, as `NAMESPACE/NAME`.
    pub isolating: Vec<String>,
    /// Policies that allow the connection.
    pub allowing: Vec<String>,
}

impl Verdict {
    /// True if the connection passes this end.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        self.isolating.is_empty() || !self.allowing.is_empty()
    }
}

/// A new connection between two addresses, after the service has chosen the endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    /// The caller's address.
    pub source: IpAddr,
    /// The address and port that answer.
    pub destination: SocketAddr,
    /// The transport protocol.
    pub protocol: Protocol,
}

/// Returns what the network policies of a pod say about a connection from it or to it.
#[must_use]
pub fn judge(state: &NetworkState, pod: &LocalPod, direction: Direction, connection: Connection) -> Verdict {
    let ends = [connection.source, connection.destination.ip()];
    if ends[0] == ends[1] {
        // A pod always reaches itself.
        return Verdict::default();
    }
    let is_end = |text: &String| text.parse().is_ok_and(|address: IpAddr| ends.contains(&address));
    let peers = state.pods.iter().filter(|(_, pod)| pod.addresses.iter().any(is_end));
    let mut alone = NetworkState {
        revision: state.revision,
        settings: state.settings.clone(),
        pods: peers.map(|(name, pod)| (name.clone(), pod.clone())).collect(),
        ..NetworkState::default()
    };
    let pods: Arc<LocalPods> = Arc::new([(String::new(), Arc::new(pod.clone()))].into());
    let packet = Packet {
        source: connection.source,
        destination: connection.destination,
        protocol: connection.protocol,
        is_from_host: false,
    };
    let mut verdict = Verdict::default();
    for policy in isolating(state, pod, direction) {
        let name = (policy.namespace.clone(), policy.name.clone());
        let title = format!("{}/{}", name.0, name.1);
        alone.policies = [(name, policy.clone())].into();
        let mut plan = PodPlan::new("");
        let all = Changes {
            all: true,
            ..Changes::default()
        };
        plan.update(&alone, &all, &pods);
        let family = Family::of(connection.destination.ip());
        let mut tables = plan.tables().filter(|table| table.family == family);
        if tables.all(|table| is_forwarded(table, packet)) {
            verdict.allowing.push(title.clone());
        }
        verdict.isolating.push(title);
    }
    verdict
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::{NetworkPolicyRules, NetworkService, NetworkServicePort};

    use super::super::plan::cases::{A, B, CLUSTER_IP, address, state};
    use super::super::plan::policy_worlds::{World, local_pod};
    use super::*;

    #[test]
    fn verdicts_agree_with_what_policies_say() {
        for seed in 0..100 {
            let world = World::new(seed);
            for (from, to, protocol, port) in World::calls() {
                let connection = Connection {
                    source: address(from),
                    destination: SocketAddr::new(address(to), port),
                    protocol,
                };
                let passes = |own: &str, direction| {
                    // Other nodes judge their own pods.
                    ![A, B].contains(&own) || judge(&world.state, &local_pod(own), direction, connection).is_allowed()
                };
                assert_eq!(
                    passes(from, Direction::Egress) && passes(to, Direction::Ingress),
                    world.allows(from, to, protocol, port),
                    "seed {seed}: {from} -> {to} {protocol:?} {port}\n{:#?}",
                    world.state.policies
                );
            }
        }
    }

    #[test]
    fn the_deciding_policies_are_named() {
        let mut state = state([]);
        let policy = |name: &str, is_open: bool| {
            let rule = trireme_proto::v1::NetworkPolicyRule {
                any_peer: true,
                ..Default::default()
            };
            let policy = NetworkPolicyRules {
                namespace: "default".into(),
                name: name.into(),
                isolates_ingress: true,
                ingress: if is_open { vec![rule] } else { Vec::new() },
                ..NetworkPolicyRules::default()
            };
            (("default".to_owned(), name.to_owned()), policy)
        };
        let connection = Connection {
            source: address(A),
            destination: SocketAddr::new(address(B), 8080),
            protocol: Protocol::Tcp,
        };
        let judged = |state: &NetworkState| judge(state, &local_pod(B), Direction::Ingress, connection);
        assert_eq!(judged(&state), Verdict::default());
        state.policies = [policy("deny", false)].into();
        assert!(!judged(&state).is_allowed());
        state.policies.extend([policy("open", true)]);
        let verdict = judged(&state);
        assert_eq!(verdict.isolating, ["default/deny", "default/open"]);
        assert_eq!(verdict.allowing, ["default/open"]);
    }

    fn shop() -> NetworkState {
        let service = |name: &str| NetworkService {
            namespace: "shop".into(),
            name: name.into(),
            is_proxied: true,
            ports: vec![NetworkServicePort {
                port: 80,
                protocol: "TCP".into(),
                ..NetworkServicePort::default()
            }],
            ..NetworkService::default()
        };
        let web = NetworkService {
            cluster_ips: vec![CLUSTER_IP.into()],
            ..service("web")
        };
        let alias = NetworkService {
            external_name: "web.shop.svc.cluster.local".into(),
            ..service("alias")
        };
        let outside = NetworkService {
            external_name: "example.org".into(),
            ..service("outside")
        };
        let mut state = state([]);
        state.settings.cluster_domain = "cluster.local".into();
        state.services = [web, alias, outside]
            .map(|service| (("shop".to_owned(), service.name.clone()), service))
            .into();
        state.revision = 1;
        state
    }

    #[test]
    fn names_are_searched_as_in_pods() {
        let state = shop();
        let short = |resolution: Resolution| match resolution {
            Resolution::Found { names, service, .. } => {
                format!("{} {}", names.join(">"), service.unwrap_or_default().1)
            }
            Resolution::Elsewhere { names } => format!("elsewhere {}", names.join(">")),
            Resolution::Missing { tried } => format!("missing after {}", tried.len()),
        };
        let full = "web.shop.svc.cluster.local";
        for (namespace, name, expected) in [
            ("shop", "web", format!("{full} web")),
            ("other", "web.shop", format!("{full} web")),
            ("other", full, format!("{full} web")),
            ("shop", "alias", format!("alias.shop.svc.cluster.local>{full} web")),
            (
                "shop",
                "outside",
                "elsewhere outside.shop.svc.cluster.local>example.org".into(),
            ),
            ("shop", "example.org", "elsewhere example.org".into()),
            ("other", "web.shop.svc.cluster.local.", format!("{full} web")),
            ("other", "none.shop.svc.cluster.local.", "missing after 1".into()),
        ] {
            assert_eq!(
                short(resolve(&state, namespace, name)),
                expected,
                "{name} in {namespace}"
            );
        }
    }

    #[test]
    fn an_address_leads_to_its_service() {
        let front = |port| Front {
            address: address(CLUSTER_IP),
            protocol: Protocol::Tcp,
            port,
        };
        let (name, target) = target_at(&shop(), "here", front(80)).unwrap();
        assert_eq!((name.1.as_str(), target.is_served), ("web", false));
        assert_eq!(target_at(&shop(), "here", front(81)), None);
    }
}
