//! Runs static pods, and shows them in the cluster by mirror pods.

use super::{Driver, Event};
use crate::agent::pods::PodState;
use crate::static_pods::{self, Manifests, MirrorChange, StaticPods, Versions};
use std::collections::BTreeSet;
use tokio::sync::mpsc;
use trireme_node_base::limits;
use trireme_node_base::time::wall_now;
use trireme_node_client::connection::Cluster;
use trireme_proto::api::core::v1::Pod;

/// State of the node's static pods.
#[derive(Debug, Default)]
pub(super) struct Static {
    /// The present manifests.
    manifests: Manifests,
    /// Mirror pods may differ from them.
    pub(super) is_stale: bool,
    /// Namespaces and names of mirror pods that are being changed.
    changing: BTreeSet<(String, String)>,
}

impl Driver {
    /// Starts the pods of the manifests, and follows the manifests from now on.
    pub(in crate::agent) fn run_static_pods(&mut self, source: StaticPods) {
        let node = self.context.node.name.clone();
        let known = static_pods::versions(&source.path).unwrap_or_default();
        match read(&source, &node) {
            // An earlier agent may have run pods whose manifests are gone.
            Some(found) => self.take_manifests(found),
            None => {
                let running = self.pods.values_mut().filter(|state| state.observed.journal.is_static);
                running.for_each(|state| state.is_assigned = !state.is_retiring);
            }
        }
        self.tasks.spawn(trireme_task::boxed(follow(
            source,
            node,
            known,
            self.own_events.clone(),
        )));
    }

    /// Replaces the static pods.
    pub(super) fn take_manifests(&mut self, mut found: Manifests) {
        found.keep(&self.static_pods.manifests);
        for (path, problem) in &found.problems {
            tracing::error!(path = %path.display(), problem, "a static pod cannot be started");
        }
        let ended = self
            .pods
            .iter_mut()
            .filter(|(uid, state)| state.observed.journal.is_static && !found.pods.contains_key(uid.as_str()));
        let mut uids = Vec::new();
        for (uid, state) in ended {
            (state.is_assigned, state.is_retiring) = (false, true);
            state.is_dirty = true;
            uids.push(uid.clone());
        }
        for uid in uids {
            self.hasten_end(&uid);
        }
        self.static_pods.manifests = found;
        self.static_pods.is_stale = true;
    }

    /// Starts static pods. One with a changed manifest waits until the earlier pod with its name has ended.
    pub(super) fn start_static_pods(&mut self) {
        // The first list tells what an earlier agent has started.
        if self.list_taken == 0 {
            return;
        }
        for (uid, pod) in &self.static_pods.manifests.pods {
            let is_there = |state: &PodState| state.is_retiring || (state.is_assigned && state.pod.is_some());
            if self.pods.get(uid).is_some_and(is_there) {
                continue;
            }
            let identity = super::identity_of(pod);
            let is_namesake = |state: &PodState| {
                let other = &state.identity;
                other.uid != *uid && other.name == identity.name && other.namespace == identity.namespace
            };
            if self.pods.values().any(is_namesake) {
                continue;
            }
            let state = self.pods.entry(uid.clone());
            let state = state.or_insert_with(|| PodState::new(identity.clone()));
            state.identity = identity;
            state.observed.journal.is_static = true;
            state.take_object(pod.clone());
            state.is_assigned = true;
            state.is_dirty = true;
            (self.are_local_pods_stale, self.static_pods.is_stale) = (true, true);
        }
    }

    /// Creates missing mirror pods, and deletes those that show nothing any more.
    pub(super) fn mirror_static_pods(&mut self) {
        if !self.world.is_complete || !std::mem::take(&mut self.static_pods.is_stale) {
            return;
        }
        let mirrors = self
            .world
            .pods
            .values()
            .map(|pod| &**pod)
            .filter(|pod| static_pods::is_mirror(pod));
        let mirrors: Vec<&Pod> = mirrors.collect();
        let is_live = |uid: &str| {
            let state = self.pods.get(uid);
            state.is_some_and(|state| state.is_assigned && state.observed.journal.finished.is_none())
        };
        let (shown, changes) = static_pods::compare(&self.static_pods.manifests.pods, &mirrors, is_live);
        for (uid, state) in &mut self.pods {
            let mirror = shown.get(uid);
            if state.observed.journal.is_static && state.mirror.as_ref() != mirror {
                state.mirror = mirror.cloned();
                state.reported = None;
                state.is_dirty = true;
            }
            if let Some(stored) = mirror.and_then(|uid| self.world.pods.get(uid)) {
                state.compare_report(stored);
            }
        }
        for change in changes {
            let name = change.name();
            if self.static_pods.changing.insert(name.clone()) {
                let task = apply(self.cluster.clone(), change, name, self.own_events.clone());
                self.tasks.spawn(trireme_task::boxed(task));
            }
        }
    }

    pub(super) fn on_mirror_changed(&mut self, name: &(String, String)) {
        self.static_pods.changing.remove(name);
        self.static_pods.is_stale = true;
    }

    /// Returns the uid by which the node knows a pod. The cluster knows a static pod by its mirror pod's.
    pub(super) fn own_uid(&self, uid: &str) -> String {
        let mut mirrored = self.pods.iter();
        let found = mirrored.find(|(_, state)| state.mirror.as_deref() == Some(uid));
        found.map_or_else(|| uid.to_owned(), |(own, _)| own.clone())
    }
}

fn read(source: &StaticPods, node: &str) -> Option<Manifests> {
    let read = source.read_all(node, &wall_now().to_string());
    read.inspect_err(|error| {
        // Pods of a directory that cannot be read go on.
        tracing::error!(path = %source.path.display(), %error, "cannot read the manifests of static pods");
    })
    .ok()
}

/// Reads the manifests again whenever one has changed.
async fn follow(source: StaticPods, node: String, mut known: Versions, events: mpsc::Sender<Event>) {
    loop {
        tokio::time::sleep(limits::MANIFEST_CHECK_PERIOD).await;
        let (task, node, before) = (source.clone(), node.clone(), known.clone());
        let looked = trireme_task::spawn_blocking(move || {
            let versions = static_pods::versions(&task.path)
                .ok()
                .filter(|versions| *versions != before)?;
            Some((versions, read(&task, &node)?))
        });
        if let Ok(Some((versions, found))) = looked.await {
            known = versions;
            let _ = events.send(Event::Manifests(found)).await;
        }
    }
}

/// Changes a mirror pod, and reports back after a pause. The assignments show the result earlier.
async fn apply(cluster: Cluster, change: MirrorChange, name: (String, String), events: mpsc::Sender<Event>) {
    let changed = match &change {
        MirrorChange::Create(pod) => cluster.create_pod(pod).await,
        MirrorChange::Delete { namespace, name, uid } => cluster.delete_pod(namespace, name, uid).await,
    };
    if let Err(error) = changed {
        tracing::warn!(
            pod = name.1,
            error = trireme_node_base::message::error_chain(&error),
            "cannot change a mirror pod"
        );
    }
    tokio::time::sleep(limits::MIRROR_CHANGE_PERIOD).await;
    let _ = events.send(Event::MirrorChanged(name)).await;
}
