//! Three servers with failpoints under load, and helpers for the scenarios.

use std::{ffi::OsString, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use trireme_engine::faults::Failpoint;
use trireme_proto::etcd::server::{MemberListRequest, PutRequest, cluster_client::ClusterClient, kv_client::KvClient};
use trireme_tests::{
    harness::{
        PATIENCE,
        etcd::{EtcdCluster, EtcdOptions},
        poll_until, wait_until,
    },
    linear::{driver::Shared, members::Members, targets, work::Work},
};

/// Number of clients. Small, so that the history can be checked in seconds.
const CLIENTS: usize = 6;
/// Number of log entries between snapshots.
const SNAPSHOT_LOG_ENTRIES: &str = "100";
/// Timeout for reaching a failpoint. After it, the failpoint is armed on another server, because the leader may have
/// changed.
const REACH_PATIENCE: Duration = Duration::from_secs(20);
/// Polling period.
const LOOK_PERIOD: Duration = Duration::from_millis(50);

/// Three servers under load.
pub(crate) struct Stage {
    pub(crate) cluster: EtcdCluster,
    work: Work,
    pub(crate) shared: Arc<Shared>,
    members: Members,
}

impl Stage {
    pub(crate) async fn start() -> Result<Self> {
        let options = EtcdOptions::breakable(&["--failpoints", "--snapshot-log-entries", SNAPSHOT_LOG_ENTRIES]);
        let cluster = EtcdCluster::start(options).await?;
        let work = Work::begin(targets(&cluster), 1, 0..CLIENTS).await?;
        let shared = work.shared().clone();
        Ok(Self {
            cluster,
            work,
            shared,
            members: Members::default(),
        })
    }

    /// Returns the leader and the two followers.
    pub(crate) async fn roles(&self) -> Result<(usize, [usize; 2])> {
        let leader = self.cluster.leader().await?;
        Ok((leader, [(leader + 1) % 3, (leader + 2) % 3]))
    }

    /// Arms a failpoint: the server crashes when it passes it for the `passages`th time.
    pub(crate) fn arm(&self, member: usize, point: Failpoint, passages: u32) -> Result<()> {
        let path = self.failpoints_of(member);
        let new = path.with_extension("new");
        // Rename the file, so that the server never reads a part.
        std::fs::write(&new, format!("{} {passages}\n", point.name()))?;
        Ok(std::fs::rename(new, path)?)
    }

    fn failpoints_of(&self, member: usize) -> PathBuf {
        let mut path = OsString::from(self.cluster.data_dir(member));
        path.push(".failpoints");
        path.into()
    }

    /// Waits until a server has crashed at a failpoint or the scenario is `over`, then disarms the failpoint. Returns
    /// true if it has crashed.
    pub(crate) async fn crashed(&mut self, member: usize, point: Failpoint, over: impl Fn() -> bool) -> Result<bool> {
        let words = point.last_words();
        let until = tokio::time::Instant::now() + REACH_PATIENCE;
        let mut last_look = false;
        while tokio::time::Instant::now() < until && !last_look {
            // The scenario may have ended because of the crash, so check once more.
            last_look = over();
            tokio::time::sleep(LOOK_PERIOD).await;
            if let Some(status) = self.cluster.ended(member) {
                std::fs::remove_file(self.failpoints_of(member))?;
                let log = self.cluster.log(member);
                let last = log.lines().last().unwrap_or_default();
                ensure!(
                    last == words,
                    "the server exited with {status}, but its last output is {last:?}"
                );
                return Ok(true);
            }
        }
        std::fs::remove_file(self.failpoints_of(member))?;
        Ok(false)
    }

    /// Waits until a server has crashed at a failpoint. Fails if it does not.
    pub(crate) async fn must_crash(&mut self, member: usize, point: Failpoint) -> Result<()> {
        if self.crashed(member, point, || false).await? {
            return Ok(());
        }
        bail!(
            "member {member} did not reach the failpoint in {} s",
            REACH_PATIENCE.as_secs()
        )
    }

    /// Waits for the given number of further responses.
    pub(crate) async fn answers(&self, more: u64) -> Result<()> {
        let target = self.shared.answered() + more;
        wait_until("responses to requests", PATIENCE, || async {
            Ok(self.shared.answered() >= target)
        })
        .await
    }

    /// Waits until the current leader prepares a snapshot for a stopped server. The leader can change meanwhile.
    pub(crate) async fn any_leader_sends_snapshot(&self) -> Result<()> {
        wait_until("a snapshot to be sent", PATIENCE, || async {
            let leader = self.cluster.leader().await?;
            self.cluster.sends_snapshot(leader).await
        })
        .await
    }

    /// Waits until the leader prepares a snapshot for a stopped server, or crashes at a failpoint. This happens only
    /// when its log is due to be cut, which has to wait while the receiver of an earlier snapshot catches up.
    pub(crate) async fn sends_snapshot(&self, leader: usize, point: Failpoint) -> Result<()> {
        let words = point.last_words();
        wait_until("a snapshot to be sent", PATIENCE, || async {
            let crashed = self.cluster.log(leader).lines().last() == Some(words.as_str());
            Ok(crashed || self.cluster.sends_snapshot(leader).await?)
        })
        .await
    }

    /// Waits until every server has the leader's current state and no snapshot is being sent.
    async fn must_catch_up(&self) -> Result<()> {
        let leader = self.cluster.leader().await?;
        let end = self.cluster.measure(leader, "trireme_store_raft_last_index").await?;
        for member in 0..self.cluster.len() {
            let caught_up = async || Ok(self.cluster.measure(member, "trireme_store_raft_applied_index").await? >= end);
            wait_until("a member to catch up", PATIENCE, caught_up).await?;
        }
        wait_until("snapshots to be received", PATIENCE, || async {
            let leader = self.cluster.leader().await?;
            Ok(!self.cluster.sends_snapshot(leader).await?)
        })
        .await
    }

    /// Writes a value of about `bytes` bytes through a server, under a new key.
    pub(crate) async fn put_large(&self, member: usize, bytes: usize) -> Result<()> {
        let put = PutRequest {
            key: "large".into(),
            value: vec![b'v'; bytes].into(),
            ..PutRequest::default()
        };
        // The write fails if the leader changes meanwhile. Writing it twice does no harm.
        wait_until("a large value to be written", PATIENCE, || async {
            let mut kv = KvClient::new(self.cluster.connect(member).await?);
            kv.put(put.clone()).await?;
            Ok(true)
        })
        .await
    }

    /// Waits until all servers follow one leader and have caught up, membership is correct, and requests succeed.
    pub(crate) async fn must_be_whole(&mut self) -> Result<()> {
        self.cluster.wait_until_whole().await?;
        self.must_catch_up().await?;
        let list = poll_until("the members", PATIENCE, || async {
            let mut client = ClusterClient::new(self.cluster.connect(0).await?);
            let request = MemberListRequest { linearizable: true };
            Ok(Some(client.member_list(request).await?.into_inner().members))
        })
        .await?;
        let list: Vec<(u64, String)> = list.into_iter().map(|member| (member.id, member.name)).collect();
        let found = self.members.observe(&list);
        ensure!(found.is_empty(), "{found:?}");
        self.answers(20).await.context("after the cluster has recovered")
    }

    /// Keeps the data, and returns the end of all logs for the error message.
    pub(crate) fn keep(&mut self) -> String {
        let logs = self.cluster.logs_tail();
        format!("kept in {}\n{logs}", self.cluster.keep().display())
    }

    /// Stops the load and checks the whole history. After a failure, the data is kept.
    pub(crate) async fn finish(mut self) -> Result<(Vec<(String, String)>, Option<PathBuf>)> {
        let record = self.work.finish(Vec::new()).await?;
        let judgement = record.judge();
        eprintln!(
            "{} requests and {} watches were checked in {:.1} s: {}",
            judgement.calls.len(),
            record.watches().count(),
            judgement.seconds,
            judgement.verdict
        );
        if judgement.findings.is_empty() {
            return Ok((Vec::new(), None));
        }
        record.write_down(&judgement.calls, self.cluster.directory())?;
        Ok((judgement.findings, Some(self.cluster.keep())))
    }
}
