//! Network services of the store. They only convert and pass messages.

mod peer;

pub use peer::quarantined_peer_service;
pub(crate) use peer::routes;
