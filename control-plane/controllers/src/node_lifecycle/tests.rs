//! Tests silent, returning and deleted nodes.

use std::sync::Arc;

use trireme_apimachinery::limits::{NODE_SILENCE_LIMIT_MS, NODE_TAKEOVER_GRACE_MS, WRITES_PER_RECONCILE};
use trireme_kinds::{
    facts::{conditions, owners, pods, times, tolerations},
    kind::metadata_of,
    object::ObjectKey,
    testing::{at, mk_deployment, mk_job, mk_meta, mk_namespace, mk_node, mk_pod, mk_stateful_set},
};
use trireme_proto::api::{
    coordination::v1::{Lease, LeaseSpec},
    core::v1::{Node, Pod, PodCondition, PodSpec, PodTemplateSpec, Taint, Toleration},
    meta::v1::{MicroTime, Time},
};
use trireme_world::{
    Mutation, World,
    controller::{Context, Controller, Write},
    eviction_rate::paused_evictions,
};

use super::{NodeLifecycle, OUT_OF_SERVICE, looks_same, readiness};
use crate::harness::Harness;

fn ready(harness: &Harness, node: &str) -> (String, String) {
    let (status, reason) = readiness::stored(harness.get::<Node>("", node)).unwrap();
    (status.to_owned(), reason.to_owned())
}

fn taints(harness: &Harness, node: &str) -> Vec<String> {
    let spec = harness.get::<Node>("", node).spec.clone().unwrap();
    spec.taints
        .iter()
        .map(|taint| format!("{}:{}", taint.key, taint.effect))
        .collect()
}

fn pods_on(harness: &Harness, node: &str) -> usize {
    harness
        .store
        .pods_on_node(node)
        .filter(|pod| pods::is_active(pod))
        .count()
}

#[test]
fn heartbeats_alone_write_nothing() {
    let mut harness = Harness::new(2, 1);
    harness.settle();
    assert_eq!(ready(&harness, "node-0"), ("True".into(), "KubeletReady".into()));
    let revision = harness.store.revision();
    harness.pass_seconds(120);
    assert_eq!(harness.store.revision(), revision);
}

/// Admission gives new nodes the taint, and their first heartbeat ends it.
#[test]
fn a_new_node_keeps_its_taint_until_it_is_ready() {
    let mut harness = Harness::new(1, 1);
    let mut node = mk_node("new");
    node.status.get_or_insert_default().conditions.clear();
    node.spec.get_or_insert_default().taints = vec![Taint {
        key: tolerations::NOT_READY.into(),
        effect: "NoSchedule".into(),
        ..Taint::default()
    }];
    harness.create(node);
    harness.pass_seconds(5);
    assert_eq!(taints(&harness, "new"), ["node.kubernetes.io/not-ready:NoSchedule"]);
    harness.alive.insert("new".into());
    harness.pass_seconds(2);
    assert_eq!(ready(&harness, "new").0, "True");
    assert!(taints(&harness, "new").is_empty());
}

#[test]
fn a_silent_node_loses_its_pods_and_gets_none() {
    let mut harness = Harness::new(3, 2);
    harness.create(mk_deployment("default", "web", 6));
    harness.settle();
    assert_eq!(pods_on(&harness, "node-1"), 2);
    harness.alive.remove("node-1");
    harness.pass_seconds(15);
    assert_eq!(ready(&harness, "node-1").0, "True", "not yet");
    harness.pass_seconds(1);
    assert_eq!(
        ready(&harness, "node-1"),
        ("Unknown".into(), "NodeStatusUnknown".into())
    );
    let unreachable = "node.kubernetes.io/unreachable";
    assert_eq!(
        taints(&harness, "node-1"),
        [format!("{unreachable}:NoSchedule"), format!("{unreachable}:NoExecute")]
    );
    assert!(harness.store.pods_on_node("node-1").all(|pod| !pods::is_ready(pod)));
    assert_eq!(harness.messages("NodeNotReady").len(), 1);

    harness.pass_seconds(29);
    assert_eq!(pods_on(&harness, "node-1"), 2, "tolerated for 30 seconds");
    harness.pass_seconds(2);
    assert_eq!(pods_on(&harness, "node-1"), 0);
    assert_eq!(harness.active_pods().len(), 6);
    assert_eq!(harness.messages("TaintManagerEviction").len(), 2);
    // Pods are marked for deletion but not removed, because the node has not reported their end.
    assert_eq!(harness.store.pods_on_node("node-1").count(), 2);

    harness.alive.insert("node-1".into());
    harness.pass_seconds(2);
    assert_eq!(ready(&harness, "node-1").0, "True");
    assert!(taints(&harness, "node-1").is_empty());
    assert_eq!(harness.store.pods_on_node("node-1").count(), 0);
    assert_eq!(harness.messages("NodeReady").len(), 1);
}

