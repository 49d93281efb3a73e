//! Converts the keys that a cluster issues to the form that k3s writes in its kubeconfigs.
//!
//! Some clients, such as fabric8 for Java, take every `PRIVATE KEY` (PKCS #8) for an RSA key. They read a key on an
//! elliptic curve only as `EC PRIVATE KEY` (SEC 1, RFC 5915), and only if it names its curve.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;

/// Bytes before the secret of a P-256 key in PKCS #8: the algorithm, the curve and the start of the inner key.
const PKCS8_START: &[u8] = &[
    0x30, 0x81, 0x87, 0x02, 0x01, 0x00, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08,
    0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x04, 0x6d, 0x30, 0x6b, 0x02, 0x01, 0x01, 0x04, 0x20,
];
/// Bytes before the secret in SEC 1.
const SEC1_START: &[u8] = &[0x30, 0x77, 0x02, 0x01, 0x01, 0x04, 0x20];
/// The field between the secret and the public key that names the curve: 1.2.840.10045.3.1.7.
const SEC1_CURVE: &[u8] = &[0xa0, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];

const SECRET_BYTES: usize = 32;
const PEM_LINE_CHARS: usize = 64;

/// Returns the value of `client-key-data`. A P-256 key is converted to SEC 1; any other stays as it is.
pub(super) fn key_data(key_pem: &str) -> String {
    STANDARD.encode(as_sec1(key_pem).as_deref().unwrap_or(key_pem))
}

fn as_sec1(key_pem: &str) -> Option<String> {
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).ok()?;
    let fields = key.secret_der().strip_prefix(PKCS8_START)?;
    let (secret, public) = fields.split_at_checked(SECRET_BYTES)?;
    let text = STANDARD.encode([SEC1_START, secret, SEC1_CURVE, public].concat());
    let lines = text.as_bytes().chunks(PEM_LINE_CHARS);
    let lines: Vec<_> = lines.map(String::from_utf8_lossy).collect();
    let body = lines.join("\n");
    Some(format!(
        "-----BEGIN EC PRIVATE KEY-----\n{body}\n-----END EC PRIVATE KEY-----\n"
    ))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rcgen::KeyPair;

    use super::*;
    use crate::config::Identity;
    use crate::kubeconfig::Kubeconfig;

    fn public_key(key_pem: &str) -> Vec<u8> {
        let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).unwrap();
        let key = rustls::crypto::ring::sign::any_supported_type(&key).unwrap();
        key.public_key().unwrap().to_vec()
    }

    #[test]
    fn an_issued_key_is_written_as_sec1_with_its_curve() {
        let identity = Identity {
            cert_pem: "cert".to_owned(),
            key_pem: KeyPair::generate().unwrap().serialize_pem(),
        };
        let created = Kubeconfig::new("trireme", "admin", &["127.0.0.1:6443".to_owned()], "ca", &identity);
        let mut renewed = created.clone();
        renewed.set_identity(&identity).unwrap();
        assert_eq!(renewed, created);

        let access = created.access(None, Path::new("/")).unwrap();
        let written = access.config.identity.unwrap().key_pem;
        assert!(written.starts_with("-----BEGIN EC PRIVATE KEY-----\nMHcCAQEEI"));
        assert!(written.replace('\n', "").contains("AoGCCqGSM49AwEHoUQDQgAE"));
        assert_eq!(public_key(&written), public_key(&identity.key_pem));
        assert_eq!(key_data(&written), STANDARD.encode(&written));
    }

    #[test]
    fn other_keys_stay_as_they_are() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
        assert_eq!(key_data(&key.serialize_pem()), STANDARD.encode(key.serialize_pem()));
    }
}
