//! Field errors: validation failures with the path of the field. Custom resources have the same.

pub use trireme_schema::{FieldError, FieldErrorReason, FieldErrors};
