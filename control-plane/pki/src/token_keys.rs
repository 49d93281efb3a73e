//! Keys that sign the tokens of service accounts (ES256).
//!
//! They are stored in the cluster's store, so every server has them. Each is sealed with a key that is derived from a secret of
//! the servers. One key signs, all verify. A new key is published [`TOKEN_KEY_LEAD`] before its first signature.
//! After a revocation, it is the only key and signs at once, except for Secrets.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, PoisonError, RwLock, Weak,
        atomic::{AtomicI64, Ordering},
    },
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use prost::Message;
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair, UnparsedPublicKey},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::{sync::Mutex, time::Instant};
use tokio_util::sync::{CancellationToken, DropGuard};
use trireme_base::{
    environment::Environment,
    limits::{
        ACCOUNT_TOKEN_MAX_BYTES, TOKEN_KEY_LEAD, TOKEN_KEY_RETRY_PAUSE, TOKEN_KEY_SEARCH_PERIOD, TOKEN_KEY_WAIT_MAX,
        VERIFIED_TOKEN_MAX_BYTES, VERIFIED_TOKENS_MAX,
    },
};
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, KeyValue, Kv, KvError, Op, RangePages, RangeRequest,
    Txn, WatchRequest, Watcher,
};
use trireme_world::account_tokens::TokenClaims;

/// Prefix of the keys in the store.
pub const TOKEN_KEYS_PREFIX: &str = "/trireme/token-keys/";
const ALGORITHM: &str = "ES256";
/// Size of a coordinate of a point on P-256. Public keys are the byte 4 and two coordinates.
const COORDINATE_BYTES: usize = 32;

/// Error about the keys.
#[derive(Debug, thiserror::Error)]
pub enum TokenKeyError {
    /// A key cannot be made or used.
    #[error("the keys of service account tokens cannot be used: {0}")]
    Crypto(&'static str),
    /// The token of a Secret must wait.
    #[error("the new key of service account tokens may not have reached all servers; retry in {seconds} s")]
    TooEarly {
        /// Remaining time.
        seconds: u64,
    },
    /// The store returned an error.
    #[error(transparent)]
    Store(#[from] KvError),
}

/// A token that no key of this cluster has signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidToken {
    /// The text is not a token.
    #[error("it is not a token of a service account")]
    Malformed,
    /// The key is unknown, or was revoked.
    #[error("its key is unknown to this cluster")]
    UnknownKey,
    /// The signature is wrong.
    #[error("its signature is wrong")]
    Signature,
}

/// Secrets of the servers that seal the keys.
#[async_trait::async_trait]
pub trait SealingSecrets: Send + Sync + 'static {
    /// Returns the secrets that open stored keys.
    fn all(&self) -> Vec<String>;

    /// Returns the secret that seals new keys.
    async fn active(&self) -> Result<String, KvError>;

    /// Fails with the remedy if other servers have further secrets.
    fn require_complete(&self) -> Result<(), &'static str> {
        Ok(())
    }
}

/// The last secret seals.
#[async_trait::async_trait]
impl SealingSecrets for Vec<&'static str> {
    fn all(&self) -> Vec<String> {
        self.iter().map(ToString::to_string).collect()
    }

    async fn active(&self) -> Result<String, KvError> {
        Ok(self.all().pop().expect("a secret"))
    }
}

/// A key as stored.
#[derive(Clone, PartialEq, Message)]
struct StoredKey {
    #[prost(bytes = "vec", tag = "1")]
    nonce: Vec<u8>,
    /// The PKCS#8 document, sealed.
    #[prost(bytes = "vec", tag = "2")]
    sealed: Vec<u8>,
    /// Time from which the key signs, in seconds since 1970.
    #[prost(int64, tag = "3")]
    signs_from: i64,
}

struct SigningKey {
    pair: EcdsaKeyPair,
    signs_from: i64,
    /// Cancelled before a ring without this key is used.
    revoked: CancellationToken,
}

/// All usable keys by id.
#[derive(Default)]
struct KeyRing {
    keys: BTreeMap<String, SigningKey>,
    /// Revision at which they were read.
    revision: i64,
}

/// Header of a token.
#[derive(Debug, Serialize, Deserialize)]
struct Header {
    alg: String,
    kid: String,
}

