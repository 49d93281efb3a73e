//! Devices that plugins offer, such as graphics cards (device plugins, `v1beta1`).
//!
//! `book` counts devices and decides who gets which, `checkpoint` keeps that on the disk, and `registration` takes new plugins.
//! A running container keeps its devices whatever happens to their plugin.

mod book;
mod checkpoint;
mod registration;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use book::{Choice, DeviceBook, DeviceCount, Grant, GrantKey};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use trireme_node_base::kubelet_directory::KubeletDirectory;
use trireme_node_base::limits;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_node_base::resources::{MILLI_PER_UNIT, container_limits};
use trireme_proto::api::core::v1::{Container, Pod};
use trireme_proto::plugins::devices::device_plugin_client::DevicePluginClient;
use trireme_proto::plugins::devices::{
    AllocateRequest, ContainerAllocateRequest, ContainerAllocateResponse, ContainerPreferredAllocationRequest,
    Device as ListedDevice, DevicePluginOptions, Empty, PreStartContainerRequest, PreferredAllocationRequest,
};
use trireme_runtime::{ContainerConfig, Device, Mount, Propagation};

use super::Changes;
use super::registry::told;
use super::socket::channel;

/// Version of the interface that plugins must have.
const VERSION: &str = "v1beta1";
/// Plugins that wait to be connected.
const PLUGIN_QUEUE: usize = 16;
/// Name of the mounts that plugins ask for.
const MOUNT_NAME: &str = "device-plugin";

/// Reason for which a container gets no devices.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    /// The pod cannot run on this node.
    #[error("Allocate failed due to {0}, which is unexpected")]
    Refused(String),
    /// It can be tried again.
    #[error("{0}")]
    Unready(String),
}

/// A connected plugin.
#[derive(Clone, Debug)]
struct Plugin {
    client: DevicePluginClient<Channel>,
    options: DevicePluginOptions,
}

/// A plugin that has registered.
#[derive(Debug)]
struct NewPlugin {
    resource: String,
    socket: PathBuf,
    options: Option<DevicePluginOptions>,
}

/// The node's devices. Clones share them.
#[derive(Clone, Debug)]
pub struct Devices {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    directory: KubeletDirectory,
    changes: Changes,
    book: Mutex<DeviceBook>,
    /// By resource. The number tells a plugin from earlier ones.
    plugins: Mutex<BTreeMap<String, (u64, Plugin)>>,
    /// Held while devices are chosen.
    choosing: tokio::sync::Mutex<()>,
    /// Held while the devices of containers are written to the disk.
    saving: tokio::sync::Mutex<()>,
    new_plugins: mpsc::Sender<NewPlugin>,
    waiting: Mutex<Option<mpsc::Receiver<NewPlugin>>>,
}

impl Devices {
    /// Reads what the last agent has given to containers.
    pub(super) fn open(directory: &KubeletDirectory, changes: Changes) -> Self {
        let (new_plugins, waiting) = mpsc::channel(PLUGIN_QUEUE);
        Self {
            shared: Arc::new(Shared {
                directory: directory.clone(),
                changes,
                book: Mutex::new(checkpoint::read(&directory.device_plugins())),
                plugins: Mutex::default(),
                choosing: tokio::sync::Mutex::default(),
                saving: tokio::sync::Mutex::default(),
                new_plugins,
                waiting: Mutex::new(Some(waiting)),
            }),
        }
    }

    fn book(&self) -> MutexGuard<'_, DeviceBook> {
        // No code panics while it holds this lock.
        self.shared.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn plugins(&self) -> MutexGuard<'_, BTreeMap<String, (u64, Plugin)>> {
        // No code panics while it holds this lock.
        self.shared.plugins.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn directory(&self) -> PathBuf {
        self.shared.directory.device_plugins()
    }

    /// Returns the directory of the socket for programs that monitor devices.
    pub(super) fn monitoring_directory(&self) -> PathBuf {
        self.shared.directory.pod_resources()
    }

