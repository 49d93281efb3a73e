//! Tests the answers for pods, workloads, claims and services.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use serde_json::json;
use trireme_apimachinery::limits::{EXPLAINED_NAMES_MAX, EXPLAINED_REASONS_MAX};
use trireme_kinds::testing::{
    at, labels, mk_deployment, mk_node, mk_owner, mk_pod, mk_pod_with_requests, mk_replica_set, mk_service, resources,
};
use trireme_proto::api::{
    core::v1::{
        ContainerState, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus, PodCondition, PodIp, Taint,
    },
    discovery::v1::EndpointSlice,
    meta::v1::OwnerReference,
    networking::v1::NetworkPolicy,
    storage::v1::StorageClass,
};
use trireme_world::Mutation;

use super::*;

fn add<K: Kind>(world: &mut World, object: K) {
    world.apply(Mutation::Put(Arc::new(object)), 1);
}

fn from_json<K: Kind>(value: &Value) -> K {
    let mut object: K = decode_value(value).unwrap().value;
    object.set_defaults();
    object
}

/// The answer as the command line shows it.
fn told(world: &World, object: &dyn Object) -> String {
    let answer = why(world, object, at(600), None);
    let lines = [answer.summary].into_iter().chain(answer.facts);
    lines.collect::<Vec<_>>().join("\n")
}

fn with_container(mut pod: Pod, status: ContainerStatus) -> Pod {
    pod.spec.get_or_insert_default().node_name = "n1".into();
    let state = pod.status.get_or_insert_default();
    state.phase = "Running".into();
    state.container_statuses = vec![ContainerStatus {
        name: "main".into(),
        image: "hello:1".into(),
        ..status
    }];
    pod
}

fn waiting(reason: &str, message: &str) -> Option<ContainerState> {
    Some(ContainerState {
        waiting: Some(ContainerStateWaiting {
            reason: reason.into(),
            message: message.into(),
        }),
        ..ContainerState::default()
    })
}

fn ended(exit_code: i32, reason: &str) -> Option<ContainerState> {
    Some(ContainerState {
        terminated: Some(ContainerStateTerminated {
            exit_code,
            reason: reason.into(),
            ..ContainerStateTerminated::default()
        }),
        ..ContainerState::default()
    })
}

fn running() -> Option<ContainerState> {
    Some(ContainerState {
        running: Some(Default::default()),
        ..ContainerState::default()
    })
}

fn ready(mut pod: Pod, address: &str) -> Pod {
    pod.spec.get_or_insert_default().node_name = "n1".into();
    let status = pod.status.get_or_insert_default();
    status.phase = "Running".into();
    status.pod_ip = address.into();
    status.pod_ips = vec![PodIp { ip: address.into() }];
    status.conditions = vec![PodCondition {
        r#type: "Ready".into(),
        status: "True".into(),
        ..PodCondition::default()
    }];
    pod
}

#[test]
fn a_pod_that_fits_nowhere_is_told_in_numbers() {
    let mut world = World::new();
    for number in 0..1_003 {
        let mut node = mk_node(&format!("n{number}"));
        let spec = node.spec.get_or_insert_default();
        match number {
            0 => spec.unschedulable = true,
            1 | 2 => spec.taints.push(Taint {
                key: "gpu".into(),
                effect: "NoSchedule".into(),
                ..Taint::default()
            }),
            _ => {
                node.status.get_or_insert_default().allocatable =
                    resources(&[("cpu", "4"), ("memory", "2Gi"), ("pods", "110")]);
            }
        }
        add(&mut world, node);
    }
    for node in 3..1_003 {
        let memory = if node == 7 { "512Mi" } else { "1Gi" };
        let mut pod = mk_pod_with_requests("default", &format!("p{node}"), &[("memory", memory)]);
        pod.spec.get_or_insert_default().node_name = format!("n{node}");
        add(&mut world, pod);
    }
    let big = mk_pod_with_requests("default", "big", &[("memory", "2Gi")]);
    add(&mut world, big.clone());
    assert_eq!(
        told(&world, &big),
        "is pending: of 1,003 nodes 1,000 lack memory (largest free 1.5 GiB of 2 GiB asked), 2 are tainted gpu and 1 is \
         cordoned"
    );
    let funnel = why(&world, &big, at(0), None).funnel.expect("a funnel");
    let steps: Vec<_> = funnel
        .steps
        .iter()
        .map(|step| (step.excluded, step.remaining))
        .collect();
    assert_eq!((funnel.nodes, steps), (1_003, vec![(1, 1_002), (2, 1_000), (1_000, 0)]));
    let small = mk_pod("default", "small");
    add(&mut world, small.clone());
    assert!(told(&world, &small).starts_with("is pending: the scheduler has not placed it yet\nit fits on node n"));
}

