//! Tests the EndpointSlices of services.

use std::collections::BTreeSet;

use trireme_apimachinery::limits::{COPIES_PER_RECONCILE_BYTES, SERVICE_PORT_COPIES};
use trireme_kinds::{
    facts::{
        conditions,
        endpoint_slices::{MANAGED_BY, SERVICE_NAME},
    },
    kind::metadata_of,
    object::ObjectKey,
    testing::{at, labels, mk_node, mk_pod, mk_service},
};
use trireme_proto::api::{
    core::v1::{ContainerPort, Node, Pod, Service, ServicePort},
    discovery::v1::{Endpoint, EndpointSlice},
    meta::v1::{IntOrString, ObjectMeta},
};
use trireme_world::controller::{Context, Controller};

use super::{EndpointSliceController, MANAGER, endpoints::with_same_targets};
use crate::harness::Harness;

fn cluster() -> Harness {
    let mut harness = Harness::with(vec![Box::new(EndpointSliceController)], 1);
    harness.put(Box::new(mk_node("node-0")));
    harness
}

fn running(name: &str, index: usize) -> Pod {
    let mut pod = mk_pod("default", name);
    let meta = pod.metadata.as_mut().unwrap();
    meta.labels = labels(&[("app", "web")]);
    meta.uid = format!("uid-{name}");
    pod.spec.as_mut().unwrap().node_name = "node-0".into();
    let status = pod.status.get_or_insert_default();
    status.phase = "Running".into();
    status.pod_ip = format!("10.0.{}.{}", index / 250, index % 250);
    conditions::set(&mut status.conditions, "Ready", "True", "", "", at(0));
    pod
}

fn slices(harness: &Harness) -> Vec<EndpointSlice> {
    harness.list::<EndpointSlice>().into_iter().cloned().collect()
}

fn unready(pod: &mut Pod) {
    conditions::set(
        &mut pod.status.as_mut().unwrap().conditions,
        "Ready",
        "False",
        "",
        "",
        at(9),
    );
}

fn terminate(pod: &mut Pod) {
    pod.metadata.as_mut().unwrap().deletion_timestamp = Some(at(9));
}

#[test]
fn a_service_is_warned_of_endpoints_beyond_its_limit() {
    for (count, is_warned) in [(1_usize, false), (200, false), (300, true)] {
        let mut service = mk_service("default", "web");
        let spec = service.spec.as_mut().unwrap();
        spec.selector.clear();
        spec.ports = vec![ServicePort::default(); 1_000];
        let endpoint = |number: usize| Endpoint {
            addresses: vec![format!("10.0.{}.{}", number / 250, number % 250)],
            ..Endpoint::default()
        };
        let slice = EndpointSlice {
            metadata: Some(ObjectMeta {
                namespace: "default".into(),
                name: "web-1".into(),
                labels: labels(&[(SERVICE_NAME, "web")]),
                ..ObjectMeta::default()
            }),
            address_type: "IPv4".into(),
            endpoints: (0..count).map(endpoint).collect(),
            ..EndpointSlice::default()
        };
        let mut harness = cluster();
        harness.put(Box::new(service));
        harness.put(Box::new(slice));
        harness.settle();
        let has_event = harness.events.iter().any(|event| event.reason == "TooManyEndpoints");
        assert_eq!(has_event, is_warned, "{count}");
    }
}

#[test]
fn endpoints_follow_the_pods_while_a_finalizer_keeps_the_service() {
    let mut harness = cluster();
    let mut service = mk_service("default", "web");
    service.metadata.as_mut().unwrap().finalizers = vec!["example.com/balancer".into()];
    harness.create(service);
    harness.settle();
    harness.delete::<Service>("default", "web", None);
    harness.put(Box::new(running("a", 1)));
    harness.settle();
    assert_eq!(slices(&harness)[0].endpoints.len(), 1);
}

