//! Tests the Endpoints of services.

use trireme_apimachinery::limits::ADDRESSES_PER_ENDPOINTS;
use trireme_kinds::{
    facts::{conditions, endpoint_slices::HEADLESS},
    kind::metadata_of,
    testing::{at, labels, mk_meta, mk_pod, mk_service},
};
use trireme_proto::api::{
    core::v1::{EndpointAddress, EndpointSubset, Endpoints, Pod, Service},
    meta::v1::IntOrString,
};

use super::{
    EndpointsController, LEADER, MANAGED_BY, MANAGER, OVER_CAPACITY,
    subsets::{Subset, truncate},
};
use crate::{endpoint_slice::EndpointSliceController, harness::Harness};

fn cluster() -> Harness {
    let mut harness = Harness::with(
        vec![Box::new(EndpointsController), Box::new(EndpointSliceController)],
        1,
    );
    harness.create(mk_service("default", "web"));
    harness
}

fn running(index: usize, is_ready: bool) -> Pod {
    let mut pod = mk_pod("default", &format!("p{index:04}"));
    pod.metadata.as_mut().unwrap().labels = labels(&[("app", "web")]);
    pod.spec.as_mut().unwrap().node_name = "node-0".into();
    let status = pod.status.get_or_insert_default();
    status.phase = "Running".into();
    status.pod_ip = format!("10.0.{}.{}", index / 250, index % 250);
    conditions::set(
        &mut status.conditions,
        "Ready",
        conditions::text(is_ready),
        "",
        "",
        at(0),
    );
    pod
}

fn endpoints(harness: &Harness) -> &Endpoints {
    harness.get("default", "web")
}

fn ips(addresses: &[EndpointAddress]) -> Vec<&str> {
    addresses.iter().map(|address| address.ip.as_str()).collect()
}

/// Ready addresses, other addresses and port numbers.
fn shown(subset: &EndpointSubset) -> (Vec<&str>, Vec<&str>, Vec<i32>) {
    let ports = subset.ports.iter().map(|port| port.port).collect();
    (ips(&subset.addresses), ips(&subset.not_ready_addresses), ports)
}

#[test]
fn endpoints_follow_the_pods() {
    let mut harness = cluster();
    harness.settle();
    assert!(endpoints(&harness).subsets.is_empty());
    harness.put(Box::new(running(1, true)));
    harness.put(Box::new(running(2, false)));
    harness.settle();
    let found = endpoints(&harness);
    assert_eq!(shown(&found.subsets[0]), (vec!["10.0.0.1"], vec!["10.0.0.2"], vec![80]));
    let address = &found.subsets[0].addresses[0];
    assert_eq!(address.target_ref.as_ref().unwrap().name, "p0001");
    assert_eq!(address.node_name.as_deref(), Some("node-0"));
    assert_eq!(metadata_of(found).labels[MANAGED_BY], MANAGER);

    let mut going = running(1, true);
    going.metadata.as_mut().unwrap().deletion_timestamp = Some(at(9));
    harness.put(Box::new(going));
    harness.settle();
    assert_eq!(shown(&endpoints(&harness).subsets[0]).0, Vec::<&str>::new());
    harness.change::<Service>("default", "web", |service| {
        let spec = service.spec.as_mut().unwrap();
        spec.publish_not_ready_addresses = true;
        service.metadata.as_mut().unwrap().labels = labels(&[("tier", "front")]);
    });
    harness.settle();
    let found = endpoints(&harness);
    assert_eq!(shown(&found.subsets[0]).0, ["10.0.0.1", "10.0.0.2"]);
    assert_eq!(metadata_of(found).labels["tier"], "front");

    let revision = harness.store.revision();
    harness.full_pass();
    harness.settle();
    assert_eq!(harness.store.revision(), revision, "I8: nothing more to write");
    harness.delete::<Service>("default", "web", None);
    harness.settle();
    assert!(harness.list::<Endpoints>().is_empty());
}

