//! Client of one storage driver.

use crate::plugins::registry::told;
use crate::plugins::socket::channel;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};
use trireme_node_base::kubelet_directory::{KubeletDirectory, STANDARD};
use trireme_node_base::limits;
use trireme_pod::volumes::csi::DriverVolume;
use trireme_proto::api::storage::v1::{CsiNodeDriver, VolumeNodeResources};
use trireme_proto::plugins::csi::node_client::NodeClient;
use trireme_proto::plugins::csi::node_service_capability::rpc::Type as Ability;
use trireme_proto::plugins::csi::node_service_capability::{Rpc, Type as Capability};
use trireme_proto::plugins::csi::volume_usage::Unit;
use trireme_proto::plugins::csi::{
    CapacityRange, NodeExpandVolumeRequest, NodeGetCapabilitiesRequest, NodeGetInfoRequest, NodeGetInfoResponse,
    NodeGetVolumeStatsRequest, NodePublishVolumeRequest, NodeStageVolumeRequest, NodeUnpublishVolumeRequest,
    NodeUnstageVolumeRequest, VolumeCapability,
};
use trireme_proto::plugins::registration::PluginInfo;
use trireme_runtime::disk_usage::FileSystem;

/// Failure of a call to a driver, with the text that a kubelet gives it.
#[derive(Debug, thiserror::Error)]
#[error("rpc error: code = {code:?} desc = {message}")]
pub(super) struct DriverError {
    code: Code,
    message: String,
}

impl DriverError {
    /// True if the driver does not know the volume.
    pub(super) fn is_unknown_volume(&self) -> bool {
        self.code == Code::NotFound
    }

    /// True if the driver cannot expand a volume while it is mounted (CSI 1.9, `NodeExpandVolume` errors).
    pub(super) fn is_volume_in_use(&self) -> bool {
        self.code == Code::FailedPrecondition
    }
}

/// A registered storage driver.
#[derive(Clone, Debug)]
pub(super) struct StorageDriver {
    /// Socket where it registered.
    pub(super) registration: PathBuf,
    client: NodeClient<Channel>,
    abilities: BTreeSet<i32>,
    /// Description of the node.
    info: NodeGetInfoResponse,
    name: String,
    directory: KubeletDirectory,
    /// It runs in a pod that mounts the agent's directory under the standard name.
    is_in_pod: bool,
}

/// Data that a driver gets about a volume in use.
#[derive(Clone, Default)]
pub(super) struct Use {
    pub(super) capability: VolumeCapability,
    /// Data from attaching the volume.
    pub(super) publish_context: BTreeMap<String, String>,
    pub(super) volume_context: BTreeMap<String, String>,
    pub(super) secrets: BTreeMap<String, String>,
}

