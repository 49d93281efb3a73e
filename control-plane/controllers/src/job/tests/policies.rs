//! Tests the policies for failure, success and replacement.

use trireme_proto::api::batch::v1::{
    PodFailurePolicy, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyOnPodConditionsPattern,
    PodFailurePolicyRule, SuccessPolicy, SuccessPolicyRule,
};

use super::*;

fn on_exit_codes(action: &str, operator: &str, values: &[i32]) -> PodFailurePolicy {
    let rule = PodFailurePolicyRule {
        action: action.into(),
        on_exit_codes: Some(PodFailurePolicyOnExitCodesRequirement {
            operator: operator.into(),
            values: values.to_vec(),
            ..PodFailurePolicyOnExitCodesRequirement::default()
        }),
        ..PodFailurePolicyRule::default()
    };
    PodFailurePolicy { rules: vec![rule] }
}

/// Conformance: Job should allow to use a pod failure policy to ignore failure matching on DisruptionTarget condition.
#[test]
fn disruptions_can_be_ignored() {
    let mut harness = cluster(1);
    create(&mut harness, 1, |spec| {
        spec.backoff_limit = Some(0);
        let pattern = PodFailurePolicyOnPodConditionsPattern {
            r#type: pods::DISRUPTION_TARGET.into(),
            status: "True".into(),
        };
        let rule = PodFailurePolicyRule {
            action: "Ignore".into(),
            on_pod_conditions: vec![pattern],
            ..PodFailurePolicyRule::default()
        };
        spec.pod_failure_policy = Some(PodFailurePolicy { rules: vec![rule] });
    });
    harness.settle();
    let name = active(&harness)[0].clone();
    let mut pod = harness.get::<Pod>("default", &name).clone();
    pods::set_disrupted(&mut pod, "EvictionByEvictionAPI", "Eviction API: evicting", at(0));
    harness.put(Box::new(pod));
    harness.delete::<Pod>("default", &name, None);
    harness.settle();
    assert_eq!((active(&harness).len(), harness.created["pods"]), (1, 2));
    harness.run_program(|_| Some(0));
    harness.settle();
    let done = status(&harness);
    assert_eq!((done.succeeded, done.failed), (1, 0));
}

/// Conformance: Job should allow to use the pod failure policy on exit code to fail the job early.
#[test]
fn an_exit_code_can_fail_the_job() {
    let mut harness = cluster(2);
    harness.run_program(|pod| (index_of(pod) == 0).then_some(3));
    create(&mut harness, 3, |spec| {
        indexed(spec);
        spec.pod_failure_policy = Some(on_exit_codes("FailJob", "In", &[3]));
    });
    harness.settle();
    let reason = "PodFailurePolicy";
    assert_eq!(
        conditions(&harness),
        pairs(&[("FailureTarget", reason), ("Failed", reason)])
    );
    assert_eq!((active(&harness).len(), status(&harness).failed), (0, 3));
    let message = harness.messages(reason)[0];
    assert!(
        message.starts_with("Container main for pod default/web-0-"),
        "{message}"
    );
    assert!(
        message.ends_with(" failed with exit code 3 matching FailJob rule at index 0"),
        "{message}"
    );
}

/// Conformance: Job should mark indexes as failed when the FailIndex action is matched in podFailurePolicy.
#[test]
fn an_exit_code_can_fail_the_index() {
    let mut harness = cluster(3);
    harness.run_program(|pod| Some(index_of(pod)));
    create(&mut harness, 2, |spec| {
        indexed(spec);
        spec.backoff_limit_per_index = Some(5);
        spec.pod_failure_policy = Some(on_exit_codes("FailIndex", "NotIn", &[3]));
    });
    harness.settle();
    let done = status(&harness);
    assert_eq!(
        (done.completed_indexes.as_str(), done.failed_indexes.as_deref()),
        ("0", Some("1"))
    );
    assert_eq!(
        (
            harness.created["pods"],
            jobs::is_finished(harness.get("default", "web"))
        ),
        (2, true)
    );
}

