//! The registry on the real state machine, in memory.

mod addresses;
mod applying;
mod binding;
mod claims;
mod conversion;
mod creating;
mod deleting;
mod encrypted;
mod evicting;
mod flow_control;
mod growth;
mod history;
mod lagging;
mod listing;
mod migrating;
mod nodes;
mod owners;
mod policies;
mod priorities;
mod quotas;
mod requests;
mod revoking;
mod round_trips;
mod updating;
mod versions;
mod watching;
mod webhooks;

use std::{sync::Arc, time::Duration};

use trireme_auth::{FieldManager, Peer, Permit, RawRequest, RequestPermit, Verb};
use trireme_base::{
    environment::testing::{ManualClock, manual},
    status::{ApiError, Reason},
};
use trireme_engine::local::LocalKv;
use trireme_kinds::object::{Object, ObjectKey};
use trireme_kv::Kv;
use trireme_pki::{
    Subject,
    encryption::{DataKeys, EncryptedKv, testing::cluster_keys},
};
use trireme_proto::{
    api::{
        core::v1::{ConfigMap, Container, Pod, PodSpec},
        meta::v1::{ManagedFieldsEntry, ObjectMeta},
    },
    v1::ResourceRef,
};

use super::{Registry, Stored};
use crate::{
    ListRequest, ReadFrom, Selection,
    admission::{Decoded, ops_of},
    testing::{node_permit, system},
};

/// Time limit of each condition.
const DEADLINE: Duration = Duration::from_secs(30);

/// A registry with the namespaces of a new cluster, and its clock.
struct Harness {
    registry: Arc<Registry>,
    /// The store, in which Secrets are encrypted.
    kv: Arc<LocalKv>,
    data_keys: Arc<DataKeys>,
    clock: Arc<ManualClock>,
}

impl Harness {
    async fn new() -> Self {
        let kv = Arc::new(LocalKv::new());
        let (clock, environment) = manual();
        let data_keys = DataKeys::start(kv.clone(), cluster_keys(), environment.clone());
        let registry = Registry::start(EncryptedKv::new(kv.clone(), data_keys.clone()), environment);
        registry.bootstrap().await.expect("the namespaces are created");
        Self {
            registry,
            kv,
            data_keys,
            clock,
        }
    }

    /// Returns a second server on the same store.
    fn another_server(&self) -> Arc<Registry> {
        let kv = EncryptedKv::new(self.kv.clone(), self.data_keys.clone());
        Registry::start(kv, self.registry.environment().clone())
    }

    async fn create(&self, object: impl Object) -> Result<Stored, ApiError> {
        self.registry
            .create(&system(), Decoded::internal(Box::new(object)), false)
            .await
    }

    async fn get(&self, group: &str, plural: &str, key: &ObjectKey) -> Result<Stored, ApiError> {
        self.registry
            .get(&system(), ops_of(group, plural), key, ReadFrom::Latest)
            .await
    }

    async fn get_pod(&self, name: &str) -> Result<Pod, ApiError> {
        self.get("", "pods", &in_default(name))
            .await
            .map(|stored| typed(&stored))
    }

    fn revision(&self) -> i64 {
        self.kv.applied_revision()
    }
}

/// Returns the permit of an administrator's request.
fn admin(verb: Verb, resource: &str, namespace: &str, name: &str) -> RequestPermit {
    request(Subject::Admin, verb, resource, namespace, name)
}

/// Returns the permit of an authorized request.
fn request(subject: Subject, verb: Verb, resource: &str, namespace: &str, name: &str) -> RequestPermit {
    let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
    let group = match resource {
        "deployments" => "apps",
        "certificatesigningrequests" => "certificates.k8s.io",
        _ => "",
    };
    let resource = ResourceRef {
        group: group.to_owned(),
        resource: resource.to_owned(),
        subresource: subresource.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        ..ResourceRef::default()
    };
    let peer = Peer::for_tests(Some(subject));
    RequestPermit::authorize(&RawRequest {
        identity: peer.identity().expect("known"),
        verb,
        resource: &resource,
        field_selector: "",
    })
    .expect("it may do this")
}

/// Returns such a permit with a field manager.
fn managed(manager: &str, verb: Verb, resource: &str, name: &str) -> RequestPermit {
    let manager = FieldManager::of_request(manager, "tests/1").expect("a good name");
    admin(verb, resource, "default", name).managed_by(manager)
}

/// Returns the owners of an object's fields: a line each, as `manager operation fields`.
fn owners(stored: &Stored) -> Vec<String> {
    let object = stored.object().expect("decodes");
    let line = |entry: &ManagedFieldsEntry| {
        let fields = entry.fields_v1.as_ref().expect("a set");
        let part = match entry.subresource.as_str() {
            "" => String::new(),
            part => format!("/{part}"),
        };
        let fields = String::from_utf8_lossy(&fields.raw);
        format!("{}{part} {} {fields}", entry.manager, entry.operation)
    };
    object.metadata().managed_fields.iter().map(line).collect()
}

fn in_default(name: &str) -> ObjectKey {
    ObjectKey::new("default", name)
}

fn typed<K: trireme_kinds::kind::Kind>(stored: &Stored) -> K {
    stored
        .object()
        .expect("decodes")
        .downcast_ref::<K>()
        .expect("of this kind")
        .clone()
}

fn mk_meta(name: &str) -> Option<ObjectMeta> {
    Some(ObjectMeta {
        name: name.to_owned(),
        namespace: "default".to_owned(),
        ..ObjectMeta::default()
    })
}

fn mk_pod(name: &str) -> Pod {
    let container = Container {
        name: "main".to_owned(),
        image: "hello:1".to_owned(),
        ..Container::default()
    };
    let spec = PodSpec {
        containers: vec![container],
        ..PodSpec::default()
    };
    Pod {
        metadata: mk_meta(name),
        spec: Some(spec),
        ..Pod::default()
    }
}

fn mk_config_map(name: &str) -> ConfigMap {
    ConfigMap {
        metadata: mk_meta(name),
        ..ConfigMap::default()
    }
}

fn reason<T: std::fmt::Debug>(outcome: Result<T, ApiError>) -> Reason {
    outcome.expect_err("it is refused").reason()
}

/// Returns the request for a list of all objects of a kind, in one page.
fn everything() -> ListRequest {
    ListRequest {
        namespace: String::new(),
        selection: Selection::everything(),
        limit: 0,
        continue_token: String::new(),
        from: ReadFrom::Latest,
    }
}

/// Waits until a condition holds.
async fn until(holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(DEADLINE, waiting).await.expect("it holds in time");
}
