//! Removes the directories of deleted volumes, and reports them to the cluster. Renews the tokens in volumes.
//! Keeps a second pod from a `ReadWriteOncePod` claim, and from the claims of a deleted pod that still runs.

use super::Driver;
use crate::agent::pods::PodState;
use crate::session::reporter::retry_delay;
use std::collections::BTreeMap;
use std::sync::Arc;
use trireme_node_base::limits;
use trireme_node_base::paths::{Layout, blocking};
use trireme_node_base::pod_spec::spec_of;
use trireme_node_base::time::Tick;
use trireme_node_client::connection::Cluster;
use trireme_pod::{References, VolumeObservation};
use trireme_proto::api::core::v1::PersistentVolume;
use trireme_proto::v1;
use trireme_runtime::{ContainerState, SandboxState, may_run};
use trireme_volume::persistent;

const ONE_POD: &str = "ReadWriteOncePod";
const ONE_NODE: &str = "ReadWriteOnce";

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

    /// Starts the removal of deleted volumes. A volume waits for pods that may still write to it.
    pub(super) fn remove_volumes(&mut self) {
        let removed = &self.world.removed_volumes;
        // An administrator can rescue a volume whose removal fails. The next attempt must not erase it.
        let called_off = self
            .volume_removals
            .extract_if(.., |name, _| !removed.contains_key(name));
        called_off.for_each(|(_, removal)| removal.abort());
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
            if self.volume_removals.contains_key(name) || is_used() {
                continue;
            }
            let (layout, cluster) = (self.context.layout.clone(), self.cluster.clone());
            let removal = self
                .tasks
                .spawn(trireme_task::boxed(remove(layout, cluster, Arc::clone(volume))));
            self.volume_removals.insert(name.clone(), removal);
        }
    }
}

/// Returns a claim of the pod that another pod holds. A pod that is up never waits.
pub(super) fn taken_claim<'a>(
    state: &PodState,
    pods: impl Iterator<Item = &'a PodState>,
    references: &References,
    now: Tick,
) -> Option<String> {
    if is_up(state) {
        return None;
    }
    let namespace = &state.identity.namespace;
    let with_volume =
        |claim: String| trireme_pod::volumes::bound_volume(references, namespace, &claim).map(|volume| (claim, volume));
    let wanted: BTreeMap<String, &PersistentVolume> = claims_of(state).filter_map(with_volume).collect();
    let has_exclusive = wanted.values().any(|volume| has_mode(volume, ONE_POD));
    pods.filter(|other| has_exclusive || !other.is_assigned)
        .filter(|other| other.identity.namespace == *namespace && holds_claims_against(other, state))
        .find_map(|holder| {
            let is_unseen = stops_unseen(holder, now);
            let is_predecessor = holder.identity.name == state.identity.name;
            let is_held = |claim: &String| {
                wanted.get(claim).is_some_and(|volume| {
                    has_mode(volume, ONE_POD) || (is_unseen && (is_predecessor || has_mode(volume, ONE_NODE)))
                })
            };
            match holder.pod {
                Some(_) => claims_of(holder).find(is_held),
                None if holder.is_assigned => None,
                // A deleted pod without object may name any claim.
                None => claims_of(state).find(is_held),
            }
        })
}

/// Returns true if a pod is in its grace period, but the cluster no longer has it: after a restore or a forced deletion. No
/// controller waits for its end then.
fn stops_unseen(state: &PodState, now: Tick) -> bool {
    let termination = state.observed.journal.termination;
    !state.is_assigned
        && state.observed.containers.iter().any(may_run)
        && termination.is_none_or(|end| now < end.kill_at.plus(limits::CLAIM_OVERRUN_MAX))
}

/// Returns true if `waiter` must leave common claims to `holder`. A pod holds all its claims from the decision on its first sandbox
/// until it has finished. The journal has both, so the claims stay with the pod after a reboot.
fn holds_claims_against(holder: &PodState, waiter: &PodState) -> bool {
    if !holder.is_assigned {
        return is_up(holder);
    }
    if holder.observed.journal.finished.is_some() {
        // An evicted pod runs during its grace period. A lost container can stay in the list for as long as its pod exists.
        let mut containers = holder.observed.containers.iter();
        return containers.any(|container| container.state == ContainerState::Running);
    }
    let has_begun = |state: &PodState| state.observed.journal.sandbox_attempts > 0;
    // An earlier version can have started both. They must not wait for each other.
    is_up(holder) || (has_begun(holder) && (!has_begun(waiter) || holder.identity.uid < waiter.identity.uid))
}

fn claims_of(state: &PodState) -> impl Iterator<Item = String> {
    let volumes = state.pod.iter().flat_map(|pod| &spec_of(pod).volumes);
    volumes.filter_map(|volume| trireme_pod::volumes::claim_name(&state.identity.name, volume))
}

fn has_mode(volume: &PersistentVolume, wanted: &str) -> bool {
    let mut modes = volume.spec.iter().flat_map(|spec| &spec.access_modes);
    modes.any(|mode| mode == wanted)
}

/// Returns true while a container of the pod may run or be starting.
pub(super) fn is_up(state: &PodState) -> bool {
    let mut sandboxes = state.observed.sandboxes.iter();
    sandboxes.any(|sandbox| sandbox.state == SandboxState::Ready) || state.observed.containers.iter().any(may_run)
}

