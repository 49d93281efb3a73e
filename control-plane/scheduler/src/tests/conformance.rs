//! Kubernetes' conformance and end-to-end specs of [sig-scheduling] that concern decisions. Each test has the name of its
//! spec. Specs about the API alone are tested with the API.

use trireme_admission::apply_limit_ranges;
use trireme_apimachinery::field_error::FieldErrors;
use trireme_controllers::harness::Harness;
use trireme_kinds::{
    object::{Object, ObjectKey},
    priority_class::SYSTEM_PRIORITY_CLASSES,
    testing::mk_meta,
};
use trireme_proto::api::{
    core::v1::{
        CsiPersistentVolumeSource, LimitRange, LimitRangeItem, LimitRangeSpec, PersistentVolume, PersistentVolumeClaim,
        PersistentVolumeClaimSpec, PersistentVolumeClaimStatus, PersistentVolumeClaimVolumeSource,
        PersistentVolumeSource, PersistentVolumeSpec, ResourceRequirements, Volume, VolumeSource,
    },
    scheduling::v1::PriorityClass,
    storage::v1::{CsiNode, CsiNodeDriver, CsiNodeSpec, VolumeNodeResources},
};
use trireme_world::PodRequest;

use super::*;

fn cpu_pod(name: &str, cpu: &str, priority: i32) -> Pod {
    let mut pod = mk_pod_with_requests("default", name, &[("cpu", cpu)]);
    pod.spec.as_mut().unwrap().priority = Some(priority);
    pod
}

/// "[sig-scheduling] LimitRange should create a LimitRange with defaults and ensure pod has those defaults applied."
#[test]
fn should_create_a_limit_range_with_defaults_and_ensure_pod_has_those_defaults_applied() {
    let item = LimitRangeItem {
        r#type: "Container".into(),
        default: resources(&[("cpu", "500m")]),
        default_request: resources(&[("cpu", "100m"), ("memory", "200Mi")]),
        ..LimitRangeItem::default()
    };
    let range = LimitRange {
        metadata: Some(mk_meta("default", "limits")),
        spec: Some(LimitRangeSpec { limits: vec![item] }),
    };
    let ranges = [Arc::new(range)];
    for (given, milli_cpu) in [(vec![], 100), (vec![("cpu", "300m")], 300)] {
        let mut pod = mk_pod_with_requests("default", "p", &given);
        apply_limit_ranges(&mut pod, &ranges);
        let request = PodRequest::of(&pod).resources;
        assert_eq!((request.milli_cpu, request.memory_bytes), (milli_cpu, 200 << 20));
    }
}

/// "[sig-scheduling] SchedulerPredicates validates resource limits of pods that are allowed to run"
#[test]
fn validates_resource_limits_of_pods_that_are_allowed_to_run() {
    let mut harness = Harness::new(2, 1);
    for node in 0..2 {
        // They fill most of both nodes.
        harness.create(cpu_pod(&format!("filler-{node}"), "2800m", 0));
    }
    harness.settle();
    harness.create(cpu_pod("additional", "2", 0));
    harness.settle();
    assert!(!pods::is_bound(harness.get("default", "additional")));
    let message = "0/2 nodes are available: 2 Insufficient cpu.";
    assert!(harness.messages("FailedScheduling")[0].starts_with(message));
}

/// "[sig-scheduling] SchedulerPredicates validates that NodeSelector is respected if matching" and "if not matching"
#[test]
fn validates_that_node_selector_is_respected() {
    let mut harness = Harness::new(2, 2);
    let mut picky = mk_pod("default", "picky");
    picky.spec.as_mut().unwrap().node_selector = labels(&[("k", "v")]);
    harness.create(picky);
    harness.settle();
    assert!(
        !pods::is_bound(harness.get("default", "picky")),
        "no node has the label"
    );
    harness.change::<Node>("", "node-1", |node| {
        node.metadata.as_mut().unwrap().labels.insert("k".into(), "v".into());
    });
    harness.settle();
    harness.pass_seconds(2);
    assert_eq!(pods::spec(harness.get("default", "picky")).node_name, "node-1");
}

/// "[sig-scheduling] SchedulerPreemption PreemptionExecutionPath runs ReplicaSets to verify preemption running path"
#[test]
fn runs_replica_sets_to_verify_preemption_running_path() {
    let mut harness = Harness::new(1, 3);
    let set = |level: i32, replicas: i32, cpu: &str| {
        let mut set = mk_replica_set("default", &format!("p{level}"), replicas);
        let template = set.spec.as_mut().unwrap().template.as_mut().unwrap();
        let spec = template.spec.as_mut().unwrap();
        spec.priority = Some(level);
        spec.containers[0].resources = Some(ResourceRequirements {
            requests: resources(&[("cpu", cpu)]),
            ..ResourceRequirements::default()
        });
        set
    };
    for (level, replicas) in [(1, 5), (2, 4), (3, 4)] {
        harness.create(set(level, replicas, "300m"));
        harness.settle();
    }
    harness.create(set(4, 1, "900m"));
    harness.settle();
    harness.pass_seconds(30);
    let running = |level: i32| {
        let active = harness.active_pods().into_iter();
        let active = active.filter(|pod| pods::is_bound(pod) && pods::priority(pod) == level);
        active.count()
    };
    // 13 pods of 300m and one of 900m do not fit on 4 CPUs. Those of the lowest level make room.
    assert_eq!([1, 2, 3, 4].map(running), [2, 4, 4, 1]);
}

