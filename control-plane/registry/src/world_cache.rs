//! Keeps this server's [`World`] up to date from its replica of the store.
//!
//! Every server does so, and a new leader can therefore start at once. One task writes the world; readers hold the lock
//! only for pure computation.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{Arc, LazyLock, Mutex, MutexGuard, OnceLock},
};

use tokio::sync::{Notify, watch};
use trireme_admission::network_settings::NetworkSettings;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::Authorizer;
use trireme_base::{
    environment::Environment,
    limits::{CHANGE_QUEUE_BYTES, FINDER_WAIT, PROXY_ENDPOINTS_TRIED_MAX, WORLD_RETRY_PAUSE},
    status::ApiError,
    threads::SnapshotLock,
};
use trireme_kinds::{
    Catalogue,
    facts::{configuration::ConfigurationKind, pods, storage},
    kind::Kind,
    object::{KindOps, Object, ObjectKey},
};
use trireme_kv::{Consistency, Event, EventKind, KeyRange, KeyValue, Kv, KvError, RangePages, Revision, WatchRequest};
use trireme_proto::{
    api::{
        apiextensions::v1::CustomResourceDefinition,
        apiregistration::v1::ApiService,
        core::v1::{ConfigMap, EndpointAddress, PersistentVolume, PersistentVolumeClaim, Pod, Secret},
        storage::v1::VolumeAttachment,
    },
    parts, schema,
};
use trireme_world::{
    Change, Mutation, World,
    network::{claims, claims::Claim},
    take_excerpt,
};

use crate::{
    Finder, Found, RecentChanges, Selection, Stored, change_queue,
    change_queue::{ChangeReceiver, ChangeSender},
    footprint::Footprints,
};

/// A [`World`] that follows the store.
pub struct WorldCache {
    world: SnapshotLock<World>,
    revision: watch::Sender<Revision>,
    subscribers: Mutex<Vec<ChangeSender>>,
    node_wakeups: Mutex<BTreeMap<String, Arc<Notify>>>,
    authorizer: Arc<Authorizer>,
    recent: OnceLock<Arc<RecentChanges>>,
    footprints: Mutex<Footprints>,
}

