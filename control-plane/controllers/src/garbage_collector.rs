//! Deletes dependents of deleted owners, and delays the deletion of owners that wait for their dependents.
//!
//! A key has the uid of an owner as its name, and the namespace of the objects to handle; without one it covers all. So
//! the queue charges the work to the namespace that causes it. An owner counts as deleted only if its kind is known here.
//! A reference to an unknown kind never deletes anything, because missing knowledge must not destroy data.
//!
//! As in Kubernetes, a reference means the object of that kind and name in the dependent's namespace. An object with
//! the same uid elsewhere does not keep a dependent. A cluster-scoped dependent has no namespace for a namespaced
//! owner, so such a reference never deletes it.

use std::collections::BTreeSet;

use trireme_apimachinery::limits::{OWNER_CIRCLE_OBJECTS, WRITES_PER_RECONCILE};
use trireme_kinds::object::{Object, ObjectKey};
use trireme_proto::api::meta::v1::OwnerReference;
use trireme_world::{
    Change, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Refusal, Write, within_size},
};

/// Name of the controller.
pub const NAME: &str = trireme_world::controller::selection::GARBAGE_COLLECTOR;
/// Finalizer of an owner that waits until its dependents are deleted.
pub(crate) const FOREGROUND: &str = "foregroundDeletion";
/// Finalizer of an owner whose dependents are kept.
pub(crate) const ORPHAN: &str = "orphan";

/// Controller of owner references.
pub(crate) struct GarbageCollector;

/// Event reason for a reference to a namespaced owner from a cluster-scoped dependent.
const INVALID_NAMESPACE: &str = "OwnerRefInvalidNamespace";

/// State of an owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Owner {
    /// The owner exists, or its kind is unknown.
    Solid,
    /// The dependent is cluster-scoped and the owner's kind is namespaced. The reference keeps the dependent.
    Misplaced,
    /// The owner waits until its dependents are deleted.
    Waiting,
    /// The owner is deleted.
    Gone,
}

impl Controller for GarbageCollector {
    fn name(&self) -> &'static str {
        NAME
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        for object in [&change.old, &change.new].into_iter().flatten() {
            // The object as an owner: it was deleted, or is being deleted.
            let meta = object.metadata();
            let going = change.new.is_none() || meta.deletion_timestamp.is_some();
            if going && (holds(&**object) || world.owned_by(&meta.uid).next().is_some()) {
                keys.insert(own_key(&**object));
            }
            // The object as a dependent: reconcile each owner that is not simply there.
            for owner in &meta.owner_references {
                let is_settled = match state_of(owner, &**object, world) {
                    Owner::Solid => !is_orphaning(owner, world),
                    // Report it once.
                    Owner::Misplaced => had_reference(change, owner),
                    Owner::Waiting | Owner::Gone => false,
                };
                if !is_settled {
                    keys.insert(key_of_reference(owner, &**object, world));
                }
            }
        }
        // The object replaced another one of the same name, which is therefore deleted.
        if let (Some(old), Some(new)) = (&change.old, &change.new)
            && old.metadata().uid != new.metadata().uid
        {
            keys.insert(own_key(&**old));
        }
        // Only an update can close a circle, because a new object has a uid that no other names.
        if let (Some(old), Some(new)) = (&change.old, &change.new)
            && old.metadata().owner_references != new.metadata().owner_references
            && owns_itself(world, &**new)
        {
            keys.insert(own_key(&**new));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let mut keys = BTreeSet::new();
        for object in world.tables().flat_map(|table| table.list("")) {
            let object: &dyn Object = &**object;
            if object.metadata().deletion_timestamp.is_some() && holds(object) {
                keys.insert(own_key(object));
            }
            for owner in &object.metadata().owner_references {
                if is_orphaning(owner, world) || matches!(state_of(owner, object, world), Owner::Waiting | Owner::Gone)
                {
                    keys.insert(key_of_reference(owner, object, world));
                }
            }
        }
        keys
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        match world.by_uid(&key.name).filter(|owner| covers(key, &***owner)) {
            Some(owner) if is_going(&**owner, ORPHAN) => orphan(world, &**owner, &mut outcome),
            Some(owner) if is_going(&**owner, FOREGROUND) => delete_first(world, &**owner, &mut outcome),
            // The owner exists, but a reference may mean another object.
            Some(owner) => {
                if owns_itself(world, &**owner) {
                    let message =
                        "the object is among its own owners and is never collected; remove an owner reference";
                    let event = EventRecord::about(&**owner, EventType::Warning, "OwnerRefCircle", message);
                    outcome.events.push(event);
                }
                collect(world, key, &mut outcome);
            }
            None => collect(world, key, &mut outcome),
        }
        outcome
    }

