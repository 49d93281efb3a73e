//! The API server: `transport` serves TLS, REST and gRPC, `handlers` implements each call for both protocols, and `page`
//! computes the views of the web UI.

pub mod fuzz;
pub mod handlers;
pub mod page;
pub mod transport;
