//! Objects of one kind, by namespace and name.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    ops::Bound,
    sync::Arc,
};

use slab::Slab;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::object::{Object, ObjectKey};

/// Identifies a kind's table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeKey {
    /// Plural resource name. It comes first because it nearly always decides a comparison.
    pub plural: &'static str,
    /// API group.
    pub group: &'static str,
}

/// The objects of one kind.
#[derive(Debug, Clone)]
pub struct Table {
    info: &'static KindInfo,
    objects: Slab<Arc<dyn Object>>,
    /// Index of each object. A search in the ordered map takes ten times as long with 100,000 keys, because most of
    /// them are not in the processor's caches.
    places: HashMap<Arc<ObjectKey>, usize>,
    /// The same indexes, sorted by key.
    ordered: BTreeMap<Arc<ObjectKey>, usize>,
    change_count: u64,
}

impl TypeKey {
    /// Returns the key of a kind's table.
    pub const fn of(info: &KindInfo) -> Self {
        Self {
            plural: info.plural,
            group: info.group,
        }
    }
}

impl Table {
    pub(super) fn new(info: &'static KindInfo) -> Self {
        Self {
            info,
            objects: Slab::new(),
            places: HashMap::new(),
            ordered: BTreeMap::new(),
            change_count: 0,
        }
    }

    /// Sets the kind's description. That of a custom kind changes with its definition.
    pub(super) fn show_as(&mut self, info: &'static KindInfo) {
        self.info = info;
    }

    /// Returns the kind.
    pub fn info(&self) -> &'static KindInfo {
        self.info
    }

    /// Returns the number of objects.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Returns the number of changes so far.
    pub(super) fn change_count(&self) -> u64 {
        self.change_count
    }

    /// True if the table has no objects.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Returns one object.
    pub fn get(&self, key: &ObjectKey) -> Option<&Arc<dyn Object>> {
        self.places.get(key).map(|place| &self.objects[*place])
    }

    /// Returns the objects of one namespace, or of all if it is empty, sorted by namespace and name.
    pub fn list<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Arc<dyn Object>> {
        let start = ObjectKey::new(namespace, "");
        self.ordered
            .range::<ObjectKey, _>((Bound::Included(&start), Bound::Unbounded))
            .take_while(move |(key, _)| namespace.is_empty() || key.namespace == namespace)
            .map(|(_, place)| &self.objects[*place])
    }

    /// Inserts or removes an object. Returns the shared key and the previous object.
    pub(super) fn set(
        &mut self,
        key: Arc<ObjectKey>,
        new: Option<Arc<dyn Object>>,
    ) -> (Arc<ObjectKey>, Option<Arc<dyn Object>>) {
        self.change_count += 1;
        match (self.places.entry(key), new) {
            // The entry keeps its first key, so the indexes share it and no version needs a copy.
            (Entry::Occupied(entry), Some(object)) => {
                let old = std::mem::replace(&mut self.objects[*entry.get()], object);
                (Arc::clone(entry.key()), Some(old))
            }
            (Entry::Occupied(entry), None) => {
                let (key, place) = entry.remove_entry();
                self.ordered.remove(&key);
                (key, Some(self.objects.remove(place)))
            }
            (Entry::Vacant(entry), Some(object)) => {
                let (key, place) = (Arc::clone(entry.key()), self.objects.insert(object));
                self.ordered.insert(Arc::clone(&key), place);
                entry.insert(place);
                (key, None)
            }
            (Entry::Vacant(entry), None) => (entry.into_key(), None),
        }
    }
}
