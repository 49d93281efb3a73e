//! Load balancers without a cloud: which nodes take part, and addresses of the local network that a pool provides.
//!
//! A cluster can have a pool of addresses in the ConfigMap `kube-system/load-balancer-addresses`. Each service then gets
//! addresses of its own, and one node answers for each of them on its link. Another node follows if that one fails.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::RangeInclusive,
};

use trireme_admission::network_settings::{NAMESPACE, POOL_KEY, POOL_NAME, parse_pool};
use trireme_apimachinery::limits::POOL_ADDRESSES_SEARCHED;
use trireme_kinds::{
    facts::{endpoint_slices::SERVICE_NAME, owners, times},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{ConfigMap, Node, Service},
    discovery::v1::EndpointSlice,
};

use super::allocation::weight;
use crate::{Change, World};

/// Class of load balancers that have the nodes' addresses, also if there is a pool.
pub const CLASS: &str = "trireme.io/node-addresses";
/// Label of nodes that take no part in load balancing.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// Number of nodes that watch the holder of an address, and take over without the control plane.
const STANDBY_NODES: usize = 2;
/// Name of the ConfigMap with the cluster settings.
pub const SETTINGS_NAME: &str = "trireme-settings";
/// Its key for the API's virtual IP, which no Service gets.
pub const VIRTUAL_IP_KEY: &str = "virtual-ip";

/// Addresses for load balancers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressPool(Vec<RangeInclusive<IpAddr>>);

impl AddressPool {
    /// The pool of the cluster; `None` without one, and if it cannot be read.
    #[must_use]
    pub fn of(world: &World) -> Option<Self> {
        let map = world.get::<ConfigMap>(&ObjectKey::new(NAMESPACE, POOL_NAME))?;
        Self::parse(map.data.get(POOL_KEY)?)
    }

    fn parse(text: &str) -> Option<Self> {
        parse_pool(text).ok().filter(|ranges| !ranges.is_empty()).map(Self)
    }

    fn contains(&self, address: &IpAddr) -> bool {
        self.0.iter().any(|range| range.contains(address))
    }

    /// The addresses of a family, in order.
    fn addresses(&self, family: &str) -> impl Iterator<Item = IpAddr> {
        let ranges = self.0.iter().filter(move |range| family_of(range.start()) == family);
        ranges
            .flat_map(|range| {
                let next = move |address: &IpAddr| next_address(*address).filter(|next| range.contains(next));
                std::iter::successors(Some(*range.start()), next)
            })
            .take(POOL_ADDRESSES_SEARCHED)
    }
}

fn next_address(address: IpAddr) -> Option<IpAddr> {
    match address {
        IpAddr::V4(address) => Some(Ipv4Addr::from_bits(address.to_bits().checked_add(1)?).into()),
        IpAddr::V6(address) => Some(Ipv6Addr::from_bits(address.to_bits().checked_add(1)?).into()),
    }
}

fn family_of(address: &IpAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}

/// Orders services from the oldest to the youngest.
pub fn age(service: &Service) -> impl Ord + use<> {
    let created = metadata_of(service).creation_timestamp.unwrap_or_default();
    (times::order(created), owners::key_of(service))
}