#[test]
fn ports_of_the_same_pods_share_a_subset() {
    let mut harness = cluster();
    harness.change::<Service>("default", "web", |service| {
        let ports = &mut service.spec.as_mut().unwrap().ports;
        let mut other = ports[0].clone();
        (ports[0].name, other.name) = ("a".into(), "b".into());
        other.port = 81;
        other.target_port = Some(IntOrString::from(8081));
        ports.push(other);
    });
    harness.put(Box::new(running(1, true)));
    harness.settle();
    let subsets = &endpoints(&harness).subsets;
    assert_eq!((subsets.len(), shown(&subsets[0]).2), (1, vec![80, 8081]));
}

#[test]
fn a_headless_service_needs_no_ports() {
    let mut harness = Harness::with(vec![Box::new(EndpointsController)], 1);
    let mut service = mk_service("default", "web");
    let spec = service.spec.as_mut().unwrap();
    spec.cluster_ip = "None".into();
    spec.ports.clear();
    harness.put(Box::new(service));
    harness.put(Box::new(running(1, true)));
    harness.settle();
    let found = endpoints(&harness);
    assert_eq!(shown(&found.subsets[0]), (vec!["10.0.0.1"], vec![], vec![]));
    assert!(metadata_of(found).labels.contains_key(HEADLESS));
}

#[test]
fn an_object_holds_a_limited_number_of_addresses() {
    let mut harness = cluster();
    for index in 0..=ADDRESSES_PER_ENDPOINTS {
        harness.put(Box::new(running(index, index % 2 == 0)));
    }
    harness.settle();
    let found = endpoints(&harness);
    let (ready, others, _) = shown(&found.subsets[0]);
    assert_eq!((ready.len(), others.len()), (501, 499), "ready ones first");
    assert_eq!(metadata_of(found).annotations[OVER_CAPACITY], "truncated");
    let gone = format!("p{ADDRESSES_PER_ENDPOINTS:04}");
    harness.delete::<Pod>("default", &gone, Some(0));
    harness.settle();
    assert!(metadata_of(endpoints(&harness)).annotations.is_empty());
}

#[test]
fn each_subset_loses_the_same_share() {
    let subset = |ready: usize, others: usize| Subset {
        addresses: vec![Default::default(); ready],
        not_ready_addresses: vec![Default::default(); others],
        ..Subset::default()
    };
    for (given, most, expected) in [
        (vec![(5, 5)], 10, vec![(5, 5)]),
        (vec![(30, 5), (10, 0), (0, 3)], 20, vec![(15, 0), (5, 0)]),
        (vec![(5, 30), (5, 10)], 20, vec![(5, 8), (5, 2)]),
    ] {
        let mut subsets: Vec<Subset> = given.iter().map(|(ready, others)| subset(*ready, *others)).collect();
        assert_eq!(truncate(&mut subsets, most), given != expected);
        let left: Vec<(usize, usize)> = subsets
            .iter()
            .map(|subset| (subset.addresses.len(), subset.not_ready_addresses.len()))
            .collect();
        assert_eq!(left, expected);
    }
}

#[test]
fn endpoints_without_a_selector_belong_to_users() {
    let mut harness = Harness::with(vec![Box::new(EndpointsController)], 1);
    let mut service = mk_service("default", "manual");
    service.spec.as_mut().unwrap().selector.clear();
    harness.create(service);
    for name in ["manual", "lock"] {
        let mut metadata = mk_meta("default", name);
        metadata.annotations = labels(&[(LEADER, "{}")])
            .into_iter()
            .filter(|_| name == "lock")
            .collect();
        harness.create(Endpoints {
            metadata: Some(metadata),
            ..Endpoints::default()
        });
    }
    let revision = harness.store.revision();
    harness.full_pass();
    harness.settle();
    assert_eq!(harness.store.revision(), revision);
    harness.delete::<Service>("default", "manual", None);
    harness.settle();
    let names = harness
        .list::<Endpoints>()
        .into_iter()
        .map(|endpoints| &metadata_of(endpoints).name);
    assert_eq!(names.collect::<Vec<_>>(), ["lock"]);
}