/// "[sig-scheduling] SchedulerPreemption PriorityClass endpoints verify PriorityClass endpoints can be operated with
/// different HTTP methods"
#[test]
fn verify_priority_class_endpoints_can_be_operated_with_different_http_methods() {
    let class = PriorityClass {
        metadata: Some(mk_meta("", "p1")),
        value: 1,
        ..PriorityClass::default()
    };
    let errors = |change: fn(&mut PriorityClass)| {
        let mut changed = class.clone();
        change(&mut changed);
        let mut errors = FieldErrors::default();
        Object::validate_update(&changed, &class, &mut errors);
        errors.into_errors().len()
    };
    assert_eq!(errors(|class| class.description = "updated".into()), 0);
    assert_eq!(errors(|class| class.value *= 10), 1);
}

/// "[sig-scheduling] SchedulerPreemption validates lower priority pod preemption by critical pod"
#[test]
fn validates_lower_priority_pod_preemption_by_critical_pod() {
    let mut harness = Harness::new(2, 4);
    harness.create(cpu_pod("low", "3", 1));
    harness.create(cpu_pod("medium", "3", 100));
    harness.settle();
    harness.create(cpu_pod("critical", "3", SYSTEM_PRIORITY_CLASSES[0].value));
    harness.settle();
    harness.pass_seconds(10);
    assert!(pods::is_bound(harness.get("default", "critical")));
    let names: Vec<&str> = harness
        .active_pods()
        .iter()
        .map(|pod| metadata_of(*pod).name.as_str())
        .collect();
    assert_eq!(names, ["critical", "medium"]);
}

/// "[sig-scheduling] SchedulerPreemption validates pod disruption condition is added to the preempted pod"
#[test]
fn validates_pod_disruption_condition_is_added_to_the_preempted_pod() {
    let mut harness = Harness::new(1, 5);
    let mut victim = cpu_pod("victim", "4", 1);
    victim.metadata.as_mut().unwrap().finalizers = vec!["example.com/test".into()];
    harness.create(victim);
    harness.settle();
    harness.create(cpu_pod("preemptor", "4", 100));
    harness.settle();
    harness.pass_seconds(5);
    let victim: &Pod = harness.get("default", "victim");
    let condition = pods::condition(victim, pods::DISRUPTION_TARGET).unwrap();
    assert_eq!(
        (condition.status.as_str(), condition.reason.as_str()),
        ("True", "PreemptionByScheduler")
    );
}

/// "[sig-scheduling] SchedulerPredicates validates Pods with non-empty schedulingGates are blocked on scheduling"
#[test]
fn validates_pods_with_non_empty_scheduling_gates_are_blocked_on_scheduling() {
    let mut harness = Harness::new(1, 6);
    let mut gated = mk_pod("default", "gated");
    let gate = |name: &str| PodSchedulingGate { name: name.into() };
    gated.spec.as_mut().unwrap().scheduling_gates = vec![gate("example.com/a"), gate("example.com/b")];
    harness.create(gated);
    for left in (0..2).rev() {
        harness.settle();
        assert!(!pods::is_bound(harness.get("default", "gated")));
        let pod: &Pod = harness.get("default", "gated");
        let condition = pods::condition(pod, "PodScheduled").unwrap();
        assert_eq!(condition.reason, "SchedulingGated");
        harness.change::<Pod>("default", "gated", |pod| {
            pod.spec.as_mut().unwrap().scheduling_gates.truncate(left);
        });
    }
    harness.settle();
    assert!(pods::is_bound(harness.get("default", "gated")));
}

/// "[sig-scheduling] SchedulerPredicates validates pod overhead is considered along with resource limits of pods that are
/// allowed to run"
#[test]
fn validates_pod_overhead_is_considered_along_with_resource_limits() {
    for (overhead, fits) in [("250m", true), ("1500m", false)] {
        let objects = [
            node("a", |_| {}),
            pod("p", |pod| {
                requests(pod, &[("cpu", "3")]);
                pod.spec.as_mut().unwrap().overhead = resources(&[("cpu", overhead)]);
            }),
        ];
        assert_eq!(!schedule(&world(objects), &options()).bindings.is_empty(), fits);
    }
}

