//! One-time codes of `ui`, and the sessions for which they are exchanged.
//!
//! Only digests are kept, so the time of a comparison tells nothing about a secret.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;
use trireme_cli_runtime::limits::UI_SECRET_BYTES;

/// The way in which a code reaches the browser.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    /// The user copies it from the terminal.
    Printed,
    /// It is an argument of the browser. All users of the machine can read arguments, so only this user's programs may use it.
    Opened,
}

/// Unused codes and open sessions.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    codes: BTreeMap<Vec<u8>, Entry>,
    /// Each session has a token that ends its streams.
    open: BTreeMap<Vec<u8>, CancellationToken>,
}

/// Returns a random text that fits into an address and into a WebSocket subprotocol.
pub(super) fn new_secret() -> Result<String> {
    let mut bytes = [0; UI_SECRET_BYTES];
    let filled = rustls::crypto::ring::default_provider().secure_random.fill(&mut bytes);
    filled.map_err(|_| anyhow!("the system gives no random numbers"))?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

fn digest(secret: &str) -> Vec<u8> {
    Sha256::digest(secret.as_bytes()).to_vec()
}

impl Sessions {
    pub(super) fn offer(&mut self, entry: Entry, code: &str) {
        self.codes.insert(digest(code), entry);
    }

    /// Uses up a code, and opens the session `secret`. `is_own` returns true if the client is a program of this user.
    pub(super) fn exchange(&mut self, code: &str, secret: &str, is_own: impl FnOnce() -> bool) -> Option<Entry> {
        let code = digest(code);
        let entry = *self.codes.get(&code)?;
        if entry == Entry::Opened && !is_own() {
            return None;
        }
        self.codes.remove(&code);
        self.open.insert(digest(secret), CancellationToken::new());
        Some(entry)
    }

    /// Returns a token that is cancelled when the session is closed; `None` if it is not open.
    pub(super) fn end_of(&self, secret: &str) -> Option<CancellationToken> {
        self.open.get(&digest(secret)).cloned()
    }

    pub(super) fn close(&mut self, secret: &str) {
        if let Some(end) = self.open.remove(&digest(secret)) {
            end.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_opens_one_session() {
        let mut sessions = Sessions::default();
        sessions.offer(Entry::Printed, "code");
        assert!(sessions.end_of("code").is_none());
        assert_eq!(sessions.exchange("", "a", || true), None);
        assert_eq!(sessions.exchange("code", "b", || false), Some(Entry::Printed));
        assert_eq!(sessions.exchange("code", "c", || true), None);
        assert_eq!(
            ["a", "b", "c"].map(|name| sessions.end_of(name).is_some()),
            [false, true, false]
        );
        let end = sessions.end_of("b").unwrap();
        assert!(!end.is_cancelled());
        sessions.close("b");
        assert!(end.is_cancelled());
        assert!(sessions.end_of("b").is_none());
    }

    #[test]
    fn another_user_cannot_use_or_spoil_the_browsers_argument() {
        let mut sessions = Sessions::default();
        sessions.offer(Entry::Opened, "code");
        assert_eq!(sessions.exchange("code", "thief", || false), None);
        assert_eq!(sessions.exchange("code", "owner", || true), Some(Entry::Opened));
        assert!(sessions.end_of("thief").is_none());
    }

    #[test]
    fn secrets_are_long_and_differ() {
        let (one, other) = (new_secret().unwrap(), new_secret().unwrap());
        assert_eq!(URL_SAFE_NO_PAD.decode(&one).unwrap().len(), UI_SECRET_BYTES);
        assert_ne!(one, other);
    }
}
