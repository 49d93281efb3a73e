//! The server's part of the code flow with PKCE, by which the web page gets a token. The cluster is a public client.

use std::sync::{Arc, Mutex, PoisonError};

use http::{Request, header};
use http_body_util::Full;
use hyper::body::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};
use trireme_base::limits::{ISSUER_KEYS_MAX_AGE, ISSUER_LOGINS_MAX, ISSUER_READ_TIMEOUT, REMOTE_RESPONSE_MAX_BYTES};

use super::{Discovery, KnownIssuer, TokenIssuers};
use crate::remote;

/// Scopes whose claims can name a user or its groups.
const SCOPES: [&str; 3] = ["profile", "email", "groups"];

/// State of the sign-ins at one issuer.
pub(super) struct Logins {
    /// The issuer's description, and the time at which it was read.
    description: Mutex<Option<(Discovery, Instant)>>,
    turns: Semaphore,
}

impl Default for Logins {
    fn default() -> Self {
        Self {
            description: Mutex::default(),
            turns: Semaphore::new(ISSUER_LOGINS_MAX),
        }
    }
}

/// Parameters with which a browser begins the flow.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LoginStart {
    authorization_endpoint: String,
    client_id: String,
    scope: String,
}

/// A code of an issuer, with the proof that the browser asked for it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoginCode {
    issuer: String,
    code: String,
    verifier: String,
    redirect_uri: String,
}

/// Reason why a sign-in fails.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// No OIDC provider with this issuer URL is configured.
    #[error("the authentication configuration has no issuer {0:?}")]
    Unknown(String),
    /// The OIDC provider is unreachable, or its discovery document is unusable.
    #[error("the issuer cannot be used to sign in: {0}")]
    Unusable(String),
    /// The OIDC provider rejected the authorization code.
    #[error("the issuer refuses the code ({0}); its first audience must be a public client with PKCE")]
    Refused(String),
}

/// Response of the token endpoint.
#[derive(Default, Deserialize)]
struct Redeemed {
    id_token: Option<String>,
    error: Option<String>,
}

impl TokenIssuers {
    /// Returns the issuer URLs of all configured OIDC providers.
    pub fn urls(&self) -> Vec<String> {
        self.known.iter().map(|known| known.issuer.url.clone()).collect()
    }

    /// Returns the start of the flow.
    pub async fn login(&self, url: &str) -> Result<LoginStart, LoginError> {
        let known = self.named(url)?;
        let description = known.in_turn(known.login_description()).await?;
        let offered = &description.scopes_supported;
        let is_offered = |scope: &&str| {
            offered
                .as_ref()
                .map_or(*scope != "groups", |all| all.iter().any(|one| one == scope))
        };
        let scopes: Vec<&str> = ["openid"]
            .into_iter()
            .chain(SCOPES.into_iter().filter(is_offered))
            .collect();
        Ok(LoginStart {
            authorization_endpoint: https(description.authorization_endpoint, "authorization_endpoint")?,
            client_id: known.issuer.client_id().to_owned(),
            scope: scopes.join(" "),
        })
    }

    /// Exchanges a code for an ID token, which is not verified yet.
    pub async fn redeem(&self, code: &LoginCode) -> Result<String, LoginError> {
        let known = self.named(&code.issuer)?;
        known.in_turn(known.redeem(code)).await
    }

    fn named(&self, url: &str) -> Result<&Arc<KnownIssuer>, LoginError> {
        let known = self.known.iter().find(|known| known.issuer.url == url);
        known.ok_or_else(|| LoginError::Unknown(url.to_owned()))
    }
}

impl KnownIssuer {
    /// Limits the number and the time of requests to the issuer.
    async fn in_turn<T>(&self, work: impl Future<Output = Result<T, LoginError>>) -> Result<T, LoginError> {
        let done = timeout(ISSUER_READ_TIMEOUT, async {
            let _turn = self.logins.turns.acquire().await;
            work.await
        });
        done.await
            .unwrap_or_else(|_| Err(LoginError::Unusable("it does not answer in time".to_owned())))
    }

    async fn login_description(&self) -> Result<Discovery, LoginError> {
        let kept = &self.logins.description;
        let last = kept.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((description, _)) = last.filter(|(_, read_at)| read_at.elapsed() < ISSUER_KEYS_MAX_AGE) {
            return Ok(description);
        }
        let description = self.describe().await.map_err(LoginError::Unusable)?;
        *kept.lock().unwrap_or_else(PoisonError::into_inner) = Some((description.clone(), Instant::now()));
        Ok(description)
    }

    async fn redeem(&self, code: &LoginCode) -> Result<String, LoginError> {
        let endpoint = https(self.login_description().await?.token_endpoint, "token_endpoint")?;
        let form = [
            ("grant_type", "authorization_code"),
            ("client_id", self.issuer.client_id()),
            ("code", code.code.as_str()),
            ("code_verifier", code.verifier.as_str()),
            ("redirect_uri", code.redirect_uri.as_str()),
        ]
        .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)));
        let request = Request::post(&endpoint)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(header::ACCEPT, "application/json")
            .body(Full::new(Bytes::from(form.join("&"))))
            .map_err(|error| LoginError::Unusable(format!("{endpoint}: {error}")))?;
        let response = remote::exchange(request, Some(&self.tls), None, REMOTE_RESPONSE_MAX_BYTES).await;
        let response = response.map_err(|error| LoginError::Unusable(format!("{endpoint}: {error}")))?;
        let Redeemed { id_token, error } = serde_json::from_slice(response.body()).unwrap_or_default();
        let why = || error.unwrap_or_else(|| format!("status {}, no ID token", response.status()));
        id_token.ok_or_else(|| LoginError::Refused(why()))
    }
}

/// The description may name any address, and the page goes to one of them.
fn https(url: Option<String>, name: &str) -> Result<String, LoginError> {
    let url = url.filter(|url| url.starts_with("https://"));
    url.ok_or_else(|| LoginError::Unusable(format!("its description has no {name} with https")))
}
