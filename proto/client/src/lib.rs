//! Client library of Trireme: connections over mutual TLS to any available server, safe retries, watches that resume,
//! joining, and kubeconfig files.
//!
//! It contains no policy: callers decide what kinds mean and what to print. The command line, the node agents, the
//! servers and the tests use it.
#![forbid(unsafe_code)]

mod backups;
mod bearer;
mod channel;
mod client;
mod config;
mod connection;
mod dial;
mod error;
mod headers;
pub mod join;
pub mod kubeconfig;
pub mod limits;
pub mod local_agent;
mod outcome;
mod plugin;
pub mod programs;
mod quorum;
mod refusal;
mod switcher;
pub mod token;
mod typed;
mod watch;

pub use bearer::BearerToken;
pub use channel::Channel;
pub use client::Client;
pub use config::{ClientConfig, ConfigError, Identity};
pub use connection::{ConnectError, Connection, Link};
pub use error::{ApiError, Cause, ClientError, STATUS_TYPE_URL};
pub use headers::{ActsAs, RequestHeaders};
pub use join::{JoinError, JoinParams, Joined, join};
pub use kubeconfig::{Endpoint, Kubeconfig, KubeconfigError, Overrides};
pub use quorum::NoQuorum;
pub use switcher::{Restarter, Switcher};
pub use typed::{Api, DeleteOptions, Listed, TypedWatch, TypedWatchItem};
pub use watch::{Watch, WatchItem};
