//! Refuses new and larger objects while this server is short of memory, first in the namespaces that take the most.
//!
//! Every server keeps all objects in memory. One that is killed for lack of it cannot start again, and then no client can
//! delete the objects.
//!
//! A node's requests are refused as those of a user. Its registration and its statuses keep the cluster running, so a shortage
//! does not stop them. Instead, all that a node writes has a maximum footprint.
//!
//! Loops are refused, too, because they copy what users write, often many times.
//!
//! The exceptions keep applications running. A user can repeat a write for each of many objects, and can replace what it has added
//! with other data. So an exception uses the reserve of the namespace, unless it is small and possible only once for an object.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError, atomic::Ordering},
};

use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::{Permit, RequestInfo, Role, Subresource, Verb};
use trireme_base::{limits, settings, status::ApiError};
use trireme_kinds::object::{KindOps, Object};
use trireme_pki::GROUP_ADMINS;
use trireme_proto::api::{coordination::v1::Lease, core::v1::Pod};

use super::{
    Registry, Stored,
    footprint::{EVENTS, counted_in, footprint, is_event, status_footprint},
};

/// Parts of the server that a shortage does not restrict. Users cannot multiply their objects.
const UNRESTRICTED_WRITERS: [&str; 4] = [
    // A server does not start without these writes.
    "bootstrap",
    // Fixed sets: the default roles and priority levels, and the service `kubernetes`.
    "default-roles",
    "api-endpoints",
    // Two objects of limited size for each node.
    "node-registration",
];

/// Kinds that loops may enlarge a little without the reserve. Failover and deletions need that, and tenants do not create them.
const CLUSTER_KINDS: [(&str, &str); 3] = [
    ("", "nodes"),
    ("", "namespaces"),
    ("apiextensions.k8s.io", "customresourcedefinitions"),
];

/// Kinds that loops may create from the reserve.
const NEEDED_KINDS: [(&str, &str); 6] = [
    // A service needs its pods.
    ("", "endpoints"),
    ("discovery.k8s.io", "endpointslices"),
    // An administrator's pod needs the default account and the root certificate of its namespace.
    ("", "serviceaccounts"),
    ("", "configmaps"),
    // A pod that exists needs its volume.
    ("storage.k8s.io", "volumeattachments"),
    // Clients need a new certificate authority.
    ("certificates.k8s.io", "clustertrustbundles"),
];

/// Treatment of a write that enlarges a namespace that may not grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Growth {
    Free,
    FromReserve,
    Refused,
}

/// Reserves of the namespaces that may not grow.
#[derive(Debug, Default)]
pub(super) struct Reserves(Mutex<BTreeMap<String, Reserve>>);

#[derive(Debug)]
struct Reserve {
    /// Footprint up to which the namespace may fill, in bytes. It is fixed at the first use of the reserve.
    end_bytes: usize,
    /// Bytes that are left for small growths beyond `end_bytes`. Larger writes cannot take them.
    small_bytes: usize,
}

