//! Benchmark of many watchers while many objects change: event rate, delay, and watches that are cut off.

use std::{
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use memchr::memmem::Finder;
use prost::Message;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use tokio::{
    sync::Barrier,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use trireme_proto::v1::{PatchRequest, PatchType, ResourceRef, WatchRequest, watch_event::Type};
use trireme_tests::harness::Cluster;

use super::{namespace, pods, servers_cpu};
use crate::store::{
    drive::on_own_thread,
    histogram::Histogram,
    wire::{Received, Wire},
};

/// Number of the watchers' connections.
const CONNECTIONS: usize = 30;
/// Number of clients that change pods.
const WRITERS: usize = 64;
/// Timeout for the last events.
const DRAIN: Duration = Duration::from_secs(20);
/// Text before the time of the request, in the changed object.
const STAMP: &str = "changed-at=";
/// Number of digits of this time.
const STAMP_DIGITS: usize = 20;
/// Period in which a watcher checks for the end.
const END_LOOK_PERIOD: Duration = Duration::from_millis(50);
/// Field manager of the changes. The same one has created the pods.
const MANAGER: &str = "trireme";
/// Path of the watch call.
const WATCH: &str = "/trireme.v1.Resources/Watch";
/// Path of the patch call.
const PATCH: &str = "/trireme.v1.Resources/Patch";

/// Scope of a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Followed {
    /// Returns a reference to the pods of a namespace.
    Namespace,
    /// The pods of a node in all namespaces, like a node agent's watch.
    Node,
}

/// Load of the benchmark.
#[derive(Debug, Clone, Copy)]
pub(super) struct WatchLoad {
    /// Scope of each watch.
    pub(super) followed: Followed,
    /// Number of watchers.
    pub(super) watchers: usize,
    /// Number of nodes.
    pub(super) nodes: usize,
    /// Number of namespaces.
    pub(super) namespaces: usize,
    /// Number of pods.
    pub(super) pods: usize,
    /// Changes per second by all writers.
    pub(super) changes: usize,
    /// Duration of the changes.
    pub(super) lasts: Duration,
}

/// Result of the benchmark.
#[derive(Debug, Clone, Default)]
pub(super) struct WatchOutcome {
    /// Number of acknowledged changes.
    pub(super) changes: u64,
    /// Duration of the changes.
    pub(super) elapsed: Duration,
    /// Number of received events.
    pub(super) events: u64,
    /// Delays from the request for a change to its event.
    pub(super) delays: Histogram,
    /// Number of watches that the server ended.
    pub(super) cut_off: usize,
    /// CPU time of all servers.
    pub(super) cpu: Duration,
}

/// Servers under load.
#[derive(Debug, Clone)]
struct Servers {
    addresses: Vec<String>,
    tls: Arc<ClientConfig>,
    /// The watches start after this revision.
    revision: i64,
}

/// State shared by the tasks.
#[derive(Debug)]
struct Shared {
    base: Instant,
    /// Total number of received events.
    events: AtomicU64,
    /// All events have arrived, or the timeout has passed.
    over: AtomicBool,
    /// All watchers have started.
    opened: Barrier,
}

/// Runs the writers and the watchers.
///
/// # Errors
/// Fails if a watch cannot be started, a change is refused, or events are lost although no watch was cut off.
pub(super) async fn watch(cluster: &Cluster, load: &WatchLoad) -> Result<WatchOutcome> {
    let members = cluster.members().await?;
    let servers = Servers {
        addresses: members.into_iter().map(|member| member.api_address).collect(),
        tls: tls(cluster)?,
        revision: super::revision(cluster).await?,
    };
    let cpu_before = servers_cpu(cluster).await?;
    let load = *load;
    let outcome = on_own_thread(move || watch_here(servers, load)).await?;
    let cpu = servers_cpu(cluster).await?.saturating_sub(cpu_before);
    Ok(WatchOutcome { cpu, ..outcome })
}

/// Returns the administrator's TLS configuration.
fn tls(cluster: &Cluster) -> Result<Arc<ClientConfig>> {
    let config = cluster.client_config()?;
    let identity = config.identity.context("the administrator has a certificate")?;
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(config.ca_pem.as_bytes()) {
        roots.add(certificate?)?;
    }
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(identity.cert_pem.as_bytes()).collect();
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut tls = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain?, key)?;
    tls.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(tls))
}

