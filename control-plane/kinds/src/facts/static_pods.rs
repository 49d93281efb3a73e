//! Static pods: pods that a node runs by itself, from manifests in a directory.

use trireme_proto::api::core::v1::{Container, EnvVarSource, PodSpec, Volume, VolumeProjection, VolumeSource};

/// Returns how a pod refers to other objects. A static pod must not, because its node starts it without a server.
pub fn reference(spec: &PodSpec) -> Option<String> {
    for (field, is_set) in [
        (
            "serviceAccountName",
            !spec.service_account_name.is_empty() || !spec.service_account.is_empty(),
        ),
        ("imagePullSecrets", !spec.image_pull_secrets.is_empty()),
        ("resourceClaims", !spec.resource_claims.is_empty()),
        // A bound member would draw the other pods of the group, and their Secrets, into the domain of its node (I6).
        ("schedulingGroup", spec.scheduling_group.is_some()),
        ("ephemeralContainers", !spec.ephemeral_containers.is_empty()),
    ] {
        if is_set {
            return Some(format!("spec.{field} is set"));
        }
    }
    let volume = spec.volumes.iter().find(|volume| !is_independent(volume));
    if let Some(volume) = volume {
        return Some(format!("spec.volumes: volume {:?}", volume.name));
    }
    let containers = spec.init_containers.iter().chain(&spec.containers);
    let container = containers.into_iter().find(|container| has_reference(container))?;
    Some(format!("the environment of container {:?}", container.name))
}

/// True for a volume that needs no other object. All sources are cleared that need none, so that new ones are refused.
fn is_independent(volume: &Volume) -> bool {
    let Some(source) = &volume.volume_source else {
        return true;
    };
    let is_of_pod = |part: &VolumeProjection| {
        let rest = VolumeProjection {
            downward_api: None,
            ..part.clone()
        };
        rest == VolumeProjection::default()
    };
    let projected = source.projected.clone();
    let rest = VolumeSource {
        empty_dir: None,
        host_path: None,
        downward_api: None,
        image: None,
        projected: projected.filter(|projected| !projected.sources.iter().all(is_of_pod)),
        ..source.clone()
    };
    rest == VolumeSource::default()
}

fn has_reference(container: &Container) -> bool {
    let mut sources = container.env.iter().filter_map(|variable| variable.value_from.as_ref());
    !container.env_from.is_empty()
        || sources.any(|source| {
            let rest = EnvVarSource {
                field_ref: None,
                resource_field_ref: None,
                ..(**source).clone()
            };
            rest != EnvVarSource::default()
        })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trireme_proto::json::decode_value;

    use super::*;

    fn check(spec: &Value) -> String {
        let spec: PodSpec = decode_value(spec).expect("a spec").value;
        reference(&spec).unwrap_or_default()
    }

    #[test]
    fn a_static_pod_stands_alone() {
        let container = |env: Value, env_from: Value| json!({"name": "main", "env": env, "envFrom": env_from});
        let volume = |source: Value| {
            let mut volume = json!({"name": "data"});
            let sources = source.as_object().expect("an object").clone();
            volume.as_object_mut().expect("an object").extend(sources);
            json!({"volumes": [volume]})
        };
        let own_name = json!([{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]);
        for alone in [
            json!({"containers": [container(own_name, json!([]))]}),
            volume(json!({"hostPath": {"path": "/etc"}})),
            volume(json!({"emptyDir": {}})),
            volume(json!({"projected": {"sources": [{"downwardAPI": {}}]}})),
        ] {
            assert_eq!(check(&alone), "", "{alone}");
        }
        let of_secret = json!([{"name": "A", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}]);
        for (spec, expected) in [
            (json!({"serviceAccountName": "robot"}), "spec.serviceAccountName is set"),
            (
                json!({"schedulingGroup": {"podGroupName": "g"}}),
                "spec.schedulingGroup is set",
            ),
            (
                json!({"imagePullSecrets": [{"name": "s"}]}),
                "spec.imagePullSecrets is set",
            ),
            (volume(json!({"secret": {"secretName": "s"}})), "volume \"data\""),
            (volume(json!({"configMap": {"name": "m"}})), "volume \"data\""),
            (
                volume(json!({"emptyDir": {}, "secret": {"secretName": "s"}})),
                "volume \"data\"",
            ),
            (
                volume(json!({"projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}})),
                "volume \"data\"",
            ),
            (
                volume(json!({"persistentVolumeClaim": {"claimName": "c"}})),
                "volume \"data\"",
            ),
            (
                json!({"containers": [container(of_secret, json!([]))]}),
                "container \"main\"",
            ),
            (
                json!({"initContainers": [container(json!([]), json!([{"configMapRef": {"name": "m"}}]))]}),
                "container \"main\"",
            ),
        ] {
            assert!(check(&spec).contains(expected), "{spec}: {}", check(&spec));
        }
    }
}
