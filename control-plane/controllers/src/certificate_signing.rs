//! Has approved certificate requests signed, if they are for one of the cluster's signers and keep to its rules.
//!
//! The key of the cluster's authority never leaves the control plane, which signs what this controller orders.

use std::collections::BTreeSet;

use trireme_apimachinery::limits::{CERTIFICATE_SECONDS_MAX, CERTIFICATE_SECONDS_MIN};
use trireme_kinds::{
    facts::{certificates, certificates::RequestedIdentity, owners},
    object::ObjectKey,
};
use trireme_proto::api::{
    certificates::v1::{CertificateSigningRequest, CertificateSigningRequestCondition},
    meta::v1::Time,
};
use trireme_world::{
    Change, World,
    controller::{CertificateOrder, Context, Controller, Outcome, Write},
};

/// Controller that signs requests.
pub struct CertificateSigning;

impl Controller for CertificateSigning {
    fn name(&self) -> &'static str {
        "certificatesigningrequest-signing-controller"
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

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let request = world.get::<CertificateSigningRequest>(key);
        let Some(request) = request.filter(|request| is_to_be_signed(request)) else {
            return outcome;
        };
        let spec = request.spec.clone().unwrap_or_default();
        if !certificates::is_own_signer(&spec.signer_name) {
            return outcome;
        }
        let identity = RequestedIdentity::parse(&spec.request);
        let checked = identity.and_then(|identity| certificates::check(&spec.signer_name, &identity, &spec.usages));
        match checked {
            Ok(()) => {
                outcome.certificate_order = Some(CertificateOrder::Sign {
                    request: Box::new(request.clone()),
                    validity_seconds: validity_seconds(spec.expiration_seconds),
                });
            }
            Err(why) => outcome.writes.push(failure(request, &why, context.now)),
        }
        outcome
    }
}

/// True if the request is approved, and has neither failed nor a certificate.
fn is_to_be_signed(request: &CertificateSigningRequest) -> bool {
    request.status.as_ref().is_some_and(|status| {
        let is = |kind: &str| {
            let mut conditions = status.conditions.iter();
            conditions.any(|condition| condition.r#type == kind && condition.status == "True")
        };
        status.certificate.is_empty() && is("Approved") && !is("Denied") && !is("Failed")
    }) && !owners::is_terminating(request)
}

/// Returns how long the certificate is valid.
fn validity_seconds(requested: Option<i32>) -> i32 {
    requested.map_or(CERTIFICATE_SECONDS_MAX, |seconds| {
        seconds.clamp(CERTIFICATE_SECONDS_MIN, CERTIFICATE_SECONDS_MAX)
    })
}

/// Returns the write that tells why a request cannot be signed. It is final.
pub fn failure(request: &CertificateSigningRequest, message: &str, now: Time) -> Write {
    let mut failed = request.clone();
    let conditions = &mut failed.status.get_or_insert_default().conditions;
    conditions.push(CertificateSigningRequestCondition {
        r#type: "Failed".to_owned(),
        status: "True".to_owned(),
        reason: "SignerValidationFailure".to_owned(),
        message: message.to_owned(),
        last_update_time: Some(now),
        ..CertificateSigningRequestCondition::default()
    });
    Write::UpdateStatus(Box::new(failed))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_kinds::{
        facts::certificates::CLIENT_SIGNER,
        testing::{at, test_data},
    };
    use trireme_proto::json::decode_value;
    use trireme_world::Mutation;

    use super::*;

    type Alteration = fn(&mut CertificateSigningRequest);

    /// The example, approved, for the signer of clients.
    fn request() -> CertificateSigningRequest {
        let ops = trireme_kinds::by_kind("certificates.k8s.io", "CertificateSigningRequest").expect("served");
        let mut request: CertificateSigningRequest =
            decode_value(&test_data(ops)["example"]).expect("an example").value;
        request.spec.get_or_insert_default().signer_name = CLIENT_SIGNER.to_owned();
        condition(&mut request, "Approved");
        request
    }

    fn condition(request: &mut CertificateSigningRequest, kind: &str) {
        let conditions = &mut request.status.get_or_insert_default().conditions;
        conditions.push(CertificateSigningRequestCondition {
            r#type: kind.to_owned(),
            status: "True".to_owned(),
            ..CertificateSigningRequestCondition::default()
        });
    }

    fn outcome_of(alter: Alteration) -> Outcome {
        let mut request = request();
        alter(&mut request);
        let key = owners::key_of(&request);
        let mut world = World::new();
        world.apply(Mutation::Put(Arc::new(request)), 1);
        let context = Context { now: at(0), seed: 1 };
        CertificateSigning.reconcile(&world, &key, &context)
    }

    #[test]
    fn only_approved_requests_for_own_signers_are_signed() {
        let cases: [(Alteration, bool); 6] = [
            (|_| {}, true),
            (|request| request.status = None, false),
            (|request| condition(request, "Failed"), false),
            (
                |request| request.status.get_or_insert_default().certificate = "x".into(),
                false,
            ),
            (
                |request| request.spec.get_or_insert_default().signer_name = "example.com/robots".to_owned(),
                false,
            ),
            (
                |request| request.spec.get_or_insert_default().usages = vec!["server auth".to_owned()],
                false,
            ),
        ];
        for (index, (alter, expected)) in cases.into_iter().enumerate() {
            assert_eq!(outcome_of(alter).certificate_order.is_some(), expected, "case {index}");
        }
    }

    #[test]
    fn what_breaks_a_rule_fails_for_good() {
        let outcome = outcome_of(|request| request.spec.get_or_insert_default().usages.clear());
        let [Write::UpdateStatus(written)] = outcome.writes.as_slice() else {
            panic!("{outcome:?}");
        };
        let failed: &CertificateSigningRequest = written.downcast_ref().expect("a request");
        let conditions = &failed.status.as_ref().expect("a status").conditions;
        assert_eq!(conditions[1].reason, "SignerValidationFailure");
        assert!(conditions[1].message.starts_with("missing required usage"));
    }

    #[test]
    fn a_certificate_is_good_for_ten_minutes_to_a_year() {
        for (requested, expected) in [
            (None, CERTIFICATE_SECONDS_MAX),
            (Some(1), CERTIFICATE_SECONDS_MIN),
            (Some(3_600), 3_600),
            (Some(i32::MAX), CERTIFICATE_SECONDS_MAX),
        ] {
            assert_eq!(validity_seconds(requested), expected);
        }
    }
}
