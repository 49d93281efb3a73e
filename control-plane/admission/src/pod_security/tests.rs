//! Tests the levels with pods that break one rule each.
#![allow(clippy::needless_pass_by_value, reason = "tables of `json!` values read better")]

use serde_json::{Value, json};
use trireme_kinds::testing::{labels, mk_pod};
use trireme_proto::json::decode_value;

use super::*;

/// A pod that meets every standard, with changes.
fn pod(changes: Value) -> Pod {
    let mut pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "web"},
        "spec": {
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "main",
                "image": "web:1",
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            }],
        },
    });
    json_patch::merge(&mut pod, &changes);
    decode_value(&pod).expect("a pod").value
}

fn broken(level: Level, version: Option<u32>, pod: &Pod) -> Option<String> {
    let annotations = &pod.metadata.as_ref().expect("metadata").annotations;
    violations(
        Standard { level, version },
        pod.spec.as_ref().expect("a spec"),
        Some(annotations),
    )
}

fn container(security: Value) -> Value {
    json!({"spec": {"containers": [{"name": "main", "image": "web:1", "securityContext": security}]}})
}

#[test]
fn a_hardened_pod_meets_every_standard() {
    for version in [None, Some(0), Some(22), Some(36)] {
        assert_eq!(broken(Level::Restricted, version, &pod(json!({}))), None);
    }
}

#[test]
fn each_rule_of_baseline_refuses() {
    for (changes, expected) in [
        (
            json!({"spec": {"hostNetwork": true, "hostPID": true}}),
            "host namespaces (hostNetwork=true, hostPID=true)",
        ),
        (
            container(json!({"privileged": true})),
            "privileged (container \"main\" must not set securityContext.privileged=true)",
        ),
        (
            container(json!({"capabilities": {"add": ["SYS_ADMIN", "CHOWN"]}})),
            "non-default capabilities (container \"main\" must not include \"SYS_ADMIN\" in securityContext.capabilities.add)",
        ),
        (
            json!({"spec": {"volumes": [{"name": "etc", "hostPath": {"path": "/etc"}}]}}),
            "hostPath volumes (volume \"etc\")",
        ),
        (
            json!({"spec": {"containers": [{"name": "main", "ports": [{"containerPort": 80, "hostPort": 8080}]}]}}),
            "hostPort (container \"main\" uses hostPort 8080)",
        ),
        (
            container(json!({"procMount": "Unmasked"})),
            "procMount (container \"main\" must not set securityContext.procMount to \"Unmasked\")",
        ),
        (
            container(json!({"seLinuxOptions": {"role": "x"}})),
            "seLinuxOptions (container \"main\" set forbidden securityContext.seLinuxOptions)",
        ),
        (
            json!({"spec": {"securityContext": {"seccompProfile": {"type": "Unconfined"}}}}),
            "seccompProfile (pod must not set securityContext.seccompProfile.type to \"Unconfined\")",
        ),
        (
            json!({"spec": {"securityContext": {"sysctls": [{"name": "kernel.msgmax", "value": "1"}]}}}),
            "forbidden sysctls (kernel.msgmax)",
        ),
        (
            container(json!({"windowsOptions": {"hostProcess": true}})),
            "hostProcess (container \"main\" must not set securityContext.windowsOptions.hostProcess=true)",
        ),
        (
            json!({"metadata": {"annotations": {"container.apparmor.security.beta.kubernetes.io/main": "unconfined"}}}),
            "forbidden AppArmor profile (annotation must not set AppArmor profile type to \
             \"container.apparmor.security.beta.kubernetes.io/main=unconfined\")",
        ),
        (
            json!({"spec": {"containers": [{"name": "main", "livenessProbe": {"httpGet": {"port": 80, "host": "10.0.0.1"}}}]}}),
            "probe or lifecycle host (container \"main\" must not set a host in probes or lifecycle hooks)",
        ),
    ] {
        let pod = pod(changes.clone());
        let found = broken(Level::Baseline, None, &pod);
        let expected = format!("violate PodSecurity \"baseline:latest\": {expected}");
        assert_eq!(found, Some(expected), "{changes}");
        assert_eq!(broken(Level::Privileged, None, &pod), None);
        assert!(broken(Level::Restricted, None, &pod).is_some(), "{changes}");
    }
}

#[test]
fn an_ordinary_pod_is_refused_by_restricted_with_all_reasons() {
    let pod = mk_pod("shop", "web");
    assert_eq!(broken(Level::Baseline, None, &pod), None);
    assert_eq!(
        broken(Level::Restricted, None, &pod).expect("refused"),
        "violate PodSecurity \"restricted:latest\": allowPrivilegeEscalation != false (container \"main\" must set \
         securityContext.allowPrivilegeEscalation=false), unrestricted capabilities (container \"main\" must set \
         securityContext.capabilities.drop=[\"ALL\"]), runAsNonRoot != true (pod or container \"main\" must set \
         securityContext.runAsNonRoot=true), seccompProfile (pod or container \"main\" must set \
         securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\")"
    );
}