#[test]
fn a_short_silence_moves_nothing() {
    let mut harness = Harness::new(2, 3);
    harness.create(mk_deployment("default", "web", 4));
    harness.settle();
    harness.alive.remove("node-0");
    harness.pass_seconds(30);
    assert_eq!(ready(&harness, "node-0").0, "Unknown");
    harness.alive.insert("node-0".into());
    harness.pass_seconds(60);
    assert_eq!(harness.created["pods"], 4);
    assert!(harness.active_pods().iter().all(|pod| pods::is_ready(pod)));
}

#[test]
fn a_new_leader_lets_nodes_be_for_a_while() {
    let mut harness = Harness::new(2, 4);
    harness.settle();
    harness.pass_seconds(60);
    harness.alive.remove("node-0");
    harness.new_leader();
    harness.pass_seconds(20);
    assert_eq!(ready(&harness, "node-0").0, "True");
    harness.pass_seconds(1);
    assert_eq!(ready(&harness, "node-0").0, "Unknown");
    assert_eq!(ready(&harness, "node-1").0, "True");
}

#[test]
fn a_node_that_comes_back_keeps_its_pods() {
    for nodes in 1..=6 {
        let mut harness = Harness::new(nodes, 5);
        harness.create(mk_deployment("default", "web", 6));
        harness.settle();
        harness.alive.clear();
        harness.pass_seconds(120);
        assert_eq!(harness.messages("EvictionPaused").len(), nodes);
        // The first node that returns must not trigger evictions from the others.
        for node in 0..nodes {
            harness.alive.insert(format!("node-{node}"));
            harness.pass_seconds(5);
        }
        harness.pass_seconds(60);
        assert!(!harness.deleted.contains_key("pods"), "of {nodes} nodes");
        assert!(harness.active_pods().iter().all(|pod| pods::is_ready(pod)));
    }
}

/// The heartbeat arrives when the pods are due, while the stored condition is still "Unknown".
#[test]
fn a_heartbeat_ends_an_eviction_that_is_due() {
    let mut harness = Harness::new(2, 5);
    harness.create(mk_deployment("default", "web", 4));
    harness.settle();
    harness.alive.remove("node-0");
    harness.pass_seconds(45);
    assert_eq!(
        (pods_on(&harness, "node-0"), ready(&harness, "node-0").0),
        (2, "Unknown".into())
    );
    harness.alive.insert("node-0".into());
    harness.pass_seconds(60);
    assert!(!harness.deleted.contains_key("pods"));
}

/// Columns: nodes, silent nodes, and whether their pods are evicted.
#[test]
fn pods_stay_if_most_nodes_are_silent() {
    for (nodes, silent, lose_pods) in [
        (1, 1, false),
        (2, 1, true),
        (2, 2, false),
        (3, 2, true),
        (3, 3, false),
        (4, 3, false),
        (6, 3, true),
        (6, 4, false),
        (60, 30, true),
    ] {
        let mut harness = Harness::new(nodes, 6);
        harness.create(mk_deployment("default", "web", i32::try_from(nodes).unwrap()));
        harness.settle();
        for node in 0..silent {
            harness.alive.remove(&format!("node-{node}"));
        }
        harness.pass_seconds(60);
        assert_eq!(harness.deleted.contains_key("pods"), lose_pods, "{silent} of {nodes}");
        assert_eq!(
            !harness.messages("EvictionPaused").is_empty(),
            !lose_pods,
            "{silent} of {nodes}"
        );
        let told = paused_evictions(harness.view.zones());
        assert_eq!(told.is_some(), !lose_pods, "{silent} of {nodes}: {told:?}");
    }
}

