//! Cluster key: seals the data keys and the recovery key in the store. Every server has it in its files.

use std::path::Path;

use ring::{
    aead::{AES_256_GCM, LessSafeKey, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
};

use super::sealing::{self, KEY_BYTES, NonceBytes};
use crate::pki::{CertificateAuthority, PkiError, files};

/// Name of its file beside the certificate authority.
const FILE: &str = "cluster.key";

/// Key that all servers of a cluster share.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterKey([u8; KEY_BYTES]);

impl ClusterKey {
    /// Derives the key from the private key of the cluster's first certificate authority.
    #[must_use]
    pub fn of(authority: &CertificateAuthority) -> Self {
        let secret = Salt::new(HKDF_SHA256, b"trireme").extract(authority.key_pem().as_bytes());
        let mut key = [0; KEY_BYTES];
        secret
            .expand(&[b"cluster key"], HKDF_SHA256)
            .and_then(|derived| derived.fill(&mut key))
            .expect("HKDF-SHA256 yields keys of 32 bytes");
        Self(key)
    }

    /// Reads the key of the cluster whose authority is in `directory`. It has a file only if it cannot be derived from the
    /// authority.
    ///
    /// # Errors
    /// [`PkiError::File`], [`PkiError::Parse`].
    pub fn load(directory: &Path, authority: &CertificateAuthority) -> Result<Self, PkiError> {
        let path = directory.join(FILE);
        if !path.exists() {
            return Ok(Self::of(authority));
        }
        let text = files::read_text(&path)?;
        Self::parse(&text).ok_or_else(|| PkiError::Parse {
            what: path.display().to_string(),
            reason: format!("a cluster key has {} hexadecimal digits", 2 * KEY_BYTES),
        })
    }

    /// Writes the key beside the authority, unless it can be derived from it. An existing file is always replaced: an interrupted
    /// join can leave the key of another cluster.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn save(&self, directory: &Path, authority: &CertificateAuthority) -> Result<(), PkiError> {
        let path = directory.join(FILE);
        if *self == Self::of(authority) && !path.exists() {
            return Ok(());
        }
        files::write_private(&path, self.to_text().as_bytes())
    }

    /// Parses the text of a key.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut key = [0; KEY_BYTES];
        hex::decode_to_slice(text.trim(), &mut key).ok()?;
        Some(Self(key))
    }

    /// Returns the key as text. Only joining servers receive it.
    #[must_use]
    pub fn to_text(&self) -> String {
        hex::encode(self.0)
    }

    /// Seals a key of the cluster. `name` is the key's name in the store.
    pub(crate) fn seal(&self, name: &str, plain: &[u8], nonce: NonceBytes) -> Vec<u8> {
        sealing::seal(&self.cipher(), name.as_bytes(), nonce, &[], plain)
    }

    /// Opens a key of the cluster; `None` if it is damaged or belongs to another cluster.
    pub(crate) fn open(&self, name: &str, sealed: &[u8]) -> Option<Vec<u8>> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_an_interrupted_join_is_replaced() {
        let directory = tempfile::tempdir().expect("directory");
        let path = directory.path();
        let now = jiff::Timestamp::from_second(1_800_000_000).expect("in range");
        let authority = CertificateAuthority::create("a", now).expect("CA");
        ClusterKey([7; KEY_BYTES]).save(path, &authority).expect("saved");
        let own = ClusterKey::of(&authority);
        own.save(path, &authority).expect("saved");
        assert_eq!(ClusterKey::load(path, &authority).expect("loaded"), own);
    }
}
