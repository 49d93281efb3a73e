//! Attaches volumes of CSI drivers to the nodes whose pods use them, and detaches them afterwards.
//!
//! A VolumeAttachment asks the driver's `external-attacher` to attach one volume to one node, and its deletion to detach it.
//! It has the name that a kubelet computes, too. Drivers without `attachRequired` need none.
//!
//! Keys are volumes, and nodes in the namespace `NODES`. The key of a node updates the list of attached volumes in its
//! status, so that volumes do not compete for writes to one Node.

use std::collections::{BTreeMap, BTreeSet};

use trireme_apimachinery::limits::{FORCED_DETACH_SECONDS, TWIN_VOLUME_RECHECK_SECONDS};
use trireme_kinds::{
    facts::{conditions, owners, pods, storage, times},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{AttachedVolume, CsiPersistentVolumeSource, Node, PersistentVolume, PersistentVolumeClaim, Pod},
    meta::v1::{ObjectMeta, Time},
    storage::v1::{CsiDriver, VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec},
};
use trireme_world::{
    Change, World, attached_volume,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write},
};

/// Namespace of the keys of nodes.
const NODES: &str = "nodes";
/// Annotation of an attachment that no pod needs any more, but whose node may still use the volume. The value is the time.
const DETACH_REQUESTED_AT: &str = "trireme.io/detach-requested-at";
/// Taint of a node whose machine is off.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// Access modes of volumes that several nodes can use at the same time.
const SHARED_MODES: [&str; 2] = ["ReadWriteMany", "ReadOnlyMany"];

/// Controller of attachments.
pub(crate) struct AttachDetach;

impl Controller for AttachDetach {
    fn name(&self) -> &'static str {
        "persistentvolume-attach-detach-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((old, new)) = change.of::<Pod>() {
            if old.is_some_and(holds_volumes) != new.is_some_and(holds_volumes) {
                let claims = new.or(old).into_iter().flat_map(storage::claim_keys_of);
                keys.extend(claims.filter_map(|claim| volume_key(world.get(&claim)?)));
            }
        } else if let Some((old, new)) = change.of::<PersistentVolumeClaim>() {
            if old.map(storage::is_bound) != new.map(storage::is_bound) {
                keys.extend(new.or(old).and_then(volume_key));
            }
        } else if change.of::<PersistentVolume>().is_some() {
            keys.insert(change.key.clone());
        } else if let Some((old, new)) = change.of::<VolumeAttachment>() {
            for attachment in [old, new].into_iter().flatten() {
                keys.extend(attached_volume(attachment).map(|volume| ObjectKey::new("", volume)));
                keys.insert(ObjectKey::new(NODES, node_of(attachment)));
            }
        } else if let Some((old, new)) = change.of::<Node>() {
            if old.map(usage_of_node) != new.map(usage_of_node) {
                let attachments = world.attachments_on_node(&change.key.name);
                keys.extend(
                    attachments
                        .filter_map(attached_volume)
                        .map(|name| ObjectKey::new("", name)),
                );
                keys.insert(ObjectKey::new(NODES, change.key.name.as_str()));
            }
        } else if change.of::<CsiDriver>().is_some() {
            let of_driver = |volume: &&PersistentVolume| {
                storage::csi_source(volume).is_some_and(|source| source.driver == change.key.name)
            };
            let volumes = world.list::<PersistentVolume>("").filter(of_driver);
            keys.extend(volumes.map(owners::key_of));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let attachments = world.list::<VolumeAttachment>("");
        let nodes = world
            .list::<Node>("")
            .map(|node| ObjectKey::new(NODES, metadata_of(node).name.as_str()));
        let volumes = world
            .list::<PersistentVolume>("")
            .filter(|volume| storage::csi_source(volume).is_some());
        attachments
            .filter_map(attached_volume)
            .map(|volume| ObjectKey::new("", volume))
            .chain(volumes.map(owners::key_of))
            .chain(nodes)
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        if key.namespace == NODES {
            return report(world, &key.name);
        }
        if world.is_unreadable(&PersistentVolume::INFO, key) {
            return Outcome::default();
        }
        let volume = world.get::<PersistentVolume>(key);
        let source = volume.and_then(storage::csi_source);
        let users = match (volume, source) {
            (Some(volume), Some(source)) if must_attach(world, &source.driver) => users_of(world, volume),
            _ => BTreeMap::new(),
        };
        let mut outcome = Outcome::default();
        for attachment in own_attachments(world, &key.name) {
            let is_used = users.contains_key(node_of(attachment));
            let is_lent = !is_used && serves_twin(world, attachment);
            if is_lent {
                recheck_twins(context.now, &mut outcome);
            }
            follow(world, attachment, source, is_used || is_lent, context, &mut outcome);
        }
        if let (Some(volume), Some(source)) = (volume, source) {
            attach(world, volume, source, &users, context.now, &mut outcome);
        }
        outcome
    }
}

