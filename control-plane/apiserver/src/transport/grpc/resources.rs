//! gRPC service `Resources`: access to objects of every kind.

mod history;
mod item;
mod streams;
pub(super) mod watch_wire;
mod watching;

use std::sync::Arc;

use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{BoxStream, Empty},
};
use prost::Message;
use tonic::{Request, Response, Status, Streaming};
use trireme_apimachinery::patch::PatchType;
use trireme_auth::{FieldManager, Identity, RawRequest, RequestPermit, Subresource, Verb, caller_of, refuse_force};
use trireme_base::{limits, limits::EXPLAIN_REQUEST_MAX_BYTES, status::ApiError};
use trireme_cluster::nodes::{NodeAccess, ResourceMetrics};
use trireme_kinds::object::{KindOps, ObjectKey};
use trireme_kv::flow_control::{ResponseReservation, attach_reservation};
use trireme_proto::v1::{
    self, CreateRequest, DeleteRequest, DeleteResponse, DiscoverRequest, DiscoverResponse, ExplainRequest,
    ExplainResponse, FieldValidation, GetRequest, HistoryRequest, HistoryResponse, Item, ListRequest, ListResponse,
    LogsChunk, LogsRequest, PatchRequest, ResourceRef, StreamFrame, UpdateRequest, WatchEvent, WatchRequest,
    resources_server::Resources,
};
use trireme_registry::{
    DeleteOptions, Propagation, ReadFrom, Registry, Selection,
    admission::{Decoded, Validation},
    large_objects, working_memory,
    working_memory::Stage,
};
pub(crate) use watch_wire::ResourcesRoute;

use self::item::ItemFormat;
use crate::{
    handlers,
    handlers::{
        AccountTokens, verbs,
        verbs::{Outcome, Sent, WriteOptions},
    },
};

/// Largest request in bytes: an object and a few names.
const MESSAGE_MAX_BYTES: usize = limits::REQUEST_MAX_BYTES + (64 << 10);

/// The service.
pub struct ResourcesService {
    registry: Arc<Registry>,
    nodes: Arc<dyn NodeAccess>,
    metrics: Arc<dyn ResourceMetrics>,
    tokens: Arc<AccountTokens>,
}

impl ResourcesService {
    /// Creates the service.
    #[must_use]
    pub fn new(
        registry: Arc<Registry>,
        nodes: Arc<dyn NodeAccess>,
        metrics: Arc<dyn ResourceMetrics>,
        tokens: Arc<AccountTokens>,
    ) -> Self {
        Self {
            registry,
            nodes,
            metrics,
            tokens,
        }
    }

    /// Wraps the service for the router, with its limits.
    #[must_use]
    pub fn into_server(self) -> ResourcesRoute {
        ResourcesRoute::new(self)
    }