/// The keys, kept up to date from the store.
pub struct TokenKeys {
    kv: Arc<dyn Kv>,
    environment: Environment,
    secrets: Box<dyn SealingSecrets>,
    ring: RwLock<Arc<KeyRing>>,
    /// Claims of tokens whose signature was verified, by the digest of the token.
    verified: RwLock<BTreeMap<[u8; 32], Arc<TokenClaims>>>,
    /// Time of the last search for an unknown key.
    searched: Mutex<Option<Instant>>,
    /// Revision up to which all revocations are signalled.
    signalled: AtomicI64,
    _stop: DropGuard,
}

/// Treatment of the stored keys when a new one is added.
#[derive(Clone, Copy)]
enum OlderKeys {
    Keep,
    /// The new key is stored only if there is no other.
    Prefer,
    Revoke,
}

impl TokenKeys {
    /// Starts to follow the keys in the store, until the returned value is dropped.
    #[must_use]
    pub fn start(kv: Arc<dyn Kv>, secrets: impl SealingSecrets, environment: Environment) -> Arc<Self> {
        let stop = CancellationToken::new();
        let keys = Arc::new(Self {
            kv,
            environment,
            secrets: Box::new(secrets),
            ring: RwLock::default(),
            verified: RwLock::default(),
            searched: Mutex::default(),
            signalled: AtomicI64::new(0),
            _stop: stop.clone().drop_guard(),
        });
        let followed = Arc::downgrade(&keys);
        trireme_task::spawn(async move { stop.run_until_cancelled(follow(followed)).await });
        keys
    }

    /// Reads all keys. Returns a watcher for the next change.
    async fn read_and_watch(&self) -> Result<Box<dyn Watcher>, KvError> {
        let revision = self.read(Consistency::Serializable).await?;
        let range = KeyRange::prefix(TOKEN_KEYS_PREFIX);
        let start_revision = revision + 1;
        self.kv.watch(WatchRequest { range, start_revision }).await
    }

    async fn read(&self, consistency: Consistency) -> Result<i64, KvError> {
        let mut ring = KeyRing::default();
        let mut pages = RangePages::new(&*self.kv, KeyRange::prefix(TOKEN_KEYS_PREFIX), consistency);
        while let Some(page) = pages.next().await? {
            for kv in &page {
                match self.open(kv) {
                    Some((id, key)) => drop(ring.keys.insert(id, key)),
                    None => tracing::error!(
                        key = %String::from_utf8_lossy(&kv.key),
                        "a key for service account tokens is damaged or from another cluster; its tokens are refused"
                    ),
                }
            }
        }
        ring.revision = pages.revision();
        self.adopt(ring);
        Ok(pages.revision())
    }

    /// Reads the keys again unless they are those of `revision`, which this replica must have applied.
    pub async fn reach(&self, revision: i64) -> Result<(), KvError> {
        if self.current().revision < revision {
            self.read(Consistency::Serializable).await?;
        }
        Ok(())
    }

    /// Signals all revocations up to `revision`, which this replica must have applied. Unlike [`reach`](Self::reach), it opens no key
    /// and keeps the verified tokens if there was none.
    pub async fn signal_revocations(&self, revision: i64) -> Result<(), KvError> {
        if revision <= self.signalled.load(Ordering::Acquire) {
            return Ok(());
        }
        // A revocation deletes all keys, so any of them shows it.
        let id = self.current().keys.keys().next().cloned().unwrap_or_default();
        let request = RangeRequest::latest(KeyRange::key(format!("{TOKEN_KEYS_PREFIX}{id}")));
        if self.kv.range(request, Consistency::Serializable).await?.kvs.is_empty() {
            self.reach(revision).await?;
        }
        self.signalled.fetch_max(revision, Ordering::Release);
        Ok(())
    }

    /// Uses keys that were read, unless a later read was faster. They could contain a key that is revoked by now.
    fn adopt(&self, mut ring: KeyRing) {
        // A token of a revoked key must not pass by memory once the new keys are visible.
        let mut verified = self.verified.write().unwrap_or_else(PoisonError::into_inner);
        let mut present = self.ring.write().unwrap_or_else(PoisonError::into_inner);
        if ring.revision < present.revision {
            return;
        }
        for (id, old) in &present.keys {
            if let Some(kept) = ring.keys.get_mut(id) {
                kept.revoked = old.revoked.clone();
            } else {
                old.revoked.cancel();
            }
        }
        *present = Arc::new(ring);
        drop(present);
        verified.clear();
    }