/// A broken network between nodes and servers must not take the pods out of their services (kubernetes#77864).
#[test]
fn pods_stay_ready_if_all_nodes_fall_silent() {
    const NODES: usize = 20;
    let mut harness = Harness::new(NODES, 10);
    harness.create(mk_deployment("default", "web", 20));
    harness.settle();
    let unready = |harness: &Harness| {
        let pods = harness.active_pods();
        pods.iter().filter(|pod| !pods::is_ready(pod)).count()
    };
    assert_eq!(unready(&harness), 0);
    // The nodes' heartbeats do not end in the same second.
    for second in 0..5 {
        for node in (second..NODES).step_by(5) {
            harness.alive.remove(&format!("node-{node}"));
        }
        harness.pass_seconds(1);
    }
    harness.pass_seconds(600);
    assert_eq!(ready(&harness, "node-0").0, "Unknown");
    assert_eq!((unready(&harness), harness.deleted.contains_key("pods")), (0, false));
    assert!(!harness.messages("EvictionPaused").is_empty());
}

#[test]
fn a_large_zone_loses_its_nodes_one_after_the_other() {
    let mut harness = Harness::new(60, 7);
    harness.settle();
    for node in 0..40 {
        harness.alive.remove(&format!("node-{node}"));
        harness.pass_seconds(1);
    }
    let evicted = |harness: &Harness| {
        let unreachable = "node.kubernetes.io/unreachable:NoExecute".to_owned();
        let is_evicted = |node: &usize| taints(harness, &format!("node-{node}")).contains(&unreachable);
        (0..60).filter(is_evicted).count()
    };
    harness.pass_seconds(60);
    assert_eq!(evicted(&harness), 1);
    harness.pass_seconds(100);
    assert_eq!(evicted(&harness), 2);
}

#[test]
fn a_failed_zone_loses_its_pods_to_the_others() {
    let mut harness = Harness::new(6, 8);
    for index in 0..6 {
        harness.change::<Node>("", &format!("node-{index}"), |node| {
            let zone = if index < 3 { "a" } else { "b" };
            let labels = &mut node.metadata.get_or_insert_default().labels;
            labels.insert("topology.kubernetes.io/zone".into(), zone.into());
        });
    }
    harness.create(mk_deployment("default", "web", 6));
    harness.settle();
    for node in ["node-0", "node-1", "node-2"] {
        harness.alive.remove(node);
    }
    harness.pass_seconds(55);
    assert_eq!(pods_on(&harness, "node-0"), 0);
    assert_eq!(pods_on(&harness, "node-2"), 1, "one node in ten seconds");
    harness.pass_seconds(20);
    assert_eq!(harness.active_pods().len(), 6);
    assert_eq!(
        ["node-0", "node-1", "node-2"].map(|node| pods_on(&harness, node)),
        [0; 3]
    );
}

#[test]
fn a_new_leader_goes_on_with_an_eviction() {
    let mut harness = Harness::new(2, 9);
    harness.create(mk_deployment("default", "web", 4));
    harness.settle();
    harness.alive.remove("node-0");
    harness.pass_seconds(40);
    let tainted = taints(&harness, "node-0");
    harness.new_leader();
    harness.pass_seconds(20);
    assert_eq!(ready(&harness, "node-0").0, "Unknown");
    assert_eq!((taints(&harness, "node-0"), pods_on(&harness, "node-0")), (tainted, 2));
    harness.pass_seconds(1);
    assert_eq!((pods_on(&harness, "node-0"), pods_on(&harness, "node-1")), (0, 4));
}

