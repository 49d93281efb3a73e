//! Index of objects by label, and by the fields that are searched often.
//!
//! A mark is a 64-bit hash of a label or field with its value. Two marks may collide, so lookups return candidates that
//! must be compared with the selector.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    net::IpAddr,
    ops::Bound,
    sync::Arc,
};

use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::{
    custom::CustomObject,
    kind::Kind as _,
    object::{Object, ObjectKey},
};
use trireme_proto::{
    api::{
        batch::v1::Job,
        core::v1::{Event, Pod, Service},
    },
    selector::{Condition, FieldSelector, LabelSelector},
};

use super::table::TypeKey;

/// Indexed fields by kind. Agents select their pods by node, and tools select events by object.
const FIELDS: &[(TypeKey, &[&str])] = &[
    (TypeKey::of(&Pod::INFO), &["spec.nodeName"]),
    (
        TypeKey::of(&Event::INFO),
        &["involvedObject.name", "involvedObject.uid"],
    ),
];

/// Sort of the marks for what a Service selects. Each Service carries one, for the first label of its selector.
const SELECTOR: &str = "selector";

/// Sorts of the marks for the cluster IPs and node ports of a Service.
const CLUSTER_IP: &str = "clusterIP";
const NODE_PORT: &str = "nodePort";

/// Sort of the mark of Jobs that can adopt any pod.
const MANUAL_SELECTOR: &str = "manualSelector";

/// Number of a selector's rarest terms whose objects are listed. Any one term finds all matching objects.
const TERMS_TRIED: usize = 4;

/// The index.
#[derive(Debug, Clone, Default)]
pub(super) struct Marks {
    kinds: BTreeMap<TypeKey, BTreeMap<u64, Carriers>>,
}

/// Objects that carry a mark. Most useful marks have one carrier.
#[derive(Debug, Clone)]
enum Carriers {
    One(Arc<ObjectKey>),
    Many(BTreeSet<Arc<ObjectKey>>),
}

impl Marks {
    /// Applies the change of one object.
    pub(super) fn update(
        &mut self,
        info: &'static KindInfo,
        key: &Arc<ObjectKey>,
        old: Option<&dyn Object>,
        new: Option<&dyn Object>,
    ) {
        if let (Some(old), Some(new)) = (old, new)
            && carry_the_same(info, old, new)
        {
            return;
        }
        let (before, after) = (marks_of(info, old), marks_of(info, new));
        let marks = self.kinds.entry(TypeKey::of(info)).or_default();
        for gone in before.difference(&after) {
            let is_last = marks.get_mut(gone).is_some_and(|carriers| carriers.remove(key));
            if is_last {
                marks.remove(gone);
            }
        }
        for come in after.difference(&before) {
            match marks.get_mut(come) {
                Some(carriers) => carriers.add(key),
                None => {
                    marks.insert(*come, Carriers::One(Arc::clone(key)));
                }
            }
        }
    }

    /// Implements [`World::candidates`](super::World::candidates).
    pub(super) fn candidates(
        &self,
        info: &KindInfo,
        namespace: &str,
        labels: &LabelSelector,
        fields: &FieldSelector,
        most: usize,
    ) -> Option<Vec<ObjectKey>> {
        let of_kind = self.kinds.get(&TypeKey::of(info));
        let mut fewest: Option<BTreeSet<&ObjectKey>> = None;
        let mut terms = wanted_marks(info, labels, fields);
        terms.sort_by_cached_key(|marks| {
            marks
                .iter()
                .filter_map(|mark| of_kind?.get(mark))
                .map(Carriers::len)
                .sum::<usize>()
        });
        for wanted in terms.into_iter().take(TERMS_TRIED) {
            let mut found = BTreeSet::new();
            for mark in wanted {
                let carriers = of_kind.and_then(|marks| marks.get(&mark));
                found.extend(
                    carriers
                        .into_iter()
                        .flat_map(|carriers| carriers.within(namespace, most + 1)),
                );
            }
            if found.len() <= most && fewest.as_ref().is_none_or(|fewest| found.len() < fewest.len()) {
                fewest = Some(found);
            }
        }
        fewest.map(|keys| keys.into_iter().cloned().collect())
    }

