//! Implements get, create, update, patch, apply and delete for both REST and gRPC.

use std::pin::{Pin, pin};

use bytes::Bytes;
use trireme_admission::{Operation, PodSecurityStandard};
use trireme_apimachinery::patch::PatchType;
use trireme_auth::{RequestInfo, RequestPermit, Subresource, Verb};
use trireme_base::{limits, status::ApiError, trace::record};
use trireme_proto::{
    api::{autoscaling::v1::Scale, meta::v1::PartialObjectMetadata},
    v1::Encoding,
};
use trireme_registry::{
    Changed, DeleteOptions, Deleted, Eviction, ReadFrom, Registry, Stored,
    admission::{Decoded, Validation, decode_binding, decode_scale},
    large_objects,
    large_objects::Effort,
    working_memory,
    working_memory::Stage,
};

/// Result of a read or write: an object, or its scale.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The object.
    Object(Stored),
    /// The scale, and the object that it belongs to.
    Scale(Box<Scale>, Stored),
}

/// Result of a write.
#[derive(Debug)]
pub(crate) struct Written {
    /// The new state.
    pub(crate) outcome: Outcome,
    /// Warnings for the user.
    pub(crate) warnings: Vec<String>,
}

/// An encoded object from a request.
#[derive(Debug)]
pub(crate) struct Sent {
    /// The bytes.
    pub(crate) body: Bytes,
    /// Encoding of `body`.
    pub(crate) encoding: Encoding,
}

/// Options of a write.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteOptions {
    /// Runs everything except the storing.
    pub(crate) dry_run: bool,
    /// Treatment of unknown fields.
    pub(crate) validation: Validation,
}

impl Written {
    /// Adds the kind's and the namespace's warnings to those about the request. A subresource gets only the warning of a
    /// deprecated version. Notes the outcome for the audit record.
    async fn with_warnings(
        registry: &Registry,
        permit: &RequestPermit,
        changed: Changed,
        mut warnings: Vec<String>,
    ) -> Result<Self, ApiError> {
        note_returned(permit, &changed.stored);
        if permit.request().subresource() == Subresource::None && !changed.gone {
            let before = changed.before.as_ref().map(Stored::object).transpose()?;
            let object = changed.stored.object()?;
            warnings.extend(registry.pod_security_warning(&**object));
            if let Some((name, violation)) = registry.pod_security_annotation(&**object) {
                permit.identity().note(|notes| notes.annotate(name, violation));
            }
            if let Some(standard) = before.and_then(|before| PodSecurityStandard::newly_enforced(&**object, &**before))
            {
                warnings.extend(registry.warnings_about_pods(&object.metadata().name, standard).await);
            }
            warnings.extend(object.warnings(before.map(|before| &**before)));
        }
        warnings.extend(trireme_kinds::deprecation(permit.request().kind()).map(str::to_owned));
        permit.identity().note(|notes| warnings.extend(notes.take_warnings()));
        warnings.truncate(limits::WARNINGS_MAX);
        Ok(Self {
            warnings,
            ..changed.stored.into()
        })
    }
}

impl From<Stored> for Written {
    fn from(stored: Stored) -> Self {
        Self {
            outcome: Outcome::Object(stored),
            warnings: Vec::new(),
        }
    }
}

impl From<(Scale, Stored)> for Outcome {
    fn from((scale, stored): (Scale, Stored)) -> Self {
        Self::Scale(Box::new(scale), stored)
    }
}

impl From<(Scale, Stored)> for Written {
    fn from(scale: (Scale, Stored)) -> Self {
        Self {
            outcome: scale.into(),
            warnings: Vec::new(),
        }
    }
}

/// Notes a sent object or patch for the audit record, if the policy wants it.
fn note_sent(permit: &RequestPermit, body: &Bytes, encoding: Encoding) {
    let value = || match encoding {
        Encoding::Json => trireme_apimachinery::json::parse(body).ok(),
        Encoding::Protobuf => {
            let decoded = Decoded::decode(permit, body.clone(), encoding, Validation::Ignore).ok()?;
            decoded.object().to_json_value().ok()
        }
    };
    permit.identity().note(|notes| notes.set_sent(value));
}

/// Notes name and content of a read or changed object for the audit record, as far as the policy wants it.
fn note_returned(permit: &RequestPermit, stored: &Stored) {
    permit.identity().note(|notes| {
        notes.set_name(&stored.key().name);
        notes.set_returned(|| stored.peek().ok()?.to_json_value().ok());
    });
}

