//! Delays the start of a pod while another copy of it may still run (I7).

use super::Driver;
use super::volumes::{is_up, taken_claim};
use crate::agent::pods::PodState;
use crate::session::AssignmentChange;
use crate::static_pods::is_mirror;
use std::time::Duration;
use tokio::sync::watch;
use trireme_node_base::limits;
use trireme_node_base::pod_spec::spec_of;
use trireme_node_base::time::{Now, Tick};
use trireme_node_client::connection::Cluster;
use trireme_proto::api::core::v1::{Pod, VolumeSource};
use trireme_proto::files::replace_file;
use trireme_proto::v1::{CheckRestoreHoldRequest, StatefulPods};
use trireme_runtime::may_run;

/// The agent's side of the hold after a restore or a rollback (ADR 0093).
pub(super) struct RestoreHold {
    /// Earliest end.
    until: Tick,
    /// What the servers wait for. `None` once they have ended the hold.
    reason: watch::Receiver<Option<String>>,
}

/// Reason of a hold for which the servers give none.
const DEFAULT_REASON: &str = "another node may still run a copy of this pod";

impl Driver {
    /// Holds stateful pods and drops what the agent has from a later state of the cluster, if a complete set shows that the
    /// cluster has gone back.
    pub(super) fn follow_restore(&mut self, set: &AssignmentChange) {
        if set.pods.iter().any(|pod| self.was_removed(pod)) {
            self.begin_restore_hold(set.restore_hold.max(limits::ROLLBACK_HOLD));
        } else if !set.restore_hold.is_zero() || self.context.layout.restore_hold().exists() {
            self.begin_restore_hold(set.restore_hold);
        }
        if set.has_gone_back {
            // The restored state can lack the key that signed them.
            self.context.tokens.renew_all();
            self.renew_tokens();
            self.context.network.forget_wanted();
        }
    }

    /// Returns true for a stateful pod that runs here by its status, although the agent has no trace of it. The servers have then
    /// returned to a time before its deletion. Unlike a lower revision, this evidence survives restarts and later writes.
    fn was_removed(&self, pod: &Pod) -> bool {
        let is_running = pod.status.as_ref().is_some_and(|status| status.phase == "Running");
        let is_known = pod
            .metadata
            .as_ref()
            .is_some_and(|meta| self.pods.contains_key(&meta.uid));
        is_running && !is_known && is_stateful(pod) && !is_mirror(pod)
    }

    fn begin_restore_hold(&mut self, minimum: Duration) {
        let mut until = Now::read().tick.plus(minimum);
        if let Some(earlier) = &self.restore_hold {
            until = until.max(earlier.until);
        } else {
            tracing::warn!("the cluster was restored; stateful pods wait until every node has reported its pods");
            if let Err(error) = replace_file(&self.context.layout.restore_hold(), b"", 0o600) {
                tracing::warn!(%error, "cannot record the restore hold; a restart of the agent can end it early");
            }
        }
        let (sender, reason) = watch::channel(Some(DEFAULT_REASON.to_owned()));
        self.tasks
            .spawn(trireme_task::boxed(poll_hold(self.cluster.clone(), sender)));
        self.restore_hold = Some(RestoreHold { until, reason });
    }

    /// Ends this node's hold if it is over, and publishes the pods that the holds of other nodes depend on.
    pub(super) fn advance_restore_hold(&mut self) {
        let is_over = |hold: &mut RestoreHold| hold.reason.borrow().is_none() && hold.until <= Now::read().tick;
        if self.restore_hold.take_if(is_over).is_some() {
            // A file that stays only causes another hold.
            let _ = std::fs::remove_file(self.context.layout.restore_hold());
        }
        if !self.world.is_complete || self.list_taken == 0 {
            return;
        }
        let pods = self.pods.iter().filter(|(_, state)| {
            let is_listed = self.list_taken > state.stale_until;
            let is_live = state.is_assigned || !is_listed || state.observed.containers.iter().any(may_run);
            is_live && !state.observed.journal.is_static && state.pod.as_deref().is_none_or(is_stateful)
        });
        let uids = pods.map(|(uid, _)| uid.clone()).collect();
        self.stateful_pods.send_replace(Some(StatefulPods { uids }));
    }