/// Returns true if the pod names the volume's claim. A pod without object may name any claim of its namespace.
fn may_use(state: &PodState, volume: &PersistentVolume) -> bool {
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let (Some(_), Some(claim)) = (&state.pod, claim) else {
        let namespace = &state.identity.namespace;
        return !state.is_assigned && claim.is_none_or(|claim| namespace.is_empty() || claim.namespace == *namespace);
    };
    state.identity.namespace == claim.namespace && claims_of(state).any(|name| name == claim.name)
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
        tracing::info!(
            error = trireme_node_base::message::error_chain(&error),
            "cannot report a removed volume"
        );
        tokio::time::sleep(retry_delay(failures)).await;
        failures += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use trireme_pod::journal::{Finish, Termination};
    use trireme_proto::json::decode_value;
    use trireme_runtime::fake::FakeRuntime;
    use trireme_runtime::{ContainerConfig, Runtime as _, SandboxConfig};

    fn pod(uid: &str, claim: &str) -> PodState {
        let object = json!({"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": claim}}]}});
        let mut state = PodState::new(trireme_node_base::pod_spec::PodIdentity::default());
        uid.clone_into(&mut state.identity.uid);
        state.pod = Some(Arc::new(decode_value(&object).unwrap().value));
        state.is_assigned = true;
        state
    }

    async fn running(uid: &str, claim: &str) -> PodState {
        let (runtime, sandbox) = (FakeRuntime::with_images(&["shop/web:1"]), SandboxConfig::default());
        let container = ContainerConfig {
            image: "shop/web:1".to_owned(),
            ..ContainerConfig::default()
        };
        let id = runtime.run_sandbox(&sandbox).await.unwrap();
        let id = runtime.create_container(&id, &sandbox, &container).await.unwrap();
        runtime.start_container(&id).await.unwrap();
        let mut state = pod(uid, claim);
        state.observed.containers = runtime.inventory().await.unwrap().containers;
        state.observed.journal.sandbox_attempts = 1;
        state
    }

    /// Returns the uids of the pods that wait for the claim `data`.
    fn waiting(pods: &[PodState], mode: &str) -> String {
        let volume = json!({"spec": {"claimRef": {"name": "data"}, "accessModes": [mode]}});
        let mut references = References::default();
        references
            .volumes
            .insert("disk".to_owned(), decode_value(&volume).unwrap().value);
        let waits = |state: &&PodState| taken_claim(state, pods.iter(), &references, Tick::default()).is_some();
        pods.iter()
            .filter(waits)
            .map(|state| state.identity.uid.as_str())
            .collect()
    }

    #[test]
    fn the_journal_decides_while_no_pod_runs() {
        let mut pods = [pod("a", "data"), pod("b", "data")];
        assert_eq!(waiting(&pods, ONE_POD), "");
        pods[1].observed.journal.sandbox_attempts = 1;
        assert_eq!(waiting(&pods, ONE_POD), "a");
        assert_eq!(waiting(&pods, ONE_NODE), "");
        pods[0].observed.journal.sandbox_attempts = 1;
        assert_eq!(waiting(&pods, ONE_POD), "b");
        pods[0].identity.namespace = "other".to_owned();
        assert_eq!(waiting(&pods, ONE_POD), "");
    }

    #[tokio::test]
    async fn a_running_pod_never_waits() {
        let mut pods = [running("a", "data").await, running("b", "data").await];
        assert_eq!(waiting(&pods, ONE_POD), "");
        pods[0].observed.containers.clear();
        pods[1].observed.journal.sandbox_attempts = 0;
        assert_eq!(waiting(&pods, ONE_POD), "a", "also without its journal");
    }

    #[tokio::test]
    async fn a_finished_pod_holds_its_claim_only_while_it_runs() {
        let mut pods = [running("a", "data").await, pod("b", "data")];
        pods[0].observed.journal.finished = Some(Finish {
            succeeded: false,
            reason: String::new(),
            message: String::new(),
        });
        assert_eq!(waiting(&pods, ONE_POD), "b");
        for ended in [ContainerState::Exited, ContainerState::Lost] {
            pods[0].observed.containers[0].state = ended;
            assert_eq!(waiting(&pods, ONE_POD), "");
        }
    }

    #[tokio::test]
    async fn a_pod_that_the_cluster_has_forgotten_holds_its_claim_for_its_grace_period() {
        let mut pods = [running("a", "data").await, pod("b", "data")];
        let by_mode = |pods: &[PodState]| [ONE_POD, ONE_NODE, "ReadWriteMany"].map(|mode| waiting(pods, mode));
        assert_eq!(by_mode(&pods), ["b", "", ""]);
        pods[0].is_assigned = false;
        assert_eq!(by_mode(&pods), ["b", "b", "b"], "both have one name");
        pods[0].identity.name = "other".to_owned();
        let now = Tick::default();
        for (kill_at, expected) in [(now, "b"), (now.minus(limits::CLAIM_OVERRUN_MAX), "")] {
            pods[0].observed.journal.termination = Some(Termination {
                requested_at: kill_at,
                kill_at,
            });
            assert_eq!(by_mode(&pods), ["b", expected, ""]);
        }
    }

    #[tokio::test]
    async fn a_deleted_pod_without_object_holds_all_claims_while_it_runs() {
        let mut pods = [running("a", "other").await, pod("b", "data")];
        pods[0].is_assigned = false;
        assert_eq!(waiting(&pods, ONE_POD), "");
        pods[0].pod = None;
        assert_eq!(waiting(&pods, ONE_POD), "b");
        pods[0].observed.containers.clear();
        assert_eq!(waiting(&pods, ONE_POD), "");
    }
}