    // Plugins.

    /// Takes a new plugin. The latest one of a resource counts.
    pub(super) fn register(
        &self,
        resource: &str,
        versions: &[&str],
        socket: PathBuf,
        options: Option<DevicePluginOptions>,
    ) -> Result<(), String> {
        if !versions.contains(&VERSION) {
            let told = versions.join(", ");
            return Err(format!(
                "requested API version {told:?} is not supported by kubelet. Supported version is [{VERSION:?}]"
            ));
        }
        if !is_extended(resource) {
            return Err(format!("the ResourceName {resource:?} is invalid"));
        }
        let plugin = NewPlugin {
            resource: resource.to_owned(),
            socket,
            options,
        };
        let queued = self.shared.new_plugins.try_send(plugin);
        queued.map_err(|_| "too many device plugins register at the same time; try again".to_owned())
    }

    /// Serves plugins while the agent runs.
    pub(super) async fn run(&self) {
        let waiting = self
            .shared
            .waiting
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let Some(mut waiting) = waiting else { return };
        let connect = async {
            let mut connections = JoinSet::new();
            let mut number = 0;
            loop {
                tokio::select! {
                    Some(plugin) = waiting.recv() => {
                        number += 1;
                        let devices = self.clone();
                        connections.spawn(async move { devices.follow(number, plugin).await });
                    }
                    Some(_) = connections.join_next() => {}
                    else => return,
                }
            }
        };
        tokio::join!(connect, registration::run(self.clone()));
    }

    /// Follows the devices of a plugin until it ends, or until another plugin has taken its place.
    async fn follow(&self, number: u64, plugin: NewPlugin) {
        let NewPlugin {
            resource,
            socket,
            options,
        } = plugin;
        let message = self.list(number, &resource, &socket, options).await;
        tracing::warn!(resource, message, "a device plugin has ended");
        if !self.is_latest(number, &resource) || !self.book().knows(&resource) {
            return;
        }
        self.plugins().remove(&resource);
        self.book().lose_plugin(&resource);
        self.shared.changes.note();
        tokio::time::sleep(limits::DEVICE_PLUGIN_GRACE).await;
        if !self.plugins().contains_key(&resource) {
            self.book().set_devices(&resource, Vec::new());
            self.shared.changes.note();
        }
    }

    fn is_latest(&self, number: u64, resource: &str) -> bool {
        let latest = self.plugins().get(resource).map(|(latest, _)| *latest);
        latest.is_none_or(|latest| latest == number)
    }

    /// Receives the list of a plugin's devices again and again. Returns the reason for its end.
    async fn list(&self, number: u64, resource: &str, socket: &Path, options: Option<DevicePluginOptions>) -> String {
        let mut client = DevicePluginClient::new(channel(socket));
        let options = match options {
            Some(options) => options,
            None => match told(client.get_device_plugin_options(Empty {})).await {
                Ok(options) => options,
                Err(message) => return message,
            },
        };
        let mut lists = match told(client.list_and_watch(Empty {})).await {
            Ok(lists) => lists,
            Err(message) => return message,
        };
        tracing::info!(resource, "registered a device plugin");
        let plugin = Plugin { client, options };
        loop {
            let list = match lists.message().await {
                Ok(Some(list)) => list,
                Ok(None) => return "it closed its list of devices".to_owned(),
                Err(status) => return status.message().to_owned(),
            };
            if !self.set_devices((number, &plugin), resource, list.devices) {
                return "another plugin has taken its place".to_owned();
            }
            self.shared.changes.note();
        }
    }

    /// Takes a plugin's list of devices. Returns false if there is a newer plugin.
    fn set_devices(&self, (number, plugin): (u64, &Plugin), resource: &str, devices: Vec<ListedDevice>) -> bool {
        let mut plugins = self.plugins();
        if plugins.get(resource).is_some_and(|(latest, _)| *latest > number) {
            return false;
        }
        // A plugin without a list would seem to have no devices, and pods would be refused.
        self.book().set_devices(resource, devices);
        plugins.insert(resource.to_owned(), (number, plugin.clone()));
        true
    }

