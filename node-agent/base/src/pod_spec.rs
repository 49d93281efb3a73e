//! A pod's identity, and accessors for its spec.

use std::sync::LazyLock;
use trireme_proto::api::core::v1::{Container, Pod, PodSpec};

/// Returns the pod's specification, or an empty one.
pub fn spec_of(pod: &Pod) -> &PodSpec {
    static EMPTY: LazyLock<PodSpec> = LazyLock::new(PodSpec::default);
    pod.spec.as_ref().unwrap_or(&EMPTY)
}

/// Returns the normal containers, then the init containers.
pub fn all_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> + Clone {
    spec.containers.iter().chain(&spec.init_containers)
}

/// Returns true for an init container that keeps running beside the others.
pub fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

/// Returns the containers that run as long as the pod: the normal ones, then the sidecars.
pub fn lasting_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    let sidecars = spec.init_containers.iter().filter(|container| is_sidecar(container));
    spec.containers.iter().chain(sidecars)
}

/// Identity of a pod. A new pod with the same name has another uid.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct PodIdentity {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// Uid.
    pub uid: String,
}

impl std::fmt::Display for PodIdentity {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}/{} ({})", self.namespace, self.name, self.uid)
    }
}