#[test]
fn rules_depend_on_the_version() {
    let reserved = pod(json!({"spec": {"securityContext": {"sysctls": [
        {"name": "net.ipv4.ip_local_reserved_ports", "value": "1"},
    ]}}}));
    assert!(broken(Level::Baseline, Some(26), &reserved).is_some());
    assert_eq!(broken(Level::Baseline, Some(27), &reserved), None);
    let root = pod(json!({"spec": {"securityContext": {"runAsUser": 0}, "hostUsers": false}}));
    assert!(broken(Level::Restricted, Some(34), &root).is_some());
    assert_eq!(broken(Level::Restricted, Some(35), &root), None);
}

#[test]
fn labels_name_the_standards() {
    let label = |name: &str| format!("{LABEL}{name}");
    let (enforce, version, warn) = (label("enforce"), label("enforce-version"), label("warn"));
    let policy = PodSecurityPolicy::of_labels(&labels(&[
        (&enforce, "baseline"),
        (&version, "v1.30"),
        (&warn, "strange"),
    ]));
    assert_eq!(policy.enforce.to_string(), "baseline:v1.30");
    assert_eq!(policy.warn.to_string(), "restricted:latest");
    let enforced = PodSecurityPolicy::of_labels(&labels(&[(&enforce, "baseline"), (&version, "v1.30")]));
    assert_eq!(enforced.warn, policy.enforce);
    assert_eq!(PodSecurityPolicy::of_labels(&labels(&[])), PodSecurityPolicy::default());
}

#[test]
fn only_changed_containers_are_checked_again() {
    let policy = PodSecurityPolicy {
        enforce: Standard {
            level: Level::Baseline,
            version: None,
        },
        ..PodSecurityPolicy::default()
    };
    let old = pod(container(json!({"privileged": true})));
    let request = AdmissionRequest {
        operation: Operation::Update,
        info: old.info(),
        key: (&old as &dyn Object).key(),
    };
    let mut labelled = old.clone();
    labelled.metadata.get_or_insert_default().labels = labels(&[("a", "b")]);
    let resources = &mut labelled.spec.as_mut().expect("a spec").containers[0].resources;
    resources.get_or_insert_default().limits = [("cpu".to_owned(), "2".parse().expect("a quantity"))].into();
    assert!(check_changed_pod(&request, &policy, &labelled, &old).is_ok());
    labelled.spec.as_mut().expect("a spec").containers[0].image.push('2');
    assert!(check_changed_pod(&request, &policy, &labelled, &old).is_err());
    let debugged = pod(json!({"spec": {"ephemeralContainers": [
        {"name": "debug", "image": "sh:1", "securityContext": {"privileged": true}},
    ]}}));
    let refused = check_changed_pod(&request, &policy, &debugged, &pod(json!({}))).expect_err("refused");
    assert_eq!(
        refused.message,
        "pods \"web\" is forbidden: violates PodSecurity \"baseline:latest\": privileged (container \"debug\" must not set \
         securityContext.privileged=true)"
    );
}

#[test]
fn workloads_are_warned_about_and_audited() {
    let restricted = Standard {
        level: Level::Restricted,
        version: None,
    };
    let policy = PodSecurityPolicy {
        warn: restricted,
        audit: restricted,
        ..PodSecurityPolicy::default()
    };
    let deployment = trireme_kinds::testing::mk_deployment("shop", "web", 1);
    let warning = pod_security_warning(&policy, &deployment).expect("a warning");
    assert!(
        warning.starts_with("would violate PodSecurity \"restricted:latest\": "),
        "{warning}"
    );
    assert_eq!(
        pod_security_annotation(&policy, &deployment),
        Some(("pod-security.kubernetes.io/audit-violations", warning))
    );
    assert_eq!(pod_security_warning(&PodSecurityPolicy::default(), &deployment), None);
    assert_eq!(
        pod_security_annotation(&PodSecurityPolicy::default(), &deployment),
        None
    );
}

#[test]
fn restricted_has_no_way_around() {
    let mut for_windows = container(json!({"capabilities": {"add": ["SYS_ADMIN"]}}));
    for_windows["spec"]["os"] = json!({"name": "windows"});
    let found = broken(Level::Restricted, None, &pod(for_windows)).expect("refused");
    assert!(found.contains("SYS_ADMIN"), "{found}");

    let mut unmasked = container(json!({"procMount": "Unmasked"}));
    unmasked["spec"]["hostUsers"] = json!(false);
    let unmasked = pod(unmasked);
    assert_eq!(broken(Level::Baseline, None, &unmasked), None);
    let found = broken(Level::Restricted, None, &unmasked).expect("refused");
    assert!(found.contains("procMount"), "{found}");
}
