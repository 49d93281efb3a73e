//! Tests of a server that is short of memory.

use super::*;
use crate::registry::{Finder as _, world_cache::WorldCache};

#[tokio::test]
async fn loops_create_no_pods_while_memory_is_short_but_administrators_do() {
    let harness = Harness::new().await;
    harness.registry.limit_footprints(Some(0));
    assert_eq!(reason(harness.create(mk_pod("of-loop")).await), Reason::Forbidden);
    harness.create(mk_config_map("of-loop")).await.expect("not a copy");

    let permit = admin(Verb::Create, "pods", "default", "");
    let pod = Decoded::internal(Box::new(mk_pod("of-admin")));
    harness.registry.create(&permit, pod, false).await.expect("created");

    harness.registry.limit_footprints(None);
    harness.create(mk_pod("of-loop")).await.expect("created");
}

#[tokio::test]
async fn only_the_namespace_that_takes_the_memory_is_refused() {
    const MAX_BYTES: usize = 100_000;
    let harness = Harness::new().await;
    let world = WorldCache::new();
    harness.registry.find_by(world.clone());
    let following = tokio::spawn(world.clone().follow(harness.kv.clone()));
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
