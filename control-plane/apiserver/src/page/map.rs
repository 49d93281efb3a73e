//! Makes the map of one object's relations from a snapshot of its namespace. Pure.
//!
//! Each edge brings a new item, so the map is a tree, also if owners name each other.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::{Value, json};
use trireme_base::limits::{
    MAP_CANDIDATES_MAX, MAP_COMPARED_MAX_BYTES, MAP_ITEMS_MAX, MAP_MEMBERS_MAX, MAP_OWNERS_MAX, MAP_UNGROUPED_MAX,
    PAGE_OWNER_DEPTH_MAX,
};
use trireme_diagnosis::relations::{relation, used_names};
use trireme_kinds::{
    facts::{owners, pods},
    object::{KindOps, Object, ObjectKey},
};
use trireme_proto::api::core::v1::Pod;

use super::{
    snapshot::Snapshot,
    summary::{counts, health, id_of, reference, summary, worst_first},
};

/// Kinds that are pods or have a template of them.
const WORKLOADS: [&str; 8] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "Job",
    "Pod",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
];

/// Relation of pods to what they need. All other relations point to the pods.
const USES: &str = "uses";

/// Kinds that work with workloads, each with its relation.
const COMPANIONS: [(&str, &str); 8] = [
    ("Service", "selects"),
    ("NetworkPolicy", "restricts"),
    ("PodDisruptionBudget", "protects"),
    ("HorizontalPodAutoscaler", "scales"),
    ("ConfigMap", USES),
    ("Secret", USES),
    ("PersistentVolumeClaim", USES),
    ("ServiceAccount", USES),
];

/// Direction of an edge between an item of the map and a new one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    ToNew,
    FromNew,
}

/// Input of a map.
pub(super) struct MapSource<'a> {
    pub(super) root: &'a dyn Object,
    pub(super) snapshot: &'a Snapshot,
    /// Resources that the viewer may not list. Their objects are not shown as missing.
    pub(super) unseen: &'a BTreeSet<&'static str>,
    /// Ids of the groups whose members are wanted.
    pub(super) open: &'a [String],
    /// Time in seconds since 1970.
    pub(super) now: i64,
}

struct Map<'a> {
    source: &'a MapSource<'a>,
    by_uid: HashMap<&'a str, &'a dyn Object>,
    /// Objects by the uid of an owner.
    owned: HashMap<&'a str, Vec<&'a dyn Object>>,
    /// Uids of the objects that are items.
    shown: BTreeSet<&'a str>,
    items: Vec<Value>,
    edges: Vec<Value>,
    is_truncated: bool,
}

/// Returns the `RelationMap`.
pub(super) fn map<'a>(source: &'a MapSource<'a>) -> Value {
    let root = source.root;
    let mut map = Map {
        source,
        by_uid: HashMap::new(),
        owned: HashMap::new(),
        shown: BTreeSet::from([uid(root)]),
        items: vec![typed("object", summary(root, source.now))],
        edges: Vec::new(),
        is_truncated: false,
    };
    for object in source.snapshot.all() {
        for owner in &object.metadata().owner_references {
            map.owned.entry(owner.uid.as_str()).or_default().push(object);
        }
        if kind(object) != "Pod" {
            map.by_uid.insert(uid(object), object);
        }
    }
    map.add_owners(root);
    match kind(root) {
        "Node" => {
            let runs = |pod: &Pod| pods::spec(pod).node_name == root.metadata().name;
            let all = source.snapshot.all();
            let pods = all.filter(|object| object.downcast_ref::<Pod>().is_some_and(runs));
            map.link(root, pods.collect(), "runs", Direction::ToNew);
        }
        "Namespace" => {
            let content = source.snapshot.all().filter(|object| map.owner_of(*object).is_none());
            let content = content.collect();
            map.link(root, content, "contains", Direction::ToNew);
        }
        name => {
            map.add_owned(root, 0);
            match COMPANIONS.into_iter().find(|(companion, _)| *companion == name) {
                Some((_, relation)) => map.add_workloads(root, relation),
                None if name == "Ingress" => map.add_services(root),
                None => map.add_companions(root),
            }
        }
    }
    json!({"root": id(root), "items": map.items, "edges": map.edges, "isTruncated": map.is_truncated})
}

