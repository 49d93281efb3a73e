//! Tests ReplicaSets and ReplicationControllers without other controllers.

use trireme_kinds::{
    facts::{conditions, owners, pods},
    kind::{Kind, metadata_of},
    object::ObjectKey,
    testing::{at, labels, mk_deployment, mk_node, mk_pod, mk_replica_set, mk_replication_controller},
};
use trireme_proto::api::{
    apps::v1::ReplicaSet,
    core::v1::{Node, Pod, ReplicationController, Taint},
};
use trireme_world::controller::{Action, Context, Controller, Refusal, Write};

use super::{REPLICA_FAILURE, Replicas, replica_set, replication_controller, victims::victims};
use crate::harness::{FAILING, Harness};

fn cluster(seed: u64) -> Harness {
    let mut harness = Harness::new(2, seed);
    harness.settle();
    harness
}

#[test]
fn makes_what_is_missing_and_reports_it() {
    let mut harness = cluster(1);
    harness.create(mk_replica_set("default", "web", 3));
    harness.create(mk_replication_controller("default", "old", 2));
    harness.settle();
    let status = harness.get::<ReplicaSet>("default", "web").status.clone().unwrap();
    assert_eq!(
        (status.replicas, status.ready_replicas, status.available_replicas),
        (3, 3, 3)
    );
    assert_eq!((status.fully_labeled_replicas, status.observed_generation), (3, 1));
    let status = harness
        .get::<ReplicationController>("default", "old")
        .status
        .clone()
        .unwrap();
    assert_eq!((status.replicas, status.ready_replicas), (2, 2));
    assert_eq!(harness.created["pods"], 5);
    assert_eq!(harness.messages("SuccessfulCreate").len(), 5);
    for pod in harness.list::<Pod>() {
        let meta = metadata_of(pod);
        let owner = owners::controller_of(meta).unwrap();
        assert!(meta.name.starts_with(&format!("{}-", owner.name)), "{}", meta.name);
        assert_eq!(meta.name.len(), owner.name.len() + 6);
    }
}

#[test]
fn scales_down_and_up_again() {
    let mut harness = cluster(2);
    harness.create(mk_replica_set("default", "web", 5));
    harness.settle();
    for (size, deleted, created) in [(2, 3, 5), (0, 5, 5), (4, 5, 9)] {
        harness.change::<ReplicaSet>("default", "web", |set| set.spec.as_mut().unwrap().replicas = Some(size));
        harness.settle();
        assert_eq!(harness.active_pods().len(), usize::try_from(size).unwrap());
        assert_eq!(
            (harness.deleted["pods"], harness.created["pods"]),
            (deleted, created),
            "size {size}"
        );
    }
    assert_eq!(
        harness
            .get::<ReplicaSet>("default", "web")
            .status
            .as_ref()
            .unwrap()
            .observed_generation,
        4
    );
}

/// A new annotation queues no key, but it makes the deletion of the older version fail.
#[test]
fn scales_down_while_annotations_change() {
    for seed in 0..20 {
        let mut harness = Harness::with(vec![Box::new(replica_set())], seed);
        harness.create(mk_replica_set("default", "web", 2));
        harness.settle();
        harness.lags = true;
        harness.change::<ReplicaSet>("default", "web", |set| set.spec.as_mut().unwrap().replicas = Some(1));
        for round in 0..10 {
            let active = names(&harness.active_pods());
            for name in active {
                harness.change::<Pod>("default", &name, |pod| {
                    let annotations = &mut pod.metadata.as_mut().unwrap().annotations;
                    annotations.insert("note".into(), format!("round {round}"));
                });
            }
            harness.steps(2);
        }
        harness.settle();
        assert_eq!(harness.active_pods().len(), 1, "seed {seed}");
    }
}

#[test]
fn replaces_a_deleted_pod_at_once() {
    let mut harness = cluster(3);
    harness.create(mk_replica_set("default", "web", 2));
    harness.settle();
    let name = metadata_of(harness.active_pods()[0]).name.clone();
    harness.delete::<Pod>("default", &name, None);
    harness.settle();
    assert_eq!(harness.active_pods().len(), 2);
    assert_eq!(harness.created["pods"], 3);
}

/// - Conformance: ReplicaSet should adopt matching pods on creation and release no longer matching pods.
/// - Conformance: ReplicationController should adopt matching pods on creation.
/// - Conformance: ReplicationController should release no longer matching pods.
#[test]
fn adopts_and_releases_by_label() {
    adopt_and_release(mk_replica_set("default", "web", 2));
    adopt_and_release(mk_replication_controller("default", "web", 2));
}

