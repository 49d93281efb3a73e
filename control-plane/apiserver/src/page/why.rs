//! Explains an object or a connection. As `trireme why` does, it copies what the viewer may read into a world of its own, and asks
//! the same pure functions.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

use serde::Serialize;
use serde_json::{Value, json};
use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::{RequestPermit, Viewer};
use trireme_base::{
    environment::clock,
    limits::{MAP_MEMBERS_MAX, PAGE_LISTED_MAX, PAGE_OWNER_DEPTH_MAX},
    status::ApiError,
};
use trireme_diagnosis::{Explanation, why, why_unknown};
use trireme_kinds::{facts::pods, kind::Kind, object::Object};
use trireme_proto::api::{
    core::v1::{ConfigMap, Event, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service},
    discovery::v1::EndpointSlice,
    meta::v1::Time,
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
    scheduling::v1alpha2::PodGroup,
    storage::v1::{CsiDriver, CsiNode, CsiStorageCapacity, StorageClass},
};
use trireme_registry::{ReadFrom, Stored, world_cache::WorldCache};
use trireme_scheduler::profile;
use trireme_world::{Mutation, World};

use super::{
    PageService,
    frames::around,
    snapshot::{Outlook, Snapshot, is},
    summary::{summary, worst_first},
};
use crate::handlers::{verbs, verbs::Outcome};

/// Revision of everything in a copy. It shows one moment, not a history.
const REVISION: i64 = 1;

/// Kinds that the scheduler looks at, besides nodes.
const OF_SCHEDULER: [&KindInfo; 11] = [
    &Pod::INFO,
    &PodGroup::INFO,
    &Namespace::INFO,
    &Service::INFO,
    &PodDisruptionBudget::INFO,
    &PersistentVolumeClaim::INFO,
    &PersistentVolume::INFO,
    &StorageClass::INFO,
    &CsiNode::INFO,
    &CsiDriver::INFO,
    &CsiStorageCapacity::INFO,
];

/// Kinds that decide the way of a connection.
const OF_NETWORK: [&KindInfo; 6] = [
    &Pod::INFO,
    &Node::INFO,
    &Namespace::INFO,
    &Service::INFO,
    &EndpointSlice::INFO,
    &NetworkPolicy::INFO,
];

/// Returns true if the caller may list a kind in a namespace, or in all if it is empty.
pub type MayList<'a> = &'a dyn Fn(&KindInfo, &str) -> bool;

/// Follows a connection from a pod to a target, or tells why the text is no target. It needs the agent's rules, which this crate
/// does not have.
pub type ConnectionExplainer = fn(&World, MayList<'_>, &Pod, Option<&str>) -> Result<ConnectionPath, String>;

/// The way of a connection, with its end.
#[derive(Debug, Default)]
pub struct ConnectionPath {
    /// Name and text of each step.
    pub steps: Vec<(&'static str, String)>,
    /// The endpoints that the connection can lead to.
    pub endpoints: Vec<PathEndpoint>,
    /// Tells whether the connection arrives.
    pub outcome: ConnectionOutcome,
    /// The outcome as a sentence.
    pub result: String,
}

/// An endpoint of a connection.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PathEndpoint {
    /// Address with port.
    pub address: String,
    /// `NAMESPACE/NAME`, or `-`.
    pub pod: String,
    /// Name of the pod's node, or `-`.
    pub node: String,
    /// The policies that allow or block the connection.
    pub policies: String,
    /// True if no policy blocks it; `None` if that depends on objects that the caller may not list.
    pub is_allowed: Option<bool>,
}

/// Outcome of a connection.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ConnectionOutcome {
    /// It reaches every endpoint.
    Open,
    /// It reaches some endpoints.
    Partly,
    /// It reaches none.
    Stopped,
    /// There is no target, or the objects that the caller may list do not decide.
    #[default]
    Unknown,
}

/// A question about a connection.
#[derive(Debug)]
pub(crate) struct ConnectionQuery {
    /// Permission to get the pod that connects.
    pub(crate) pod: RequestPermit,
    pub(crate) target: Option<String>,
}

/// A world of the objects that a viewer may read.
struct VisibleWorld<'a> {
    source: &'a WorldCache,
    outlook: Outlook<'a>,
    world: World,
    unseen: BTreeSet<&'static str>,
}

