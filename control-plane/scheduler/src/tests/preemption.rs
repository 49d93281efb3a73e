//! Tests how pods of higher priority get room.

use trireme_apimachinery::limits::{NODES_JUDGED_PER_VICTIM_SEARCH, PREEMPTION_CANDIDATES, VICTIM_PATIENCE_SECONDS};
use trireme_controllers::harness::Harness;
use trireme_kinds::{object::ObjectKey, testing::mk_meta};
use trireme_proto::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus};

use super::*;

/// A pod that asks for CPUs. It runs if it has a node.
fn asking(name: &str, node: &str, cpu: &str, priority: i32) -> Pod {
    let mut pod = mk_pod_with_requests("default", name, &[("cpu", cpu)]);
    let spec = pod.spec.as_mut().unwrap();
    spec.node_name = node.into();
    spec.priority = Some(priority);
    let status = pod.status.as_mut().unwrap();
    status.start_time = (!node.is_empty()).then(|| at(0));
    pod
}

fn budget(app: &str, allowed: i32) -> PodDisruptionBudget {
    PodDisruptionBudget {
        metadata: Some(mk_meta("default", app)),
        spec: Some(PodDisruptionBudgetSpec {
            selector: Some(mk_selector(app)),
            ..PodDisruptionBudgetSpec::default()
        }),
        status: Some(PodDisruptionBudgetStatus {
            disruptions_allowed: allowed,
            ..PodDisruptionBudgetStatus::default()
        }),
    }
}

/// Binds the pod to its present node, as a DaemonSet does.
fn tied(mut pod: Pod) -> Pod {
    let spec = pod.spec.as_mut().unwrap();
    spec.affinity = Some(tied_to(&spec.node_name));
    pod
}

/// Returns the nominated node of the pod `p` and the names of its victims.
fn victims(nodes: &[&str], running: Vec<Pod>, budgets: Vec<PodDisruptionBudget>, p: Pod) -> (String, Vec<String>) {
    let mut objects: Vec<Box<dyn trireme_kinds::object::Object>> =
        nodes.iter().map(|name| node(name, |_| {})).collect();
    objects.extend(running.into_iter().map(boxed));
    objects.extend(budgets.into_iter().map(boxed));
    objects.push(boxed(p));
    let decisions = schedule(&world(objects), &options());
    assert!(decisions.bindings.is_empty(), "{:?}", decisions.bindings);
    let victims = decisions.preemptions.iter().flat_map(|preemption| &preemption.victims);
    let nominated = decisions.unschedulable[0].nominated_node.clone();
    (nominated, victims.map(|victim| victim.name.clone()).collect())
}

#[test]
fn the_search_for_victims_counts_towards_the_limit_of_a_pass() {
    let mut objects = vec![node("a", |_| {}), node("b", |_| {})];
    objects.extend(["a", "b"].map(|name| boxed(asking(&format!("low-{name}"), name, "4", 0))));
    objects.extend(["p", "q"].map(|name| boxed(asking(name, "", "4", 10))));
    let limits = Limits {
        nodes: NODES_JUDGED_PER_VICTIM_SEARCH,
        ..Limits::default()
    };
    let mut scheduler = Scheduler {
        limits,
        ..Scheduler::default()
    };
    let world = world(objects);
    let first = scheduler.pass(&world, &options(), 0);
    assert_eq!((first.preemptions.len(), first.more), (1, true));
    let second = scheduler.pass(&world, &options(), 0);
    assert_eq!(second.preemptions.len(), 1);
    assert_ne!(first.preemptions[0].node, second.preemptions[0].node);
}

