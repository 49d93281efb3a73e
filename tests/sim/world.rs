//! Simulated world: machines, network and time. Everything runs on one thread, in steps of one millisecond.
//!
//! In each step, the network delivers what is due, then each machine runs for a millisecond, then the clients. A
//! client's request runs on the server's machine and ends with it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tempfile::TempDir;
use tokio::runtime::{Builder, RngSeed, Runtime};

use super::{
    net::{MachineId, Millis, Net},
    server::{Access, Server, Setup},
    trace::Trace,
};
use crate::linear::history::Micros;

/// The simulated world.
pub struct World {
    /// All machines by number, including those switched off.
    pub servers: BTreeMap<MachineId, Server>,
    /// Network.
    pub net: Arc<Net>,
    /// Trace.
    pub trace: Trace,
    /// The clients' view.
    pub outside: Arc<Outside>,
    clients: Runtime,
    /// Configuration of the servers.
    pub setup: Setup,
    random: SmallRng,
    directory: TempDir,
}

/// The clients' view of the world: the time and the reachable servers.
pub struct Outside {
    state: Mutex<OutsideState>,
    trace: Trace,
}

struct OutsideState {
    now: Millis,
    /// Last returned time.
    last: Micros,
    reachable: BTreeMap<MachineId, Access>,
    orders: Vec<Order>,
    machines_made: MachineId,
}

/// Request of a client to the simulation.
#[derive(Debug, Clone)]
pub enum Order {
    /// Switch on a new machine with this server id.
    Start(MachineId, u64),
    /// Switch off a machine permanently.
    Retire(MachineId),
}

impl Outside {
    fn state(&self) -> MutexGuard<'_, OutsideState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the time.
    pub fn now(&self) -> Millis {
        self.state().now
    }

    /// Returns a unique time, so that events in one step have an order.
    pub fn moment(&self) -> Micros {
        let mut state = self.state();
        state.last = (state.last + 1).max(state.now * 1_000);
        state.last
    }

    /// Returns the servers with open stores, by machine.
    pub fn reachable(&self) -> BTreeMap<MachineId, Access> {
        self.state().reachable.clone()
    }

    /// Returns a server with an open store.
    pub fn access(&self, machine: MachineId) -> Option<Access> {
        self.state().reachable.get(&machine).cloned()
    }

    /// Returns the number for the next new machine.
    pub fn next_machine(&self) -> MachineId {
        let mut state = self.state();
        state.machines_made += 1;
        state.machines_made
    }

    /// Sends a request to the simulation.
    pub fn order(&self, order: Order) {
        self.state().orders.push(order);
    }

    /// Records an event.
    pub fn note<T: std::fmt::Display>(&self, what: impl FnOnce() -> T) {
        let now = self.now();
        self.trace.note(now, what);
    }
}

impl World {
    /// Creates a world without machines.
    pub fn new(seed: u64, setup: Setup, trace: Trace) -> anyhow::Result<Self> {
        let mut random = SmallRng::seed_from_u64(seed);
        let rng_seed: [u8; 16] = random.random();
        let clients = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&rng_seed))
            .build()?;
        Ok(Self {
            servers: BTreeMap::new(),
            net: Net::new(random.random(), trace.clone()),
            outside: Arc::new(Outside {
                state: Mutex::new(OutsideState {
                    now: 0,
                    last: 0,
                    reachable: BTreeMap::new(),
                    orders: Vec::new(),
                    machines_made: 0,
                }),
                trace: trace.clone(),
            }),
            trace,
            clients,
            setup,
            random,
            directory: tempfile::tempdir()?,
        })
    }

    /// Returns the time.
    pub fn now(&self) -> Millis {
        self.outside.now()
    }

    /// Records an event.
    pub fn note(&self, what: impl std::fmt::Display) {
        self.trace.note(self.now(), || what);
    }

    /// Adds and starts a machine with this server id.
    pub fn add(&mut self, machine: MachineId, id: u64, first: bool) {
        let seed = self.random.random();
        let mut server = Server::new(machine, id, self.directory.path(), self.setup, seed);
        server.start(&self.net, first);
        self.servers.insert(machine, server);
    }

    /// Gives the links and most disks the latencies of the run.
    pub fn slow_down(&mut self) {
        self.net.set_round_trip(self.setup.hardware.round_trip_ms);
        for server in self.servers.values().filter(|_| self.random.random_bool(0.85)) {
            server
                .usual_disk_ms
                .store(self.setup.hardware.sync_ms, std::sync::atomic::Ordering::Relaxed);
        }
    }

    /// Starts a client's task.
    pub fn spawn<T: Send + 'static>(
        &self,
        client: impl Future<Output = T> + Send + 'static,
    ) -> tokio::task::JoinHandle<T> {
        self.clients.spawn(trireme_task::boxed(client))
    }

    /// Runs one step of a millisecond.
    pub fn step(&mut self) {
        let now = {
            let mut outside = self.outside.state();
            outside.now += 1;
            outside.now
        };
        self.net.advance(now);
        for server in self.servers.values_mut() {
            server.step(now);
        }
        self.show_reachable();
        self.clients
            .block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
        let orders = std::mem::take(&mut self.outside.state().orders);
        for order in orders {
            self.carry_out(&order);
        }
    }

    /// Updates the clients' list of servers with open stores.
    fn show_reachable(&mut self) {
        let open = || {
            self.servers
                .values()
                .filter_map(|server| Some((server.machine, server.open_start()?)))
        };
        let mut outside = self.outside.state();
        let known = outside.reachable.values().map(|access| (access.machine, access.start));
        if known.eq(open()) {
            return;
        }
        let accesses = self.servers.values().filter_map(Server::access);
        outside.reachable = accesses.map(|access| (access.machine, access)).collect();
    }

    fn carry_out(&mut self, order: &Order) {
        self.note(format_args!("order {order:?}"));
        match *order {
            Order::Start(machine, id) => self.add(machine, id, false),
            Order::Retire(machine) => {
                self.end(machine, false);
                self.servers.remove(&machine);
            }
        }
    }

    /// Ends a server's process.
    pub fn end(&mut self, machine: MachineId, power_lost: bool) {
        self.note(format_args!("end of {machine}, power lost: {power_lost}"));
        self.outside.state().reachable.remove(&machine);
        if let Some(server) = self.servers.get_mut(&machine) {
            server.end(&self.net, power_lost);
        }
    }

    /// Starts a server again.
    pub fn restart(&mut self, machine: MachineId) {
        self.note(format_args!("restart of {machine}"));
        if let Some(server) = self.servers.get_mut(&machine)
            && !server.is_on()
        {
            server.start(&self.net, false);
        }
    }

    /// Returns the result of a client's or server's task. Aborts it if it has not ended.
    pub fn take<T>(&mut self, task: tokio::task::JoinHandle<T>) -> Option<T> {
        if !task.is_finished() {
            task.abort();
            return None;
        }
        self.clients.block_on(task).ok()
    }
}

impl Drop for World {
    fn drop(&mut self) {
        // Do not trace their shutdown.
        for server in self.servers.values_mut() {
            server.end(&self.net, true);
        }
    }
}
