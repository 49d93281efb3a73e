//! Claims of service accounts' tokens: the content of a new token, and the account that a token identifies.
//!
//! A token is valid as long as its account and the object that it is bound to exist. The signature is checked elsewhere. Tokens
//! in Secrets have claims of [another form](stored).

pub mod for_nodes;
pub mod stored;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trireme_apimachinery::{kind_info::KindInfo, limits::POD_TOKEN_SECONDS};
use trireme_kinds::{
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    authentication::v1::{BoundObjectReference, ExtraValue, TokenRequestSpec, UserInfo},
    core::v1::{Node, Pod, Secret, ServiceAccount},
    meta::v1::ObjectMeta,
};

use self::stored::StoredTokenClaims;
use crate::World;

/// Group of all authenticated users.
pub const AUTHENTICATED: &str = "system:authenticated";
/// Prefix of the names of service accounts as users.
pub const USER_PREFIX: &str = "system:serviceaccount:";
/// Group of all service accounts. With a colon and a namespace, the group of the accounts in it.
pub const GROUP: &str = "system:serviceaccounts";

/// Validity of the default token of pods, for clients that read their token only once, in seconds.
const EXTENDED_SECONDS: i64 = 365 * 24 * 3600;
/// Allowed difference between clocks, in seconds. An object that is being deleted keeps its tokens for as long.
const LEEWAY_SECONDS: i64 = 60;

/// Claims of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// Recipients that may accept the token.
    #[serde(rename = "aud")]
    pub audiences: Vec<String>,
    /// End of the validity, in seconds since 1970.
    #[serde(rename = "exp")]
    pub expires_at: i64,
    /// Time of issue, in seconds since 1970.
    #[serde(rename = "iat")]
    pub issued_at: i64,
    /// The cluster.
    #[serde(rename = "iss")]
    pub issuer: String,
    /// Id of the token.
    #[serde(rename = "jti")]
    pub id: String,
    /// The account, and the object that the token is bound to.
    #[serde(rename = "kubernetes.io")]
    pub objects: Objects,
    /// Begin of the validity, in seconds since 1970.
    #[serde(rename = "nbf")]
    pub not_before: i64,
    /// User name of the account.
    #[serde(rename = "sub")]
    pub subject: String,
}

/// Claims of a token in either form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
#[expect(
    clippy::large_enum_variant,
    reason = "there is one for each request, and none is kept"
)]
pub enum TokenClaims {
    /// Claims of a token that expires.
    Bound(Claims),
    /// Claims of a token in a Secret.
    Stored(StoredTokenClaims),
}

impl Claims {
    /// Returns the first second at which the token is refused, since 1970.
    pub fn refused_from(&self) -> i64 {
        self.expires_at.saturating_add(LEEWAY_SECONDS + 1)
    }
}

/// Objects that a token depends on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Objects {
    /// Namespace of all of them.
    pub namespace: String,
    /// The node of the pod, or the node that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Reference>,
    /// The pod that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<Reference>,
    /// The secret that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Reference>,
    /// The account.
    #[serde(rename = "serviceaccount")]
    pub account: Reference,
    /// Time by which the client should have a newer token, in seconds since 1970.
    #[serde(default, rename = "warnafter", skip_serializing_if = "Option::is_none")]
    pub warn_after: Option<i64>,
}

/// Name and uid of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// Name of the object.
    pub name: String,
    /// Uid of the object. An object that was created again has another one.
    pub uid: String,
}

/// The claims of a new token, and what the client is told about them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewToken {
    /// The claims.
    pub claims: Claims,
    /// Time by which the client must have a newer token, in seconds since 1970. The token can be valid for longer.
    pub expires_at: i64,
}

/// Facts about a new token that do not come from objects.
#[derive(Debug, Clone)]
pub struct Issue<'a> {
    /// Name of the cluster as issuer. It is also the API server's audience.
    pub issuer: &'a str,
    /// Unique id of the token.
    pub id: String,
    /// Current time, in seconds since 1970.
    pub now: i64,
}