#[test]
fn many_reasons_are_counted() {
    let mut world = World::new();
    for number in 0..=EXPLAINED_REASONS_MAX {
        let mut node = mk_node(&format!("n{number}"));
        node.spec.get_or_insert_default().taints.push(Taint {
            key: format!("t{number}"),
            effect: "NoSchedule".into(),
            ..Taint::default()
        });
        add(&mut world, node);
    }
    let pod = mk_pod("default", "web");
    add(&mut world, pod.clone());
    assert!(
        told(&world, &pod).ends_with("1 is tainted t7 and 1 more"),
        "{}",
        told(&world, &pod)
    );
}

#[test]
fn containers_tell_why_a_pod_is_not_ready() {
    let status = |state, last_state| ContainerStatus {
        state,
        last_state,
        restart_count: 5,
        ..ContainerStatus::default()
    };
    let cases = [
        (
            status(waiting("CrashLoopBackOff", "back-off 40 s"), ended(1, "Error")),
            "is not ready: container main crashes again and again: it ended with exit code 1\nrestarted 5 times",
        ),
        (
            status(waiting("CrashLoopBackOff", ""), ended(137, "OOMKilled")),
            "is not ready: container main crashes again and again: it was killed because it used more memory than its \
             limit\nrestarted 5 times",
        ),
        (
            status(waiting("ImagePullBackOff", "not found"), None),
            "is not ready: image hello:1 cannot be used: not found",
        ),
        (
            status(
                waiting("CreateContainerConfigError", "secret keys does not exist"),
                None,
            ),
            "is not ready: container main cannot start: CreateContainerConfigError: secret keys does not exist",
        ),
        (
            status(waiting("ContainerCreating", "volume data is not mounted"), None),
            "is not ready: volume data is not mounted",
        ),
        (
            status(ended(139, "Error"), None),
            "is not ready: container main ended with exit code 139 (signal 11)",
        ),
        (
            status(running(), None),
            "is not ready: container main runs, but its readiness probe does not succeed",
        ),
    ];
    for (status, expected) in cases {
        let pod = with_container(mk_pod("default", "web"), status);
        assert_eq!(told(&World::new(), &pod), expected);
    }
    let mut failed = with_container(mk_pod("default", "web"), status(ended(3, "Error"), None));
    failed.status.get_or_insert_default().phase = "Failed".into();
    assert_eq!(
        told(&World::new(), &failed),
        "has failed: container main ended with exit code 3"
    );
    assert_eq!(
        told(&World::new(), &ready(mk_pod("default", "web"), "10.1.0.2")),
        "is ready"
    );
}

#[test]
fn the_node_and_the_last_warning_are_told() {
    let mut world = World::new();
    let mut node = mk_node("n1");
    let conditions = &mut node.status.get_or_insert_default().conditions;
    conditions[0].status = "Unknown".into();
    conditions[0].reason = "NodeStatusUnknown".into();
    add(&mut world, node.clone());
    let event = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": "e", "namespace": "default"}, "type": "Warning",
        "reason": "Unhealthy", "message": "Readiness probe failed: 503", "involvedObject": {"uid": "uid-web"},
        "lastTimestamp": "2023-11-14T22:22:20Z",
    });
    add(&mut world, from_json::<Event>(&event));
    let pod = with_container(
        mk_pod("default", "web"),
        ContainerStatus {
            state: running(),
            ..ContainerStatus::default()
        },
    );
    assert_eq!(
        told(&world, &pod),
        "is not ready: container main runs, but its readiness probe does not succeed\n\
         node n1 is not ready: NodeStatusUnknown\n\
         last warning (60s ago): Unhealthy: Readiness probe failed: 503"
    );
    assert_eq!(told(&world, &node), "is not ready: NodeStatusUnknown");
}

