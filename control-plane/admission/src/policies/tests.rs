//! Tests of policies, with the messages of Kubernetes.
#![allow(clippy::needless_pass_by_value, reason = "tables of `json!` values read better")]

use std::sync::Arc;

use serde_json::{Value, json};
use trireme_apimachinery::{
    expressions::{AccessRequest, AccessTarget, Authorizer, Decision, ResourceTarget, ReviewedRequest},
    limits::{POLICY_ANNOTATION_BYTES, RECORDED_POLICY_FAILURES},
};
use trireme_kinds::{Catalogue, KINDS, testing::custom_definition};
use trireme_proto::{
    api::admissionregistration::v1::{
        MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, ValidatingAdmissionPolicy,
        ValidatingAdmissionPolicyBinding,
    },
    schema,
};

use super::*;

/// Allows `approve`, and nothing else.
#[derive(Debug)]
struct Approvals;

impl Authorizer for Approvals {
    fn authorize(&self, request: &AccessRequest) -> Decision {
        let AccessTarget::Resource(target) = &request.target else {
            return Decision::default();
        };
        Decision {
            is_allowed: request.verb == "approve" && target.resource == "deployments",
            error: (target.resource == "secrets").then(|| "too costly".to_owned()),
            ..Decision::default()
        }
    }
}

fn deployment(replicas: i32) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"replicas": replicas}})
}