#[test]
fn a_clock_that_goes_back_delays_nothing() {
    // Before the node is silent, before that is detected, and before its pods are due.
    for at in [0, 10, 30] {
        let mut harness = Harness::new(2, 10);
        harness.create(mk_deployment("default", "web", 4));
        harness.settle();
        harness.alive.remove("node-0");
        harness.pass_seconds(at);
        harness.now = times::plus_seconds(harness.now, -500);
        harness.pass_seconds(90);
        assert_eq!(
            (pods_on(&harness, "node-0"), pods_on(&harness, "node-1")),
            (0, 4),
            "at {at}"
        );
    }
}

fn mk_lease(node: &str, renewed: i64, duration_seconds: Option<i32>) -> Lease {
    let mut lease = Lease {
        metadata: Some(mk_meta("kube-node-lease", node)),
        spec: Some(LeaseSpec::default()),
    };
    let spec = lease.spec.get_or_insert_default();
    spec.lease_duration_seconds = duration_seconds;
    spec.renew_time = Some(MicroTime {
        seconds: renewed,
        nanos: 0,
    });
    lease
}

fn renew(harness: &mut Harness, node: &str) {
    harness.change::<Lease>("kube-node-lease", node, |lease| {
        let spec = lease.spec.get_or_insert_default();
        spec.renew_time = spec.renew_time.map(|time| MicroTime {
            seconds: time.seconds + 1,
            nanos: 0,
        });
    });
}

/// The times in the Leases are years behind the cluster's clock.
#[test]
fn a_node_that_renews_its_lease_is_alive() {
    for (duration, limit) in [(None, 40), (Some(40), 40), (Some(100), 100), (Some(10), 10)] {
        let mut harness = Harness::new(1, 11);
        harness.create(mk_namespace("kube-node-lease"));
        harness.create(mk_lease("kubelet", 5, duration));
        harness.add_node("kubelet");
        harness.alive.remove("kubelet");
        harness.forget_heartbeats();
        harness.settle();
        for _ in 0..20 {
            harness.pass_seconds(9);
            renew(&mut harness, "kubelet");
            harness.settle();
            assert_eq!(ready(&harness, "kubelet"), ("True".into(), String::new()));
        }
        harness.pass_seconds(limit);
        assert_eq!(ready(&harness, "kubelet").0, "True", "a lease of {duration:?}");
        harness.pass_seconds(1);
        assert_eq!(ready(&harness, "kubelet").0, "Unknown", "a lease of {duration:?}");
    }
}

#[test]
fn a_node_that_renews_its_status_is_alive() {
    let mut harness = Harness::new(1, 12);
    harness.add_node("kubelet");
    harness.alive.remove("kubelet");
    harness.forget_heartbeats();
    let report = |harness: &mut Harness, seconds: i64| {
        let mut node = harness.get::<Node>("", "kubelet").clone();
        let conditions = &mut node.status.get_or_insert_default().conditions;
        conditions::set(conditions, "Ready", "True", "KubeletReady", "", at(seconds));
        conditions[0].last_heartbeat_time = Some(at(seconds));
        harness.put(Box::new(node));
        harness.settle();
    };
    for seconds in 0..20 {
        report(&mut harness, seconds);
        harness.pass_seconds(15);
        assert_eq!(ready(&harness, "kubelet"), ("True".into(), "KubeletReady".into()));
    }
    harness.pass_seconds(26);
    assert_eq!(
        ready(&harness, "kubelet"),
        ("Unknown".into(), "NodeStatusUnknown".into())
    );
    report(&mut harness, 30);
    assert_eq!(ready(&harness, "kubelet"), ("True".into(), "KubeletReady".into()));
    assert!(taints(&harness, "kubelet").is_empty());
}