impl Reserves {
    /// Takes room for one write that adds `added_bytes` to a namespace with a footprint of `bytes`. Returns false if there is none.
    fn take(&self, namespace: &str, bytes: usize, added_bytes: usize) -> bool {
        let mut reserves = self.lock();
        let reserve = reserves.entry(namespace.to_owned()).or_insert(Reserve {
            end_bytes: bytes + limits::RESERVE_MIN_BYTES + bytes / limits::NAMESPACE_BYTES_A_RESERVE_BYTE,
            small_bytes: limits::SMALL_GROWTHS_TOTAL_BYTES,
        });
        if bytes + added_bytes <= reserve.end_bytes {
            return added_bytes <= limits::LOOP_GROWTH_MAX_BYTES;
        }
        let has_room = added_bytes <= reserve.small_bytes.min(limits::SMALL_GROWTH_MAX_BYTES);
        if has_room {
            reserve.small_bytes -= added_bytes;
        }
        has_room
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Reserve>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Registry {
    /// Sets the footprint from which on a namespace may not grow, in bytes. `None` ends the refusals.
    pub fn limit_footprints(&self, max_bytes: Option<u64>) {
        self.footprint_max_bytes
            .store(max_bytes.unwrap_or(u64::MAX), Ordering::Relaxed);
        if max_bytes.is_none() {
            self.reserves.lock().clear();
        }
    }

    /// Refuses a new object in a namespace that may not grow.
    pub(super) fn require_memory_for_create(
        &self,
        permit: &Permit,
        object: &dyn Object,
        namespace: &str,
    ) -> Result<(), ApiError> {
        if let Some(node) = permit.identity().node_name() {
            require_size_of_node_object(object)?;
            self.require_room_for_mirror_pod(node, object)?;
        }
        let info = object.info();
        let namespace = counted_in(info, namespace);
        let Some(why) = self.memory_refusal(namespace) else {
            return Ok(());
        };
        let is_loop = is_restricted_loop(permit, namespace);
        if !is_loop && !is_restricted(permit) {
            return Ok(());
        }
        let bytes = || footprint(object.ops(), &object.to_protobuf());
        let is_needed = if is_loop {
            NEEDED_KINDS.contains(&(info.group, info.plural))
        } else {
            // The first leader of an election creates the Lease.
            object.as_any().is::<Lease>() && bytes() <= limits::LEASE_MAX_BYTES_IN_SHORTAGE
        };
        if !(is_needed && self.take_reserve(namespace, bytes())) {
            return Err(ApiError::forbidden_object(info, &object.metadata().name, why));
        }
        Ok(())
    }

    /// Refuses too many mirror pods. Each allows the node a status, and counts against a namespace that the node chooses.
    fn require_room_for_mirror_pod(&self, node: &str, object: &dyn Object) -> Result<(), ApiError> {
        let max = limits::MIRROR_PODS_PER_NODE;
        if object.as_any().is::<Pod>()
            && self
                .finder
                .get()
                .is_some_and(|finder| finder.mirror_pod_count(node) >= max)
        {
            let why = format!("node \"{node}\" has the maximum of {max} mirror pods; remove some of its static pods");
            return Err(ApiError::forbidden_object(object.info(), &object.metadata().name, why));
        }
        Ok(())
    }

    /// Refuses a change that enlarges an object in a namespace that may not grow.
    pub(super) fn require_memory_for_change(
        &self,
        permit: &Permit,
        before: &Stored,
        new: &dyn Object,
        new_value: &[u8],
    ) -> Result<(), ApiError> {
        let (info, key) = (before.kind(), before.key());
        let namespace = counted_in(info, &key.namespace);
        let refusal = self.memory_refusal(namespace);
        if permit.identity().role() == Role::Node {
            require_size_of_node_change(permit, before, new_value, refusal.is_some())?;
        }
        let Some(why) = refusal else {
            return Ok(());
        };
        let (ops, old) = (before.ops(), &**before.object()?);
        let old_bytes = lease_footprint(old).unwrap_or_else(|| footprint(ops, before.value()));
        let new_bytes = lease_footprint(new).unwrap_or_else(|| footprint(ops, new_value));
        let added_bytes = new_bytes.saturating_sub(old_bytes);
        let growth = if added_bytes == 0 || begins_deletion(old, new) {
            Growth::Free
        } else if is_restricted_loop(permit, namespace) {
            growth_by_loop(info, added_bytes)
        } else if let Some(request) = permit.request_info().filter(|_| is_restricted(permit)) {
            growth_by_request((request.verb(), request.subresource()), info, new_bytes)
        } else {
            Growth::Free
        };
        match growth {
            Growth::Free => Ok(()),
            Growth::FromReserve if self.take_reserve(namespace, added_bytes) => Ok(()),
            Growth::FromReserve | Growth::Refused => Err(ApiError::forbidden_object(info, &key.name, why)),
        }
    }

    fn take_reserve(&self, namespace: &str, added_bytes: usize) -> bool {
        self.reserves
            .take(namespace, self.namespace_bytes(namespace), added_bytes)
    }

    fn namespace_bytes(&self, namespace: &str) -> usize {
        self.finder.get().map_or(0, |finder| finder.footprint_bytes(namespace))
    }

    /// Returns the reason why a namespace may not grow; `None` if it may.
    fn memory_refusal(&self, namespace: &str) -> Option<String> {
        let max_bytes = self.footprint_max_bytes.load(Ordering::Relaxed);
        if max_bytes == u64::MAX {
            return None;
        }
        if (self.namespace_bytes(namespace) as u64) < max_bytes {
            self.reserves.lock().remove(namespace);
            return None;
        }
        let (place, needless) = match (max_bytes, namespace) {
            (0, _) => ("in any namespace".to_owned(), "objects"),
            (_, EVENTS) => ("of the kind Event, which takes too much of it".to_owned(), "events"),
            (_, "") => (
                "outside namespaces, where objects take too much of it".to_owned(),
                "cluster-scoped objects",
            ),
            _ => (
                format!("in namespace \"{namespace}\", which takes too much of it"),
                "objects of this namespace",
            ),
        };
        Some(format!(
            "the server is short of memory and stores no new or larger objects {place}; \
            delete {needless} that are not needed, or ask an administrator to give the servers more memory"
        ))
    }
}

/// Refuses a new object of a node that is too large.
pub(super) fn require_size_of_node_object(object: &dyn Object) -> Result<(), ApiError> {
    let (bytes, max_bytes) = measure_object(object.ops(), &object.to_protobuf());
    if bytes > max_bytes {
        return Err(too_large(object.info(), &object.metadata().name, bytes, max_bytes));
    }
    Ok(())
}

/// Refuses a change by which a node enlarges an object or a status beyond its maximum.
fn require_size_of_node_change(
    permit: &Permit,
    before: &Stored,
    new_value: &[u8],
    is_short: bool,
) -> Result<(), ApiError> {
    let (ops, info) = (before.ops(), before.kind());
    let is_status = match permit.request_info().map(RequestInfo::verb) {
        Some(Verb::Delete) => return Ok(()),
        Some(_) => false,
        // The functions for nodes change only the status of pods and claims.
        None => info.namespaced,
    };
    let measure = |value: &[u8]| {
        if is_status {
            measure_status(ops, value, is_short)
        } else {
            measure_object(ops, value)
        }
    };
    let (bytes, max_bytes) = measure(new_value);
    if bytes > max_bytes && bytes > measure(before.value()).0 {
        return Err(too_large(info, &before.key().name, bytes, max_bytes));
    }
    Ok(())
}

/// Returns the footprint of an object that a node writes, and its maximum, in bytes.
fn measure_object(ops: &'static dyn KindOps, value: &[u8]) -> (usize, usize) {
    let info = ops.info();
    let max_bytes = match (info.group, info.plural) {
        _ if is_event(info) => limits::NODE_EVENT_MAX_BYTES,
        ("", "pods") => limits::MIRROR_POD_MAX_BYTES,
        _ => limits::NODE_OBJECT_MAX_BYTES,
    };
    (footprint(ops, value), max_bytes)
}

/// Returns the footprint of a status that a node reports, and its maximum, in bytes. The maximum grows with the rest of the
/// object, because a status has entries for each container and mount.
fn measure_status(ops: &'static dyn KindOps, value: &[u8], is_short: bool) -> (usize, usize) {
    let bytes = status_footprint(ops, value);
    let rest_bytes = footprint(ops, value).saturating_sub(bytes);
    let extra_bytes = if is_short {
        limits::STATUS_EXTRA_BYTES_IN_SHORTAGE
    } else {
        limits::STATUS_EXTRA_BYTES
    };
    (bytes, rest_bytes * limits::STATUS_BYTES_AN_OBJECT_BYTE + extra_bytes)
}

fn too_large(info: &KindInfo, name: &str, bytes: usize, max_bytes: usize) -> ApiError {
    ApiError::too_large(format!(
        "{} \"{name}\" is too large: the node's write takes about {bytes} bytes of a server's memory, and the limit is {max_bytes}",
        info.plural
    ))
}

/// Returns true if a shortage restricts the caller: a user other than an administrator, or a node outside the functions for nodes.
fn is_restricted(permit: &Permit) -> bool {
    let identity = permit.identity();
    match identity.role() {
        // An administrator with a token has the role of a user.
        Role::User | Role::Anonymous => !identity.user_info().groups.iter().any(|group| group == GROUP_ADMINS),
        Role::Node => permit.request_info().is_some(),
        Role::Admin | Role::Server | Role::System => false,
    }
}

/// Returns true if the caller is a part of the server that a shortage restricts in this namespace.
fn is_restricted_loop(permit: &Permit, namespace: &str) -> bool {
    // The namespace of the settings holds the cluster's own pods, too.
    permit.is_system() && namespace != settings::NAMESPACE && !UNRESTRICTED_WRITERS.contains(&permit.identity().name())
}

/// Returns the footprint of a Lease without the fields that an election changes, in bytes; `None` for other objects.
fn lease_footprint(object: &dyn Object) -> Option<usize> {
    let mut lease = object.downcast_ref::<Lease>()?.clone();
    // The stored value has no version.
    lease.metadata.get_or_insert_default().resource_version.clear();
    let spec = lease.spec.get_or_insert_default();
    spec.holder_identity
        .take_if(|holder| holder.len() <= limits::LEASE_HOLDER_FREE_BYTES);
    spec.lease_duration_seconds = None;
    spec.lease_transitions = None;
    spec.acquire_time = None;
    spec.renew_time = None;
    Some(footprint(object.ops(), &Object::to_protobuf(&lease)))
}

/// Returns true if a change marks an object for deletion. No later change can remove the mark.
fn begins_deletion(old: &dyn Object, new: &dyn Object) -> bool {
    old.metadata().deletion_timestamp.is_none() && new.metadata().deletion_timestamp.is_some()
}

/// Returns the treatment of a change by which a loop enlarges an object.
fn growth_by_loop(info: &KindInfo, added_bytes: usize) -> Growth {
    if CLUSTER_KINDS.contains(&(info.group, info.plural)) && added_bytes <= limits::LOOP_GROWTH_FREE_BYTES {
        Growth::Free
    } else {
        Growth::FromReserve
    }
}

/// Returns the treatment of a request that enlarges an object to a footprint of `new_bytes`.
fn growth_by_request(request: (Verb, Subresource), info: &KindInfo, new_bytes: usize) -> Growth {
    match (request, (info.group, info.plural)) {
        // A budget gets one entry for a pod whose deletion then begins.
        ((_, Subresource::Eviction), ("policy", "poddisruptionbudgets")) => Growth::Free,
        ((Verb::Delete | Verb::DeleteCollection, _), _)
        | ((_, Subresource::Eviction | Subresource::Binding | Subresource::Scale), _)
        | ((_, Subresource::Status), ("", "nodes")) => Growth::FromReserve,
        (_, ("coordination.k8s.io", "leases")) if new_bytes <= limits::LEASE_MAX_BYTES_IN_SHORTAGE => {
            Growth::FromReserve
        }
        _ => Growth::Refused,
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::mk_meta;
    use trireme_proto::api::coordination::v1::LeaseSpec;

    use super::*;
    use crate::admission::ops_of;

    #[test]
    fn a_reserve_does_not_grow_with_its_use() {
        let (reserves, bytes) = (Reserves::default(), 100 << 20);
        let end_bytes = bytes + bytes / limits::NAMESPACE_BYTES_A_RESERVE_BYTE + limits::RESERVE_MIN_BYTES;
        let large = limits::SMALL_GROWTH_MAX_BYTES + 1;
        assert!(reserves.take("a", bytes, limits::LOOP_GROWTH_MAX_BYTES));
        assert!(!reserves.take("a", bytes, limits::LOOP_GROWTH_MAX_BYTES + 1));
        assert!(reserves.take("a", end_bytes - large, large));
        assert!(!reserves.take("a", end_bytes - large + 1, large));
        assert!(reserves.take("b", end_bytes, large), "each namespace has its own");
    }

    #[test]
    fn small_growths_beyond_the_reserve_have_a_fixed_sum() {
        let (reserves, full) = (Reserves::default(), 2 * limits::RESERVE_MIN_BYTES);
        assert!(reserves.take("a", 0, 1));
        for _ in 0..limits::SMALL_GROWTHS_TOTAL_BYTES / limits::SMALL_GROWTH_MAX_BYTES {
            assert!(reserves.take("a", full, limits::SMALL_GROWTH_MAX_BYTES));
        }
        assert!(!reserves.take("a", full, 1));
        assert!(reserves.take("a", 0, 1), "deletions free the reserve");
    }

    #[test]
    fn an_election_does_not_enlarge_a_lease_but_a_long_holder_does() {
        let measure = |spec: LeaseSpec| {
            let lease = Lease {
                metadata: Some(mk_meta("shop", "a")),
                spec: Some(spec),
            };
            lease_footprint(&lease).expect("a Lease")
        };
        let held = |holder_bytes: usize| {
            let mut spec = LeaseSpec {
                holder_identity: Some("x".repeat(holder_bytes)),
                lease_duration_seconds: Some(15),
                lease_transitions: Some(1_000),
                ..LeaseSpec::default()
            };
            spec.acquire_time.get_or_insert_default();
            spec.renew_time.get_or_insert_default();
            spec
        };
        let (empty, max) = (measure(LeaseSpec::default()), limits::LEASE_HOLDER_FREE_BYTES);
        assert_eq!(measure(held(max)), empty);
        assert!(measure(held(max + 1)) > empty + max);
    }

    #[test]
    fn only_the_first_step_of_a_deletion_is_free() {
        let running = Pod {
            metadata: Some(mk_meta("shop", "a")),
            ..Pod::default()
        };
        let mut ending = running.clone();
        let meta = ending.metadata.get_or_insert_default();
        meta.deletion_timestamp.get_or_insert_default();
        assert!(begins_deletion(&running, &ending));
        assert!(!begins_deletion(&ending, &ending));
        assert!(!begins_deletion(&running, &running));
    }

    #[test]
    fn loops_need_the_reserve_for_the_objects_of_tenants() {
        let free_bytes = limits::LOOP_GROWTH_FREE_BYTES;
        for (group, plural) in CLUSTER_KINDS {
            let info = ops_of(group, plural).info();
            assert_eq!(growth_by_loop(info, free_bytes), Growth::Free);
            assert_eq!(growth_by_loop(info, free_bytes + 1), Growth::FromReserve);
        }
        assert_eq!(growth_by_loop(ops_of("", "pods").info(), 1), Growth::FromReserve);
    }

    #[test]
    fn needed_requests_use_the_reserve_and_others_are_refused() {
        let (pods, nodes) = (ops_of("", "pods").info(), ops_of("", "nodes").info());
        let leases = ops_of("coordination.k8s.io", "leases").info();
        let budgets = ops_of("policy", "poddisruptionbudgets").info();
        let deployments = ops_of("apps", "deployments").info();
        let (update, status) = ((Verb::Update, Subresource::None), (Verb::Patch, Subresource::Status));
        let eviction = (Verb::Create, Subresource::Eviction);
        let max_bytes = limits::LEASE_MAX_BYTES_IN_SHORTAGE;
        for (request, info, expected) in [
            (update, pods, Growth::Refused),
            (status, pods, Growth::Refused),
            (update, nodes, Growth::Refused),
            (status, nodes, Growth::FromReserve),
            ((Verb::Delete, Subresource::None), pods, Growth::FromReserve),
            ((Verb::DeleteCollection, Subresource::None), pods, Growth::FromReserve),
            ((Verb::Create, Subresource::Binding), pods, Growth::FromReserve),
            ((Verb::Patch, Subresource::Scale), deployments, Growth::FromReserve),
            (eviction, pods, Growth::FromReserve),
            (eviction, budgets, Growth::Free),
            (update, leases, Growth::FromReserve),
        ] {
            let got = growth_by_request(request, info, max_bytes);
            assert_eq!(got, expected, "{request:?} {}", info.plural);
        }
        assert_eq!(growth_by_request(update, leases, max_bytes + 1), Growth::Refused);
    }
}
