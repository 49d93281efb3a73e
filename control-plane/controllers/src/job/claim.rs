//! Determines the pods of a Job, and the pods whose finalizer no Job will remove.

use trireme_apimachinery::limits::WRITES_PER_RECONCILE;
use trireme_kinds::{
    facts::{jobs, owners, pods::is_finished, selectors},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{batch::v1::Job, core::v1::Pod};
use trireme_world::{
    World,
    controller::{Write, within_size},
};

use super::pods;

/// Returns the writes that adopt and release pods by label. The Job counts its pods once these are done. A Job that is
/// being deleted does neither.
pub(super) fn claims(world: &World, job: &Job) -> Vec<Write> {
    if owners::is_terminating(job) {
        return Vec::new();
    }
    let own = world.controlled_by::<Pod>(owners::uid_of(job));
    let strangers = own.filter(|pod| !owners::is_terminating(*pod) && !selects(job, pod));
    let labels = job
        .spec
        .as_ref()
        .and_then(|spec| Some(&spec.selector.as_ref()?.match_labels));
    let free = world.orphaned_pods(&metadata_of(job).namespace, labels).into_iter();
    let orphans = free.filter(|pod| !owners::is_terminating(*pod) && selects(job, pod));
    let writes = strangers
        .map(|pod| release(job, pod))
        .chain(orphans.map(|pod| adopt(job, pod)))
        .take(WRITES_PER_RECONCILE);
    within_size(writes).collect()
}

/// True if the pod has the finalizer of Jobs, but no Job that will count it.
pub(super) fn is_left_over(world: &World, pod: &Pod) -> bool {
    let meta = metadata_of(pod);
    if !jobs::is_tracked(pod) {
        return false;
    }
    if owners::controller_of(meta).is_none() {
        return adopter(world, pod).is_none();
    }
    let Some(owner) = owners::controller_named::<Job>(meta) else {
        return false;
    };
    let job = world.by_uid(&owner.uid).and_then(|object| object.downcast_ref::<Job>());
    match job.filter(|job| metadata_of(*job).namespace == meta.namespace) {
        Some(job) => jobs::is_managed_here(job) && jobs::is_finished(job),
        None => {
            let key = ObjectKey::new(meta.namespace.as_str(), owner.name.as_str());
            !world.is_unreadable(&Job::INFO, &key)
        }
    }
}

/// Returns the Job that adopts a pod without a controller.
pub(super) fn adopter<'a>(world: &'a World, pod: &'a Pod) -> Option<&'a Job> {
    let meta = metadata_of(pod);
    if owners::controller_of(meta).is_some() || owners::is_terminating(pod) {
        return None;
    }
    let adopts = |job: &&Job| {
        let is_open = !owners::is_terminating(*job) && !jobs::is_finished(job) && jobs::is_managed_here(job);
        is_open && selects(job, pod)
    };
    // Generated selectors name the Job's uid.
    let named = meta.labels.get(jobs::CONTROLLER_UID).and_then(|uid| world.by_uid(uid));
    let named = named
        .and_then(|object| object.downcast_ref::<Job>())
        .filter(|job| metadata_of(*job).namespace == meta.namespace);
    named.filter(adopts).or_else(|| {
        world
            .jobs_with_manual_selector(&meta.namespace)
            .into_iter()
            .find(adopts)
    })
}

/// True if the Job's selector matches the pod. An empty selector matches nothing.
pub(crate) fn selects(job: &Job, pod: &Pod) -> bool {
    let selector = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selectors::selects(selector, &metadata_of(pod).labels)
}

/// Makes the Job the pod's controller. A pod that ended without the finalizer was counted before, so it does not get the
/// finalizer again.
fn adopt(job: &Job, pod: &Pod) -> Write {
    let mut adopted = pod.clone();
    let meta = adopted.metadata.get_or_insert_default();
    meta.owner_references
        .retain(|reference| reference.uid != owners::uid_of(job));
    meta.owner_references.push(owners::controller_reference(job));
    if !is_finished(pod) && !jobs::is_tracked(pod) {
        meta.finalizers.push(jobs::TRACKING_FINALIZER.to_owned());
    }
    Write::UpdateMetadata(Box::new(adopted))
}

fn release(job: &Job, pod: &Pod) -> Write {
    let mut released = pods::without_finalizer(pod);
    let meta = released.metadata.get_or_insert_default();
    meta.owner_references
        .retain(|reference| reference.uid != owners::uid_of(job));
    Write::UpdateMetadata(Box::new(released))
}