    fn open(&self, kv: &KeyValue) -> Option<(String, SigningKey)> {
        let id = std::str::from_utf8(kv.key.strip_prefix(TOKEN_KEYS_PREFIX.as_bytes())?).ok()?;
        let stored = StoredKey::decode(kv.value.clone()).ok()?;
        let (_, document) = self.unsealed(id, &stored)?;
        let pair = key_pair(&document).ok()?;
        (key_id(&pair) == id).then(|| {
            let signs_from = stored.signs_from;
            (
                id.to_owned(),
                SigningKey {
                    pair,
                    signs_from,
                    revoked: CancellationToken::new(),
                },
            )
        })
    }

    /// Returns the document of a stored key, with the secret that opens it.
    fn unsealed(&self, id: &str, stored: &StoredKey) -> Option<(String, Vec<u8>)> {
        self.secrets.all().into_iter().find_map(|secret| {
            let sealing = sealing_key(&secret).ok()?;
            let nonce = Nonce::try_assume_unique_for_key(&stored.nonce).ok()?;
            let mut sealed = stored.sealed.clone();
            let document = sealing.open_in_place(nonce, Aad::from(id), &mut sealed).ok()?;
            Some((secret, document.to_vec()))
        })
    }

    /// Seals all keys as if they were new, so that those that other secrets seal are not needed any more.
    pub async fn seal_again(&self) -> Result<(), TokenKeyError> {
        let active = self.secrets.active().await?;
        let mut pages = RangePages::new(
            &*self.kv,
            KeyRange::prefix(TOKEN_KEYS_PREFIX),
            Consistency::Linearizable,
        );
        while let Some(page) = pages.next().await? {
            for kv in page {
                let id = kv.key.strip_prefix(TOKEN_KEYS_PREFIX.as_bytes());
                let id = id.and_then(|id| std::str::from_utf8(id).ok());
                let stored = StoredKey::decode(kv.value.clone()).ok();
                let (Some(id), Some(stored)) = (id, stored) else {
                    continue;
                };
                let opened = self.unsealed(id, &stored);
                let Some((_, document)) = opened.filter(|(secret, _)| *secret != active) else {
                    continue;
                };
                let unchanged = Compare {
                    range: KeyRange::key(kv.key.clone()),
                    result: CompareResult::Equal,
                    target: CompareTarget::ModRevision(kv.mod_revision),
                };
                let sealed = self.sealed(&active, id, document, stored.signs_from)?;
                let txn = Txn {
                    compares: vec![unchanged],
                    success: vec![Op::put(kv.key.clone(), Bytes::from(sealed.encode_to_vec()))],
                    failure: Vec::new(),
                };
                self.kv.txn(txn, None).await?;
            }
        }
        Ok(())
    }

