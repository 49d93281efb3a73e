//! Tests that a server whose replica lags gives the same answers as a current one.

use std::sync::atomic::Ordering;

use tokio::sync::watch;
use trireme_auth::Credentials;
use trireme_pki::TokenKeys;
use trireme_proto::api::{authentication::v1::UserInfo, core::v1::Namespace};

use super::{
    quotas::{quota_of_pods, sum_up_pods},
    *,
};
use crate::{
    DeleteOptions, ReportOutcome,
    admission::admit::{AdmissionContext, QuotaState},
    testing::{LaggingKv, current_since},
    world_cache::WorldCache,
};

/// A current server, and one that lags from now on.
struct Pair {
    current: Harness,
    behind: Arc<Registry>,
    lag: Arc<LaggingKv>,
}

impl Pair {
    async fn new() -> Self {
        let current = Harness::new().await;
        let lag = Arc::new(LaggingKv {
            inner: current.kv.clone(),
            frozen_at: Arc::default(),
            contact: watch::Sender::new(Some(current_since(0))),
        });
        let behind = Registry::start(lag.clone(), current.registry.environment().clone());
        Self { current, behind, lag }
    }

    /// Waits until a condition holds for what the lagging server knows of a namespace.
    async fn at_hand(&self, namespace: &str, holds: impl Fn(&AdmissionContext) -> bool) {
        let policies = &self.behind.policies;
        until(|| policies.at_hand(namespace).is_some_and(|found| holds(&found))).await;
    }

    fn freeze(&self) {
        self.lag.frozen_at.store(self.current.revision(), Ordering::SeqCst);
    }

    /// Stores settings of one colour, freezes a replica, and stores another colour.
    async fn with_changed_settings() -> (Self, ConfigMap, ConfigMap) {
        let pair = Self::new().await;
        let mut settings = mk_config_map("settings");
        settings.data.insert("color".to_owned(), "red".to_owned());
        let red: ConfigMap = typed(&pair.current.create(settings).await.expect("created"));
        pair.freeze();
        let mut blue = red.clone();
        blue.data.insert("color".to_owned(), "blue".to_owned());
        let changed = pair
            .current
            .registry
            .update(&system(), Decoded::internal(Box::new(blue)), false)
            .await;
        let blue = typed(&changed.expect("updated").stored);
        (pair, red, blue)
    }

    async fn color(&self) -> String {
        let stored = self
            .current
            .get("", "configmaps", &in_default("settings"))
            .await
            .expect("there");
        typed::<ConfigMap>(&stored).data["color"].clone()
    }
}

fn decoded(object: &ConfigMap) -> Decoded {
    Decoded::internal(Box::new(object.clone()))
}

#[tokio::test]
async fn no_news_in_an_old_reading_is_news() {
    let (pair, mut red, _) = Pair::with_changed_settings().await;
    // This changes nothing in the old state, but it changes the present one.
    red.metadata.as_mut().expect("present").resource_version.clear();
    let changed = pair
        .behind
        .update(&system(), decoded(&red), false)
        .await
        .expect("the last write wins");
    assert_eq!(typed::<ConfigMap>(&changed.stored).data["color"], "red");
    assert_eq!(pair.color().await, "red");
}

#[tokio::test]
async fn a_version_that_has_not_arrived_yet_is_no_conflict() {
    let (pair, _, mut blue) = Pair::with_changed_settings().await;
    blue.data.insert("color".to_owned(), "green".to_owned());
    pair.behind
        .update(&system(), decoded(&blue), false)
        .await
        .expect("it is the latest");
    assert_eq!(pair.color().await, "green");
}

#[tokio::test]
async fn an_old_version_is_a_conflict_though_the_replica_shows_it() {
    let (pair, mut red, _) = Pair::with_changed_settings().await;
    red.data.insert("color".to_owned(), "green".to_owned());
    assert_eq!(
        reason(pair.behind.update(&system(), decoded(&red), false).await),
        Reason::Conflict
    );
    assert_eq!(pair.color().await, "blue");
}

