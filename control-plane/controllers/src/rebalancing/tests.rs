//! Tests which pods are moved, how many at a time, and that this ends.

use std::sync::Arc;

use trireme_kinds::testing::{labels, mk_deployment, mk_meta, mk_pod, mk_selector, resources};
use trireme_proto::api::{
    apps::v1::Deployment,
    core::v1::ResourceRequirements,
    meta::v1::{IntOrString, LabelSelector as Selector, ObjectMeta},
    policy::v1::{PodDisruptionBudgetSpec, PodDisruptionBudgetStatus},
};
use trireme_world::Mutation;

use super::*;
use crate::harness::{Harness, NEVER_READY};

/// A Deployment whose pods ask for half a CPU.
fn deployment(name: &str, replicas: i32, is_movable: bool) -> Deployment {
    let mut deployment = mk_deployment("default", name, replicas);
    let template = deployment.spec.as_mut().unwrap().template.as_mut().unwrap();
    if is_movable {
        let labels = &mut template.metadata.as_mut().unwrap().labels;
        labels.insert(MAY_MOVE.into(), "true".into());
    }
    template.spec.as_mut().unwrap().containers[0].resources = Some(ResourceRequirements {
        requests: resources(&[("cpu", "500m")]),
        ..ResourceRequirements::default()
    });
    deployment
}

fn on(harness: &Harness, node: &str) -> usize {
    let pods = harness.active_pods().into_iter();
    pods.filter(|pod| pods::spec(pod).node_name == node).count()
}

/// Two Deployments on one node, to which a second one is added.
fn after_a_node_came(is_movable: bool, budget: Option<i32>) -> Harness {
    let mut harness = Harness::new(1, 9);
    if let Some(max_unavailable) = budget {
        harness.create(PodDisruptionBudget {
            metadata: Some(mk_meta("default", "web")),
            spec: Some(PodDisruptionBudgetSpec {
                selector: Some(Selector {
                    match_labels: labels(&[("app", "web")]),
                    ..Selector::default()
                }),
                max_unavailable: Some(IntOrString::from(max_unavailable)),
                ..PodDisruptionBudgetSpec::default()
            }),
            ..PodDisruptionBudget::default()
        });
    }
    harness.create(deployment("web", 6, is_movable));
    harness.settle();
    assert_eq!(on(&harness, "node-0"), 6);
    harness.add_node("node-1");
    harness.settle();
    harness.pass_seconds(120);
    harness
}

#[test]
fn pods_move_until_the_nodes_are_even() {
    let harness = after_a_node_came(true, None);
    let moved = harness.deleted["pods"];
    assert_eq!((on(&harness, "node-0"), on(&harness, "node-1")), (6 - moved, moved));
    assert!((2..=3).contains(&moved), "{moved} pods moved");
    assert!(harness.messages("Rebalanced")[0].starts_with("Moving from node node-0, of which 75 % are requested"));
}

#[test]
fn pods_without_the_label_stay() {
    let harness = after_a_node_came(false, None);
    assert_eq!(on(&harness, "node-1"), 0);
}

#[test]
fn a_budget_without_disruptions_keeps_pods() {
    assert_eq!(on(&after_a_node_came(true, Some(0)), "node-1"), 0);
    assert!(on(&after_a_node_came(true, Some(1)), "node-1") >= 2);
}

#[test]
fn a_few_pods_move_at_a_time() {
    let mut harness = Harness::new(1, 10);
    harness.create(deployment("web", 8, true));
    harness.settle();
    harness.always(|world| {
        let pods: Vec<&Pod> = world.list::<Pod>("").collect();
        let ending = pods.iter().filter(|pod| owners::is_terminating(**pod)).count();
        assert!(ending <= MOVES_AT_ONCE);
    });
    for node in 1..4 {
        harness.add_node(&format!("node-{node}"));
    }
    harness.settle();
    harness.pass_seconds(300);
    assert!((1..4).all(|node| on(&harness, &format!("node-{node}")) > 0));
}

/// Pods that never get ready or are never scheduled would otherwise hold up all moves.
#[test]
fn broken_pods_hold_up_moves_for_a_limited_time() {
    let mut harness = Harness::new(1, 11);
    harness.create(deployment("web", 6, true));
    for index in 0..MOVES_AT_ONCE {
        let mut broken = mk_pod("default", &format!("broken-{index}"));
        broken.metadata.as_mut().unwrap().labels = labels(&[(MAY_MOVE, "true")]);
        broken.spec.as_mut().unwrap().containers[0].image = NEVER_READY.into();
        harness.create(broken);
    }
    let mut foreign = mk_pod("default", "foreign");
    foreign.spec.as_mut().unwrap().scheduler_name = "another".into();
    harness.create(foreign);
    harness.settle();
    harness.add_node("node-1");
    harness.pass_seconds(MOVED_POD_SECONDS - 1);
    assert_eq!(on(&harness, "node-1"), 0);
    harness.pass_seconds(2 * MOVES_RETRY_SECONDS);
    assert!(on(&harness, "node-1") >= 2);
}

/// Room for pods that cannot move now must not be taken from those that can.
#[test]
fn a_budget_of_some_pods_does_not_hold_up_others() {
    let mut harness = Harness::new(1, 12);
    harness.create(deployment("kept", 4, true));
    harness.create(deployment("web", 3, true));
    harness.settle();
    // The budget allows a disruption, but its numbers are out of date.
    let budget = PodDisruptionBudget {
        metadata: Some(ObjectMeta {
            generation: 2,
            ..mk_meta("default", "kept")
        }),
        spec: Some(PodDisruptionBudgetSpec {
            selector: Some(mk_selector("kept")),
            ..PodDisruptionBudgetSpec::default()
        }),
        status: Some(PodDisruptionBudgetStatus {
            disruptions_allowed: 1,
            observed_generation: 1,
            ..PodDisruptionBudgetStatus::default()
        }),
    };
    harness.add_node("node-1");
    let mut world = World::new();
    let objects = harness.store.tables().flat_map(|table| table.list(""));
    for (revision, object) in (1..).zip(objects) {
        world.apply(Mutation::Put(Arc::clone(object)), revision);
    }
    world.apply(Mutation::Put(Arc::new(budget)), 1_000);
    let context = Context {
        now: times::plus_seconds(harness.now, 2 * MOVES_RETRY_SECONDS),
        seed: 1,
    };
    let outcome = Rebalancing.reconcile(&world, &ObjectKey::new("", KEY), &context);
    let moved: Vec<String> = outcome.writes.iter().map(|write| write.target().2.name).collect();
    assert!(
        !moved.is_empty() && moved.iter().all(|name| name.starts_with("web-")),
        "{moved:?}"
    );
}
