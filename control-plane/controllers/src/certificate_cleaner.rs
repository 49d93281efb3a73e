//! Deletes old CertificateSigningRequests.
//!
//! An approved request without certificate stays, because an external signer may take its time.

use std::collections::BTreeSet;

use trireme_apimachinery::limits::{DECIDED_REQUEST_SECONDS, PENDING_REQUEST_SECONDS};
use trireme_kinds::{
    facts::{certificates, owners, times},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    certificates::v1::{CertificateSigningRequest, CertificateSigningRequestCondition},
    meta::v1::Time,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// Controller that deletes such requests.
pub(crate) struct CertificateCleaner;

impl Controller for CertificateCleaner {
    fn name(&self) -> &'static str {
        "certificatesigningrequest-cleaner-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<CertificateSigningRequest>().is_some() {
            keys.insert(change.key.clone());
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let requests = world.list::<CertificateSigningRequest>("");
        requests.map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let request = world.get::<CertificateSigningRequest>(key);
        let Some((request, end)) = request.and_then(|request| Some((request, expires_at(request)?))) else {
            return outcome;
        };
        if times::is_after(end, context.now) {
            outcome.requeue_at = Some(end);
        } else {
            outcome.writes.push(Write::delete(request));
        }
        outcome
    }
}

/// Returns the time at which a request is deleted: some time after it was signed, denied or failed, or when its certificate
/// expires, or some time after its creation if it is still undecided.
fn expires_at(request: &CertificateSigningRequest) -> Option<Time> {
    if owners::is_terminating(request) {
        return None;
    }
    let status = request.status.clone().unwrap_or_default();
    if status.conditions.is_empty() {
        let created = metadata_of(request).creation_timestamp?;
        return Some(times::plus_seconds(created, PENDING_REQUEST_SECONDS));
    }
    let is_issued = !status.certificate.is_empty();
    let is_final = |condition: &&CertificateSigningRequestCondition| match condition.r#type.as_str() {
        "Approved" => is_issued,
        "Denied" | "Failed" => true,
        _ => false,
    };
    let decided = status.conditions.iter().filter(is_final);
    let ends = decided.filter_map(|condition| {
        let since = condition.last_update_time.or(condition.last_transition_time)?;
        Some(times::plus_seconds(since, DECIDED_REQUEST_SECONDS))
    });
    ends.chain(certificates::expires_at(&status.certificate))
        .fold(None, |first, end| times::earlier(first, Some(end)))
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{at, mk_meta};
    use trireme_proto::api::certificates::v1::CertificateSigningRequestStatus;

    use super::*;
    use crate::harness::Harness;

    #[test]
    fn requests_go_after_their_time() {
        let mut harness = Harness::with(vec![Box::new(CertificateCleaner)], 1);
        for (name, created, decided) in [
            ("denied", -9_000, Some(("Denied", 3 - DECIDED_REQUEST_SECONDS))),
            ("unsigned", -9_000, Some(("Approved", -2 * PENDING_REQUEST_SECONDS))),
            ("pending", 5 - PENDING_REQUEST_SECONDS, None),
            ("new", 0, None),
        ] {
            let condition = |(kind, time): (&str, i64)| CertificateSigningRequestCondition {
                r#type: kind.into(),
                last_update_time: Some(at(time)),
                ..CertificateSigningRequestCondition::default()
            };
            let mut metadata = mk_meta("", name);
            metadata.creation_timestamp = Some(at(created));
            harness.put(Box::new(CertificateSigningRequest {
                metadata: Some(metadata),
                status: Some(CertificateSigningRequestStatus {
                    conditions: decided.map(condition).into_iter().collect(),
                    ..CertificateSigningRequestStatus::default()
                }),
                ..CertificateSigningRequest::default()
            }));
        }
        for (seconds, left) in [(2, 4), (1, 3), (1, 3), (1, 2)] {
            harness.pass_seconds(seconds);
            assert_eq!(harness.list::<CertificateSigningRequest>().len(), left);
        }
    }
}
