//! Tests what the scheduler keeps from pass to pass.

use std::{cell::Cell, time::Duration};

use trireme_apimachinery::limits::{REPEATED_REFUSALS_PER_PASS, REST_MAX_MS, SHAPES, SHAPES_BYTES, SHORTAGES_PER_NODE};
use trireme_kinds::{facts::conditions, object::ObjectKey};

use super::*;
use crate::queue::Queue;

/// Changes a random node or pod.
fn mutate(world: &mut World, random: u64, revision: i64) {
    let pick = |choices: &[&str], salt: u64| {
        choices[(trireme_apimachinery::hash::mix(random ^ salt) % choices.len() as u64) as usize].to_owned()
    };
    let mutation = match random % 8 {
        0 => Mutation::Remove {
            info: &Node::INFO,
            key: ObjectKey::new("", pick(&["n0", "n1", "n2", "n3", "n4"], 1)),
        },
        1..=3 => {
            let mut node = mk_node(&pick(&["n0", "n1", "n2", "n3", "n4"], 1));
            let zone = pick(&["x", "y", "z"], 2);
            node.metadata.as_mut().unwrap().labels.insert("zone".into(), zone);
            let status = node.status.as_mut().unwrap();
            status.allocatable = resources(&[("cpu", &pick(&["2", "4"], 3)), ("memory", "8Gi"), ("pods", "20")]);
            if random.is_multiple_of(3) {
                taint(&mut node, "k", "", "NoSchedule");
            }
            Mutation::Put(Arc::new(node))
        }
        4 => Mutation::Remove {
            info: &Pod::INFO,
            key: ObjectKey::new("default", format!("p{}", trireme_apimachinery::hash::mix(random) % 30)),
        },
        _ => {
            let mut pod = mk_pod("default", &format!("p{}", trireme_apimachinery::hash::mix(random) % 30));
            pod.metadata.as_mut().unwrap().labels = labels(&[("app", &pick(&["web", "db"], 4))]);
            requests(&mut pod, &[("cpu", &pick(&["100m", "500m", "1"], 5))]);
            let spec = pod.spec.as_mut().unwrap();
            spec.node_name = pick(&["", "", "n0", "n1", "n2"], 6);
            if random.is_multiple_of(5) {
                let when = pick(&["DoNotSchedule", "ScheduleAnyway"], 7);
                spec.topology_spread_constraints.push(spread("zone", &when));
            }
            Mutation::Put(Arc::new(pod))
        }
    };
    world.apply(mutation, revision);
}

#[test]
fn a_scheduler_that_follows_the_world_decides_as_a_new_one() {
    for seed in 0..20 {
        let mut world = World::new();
        let mut scheduler = Scheduler::default();
        for step in 1..200 {
            let random = trireme_apimachinery::hash::mix(seed * 1_000 + step);
            mutate(&mut world, random, step as i64);
            if random.is_multiple_of(3) {
                let options = Options {
                    seed: random,
                    ..options()
                };
                scheduler.queue = Queue::default();
                let (kept, new) = (scheduler.pass(&world, &options, 0), schedule(&world, &options));
                assert_eq!(kept.bindings, new.bindings, "seed {seed}, step {step}");
                assert_eq!(kept.unschedulable, new.unschedulable, "seed {seed}, step {step}");
            }
        }
    }
}

#[test]
fn pods_of_many_owners_share_one_shape() {
    let mut objects = vec![node("a", |_| {}), node("b", |_| {})];
    objects.extend((0..100).map(|index| {
        pod(&format!("job-{index}"), |pod| {
            let meta = pod.metadata.as_mut().unwrap();
            meta.labels.insert("job-name".into(), format!("job-{index}"));
            meta.owner_references.push(OwnerReference {
                api_version: "batch/v1".into(),
                kind: "Job".into(),
                uid: format!("job-{index}"),
                controller: Some(true),
                ..OwnerReference::default()
            });
            requests(pod, &[("cpu", "10")]);
        })
    }));
    let mut scheduler = Scheduler::default();
    let decisions = scheduler.pass(&world(objects), &options(), 0);
    assert_eq!(decisions.unschedulable.len(), 100);
    assert_eq!(scheduler.shapes.len(), 1);
}

