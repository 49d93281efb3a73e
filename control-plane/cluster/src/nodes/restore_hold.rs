//! Delays the starts of stateful pods after a restore, a recovery or a rollback (I7, ADR 0093).
//!
//! Nodes can run pods that the restored state lacks, and no controller can wait for these. A node is *cleared* once it has reported
//! only pods that the store binds to it. The hold ends when all nodes are cleared.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use tokio::{sync::SetOnce, time::Instant};
use trireme_base::limits::{RESTORE_HOLD, RESTORE_HOLD_PERIOD};
use trireme_kinds::{kind::metadata_of, node::INSTALLATION};
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, KeyValue, Kv, KvError, Op, RangeRequest, Txn,
};
use trireme_proto::api::core::v1::Node;
use trireme_world::World;

/// Id of the last cluster whose hold has ended. A restore or a recovery changes the cluster's id.
const SETTLED: &str = "/trireme/settled-cluster";
/// Names of the cleared nodes, one per line. The key exists only during a hold.
const CLEARED: &str = "/trireme/cleared-nodes";

/// Taint by which an administrator declares that a host is off.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// One server's view of the hold.
#[derive(Debug)]
pub struct RestoreHold {
    cluster_id: String,
    /// Time of the first agent's call. Agents may find a restored server long after its start, such as by a changed name.
    began: SetOnce<Instant>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Nodes that were cleared since the last step. Agents repeat their reports, so a failed step may drop them.
    cleared: BTreeSet<String>,
    phase: Phase,
}

#[derive(Debug, Default)]
enum Phase {
    /// No agent waits at this server.
    #[default]
    Idle,
    /// Agents wait for the end of [`RESTORE_HOLD`], and then for these nodes.
    Waiting(Vec<String>),
    Ended,
}

/// Returns the nodes that a hold waits for: those with an agent, unless they are out of service.
pub fn awaited_nodes(world: &World) -> Vec<String> {
    let is_awaited = |node: &&Node| {
        let mut taints = node.spec.iter().flat_map(|spec| &spec.taints);
        metadata_of(*node).annotations.contains_key(INSTALLATION) && !taints.any(|taint| taint.key == OUT_OF_SERVICE)
    };
    let nodes = world.list::<Node>("").filter(is_awaited);
    nodes.map(|node| metadata_of(node).name.clone()).collect()
}

/// Returns true if each of `uids` is a pod that is bound to `node`.
pub fn are_bound(world: &World, node: &str, uids: &[String]) -> bool {
    uids.is_empty() || {
        let bound: BTreeSet<&String> = world.pods_on_node(node).map(|pod| &metadata_of(pod).uid).collect();
        uids.iter().all(|uid| bound.contains(uid))
    }
}

impl RestoreHold {
    /// Creates the hold for the cluster with this id.
    pub fn new(cluster_id: &str) -> Self {
        Self {
            cluster_id: cluster_id.to_owned(),
            began: SetOnce::new(),
            state: Mutex::default(),
        }
    }

    /// Returns the minimum time for which an agent must delay the starts. It is zero unless the hold of a restore lasts.
    ///
    /// # Errors
    /// [`KvError`] if the store cannot be read.
    pub async fn remaining(&self, kv: &dyn Kv) -> Result<Duration, KvError> {
        let settled = read(kv, SETTLED, Consistency::Serializable).await?;
        if settled.is_none_or(|settled| settled.value == self.cluster_id.as_bytes()) {
            return Ok(Duration::ZERO);
        }
        self.begin();
        let elapsed = self.began.wait().await.elapsed();
        Ok(RESTORE_HOLD.saturating_sub(elapsed).max(RESTORE_HOLD_PERIOD))
    }

    /// Returns what stateful pods wait for, or `None` once the hold has ended.
    ///
    /// The first call begins a hold, because only agents notice a rollback. That delays no pod of a node that does not ask.
    pub fn check(&self) -> Option<String> {
        self.begin();
        match &self.lock().phase {
            Phase::Ended => None,
            Phase::Waiting(nodes) if !nodes.is_empty() => Some(format!(
                "node {} may still run a copy of this pod (nodes left: {}); start its agent, or switch its host off and delete the Node",
                nodes[0],
                nodes.len()
            )),
            Phase::Idle | Phase::Waiting(_) => Some(format!("nodes have {} s to connect", RESTORE_HOLD.as_secs())),
        }
    }

    /// Records that `node` runs no stateful pod that the store lacks.
    pub fn clear(&self, node: &str) {
        self.lock().cleared.insert(node.to_owned());
    }

    /// Records the id of a new cluster, shares cleared nodes with the other servers, and ends the hold. `nodes` returns
    /// [`awaited_nodes`].
    pub async fn run(&self, kv: &dyn Kv, nodes: &(dyn Fn() -> Vec<String> + Sync)) -> Infallible {
        while let Err(error) = self.settle_new_cluster(kv).await {
            tracing::debug!(%error, "cannot record the cluster's id; retrying");
            tokio::time::sleep(RESTORE_HOLD_PERIOD).await;
        }
        loop {
            if let Err(error) = self.step(kv, nodes).await {
                tracing::debug!(%error, "cannot update the restore hold; retrying");
            }
            tokio::time::sleep(RESTORE_HOLD_PERIOD).await;
        }
    }

    fn begin(&self) {
        if self.began.set(Instant::now()).is_ok() {
            tracing::info!("the cluster was restored; stateful pods wait until every node has reported its pods");
        }
    }

