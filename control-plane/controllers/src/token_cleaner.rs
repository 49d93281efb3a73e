//! Deletes the Secrets of bootstrap tokens that have expired.

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{owners, times},
    object::ObjectKey,
};
use trireme_proto::api::{core::v1::Secret, meta::v1::Time};
use trireme_world::{
    Change, World,
    bootstrap_tokens::{NAMESPACE, expires_at},
    controller::{Context, Controller, Outcome, Write},
};

/// Controller that deletes such Secrets.
pub(crate) struct TokenCleaner;

impl Controller for TokenCleaner {
    fn name(&self) -> &'static str {
        "token-cleaner-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.key.namespace == NAMESPACE
            && let Some((_, Some(secret))) = change.of::<Secret>()
            && expires_at(secret).is_some()
        {
            keys.insert(change.key.clone());
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let secrets = world.list::<Secret>(NAMESPACE);
        secrets
            .filter(|secret| expires_at(secret).is_some())
            .map(owners::key_of)
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let secret = world
            .get::<Secret>(key)
            .filter(|secret| !owners::is_terminating(*secret));
        let Some((secret, seconds)) = secret.and_then(|secret| Some((secret, expires_at(secret)?))) else {
            return outcome;
        };
        let end = Time { seconds, nanos: 0 };
        if times::is_after(end, context.now) {
            outcome.requeue_at = Some(end);
        } else {
            outcome.writes.push(Write::delete(secret));
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{at, mk_meta, mk_namespace};

    use super::*;
    use crate::harness::Harness;

    #[test]
    fn expired_tokens_are_deleted() {
        let mut harness = Harness::with(vec![Box::new(TokenCleaner)], 1);
        harness.create(mk_namespace(NAMESPACE));
        let text = |seconds: i64| {
            jiff::Timestamp::from_second(at(seconds).seconds)
                .expect("a time")
                .to_string()
        };
        let token = "bootstrap.kubernetes.io/token";
        for (name, kind, expiration) in [
            ("soon", token, Some(text(3))),
            ("late", token, Some(text(3_600))),
            ("wrong", token, Some("tomorrow".to_owned())),
            ("endless", token, None),
            ("other", "Opaque", Some(text(-5))),
        ] {
            let expiration = expiration.map(|text| ("expiration".to_owned(), text.into()));
            harness.put(Box::new(Secret {
                metadata: Some(mk_meta(NAMESPACE, name)),
                r#type: kind.to_owned(),
                data: expiration.into_iter().collect(),
                ..Secret::default()
            }));
        }
        harness.pass_seconds(1);
        assert_eq!(harness.list::<Secret>().len(), 4, "a time that is none is over");
        harness.pass_seconds(3);
        let names: Vec<String> = harness
            .list::<Secret>()
            .into_iter()
            .map(|secret| owners::key_of(secret).name)
            .collect();
        assert_eq!(names, ["endless", "late", "other"]);
    }
}
