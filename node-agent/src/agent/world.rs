//! The node's assignments: its pods, the objects that they name, and the volumes that the node must remove.

use crate::session::{AssignmentChange, Removal};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_pod::References;
use trireme_pod::volumes::csi::attaches;
use trireme_proto::api::core::v1::{PersistentVolume, Pod};
use trireme_proto::api::meta::v1::ObjectMeta;
use trireme_proto::v1::AssignedKind;

/// Current assignments.
#[derive(Debug, Default)]
pub(in crate::agent) struct World {
    /// By uid.
    pub(in crate::agent) pods: BTreeMap<String, Arc<Pod>>,
    pub(in crate::agent) references: Arc<References>,
    /// Publishes `references` to the running operations.
    pub(in crate::agent) latest_references: watch::Sender<Arc<References>>,
    /// Deleted volumes whose directories must be removed, by name.
    pub(in crate::agent) removed_volumes: BTreeMap<String, Arc<PersistentVolume>>,
    /// A complete set has arrived. Only then may pods that are not in it be stopped.
    pub(in crate::agent) is_complete: bool,
    /// Namespaces and names of pods that the last complete set lacks because the server cannot decode them.
    unreadable_pods: BTreeSet<(String, String)>,
}

/// Objects affected by a change.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::agent) struct Touched {
    /// Pods by uid.
    pub(in crate::agent) pods: BTreeSet<String>,
    /// Namespaces whose configuration, secrets or volumes changed.
    pub(in crate::agent) namespaces: BTreeSet<String>,
}

fn key(meta: Option<&ObjectMeta>) -> (String, String) {
    meta.map(|meta| (meta.namespace.clone(), meta.name.clone()))
        .unwrap_or_default()
}

/// Returns the namespace of the claim that a volume is bound to.
fn claim_namespace(volume: &PersistentVolume) -> String {
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    claim.map(|claim| claim.namespace.clone()).unwrap_or_default()
}

impl World {
    /// Applies a change.
    pub(in crate::agent) fn apply(&mut self, change: AssignmentChange) -> Touched {
        let mut touched = Touched::default();
        let mut references = (*self.references).clone();
        if change.complete {
            self.is_complete = true;
            touched.pods.extend(self.pods.keys().cloned());
            self.keep_only_unreadable(&change.removals);
            for (namespace, _) in references.config_maps.keys().chain(references.secrets.keys()) {
                touched.namespaces.insert(namespace.clone());
            }
            touched
                .namespaces
                .extend(references.volumes.values().map(claim_namespace));
            references = References::default();
            self.removed_volumes.clear();
        }
        for pod in change.pods {
            let uid = pod.metadata.as_ref().map(|meta| meta.uid.clone()).unwrap_or_default();
            touched.pods.insert(uid.clone());
            self.pods.insert(uid, Arc::new(pod));
        }
        for map in change.config_maps {
            let key = key(map.metadata.as_ref());
            touched.namespaces.insert(key.0.clone());
            references.config_maps.insert(key, Arc::new(map));
        }
        for secret in change.secrets {
            let key = key(secret.metadata.as_ref());
            touched.namespaces.insert(key.0.clone());
            references.secrets.insert(key, Arc::new(secret));
        }
        for volume in change.volumes {
            touched.namespaces.insert(claim_namespace(&volume));
            references.volumes.insert(key(volume.metadata.as_ref()).1, volume);
        }
        for volume in change.removed_volumes {
            let name = key(volume.metadata.as_ref()).1;
            self.removed_volumes.insert(name, Arc::new(volume));
        }
        for class in change.runtime_classes {
            let name = key(class.metadata.as_ref()).1;
            touched.pods.extend(self.pods_of_class(&name));
            references.runtime_classes.insert(name, class);
        }
        for claim in change.claims {
            let key = key(claim.metadata.as_ref());
            touched.namespaces.insert(key.0.clone());
            references.claims.insert(key, claim);
        }
        for driver in change.drivers {
            // Any pod may have a volume of it.
            touched.namespaces.extend(self.namespaces());
            references.drivers.insert(key(driver.metadata.as_ref()).1, driver);
        }
        for attachment in change.attachments {
            let volumes = references
                .volumes
                .values()
                .filter(|volume| attaches(&attachment, volume));
            touched.namespaces.extend(volumes.map(claim_namespace));
            references
                .attachments
                .insert(key(attachment.metadata.as_ref()).1, attachment);
        }
        for claim in change.device_claims {
            references.device_claims.insert(key(claim.metadata.as_ref()), claim);
        }
        for bundle in change.trust_bundles {
            // Any pod may have a volume with it.
            touched.namespaces.extend(self.namespaces());
            references.trust_bundles.insert(key(bundle.metadata.as_ref()).1, bundle);
        }
        for removal in change.removals {
            let key = (removal.namespace, removal.name);
            match removal.kind {
                AssignedKind::Pod => {
                    self.pods.remove(&removal.uid);
                    touched.pods.insert(removal.uid);
                }
                AssignedKind::ConfigMap => {
                    touched.namespaces.insert(key.0.clone());
                    references.config_maps.remove(&key);
                }
                AssignedKind::Secret => {
                    touched.namespaces.insert(key.0.clone());
                    references.secrets.remove(&key);
                }
                AssignedKind::PersistentVolume => {
                    let volume = references.volumes.remove(&key.1);
                    touched.namespaces.extend(volume.as_ref().map(claim_namespace));
                }
                AssignedKind::RemovedVolume => {
                    self.removed_volumes.remove(&key.1);
                }
                AssignedKind::RuntimeClass => {
                    references.runtime_classes.remove(&key.1);
                }
                AssignedKind::PersistentVolumeClaim => {
                    references.claims.remove(&key);
                }
                AssignedKind::CsiDriver => {
                    references.drivers.remove(&key.1);
                }
                AssignedKind::VolumeAttachment => {
                    references.attachments.remove(&key.1);
                }
                AssignedKind::ResourceClaim => {
                    references.device_claims.remove(&key);
                }
                AssignedKind::ClusterTrustBundle => {
                    touched.namespaces.extend(self.namespaces());
                    references.trust_bundles.remove(&key.1);
                }
            }
        }
        self.references = Arc::new(references);
        self.latest_references.send_replace(Arc::clone(&self.references));
        touched
    }