/// Calls a function with what policies see of a new deployment.
fn with_deployment<R>(replicas: i32, run: impl FnOnce(Reviewed<'_>) -> R) -> R {
    let resource = ResourceTarget {
        group: "apps".to_owned(),
        resource: "deployments".to_owned(),
        ..ResourceTarget::default()
    };
    run(Reviewed {
        object: &deployment(replicas),
        old_object: &Value::Null,
        attributes: &json!({"operation": "CREATE", "userInfo": {"username": "ann"}}),
        request: ReviewedRequest {
            namespace: &json!({"metadata": {"name": "shop", "labels": {"env": "live"}}}),
            authorizer: &Approvals,
            resource: &resource,
        },
    })
}

fn validating(spec: Value) -> ValidatingPolicy {
    let policy = json!({"metadata": {"name": "p"}, "spec": spec});
    ValidatingPolicy::new(&serde_json::from_value::<ValidatingAdmissionPolicy>(policy).expect("a policy"))
}

/// Returns the messages of failed rules for a deployment with 5 replicas.
fn failures(spec: Value, params: &Value) -> Vec<String> {
    let policy = validating(spec);
    let findings = with_deployment(5, |reviewed| policy.check(reviewed, params));
    let failures = findings.failures.into_iter().map(|failure| failure.message);
    failures.chain(findings.annotation_failures).collect()
}

#[test]
fn rules_say_what_is_wrong() {
    let limits = json!({"data": {"replicas": "3"}});
    for (rule, expected) in [
        (json!({"expression": "object.spec.replicas <= 5"}), None),
        (
            json!({"expression": " object.spec.replicas < 5 "}),
            Some("failed expression: object.spec.replicas < 5"),
        ),
        (
            json!({"expression": "variables.count <= int(params.data.replicas)", "message": " too many "}),
            Some("too many"),
        ),
        (
            json!({"expression": "false", "messageExpression": "'at most ' + params.data.replicas", "message": "no"}),
            Some("at most 3"),
        ),
        (
            json!({"expression": "false", "messageExpression": "'a\\nb'", "message": "no"}),
            Some("no"),
        ),
        (
            json!({"expression": "namespaceObject.metadata.labels.env == 'live'"}),
            None,
        ),
        (
            json!({"expression": "request.userInfo.username == 'ann' && oldObject == null"}),
            None,
        ),
        (
            json!({"expression": "authorizer.requestResource.check('approve').allowed()"}),
            None,
        ),
        (
            json!({"expression": "authorizer.group('').resource('pods').check('get').allowed()", "message": "no"}),
            Some("no"),
        ),
        (
            json!({"expression": "!authorizer.group('').resource('secrets').check('get').allowed()"}),
            None,
        ),
        (
            json!({"expression": "authorizer.group('').resource('secrets').check('get').errored()"}),
            None,
        ),
        (
            json!({"expression": "object.spec.size > 1"}),
            Some("expression 'object.spec.size > 1' resulted in error: no such key: size"),
        ),
        (
            json!({"expression": "variables.bad"}),
            Some(
                "expression 'variables.bad' resulted in error: composited variable \"bad\" fails to evaluate: no such key: a",
            ),
        ),
    ] {
        let spec = json!({
            "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
            "variables": [
                {"name": "count", "expression": "object.spec.replicas"},
                {"name": "bad", "expression": "{'b': true}['a']"},
            ],
            "validations": [rule],
        });
        let expected: Vec<_> = expected.into_iter().map(str::to_owned).collect();
        assert_eq!(failures(spec, &limits), expected, "{rule}");
    }
}

#[test]
fn errors_count_only_if_the_policy_must_work() {
    for (policy, expected) in [("Fail", 1), ("Ignore", 0)] {
        for spec in [
            json!({"validations": [{"expression": "object.no == 1"}]}),
            json!({"validations": [{"expression": "true"}], "matchConditions": [{"name": "a", "expression": "object.no == 1"}]}),
            json!({"auditAnnotations": [{"key": "a", "valueExpression": "string(object.no)"}]}),
        ] {
            let mut spec = spec;
            spec["failurePolicy"] = policy.into();
            assert_eq!(failures(spec.clone(), &Value::Null).len(), expected, "{spec}");
        }
    }
    // A condition that is false decides, whatever the others do.
    let conditions = json!([{"name": "a", "expression": "object.no == 1"}, {"name": "b", "expression": "false"}]);
    let spec = json!({"validations": [{"expression": "false"}], "matchConditions": conditions});
    assert_eq!(failures(spec, &Value::Null), [""; 0]);
}

#[test]
fn bindings_decide_what_happens() {
    let policy = validating(json!({
        "validations": [{"expression": "false", "message": "no", "reason": "Forbidden"}],
        "auditAnnotations": [{"key": "size", "valueExpression": format!("'{}'", "a".repeat(20))}, {"key": "none", "valueExpression": "null"}],
    }));
    let binding = |actions: &[&str]| Binding {
        name: "b".to_owned(),
        criteria: None,
        param_ref: None,
        actions: actions.iter().map(|action| (*action).to_owned()).collect(),
    };
    let findings = || with_deployment(5, |reviewed| policy.check(reviewed, &Value::Null));
    let mut verdict = Verdict::default();
    verdict.add(&policy.frame, &binding(&["Warn", "Audit"]), findings());
    assert_eq!(verdict.refusal, None);
    let warning = "Validation failed for ValidatingAdmissionPolicy 'p' with binding 'b': no";
    assert_eq!(verdict.warnings, [warning]);
    let annotations = verdict.annotations();
    assert_eq!(annotations["p/size"], "a".repeat(20));
    let recorded =
        r#"[{"message":"no","policy":"p","binding":"b","expressionIndex":0,"validationActions":["Warn","Audit"]}]"#;
    assert_eq!(
        annotations["validation.policy.admission.k8s.io/validation_failure"],
        recorded
    );

    verdict.add(&policy.frame, &binding(&["Deny"]), findings());
    let complaint = verdict.refusal.clone().expect("refused");
    assert_eq!(
        complaint.message,
        "ValidatingAdmissionPolicy 'p' with binding 'b' denied request: no"
    );
    let status = refusal(KINDS[0].info(), "web", "no", &[complaint], None);
    assert_eq!((status.code, status.reason.as_str()), (403, "Forbidden"));

    for _ in 0..=RECORDED_POLICY_FAILURES {
        verdict.add(&policy.frame, &binding(&["Audit"]), findings());
    }
    let recorded = &verdict.annotations()["validation.policy.admission.k8s.io/validation_failure"];
    let recorded: Vec<Value> = serde_json::from_str(recorded).expect("JSON");
    assert_eq!(recorded.len(), RECORDED_POLICY_FAILURES);
}

#[test]
fn annotations_are_cut_off() {
    let long = format!("'{0}' + '{0}' + '{0}'", "\u{e9}".repeat(2000));
    let policy = validating(json!({"auditAnnotations": [{"key": "a", "valueExpression": long}]}));
    let findings = with_deployment(1, |reviewed| policy.check(reviewed, &Value::Null));
    assert_eq!(findings.annotations[0].1.len(), POLICY_ANNOTATION_BYTES);
}

fn changed(mutation: Value) -> Result<Value, String> {
    let policy = json!({"metadata": {"name": "p"}, "spec": {"mutations": [mutation]}});
    let policy = MutatingPolicy::new(&serde_json::from_value::<MutatingAdmissionPolicy>(policy).expect("a policy"));
    with_deployment(5, |reviewed| {
        policy.change(
            &policy.mutations[0],
            reviewed,
            &Value::Null,
            schema::kind("apps", "v1", "Deployment").into(),
        )
    })
}

#[test]
fn objects_are_changed() {
    let apply =
        |expression: &str| json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}});
    let patch = |expression: &str| json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}});
    let mut labelled = deployment(5);
    labelled["metadata"]["labels"] = json!({"app": "web"});
    for (mutation, expected) in [
        (apply("Object{spec: Object.spec{replicas: 3}}"), Ok(deployment(3))),
        (
            apply("Object{metadata: Object.metadata{labels: {'app': object.metadata.name}}}"),
            Ok(labelled),
        ),
        (
            apply("Object{spec: Object.metadata{}}"),
            Err(
                "type mismatch: unexpected type name \"Object.metadata\", expected \"Object.spec\", which matches field name path \
                 from root Object type",
            ),
        ),
        (
            apply("Object{spec: Object.spec{selector: Object.spec.selector{matchLabels: {'a': 'b'}}}}"),
            Err(
                "error applying patch: invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: .spec.selector",
            ),
        ),
        (
            patch("[JSONPatch{op: 'replace', path: '/spec/replicas', value: object.spec.replicas - 2}]"),
            Ok(deployment(3)),
        ),
        (
            patch("[JSONPatch{op: 'test', path: '/spec/replicas', value: 1}, JSONPatch{op: 'remove', path: '/spec'}]"),
            Ok(deployment(5)),
        ),
    ] {
        assert_eq!(changed(mutation.clone()), expected.map_err(str::to_owned), "{mutation}");
    }
    assert!(changed(patch("[JSONPatch{op: 'remove', path: '/no'}]")).is_err());
}

