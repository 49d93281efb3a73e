//! Tests cluster IPs and pod ranges: their owners and their ranges.

use std::collections::BTreeMap;

use trireme_kinds::kind::Kind as _;
use trireme_kv::{KeyRange, Op, Txn};
use trireme_proto::api::{
    core::v1::{Node, NodeSpec, Service, ServicePort, ServiceSpec},
    networking::v1::{IpAddress, IpAddressSpec, ParentReference, ServiceCidr, ServiceCidrSpec},
};
use trireme_world::network::{claims::Claim, shared_claims::Holder};

use super::*;
use crate::DeleteOptions;

fn mk_service(name: &str, cluster_ip: &str) -> Service {
    let port = ServicePort {
        port: 80,
        ..ServicePort::default()
    };
    let spec = ServiceSpec {
        cluster_ip: cluster_ip.to_owned(),
        ports: vec![port],
        ..ServiceSpec::default()
    };
    Service {
        metadata: mk_meta(name),
        spec: Some(spec),
        ..Service::default()
    }
}

fn mk_address(address: &str) -> IpAddress {
    let parent = ParentReference {
        resource: "gateways".to_owned(),
        name: "front".to_owned(),
        ..ParentReference::default()
    };
    IpAddress {
        metadata: mk_meta(address),
        spec: Some(IpAddressSpec {
            parent_ref: Some(parent),
        }),
    }
}

fn address_of(stored: &Stored) -> String {
    typed::<Service>(stored).spec.expect("present").cluster_ip
}

#[tokio::test]
async fn an_address_has_one_holder() {
    let harness = Harness::new().await;
    harness.create(mk_service("web", "10.96.0.7")).await.expect("created");
    assert_eq!(
        reason(harness.create(mk_service("other", "10.96.0.7")).await),
        Reason::Invalid
    );
    assert_eq!(reason(harness.create(mk_address("10.96.0.7")).await), Reason::Invalid);
    harness.create(mk_address("10.96.0.8")).await.expect("reserved");
    assert_eq!(
        reason(harness.create(mk_service("other", "10.96.0.8")).await),
        Reason::Invalid
    );
    assert_eq!(
        reason(harness.create(mk_address("10.96.0.8")).await),
        Reason::AlreadyExists
    );

    let (group, plural) = (IpAddress::INFO.group, IpAddress::INFO.plural);
    let options = DeleteOptions::default();
    let key = ObjectKey::new("", "10.96.0.8");
    let deleted = harness
        .registry
        .delete(&system(), ops_of(group, plural), &key, &options)
        .await;
    deleted.expect("deleted");
    harness.create(mk_service("other", "10.96.0.8")).await.expect("created");
}

/// Objects that were imported have no claims.
#[tokio::test]
async fn a_lost_claim_is_restored() {
    let harness = Harness::new().await;
    let stored = harness.create(mk_service("web", "10.96.0.7")).await.expect("created");
    let claim = Claim::ClusterIp("10.96.0.7".parse().expect("an address"));
    let lose = Txn {
        success: vec![Op::Delete {
            range: KeyRange::key(claim.key()),
            prev_kv: false,
        }],
        ..Txn::default()
    };
    harness.registry.commit(&system(), lose).await.expect("deleted");
    let holder = |revision| Holder {
        info: &Service::INFO,
        key: in_default("web"),
        revision,
    };
    for (revision, expected) in [
        (stored.revision() - 1, 0),
        (stored.revision(), 1),
        (stored.revision(), 0),
    ] {
        let holders = BTreeMap::from([(claim, holder(revision))]);
        let restored = harness.registry.restore_claims(&system(), &holders).await;
        assert_eq!(restored.expect("checked"), expected);
    }
    assert_eq!(
        reason(harness.create(mk_service("other", "10.96.0.7")).await),
        Reason::Invalid
    );
}

#[tokio::test]
async fn addresses_come_from_the_ranges_of_service_cidrs() {
    let harness = Harness::new().await;
    assert_eq!(
        reason(harness.create(mk_service("web", "10.80.0.7")).await),
        Reason::Invalid
    );
    let range = ServiceCidr {
        metadata: mk_meta("more"),
        spec: Some(ServiceCidrSpec {
            cidrs: vec!["10.80.0.0/24".to_owned()],
        }),
        ..ServiceCidr::default()
    };
    harness.create(range).await.expect("created");
    harness.create(mk_service("web", "10.80.0.7")).await.expect("created");
    let automatic = harness.create(mk_service("automatic", "")).await.expect("created");
    assert!(
        address_of(&automatic).starts_with("10.80.0."),
        "the only range that there is"
    );
}

