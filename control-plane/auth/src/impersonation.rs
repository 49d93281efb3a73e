//! Decides if a caller may act as another user.
//!
//! The verb `impersonate` gives all permissions of that user. The verbs `impersonate:MODE` give only those for which the caller
//! also has `impersonate-on:MODE:VERB` (KEP-5284).

use std::sync::Arc;

use trireme_base::status::ApiError;
use trireme_kinds::validation::names::domain_prefixed_path;
use trireme_pki::{GROUP_ADMINS, GROUP_NODES, GROUP_SERVERS, NODE_PREFIX};
use trireme_policy::rbac::{Access, TooCostly};
use trireme_proto::api::authentication::v1::UserInfo;
use trireme_world::account_tokens::{AUTHENTICATED, account_of_user};

use super::{Authorizer, Identity, Role, permit::forbidden_to};

/// API group of the resources that name users.
const AUTHENTICATION: &str = "authentication.k8s.io";
/// Attribute of a pod's token with the name of its node.
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";

/// The user that a request names in its headers.
#[derive(Debug, PartialEq)]
pub struct Wanted {
    /// The user with all its groups.
    pub user: UserInfo,
    /// The groups that the request names. Others follow from the name.
    pub named_groups: Vec<String>,
}

/// Kinds of users that a constrained impersonation can name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// The node of the calling pod.
    AssociatedNode,
    ArbitraryNode,
    ServiceAccount,
    /// Any other user.
    UserInfo,
}

impl Mode {
    const ALL: [Self; 4] = [
        Self::AssociatedNode,
        Self::ArbitraryNode,
        Self::ServiceAccount,
        Self::UserInfo,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::AssociatedNode => "associated-node",
            Self::ArbitraryNode => "arbitrary-node",
            Self::ServiceAccount => "serviceaccount",
            Self::UserInfo => "user-info",
        }
    }

    /// Returns the verb that permits the user.
    fn verb(self) -> String {
        format!("impersonate:{}", self.name())
    }

    /// Returns the verb that permits an action in the user's name.
    fn verb_on(self, action: &str) -> String {
        format!("impersonate-on:{}:{action}", self.name())
    }

    /// Returns true if the mode is for this caller and this user.
    fn applies(self, caller: &UserInfo, wanted: &Wanted) -> bool {
        let UserInfo {
            username, uid, extra, ..
        } = &wanted.user;
        let is_only_name = uid.is_empty() && extra.is_empty() && wanted.named_groups.is_empty();
        let (node, is_account) = (username.strip_prefix(NODE_PREFIX), account_of_user(username).is_some());
        match self {
            Self::AssociatedNode => {
                let own = caller.extra.get(NODE_NAME).map(|value| value.items.as_slice());
                let is_own = matches!(own, Some([own]) if Some(own.as_str()) == node);
                is_only_name && is_own && account_of_user(&caller.username).is_some()
            }
            Self::ArbitraryNode => is_only_name && node.is_some_and(|node| !node.is_empty()),
            Self::ServiceAccount => is_only_name && is_account,
            Self::UserInfo => node.is_none() && !is_account && is_ordinary(wanted),
        }
    }
}

/// Returns false for superusers, and for empty or invalid groups and attributes.
fn is_ordinary(wanted: &Wanted) -> bool {
    let is_special = |group: &String| ["", GROUP_ADMINS, GROUP_SERVERS].contains(&group.as_str());
    let mut extra = wanted.user.extra.iter();
    !wanted.named_groups.iter().any(is_special)
        && extra.all(|(key, values)| domain_prefixed_path(key).is_empty() && !values.items.contains(&String::new()))
}

/// Restricts an impersonated user to the actions that its impersonator may take for it.
#[derive(Debug, PartialEq)]
pub(super) struct Constraint {
    impersonator: Arc<UserInfo>,
    /// The modes in which the impersonator may name the user; at least one.
    modes: Vec<Mode>,
}

impl Constraint {
    /// Returns the verb of the mode that permits the access, or `None`.
    pub(super) fn permitting(&self, authorizer: &Authorizer, access: Access<'_>) -> Result<Option<String>, TooCostly> {
        for mode in &self.modes {
            let verb = &mode.verb_on(access.verb);
            if authorizer.try_may(&self.impersonator, Access { verb, ..access })? {
                return Ok(Some(mode.verb()));
            }
        }
        Ok(None)
    }

    /// Does the same for a path outside the resources.
    pub(super) fn permitting_path(&self, authorizer: &Authorizer, verb: &str, path: &str) -> Option<String> {
        let permits = |mode: &&Mode| authorizer.may_use_path(&self.impersonator, &mode.verb_on(verb), path);
        self.modes.iter().find(permits).map(|mode| mode.verb())
    }

    /// Returns the impersonator's name, and the verb that it needs for an action.
    pub(super) fn needed_for(&self, action: &str) -> (&str, String) {
        (&self.impersonator.username, self.modes[0].verb_on(action))
    }
}

