//! Keeps users from granting permissions that they do not have.
//!
//! A role may contain only what its writer may do there, and a binding may refer only to such roles. The verbs `escalate`
//! and `bind` lift this.

use prost::Message;
use trireme_apimachinery::limits::{GRANT_COMPARISON_BYTES, GRANTED_PERMISSIONS, MISSING_PERMISSIONS_BYTES};
use trireme_kinds::object::Object;
use trireme_proto::api::{
    authentication::v1::UserInfo,
    rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef},
};

use super::{
    ALL, Access, GROUP, RbacIndex,
    rule::{covers, describe, part_count, quoted, split},
};

/// A refused grant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EscalationError {
    /// The writer does not have all the permissions.
    #[error("{0}")]
    Forbidden(String),
    /// The role of the binding does not exist.
    #[error("{resource}.{GROUP} {name:?} not found")]
    MissingRole {
        /// Resource of the role.
        resource: &'static str,
        /// Name of the role.
        name: String,
    },
}

/// Checks a new or changed role or binding. Objects of other kinds pass. `requested` is the name in the request's path; a POST has none.
///
/// # Errors
/// If the object grants permissions that the user does not have.
pub fn check_escalation(
    index: &RbacIndex,
    user: &UserInfo,
    object: &dyn Object,
    old: Option<&dyn Object>,
    requested: &str,
) -> Result<(), EscalationError> {
    if is_exempt(object, old, requested, |access| index.decide(user, access).is_some()) {
        return Ok(());
    }
    let namespace = &object.metadata().namespace;
    if let Some(role) = object.downcast_ref::<ClusterRole>() {
        let old = old.and_then(|old| old.downcast_ref::<ClusterRole>());
        let aggregates = |role: &ClusterRole| role.aggregation_rule.is_some();
        require(index, user, "", &role.rules)?;
        if aggregates(role) || old.is_some_and(aggregates) {
            require(index, user, "", &everything())
                .map_err(|_| forbidden("must have cluster-admin privileges to use the aggregationRule"))?;
        }
    } else if let Some(role) = object.downcast_ref::<Role>() {
        require(index, user, namespace, &role.rules)?;
    } else if let Some(role) = bound_role(object) {
        let rules = index.rules_of_role(&role, namespace);
        let rules = rules.ok_or_else(|| EscalationError::MissingRole {
            resource: resource_of(&role),
            name: role.name,
        })?;
        require(index, user, namespace, rules)?;
    }
    Ok(())
}

/// Returns true if a role or binding passes [`check_escalation`] for a reason that a cheap decision finds.
pub fn is_cheaply_exempt(
    index: &RbacIndex,
    user: &UserInfo,
    object: &dyn Object,
    old: Option<&dyn Object>,
    requested: &str,
) -> bool {
    is_exempt(object, old, requested, |access| {
        matches!(index.decide_cheaply(user, access), Ok(Some(_)))
    })
}

/// Returns true if the rules need no comparison with those of the writer.
fn is_exempt(
    object: &dyn Object,
    old: Option<&dyn Object>,
    requested: &str,
    may: impl FnOnce(Access<'_>) -> bool,
) -> bool {
    let (meta, role) = (object.metadata(), bound_role(object));
    let (verb, resource, name) = match &role {
        Some(role) => ("bind", resource_of(role), role.name.as_str()),
        None => ("escalate", object.info().plural, requested),
    };
    let access = Access {
        verb,
        group: GROUP,
        resource,
        namespace: &meta.namespace,
        name,
        ..Access::default()
    };
    may(access) || old.is_some_and(|old| is_only_released(object, old))
}

/// Returns the role of a binding; `None` for other objects.
fn bound_role(object: &dyn Object) -> Option<RoleRef> {
    let role = match object.downcast_ref::<ClusterRoleBinding>() {
        Some(binding) => &binding.role_ref,
        None => &object.downcast_ref::<RoleBinding>()?.role_ref,
    };
    Some(role.clone().unwrap_or_default())
}

fn resource_of(role: &RoleRef) -> &'static str {
    if role.kind == "Role" { "roles" } else { "clusterroles" }
}

