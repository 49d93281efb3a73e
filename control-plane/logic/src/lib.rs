//! Pure decisions of the control plane: kinds, admission, the scheduler and the controllers.
//!
//! Functions here take state, input and time as arguments, and return data for `trireme-control-plane` to execute. They
//! use no random source, socket or file, and only a clock that the caller hands in.
//!
//! The modules form layers. A module imports from its own layer and from those below it, and never in a circle;
//! a test reads this table and enforces it. Test code may import from anywhere.
//!
//! | layer | modules |
//! |---|---|
//! | tests | `testing` |
//! | explanations for users | `diagnosis`, `state_metrics` |
//! | loops of the leader | `controllers`, `scheduler` |
//! | their view of the cluster | `account_tokens`, `audit`, `bootstrap_tokens`, `controller`, `devices`, `flow_control`, `network`, `rbac`, `storage`, `token_issuers`, `token_webhook`, `world` |
//! | API requests | `admission`, `apply`, `discovery`, `disruption`, `node_registration`, `openapi`, `patch`, `policies`, `webhooks` |
//! | kinds of objects | `kinds`, `network_settings`, `validation`, `version` |
//! | objects of any kind | `expressions`, `facts`, `fields`, `human`, `kind`, `object` |
//! | basics | `configuration_file`, `cron`, `deadline`, `field_error`, `json`, `limits` |
#![forbid(unsafe_code)]

pub mod account_tokens;
pub mod admission;
pub mod apply;
pub mod audit;
pub mod bootstrap_tokens;
mod configuration_file;
pub mod controller;
pub mod controllers;
mod cron;
pub mod deadline;
mod devices;
pub mod diagnosis;
pub mod discovery;
pub mod disruption;
pub mod expressions;
pub mod facts;
pub mod field_error;
pub mod fields;
pub mod flow_control;
pub mod human;
pub mod json;
pub mod kind;
pub mod kinds;
#[cfg(test)]
mod layers;
pub mod limits;
pub mod network;
mod network_settings;
pub mod node_registration;
pub mod object;
pub mod openapi;
pub mod patch;
pub mod policies;
pub mod rbac;
pub mod scheduler;
pub mod state_metrics;
pub mod storage;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod token_issuers;
pub mod token_webhook;
pub mod validation;
mod version;
pub mod webhooks;
pub mod world;
