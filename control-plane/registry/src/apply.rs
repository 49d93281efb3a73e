//! Server-side apply. Creates the object if it does not exist.

use bytes::Bytes;
use serde_json::{Map, Value, json};
use trireme_admission::{
    apply,
    apply::{Applied, ApplyError, Change, Config},
};
use trireme_apimachinery::{json, kind_info::api_version};
use trireme_auth::{FieldManager, Permit, Subresource, Verb};
use trireme_base::{
    limits,
    status::{ApiError, Cause, Reason},
};
use trireme_kinds::object::{KindOps, ObjectKey};
use trireme_proto::{
    api::{autoscaling::v1::Scale, meta::v1::ManagedFieldsEntry},
    schema,
};

use super::{Changed, Registry, Stored, change::Attempts, scale};
use crate::admission::{
    Decoded, Validation,
    change::{prepare_change, prepare_change_among},
    owners::{part_of, without_owners},
};

/// A configuration for server-side apply.
#[derive(Debug, Clone)]
pub struct ApplyRequest {
    /// The configuration, JSON, with `apiVersion` and `kind`.
    pub config: Bytes,
    /// Takes fields over from other managers.
    pub force: bool,
    /// Treatment of unknown fields in the result. Unknown fields in the configuration are always refused.
    pub validation: Validation,
    /// Runs everything except the storing.
    pub dry_run: bool,
}

/// Result of an apply.
#[derive(Debug)]
pub struct AppliedObject {
    /// The changed object.
    pub changed: Changed,
    /// True if the object was created.
    pub created: bool,
    /// Warnings for the user.
    pub warnings: Vec<String>,
}

impl Registry {
    /// Applies a configuration to an object or its status. The permit's field manager becomes the owner of its fields.
    ///
    /// # Errors
    /// `Invalid` without a field manager; `BadRequest` for a malformed configuration; `Conflict` if other managers own
    /// changed fields, with one cause per field, or if the object keeps changing or has another uid; the errors of
    /// [`create`](Self::create) if the object does not exist.
    pub async fn apply(
        &self,
        permit: &Permit,
        ops: &'static dyn KindOps,
        part: Subresource,
        key: &ObjectKey,
        request: &ApplyRequest,
    ) -> Result<AppliedObject, ApiError> {
        permit.require(&[Verb::Patch], ops.info(), part, key)?;
        let info = ops.info();
        let config = parse_config(&request.config, &api_version(info), info.kind)?;
        let applying = Applying {
            ops,
            part,
            key,
            config: &config,
            manager: FieldManager::applier(permit.manager())?,
            force: request.force,
        };
        let attempts = Attempts::of_write(request.dry_run);
        let context = self.policies.around_change(permit, info, &key.namespace).await?;
        // Another request can create the object before a create, or delete it before an update.
        for _ in 0..limits::APPLY_ATTEMPTS_MAX {
            let mut warnings = Vec::new();
            let changed = self
                .change(permit, ops, key, attempts, |current| {
                    let mut decoded = self.applied_to(&applying, current, request.validation)?;
                    warnings = decoded.take_warnings();
                    let (current, now) = (current.object()?, self.environment.now());
                    prepare_change_among(permit, &**current, decoded, part, now, &context)
                })
                .await;
            match changed {
                Err(error) if error.reason() == Reason::NotFound && part == Subresource::None => {}
                other => {
                    return other.map(|changed| AppliedObject {
                        changed,
                        created: false,
                        warnings,
                    });
                }
            }
            permit.require_create(info, key)?;
            let mut decoded = self.applied_anew(&applying, request.validation)?;
            let warnings = decoded.take_warnings();
            match self.create_permitted(permit, decoded, request.dry_run).await {
                Err(error) if error.reason() == Reason::AlreadyExists => {}
                other => {
                    return other.map(|stored| AppliedObject {
                        changed: Changed {
                            stored,
                            before: None,
                            gone: false,
                        },
                        created: true,
                        warnings,
                    });
                }
            }
        }
        Err(ApiError::modified(info, &key.name))
    }

    /// Applies a configuration of the scale subresource to an object's replicas.
    ///
    /// # Errors
    /// As [`apply`](Self::apply), and `NotFound` if the object does not exist.
    pub async fn apply_scale(
        &self,
        permit: &Permit,
        ops: &'static dyn KindOps,
        key: &ObjectKey,
        request: &ApplyRequest,
    ) -> Result<(Scale, Stored), ApiError> {
        permit.require(&[Verb::Patch], ops.info(), Subresource::Scale, key)?;
        let scale = parse_config(&request.config, "autoscaling/v1", "Scale")?;
        let change = Change {
            types: schema::kind("autoscaling", "v1", "Scale").into(),
            api_version: "autoscaling/v1",
            part: apply::Part::Other(Subresource::Scale.as_str()),
            now: self.environment.now(),
        };
        // Apply it to an empty object first, which finds errors in the configuration itself.
        let by_itself = Config {
            json: &scale,
            manager: "",
            force: false,
        };
        apply::apply(&change, by_itself, None, &[])
            .map_err(|error| refused(error, "autoscaling/v1, Kind=Scale", key))?;
        let config = config_of_scale(ops, &scale);
        let applying = Applying {
            ops,
            part: Subresource::Scale,
            key,
            config: &config,
            manager: FieldManager::applier(permit.manager())?,
            force: request.force,
        };
        let attempts = Attempts::of_write(request.dry_run);
        let changed = self
            .change(permit, ops, key, attempts, |current| {
                let decoded = self.applied_to(&applying, current, request.validation)?;
                let old = current.object()?;
                prepare_change(permit, &**old, decoded, Subresource::Scale, self.environment.now())
            })
            .await?;
        scale::answer(changed)
    }

