//! Generates names: from a seed for pods, and from the template for ReplicaSets.
//!
//! All functions are pure, so one decision gives the same name everywhere.

use trireme_apimachinery::hash::mix;

/// Letters and digits that form no words and are hard to confuse.
const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
/// Length of a generated suffix.
const SUFFIX_LENGTH: usize = 5;
/// Maximum length of the prefix, so that the name is a valid DNS label.
const PREFIX_LENGTH: usize = 63 - SUFFIX_LENGTH;

/// 64-bit FNV-1a hash. Unlike the hash of the standard library, it is the same in all versions and on all machines.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StableHash(u64);

impl StableHash {
    /// Makes the hash of no input.
    pub(crate) fn new() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }

    /// Adds bytes to the hash.
    #[must_use]
    pub(crate) fn write(mut self, bytes: &[u8]) -> Self {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        self
    }

    /// Returns the hash with its bits mixed.
    pub(crate) fn finish(self) -> u64 {
        mix(self.0)
    }
}

impl Default for StableHash {
    fn default() -> Self {
        Self::new()
    }
}

/// Converts a number to `length` letters.
pub(crate) fn spell(mut number: u64, length: usize) -> String {
    let base = ALPHABET.len() as u64;
    let mut text = String::with_capacity(length);
    for _ in 0..length {
        text.push(char::from(ALPHABET[(number % base) as usize]));
        number /= base;
    }
    text
}

/// Generates the name number `index` for a prefix. `taken` tells which names are in use.
pub(crate) fn generate(prefix: &str, seed: u64, index: u64, mut taken: impl FnMut(&str) -> bool) -> String {
    let prefix = shorten(prefix);
    let mut attempt = 0_u64;
    loop {
        let number = mix(seed ^ mix(index).rotate_left(17) ^ mix(attempt).rotate_left(41));
        let name = format!("{prefix}{}", spell(number, SUFFIX_LENGTH));
        if !taken(&name) {
            return name;
        }
        attempt += 1;
    }
}

/// Shortens the prefix so that a suffix fits.
fn shorten(prefix: &str) -> &str {
    let mut end = prefix.len().min(PREFIX_LENGTH);
    while !prefix.is_char_boundary(end) {
        end -= 1;
    }
    &prefix[..end]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_stable_distinct_and_short() {
        let mut names = BTreeSet::new();
        for index in 0..2_000 {
            let name = generate("web-", 7, index, |name| names.contains(name));
            assert!(names.insert(name));
        }
        assert_eq!(generate("web-", 7, 0, |_| false), generate("web-", 7, 0, |_| false));
        assert_ne!(generate("web-", 7, 0, |_| false), generate("web-", 8, 0, |_| false));
        assert_eq!(generate(&"x".repeat(300), 1, 1, |_| false).len(), 63);
        assert!(names.iter().all(|name| name.len() == 9));
    }

    #[test]
    fn hash_is_the_published_one() {
        // Published test vector: FNV-1a of "a", before mixing.
        assert_eq!(StableHash::new().write(b"a").0, 0xaf63_dc4c_8601_ec8c);
    }
}
