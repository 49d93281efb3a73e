//! Tests warnings.

use serde_json::{Value, json};

use super::{invalid::example, object, pod};
use crate::object::Object;

/// Returns the object as it is first stored.
fn stored(json: &Value) -> Box<dyn Object> {
    let mut object = object(json);
    object.set_defaults();
    object.prepare_create();
    object
}

#[test]
fn pods_and_templates_are_warned_of() {
    let container = |more: Value| {
        let mut one = json!({"name": "main", "image": "web:1"});
        json_patch::merge(&mut one, &more);
        json!({"containers": [one]})
    };
    let spec = |more: Value| {
        let mut spec = container(json!({}));
        json_patch::merge(&mut spec, &more);
        spec
    };
    let volume = |source: Value| {
        let mut volume = json!({"name": "data"});
        json_patch::merge(&mut volume, &source);
        spec(json!({"volumes": [volume]}))
    };
    for (spec, expected) in [
        (spec(json!({})), None),
        (
            container(json!({"env": [{"name": "A", "value": "1"}, {"name": "A", "value": "2"}]})),
            Some("containers[0].env[1]: hides previous definition of \"A\", which may be dropped when using apply"),
        ),
        (
            container(json!({"env": [{"name": "A", "value": "1"}, {"name": "A", "value": "$(A):2"}]})),
            None,
        ),
        (
            container(json!({"env": [{"name": "A", "value": "1"}, {"name": "A", "value": "$(A)"}]})),
            Some("containers[0].env[1]: hides previous definition of \"A\", which may be dropped when using apply"),
        ),
        (
            container(json!({"resources": {"limits": {"memory": "100m"}}})),
            Some(
                "containers[0].resources.limits[memory]: fractional byte value \"100m\" is invalid, must be an integer",
            ),
        ),
        (
            container(json!({"ports": [{"containerPort": 80}, {"containerPort": 80}]})),
            Some("containers[0].ports[1]: duplicate port definition with PATHspec.containers[0].ports[0]"),
        ),
        (
            container(json!({"ports": [{"containerPort": 80, "hostPort": 8080}, {"containerPort": 80}]})),
            Some("containers[0].ports[1]: overlapping port definition with PATHspec.containers[0].ports[0]"),
        ),
        (
            container(json!({"ports": [
                {"containerPort": 80, "hostPort": 80}, {"containerPort": 80, "hostPort": 80, "hostIP": "10.0.0.1"}]})),
            Some("containers[0].ports[1]: dangerously ambiguous port definition with PATHspec.containers[0].ports[0]"),
        ),
        (
            container(json!({"ports": [
                {"containerPort": 80, "hostPort": 80}, {"containerPort": 80, "hostPort": 81}, {"containerPort": 53}]})),
            None,
        ),
        (
            spec(json!({"nodeSelector": {"beta.kubernetes.io/os": "linux"}})),
            Some("nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use \"kubernetes.io/os\" instead"),
        ),
        (
            spec(json!({"topologySpreadConstraints": [
                {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}]})),
            Some("topologySpreadConstraints[0].labelSelector: a null labelSelector results in matching no pod"),
        ),
        (
            spec(json!({"imagePullSecrets": [{"name": ""}]})),
            Some("imagePullSecrets[0].name: invalid empty name \"\""),
        ),
        (
            volume(json!({"gitRepo": {"repository": "a"}})),
            Some("volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+"),
        ),
    ] {
        let template = json!({"spec": {"template": {"spec": spec}}});
        for (object, path) in [
            (pod(spec.clone()), ""),
            (example("Deployment", template), "spec.template."),
        ] {
            let mut found = stored(&object).warnings(None);
            if path.is_empty() {
                // Requests default to the limits.
                found.retain(|warning| !warning.contains("resources.requests"));
            }
            let expected = expected.map(|text| format!("{path}spec.{}", text.replace("PATH", path)));
            assert_eq!(found, expected.into_iter().collect::<Vec<_>>(), "{object}");
        }
    }
}

