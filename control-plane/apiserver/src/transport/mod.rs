//! Serves the API: sockets, TLS, HTTP, REST and gRPC.
//!
//! A connection is authenticated when it is accepted, and each of its requests carries the resulting
//! [`Peer`](trireme_auth::Peer). Clients without a certificate can send a token with each request.

mod activity;
mod allowance;
mod audit;
mod authentication;
mod authority;
mod backlog;
mod body;
mod browser;
mod coalescing_stream;
mod connections;
mod documents;
mod etcd;
mod frames;
pub mod grpc;
mod handover;
mod header_table;
mod headers;
mod heads;
mod held_body;
mod intake;
mod items;
mod listener;
mod media;
mod metrics;
mod openid;
mod page;
mod profile;
mod recent_log;
mod request_metrics;
mod request_span;
pub(crate) mod rest;
mod routes;
mod unsent;
mod websocket_token;

pub use audit::{Recorder, audited};
pub use etcd::{EtcdCallers, EtcdDirect, etcd_router};
pub use listener::{AllowedClients, BoundListener, ListenError};
pub use metrics::{MetricsReaders, MetricsSource, StateMetricsSource, metrics_router, state_metrics_router};
pub use page::page_router;
pub use profile::stop_profile;
pub use recent_log::recent_log_router;
pub use request_metrics::RequestMetrics;
pub use rest::RestService;
pub use routes::{Readiness, api_router, identified, peer_router, quarantined_router};

#[cfg(test)]
mod tests;
