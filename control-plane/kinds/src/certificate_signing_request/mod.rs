//! CertificateSigningRequests: request a certificate from a signer. Controllers serve the signers of Kubernetes, and others
//! can be external. Servers and agents get their certificates for join tokens.

mod pem;
mod signer;
mod status;

use std::collections::{BTreeMap, BTreeSet};

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
    limits,
};
use trireme_proto::api::{
    authentication::v1::UserInfo,
    certificates::v1::{
        CertificateSigningRequest, CertificateSigningRequestCondition, CertificateSigningRequestSpec,
        CertificateSigningRequestStatus, ExtraValue,
    },
    meta::v1::Time,
};

pub(crate) use self::signer::validate as validate_signer_name;
use self::status::Change;
use super::columns::{AGE, NONE, age, column};
use crate::{
    human::duration_short,
    kind::{Kind, metadata_of},
};

/// Subresource that approves and denies requests.
pub const APPROVAL: &str = "approval";

/// Allowed usages of a certificate.
const USAGES: &[&str] = &[
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];
/// Signer name that only older API versions allowed.
const LEGACY_SIGNER: &str = "kubernetes.io/legacy-unknown";

impl Kind for CertificateSigningRequest {
    const INFO: KindInfo = KindInfo {
        group: "certificates.k8s.io",
        version: "v1",
        kind: "CertificateSigningRequest",
        plural: "certificatesigningrequests",
        singular: "certificatesigningrequest",
        short_names: &["csr"],
        categories: &[],
        namespaced: false,
        subresources: &["status", APPROVAL],
        columns: &[
            AGE,
            column("SignerName", "Name of the requested signer."),
            column("Requestor", "User that made the request."),
            column("RequestedDuration", "Requested validity of the certificate."),
            column("Condition", "State of approval and signing."),
        ],
        selectable_fields: &["spec.signerName"],
        name_rule: NameRule::PathSegment,
    };

    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default();
        self.status.get_or_insert_default();
    }

    fn prepare_create(&mut self) {
        self.status = Some(CertificateSigningRequestStatus::default());
        // Only the server may set the requester; see `set_requester`.
        set_requester(self, &UserInfo::default());
    }

    fn prepare_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
        self.status.clone_from(&old.status);
    }

    fn prepare_status_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    /// An approval may only change conditions.
    fn prepare_part_update(&mut self, _part: &str, old: &Self) {
        self.spec.clone_from(&old.spec);
        let conditions = std::mem::take(&mut self.status.get_or_insert_default().conditions);
        self.status = Some(CertificateSigningRequestStatus {
            conditions,
            ..old.status.clone().unwrap_or_default()
        });
    }

    fn stamp(&mut self, old: Option<&Self>, now: Time) {
        let before = old.and_then(|old| old.status.as_ref());
        let before = before.map_or(&[][..], |status| &status.conditions);
        stamp_conditions(&mut self.status.get_or_insert_default().conditions, before, now);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("spec", |errors| validate_spec(&spec, errors));
        status::validate(self.status.as_ref(), None, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        status::validate_change(self.status.as_ref(), old.status.as_ref(), Change::Plain, errors);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors) {
        status::validate(self.status.as_ref(), old.status.as_ref(), errors);
        status::validate_change(self.status.as_ref(), old.status.as_ref(), Change::Status, errors);
    }

    fn validate_part_update(&self, _part: &str, old: &Self, errors: &mut FieldErrors) {
        status::validate(self.status.as_ref(), old.status.as_ref(), errors);
        status::validate_change(self.status.as_ref(), old.status.as_ref(), Change::Approval, errors);
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let seconds = spec.expiration_seconds.map(|seconds| duration_short(seconds.into()));
        vec![
            age(metadata_of(self), now),
            super::columns::or_none(&spec.signer_name),
            spec.username,
            seconds.unwrap_or_else(|| NONE.into()),
            status::cell(self.status.as_ref()),
        ]
    }

    fn selectable_field(&self, path: &str) -> Option<String> {
        let signer = || {
            self.spec
                .as_ref()
                .map(|spec| spec.signer_name.clone())
                .unwrap_or_default()
        };
        (path == "spec.signerName").then(signer)
    }
}

/// Sets the authenticated user as requester, and overwrites what the client claims.
pub fn set_requester(request: &mut CertificateSigningRequest, user: &UserInfo) {
    let spec = request.spec.get_or_insert_default();
    spec.username.clone_from(&user.username);
    spec.groups.clone_from(&user.groups);
    spec.uid.clone_from(&user.uid);
    let extra = user.extra.iter().map(|(name, values)| {
        let items = values.items.clone();
        (name.clone(), ExtraValue { items })
    });
    spec.extra = extra.collect();
}

/// Sets the times of conditions if they are missing. The transition time changes with the status.
fn stamp_conditions(
    conditions: &mut [CertificateSigningRequestCondition],
    before: &[CertificateSigningRequestCondition],
    now: Time,
) {
    let times: BTreeMap<(&str, &str), Time> = before
        .iter()
        .filter_map(|old| Some(((old.r#type.as_str(), old.status.as_str()), old.last_transition_time?)))
        .collect();
    for condition in conditions {
        let since = times
            .get(&(condition.r#type.as_str(), condition.status.as_str()))
            .copied();
        condition.last_update_time.get_or_insert(now);
        condition.last_transition_time.get_or_insert(since.unwrap_or(now));
    }
}

fn validate_spec(spec: &CertificateSigningRequestSpec, errors: &mut FieldErrors) {
    errors.field("request", |errors| {
        if let Err(why) = pem::check_request(&spec.request) {
            errors.invalid("<request>", why);
        }
    });
    errors.field("usages", |errors| {
        if spec.usages.is_empty() {
            errors.required("");
        }
        let mut seen = BTreeSet::new();
        for (index, usage) in spec.usages.iter().enumerate() {
            errors.index(index, |errors| {
                if !USAGES.contains(&usage.as_str()) {
                    errors.not_supported(usage, USAGES);
                }
                if !seen.insert(usage) {
                    errors.duplicate(usage);
                }
            });
        }
    });
    errors.field("signerName", |errors| match spec.signer_name.as_str() {
        LEGACY_SIGNER => errors.invalid(
            LEGACY_SIGNER,
            "the legacy signerName is not allowed via this API version",
        ),
        name => signer::validate(name, errors),
    });
    if let Some(seconds) = spec.expiration_seconds
        && seconds < limits::CERTIFICATE_SECONDS_MIN
    {
        errors.field("expirationSeconds", |errors| {
            errors.invalid(seconds, "may not specify a duration less than 600 seconds (10 minutes)");
        });
    }
}