#[test]
fn only_bound_policies_are_in_force() {
    fn object<K: trireme_kinds::kind::Kind>(json: Value) -> Arc<dyn Object> {
        Arc::new(serde_json::from_value::<K>(json).expect("an object"))
    }
    let objects = [
        object::<ValidatingAdmissionPolicy>(json!({"metadata": {"name": "a"}})),
        object::<ValidatingAdmissionPolicy>(json!({"metadata": {"name": "b"}})),
        object::<ValidatingAdmissionPolicyBinding>(json!({"metadata": {"name": "b2"}, "spec": {"policyName": "b"}})),
        object::<ValidatingAdmissionPolicyBinding>(json!({"metadata": {"name": "b1"}, "spec": {"policyName": "b"}})),
        object::<MutatingAdmissionPolicyBinding>(json!({"metadata": {"name": "c"}, "spec": {"policyName": "c"}})),
    ];
    let policies = Policies::new(&objects, &Policies::default());
    assert!(policies.mutating.is_empty());
    let [bound] = &policies.validating[..] else {
        panic!("one policy")
    };
    assert_eq!(bound.policy.frame.name, "b");
    let names: Vec<_> = bound.bindings.iter().map(|binding| binding.name.as_str()).collect();
    assert_eq!(names, ["b1", "b2"]);
    let again = Policies::new(&objects, &policies);
    assert!(Arc::ptr_eq(&again.validating[0].policy, &bound.policy), "compiled once");
}

#[test]
fn parameters_can_be_of_a_custom_kind() {
    let definition = custom_definition("limits.example.com", "Limit", &json!({}));
    let kinds = Catalogue::default().after("limits.example.com", Some(&definition));
    let kind = ParamKind {
        api_version: "example.com/v1".to_owned(),
        kind: "Limit".to_owned(),
    };
    let reference: ParamRef = serde_json::from_value(json!({"name": "a"})).expect("a reference");
    let found = |kinds: &Catalogue| match params_of(kinds, Some(&kind), Some(&reference), "shop") {
        Ok(ParamQuery::Named(ops, key)) => Ok((ops.info().plural, key.to_string())),
        Ok(_) => panic!("one object has the name"),
        Err(why) => Err(why),
    };
    assert_eq!(found(&kinds.expect("a new kind")), Ok(("limits", "shop/a".to_owned())));
    let why = "failed to find resource referenced by paramKind: 'example.com/v1, Kind=Limit'";
    assert_eq!(found(&Catalogue::default()), Err(why.to_owned()));
}

#[test]
fn parameters_are_found_by_name_or_labels() {
    let query = |kind: &str, reference: Value, namespace: &str| {
        let kind = ParamKind {
            api_version: "v1".to_owned(),
            kind: kind.to_owned(),
        };
        let reference: ParamRef = serde_json::from_value(reference).expect("a reference");
        match params_of(&Catalogue::default(), Some(&kind), Some(&reference), namespace) {
            Ok(ParamQuery::Nothing) => "nothing".to_owned(),
            Ok(ParamQuery::Named(_, key)) => key.to_string(),
            Ok(ParamQuery::Selected(_, namespace, _)) => format!("{namespace}/*"),
            Err(why) => why,
        }
    };
    for (kind, reference, namespace, expected) in [
        ("ConfigMap", json!({"name": "a"}), "shop", "shop/a"),
        ("ConfigMap", json!({"name": "a", "namespace": "bank"}), "shop", "bank/a"),
        ("ConfigMap", json!({"selector": {}}), "shop", "shop/*"),
        (
            "ConfigMap",
            json!({"name": "a"}),
            "",
            "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources",
        ),
        ("Node", json!({"name": "a"}), "shop", "a"),
        (
            "Node",
            json!({"name": "a", "namespace": "shop"}),
            "shop",
            "paramRef.namespace must not be provided for a cluster-scoped `paramKind`",
        ),
    ] {
        assert_eq!(query(kind, reference, namespace), expected);
    }
    for (action, expected) in [("Allow", true), ("Deny", false)] {
        let reference = ParamRef {
            parameter_not_found_action: Some(action.to_owned()),
            ..ParamRef::default()
        };
        assert_eq!(without_params(Some(&reference)).is_ok(), expected);
    }
}
