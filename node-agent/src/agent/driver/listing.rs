//! Lists the runtime's containers and passes each pod its part.

use super::{Driver, Event, READINESS_PERIOD};
use crate::agent::pods::PodState;
use crate::session::{Health, RunningContainers};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::time::Instant;
use trireme_network::pods::NodeNetwork;
use trireme_node_base::limits;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_pod::spec::annotation_bytes;
use trireme_runtime::{ContainerState, Inventory, RuntimeError};

/// Latest answer of the container runtime about itself.
#[derive(Debug, Default)]
pub(super) struct RuntimeReadiness {
    /// Reason for which it cannot start all pods. It may start some: a network plugin can come with a pod in the host's network.
    problem: Option<String>,
    /// The file for Trireme's network plugin; `None` with another plugin.
    pub(super) network_file: Option<PathBuf>,
}

impl RuntimeReadiness {
    /// Takes the outcome of a check. `None` if the runtime was only listed.
    fn note(&mut self, checked: Option<Result<(), RuntimeError>>) {
        if let Some(outcome) = checked {
            self.problem = outcome.err().map(|error| error.one_line());
        }
    }
}

impl Driver {
    pub(super) fn on_listed(
        &mut self,
        number: u64,
        readiness: Option<Result<(), RuntimeError>>,
        outcome: Result<Inventory, RuntimeError>,
    ) {
        self.is_listing = false;
        self.readiness.note(readiness);
        let inventory = match outcome {
            Ok(inventory) => inventory,
            Err(error) => {
                self.set_health(
                    false,
                    format!("cannot list the pods of the container runtime: {}", error.one_line()),
                );
                self.list_at = Instant::now() + limits::RELIST_PERIOD;
                return;
            }
        };
        let problem = self.readiness.problem.clone();
        self.set_health(problem.is_none(), problem.unwrap_or_default());
        self.list_taken = number;
        self.publish_running(&inventory);
        self.watch_exits(&inventory);
        self.distribute(inventory);
        self.find_stranded();
        drop_old_sandboxes(self.pods.values_mut());
        self.are_local_pods_stale = true;
    }

    pub(super) fn set_health(&self, ready: bool, message: String) {
        let (ready, message) = if self.ending.has_begun() {
            (false, "node is shutting down".to_owned())
        } else {
            (ready, message)
        };
        self.health.send_if_modified(|health| {
            let fresh = Health { ready, message };
            let is_changed = *health != fresh;
            *health = fresh;
            is_changed
        });
    }

    pub(super) fn publish_running(&self, inventory: &Inventory) {
        let running = inventory
            .containers
            .iter()
            .filter(|container| container.state == ContainerState::Running);
        let fresh: RunningContainers = Arc::new(
            running
                .map(|found| (found.pod.uid.clone(), found.name.clone(), found.attempt))
                .collect(),
        );
        self.running.send_if_modified(|present| {
            let is_changed = *present != fresh;
            *present = fresh;
            is_changed
        });
    }

    /// Passes each pod its part of a list. Adds unknown pods.
    pub(super) fn distribute(&mut self, inventory: Inventory) {
        let mut parts: BTreeMap<String, Inventory> = BTreeMap::new();
        for sandbox in inventory.sandboxes {
            self.know(&sandbox.pod);
            parts
                .entry(sandbox.pod.uid.clone())
                .or_default()
                .sandboxes
                .push(sandbox);
        }
        for container in inventory.containers {
            self.know(&container.pod);
            parts
                .entry(container.pod.uid.clone())
                .or_default()
                .containers
                .push(container);
        }
        for (uid, state) in &mut self.pods {
            let mut part = parts.remove(uid).unwrap_or_default();
            part.sandboxes
                .sort_by(|left, right| (left.attempt, &left.id).cmp(&(right.attempt, &right.id)));
            part.containers.sort_by(|left, right| {
                (&left.name, left.attempt, &left.id).cmp(&(&right.name, right.attempt, &right.id))
            });
            if state.observed.sandboxes != part.sandboxes || state.observed.containers != part.containers {
                state.observed.sandboxes = part.sandboxes;
                state.observed.containers = part.containers;
                state.is_dirty = true;
            }
        }
    }

    pub(super) fn know(&mut self, pod: &PodIdentity) {
        if !self.pods.contains_key(&pod.uid) {
            self.pods.insert(pod.uid.clone(), PodState::new(pod.clone()));
        }
    }

