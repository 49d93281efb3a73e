//! Pods and revisions of workloads: makes pods from templates, and adopts and releases objects.

use prost::Message;
use trireme_apimachinery::limits::{
    COPIES_PER_RECONCILE_BYTES, EVENTS_PER_RECONCILE, TAINTED_NODE_RECHECK_SECONDS, WRITES_PER_RECONCILE,
};
use trireme_kinds::{
    facts::{
        owners, times, tolerations,
        tolerations::{NOT_READY, UNREACHABLE},
    },
    kind::{Kind, metadata_of},
    object::{Object, ObjectKey},
};
use trireme_proto::api::{
    core::v1::{Node, Pod, PodTemplateSpec, Taint},
    meta::v1::{LabelSelector, ObjectMeta, OwnerReference, Time},
};
use trireme_world::{
    World,
    controller::{EventRecord, EventType, Outcome, Write, copy_bytes, within_size},
};

/// Makes a pod from the owner's template.
pub(crate) fn pod_from_template<K: Kind>(owner: &K, template: &PodTemplateSpec, prefix: &str, name: String) -> Pod {
    let mut meta = ObjectMeta {
        name,
        generate_name: prefix.to_owned(),
        namespace: metadata_of(owner).namespace.clone(),
        owner_references: vec![owners::controller_reference(owner)],
        ..ObjectMeta::default()
    };
    if let Some(from) = &template.metadata {
        meta.labels.clone_from(&from.labels);
        meta.annotations.clone_from(&from.annotations);
        meta.finalizers.clone_from(&from.finalizers);
    }
    Pod {
        metadata: Some(meta),
        spec: template.spec.clone(),
        status: None,
    }
}

/// Returns the number of objects that one reconcile may make with copies of this metadata.
pub(crate) fn most_copies(meta: &ObjectMeta) -> usize {
    (COPIES_PER_RECONCILE_BYTES / meta.encoded_len().max(1)).clamp(1, WRITES_PER_RECONCILE)
}

/// Returns the number of pods that one reconcile may make from a template.
pub(crate) fn most_pods(template: &PodTemplateSpec) -> usize {
    let pod = Pod {
        metadata: template.metadata.clone(),
        spec: template.spec.clone(),
        status: None,
    };
    (COPIES_PER_RECONCILE_BYTES / copy_bytes(&pod).max(1)).clamp(1, WRITES_PER_RECONCILE)
}

/// Returns why no pods are made from the template now, and when to look again.
pub(crate) fn obstacle(world: &World, template: &PodTemplateSpec, now: Time) -> Option<(String, Time)> {
    let node = evicting_node(world, template)?;
    Some((
        format!("Error creating: node {node} has a taint that the pods do not tolerate"),
        times::plus_seconds(now, TAINTED_NODE_RECHECK_SECONDS),
    ))
}

/// Returns the node that the template names if a taint there ends new pods at once. Their owner would replace them without
/// end. Nodes that do not answer leave pods some time.
fn evicting_node<'a>(world: &World, template: &'a PodTemplateSpec) -> Option<&'a str> {
    let spec = template.spec.as_ref()?;
    let node = world.get::<Node>(&ObjectKey::new("", spec.node_name.as_str()))?;
    let ends_pods = |taint: &Taint| {
        taint.effect == "NoExecute"
            && taint.key != NOT_READY
            && taint.key != UNREACHABLE
            && !tolerations::any_tolerates(&spec.tolerations, taint)
    };
    let taints = &node.spec.as_ref()?.taints;
    taints.iter().any(ends_pods).then_some(spec.node_name.as_str())
}

/// Returns one event for each pod if there are few, and one for all if there are many.
pub(crate) fn pod_events<K: Kind>(owner: &K, reason: &str, verb: &str, names: &[String]) -> Vec<EventRecord> {
    let messages: Vec<String> = if names.len() <= EVENTS_PER_RECONCILE {
        names.iter().map(|name| format!("{verb} pod: {name}")).collect()
    } else {
        vec![format!("{verb} {} pods: {} and others", names.len(), names[0])]
    };
    let event = |message| EventRecord::about(owner, EventType::Normal, reason, message);
    messages.into_iter().map(event).collect()
}

/// Returns the pods that the owner controls and those that it adopts. Releases pods that it no longer selects.
pub(super) fn claim_pods<'a, K: Kind>(
    world: &'a World,
    owner: &'a K,
    selector: Option<&LabelSelector>,
    selects: impl Fn(&Pod) -> bool,
    outcome: &mut Outcome,
) -> Vec<&'a Pod> {
    let (kept, released): (Vec<&Pod>, Vec<&Pod>) = world
        .controlled_by::<Pod>(owners::uid_of(owner))
        .partition(|pod| owners::is_terminating(*pod) || selects(pod));
    let labels = selector.map(|selector| &selector.match_labels);
    let mut adopted = world.orphaned_pods(&metadata_of(owner).namespace, labels);
    adopted.retain(|pod| !owners::is_terminating(*pod) && selects(pod));
    transfer(owner, &released, &adopted, outcome);
    [kept, adopted].concat()
}

/// Writes the releases and adoptions of pods.
pub(super) fn transfer<K: Kind>(owner: &K, released: &[&Pod], adopted: &[&Pod], outcome: &mut Outcome) {
    let releases = released.iter().map(|pod| release(owner, *pod));
    let adoptions = adopted.iter().map(|pod| adopt(owner, *pod));
    outcome.writes.extend(within_size(releases.chain(adoptions)));
}

/// Makes `owner` the controller of an object.
pub(super) fn adopt<K: Kind, O: Kind>(owner: &K, object: &O) -> Write {
    with_owners(object, |references| {
        references.retain(|reference| reference.uid != owners::uid_of(owner));
        references.push(owners::controller_reference(owner));
    })
}

/// Removes the reference to `owner` from an object.
pub(super) fn release<K: Kind, O: Kind>(owner: &K, object: &O) -> Write {
    with_owners(object, |references| {
        references.retain(|reference| reference.uid != owners::uid_of(owner));
    })
}

fn with_owners<O: Kind>(object: &O, change: impl FnOnce(&mut Vec<OwnerReference>)) -> Write {
    let mut object = object.clone_object();
    change(&mut object.metadata_mut().owner_references);
    Write::UpdateMetadata(object)
}
