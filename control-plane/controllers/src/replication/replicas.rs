//! The trait [`Replicas`], which ReplicaSets and ReplicationControllers implement.

use std::collections::BTreeMap;

use trireme_kinds::{
    facts::{conditions, conditions::Condition},
    kind::Kind,
};
use trireme_proto::api::{core::v1::PodTemplateSpec, meta::v1::Time};

/// An owner of identical pods.
pub(crate) trait Replicas: Kind {
    /// Returns the desired number of pods.
    fn replicas(&self) -> i32;
    /// Returns the seconds after which a ready pod counts as available.
    fn min_ready_seconds(&self) -> i32;
    /// Returns the pod template.
    fn template(&self) -> Option<&PodTemplateSpec>;
    /// True if the selector matches the labels. An empty selector matches nothing, so that a mistake cannot adopt every
    /// pod of a namespace.
    fn selects(&self, labels: &BTreeMap<String, String>) -> bool;
    /// Returns labels that every selected pod has.
    fn required_labels(&self) -> Option<&BTreeMap<String, String>>;
    /// Returns the counts in the status.
    fn counts(&self) -> Counts;
    /// Sets the counts in the status.
    fn set_counts(&mut self, counts: &Counts);
    /// True if the status reports that pods cannot be created or deleted.
    fn has_failure(&self) -> bool;
    /// Reports a failure to create or delete pods, with reason and message, or clears it. Returns true if anything
    /// changed.
    fn set_failure(&mut self, failure: Option<(&str, &str)>, now: Time) -> bool;
}

/// Condition of an owner whose pods cannot be created or deleted.
pub(crate) const REPLICA_FAILURE: &str = "ReplicaFailure";

/// Sets or removes [`REPLICA_FAILURE`] in the conditions of an owner.
pub(super) fn set_failure<C: Condition>(conditions: &mut Vec<C>, failure: Option<(&str, &str)>, now: Time) -> bool {
    match failure {
        Some((reason, message)) => conditions::set(conditions, REPLICA_FAILURE, "True", reason, message, now),
        None => conditions::remove(conditions, REPLICA_FAILURE),
    }
}

/// Counts in the status of an owner.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Pods that are neither finished nor being deleted.
    pub(crate) replicas: i32,
    /// Number of these with all labels of the template.
    pub(crate) fully_labeled: i32,
    /// Number of these that are ready.
    pub(crate) ready: i32,
    /// Number of these that are available.
    pub(crate) available: i32,
    /// Unfinished pods that are being deleted. Only ReplicaSets report them.
    pub(crate) terminating: i32,
    /// Generation of the spec that the counts belong to.
    pub(crate) observed_generation: i64,
}
