//! Preparation of objects for storage: decoding, defaults, admission plugins, validation and field ownership.
//!
//! A request's body becomes a [`Decoded`] object, and that an [`Admitted`] one, which alone the registry stores. Nothing here
//! reads or writes the store.

pub(crate) mod admit;
pub(crate) mod change;
mod cluster_settings;
mod decode;
mod device_claims;
pub(crate) mod owners;
mod signers;

pub use admit::Admitted;
pub(crate) use decode::remarks_of_patch;
pub use decode::{Decoded, Validation, decode_binding, decode_message, decode_scale};
use trireme_kinds::object::KindOps;

/// Returns the operations of a kind that this package names itself, in its stored version.
pub fn ops_of(group: &str, plural: &str) -> &'static dyn KindOps {
    trireme_kinds::by_resource(group, "", plural)
        .expect("the list of kinds holds every kind that the control plane names")
}