    /// Starts a watch, as a stream of frames.
    async fn begin_watch(
        &self,
        request: &Request<WatchRequest>,
    ) -> Result<BoxStream<'static, Result<Bytes, Status>>, Status> {
        let wanted = request.get_ref();
        let selector = &wanted.field_selector;
        let permit = self
            .permit(request, Verb::Watch, wanted.resource.as_ref(), selector)
            .await?;
        Ok(watching::watch(&self.registry, &permit, request.get_ref()).await?)
    }

    /// Authorizes a request. The selector is that of a range.
    async fn permit<T>(
        &self,
        request: &Request<T>,
        verb: Verb,
        resource: Option<&ResourceRef>,
        field_selector: &str,
    ) -> Result<RequestPermit, ApiError> {
        let identity = caller_of(request)?;
        let resource = resource.ok_or_else(|| ApiError::bad_request("the request names no resource"))?;
        let raw = RawRequest {
            identity,
            verb,
            resource,
            field_selector,
        };
        let permit = RequestPermit::authorize_at(&raw, self.registry.revision_for(identity, resource).await).await?;
        // The caller may have withheld the message.
        self.registry.contact().confirm(&permit).await?;
        Ok(permit)
    }

    /// Authorizes a request that changes an object, and sets its field manager.
    async fn permit_of_change<T>(
        &self,
        request: &Request<T>,
        verb: Verb,
        resource: Option<&ResourceRef>,
        field_manager: &str,
    ) -> Result<RequestPermit, ApiError> {
        let user_agent = request.metadata().get("user-agent");
        let user_agent = user_agent.and_then(|name| name.to_str().ok()).unwrap_or_default();
        let manager = FieldManager::of_request(field_manager, user_agent)?;
        Ok(self.permit(request, verb, resource, "").await?.managed_by(manager))
    }

    /// Answers a review, which is not stored.
    async fn answer_review(
        &self,
        identity: &Identity,
        ops: &'static dyn KindOps,
        request: CreateRequest,
    ) -> Result<Item, ApiError> {
        let answer = self.answer(request.encoding, request.view)?;
        let validation = validation(request.field_validation)?;
        let (body, encoding) = (request.object, answer.encoding());
        let (effort, body_bytes) = (large_objects::Effort::of_caller(identity), body.len());
        let decoded_bytes = working_memory::object_bytes(ops, &body, encoding);
        let _turn = working_memory::turn(Stage::Body, identity, decoded_bytes).await?;
        let decode = move || Decoded::decode_review(ops, body, encoding, validation);
        let mut review = large_objects::encode(effort, body_bytes, decode).await?;
        let warnings = review.take_warnings();
        let namespace = request.resource.map(|resource| resource.namespace).unwrap_or_default();
        identity.authorizer().reach(self.registry.applied_revision()).await;
        let now = self.registry.environment().now();
        let review = handlers::answer_review(identity, &namespace, review, &self.tokens, now).await?;
        answer.unstored(&*review, warnings)
    }

    /// Computes a response outside the worker threads. Every user may ask for it, and its cost depends on the definitions.
    async fn describe_kinds<M: Message + 'static>(
        &self,
        identity: Identity,
        describe: impl FnOnce(&trireme_kinds::Catalogue) -> Result<M, ApiError> + Send + 'static,
    ) -> Result<Response<M>, Status> {
        let (registry, mut effort) = (self.registry.clone(), large_objects::Effort::of_caller(&identity));
        effort.is_slow = true;
        let work = move || {
            let described = describe(&identity.authorizer().kinds())?;
            let room = registry.room_of_caller(&identity, described.encoded_len())?;
            Ok(with_room(described, room))
        };
        Ok(large_objects::encode(effort, 0, work).await?)
    }

    fn answer(&self, encoding: i32, view: i32) -> Result<ItemFormat, ApiError> {
        ItemFormat::new(encoding, view, self.registry.environment())
    }

    async fn get_item(&self, permit: &RequestPermit, request: &GetRequest) -> Result<Item, ApiError> {
        let answer = self.answer(request.encoding, request.view)?;
        if trireme_kinds::is_metrics(permit.request().kind()) {
            let everything = Selection::everything();
            let found = handlers::read_metrics(&self.registry, &*self.metrics, permit, &everything).await?;
            let object = found.into_iter().next();
            let outcome = Outcome::Object(object.ok_or_else(|| ApiError::internal("a get found nothing"))?);
            return answer.outcome(&outcome, Vec::new());
        }
        if permit.request().subresource() == Subresource::Log {
            // The permission for a log does not include the pod, whose variables can be secret.
            return Err(ApiError::method_not_allowed("pods/log is no object; call Logs"));
        }
        let from = ReadFrom::parse(&request.resource_version)?;
        let outcome = verbs::get(&self.registry, permit, from).await?;
        self.item_of(permit, answer, outcome, Vec::new()).await
    }

    /// Encodes the result of a read or write.
    async fn item_of(
        &self,
        permit: &RequestPermit,
        answer: ItemFormat,
        outcome: Outcome,
        warnings: Vec<String>,
    ) -> Result<Item, ApiError> {
        let encode = move |outcome: &Outcome| answer.outcome(outcome, warnings);
        verbs::encode_outcome(
            &self.registry,
            permit,
            large_objects::Effort::of(permit),
            outcome,
            encode,
        )
        .await
    }

    async fn list_items(
        &self,
        permit: &RequestPermit,
        request: ListRequest,
    ) -> Result<Response<ListResponse>, ApiError> {
        let (info, answer) = (permit.request(), self.answer(request.encoding, request.view)?);
        let selection = Selection::parse(info.kind(), &request.label_selector, &request.field_selector)?;
        if trireme_kinds::is_metrics(info.kind()) {
            let found = handlers::read_metrics(&self.registry, &*self.metrics, permit, &selection).await?;
            let items: Result<Vec<Item>, ApiError> = found.iter().map(|stored| answer.item(stored)).collect();
            let response = ListResponse {
                items: items?,
                columns: answer.columns(info.kind()),
                ..ListResponse::default()
            };
            let room = self.registry.room_for_items(permit, response.encoded_len())?;
            return Ok(with_room(response, room));
        }
        let list = trireme_registry::ListRequest {
            namespace: info.key().namespace.clone(),
            selection,
            limit: usize::try_from(request.limit)
                .map_err(|_| ApiError::bad_request("the limit must not be negative"))?,
            continue_token: request.r#continue,
            from: ReadFrom::parse(&request.resource_version)?,
        };
        let page = self.registry.list(permit, info.ops(), &list).await?;
        let mut items: Vec<Item> = Vec::with_capacity(page.items.len());
        let effort = large_objects::Effort::of(permit);
        let (mut excess_bytes, mut expansion) = (0, None::<ResponseReservation>);
        for stored in page.items {
            if !items.is_empty() && items.len().is_multiple_of(limits::ENCODE_CHUNK_ITEMS) {
                // Let other tasks of this thread run.
                tokio::task::yield_now().await;
            }
            let (format, object_bytes) = (answer.clone(), stored.size_bytes());
            let item = large_objects::encode(effort, object_bytes, move || format.item(&stored)).await?;
            // JSON needs six bytes for a control character. Stop before such a page fills the memory.
            let excess = item.object.len().saturating_sub(limits::USUAL_EXPANSION * object_bytes);
            if excess > 0 {
                excess_bytes += excess;
                drop(expansion.take());
                expansion = self.registry.room_for_items(permit, excess_bytes)?;
            }
            items.push(item);
        }
        let response = ListResponse {
            items,
            revision: page.revision,
            r#continue: page.continue_token,
            remaining_item_count: page.remaining,
            columns: answer.columns(info.kind()),
        };
        drop(expansion);
        let room = match page.room.filter(ResponseReservation::is_reserved) {
            Some(mut room) => {
                room.set_bytes(response.encoded_len());
                Some(room)
            }
            None => self.registry.room_for_items(permit, response.encoded_len())?,
        };
        Ok(with_room(response, room))
    }

    /// Returns one object, with the memory reservation for it.
    fn single<T: Message>(&self, permit: &RequestPermit, message: T) -> Result<Response<T>, ApiError> {
        let room = self.registry.room(permit, message.encoded_len())?;
        Ok(with_room(message, room))
    }

    async fn create_item(&self, permit: &RequestPermit, request: CreateRequest) -> Result<Item, ApiError> {
        let answer = self.answer(request.encoding, request.view)?;
        let (sent, options) = (
            sent(request.object, &answer),
            options(request.dry_run, request.field_validation)?,
        );
        if permit.request().subresource() == Subresource::Token {
            let (effort, body_bytes) = (large_objects::Effort::of(permit), sent.body.len());
            let decoded_bytes = working_memory::object_bytes(permit.request().ops(), &sent.body, sent.encoding);
            let _turn = working_memory::turn(Stage::Body, permit.identity(), decoded_bytes).await?;
            let decode = move || handlers::decode_token_request(sent, options.validation);
            let (request, warnings) = large_objects::encode(effort, body_bytes, decode).await?;
            let request = handlers::review_token_request(&self.registry, permit, request).await?;
            let token = self.tokens.create_for(permit, request).await?;
            return answer.unstored(&token, warnings);
        }
        let written = verbs::create(&self.registry, permit, sent, options).await?;
        match (permit.request().subresource(), written.outcome) {
            // The permission for these does not include the pod.
            (Subresource::Binding | Subresource::Eviction, Outcome::Object(pod)) => Ok(item::without_object(&pod)),
            (_, outcome) => self.item_of(permit, answer, outcome, written.warnings).await,
        }
    }

    async fn update_item(&self, permit: &RequestPermit, request: UpdateRequest) -> Result<Item, ApiError> {
        let answer = self.answer(request.encoding, request.view)?;
        let (sent, options) = (
            sent(request.object, &answer),
            options(request.dry_run, request.field_validation)?,
        );
        let (written, _) = verbs::update(&self.registry, permit, sent, options).await?;
        self.item_of(permit, answer, written.outcome, written.warnings).await
    }

    async fn patch_item(&self, permit: &RequestPermit, request: PatchRequest) -> Result<Item, ApiError> {
        let answer = self.answer(request.encoding, request.view)?;
        let patch_type = match v1::PatchType::try_from(request.patch_type) {
            Ok(v1::PatchType::Merge) => PatchType::Merge,
            Ok(v1::PatchType::Json) => PatchType::Json,
            Ok(v1::PatchType::StrategicMerge) => PatchType::StrategicMerge,
            Ok(v1::PatchType::Apply) => return self.apply_item(permit, request).await,
            Err(_) => return Err(unknown("patch type", request.patch_type)),
        };
        refuse_force(request.force)?;
        let options = options(request.dry_run, request.field_validation)?;
        let written = verbs::patch(&self.registry, permit, patch_type, request.patch, options).await?;
        self.item_of(permit, answer, written.outcome, written.warnings).await
    }

    async fn apply_item(&self, permit: &RequestPermit, request: PatchRequest) -> Result<Item, ApiError> {
        let answer = self.answer(request.encoding, request.view)?;
        let options = options(request.dry_run, request.field_validation)?;
        let (written, _) = verbs::apply(&self.registry, permit, request.patch, request.force, options).await?;
        self.item_of(permit, answer, written.outcome, written.warnings).await
    }

    async fn delete_item(&self, permit: &RequestPermit, request: DeleteRequest) -> Result<DeleteResponse, ApiError> {
        let answer = self.answer(request.encoding, v1::View::Object as i32)?;
        let propagation = match v1::PropagationPolicy::try_from(request.propagation_policy) {
            Ok(v1::PropagationPolicy::Background) => Propagation::Background,
            Ok(v1::PropagationPolicy::Foreground) => Propagation::Foreground,
            Ok(v1::PropagationPolicy::Orphan) => Propagation::Orphan,
            Err(_) => return Err(unknown("propagation policy", request.propagation_policy)),
        };
        let options = DeleteOptions {
            grace_period_seconds: request.grace_period_seconds,
            propagation,
            uid: request.precondition_uid,
            resource_version: request.precondition_resource_version,
            dry_run: request.dry_run,
        };
        let deleted = verbs::delete(&self.registry, permit, &options).await?;
        Ok(DeleteResponse {
            item: Some(answer.item(&deleted.stored)?),
            gone: deleted.gone,
        })
    }
}

