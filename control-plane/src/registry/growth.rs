//! Refuses new and larger objects of users while this server is short of memory.
//!
//! Every server keeps all objects in memory. One that is killed for lack of it cannot start again, and then no client can
//! delete the objects.

use std::sync::atomic::Ordering;

use trireme_logic::{kind::KindInfo, object::Object};

use super::{Registry, Stored, reviewing::is_from_template};
use crate::{
    auth::{Permit, Role, Subresource, Verb},
    limits,
    pki::GROUP_ADMINS,
    status::ApiError,
};

/// Namespace in which loops still create objects, because the cluster's own pods run there.
const SYSTEM_NAMESPACE: &str = "kube-system";

/// Reason of a refusal.
const SHORT_OF_MEMORY: &str = "the server is short of memory and stores no new or larger objects; \
    delete objects that are not needed, or ask an administrator to give the servers more memory";

impl Registry {
    /// Starts or ends the refusals. Returns true if that is a change.
    pub(crate) fn set_memory_short(&self, is_short: bool) -> bool {
        self.is_memory_short.swap(is_short, Ordering::Relaxed) != is_short
    }

    /// Refuses an object that a user creates, or that a loop copies from a user's template.
    pub(super) fn require_memory_for_create(
        &self,
        permit: &Permit,
        object: &dyn Object,
        namespace: &str,
    ) -> Result<(), ApiError> {
        if !self.is_memory_short.load(Ordering::Relaxed) {
            return Ok(());
        }
        let info = object.info();
        let is_copy = is_from_template(info) || (info.group, info.plural) == ("apps", "controllerrevisions");
        if is_user(permit) || (permit.is_system() && is_copy && namespace != SYSTEM_NAMESPACE) {
            return Err(ApiError::forbidden_object(
                info,
                &object.metadata().name,
                SHORT_OF_MEMORY,
            ));
        }
        Ok(())
    }

    /// Refuses a change by which a user enlarges an object.
    pub(super) fn require_memory_for_change(
        &self,
        permit: &Permit,
        before: &Stored,
        new_bytes: usize,
    ) -> Result<(), ApiError> {
        if self.is_memory_short.load(Ordering::Relaxed)
            && is_user(permit)
            && let Some(request) = permit.request_info()
            && is_growth(
                (request.verb(), request.subresource()),
                before.kind(),
                before.size_bytes(),
                new_bytes,
            )
        {
            return Err(ApiError::forbidden_object(
                before.kind(),
                &before.key().name,
                SHORT_OF_MEMORY,
            ));
        }
        Ok(())
    }
}

/// Returns true unless the caller is an administrator, a node, a server or a loop.
fn is_user(permit: &Permit) -> bool {
    let identity = permit.identity();
    // An administrator with a token has the role of a user.
    matches!(identity.role(), Role::User | Role::Anonymous)
        && !identity.user_info().groups.iter().any(|group| group == GROUP_ADMINS)
}

/// Returns true if a change enlarges an object. Changes that free memory or keep the cluster running do not count, although
/// they can add some bytes.
fn is_growth(request: (Verb, Subresource), info: &KindInfo, old_bytes: usize, new_bytes: usize) -> bool {
    let is_needed = match (request, (info.group, info.plural)) {
        ((Verb::Delete | Verb::DeleteCollection, _), _)
        | ((_, Subresource::Eviction | Subresource::Scale | Subresource::Binding), _)
        | ((_, Subresource::Status), ("", "nodes")) => true,
        (_, ("coordination.k8s.io", "leases")) => new_bytes <= limits::LEASE_RENEWAL_MAX_BYTES,
        _ => false,
    };
    new_bytes > old_bytes && !is_needed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::ops_of;

    #[test]
    fn only_changes_that_enlarge_an_object_without_need_are_growth() {
        let (pods, nodes) = (ops_of("", "pods").info(), ops_of("", "nodes").info());
        let leases = ops_of("coordination.k8s.io", "leases").info();
        let deployments = ops_of("apps", "deployments").info();
        let (update, status) = ((Verb::Update, Subresource::None), (Verb::Patch, Subresource::Status));
        for (request, info, new_bytes, expected) in [
            (update, pods, 101, true),
            (update, pods, 100, false),
            (update, pods, 99, false),
            (status, pods, 101, true),
            (status, nodes, 101, false),
            (update, nodes, 101, true),
            ((Verb::Delete, Subresource::None), pods, 101, false),
            ((Verb::DeleteCollection, Subresource::None), pods, 101, false),
            ((Verb::Create, Subresource::Eviction), pods, 101, false),
            ((Verb::Patch, Subresource::Scale), deployments, 101, false),
            (update, leases, limits::LEASE_RENEWAL_MAX_BYTES, false),
            (update, leases, limits::LEASE_RENEWAL_MAX_BYTES + 1, true),
        ] {
            let got = is_growth(request, info, 100, new_bytes);
            assert_eq!(got, expected, "{request:?} {} {new_bytes}", info.plural);
        }
    }
}
