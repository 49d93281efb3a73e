//! Computes what a node receives: its pods, the secrets, configuration, volumes, device claims and runtime classes that they name, what
//! CSI drivers need for these volumes, and the volumes whose directories it must remove (I6).
//!
//! The full set is computed from the world each time and compared with what was sent. A missed change is therefore
//! corrected by the next comparison.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use prost::Message as _;
use trireme_base::limits::{ASSIGNED_CONFIGURATION_BYTES, ASSIGNED_KEY_BYTES};
use trireme_kinds::{
    facts::{
        configuration::{ConfigurationKind, references_of},
        device_claims, owners, storage,
    },
    kind::{Kind, metadata_of},
    object::{Object, ObjectKey},
};
use trireme_proto::{
    WITHHELD_ANNOTATION,
    api::{
        certificates::v1beta1::ClusterTrustBundle,
        core::v1::{
            ClusterTrustBundleProjection, ConfigMap, CsiPersistentVolumeSource, Node, PersistentVolume,
            PersistentVolumeClaim, Pod, Secret,
        },
        meta::v1::ObjectMeta,
        node::v1::RuntimeClass,
        resource::v1::ResourceClaim,
        storage::v1::{CsiDriver, VolumeAttachment},
    },
    trust_bundles::selects,
    v1::{AssignedKind, AssignedObject, AssignedRef, AssignmentsMessage},
};
use trireme_world::{World, attached_volume};

/// Identifies an object of a set.
pub type AssignedId = (AssignedKind, ObjectKey);

/// The objects that a node should have at one revision. A call that waits for its node keeps only a [`SentSet`].
#[derive(Default)]
pub struct AssignmentSet {
    revision: i64,
    objects: BTreeMap<AssignedId, Arc<dyn Object>>,
    /// Pods that cannot be decoded, and that may be on the node.
    unreadable_pods: BTreeSet<ObjectKey>,
}

/// The versions that a node has or is receiving. It keeps no object of the world alive (I9).
#[derive(Default)]
pub struct SentSet {
    records: BTreeMap<AssignedId, Record>,
    /// Undecodable pods that the last full set has named.
    unreadable_pods: BTreeSet<ObjectKey>,
}

struct Record {
    uid: String,
    /// `None` makes the next difference send the object again.
    version: Option<String>,
    source: Source,
}

/// The object to send for a [`Record`].
enum Source {
    World(Weak<dyn Object>),
    /// The small substitute for a withheld object.
    Withheld(Arc<dyn Object>),
    /// The object left the set before its turn.
    Gone,
}

impl Source {
    fn of(object: &Arc<dyn Object>) -> Self {
        let meta = object.metadata();
        if meta.resource_version.is_empty() && meta.annotations.contains_key(WITHHELD_ANNOTATION) {
            Self::Withheld(Arc::clone(object))
        } else {
            Self::World(Arc::downgrade(object))
        }
    }
}

/// Difference between two sets.
pub struct Difference {
    /// True if this is a full set.
    pub complete: bool,
    /// Revision of the new set.
    pub revision: i64,
    /// New and changed objects. [`SentSet::object`] returns each when its turn comes.
    pub upserts: Vec<AssignedId>,
    /// Objects that the node must delete. A full set also names undecodable pods here, without a uid: the node leaves them
    /// as they are until the next full set. Older agents ignore these entries.
    pub removals: Vec<AssignedRef>,
}

/// Splits a difference into messages of limited size.
pub struct Messages {
    next: AssignmentsMessage,
    /// Size of the objects in `next`.
    bytes: usize,
    bytes_max: usize,
}

impl Messages {
    /// Starts the messages for `revision`. A message ends with the object that reaches `bytes_max`.
    #[must_use]
    pub fn new(revision: i64, bytes_max: usize) -> Self {
        let next = AssignmentsMessage {
            revision,
            ..AssignmentsMessage::default()
        };
        Self {
            next,
            bytes: 0,
            bytes_max,
        }
    }

    /// Adds an object. Returns the message before it, if that is full.
    pub fn add(&mut self, object: AssignedObject) -> Option<AssignmentsMessage> {
        let full = (self.bytes >= self.bytes_max).then(|| {
            let rest = Self::new(self.next.revision, self.bytes_max);
            let full = std::mem::replace(self, rest);
            AssignmentsMessage {
                more: true,
                ..full.next
            }
        });
        self.bytes += object.object.len();
        self.next.upserts.push(object);
        full
    }