fn adopt_and_release(owner: impl Replicas) {
    let mut harness = cluster(4);
    let mut stray = mk_pod("default", "stray");
    stray.metadata.as_mut().unwrap().labels = labels(&[("app", "web")]);
    harness.create(stray);
    harness.create(mk_pod("default", "foreign"));
    harness.create(owner);
    harness.settle();
    assert_eq!(harness.created["pods"], 1, "one of the two was there already");
    let owner = owners::controller_of(metadata_of(harness.get::<Pod>("default", "stray"))).unwrap();
    assert_eq!(owner.name, "web");
    assert!(owners::controller_of(metadata_of(harness.get::<Pod>("default", "foreign"))).is_none());

    harness.change::<Pod>("default", "stray", |pod| {
        pod.metadata.as_mut().unwrap().labels = labels(&[("app", "other")]);
    });
    harness.settle();
    assert!(owners::controller_of(metadata_of(harness.get::<Pod>("default", "stray"))).is_none());
    assert_eq!(harness.created["pods"], 2);
}

#[test]
fn an_empty_selector_takes_nothing_over() {
    let mut harness = cluster(5);
    harness.create(mk_pod("default", "stray"));
    let mut set = mk_replica_set("default", "all", 0);
    set.spec.as_mut().unwrap().selector = Some(trireme_proto::api::meta::v1::LabelSelector::default());
    set.metadata.as_mut().unwrap().uid = "all".into();
    harness.put(Box::new(set));
    harness.settle();
    assert!(owners::controller_of(metadata_of(harness.get::<Pod>("default", "stray"))).is_none());
    assert_eq!(harness.active_pods().len(), 1);
}

#[test]
fn waits_longer_and_longer_while_pods_fail_at_once() {
    let mut harness = cluster(6);
    let mut set = mk_replica_set("default", "bad", 1);
    set.spec
        .as_mut()
        .unwrap()
        .template
        .as_mut()
        .unwrap()
        .spec
        .as_mut()
        .unwrap()
        .containers[0]
        .image = FAILING.into();
    harness.create(set);
    harness.settle();
    assert_eq!(harness.created["pods"], 1);
    harness.pass_seconds(120);
    // 1, 2, 4, 8, 16 and 32 seconds after the previous one.
    assert_eq!(harness.created["pods"], 7);
}

#[test]
fn available_only_after_the_minimal_time() {
    let mut harness = cluster(7);
    let mut set = mk_replica_set("default", "slow", 1);
    set.spec.as_mut().unwrap().min_ready_seconds = 10;
    harness.create(set);
    let available = |harness: &Harness| {
        harness
            .get::<ReplicaSet>("default", "slow")
            .status
            .as_ref()
            .unwrap()
            .available_replicas
    };
    harness.settle();
    harness.pass_seconds(9);
    assert_eq!(available(&harness), 0);
    harness.pass_seconds(1);
    assert_eq!(available(&harness), 1);
}

#[test]
fn one_pass_makes_only_so_many() {
    let mut harness = Harness::with(vec![Box::new(replica_set()), Box::new(replication_controller())], 8);
    harness.create(mk_replica_set("default", "many", 1_234));
    harness.settle();
    assert_eq!(harness.created["pods"], 1_234);
    // Three passes with one event each, instead of hundreds.
    assert_eq!(harness.messages("SuccessfulCreate").len(), 3);
}

/// Case 28 of the workloads contract.
#[test]
fn a_quota_of_no_pods_costs_one_attempt_at_a_time() {
    let mut harness = cluster(8);
    harness.pod_quota = 0;
    harness.create(mk_replica_set("default", "many", 500));
    harness.settle();
    assert_eq!(harness.created["pods"], 1);
    assert!(harness.get::<ReplicaSet>("default", "many").has_failure());
    harness.pass_seconds(60);
    // 1, 2, 4, 8, 16 and 32 seconds after the previous one.
    assert!(harness.created["pods"] <= 7, "{}", harness.created["pods"]);
    harness.pod_quota = 1_000;
    harness.pass_seconds(64);
    assert_eq!(harness.active_pods().len(), 500);
    assert!(!harness.get::<ReplicaSet>("default", "many").has_failure());
}