    async fn settle_new_cluster(&self, kv: &dyn Kv) -> Result<(), KvError> {
        if read(kv, SETTLED, Consistency::Linearizable).await?.is_none() {
            write(
                kv,
                vec![unchanged(SETTLED, 0)],
                vec![Op::put(SETTLED, self.cluster_id.clone())],
            )
            .await?;
        }
        Ok(())
    }

    async fn step(&self, kv: &dyn Kv, nodes: &(dyn Fn() -> Vec<String> + Sync)) -> Result<(), KvError> {
        if self.began.initialized() && matches!(self.lock().phase, Phase::Idle) {
            // The restored state can have the list of an earlier hold.
            write(kv, Vec::new(), vec![Op::put(CLEARED, String::new())]).await?;
            self.lock().phase = Phase::Waiting(Vec::new());
        }
        let mut cleared = std::mem::take(&mut self.lock().cleared);
        let is_waiting = matches!(self.lock().phase, Phase::Waiting(_));
        let record = match (is_waiting, cleared.is_empty()) {
            (true, _) => read(kv, CLEARED, Consistency::Linearizable).await?,
            (false, false) => read(kv, CLEARED, Consistency::Serializable).await?,
            (false, true) => None,
        };
        let Some(record) = record else {
            if is_waiting {
                tracing::info!("every node has reported its pods; stateful pods start");
                self.lock().phase = Phase::Ended;
            }
            return Ok(());
        };
        cleared.extend(String::from_utf8_lossy(&record.value).lines().map(str::to_owned));
        let guard = vec![unchanged(CLEARED, record.mod_revision)];
        if is_waiting && self.began.wait().await.elapsed() >= RESTORE_HOLD {
            let mut pending = nodes();
            pending.retain(|node| !cleared.contains(node));
            if pending.is_empty() {
                let end = vec![
                    Op::Delete {
                        range: KeyRange::key(CLEARED),
                        prev_kv: false,
                    },
                    Op::put(SETTLED, self.cluster_id.clone()),
                ];
                return write(kv, guard, end).await;
            }
            self.lock().phase = Phase::Waiting(pending);
        }
        let cleared = Vec::from_iter(cleared).join("\n");
        if record.value != cleared.as_bytes() {
            write(kv, guard, vec![Op::put(CLEARED, cleared)]).await?;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds the state")
    }
}

async fn read(kv: &dyn Kv, key: &'static str, consistency: Consistency) -> Result<Option<KeyValue>, KvError> {
    let response = kv.range(RangeRequest::latest(KeyRange::key(key)), consistency).await?;
    Ok(response.kvs.into_iter().next())
}

fn unchanged(key: &'static str, mod_revision: i64) -> Compare {
    Compare {
        range: KeyRange::key(key),
        result: CompareResult::Equal,
        target: CompareTarget::ModRevision(mod_revision),
    }
}

/// A failed comparison is no error: another server was first.
async fn write(kv: &dyn Kv, compares: Vec<Compare>, success: Vec<Op>) -> Result<(), KvError> {
    let txn = Txn {
        compares,
        success,
        failure: Vec::new(),
    };
    kv.txn(txn, None).await.map(drop)
}

#[cfg(test)]
mod tests {
    use trireme_engine::local::LocalKv;

    use super::*;

    async fn run_for(hold: &RestoreHold, kv: &LocalKv, time: Duration) {
        let nodes = || vec!["a".to_owned(), "b".to_owned()];
        let _ = tokio::time::timeout(time, hold.run(kv, &nodes)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_restore_holds_until_every_node_is_cleared_at_some_server() {
        let kv = LocalKv::new();
        let remaining = async |hold: &RestoreHold| hold.remaining(&kv).await.expect("read");
        let first = RestoreHold::new("first");
        run_for(&first, &kv, RESTORE_HOLD).await;
        assert_eq!(remaining(&first).await, Duration::ZERO);
        write(&kv, Vec::new(), vec![Op::put(CLEARED, "a\nb")])
            .await
            .expect("the list of an earlier hold");

        let (restored, joined) = (RestoreHold::new("second"), RestoreHold::new("second"));
        run_for(&restored, &kv, RESTORE_HOLD * 2).await;
        assert_eq!(remaining(&restored).await, RESTORE_HOLD, "no agent has called before");
        restored.clear("a");
        run_for(&restored, &kv, RESTORE_HOLD * 2).await;
        assert!(restored.check().expect("held").starts_with("node b "));
        assert_ne!(remaining(&restored).await, Duration::ZERO);

        joined.clear("b");
        run_for(&joined, &kv, RESTORE_HOLD).await;
        run_for(&restored, &kv, RESTORE_HOLD).await;
        assert_eq!(restored.check(), None);
        assert_eq!(remaining(&joined).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_rollback_holds_only_the_nodes_that_ask_and_for_the_minimum_time() {
        let (kv, hold) = (LocalKv::new(), RestoreHold::new("first"));
        assert!(hold.check().is_some());
        hold.clear("a");
        hold.clear("b");
        run_for(&hold, &kv, RESTORE_HOLD / 2).await;
        assert!(hold.check().is_some());
        assert_eq!(hold.remaining(&kv).await.expect("read"), Duration::ZERO);
        run_for(&hold, &kv, RESTORE_HOLD).await;
        assert_eq!(hold.check(), None);
    }
}
