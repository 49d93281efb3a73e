//! Computes what a write changes, by the registry's rules. Simulations use it instead of a store.
//!
//! Admission and limits are the caller's part.

use trireme_admission::topology_labels;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::{
    custom_resource_definition,
    facts::{conditions, owners, pods},
    kind::Kind,
    object::{Object, ObjectKey},
};
use trireme_proto::api::{
    apiextensions::v1::CustomResourceDefinition,
    core::v1::{Namespace, Node, Pod},
    meta::v1::Time,
};

use super::Write;
use crate::World;

/// Changed object.
#[derive(Debug)]
pub enum Effect {
    /// The object is new or has a new version.
    Put(Box<dyn Object>),
    /// The object is gone.
    Remove {
        /// Kind of the removed object.
        info: &'static KindInfo,
        /// Key.
        key: ObjectKey,
    },
}

/// A write that does not fit the present state: the object has changed, is gone or exists already, or its namespace
/// accepts no new objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the object's state does not permit the write")]
pub struct Conflict;

/// Returns the effect of a write, or `None` if it changes nothing. A new object gets `uid`.
///
/// # Errors
/// If the registry would refuse the write because of the object's present state.
pub fn effect_of(world: &World, write: Write, uid: String, now: Time) -> Result<Option<Effect>, Conflict> {
    match write {
        Write::Create(object) => create(world, object, uid, now),
        Write::Update(object) => update(world, object, false).map(Some),
        Write::UpdateStatus(object) => update(world, object, true).map(Some),
        Write::UpdateMetadata(object) => update_metadata(world, &*object).map(Some),
        Write::Scale {
            info,
            key,
            resource_version,
            replicas,
        } => {
            let mut object = world.get_object(info, &key).ok_or(Conflict)?.clone_object();
            object.metadata_mut().resource_version = resource_version;
            object.set_replicas(replicas);
            update(world, object, false).map(Some)
        }
        Write::Bind { pod, uid, node } => bind(world, &pod, &uid, node, now).map(Some),
        Write::Disrupt {
            pod,
            uid,
            reason,
            message,
        } => Ok(stored(world, &Pod::INFO, &pod, &uid).and_then(|mut object| {
            let is_news = object
                .downcast_mut::<Pod>()
                .is_some_and(|pod| pods::set_disrupted(pod, reason, &message, now));
            let changed = is_news.then(|| object.clone_object());
            delete(object, None, now).or(changed.map(Effect::Put))
        })),
        Write::Delete {
            info,
            key,
            uid,
            resource_version,
            grace_period_seconds,
        } => {
            let object = stored(world, info, &key, &uid)
                .filter(|object| resource_version.is_empty() || object.metadata().resource_version == resource_version);
            Ok(object.and_then(|object| delete(object, grace_period_seconds, now)))
        }
        // The world does not show the stored form.
        Write::Migrate(_) => Ok(None),
    }
}

/// True if neither a finalizer nor a grace period delays the deletion of an object.
pub fn is_released(object: &dyn Object) -> bool {
    let meta = object.metadata();
    let spec_holds = object
        .downcast_ref::<Namespace>()
        .is_some_and(|namespace| namespace.spec.as_ref().is_some_and(|spec| !spec.finalizers.is_empty()));
    meta.deletion_timestamp.is_some()
        && meta.finalizers.is_empty()
        && !spec_holds
        && meta.deletion_grace_period_seconds.unwrap_or(0) == 0
}

/// Returns a copy of an object, unless another one has its name.
fn stored(world: &World, info: &KindInfo, key: &ObjectKey, uid: &str) -> Option<Box<dyn Object>> {
    let object = world.get_object(info, key)?;
    (object.metadata().uid == uid).then(|| object.clone_object())
}

fn create(world: &World, mut object: Box<dyn Object>, uid: String, now: Time) -> Result<Option<Effect>, Conflict> {
    let info = object.info();
    if info.namespaced && world.is_namespace_closed(&object.metadata().namespace) {
        return Err(Conflict);
    }
    if let Some(stored) = world.get_object(info, &object.key()) {
        let has_same_owner = owners::controller_of(stored.metadata()) == owners::controller_of(object.metadata());
        return if has_same_owner { Ok(None) } else { Err(Conflict) };
    }
    object.forget_identity();
    let meta = object.metadata_mut();
    meta.uid = uid;
    meta.creation_timestamp = Some(now);
    object.set_defaults();
    object.prepare_create();
    Ok(Some(Effect::Put(object)))
}

