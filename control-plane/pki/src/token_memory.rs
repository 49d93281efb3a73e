//! Remembers for some time what was found out about a token, so that a client with many requests costs one check.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use sha2::{Digest, Sha256};
use tokio::time::Instant;
use trireme_base::limits::VERIFIED_TOKENS_MAX;

/// Findings by the digest of their token.
pub(super) struct TokenMemory<T> {
    /// Time for which a finding counts.
    age_max: Duration,
    findings: Mutex<BTreeMap<[u8; 32], (Instant, T)>>,
}

impl<T: Clone> TokenMemory<T> {
    pub(super) fn new(age_max: Duration) -> Self {
        Self {
            age_max,
            findings: Mutex::default(),
        }
    }

    /// Returns what was found out about a token a short time ago.
    pub(super) fn get(&self, token: &str) -> Option<T> {
        let findings = self.findings.lock().unwrap_or_else(PoisonError::into_inner);
        let (found_at, finding) = findings.get(&digest(token))?;
        (found_at.elapsed() < self.age_max).then(|| finding.clone())
    }

    /// Remembers a finding.
    pub(super) fn add(&self, token: &str, finding: T) {
        let mut findings = self.findings.lock().unwrap_or_else(PoisonError::into_inner);
        if findings.len() >= VERIFIED_TOKENS_MAX {
            findings.retain(|_, (found_at, _)| found_at.elapsed() < self.age_max);
        }
        if findings.len() < VERIFIED_TOKENS_MAX {
            findings.insert(digest(token), (Instant::now(), finding));
        }
    }
}

fn digest(token: &str) -> [u8; 32] {
    Sha256::digest(token.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGE_MAX: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn findings_are_forgotten_after_a_short_time() {
        let memory = TokenMemory::new(AGE_MAX);
        assert_eq!(memory.get("a"), None);
        memory.add("a", 1);
        memory.add("b", 2);
        assert_eq!((memory.get("a"), memory.get("b")), (Some(1), Some(2)));
        tokio::time::advance(AGE_MAX).await;
        assert_eq!(memory.get("a"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn memory_is_limited() {
        let memory = TokenMemory::new(AGE_MAX);
        for index in 0..=VERIFIED_TOKENS_MAX {
            memory.add(&index.to_string(), 1);
        }
        assert_eq!(memory.findings.lock().expect("no panic").len(), VERIFIED_TOKENS_MAX);
        tokio::time::advance(AGE_MAX).await;
        memory.add("new", 1);
        assert_eq!(memory.get("new"), Some(1));
    }
}