    /// Returns the last message.
    #[must_use]
    pub fn finish(self, complete: bool, removals: Vec<AssignedRef>) -> AssignmentsMessage {
        AssignmentsMessage {
            complete,
            removals,
            ..self.next
        }
    }
}

impl AssignmentSet {
    /// Returns an empty set at the world's revision.
    pub fn empty(world: &World) -> Self {
        Self {
            revision: world.revision(),
            ..Self::default()
        }
    }

    /// Returns the set for `node`.
    #[cfg(test)]
    fn of(world: &World, node: &str) -> Self {
        Self::of_pods(world, node, world.pods_on_node(node), &SentSet::default())
    }

    fn of_pods<'a>(world: &'a World, node: &str, pods: impl Iterator<Item = &'a Pod>, sent: &SentSet) -> Self {
        let mut set = Self::empty(world);
        for pod in pods {
            let meta = metadata_of(pod);
            let key = ObjectKey::new(&meta.namespace, &meta.name);
            let Some(object) = world.get_object(&Pod::INFO, &key) else {
                continue;
            };
            for (kind, name) in references_of(pod) {
                let key = ObjectKey::new(&key.namespace, name);
                match kind {
                    ConfigurationKind::ConfigMap => {
                        set.add_configuration::<ConfigMap>(world, AssignedKind::ConfigMap, key);
                    }
                    ConfigurationKind::Secret => set.add_configuration::<Secret>(world, AssignedKind::Secret, key),
                }
            }
            for volume in world
                .volumes_of_pod(pod)
                .filter(|volume| may_mount(world, node, volume) || sent.has_volume(volume))
            {
                set.add_volume(world, AssignedKind::PersistentVolume, volume);
                if let Some(source) = storage::csi_source(volume) {
                    set.add_for_driver(world, node, (volume, source));
                }
            }
            // The agent checks the owner, because it may get the claim's volume for another pod.
            for used in storage::claims_of(pod).filter(|used| used.is_ephemeral) {
                let claim = ObjectKey::new(key.namespace.as_str(), used.claim);
                set.add::<PersistentVolumeClaim>(world, AssignedKind::PersistentVolumeClaim, claim);
            }
            for driver in storage::inline_drivers(pod) {
                set.add::<CsiDriver>(world, AssignedKind::CsiDriver, ObjectKey::new("", driver));
            }
            for claim in device_claims::claims_of(pod).filter_map(|used| used.claim) {
                let claim = ObjectKey::new(key.namespace.as_str(), claim);
                set.add::<ResourceClaim>(world, AssignedKind::ResourceClaim, claim);
            }
            for source in trust_sources(pod) {
                let selected = world
                    .list::<ClusterTrustBundle>("")
                    .filter(|bundle| selects(source, bundle));
                for bundle in selected {
                    let bundle = ObjectKey::new("", metadata_of(bundle).name.as_str());
                    set.add::<ClusterTrustBundle>(world, AssignedKind::ClusterTrustBundle, bundle);
                }
            }
            let class = pod.spec.as_ref().and_then(|spec| spec.runtime_class_name.as_deref());
            if let Some(class) = class.map(|name| ObjectKey::new("", name))
                && let Some(found) = world.get_object(&RuntimeClass::INFO, &class)
            {
                set.objects.insert((AssignedKind::RuntimeClass, class), found.clone());
            }
            set.objects.insert((AssignedKind::Pod, key), object.clone());
        }
        for volume in world.volumes_to_remove(node) {
            set.add_volume(world, AssignedKind::RemovedVolume, volume);
        }
        let may_be_here = |key: &&ObjectKey| {
            let known = world.get::<Pod>(key).and_then(|pod| pod.spec.as_ref());
            known.is_none_or(|spec| spec.node_name.is_empty() || spec.node_name == node)
        };
        set.unreadable_pods = world.unreadable_keys::<Pod>().filter(may_be_here).cloned().collect();
        set.withhold_beyond(ASSIGNED_CONFIGURATION_BYTES);
        set
    }

    /// Empties the ConfigMaps and Secrets of each namespace beyond `bytes_max`. Left out, they would count as deleted, and pods
    /// would start without optional ones.
    fn withhold_beyond(&mut self, bytes_max: usize) {
        let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
        for ((kind, key), object) in &mut self.objects {
            if !matches!(kind, AssignedKind::ConfigMap | AssignedKind::Secret) {
                continue;
            }
            let size = sizes.entry(key.namespace.as_str()).or_default();
            if *size <= bytes_max {
                *size += configuration_bytes(&**object);
            }
            if *size > bytes_max {
                let reason = format!(
                    "the ConfigMaps and Secrets that the namespace's pods on this node name are larger than {} MiB together",
                    bytes_max >> 20
                );
                *object = withheld(*kind, key, reason);
            }
        }
    }

    fn add_volume(&mut self, world: &World, kind: AssignedKind, volume: &PersistentVolume) {
        self.add::<PersistentVolume>(world, kind, ObjectKey::new("", &metadata_of(volume).name));
    }

    /// Adds a ConfigMap or Secret. One that cannot be read is withheld: as a missing one, it would empty optional volumes.
    fn add_configuration<K: Kind>(&mut self, world: &World, kind: AssignedKind, key: ObjectKey) {
        if world.is_unreadable(&K::INFO, &key) {
            let reason = format!("the server cannot read {} {key}", K::INFO.kind);
            self.objects.insert((kind, key.clone()), withheld(kind, &key, reason));
        } else {
            self.add::<K>(world, kind, key);
        }
    }

    /// Adds an object if it exists.
    fn add<K: Kind>(&mut self, world: &World, kind: AssignedKind, key: ObjectKey) {
        if let Some(object) = world.get_object(&K::INFO, &key) {
            self.objects.insert((kind, key), object.clone());
        }
    }

    /// Returns true if an object is in the set.
    #[cfg(test)]
    fn contains(&self, kind: AssignedKind, key: &ObjectKey) -> bool {
        self.objects.contains_key(&(kind, key.clone()))
    }

    /// Adds what a CSI driver needs to mount a volume on the node.
    fn add_for_driver(
        &mut self,
        world: &World,
        node: &str,
        (volume, source): (&PersistentVolume, &CsiPersistentVolumeSource),
    ) {
        let driver = ObjectKey::new("", source.driver.as_str());
        self.add::<CsiDriver>(world, AssignedKind::CsiDriver, driver);
        if let Some(claim) = storage::claim_key_of(volume) {
            self.add::<PersistentVolumeClaim>(world, AssignedKind::PersistentVolumeClaim, claim);
        }
        for secret in storage::secrets_on_node(source) {
            self.add::<Secret>(world, AssignedKind::Secret, secret);
        }
        // A volume that the node has not reported as in use could be detached while the agent mounts it.
        let status = world
            .get::<Node>(&ObjectKey::new("", node))
            .and_then(|node| node.status.as_ref());
        let name = storage::name_on_node(source);
        if status.is_some_and(|status| status.volumes_in_use.contains(&name)) {
            let shared = storage::attachment_name(source, node);
            let of_volume = |attachment: &&VolumeAttachment| {
                metadata_of(*attachment).name == shared
                    || attached_volume(attachment) == Some(metadata_of(volume).name.as_str())
            };
            for attachment in world.attachments_on_node(node).filter(of_volume) {
                let key = ObjectKey::new("", metadata_of(attachment).name.as_str());
                self.add::<VolumeAttachment>(world, AssignedKind::VolumeAttachment, key);
            }
        }
    }
}

