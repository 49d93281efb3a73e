//! Injects the faults of `trireme gameday` into this server.
//!
//! A drill never costs the quorum: it starts only while all servers are healthy, and a lease in the store allows one at a time.
//! Each fault is state of this process and has a time limit, so it ends without its caller.

use std::{os::unix::process::CommandExt, process::Stdio, sync::Arc, time::Duration};

use nix::sys::signal::{SigSet, Signal};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio_util::task::AbortOnDropHandle;
use trireme_base::{limits, status::ApiError};
use trireme_client::{Restarter, Switcher};
use trireme_cluster::{peers::Partition, upgrade};
use trireme_kv::{Consistency, KeyRange, Kv, KvError, Leases, Op, RangeRequest, Txn};
use trireme_proto::v1::{DrillFault, StartDrillRequest, StatusResponse};
use trireme_store::Store;

use super::cluster::ClusterService;

/// Environment variable with the time before which a killed server does not start again, in milliseconds since 1970.
pub const DOWN_UNTIL_VARIABLE: &str = "TRIREME_DOWN_UNTIL_MS";

/// Held while a CPU profile is taken. The profiler's timer would outlive a kill, and its signal would end the new program.
pub(crate) static PROFILER: Mutex<()> = Mutex::const_new(());

/// Id of the lease that exists during a drill: "drill" in ASCII.
const LEASE: i64 = 0x64_72_69_6c_6c;

/// Key of the lease. Its value is the id of the server with the fault.
const HOLDER: &str = "/trireme/drill";

/// Task that keeps a fault up. Dropping it ends the fault.
type ActiveFault = Option<AbortOnDropHandle<()>>;

/// Reason why a cluster must not get a fault now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DrillRefusal {
    /// The loss of one server would stop the cluster.
    #[error("a drill needs three voting servers, and the cluster has {0}; add servers with `trireme cluster add`")]
    TooFewVoters(u32),
    /// An election is under way.
    #[error("the cluster has no leader; see `trireme cluster status`")]
    NoLeader,
    /// A server has a fault already.
    #[error("server {server} is {health}; a drill needs all servers healthy, see `trireme cluster status`")]
    Unhealthy {
        /// Name of the server.
        server: String,
        /// State that keeps the server from counting as healthy.
        health: String,
    },
    /// An upgrade is under way.
    #[error("the servers run different versions; finish the upgrade first")]
    MixedVersions,
    /// No backup could undo an accident.
    #[error("no backup was verified in the last 24 hours; take one with `trireme cluster backup now`")]
    NoVerifiedBackup,
    /// The cluster has a problem already.
    #[error("the alarm {0} is raised; `trireme cluster status` shows its remedy")]
    Alarm(String),
}

/// Checks that a cluster can bear a fault of one server.
///
/// # Errors
/// The first reason against it.
pub fn check_drill(status: &StatusResponse, now_seconds: i64) -> Result<(), DrillRefusal> {
    if status.voters < limits::DRILL_VOTERS_MIN {
        return Err(DrillRefusal::TooFewVoters(status.voters));
    }
    if let Some(member) = status.members.iter().find(|member| member.health != "Healthy") {
        return Err(DrillRefusal::Unhealthy {
            server: member.name.clone(),
            health: member.health.clone(),
        });
    }
    if status.leader_id == 0 {
        return Err(DrillRefusal::NoLeader);
    }
    if status.members.windows(2).any(|pair| pair[0].version != pair[1].version) {
        return Err(DrillRefusal::MixedVersions);
    }
    let backups = status.backups.as_ref();
    let verified_at = backups.map_or(0, |backups| backups.last_verified_at_seconds);
    if now_seconds.abs_diff(verified_at) > limits::DRILL_BACKUP_AGE_MAX.as_secs() {
        return Err(DrillRefusal::NoVerifiedBackup);
    }
    match status.alarms.first() {
        Some(alarm) => Err(DrillRefusal::Alarm(alarm.kind.clone())),
        None => Ok(()),
    }
}

/// Starts and ends the faults of this server.
pub struct DrillService {
    store: Arc<Store>,
    cluster: Arc<ClusterService>,
    partition: Arc<Partition>,
    switcher: Arc<Switcher>,
    /// Its lock also orders starts and ends.
    active: Arc<Mutex<ActiveFault>>,
}

impl DrillService {
    /// Creates the fault injection service of this server.
    pub fn new(
        store: Arc<Store>,
        cluster: Arc<ClusterService>,
        partition: Arc<Partition>,
        switcher: Arc<Switcher>,
    ) -> Self {
        Self {
            store,
            cluster,
            partition,
            switcher,
            active: Arc::default(),
        }
    }

