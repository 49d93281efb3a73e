//! Volumes of storage drivers (CSI): has them mounted for pods, and unmounted afterwards.
//!
//! `volume` decides what a pod needs, `records` remembers what drivers were asked for, and `driver` makes the calls. The kernel's
//! table of mounts tells what is mounted. Every step can be repeated, so an agent that was killed in the middle leaves nothing
//! that the next one cannot finish or undo.

mod driver;
mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use driver::{StorageDriver, Use};
use records::{Published, Records};
use serde_json::json;
use tokio::sync::OwnedMutexGuard;
use trireme_node_base::events::PodEvent;
use trireme_node_base::kubelet_directory::{KubeletDirectory, STANDARD};
use trireme_node_base::mounts::is_mount_point;
use trireme_node_base::paths::{Layout, UnsafePath};
use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_client::event_recorder::EventRecorder;
use trireme_pod::volumes::csi::{DriverVolume, SecretKey, TOKENS};
use trireme_pod::{NodeFacts, References};
use trireme_proto::api::core::v1::Pod;
use trireme_proto::api::meta::v1::ObjectMeta;
use trireme_proto::api::storage::v1::{CsiNode, CsiNodeSpec};
use trireme_proto::plugins::csi::node_service_capability::rpc::Type as Ability;
use trireme_proto::plugins::registration::PluginInfo;
use trireme_proto::v1::ExpandedClaim;
use trireme_runtime::disk_usage::FileSystem;

use super::Changes;
use crate::sub_path;
use crate::tokens::Tokens;

/// Directory of a volume that is mounted for all pods, below its own.
const STAGING: &str = "globalmount";

/// The node's storage drivers and their volumes. Clones share them.
#[derive(Clone, Debug)]
pub struct CsiVolumes {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    layout: Layout,
    changes: Changes,
    records: Mutex<Records>,
    state: Mutex<State>,
    /// Held while a driver works on a volume, by the volume's name on the node.
    turns: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

#[derive(Debug, Default)]
struct State {
    drivers: BTreeMap<String, StorageDriver>,
    /// All drivers that were there at the start have been asked.
    is_complete: bool,
    /// Volumes that are or may be mounted, as the status of the node lists them.
    in_use: BTreeSet<String>,
    /// Places where a driver has mounted something in the life of this agent. False for a driver that only makes files there.
    served: BTreeMap<PathBuf, bool>,
    /// Claims whose file systems have grown, and that are not reported yet.
    expanded: Vec<ExpandedClaim>,
}

/// A pod that needs its volumes.
pub struct MountOrder<'a> {
    /// The Pod object.
    pub pod: &'a Pod,
    /// Identity of the pod.
    pub identity: &'a PodIdentity,
    /// Objects that the pod references, such as Secrets.
    pub references: &'a References,
    /// Properties of the pod's node.
    pub node: &'a NodeFacts,
    /// Source of ServiceAccount tokens.
    pub tokens: &'a Tokens,
    /// Records the pod's events.
    pub events: &'a EventRecorder,
}

impl CsiVolumes {
    /// Reads the records of earlier agents.
    pub(super) fn open(layout: &Layout, changes: Changes) -> Self {
        let records = Records::read(layout.kubelet());
        let state = State {
            in_use: records.names_on_node(),
            ..State::default()
        };
        Self {
            shared: Arc::new(Shared {
                layout: layout.clone(),
                changes,
                records: Mutex::new(records),
                state: Mutex::new(state),
                turns: Mutex::default(),
            }),
        }
    }

    pub(super) fn directory(&self) -> &KubeletDirectory {
        self.shared.layout.kubelet()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No code panics while it holds this lock.
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        // A change that panics has not been noted.
        self.shared.records.lock().unwrap_or_else(PoisonError::into_inner)
    }

    // Drivers.

    /// Registers a driver that was found on a socket. The latest one of a name counts.
    pub(super) async fn register(&self, info: &PluginInfo, socket: &Path) -> Result<(), String> {
        let driver = StorageDriver::connect(info, socket, self.directory()).await?;
        tracing::info!(driver = info.name, "registered a storage driver");
        self.state().drivers.insert(info.name.clone(), driver);
        self.shared.changes.note();
        Ok(())
    }

