//! Deletes the content of a namespace that is being deleted, then the namespace.
//!
//! Pods are deleted first, while the objects that protect or restrict them still exist. The namespace stays in phase
//! `Terminating`, and accepts no new objects, until it is empty. The leader deletes the objects of aggregated API
//! servers, as [`sweeps`] asks.

use std::{collections::BTreeSet, sync::Arc};

use trireme_apimachinery::limits::WRITES_PER_RECONCILE;
use trireme_kinds::{
    AggregatedApi,
    facts::{conditions, owners},
    kind::{Kind, metadata_of},
    object::{Object, ObjectKey},
};
use trireme_proto::api::{
    apiextensions::v1::CustomResourceDefinition,
    apiregistration::v1::ApiService,
    core::v1::{Namespace, NamespaceStatus, Pod},
    meta::v1::Time,
};
use trireme_world::{
    Change, TypeKey, World,
    controller::{Context, Controller, Outcome, Write},
};

/// Finalizer in the namespace's spec that this controller removes.
const FINALIZER: &str = "kubernetes";
/// Condition with a list of what is left.
const CONTENT_REMAINING: &str = "NamespaceContentRemaining";
/// Condition by which clients see that the deletion of the content has begun.
const CONTENT_FAILURE: &str = "NamespaceDeletionContentFailure";
/// Condition that names the aggregated API servers which hold the namespace. It is false when none has objects left.
const SERVERS_FAILURE: &str = "NamespaceDeletionDiscoveryFailure";

/// A namespace that is being deleted, and the aggregated API servers that can still have objects of it.
#[derive(Debug)]
pub struct Sweep {
    namespace: Namespace,
    /// The servers.
    pub servers: Vec<Arc<AggregatedApi>>,
}

impl Sweep {
    /// Returns the name of the namespace.
    pub fn name(&self) -> &str {
        &metadata_of(&self.namespace).name
    }

    /// Returns the write that tells the outcome, if that is news. `failures` name the servers that are not empty.
    pub fn tell(&self, failures: &[String], now: Time) -> Option<Write> {
        let (status, reason, message) = if failures.is_empty() {
            (
                "False",
                "ResourcesDiscovered",
                "No aggregated API server has objects left".to_owned(),
            )
        } else {
            ("True", "DiscoveryFailed", failures.join("; "))
        };
        let mut namespace = self.namespace.clone();
        let known = &mut namespace.status.get_or_insert_default().conditions;
        let is_news = conditions::set(known, SERVERS_FAILURE, status, reason, &message, now);
        is_news.then(|| Write::UpdateStatus(Box::new(namespace)))
    }
}

/// Returns the namespaces whose pods are gone, and which wait for aggregated API servers.
pub fn sweeps(world: &World) -> Vec<Sweep> {
    if world.kinds().aggregated().is_empty() {
        return Vec::new();
    }
    let ending = world
        .list::<Namespace>("")
        .filter(|namespace| owners::is_terminating(*namespace));
    ending
        .map(|namespace| Sweep {
            namespace: namespace.clone(),
            servers: awaited_servers(world, namespace),
        })
        .filter(|sweep| !sweep.servers.is_empty() && world.list::<Pod>(sweep.name()).next().is_none())
        .collect()
}

/// Returns the aggregated API servers that can still have objects of a namespace. Servers of metrics have none, and a
/// server in the namespace itself ends with its pods.
fn awaited_servers(world: &World, namespace: &Namespace) -> Vec<Arc<AggregatedApi>> {
    let status = namespace.status.as_ref();
    let told = status.and_then(|status| conditions::find(&status.conditions, SERVERS_FAILURE));
    if told.is_some_and(|condition| condition.status == "False") {
        return Vec::new();
    }
    let name = &metadata_of(namespace).name;
    let servers = world.kinds().aggregated().into_iter();
    servers
        .filter(|api| !api.spec.group.ends_with(".metrics.k8s.io") && api.service.namespace != *name)
        .cloned()
        .collect()
}

/// Controller of namespaces that are being deleted.
pub(crate) struct NamespaceController;

impl Controller for NamespaceController {
    fn name(&self) -> &'static str {
        "namespace-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<ApiService>().is_some() || change.of::<CustomResourceDefinition>().is_some() {
            keys.extend(self.all_keys(world));
        }
        let name = if change.of::<Namespace>().is_some() {
            &change.key.name
        } else {
            &change.key.namespace
        };
        let key = ObjectKey::new("", name.as_str());
        if !name.is_empty() && world.get::<Namespace>(&key).is_some_and(owners::is_terminating) {
            keys.insert(key);
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world
            .list::<Namespace>("")
            .filter(|namespace| owners::is_terminating(*namespace))
            .map(owners::key_of)
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let Some(namespace) = world
            .get::<Namespace>(key)
            .filter(|namespace| owners::is_terminating(*namespace))
        else {
            return outcome;
        };
        let left = remaining(world, &key.name);
        if left.is_empty() && (world.has_unreadable_in(&key.name) || !awaited_servers(world, namespace).is_empty()) {
            return outcome;
        }
        if left.is_empty() {
            outcome.writes.extend(release(namespace));
            return outcome;
        }
        for object in &left {
            if object.metadata().deletion_timestamp.is_none() && outcome.writes.len() < WRITES_PER_RECONCILE {
                outcome.writes.push(Write::Delete {
                    info: object.info(),
                    key: object.key(),
                    uid: object.metadata().uid.clone(),
                    resource_version: String::new(),
                    grace_period_seconds: None,
                });
            }
        }
        outcome.writes.extend(report(namespace, &left, context));
        outcome
    }
}

