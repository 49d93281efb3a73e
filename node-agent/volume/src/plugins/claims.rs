//! Devices that pods claim (dynamic resource allocation). Their drivers prepare them, and name them to the container runtime.
//!
//! A claim is recorded before its drivers prepare it, and until they have undone that. So whatever an agent leaves behind, the next one
//! finds.

use super::Changes;
use super::registry::told;
use super::socket::channel;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;
use tonic::transport::Channel;
use trireme_node_base::kubelet_directory::KubeletDirectory;
use trireme_node_base::limits;
use trireme_node_base::paths::replace_file;
use trireme_node_base::pod_spec::{PodIdentity, spec_of};
use trireme_pod::References;
use trireme_proto::api::core::v1::{Container, Pod};
use trireme_proto::api::resource::v1::ResourceClaim;
use trireme_proto::plugins::dra::v1::dra_plugin_client::DraPluginClient;
use trireme_proto::plugins::dra::v1::{
    Claim, Device, NodePrepareResourcesRequest, NodePrepareResourcesResponse, NodeUnprepareResourcesRequest,
    NodeUnprepareResourcesResponse,
};
use trireme_proto::plugins::dra::v1beta1::dra_plugin_client::DraPluginClient as EarlierClient;
use trireme_proto::plugins::registration::PluginInfo;
use trireme_runtime::ContainerConfig;

const VERSION: &str = "v1.DRAPlugin";
const EARLIER_VERSION: &str = "v1beta1.DRAPlugin";
const FILE_NAME: &str = "device-claims.json";
const FILE_MODE: u32 = 0o600;

/// The node's claims and their drivers. Clones share them.
#[derive(Clone, Debug)]
pub struct Claims {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    directory: KubeletDirectory,
    changes: Changes,
    state: Mutex<State>,
    /// Held while drivers work, so that no claim is prepared and given back at the same time.
    working: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    drivers: BTreeMap<String, Driver>,
    /// By the claims' uids.
    records: BTreeMap<String, Record>,
    /// Time until which drivers are not asked again to take devices back.
    retry_at: Option<Instant>,
}

/// A driver that has registered.
#[derive(Clone, Debug)]
struct Driver {
    registration: PathBuf,
    channel: Channel,
    is_earlier: bool,
}

/// A claim that drivers have prepared, or are about to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    namespace: String,
    name: String,
    drivers: BTreeSet<String>,
    /// Drivers, pools and names of the devices that the scheduler has chosen.
    allocated: BTreeSet<[String; 3]>,
    /// Uids of the pods that use it.
    pods: BTreeSet<String>,
    /// `None` until all drivers have prepared it. Each agent asks them again, because a reboot undoes their work.
    #[serde(skip)]
    devices: Option<Vec<Prepared>>,
}

/// A prepared device.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Prepared {
    /// Requests of the claim that it belongs to; all if empty.
    requests: Vec<String>,
    /// Names by which the runtime knows it.
    names: Vec<String>,
}

impl Driver {
    async fn prepare(&self, claims: Vec<Claim>) -> Result<NodePrepareResourcesResponse, String> {
        let request = NodePrepareResourcesRequest { claims };
        let channel = self.channel.clone();
        if self.is_earlier {
            told(EarlierClient::new(channel).node_prepare_resources(request)).await
        } else {
            told(DraPluginClient::new(channel).node_prepare_resources(request)).await
        }
    }

    async fn take_back(&self, claims: Vec<Claim>) -> Result<NodeUnprepareResourcesResponse, String> {
        let request = NodeUnprepareResourcesRequest { claims };
        let channel = self.channel.clone();
        if self.is_earlier {
            told(EarlierClient::new(channel).node_unprepare_resources(request)).await
        } else {
            told(DraPluginClient::new(channel).node_unprepare_resources(request)).await
        }
    }
}

impl Record {
    fn claim(&self, uid: &str) -> Claim {
        Claim {
            namespace: self.namespace.clone(),
            uid: uid.to_owned(),
            name: self.name.clone(),
        }
    }
}

