//! Scenarios that make a server reach each failpoint, and the recovery afterwards.

use std::path::Path;

use anyhow::{Context, Result, bail};
use tokio::time::timeout;
use trireme_engine::faults::Failpoint;
use trireme_proto::etcd::server::{MemberRemoveRequest, cluster_client::ClusterClient};
use trireme_tests::harness::PATIENCE;

use crate::failpoints::stage::Stage;

/// Size of large values, in bytes. About a dozen fill a log segment.
const LARGE_BYTES: usize = 1_400_000;
const LARGE_VALUES: usize = 13;
/// Maximum number of attempts for a failpoint that only a leader reaches, in case the leader changes first.
const LEADERS_MAX: usize = 5;

/// Way to reach a failpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// Under load on the leader, at the pass with this number.
    LoadedLeader(u32),
    /// Under load on a follower.
    LoadedFollower(u32),
    /// By filling a log segment of a follower.
    FullSegment,
    /// By an election after the leader was killed.
    Election,
    /// On the leader, which sends a snapshot to a follower that was down for long.
    SnapshotSent,
    /// On the follower, which receives a snapshot.
    SnapshotReceived,
    /// On a restarted follower, whose watchers resume in the past.
    WatchersResume,
    /// On the leader, while a follower is replaced.
    Replacement,
    /// On the leader, while a follower is removed.
    Removal,
    /// On a follower with a damaged log.
    Damage,
}

impl Scenario {
    /// Returns the scenario of a failpoint.
    pub(crate) fn of(point: Failpoint) -> Self {
        match point {
            Failpoint::LogBeforeWrite | Failpoint::LogAfterSync | Failpoint::ApplyAfter => Self::LoadedLeader(20),
            Failpoint::LogAfterWrite | Failpoint::ApplyBefore | Failpoint::WatchBeforeSend => Self::LoadedFollower(20),
            Failpoint::CompactionMarked | Failpoint::LeaseRevoking => Self::LoadedLeader(1),
            Failpoint::LogPurged | Failpoint::FlushBefore | Failpoint::FlushAfter | Failpoint::CompactionRemoving => {
                Self::LoadedFollower(1)
            }
            Failpoint::LogSegmentChange => Self::FullSegment,
            Failpoint::VoteBeforePersist | Failpoint::VoteAfterPersist => Self::Election,
            Failpoint::SnapshotPinned | Failpoint::SnapshotSending => Self::SnapshotSent,
            Failpoint::SnapshotReceived | Failpoint::SnapshotInstalling | Failpoint::SnapshotInstalled => {
                Self::SnapshotReceived
            }
            Failpoint::WatchCatchingUp => Self::WatchersResume,
            Failpoint::MembershipIdAllocated | Failpoint::MembershipLearnerAdded | Failpoint::MembershipJointAdding => {
                Self::Replacement
            }
            Failpoint::MembershipJointRemoving | Failpoint::MembershipRemoved => Self::Removal,
            Failpoint::QuarantineMarking => Self::Damage,
        }
    }

    /// Makes a server crash at the failpoint, and restores the cluster.
    pub(crate) async fn play(self, stage: &mut Stage, point: Failpoint) -> Result<()> {
        match self {
            Self::LoadedLeader(passages) => loaded_leader(stage, point, passages).await,
            Self::LoadedFollower(passages) => loaded_follower(stage, point, passages).await,
            Self::FullSegment => full_segment(stage, point).await,
            Self::Election => election(stage, point).await,
            Self::SnapshotSent => snapshot_sent(stage, point).await,
            Self::SnapshotReceived => snapshot_received(stage, point).await,
            Self::WatchersResume => watchers_resume(stage, point).await,
            Self::Replacement => replacement(stage, point).await,
            Self::Removal => removal(stage, point).await,
            Self::Damage => damage(stage, point).await,
        }?;
        stage.must_be_whole().await
    }
}

async fn loaded_leader(stage: &mut Stage, point: Failpoint, passages: u32) -> Result<()> {
    for _ in 0..LEADERS_MAX {
        let (leader, _) = stage.roles().await?;
        stage.arm(leader, point, passages)?;
        if stage.crashed(leader, point, || false).await? {
            return stage.cluster.restart(leader);
        }
    }
    bail!("{LEADERS_MAX} leaders did not reach the failpoint")
}

async fn loaded_follower(stage: &mut Stage, point: Failpoint, passages: u32) -> Result<()> {
    let (_, [follower, _]) = stage.roles().await?;
    stage.arm(follower, point, passages)?;
    stage.must_crash(follower, point).await?;
    stage.cluster.restart(follower)
}