/// Returns what to delete now: the pods, or everything if there are none.
fn remaining<'a>(world: &'a World, namespace: &'a str) -> Vec<&'a dyn Object> {
    let pods: Vec<&dyn Object> = world
        .list_objects(&Pod::INFO, namespace)
        .map(|object| &**object)
        .collect();
    if !pods.is_empty() {
        return pods;
    }
    let tables = world
        .tables()
        .filter(|table| table.info().namespaced && TypeKey::of(table.info()) != TypeKey::of(&Pod::INFO));
    tables
        .flat_map(|table| table.list(namespace))
        .map(|object| &**object)
        .filter(|object| !is_abandoned(world, *object))
        .collect()
}

/// Returns true for a deleted object whose definition was removed by force. No client can remove its finalizers.
fn is_abandoned(world: &World, object: &dyn Object) -> bool {
    let info = object.info();
    info.is_custom() && object.metadata().deletion_timestamp.is_some() && world.kinds().custom_resource(info).is_none()
}

/// Removes the finalizer. The registry then deletes the namespace.
fn release(namespace: &Namespace) -> Option<Write> {
    let spec = namespace
        .spec
        .as_ref()
        .filter(|spec| spec.finalizers.iter().any(|name| name == FINALIZER))?;
    let mut spec = spec.clone();
    spec.finalizers.retain(|name| name != FINALIZER);
    let mut namespace = namespace.clone();
    namespace.spec = Some(spec);
    Some(Write::Update(Box::new(namespace)))
}

/// Writes the remaining kinds and finalizers to the status, without counts, which would change all the time.
fn report(namespace: &Namespace, left: &[&dyn Object], context: &Context) -> Option<Write> {
    let kinds: BTreeSet<&str> = left.iter().map(|object| object.info().plural).collect();
    let finalizers: BTreeSet<&str> = left
        .iter()
        .flat_map(|object| &object.metadata().finalizers)
        .map(String::as_str)
        .collect();
    let mut message = format!(
        "Some resources are remaining: {}",
        kinds.into_iter().collect::<Vec<_>>().join(", ")
    );
    if !finalizers.is_empty() {
        message.push_str("; held by finalizers: ");
        message.push_str(&finalizers.into_iter().collect::<Vec<_>>().join(", "));
    }
    let mut namespace = namespace.clone();
    debug_assert!(metadata_of(&namespace).deletion_timestamp.is_some());
    let status = namespace.status.get_or_insert_with(NamespaceStatus::default);
    let changed = conditions::set(
        &mut status.conditions,
        CONTENT_REMAINING,
        "True",
        "SomeResourcesRemain",
        &message,
        context.now,
    );
    let (reason, message) = (
        "ContentDeleted",
        "All content successfully deleted, may be waiting on finalization",
    );
    let has_begun = conditions::set(
        &mut status.conditions,
        CONTENT_FAILURE,
        "False",
        reason,
        message,
        context.now,
    );
    (changed || has_begun).then(|| Write::UpdateStatus(Box::new(namespace)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::testing::custom_definition;
    use trireme_world::Mutation;

    use super::*;

    #[test]
    fn finalizers_of_a_kind_that_is_gone_hold_no_namespace() {
        let mut world = World::new();
        let definition = custom_definition("widgets.example.com", "Widget", &json!({}));
        world.apply(Mutation::Put(Arc::new(definition)), 1);
        let ops = world.kinds().by_kind("example.com", "Widget").expect("served");
        let widget = json!({"metadata": {
            "name": "one", "namespace": "shop", "deletionTimestamp": "2030-01-01T00:00:00Z", "finalizers": ["example.com/keep"],
        }});
        world.apply(
            Mutation::Put(Arc::from(ops.from_json_value(widget).expect("a widget"))),
            2,
        );
        assert_eq!(remaining(&world, "shop").len(), 1);
        let (info, key) = (
            const { &CustomResourceDefinition::INFO },
            ObjectKey::new("", "widgets.example.com"),
        );
        world.apply(Mutation::Remove { info, key }, 3);
        assert!(remaining(&world, "shop").is_empty());
    }
}
