//! Delays the start of a pod while another copy of it may still run (I7).

use super::Driver;
use super::volumes::{is_up, taken_claim};
use crate::agent::pods::PodState;
use crate::session::AssignmentChange;
use trireme_node_base::pod_spec::spec_of;
use trireme_node_base::time::{Now, Tick};
use trireme_proto::api::core::v1::{Pod, VolumeSource};

const AFTER_RESTORE: &str =
    "the cluster was restored, and another node may still stop a copy of this pod; it waits about a minute";

impl Driver {
    /// Drops what the agent has from a later state of the cluster, if a complete set says that the cluster has gone back.
    pub(super) fn follow_restore(&mut self, set: &AssignmentChange) {
        // The servers do not know of a rollback, so their next set must not end its hold.
        self.restore_hold_until = self.restore_hold_until.max(Now::read().tick.plus(set.restore_hold));
        if set.has_gone_back {
            // The restored state can lack the key that signed them.
            self.context.tokens.renew_all();
            self.renew_tokens();
            self.context.network.forget_wanted();
        }
    }

    /// Makes a pod that is not up wait after a restore, and for claims that others hold. The scheduler does not see a pod that was
    /// deleted by force, and does not check one that is created with `nodeName`.
    pub(super) fn find_hold(&mut self, uid: &str, now: Tick) {
        let Some(state) = self.pods.get(uid) else { return };
        let hold = if now < self.restore_hold_until && may_run_elsewhere(state) {
            Some(AFTER_RESTORE.to_owned())
        } else {
            let taken = taken_claim(state, self.pods.values(), &self.world.references, now);
            taken.map(|claim| format!("another pod on the node still uses claim {claim:?}"))
        };
        if let Some(state) = self.pods.get_mut(uid) {
            state.observed.hold = hold;
        }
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
