//! Tests of a server that is short of memory.

use super::*;

#[tokio::test]
async fn loops_create_no_pods_while_memory_is_short_but_administrators_do() {
    let harness = Harness::new().await;
    assert!(harness.registry.set_memory_short(true));
    assert_eq!(reason(harness.create(mk_pod("of-loop")).await), Reason::Forbidden);
    harness.create(mk_config_map("of-loop")).await.expect("not a copy");

    let permit = admin(Verb::Create, "pods", "default", "");
    let pod = Decoded::internal(Box::new(mk_pod("of-admin")));
    harness.registry.create(&permit, pod, false).await.expect("created");

    assert!(harness.registry.set_memory_short(false));
    harness.create(mk_pod("of-loop")).await.expect("created");
}