impl<'a> Map<'a> {
    /// Returns the controller of an object, or else its first owner, if the viewer may see it.
    fn owner_of(&self, object: &dyn Object) -> Option<&'a dyn Object> {
        let meta = object.metadata();
        let owner = owners::controller_of(meta).or(meta.owner_references.first())?;
        self.by_uid.get(owner.uid.as_str()).copied()
    }

    fn add_owners(&mut self, mut object: &'a dyn Object) {
        for _ in 0..PAGE_OWNER_DEPTH_MAX {
            let owners = Vec::from_iter(self.owner_of(object));
            match self.link(object, owners, "owns", Direction::FromNew).pop() {
                Some(owner) => object = owner,
                None => return,
            }
        }
    }

    fn add_owned(&mut self, owner: &'a dyn Object, depth: usize) {
        if depth >= PAGE_OWNER_DEPTH_MAX {
            return;
        }
        let owned = self.owned.get(uid(owner)).cloned().unwrap_or_default();
        for object in self.link(owner, owned, "owns", Direction::ToNew) {
            self.add_owned(object, depth + 1);
        }
    }

    /// Adds what works with a workload, and what its pods need but lack.
    fn add_companions(&mut self, workload: &'a dyn Object) {
        let own = json_of(workload);
        let needed: BTreeSet<(&str, &str)> = used_names(&own).into_iter().collect();
        for (companion, name) in COMPANIONS {
            // A namespace can have more configuration than a map compares. A StatefulSet does not name its claims.
            let is_by_name = name == USES && companion != "PersistentVolumeClaim";
            let found = self.find(
                &own,
                |object| {
                    kind(object) == companion
                        && (!is_by_name || needed.contains(&(companion, object.metadata().name.as_str())))
                },
                |other| relation(&own, other).is_some(),
            );
            let direction = if name == USES {
                Direction::ToNew
            } else {
                Direction::FromNew
            };
            for object in self.link(workload, found, name, direction) {
                self.add_ingresses(object);
            }
        }
        let snapshot = self.source.snapshot;
        let others = snapshot.all().filter(|object| kind(*object) != "Pod");
        let existing: BTreeSet<(&str, &str)> = others
            .map(|object| (kind(object), object.metadata().name.as_str()))
            .collect();
        for (used, name) in needed {
            let Some(info) = trireme_kinds::by_kind("", used).map(KindOps::info) else {
                continue;
            };
            if !existing.contains(&(used, name)) && !self.source.unseen.contains(info.plural) {
                let key = ObjectKey::new(workload.metadata().namespace.as_str(), name);
                self.push(
                    workload,
                    typed("missing", reference(info, &key)),
                    USES,
                    Direction::ToNew,
                );
            }
            if self.items.len() >= MAP_ITEMS_MAX {
                self.is_truncated = true;
                return;
            }
        }
    }

    /// Adds the workloads that a companion works with, each with its pods.
    fn add_workloads(&mut self, companion: &'a dyn Object, name: &'static str) {
        self.add_ingresses(companion);
        let own = json_of(companion);
        let snapshot = self.source.snapshot;
        // A workload stands for those that it owns.
        let is_top = |object: &dyn Object| !self.owner_of(object).is_some_and(is_workload);
        let tops = snapshot.all().filter(|object| is_workload(*object) && is_top(*object));
        let tops = tops.collect();
        let found = self.matching(&own, tops, |workload| relation(workload, &own).is_some());
        let direction = if name == USES {
            Direction::FromNew
        } else {
            Direction::ToNew
        };
        for workload in self.link(companion, found, name, direction) {
            self.add_owned(workload, 0);
        }
    }

    fn add_ingresses(&mut self, service: &'a dyn Object) {
        if kind(service) == "Service" {
            let own = json_of(service);
            let found = self.find(
                &own,
                |object| kind(object) == "Ingress",
                |other| relation(&own, other).is_some(),
            );
            self.link(service, found, "routes", Direction::FromNew);
        }
    }

    fn add_services(&mut self, ingress: &'a dyn Object) {
        let own = json_of(ingress);
        let found = self.find(
            &own,
            |object| kind(object) == "Service",
            |service| relation(service, &own).is_some(),
        );
        for service in self.link(ingress, found, "routes", Direction::ToNew) {
            self.add_workloads(service, "selects");
        }
    }

    fn find(
        &mut self,
        own: &Value,
        is_candidate: impl Fn(&dyn Object) -> bool,
        relates: impl Fn(&Value) -> bool,
    ) -> Vec<&'a dyn Object> {
        let snapshot = self.source.snapshot;
        let candidates = snapshot.all().filter(|object| is_candidate(*object)).collect();
        self.matching(own, candidates, relates)
    }

    /// Each comparison reads all of `own`, so a large object gets fewer.
    fn matching(
        &mut self,
        own: &Value,
        mut candidates: Vec<&'a dyn Object>,
        relates: impl Fn(&Value) -> bool,
    ) -> Vec<&'a dyn Object> {
        let most = MAP_CANDIDATES_MAX.min(MAP_COMPARED_MAX_BYTES / own.to_string().len());
        self.is_truncated |= candidates.len() > most;
        candidates.truncate(most);
        candidates.retain(|object| relates(&json_of(*object)));
        candidates
    }

    /// Adds objects beside an item, many of one kind as a group. Returns those that are items of their own now.
    fn link(
        &mut self,
        anchor: &dyn Object,
        objects: Vec<&'a dyn Object>,
        relation: &str,
        direction: Direction,
    ) -> Vec<&'a dyn Object> {
        let mut by_kind: BTreeMap<(&str, &str), Vec<&'a dyn Object>> = BTreeMap::new();
        for object in objects.into_iter().filter(|object| !self.shown.contains(uid(*object))) {
            let info = object.info();
            by_kind.entry((info.kind, info.group)).or_default().push(object);
        }
        let mut added = Vec::new();
        for ((name, group), mut single) in by_kind {
            // The current ReplicaSet of a Deployment must not vanish among the old ones.
            let owns = |object: &&'a dyn Object| self.owned.contains_key(uid(*object));
            let (mut owners, mut rest): (Vec<_>, Vec<_>) = single.iter().copied().partition(owns);
            if owners.len() > MAP_OWNERS_MAX {
                rest.append(&mut owners);
            }
            if rest.len() > MAP_UNGROUPED_MAX {
                let item = self.group(&format!("{}|{relation}|{group}/{name}", id(anchor)), name, &rest);
                self.push(anchor, item, relation, direction);
                single = owners;
            }
            for object in single {
                let item = typed("object", summary(object, self.source.now));
                if self.shown.insert(uid(object)) && self.push(anchor, item, relation, direction) {
                    added.push(object);
                }
            }
        }
        added
    }

    fn group(&self, id: &str, kind: &str, members: &[&dyn Object]) -> Value {
        let now = self.source.now;
        let health = counts(members.iter().map(|member| health(*member, now)));
        let mut item = json!({"type": "group", "id": id, "kind": kind, "count": members.len(), "health": health});
        if self.source.open.iter().any(|open| open == id) {
            item["members"] = worst_first(members, MAP_MEMBERS_MAX, now).into();
        }
        item
    }

    /// Adds an item with its edge. Returns false if the map is full.
    fn push(&mut self, anchor: &dyn Object, item: Value, relation: &str, direction: Direction) -> bool {
        if self.items.len() >= MAP_ITEMS_MAX {
            self.is_truncated = true;
            return false;
        }
        let (old, new) = (Value::from(id(anchor)), item["id"].clone());
        let (from, to) = if direction == Direction::ToNew {
            (old, new)
        } else {
            (new, old)
        };
        self.edges.push(json!({"from": from, "to": to, "relation": relation}));
        self.items.push(item);
        true
    }
}

/// Returns the name of a built-in kind; empty for a custom one, which can have any name.
fn kind(object: &dyn Object) -> &'static str {
    let info = object.info();
    if info.is_custom() { "" } else { info.kind }
}

fn is_workload(object: &dyn Object) -> bool {
    WORKLOADS.contains(&kind(object))
}

fn uid(object: &dyn Object) -> &str {
    &object.metadata().uid
}

fn id(object: &dyn Object) -> String {
    id_of(object.info(), &object.key())
}

fn typed(name: &str, mut item: Value) -> Value {
    item["type"] = name.into();
    item
}

/// Returns the JSON that decides about relations. Of configuration, which can be large or secret, only the name matters.
fn json_of(object: &dyn Object) -> Value {
    let mut value = match kind(object) {
        "ConfigMap" | "Secret" | "" => json!({"metadata": {"name": object.metadata().name}}),
        _ => object.to_json_value().unwrap_or_default(),
    };
    value["kind"] = object.info().kind.into();
    value
}
