//! Tests expired events, released quota and scheduling gates.

use std::collections::BTreeMap;

use trireme_apimachinery::limits::EVENT_TTL_SECONDS;
use trireme_kinds::{
    facts::{pods, times},
    kind::metadata_of,
    testing::{mk_pod, mk_pod_with_requests, resources},
};
use trireme_proto::api::{
    core::v1::{Event, Pod, PodSchedulingGate, ResourceQuota, ResourceQuotaSpec},
    meta::v1::{ManagedFieldsEntry, ObjectMeta, Time},
};

use crate::{event_ttl::EventTtl, harness::Harness, resource_quota::ResourceQuotaController};

#[test]
fn events_go_an_hour_after_they_last_happened() {
    let mut harness = Harness::with(vec![Box::new(EventTtl)], 1);
    for (name, age) in [("old", EVENT_TTL_SECONDS), ("young", EVENT_TTL_SECONDS - 3)] {
        let metadata = ObjectMeta {
            namespace: "default".into(),
            name: name.into(),
            ..ObjectMeta::default()
        };
        let last_timestamp = Some(times::plus_seconds(harness.now, -age));
        harness.put(Box::new(Event {
            metadata: Some(metadata),
            last_timestamp,
            ..Event::default()
        }));
    }
    harness.settle();
    assert_eq!(harness.list::<Event>().len(), 1);
    harness.pass_seconds(2);
    assert_eq!(harness.list::<Event>().len(), 1);
    harness.pass_seconds(1);
    assert!(harness.list::<Event>().is_empty());
}

#[test]
fn an_event_stays_for_an_hour_whatever_times_it_reports() {
    let mut harness = Harness::with(vec![Box::new(EventTtl)], 1);
    let (long_ago, ahead) = (
        Some(Time::default()),
        Some(times::plus_seconds(harness.now, 10 * EVENT_TTL_SECONDS)),
    );
    for (name, last_timestamp) in [("none", None), ("zero", long_ago), ("ahead", ahead)] {
        let metadata = ObjectMeta {
            namespace: "default".into(),
            name: name.into(),
            creation_timestamp: Some(harness.now),
            ..ObjectMeta::default()
        };
        harness.put(Box::new(Event {
            metadata: Some(metadata),
            last_timestamp,
            ..Event::default()
        }));
    }
    harness.settle();
    harness.pass_seconds(EVENT_TTL_SECONDS - 1);
    assert_eq!(harness.list::<Event>().len(), 3);
    harness.pass_seconds(1);
    assert!(harness.list::<Event>().is_empty());
}

/// The client's clock may be wrong, so the server's time of the write counts.
#[test]
fn an_event_that_is_written_again_stays_for_another_hour() {
    let mut harness = Harness::with(vec![Box::new(EventTtl)], 1);
    let long_ago = Some(times::plus_seconds(harness.now, -2 * EVENT_TTL_SECONDS));
    let written = ManagedFieldsEntry {
        manager: "robot".into(),
        time: Some(harness.now),
        ..ManagedFieldsEntry::default()
    };
    for (name, managed_fields) in [("again", vec![written]), ("once", Vec::new())] {
        let metadata = ObjectMeta {
            namespace: "default".into(),
            name: name.into(),
            creation_timestamp: long_ago,
            managed_fields,
            ..ObjectMeta::default()
        };
        harness.put(Box::new(Event {
            metadata: Some(metadata),
            last_timestamp: long_ago,
            ..Event::default()
        }));
    }
    harness.settle();
    let left = harness
        .list::<Event>()
        .into_iter()
        .map(|event| metadata_of(event).name.as_str());
    assert_eq!(left.collect::<Vec<_>>(), ["again"]);
}

fn used(harness: &Harness) -> BTreeMap<String, String> {
    let status = harness.get::<ResourceQuota>("default", "all").status.clone().unwrap();
    status
        .used
        .into_iter()
        .map(|(name, quantity)| (name, quantity.to_string()))
        .collect()
}

fn mk_quota(hard: &[(&str, &str)]) -> ResourceQuota {
    let metadata = ObjectMeta {
        namespace: "default".into(),
        name: "all".into(),
        ..ObjectMeta::default()
    };
    let spec = ResourceQuotaSpec {
        hard: resources(hard),
        ..ResourceQuotaSpec::default()
    };
    ResourceQuota {
        metadata: Some(metadata),
        spec: Some(spec),
        ..ResourceQuota::default()
    }
}

#[test]
fn quotas_are_counted_and_get_back_what_goes() {
    let mut harness = Harness::new(1, 2);
    for name in ["a", "b"] {
        harness.create(mk_pod_with_requests("default", name, &[("cpu", "500m")]));
    }
    harness.create(mk_quota(&[("pods", "5"), ("requests.cpu", "4")]));
    harness.settle();
    let expected = |pods: &str, cpu: &str| {
        BTreeMap::from([
            ("pods".to_owned(), pods.to_owned()),
            ("requests.cpu".to_owned(), cpu.to_owned()),
        ])
    };
    assert_eq!(used(&harness), expected("2", "1"));
    harness.delete::<Pod>("default", "a", None);
    harness.settle();
    assert_eq!(used(&harness), expected("1", "500m"));
    harness.change::<Pod>("default", "b", |_| {});
    let mut done = harness.get::<Pod>("default", "b").clone();
    done.status.as_mut().unwrap().phase = "Succeeded".into();
    harness.put(Box::new(done));
    harness.settle();
    assert_eq!(used(&harness), expected("0", "0"));
}

/// Otherwise the replacement would not fit while the node is lost.
#[test]
fn a_pod_that_a_lost_node_cannot_end_gives_back_its_quota() {
    let mut harness = Harness::with(vec![Box::new(ResourceQuotaController)], 3);
    harness.create(mk_pod_with_requests("default", "a", &[("cpu", "500m")]));
    harness.create(mk_quota(&[("count/pods", "5"), ("pods", "5"), ("requests.cpu", "4")]));
    harness.settle();
    let mut ending = harness.get::<Pod>("default", "a").clone();
    ending.spec.as_mut().unwrap().node_name = "lost".into();
    let meta = ending.metadata.as_mut().unwrap();
    meta.deletion_timestamp = Some(times::plus_seconds(harness.now, 30));
    meta.deletion_grace_period_seconds = Some(30);
    harness.put(Box::new(ending));
    harness.settle();
    let expected = |pods: &str, cpu: &str| {
        BTreeMap::from([
            ("count/pods".to_owned(), "1".to_owned()),
            ("pods".to_owned(), pods.to_owned()),
            ("requests.cpu".to_owned(), cpu.to_owned()),
        ])
    };
    harness.pass_seconds(29);
    assert_eq!(used(&harness), expected("1", "500m"));
    harness.pass_seconds(1);
    assert_eq!(used(&harness), expected("0", "0"));
}

/// Case 34 of the contract.
#[test]
fn a_pod_waits_until_its_last_scheduling_gate_is_gone() {
    let mut harness = Harness::new(1, 1);
    let gate = |name: &str| PodSchedulingGate { name: name.to_owned() };
    let mut pod = mk_pod("default", "web");
    pod.spec.get_or_insert_default().scheduling_gates = vec![gate("example.com/a"), gate("example.com/b")];
    harness.create(pod);
    for is_bound in [false, true] {
        harness.change::<Pod>("default", "web", |pod| {
            pod.spec.get_or_insert_default().scheduling_gates.remove(0);
        });
        harness.settle();
        assert_eq!(pods::is_bound(harness.get("default", "web")), is_bound);
    }
}
