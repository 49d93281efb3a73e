//! Copies references to the objects that a viewer may list. Views read nothing else, so they cannot show more.

use std::{collections::BTreeSet, sync::Arc};

use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::Viewer;
use trireme_kinds::{kind::Kind, object::Object};
use trireme_proto::api::core::v1::Namespace;
use trireme_registry::world_cache::WorldCache;
use trireme_world::{Table, World};

/// Resources of bookkeeping, which are numerous and which searches and maps leave out.
const UNSHOWN: [&str; 6] = [
    "controllerrevisions",
    "endpoints",
    "endpointslices",
    "events",
    "ipaddresses",
    "leases",
];

/// Namespaces and kinds in which a viewer can look for objects.
pub(super) struct Outlook<'v> {
    pub(super) viewer: &'v Viewer,
    /// The namespaces that the viewer may know, sorted.
    pub(super) namespaces: Vec<String>,
    /// The kinds that searches and maps show.
    pub(super) kinds: Vec<&'static KindInfo>,
}

/// Lists that a viewer may read.
#[derive(Debug, Default)]
pub(super) struct Lists {
    /// Kinds, each with a namespace, which is empty for all.
    permitted: Vec<(&'static KindInfo, String)>,
    /// Resources of which the viewer may not read all wanted objects.
    pub(super) unseen: BTreeSet<&'static str>,
}

/// Objects at one revision.
#[derive(Debug, Default)]
pub(super) struct Snapshot(pub(super) Vec<Arc<dyn Object>>);

impl<'v> Outlook<'v> {
    pub(super) fn of(viewer: &'v Viewer, world: &WorldCache) -> Self {
        let (mut namespaces, mut kinds) = world.read(|world| {
            let names = world.list_objects(&Namespace::INFO, "");
            let names: Vec<String> = names.map(|namespace| namespace.metadata().name.clone()).collect();
            let kinds: Vec<&'static KindInfo> = world.tables().map(Table::info).collect();
            (names, kinds)
        });
        namespaces.retain(|name| viewer.sees_namespace(name));
        kinds.retain(|info| info.is_custom() || !UNSHOWN.contains(&info.plural));
        Self {
            viewer,
            namespaces,
            kinds,
        }
    }

    /// Returns the permitted lists of some kinds in a namespace, or in all if it is empty.
    pub(super) fn lists(&self, kinds: &[&'static KindInfo], namespace: &str) -> Lists {
        let mut lists = Lists::default();
        for info in kinds.iter().copied() {
            let namespace = if info.namespaced { namespace } else { "" };
            if self.viewer.may_list(info, namespace) {
                lists.permitted.push((info, namespace.to_owned()));
                continue;
            }
            lists.unseen.insert(info.plural);
            if info.namespaced && namespace.is_empty() {
                let own = self.namespaces.iter().filter(|name| self.viewer.may_list(info, name));
                lists.permitted.extend(own.map(|name| (info, name.clone())));
            }
        }
        lists
    }

    /// Returns the permitted lists of all shown kinds in a namespace; of those of the cluster too if it is empty.
    pub(super) fn lists_of_all(&self, namespace: &str) -> Lists {
        let kinds = self.kinds.iter().copied();
        let kinds: Vec<_> = kinds.filter(|info| info.namespaced || namespace.is_empty()).collect();
        self.lists(&kinds, namespace)
    }
}

impl Lists {
    pub(super) fn read(&self, world: &World) -> Snapshot {
        let mut objects = Vec::new();
        for (info, namespace) in &self.permitted {
            objects.extend(world.list_objects(info, namespace).cloned());
        }
        Snapshot(objects)
    }
}

impl Snapshot {
    pub(super) fn all(&self) -> impl Iterator<Item = &dyn Object> {
        self.0.iter().map(|object| &**object)
    }

    pub(super) fn of<K: Kind>(&self) -> impl Iterator<Item = &K> {
        self.all().filter_map(|object| object.downcast_ref::<K>())
    }
}

/// Returns true if the object is a `K`.
pub(super) fn is<K: Kind>(object: &dyn Object) -> bool {
    trireme_kinds::is_same(object.info(), &K::INFO)
}
