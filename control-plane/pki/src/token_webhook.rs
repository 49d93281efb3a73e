//! Asks a webhook who the caller with a token is, and remembers the answer.

use std::{net::IpAddr, sync::Arc, time::Duration};

use http::{Request, Uri, header};
use http_body_util::Full;
use hyper::body::Bytes;
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_rustls::TlsConnector;
use trireme_base::limits::{
    TOKEN_WEBHOOK_ATTEMPTS_MAX, TOKEN_WEBHOOK_CALLS_MAX, TOKEN_WEBHOOK_RETRY_PAUSE, TOKEN_WEBHOOK_TIMEOUT,
};
use trireme_client::Endpoint;
use trireme_policy::token_webhook::{ReviewedUser, TokenReviewError, TokenReviewVersion};

use super::{
    CertificateSource, TlsError,
    remote::{self, RemoteError},
    tls::public_client_config,
    token_memory::TokenMemory,
};

/// Configuration of the webhook.
#[derive(Debug, Clone)]
pub struct TokenWebhookConfig {
    endpoint: Endpoint,
    version: TokenReviewVersion,
    age_max: Duration,
}

/// The webhook, with its last answers.
pub struct TokenWebhook {
    config: TokenWebhookConfig,
    tls: TlsConnector,
    /// Limits concurrent questions.
    seats: Semaphore,
    users: TokenMemory<ReviewedUser>,
    /// Tokens that the webhook does not know. Strangers fill this memory, so it is apart.
    unknown: TokenMemory<()>,
}

/// Reason why the webhook identifies no user.
#[derive(Debug, thiserror::Error)]
pub enum TokenWebhookError {
    /// The webhook says so.
    #[error(transparent)]
    Review(#[from] TokenReviewError),
    /// There is no answer.
    #[error("the token webhook cannot be asked: {0}")]
    Failed(String),
}

impl TokenWebhookConfig {
    /// Creates the configuration. `age_max` is the time for which an answer is remembered.
    ///
    /// # Errors
    /// The reason why tokens cannot be sent to the URL.
    pub fn new(endpoint: Endpoint, version: TokenReviewVersion, age_max: Duration) -> Result<Self, String> {
        let url = &endpoint.url;
        let uri: Uri = url.parse().map_err(|error| format!("{url:?} is not a URL: {error}"))?;
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
        if host.is_empty() {
            return Err(format!("{url:?} has no host"));
        }
        if uri.scheme_str() != Some("https") && !(uri.scheme_str() == Some("http") && is_local) {
            return Err(format!(
                "tokens cannot be sent to {url:?}; use https, or http for a webhook on this machine"
            ));
        }
        Ok(Self {
            endpoint,
            version,
            age_max,
        })
    }
}

impl TokenWebhook {
    /// Prepares the webhook.
    ///
    /// # Errors
    /// [`TlsError`] for unusable certificates.
    pub fn new(config: TokenWebhookConfig) -> Result<Self, TlsError> {
        let mut tls = (*public_client_config(&config.endpoint.ca_pem)?).clone();
        if let Some(identity) = &config.endpoint.identity {
            tls.client_auth_cert_resolver = CertificateSource::new(&identity.cert_pem, &identity.key_pem)?;
        }
        Ok(Self {
            tls: TlsConnector::from(Arc::new(tls)),
            seats: Semaphore::new(TOKEN_WEBHOOK_CALLS_MAX),
            users: TokenMemory::new(config.age_max),
            unknown: TokenMemory::new(config.age_max),
            config,
        })
    }

    /// Returns the user with a token that is for one of the `audiences`. `own` are those of the API server.
    pub async fn identify(
        &self,
        token: &str,
        audiences: &[String],
        own: &[String],
    ) -> Result<ReviewedUser, TokenWebhookError> {
        let question = format!("{audiences:?}{token}");
        if let Some(known) = self.remembered(&question) {
            return Ok(known?);
        }
        let _seat = self.seats.acquire().await;
        // Another request may have asked meanwhile.
        if let Some(known) = self.remembered(&question) {
            return Ok(known?);
        }
        let request = Bytes::from(self.config.version.request(token, audiences));
        let answer = timeout(TOKEN_WEBHOOK_TIMEOUT, self.ask(&request)).await;
        let answer = answer.unwrap_or_else(|_| Err(RemoteError::Lost("it does not answer in time".to_owned())));
        let answer = answer.map_err(|error| {
            let url = &self.config.endpoint.url;
            tracing::error!(url, %error, "the token webhook does not work");
            TokenWebhookError::Failed(error.to_string())
        })?;
        let found = self.config.version.read(&answer, audiences, own);
        match &found {
            Ok(user) => self.users.add(&question, user.clone()),
            Err(TokenReviewError::Unknown) => self.unknown.add(&question, ()),
            Err(TokenReviewError::Refused(_) | TokenReviewError::Malformed { .. }) => {}
        }
        Ok(found?)
    }

    fn remembered(&self, question: &str) -> Option<Result<ReviewedUser, TokenReviewError>> {
        let unknown = || self.unknown.get(question).map(|()| Err(TokenReviewError::Unknown));
        self.users.get(question).map(Ok).or_else(unknown)
    }

    /// Sends a review, which has no effect, until there is a response.
    async fn ask(&self, review: &Bytes) -> Result<Bytes, RemoteError> {
        let mut pause = TOKEN_WEBHOOK_RETRY_PAUSE;
        for _ in 1..TOKEN_WEBHOOK_ATTEMPTS_MAX {
            match self.send(review.clone()).await {
                Err(error) if error.is_transient() => sleep(pause).await,
                outcome => return outcome,
            }
            pause = pause * 3 / 2;
        }
        self.send(review.clone()).await
    }

    async fn send(&self, review: Bytes) -> Result<Bytes, RemoteError> {
        let Endpoint {
            url,
            tls_server_name,
            bearer,
            ..
        } = &self.config.endpoint;
        let mut request = Request::post(url)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json")
            .header(header::USER_AGENT, concat!("trireme/", env!("CARGO_PKG_VERSION")));
        if let Some(authorization) = bearer.as_ref().and_then(trireme_client::BearerToken::header) {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request
            .body(Full::new(review))
            .map_err(|error| RemoteError::Unreachable(error.to_string()))?;
        remote::send(request, &self.tls, tls_server_name.as_deref()).await
    }
}

impl std::fmt::Debug for TokenWebhook {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "TokenWebhook({})", self.config.endpoint.url)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_not_sent_in_the_clear() {
        for (url, is_good) in [
            ("https://example.com/authenticate", true),
            ("http://127.0.0.1:6440/v1/authenticate", true),
            ("http://[::1]/", true),
            ("http://localhost:8080", true),
            ("http://10.0.0.1", false),
            ("example.com", false),
            ("/authenticate", false),
            ("", false),
        ] {
            let endpoint = Endpoint {
                url: url.to_owned(),
                ca_pem: String::new(),
                tls_server_name: None,
                identity: None,
                bearer: None,
            };
            let config = TokenWebhookConfig::new(endpoint, TokenReviewVersion::V1, Duration::ZERO);
            assert_eq!(config.is_ok(), is_good, "{url}");
        }
    }
}
