//! Clients that write, watch and scale, and record the responses.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result};
use tokio::{sync::watch, task::JoinHandle, time::Instant};
use trireme_client::{Api, Client, ClientError, TypedWatchItem};
use trireme_proto::{
    api::{
        apps::v1::Deployment,
        core::v1::{ConfigMap, Pod},
        meta::v1::ObjectMeta,
    },
    v1::PatchType,
};

use super::history::{SeenChange, SeenPod, WriteOutcome, WriteRecord};
use crate::harness::{PATIENCE, wait_until};

/// Namespace of all objects.
pub const NAMESPACE: &str = "default";
/// Label of the writers' objects.
pub const WRITER_LABEL: &str = "chaos";
/// Name of the Deployment.
pub const DEPLOYMENT: &str = "chaos";
/// Number of new objects for each change of the writer's own object.
const CREATES_PER_UPDATE: u64 = 4;
/// Pause between two writes, to keep the load low.
const WRITE_PAUSE: Duration = Duration::from_millis(4);
/// Pause between two changes of the scaler.
const SCALE_PAUSE: Duration = Duration::from_millis(700);

/// Counts acknowledged writes, so that others can wait for progress.
#[derive(Debug, Default)]
pub struct Progress {
    acknowledged: AtomicU64,
    /// Time of the last acknowledgement.
    latest: Mutex<Option<Instant>>,
}

impl Progress {
    /// Returns the number of acknowledged writes.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Acquire)
    }

    /// Waits until `count` more writes have been acknowledged.
    pub async fn wait_for(&self, count: u64) -> Result<()> {
        let target = self.acknowledged() + count;
        wait_until(&format!("{count} more acknowledged writes"), PATIENCE, || async {
            Ok(self.acknowledged() >= target)
        })
        .await
    }

    fn note(&self) {
        self.acknowledged.fetch_add(1, Ordering::AcqRel);
        *self.latest.lock().expect("nobody panics here") = Some(Instant::now());
    }
}

/// Starts a writer. It creates objects, and changes one object by compare-and-set, until it is stopped.
pub fn spawn_writer(
    client: Client,
    writer: usize,
    progress: Arc<Progress>,
    stop: watch::Receiver<bool>,
) -> JoinHandle<Vec<WriteRecord>> {
    trireme_task::spawn(async move {
        let api: Api<ConfigMap> = Api::namespaced(&client, NAMESPACE);
        let register = format!("register-{writer}");
        let mut records = Vec::new();
        let mut held: Option<ConfigMap> = None;
        for sequence in 0.. {
            if *stop.borrow() {
                break;
            }
            let value = format!("{writer}.{sequence}");
            if sequence % (CREATES_PER_UPDATE + 1) == 0 {
                let (record, now_held) = change_register(&api, writer, &register, value, held.take()).await;
                held = now_held;
                records.extend(record);
            } else {
                let name = format!("w{writer}-{sequence}");
                let result = api.create(&config_map(&name, &value)).await;
                records.push(WriteRecord {
                    writer,
                    name,
                    value,
                    outcome: outcome(&result),
                });
            }
            if matches!(
                records.last().map(|record| record.outcome),
                Some(WriteOutcome::Acknowledged { .. })
            ) {
                progress.note();
            }
            tokio::time::sleep(WRITE_PAUSE).await;
        }
        records
    })
}

/// Changes the writer's object. After an unknown outcome, the object is read again before the next change.
async fn change_register(
    api: &Api<ConfigMap>,
    writer: usize,
    name: &str,
    value: String,
    held: Option<ConfigMap>,
) -> (Option<WriteRecord>, Option<ConfigMap>) {
    let known = match held {
        Some(held) => Some(held),
        None => match api.get_opt(name).await {
            Ok(found) => found,
            Err(_) => return (None, None),
        },
    };
    let result = match known {
        None => api.create(&config_map(name, &value)).await,
        Some(mut held) => {
            held.data.insert("value".to_owned(), value.clone());
            api.update(&held).await
        }
    };
    let record = WriteRecord {
        writer,
        name: name.to_owned(),
        value,
        outcome: outcome(&result),
    };
    (Some(record), result.ok())
}

fn outcome(result: &Result<ConfigMap, ClientError>) -> WriteOutcome {
    match result {
        Ok(stored) => WriteOutcome::Acknowledged {
            revision: revision_of(stored.metadata.as_ref()),
        },
        Err(
            ClientError::Api(_) | ClientError::Connect(_) | ClientError::Unavailable { .. } | ClientError::NoQuorum(_),
        ) => WriteOutcome::Refused,
        Err(ClientError::UnknownOutcome { .. } | ClientError::Decode(_)) => WriteOutcome::Unknown,
    }
}