/// True if the node may mount the volume. A pod with `nodeName` passes no scheduler, and on another node the volume's path
/// can hold the data of others. A CSI driver finds its volume by a handle instead.
fn may_mount(world: &World, node: &str, volume: &PersistentVolume) -> bool {
    let no_labels = BTreeMap::new();
    let found = world.get::<Node>(&ObjectKey::new("", node));
    let labels = found.map_or(&no_labels, |found| &metadata_of(found).labels);
    storage::csi_source(volume).is_some() || storage::allows_node(volume, node, labels)
}

impl Record {
    /// Returns true if `object` is a version of the recorded one. Nodes identify pods by uid, so a new pod with an old name is
    /// another object.
    fn is_of(&self, kind: AssignedKind, object: &dyn Object) -> bool {
        kind != AssignedKind::Pod || self.uid == object.metadata().uid
    }

    fn has_version_of(&self, object: &dyn Object) -> bool {
        let meta = object.metadata();
        self.uid == meta.uid && self.version.as_ref() == Some(&meta.resource_version)
    }
}

impl SentSet {
    /// Returns the set that follows this one. The agent of a deleted node gets no new pod to start, because another agent may
    /// register with that pod (I7).
    pub fn following(&self, world: &World, node: &str) -> AssignmentSet {
        let exists = !world.is_node_missing(node);
        let was_sent = |pod: &Pod| {
            let record = self.records.get(&(AssignedKind::Pod, owners::key_of(pod)));
            record.is_some_and(|record| record.is_of(AssignedKind::Pod, pod))
        };
        let pods = world
            .pods_on_node(node)
            .filter(|pod| exists || owners::is_terminating(*pod) || was_sent(pod));
        AssignmentSet::of_pods(world, node, pods, self)
    }

