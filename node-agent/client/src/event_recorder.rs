//! Sends events to the cluster.
//!
//! Events are informational: they are dropped if they cannot be stored, and limited per pod. Repetitions are counted in
//! one object. The agent's other work never waits for events.

use super::connection::Cluster;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, watch};
use trireme_node_base::convert::time;
use trireme_node_base::events::PodEvent;
use trireme_node_base::limits;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_base::time::{Moment, Now, Tick};
use trireme_proto::api::core::v1::{Event, EventSource, ObjectReference};
use trireme_proto::api::meta::v1::ObjectMeta;

/// Component name in the events.
const COMPONENT: &str = "node-agent";
/// Events of nodes, which have no namespace, are kept in this one.
const NODE_EVENTS_NAMESPACE: &str = "default";

/// Queue of events. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct EventRecorder {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    waiting: Mutex<VecDeque<QueuedEvent>>,
    changed: Notify,
}

/// An event of one pod, or of the node.
#[derive(Debug)]
struct QueuedEvent {
    /// `None` for the node itself.
    pod: Option<PodIdentity>,
    event: PodEvent,
    at: Now,
}

impl EventRecorder {
    /// Queues an event. Drops it if the queue is full, or the share of its pod or namespace.
    pub fn tell(&self, pod: &PodIdentity, event: PodEvent) {
        self.add(Some(pod.clone()), event);
    }

    /// Takes an event of the node itself.
    pub fn tell_of_node(&self, event: PodEvent) {
        self.add(None, event);
    }

