//! The agent's side of cluster DNS: starts the daemon, sends it the Services, and replaces it if it exits or hangs.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;

use prost::Message as _;
use tokio::time::{Instant, sleep, sleep_until};
use trireme_node_base::limits;
use trireme_node_client::event_recorder::EventRecorder;
use trireme_proto::v1::network_entry::Value;
use trireme_proto::v1::{NetworkEntry, NetworkMessage};
use trireme_runtime::daemon::Daemon;

use crate::failures::FailureReporter;
use crate::machine::MachineLock;
use crate::plan::service_table::table_name;
use crate::state::{Changes, Key, NetworkState, SharedNetwork};

/// Name of the lock by which the agents of a host share one daemon per cluster. If each had its own, that of a dead agent would
/// give stale responses to the pods of all.
pub(super) fn lock_name(dns_addresses: &[String]) -> String {
    format!("{}-dns", table_name(dns_addresses))
}

/// Keeps a daemon at `addresses` up to date for as long as it is polled. The state must be complete.
pub(super) async fn run(network: &SharedNetwork, instance: &str, addresses: &[SocketAddr], events: EventRecorder) {
    let mut failures = FailureReporter::new("DNS lookups", Some(events));
    loop {
        let earliest_restart = Instant::now() + limits::DAEMON_PROBE_PERIOD;
        let Err(error) = supervise(network, instance, addresses).await;
        failures.tell(&io::Error::other(format!(
            "{}: {error}; starting it again",
            super::DAEMON
        )));
        sleep_until(earliest_restart).await;
    }
}

async fn supervise(network: &SharedNetwork, instance: &str, addresses: &[SocketAddr]) -> io::Result<Infallible> {
    let lock = lock_name(&network.read().settings.dns_addresses);
    let _lock = MachineLock::acquire(&lock).await?;
    let mut subscription = network.subscribe();
    let encode = |changes: &Changes| update(&network.read(), changes).encode_to_vec();
    let state = encode(&subscription.changed().await);
    let mut daemon = Daemon::start(super::DAEMON, instance, addresses, state).await?;
    loop {
        let changes = tokio::select! {
            changes = subscription.changed() => changes,
            () = sleep(limits::DAEMON_PROBE_PERIOD) => Changes::default(),
            error = daemon.exited() => return Err(error),
        };
        let limit = if changes.all {
            limits::DAEMON_LOAD_TIMEOUT
        } else {
            limits::DAEMON_PROBE_TIMEOUT
        };
        daemon.send(&encode(&changes), limit).await?;
    }
}

/// Returns the changed settings and Services. The daemon needs nothing else.
fn update(state: &NetworkState, changes: &Changes) -> NetworkMessage {
    let entry = |key, value| NetworkEntry { key, value }.encode_to_vec().into();
    let settings = || entry("settings".to_owned(), Some(Value::Settings(state.settings.clone())));
    let service = |name: &(String, String)| {
        let value = state.services.get(name).cloned().map(Value::Service);
        entry(format!("service/{}/{}", name.0, name.1), value)
    };
    let changed = |key: &Key| match key {
        Key::Settings => Some(settings()),
        Key::Service(namespace, name) => Some(service(&(namespace.clone(), name.clone()))),
        Key::Node(_) | Key::Policy(..) | Key::Pod(..) => None,
    };
    NetworkMessage {
        complete: changes.all,
        revision: state.revision,
        entries: if changes.all {
            state.services.keys().map(service).chain([settings()]).collect()
        } else {
            changes.keys.iter().filter_map(changed).collect()
        },
        more: false,
    }
}

#[cfg(test)]
#[test]
fn an_update_carries_only_what_changed() {
    let name = |number: u32| ("shop".to_owned(), number.to_string());
    let mut state = crate::plan::cases::state([]);
    for number in 0..100 {
        state.set_service(name(number), Some(Default::default()));
    }
    let copy = SharedNetwork::default();
    copy.receive(update(&state, &crate::plan::policy_worlds::all_changes()));
    state.set_service(name(7), None);
    state.set_service(name(100), Some(Default::default()));
    let keys = [7, 100]
        .map(name)
        .map(|(namespace, name)| Key::Service(namespace, name));
    let keys = keys.into_iter().chain([Key::Node("here".into())]).collect();
    let message = update(&state, &Changes { all: false, keys });
    assert_eq!(message.entries.len(), 2);
    copy.receive(message);
    let copy = copy.read();
    assert_eq!((&copy.services, &copy.settings), (&state.services, &state.settings));
}