#[tokio::test]
async fn what_has_not_arrived_yet_is_found() {
    let pair = Pair::new().await;
    pair.freeze();
    pair.current.create(mk_pod("web")).await.expect("created");
    let key = in_default("web");
    pair.behind
        .get(&system(), ops_of("", "pods"), &key, ReadFrom::Latest)
        .await
        .expect("read through the leader");
    pair.behind.bind(&system(), &key, "", "n1").await.expect("bound");
    let now = DeleteOptions {
        grace_period_seconds: Some(0),
        ..DeleteOptions::default()
    };
    assert!(
        pair.behind
            .delete(&system(), ops_of("", "pods"), &key, &now)
            .await
            .expect("deleted")
            .gone
    );
    assert_eq!(reason(pair.current.get_pod("web").await), Reason::NotFound);
}

#[tokio::test]
async fn what_is_gone_is_not_found_though_the_replica_shows_it() {
    let pair = Pair::new().await;
    pair.current.create(mk_pod("web")).await.expect("created");
    pair.freeze();
    let (ops, key) = (ops_of("", "pods"), in_default("web"));
    pair.current
        .registry
        .delete(&system(), ops, &key, &DeleteOptions::default())
        .await
        .expect("deleted");
    assert_eq!(
        reason(pair.behind.bind(&system(), &key, "", "n1").await),
        Reason::NotFound
    );
    let again = pair
        .behind
        .delete(&system(), ops, &key, &DeleteOptions::default())
        .await;
    assert_eq!(reason(again), Reason::NotFound);
    let old = pair.behind.get(&system(), ops, &key, ReadFrom::Anything).await;
    old.expect("whoever asks for anything gets it");
}

#[tokio::test]
async fn what_had_no_room_is_refused_only_if_there_is_none_now() {
    let pair = Pair::new().await;
    quota_of_pods(&pair.current, "1", "1").await;
    let is_full = |state: &QuotaState| state.quota.status.is_some();
    pair.at_hand("default", |found| found.quotas.iter().any(is_full)).await;
    pair.freeze();
    let create = async |name: &str| {
        let pod = Decoded::internal(Box::new(mk_pod(name)));
        pair.behind.create(&system(), pod, false).await
    };
    assert_eq!(reason(create("web-0").await), Reason::Forbidden);
    sum_up_pods(&pair.current, "1", "0").await;
    create("web-0").await.expect("there is room now");
    assert_eq!(reason(create("web-1").await), Reason::Forbidden);
}

#[tokio::test]
async fn a_namespace_that_was_ending_takes_objects_once_it_is_made_anew() {
    let pair = Pair::new().await;
    let (ops, key) = (ops_of("", "namespaces"), ObjectKey::new("", "shop"));
    let shop = Namespace {
        metadata: Some(ObjectMeta {
            name: key.name.clone(),
            ..ObjectMeta::default()
        }),
        ..Namespace::default()
    };
    pair.current.create(shop.clone()).await.expect("created");
    let deleted = pair
        .current
        .registry
        .delete(&system(), ops, &key, &DeleteOptions::default())
        .await
        .expect("marked");
    pair.at_hand("shop", |found| {
        found.namespace.as_ref().is_some_and(|state| state.terminating)
    })
    .await;
    pair.freeze();
    let create = async || {
        let mut settings = mk_config_map("settings");
        settings.metadata.as_mut().expect("present").namespace = "shop".to_owned();
        pair.behind.create(&system(), decoded(&settings), false).await
    };
    assert_eq!(reason(create().await), Reason::Forbidden);
    let mut ended: Namespace = typed(&deleted.stored);
    ended.spec.as_mut().expect("present").finalizers.clear();
    let ended = pair
        .current
        .registry
        .update(&system(), Decoded::internal(Box::new(ended)), false)
        .await;
    assert!(ended.expect("ended").gone);
    pair.current.create(shop).await.expect("made anew");
    create().await.expect("it takes objects again");
}

