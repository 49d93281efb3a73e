//! Chooses the services that have room in the kernel, so that one namespace cannot use up the memory of every node.

use std::collections::BTreeMap;

use trireme_node_base::limits;
use trireme_proto::v1::NetworkService;

use crate::state::{Changes, Key, NetworkState};

/// Entries that are counted for a front beside those of its endpoints.
const FRONT_ENTRIES: usize = 2;
/// Entries that an endpoint takes with session affinity.
const AFFINITY_ENTRIES: usize = 3;
/// Entries that are counted for a range of clients. The kernel's time for adding a range grows with the number of the others.
const RANGE_ENTRIES: usize = 20;

/// Counts the kernel's entries by namespace.
#[derive(Debug, Default)]
pub(crate) struct ServiceRoom(BTreeMap<String, Namespace>);

/// The entries of one namespace's services, by the services' names.
#[derive(Debug, Default)]
struct Namespace {
    /// Sum of `served`.
    used: usize,
    served: BTreeMap<String, usize>,
    waiting: BTreeMap<String, usize>,
}

impl ServiceRoom {
    /// Copies the part of the state that a plan reads for `changes`, so that it need not hold the state's lock. A service without
    /// room is left out, as if it were deleted. One that has got room is added to `changes`.
    pub(crate) fn inputs(&mut self, state: &NetworkState, changes: &mut Changes) -> NetworkState {
        let mut inputs = NetworkState {
            revision: state.revision,
            settings: state.settings.clone(),
            ..NetworkState::default()
        };
        let is_service = |key: &Key| matches!(key, Key::Service(..));
        let concerns_all = |key: &Key| matches!(key, Key::Settings | Key::Node(_));
        if changes.all || changes.keys.iter().any(concerns_all) {
            inputs.nodes.clone_from(&state.nodes);
        }
        if changes.all {
            self.0.clear();
            for (name, service) in &state.services {
                self.count(name, Some(service));
            }
        } else if changes.keys.iter().any(is_service) {
            for key in &changes.keys {
                if let Key::Service(namespace, name) = key {
                    let name = (namespace.clone(), name.clone());
                    self.count(&name, state.services.get(&name));
                }
            }
        } else {
            return inputs;
        }
        self.0.retain(|namespace, room| {
            for (name, entries) in std::mem::take(&mut room.waiting) {
                if room.used.saturating_add(entries) > limits::SERVICE_ENTRIES_PER_NAMESPACE_MAX {
                    room.waiting.insert(name, entries);
                    continue;
                }
                room.used += entries;
                room.served.insert(name.clone(), entries);
                if !changes.all {
                    changes.keys.insert(Key::Service(namespace.clone(), name.clone()));
                }
                let name = (namespace.clone(), name);
                if let Some(service) = state.services.get(&name) {
                    inputs.services.insert(name, service.clone());
                }
            }
            !room.served.is_empty() || !room.waiting.is_empty()
        });
        inputs
    }

    /// Returns the first service without room of each namespace, as `NAMESPACE/NAME`.
    pub(crate) fn omitted(&self) -> impl Iterator<Item = String> {
        let rooms = self.0.iter();
        rooms.filter_map(|(namespace, room)| Some(format!("{namespace}/{}", room.waiting.keys().next()?)))
    }

    /// Takes back the room of a service, and lets it wait for what it needs now.
    fn count(&mut self, (namespace, name): &(String, String), service: Option<&NetworkService>) {
        let room = self.0.entry(namespace.clone()).or_default();
        room.used -= room.served.remove(name).unwrap_or(0);
        room.waiting.remove(name);
        if let Some(service) = service {
            room.waiting.insert(name.clone(), entries(service));
        }
    }
}

/// Estimates the number of the kernel's entries for a service.
fn entries(service: &NetworkService) -> usize {
    if !service.is_proxied || service.headless {
        return 0;
    }
    let has_node_port = service.ports.iter().any(|port| port.node_port != 0);
    let addresses = 1 + usize::from(has_node_port) + service.load_balancer_ips.len() + service.external_ips.len();
    let each = if service.affinity_seconds == 0 {
        1
    } else {
        AFFINITY_ENTRIES
    };
    let of_front = FRONT_ENTRIES + service.endpoints.len() * each;
    let of_ranges = service.load_balancer_ips.len() * service.source_ranges.len() * RANGE_ENTRIES;
    service.ports.len().saturating_mul(addresses * of_front + of_ranges)
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::NetworkServicePort;

    use super::*;
    use crate::plan::cases;

    #[test]
    fn a_service_waits_for_room_in_its_own_namespace() {
        let large = |namespace: &str, name: &str| NetworkService {
            namespace: namespace.into(),
            name: name.into(),
            ports: vec![NetworkServicePort::default(); limits::SERVICE_ENTRIES_PER_NAMESPACE_MAX / 2_000],
            ..cases::service(vec![cases::endpoint(cases::A); 1_000])
        };
        let names = |inputs: NetworkState| -> Vec<String> {
            let names = inputs.services.into_keys();
            names.map(|(namespace, name)| format!("{namespace}/{name}")).collect()
        };
        let mut state = cases::state([large("a", "one"), large("a", "two"), large("b", "one")]);
        let mut room = ServiceRoom::default();
        let mut changes = Changes {
            all: true,
            ..Changes::default()
        };
        assert_eq!(names(room.inputs(&state, &mut changes)), ["a/one", "b/one"]);
        assert_eq!(room.omitted().collect::<Vec<_>>(), ["a/two"]);

        state.services.remove(&("a".to_owned(), "one".to_owned()));
        let mut changes = Changes {
            all: false,
            keys: [Key::Service("a".into(), "one".into())].into(),
        };
        assert_eq!(names(room.inputs(&state, &mut changes)), ["a/two"]);
        assert_eq!((changes.keys.len(), room.omitted().count()), (2, 0));
    }
}
