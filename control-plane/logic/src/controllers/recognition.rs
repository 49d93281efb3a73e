//! Tells whether an owner finds again what was made for it. Webhooks can change an object so that it does not.

use trireme_proto::api::{
    apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
    batch::v1::Job,
    core::v1::{Pod, ReplicationController},
};

use super::{daemon_set, deployment, job, replication::Replicas, revisions::Versioned};
use crate::{
    controller::{Refusal, Write},
    facts::{owners, selectors},
    kind::Kind,
    object::Object,
    world::World,
};

/// True if the owner's selector matches an object that was made for it, and a daemon's pod names its node. Other owners go
/// by references.
///
/// An owner that does not find such an object makes another one, without end.
pub fn recognizes(owner: &dyn Object, made: &dyn Object) -> bool {
    let labels = &made.metadata().labels;
    let Some(pod) = made.downcast_ref::<Pod>() else {
        return agrees(owner, |owner: &Deployment| deployment::selects(owner, labels));
    };
    agrees(owner, |owner: &ReplicaSet| owner.selects(labels))
        && agrees(owner, |owner: &ReplicationController| owner.selects(labels))
        && agrees(owner, |owner: &StatefulSet| {
            selectors::selects(owner.selector(), labels)
        })
        && agrees(owner, |owner: &DaemonSet| {
            selectors::selects(owner.selector(), labels) && daemon_set::node_of(pod).is_some()
        })
        && agrees(owner, |owner: &Job| job::selects(owner, pod))
}

/// Returns a refusal if the writes create an object that its owner does not find. Controllers add labels to those of a
/// template, and a selector can exclude these.
pub fn unrecognized(world: &World, writes: &[Write]) -> Option<Refusal> {
    writes.iter().find_map(|write| {
        let Write::Create(made) = write else { return None };
        let reference = owners::controller_of(made.metadata())?;
        let owner = world.by_uid(&reference.uid)?;
        (!recognizes(&**owner, &**made)).then(|| {
            let message = format!(
                "the selector of {} {:?} excludes a label that its controller sets; remove that label from the selector",
                reference.kind, reference.name
            );
            Refusal::new(write.target(), message)
        })
    })
}

/// Asks the owner if it is a `K`.
fn agrees<K: Kind>(owner: &dyn Object, finds: impl FnOnce(&K) -> bool) -> bool {
    owner.downcast_ref().is_none_or(finds)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        controller::{Context, Controller as _},
        object::ObjectKey,
        testing::{
            at, harness::Harness, labels, mk_daemon_set, mk_deployment, mk_job, mk_pod, mk_replica_set, mk_stateful_set,
        },
    };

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
}
