//! Reads the manifest of a static pod, which an agent runs without a server: with the servers' defaults and rules.

use trireme_apimachinery::field_error::FieldErrors;
use trireme_kinds::facts::static_pods;
use trireme_kinds::kind::Kind;
use trireme_kinds::validation::metadata;
use trireme_proto::api::core::v1::Pod;
use trireme_proto::json::decode_value;
use trireme_proto::yaml;

use crate::limits;

const NAMESPACE_DEFAULT: &str = "default";

/// Reads a pod from YAML or JSON.
pub fn read(text: &str) -> Result<Pod, String> {
    let documents = yaml::read(text, &limits::MANIFEST_BOUNDS).map_err(|error| format!("it is not YAML: {error}"))?;
    let [document] = documents.as_slice() else {
        return Err(format!(
            "it has {} documents; each static pod needs a file of its own",
            documents.len()
        ));
    };
    let (version, kind) = (&document.value["apiVersion"], &document.value["kind"]);
    if version != "v1" || kind != "Pod" {
        return Err(format!("it is a {kind} of {version}, and must be a Pod of v1"));
    }
    let decoded = decode_value::<Pod>(&document.value).map_err(|error| error.to_string())?;
    if let Some(field) = decoded.unknown_fields.first() {
        return Err(format!("unknown field {field:?}"));
    }
    let mut pod = decoded.value;
    let meta = pod.metadata.get_or_insert_default();
    if meta.namespace.is_empty() {
        NAMESPACE_DEFAULT.clone_into(&mut meta.namespace);
    }
    Kind::set_defaults(&mut pod);
    let mut errors = FieldErrors::default();
    metadata::validate(&Pod::INFO, &pod.metadata.clone().unwrap_or_default(), &mut errors);
    Kind::validate(&pod, &mut errors);
    let errors: Vec<String> = errors.into_errors().iter().map(ToString::to_string).collect();
    if !errors.is_empty() {
        return Err(errors.join("; "));
    }
    match static_pods::reference(&pod.spec.clone().unwrap_or_default()) {
        Some(reference) => Err(format!("a static pod cannot refer to other objects: {reference}")),
        None => Ok(pod),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_manifest_has_the_servers_defaults_and_rules() {
        let pod = |spec: &str| format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: proxy}}\nspec: {spec}");
        let container = "{containers: [{name: main, image: proxy:1}]}";
        let read_pod = read(&pod(container)).unwrap();
        assert_eq!(read_pod.metadata.unwrap().namespace, "default");
        let spec = read_pod.spec.unwrap();
        assert_eq!(spec.restart_policy, "Always");
        assert_eq!(spec.containers[0].termination_message_path, "/dev/termination-log");
        for (text, expected) in [
            (pod("{containers: []}"), "spec.containers: Required value"),
            (pod("{container: []}"), "unknown field \"spec.container\""),
            (
                pod("{serviceAccountName: robot, containers: [{name: main, image: proxy:1}]}"),
                "cannot refer to other objects: spec.serviceAccountName",
            ),
            (
                format!("{}\n---\n{}", pod(container), pod(container)),
                "it has 2 documents",
            ),
            (
                "apiVersion: v1\nkind: Secret".to_owned(),
                "it is a \"Secret\" of \"v1\", and must be a Pod of v1",
            ),
            ("a: [".to_owned(), "it is not YAML"),
        ] {
            let error = read(&text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
