//! The client commands, one module each: `get`, `apply`, `logs` and the others that `kubectl` has, and `why`, `plan` and `undo`.
//!
//! They only talk to the API, and depend on neither the server, the agent nor RocksDB.

#![cfg_attr(not(test), deny(clippy::print_stderr))]

pub mod api_resources;
pub mod apply;
pub mod attach;
pub mod audit;
pub mod auth;
pub mod autoscale;
pub mod certificate;
pub mod cluster_info;
pub mod config;
pub mod cordon;
pub mod cp;
pub mod create;
pub mod debug;
pub mod delete;
pub mod describe;
pub mod diff;
pub mod drain;
pub mod edit;
pub mod errors;
pub mod events;
pub mod exec;
pub mod explain;
pub mod expose;
pub mod get;
pub mod history;
pub mod kustomize;
pub mod label;
pub mod logs;
pub mod patch;
pub mod plan;
pub mod port_forward;
pub mod proxy;
pub mod replace;
pub mod rollout;
pub mod run;
pub mod scale;
pub mod set;
pub mod taint;
pub mod token;
pub mod top;
pub mod tree;
pub mod ui;
pub mod undo;
pub mod version;
pub mod wait;
pub mod why;
