//! Authorizes requests for resources of other API servers, whose kinds this server does not know.

use futures::FutureExt;
use trireme_base::status::ApiError;
use trireme_kv::Revision;
use trireme_policy::{audit::Target, rbac::Access};
use trireme_proto::{api::meta::v1::Time, v1::ResourceRef};

use super::{
    Identity, PermissionEnd, RawRequest, Role, Verb,
    credentials::permission_lost,
    permit::{forbidden_access, no_credentials},
};

/// Checks that the caller may make a request, with the roles and bindings of `revision`. Returns the end of this permission.
///
/// # Errors
/// Those of [`RequestPermit::authorize`](super::RequestPermit::authorize).
pub async fn authorize_external(
    raw: &RawRequest<'_>,
    revision: Revision,
    now: Time,
) -> Result<PermissionEnd, ApiError> {
    let (identity, resource) = (raw.identity, raw.resource);
    identity.note(|notes| notes.set_external(raw.verb, resource));
    let mut access = access_to(raw.verb, resource);
    access.name = raw.selected_name().unwrap_or(access.name);
    if identity.explain_request(access)?.is_none() {
        identity.authorizer().reach(revision).await;
        if identity.explain_request(access)?.is_none() {
            let is_stranger = identity.role() == Role::Anonymous;
            return Err(if is_stranger {
                no_credentials()
            } else {
                forbidden_access(identity, access)
            });
        }
    }
    let priority = identity
        .authorizer()
        .priority(identity.user_info(), Target::Resource(access));
    if let Some(priority) = priority {
        identity.note(|notes| notes.set_flow(priority.uids.clone()));
        priority.require_open()?;
    }
    let verb = raw.verb;
    let named = ResourceRef {
        name: access.name.to_owned(),
        ..resource.clone()
    };
    let refusal = move |identity: &Identity| {
        let access = access_to(verb, &named);
        match identity.explain_request(access) {
            Ok(Some(_)) => None,
            Ok(None) => Some(forbidden_access(identity, access)),
            Err(error) => Some(error.into()),
        }
    };
    Ok(PermissionEnd::at(
        permission_lost(identity.clone(), None, refusal, now.seconds).boxed(),
    ))
}

/// Returns the access that a verb needs to the named resource.
pub(super) fn access_to(verb: Verb, resource: &ResourceRef) -> Access<'_> {
    Access {
        verb: verb.as_str(),
        group: &resource.group,
        resource: &resource.resource,
        subresource: &resource.subresource,
        namespace: &resource.namespace,
        name: &resource.name,
    }
}
