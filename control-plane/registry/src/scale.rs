//! The `scale` subresource: replica counts of all workload kinds in one format.

use serde_json::Value;
use trireme_apimachinery::{field_error::FieldErrors, kind_info::KindInfo, patch};
use trireme_auth::{Permit, Subresource, Verb};
use trireme_base::status::ApiError;
use trireme_kinds::{
    custom::{CustomKind, custom_kind},
    object::{KindOps, Object, ObjectKey},
    validation::not_negative,
};
use trireme_proto::{
    api::{
        autoscaling::v1::{Scale, ScaleSpec, ScaleStatus},
        meta::v1::{ObjectMeta, Time},
    },
    v1::Encoding,
};

use super::{Changed, PatchRequest, ReadFrom, Registry, Stored, change::Attempts};
use crate::admission::{
    Decoded,
    admit::place,
    change::{PreparedChange, prepare_change},
    decode_scale,
};

impl Registry {
    /// Returns the scale of an object.
    ///
    /// # Errors
    /// `NotFound`.
    pub async fn get_scale(
        &self,
        permit: &Permit,
        ops: &'static dyn KindOps,
        key: &ObjectKey,
        from: ReadFrom,
    ) -> Result<(Scale, Stored), ApiError> {
        let stored = self.get_part(permit, ops, Subresource::Scale, key, from).await?;
        Ok((scale_of(&**stored.object()?)?, stored))
    }

    /// Sets the number of replicas.
    ///
    /// # Errors
    /// `NotFound`, `Conflict`, `Invalid`.
    pub async fn update_scale(
        &self,
        permit: &Permit,
        ops: &'static dyn KindOps,
        key: &ObjectKey,
        scale: &Scale,
        dry_run: bool,
    ) -> Result<(Scale, Stored), ApiError> {
        permit.require(&[Verb::Update], ops.info(), Subresource::Scale, key)?;
        let changed = self
            .change(permit, ops, key, Attempts::of_write(dry_run), |current| {
                scaled(permit, current, scale, self.environment.now())
            })
            .await?;
        answer(changed)
    }

    /// Patches the scale. Also returns the warnings about unknown fields.
    ///
    /// # Errors
    /// As [`patch`](Self::patch).
    pub async fn patch_scale(
        &self,
        permit: &Permit,
        ops: &'static dyn KindOps,
        key: &ObjectKey,
        request: &PatchRequest,
    ) -> Result<((Scale, Stored), Vec<String>), ApiError> {
        permit.require(&[Verb::Patch], ops.info(), Subresource::Scale, key)?;
        let (attempts, mut warnings) = (Attempts::of_write(request.dry_run), Vec::new());
        let changed = self
            .change(permit, ops, key, attempts, |current| {
                let before = writable_scale_of(&**current.object()?)?;
                let (scale, unknown) = patched(&before, request)?;
                warnings = unknown;
                scaled(permit, current, &scale, self.environment.now())
            })
            .await?;
        Ok((answer(changed)?, warnings))
    }
}

pub(super) fn answer(changed: Changed) -> Result<(Scale, Stored), ApiError> {
    Ok((scale_of(&**changed.stored.object()?)?, changed.stored))
}

fn patched(before: &Scale, request: &PatchRequest) -> Result<(Scale, Vec<String>), ApiError> {
    let broken = |error| ApiError::internal("the scale has no JSON").context(error);
    let had_replicas = before.spec.is_some();
    let before: Value = serde_json::to_value(before).map_err(broken)?;
    let after = patch::apply(None, request.patch_type, &before, &request.patch)
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    if !had_replicas && after.pointer("/spec/replicas").is_none() {
        return Err(ApiError::bad_request(
            "the object has no replicas yet; set spec.replicas",
        ));
    }
    decode_scale(&after.to_string().into(), Encoding::Json, request.validation)
}

/// Converts a new scale to a change of the scaled object.
fn scaled(permit: &Permit, current: &Stored, scale: &Scale, now: Time) -> Result<PreparedChange, ApiError> {
    let old = current.object()?;
    let mut object = current.decode()?;
    if let Some(meta) = &scale.metadata {
        place(permit.request_info(), old.info(), &mut meta.clone())?;
        // An empty version is no precondition.
        object
            .metadata_mut()
            .resource_version
            .clone_from(&meta.resource_version);
        if !meta.uid.is_empty() {
            object.metadata_mut().uid.clone_from(&meta.uid);
        }
    }
    let replicas = scale.spec.as_ref().map_or(0, |spec| spec.replicas);
    let mut errors = FieldErrors::default();
    errors.field("spec.replicas", |errors| not_negative(replicas.into(), errors));
    if !errors.is_empty() {
        let info = KindInfo {
            group: "autoscaling",
            kind: "Scale",
            ..*old.info()
        };
        return Err(ApiError::invalid(&info, &current.key().name, &errors.into_errors()));
    }
    object.set_replicas(replicas);
    prepare_change(permit, &**old, Decoded::internal(object), Subresource::Scale, now)
}

/// Returns the path of the desired replicas, if it depends on the kind.
pub(super) fn replicas_path(info: &KindInfo) -> Option<&'static str> {
    custom_kind(info).and_then(CustomKind::replicas_path)
}

/// Returns the scale with which a write starts. It has no `spec` for a custom object that has no replicas yet.
pub(super) fn writable_scale_of(object: &dyn Object) -> Result<Scale, ApiError> {
    if object.scale().is_some() {
        return scale_of(object);
    }
    let mut filled = object.clone_object();
    filled.set_replicas(0);
    Ok(Scale {
        spec: None,
        ..scale_of(&*filled)?
    })
}

pub(super) fn scale_of(object: &dyn Object) -> Result<Scale, ApiError> {
    let scale = object.scale().ok_or_else(|| {
        let no_replicas = custom_kind(object.info()).and_then(CustomKind::no_replicas);
        match no_replicas {
            Some(why) => ApiError::internal(why),
            None => ApiError::method_not_allowed(format!("{} cannot be scaled", object.info().plural)),
        }
    })?;
    let meta = object.metadata();
    Ok(Scale {
        metadata: Some(ObjectMeta {
            name: meta.name.clone(),
            namespace: meta.namespace.clone(),
            uid: meta.uid.clone(),
            resource_version: meta.resource_version.clone(),
            creation_timestamp: meta.creation_timestamp,
            ..ObjectMeta::default()
        }),
        spec: Some(ScaleSpec {
            replicas: scale.spec_replicas,
        }),
        status: Some(ScaleStatus {
            replicas: scale.status_replicas,
            selector: scale.selector,
        }),
    })
}