/// - Conformance: Job with successPolicy succeededCount rule should succeed even when some indexes remain pending.
/// - Conformance: Job with successPolicy succeededIndexes rule should succeed even when some indexes remain pending.
#[test]
fn some_successes_can_be_enough() {
    for (indexes, count, done) in [
        (None, Some(1), "2"),
        (Some("2-3"), Some(1), "2"),
        (Some("2"), None, "2"),
    ] {
        let mut harness = cluster(4);
        harness.run_program(|pod| (index_of(pod) == 2).then_some(0));
        create(&mut harness, 5, |spec| {
            indexed(spec);
            let rule = SuccessPolicyRule {
                succeeded_indexes: indexes.map(str::to_owned),
                succeeded_count: count,
            };
            spec.success_policy = Some(SuccessPolicy { rules: vec![rule] });
        });
        harness.settle();
        let reason = "SuccessPolicy";
        let expected = pairs(&[("SuccessCriteriaMet", reason), ("Complete", reason)]);
        assert_eq!(conditions(&harness), expected);
        let status = status(&harness);
        assert_eq!(
            (status.completed_indexes.as_str(), status.succeeded, status.failed),
            (done, 1, 0)
        );
        assert!(active(&harness).is_empty());
    }
}

/// Conformance: Job with successPolicy should succeeded when all indexes succeeded.
#[test]
fn all_successes_meet_any_policy() {
    let mut harness = cluster(6);
    harness.run_program(|_| Some(0));
    create(&mut harness, 2, |spec| {
        indexed(spec);
        let rule = SuccessPolicyRule {
            succeeded_indexes: Some("0-1".to_owned()),
            succeeded_count: None,
        };
        spec.success_policy = Some(SuccessPolicy { rules: vec![rule] });
    });
    harness.settle();
    let reason = "SuccessPolicy";
    let expected = pairs(&[("SuccessCriteriaMet", reason), ("Complete", reason)]);
    assert_eq!(conditions(&harness), expected);
    assert_eq!(status(&harness).completed_indexes, "0,1");
}

/// E2e: Job should recreate pods only after they have failed if specified.
#[test]
fn a_pod_can_be_replaced_only_after_its_end() {
    for (policy, created) in [("Failed", 1), ("TerminatingOrFailed", 2)] {
        let mut harness = cluster(5);
        create(&mut harness, 1, |spec| {
            spec.pod_replacement_policy = Some(policy.into());
        });
        harness.settle();
        let name = active(&harness)[0].clone();
        // The agents do not answer, so the pod does not end.
        let agents = std::mem::take(&mut harness.alive);
        harness.delete::<Pod>("default", &name, None);
        harness.settle();
        assert_eq!(
            (harness.created["pods"], status(&harness).terminating),
            (created, Some(1)),
            "{policy}"
        );
        harness.alive = agents;
        harness.settle();
        assert_eq!((harness.created["pods"], active(&harness).len()), (2, 1), "{policy}");
        assert_eq!(
            (status(&harness).terminating, status(&harness).failed),
            (Some(0), 1),
            "{policy}"
        );
    }
}

#[test]
fn the_exit_code_of_a_suspended_pod_does_not_fail_the_job() {
    let mut harness = cluster(2);
    create(&mut harness, 1, |spec| {
        spec.pod_failure_policy = Some(on_exit_codes("FailJob", "NotIn", &[3]));
        let meta = spec.template.as_mut().unwrap().metadata.get_or_insert_default();
        meta.finalizers = vec!["example.com/keep".into()];
    });
    harness.settle();
    change(&mut harness, |spec| spec.suspend = Some(true));
    harness.settle();
    assert!(pods::is_failed(harness.list::<Pod>()[0]));
    assert_eq!(conditions(&harness), pairs(&[("Suspended", "JobSuspended")]));
}
