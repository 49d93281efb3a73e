//! Containers that the runtime lists as created although their program may have run.

use super::{World, failure, made_but_not_started, mk_container, mk_pod};
use crate::{CREATE_CONTAINER_ERROR, Scope};
use trireme_runtime::{ContainerState, SandboxState};

fn fail(world: &mut World, reason: &'static str) {
    let mut failure = failure(world, reason, 1);
    failure.retry_at = world.now.tick;
    world.observed.failures.insert("a".to_owned(), failure);
}

#[test]
fn a_container_that_never_restarts_is_not_started_twice() {
    let causes: [fn(&mut World); 3] = [
        |world| fail(world, "RunContainerError"),
        |_after_a_restart_of_the_agent| {},
        |world| world.observed.sandboxes[0].state = SandboxState::NotReady,
    ];
    for cause in causes {
        let mut world = made_but_not_started("Never");
        cause(&mut world);
        world.settle();
        let status = world.status();
        assert_eq!(status.phase, "Failed");
        let end = status.container_statuses[0].state.clone().unwrap().terminated.unwrap();
        assert_eq!((end.reason.as_str(), end.exit_code), ("ContainerStatusUnknown", 137));
    }
}

#[test]
fn a_container_that_cannot_have_run_is_started() {
    let causes: [fn(&mut World); 2] = [
        |world| fail(world, CREATE_CONTAINER_ERROR),
        |world| world.node.runtime_name = "process".to_owned(),
    ];
    for cause in causes {
        let mut world = made_but_not_started("Never");
        cause(&mut world);
        assert_eq!(world.settle(), ["start a"]);
    }
}

#[test]
fn a_start_in_progress_is_not_interrupted() {
    let mut world = made_but_not_started("Never");
    world.observed.busy = [Scope::Container("a".to_owned())].into();
    assert_eq!(world.step(), "nothing");
    assert_eq!(world.status().phase, "Pending");
}

#[test]
fn the_other_containers_still_run() {
    let mut world = World::new(mk_pod("Never", vec![mk_container("a"), mk_container("b")]));
    while world.step() != "run a 0" {}
    world.observed.containers[0].state = ContainerState::Created;
    assert_eq!(world.settle(), ["image IfNotPresent", "run b 0"]);
    world.exit("b", 0);
    world.settle();
    assert_eq!(world.status().phase, "Failed");
}