#[tokio::test]
async fn a_server_that_is_cut_off_serves_no_old_state_and_ends_its_watches() {
    let pair = Pair::new().await;
    pair.current.create(mk_config_map("settings")).await.expect("created");
    let (registry, ops, key) = (&pair.behind, ops_of("", "configmaps"), in_default("settings"));
    let (permit, revision) = (system(), pair.current.revision());
    let get = async |from| {
        registry
            .get(&permit, ops, &key, from)
            .await
            .err()
            .map(|error| error.reason())
    };
    let list = async |from| {
        let request = ListRequest { from, ..everything() };
        registry
            .list(&permit, ops, &request)
            .await
            .err()
            .map(|error| error.reason())
    };
    let watch = async || {
        let request = crate::WatchRequest {
            namespace: "default".to_owned(),
            name: String::new(),
            selection: Selection::everything(),
            start: revision,
            bookmarks: false,
        };
        registry.watch(&permit, ops, request).await
    };
    assert_eq!(get(ReadFrom::Anything).await, None);
    assert_eq!(list(ReadFrom::Anything).await, None);
    let mut watching = watch().await.expect("begun");

    pair.lag.contact.send_replace(None);
    let ended = tokio::time::timeout(DEADLINE, watching.next()).await.expect("it ends");
    let refused = [
        ended.err().map(|error| error.reason()),
        watch().await.err().map(|error| error.reason()),
        get(ReadFrom::Anything).await,
        get(ReadFrom::NotOlderThan(revision)).await,
        list(ReadFrom::Anything).await,
    ];
    assert_eq!(refused, [Some(Reason::ServiceUnavailable); 5]);
    // This read asks the leader.
    assert_eq!(get(ReadFrom::Latest).await, None);

    pair.lag.contact.send_replace(Some(current_since(revision)));
    assert_eq!(get(ReadFrom::Anything).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_cut_off_checks_a_permit_again_before_a_write() {
    let pair = Pair::new().await;
    let uid = nodes::bound_pod(&pair.current, "web", "n1").await;
    let (key, running) = (in_default("web"), nodes::status("Running"));
    let valid = node_permit("n1");
    let ended = Credentials::default().provided_that(|| false);
    let revoked = Permit::node(valid.identity().clone().proven_by(ended)).expect("a node");

    pair.lag.contact.send_replace(None);
    let registry = &pair.behind;
    let refused = registry.update_pod_status(&revoked, &key, &uid, &running, false).await;
    assert_eq!(refused.expect_err("refused").reason(), Reason::Unauthorized);
    // The replica catches up, as after a long election.
    let stored = registry.update_pod_status(&valid, &key, &uid, &running, false).await;
    assert_eq!(stored.expect("stored"), ReportOutcome::Stored);
}

#[tokio::test]
async fn a_write_on_a_returning_server_waits_for_the_keys_of_tokens() {
    let pair = Pair::new().await;
    let start = |kv: Arc<dyn Kv>| TokenKeys::start(kv, vec!["secret"], pair.behind.environment().clone());
    let (current, behind) = (start(pair.current.kv.clone()), start(pair.lag.clone()));
    let world = WorldCache::new();
    trireme_task::spawn(world.clone().follow(pair.current.kv.clone()));
    pair.behind.contact().set_caches(world.clone(), behind.clone());

    for has_contact in [false, true] {
        behind.ensure().await.expect("created");
        let (keys, old) = (behind.clone(), behind.public_keys());
        let token = Credentials::default().provided_that(move || keys.public_keys() == old);
        let identity = node_permit("n1").identity().clone().proven_by(token);
        let permit = Permit::node(identity.authorized_by(world.authorizer().clone())).expect("a node");
        pair.freeze();
        current.rotate(true).await.expect("revoked");
        // The replica has the revocation now, but its watchers have not.
        pair.freeze();
        let freshness = has_contact.then(|| current_since(pair.current.revision()));
        pair.lag.contact.send_replace(freshness);
        let refused = pair.behind.contact().confirm(&permit).await;
        assert_eq!(refused.expect_err("refused").reason(), Reason::Unauthorized);
    }
}

#[tokio::test]
async fn a_secret_waits_for_the_revocation_of_keys_before_it() {
    let pair = Pair::new().await;
    let start = |kv: Arc<dyn Kv>| TokenKeys::start(kv, vec!["secret"], pair.behind.environment().clone());
    let (current, behind) = (start(pair.current.kv.clone()), start(pair.lag.clone()));
    let (world, contact) = (WorldCache::new(), pair.behind.contact());
    trireme_task::spawn(world.clone().follow(pair.current.kv.clone()));
    contact.set_caches(world, behind.clone());
    behind.ensure().await.expect("created");
    let old = behind.public_keys()["keys"][0].clone();
    let has_old = move || behind.public_keys()["keys"].as_array().expect("keys").contains(&old);
    let permit = revoking::secrets_permit(Verb::Get, "successor", &Credentials::default().provided_that(has_old));
    for revoke_older in [false, true] {
        pair.freeze();
        current.rotate(revoke_older).await.expect("rotated");
        pair.freeze();
        let refusal = contact.confirm_secret(&permit, pair.current.revision()).await.err();
        assert_eq!(
            refusal.map(|error| error.reason()),
            revoke_older.then_some(Reason::Unauthorized)
        );
    }
}

/// Returns a user's permit for the ConfigMaps of `default`.
fn user_permit(verb: Verb, name: &str, credentials: Credentials) -> RequestPermit {
    let user = UserInfo {
        username: "ann".to_owned(),
        groups: vec!["system:masters".to_owned()],
        ..UserInfo::default()
    };
    let permit = RequestPermit::authorize(&RawRequest {
        identity: &node_permit("n1").identity().acting_as(user).proven_by(credentials),
        verb,
        resource: &ResourceRef {
            resource: "configmaps".to_owned(),
            namespace: "default".to_owned(),
            name: name.to_owned(),
            ..ResourceRef::default()
        },
        field_selector: "",
    });
    permit.expect("just checked")
}

#[tokio::test(start_paused = true)]
async fn requests_from_before_a_pause_get_no_later_objects() {
    for has_paused in [false, true] {
        let pair = Pair::new().await;
        let (registry, ops, namespace) = (&pair.behind, ops_of("", "configmaps"), "default".to_owned());
        let revoked = || Credentials::default().provided_that(|| false);
        let (get, list) = (
            user_permit(Verb::Get, "later", revoked()),
            user_permit(Verb::List, "", revoked()),
        );
        pair.current.create(mk_config_map("later")).await.expect("created");
        if has_paused {
            pair.lag
                .contact
                .send_replace(Some(current_since(pair.current.revision())));
            // Another request is the first to notice.
            registry.contact().catch_up().await.expect("caught up");
        }
        let got = registry.get(&get, ops, &in_default("later"), ReadFrom::Latest).await;
        let listed = registry
            .list(
                &list,
                ops,
                &ListRequest {
                    namespace,
                    ..everything()
                },
            )
            .await;
        for refusal in [got.err(), listed.err()] {
            assert_eq!(
                refusal.map(|error| error.reason()),
                has_paused.then_some(Reason::Unauthorized)
            );
        }
    }
}

#[tokio::test]
async fn the_watch_of_a_user_ends_before_it_gets_missed_changes() {
    let pair = Pair::new().await;
    let request = crate::WatchRequest {
        namespace: "default".to_owned(),
        name: String::new(),
        selection: Selection::everything(),
        start: pair.current.revision(),
        bookmarks: false,
    };
    let permit = user_permit(Verb::Watch, "", Credentials::default());
    let mut watch = pair
        .behind
        .watch(&permit, ops_of("", "configmaps"), request)
        .await
        .expect("started");
    pair.current.create(mk_config_map("seen")).await.expect("created");
    watch.next().await.expect("an event");

    pair.current.create(mk_config_map("missed")).await.expect("created");
    pair.lag
        .contact
        .send_replace(Some(current_since(pair.current.revision())));
    assert_eq!(
        watch.next().await.expect_err("ended").reason(),
        Reason::ServiceUnavailable
    );
}