#[test]
fn endpoints_follow_the_pods() {
    let mut harness = cluster();
    harness.create(mk_service("default", "web"));
    harness.settle();
    let slice = &slices(&harness)[0];
    assert_eq!((slice.endpoints.len(), slice.address_type.as_str()), (0, "IPv4"));
    assert_eq!(slice.ports[0].port, Some(80));
    let meta = metadata_of(slice);
    assert_eq!(
        (meta.labels[SERVICE_NAME].as_str(), meta.labels[MANAGED_BY].as_str()),
        ("web", MANAGER)
    );
    assert_eq!(meta.owner_references[0].name, "web");

    harness.put(Box::new(running("a", 1)));
    harness.put(Box::new(running("b", 2)));
    harness.put(Box::new(mk_pod("default", "other")));
    harness.settle();
    let slice = &slices(&harness)[0];
    assert_eq!(slice.endpoints.len(), 2);
    let endpoint = &slice.endpoints[0];
    assert_eq!(
        (endpoint.addresses[0].as_str(), endpoint.node_name.as_deref()),
        ("10.0.0.1", Some("node-0"))
    );
    assert_eq!(endpoint.target_ref.as_ref().unwrap().uid, "uid-a");

    for (change, ready, serving, terminating) in [
        (terminate as fn(&mut Pod), false, true, true),
        (unready, false, false, false),
    ] {
        let mut pod = running("a", 1);
        change(&mut pod);
        harness.put(Box::new(pod));
        harness.settle();
        let found = slices(&harness)[0]
            .endpoints
            .iter()
            .find(|endpoint| endpoint.addresses[0] == "10.0.0.1")
            .cloned()
            .unwrap();
        let conditions = found.conditions.unwrap();
        assert_eq!(
            (conditions.ready, conditions.serving, conditions.terminating),
            (Some(ready), Some(serving), Some(terminating))
        );
    }
    let mut done = running("a", 1);
    done.status.as_mut().unwrap().phase = "Succeeded".into();
    harness.put(Box::new(done));
    harness.settle();
    assert_eq!(slices(&harness)[0].endpoints.len(), 1);
    assert_eq!(harness.created["endpointslices"], 1);
}

/// The pods of a deleted node stay until it is certain that they have ended, but clients must not be sent there.
#[test]
fn a_deleted_node_takes_its_endpoints_along() {
    let mut harness = cluster();
    harness.create(mk_service("default", "web"));
    let mut open = mk_service("default", "peers");
    let spec = open.spec.as_mut().unwrap();
    (spec.selector, spec.publish_not_ready_addresses) = (labels(&[("app", "web")]), true);
    harness.create(open);
    harness.put(Box::new(running("a", 1)));
    harness.put(Box::new(mk_node("node-1")));
    let mut elsewhere = running("b", 2);
    elsewhere.spec.as_mut().unwrap().node_name = "node-1".into();
    harness.put(Box::new(elsewhere));
    harness.settle();
    let found = |harness: &Harness| {
        let of_service = |name: &str| {
            let all = slices(harness).into_iter();
            let own = all.filter(|slice| metadata_of(slice).labels[SERVICE_NAME] == name);
            own.map(|slice| slice.endpoints.len()).sum::<usize>()
        };
        (of_service("web"), of_service("peers"))
    };
    assert_eq!(found(&harness), (2, 2));
    harness.delete::<Node>("", "node-0", None);
    harness.settle();
    assert_eq!(found(&harness), (1, 2), "pods that are published in every state stay");
    harness.put(Box::new(mk_node("node-0")));
    harness.settle();
    assert_eq!(found(&harness), (2, 2), "the agent has registered again");
}

/// Pods find each other before they are ready, and clients can still see which are.
#[test]
fn a_service_can_publish_pods_that_are_not_ready() {
    let mut harness = cluster();
    let mut service = mk_service("default", "web");
    service.spec.as_mut().unwrap().publish_not_ready_addresses = true;
    harness.create(service);
    let mut pod = running("a", 1);
    unready(&mut pod);
    harness.put(Box::new(pod));
    harness.settle();
    let conditions = slices(&harness)[0].endpoints[0].conditions.unwrap();
    assert_eq!((conditions.ready, conditions.serving), (Some(true), Some(false)));
}

#[test]
fn a_slice_has_the_labels_of_its_service_but_for_those_of_slices() {
    let headless = "service.kubernetes.io/headless";
    for (address, is_headless) in [("10.96.0.7", false), ("None", true)] {
        let mut harness = cluster();
        let mut service = mk_service("default", "web");
        service.metadata.as_mut().unwrap().labels =
            labels(&[("tier", "front"), (headless, "yes"), (SERVICE_NAME, "x")]);
        service.spec.as_mut().unwrap().cluster_ip = address.into();
        harness.put(Box::new(service));
        harness.settle();
        let labels = metadata_of(&slices(&harness)[0]).labels.clone();
        assert_eq!(
            (labels["tier"].as_str(), labels[SERVICE_NAME].as_str()),
            ("front", "web")
        );
        assert_eq!(
            labels.get(headless).map(String::as_str),
            is_headless.then_some(""),
            "{address}"
        );
    }
}

