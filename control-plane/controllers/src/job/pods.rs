//! A Job's view of one of its pods.

use trireme_kinds::facts::{jobs, owners, pods};
use trireme_proto::api::{batch::v1::JobSpec, core::v1::Pod};
use trireme_world::controller::Write;

/// A pod of a Job, with the facts by which the Job counts it.
#[derive(Debug, Clone, Copy)]
pub(super) struct JobPod<'a> {
    pub(super) pod: &'a Pod,
    /// Completion index, if the Job is indexed and has this index.
    pub(super) index: Option<i32>,
    /// True if the pod can change the counters: it has the finalizer and a valid index, if it needs one.
    pub(super) is_countable: bool,
    /// True if the pod failed, or was deleted and is replaced without waiting for its end.
    pub(super) has_failed: bool,
}

impl<'a> JobPod<'a> {
    /// Determines the facts of a pod.
    pub(super) fn of(pod: &'a Pod, spec: &JobSpec) -> Self {
        let index = jobs::number_in(pod, jobs::COMPLETION_INDEX)
            .filter(|index| is_indexed(spec) && *index < spec.completions.unwrap_or(0));
        let is_deleted = owners::is_terminating(pod) && !pods::is_finished(pod);
        Self {
            pod,
            index,
            is_countable: jobs::is_tracked(pod) && (index.is_some() || !is_indexed(spec)),
            has_failed: pods::is_failed(pod) || (is_deleted && !replaces_only_failed(spec)),
        }
    }

    /// Returns the pod's uid.
    pub(super) fn uid(&self) -> &'a str {
        owners::uid_of(self.pod)
    }

    /// True if the pod has the finalizer.
    pub(super) fn is_tracked(&self) -> bool {
        jobs::is_tracked(self.pod)
    }

    /// True if the pod is neither finished nor being deleted.
    pub(super) fn is_active(&self) -> bool {
        pods::is_active(self.pod)
    }

    /// True if the pod is being deleted and has not ended.
    pub(super) fn is_ending(&self) -> bool {
        owners::is_terminating(self.pod) && !pods::is_finished(self.pod)
    }

    /// True if the pod's phase is `Succeeded`.
    pub(super) fn has_succeeded(&self) -> bool {
        pods::status(self.pod).phase == "Succeeded"
    }
}

/// True if each pod of the Job has an index.
pub(super) fn is_indexed(spec: &JobSpec) -> bool {
    spec.completion_mode.as_deref() == Some("Indexed")
}

/// True if a deleted pod is replaced only after it has ended.
pub(super) fn replaces_only_failed(spec: &JobSpec) -> bool {
    spec.pod_failure_policy.is_some() || spec.pod_replacement_policy.as_deref() == Some("Failed")
}

/// Removes the finalizer from a pod.
pub(super) fn untracked(pod: &Pod) -> Write {
    Write::UpdateMetadata(Box::new(without_finalizer(pod)))
}

/// Returns the pod without the finalizer.
pub(super) fn without_finalizer(pod: &Pod) -> Pod {
    let mut pod = pod.clone();
    let finalizers = &mut pod.metadata.get_or_insert_default().finalizers;
    finalizers.retain(|finalizer| finalizer != jobs::TRACKING_FINALIZER);
    pod
}

/// Gives a pod the finalizer.
pub(super) fn tracked(pod: &Pod) -> Write {
    let mut pod = pod.clone();
    let finalizers = &mut pod.metadata.get_or_insert_default().finalizers;
    finalizers.push(jobs::TRACKING_FINALIZER.to_owned());
    Write::UpdateMetadata(Box::new(pod))
}