/// Returns a response that holds its memory reservation until the client has received it.
fn with_room<T>(message: T, room: Option<ResponseReservation>) -> Response<T> {
    let mut response = Response::new(message);
    if let Some(room) = room {
        attach_reservation(&mut response, room);
    }
    response
}

/// Returns the kind of review that a request creates.
fn review_of(resource: &ResourceRef) -> Option<&'static dyn KindOps> {
    let is_whole = resource.name.is_empty() && resource.subresource.is_empty();
    trireme_kinds::review_by_resource(&resource.group, &resource.version, &resource.resource).filter(|_| is_whole)
}

/// Returns the object of a request. Its encoding is that of the response.
fn sent(body: Bytes, answer: &ItemFormat) -> Sent {
    let encoding = answer.encoding();
    Sent { body, encoding }
}

fn options(dry_run: bool, field_validation: i32) -> Result<WriteOptions, ApiError> {
    let validation = validation(field_validation)?;
    Ok(WriteOptions { dry_run, validation })
}

fn validation(value: i32) -> Result<Validation, ApiError> {
    match FieldValidation::try_from(value) {
        Ok(FieldValidation::Warn) => Ok(Validation::Warn),
        Ok(FieldValidation::Strict) => Ok(Validation::Strict),
        Ok(FieldValidation::Ignore) => Ok(Validation::Ignore),
        Err(_) => Err(unknown("field validation", value)),
    }
}

