//! Creates, lists, revokes and verifies join tokens. The store holds only a hash of the secret.
//!
//! An expired or revoked token is kept for a while, so that its users get the reason for the refusal.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message;
use sha2::{Digest, Sha256};
use trireme_base::{environment::Environment, limits};
use trireme_client::token::{CaDigest, Token, TokenRole};
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, KeyValue, Kv, KvError, Op, RangePages, RangeRequest,
    Txn,
};

use super::{Authorities, Present};

const PREFIX: &str = "/trireme/tokens/";

/// Join tokens of one cluster.
pub struct TokenStore {
    kv: Arc<dyn Kv>,
    environment: Environment,
    authorities: Arc<Authorities>,
}

/// Properties of a new token.
#[derive(Debug, Clone)]
pub struct NewToken {
    /// Role that the token admits.
    pub role: TokenRole,
    /// Validity; zero for [`limits::TOKEN_TTL_DEFAULT`].
    pub ttl: Duration,
    /// Description for administrators.
    pub description: String,
}

/// Properties of a token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenSummary {
    /// Id.
    pub id: String,
    /// Role that the token admits.
    pub role: TokenRole,
    /// End of the validity, in seconds since 1970.
    pub expires_at_seconds: i64,
    /// Description for administrators.
    pub description: String,
}

/// Error about a join token.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The token belongs to another cluster.
    #[error(
        "the join token was made for another cluster (its CA digest is {token}, this cluster's is {cluster}); use a token of this cluster: `trireme token create`"
    )]
    WrongCluster {
        /// CA digest in the token.
        token: CaDigest,
        /// CA digest of this cluster.
        cluster: CaDigest,
    },
    /// The token does not exist, or its secret is wrong.
    #[error("the join token is not known to this cluster; make a new one with `trireme token create --role {role}`")]
    Unknown {
        /// Requested role.
        role: TokenRole,
    },
    /// The token has expired.
    #[error("the join token expired at {expired_at}; make a new one with `trireme token create --role {role}`")]
    Expired {
        /// Time of expiry.
        expired_at: jiff::Timestamp,
        /// Role of the token.
        role: TokenRole,
    },
    /// The token was revoked.
    #[error("the join token has been revoked; make a new one with `trireme token create --role {role}`")]
    Revoked {
        /// Role of the token.
        role: TokenRole,
    },
    /// The token admits another role.
    #[error(
        "the join token is for a {token}, not for a {wanted}; make one with `trireme token create --role {wanted}`"
    )]
    WrongRole {
        /// Role of the token.
        token: TokenRole,
        /// Requested role.
        wanted: TokenRole,
    },
    /// A property of a new token exceeds a limit.
    #[error("{0}")]
    Wish(String),
    /// No token has this id.
    #[error("there is no token {0:?}; `trireme token list` shows those there are")]
    NoSuchId(String),
    /// The store returned an error.
    #[error(transparent)]
    Store(#[from] KvError),
}

/// A token as stored.
#[derive(Clone, PartialEq, Message)]
struct StoredToken {
    #[prost(bytes = "vec", tag = "1")]
    secret_sha256: Vec<u8>,
    #[prost(string, tag = "2")]
    role: String,
    #[prost(int64, tag = "3")]
    expires_at_seconds: i64,
    #[prost(string, tag = "4")]
    description: String,
    #[prost(bool, tag = "5")]
    revoked: bool,
    /// Digest of the authority with which the token ends. Earlier versions stored none.
    #[prost(string, tag = "6")]
    authority: String,
}

impl StoredToken {
    /// Returns true if the token was revoked, or its authority dropped. The digest in a token's text proves nothing, because its
    /// holder can change it.
    fn is_revoked(&self, authorities: &Present) -> bool {
        self.revoked || self.authority.parse().is_ok_and(|digest| !authorities.trusts(digest))
    }

    fn role(&self) -> Option<TokenRole> {
        [TokenRole::Server, TokenRole::Node]
            .into_iter()
            .find(|role| role.as_str() == self.role)
    }

    fn summary(&self, id: &str) -> Option<TokenSummary> {
        Some(TokenSummary {
            id: id.to_owned(),
            role: self.role()?,
            expires_at_seconds: self.expires_at_seconds,
            description: self.description.clone(),
        })
    }
}

impl TokenStore {
    /// Creates the store for the cluster with these authorities.
    #[must_use]
    pub fn new(kv: Arc<dyn Kv>, environment: Environment, authorities: Arc<Authorities>) -> Self {
        Self {
            kv,
            environment,
            authorities,
        }
    }

