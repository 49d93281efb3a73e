//! Removes from objects what the leader's loops do not read.
//!
//! Every server holds all pods of the cluster in memory, and most of a pod matters only to its node. Loops therefore
//! never replace a pod. They write its status or its ownership, and the registry keeps the other fields.

use trireme_kinds::{
    custom::CustomObject,
    facts::{
        jobs,
        pods::{DELETION_COST, FAILURES_BEFORE, MIRROR},
        times,
    },
    object::Object,
};
use trireme_proto::api::{
    batch::v1::CronJob,
    core::v1::{Container, EnvVar, EphemeralContainer, EphemeralContainerCommon, Event, Pod, Service, Volume},
    meta::v1::{FieldsV1, ManagedFieldsEntry},
};

use super::marks::label_mark;

/// Annotations of pods that the loops or the registry read.
const KEPT_ANNOTATIONS: [&str; 6] = [
    DELETION_COST,
    FAILURES_BEFORE,
    MIRROR,
    jobs::COMPLETION_INDEX,
    jobs::INDEX_FAILURES,
    jobs::INDEX_IGNORED_FAILURES,
];

/// Removes managed fields, from a pod also the fields that only its node needs, and from a custom object its labels, its
/// annotations and all that its kind defines. The world still finds a custom object by its labels.
pub fn take_excerpt(object: &mut dyn Object) {
    // Each entry would keep the whole decoded buffer alive. The registry still has these fields when a loop writes the
    // object.
    let owners = std::mem::take(&mut object.metadata_mut().managed_fields);
    if object.as_any().is::<Event>() {
        object.metadata_mut().managed_fields = last_write(&owners).into_iter().collect();
    } else if object.as_any().is::<CronJob>() {
        let writers: Vec<ManagedFieldsEntry> = owners.into_iter().filter(owns_schedule).collect();
        object.metadata_mut().managed_fields = last_write(&writers).into_iter().collect();
    } else if object.as_any().is::<Service>() && owners.iter().any(owns_ingress) {
        object.metadata_mut().managed_fields = vec![ManagedFieldsEntry {
            subresource: "status".to_owned(),
            fields_v1: Some(FieldsV1 {
                raw: br#"{"f:ingress":{}}"#[..].into(),
            }),
            ..ManagedFieldsEntry::default()
        }];
    }
    if let Some(pod) = object.downcast_mut::<Pod>() {
        excerpt_pod(pod);
    }
    if let Some(custom) = object.as_any_mut().downcast_mut::<CustomObject>() {
        custom.take_excerpt(label_mark);
    }
}

