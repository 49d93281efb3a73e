//! Tests DaemonSets, among them the cases of the workloads contract.

use trireme_kinds::{
    facts::{conditions, owners, pods},
    kind::metadata_of,
    testing::{labels, mk_daemon_set, mk_node, mk_pod},
};
use trireme_proto::api::{
    apps::v1::{ControllerRevision, DaemonSet, DaemonSetSpec, DaemonSetStatus},
    core::v1::{Node, Pod, Taint, Toleration},
    meta::v1::IntOrString,
};

use super::DaemonSetController;
use crate::harness::{FAILING, Harness, NEVER_READY};

/// A cluster of some nodes with a set `agent`, which `change` has changed.
fn cluster(nodes: usize, seed: u64, change: impl FnOnce(&mut DaemonSetSpec)) -> Harness {
    let mut harness = Harness::new(nodes, seed);
    harness.settle();
    let mut set = mk_daemon_set("default", "agent");
    change(set.spec.as_mut().unwrap());
    harness.create(set);
    harness.settle();
    harness
}

fn change(harness: &mut Harness, change: impl FnOnce(&mut DaemonSetSpec)) {
    harness.change::<DaemonSet>("default", "agent", |set| change(set.spec.as_mut().unwrap()));
    harness.settle();
}

fn set_image(spec: &mut DaemonSetSpec, image: &str) {
    let template = spec.template.as_mut().unwrap();
    template.spec.as_mut().unwrap().containers[0].image = image.into();
}

fn set_bounds(spec: &mut DaemonSetSpec, unavailable: impl Into<IntOrString>, surge: impl Into<IntOrString>) {
    let rolling = spec
        .update_strategy
        .get_or_insert_default()
        .rolling_update
        .get_or_insert_default();
    rolling.max_unavailable = Some(unavailable.into());
    rolling.max_surge = Some(surge.into());
}

fn set_taint(harness: &mut Harness, node: &str, effect: Option<&str>) {
    harness.change::<Node>("", node, |node| {
        let taints = &mut node.spec.get_or_insert_default().taints;
        taints.retain(|taint| taint.key != "special");
        taints.extend(effect.map(|effect| Taint {
            key: "special".into(),
            effect: effect.into(),
            ..Taint::default()
        }));
    });
    harness.settle();
}

fn status(harness: &Harness) -> DaemonSetStatus {
    harness.get::<DaemonSet>("default", "agent").status.clone().unwrap()
}

/// Nodes and images of the active pods.
fn places(harness: &Harness) -> Vec<(String, String)> {
    let place = |pod: &&Pod| {
        let spec = pods::spec(pod);
        (spec.node_name.clone(), spec.containers[0].image.clone())
    };
    let mut places: Vec<_> = harness.active_pods().iter().map(place).collect();
    places.sort();
    places
}

fn nodes(harness: &Harness) -> Vec<String> {
    places(harness).into_iter().map(|(node, _)| node).collect()
}

/// Conformance: Daemon set should run and stop simple daemon.
#[test]
fn each_node_runs_one_pod() {
    let mut harness = cluster(3, 1, |_| {});
    assert_eq!(nodes(&harness), ["node-0", "node-1", "node-2"]);
    let now = status(&harness);
    assert_eq!(
        (
            now.desired_number_scheduled,
            now.current_number_scheduled,
            now.updated_number_scheduled
        ),
        (3, 3, 3)
    );
    assert_eq!(
        (
            now.number_ready,
            now.number_available,
            now.number_unavailable,
            now.number_misscheduled
        ),
        (3, 3, 0, 0)
    );
    assert_eq!(now.observed_generation, 1);
    harness.add_node("node-3");
    harness.settle();
    assert_eq!(nodes(&harness).len(), 4);
    harness.delete::<Node>("", "node-1", None);
    harness.settle();
    assert_eq!(nodes(&harness), ["node-0", "node-2", "node-3"]);
    assert_eq!(status(&harness).desired_number_scheduled, 3);
}

