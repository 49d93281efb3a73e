//! Tests that nothing changes if clients write back what they read, or apply the same again: for each kind, in each encoding.

use bytes::Bytes;
use serde_json::{Value, json};
use trireme_apimachinery::patch::PatchType;
use trireme_auth::Subresource;
use trireme_kinds::{
    by_api_version,
    object::KindOps,
    testing::{as_go_writes, examples, mk_namespace},
};
use trireme_proto::v1::Encoding;

use super::*;
use crate::{ApplyRequest, Changed, PatchRequest, admission::Validation};

/// Returns an example of each kind, and objects that admission, defaults or a Go client once changed.
fn manifests() -> Vec<Value> {
    let meta = json!({"name": "web", "namespace": "shop"});
    let container =
        json!({"name": "main", "image": "web:1", "resources": {"limits": {"cpu": null, "memory": "1024Mi"}}});
    let labels = json!({"app": "web"});
    let mut manifests = examples();
    manifests.extend([
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": {"containers": [container],
            "tolerations": [{"key": "gpu", "operator": "Exists", "effect": "NoSchedule"}],
            "volumes": [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": {
                "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}}}]}}),
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": meta, "spec": {
            "selector": {"matchLabels": labels}, "strategy": {},
            "template": {"metadata": {"labels": labels, "creationTimestamp": null}, "spec": {"containers": [container]}}}}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": meta, "spec": {"type": "NodePort", "selector": labels,
            "ports": [{"name": "http", "port": 80, "nodePort": 30080}]}}),
    ]);
    manifests
}

/// Takes the nulls out of a manifest. A patch would take away what is null in it.
fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

/// A client of one object.
struct Client {
    harness: Harness,
    ops: &'static dyn KindOps,
    key: ObjectKey,
    manifest: Value,
}

impl Client {
    async fn new(manifest: Value) -> Self {
        let harness = Harness::new().await;
        let text = |path: &str| {
            manifest
                .pointer(path)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        let ops = by_api_version(&text("/apiVersion"), &text("/kind")).expect("a kind");
        let key = ObjectKey::new(text("/metadata/namespace"), text("/metadata/name"));
        if !key.namespace.is_empty() {
            harness.create(mk_namespace(&key.namespace)).await.expect("a namespace");
        }
        Self {
            harness,
            ops,
            key,
            manifest,
        }
    }

    fn permit(&self, verb: Verb) -> RequestPermit {
        let info = self.ops.info();
        let resource = ResourceRef {
            group: info.group.to_owned(),
            version: info.version.to_owned(),
            resource: info.plural.to_owned(),
            namespace: self.key.namespace.clone(),
            name: self.key.name.clone(),
            ..ResourceRef::default()
        };
        let peer = Peer::for_tests(Some(Subject::Admin));
        let permit = RequestPermit::authorize(&RawRequest {
            identity: peer.identity().expect("known"),
            verb,
            resource: &resource,
            field_selector: "",
        });
        let manager = FieldManager::of_request("kubectl", "tests/1").expect("a good name");
        permit.expect("an administrator may").managed_by(manager)
    }

    async fn create(&self) -> Stored {
        let permit = self.permit(Verb::Create);
        let body = Bytes::from(self.manifest.to_string());
        let decoded = Decoded::decode(&permit, body, Encoding::Json, Validation::Strict).expect("an object");
        let created = self.harness.registry.create(&permit, decoded, false).await;
        created.unwrap_or_else(|error| panic!("{}: {error}", self.manifest))
    }

    async fn replace(&self, body: impl Into<Bytes>, encoding: Encoding) -> Result<Changed, ApiError> {
        let permit = self.permit(Verb::Update);
        let decoded = Decoded::decode(&permit, body.into(), encoding, Validation::Strict)?;
        self.harness.registry.update(&permit, decoded, false).await
    }

    /// Sends the request of `kubectl apply` for an existing object.
    async fn patch(&self) -> Result<Changed, ApiError> {
        let request = PatchRequest {
            patch_type: PatchType::StrategicMerge,
            patch: Bytes::from(self.manifest.to_string()),
            validation: Validation::Strict,
            dry_run: false,
        };
        let (registry, permit) = (&self.harness.registry, self.permit(Verb::Patch));
        let patched = registry
            .patch(&permit, self.ops, Subresource::None, &self.key, &request)
            .await;
        patched.map(|(changed, _)| changed)
    }

    /// Sends the request of `kubectl apply --server-side`.
    async fn apply(&self) -> Result<Changed, ApiError> {
        let request = ApplyRequest {
            config: Bytes::from(self.manifest.to_string()),
            force: true,
            validation: Validation::Strict,
            dry_run: false,
        };
        let (registry, permit) = (&self.harness.registry, self.permit(Verb::Patch));
        let applied = registry
            .apply(&permit, self.ops, Subresource::None, &self.key, &request)
            .await;
        applied.map(|applied| applied.changed)
    }

    fn is_unchanged(&self, changed: Result<Changed, ApiError>, before: &Stored, how: &str) {
        let what = &self.manifest;
        let changed = changed.unwrap_or_else(|error| panic!("{how}: {error}\n{what}")).stored;
        assert_eq!(
            String::from_utf8_lossy(&changed.to_json().expect("JSON")),
            String::from_utf8_lossy(&before.to_json().expect("JSON")),
            "{how} changed {what}"
        );
        assert_eq!(changed.revision(), before.revision(), "{how} wrote {what}");
    }
}

#[tokio::test]
async fn what_was_read_can_be_written_back() {
    for manifest in manifests() {
        let client = Client::new(manifest).await;
        let created = client.create().await;
        let json = created.to_json().expect("JSON");
        client.is_unchanged(client.replace(json, Encoding::Json).await, &created, "JSON");
        let protobuf = created.to_protobuf().expect("protobuf");
        let of_go = as_go_writes(client.ops.schema().expect("a schema"), &protobuf);
        client.is_unchanged(client.replace(protobuf, Encoding::Protobuf).await, &created, "protobuf");
        client.is_unchanged(client.replace(of_go, Encoding::Protobuf).await, &created, "a Go client");
    }
}

#[tokio::test]
async fn what_was_applied_can_be_applied_again() {
    for mut manifest in manifests() {
        drop_nulls(&mut manifest);
        let client = Client::new(manifest).await;
        let created = client.create().await;
        client.is_unchanged(client.patch().await, &created, "a patch");
        let applied = client.apply().await.expect("applied").stored;
        client.is_unchanged(client.apply().await, &applied, "applying");
        client.is_unchanged(client.patch().await, &applied, "a patch");
    }
}

/// An object that a Go client creates is the one that others create of the same manifest.
#[tokio::test]
async fn the_form_of_a_create_does_not_matter() {
    for manifest in manifests() {
        let client = Client::new(manifest).await;
        let sent = client.ops.from_json_value(client.manifest.clone()).expect("an object");
        let of_go = as_go_writes(client.ops.schema().expect("a schema"), &client.ops.protobuf_of(&*sent));
        let permit = client.permit(Verb::Create);
        let decoded = Decoded::decode(&permit, of_go.into(), Encoding::Protobuf, Validation::Strict).expect("decodes");
        let created = client
            .harness
            .registry
            .create(&permit, decoded, true)
            .await
            .expect("admitted");
        let mut object = created.decode().expect("decodes");
        object.set_defaults();
        assert!(object.is_equal(&**created.object().expect("decodes")), "{object:?}");
        let json = created.to_json().expect("JSON");
        let text = String::from_utf8_lossy(&json);
        assert!(!text.contains("1970-") && !text.contains("0001-"), "{text}");
    }
}
