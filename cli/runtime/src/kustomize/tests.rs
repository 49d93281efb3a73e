//! Compares built kustomizations with the output of `kubectl kustomize`.
#![allow(clippy::unwrap_used, reason = "tests")]
use std::path::Path;

use super::{build, to_yaml};
use crate::exit::Failure;

/// The expected files are the output of `kubectl kustomize`. `tests/compat/` compares them with the installed one.
#[test]
fn output_equals_that_of_kustomize() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/kustomize/testdata");
    for name in ["web", "overlay/dev", "values"] {
        let folder = folder.join(name);
        let expected = std::fs::read_to_string(folder.join("expected.yaml")).unwrap();
        let built = to_yaml(&build(&folder).unwrap());
        assert!(built == expected, "{name}:\n{built}");
    }
}

#[test]
fn names_are_those_that_kustomize_gives() {
    let map = |metadata: &str| format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{{metadata}}}}}\n---\n");
    let local = "name: b, annotations: {config.kubernetes.io/local-config: 'true'}";
    for (objects, rest, expected) in [
        (
            map("name: a"),
            "configMapGenerator: [{name: a, behavior: merge, literals: [x=y]}]",
            Some("a"),
        ),
        (map("name: a") + &map(local), "", Some("a")),
        (
            map("name: a, namespace: one") + &map("name: a, namespace: two"),
            "namespace: both",
            None,
        ),
    ] {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(
            folder.path().join("kustomization.yaml"),
            format!("resources: [a.yaml]\n{rest}"),
        )
        .unwrap();
        std::fs::write(folder.path().join("a.yaml"), objects.trim_end_matches("---\n")).unwrap();
        let names = build(folder.path()).ok().map(|all| {
            let names = all.iter().filter_map(|object| object["metadata"]["name"].as_str());
            names.collect::<Vec<_>>().join(" ")
        });
        assert_eq!(names.as_deref(), expected, "{objects}{rest}");
    }
}

#[test]
fn what_cannot_be_built_is_refused() {
    for (file, expected) in [
        ("resources: [a.yaml]\nnamPrefix: x", "unknown field `namPrefix`"),
        ("helmCharts: [{name: x}]", "helmCharts is not supported"),
        ("", "it is empty"),
        ("resources: [none.yaml]", "cannot read"),
        ("resources: [https://example.com/a.yaml]", "is not on this machine"),
        ("resources: [a.yaml, a.yaml]", "ConfigMap \"a\" is there twice"),
        ("resources: ['.']", "refers to itself"),
        (
            "resources: [a.yaml]\npatches: [{patch: '[{\"op\": \"remove\", \"path\": \"/data\"}]'}]",
            "needs a target",
        ),
        (
            "resources: [a.yaml]\npatches: [{patch: '{apiVersion: v1, kind: ConfigMap, metadata: {name: b}}'}]",
            "there is no ConfigMap \"b\" to patch",
        ),
        ("configMapGenerator: [{name: a, literals: [x]}]", "is not KEY=VALUE"),
        ("configMapGenerator: [{name: b, behavior: merge}]", "does not exist"),
        (
            "resources: [a.yaml]\nreplicas: [{name: a, count: 2}]",
            "there is no deployment",
        ),
        ("kind: Component\nresources: [a.yaml]", "\"Kustomization\" is expected"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("kustomization.yaml"), file).unwrap();
        std::fs::write(
            folder.path().join("a.yaml"),
            "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}",
        )
        .unwrap();
        let message = Failure::of(&build(folder.path()).unwrap_err()).message;
        assert!(message.contains(expected), "{file}: {message}");
    }
}