#[test]
fn pods_tolerate_problems_of_their_node() {
    let harness = cluster(1, 2, |spec| {
        let pod = spec.template.as_mut().unwrap().spec.as_mut().unwrap();
        pod.host_network = true;
        pod.tolerations = vec![Toleration {
            key: "node.kubernetes.io/not-ready".into(),
            operator: "Exists".into(),
            effect: "NoExecute".into(),
            toleration_seconds: Some(5),
            ..Toleration::default()
        }];
    });
    let tolerations = &pods::spec(harness.active_pods()[0]).tolerations;
    assert!(
        tolerations
            .iter()
            .all(|toleration| toleration.toleration_seconds.is_none())
    );
    let keys: Vec<&str> = tolerations.iter().map(|toleration| toleration.key.as_str()).collect();
    let expected = [
        "not-ready",
        "unreachable",
        "disk-pressure",
        "memory-pressure",
        "pid-pressure",
        "unschedulable",
        "network-unavailable",
    ];
    assert_eq!(keys, expected.map(|key| format!("node.kubernetes.io/{key}")));
}

/// Conformance: Daemon set should run and stop complex daemon.
#[test]
fn selector_and_taints_choose_the_nodes() {
    let mut harness = cluster(3, 3, |spec| {
        let pod = spec.template.as_mut().unwrap().spec.as_mut().unwrap();
        pod.node_selector = labels(&[("disk", "ssd")]);
    });
    assert!(nodes(&harness).is_empty());
    let label = |harness: &mut Harness, node: &str, disk: &str| {
        harness.change::<Node>("", node, |node| {
            node.metadata
                .as_mut()
                .unwrap()
                .labels
                .insert("disk".into(), disk.into());
        });
        harness.settle();
    };
    for node in ["node-0", "node-1"] {
        label(&mut harness, node, "ssd");
    }
    assert_eq!(nodes(&harness), ["node-0", "node-1"]);
    label(&mut harness, "node-0", "none");
    assert_eq!(nodes(&harness), ["node-1"]);
    // A running pod leaves only for `NoExecute`.
    set_taint(&mut harness, "node-1", Some("NoSchedule"));
    assert_eq!(nodes(&harness), ["node-1"]);
    let now = status(&harness);
    assert_eq!((now.desired_number_scheduled, now.number_misscheduled), (0, 1));
    set_taint(&mut harness, "node-1", Some("NoExecute"));
    assert!(nodes(&harness).is_empty());
    set_taint(&mut harness, "node-1", None);
    assert_eq!(nodes(&harness), ["node-1"]);
}

/// Conformance: Daemon set should update pod when spec was updated and update strategy is RollingUpdate.
#[test]
fn an_update_replaces_as_many_at_once_as_it_may() {
    for (unavailable, surge, least) in [(1, 0, 4), (2, 0, 3), (0, 2, 5)] {
        let mut harness = cluster(5, 4, |spec| set_bounds(spec, unavailable, surge));
        harness.always(move |world| {
            let ready = world.list::<Pod>("").filter(|pod| pods::is_ready(pod)).count();
            assert!(ready >= least, "{ready} pods are ready");
        });
        change(&mut harness, |spec| set_image(spec, "hello:2"));
        let expected = (0..5).map(|index| (format!("node-{index}"), "hello:2".to_owned()));
        assert_eq!(places(&harness), expected.collect::<Vec<_>>(), "{unavailable} {surge}");
        assert_eq!((harness.created["pods"], harness.deleted["pods"]), (10, 5));
    }
}

#[test]
fn a_pod_that_does_not_work_counts_as_unavailable() {
    let mut harness = cluster(4, 4, |spec| set_bounds(spec, 1, 0));
    let mut broken = harness.active_pods()[0].clone();
    let conditions = &mut broken.status.get_or_insert_default().conditions;
    conditions::set(conditions, "Ready", "False", "", "", harness.now);
    harness.put(Box::new(broken));
    harness.settle();
    harness.always(|world| {
        let ready = world.list::<Pod>("").filter(|pod| pods::is_ready(pod)).count();
        assert!(ready >= 3, "{ready} pods are ready");
    });
    change(&mut harness, |spec| set_image(spec, "hello:2"));
    assert!(places(&harness).iter().all(|(_, image)| image == "hello:2"));
    assert_eq!(status(&harness).number_ready, 4);
}