    /// Creates a token. Only the returned value contains the secret.
    ///
    /// # Errors
    /// [`TokenError::Wish`], [`TokenError::Store`].
    pub async fn create(&self, new: NewToken) -> Result<(Token, TokenSummary), TokenError> {
        let ttl = if new.ttl.is_zero() {
            limits::TOKEN_TTL_DEFAULT
        } else {
            new.ttl
        };
        if ttl > limits::TOKEN_TTL_MAX {
            let days = limits::TOKEN_TTL_MAX.as_secs() / 86_400;
            return Err(TokenError::Wish(format!(
                "a token may be valid for at most {days} days"
            )));
        }
        if new.description.len() > limits::TOKEN_DESCRIPTION_MAX_BYTES {
            let limit = limits::TOKEN_DESCRIPTION_MAX_BYTES;
            return Err(TokenError::Wish(format!(
                "a token's description may have at most {limit} bytes"
            )));
        }
        let now_seconds = self.environment.timestamp().as_second();
        self.forget_ended(now_seconds).await?;
        let token = Token {
            role: new.role,
            // Joining programs look for it in the chain that servers present.
            ca_digest: self.authorities.present().presented.digest(),
            id: hex::encode(self.environment.bytes::<{ limits::TOKEN_ID_BYTES }>()),
            secret: hex::encode(self.environment.bytes::<{ limits::TOKEN_SECRET_BYTES }>()),
        };
        let stored = StoredToken {
            secret_sha256: hash(&token.secret).to_vec(),
            role: new.role.as_str().to_owned(),
            expires_at_seconds: now_seconds.saturating_add(i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX)),
            description: new.description,
            revoked: false,
            authority: token.ca_digest.to_string(),
        };
        let summary = stored.summary(&token.id).expect("the role was just written");
        let put = self.replace(&token.id, 0, &stored);
        if !self.kv.txn(put, None).await?.succeeded {
            return Err(TokenError::Wish(
                "the token's random id is taken already; try again".to_owned(),
            ));
        }
        Ok((token, summary))
    }

    /// Returns all valid tokens, ordered by id.
    ///
    /// # Errors
    /// [`TokenError::Store`].
    pub async fn list(&self) -> Result<Vec<TokenSummary>, TokenError> {
        let now_seconds = self.environment.timestamp().as_second();
        let all = self.read_all().await?;
        let authorities = self.authorities.present();
        let good = all
            .iter()
            .filter(|(_, stored, _)| !stored.is_revoked(&authorities) && stored.expires_at_seconds > now_seconds);
        Ok(good.filter_map(|(id, stored, _)| stored.summary(id)).collect())
    }

    /// Revokes a token with immediate effect.
    ///
    /// # Errors
    /// [`TokenError::NoSuchId`], [`TokenError::Store`].
    pub async fn revoke(&self, id: &str) -> Result<(), TokenError> {
        loop {
            let Some((mut stored, revision)) = read(&*self.kv, id).await? else {
                return Err(TokenError::NoSuchId(id.to_owned()));
            };
            if stored.revoked {
                return Ok(());
            }
            stored.revoked = true;
            if self.kv.txn(self.replace(id, revision, &stored), None).await?.succeeded {
                return Ok(());
            }
        }
    }

    /// Checks that a token admits a role. The read is linearizable, so that a revocation takes effect on all servers at
    /// once.
    ///
    /// # Errors
    /// [`TokenError`] with the reason for the refusal.
    pub async fn verify(&self, token: &Token, wanted: TokenRole) -> Result<(), TokenError> {
        let authorities = self.authorities.present();
        if !authorities.trusts(token.ca_digest) {
            return Err(TokenError::WrongCluster {
                token: token.ca_digest,
                cluster: authorities.presented.digest(),
            });
        }
        let unknown = TokenError::Unknown { role: wanted };
        let Some((stored, _)) = read(&*self.kv, &token.id).await? else {
            return Err(unknown);
        };
        // Without the secret, a caller learns nothing about a token.
        if !equal_in_constant_time(&stored.secret_sha256, &hash(&token.secret)) {
            return Err(unknown);
        }
        let Some(role) = stored.role() else {
            return Err(unknown);
        };
        if stored.is_revoked(&authorities) {
            return Err(TokenError::Revoked { role });
        }
        if stored.expires_at_seconds <= self.environment.timestamp().as_second() {
            let expired_at = jiff::Timestamp::from_second(stored.expires_at_seconds).unwrap_or_default();
            return Err(TokenError::Expired { expired_at, role });
        }
        // The role in the token's text is informative; the stored one counts.
        if role != wanted || token.role != wanted {
            return Err(TokenError::WrongRole { token: role, wanted });
        }
        Ok(())
    }

    async fn forget_ended(&self, now_seconds: i64) -> Result<(), TokenError> {
        let memory_seconds = i64::try_from(limits::TOKEN_MEMORY.as_secs()).unwrap_or(i64::MAX);
        for (id, stored, revision) in self.read_all().await? {
            if stored.expires_at_seconds.saturating_add(memory_seconds) < now_seconds {
                let delete = Op::Delete {
                    range: KeyRange::key(key(&id)),
                    prev_kv: false,
                };
                let compares = vec![unchanged(&id, revision)];
                self.kv
                    .txn(
                        Txn {
                            compares,
                            success: vec![delete],
                            failure: Vec::new(),
                        },
                        None,
                    )
                    .await?;
            }
        }
        Ok(())
    }

    fn replace(&self, id: &str, revision: i64, stored: &StoredToken) -> Txn {
        let value = Bytes::from(stored.encode_to_vec());
        Txn {
            compares: vec![unchanged(id, revision)],
            success: vec![Op::put(key(id), value)],
            failure: Vec::new(),
        }
    }

    async fn read_all(&self) -> Result<Vec<(String, StoredToken, i64)>, TokenError> {
        let mut found = Vec::new();
        let mut pages = RangePages::new(&*self.kv, KeyRange::prefix(PREFIX), Consistency::Linearizable);
        while let Some(page) = pages.next().await? {
            found.extend(page.iter().filter_map(decode));
        }
        Ok(found)
    }
}

