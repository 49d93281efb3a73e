//! Claims of pods to devices.

use std::{collections::BTreeMap, sync::LazyLock};

use trireme_proto::api::{
    core::v1::Pod,
    resource::v1::{ResourceClaim, ResourceClaimConsumerReference, ResourceClaimStatus},
};

use super::{owners, pods};
use crate::kind::metadata_of;

/// Annotation of a claim that was made for a pod, with its name within the pod.
pub const NAME_IN_POD: &str = "resource.kubernetes.io/pod-claim-name";
/// Label of namespaces whose claims can have devices besides other claims.
pub const ADMIN_ACCESS: &str = "resource.kubernetes.io/admin-access";
/// Finalizer that keeps a claim with devices.
pub const PROTECTION: &str = "resource.kubernetes.io/delete-protection";

static NO_STATUS: LazyLock<ResourceClaimStatus> = LazyLock::new(ResourceClaimStatus::default);

/// A claim that a pod names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClaimUse<'a> {
    /// Name within the pod.
    pub name: &'a str,
    /// The claim. `None` if it was not made yet, or if none is needed.
    pub claim: Option<&'a str>,
    /// Template from which it is made for the pod.
    pub template: Option<&'a str>,
    /// No claim is needed, or it was made already.
    pub is_settled: bool,
}

/// Returns the claims that a pod names.
pub fn claims_of(pod: &Pod) -> impl Iterator<Item = ClaimUse<'_>> {
    let statuses = pods::status(pod).resource_claim_statuses.iter();
    let made: BTreeMap<&str, _> = statuses.rev().map(|status| (status.name.as_str(), status)).collect();
    pods::spec(pod).resource_claims.iter().map(move |used| {
        let status = made.get(used.name.as_str()).copied();
        let own = used.resource_claim_name.as_deref();
        ClaimUse {
            name: &used.name,
            claim: own.or_else(|| status?.resource_claim_name.as_deref()),
            template: used.resource_claim_template_name.as_deref(),
            is_settled: own.is_some() || status.is_some(),
        }
    })
}

/// True if the claim was made for this pod.
pub fn is_made_for(claim: &ResourceClaim, pod: &Pod) -> bool {
    owners::is_controlled_by(metadata_of(claim), owners::uid_of(pod))
}

/// Returns the claim's status, or an empty one.
pub fn status(claim: &ResourceClaim) -> &ResourceClaimStatus {
    claim.status.as_ref().unwrap_or(&NO_STATUS)
}

/// True if the pod may use the claim's devices.
pub fn is_reserved_for(claim: &ResourceClaim, pod: &Pod) -> bool {
    let uid = owners::uid_of(pod);
    status(claim).reserved_for.iter().any(|user| user.uid == uid)
}

/// Returns the entry of a pod among the users of a claim.
pub fn reference_to(pod: &Pod) -> ResourceClaimConsumerReference {
    let meta = metadata_of(pod);
    ResourceClaimConsumerReference {
        api_group: String::new(),
        resource: "pods".into(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
    }
}
