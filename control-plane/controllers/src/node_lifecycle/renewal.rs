//! Handles nodes with a Kubernetes kubelet, which renew a Lease in `kube-node-lease` and write their own status.
//!
//! A node counts as alive while its renewal times *change*. These times come from the node's clock, so they are only
//! compared with each other.

use trireme_apimachinery::limits::{NODE_RENEWAL_LIMIT_MS, NODE_TAKEOVER_GRACE_MS};
use trireme_kinds::{facts::conditions, kind::metadata_of, object::ObjectKey};
use trireme_proto::api::{
    coordination::v1::{Lease, LeaseSpec},
    core::v1::{Node, NodeCondition},
    meta::v1::{MicroTime, Time},
};
use trireme_world::{Change, SignKind, World};

use super::readiness;

/// Namespace of the Leases. Each has the name of its node.
const LEASES: &str = "kube-node-lease";

/// Returns the node that a change shows to be alive, with the type of the sign.
pub fn sign_of_life(change: &Change) -> Option<(&str, SignKind)> {
    let kind = if change.key.namespace == LEASES {
        let (old, new) = change.of::<Lease>()?;
        renewal(renew_time(old?), renew_time(new?))
    } else {
        match change.of::<Node>()? {
            (None, Some(_)) => Some(SignKind::Creation),
            (old, new) => renewal(reported_at(old?), reported_at(new?)),
        }
    };
    Some((change.key.name.as_str(), kind?))
}

/// Returns the type of sign if the time is set and has changed.
fn renewal<T: Copy + PartialEq>(old: Option<T>, new: Option<T>) -> Option<SignKind> {
    (new.is_some() && new != old).then_some(SignKind::Renewal)
}

/// Returns the milliseconds after which a node without heartbeats counts as silent.
pub(super) fn limit_ms(world: &World, node: &Node) -> u64 {
    let lease = world.get::<Lease>(&ObjectKey::new(LEASES, metadata_of(node).name.as_str()));
    match lease {
        Some(lease) => duration_ms(lease).unwrap_or(NODE_RENEWAL_LIMIT_MS),
        None if reported_at(node).is_some() => NODE_RENEWAL_LIMIT_MS,
        None => NODE_TAKEOVER_GRACE_MS,
    }
}

fn lease_spec(lease: &Lease) -> Option<&LeaseSpec> {
    lease.spec.as_ref()
}

fn renew_time(lease: &Lease) -> Option<MicroTime> {
    lease_spec(lease)?.renew_time
}

fn duration_ms(lease: &Lease) -> Option<u64> {
    let seconds = lease_spec(lease)?.lease_duration_seconds?;
    u64::try_from(seconds).ok().map(|seconds| seconds.saturating_mul(1_000))
}

/// Returns the time when the node itself last wrote its `Ready` condition, by its own clock. Returns `None` if this
/// controller wrote it.
fn reported_at(node: &Node) -> Option<Time> {
    let conditions = &node.status.as_ref()?.conditions;
    let ready: &NodeCondition = conditions::find(conditions, "Ready")?;
    ready.last_heartbeat_time.filter(|_| !readiness::is_own(ready))
}
