//! Refuses new and larger objects of users while this server is short of memory, first in the namespaces that take the most.
//!
//! Every server keeps all objects in memory. One that is killed for lack of it cannot start again, and then no client can
//! delete the objects.

use std::sync::atomic::Ordering;

use trireme_logic::{kind::KindInfo, object::Object};

use super::{Registry, Stored, footprint::footprint, reviewing::is_from_template};
use crate::{
    auth::{Permit, Role, Subresource, Verb},
    limits,
    pki::GROUP_ADMINS,
    settings,
    status::ApiError,
};

impl Registry {
    /// Sets the footprint from which on a namespace may not grow, in bytes. `None` ends the refusals.
    pub(crate) fn limit_footprints(&self, max_bytes: Option<u64>) {
        self.footprint_max_bytes
            .store(max_bytes.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Refuses an object that a user creates, or that a loop copies from a user's template.
    pub(super) fn require_memory_for_create(
        &self,
        permit: &Permit,
        object: &dyn Object,
        namespace: &str,
    ) -> Result<(), ApiError> {
        let Some(why) = self.memory_refusal(namespace) else {
            return Ok(());
        };
        let info = object.info();
        let is_copy = is_from_template(info) || (info.group, info.plural) == ("apps", "controllerrevisions");
        // The cluster's own pods run in the namespace of its settings.
        if is_user(permit) || (permit.is_system() && is_copy && namespace != settings::NAMESPACE) {
            return Err(ApiError::forbidden_object(info, &object.metadata().name, why));
        }
        Ok(())
    }

    /// Refuses a change by which a user enlarges the footprint of an object.
    pub(super) fn require_memory_for_change(
        &self,
        permit: &Permit,
        before: &Stored,
        new_value: &[u8],
    ) -> Result<(), ApiError> {
        if let Some(why) = self.memory_refusal(&before.key().namespace)
            && is_user(permit)
            && let Some(request) = permit.request_info()
            && is_growth(
                (request.verb(), request.subresource()),
                before.kind(),
                footprint(before.ops(), before.value()),
                footprint(before.ops(), new_value),
            )
        {
            return Err(ApiError::forbidden_object(before.kind(), &before.key().name, why));
        }
        Ok(())
    }

    /// Returns the reason why a namespace may not grow; `None` if it may.
    fn memory_refusal(&self, namespace: &str) -> Option<String> {
        let max_bytes = self.footprint_max_bytes.load(Ordering::Relaxed);
        if max_bytes == u64::MAX {
            return None;
        }
        let bytes = self.finder.get().map_or(0, |finder| finder.footprint_bytes(namespace));
        if (bytes as u64) < max_bytes {
            return None;
        }
        let (place, needless) = match (max_bytes, namespace) {
            (0, _) => ("in any namespace".to_owned(), "objects"),
            (_, "") => (
                "outside namespaces, where objects take too much of it".to_owned(),
                "cluster-scoped objects",
            ),
            _ => (
                format!("in namespace \"{namespace}\", which takes too much of it"),
                "objects of this namespace",
            ),
        };
        Some(format!(
            "the server is short of memory and stores no new or larger objects {place}; \
            delete {needless} that are not needed, or ask an administrator to give the servers more memory"
        ))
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
