//! Benchmark of lists: all of very many objects, and few among them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use http_body_util::BodyExt;
use tokio::time::Instant;
use trireme_client::Channel;
use trireme_tests::harness::{Cluster, Member};

use super::rest;
use crate::{machine, store::histogram::Histogram};

/// Sampling period of a server's memory.
const LOOK_PERIOD: Duration = Duration::from_millis(10);
/// Text that occurs once in the JSON of every object.
const MARK: &[u8] = b"\"creationTimestamp\":";
/// Page size of kubectl.
const KUBECTL_PAGE: usize = 500;

/// Result of reading a whole range.
#[derive(Debug, Clone, Copy)]
pub(super) struct Listed {
    /// Number of received objects.
    pub(super) objects: usize,
    /// Number of received bytes.
    pub(super) bytes: u64,
    /// Time from the request to the last byte.
    pub(super) elapsed: Duration,
    /// CPU time of the server.
    pub(super) cpu: Duration,
    /// Peak growth of the server's memory, in bytes.
    pub(super) extra_bytes: u64,
}

/// A server and a connection to it.
pub(super) struct Asked {
    channel: Channel,
    process_id: i64,
}

impl Asked {
    /// Connects to a server.
    pub(super) async fn connect(cluster: &Cluster, member: &Member) -> Result<Self> {
        let client = cluster.client_of(member)?;
        Ok(Self {
            channel: client.connection().link().await?.channel,
            process_id: member.process_id,
        })
    }

    /// Reads everything below a path in one response, with `readers` concurrent requests. The result covers all of
    /// them.
    ///
    /// # Errors
    /// Fails after an error response, or if readers received different numbers of objects.
    pub(super) async fn list(&self, path: &str, readers: usize) -> Result<Listed> {
        let before = machine::resident_bytes(self.process_id)?;
        let cpu_before = machine::cpu_time(self.process_id)?;
        let peak = Peak::watch(self.process_id, before);
        let started = Instant::now();
        let mut tasks = tokio::task::JoinSet::new();
        for _ in 0..readers {
            let (channel, path) = (self.channel.clone(), path.to_owned());
            tasks.spawn(trireme_task::boxed(async move { read_all(&channel, &path).await }));
        }
        let (mut objects, mut bytes) = (None, 0);
        while let Some(done) = tasks.join_next().await {
            let (count, length) = done??;
            ensure!(objects.is_none_or(|objects| objects == count), "readers differ");
            objects = Some(count);
            bytes += length;
        }
        let elapsed = started.elapsed();
        Ok(Listed {
            objects: objects.context("nobody reads")?,
            bytes,
            elapsed,
            cpu: machine::cpu_time(self.process_id)?.saturating_sub(cpu_before),
            extra_bytes: peak.stop().await?.saturating_sub(before),
        })
    }

    /// Requests the same small list repeatedly. Every response must have `objects` objects.
    pub(super) async fn select(&self, path: &str, objects: usize, times: usize) -> Result<Histogram> {
        let mut latencies = Histogram::default();
        for _ in 0..times {
            let began = Instant::now();
            let (found, _) = read_all(&self.channel, path).await?;
            latencies.record(began.elapsed());
            ensure!(found == objects, "{path} gave {found} objects, not {objects}");
        }
        Ok(latencies)
    }

    /// Reads a table page by page, as kubectl does. Returns the number of rows, the time, and the server's CPU time.
    pub(super) async fn table(&self, path: &str) -> Result<(usize, Duration, Duration)> {
        let cpu_before = machine::cpu_time(self.process_id)?;
        let (mut rows, mut elapsed, mut token) = (0, Duration::ZERO, String::new());
        loop {
            let began = Instant::now();
            let page = format!("{path}?limit={KUBECTL_PAGE}&continue={token}");
            let answer = rest::get(&self.channel, &page, rest::TABLE).await?;
            let text = answer.into_body().collect().await?.to_bytes();
            elapsed += began.elapsed();
            let table: serde_json::Value = serde_json::from_slice(&text)?;
            rows += table["rows"].as_array().context("a table has rows")?.len();
            match table["metadata"]["continue"].as_str() {
                Some(next) if !next.is_empty() => token = next.to_owned(),
                _ => break,
            }
        }
        let cpu = machine::cpu_time(self.process_id)?.saturating_sub(cpu_before);
        Ok((rows, elapsed, cpu))
    }
}

/// Reads a whole response without keeping it. Counts its objects and bytes.
async fn read_all(channel: &Channel, path: &str) -> Result<(usize, u64)> {
    let mut body = rest::get(channel, path, rest::JSON).await?.into_body();
    let (mut objects, mut bytes, mut tail) = (0, 0, Vec::new());
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        bytes += data.len() as u64;
        // A mark can span two frames.
        let edge = [tail.as_slice(), &data[..data.len().min(MARK.len() - 1)]].concat();
        objects += marks(&edge) + marks(&data);
        let last = if data.len() < MARK.len() { &edge } else { &data[..] };
        tail = last[last.len().saturating_sub(MARK.len() - 1)..].to_vec();
    }
    Ok((objects, bytes))
}

fn marks(text: &[u8]) -> usize {
    memchr::memmem::find_iter(text, MARK).count()
}

/// Samples a process's memory until it is stopped.
struct Peak {
    stop: Arc<AtomicBool>,
    /// Returns the peak, in bytes.
    task: tokio::task::JoinHandle<u64>,
}

impl Peak {
    fn watch(process_id: i64, before: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let is_over = stop.clone();
        let task = trireme_task::spawn(async move {
            let mut most = before;
            while !is_over.load(Ordering::Relaxed) {
                most = most.max(machine::resident_bytes(process_id).unwrap_or(0));
                tokio::time::sleep(LOOK_PERIOD).await;
            }
            most
        });
        Self { stop, task }
    }

    async fn stop(self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        Ok(self.task.await?)
    }
}
