//! Server-side apply: tracks the owners of fields, and merges applied configurations.
//!
//! As in Kubernetes (KEP-555), the object's metadata has a list of managers with their fields. All functions here are
//! pure: they take JSON, a schema, these entries and the time. The caller decodes and validates the result, as with a
//! patch.
//!
//! | file | what it is |
//! |---|---|
//! | `extract`, `compare`, `edit` | the fields of a configuration and of a change, and changes of stored [`fields`](trireme_apimachinery::fields) |
//! | `merge`, `remove` | putting values in and taking them out |
//! | `managers`, `part` | the entries, and what can be owned through which subresource |
//! | `update`, `applying`, `conflict`, `client_side` | what requests do to owners |
//! | `take_over` | what clients change in the owners when they go over to server-side apply |
//! | `policy` | merging without owners, for admission policies |
//! | `versions` | what a change is to owners of another version |

mod applying;
mod client_side;
mod compare;
mod conflict;
mod edit;
mod extract;
mod managers;
mod merge;
mod part;
mod policy;
mod remove;
mod take_over;
#[cfg(test)]
mod tests;
mod update;
mod versions;

pub use self::{
    applying::{Applied, ApplyError, Config, apply},
    client_side::{APPLIER, CLIENT_SIDE_APPLIER, LAST_APPLIED},
    compare::Comparison,
    conflict::{ConflictCause, Conflicts},
    extract::InvalidConfig,
    managers::{InvalidEntry, Managed, ManagerId, Managers, Operation, same_but_times},
    part::Part,
    policy::{PolicyConfigError, merge_config},
    take_over::take_over,
    update::{Change, UNKNOWN_MANAGER, is_reset, owners_before, owners_of_changed, owners_of_new},
};