    /// Makes a pod that is not up wait after a restore, and for claims that others hold. The scheduler does not see a pod that was
    /// deleted by force, and does not check one that is created with `nodeName`.
    pub(super) fn find_hold(&mut self, uid: &str, now: Tick) {
        let Some(state) = self.pods.get(uid) else { return };
        let hold = if let Some(hold) = self.restore_hold.as_ref().filter(|_| may_run_elsewhere(state)) {
            let reason = hold.reason.borrow();
            Some(format!(
                "the cluster was restored: {}",
                reason.as_deref().unwrap_or(DEFAULT_REASON)
            ))
        } else {
            let taken = taken_claim(state, self.pods.values(), &self.world.references, now);
            taken.map(|claim| format!("another pod on the node still uses claim {claim:?}"))
        };
        if let Some(state) = self.pods.get_mut(uid) {
            state.observed.hold = hold;
        }
    }
}

/// Asks the servers until they end the hold, or `reason` has no receiver. An error ends nothing.
async fn poll_hold(cluster: Cluster, reason: watch::Sender<Option<String>>) {
    while !reason.is_closed() && reason.borrow().is_some() {
        let call = async {
            let (mut stub, _) = cluster.node_agent().await.ok()?;
            match stub.check_restore_hold(CheckRestoreHoldRequest {}).await {
                Ok(response) => Some(response.into_inner().reason),
                // With an older server, only the minimum time holds.
                Err(status) => (status.code() == tonic::Code::Unimplemented).then(String::new),
            }
        };
        if let Ok(Some(text)) = tokio::time::timeout(limits::STATUS_CALL_TIMEOUT, call).await {
            reason.send_replace(Some(text).filter(|text| !text.is_empty()));
        }
        tokio::time::sleep(limits::RESTORE_HOLD_POLL_PERIOD).await;
    }
}

/// Returns true for a pod that must not overlap with a successor which the restored cluster does not know.
fn may_run_elsewhere(state: &PodState) -> bool {
    !is_up(state) && !state.observed.journal.is_static && state.pod.as_deref().is_some_and(is_stateful)
}

/// Returns true for a pod with a stable identity, or with data that outlives it. Other pods must start at once, because they replace
/// the ones that are being stopped.
fn is_stateful(pod: &Pod) -> bool {
    let mut owners = pod.metadata.iter().flat_map(|meta| &meta.owner_references);
    // Operators have kinds of their own for members, and give them a name in a headless service.
    let has_identity =
        !spec_of(pod).subdomain.is_empty() || owners.any(|owner| matches!(owner.kind.as_str(), "StatefulSet" | "Job"));
    let lasts = |source: &VolumeSource| {
        source.persistent_volume_claim.is_some()
            || source.host_path.is_some()
            || source.nfs.is_some()
            || source.csi.is_some()
    };
    let volumes = spec_of(pod).volumes.iter();
    has_identity || volumes.filter_map(|volume| volume.volume_source.as_ref()).any(lasts)
}

#[cfg(test)]
#[test]
fn pods_with_an_identity_or_lasting_data_are_stateful() {
    use serde_json::json;
    let owned_by = |kind| json!({"metadata": {"ownerReferences": [{"kind": kind}]}});
    let with_volume = |source: &str| json!({"spec": {"volumes": [{source: {}}]}});
    for (pod, expected) in [
        (owned_by("StatefulSet"), true),
        (owned_by("Job"), true),
        (owned_by("ReplicaSet"), false),
        (json!({"spec": {"subdomain": "brokers"}}), true),
        (with_volume("persistentVolumeClaim"), true),
        (with_volume("hostPath"), true),
        (with_volume("nfs"), true),
        (with_volume("csi"), true),
        (with_volume("emptyDir"), false),
        (with_volume("secret"), false),
    ] {
        let decoded = trireme_proto::json::decode_value(&pod).unwrap().value;
        assert_eq!(is_stateful(&decoded), expected, "{pod}");
    }
}
