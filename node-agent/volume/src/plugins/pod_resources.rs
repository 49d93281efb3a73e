//! Tells programs that monitor devices which container has which (`podresources/v1`).

use super::connections::connections;
use super::devices::Devices;
use super::socket::listen;
use std::collections::BTreeMap;
use tokio::sync::watch;
use tonic::transport::Server;
use tonic::{Request, Response, Status};
use trireme_node_base::limits;
use trireme_node_base::pod_spec::PodIdentity;
use trireme_proto::plugins::devices::Device;
use trireme_proto::plugins::pod_resources::pod_resources_lister_server::{
    PodResourcesLister, PodResourcesListerServer,
};
use trireme_proto::plugins::pod_resources::{
    AllocatableResourcesRequest, AllocatableResourcesResponse, ContainerDevices, ContainerResources,
    GetPodResourcesRequest, GetPodResourcesResponse, ListPodResourcesRequest, ListPodResourcesResponse, NumaNode,
    PodResources, TopologyInfo,
};

const SOCKET: &str = "kubelet.sock";

/// A pod of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownPod {
    /// Identity of the pod.
    pub identity: PodIdentity,
    /// Names of its containers.
    pub containers: Vec<String>,
}

/// Serves the lists while the agent runs.
pub(super) async fn run(devices: Devices, pods: watch::Receiver<Vec<KnownPod>>) {
    let socket = devices.monitoring_directory().join(SOCKET);
    loop {
        let served = match listen(&socket) {
            Ok(listener) => {
                let service = PodResourcesListerServer::new(Lister {
                    devices: devices.clone(),
                    pods: pods.clone(),
                });
                let server = Server::builder().add_service(service);
                let served = server.serve_with_incoming(connections(listener)).await;
                served.map_err(|error| trireme_node_base::message::error_chain(&error))
            }
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = served {
            tracing::warn!(socket = %socket.display(), error, "cannot tell which containers have which devices");
        }
        tokio::time::sleep(limits::PLUGIN_BACKOFF_MAX).await;
    }
}

struct Lister {
    devices: Devices,
    pods: watch::Receiver<Vec<KnownPod>>,
}

impl Lister {
    fn pod(&self, pod: &KnownPod) -> PodResources {
        let container = |name: &String| ContainerResources {
            name: name.clone(),
            devices: self.devices.read(|book| {
                let own = book
                    .grants
                    .iter()
                    .filter(|(key, _)| key.uid == pod.identity.uid && key.container == *name);
                own.flat_map(|(key, grant)| {
                    let known = book.devices.get(&key.resource);
                    by_place(
                        &key.resource,
                        grant
                            .devices
                            .iter()
                            .map(|id| (id, known.and_then(|devices| devices.get(id)))),
                    )
                })
                .collect()
            }),
            cpu_ids: Vec::new(),
        };
        PodResources {
            name: pod.identity.name.clone(),
            namespace: pod.identity.namespace.clone(),
            containers: pod.containers.iter().map(container).collect(),
        }
    }
}

/// Groups devices of one resource by their place in the machine.
fn by_place<'a>(
    resource: &str,
    devices: impl Iterator<Item = (&'a String, Option<&'a Device>)>,
) -> Vec<ContainerDevices> {
    let mut places: BTreeMap<Vec<i64>, Vec<String>> = BTreeMap::new();
    for (id, device) in devices {
        let topology = device.and_then(|device| device.topology.as_ref());
        let nodes = topology.map_or(Vec::new(), |topology| {
            topology.nodes.iter().map(|node| node.id).collect()
        });
        places.entry(nodes).or_default().push(id.clone());
    }
    let group = |(nodes, device_ids): (Vec<i64>, Vec<String>)| ContainerDevices {
        resource_name: resource.to_owned(),
        device_ids,
        topology: (!nodes.is_empty()).then(|| TopologyInfo {
            nodes: nodes.into_iter().map(|id| NumaNode { id }).collect(),
        }),
    };
    places.into_iter().map(group).collect()
}

#[tonic::async_trait]
impl PodResourcesLister for Lister {
    async fn list(
        &self,
        _request: Request<ListPodResourcesRequest>,
    ) -> Result<Response<ListPodResourcesResponse>, Status> {
        let pods = self.pods.borrow().clone();
        Ok(Response::new(ListPodResourcesResponse {
            pod_resources: pods.iter().map(|pod| self.pod(pod)).collect(),
        }))
    }

    async fn get_allocatable_resources(
        &self,
        _request: Request<AllocatableResourcesRequest>,
    ) -> Result<Response<AllocatableResourcesResponse>, Status> {
        let devices = self.devices.read(|book| {
            let resources = book.devices.iter();
            let groups = resources.flat_map(|(resource, devices)| {
                by_place(resource, devices.iter().map(|(id, device)| (id, Some(device))))
            });
            groups.collect()
        });
        let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Ok(Response::new(AllocatableResourcesResponse {
            devices,
            cpu_ids: (0..i64::try_from(processors).unwrap_or(0)).collect(),
        }))
    }

    async fn get(&self, request: Request<GetPodResourcesRequest>) -> Result<Response<GetPodResourcesResponse>, Status> {
        let wanted = request.into_inner();
        let pods = self.pods.borrow().clone();
        let is_wanted =
            |pod: &&KnownPod| pod.identity.name == wanted.pod_name && pod.identity.namespace == wanted.pod_namespace;
        let missing = || {
            Status::not_found(format!(
                "pod {} in namespace {} not found",
                wanted.pod_name, wanted.pod_namespace
            ))
        };
        let pod = pods.iter().find(is_wanted).ok_or_else(missing)?;
        Ok(Response::new(GetPodResourcesResponse {
            pod_resources: Some(self.pod(pod)),
        }))
    }
}
