//! Open-loop writer that records the outcome of each write. It never retries.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use anyhow::Result;
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, MissedTickBehavior, timeout},
};
use tonic::transport::Channel;
use trireme_proto::etcd::server::{PutRequest, kv_client::KvClient};
use trireme_tests::harness::etcd::EtcdCluster;

/// Timeout of a write. It is longer than the request timeouts of both servers.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// A completed write.
#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) sent: Instant,
    pub(super) done: Instant,
    pub(super) error: Option<String>,
}

/// A running writer. Dropping it stops it.
pub(super) struct Writer {
    /// In the order of completion.
    writes: watch::Receiver<Vec<Write>>,
    stop: oneshot::Sender<()>,
}

impl Writer {
    /// Sends one write per `period`, to each of `members` in turn.
    pub(super) async fn start(
        cluster: &EtcdCluster,
        members: &[usize],
        period: Duration,
        bytes: usize,
    ) -> Result<Self> {
        let mut channels = Vec::new();
        for member in members {
            channels.push(cluster.connect(*member).await?);
        }
        let (record, writes) = watch::channel(Vec::new());
        let (stop, mut stopped) = oneshot::channel();
        trireme_task::spawn(async move {
            let mut ticks = tokio::time::interval(period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            let mut pending = FuturesUnordered::new();
            let mut is_sending = true;
            loop {
                tokio::select! {
                    _ = &mut stopped, if is_sending => is_sending = false,
                    _ = ticks.tick(), if is_sending => {
                        channels.rotate_left(1);
                        pending.push(put(channels[0].clone(), bytes));
                    }
                    Some(write) = pending.next() => record.send_modify(|writes| writes.push(write)),
                    else => return,
                }
            }
        });
        Ok(Self { writes, stop })
    }

    /// Waits until a write that is sent `after` from now or later is acknowledged. Returns false if that takes `deadline` longer.
    pub(super) async fn succeeds(&mut self, after: Duration, deadline: Duration) -> bool {
        let from = Instant::now() + after;
        tokio::time::sleep_until(from).await;
        let counts = |write: &Write| write.sent >= from && write.error.is_none();
        let acknowledged = self.writes.wait_for(|writes| writes.iter().any(counts));
        matches!(timeout(deadline, acknowledged).await, Ok(Ok(_)))
    }

    /// Returns the writes that have completed so far.
    pub(super) fn completed(&self) -> Vec<Write> {
        self.writes.borrow().clone()
    }

    /// Stops sending at once. The future waits for the writes in flight, and returns all writes.
    pub(super) fn finish(self) -> impl Future<Output = Vec<Write>> {
        let Self { mut writes, stop } = self;
        drop(stop);
        async move {
            while writes.changed().await.is_ok() {}
            writes.borrow().clone()
        }
    }
}

async fn put(channel: Channel, bytes: usize) -> Write {
    static WRITES: AtomicU64 = AtomicU64::new(0);
    let request = PutRequest {
        key: "failover".into(),
        // Distinct, as Kubernetes' writes are.
        value: format!("{:0bytes$}", WRITES.fetch_add(1, Ordering::Relaxed))
            .into_bytes()
            .into(),
        ..PutRequest::default()
    };
    let sent = Instant::now();
    let error = match timeout(WRITE_TIMEOUT, KvClient::new(channel).put(request)).await {
        Ok(result) => result.err().map(|status| status.message().to_owned()),
        Err(_) => Some("no response".to_owned()),
    };
    let done = Instant::now();
    Write { sent, done, error }
}

/// Returns the longest time without an acknowledgement since `fault`. Writes that were in flight at the fault do not count.
pub(super) fn pause(writes: &[Write], fault: Instant) -> Duration {
    let acknowledged = writes
        .iter()
        .filter(|write| write.sent >= fault && write.error.is_none());
    let gaps = acknowledged.scan(fault, |last, write| {
        Some(write.done - std::mem::replace(last, write.done))
    });
    gaps.max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_successful_write_ends_a_pause() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let writes =
            [(0, 30, true), (20, 50, false), (40, 110, true), (120, 410, true)].map(|(sent, done, ok)| Write {
                sent: at(sent),
                done: at(done),
                error: (!ok).then(String::new),
            });
        assert_eq!(pause(&writes[..3], at(10)), Duration::from_millis(100));
        assert_eq!(pause(&writes, at(10)), Duration::from_millis(300));
    }
}
