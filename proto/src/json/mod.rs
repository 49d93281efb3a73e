//! Kubernetes JSON for the messages of the `kubernetes` packages.
//!
//! Generated code lists each message's fields ([`JsonMessage`]). This module defines the format of values
//! ([`JsonValue`]). `null` means the same as an absent field, and in a list or map an empty value. Unset and empty
//! fields are omitted, unless the `.proto` file says `always`. A duplicate field is an error. Unknown fields are
//! skipped and reported by [`decode`].
//!
//! Use [`decode`] and [`encode`] for objects, and [`transcode`] for stored bytes that are only returned. The messages
//! also implement serde's traits, for use in other formats.

mod canonical;
mod context;
mod decode;
mod field;
mod message;
mod transcode;
mod untyped;
mod value;

pub(crate) use canonical::is_canonical;
pub use context::Context;
pub(crate) use decode::check_depth;
pub use decode::{DecodeError, Decoded, TypeMeta, decode, decode_value, encode, encode_value};
pub(crate) use field::{Field, Slot, View};
pub use message::JsonMessage;
pub(crate) use message::{Fields, Names, impl_serde};
pub use transcode::{TranscodeError, transcode};
pub(crate) use untyped::to_protobuf;
pub(crate) use value::BASE64;
pub use value::JsonValue;