#[test]
fn pods_of_a_deleted_node_are_removed() {
    let mut harness = Harness::new(2, 6);
    harness.create(mk_deployment("default", "web", 4));
    harness.settle();
    harness.alive.remove("node-0");
    harness.delete::<Node>("", "node-0", None);
    harness.settle();
    assert_eq!(harness.store.pods_on_node("node-0").count(), 2, "its agent may live");
    harness.pass_seconds(16);
    assert_eq!(harness.store.pods_on_node("node-0").count(), 0);
    assert_eq!(pods_on(&harness, "node-1"), 4);
}

#[test]
fn a_living_agent_ends_the_pods_of_its_deleted_node() {
    let mut harness = Harness::new(2, 10);
    harness.create(mk_deployment("default", "web", 4));
    harness.settle();
    harness.delete::<Node>("", "node-0", None);
    harness.settle();
    assert_eq!(
        harness.store.pods_on_node("node-0").count(),
        0,
        "without waiting for silence"
    );
    assert_eq!(pods_on(&harness, "node-1"), 4);

    let key = ObjectKey::new("", "node-0");
    let mut world = World::new();
    let mut pod = mk_pod("default", "web");
    pod.spec.get_or_insert_default().node_name = "node-0".to_owned();
    pod.status.get_or_insert_default().phase = "Running".to_owned();
    world.apply(Mutation::Put(Arc::new(pod)), 1);
    let graces = |world: &World| -> Vec<Option<i64>> {
        let context = Context {
            now: harness.now,
            seed: 0,
        };
        let writes = NodeLifecycle.reconcile(world, &key, &context).writes;
        let grace = |write: &Write| match write {
            Write::Delete {
                grace_period_seconds, ..
            } => Some(*grace_period_seconds),
            // It is reported as failed first.
            Write::UpdateStatus(_) => None,
            other => panic!("{other:?}"),
        };
        writes.iter().filter_map(grace).collect()
    };
    assert_eq!(graces(&world), [], "a new leader has not heard the agent yet");
    world.node_health.set_time(NODE_TAKEOVER_GRACE_MS + 1);
    assert_eq!(graces(&world), [Some(0)], "the agent is gone");
    world.node_health.start();
    world.node_health.heard("node-0", 1_000, true, "");
    assert_eq!(graces(&world), [Some(6)], "the agent says when they have ended");
    let mut told = world.get::<Pod>(&ObjectKey::new("default", "web")).unwrap().clone();
    let meta = told.metadata.get_or_insert_default();
    (meta.deletion_timestamp, meta.deletion_grace_period_seconds) = (Some(at(6)), Some(6));
    for (phase, expected) in [("Failed", &[Some(0)][..]), ("Running", &[])] {
        phase.clone_into(&mut told.status.get_or_insert_default().phase);
        world.apply(Mutation::Put(Arc::new(told.clone())), world.revision() + 1);
        assert_eq!(graces(&world), expected, "{phase}");
    }
    world.node_health.set_time(1_001 + NODE_SILENCE_LIMIT_MS);
    assert_eq!(graces(&world), [Some(0)], "nobody will say so");
}

#[test]
fn tolerations_decide_how_long_a_pod_stays() {
    let toleration = |key: &str, seconds: Option<i64>| Toleration {
        key: key.into(),
        operator: "Exists".into(),
        effect: "NoExecute".into(),
        toleration_seconds: seconds,
        ..Toleration::default()
    };
    let mut harness = Harness::new(2, 7);
    for (name, tolerations) in [
        ("none", vec![]),
        ("for-ever", vec![toleration("", None)]),
        ("short", vec![toleration("maintenance", Some(5))]),
        (
            "shortest",
            vec![toleration("", Some(2)), toleration("maintenance", Some(5))],
        ),
        ("exempt", vec![toleration("maintenance", None), toleration("", Some(2))]),
        ("other", vec![toleration("else", None)]),
    ] {
        let mut pod = mk_pod("default", name);
        pod.spec.as_mut().unwrap().tolerations = tolerations;
        pod.spec.as_mut().unwrap().node_name = "node-0".into();
        harness.create(pod);
    }
    harness.settle();
    let now = harness.now;
    harness.change::<Node>("", "node-0", |node| {
        node.spec.get_or_insert_default().taints.push(Taint {
            key: "maintenance".into(),
            effect: "NoExecute".into(),
            time_added: Some(now),
            ..Taint::default()
        });
    });
    let names = |harness: &Harness| -> Vec<String> {
        harness
            .active_pods()
            .iter()
            .map(|pod| metadata_of(*pod).name.clone())
            .collect()
    };
    harness.settle();
    assert_eq!(names(&harness), ["exempt", "for-ever", "short", "shortest"]);
    harness.pass_seconds(3);
    assert_eq!(names(&harness), ["exempt", "for-ever", "short"]);
    harness.pass_seconds(3);
    assert_eq!(names(&harness), ["exempt", "for-ever"]);
    harness.pass_seconds(100);
    assert_eq!(names(&harness), ["exempt", "for-ever"]);
}