/// Refuses a subresource that is a connection: its permit allows nothing that is stored.
fn require_stored(info: &RequestInfo) -> Result<(), ApiError> {
    if info.subresource().is_connection() {
        let message = format!("{} is no object; it is reached over HTTP", info.resource());
        return Err(ApiError::method_not_allowed(message));
    }
    Ok(())
}

/// Runs a write when it has memory for its decoded body, and its seats.
async fn run_write<T>(
    registry: &Registry,
    permit: &RequestPermit,
    body_bytes: usize,
    decoded_bytes: usize,
    write: Pin<&mut impl Future<Output = Result<T, ApiError>>>,
) -> Result<T, ApiError> {
    require_stored(permit.request())?;
    let _turn = working_memory::turn(Stage::Body, permit.identity(), decoded_bytes).await?;
    let _seat = registry.acquire_seat(permit, body_bytes).await?;
    // The caller can have withheld its body, or filled its own queue.
    permit.identity().credentials().require_valid()?;
    large_objects::run(body_bytes, write).await
}

/// Reads an object or a subresource.
pub(crate) async fn get(registry: &Registry, permit: &RequestPermit, from: ReadFrom) -> Result<Outcome, ApiError> {
    let info = permit.request();
    require_stored(info)?;
    let _seat = registry.acquire_seat(permit, 0).await?;
    let (ops, key, part) = (info.ops(), info.key(), info.subresource());
    if part == Subresource::Scale {
        return Ok(registry.get_scale(permit, ops, key, from).await?.into());
    }
    let stored = registry.get_part(permit, ops, part, key, from).await?;
    record("revision", || stored.revision());
    note_returned(permit, &stored);
    Ok(Outcome::Object(stored))
}

/// Encodes the result of a read or write. A read that waits for a processor counts as an unread response of its caller.
///
/// # Errors
/// Those of `work`; `TooManyRequests` if the caller of a read has too many unread responses.
pub(crate) async fn encode_outcome<T: Send + 'static>(
    registry: &Registry,
    permit: &RequestPermit,
    effort: Effort,
    outcome: Outcome,
    work: impl FnOnce(&Outcome) -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let object_bytes = match &outcome {
        Outcome::Object(stored) => stored.size_bytes(),
        Outcome::Scale(..) => 0,
    };
    let _room = if permit.request().verb() == Verb::Get && !effort.stays_on_worker(object_bytes) {
        registry.room(permit, object_bytes)?
    } else {
        None
    };
    large_objects::encode(effort, object_bytes, move || work(&outcome)).await
}

/// Creates an object, binds a pod, or evicts it.
pub(crate) async fn create(
    registry: &Registry,
    permit: &RequestPermit,
    sent: Sent,
    options: WriteOptions,
) -> Result<Written, ApiError> {
    let info = permit.request();
    let body_bytes = sent.body.len();
    let decoded_bytes = working_memory::object_bytes(info.ops(), &sent.body, sent.encoding);
    let write = async move {
        if info.subresource() == Subresource::Eviction {
            let eviction = Eviction::decode(&sent.body, sent.encoding)?;
            let kind = ("policy", "v1", "Eviction");
            let reviewed = registry.review_order(permit, Operation::Create, kind, eviction, options.dry_run);
            let eviction = reviewed.await?;
            let deleted = registry.evict(permit, info.key(), eviction, options.dry_run).await?;
            return Ok(deleted.stored.into());
        }
        if info.subresource() == Subresource::Binding {
            let binding = decode_binding(sent.body, sent.encoding)?;
            let reviewed = registry.review_order(
                permit,
                Operation::Create,
                ("", "v1", "Binding"),
                binding,
                options.dry_run,
            );
            let binding = reviewed.await?;
            let changed = registry
                .create_binding(permit, info.key(), &binding, options.dry_run)
                .await?;
            return Ok(changed.stored.into());
        }
        note_sent(permit, &sent.body, sent.encoding);
        let mut decoded = Decoded::decode(permit, sent.body, sent.encoding, options.validation)?;
        let warnings = decoded.take_warnings();
        // The record of a refused object names it, too. The name is not validated yet.
        let name = &decoded.object().metadata().name;
        if (1..=limits::AUDIT_TEXT_MAX_BYTES).contains(&name.len()) {
            permit.identity().note(|notes| notes.set_name(name));
        }
        let stored = registry.create(permit, decoded, options.dry_run).await?;
        let changed = Changed {
            stored,
            before: None,
            gone: false,
        };
        Written::with_warnings(registry, permit, changed, warnings).await
    };
    run_write(registry, permit, body_bytes, decoded_bytes, pin!(write)).await
}

