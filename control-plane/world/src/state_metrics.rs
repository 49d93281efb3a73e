//! The metrics of kube-state-metrics, as a pure function of the [`World`].
//!
//! [`StateMetrics::of`] copies only pointers, so the world is locked briefly. The text is then made piece by piece: with
//! 150,000 pods it has some hundred megabytes. All pieces show one revision.
//!
//! Labels and annotations of objects never become label names. One invalid name would make Prometheus drop the whole page.

mod batch;
mod cluster;
mod family;
mod nodes;
mod pods;
mod storage;
mod workloads;

use std::sync::Arc;

use trireme_apimachinery::limits::{STATE_METRICS_PIECE_BYTES, STATE_METRICS_PIECE_OBJECTS};
use trireme_kinds::{kind::Kind, object::Object};

use self::family::{Family, Samples};
use crate::World;

/// The page at one revision. Yields its text in pieces, some of which are empty.
pub struct StateMetrics(Box<dyn Iterator<Item = String> + Send>);

impl StateMetrics {
    /// Takes the objects of the world.
    pub fn of(world: &World) -> Self {
        let kinds = [
            pieces(world, "namespace", cluster::NAMESPACES),
            pieces(world, "resourcequota", cluster::QUOTAS),
            pieces(world, "service", cluster::SERVICES),
            pieces(world, "node", nodes::NODES),
            pieces(world, "pod", pods::PODS),
            pieces(world, "deployment", workloads::DEPLOYMENTS),
            pieces(world, "replicaset", workloads::REPLICA_SETS),
            pieces(world, "statefulset", workloads::STATEFUL_SETS),
            pieces(world, "daemonset", workloads::DAEMON_SETS),
            pieces(world, "horizontalpodautoscaler", workloads::AUTOSCALERS),
            pieces(world, "poddisruptionbudget", workloads::BUDGETS),
            // Prometheus itself sets the label `job`.
            pieces(world, "job_name", batch::JOBS),
            pieces(world, "cronjob", batch::CRON_JOBS),
            pieces(world, "persistentvolume", storage::VOLUMES),
            pieces(world, "persistentvolumeclaim", storage::CLAIMS),
        ];
        Self(Box::new(kinds.into_iter().flatten()))
    }
}

impl Iterator for StateMetrics {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        self.0.next()
    }
}

/// Returns the text of the families of one kind. `label` is the label with an object's name.
fn pieces<K: Kind>(world: &World, label: &'static str, families: &'static [Family<K>]) -> StateMetrics {
    let objects: Vec<Arc<dyn Object>> = world.list_objects(&K::INFO, "").cloned().collect();
    let (mut family_index, mut object_index) = (0_usize, 0_usize);
    StateMetrics(Box::new(std::iter::from_fn(move || {
        let family = families.get(family_index)?;
        let mut samples = Samples::new(family.name);
        if object_index == 0 {
            samples.announce(family.help);
        }
        for object in objects[object_index..].iter().take(STATE_METRICS_PIECE_OBJECTS) {
            object_index += 1;
            if let Some(typed) = object.downcast_ref::<K>() {
                samples.begin_object(label, object.metadata());
                (family.add)(typed, &mut samples);
            }
            if samples.size_bytes() >= STATE_METRICS_PIECE_BYTES {
                break;
            }
        }
        if object_index == objects.len() {
            (family_index, object_index) = (family_index + 1, 0);
        }
        Some(samples.into_text())
    })))
}

#[cfg(test)]
mod tests;
