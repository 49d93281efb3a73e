//! Runs the scheduler and the controllers while this server leads.
//!
//! Stopping them is not needed for safety: each of their writes names the leader's term, and the store refuses it in
//! another term (I5).

mod aggregated_content;
mod api_services;
mod certificates;
mod claims;
mod controllers;
mod default_roles;
mod establishing;
mod events;
mod held_writes;
mod isolation;
mod listening;
mod metrics;
mod scheduler;
mod served_metrics;
mod well_known;
mod work_queue;
mod writes;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::watch, task::JoinSet, time::Instant};
use trireme_auth::Permit;
use trireme_base::{environment::Environment, limits::LOOP_EVENTS_PER_SECOND, threads::LoopThread};
use trireme_cluster::{
    nodes::{heartbeats::Heartbeats, usage::UsageReports},
    peers::ServerPeers,
};
use trireme_controllers::node_lifecycle::sign_of_life;
use trireme_kinds::{facts::pods, object::ObjectKey};
use trireme_kv::Leadership;
use trireme_pki::{Authorities, TokenKeys};
use trireme_proto::{
    api::{
        autoscaling::v2::HorizontalPodAutoscaler,
        core::v1::{Node, Pod},
        meta::v1::Time,
    },
    v1::Heartbeat,
};
use trireme_registry::{Registry, aggregation::AggregatedServers, world_cache::WorldCache};
use trireme_world::{
    Change, ReportedUsage, ServedMetrics, World,
    controller::{EventRecord, selection::ControllerSelection},
};

pub use self::metrics::LeaderMetrics;
use self::{controllers::Group, events::EventRecorder, listening::Listening};

static SCHEDULER: LoopThread = LoopThread::new("scheduler");

/// Settings of the loops.
#[derive(Debug, Clone)]
pub struct LeaderSettings {
    /// Maximum number of events per second.
    pub events_per_second: u32,
}

impl Default for LeaderSettings {
    fn default() -> Self {
        Self {
            events_per_second: LOOP_EVENTS_PER_SECOND,
        }
    }
}

/// State that the loops of one leadership share.
pub struct LoopContext {
    /// Executes writes.
    pub registry: Arc<Registry>,
    /// This server's view of the cluster.
    pub world: Arc<WorldCache>,
    /// Latest heartbeats of the nodes.
    pub heartbeats: Arc<Heartbeats>,
    /// Latest resource usage of the nodes.
    pub usage: Arc<UsageReports>,
    /// Clock and random source.
    pub environment: Environment,
    /// The other servers.
    pub peers: Arc<ServerPeers>,
    /// The leadership under which all decisions are made.
    pub leadership: Leadership,
    controllers: ControllerSelection,
    aggregated: Arc<AggregatedServers>,
    authorities: Arc<Authorities>,
    token_keys: Arc<TokenKeys>,
    listening: Listening,
    metrics: Arc<LeaderMetrics>,
    events: EventRecorder,
}

impl LoopContext {
    /// Starts the state of a new leadership. Heartbeats to the previous leader do not count, so each node gets a new
    /// grace period.
    pub fn begin(
        registry: Arc<Registry>,
        world: Arc<WorldCache>,
        (heartbeats, usage, metrics): (Arc<Heartbeats>, Arc<UsageReports>, Arc<LeaderMetrics>),
        (peers, aggregated): (Arc<ServerPeers>, Arc<AggregatedServers>),
        leadership: Leadership,
        (settings, controllers): (&LeaderSettings, ControllerSelection),
        (authorities, token_keys): (Arc<Authorities>, Arc<TokenKeys>),
    ) -> Arc<Self> {
        world.update(|world| {
            world.node_health.start();
            world.scaling_histories.clear();
            world.served_metrics = ServedMetrics::default();
        });
        let environment = registry.environment().clone();
        let per_second = settings.events_per_second;
        let events = EventRecorder::start(registry.clone(), environment.clone(), leadership, per_second);
        Arc::new(Self {
            registry,
            world,
            heartbeats,
            usage,
            peers,
            environment,
            leadership,
            controllers,
            aggregated,
            authorities,
            token_keys,
            listening: Listening::begin(Instant::now()),
            metrics,
            events,
        })
    }

    /// Tells the controllers which authorities pods must trust.
    fn publish_authorities(&self) {
        let trusted = self.authorities.present().trusted_pem.clone();
        self.world.update(|world| world.root_certificate = trusted);
    }

    /// Returns the permit of a loop. The leadership fences its writes.
    pub fn permit(&self, component: &'static str) -> Permit {
        Permit::system(component, Some(self.leadership)).authorized_by(self.world.authorizer().clone())
    }

    /// Returns the current time.
    pub fn now(&self) -> Time {
        self.environment.now()
    }

    /// Returns a new random seed.
    pub fn seed(&self) -> u64 {
        u64::from_le_bytes(self.environment.bytes())
    }