/// Requests of a whole pod replace those of its containers, as in Kubernetes since 1.34.
#[test]
fn requests_of_the_whole_pod_count() {
    for (cpu, fits) in [("4", true), ("5", false)] {
        let objects = [
            node("a", |_| {}),
            pod("p", |pod| {
                requests(pod, &[("cpu", "100m")]);
                pod.spec.as_mut().unwrap().resources = Some(ResourceRequirements {
                    requests: resources(&[("cpu", cpu)]),
                    ..ResourceRequirements::default()
                });
            }),
        ];
        assert_eq!(!schedule(&world(objects), &options()).bindings.is_empty(), fits);
    }
}

/// A volume of a CSI driver, and the claim that is bound to it.
fn volume(name: &str) -> [Box<dyn Object>; 2] {
    let csi = CsiPersistentVolumeSource {
        driver: "disks.example.com".into(),
        volume_handle: name.into(),
        ..CsiPersistentVolumeSource::default()
    };
    let claim = trireme_proto::api::core::v1::ObjectReference {
        namespace: "default".into(),
        name: name.into(),
        uid: format!("uid-{name}"),
        ..Default::default()
    };
    let volume = PersistentVolume {
        metadata: Some(mk_meta("", name)),
        spec: Some(PersistentVolumeSpec {
            claim_ref: Some(claim),
            persistent_volume_source: Some(PersistentVolumeSource {
                csi: Some(Box::new(csi)),
                ..PersistentVolumeSource::default()
            }),
            ..PersistentVolumeSpec::default()
        }),
        ..PersistentVolume::default()
    };
    let mut claim = PersistentVolumeClaim {
        metadata: Some(mk_meta("default", name)),
        spec: Some(PersistentVolumeClaimSpec {
            volume_name: name.into(),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: Some(PersistentVolumeClaimStatus {
            phase: "Bound".into(),
            ..PersistentVolumeClaimStatus::default()
        }),
    };
    let annotations = &mut claim.metadata.as_mut().unwrap().annotations;
    annotations.insert("pv.kubernetes.io/bind-completed".into(), "yes".into());
    [Box::new(volume), Box::new(claim)]
}

fn using(name: &str, claim: &str) -> Box<dyn Object> {
    pod(name, |pod| {
        pod.spec.as_mut().unwrap().volumes.push(Volume {
            name: "data".into(),
            volume_source: Some(VolumeSource {
                persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                    claim_name: claim.into(),
                    ..PersistentVolumeClaimVolumeSource::default()
                }),
                ..VolumeSource::default()
            }),
        });
    })
}

/// "[sig-storage] CSI Mock volume limit: should report attach limit for persistent volume when used"
#[test]
fn a_node_gets_no_more_volumes_than_its_driver_can_attach() {
    let driver = CsiNodeDriver {
        name: "disks.example.com".into(),
        node_id: "a".into(),
        allocatable: Some(VolumeNodeResources { count: Some(2) }),
        ..CsiNodeDriver::default()
    };
    let csi_node = CsiNode {
        metadata: Some(mk_meta("", "a")),
        spec: Some(CsiNodeSpec { drivers: vec![driver] }),
    };
    let mut objects = vec![node("a", |_| {}), boxed(csi_node)];
    for name in ["v1", "v2", "v3"] {
        objects.extend(volume(name));
    }
    objects.extend([
        using("p1", "v1"),
        using("p2", "v1"),
        using("p3", "v2"),
        using("p4", "v3"),
    ]);
    let mut world = world(objects);
    let mut scheduler = Scheduler::default();
    let mut messages = Vec::new();
    for round in 0..6 {
        let decisions = scheduler.pass(&world, &options(), round * 60_000);
        for binding in &decisions.bindings {
            let mut bound = world.get::<Pod>(&binding.pod).unwrap().clone();
            bound.spec.as_mut().unwrap().node_name.clone_from(&binding.node);
            let change = world.apply(Mutation::Put(Arc::new(bound)), 99).unwrap();
            scheduler.observe(&change);
        }
        messages.extend(decisions.unschedulable.iter().map(|pod| why(pod).to_owned()));
    }
    let is_bound = |name: &str| pods::is_bound(world.get(&ObjectKey::new("default", name)).unwrap());
    assert_eq!(["p1", "p2", "p3", "p4"].map(is_bound), [true, true, true, false]);
    assert!(messages.contains(&"0/1 nodes are available: 1 node(s) exceed max volume count.".to_owned()));

    // A pod of higher priority ends the fewest pods that free a volume.
    let mut important = world.get::<Pod>(&ObjectKey::new("default", "p4")).unwrap().clone();
    important.spec.as_mut().unwrap().priority = Some(1);
    world.apply(Mutation::Put(Arc::new(important)), 100);
    let decisions = schedule(&world, &options());
    assert_eq!(decisions.preemptions[0].victims, [ObjectKey::new("default", "p3")]);
}