async fn watch_here(servers: Servers, load: WatchLoad) -> Result<WatchOutcome> {
    let shared = Arc::new(Shared {
        base: Instant::now(),
        events: AtomicU64::new(0),
        over: AtomicBool::new(false),
        opened: Barrier::new(CONNECTIONS + 1),
    });
    let mut watchers = JoinSet::new();
    for index in 0..CONNECTIONS {
        let wire = servers.connect(index).await?;
        watchers.spawn(trireme_task::boxed(watch_on(
            wire,
            index,
            servers.revision,
            load,
            shared.clone(),
        )));
    }
    let opened = timeout(DRAIN, async {
        tokio::select! {
            _ = shared.opened.wait() => Ok(()),
            Some(early) = watchers.join_next() => match early? {
                Ok(_) => bail!("a watcher ended early"),
                Err(error) => Err(error),
            }
        }
    });
    opened.await.context("the watches got no response")??;
    let started = Instant::now();
    let (changes, expected) = change(&servers, load, &shared).await?;
    let elapsed = started.elapsed();
    let drained = timeout(DRAIN, async {
        while shared.events.load(Ordering::Relaxed) < expected {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    let is_whole = drained.await.is_ok();
    shared.over.store(true, Ordering::Relaxed);
    let mut outcome = WatchOutcome {
        changes,
        elapsed,
        events: shared.events.load(Ordering::Relaxed),
        ..WatchOutcome::default()
    };
    while let Some(done) = watchers.join_next().await {
        let (delays, cut_off) = done??;
        outcome.delays.merge(&delays);
        outcome.cut_off += cut_off;
    }
    ensure!(
        is_whole || outcome.cut_off > 0,
        "{} of {expected} events arrived, and no watch was cut off",
        outcome.events
    );
    Ok(outcome)
}

impl Servers {
    /// Opens a connection. The servers take turns.
    async fn connect(&self, index: usize) -> Result<Wire> {
        Wire::connect_tls(&self.addresses[index % self.addresses.len()], self.tls.clone()).await
    }
}

/// Runs the watches of one connection until the end. Returns the delays, and the number of watches that were cut off.
async fn watch_on(
    mut wire: Wire,
    connection: usize,
    revision: i64,
    load: WatchLoad,
    shared: Arc<Shared>,
) -> Result<(Histogram, usize)> {
    let watchers: Vec<usize> = (connection..load.watchers).step_by(CONNECTIONS).collect();
    for watcher in &watchers {
        let request = WatchRequest {
            resource_version: revision,
            allow_bookmarks: true,
            ..load.request_of(*watcher)
        };
        wire.request_stream(WATCH, &framed(&request), Instant::now());
    }
    wire.flush()?;
    let mut opened = 0;
    while opened < watchers.len() {
        wire.turn(Instant::now() + DRAIN, |received| {
            opened += usize::from(matches!(received, Received::Opened));
        })
        .await?;
        ensure!(wire.in_flight() == watchers.len(), "a watch was refused");
    }
    shared.opened.wait().await;
    let (mut delays, mut cut_off, mut broken) = (Histogram::default(), 0, None);
    while !shared.over.load(Ordering::Relaxed) {
        let (mut arrived, mut events) = (None, 0);
        wire.turn(Instant::now() + END_LOOK_PERIOD, |received| match received {
            Received::Opened => {}
            Received::Ended { .. } => cut_off += 1,
            Received::Message(message) => {
                let now = *arrived.get_or_insert_with(|| shared.base.elapsed());
                match stamp_of(message) {
                    Ok(Some(stamp)) => {
                        delays.record(now.saturating_sub(stamp));
                        events += 1;
                    }
                    Ok(None) => {}
                    Err(error) => broken = Some(error),
                }
            }
        })
        .await?;
        shared.events.fetch_add(events, Ordering::Relaxed);
        if let Some(error) = broken {
            return Err(error);
        }
    }
    Ok((delays, cut_off))
}

impl WatchLoad {
    /// Returns the request of a watcher.
    fn request_of(&self, watcher: usize) -> WatchRequest {
        let (namespace, field_selector) = match self.followed {
            Followed::Namespace => (namespace(watcher % self.namespaces), String::new()),
            Followed::Node => {
                let node = pods::node_name(watcher % self.nodes);
                (String::new(), format!("spec.nodeName={node}"))
            }
        };
        WatchRequest {
            resource: Some(pods_of(namespace)),
            field_selector,
            ..WatchRequest::default()
        }
    }

    /// Returns the number of watchers that follow a pod.
    fn watchers_of(&self, pod: usize) -> usize {
        let (place, places) = match self.followed {
            Followed::Namespace => (pod % self.namespaces, self.namespaces),
            Followed::Node => (pods::node_of(pod, self.nodes), self.nodes),
        };
        (place..self.watchers).step_by(places).count()
    }
}

/// Changes pods at a steady rate, even if the servers do not keep up. Returns the number of acknowledged changes and of
/// their events.
async fn change(servers: &Servers, load: WatchLoad, shared: &Arc<Shared>) -> Result<(u64, u64)> {
    let mut writers = JoinSet::new();
    for index in 0..WRITERS {
        let wire = servers.connect(index).await?;
        writers.spawn(trireme_task::boxed(change_on(wire, index, load, shared.clone())));
    }
    let (mut changes, mut events) = (0, 0);
    while let Some(done) = writers.join_next().await {
        let done = done??;
        changes += done.0;
        events += done.1;
    }
    Ok((changes, events))
}

async fn change_on(mut wire: Wire, writer: usize, load: WatchLoad, shared: Arc<Shared>) -> Result<(u64, u64)> {
    let (end, step) = (Instant::now() + load.lasts, 7_919);
    let mut ticks = interval(Duration::from_secs_f64(WRITERS as f64 / load.changes as f64));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let (mut done, mut events, mut number) = (0, 0, writer * step);
    loop {
        ticks.tick().await;
        let now = Instant::now();
        if now >= end {
            return Ok((done, events));
        }
        number = (number + step * WRITERS) % load.pods;
        let stamp = format!("{STAMP}{:0STAMP_DIGITS$}", shared.base.elapsed().as_nanos());
        let request = PatchRequest {
            resource: Some(ResourceRef {
                name: pods::full_name(number),
                ..pods_of(namespace(number % load.namespaces))
            }),
            patch_type: PatchType::Merge.into(),
            patch: pods::change(&stamp).into(),
            field_manager: MANAGER.to_owned(),
            ..PatchRequest::default()
        };
        wire.request(PATCH, &framed(&request), now);
        wire.flush()?;
        while wire.in_flight() > 0 {
            let mut refused = None;
            wire.turn(now + DRAIN, |received| {
                if let Received::Ended { status, .. } = received
                    && status != 0
                {
                    refused = Some(status);
                }
            })
            .await?;
            ensure!(refused.is_none(), "a change was refused with status {refused:?}");
            ensure!(now.elapsed() < DRAIN, "a change got no response");
        }
        done += 1;
        events += load.watchers_of(number) as u64;
    }
}

/// Returns a reference to the pods of a namespace.
fn pods_of(namespace: String) -> ResourceRef {
    ResourceRef {
        version: "v1".to_owned(),
        resource: "pods".to_owned(),
        namespace,
        ..ResourceRef::default()
    }
}

/// Adds the gRPC prefix to a message.
fn framed(message: &impl Message) -> Vec<u8> {
    let mut framed = vec![0];
    framed.extend_from_slice(&(message.encoded_len() as u32).to_be_bytes());
    framed.extend_from_slice(&message.encode_to_vec());
    framed
}

/// Returns the time of the request for the change in an event; `None` for other events. Searches the encoded event,
/// because a copy of each object would distort the result.
fn stamp_of(event: &[u8]) -> Result<Option<Duration>> {
    if Head::decode(event)?.r#type != Type::Modified as i32 {
        return Ok(None);
    }
    let at = FINDER.find(event).context("the object has no stamp")?;
    let digits = event.get(at + STAMP.len()..at + STAMP.len() + STAMP_DIGITS);
    let digits = std::str::from_utf8(digits.context("the stamp is cut off")?)?;
    Ok(Some(Duration::from_nanos(digits.parse()?)))
}

/// Finds [`STAMP`].
static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(STAMP));

/// First fields of a `WatchEvent`.
#[derive(Clone, PartialEq, Message)]
struct Head {
    #[prost(enumeration = "Type", tag = "1")]
    r#type: i32,
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::{Item, WatchEvent};

    use super::*;

    #[test]
    fn a_stamp_is_found_again() {
        let stamp_in = |r#type: Type, text: &str| {
            let item = Item {
                object: text.as_bytes().to_vec().into(),
                ..Item::default()
            };
            let event = WatchEvent {
                r#type: r#type.into(),
                item: Some(item),
                ..WatchEvent::default()
            };
            stamp_of(&event.encode_to_vec())
        };
        let text = format!("abc{STAMP}{:0STAMP_DIGITS$}def", 1_234_567);
        let found = stamp_in(Type::Modified, &text).expect("a stamp");
        assert_eq!(found, Some(Duration::from_nanos(1_234_567)));
        assert_eq!(stamp_in(Type::Bookmark, &text).expect("no change"), None);
        stamp_in(Type::Modified, "abc changed-at=12").expect_err("no stamp");
    }
}