impl WorldCache {
    /// Creates an empty cache, which [`WorldCache::follow`] fills.
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            world: SnapshotLock::default(),
            revision: watch::Sender::new(0),
            subscribers: Mutex::default(),
            node_wakeups: Mutex::default(),
            authorizer: Arc::default(),
            recent: OnceLock::new(),
            footprints: Mutex::default(),
        })
    }

    /// Returns the permissions of all users, which follow the roles and bindings of the world.
    pub fn authorizer(&self) -> &Arc<Authorizer> {
        &self.authorizer
    }

    /// Returns the recent changes. They are recorded from the first call on.
    pub fn recent_changes(&self, environment: &Environment) -> Arc<RecentChanges> {
        let start = || Arc::new(RecentChanges::new(environment.clone()));
        self.recent.get_or_init(start).clone()
    }

    /// Returns the namespace whose objects take the most memory, and an estimate of it in bytes.
    pub fn largest_footprint(&self) -> Option<(String, usize)> {
        self.footprints().largest()
    }

    fn footprints(&self) -> MutexGuard<'_, Footprints> {
        self.footprints
            .lock()
            .expect("no code panics while it holds the footprints")
    }

    /// Computes a value from the world.
    pub fn read<R>(&self, compute: impl FnOnce(&World) -> R) -> R {
        self.world.read(compute)
    }

    /// Changes the parts of the world that are not stored, such as node health.
    pub fn update<R>(&self, change: impl FnOnce(&mut World) -> R) -> R {
        self.world.write(change)
    }

    /// Sets if the memory has room for a copy of the world. Without room, changes wait for the end of a long decision.
    pub fn allow_copies(&self, has_room: bool) {
        self.world.allow_copies(has_room);
    }

    /// Returns the world's revision.
    pub fn revision(&self) -> Revision {
        *self.revision.borrow()
    }

    /// Returns a receiver for the world's revision.
    pub fn revisions(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    /// Waits until the world reaches `revision`.
    ///
    /// # Errors
    /// `ServiceUnavailable` if this server stops.
    pub async fn wait_for(&self, revision: Revision) -> Result<(), ApiError> {
        let mut revisions = self.revision.subscribe();
        match revisions.wait_for(|present| *present >= revision).await {
            Ok(_) => Ok(()),
            Err(_) => Err(ApiError::unavailable("this server is stopping")),
        }
    }

    /// Waits briefly until the world reaches `revision`. `None` if it does not.
    async fn shows_soon(&self, revision: Revision) -> Option<()> {
        tokio::time::timeout(FINDER_WAIT, self.wait_for(revision))
            .await
            .ok()?
            .ok()
    }

    /// Returns a receiver for all later changes.
    pub fn subscribe(&self) -> ChangeReceiver {
        let (sender, receiver) = change_queue::channel();
        self.subscribers
            .lock()
            .expect("no code panics while it holds the subscribers")
            .push(sender);
        receiver
    }

    /// Returns the notification for changes to the assignments of `node`.
    pub fn node_wakeup(&self, node: &str) -> Arc<Notify> {
        let mut wakeups = self
            .node_wakeups
            .lock()
            .expect("no code panics while it holds the wakeups");
        if let Some(known) = wakeups.get(node) {
            return known.clone();
        }
        // Doing this only when the map would grow keeps its cost small for each node.
        if wakeups.len().is_power_of_two() {
            wakeups.retain(|_, notify| Arc::strong_count(notify) > 1);
        }
        wakeups.entry(node.to_owned()).or_default().clone()
    }

    /// Reads all objects, then follows the store. Restarts after errors. Meanwhile the server is not ready, but takes
    /// part in consensus.
    ///
    /// # Errors
    /// [`KvError::Stopped`].
    pub async fn follow(self: Arc<Self>, kv: Arc<dyn Kv>) -> Result<Infallible, KvError> {
        loop {
            match self.list_and_watch(&*kv).await {
                Err(KvError::Compacted { requested, oldest }) => {
                    tracing::warn!(
                        requested,
                        oldest,
                        "the world's revision was compacted; reading all objects again"
                    );
                }
                Err(error @ KvError::Stopped(_)) => return Err(error),
                Err(error) => {
                    tracing::error!(%error, "cannot read the world from the store; retrying");
                    tokio::time::sleep(WORLD_RETRY_PAUSE).await;
                }
                Ok(never) => match never {},
            }
        }
    }

    async fn list_and_watch(&self, kv: &dyn Kv) -> Result<Infallible, KvError> {
        let range = KeyRange::prefix(trireme_kinds::REGISTRY_PREFIX);
        let (listed, footprints, revision) = list_all(kv, &range).await?;
        *self.footprints() = footprints;
        self.replace_all(listed, revision);
        let mut watcher = kv
            .watch(WatchRequest {
                range,
                start_revision: revision + 1,
            })
            .await?;
        loop {
            let batch = watcher.next().await?;
            let replaced_bytes = batch.events.iter().map(|event| self.footprints().note(event)).sum();
            let mut changes = Vec::with_capacity(batch.events.len());
            let (before, after) = self.world.write(|world| {
                let before = world.kinds().clone();
                for event in &batch.events {
                    let mutation = match event.kind {
                        EventKind::Put => {
                            with_spec_as_it_was(world, event).or_else(|| observed(&event.kv, world.kinds()))
                        }
                        EventKind::Delete => removal(&event.kv, world.kinds()),
                    };
                    let change = mutation.and_then(|mutation| world.apply(mutation, event.kv.mod_revision));
                    changes.extend(change.map(Arc::new));
                }
                world.advance(batch.progress);
                (before, world.kinds().clone())
            });
            if !Arc::ptr_eq(&before, &after) {
                changes.extend(self.find_old_objects(kv, &before, &after, batch.progress).await?);
            }
            self.publish(&changes, replaced_bytes, batch.progress);
        }
    }

    /// Reads the objects of kinds that are served again. They were still stored, although they
    /// could not be seen or deleted, if a user had removed the finalizer of their definition.
    async fn find_old_objects(
        &self,
        kv: &dyn Kv,
        before: &Catalogue,
        after: &Arc<Catalogue>,
        revision: Revision,
    ) -> Result<Vec<Arc<Change>>, KvError> {
        let mut changes = Vec::new();
        for resource in after.custom() {
            let info = resource.versions.stored().info();
            if before.custom_resource(info).is_some() {
                continue;
            }
            let range = KeyRange::prefix(trireme_kinds::storage_prefix(info));
            let mut pages = RangePages::new(kv, range, Consistency::Serializable);
            while let Some(page) = pages.next().await? {
                // The watch delivers the newer ones.
                let old = page.iter().filter(|kv| kv.mod_revision <= revision);
                let found: Vec<Mutation> = old.filter_map(|kv| observed(kv, after)).collect();
                self.world.write(|world| {
                    let found = found.into_iter().filter_map(|mutation| world.apply(mutation, revision));
                    changes.extend(found.map(Arc::new));
                });
            }
        }
        Ok(changes)
    }

    /// Replaces the world's content with `listed`, by the changes that a watch would have delivered.
    fn replace_all(&self, listed: Vec<Mutation>, revision: Revision) {
        let mut changes = Vec::new();
        self.world.write(|world| {
            let present: BTreeSet<(&str, &str, ObjectKey)> = listed.iter().map(identity).collect();
            let gone: Vec<Mutation> = world
                .tables()
                .flat_map(|table| table.list("").map(|object| (table.info(), object.key())))
                .filter(|(info, key)| !present.contains(&(info.group, info.plural, key.clone())))
                .map(|(info, key)| Mutation::Remove { info, key })
                .collect();
            for mutation in gone.into_iter().chain(listed) {
                changes.extend(world.apply(mutation, revision).map(Arc::new));
            }
            world.forget_late_pods();
            world.advance(revision);
        });
        self.publish(&changes, 0, revision);
    }

    fn publish(&self, changes: &[Arc<Change>], replaced_bytes: usize, revision: Revision) {
        let defines_kinds = |change: &Arc<Change>| {
            change.of::<CustomResourceDefinition>().is_some() || change.of::<ApiService>().is_some()
        };
        if changes.iter().any(defines_kinds) {
            self.authorizer.serve(&self.read(|world| world.kinds().clone()));
        }
        self.authorizer.follow(changes, revision);
        if !changes.is_empty() {
            self.wake_nodes(changes);
            if let Some(recent) = self.recent.get() {
                recent.note(changes);
            }
            let max_bytes = CHANGE_QUEUE_BYTES + self.footprints().total_bytes / 2;
            let mut subscribers = self
                .subscribers
                .lock()
                .expect("no code panics while it holds the subscribers");
            subscribers.retain(|subscriber| subscriber.send(changes, replaced_bytes, max_bytes));
        }
        self.revision.send_if_modified(|present| {
            let advanced = revision > *present;
            *present = revision.max(*present);
            advanced
        });
    }

    /// Notifies nodes of changes to their pods, to the volumes, secrets and configuration of these pods, and to themselves.
    /// Changed CSI drivers and trust bundles notify all nodes.
    fn wake_nodes(&self, changes: &[Arc<Change>]) {
        let indirect = self.read(|world| {
            let mut nodes = nodes_of_volumes(world, changes);
            nodes.extend(nodes_of_configuration(world, changes));
            nodes
        });
        let wakeups = self
            .node_wakeups
            .lock()
            .expect("no code panics while it holds the wakeups");
        for node in indirect {
            if let Some(notify) = wakeups.get(&node) {
                notify.notify_waiters();
            }
        }
        for change in changes {
            match (change.info.plural, change.info.group) {
                ("pods", "") => {
                    for pod in change
                        .old
                        .iter()
                        .chain(&change.new)
                        .filter_map(|object| object.downcast_ref::<Pod>())
                    {
                        let node = pod.spec.as_ref().map_or("", |spec| &spec.node_name);
                        if let Some(notify) = wakeups.get(node) {
                            notify.notify_waiters();
                        }
                    }
                }
                ("nodes", "") => {
                    if let Some(notify) = wakeups.get(&change.key.name) {
                        notify.notify_waiters();
                    }
                }
                ("volumeattachments", "storage.k8s.io") => {
                    let attachments = change.old.iter().chain(&change.new);
                    for attachment in attachments.filter_map(|object| object.downcast_ref::<VolumeAttachment>()) {
                        let node = attachment.spec.as_ref().map_or("", |spec| &spec.node_name);
                        if let Some(notify) = wakeups.get(node) {
                            notify.notify_waiters();
                        }
                    }
                }
                ("csidrivers", "storage.k8s.io") | ("clustertrustbundles", "certificates.k8s.io") => {
                    wakeups.values().for_each(|notify| notify.notify_waiters());
                }
                _ => {}
            }
        }
    }
}

