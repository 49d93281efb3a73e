//! Storage driver whose volumes are directories, as those of the `csi-driver-host-path`.
//!
//! Controller and node service are one program. Volumes are mounted in two steps, attached before, and can grow. A block volume is
//! a device of the machine.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tonic::{Request, Response, Status, transport::Server};
use trireme_proto::plugins::csi::{
    BoolValue, ControllerExpandVolumeRequest, ControllerExpandVolumeResponse, ControllerGetCapabilitiesRequest,
    ControllerGetCapabilitiesResponse, ControllerPublishVolumeRequest, ControllerPublishVolumeResponse,
    ControllerServiceCapability, ControllerUnpublishVolumeRequest, ControllerUnpublishVolumeResponse,
    CreateVolumeRequest, CreateVolumeResponse, DeleteVolumeRequest, DeleteVolumeResponse, GetPluginCapabilitiesRequest,
    GetPluginCapabilitiesResponse, GetPluginInfoRequest, GetPluginInfoResponse, NodeExpandVolumeRequest,
    NodeExpandVolumeResponse, NodeGetCapabilitiesRequest, NodeGetCapabilitiesResponse, NodeGetInfoRequest,
    NodeGetInfoResponse, NodeGetVolumeStatsRequest, NodeGetVolumeStatsResponse, NodePublishVolumeRequest,
    NodePublishVolumeResponse, NodeServiceCapability, NodeStageVolumeRequest, NodeStageVolumeResponse,
    NodeUnpublishVolumeRequest, NodeUnpublishVolumeResponse, NodeUnstageVolumeRequest, NodeUnstageVolumeResponse,
    PluginCapability, ProbeRequest, ProbeResponse, Topology, ValidateVolumeCapabilitiesRequest,
    ValidateVolumeCapabilitiesResponse, Volume, VolumeUsage,
    controller_server::{Controller, ControllerServer},
    controller_service_capability,
    identity_server::{Identity, IdentityServer},
    node_server::{Node, NodeServer},
    node_service_capability, plugin_capability,
    validate_volume_capabilities_response::Confirmed,
    volume_capability::AccessType,
    volume_usage::Unit,
};

use crate::mounts;

/// Device of the machine that block volumes are.
pub const BLOCK_DEVICE: &str = "/dev/loop0";
/// Key of what the driver says when it attaches a volume, and wants to hear when it mounts it.
const ATTACHED_TO: &str = "attached-to";
/// Size beyond which a mounted volume cannot grow, in bytes.
const MOUNTED_GROWTH_MAX_BYTES: i64 = 1 << 40;
const EPHEMERAL: &str = "csi.storage.k8s.io/ephemeral";

/// Settings of the driver.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Name of the driver.
    pub name: String,
    /// Name of this node.
    pub node_id: String,
    /// Directory with the volumes' data.
    pub data: PathBuf,
}

