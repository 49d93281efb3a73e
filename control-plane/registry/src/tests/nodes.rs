//! Tests the writes that node agents may make: their own node, and their own pods' states, forwards (invariants I4, I6).

use trireme_kinds::kind::{Kind, metadata_of};
use trireme_kv::{Op, Txn};
use trireme_proto::api::{
    core::v1::{
        Event, EventSource, LocalObjectReference, Node, NodeCondition, NodeStatus, ObjectReference, PodCondition,
        PodStatus, Taint,
    },
    storage::v1::{CsiNode, CsiNodeDriver, CsiNodeSpec},
};

use super::*;
use crate::{DeleteOptions, ReportOutcome, object_range};

pub(super) async fn bound_pod(harness: &Harness, name: &str, node: &str) -> String {
    let stored = harness.create(mk_pod(name)).await.expect("created");
    harness
        .registry
        .bind(&system(), &in_default(name), "", node)
        .await
        .expect("bound");
    stored.object().expect("decodes").metadata().uid.clone()
}

pub(super) fn status(phase: &str) -> PodStatus {
    PodStatus {
        phase: phase.to_owned(),
        pod_ip: "10.0.0.1".to_owned(),
        ..PodStatus::default()
    }
}

async fn report(harness: &Harness, node: &str, name: &str, uid: &str, phase: &str) -> ReportOutcome {
    let key = in_default(name);
    let permit = node_permit(node);
    harness
        .registry
        .update_pod_status(&permit, &key, uid, &status(phase), false)
        .await
        .expect("an outcome")
}