    /// Starts a fault.
    ///
    /// # Errors
    /// `BadRequest`; `Conflict` if the cluster must not get a fault now.
    pub async fn start(&self, request: &StartDrillRequest, user: &str) -> Result<(), ApiError> {
        let duration = duration_of(request, self.store.server_id())?;
        let active = self.active.clone().lock_owned().await;
        // The lease comes first, so that no other drill starts between the check and the fault.
        self.acquire(duration).await?;
        let started = self.inject(request.fault(), duration, active).await;
        match &started {
            Ok(()) => tracing::warn!(user, fault = ?request.fault(), seconds = request.seconds, "drill started"),
            Err(_) => self.release().await?,
        }
        started
    }

    /// Ends the fault of this server, and allows the next drill.
    ///
    /// # Errors
    /// `ServiceUnavailable` until this server has found the leader again. The fault has ended nevertheless.
    pub async fn end(&self) -> Result<(), ApiError> {
        let mut active = self.active.lock().await;
        if active.take().is_some() {
            tracing::info!("drill ended");
        }
        self.release().await
    }

    async fn inject(
        &self,
        fault: DrillFault,
        duration: Duration,
        mut active: OwnedMutexGuard<ActiveFault>,
    ) -> Result<(), ApiError> {
        let status = self.cluster.members_status().await;
        let now = self.cluster.environment.timestamp().as_second();
        check_drill(&status, now).map_err(|refusal| ApiError::conflict_other(refusal.to_string()))?;
        // An upgrade restarts servers, too. Both together could cost the quorum.
        if upgrade::is_running(&self.store, &status.cluster_id).await? {
            return Err(ApiError::conflict_other(
                "an upgrade is running; `trireme cluster upgrade` waits for its end",
            ));
        }
        match fault {
            DrillFault::Unspecified => return Err(ApiError::bad_request("the fault is unknown to this server")),
            DrillFault::Kill => self.kill(duration, active).await?,
            DrillFault::Partition => *active = Some(keep(self.partition.begin(), duration)),
            DrillFault::FullDisk => *active = Some(keep(self.store.simulate_full_disk(), duration)),
        }
        Ok(())
    }

    /// Replaces this process by the same program, which waits for `duration` and then starts as after a crash. No destructor runs.
    /// Unlike a signal, this needs no service manager to bring the server back.
    async fn kill(&self, duration: Duration, active: OwnedMutexGuard<ActiveFault>) -> Result<(), ApiError> {
        let restarter = self.switcher.restarter().ok_or_else(|| {
            ApiError::conflict_other("this server cannot restart itself now; try again when its upgrade has ended")
        })?;
        check_restart(restarter).await?;
        let mut command = restarter.run_command();
        let no_profile = PROFILER
            .try_lock()
            .map_err(|_| ApiError::conflict_other("this server is taking a profile; try again when it is done"))?;
        let cluster = self.cluster.clone();
        trireme_task::spawn(async move {
            let _held = (active, no_profile);
            // The response and its audit record come first.
            tokio::time::sleep(limits::DRILL_KILL_DELAY).await;
            cluster.audit.flush().await;
            let now_ms = u128::try_from(cluster.environment.timestamp().as_millisecond()).unwrap_or_default();
            // An order to reload waits until the next program listens. This fails only for an invalid operation.
            let _ = SigSet::from(Signal::SIGHUP).thread_block();
            let error = command
                .env(DOWN_UNTIL_VARIABLE, (now_ms + duration.as_millis()).to_string())
                .exec();
            tracing::error!(%error, "cannot restart for the drill; the server continues");
        });
        Ok(())
    }