/// True if the volumes of the pod must be attached to its node.
fn holds_volumes(pod: &Pod) -> bool {
    pods::is_bound(pod) && !pods::is_finished(pod)
}

fn volume_key(claim: &PersistentVolumeClaim) -> Option<ObjectKey> {
    let volume = storage::claim_spec(claim).volume_name.as_str();
    (!volume.is_empty()).then(|| ObjectKey::new("", volume))
}

fn node_of(attachment: &VolumeAttachment) -> &str {
    attachment.spec.as_ref().map_or("", |spec| &spec.node_name)
}

/// Returns what of a node decides about its attachments.
fn usage_of_node(node: &Node) -> (bool, bool, &[String], &[AttachedVolume]) {
    let status = node.status.as_ref();
    let lists = status.map(|status| (status.volumes_in_use.as_slice(), status.volumes_attached.as_slice()));
    let (in_use, attached) = lists.unwrap_or_default();
    (is_ready(node), is_out_of_service(node), in_use, attached)
}

fn is_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().map_or(&[][..], |status| &status.conditions);
    conditions::find(conditions, "Ready").is_some_and(|ready| ready.status == "True")
}

fn is_out_of_service(node: &Node) -> bool {
    let mut taints = node.spec.iter().flat_map(|spec| &spec.taints);
    taints.any(|taint| taint.key == OUT_OF_SERVICE)
}

/// True unless the driver says that its volumes are not attached.
fn must_attach(world: &World, driver: &str) -> bool {
    let driver = world.get::<CsiDriver>(&ObjectKey::new("", driver));
    let required = driver.and_then(|driver| driver.spec.as_ref()?.attach_required);
    required != Some(false)
}

/// Returns the pods that use the volume, by node.
fn users_of<'w>(world: &'w World, volume: &PersistentVolume) -> BTreeMap<&'w str, Vec<&'w Pod>> {
    let mut users: BTreeMap<&str, Vec<&Pod>> = BTreeMap::new();
    let Some(key) = storage::claim_key_of(volume) else {
        return users;
    };
    let is_bound = |claim: &PersistentVolumeClaim| storage::are_bound(volume, claim);
    if world.get(&key).is_some_and(is_bound) {
        for pod in world.pods_using_claim(&key).filter(|pod| holds_volumes(pod)) {
            users.entry(&pods::spec(pod).node_name).or_default().push(pod);
        }
    }
    users
}

fn own_attachments<'w>(world: &'w World, volume: &str) -> impl Iterator<Item = &'w VolumeAttachment> {
    let attachments = world.attachments_of_volume(volume);
    attachments.filter(|attachment| metadata_of(*attachment).name.starts_with(storage::ATTACHMENT_PREFIX))
}

/// Deletes an attachment that no pod needs, as soon as its node no longer uses the volume.
fn follow(
    world: &World,
    attachment: &VolumeAttachment,
    source: Option<&CsiPersistentVolumeSource>,
    is_used: bool,
    context: &Context,
    outcome: &mut Outcome,
) {
    if owners::is_terminating(attachment) {
        return;
    }
    let requested = metadata_of(attachment).annotations.get(DETACH_REQUESTED_AT);
    let requested_at = requested.and_then(|time| time.parse::<Time>().ok());
    if is_used {
        if requested.is_some() {
            outcome.writes.push(annotate(attachment, None));
        }
        return;
    }
    let since = requested_at.unwrap_or(context.now);
    let forced_at = times::end_of(since, FORCED_DETACH_SECONDS, context.now);
    match Release::of(world, node_of(attachment), source) {
        Release::Done => outcome.writes.push(Write::delete(attachment)),
        Release::Unknown if forced_at.is_none() => outcome.writes.push(Write::delete(attachment)),
        Release::Unknown | Release::Pending => {
            if requested_at.is_none() {
                outcome.writes.push(annotate(attachment, Some(context.now)));
            }
            outcome.requeue_at = times::earlier(outcome.requeue_at, forced_at);
        }
    }
}

/// State of a volume on a node whose pods no longer need it.
enum Release {
    /// The volume is not mounted.
    Done,
    /// The node works, and still has to unmount the volume.
    Pending,
    /// The node does not answer.
    Unknown,
}