/// Returns the expiry of a token, in seconds since 1970; `None` if the token was revoked or is forgotten.
pub async fn token_expiry(kv: &dyn Kv, id: &str) -> Result<Option<i64>, KvError> {
    let found = read(kv, id).await?;
    Ok(found.and_then(|(stored, _)| (!stored.revoked).then_some(stored.expires_at_seconds)))
}

async fn read(kv: &dyn Kv, id: &str) -> Result<Option<(StoredToken, i64)>, KvError> {
    let request = RangeRequest::latest(KeyRange::key(key(id)));
    let answer = kv.range(request, Consistency::Linearizable).await?;
    Ok(answer
        .kvs
        .first()
        .and_then(decode)
        .map(|(_, stored, revision)| (stored, revision)))
}

fn key(id: &str) -> Bytes {
    Bytes::from(format!("{PREFIX}{id}"))
}

fn unchanged(id: &str, revision: i64) -> Compare {
    Compare {
        range: KeyRange::key(key(id)),
        result: CompareResult::Equal,
        target: CompareTarget::ModRevision(revision),
    }
}

fn decode(kv: &KeyValue) -> Option<(String, StoredToken, i64)> {
    let id = std::str::from_utf8(kv.key.strip_prefix(PREFIX.as_bytes())?).ok()?;
    Some((
        id.to_owned(),
        StoredToken::decode(kv.value.clone()).ok()?,
        kv.mod_revision,
    ))
}

fn hash(secret: &str) -> [u8; 32] {
    Sha256::digest(secret.as_bytes()).into()
}

