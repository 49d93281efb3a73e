//! Authentication and authorization of requests.
//!
//! The steps are a chain of types: a [`Peer`] holds the [`Identity`] of an accepted connection, a [`RawRequest`] is
//! parsed to a [`RequestInfo`], and both together yield a [`RequestPermit`]. Each type can only be made by the step before it, so
//! code that forgets a check does not compile. The next steps are in `trireme_registry::admission`.
//!
//! A router can replace the connection's identity by that of a token, or by a user that the caller acts as. [`Authorizer`]
//! decides what each may do.

pub mod audit;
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
pub mod permit;
mod priority;
mod request;
mod user_permissions;
mod viewer;

pub use authenticators::{ActiveAuthenticators, AuthenticationConfig, Authenticators};
pub use authorizer::{Authorizer, NodeName, NodeObjects};
pub use budget::{Budget, CallerBudgets, Slot, tenant_of};
pub use calls::{Caller, all_methods, caller_of, permitted_roles};
pub use credentials::Credentials;
pub use external::authorize_external;
pub use field_manager::{FieldManager, refuse_force};
pub use identity::{Identity, Role, account_of_controller};
pub use impersonation::Wanted;
pub use notes::{Decision, FlowUids, RequestNotes};
pub use peer::Peer;
pub use permission_end::PermissionEnd;
pub use permit::{Permit, RequestPermit};
pub use priority::priority_level_of;
pub use request::{RawRequest, RequestInfo, Subresource, Verb};
pub use user_permissions::UserPermissions;
pub use viewer::Viewer;