    // Containers.

    /// Returns the numbers of devices by resource.
    pub fn counts(&self) -> BTreeMap<String, DeviceCount> {
        self.book().counts()
    }

    /// Returns the uids of the pods that have devices.
    pub fn holders(&self) -> BTreeSet<String> {
        self.book().grants.keys().map(|key| key.uid.clone()).collect()
    }

    /// Frees the devices of a pod that has ended.
    pub fn release(&self, uid: &str) -> bool {
        self.book().release(uid)
    }

    /// Writes the devices of all containers to the disk.
    pub async fn save(&self) -> std::io::Result<()> {
        // Read the book after the wait, so that an older state never replaces a newer one.
        let _saving = self.shared.saving.lock().await;
        let (book, directory) = (self.book().clone(), self.directory());
        let written = trireme_task::spawn_blocking(move || checkpoint::write(&directory, &book));
        written.await.unwrap_or_else(|error| Err(std::io::Error::other(error)))
    }

    /// Gives a container its devices, and adds what it needs for them. A container that starts again keeps those that it had.
    pub async fn provide(
        &self,
        identity: &PodIdentity,
        (pod, container): (&Pod, &Container),
        config: &mut ContainerConfig,
    ) -> Result<(), DeviceError> {
        for (resource, amount) in container_limits(container) {
            let count = usize::try_from(amount / MILLI_PER_UNIT).unwrap_or(0);
            if count == 0 || !self.book().knows(&resource) {
                continue;
            }
            let key = GrantKey {
                uid: identity.uid.clone(),
                container: container.name.clone(),
                resource,
            };
            let known = self.book().grants.get(&key).cloned();
            let grant = match known {
                Some(grant) => grant,
                None => self.choose(pod, key.clone(), count).await?,
            };
            self.prepare_start(&key, &grant).await?;
            add_settings(config, grant.settings, &self.shared.directory);
        }
        Ok(())
    }

    fn plugin(&self, resource: &str) -> Result<Plugin, DeviceError> {
        let found = self.plugins().get(resource).map(|(_, plugin)| plugin.clone());
        found.ok_or_else(|| DeviceError::Unready(format!("the device plugin of {resource} is not registered")))
    }

    async fn choose(&self, pod: &Pod, key: GrantKey, count: usize) -> Result<Grant, DeviceError> {
        let _choosing = self.shared.choosing.lock().await;
        let mut plugin = self.plugin(&key.resource)?;
        let choice = self.book().choice(pod, &key, count);
        let choice = choice.map_err(|shortage| DeviceError::Refused(shortage.to_string()))?;
        let preferred = if plugin.options.get_preferred_allocation_available {
            preferred(&mut plugin, &choice).await
        } else {
            Vec::new()
        };
        let devices = choice.decide(&preferred);
        let request = AllocateRequest {
            container_requests: vec![ContainerAllocateRequest {
                device_ids: devices.clone(),
            }],
        };
        let allocated = told(plugin.client.allocate(request)).await;
        let allocated = allocated.map_err(|message| DeviceError::Refused(format!("rpc error: {message}")))?;
        let grant = Grant {
            devices,
            settings: allocated.container_responses.into_iter().next().unwrap_or_default(),
        };
        self.book().grants.insert(key.clone(), grant.clone());
        if let Err(error) = self.save().await {
            // Without this record, another container could get the same devices later.
            self.book().grants.remove(&key);
            return Err(DeviceError::Unready(format!(
                "cannot save the devices of containers: {error}"
            )));
        }
        Ok(grant)
    }