/// Replaces an object or a subresource. Returns true if that created the object.
pub(crate) async fn update(
    registry: &Registry,
    permit: &RequestPermit,
    sent: Sent,
    options: WriteOptions,
) -> Result<(Written, bool), ApiError> {
    let info = permit.request();
    let body_bytes = sent.body.len();
    let decoded_bytes = working_memory::object_bytes(info.ops(), &sent.body, sent.encoding);
    let write = async move {
        let (ops, key) = (info.ops(), info.key());
        if info.subresource() == Subresource::Scale {
            let (scale, warnings) = decode_scale(&sent.body, sent.encoding, options.validation)?;
            let outcome = registry
                .update_scale(permit, ops, key, &scale, options.dry_run)
                .await?
                .into();
            return Ok((Written { outcome, warnings }, false));
        }
        note_sent(permit, &sent.body, sent.encoding);
        let mut decoded = Decoded::decode(permit, sent.body, sent.encoding, options.validation)?;
        let warnings = decoded.take_warnings();
        let (changed, created) = registry
            .update_or_create(permit, decoded, info.subresource(), options.dry_run)
            .await?;
        let written = Written::with_warnings(registry, permit, changed, warnings).await?;
        Ok((written, created))
    };
    run_write(registry, permit, body_bytes, decoded_bytes, pin!(write)).await
}

/// Patches an object or a subresource.
pub(crate) async fn patch(
    registry: &Registry,
    permit: &RequestPermit,
    patch_type: PatchType,
    patch: Bytes,
    options: WriteOptions,
) -> Result<Written, ApiError> {
    let info = permit.request();
    let body_bytes = patch.len();
    let decoded_bytes = working_memory::patch_bytes(patch_type, &patch);
    let write = async move {
        let (ops, key, part) = (info.ops(), info.key(), info.subresource());
        let WriteOptions { dry_run, validation } = options;
        note_sent(permit, &patch, Encoding::Json);
        let wanted = trireme_registry::PatchRequest {
            patch_type,
            patch,
            validation,
            dry_run,
        };
        if part == Subresource::Scale {
            let (changed, warnings) = registry.patch_scale(permit, ops, key, &wanted).await?;
            let outcome = changed.into();
            return Ok(Written { outcome, warnings });
        }
        let (changed, warnings) = registry.patch(permit, ops, part, key, &wanted).await?;
        Written::with_warnings(registry, permit, changed, warnings).await
    };
    run_write(registry, permit, body_bytes, decoded_bytes, pin!(write)).await
}

/// Applies a configuration with server-side apply. Returns true if this created the object.
pub(crate) async fn apply(
    registry: &Registry,
    permit: &RequestPermit,
    config: Bytes,
    force: bool,
    options: WriteOptions,
) -> Result<(Written, bool), ApiError> {
    let info = permit.request();
    let body_bytes = config.len();
    let decoded_bytes = working_memory::json_bytes(&config);
    let write = async move {
        let (ops, key, part) = (info.ops(), info.key(), info.subresource());
        let WriteOptions { dry_run, validation } = options;
        note_sent(permit, &config, Encoding::Json);
        let wanted = trireme_registry::ApplyRequest {
            config,
            force,
            validation,
            dry_run,
        };
        if part == Subresource::Scale {
            return Ok((registry.apply_scale(permit, ops, key, &wanted).await?.into(), false));
        }
        let applied = registry.apply(permit, ops, part, key, &wanted).await?;
        let written = Written::with_warnings(registry, permit, applied.changed, applied.warnings).await?;
        Ok((written, applied.created))
    };
    run_write(registry, permit, body_bytes, decoded_bytes, pin!(write)).await
}

/// Deletes an object, or marks it for deletion.
pub(crate) async fn delete(
    registry: &Registry,
    permit: &RequestPermit,
    options: &DeleteOptions,
) -> Result<Deleted, ApiError> {
    let info = permit.request();
    let write = registry.delete(permit, info.ops(), info.key(), options);
    run_write(registry, permit, 0, 0, pin!(write)).await
}

/// Returns an object's metadata as an object of its own.
pub(crate) fn metadata_of(stored: &Stored) -> Result<PartialObjectMetadata, ApiError> {
    Ok(PartialObjectMetadata {
        metadata: Some(stored.metadata()?),
    })
}