/// Chooses a service's addresses from the pool: one for each of its address families, as long as there are free ones. It
/// keeps what it has, unless an older service has the same address.
#[must_use]
pub fn addresses_from_pool(world: &World, service: &Service, pool: &AddressPool) -> Vec<IpAddr> {
    let own_age = age(service);
    let others = world.list::<Service>("").filter(|other| is_ours(other));
    let others: Vec<(IpAddr, bool)> = others
        .filter(|other| age(other) != own_age)
        .flat_map(|other| {
            let is_older = age(other) < own_age;
            given_addresses(other).map(move |address| (address, is_older))
        })
        .collect();
    let statuses = world.list::<Node>("").flat_map(|node| &node.status);
    let of_nodes = statuses.flat_map(|status| &status.addresses);
    let of_nodes: BTreeSet<IpAddr> = of_nodes.filter_map(|own| own.address.parse().ok()).collect();
    let settings = world.get::<ConfigMap>(&ObjectKey::new(NAMESPACE, SETTINGS_NAME));
    let virtual_ip: Option<IpAddr> = settings.and_then(|map| map.data.get(VIRTUAL_IP_KEY)?.parse().ok());
    let is_unused = |address: &IpAddr| {
        virtual_ip != Some(*address) && !of_nodes.contains(address) && others.iter().all(|(other, _)| other != address)
    };
    let is_lost = |address: &IpAddr| virtual_ip == Some(*address) || others.contains(&(*address, true));
    let spec = service.spec.clone().unwrap_or_default();
    let wish = wish_of(service);
    // Most services have their addresses already.
    let wishes = LazyCell::new(|| -> BTreeSet<IpAddr> {
        let balanced = world.list::<Service>("").filter(|other| is_ours(other));
        balanced.filter_map(wish_of).collect()
    });
    let families = match spec.ip_families.as_slice() {
        [] => vec!["IPv4".to_owned()],
        families => families.to_vec(),
    };
    let choose = |family: &String| {
        let fits = |address: &IpAddr| family_of(address) == family && pool.contains(address);
        let wish = wish.filter(|address| fits(address) && is_unused(address));
        let unused = || pool.addresses(family).filter(is_unused);
        let present = given_addresses(service).find(|address| fits(address) && !is_lost(address));
        let unwished = || unused().find(|address| !wishes.contains(address));
        wish.or(present).or_else(unwished).or_else(|| unused().next())
    };
    families.iter().filter_map(choose).collect()
}

/// Returns the address that a service asks for.
pub fn wish_of(service: &Service) -> Option<IpAddr> {
    service.spec.as_ref()?.load_balancer_ip.parse().ok()
}

/// The addresses that a service's load balancer has now.
fn given_addresses(service: &Service) -> impl Iterator<Item = IpAddr> {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress = status.into_iter().flat_map(|status| &status.ingress);
    ingress.filter_map(|ingress| ingress.ip.parse().ok())
}

/// Returns the numbers and protocols of the ports that a load balancer has got at the nodes' addresses; none if it has other
/// addresses. Its status lists them at the first address: the owner of a service can change its ports, but not its status.
pub fn granted_ports(service: &Service) -> BTreeSet<(u16, &str)> {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let first = status
        .and_then(|status| status.ingress.first())
        .filter(|_| is_ours(service));
    let ports = first.into_iter().flat_map(|ingress| &ingress.ports);
    ports
        .filter_map(|port| Some((u16::try_from(port.port).ok()?, port.protocol.as_str())))
        .collect()
}

/// Returns the services with a load balancer that a change of another one's addresses concerns: those that still need an
/// address, those that ask for a freed one, and those that chose the same one at the same time.
#[must_use]
pub fn concerned_by(world: &World, old: Option<&Service>, new: Option<&Service>) -> BTreeSet<ObjectKey> {
    let addresses = |service: Option<&Service>| -> BTreeSet<IpAddr> {
        let given = service.filter(|service| is_ours(service)).into_iter();
        given.flat_map(given_addresses).collect()
    };
    let (before, after) = (addresses(old), addresses(new));
    if before == after || AddressPool::of(world).is_none() {
        return BTreeSet::new();
    }
    let is_concerned = |service: &&Service| {
        let families = service.spec.as_ref().map_or(0, |spec| spec.ip_families.len());
        let given = addresses(Some(*service));
        let is_freed = wish_of(service).is_some_and(|wish| before.contains(&wish));
        is_ours(service) && (is_freed || given.len() < families.max(1) || !given.is_disjoint(&after))
    };
    let services = world.list::<Service>("").filter(is_concerned);
    services.map(owners::key_of).collect()
}

