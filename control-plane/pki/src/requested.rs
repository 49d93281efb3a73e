//! Signs certificate requests of users and nodes, whose subject and names the request decides.
//!
//! [`CertificateAuthority::issue`] decides about the whole content itself, and so fits only the cluster's own members. Here
//! the content was checked against the rules of a signer, and the request was approved. The certificate has the subject
//! exactly as requested, with all its groups, which `rcgen` cannot write.

use std::{net::IpAddr, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use jiff::Timestamp;
use rcgen::SigningKey;
use trireme_base::limits;
use trireme_kinds::facts::certificates::{
    CLIENT_AUTH, DIGITAL_SIGNATURE, KEY_ENCIPHERMENT, RequestedIdentity, SERVER_AUTH,
};
use x509_parser::{
    certificate::X509Certificate, certification_request::X509CertificationRequest, extensions::ParsedExtension,
    pem::Pem, prelude::FromDer,
};

use super::{
    CertificateAuthority, PkiError, TLS_SERVER_NAME,
    der::{self, element, sequence},
};

/// Version 3 of a certificate, in its field.
const VERSION: [u8; 5] = [0xa0, 0x03, 0x02, 0x01, 0x02];
/// Algorithm of the authority's signatures: ecdsa-with-SHA256.
const ALGORITHM: [u8; 12] = [0x30, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02];
/// Tag of a certificate's extensions.
const EXTENSIONS: u8 = 0xa3;
/// Tag of the key's id in the extension that names the authority's key.
const KEY_ID: u8 = 0x80;

const BASIC_CONSTRAINTS: [u8; 3] = [0x55, 0x1d, 0x13];
const KEY_USAGE: [u8; 3] = [0x55, 0x1d, 0x0f];
const EXTENDED_KEY_USAGE: [u8; 3] = [0x55, 0x1d, 0x25];
const SUBJECT_ALT_NAME: [u8; 3] = [0x55, 0x1d, 0x11];
const AUTHORITY_KEY_ID: [u8; 3] = [0x55, 0x1d, 0x23];
const SERVER_AUTH_ID: [u8; 8] = [0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01];
const CLIENT_AUTH_ID: [u8; 8] = [0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02];

/// Time since which the year has four digits: the beginning of 2050, in seconds since 1970.
const GENERALIZED_TIME_SINCE_SECONDS: i64 = 2_524_608_000;
/// Length of a line of PEM.
const PEM_LINE_BYTES: usize = 64;

impl CertificateAuthority {
    /// Signs a request with the subject, names and usages that it asks for. Returns the certificate alone, PEM.
    ///
    /// The caller has checked the request's signature, and its content against the rules of its signer.
    ///
    /// # Errors
    /// [`PkiError::Request`] if the request is malformed, or [`PkiError::Name`] if it asks for the name of a server.
    pub fn issue_requested(
        &self,
        request_pem: &[u8],
        usages: &[String],
        validity: Duration,
        mut serial: [u8; 16],
        now: Timestamp,
    ) -> Result<String, PkiError> {
        let unusable = |reason: String| PkiError::Request { reason };
        let identity = RequestedIdentity::parse(request_pem).map_err(unusable)?;
        refuse_server_names(&identity)?;
        let block = Pem::iter_from_buffer(request_pem).next().and_then(Result::ok);
        let block = block.ok_or_else(|| unusable("it is not PEM".to_owned()))?;
        let (_, request) =
            X509CertificationRequest::from_der(&block.contents).map_err(|error| unusable(error.to_string()))?;
        let (_, authority) =
            x509_parser::parse_x509_certificate(self.certificate_der()).map_err(|error| PkiError::Parse {
                what: "the CA certificate".to_owned(),
                reason: error.to_string(),
            })?;
        let info = &request.certification_request_info;
        // Serial numbers must be positive.
        serial[0] = (serial[0] & 0x7f) | 0x40;
        let (from, until) = period(validity, now, &authority);
        let content = sequence(&[
            &VERSION,
            &element(der::INTEGER, &serial),
            &ALGORITHM,
            authority.subject().as_raw(),
            &sequence(&[&time(from), &time(until)]),
            info.subject.as_raw(),
            info.subject_pki.raw,
            &extensions(
                &identity,
                usages,
                &authority,
                info.subject.iter_attributes().next().is_none(),
            ),
        ]);
        let signature = self.signing_key().sign(&content).map_err(PkiError::Generate)?;
        // No bits of the last byte are unused.
        let signature = element(der::BIT_STRING, &[&[0], signature.as_slice()].concat());
        Ok(to_pem(&sequence(&[&content, &ALGORITHM, &signature])))
    }
}

/// Refuses names by which the cluster's servers know each other.
fn refuse_server_names(identity: &RequestedIdentity) -> Result<(), PkiError> {
    let is_of_server = |name: &&String| {
        let name = name.to_ascii_lowercase();
        let beginning = name.trim_end_matches('.').strip_suffix(TLS_SERVER_NAME);
        beginning.is_some_and(|beginning| beginning.is_empty() || beginning.ends_with('.'))
    };
    match identity.dns_names.iter().find(is_of_server) {
        Some(name) => Err(PkiError::Name {
            name: name.clone(),
            reason: "it belongs to the cluster's servers".to_owned(),
        }),
        None => Ok(()),
    }
}

/// Returns the first and the last second of the validity. The beginning is dated back, because clocks differ. Only a short
/// validity is that long from now on.
fn period(validity: Duration, now: Timestamp, authority: &X509Certificate<'_>) -> (i64, i64) {
    let seconds = |duration: Duration| i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
    let (now, backdated) = (now.as_second(), seconds(limits::REQUESTED_BACKDATED));
    let end = now.saturating_add(seconds(validity));
    let end = if validity < limits::REQUESTED_SHORT_VALIDITY {
        end
    } else {
        end - backdated
    };
    (now - backdated, end.min(authority.validity().not_after.timestamp()))
}

fn time(seconds: i64) -> Vec<u8> {
    let time = Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX);
    if seconds < GENERALIZED_TIME_SINCE_SECONDS {
        element(der::UTC_TIME, time.strftime("%y%m%d%H%M%SZ").to_string().as_bytes())
    } else {
        element(
            der::GENERALIZED_TIME,
            time.strftime("%Y%m%d%H%M%SZ").to_string().as_bytes(),
        )
    }
}