impl Claims {
    /// Reads what earlier agents have left.
    pub(super) fn open(directory: &KubeletDirectory, changes: Changes) -> Self {
        let records = read(&directory.root().join(FILE_NAME));
        let state = State {
            records,
            ..State::default()
        };
        Self {
            shared: Arc::new(Shared {
                directory: directory.clone(),
                changes,
                state: Mutex::new(state),
                working: tokio::sync::Mutex::default(),
            }),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No code panics while it holds this lock.
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    // Drivers.

    /// Takes a driver that was found on the socket `registration`.
    pub(super) fn register(&self, info: &PluginInfo, registration: &Path) -> Result<(), String> {
        let has = |version: &str| info.supported_versions.iter().any(|own| own == version);
        if !has(VERSION) && !has(EARLIER_VERSION) {
            let told = info.supported_versions.join(", ");
            return Err(format!(
                "none of the versions {told:?} is supported, but {VERSION} and {EARLIER_VERSION} are"
            ));
        }
        let socket = self.shared.directory.endpoint_of(&info.endpoint, registration);
        let driver = Driver {
            registration: registration.to_owned(),
            channel: channel(&socket),
            is_earlier: !has(VERSION),
        };
        tracing::info!(driver = info.name, "registered a driver of claimed devices");
        self.state().drivers.insert(info.name.clone(), driver);
        self.shared.changes.note();
        Ok(())
    }

    /// Forgets the driver that has registered on a socket.
    pub(super) fn unregister(&self, registration: &Path) {
        let drivers = &mut self.state().drivers;
        drivers.retain(|_, driver| driver.registration != registration);
    }

    // Pods.

    /// Prepares the pod's claims, and adds the devices that the container uses.
    ///
    /// # Errors
    /// Returns a message for users. It can be tried again.
    pub async fn provide(
        &self,
        identity: &PodIdentity,
        (pod, container): (&Pod, &Container),
        references: &References,
        config: &mut ContainerConfig,
    ) -> Result<(), String> {
        let used = claims_of(pod);
        if used.is_empty() {
            return Ok(());
        }
        let _working = self.shared.working.lock().await;
        let mut uids = BTreeMap::new();
        for (name, claim) in used {
            let key = (identity.namespace.clone(), claim.to_owned());
            let found = references.device_claims.get(&key);
            let found = found.ok_or_else(|| format!("resourceclaim {claim:?} is not known yet"))?;
            uids.insert(name, self.prepare(&identity.uid, found).await?);
        }
        let state = self.state();
        let requirements = container.resources.iter().flat_map(|resources| &resources.claims);
        for wanted in requirements {
            let record = uids.get(wanted.name.as_str()).and_then(|uid| state.records.get(uid));
            let devices = record.and_then(|record| record.devices.as_ref()).into_iter().flatten();
            for device in devices.filter(|device| belongs_to(device, &wanted.request)) {
                let names = device.names.iter().filter(|name| !config.cdi_devices.contains(name));
                let names: Vec<String> = names.cloned().collect();
                config.cdi_devices.extend(names);
            }
        }
        Ok(())
    }

    /// Has the drivers of a claim prepare it, unless they have done so for another pod. Returns the claim's uid.
    async fn prepare(&self, pod_uid: &str, claim: &ResourceClaim) -> Result<String, String> {
        let meta = claim.metadata.clone().unwrap_or_default();
        let status = claim.status.clone().unwrap_or_default();
        if status.reserved_for.iter().all(|user| user.uid != pod_uid) {
            return Err(format!("the pod is not allowed to use resourceclaim {:?}", meta.name));
        }
        let devices = status
            .allocation
            .and_then(|allocation| allocation.devices)
            .unwrap_or_default();
        let allocated = devices.results.into_iter();
        let allocated: BTreeSet<_> = allocated.map(|one| [one.driver, one.pool, one.device]).collect();
        let names: BTreeSet<String> = allocated.iter().map(|[driver, ..]| driver.clone()).collect();
        let missing = |name: &String| format!("the driver {name} is not registered on this node");
        let drivers: Result<Vec<Driver>, String> = {
            let state = self.state();
            let drivers = names
                .iter()
                .map(|name| state.drivers.get(name).cloned().ok_or_else(|| missing(name)));
            drivers.collect()
        };
        let drivers = drivers?;
        let (record, is_new) = {
            let mut state = self.state();
            let record = state.records.entry(meta.uid.clone()).or_insert(Record {
                namespace: meta.namespace,
                name: meta.name,
                drivers: names,
                allocated: allocated.clone(),
                pods: BTreeSet::new(),
                devices: None,
            });
            // A claim without pods can get other devices before the drivers have taken back the earlier ones.
            if record.allocated != allocated {
                let name = &record.name;
                return Err(format!(
                    "the earlier devices of resourceclaim {name:?} are not given back yet"
                ));
            }
            let is_new = record.pods.insert(pod_uid.to_owned());
            (record.clone(), is_new)
        };
        if is_new {
            self.save().await?;
        }
        if record.devices.is_some() {
            return Ok(meta.uid);
        }
        let mut prepared = Vec::new();
        for driver in drivers {
            let mut results = driver.prepare(vec![record.claim(&meta.uid)]).await?.claims;
            let result = results.remove(&meta.uid).unwrap_or_default();
            if !result.error.is_empty() {
                return Err(format!("preparing resourceclaim {:?}: {}", record.name, result.error));
            }
            let device = |device: Device| Prepared {
                requests: device.request_names,
                names: device.cdi_device_ids,
            };
            prepared.extend(result.devices.into_iter().map(device));
        }
        if let Some(record) = self.state().records.get_mut(&meta.uid) {
            record.devices = Some(prepared);
        }
        Ok(meta.uid)
    }

    /// Returns the uids of the pods whose claims drivers can take back now.
    pub fn holders(&self) -> BTreeSet<String> {
        let state = self.state();
        let may_ask = state.retry_at.is_none_or(|retry_at| Instant::now() >= retry_at);
        let records = state.records.values().filter(|_| may_ask);
        records.flat_map(|record| &record.pods).cloned().collect()
    }

    /// Gives back the claims of pods that have ended. A failed release is retried later.
    pub async fn release(&self, pods: &[String]) {
        // Another call does the same already.
        let Ok(_working) = self.shared.working.try_lock() else {
            return;
        };
        let unused: Vec<(String, Record)> = {
            let mut state = self.state();
            let unused = state.records.iter_mut().filter_map(|(uid, record)| {
                let has_others = record.pods.iter().any(|pod| !pods.contains(pod));
                if has_others {
                    record.pods.retain(|pod| !pods.contains(pod));
                } else {
                    // A release that fails can have undone a part.
                    record.devices = None;
                }
                (!has_others).then(|| (uid.clone(), record.clone()))
            });
            unused.collect()
        };
        for (uid, record) in unused {
            match self.take_back(&uid, &record).await {
                Ok(()) => {
                    self.state().records.remove(&uid);
                }
                Err(message) => {
                    tracing::warn!(claim = record.name, message, "cannot give claimed devices back");
                    self.state().retry_at = Some(Instant::now() + limits::PLUGIN_BACKOFF_MAX);
                }
            }
        }
        if let Err(message) = self.save().await {
            // The next agent gives them back again, which changes nothing.
            tracing::warn!(message, "cannot save the claims of pods");
        }
    }

    async fn take_back(&self, uid: &str, record: &Record) -> Result<(), String> {
        for name in &record.drivers {
            let driver = self.state().drivers.get(name).cloned();
            let driver = driver.ok_or_else(|| format!("the driver {name} is not registered"))?;
            let mut results = driver.take_back(vec![record.claim(uid)]).await?.claims;
            let error = results.remove(uid).unwrap_or_default().error;
            if !error.is_empty() {
                return Err(error);
            }
        }
        Ok(())
    }

    async fn save(&self) -> Result<(), String> {
        let records = self.state().records.clone();
        let path = self.shared.directory.root().join(FILE_NAME);
        let written = trireme_task::spawn_blocking(move || {
            let text = serde_json::to_vec(&records)?;
            replace_file(&path, &text, FILE_MODE)
        });
        let written: io::Result<()> = written.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        written.map_err(|error| format!("cannot save the claims of pods: {error}"))
    }
}

fn read(path: &Path) -> BTreeMap<String, Record> {
    let found = std::fs::read(path).and_then(|text| Ok(serde_json::from_slice(&text)?));
    found.unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(path = %path.display(), %error, "cannot read the claims of pods");
        }
        BTreeMap::new()
    })
}