/// Returns the addresses for which a node answers on its link (rank 0) or stands by, each with the node's rank.
#[must_use]
pub(crate) fn ranks_of(world: &World, node: &str) -> BTreeMap<IpAddr, u32> {
    let mut ranks = BTreeMap::new();
    let Some(pool) = AddressPool::of(world) else {
        return ranks;
    };
    let nodes = usable_nodes(world);
    for service in world.list::<Service>("").filter(|service| is_ours(service)) {
        let with_endpoints = is_local(service).then(|| nodes_with_endpoints(world, service));
        let takes_part = |name: &&String| with_endpoints.as_ref().is_none_or(|nodes| nodes.contains(*name));
        for address in given_addresses(service).filter(|address| pool.contains(address)) {
            let candidates = nodes.iter().map(|node| &metadata_of(*node).name).filter(takes_part);
            // Rendezvous hashing: if a node fails, only its own addresses move, each to its first standby.
            let text = address.to_string();
            let mut order: Vec<_> = candidates.map(|name| (weight(name, &text), name.as_str())).collect();
            let Some(own) = order.iter().copied().find(|(_, name)| *name == node) else {
                continue;
            };
            order.retain(|other| *other > own);
            if order.len() <= STANDBY_NODES {
                ranks.insert(address, u32::try_from(order.len()).unwrap_or(u32::MAX));
            }
        }
    }
    ranks
}

/// True if a change can move an announced address to another node.
#[must_use]
pub(crate) fn concerns_announcements(change: &Change, world: &World) -> bool {
    if change.of::<ConfigMap>().is_some() {
        return (&*change.key.namespace, &*change.key.name) == (NAMESPACE, POOL_NAME);
    }
    let is_concerned = if let Some((old, new)) = change.of::<Service>() {
        [old, new].into_iter().flatten().any(is_ours)
    } else if let Some((old, new)) = change.of::<Node>() {
        old.map(is_usable) != new.map(is_usable)
    } else if change.of::<EndpointSlice>().is_some() {
        let service = change.latest().metadata().labels.get(SERVICE_NAME);
        let key = service.map(|name| ObjectKey::new(change.key.namespace.as_str(), name.as_str()));
        key.is_some_and(|key| world.get::<Service>(&key).is_some_and(is_local))
    } else {
        false
    };
    is_concerned && AddressPool::of(world).is_some()
}

