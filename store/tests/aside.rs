//! Tests that a backup and the log entries after it lead to the state of the server.

use futures::StreamExt;
use tokio_util::sync::CancellationToken;
use trireme_kv::KeyRange;
use trireme_store::AsideState;

use crate::support::{Cluster, put, write};

#[tokio::test(flavor = "multi_thread")]
async fn only_the_same_entries_lead_to_the_same_hash() {
    let cluster = Cluster::start(1).await;
    let store = cluster.store(1);
    write(&store, put("/k/a", "before")).await;
    let backup = store.backup().await.unwrap();
    let first = backup.header.applied_index + 1;
    let pieces: Vec<_> = backup.stream.map(Result::unwrap).collect().await;
    let path = cluster.directory.path().join("backup");
    std::fs::write(&path, pieces.concat()).unwrap();
    write(&store, put("/k/a", "after")).await;
    write(&store, put("/k/b", "new")).await;
    let status = store.status();
    let entries = store.committed_entries(first, status.state_hash_index).await.unwrap();
    let expected = (status.state_hash_index, status.state_hash);
    assert!(
        store
            .committed_entries(u64::MAX - 1, u64::MAX)
            .await
            .unwrap()
            .is_empty()
    );

    let stop = CancellationToken::new();
    let open = |name: &str| AsideState::open(&path, &cluster.directory.path().join(name), &stop);
    let mut state = open("same").unwrap();
    assert!(state.apply(entries[1..].to_vec()).is_err(), "an entry is missing");
    state.apply(entries.clone()).unwrap();
    assert_eq!(state.state_hash(), expected);
    let mut values = Vec::new();
    state
        .visit(KeyRange::prefix("/k/"), |kv| values.push(kv.value))
        .unwrap();
    assert_eq!(values, ["after", "new"]);

    let (mut state, mut changed) = (open("changed").unwrap(), entries);
    changed.iter_mut().for_each(|entry| entry.command = None);
    state.apply(changed).unwrap();
    assert_ne!(state.state_hash(), expected);

    stop.cancel();
    assert!(open("cancelled").is_err());
}
