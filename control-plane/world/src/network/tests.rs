//! The network state as agents receive it, from whole objects.

use std::collections::BTreeMap;

use prost::Message;
use serde_json::{Value as Json, json};
use trireme_kinds::{kind::Kind, object::ObjectKey};
use trireme_proto::{
    api::{
        core::v1::{ConfigMap, Namespace, Node, Pod, Service},
        discovery::v1::EndpointSlice,
        networking::v1::NetworkPolicy,
    },
    json::decode_value,
    v1::{NetworkEntry, NetworkPod, NetworkService, network_entry::Value},
};

use super::state::{NetworkState, Step};
use crate::{Change, Mutation, World};

#[derive(Default)]
struct Cluster {
    world: World,
    state: NetworkState,
    revision: i64,
}

/// An agent that follows the state.
#[derive(Default)]
struct Agent {
    position: Option<u64>,
    items: BTreeMap<String, Value>,
}

impl Cluster {
    fn put<K: Kind>(&mut self, object: &Json) {
        let object: K = decode_value(object).expect("an object").value;
        self.apply(Mutation::Put(std::sync::Arc::new(object)));
    }

    fn remove<K: Kind>(&mut self, namespace: &str, name: &str) {
        let key = ObjectKey::new(namespace, name);
        self.apply(Mutation::Remove { info: &K::INFO, key });
    }

    fn apply(&mut self, mutation: Mutation) {
        self.revision += 1;
        let change: Option<Change> = self.world.apply(mutation, self.revision);
        self.state
            .apply(self.state.prepare(&change, &self.world), self.revision);
    }
}

impl Agent {
    /// Takes what is new; returns how many entries that was.
    fn follow(&mut self, cluster: &Cluster) -> usize {
        let step: Step = cluster.state.since(self.position);
        if step.complete {
            self.items.clear();
        }
        let count = step.entries.len();
        for entry in step.entries {
            let NetworkEntry { key, value } = NetworkEntry::decode(entry).unwrap();
            match value {
                Some(value) => drop(self.items.insert(key, value)),
                None => drop(self.items.remove(&key)),
            }
        }
        self.position = Some(step.position);
        assert_eq!(step.revision, cluster.revision);
        count
    }

    fn service(&self, key: &str) -> &NetworkService {
        match &self.items[key] {
            Value::Service(service) => service,
            other => panic!("{other:?} is no service"),
        }
    }

    fn pod(&self, key: &str) -> Option<&NetworkPod> {
        match self.items.get(key)? {
            Value::Pod(pod) => Some(pod),
            other => panic!("{other:?} is no pod"),
        }
    }
}

fn web(kind: &str) -> Json {
    json!({
        "metadata": {"namespace": "shop", "name": "web"},
        "spec": {
            "type": kind, "clusterIP": "10.96.3.4", "clusterIPs": ["10.96.3.4"], "externalIPs": ["192.0.2.9"],
            "externalTrafficPolicy": "Local", "sessionAffinity": "ClientIP", "healthCheckNodePort": 30001,
            "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 60}},
            "ports": [
                {"name": "http", "port": 80, "protocol": "TCP", "nodePort": 30080},
                {"name": "dns", "port": 53, "protocol": "UDP"},
            ],
        },
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1", "ipMode": "VIP"}, {"ip": "192.0.2.2", "ipMode": "Proxy"}]}},
    })
}

fn slice(name: &str, endpoints: &Json) -> Json {
    json!({
        "metadata": {"namespace": "shop", "name": name, "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
        "endpoints": endpoints,
    })
}

fn pod(name: &str, role: &str, address: &str) -> Json {
    json!({
        "metadata": {"namespace": "shop", "name": name, "labels": {"role": role}},
        "spec": {
            "containers": [{"name": "main", "ports": [{"name": "http", "containerPort": 8080}]}],
            "initContainers": [
                {"name": "proxy", "restartPolicy": "Always", "ports": [{"name": "metrics", "containerPort": 9090}]},
                {"name": "setup", "ports": [{"name": "http", "containerPort": 8081}]},
            ],
        },
        "status": {"podIPs": [{"ip": address}]},
    })
}

#[test]
fn a_new_port_at_the_nodes_addresses_waits_for_the_controller() {
    let (mut cluster, mut agent) = (Cluster::default(), Agent::default());
    cluster.put::<Service>(&json!({"metadata": {"namespace": "shop", "name": "web"},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80}, {"port": 443}]},
        "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.1", "ports": [{"port": 80, "protocol": "TCP"}]}]}}}));
    agent.follow(&cluster);
    let service = agent.service("service/shop/web");
    assert!(service.is_balanced_by_nodes);
    assert_eq!(Vec::from_iter(service.ports.iter().map(|port| port.port)), [80]);
}