    /// Forgets the driver that has registered on a socket.
    pub(super) fn unregister(&self, socket: &Path) {
        let mut state = self.state();
        let count = state.drivers.len();
        state.drivers.retain(|_, driver| driver.registration != socket);
        let has_changed = state.drivers.len() < count;
        drop(state);
        if has_changed {
            tracing::info!(socket = %socket.display(), "a storage driver has ended");
            self.shared.changes.note();
        }
    }

    /// Notes that all drivers that were there at the start have been asked.
    pub(super) fn mark_complete(&self) {
        if !std::mem::replace(&mut self.state().is_complete, true) {
            self.shared.changes.note();
        }
    }

    /// Returns the drivers for the cluster, with the node's place as labels. `None` while drivers of the last agent may still
    /// register.
    pub fn csi_node(&self) -> Option<CsiNode> {
        let state = self.state();
        let drivers = state.drivers.values();
        let described = CsiNode {
            metadata: Some(ObjectMeta {
                labels: drivers.clone().flat_map(StorageDriver::place).collect(),
                ..ObjectMeta::default()
            }),
            spec: Some(CsiNodeSpec {
                drivers: drivers.map(StorageDriver::entry).collect(),
            }),
        };
        state.is_complete.then_some(described)
    }

    fn driver(&self, name: &str) -> Result<StorageDriver, String> {
        let found = self.state().drivers.get(name).cloned();
        found.ok_or_else(|| format!("driver name {name} not found in the list of registered CSI drivers"))
    }

    // Volumes.

    /// Returns the volumes that are or may be mounted, as the status of the node lists them.
    pub fn in_use(&self) -> BTreeSet<String> {
        self.state().in_use.clone()
    }

    /// Returns the pods with mounted volumes that are not among the known ones.
    pub fn unknown_pods(&self, known: &BTreeSet<String>) -> Vec<String> {
        let records = self.records();
        records.pods().filter(|uid| !known.contains(*uid)).cloned().collect()
    }

    /// Returns the claims whose file systems have grown since the last call.
    pub fn take_expanded(&self) -> Vec<ExpandedClaim> {
        std::mem::take(&mut self.state().expanded)
    }

