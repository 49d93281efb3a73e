//! Serves create, update, patch, apply and delete.

use axum::{body::Body, response::Response};
use bytes::Bytes;
use http::{StatusCode, header, request::Parts};
use tokio::time::Instant;
use trireme_apimachinery::patch::PatchType;
use trireme_auth::{Identity, RawRequest, RequestPermit, Subresource, Verb};
use trireme_base::{
    limits::SLOW_BODY,
    status::{ApiError, Reason},
};
use trireme_kinds::object::{KindOps, Object};
use trireme_kv::flow_control::{ResponseReservation, attach_reservation_http};
use trireme_proto::{
    api::{
        core::v1::Binding,
        meta::v1::{DeleteOptions as SentOptions, Status, StatusDetails},
    },
    v1::ResourceRef,
};
use trireme_registry::{
    DeleteOptions, Deleted, Propagation, Registry,
    admission::{Decoded, Validation},
    large_objects,
    large_objects::Effort,
    working_memory,
    working_memory::Stage,
};

use super::{
    Asked, RestService,
    answer::{ResponseOptions, status_bytes, warn},
    body::{self, Document},
    body_format, envelope,
    form::Form,
    list_request,
    negotiate::{Accepted, AnswerOf, Format, PatchForm},
    query::{self, ListOptions, Query, WriteOptions, WriteVerb},
    require_post,
};
use crate::{
    handlers::{
        answer_review, decode_token_request, review_token_request, verbs,
        verbs::{Outcome, Sent, Written},
    },
    transport::headers::text,
};

/// Kinds whose deletion returns the last state of the object. Others return a `Status`, as in Kubernetes.
const SHOWN_WHEN_DELETED: [&str; 16] = [
    "pods",
    "services",
    "serviceaccounts",
    "podtemplates",
    "persistentvolumes",
    "persistentvolumeclaims",
    "resourcequotas",
    "storageclasses",
    "csidrivers",
    "csinodes",
    "volumeattachments",
    "volumeattributesclasses",
    "deviceclasses",
    "resourceclaims",
    "resourceclaimtemplates",
    "resourceslices",
];

impl RestService {
    pub(super) async fn create(&self, asked: &Asked<'_>, body: &mut Body) -> Result<Response, ApiError> {
        let form = self.form(asked, AnswerOf::One)?;
        let options = WriteOptions::parse(&asked.query, WriteVerb::Create)?;
        let document = self.document(asked, body, &options).await?;
        let written = verbs::create(&self.registry, &asked.permit, document.sent, plain(&options)).await?;
        if matches!(
            asked.permit.request().subresource(),
            Subresource::Binding | Subresource::Eviction
        ) {
            return success(asked.parts, asked.response_options, StatusCode::CREATED, None);
        }
        let warnings = [document.warnings, written.warnings].concat();
        let mut response = self.shown(asked, &form, StatusCode::CREATED, written.outcome).await?;
        warn(&mut response, &warnings);
        Ok(response)
    }

    pub(super) async fn update(&self, asked: &Asked<'_>, body: &mut Body) -> Result<Response, ApiError> {
        let form = self.form(asked, AnswerOf::One)?;
        let options = WriteOptions::parse(&asked.query, WriteVerb::Update)?;
        let document = self.document(asked, body, &options).await?;
        let (written, created) = verbs::update(&self.registry, &asked.permit, document.sent, plain(&options)).await?;
        let warnings = [document.warnings, written.warnings].concat();
        let code = if created { StatusCode::CREATED } else { StatusCode::OK };
        let mut response = self.shown(asked, &form, code, written.outcome).await?;
        warn(&mut response, &warnings);
        Ok(response)
    }

    pub(super) async fn patch(&self, asked: &Asked<'_>, body: &mut Body) -> Result<Response, ApiError> {
        let form = self.form(asked, AnswerOf::One)?;
        let patch_type = match PatchForm::of_body(&text(&asked.parts.headers, header::CONTENT_TYPE))? {
            // The lists of custom kinds have no merge keys.
            PatchForm::Patch(PatchType::StrategicMerge) if asked.permit.request().kind().is_custom() => {
                return Err(ApiError::unsupported_media_type(&PatchForm::of_custom_kinds()));
            }
            PatchForm::Patch(patch_type) => patch_type,
            PatchForm::Apply => return self.apply(asked, &form, body).await,
        };
        let options = WriteOptions::parse(&asked.query, WriteVerb::Patch)?;
        let patch = read_permitted(&self.registry, &asked.permit, body).await?;
        let Written { outcome, warnings } =
            verbs::patch(&self.registry, &asked.permit, patch_type, patch, plain(&options)).await?;
        let mut response = self.shown(asked, &form, StatusCode::OK, outcome).await?;
        warn(&mut response, &warnings);
        Ok(response)
    }