    fn add(&self, pod: Option<PodIdentity>, event: PodEvent) {
        let mut waiting = self.waiting();
        if waiting.len() >= limits::EVENTS_WAITING_MAX || pod.as_ref().is_some_and(|pod| has_its_share(&waiting, pod)) {
            return;
        }
        waiting.push_back(QueuedEvent {
            pod,
            event,
            at: Now::read(),
        });
        drop(waiting);
        self.shared.changed.notify_one();
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<QueuedEvent>> {
        // No code panics while it holds this lock.
        self.shared.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the reasons of all queued events, for tests.
    pub fn reasons(&self) -> Vec<String> {
        self.waiting()
            .iter()
            .map(|queued| queued.event.reason.to_string())
            .collect()
    }

    /// Stores queued events while the agent runs. They wait for the node's registration, because servers refuse earlier ones.
    pub async fn run(self, cluster: Cluster, mut is_registered: watch::Receiver<bool>, node: String) {
        let mut memory = Memory::default();
        while is_registered.wait_for(|registered| *registered).await.is_ok() {
            let Some(queued) = self.waiting().pop_front() else {
                self.shared.changed.notified().await;
                continue;
            };
            let uid = queued.pod.as_ref().map(|pod| pod.uid.clone()).unwrap_or_default();
            if !memory.grants(&uid, queued.at.tick) {
                continue;
            }
            let key = (uid, queued.event.clone());
            let repeated = memory.known.remove(&key).map(|before| again(before, queued.at.wall));
            let stored = match repeated {
                Some(event) => cluster.update_event(&event).await,
                None => cluster.create_event(&new_event(&node, &queued)).await,
            };
            match stored {
                Ok(event) => memory.remember(key, event),
                Err(error) => {
                    tracing::debug!(
                        error = trireme_node_base::message::error_chain(&error),
                        reason = %key.1.reason,
                        "an event was not stored"
                    );
                }
            }
        }
    }
}

/// Returns true if the pod or its namespace may queue no further event.
fn has_its_share(waiting: &VecDeque<QueuedEvent>, pod: &PodIdentity) -> bool {
    let pods = waiting.iter().filter_map(|queued| queued.pod.as_ref());
    let neighbours = pods.filter(|other| other.namespace == pod.namespace);
    neighbours.clone().count() >= limits::EVENTS_WAITING_PER_NAMESPACE_MAX
        || neighbours.filter(|other| other.uid == pod.uid).count() >= limits::EVENTS_WAITING_PER_POD_MAX
}

/// Recent events, and the event budget of each pod.
#[derive(Debug, Default)]
struct Memory {
    known: BTreeMap<(String, PodEvent), Event>,
    budgets: BTreeMap<String, Budget>,
}

/// Events that one pod may still tell, and when that was filled up.
#[derive(Debug)]
struct Budget {
    left: u32,
    filled_at: Tick,
}

impl Memory {
    /// Takes one event from the pod's budget. Returns false if it is empty.
    fn grants(&mut self, uid: &str, now: Tick) -> bool {
        if self.budgets.len() > limits::EVENTS_KNOWN_MAX {
            self.budgets.clear();
        }
        let budget = self.budgets.entry(uid.to_owned()).or_insert(Budget {
            left: limits::EVENTS_PER_POD_BURST,
            filled_at: now,
        });
        let periods = now.since(budget.filled_at).as_secs() / limits::EVENTS_PER_POD_PERIOD.as_secs();
        if periods > 0 {
            let gained = u32::try_from(periods).unwrap_or(u32::MAX);
            budget.left = budget.left.saturating_add(gained).min(limits::EVENTS_PER_POD_BURST);
            budget.filled_at = now;
        }
        let granted = budget.left > 0;
        budget.left = budget.left.saturating_sub(1);
        granted
    }

    fn remember(&mut self, key: (String, PodEvent), event: Event) {
        if self.known.len() >= limits::EVENTS_KNOWN_MAX {
            self.known.pop_first();
        }
        self.known.insert(key, event);
    }
}

fn again(before: Event, at: Moment) -> Event {
    Event {
        count: before.count.saturating_add(1),
        last_timestamp: Some(time(at)),
        ..before
    }
}

fn new_event(node: &str, queued: &QueuedEvent) -> Event {
    let QueuedEvent { pod, event, at } = queued;
    let about = match pod {
        Some(pod) => ObjectReference {
            kind: "Pod".to_owned(),
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            uid: pod.uid.clone(),
            field_path: event.field_path.clone(),
            ..ObjectReference::default()
        },
        None => ObjectReference {
            kind: "Node".to_owned(),
            name: node.to_owned(),
            // As in Kubernetes, where clients look for a node's events by it.
            uid: node.to_owned(),
            ..ObjectReference::default()
        },
    };
    let namespace = if about.namespace.is_empty() {
        NODE_EVENTS_NAMESPACE
    } else {
        &about.namespace
    };
    Event {
        metadata: Some(ObjectMeta {
            name: format!("{}.{:016x}", about.name, rand::random::<u64>()),
            namespace: namespace.to_owned(),
            ..ObjectMeta::default()
        }),
        involved_object: Some(ObjectReference {
            api_version: "v1".to_owned(),
            ..about
        }),
        reason: event.reason.to_string(),
        message: event.message.clone(),
        source: Some(EventSource {
            component: COMPONENT.to_owned(),
            host: node.to_owned(),
        }),
        first_timestamp: Some(time(at.wall)),
        last_timestamp: Some(time(at.wall)),
        count: 1,
        r#type: if event.is_warning { "Warning" } else { "Normal" }.to_owned(),
        reporting_component: COMPONENT.to_owned(),
        reporting_instance: node.to_owned(),
        ..Event::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_that_says_too_much_is_cut_off_for_a_while() {
        let mut memory = Memory::default();
        let at = |second| Tick::default().plus(std::time::Duration::from_secs(second));
        let burst = limits::EVENTS_PER_POD_BURST;
        let granted = (0..burst * 2).filter(|_| memory.grants("a", at(0))).count();
        assert_eq!(granted, burst as usize);
        assert!(memory.grants("b", at(0)), "another pod is not held up");
        let period = limits::EVENTS_PER_POD_PERIOD.as_secs();
        assert!(memory.grants("a", at(period)) && !memory.grants("a", at(period)));
    }

    #[test]
    fn what_waits_is_bounded() {
        let recorder = EventRecorder::default();
        let flood = |namespace: &str, pods: usize| {
            for number in 0..limits::EVENTS_WAITING_MAX {
                let pod = PodIdentity {
                    namespace: namespace.to_owned(),
                    uid: (number % pods).to_string(),
                    ..PodIdentity::default()
                };
                recorder.tell(&pod, PodEvent::normal("Pulled", String::new()));
            }
            recorder.reasons().len()
        };
        assert_eq!(flood("a", 1), limits::EVENTS_WAITING_PER_POD_MAX);
        assert_eq!(flood("a", 100), limits::EVENTS_WAITING_PER_NAMESPACE_MAX);
        assert_eq!(flood("b", 100), 2 * limits::EVENTS_WAITING_PER_NAMESPACE_MAX);
        assert_eq!(flood("c", 100), limits::EVENTS_WAITING_MAX);
    }

    #[test]
    fn an_event_names_its_node_and_pod() {
        let queued = QueuedEvent {
            pod: Some(PodIdentity {
                namespace: "shop".to_owned(),
                name: "web".to_owned(),
                uid: "u".to_owned(),
            }),
            event: PodEvent::warning("Unhealthy", "no".to_owned()).about(None, "main"),
            at: Now::default(),
        };
        let event = new_event("n1", &queued);
        let about = event.involved_object.clone().unwrap();
        assert_eq!((about.kind.as_str(), about.uid.as_str()), ("Pod", "u"));
        assert_eq!(about.field_path, "spec.containers{main}");
        assert_eq!(event.source.clone().unwrap().host, "n1");
        assert_eq!(again(event, Moment::from_seconds(9)).count, 2);
        let of_node = new_event("n1", &QueuedEvent { pod: None, ..queued });
        let about = of_node.involved_object.unwrap();
        assert_eq!((about.kind.as_str(), about.uid.as_str()), ("Node", "n1"));
        assert_eq!(of_node.metadata.unwrap().namespace, "default");
    }
}