/// Each new pod would otherwise be released at once and replaced by the next one.
#[test]
fn a_webhook_that_hides_new_pods_costs_one_attempt_at_a_time() {
    let mut harness = cluster(8);
    harness.add_webhook(|object| object.metadata_mut().labels = labels(&[("app", "other")]));
    harness.create(mk_replica_set("default", "web", 3));
    harness.settle();
    harness.pass_seconds(60);
    assert!(harness.created["pods"] <= 7, "{}", harness.created["pods"]);
    assert!(harness.list::<Pod>().is_empty());
    assert!(harness.get::<ReplicaSet>("default", "web").has_failure());
}

/// The taint would end each new pod at once.
#[test]
fn nothing_is_made_for_a_named_node_that_evicts_it() {
    let mut harness = cluster(8);
    let taint = |harness: &mut Harness, taints: Vec<Taint>| {
        harness.change::<Node>("", "node-0", |node| node.spec.get_or_insert_default().taints = taints);
    };
    let special = Taint {
        key: "special".into(),
        effect: "NoExecute".into(),
        ..Taint::default()
    };
    taint(&mut harness, vec![special]);
    let mut set = mk_replica_set("default", "web", 2);
    let template = set.spec.as_mut().unwrap().template.as_mut().unwrap();
    template.spec.as_mut().unwrap().node_name = "node-0".into();
    harness.create(set);
    harness.settle();
    assert!(!harness.created.contains_key("pods"));
    assert_eq!(
        harness.messages("FailedCreate")[0],
        "Error creating: node node-0 has a taint that the pods do not tolerate"
    );
    taint(&mut harness, Vec::new());
    harness.pass_seconds(60);
    assert_eq!(harness.active_pods().len(), 2);
}

fn mk_placed(name: &str, node: &str, phase: &str, ready: Option<i64>, created: i64) -> Pod {
    let mut pod = mk_pod("default", name);
    pod.metadata.as_mut().unwrap().creation_timestamp = Some(at(created));
    pod.spec.as_mut().unwrap().node_name = node.into();
    let status = pod.status.get_or_insert_default();
    status.phase = phase.into();
    if let Some(since) = ready {
        conditions::set(&mut status.conditions, "Ready", "True", "", "", at(since));
    }
    pod
}

fn names(pods: &[&Pod]) -> Vec<String> {
    pods.iter().map(|pod| metadata_of(*pod).name.clone()).collect()
}

#[test]
fn victims_go_in_order() {
    let mut cheap = mk_placed("7-cheap", "b", "Running", Some(1), 0);
    let annotations = &mut cheap.metadata.as_mut().unwrap().annotations;
    annotations.insert("controller.kubernetes.io/pod-deletion-cost".into(), "-5".into());
    let list = [
        mk_placed("1-unbound", "", "Pending", None, 0),
        mk_placed("2-pending", "a", "Pending", None, 0),
        mk_placed("3-not-ready", "a", "Running", None, 0),
        cheap,
        mk_placed("8-crowded", "a", "Running", Some(1), 5),
        mk_placed("9-lonely-new", "c", "Running", Some(9), 0),
        mk_placed("a-last-of-its-node", "a", "Running", Some(1), 0),
        mk_placed("b-lonely-old", "d", "Running", Some(1), 0),
    ];
    let expected = names(&list.iter().collect::<Vec<_>>());
    let mut shuffled: Vec<&Pod> = list.iter().collect();
    shuffled.reverse();
    shuffled.swap(1, 4);
    assert_eq!(names(&victims(&shuffled, &[], 8)), expected);
    assert_eq!(victims(&shuffled, &[], 2).len(), 2);
}

#[test]
fn those_that_stay_are_spread_over_the_nodes() {
    let on = |name: &str, node: &str, created: i64| mk_placed(name, node, "Running", Some(1), created);
    let list = [
        on("a", "1", 0),
        on("b", "1", 0),
        on("c", "1", 0),
        on("d", "2", 0),
        on("e", "2", 0),
    ];
    let list: Vec<&Pod> = list.iter().collect();
    assert_eq!(names(&victims(&list, &[], 3)), ["a", "b", "d"]);
    // During a rolling update, an old pod that shares its node with a new one is deleted first.
    let (old, new) = ([on("young", "1", 9), on("old", "2", 0)], on("new", "2", 20));
    let old: Vec<&Pod> = old.iter().collect();
    assert_eq!(names(&victims(&old, &[], 1)), ["young"]);
    assert_eq!(names(&victims(&old, &[&new], 1)), ["old"]);
}

