//! Decisions for a node that runs out of memory, disk space or process ids.

pub mod images;
pub mod ranking;
pub mod reclaim;
pub mod storage;
mod thresholds;
mod watch;

use std::collections::BTreeSet;

pub use thresholds::{EvictionThresholds, Signal};
use trireme_node_base::convert::time;
use trireme_node_base::time::Moment;
use trireme_proto::api::core::v1::NodeCondition;
pub use watch::{PressureWatch, Shortage, Supplies, Supply};

/// Rules by which the node keeps room.
#[derive(Clone, Debug)]
pub struct PressurePolicy {
    /// Pods are evicted if less than this is left.
    pub thresholds: EvictionThresholds,
    /// Unused images are removed from the second part of their file system down to the first, in percent.
    pub image_percents: (u8, u8),
}

/// Condition of a node that lacks something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// `MemoryPressure`.
    Memory,
    /// `DiskPressure`.
    Disk,
    /// `PIDPressure`.
    Pid,
}

impl Condition {
    const ALL: [Self; 3] = [Self::Memory, Self::Disk, Self::Pid];

    /// Returns Kubernetes' name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "MemoryPressure",
            Self::Disk => "DiskPressure",
            Self::Pid => "PIDPressure",
        }
    }

    /// Returns reason and message of the node's condition, as the kubelet writes them.
    fn explanation(self, is_true: bool) -> (&'static str, &'static str) {
        match (self, is_true) {
            (Self::Memory, true) => (
                "KubeletHasInsufficientMemory",
                "kubelet has insufficient memory available",
            ),
            (Self::Memory, false) => ("KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
            (Self::Disk, true) => ("KubeletHasDiskPressure", "kubelet has disk pressure"),
            (Self::Disk, false) => ("KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
            (Self::Pid, true) => ("KubeletHasInsufficientPID", "kubelet has insufficient PID available"),
            (Self::Pid, false) => ("KubeletHasSufficientPID", "kubelet has sufficient PID available"),
        }
    }
}

/// Returns the conditions of the Node object. `now` is the time of a transition; the servers keep the earlier time of a
/// condition that has not changed.
pub fn node_conditions(present: &BTreeSet<Condition>, now: Moment) -> Vec<NodeCondition> {
    let condition = |condition: Condition| {
        let is_true = present.contains(&condition);
        let (reason, message) = condition.explanation(is_true);
        NodeCondition {
            r#type: condition.name().to_owned(),
            status: if is_true { "True" } else { "False" }.to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            last_heartbeat_time: Some(time(now)),
            last_transition_time: Some(time(now)),
        }
    };
    Condition::ALL.map(condition).into()
}
