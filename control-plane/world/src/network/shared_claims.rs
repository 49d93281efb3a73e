//! Cluster IPs and node ports that several services have, as after an import of objects from another cluster.
//!
//! Otherwise [`claims`](super::claims) keep that from happening. The oldest service keeps such a value, and nodes ignore it
//! for the others.

use std::collections::{BTreeMap, BTreeSet};

use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::{
    facts::{owners, times},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{Node, Service},
    networking::v1::IpAddress,
};

use super::claims::{Claim, claims_of};
use crate::World;

/// The object that a value belongs to.
#[derive(Debug, Clone)]
pub struct Holder {
    /// Kind of the object, normally a Service.
    pub info: &'static KindInfo,
    /// Namespace and name.
    pub key: ObjectKey,
    /// Revision at which it had the value.
    pub revision: i64,
}

/// Returns every value that an object has, with the object that it belongs to.
#[must_use]
pub fn all_holders(world: &World) -> BTreeMap<Claim, Holder> {
    let mut holders = BTreeMap::new();
    for info in [&IpAddress::INFO, &Node::INFO, &Service::INFO] {
        for object in world.list_objects(info, "") {
            let lost = object
                .downcast_ref::<Service>()
                .map(|service| lost_claims(world, service));
            let holder = Holder {
                info,
                key: object.key(),
                revision: object.metadata().resource_version.parse().unwrap_or_default(),
            };
            let own = claims_of(&**object).into_iter();
            let own = own.filter(|claim| !lost.as_ref().is_some_and(|lost| lost.contains(claim)));
            holders.extend(own.map(|claim| (claim, holder.clone())));
        }
    }
    holders
}

/// Returns the service that a value belongs to: the oldest that has it.
#[must_use]
pub fn holder_of<'w>(world: &'w World, claim: &Claim) -> Option<&'w Service> {
    let claimants = claimants(world, claim).into_iter();
    claimants.min_by_key(|service| {
        let created = metadata_of(*service).creation_timestamp.unwrap_or_default();
        (times::order(created), owners::key_of(*service))
    })
}

/// Returns the values of a service that belong to older ones.
#[must_use]
pub fn lost_claims(world: &World, service: &Service) -> BTreeSet<Claim> {
    let own = owners::key_of(service);
    let is_other = |other: &Service| owners::key_of(other) != own;
    // The search for the holder reads all ports of each claimant, so it runs only for a value that another service names.
    let is_lost =
        |claim: &Claim| naming(world, claim).into_iter().any(is_other) && holder_of(world, claim).is_some_and(is_other);
    claims_of(service).into_iter().filter(is_lost).collect()
}

/// Returns the keys of all services with a value that this one has, or had before a change.
#[must_use]
pub fn sharing_with(world: &World, service: &Service) -> BTreeSet<ObjectKey> {
    let claims = claims_of(service);
    let sharing = claims.iter().flat_map(|claim| naming(world, claim));
    sharing.map(owners::key_of).collect()
}

/// Returns the services whose specs name a value, also if their type does not use it.
fn naming<'w>(world: &'w World, claim: &Claim) -> Vec<&'w Service> {
    match claim {
        Claim::ClusterIp(address) => world.services_with_address(*address),
        Claim::NodePort(port) => world.services_with_node_port(*port),
        Claim::PodRange(_) => Vec::new(),
    }
}

fn claimants<'w>(world: &'w World, claim: &Claim) -> Vec<&'w Service> {
    let mut found = naming(world, claim);
    found.retain(|service| claims_of(*service).contains(claim));
    found
}
