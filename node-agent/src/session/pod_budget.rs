//! Limits the memory of the decoded pods of each namespace (I9). Pure.
//!
//! A decoded pod can take a hundred times its encoded size, and any number of pods can name a node. Of a pod beyond the limit, the
//! agent keeps only what it needs to end the pod and to report that. Of an ended pod beyond the limit, it keeps nothing.

use crate::static_pods::MIRROR;
use std::collections::BTreeMap;
use trireme_node_base::limits::ASSIGNED_PODS_PER_NAMESPACE_MAX_BYTES;
use trireme_proto::api::core::v1::{Container, EphemeralContainerCommon, Pod, PodSpec};
use trireme_proto::api::meta::v1::ObjectMeta;
use trireme_proto::schema;
use trireme_proto::structure::structure_bytes;

/// Estimated memory of the whole pods that the agent has.
#[derive(Debug, Default)]
pub(super) struct PodBudget {
    /// Account and bytes of each pod, by uid.
    charges: BTreeMap<String, (Account, usize)>,
    used_bytes: BTreeMap<Account, usize>,
}

/// Pods that share a limit. Ended pods take no room from new ones.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Account {
    namespace: String,
    has_ended: bool,
}

/// Result of counting a pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fit {
    /// The pod is whole.
    Kept,
    /// Only an excerpt is left, so the pod cannot run.
    Refused,
    /// The pod has ended, and the agent must treat it as removed.
    Dropped,
}

impl PodBudget {
    /// Counts a new version of a pod, or cuts it down to an excerpt. `encoded` is the pod as it arrived.
    pub(super) fn charge(&mut self, pod: &mut Pod, encoded: &[u8]) -> Fit {
        let meta = pod.metadata.get_or_insert_default();
        // They would keep the buffer of the whole message alive.
        meta.managed_fields = Vec::new();
        let (uid, status) = (meta.uid.clone(), pod.status.as_ref());
        let account = Account {
            namespace: meta.namespace.clone(),
            has_ended: status.is_some_and(|status| matches!(status.phase.as_str(), "Succeeded" | "Failed")),
        };
        // New pods cannot push out started ones, in whatever order a complete set arrives.
        let is_started = !account.has_ended && status.is_some_and(|status| status.start_time.is_some());
        let most_bytes = ASSIGNED_PODS_PER_NAMESPACE_MAX_BYTES * if is_started { 2 } else { 1 };
        let structure = schema::kind("", "v1", "Pod").map_or(0, |schema| structure_bytes(schema, encoded));
        let bytes = encoded.len() + structure;
        self.release(&uid);
        let used_bytes = self.used_bytes.get(&account).copied().unwrap_or(0) + bytes;
        if used_bytes > most_bytes {
            if account.has_ended {
                return Fit::Dropped;
            }
            cut_down(pod, is_started);
            return Fit::Refused;
        }
        self.used_bytes.insert(account.clone(), used_bytes);
        self.charges.insert(uid, (account, bytes));
        Fit::Kept
    }

    /// Forgets a pod that has left the node.
    pub(super) fn release(&mut self, uid: &str) {
        let Some((account, bytes)) = self.charges.remove(uid) else {
            return;
        };
        let left = self.used_bytes.remove(&account).unwrap_or(0).saturating_sub(bytes);
        self.used_bytes.extend((left > 0).then_some((account, left)));
    }
}