/// Checks that the user has all these permissions in a namespace, or in the whole cluster if it is empty.
fn require(index: &RbacIndex, user: &UserInfo, namespace: &str, rules: &[PolicyRule]) -> Result<(), EscalationError> {
    let missing = missing(index.rules_of(user, namespace), rules).ok_or_else(|| {
        forbidden(
            "the role is too large to be compared with the permissions of the user; split it, or ask for the verb \
             `escalate` or `bind`",
        )
    })?;
    if missing.is_empty() {
        return Ok(());
    }
    let mut lines: Vec<String> = joined(missing).iter().map(describe).collect();
    lines.sort();
    lines.dedup();
    Err(forbidden(&format!(
        "user {:?} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
        user.username,
        quoted(&user.groups),
        lines.join("\n")
    )))
}

/// Returns the first single permissions in `wanted` that no rule in `held` covers; `None` if it takes too much work to find them.
/// A small rule can stand for billions of permissions (I9).
fn missing<'a>(held: impl Iterator<Item = &'a PolicyRule>, wanted: &[PolicyRule]) -> Option<Vec<PolicyRule>> {
    let mut bytes_left = GRANT_COMPARISON_BYTES;
    let mut spend = |bytes: usize| {
        bytes_left = bytes_left.checked_sub(bytes)?;
        Some(())
    };
    let mut sized = Vec::new();
    for rule in held {
        let bytes = rule.encoded_len();
        spend(bytes)?;
        sized.push((rule, bytes));
    }
    // Users often pass on a role that they have. Its rules need not be split, however large they are.
    let mut others = Vec::new();
    for rule in wanted {
        let bytes = rule.encoded_len();
        spend(sized.iter().map(|(_, own)| if *own == bytes { bytes } else { 1 }).sum())?;
        if !sized.iter().any(|(own, own_bytes)| *own_bytes == bytes && *own == rule) {
            others.push(rule);
        }
    }
    if others.iter().copied().map(part_count).fold(0, usize::saturating_add) > GRANTED_PERMISSIONS {
        return None;
    }
    let (mut missing, mut missing_bytes) = (Vec::new(), 0);
    'parts: for part in others.into_iter().flat_map(split) {
        let part_bytes = part.encoded_len();
        for (rule, bytes) in &sized {
            spend(bytes + part_bytes)?;
            if covers(rule, &part) {
                continue 'parts;
            }
        }
        missing.push(part);
        missing_bytes += part_bytes;
        if missing_bytes >= MISSING_PERMISSIONS_BYTES {
            break;
        }
    }
    Some(missing)
}

fn forbidden(why: &str) -> EscalationError {
    EscalationError::Forbidden(why.to_owned())
}

/// Joins single rights that differ only in their verb.
fn joined(parts: Vec<PolicyRule>) -> Vec<PolicyRule> {
    let mut rules: Vec<PolicyRule> = Vec::new();
    for part in parts {
        let is_similar = |rule: &&mut PolicyRule| {
            rule.api_groups == part.api_groups
                && rule.resources == part.resources
                && rule.resource_names == part.resource_names
                && rule.non_resource_urls == part.non_resource_urls
        };
        match rules.iter_mut().find(is_similar) {
            Some(rule) => rule.verbs.extend(part.verbs),
            None => rules.push(part),
        }
    }
    rules
}

fn everything() -> [PolicyRule; 2] {
    let all = || vec![ALL.to_owned()];
    [
        PolicyRule {
            verbs: all(),
            api_groups: all(),
            resources: all(),
            ..PolicyRule::default()
        },
        PolicyRule {
            verbs: all(),
            non_resource_urls: all(),
            ..PolicyRule::default()
        },
    ]
}

