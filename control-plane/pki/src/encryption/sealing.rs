//! Authenticated encryption (AES-256-GCM) of a value together with the place that it belongs to.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};

/// Size of all keys in bytes.
pub(super) const KEY_BYTES: usize = 32;

/// Bytes that sealing adds to a value.
pub(super) const SEAL_BYTES: usize = NONCE_LEN + MAX_TAG_LEN;

/// Random bytes for one use of a key.
pub(super) type NonceBytes = [u8; NONCE_LEN];

/// Returns the cipher for a key.
pub(super) fn cipher(key: &[u8; KEY_BYTES]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("a key of AES-256 has 32 bytes"))
}

/// Returns `head`, followed by the nonce, the encrypted value and its tag. The result opens only for the same `place`.
pub(super) fn seal(cipher: &LessSafeKey, place: &[u8], nonce: NonceBytes, head: &[u8], plain: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(head.len() + SEAL_BYTES + plain.len());
    sealed.extend_from_slice(head);
    sealed.extend_from_slice(&nonce);
    let start = sealed.len();
    sealed.extend_from_slice(plain);
    let nonce = Nonce::assume_unique_for_key(nonce);
    let tag = cipher
        .seal_in_place_separate_tag(nonce, Aad::from(place), &mut sealed[start..])
        .expect("values are far below the limit of AES-GCM, which is 64 GiB");
    sealed.extend_from_slice(tag.as_ref());
    sealed
}

/// Opens a value, without its head. `None` if it was sealed with another key or for another place, or was changed.
pub(super) fn open(cipher: &LessSafeKey, place: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, rest) = sealed.split_at_checked(NONCE_LEN)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let mut plain = rest.to_vec();
    let length = cipher.open_in_place(nonce, Aad::from(place), &mut plain).ok()?.len();
    plain.truncate(length);
    Some(plain)
}
