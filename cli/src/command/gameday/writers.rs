//! Test writes: one writer for each server creates empty ConfigMaps, and remembers which of them were acknowledged.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Result, bail};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use trireme_cli_runtime::limits;
use trireme_client::Api;
use trireme_proto::api::core::v1::ConfigMap;
use trireme_proto::api::meta::v1::ObjectMeta;

use super::report::WriteCounts;
use super::{Server, eventually};

/// One attempt to write.
struct Attempt {
    server: String,
    name: String,
    ended: Instant,
    /// `None` if the write was acknowledged.
    error: Option<String>,
}

/// The attempts of all writers, in the order in which they ended.
type Attempts = Arc<Mutex<Vec<Attempt>>>;

/// The running writers.
pub(super) struct Writers {
    /// Names of the servers, with their ConfigMaps.
    servers: Vec<(String, Api<ConfigMap>)>,
    attempts: Attempts,
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl Writers {
    pub(super) fn start(servers: &[Server], namespace: &str) -> Self {
        let attempts = Attempts::default();
        let maps = |server: &Server| Api::<ConfigMap>::namespaced(&server.client, namespace);
        let start = |server: &Server| {
            let writer = write(server.clone(), maps(server), attempts.clone());
            AbortOnDropHandle::new(trireme_task::spawn(writer))
        };
        let tasks = servers.iter().map(start).collect();
        let named = |server: &Server| (server.member.name.clone(), maps(server));
        Self {
            servers: servers.iter().map(named).collect(),
            attempts,
            tasks,
        }
    }

    pub(super) fn stop(&self) {
        for task in &self.tasks {
            task.abort();
        }
    }

    /// Waits until each server has acknowledged a write after `since`.
    pub(super) async fn await_all_servers(&self, since: Instant) -> Result<()> {
        eventually(limits::GAMEDAY_RECOVERY_TIMEOUT, async || self.check_all_servers(since)).await
    }

    fn check_all_servers(&self, since: Instant) -> Result<()> {
        let attempts = lock(&self.attempts);
        for (server, _) in &self.servers {
            let last = attempts.iter().rfind(|attempt| attempt.server == *server);
            match last.filter(|last| last.ended > since).map(|last| &last.error) {
                Some(None) => {}
                Some(Some(error)) => bail!("server {server} accepts no writes: {error}"),
                None => bail!("server {server} does not respond to writes"),
            }
        }
        Ok(())
    }

    /// Counts the attempts that have ended after `since`.
    pub(super) fn count_since(&self, since: Instant) -> WriteCounts {
        let attempts = lock(&self.attempts);
        let recent = attempts.iter().filter(|attempt| attempt.ended > since);
        let outcomes = recent.map(|attempt| (attempt.ended - since, attempt.error.is_none()));
        WriteCounts::of(outcomes, since.elapsed())
    }

    /// Returns the names of all acknowledged writes.
    pub(super) fn acknowledged(&self) -> BTreeSet<String> {
        let attempts = lock(&self.attempts);
        let acknowledged = attempts.iter().filter(|attempt| attempt.error.is_none());
        acknowledged.map(|attempt| attempt.name.clone()).collect()
    }

    /// Returns the acknowledged writes that any server lacks.
    pub(super) async fn find_lost(&self) -> Result<BTreeSet<String>> {
        let (acknowledged, mut lost) = (self.acknowledged(), BTreeSet::new());
        for (_, maps) in &self.servers {
            let listed = eventually(limits::GAMEDAY_RECOVERY_TIMEOUT, async || Ok(maps.list("", "").await?)).await?;
            let name = |map: ConfigMap| map.metadata.unwrap_or_default().name;
            let found: BTreeSet<String> = listed.items.into_iter().map(name).collect();
            lost.extend(acknowledged.difference(&found).cloned());
        }
        Ok(lost)
    }
}

fn lock(attempts: &Attempts) -> MutexGuard<'_, Vec<Attempt>> {
    attempts.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn write(server: Server, maps: Api<ConfigMap>, attempts: Attempts) {
    for number in 0..u64::MAX {
        let name = format!("write-{}-{number}", server.member.id);
        let map = ConfigMap {
            metadata: Some(ObjectMeta {
                name: name.clone(),
                ..ObjectMeta::default()
            }),
            ..ConfigMap::default()
        };
        let error = maps.create(&map).await.err().map(|error| error.to_string());
        lock(&attempts).push(Attempt {
            server: server.member.name.clone(),
            name,
            ended: Instant::now(),
            error,
        });
        tokio::time::sleep(limits::GAMEDAY_WRITE_PAUSE).await;
    }
}