impl StorageDriver {
    /// Connects to a driver that has registered on a socket, and asks for its description of the node.
    pub(super) async fn connect(
        info: &PluginInfo,
        registration: &Path,
        directory: &KubeletDirectory,
    ) -> Result<Self, String> {
        let is_supported = |version: &String| version.trim_start_matches('v').split('.').next() == Some("1");
        if !info.supported_versions.iter().any(is_supported) {
            return Err(format!(
                "driver {} supports the versions {:?} of CSI, but not version 1",
                info.name, info.supported_versions
            ));
        }
        let mut client = NodeClient::new(channel(&directory.endpoint_of(&info.endpoint, registration)));
        let node = told(client.node_get_info(NodeGetInfoRequest {})).await?;
        if node.node_id.is_empty() {
            return Err(format!("driver {} has no name for this node", info.name));
        }
        let capabilities = told(client.node_get_capabilities(NodeGetCapabilitiesRequest {})).await?;
        let abilities = capabilities.capabilities.into_iter().filter_map(|capability| {
            let ability = capability.r#type?;
            let Capability::Rpc(Rpc { r#type }) = ability;
            Some(r#type)
        });
        Ok(Self {
            registration: registration.to_owned(),
            client,
            abilities: abilities.collect(),
            info: node,
            name: info.name.clone(),
            directory: directory.clone(),
            is_in_pod: Path::new(&info.endpoint).starts_with(STANDARD),
        })
    }

    pub(super) fn can(&self, ability: Ability) -> bool {
        self.abilities.contains(&i32::from(ability))
    }

    /// Returns the driver's entry in the node's CSINode.
    pub(super) fn entry(&self) -> CsiNodeDriver {
        let count = i32::try_from(self.info.max_volumes_per_node).unwrap_or(i32::MAX);
        CsiNodeDriver {
            name: self.name.clone(),
            node_id: self.info.node_id.clone(),
            topology_keys: self.place().keys().cloned().collect(),
            allocatable: (count > 0).then_some(VolumeNodeResources { count: Some(count) }),
        }
    }

    /// Returns the labels that tell the node's place.
    pub(super) fn place(&self) -> BTreeMap<String, String> {
        let topology = self.info.accessible_topology.as_ref();
        topology.map(|topology| topology.segments.clone()).unwrap_or_default()
    }

    /// Returns a path as the driver sees it.
    fn path(&self, path: &Path) -> String {
        let seen = if self.is_in_pod {
            self.directory.in_pods(path)
        } else {
            path.to_owned()
        };
        seen.display().to_string()
    }

    fn optional_path(&self, path: Option<&Path>) -> String {
        path.map(|path| self.path(path)).unwrap_or_default()
    }

    pub(super) async fn stage(&self, volume: &DriverVolume, staging: &Path, used: Use) -> Result<(), DriverError> {
        let request = NodeStageVolumeRequest {
            volume_id: volume.handle.clone(),
            publish_context: used.publish_context,
            staging_target_path: self.path(staging),
            volume_capability: Some(used.capability),
            secrets: used.secrets,
            volume_context: used.volume_context,
        };
        let mut client = self.client.clone();
        finished(client.node_stage_volume(request)).await.map(drop)
    }

    pub(super) async fn publish(
        &self,
        volume: &DriverVolume,
        (staging, target): (Option<&Path>, &Path),
        used: Use,
    ) -> Result<(), DriverError> {
        let request = NodePublishVolumeRequest {
            volume_id: volume.handle.clone(),
            publish_context: used.publish_context,
            staging_target_path: self.optional_path(staging),
            target_path: self.path(target),
            volume_capability: Some(used.capability),
            readonly: volume.is_read_only,
            secrets: used.secrets,
            volume_context: used.volume_context,
        };
        let mut client = self.client.clone();
        finished(client.node_publish_volume(request)).await.map(drop)
    }

    pub(super) async fn unpublish(&self, handle: &str, target: &Path) -> Result<(), DriverError> {
        let request = NodeUnpublishVolumeRequest {
            volume_id: handle.to_owned(),
            target_path: self.path(target),
        };
        let mut client = self.client.clone();
        finished(client.node_unpublish_volume(request)).await.map(drop)
    }

    pub(super) async fn unstage(&self, handle: &str, staging: &Path) -> Result<(), DriverError> {
        let request = NodeUnstageVolumeRequest {
            volume_id: handle.to_owned(),
            staging_target_path: self.path(staging),
        };
        let mut client = self.client.clone();
        finished(client.node_unstage_volume(request)).await.map(drop)
    }

    /// Enlarges the file system of a volume.
    pub(super) async fn expand(
        &self,
        volume: &DriverVolume,
        (staging, target): (Option<&Path>, &Path),
        (bytes, used): (i64, Use),
    ) -> Result<(), DriverError> {
        let request = NodeExpandVolumeRequest {
            volume_id: volume.handle.clone(),
            volume_path: self.path(target),
            capacity_range: Some(CapacityRange {
                required_bytes: bytes,
                limit_bytes: 0,
            }),
            staging_target_path: self.optional_path(staging),
            volume_capability: Some(used.capability),
            secrets: used.secrets,
        };
        let mut client = self.client.clone();
        finished(client.node_expand_volume(request)).await.map(drop)
    }

    /// Measures a mounted volume. Returns `None` if the driver does not.
    pub(super) async fn measure(&self, handle: &str, target: &Path) -> Option<FileSystem> {
        if !self.can(Ability::GetVolumeStats) {
            return None;
        }
        let request = NodeGetVolumeStatsRequest {
            volume_id: handle.to_owned(),
            volume_path: self.path(target),
            staging_target_path: String::new(),
        };
        let mut client = self.client.clone();
        let measured = within(limits::DETAILS_CALL_TIMEOUT, client.node_get_volume_stats(request)).await;
        let mut system = FileSystem::default();
        let amount = |amount: i64| u64::try_from(amount).unwrap_or(0);
        for usage in measured.ok()?.usage {
            let (total, available) = (amount(usage.total), amount(usage.available));
            match usage.unit() {
                Unit::Bytes => (system.capacity_bytes, system.available_bytes) = (total, available),
                Unit::Inodes => (system.inodes, system.inodes_free) = (total, available),
                Unit::Unknown => {}
            }
        }
        Some(system)
    }
}

/// Waits until a driver has mounted or unmounted something.
async fn finished<T>(answer: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, DriverError> {
    within(limits::STORAGE_DRIVER_TIMEOUT, answer).await
}

async fn within<T>(
    timeout: Duration,
    answer: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, DriverError> {
    match tokio::time::timeout(timeout, answer).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(DriverError {
            code: status.code(),
            message: status.message().to_owned(),
        }),
        Err(_) => Err(DriverError {
            code: Code::DeadlineExceeded,
            message: format!("no answer within {} s", timeout.as_secs()),
        }),
    }
}