#[test]
fn a_deployment_names_what_its_new_pods_wait_for() {
    let mut world = World::new();
    let mut deployment = mk_deployment("default", "web", 3);
    deployment.status.get_or_insert_default().observed_generation = 1;
    let mut set = mk_replica_set("default", "web-2", 3);
    set.metadata.get_or_insert_default().owner_references = vec![mk_owner(&deployment)];
    set.status.get_or_insert_default().available_replicas = 1;
    add(&mut world, set.clone());
    for name in ["web-2-a", "web-2-b", "web-2-c"] {
        let mut pod = mk_pod("default", name);
        pod.metadata.get_or_insert_default().owner_references = vec![mk_owner(&set)];
        let status = ContainerStatus {
            state: waiting("ErrImagePull", "not found"),
            ..ContainerStatus::default()
        };
        let pod = if name == "web-2-a" {
            ready(pod, "10.1.0.2")
        } else {
            with_container(pod, status)
        };
        add(&mut world, pod);
    }
    let expected = "is not complete: 1 of 3 pods is available; 2 pods (web-2-b and web-2-c): image hello:1 cannot be used: \
                    not found";
    assert_eq!(told(&world, &deployment), expected);
    set.status.get_or_insert_default().observed_generation = 1;
    assert_eq!(told(&world, &set), expected);
    deployment.status.get_or_insert_default().available_replicas = 3;
    let expected = expected.replace("pods is available", "new pods is available, and 2 old ones still serve");
    assert_eq!(told(&world, &deployment), expected);
    deployment.metadata.get_or_insert_default().generation = 2;
    assert_eq!(
        told(&world, &deployment),
        "has changed, and its controller has not looked at it yet"
    );
}

#[test]
fn a_stateful_set_that_is_updated_is_not_complete() {
    let set = |partition: i32| {
        from_json::<StatefulSet>(&json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet",
            "metadata": {"name": "db", "namespace": "default", "uid": "uid-db"},
            "spec": {"replicas": 3, "updateStrategy": {"rollingUpdate": {"partition": partition}}},
            "status": {"replicas": 3, "availableReplicas": 3, "updatedReplicas": 1},
        }))
    };
    let mut world = World::new();
    for name in ["db-0", "db-1", "db-2"] {
        let mut pod = ready(mk_pod("default", name), "10.1.0.2");
        pod.metadata.get_or_insert_default().owner_references = vec![mk_owner(&set(0))];
        add(&mut world, pod);
    }
    assert_eq!(
        told(&world, &set(0)),
        "is not complete: 3 of 3 pods are available, and 2 still have the previous revision"
    );
    assert_eq!(told(&world, &set(2)), "is complete: 3 of 3 pods are available");
}

#[test]
fn names_beyond_the_limit_are_counted() {
    let mut world = World::new();
    let mut set = mk_replica_set("default", "web", 9);
    set.status.get_or_insert_default().observed_generation = 1;
    for number in 0..=EXPLAINED_NAMES_MAX {
        let mut pod = mk_pod("default", &format!("web-{number}"));
        pod.metadata.get_or_insert_default().owner_references = vec![mk_owner(&set)];
        add(&mut world, pod);
    }
    assert_eq!(
        told(&world, &set),
        "is not complete: 0 of 9 pods are available; 6 pods (web-0, web-1, web-2, web-3, web-4 and 1 more): the scheduler has \
         not placed it yet\n3 pods do not exist yet"
    );
}

#[test]
fn deletions_name_who_holds_them() {
    let mut world = World::new();
    let mut claim = from_json::<PersistentVolumeClaim>(&json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "namespace": "default"},
    }));
    let meta = claim.metadata.get_or_insert_default();
    meta.deletion_timestamp = Some(at(0));
    meta.finalizers = vec!["kubernetes.io/pvc-protection".into(), "example.com/backup".into()];
    assert_eq!(
        told(&world, &claim),
        "is being deleted for 10m, held by finalizer kubernetes.io/pvc-protection: a pod still uses the claim; when it ends, a volume with \
         the policy Delete is erased\n\
         also held by finalizer example.com/backup: the program that set it must remove it"
    );
    let mut claim = claim;
    claim.metadata.get_or_insert_default().finalizers = vec!["a/b".to_owned(); EXPLAINED_NAMES_MAX + 8];
    assert!(told(&world, &claim).ends_with("must remove it\nalso held by 7 more"));

    let mut pod = ready(mk_pod("default", "web"), "10.1.0.2");
    let meta = pod.metadata.get_or_insert_default();
    meta.deletion_timestamp = Some(at(610));
    meta.deletion_grace_period_seconds = Some(30);
    assert_eq!(
        told(&world, &pod),
        "is being deleted: its containers have 10s more of 30 s to stop"
    );
    pod.metadata.get_or_insert_default().deletion_timestamp = Some(at(300));
    assert!(told(&world, &pod).contains("node n1 does not answer"));
    add(&mut world, mk_node("n1"));
    assert!(told(&world, &pod).contains("node n1 has not confirmed yet"));
}