    /// Returns keys in a namespace that include those of all objects with these labels, sorted.
    pub(super) fn with_labels(&self, info: &KindInfo, namespace: &str, labels: &[(&str, &str)]) -> Vec<&ObjectKey> {
        let of_kind = self.kinds.get(&TypeKey::of(info));
        let carriers = labels
            .iter()
            .map(|(key, value)| of_kind?.get(&label_mark(key, value)))
            .min_by_key(|carriers| carriers.map_or(0, Carriers::len));
        let carriers = carriers.flatten();
        carriers.map_or_else(Vec::new, |carriers| carriers.within(namespace, usize::MAX))
    }

    /// Returns keys in a namespace that include those of all Services which select an object with these labels.
    pub(super) fn services_selecting(
        &self,
        namespace: &str,
        labels: &BTreeMap<String, String>,
    ) -> BTreeSet<&ObjectKey> {
        let Some(of_services) = self.kinds.get(&TypeKey::of(&Service::INFO)) else {
            return BTreeSet::new();
        };
        let carriers = labels
            .iter()
            .filter_map(|(key, value)| of_services.get(&mark(SELECTOR, key, value)));
        carriers
            .flat_map(|carriers| carriers.within(namespace, usize::MAX))
            .collect()
    }

    /// Returns keys that include those of all Services with a cluster IP.
    pub(super) fn services_with_address(&self, address: IpAddr) -> Vec<&ObjectKey> {
        self.services_with(mark(CLUSTER_IP, "", &address.to_string()))
    }

    /// Returns keys that include those of all Services with a node port.
    pub(super) fn services_with_node_port(&self, port: u16) -> Vec<&ObjectKey> {
        self.services_with(mark(NODE_PORT, "", &port.to_string()))
    }

    /// Returns keys in a namespace that include those of all Jobs with a manual selector, sorted.
    pub(super) fn jobs_with_manual_selector(&self, namespace: &str) -> Vec<&ObjectKey> {
        let of_jobs = self.kinds.get(&TypeKey::of(&Job::INFO));
        let carriers = of_jobs.and_then(|marks| marks.get(&mark(MANUAL_SELECTOR, "", "")));
        carriers.map_or_else(Vec::new, |carriers| carriers.within(namespace, usize::MAX))
    }

    fn services_with(&self, mark: u64) -> Vec<&ObjectKey> {
        let of_services = self.kinds.get(&TypeKey::of(&Service::INFO));
        let carriers = of_services.and_then(|marks| marks.get(&mark));
        carriers.map_or_else(Vec::new, |carriers| carriers.within("", usize::MAX))
    }
}

impl Carriers {
    fn add(&mut self, key: &Arc<ObjectKey>) {
        match self {
            Self::One(first) if first == key => {}
            Self::One(first) => *self = Self::Many(BTreeSet::from([Arc::clone(first), Arc::clone(key)])),
            Self::Many(keys) => {
                keys.insert(Arc::clone(key));
            }
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Many(keys) => keys.len(),
        }
    }

    /// Returns true if no carrier is left.
    fn remove(&mut self, key: &Arc<ObjectKey>) -> bool {
        match self {
            Self::One(first) => first == key,
            Self::Many(keys) => {
                keys.remove(key);
                keys.is_empty()
            }
        }
    }

    /// Returns the first `most` keys in a namespace, or in all if it is empty.
    fn within(&self, namespace: &str, most: usize) -> Vec<&ObjectKey> {
        let is_within = |key: &&ObjectKey| namespace.is_empty() || key.namespace == namespace;
        match self {
            Self::One(key) => Some(&**key).filter(is_within).into_iter().collect(),
            Self::Many(keys) => keys
                .range::<ObjectKey, _>((Bound::Included(&ObjectKey::new(namespace, "")), Bound::Unbounded))
                .map(|key| &**key)
                .take_while(is_within)
                .take(most)
                .collect(),
        }
    }
}

