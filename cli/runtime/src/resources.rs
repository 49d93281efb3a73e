//! Requests for objects of any kind, as JSON. Each is retried as far as that is safe.

use anyhow::{Context, Result};
use serde_json::{Value, json};
use trireme_admission::apply::APPLIER;
use trireme_client::{Client, ClientError, Link, Watch};
use trireme_proto::v1::resources_client::ResourcesClient;
use trireme_proto::v1::{self, ResourceRef};

use crate::limits;
use crate::object::Object;

/// Annotation with the command that made a revision.
pub const CHANGE_CAUSE: &str = "kubernetes.io/change-cause";

/// Dynamic client: reads and writes objects of any kind as JSON.
#[derive(Debug, Clone)]
pub struct Resources {
    client: Client,
    /// Objects in one page of a list; 0 for all.
    page_items: i64,
    /// Owner of changed fields, unless a write names another.
    field_manager: &'static str,
}

/// Options of a write.
#[derive(Debug, Clone, Default)]
pub struct WriteOptions {
    /// Do everything except storing the object.
    pub dry_run: bool,
    /// Treatment of unknown fields.
    pub validation: v1::FieldValidation,
    /// Owner of the changed fields; `None` for that of the command.
    pub field_manager: Option<String>,
    /// Cause to store in a changed object.
    pub change_cause: Option<String>,
}

/// A patch of any type.
#[derive(Debug, Clone)]
pub struct Patch {
    /// Patch type.
    pub kind: v1::PatchType,
    /// The patch, as JSON.
    pub body: Vec<u8>,
    /// For server-side apply: take fields from their owners.
    pub force: bool,
}

impl Patch {
    /// Returns a patch of this type.
    pub fn new(kind: v1::PatchType, body: &Value) -> Self {
        Self {
            kind,
            body: body.to_string().into_bytes(),
            force: false,
        }
    }
}

/// Label and field selectors.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// Label selector.
    pub labels: String,
    /// Field selector.
    pub fields: String,
}

type Stub = ResourcesClient<trireme_client::Channel>;

/// Returns a call that the client can repeat. Each attempt sends a copy of the request.
fn attempts<R: Clone, Fut>(request: R, send: impl Fn(Stub, R) -> Fut) -> impl Fn(Link) -> Fut {
    let bound = trireme_client::limits::RESPONSE_MAX_BYTES;
    move |link: Link| {
        let stub = ResourcesClient::new(link.channel)
            .max_decoding_message_size(bound)
            .max_encoding_message_size(bound);
        send(stub, request.clone())
    }
}

fn list_request(
    resource: &ResourceRef,
    selection: &Selection,
    encoding: v1::Encoding,
    view: v1::View,
) -> v1::ListRequest {
    v1::ListRequest {
        resource: Some(resource.clone()),
        encoding: encoding.into(),
        view: view.into(),
        label_selector: selection.labels.clone(),
        field_selector: selection.fields.clone(),
        ..Default::default()
    }
}

impl Resources {
    /// Creates a client that lists `page_items` objects per page; 0 disables pagination.
    pub fn new(client: &Client, page_items: i64) -> Self {
        Self {
            client: client.clone(),
            page_items,
            field_manager: APPLIER,
        }
    }

    /// Makes another manager the owner of changed fields.
    #[must_use]
    pub fn managed_by(self, field_manager: &'static str) -> Self {
        Self { field_manager, ..self }
    }

    fn manager(&self, options: &WriteOptions) -> String {
        let named = options.field_manager.as_deref();
        named.unwrap_or(self.field_manager).to_owned()
    }

    /// Reads one object.
    pub async fn get(&self, resource: &ResourceRef) -> Result<Object> {
        object_of(&self.get_item(resource, v1::View::Object).await?)
    }

