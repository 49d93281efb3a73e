//! Changes of a running pod through the subresources `ephemeralcontainers` and `resize`.

use std::collections::{BTreeMap, BTreeSet};

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::{
    core::v1::{
        Container, ContainerStatus, EphemeralContainer, EphemeralContainerCommon, Pod, PodSpec, ResourceRequirements,
    },
    meta::v1::Quantity,
};

use super::qos_class;
use crate::{
    bump_generation,
    facts::pods,
    pod_spec,
    validation::{names, report},
};

/// Part of the pod that a subresource changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodPart {
    /// `ephemeralContainers`. They can only be added.
    EphemeralContainers,
    /// `resources` of its containers and of the pod itself.
    Resources,
}

/// Resets everything in `pod` to the old version, except for the part.
pub fn prepare(part: PodPart, pod: &mut Pod, old: &Pod) {
    let sent = pod.spec.take().unwrap_or_default();
    let mut spec = old.spec.clone().unwrap_or_default();
    match part {
        PodPart::EphemeralContainers => spec.ephemeral_containers = sent.ephemeral_containers,
        PodPart::Resources => {
            take_resources(&mut spec.containers, &sent.containers);
            take_resources(&mut spec.init_containers, &sent.init_containers);
            // Older clients do not know this field.
            spec.resources = sent.resources.or(spec.resources);
        }
    }
    pod.spec = Some(spec);
    pod.status.clone_from(&old.status);
    bump_generation(&mut pod.metadata, pod.spec != old.spec);
}

/// Validates the change of the part. The whole pod is validated separately.
pub fn validate(part: PodPart, pod: &Pod, old: &Pod, errors: &mut FieldErrors) {
    // The old pod may lack defaults of a newer release.
    let spec = |pod: &Pod| {
        let mut spec = pod.spec.clone().unwrap_or_default();
        pod_spec::defaults::set_defaults(&mut spec);
        spec
    };
    if part == PodPart::Resources && pods::is_mirror(old) {
        errors.forbidden("static pods cannot be resized");
        return;
    }
    errors.field("spec", |errors| match part {
        PodPart::EphemeralContainers => ephemeral_containers(&spec(pod), &spec(old), errors),
        PodPart::Resources => {
            if qos_class(pod) != qos_class(old) {
                errors.invalid(qos_class(pod), "Pod QOS Class may not change as a result of resizing");
            }
            if !is_node_able(old) {
                errors.forbidden("Pod running on node without support for resize");
            }
            resources(&spec(pod), &spec(old), errors);
        }
    });
}

fn take_resources(containers: &mut [Container], sent: &[Container]) {
    let sent: BTreeMap<&str, &Container> = sent
        .iter()
        .map(|container| (container.name.as_str(), container))
        .collect();
    for container in containers {
        if let Some(sent) = sent.get(container.name.as_str()) {
            container.resources.clone_from(&sent.resources);
            container.resize_policy.clone_from(&sent.resize_policy);
        }
    }
}

/// True unless the node runs a container and does not report its resources, as nodes do that cannot change them.
fn is_node_able(pod: &Pod) -> bool {
    let is_running = |status: &&ContainerStatus| status.state.as_ref().is_some_and(|state| state.running.is_some());
    let running = pods::status(pod).container_statuses.iter().find(is_running);
    running.is_none_or(|status| status.resources.is_some())
}

/// Validates new resources. Only CPU and memory can change, and what has a request or limit keeps one.
fn resources(new: &PodSpec, old: &PodSpec, errors: &mut FieldErrors) {
    for (field, new, old) in [
        ("initContainers", &new.init_containers, &old.init_containers),
        ("containers", &new.containers, &old.containers),
    ] {
        for (index, (new, old)) in new.iter().zip(old).enumerate() {
            let path = format!("{field}[{index}]");
            requirements(&path, new.resources.as_ref(), old.resources.as_ref(), errors);
        }
    }
    match (&new.resources, &old.resources) {
        (Some(_), None) => errors.field("resources", |errors| {
            errors.forbidden("a pod without resources of its own cannot get them later");
        }),
        (new, old) => requirements("", new.as_ref(), old.as_ref(), errors),
    }
}

