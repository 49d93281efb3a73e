//! Signs a browser in and out. These routes identify the caller themselves, because they also serve one whose session has ended.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    response::Response,
};
use http::{HeaderValue, header, request::Parts};
use serde::Deserialize;
use serde_json::{Value, json};
use trireme_auth::{Identity, RequestNotes, Role};
use trireme_base::{
    environment::Environment,
    limits::{SESSION_MAX_SECONDS, SIGN_IN_MAX_BYTES},
    status::{ApiError, Reason},
};
use trireme_pki::LoginCode;
use trireme_proto::api::authentication::v1::UserInfo;

use super::{
    cookie::{self, PageKey},
    json_response, query_of,
};
use crate::{
    handlers::AccountTokens,
    transport::{
        authentication::{identify, within_address_limit},
        browser::require_own_origin,
        rest,
    },
};

/// State of the routes.
pub(super) struct Sessions {
    pub(super) tokens: Arc<AccountTokens>,
    pub(super) environment: Environment,
}

/// Body of a request to sign in.
#[derive(Deserialize)]
#[serde(untagged)]
enum SignIn {
    Token { token: String },
    Code(LoginCode),
}

pub(super) async fn show(State(sessions): State<Arc<Sessions>>, request: Request) -> Response {
    let (parts, _) = request.into_parts();
    let user = match identify(&sessions.tokens, &parts.uri, &parts.headers, &parts.extensions).await {
        Ok(identity) => Ok(identity.and_then(|identity| user_of(&identity, &parts))),
        Err(error) if error.reason() == Reason::Unauthorized => Ok(None),
        Err(error) => Err(error),
    };
    json_response(&parts, user.map(|user| sessions.session(user)))
}

pub(super) async fn sign_in(State(sessions): State<Arc<Sessions>>, request: Request) -> Response {
    let (parts, mut body) = request.into_parts();
    let signed_in = async {
        let key = require_page(&parts)?;
        let sent = rest::read_body(&mut body, SIGN_IN_MAX_BYTES).await?;
        let sent = serde_json::from_slice::<SignIn>(&sent)
            .map_err(|_| ApiError::bad_request("the body has neither a token nor the code of an issuer"))?;
        within_address_limit(&parts.extensions, Box::pin(sessions.sign_in(&parts, &key, sent))).await
    };
    match signed_in.await {
        Ok((user, cookies)) => with_cookies(json_response(&parts, Ok(sessions.session(Some(user)))), cookies),
        Err(error) => json_response(&parts, Err(error)),
    }
}

pub(super) async fn sign_out(State(sessions): State<Arc<Sessions>>, request: Request) -> Response {
    let (parts, _) = request.into_parts();
    match require_page(&parts) {
        Ok(_) => with_cookies(json_response(&parts, Ok(sessions.session(None))), cookie::cleared()),
        Err(error) => json_response(&parts, Err(error)),
    }
}

/// Tells the page where the code flow of an issuer begins.
pub(super) async fn issuer(State(sessions): State<Arc<Sessions>>, request: Request) -> Response {
    let (parts, _) = request.into_parts();
    let login = async {
        require_page(&parts)?;
        let (active, query) = (sessions.tokens.authenticators().active(), query_of(&parts)?);
        let login = active.issuers.login(query.get("issuer")).await?;
        Ok::<_, ApiError>(json!(login))
    };
    let login = within_address_limit(&parts.extensions, Box::pin(login)).await;
    json_response(&parts, login)
}

impl Sessions {
    /// Returns the user and the cookies of a new session.
    async fn sign_in(&self, parts: &Parts, key: &PageKey, sent: SignIn) -> Result<(Value, Vec<String>), ApiError> {
        let token = match sent {
            SignIn::Token { token } => token,
            SignIn::Code(code) => {
                let active = self.tokens.authenticators().active();
                active.issuers.redeem(&code).await?
            }
        };
        self.tokens.catch_up_if_outdated().await?;
        let (user, credentials) = self.tokens.authenticate(&token).await?;
        let described = described(&user, "cookie", credentials.expires_at);
        if let Some(notes) = parts.extensions.get::<Arc<RequestNotes>>() {
            notes.set_user(&Arc::new(user));
        }
        let now = self.environment.now().seconds;
        let left = credentials
            .expires_at
            .map_or(SESSION_MAX_SECONDS, |end| end.saturating_sub(now));
        let cookies = key.seal(&token, self.environment.bytes(), left.min(SESSION_MAX_SECONDS))?;
        Ok((described, cookies))
    }

    /// Returns a `Session`.
    fn session(&self, user: Option<Value>) -> Value {
        let mut session = json!({"issuers": self.tokens.authenticators().active().issuers.urls()});
        if let Some(user) = user {
            session["user"] = user;
        }
        session
    }
}

/// Checks that the page itself sends the request. Another site cannot set the header with the key.
fn require_page(parts: &Parts) -> Result<PageKey, ApiError> {
    require_own_origin(&parts.uri, &parts.headers)?;
    let missing = || ApiError::forbidden("the header X-Trireme-Page must have the page key: 32 bytes in base64url");
    PageKey::of(&parts.headers).ok_or_else(missing)
}

fn user_of(identity: &Identity, parts: &Parts) -> Option<Value> {
    let has_certificate = Identity::of_connection(&parts.extensions).is_ok_and(|own| own.role() != Role::Anonymous);
    let by = match (has_certificate, parts.headers.contains_key(header::AUTHORIZATION)) {
        (true, _) => "certificate",
        (false, true) => "token",
        (false, false) => "cookie",
    };
    (identity.role() != Role::Anonymous).then(|| described(identity.user_info(), by, identity.credentials().expires_at))
}

fn described(user: &UserInfo, by: &str, expires_at: Option<i64>) -> Value {
    let mut described = json!({"name": user.username, "groups": user.groups, "by": by});
    if let Some(time) = expires_at {
        described["expiresAt"] = time.into();
    }
    described
}

fn with_cookies(mut response: Response, cookies: Vec<String>) -> Response {
    for cookie in cookies
        .into_iter()
        .filter_map(|cookie| HeaderValue::try_from(cookie).ok())
    {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    response
}