#[async_trait::async_trait]
impl Finder for WorldCache {
    async fn find(
        &self,
        info: &KindInfo,
        namespace: &str,
        selection: &Selection,
        revision: Revision,
        most: usize,
    ) -> Option<Found> {
        self.shows_soon(revision).await?;
        self.read(|world| {
            let keys = world.candidates(info, namespace, selection.labels(), selection.fields(), most)?;
            Some(Found {
                revision: world.revision(),
                keys,
            })
        })
    }

    async fn last_pod_ranges(&self, settings: &NetworkSettings, revision: Revision) -> Option<BTreeSet<Claim>> {
        self.shows_soon(revision).await?;
        Some(self.read(|world| claims::last_pod_ranges(world, settings)))
    }

    fn balanced_ports(&self, own: &ObjectKey) -> BTreeSet<Claim> {
        self.read(|world| claims::balanced_ports(world, own))
    }

    fn addresses_in_slices(&self, service: &ObjectKey, port: &str, seed: u64) -> Vec<(EndpointAddress, i32)> {
        self.read(|world| world.ready_addresses(service, port, seed, PROXY_ENDPOINTS_TRIED_MAX))
    }

    fn footprint_bytes(&self, namespace: &str) -> usize {
        self.footprints().of(namespace)
    }

    fn mirror_pod_count(&self, node: &str) -> usize {
        self.read(|world| world.pods_on_node(node).filter(|pod| pods::is_mirror(pod)).count())
    }
}