fn unknown(what: &str, value: i32) -> ApiError {
    ApiError::bad_request(format!("{value} is not a {what} that this server knows"))
}

#[tonic::async_trait]
impl Resources for ResourcesService {
    async fn discover(&self, request: Request<DiscoverRequest>) -> Result<Response<DiscoverResponse>, Status> {
        self.describe_kinds(caller_of(&request)?.clone(), |kinds| Ok(handlers::discover(kinds)))
            .await
    }

    async fn explain(&self, request: Request<ExplainRequest>) -> Result<Response<ExplainResponse>, Status> {
        let (identity, request) = (caller_of(&request)?.clone(), request.into_inner());
        if request.encoded_len() > EXPLAIN_REQUEST_MAX_BYTES {
            let message = format!("the resource and the path are longer than {EXPLAIN_REQUEST_MAX_BYTES} bytes");
            return Err(ApiError::bad_request(message).into());
        }
        self.describe_kinds(identity, move |kinds| handlers::explain(&request, kinds))
            .await
    }

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<Item>, Status> {
        let resource = request.get_ref().resource.as_ref();
        let permit = self.permit(&request, Verb::Get, resource, "").await?;
        let item = self.get_item(&permit, request.get_ref()).await?;
        Ok(self.single(&permit, item)?)
    }