    /// Stores events in the background.
    pub(crate) fn record_events(&self, component: &'static str, events: Vec<EventRecord>) {
        self.events.record(component, events, self.now());
    }

    /// Updates node health in the world from the heartbeats since this leadership began. Returns the nodes whose health
    /// changed.
    pub(crate) fn observe_heartbeats(&self) -> Vec<String> {
        let now = Instant::now();
        let begins_again = self.listening.look(now);
        let since = self.listening.since();
        let mut news = Vec::new();
        self.world.update(|world| {
            if begins_again {
                tracing::warn!("this server was suspended; waiting for heartbeats before judging nodes");
                world.node_health.start();
            }
            self.heartbeats.read_new(since, now, |node, record| {
                let at_ms = millis(record.received_at.saturating_duration_since(since));
                let Heartbeat { ready, message } = &record.heartbeat;
                // The first heartbeat can come before the world shows its node.
                let is_known = matters(world, node);
                if is_known && world.node_health.heard(node, at_ms, *ready, message) {
                    news.push(node.to_owned());
                }
                is_known
            });
            world.node_health.set_time(millis(now.saturating_duration_since(since)));
            // Only autoscalers read it.
            world.reported_usage = if world.count::<HorizontalPodAutoscaler>() > 0 {
                self.usage.latest(now)
            } else {
                ReportedUsage::default()
            };
        });
        news
    }

    /// Records a sign of life of a node that sends no heartbeats, if `change` is one. Forgets a node that no longer matters.
    pub(crate) fn observe_change(&self, change: &Change) {
        // A Lease can have the name of a node that does not exist.
        let sign = sign_of_life(change).filter(|(node, _)| self.world.read(|world| matters(world, node)));
        if let Some((node, kind)) = sign {
            let at_ms = millis(self.listening.since().elapsed());
            self.world.update(|world| world.node_health.noticed(node, at_ms, kind));
        }
        let left = match (change.of::<Node>(), change.of::<Pod>()) {
            (Some((_, None)), _) => change.key.name.as_str(),
            (_, Some((Some(pod), None))) => pods::spec(pod).node_name.as_str(),
            _ => return,
        };
        if !self.world.read(|world| matters(world, left)) {
            self.world.update(|world| world.node_health.forget(left));
        }
    }
}

/// Returns true for a node that exists. A deleted node still matters while pods are bound to it: their deletion depends on
/// whether its agent is alive.
fn matters(world: &World, node: &str) -> bool {
    world.get::<Node>(&ObjectKey::new("", node)).is_some() || world.pods_on_node(node).next().is_some()
}

/// Runs a decision that only reads the world, and returns the message of its panic as the error. The next leader would panic at
/// the same object, so ending the process does not help. The caller must not rely on state that `decide` has changed in part.
///
/// Call it inside [`WorldCache::read`]: a lock that a writer has poisoned must still end the process.
fn catch_panic<R>(decide: impl FnOnce() -> R) -> Result<R, String> {
    catch_unwind(AssertUnwindSafe(decide)).map_err(|payload| match payload.downcast::<String>() {
        Ok(message) => *message,
        Err(other) => String::from(other.downcast_ref::<&str>().copied().unwrap_or("no message")),
    })
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Runs the loops while this server leads. They wait until the selection of `controllers` is known, and start again when it
/// changes. Returns when the store stops.
pub async fn run(
    mut leadership: watch::Receiver<Option<Leadership>>,
    mut controllers: watch::Receiver<Option<ControllerSelection>>,
    start: impl Fn(Leadership, ControllerSelection) -> Arc<LoopContext>,
) {
    loop {
        let present = *leadership.borrow_and_update();
        let selection = controllers.borrow_and_update().clone();
        let mut loops = JoinSet::new();
        if let (Some(present), Some(selection)) = (present, selection) {
            tracing::info!(term = present.term, "became leader; starting scheduler and controllers");
            let context = start(present, selection);
            controllers::start(&context, &mut loops);
            loops.spawn(trireme_task::boxed(well_known::run(context.clone())));
            loops.spawn(trireme_task::boxed(default_roles::run(context.clone())));
            loops.spawn(trireme_task::boxed(establishing::run(context.clone())));
            loops.spawn(trireme_task::boxed(claims::run(context.clone())));
            loops.spawn(trireme_task::boxed(api_services::run(context.clone())));
            loops.spawn(trireme_task::boxed(aggregated_content::run(context.clone())));
            Group::Others
                .thread()
                .spawn(&mut loops, served_metrics::run(context.clone()));
            SCHEDULER.spawn(&mut loops, scheduler::run(context));
        }
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            changed = controllers.changed() => if changed.is_err() { return },
            Some(ended) = loops.join_next() => {
                if let Err(error) = ended && error.is_panic() {
                    // The panic was not in a decision (see `catch_panic`), so shared state may be damaged.
                    std::panic::resume_unwind(error.into_panic());
                }
                return;
            }
        }
        loops.shutdown().await;
    }
}
