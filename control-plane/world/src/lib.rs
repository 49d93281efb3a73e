//! In-memory view of the cluster for the leader's loops: all objects at one revision, with indexes.
//!
//! Every server keeps a `World` up to date from its own replica, so a new leader starts warm. Only [`World::apply`]
//! changes it, in the order of the store. Reads never block and never fail.
//!
//! Pods are stored as excerpts ([`take_excerpt`]), without the fields that only their nodes need.
//!
//! All tables and indexes show the same revision. Controllers rely on that, and so need no expectations (I8). A
//! revision that changed several objects is complete once all its changes are applied; the control plane reconciles
//! only between revisions.
//!
//! The crate also has the `Controller` trait and what is derived from a `World`, such as network state and state metrics.

pub mod account_tokens;
pub mod bootstrap_tokens;
mod configuration;
pub mod controller;
mod device_usage;
mod endpoint_slices;
pub mod eviction_rate;
mod excerpt;
mod health;
mod index;
mod late_pods;
mod marks;
pub mod network;
mod node_changes;
mod node_index;
mod reported_usage;
mod scaling_history;
mod served_metrics;
pub mod state_metrics;
pub mod storage;
mod storage_index;
mod table;
mod usage;
mod zones;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::{
    Catalogue,
    facts::{configuration::ConfigurationKind, owners},
    kind::{Kind, metadata_of},
    object::{Object, ObjectKey},
};
use trireme_proto::{
    api::{
        apiextensions::v1::CustomResourceDefinition,
        apiregistration::v1::ApiService,
        batch::v1::Job,
        core::v1::{Namespace, Node, Pod, Service},
        meta::v1::Time,
    },
    selector::{FieldSelector, LabelSelector},
};

pub use self::{
    device_usage::{DeviceUsage, device_id},
    excerpt::{owns_ingress, take_excerpt},
    health::{NodeHealthBook, SignKind, SignOfLife},
    reported_usage::ReportedUsage,
    scaling_history::{ScalingHistory, SizeAt},
    served_metrics::{MetricQuery, MetricValue, ServedMetrics},
    storage_index::attached_volume,
    table::{Table, TypeKey},
    usage::{HostPort, NodeUsage, PodRequest, Resources, need_the_same},
    zones::{Zone, ZoneNodes, Zones, unready_since},
};
use self::{index::Index, marks::Marks, storage_index::StorageIndex};

/// One change from the store's history.
#[derive(Debug, Clone)]
pub enum Mutation {
    /// The object was created or updated.
    Put(Arc<dyn Object>),
    /// The object was deleted.
    Remove {
        /// Kind.
        info: &'static KindInfo,
        /// Key.
        key: ObjectKey,
    },
    /// The object exists, but its stored form cannot be decoded. The world keeps the last decoded version and marks the
    /// key as unreadable, so that nothing is deleted because it seems to be missing.
    Unreadable {
        /// Kind.
        info: &'static KindInfo,
        /// Key.
        key: ObjectKey,
    },
}

/// Effect of a mutation on one object.
#[derive(Debug, Clone)]
pub struct Change {
    /// The kind of the object.
    pub info: &'static KindInfo,
    /// The key of the object.
    pub key: ObjectKey,
    /// Object before the change; `None` if it is new.
    pub old: Option<Arc<dyn Object>>,
    /// Object after the change; `None` if it was deleted.
    pub new: Option<Arc<dyn Object>>,
}

/// All objects at one revision, with the indexes that the loops need. A clone shares the objects.
#[derive(Debug, Clone, Default)]
pub struct World {
    /// Liveness of the nodes. It is not part of the store: the leader updates it (see [`NodeHealthBook`]), and only the
    /// node lifecycle controller reads it.
    pub node_health: NodeHealthBook,
    /// Certificate of the cluster's authority, PEM. It is not part of the store: each server has it in a file.
    pub root_certificate: String,
    /// CPU and memory that the nodes report. Only the leader's world has it, for the autoscaler.
    pub reported_usage: ReportedUsage,
    /// Metrics that other API servers report. Only the leader's world has them, for the autoscaler.
    pub served_metrics: ServedMetrics,
    /// Recent decisions of the autoscalers. Only the leader's world has them.
    pub scaling_histories: BTreeMap<ObjectKey, ScalingHistory>,
    revision: i64,
    /// Kinds by the definitions among the objects.
    kinds: Arc<Catalogue>,
    tables: BTreeMap<TypeKey, Table>,
    index: Index,
    marks: Marks,
    storage: StorageIndex,
    device_usage: DeviceUsage,
    zones: Zones,
    node_index: node_index::NodeIndex,
    late_pods: late_pods::LatePods,
    unreadable: BTreeSet<(TypeKey, ObjectKey)>,
}

