//! Executes the writes that controllers and the scheduler decided, fenced by the leader's term (I5).

use futures::{StreamExt, stream};
use tokio::time::Instant;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::{Permit, Subresource};
use trireme_base::{
    limits::LOOP_WRITES_CONCURRENT,
    status::{ApiError, Reason},
};
use trireme_kinds::object::KindOps;
use trireme_proto::api::{
    autoscaling::v1::{Scale, ScaleSpec},
    meta::v1::ObjectMeta,
};
use trireme_registry::{DeleteOptions, Propagation, Registry, admission::Decoded};
use trireme_world::controller::{Action, Refusal, Write, batches};

use super::metrics::TimedWrite;

/// Result of a list of writes.
#[derive(Debug)]
pub(super) struct Written {
    /// The highest revision written, or seen by an outdated deletion of a pod; else 0.
    pub(super) revision: i64,
    /// The failure that ended the list. Later writes were not executed.
    pub(super) failure: Option<Failure>,
    /// Refused writes that did not end the list.
    pub(super) skipped: Vec<Refusal>,
    /// All writes that were tried, for the metrics.
    pub(super) timed: Vec<TimedWrite>,
}

/// A write that failed.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: ApiError,
    /// The refused write, if the same write would be refused again.
    pub(super) refusal: Option<Refusal>,
}

/// Executes `writes` in [`batches`]. The writes of a batch run concurrently and share fsyncs. The first batch with a
/// failure ends the rest.
pub(super) async fn carry_out(registry: &Registry, permit: &Permit, writes: Vec<Write>) -> Written {
    carry_out_all(registry, permit, writes, false).await
}

/// Does the same. With `outlasts_refusals`, a write that is refused for its content does not end the rest.
pub(super) async fn carry_out_all(
    registry: &Registry,
    permit: &Permit,
    writes: Vec<Write>,
    outlasts_refusals: bool,
) -> Written {
    let mut written = Written {
        revision: 0,
        failure: None,
        skipped: Vec::new(),
        timed: Vec::new(),
    };
    for batch in batches(writes) {
        let results = stream::iter(batch.into_iter().map(|write| carry_out_one(registry, permit, write)))
            .buffered(LOOP_WRITES_CONCURRENT)
            .collect::<Vec<_>>()
            .await;
        for (result, timed) in results {
            written.timed.push(timed);
            match result {
                Ok(revision) => written.revision = written.revision.max(revision),
                Err(Failure {
                    refusal: Some(refusal), ..
                }) if outlasts_refusals => written.skipped.push(refusal),
                Err(failure) => written.failure = written.failure.or(Some(failure)),
            }
        }
        if written.failure.is_some() {
            break;
        }
    }
    written
}

async fn carry_out_one(registry: &Registry, permit: &Permit, write: Write) -> (Result<i64, Failure>, TimedWrite) {
    let (target, began) = (write.target(), Instant::now());
    let (method, success) = match (&write, target.0) {
        (Write::Bind { .. }, _) | (_, Action::Create) => ("POST", 201),
        (_, Action::Update) => ("PUT", 200),
        (_, Action::Delete) => ("DELETE", 200),
    };
    let result = write_one(registry, permit, write).await;
    let timed = TimedWrite {
        method,
        code: result
            .as_ref()
            .err()
            .map_or(success, |error| error.reason().http_code()),
        duration: began.elapsed(),
    };
    let result = result.map_err(|error| {
        let refusal = is_refused(&error).then(|| Refusal::new(target, error.message().to_owned()));
        Failure { error, refusal }
    });
    (result, timed)
}

/// Returns true if the write itself is invalid, so that repeating it is useless.
fn is_refused(error: &ApiError) -> bool {
    matches!(
        error.reason(),
        Reason::BadRequest
            | Reason::Forbidden
            | Reason::Invalid
            | Reason::RequestEntityTooLarge
            | Reason::Denied
            // Repeating it can help, but users must hear of it.
            | Reason::WebhookFailed
    )
}

async fn write_one(registry: &Registry, permit: &Permit, write: Write) -> Result<i64, ApiError> {
    match write {
        Write::Create(object) => {
            let created = registry.create(permit, Decoded::internal(object), false).await;
            match created {
                // The same decision was made before, from the same view.
                Err(error) if error.reason() == Reason::AlreadyExists => Ok(0),
                other => other.map(|stored| stored.revision()),
            }
        }
        Write::Update(object) => {
            // Besides status, loops change only the finalizers of a namespace, and the approval of a certificate request.
            let part = match (object.info().group, object.info().plural) {
                ("", "namespaces") => Subresource::Finalize,
                ("certificates.k8s.io", "certificatesigningrequests") => Subresource::Approval,
                _ => Subresource::None,
            };
            let changed = registry
                .update_part(permit, Decoded::internal(object), part, false)
                .await?;
            Ok(changed.stored.revision())
        }
        Write::UpdateStatus(object) => {
            let changed = registry.update_status(permit, Decoded::internal(object), false).await?;
            Ok(changed.stored.revision())
        }
        Write::UpdateMetadata(object) => {
            let changed = registry.update_metadata(permit, &*object).await?;
            Ok(changed.stored.revision())
        }
        Write::Scale {
            info,
            key,
            resource_version,
            replicas,
        } => {
            let scale = Scale {
                metadata: Some(ObjectMeta {
                    resource_version,
                    ..ObjectMeta::default()
                }),
                spec: Some(ScaleSpec { replicas }),
                status: None,
            };
            let scaled = registry.update_scale(permit, known(info)?, &key, &scale, false).await?;
            Ok(scaled.1.revision())
        }
        Write::Migrate(info) => registry.migrate(permit, info).await,
        Write::Bind { pod, uid, node } => Ok(registry.bind(permit, &pod, &uid, &node).await?.stored.revision()),
        Write::Disrupt {
            pod,
            uid,
            reason,
            message,
        } => match registry.disrupt(permit, &pod, &uid, (reason, &message)).await {
            Err(error) if matches!(error.reason(), Reason::NotFound | Reason::Conflict) => Ok(0),
            other => other.map(|deleted| deleted.stored.revision()),
        },
        Write::Delete {
            info,
            key,
            uid,
            resource_version,
            grace_period_seconds,
        } => {
            let options = DeleteOptions {
                grace_period_seconds,
                propagation: Propagation::AsHeld,
                uid,
                resource_version,
                ..DeleteOptions::default()
            };
            match registry.delete(permit, known(info)?, &key, &options).await {
                // Not every new version of a pod queues keys. The revision queues this one when the world has that version.
                Err(error) if error.reason() == Reason::Conflict && (info.group, info.plural) == ("", "pods") => {
                    Ok(registry.applied_revision())
                }
                Err(error) if matches!(error.reason(), Reason::NotFound | Reason::Conflict) => Ok(0),
                other => other.map(|deleted| deleted.stored.revision()),
            }
        }
    }
}

/// Returns the functions of a kind that a loop names.
fn known(info: &KindInfo) -> Result<&'static dyn KindOps, ApiError> {
    trireme_kinds::ops_of(info)
        .ok_or_else(|| ApiError::internal(format!("a loop writes the unknown kind {}", info.kind)))
}
