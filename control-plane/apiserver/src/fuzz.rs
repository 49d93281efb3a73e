//! Entry points for fuzz targets into code that reads client input. Servers do not use them.
//!
//! Each function accepts any bytes, checks the invariants of the result, and returns whether the input was accepted.
//! The function of the same name with `_seeds` returns valid inputs.

pub use crate::transport::rest::fuzz::{rest_body, rest_body_seeds, rest_request, rest_request_seeds};
