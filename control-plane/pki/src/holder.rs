//! Reads the holder of a certificate from its subject, and other details for people.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use rustls_pki_types::{CertificateDer, pem::PemObject};
use x509_parser::{extensions::GeneralName, prelude::AttributeTypeAndValue};

use super::Subject;

/// Returns the holder of a certificate; `None` unless the subject has exactly one common name, which agrees with the
/// organisations.
pub fn subject_of(certificate: &CertificateDer<'_>) -> Option<Subject> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let subject = parsed.subject();
    let organizations: Result<Vec<&str>, _> = subject.iter_organization().map(AttributeTypeAndValue::as_str).collect();
    let mut common_names = subject.iter_common_name();
    let parsed = Subject::parse(&organizations.ok()?, common_names.next()?.as_str().ok()?)?;
    // With a second name, it would be ambiguous which one counts.
    common_names.next().is_none().then_some(parsed)
}

/// Returns the time from which a certificate is invalid, in seconds since 1970.
pub fn expiry_of(certificate: &CertificateDer<'_>) -> Option<i64> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(parsed.validity().not_after.timestamp())
}

/// Returns the time for which a certificate was issued.
pub fn validity_of(certificate: &CertificateDer<'_>) -> Option<Duration> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let seconds = parsed.validity().not_after.timestamp() - parsed.validity().not_before.timestamp();
    u64::try_from(seconds).ok().map(Duration::from_secs)
}

/// Returns the name of the authority that signed a certificate.
pub fn issuer_of(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = parsed.issuer().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}

/// Returns the id of the agent installation in a node's certificate.
pub fn installation_of(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let unit = parsed.subject().iter_organizational_unit().next()?;
    unit.as_str().ok().map(str::to_owned)
}

/// Contents of a certificate, for a list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CertificateDetails {
    /// Common name of the holder.
    pub holder: String,
    /// Host names and addresses that it is for.
    pub names: Vec<String>,
    /// Expiry, in seconds since 1970.
    pub expires_at_seconds: i64,
    /// Name of the authority that signed it.
    pub issuer: String,
}

/// Reads the details of a certificate; `None` if it is damaged.
#[must_use]
pub fn details_of(certificate: &CertificateDer<'_>) -> Option<CertificateDetails> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let extension = parsed.subject_alternative_name().ok()?;
    let names = extension.map_or(&[][..], |extension| &extension.value.general_names);
    let common_name = parsed.subject().iter_common_name().next();
    Some(CertificateDetails {
        holder: common_name
            .and_then(|name| name.as_str().ok())
            .unwrap_or_default()
            .to_owned(),
        names: names.iter().filter_map(text_of).collect(),
        expires_at_seconds: parsed.validity().not_after.timestamp(),
        issuer: issuer_of(certificate).unwrap_or_default(),
    })
}

/// Does the same for a certificate in PEM, or the first one of a chain.
#[must_use]
pub fn details_of_pem(pem: &str) -> Option<CertificateDetails> {
    details_of(&CertificateDer::from_pem_slice(pem.as_bytes()).ok()?)
}

fn text_of(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes)
                .ok()
                .map(|bytes| Ipv4Addr::from(bytes).to_string()),
            _ => <[u8; 16]>::try_from(*bytes)
                .ok()
                .map(|bytes| Ipv6Addr::from(bytes).to_string()),
        },
        _ => None,
    }
}