fn extensions(
    identity: &RequestedIdentity,
    usages: &[String],
    authority: &X509Certificate<'_>,
    has_no_subject: bool,
) -> Vec<u8> {
    let has = |usage: &str| usages.iter().any(|own| own == usage);
    let mut list = vec![extension(&BASIC_CONSTRAINTS, true, &sequence(&[]))];
    let key_usage = match (has(DIGITAL_SIGNATURE), has(KEY_ENCIPHERMENT)) {
        (false, false) => None,
        // The first byte is the number of unused bits.
        (true, false) => Some([7, 0x80]),
        (false, true) => Some([5, 0x20]),
        (true, true) => Some([5, 0xa0]),
    };
    list.extend(key_usage.map(|bits| extension(&KEY_USAGE, true, &element(der::BIT_STRING, &bits))));
    let purposes: Vec<u8> = [(SERVER_AUTH, SERVER_AUTH_ID), (CLIENT_AUTH, CLIENT_AUTH_ID)]
        .into_iter()
        .filter(|(usage, _)| has(usage))
        .flat_map(|(_, id)| element(der::OBJECT_ID, &id))
        .collect();
    // Without this extension, the certificate would be good for every purpose.
    list.push(extension(&EXTENDED_KEY_USAGE, false, &sequence(&[&purposes])));
    let key_id = authority
        .iter_extensions()
        .find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
            _ => None,
        });
    list.extend(key_id.map(|id| extension(&AUTHORITY_KEY_ID, false, &sequence(&[&element(KEY_ID, id)]))));
    let names = alternative_names(identity);
    if !names.is_empty() {
        list.push(extension(&SUBJECT_ALT_NAME, has_no_subject, &sequence(&[&names])));
    }
    element(EXTENSIONS, &sequence(&[&list.concat()]))
}

fn extension(id: &[u8], is_critical: bool, value: &[u8]) -> Vec<u8> {
    let critical: &[u8] = if is_critical { &der::TRUE } else { &[] };
    sequence(&[
        &element(der::OBJECT_ID, id),
        critical,
        &element(der::OCTET_STRING, value),
    ])
}

fn alternative_names(identity: &RequestedIdentity) -> Vec<u8> {
    let texts = [
        (0x82, &identity.dns_names),
        (0x81, &identity.email_addresses),
        (0x86, &identity.uris),
    ];
    let texts = texts
        .into_iter()
        .flat_map(|(tag, names)| names.iter().flat_map(move |name| element(tag, name.as_bytes())));
    let addresses = identity.addresses.iter().flat_map(|address| match address {
        IpAddr::V4(address) => element(0x87, &address.octets()),
        IpAddr::V6(address) => element(0x87, &address.octets()),
    });
    texts.chain(addresses).collect()
}

