//! Tells whether an owner finds again what was made for it. Webhooks can change an object so that it does not.

use trireme_kinds::{
    facts::{node_selectors::NAME_FIELD, owners, pods, selectors},
    kind::Kind,
    object::Object,
};
use trireme_proto::api::{
    apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
    batch::v1::Job,
    core::v1::{Pod, ReplicationController},
};

use crate::{
    World,
    controller::{Refusal, Write},
};

/// True if the owner's selector matches an object that was made for it, and a daemon's pod names its node. Other owners go
/// by references.
///
/// An owner that does not find such an object makes another one, without end.
pub fn recognizes(owner: &dyn Object, made: &dyn Object) -> bool {
    let labels = &made.metadata().labels;
    let selects = |selector| selectors::selects(selector, labels);
    let Some(pod) = made.downcast_ref::<Pod>() else {
        return agrees(owner, |owner: &Deployment| {
            Some(selects(owner.spec.as_ref()?.selector.as_ref()))
        });
    };
    agrees(owner, |owner: &ReplicaSet| {
        Some(selects(owner.spec.as_ref()?.selector.as_ref()))
    }) && agrees(owner, |owner: &ReplicationController| {
        let selector = &owner.spec.as_ref()?.selector;
        Some(!selector.is_empty() && selectors::contains(labels, selector))
    }) && agrees(owner, |owner: &StatefulSet| {
        Some(selects(owner.spec.as_ref()?.selector.as_ref()))
    }) && agrees(owner, |owner: &DaemonSet| {
        Some(selects(owner.spec.as_ref()?.selector.as_ref()) && node_of(pod).is_some())
    }) && agrees(owner, |owner: &Job| {
        Some(selects(owner.spec.as_ref()?.selector.as_ref()))
    })
}

/// Returns a refusal if the writes create an object that its owner does not find. Controllers add labels to those of a
/// template, and a selector can exclude these.
pub fn unrecognized(world: &World, writes: &[Write]) -> Option<Refusal> {
    writes.iter().find_map(|write| {
        let Write::Create(made) = write else { return None };
        let reference = owners::controller_of(made.metadata())?;
        let owner = world.by_uid(&reference.uid)?;
        (!recognizes(&**owner, &**made)).then(|| {
            let message = format!(
                "the selector of {} {:?} excludes a label that its controller sets; remove that label from the selector",
                reference.kind, reference.name
            );
            Refusal::new(write.target(), message)
        })
    })
}

/// Asks the owner if it is a `K`.
fn agrees<'a, K: Kind>(owner: &'a dyn Object, selects: impl FnOnce(&'a K) -> Option<bool>) -> bool {
    owner.downcast_ref().is_none_or(|owner| selects(owner) == Some(true))
}

/// Returns the name of the node that a pod runs on or is for.
pub fn node_of(pod: &Pod) -> Option<&str> {
    let spec = pods::spec(pod);
    if !spec.node_name.is_empty() {
        return Some(&spec.node_name);
    }
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    let mut fields = required.node_selector_terms.iter().flat_map(|term| &term.match_fields);
    let name = fields.find(|field| field.key == NAME_FIELD && field.operator == "In")?;
    match name.values.as_slice() {
        [node] => Some(node),
        _ => None,
    }
}
