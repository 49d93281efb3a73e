//! Runs the conformance suite of `Kv` on a replicated store, through each of its servers.

use trireme_engine::conformance;
use trireme_kv::Kv;

use crate::support::Cluster;

/// All replicas have the same content, whatever the progress of their physical compaction.
async fn hashes_are_equal(cluster: &Cluster) {
    let mut hashes = Vec::new();
    for server in cluster.servers.values() {
        hashes.push(server.store.hash_kv(0).await.unwrap());
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    assert!(hashes[0].compact_revision > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_conforms() {
    let cluster = Cluster::start(1).await;
    let leader = cluster.wait_for_leader().await;
    let leadership = cluster.store(leader).leadership().borrow().unwrap();
    conformance::run(cluster.store(leader), leadership).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_conforms() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.wait_for_leader().await;
    let leadership = cluster.store(leader).leadership().borrow().unwrap();
    conformance::run_leases(&*cluster.store(leader)).await;
    conformance::run(cluster.store(leader), leadership).await;
    cluster.wait_until_equal().await;
    hashes_are_equal(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_conforms() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.wait_for_leader().await;
    let leadership = cluster.store(leader).leadership().borrow().unwrap();
    let follower = cluster.store(cluster.follower(leader));
    conformance::run_leases(&*follower).await;
    conformance::run(follower, leadership).await;
    cluster.wait_until_equal().await;
    hashes_are_equal(&cluster).await;
}
