//! Creates the tokens of service accounts, and identifies callers by these tokens, by bootstrap tokens, by those of external issuers,
//! and by those that a webhook knows.

use std::sync::{Arc, OnceLock};

use tokio::time::timeout;
use trireme_admission::Operation;
use trireme_apimachinery::field_error::FieldErrors;
use trireme_auth::{ActiveAuthenticators, Authenticators, Authorizer, Credentials, RequestPermit};
use trireme_base::{
    environment::Environment,
    limits::{PERMISSIONS_WAIT, REVIEW_AUDIENCES_MAX},
    status::ApiError,
};
use trireme_kinds::{
    TOKEN_REQUEST,
    object::{Object, ObjectKey},
};
use trireme_kv::Kv;
use trireme_pki::{InvalidIssuedToken, InvalidToken, TokenKeys, TokenWebhookError};
use trireme_policy::{
    token_issuers::{IssuedTokenError, IssuedUser},
    token_webhook::ReviewedUser,
};
use trireme_proto::api::{
    authentication::v1::{TokenRequest, TokenRequestStatus, TokenReview, TokenReviewStatus, UserInfo},
    core::v1::{ConfigMap, Secret},
    meta::v1::{ObjectMeta, Time},
};
use trireme_registry::{
    Contact, Registry,
    admission::{Decoded, Validation},
    latest_revision,
    world_cache::WorldCache,
};
use trireme_world::{
    World,
    account_tokens::{
        Issue, IssueError, NewToken, TokenClaims, TokenProblem, for_nodes::NodeRequest, identify, new_token,
    },
    bootstrap_tokens::{BootstrapToken, BootstrapTokenError},
};

use super::verbs::Sent;

/// Tokens of one server.
pub struct AccountTokens {
    kv: Arc<dyn Kv>,
    world: Arc<WorldCache>,
    keys: Arc<TokenKeys>,
    authenticators: Arc<Authenticators>,
    environment: Environment,
    issuer: OnceLock<String>,
    contact: Arc<Contact>,
}