impl Identity {
    /// Returns the identity of the user that this caller wants to act as. Its credentials end with the permission for that.
    ///
    /// # Errors
    /// `Forbidden` without the permission for the user or for one of its groups and attributes, `Unauthorized` for a stranger.
    pub fn impersonate(self, wanted: Wanted) -> Result<Self, ApiError> {
        let constraint = authorize(&self, &wanted)?.map(Arc::new);
        let mut user = wanted.user.clone();
        if constraint.is_some() && user.username.starts_with(NODE_PREFIX) {
            user.groups = vec![GROUP_NODES.to_owned(), AUTHENTICATED.to_owned()];
        }
        let other = self.acting_as(user).constrained_by(constraint.clone());
        let mut credentials = self.credentials().clone();
        credentials.is_impersonated = true;
        let is_still_permitted =
            move || authorize(&self, &wanted).is_ok_and(|now| now.is_none() || now.as_ref() == constraint.as_deref());
        Ok(other.proven_by(credentials.provided_that(is_still_permitted)))
    }
}

/// Returns the constraint of a permitted impersonation; `None` if it gives all permissions of the user.
fn authorize(caller: &Identity, wanted: &Wanted) -> Result<Option<Constraint>, ApiError> {
    let refused = first_refused(caller, wanted, None)?;
    // Only the constrained modes give a node its group, so they come first for nodes.
    if refused.is_none() && !wanted.user.username.starts_with(NODE_PREFIX) {
        return Ok(None);
    }
    let mut modes = Vec::new();
    for mode in Mode::ALL {
        if mode.applies(caller.user_info(), wanted) && first_refused(caller, wanted, Some(mode))?.is_none() {
            modes.push(mode);
        }
    }
    if !modes.is_empty() {
        let impersonator = caller.shared_user_info().clone();
        return Ok(Some(Constraint { impersonator, modes }));
    }
    match refused {
        None => Ok(None),
        Some(_) if caller.role() == Role::Anonymous => Err(ApiError::unauthorized(
            "a caller without credentials cannot act as another user",
        )),
        Some(error) => Err(error),
    }
}

/// Returns the refusal of the first part of the user that the caller may not name: its name, a group, its uid or an attribute.
fn first_refused(caller: &Identity, wanted: &Wanted, mode: Option<Mode>) -> Result<Option<ApiError>, ApiError> {
    let UserInfo {
        username, uid, extra, ..
    } = &wanted.user;
    let (verb, group) = match mode {
        Some(mode) => (mode.verb(), AUTHENTICATION),
        None => ("impersonate".to_owned(), ""),
    };
    let named = |group, resource, name| Access {
        verb: &verb,
        group,
        resource,
        name,
        ..Access::default()
    };
    let user = match (mode, username.strip_prefix(NODE_PREFIX), account_of_user(username)) {
        // One rule serves the pods of all nodes.
        (Some(Mode::AssociatedNode), ..) => named(group, "nodes", "*"),
        (Some(_), Some(node), _) => named(group, "nodes", node),
        (_, _, Some((namespace, name))) => Access {
            namespace,
            ..named(group, "serviceaccounts", name)
        },
        _ => named(group, "users", username),
    };
    let groups = wanted.named_groups.iter().map(|name| named(group, "groups", name));
    let uid = (!uid.is_empty()).then(|| named(AUTHENTICATION, "uids", uid));
    let attributes = extra.iter().flat_map(|(key, values)| {
        values.items.iter().map(|value| Access {
            subresource: key,
            ..named(AUTHENTICATION, "userextras", value)
        })
    });
    for access in [user].into_iter().chain(groups).chain(uid).chain(attributes) {
        if caller.is_node_without_name() || !caller.try_may(access)? {
            return Ok(Some(forbidden_to(caller.user(), access)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use trireme_proto::api::authentication::v1::ExtraValue;

    use super::*;
    use crate::authorizer::user;

    #[test]
    fn a_mode_applies_only_to_its_kind_of_user() {
        use Mode::{ArbitraryNode, AssociatedNode, ServiceAccount, UserInfo};
        let on_node = |name: &str| {
            let mut caller = user(name, Vec::new());
            let items = vec!["n1".to_owned()];
            caller.extra.insert(NODE_NAME.to_owned(), ExtraValue { items });
            caller
        };
        let (pod, person) = (on_node("system:serviceaccount:shop:robot"), on_node("ann"));
        for (caller, name, group, expected) in [
            (&pod, "system:node:n1", None, &[AssociatedNode, ArbitraryNode][..]),
            (&pod, "system:node:n2", None, &[ArbitraryNode]),
            (&person, "system:node:n1", None, &[ArbitraryNode]),
            (&pod, "system:node:n1", Some("devs"), &[]),
            (&pod, "system:node:", None, &[]),
            (&pod, "system:serviceaccount:bank:teller", None, &[ServiceAccount]),
            (&pod, "system:serviceaccount:bank:teller", Some("devs"), &[]),
            (&pod, "bob", Some("devs"), &[UserInfo]),
            (&pod, "bob", Some(GROUP_ADMINS), &[]),
            (&pod, "bob", Some(GROUP_SERVERS), &[]),
            (&pod, "bob", Some(""), &[]),
        ] {
            let wanted = Wanted {
                user: user(name, Vec::new()),
                named_groups: group.into_iter().map(str::to_owned).collect(),
            };
            let modes: Vec<Mode> = Mode::ALL
                .into_iter()
                .filter(|mode| mode.applies(caller, &wanted))
                .collect();
            assert_eq!(modes, expected, "{name} {group:?}");
        }
    }
}