/// True if the control plane gives the service its load balancer. MetalLB and others also serve those without a class. Once they
/// have written an address, the service is theirs: both sides would otherwise replace it without end.
#[must_use]
pub fn is_ours(service: &Service) -> bool {
    let is_our_class = |class: &Option<String>| match class {
        Some(class) => class == CLASS,
        None => !has_foreign_addresses(service),
    };
    let spec = service.spec.as_ref();
    spec.is_some_and(|spec| spec.r#type == "LoadBalancer" && is_our_class(&spec.load_balancer_class))
}

fn has_foreign_addresses(service: &Service) -> bool {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let mut owners = metadata_of(service).managed_fields.iter();
    owners.any(crate::owns_ingress) && status.is_some_and(|status| !status.ingress.is_empty())
}

/// True if only nodes with endpoints take the traffic of such a service.
#[must_use]
pub fn is_local(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    is_ours(service) && spec.is_some_and(|spec| spec.external_traffic_policy == "Local")
}

/// Names of the nodes with a ready endpoint of a service; without any, those with a terminating one that still serves.
#[must_use]
pub fn nodes_with_endpoints(world: &World, service: &Service) -> BTreeSet<String> {
    let meta = metadata_of(service);
    let own = world.with_labels::<EndpointSlice>(&meta.namespace, &[(SERVICE_NAME, &meta.name)]);
    let (mut ready, mut serving) = (BTreeSet::new(), BTreeSet::new());
    for endpoint in own.into_iter().flat_map(|slice| &slice.endpoints) {
        let conditions = endpoint.conditions.as_ref();
        if conditions.and_then(|conditions| conditions.ready) != Some(false) {
            ready.extend(endpoint.node_name.clone());
        } else if conditions.and_then(|conditions| conditions.serving) == Some(true) {
            serving.extend(endpoint.node_name.clone());
        }
    }
    if ready.is_empty() { serving } else { ready }
}

/// Returns the nodes to which load balancers lead: those that are ready. If none is, they only cannot be heard, as after a
/// failure of the control plane or while the agent of a single node starts again. Then all go on.
#[must_use]
pub fn usable_nodes(world: &World) -> Vec<&Node> {
    let nodes = || world.list::<Node>("");
    let usable: Vec<&Node> = nodes().filter(|node| is_usable(node)).collect();
    if usable.is_empty() {
        nodes().filter(|node| may_take_part(node)).collect()
    } else {
        usable
    }
}

/// True if the node is ready and may take part in load balancing.
#[must_use]
pub fn is_usable(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| &status.conditions);
    let is_ready = conditions.any(|condition| condition.r#type == "Ready" && condition.status == "True");
    is_ready && may_take_part(node)
}

fn may_take_part(node: &Node) -> bool {
    !metadata_of(node).labels.contains_key(EXCLUDED) && !owners::is_terminating(node)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trireme_kinds::kind::Kind;
    use trireme_proto::json::decode_value;

    use super::*;
    use crate::Mutation;

    fn put<K: Kind>(world: &mut World, object: &Value) {
        let object: K = decode_value(object).expect("an object").value;
        let revision = world.revision() + 1;
        world.apply(Mutation::Put(std::sync::Arc::new(object)), revision);
    }

    fn service(name: &str, created: usize, address: &str) -> Value {
        let created = format!("2026-01-01T00:00:{created:02}Z");
        json!({"metadata": {"namespace": "shop", "name": name, "creationTimestamp": created},
            "spec": {"type": "LoadBalancer", "ipFamilies": ["IPv4"]},
            "status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
    }

    fn ranked(world: &World, node: &str, rank: u32) -> BTreeSet<IpAddr> {
        let ranks = ranks_of(world, node).into_iter();
        ranks
            .filter_map(|(address, own)| (own == rank).then_some(address))
            .collect()
    }

    fn pool(world: &mut World, addresses: &str) {
        let map = json!({"metadata": {"namespace": NAMESPACE, "name": POOL_NAME}, "data": {POOL_KEY: addresses}});
        put::<ConfigMap>(world, &map);
    }

    #[test]
    fn pools_are_ranges() {
        let all = |text: &str| {
            let pool = AddressPool::parse(text)?;
            let addresses = ["IPv4", "IPv6"]
                .map(|family| pool.addresses(family).collect::<Vec<_>>())
                .concat();
            Some(addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "))
        };
        for (text, expected) in [
            ("10.0.0.1", Some("10.0.0.1")),
            (
                "fd00::1-fd00::2, 10.0.0.255-10.0.1.0\n",
                Some("10.0.0.255 10.0.1.0 fd00::1 fd00::2"),
            ),
            ("10.0.0.1\t10.0.0.2\r\n", Some("10.0.0.1 10.0.0.2")),
            ("10.0.0.4/31", Some("10.0.0.4 10.0.0.5")),
            ("255.255.255.255", Some("255.255.255.255")),
            ("", None),
            ("10.0.0.2-10.0.0.1", None),
            ("10.0.0.1-fd00::1", None),
            ("10.0.0.1,x", None),
        ] {
            assert_eq!(all(text).as_deref(), expected, "{text:?}");
        }
        let large = AddressPool::parse("fd00::/64").unwrap();
        assert_eq!(large.addresses("IPv6").count(), POOL_ADDRESSES_SEARCHED);
    }

    #[test]
    fn each_service_gets_an_address_of_its_own() {
        let mut world = World::new();
        pool(&mut world, "10.0.0.1-10.0.0.3");
        put::<Service>(&mut world, &service("old", 1, "10.0.0.1"));
        put::<Service>(&mut world, &service("new", 2, "10.0.0.1"));
        let chosen = |world: &World, name: &str| {
            let service: &Service = world.get(&ObjectKey::new("shop", name)).unwrap();
            let pool = AddressPool::of(world).unwrap();
            let chosen = addresses_from_pool(world, service, &pool);
            chosen.first().map(ToString::to_string).unwrap_or_default()
        };
        assert_eq!(
            (chosen(&world, "old"), chosen(&world, "new")),
            ("10.0.0.1".into(), "10.0.0.2".into())
        );
        let mut wishing = service("new", 2, "10.0.0.2");
        for (wish, expected) in [
            ("10.0.0.3", "10.0.0.3"),
            ("10.0.0.1", "10.0.0.2"),
            ("10.9.9.9", "10.0.0.2"),
        ] {
            wishing["spec"]["loadBalancerIP"] = wish.into();
            put::<Service>(&mut world, &wishing);
            assert_eq!(chosen(&world, "new"), expected, "{wish}");
        }
        pool(&mut world, "10.0.0.1");
        assert_eq!(chosen(&world, "new"), "", "the pool is used up");
        pool(&mut world, "10.0.0.1-10.0.0.3");
        let settings =
            json!({"metadata": {"namespace": NAMESPACE, "name": SETTINGS_NAME}, "data": {VIRTUAL_IP_KEY: "10.0.0.2"}});
        put::<ConfigMap>(&mut world, &settings);
        assert_eq!(chosen(&world, "new"), "10.0.0.3", "the API has the other one");
    }

    #[test]
    fn one_living_node_announces_an_address() {
        let mut world = World::new();
        pool(&mut world, "10.0.0.0/24");
        let names = ["a", "b", "c"];
        let node = |name: &str, ready: &str| json!({"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": ready}]}});
        for name in names {
            put::<Node>(&mut world, &node(name, "True"));
        }
        for index in 1..=30 {
            put::<Service>(
                &mut world,
                &service(&format!("s{index}"), index, &format!("10.0.0.{index}")),
            );
        }
        let shares = |world: &World| names.map(|name| ranked(world, name, 0));
        let before = shares(&world);
        assert_eq!(before.iter().map(BTreeSet::len).sum::<usize>(), 30);
        assert!(before.iter().all(|share| share.len() > 2), "{before:?}");
        let inherited = &ranked(&world, "a", 1) & &before[1];
        put::<Node>(&mut world, &node("b", "Unknown"));
        let after = shares(&world);
        assert_eq!(
            &after[0] - &before[0],
            inherited,
            "the first standby keeps what it took"
        );
        assert!(after[1].is_empty() && after[0].is_superset(&before[0]) && after[2].is_superset(&before[2]));
        assert_eq!(after[0].len() + after[2].len(), 30);
        for name in names {
            put::<Node>(&mut world, &node(name, "Unknown"));
        }
        assert_eq!(
            shares(&world),
            before,
            "no node can be heard, so none is known to have failed"
        );
    }

    #[test]
    fn a_freed_address_goes_to_the_service_that_asks_for_it() {
        let mut world = World::new();
        pool(&mut world, "10.0.0.1-10.0.0.3");
        let mut wishing = service("wishing", 2, "10.0.0.2");
        wishing["spec"]["loadBalancerIP"] = "10.0.0.1".into();
        put::<Service>(&mut world, &wishing);
        let [deleted, new] = [service("old", 1, "10.0.0.1"), service("new", 3, "")]
            .map(|object| decode_value::<Service>(&object).expect("a service").value);
        assert_eq!(
            concerned_by(&world, Some(&deleted), None),
            [ObjectKey::new("shop", "wishing")].into()
        );
        let chosen = addresses_from_pool(&world, &new, &AddressPool::of(&world).unwrap());
        assert_eq!(chosen, [IpAddr::from([10, 0, 0, 3])]);
    }

    #[test]
    fn an_address_stays_while_the_last_pod_drains() {
        let mut world = World::new();
        pool(&mut world, "10.0.0.1");
        put::<Node>(&mut world, &json!({"metadata": {"name": "a"}}));
        let mut local = service("web", 1, "10.0.0.1");
        local["spec"]["externalTrafficPolicy"] = "Local".into();
        put::<Service>(&mut world, &local);
        for serving in [true, false] {
            let slice = json!({"metadata": {"namespace": "shop", "name": "web-1", "labels": {SERVICE_NAME: "web"}},
                "endpoints": [{"nodeName": "a", "conditions": {"ready": false, "serving": serving, "terminating": true}}]});
            put::<EndpointSlice>(&mut world, &slice);
            assert_eq!(ranked(&world, "a", 0).len(), usize::from(serving));
        }
    }
}