    async fn list(&self, request: Request<ListRequest>) -> Result<Response<ListResponse>, Status> {
        let wanted = request.get_ref();
        let selector = &wanted.field_selector;
        let permit = self
            .permit(&request, Verb::List, wanted.resource.as_ref(), selector)
            .await?;
        Ok(self.list_items(&permit, request.into_inner()).await?)
    }

    type WatchStream = Empty<Result<WatchEvent, Status>>;

    /// Is never called, because `ResourcesRoute` serves watches.
    async fn watch(&self, _request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented("a watch came to where none is answered"))
    }

    async fn history(&self, request: Request<HistoryRequest>) -> Result<Response<HistoryResponse>, Status> {
        let resource = request.get_ref().resource.as_ref();
        // The permission to get an object does not include its earlier versions.
        let permit = self.permit(&request, Verb::Watch, resource, "").await?;
        Ok(history::read(&self.registry, &permit, request.get_ref()).await?)
    }

    async fn create(&self, request: Request<CreateRequest>) -> Result<Response<Item>, Status> {
        let change = request.get_ref();
        if let Some(ops) = change.resource.as_ref().and_then(review_of) {
            let identity = caller_of(&request)?.clone();
            let item = self.answer_review(&identity, ops, request.into_inner()).await?;
            let room = self.registry.room_of_caller(&identity, item.encoded_len())?;
            return Ok(with_room(item, room));
        }
        let (resource, manager) = (change.resource.as_ref(), &change.field_manager);
        let permit = self.permit_of_change(&request, Verb::Create, resource, manager).await?;
        let item = self.create_item(&permit, request.into_inner()).await?;
        Ok(self.single(&permit, item)?)
    }

    async fn update(&self, request: Request<UpdateRequest>) -> Result<Response<Item>, Status> {
        let change = request.get_ref();
        let (resource, manager) = (change.resource.as_ref(), &change.field_manager);
        let permit = self.permit_of_change(&request, Verb::Update, resource, manager).await?;
        let item = self.update_item(&permit, request.into_inner()).await?;
        Ok(self.single(&permit, item)?)
    }

    async fn patch(&self, request: Request<PatchRequest>) -> Result<Response<Item>, Status> {
        let change = request.get_ref();
        let (resource, manager) = (change.resource.as_ref(), &change.field_manager);
        let permit = self.permit_of_change(&request, Verb::Patch, resource, manager).await?;
        let item = self.patch_item(&permit, request.into_inner()).await?;
        Ok(self.single(&permit, item)?)
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Result<Response<DeleteResponse>, Status> {
        let resource = request.get_ref().resource.as_ref();
        let permit = self.permit(&request, Verb::Delete, resource, "").await?;
        let item = self.delete_item(&permit, request.into_inner()).await?;
        Ok(self.single(&permit, item)?)
    }

    type LogsStream = BoxStream<'static, Result<LogsChunk, Status>>;

    async fn logs(&self, request: Request<LogsRequest>) -> Result<Response<Self::LogsStream>, Status> {
        let wanted = request.get_ref();
        let pod = ResourceRef {
            resource: "pods".to_owned(),
            namespace: wanted.namespace.clone(),
            name: wanted.pod.clone(),
            subresource: "log".to_owned(),
            ..ResourceRef::default()
        };
        let permit = self.permit(&request, Verb::Get, Some(&pod), "").await?;
        let key = ObjectKey::new(wanted.namespace.as_str(), wanted.pod.as_str());
        let stream = handlers::logs(&self.registry, &*self.nodes, &permit, &key, request.into_inner()).await?;
        Ok(Response::new(stream.map(|chunk| chunk.map_err(Status::from)).boxed()))
    }

    type OpenStreamStream = BoxStream<'static, Result<StreamFrame, Status>>;

    async fn open_stream(
        &self,
        request: Request<Streaming<StreamFrame>>,
    ) -> Result<Response<Self::OpenStreamStream>, Status> {
        streams::open(&self.registry, &*self.nodes, request).await
    }
}
