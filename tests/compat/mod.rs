//! Compatibility tests: third-party clients against a cluster of real processes.
//!
//! The clients' output is compared with their output for a Kubernetes cluster, except for parts that differ from run to
//! run.

mod balancer;
mod custom_kind;
mod examples;
mod expectation;
mod kube_rs;
pub(crate) mod kubectl;
mod manifests;
mod needed;
mod one_address;
mod prometheus;
mod python;
mod s3;
mod verbs;