    fn on_refusal(&self, world: &World, key: &ObjectKey, _refusal: &Refusal, _context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        // A dependent that cannot be deleted keeps its owner only if it blocks it.
        if let Some(owner) = world.by_uid(&key.name)
            && is_going(&**owner, FOREGROUND)
            && awaited(world, &key.name, true).next().is_none()
        {
            outcome.writes.push(without_finalizer(&**owner, FOREGROUND));
        }
        outcome
    }
}

/// Returns the key of an object as an owner.
fn own_key(object: &dyn Object) -> ObjectKey {
    let meta = object.metadata();
    ObjectKey::new(meta.namespace.as_str(), meta.uid.as_str())
}

/// Returns the key that handles a reference. A cluster-scoped owner that waits has dependents in any namespace.
fn key_of_reference(reference: &OwnerReference, dependent: &dyn Object, world: &World) -> ObjectKey {
    let waits_for_all = world.by_uid(&reference.uid).is_some_and(|owner| {
        !owner.info().namespaced && owner.metadata().deletion_timestamp.is_some() && holds(&**owner)
    });
    let namespace = if waits_for_all {
        ""
    } else {
        dependent.metadata().namespace.as_str()
    };
    ObjectKey::new(namespace, reference.uid.as_str())
}

/// True if the key handles the object's namespace.
fn covers(key: &ObjectKey, object: &dyn Object) -> bool {
    key.namespace.is_empty() || key.namespace == object.metadata().namespace
}

/// True if the object is among its owners, or among the owners of these, and so on.
fn owns_itself(world: &World, object: &dyn Object) -> bool {
    let mut seen = BTreeSet::new();
    let mut open = vec![object.metadata()];
    while let Some(dependent) = open.pop()
        && seen.len() < OWNER_CIRCLE_OBJECTS
    {
        for reference in &dependent.owner_references {
            if reference.uid == object.metadata().uid {
                return true;
            }
            if seen.insert(reference.uid.as_str()) {
                open.extend(world.by_uid(&reference.uid).map(|owner| owner.metadata()));
            }
        }
    }
    false
}

/// Handles the dependents whose reference to the owner has no object.
fn collect(world: &World, key: &ObjectKey, outcome: &mut Outcome) {
    let uid = key.name.as_str();
    let mut abandoned: Vec<&dyn Object> = Vec::new();
    for dependent in world.owned_by(uid).filter(|dependent| covers(key, &***dependent)) {
        if abandoned.len() >= WRITES_PER_RECONCILE {
            break;
        }
        let references = &dependent.metadata().owner_references;
        let Some(owner) = references.iter().find(|owner| owner.uid == uid) else {
            continue;
        };
        let state = state_of(owner, &**dependent, world);
        let is_elsewhere = || {
            world
                .by_uid(uid)
                .is_some_and(|owner| is_elsewhere(&**owner, &**dependent))
        };
        if state == Owner::Misplaced || (state == Owner::Gone && is_elsewhere()) {
            outcome.events.push(invalid_namespace(&**dependent, owner));
        }
        if state == Owner::Gone && is_unhandled(world, &**dependent) {
            abandoned.push(&**dependent);
        }
    }
    let writes = abandoned
        .into_iter()
        .flat_map(|dependent| release_or_delete(world, dependent));
    outcome.outlasts_refusals = true;
    outcome.writes.extend(within_size(writes));
}