fn update(world: &World, mut object: Box<dyn Object>, is_status: bool) -> Result<Effect, Conflict> {
    let stored = world.get_object(object.info(), &object.key()).ok_or(Conflict)?;
    if stored.metadata().resource_version != object.metadata().resource_version {
        return Err(Conflict);
    }
    if is_status {
        object.prepare_status_update(&**stored);
        object.metadata_mut().clone_from(stored.metadata());
    } else {
        // As in the registry, the namespace controller removes a namespace's own finalizers by an update.
        let spec = object
            .downcast_ref::<Namespace>()
            .and_then(|namespace| namespace.spec.clone());
        object.prepare_update(&**stored);
        if let Some(namespace) = object.downcast_mut::<Namespace>() {
            namespace.spec = spec;
        }
    }
    Ok(if is_released(&*object) {
        Effect::Remove {
            info: object.info(),
            key: object.key(),
        }
    } else {
        Effect::Put(object)
    })
}

fn update_metadata(world: &World, wanted: &dyn Object) -> Result<Effect, Conflict> {
    let stored = world.get_object(wanted.info(), &wanted.key()).ok_or(Conflict)?;
    let mut object = stored.clone_object();
    let (meta, wanted) = (object.metadata_mut(), wanted.metadata());
    meta.resource_version.clone_from(&wanted.resource_version);
    meta.owner_references.clone_from(&wanted.owner_references);
    meta.finalizers.clone_from(&wanted.finalizers);
    // The excerpt of a custom object has no labels.
    meta.labels.extend(wanted.labels.clone());
    update(world, object, false)
}

fn bind(world: &World, key: &ObjectKey, uid: &str, node: String, now: Time) -> Result<Effect, Conflict> {
    let pod = world
        .get::<Pod>(key)
        .filter(|pod| owners::uid_of(*pod) == uid && !pods::is_bound(pod) && !owners::is_terminating(*pod));
    let mut pod = pod.ok_or(Conflict)?.clone();
    if let Some(node) = world.get::<Node>(&ObjectKey::new("", node.as_str())) {
        pod.metadata
            .get_or_insert_default()
            .labels
            .extend(topology_labels(node));
    }
    pod.spec.get_or_insert_default().node_name = node;
    let status = pod.status.get_or_insert_default();
    status.nominated_node_name.clear();
    conditions::set(&mut status.conditions, "PodScheduled", "True", "", "", now);
    Ok(Effect::Put(Box::new(pod)))
}

/// Shows in the status of an object that its deletion has begun, if its kind does so. The definition of a kind gets a
/// finalizer too, so that it stays until all objects of the kind are gone.
pub fn mark_terminating(object: &mut dyn Object, now: Time) {
    if let Some(namespace) = object.downcast_mut::<Namespace>() {
        namespace.status.get_or_insert_default().phase = "Terminating".to_owned();
    }
    if let Some(definition) = object.downcast_mut::<CustomResourceDefinition>() {
        custom_resource_definition::begin_deletion(definition, now);
    }
}

/// Deletes an object, or marks it if something delays that. Returns `None` if it is marked already.
fn delete(mut object: Box<dyn Object>, grace_period_seconds: Option<i64>, now: Time) -> Option<Effect> {
    let seconds = object.graceful_deletion_seconds(grace_period_seconds);
    let seconds = seconds.filter(|seconds| *seconds > 0);
    let meta = object.metadata_mut();
    let was_terminating = meta.deletion_timestamp.is_some();
    meta.deletion_timestamp.get_or_insert(now);
    meta.deletion_grace_period_seconds = Some(seconds.unwrap_or(0));
    if !was_terminating {
        mark_terminating(&mut *object, now);
    }
    if seconds.is_none() && is_released(&*object) {
        return Some(Effect::Remove {
            info: object.info(),
            key: object.key(),
        });
    }
    (!was_terminating).then_some(Effect::Put(object))
}