#[test]
fn pods_of_one_shape_share_the_search_for_victims() {
    const PODS: usize = 20;
    let names: Vec<String> = (0..PREEMPTION_CANDIDATES).map(|index| format!("n{index:03}")).collect();
    let mut objects = Vec::new();
    for (priority, name) in (0..).zip(names.iter().rev()) {
        objects.extend([node(name, |_| {}), boxed(asking(name, name, "4", priority))]);
    }
    objects.extend((0..PODS).map(|index| boxed(asking(&format!("p{index}"), "", "4", 1_000))));
    let mut scheduler = Scheduler::default();
    let decisions = scheduler.pass(&world(objects), &options(), 0);
    let chosen: Vec<&String> = decisions
        .preemptions
        .iter()
        .map(|preemption| &preemption.node)
        .collect();
    let lowest: Vec<&String> = names.iter().rev().take(PODS).collect();
    assert_eq!(chosen, lowest);
    assert!(scheduler.shapes.judged() < 2 * names.len() * NODES_JUDGED_PER_VICTIM_SEARCH);
}

#[test]
fn a_budget_that_a_pass_has_used_up_protects_its_other_pods() {
    let mut objects = vec![boxed(budget("web", 1))];
    for (name, app, priority) in [("a", "web", 0), ("b", "web", 0), ("c", "other", 5)] {
        let mut running = asking(name, name, "4", priority);
        running.metadata.as_mut().unwrap().labels = labels(&[("app", app)]);
        objects.extend([node(name, |_| {}), boxed(running)]);
    }
    objects.extend(["p", "q"].map(|name| boxed(asking(name, "", "4", 10))));
    let decisions = schedule(&world(objects), &options());
    let chosen: Vec<&String> = decisions
        .preemptions
        .iter()
        .map(|preemption| &preemption.node)
        .collect();
    assert_eq!(chosen, ["a", "c"]);
}

#[test]
fn the_victims_are_few_and_unimportant() {
    let p = || asking("p", "", "2", 10);
    let started = |mut pod: Pod, second: i64| {
        pod.status.as_mut().unwrap().start_time = Some(at(second));
        pod
    };
    for (what, running, budgets, expected) in [
        (
            "the lowest of a node, and no more than needed",
            vec![
                asking("a1", "a", "2", 1),
                asking("a2", "a", "2", 0),
                asking("b1", "b", "4", 20),
            ],
            vec![],
            ("a", vec!["a2"]),
        ),
        (
            "the node with the lower highest priority",
            vec![
                asking("a1", "a", "4", 5),
                asking("b1", "b", "2", 4),
                asking("b2", "b", "2", 4),
            ],
            vec![],
            ("b", vec!["b2"]),
        ),
        (
            "the node with fewer victims",
            vec![
                asking("a1", "a", "1", 0),
                asking("a2", "a", "1", 0),
                asking("a3", "a", "2", 20),
                asking("b1", "b", "2", 0),
                asking("b2", "b", "2", 20),
            ],
            vec![],
            ("b", vec!["b1"]),
        ),
        (
            "the pod that started last",
            vec![
                started(asking("a1", "a", "4", 0), 1),
                started(asking("b1", "b", "4", 0), 2),
            ],
            vec![],
            ("b", vec!["b1"]),
        ),
        (
            "a pod that can run elsewhere",
            vec![
                tied(started(asking("a1", "a", "2", 0), 2)),
                started(asking("a2", "a", "2", 0), 1),
                asking("b1", "b", "4", 20),
            ],
            vec![],
            ("a", vec!["a2"]),
        ),
        (
            "a pod whose budget allows it, though it is more important",
            vec![asking("a1", "a", "4", 0), asking("b1", "b", "4", 5)],
            vec![budget("a1", 0), budget("b1", 1)],
            ("b", vec!["b1"]),
        ),
        (
            "a budget is no hard stop",
            vec![asking("a1", "a", "4", 0), asking("b1", "b", "4", 20)],
            vec![budget("a1", 0)],
            ("a", vec!["a1"]),
        ),
        (
            "nobody of the same priority",
            vec![asking("a1", "a", "4", 10), asking("b1", "b", "4", 10)],
            vec![],
            ("", vec![]),
        ),
    ] {
        let (node, names) = victims(&["a", "b"], running, budgets, p());
        assert_eq!(
            (node.as_str(), names),
            (expected.0, expected.1.iter().map(|name| (*name).to_owned()).collect()),
            "{what}"
        );
    }
}

