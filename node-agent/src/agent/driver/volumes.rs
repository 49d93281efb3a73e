//! Removes the directories of deleted volumes, and reports them to the cluster. Renews the tokens in volumes.
//! Keeps a second pod from a `ReadWriteOncePod` claim.

use super::Driver;
use crate::agent::pods::PodState;
use crate::paths::{Layout, blocking};
use crate::pod::VolumeObservation;
use crate::pod::containers::may_run;
use crate::pod::spec::spec_of;
use crate::runtime::SandboxState;
use crate::session::connection::Cluster;
use crate::session::reporter::retry_delay;
use crate::volume::persistent;
use std::sync::Arc;
use trireme_proto::api::core::v1::PersistentVolume;
use trireme_proto::v1;

impl Driver {
    /// Lets the volumes with tokens that are due be written again.
    pub(super) fn renew_tokens(&mut self) {
        for uid in self.context.tokens.due() {
            match self.pods.get_mut(&uid) {
                Some(state) if state.observed.volumes == VolumeObservation::Ready => state.refresh_volumes(),
                Some(_) => {}
                None => self.context.tokens.forget(&uid),
            }
        }
    }

    /// Makes a new pod wait for its `ReadWriteOncePod` claims. The scheduler does not see a pod that was deleted by force.
    pub(super) fn find_taken_claim(&mut self, uid: &str) {
        let Some(state) = self.pods.get(uid) else { return };
        let (namespace, name) = (&state.identity.namespace, &state.identity.name);
        let is_taken = |claim: &String| {
            let volume = persistent::bound_volume(&self.world.references, namespace, claim);
            let mut others = self
                .pods
                .values()
                .filter(|other| other.identity.namespace == *namespace);
            volume.is_some_and(|volume| {
                is_for_one_pod(volume)
                    && others.any(|other| !other.is_assigned && is_up(other) && may_use(other, volume))
            })
        };
        let new = state.pod.as_deref().into_iter().filter(|_| !is_up(state));
        let taken = new
            .flat_map(|pod| &spec_of(pod).volumes)
            .filter_map(|volume| persistent::claim_name(name, volume))
            .find(is_taken);
        if let Some(state) = self.pods.get_mut(uid) {
            state.observed.taken_claim = taken;
        }
    }

    /// Starts the removal of deleted volumes. A volume waits for pods that may still write to it.
    pub(super) fn remove_volumes(&mut self) {
        let removed = &self.world.removed_volumes;
        self.volume_removals.retain(|name| removed.contains_key(name));
        // Before the first list, pods of an earlier agent may be unknown.
        if removed.len() == self.volume_removals.len() || !self.world.is_complete || self.list_taken == 0 {
            return;
        }
        for (name, volume) in removed {
            // A pod protects its claims, unless a user removes their finalizers. A later pod uses a new claim of that name.
            let deleted = volume.metadata.as_ref().and_then(|meta| meta.deletion_timestamp);
            let is_older = |state: &PodState| deleted.is_none_or(|deleted| state.created_at() <= deleted.seconds);
            let holds = |state: &PodState| !state.is_assigned || (is_up(state) && is_older(state));
            let is_used = || self.pods.values().any(|state| holds(state) && may_use(state, volume));
            if self.volume_removals.contains(name) || is_used() {
                continue;
            }
            self.volume_removals.insert(name.clone());
            let (layout, cluster) = (self.context.layout.clone(), self.cluster.clone());
            self.tasks.spawn(remove(layout, cluster, Arc::clone(volume)));
        }
    }
}

fn is_for_one_pod(volume: &PersistentVolume) -> bool {
    let mut modes = volume.spec.iter().flat_map(|spec| &spec.access_modes);
    modes.any(|mode| mode == "ReadWriteOncePod")
}

/// Returns true while a container of the pod may run or be starting.
fn is_up(state: &PodState) -> bool {
    let mut sandboxes = state.observed.sandboxes.iter();
    sandboxes.any(|sandbox| sandbox.state == SandboxState::Ready) || state.observed.containers.iter().any(may_run)
}

/// Returns true if the pod names the volume's claim. A pod without object may name any claim of its namespace.
fn may_use(state: &PodState, volume: &PersistentVolume) -> bool {
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let (Some(pod), Some(claim)) = (&state.pod, claim) else {
        let namespace = &state.identity.namespace;
        return !state.is_assigned && claim.is_none_or(|claim| namespace.is_empty() || claim.namespace == *namespace);
    };
    let mut claims = spec_of(pod)
        .volumes
        .iter()
        .filter_map(|volume| persistent::claim_name(&state.identity.name, volume));
    state.identity.namespace == claim.namespace && claims.any(|name| name == claim.name)
}

/// Removes the directory, then reports it. Repeats both until they succeed.
async fn remove(layout: Layout, cluster: Cluster, volume: Arc<PersistentVolume>) {
    let meta = volume.metadata.clone().unwrap_or_default();
    let mut failures = 0;
    loop {
        let (layout, volume) = (layout.clone(), Arc::clone(&volume));
        let removed = blocking(move || persistent::remove(&layout, &volume)).await;
        match removed {
            Ok(()) => break,
            Err(error) => tracing::warn!(volume = meta.name, %error, "cannot remove the directory of a deleted volume"),
        }
        tokio::time::sleep(retry_delay(failures)).await;
        failures += 1;
    }
    tracing::info!(volume = meta.name, "removed the directory of a deleted volume");
    let report = v1::RemovedVolume {
        name: meta.name,
        uid: meta.uid,
    };
    let request = v1::ReportStatusRequest {
        removed_volumes: vec![report],
        ..v1::ReportStatusRequest::default()
    };
    failures = 0;
    while let Err(error) = cluster.report(request.clone()).await {
        tracing::info!(error = crate::error_chain(&error), "cannot report a removed volume");
        tokio::time::sleep(retry_delay(failures)).await;
        failures += 1;
    }
}
