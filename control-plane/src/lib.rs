//! The Trireme server: the Kubernetes API, and the loops that act on the cluster's state.
//!
//! Pure decisions (admission, scheduling, controllers) live in `trireme-logic`; this crate does the I/O around them.
//!
//! Modules form layers. A module imports only from modules below it in this table, which a test reads and enforces:
//!
//! | module | purpose |
//! |---|---|
//! | `fuzz` | opens the code that reads client input to the fuzz targets |
//! | `offline` | reads the data directory of a stopped server |
//! | `server` | assembles the other modules into a running server |
//! | `transport` | serves the API: sockets, TLS, HTTP, REST and gRPC |
//! | `page` | computes the views of the web page |
//! | `handlers` | implements each API call, independently of its protocol |
//! | `upgrade` | replaces the program of all servers and agents, and raises the cluster version |
//! | `leader` | runs the scheduler and the controllers on the leading server |
//! | `nodes` | keeps the sessions, heartbeats and pod assignments of node agents |
//! | `backups` | takes, verifies, keeps and sends backups, and finds them for a restore |
//! | `peers` | calls the other servers of the cluster |
//! | `registry` | stores, reads and watches objects of every kind |
//! | `aggregation` | sends requests to aggregated API servers |
//! | `webhooks` | calls webhooks over HTTPS |
//! | `admission` | decodes, defaults, admits and validates objects before they are stored |
//! | `audit` | records who did what |
//! | `auth` | authenticates and authorizes requests |
//! | `encryption` | encrypts Secrets before they enter the Raft log, and manages the keys for that |
//! | `pki` | issues and verifies certificates and join tokens |
//! | `settings` | defines the settings that all servers share |
//! | `recent_log` | keeps the newest lines of the log in memory |
//! | `trace` | defines the spans of requests and of the leader's work |
//! | `worker_share` | limits a tenant's time on the worker threads |
//! | `threads` | keeps long computations from delaying the API |
//! | `environment` | provides the clock and the random source |
//! | `status` | defines the errors that the API returns |
//! | `limits` | defines sizes, counts and timeouts |
#![forbid(unsafe_code)]

pub mod admission;
mod aggregation;
mod audit;
pub mod auth;
pub mod backups;
pub mod encryption;
pub mod environment;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod handlers;
#[path = "../logic/src/layers.rs"]
#[cfg(test)]
mod layers;
mod leader;
pub mod limits;
mod nodes;
pub mod offline;
mod page;
mod peers;
pub mod pki;
mod recent_log;
pub mod registry;
pub mod server;
pub mod settings;
pub mod status;
mod threads;
mod trace;
mod transport;
mod upgrade;
mod webhooks;
mod worker_share;

/// Version of the program, as clients see it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

pub use auth::AuthenticationConfig;
pub use handlers::{DOWN_UNTIL_VARIABLE, DrillRefusal, check_drill};
pub use leader::LeaderSettings;
pub use page::{ConnectionExplainer, ConnectionOutcome, ConnectionPath, MayList, PathEndpoint};
pub use pki::TokenWebhookConfig;
pub use recent_log::RecentLog;
pub use server::{EtcdListen, ServerConfig, ServerError, Start, run as run_server};
pub use trace::{FinishedSpan, SpanQueue};
pub use transport::KEY_PROTOCOL as PAGE_KEY_PROTOCOL;
pub use trireme_logic::{
    audit::{AuditPolicy, AuditPolicyError},
    controllers::selection::{ControllerSelection, UnknownController},
    network::settings::NetworkSettings,
    token_issuers::{AuthenticationSettings, TokenIssuerFileError},
    token_webhook::TokenReviewVersion,
};
pub use trireme_store::{
    BackupError, BackupFile, RecoverError, RecoveredCluster, RestoreError, Retention, SurvivingReplica,
};