#[test]
fn a_service_arrives_with_its_endpoints() {
    let (mut cluster, mut agent) = (Cluster::default(), Agent::default());
    cluster.put::<Service>(&web("LoadBalancer"));
    let ready = json!([{"addresses": ["10.128.0.5"], "conditions": {"ready": true}, "nodeName": "a",
        "targetRef": {"kind": "Pod", "name": "web-1"}, "hints": {"forZones": [{"name": "z"}]}}]);
    cluster.put::<EndpointSlice>(&slice("web-a", &ready));
    cluster.put::<EndpointSlice>(&slice("web-b", &ready));
    agent.follow(&cluster);
    let service = agent.service("service/shop/web").clone();
    assert_eq!(
        (service.cluster_ips, service.load_balancer_ips),
        (vec!["10.96.3.4".into()], vec!["192.0.2.1".into()])
    );
    assert_eq!(
        (
            service.affinity_seconds,
            service.health_check_port,
            service.external_local
        ),
        (60, 30001, true)
    );
    assert!(service.external_ips.is_empty(), "external IPs are off by default");
    let [endpoint] = &service.endpoints[..] else {
        panic!("{:?}", service.endpoints)
    };
    assert_eq!((&endpoint.ports[..], &*endpoint.pod), (&[8080, 0][..], "web-1"));
    assert!(endpoint.ready && endpoint.serving && !endpoint.terminating);

    let settings =
        json!({"metadata": {"namespace": "kube-system", "name": "cluster-network"}, "data": {"externalIPs": "true"}});
    cluster.put::<ConfigMap>(&settings);
    assert_eq!(agent.follow(&cluster), 2, "the settings and the service");
    assert_eq!(agent.service("service/shop/web").external_ips, ["192.0.2.9"]);

    cluster.remove::<Service>("shop", "web");
    agent.follow(&cluster);
    assert!(!agent.items.contains_key("service/shop/web"));
}

#[test]
fn the_targets_of_a_service_with_many_ports_are_bounded() {
    let (mut cluster, mut agent) = (Cluster::default(), Agent::default());
    let mut service = web("ClusterIP");
    let port = |number: u32| json!({"name": format!("p{number}"), "port": number});
    service["spec"]["ports"] = (1..=1_000).map(port).collect();
    cluster.put::<Service>(&service);
    let endpoint = |number: u32| json!({"addresses": [format!("10.128.{}.{}", number / 100, number % 100)]});
    let endpoints: Json = (0..300).map(endpoint).collect();
    cluster.put::<EndpointSlice>(&slice("web-a", &endpoints));
    agent.follow(&cluster);
    let count = agent.service("service/shop/web").endpoints.len();
    assert!((250..=262).contains(&count), "{count}");
}

#[test]
fn an_unchanged_item_is_not_sent_again() {
    let (mut cluster, mut agent) = (Cluster::default(), Agent::default());
    let node = |beat: &str| {
        json!({"metadata": {"name": "a"}, "spec": {"podCIDRs": ["10.128.0.0/24"]},
            "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.7"}],
                "conditions": [{"type": "Ready", "status": "True", "message": beat}]}})
    };
    cluster.put::<Node>(&node("1"));
    agent.follow(&cluster);
    cluster.put::<Node>(&node("2"));
    assert_eq!(agent.follow(&cluster), 0);
    cluster.remove::<Node>("", "a");
    assert_eq!(agent.follow(&cluster), 1);
    assert!(!agent.items.contains_key("node/a"));
}