    fn sealed(
        &self,
        secret: &str,
        id: &str,
        mut document: Vec<u8>,
        signs_from: i64,
    ) -> Result<StoredKey, TokenKeyError> {
        let sealing = sealing_key(secret)?;
        let nonce: [u8; NONCE_LEN] = self.environment.bytes();
        sealing
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(id), &mut document)
            .map_err(|_| TokenKeyError::Crypto("a key cannot be sealed"))?;
        Ok(StoredKey {
            nonce: nonce.to_vec(),
            sealed: document,
            signs_from,
        })
    }

    /// Creates the first key if there is none.
    pub async fn ensure(&self) -> Result<(), TokenKeyError> {
        if !self.current().keys.is_empty() {
            return Ok(());
        }
        self.read(Consistency::Linearizable).await?;
        if self.current().keys.is_empty() {
            let now = self.environment.timestamp().as_second();
            // If another server was faster, its key is read instead.
            self.store(now, OlderKeys::Prefer).await?;
            self.read(Consistency::Linearizable).await?;
            if self.current().keys.is_empty() {
                // All stored keys are damaged, or a backup was restored under another authority.
                self.store(now, OlderKeys::Keep).await?;
                self.read(Consistency::Linearizable).await?;
            }
        }
        Ok(())
    }

    /// Adds a key that soon signs all tokens, and returns its id. With `revoke_older`, it signs at once, and tokens of other
    /// keys are refused from now on.
    pub async fn rotate(&self, revoke_older: bool) -> Result<String, TokenKeyError> {
        self.read(Consistency::Linearizable).await?;
        let now = self.environment.timestamp().as_second();
        let lead = i64::try_from(TOKEN_KEY_LEAD.as_secs()).unwrap_or_default();
        let signs_from = now.saturating_add(lead);
        // The token in a Secret never expires, so no key does.
        let older = if revoke_older {
            OlderKeys::Revoke
        } else {
            OlderKeys::Keep
        };
        let id = self.store(signs_from, older).await?;
        self.read(Consistency::Linearizable).await?;
        Ok(id)
    }

    /// Stores a new key in one transaction. If a revoked key were valid beside it, its tokens could ask for new ones.
    async fn store(&self, signs_from: i64, older: OlderKeys) -> Result<String, TokenKeyError> {
        let active = self.secrets.active().await?;
        let failed = |_| TokenKeyError::Crypto("a key cannot be made");
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).map_err(failed)?;
        let id = key_id(&key_pair(document.as_ref())?);
        let stored = self.sealed(&active, &id, document.as_ref().to_vec(), signs_from)?;
        let (all, key) = (
            KeyRange::prefix(TOKEN_KEYS_PREFIX),
            Bytes::from(format!("{TOKEN_KEYS_PREFIX}{id}")),
        );
        let mut txn = Txn {
            compares: Vec::new(),
            success: vec![Op::put(key.clone(), Bytes::from(stored.encode_to_vec()))],
            failure: Vec::new(),
        };
        match older {
            OlderKeys::Keep => {}
            OlderKeys::Prefer => txn.compares.push(Compare {
                range: all,
                result: CompareResult::Equal,
                target: CompareTarget::ModRevision(0),
            }),
            OlderKeys::Revoke => {
                // A transaction must not delete a key that it writes.
                let after = KeyRange {
                    start: KeyRange::prefix_end(&key),
                    end: all.end,
                };
                let before = KeyRange {
                    start: all.start,
                    end: Some(key),
                };
                txn.success
                    .extend([before, after].map(|range| Op::Delete { range, prev_kv: false }));
            }
        }
        self.kv.txn(txn, None).await?;
        Ok(id)
    }

    fn current(&self) -> Arc<KeyRing> {
        self.ring.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns a signed token.
    pub async fn sign(&self, claims: &TokenClaims) -> Result<String, TokenKeyError> {
        self.ensure().await?;
        let ring = self.current();
        let now = self.environment.timestamp().as_second();
        let (id, key) = ring.signer(now).ok_or(TokenKeyError::Crypto("there is no key"))?;
        // A revoked token could read the Secret in a pod, through a server that does not know of the revocation yet.
        let seconds = u64::try_from(key.signs_from.saturating_sub(now)).unwrap_or(0);
        if matches!(claims, TokenClaims::Stored(_)) && (1..=TOKEN_KEY_WAIT_MAX.as_secs()).contains(&seconds) {
            return Err(TokenKeyError::TooEarly { seconds });
        }
        let header = Header {
            alg: ALGORITHM.to_owned(),
            kid: id.to_owned(),
        };
        let encode = |json: serde_json::Result<Vec<u8>>| {
            let json = json.map_err(|_| TokenKeyError::Crypto("the claims have no JSON"))?;
            Ok::<_, TokenKeyError>(URL_SAFE_NO_PAD.encode(json))
        };
        let signed = [
            encode(serde_json::to_vec(&header))?,
            encode(serde_json::to_vec(claims))?,
        ]
        .join(".");
        let signature = key.pair.sign(&SystemRandom::new(), signed.as_bytes());
        let signature = signature.map_err(|_| TokenKeyError::Crypto("a token cannot be signed"))?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.as_ref())))
    }

    /// Returns the claims of a token that a key of this cluster has signed.
    ///
    /// # Errors
    /// [`InvalidToken`].
    pub async fn verify(&self, token: &str) -> Result<Arc<TokenClaims>, InvalidToken> {
        if token.len() > ACCOUNT_TOKEN_MAX_BYTES {
            return Err(InvalidToken::Malformed);
        }
        let digest: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        if let Some(claims) = self.known(&digest) {
            return Ok(claims);
        }
        let header = header_of(token).ok_or(InvalidToken::Malformed)?;
        if !self.current().keys.contains_key(&header.kid) {
            self.search().await;
        }
        let ring = self.current();
        let claims = Arc::new(ring.verify(token, &header)?);
        if token.len() > VERIFIED_TOKEN_MAX_BYTES {
            return Ok(claims);
        }
        let mut known = self.verified.write().unwrap_or_else(PoisonError::into_inner);
        // Keys may have been revoked meanwhile.
        if Arc::ptr_eq(&ring, &self.current()) {
            if known.len() >= VERIFIED_TOKENS_MAX {
                known.clear();
            }
            known.insert(digest, claims.clone());
        }
        Ok(claims)
    }

    /// Fails with the remedy if other servers can have keys that this one cannot open.
    pub fn require_complete(&self) -> Result<(), &'static str> {
        self.secrets.require_complete()
    }

    /// Returns the signal for the revocation of a token's key; `None` if this server does not have the key.
    pub fn revocation_of(&self, token: &str) -> Option<CancellationToken> {
        Some(self.current().keys.get(&header_of(token)?.kid)?.revoked.clone())
    }

    fn known(&self, digest: &[u8; 32]) -> Option<Arc<TokenClaims>> {
        let known = self.verified.read().unwrap_or_else(PoisonError::into_inner);
        known.get(digest).cloned()
    }

    /// Reads the keys again, because another server may have just made one. Strangers can cause this, so it is rare.
    async fn search(&self) {
        let mut searched = self.searched.lock().await;
        if searched.is_some_and(|last| last.elapsed() < TOKEN_KEY_SEARCH_PERIOD) {
            return;
        }
        if let Err(error) = self.read(Consistency::Linearizable).await {
            tracing::warn!(%error, "cannot read the keys of service account tokens");
        }
        *searched = Some(Instant::now());
    }

    /// Returns the public keys as a JSON Web Key Set.
    #[must_use]
    pub fn public_keys(&self) -> serde_json::Value {
        let ring = self.current();
        let keys = ring.keys.iter().map(|(id, key)| {
            let point = key.pair.public_key().as_ref();
            let coordinate = |from: usize| {
                let bytes = point.get(from..from + COORDINATE_BYTES);
                URL_SAFE_NO_PAD.encode(bytes.unwrap_or_default())
            };
            serde_json::json!({
                "use": "sig", "kty": "EC", "kid": id, "crv": "P-256", "alg": ALGORITHM,
                "x": coordinate(1), "y": coordinate(1 + COORDINATE_BYTES),
            })
        });
        serde_json::json!({ "keys": keys.collect::<Vec<_>>() })
    }
}

