//! Simulated machine with a server. It has its own tokio runtime, whose clock the simulation controls.
//!
//! To kill a process, its runtime is dropped, which ends all tasks between two steps. To pause it, its runtime is not
//! run. Everything else is the real store.

use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
    service::TowerToHyperService,
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tokio::{
    runtime::{Builder, Handle, RngSeed, Runtime},
    sync::mpsc,
};
use trireme_kv::space::DiskSpaceLimits;
use trireme_registry::Registry;
use trireme_store::{
    Sizes, Store, StoreConfig, Timings,
    sim::{Machine, SyncTime},
};

use super::{
    net::{MachineId, Millis, Net},
    objects::environment,
    stream::{SimConnector, SimStream, node},
};

/// Number of tasks polled before timers are checked. tokio's default is for real time.
const EVENT_INTERVAL: u32 = 61;
/// Id of the cluster.
const CLUSTER: &str = "simulated";
/// Duration of a sync on a healthy disk, in microseconds.
const SYNC_MICROS: std::ops::RangeInclusive<u64> = 100..=2_000;

/// Configuration of all servers of a run.
#[derive(Debug, Clone, Copy)]
pub struct Setup {
    /// Timings of consensus.
    pub timings: Timings,
    /// Speed of disks and links without faults.
    pub hardware: Hardware,
    /// Sizes, small enough to cause snapshots and purges.
    pub sizes: Sizes,
    /// Average number of writes between two spontaneous flushes of the state.
    pub flush_one_in: u32,
    /// Bug in every server.
    #[cfg(any(debug_assertions, feature = "faults"))]
    pub planted: Option<trireme_engine::faults::Planted>,
}

/// Latencies of a run beyond those of a fast LAN, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct Hardware {
    /// Duration of an fsync on the slowest disk.
    pub sync_ms: Millis,
    /// Round trip between two servers.
    pub round_trip_ms: Millis,
}

impl Hardware {
    /// Draws slow disks and long links, each for a third of the runs.
    pub fn draw(random: &mut SmallRng) -> Self {
        let mut draw = |most: [Millis; 6]| {
            let most = most[random.random_range(0..most.len())];
            random.random_range(most / 4..=most)
        };
        Self {
            sync_ms: draw([0, 0, 0, 0, 250, 1_000]),
            round_trip_ms: draw([0, 0, 0, 0, 150, 400]),
        }
    }

    /// Time that the hardware adds to one round of consensus.
    pub fn round_ms(self) -> Millis {
        self.sync_ms + self.round_trip_ms
    }

    /// Factor for pauses between faults and for clients' timeouts, so that requests succeed in between.
    pub fn slowdown(self) -> u32 {
        1 + self.round_ms().div_ceil(300) as u32
    }
}

/// A machine.
pub struct Server {
    /// Number of the machine.
    pub machine: MachineId,
    /// Raft id of its server.
    pub id: u64,
    /// Additional duration of a sync, in milliseconds.
    pub slow_disk_ms: Arc<AtomicU64>,
    /// The same without faults. Each sync takes 60 to 100 % of it.
    pub usual_disk_ms: Arc<AtomicU64>,
    hardware: Machine,
    directory: PathBuf,
    setup: Setup,
    random: SmallRng,
    running: Option<Running>,
    /// Number of starts.
    starts: u64,
}

struct Running {
    runtime: Runtime,
    opened: Opened,
    /// End of a pause, and whether the clock continues during it.
    stopped: Option<Stopped>,
}

#[derive(Debug, Clone, Copy)]
struct Stopped {
    since: Millis,
    until: Millis,
    clock_goes_on: bool,
}

/// State after the store was opened.
#[derive(Clone)]
struct Open {
    store: Arc<Store>,
    registry: Arc<Registry>,
}

type Opened = Arc<Mutex<Option<Result<Open, String>>>>;

/// Access to a running server: its store and its runtime.
#[derive(Clone)]
pub struct Access {
    /// Machine.
    pub machine: MachineId,
    /// Raft id of the server.
    pub server_id: u64,
    /// Number of the machine's start.
    pub start: u64,
    /// Runtime for all calls to the store.
    pub handle: Handle,
    /// The store.
    pub store: Arc<Store>,
    /// API registry of the store.
    pub registry: Arc<Registry>,
}

impl Server {
    /// Creates a machine that is switched off.
    pub fn new(machine: MachineId, id: u64, parent: &std::path::Path, setup: Setup, seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let slow_disk_ms = Arc::new(AtomicU64::new(0));
        let usual_disk_ms = Arc::new(AtomicU64::new(0));
        let (slow, usual_ms) = (slow_disk_ms.clone(), usual_disk_ms.clone());
        let disk = Mutex::new(SmallRng::seed_from_u64(random.random()));
        let sync_time: SyncTime = Arc::new(move || {
            let mut random = disk.lock().unwrap_or_else(PoisonError::into_inner);
            let usual = Duration::from_micros(random.random_range(SYNC_MICROS));
            let usual_ms = usual_ms.load(Ordering::Relaxed) * random.random_range(60..=100) / 100;
            usual + Duration::from_millis(usual_ms + slow.load(Ordering::Relaxed))
        });
        let mut flushes = SmallRng::seed_from_u64(random.random());
        let flush_one_in = setup.flush_one_in;
        Self {
            machine,
            id,
            slow_disk_ms,
            usual_disk_ms,
            hardware: Machine::new(sync_time, move || flushes.random_ratio(1, flush_one_in)),
            directory: parent.join(format!("machine-{machine}")),
            setup,
            random,
            running: None,
            starts: 0,
        }
    }