impl Change {
    /// Returns the object before and after the change, if it is a `K`.
    pub fn of<K: Kind>(&self) -> Option<(Option<&K>, Option<&K>)> {
        if TypeKey::of(self.info) != TypeKey::of(&K::INFO) {
            return None;
        }
        Some((
            self.old.as_deref().and_then(|object| object.downcast_ref()),
            self.new.as_deref().and_then(|object| object.downcast_ref()),
        ))
    }

    /// True if the excerpt of a pod changed only in its version. No controller decides differently after such a change, and
    /// a reconcile of the pod's owner would read all its pods.
    pub fn is_only_pod_version(&self) -> bool {
        let Some((Some(old), Some(new))) = self.of::<Pod>() else {
            return false;
        };
        let unversioned = |pod: &Pod| {
            let mut meta = metadata_of(pod).clone();
            meta.resource_version.clear();
            meta
        };
        old.status == new.status && old.spec == new.spec && unversioned(old) == unversioned(new)
    }

    /// Returns the object after the change, or before it if it was deleted.
    pub fn latest(&self) -> &dyn Object {
        self.new
            .as_deref()
            .or(self.old.as_deref())
            .expect("a change has at least one side")
    }
}

impl World {
    /// Makes an empty world at revision 0.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the last applied revision.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Applies one mutation of `revision`. Returns `None` if nothing visible changed: a missing object was removed, or
    /// the object is unreadable.
    pub fn apply(&mut self, mutation: Mutation, revision: i64) -> Option<Change> {
        self.advance(revision);
        let (info, key, new) = match mutation {
            Mutation::Put(object) => (object.info(), Arc::new(object.key()), Some(object)),
            Mutation::Remove { info, key } => (info, Arc::new(key), None),
            Mutation::Unreadable { info, key } => {
                if TypeKey::of(info) == TypeKey::of(&Node::INFO) {
                    self.forget_late_pods();
                }
                self.unreadable.insert((TypeKey::of(info), key));
                return None;
            }
        };
        let was_unreadable =
            !self.unreadable.is_empty() && self.unreadable.remove(&(TypeKey::of(info), (*key).clone()));
        let table = self.tables.entry(TypeKey::of(info)).or_insert_with(|| Table::new(info));
        table.show_as(info);
        let (key, old) = table.set(key, new.clone());
        if old.is_none() && new.is_none() {
            return None;
        }
        self.index.update(info, &key, old.as_deref(), new.as_deref());
        self.marks.update(info, &key, old.as_deref(), new.as_deref());
        let change = Change {
            info,
            key: (*key).clone(),
            old,
            new,
        };
        if let Some((old, new)) = change.of::<Node>() {
            self.zones.update(old, new);
            self.node_index.update(old, new);
        }
        if let Some((_, new)) = change.of::<CustomResourceDefinition>()
            && let Some(kinds) = self.kinds.after(&change.key.name, new)
        {
            self.kinds = Arc::new(kinds);
        }
        if let Some((_, new)) = change.of::<ApiService>()
            && let Some(kinds) = self.kinds.after_service(&change.key.name, new)
        {
            self.kinds = Arc::new(kinds);
        }
        self.storage.update(&change);
        self.device_usage.update(&change);
        self.update_late_pods(&change, was_unreadable);
        Some(change)
    }