#[test]
fn a_cordoned_node_is_tainted() {
    let mut harness = Harness::new(1, 8);
    harness.settle();
    harness.change::<Node>("", "node-0", |node| {
        node.spec.get_or_insert_default().unschedulable = true;
    });
    harness.settle();
    assert_eq!(
        taints(&harness, "node-0"),
        ["node.kubernetes.io/unschedulable:NoSchedule"]
    );
    harness.change::<Node>("", "node-0", |node| {
        node.spec.get_or_insert_default().unschedulable = false;
    });
    harness.settle();
    assert!(taints(&harness, "node-0").is_empty());
}

/// Only an administrator knows that a silent node runs nothing.
#[test]
fn pods_of_a_node_out_of_service_are_removed() {
    let mut harness = Harness::new(2, 13);
    harness.create(mk_deployment("default", "web", 4));
    harness.settle();
    harness.alive.remove("node-0");
    harness.pass_seconds(60);
    let left = |harness: &Harness| harness.store.pods_on_node("node-0").count();
    assert_eq!(left(&harness), 2, "they are only marked for deletion");
    harness.change::<Node>("", "node-0", |node| {
        node.spec.get_or_insert_default().taints.push(Taint {
            key: OUT_OF_SERVICE.into(),
            value: "nodeshutdown".into(),
            effect: "NoExecute".into(),
            ..Taint::default()
        });
    });
    harness.settle();
    assert_eq!(left(&harness), 0);
}

#[test]
fn nodes_under_pressure_get_taints() {
    let mut harness = Harness::new(1, 14);
    harness.settle();
    for (condition, value, expected) in [
        (
            "MemoryPressure",
            "True",
            vec!["node.kubernetes.io/memory-pressure:NoSchedule"],
        ),
        ("MemoryPressure", "False", vec![]),
        (
            "DiskPressure",
            "True",
            vec!["node.kubernetes.io/disk-pressure:NoSchedule"],
        ),
    ] {
        let mut node = harness.get::<Node>("", "node-0").clone();
        let conditions = &mut node.status.get_or_insert_default().conditions;
        conditions::set(conditions, condition, value, "", "", at(0));
        harness.put(Box::new(node));
        harness.settle();
        assert_eq!(taints(&harness, "node-0"), expected, "{condition} {value}");
    }
}

#[test]
fn an_unbound_pod_that_is_deleted_goes() {
    let mut harness = Harness::new(0, 9);
    harness.create(mk_pod("default", "stray"));
    harness.settle();
    let mut pod = harness.get::<Pod>("default", "stray").clone();
    let meta = pod.metadata.as_mut().unwrap();
    meta.deletion_timestamp = Some(harness.now);
    meta.deletion_grace_period_seconds = Some(30);
    harness.put(Box::new(pod));
    harness.settle();
    assert!(harness.list::<Pod>().iter().all(|pod| owners::uid_of(*pod).is_empty()));
}