/// A call to the driver: its name, and what it was about.
pub type Call = (&'static str, String);

/// The driver. Clones share it.
#[derive(Debug, Clone)]
pub struct StorageDriver {
    settings: Settings,
    calls: Arc<Mutex<Vec<Call>>>,
    /// Data that the driver received when it mounted each volume for a pod.
    contexts: Arc<Mutex<BTreeMap<String, BTreeMap<String, String>>>>,
}

fn failed(error: &io::Error) -> Status {
    Status::internal(error.to_string())
}

fn checked<T>(result: io::Result<T>) -> Result<T, Status> {
    result.map_err(|error| failed(&error))
}

fn answer<T: Default>() -> Result<Response<T>, Status> {
    Ok(Response::new(T::default()))
}

impl StorageDriver {
    /// Creates a driver without volumes, or with those that are in its directory.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            calls: Arc::default(),
            contexts: Arc::default(),
        }
    }

    /// Serves the driver on a socket.
    ///
    /// # Errors
    /// Fails if the socket cannot be made.
    pub async fn run(self, socket: &Path) -> anyhow::Result<()> {
        let listener = crate::listen(socket)?;
        let server = Server::builder()
            .add_service(IdentityServer::new(self.clone()))
            .add_service(ControllerServer::new(self.clone()))
            .add_service(NodeServer::new(self));
        Ok(server.serve_with_incoming(listener).await?)
    }

    /// Returns all calls that change something, in their order.
    #[must_use]
    pub fn calls(&self) -> Vec<Call> {
        lock(&self.calls).clone()
    }

    /// Returns what the driver was told when it last mounted a volume for a pod.
    #[must_use]
    pub fn context_of(&self, volume: &str) -> BTreeMap<String, String> {
        lock(&self.contexts).get(volume).cloned().unwrap_or_default()
    }

    fn note(&self, call: &'static str, about: &str) {
        println!("{call} {about}");
        lock(&self.calls).push((call, about.to_owned()));
    }

    fn data_of(&self, volume: &str) -> Result<PathBuf, Status> {
        if volume.is_empty() || volume.contains('/') || volume.starts_with('.') {
            return Err(Status::invalid_argument(format!(
                "{volume:?} is not a name of this driver"
            )));
        }
        Ok(self.settings.data.join(volume))
    }

    fn existing(&self, volume: &str) -> Result<PathBuf, Status> {
        let data = self.data_of(volume)?;
        if data.is_dir() {
            Ok(data)
        } else {
            Err(Status::not_found(format!("there is no volume {volume:?}")))
        }
    }

    fn place(&self) -> Topology {
        let key = format!("topology.{}/node", self.settings.name);
        Topology {
            segments: BTreeMap::from([(key, self.settings.node_id.clone())]),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[tonic::async_trait]
impl Identity for StorageDriver {
    async fn get_plugin_info(
        &self,
        _request: Request<GetPluginInfoRequest>,
    ) -> Result<Response<GetPluginInfoResponse>, Status> {
        Ok(Response::new(GetPluginInfoResponse {
            name: self.settings.name.clone(),
            vendor_version: env!("CARGO_PKG_VERSION").to_owned(),
            manifest: BTreeMap::new(),
        }))
    }

    async fn get_plugin_capabilities(
        &self,
        _request: Request<GetPluginCapabilitiesRequest>,
    ) -> Result<Response<GetPluginCapabilitiesResponse>, Status> {
        use plugin_capability::{Service, Type, service};
        let capability = |service: service::Type| PluginCapability {
            r#type: Some(Type::Service(Service { r#type: service.into() })),
        };
        let capabilities = [
            service::Type::ControllerService,
            service::Type::VolumeAccessibilityConstraints,
        ];
        Ok(Response::new(GetPluginCapabilitiesResponse {
            capabilities: capabilities.into_iter().map(capability).collect(),
        }))
    }

    async fn probe(&self, _request: Request<ProbeRequest>) -> Result<Response<ProbeResponse>, Status> {
        Ok(Response::new(ProbeResponse {
            ready: Some(BoolValue { value: true }),
        }))
    }
}

#[tonic::async_trait]
impl Controller for StorageDriver {
    async fn create_volume(
        &self,
        request: Request<CreateVolumeRequest>,
    ) -> Result<Response<CreateVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("CreateVolume", &request.name);
        checked(std::fs::create_dir_all(self.data_of(&request.name)?))?;
        let volume = Volume {
            capacity_bytes: request.capacity_range.map_or(0, |range| range.required_bytes),
            volume_id: request.name,
            volume_context: request.parameters,
            accessible_topology: vec![self.place()],
        };
        Ok(Response::new(CreateVolumeResponse { volume: Some(volume) }))
    }

    async fn delete_volume(
        &self,
        request: Request<DeleteVolumeRequest>,
    ) -> Result<Response<DeleteVolumeResponse>, Status> {
        let volume = request.into_inner().volume_id;
        self.note("DeleteVolume", &volume);
        match std::fs::remove_dir_all(self.data_of(&volume)?) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(&error)),
            _ => answer(),
        }
    }

    async fn controller_publish_volume(
        &self,
        request: Request<ControllerPublishVolumeRequest>,
    ) -> Result<Response<ControllerPublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("ControllerPublishVolume", &request.volume_id);
        self.existing(&request.volume_id)?;
        if request.node_id != self.settings.node_id {
            return Err(Status::not_found(format!("there is no node {:?}", request.node_id)));
        }
        Ok(Response::new(ControllerPublishVolumeResponse {
            publish_context: BTreeMap::from([(ATTACHED_TO.to_owned(), request.node_id)]),
        }))
    }

    async fn controller_unpublish_volume(
        &self,
        request: Request<ControllerUnpublishVolumeRequest>,
    ) -> Result<Response<ControllerUnpublishVolumeResponse>, Status> {
        self.note("ControllerUnpublishVolume", &request.into_inner().volume_id);
        answer()
    }

    async fn validate_volume_capabilities(
        &self,
        request: Request<ValidateVolumeCapabilitiesRequest>,
    ) -> Result<Response<ValidateVolumeCapabilitiesResponse>, Status> {
        let request = request.into_inner();
        self.existing(&request.volume_id)?;
        Ok(Response::new(ValidateVolumeCapabilitiesResponse {
            confirmed: Some(Confirmed {
                volume_context: request.volume_context,
                volume_capabilities: request.volume_capabilities,
                parameters: request.parameters,
            }),
            message: String::new(),
        }))
    }

    async fn controller_get_capabilities(
        &self,
        _request: Request<ControllerGetCapabilitiesRequest>,
    ) -> Result<Response<ControllerGetCapabilitiesResponse>, Status> {
        use controller_service_capability::{Rpc, Type, rpc};
        let capability = |rpc: rpc::Type| ControllerServiceCapability {
            r#type: Some(Type::Rpc(Rpc { r#type: rpc.into() })),
        };
        let capabilities = [
            rpc::Type::CreateDeleteVolume,
            rpc::Type::PublishUnpublishVolume,
            rpc::Type::ExpandVolume,
        ];
        Ok(Response::new(ControllerGetCapabilitiesResponse {
            capabilities: capabilities.into_iter().map(capability).collect(),
        }))
    }

    async fn controller_expand_volume(
        &self,
        request: Request<ControllerExpandVolumeRequest>,
    ) -> Result<Response<ControllerExpandVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("ControllerExpandVolume", &request.volume_id);
        self.existing(&request.volume_id)?;
        Ok(Response::new(ControllerExpandVolumeResponse {
            capacity_bytes: request.capacity_range.map_or(0, |range| range.required_bytes),
            node_expansion_required: true,
        }))
    }
}