/// Returns the pod's claims by their names within the pod.
fn claims_of(pod: &Pod) -> Vec<(&str, &str)> {
    let made = pod.status.iter().flat_map(|status| &status.resource_claim_statuses);
    let claims = spec_of(pod).resource_claims.iter().filter_map(|used| {
        let mut made = made.clone().filter(|made| made.name == used.name);
        let own = used.resource_claim_name.as_deref();
        let claim = own.or_else(|| made.next()?.resource_claim_name.as_deref())?;
        Some((used.name.as_str(), claim))
    });
    claims.collect()
}

/// True if a container that names this request uses the device. Without a request, it uses all.
fn belongs_to(device: &Prepared, request: &str) -> bool {
    let is_named = |own: &String| own == request || own.split('/').next() == Some(request);
    request.is_empty() || device.requests.is_empty() || device.requests.iter().any(is_named)
}

#[cfg(test)]
mod tests {
    use super::super::connections::connections;
    use super::super::socket::listen;
    use super::*;
    use tonic::{Request, Response, Status};
    use trireme_proto::plugins::dra::v1::dra_plugin_server::{DraPlugin, DraPluginServer};
    use trireme_proto::plugins::dra::v1::{NodePrepareResourceResponse, NodeUnprepareResourceResponse};

    /// Driver that notes what it is asked.
    #[derive(Clone, Default)]
    struct Recorder(Arc<Mutex<Vec<String>>>);

