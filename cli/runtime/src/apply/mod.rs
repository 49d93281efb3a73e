//! Pure part of `apply`: merges three versions of an object and computes the patch.

pub mod changes;
pub mod diff;
mod record;
pub mod three_way;

pub use self::record::annotate;