    pub(super) fn list_if_due(&mut self) {
        if self.is_listing || Instant::now() < self.list_at {
            return;
        }
        self.is_listing = true;
        self.list_begun += 1;
        self.list_at = Instant::now() + limits::RELIST_PERIOD;
        let asks_readiness = Instant::now() >= self.readiness_at;
        if asks_readiness {
            self.readiness_at = Instant::now() + READINESS_PERIOD;
        }
        let (number, runtime, events) = (
            self.list_begun,
            Arc::clone(&self.context.runtime),
            self.own_events.clone(),
        );
        let counts = self.context.counts.clone();
        let network_file = self.readiness.network_file.clone();
        self.tasks.spawn(trireme_task::boxed(async move {
            let readiness = if asks_readiness {
                Some(runtime.check_ready().await)
            } else {
                None
            };
            let began = Instant::now();
            let outcome = runtime.inventory().await;
            counts.listed(began, began.elapsed());
            let readiness = match (readiness, &network_file, &outcome) {
                (Some(Ok(())), Some(file), Ok(inventory)) => Some(check_network(file, inventory)),
                (other, ..) => other,
            };
            let event = Event::Listed {
                number,
                readiness,
                outcome,
            };
            let _ = events.send(event).await;
        }));
    }
}

/// Fails if the network plugin refuses all pods. A node whose pods already have addresses stays ready, so that they go on serving.
fn check_network(file: &Path, inventory: &Inventory) -> Result<(), RuntimeError> {
    if inventory.sandboxes.iter().any(|sandbox| !sandbox.addresses.is_empty()) {
        return Ok(());
    }
    let network = NodeNetwork::read(file).ok().flatten();
    match network.and_then(|network| network.problem) {
        Some(message) => Err(RuntimeError::Failed {
            operation: "checking the pod network",
            message,
        }),
        None => Ok(()),
    }
}

/// Makes the oldest finished pods give up their sandboxes, so that the runtime's lists stay short.
fn drop_old_sandboxes<'a>(pods: impl Iterator<Item = &'a mut PodState>) {
    let mut finished: Vec<&mut PodState> = pods
        .filter(|state| state.observed.journal.finished.is_some() && !state.observed.drops_sandbox)
        .filter(|state| !state.observed.sandboxes.is_empty())
        .collect();
    finished.sort_by_cached_key(|state| Reverse(state.observed.containers.iter().map(|run| run.finished_at).max()));
    let mut size_bytes = 0;
    for state in finished {
        let count = state.observed.sandboxes.len() + state.observed.containers.len();
        size_bytes += count * limits::LISTED_ITEM_BYTES + state.pod.as_deref().map_or(0, annotation_bytes);
        if size_bytes > limits::FINISHED_LISTED_MAX_BYTES {
            state.observed.drops_sandbox = true;
            state.is_dirty = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_node_base::time::Moment;
    use trireme_pod::journal::Finish;
    use trireme_runtime::{SandboxInfo, SandboxState};

    #[test]
    fn a_runtime_stays_unready_until_it_says_otherwise() {
        let mut readiness = RuntimeReadiness::default();
        let failed = RuntimeError::Unreachable {
            message: "no network".to_owned(),
        };
        for (checked, is_ready) in [
            (None, true),
            (Some(Err(failed)), false),
            (None, false),
            (Some(Ok(())), true),
        ] {
            readiness.note(checked);
            assert_eq!(readiness.problem.is_none(), is_ready);
        }
    }

    #[test]
    fn a_node_that_can_connect_no_pod_is_not_ready() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("network.json");
        check_network(&file, &Inventory::default()).unwrap();
        let network = NodeNetwork {
            problem: Some("overlap".to_owned()),
            ..NodeNetwork::default()
        };
        network.write(&file).unwrap();
        check_network(&file, &Inventory::default()).unwrap_err();
    }

    #[test]
    fn only_so_many_finished_pods_keep_their_sandboxes() {
        let pod = |number: usize| {
            let mut state = PodState::new(PodIdentity::default());
            state.observed.journal.finished = (number > 0).then(|| Finish {
                succeeded: true,
                reason: String::new(),
                message: String::new(),
            });
            state.observed.sandboxes.push(SandboxInfo {
                id: number.to_string(),
                pod: PodIdentity::default(),
                attempt: 0,
                state: SandboxState::NotReady,
                created_at: Moment::default(),
                addresses: Vec::new(),
            });
            state
        };
        let kept = limits::FINISHED_LISTED_MAX_BYTES / limits::LISTED_ITEM_BYTES;
        let mut pods: Vec<PodState> = (0..kept + 3).map(pod).collect();
        drop_old_sandboxes(pods.iter_mut());
        assert!(!pods[0].observed.drops_sandbox, "it has not finished");
        assert_eq!(pods.iter().filter(|state| state.observed.drops_sandbox).count(), 2);
    }
}
