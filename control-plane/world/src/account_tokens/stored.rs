//! Tokens in Secrets of the type `kubernetes.io/service-account-token`. They do not expire, and end with their Secret or their
//! account.

use serde::{Deserialize, Serialize};
use trireme_kinds::{kind::metadata_of, object::ObjectKey};
use trireme_proto::api::{
    authentication::v1::UserInfo,
    core::v1::{Secret, ServiceAccount},
};

use super::{Reference, TokenProblem, groups_of, require_alive, user_name};
use crate::World;

/// Type of the Secrets.
pub const SECRET_TYPE: &str = "kubernetes.io/service-account-token";
/// Annotation with the name of the account.
pub const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
/// Annotation with the uid of the account.
pub const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
/// Entry with the token.
pub const TOKEN: &str = "token";
/// Label with the day since which the token is refused. Administrators set it before they delete a token.
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";
/// Issuer that these tokens name in every cluster.
const ISSUER: &str = "kubernetes/serviceaccount";

/// Claims of such a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTokenClaims {
    #[serde(rename = "iss")]
    issuer: String,
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    namespace: String,
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    secret: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    account: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    account_uid: String,
    #[serde(rename = "sub")]
    subject: String,
}

impl StoredTokenClaims {
    /// Makes the claims of the token in a Secret of this account.
    pub fn new(secret: &Secret, account: &ServiceAccount) -> Self {
        let (secret, account) = (metadata_of(secret), metadata_of(account));
        Self {
            issuer: ISSUER.to_owned(),
            namespace: account.namespace.clone(),
            secret: secret.name.clone(),
            account: account.name.clone(),
            account_uid: account.uid.clone(),
            subject: user_name(&account.namespace, &account.name),
        }
    }

    /// Returns the user that the token identifies. `token` is its text, which the Secret must still have.
    ///
    /// # Errors
    /// The reason why the token is invalid.
    pub fn identify(&self, world: &World, token: &str, now: i64) -> Result<UserInfo, TokenProblem> {
        if self.issuer != ISSUER || self.subject != user_name(&self.namespace, &self.account) {
            return Err(TokenProblem::Inconsistent);
        }
        let secret = world.get::<Secret>(&ObjectKey::new(self.namespace.as_str(), self.secret.as_str()));
        let is_current = |secret: &&Secret| {
            let meta = metadata_of(*secret);
            let is_withdrawn = meta.labels.contains_key(INVALID_SINCE) || meta.deletion_timestamp.is_some();
            secret.data.get(TOKEN).is_some_and(|stored| stored == token.as_bytes()) && !is_withdrawn
        };
        if !secret.as_ref().is_some_and(is_current) {
            return Err(TokenProblem::Deleted {
                kind: "secret",
                name: self.secret.clone(),
            });
        }
        let account = Reference {
            name: self.account.clone(),
            uid: self.account_uid.clone(),
        };
        require_alive::<ServiceAccount>(world, &self.namespace, &account, now)?;
        Ok(UserInfo {
            username: self.subject.clone(),
            uid: self.account_uid.clone(),
            groups: groups_of(&self.namespace),
            ..UserInfo::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_kinds::{
        object::Object,
        testing::{labels, mk_meta},
    };

    use super::*;
    use crate::Mutation;

    fn put(world: &mut World, object: impl Object) {
        let revision = world.revision() + 1;
        world.apply(Mutation::Put(Arc::new(object)), revision);
    }

    fn secret(token: &str) -> Secret {
        Secret {
            metadata: Some(mk_meta("shop", "robot-token")),
            data: [(TOKEN.to_owned(), token.as_bytes().to_vec().into())].into(),
            r#type: SECRET_TYPE.to_owned(),
            ..Secret::default()
        }
    }

    #[test]
    fn a_token_lasts_as_long_as_its_secret_and_its_account() {
        let account = ServiceAccount {
            metadata: Some(mk_meta("shop", "robot")),
            ..ServiceAccount::default()
        };
        let claims = StoredTokenClaims::new(&secret(""), &account);
        let json = serde_json::to_value(&claims).expect("JSON");
        assert_eq!(json["iss"], "kubernetes/serviceaccount");
        assert_eq!(json["kubernetes.io/serviceaccount/secret.name"], "robot-token");

        let mut world = World::new();
        let outcome = |world: &World| claims.identify(world, "abc", 0).map(|user| user.username);
        assert!(outcome(&world).is_err());
        put(&mut world, secret("abc"));
        assert!(outcome(&world).is_err(), "it has no account");
        put(&mut world, account.clone());
        assert_eq!(outcome(&world).as_deref(), Ok("system:serviceaccount:shop:robot"));
        put(&mut world, secret("newer"));
        assert!(outcome(&world).is_err());
        let mut withdrawn = secret("abc");
        withdrawn.metadata.get_or_insert_default().labels = labels(&[(INVALID_SINCE, "2026-01-02")]);
        put(&mut world, withdrawn);
        assert!(outcome(&world).is_err());
        put(&mut world, secret("abc"));
        let mut successor = account;
        successor.metadata.get_or_insert_default().uid = "other".to_owned();
        put(&mut world, successor);
        assert!(outcome(&world).is_err());
        let forged = StoredTokenClaims {
            subject: "system:serviceaccount:kube-system:robot".to_owned(),
            ..claims.clone()
        };
        assert_eq!(forged.identify(&world, "abc", 0), Err(TokenProblem::Inconsistent));
    }
}