async fn range_of_new_node(harness: &Harness, name: &str, wish: &[&str]) -> String {
    let node = Node {
        metadata: mk_meta(name),
        spec: Some(NodeSpec {
            pod_cidrs: wish.iter().map(|range| (*range).to_owned()).collect(),
            ..NodeSpec::default()
        }),
        status: None,
    };
    let created = harness.create(node).await.expect("created");
    typed::<Node>(&created).spec.expect("present").pod_cidr
}

#[tokio::test]
async fn more_nodes_than_attempts_join_at_once_and_get_ranges_without_gaps() {
    let harness = Harness::new().await;
    listing::find_by_world(&harness);
    let count = 2 * trireme_base::limits::WRITE_ATTEMPTS_MAX;
    let names: Vec<String> = (0..count).map(|number| format!("n{number}")).collect();
    let joins = names.iter().map(|name| range_of_new_node(&harness, name, &[]));
    let ranges: std::collections::BTreeSet<String> = futures::future::join_all(joins).await.into_iter().collect();
    let expected = (0..count).map(|number| format!("10.128.{number}.0/24"));
    assert_eq!(ranges, expected.collect());
}

#[tokio::test]
async fn a_node_gets_a_range_after_a_wide_one_and_a_gap_after_the_last_one() {
    let harness = Harness::new().await;
    listing::find_by_world(&harness);
    range_of_new_node(&harness, "wide", &["10.128.4.0/22"]).await;
    assert_eq!(range_of_new_node(&harness, "next", &[]).await, "10.128.8.0/24");
    range_of_new_node(&harness, "last", &["10.191.255.0/24"]).await;
    assert_eq!(range_of_new_node(&harness, "gap", &[]).await, "10.128.0.0/24");
}

#[tokio::test]
async fn only_an_administrator_gives_a_node_a_wide_range() {
    let harness = Harness::new().await;
    range_of_new_node(&harness, "prepared", &["10.129.0.0/16"]).await;
    for (name, range, refusal) in [
        ("n1", "10.128.0.0/21", Some(Reason::Forbidden)),
        ("n1", "fd00::/63", Some(Reason::Forbidden)),
        ("n1", "10.128.0.0/22", None),
        ("prepared", "10.129.0.0/16", None),
    ] {
        let mut node = nodes::mk_node(name, "a");
        node.spec.get_or_insert_default().pod_cidrs = vec![range.to_owned()];
        let outcome = harness.registry.upsert_node(&node_permit(name), &node).await;
        assert_eq!(outcome.err().map(|error| error.reason()), refusal, "{range}");
    }
}

#[tokio::test]
async fn a_full_range_is_reported_after_the_last_guess() {
    let harness = Harness::new().await;
    let range = ServiceCidr {
        metadata: mk_meta("tiny"),
        spec: Some(ServiceCidrSpec {
            cidrs: vec!["10.80.0.0/29".to_owned()],
        }),
        ..ServiceCidr::default()
    };
    harness.create(range).await.expect("created");
    for number in 0..6 {
        let service = mk_service(&format!("s{number}"), "");
        harness.create(service).await.expect("created");
    }
    assert_eq!(reason(harness.create(mk_service("more", "")).await), Reason::Invalid);
}

#[tokio::test]
async fn a_dry_run_refuses_a_taken_node_port() {
    let harness = Harness::new().await;
    let (registry, permit) = (&harness.registry, system());
    let at_port = |name: &str, port: i32| {
        let mut service = mk_service(name, "");
        let spec = service.spec.as_mut().expect("present");
        spec.r#type = "NodePort".to_owned();
        spec.ports[0].node_port = port;
        Decoded::internal(Box::new(service))
    };
    for (name, port) in [("web", 30_001), ("other", 30_002)] {
        registry
            .create(&permit, at_port(name, port), false)
            .await
            .expect("created");
    }
    for (port, expected) in [(30_001, Some(Reason::Invalid)), (30_003, None)] {
        let created = registry.create(&permit, at_port("new", port), true).await;
        assert_eq!(created.err().map(|error| error.reason()), expected);
        let changed = registry.update(&permit, at_port("other", port), true).await;
        assert_eq!(changed.err().map(|error| error.reason()), expected);
    }
}
