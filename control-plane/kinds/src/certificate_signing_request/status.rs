//! Validates status changes of a request: each subresource may change only its part, and conditions are final.

use std::collections::BTreeSet;

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::certificates::v1::{CertificateSigningRequestCondition, CertificateSigningRequestStatus};

use super::pem;

/// Conditions that are either present or missing, and never false.
const FINAL_TYPES: &[&str] = &["Approved", "Denied", "Failed"];
/// Conditions that only the subresource `approval` may set.
const APPROVAL_TYPES: &[&str] = &["Approved", "Denied"];

/// Type of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// A change of the object, without its status.
    Plain,
    /// A change of the status, by the signer.
    Status,
    /// A change of the approval.
    Approval,
}

/// Validates a status. Errors that the stored status has too are ignored.
pub(super) fn validate(
    status: Option<&CertificateSigningRequestStatus>,
    old: Option<&CertificateSigningRequestStatus>,
    errors: &mut FieldErrors,
) {
    let Some(status) = status else { return };
    errors.field("status", |errors| {
        errors.field("conditions", |errors| validate_conditions(&status.conditions, errors));
        if old.is_some_and(|old| old.certificate == status.certificate) {
            return;
        }
        errors.field("certificate", |errors| {
            if let Err(why) = pem::check_certificates(&status.certificate) {
                errors.invalid("<certificate data>", why);
            }
        });
    });
}

/// Validates a change of the status.
pub(super) fn validate_change(
    new: Option<&CertificateSigningRequestStatus>,
    old: Option<&CertificateSigningRequestStatus>,
    change: Change,
    errors: &mut FieldErrors,
) {
    let (new, old) = (new.cloned().unwrap_or_default(), old.cloned().unwrap_or_default());
    errors.field("status", |errors| {
        errors.field("conditions", |errors| {
            for kind in FINAL_TYPES {
                let (now, before) = (of_type(&new.conditions, kind), of_type(&old.conditions, kind));
                if now.len() < before.len() {
                    errors.forbidden(format_args!("updates may not remove a condition of type {kind:?}"));
                } else if change == Change::Approval || !APPROVAL_TYPES.contains(kind) {
                    // Approvers may set all of them, and signers the others.
                } else if now.len() > before.len() {
                    errors.forbidden(format_args!("updates may not add a condition of type {kind:?}"));
                } else if now != before {
                    errors.forbidden(format_args!("updates may not modify a condition of type {kind:?}"));
                }
            }
        });
        if new.certificate == old.certificate {
            return;
        }
        errors.field("certificate", |errors| {
            if change != Change::Status {
                errors.forbidden("updates may not set certificate content");
            } else if !old.certificate.is_empty() {
                errors.forbidden("updates may not modify existing certificate content");
            }
        });
    });
}

/// Returns the cell with the status, such as `Approved,Issued`.
pub(super) fn cell(status: Option<&CertificateSigningRequestStatus>) -> String {
    let status = status.cloned().unwrap_or_default();
    let is = |kind: &str| status.conditions.iter().any(|condition| condition.r#type == kind);
    let mut text = if is("Denied") {
        "Denied"
    } else if is("Approved") {
        "Approved"
    } else {
        "Pending"
    }
    .to_owned();
    if is("Failed") {
        text.push_str(",Failed");
    }
    if !status.certificate.is_empty() {
        text.push_str(",Issued");
    }
    text
}

fn validate_conditions(conditions: &[CertificateSigningRequestCondition], errors: &mut FieldErrors) {
    let mut seen: BTreeSet<&str> = BTreeSet::new();
    for (index, condition) in conditions.iter().enumerate() {
        errors.index(index, |errors| {
            errors.field("type", |errors| {
                if condition.r#type.is_empty() {
                    errors.required("");
                }
                if !seen.insert(condition.r#type.as_str()) {
                    errors.duplicate(&condition.r#type);
                }
            });
            let allowed: &[&str] = if FINAL_TYPES.contains(&condition.r#type.as_str()) {
                &["True"]
            } else {
                &["False", "True", "Unknown"]
            };
            errors.field("status", |errors| match condition.status.as_str() {
                "" => errors.required(""),
                status if !allowed.contains(&status) => errors.not_supported(status, allowed),
                _ => {}
            });
        });
        let contradicts = |other: &&str| *other != condition.r#type.as_str() && seen.contains(*other);
        if APPROVAL_TYPES.contains(&condition.r#type.as_str()) && APPROVAL_TYPES.iter().any(contradicts) {
            errors.invalid(
                &condition.r#type,
                "Approved and Denied conditions are mutually exclusive",
            );
        }
    }
}

fn of_type<'a>(
    conditions: &'a [CertificateSigningRequestCondition],
    kind: &str,
) -> Vec<&'a CertificateSigningRequestCondition> {
    conditions.iter().filter(|condition| condition.r#type == kind).collect()
}
