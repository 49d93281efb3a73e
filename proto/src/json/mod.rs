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
mod message;
mod transcode;
mod untyped;
mod value;

pub use context::Context;
pub use decode::{DecodeError, Decoded, TypeMeta, decode, decode_value, encode, encode_value};
pub use message::{JsonMessage, deserialize_message, serialize_message};
pub use transcode::{TranscodeError, transcode};
pub use value::JsonValue;

pub(crate) use canonical::is_canonical;
pub(crate) use decode::check_depth;
pub(crate) use message::{impl_serde, read, read_optional, write, write_always};
pub(crate) use untyped::to_protobuf;
pub(crate) use value::BASE64;
