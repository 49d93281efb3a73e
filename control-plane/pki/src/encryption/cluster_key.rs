//! Cluster key: seals the data keys and the recovery key in the store. Every server has it in its files.

use ring::{
    aead::{AES_256_GCM, LessSafeKey, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
};

use super::sealing::{self, KEY_BYTES, NonceBytes};
use crate::CertificateAuthority;

/// Key that all servers of a cluster share.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterKey([u8; KEY_BYTES]);

impl ClusterKey {
    /// Derives the key from the private key of the cluster's first certificate authority.
    #[must_use]
    pub fn of(authority: &CertificateAuthority) -> Self {
        Self::derive(authority.key_pem().as_bytes())
    }

    pub(super) fn derive(secret: &[u8]) -> Self {
        let secret = Salt::new(HKDF_SHA256, b"trireme").extract(secret);
        let mut key = [0; KEY_BYTES];
        secret
            .expand(&[b"cluster key"], HKDF_SHA256)
            .and_then(|derived| derived.fill(&mut key))
            .expect("HKDF-SHA256 yields keys of 32 bytes");
        Self(key)
    }

    /// Parses the text of a key.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut key = [0; KEY_BYTES];
        hex::decode_to_slice(text.trim(), &mut key).ok()?;
        Some(Self(key))
    }

    /// Returns the key as text. Only servers receive it.
    #[must_use]
    pub fn to_text(&self) -> String {
        hex::encode(self.0)
    }

    /// Seals a key of the cluster. `name` is the key's name in the store.
    pub fn seal(&self, name: &str, plain: &[u8], nonce: NonceBytes) -> Vec<u8> {
        sealing::seal(&self.cipher(), name.as_bytes(), nonce, &[], plain)
    }

    /// Opens a key of the cluster; `None` if it is damaged or belongs to another cluster.
    pub(super) fn open(&self, name: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        sealing::open(&self.cipher(), name.as_bytes(), sealed)
    }

    /// Derives the cipher of the sealed file with this header.
    pub(super) fn file_cipher(&self, header: &[u8]) -> LessSafeKey {
        let secret = Salt::new(HKDF_SHA256, header).extract(&self.0);
        let info = [&b"sealed file"[..]];
        let derived = secret.expand(&info, &AES_256_GCM);
        LessSafeKey::new(UnboundKey::from(derived.expect("HKDF-SHA256 yields keys of 32 bytes")))
    }

    fn cipher(&self) -> LessSafeKey {
        sealing::cipher(&self.0)
    }
}

impl std::fmt::Debug for ClusterKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("ClusterKey")
    }
}