#[tokio::test]
async fn a_status_comes_from_the_pods_own_node_and_goes_forwards() {
    let harness = Harness::new().await;
    let uid = bound_pod(&harness, "web", "n1").await;
    for (node, name, uid, phase, expected) in [
        ("n2", "web", uid.as_str(), "Running", ReportOutcome::NotYours),
        ("n1", "web", "another", "Running", ReportOutcome::Gone),
        ("n1", "missing", uid.as_str(), "Running", ReportOutcome::Gone),
        ("n1", "web", uid.as_str(), "Running", ReportOutcome::Stored),
        ("n1", "web", uid.as_str(), "Running", ReportOutcome::Stored),
        ("n1", "web", uid.as_str(), "Pending", ReportOutcome::Stale),
        ("n1", "web", uid.as_str(), "Succeeded", ReportOutcome::Stored),
        ("n1", "web", uid.as_str(), "Running", ReportOutcome::Stale),
        ("n1", "web", uid.as_str(), "Failed", ReportOutcome::Stale),
    ] {
        assert_eq!(
            report(&harness, node, name, uid, phase).await,
            expected,
            "{node} {name} {phase}"
        );
    }
    let pod = harness.get_pod("web").await.expect("there");
    let status = pod.status.expect("present");
    assert_eq!(
        (status.phase.as_str(), status.pod_ip.as_str()),
        ("Succeeded", "10.0.0.1")
    );
    assert!(
        status
            .conditions
            .iter()
            .any(|condition| condition.r#type == "PodScheduled"),
        "what others set stays"
    );
    assert!(!status.qos_class.is_empty());
}

#[tokio::test]
async fn a_node_does_not_take_back_the_conditions_of_others() {
    let harness = Harness::new().await;
    let uid = bound_pod(&harness, "web", "n1").await;
    let condition = |name: &str, value: &str| PodCondition {
        r#type: name.to_owned(),
        status: value.to_owned(),
        ..PodCondition::default()
    };
    let gate = "example.com/registered";
    let mut pod = harness.get_pod("web").await.expect("there");
    pod.status
        .get_or_insert_default()
        .conditions
        .push(condition(gate, "True"));
    let opened = harness
        .registry
        .update_status(&system(), Decoded::internal(Box::new(pod)), false)
        .await;
    opened.expect("the gate is opened");
    // The node does not know the change yet.
    let reported = PodStatus {
        conditions: vec![condition(gate, "False"), condition("Ready", "False")],
        ..status("Running")
    };
    let permit = node_permit("n1");
    let outcome = harness
        .registry
        .update_pod_status(&permit, &in_default("web"), &uid, &reported, false)
        .await;
    assert_eq!(outcome.expect("an outcome"), ReportOutcome::Stored);
    let conditions = harness
        .get_pod("web")
        .await
        .expect("there")
        .status
        .expect("present")
        .conditions;
    let value = |name: &str| {
        conditions
            .iter()
            .find(|known| known.r#type == name)
            .map(|known| known.status.clone())
    };
    assert_eq!(
        (value(gate), value("Ready")),
        (Some("True".to_owned()), Some("False".to_owned()))
    );
}

/// The failure policy of a Job tells an eviction from the pod's own failure by this condition.
#[tokio::test]
async fn a_node_tells_that_it_has_disrupted_or_restarts_a_pod() {
    let harness = Harness::new().await;
    for (pod, kind, reason, is_stored) in [
        ("a", "DisruptionTarget", "TerminationByKubelet", true),
        ("b", "DisruptionTarget", "PreemptionByScheduler", false),
        ("c", "AllContainersRestarting", "", true),
    ] {
        let uid = bound_pod(&harness, pod, "n1").await;
        let condition = PodCondition {
            r#type: kind.to_owned(),
            status: "True".to_owned(),
            reason: reason.to_owned(),
            ..PodCondition::default()
        };
        let reported = PodStatus {
            conditions: vec![condition.clone()],
            ..status("Failed")
        };
        let (permit, key) = (node_permit("n1"), in_default(pod));
        let outcome = harness
            .registry
            .update_pod_status(&permit, &key, &uid, &reported, false);
        assert_eq!(outcome.await.expect("an outcome"), ReportOutcome::Stored);
        let stored = harness.get_pod(pod).await.expect("there").status.expect("present");
        assert_eq!(stored.conditions.contains(&condition), is_stored, "{kind} {reason}");
    }
}

#[tokio::test]
async fn no_news_is_not_written() {
    let harness = Harness::new().await;
    let uid = bound_pod(&harness, "web", "n1").await;
    report(&harness, "n1", "web", &uid, "Running").await;
    let before = harness.revision();
    report(&harness, "n1", "web", &uid, "Running").await;
    assert_eq!(harness.revision(), before);
}

#[tokio::test]
async fn a_deleted_pod_goes_when_its_node_says_that_nothing_runs() {
    let harness = Harness::new().await;
    let uid = bound_pod(&harness, "web", "n1").await;
    let (ops, key, permit) = (ops_of("", "pods"), in_default("web"), node_permit("n1"));
    let terminated = async || {
        harness
            .registry
            .update_pod_status(&permit, &key, &uid, &status("Running"), true)
            .await
            .expect("an outcome")
    };
    assert_eq!(terminated().await, ReportOutcome::Stored);
    harness.get_pod("web").await.expect("it is not being deleted");
    harness
        .registry
        .delete(&system(), ops, &key, &DeleteOptions::default())
        .await
        .expect("marked");
    assert_eq!(terminated().await, ReportOutcome::Stored);
    assert_eq!(reason(harness.get_pod("web").await), Reason::NotFound);
    assert_eq!(terminated().await, ReportOutcome::Gone);
}

#[tokio::test]
async fn finalizers_outlast_the_containers() {
    let harness = Harness::new().await;
    let mut pod = mk_pod("web");
    pod.metadata.as_mut().expect("present").finalizers = vec!["example.com/hold".to_owned()];
    let stored = harness.create(pod).await.expect("created");
    let uid = stored.object().expect("decodes").metadata().uid.clone();
    let key = in_default("web");
    harness.registry.bind(&system(), &key, "", "n1").await.expect("bound");
    harness
        .registry
        .delete(&system(), ops_of("", "pods"), &key, &DeleteOptions::default())
        .await
        .expect("marked");
    let permit = node_permit("n1");
    harness
        .registry
        .update_pod_status(&permit, &key, &uid, &status("Failed"), true)
        .await
        .expect("stored");
    let mut pod = harness.get_pod("web").await.expect("held");
    assert_eq!(
        pod.metadata.as_ref().expect("present").deletion_grace_period_seconds,
        Some(0)
    );
    pod.metadata.as_mut().expect("present").finalizers.clear();
    let changed = harness
        .registry
        .update(&system(), Decoded::internal(Box::new(pod)), false)
        .await
        .expect("released");
    assert!(changed.gone);
}

pub(super) fn mk_node(name: &str, zone: &str) -> Node {
    let labels = [("zone".to_owned(), zone.to_owned())].into_iter().collect();
    let metadata = Some(ObjectMeta {
        name: name.to_owned(),
        labels,
        ..ObjectMeta::default()
    });
    let ready = NodeCondition {
        r#type: "Ready".to_owned(),
        status: "True".to_owned(),
        ..NodeCondition::default()
    };
    let phase = "10Gi".to_owned();
    let capacity = [(
        "memory".to_owned(),
        trireme_proto::api::meta::v1::Quantity { string: phase },
    )]
    .into_iter()
    .collect();
    let status = NodeStatus {
        conditions: vec![ready],
        capacity,
        ..NodeStatus::default()
    };
    Node {
        metadata,
        status: Some(status),
        ..Node::default()
    }
}

#[tokio::test]
async fn a_node_registers_and_refreshes_itself() {
    let harness = Harness::new().await;
    let permit = node_permit("n1");
    let stored = harness
        .registry
        .upsert_node(&permit, &mk_node("n1", "a"))
        .await
        .expect("registered");
    let mut node: Node = typed(&stored);
    assert_eq!(node.status.as_ref().expect("kept").capacity["memory"].string, "10Gi");

    // Fields that others wrote to the node stay when it refreshes itself.
    let taint = Taint {
        key: "maintenance".to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    node.spec.get_or_insert_default().taints = vec![taint];
    node.metadata
        .as_mut()
        .expect("present")
        .labels
        .insert("owner".to_owned(), "ops".to_owned());
    harness
        .registry
        .update(&system(), Decoded::internal(Box::new(node)), false)
        .await
        .expect("updated");
    let node: Node = typed(
        &harness
            .registry
            .upsert_node(&permit, &mk_node("n1", "b"))
            .await
            .expect("refreshed"),
    );
    let labels = &node.metadata.as_ref().expect("present").labels;
    assert_eq!((labels["zone"].as_str(), labels["owner"].as_str()), ("a", "ops"));
    assert_eq!(node.spec.as_ref().expect("present").taints.len(), 1);

    let before = harness.revision();
    harness
        .registry
        .upsert_node(&permit, &mk_node("n1", "b"))
        .await
        .expect("no news");
    assert_eq!(harness.revision(), before);
}

#[tokio::test]
async fn a_node_writes_no_other_node_and_nobody_else_writes_as_a_node() {
    let harness = Harness::new().await;
    assert_eq!(
        reason(
            harness
                .registry
                .upsert_node(&node_permit("n1"), &mk_node("n2", "a"))
                .await
        ),
        Reason::Forbidden
    );
    assert_eq!(
        reason(harness.registry.upsert_node(&system(), &mk_node("n1", "a")).await),
        Reason::Forbidden
    );
    // A node's permit opens none of the general verbs.
    let (ops, key) = (ops_of("", "nodes"), ObjectKey::new("", "n1"));
    let read = harness
        .registry
        .get(&node_permit("n1"), ops, &key, ReadFrom::Latest)
        .await;
    assert_eq!(reason(read), Reason::Forbidden);
}

/// A permit for the agent of an installation.
fn agent_permit(node: &str, installation: &str) -> Permit {
    let peer = Peer::of_installation_for_tests(Some(Subject::Node(node.to_owned())), Some(installation));
    Permit::node(peer.identity().expect("a node").clone()).expect("a node")
}

#[tokio::test]
async fn a_name_stays_with_the_installation_that_registered_it() {
    let harness = Harness::new().await;
    let registry = &harness.registry;
    let report = mk_node("n1", "a");
    let (first, second) = (agent_permit("n1", "first"), agent_permit("n1", "second"));
    registry.upsert_node(&first, &report).await.expect("registered");
    registry.upsert_node(&first, &report).await.expect("again");
    for stranger in [&second, &node_permit("n1")] {
        let refused = registry.upsert_node(stranger, &report).await.expect_err("refused");
        assert_eq!(refused.reason(), Reason::Forbidden);
        assert!(refused.message().contains("trireme delete node n1"), "{refused}");
        assert_eq!(
            reason(registry.require_registered_node(stranger.identity()).await),
            Reason::Forbidden
        );
    }
    for (installation, free) in [(Some("first"), true), (Some("second"), false), (None, false)] {
        let outcome = registry.require_free_node_name("n1", installation).await;
        assert_eq!(outcome.is_ok(), free, "{installation:?}");
    }
    let (ops, key) = (ops_of("", "nodes"), ObjectKey::new("", "n1"));
    let deleted = registry.delete(&system(), ops, &key, &DeleteOptions::default()).await;
    assert!(deleted.expect("deleted").gone);
    registry.upsert_node(&second, &report).await.expect("the name is free");
    assert_eq!(reason(registry.upsert_node(&first, &report).await), Reason::Forbidden);
}

#[tokio::test]
async fn a_full_cluster_has_no_room_for_a_node() {
    let harness = Harness::new().await;
    let registry = &harness.registry;
    let (permit, report) = (node_permit("n1"), mk_node("n1", "a"));
    registry.upsert_node(&permit, &report).await.expect("registered");
    registry.require_room_for_node(2).await.expect("there is room");
    let refused = registry.require_room_for_node(1).await.expect_err("refused");
    assert_eq!(refused.reason(), Reason::Forbidden);
}

#[tokio::test]
async fn a_report_that_is_not_valid_is_refused() {
    let harness = Harness::new().await;
    let registry = &harness.registry;
    let permit = node_permit("n1");
    for key in ["a bad key", "node-restriction.kubernetes.io/secrets"] {
        let mut report = mk_node("n1", "a");
        let labels = &mut report.metadata.get_or_insert_default().labels;
        labels.insert(key.to_owned(), "x".to_owned());
        assert_eq!(
            reason(registry.upsert_node(&permit, &report).await),
            Reason::Invalid,
            "{key}"
        );
    }
    let good = mk_node("n1", "a");
    registry.upsert_node(&permit, &good).await.expect("registered");
    let mut report = good;
    let capacity = &mut report.status.get_or_insert_default().capacity;
    capacity.insert("memory".to_owned(), "-1".parse().expect("a number"));
    assert_eq!(reason(registry.upsert_node(&permit, &report).await), Reason::Invalid);
}

/// A node's report that an older version stored makes no later write of the object fail.
#[tokio::test]
async fn an_invalid_label_holds_nothing_up_and_goes_when_the_node_registers_again() {
    let harness = Harness::new().await;
    let mut node = mk_node("n1", "a");
    node.metadata
        .get_or_insert_default()
        .labels
        .insert("a bad key".to_owned(), "x".to_owned());
    let range = object_range(&Node::INFO, &ObjectKey::new("", "n1"));
    let put = Txn {
        success: vec![Op::put(range.start, node.to_protobuf())],
        ..Txn::default()
    };
    harness.kv.txn(put, None).await.expect("stored");
    let registry = &harness.registry;
    let read = async || -> Node {
        let key = ObjectKey::new("", "n1");
        typed(&harness.get("", "nodes", &key).await.expect("there"))
    };
    let mut cordoned = read().await;
    cordoned.spec.get_or_insert_default().unschedulable = true;
    registry
        .update(&system(), Decoded::internal(Box::new(cordoned)), false)
        .await
        .expect("cordoned");
    let report = mk_node("n1", "a");
    registry
        .upsert_node(&node_permit("n1"), &report)
        .await
        .expect("refreshed");
    assert!(
        !read()
            .await
            .metadata
            .unwrap_or_default()
            .labels
            .contains_key("a bad key")
    );
}

pub(super) fn event(name: &str, host: &str, kind: &str, about: &str) -> Event {
    Event {
        metadata: mk_meta(name),
        involved_object: Some(ObjectReference {
            kind: kind.to_owned(),
            namespace: if kind == "Pod" {
                "default".to_owned()
            } else {
                String::new()
            },
            name: about.to_owned(),
            ..ObjectReference::default()
        }),
        source: Some(EventSource {
            component: "node-agent".to_owned(),
            host: host.to_owned(),
        }),
        reason: "Started".to_owned(),
        count: 1,
        ..Event::default()
    }
}

#[tokio::test]
async fn a_node_tells_of_itself_and_its_pods_in_its_own_name() {
    let harness = Harness::new().await;
    bound_pod(&harness, "web", "n1").await;
    bound_pod(&harness, "other", "n2").await;
    let node = || Subject::Node("n1".to_owned());
    for (number, host, kind, about, accepted) in [
        (1, "n1", "Pod", "web", true),
        (2, "n1", "Node", "n1", true),
        (3, "n2", "Pod", "web", false),
        (4, "n1", "Pod", "other", false),
        (5, "n1", "Pod", "deleted", true),
        (6, "n1", "Node", "n2", false),
        (7, "n1", "Deployment", "web", false),
    ] {
        let permit = request(node(), Verb::Create, "events", "default", "");
        let told = event(&format!("e{number}"), host, kind, about);
        let outcome = harness
            .registry
            .create(&permit, Decoded::internal(Box::new(told)), false)
            .await;
        match outcome {
            Ok(_) => assert!(accepted, "{number}"),
            Err(error) => assert_eq!((error.reason(), accepted), (Reason::Forbidden, false), "{number}"),
        }
    }
    // A pod of this node had the name before.
    let mut told = event("earlier", "n1", "Pod", "other");
    told.involved_object.get_or_insert_default().uid = "earlier".to_owned();
    let permit = request(node(), Verb::Create, "events", "default", "");
    let created = harness
        .registry
        .create(&permit, Decoded::internal(Box::new(told)), false);
    assert!(created.await.is_ok());
    harness
        .create(event("foreign", "n2", "Pod", "other"))
        .await
        .expect("created");
    for (name, host, about, accepted) in [
        ("e1", "n1", "web", true),
        // A node cannot write another node's event, or assign its own to another node.
        ("foreign", "n1", "web", false),
        ("e1", "n2", "web", false),
        ("e1", "n1", "other", false),
    ] {
        let permit = request(node(), Verb::Update, "events", "default", name);
        let told = Event {
            count: 2,
            ..event(name, host, "Pod", about)
        };
        let outcome = harness
            .registry
            .update(&permit, Decoded::internal(Box::new(told)), false)
            .await;
        match outcome {
            Ok(_) => assert!(accepted, "{name} {host} {about}"),
            Err(error) => assert_eq!(
                (error.reason(), accepted),
                (Reason::Forbidden, false),
                "{name} {host} {about}"
            ),
        }
    }
}

#[tokio::test]
async fn a_node_tells_which_drivers_it_has() {
    let harness = Harness::new().await;
    let permit = node_permit("n1");
    let registry = &harness.registry;
    registry
        .upsert_node(&permit, &mk_node("n1", "a"))
        .await
        .expect("registered");
    // A driver can have another name for the node after a restart.
    for id in ["i-1", "i-2"] {
        let driver = CsiNodeDriver {
            name: "disks.example.com".to_owned(),
            node_id: id.to_owned(),
            ..CsiNodeDriver::default()
        };
        let reported = CsiNode {
            spec: Some(CsiNodeSpec { drivers: vec![driver] }),
            ..CsiNode::default()
        };
        registry.upsert_drivers(&permit, &reported).await.expect("stored");
        let key = ObjectKey::new("", "n1");
        let stored = harness.get("storage.k8s.io", "csinodes", &key).await.expect("there");
        let stored: CsiNode = typed(&stored);
        assert_eq!(stored.spec, reported.spec);
        let owners = stored.metadata.expect("present").owner_references;
        assert_eq!((owners.len(), owners[0].kind.as_str()), (1, "Node"));
    }
    let nameless = CsiNode {
        spec: Some(CsiNodeSpec {
            drivers: vec![CsiNodeDriver::default()],
        }),
        ..CsiNode::default()
    };
    assert_eq!(
        reason(registry.upsert_drivers(&permit, &nameless).await),
        Reason::Invalid
    );
}

#[tokio::test]
async fn a_node_shows_its_static_pods_and_no_others() {
    let harness = Harness::new().await;
    let registered = harness
        .registry
        .upsert_node(&node_permit("n1"), &mk_node("n1", "a"))
        .await;
    let registered: Node = typed(&registered.expect("registered"));
    bound_pod(&harness, "web", "n1").await;
    let node = || Subject::Node("n1".to_owned());
    let pod = |name: &str, host: &str, is_mirror: bool, secret: &str| {
        let mut pod = mk_pod(name);
        let annotations = &mut pod.metadata.get_or_insert_default().annotations;
        if is_mirror {
            annotations.insert("kubernetes.io/config.mirror".to_owned(), "hash".to_owned());
        }
        let spec = pod.spec.get_or_insert_default();
        spec.node_name = host.to_owned();
        spec.image_pull_secrets = vec![LocalObjectReference {
            name: secret.to_owned(),
        }];
        spec.image_pull_secrets.retain(|secret| !secret.name.is_empty());
        pod
    };
    for (name, host, is_mirror, secret, accepted) in [
        ("proxy-n1", "n1", true, "", true),
        ("plain", "n1", false, "", false),
        ("foreign", "n2", true, "", false),
        ("curious", "n1", true, "key", false),
    ] {
        let permit = request(node(), Verb::Create, "pods", "default", "");
        let sent = Decoded::internal(Box::new(pod(name, host, is_mirror, secret)));
        let outcome = harness.registry.create(&permit, sent, false).await;
        let refused = outcome.err().map(|error| error.reason());
        let expected = (!accepted).then_some(Reason::Forbidden);
        assert_eq!(refused, expected, "{name}");
    }
    // A pod without a controller would be adopted by any replica set that selects it.
    let mirror = harness.get_pod("proxy-n1").await.expect("stored");
    let owners = &metadata_of(&mirror).owner_references;
    let owner = owners.first().expect("an owner");
    assert_eq!(
        (owner.kind.as_str(), &owner.uid, owner.controller),
        ("Node", &metadata_of(&registered).uid, Some(true))
    );
    for (name, expected) in [("web", Some(Reason::Forbidden)), ("proxy-n1", None)] {
        let permit = request(node(), Verb::Delete, "pods", "default", name);
        let options = DeleteOptions {
            grace_period_seconds: Some(0),
            ..DeleteOptions::default()
        };
        let pods = ops_of("", "pods");
        let outcome = harness
            .registry
            .delete(&permit, pods, &in_default(name), &options)
            .await;
        assert_eq!(outcome.err().map(|error| error.reason()), expected, "{name}");
    }
}

#[tokio::test]
async fn a_pod_ends_though_its_last_status_is_too_large() {
    let harness = Harness::new().await;
    let uid = bound_pod(&harness, "web", "n1").await;
    let (key, registry) = (in_default("web"), &harness.registry);
    let options = DeleteOptions::default();
    let deleted = registry.delete(&system(), ops_of("", "pods"), &key, &options).await;
    assert!(!deleted.expect("deleted").gone);
    let last = PodStatus {
        reason: "x".repeat(trireme_base::limits::OBJECT_MAX_BYTES),
        ..status("Failed")
    };
    let permit = node_permit("n1");
    let reported = registry.update_pod_status(&permit, &key, &uid, &last, true).await;
    assert_eq!(reported.expect("stored in short"), ReportOutcome::Stored);
    assert_eq!(reason(harness.get_pod("web").await), Reason::NotFound);
}