/// Validates the new resources of a container, or of the pod itself if `owner` is empty.
fn requirements(
    owner: &str,
    new: Option<&ResourceRequirements>,
    old: Option<&ResourceRequirements>,
    errors: &mut FieldErrors,
) {
    let (new, old) = (new.cloned().unwrap_or_default(), old.cloned().unwrap_or_default());
    let lists = [
        ("requests", &new.requests, &old.requests),
        ("limits", &new.limits, &old.limits),
    ];
    for (list, new, old) in lists {
        if old.keys().any(|name| !new.contains_key(name)) {
            let path = format!("{owner}.resources.{list}");
            errors.field(path.trim_start_matches('.'), |errors| {
                errors.forbidden(format_args!("resource {list} cannot be removed"));
            });
        }
    }
    let others = |list: &BTreeMap<String, Quantity>| -> Vec<(String, Quantity)> {
        let others = list
            .iter()
            .filter(|(name, _)| !matches!(name.as_str(), "cpu" | "memory"));
        others
            .map(|(name, quantity)| (name.clone(), quantity.clone()))
            .collect()
    };
    let is_changed = lists.iter().any(|(_, new, old)| others(new) != others(old));
    if is_changed || new.claims != old.claims {
        errors.forbidden("only cpu and memory resources are mutable");
    }
}

fn ephemeral_containers(new: &PodSpec, old: &PodSpec, errors: &mut FieldErrors) {
    let after = by_name(new);
    let before = by_name(old);
    let others: BTreeSet<&str> = new
        .init_containers
        .iter()
        .chain(&new.containers)
        .map(|container| container.name.as_str())
        .collect();
    errors.field("ephemeralContainers", |errors| {
        let mut seen = others.clone();
        for (index, container) in new.ephemeral_containers.iter().enumerate() {
            errors.index(index, |errors| {
                let common = container.ephemeral_container_common.clone().unwrap_or_default();
                match before.get(common.name.as_str()) {
                    Some(old) if *old != container => errors.forbidden(format_args!(
                        "existing ephemeral containers {:?} may not be changed",
                        common.name
                    )),
                    Some(_) => {}
                    None => added(&common, &container.target_container_name, &others, errors),
                }
                if !common.name.is_empty() && !seen.insert(name(container)) {
                    errors.field("name", |errors| errors.duplicate(&common.name));
                }
            });
        }
        for name in before.keys().filter(|name| !after.contains_key(*name)) {
            errors.forbidden(format_args!(
                "existing ephemeral containers {name:?} may not be removed"
            ));
        }
    });
}

/// Validates a new container. It may use the pod's volumes, and has no probes.
fn added(common: &EphemeralContainerCommon, target: &str, others: &BTreeSet<&str>, errors: &mut FieldErrors) {
    errors.field("name", |errors| match common.name.as_str() {
        "" => errors.required(""),
        name => report(name, names::dns_label(name), errors),
    });
    errors.field("image", |errors| {
        if common.image.is_empty() {
            errors.required("");
        }
    });
    errors.field("targetContainerName", |errors| {
        if !target.is_empty() && !others.contains(target) {
            let why = "not found";
            errors.invalid(target, why);
        }
    });
    let resources = common.resources.as_ref();
    for (field, is_set) in [
        ("ports", !common.ports.is_empty()),
        ("livenessProbe", common.liveness_probe.is_some()),
        ("readinessProbe", common.readiness_probe.is_some()),
        ("startupProbe", common.startup_probe.is_some()),
        ("lifecycle", common.lifecycle.is_some()),
        ("resizePolicy", !common.resize_policy.is_empty()),
        ("restartPolicy", common.restart_policy.is_some()),
        ("restartPolicyRules", !common.restart_policy_rules.is_empty()),
        (
            "resources",
            resources.is_some_and(|resources| !resources.limits.is_empty() || !resources.requests.is_empty()),
        ),
    ] {
        if is_set {
            errors.field(field, |errors| {
                errors.forbidden("cannot be set for an Ephemeral Container");
            });
        }
    }
    errors.field("volumeMounts", |errors| {
        for (index, mount) in common.volume_mounts.iter().enumerate() {
            for (field, path) in [("subPath", &mount.sub_path), ("subPathExpr", &mount.sub_path_expr)] {
                if !path.is_empty() {
                    errors.index(index, |errors| {
                        errors.field(field, |errors| {
                            errors.forbidden("cannot be set for an Ephemeral Container");
                        });
                    });
                }
            }
        }
    });
}

fn by_name(spec: &PodSpec) -> BTreeMap<&str, &EphemeralContainer> {
    let named = |container| (name(container), container);
    spec.ephemeral_containers.iter().map(named).collect()
}