/// Returns the nodes whose pods use a changed claim or volume, and those that must remove a volume.
fn nodes_of_volumes(world: &World, changes: &[Arc<Change>]) -> BTreeSet<String> {
    let mut nodes = BTreeSet::new();
    for change in changes {
        let mut claims = BTreeSet::new();
        if change.of::<PersistentVolumeClaim>().is_some() {
            claims.insert(change.key.clone());
        } else if let Some((old, new)) = change.of::<PersistentVolume>() {
            for volume in [old, new].into_iter().flatten() {
                claims.extend(storage::claim_key_of(volume));
                nodes.extend(storage::node_to_remove_from(volume).map(str::to_owned));
            }
        }
        for claim in claims {
            let pods = world.pods_using_claim(&claim).map(pods::spec);
            nodes.extend(pods.map(|spec| spec.node_name.clone()));
        }
    }
    nodes
}

/// Returns the nodes that use a changed secret or ConfigMap.
fn nodes_of_configuration(world: &World, changes: &[Arc<Change>]) -> BTreeSet<String> {
    let mut nodes = BTreeSet::new();
    let mut secrets = BTreeSet::new();
    for change in changes {
        let kind = if change.of::<Secret>().is_some() {
            secrets.insert(&change.key);
            ConfigurationKind::Secret
        } else if change.of::<ConfigMap>().is_some() {
            ConfigurationKind::ConfigMap
        } else {
            continue;
        };
        nodes.extend(world.nodes_using(kind, change.key.clone()).map(str::to_owned));
    }
    if !secrets.is_empty() {
        // A storage driver's secret is usually in the driver's namespace.
        let uses_one = |volume: &&PersistentVolume| {
            storage::csi_source(volume)
                .is_some_and(|source| storage::secrets_on_node(source).any(|secret| secrets.contains(&secret)))
        };
        let volumes = world.list::<PersistentVolume>("").filter(uses_one);
        for claim in volumes.filter_map(storage::claim_key_of) {
            let pods = world.pods_using_claim(&claim).map(pods::spec);
            nodes.extend(pods.map(|spec| spec.node_name.clone()));
        }
    }
    nodes
}