    async fn apply(&self, asked: &Asked<'_>, form: &Form, body: &mut Body) -> Result<Response, ApiError> {
        let options = WriteOptions::parse(&asked.query, WriteVerb::Apply)?;
        let (registry, permit) = (&*self.registry, &asked.permit);
        let (caller, body) = (
            (registry, permit.identity()),
            read_permitted(registry, permit, body).await?,
        );
        let read = body::document_of_caller(caller, Format::Yaml, body, ("", ""), options.validation).await?;
        let config = read.sent.body;
        let (written, created) = verbs::apply(registry, permit, config, options.force, plain(&options)).await?;
        let code = if created { StatusCode::CREATED } else { StatusCode::OK };
        let mut response = self.shown(asked, form, code, written.outcome).await?;
        warn(&mut response, &[read.warnings, written.warnings].concat());
        Ok(response)
    }

    /// Answers an access review. It is not stored.
    pub(super) async fn review(
        &self,
        identity: &Identity,
        parts: &Parts,
        query: &Query,
        (ops, namespace): (&'static dyn KindOps, &str),
        body: &mut Body,
    ) -> Result<Response, ApiError> {
        require_post(&parts.method)?;
        let options = WriteOptions::parse(query, WriteVerb::Create)?;
        let info = ops.info();
        let kind = (trireme_apimachinery::kind_info::api_version(info), info.kind);
        let document = body::document_of_caller(
            (&*self.registry, identity),
            body_format(parts)?,
            body::read(body).await?,
            (&kind.0, kind.1),
            options.validation,
        )
        .await?;
        let (Sent { body, encoding }, validation) = (document.sent, options.validation);
        let body_bytes = body.len();
        let decoded_bytes = working_memory::object_bytes(ops, &body, encoding);
        let _turn = working_memory::turn(Stage::Body, identity, decoded_bytes).await?;
        let decode = move || Decoded::decode_review(ops, body, encoding, validation);
        let mut review = large_objects::encode(Effort::of_caller(identity), body_bytes, decode).await?;
        let warnings = [document.warnings, review.take_warnings()].concat();
        identity.authorizer().reach(self.registry.applied_revision()).await;
        let now = self.registry.environment().now();
        let answer = answer_review(identity, namespace, review, &self.tokens, now).await?;
        let format = Accepted::negotiate_whole(&text(&parts.headers, header::ACCEPT))?;
        let bytes = review_bytes(&*answer, format)?;
        // It can be many times larger than its bytes, and the next step can wait.
        drop(answer);
        let options = ResponseOptions::of(parts, query);
        let reserve = |bytes| self.registry.room_of_caller(identity, bytes);
        let mut response = created(Effort::of_caller(identity), options, format, bytes, reserve).await?;
        warn(&mut response, &warnings);
        Ok(response)
    }

    /// Creates a token of a service account.
    pub(super) async fn create_token(&self, asked: &Asked<'_>, body: &mut Body) -> Result<Response, ApiError> {
        let options = WriteOptions::parse(&asked.query, WriteVerb::Create)?;
        let document = self.document(asked, body, &options).await?;
        let (sent, validation) = (document.sent, options.validation);
        let body_bytes = sent.body.len();
        let decoded_bytes = working_memory::object_bytes(asked.permit.request().ops(), &sent.body, sent.encoding);
        let _turn = working_memory::turn(Stage::Body, asked.permit.identity(), decoded_bytes).await?;
        let decode = move || decode_token_request(sent, validation);
        let (request, warnings) = large_objects::encode(Effort::of(&asked.permit), body_bytes, decode).await?;
        let request = review_token_request(&self.registry, &asked.permit, request).await?;
        let token = self.tokens.create_for(&asked.permit, request).await?;
        let format = Accepted::of_failure(&text(&asked.parts.headers, header::ACCEPT));
        let bytes = review_bytes(&token, format)?;
        drop(token);
        let reserve = |bytes| self.registry.room(&asked.permit, bytes);
        let mut response = created(
            Effort::of(&asked.permit),
            asked.response_options,
            format,
            bytes,
            reserve,
        )
        .await?;
        warn(&mut response, &[document.warnings, warnings].concat());
        Ok(response)
    }

    pub(super) async fn delete(&self, asked: &Asked<'_>, body: &mut Body) -> Result<Response, ApiError> {
        let form = self.form(asked, AnswerOf::One)?;
        let (options, is_foreground_asked) = delete_options(&self.registry, asked, body).await?;
        let Deleted { stored, gone } = verbs::delete(&self.registry, &asked.permit, &options).await?;
        let code = if !gone && is_foreground_asked {
            StatusCode::ACCEPTED
        } else {
            StatusCode::OK
        };
        let info = stored.kind();
        if gone && (info.is_custom() || !SHOWN_WHEN_DELETED.contains(&info.plural)) {
            let details = StatusDetails {
                name: stored.key().name.clone(),
                group: info.group.to_owned(),
                kind: info.plural.to_owned(),
                uid: stored.object()?.metadata().uid.clone(),
                ..StatusDetails::default()
            };
            return success(asked.parts, asked.response_options, code, Some(details));
        }
        self.shown(asked, &form, code, Outcome::Object(stored)).await
    }

    pub(super) async fn delete_collection(&self, asked: &Asked<'_>, body: &mut Body) -> Result<Response, ApiError> {
        let form = self.form(asked, AnswerOf::Range)?;
        let (options, _) = delete_options(&self.registry, asked, body).await?;
        let range = list_request(asked, ListOptions::of_deletion(&asked.query)?)?;
        let (registry, permit) = (&self.registry, &asked.permit);
        let ops = permit.request().ops();
        let found = registry.delete_collection(permit, ops, &range, &options).await?;
        let response = self.listing(asked, form).of_stored(found).await;
        // Clients take a refusal to mean that nothing changed.
        response.map_err(|error| {
            if error.reason() == Reason::TooManyRequests {
                ApiError::unknown_outcome(
                    "the deletion was carried out, but its response has no room; list the objects",
                )
            } else {
                error
            }
        })
    }

    /// Binds the pod with the name of a `Binding`.
    pub(super) async fn bind_named(
        &self,
        identity: &Identity,
        parts: &Parts,
        query: &Query,
        place: ResourceRef,
        body: &mut Body,
    ) -> Result<Response, ApiError> {
        require_post(&parts.method)?;
        let options = WriteOptions::parse(query, WriteVerb::Create)?;
        let format = body_format(parts)?;
        let body = body::read(body).await?;
        let caller = (&*self.registry, identity);
        let document = body::document_of_caller(caller, format, body, ("v1", "Binding"), options.validation).await?;
        let binding: Binding = body::message(&document.sent, "Binding")?;
        let pod = ResourceRef {
            resource: "pods".to_owned(),
            name: binding.metadata.map(|meta| meta.name).unwrap_or_default(),
            subresource: "binding".to_owned(),
            ..place
        };
        let raw = RawRequest {
            identity,
            verb: Verb::Create,
            resource: &pod,
            field_selector: "",
        };
        let permit = RequestPermit::authorize_at(&raw, self.registry.applied_revision()).await?;
        verbs::create(&self.registry, &permit, document.sent, plain(&options)).await?;
        success(parts, ResponseOptions::of(parts, query), StatusCode::CREATED, None)
    }

    async fn document(&self, asked: &Asked<'_>, body: &mut Body, options: &WriteOptions) -> Result<Document, ApiError> {
        let format = body_format(asked.parts)?;
        let info = asked.permit.request();
        let (api_version, kind) = match info.subresource() {
            Subresource::Scale => ("autoscaling/v1".to_owned(), "Scale"),
            Subresource::Binding => ("v1".to_owned(), "Binding"),
            Subresource::Eviction => ("policy/v1".to_owned(), "Eviction"),
            Subresource::Token => ("authentication.k8s.io/v1".to_owned(), "TokenRequest"),
            Subresource::None
            | Subresource::Status
            | Subresource::Finalize
            | Subresource::Log
            | Subresource::Exec
            | Subresource::Attach
            | Subresource::PortForward
            | Subresource::Proxy
            | Subresource::EphemeralContainers
            | Subresource::Resize
            | Subresource::Approval => (
                trireme_apimachinery::kind_info::api_version(info.kind()),
                info.kind().kind,
            ),
        };
        let body = read_permitted(&self.registry, &asked.permit, body).await?;
        let caller = (&*self.registry, asked.permit.identity());
        body::document_of_caller(caller, format, body, (&api_version, kind), options.validation).await
    }
}

/// Reads a body. If that takes long, checks that the caller still has its permission.
async fn read_permitted(registry: &Registry, permit: &RequestPermit, body: &mut Body) -> Result<Bytes, ApiError> {
    let start = Instant::now();
    let bytes = body::read(body).await?;
    registry.contact().confirm(permit).await?;
    if start.elapsed() >= SLOW_BODY {
        Box::pin(permit.confirm_at(registry.applied_revision())).await?;
    }
    Ok(bytes)
}

/// Builds the response of a review. Indentation can make it many times larger than `bytes`.
async fn created(
    mut effort: Effort,
    options: ResponseOptions,
    format: Format,
    mut bytes: Vec<u8>,
    reserve: impl Fn(usize) -> Result<Option<ResponseReservation>, ApiError>,
) -> Result<Response, ApiError> {
    effort.is_slow = format == Format::Yaml;
    let length = bytes.len();
    bytes.shrink_to_fit();
    let while_waiting = reserve(length)?;
    let encode = move || options.whole(StatusCode::CREATED, format, bytes);
    let mut response = large_objects::encode(effort, length, encode).await?;
    drop(while_waiting);
    if let Some(room) = reserve(size_bytes(&response))? {
        attach_reservation_http(&mut response, room);
    }
    Ok(response)
}

fn size_bytes(response: &Response) -> usize {
    usize::try_from(hyper::body::Body::size_hint(response.body()).lower()).unwrap_or(usize::MAX)
}

fn review_bytes(review: &dyn Object, format: Format) -> Result<Vec<u8>, ApiError> {
    let info = review.info();
    let no_json = |error| ApiError::internal("a review has no JSON").context(error);
    match format {
        // `ResponseOptions::whole` converts it to YAML.
        Format::Json | Format::Yaml => review.to_json().map_err(no_json),
        Format::Protobuf => Ok(envelope::wrap(
            &trireme_apimachinery::kind_info::api_version(info),
            info.kind,
            &review.to_protobuf(),
        )),
    }
}

fn plain(options: &WriteOptions) -> verbs::WriteOptions {
    verbs::WriteOptions {
        dry_run: options.dry_run,
        validation: options.validation,
    }
}

/// Returns the options of a deletion, and whether the response is `Accepted` if the object remains for now.
async fn delete_options(
    registry: &Registry,
    asked: &Asked<'_>,
    body: &mut Body,
) -> Result<(DeleteOptions, bool), ApiError> {
    let body = read_permitted(registry, &asked.permit, body).await?;
    let sent: Option<SentOptions> = if body.is_empty() {
        None
    } else {
        let (caller, format) = ((registry, asked.permit.identity()), body_format(asked.parts)?);
        let document =
            body::document_of_caller(caller, format, body, ("", "DeleteOptions"), Validation::Ignore).await?;
        Some(body::message(&document.sent, "DeleteOptions")?)
    };
    let is_cascading = sent.as_ref().map_or_else(
        || asked.query.boolean("orphanDependents"),
        |sent| sent.orphan_dependents,
    ) == Some(false);
    let options = query::delete_options(sent, &asked.query)?;
    let is_foreground = options.propagation == Propagation::Foreground;
    Ok((options, is_foreground || is_cascading))
}

/// Builds a successful response without object.
fn success(
    parts: &Parts,
    response_options: ResponseOptions,
    code: StatusCode,
    details: Option<StatusDetails>,
) -> Result<Response, ApiError> {
    let format = Accepted::of_failure(&text(&parts.headers, header::ACCEPT));
    let status = Status {
        status: "Success".to_owned(),
        details,
        code: if code == StatusCode::OK {
            0
        } else {
            i32::from(code.as_u16())
        },
        ..Status::default()
    };
    response_options.whole(code, format, status_bytes(&status, format)?)
}