impl Release {
    fn of(world: &World, node: &str, source: Option<&CsiPersistentVolumeSource>) -> Self {
        let key = ObjectKey::new("", node);
        let Some(node) = world.get::<Node>(&key) else {
            // Deleting a Node says that its machine is gone.
            return if world.is_unreadable(&Node::INFO, &key) {
                Self::Unknown
            } else {
                Self::Done
            };
        };
        let name = source.map(storage::name_on_node);
        let in_use = node.status.iter().flat_map(|status| &status.volumes_in_use);
        let is_mounted = in_use.into_iter().any(|volume| Some(volume) == name.as_ref());
        if is_out_of_service(node) {
            Self::Done
        } else if !is_ready(node) && (name.is_none() || is_mounted) {
            Self::Unknown
        } else if is_mounted {
            Self::Pending
        } else {
            // An agent gets an attachment only after it has listed the volume.
            Self::Done
        }
    }
}

fn annotate(attachment: &VolumeAttachment, requested_at: Option<Time>) -> Write {
    let mut changed = attachment.clone();
    let annotations = &mut changed.metadata.get_or_insert_default().annotations;
    match requested_at {
        Some(time) => annotations.insert(DETACH_REQUESTED_AT.to_owned(), time.to_string()),
        None => annotations.remove(DETACH_REQUESTED_AT),
    };
    Write::Update(Box::new(changed))
}

/// Creates the missing attachments. A volume for one node is attached to the next only when the last has released it.
fn attach(
    world: &World,
    volume: &PersistentVolume,
    source: &CsiPersistentVolumeSource,
    users: &BTreeMap<&str, Vec<&Pod>>,
    now: Time,
    outcome: &mut Outcome,
) {
    let name = &metadata_of(volume).name;
    let modes = &storage::volume_spec(volume).access_modes;
    let is_shared = modes.is_empty() || modes.iter().any(|mode| SHARED_MODES.contains(&mode.as_str()));
    let mut attached: BTreeSet<&str> = own_attachments(world, name).map(node_of).collect();
    for (node, pods) in users {
        if attached.contains(node) {
            let attachment = own_attachments(world, name).find(|attachment| node_of(attachment) == *node);
            let status = attachment.and_then(|attachment| attachment.status.as_ref());
            if let Some(error) = status.and_then(|status| status.attach_error.as_ref()) {
                let message = format!("AttachVolume.Attach failed for volume {name:?} : {}", error.message);
                outcome.events.extend(tell(pods, "FailedAttachVolume", &message));
            }
        } else if world
            .get::<VolumeAttachment>(&ObjectKey::new("", storage::attachment_name(source, node)))
            .is_some()
        {
            // Another volume of the same disk has made it, and may be deleting it.
            recheck_twins(now, outcome);
        } else if !is_shared && !attached.is_empty() {
            let others = users.iter().filter(|(other, _)| attached.contains(*other));
            let others: Vec<&Pod> = others.flat_map(|(_, pods)| pods.iter().copied()).collect();
            for pod in pods {
                let message = format!("Multi-Attach error for volume {name:?} {}", blocked_by(pod, &others));
                outcome.events.extend(tell(&[*pod], "FailedAttachVolume", &message));
            }
        } else if !is_shared && is_taken_by_twin(world, volume, node) {
            let message = format!("Multi-Attach error for volume {name:?} {}", blocked_by(pods[0], &[]));
            outcome.events.extend(tell(pods, "FailedAttachVolume", &message));
            recheck_twins(now, outcome);
        } else if world.get::<Node>(&ObjectKey::new("", *node)).is_some() {
            attached.insert(*node);
            let attachment = new_attachment(name, source, node);
            outcome.writes.push(Write::Create(Box::new(attachment)));
        }
    }
}

/// Reconciles a volume again soon. No change of another volume of the same disk wakes it.
fn recheck_twins(now: Time, outcome: &mut Outcome) {
    outcome.requeue_at = times::earlier(
        outcome.requeue_at,
        Some(times::plus_seconds(now, TWIN_VOLUME_RECHECK_SECONDS)),
    );
}

/// Returns true if a pod needs the attachment for any volume of its disk. The volume that the attachment names can be gone.
fn serves_twin(world: &World, attachment: &VolumeAttachment) -> bool {
    let node = node_of(attachment);
    let pods = world.pods_on_node(node).filter(|pod| holds_volumes(pod));
    let mut sources = pods.flat_map(storage::claim_keys_of).filter_map(|key| {
        let claim = world.get(&key)?;
        let volume = world.get(&volume_key(claim)?)?;
        storage::csi_source(volume).filter(|_| storage::are_bound(volume, claim))
    });
    sources.any(|source| {
        must_attach(world, &source.driver) && storage::attachment_name(source, node) == metadata_of(attachment).name
    })
}