/// Keeps only the name of a new pod, because any number of them can arrive. Of a started one, also keeps what its end, its status and
/// its network policies depend on.
fn cut_down(pod: &mut Pod, is_started: bool) {
    let short = |(name, hash)| (name, trireme_node_base::message::shortened(hash));
    pod.metadata = pod.metadata.take().map(|mut whole| ObjectMeta {
        labels: if is_started { whole.labels } else { BTreeMap::new() },
        annotations: whole.annotations.remove_entry(MIRROR).map(short).into_iter().collect(),
        owner_references: Vec::new(),
        finalizers: Vec::new(),
        ..whole
    });
    let Some(whole) = pod.spec.replace(PodSpec::default()).filter(|_| is_started) else {
        return;
    };
    let excerpt = |whole: Container| Container {
        name: whole.name,
        image: whole.image,
        restart_policy: whole.restart_policy,
        ..Container::default()
    };
    let mut ephemeral_containers = whole.ephemeral_containers;
    for container in &mut ephemeral_containers {
        let common = &mut container.ephemeral_container_common;
        *common = common.take().map(|whole| EphemeralContainerCommon {
            name: whole.name,
            image: whole.image,
            ..EphemeralContainerCommon::default()
        });
    }
    pod.spec = Some(PodSpec {
        containers: whole.containers.into_iter().map(excerpt).collect(),
        init_containers: whole.init_containers.into_iter().map(excerpt).collect(),
        ephemeral_containers,
        restart_policy: whole.restart_policy,
        host_network: whole.host_network,
        termination_grace_period_seconds: whole.termination_grace_period_seconds,
        ..PodSpec::default()
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use trireme_proto::api::core::v1::PodStatus;
    use trireme_proto::api::meta::v1::Time;

    /// Charges a pod that takes more than a third of the limit. Returns its fit, and true if it stays whole.
    fn charge(budget: &mut PodBudget, (namespace, uid): (&str, &str), phase: &str) -> (Fit, bool) {
        let container = Container {
            name: "main".to_owned(),
            args: vec!["a".repeat(ASSIGNED_PODS_PER_NAMESPACE_MAX_BYTES / 3)],
            ..Container::default()
        };
        let mut pod = Pod {
            metadata: Some(ObjectMeta {
                namespace: namespace.to_owned(),
                uid: uid.to_owned(),
                ..ObjectMeta::default()
            }),
            spec: Some(PodSpec {
                containers: vec![container],
                ..PodSpec::default()
            }),
            status: Some(PodStatus {
                phase: phase.to_owned(),
                start_time: (phase != "Pending").then(Time::default),
                ..PodStatus::default()
            }),
        };
        let encoded = pod.encode_to_vec();
        let fit = budget.charge(&mut pod, &encoded);
        let containers = &pod.spec.as_ref().unwrap().containers;
        assert_eq!(containers.is_empty(), fit == Fit::Refused && phase == "Pending");
        (fit, containers.iter().any(|container| !container.args.is_empty()))
    }

    #[test]
    fn a_namespace_has_a_limit_of_its_own() {
        let mut budget = PodBudget::default();
        for uid in ["a", "b", "b"] {
            assert_eq!(charge(&mut budget, ("shop", uid), "Pending"), (Fit::Kept, true));
        }
        assert_eq!(charge(&mut budget, ("shop", "c"), "Pending"), (Fit::Refused, false));
        assert_eq!(charge(&mut budget, ("other", "d"), "Pending"), (Fit::Kept, true));
        budget.release("a");
        assert_eq!(charge(&mut budget, ("shop", "e"), "Pending"), (Fit::Kept, true));
        for uid in ["b", "d", "e"] {
            budget.release(uid);
        }
        assert!(budget.charges.is_empty() && budget.used_bytes.is_empty());
    }

    #[test]
    fn new_and_ended_pods_do_not_push_out_running_ones() {
        let mut budget = PodBudget::default();
        for (uid, phase, expected) in [
            ("a", "Succeeded", (Fit::Kept, true)),
            ("b", "Failed", (Fit::Kept, true)),
            ("c", "Failed", (Fit::Dropped, true)),
            ("d", "Pending", (Fit::Kept, true)),
            ("e", "Pending", (Fit::Kept, true)),
            ("f", "Running", (Fit::Kept, true)),
            ("g", "Running", (Fit::Kept, true)),
            ("h", "Running", (Fit::Kept, true)),
            ("i", "Running", (Fit::Refused, false)),
        ] {
            assert_eq!(charge(&mut budget, ("shop", uid), phase), expected, "{uid}");
        }
    }
}