#[test]
fn large_pods_limit_the_shapes_and_the_conditions_of_a_pass() {
    let mut objects = vec![node("a", |_| {})];
    objects.extend(["p", "q"].map(|name| {
        pod(name, |pod| {
            let selector = &mut pod.spec.get_or_insert_default().node_selector;
            selector.insert(name.to_owned(), "x".repeat(SHAPES_BYTES));
        })
    }));
    let mut scheduler = Scheduler::default();
    assert_eq!(scheduler.pass(&world(objects), &options(), 0).unschedulable.len(), 1);
    assert_eq!(scheduler.shapes.len(), 1);
}

#[test]
fn the_number_of_shapes_is_limited() {
    let mut objects = vec![node("a", |_| {})];
    objects.extend((0..=SHAPES).map(|index| {
        pod(&format!("p{index}"), |pod| {
            requests(pod, &[("cpu", &format!("{}", index + 5))]);
        })
    }));
    let mut scheduler = Scheduler::default();
    let world = world(objects);
    for _ in 0..2 {
        scheduler.queue = Queue::default();
        assert_eq!(scheduler.pass(&world, &options(), 0).unschedulable.len(), SHAPES + 1);
        assert_eq!(scheduler.shapes.len(), SHAPES);
    }
}

#[test]
fn a_pass_repeats_a_limited_number_of_refusals() {
    let refused = |index: usize| {
        pod(&format!("p{index}"), |pod| {
            let (list, message) = (
                &mut pod.status.as_mut().unwrap().conditions,
                "no nodes available to schedule pods",
            );
            conditions::set(list, "PodScheduled", "False", "Unschedulable", message, at(0));
        })
    };
    let world = world((0..=REPEATED_REFUSALS_PER_PASS).map(refused));
    let mut scheduler = Scheduler::default();
    for expected in [(REPEATED_REFUSALS_PER_PASS, true), (1, false)] {
        let decisions = scheduler.pass(&world, &options(), 0);
        assert_eq!((decisions.unschedulable.len(), decisions.more), expected);
    }
}

#[test]
fn labels_that_no_node_has_share_one_topology() {
    let (mut world, mut nodes) = (World::new(), crate::nodes::Nodes::default());
    let mut node = mk_node("a");
    world.apply(Mutation::Put(Arc::new(node.clone())), 1);
    nodes.refresh(&world);
    assert_eq!(nodes.topology("rack"), nodes.topology("room"));
    node.metadata.as_mut().unwrap().labels.insert("rack".into(), "1".into());
    world.apply(Mutation::Put(Arc::new(node)), 2);
    nodes.refresh(&world);
    let (rack, room) = (nodes.topology("rack"), nodes.topology("room"));
    assert_eq!((nodes.domain(rack, 0), nodes.domain(room, 0)), (Some(0), None));
}

thread_local! {
    /// Time of [`clock`], and what each look at it adds.
    static TIME: Cell<(Duration, Duration)> = const { Cell::new((Duration::ZERO, Duration::ZERO)) };
}

fn clock() -> Duration {
    let (now, step) = TIME.get();
    TIME.set((now + step, step));
    now
}

#[test]
fn a_namespace_with_a_costly_pod_rests_while_others_get_nodes() {
    let pods = [("a", "costly"), ("a", "next"), ("b", "other")].map(|(namespace, name)| boxed(mk_pod(namespace, name)));
    let world = world(pods.into_iter().chain([node("n", |_| {})]));
    let mut scheduler = Scheduler::with_clock(clock);
    TIME.set((Duration::ZERO, Duration::from_secs(1)));
    let decisions = scheduler.pass(&world, &options(), 0);
    assert_eq!((decisions.bindings.len(), decisions.unschedulable.len()), (0, 1));
    assert!(decisions.unschedulable[0].message.contains("take too long"));
    TIME.set((Duration::ZERO, Duration::ZERO));
    let mut bound = |now_ms: u64| -> Vec<String> {
        let bindings = scheduler.pass(&world, &options(), now_ms).bindings;
        bindings.into_iter().map(|binding| binding.pod.name).collect()
    };
    assert_eq!(bound(1_000), ["other"]);
    assert_eq!(bound(REST_MAX_MS), ["other"]);
    assert_eq!(bound(1_000 + REST_MAX_MS), ["costly", "next", "other"]);
}

#[test]
fn a_refusal_names_a_limited_number_of_resources() {
    let names: Vec<String> = (0..100).map(|number| format!("example.com/r{number}")).collect();
    let wanted: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "1")).collect();
    let world = world([node("n", |_| {}), pod("p", |pod| requests(pod, &wanted))]);
    let refused = schedule(&world, &options()).unschedulable;
    assert_eq!(refused[0].reasons.counts().len(), SHORTAGES_PER_NODE);
}
