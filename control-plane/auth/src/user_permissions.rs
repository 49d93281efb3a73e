//! Permissions that expressions of policies ask for.

use std::sync::OnceLock;

use trireme_apimachinery::expressions::{AccessRequest, AccessTarget, Authorizer as AskedAuthorizer, Decision};
use trireme_policy::rbac::{Access, TooCostly};
use trireme_proto::api::authentication::v1::UserInfo;
use trireme_world::account_tokens;

use super::{Authorizer, authorizer::user};

/// Permissions of the user of a request, and of service accounts.
#[derive(Debug)]
pub struct UserPermissions<'a> {
    authorizer: &'a Authorizer,
    user: &'a UserInfo,
    failure: OnceLock<TooCostly>,
}

impl<'a> UserPermissions<'a> {
    /// Evaluates expressions with the permissions of `user`.
    ///
    /// # Errors
    /// Fails if a check had no answer. A tenant can cause that, so neither the expression nor its `failurePolicy` may decide.
    pub fn evaluate<R>(
        authorizer: &'a Authorizer,
        user: &'a UserInfo,
        evaluate: impl FnOnce(&Self) -> R,
    ) -> Result<R, TooCostly> {
        let failure = OnceLock::new();
        let permissions = Self {
            authorizer,
            user,
            failure,
        };
        let result = evaluate(&permissions);
        permissions.failure.into_inner().map_or(Ok(result), Err)
    }
}

impl AskedAuthorizer for UserPermissions<'_> {
    fn authorize(&self, request: &AccessRequest) -> Decision {
        let account = request.service_account.as_ref().map(|(namespace, name)| {
            let name = account_tokens::user_name(namespace, name);
            user(&name, account_tokens::groups_of(namespace))
        });
        let (user, verb) = (account.as_ref().unwrap_or(self.user), &*request.verb);
        let reason = match &request.target {
            AccessTarget::Path(path) => Ok(self.authorizer.explain_path(user, verb, path)),
            AccessTarget::Resource(target) => {
                let access = Access {
                    verb,
                    group: &target.group,
                    resource: &target.resource,
                    subresource: &target.subresource,
                    namespace: &target.namespace,
                    name: &target.name,
                };
                self.authorizer.explain(user, access)
            }
        };
        let reason = reason.unwrap_or_else(|error| {
            self.failure.get_or_init(|| error);
            None
        });
        Decision {
            is_allowed: reason.is_some(),
            reason: reason.unwrap_or_default(),
            error: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use trireme_apimachinery::expressions::ResourceTarget;
    use trireme_pki::GROUP_ADMINS;

    use super::*;

    #[test]
    fn accounts_have_permissions_of_their_own() {
        let authorizer = Authorizer::default();
        let admin = user("ann", vec![GROUP_ADMINS.to_owned()]);
        let permissions = UserPermissions {
            authorizer: &authorizer,
            user: &admin,
            failure: OnceLock::new(),
        };
        let pods = AccessTarget::Resource(ResourceTarget {
            resource: "pods".to_owned(),
            ..ResourceTarget::default()
        });
        for target in [pods, AccessTarget::Path("/healthz".to_owned())] {
            for (service_account, expected) in [(None, true), (Some(("shop".to_owned(), "robot".to_owned())), false)] {
                let request = AccessRequest {
                    service_account,
                    verb: "get".to_owned(),
                    target: target.clone(),
                };
                assert_eq!(permissions.authorize(&request).is_allowed, expected, "{request:?}");
            }
        }
    }
}