#[tonic::async_trait]
impl Node for StorageDriver {
    async fn node_stage_volume(
        &self,
        request: Request<NodeStageVolumeRequest>,
    ) -> Result<Response<NodeStageVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("NodeStageVolume", &request.volume_id);
        let data = self.existing(&request.volume_id)?;
        if request.publish_context.get(ATTACHED_TO) != Some(&self.settings.node_id) {
            return Err(Status::failed_precondition("the volume is not attached to this node"));
        }
        checked(mounts::bind(&data, Path::new(&request.staging_target_path), false))?;
        answer()
    }

    async fn node_unstage_volume(
        &self,
        request: Request<NodeUnstageVolumeRequest>,
    ) -> Result<Response<NodeUnstageVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("NodeUnstageVolume", &request.volume_id);
        checked(mounts::unmount(Path::new(&request.staging_target_path)))?;
        answer()
    }

    async fn node_publish_volume(
        &self,
        request: Request<NodePublishVolumeRequest>,
    ) -> Result<Response<NodePublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("NodePublishVolume", &request.volume_id);
        lock(&self.contexts).insert(request.volume_id.clone(), request.volume_context.clone());
        let target = Path::new(&request.target_path);
        let access = request.volume_capability.and_then(|capability| capability.access_type);
        if let Some(AccessType::Block(_)) = access {
            checked(std::fs::File::create(target))?;
            checked(mounts::bind(Path::new(BLOCK_DEVICE), target, request.readonly))?;
            return answer();
        }
        let is_ephemeral = request.volume_context.get(EPHEMERAL).is_some_and(|text| text == "true");
        let source = if is_ephemeral {
            let data = self.data_of(&request.volume_id)?;
            checked(std::fs::create_dir_all(&data))?;
            data
        } else if request.staging_target_path.is_empty() {
            return Err(Status::failed_precondition("the volume was not staged"));
        } else {
            PathBuf::from(&request.staging_target_path)
        };
        checked(std::fs::create_dir_all(target))?;
        checked(mounts::bind(&source, target, request.readonly))?;
        answer()
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<NodeUnpublishVolumeRequest>,
    ) -> Result<Response<NodeUnpublishVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("NodeUnpublishVolume", &request.volume_id);
        let target = Path::new(&request.target_path);
        checked(mounts::unmount(target))?;
        let removed = match target.symlink_metadata() {
            Ok(metadata) if metadata.is_dir() => std::fs::remove_dir(target),
            Ok(_) => std::fs::remove_file(target),
            Err(_) => Ok(()),
        };
        checked(removed)?;
        // Volumes that live with a pod have names of this form.
        if request.volume_id.starts_with("csi-") {
            let _ = std::fs::remove_dir_all(self.data_of(&request.volume_id)?);
        }
        answer()
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<NodeGetVolumeStatsRequest>,
    ) -> Result<Response<NodeGetVolumeStatsResponse>, Status> {
        self.existing(&request.into_inner().volume_id)?;
        let usage = |unit: Unit, total: i64, used: i64| VolumeUsage {
            available: total - used,
            total,
            used,
            unit: unit.into(),
        };
        // Numbers that no file system has, so that tests see where they are from.
        Ok(Response::new(NodeGetVolumeStatsResponse {
            usage: vec![usage(Unit::Bytes, 7_000, 3_000), usage(Unit::Inodes, 70, 30)],
        }))
    }

    async fn node_expand_volume(
        &self,
        request: Request<NodeExpandVolumeRequest>,
    ) -> Result<Response<NodeExpandVolumeResponse>, Status> {
        let request = request.into_inner();
        self.note("NodeExpandVolume", &request.volume_id);
        self.existing(&request.volume_id)?;
        let capacity_bytes = request.capacity_range.map_or(0, |range| range.required_bytes);
        if capacity_bytes > MOUNTED_GROWTH_MAX_BYTES {
            return Err(Status::failed_precondition("a mounted volume cannot grow so much"));
        }
        Ok(Response::new(NodeExpandVolumeResponse { capacity_bytes }))
    }

    async fn node_get_capabilities(
        &self,
        _request: Request<NodeGetCapabilitiesRequest>,
    ) -> Result<Response<NodeGetCapabilitiesResponse>, Status> {
        use node_service_capability::{Rpc, Type, rpc};
        let capability = |rpc: rpc::Type| NodeServiceCapability {
            r#type: Some(Type::Rpc(Rpc { r#type: rpc.into() })),
        };
        let capabilities = [
            rpc::Type::StageUnstageVolume,
            rpc::Type::GetVolumeStats,
            rpc::Type::ExpandVolume,
        ];
        Ok(Response::new(NodeGetCapabilitiesResponse {
            capabilities: capabilities.into_iter().map(capability).collect(),
        }))
    }

    async fn node_get_info(
        &self,
        _request: Request<NodeGetInfoRequest>,
    ) -> Result<Response<NodeGetInfoResponse>, Status> {
        Ok(Response::new(NodeGetInfoResponse {
            node_id: self.settings.node_id.clone(),
            max_volumes_per_node: 8,
            accessible_topology: Some(self.place()),
        }))
    }
}