/// Reads the keys again after each change.
async fn follow(keys: Weak<TokenKeys>) {
    while let Some(keys) = keys.upgrade() {
        let changes = keys.read_and_watch().await;
        drop(keys);
        let ended = match changes {
            Ok(watcher) => changed(watcher).await,
            Err(error) => Err(error),
        };
        if ended.is_err() {
            tokio::time::sleep(TOKEN_KEY_RETRY_PAUSE).await;
        }
    }
}

/// Waits for a change. Other messages only report progress.
async fn changed(mut watcher: Box<dyn Watcher>) -> Result<(), KvError> {
    while watcher.next().await?.events.is_empty() {}
    Ok(())
}

impl std::fmt::Debug for TokenKeys {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("TokenKeys")
    }
}

impl KeyRing {
    /// Returns the newest key that may sign already, or else the oldest: after a revocation, or if a clock is behind.
    fn signer(&self, now: i64) -> Option<(&str, &SigningKey)> {
        let may_sign = self.keys.iter().filter(|(_, key)| key.signs_from <= now);
        let newest = may_sign.max_by_key(|(_, key)| key.signs_from);
        let found = newest.or_else(|| self.keys.iter().min_by_key(|(_, key)| key.signs_from));
        found.map(|(id, key)| (id.as_str(), key))
    }