    impl Recorder {
        fn note(&self, what: &str, claims: &[Claim]) {
            let names = claims.iter().map(|claim| format!("{what} {}", claim.name));
            self.0.lock().unwrap().extend(names);
        }
    }

    #[tonic::async_trait]
    impl DraPlugin for Recorder {
        async fn node_prepare_resources(
            &self,
            request: Request<NodePrepareResourcesRequest>,
        ) -> Result<Response<NodePrepareResourcesResponse>, Status> {
            let claims = request.into_inner().claims;
            self.note("prepare", &claims);
            let device = |request: &str| Device {
                request_names: vec![request.to_owned()],
                cdi_device_ids: vec![format!("example.com/gpu={request}")],
                ..Device::default()
            };
            let result = NodePrepareResourceResponse {
                devices: vec![device("big"), device("any/small")],
                ..NodePrepareResourceResponse::default()
            };
            let claims = claims.into_iter().map(|claim| (claim.uid, result.clone())).collect();
            Ok(Response::new(NodePrepareResourcesResponse { claims }))
        }

        async fn node_unprepare_resources(
            &self,
            request: Request<NodeUnprepareResourcesRequest>,
        ) -> Result<Response<NodeUnprepareResourcesResponse>, Status> {
            let claims = request.into_inner().claims;
            self.note("take back", &claims);
            let result = |claim: Claim| (claim.uid, NodeUnprepareResourceResponse::default());
            let claims = claims.into_iter().map(result).collect();
            Ok(Response::new(NodeUnprepareResourcesResponse { claims }))
        }
    }