    /// Changes the records, in a thread that can wait for the disk.
    async fn record<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Records) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let volumes = self.clone();
        let changed = trireme_task::spawn_blocking(move || {
            let mut records = volumes.records();
            let changed = change(&mut records);
            // Still under the lock, so that an older list never replaces a newer one.
            let in_use = records.names_on_node();
            let has_changed = volumes.state().in_use != in_use;
            if has_changed {
                volumes.state().in_use = in_use;
                volumes.shared.changes.note();
            }
            changed
        });
        let changed = changed.await.map_err(|error| error.to_string())?;
        changed.map_err(|error| format!("cannot keep the volume's record: {error}"))
    }

    /// Waits until no other task works on a volume.
    async fn turn(&self, name_on_node: String) -> OwnedMutexGuard<()> {
        let turn = {
            let mut turns = self.shared.turns.lock().unwrap_or_else(PoisonError::into_inner);
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            Arc::clone(turns.entry(name_on_node).or_default())
        };
        turn.lock_owned().await
    }

    /// Returns true if a driver has served this place and its work still stands.
    fn is_served(&self, place: &Path) -> bool {
        let was_mounted = self.state().served.get(place).copied();
        was_mounted.is_some_and(|was_mounted| !was_mounted || is_mount_point(place).unwrap_or(true))
    }

    /// Returns the places of a pod's volumes that no driver serves at present.
    pub fn unserved(&self, pod: &Pod, identity: &PodIdentity, references: &References) -> Vec<PathBuf> {
        let volumes = trireme_pod::volumes::csi::of_pod(pod, identity, references).into_iter();
        let places = volumes.filter_map(|volume| {
            self.directory()
                .published(&identity.uid, &volume.name, volume.is_block)
                .ok()
        });
        places
            .filter(|place| !self.is_served(place) && !is_mount_point(place).unwrap_or(true))
            .collect()
    }

    fn note_served(&self, place: &Path) {
        let is_mounted = is_mount_point(place).unwrap_or(false);
        *self.state().served.entry(place.to_owned()).or_default() |= is_mounted;
    }

    /// Has all volumes of a pod mounted. Those that are mounted already stay.
    pub async fn mount(&self, order: &MountOrder<'_>) -> Result<(), String> {
        let volumes = trireme_pod::volumes::csi::of_pod(order.pod, order.identity, order.references);
        let mounts = volumes.iter().map(|volume| async move {
            let mounted = self.mount_one(order, volume).await;
            mounted.map_err(|message| format!("volume {:?}: {message}", volume.name))
        });
        let mounted = futures::future::join_all(mounts).await;
        mounted.into_iter().collect()
    }

    async fn mount_one(&self, order: &MountOrder<'_>, volume: &DriverVolume) -> Result<(), String> {
        volume.check_mode(order.references)?;
        let driver = self.driver(&volume.driver)?;
        let _turn = self.turn(volume.name_on_node()).await;
        let uid = &order.identity.uid;
        let target = self.directory().published(uid, &volume.name, volume.is_block);
        let target = target.map_err(|error| error.to_string())?;
        let (owner, recorded) = (uid.clone(), volume.clone());
        self.record(move |records| records.add_published(&owner, &recorded))
            .await?;
        let group = crate::group_of(order.pod).filter(|_| order.node.mounts_volumes());
        let told_group = group.filter(|_| driver.can(Ability::VolumeMountGroup));
        let attachment = volume.attachment(order.references);
        let status = attachment.and_then(|attachment| attachment.status.as_ref());
        let used = Use {
            capability: volume.capability(driver.can(Ability::SingleNodeMultiWriter), told_group),
            publish_context: status
                .map(|status| status.attachment_metadata.clone())
                .unwrap_or_default(),
            volume_context: volume.attributes.clone(),
            secrets: BTreeMap::new(),
        };
        let is_staged = driver.can(Ability::StageUnstageVolume) && !volume.is_ephemeral;
        let staging = is_staged.then(|| self.staging(&volume.driver, &volume.handle));
        let staging = staging.transpose().map_err(|error| error.to_string())?;
        if let Some(staging) = &staging
            && !self.is_served(staging)
        {
            self.stage(order, (&driver, volume), staging, used.clone()).await?;
        }
        if trireme_pod::volumes::csi::republishes(order.references, &volume.driver) || !self.is_served(&target) {
            self.publish(order, (&driver, volume), (staging.as_deref(), &target), used.clone())
                .await?;
        }
        if group.is_some() && told_group.is_none() && volume.belongs_to_group(order.references) {
            self.give_to_group(order, volume, target.clone()).await?;
        }
        if let Some((size, bytes)) = volume.growth(order.references)
            && driver.can(Ability::ExpandVolume)
        {
            let used = Use {
                secrets: secret(order.references, volume.expand_secret.as_ref())?,
                ..used
            };
            let expanded = driver.expand(volume, (staging.as_deref(), &target), (bytes, used));
            match expanded.await {
                Ok(()) => self.note_expansion(order, volume, size),
                // As with the kubelet, the pod runs with the former size.
                Err(error) if error.is_volume_in_use() => {
                    tracing::warn!(volume = volume.name, %error, "the driver cannot expand a mounted volume");
                }
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok(())
    }

    fn staging(&self, driver: &str, handle: &str) -> Result<PathBuf, UnsafePath> {
        Ok(self.directory().staged(driver, handle)?.join(STAGING))
    }

    /// Has a volume mounted for all pods of the node.
    async fn stage(
        &self,
        order: &MountOrder<'_>,
        (driver, volume): (&StorageDriver, &DriverVolume),
        staging: &Path,
        used: Use,
    ) -> Result<(), String> {
        let used = Use {
            secrets: secret(order.references, volume.stage_secret.as_ref())?,
            ..used
        };
        let recorded = volume.clone();
        self.record(move |records| records.add_staged(&recorded)).await?;
        make_directory(staging)?;
        let staged = driver.stage(volume, staging, used).await;
        staged.map_err(|error| error.to_string())?;
        self.note_served(staging);
        Ok(())
    }

    /// Has a volume mounted for the pod.
    async fn publish(
        &self,
        order: &MountOrder<'_>,
        (driver, volume): (&StorageDriver, &DriverVolume),
        (staging, target): (Option<&Path>, &Path),
        used: Use,
    ) -> Result<(), String> {
        let references = order.references;
        let mut used = Use {
            volume_context: volume.context(references, order.identity, order.pod),
            secrets: secret(references, volume.publish_secret.as_ref())?,
            ..used
        };
        if let Some(tokens) = tokens(order, &volume.driver).await? {
            let spec = trireme_pod::volumes::csi::driver_spec(references, &volume.driver);
            let are_secrets = spec.and_then(|spec| spec.service_account_token_in_secrets);
            let place = if are_secrets == Some(true) {
                &mut used.secrets
            } else {
                &mut used.volume_context
            };
            place.insert(TOKENS.to_owned(), tokens);
        }
        // The driver makes the place itself.
        make_directory(target.parent().unwrap_or(target))?;
        let published = driver.publish(volume, (staging, target), used).await;
        published.map_err(|error| error.to_string())?;
        let astray = self.directory().in_pods(target);
        if is_mount_point(&astray).unwrap_or(false) && !is_mount_point(target).unwrap_or(true) {
            return Err(format!(
                "the driver has mounted it at {} of the machine, where the pod does not see it; start the agent with --kubelet-dir {STANDARD}",
                astray.display()
            ));
        }
        self.note_served(target);
        Ok(())
    }

    async fn give_to_group(
        &self,
        order: &MountOrder<'_>,
        volume: &DriverVolume,
        target: PathBuf,
    ) -> Result<(), String> {
        let directory = self.shared.layout.pod(&order.identity.uid);
        let directory = directory.map_err(|error| error.to_string())?;
        let (pod, name) = (order.pod.clone(), volume.volume.clone());
        let given = trireme_task::spawn_blocking(move || crate::give_once(&pod, (&directory, &name), &target));
        let given = given.await.map_err(|error| error.to_string())?;
        given.map_err(|error| format!("cannot give the volume to the pod's group: {error}"))
    }

    fn note_expansion(&self, order: &MountOrder<'_>, volume: &DriverVolume, size: String) {
        let message = format!("MountVolume.NodeExpandVolume succeeded for volume {:?}", volume.name);
        let event = PodEvent::normal("FileSystemResizeSuccessful", message);
        order.events.tell(order.identity, event);
        let claim = volume
            .claim
            .as_ref()
            .and_then(|key| Some((key, order.references.claims.get(key)?)));
        if let Some(((namespace, name), claim)) = claim {
            self.state().expanded.push(ExpandedClaim {
                namespace: namespace.clone(),
                name: name.clone(),
                uid: claim.metadata.as_ref().map(|meta| meta.uid.clone()).unwrap_or_default(),
                capacity: size,
            });
            self.shared.changes.note();
        }
    }

    /// Has all volumes of a pod unmounted. Fails if something is still mounted afterwards.
    pub async fn release(&self, uid: &str) -> Result<(), String> {
        let volumes = self.records().of_pod(uid);
        if volumes.is_empty() {
            return Ok(());
        }
        // Containers had parts of the volumes mounted separately. These would keep the file systems busy.
        let directory = self.shared.layout.pod(uid).map_err(|error| error.to_string())?;
        let parts = trireme_task::spawn_blocking(move || sub_path::unmount(&directory));
        let parts = parts.await.map_err(|error| error.to_string())?;
        parts.map_err(|error| error.to_string())?;
        let mut outcome = Ok(());
        for volume in volumes {
            let released = self.release_one(uid, &volume).await;
            let released = released.map_err(|message| format!("volume {:?}: {message}", volume.name));
            outcome = outcome.and(released);
        }
        outcome
    }

    async fn release_one(&self, uid: &str, volume: &Published) -> Result<(), String> {
        let driver = self.driver(&volume.driver)?;
        let name = trireme_pod::volumes::csi::name_on_node(&volume.driver, &volume.handle);
        let _turn = self.turn(name).await;
        let target = self.directory().published(uid, &volume.name, volume.is_block);
        let target = target.map_err(|error| error.to_string())?;
        self.state().served.remove(&target);
        let unpublished = driver.unpublish(&volume.handle, &target).await;
        end_place(&target, unpublished)?;
        if let Some(directory) = target.parent().filter(|_| volume.is_block) {
            // Other pods may have devices there.
            let _ = std::fs::remove_dir(directory);
        }
        let surplus = self.records().surplus(uid, volume);
        if let Some(staged) = surplus {
            let staging = self.staging(&staged.driver, &staged.handle);
            let staging = staging.map_err(|error| error.to_string())?;
            self.state().served.remove(&staging);
            let unstaged = driver.unstage(&staged.handle, &staging).await;
            end_place(&staging, unstaged)?;
            self.record(move |records| records.remove_staged(&staged)).await?;
        }
        // Without this record nothing would undo the steps above, so it goes last.
        let (uid, name) = (uid.to_owned(), volume.name.clone());
        self.record(move |records| records.remove_published(&uid, &name)).await
    }

    /// Measures a pod's volume. Returns `None` if it belongs to no driver, or if its driver does not measure.
    pub async fn measure(&self, uid: &str, place: &Path) -> Option<FileSystem> {
        let volumes = self.records().of_pod(uid);
        let is_at = |volume: &Published| {
            let target = self.directory().published(uid, &volume.name, volume.is_block);
            target.is_ok_and(|target| target == place)
        };
        let volume = volumes.into_iter().find(is_at)?;
        let driver = self.driver(&volume.driver).ok()?;
        driver.measure(&volume.handle, place).await
    }
}

/// Returns the content of a secret for a driver.
fn secret(references: &References, key: Option<&SecretKey>) -> Result<BTreeMap<String, String>, String> {
    let Some(key) = key else {
        return Ok(BTreeMap::new());
    };
    let (namespace, name) = key;
    let missing = || format!("fetching secret {namespace}/{name} failed: secrets {name:?} not found");
    let secret = references.secret(namespace, name).map_err(|problem| problem.0)?;
    let secret = secret.ok_or_else(missing)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(secret
        .data
        .iter()
        .map(|(key, value)| (key.clone(), text(value)))
        .collect())
}

/// Returns the tokens of the pod's service account that a driver wants, as JSON.
async fn tokens(order: &MountOrder<'_>, driver: &str) -> Result<Option<String>, String> {
    let spec = trireme_pod::volumes::csi::driver_spec(order.references, driver);
    let wanted = spec.map_or(&[][..], |spec| &spec.token_requests);
    if wanted.is_empty() {
        return Ok(None);
    }
    let mut tokens = serde_json::Map::new();
    for request in wanted {
        let properties = (request.audience.clone(), request.expiration_seconds.unwrap_or(0));
        let (token, expires_at) = order.tokens.get(order.identity, &properties).await?;
        let expires_at = jiff::Timestamp::from_second(expires_at).unwrap_or_default();
        let token = json!({"token": token, "expirationTimestamp": expires_at.to_string()});
        tokens.insert(request.audience.clone(), token);
    }
    Ok(Some(serde_json::Value::Object(tokens).to_string()))
}

fn make_directory(path: &Path) -> Result<(), String> {
    // A volume that was mounted for an earlier agent may not respond, and would block this thread of the event loop.
    if is_mount_point(path).unwrap_or(false) {
        return Ok(());
    }
    std::fs::create_dir_all(path).map_err(|error| format!("cannot make {}: {error}", path.display()))
}

/// Checks that a driver has undone its work at a place, and removes the empty place. Never deletes data.
fn end_place(place: &Path, undone: Result<(), driver::DriverError>) -> Result<(), String> {
    let explain = |error: io::Error| format!("{}: {error}", place.display());
    let is_mounted = is_mount_point(place).map_err(explain)?;
    match undone {
        // The volume was deleted, or this node never had it.
        Err(error) if error.is_unknown_volume() && !is_mounted => {}
        Err(error) => return Err(error.to_string()),
        Ok(()) if is_mounted => return Err(format!("{} is still mounted", place.display())),
        Ok(()) => {}
    }
    let removed = match place.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => std::fs::remove_dir(place),
        Ok(metadata) if metadata.is_file() && metadata.len() > 0 => Err(io::ErrorKind::DirectoryNotEmpty.into()),
        Ok(_) => std::fs::remove_file(place),
        Err(error) => Err(error),
    };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(explain(error)),
        _ => Ok(()),
    }
}
