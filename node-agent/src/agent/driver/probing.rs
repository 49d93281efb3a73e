//! Runs the probes that are due, and applies their results.

use super::{Driver, Event};
use crate::prober::{self, Pass, Problem};
use std::collections::BTreeSet;
use std::sync::Arc;
use trireme_node_base::events::PodEvent;
use trireme_node_base::pod_spec::{all_containers, spec_of};
use trireme_node_base::time::Now;
use trireme_pod::probe::{ProbeKind, probe_of};

impl Driver {
    pub(super) fn on_probed(
        &mut self,
        uid: &str,
        container_id: &str,
        name: &str,
        kind: ProbeKind,
        outcome: &Result<Pass, Problem>,
    ) {
        let Some(state) = self.pods.get_mut(uid) else { return };
        state.probing.remove(&(container_id.to_owned(), kind));
        let container = state
            .pod
            .as_deref()
            .and_then(|pod| all_containers(spec_of(pod)).find(|container| container.name == name));
        let Some(container) = container else { return };
        let told = match outcome {
            Ok(Pass { warning: None }) => None,
            Ok(Pass { warning: Some(warning) }) => Some(("ProbeWarning", format!("{kind:?} probe warning: {warning}"))),
            Err(Problem::Failed(failure)) => Some(("Unhealthy", format!("{kind:?} probe failed: {failure}"))),
            Err(Problem::NotRun(error)) => {
                let message = format!("{kind:?} probe errored and resulted in unknown state: {error}");
                Some(("Unhealthy", message))
            }
        };
        if let Some((reason, message)) = told {
            let event = PodEvent::warning(reason, message).about(state.pod.as_deref(), name);
            self.context.events.tell(&state.identity, event);
        }
        let probes = state.probes.entry(container_id.to_owned()).or_default();
        let now = Now::read().tick;
        match outcome {
            Err(Problem::NotRun(_)) => probes.postpone(kind, now),
            Ok(_) | Err(Problem::Failed(_)) => probes.record(container, kind, outcome.is_ok(), now),
        }
        let verdict = probes.verdict(container);
        if state.observed.probes.insert(container_id.to_owned(), verdict) != Some(verdict) {
            state.is_dirty = true;
        }
    }

    pub(super) fn probe_all(&mut self) {
        let now = Now::read();
        let host = self.context.node.addresses.first().copied();
        for (uid, state) in &mut self.pods {
            state.adopt_probes(now);
            let containers = state.probed_containers(now);
            let running: BTreeSet<&str> = containers.iter().map(|(id, _, _)| id.as_str()).collect();
            state.probes.retain(|id, _| running.contains(id.as_str()));
            state.observed.probes.retain(|id, _| running.contains(id.as_str()));
            let (address, is_ending) = (state.probe_address(host), state.is_ending());
            for (id, started_at, container) in containers {
                let probes = state.probes.get(&id).copied().unwrap_or_default();
                let due = probes.due(&container, started_at, is_ending);
                let due: Vec<ProbeKind> = due.filter(|(at, _)| *at <= now.tick).map(|(_, kind)| kind).collect();
                // Each runs in its own task, so that a slow probe does not delay the others.
                for kind in due {
                    if !state.probing.insert((id.clone(), kind)) {
                        continue;
                    }
                    let (runtime, events) = (Arc::clone(&self.context.runtime), self.own_events.clone());
                    let (permits, uid) = (self.context.permits.clone(), uid.clone());
                    let (container, id, queue) = (Arc::clone(&container), id.clone(), state.probe_queue.clone());
                    self.tasks.spawn(trireme_task::boxed(async move {
                        let _permit = permits.for_probe(&queue).await;
                        let outcome = match probe_of(&container, kind) {
                            Some(probe) => prober::run(runtime.as_ref(), &container, &id, address, probe).await,
                            None => Ok(Pass::default()),
                        };
                        let event = Event::Probed {
                            uid,
                            container_id: id,
                            name: container.name.clone(),
                            kind,
                            outcome,
                        };
                        let _ = events.send(event).await;
                    }));
                }
            }
        }
    }
}
