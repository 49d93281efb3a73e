//! Verifies the tokens of external issuers (`OpenID` Connect). Their keys are read over HTTPS, and kept.

mod login;

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{Request, header};
use http_body_util::Full;
use hyper::body::Bytes;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use trireme_base::limits::{
    ACCOUNT_TOKEN_MAX_BYTES, ISSUED_TOKEN_MEMORY, ISSUER_KEYS_MAX_AGE, ISSUER_READ_PERIOD, ISSUER_READ_TIMEOUT,
};
use trireme_policy::token_issuers::{IssuedTokenError, IssuedUser, TokenIssuer};

use self::login::Logins;
pub use self::login::{LoginCode, LoginError};
use super::{TlsError, key_set::KeySet, remote, tls::public_client_config, token_memory::TokenMemory};

/// The external issuers of a server.
pub struct TokenIssuers {
    known: Vec<Arc<KnownIssuer>>,
    recent: TokenMemory<IssuedUser>,
}

struct KnownIssuer {
    issuer: TokenIssuer,
    tls: TlsConnector,
    /// The keys, and the time at which they were read.
    keys: Mutex<(Arc<KeySet>, Option<Instant>)>,
    /// Time of the last attempt to read them.
    tried_at: Arc<tokio::sync::Mutex<Option<Instant>>>,
    logins: Logins,
}

/// Reason why a token of a known issuer is refused.
#[derive(Debug, thiserror::Error)]
pub enum InvalidIssuedToken {
    /// No key of the issuer signed it.
    #[error("its issuer {0} has no key that made its signature")]
    Signature(String),
    /// Its header demands an extension. None is known here.
    #[error("its header has critical extensions, which are not supported")]
    Extension,
    /// The token is refused.
    #[error(transparent)]
    User(#[from] IssuedTokenError),
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: String,
    /// Extensions that a recipient must understand (RFC 7515).
    crit: Option<Value>,
}

/// Description of an issuer.
#[derive(Clone, Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    scopes_supported: Option<Vec<String>>,
}

impl TokenIssuers {
    /// Prepares the issuers. Their keys are read when they are first needed.
    ///
    /// # Errors
    /// [`TlsError`] if the certificate authorities of an issuer are unusable.
    pub fn new(issuers: Vec<TokenIssuer>) -> Result<Self, TlsError> {
        let known = issuers.into_iter().map(|issuer| {
            Ok(Arc::new(KnownIssuer {
                tls: TlsConnector::from(public_client_config(&issuer.certificate_authority)?),
                keys: Mutex::default(),
                tried_at: Arc::default(),
                logins: Logins::default(),
                issuer,
            }))
        });
        Ok(Self {
            known: known.collect::<Result<_, TlsError>>()?,
            recent: TokenMemory::new(ISSUED_TOKEN_MEMORY),
        })
    }

    /// Returns the user that a token identifies at the time `now`; `None` if no known issuer made it. `own` is the issuer of the
    /// cluster's own tokens, which no other can replace.
    pub async fn verify(&self, token: &str, own: &str, now: i64) -> Option<Result<IssuedUser, InvalidIssuedToken>> {
        if self.known.is_empty() || token.len() > ACCOUNT_TOKEN_MAX_BYTES {
            return None;
        }
        if let Some(user) = self.recent.get(token) {
            return Some(Ok(user));
        }
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let claims: Value = decoded(claims)?;
        let url = claims.get("iss")?.as_str().filter(|url| *url != own)?;
        let known = self.known.iter().find(|known| known.issuer.url == url)?;
        let (header, signature): (Header, _) = (decoded(header)?, URL_SAFE_NO_PAD.decode(signature).ok()?);
        if header.crit.is_some() {
            return Some(Err(InvalidIssuedToken::Extension));
        }
        let keys = known.keys_with(&header.kid).await;
        if !keys.verify(&header.kid, &header.alg, signed.as_bytes(), &signature) {
            return Some(Err(InvalidIssuedToken::Signature(url.to_owned())));
        }
        let user = known.issuer.user(&claims, now);
        if let Ok(user) = &user {
            self.recent.add(token, user.clone());
        }
        Some(user.map_err(InvalidIssuedToken::from))
    }
}

fn decoded<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

