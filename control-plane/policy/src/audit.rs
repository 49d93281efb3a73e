//! Audit records of requests, in the format of Kubernetes (`audit.k8s.io/v1`).
//!
//! [`AuditPolicy`] decides which requests are recorded, [`AuditEvent`] is a record, and [`AuditFilter`] finds records again.

mod event;
mod filter;
mod policy;
mod uri;

pub use self::{
    event::{AuditEvent, AuthenticationMetadata, ObjectReference, ResponseStatus},
    filter::{AuditFilter, StoredEvent},
    policy::{AuditLevel, AuditPolicy, AuditPolicyError, AuditRule, AuditStage, Target},
    uri::without_credentials,
};

/// API version of policies and records.
pub const API_VERSION: &str = "audit.k8s.io/v1";