impl PageService {
    /// Returns the `Why` of the object that the permit is for.
    pub(crate) async fn why(&self, viewer: Viewer, permit: &RequestPermit) -> Result<Value, ApiError> {
        let stored = self.get(permit).await?;
        let _room = self.registry.room(permit, stored.size_bytes())?;
        let (world, now, own) = (self.world.clone(), self.registry.environment().now(), viewer.clone());
        let work =
            move || -> Result<Value, ApiError> { Ok(explain(VisibleWorld::new(&own, &world), stored.object()?, now)) };
        self.compute(&self.explanation_turn, &viewer, work).await?.0
    }

    /// Returns a `Connection`.
    pub(crate) async fn connection(&self, viewer: Viewer, query: ConnectionQuery) -> Result<Value, ApiError> {
        let missing = || ApiError::not_implemented("this server cannot explain connections");
        let explainer = self.explain_connection.ok_or_else(missing)?;
        let stored = self.get(&query.pod).await?;
        let _room = self.registry.room(&query.pod, stored.size_bytes())?;
        let (world, own, target) = (self.world.clone(), viewer.clone(), query.target);
        let work = move || -> Result<Value, String> {
            let object = stored.peek().map_err(|error| error.message().to_owned())?;
            let pod = object.downcast_ref::<Pod>().ok_or("only a pod makes connections")?;
            let mut visible = VisibleWorld::new(&own, &world);
            visible.add(object.clone());
            visible.read(&OF_NETWORK, "", |_| true);
            // A viewer can have rights in the pod's namespace without the right to know that namespace.
            visible.read(&OF_NETWORK, &object.metadata().namespace, |_| true);
            visible.read_setting(trireme_admission::network_settings::NAME);
            let may_list = |info: &KindInfo, namespace: &str| own.may_list(info, namespace);
            let mut path = explainer(&visible.world, &may_list, pod, target.as_deref())?;
            path.endpoints
                .sort_by_key(|endpoint| endpoint.is_allowed != Some(false));
            path.endpoints.truncate(MAP_MEMBERS_MAX);
            let steps = path
                .steps
                .iter()
                .map(|(name, text)| json!({"name": name, "text": text}));
            let steps: Value = steps.collect();
            Ok(json!({
                "steps": steps,
                "endpoints": path.endpoints,
                "outcome": path.outcome,
                "result": path.result,
                "unseen": visible.unseen,
            }))
        };
        let (answer, _) = self.compute(&self.explanation_turn, &viewer, work).await?;
        answer.map_err(ApiError::bad_request)
    }

    /// Reads a whole object. The world has only excerpts.
    async fn get(&self, permit: &RequestPermit) -> Result<Stored, ApiError> {
        let (Outcome::Object(stored) | Outcome::Scale(_, stored)) =
            verbs::get(&self.registry, permit, ReadFrom::Latest).await?;
        Ok(stored)
    }
}

impl<'a> VisibleWorld<'a> {
    fn new(viewer: &'a Viewer, source: &'a WorldCache) -> Self {
        Self {
            source,
            outlook: Outlook::of(viewer, source),
            world: World::new(),
            unseen: BTreeSet::new(),
        }
    }

    /// Adds an object, unless the world has a version of it.
    fn add(&mut self, object: Arc<dyn Object>) {
        if self.world.get_object(object.info(), &object.key()).is_none() {
            self.world.apply(Mutation::Put(object), REVISION);
        }
    }

