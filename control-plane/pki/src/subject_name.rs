//! Writes subjects with several organisations, which the certificate library cannot.
//!
//! A certificate is a sequence of the signed part, the algorithm and the signature. The subject in the signed part is replaced,
//! and the certificate is signed again.

use base64::{Engine, engine::general_purpose::STANDARD};

use super::PkiError;

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT_ID: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const BIT_STRING: u8 = 0x03;

/// Object id of an organisation's name: 2.5.4.10.
const ORGANIZATION: &[u8] = &[0x55, 0x04, 0x0a];
/// Object id of a common name: 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
/// Object id of ECDSA with SHA-256: 1.2.840.10045.4.3.2.
const ECDSA_WITH_SHA256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02];

const PEM_LINE_CHARS: usize = 64;

/// Encodes a subject in DER.
pub(super) fn subject_name(organizations: &[String], common_name: &str) -> Vec<u8> {
    let attribute = |kind: &[u8], value: &str| {
        let pair = [der(OBJECT_ID, kind), der(UTF8_STRING, value.as_bytes())].concat();
        der(SET, &der(SEQUENCE, &pair))
    };
    let organizations = organizations.iter().map(|name| attribute(ORGANIZATION, name));
    let parts: Vec<Vec<u8>> = organizations.chain([attribute(COMMON_NAME, common_name)]).collect();
    der(SEQUENCE, &parts.concat())
}

/// Replaces the subject of a certificate. `sign` makes the new signature, with ECDSA and SHA-256.
pub(super) fn with_subject(
    certificate: &[u8],
    subject: &[u8],
    sign: impl FnOnce(&[u8]) -> Result<Vec<u8>, PkiError>,
) -> Result<Vec<u8>, PkiError> {
    let unusable = || PkiError::Parse {
        what: "a new certificate".to_owned(),
        reason: "its subject is not found".to_owned(),
    };
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).map_err(|_| unusable())?;
    let signed = parsed.tbs_certificate.as_ref();
    let old = parsed.tbs_certificate.subject.as_raw();
    // The issuer can have the same bytes, so the place counts.
    let start = (old.as_ptr() as usize).checked_sub(signed.as_ptr() as usize);
    let start = start.ok_or_else(unusable)?;
    let content = content_start(signed).ok_or_else(unusable)?;
    let before = signed.get(content..start).ok_or_else(unusable)?;
    let after = signed.get(start + old.len()..).ok_or_else(unusable)?;
    let signed = der(SEQUENCE, &[before, subject, after].concat());
    // No bits of the last byte are unused.
    let signature = [&[0], sign(&signed)?.as_slice()].concat();
    let algorithm = der(SEQUENCE, &der(OBJECT_ID, ECDSA_WITH_SHA256));
    Ok(der(
        SEQUENCE,
        &[signed, algorithm, der(BIT_STRING, &signature)].concat(),
    ))
}

/// Encodes a certificate as PEM.
pub(super) fn pem_of(certificate: &[u8]) -> String {
    let text = STANDARD.encode(certificate);
    let lines = text.as_bytes().chunks(PEM_LINE_CHARS);
    let lines: String = lines
        .map(|line| format!("{}\n", String::from_utf8_lossy(line)))
        .collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

/// Encodes a value with its type and length.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let significant = length.iter().position(|byte| *byte != 0).unwrap_or(length.len() - 1);
    let length = &length[significant..];
    let mut encoded = vec![tag];
    match length {
        [short @ 0..0x80] => encoded.push(*short),
        long => {
            encoded.push(0x80 | long.len() as u8);
            encoded.extend(long);
        }
    }
    encoded.extend(content);
    encoded
}

/// Returns the length of a value's type and length.
fn content_start(value: &[u8]) -> Option<usize> {
    match *value.get(1)? {
        0..0x80 => Some(2),
        long => Some(2 + usize::from(long & 0x7f)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_have_their_shortest_form() {
        for (length, header) in [
            (0, &[SEQUENCE, 0][..]),
            (127, &[SEQUENCE, 127]),
            (128, &[SEQUENCE, 0x81, 128]),
            (255, &[SEQUENCE, 0x81, 255]),
            (256, &[SEQUENCE, 0x82, 1, 0]),
        ] {
            let encoded = der(SEQUENCE, &vec![0; length]);
            assert_eq!(&encoded[..header.len()], header);
            assert_eq!(encoded.len(), header.len() + length);
            assert_eq!(content_start(&encoded), Some(header.len()));
        }
    }
}
