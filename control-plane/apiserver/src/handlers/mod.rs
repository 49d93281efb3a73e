//! Implementation of the API's calls, independent of the protocol that carries them.
//!
//! [`transport`](crate::transport) decodes requests of REST and gRPC, calls the functions here, and encodes what they return.

mod account_tokens;
mod authority;
mod certificates;
pub mod cluster;
mod cluster_key;
mod connections;
mod discovery;
mod drills;
mod explain;
mod explain_custom;
mod images;
mod keys;
mod logs;
mod metrics;
mod proxy;
mod review;
mod service_connector;
mod streams;
pub(crate) mod verbs;

pub use account_tokens::AccountTokens;
pub(crate) use account_tokens::{decode_token_request, review_token_request};
pub use authority::server_steps;
pub use certificates::HeldCertificates;
pub(crate) use connections::{review_connection, review_proxy};
pub(crate) use discovery::discover;
pub(crate) use drills::PROFILER;
pub use drills::{DOWN_UNTIL_VARIABLE, DrillRefusal, DrillService, check_drill};
pub(crate) use explain::explain;
pub(crate) use images::{access_to_images, open_images};
pub use keys::KeysService;
pub(crate) use logs::logs;
pub(crate) use metrics::read_metrics;
pub(crate) use proxy::{ProxyTarget, unreachable};
pub(crate) use review::answer as answer_review;
pub use service_connector::EndpointConnector;
pub(crate) use streams::{PodOnNode, PodPorts, admit_stream, admit_stream_of};