    /// Drops the pods before a complete set. That set names undecodable pods by removals without a uid.
    fn keep_only_unreadable(&mut self, removals: &[Removal]) {
        self.unreadable_pods = removals
            .iter()
            .filter(|removal| removal.kind == AssignedKind::Pod && removal.uid.is_empty())
            .map(|removal| (removal.namespace.clone(), removal.name.clone()))
            .collect();
        self.pods
            .retain(|_, pod| self.unreadable_pods.contains(&key(pod.metadata.as_ref())));
    }

    /// Returns true if the server cannot decode the pod of this name. The objects that it names may be missing, too.
    pub(in crate::agent) fn is_unreadable(&self, pod: &PodIdentity) -> bool {
        self.unreadable_pods
            .contains(&(pod.namespace.clone(), pod.name.clone()))
    }

    /// Returns the namespaces of all pods.
    fn namespaces(&self) -> BTreeSet<String> {
        let pods = self.pods.values();
        pods.map(|pod| key(pod.metadata.as_ref()).0).collect()
    }

    /// Returns the uids of the pods that name a runtime class.
    fn pods_of_class(&self, name: &str) -> Vec<String> {
        let is_named = |pod: &Pod| {
            let spec = pod.spec.as_ref();
            spec.is_some_and(|spec| spec.runtime_class_name.as_deref() == Some(name))
        };
        let named = self.pods.iter().filter(|(_, pod)| is_named(pod));
        named.map(|(uid, _)| uid.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::api::core::v1::ConfigMap;

    fn meta(name: &str, uid: &str) -> Option<ObjectMeta> {
        Some(ObjectMeta {
            namespace: "default".to_owned(),
            name: name.to_owned(),
            uid: uid.to_owned(),
            ..ObjectMeta::default()
        })
    }

    fn pods(complete: bool, names: &[&str]) -> AssignmentChange {
        let pod = |name: &&str| Pod {
            metadata: meta(name, name),
            ..Pod::default()
        };
        AssignmentChange {
            complete,
            pods: names.iter().map(pod).collect(),
            ..AssignmentChange::default()
        }
    }

    #[test]
    fn a_complete_set_replaces_and_a_difference_adds() {
        let mut world = World::default();
        world.apply(pods(true, &["a", "b"]));
        world.apply(pods(false, &["c"]));
        assert_eq!(world.pods.keys().collect::<Vec<_>>(), ["a", "b", "c"]);
        let touched = world.apply(pods(true, &["c"]));
        assert_eq!(world.pods.keys().collect::<Vec<_>>(), ["c"]);
        assert_eq!(touched.pods.len(), 3, "pods that left are touched too");
    }

    #[test]
    fn a_removal_names_a_uid() {
        let mut world = World::default();
        world.apply(pods(true, &["a"]));
        let removal = |uid: &str| Removal {
            kind: AssignedKind::Pod,
            namespace: "default".to_owned(),
            name: "a".to_owned(),
            uid: uid.to_owned(),
        };
        world.apply(AssignmentChange {
            removals: vec![removal("namesake")],
            ..Default::default()
        });
        assert_eq!(world.pods.len(), 1);
        world.apply(AssignmentChange {
            removals: vec![removal("a")],
            ..Default::default()
        });
        assert!(world.pods.is_empty());
    }

    #[test]
    fn configuration_touches_its_namespace() {
        let mut world = World::default();
        let map = ConfigMap {
            metadata: meta("settings", "m"),
            ..ConfigMap::default()
        };
        let change = AssignmentChange {
            config_maps: vec![map],
            ..Default::default()
        };
        let of_operation = world.latest_references.subscribe();
        let former = Arc::downgrade(&of_operation.borrow());
        assert!(world.apply(change).namespaces.contains("default"));
        assert_eq!((former.strong_count(), of_operation.borrow().config_maps.len()), (0, 1));
        assert_eq!(world.references.config_maps.len(), 1);
    }

    #[test]
    fn a_pod_stays_while_the_server_cannot_decode_it() {
        let mut world = World::default();
        world.apply(pods(true, &["a", "b"]));
        let identity = crate::agent::driver::identity_of(&world.pods["a"]);
        let mut change = pods(true, &[]);
        change.removals.push(Removal {
            kind: AssignedKind::Pod,
            namespace: "default".to_owned(),
            name: "a".to_owned(),
            uid: String::new(),
        });
        world.apply(change);
        assert_eq!(world.pods.keys().collect::<Vec<_>>(), ["a"]);
        assert!(world.is_unreadable(&identity));
        world.apply(pods(true, &[]));
        assert!(world.pods.is_empty() && !world.is_unreadable(&identity));
    }
}