async fn full_segment(stage: &mut Stage, point: Failpoint) -> Result<()> {
    let (leader, [follower, _]) = stage.roles().await?;
    stage.arm(follower, point, 1)?;
    for _ in 0..LARGE_VALUES {
        stage.put_large(leader, LARGE_BYTES).await?;
    }
    stage.must_crash(follower, point).await?;
    stage.cluster.restart(follower)
}

async fn election(stage: &mut Stage, point: Failpoint) -> Result<()> {
    let (leader, [voter, _]) = stage.roles().await?;
    stage.arm(voter, point, 1)?;
    stage.cluster.kill(leader)?;
    stage.must_crash(voter, point).await?;
    stage.cluster.restart(voter)?;
    stage.cluster.restart(leader)
}

/// Kills a follower, and waits until it needs a snapshot. Returns the follower.
async fn fall_behind(stage: &mut Stage) -> Result<usize> {
    let (_, [follower, _]) = stage.roles().await?;
    stage.cluster.kill(follower)?;
    stage.any_leader_sends_snapshot().await?;
    Ok(follower)
}

async fn snapshot_sent(stage: &mut Stage, point: Failpoint) -> Result<()> {
    let (leader, [follower, _]) = stage.roles().await?;
    // The snapshot is pinned when the log is cut, even while the follower is down.
    stage.arm(leader, point, 1)?;
    stage.cluster.kill(follower)?;
    stage.sends_snapshot(leader, point).await?;
    stage.cluster.restart(follower)?;
    stage.must_crash(leader, point).await?;
    stage.cluster.restart(leader)
}

async fn snapshot_received(stage: &mut Stage, point: Failpoint) -> Result<()> {
    let follower = fall_behind(stage).await?;
    stage.arm(follower, point, 1)?;
    stage.cluster.restart(follower)?;
    stage.must_crash(follower, point).await?;
    stage.cluster.restart(follower)
}

async fn watchers_resume(stage: &mut Stage, point: Failpoint) -> Result<()> {
    // Changes from its log are in memory. Changes from a snapshot are read from the history.
    let follower = fall_behind(stage).await?;
    stage.arm(follower, point, 1)?;
    stage.cluster.restart(follower)?;
    stage.must_crash(follower, point).await?;
    stage.cluster.restart(follower)
}

async fn replacement(stage: &mut Stage, point: Failpoint) -> Result<()> {
    let (leader, [replaced, helper]) = stage.roles().await?;
    stage.arm(leader, point, 1)?;
    stage.cluster.replace(replaced, helper).await?;
    stage.must_crash(leader, point).await?;
    stage.cluster.restart(leader)
}

async fn removal(stage: &mut Stage, point: Failpoint) -> Result<()> {
    for _ in 0..LEADERS_MAX {
        let (leader, [removed, helper]) = stage.roles().await?;
        let id = stage.cluster.member_id(removed, helper).await?;
        stage.arm(leader, point, 1)?;
        let mut client = ClusterClient::new(stage.cluster.connect(helper).await?);
        let asked = trireme_task::spawn(async move {
            // The outcome is unknown, because the leader crashes.
            let _ = timeout(PATIENCE, client.member_remove(MemberRemoveRequest { id })).await;
        });
        let crashed = stage.crashed(leader, point, || asked.is_finished()).await?;
        if crashed {
            stage.cluster.restart(leader)?;
        }
        asked.await?;
        // The next leader completes the change. The rest is a normal replacement.
        stage.cluster.replace(removed, helper).await?;
        if crashed {
            return Ok(());
        }
        // A removal after an incomplete addition reverts the addition and succeeds.
        stage.must_be_whole().await?;
    }
    bail!("{LEADERS_MAX} removals did not reach the failpoint")
}

async fn damage(stage: &mut Stage, point: Failpoint) -> Result<()> {
    let (_, [damaged, helper]) = stage.roles().await?;
    stage.cluster.kill(damaged)?;
    damage_log(&stage.cluster.data_dir(damaged).join("store/raft-log"))?;
    stage.arm(damaged, point, 1)?;
    stage.cluster.restart(damaged)?;
    stage.must_crash(damaged, point).await?;
    // The damage is found again without the mark.
    stage.cluster.restart(damaged)?;
    stage.cluster.replace(damaged, helper).await
}

/// Flips a bit in the middle of the last written data.
fn damage_log(directory: &Path) -> Result<()> {
    let mut segments = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            segments.push(path);
        }
    }
    let last = segments.into_iter().max().context("a log has a segment")?;
    let mut bytes = std::fs::read(&last)?;
    let written = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .context("a segment has a beginning")?;
    bytes[written / 2] ^= 0x10;
    Ok(std::fs::write(last, bytes)?)
}