/// Reason why no token can be created.
#[derive(Debug, Clone, thiserror::Error)]
pub enum IssueError {
    /// An object does not exist.
    #[error("{} {name:?} not found", .info.plural)]
    NotFound {
        /// Kind of the missing object.
        info: &'static KindInfo,
        /// Name of the missing object.
        name: String,
    },
    /// The pod has another account.
    #[error("cannot bind token for serviceaccount {account:?} to pod running with different serviceaccount name.")]
    OtherAccount {
        /// The account.
        account: String,
    },
    /// Tokens cannot be bound to objects of this kind.
    #[error("cannot bind token to object of type {kind}")]
    Unbindable {
        /// API version and kind.
        kind: String,
    },
    /// The object with this name is another one.
    #[error(
        "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been \
         deleted and then recreated"
    )]
    OtherUid {
        /// Kind of the object.
        info: &'static KindInfo,
        /// Name of the object.
        name: String,
        /// The requested uid.
        uid: String,
    },
}

/// Reason why a token with a valid signature identifies no account.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenProblem {
    /// Another cluster issued the token.
    #[error("the token was issued by {0:?}, not by this cluster")]
    Issuer(String),
    /// The token is for others.
    #[error("the token is for the audiences {0:?}")]
    Audience(Vec<String>),
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
    /// The token is not valid yet.
    #[error("the token is not valid yet; compare the clocks of the servers")]
    TooEarly,
    /// The claims contradict each other.
    #[error("the token's claims are inconsistent")]
    Inconsistent,
    /// The account or the bound object was deleted.
    #[error("the {kind} {name:?} of the token was deleted")]
    Deleted {
        /// Kind of the object.
        kind: &'static str,
        /// Name of the deleted object.
        name: String,
    },
}

/// Returns the name of a service account as a user.
pub fn user_name(namespace: &str, name: &str) -> String {
    format!("{USER_PREFIX}{namespace}:{name}")
}

/// Splits the user name of a service account into namespace and name.
pub fn account_of_user(user: &str) -> Option<(&str, &str)> {
    user.strip_prefix(USER_PREFIX)?
        .split_once(':')
        .filter(|(namespace, name)| !namespace.is_empty() && !name.is_empty() && !name.contains(':'))
}

/// Returns the groups of the accounts in a namespace.
pub fn groups_of(namespace: &str) -> Vec<String> {
    vec![
        GROUP.to_owned(),
        format!("{GROUP}:{namespace}"),
        AUTHENTICATED.to_owned(),
    ]
}

/// Makes the claims of a new token for the account `key`.
///
/// # Errors
/// If the account or the bound object does not exist, or if the object cannot be bound to.
pub fn new_token(
    world: &World,
    key: &ObjectKey,
    spec: &TokenRequestSpec,
    issue: Issue<'_>,
) -> Result<NewToken, IssueError> {
    let account = required::<ServiceAccount>(world, key)?;
    let mut objects = Objects {
        namespace: key.namespace.clone(),
        node: None,
        pod: None,
        secret: None,
        account: reference(account),
        warn_after: None,
    };
    if let Some(bound) = &spec.bound_object_ref {
        bind(world, key, bound, &mut objects)?;
    }
    let seconds = spec.expiration_seconds.unwrap_or_default();
    let is_for_server = spec.audiences.is_empty() || spec.audiences == [issue.issuer];
    let is_extended = seconds == POD_TOKEN_SECONDS && objects.pod.is_some() && is_for_server;
    let expires_at = issue.now.saturating_add(seconds);
    let valid_until = if is_extended {
        objects.warn_after = Some(expires_at);
        issue.now.saturating_add(EXTENDED_SECONDS)
    } else {
        expires_at
    };
    let audiences = if spec.audiences.is_empty() {
        vec![issue.issuer.to_owned()]
    } else {
        spec.audiences.clone()
    };
    let claims = Claims {
        audiences,
        expires_at: valid_until,
        issued_at: issue.now,
        issuer: issue.issuer.to_owned(),
        id: issue.id,
        objects,
        not_before: issue.now,
        subject: user_name(&key.namespace, &key.name),
    };
    Ok(NewToken { claims, expires_at })
}

