//! Updates an object, its status, or a namespace's finalizers.

use trireme_apimachinery::{field_error::FieldErrors, kind_info::KindInfo};
use trireme_auth::{Permit, Subresource, Verb};
use trireme_base::status::{ApiError, Reason};
use trireme_kinds::object::{Object, ObjectKey};

use super::{Changed, Registry, change::Attempts, own_writes::require_own_record};
use crate::admission::{Decoded, change::prepare_change_among};

impl Registry {
    /// Replaces an object. Its `resourceVersion`, if set, must be the current one; otherwise the last write wins.
    ///
    /// # Errors
    /// `NotFound`, `Conflict`, `Invalid`.
    pub async fn update(&self, permit: &Permit, decoded: Decoded, dry_run: bool) -> Result<Changed, ApiError> {
        self.update_part(permit, decoded, Subresource::None, dry_run).await
    }

    /// Replaces only an object's status.
    ///
    /// # Errors
    /// As [`update`](Self::update).
    pub async fn update_status(&self, permit: &Permit, decoded: Decoded, dry_run: bool) -> Result<Changed, ApiError> {
        self.update_part(permit, decoded, Subresource::Status, dry_run).await
    }

    /// Replaces one part of an object: all except the status, the status, or a namespace's finalizers.
    ///
    /// # Errors
    /// As [`update`](Self::update).
    pub async fn update_part(
        &self,
        permit: &Permit,
        decoded: Decoded,
        part: Subresource,
        dry_run: bool,
    ) -> Result<Changed, ApiError> {
        let object = decoded.into_object();
        // Respond in the requested API version.
        let ops = permit.request_info().map_or(object.ops(), |info| info.ops());
        let key = target(permit, &object.key());
        permit.require(&[Verb::Update], ops.info(), part, &key)?;
        self.require_own_write(permit, &*object).await?;
        let context = self.policies.around_change(permit, ops.info(), &key.namespace).await?;
        let lacks_version = permit.request_info().is_some()
            && object.metadata().resource_version.is_empty()
            && trireme_kinds::needs_version(ops.info());
        self.change(permit, ops, &key, Attempts::of_write(dry_run), |current| {
            if lacks_version {
                return Err(no_version(ops.info(), &key.name));
            }
            require_own_record(permit, &**current.object()?)?;
            let wanted = Decoded::internal(object.clone_object());
            prepare_change_among(
                permit,
                &**current.object()?,
                wanted,
                part,
                self.environment.now(),
                &context,
            )
        })
        .await
    }

    /// Replaces one part of an object, or creates the object if its kind permits that. Returns true if it was created.
    ///
    /// # Errors
    /// As [`update`](Self::update) and [`create`](Self::create).
    pub async fn update_or_create(
        &self,
        permit: &Permit,
        decoded: Decoded,
        part: Subresource,
        dry_run: bool,
    ) -> Result<(Changed, bool), ApiError> {
        let object = decoded.object();
        let (info, meta) = (object.info(), object.metadata());
        // An object with a uid or a version was read earlier. An update must not bring it back after its deletion.
        let is_new = meta.uid.is_empty() && meta.resource_version.is_empty();
        let may_create = is_new && part == Subresource::None && trireme_kinds::is_created_by_update(info);
        let new = may_create.then(|| Decoded::internal(object.clone_object()));
        let key = target(permit, &object.key());
        match (self.update_part(permit, decoded, part, dry_run).await, new) {
            (Err(error), Some(new)) if error.reason() == Reason::NotFound => {
                permit.require_create(permit.request_info().map_or(info, |request| request.kind()), &key)?;
                let changed = Changed {
                    stored: self.create_permitted(permit, new, dry_run).await?,
                    before: None,
                    gone: false,
                };
                Ok((changed, true))
            }
            (changed, _) => Ok((changed?, false)),
        }
    }

    /// Replaces only the owner references and finalizers, if uid and version still match. Loops may have only an
    /// excerpt of the object. Its labels are set, and other labels stay.
    ///
    /// # Errors
    /// As [`update`](Self::update).
    pub async fn update_metadata(&self, permit: &Permit, wanted: &dyn Object) -> Result<Changed, ApiError> {
        let (ops, key) = (wanted.ops(), wanted.key());
        permit.require(&[Verb::Update], ops.info(), Subresource::None, &key)?;
        let context = self.policies.around_change(permit, ops.info(), &key.namespace).await?;
        self.change(permit, ops, &key, Attempts::of_write(false), |current| {
            let mut object = current.decode()?;
            let (meta, wanted) = (object.metadata_mut(), wanted.metadata());
            meta.uid.clone_from(&wanted.uid);
            meta.resource_version.clone_from(&wanted.resource_version);
            meta.owner_references.clone_from(&wanted.owner_references);
            meta.finalizers.clone_from(&wanted.finalizers);
            // The excerpt of a custom object has no labels.
            meta.labels.extend(wanted.labels.clone());
            prepare_change_among(
                permit,
                &**current.object()?,
                Decoded::internal(object),
                Subresource::None,
                self.environment.now(),
                &context,
            )
        })
        .await
    }
}

/// Returns the error for an update that does not say which version it is based on.
fn no_version(info: &KindInfo, name: &str) -> ApiError {
    let mut errors = FieldErrors::default();
    errors.field("metadata.resourceVersion", |errors| {
        errors.invalid(format_args!("0x0"), "must be specified for an update");
    });
    ApiError::invalid(info, name, &errors.into_errors())
}

/// Returns the object's key from the request, or from the object itself for a loop's write.
fn target(permit: &Permit, named: &ObjectKey) -> ObjectKey {
    permit.request_info().map_or(named, |info| info.key()).clone()
}
