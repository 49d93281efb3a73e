//! Tests of leases on three servers across changes of the leader.

use std::time::Duration;

use trireme_kv::{Leases, Op, Txn};
use trireme_store::Store;

use crate::support::{Cluster, PATIENCE, get, write};

fn attached(key: &'static str, lease: i64) -> Txn {
    let op = Op::Put {
        key: key.into(),
        value: "leased".into(),
        lease,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    };
    Txn {
        success: vec![op],
        ..Txn::default()
    }
}

async fn remaining(store: &Store, id: i64) -> Option<i64> {
    let status = store.time_to_live(id, false).await.unwrap();
    status.map(|status| status.remaining_ttl_s)
}

/// Waits until a lease expires in at most `seconds`.
async fn wait_until_left(store: &Store, id: i64, seconds: i64) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while remaining(store, id).await.unwrap() > seconds {
        assert!(tokio::time::Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Transfers the leadership to another server.
async fn change_leader(cluster: &Cluster) -> u64 {
    let leader = cluster.wait_for_leader().await;
    let next = cluster.follower(leader);
    cluster.store(leader).transfer_leadership(next).await.unwrap();
    cluster
        .wait("another leader", |cluster| {
            cluster.store(next).leadership().borrow().is_some()
        })
        .await;
    next
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_left_of_a_lease_survives_a_change_of_the_leader() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.wait_for_leader().await;
    let follower = cluster.store(cluster.follower(leader));
    // The remaining time is recorded after half of it, and again after three quarters.
    let (aging, renewed) = (
        follower.grant(0, 8).await.unwrap().id,
        follower.grant(0, 8).await.unwrap().id,
    );
    let long = follower.grant(0, 60).await.unwrap().id;
    write(&follower, attached("/aging", aging)).await;
    write(&follower, attached("/renewed", renewed)).await;
    wait_until_left(&follower, aging, 3).await;
    assert_eq!(follower.keep_alive(renewed).await, Ok(Some(8)));

    let next = change_leader(&cluster).await;
    let store = cluster.store(next);
    let left = remaining(&store, aging).await.unwrap();
    assert!(left <= 4, "it has no more than what was noted: {left}");
    let left = remaining(&store, long).await.unwrap();
    assert!(left <= 56, "no note is needed before the first renewal: {left}");
    let left = remaining(&store, renewed).await.unwrap();
    assert!(left > 4, "the note about it was cleared when it was renewed: {left}");
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while get(&store, "/aging").await.is_some() {
        assert!(tokio::time::Instant::now() < deadline, "the lease never expires");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(get(&store, "/renewed").await.as_deref(), Some("leased"));
    cluster.wait_until_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_lease_gets_no_time_back_when_the_leader_changes() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.wait_for_leader().await;
    let store = cluster.store(leader);
    let id = store.grant(0, 60).await.unwrap().id;
    assert_eq!(store.keep_alive(id).await, Ok(Some(60)));
    wait_until_left(&store, id, 56).await;
    drop(store);

    let next = change_leader(&cluster).await;
    let left = remaining(&cluster.store(next), id).await.unwrap();
    assert!((40..=57).contains(&left), "after a transfer of the leadership: {left}");
    cluster.kill(next);
    let last = cluster.wait_for_leader().await;
    let store = cluster.store(last);
    let left = remaining(&store, id).await.unwrap();
    assert!((30..=57).contains(&left), "after the leader was killed: {left}");

    assert_eq!(store.keep_alive(id).await, Ok(Some(60)));
    assert!(remaining(&store, id).await.unwrap() > 57);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_ends_what_the_last_one_granted() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.wait_for_leader().await;
    let store = cluster.store(leader);
    let id = store.grant(0, 2).await.unwrap().id;
    write(&store, attached("/k", id)).await;
    drop(store);
    cluster.kill(leader);
    let next = cluster.wait_for_leader().await;
    let store = cluster.store(next);
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while get(&store, "/k").await.is_some() {
        assert!(tokio::time::Instant::now() < deadline, "the lease never expires");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(store.leases().await, Ok(vec![]));
    assert_eq!(cluster.store(cluster.follower(next)).keep_alive(id).await, Ok(None));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_no_lease_is_renewed_or_ended() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.wait_for_leader().await;
    let id = cluster.store(leader).grant(0, 2).await.unwrap().id;
    for other in [cluster.follower(leader), 6 - leader - cluster.follower(leader)] {
        cluster.kill(other);
    }
    let store = cluster.store(leader);
    let revision = store.status().applied_revision;
    let refused = store.keep_alive(id).await;
    assert!(
        matches!(refused, Err(trireme_kv::KvError::Unavailable(_))),
        "{refused:?}"
    );
    assert_eq!(store.status().applied_revision, revision);
}