/// True if two versions of an object carry the same marks. This is common, because states change more often than
/// labels.
fn carry_the_same(info: &KindInfo, old: &dyn Object, new: &dyn Object) -> bool {
    let is_same = |path: &&str| old.selectable_field(path) == new.selectable_field(path);
    old.metadata().labels == new.metadata().labels
        && fields_of(info).iter().all(is_same)
        && kind_marks(old) == kind_marks(new)
}

/// Returns every mark of an object.
fn marks_of(info: &KindInfo, object: Option<&dyn Object>) -> BTreeSet<u64> {
    let Some(object) = object else {
        return BTreeSet::new();
    };
    let labels = &object.metadata().labels;
    let mut marks: BTreeSet<u64> = labels.iter().map(|(key, value)| label_mark(key, value)).collect();
    for path in fields_of(info) {
        let value = object.selectable_field(path).filter(|value| !value.is_empty());
        marks.extend(value.map(|value| field_mark(path, &value)));
    }
    marks.extend(kind_marks(object));
    marks
}

/// Returns the marks that only Jobs, Services and the excerpts of custom objects have.
fn kind_marks(object: &dyn Object) -> Vec<u64> {
    if let Some(custom) = object.as_any().downcast_ref::<CustomObject>() {
        return custom.label_hashes().to_vec();
    }
    let job = object.as_any().downcast_ref::<Job>();
    if job.and_then(|job| job.spec.as_ref()?.manual_selector) == Some(true) {
        return vec![mark(MANUAL_SELECTOR, "", "")];
    }
    let service = object.as_any().downcast_ref::<Service>();
    let Some(spec) = service.and_then(|service| service.spec.as_ref()) else {
        return Vec::new();
    };
    let selector = spec.selector.first_key_value();
    let selector = selector.map(|(key, value)| mark(SELECTOR, key, value));
    let addresses = spec.cluster_ips.iter().chain([&spec.cluster_ip]);
    let addresses = addresses.filter_map(|address| address.parse::<IpAddr>().ok());
    let ports = spec.ports.iter().map(|port| port.node_port);
    let ports = ports.chain([spec.health_check_node_port]).filter(|port| *port != 0);
    let addresses = addresses.map(|address| mark(CLUSTER_IP, "", &address.to_string()));
    let ports = ports.map(|port| mark(NODE_PORT, "", &port.to_string()));
    selector.into_iter().chain(addresses).chain(ports).collect()
}

/// Implements [`World::tells`](super::World::tells).
pub(super) fn tell(info: &KindInfo, labels: &LabelSelector, fields: &FieldSelector) -> bool {
    !wanted_marks(info, labels, fields).is_empty()
}

/// Returns for each indexed requirement the marks of which an object must carry one.
fn wanted_marks(info: &KindInfo, labels: &LabelSelector, fields: &FieldSelector) -> Vec<Vec<u64>> {
    let of_labels = labels
        .requirements()
        .iter()
        .filter_map(|wanted| match &wanted.condition {
            Condition::In(values) => Some(
                values
                    .iter()
                    .map(|value| label_mark(&wanted.key, value))
                    .collect::<Vec<u64>>(),
            ),
            _ => None,
        });
    let of_fields = fields.requirements().iter().filter_map(|wanted| {
        let is_told = wanted.equal && !wanted.value.is_empty() && fields_of(info).contains(&wanted.path.as_str());
        is_told.then(|| vec![field_mark(&wanted.path, &wanted.value)])
    });
    of_labels.chain(of_fields).collect()
}

fn fields_of(info: &KindInfo) -> &'static [&'static str] {
    let of_kind = FIELDS.iter().find(|(kind, _)| *kind == TypeKey::of(info));
    of_kind.map_or(&[][..], |(_, fields)| *fields)
}

pub(super) fn label_mark(key: &str, value: &str) -> u64 {
    mark("label", key, value)
}

fn field_mark(path: &str, value: &str) -> u64 {
    mark("field", path, value)
}

fn mark(what: &str, name: &str, value: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (what, name, value).hash(&mut hasher);
    hasher.finish()
}
