//! Tells the cluster what the node's plugins offer, and decides again on pods that wait for one.

use super::{Driver, Event};
use crate::session::reporter::retry_delay;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::Instant;
use trireme_node_base::convert::count;
use trireme_node_base::limits;
use trireme_node_base::pod_spec::spec_of;
use trireme_node_base::resources::MILLI_PER_UNIT;
use trireme_node_client::connection::Cluster;
use trireme_pod::volumes::csi::{DriverVolume, must_republish, of_pod};
use trireme_pod::{NodeFacts, VolumeObservation};
use trireme_proto::v1;
use trireme_runtime::may_run;
use trireme_volume::plugins::KnownPod;

impl Driver {
    /// Passes changes of plugins on as events.
    pub(super) fn watch_plugins(&mut self) {
        let (events, mut changes) = (self.own_events.clone(), self.context.plugins.subscribe());
        // Plugins may have registered already.
        changes.mark_changed();
        self.tasks.spawn(trireme_task::boxed(async move {
            while changes.changed().await.is_ok() {
                if events.send(Event::PluginsChanged).await.is_err() {
                    return;
                }
            }
        }));
    }

    pub(super) fn on_plugins_changed(&mut self) {
        self.is_node_stale = true;
        let drivers = self.context.plugins.volumes.csi_node();
        let have_changed = self.drivers.send_if_modified(|present| {
            let is_changed = *present != drivers;
            *present = drivers;
            is_changed
        });
        if have_changed {
            // A volume may have waited for its driver.
            for state in self.pods.values_mut() {
                if matches!(state.observed.volumes, VolumeObservation::Failed(_)) {
                    state.refresh_volumes();
                }
            }
        }
        let expanded = self.context.plugins.volumes.take_expanded();
        if !expanded.is_empty() {
            self.tasks
                .spawn(trireme_task::boxed(report_expanded(self.cluster.clone(), expanded)));
        }
    }

    /// Describes the node again if its devices or the volumes in use may have changed. A volume counts as in use before it is
    /// mounted, so that it is not detached meanwhile.
    pub(super) fn describe_node_if_due(&mut self) {
        if !std::mem::take(&mut self.is_node_stale) {
            return;
        }
        let references = &self.world.references;
        let mut in_use = self.context.plugins.volumes.in_use();
        for state in self
            .pods
            .values()
            .filter(|state| state.is_assigned && !state.is_ending())
        {
            let Some(pod) = &state.pod else { continue };
            let volumes = of_pod(pod, &state.identity, references);
            let attached = volumes.iter().filter(|volume| volume.must_be_attached(references));
            in_use.extend(attached.map(DriverVolume::name_on_node));
        }
        let devices = self.context.plugins.devices.counts();
        self.node.send_if_modified(|node| {
            let status = node.status.get_or_insert_default();
            let before = (
                status.volumes_in_use.clone(),
                status.capacity.clone(),
                status.allocatable.clone(),
            );
            status.volumes_in_use = in_use.into_iter().collect();
            for (resource, devices) in devices {
                status.capacity.insert(resource.clone(), count(devices.total));
                status.allocatable.insert(resource, count(devices.usable));
            }
            (&status.volumes_in_use, &status.capacity, &status.allocatable) != (&before.0, &before.1, &before.2)
        });
        let pods = self.pods.values().filter_map(|state| {
            let spec = spec_of(state.pod.as_deref().filter(|_| state.is_assigned)?);
            let containers = spec.init_containers.iter().chain(&spec.containers);
            Some(KnownPod {
                identity: state.identity.clone(),
                containers: containers.map(|container| container.name.clone()).collect(),
            })
        });
        self.context.plugins.set_pods(pods.collect());
    }

    /// Returns the facts about the node with its devices, for the admission of pods.
    pub(super) fn facts_with_devices(&self) -> Arc<NodeFacts> {
        let devices = self.context.plugins.devices.counts();
        if devices.is_empty() {
            return Arc::clone(&self.context.node);
        }
        let mut facts = NodeFacts::clone(&self.context.node);
        let amounts = devices
            .into_iter()
            .map(|(resource, devices)| (resource, i128::from(devices.usable) * MILLI_PER_UNIT));
        facts.allocatable.extend(amounts);
        Arc::new(facts)
    }

    /// Frees the devices of pods that have ended.
    pub(super) fn free_devices(&mut self) {
        let (devices, claims) = {
            let plugins = &self.context.plugins;
            (plugins.devices.clone(), plugins.claims.clone())
        };
        // Before the first list and the first assignments, known pods look unknown.
        let knows_all = self.world.is_complete && self.list_taken > 0;
        let has_ended = |uid: &String| match self.pods.get(uid) {
            Some(state) => {
                let runs = state.observed.containers.iter().any(may_run);
                state.observed.journal.finished.is_some() && !runs
            }
            None => knows_all,
        };
        let claimants: Vec<String> = claims.holders().into_iter().filter(has_ended).collect();
        let ended: Vec<String> = devices.holders().into_iter().filter(has_ended).collect();
        if !claimants.is_empty() {
            self.tasks
                .spawn(trireme_task::boxed(async move { claims.release(&claimants).await }));
        }
        if ended.is_empty() {
            return;
        }
        for uid in &ended {
            devices.release(uid);
        }
        self.tasks.spawn(trireme_task::boxed(async move {
            if let Err(error) = devices.save().await {
                // The next agent frees them again.
                tracing::warn!(%error, "cannot save the devices of containers");
            }
        }));
    }

    /// Lets volumes be mounted again whose drivers want that from time to time.
    pub(super) fn republish_volumes(&mut self) {
        if Instant::now() < self.republish_at {
            return;
        }
        self.republish_at = Instant::now() + limits::REPUBLISH_PERIOD;
        let references = &self.world.references;
        for state in self.pods.values_mut() {
            let Some(pod) = state.pod.as_deref().filter(|_| state.is_assigned) else {
                continue;
            };
            if state.observed.volumes == VolumeObservation::Ready && must_republish(pod, &state.identity, references) {
                state.refresh_volumes();
            }
        }
    }

    /// Has volumes unmounted that no known pod has. They are left if the agent's journal was lost.
    pub(super) fn release_unknown_volumes(&mut self, known: &BTreeSet<String>) {
        for uid in self.context.plugins.volumes.unknown_pods(known) {
            let volumes = self.context.plugins.volumes.clone();
            self.tasks.spawn(trireme_task::boxed(async move {
                match volumes.release(&uid).await {
                    Ok(()) => tracing::info!(uid, "released the volumes of an unknown pod"),
                    Err(message) => tracing::warn!(uid, message, "cannot release the volumes of an unknown pod"),
                }
            }));
        }
    }
}

/// Reports the new sizes of claims until a server has taken them.
async fn report_expanded(cluster: Cluster, expanded_claims: Vec<v1::ExpandedClaim>) {
    let request = v1::ReportStatusRequest {
        expanded_claims,
        ..v1::ReportStatusRequest::default()
    };
    let mut failures = 0;
    while let Err(error) = cluster.report(request.clone()).await {
        tracing::info!(
            error = trireme_node_base::message::error_chain(&error),
            "cannot report the new sizes of claims"
        );
        tokio::time::sleep(retry_delay(failures)).await;
        failures += 1;
    }
}
