//! Benchmark of creates: rate, latency and CPU time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Result, ensure};
use tokio::{task::JoinSet, time::Instant};
use trireme_client::{Api, Channel, Client};
use trireme_proto::api::core::v1::Pod;

use super::{NAMESPACE, clients, pods, rest, servers_cpu};
use trireme_tests::harness::Cluster;

use crate::store::histogram::Histogram;

/// Concurrent clients.
pub const CLIENTS: usize = 64;
/// Connections shared by the clients, spread evenly over the servers.
const CONNECTIONS: usize = 9;

/// Protocol of the creates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiProtocol {
    /// gRPC, protobuf.
    Grpc,
    /// REST, JSON.
    Rest,
}

/// Result of the benchmark.
#[derive(Debug, Clone)]
pub struct Created {
    /// Number of created objects.
    pub count: usize,
    /// Total time.
    pub elapsed: Duration,
    /// Latency of each create.
    pub latencies: Histogram,
    /// CPU time of all servers.
    pub cpu: Duration,
}

impl Created {
    /// Creates per second.
    pub fn rate(&self) -> f64 {
        self.count as f64 / self.elapsed.as_secs_f64()
    }

    /// CPU time of all servers per create, in microseconds.
    pub fn cpu_micros(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.count as f64
    }
}

/// One connection, for either protocol.
#[derive(Clone)]
struct Way {
    protocol: ApiProtocol,
    client: Client,
    channel: Channel,
}

/// Creates `count` short pods with [`CLIENTS`] clients, spread over all servers. Their names start with `prefix`.
pub async fn create(cluster: &Cluster, protocol: ApiProtocol, prefix: &str, count: usize) -> Result<Created> {
    let prefix = prefix.to_owned();
    create_each(cluster, protocol, count, move |number| {
        Ok(pods::short(NAMESPACE, &format!("{prefix}-{number}")))
    })
    .await
}

/// Creates the pods that `pod` returns for the numbers below `count`. Builds each just before it is sent.
pub async fn create_each(
    cluster: &Cluster,
    protocol: ApiProtocol,
    count: usize,
    pod: impl Fn(usize) -> Result<Pod> + Send + Sync + 'static,
) -> Result<Created> {
    let ways = ways(cluster, protocol).await?;
    let cpu_before = servers_cpu(cluster).await?;
    let (next, pod) = (Arc::new(AtomicUsize::new(0)), Arc::new(pod));
    let started = Instant::now();
    let mut clients = JoinSet::new();
    for index in 0..CLIENTS {
        let (way, next, pod) = (ways[index % ways.len()].clone(), next.clone(), pod.clone());
        clients.spawn(trireme_task::boxed(async move {
            let mut latencies = Histogram::default();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= count {
                    return anyhow::Ok(latencies);
                }
                let pod = pod(number)?;
                let began = Instant::now();
                way.create(&pod).await?;
                latencies.record(began.elapsed());
            }
        }));
    }
    let mut latencies = Histogram::default();
    while let Some(done) = clients.join_next().await {
        latencies.merge(&done??);
    }
    let elapsed = started.elapsed();
    ensure!(
        latencies.total() == count as u64,
        "{} of {count} pods were created",
        latencies.total()
    );
    Ok(Created {
        count,
        elapsed,
        latencies,
        cpu: servers_cpu(cluster).await?.saturating_sub(cpu_before),
    })
}

async fn ways(cluster: &Cluster, protocol: ApiProtocol) -> Result<Vec<Way>> {
    let mut ways = Vec::new();
    for client in clients(cluster, CONNECTIONS).await? {
        let channel = client.connection().link().await?.channel;
        ways.push(Way {
            protocol,
            client,
            channel,
        });
    }
    Ok(ways)
}

impl Way {
    async fn create(&self, pod: &Pod) -> Result<()> {
        let namespace = pod.metadata.as_ref().map_or("", |metadata| &metadata.namespace);
        match self.protocol {
            ApiProtocol::Grpc => {
                Api::namespaced(&self.client, namespace).create(pod).await?;
            }
            ApiProtocol::Rest => {
                let path = format!("/api/v1/namespaces/{namespace}/pods");
                rest::create(&self.channel, &path, pods::json_of(pod)?).await?;
            }
        }
        Ok(())
    }
}