    /// Reads an object. Returns `None` if it does not exist.
    pub async fn get_opt(&self, resource: &ResourceRef) -> Result<Option<Object>> {
        match self.read_item(resource, v1::View::Object).await {
            Ok(item) => object_of(&item).map(Some),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads an object in the given view. If its namespace does not exist, either, the error names that.
    pub async fn get_item(&self, resource: &ResourceRef, view: v1::View) -> Result<v1::Item, ClientError> {
        match self.read_item(resource, view).await {
            Err(error) if error.is_not_found() && !["", "default"].contains(&resource.namespace.as_str()) => {
                let namespace = ResourceRef {
                    version: "v1".to_owned(),
                    resource: "namespaces".to_owned(),
                    name: resource.namespace.clone(),
                    ..ResourceRef::default()
                };
                let found = self.read_item(&namespace, v1::View::Table).await;
                Err(found.err().filter(ClientError::is_not_found).unwrap_or(error))
            }
            found => found,
        }
    }

    async fn read_item(&self, resource: &ResourceRef, view: v1::View) -> Result<v1::Item, ClientError> {
        let request = v1::GetRequest {
            resource: Some(resource.clone()),
            encoding: v1::Encoding::Json.into(),
            view: view.into(),
            resource_version: String::new(),
        };
        let call = attempts(request, |mut api, sent| async move { api.get(sent).await });
        self.client.read(call).await
    }

    /// Reads all selected objects, page by page, in the given view.
    pub async fn list_items(
        &self,
        resource: &ResourceRef,
        selection: &Selection,
        view: v1::View,
    ) -> Result<v1::ListResponse, ClientError> {
        let mut all: Option<v1::ListResponse> = None;
        let request = list_request(resource, selection, v1::Encoding::Json, view);
        self.list_pages(request, |page| match &mut all {
            None => all = Some(page),
            Some(all) => all.items.extend(page.items),
        })
        .await?;
        Ok(all.unwrap_or_default())
    }

    /// Reads all selected objects as Kubernetes protobuf, and passes each on as soon as its page has arrived.
    pub(crate) async fn list_protobuf(
        &self,
        resource: &ResourceRef,
        selection: &Selection,
        mut take: impl FnMut(v1::Item),
    ) -> Result<(), ClientError> {
        let request = list_request(resource, selection, v1::Encoding::Protobuf, v1::View::Object);
        self.list_pages(request, |page| page.items.into_iter().for_each(&mut take))
            .await
    }

    async fn list_pages(
        &self,
        mut request: v1::ListRequest,
        mut take: impl FnMut(v1::ListResponse),
    ) -> Result<(), ClientError> {
        request.limit = self.page_items;
        loop {
            let call = attempts(request.clone(), |mut api, sent| async move { api.list(sent).await });
            let mut page = self.client.read(call).await?;
            request.r#continue = std::mem::take(&mut page.r#continue);
            take(page);
            if request.r#continue.is_empty() {
                return Ok(());
            }
        }
    }

    /// Reads all selected objects.
    pub async fn list(&self, resource: &ResourceRef, selection: &Selection) -> Result<Vec<Object>> {
        let list = self.list_items(resource, selection, v1::View::Object).await?;
        list.items.iter().map(object_of).collect()
    }

    /// Reads the names of the first objects of a range.
    pub async fn first_page(&self, resource: &ResourceRef, limit: i64) -> Result<v1::ListResponse, ClientError> {
        let request = v1::ListRequest {
            limit,
            ..list_request(resource, &Selection::default(), v1::Encoding::Json, v1::View::Metadata)
        };
        let call = attempts(request, |mut api, sent| async move { api.list(sent).await });
        self.client.read(call).await
    }

    /// Reads a page of an object's history, backwards from a revision; 0 for the latest.
    pub async fn history(&self, resource: &ResourceRef, revision: i64) -> Result<v1::HistoryResponse, ClientError> {
        let request = v1::HistoryRequest {
            resource: Some(resource.clone()),
            encoding: v1::Encoding::Json.into(),
            revision,
        };
        let call = attempts(request, |mut api, sent| async move { api.history(sent).await });
        self.client.read(call).await
    }

    /// Watches a selection after a revision. With revision 0, the current objects come first.
    pub fn watch(&self, resource: &ResourceRef, selection: &Selection, view: v1::View, revision: i64) -> Watch {
        let request = v1::WatchRequest {
            resource: Some(resource.clone()),
            encoding: v1::Encoding::Json.into(),
            view: view.into(),
            label_selector: selection.labels.clone(),
            field_selector: selection.fields.clone(),
            resource_version: revision,
            allow_bookmarks: true,
        };
        Watch::new(&self.client, request)
    }

    /// Creates an object. The response has the server's warnings.
    pub async fn create(
        &self,
        resource: &ResourceRef,
        object: &Object,
        options: &WriteOptions,
    ) -> Result<v1::Item, ClientError> {
        let request = v1::CreateRequest {
            resource: Some(resource.clone()),
            encoding: v1::Encoding::Json.into(),
            object: object.value().to_string().into_bytes().into(),
            dry_run: options.dry_run,
            field_validation: options.validation.into(),
            field_manager: self.manager(options),
            ..Default::default()
        };
        let call = attempts(request, |mut api, sent| async move { api.create(sent).await });
        self.client.write(call).await
    }

    /// Evicts a pod: deletes it if its disruption budgets allow that.
    pub async fn evict(
        &self,
        pod: &ResourceRef,
        uid: &str,
        grace_period_seconds: Option<i64>,
    ) -> Result<(), ClientError> {
        let mut options = json!({"preconditions": {"uid": uid}});
        if let Some(seconds) = grace_period_seconds {
            options["gracePeriodSeconds"] = seconds.into();
        }
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod.name, "namespace": pod.namespace},
            "deleteOptions": options,
        });
        let eviction = Object::new(eviction).map_err(|error| ClientError::Decode(error.to_string()))?;
        let place = ResourceRef {
            subresource: "eviction".to_owned(),
            ..pod.clone()
        };
        self.create(&place, &eviction, &WriteOptions::default()).await.map(drop)
    }

    /// Applies a JSON merge patch. If it contains `metadata.resourceVersion`, it cannot be applied twice, so it is
    /// retried until a server responds.
    pub async fn merge_patch(
        &self,
        resource: &ResourceRef,
        patch: &Value,
        options: &WriteOptions,
    ) -> Result<v1::Item, ClientError> {
        let is_preconditioned = patch.pointer("/metadata/resourceVersion").is_some();
        let patch = Patch::new(v1::PatchType::Merge, patch);
        self.patch(resource, patch, options, is_preconditioned).await
    }

    /// Patches an object. A patch that names the version of the object cannot be applied twice, so it is retried until a
    /// server responds.
    pub async fn patch(
        &self,
        resource: &ResourceRef,
        patch: Patch,
        options: &WriteOptions,
        is_preconditioned: bool,
    ) -> Result<v1::Item, ClientError> {
        let request = v1::PatchRequest {
            resource: Some(resource.clone()),
            encoding: v1::Encoding::Json.into(),
            patch_type: patch.kind.into(),
            patch: patch.body.into(),
            dry_run: options.dry_run,
            field_validation: options.validation.into(),
            field_manager: self.manager(options),
            force: patch.force,
            ..Default::default()
        };
        let call = attempts(request, |mut api, sent| async move { api.patch(sent).await });
        if is_preconditioned {
            self.client.write_preconditioned(call).await
        } else {
            self.client.write(call).await
        }
    }

    /// Replaces an object. The server refuses it if the object names a version that is not the latest.
    pub async fn replace(
        &self,
        resource: &ResourceRef,
        object: &Object,
        options: &WriteOptions,
    ) -> Result<v1::Item, ClientError> {
        let request = v1::UpdateRequest {
            resource: Some(resource.clone()),
            encoding: v1::Encoding::Json.into(),
            object: object.value().to_string().into_bytes().into(),
            dry_run: options.dry_run,
            field_validation: options.validation.into(),
            field_manager: self.manager(options),
            ..Default::default()
        };
        let call = attempts(request, |mut api, sent| async move { api.update(sent).await });
        self.client.write(call).await
    }

    /// Deletes an object. With a uid as precondition, the request is retried until a server responds. Without one, the
    /// object is read first to get its uid.
    pub async fn delete(&self, request: v1::DeleteRequest) -> Result<v1::DeleteResponse, ClientError> {
        let preconditioned = !request.precondition_uid.is_empty();
        let request = v1::DeleteRequest {
            encoding: v1::Encoding::Json.into(),
            ..request
        };
        let call = attempts(request, |mut api, sent| async move { api.delete(sent).await });
        if preconditioned {
            self.client.write_preconditioned(call).await
        } else {
            self.client.write(call).await
        }
    }

    /// Reads an object, calls `change`, and writes the result if the object has not changed; otherwise starts again.
    /// Writes nothing if `change` returns the same object. The last attempt writes labels and annotations whatever the version is, as
    /// `kubectl` always does.
    pub async fn change(
        &self,
        resource: &ResourceRef,
        options: &WriteOptions,
        change: impl Fn(&Object) -> Result<Value>,
    ) -> Result<Changed> {
        let mut attempt = 0;
        loop {
            let live = self.get(resource).await?;
            let mut wanted = change(&live)?;
            if let Some(cause) = &options.change_cause {
                wanted["metadata"]["annotations"][CHANGE_CAUSE] = Value::from(cause.as_str());
            }
            let patch = crate::apply::diff::between(live.value(), &wanted);
            let is_forced = attempt == limits::CONFLICT_RETRIES && has_only_labels_and_annotations(&patch);
            let condition = if is_forced { "uid" } else { "resourceVersion" };
            match self.patch_if_same(condition, resource, &live, patch, options).await {
                Err(error) if error.is_conflict() && attempt < limits::CONFLICT_RETRIES => attempt += 1,
                other => return Ok(other?),
            }
        }
    }

    /// Patches an object. The server refuses the patch if the object has changed since it was read.
    pub async fn patch_live(
        &self,
        resource: &ResourceRef,
        live: &Object,
        patch: Value,
        options: &WriteOptions,
    ) -> Result<Changed, ClientError> {
        self.patch_if_same("resourceVersion", resource, live, patch, options)
            .await
    }

    /// Patches an object if this field of its metadata is still that of `live`.
    async fn patch_if_same(
        &self,
        field: &str,
        resource: &ResourceRef,
        live: &Object,
        mut patch: Value,
        options: &WriteOptions,
    ) -> Result<Changed, ClientError> {
        if patch.as_object().is_some_and(serde_json::Map::is_empty) {
            return Ok(Changed {
                object: live.clone(),
                changed: false,
                warnings: Vec::new(),
            });
        }
        patch["metadata"][field] = Value::from(live.text(&format!("/metadata/{field}")));
        let item = self.merge_patch(resource, &patch, options).await?;
        let object = object_of(&item).map_err(|e| ClientError::Decode(format!("{e:#}")))?;
        // The server sets defaults and normalizes values, so only its response shows whether anything changed.
        let changed = if options.dry_run {
            !same_but_version(&object, live)
        } else {
            object.resource_version() != live.resource_version()
        };
        Ok(Changed {
            changed,
            object,
            warnings: item.warnings,
        })
    }
}

fn has_only_labels_and_annotations(patch: &Value) -> bool {
    let has_only = |value: &Value, keys: &[&str]| {
        value
            .as_object()
            .is_some_and(|map| map.keys().all(|key| keys.contains(&key.as_str())))
    };
    has_only(patch, &["metadata"]) && has_only(&patch["metadata"], &["labels", "annotations"])
}

fn same_but_version(a: &Object, b: &Object) -> bool {
    let strip = |object: &Object| {
        let mut object = object.clone();
        for field in ["resourceVersion", "generation", "managedFields"] {
            object.remove_metadata(field);
        }
        object
    };
    strip(a) == strip(b)
}

/// Result of a change.
#[derive(Debug, Clone)]
pub struct Changed {
    /// Object after the change.
    pub object: Object,
    /// The object differs from the one before.
    pub changed: bool,
    /// Warnings from the server.
    pub warnings: Vec<String>,
}

/// Returns the object in a response.
pub fn object_of(item: &v1::Item) -> Result<Object> {
    let value: Value = serde_json::from_slice(&item.object).context("the server's answer is not JSON")?;
    Object::new(value).context("the server's answer is not an object")
}
