//! One hollow node: its session, and the pods that the cluster assigns to it.

use super::RUNTIME;
use super::pod::HollowPod;
use crate::agent::driver::identity_of;
use crate::agent::world::World;
use crate::session::reporter::Reporter;
use crate::session::{self, Health, LogJob, NodeReports, RunningContainers, SessionEvent, StreamJob};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use trireme_node_base::cgroups::GroupNames;
use trireme_node_base::logs::LogOptions;
use trireme_node_base::paths::Layout;
use trireme_node_base::resources::{MILLI_PER_UNIT, amounts};
use trireme_node_base::time::{Now, Tick};
use trireme_node_client::connection::Cluster;
use trireme_pod::NodeFacts;
use trireme_proto::api::core::v1::Node;
use trireme_proto::v1;
use trireme_runtime::RuntimeFeatures;
use trireme_runtime::fake::FakeRuntime;

/// Capacity of the event queue.
const EVENT_QUEUE: usize = 16;
/// Number of addresses that one node gives to its pods.
const POD_ADDRESSES: u32 = 256;
/// Answer to requests for logs and streams.
const NO_CONTAINERS: &str = "the pod is on a hollow node, which runs no containers";

pub(super) struct HollowNode {
    cluster: Cluster,
    reporter: Reporter,
    facts: NodeFacts,
    world: World,
    /// By uid.
    pods: BTreeMap<String, HollowPod>,
    /// Number of the node in its group.
    number: u32,
    next_address: u32,
}

impl HollowNode {
    pub(super) fn new(cluster: Cluster, object: &Node, (number, address): (u32, IpAddr)) -> Self {
        let (name, allocatable) = (
            object.metadata.as_ref().map(|meta| meta.name.clone()),
            object.status.as_ref().map(|status| amounts(&status.allocatable)),
        );
        let allocatable = allocatable.unwrap_or_default();
        let memory = allocatable.get("memory").copied().unwrap_or(0) / MILLI_PER_UNIT;
        let facts = NodeFacts {
            name: name.unwrap_or_default(),
            addresses: vec![address],
            memory_bytes: i64::try_from(memory).unwrap_or(i64::MAX),
            runtime_name: RUNTIME.to_owned(),
            layout: Layout::new("/".into()),
            allocatable,
            groups: GroupNames::default(),
            labels: BTreeMap::new(),
            features: RuntimeFeatures::default(),
            user_ids: 0..0,
            unsafe_sysctls: Vec::new(),
            seccomp_default: false,
        };
        Self {
            cluster,
            reporter: Reporter::default(),
            facts,
            world: World::default(),
            pods: BTreeMap::new(),
            number,
            next_address: 0,
        }
    }

    /// Serves the node until it is dropped.
    pub(super) async fn run(mut self, object: Node, in_session: &watch::Sender<u32>) -> std::convert::Infallible {
        let (sender, mut events) = mpsc::channel(EVENT_QUEUE);
        let healthy = Health {
            ready: true,
            message: String::new(),
        };
        // Nothing changes after the start, so the senders are not needed.
        let reports = NodeReports {
            node: watch::channel(object).1,
            health: watch::channel(healthy).1,
            usage: watch::channel(None).1,
            stateful_pods: watch::channel(Some(v1::StatefulPods::default())).1,
            drivers: watch::channel(None).1,
        };
        let (_tasks, mut is_registered) = session::start_essentials(&self.cluster, reports, &self.reporter, &sender);
        let mut is_counted = false;
        loop {
            let wake_at = self.pods.values().filter_map(|pod| pod.wake_at).min();
            tokio::select! {
                Some(event) = events.recv() => self.on_event(event),
                () = sleep_until(wake_at) => self.decide_due(),
                Ok(_) = is_registered.wait_for(|registered| *registered), if !is_counted => {
                    is_counted = true;
                    in_session.send_modify(|count| *count += 1);
                }
            }
        }
    }

