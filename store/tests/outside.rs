//! Tests of servers that are removed, isolated, or without a connection to the leader.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tonic::transport::Channel;
use trireme_kv::Kv;
use trireme_store::{
    CLUSTER_REPLACED, ConnectError, MembershipError, PeerConnector, PlainConnector, REMOVED, StoreConfig, recover,
};

use crate::support::proxy::{Proxies, Rule};
use crate::support::{Cluster, Network, Setup, get, put, write};

/// Address without a listener.
const NOWHERE: &str = "127.0.0.1:1";

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_server_stays_out_wherever_it_is_started() {
    for moves in [false, true] {
        let mut cluster = Cluster::start(3).await;
        write(&cluster.store(1), put("/old", "x")).await;
        cluster.stop(3).await;
        let node = cluster.config(3).node;
        cluster.store(1).remove(3).await.unwrap();
        if moves {
            cluster.move_elsewhere(3);
        }
        cluster.restart(3).await;
        cluster
            .wait("it sees that it was removed", |cluster| {
                cluster.store(3).quarantined().as_deref() == Some(REMOVED)
            })
            .await;
        assert!(!cluster.store(3).is_current());
        let ids = |cluster: &Cluster| -> Vec<u64> {
            let members = cluster.store(1).members();
            members.iter().map(|member| member.id).collect()
        };
        assert_eq!(ids(&cluster), [1, 2]);
        // No other server can add it again.
        let added = cluster.store(1).add_learner(3, node.clone()).await;
        assert!(matches!(added, Err(MembershipError::Refused(_))), "{added:?}");
        let updated = cluster.store(2).update_member(3, node).await;
        assert!(matches!(updated, Err(MembershipError::Refused(_))), "{updated:?}");
        assert_eq!(ids(&cluster), [1, 2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_servers_move_together() {
    let mut cluster = Cluster::start(3).await;
    // The third server lacks a write, so it cannot lead. The moved ones know only each other's old addresses.
    cluster.stop(3).await;
    write(&cluster.store(1), put("/old", "x")).await;
    for id in [1, 2] {
        cluster.stop(id).await;
        cluster.move_elsewhere(id);
    }
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    cluster
        .wait("all follow one leader", |cluster| {
            (1..=3).all(|id| cluster.store(id).is_current())
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_that_was_not_given_out_does_not_join() {
    let cluster = Cluster::start(1).await;
    let node = cluster.config(7).node;
    let added = cluster.store(1).add_learner(7, node).await;
    assert!(matches!(added, Err(MembershipError::Refused(_))), "{added:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_cut_off_knows_that_its_state_grows_old() {
    let mut cluster = Cluster::start(3).await;
    cluster
        .wait("all are up to date", |cluster| {
            (1..=3).all(|id| cluster.store(id).is_current())
        })
        .await;
    // A change of the leader is not a loss of contact.
    let left = cluster.wait_for_leader().await;
    let contact = cluster.store(left).contact().unwrap();
    let next = cluster.follower(left);
    cluster.store(left).transfer_leadership(next).await.unwrap();
    write(&cluster.store(left), put("/new", "x")).await;
    assert!(!contact.has_changed().unwrap());

    let others: Vec<u64> = (1..=3).filter(|id| *id != left).collect();
    for id in &others {
        cluster.stop(*id).await;
    }
    cluster
        .wait("it is cut off", |cluster| !cluster.store(left).is_current())
        .await;
    assert_eq!(cluster.store(left).quarantined(), None);
    cluster.restart(others[0]).await;
    cluster
        .wait("it is up to date again", |cluster| cluster.store(left).is_current())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_servers_of_a_cluster_that_was_recovered_elsewhere_stop_serving() {
    let links: Arc<Mutex<BTreeMap<u64, Arc<Links>>>> = Arc::default();
    let mut cluster = Cluster::start_as(
        3,
        Setup {
            network: Some(network(&links)),
            ..Setup::default()
        },
    )
    .await;
    write(&cluster.store(1), put("/old", "x")).await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let configure: Arc<dyn Fn(&mut StoreConfig) + Send + Sync> =
        Arc::new(|config| config.cluster_id = "recovered".to_owned());
    let mut recovered = Cluster::empty();
    recovered.configure(configure);
    recovered.take_place(4, &cluster, 1);
    let directory = cluster.config(1).data_dir;
    let node = recovered.config(4).node;
    let (_, new_cluster) = recover(&directory, "recovered", node).await.unwrap();
    assert_eq!(new_cluster.server_id, 4);
    std::fs::rename(&directory, recovered.config(4).data_dir).unwrap();
    recovered.adopt(4).await;
    recovered.wait_for_leader().await;

    // In production, certificates prevent servers of another cluster from accepting the new server in place of the
    // first one.
    for id in 2..=3 {
        links.lock().unwrap()[&id].cut.store(1, Ordering::SeqCst);
        cluster.restart(id).await;
    }
    cluster
        .wait("they see that their cluster was replaced", |cluster| {
            (2..=3).all(|id| cluster.store(id).quarantined().as_deref() == Some(CLUSTER_REPLACED))
        })
        .await;
    assert_eq!(get(&recovered.store(4), "/old").await, Some("x".into()));
    assert_eq!(recovered.store(4).quarantined(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_response_is_lost_is_sent_again_and_applied_once() {
    let links: Arc<Mutex<BTreeMap<u64, Arc<Links>>>> = Arc::default();
    let setup = Setup {
        network: Some(network(&links)),
        ..Setup::default()
    };
    let cluster = Cluster::start_as(3, setup).await;
    let leader = cluster.wait_for_leader().await;
    let follower = cluster.follower(leader);
    let mut revision = write(&cluster.store(follower), put("/counted", "x")).await.revision;
    // The proxy delivers the request that crosses the limit, and then closes the connection.
    let route = links.lock().unwrap()[&follower].proxies.route(leader);
    route.set(Rule::CutAfter {
        bytes: 20_000,
        times: 5,
    });
    while route.cuts() < 5 {
        let written = cluster
            .store(follower)
            .txn(put("/counted", "x".repeat(2_000)), None)
            .await;
        revision += 1;
        assert_eq!(written.unwrap().revision, revision);
    }
}

/// Connections of one server to the others. One of them can be cut.
struct Links {
    proxies: Arc<Proxies>,
    /// Id of the unreachable server; 0 for none.
    cut: AtomicU64,
    /// Number of connection attempts since then.
    tried: AtomicU64,
}

impl PeerConnector for Links {
    fn connect(&self, server_id: u64, peer_address: &str) -> Result<Channel, ConnectError> {
        if self.cut.load(Ordering::SeqCst) == server_id {
            self.tried.fetch_add(1, Ordering::SeqCst);
            return PlainConnector.connect(server_id, NOWHERE);
        }
        self.proxies.connect(server_id, peer_address)
    }

    fn connect_to_any(&self, peer_address: &str) -> Result<Channel, ConnectError> {
        PlainConnector.connect_to_any(peer_address)
    }
}

/// A network in which each server has its own links.
fn network(links: &Arc<Mutex<BTreeMap<u64, Arc<Links>>>>) -> Network {
    let links = links.clone();
    Arc::new(move |id| -> Arc<dyn PeerConnector> {
        let made = Links {
            proxies: Proxies::new(),
            cut: AtomicU64::new(0),
            tried: AtomicU64::new(0),
        };
        links.lock().unwrap().entry(id).or_insert(Arc::new(made)).clone()
    })
}

impl Links {
    /// Returns true if the connection to a server was cut and a new attempt failed.
    fn is_gone(&self, server_id: u64) -> bool {
        self.proxies.route(server_id).cuts() > 0 && self.tried.load(Ordering::SeqCst) > 0
    }

    /// Cuts the connections to a server and prevents new ones.
    fn cut(&self, server_id: u64) {
        self.cut.store(server_id, Ordering::SeqCst);
        let times = u64::MAX;
        self.proxies.route(server_id).set(Rule::CutAfter { bytes: 0, times });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_third_server_passes_writes_on_to_a_leader_that_cannot_be_reached() {
    for both_ways in [false, true] {
        let links: Arc<Mutex<BTreeMap<u64, Arc<Links>>>> = Arc::default();
        let setup = Setup {
            network: Some(network(&links)),
            ..Setup::default()
        };
        let cluster = Cluster::start_as(3, setup).await;
        let leader = cluster.wait_for_leader().await;
        let follower = cluster.follower(leader);
        let third = (1..=3).find(|id| ![leader, follower].contains(id)).unwrap();
        write(&cluster.store(follower), put("/before", "x")).await;

        let term = cluster.store(leader).status().term;
        let links = |id: u64| links.lock().unwrap()[&id].clone();
        links(follower).cut(leader);
        if both_ways {
            links(leader).cut(follower);
        }
        cluster
            .wait("the link is gone", |_| links(follower).is_gone(leader))
            .await;
        // Each value is written once, because no outcome is unknown.
        for value in ["1", "2", "3"] {
            cluster
                .store(follower)
                .txn(put("/passed-on", value), None)
                .await
                .unwrap();
        }
        assert_eq!(get(&cluster.store(third), "/passed-on").await, Some("3".into()));
        if both_ways {
            cluster
                .wait("its state grows old", |cluster| !cluster.store(follower).is_current())
                .await;
        } else {
            assert_eq!(get(&cluster.store(follower), "/passed-on").await, Some("3".into()));
        }
        assert_eq!(
            cluster.store(third).status().term,
            term,
            "one follower's refused connections depose no leader"
        );
    }
}
