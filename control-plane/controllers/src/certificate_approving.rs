//! Approves the requests of nodes for certificates with which they call the API server.
//!
//! The request's author needs the permission to create the subresource `nodeclient` of requests, or `selfnodeclient` for
//! its own node. The control plane checks that, because it knows all permissions. Agents of Trireme need no approval: they
//! get certificates for join tokens.

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{
        certificates,
        certificates::{NODE_CLIENT_SIGNER, RequestedIdentity},
        owners,
    },
    object::ObjectKey,
};
use trireme_proto::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition, CertificateSigningRequestSpec,
};
use trireme_world::{
    Change, World,
    controller::{CertificateOrder, Context, Controller, Outcome},
};

/// Controller that approves such requests.
pub(crate) struct CertificateApproving;

impl Controller for CertificateApproving {
    fn name(&self) -> &'static str {
        "certificatesigningrequest-approving-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((_, Some(_))) = change.of::<CertificateSigningRequest>() {
            keys.insert(change.key.clone());
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let requests = world.list::<CertificateSigningRequest>("");
        requests.map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let request = world.get::<CertificateSigningRequest>(key);
        Outcome {
            certificate_order: request.and_then(approval),
            ..Outcome::default()
        }
    }
}

/// Returns the order to approve a request, if it is that of a node and is still undecided.
fn approval(request: &CertificateSigningRequest) -> Option<CertificateOrder> {
    let is_decided = request
        .status
        .as_ref()
        .is_some_and(|status| !status.certificate.is_empty() || status.conditions.iter().any(is_decision));
    let spec = request
        .spec
        .as_ref()
        .filter(|_| !is_decided && !owners::is_terminating(request))?;
    let identity = node_identity(spec)?;
    let is_own = spec.username == identity.common_name;
    let own = (
        "selfnodeclient",
        "Auto approving self kubelet client certificate after SubjectAccessReview.",
    );
    let any = (
        "nodeclient",
        "Auto approving kubelet client certificate after SubjectAccessReview.",
    );
    let ways = if is_own { vec![own, any] } else { vec![any] };
    let approved = |(permission, message): (&'static str, &str)| (permission, approved(request, message));
    Some(CertificateOrder::Approve {
        username: spec.username.clone(),
        groups: spec.groups.clone(),
        ways: ways.into_iter().map(approved).collect(),
    })
}

fn is_decision(condition: &CertificateSigningRequestCondition) -> bool {
    matches!(condition.r#type.as_str(), "Approved" | "Denied")
}

/// Returns the identity of the node for which a certificate is requested.
fn node_identity(spec: &CertificateSigningRequestSpec) -> Option<RequestedIdentity> {
    let identity = RequestedIdentity::parse(&spec.request).ok()?;
    let is_valid = spec.signer_name == NODE_CLIENT_SIGNER
        && certificates::check(NODE_CLIENT_SIGNER, &identity, &spec.usages).is_ok();
    is_valid.then_some(identity)
}

fn approved(request: &CertificateSigningRequest, message: &str) -> CertificateSigningRequest {
    let mut request = request.clone();
    let conditions = &mut request.status.get_or_insert_default().conditions;
    conditions.push(CertificateSigningRequestCondition {
        r#type: "Approved".to_owned(),
        status: "True".to_owned(),
        reason: "AutoApproved".to_owned(),
        message: message.to_owned(),
        ..CertificateSigningRequestCondition::default()
    });
    request
}

#[cfg(test)]
mod tests {
    use trireme_kinds::{facts::certificates::CLIENT_SIGNER, testing::mk_meta};

    use super::*;

    /// Request for `O=system:nodes, CN=system:node:n1`.
    const OF_NODE: &str = "-----BEGIN CERTIFICATE REQUEST-----
MIGvMGMCAQAwMDEVMBMGA1UECgwMc3lzdGVtOm5vZGVzMRcwFQYDVQQDDA5zeXN0
ZW06bm9kZTpuMTAqMAUGAytlcAMhANhzBdjQ2YmgLIJUN1V+aMgMEYC5WP9mGVHQ
o22eqX4ioAAwBQYDK2VwA0EAsL683UxPM1+WmIDXECjdc6pvv/SVHmQ2y8wmQFfc
dI1Kd5JL23WBKYJJQFVsjUQxYjCuDy6VSjiqzdJ6POKXDA==
-----END CERTIFICATE REQUEST-----
";

    fn ways(signer: &str, username: &str, usage: &str, decision: Option<&str>) -> Vec<&'static str> {
        let mut request = CertificateSigningRequest {
            metadata: Some(mk_meta("", "n1")),
            spec: Some(CertificateSigningRequestSpec {
                request: OF_NODE.into(),
                signer_name: signer.to_owned(),
                username: username.to_owned(),
                usages: vec!["digital signature".to_owned(), usage.to_owned()],
                ..CertificateSigningRequestSpec::default()
            }),
            ..CertificateSigningRequest::default()
        };
        let status = request.status.get_or_insert_default();
        status
            .conditions
            .extend(decision.map(|decision| CertificateSigningRequestCondition {
                r#type: decision.to_owned(),
                ..CertificateSigningRequestCondition::default()
            }));
        let Some(CertificateOrder::Approve { ways, .. }) = approval(&request) else {
            return Vec::new();
        };
        ways.into_iter().map(|(permission, _)| permission).collect()
    }

    #[test]
    fn only_client_certificates_of_nodes_need_no_human() {
        let signer = NODE_CLIENT_SIGNER;
        assert_eq!(ways(signer, "ann", "client auth", None), ["nodeclient"]);
        let own = ways(signer, "system:node:n1", "client auth", None);
        assert_eq!(own, ["selfnodeclient", "nodeclient"]);
        for (signer, usage, decision) in [
            (CLIENT_SIGNER, "client auth", None),
            (signer, "server auth", None),
            (signer, "client auth", Some("Denied")),
        ] {
            assert_eq!(
                ways(signer, "ann", usage, decision),
                [""; 0],
                "{signer} {usage} {decision:?}"
            );
        }
    }
}