    fn on_event(&mut self, event: SessionEvent) {
        match event {
            SessionEvent::Assignments(change) => {
                let touched = self.world.apply(change);
                let now = Now::read();
                // Pods can wait for a ConfigMap, a Secret or a volume.
                let may_wait = |pod: &HollowPod| touched.namespaces.contains(&pod.identity.namespace);
                let waiting = self.pods.iter().filter(|(_, pod)| may_wait(pod));
                let waiting: Vec<String> = waiting.map(|(uid, _)| uid.clone()).collect();
                for uid in touched.pods.iter().chain(&waiting) {
                    self.decide(uid, now);
                }
                self.release_volumes();
            }
            SessionEvent::FetchLogs { server, command } => {
                let job = LogJob {
                    request_id: command.request_id,
                    server,
                    source: Err(NO_CONTAINERS.to_owned()),
                    options: LogOptions::default(),
                    follow: None,
                    running: watch::channel(RunningContainers::default()).1,
                };
                trireme_task::spawn(session::send_logs(self.cluster.clone(), job));
            }
            SessionEvent::OpenStream { server, request } => {
                let job = StreamJob {
                    request_id: request.request_id,
                    server,
                    target: Err(NO_CONTAINERS.to_owned()),
                };
                let runtime = Arc::new(FakeRuntime::default());
                trireme_task::spawn(session::serve_stream(self.cluster.clone(), runtime, job));
            }
            // The assignments decide whether the pod is still wanted.
            SessionEvent::NodeDeleted | SessionEvent::Gone { .. } => {}
        }
    }

    fn decide_due(&mut self) {
        let now = Now::read();
        let is_due = |pod: &HollowPod| pod.wake_at.is_some_and(|wake_at| wake_at <= now.tick);
        let due = self.pods.iter().filter(|(_, pod)| is_due(pod));
        for uid in due.map(|(uid, _)| uid.clone()).collect::<Vec<_>>() {
            self.decide(&uid, now);
        }
    }

    fn decide(&mut self, uid: &str, now: Now) {
        let Some(object) = self.world.pods.get(uid) else {
            self.pods.remove(uid);
            self.reporter.forget(uid);
            return;
        };
        let pod = self.pods.entry(uid.to_owned()).or_insert_with(|| {
            let address = Ipv4Addr::new(10, 0, 0, 0).to_bits()
                | (self.number.wrapping_mul(POD_ADDRESSES).wrapping_add(self.next_address) & 0x00ff_ffff);
            self.next_address = (self.next_address + 1) % POD_ADDRESSES;
            HollowPod::new(identity_of(object), Ipv4Addr::from_bits(address).into())
        });
        if pod.advance(object, &self.world.references, &self.facts, now)
            && let Some((status, is_gone)) = pod.report()
        {
            self.reporter.set(&pod.identity, status, is_gone);
        }
    }

    /// Reports deleted volumes as removed. A lost report is repeated with the next change.
    fn release_volumes(&self) {
        if self.world.removed_volumes.is_empty() {
            return;
        }
        let metas = self
            .world
            .removed_volumes
            .values()
            .filter_map(|volume| volume.metadata.clone());
        let removed_volumes = metas.map(|meta| v1::RemovedVolume {
            name: meta.name,
            uid: meta.uid,
        });
        let request = v1::ReportStatusRequest {
            removed_volumes: removed_volumes.collect(),
            ..v1::ReportStatusRequest::default()
        };
        let cluster = self.cluster.clone();
        trireme_task::spawn(async move {
            if let Err(error) = cluster.report(request).await {
                tracing::info!(
                    error = trireme_node_base::message::error_chain(&error),
                    "cannot report removed volumes"
                );
            }
        });
    }
}

async fn sleep_until(tick: Option<Tick>) {
    match tick {
        Some(tick) => tokio::time::sleep_until(Instant::now() + tick.since(Now::read().tick)).await,
        None => std::future::pending().await,
    }
}
