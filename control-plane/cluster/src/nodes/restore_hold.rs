//! Delays the starts of stateful pods after a restore or a recovery (I7).
//!
//! Nodes can run pods that the restored state lacks, and no controller can wait for these. Their agents stop them within a known time.
//! The store has the id of the last cluster for which that time has passed, so that servers which join or restart know it, too.

use std::{convert::Infallible, time::Duration};

use tokio::{sync::SetOnce, time::Instant};
use trireme_base::limits::{RESTORE_HOLD, RESTORE_HOLD_RETRY_PAUSE};
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, KeyValue, Kv, KvError, Op, RangeRequest, Txn,
};

const KEY: &str = "/trireme/settled-cluster";

/// One server's view of the delay.
#[derive(Debug)]
pub struct RestoreHold {
    cluster_id: String,
    /// Time of the first agent's call. Agents may find a restored server long after its start, such as by a changed name.
    began: SetOnce<Instant>,
}

impl RestoreHold {
    /// Creates the hold for the cluster with this id.
    pub fn new(cluster_id: &str) -> Self {
        Self {
            cluster_id: cluster_id.to_owned(),
            began: SetOnce::new(),
        }
    }

    /// Returns the time for which agents must still delay the starts.
    pub async fn remaining(&self, kv: &dyn Kv) -> Result<Duration, KvError> {
        let record = read(kv, Consistency::Serializable).await?;
        if record.is_none_or(|record| self.is_own(&record)) {
            return Ok(Duration::ZERO);
        }
        if self.began.set(Instant::now()).is_ok() {
            let seconds = RESTORE_HOLD.as_secs();
            tracing::info!(
                seconds,
                "the cluster was restored; stateful pods wait before they start"
            );
        }
        Ok(RESTORE_HOLD.saturating_sub(self.began.wait().await.elapsed()))
    }

    /// Records this cluster's id: at once in a new cluster, else after the delay.
    pub async fn run(&self, kv: &dyn Kv) -> Infallible {
        while let Err(error) = self.settle(kv).await {
            tracing::debug!(%error, "cannot record the cluster's id; retrying");
            tokio::time::sleep(RESTORE_HOLD_RETRY_PAUSE).await;
        }
        std::future::pending().await
    }

    async fn settle(&self, kv: &dyn Kv) -> Result<(), KvError> {
        let record = read(kv, Consistency::Linearizable).await?;
        match &record {
            Some(record) if self.is_own(record) => return Ok(()),
            Some(_) => tokio::time::sleep_until(*self.began.wait().await + RESTORE_HOLD).await,
            None => {}
        }
        // The comparison fails if another server was first.
        let unchanged = Compare {
            range: KeyRange::key(KEY),
            result: CompareResult::Equal,
            target: CompareTarget::ModRevision(record.map_or(0, |record| record.mod_revision)),
        };
        let txn = Txn {
            compares: vec![unchanged],
            success: vec![Op::put(KEY, self.cluster_id.clone())],
            failure: Vec::new(),
        };
        kv.txn(txn, None).await.map(drop)
    }

    fn is_own(&self, record: &KeyValue) -> bool {
        record.value == self.cluster_id.as_bytes()
    }
}

async fn read(kv: &dyn Kv, consistency: Consistency) -> Result<Option<KeyValue>, KvError> {
    let response = kv.range(RangeRequest::latest(KeyRange::key(KEY)), consistency).await?;
    Ok(response.kvs.into_iter().next())
}

#[cfg(test)]
mod tests {
    use trireme_engine::local::LocalKv;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_restored_cluster_delays_starts_and_only_once() {
        let kv = LocalKv::new();
        let remaining = async |hold: &RestoreHold| hold.remaining(&kv).await.expect("read");
        let first = RestoreHold::new("first");
        assert_eq!(remaining(&first).await, Duration::ZERO);
        first.settle(&kv).await.expect("recorded");
        assert_eq!(remaining(&first).await, Duration::ZERO);

        let (restored, joined) = (RestoreHold::new("second"), RestoreHold::new("second"));
        let mut running = std::pin::pin!(restored.run(&kv));
        let _ = tokio::time::timeout(RESTORE_HOLD * 2, &mut running).await;
        assert_eq!(remaining(&restored).await, RESTORE_HOLD, "no agent has called before");
        let _ = tokio::time::timeout(RESTORE_HOLD / 2, &mut running).await;
        assert_eq!(remaining(&restored).await, RESTORE_HOLD / 2);
        assert_eq!(remaining(&joined).await, RESTORE_HOLD);
        let _ = tokio::time::timeout(RESTORE_HOLD, &mut running).await;
        assert_eq!(remaining(&joined).await, Duration::ZERO);
    }
}
