//! Authentication and authorization of requests.
//!
//! The steps are a chain of types: a [`Peer`] holds the [`Identity`] of an accepted connection, a [`RawRequest`] is
//! parsed to a [`RequestInfo`], and both together yield a [`RequestPermit`]. Each type can only be made by the step before it, so
//! code that forgets a check does not compile. The next steps are in [`admission`](crate::admission).
//!
//! A router can replace the connection's identity by that of a token, or by a user that the caller acts as. [`Authorizer`]
//! decides what each may do.

mod authenticators;
mod authorizer;
mod budget;
mod calls;
mod credentials;
mod external;
mod field_manager;
mod identity;
mod impersonation;
mod notes;
mod pacing;
mod peer;
mod permission_changes;
mod permission_end;
pub(crate) mod permit;
mod priority;
mod request;
mod user_permissions;
mod viewer;

pub(crate) use authenticators::ActiveAuthenticators;
pub use authenticators::{AuthenticationConfig, Authenticators};
pub use authorizer::{Authorizer, NodeName, NodeObjects};
pub(crate) use budget::{Budget, CallerBudgets, Slot, tenant_of};
#[cfg(test)]
pub(crate) use calls::all_methods;
pub use calls::{Caller, caller_of, permitted_roles};
pub use credentials::Credentials;
pub(crate) use external::authorize_external;
pub use field_manager::{FieldManager, refuse_force};
pub(crate) use identity::account_of_controller;
pub use identity::{Identity, Role};
pub(crate) use impersonation::Wanted;
pub use notes::{Decision, FlowUids, RequestNotes};
pub use peer::Peer;
pub(crate) use permission_end::PermissionEnd;
pub use permit::{Permit, RequestPermit};
pub use priority::priority_level_of;
pub use request::{RawRequest, RequestInfo, Subresource, Verb};
pub(crate) use user_permissions::UserPermissions;
pub(crate) use viewer::Viewer;