async fn list_all(kv: &dyn Kv, range: &KeyRange) -> Result<(Vec<Mutation>, Footprints, Revision), KvError> {
    let mut footprints = Footprints::default();
    let mut listed = Vec::new();
    let mut kinds = Catalogue::default();
    // Objects whose definition may come later.
    let mut unknown = Vec::new();
    let mut pages = RangePages::new(kv, range.clone(), Consistency::Serializable);
    while let Some(page) = pages.next().await? {
        for kv in page {
            footprints.add(&kv);
            match observed(&kv, &kinds) {
                Some(mutation) => {
                    if let Mutation::Put(object) = &mutation
                        && let Some(definition) = object.downcast_ref::<CustomResourceDefinition>()
                    {
                        kinds = kinds.after(&object.key().name, Some(definition)).unwrap_or(kinds);
                    }
                    listed.push(mutation);
                }
                None => unknown.push(kv),
            }
        }
    }
    listed.extend(unknown.iter().filter_map(|kv| observed(kv, &kinds)));
    Ok((listed, footprints, pages.revision()))
}

/// Converts a stored value to a change of the world. An object that cannot be decoded still exists: a later version of
/// Trireme may have written it, and the objects that it owns must not be deleted as orphans.
fn observed(kv: &KeyValue, kinds: &Catalogue) -> Option<Mutation> {
    let (ops, key) = named(kv, kinds)?;
    match Stored::new(ops, key.clone(), kv.value.clone(), kv.mod_revision).decode() {
        Ok(mut object) => {
            take_excerpt(&mut *object);
            // The copy saves memory: the decoder allocates room for four elements in each list, which for containers
            // and volumes is more than the rest of a pod.
            Some(Mutation::Put(Arc::from(object.clone_object())))
        }
        Err(error) => {
            tracing::error!(key = %String::from_utf8_lossy(&kv.key), %error, "cannot decode a stored object");
            Some(Mutation::Unreadable { info: ops.info(), key })
        }
    }
}

/// Converts a change of a pod whose spec is unchanged. The world's spec is reused, and only the rest is decoded.
fn with_spec_as_it_was(world: &World, event: &Event) -> Option<Mutation> {
    let before = event.prev_kv.as_ref()?;
    let stored = Stored::of_key_value(&event.kv).filter(|stored| trireme_kinds::is_same(stored.kind(), &Pod::INFO))?;
    let old = world.get::<Pod>(stored.key())?;
    let shown: Result<Revision, _> = Object::metadata(old).resource_version.parse();
    if shown != Ok(before.mod_revision) {
        return None;
    }
    let rest = parts::without_same(&event.kv.value, &before.value, *SPEC_NUMBER)?;
    let mut pod = stored.decode_part(rest.into()).ok()?;
    take_excerpt(&mut *pod);
    let mut pod = pod.clone_object();
    pod.downcast_mut::<Pod>()?.spec.clone_from(&old.spec);
    Some(Mutation::Put(Arc::from(pod)))
}

