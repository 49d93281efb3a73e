//! Tests of reading the files of a stopped server.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use futures::StreamExt;
use trireme_kv::Leases;
use trireme_store::offline::{ArchiveKind, LogFilter, OfflineError, ServerFiles, check_archive};

use crate::support::{Cluster, put, write};

/// Returns the content of every file below a directory.
fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(contents(&path));
        } else {
            files.insert(path.clone(), std::fs::read(&path).unwrap());
        }
    }
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_stopped_server_are_read_and_not_changed() {
    let mut cluster = Cluster::start(1).await;
    let directory = cluster.config(1).data_dir;
    let store = cluster.store(1);
    for (key, value) in [
        ("/registry/core/pods/shop/a", "one"),
        ("/registry/core/pods/shop/b", "three"),
    ] {
        write(&store, put(key, value)).await;
    }
    write(&store, put("/registry/core/nodes/n", "node")).await;
    store.grant(7, 60).await.unwrap();
    let status = store.status();
    drop(store);

    let refused = ServerFiles::open(&directory).unwrap_err().to_string();
    assert!(refused.contains("is in use"), "{refused}");
    cluster.stop(1).await;
    let before = contents(&directory);

    let files = ServerFiles::open(&directory).unwrap();
    assert_eq!(files.identity().server_id, 1);
    let filter = |from, prefix: &str, limit| LogFilter {
        from,
        prefix: prefix.into(),
        limit,
        ..LogFilter::default()
    };
    let (summary, records) = files.log(&filter(None, "", 2)).unwrap();
    assert_eq!(summary.last_index, status.last_log_index);
    let last: Vec<(&str, &str)> = records
        .iter()
        .map(|record| (record.kind, &record.summary[..]))
        .collect();
    assert_eq!(
        last,
        [
            ("Txn", "put /registry/core/nodes/n (4 B)"),
            ("LeaseGrant", "lease 7 for 60 s")
        ]
    );
    let (_, records) = files.log(&filter(Some(0), "/registry/core/pods/", 9)).unwrap();
    assert_eq!(records.len(), 2, "{records:?}");
    let (_, records) = files.log(&filter(Some(0), "", usize::MAX)).unwrap();
    let members = records.iter().find(|record| record.kind == "Membership").unwrap();
    assert_eq!(members.summary, "voters 1 (server-1)");

    let state = files.state().unwrap();
    let summary = state.summary().unwrap();
    assert_eq!(
        (summary.revision, summary.applied_index, summary.leases),
        (status.applied_revision, status.applied_index, 1)
    );
    assert_eq!(summary.members, "voters 1 (server-1)");
    let usage = state.usage(b"/registry/").unwrap();
    let usage: Vec<(&str, u64, &str)> = usage
        .iter()
        .map(|group| (&group.prefix[..], group.keys, &group.largest_key[..]))
        .collect();
    assert_eq!(
        usage,
        [
            ("/registry/core/nodes/", 1, "/registry/core/nodes/n"),
            ("/registry/core/pods/", 2, "/registry/core/pods/shop/b")
        ]
    );
    assert_eq!(state.keys(b"/registry/core/pods/", 1).unwrap()[0].value, "one");
    assert_eq!(state.key(b"/registry/core/nodes/n").unwrap().unwrap().value, "node");
    assert_eq!(state.key(b"/registry/core/nodes/m").unwrap(), None);
    drop(state);
    drop(files);

    assert!(contents(&directory) == before, "a file was changed");
    cluster.restart(1).await;
    cluster.wait_for_leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_checked() {
    let cluster = Cluster::start(1).await;
    let store = cluster.store(1);
    let revision = write(&store, put("/a", "value")).await.revision;
    let mut stream = store.backup().await.unwrap().stream;
    let mut bytes = Vec::new();
    while let Some(piece) = stream.next().await {
        bytes.extend_from_slice(&piece.unwrap());
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("backup");
    std::fs::write(&path, &bytes).unwrap();
    let report = check_archive(&path).unwrap();
    assert_eq!(
        (report.kind, report.revision, report.damage),
        (ArchiveKind::Backup, Some(revision), None)
    );
    assert_eq!(report.members, ["server-1"]);

    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    assert!(check_archive(&path).unwrap().damage.unwrap().contains("checksum"));
    std::fs::write(&path, "something else").unwrap();
    assert_eq!(check_archive(&path).unwrap().kind, ArchiveKind::Unknown);
    assert!(matches!(
        check_archive(&directory.path().join("none")),
        Err(OfflineError::Io { .. })
    ));
    assert!(matches!(
        ServerFiles::open(directory.path()),
        Err(OfflineError::NoServer { .. })
    ));
}
