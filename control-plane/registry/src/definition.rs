//! Lets objects of custom kinds be created only while the definition of their kind exists and is not being deleted.

use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::{Identity, Permit, Role};
use trireme_base::{limits::PERMISSIONS_WAIT, status::ApiError};
use trireme_kinds::object::ObjectKey;
use trireme_kv::{Compare, Consistency, RangeRequest, Revision};
use trireme_proto::v1::ResourceRef;

use super::{Registry, at_revision, latest_revision, object_range};
use crate::admission::ops_of;

impl Registry {
    /// Returns the revision whose definitions a request must see. For an unknown resource it asks the leader, because another server
    /// can have stored its objects already. Strangers cause no such call.
    pub async fn revision_for(&self, identity: &Identity, resource: &ResourceRef) -> Revision {
        if identity.role() != Role::Anonymous
            && identity.authorizer().lacks_definition(resource)
            && trireme_kinds::metrics_by_resource(&resource.group, &resource.version, &resource.resource).is_none()
        {
            // The read waits until this server has caught up.
            let _ = tokio::time::timeout(PERMISSIONS_WAIT, latest_revision(&*self.kv)).await;
        }
        self.applied_revision()
    }

    /// Returns the precondition of a create: the definition has not changed since its state was checked. Compiled kinds
    /// have none. Unless `certain`, the definition's revision can be stale.
    ///
    /// # Errors
    /// `NotFound` if the definition was deleted, `MethodNotAllowed` if it is being deleted.
    pub(super) async fn definition_unchanged(
        &self,
        permit: &Permit,
        info: &KindInfo,
        certain: bool,
    ) -> Result<Option<Compare>, ApiError> {
        if !info.is_custom() {
            return Ok(None);
        }
        let definitions = ops_of("apiextensions.k8s.io", "customresourcedefinitions").info();
        let name = format!("{}.{}", info.plural, info.group);
        let range = object_range(definitions, &ObjectKey::new("", name));
        let request = RangeRequest {
            keys_only: true,
            ..RangeRequest::latest(range.clone())
        };
        let consistency = if certain {
            Consistency::Linearizable
        } else {
            Consistency::Serializable
        };
        let answer = self.bounded_range(request, consistency).await?;
        let gone = || ApiError::not_found_other("the server could not find the requested resource");
        let revision = answer.kvs.first().ok_or_else(gone)?.mod_revision;
        let authorizer = permit.identity().authorizer();
        authorizer.reach(revision).await;
        if authorizer
            .kinds()
            .custom_resource(info)
            .ok_or_else(gone)?
            .is_terminating
        {
            return Err(ApiError::method_not_allowed(
                "create not allowed while custom resource definition is terminating",
            ));
        }
        Ok(Some(at_revision(range, revision)))
    }
}