/// True unless the dependent is being deleted and no owner keeps it.
fn is_unhandled(world: &World, dependent: &dyn Object) -> bool {
    let meta = dependent.metadata();
    meta.deletion_timestamp.is_none() || meta.owner_references.iter().any(|owner| keeps(owner, dependent, world))
}

/// Removes references to owners that are deleted or waiting if another owner keeps the dependent. Otherwise deletes it.
fn release_or_delete(world: &World, dependent: &dyn Object) -> Vec<Write> {
    let mut writes = Vec::new();
    let leaves = |owner: &OwnerReference| !keeps(owner, dependent, world);
    let meta = dependent.metadata();
    if !meta.owner_references.iter().all(leaves) {
        writes.push(without_owners(dependent, leaves));
    } else if meta.deletion_timestamp.is_none() {
        let is_awaited = meta
            .owner_references
            .iter()
            .any(|owner| state_of(owner, dependent, world) == Owner::Waiting);
        // A dependent with dependents of its own waits for them too.
        if is_awaited && world.owned_by(&meta.uid).next().is_some() {
            writes.extend(hold(world, dependent));
        }
        writes.push(delete(dependent));
    }
    writes
}

/// Makes a dependent wait for its own dependents before it is deleted. If one of these is waiting already, they may own
/// each other. Then this dependent stops blocking its owners, because otherwise none of them could ever be deleted.
fn hold(world: &World, dependent: &dyn Object) -> Option<Write> {
    let mut held = dependent.clone_object();
    if !has_finalizer(dependent, FOREGROUND) {
        held.metadata_mut().finalizers.push(FOREGROUND.to_owned());
    }
    if world
        .owned_by(&dependent.metadata().uid)
        .any(|own| is_going(&**own, FOREGROUND))
    {
        for owner in &mut held.metadata_mut().owner_references {
            owner.block_owner_deletion = Some(false);
        }
    }
    (held.metadata() != dependent.metadata()).then_some(Write::UpdateMetadata(held))
}

/// Removes the reference from every dependent, then the owner's finalizer.
fn orphan(world: &World, owner: &dyn Object, outcome: &mut Outcome) {
    let uid = owner.metadata().uid.as_str();
    let dependents = world.owned_by(uid).take(WRITES_PER_RECONCILE);
    let writes = dependents.map(|dependent| without_owners(&**dependent, |reference| reference.uid == uid));
    outcome.writes.extend(within_size(writes));
    if outcome.writes.is_empty() {
        outcome.writes.push(without_finalizer(owner, ORPHAN));
    }
}

/// Deletes all dependents, and removes the owner's finalizer once none of them blocks it.
fn delete_first(world: &World, owner: &dyn Object, outcome: &mut Outcome) {
    let uid = owner.metadata().uid.as_str();
    let dependents = awaited(world, uid, true).chain(awaited(world, uid, false));
    let writes = dependents.flat_map(|dependent| release_or_delete(world, dependent));
    outcome.writes.extend(within_size(writes.take(WRITES_PER_RECONCILE)));
    let is_blocked = awaited(world, uid, true).next().is_some();
    // Otherwise `on_refusal` must run, which lets the owner go.
    outcome.outlasts_refusals = is_blocked;
    // The deletion of a dependent that has changed does nothing. Only the next reconcile shows that none is left.
    if !is_blocked && outcome.writes.is_empty() {
        outcome.writes.push(without_finalizer(owner, FOREGROUND));
    }
}