/// True if the change affects only what the garbage collector writes: owners and finalizers.
pub fn is_only_released(object: &dyn Object, old: &dyn Object) -> bool {
    let mut changed = object.clone_object();
    let meta = old.metadata();
    let own = changed.metadata_mut();
    own.owner_references.clone_from(&meta.owner_references);
    own.finalizers.clone_from(&meta.finalizers);
    own.managed_fields.clone_from(&meta.managed_fields);
    own.resource_version.clone_from(&meta.resource_version);
    changed.is_equal(old)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_kinds::testing::mk_meta;
    use trireme_proto::api::rbac::v1::{AggregationRule, Subject};
    use trireme_world::{Mutation, World};

    use super::*;

    fn rule(verbs: &[&str], resource: &str) -> PolicyRule {
        PolicyRule {
            verbs: verbs.iter().map(|verb| (*verb).to_owned()).collect(),
            api_groups: vec![if resource.contains("role") {
                GROUP.into()
            } else {
                String::new()
            }],
            resources: vec![resource.into()],
            ..PolicyRule::default()
        }
    }

    fn cluster_role(name: &str, rules: Vec<PolicyRule>) -> ClusterRole {
        ClusterRole {
            metadata: Some(mk_meta("", name)),
            rules,
            ..ClusterRole::default()
        }
    }

    fn binding(namespace: &str, role: &str, user: &str) -> RoleBinding {
        RoleBinding {
            metadata: Some(mk_meta(namespace, &format!("{role}-{user}"))),
            subjects: vec![Subject {
                kind: "User".into(),
                name: user.into(),
                ..Subject::default()
            }],
            role_ref: Some(RoleRef {
                api_group: GROUP.into(),
                kind: "ClusterRole".into(),
                name: role.into(),
            }),
        }
    }

    /// In `shop`, `ann` may read and delete pods, and `bob` may bind and escalate roles. `joe` may escalate anywhere.
    fn index() -> RbacIndex {
        let (mut world, mut index) = (World::new(), RbacIndex::default());
        let wide = binding("", "operator", "joe");
        let objects: Vec<Arc<dyn Object>> = vec![
            Arc::new(cluster_role("pods", vec![rule(&["get", "delete"], "pods")])),
            Arc::new(cluster_role("secrets", vec![rule(&["get"], "secrets")])),
            Arc::new(cluster_role(
                "grant",
                vec![rule(&["bind"], "clusterroles"), rule(&["escalate"], "roles")],
            )),
            Arc::new(binding("shop", "pods", "ann")),
            Arc::new(binding("shop", "grant", "bob")),
            Arc::new(cluster_role("operator", vec![rule(&["escalate"], "clusterroles")])),
            Arc::new(ClusterRoleBinding {
                metadata: wide.metadata,
                subjects: wide.subjects,
                role_ref: wide.role_ref,
            }),
        ];
        for (revision, object) in (1..).zip(objects) {
            index.apply(&world.apply(Mutation::Put(object), revision).expect("a change"));
        }
        index
    }

    fn check(user: &str, object: &dyn Object, old: Option<&dyn Object>) -> Result<(), EscalationError> {
        let user = UserInfo {
            username: user.into(),
            groups: vec!["staff".into()],
            ..UserInfo::default()
        };
        check_escalation(&index(), &user, object, old, "")
    }

    fn role(namespace: &str, verbs: &[&str], resource: &str) -> Role {
        Role {
            metadata: Some(mk_meta(namespace, "new")),
            rules: vec![rule(verbs, resource)],
        }
    }

    #[test]
    fn nobody_grants_what_they_do_not_have() {
        assert!(check("ann", &role("shop", &["get"], "pods"), None).is_ok());
        assert!(check("ann", &role("bank", &["get"], "pods"), None).is_err());
        assert!(check("ann", &cluster_role("new", vec![rule(&["get"], "pods")]), None).is_err());
        let error = check("ann", &role("shop", &["get", "list", "watch"], "pods"), None).expect_err("refused");
        assert_eq!(
            error.to_string(),
            "user \"ann\" (groups=[\"staff\"]) is attempting to grant RBAC permissions not currently held:\n\
             {APIGroups:[\"\"], Resources:[\"pods\"], Verbs:[\"list\" \"watch\"]}"
        );
        assert!(check("bob", &role("shop", &["*"], "secrets"), None).is_ok());
        assert!(check("bob", &role("bank", &["*"], "secrets"), None).is_err());
    }

    #[test]
    fn escalate_with_names_needs_the_name_in_the_request() {
        let mut named = rule(&["escalate"], "roles");
        named.resource_names = vec!["new".to_owned()];
        let (mut world, mut index) = (World::new(), RbacIndex::default());
        let objects: [Arc<dyn Object>; 2] = [
            Arc::new(cluster_role("one", vec![named])),
            Arc::new(binding("shop", "one", "eve")),
        ];
        for (revision, object) in (1..).zip(objects) {
            index.apply(&world.apply(Mutation::Put(object), revision).expect("a change"));
        }
        let eve = UserInfo {
            username: "eve".into(),
            ..UserInfo::default()
        };
        for (requested, is_allowed) in [("new", true), ("", false)] {
            let checked = check_escalation(&index, &eve, &role("shop", &["get"], "secrets"), None, requested);
            assert_eq!(checked.is_ok(), is_allowed, "{requested:?}");
        }
    }

    #[test]
    fn nobody_binds_what_they_do_not_have() {
        assert!(check("ann", &binding("shop", "pods", "eve"), None).is_ok());
        assert!(check("ann", &binding("shop", "secrets", "eve"), None).is_err());
        assert!(check("ann", &binding("bank", "pods", "eve"), None).is_err());
        assert!(check("bob", &binding("shop", "secrets", "eve"), None).is_ok());
        let missing = check("ann", &binding("shop", "none", "eve"), None).expect_err("refused");
        assert_eq!(
            missing.to_string(),
            "clusterroles.rbac.authorization.k8s.io \"none\" not found"
        );
    }

    #[test]
    fn aggregation_needs_everything_or_escalate() {
        let mut role = cluster_role("new", Vec::new());
        assert!(check("ann", &role, None).is_ok());
        role.aggregation_rule = Some(AggregationRule::default());
        assert!(check("ann", &role, None).is_err());
        assert!(check("joe", &role, None).is_ok());
        assert!(check("ann", &cluster_role("new", Vec::new()), Some(&role)).is_err());
    }

    #[test]
    fn finalizers_may_go_without_the_permissions() {
        let mut old = role("shop", &["get"], "secrets");
        old.metadata.get_or_insert_default().finalizers = vec!["example.com/x".into()];
        assert!(check("ann", &role("shop", &["get"], "secrets"), Some(&old)).is_ok());
        assert!(check("ann", &role("shop", &["list"], "secrets"), Some(&old)).is_err());
    }

    #[test]
    fn the_comparison_of_a_role_is_bounded() {
        let mut huge = rule(&vec!["get"; 1_000], "pods");
        huge.api_groups = vec![String::new(); 1_000];
        huge.resources = vec!["pods".to_owned(); 1_000];
        let mut written = role("shop", &[], "pods");
        written.rules = vec![huge];
        let refused = check("ann", &written, None).expect_err("refused");
        assert!(refused.to_string().contains("too large"), "{refused}");
        assert!(check("bob", &written, None).is_ok());
        assert_eq!(missing(written.rules.iter(), &written.rules), Some(Vec::new()));

        let many = [rule(&vec!["get"; GRANTED_PERMISSIONS], "pods")];
        assert_eq!(missing([rule(&["get"], "pods")].iter(), &many), Some(Vec::new()));
        let named = missing([].iter(), &many).expect("compared");
        assert!((1..MISSING_PERMISSIONS_BYTES).contains(&named.len()));
        let long = "x".repeat(GRANT_COMPARISON_BYTES / 1_000);
        assert_eq!(missing([rule(&["get", &long], "pods")].iter(), &many), None);
    }

    #[test]
    fn a_subject_that_a_binding_repeats_counts_once() {
        let (mut world, mut index) = (World::new(), index());
        let mut repeated = binding("shop", "pods", "eve");
        repeated.subjects = vec![repeated.subjects[0].clone(); 100];
        index.apply(&world.apply(Mutation::Put(Arc::new(repeated)), 1).expect("a change"));
        let eve = UserInfo {
            username: "eve".into(),
            ..UserInfo::default()
        };
        assert_eq!(index.rules_of(&eve, "shop").count(), 1);
    }
}
