//! Tests Jobs together with all other controllers.

mod interrupted;
mod limits;
mod policies;

use trireme_kinds::{
    facts::{jobs, owners, pods},
    kind::{Kind, metadata_of},
    object::ObjectKey,
    testing::{at, labels, mk_job, mk_namespace},
};
use trireme_proto::api::{
    batch::v1::{Job, JobSpec, JobStatus},
    core::v1::{ContainerStatus, Pod},
};
use trireme_world::controller::{Action, Context, Controller, Refusal, Write};

use super::JobController;
use crate::harness::Harness;

/// A cluster of two nodes. Containers run until the test says otherwise.
fn cluster(seed: u64) -> Harness {
    let mut harness = Harness::new(2, seed);
    harness.settle();
    harness
}

/// Creates the Job `web`.
fn create(harness: &mut Harness, completions: i32, change: impl FnOnce(&mut JobSpec)) {
    let mut job = mk_job("default", "web", completions);
    let spec = job.spec.as_mut().unwrap();
    // These have defaults that depend on other fields.
    (spec.backoff_limit, spec.pod_replacement_policy) = (None, None);
    change(spec);
    harness.create(job);
}

fn indexed(spec: &mut JobSpec) {
    spec.completion_mode = Some("Indexed".into());
}

fn change(harness: &mut Harness, change: impl FnOnce(&mut JobSpec)) {
    harness.change::<Job>("default", "web", |job| change(job.spec.as_mut().unwrap()));
}

fn status(harness: &Harness) -> JobStatus {
    harness.get::<Job>("default", "web").status.clone().unwrap()
}