/// Returns the revision of an object's last change.
pub fn revision_of(metadata: Option<&ObjectMeta>) -> i64 {
    metadata
        .and_then(|meta| meta.resource_version.parse().ok())
        .unwrap_or(0)
}

fn config_map(name: &str, value: &str) -> ConfigMap {
    ConfigMap {
        metadata: Some(ObjectMeta {
            name: name.to_owned(),
            namespace: NAMESPACE.to_owned(),
            labels: BTreeMap::from([("app".to_owned(), WRITER_LABEL.to_owned())]),
            ..ObjectMeta::default()
        }),
        data: BTreeMap::from([("value".to_owned(), value.to_owned())]),
        ..ConfigMap::default()
    }
}

/// Starts a watcher of the writers' objects. It ends when it has seen everything up to the revision in `until`.
pub fn spawn_watcher(
    client: Client,
    start: i64,
    mut until: watch::Receiver<Option<i64>>,
) -> JoinHandle<Result<Vec<SeenChange>>> {
    trireme_task::spawn(async move {
        let api: Api<ConfigMap> = Api::namespaced(&client, NAMESPACE);
        let mut watch = api.watch(&format!("app={WRITER_LABEL}"), "", start).patient();
        let mut seen = Vec::new();
        let mut reached = start;
        loop {
            if (*until.borrow()).is_some_and(|until| reached >= until) {
                return Ok(seen);
            }
            let item = tokio::select! {
                item = watch.next() => item.context("the watch ended")?,
                changed = until.changed() => { changed.context("the run was cancelled")?; continue }
            };
            match item {
                TypedWatchItem::Applied(object, revision) => {
                    let value = object.data.get("value").cloned();
                    seen.push(SeenChange {
                        revision,
                        name: name_of(object.metadata.as_ref()),
                        value,
                    });
                    reached = reached.max(revision);
                }
                TypedWatchItem::Deleted(object, revision) => {
                    seen.push(SeenChange {
                        revision,
                        name: name_of(object.metadata.as_ref()),
                        value: None,
                    });
                    reached = reached.max(revision);
                }
                TypedWatchItem::Bookmark(revision, _) => reached = reached.max(revision),
                TypedWatchItem::Restarted => anyhow::bail!("the watch lost its position and started again"),
            }
        }
    })
}

/// Starts a watcher that records all states of all pods until it is stopped.
pub fn spawn_pod_watcher(client: Client, mut stop: watch::Receiver<bool>) -> JoinHandle<Result<BTreeSet<SeenPod>>> {
    trireme_task::spawn(async move {
        let api: Api<Pod> = Api::namespaced(&client, NAMESPACE);
        let mut watch = api.watch("", "", 0).patient();
        let mut seen = BTreeSet::new();
        while !*stop.borrow() {
            let item = tokio::select! {
                item = watch.next() => item.context("the watch of pods ended")?,
                _ = stop.changed() => break,
            };
            if let TypedWatchItem::Applied(pod, _) | TypedWatchItem::Deleted(pod, _) = item {
                let meta = pod.metadata.unwrap_or_default();
                let node = pod.spec.unwrap_or_default().node_name;
                seen.insert(SeenPod {
                    uid: meta.uid,
                    name: meta.name,
                    node,
                });
            }
        }
        Ok(seen)
    })
}

/// Scales the Deployment up and down until it is stopped.
pub fn spawn_scaler(client: Client, mut stop: watch::Receiver<bool>) -> JoinHandle<()> {
    trireme_task::spawn(async move {
        for step in 0_i32.. {
            if *stop.borrow() {
                return;
            }
            // A failed change does not matter: the next one follows.
            let _ = scale(&client, 2 + step % 4).await;
            tokio::select! {
                () = tokio::time::sleep(SCALE_PAUSE) => {}
                _ = stop.changed() => return,
            }
        }
    })
}

/// Sets the Deployment's number of replicas.
pub async fn scale(client: &Client, replicas: i32) -> Result<Deployment, ClientError> {
    let api: Api<Deployment> = Api::namespaced(client, NAMESPACE);
    let patch = format!(r#"{{"spec":{{"replicas":{replicas}}}}}"#);
    api.patch(DEPLOYMENT, PatchType::Merge, patch.as_bytes()).await
}

fn name_of(metadata: Option<&ObjectMeta>) -> String {
    metadata.map(|meta| meta.name.clone()).unwrap_or_default()
}