    /// Tells the plugin that a container starts, if it wants to know.
    async fn prepare_start(&self, key: &GrantKey, grant: &Grant) -> Result<(), DeviceError> {
        // Without its plugin, a container can start again with what is known.
        let Ok(mut plugin) = self.plugin(&key.resource) else {
            return Ok(());
        };
        if !plugin.options.pre_start_required {
            return Ok(());
        }
        let request = PreStartContainerRequest {
            device_ids: grant.devices.clone(),
        };
        let prepared = told(plugin.client.pre_start_container(request)).await;
        let prepared = prepared.map(drop);
        prepared.map_err(|message| DeviceError::Unready(format!("device plugin PreStartContainer failed: {message}")))
    }

    /// Reads all devices and who has them.
    pub(super) fn read<R>(&self, read: impl FnOnce(&DeviceBook) -> R) -> R {
        read(&self.book())
    }
}

/// Returns true for the name of a resource that plugins can offer.
fn is_extended(resource: &str) -> bool {
    let Some((domain, name)) = resource.split_once('/') else {
        return false;
    };
    let is_reserved = domain == "kubernetes.io" || domain.ends_with(".kubernetes.io");
    !domain.is_empty() && !name.is_empty() && !name.contains('/') && !is_reserved && !domain.starts_with("requests.")
}

/// Asks a plugin which of the possible devices are best. Without an answer, any are good.
async fn preferred(plugin: &mut Plugin, choice: &Choice) -> Vec<String> {
    let all = choice.own.iter().chain(&choice.free);
    let request = ContainerPreferredAllocationRequest {
        available_device_ids: all.cloned().collect(),
        must_include_device_ids: choice.own.iter().take(choice.count).cloned().collect(),
        allocation_size: i32::try_from(choice.count).unwrap_or(i32::MAX),
    };
    let request = PreferredAllocationRequest {
        container_requests: vec![request],
    };
    match told(plugin.client.get_preferred_allocation(request)).await {
        Ok(answer) => {
            let first = answer.container_responses.into_iter().next();
            first.unwrap_or_default().device_ids
        }
        Err(message) => {
            tracing::warn!(message, "a device plugin does not say which devices it prefers");
            Vec::new()
        }
    }
}

/// Adds what a plugin wants for a container. The pod's own settings take precedence.
fn add_settings(config: &mut ContainerConfig, settings: ContainerAllocateResponse, directory: &KubeletDirectory) {
    config.env.splice(0..0, settings.envs);
    config.mounts.extend(settings.mounts.into_iter().map(|mount| Mount {
        recursive_read_only: false,
        volume: MOUNT_NAME.to_owned(),
        container_path: mount.container_path,
        host_path: directory.on_host(Path::new(&mount.host_path)),
        sub_path: PathBuf::new(),
        read_only: mount.read_only,
        propagation: Propagation::None,
    }));
    config.devices.extend(settings.devices.into_iter().map(|device| Device {
        container_path: device.container_path,
        host_path: device.host_path.into(),
        permissions: device.permissions,
    }));
    config
        .cdi_devices
        .extend(settings.cdi_devices.into_iter().map(|device| device.name));
    config.annotations.extend(settings.annotations);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_offer_resources_of_other_domains() {
        for (resource, expected) in [
            ("example.com/gpu", true),
            ("gpu", false),
            ("kubernetes.io/gpu", false),
            ("node.kubernetes.io/gpu", false),
            ("example.com/", false),
            ("requests.example.com/gpu", false),
        ] {
            assert_eq!(is_extended(resource), expected, "{resource}");
        }
    }

    #[test]
    fn the_pods_own_variables_count_more() {
        let mut config = ContainerConfig {
            env: vec![("GPU".to_owned(), "mine".to_owned())],
            ..ContainerConfig::default()
        };
        let settings = ContainerAllocateResponse {
            envs: BTreeMap::from([("GPU".to_owned(), "0".to_owned())]),
            ..ContainerAllocateResponse::default()
        };
        add_settings(&mut config, settings, &KubeletDirectory::new(PathBuf::from("/data")));
        assert_eq!(config.env.last().unwrap().1, "mine", "later variables win");
    }
}