    /// Returns the undecodable pods that the node leaves as they are.
    pub fn unreadable_pods(&self) -> &BTreeSet<ObjectKey> {
        &self.unreadable_pods
    }

    /// True if the node has this volume. It keeps it while a pod uses it, so that containers restart after a change of its labels.
    fn has_volume(&self, volume: &PersistentVolume) -> bool {
        let meta = metadata_of(volume);
        let id = (AssignedKind::PersistentVolume, ObjectKey::new("", &meta.name));
        self.records.get(&id).is_some_and(|record| record.uid == meta.uid)
    }

    /// Replaces this set with `next`. Returns the difference, or `None` if there is none. With `complete`, returns the
    /// full set.
    pub fn advance_to(&mut self, next: AssignmentSet, complete: bool) -> Option<Difference> {
        let mut removals = Vec::new();
        for (id, record) in &self.records {
            let stays = next.objects.get(id).is_some_and(|object| record.is_of(id.0, &**object));
            if !complete && !stays {
                removals.push(AssignedRef {
                    kind: id.0 as i32,
                    namespace: id.1.namespace.clone(),
                    name: id.1.name.clone(),
                    uid: record.uid.clone(),
                });
            }
        }
        let complete = complete || !self.unreadable_pods.is_subset(&next.unreadable_pods);
        if complete {
            self.unreadable_pods = next.unreadable_pods;
            removals.extend(self.unreadable_pods.iter().map(|key| AssignedRef {
                kind: AssignedKind::Pod as i32,
                namespace: key.namespace.clone(),
                name: key.name.clone(),
                uid: String::new(),
            }));
        }
        let before = std::mem::take(&mut self.records);
        let mut upserts = Vec::new();
        for (id, object) in next.objects {
            if complete || before.get(&id).is_none_or(|sent| !sent.has_version_of(&*object)) {
                upserts.push(id.clone());
            }
            let record = Record {
                uid: object.metadata().uid.clone(),
                version: Some(object.metadata().resource_version.clone()),
                source: Source::of(&object),
            };
            self.records.insert(id, record);
        }
        let changed = complete || !upserts.is_empty() || !removals.is_empty();
        changed.then_some(Difference {
            complete,
            revision: next.revision,
            upserts,
            removals,
        })
    }

    /// Returns an object of the last difference; for a pod, the world's excerpt. If the world has dropped that version, the
    /// object comes from the `current` set, so a node never gets a version that is not assigned to it (I6). Returns `None` if
    /// that set lacks it.
    pub fn object(&mut self, id: &AssignedId, current: impl FnOnce(&Self) -> AssignmentSet) -> Option<Arc<dyn Object>> {
        if let Source::World(object) = &self.records.get(id)?.source {
            if let Some(object) = object.upgrade() {
                return Some(object);
            }
            let current = current(self);
            self.replace_dropped(&current);
            return current
                .objects
                .get(id)
                .filter(|object| self.records[id].is_of(id.0, &***object))
                .cloned();
        }
        match &self.records.get(id)?.source {
            Source::Withheld(object) => Some(Arc::clone(object)),
            Source::World(_) | Source::Gone => None,
        }
    }

    /// Takes the successors of all dropped versions from `current`. The next difference sends or removes them once more.
    fn replace_dropped(&mut self, current: &AssignmentSet) {
        for (id, record) in &mut self.records {
            if matches!(&record.source, Source::World(object) if object.strong_count() == 0) {
                let successor = current.objects.get(id).filter(|object| record.is_of(id.0, &***object));
                record.source = successor.map_or(Source::Gone, Source::of);
                record.version = None;
            }
        }
    }
}

/// Returns the memory that a ConfigMap or Secret takes on a node, roughly.
fn configuration_bytes(object: &dyn Object) -> usize {
    let any = object.as_any();
    let (bytes, keys) = match (any.downcast_ref::<ConfigMap>(), any.downcast_ref::<Secret>()) {
        (Some(map), _) => (map.encoded_len(), map.data.len() + map.binary_data.len()),
        (None, Some(secret)) => (secret.encoded_len(), secret.data.len()),
        (None, None) => (0, 0),
    };
    let meta = object.metadata();
    bytes + (keys + meta.labels.len() + meta.annotations.len()) * ASSIGNED_KEY_BYTES
}