#[test]
fn claims_tell_what_they_wait_for() {
    let claim = |class: Option<&str>| {
        from_json::<PersistentVolumeClaim>(&json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "namespace": "default"},
            "spec": {"storageClassName": class, "resources": {"requests": {"storage": "10Gi"}}},
        }))
    };
    let mut world = World::new();
    assert_eq!(
        told(&world, &claim(None)),
        "is pending: it names no storage class, and no class is the default\nthe cluster has no storage classes"
    );
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "local-path"},
        "provisioner": "trireme.dev/local-path", "volumeBindingMode": "WaitForFirstConsumer",
    });
    add(&mut world, from_json::<StorageClass>(&class));
    assert_eq!(
        told(&world, &claim(Some("fast"))),
        "is pending: there is no storage class fast\nthe storage classes are local-path"
    );
    assert_eq!(
        told(&world, &claim(Some("local-path"))),
        "is pending: it gets its volume on the node of the first pod that uses it\nno pod uses it yet"
    );
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"},
        "spec": {"storageClassName": "manual", "capacity": {"storage": "5Gi"}}, "status": {"phase": "Available"},
    });
    add(
        &mut world,
        from_json::<trireme_proto::api::core::v1::PersistentVolume>(&volume),
    );
    assert_eq!(
        told(&world, &claim(Some("manual"))),
        "is pending: every free volume is too small (largest 5 GiB of 10 GiB asked)"
    );
}

#[test]
fn jobs_tell_how_their_pods_ended() {
    let mut world = World::new();
    let job = from_json::<Job>(&json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "sum", "namespace": "default", "uid": "uid-sum"},
        "spec": {"completions": 3},
        "status": {"failed": 1, "succeeded": 1, "conditions": [
            {"type": "Failed", "status": "True", "reason": "BackoffLimitExceeded", "message": "Job has reached the specified backoff limit"},
        ]},
    }));
    let mut pod = with_container(
        mk_pod("default", "sum-x"),
        ContainerStatus {
            state: ended(2, "Error"),
            ..ContainerStatus::default()
        },
    );
    pod.metadata.get_or_insert_default().owner_references = vec![mk_owner(&job)];
    pod.status.get_or_insert_default().phase = "Failed".into();
    add(&mut world, pod);
    assert_eq!(
        told(&world, &job),
        "has failed: BackoffLimitExceeded: Job has reached the specified backoff limit\n\
         1 pod (sum-x): container main ended with exit code 2"
    );
    assert_eq!(why(&world, &job, at(0), None).log.unwrap().pod, "sum-x");
}

#[test]
fn services_list_their_pods_with_reasons() {
    let mut world = World::new();
    let service = mk_service("default", "web");
    assert_eq!(
        told(&world, &service),
        "has no endpoints: no pod has the labels app=web"
    );
    let web = |name: &str| {
        let mut pod = mk_pod("default", name);
        pod.metadata.get_or_insert_default().labels = labels(&[("app", "web")]);
        pod
    };
    add(&mut world, ready(web("a"), "10.1.0.2"));
    let unready = ContainerStatus {
        state: running(),
        ..ContainerStatus::default()
    };
    add(&mut world, with_container(web("b"), unready));
    add(&mut world, web("c"));
    let endpoint = |pod: &str, address: &str, is_ready: bool| {
        json!({
            "addresses": [address], "conditions": {"ready": is_ready, "serving": is_ready}, "nodeName": "n1",
            "targetRef": {"kind": "Pod", "name": pod},
        })
    };
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "web-1", "namespace": "default", "labels": {"kubernetes.io/service-name": "web"}},
        "ports": [{"name": "", "port": 8080, "protocol": "TCP"}],
        "endpoints": [endpoint("a", "10.1.0.2", true), endpoint("b", "10.1.0.3", false)],
    });
    add(&mut world, from_json::<EndpointSlice>(&slice));
    let rows = services::endpoints(&world, &service);
    let rows: Vec<String> = rows
        .iter()
        .map(|row| format!("{}|{}|{}|{}", row.node, row.pod, row.address, row.state))
        .collect();
    assert_eq!(
        rows,
        [
            "|c||missing: the pod has no address: the scheduler has not placed it yet",
            "n1|a|10.1.0.2:8080|ready",
            "n1|b|10.1.0.3:8080|not ready: container main runs, but its readiness probe does not succeed",
        ]
    );
    assert!(told(&world, &service).starts_with("answers, but only 1 of 3 endpoints is ready\npod c: missing"));

    let policy = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "deny", "namespace": "default"},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress"]},
    });
    add(&mut world, from_json::<NetworkPolicy>(&policy));
    let policies = services::policies(&world, &service);
    assert_eq!((policies[0].name.as_str(), policies[0].pods), ("deny", 3));
}

