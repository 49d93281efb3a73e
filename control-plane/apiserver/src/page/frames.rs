//! Computes the frames of one stream: its parts at one revision, without those that the client already has.

use serde_json::{Map, Value};
use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::{RequestPermit, Viewer};
use trireme_kinds::{kind::Kind, object::ObjectKey};
use trireme_proto::api::{
    core::v1::{Namespace, Node, Pod},
    metrics::v1beta1::NodeMetrics,
};
use trireme_registry::{RecentChange, RecentChanges, world_cache::WorldCache};

use super::{
    map::{MapSource, map},
    nodes::{self, Nodes, Row, Usage},
    overview::{self, COUNTED, USUAL},
    snapshot::{Lists, Outlook},
};

/// A frame, by the names of its parts.
pub(super) type Frame = Map<String, Value>;

/// Names and values of the parts of a frame.
type Parts = Vec<(&'static str, Value)>;

/// The parts that a client wants.
#[derive(Debug, Default)]
pub(crate) struct StreamQuery {
    /// Restricts the overview and the search; empty for all namespaces.
    pub(crate) namespace: String,
    pub(crate) overview: bool,
    /// Part of the names to find.
    pub(crate) find: Option<String>,
    /// Permission to get the root of the map.
    pub(crate) map: Option<RequestPermit>,
    /// Ids of the map's open groups.
    pub(crate) open: Vec<String>,
}

/// State of one stream.
pub(super) struct Frames {
    viewer: Viewer,
    query: StreamQuery,
    /// The last value of each part, except the nodes.
    sent: Frame,
    sent_nodes: Option<Vec<Row>>,
}

impl Frames {
    pub(super) fn new(viewer: Viewer, query: StreamQuery) -> Self {
        Self {
            viewer,
            query,
            sent: Frame::new(),
            sent_nodes: None,
        }
    }

    /// Returns the next frame, with the permissions that the viewer has now. `now` is in seconds since 1970.
    pub(super) fn next(&mut self, world: &WorldCache, recent: &RecentChanges, usage: &Usage, now: i64) -> Frame {
        let (revision, parts, rows) = self.compute(world, recent, usage, now);
        let mut frame = empty_frame(revision, now);
        for (name, value) in parts {
            if self.sent.get(name) != Some(&value) {
                self.sent.insert(name.to_owned(), value.clone());
                frame.insert(name.to_owned(), value);
            }
        }
        if let Some(rows) = &rows {
            self.sent.remove("nodes");
            let changes = nodes::changes(self.sent_nodes.as_deref(), rows);
            frame.extend(changes.map(|changes| ("nodes".to_owned(), changes)));
        }
        self.sent_nodes = rows;
        frame
    }

    fn compute(
        &self,
        world: &WorldCache,
        recent: &RecentChanges,
        usage: &Usage,
        now: i64,
    ) -> (i64, Parts, Option<Vec<Row>>) {
        let (viewer, query) = (&self.viewer, &self.query);
        let (outlook, namespace) = (Outlook::of(viewer, world), query.namespace.as_str());
        let counted = outlook.lists(if query.overview { &COUNTED[..] } else { &[] }, namespace);
        let searched = match query.find.as_deref() {
            None => Lists::default(),
            Some("") => outlook.lists(&USUAL, namespace),
            Some(_) => outlook.lists_of_all(namespace),
        };
        let root = query.map.as_ref().map(RequestPermit::request);
        let root = root.map(|request| (trireme_kinds::stored_as(request.kind()), request.key()));
        let mapped = root.map(|(info, key)| around(&outlook, info, key)).unwrap_or_default();
        let sees_nodes = query.overview && viewer.may_list(&Node::INFO, "");
        let sees_requests = viewer.may_list(&Pod::INFO, "");

        let (revision, snapshots, nodes, root) = world.read(|world| {
            let snapshots = [&counted, &searched, &mapped].map(|lists| lists.read(world));
            let nodes = sees_nodes.then(|| Nodes::read(world, sees_requests));
            let root = root.map(|(info, key)| world.get_object(info, key).cloned());
            (world.revision(), snapshots, nodes, root)
        });
        let [of_overview, of_search, of_map] = &snapshots;

        let mut parts = vec![("namespaces", Value::from(outlook.namespaces))];
        if query.overview {
            let is_shown = |change: &RecentChange| {
                let own = change.key.namespace.as_str();
                (namespace.is_empty() || own == namespace) && viewer.may_list(change.info, own)
            };
            parts.push(("overview", overview::overview(of_overview, now)));
            parts.push(("changes", overview::changes(recent.all().into_iter().filter(is_shown))));
            parts.extend((!sees_nodes).then_some(("nodes", Value::Null)));
        }
        if let Some(text) = &query.find {
            parts.push(("found", overview::found(of_search, text, now)));
        }
        if let Some(root) = root {
            let found = root.map(|root| {
                map(&MapSource {
                    root: &*root,
                    snapshot: of_map,
                    unseen: &mapped.unseen,
                    open: &query.open,
                    now,
                })
            });
            parts.push(("map", found.unwrap_or_default()));
        }
        let unknown = Usage::new();
        let usage = if viewer.may_list(&NodeMetrics::INFO, "") {
            usage
        } else {
            &unknown
        };
        (revision, parts, nodes.map(|nodes| nodes.rows(usage)))
    }
}

/// Returns the lists in which the relations of an object are.
pub(super) fn around(outlook: &Outlook<'_>, info: &KindInfo, key: &ObjectKey) -> Lists {
    if trireme_kinds::is_same(info, &Node::INFO) {
        outlook.lists(&[&Pod::INFO], "")
    } else if trireme_kinds::is_same(info, &Namespace::INFO) {
        outlook.lists_of_all(&key.name)
    } else if info.namespaced {
        let mut lists = outlook.lists_of_all(&key.namespace);
        // A kind without objects has no table, and its objects can still be needed.
        let needed = ["ConfigMap", "Secret", "PersistentVolumeClaim", "ServiceAccount"];
        let needed = needed
            .into_iter()
            .filter_map(|kind| Some(trireme_kinds::by_kind("", kind)?.info()));
        let unseen = needed.filter(|info| !outlook.viewer.may_list(info, &key.namespace));
        lists.unseen.extend(unseen.map(|info| info.plural));
        lists
    } else {
        Lists::default()
    }
}

/// Returns a frame without parts.
pub(super) fn empty_frame(revision: i64, now: i64) -> Frame {
    Frame::from_iter([("revision".to_owned(), revision.into()), ("now".to_owned(), now.into())])
}