fn bind(
    world: &World,
    account: &ObjectKey,
    bound: &BoundObjectReference,
    objects: &mut Objects,
) -> Result<(), IssueError> {
    let key = ObjectKey::new(account.namespace.as_str(), bound.name.as_str());
    let found = match (bound.api_version.as_str(), bound.kind.as_str()) {
        ("" | "v1", "Pod") => {
            let pod = required::<Pod>(world, &key)?;
            let spec = pod.spec.as_ref();
            if spec.is_none_or(|spec| spec.service_account_name != account.name) {
                return Err(IssueError::OtherAccount {
                    account: account.name.clone(),
                });
            }
            let node = spec.map_or("", |spec| &spec.node_name);
            objects.node = world.get::<Node>(&ObjectKey::new("", node)).map(reference);
            objects.pod.insert(reference(pod))
        }
        ("" | "v1", "Secret") => objects.secret.insert(reference(required::<Secret>(world, &key)?)),
        ("" | "v1", "Node") => {
            let key = ObjectKey::new("", bound.name.as_str());
            objects.node.insert(reference(required::<Node>(world, &key)?))
        }
        (version, kind) => {
            return Err(IssueError::Unbindable {
                kind: format!("{version}, Kind={kind}"),
            });
        }
    };
    if bound.uid.is_empty() || bound.uid == found.uid {
        return Ok(());
    }
    let info = match bound.kind.as_str() {
        "Pod" => const { &Pod::INFO },
        "Secret" => const { &Secret::INFO },
        _ => const { &Node::INFO },
    };
    Err(IssueError::OtherUid {
        info,
        name: bound.name.clone(),
        uid: bound.uid.clone(),
    })
}

fn required<'a, K: Kind>(world: &'a World, key: &ObjectKey) -> Result<&'a K, IssueError> {
    world.get::<K>(key).ok_or_else(|| IssueError::NotFound {
        info: const { &K::INFO },
        name: key.name.clone(),
    })
}

fn reference<K: Kind>(object: &K) -> Reference {
    let meta = metadata_of(object);
    Reference {
        name: meta.name.clone(),
        uid: meta.uid.clone(),
    }
}

/// Returns the user that a token identifies. `audiences` are the names of the recipient, of which the token must have one.
///
/// # Errors
/// The reason why the token is invalid.
pub fn identify(
    world: &World,
    claims: &Claims,
    issuer: &str,
    audiences: &[String],
    now: i64,
) -> Result<UserInfo, TokenProblem> {
    if claims.issuer != issuer {
        return Err(TokenProblem::Issuer(claims.issuer.clone()));
    }
    if claims.expires_at.saturating_add(LEEWAY_SECONDS) < now {
        return Err(TokenProblem::Expired);
    }
    if claims.not_before.saturating_sub(LEEWAY_SECONDS) > now {
        return Err(TokenProblem::TooEarly);
    }
    if !claims.audiences.iter().any(|audience| audiences.contains(audience)) {
        return Err(TokenProblem::Audience(claims.audiences.clone()));
    }
    let Objects {
        namespace,
        node,
        pod,
        secret,
        account,
        ..
    } = &claims.objects;
    if claims.subject != user_name(namespace, &account.name) {
        return Err(TokenProblem::Inconsistent);
    }
    require_alive::<ServiceAccount>(world, namespace, account, now)?;
    if let Some(pod) = pod {
        require_alive::<Pod>(world, namespace, pod, now)?;
    }
    if let Some(secret) = secret {
        require_alive::<Secret>(world, namespace, secret, now)?;
    }
    // The node of a pod may go before the pod.
    if let Some(node) = node.as_ref().filter(|_| pod.is_none()) {
        require_alive::<Node>(world, "", node, now)?;
    }
    Ok(UserInfo {
        username: claims.subject.clone(),
        uid: account.uid.clone(),
        groups: groups_of(namespace),
        extra: extra_of(claims),
    })
}

