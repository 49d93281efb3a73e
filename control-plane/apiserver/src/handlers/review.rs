//! Answers access reviews. They are not stored.

use std::sync::Arc;

use trireme_apimachinery::field_error::FieldErrors;
use trireme_auth::{Authorizer, Identity, RequestInfo, Role, Subresource, Verb, permit};
use trireme_base::status::ApiError;
use trireme_kinds::object::{Object, ObjectKey};
use trireme_policy::rbac::Access;
use trireme_proto::api::{
    authentication::v1::{SelfSubjectReview, SelfSubjectReviewStatus, TokenReview, UserInfo},
    authorization::v1::{
        LocalSubjectAccessReview, NonResourceAttributes, NonResourceRule, ResourceAttributes, ResourceRule,
        SelfSubjectAccessReview, SelfSubjectRulesReview, SubjectAccessReview, SubjectAccessReviewSpec,
        SubjectAccessReviewStatus, SubjectRulesReviewStatus,
    },
    meta::v1::Time,
    rbac::v1::PolicyRule,
};
use trireme_registry::admission::Decoded;

use super::AccountTokens;

/// Answers a review, which is one of [`REVIEWS`](trireme_kinds::REVIEWS). `namespace` is the request's, empty
/// for a cluster-scoped review.
///
/// # Errors
/// `Unauthorized` for a client without credentials, `Forbidden` if the caller may not create this review,
/// `BadRequest` if the namespaces of request and review differ, `Invalid` for invalid fields.
pub(crate) async fn answer(
    identity: &Identity,
    namespace: &str,
    review: Decoded,
    tokens: &AccountTokens,
    now: Time,
) -> Result<Box<dyn Object>, ApiError> {
    let mut review = prepared(identity, namespace, review)?;
    // Other servers let their callers in by this answer.
    tokens.catch_up_if_outdated().await?;
    identity.credentials().require_valid()?;
    may_ask(identity, &*review, namespace)?;
    if let Some(review) = review.downcast_mut::<TokenReview>() {
        tokens.review(review).await?;
    } else {
        fill_in(identity, &mut *review, now);
    }
    Ok(review)
}

/// Checks permission and content of a review.
fn prepared(identity: &Identity, namespace: &str, review: Decoded) -> Result<Box<dyn Object>, ApiError> {
    let mut review = review.into_object();
    let info = review.info();
    may_ask(identity, &*review, namespace)?;
    if info.namespaced {
        place(&mut *review, namespace)?;
    }
    review.set_defaults();
    review.prepare_create();
    let mut errors = FieldErrors::default();
    review.validate(&mut errors);
    if !errors.is_empty() {
        return Err(ApiError::invalid(info, &review.metadata().name, &errors.into_errors()));
    }
    Ok(review)
}

fn may_ask(identity: &Identity, review: &dyn Object, namespace: &str) -> Result<(), ApiError> {
    let info = review.info();
    // A binding in a namespace grants no review of the whole cluster.
    let namespace = if info.namespaced { namespace } else { "" };
    let access = Access {
        verb: Verb::Create.as_str(),
        group: info.group,
        resource: info.plural,
        namespace,
        ..Access::default()
    };
    let reason = identity.explain_request(access);
    identity.note(|notes| {
        if let Some(ops) = trireme_kinds::review_by_resource(info.group, info.version, info.plural) {
            let request = Arc::new(RequestInfo::of_review(ops, namespace));
            notes.set_decision(&request, reason.iter().flatten().next().into());
        }
    });
    if reason?.is_some() {
        return Ok(());
    }
    if identity.role() == Role::Anonymous {
        return Err(permit::no_credentials());
    }
    let key = ObjectKey::new(namespace, "");
    Err(permit::forbidden(identity, Verb::Create, info, Subresource::None, &key))
}

/// Sets the request's namespace on the review. A different one in the review is an error.
fn place(review: &mut dyn Object, namespace: &str) -> Result<(), ApiError> {
    let meta = review.metadata_mut();
    if meta.namespace.is_empty() {
        namespace.clone_into(&mut meta.namespace);
    }
    if meta.namespace == namespace {
        return Ok(());
    }
    Err(ApiError::bad_request(format!(
        "the namespace of the provided object ({}) does not match the namespace sent on the request ({namespace})",
        meta.namespace
    )))
}

