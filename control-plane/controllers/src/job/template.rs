//! Makes the pods of a Job from its template.

use trireme_apimachinery::limits::DNS_LABEL_BYTES;
use trireme_kinds::{facts::jobs, kind::metadata_of};
use trireme_proto::api::{
    batch::v1::{Job, JobSpec},
    core::v1::{Container, EnvVar, EnvVarSource, ObjectFieldSelector, Pod, PodTemplateSpec},
};

use super::{
    backoff::counted_failures_before,
    failure_policy::{Effect, effect_of},
};
use crate::ownership::pod_from_template;

/// Environment variable with the completion index.
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// Bytes that a generated name adds to its prefix.
const SUFFIX_BYTES: usize = 5;

/// Returns the prefix of a pod's name. The name of the Job is shortened so that the index stays whole.
pub(super) fn name_prefix(job: &Job, index: Option<i32>) -> String {
    let name = metadata_of(job).name.as_str();
    let Some(index) = index else {
        return format!("{name}-");
    };
    let suffix = format!("-{index}-");
    // Names of objects are ASCII.
    let length = name.len().min(DNS_LABEL_BYTES - SUFFIX_BYTES - suffix.len());
    format!("{}{suffix}", &name[..length])
}

/// Makes a pod without an index.
pub(super) fn pod(job: &Job, template: &PodTemplateSpec, name: String) -> Pod {
    let mut pod = pod_from_template(job, template, &name_prefix(job, None), name);
    let finalizers = &mut pod.metadata.get_or_insert_default().finalizers;
    if !finalizers.iter().any(|finalizer| finalizer == jobs::TRACKING_FINALIZER) {
        finalizers.push(jobs::TRACKING_FINALIZER.to_owned());
    }
    pod
}

/// Gives a pod its index. If each index has a limit of failures, the pod continues the count of `replaced`, the last
/// failed pod of the index.
pub(super) fn set_index(pod: &mut Pod, job: &Job, spec: &JobSpec, index: i32, replaced: Option<&Pod>) {
    let meta = pod.metadata.get_or_insert_default();
    meta.generate_name = name_prefix(job, Some(index));
    meta.labels.insert(jobs::COMPLETION_INDEX.to_owned(), index.to_string());
    let annotations = &mut meta.annotations;
    annotations.insert(jobs::COMPLETION_INDEX.to_owned(), index.to_string());
    if spec.backoff_limit_per_index.is_some() {
        let (counted, ignored) = replaced.map_or((0, 0), |replaced| failures_with(replaced, spec));
        annotations.insert(jobs::INDEX_FAILURES.to_owned(), counted.to_string());
        if ignored > 0 {
            annotations.insert(jobs::INDEX_IGNORED_FAILURES.to_owned(), ignored.to_string());
        }
    }
    let pod_spec = pod.spec.get_or_insert_default();
    pod_spec.hostname = format!("{}-{index}", metadata_of(job).name);
    for container in pod_spec.init_containers.iter_mut().chain(&mut pod_spec.containers) {
        add_variable(container);
    }
}

/// Returns the counted and the ignored failures of an index, including that of its last pod.
fn failures_with(last: &Pod, spec: &JobSpec) -> (i32, i32) {
    let counted = counted_failures_before(last);
    let ignored = jobs::number_in(last, jobs::INDEX_IGNORED_FAILURES).unwrap_or(0);
    match effect_of(last, spec.pod_failure_policy.as_ref()) {
        Effect::Ignore => (counted, ignored.saturating_add(1)),
        Effect::Count | Effect::FailIndex | Effect::FailJob(_) => (counted.saturating_add(1), ignored),
    }
}

fn add_variable(container: &mut Container) {
    if container.env.iter().any(|variable| variable.name == INDEX_VARIABLE) {
        return;
    }
    let field = ObjectFieldSelector {
        field_path: format!("metadata.labels['{}']", jobs::COMPLETION_INDEX),
        ..ObjectFieldSelector::default()
    };
    container.env.push(EnvVar {
        name: INDEX_VARIABLE.to_owned(),
        value_from: Some(Box::new(EnvVarSource {
            field_ref: Some(field),
            ..EnvVarSource::default()
        })),
        ..EnvVar::default()
    });
}
