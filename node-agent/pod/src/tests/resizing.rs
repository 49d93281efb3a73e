//! Running pods that get other resources.

use super::{World, mk_container, mk_pod};
use crate::resize;
use trireme_proto::api::core::v1::{Container, ContainerResizePolicy, ResourceRequirements};
use trireme_proto::api::meta::v1::Quantity;

fn limited(name: &str, memory: &str, restart_policy: &str) -> Container {
    let quantity = Quantity {
        string: memory.to_owned(),
    };
    Container {
        resources: Some(ResourceRequirements {
            limits: [("memory".to_owned(), quantity)].into(),
            ..ResourceRequirements::default()
        }),
        resize_policy: vec![ContainerResizePolicy {
            resource_name: "memory".to_owned(),
            restart_policy: restart_policy.to_owned(),
        }],
        ..mk_container(name)
    }
}

/// Returns a settled pod with two containers, one of which restarts for other resources.
fn running() -> World {
    let containers = vec![
        limited("a", "1Gi", "NotRequired"),
        limited("b", "1Gi", "RestartContainer"),
    ];
    let mut world = World::new(mk_pod("Always", containers));
    world.settle();
    world
}

/// Grants all containers this memory, as the driver does.
fn grant(world: &mut World, memory: &str) {
    let spec = world.pod.as_mut().unwrap().spec.as_mut().unwrap();
    for container in spec.containers.iter_mut().chain(&mut spec.init_containers) {
        container.resources = limited("", memory, "").resources;
    }
    let wanted = resize::wanted(spec);
    resize::grant(&mut world.observed.journal, &world.observed.containers, wanted);
}

/// Returns the memory limits that the status reports.
fn reported(world: &World) -> Vec<String> {
    let status = world.status();
    let limits = status.container_statuses.iter().map(|status| {
        let resources = status.resources.as_ref().unwrap();
        resources.limits["memory"].string.clone()
    });
    limits.collect()
}

#[test]
fn a_container_is_changed_while_it_runs_unless_it_must_restart() {
    let mut world = running();
    assert_eq!(reported(&world), ["1Gi", "1Gi"]);
    grant(&mut world, "2Gi");
    assert_eq!(reported(&world), ["1Gi", "1Gi"], "nothing has been changed yet");
    assert_eq!(world.condition(resize::IN_PROGRESS), "True");
    assert_eq!(world.step(), "resize a");
    assert_eq!(reported(&world), ["2Gi", "1Gi"]);
    assert_eq!(world.step(), "stop b in 30 s");
    assert_eq!(world.settle(), ["image IfNotPresent", "run b 1"]);
    assert_eq!(reported(&world), ["2Gi", "2Gi"]);
    assert_eq!(world.summary(), "Running, a:Running x0 ready, b:Running x1 ready");
    let status = world.status();
    let mut conditions = status.conditions.iter();
    assert!(conditions.all(|condition| condition.r#type != resize::IN_PROGRESS));
}

#[test]
fn an_init_container_is_changed_while_it_runs() {
    let mut pod = mk_pod("Always", vec![limited("a", "1Gi", "NotRequired")]);
    pod.spec.get_or_insert_default().init_containers = vec![limited("init", "1Gi", "NotRequired")];
    let mut world = World::new(pod);
    world.settle();
    let reported = |world: &World| {
        let status = world.status().init_container_statuses.remove(0);
        status.resources.unwrap().limits["memory"].string.clone()
    };
    grant(&mut world, "2Gi");
    assert_eq!(reported(&world), "1Gi");
    assert_eq!(world.settle(), ["resize init"]);
    assert_eq!(reported(&world), "2Gi");
}

#[test]
fn a_failed_change_is_told_and_tried_again() {
    let mut world = running();
    grant(&mut world, "512Mi");
    let failure = super::failure(&world, "ResizeError", 1);
    let retry_at = failure.retry_at;
    let failures = &mut world.observed.failures;
    failures.insert(resize::FAILURE_KEY.to_owned(), failure);
    assert_eq!(world.condition(resize::IN_PROGRESS), "True Error");
    assert_eq!(world.step(), "stop b in 30 s", "the other container does not wait");
    world.settle();
    world.pass_until(retry_at);
    assert_eq!(world.step(), "resize a");
}

#[test]
fn what_is_not_granted_changes_nothing() {
    let mut world = running();
    world.observed.resize_refused = Some(resize::ResizeRefusal {
        reason: "Deferred",
        message: "no room".to_owned(),
    });
    assert_eq!(world.condition(resize::PENDING), "True Deferred");
    assert_eq!(world.step(), "nothing");
}

/// Conformance: "PLR Pod InPlace Resize burstable pod with pod-level resources resized".
#[test]
fn the_pods_own_limit_is_that_of_containers_without_one() {
    let with_limit = |memory: &str| limited("", memory, "").resources;
    let mut pod = mk_pod("Always", vec![mk_container("a")]);
    pod.spec.as_mut().unwrap().resources = with_limit("1Gi");
    let mut world = World::new(pod);
    world.settle();
    let spec = world.pod.as_mut().unwrap().spec.as_mut().unwrap();
    spec.resources = with_limit("2Gi");
    let wanted = resize::wanted(spec);
    resize::grant(&mut world.observed.journal, &world.observed.containers, wanted);
    let reported = |world: &World| world.status().resources.unwrap().limits["memory"].string.clone();
    assert_eq!(reported(&world), "1Gi", "nothing has been changed yet");
    assert_eq!(world.step(), "resize a+");
    assert_eq!(reported(&world), "2Gi");
    assert_eq!(world.step(), "nothing");
}

#[test]
fn other_resources_shorten_the_back_off() {
    let mut world = running();
    grant(&mut world, "1Gi");
    world.observed.journal.containers.get_mut("a").unwrap().short_runs = 5;
    for (memory, short_runs) in [("1Gi", 5), ("2Gi", 2)] {
        grant(&mut world, memory);
        assert_eq!(world.observed.journal.containers["a"].short_runs, short_runs);
    }
}
