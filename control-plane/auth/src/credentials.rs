//! Validity of a caller's credentials beyond the request that they were checked for.
//!
//! A watch or a stream can last for hours. [`Credentials`] tell when it must end.

use std::{fmt, future::pending, sync::Arc, time::Duration};

use futures::future::OptionFuture;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use trireme_base::{
    limits::{CREDENTIALS_CHECK_PERIOD, SLOW_BODY},
    status::ApiError,
};

use super::{Identity, Role};

/// State that the validity of credentials depends on.
#[derive(Clone, Default)]
pub struct Credentials {
    /// Time from which they are invalid, in seconds since 1970.
    pub expires_at: Option<i64>,
    /// Returns false once what they depend on was deleted, such as the account of a token.
    is_valid: Option<Arc<dyn Fn() -> bool + Send + Sync>>,
    /// Time at which `is_valid` was set, and was true.
    checked_at: Option<Instant>,
    /// True if `is_valid` depends on roles, which can be in any namespace.
    pub(crate) is_impersonated: bool,
    /// Revocation of the key that has signed the token. It must act at once: the caller could otherwise read a token of the next key.
    pub key_revoked: Option<CancellationToken>,
}

impl Credentials {
    /// Creates credentials that expire.
    #[must_use]
    pub fn until(expires_at: Option<i64>) -> Self {
        Self {
            expires_at,
            ..Self::default()
        }
    }

    /// Returns the same credentials, which also end once `condition` is false.
    #[must_use]
    pub fn provided_that(self, condition: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        let is_valid = self.is_valid;
        let both = move || is_valid.as_ref().is_none_or(|is_valid| is_valid()) && condition();
        Self {
            is_valid: Some(Arc::new(both)),
            checked_at: Some(Instant::now()),
            ..self
        }
    }

    /// Returns true if they have expired.
    #[must_use]
    pub fn have_expired(&self, now: i64) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }

    /// Refuses credentials after what they depend on was deleted.
    pub fn require_valid(&self) -> Result<(), ApiError> {
        if self.is_valid.as_ref().is_some_and(|is_valid| !is_valid()) {
            return Err(ApiError::unauthorized(
                "the caller's credentials are not valid any more",
            ));
        }
        self.require_key()
    }

    /// Refuses a token after its key was revoked.
    pub fn require_key(&self) -> Result<(), ApiError> {
        let is_revoked = self.key_revoked.as_ref().is_some_and(CancellationToken::is_cancelled);
        if is_revoked { Err(key_revoked()) } else { Ok(()) }
    }

    /// Checks them again if the caller has withheld the body that names its request.
    pub(crate) fn confirm_if_old(&self) -> Result<(), ApiError> {
        let is_old = self.checked_at.is_some_and(|time| time.elapsed() >= SLOW_BODY);
        if is_old { self.require_valid() } else { Ok(()) }
    }

    /// Does some work until they expire; `None` if it is not complete by then. `now` is in seconds since 1970.
    pub async fn while_valid<T>(&self, now: i64, work: impl Future<Output = T>) -> Option<T> {
        // A resumed TLS session can begin with an expired certificate.
        if self.have_expired(now) {
            return None;
        }
        tokio::select! {
            biased;
            _ = expired(self.expires_at, now) => None,
            done = work => Some(done),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Credentials until {:?}", self.expires_at)
    }
}

fn key_revoked() -> ApiError {
    ApiError::unauthorized(
        "the key of the bearer token was revoked during the request, which may have taken effect; get a new token",
    )
}

/// Waits until credentials expire. `now` is the current time in seconds since 1970.
pub(super) async fn expired(expires_at: Option<i64>, now: i64) -> ApiError {
    let Some(end) = expires_at else { return pending().await };
    let left = Duration::from_secs(u64::try_from(end - now).unwrap_or(0));
    sleep(left).await;
    ApiError::unauthorized("the caller's credentials have expired")
}

/// Waits until the caller may no longer do what it was permitted: its credentials have ended, or a role or binding was taken
/// away, so that `refusal` returns an error. Returns the reason. With a `namespace`, the roles of other namespaces are ignored.
pub(super) async fn permission_lost(
    identity: Identity,
    namespace: Option<String>,
    refusal: impl Fn(&Identity) -> Option<ApiError> + Send + Sync,
    now: i64,
) -> ApiError {
    let credentials = identity.credentials().clone();
    let namespace = namespace.filter(|_| !credentials.is_impersonated);
    // The permissions of a node follow its pods.
    let must_be_checked = credentials.is_valid.is_some() || identity.role() == Role::Node;
    let loss = async {
        let mut changes = identity.authorizer().changes();
        loop {
            let seen = changes.borrow().latest(namespace.as_deref());
            if let Some(error) = refusal(&identity) {
                return error;
            }
            if let Err(error) = credentials.require_valid() {
                return error;
            }
            let check = async {
                if must_be_checked {
                    sleep(CREDENTIALS_CHECK_PERIOD).await;
                } else {
                    pending::<()>().await;
                }
            };
            let changed = changes.wait_for(|numbers| numbers.latest(namespace.as_deref()) != seen);
            tokio::select! {
                is_closed = async { changed.await.is_err() } => if is_closed {
                    pending::<()>().await;
                },
                () = check => {}
            }
        }
    };
    let revocation = OptionFuture::from(credentials.key_revoked.as_ref().map(CancellationToken::cancelled));
    tokio::select! {
        Some(()) = revocation => key_revoked(),
        error = expired(credentials.expires_at, now) => error,
        error = loss => error,
    }
}

#[cfg(test)]
mod tests {
    use trireme_base::status::Reason;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn credentials_end_when_they_expire() {
        let credentials = Credentials::until(Some(100));
        assert!(!credentials.have_expired(99) && credentials.have_expired(100));
        assert!(!Credentials::default().have_expired(i64::MAX));
        for now in [40, 100, 200] {
            assert_eq!(expired(Some(100), now).await.reason(), Reason::Unauthorized);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn work_ends_with_its_credentials() {
        let credentials = Credentials::until(Some(100));
        assert_eq!(credentials.while_valid(99, async {}).await, Some(()));
        assert_eq!(credentials.while_valid(100, async {}).await, None);
        assert_eq!(credentials.while_valid(50, pending::<()>()).await, None);
        assert_eq!(Credentials::default().while_valid(100, async {}).await, Some(()));
    }
}