/// Returns the substitute for a ConfigMap or Secret. It has no version, so the node gets the object again once that fits.
fn withheld(kind: AssignedKind, key: &ObjectKey, reason: String) -> Arc<dyn Object> {
    let metadata = Some(ObjectMeta {
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        annotations: BTreeMap::from([(WITHHELD_ANNOTATION.to_owned(), reason)]),
        ..ObjectMeta::default()
    });
    if kind == AssignedKind::Secret {
        return Arc::new(Secret {
            metadata,
            ..Secret::default()
        });
    }
    Arc::new(ConfigMap {
        metadata,
        ..ConfigMap::default()
    })
}

/// Returns what the pod's volumes select of trust bundles.
pub(super) fn trust_sources(pod: &Pod) -> impl Iterator<Item = &ClusterTrustBundleProjection> {
    let volumes = pod.spec.iter().flat_map(|spec| &spec.volumes);
    let projected = volumes.filter_map(|volume| volume.volume_source.as_ref()?.projected.as_ref());
    projected
        .flat_map(|projected| &projected.sources)
        .filter_map(|source| source.cluster_trust_bundle.as_ref())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trireme_kinds::facts::storage::{BIND_COMPLETED, LOCAL_VOLUME_DIRECTORY, LOCAL_VOLUME_NODE};
    use trireme_proto::{api::core::v1::PodSpec, json::decode_value};
    use trireme_world::Mutation;

    use super::*;

    #[test]
    fn large_differences_are_told_in_several_messages() {
        let object = || AssignedObject {
            kind: AssignedKind::Secret as i32,
            object: vec![0; 10].into(),
        };
        let mut messages = Messages::new(7, 20);
        let mut sent: Vec<AssignmentsMessage> = (0..4).filter_map(|_| messages.add(object())).collect();
        sent.push(messages.finish(true, Vec::new()));
        let told = sent
            .iter()
            .map(|message| (message.upserts.len(), message.revision, message.more, message.complete));
        assert_eq!(told.collect::<Vec<_>>(), [(2, 7, true, false), (2, 7, false, true)]);
    }

    /// A world with one pod of this uid and version on the node `n1`.
    fn set_of(uid: &str, version: &str) -> AssignmentSet {
        let pod = Pod {
            metadata: Some(ObjectMeta {
                name: "web".to_owned(),
                namespace: "default".to_owned(),
                uid: uid.to_owned(),
                resource_version: version.to_owned(),
                ..ObjectMeta::default()
            }),
            spec: Some(PodSpec {
                node_name: "n1".to_owned(),
                ..PodSpec::default()
            }),
            ..Pod::default()
        };
        let mut world = World::new();
        world.apply(Mutation::Put(Arc::new(pod)), 1);
        AssignmentSet::of(&world, "n1")
    }

    fn told(set: &mut SentSet, next: AssignmentSet) -> Option<(Vec<String>, Vec<String>)> {
        let difference = set.advance_to(next, false)?;
        let upserts = difference.upserts.iter();
        let upserts = upserts.map(|id| set.records[id].uid.clone()).collect();
        let removals = difference.removals.into_iter().map(|removal| removal.uid).collect();
        Some((upserts, removals))
    }

    /// Invariant I6.
    #[test]
    fn a_node_gets_the_volumes_of_its_pods_and_those_it_must_remove() {
        let (mut world, mut revision) = (World::new(), 0);
        let mut put = |object: Arc<dyn Object>| {
            revision += 1;
            world.apply(Mutation::Put(object), revision);
        };
        for (node, claim, is_bound) in [("n1", "a", true), ("n2", "b", true), ("n1", "c", false)] {
            put(Arc::new(decoded::<PersistentVolumeClaim>(&json!({
                "metadata": {"name": claim, "namespace": "default", "uid": claim,
                    "annotations": if is_bound { json!({BIND_COMPLETED: "yes"}) } else { json!({}) }},
                "spec": {"volumeName": claim},
            }))));
            put(Arc::new(decoded::<PersistentVolume>(&json!({
                "metadata": {"name": claim},
                "spec": {"claimRef": {"namespace": "default", "name": claim, "uid": claim}},
            }))));
            put(Arc::new(decoded::<Pod>(&json!({
                "metadata": {"name": claim, "namespace": "default", "uid": claim},
                "spec": {"nodeName": node, "containers": [], "volumes": [
                    {"name": "data", "persistentVolumeClaim": {"claimName": claim}},
                ]},
            }))));
        }
        put(Arc::new(decoded::<PersistentVolume>(&json!({
            "metadata": {"name": "old", "deletionTimestamp": "2026-01-01T00:00:00Z",
                "annotations": {LOCAL_VOLUME_NODE: "n1"}, "finalizers": [LOCAL_VOLUME_DIRECTORY]},
            "spec": {"persistentVolumeReclaimPolicy": "Delete"},
        }))));
        let volumes = |node: &str| {
            let set = AssignmentSet::of(&world, node);
            let volumes = set.objects.into_keys().filter(|(kind, _)| *kind != AssignedKind::Pod);
            volumes.map(|(kind, key)| (kind, key.name)).collect::<Vec<_>>()
        };
        let (used, removed) = (AssignedKind::PersistentVolume, AssignedKind::RemovedVolume);
        assert_eq!(volumes("n1"), [(used, "a".to_owned()), (removed, "old".to_owned())]);
        assert_eq!(volumes("n2"), [(used, "b".to_owned())]);
    }

    /// Invariant I6.
    #[test]
    fn a_node_gets_what_drivers_need_for_its_volumes() {
        let (mut world, mut revision) = (World::new(), 0);
        let mut put = |object: Arc<dyn Object>| {
            revision += 1;
            world.apply(Mutation::Put(object), revision);
            AssignmentSet::of(&world, "n1")
        };
        put(Arc::new(decoded::<CsiDriver>(
            &json!({"metadata": {"name": "disks"}, "spec": {}}),
        )));
        for name in ["stage", "other", "inline"] {
            let secret = json!({"metadata": {"name": name, "namespace": "default"}});
            put(Arc::new(decoded::<Secret>(&secret)));
        }
        put(Arc::new(decoded::<PersistentVolumeClaim>(&json!({
            "metadata": {"name": "a", "namespace": "default", "uid": "a", "annotations": {BIND_COMPLETED: "yes"}},
            "spec": {"volumeName": "a"},
        }))));
        put(Arc::new(decoded::<PersistentVolume>(&json!({
            "metadata": {"name": "a"},
            "spec": {
                "claimRef": {"namespace": "default", "name": "a", "uid": "a"},
                "csi": {"driver": "disks", "volumeHandle": "1",
                    "nodeStageSecretRef": {"namespace": "default", "name": "stage"}},
            },
        }))));
        for node in ["n1", "n2"] {
            put(Arc::new(decoded::<VolumeAttachment>(&json!({
                "metadata": {"name": format!("to-{node}")},
                "spec": {"attacher": "disks", "nodeName": node, "source": {"persistentVolumeName": "a"}},
            }))));
        }
        let pod = decoded::<Pod>(&json!({
            "metadata": {"name": "web", "namespace": "default", "uid": "web"},
            "spec": {"nodeName": "n1", "containers": [], "volumes": [
                {"name": "data", "persistentVolumeClaim": {"claimName": "a"}},
                {"name": "inline", "csi": {"driver": "disks", "nodePublishSecretRef": {"name": "inline"}}},
            ]},
        }));
        let names = |set: AssignmentSet| {
            let others = set.objects.into_keys().filter(|(kind, _)| *kind != AssignedKind::Pod);
            others.map(|(kind, key)| (kind, key.name)).collect::<Vec<_>>()
        };
        let expected = |kind: AssignedKind, name: &str| (kind, name.to_owned());
        let mut all = vec![
            expected(AssignedKind::Secret, "inline"),
            expected(AssignedKind::Secret, "stage"),
            expected(AssignedKind::PersistentVolume, "a"),
            expected(AssignedKind::PersistentVolumeClaim, "a"),
            expected(AssignedKind::CsiDriver, "disks"),
        ];
        assert_eq!(names(put(Arc::new(pod))), all);
        let node = json!({"metadata": {"name": "n1"}, "status": {"volumesInUse": ["kubernetes.io/csi/disks^1"]}});
        all.push(expected(AssignedKind::VolumeAttachment, "to-n1"));
        assert_eq!(names(put(Arc::new(decoded::<Node>(&node)))), all);
        let source = CsiPersistentVolumeSource {
            driver: "disks".to_owned(),
            volume_handle: "1".to_owned(),
            ..Default::default()
        };
        let name = storage::attachment_name(&source, "n1");
        let of_twin = decoded::<VolumeAttachment>(&json!({
            "metadata": {"name": name},
            "spec": {"attacher": "disks", "nodeName": "n1", "source": {"persistentVolumeName": "twin"}},
        }));
        assert!(names(put(Arc::new(of_twin))).contains(&expected(AssignedKind::VolumeAttachment, &name)));
    }

    #[test]
    fn a_node_gets_the_claims_of_ephemeral_volumes() {
        let claim = decoded::<PersistentVolumeClaim>(&json!({
            "metadata": {"name": "web-data", "namespace": "default", "uid": "claim"},
            "spec": {},
        }));
        let pod = decoded::<Pod>(&json!({
            "metadata": {"name": "web", "namespace": "default", "uid": "web"},
            "spec": {"nodeName": "n1", "containers": [], "volumes": [
                {"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}},
            ]},
        }));
        let mut world = World::new();
        world.apply(Mutation::Put(Arc::new(claim)), 1);
        world.apply(Mutation::Put(Arc::new(pod)), 2);
        let key = ObjectKey::new("default", "web-data");
        let is_sent = |node: &str| AssignmentSet::of(&world, node).contains(AssignedKind::PersistentVolumeClaim, &key);
        assert!(is_sent("n1"));
        assert!(!is_sent("n2"));
    }

    #[test]
    fn a_node_gets_no_volume_whose_affinity_excludes_it() {
        let rule = json!({"key": "rack", "operator": "In", "values": ["a"]});
        let volume: PersistentVolume = decoded(&json!({"metadata": {"name": "a"}, "spec": {
            "claimRef": {"namespace": "default", "name": "a", "uid": "a"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}},
        }}));
        let claim: PersistentVolumeClaim = decoded(&json!({
            "metadata": {"name": "a", "namespace": "default", "uid": "a", "annotations": {BIND_COMPLETED: "yes"}},
            "spec": {"volumeName": "a"},
        }));
        let pod: Pod = decoded(&json!({
            "metadata": {"name": "web", "namespace": "default", "uid": "web"},
            "spec": {"nodeName": "n1", "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "a"}}]},
        }));
        let mut world = World::new();
        world.apply(Mutation::Put(Arc::new(volume)), 1);
        world.apply(Mutation::Put(Arc::new(claim)), 2);
        world.apply(Mutation::Put(Arc::new(pod)), 3);
        let mut sent = SentSet::default();
        // A volume in use stays when the label changes.
        for (revision, rack, expected) in [(4, "b", false), (5, "a", true), (6, "b", true)] {
            let meta = json!({"name": "n1", "resourceVersion": revision.to_string(), "labels": {"rack": rack}});
            world.apply(
                Mutation::Put(Arc::new(decoded::<Node>(&json!({"metadata": meta})))),
                revision,
            );
            let set = sent.following(&world, "n1");
            let is_sent = set.contains(AssignedKind::PersistentVolume, &ObjectKey::new("", "a"));
            sent.advance_to(set, false);
            assert_eq!(is_sent, expected, "{rack}");
        }
    }

    fn decoded<K: Kind>(json: &Value) -> K {
        decode_value(json).expect("an object").value
    }

    #[test]
    fn a_node_gets_the_runtime_classes_of_its_pods() {
        let mut world = World::new();
        for (revision, name) in [(1, "used"), (2, "other")] {
            let class: RuntimeClass = decoded(&json!({"metadata": {"name": name}, "handler": name}));
            world.apply(Mutation::Put(Arc::new(class)), revision);
        }
        let pod: Pod = decoded(&json!({
            "metadata": {"name": "web", "namespace": "default", "uid": "u"},
            "spec": {"nodeName": "n1", "containers": [], "runtimeClassName": "used"},
        }));
        world.apply(Mutation::Put(Arc::new(pod)), 3);
        let keys: Vec<_> = AssignmentSet::of(&world, "n1").objects.into_keys().collect();
        assert!(keys.contains(&(AssignedKind::RuntimeClass, ObjectKey::new("", "used"))));
        assert_eq!(keys.len(), 2, "{keys:?}");
    }

    #[test]
    fn a_node_gets_the_trust_bundles_that_its_pods_select() {
        let mut world = World::new();
        for (revision, name) in [(1, "named"), (2, "example.com:a:1"), (3, "other")] {
            let signer = if name.contains(':') { "example.com/a" } else { "" };
            let bundle: ClusterTrustBundle =
                decoded(&json!({"metadata": {"name": name}, "spec": {"signerName": signer}}));
            world.apply(Mutation::Put(Arc::new(bundle)), revision);
        }
        let pod: Pod = decoded(&json!({
            "metadata": {"name": "web", "namespace": "default", "uid": "u"},
            "spec": {"nodeName": "n1", "containers": [], "volumes": [{"name": "trust", "projected": {"sources": [
                {"clusterTrustBundle": {"name": "named", "path": "a"}},
                {"clusterTrustBundle": {"signerName": "example.com/a", "labelSelector": {}, "path": "b"}},
            ]}}]},
        }));
        world.apply(Mutation::Put(Arc::new(pod)), 4);
        let keys = AssignmentSet::of(&world, "n1").objects.into_keys();
        let bundles = keys.filter(|(kind, _)| *kind == AssignedKind::ClusterTrustBundle);
        let names: Vec<_> = bundles.map(|(_, key)| key.name).collect();
        assert_eq!(names, ["example.com:a:1", "named"]);
    }

    #[test]
    fn a_node_is_told_what_is_new_and_what_is_gone() {
        let uids = |uids: &[&str]| uids.iter().map(|uid| (*uid).to_owned()).collect::<Vec<_>>();
        let mut set = SentSet::default();
        assert_eq!(told(&mut set, set_of("a", "1")), Some((uids(&["a"]), uids(&[]))));
        assert_eq!(told(&mut set, set_of("a", "1")), None);
        assert_eq!(told(&mut set, set_of("a", "2")), Some((uids(&["a"]), uids(&[]))));
        // Another pod has its name: nodes know pods by uid.
        assert_eq!(told(&mut set, set_of("b", "3")), Some((uids(&["b"]), uids(&["a"]))));
        let nothing = AssignmentSet::default();
        assert_eq!(told(&mut set, nothing), Some((uids(&[]), uids(&["b"]))));
    }

    #[test]
    fn a_difference_keeps_no_old_version_and_continues_with_assigned_ones() {
        let id = |name: &str| (AssignedKind::Secret, ObjectKey::new("default", name));
        let secret = |version: &str| -> Arc<dyn Object> {
            Arc::new(decoded::<Secret>(&json!({"metadata": {"resourceVersion": version}})))
        };
        let set_with = |names: &[&str], object: &Arc<dyn Object>| AssignmentSet {
            revision: 1,
            objects: names.iter().map(|name| (id(name), Arc::clone(object))).collect(),
            ..AssignmentSet::default()
        };
        let (old, new, mut sent) = (secret("1"), secret("2"), SentSet::default());
        let difference = sent.advance_to(set_with(&["a", "b"], &old), true).expect("complete");
        assert_eq!((difference.upserts.len(), Arc::strong_count(&old)), (2, 1));
        drop(old);
        let found = sent.object(&id("a"), |_| set_with(&["a"], &new)).expect("assigned");
        assert_eq!(found.metadata().resource_version, "2");
        assert!(sent.object(&id("b"), |_| set_with(&["a"], &new)).is_none());
        let next = sent.advance_to(set_with(&["a"], &new), false).expect("changed");
        assert_eq!((next.upserts, next.removals.len()), (vec![id("a")], 1));
    }

    #[test]
    fn configuration_beyond_the_share_of_a_namespace_is_withheld() {
        let within = |bytes_max: usize| {
            let mut set = AssignmentSet::default();
            for (namespace, name) in [("large", "a"), ("large", "b"), ("small", "c")] {
                let map: Arc<dyn Object> = Arc::new(decoded::<ConfigMap>(&json!({
                    "metadata": {"namespace": namespace, "name": name, "uid": name, "resourceVersion": "1"},
                    "data": {"key": "v".repeat(1_000)},
                })));
                set.objects
                    .insert((AssignedKind::ConfigMap, ObjectKey::new(namespace, name)), map);
            }
            set.withhold_beyond(bytes_max);
            set
        };
        let set = within(2_000);
        let marks = set
            .objects
            .values()
            .map(|object| object.metadata().annotations.contains_key(WITHHELD_ANNOTATION));
        assert_eq!(marks.collect::<Vec<_>>(), [false, true, false]);
        let (first, mut set) = (set, SentSet::default());
        set.advance_to(first, true);
        assert_eq!(told(&mut set, within(2_000)), None);
        assert_eq!(told(&mut set, within(4_000)), Some((vec!["b".to_owned()], Vec::new())));
    }

    #[test]
    fn a_full_set_names_an_undecodable_pod_until_it_is_gone() {
        let (mut world, mut sent) = (World::new(), SentSet::default());
        let (info, key) = (&Pod::INFO, ObjectKey::new("default", "web"));
        world.apply(Mutation::Unreadable { info, key: key.clone() }, 1);
        let first = sent
            .advance_to(AssignmentSet::of(&world, "n1"), true)
            .expect("complete");
        assert_eq!([&first.removals[0].name, &first.removals[0].uid], ["web", ""]);
        assert_eq!(told(&mut sent, AssignmentSet::of(&world, "n1")), None);
        world.apply(Mutation::Remove { info, key }, 2);
        let next = sent
            .advance_to(AssignmentSet::of(&world, "n1"), false)
            .expect("changed");
        assert!(next.complete && next.removals.is_empty());
    }
}