    /// Replaces the history of an autoscaler. An empty one is removed.
    pub fn set_scaling_history(&mut self, autoscaler: &ObjectKey, history: ScalingHistory) {
        if history == ScalingHistory::default() {
            self.scaling_histories.remove(autoscaler);
        } else {
            self.scaling_histories.insert(autoscaler.clone(), history);
        }
    }

    /// Marks `revision` as applied although it changed no API object.
    pub fn advance(&mut self, revision: i64) {
        self.revision = self.revision.max(revision);
    }

    /// Returns all kinds: the compiled ones, and those of the definitions in this world.
    pub fn kinds(&self) -> &Arc<Catalogue> {
        &self.kinds
    }

    /// Returns one object.
    pub fn get<K: Kind>(&self, key: &ObjectKey) -> Option<&K> {
        self.get_object(&K::INFO, key).and_then(|object| object.downcast_ref())
    }

    /// True if the namespace is being deleted or does not exist: nothing may be created in it.
    pub fn is_namespace_closed(&self, namespace: &str) -> bool {
        self.get::<Namespace>(&ObjectKey::new("", namespace))
            .is_none_or(owners::is_terminating)
    }

    /// Returns one object of a kind known only at run time.
    pub fn get_object(&self, info: &KindInfo, key: &ObjectKey) -> Option<&Arc<dyn Object>> {
        self.tables.get(&TypeKey::of(info))?.get(key)
    }

    /// True if the key holds an object that cannot be decoded. It exists although the world does not show it.
    pub fn is_unreadable(&self, info: &KindInfo, key: &ObjectKey) -> bool {
        self.unreadable.contains(&(TypeKey::of(info), key.clone()))
    }

    /// Returns the keys of the objects of a kind that cannot be decoded.
    pub fn unreadable_keys<K: Kind>(&self) -> impl Iterator<Item = &ObjectKey> {
        let of_kind = self
            .unreadable
            .iter()
            .filter(|(kind, _)| *kind == TypeKey::of(&K::INFO));
        of_kind.map(|(_, key)| key)
    }

    /// True if the namespace contains an object that cannot be decoded.
    pub fn has_unreadable_in(&self, namespace: &str) -> bool {
        self.unreadable.iter().any(|(_, key)| key.namespace == namespace)
    }

