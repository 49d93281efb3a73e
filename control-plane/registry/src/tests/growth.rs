//! Tests of a server that is short of memory.

use trireme_base::limits;
use trireme_proto::api::core::v1::{Endpoints, Event, PodStatus, Secret};

use super::{
    nodes::{bound_pod, event, mk_node, status},
    *,
};
use crate::{Finder as _, ReportOutcome, footprint::EVENTS, world_cache::WorldCache};

#[tokio::test]
async fn loops_create_no_pods_while_memory_is_short_but_administrators_do() {
    let harness = Harness::new().await;
    harness.registry.limit_footprints(Some(0));
    assert_eq!(reason(harness.create(mk_pod("of-loop")).await), Reason::Forbidden);
    harness
        .create(mk_config_map("of-loop"))
        .await
        .expect("from the reserve");

    let permit = admin(Verb::Create, "pods", "default", "");
    let pod = Decoded::internal(Box::new(mk_pod("of-admin")));
    harness.registry.create(&permit, pod, false).await.expect("created");

    harness.registry.limit_footprints(None);
    harness.create(mk_pod("of-loop")).await.expect("created");
}

#[tokio::test]
async fn a_shortage_leaves_loops_only_small_writes_that_are_needed() {
    let harness = Harness::new().await;
    harness.registry.limit_footprints(Some(0));
    harness.registry.bootstrap().await.expect("a server starts");

    let mut secret = Secret {
        metadata: mk_meta("small"),
        ..Secret::default()
    };
    assert_eq!(reason(harness.create(secret.clone()).await), Reason::Forbidden);
    secret.metadata.get_or_insert_default().namespace = "kube-system".to_owned();
    harness.create(secret).await.expect("the cluster's own");

    let endpoints = |name: &str, label_count: usize| {
        let mut metadata = mk_meta(name);
        metadata.get_or_insert_default().labels = (0..label_count).map(|n| (format!("k{n}"), String::new())).collect();
        Endpoints {
            metadata,
            ..Endpoints::default()
        }
    };
    let (permit, many) = (system(), limits::LOOP_GROWTH_MAX_BYTES / 64);
    harness.create(endpoints("web", 0)).await.expect("small");
    assert_eq!(
        reason(harness.create(endpoints("large", many)).await),
        Reason::Forbidden
    );
    let [larger, too_large] = [10, many].map(|count| Decoded::internal(Box::new(endpoints("web", count))));
    harness.registry.update(&permit, larger, false).await.expect("small");
    let refused = harness.registry.update(&permit, too_large, false).await;
    assert_eq!(reason(refused), Reason::Forbidden);
}

#[tokio::test]
async fn all_that_a_loop_adds_needs_the_reserve() {
    const STEP_BYTES: usize = 4 << 10;
    let harness = Harness::new().await;
    let world = WorldCache::new();
    harness.registry.find_by(world.clone());
    let following = trireme_task::spawn(world.clone().follow(harness.kv.clone()));
    let mut copy = mk_config_map("copy");
    harness.create(copy.clone()).await.expect("created");
    harness.registry.limit_footprints(Some(0));

    let mut refusal = None;
    for step in 0..2 * limits::RESERVE_MIN_BYTES / STEP_BYTES {
        world.wait_for(harness.revision()).await.expect("it follows");
        copy.data.insert(format!("k{step}"), "x".repeat(STEP_BYTES));
        let larger = Decoded::internal(Box::new(copy.clone()));
        refusal = harness.registry.update(&system(), larger, false).await.err();
        if refusal.is_some() {
            break;
        }
    }
    let error = refusal.expect("refused");
    assert!(error.message().contains("short of memory"), "{error}");
    following.abort();
}

#[tokio::test]
async fn only_the_namespace_that_takes_the_memory_is_refused() {
    const MAX_BYTES: usize = 100_000;
    let harness = Harness::new().await;
    let world = WorldCache::new();
    harness.registry.find_by(world.clone());
    let following = trireme_task::spawn(world.clone().follow(harness.kv.clone()));
    world.wait_for(harness.revision()).await.expect("it follows");
    assert!(world.footprint_bytes("") > 0, "the namespaces were listed");

    harness.registry.limit_footprints(Some(MAX_BYTES as u64));
    let mut large = mk_config_map("large");
    large.data.insert("text".to_owned(), "x".repeat(MAX_BYTES));
    harness.create(large).await.expect("created");
    world.wait_for(harness.revision()).await.expect("it follows");

    let error = harness.create(mk_pod("web")).await.expect_err("refused");
    assert!(error.to_string().contains("in namespace \"default\""), "{error}");
    let mut of_other = mk_pod("web");
    of_other.metadata.get_or_insert_default().namespace = "kube-public".to_owned();
    harness.create(of_other).await.expect("another namespace");
    following.abort();
}

async fn create_as_node(harness: &Harness, object: impl Object) -> Result<Stored, ApiError> {
    let plural = Object::info(&object).plural;
    let permit = request(Subject::Node("n1".to_owned()), Verb::Create, plural, "default", "");
    let decoded = Decoded::internal(Box::new(object));
    harness.registry.create(&permit, decoded, false).await
}

fn node_event(name: &str, message_bytes: usize) -> Event {
    Event {
        message: "x".repeat(message_bytes),
        ..event(name, "n1", "Node", "n1")
    }
}

fn mirror_pod(name: &str) -> Pod {
    let mut pod = mk_pod(name);
    let annotations = &mut pod.metadata.get_or_insert_default().annotations;
    annotations.insert("kubernetes.io/config.mirror".to_owned(), "hash".to_owned());
    pod.spec.get_or_insert_default().node_name = "n1".to_owned();
    pod
}

