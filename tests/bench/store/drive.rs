//! Load generator: closed loops of many clients over few connections. Each client sends a request, waits for the
//! response, and sends the next one.
//!
//! All clients run on one thread, so the generator uses at most one core. A client is only one request in flight on a
//! connection.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use tokio::{
    sync::Barrier,
    time::{Instant, timeout},
};

use super::{
    histogram::Histogram,
    noise::Noise,
    wire::{Received, Wire},
    work::{Kind, Work},
};

/// Number of shared connections to each endpoint.
pub const CONNECTIONS_PER_ENDPOINT: usize = 16;
/// Back-off of a client after a refusal.
const REST_AFTER_REFUSAL: Duration = Duration::from_millis(20);
/// Timeout for responses after the last request.
const DRAIN: Duration = Duration::from_secs(20);
/// Status for a response that is too short.
const STATUS_SHORT: u8 = 254;

/// Parameters of a run.
#[derive(Debug, Clone)]
pub struct Load {
    /// `HOST:PORT` of the servers. Clients are spread evenly.
    pub endpoints: Vec<String>,
    /// Number of requests in flight.
    pub clients: usize,
    /// Kind of the requests.
    pub kind: Kind,
    /// Time before the measurement starts.
    pub lead_in: Duration,
    /// Measured time. A [`Kind::Fill`] runs until everything is written.
    pub measured: Duration,
}

/// Result of a run.
#[derive(Debug, Clone, Default)]
pub struct Outcome {
    /// Number of correct responses in the measured time.
    pub completed: u64,
    /// Total number of correct responses. The servers' CPU time is divided by it.
    pub completed_in_all: u64,
    /// The measured time.
    pub elapsed: Duration,
    /// Latencies in the measured time.
    pub latencies: Histogram,
    /// Number of incorrect responses by status.
    pub refused: BTreeMap<u8, u64>,
}

impl Outcome {
    /// Returns correct responses per second.
    pub fn rate(&self) -> f64 {
        self.completed as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }

    /// Formats the numbers of incorrect responses; empty if there are none.
    pub fn refusals(&self) -> String {
        let named = self
            .refused
            .iter()
            .map(|(status, count)| format!("{count} of status {status}"));
        named.collect::<Vec<_>>().join(", ")
    }

    fn merge(&mut self, other: &Self) {
        self.completed += other.completed;
        self.completed_in_all += other.completed_in_all;
        self.elapsed = self.elapsed.max(other.elapsed);
        self.latencies.merge(&other.latencies);
        for (status, count) in &other.refused {
            *self.refused.entry(*status).or_default() += count;
        }
    }
}

/// Runs the load to its end.
pub async fn drive(load: Load) -> Result<Outcome> {
    on_own_thread(move || drive_here(load)).await
}

/// Runs a future on a new thread with its own runtime, like a separate client process.
pub async fn on_own_thread<T, F, Fut>(run: F) -> Result<T>
where
    T: Send + 'static,
    F: FnOnce() -> Fut + Send + 'static,
    Fut: Future<Output = Result<T>>,
{
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("load".to_owned()).spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let result = runtime
            .context("a runtime for the load")
            .and_then(|runtime| runtime.block_on(run()));
        // The receiver is gone if the run was cancelled.
        let _ = sender.send(result);
    })?;
    let result = receiver.await.context("the load generator ended early")?;
    thread.join().ok().context("the load generator ended early")?;
    result
}

async fn drive_here(load: Load) -> Result<Outcome> {
    let noise = Noise::default();
    let connections = (load.endpoints.len() * CONNECTIONS_PER_ENDPOINT).min(load.clients);
    let barrier = Arc::new(Barrier::new(connections));
    let mut tasks = tokio::task::JoinSet::new();
    for index in 0..connections {
        let clients = load.clients / connections + usize::from(index < load.clients % connections);
        let wire = Wire::connect(&load.endpoints[index % load.endpoints.len()]).await?;
        let lane = ConnectionLoad {
            wire,
            work: Work::new(load.kind.clone(), noise.clone(), index as u64 + 1),
            clients,
            resting: VecDeque::new(),
            outcome: Outcome::default(),
        };
        let (barrier, lead_in, measured) = (barrier.clone(), load.lead_in, load.measured);
        tasks.spawn(trireme_task::boxed(async move {
            barrier.wait().await;
            lane.run(lead_in, measured).await
        }));
    }
    let mut all = Outcome::default();
    while let Some(outcome) = tasks.join_next().await {
        all.merge(&outcome.context("a connection of the load")??);
    }
    Ok(all)
}

