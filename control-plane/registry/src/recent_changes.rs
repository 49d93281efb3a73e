//! Remembers the last change of each object that people manage, for an hour. Pods and the status of objects are left out.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use trireme_admission::ROOT_CERTIFICATE;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::{
    environment::Environment,
    limits::{RECENT_CHANGES_MAX, RECENT_CHANGES_SECONDS},
};
use trireme_kinds::{
    facts::owners,
    object::{Object, ObjectKey},
};
use trireme_policy::rbac;
use trireme_proto::api::core::v1::Service;
use trireme_world::{Change, TypeKey};

/// Label of the default roles and bindings, which the servers write.
const OF_DEFAULTS: &str = "kubernetes.io/bootstrapping";

/// Type of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The object was created.
    Created,
    /// The object was updated.
    Changed,
    /// The object was deleted.
    Deleted,
}

/// The last change of an object.
#[derive(Debug, Clone)]
pub struct RecentChange {
    /// Kind of the object.
    pub info: &'static KindInfo,
    /// Namespace and name of the object.
    pub key: ObjectKey,
    /// Type of the change.
    pub action: Action,
    /// Time in seconds since 1970.
    pub at: i64,
    /// Orders the changes of one second.
    number: u64,
}

/// The recent changes that this server has seen.
#[derive(Debug)]
pub struct RecentChanges {
    last: Mutex<BTreeMap<(TypeKey, ObjectKey), RecentChange>>,
    count: AtomicU64,
    environment: Environment,
}

impl RecentChanges {
    pub(super) fn new(environment: Environment) -> Self {
        Self {
            last: Mutex::default(),
            count: AtomicU64::new(0),
            environment,
        }
    }

    pub(super) fn note(&self, changes: &[Arc<Change>]) {
        for change in changes {
            let Some(action) = action_of(change) else { continue };
            let now = self.environment.now().seconds;
            // At its start a server reads all objects as new ones.
            let created = change.latest().metadata().creation_timestamp;
            let created = created.filter(|_| action == Action::Created);
            let at = created.map_or(now, |time| time.seconds);
            if at <= now - RECENT_CHANGES_SECONDS {
                continue;
            }
            let (info, key) = (change.info, change.key.clone());
            let number = self.count.fetch_add(1, Ordering::Relaxed);
            let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
            last.insert(
                (TypeKey::of(info), key.clone()),
                RecentChange {
                    info,
                    key,
                    action,
                    at,
                    number,
                },
            );
            if last.len() > RECENT_CHANGES_MAX {
                let mut all: Vec<_> = std::mem::take(&mut *last).into_iter().collect();
                all.sort_by_key(|(_, change)| (change.at, change.number));
                last.extend(all.split_off(RECENT_CHANGES_MAX / 2));
            }
        }
    }

    /// Returns the changes, newest first.
    pub fn all(&self) -> Vec<RecentChange> {
        let since = self.environment.now().seconds - RECENT_CHANGES_SECONDS;
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all: Vec<RecentChange> = last.values().filter(|change| change.at > since).cloned().collect();
        drop(last);
        all.sort_by_key(|change| std::cmp::Reverse((change.at, change.number)));
        all
    }
}

/// Returns what a person did, if the change tells of it.
fn action_of(change: &Change) -> Option<Action> {
    let info = change.info;
    let is_managed = match info.group {
        "" => !matches!(info.plural, "pods" | "events" | "endpoints" | "serviceaccounts"),
        "apps" | "batch" | "autoscaling" | "policy" | "apiextensions.k8s.io" | rbac::GROUP => true,
        "networking.k8s.io" => info.plural != "ipaddresses",
        _ => info.is_custom(),
    };
    if !is_managed {
        return None;
    }
    let meta = change.latest().metadata();
    if owners::controller_of(meta).is_some() || meta.labels.contains_key(OF_DEFAULTS) || meta.name == ROOT_CERTIFICATE {
        return None;
    }
    match (&change.old, &change.new) {
        (None, _) => Some(Action::Created),
        (_, None) => Some(Action::Deleted),
        // Finalizers hold the object.
        (Some(old), Some(new)) if old.metadata().deletion_timestamp != new.metadata().deletion_timestamp => {
            Some(Action::Deleted)
        }
        (Some(old), Some(new)) => is_edited(&**old, &**new).then_some(Action::Changed),
    }
}

fn is_edited(old: &dyn Object, new: &dyn Object) -> bool {
    if let (Some(old), Some(new)) = (old.downcast_ref::<Service>(), new.downcast_ref::<Service>()) {
        return old.spec != new.spec;
    }
    let (before, after) = (old.metadata(), new.metadata());
    if new.info().subresources.contains(&"status") {
        before.generation != after.generation
    } else {
        before.resource_version != after.resource_version
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::{
        kind::Kind,
        testing::{at, mk_deployment, mk_pod},
    };
    use trireme_proto::api::apps::v1::Deployment;
    use trireme_world::{Mutation, World};

    use super::*;

    fn noted(recent: &RecentChanges, world: &mut World, mutation: Mutation) {
        recent.note(&[Arc::new(world.apply(mutation, 1).expect("a change"))]);
    }

    fn deployment(name: &str, created: i64, generation: i64) -> Mutation {
        let mut deployment = mk_deployment("shop", name, 1);
        let meta = deployment.metadata.get_or_insert_default();
        let mut time = at(0);
        time.seconds = created;
        (meta.creation_timestamp, meta.generation) = (Some(time), generation);
        Mutation::Put(Arc::new(deployment))
    }

    #[test]
    fn only_recent_changes_of_people_count() {
        let environment = Environment::system();
        let old = environment.now().seconds - RECENT_CHANGES_SECONDS;
        let (recent, mut world) = (RecentChanges::new(environment), World::new());
        let removal = Mutation::Remove {
            info: &Deployment::INFO,
            key: ObjectKey::new("shop", "web"),
        };
        for (mutation, expected) in [
            (Mutation::Put(Arc::new(mk_pod("shop", "web"))), None),
            (deployment("web", old, 1), None),
            (deployment("web", old, 1), None),
            (deployment("web", old, 2), Some(Action::Changed)),
            (removal, Some(Action::Deleted)),
        ] {
            noted(&recent, &mut world, mutation);
            let actions: Vec<Action> = recent.all().iter().map(|change| change.action).collect();
            assert_eq!(actions, Vec::from_iter(expected));
        }
    }

    #[test]
    fn the_oldest_changes_make_room() {
        let environment = Environment::system();
        let now = environment.now().seconds;
        let (recent, mut world) = (RecentChanges::new(environment), World::new());
        noted(&recent, &mut world, deployment("a-newest", now, 1));
        for number in 0..RECENT_CHANGES_MAX {
            noted(&recent, &mut world, deployment(&format!("d{number}"), now - 1, 1));
        }
        let all = recent.all();
        assert!(all.len() <= RECENT_CHANGES_MAX);
        assert_eq!(all[0].key.name, "a-newest");
    }
}