fn fill_in(identity: &Identity, review: &mut dyn Object, now: Time) {
    let (authorizer, user) = (identity.authorizer(), identity.user_info());
    if let Some(review) = review.downcast_mut::<SelfSubjectReview>() {
        review.metadata.get_or_insert_default().creation_timestamp = Some(now);
        review.status = Some(SelfSubjectReviewStatus {
            user_info: Some(user.clone()),
        });
    } else if let Some(review) = review.downcast_mut::<SelfSubjectAccessReview>() {
        let spec = review.spec.clone().unwrap_or_default();
        let (resource, path) = (spec.resource_attributes.as_ref(), spec.non_resource_attributes.as_ref());
        review.status = Some(verdict(authorizer, user, resource, path));
    } else if let Some(review) = review.downcast_mut::<SelfSubjectRulesReview>() {
        let namespace = review.spec.as_ref().map_or("", |spec| &spec.namespace);
        review.status = Some(rules_in(authorizer, user, namespace));
    } else if let Some(review) = review.downcast_mut::<SubjectAccessReview>() {
        review.status = Some(verdict_about(authorizer, review.spec.as_ref()));
    } else if let Some(review) = review.downcast_mut::<LocalSubjectAccessReview>() {
        review.status = Some(verdict_about(authorizer, review.spec.as_ref()));
    }
}

fn verdict_about(authorizer: &Authorizer, spec: Option<&SubjectAccessReviewSpec>) -> SubjectAccessReviewStatus {
    let spec = spec.cloned().unwrap_or_default();
    let user = UserInfo {
        username: spec.user,
        uid: spec.uid,
        groups: spec.groups,
        ..UserInfo::default()
    };
    let (resource, path) = (spec.resource_attributes.as_ref(), spec.non_resource_attributes.as_ref());
    verdict(authorizer, &user, resource, path)
}

/// Decides whether one access is allowed, and names the binding that allows it.
fn verdict(
    authorizer: &Authorizer,
    user: &UserInfo,
    resource: Option<&ResourceAttributes>,
    path: Option<&NonResourceAttributes>,
) -> SubjectAccessReviewStatus {
    let reason = match (resource, path) {
        (Some(asked), _) => authorizer.explain(
            user,
            Access {
                verb: &asked.verb,
                group: &asked.group,
                resource: &asked.resource,
                subresource: &asked.subresource,
                namespace: &asked.namespace,
                name: &asked.name,
            },
        ),
        (None, Some(asked)) => Ok(authorizer.explain_path(user, &asked.verb, &asked.path)),
        (None, None) => Ok(None),
    };
    let evaluation_error = reason.as_ref().err().map(ToString::to_string).unwrap_or_default();
    let reason = reason.unwrap_or_default();
    SubjectAccessReviewStatus {
        evaluation_error,
        allowed: reason.is_some(),
        reason: reason.unwrap_or_default(),
        ..SubjectAccessReviewStatus::default()
    }
}