#[test]
fn one_pod_changes_one_slice() {
    let mut harness = cluster();
    harness.create(mk_service("default", "web"));
    for index in 0..250 {
        harness.put(Box::new(running(&format!("p{index:03}"), index)));
    }
    harness.settle();
    let before = slices(&harness);
    let sizes: BTreeSet<usize> = before.iter().map(|slice| slice.endpoints.len()).collect();
    assert_eq!((before.len(), sizes), (3, BTreeSet::from([50, 100])));

    let mut changed = running("p007", 7);
    changed.status.as_mut().unwrap().pod_ip = "10.9.9.9".into();
    harness.put(Box::new(changed));
    harness.put(Box::new(running("p900", 900)));
    harness.settle();
    let after = slices(&harness);
    let changed = before.iter().zip(&after).filter(|(one, other)| one != other).count();
    assert!(changed <= 2, "{changed} slices changed for two pods");
    assert_eq!(after.iter().map(|slice| slice.endpoints.len()).sum::<usize>(), 251);
    let count = harness.store.revision();
    harness.full_pass();
    harness.settle();
    assert_eq!(harness.store.revision(), count, "I8: nothing more to write");
}

/// Returns a cluster with a service that has a named port, and three pods that give it two numbers.
fn with_named_ports(mut service: Service) -> Harness {
    let mut harness = cluster();
    service.spec.as_mut().unwrap().ports[0].target_port = Some(IntOrString::from("http"));
    harness.create(service);
    for (name, index, port) in [("a", 1, 8080), ("b", 2, 9090), ("c", 3, 8080)] {
        let mut pod = running(name, index);
        let port = ContainerPort {
            name: "http".into(),
            container_port: port,
            protocol: "TCP".into(),
            ..ContainerPort::default()
        };
        pod.spec.as_mut().unwrap().containers[0].ports.push(port);
        harness.put(Box::new(pod));
    }
    harness
}

#[test]
fn large_labels_are_copied_to_one_slice_at_a_time() {
    let mut service = mk_service("default", "web");
    service.metadata.as_mut().unwrap().labels = labels(&[("large", &"x".repeat(COPIES_PER_RECONCILE_BYTES))]);
    let mut harness = with_named_ports(service);
    let context = Context { now: at(0), seed: 1 };
    let outcome = EndpointSliceController.reconcile(&harness.store, &ObjectKey::new("default", "web"), &context);
    assert_eq!(outcome.writes.len(), 1);
    harness.settle();
    assert_eq!(slices(&harness).len(), 2);
}

#[test]
fn named_ports_are_looked_up_in_each_pod() {
    let mut harness = with_named_ports(mk_service("default", "web"));
    harness.settle();
    let mut found: Vec<(Option<i32>, usize)> = slices(&harness)
        .iter()
        .map(|slice| (slice.ports[0].port, slice.endpoints.len()))
        .collect();
    found.sort_unstable();
    assert_eq!(found, [(Some(8080), 2), (Some(9090), 1)]);
}

#[test]
fn slices_of_people_and_services_without_selector_stay() {
    let mut harness = cluster();
    let mut service = mk_service("default", "manual");
    service.spec.as_mut().unwrap().selector.clear();
    harness.create(service);
    harness.create(mk_service("default", "web"));
    for service in ["manual", "web"] {
        let metadata = ObjectMeta {
            namespace: "default".into(),
            name: format!("{service}-mine"),
            labels: labels(&[(SERVICE_NAME, service)]),
            ..ObjectMeta::default()
        };
        harness.create(EndpointSlice {
            metadata: Some(metadata),
            address_type: "IPv4".into(),
            ..EndpointSlice::default()
        });
    }
    harness.settle();
    let names: Vec<String> = slices(&harness)
        .iter()
        .map(|slice| metadata_of(slice).name.clone())
        .collect();
    assert_eq!(names.len(), 3, "{names:?}");
    assert!(names.contains(&"manual-mine".to_owned()) && names.contains(&"web-mine".to_owned()));
    harness.change::<Service>("default", "web", |service| {
        service.spec.as_mut().unwrap().ports[0].target_port = Some(IntOrString::from(81));
    });
    harness.settle();
    let managed = slices(&harness)
        .into_iter()
        .filter(|slice| metadata_of(slice).labels.contains_key(MANAGED_BY));
    assert_eq!(managed.map(|slice| slice.ports[0].port).collect::<Vec<_>>(), [Some(81)]);
}