#[test]
fn who_must_not_preempt_says_so() {
    let mut never = asking("p", "", "2", 10);
    never.spec.as_mut().unwrap().preemption_policy = Some("Never".into());
    let cases = [
        (never, "not eligible due to preemptionPolicy=Never."),
        (
            asking("p", "", "2", 0),
            "0/1 nodes are available: 1 No preemption victims found for incoming pod.",
        ),
        (
            {
                let mut picky = asking("p", "", "2", 10);
                picky.spec.as_mut().unwrap().node_selector = labels(&[("disk", "ssd")]);
                picky
            },
            "0/1 nodes are available: 1 Preemption is not helpful for scheduling.",
        ),
    ];
    for (p, expected) in cases {
        let objects = vec![node("a", |_| {}), boxed(asking("there", "a", "4", 0)), boxed(p)];
        let decisions = schedule(&world(objects), &options());
        let (_, told) = decisions.unschedulable[0].message.split_once(" preemption: ").unwrap();
        assert_eq!(told, expected);
        assert!(decisions.preemptions.is_empty());
    }
}

#[test]
fn two_pods_take_two_victims() {
    let objects = vec![
        node("a", |_| {}),
        boxed(asking("a1", "a", "2", 0)),
        boxed(asking("a2", "a", "2", 0)),
        boxed(asking("p1", "", "2", 10)),
        boxed(asking("p2", "", "2", 10)),
        boxed(asking("p3", "", "2", 10)),
    ];
    let decisions = schedule(&world(objects), &options());
    let victims: Vec<usize> = decisions
        .preemptions
        .iter()
        .map(|preemption| preemption.victims.len())
        .collect();
    assert_eq!(victims, [1, 1]);
    let nominated: Vec<&str> = decisions
        .unschedulable
        .iter()
        .map(|pod| pod.nominated_node.as_str())
        .collect();
    assert_eq!(nominated, ["a", "a", ""]);
}

#[test]
fn anti_affinity_to_victims_does_not_matter() {
    let mut p = asking("p", "", "1", 10);
    let term = trireme_proto::api::core::v1::PodAffinityTerm {
        label_selector: Some(mk_selector("a1")),
        topology_key: "kubernetes.io/hostname".into(),
        ..Default::default()
    };
    p.spec.as_mut().unwrap().affinity = Some(Affinity {
        pod_anti_affinity: Some(trireme_proto::api::core::v1::PodAntiAffinity {
            required_during_scheduling_ignored_during_execution: vec![term],
            ..Default::default()
        }),
        ..Affinity::default()
    });
    let running = vec![asking("a1", "a", "1", 0), asking("a2", "a", "1", 0)];
    assert_eq!(
        victims(&["a"], running, vec![], p),
        ("a".to_owned(), vec!["a1".to_owned()])
    );
}

/// Contract of Kubernetes: "validates basic preemption works".
#[test]
fn basic_preemption_works() {
    for lags in [false, true] {
        let mut harness = Harness::new(2, 7);
        harness.lags = lags;
        harness.settle();
        for name in ["low", "medium"] {
            harness.create(asking(name, "", "3", i32::from(name == "medium")));
        }
        harness.settle();
        harness.create(asking("high", "", "3", 10));
        harness.create(asking("late", "", "3", 0));
        harness.settle();
        harness.pass_seconds(20);
        let gone = harness.store.get::<Pod>(&ObjectKey::new("default", "low"));
        assert!(gone.is_none(), "the lowest is the victim");
        let high = harness.get::<Pod>("default", "high");
        assert!(pods::is_bound(high));
        assert_eq!(pods::status(high).nominated_node_name, "");
        assert!(!pods::is_bound(harness.get("default", "late")), "its room was kept");
        assert!(pods::is_bound(harness.get("default", "medium")));
        let node = &pods::spec(high).node_name;
        let expected = format!("Preempted by pod {} on node {node}", metadata_of(high).uid);
        assert_eq!(harness.messages("Preempted"), [expected]);
        assert_eq!(harness.deleted["pods"], 1);
    }
}

