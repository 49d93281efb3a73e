//! Refuses new and larger objects while this server is short of memory, first in the namespaces that take the most.
//!
//! Every server keeps all objects in memory. One that is killed for lack of it cannot start again, and then no client can
//! delete the objects.
//!
//! A node's requests are refused as those of a user. Its registration and its statuses keep the cluster running, so a shortage
//! does not stop them. Instead, all that a node writes has a maximum footprint.
//!
//! Loops are refused, too, because they copy what users write, often many times. The exceptions keep applications running, and each
//! has a bound: a fixed set of objects, a few bytes for an object that exists, or the reserve of the namespace.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError, atomic::Ordering},
};

use trireme_logic::{
    kind::KindInfo,
    object::{KindOps, Object},
};
use trireme_proto::api::core::v1::Pod;

use super::{
    Registry, Stored,
    footprint::{EVENTS, counted_in, footprint, is_event, labels_footprint, status_footprint},
};
use crate::{
    auth::{Permit, RequestInfo, Role, Subresource, Verb},
    limits,
    pki::GROUP_ADMINS,
    settings,
    status::ApiError,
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

/// Kinds that list pods. Their total size is services times pods, so even a small growth needs the reserve.
const ENDPOINT_KINDS: [(&str, &str); 2] = [("", "endpoints"), ("discovery.k8s.io", "endpointslices")];

/// Other kinds that loops may create from the reserve.
const NEEDED_KINDS: [(&str, &str); 4] = [
    // An administrator's pod needs the default account and the root certificate of its namespace.
    ("", "serviceaccounts"),
    ("", "configmaps"),
    // A pod that exists needs its volume.
    ("storage.k8s.io", "volumeattachments"),
    // Clients need a new certificate authority.
    ("certificates.k8s.io", "clustertrustbundles"),
];

/// Footprint up to which loops and scales may fill each namespace that may not grow, in bytes. It is fixed at the first use of the reserve.
#[derive(Debug, Default)]
pub(super) struct Reserves(Mutex<BTreeMap<String, usize>>);

impl Reserves {
    /// Returns true if a namespace with a footprint of `bytes` has room for one write that adds `added_bytes`.
    fn has_room(&self, namespace: &str, bytes: usize, added_bytes: usize) -> bool {
        let reserve_bytes = limits::RESERVE_MIN_BYTES + bytes / limits::NAMESPACE_BYTES_A_RESERVE_BYTE;
        let end_bytes = *self.lock().entry(namespace.to_owned()).or_insert(bytes + reserve_bytes);
        added_bytes <= limits::LOOP_GROWTH_MAX_BYTES && bytes + added_bytes <= end_bytes
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Registry {
    /// Sets the footprint from which on a namespace may not grow, in bytes. `None` ends the refusals.
    pub(crate) fn limit_footprints(&self, max_bytes: Option<u64>) {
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
        let is_refused = if is_restricted_loop(permit, namespace) {
            let kind = (info.group, info.plural);
            let is_needed = ENDPOINT_KINDS.contains(&kind) || NEEDED_KINDS.contains(&kind);
            !(is_needed && self.has_reserve(namespace, footprint(object.ops(), &object.to_protobuf())))
        } else {
            is_restricted(permit)
        };
        if is_refused {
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
        let old_bytes = footprint(before.ops(), before.value());
        let new_bytes = footprint(before.ops(), new_value);
        let added_bytes = new_bytes.saturating_sub(old_bytes);
        let is_refused = if is_restricted_loop(permit, namespace) {
            // A user can make a loop copy new labels or annotations any number of times.
            let is_copy = labels_footprint(before.ops(), new_value) > labels_footprint(before.ops(), before.value());
            let free_bytes = if is_copy { 0 } else { free_growth_bytes(info) };
            added_bytes > free_bytes && !self.has_reserve(namespace, added_bytes)
        } else {
            is_restricted(permit)
                && permit
                    .request_info()
                    .is_some_and(|request| match request.subresource() {
                        // Each new field manager adds an entry.
                        Subresource::Scale => {
                            added_bytes > limits::SCALE_GROWTH_FREE_BYTES && !self.has_reserve(namespace, added_bytes)
                        }
                        subresource => is_growth((request.verb(), subresource), info, old_bytes, new_bytes),
                    })
        };
        if is_refused {
            return Err(ApiError::forbidden_object(info, &key.name, why));
        }
        Ok(())
    }

    fn has_reserve(&self, namespace: &str, added_bytes: usize) -> bool {
        self.reserves
            .has_room(namespace, self.namespace_bytes(namespace), added_bytes)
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

/// Returns the footprint that a loop may add to an object without the reserve, in bytes.
fn free_growth_bytes(info: &KindInfo) -> usize {
    if ENDPOINT_KINDS.contains(&(info.group, info.plural)) {
        0
    } else {
        limits::LOOP_GROWTH_FREE_BYTES
    }
}

/// Returns true if a change enlarges an object. Changes that free memory or keep the cluster running do not count, although
/// they can add some bytes.
fn is_growth(request: (Verb, Subresource), info: &KindInfo, old_bytes: usize, new_bytes: usize) -> bool {
    let is_needed = match (request, (info.group, info.plural)) {
        ((Verb::Delete | Verb::DeleteCollection, _), _)
        | ((_, Subresource::Eviction | Subresource::Binding), _)
        | ((_, Subresource::Status), ("", "nodes")) => true,
        (_, ("coordination.k8s.io", "leases")) => new_bytes <= limits::LEASE_RENEWAL_MAX_BYTES,
        _ => false,
    };
    new_bytes > old_bytes && !is_needed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::ops_of;

    #[test]
    fn a_reserve_does_not_grow_with_its_use() {
        let (reserves, bytes) = (Reserves::default(), 100 << 20);
        let end_bytes = bytes + bytes / limits::NAMESPACE_BYTES_A_RESERVE_BYTE + limits::RESERVE_MIN_BYTES;
        assert!(reserves.has_room("a", bytes, limits::LOOP_GROWTH_MAX_BYTES));
        assert!(!reserves.has_room("a", bytes, limits::LOOP_GROWTH_MAX_BYTES + 1));
        assert!(reserves.has_room("a", end_bytes - 1, 1));
        assert!(!reserves.has_room("a", end_bytes, 1));
        assert!(reserves.has_room("b", end_bytes, 1), "each namespace has its own");
    }

    #[test]
    fn only_endpoints_need_the_reserve_for_a_small_growth() {
        for (group, plural) in ENDPOINT_KINDS {
            assert_eq!(free_growth_bytes(ops_of(group, plural).info()), 0);
        }
        for (group, plural) in NEEDED_KINDS {
            let bytes = free_growth_bytes(ops_of(group, plural).info());
            assert_eq!(bytes, limits::LOOP_GROWTH_FREE_BYTES);
        }
    }

    #[test]
    fn only_changes_that_enlarge_an_object_without_need_are_growth() {
        let (pods, nodes) = (ops_of("", "pods").info(), ops_of("", "nodes").info());
        let leases = ops_of("coordination.k8s.io", "leases").info();
        let (update, status) = ((Verb::Update, Subresource::None), (Verb::Patch, Subresource::Status));
        for (request, info, new_bytes, expected) in [
            (update, pods, 101, true),
            (update, pods, 100, false),
            (update, pods, 99, false),
            (status, pods, 101, true),
            (status, nodes, 101, false),
            (update, nodes, 101, true),
            ((Verb::Delete, Subresource::None), pods, 101, false),
            ((Verb::DeleteCollection, Subresource::None), pods, 101, false),
            ((Verb::Create, Subresource::Eviction), pods, 101, false),
            (update, leases, limits::LEASE_RENEWAL_MAX_BYTES, false),
            (update, leases, limits::LEASE_RENEWAL_MAX_BYTES + 1, true),
        ] {
            let got = is_growth(request, info, 100, new_bytes);
            assert_eq!(got, expected, "{request:?} {} {new_bytes}", info.plural);
        }
    }
}
