//! Role-based access control: which user may do what, according to roles and bindings.
//!
//! [`RbacIndex`] follows the stored objects and decides. Rules only add permissions. [`check_escalation`] keeps users from
//! granting what they do not have. [`defaults`] holds the roles that every cluster has.

mod controller_roles;
pub mod defaults;
mod escalation;
mod index;
mod role_rules;
mod rule;

pub use self::{
    escalation::{EscalationError, check_escalation, is_cheaply_exempt, is_only_released},
    index::{Grant, RbacIndex, SubjectKind, TooCostly},
    role_rules::counted_bytes,
    rule::{allows, allows_path},
};

/// API group of roles and bindings.
pub const GROUP: &str = "rbac.authorization.k8s.io";
/// Matches every verb, group, resource or path.
pub const ALL: &str = "*";

/// Access to a resource. In a question, `*` matches only rules for everything.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Access<'a> {
    /// Verb, such as `get`.
    pub verb: &'a str,
    /// API group; empty for the core group.
    pub group: &'a str,
    /// Plural resource name.
    pub resource: &'a str,
    /// Subresource; empty for the object itself.
    pub subresource: &'a str,
    /// Namespace; empty for cluster-scoped resources, and for all namespaces.
    pub namespace: &'a str,
    /// Object name; empty for a range, and for a create.
    pub name: &'a str,
}