    fn verify(&self, token: &str, header: &Header) -> Result<TokenClaims, InvalidToken> {
        let key = self.keys.get(&header.kid).ok_or(InvalidToken::UnknownKey)?;
        let (signed, signature) = token.rsplit_once('.').ok_or(InvalidToken::Malformed)?;
        let (_, claims) = signed.split_once('.').ok_or(InvalidToken::Malformed)?;
        let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| InvalidToken::Malformed)?;
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key.pair.public_key())
            .verify(signed.as_bytes(), &signature)
            .map_err(|_| InvalidToken::Signature)?;
        let claims = URL_SAFE_NO_PAD.decode(claims).map_err(|_| InvalidToken::Malformed)?;
        serde_json::from_slice(&claims).map_err(|_| InvalidToken::Malformed)
    }
}

/// Returns the header if it names the only supported algorithm.
fn header_of(token: &str) -> Option<Header> {
    let (header, _) = token.split_once('.')?;
    let header: Header = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(header).ok()?).ok()?;
    (header.alg == ALGORITHM).then_some(header)
}

fn key_pair(document: &[u8]) -> Result<EcdsaKeyPair, TokenKeyError> {
    EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, document, &SystemRandom::new())
        .map_err(|_| TokenKeyError::Crypto("a stored key is invalid"))
}

/// Returns the digest of the public key.
fn key_id(pair: &EcdsaKeyPair) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(pair.public_key().as_ref()))
}

fn sealing_key(secret: &str) -> Result<LessSafeKey, TokenKeyError> {
    let salt = Salt::new(HKDF_SHA256, b"trireme");
    let secret = salt.extract(secret.as_bytes());
    let key = secret.expand(&[b"service account token keys"], &AES_256_GCM);
    let key = key.map_err(|_| TokenKeyError::Crypto("the sealing key cannot be derived"))?;
    Ok(LessSafeKey::new(UnboundKey::from(key)))
}

#[cfg(test)]
mod tests {
    use trireme_base::environment::testing;
    use trireme_engine::local::LocalKv;
    use trireme_proto::api::core::v1::{Secret, ServiceAccount};
    use trireme_world::account_tokens::{Claims, Objects, Reference, stored::StoredTokenClaims};

    use super::*;

    fn claims(id: &str) -> TokenClaims {
        TokenClaims::Bound(Claims {
            audiences: vec!["a".into()],
            expires_at: 2,
            issued_at: 1,
            issuer: "i".into(),
            id: id.into(),
            objects: Objects {
                namespace: "n".into(),
                node: None,
                pod: None,
                secret: None,
                account: Reference {
                    name: "s".into(),
                    uid: "u".into(),
                },
                warn_after: None,
            },
            not_before: 1,
            subject: "s".into(),
        })
    }

