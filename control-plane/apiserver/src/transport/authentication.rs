//! Identifies the caller of each request: by the connection's certificate, else by a bearer token, else by the session of the
//! web page.
//!
//! A caller can act as another user with the headers `Impersonate-User`, `-Group`, `-Uid` and `-Extra-*`, if it may
//! `impersonate` each of them. A wrong token or header is refused, and never treated as if it were missing.

use std::{borrow::Cow, collections::BTreeMap, pin::pin, sync::Arc};

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use http::{Extensions, HeaderMap, Uri, header};
use percent_encoding::percent_decode_str;
use trireme_auth::{Credentials, Identity, RequestNotes, Role, Wanted, permitted_roles};
use trireme_base::{
    status::ApiError,
    trace::{follow_parent_if, record},
    worker_share::WorkerShare,
};
use trireme_policy::token_issuers::AnonymousAccess;
use trireme_proto::api::authentication::v1::{ExtraValue, UserInfo};
use trireme_world::account_tokens::{AUTHENTICATED, account_of_user, groups_of};

use super::{
    body::BodySender,
    browser,
    connections::CountedConnection,
    page::cookie,
    rest,
    routes::{is_grpc, refusal},
    websocket_token,
};
use crate::handlers::AccountTokens;

const USER: &str = "impersonate-user";
const GROUP: &str = "impersonate-group";
const UID: &str = "impersonate-uid";
const EXTRA_PREFIX: &str = "impersonate-extra-";
/// Beginning of the names of all these headers.
const PREFIX: &str = "impersonate-";

const ANONYMOUS: &str = "system:anonymous";
const UNAUTHENTICATED: &str = "system:unauthenticated";

/// Attaches the identity of the caller to the request.
pub(super) async fn authenticate(
    State(tokens): State<Arc<AccountTokens>>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_grpc = is_grpc(request.headers());
    let (mut share, mut credentials) = (None, Credentials::default());
    match identify(&tokens, request.uri(), request.headers(), request.extensions()).await {
        Ok(Some(identity)) => {
            if let Some(sender) = request.extensions().get::<BodySender>() {
                sender.identify(&identity);
            }
            if let Some(connection) = request.extensions().get::<CountedConnection>() {
                connection.identify(&identity);
            }
            if !matches!(identity.role(), Role::Admin | Role::Server | Role::System) {
                share = Some(WorkerShare::of(identity.tenant_flow()));
            }
            credentials = identity.credentials().clone();
            request.extensions_mut().insert(identity);
        }
        Ok(None) => {}
        Err(error) if is_grpc => return refusal(is_grpc, error),
        Err(error) => return rest::refuse(request, &error),
    }
    let needs_sandbox = browser::needs_sandbox(request.headers());
    websocket_token::remove_tokens(request.headers_mut());
    cookie::remove(request.headers_mut());
    let serving = pin!(next.run(request));
    let mut response = match share {
        Some(share) => share.run(serving).await,
        None => serving.await,
    };
    if let Err(error) = credentials.require_key() {
        // The response can contain a token of the next key.
        response = refusal(is_grpc, error);
    }
    if needs_sandbox {
        browser::sandbox(response.headers_mut());
    }
    response
}

/// Returns true if a request must wait until this server knows all revocations. Probes, metrics and the sessions of agents must also
/// work without a leader.
fn needs_current_state(path: &str) -> bool {
    let first = path.split('/').nth(1).unwrap_or_default();
    match first.strip_prefix("trireme.v1.") {
        Some(service) => service == "Resources",
        None => ![
            "livez",
            "readyz",
            "healthz",
            "version",
            "metrics",
            "debug",
            "grpc.health.v1.Health",
        ]
        .contains(&first),
    }
}