impl KnownIssuer {
    fn keys(&self) -> (Arc<KeySet>, Option<Instant>) {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the keys. Reads them if they are old, or if the one with this id is missing: the issuer may have a new one.
    async fn keys_with(self: &Arc<Self>, id: &str) -> Arc<KeySet> {
        let is_older = |time: Option<Instant>, age: Duration| time.is_none_or(|time| time.elapsed() >= age);
        let (keys, read_at) = self.keys();
        let is_known = read_at.is_some() && keys.has(id);
        if is_known && !is_older(read_at, ISSUER_KEYS_MAX_AGE) {
            return keys;
        }
        let mut tried_at = match self.tried_at.clone().try_lock_owned() {
            Ok(tried_at) => tried_at,
            // Another request reads them. The old ones suffice here.
            Err(_) if is_known => return keys,
            Err(_) => self.tried_at.clone().lock_owned().await,
        };
        // Strangers can name any key, so this is rare.
        if is_older(*tried_at, ISSUER_READ_PERIOD) {
            // A caller that goes away must not cancel the read: it could keep a withdrawn key in use.
            let this = self.clone();
            let read = trireme_task::spawn(async move {
                this.refresh_keys().await;
                *tried_at = Some(Instant::now());
            });
            let _ = read.await;
        }
        self.keys().0
    }

    async fn refresh_keys(&self) {
        let found = tokio::time::timeout(ISSUER_READ_TIMEOUT, self.read_keys()).await;
        let now = Some(Instant::now());
        match found.unwrap_or_else(|_| Err("it does not answer in time".to_owned())) {
            Ok(keys) => *self.keys.lock().unwrap_or_else(PoisonError::into_inner) = (Arc::new(keys), now),
            Err(error) => tracing::warn!(
                issuer = self.issuer.url,
                error,
                "cannot read the keys of a token issuer"
            ),
        }
    }

    async fn describe(&self) -> Result<Discovery, String> {
        let description = get(&self.issuer.discovery_url, &self.tls).await?;
        let description: Discovery =
            serde_json::from_slice(&description).map_err(|error| format!("its description is not usable: {error}"))?;
        if description.issuer != self.issuer.url {
            return Err(format!(
                "its description is that of the issuer {:?}",
                description.issuer
            ));
        }
        Ok(description)
    }

    async fn read_keys(&self) -> Result<KeySet, String> {
        let description = self.describe().await?;
        let keys = get(&description.jwks_uri, &self.tls).await?;
        KeySet::parse(&keys).map_err(|error| format!("its keys are not usable: {error}"))
    }
}

/// Reads a document over HTTPS.
async fn get(url: &str, tls: &TlsConnector) -> Result<Bytes, String> {
    let failed = |error: &dyn std::fmt::Display| format!("{url}: {error}");
    let request = Request::get(url)
        .header(header::ACCEPT, "application/json")
        .body(Full::default())
        .map_err(|error| failed(&error))?;
    // The description may name any address for the keys.
    if request.uri().scheme_str() != Some("https") {
        return Err(failed(&"it is no address of the form https://HOST/PATH"));
    }
    remote::send(request, tls, None).await.map_err(|error| failed(&error))
}

impl std::fmt::Debug for TokenIssuers {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let urls = self.known.iter().map(|known| &known.issuer.url);
        formatter.debug_list().entries(urls).finish()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_base::environment::Environment;
    use trireme_policy::token_issuers::AuthenticationSettings;

    use super::*;
    use crate::CertificateAuthority;

    #[tokio::test]
    async fn a_caller_cannot_cancel_the_read_of_the_keys() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("https://{}", listener.local_addr().expect("an address"));
        let authority = CertificateAuthority::create("a", Environment::system().timestamp()).expect("CA");
        let file = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
            "jwt": [{
                "issuer": {"url": url, "audiences": ["a"], "certificateAuthority": authority.certificate_pem()},
                "claimMappings": {"username": {"claim": "sub", "prefix": ""}},
            }],
        });
        let settings = AuthenticationSettings::parse(&file.to_string()).expect("a file");
        let issuers = TokenIssuers::new(settings.issuers).expect("issuers");
        let known = &issuers.known[0];
        tokio::select! {
            _ = known.keys_with("any") => panic!("the issuer has not responded"),
            accepted = listener.accept() => drop(accepted),
        }
        assert!(known.tried_at.lock().await.is_some());
    }
}
