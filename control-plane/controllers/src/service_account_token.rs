//! Fills Secrets of the type `kubernetes.io/service-account-token`, and deletes them with their account.
//!
//! Keys are these Secrets. The control plane signs the tokens, because only it has the keys.

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::owners,
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::core::v1::{Secret, ServiceAccount};
use trireme_world::{
    Change, World,
    account_tokens::stored::{ACCOUNT_NAME, ACCOUNT_UID, SECRET_TYPE, StoredTokenClaims, TOKEN},
    controller::{Context, Controller, Outcome, TokenOrder, Write},
};

const CERTIFICATE: &str = "ca.crt";
const NAMESPACE: &str = "namespace";

/// Controller of tokens in Secrets.
pub(crate) struct ServiceAccountToken;

impl Controller for ServiceAccountToken {
    fn name(&self) -> &'static str {
        "serviceaccount-token-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if let Some((_, Some(secret))) = change.of::<Secret>()
            && secret.r#type == SECRET_TYPE
        {
            keys.insert(change.key.clone());
        }
        if change.of::<ServiceAccount>().is_some() {
            let secrets = world.list::<Secret>(&change.key.namespace);
            keys.extend(
                secrets
                    .filter(|secret| account_name(secret) == Some(&change.key.name))
                    .map(owners::key_of),
            );
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let secrets = world.list::<Secret>("");
        secrets
            .filter(|secret| secret.r#type == SECRET_TYPE)
            .map(owners::key_of)
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let secret = world
            .get::<Secret>(key)
            .filter(|secret| !owners::is_terminating(*secret));
        let Some((secret, name)) = secret.and_then(|secret| Some((secret, account_name(secret)?))) else {
            return outcome;
        };
        let account_key = ObjectKey::new(key.namespace.as_str(), name.as_str());
        if world.is_unreadable(&ServiceAccount::INFO, &account_key) {
            return outcome;
        }
        let uid = metadata_of(secret).annotations.get(ACCOUNT_UID);
        let is_own =
            |account: &&ServiceAccount| uid.is_none_or(|uid| uid.is_empty() || *uid == owners::uid_of(*account));
        let Some(account) = world.get::<ServiceAccount>(&account_key).filter(is_own) else {
            outcome.writes.push(Write::delete(secret));
            return outcome;
        };
        let certificate = world.root_certificate.as_bytes();
        let entry = |name: &str| secret.data.get(name).map_or(&[][..], |value| value);
        let needs_certificate = !certificate.is_empty() && entry(CERTIFICATE) != certificate;
        let needs_token = entry(TOKEN).is_empty();
        if !needs_certificate && !needs_token && !entry(NAMESPACE).is_empty() {
            return outcome;
        }
        let mut filled = secret.clone();
        let annotations = &mut filled.metadata.get_or_insert_default().annotations;
        annotations.insert(ACCOUNT_UID.to_owned(), owners::uid_of(account).to_owned());
        if needs_certificate {
            let certificate = certificate.to_vec().into();
            filled.data.insert(CERTIFICATE.to_owned(), certificate);
        }
        if entry(NAMESPACE).is_empty() {
            let namespace = key.namespace.clone().into();
            filled.data.insert(NAMESPACE.to_owned(), namespace);
        }
        if needs_token {
            outcome.token_order = Some(TokenOrder {
                claims: StoredTokenClaims::new(secret, account),
                secret: Box::new(filled),
            });
        } else {
            outcome.writes.push(Write::Update(Box::new(filled)));
        }
        outcome
    }
}

/// Returns the name of the account whose token a Secret is for.
fn account_name(secret: &Secret) -> Option<&String> {
    let name = metadata_of(secret).annotations.get(ACCOUNT_NAME);
    name.filter(|name| secret.r#type == SECRET_TYPE && !name.is_empty())
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{labels, mk_meta};

    use super::*;
    use crate::harness::Harness;

    fn account() -> ServiceAccount {
        ServiceAccount {
            metadata: Some(mk_meta("default", "robot")),
            ..ServiceAccount::default()
        }
    }

    fn secret(name: &str, kind: &str) -> Secret {
        let mut metadata = mk_meta("default", name);
        metadata.annotations = labels(&[(ACCOUNT_NAME, "robot")]);
        Secret {
            metadata: Some(metadata),
            r#type: kind.to_owned(),
            ..Secret::default()
        }
    }

    #[test]
    fn secrets_get_their_token_once_and_end_with_their_account() {
        let mut harness = Harness::with(vec![Box::new(ServiceAccountToken)], 1);
        harness.view.root_certificate = "PEM".to_owned();
        harness.create(account());
        harness.create(secret("robot-token", SECRET_TYPE));
        harness.create(secret("other", "Opaque"));
        harness.settle();
        let filled = harness.get::<Secret>("default", "robot-token");
        assert_eq!(filled.data[CERTIFICATE], "PEM");
        assert_eq!(filled.data[NAMESPACE], "default");
        assert!(!filled.data[TOKEN].is_empty());
        let uid = &filled.metadata.as_ref().expect("metadata").annotations[ACCOUNT_UID];
        assert_eq!(uid, owners::uid_of(harness.get::<ServiceAccount>("default", "robot")));
        assert!(harness.get::<Secret>("default", "other").data.is_empty());

        let token = filled.data[TOKEN].clone();
        harness.change::<Secret>("default", "robot-token", |secret| drop(secret.data.remove(CERTIFICATE)));
        harness.settle();
        let restored = harness.get::<Secret>("default", "robot-token");
        assert_eq!((&restored.data[TOKEN], restored.data.len()), (&token, 3));

        harness.delete::<ServiceAccount>("default", "robot", None);
        harness.settle();
        let left: Vec<String> = harness
            .list::<Secret>()
            .into_iter()
            .map(|secret| owners::key_of(secret).name)
            .collect();
        assert_eq!(left, ["other"]);
    }

    #[test]
    fn a_secret_of_an_older_account_goes() {
        let mut harness = Harness::with(vec![Box::new(ServiceAccountToken)], 1);
        harness.create(account());
        let mut older = secret("robot-token", SECRET_TYPE);
        let annotations = &mut older.metadata.get_or_insert_default().annotations;
        annotations.insert(ACCOUNT_UID.to_owned(), "older".to_owned());
        harness.create(older);
        harness.settle();
        assert!(harness.list::<Secret>().is_empty());
    }
}
