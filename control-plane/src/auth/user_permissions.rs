//! Permissions that expressions of policies ask for.

use trireme_logic::{
    account_tokens,
    expressions::{AccessRequest, AccessTarget, Authorizer as AskedAuthorizer, Decision},
    rbac::Access,
};
use trireme_proto::api::authentication::v1::UserInfo;

use super::{Authorizer, authorizer::user};

/// Permissions of the user of a request, and of service accounts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UserPermissions<'a> {
    pub(crate) authorizer: &'a Authorizer,
    pub(crate) user: &'a UserInfo,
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
        let error = reason.as_ref().err().map(ToString::to_string);
        let reason = reason.unwrap_or_default();
        Decision {
            is_allowed: reason.is_some(),
            reason: reason.unwrap_or_default(),
            error,
        }
    }
}

#[cfg(test)]
mod tests {
    use trireme_logic::expressions::ResourceTarget;

    use super::*;
    use crate::pki::GROUP_ADMINS;

    #[test]
    fn accounts_have_permissions_of_their_own() {
        let authorizer = Authorizer::default();
        let admin = user("ann", vec![GROUP_ADMINS.to_owned()]);
        let permissions = UserPermissions {
            authorizer: &authorizer,
            user: &admin,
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