#[test]
fn a_cordoned_node_is_not_waited_for() {
    let mut ending = asking("ending", "a", "4", 0);
    ending.metadata.as_mut().unwrap().deletion_timestamp = Some(at(0));
    let mut p = asking("p", "", "2", 10);
    p.status.as_mut().unwrap().nominated_node_name = "a".into();
    let cordoned = node("a", |node| node.spec.get_or_insert_default().unschedulable = true);
    let objects = vec![
        cordoned,
        node("b", |_| {}),
        boxed(ending),
        boxed(asking("low", "b", "4", 0)),
        boxed(p),
    ];
    let options = Options {
        now: at(0),
        ..options()
    };
    assert_eq!(schedule(&world(objects), &options).unschedulable[0].nominated_node, "b");
}

/// The nominated pod waited for ever in Kubernetes: kubernetes/kubernetes#95752.
#[test]
fn a_victim_that_never_ends_is_given_up() {
    let mut stuck = asking("stuck", "a", "4", 0);
    stuck.metadata.as_mut().unwrap().deletion_timestamp = Some(at(0));
    let mut p = asking("p", "", "2", 10);
    p.status.as_mut().unwrap().nominated_node_name = "a".into();
    let low = asking("low", "b", "4", 0);
    let objects = vec![node("a", |_| {}), node("b", |_| {}), boxed(stuck), boxed(low), boxed(p)];
    let world = world(objects);
    for (now, nominated, victims) in [(VICTIM_PATIENCE_SECONDS, "a", 0), (VICTIM_PATIENCE_SECONDS + 1, "b", 1)] {
        let options = Options {
            now: at(now),
            ..options()
        };
        let decisions = schedule(&world, &options);
        assert_eq!(decisions.unschedulable[0].nominated_node, nominated, "at {now} s");
        assert_eq!(decisions.preemptions.len(), victims, "at {now} s");
    }
}

#[test]
fn the_search_goes_on_until_a_node_breaks_no_budget() {
    let mut objects = vec![boxed(budget("web", 0)), boxed(asking("p", "", "4", 10))];
    for name in (0..PREEMPTION_CANDIDATES).map(|index| format!("n{index:03}")) {
        let mut running = asking(&name, &name, "4", 0);
        running.metadata.as_mut().unwrap().labels = labels(&[("app", "web")]);
        objects.extend([node(&name, |_| {}), boxed(running)]);
    }
    objects.extend([node("z", |_| {}), boxed(asking("z", "z", "4", 0))]);
    assert_eq!(schedule(&world(objects), &options()).preemptions[0].node, "z");
}

#[test]
fn a_nominated_pod_takes_a_younger_ones_room_only_on_its_own_node() {
    for (cpu, node_of_older, bound) in [("4", "a", "q"), ("2", "b", "p")] {
        let mut ending = asking("ending", node_of_older, cpu, 0);
        ending.metadata.as_mut().unwrap().deletion_timestamp = Some(at(0));
        let mut objects = vec![node("b", |_| {}), boxed(ending)];
        objects.extend((node_of_older == "a").then(|| node("a", |_| {})));
        for (name, nominated) in [("p", node_of_older), ("q", "b")] {
            let mut pod = asking(name, "", cpu, 10);
            pod.status.as_mut().unwrap().nominated_node_name = nominated.into();
            objects.push(boxed(pod));
        }
        let options = Options {
            now: at(0),
            ..options()
        };
        let decisions = schedule(&world(objects), &options);
        let names: Vec<&str> = decisions
            .bindings
            .iter()
            .map(|binding| binding.pod.name.as_str())
            .collect();
        assert_eq!(names, [bound]);
        assert_eq!(decisions.unschedulable[0].nominated_node, node_of_older);
    }
}