/// Returns true if another volume of the same disk is attached to another node. Of two that want to be, the first by name wins.
fn is_taken_by_twin(world: &World, volume: &PersistentVolume, node: &str) -> bool {
    let name = &metadata_of(volume).name;
    world.twins_of(volume).any(|twin| {
        let other = &metadata_of(twin).name;
        let is_attached = || own_attachments(world, other).any(|attachment| node_of(attachment) != node);
        let is_wanted = || users_of(world, twin).keys().any(|wanted| *wanted != node);
        is_attached() || (other < name && is_wanted())
    })
}

/// Says why a pod must wait for a volume. Users of a namespace do not learn the names of pods in others.
fn blocked_by(pod: &Pod, others: &[&Pod]) -> String {
    let namespace = &metadata_of(pod).namespace;
    let is_near = |other: &&&Pod| metadata_of(**other).namespace == *namespace;
    let near: Vec<&str> = others
        .iter()
        .filter(is_near)
        .map(|other| metadata_of(*other).name.as_str())
        .collect();
    let far = others.len() - near.len();
    match (near.is_empty(), far) {
        (true, 0) => "Volume is already exclusively attached to one node and can't be attached to another".to_owned(),
        (true, far) => format!("Volume is already used by {far} pod(s) in different namespaces"),
        (false, 0) => format!("Volume is already used by pod(s) {}", near.join(", ")),
        (false, far) => format!(
            "Volume is already used by pod(s) {} and {far} pod(s) in different namespaces",
            near.join(", ")
        ),
    }
}

fn tell(pods: &[&Pod], reason: &str, message: &str) -> Vec<EventRecord> {
    let event_type = if reason.starts_with("Failed") {
        EventType::Warning
    } else {
        EventType::Normal
    };
    let about = |pod: &&Pod| EventRecord::about(*pod, event_type, reason, message);
    pods.iter().map(about).collect()
}

fn new_attachment(volume: &str, source: &CsiPersistentVolumeSource, node: &str) -> VolumeAttachment {
    VolumeAttachment {
        metadata: Some(ObjectMeta {
            name: storage::attachment_name(source, node),
            ..ObjectMeta::default()
        }),
        spec: Some(VolumeAttachmentSpec {
            attacher: source.driver.clone(),
            node_name: node.to_owned(),
            source: Some(VolumeAttachmentSource {
                persistent_volume_name: Some(volume.to_owned()),
                ..VolumeAttachmentSource::default()
            }),
        }),
        ..VolumeAttachment::default()
    }
}

/// Lists the attached volumes in the status of their node.
fn report(world: &World, name: &str) -> Outcome {
    let mut outcome = Outcome::default();
    let Some(node) = world.get::<Node>(&ObjectKey::new("", name)) else {
        return outcome;
    };
    let is_attached = |attachment: &&VolumeAttachment| {
        let status = attachment.status.as_ref();
        status.is_some_and(|status| status.attached) && !owners::is_terminating(*attachment)
    };
    let present = node.status.as_ref().map_or(&[][..], |status| &status.volumes_attached);
    let mut attached = Vec::new();
    for attachment in world.attachments_on_node(name).filter(is_attached) {
        let key = attached_volume(attachment).map(|volume| ObjectKey::new("", volume));
        let volume = key.and_then(|key| world.get::<PersistentVolume>(&key));
        let Some((volume, source)) = volume.and_then(|volume| Some((volume, storage::csi_source(volume)?))) else {
            continue;
        };
        let entry = AttachedVolume {
            name: storage::name_on_node(source),
            ..AttachedVolume::default()
        };
        if !present.contains(&entry) {
            let users = users_of(world, volume);
            let message = format!(
                "AttachVolume.Attach succeeded for volume {:?}",
                metadata_of(volume).name
            );
            let pods = users.get(name).map_or(&[][..], Vec::as_slice);
            outcome.events.extend(tell(pods, "SuccessfulAttachVolume", &message));
        }
        attached.push(entry);
    }
    attached.sort_by(|one, other| one.name.cmp(&other.name));
    if attached != present {
        let mut changed = node.clone();
        changed.status.get_or_insert_default().volumes_attached = attached;
        outcome.writes.push(Write::UpdateStatus(Box::new(changed)));
    }
    outcome
}

#[cfg(test)]
mod tests;