    #[tokio::test]
    async fn every_server_verifies_until_the_key_is_revoked() {
        let (_, environment) = testing::manual();
        let kv: Arc<dyn Kv> = Arc::new(LocalKv::new());
        let start = |secrets: &[&'static str]| TokenKeys::start(kv.clone(), secrets.to_vec(), environment.clone());
        let (one, two) = (start(&["old"]), start(&["old", "new"]));
        let token = one.sign(&claims("1")).await.expect("a token");
        assert_eq!(*two.verify(&token).await.expect("valid"), claims("1"));
        assert_eq!(one.public_keys()["keys"].as_array().map(Vec::len), Some(1));

        let second = one.rotate(false).await.expect("rotated");
        let still_old = one.sign(&claims("2")).await.expect("a token");
        assert_ne!(
            header_of(&still_old).expect("a header").kid,
            second,
            "it is published first"
        );
        assert!(one.verify(&token).await.is_ok());
        two.seal_again().await.expect("sealed");
        let one = start(&["new"]);
        assert!(
            one.verify(&token).await.is_ok(),
            "the keys do not need the old secret any more"
        );
        let before = kv.applied_revision();
        let third = one.rotate(true).await.expect("rotated");
        assert_eq!(kv.applied_revision(), before + 1, "no state has old and new keys");
        assert_eq!(one.public_keys()["keys"].as_array().map(Vec::len), Some(1));
        let newest = one.sign(&claims("3")).await.expect("a token");
        assert_eq!(header_of(&newest).expect("a header").kid, third);
        assert_eq!(one.verify(&token).await.expect_err("revoked"), InvalidToken::UnknownKey);
    }

    #[tokio::test(start_paused = true)]
    async fn a_revocation_is_signalled_and_delays_the_tokens_of_secrets() {
        let (clock, environment) = testing::manual();
        let kv = Arc::new(LocalKv::new());
        let start = || TokenKeys::start(kv.clone(), vec!["secret"], environment.clone());
        let keys = start();
        let (mut secret, mut account) = (Secret::default(), ServiceAccount::default());
        secret.metadata.get_or_insert_default();
        account.metadata.get_or_insert_default();
        let stored = TokenClaims::Stored(StoredTokenClaims::new(&secret, &account));
        let token = keys.sign(&stored).await.expect("a token");
        let revoked = keys.revocation_of(&token).expect("a known key");
        for revoke_older in [false, true] {
            keys.rotate(revoke_older).await.expect("rotated");
            assert_eq!(revoked.is_cancelled(), revoke_older);
            assert_eq!(keys.sign(&stored).await.is_err(), revoke_older);
        }
        let restarted = start().sign(&stored).await;
        assert!(matches!(restarted, Err(TokenKeyError::TooEarly { seconds: 10 })));
        clock.0.fetch_add(10, Ordering::SeqCst);
        keys.sign(&stored).await.expect("a token");
        clock.0.fetch_sub(61, Ordering::SeqCst);
        keys.sign(&stored).await.expect("a wrong clock delays nothing");
    }

    #[tokio::test]
    async fn a_slow_read_does_not_bring_older_keys_back() {
        let (_, environment) = testing::manual();
        let keys = TokenKeys::start(Arc::new(LocalKv::new()), vec!["secret"], environment);
        keys.ensure().await.expect("a key");
        keys.adopt(KeyRing::default());
        assert_eq!(keys.current().keys.len(), 1);
    }

    #[tokio::test]
    async fn a_damaged_key_verifies_nothing_and_is_replaced() {
        let (_, environment) = testing::manual();
        let kv: Arc<dyn Kv> = Arc::new(LocalKv::new());
        let start = || TokenKeys::start(kv.clone(), vec!["secret"], environment.clone());
        let token = start().sign(&claims("1")).await.expect("a token");
        let key = format!("{TOKEN_KEYS_PREFIX}{}", header_of(&token).expect("a header").kid);
        let damage = Txn {
            success: vec![Op::put(Bytes::from(key), Bytes::from_static(b"damaged"))],
            ..Txn::default()
        };
        kv.txn(damage, None).await.expect("written");
        let keys = start();
        assert_eq!(
            keys.verify(&token).await.expect_err("refused"),
            InvalidToken::UnknownKey
        );
        let new = keys.sign(&claims("2")).await.expect("a token");
        assert!(keys.verify(&new).await.is_ok());
    }

    #[tokio::test]
    async fn changed_and_foreign_tokens_are_refused() {
        let (_, environment) = testing::manual();
        let keys = TokenKeys::start(Arc::new(LocalKv::new()), vec!["secret"], environment.clone());
        let others = TokenKeys::start(Arc::new(LocalKv::new()), vec!["secret"], environment.clone());
        let token = keys.sign(&claims("1")).await.expect("a token");
        let foreign = others.sign(&claims("1")).await.expect("a token");
        let parts: Vec<&str> = token.split('.').collect();
        let other = URL_SAFE_NO_PAD.encode(serde_json::to_vec(&claims("2")).expect("JSON"));
        let none = URL_SAFE_NO_PAD.encode(r#"{"alg":"none","kid":""}"#);
        for (text, expected) in [
            (foreign, InvalidToken::UnknownKey),
            ([parts[0], &other, parts[2]].join("."), InvalidToken::Signature),
            ([parts[0], parts[1], ""].join("."), InvalidToken::Signature),
            ([&none, parts[1], ""].join("."), InvalidToken::Malformed),
            (token[..token.len() / 2].to_owned(), InvalidToken::Malformed),
            (String::new(), InvalidToken::Malformed),
            ("a.b.c".to_owned(), InvalidToken::Malformed),
            ("x".repeat(ACCOUNT_TOKEN_MAX_BYTES + 1), InvalidToken::Malformed),
        ] {
            assert_eq!(keys.verify(&text).await.expect_err("refused"), expected, "{text}");
        }
    }
}