#[test]
fn on_delete_leaves_the_update_to_the_user() {
    let mut harness = cluster(2, 5, |spec| {
        let strategy = spec.update_strategy.get_or_insert_default();
        strategy.r#type = "OnDelete".into();
        strategy.rolling_update = None;
    });
    change(&mut harness, |spec| set_image(spec, "hello:2"));
    assert_eq!(status(&harness).updated_number_scheduled, 0);
    let name = metadata_of(harness.active_pods()[0]).name.clone();
    harness.delete::<Pod>("default", &name, None);
    harness.settle();
    assert_eq!(status(&harness).updated_number_scheduled, 1);
}

/// Case 20 of the contract.
/// Conformance: Daemon set should rollback without unnecessary restarts.
#[test]
fn a_rollback_leaves_good_pods_alone() {
    let mut harness = cluster(3, 6, |_| {});
    let uids = |harness: &Harness| {
        let active = harness.active_pods().into_iter();
        active.map(|pod| owners::uid_of(pod).to_owned()).collect::<Vec<_>>()
    };
    let before = uids(&harness);
    change(&mut harness, |spec| set_image(spec, NEVER_READY));
    assert_eq!(status(&harness).number_available, 2);
    change(&mut harness, |spec| set_image(spec, "hello:1"));
    assert_eq!(status(&harness).number_available, 3);
    let after = uids(&harness);
    assert_eq!(before.iter().filter(|uid| after.contains(uid)).count(), 2);
    let mut numbers: Vec<i64> = harness
        .list::<ControllerRevision>()
        .iter()
        .map(|entry| entry.revision)
        .collect();
    numbers.sort_unstable();
    assert_eq!(numbers, [2, 3]);
}

/// Cases 21 and 22 of the contract.
/// Conformance: Daemon set should retry creating failed daemon pods.
#[test]
fn failed_pods_are_replaced_with_doubling_pauses() {
    let mut harness = cluster(1, 7, |spec| set_image(spec, FAILING));
    assert_eq!(harness.created["pods"], 1);
    harness.pass_seconds(63);
    // 1, 2, 4, 8, 16 and 32 seconds after the previous one.
    assert_eq!(harness.created["pods"], 7);
    assert_eq!(harness.list::<Pod>().len(), 1);
    let told = harness.messages("FailedDaemonPod");
    assert!(
        told.len() == 6 && told[0].ends_with("on node node-0, will try to kill it"),
        "{told:?}"
    );
    change(&mut harness, |spec| set_image(spec, "hello:1"));
    harness.pass_seconds(64);
    assert_eq!(status(&harness).number_ready, 1);
}

/// A node under pressure evicts each new pod, while the old one stays.
#[test]
fn pods_that_fail_beside_an_old_one_are_replaced_with_doubling_pauses() {
    let mut harness = cluster(2, 7, |spec| set_bounds(spec, 0, 1));
    change(&mut harness, |spec| set_image(spec, FAILING));
    let created = harness.created["pods"];
    harness.pass_seconds(63);
    // As above, on both nodes.
    assert!(
        (8..=14).contains(&(harness.created["pods"] - created)),
        "{:?}",
        harness.created
    );
    assert_eq!(status(&harness).number_ready, 2);
    change(&mut harness, |spec| set_image(spec, "hello:2"));
    harness.pass_seconds(64);
    assert!(places(&harness).iter().all(|(_, image)| image == "hello:2"));
}

#[test]
fn a_second_update_leaves_pods_that_just_became_ready() {
    let mut harness = cluster(4, 4, |spec| {
        spec.min_ready_seconds = 60;
        set_bounds(spec, 1, 0);
    });
    harness.always(|world| {
        let ready = world.list::<Pod>("").filter(|pod| pods::is_ready(pod)).count();
        assert!(ready >= 3, "{ready} pods are ready");
    });
    change(&mut harness, |spec| set_image(spec, "hello:2"));
    harness.pass_seconds(600);
    assert!(places(&harness).iter().all(|(_, image)| image == "hello:2"));
}

#[test]
fn a_pod_of_a_deleted_node_that_never_started_goes() {
    let mut harness = Harness::with(vec![Box::new(DaemonSetController)], 8);
    harness.put(Box::new(mk_node("node-0")));
    harness.create(mk_daemon_set("default", "agent"));
    harness.settle();
    assert_eq!(harness.active_pods().len(), 1);
    harness.delete::<Node>("", "node-0", None);
    harness.settle();
    assert!(harness.active_pods().is_empty());
}