    /// Returns the configuration of a simulated server.
    fn config(&self) -> StoreConfig {
        let mut config = StoreConfig::new(&self.directory, CLUSTER, self.id, node(self.machine));
        config.timings = self.setup.timings;
        config.sizes = self.setup.sizes;
        config.space = DiskSpaceLimits {
            reserve_bytes: 0,
            low_bytes: 0,
            critical_bytes: 0,
        };
        #[cfg(any(debug_assertions, feature = "faults"))]
        {
            config.planted = self.setup.planted;
        }
        config
    }

    /// Starts the server. It opens its store in the next steps. `first` creates the cluster.
    pub fn start(&mut self, net: &Arc<Net>, first: bool) {
        self.starts += 1;
        let seed: [u8; 16] = self.random.random();
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .event_interval(EVENT_INTERVAL)
            .rng_seed(RngSeed::from_bytes(&seed))
            .build()
            .expect("a runtime without threads or files can always be made");
        let accepted = net.listen(self.machine, self.id);
        let connector = Arc::new(SimConnector {
            net: net.clone(),
            machine: self.machine,
        });
        let opened: Opened = Arc::default();
        let slot = opened.clone();
        let chance = self.random.random();
        let config = self.config();
        let hardware = self.hardware.clone();
        runtime.spawn(trireme_task::boxed(async move {
            let store = if first {
                Store::bootstrap_simulated(&hardware, config, connector).await
            } else {
                Store::open_simulated(&hardware, config, connector).await
            };
            let open = store.map_err(|error| format!("{error:?}")).map(|store| {
                let store = Arc::new(store);
                trireme_task::spawn(serve(store.clone(), accepted));
                let registry = Registry::start(store.clone(), environment(chance));
                Open { store, registry }
            });
            *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(open);
        }));
        self.running = Some(Running {
            runtime,
            opened,
            stopped: None,
        });
    }

    /// Kills the process, or cuts the power. After a power loss, unsynced data is partly lost, and the other machines
    /// are not notified.
    pub fn end(&mut self, net: &Net, power_lost: bool) {
        let Some(running) = self.running.take() else { return };
        net.end_process(self.machine, power_lost);
        drop(running.opened);
        drop(running.runtime);
        let torn: u64 = self.random.random();
        if power_lost {
            self.hardware.after_power_loss(torn);
        } else {
            self.hardware.after_kill();
        }
    }

    /// Pauses the machine. Its clock continues or stops, depending on the arguments.
    pub fn stop(&mut self, now: Millis, until: Millis, clock_goes_on: bool) {
        if let Some(running) = &mut self.running {
            running.stopped = Some(Stopped {
                since: now,
                until,
                clock_goes_on,
            });
        }
    }

    /// Ends the pause.
    pub fn go_on(&mut self) {
        if let Some(stopped) = self.running.as_mut().and_then(|running| running.stopped.as_mut()) {
            stopped.until = 0;
        }
    }

    /// Returns true if its process exists.
    pub fn is_on(&self) -> bool {
        self.running.is_some()
    }

    /// Returns true if it is running and not paused.
    pub fn is_awake(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.stopped.is_none())
    }

    /// Runs the machine for a millisecond, up to `now`.
    pub fn step(&mut self, now: Millis) {
        let Some(running) = &mut self.running else { return };
        match running.stopped {
            Some(stopped) if now < stopped.until => return,
            Some(stopped) => {
                running.stopped = None;
                if stopped.clock_goes_on {
                    let jump = Duration::from_millis(now - stopped.since);
                    running.runtime.block_on(async { tokio::time::advance(jump).await });
                }
            }
            None => {}
        }
        running
            .runtime
            .block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
    }

    /// Returns the number of the machine's start when its store is open.
    pub fn open_start(&self) -> Option<u64> {
        let running = self.running.as_ref()?;
        let opened = running.opened.lock().unwrap_or_else(PoisonError::into_inner);
        matches!(*opened, Some(Ok(_))).then_some(self.starts)
    }

    /// Returns access to its store when it is open.
    pub fn access(&self) -> Option<Access> {
        let running = self.running.as_ref()?;
        let opened = running.opened.lock().unwrap_or_else(PoisonError::into_inner);
        let Open { store, registry } = opened.as_ref()?.as_ref().ok()?.clone();
        Some(Access {
            machine: self.machine,
            server_id: self.id,
            start: self.starts,
            handle: running.runtime.handle().clone(),
            store,
            registry,
        })
    }

    /// Returns the error if its store could not be opened.
    pub fn failure(&self) -> Option<String> {
        let running = self.running.as_ref()?;
        let opened = running.opened.lock().unwrap_or_else(PoisonError::into_inner);
        opened.as_ref()?.as_ref().err().cloned()
    }
}

/// Serves the other servers.
async fn serve(store: Arc<Store>, mut accepted: mpsc::UnboundedReceiver<SimStream>) {
    let service = store.peer_service().into_axum_router();
    let mut http = auto::Builder::new(TokioExecutor::new()).http2_only();
    // A Date header would contain the real time.
    http.http2().timer(TokioTimer::new()).auto_date_header(false);
    while let Some(stream) = accepted.recv().await {
        let (http, service) = (http.clone(), TowerToHyperService::new(service.clone()));
        trireme_task::spawn(async move {
            // The peer reconnects after an error.
            let _ = http.serve_connection(TokioIo::new(stream), service).await;
        });
    }
}