/// True if the manager set the schedule of a CronJob or its time zone. A new schedule has no times before that.
fn owns_schedule(entry: &ManagedFieldsEntry) -> bool {
    has_field(entry, br#""f:schedule""#) || has_field(entry, br#""f:timeZone""#)
}

/// True if the manager set the addresses of a load balancer. Our controller is no manager, so this is another program.
#[must_use]
pub fn owns_ingress(entry: &ManagedFieldsEntry) -> bool {
    entry.subresource == "status" && has_field(entry, br#""f:ingress""#)
}

fn has_field(entry: &ManagedFieldsEntry, name: &[u8]) -> bool {
    let fields = entry.fields_v1.as_ref().map_or(&[][..], |fields| &fields.raw);
    fields.windows(name.len()).any(|part| part == name)
}

/// Returns the time of the last write according to the managed fields. It decides when an event expires.
fn last_write(owners: &[ManagedFieldsEntry]) -> Option<ManagedFieldsEntry> {
    let times = owners.iter().filter_map(|entry| entry.time);
    let last = times.max_by_key(|time| times::order(*time))?;
    Some(ManagedFieldsEntry {
        time: Some(last),
        ..ManagedFieldsEntry::default()
    })
}

fn excerpt_pod(pod: &mut Pod) {
    if let Some(meta) = &mut pod.metadata {
        meta.annotations
            .retain(|name, _| KEPT_ANNOTATIONS.contains(&name.as_str()));
    }
    let Some(spec) = &mut pod.spec else { return };
    spec.volumes.retain(names_others);
    let is_bound = !spec.node_name.is_empty();
    for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
        excerpt_container(container, is_bound);
    }
    for container in &mut spec.ephemeral_containers {
        excerpt_ephemeral_container(container);
    }
}

/// Keeps resources, ports and, before the pod is bound, the image for the scheduler; and the names of the objects that the
/// container's node needs.
fn excerpt_container(container: &mut Container, is_bound: bool) {
    let whole = std::mem::take(container);
    *container = Container {
        name: whole.name,
        image: if is_bound { String::new() } else { whole.image },
        ports: whole.ports,
        resources: whole.resources,
        restart_policy: whole.restart_policy,
        env: without_values(whole.env),
        env_from: whole.env_from,
        ..Container::default()
    };
}

fn excerpt_ephemeral_container(container: &mut EphemeralContainer) {
    let whole = std::mem::take(container);
    let common = whole.ephemeral_container_common.map(|common| EphemeralContainerCommon {
        name: common.name,
        env: without_values(common.env),
        env_from: common.env_from,
        ..EphemeralContainerCommon::default()
    });
    container.ephemeral_container_common = common;
}

fn without_values(env: Vec<EnvVar>) -> Vec<EnvVar> {
    env.into_iter()
        .filter(|variable| variable.value_from.is_some())
        .collect()
}

/// True if the volume refers to other objects.
fn names_others(volume: &Volume) -> bool {
    volume.volume_source.as_ref().is_some_and(|source| {
        source.config_map.is_some()
            || source.secret.is_some()
            || source.projected.is_some()
            || source.persistent_volume_claim.is_some()
            || source.ephemeral.is_some()
            || source.csi.is_some()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use trireme_admission::usage_of;
    use trireme_kinds::testing::mk_pod;
    use trireme_proto::json::{decode_value, encode_value};

    use super::*;
    use crate::{Mutation, PodRequest, Resources, World};

    #[test]
    fn what_the_loops_decide_by_is_kept_and_the_rest_is_not() {
        let value = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {
                "name": "web",
                "labels": {"app": "web"},
                "annotations": {DELETION_COST: "7", "example.com/notes": "long"},
                "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "1"}],
                "managedFields": [{"manager": "m"}],
            },
            "spec": {
                "nodeName": "n1",
                "volumes": [
                    {"name": "scratch", "emptyDir": {}},
                    {"name": "config", "configMap": {"name": "settings"}},
                ],
                "initContainers": [{"name": "proxy", "image": "p:1", "restartPolicy": "Always"}],
                "containers": [{
                    "name": "main",
                    "image": "web:1",
                    "command": ["serve"],
                    "env": [
                        {"name": "MODE", "value": "fast"},
                        {"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "keys", "key": "a"}}},
                    ],
                    "envFrom": [{"configMapRef": {"name": "more"}}],
                    "ports": [{"containerPort": 80, "hostPort": 8080}],
                    "resources": {"requests": {"cpu": "10m"}},
                    "volumeMounts": [{"name": "config", "mountPath": "/c"}],
                    "readinessProbe": {"httpGet": {"port": 80}},
                }],
            },
            "status": {"phase": "Running", "podIP": "10.0.0.1"},
        });
        let whole: Pod = decode_value(&value).expect("a pod").value;
        let mut excerpt = whole.clone();
        take_excerpt(&mut excerpt);
        let kept = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {
                "name": "web",
                "labels": {"app": "web"},
                "annotations": {DELETION_COST: "7"},
                "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "1"}],
            },
            "spec": {
                "nodeName": "n1",
                "volumes": [{"name": "config", "configMap": {"name": "settings"}}],
                "initContainers": [{"name": "proxy", "restartPolicy": "Always"}],
                "containers": [{
                    "name": "main",
                    "env": [{"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "keys", "key": "a"}}}],
                    "envFrom": [{"configMapRef": {"name": "more"}}],
                    "ports": [{"containerPort": 80, "hostPort": 8080}],
                    "resources": {"requests": {"cpu": "10m"}},
                }],
            },
            "status": {"phase": "Running", "podIP": "10.0.0.1"},
        });
        let kept: Pod = decode_value(&kept).expect("a pod").value;
        assert_eq!(
            encode_value(&excerpt).expect("JSON"),
            encode_value(&kept).expect("JSON")
        );

        let asked = PodRequest::of(&excerpt);
        assert_eq!(asked, PodRequest::of(&whole));
        assert_ne!(asked.resources, Resources::default());
        assert_eq!(usage_of(&excerpt), usage_of(&whole));
    }

    #[test]
    fn a_change_outside_the_excerpt_is_only_a_new_version() {
        let is_only_version = |edit: fn(&mut Pod)| {
            let mut pod = mk_pod("default", "web");
            take_excerpt(&mut pod);
            let mut world = World::new();
            let created = world.apply(Mutation::Put(Arc::new(pod.clone())), 1).unwrap();
            assert!(!created.is_only_pod_version());
            edit(&mut pod);
            pod.metadata.as_mut().unwrap().resource_version = "next".into();
            take_excerpt(&mut pod);
            let changed = world.apply(Mutation::Put(Arc::new(pod)), 2).unwrap();
            changed.is_only_pod_version()
        };
        assert!(is_only_version(|pod| annotate(pod, "example.com/notes")));
        assert!(!is_only_version(|pod| annotate(pod, DELETION_COST)));
        assert!(!is_only_version(|pod| pod.metadata.as_mut().unwrap().labels.clear()));
        assert!(!is_only_version(
            |pod| pod.spec.as_mut().unwrap().node_name = "n1".into()
        ));
        assert!(!is_only_version(
            |pod| pod.status.get_or_insert_default().phase = "Failed".into()
        ));
    }

    fn annotate(pod: &mut Pod, name: &str) {
        let annotations = &mut pod.metadata.as_mut().unwrap().annotations;
        annotations.insert(name.to_owned(), "1".to_owned());
    }

    #[test]
    fn the_image_is_kept_until_the_pod_is_bound() {
        for (node, image) in [("", "hello:1"), ("n1", "")] {
            let mut pod = mk_pod("default", "web");
            pod.spec.as_mut().unwrap().node_name = node.into();
            take_excerpt(&mut pod);
            assert_eq!(pod.spec.unwrap().containers[0].image, image);
        }
    }
}
