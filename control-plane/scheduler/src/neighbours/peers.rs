//! Selects the pods that a topology spread constraint counts.

use std::collections::BTreeMap;

use trireme_kinds::{
    facts::{owners, pods, selectors},
    kind::metadata_of,
};
use trireme_proto::{
    api::{
        core::v1::{Pod, Service},
        meta::v1::{LabelSelector, ObjectMeta},
    },
    selector::LabelSelector as Labels,
};
use trireme_world::World;

/// Kinds of controllers whose pods are spread by default, as in Kubernetes.
const SPREAD_OWNERS: [&str; 3] = ["ReplicaSet", "ReplicationController", "StatefulSet"];

/// The pods that a constraint counts.
#[derive(Debug, Clone)]
pub(super) enum Peers<'w> {
    /// The pods of one controller.
    Controlled(&'w str),
    /// The pods of a namespace that have all these labels and match the selector. Without any requirement there are none.
    Labelled {
        namespace: &'w str,
        labels: BTreeMap<String, String>,
        selector: &'w LabelSelector,
    },
}

/// The selectors of services, by namespace and by one of their labels.
#[derive(Debug)]
pub(super) struct Services<'w> {
    world: &'w World,
    selectors: BTreeMap<&'w str, ByLabel<'w>>,
}

/// Key and value.
type Label<'w> = (&'w str, &'w str);
/// Selectors by one of their labels.
type ByLabel<'w> = BTreeMap<Label<'w>, Vec<&'w BTreeMap<String, String>>>;

impl<'w> Peers<'w> {
    /// True if the pod counts.
    pub(super) fn contain(&self, meta: &ObjectMeta) -> bool {
        match self {
            Self::Controlled(uid) => owners::is_controlled_by(meta, uid),
            Self::Labelled {
                namespace,
                labels,
                selector,
            } => {
                let is_empty = labels.is_empty() && selectors::is_empty(selector);
                !is_empty && meta.namespace == *namespace && self.match_labels(&meta.labels)
            }
        }
    }

    /// True if the labels match. Without any requirement, all do.
    pub(super) fn match_labels(&self, own: &BTreeMap<String, String>) -> bool {
        match self {
            Self::Controlled(_) => true,
            Self::Labelled { labels, selector, .. } => {
                selectors::contains(own, labels) && selectors::matches(selector, own)
            }
        }
    }

    /// Returns the pods that count and run on a node, except those that are ending.
    pub(super) fn running(&self, world: &'w World) -> Vec<&'w Pod> {
        let mut found: Vec<&Pod> = match self {
            Self::Controlled(uid) => world.controlled_by(uid).collect(),
            Self::Labelled {
                namespace,
                labels,
                selector,
            } => {
                let mut required = labels.clone();
                required.extend(selector.match_labels.clone());
                world.perhaps_selected(namespace, &Labels::from_map(&required))
            }
        };
        found.retain(|pod| pods::is_bound(pod) && pods::is_active(pod) && self.contain(metadata_of(*pod)));
        found
    }
}

impl<'w> Services<'w> {
    pub(super) fn new(world: &'w World) -> Self {
        Self {
            world,
            selectors: BTreeMap::new(),
        }
    }

    /// Returns the labels that the pod's services select, together; none if it has no service.
    pub(super) fn labels_of(&mut self, pod: &'w Pod) -> BTreeMap<String, String> {
        let meta = metadata_of(pod);
        let world = self.world;
        let selectors = self.selectors.entry(&meta.namespace).or_insert_with(|| {
            let mut by_label = ByLabel::new();
            for service in world.list::<Service>(&meta.namespace) {
                let selector = service.spec.as_ref().map(|spec| &spec.selector);
                if let Some(selector) = selector
                    && let Some((key, value)) = selector.first_key_value()
                {
                    by_label
                        .entry((key.as_str(), value.as_str()))
                        .or_default()
                        .push(selector);
                }
            }
            by_label
        });
        let mut labels = BTreeMap::new();
        if selectors.is_empty() {
            return labels;
        }
        for (key, value) in &meta.labels {
            let found = selectors.get(&(key.as_str(), value.as_str())).into_iter().flatten();
            for selector in found.filter(|selector| selectors::contains(&meta.labels, selector)) {
                labels.extend((*selector).clone());
            }
        }
        labels
    }
}

/// Returns the uid of the controller whose pods are spread by default, if the pod has one.
pub(super) fn spread_owner(meta: &ObjectMeta) -> Option<&str> {
    let owner = owners::controller_of(meta)?;
    SPREAD_OWNERS
        .contains(&owner.kind.as_str())
        .then_some(owner.uid.as_str())
}