#[test]
fn pods_are_sent_only_as_peers() {
    let (mut cluster, mut agent) = (Cluster::default(), Agent::default());
    cluster.put::<Namespace>(&json!({"metadata": {"name": "shop", "labels": {"team": "a"}}}));
    cluster.put::<Pod>(&pod("web", "web", "10.128.0.2"));
    cluster.put::<Pod>(&pod("db", "db", "10.128.0.3"));
    agent.follow(&cluster);
    assert_eq!(agent.pod("pod/shop/web"), None);

    let policy = |team: &str| {
        json!({"metadata": {"namespace": "shop", "name": "db"}, "spec": {
        "podSelector": {"matchLabels": {"role": "db"}}, "policyTypes": ["Ingress"],
        "ingress": [{"ports": [{"port": "http"}], "from": [
            {"podSelector": {"matchLabels": {"role": "web"}}},
            {"namespaceSelector": {"matchLabels": {"team": team}}},
            {"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"]}},
        ]}]}})
    };
    cluster.put::<NetworkPolicy>(&policy("a"));
    agent.follow(&cluster);
    let Value::Policy(rules) = &agent.items["policy/shop/db"] else {
        panic!("no policy")
    };
    let rule = rules.ingress[0].clone();
    assert!(rules.isolates_ingress && !rules.isolates_egress && !rule.any_peer);
    assert_eq!(
        (rule.peer_sets.len(), rule.blocks.len(), &*rule.ports[0].name),
        (2, 1, "http")
    );
    let sets = |agent: &Agent, pod: &str| agent.pod(pod).map_or(0, |pod| pod.peer_sets.len());
    assert_eq!((sets(&agent, "pod/shop/web"), sets(&agent, "pod/shop/db")), (2, 1));
    let ports = agent.pod("pod/shop/db").unwrap().ports.iter();
    let ports: Vec<(&str, u32)> = ports.map(|port| (port.name.as_str(), port.port)).collect();
    assert_eq!(ports, [("http", 8080), ("metrics", 9090)], "with those of sidecars");

    cluster.put::<Namespace>(&json!({"metadata": {"name": "shop", "labels": {"team": "b"}}}));
    agent.follow(&cluster);
    assert_eq!((sets(&agent, "pod/shop/web"), sets(&agent, "pod/shop/db")), (1, 0));
    cluster.remove::<NetworkPolicy>("shop", "db");
    agent.follow(&cluster);
    assert_eq!(agent.items.keys().filter(|key| key.starts_with("p")).count(), 0);
}

#[test]
fn the_peers_of_one_namespace_are_bounded() {
    let (mut cluster, mut agent) = (Cluster::default(), Agent::default());
    cluster.put::<Namespace>(&json!({"metadata": {"name": "shop"}}));
    cluster.put::<Pod>(&pod("db", "db", "10.128.0.3"));
    for (namespace, count) in [("many", 1_100), ("one", 1)] {
        let peer = |number: u32| {
            let term = json!({"key": format!("{namespace}{number}"), "operator": "DoesNotExist"});
            json!({"namespaceSelector": {"matchExpressions": [term]}})
        };
        let peers: Json = (0..count).map(peer).collect();
        let spec = json!({"ingress": [{"from": peers}]});
        cluster.put::<NetworkPolicy>(&json!({"metadata": {"namespace": namespace, "name": "in"}, "spec": spec}));
    }
    agent.follow(&cluster);
    assert_eq!(agent.pod("pod/shop/db").unwrap().peer_sets.len(), 1_024 + 1);
}

#[test]
fn a_named_port_without_a_selector_needs_the_ports_of_all_pods() {
    let (mut cluster, mut agent) = (Cluster::default(), Agent::default());
    cluster.put::<Namespace>(&json!({"metadata": {"name": "shop"}}));
    cluster.put::<Pod>(&pod("db", "db", "10.128.0.3"));
    let block = json!([{"ipBlock": {"cidr": "10.0.0.0/8"}}]);
    for (rule, is_sent) in [
        (json!({"ports": [{"port": "http"}]}), true),
        (json!({"ports": [{"port": 8080}, {"protocol": "UDP"}]}), false),
        (json!({"ports": [{"port": "http"}], "to": block}), true),
        (json!({"ports": [{"port": "http"}], "to": [{"podSelector": {}}]}), false),
    ] {
        let policy = json!({"metadata": {"namespace": "other", "name": "out"}, "spec": {"egress": [rule]}});
        cluster.put::<NetworkPolicy>(&policy);
        agent.follow(&cluster);
        assert_eq!(agent.pod("pod/shop/db").is_some(), is_sent, "{policy}");
    }
}

#[test]
fn an_agent_that_is_far_behind_gets_everything() {
    let (mut cluster, mut agent) = (Cluster::default(), Agent::default());
    cluster.put::<Node>(&json!({"metadata": {"name": "stays"}}));
    agent.follow(&cluster);
    for number in 0..=trireme_apimachinery::limits::NETWORK_REMOVALS_KEPT {
        let name = format!("n{number}");
        cluster.put::<Node>(&json!({"metadata": {"name": &*name}}));
        cluster.remove::<Node>("", &name);
    }
    assert!(cluster.state.since(agent.position).complete);
    agent.follow(&cluster);
    let names: Vec<&String> = agent.items.keys().collect();
    assert_eq!(names, ["node/stays"]);
    let mut rebuilt = NetworkState::default();
    rebuilt.apply(rebuilt.prepare_all(&cluster.world), cluster.revision);
    assert_eq!(rebuilt.since(None).entries.len(), 2, "the node and the settings");
}

