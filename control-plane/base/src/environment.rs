//! Clock and random source.
//!
//! Only this module reads the system's clock and random source. Other code receives an [`Environment`], so that tests
//! and simulations control both (D7).

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use jiff::Timestamp;
use tokio::time::Instant;
use trireme_proto::api::meta::v1::Time;

use crate::limits;

/// Source of the current time.
pub trait Clock: Send + Sync + 'static {
    /// Returns the current time.
    fn now(&self) -> Timestamp;
}

/// Source of random bytes.
pub trait Entropy: Send + Sync + 'static {
    /// Fills `bytes` with random bytes.
    fn fill(&self, bytes: &mut [u8]);
}

/// A clock and a random source.
#[derive(Clone)]
pub struct Environment {
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

struct SystemClock;
struct SystemEntropy;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

impl Entropy for SystemEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        rand::fill(bytes);
    }
}

/// Returns the time since the first call, for the deadlines of pure functions.
pub fn clock() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

/// Alphabet of generated name suffixes. Without vowels and ambiguous digits, no words appear.
const SUFFIX_ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

impl Environment {
    /// Uses the system's clock and random source.
    #[must_use]
    pub fn system() -> Self {
        Self::new(Arc::new(SystemClock), Arc::new(SystemEntropy))
    }

    /// Uses the given clock and random source.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> Self {
        Self { clock, entropy }
    }

    /// Returns the current time.
    #[must_use]
    pub fn timestamp(&self) -> Timestamp {
        self.clock.now()
    }

    /// Returns the current time in whole seconds, as objects store it.
    #[must_use]
    pub fn now(&self) -> Time {
        Time {
            seconds: self.clock.now().as_second(),
            nanos: 0,
        }
    }

    /// Returns `N` random bytes.
    #[must_use]
    pub fn bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.entropy.fill(&mut bytes);
        bytes
    }

    /// Returns a random number.
    #[must_use]
    pub fn seed(&self) -> u64 {
        u64::from_le_bytes(self.bytes())
    }

    /// Returns a new uid: a version 4 UUID.
    #[must_use]
    pub fn uid(&self) -> String {
        let mut bytes: [u8; 16] = self.bytes();
        bytes[6] = (bytes[6] & 0x0f) | 0x40;
        bytes[8] = (bytes[8] & 0x3f) | 0x80;
        let digits = hex::encode(bytes);
        [
            &digits[..8],
            &digits[8..12],
            &digits[12..16],
            &digits[16..20],
            &digits[20..],
        ]
        .join("-")
    }

    /// Returns `base` with a random suffix.
    #[must_use]
    pub fn generate_name(&self, base: &str) -> String {
        let mut end = base.len().min(limits::GENERATE_NAME_BASE_MAX_BYTES);
        while !base.is_char_boundary(end) {
            end -= 1;
        }
        let random: [u8; limits::GENERATE_NAME_SUFFIX_CHARS] = self.bytes();
        let letters = random
            .iter()
            .map(|byte| char::from(SUFFIX_ALPHABET[usize::from(*byte) % SUFFIX_ALPHABET.len()]));
        base[..end].chars().chain(letters).collect()
    }
}

impl std::fmt::Debug for Environment {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Environment")
    }
}

pub mod testing {
    //! A clock that stands still until told, and a random source that counts.

    use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

    use super::*;

    /// A clock that tests set, in seconds since the Unix epoch.
    pub struct ManualClock(pub AtomicI64);

    impl Clock for ManualClock {
        fn now(&self) -> Timestamp {
            Timestamp::from_second(self.0.load(Ordering::SeqCst)).expect("a test's time is in range")
        }
    }

    /// Splitmix64 over a counter: different bytes each time, the same in each run.
    pub(crate) struct CountingEntropy(pub(crate) AtomicU64);

    impl Entropy for CountingEntropy {
        fn fill(&self, bytes: &mut [u8]) {
            for chunk in bytes.chunks_mut(8) {
                let mut z = self
                    .0
                    .fetch_add(1, Ordering::SeqCst)
                    .wrapping_add(1)
                    .wrapping_mul(0x9e37_79b9_7f4a_7c15);
                z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
                z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
                chunk.copy_from_slice(&(z ^ (z >> 31)).to_le_bytes()[..chunk.len()]);
            }
        }
    }

    /// Initial time of the manual clock, in seconds since the Unix epoch.
    pub const START_SECONDS: i64 = 1_800_000_000;

    /// Returns a manual clock, and an environment with that clock and deterministic entropy.
    pub fn manual() -> (Arc<ManualClock>, Environment) {
        let clock = Arc::new(ManualClock(AtomicI64::new(START_SECONDS)));
        let environment = Environment::new(clock.clone(), Arc::new(CountingEntropy(AtomicU64::new(0))));
        (clock, environment)
    }
}

/// Version of the program, as clients see it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uids_are_version_4_and_differ() {
        let (_, environment) = testing::manual();
        let (one, two) = (environment.uid(), environment.uid());
        assert_ne!(one, two);
        assert_eq!(one.len(), 36);
        assert_eq!(one.as_bytes()[14], b'4');
        assert!(matches!(one.as_bytes()[19], b'8' | b'9' | b'a' | b'b'));
    }

    #[test]
    fn generated_names_fit_a_label() {
        let environment = Environment::system();
        let name = environment.generate_name(&"x".repeat(100));
        assert_eq!(name.len(), 63);
        assert!(environment.generate_name("web-").starts_with("web-"));
        assert_eq!(environment.generate_name("web-").len(), 9);
    }
}