/// Files with overlapping paths cannot all be written.
#[test]
fn files_in_the_way_of_others_are_warned_of() {
    let found = |volume: Value| {
        let mut pod = pod(json!({"containers": [{"name": "main", "image": "web:1"}]}));
        pod["spec"]["volumes"] = json!([volume]);
        stored(&pod).warnings(None)
    };
    let items = json!([{"key": "a", "path": "etc/a"}, {"key": "b", "path": "etc-b"}, {"key": "c", "path": "etc"}]);
    assert_eq!(
        found(json!({"name": "files", "configMap": {"name": "all", "items": items}})),
        ["volume \"files\" (ConfigMap \"all\"): overlapping paths: \"etc/a\" with \"etc\""]
    );
    let sources = json!([
        {"secret": {"name": "key", "items": [{"key": "a", "path": "token"}]}},
        {"serviceAccountToken": {"path": "token/a"}},
    ]);
    assert_eq!(
        found(json!({"name": "files", "projected": {"sources": sources}})),
        [
            "volume \"files\" (Projected): overlapping paths: \"token/a\" (ServiceAccountToken) with \"token\" (Secret \"key\")"
        ]
    );
    let long = "n".repeat(10_000);
    for volume in [
        json!({"name": "files", "configMap": {"name": long, "items": items}}),
        json!({"name": "files", "secret": {"secretName": long, "items": items}}),
        json!({"name": "files", "projected": {"sources": [{"secret": {"name": long, "items": items}}]}}),
    ] {
        let warnings = found(volume);
        assert!(matches!(&warnings[..], [one] if one.len() < 1_000), "{warnings:?}");
    }
}

#[test]
fn settings_of_services_without_effect_are_warned_of() {
    let found = |spec: Value| stored(&example("Service", json!({"spec": spec}))).warnings(None);
    assert!(found(json!({})).is_empty());
    assert!(found(json!({"clusterIP": "None"})).is_empty());
    assert_eq!(
        found(json!({"clusterIP": "None", "sessionAffinity": "ClientIP", "externalName": "a.b"})),
        [
            "spec.sessionAffinity is ignored for headless services",
            "spec.externalName is ignored when spec.type is not \"ExternalName\""
        ]
    );
}

#[test]
fn old_ways_are_warned_of() {
    let annotated = |kind: &str, key: &str| {
        let annotations = Value::Object([(key.to_owned(), json!("a"))].into_iter().collect());
        let more = json!({"metadata": {"annotations": annotations}, "spec": {"ingressClassName": null}});
        stored(&example(kind, more)).warnings(None)
    };
    for (kind, key) in [
        ("Ingress", "kubernetes.io/ingress.class"),
        ("PersistentVolumeClaim", "volume.beta.kubernetes.io/storage-class"),
        ("Pod", "scheduler.alpha.kubernetes.io/critical-pod"),
        ("Service", "service.kubernetes.io/topology-aware-hints"),
    ] {
        assert!(annotated(kind, key)[0].contains(key), "{kind}");
    }
    let first = |kind: &str, more: Value| stored(&example(kind, more)).warnings(None).first().cloned();
    for (kind, more, words) in [
        (
            "EndpointSlice",
            json!({"addressType": "FQDN"}),
            "FQDN endpoints are deprecated",
        ),
        (
            "PersistentVolume",
            json!({"spec": {"csi": null, "rbd": {"monitors": ["a"], "image": "b"}}}),
            "spec.rbd: deprecated",
        ),
        (
            "PersistentVolumeClaim",
            json!({"spec": {"resources": {"requests": {"storage": "1500m"}}}}),
            "fractional byte value",
        ),
        (
            "Secret",
            json!({"type": "kubernetes.io/tls", "data": {"tls.crt": "", "tls.key": ""}}),
            "holds no certificate",
        ),
        (
            "ServiceAccount",
            json!({"metadata": {"annotations": {"kubernetes.io/enforce-mountable-secrets": "true"}}}),
            "deprecated in v1.32+",
        ),
    ] {
        let warning = first(kind, more);
        assert!(
            warning.as_ref().is_some_and(|text| text.contains(words)),
            "{kind}: {warning:?}"
        );
    }
}

/// No warning if the field that replaces the annotation is set.
#[test]
fn annotations_beside_their_fields_are_fine() {
    let found = |context: Value| {
        let annotations = json!({"seccomp.security.alpha.kubernetes.io/pod": "runtime/default"});
        let mut pod = pod(json!({"securityContext": context, "containers": [{"name": "main", "image": "web:1"}]}));
        pod["metadata"]["annotations"] = annotations;
        stored(&pod).warnings(None).len()
    };
    assert_eq!(found(json!({})), 1);
    assert_eq!(found(json!({"seccompProfile": {"type": "RuntimeDefault"}})), 0);
}