/// Returns the dependents of a waiting owner: those that block it, or the others.
fn awaited<'a>(world: &'a World, uid: &'a str, blocking: bool) -> impl Iterator<Item = &'a dyn Object> {
    let dependents = world.owned_by(uid).map(|dependent| -> &'a dyn Object { &**dependent });
    dependents.filter(move |dependent| {
        dependent.metadata().owner_references.iter().any(|reference| {
            reference.uid == uid
                && reference.block_owner_deletion.unwrap_or(false) == blocking
                && state_of(reference, *dependent, world) == Owner::Waiting
        })
    })
}

/// True if the reference keeps an object in the namespace of `dependent` from being collected.
pub(super) fn keeps(reference: &OwnerReference, dependent: &dyn Object, world: &World) -> bool {
    matches!(state_of(reference, dependent, world), Owner::Solid | Owner::Misplaced)
}

/// Returns the state of an owner of `dependent`.
fn state_of(reference: &OwnerReference, dependent: &dyn Object, world: &World) -> Owner {
    let (group, version) = reference.api_version.split_once('/').unwrap_or_default();
    // A reference can outlive its version. Objects of an aggregated server are not known here.
    let known = world.kinds().by_kind(group, &reference.kind);
    let Some(kind) = known.filter(|_| world.kinds().aggregated_at(group, version).is_none()) else {
        let is_gone = world.kinds().is_gone(group, &reference.kind);
        return if is_gone { Owner::Gone } else { Owner::Solid };
    };
    let (info, namespace) = (kind.stored().info(), dependent.metadata().namespace.as_str());
    if info.namespaced && namespace.is_empty() {
        return Owner::Misplaced;
    }
    let key = ObjectKey::new(if info.namespaced { namespace } else { "" }, reference.name.as_str());
    match world.get_object(info, &key) {
        _ if world.is_unreadable(info, &key) => Owner::Solid,
        Some(owner) if owner.metadata().uid != reference.uid => Owner::Gone,
        Some(owner) if is_going(&**owner, FOREGROUND) => Owner::Waiting,
        Some(_) => Owner::Solid,
        None => Owner::Gone,
    }
}

/// True if the owner's deletion keeps its dependents.
fn is_orphaning(reference: &OwnerReference, world: &World) -> bool {
    world
        .by_uid(&reference.uid)
        .is_some_and(|owner| is_going(&**owner, ORPHAN))
}

/// True if the dependent had this reference before the change.
fn had_reference(change: &Change, owner: &OwnerReference) -> bool {
    let old = change.old.as_ref();
    old.is_some_and(|old| old.metadata().owner_references.contains(owner))
}

/// True if `owner` is in another namespace than `dependent`, and so cannot own it.
fn is_elsewhere(owner: &dyn Object, dependent: &dyn Object) -> bool {
    owner.info().namespaced && owner.metadata().namespace != dependent.metadata().namespace
}

/// Returns the event for a reference to an owner that cannot be in the dependent's namespace. The message is that of
/// Kubernetes.
fn invalid_namespace(dependent: &dyn Object, owner: &OwnerReference) -> EventRecord {
    let namespace = &dependent.metadata().namespace;
    let message = format!(
        "ownerRef [{}/{}, namespace: {namespace}, name: {}, uid: {}] does not exist in namespace {namespace:?}",
        owner.api_version, owner.kind, owner.name, owner.uid
    );
    EventRecord::about(dependent, EventType::Warning, INVALID_NAMESPACE, message)
}

/// True if the object is being deleted and has this finalizer.
fn is_going(object: &dyn Object, finalizer: &str) -> bool {
    object.metadata().deletion_timestamp.is_some() && has_finalizer(object, finalizer)
}

fn holds(object: &dyn Object) -> bool {
    has_finalizer(object, ORPHAN) || has_finalizer(object, FOREGROUND)
}

fn has_finalizer(object: &dyn Object, finalizer: &str) -> bool {
    object.metadata().finalizers.iter().any(|name| name == finalizer)
}

/// Deletes a dependent if it has not changed since its owners were checked.
fn delete(object: &dyn Object) -> Write {
    Write::Delete {
        info: object.info(),
        key: object.key(),
        uid: object.metadata().uid.clone(),
        resource_version: object.metadata().resource_version.clone(),
        grace_period_seconds: None,
    }
}

fn without_owners(object: &dyn Object, gone: impl Fn(&OwnerReference) -> bool) -> Write {
    let mut object = object.clone_object();
    object
        .metadata_mut()
        .owner_references
        .retain(|reference| !gone(reference));
    Write::UpdateMetadata(object)
}

fn without_finalizer(object: &dyn Object, finalizer: &str) -> Write {
    let mut object = object.clone_object();
    object.metadata_mut().finalizers.retain(|name| name != finalizer);
    Write::UpdateMetadata(object)
}
