//! Selects the controllers that run, with the syntax of kube-controller-manager's flag `--controllers`.

use std::str::FromStr;

/// Name of the garbage collector, whose deletions go through admission webhooks.
pub const GARBAGE_COLLECTOR: &str = "garbage-collector-controller";

/// Names of all controllers, so that the API server can validate a selection without depending on them.
pub const NAMES: &[&str] = &[
    "node-lifecycle-controller",
    "pod-garbage-collector-controller",
    "deployment-controller",
    "replicaset-controller",
    "replication-controller",
    "statefulset-controller",
    "daemonset-controller",
    "cronjob-controller",
    "job-controller",
    "ttl-after-finished-controller",
    "horizontal-pod-autoscaler-controller",
    "pod-group-controller",
    "rebalancing-controller",
    "network-values-controller",
    "endpointslice-controller",
    "endpoints-controller",
    "endpointslice-mirroring-controller",
    "service-ip-address-controller",
    "service-cidr-controller",
    "service-load-balancer-controller",
    "disruption-controller",
    "ephemeral-volume-controller",
    "resourceclaim-controller",
    "device-taint-eviction-controller",
    "persistentvolume-binder-controller",
    "persistentvolume-expander-controller",
    "persistentvolume-attach-detach-controller",
    "local-path-provisioner",
    "persistentvolumeclaim-protection-controller",
    "persistentvolume-protection-controller",
    "volumeattributesclass-protection-controller",
    "crd-controller",
    "namespace-controller",
    "serviceaccount-controller",
    "serviceaccount-token-controller",
    "token-cleaner-controller",
    "root-ca-certificate-publisher-controller",
    "kube-apiserver-serving-clustertrustbundle-publisher-controller",
    "clusterrole-aggregation-controller",
    "certificatesigningrequest-approving-controller",
    "certificatesigningrequest-signing-controller",
    "certificatesigningrequest-cleaner-controller",
    GARBAGE_COLLECTOR,
    "flowschema-controller",
    "validatingadmissionpolicy-status-controller",
    "resourcequota-controller",
    "event-ttl-controller",
    "storage-version-migrator-controller",
    "apiservice-registration-controller",
];

/// Names of Kubernetes for controllers whose events have another name.
const ALIASES: [(&str, &str); 1] = [("replicationcontroller-controller", "replication-controller")];

/// A list such as `*,-job-controller`. `*` stands for all controllers, and a minus excludes one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControllerSelection {
    entries: Vec<String>,
}

/// The list names a controller that does not exist.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown controller {name:?}; the known ones are {known}")]
pub struct UnknownController {
    name: String,
    known: String,
}

impl Default for ControllerSelection {
    fn default() -> Self {
        Self {
            entries: vec!["*".to_owned()],
        }
    }
}

impl FromStr for ControllerSelection {
    type Err = UnknownController;

    fn from_str(text: &str) -> Result<Self, UnknownController> {
        let mut entries = Vec::new();
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let (minus, name) = match entry.strip_prefix('-') {
                Some(name) => ("-", name),
                None => ("", entry),
            };
            let alias = ALIASES.iter().find(|(alias, _)| *alias == name);
            let name = alias.map_or(name, |(_, name)| name);
            if name != "*" && !NAMES.contains(&name) {
                return Err(UnknownController {
                    name: name.to_owned(),
                    known: NAMES.join(", "),
                });
            }
            entries.push(format!("{minus}{name}"));
        }
        Ok(Self { entries })
    }
}

impl ControllerSelection {
    /// Returns true if a controller runs. The first entry with the name decides, then `*`.
    pub fn selects(&self, name: &str) -> bool {
        let mut entries = self.entries.iter();
        let named = entries.find(|entry| entry.strip_prefix('-').unwrap_or(entry) == name);
        match named {
            Some(entry) => !entry.starts_with('-'),
            None => self.entries.iter().any(|entry| entry == "*"),
        }
    }
}