    /// Returns the objects of one namespace, or of all if it is empty, sorted by namespace and name.
    pub fn list<'a, K: Kind>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a K> {
        self.list_objects(&K::INFO, namespace)
            .filter_map(|object| object.downcast_ref())
    }

    /// Like [`World::list`], for a kind known only at run time.
    pub fn list_objects<'a>(
        &'a self,
        info: &KindInfo,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a Arc<dyn Object>> {
        self.tables
            .get(&TypeKey::of(info))
            .into_iter()
            .flat_map(move |table| table.list(namespace))
    }

    /// Returns the number of objects of a kind.
    pub fn count<K: Kind>(&self) -> usize {
        self.tables.get(&TypeKey::of(&K::INFO)).map_or(0, Table::len)
    }

    /// Returns a number that grows with every change of an object of this kind.
    pub fn change_count<K: Kind>(&self) -> u64 {
        self.tables.get(&TypeKey::of(&K::INFO)).map_or(0, Table::change_count)
    }

    /// Returns every table, sorted by group and plural name.
    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.tables.values()
    }

    /// True if indexes can find the objects that two selectors match. This needs an equality requirement on a label or
    /// on an indexed field.
    pub fn tells(info: &KindInfo, labels: &LabelSelector, fields: &FieldSelector) -> bool {
        marks::tell(info, labels, fields)
    }

    /// Returns keys of at most `most` objects, in any order, that include all objects which two selectors match. An
    /// empty namespace means all. Returns `None` if there may be more, or if the indexes cannot [tell](Self::tells).
    pub fn candidates(
        &self,
        info: &KindInfo,
        namespace: &str,
        labels: &LabelSelector,
        fields: &FieldSelector,
        most: usize,
    ) -> Option<Vec<ObjectKey>> {
        self.marks.candidates(info, namespace, labels, fields, most)
    }

    /// Returns objects of kind `K` in a namespace, or in all if it is empty. Among them are all that the selector matches.
    pub fn perhaps_selected<'a, K: Kind>(&'a self, namespace: &'a str, selector: &LabelSelector) -> Vec<&'a K> {
        let (fields, most) = (FieldSelector::default(), self.count::<K>());
        match self.candidates(&K::INFO, namespace, selector, &fields, most) {
            Some(keys) => keys.iter().filter_map(|key| self.get(key)).collect(),
            None => self.list(namespace).collect(),
        }
    }

    /// Returns the objects of kind `K` in a namespace that have all of these labels, sorted by name. Without any label, there is
    /// none.
    pub fn with_labels<'a, K: Kind>(&'a self, namespace: &str, labels: &[(&str, &str)]) -> Vec<&'a K> {
        let keys = self.marks.with_labels(&K::INFO, namespace, labels);
        let objects = keys.into_iter().filter_map(|key| self.get::<K>(key));
        let has_all = |object: &&K| {
            let own = object.metadata().map(|meta| &meta.labels);
            own.is_some_and(|own| {
                labels
                    .iter()
                    .all(|(key, value)| own.get(*key).is_some_and(|own| own == value))
            })
        };
        objects.filter(has_all).collect()
    }

    /// Returns Services of a namespace, among them all that select a pod with these labels.
    pub fn services_selecting<'a>(&'a self, namespace: &str, labels: &BTreeMap<String, String>) -> Vec<&'a Service> {
        let keys = self.marks.services_selecting(namespace, labels);
        keys.into_iter().filter_map(|key| self.get(key)).collect()
    }

    /// Returns Services, among them all that have this cluster IP.
    pub fn services_with_address(&self, address: IpAddr) -> Vec<&Service> {
        let keys = self.marks.services_with_address(address);
        keys.into_iter().filter_map(|key| self.get(key)).collect()
    }

    /// Returns Services, among them all that have this node port.
    pub fn services_with_node_port(&self, port: u16) -> Vec<&Service> {
        let keys = self.marks.services_with_node_port(port);
        keys.into_iter().filter_map(|key| self.get(key)).collect()
    }

    /// Returns the object with a uid, of any kind.
    pub fn by_uid(&self, uid: &str) -> Option<&Arc<dyn Object>> {
        let (info, key) = self.index.by_uid(uid)?;
        self.get_object(info, key)
    }

    /// Returns all objects that have `uid` as an owner, sorted by kind and key.
    pub fn owned_by<'a>(&'a self, uid: &str) -> impl Iterator<Item = &'a Arc<dyn Object>> {
        self.index
            .owned_by(uid)
            .filter_map(|(info, key)| self.get_object(info, key))
    }

    /// Returns the objects of kind `K` whose controller is `uid`, sorted by key. Objects outside the owner's namespace do
    /// not count: their users can name any uid.
    pub fn controlled_by<'a, K: Kind>(&'a self, uid: &'a str) -> impl Iterator<Item = &'a K> {
        let namespace = self.index.by_uid(uid).map_or("", |(_, key)| key.namespace.as_str());
        self.index
            .owned_of_kind(uid, TypeKey::of(&K::INFO))
            .filter(move |key| namespace.is_empty() || key.namespace == namespace)
            .filter_map(move |key| self.get(key))
            .filter(move |object: &&K| owners::is_controlled_by(metadata_of(*object), uid))
    }

    /// Returns every uid that an object names as its owner.
    pub fn owner_uids(&self) -> impl Iterator<Item = &str> {
        self.index.owner_uids()
    }

    /// Returns the objects of kind `K` in a namespace that have no controller. Indexed for pods, ReplicaSets and
    /// ControllerRevisions, which controllers adopt.
    pub fn without_controller<'a, K: Kind>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a K> {
        self.index
            .without_controller(TypeKey::of(&K::INFO), namespace)
            .filter_map(|key| self.get(key))
    }

    /// Returns pods in a namespace that have no controller, sorted by name. Among them are all that have these labels.
    pub fn orphaned_pods<'a>(&'a self, namespace: &'a str, labels: Option<&BTreeMap<String, String>>) -> Vec<&'a Pod> {
        let labels = labels.into_iter().flatten();
        let labels: Vec<(&str, &str)> = labels.map(|(key, value)| (key.as_str(), value.as_str())).collect();
        let mut all = self.without_controller(namespace).peekable();
        if labels.is_empty() || all.peek().is_none() {
            return all.collect();
        }
        let mut found = self.with_labels::<Pod>(namespace, &labels);
        found.retain(|pod| owners::controller_of(metadata_of(*pod)).is_none());
        found
    }

    /// Returns Jobs of a namespace, among them all whose selector a user has written, sorted by name.
    pub fn jobs_with_manual_selector<'a>(&'a self, namespace: &str) -> Vec<&'a Job> {
        let keys = self.marks.jobs_with_manual_selector(namespace);
        keys.into_iter().filter_map(|key| self.get(key)).collect()
    }

    /// Returns the pods bound to a node, sorted by key.
    pub fn pods_on_node<'a>(&'a self, node: &str) -> impl Iterator<Item = &'a Pod> {
        self.index.pods_on_node(node).filter_map(|key| self.get(key))
    }

    /// Returns the names of the nodes whose pods name a Secret or a ConfigMap, even if it does not exist.
    pub fn nodes_using(&self, kind: ConfigurationKind, key: ObjectKey) -> impl Iterator<Item = &str> {
        self.index.configuration_users().nodes(kind, key)
    }

    /// Returns the names of all nodes with bound pods, even if the Node object does not exist.
    pub fn nodes_with_pods(&self) -> impl Iterator<Item = &str> {
        self.index.nodes_with_pods()
    }

    /// Returns the pods that are neither bound nor finished, sorted by key. Includes pods that are being deleted and
    /// pods of other schedulers.
    pub fn pending_pods(&self) -> impl Iterator<Item = &Pod> {
        self.index.pending_pods().filter_map(|key| self.get(key))
    }

    /// Returns the unfinished bound pods with affinity terms to other pods, sorted by key.
    pub fn pods_with_affinity(&self) -> impl Iterator<Item = &Pod> {
        self.index.pods_with_affinity().filter_map(|key| self.get(key))
    }

    /// Returns the pods that name a PodGroup, sorted by key. The group may not exist.
    pub fn pods_of_group(&self, group: &ObjectKey) -> impl Iterator<Item = &Pod> {
        self.index.pods_of_group(group).filter_map(|key| self.get(key))
    }

    /// Returns the names of a zone's nodes whose `Ready` condition is not `True`, each with the time since then, the earliest first.
    pub fn unready_nodes(&self, zone: &Zone) -> impl DoubleEndedIterator<Item = (Time, &str)> {
        self.node_index.unready(zone)
    }

    /// Returns the last pod range of any node that begins within or before `range`.
    pub fn last_pod_range(&self, range: &ipnet::IpNet) -> Option<ipnet::IpNet> {
        self.node_index.last_pod_range(range)
    }

    /// Returns the number of ready nodes in each zone.
    pub fn zones(&self) -> &Zones {
        &self.zones
    }

    /// Returns the resources used by the unfinished pods of a node, or `None` if there are none.
    pub fn node_usage(&self, node: &str) -> Option<&NodeUsage> {
        self.index.node_usage(node)
    }

    /// Returns what claims use of the devices of the cluster.
    pub fn device_usage(&self) -> &DeviceUsage {
        &self.device_usage
    }

    /// Returns the lowest priority of an unfinished pod on a node, or `None` if there is no such pod.
    pub fn lowest_running_priority(&self) -> Option<i32> {
        self.index.lowest_running_priority()
    }

    /// Returns the number of the latest change of any node or of its used resources, for
    /// [`changed_nodes`](Self::changed_nodes).
    pub fn latest_node_change(&self) -> u64 {
        self.index.node_changes().latest()
    }

    /// Returns the names of the nodes that changed after the change with this number, also of deleted ones. Returns
    /// `None` if they are not known; the reader must then read all nodes.
    pub fn changed_nodes(&self, since: u64) -> Option<impl Iterator<Item = &str>> {
        self.index.node_changes().since(since)
    }
}

#[cfg(test)]
mod tests;
