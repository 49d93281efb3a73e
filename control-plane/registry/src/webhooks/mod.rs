//! Calls webhooks over HTTPS: addresses, connections, limits and metrics.
//!
//! It carries any JSON. [`registry`](crate) decides which webhooks are asked, and what an answer means.

mod client;
mod metrics;
mod target;

pub(crate) use client::WebhookClient;
pub use client::{ServiceConnector, Transport};
pub(crate) use metrics::{Call, CallOutcome, Conversion};