#[test]
fn pods_are_adopted_and_released_by_label() {
    let mut harness = Harness::new(1, 9);
    let mut stray = mk_pod("default", "stray");
    stray.metadata.as_mut().unwrap().labels = labels(&[("app", "agent")]);
    harness.create(stray);
    harness.settle();
    harness.create(mk_daemon_set("default", "agent"));
    harness.settle();
    // It has no revision, so the update replaces it.
    assert_eq!((harness.created["pods"], harness.deleted["pods"]), (1, 1));
    let name = metadata_of(harness.active_pods()[0]).name.clone();
    harness.change::<Pod>("default", &name, |pod| pod.metadata.as_mut().unwrap().labels.clear());
    harness.settle();
    assert_eq!(harness.active_pods().len(), 2);
}

/// Updates a set while nodes come and go, with or without disturbances.
fn busy(seed: u64, lags: bool, disturb: impl Fn(&mut Harness)) -> Harness {
    let mut harness = Harness::new(4, seed);
    harness.lags = lags;
    let mut surging = mk_daemon_set("default", "surging");
    set_bounds(surging.spec.as_mut().unwrap(), 0, 1);
    harness.create(surging);
    harness.create(mk_daemon_set("default", "agent"));
    disturb(&mut harness);
    harness.settle();
    harness.add_node("node-4");
    disturb(&mut harness);
    harness.settle();
    for (name, image) in [("agent", "hello:2"), ("surging", "hello:2"), ("agent", "hello:1")] {
        harness.change::<DaemonSet>("default", name, |set| set_image(set.spec.as_mut().unwrap(), image));
        disturb(&mut harness);
        harness.settle();
    }
    harness
}

#[test]
fn disturbances_change_nothing() {
    let end_of = |harness: &Harness| (places(harness), harness.created.clone(), harness.deleted["pods"]);
    let expected = end_of(&busy(0, false, |_| {}));
    assert_eq!(
        (expected.0.len(), expected.1["pods"], expected.1["controllerrevisions"]),
        (10, 25, 4)
    );
    for seed in 1..13 {
        assert_eq!(end_of(&busy(seed, true, Harness::full_pass)), expected, "seed {seed}");
        let interrupted = busy(seed, seed % 2 == 0, |harness| harness.stumbles = true);
        assert_eq!(end_of(&interrupted), expected, "interrupted, seed {seed}");
    }
}

/// Case 39 of the contract, without its limit of time.
#[test]
fn every_node_of_a_large_cluster_gets_its_pod() {
    const NODES: usize = 600;
    let mut harness = Harness::with(vec![Box::new(DaemonSetController)], 10);
    for index in 0..NODES {
        harness.put(Box::new(mk_node(&format!("node-{index}"))));
    }
    harness.create(mk_daemon_set("default", "agent"));
    harness.settle();
    assert_eq!(harness.created["pods"], NODES);
    let options = trireme_scheduler::Options {
        limit: 10,
        seed: 1,
        now: harness.now,
    };
    let decisions = trireme_scheduler::schedule(&harness.view, &options);
    assert_eq!(decisions.bindings.len(), 10);
    for binding in &decisions.bindings {
        let pod = harness.store.get::<Pod>(&binding.pod).unwrap();
        assert_eq!(
            trireme_world::controller::recognition::node_of(pod),
            Some(binding.node.as_str())
        );
    }
}

/// kubernetes/kubernetes#100683: a set whose pods were refused seemed to want none.
#[test]
fn refused_pods_are_missing_in_the_status() {
    let mut harness = Harness::new(3, 1);
    harness.pod_quota = 1;
    harness.create(mk_daemon_set("default", "agent"));
    harness.pass_seconds(10);
    let status = status(&harness);
    assert_eq!((status.desired_number_scheduled, status.number_ready), (3, 1));
}

#[test]
fn a_new_pod_that_breaks_its_node_stops_the_update() {
    let mut harness = cluster(3, 1, |_| {});
    change(&mut harness, |spec| set_image(spec, NEVER_READY));
    let before = places(&harness);
    let (broken, _) = before.iter().find(|(_, image)| image == NEVER_READY).unwrap();
    set_taint(&mut harness, broken, Some("NoSchedule"));
    assert_eq!(places(&harness), before);
}