#[test]
fn endpoints_get_their_zone_when_the_node_has_it() {
    let mut harness = cluster();
    let mut service = mk_service("default", "web");
    service.spec.as_mut().unwrap().traffic_distribution = Some("PreferSameNode".into());
    harness.create(service);
    harness.put(Box::new(running("a", 1)));
    harness.settle();
    let endpoint = |harness: &Harness| slices(harness)[0].endpoints[0].clone();
    assert_eq!(endpoint(&harness).zone, None);
    for zone in ["", "north", "south"] {
        let mut node = mk_node("node-0");
        let labels = &mut node.metadata.as_mut().unwrap().labels;
        labels.insert("topology.kubernetes.io/zone".into(), zone.into());
        harness.put(Box::new(node));
        harness.settle();
        let found = endpoint(&harness);
        let expected = Some(zone).filter(|zone| !zone.is_empty());
        assert_eq!(found.zone.as_deref(), expected);
        let hints = found.hints.unwrap();
        let zones: Vec<&str> = hints.for_zones.iter().map(|zone| zone.name.as_str()).collect();
        assert_eq!(zones, expected.into_iter().collect::<Vec<_>>());
        assert_eq!(hints.for_nodes[0].name, "node-0");
    }
    harness.change::<Service>("default", "web", |service| {
        let annotations = &mut service.metadata.as_mut().unwrap().annotations;
        annotations.insert("service.kubernetes.io/topology-mode".into(), "Auto".into());
    });
    harness.settle();
    assert_eq!(endpoint(&harness).hints, None);
}

#[test]
fn each_zone_gets_endpoints_for_its_cpus() {
    let mut harness = cluster();
    for (name, zone) in [("node-0", "north"), ("node-1", "south")] {
        let mut node = mk_node(name);
        let labels = &mut node.metadata.as_mut().unwrap().labels;
        labels.insert("topology.kubernetes.io/zone".into(), zone.into());
        harness.put(Box::new(node));
    }
    let mut service = mk_service("default", "web");
    let annotations = &mut service.metadata.as_mut().unwrap().annotations;
    annotations.insert("service.kubernetes.io/topology-mode".into(), "Auto".into());
    harness.create(service);
    harness.put(Box::new(running("a", 1)));
    harness.settle();
    assert_eq!(slices(&harness)[0].endpoints[0].hints, None);
    let why = "Insufficient number of endpoints (1 endpoints, 2 zones), addressType: IPv4";
    assert_eq!(harness.messages("TopologyAwareHintsDisabled").last(), Some(&why));

    for (index, name) in (2..).zip(["b", "c", "d"]) {
        harness.put(Box::new(running(name, index)));
    }
    harness.settle();
    let zones = |harness: &Harness| {
        let endpoints = slices(harness).remove(0).endpoints.into_iter();
        let hints = endpoints.filter_map(|endpoint| endpoint.hints);
        let mut zones: Vec<String> = hints.flat_map(|hints| hints.for_zones).map(|zone| zone.name).collect();
        zones.sort();
        zones
    };
    assert_eq!(zones(&harness), ["north", "north", "south", "south"]);
    let mut unready = mk_node("node-1");
    unready.status.as_mut().unwrap().conditions[0].status = "False".into();
    harness.put(Box::new(unready));
    harness.settle();
    assert!(zones(&harness).is_empty(), "all CPUs are in one zone");
}

#[test]
fn pods_share_their_ports_and_copies_are_limited() {
    let port = ServicePort {
        target_port: Some(IntOrString::from("http")),
        ..ServicePort::default()
    };
    let ports = vec![port; SERVICE_PORT_COPIES / 10];
    let offering = |name: &str, container_port: i32| {
        let mut pod = running("web", 0);
        pod.spec.as_mut().unwrap().containers[0].ports = vec![ContainerPort {
            name: name.into(),
            container_port,
            ..ContainerPort::default()
        }];
        pod
    };
    for (name, groups) in [("other", 1), ("http", 11)] {
        let pods: Vec<Pod> = (1..=20).map(|number| offering(name, number)).collect();
        assert_eq!(with_same_targets(&ports, pods.iter()).len(), groups);
    }
}