    async fn acquire(&self, duration: Duration) -> Result<(), ApiError> {
        let ttl_s = (duration + limits::DRILL_RECOVERY).as_secs().cast_signed();
        match self.store.grant(LEASE, ttl_s).await {
            Ok(_) => {}
            Err(KvError::LeaseExists { .. }) => {
                return Err(ApiError::conflict_other(
                    "another drill is under way, or was interrupted; it ends by itself within about a minute",
                ));
            }
            Err(error) => return Err(error.into()),
        }
        let put = Op::Put {
            key: HOLDER.into(),
            value: self.store.server_id().to_string().into(),
            lease: LEASE,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        let txn = Txn {
            success: vec![put],
            ..Txn::default()
        };
        self.store.txn(txn, None).await?;
        Ok(())
    }

    /// Revokes the lease if this server holds it.
    async fn release(&self) -> Result<(), ApiError> {
        let request = RangeRequest::latest(KeyRange::key(HOLDER));
        let found = self.store.range(request, Consistency::Linearizable).await?;
        let own = self.store.server_id().to_string();
        if found.kvs.iter().all(|holder| holder.value != own.as_bytes()) {
            return Ok(());
        }
        match self.store.revoke(LEASE).await {
            Ok(_) | Err(KvError::LeaseNotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Checks that a request is for this server, and returns the duration of its fault.
fn duration_of(request: &StartDrillRequest, own_id: u64) -> Result<Duration, ApiError> {
    let duration = Duration::from_secs(u64::from(request.seconds));
    if duration.is_zero() || duration > limits::DRILL_MAX {
        let most = limits::DRILL_MAX.as_secs();
        return Err(ApiError::bad_request(format!("a fault lasts from 1 to {most} s")));
    }
    if request.server_id != own_id {
        return Err(ApiError::bad_request(format!(
            "the drill is for server {}, but server {own_id} received it; connect to the server's own address",
            request.server_id
        )));
    }
    Ok(duration)
}

/// Keeps a fault for `duration`, or until the result is dropped.
fn keep(fault: impl Send + 'static, duration: Duration) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(trireme_task::spawn(async move {
        tokio::time::sleep(duration).await;
        drop(fault);
        tracing::info!("the fault of the drill has reached its time limit");
    }))
}

/// Checks that this program could start again. Its configuration file may have changed since its start.
async fn check_restart(restarter: &dyn Restarter) -> Result<(), ApiError> {
    let mut check = tokio::process::Command::from(restarter.check_command());
    let output = check.stdin(Stdio::null()).kill_on_drop(true).output().await;
    let output = output.map_err(|error| ApiError::internal(format!("cannot check the settings: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(ApiError::conflict_other(format!(
        "this server would not start again ({}); correct its configuration first",
        errors.lines().next().unwrap_or_default()
    )))
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::{Alarm, BackupStatus, Member};

    use super::*;

    const NOW: i64 = 1_800_000_000;

    fn check(change: impl FnOnce(&mut StatusResponse)) -> Result<(), DrillRefusal> {
        let member = Member {
            name: "oar".to_owned(),
            health: "Healthy".to_owned(),
            ..Member::default()
        };
        let mut status = StatusResponse {
            members: vec![member; 3],
            leader_id: 1,
            voters: 3,
            backups: Some(verified(0)),
            ..StatusResponse::default()
        };
        change(&mut status);
        check_drill(&status, NOW)
    }

    fn verified(age_seconds: i64) -> BackupStatus {
        BackupStatus {
            last_verified_at_seconds: NOW - age_seconds,
            ..BackupStatus::default()
        }
    }

    #[test]
    fn only_a_healthy_cluster_with_a_recent_backup_gets_a_fault() {
        let oldest = limits::DRILL_BACKUP_AGE_MAX.as_secs().cast_signed();
        assert_eq!(check(|status| status.backups = Some(verified(oldest))), Ok(()));
        for backups in [None, Some(BackupStatus::default()), Some(verified(oldest + 1))] {
            let refused = check(|status| status.backups = backups);
            assert_eq!(refused, Err(DrillRefusal::NoVerifiedBackup));
        }
        assert_eq!(check(|status| status.voters = 2), Err(DrillRefusal::TooFewVoters(2)));
        assert_eq!(check(|status| status.leader_id = 0), Err(DrillRefusal::NoLeader));
        let lagging = check(|status| status.members[2].health = "Lagging".to_owned());
        assert!(matches!(lagging, Err(DrillRefusal::Unhealthy { .. })));
        let mixed = check(|status| status.members[2].version = "9".to_owned());
        assert_eq!(mixed, Err(DrillRefusal::MixedVersions));
        let alarmed = check(|status| status.alarms.push(Alarm::default()));
        assert!(matches!(alarmed, Err(DrillRefusal::Alarm(_))));
    }

    #[test]
    fn a_fault_is_short_and_hits_the_named_server() {
        let most = u32::try_from(limits::DRILL_MAX.as_secs()).expect("small");
        for (server_id, seconds, is_valid) in [(1, most, true), (1, most + 1, false), (1, 0, false), (2, 1, false)] {
            let request = StartDrillRequest {
                server_id,
                seconds,
                ..StartDrillRequest::default()
            };
            assert_eq!(duration_of(&request, 1).is_ok(), is_valid, "{request:?}");
        }
    }
}