#[test]
fn only_what_decides_about_a_pod_is_news_of_it() {
    let pod = mk_pod("default", "web");
    let changed = |change: fn(&mut Pod)| {
        let mut pod = pod.clone();
        change(&mut pod);
        pod
    };
    let noted = changed(|pod| {
        let metadata = pod.metadata.get_or_insert_default();
        metadata.annotations.insert("note".to_owned(), "1".to_owned());
    });
    assert!(looks_same(&pod, &noted));
    let news: [fn(&mut Pod); 4] = [
        |pod| pod.spec.get_or_insert_default().node_name = "elsewhere".to_owned(),
        |pod| pod.spec.get_or_insert_default().tolerations = vec![Toleration::default()],
        |pod| pod.status.get_or_insert_default().phase = "Succeeded".to_owned(),
        |pod| pod.metadata.get_or_insert_default().deletion_timestamp = Some(Time::default()),
    ];
    for change in news {
        assert!(!looks_same(&pod, &changed(change)));
    }
    let ready = changed(|pod| {
        let conditions = &mut pod.status.get_or_insert_default().conditions;
        conditions.push(PodCondition {
            r#type: "Ready".to_owned(),
            status: "True".to_owned(),
            ..PodCondition::default()
        });
    });
    assert!(!looks_same(&pod, &ready));
}

#[test]
fn a_pod_that_takes_no_write_keeps_no_pod_on_a_lost_node() {
    let mut harness = Harness::new(3, 2);
    harness.create(mk_deployment("default", "web", 6));
    harness.settle();
    let full = harness.store.pods_on_node("node-1").next().map(owners::key_of);
    harness.full.insert(full.unwrap(), 0);
    harness.alive.remove("node-1");
    harness.pass_seconds(60);
    assert_eq!(pods_on(&harness, "node-1"), 0);
    harness.delete::<Node>("", "node-1", None);
    harness.settle();
    assert_eq!(harness.store.pods_on_node("node-1").count(), 0);
}

/// kubernetes/kubernetes#117520: owners replace pods that their node does not keep, without end.
#[test]
fn pods_that_cannot_stay_are_replaced_slowly() {
    let tolerant = |spec: &mut PodSpec| {
        spec.tolerations = vec![Toleration {
            operator: "Exists".into(),
            effect: "NoExecute".into(),
            toleration_seconds: Some(0),
            ..Toleration::default()
        }];
    };
    let named = |spec: &mut PodSpec| spec.node_name = "node-0".into();
    let misspelt = |spec: &mut PodSpec| spec.node_name = "node-x".into();
    type Edit = fn(&mut PodSpec);
    let cases: [(Edit, usize); 3] = [(tolerant, 3 * 4), (named, 0), (misspelt, 3 * 4)];
    for (case, (change, expected)) in cases.into_iter().enumerate() {
        let mut harness = Harness::new(1, 1);
        harness.change::<Node>("", "node-0", |node| {
            node.spec.get_or_insert_default().taints.push(Taint {
                key: "special".into(),
                effect: "NoExecute".into(),
                ..Taint::default()
            });
        });
        harness.pass_seconds(30);
        let apply = |template: &mut Option<PodTemplateSpec>| change(template.as_mut().unwrap().spec.as_mut().unwrap());
        let mut deployment = mk_deployment("default", "web", 1);
        apply(&mut deployment.spec.as_mut().unwrap().template);
        harness.create(deployment);
        let mut set = mk_stateful_set("default", "db", 1);
        apply(&mut set.spec.as_mut().unwrap().template);
        harness.create(set);
        let mut job = mk_job("default", "once", 1);
        apply(&mut job.spec.as_mut().unwrap().template);
        harness.create(job);
        harness.settle_within(1_000);
        harness.pass_seconds(35);
        let created = harness.created.get("pods").copied().unwrap_or(0);
        assert!(
            (expected.min(3)..=expected).contains(&created),
            "case {case}: {created}"
        );
    }
}