#[tokio::test]
async fn a_shortage_stops_events_and_mirror_pods_but_no_registration() {
    let harness = Harness::new().await;
    harness.registry.limit_footprints(Some(0));
    let (permit, node) = (node_permit("n1"), mk_node("n1", "a"));
    harness.registry.upsert_node(&permit, &node).await.expect("registered");
    for refused in [
        create_as_node(&harness, node_event("of-node", 1)).await,
        create_as_node(&harness, mirror_pod("static")).await,
        harness.create(node_event("of-loop", 1)).await,
    ] {
        let error = refused.expect_err("refused");
        assert!(error.message().contains("short of memory"), "{error}");
    }
}

#[tokio::test]
async fn each_object_of_a_node_has_a_maximum_footprint() {
    let harness = Harness::new().await;
    let (registry, max_bytes) = (&harness.registry, limits::NODE_EVENT_MAX_BYTES);
    let created = create_as_node(&harness, node_event("a", max_bytes / 2)).await;
    created.expect("an agent's longest message");
    let update = request(Subject::Node("n1".to_owned()), Verb::Update, "events", "default", "a");
    let larger = Decoded::internal(Box::new(node_event("a", max_bytes)));
    let mut pod = mirror_pod("static");
    pod.spec.get_or_insert_default().containers[0].args = vec![String::new(); limits::MIRROR_POD_MAX_BYTES / 16];
    let mut node = mk_node("n1", "a");
    let labels = (0..limits::NODE_OBJECT_MAX_BYTES / 128).map(|n| (format!("k{n}"), String::new()));
    node.metadata.get_or_insert_default().labels = labels.collect();
    for refused in [
        reason(create_as_node(&harness, node_event("b", max_bytes)).await),
        reason(registry.update(&update, larger, false).await),
        reason(create_as_node(&harness, pod).await),
        reason(registry.upsert_node(&node_permit("n1"), &node).await),
    ] {
        assert_eq!(refused, Reason::RequestEntityTooLarge);
    }
}

#[tokio::test]
async fn a_node_cannot_fill_the_namespace_of_a_tenant() {
    let harness = Harness::new().await;
    let world = WorldCache::new();
    harness.registry.find_by(world.clone());
    let following = trireme_task::spawn(world.clone().follow(harness.kv.clone()));
    create_as_node(&harness, node_event("a", 1)).await.expect("created");
    world.wait_for(harness.revision()).await.expect("it follows");
    assert_eq!(world.footprint_bytes("default"), 0);
    assert!(world.footprint_bytes(EVENTS) > 0);

    let (permit, node) = (node_permit("n1"), mk_node("n1", "a"));
    harness.registry.upsert_node(&permit, &node).await.expect("registered");
    for number in 0..limits::MIRROR_PODS_PER_NODE {
        let pod = mirror_pod(&format!("static-{number}"));
        create_as_node(&harness, pod).await.expect("created");
    }
    world.wait_for(harness.revision()).await.expect("it follows");
    let error = create_as_node(&harness, mirror_pod("more")).await.expect_err("refused");
    assert!(error.message().contains("mirror pods"), "{error}");
    following.abort();
}

#[tokio::test]
async fn a_status_that_is_too_large_loses_the_ends_of_its_messages_or_is_refused() {
    let harness = Harness::new().await;
    let uid = bound_pod(&harness, "web", "n1").await;
    let (registry, permit, key) = (&harness.registry, node_permit("n1"), in_default("web"));
    let (cut, medium) = (
        limits::STATUS_MESSAGE_CUT_BYTES,
        4 * limits::STATUS_EXTRA_BYTES_IN_SHORTAGE,
    );
    for (max_bytes, sent, kept) in [
        (Some(0), 2 * cut, 2 * cut),
        (Some(0), medium, cut),
        (None, medium, medium),
        (None, 2 * limits::STATUS_EXTRA_BYTES, cut),
    ] {
        registry.limit_footprints(max_bytes);
        let reported = PodStatus {
            message: "x".repeat(sent),
            ..status("Running")
        };
        let outcome = registry.update_pod_status(&permit, &key, &uid, &reported, false).await;
        assert_eq!(outcome.expect("an outcome"), ReportOutcome::Stored);
        let stored = harness.get_pod("web").await.expect("there").status.expect("present");
        assert_eq!((stored.message.len(), stored.pod_ip), (kept, reported.pod_ip), "{sent}");
    }
    let mut padded = status("Running");
    padded.container_statuses.resize_with(10_000, Default::default);
    let outcome = registry.update_pod_status(&permit, &key, &uid, &padded, false).await;
    assert_eq!(reason(outcome), Reason::RequestEntityTooLarge);
}

#[tokio::test]
async fn only_a_loop_that_is_far_behind_loses_changes() {
    const VALUE_BYTES: usize = 1_000_000;
    let (harness, world) = (Harness::new().await, WorldCache::new());
    let (stalled, mut attentive) = (world.subscribe(), world.subscribe());
    let following = trireme_task::spawn(world.clone().follow(harness.kv.clone()));
    let mut large = mk_config_map("large");
    harness.create(large.clone()).await.expect("created");
    large.data.insert("value".into(), "x".repeat(VALUE_BYTES));
    for step in 0..limits::CHANGE_QUEUE_BYTES / VALUE_BYTES + 5 {
        large.data.insert("step".into(), step.to_string());
        let next = Decoded::internal(Box::new(large.clone()));
        harness.registry.update(&system(), next, false).await.expect("updated");
        world.wait_for(harness.revision()).await.expect("it follows");
        assert!(attentive.drain().count() > 0);
    }
    assert_eq!((stalled.has_lagged(), attentive.has_lagged()), (true, false));
    following.abort();
}