#[test]
fn a_rolling_update_leaves_a_pod_on_each_node() {
    let mut harness = Harness::with(vec![Box::new(replica_set())], 9);
    let deployment = mk_deployment("default", "web", 2);
    for (name, size) in [("web-old", 1), ("web-new", 1)] {
        let mut set = mk_replica_set("default", name, size);
        let meta = set.metadata.as_mut().unwrap();
        meta.owner_references = vec![owners::controller_reference(&deployment)];
        harness.create(set);
    }
    for (name, owner, node, created) in [
        ("a", "web-old", "1", 9),
        ("b", "web-old", "2", 0),
        ("c", "web-new", "2", 20),
    ] {
        let mut pod = mk_placed(name, node, "Running", Some(1), created);
        let set = harness.get::<ReplicaSet>("default", owner);
        let meta = pod.metadata.as_mut().unwrap();
        meta.labels = set
            .spec
            .as_ref()
            .unwrap()
            .selector
            .as_ref()
            .unwrap()
            .match_labels
            .clone();
        meta.uid = format!("uid-of-{name}");
        meta.owner_references = vec![owners::controller_reference(set)];
        harness.put(Box::new(pod));
    }
    harness.settle();
    let left = harness.active_pods();
    assert_eq!(names(&left), ["a", "c"]);
}

#[test]
fn nothing_is_made_in_a_namespace_that_ends() {
    let mut harness = Harness::with(vec![Box::new(replica_set())], 9);
    harness.create(mk_replica_set("default", "web", 2));
    harness.put(Box::new(mk_node("unused")));
    harness.delete::<trireme_proto::api::core::v1::Namespace>("", "default", None);
    harness.settle();
    assert!(harness.list::<Pod>().iter().all(|pod| !pods::is_active(pod)));
    assert!(!harness.created.contains_key("pods"));
}

#[test]
fn a_refusal_does_not_hold_back_the_status() {
    let mut harness = cluster(9);
    harness.create(mk_replication_controller("default", "web", 2));
    let refusal = Refusal {
        action: Action::Create,
        info: &Pod::INFO,
        namespace: "default".into(),
        name: "web-x7k2p".into(),
        message: "exceeded quota: small".into(),
    };
    let (key, context) = (ObjectKey::new("default", "web"), Context { now: at(5), seed: 1 });
    let told = replication_controller().on_refusal(&harness.store, &key, &refusal, &context);
    let [Write::UpdateStatus(written)] = told.writes.as_slice() else {
        panic!("{:?}", told.writes)
    };
    let written = written.downcast_ref::<ReplicationController>().unwrap();
    assert!(written.has_failure());
    assert_eq!(written.counts().observed_generation, 1);
}

/// Conformance: ReplicationController should surface a failure condition on a common issue like exceeded quota.
#[test]
fn a_refused_pod_is_told_and_taken_back() {
    let mut harness = cluster(9);
    harness.create(mk_replica_set("default", "web", 2));
    harness.settle();
    let key = ObjectKey::new("default", "web");
    let context = Context { now: at(5), seed: 1 };
    let refuse = |harness: &Harness, name: &str| {
        let refusal = Refusal {
            action: Action::Create,
            info: &Pod::INFO,
            namespace: "default".into(),
            name: name.into(),
            message: format!("pods {name:?} is forbidden: exceeded quota: small"),
        };
        replica_set().on_refusal(&harness.store, &key, &refusal, &context)
    };
    let told = refuse(&harness, "web-x7k2p");
    assert_eq!(
        (told.events[0].reason.as_str(), told.events[0].message.as_str()),
        (
            "FailedCreate",
            "Error creating: pods \"web-\" is forbidden: exceeded quota: small"
        )
    );
    let [Write::UpdateStatus(set)] = told.writes.as_slice() else {
        panic!("{:?}", told.writes)
    };
    let set: ReplicaSet = set.downcast_ref::<ReplicaSet>().unwrap().clone();
    let condition = conditions::find(&set.status.as_ref().unwrap().conditions, REPLICA_FAILURE).unwrap();
    assert_eq!(
        (condition.status.as_str(), condition.reason.as_str()),
        ("True", "FailedCreate")
    );

    harness.put(Box::new(set));
    assert!(
        refuse(&harness, "web-9n4tt").writes.is_empty(),
        "the same cause is written once"
    );
    harness.settle();
    let set = harness.get::<ReplicaSet>("default", "web");
    assert!(!set.has_failure(), "there are as many pods as wanted");
}
