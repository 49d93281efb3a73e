//! Encryption of one value with a data key. Pure.
//!
//! An encrypted value is `trireme:enc:v1:`, the id of the key, `:`, and the sealed object. No message in protobuf begins with
//! these bytes, so plain and encrypted values cannot be confused.

use bytes::Bytes;
use ring::{
    aead::{AES_256_GCM, LessSafeKey, UnboundKey},
    hkdf::{HKDF_SHA256, Prk},
};

use super::sealing::{self, KEY_BYTES, NonceBytes, SEAL_BYTES};

/// Size of a key's id in bytes. As text, it has twice as many digits.
pub(super) const KEY_ID_BYTES: usize = 4;

const MARK: &[u8] = b"trireme:enc:v1:";
const KEY_ID_DIGITS: usize = 2 * KEY_ID_BYTES;
const HEAD_BYTES: usize = MARK.len() + KEY_ID_DIGITS + 1;

/// Bytes that encryption adds to a value.
pub const OVERHEAD_BYTES: usize = HEAD_BYTES + SEAL_BYTES;

/// Returns the id of the key that a value is encrypted with; `None` for a plain value.
#[must_use]
pub fn key_id_of(value: &[u8]) -> Option<&str> {
    let id = value.strip_prefix(MARK)?.get(..KEY_ID_DIGITS).unwrap_or_default();
    Some(std::str::from_utf8(id).unwrap_or_default())
}

/// Key that encrypts values. Each object is encrypted with a key of its own, which is derived from this one.
pub(super) struct DataKey {
    head: Vec<u8>,
    secret: Prk,
}

impl DataKey {
    pub(super) fn new(id: &str, secret: &[u8; KEY_BYTES]) -> Self {
        Self {
            head: [MARK, id.as_bytes(), b":"].concat(),
            secret: Prk::new_less_safe(HKDF_SHA256, secret),
        }
    }

    /// Encrypts the value of the store's key `place`.
    pub(super) fn encrypt(&self, place: &[u8], plain: &[u8], nonce: NonceBytes) -> Bytes {
        sealing::seal(&self.cipher_for(place), place, nonce, &self.head, plain).into()
    }

    /// Decrypts the value of the store's key `place`; `None` if it is damaged, or was moved there from another key.
    pub(super) fn decrypt(&self, place: &[u8], value: &[u8]) -> Option<Bytes> {
        let sealed = value.strip_prefix(&self.head[..])?;
        sealing::open(&self.cipher_for(place), place, sealed).map(Bytes::from)
    }

    fn cipher_for(&self, place: &[u8]) -> LessSafeKey {
        let info = [&b"object"[..], place];
        let derived = self.secret.expand(&info, &AES_256_GCM);
        LessSafeKey::new(UnboundKey::from(derived.expect("HKDF-SHA256 yields keys of 32 bytes")))
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use trireme_proto::api::core::v1::Secret;

    use super::*;

    const PLACE: &[u8] = b"/registry/core/secrets/shop/db";

    #[test]
    fn only_the_same_key_and_place_decrypt_a_value() {
        let (key, other) = (DataKey::new("0000000a", &[1; 32]), DataKey::new("0000000a", &[2; 32]));
        let value = key.encrypt(PLACE, b"password", [3; 12]);
        assert_eq!(value.len(), b"password".len() + OVERHEAD_BYTES);
        assert_eq!(key_id_of(&value), Some("0000000a"));
        assert_eq!(key.decrypt(PLACE, &value).as_deref(), Some(&b"password"[..]));
        assert_eq!(key.decrypt(b"/registry/core/secrets/shop/dc", &value), None);
        assert_eq!(other.decrypt(PLACE, &value), None);
        for at in 0..value.len() {
            let mut changed = value.to_vec();
            changed[at] ^= 1;
            assert_eq!(key.decrypt(PLACE, &changed), None, "byte {at}");
            assert_eq!(key.decrypt(PLACE, &value[..at]), None, "the first {at} bytes");
        }
        assert_ne!(value, key.encrypt(PLACE, b"password", [4; 12]));
    }

    #[test]
    fn an_encrypted_value_is_no_object() {
        let value = DataKey::new("0000000a", &[1; 32]).encrypt(PLACE, b"", [3; 12]);
        Secret::decode(value).expect_err("it does not decode");
        assert_eq!(key_id_of(&Secret::default().encode_to_vec()), None);
        assert_eq!(key_id_of(b"\x0a\x04name"), None);
    }
}