/// Field number of a pod's spec.
static SPEC_NUMBER: LazyLock<u32> = LazyLock::new(|| {
    let pod = schema::kind("", "v1", "Pod");
    let spec = pod.and_then(|pod| pod.field("spec"));
    spec.map(|spec| spec.number).expect("pods have specs")
});

/// Returns group, plural and key of the changed object.
fn identity(mutation: &Mutation) -> (&'static str, &'static str, ObjectKey) {
    match mutation {
        Mutation::Put(object) => (object.info().group, object.info().plural, object.key()),
        Mutation::Remove { info, key } | Mutation::Unreadable { info, key } => (info.group, info.plural, key.clone()),
    }
}

fn removal(kv: &KeyValue, kinds: &Catalogue) -> Option<Mutation> {
    let (ops, key) = named(kv, kinds)?;
    Some(Mutation::Remove { info: ops.info(), key })
}

fn named(kv: &KeyValue, kinds: &Catalogue) -> Option<(&'static dyn KindOps, ObjectKey)> {
    kinds.parse_storage_key(std::str::from_utf8(&kv.key).ok()?)
}

#[cfg(test)]
mod starting_tests;

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trireme_proto::json::{decode_value, encode_value};

    use super::*;

    fn version(pod: &Value, mod_revision: Revision) -> KeyValue {
        let pod: Pod = decode_value(pod).expect("a pod").value;
        KeyValue {
            key: trireme_kinds::storage_key(&Pod::INFO, &ObjectKey::new("shop", "web")).into(),
            value: pod.to_protobuf(),
            create_revision: 1,
            mod_revision,
            version: mod_revision,
            lease: 0,
        }
    }

    fn json_of(mutation: Mutation) -> Value {
        let Mutation::Put(object) = mutation else {
            panic!("a pod is there")
        };
        encode_value(object.downcast_ref::<Pod>().expect("a pod")).expect("JSON")
    }

    /// Checks if the pod takes over the spec that the world has. In both cases it equals the decoded pod.
    fn check(changed: &Value, shown: Revision, takes_over: bool) {
        let (before, after) = (version(&pod(), 7), version(changed, 8));
        let mut world = World::new();
        world.apply(
            observed(&version(&pod(), shown), &Catalogue::default()).expect("a pod"),
            shown,
        );
        let event = Event {
            kind: EventKind::Put,
            kv: after.clone(),
            prev_kv: Some(before),
        };
        let taken = with_spec_as_it_was(&world, &event);
        assert_eq!(taken.is_some(), takes_over, "{changed}");
        if let Some(taken) = taken {
            assert_eq!(
                json_of(taken),
                json_of(observed(&after, &Catalogue::default()).expect("a pod")),
                "{changed}"
            );
        }
    }

    fn pod() -> Value {
        json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"}, "managedFields": [{"manager": "m"}]},
            "spec": {
                "nodeName": "n1",
                "containers": [{"name": "main", "image": "web:1", "ports": [{"containerPort": 80}]}],
                "volumes": [{"name": "scratch", "emptyDir": {}}],
            },
            "status": {"phase": "Pending"},
        })
    }

    #[test]
    fn a_spec_that_did_not_change_is_taken_over() {
        let changed = |pointer: &str, value: Value| {
            let mut changed = pod();
            *changed.pointer_mut(pointer).expect("a value") = value;
            changed
        };
        check(&pod(), 7, true);
        check(&changed("/metadata/labels/app", "shop".into()), 7, true);
        check(&changed("/metadata/managedFields", json!([])), 7, true);
        check(
            &changed("/status", json!({"phase": "Running", "podIP": "10.0.0.1"})),
            7,
            true,
        );
        check(&changed("/spec/nodeName", "n2".into()), 7, false);
        check(&changed("/spec/containers/0/image", "web:2".into()), 7, false);
        check(&changed("/spec", json!(null)), 7, false);
        // The world shows another version than the one that the change was made from.
        check(&changed("/status/phase", "Running".into()), 6, false);
    }
}