/// Compares in a time that does not depend on the content.
fn equal_in_constant_time(one: &[u8], two: &[u8]) -> bool {
    let differences = one
        .iter()
        .zip(two)
        .fold(0_u8, |differences, (a, b)| differences | (a ^ b));
    one.len() == two.len() && std::hint::black_box(differences) == 0
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use trireme_base::environment::testing::{ManualClock, manual};

    use super::*;
    use crate::CertificateAuthority;

    fn tokens() -> (Arc<ManualClock>, TokenStore) {
        let (clock, environment) = manual();
        let kv = Arc::new(trireme_engine::local::LocalKv::new());
        let authority = CertificateAuthority::create("c1", environment.timestamp()).expect("CA");
        let authorities = Authorities::new(&Arc::new(authority), None).expect("authorities");
        (clock, TokenStore::new(kv, environment, authorities))
    }

    async fn make(tokens: &TokenStore, role: TokenRole, ttl_seconds: u64) -> Token {
        let new = NewToken {
            role,
            ttl: Duration::from_secs(ttl_seconds),
            description: "note".to_owned(),
        };
        tokens.create(new).await.expect("made").0
    }

    #[tokio::test]
    async fn a_good_token_lets_its_role_in() {
        let (_, tokens) = tokens();
        for role in [TokenRole::Node, TokenRole::Server] {
            let token = make(&tokens, role, 60).await;
            tokens.verify(&token, role).await.expect("good");
        }
        assert_eq!(tokens.list().await.expect("listed").len(), 2);
    }

    #[tokio::test]
    async fn a_bad_token_says_what_is_wrong_and_what_to_do() {
        let (clock, tokens) = tokens();
        let token = make(&tokens, TokenRole::Node, 60).await;
        let refusal = async |token: &Token, role| tokens.verify(token, role).await.expect_err("refused").to_string();

        let wrong_role = refusal(&token, TokenRole::Server).await;
        assert!(wrong_role.contains("is for a node, not for a server"), "{wrong_role}");
        let dressed_up = Token {
            role: TokenRole::Server,
            ..token.clone()
        };
        let wrong_role = refusal(&dressed_up, TokenRole::Server).await;
        assert!(wrong_role.contains("is for a node, not for a server"), "{wrong_role}");
        for stranger in [
            Token {
                secret: "0".repeat(48),
                ..token.clone()
            },
            Token {
                id: "nobody".to_owned(),
                ..token.clone()
            },
        ] {
            let unknown = refusal(&stranger, TokenRole::Node).await;
            assert!(
                unknown.contains("not known") && unknown.contains("token create --role node"),
                "{unknown}"
            );
        }
        let elsewhere = Token {
            ca_digest: CaDigest::of_der(b"other"),
            ..token.clone()
        };
        let other_cluster = refusal(&elsewhere, TokenRole::Node).await;
        assert!(other_cluster.contains("made for another cluster"), "{other_cluster}");

        clock.0.fetch_add(61, Ordering::SeqCst);
        let expired = refusal(&token, TokenRole::Node).await;
        assert!(
            expired.contains("expired at 20") && expired.contains("token create"),
            "{expired}"
        );
        assert!(tokens.list().await.expect("listed").is_empty());
    }

    #[tokio::test]
    async fn a_revoked_token_is_useless_at_once() {
        let (_, tokens) = tokens();
        let token = make(&tokens, TokenRole::Node, 0).await;
        tokens.revoke(&token.id).await.expect("revoked");
        tokens.revoke(&token.id).await.expect("again is no failure");
        let error = tokens.verify(&token, TokenRole::Node).await.expect_err("refused");
        assert!(
            matches!(error, TokenError::Revoked { role: TokenRole::Node }),
            "{error}"
        );
        let error = tokens.revoke("none").await.expect_err("refused");
        assert!(matches!(error, TokenError::NoSuchId(_)), "{error}");
    }

    #[tokio::test]
    async fn a_token_ends_with_its_authority_whatever_its_text_says() {
        let (_, tokens) = tokens();
        let mut token = make(&tokens, TokenRole::Server, 0).await;
        let new = CertificateAuthority::create("c2", tokens.environment.timestamp()).expect("CA");
        token.ca_digest = new.digest();
        tokens.authorities.follow(&Arc::new(new), None).expect("replaced");
        let error = tokens.verify(&token, TokenRole::Server).await.expect_err("refused");
        assert!(matches!(error, TokenError::Revoked { .. }), "{error}");
        assert!(tokens.list().await.expect("listed").is_empty());
    }

    #[tokio::test]
    async fn the_store_does_not_hold_the_secret() {
        let (_, tokens) = tokens();
        let token = make(&tokens, TokenRole::Node, 0).await;
        let all = tokens
            .kv
            .range(
                RangeRequest::latest(KeyRange::prefix(PREFIX)),
                Consistency::Serializable,
            )
            .await;
        let value = &all.expect("read").kvs[0].value;
        assert!(
            !value
                .windows(token.secret.len())
                .any(|window| window == token.secret.as_bytes())
        );
    }

    #[tokio::test]
    async fn ended_tokens_are_forgotten_in_time() {
        let (clock, tokens) = tokens();
        make(&tokens, TokenRole::Node, 60).await;
        let memory = i64::try_from(limits::TOKEN_MEMORY.as_secs()).expect("fits");
        clock.0.fetch_add(memory + 61, Ordering::SeqCst);
        make(&tokens, TokenRole::Node, 60).await;
        assert_eq!(tokens.read_all().await.expect("read").len(), 1);
    }

    #[tokio::test]
    async fn wishes_have_limits() {
        let (_, tokens) = tokens();
        let new = |ttl, description: String| NewToken {
            role: TokenRole::Node,
            ttl,
            description,
        };
        let long = limits::TOKEN_TTL_MAX + Duration::from_secs(1);
        assert!(matches!(
            tokens.create(new(long, String::new())).await,
            Err(TokenError::Wish(_))
        ));
        let wordy = "x".repeat(limits::TOKEN_DESCRIPTION_MAX_BYTES + 1);
        assert!(matches!(
            tokens.create(new(Duration::ZERO, wordy)).await,
            Err(TokenError::Wish(_))
        ));
    }
}