fn name(container: &EphemeralContainer) -> &str {
    let common = container.ephemeral_container_common.as_ref();
    common.map_or("", |common| common.name.as_str())
}

#[cfg(test)]
mod tests {
    use trireme_proto::api::core::v1::{ContainerState, ContainerStateRunning};

    use super::*;
    use crate::testing::mk_pod;

    fn debugger(name: &str) -> EphemeralContainer {
        EphemeralContainer {
            ephemeral_container_common: Some(EphemeralContainerCommon {
                name: name.into(),
                image: "tools:1".into(),
                ..EphemeralContainerCommon::default()
            }),
            target_container_name: String::new(),
        }
    }

    fn with_debuggers(names: &[&str]) -> Pod {
        let mut pod = mk_pod("shop", "web");
        pod.spec.get_or_insert_default().ephemeral_containers = names.iter().map(|name| debugger(name)).collect();
        pod
    }

    fn errors_of(part: PodPart, mut pod: Pod, old: &Pod) -> Vec<String> {
        prepare(part, &mut pod, old);
        let mut errors = FieldErrors::default();
        validate(part, &pod, old, &mut errors);
        errors.into_errors().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn containers_are_added_and_nothing_else_changes() {
        let old = with_debuggers(&["a"]);
        let mut pod = with_debuggers(&["a", "b"]);
        pod.spec.get_or_insert_default().node_name = "elsewhere".into();
        prepare(PodPart::EphemeralContainers, &mut pod, &old);
        let spec = pod.spec.clone().unwrap_or_default();
        assert_eq!((spec.ephemeral_containers.len(), spec.node_name.as_str()), (2, ""));
        assert_eq!(errors_of(PodPart::EphemeralContainers, pod, &old), Vec::<String>::new());
    }

    #[test]
    fn containers_that_break_rules_are_refused() {
        let old = with_debuggers(&["a"]);
        let main = old
            .spec
            .as_ref()
            .map(|spec| spec.containers[0].name.clone())
            .unwrap_or_default();
        let mut changed = with_debuggers(&["a"]);
        let mut foreign = with_debuggers(&["a", "b"]);
        let mut greedy = with_debuggers(&["a", "b"]);
        fn last(pod: &mut Pod) -> &mut EphemeralContainer {
            let list = &mut pod.spec.get_or_insert_default().ephemeral_containers;
            list.last_mut().expect("one")
        }
        last(&mut changed)
            .ephemeral_container_common
            .get_or_insert_default()
            .image = "other:1".into();
        last(&mut foreign).target_container_name = "nobody".into();
        let quantity = Quantity { string: "1".into() };
        last(&mut greedy)
            .ephemeral_container_common
            .get_or_insert_default()
            .resources = Some(ResourceRequirements {
            limits: [("cpu".into(), quantity)].into(),
            ..ResourceRequirements::default()
        });
        for (pod, words) in [
            (
                with_debuggers(&[]),
                "existing ephemeral containers \"a\" may not be removed",
            ),
            (
                changed,
                "spec.ephemeralContainers[0]: Forbidden: existing ephemeral containers \"a\" may not be changed",
            ),
            (
                with_debuggers(&["a", "b", "b"]),
                "spec.ephemeralContainers[2].name: Duplicate value: \"b\"",
            ),
            (with_debuggers(&["a", &main]), "Duplicate value"),
            (
                with_debuggers(&["a", "Not"]),
                "spec.ephemeralContainers[1].name: Invalid value",
            ),
            (
                foreign,
                "spec.ephemeralContainers[1].targetContainerName: Invalid value: \"nobody\": not found",
            ),
            (
                greedy,
                "spec.ephemeralContainers[1].resources: Forbidden: cannot be set for an Ephemeral Container",
            ),
        ] {
            let errors = errors_of(PodPart::EphemeralContainers, pod, &old);
            assert!(errors.iter().any(|error| error.contains(words)), "{words}: {errors:?}");
        }
    }

    #[test]
    fn resources_change_within_their_class() {
        let sized = |cpu: &str| {
            let mut pod = mk_pod("shop", "web");
            let container = &mut pod.spec.get_or_insert_default().containers[0];
            let requests = if cpu.is_empty() {
                BTreeMap::new()
            } else {
                [("cpu".into(), Quantity { string: cpu.into() })].into()
            };
            container.resources = Some(ResourceRequirements {
                requests,
                ..ResourceRequirements::default()
            });
            pod
        };
        let old = sized("1");
        let mut pod = sized("2");
        pod.spec.get_or_insert_default().containers[0].image = "other:1".into();
        prepare(PodPart::Resources, &mut pod, &old);
        let container = pod.spec.clone().unwrap_or_default().containers.remove(0);
        let was = old.spec.clone().unwrap_or_default().containers.remove(0);
        assert_eq!(container.image, was.image);
        assert_eq!(container.resources.expect("set").requests["cpu"].string, "2");
        let errors = errors_of(PodPart::Resources, sized(""), &old);
        assert_eq!(
            errors,
            [
                "spec: Invalid value: \"BestEffort\": Pod QOS Class may not change as a result of resizing",
                "spec.containers[0].resources.requests: Forbidden: resource requests cannot be removed",
            ]
        );
    }

    #[test]
    fn a_pods_own_resources_change_too() {
        let sized = |memory: &str| {
            let mut pod = mk_pod("shop", "web");
            let limits = [("memory".into(), Quantity { string: memory.into() })];
            pod.spec.get_or_insert_default().resources = (!memory.is_empty()).then(|| ResourceRequirements {
                limits: limits.into(),
                ..ResourceRequirements::default()
            });
            pod
        };
        let old = sized("1Gi");
        for (sent, expected) in [("2Gi", "2Gi"), ("", "1Gi")] {
            let mut pod = sized(sent);
            prepare(PodPart::Resources, &mut pod, &old);
            let resources = pod.spec.unwrap_or_default().resources.expect("kept");
            assert_eq!(resources.limits["memory"].string, expected);
        }
        let errors = errors_of(PodPart::Resources, sized("1Gi"), &sized("")).join("; ");
        assert!(
            errors.contains("spec.resources: Forbidden: a pod without resources"),
            "{errors}"
        );
    }

    #[test]
    fn only_some_resources_change_and_only_where_the_node_can_do_it() {
        let pod = |storage: &str, has_init: bool| {
            let mut pod = mk_pod("shop", "web");
            let spec = pod.spec.get_or_insert_default();
            let quantity = |text: &str| Quantity { string: text.into() };
            spec.containers[0].resources = Some(ResourceRequirements {
                requests: [
                    ("cpu".into(), quantity("1")),
                    ("ephemeral-storage".into(), quantity(storage)),
                ]
                .into(),
                ..ResourceRequirements::default()
            });
            let mut init = spec.containers[0].clone();
            init.name = "init".into();
            if !has_init {
                init.resources = None;
            }
            spec.init_containers = vec![init];
            pod
        };
        let old = pod("1Gi", true);
        let running = |resources: Option<ResourceRequirements>| {
            let mut pod = old.clone();
            pod.status.get_or_insert_default().container_statuses = vec![ContainerStatus {
                state: Some(ContainerState {
                    running: Some(ContainerStateRunning::default()),
                    ..ContainerState::default()
                }),
                resources,
                ..ContainerStatus::default()
            }];
            pod
        };
        let mut mirror = old.clone();
        let annotations = &mut mirror.metadata.get_or_insert_default().annotations;
        annotations.insert(pods::MIRROR.into(), "hash".into());
        let check = |pod: Pod, old: &Pod| errors_of(PodPart::Resources, pod, old).join("; ");
        assert_eq!(check(old.clone(), &running(Some(ResourceRequirements::default()))), "");
        assert_eq!(
            check(old.clone(), &running(None)),
            "spec: Forbidden: Pod running on node without support for resize"
        );
        assert!(check(old.clone(), &mirror).ends_with("static pods cannot be resized"));
        assert_eq!(
            check(pod("2Gi", true), &old),
            "spec: Forbidden: only cpu and memory resources are mutable; \
             spec: Forbidden: only cpu and memory resources are mutable"
        );
        assert_eq!(
            check(pod("1Gi", false), &old),
            "spec.initContainers[0].resources.requests: Forbidden: resource requests cannot be removed; \
             spec: Forbidden: only cpu and memory resources are mutable"
        );
        let mut larger = old.clone();
        let init = &mut larger.spec.get_or_insert_default().init_containers[0];
        let requests = &mut init.resources.get_or_insert_default().requests;
        requests.insert("cpu".into(), Quantity { string: "2".into() });
        assert_eq!(check(larger, &old), "");
    }
}