/// Returns `None` for a certificate that names no known identity. Probes are open to its holder, too.
pub(super) async fn identify(
    tokens: &Arc<AccountTokens>,
    uri: &Uri,
    headers: &HeaderMap,
    connection: &Extensions,
) -> Result<Option<Identity>, ApiError> {
    let own = match Identity::of_connection(connection) {
        Ok(own) => own,
        Err(error) if wants_other_user(headers) => return Err(error),
        Err(_) => return Ok(None),
    };
    let notes = connection.get::<Arc<RequestNotes>>().cloned();
    let own = own.clone().noted_in(notes);
    let mut identity = own.authorized_by(tokens.authorizer().clone());
    let named_token = match identity.role() {
        Role::Anonymous => match bearer_token(headers)? {
            Some(token) => Some(Cow::Borrowed(token)),
            None => websocket_token::token(headers)?.map(Cow::Owned),
        },
        Role::Admin | Role::Server | Role::Node | Role::User | Role::System => None,
    };
    // A site that names a token has it anyway. A browser adds certificates and cookies by itself.
    if named_token.is_none() {
        browser::require_own_origin(uri, headers)?;
    }
    match identity.role() {
        Role::Anonymous => {
            let token = match named_token {
                Some(token) => Some(token),
                None => cookie::token(headers)?.map(Cow::Owned),
            };
            if let Some(token) = token {
                let check = pin!(async {
                    if needs_current_state(uri.path()) {
                        tokens.catch_up_if_outdated().await?;
                    }
                    tokens.authenticate(&token).await
                });
                let (user, credentials) = within_address_limit(connection, check).await?;
                identity = identity.acting_as(user).proven_by(credentials);
            } else {
                require_open_path(tokens.authenticators().active().anonymous(), uri.path())?;
            }
        }
        // A connection can outlive its certificate.
        Role::Admin | Role::User if identity.credentials().have_expired(tokens.now()) => {
            return Err(ApiError::unauthorized("the client certificate has expired"));
        }
        Role::User | Role::Node if needs_current_state(uri.path()) => tokens.catch_up_if_outdated().await?,
        _ => {}
    }
    record("user", || identity.user());
    follow_parent_if(|| identity.require_path("get", "/metrics").is_ok());
    identity.note(|notes| notes.set_user(identity.shared_user_info()));
    let Some(wanted) = wanted_user(headers)? else {
        return Ok(Some(identity));
    };
    tracing::debug!(user = identity.user(), acts_as = wanted.user.username, "impersonation");
    let identity = identity.impersonate(wanted)?;
    record("acts_as", || identity.user());
    identity.note(|notes| notes.set_acts_as(identity.shared_user_info()));
    Ok(Some(identity))
}

/// Runs a check for a caller that is not identified yet. Only a limited number of them can wait for each address.
pub(super) async fn within_address_limit<T>(
    connection: &Extensions,
    check: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    match connection.get::<BodySender>() {
        Some(sender) => sender.check_token(check).await,
        None => check.await,
    }
}

/// Refuses a caller without credentials where the configuration asks for some. Calls such as `Join` bring their own, and have a
/// table of roles.
fn require_open_path(anonymous: &AnonymousAccess, path: &str) -> Result<(), ApiError> {
    if anonymous.allows(path) || !permitted_roles(path).is_empty() {
        return Ok(());
    }
    Err(ApiError::unauthorized("this path needs credentials"))
}

/// Returns the token in the header `Authorization`. Other schemes are no credentials here.
fn bearer_token(headers: &HeaderMap) -> Result<Option<&str>, ApiError> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let malformed = || ApiError::unauthorized("the header Authorization is malformed, or sent more than once");
    let value = value.to_str().map_err(|_| malformed())?.trim();
    if values.next().is_some() {
        return Err(malformed());
    }
    let (scheme, token) = value.split_once(' ').unwrap_or((value, ""));
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Ok(None);
    }
    let token = token.trim();
    if token.is_empty() {
        Err(malformed())
    } else {
        Ok(Some(token))
    }
}

fn wants_other_user(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| name.as_str().starts_with(PREFIX))
}

fn wanted_user(headers: &HeaderMap) -> Result<Option<Wanted>, ApiError> {
    // Nearly all requests end here.
    if !wants_other_user(headers) {
        return Ok(None);
    }
    let text = |value: &http::HeaderValue| {
        let text = str::from_utf8(value.as_bytes()).map(str::to_owned);
        text.map_err(|_| ApiError::bad_request("the headers Impersonate-* must be text in UTF-8"))
    };
    let all = |name: &str| -> Result<Vec<String>, ApiError> { headers.get_all(name).iter().map(text).collect() };
    let mut extra: BTreeMap<String, ExtraValue> = BTreeMap::new();
    for (name, value) in headers {
        let name = name.as_str();
        if let Some(key) = name.strip_prefix(EXTRA_PREFIX) {
            let key = percent_decode_str(key).decode_utf8_lossy().to_lowercase();
            extra.entry(key).or_default().items.push(text(value)?);
        } else if name.starts_with(PREFIX) && ![USER, GROUP, UID].contains(&name) {
            return Err(ApiError::bad_request(format!("the header {name} is unknown")));
        }
    }
    let (mut users, mut uids, named_groups) = (all(USER)?, all(UID)?, all(GROUP)?);
    let username = users.pop().filter(|name| !name.is_empty() && users.is_empty());
    let username = username.ok_or_else(|| {
        ApiError::bad_request(
            "a request that acts as another user must name exactly one in the header Impersonate-User",
        )
    })?;
    let uid = uids.pop().unwrap_or_default();
    if !uids.is_empty() {
        return Err(ApiError::bad_request(
            "the header Impersonate-Uid is sent more than once",
        ));
    }
    let mut groups = match account_of_user(&username) {
        Some((namespace, _)) if named_groups.is_empty() => groups_of(namespace),
        _ => named_groups.clone(),
    };
    let implied = if username == ANONYMOUS {
        UNAUTHENTICATED
    } else {
        AUTHENTICATED
    };
    let has_one = |groups: &[String]| {
        groups
            .iter()
            .any(|group| group == AUTHENTICATED || group == UNAUTHENTICATED)
    };
    if !has_one(&groups) {
        groups.push(implied.to_owned());
    }
    let user = UserInfo {
        username,
        uid,
        groups,
        extra,
    };
    Ok(Some(Wanted { user, named_groups }))
}

