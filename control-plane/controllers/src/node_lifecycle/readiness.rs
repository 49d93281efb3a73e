//! Derives a node's readiness from its last sign of life.

use trireme_apimachinery::limits::NODE_SILENCE_LIMIT_MS;
use trireme_kinds::{
    facts::{
        times,
        tolerations::{NOT_READY, UNREACHABLE},
    },
    kind::metadata_of,
};
use trireme_proto::api::core::v1::{Node, NodeCondition};
use trireme_world::{
    SignKind, World,
    controller::{Context, Outcome},
};

use super::renewal;

/// Clients and scripts find ready nodes by the kubelet's reason.
const READY_REASON: &str = "KubeletReady";
const READY_MESSAGE: &str = "The node agent reports that the node is ready.";
const NOT_READY_REASON: &str = "AgentNotReady";
const SILENT_REASON: &str = "NodeStatusUnknown";

/// Readiness of a node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    /// This leader has not heard the node yet, and has not listened for long enough. The stored state stays.
    Undecided,
    /// The node renews its Lease or status, and so reports its own condition.
    SelfReported,
    /// The agent reports that it is ready.
    Ready,
    /// The agent reports that it is not ready, with a reason.
    NotReady(String),
    /// The node is silent.
    Silent,
}

impl Readiness {
    /// Returns status, reason and message of the `Ready` condition, or `None` to leave it unchanged.
    pub(super) fn condition(&self) -> Option<(&'static str, &'static str, &str)> {
        match self {
            Self::Undecided | Self::SelfReported => None,
            Self::Ready => Some(("True", READY_REASON, READY_MESSAGE)),
            Self::NotReady(message) => Some(("False", NOT_READY_REASON, message)),
            Self::Silent => Some(("Unknown", SILENT_REASON, "The node agent stopped reporting.")),
        }
    }

    /// True if the last sign of life confirms a taint of this controller. Stored taints are updated after the
    /// condition, so they can be outdated when a node comes back.
    pub(super) fn confirms(&self, taint: &str) -> bool {
        match self {
            Self::Undecided | Self::Ready => false,
            Self::SelfReported | Self::NotReady(_) => taint == NOT_READY,
            Self::Silent => taint == UNREACHABLE,
        }
    }
}

/// Determines a node's readiness, and requests another reconcile for the time when it may change without an event.
pub(super) fn of(world: &World, node: &Node, context: &Context, outcome: &mut Outcome) -> Readiness {
    let name = &metadata_of(node).name;
    let last = world.node_health.last(name).map(|last| &last.kind);
    let limit_ms = match last {
        Some(SignKind::Heartbeat { .. }) => NODE_SILENCE_LIMIT_MS,
        Some(SignKind::Renewal | SignKind::Creation) | None => renewal::limit_ms(world, node),
    };
    let silence_ms = world.node_health.silence_ms(name);
    if silence_ms > limit_ms {
        return Readiness::Silent;
    }
    // Add a millisecond so that the limit is exceeded, not just reached.
    let again = times::plus_millis(context.now, limit_ms - silence_ms + 1);
    outcome.requeue_at = times::earlier(outcome.requeue_at, Some(again));
    match last {
        None | Some(SignKind::Creation) => Readiness::Undecided,
        Some(SignKind::Renewal) => Readiness::SelfReported,
        Some(SignKind::Heartbeat { ready: true, .. }) => Readiness::Ready,
        Some(SignKind::Heartbeat { ready: false, message }) => Readiness::NotReady(match message.as_str() {
            "" => "The node agent reports that the node is not ready.".to_owned(),
            message => message.to_owned(),
        }),
    }
}

/// Returns status and reason of the stored `Ready` condition.
pub(super) fn stored(node: &Node) -> Option<(&str, &str)> {
    let conditions = &node.status.as_ref()?.conditions;
    let ready = conditions.iter().find(|condition| condition.r#type == "Ready")?;
    Some((&ready.status, &ready.reason))
}

/// True if this controller wrote the `Ready` condition.
pub(super) fn is_own(ready: &NodeCondition) -> bool {
    ready.message == READY_MESSAGE || [NOT_READY_REASON, SILENT_REASON].contains(&ready.reason.as_str())
}
