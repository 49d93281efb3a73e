//! Tests that a revoked caller gets no later Secret from a server whose world is behind its replica.

use trireme_apimachinery::patch::PatchType;
use trireme_auth::{Credentials, Subresource};
use trireme_base::limits::REVOCATIONS_WAIT;
use trireme_pki::TokenKeys;
use trireme_proto::api::{authentication::v1::UserInfo, core::v1::Secret};

use super::*;
use crate::{DeleteOptions, PatchRequest, WatchRequest, admission::Validation, world_cache::WorldCache};

const NAME: &str = "successor";

pub(super) fn secrets_permit(verb: Verb, name: &str, credentials: &Credentials) -> RequestPermit {
    let user = UserInfo {
        username: "ann".to_owned(),
        groups: vec!["system:masters".to_owned()],
        ..UserInfo::default()
    };
    let permit = RequestPermit::authorize(&RawRequest {
        identity: &node_permit("n1")
            .identity()
            .acting_as(user)
            .proven_by(credentials.clone()),
        verb,
        resource: &ResourceRef {
            resource: "secrets".to_owned(),
            namespace: "default".to_owned(),
            name: name.to_owned(),
            ..ResourceRef::default()
        },
        field_selector: "",
    });
    permit.expect("just checked")
}

/// Reads the Secret in all ways at once. Returns the reason of each refusal.
async fn refusals(registry: &Arc<Registry>, credentials: &Credentials, before: i64) -> [Option<Reason>; 7] {
    let (ops, key) = (ops_of("", "secrets"), in_default(NAME));
    let [get, patch, delete, watch] =
        [Verb::Get, Verb::Patch, Verb::Delete, Verb::Watch].map(|verb| secrets_permit(verb, NAME, credentials));
    let list = secrets_permit(Verb::List, "", credentials);
    let all = ListRequest {
        namespace: "default".to_owned(),
        ..everything()
    };
    let nothing = PatchRequest {
        patch_type: PatchType::Merge,
        patch: "{}".into(),
        validation: Validation::Ignore,
        dry_run: false,
    };
    let dry_run = DeleteOptions {
        dry_run: true,
        ..DeleteOptions::default()
    };
    let first_event = async |start| {
        let request = WatchRequest {
            namespace: "default".to_owned(),
            name: NAME.to_owned(),
            selection: Selection::everything(),
            start,
            bookmarks: false,
        };
        registry
            .watch(&watch, ops, request)
            .await
            .expect("started")
            .next()
            .await
            .err()
    };
    let errors = tokio::join!(
        async { registry.get(&get, ops, &key, ReadFrom::Latest).await.err() },
        async { registry.list(&list, ops, &all).await.err() },
        async {
            registry
                .patch(&patch, ops, Subresource::None, &key, &nothing)
                .await
                .err()
        },
        async { registry.delete(&delete, ops, &key, &dry_run).await.err() },
        async { registry.history(&watch, ops, &key, 0).await.err() },
        first_event(0),
        first_event(before),
    );
    <[Option<ApiError>; 7]>::from(errors).map(|error| error.map(|error| error.reason()))
}

#[tokio::test(start_paused = true)]
async fn a_secret_waits_for_the_revocations_before_it() {
    for (is_revoked, lag, expected) in [
        (false, REVOCATIONS_WAIT / 2, None),
        (true, REVOCATIONS_WAIT / 2, Some(Reason::Unauthorized)),
        (true, REVOCATIONS_WAIT * 2, Some(Reason::ServiceUnavailable)),
    ] {
        let harness = Harness::new().await;
        let (registry, world) = (&harness.registry, WorldCache::new());
        let keys = TokenKeys::start(harness.kv.clone(), vec!["secret"], registry.environment().clone());
        registry.contact().set_caches(world.clone(), keys);
        let (seen, before) = (world.clone(), harness.revision());
        let credentials = Credentials::default().provided_that(move || !is_revoked || seen.revision() < before);
        let secret = Secret {
            metadata: mk_meta(NAME),
            ..Secret::default()
        };
        harness.create(secret).await.expect("created");
        let kv = EncryptedKv::new(harness.kv.clone(), harness.data_keys.clone());
        trireme_task::spawn(async move {
            tokio::time::sleep(lag).await;
            world.follow(kv).await
        });
        assert_eq!(Box::pin(refusals(registry, &credentials, before)).await, [expected; 7]);
    }
}