    fn claimant(uid: &str) -> (PodIdentity, Pod) {
        let identity = PodIdentity {
            namespace: "default".to_owned(),
            name: uid.to_owned(),
            uid: uid.to_owned(),
        };
        let pod = serde_json::json!({"spec": {"resourceClaims": [{"name": "gpu", "resourceClaimName": "shared"}]}});
        (identity, trireme_proto::json::decode_value::<Pod>(&pod).unwrap().value)
    }

    fn references() -> References {
        references_to("a")
    }

    /// Returns the claim after the scheduler has chosen a device for it.
    fn references_to(device: &str) -> References {
        let claim = serde_json::json!({
            "metadata": {"namespace": "default", "name": "shared", "uid": "c"},
            "status": {
                "allocation": {"devices": {"results": [{"driver": "gpu.example.com", "device": device}]}},
                "reservedFor": [{"uid": "one"}, {"uid": "two"}],
            },
        });
        let claim = trireme_proto::json::decode_value::<ResourceClaim>(&claim)
            .unwrap()
            .value;
        References {
            device_claims: BTreeMap::from([(("default".to_owned(), "shared".to_owned()), claim)]),
            ..References::default()
        }
    }

    /// Returns the devices of a container that uses one request of the claim.
    async fn devices(claims: &Claims, pod: &str, request: &str) -> Result<Vec<String>, String> {
        let (identity, pod) = claimant(pod);
        let container = serde_json::json!({"resources": {"claims": [{"name": "gpu", "request": request}]}});
        let container = trireme_proto::json::decode_value::<Container>(&container)
            .unwrap()
            .value;
        let (references, mut config) = (references(), ContainerConfig::default());
        let provided = claims.provide(&identity, (&pod, &container), &references, &mut config);
        provided.await.map(|()| config.cdi_devices)
    }

    #[tokio::test]
    async fn a_claim_is_prepared_once_and_given_back_after_its_last_pod() {
        let place = tempfile::tempdir().unwrap();
        let directory = KubeletDirectory::new(place.path().to_owned());
        let socket = place.path().join("dra.sock");
        let recorder = Recorder::default();
        let server = tonic::transport::Server::builder().add_service(DraPluginServer::new(recorder.clone()));
        let server = trireme_task::spawn(server.serve_with_incoming(connections(listen(&socket).unwrap())));
        let claims = Claims::open(&directory, Changes::default());
        let refused = devices(&claims, "one", "").await.unwrap_err();
        assert!(refused.contains("gpu.example.com is not registered"), "{refused}");
        let info = |version: &str| PluginInfo {
            name: "gpu.example.com".to_owned(),
            supported_versions: vec![version.to_owned()],
            ..PluginInfo::default()
        };
        assert!(claims.register(&info("v9.DRAPlugin"), &socket).is_err());
        claims.register(&info(VERSION), &socket).unwrap();
        assert!(
            devices(&claims, "stranger", "")
                .await
                .unwrap_err()
                .contains("not allowed")
        );
        assert_eq!(devices(&claims, "one", "big").await.unwrap(), ["example.com/gpu=big"]);
        assert_eq!(
            devices(&claims, "two", "any").await.unwrap(),
            ["example.com/gpu=any/small"]
        );

        // The next agent knows the claim's pods, and prepares it again.
        let claims = Claims::open(&directory, Changes::default());
        claims.register(&info(VERSION), &socket).unwrap();
        assert_eq!(devices(&claims, "two", "").await.unwrap().len(), 2);
        claims.release(&["one".to_owned()]).await;
        assert_eq!(claims.holders(), BTreeSet::from(["two".to_owned()]));
        let (identity, pod) = claimant("one");
        let (moved, container, mut config) = (references_to("b"), Container::default(), ContainerConfig::default());
        let provided = claims.provide(&identity, (&pod, &container), &moved, &mut config);
        assert!(provided.await.unwrap_err().contains("not given back yet"));
        claims.release(&["two".to_owned()]).await;
        assert!(claims.holders().is_empty());
        assert_eq!(
            *recorder.0.lock().unwrap(),
            ["prepare shared", "prepare shared", "take back shared"]
        );
        server.abort();
    }
}