#[test]
fn a_step_continues_with_the_current_entries() {
    let mut cluster = Cluster::default();
    let mut other = web("ClusterIP");
    other["metadata"]["name"] = json!("other");
    cluster.put::<Service>(&web("ClusterIP"));
    cluster.put::<Service>(&other);
    let step = cluster.state.keys_since(None);
    cluster.put::<Service>(&web("LoadBalancer"));
    cluster.remove::<Service>("shop", "other");
    let changed = cluster.state.since(Some(step.position)).entries;
    assert_eq!(cluster.state.since(None).entries.len(), 1);
    let entries: Vec<_> = step.entries.iter().map(|key| cluster.state.entry(key)).collect();
    assert_eq!((entries.len(), &entries), (2, &changed));
    // A state that has forgotten the removal gives the same entry.
    let is_removal = |entry: &bytes::Bytes| NetworkEntry::decode(entry.clone()).unwrap().value.is_none();
    let removal = changed.iter().position(is_removal).expect("a removal");
    assert_eq!(NetworkState::default().entry(&step.entries[removal]), changed[removal]);
}

#[test]
fn policies_beyond_the_limits_of_their_namespace_isolate_and_allow_nothing() {
    use trireme_apimachinery::limits::{NETWORK_POLICY_ITEMS, NETWORK_POLICY_SELECTORS_BYTES};

    let put = |cluster: &mut Cluster, (namespace, name): (&str, &str), rules: usize, label: &str| {
        let spec = json!({"podSelector": {"matchLabels": {"app": label}}, "egress": [{}]});
        let object = json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec});
        let mut policy: NetworkPolicy = decode_value(&object).expect("a policy").value;
        let egress = &mut policy.spec.get_or_insert_default().egress;
        egress.resize(rules, egress[0].clone());
        cluster.apply(Mutation::Put(std::sync::Arc::new(policy)));
    };
    let (mut cluster, mut agent) = (Cluster::default(), Agent::default());
    put(&mut cluster, ("bank", "b"), 1, "web");
    put(&mut cluster, ("shop", "b"), 1, "web");
    let (long, whole) = ("x".repeat(NETWORK_POLICY_SELECTORS_BYTES), (1, true, false));
    for (rules, label, expected) in [
        (NETWORK_POLICY_ITEMS, "web", (0, true, true)),
        (1, &long, (0, false, true)),
        (NETWORK_POLICY_ITEMS - 1, "web", whole),
    ] {
        put(&mut cluster, ("bank", "a"), rules, label);
        agent.follow(&cluster);
        let seen = ["policy/bank/b", "policy/shop/b"].map(|key| match &agent.items[key] {
            Value::Policy(policy) if policy.isolates_egress => {
                (policy.egress.len(), policy.pod_selector.is_some(), policy.is_truncated)
            }
            other => panic!("{other:?} does not isolate"),
        });
        assert_eq!(seen, [expected, whole]);
    }
}

#[test]
fn changed_peers_reach_their_pods_although_the_world_is_ahead() {
    use trireme_apimachinery::limits::PEER_NAMED_PORTS;
    let (mut cluster, mut agent) = (Cluster::default(), Agent::default());
    let ports = (0..=PEER_NAMED_PORTS).map(|number| json!({"name": format!("p{number}"), "containerPort": 80}));
    let meta = json!({"namespace": "shop", "name": "web"});
    let spec = json!({"containers": [{"name": "a", "ports": ports.collect::<Json>()}]});
    let status = json!({"podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}]});
    cluster.put::<Pod>(&json!({"metadata": meta, "spec": spec, "status": status}));
    cluster.put::<NetworkPolicy>(&json!({"metadata": meta, "spec": {"ingress": [{"from": [{"podSelector": {}}]}]}}));
    agent.follow(&cluster);
    assert_eq!(agent.pod("pod/shop/web").unwrap().ports.len(), PEER_NAMED_PORTS);
    let key = ObjectKey::new("shop", "web");
    cluster
        .world
        .apply(Mutation::Remove { info: &Pod::INFO, key }, cluster.revision);
    cluster.remove::<NetworkPolicy>("shop", "web");
    agent.follow(&cluster);
    assert_eq!(agent.pod("pod/shop/web"), None);
}