/// The clients of one connection.
struct ConnectionLoad {
    wire: Wire,
    work: Work,
    clients: usize,
    /// Retry times of refused clients.
    resting: VecDeque<Instant>,
    outcome: Outcome,
}

impl ConnectionLoad {
    async fn run(mut self, lead_in: Duration, measured: Duration) -> Result<Outcome> {
        let begin = Instant::now() + lead_in;
        let fills = matches!(self.work.kind(), Kind::Fill { .. });
        let end = (!fills).then(|| begin + measured);
        let mut request = Vec::new();
        let mut exhausted = false;
        let mut now = Instant::now();
        let mut last_answer = now;
        while !exhausted && end.is_none_or(|end| now < end) {
            exhausted = !self.ask(&mut request, now);
            self.wire.flush()?;
            let wake = self.resting.front().copied().unwrap_or(now + Duration::from_secs(1));
            let deadline = end.map_or(wake, |end| wake.min(end));
            now = self.turn(deadline, begin, end).await?;
            last_answer = now;
        }
        let drain = async {
            while self.wire.in_flight() > 0 {
                last_answer = self.turn(now + DRAIN, begin, end).await?;
            }
            anyhow::Ok(())
        };
        timeout(DRAIN, drain).await.context("responses are missing")??;
        self.outcome.elapsed = if fills { last_answer - begin } else { measured };
        Ok(self.outcome)
    }

    /// Sends requests for all idle clients. Returns false if there is nothing left to request.
    fn ask(&mut self, request: &mut Vec<u8>, now: Instant) -> bool {
        while self.resting.front().is_some_and(|until| *until <= now) {
            self.resting.pop_front();
        }
        let (path, bytes) = (self.work.kind().path(), self.work.kind().request_bytes());
        while self.wire.in_flight() + self.resting.len() < self.clients && self.wire.has_room(bytes) {
            if !self.work.next(request) {
                return false;
            }
            self.wire.request(path, request, now);
        }
        true
    }

    /// Processes received responses. Returns the time of their arrival.
    async fn turn(&mut self, deadline: Instant, begin: Instant, end: Option<Instant>) -> Result<Instant> {
        let least = self.work.kind().least_answer_bytes();
        let (outcome, resting) = (&mut self.outcome, &mut self.resting);
        let mut arrived = None;
        self.wire
            .turn(deadline, |received| {
                let Received::Ended { started, bytes, status } = received else {
                    return;
                };
                let now = *arrived.get_or_insert_with(Instant::now);
                let status = if status == 0 && bytes < least {
                    STATUS_SHORT
                } else {
                    status
                };
                if status != 0 {
                    *outcome.refused.entry(status).or_default() += 1;
                    resting.push_back(now + REST_AFTER_REFUSAL);
                    return;
                }
                outcome.completed_in_all += 1;
                if now >= begin && end.is_none_or(|end| now < end) {
                    outcome.completed += 1;
                    outcome.latencies.record(now - started);
                }
            })
            .await?;
        Ok(arrived.unwrap_or_else(Instant::now))
    }
}

/// Writes keys and checks that all were accepted.
pub async fn fill(endpoints: &[String], keys: u64, value_bytes: usize, clients: usize) -> Result<Outcome> {
    let load = Load {
        endpoints: endpoints.to_vec(),
        clients,
        kind: Kind::fill(keys, value_bytes),
        lead_in: Duration::ZERO,
        measured: Duration::ZERO,
    };
    let outcome = drive(load).await?;
    ensure!(
        outcome.refused.is_empty(),
        "writing {keys} keys: refused {}",
        outcome.refusals()
    );
    Ok(outcome)
}