    /// Merges the configuration into the current object.
    fn applied_to(
        &self,
        applying: &Applying<'_>,
        current: &Stored,
        validation: Validation,
    ) -> Result<Decoded, ApiError> {
        let object = current.object()?;
        let live = without_owners(applying.ops, &**object);
        let live = live.ok_or_else(|| ApiError::internal("the stored object has no JSON"))?;
        let applied = self.outcome(applying, Some(&live), &object.metadata().managed_fields)?;
        drop(live);
        Decoded::from_applied(applying.ops, &applied.object, applied.managers, validation)
    }

    /// Converts the configuration to a new object.
    fn applied_anew(&self, applying: &Applying<'_>, validation: Validation) -> Result<Decoded, ApiError> {
        let (info, name) = (applying.ops.info(), &applying.key.name);
        let named = |field: &str| {
            let value = applying.config.get("metadata").and_then(|meta| meta.get(field));
            value.and_then(Value::as_str).filter(|text| !text.is_empty())
        };
        if let Some(uid) = named("uid") {
            let why =
                format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
            return Err(ApiError::conflict(info, name, why));
        }
        if named("resourceVersion").is_some() {
            return Err(ApiError::modified(info, name));
        }
        let applied = self.outcome(applying, None, &[])?;
        Decoded::from_applied(applying.ops, &applied.object, applied.managers, validation)
    }

    fn outcome(
        &self,
        applying: &Applying<'_>,
        live: Option<&Value>,
        entries: &[ManagedFieldsEntry],
    ) -> Result<Applied, ApiError> {
        let info = applying.ops.info();
        let api_version = api_version(info);
        let change = Change {
            types: applying.ops.field_types(),
            api_version: &api_version,
            part: part_of(info, applying.part),
            now: self.environment.now(),
        };
        let config = Config {
            json: applying.config,
            manager: applying.manager,
            force: applying.force,
        };
        apply::apply(&change, config, live, entries).map_err(|error| {
            let kind = format!("{}/{}, Kind={}", info.group, info.version, info.kind);
            refused(error, &kind, applying.key)
        })
    }
}

/// Parameters of one merge.
struct Applying<'a> {
    ops: &'static dyn KindOps,
    part: Subresource,
    key: &'a ObjectKey,
    config: &'a Map<String, Value>,
    manager: &'a str,
    force: bool,
}

/// Parses a configuration, which must name its kind.
fn parse_config(text: &[u8], api_version: &str, kind: &str) -> Result<Map<String, Value>, ApiError> {
    if text.len() > limits::REQUEST_MAX_BYTES {
        let limit = limits::REQUEST_MAX_BYTES;
        return Err(ApiError::too_large(format!(
            "the configuration has {} bytes; a request may have at most {limit}",
            text.len()
        )));
    }
    let config = json::parse(text).map_err(|error| ApiError::bad_request(format!("error decoding patch: {error}")))?;
    let Value::Object(config) = config else {
        return Err(ApiError::bad_request("the applied configuration must be an object"));
    };
    let says = |field: &str| config.get(field).and_then(Value::as_str).unwrap_or_default();
    if (says("apiVersion"), says("kind")) != (api_version, kind) {
        return Err(ApiError::bad_request(format!(
            "invalid object type: {}, Kind={}; expected {api_version}, Kind={kind}",
            says("apiVersion"),
            says("kind")
        )));
    }
    Ok(config)
}

/// Converts a configuration of the scale to one of the scaled kind.
fn config_of_scale(ops: &'static dyn KindOps, scale: &Map<String, Value>) -> Map<String, Value> {
    let info = ops.info();
    let mut config = Map::new();
    config.insert("apiVersion".to_owned(), api_version(info).into());
    config.insert("kind".to_owned(), info.kind.into());
    let meta = scale.get("metadata").and_then(Value::as_object);
    let named = ["name", "namespace", "uid", "resourceVersion"]
        .into_iter()
        .filter_map(|field| Some((field.to_owned(), meta?.get(field)?.clone())));
    config.insert("metadata".to_owned(), Value::Object(named.collect()));
    if let Some(replicas) = scale.get("spec").and_then(|spec| spec.get("replicas")) {
        let path = scale::replicas_path(info).unwrap_or(".spec.replicas");
        let fields = path.trim_start_matches('.').rsplit('.');
        let nested = fields.fold(replicas.clone(), |value, field| json!({ field: value }));
        config.extend(nested.as_object().cloned().unwrap_or_default());
    }
    config
}

fn refused(error: ApplyError, kind: &str, key: &ObjectKey) -> ApiError {
    match error {
        ApplyError::HasManagedFields => ApiError::bad_request(error.to_string()),
        ApplyError::Invalid(why) => ApiError::bad_request(format!(
            "failed to create typed patch object ({}/{}; {kind}): {why}",
            key.namespace, key.name
        )),
        ApplyError::Conflict(conflicts) => {
            let causes = conflicts.causes().into_iter();
            causes.fold(ApiError::conflict_other(conflicts.to_string()), |error, cause| {
                error.cause(Cause {
                    reason: "FieldManagerConflict".to_owned(),
                    field: cause.field,
                    message: cause.message,
                })
            })
        }
        ApplyError::UnreadableManagers(why) => {
            ApiError::internal("failed to decode managed fields").context(format_args!("{why:?}"))
        }
        ApplyError::Unwritable(why) => ApiError::internal("the stored object has no JSON").context(why),
    }
}