fn require_alive<K: Kind>(world: &World, namespace: &str, wanted: &Reference, now: i64) -> Result<(), TokenProblem> {
    let found = world.get::<K>(&ObjectKey::new(namespace, wanted.name.as_str()));
    let is_alive = |meta: &ObjectMeta| {
        let deletion = meta.deletion_timestamp;
        meta.uid == wanted.uid && deletion.is_none_or(|time| time.seconds.saturating_add(LEEWAY_SECONDS) >= now)
    };
    if found.and_then(|object| object.metadata()).is_some_and(is_alive) {
        return Ok(());
    }
    Err(TokenProblem::Deleted {
        kind: K::INFO.singular,
        name: wanted.name.clone(),
    })
}

/// Returns the attributes of the user that name the token, the pod and the node.
fn extra_of(claims: &Claims) -> BTreeMap<String, ExtraValue> {
    let mut extra = BTreeMap::new();
    let mut add = |name: &str, value: &str| {
        let value = ExtraValue {
            items: vec![value.to_owned()],
        };
        extra.insert(format!("authentication.kubernetes.io/{name}"), value);
    };
    add("credential-id", &format!("JTI={}", claims.id));
    if let Some(pod) = &claims.objects.pod {
        add("pod-name", &pod.name);
        add("pod-uid", &pod.uid);
    }
    if let Some(node) = &claims.objects.node {
        add("node-name", &node.name);
        add("node-uid", &node.uid);
    }
    extra
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_kinds::{
        object::Object,
        testing::{at, mk_meta, mk_node, mk_pod},
    };

    use super::*;
    use crate::Mutation;

    const ISSUER: &str = "https://cluster";
    const NOW: i64 = 1_000_000;

    fn put(world: &mut World, object: impl Object) {
        let revision = world.revision() + 1;
        world.apply(Mutation::Put(Arc::new(object)), revision);
    }

    fn world() -> World {
        let mut world = World::new();
        put(
            &mut world,
            ServiceAccount {
                metadata: Some(mk_meta("shop", "robot")),
                ..ServiceAccount::default()
            },
        );
        let mut pod = mk_pod("shop", "web");
        let spec = pod.spec.get_or_insert_default();
        spec.service_account_name = "robot".into();
        spec.node_name = "n1".into();
        put(&mut world, pod);
        put(&mut world, mk_node("n1"));
        world
    }

    fn bound_to(kind: &str, name: &str, uid: &str) -> TokenRequestSpec {
        TokenRequestSpec {
            expiration_seconds: Some(POD_TOKEN_SECONDS),
            bound_object_ref: (!kind.is_empty()).then(|| BoundObjectReference {
                kind: kind.into(),
                api_version: "v1".into(),
                name: name.into(),
                uid: uid.into(),
            }),
            ..TokenRequestSpec::default()
        }
    }

    fn issued(world: &World, account: &str, spec: &TokenRequestSpec) -> Result<NewToken, IssueError> {
        let issue = Issue {
            issuer: ISSUER,
            id: "id".into(),
            now: NOW,
        };
        new_token(world, &ObjectKey::new("shop", account), spec, issue)
    }

    fn user_at(world: &World, claims: &Claims, now: i64) -> Result<UserInfo, TokenProblem> {
        identify(world, claims, ISSUER, &[ISSUER.to_owned()], now)
    }

    #[test]
    fn a_pods_token_names_the_pod_and_its_account() {
        let world = world();
        let token = issued(&world, "robot", &bound_to("Pod", "web", "uid-web")).expect("a token");
        assert_eq!(token.expires_at, NOW + 3607);
        assert_eq!(token.claims.expires_at, NOW + EXTENDED_SECONDS);
        assert_eq!(token.claims.objects.warn_after, Some(NOW + 3607));
        let text = serde_json::to_value(&token.claims).expect("JSON");
        assert_eq!(text["sub"], "system:serviceaccount:shop:robot");
        assert_eq!(text["kubernetes.io"]["pod"]["uid"], "uid-web");
        assert_eq!(text["kubernetes.io"]["node"]["name"], "n1");
        let user = user_at(&world, &token.claims, NOW).expect("a user");
        assert_eq!(user.username, "system:serviceaccount:shop:robot");
        assert_eq!(
            user.groups,
            [
                "system:serviceaccounts",
                "system:serviceaccounts:shop",
                "system:authenticated"
            ]
        );
        assert_eq!(user.extra["authentication.kubernetes.io/pod-name"].items, ["web"]);
    }

    #[test]
    fn tokens_are_bound_only_to_what_belongs_to_the_account() {
        let mut world = world();
        put(
            &mut world,
            ServiceAccount {
                metadata: Some(mk_meta("shop", "other")),
                ..ServiceAccount::default()
            },
        );
        let error = |account: &str, kind: &str, name: &str, uid: &str| {
            let refused = issued(&world, account, &bound_to(kind, name, uid));
            refused.expect_err("refused").to_string()
        };
        assert_eq!(error("nobody", "", "", ""), "serviceaccounts \"nobody\" not found");
        assert_eq!(error("robot", "Pod", "gone", ""), "pods \"gone\" not found");
        assert!(error("other", "Pod", "web", "").contains("different serviceaccount name"));
        assert!(error("robot", "Pod", "web", "older").contains("does not match the UID in record"));
        assert!(error("robot", "ConfigMap", "web", "").contains("cannot bind token"));
    }

    #[test]
    fn a_token_ends_with_its_time_its_account_and_its_pod() {
        let mut world = world();
        let claims = issued(&world, "robot", &bound_to("Pod", "web", ""))
            .expect("a token")
            .claims;
        let short = TokenRequestSpec {
            expiration_seconds: Some(600),
            ..TokenRequestSpec::default()
        };
        let unbound = issued(&world, "robot", &short).expect("a token").claims;
        assert!(user_at(&world, &unbound, NOW + 600 + LEEWAY_SECONDS).is_ok());
        assert_eq!(unbound.refused_from(), NOW + 601 + LEEWAY_SECONDS);
        assert_eq!(
            user_at(&world, &unbound, NOW + 601 + LEEWAY_SECONDS),
            Err(TokenProblem::Expired)
        );
        assert_eq!(user_at(&world, &unbound, NOW - 3600), Err(TokenProblem::TooEarly));
        let elsewhere = identify(&world, &unbound, ISSUER, &["vault".to_owned()], NOW);
        assert!(matches!(elsewhere, Err(TokenProblem::Audience(_))));
        let foreign = identify(&world, &unbound, "https://other", &["https://other".to_owned()], NOW);
        assert!(matches!(foreign, Err(TokenProblem::Issuer(_))));

        let mut ending = mk_pod("shop", "web");
        ending.metadata.get_or_insert_default().deletion_timestamp = Some(at(0));
        put(&mut world, ending);
        let end = at(0).seconds;
        let mut late = claims.clone();
        (late.not_before, late.expires_at) = (end, end + 10_000);
        assert!(user_at(&world, &late, end + LEEWAY_SECONDS).is_ok());
        assert!(user_at(&world, &late, end + LEEWAY_SECONDS + 1).is_err());

        // Another pod has its name.
        let mut successor = mk_pod("shop", "web");
        successor.metadata.get_or_insert_default().uid = "new".into();
        put(&mut world, successor);
        assert!(matches!(
            user_at(&world, &claims, NOW),
            Err(TokenProblem::Deleted { kind: "pod", .. })
        ));
        let revision = world.revision() + 1;
        world.apply(
            Mutation::Remove {
                info: const { &ServiceAccount::INFO },
                key: ObjectKey::new("shop", "robot"),
            },
            revision,
        );
        assert!(matches!(
            user_at(&world, &unbound, NOW),
            Err(TokenProblem::Deleted {
                kind: "serviceaccount",
                ..
            })
        ));
    }

    #[test]
    fn a_changed_subject_is_refused() {
        let world = world();
        let spec = bound_to("", "", "");
        let mut claims = issued(&world, "robot", &spec).expect("a token").claims;
        claims.subject = user_name("kube-system", "robot");
        assert_eq!(user_at(&world, &claims, NOW), Err(TokenProblem::Inconsistent));
    }

    #[test]
    fn users_read_back_as_accounts() {
        assert_eq!(account_of_user("system:serviceaccount:a:b"), Some(("a", "b")));
        for other in [
            "ann",
            "system:serviceaccount:a",
            "system:serviceaccount::b",
            "system:serviceaccount:a:b:c",
        ] {
            assert_eq!(account_of_user(other), None, "{other}");
        }
    }
}
