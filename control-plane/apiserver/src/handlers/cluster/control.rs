//! Access to the cluster's membership, alarms and backups, which the store implements.

use trireme_base::status::ApiError;
use trireme_kv::{Consistency, KeyRange, Kv, RangeRequest};
use trireme_store::{Alarm, AlarmKind, Backup, Member, MemberNode, Store, StoreStatus};

/// Members, alarms and backups. A server that does not lead forwards changes to the leader.
#[async_trait::async_trait]
pub trait ClusterControl: Send + Sync + 'static {
    /// Returns the status of this server.
    fn status(&self) -> StoreStatus;

    /// Returns the members that this server knows, ordered by id.
    fn members(&self) -> Vec<Member>;

    /// Returns the cluster version, as far as this server knows.
    fn cluster_version(&self) -> u32;

    /// Returns a Raft id that was never used and will never be used again.
    ///
    /// # Errors
    /// `ServiceUnavailable` without a leader.
    async fn allocate_server_id(&self) -> Result<u64, ApiError>;

    /// Adds a server that receives the log but does not vote yet.
    ///
    /// # Errors
    /// `Conflict` if the member list does not allow it, `ServiceUnavailable` without a leader.
    async fn add_learner(&self, id: u64, node: MemberNode) -> Result<(), ApiError>;

    /// Makes a learner a voter, once it has caught up.
    ///
    /// # Errors
    /// As [`add_learner`](Self::add_learner).
    async fn promote(&self, id: u64) -> Result<(), ApiError>;

    /// Removes a server permanently.
    ///
    /// # Errors
    /// As [`add_learner`](Self::add_learner).
    async fn remove(&self, id: u64) -> Result<(), ApiError>;

    /// Transfers leadership to another voter.
    ///
    /// # Errors
    /// As [`add_learner`](Self::add_learner).
    async fn transfer_leadership(&self, to: u64) -> Result<(), ApiError>;

    /// Returns the raised alarms that this server knows.
    fn alarms(&self) -> Vec<Alarm>;

    /// Clears an alarm. Returns true if it was raised.
    ///
    /// # Errors
    /// `ServiceUnavailable` without a leader.
    async fn clear_alarm(&self, kind: AlarmKind, member: u64) -> Result<bool, ApiError>;

    /// Returns a backup of this server's replica.
    ///
    /// # Errors
    /// `ServiceUnavailable` without a leader, or if this server is stopping.
    async fn backup(&self) -> Result<Backup, ApiError>;
}

#[async_trait::async_trait]
impl ClusterControl for Store {
    fn status(&self) -> StoreStatus {
        Self::status(self)
    }

    fn members(&self) -> Vec<Member> {
        Self::members(self)
    }

    fn cluster_version(&self) -> u32 {
        Self::cluster_version(self)
    }

    async fn allocate_server_id(&self) -> Result<u64, ApiError> {
        Ok(Self::allocate_server_id(self).await?)
    }

    async fn add_learner(&self, id: u64, node: MemberNode) -> Result<(), ApiError> {
        Ok(Self::add_learner(self, id, node).await?)
    }

    async fn promote(&self, id: u64) -> Result<(), ApiError> {
        Ok(Self::promote(self, id).await?)
    }

    async fn remove(&self, id: u64) -> Result<(), ApiError> {
        Ok(Self::remove(self, id).await?)
    }

    async fn transfer_leadership(&self, to: u64) -> Result<(), ApiError> {
        Ok(Self::transfer_leadership(self, to).await?)
    }

    fn alarms(&self) -> Vec<Alarm> {
        Self::alarms(self)
    }

    async fn clear_alarm(&self, kind: AlarmKind, member: u64) -> Result<bool, ApiError> {
        Ok(Self::clear_alarm(self, kind, member).await?)
    }

    async fn backup(&self) -> Result<Backup, ApiError> {
        // Every server can make a backup, but it must contain all writes acknowledged so far.
        let nothing = RangeRequest {
            count_only: true,
            ..RangeRequest::latest(KeyRange::key(""))
        };
        self.range(nothing, Consistency::Linearizable).await?;
        Ok(Self::backup(self).await?)
    }
}