#[test]
fn a_taint_without_a_time_is_tolerated_from_now_on() {
    let mut harness = Harness::new(1, 1);
    let mut pod = mk_pod("default", "old");
    pod.spec.as_mut().unwrap().tolerations = vec![Toleration {
        operator: "Exists".into(),
        effect: "NoExecute".into(),
        toleration_seconds: Some(20),
        ..Toleration::default()
    }];
    harness.create(pod);
    harness.pass_seconds(60);
    harness.change::<Node>("", "node-0", |node| {
        node.spec.get_or_insert_default().taints.push(Taint {
            key: "maintenance".into(),
            effect: "NoExecute".into(),
            ..Taint::default()
        });
    });
    harness.pass_seconds(19);
    assert_eq!(pods_on(&harness, "node-0"), 1);
    harness.pass_seconds(3);
    assert_eq!(pods_on(&harness, "node-0"), 0);
}

#[test]
fn failed_zones_keep_their_pods_if_most_nodes_are_silent() {
    let mut harness = Harness::new(6, 8);
    for index in 0..6 {
        harness.change::<Node>("", &format!("node-{index}"), |node| {
            let labels = &mut node.metadata.get_or_insert_default().labels;
            labels.insert("topology.kubernetes.io/zone".into(), format!("zone-{}", index / 2));
        });
    }
    harness.create(mk_deployment("default", "web", 6));
    harness.settle();
    for index in 0..4 {
        harness.alive.remove(&format!("node-{index}"));
    }
    harness.pass_seconds(90);
    assert!(!harness.deleted.contains_key("pods"));
    assert!(!harness.messages("EvictionPaused").is_empty());

    harness.alive.extend(["node-2", "node-3"].map(str::to_owned));
    harness.pass_seconds(60);
    assert_eq!(pods_on(&harness, "node-0") + pods_on(&harness, "node-1"), 0);
}

#[test]
fn pods_that_finalizers_keep_do_not_hold_up_others_of_a_deleted_node() {
    let mut world = World::new();
    let held = (0..WRITES_PER_RECONCILE).map(|index| {
        let mut pod = mk_pod("a", &format!("held-{index}"));
        let meta = pod.metadata.get_or_insert_default();
        meta.deletion_timestamp = Some(at(0));
        meta.finalizers.push("example.com/hold".into());
        (pod, "Failed")
    });
    for (mut pod, phase) in held.chain([(mk_pod("z", "web"), "Running")]) {
        pod.spec.get_or_insert_default().node_name = "gone".to_owned();
        pod.status.get_or_insert_default().phase = phase.to_owned();
        world.apply(Mutation::Put(Arc::new(pod)), 1);
    }
    world.node_health.set_time(NODE_TAKEOVER_GRACE_MS + 1);
    let context = Context { now: at(0), seed: 0 };
    let outcome = NodeLifecycle.reconcile(&world, &ObjectKey::new("", "gone"), &context);
    assert!(matches!(outcome.writes.last(), Some(Write::Delete { key, .. }) if key.name == "web"));
}

#[test]
fn a_pause_saves_no_turns_and_is_checked_again() {
    let mut harness = Harness::new(8, 7);
    harness.settle();
    harness.alive.clear();
    harness.pass_seconds(600);
    let context = Context {
        now: harness.now,
        seed: 0,
    };
    let outcome = NodeLifecycle.reconcile(&harness.store, &ObjectKey::new("", "node-7"), &context);
    assert!(outcome.requeue_at.is_some());
    harness.alive.extend((0..4).map(|node| format!("node-{node}")));
    let evicted = |harness: &Harness| {
        let nodes = harness.list::<Node>().into_iter();
        nodes.filter_map(super::taints::evicts_since).count()
    };
    harness.pass_seconds(5);
    assert_eq!(evicted(&harness), 1);
    harness.pass_seconds(40);
    assert_eq!(evicted(&harness), 4);
}

#[test]
fn pods_stay_ready_if_a_new_leader_hears_no_node() {
    let mut harness = Harness::new(3, 10);
    harness.create(mk_deployment("default", "web", 6));
    harness.settle();
    harness.alive.clear();
    harness.new_leader();
    harness.pass_seconds(120);
    assert_eq!(ready(&harness, "node-0").0, "Unknown");
    assert!(harness.active_pods().iter().all(|pod| pods::is_ready(pod)));
    assert!(!harness.deleted.contains_key("pods"));
}
