//! Recent decisions of an autoscaler. The leader keeps them in memory, and a new leader starts without.

use trireme_proto::api::meta::v1::Time;

/// Recent recommendations and changes of size.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScalingHistory {
    /// Sizes that the metrics called for, oldest first.
    pub recommendations: Vec<SizeAt>,
    /// Changes of size, oldest first. Negative numbers are removed replicas.
    pub changes: Vec<SizeAt>,
    /// Size that the last pass decided on, and the change to it. The next pass sees whether it was written.
    pub decided: Option<(i32, SizeAt)>,
}

/// A number of replicas at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SizeAt {
    /// The time.
    pub at: Time,
    /// Number of replicas, or change of it.
    pub replicas: i32,
}