#[cfg(test)]
mod tests {
    use trireme_auth::Peer;
    use trireme_base::status::Reason;
    use trireme_pki::Subject;

    use super::*;

    fn headers(list: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in list {
            headers.append(*name, http::HeaderValue::from_bytes(value.as_bytes()).expect("a value"));
        }
        headers
    }

    #[test]
    fn users_are_read_with_all_their_groups() {
        for (sent, name, groups) in [
            (&[("impersonate-user", "ann")][..], "ann", &["system:authenticated"][..]),
            (
                &[
                    ("impersonate-user", "ann"),
                    ("impersonate-group", "a"),
                    ("impersonate-group", "b"),
                ],
                "ann",
                &["a", "b", "system:authenticated"],
            ),
            (
                &[("impersonate-user", "system:serviceaccount:shop:robot")],
                "system:serviceaccount:shop:robot",
                &[
                    "system:serviceaccounts",
                    "system:serviceaccounts:shop",
                    "system:authenticated",
                ],
            ),
            (
                &[("impersonate-user", "Jörg"), ("impersonate-group", "Domänen")],
                "Jörg",
                &["Domänen", "system:authenticated"],
            ),
            (
                &[("impersonate-user", "system:anonymous")],
                "system:anonymous",
                &["system:unauthenticated"],
            ),
        ] {
            let wanted = wanted_user(&headers(sent)).expect("good").expect("a user");
            assert_eq!(
                (wanted.user.username.as_str(), wanted.user.groups),
                (name, groups.iter().map(|group| (*group).to_owned()).collect())
            );
        }
        assert_eq!(wanted_user(&headers(&[("x-impersonate", "ann")])).expect("good"), None);
        let extra = headers(&[("impersonate-user", "ann"), ("impersonate-extra-Acme%2fScopes", "x")]);
        let wanted = wanted_user(&extra).expect("good").expect("a user");
        assert_eq!(wanted.user.extra["acme/scopes"].items, ["x"]);
    }

    #[test]
    fn incomplete_and_unknown_headers_are_refused() {
        for sent in [
            &[("impersonate-group", "system:masters")][..],
            &[("impersonate-uid", "1")],
            &[("impersonate-extra-a", "1")],
            &[("impersonate-user", "")],
            &[("impersonate-user", "ann"), ("impersonate-user", "bob")],
            &[("impersonate-user", "ann"), ("impersonate-role", "admin")],
        ] {
            let error = wanted_user(&headers(sent)).expect_err("refused");
            assert_eq!(error.reason(), Reason::BadRequest, "{sent:?}");
        }
    }

    #[test]
    fn only_administrators_act_for_others_by_default() {
        let sent = headers(&[("impersonate-user", "ann"), ("impersonate-group", "system:masters")]);
        let ask = |subject| {
            let peer = Peer::for_tests(subject);
            let wanted = wanted_user(&sent).expect("good").expect("a user");
            peer.identity().expect("known").clone().impersonate(wanted)
        };
        assert!(ask(Some(Subject::Admin)).is_ok());
        for subject in [
            Subject::Node("n1".into()),
            Subject::User {
                name: "eve".into(),
                groups: vec!["devs".into()],
            },
        ] {
            assert_eq!(ask(Some(subject)).expect_err("refused").reason(), Reason::Forbidden);
        }
        assert_eq!(ask(None).expect_err("refused").reason(), Reason::Unauthorized);
    }

    #[test]
    fn strangers_may_be_kept_out_but_nodes_can_join() {
        let anonymous = AnonymousAccess::Paths(["/livez".to_owned()].into());
        for (path, is_open) in [
            ("/livez", true),
            ("/version", false),
            ("/apis", false),
            ("/trireme.v1.Cluster/Join", true),
            ("/trireme.v1.Cluster/Joined", false),
        ] {
            assert_eq!(require_open_path(&anonymous, path).is_ok(), is_open, "{path}");
            assert!(require_open_path(&AnonymousAccess::default(), path).is_ok());
        }
    }

    #[test]
    fn tokens_are_read_from_their_header() {
        for (sent, expected) in [
            (&[][..], Ok(None)),
            (&[("authorization", "Bearer abc")], Ok(Some("abc"))),
            (&[("authorization", "bearer  abc ")], Ok(Some("abc"))),
            (&[("authorization", "Basic abc")], Ok(None)),
            (&[("authorization", "Bearer ")], Err(())),
            (&[("authorization", "Bearer a"), ("authorization", "Bearer b")], Err(())),
        ] {
            assert_eq!(bearer_token(&headers(sent)).map_err(drop), expected, "{sent:?}");
        }
    }
}
