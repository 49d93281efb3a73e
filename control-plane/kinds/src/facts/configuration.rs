//! The Secrets and ConfigMaps that a pod uses.

use std::collections::BTreeSet;

use trireme_proto::api::core::v1::{EnvFromSource, EnvVar, LocalObjectReference, Pod, VolumeSource};

use super::pods;

/// Kind of an object with configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigurationKind {
    /// A `ConfigMap`.
    ConfigMap,
    /// A `Secret`.
    Secret,
}

/// Names of objects in a pod's namespace.
#[derive(Default)]
struct References<'a>(BTreeSet<(ConfigurationKind, &'a str)>);

/// Returns the objects of its namespace that a pod names.
pub fn references_of(pod: &Pod) -> BTreeSet<(ConfigurationKind, &str)> {
    let spec = pods::spec(pod);
    let mut references = References::default();
    for secret in &spec.image_pull_secrets {
        references.add(ConfigurationKind::Secret, Some(secret));
    }
    for volume in spec.volumes.iter().filter_map(|volume| volume.volume_source.as_ref()) {
        references.add_volume(volume);
    }
    for container in spec.init_containers.iter().chain(&spec.containers) {
        references.add_variables(&container.env, &container.env_from);
    }
    let debuggers = spec.ephemeral_containers.iter();
    for container in debuggers.filter_map(|container| container.ephemeral_container_common.as_ref()) {
        references.add_variables(&container.env, &container.env_from);
    }
    references.0.retain(|(_, name)| !name.is_empty());
    references.0
}

impl<'a> References<'a> {
    fn add(&mut self, kind: ConfigurationKind, reference: Option<&'a LocalObjectReference>) {
        self.0
            .extend(reference.map(|reference| (kind, reference.name.as_str())));
    }

    fn add_volume(&mut self, volume: &'a VolumeSource) {
        if let Some(secret) = &volume.secret {
            self.0.insert((ConfigurationKind::Secret, secret.secret_name.as_str()));
        }
        if let Some(csi) = &volume.csi {
            self.add(ConfigurationKind::Secret, csi.node_publish_secret_ref.as_ref());
        }
        if let Some(map) = &volume.config_map {
            self.add(ConfigurationKind::ConfigMap, map.local_object_reference.as_ref());
        }
        for source in volume.projected.iter().flat_map(|projected| &projected.sources) {
            if let Some(secret) = &source.secret {
                self.add(ConfigurationKind::Secret, secret.local_object_reference.as_ref());
            }
            if let Some(map) = &source.config_map {
                self.add(ConfigurationKind::ConfigMap, map.local_object_reference.as_ref());
            }
        }
    }

    fn add_variables(&mut self, variables: &'a [EnvVar], sources: &'a [EnvFromSource]) {
        for source in variables.iter().filter_map(|variable| variable.value_from.as_ref()) {
            if let Some(key) = &source.secret_key_ref {
                self.add(ConfigurationKind::Secret, key.local_object_reference.as_ref());
            }
            if let Some(key) = &source.config_map_key_ref {
                self.add(ConfigurationKind::ConfigMap, key.local_object_reference.as_ref());
            }
        }
        for source in sources {
            if let Some(secret) = &source.secret_ref {
                self.add(ConfigurationKind::Secret, secret.local_object_reference.as_ref());
            }
            if let Some(map) = &source.config_map_ref {
                self.add(ConfigurationKind::ConfigMap, map.local_object_reference.as_ref());
            }
        }
    }
}