fn to_pem(certificate: &[u8]) -> String {
    let text = STANDARD.encode(certificate);
    let mut pem = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for line in text.as_bytes().chunks(PEM_LINE_BYTES) {
        pem.extend(line.iter().copied().map(char::from));
        pem.push('\n');
    }
    pem.push_str("-----END CERTIFICATE-----\n");
    pem
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, SanType};
    use rustls_pki_types::{CertificateDer, pem::PemObject};
    use x509_parser::extensions::GeneralName;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn now() -> Timestamp {
        Timestamp::from_second(1_800_000_000).expect("in range")
    }

    fn request(names: &[&str]) -> String {
        let mut params = CertificateParams::new(Vec::new()).expect("params");
        params.distinguished_name.push(DnType::OrganizationName, "devs");
        // `rcgen` writes one value of each type.
        let organization = DnType::CustomDnType(vec![2, 5, 4, 10]);
        params.distinguished_name.push(organization, "ops");
        params.distinguished_name.push(DnType::CommonName, "ann");
        for name in names {
            let name = (*name).to_owned().try_into().expect("a name");
            params.subject_alt_names.push(SanType::DnsName(name));
        }
        params
            .subject_alt_names
            .push(SanType::IpAddress(IpAddr::from([10, 0, 0, 7])));
        let key = KeyPair::generate().expect("key");
        params.serialize_request(&key).expect("request").pem().expect("PEM")
    }

    fn issue(authority: &CertificateAuthority, request: &str, validity: Duration) -> Result<String, PkiError> {
        let usages = [DIGITAL_SIGNATURE, CLIENT_AUTH].map(str::to_owned);
        authority.issue_requested(request.as_bytes(), &usages, validity, [0xff; 16], now())
    }

    #[test]
    fn the_certificate_has_what_was_asked_for() {
        let authority = CertificateAuthority::create("c1", now()).expect("CA");
        let pem = issue(&authority, &request(&["web.example.com"]), HOUR).expect("issued");
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM");
        let (rest, certificate) = x509_parser::parse_x509_certificate(&der).expect("DER");
        assert!(rest.is_empty());
        let (_, issuer) = x509_parser::parse_x509_certificate(authority.certificate_der()).expect("DER");
        certificate
            .verify_signature(Some(issuer.public_key()))
            .expect("signed by the authority");
        assert_eq!(certificate.issuer(), issuer.subject());
        let groups: Vec<&str> = certificate
            .subject()
            .iter_organization()
            .map(|group| group.as_str().expect("text"))
            .collect();
        assert_eq!(groups, ["devs", "ops"]);
        let names = &certificate
            .subject_alternative_name()
            .expect("valid")
            .expect("present")
            .value
            .general_names;
        assert_eq!(
            *names,
            [
                GeneralName::DNSName("web.example.com"),
                GeneralName::IPAddress(&[10, 0, 0, 7])
            ]
        );
        let purposes = certificate.extended_key_usage().expect("valid").expect("present").value;
        assert!(purposes.client_auth && !purposes.server_auth && !purposes.any);
        assert!(!certificate.is_ca());
        let usage = certificate.key_usage().expect("valid").expect("present").value;
        assert!(usage.digital_signature() && !usage.key_encipherment() && !usage.key_cert_sign());
    }

    #[test]
    fn validity_is_dated_back_and_ends_with_the_authority() {
        let authority = CertificateAuthority::create("c1", now()).expect("CA");
        let (_, issuer) = x509_parser::parse_x509_certificate(authority.certificate_der()).expect("DER");
        let end_of_authority = issuer.validity().not_after.timestamp() - now().as_second();
        let backdated = i64::try_from(limits::REQUESTED_BACKDATED.as_secs()).expect("small");
        let day = 24 * 3_600;
        for (validity, expected) in [
            (HOUR, 3_600),
            (HOUR * 24, day - backdated),
            (HOUR * 24 * 366 * 100, end_of_authority),
        ] {
            let (from, until) = period(validity, now(), &issuer);
            assert_eq!(
                (now().as_second() - from, until - now().as_second()),
                (backdated, expected)
            );
        }
        assert_eq!(time(0), b"\x17\x0d700101000000Z");
        assert_eq!(time(2_524_608_000), b"\x18\x0f20500101000000Z");
    }

    #[test]
    fn names_of_servers_are_refused() {
        let authority = CertificateAuthority::create("c1", now()).expect("CA");
        for (name, is_refused) in [
            (TLS_SERVER_NAME, true),
            ("server-1.Trireme", true),
            ("mytrireme", false),
            ("trireme.example.com", false),
        ] {
            let issued = issue(&authority, &request(&[name]), HOUR);
            assert_eq!(issued.is_err(), is_refused, "{name}");
        }
    }
}
