//! Tests the limits on failures and on time.

use super::*;

#[test]
fn waits_longer_after_each_failure_and_gives_up() {
    let mut harness = cluster(1);
    harness.run_program(|_| Some(1));
    create(&mut harness, 1, |spec| spec.backoff_limit = Some(3));
    harness.settle();
    // 10, 20 and 40 seconds after the previous failure.
    for (seconds, created) in [(9, 1), (1, 2), (19, 2), (1, 3), (39, 3), (1, 4)] {
        harness.pass_seconds(seconds);
        assert_eq!(harness.created["pods"], created);
    }
    let reason = "BackoffLimitExceeded";
    assert_eq!(
        conditions(&harness),
        pairs(&[("FailureTarget", reason), ("Failed", reason)])
    );
    let done = status(&harness);
    assert_eq!((done.failed, done.active, done.completion_time), (4, 0, None));
    let message = "Job has reached the specified backoff limit";
    assert_eq!(harness.messages(reason), [message]);
}

#[test]
fn a_success_ends_the_delay() {
    let mut harness = cluster(2);
    create(&mut harness, 3, |_| {});
    harness.settle();
    let names = active(&harness);
    let failing = names[0].clone();
    harness.run_program(move |pod| (metadata_of(pod).name == failing).then_some(1));
    harness.pass_seconds(5);
    assert_eq!(harness.created["pods"], 3);
    let succeeding = names[1].clone();
    harness.run_program(move |pod| (metadata_of(pod).name == succeeding).then_some(0));
    harness.settle();
    assert_eq!(harness.created["pods"], 4);
}

#[test]
fn restarts_count_as_failures() {
    let mut harness = cluster(3);
    create(&mut harness, 1, |spec| {
        spec.backoff_limit = Some(2);
        let template = spec.template.as_mut().unwrap();
        template.spec.as_mut().unwrap().restart_policy = "OnFailure".into();
    });
    harness.settle();
    let name = active(&harness)[0].clone();
    for (restarts, ends) in [(1, false), (2, true)] {
        let mut pod = harness.get::<Pod>("default", &name).clone();
        pod.status.as_mut().unwrap().container_statuses = vec![ContainerStatus {
            name: "main".into(),
            restart_count: restarts,
            ..ContainerStatus::default()
        }];
        harness.put(Box::new(pod));
        harness.settle();
        assert_eq!(jobs::is_finished(harness.get("default", "web")), ends, "{restarts}");
    }
    assert_eq!(status(&harness).failed, 1);
}

/// E2e: Job should terminate all pods when the deadline is exceeded.
#[test]
fn the_deadline_counts_while_the_job_runs() {
    let mut harness = cluster(4);
    create(&mut harness, 2, |spec| spec.active_deadline_seconds = Some(30));
    harness.pass_seconds(20);
    change(&mut harness, |spec| spec.suspend = Some(true));
    harness.pass_seconds(100);
    change(&mut harness, |spec| spec.suspend = Some(false));
    harness.settle();
    harness.pass_seconds(29);
    assert_eq!(active(&harness).len(), 2);
    harness.pass_seconds(1);
    assert!(harness.list::<Pod>().is_empty());
    let reason = "DeadlineExceeded";
    assert_eq!(
        conditions(&harness),
        pairs(&[("FailureTarget", reason), ("Failed", reason)])
    );
    assert_eq!(status(&harness).failed, 2);
}

/// Conformance: Job should execute all indexes despite some failing when using backoffLimitPerIndex.
#[test]
fn each_index_has_its_own_limit() {
    let mut harness = cluster(5);
    harness.run_program(|pod| Some(index_of(pod) % 2));
    create(&mut harness, 4, |spec| {
        indexed(spec);
        spec.backoff_limit_per_index = Some(1);
    });
    harness.settle();
    harness.pass_seconds(9);
    assert_eq!(
        (harness.created["pods"], status(&harness).completed_indexes),
        (4, "0,2".into())
    );
    harness.pass_seconds(1);
    let done = status(&harness);
    assert_eq!(
        (done.completed_indexes.as_str(), done.failed_indexes.as_deref()),
        ("0,2", Some("1,3"))
    );
    assert_eq!((done.succeeded, done.failed, harness.created["pods"]), (2, 4, 6));
    let reason = "FailedIndexes";
    assert_eq!(
        conditions(&harness),
        pairs(&[("FailureTarget", reason), ("Failed", reason)])
    );
}

/// Conformance: Job should terminate job execution when the number of failed indexes exceeds maxFailedIndexes.
#[test]
fn too_many_failed_indexes_end_the_job() {
    let mut harness = cluster(6);
    harness.run_program(|pod| (index_of(pod) == 1).then_some(1));
    create(&mut harness, 4, |spec| {
        indexed(spec);
        (spec.backoff_limit_per_index, spec.max_failed_indexes) = (Some(0), Some(0));
    });
    harness.settle();
    let reason = "MaxFailedIndexesExceeded";
    assert_eq!(
        conditions(&harness),
        pairs(&[("FailureTarget", reason), ("Failed", reason)])
    );
    assert_eq!((active(&harness).len(), status(&harness).failed), (0, 4));
}

#[test]
fn refused_pods_are_tried_again_one_at_a_time() {
    let mut harness = cluster(7);
    harness.pod_quota = 0;
    create(&mut harness, 50, |_| {});
    harness.settle();
    assert_eq!((harness.created["pods"], status(&harness).start_time), (1, Some(at(0))));
    assert_eq!(harness.messages("FailedCreate").len(), 1);
    assert_eq!(conditions(&harness), pairs(&[("ReplicaFailure", "FailedCreate")]));
    harness.pod_quota = 1_000;
    harness.pass_seconds(10);
    assert!(status(&harness).conditions.is_empty());
    assert_eq!(active(&harness).len(), 50);
}
