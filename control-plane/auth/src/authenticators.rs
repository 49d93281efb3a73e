//! Authenticators that a server's configuration adds: external issuers of tokens, a webhook that knows tokens, and paths that need no
//! credentials.
//!
//! The file with the issuers is read again when it changes. If it has a mistake then, the old settings stay.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use tokio::time::sleep;
use trireme_base::limits::CONFIGURATION_FILE_CHECK_PERIOD;
use trireme_pki::{TlsError, TokenIssuers, TokenWebhook, TokenWebhookConfig};
use trireme_policy::token_issuers::{AnonymousAccess, AuthenticationSettings};

/// Configuration of the authenticators.
#[derive(Debug, Clone, Default)]
pub struct AuthenticationConfig {
    /// Content of the file.
    pub settings: AuthenticationSettings,
    /// The file. Its changes take effect while the server runs.
    pub file: Option<PathBuf>,
    /// Webhook that is asked about tokens that no other authenticator knows.
    pub webhook: Option<TokenWebhookConfig>,
}

/// Authenticators of a server.
#[derive(Debug)]
pub struct Authenticators {
    active: ArcSwap<ActiveAuthenticators>,
    webhook: Option<TokenWebhook>,
}

/// Authenticators that the present content of the file describes.
#[derive(Debug)]
pub struct ActiveAuthenticators {
    settings: AuthenticationSettings,
    /// External issuers whose tokens are accepted.
    pub issuers: TokenIssuers,
}

impl ActiveAuthenticators {
    fn new(settings: AuthenticationSettings) -> Result<Arc<Self>, TlsError> {
        Ok(Arc::new(Self {
            issuers: TokenIssuers::new(settings.issuers.clone())?,
            settings,
        }))
    }

    /// Returns the paths that need no credentials.
    pub fn anonymous(&self) -> &AnonymousAccess {
        &self.settings.anonymous
    }
}

impl Authenticators {
    /// Prepares the authenticators.
    ///
    /// # Errors
    /// [`TlsError`] if the certificates of an issuer or of the webhook are unusable.
    pub fn new(config: AuthenticationConfig) -> Result<Arc<Self>, TlsError> {
        Ok(Arc::new(Self {
            active: ArcSwap::new(ActiveAuthenticators::new(config.settings)?),
            webhook: config.webhook.map(TokenWebhook::new).transpose()?,
        }))
    }

    /// Returns the webhook, if there is one.
    pub fn webhook(&self) -> Option<&TokenWebhook> {
        self.webhook.as_ref()
    }

    /// Returns the present authenticators.
    pub fn active(&self) -> Arc<ActiveAuthenticators> {
        self.active.load_full()
    }

    /// Reads the file again whenever its content has changed. Never ends.
    pub async fn follow(&self, file: &Path) {
        let mut last = None;
        loop {
            let text = tokio::fs::read_to_string(file).await.map_err(|error| error.to_string());
            if last.as_ref() != Some(&text) {
                let outcome = text.as_ref().map_err(Clone::clone).and_then(|text| self.replace(text));
                match outcome {
                    Ok(true) => tracing::info!(?file, "the authentication configuration has changed"),
                    Ok(false) => {}
                    Err(error) => tracing::error!(
                        ?file,
                        error,
                        "the authentication configuration cannot be used; the last good one stays in effect"
                    ),
                }
                last = Some(text);
            }
            sleep(CONFIGURATION_FILE_CHECK_PERIOD).await;
        }
    }

    /// Uses new settings. Returns false if they equal the present ones, whose keys are kept.
    pub fn replace(&self, text: &str) -> Result<bool, String> {
        let settings = AuthenticationSettings::parse(text).map_err(|error| error.to_string())?;
        if settings == self.active.load().settings {
            return Ok(false);
        }
        let active = ActiveAuthenticators::new(settings).map_err(|error| error.to_string())?;
        self.active.store(active);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn file(anonymous: &str) -> String {
        format!("apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\nanonymous: {anonymous}\n")
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_file_takes_effect_unless_it_has_a_mistake() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("authentication.yaml");
        let write = |anonymous: &str| std::fs::write(&path, file(anonymous)).expect("written");
        let authenticators = Authenticators::new(AuthenticationConfig::default()).expect("no issuers");
        let follower = {
            let (authenticators, path) = (authenticators.clone(), path.clone());
            trireme_task::spawn(async move { authenticators.follow(&path).await })
        };
        let until = async |is_open: bool| {
            let changed = async {
                while authenticators.active().anonymous().allows("/version") != is_open {
                    sleep(CONFIGURATION_FILE_CHECK_PERIOD / 2).await;
                }
            };
            let patience = CONFIGURATION_FILE_CHECK_PERIOD * 10;
            tokio::time::timeout(patience, changed).await.expect("the file is read");
        };
        write("{enabled: false}");
        until(false).await;
        write("{enabled: true}");
        until(true).await;
        write("{enabled: false}");
        until(false).await;

        write("{enabled: maybe}");
        let before = authenticators.active();
        sleep(CONFIGURATION_FILE_CHECK_PERIOD * 3).await;
        std::fs::remove_file(&path).expect("removed");
        sleep(CONFIGURATION_FILE_CHECK_PERIOD * 3 + Duration::from_millis(1)).await;
        assert!(Arc::ptr_eq(&before, &authenticators.active()));
        follower.abort();
    }
}