#[test]
fn an_endpoint_shows_only_its_first_ports() {
    let mut world = World::new();
    let ports = (1..=100).map(|number| json!({"name": format!("p{number}"), "port": number}));
    let ports: Vec<Value> = ports.collect();
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "web-1", "namespace": "default", "labels": {"kubernetes.io/service-name": "web"}},
        "ports": ports, "endpoints": [{"addresses": ["10.1.0.2"]}],
    });
    add(&mut world, from_json::<EndpointSlice>(&slice));
    let rows = services::endpoints(&world, &mk_service("default", "web"));
    assert!(rows[0].address.ends_with(",31,32,..."), "{}", rows[0].address);
    assert_eq!(rows[0].state, "the pod does not offer port without a name");
    assert!(!rows[0].is_ready);
}

#[test]
fn unknown_kinds_are_explained_by_their_conditions() {
    let world = World::new();
    let object = |status: &str| {
        json!({
            "metadata": {"name": "a"},
            "status": {"conditions": [{"type": "Ready", "status": status, "reason": "Broken", "message": "no license"}]},
        })
    };
    assert_eq!(
        why_unknown(&world, &object("False"), at(0), None).summary,
        "is not ready: Broken: no license"
    );
    assert_eq!(
        why_unknown(&world, &object("True"), at(0), None).summary,
        "has no problem that its status tells of"
    );
    let deleted = json!({"metadata": {"deletionTimestamp": "2023-11-14T22:13:20Z", "finalizers": ["example.com/x"]}});
    assert!(
        why_unknown(&world, &deleted, at(60), None)
            .summary
            .contains("held by finalizer example.com/x")
    );
}

#[test]
fn unknown_kinds_are_explained_by_what_they_own() {
    let mut world = World::new();
    let mut deployment = mk_deployment("default", "web", 0);
    deployment.status.get_or_insert_default().observed_generation = 1;
    deployment.metadata.get_or_insert_default().owner_references = vec![OwnerReference {
        uid: "site".into(),
        ..OwnerReference::default()
    }];
    add(&mut world, deployment);
    let site = json!({"metadata": {"name": "shop", "uid": "site"}});
    assert_eq!(
        why_unknown(&world, &site, at(0), None).facts,
        ["deployment/web has no pods, because it is scaled to 0"]
    );
}

#[test]
fn what_can_never_work_is_named() {
    let mut world = World::new();
    add(&mut world, trireme_world::storage::local_path::storage_class());
    let claim: PersistentVolumeClaim = from_json(&json!({"metadata": {"name": "data", "namespace": "default"},
        "spec": {"storageClassName": "local-path", "accessModes": ["ReadWriteMany"]}}));
    assert_eq!(
        told(&world, &claim),
        "is pending: the storage class local-path cannot make its volume\n\
         NodePath only supports ReadWriteOnce and ReadWriteOncePod access modes"
    );
    let cron: CronJob = from_json(&json!({"metadata": {"name": "leap"}, "spec": {"schedule": "0 0 30 2 *"}}));
    assert_eq!(
        told(&world, &cron),
        "never starts a job: no day matches the schedule \"0 0 30 2 *\""
    );
    let autoscaler = |active: &str| {
        from_json::<HorizontalPodAutoscaler>(&json!({"metadata": {"name": "web"}, "status": {
            "currentReplicas": 3, "desiredReplicas": 3, "conditions": [
                {"type": "ScalingActive", "status": active, "reason": "NoMetric", "message": "missing request"},
                {"type": "ScalingLimited", "status": "True", "message": "at the maximum"},
        ]}}))
    };
    assert_eq!(
        told(&world, &autoscaler("False")),
        "does not scale: NoMetric: missing request"
    );
    assert_eq!(
        told(&world, &autoscaler("True")),
        "wants a size of 3, and its target has 3\nat the maximum"
    );
}

#[test]
fn an_explanation_gives_up_a_costly_pod() {
    /// Each look takes a second.
    fn clock() -> std::time::Duration {
        static SECONDS: AtomicU64 = AtomicU64::new(0);
        std::time::Duration::from_secs(SECONDS.fetch_add(1, Ordering::Relaxed))
    }
    let (mut world, pod) = (World::new(), mk_pod("default", "p"));
    add(&mut world, mk_node("n1"));
    add(&mut world, pod.clone());
    assert_eq!(why(&world, &pod, at(0), None).facts, ["it fits on node n1 now"]);
    assert!(why(&world, &pod, at(0), Some(clock)).facts.is_empty());
}
