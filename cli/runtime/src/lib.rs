//! What the commands share: connection flags, resource arguments, manifests, printers and exit codes.
//!
//! The counterpart of `k8s.io/cli-runtime`.

#![cfg_attr(not(test), deny(clippy::print_stderr))]

pub mod apply;
pub mod container_start;
pub mod daemon;
pub mod definitions;
pub mod duration;
pub mod error_id;
pub mod exit;
pub mod follow;
pub mod history;
pub mod holder;
pub mod http;
pub mod input;
mod kinds_cache;
pub mod kustomize;
pub mod limits;
pub mod object;
pub mod outcomes;
pub mod output;
pub mod pod_stream;
pub mod pods;
pub mod relay;
pub mod resolve;
pub mod resources;
pub mod restore;
pub mod rollout;
pub mod scratch;
pub mod screen;
pub mod selected;
pub mod served;
pub mod session;
pub mod signals;
pub mod stderr;
pub mod trust;
pub mod world;
pub mod write_args;
pub mod written;
