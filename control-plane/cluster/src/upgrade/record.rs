//! The latest upgrade, in the store.

use prost::Message;
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, Kv, KvError, Leadership, Op, RangeRequest, Revision,
    Txn,
};
use trireme_proto::v1::{Upgrade, UpgradePhase};

const KEY: &str = "/trireme/upgrade";

/// The record at one revision.
#[derive(Debug, Clone, Default)]
pub(super) struct Record {
    /// `None` if this cluster had no upgrade.
    pub(super) upgrade: Option<Upgrade>,
    revision: Revision,
}

impl Record {
    /// Reads the record. A restored cluster has that of the old one, and ignores it.
    pub(super) async fn read(kv: &dyn Kv, cluster_id: &str, consistency: Consistency) -> Result<Self, KvError> {
        let response = kv.range(RangeRequest::latest(KeyRange::key(KEY)), consistency).await?;
        let Some(stored) = response.kvs.into_iter().next() else {
            return Ok(Self::default());
        };
        let upgrade = Upgrade::decode(stored.value).ok();
        Ok(Self {
            upgrade: upgrade.filter(|upgrade| upgrade.cluster_id == cluster_id),
            revision: stored.mod_revision,
        })
    }

    /// Returns the upgrade if it runs.
    pub(super) fn running(&self) -> Option<&Upgrade> {
        let upgrade = self.upgrade.as_ref();
        upgrade.filter(|upgrade| upgrade.phase == UpgradePhase::Running as i32)
    }

    /// Replaces the record. Returns false if it was changed since it was read.
    pub(super) async fn replace(
        &self,
        kv: &dyn Kv,
        next: &Upgrade,
        fence: Option<Leadership>,
    ) -> Result<bool, KvError> {
        let unchanged = Compare {
            range: KeyRange::key(KEY),
            result: CompareResult::Equal,
            target: CompareTarget::ModRevision(self.revision),
        };
        let txn = Txn {
            compares: vec![unchanged],
            success: vec![Op::put(KEY, next.encode_to_vec())],
            failure: Vec::new(),
        };
        Ok(kv.txn(txn, fence).await?.succeeded)
    }
}