    /// Adds the wanted objects of some kinds in a namespace, or in all if it is empty.
    fn read(&mut self, kinds: &[&'static KindInfo], namespace: &str, is_wanted: impl Fn(&dyn Object) -> bool) {
        let lists = self.outlook.lists(kinds, namespace);
        for object in self.source.read(|world| lists.read(world)).0 {
            if is_wanted(&*object) {
                self.add(object);
            }
        }
        self.unseen.extend(lists.unseen);
    }

    fn read_setting(&mut self, name: &str) {
        self.read(
            &[&ConfigMap::INFO],
            trireme_admission::network_settings::NAMESPACE,
            |map| map.metadata().name == name,
        );
    }

    /// Adds what an object owns, and what these own.
    fn add_dependents(&mut self, root: &dyn Object, around: &Snapshot) {
        let mut owners = HashSet::from([root.metadata().uid.as_str()]);
        for _ in 0..PAGE_OWNER_DEPTH_MAX {
            let is_owned = |object: &&Arc<dyn Object>| {
                let mut references = object.metadata().owner_references.iter();
                references.any(|owner| owners.contains(owner.uid.as_str()))
            };
            let owned: Vec<&Arc<dyn Object>> = around.0.iter().filter(is_owned).collect();
            if owned.is_empty() {
                return;
            }
            owners.clear();
            for object in owned {
                owners.insert(object.metadata().uid.as_str());
                self.add(Arc::clone(object));
            }
        }
    }

    /// Adds the objects that can explain the state of one.
    fn read_surroundings(&mut self, object: &dyn Object) {
        let meta = object.metadata();
        let namespace = meta.namespace.as_str();
        // Events about objects of the cluster are in this namespace.
        let of_events = if namespace.is_empty() { "default" } else { namespace };
        self.read(&[&Event::INFO], of_events, |event| {
            let about = event
                .downcast_ref::<Event>()
                .and_then(|event| event.involved_object.as_ref());
            about.is_some_and(|about| about.uid == meta.uid)
        });
        if is::<Service>(object) {
            return self.read(&[&EndpointSlice::INFO, &Pod::INFO], namespace, |_| true);
        }
        if is::<PersistentVolumeClaim>(object) {
            return self.read(
                &[&Pod::INFO, &PersistentVolume::INFO, &StorageClass::INFO],
                namespace,
                |_| true,
            );
        }
        if let Some(pod) = object.downcast_ref::<Pod>().filter(|pod| pods::is_bound(pod)) {
            return self.read(&[&Node::INFO], "", |node| {
                node.metadata().name == pods::spec(pod).node_name
            });
        }
        if meta.deletion_timestamp.is_none() && self.world.pending_pods().next().is_some() {
            self.read(&[&Node::INFO], "", |_| true);
            // The rest only helps to compare nodes.
            if self.world.count::<Node>() > 0 {
                self.read(&OF_SCHEDULER, "", |_| true);
                self.read_setting(profile::NAME);
            }
        }
    }
}

fn explain(mut visible: VisibleWorld<'_>, shared: &Arc<dyn Object>, now: Time) -> Value {
    let object = &**shared;
    let (meta, key) = (object.metadata(), object.key());
    let lists = around(&visible.outlook, object.info(), &key);
    let around = visible.source.read(|world| lists.read(world));
    visible.add(shared.clone());
    visible.add_dependents(object, &around);
    visible.read_surroundings(object);
    let explanation = if object.info().is_custom() {
        why_unknown(
            &visible.world,
            &object.to_json_value().unwrap_or_default(),
            now,
            Some(clock),
        )
    } else {
        why(&visible.world, object, now, Some(clock))
    };
    let mut answer = json_of(explanation);
    answer["object"] = summary(object, now.seconds);
    answer["unseen"] = json!(visible.unseen);
    if let Some(since) = meta.deletion_timestamp {
        let dependents: Vec<&dyn Object> = if is::<Namespace>(object) {
            around.all().collect()
        } else {
            visible.world.owned_by(&meta.uid).map(|owned| &**owned).collect()
        };
        let dependents = worst_first(&dependents, PAGE_LISTED_MAX, now.seconds);
        answer["deletion"] = json!({"since": since.seconds, "finalizers": meta.finalizers, "dependents": dependents});
    }
    answer
}

fn json_of(explanation: Explanation) -> Value {
    let mut answer = json!({"summary": explanation.summary, "facts": explanation.facts, "help": explanation.help});
    if let Some(log) = explanation.log {
        answer["log"] = json!({"pod": log.pod, "container": log.container, "previous": log.is_previous});
    }
    if let Some(funnel) = explanation.funnel {
        let steps = funnel.steps.iter();
        let steps =
            steps.map(|step| json!({"text": step.text, "excluded": step.excluded, "remaining": step.remaining}));
        let steps: Value = steps.collect();
        answer["funnel"] = json!({"nodes": funnel.nodes, "steps": steps});
    }
    answer
}
