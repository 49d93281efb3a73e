//! Facts about Jobs and their pods.

use trireme_proto::api::{
    batch::v1::{Job, JobCondition},
    core::v1::Pod,
};

use crate::kind::metadata_of;

/// Finalizer of a pod that its Job has not counted yet.
pub const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// Label and annotation with the completion index of a pod.
pub const COMPLETION_INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// Annotation with the number of pods of the same index that failed before this one.
pub const INDEX_FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// Annotation with the number of such pods whose failure was ignored.
pub const INDEX_IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";
/// Label with the uid of the Job, in the selector that the server generates.
pub const CONTROLLER_UID: &str = "batch.kubernetes.io/controller-uid";

/// Value of `managedBy` that means the control plane's own controller.
const OWN_CONTROLLER: &str = "kubernetes.io/job-controller";

/// Returns a condition if it is true.
pub fn true_condition<'a>(job: &'a Job, condition_type: &str) -> Option<&'a JobCondition> {
    let conditions = job.status.iter().flat_map(|status| &status.conditions);
    conditions
        .into_iter()
        .find(|condition| condition.r#type == condition_type && condition.status == "True")
}

/// Returns the condition with which a Job finished: `Complete` or `Failed`.
pub fn end_of(job: &Job) -> Option<&JobCondition> {
    true_condition(job, "Complete").or_else(|| true_condition(job, "Failed"))
}

/// True if the Job is complete or failed.
pub fn is_finished(job: &Job) -> bool {
    end_of(job).is_some()
}

/// True unless the Job names a foreign controller, which then alone may touch the Job and its pods.
pub fn is_managed_here(job: &Job) -> bool {
    let manager = job.spec.as_ref().and_then(|spec| spec.managed_by.as_deref());
    manager.is_none_or(|manager| manager == OWN_CONTROLLER)
}

/// True if the pod's Job has not counted it yet.
pub fn is_tracked(pod: &Pod) -> bool {
    let finalizers = &metadata_of(pod).finalizers;
    finalizers.iter().any(|finalizer| finalizer == TRACKING_FINALIZER)
}

/// Returns an annotation that holds a number from 0, or `None` if there is none or it is invalid.
pub fn number_in(pod: &Pod, annotation: &str) -> Option<i32> {
    let text = metadata_of(pod).annotations.get(annotation)?;
    text.parse().ok().filter(|number| *number >= 0)
}