/// Reason why a token is refused.
#[derive(Debug, thiserror::Error)]
enum RefusedToken {
    /// No key of this cluster signed it.
    #[error(transparent)]
    Invalid(#[from] InvalidToken),
    /// It is not valid here, or not any more.
    #[error(transparent)]
    Problem(#[from] TokenProblem),
    /// It is a bootstrap token that is not valid.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapTokenError),
    /// An external issuer made it, and it is not valid.
    #[error(transparent)]
    Issued(#[from] InvalidIssuedToken),
    /// The token webhook identifies no user.
    #[error(transparent)]
    Webhook(#[from] TokenWebhookError),
}

impl RefusedToken {
    /// Returns true if neither this cluster nor a known issuer made the token.
    fn is_foreign(&self) -> bool {
        matches!(
            self,
            Self::Invalid(InvalidToken::Malformed | InvalidToken::UnknownKey)
                | Self::Bootstrap(BootstrapTokenError::Unknown)
        )
    }
}

/// Proof of an identity, whose signature was checked.
#[derive(Clone)]
enum Proof {
    /// Claims of an account's token; and the token, if its Secret must still have it.
    Account(Arc<TokenClaims>, String),
    /// A bootstrap token.
    Bootstrap(String),
    /// User of an external issuer, and the authenticators that accepted the token.
    Issued(IssuedUser, Arc<ActiveAuthenticators>),
    /// User that the token webhook knows.
    Reviewed(ReviewedUser),
}

/// Recipients that a token must name.
#[derive(Clone)]
struct Recipients {
    /// Name of this cluster in tokens.
    issuer: String,
    /// Accepted audiences.
    audiences: Vec<String>,
}

/// User that a token identifies.
struct TokenUser {
    user: UserInfo,
    /// Time from which the token is refused, in seconds since 1970.
    expires_at: Option<i64>,
    /// Audiences that the token is for.
    audiences: Vec<String>,
}

impl Proof {
    /// Returns the user at the time `now`.
    fn user(&self, world: &World, recipients: &Recipients, now: i64) -> Result<TokenUser, RefusedToken> {
        let Recipients { issuer, audiences } = recipients;
        let (user, expires_at) = match self {
            Self::Account(claims, token) => match &**claims {
                TokenClaims::Bound(claims) => {
                    return Ok(TokenUser {
                        user: identify(world, claims, issuer, audiences, now)?,
                        expires_at: Some(claims.refused_from()),
                        audiences: claims.audiences.clone(),
                    });
                }
                TokenClaims::Stored(claims) => (claims.identify(world, token, now)?, None),
            },
            Self::Bootstrap(token) => {
                let token = BootstrapToken::parse(token).ok_or(BootstrapTokenError::Unknown)?;
                let stored = world.get::<Secret>(&token.key());
                token.identify(stored.ok_or(BootstrapTokenError::Unknown)?, now)?
            }
            Self::Issued(found, _) if found.expires_at <= now => {
                return Err(InvalidIssuedToken::from(IssuedTokenError::Expired).into());
            }
            Self::Issued(found, _) => (found.user.clone(), Some(found.expires_at)),
            Self::Reviewed(found) => {
                return Ok(TokenUser {
                    user: found.user.clone(),
                    expires_at: None,
                    audiences: found.audiences.clone(),
                });
            }
        };
        // These are for the API server only.
        let own = vec![issuer.clone()];
        if !audiences.contains(issuer) {
            return Err(TokenProblem::Audience(own).into());
        }
        Ok(TokenUser {
            user,
            expires_at,
            audiences: own,
        })
    }
}

impl AccountTokens {
    /// Creates them for a server with this world.
    #[must_use]
    pub fn new(
        kv: Arc<dyn Kv>,
        world: Arc<WorldCache>,
        (keys, authenticators): (Arc<TokenKeys>, Arc<Authenticators>),
        registry: &Registry,
    ) -> Arc<Self> {
        registry.contact().set_caches(world.clone(), keys.clone());
        Arc::new(Self {
            kv,
            world,
            keys,
            authenticators,
            environment: registry.environment().clone(),
            issuer: OnceLock::new(),
            contact: registry.contact().clone(),
        })
    }

    /// Returns the permissions of all users.
    pub fn authorizer(&self) -> &Arc<Authorizer> {
        self.world.authorizer()
    }

    /// Returns the authenticators that the configuration adds.
    pub(crate) fn authenticators(&self) -> &Authenticators {
        &self.authenticators
    }

    /// Returns the name of the cluster in tokens: an address of the API servers that pods can reach.
    pub fn issuer(&self) -> String {
        if let Some(issuer) = self.issuer.get() {
            return issuer.clone();
        }
        let key = ObjectKey::new(
            trireme_admission::network_settings::NAMESPACE,
            trireme_admission::network_settings::NAME,
        );
        let (domain, is_final) = self.world.read(|world| {
            let domain = trireme_world::network::settings::of(world).cluster_domain;
            // The settings are stored after the first server has started, and never change.
            (domain, world.get::<ConfigMap>(&key).is_some())
        });
        let issuer = format!("https://kubernetes.default.svc.{domain}");
        if is_final {
            return self.issuer.get_or_init(|| issuer).clone();
        }
        issuer
    }

    /// Returns the public keys as a JSON Web Key Set.
    pub(crate) async fn public_keys(&self) -> Result<serde_json::Value, ApiError> {
        self.keys.ensure().await?;
        Ok(self.keys.public_keys())
    }

    /// Creates a token for the account `key`.
    ///
    /// # Errors
    /// `Invalid` for a wrong validity, `NotFound` for a missing account or object, `BadRequest` or `Conflict` if the token
    /// cannot be bound to it.
    pub async fn create(&self, key: &ObjectKey, mut request: TokenRequest) -> Result<TokenRequest, ApiError> {
        Object::set_defaults(&mut request);
        let ObjectMeta { name, uid, .. } = Object::metadata(&request).clone();
        if !name.is_empty() && name != key.name {
            return Err(ApiError::bad_request(format!(
                "the name of the provided object ({name}) does not match the name on the URL ({})",
                key.name
            )));
        }
        Object::prepare_create(&mut request);
        let mut errors = FieldErrors::default();
        Object::validate(&request, &mut errors);
        if !errors.is_empty() {
            return Err(ApiError::invalid(request.info(), &key.name, &errors.into_errors()));
        }
        let spec = request.spec.get_or_insert_default();
        let issuer = self.issuer();
        if spec.audiences.is_empty() {
            spec.audiences.push(issuer.clone());
        }
        let make = |world: &World| {
            let issue = Issue {
                issuer: &issuer,
                id: self.environment.uid(),
                now: self.now(),
            };
            new_token(world, key, spec, issue)
        };
        let is_other = |new: &NewToken| !uid.is_empty() && new.claims.objects.account.uid != uid;
        let mut made = self.world.read(make);
        if made.as_ref().map_or(true, is_other) {
            // The account may be newer than this server's world.
            self.catch_up().await?;
            made = self.world.read(make);
        }
        let new = made.map_err(refused)?;
        if is_other(&new) {
            let actual = &new.claims.objects.account.uid;
            let why = format!(
                "the UID in the token request ({uid}) does not match the UID of the service account ({actual})"
            );
            return Err(ApiError::conflict(request.info(), &key.name, why));
        }
        let token = self.keys.sign(&TokenClaims::Bound(new.claims)).await?;
        let seconds = new.expires_at;
        request.status = Some(TokenRequestStatus {
            token,
            expiration_timestamp: Some(Time { seconds, nanos: 0 }),
        });
        let meta = Object::metadata_mut(&mut request);
        meta.name.clone_from(&key.name);
        meta.namespace.clone_from(&key.namespace);
        meta.creation_timestamp = Some(self.environment.now());
        Ok(request)
    }

    /// Returns the account of a pod on a node.
    ///
    /// # Errors
    /// `Forbidden` if the pod is not on this node, or if another pod has its name; and for recipients for which it needs no token.
    pub(crate) async fn account_of_pod(
        &self,
        node: &str,
        (pod, uid): (&ObjectKey, &str),
        audiences: &[String],
    ) -> Result<ObjectKey, ApiError> {
        let issuer = self.issuer();
        let request = NodeRequest {
            node,
            pod,
            uid,
            audiences,
            issuer: &issuer,
        };
        if let Ok(account) = self.world.read(|world| request.account(world)) {
            return Ok(account);
        }
        self.catch_up().await?;
        let found = self.world.read(|world| request.account(world));
        found.map_err(|error| ApiError::forbidden(error.to_string()))
    }

    /// Creates a token that a client asks for. A node gets tokens only for the pods that it runs.
    ///
    /// # Errors
    /// `Forbidden` for a node that asks for another token, and the errors of [`create`](Self::create).
    pub(crate) async fn create_for(
        &self,
        permit: &RequestPermit,
        request: TokenRequest,
    ) -> Result<TokenRequest, ApiError> {
        self.contact.confirm(permit).await?;
        let key = permit.request().key();
        if let Some(node) = permit.identity().node_name() {
            let spec = request.spec.clone().unwrap_or_default();
            let pod = spec
                .bound_object_ref
                .filter(|bound| bound.kind == "Pod" && !bound.name.is_empty());
            let pod = pod.ok_or_else(|| ApiError::forbidden("node requested token not bound to a pod"))?;
            if pod.uid.is_empty() {
                let why = "node requested token with a pod binding without a uid";
                return Err(ApiError::forbidden(why));
            }
            let pod_key = ObjectKey::new(key.namespace.as_str(), pod.name.as_str());
            self.account_of_pod(node, (&pod_key, &pod.uid), &spec.audiences).await?;
        }
        let created = self.create(key, request).await?;
        // The caller's account can have been replaced meanwhile by the one that the new token names.
        permit.confirm()?;
        Ok(created)
    }

    /// Returns the user that a token identifies to the API server, and how long it does so.
    ///
    /// # Errors
    /// `Unauthorized` with the reason.
    pub(crate) async fn authenticate(self: &Arc<Self>, token: &str) -> Result<(UserInfo, Credentials), ApiError> {
        let recipients = self.recipients(Vec::new());
        let refused = |problem: RefusedToken| ApiError::unauthorized(format!("the bearer token is refused: {problem}"));
        let (mut proof, found) = self.identify(token, &recipients).await?.map_err(refused)?;
        // Each watch keeps the proof, and a token can have thousands of audiences.
        if let Proof::Account(claims, _) = &mut proof
            && found.audiences.len() > recipients.audiences.len()
            && let TokenClaims::Bound(claims) = Arc::make_mut(claims)
        {
            let named = recipients.audiences.iter().filter(|own| found.audiences.contains(own));
            claims.audiences = named.cloned().collect();
        }
        let mut credentials = Credentials::until(found.expires_at);
        if let Proof::Account(..) = proof {
            let revoked = self.keys.revocation_of(token);
            credentials.key_revoked = Some(revoked.ok_or_else(|| refused(InvalidToken::UnknownKey.into()))?);
        }
        let tokens = self.clone();
        let is_valid = move || {
            let now = tokens.now();
            tokens.is_trusted(&proof) && tokens.world.read(|world| proof.user(world, &recipients, now).is_ok())
        };
        Ok((found.user, credentials.provided_that(is_valid)))
    }

    /// Returns false if the configuration of external issuers has changed since the token's check.
    fn is_trusted(&self, proof: &Proof) -> bool {
        match proof {
            Proof::Issued(_, accepted_by) => Arc::ptr_eq(accepted_by, &self.authenticators.active()),
            Proof::Account(..) | Proof::Bootstrap(_) | Proof::Reviewed(_) => true,
        }
    }

    /// Fills in the answer of a review.
    ///
    /// # Errors
    /// `BadRequest` without a token, or with too many audiences.
    pub(crate) async fn review(&self, review: &mut TokenReview) -> Result<(), ApiError> {
        let spec = review.spec.clone().unwrap_or_default();
        if spec.token.is_empty() {
            return Err(ApiError::bad_request(
                "token is required for TokenReview in authentication",
            ));
        }
        if spec.audiences.len() > REVIEW_AUDIENCES_MAX {
            return Err(ApiError::bad_request(format!(
                "a TokenReview can name at most {REVIEW_AUDIENCES_MAX} audiences"
            )));
        }
        let recipients = self.recipients(spec.audiences);
        let mut status = TokenReviewStatus::default();
        match self.identify(&spec.token, &recipients).await? {
            Ok((_, found)) => {
                let is_own = |name: &String| found.audiences.contains(name);
                status.authenticated = true;
                status.audiences = recipients.audiences.into_iter().filter(is_own).collect();
                status.user = Some(found.user);
            }
            Err(problem) => status.error = format!("invalid bearer token: {problem}"),
        }
        review.status = Some(status);
        Ok(())
    }

    /// Returns the recipients that a token must name: those with these audiences, or the API server.
    fn recipients(&self, mut audiences: Vec<String>) -> Recipients {
        let issuer = self.issuer();
        if audiences.is_empty() {
            audiences.push(issuer.clone());
        }
        Recipients { issuer, audiences }
    }

    /// Returns the current time in seconds since 1970.
    pub fn now(&self) -> i64 {
        self.environment.timestamp().as_second()
    }

    /// Checks the signature of a token.
    async fn proof(&self, token: &str, now: i64) -> Result<Proof, RefusedToken> {
        if BootstrapToken::parse(token).is_some() {
            return Ok(Proof::Bootstrap(token.to_owned()));
        }
        let authenticators = self.authenticators.active();
        match authenticators.issuers.verify(token, &self.issuer(), now).await {
            Some(found) => Ok(Proof::Issued(found?, authenticators)),
            None => {
                let claims = self.keys.verify(token).await?;
                let is_stored = matches!(&*claims, TokenClaims::Stored(_));
                Ok(Proof::Account(
                    claims,
                    if is_stored { token.to_owned() } else { String::new() },
                ))
            }
        }
    }

    /// Returns the user with a token, and the proof. Asks the webhook only about tokens that no other authenticator knows.
    async fn identify(
        &self,
        token: &str,
        recipients: &Recipients,
    ) -> Result<Result<(Proof, TokenUser), RefusedToken>, ApiError> {
        let found = self.identify_known(token, recipients).await?;
        let webhook = match &found {
            Err(problem) if problem.is_foreign() => self.authenticators.webhook(),
            _ => None,
        };
        let Some(webhook) = webhook else { return Ok(found) };
        let own = [recipients.issuer.clone()];
        let reviewed = webhook.identify(token, &recipients.audiences, &own).await;
        Ok(reviewed.map_err(RefusedToken::from).and_then(|found| {
            let proof = Proof::Reviewed(found);
            let user = self.world.read(|world| proof.user(world, recipients, self.now()))?;
            Ok((proof, user))
        }))
    }

    async fn identify_known(
        &self,
        token: &str,
        recipients: &Recipients,
    ) -> Result<Result<(Proof, TokenUser), RefusedToken>, ApiError> {
        let now = self.now();
        let proof = match self.proof(token, now).await {
            Ok(proof) => proof,
            Err(error) => {
                if matches!(error, RefusedToken::Invalid(InvalidToken::UnknownKey)) {
                    self.keys.require_complete().map_err(ApiError::unavailable)?;
                }
                return Ok(Err(error));
            }
        };
        let find = |world: &World| proof.user(world, recipients, now);
        let mut found = self.world.read(find);
        match &found {
            // The account or the pod may be newer than this server's world.
            Err(RefusedToken::Problem(TokenProblem::Deleted { .. })) => {
                self.catch_up().await?;
                found = self.world.read(find);
            }
            // Strangers can cause this, so it asks no other server.
            Err(RefusedToken::Bootstrap(BootstrapTokenError::Unknown)) => {
                let _ = timeout(PERMISSIONS_WAIT, self.world.wait_for(self.kv.applied_revision())).await;
                found = self.world.read(find);
            }
            _ => {}
        }
        Ok(found.map(|user| (proof, user)))
    }

    /// Waits until the world shows everything that was stored before this call.
    async fn catch_up(&self) -> Result<(), ApiError> {
        self.world.wait_for(latest_revision(&*self.kv).await?).await
    }

    /// Waits until this server knows the revocations that it has missed without contact.
    pub(crate) async fn catch_up_if_outdated(&self) -> Result<(), ApiError> {
        self.contact.catch_up().await
    }
}

impl std::fmt::Debug for AccountTokens {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("AccountTokens")
    }
}

/// Decodes a request for a token. Returns it with warnings for the user.
///
/// # Errors
/// `BadRequest`, `RequestEntityTooLarge`.
pub(crate) fn decode_token_request(
    sent: Sent,
    validation: Validation,
) -> Result<(TokenRequest, Vec<String>), ApiError> {
    let mut decoded = Decoded::decode_review(TOKEN_REQUEST, sent.body, sent.encoding, validation)?;
    let warnings = decoded.take_warnings();
    let request = decoded.into_object().downcast_ref::<TokenRequest>().cloned();
    let request = request.ok_or_else(|| ApiError::internal("a request for a token is none"))?;
    Ok((request, warnings))
}

/// Asks webhooks and policies about a request for a token. Returns it as they changed it.
///
/// # Errors
/// As [`Registry::review_order`].
pub(crate) async fn review_token_request(
    registry: &Registry,
    permit: &RequestPermit,
    mut request: TokenRequest,
) -> Result<TokenRequest, ApiError> {
    Object::set_defaults(&mut request);
    let kind = ("authentication.k8s.io", "v1", "TokenRequest");
    registry
        .review_order(permit, Operation::Create, kind, request, false)
        .await
}

fn refused(error: IssueError) -> ApiError {
    match error {
        IssueError::NotFound { info, name } => ApiError::not_found(info, &name),
        IssueError::OtherUid { info, ref name, .. } => ApiError::conflict(info, name, error.to_string()),
        IssueError::OtherAccount { .. } | IssueError::Unbindable { .. } => ApiError::bad_request(error.to_string()),
    }
}
