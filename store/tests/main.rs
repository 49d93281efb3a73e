//! Integration tests of the store. One program contains all of them.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod aside;
mod bad_peer;
mod cluster;
mod conformance;
mod damage;
mod leases;
mod metrics;
mod offline;
mod outside;
mod retention;
mod snapshots;
mod support;
mod watchers;