fn rules_in(authorizer: &Authorizer, user: &UserInfo, namespace: &str) -> SubjectRulesReviewStatus {
    let (rules, is_complete) = authorizer.rules(user, namespace);
    let (paths, resources): (Vec<PolicyRule>, Vec<PolicyRule>) =
        rules.into_iter().partition(|rule| !rule.non_resource_urls.is_empty());
    let resources = resources.into_iter().map(|rule| ResourceRule {
        verbs: rule.verbs,
        api_groups: rule.api_groups,
        resources: rule.resources,
        resource_names: rule.resource_names,
    });
    let paths = paths.into_iter().map(|rule| NonResourceRule {
        verbs: rule.verbs,
        non_resource_urls: rule.non_resource_urls,
    });
    SubjectRulesReviewStatus {
        resource_rules: resources.collect(),
        non_resource_rules: paths.collect(),
        incomplete: !is_complete,
        ..SubjectRulesReviewStatus::default()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::FutureExt;
    use serde_json::{Value, from_value, json};
    use trireme_auth::{AuthenticationConfig, Authenticators, Peer};
    use trireme_base::{environment::testing::manual, status::Reason};
    use trireme_engine::local::LocalKv;
    use trireme_kinds::review_by_resource;
    use trireme_pki::{Subject, TokenKeys};
    use trireme_proto::{
        api::rbac::v1::{ClusterRole, ClusterRoleBinding, RoleBinding},
        v1::Encoding,
    };
    use trireme_registry::{
        DeleteOptions, Registry,
        admission::{Validation, ops_of},
        testing::{node_permit, returning_replica, system},
        world_cache::WorldCache,
    };
    use trireme_world::{Mutation, World};

    use super::*;

    fn ask(
        subject: Option<Subject>,
        namespace: &str,
        (group, plural): (&str, &str),
        question: &Value,
    ) -> Result<Value, ApiError> {
        let peer = Peer::for_tests(subject);
        let identity = peer.identity()?;
        let ops = review_by_resource(group, "v1", plural).expect("a review");
        let body = Bytes::from(question.to_string());
        let review = Decoded::decode_review(ops, body, Encoding::Json, Validation::Strict)?;
        let now = Time { seconds: 60, nanos: 0 };
        let mut answered = prepared(identity, namespace, review)?;
        fill_in(identity, &mut *answered, now);
        Ok(serde_json::from_slice(&answered.to_json().expect("has JSON")).expect("is JSON"))
    }

    const AUTHENTICATION: &str = "authentication.k8s.io";
    const AUTHORIZATION: &str = "authorization.k8s.io";

    fn admin() -> Option<Subject> {
        Some(Subject::Admin)
    }

    fn node() -> Option<Subject> {
        Some(Subject::Node("n1".into()))
    }

    #[test]
    fn somebody_is_told_who_they_are() {
        let answer = ask(node(), "", (AUTHENTICATION, "selfsubjectreviews"), &json!({})).expect("answered");
        assert_eq!(
            answer["status"],
            json!({"userInfo": {"username": "system:node:n1", "groups": ["system:nodes", "system:authenticated"]}})
        );
        assert_eq!(answer["metadata"]["creationTimestamp"], "1970-01-01T00:01:00Z");
        let answer = ask(admin(), "", (AUTHENTICATION, "selfsubjectreviews"), &json!({})).expect("answered");
        assert_eq!(answer["status"]["userInfo"]["groups"][0], "system:masters");
    }

    #[test]
    fn somebody_is_told_what_they_may() {
        let may = |subject: Option<Subject>, spec: Value| {
            let question = (AUTHORIZATION, "selfsubjectaccessreviews");
            ask(subject, "", question, &json!({"spec": spec})).expect("answered")["status"].clone()
        };
        let all = json!({"resourceAttributes": {"verb": "*", "group": "*", "resource": "*"}});
        let own = json!({"resourceAttributes": {"verb": "get", "resource": "nodes", "name": "n1"}});
        let pods = json!({"resourceAttributes": {"verb": "list", "resource": "pods", "namespace": "shop"}});
        let path = |path: &str| json!({"nonResourceAttributes": {"verb": "get", "path": path}});
        for (spec, admins, nodes) in [
            (all, true, false),
            (own, true, true),
            (pods, true, false),
            (path("/version"), true, true),
            (path("/metrics"), true, false),
        ] {
            for (subject, expected) in [(admin(), admins), (node(), nodes)] {
                let status = may(subject.clone(), spec.clone());
                assert_eq!(status["allowed"], json!(expected), "{subject:?} {spec}");
            }
        }
    }

    #[test]
    fn rules_are_told() {
        let rules = |subject: Option<Subject>| {
            let question = json!({"spec": {"namespace": "shop"}});
            ask(subject, "", (AUTHORIZATION, "selfsubjectrulesreviews"), &question).expect("answered")["status"].clone()
        };
        assert_eq!(
            rules(admin()),
            json!({"incomplete": false,
                "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}],
                "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}]})
        );
        assert_eq!(rules(node())["resourceRules"][0]["resourceNames"], json!(["n1"]));
    }

    #[test]
    fn admins_may_ask_about_others() {
        let pods = json!({"verb": "get", "resource": "pods", "namespace": "shop"});
        let about =
            |user: &str, group: &str| json!({"spec": {"user": user, "groups": [group], "resourceAttributes": pods}});
        for (question, expected) in [
            (about("ann", "system:masters"), true),
            (about("system:node:n1", "system:nodes"), false),
            (about("ann", "friends"), false),
        ] {
            for (namespace, plural) in [("", "subjectaccessreviews"), ("shop", "localsubjectaccessreviews")] {
                let answer = ask(admin(), namespace, (AUTHORIZATION, plural), &question).expect("answered");
                assert_eq!(answer["status"]["allowed"], json!(expected), "{plural} {question}");
                assert_eq!(answer["metadata"].get("namespace").is_some(), !namespace.is_empty());
            }
        }
    }

    #[test]
    fn a_role_in_a_namespace_grants_only_local_reviews() {
        let role = json!({"metadata": {"name": "all", "uid": "1"},
            "rules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]});
        let binding = json!({"metadata": {"name": "all", "namespace": "shop", "uid": "2"},
            "roleRef": {"kind": "ClusterRole", "name": "all"}, "subjects": [{"kind": "User", "name": "ann"}]});
        let objects: Vec<Arc<dyn Object>> = vec![
            Arc::new(from_value::<ClusterRole>(role).expect("a role")),
            Arc::new(from_value::<RoleBinding>(binding).expect("a binding")),
        ];
        let (mut world, authorizer) = (World::new(), Arc::<Authorizer>::default());
        for (revision, object) in (1..).zip(objects) {
            let change = world.apply(Mutation::Put(object), revision).expect("a change");
            authorizer.follow(&[Arc::new(change)], revision);
        }
        let peer = Peer::for_tests(Some(Subject::User {
            name: "ann".into(),
            groups: Vec::new(),
        }));
        let identity = peer.identity().expect("known").clone().authorized_by(authorizer);
        let question = json!({"spec": {"user": "bob", "resourceAttributes": {"namespace": "shop"}}});
        for (group, plural, refusal) in [
            (AUTHORIZATION, "localsubjectaccessreviews", None),
            (AUTHORIZATION, "subjectaccessreviews", Some(Reason::Forbidden)),
            (AUTHENTICATION, "tokenreviews", Some(Reason::Forbidden)),
        ] {
            let ops = review_by_resource(group, "v1", plural).expect("a review");
            let body = Bytes::from(question.to_string());
            let review = Decoded::decode_review(ops, body, Encoding::Json, Validation::Ignore).expect("decoded");
            let error = prepared(&identity, "shop", review).err();
            assert_eq!(error.as_ref().map(ApiError::reason), refusal, "{plural}");
        }
    }

    #[test]
    fn some_questions_are_refused() {
        let access = json!({"spec": {"user": "ann", "resourceAttributes": {"namespace": "shop"}}});
        let mut elsewhere = access.clone();
        elsewhere["metadata"] = json!({"namespace": "bank"});
        let local = (AUTHORIZATION, "localsubjectaccessreviews");
        for (subject, question, body, reason) in [
            (
                node(),
                (AUTHORIZATION, "subjectaccessreviews"),
                access.clone(),
                Reason::Forbidden,
            ),
            (node(), local, access.clone(), Reason::Forbidden),
            (
                None,
                (AUTHENTICATION, "selfsubjectreviews"),
                json!({}),
                Reason::Unauthorized,
            ),
            (
                admin(),
                (AUTHORIZATION, "selfsubjectaccessreviews"),
                json!({}),
                Reason::Invalid,
            ),
            (
                admin(),
                (AUTHORIZATION, "selfsubjectrulesreviews"),
                json!({}),
                Reason::Invalid,
            ),
            (admin(), local, elsewhere, Reason::BadRequest),
            (admin(), local, json!({"spek": {}}), Reason::BadRequest),
        ] {
            let error = ask(subject, "shop", question, &body).expect_err("refused");
            assert_eq!(error.reason(), reason, "{question:?} {body}: {error}");
        }
    }

    #[tokio::test]
    async fn a_returning_server_answers_no_review_after_its_binding_is_deleted() {
        let (kv, (_, environment), system) = (Arc::new(LocalKv::new()), manual(), system());
        let current = Registry::start(kv.clone(), environment.clone());
        current.bootstrap().await.expect("the namespaces are created");
        let rule = json!({"apiGroups": ["*"], "resources": ["tokenreviews"], "verbs": ["create"]});
        let role = from_value::<ClusterRole>(json!({"metadata": {"name": "ask"}, "rules": [rule]}));
        let binding = from_value::<ClusterRoleBinding>(json!({"metadata": {"name": "ask"},
            "roleRef": {"kind": "ClusterRole", "name": "ask"}, "subjects": [{"kind": "User", "name": "ann"}]}));
        let objects: [Box<dyn Object>; 2] = [Box::new(role.expect("a role")), Box::new(binding.expect("a binding"))];
        for object in objects.map(Decoded::internal) {
            current.create(&system, object, false).await.expect("created");
        }
        let (world, replica) = (WorldCache::new(), returning_replica(kv.clone()));
        trireme_task::spawn(world.clone().follow(kv));
        world.wait_for(replica.applied_revision()).await.expect("reached");
        let behind = Registry::start(replica.clone(), environment.clone());
        let keys = TokenKeys::start(replica.clone(), vec!["secret"], environment.clone());
        let authenticators = Authenticators::new(AuthenticationConfig::default()).expect("none");
        let tokens = AccountTokens::new(replica, world, (keys, authenticators), &behind);
        let ann = node_permit("n1").identity().acting_as(UserInfo {
            username: "ann".to_owned(),
            ..UserInfo::default()
        });
        let ann = ann.authorized_by(tokens.authorizer().clone());
        let review = from_value::<TokenReview>(json!({"spec": {"token": "a"}})).expect("a review");
        let review = Decoded::internal(Box::new(review));

        let mut answered = Box::pin(answer(&ann, "", review, &tokens, environment.now()));
        assert!(answered.as_mut().now_or_never().is_none());
        let ops = ops_of("rbac.authorization.k8s.io", "clusterrolebindings");
        let (key, options) = (ObjectKey::new("", "ask"), DeleteOptions::default());
        current.delete(&system, ops, &key, &options).await.expect("deleted");
        assert_eq!(
            answered.await.err().map(|error| error.reason()),
            Some(Reason::Forbidden)
        );
    }
}
