//! End-to-end tests with clusters of real processes, used through the command line. Each test has its own cluster.
//!
//! Tests wait for conditions, never for a fixed time.

mod agents;
mod authority;
mod availability;
pub(crate) mod backups;
mod bad_input;
mod completion;
mod conformance;
mod cri;
mod damage;
mod diagnostics;
mod dns;
mod failover;
mod gameday;
mod help;
mod hollow;
mod hostile;
mod in_pod;
mod install;
mod journey;
mod manifests;
mod membership;
mod node_role;
mod plugins;
mod releases;
mod restore_hold;
mod revocation;
mod secrecy;
mod settings;
mod sites;
mod streams;
mod ui;
mod undo;
mod upgrade;
mod virtual_addresses;
mod wishes;
mod workloads;
