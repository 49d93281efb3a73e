//! Validates iSCSI disks, whose names have three formats.

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::core::v1::IscsiPersistentVolumeSource;

use super::source::required;
use crate::validation::in_range;

/// Validates a disk. The path is that of the source.
pub(super) fn validate(iscsi: &IscsiPersistentVolumeSource, errors: &mut FieldErrors) {
    required(&[("targetPortal", iscsi.target_portal.is_empty())], errors);
    errors.field("iqn", |errors| match iscsi.iqn.as_str() {
        "" => errors.required(""),
        name => qualified_name(name, errors),
    });
    errors.field("lun", |errors| in_range(iscsi.lun.into(), 0, 255, errors));
    if (iscsi.chap_auth_discovery || iscsi.chap_auth_session) && iscsi.secret_ref.is_none() {
        required(&[("secretRef", true)], errors);
    }
    if let Some(secret) = &iscsi.secret_ref {
        errors.field("secretRef", |errors| {
            required(&[("name", secret.name.is_empty())], errors);
        });
    }
    if let Some(name) = &iscsi.initiator_name {
        errors.field("initiatorName", |errors| qualified_name(name, errors));
    }
}

fn qualified_name(name: &str, errors: &mut FieldErrors) {
    let alphanumeric =
        |text: &str, bytes: usize| text.len() == bytes && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let good = match name.split_at_checked(4) {
        Some(("eui.", id)) => alphanumeric(id, 16),
        Some(("naa.", id)) => alphanumeric(id, 32),
        Some(("iqn.", rest)) => is_dated_domain(rest),
        _ => return errors.invalid(name, "must be valid format starting with iqn, eui, or naa"),
    };
    if !good {
        errors.invalid(name, "must be valid format");
    }
}

/// True for year, month, domain and name, such as `2015-02.example.com:test`.
fn is_dated_domain(text: &str) -> bool {
    let digits = |text: &str, bytes: usize| text.len() == bytes && text.bytes().all(|byte| byte.is_ascii_digit());
    let domain = |text: &str| {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
        !text.is_empty() && text.bytes().all(allowed)
    };
    let is_foreign = |character: char| character.is_whitespace() || ",;*&$|".contains(character);
    text.split_once('.')
        .and_then(|(date, rest)| Some((date.split_once('-')?, rest.split_once(':')?)))
        .is_some_and(|((year, month), (owner, name))| {
            digits(year, 4) && digits(month, 2) && domain(owner) && !name.is_empty() && !name.contains(is_foreign)
        })
}
