//! Controllers create no object that their own selector excludes.

use trireme_kinds::{
    object::{Object, ObjectKey},
    testing::{at, labels, mk_daemon_set, mk_deployment, mk_job, mk_pod, mk_replica_set, mk_stateful_set},
};
use trireme_world::controller::{Context, Controller as _, recognition::*};

use crate::{daemon_set, harness::Harness};

#[test]
fn owners_find_what_matches_their_selector() {
    let mut pod = mk_pod("default", "web-1");
    pod.metadata.get_or_insert_default().labels = labels(&[("app", "web")]);
    let mut hidden = pod.clone();
    hidden.metadata.get_or_insert_default().labels = labels(&[("app", "other")]);
    let owners: [Box<dyn Object>; 2] = [
        Box::new(mk_replica_set("default", "web", 1)),
        Box::new(mk_stateful_set("default", "web", 1)),
    ];
    for owner in &owners {
        assert!(recognizes(&**owner, &pod), "{}", owner.info().kind);
        assert!(!recognizes(&**owner, &hidden), "{}", owner.info().kind);
    }
    assert!(!recognizes(&mk_job("default", "web", 1), &hidden));
    let mut set = mk_replica_set("default", "web", 1);
    set.metadata.get_or_insert_default().labels = labels(&[("app", "web")]);
    assert!(recognizes(&mk_deployment("default", "web", 1), &set));
    assert!(!recognizes(&mk_deployment("default", "other", 1), &set));
}

#[test]
fn a_daemon_set_finds_its_pods_by_their_node() {
    let set = mk_daemon_set("default", "web");
    let mut pod = mk_pod("default", "web-1");
    pod.metadata.get_or_insert_default().labels = labels(&[("app", "web")]);
    assert!(!recognizes(&set, &pod));
    pod.spec.get_or_insert_default().node_name = "n1".to_owned();
    assert!(recognizes(&set, &pod));
}

#[test]
fn what_its_owner_would_not_find_is_not_created() {
    let mut harness = Harness::with(Vec::new(), 1);
    let mut set = mk_daemon_set("default", "web");
    let spec = set.spec.as_mut().unwrap();
    let copied = labels(&[("app", "web"), ("controller-revision-hash", "copied")]);
    spec.selector.as_mut().unwrap().match_labels.clone_from(&copied);
    spec.template.as_mut().unwrap().metadata.as_mut().unwrap().labels = copied;
    harness.create(set);
    harness.create(mk_daemon_set("default", "plain"));
    harness.add_node("n1");
    let refused = |name: &str| {
        let context = Context { now: at(0), seed: 1 };
        let key = ObjectKey::new("default", name);
        let outcome = daemon_set::DaemonSetController.reconcile(&harness.store, &key, &context);
        unrecognized(&harness.store, &outcome.writes).map(|refusal| refusal.info.kind)
    };
    assert_eq!((refused("web"), refused("plain")), (Some("Pod"), None));
}