/// Returns type and reason of the conditions that are true.
fn conditions(harness: &Harness) -> Vec<(String, String)> {
    let conditions = status(harness).conditions.into_iter();
    let holds = conditions.filter(|condition| condition.status == "True");
    holds.map(|condition| (condition.r#type, condition.reason)).collect()
}

fn pairs(list: &[(&str, &str)]) -> Vec<(String, String)> {
    list.iter()
        .map(|(one, two)| ((*one).to_owned(), (*two).to_owned()))
        .collect()
}

/// Names of the pods that are neither finished nor being deleted.
fn active(harness: &Harness) -> Vec<String> {
    let names = harness
        .active_pods()
        .into_iter()
        .map(|pod| metadata_of(pod).name.clone());
    names.collect()
}

fn index_of(pod: &Pod) -> i32 {
    jobs::number_in(pod, jobs::COMPLETION_INDEX).expect("a pod of an indexed Job")
}

#[test]
fn completes_after_enough_successes() {
    let mut harness = cluster(1);
    create(&mut harness, 5, |spec| spec.parallelism = Some(2));
    harness.settle();
    let running = status(&harness);
    assert_eq!((running.active, running.ready, running.succeeded), (2, Some(2), 0));
    assert_eq!(running.start_time, Some(at(0)));
    assert!(conditions(&harness).is_empty());

    harness.run_program(|_| Some(0));
    harness.settle();
    let done = status(&harness);
    assert_eq!(
        (done.active, done.ready, done.succeeded, done.failed),
        (0, Some(0), 5, 0)
    );
    assert_eq!(done.completion_time, Some(at(0)));
    let reason = "CompletionsReached";
    let expected = pairs(&[("SuccessCriteriaMet", reason), ("Complete", reason)]);
    assert_eq!(conditions(&harness), expected);
    assert_eq!(
        (harness.created["pods"], harness.messages("Completed")),
        (5, vec!["Job completed"])
    );
    assert!(harness.list::<Pod>().iter().all(|pod| !jobs::is_tracked(pod)));
}

#[test]
fn pods_count_once_if_their_finalizers_take_several_reconciles() {
    let mut harness = cluster(1);
    create(&mut harness, 12, |spec| {
        spec.parallelism = Some(12);
        let pod = spec.template.as_mut().unwrap().spec.as_mut().unwrap();
        pod.containers[0].args = vec!["x".repeat(trireme_apimachinery::limits::WRITTEN_PER_RECONCILE_BYTES / 4)];
    });
    harness.settle();
    harness.run_program(|_| Some(0));
    harness.settle();
    assert_eq!((status(&harness).succeeded, harness.created["pods"]), (12, 12));
    assert!(harness.list::<Pod>().iter().all(|pod| !jobs::is_tracked(pod)));
}

/// Conformance: Job should create pods for an Indexed job with completion indexes and specified hostname.
#[test]
fn indexed_pods_have_their_index_and_hostname() {
    let mut harness = cluster(2);
    harness.run_program(|_| Some(0));
    create(&mut harness, 4, indexed);
    harness.settle();
    let done = status(&harness);
    assert_eq!((done.completed_indexes.as_str(), done.succeeded), ("0-3", 4));
    let mut list = harness.list::<Pod>();
    list.sort_by_key(|pod| index_of(pod));
    for (index, pod) in list.into_iter().enumerate() {
        let (meta, spec) = (metadata_of(pod), pods::spec(pod));
        let name = format!("web-{index}");
        assert_eq!(spec.hostname, name);
        assert_eq!(meta.name.len(), name.len() + 6);
        assert!(meta.name.starts_with(&format!("{name}-")), "{}", meta.name);
        assert_eq!(meta.labels[jobs::COMPLETION_INDEX], index.to_string());
        let variable = &spec.containers[0].env[0];
        let field = variable.value_from.as_ref().unwrap().field_ref.as_ref().unwrap();
        assert_eq!(variable.name, "JOB_COMPLETION_INDEX");
        let expected = "metadata.labels['batch.kubernetes.io/job-completion-index']";
        assert_eq!(field.field_path, expected);
    }
}

#[test]
fn without_completions_the_first_success_ends_the_work() {
    let mut harness = cluster(3);
    create(&mut harness, 0, |spec| {
        (spec.completions, spec.parallelism) = (None, Some(3));
    });
    harness.settle();
    let first = active(&harness)[0].clone();
    harness.run_program(move |pod| (metadata_of(pod).name == first).then_some(0));
    harness.settle();
    assert_eq!((active(&harness).len(), status(&harness).succeeded), (2, 1));
    assert!(
        conditions(&harness).is_empty(),
        "the others may still end by themselves"
    );
    harness.run_program(|_| Some(1));
    harness.settle();
    let done = status(&harness);
    assert_eq!((done.succeeded, done.failed, harness.created["pods"]), (1, 2, 3));
    assert!(done.completion_time.is_some());
}

/// Conformance: Job should adopt matching orphans and release non-matching pods.
#[test]
fn adopts_matching_orphans_and_releases_other_pods() {
    let mut harness = cluster(4);
    create(&mut harness, 1, |_| {});
    harness.settle();
    let name = active(&harness)[0].clone();
    harness.change::<Pod>("default", &name, |pod| {
        pod.metadata.as_mut().unwrap().owner_references.clear();
    });
    harness.settle();
    let pod = harness.get::<Pod>("default", &name);
    assert_eq!(owners::controller_of(metadata_of(pod)).unwrap().name, "web");
    assert!(jobs::is_tracked(pod));
    assert_eq!(harness.created["pods"], 1);

    harness.change::<Pod>("default", &name, |pod| {
        pod.metadata.as_mut().unwrap().labels = labels(&[("app", "other")]);
    });
    harness.settle();
    let pod = harness.get::<Pod>("default", &name);
    assert!(owners::controller_of(metadata_of(pod)).is_none() && !jobs::is_tracked(pod));
    assert_eq!(harness.created["pods"], 2);
}

/// E2e: Job should suspend and resume.
#[test]
fn a_suspended_job_has_no_pods() {
    let mut harness = cluster(5);
    create(&mut harness, 3, |spec| spec.suspend = Some(true));
    harness.settle();
    assert!(!harness.created.contains_key("pods") && status(&harness).start_time.is_none());
    assert_eq!(conditions(&harness), pairs(&[("Suspended", "JobSuspended")]));

    harness.pass_seconds(100);
    change(&mut harness, |spec| spec.suspend = Some(false));
    harness.settle();
    assert_eq!(
        (active(&harness).len(), status(&harness).start_time),
        (3, Some(at(100)))
    );
    assert!(conditions(&harness).is_empty());

    change(&mut harness, |spec| spec.suspend = Some(true));
    harness.settle();
    assert!(harness.list::<Pod>().is_empty());
    assert_eq!(
        (status(&harness).active, status(&harness).failed),
        (0, 0),
        "nothing failed"
    );
    change(&mut harness, |spec| spec.suspend = Some(false));
    harness.run_program(|_| Some(0));
    harness.settle();
    assert_eq!((status(&harness).succeeded, harness.created["pods"]), (3, 6));
    assert_eq!(harness.messages("Suspended").len(), 2);
    assert_eq!(harness.messages("Resumed").len(), 2);
}

/// E2e: Job with a custom managedBy field should not be reconciled.
#[test]
fn a_job_with_a_foreign_controller_is_left_alone() {
    let mut harness = cluster(6);
    create(&mut harness, 1, |spec| {
        spec.managed_by = Some("example.com/queue".into());
    });
    let revision = harness.store.revision();
    harness.full_pass();
    harness.settle();
    assert_eq!(harness.store.revision(), revision);
}

/// Conformance: Job should delete a job.
#[test]
fn a_deleted_job_takes_its_pods_along() {
    for held in [false, true] {
        let mut harness = cluster(7);
        create(&mut harness, 2, |spec| {
            spec.pod_replacement_policy = Some("Failed".into());
        });
        harness.settle();
        if held {
            harness.change::<Job>("default", "web", |job| {
                job.metadata.as_mut().unwrap().finalizers = vec!["foregroundDeletion".into()];
            });
        }
        harness.delete::<Job>("default", "web", None);
        harness.settle();
        assert!(
            harness.list::<Pod>().is_empty() && harness.list::<Job>().is_empty(),
            "{held}"
        );
        assert_eq!(harness.created["pods"], 2);
    }
}

#[test]
fn an_indexed_job_can_grow_and_shrink() {
    let mut harness = cluster(8);
    create(&mut harness, 2, indexed);
    harness.settle();
    for size in [4, 1] {
        change(&mut harness, |spec| {
            (spec.completions, spec.parallelism) = (Some(size), Some(size));
        });
        harness.settle();
        let mut indexes: Vec<i32> = harness.active_pods().into_iter().map(index_of).collect();
        indexes.sort_unstable();
        assert_eq!(indexes, (0..size).collect::<Vec<_>>());
    }
    assert_eq!((harness.created["pods"], status(&harness).failed), (4, 0));
}

#[test]
fn a_refused_pod_is_reported_and_the_deadline_counts() {
    let mut harness = Harness::with(Vec::new(), 9);
    create(&mut harness, 2, |spec| spec.active_deadline_seconds = Some(30));
    harness.settle();
    let key = ObjectKey::new("default", "web");
    let refusal = Refusal {
        action: Action::Create,
        info: &Pod::INFO,
        namespace: "default".into(),
        name: "web-x7k2p".into(),
        message: "pods \"web-x7k2p\" is forbidden: exceeded quota: small".into(),
    };
    for (second, reason) in [(0, None), (30, Some("DeadlineExceeded"))] {
        let context = Context {
            now: at(second),
            seed: 1,
        };
        let told = JobController.on_refusal(&harness.view, &key, &refusal, &context);
        let event = told.events.last().unwrap();
        assert_eq!(
            event.message,
            "Error creating: pods \"web-\" is forbidden: exceeded quota: small"
        );
        let [Write::UpdateStatus(job)] = told.writes.as_slice() else {
            panic!("{:?}", told.writes)
        };
        let job = job.downcast_ref::<Job>().unwrap().clone();
        let end = jobs::end_of(&job).map(|condition| condition.reason.as_str());
        assert_eq!((job.status.as_ref().unwrap().start_time, end), (Some(at(0)), reason));
        harness.put(Box::new(job));
        harness.settle();
    }
}

#[test]
fn a_pod_of_another_namespace_does_not_count() {
    let mut harness = cluster(10);
    create(&mut harness, 1, |_| {});
    harness.create(mk_namespace("other"));
    harness.settle();
    let mut stranger = harness.active_pods()[0].clone();
    let meta = stranger.metadata.as_mut().unwrap();
    (meta.namespace, meta.uid) = ("other".into(), "stranger".into());
    meta.deletion_timestamp = Some(harness.now);
    stranger.status.as_mut().unwrap().phase = "Succeeded".into();
    harness.put(Box::new(stranger));
    harness.full_pass();
    harness.settle();
    harness.full_pass();
    harness.settle();
    assert_eq!((status(&harness).succeeded, status(&harness).active), (0, 1));
    assert_eq!(harness.store.list::<Pod>("other").count(), 0);
}
