//! Index of roles and bindings by user and group. It follows the changes of these objects.
//!
//! A decision looks at the bindings of the user and of its groups only. Each role has a summary of its rules, so that most
//! roles that do not apply are skipped without comparing texts.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use slab::Slab;
use trireme_apimachinery::{
    kind_info::KindInfo,
    limits::{CHEAP_DECISION_BYTES, DECISION_ITEM_MIN_BYTES},
};
use trireme_kinds::{kind::Kind, object::ObjectKey};
use trireme_proto::api::{
    authentication::v1::UserInfo,
    rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject},
};
use trireme_world::{Change, World};

use super::{ALL, Access, allows_path, role_rules::RoleRules};

/// Prefix of the names of service accounts as users.
const ACCOUNT_PREFIX: &str = "system:serviceaccount:";

/// Roles and bindings of the cluster.
#[derive(Debug, Default)]
pub struct RbacIndex {
    roles: Slab<RoleEntry>,
    /// Cluster roles have no namespace.
    role_ids: BTreeMap<ObjectKey, usize>,
    users: BTreeMap<String, Bindings>,
    groups: BTreeMap<String, Bindings>,
}

/// A decision needs more than [`CHEAP_DECISION_BYTES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the roles of this namespace take too long to check; make them smaller")]
pub struct TooCostly;

/// Kind of a binding's subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubjectKind {
    /// A user, or a service account.
    User,
    /// A group.
    Group,
}

/// The binding that allows an access.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant<'a> {
    /// The binding. Cluster role bindings have no namespace.
    pub binding: &'a ObjectKey,
    /// The role. Cluster roles have no namespace.
    pub role: &'a ObjectKey,
    /// Kind of the subject.
    pub subject_kind: SubjectKind,
    /// Name of the user or group.
    pub subject: &'a str,
}

impl std::fmt::Display for Grant<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = |key: &ObjectKey| if key.namespace.is_empty() { "Cluster" } else { "" };
        let binding = match self.binding.namespace.as_str() {
            "" => self.binding.name.clone(),
            namespace => format!("{}/{namespace}", self.binding.name),
        };
        write!(
            formatter,
            "RBAC: allowed by {}RoleBinding {binding:?} of {}Role {:?} to {:?} {:?}",
            kind(self.binding),
            kind(self.role),
            self.role.name,
            self.subject_kind,
            self.subject
        )
    }
}

/// Bindings of one subject, sorted by namespace. Those for the whole cluster have none. One binding can have tens of thousands of
/// subjects, and a map would take 600 bytes more for each.
#[derive(Debug, Default)]
struct Bindings(Vec<Binding>);

#[derive(Debug)]
struct Binding {
    /// Shared by all subjects, because names can be long.
    key: Arc<ObjectKey>,
    role: usize,
}

#[derive(Debug)]
struct RoleEntry {
    key: ObjectKey,
    /// `None` if the role does not exist.
    rules: Option<RoleRules>,
    summary: Summary,
    /// Counted size that a decision reads. Cluster roles count nothing, because no tenant writes them.
    bytes: usize,
    /// Number of bindings that refer to the role, once for each subject.
    uses: usize,
}

/// Sets of verbs, groups and resources, each with one bit for many values. A value whose bit is missing is not in the set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Summary {
    verbs: u64,
    groups: u64,
    resources: u64,
}

impl Summary {
    fn of_rules(rules: &[PolicyRule]) -> Self {
        let mut summary = Self::default();
        for rule in rules {
            summary.verbs |= bits(&rule.verbs);
            summary.groups |= bits(&rule.api_groups);
            summary.resources |= bits(&rule.resources);
        }
        summary
    }

    fn of_access(access: Access<'_>) -> Self {
        Self {
            verbs: bit(access.verb),
            groups: bit(access.group),
            resources: bit(access.resource),
        }
    }

    fn may_include(self, access: Self) -> bool {
        self.verbs & access.verbs != 0 && self.groups & access.groups != 0 && self.resources & access.resources != 0
    }
}

/// Returns the bits of values. Subresources count as their resource.
fn bits(values: &[String]) -> u64 {
    let all = values.iter().map(|value| match value.split('/').next() {
        Some(ALL) | None => u64::MAX,
        Some(value) => bit(value),
    });
    all.fold(0, |all, bits| all | bits)
}

/// Returns one of 64 bits for a value (FNV-1a).
fn bit(value: &str) -> u64 {
    let hash = value.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    1 << (hash >> 58)
}

impl RbacIndex {
    /// Makes the index of a world.
    pub fn of(world: &World) -> Self {
        let mut index = Self::default();
        let kinds: [&'static KindInfo; 4] = const {
            [
                &ClusterRole::INFO,
                &Role::INFO,
                &ClusterRoleBinding::INFO,
                &RoleBinding::INFO,
            ]
        };
        for info in kinds {
            for object in world.list_objects(info, "") {
                index.apply(&Change {
                    info,
                    key: object.key(),
                    old: None,
                    new: Some(object.clone()),
                });
            }
        }
        index
    }

    /// Applies a change of any object.
    pub fn apply(&mut self, change: &Change) {
        if let Some((_, role)) = change.of::<ClusterRole>() {
            self.set_role(&change.key, role.map(|role| role.rules.clone()));
        } else if let Some((_, role)) = change.of::<Role>() {
            self.set_role(&change.key, role.map(|role| role.rules.clone()));
        } else if let Some((old, new)) = change.of::<ClusterRoleBinding>() {
            self.unbind(&change.key, old.map_or(&[], |binding| &binding.subjects));
            if let Some(binding) = new {
                self.bind(&change.key, binding.role_ref.as_ref(), &binding.subjects);
            }
        } else if let Some((old, new)) = change.of::<RoleBinding>() {
            self.unbind(&change.key, old.map_or(&[], |binding| &binding.subjects));
            if let Some(binding) = new {
                self.bind(&change.key, binding.role_ref.as_ref(), &binding.subjects);
            }
        }
    }

    /// Returns the binding that allows the access, if there is one.
    pub fn decide(&self, user: &UserInfo, access: Access<'_>) -> Option<Grant<'_>> {
        self.decide_within(user, access, usize::MAX).ok()?
    }

    /// Decides likewise, in a time that no tenant can prolong.
    ///
    /// # Errors
    /// If the bindings and roles of the namespace are too large, and no cluster role binding allows the access.
    pub fn decide_cheaply(&self, user: &UserInfo, access: Access<'_>) -> Result<Option<Grant<'_>>, TooCostly> {
        self.decide_within(user, access, CHEAP_DECISION_BYTES)
    }

    /// Returns the binding that allows the verb for a path that is no resource, if there is one.
    pub fn decide_path(&self, user: &UserInfo, verb: &str, path: &str) -> Option<Grant<'_>> {
        let is_allowed = |rules: &RoleRules| rules.all().iter().any(|rule| allows_path(rule, verb, path));
        self.find(user, "", usize::MAX, |_| true, is_allowed).ok()?
    }

    /// Returns all rules that apply to the user in a namespace, or in the whole cluster if it is empty. Each role counts once.
    pub fn rules_of<'a>(&'a self, user: &'a UserInfo, namespace: &'a str) -> impl Iterator<Item = &'a PolicyRule> {
        let mut seen = BTreeSet::new();
        self.bindings_of(user)
            .flat_map(move |(_, _, bindings)| bindings.in_namespace(namespace))
            .filter(move |binding| seen.insert(binding.role))
            .flat_map(|binding| self.roles[binding.role].rules.iter().flat_map(RoleRules::all))
    }

    /// Returns the rules of the role that a binding in `namespace` refers to; `None` if the role does not exist.
    pub fn rules_of_role(&self, role: &RoleRef, namespace: &str) -> Option<&[PolicyRule]> {
        let id = self.role_ids.get(&role_key(role, namespace))?;
        self.roles[*id].rules.as_ref().map(RoleRules::all)
    }

    /// Returns a grant for each user and group that may do this, sorted by kind and name.
    pub fn who_can(&self, access: Access<'_>) -> Vec<Grant<'_>> {
        let users = self.users.iter().map(|entry| (SubjectKind::User, entry));
        let groups = self.groups.iter().map(|entry| (SubjectKind::Group, entry));
        // Thousands of subjects can have one role.
        let mut verdicts = BTreeMap::new();
        let mut is_allowed = |binding: &&Binding| {
            let rules = self.roles[binding.role].rules.as_ref();
            *verdicts
                .entry(binding.role)
                .or_insert_with(|| rules.is_some_and(|rules| rules.allow(access)))
        };
        users
            .chain(groups)
            .filter_map(|(kind, (name, bindings))| {
                let binding = bindings.in_namespace(access.namespace).find(&mut is_allowed)?;
                Some(self.grant(kind, name, binding))
            })
            .collect()
    }

    fn decide_within(&self, user: &UserInfo, access: Access<'_>, bytes: usize) -> Result<Option<Grant<'_>>, TooCostly> {
        let wanted = Summary::of_access(access);
        let may_apply = |summary: Summary| summary.may_include(wanted);
        self.find(user, access.namespace, bytes, may_apply, |rules| rules.allow(access))
    }

    fn find(
        &self,
        user: &UserInfo,
        namespace: &str,
        mut bytes_left: usize,
        may_apply: impl Fn(Summary) -> bool,
        is_allowed: impl Fn(&RoleRules) -> bool,
    ) -> Result<Option<Grant<'_>>, TooCostly> {
        // Many small bindings can refer to one large role.
        let mut seen = BTreeSet::new();
        let mut outcome = Ok(None);
        for (kind, name, bindings) in self.bindings_of(user) {
            for binding in bindings.in_namespace(namespace) {
                let role = &self.roles[binding.role];
                let mut fits = |bytes: usize| {
                    let rest = bytes_left.checked_sub(if binding.key.namespace.is_empty() { 0 } else { bytes });
                    match rest {
                        Some(rest) => bytes_left = rest,
                        None => outcome = Err(TooCostly),
                    }
                    rest.is_some()
                };
                if !fits(DECISION_ITEM_MIN_BYTES) {
                    break;
                }
                if may_apply(role.summary)
                    && seen.insert(binding.role)
                    && fits(role.bytes)
                    && role.rules.as_ref().is_some_and(&is_allowed)
                {
                    return Ok(Some(self.grant(kind, name, binding)));
                }
            }
        }
        outcome
    }

    /// Returns the bindings of the user and of its groups. Each group counts once: a review can repeat one.
    fn bindings_of<'a>(&'a self, user: &UserInfo) -> impl Iterator<Item = (SubjectKind, &'a str, &'a Bindings)> {
        let mut seen = BTreeSet::new();
        let own = self.users.get_key_value(&user.username);
        let own = own.map(|(name, bindings)| (SubjectKind::User, name.as_str(), bindings));
        let groups = user.groups.iter().filter_map(move |group| {
            let (name, bindings) = self.groups.get_key_value(group)?;
            seen.insert(name)
                .then_some((SubjectKind::Group, name.as_str(), bindings))
        });
        own.into_iter().chain(groups)
    }

    fn grant<'a>(&'a self, subject_kind: SubjectKind, subject: &'a str, binding: &'a Binding) -> Grant<'a> {
        Grant {
            binding: &binding.key,
            role: &self.roles[binding.role].key,
            subject_kind,
            subject,
        }
    }

    fn set_role(&mut self, key: &ObjectKey, rules: Option<Vec<PolicyRule>>) {
        let id = self.role_id(key);
        let role = &mut self.roles[id];
        role.summary = Summary::of_rules(rules.as_deref().unwrap_or_default());
        role.rules = rules.map(RoleRules::new);
        if !key.namespace.is_empty() {
            role.bytes = role.rules.as_ref().map_or(0, RoleRules::decision_bytes);
        }
        self.forget_unused(id);
    }

    /// Returns the id of a role, which need not exist.
    fn role_id(&mut self, key: &ObjectKey) -> usize {
        if let Some(id) = self.role_ids.get(key) {
            return *id;
        }
        let id = self.roles.insert(RoleEntry {
            key: key.clone(),
            rules: None,
            summary: Summary::default(),
            bytes: 0,
            uses: 0,
        });
        self.role_ids.insert(key.clone(), id);
        id
    }

    fn forget_unused(&mut self, id: usize) {
        if self.roles[id].rules.is_none() && self.roles[id].uses == 0 {
            let role = self.roles.remove(id);
            self.role_ids.remove(&role.key);
        }
    }

    fn bind(&mut self, key: &ObjectKey, role: Option<&RoleRef>, subjects: &[Subject]) {
        let Some(role) = role else { return };
        let id = self.role_id(&role_key(role, &key.namespace));
        let shared = Arc::new(key.clone());
        for (kind, name) in subject_names(subjects, &key.namespace) {
            self.roles[id].uses += 1;
            let bindings = self.bindings_by(kind).entry(name).or_default();
            let binding = Binding {
                key: Arc::clone(&shared),
                role: id,
            };
            bindings.add(binding);
        }
        self.forget_unused(id);
    }

    fn unbind(&mut self, key: &ObjectKey, subjects: &[Subject]) {
        for (kind, name) in subject_names(subjects, &key.namespace) {
            let by_name = self.bindings_by(kind);
            let Some(bindings) = by_name.get_mut(&name) else {
                continue;
            };
            let removed = bindings.remove(key);
            if bindings.0.is_empty() {
                by_name.remove(&name);
            }
            for role in removed {
                self.roles[role].uses -= 1;
                self.forget_unused(role);
            }
        }
    }

    fn bindings_by(&mut self, kind: SubjectKind) -> &mut BTreeMap<String, Bindings> {
        match kind {
            SubjectKind::User => &mut self.users,
            SubjectKind::Group => &mut self.groups,
        }
    }
}

impl Bindings {
    /// Returns the places of the bindings that are in exactly this namespace.
    fn places(&self, namespace: &str) -> Range<usize> {
        let start = self
            .0
            .partition_point(|binding| binding.key.namespace.as_str() < namespace);
        let end = self
            .0
            .partition_point(|binding| binding.key.namespace.as_str() <= namespace);
        start..end
    }

    fn in_namespace(&self, namespace: &str) -> impl Iterator<Item = &Binding> {
        let own = if namespace.is_empty() {
            0..0
        } else {
            self.places(namespace)
        };
        self.0[self.places("")].iter().chain(&self.0[own])
    }

    fn add(&mut self, binding: Binding) {
        // Most subjects have one binding.
        self.0.reserve_exact(usize::from(self.0.is_empty()));
        let place = self.places(&binding.key.namespace).end;
        self.0.insert(place, binding);
    }

    /// Removes a binding. Returns the id of its role, if the binding was there.
    fn remove(&mut self, key: &ObjectKey) -> Vec<usize> {
        let places = self.places(&key.namespace);
        let removed = self.0.extract_if(places, |binding| *binding.key == *key);
        removed.map(|binding| binding.role).collect()
    }
}

/// Returns the key of a role. A binding in a namespace can refer to a role there, or to a cluster role.
fn role_key(role: &RoleRef, namespace: &str) -> ObjectKey {
    let namespace = if role.kind == "Role" { namespace } else { "" };
    ObjectKey::new(namespace, role.name.as_str())
}

/// Returns each subject once. A repeated one would multiply the cost of each decision about it, and of the binding's removal.
fn subject_names(subjects: &[Subject], namespace: &str) -> BTreeSet<(SubjectKind, String)> {
    let names = subjects.iter().filter_map(|subject| subject_name(subject, namespace));
    names.collect()
}

fn subject_name(subject: &Subject, namespace: &str) -> Option<(SubjectKind, String)> {
    match subject.kind.as_str() {
        "User" => Some((SubjectKind::User, subject.name.clone())),
        "Group" => Some((SubjectKind::Group, subject.name.clone())),
        "ServiceAccount" => {
            let namespace = match subject.namespace.as_str() {
                "" => namespace,
                own => own,
            };
            let name = format!("{ACCOUNT_PREFIX}{namespace}:{}", subject.name);
            (!namespace.is_empty()).then_some((SubjectKind::User, name))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::{object::Object, testing::mk_meta};
    use trireme_world::Mutation;

    use super::*;

    /// A world whose changes reach an index.
    #[derive(Default)]
    struct Cluster {
        world: World,
        index: RbacIndex,
    }

    impl Cluster {
        fn change(&mut self, mutation: Mutation) {
            let revision = self.world.revision() + 1;
            if let Some(change) = self.world.apply(mutation, revision) {
                self.index.apply(&change);
            }
        }

        fn put(&mut self, object: impl Object) {
            self.change(Mutation::Put(Arc::new(object)));
        }

        fn remove<K: Kind>(&mut self, namespace: &str, name: &str) {
            self.change(Mutation::Remove {
                info: const { &K::INFO },
                key: ObjectKey::new(namespace, name),
            });
        }

        fn role(&mut self, namespace: &str, name: &str, verb: &str, resource: &str) {
            let rules = vec![PolicyRule {
                verbs: vec![verb.into()],
                api_groups: vec![String::new()],
                resources: vec![resource.into()],
                ..PolicyRule::default()
            }];
            let metadata = Some(mk_meta(namespace, name));
            if namespace.is_empty() {
                self.put(ClusterRole {
                    metadata,
                    rules,
                    ..ClusterRole::default()
                });
            } else {
                self.put(Role { metadata, rules });
            }
        }

        fn bind(&mut self, namespace: &str, name: &str, role: (&str, &str), subject: (&str, &str)) {
            let metadata = Some(mk_meta(namespace, name));
            let role_ref = Some(RoleRef {
                kind: role.0.into(),
                name: role.1.into(),
                api_group: super::super::GROUP.into(),
            });
            let subjects = vec![Subject {
                kind: subject.0.into(),
                name: subject.1.into(),
                ..Subject::default()
            }];
            if namespace.is_empty() {
                self.put(ClusterRoleBinding {
                    metadata,
                    subjects,
                    role_ref,
                });
            } else {
                self.put(RoleBinding {
                    metadata,
                    subjects,
                    role_ref,
                });
            }
        }

        fn may(&self, user: &str, groups: &[&str], verb: &str, resource: &str, namespace: &str) -> bool {
            let user = UserInfo {
                username: user.into(),
                groups: groups.iter().map(|group| (*group).to_owned()).collect(),
                ..UserInfo::default()
            };
            let access = Access {
                verb,
                resource,
                namespace,
                ..Access::default()
            };
            self.index.decide(&user, access).is_some()
        }
    }

    #[test]
    fn bindings_grant_within_their_scope() {
        let mut cluster = Cluster::default();
        cluster.role("", "reader", "get", "pods");
        cluster.role("shop", "writer", "create", "pods");
        cluster.bind("", "all", ("ClusterRole", "reader"), ("Group", "staff"));
        cluster.bind("shop", "some", ("ClusterRole", "reader"), ("User", "ann"));
        cluster.bind("shop", "own", ("Role", "writer"), ("ServiceAccount", "robot"));
        // A role of another namespace is not what this refers to.
        cluster.bind("bank", "own", ("Role", "writer"), ("User", "ann"));
        for (user, groups, verb, namespace, expected) in [
            ("bob", &["staff"][..], "get", "shop", true),
            ("bob", &["staff"], "get", "", true),
            ("bob", &["staff"], "create", "shop", false),
            ("staff", &[], "get", "shop", false),
            ("ann", &[], "get", "shop", true),
            ("ann", &[], "get", "bank", false),
            ("ann", &[], "get", "", false),
            ("ann", &[], "create", "bank", false),
            ("system:serviceaccount:shop:robot", &[], "create", "shop", true),
            ("system:serviceaccount:bank:robot", &[], "create", "shop", false),
            ("system:serviceaccount:shop:robot", &[], "create", "bank", false),
        ] {
            let actual = cluster.may(user, groups, verb, "pods", namespace);
            assert_eq!(actual, expected, "{user} {groups:?} {verb} in {namespace:?}");
        }
    }

    #[test]
    fn the_index_follows_changes() {
        let mut cluster = Cluster::default();
        let may = |cluster: &Cluster, verb: &str| cluster.may("ann", &[], verb, "pods", "shop");
        // The binding comes before its role.
        cluster.bind("", "b", ("ClusterRole", "r"), ("User", "ann"));
        assert!(!may(&cluster, "get"));
        cluster.role("", "r", "get", "pods");
        assert!(may(&cluster, "get"));
        cluster.role("", "r", "list", "pods");
        assert!(!may(&cluster, "get") && may(&cluster, "list"));
        cluster.bind("", "b", ("ClusterRole", "r"), ("User", "bob"));
        assert!(!may(&cluster, "list"));
        cluster.bind("", "b", ("ClusterRole", "r"), ("User", "ann"));
        cluster.remove::<ClusterRole>("", "r");
        assert!(!may(&cluster, "list"));
        cluster.role("", "r", "list", "pods");
        assert!(may(&cluster, "list"));
        cluster.remove::<ClusterRoleBinding>("", "b");
        assert!(!may(&cluster, "list"));
        cluster.remove::<ClusterRole>("", "r");
        assert!(cluster.index.users.is_empty() && cluster.index.roles.is_empty() && cluster.index.role_ids.is_empty());
    }

    #[test]
    fn a_subjects_bindings_are_found_in_any_order() {
        let mut cluster = Cluster::default();
        cluster.role("", "reader", "get", "pods");
        cluster.role("", "lister", "list", "pods");
        for (namespace, role) in [("c", "reader"), ("a", "reader"), ("", "lister"), ("b", "reader")] {
            cluster.bind(namespace, "same", ("ClusterRole", role), ("User", "ann"));
        }
        cluster.remove::<RoleBinding>("b", "same");
        for (namespace, may_get) in [("", false), ("a", true), ("ab", false), ("b", false), ("c", true)] {
            assert_eq!(
                cluster.may("ann", &[], "get", "pods", namespace),
                may_get,
                "{namespace}"
            );
            assert!(cluster.may("ann", &[], "list", "pods", namespace), "{namespace}");
        }
    }

    #[test]
    fn a_role_counts_once_however_often_it_is_bound() {
        let mut cluster = Cluster::default();
        cluster.role("shop", "reader", "get", "pods");
        cluster.role("shop", "writer", "create", "pods");
        for name in ["a", "b", "c"] {
            cluster.bind("shop", name, ("Role", "reader"), ("User", "ann"));
        }
        cluster.bind("shop", "d", ("Role", "reader"), ("Group", "staff"));
        cluster.bind("shop", "e", ("Role", "writer"), ("Group", "staff"));
        let ann = UserInfo {
            username: "ann".into(),
            groups: vec!["staff".into()],
            ..UserInfo::default()
        };
        assert_eq!(cluster.index.rules_of(&ann, "shop").count(), 2);
        let examined = std::cell::Cell::new(0);
        let refuse = |_: &RoleRules| {
            examined.set(examined.get() + 1);
            false
        };
        assert_eq!(cluster.index.find(&ann, "shop", usize::MAX, |_| true, refuse), Ok(None));
        assert_eq!(examined.get(), 2);
        assert!(cluster.may("ann", &["staff"], "create", "pods", "shop"));
    }

    #[test]
    fn a_repeated_group_counts_once() {
        let mut cluster = Cluster::default();
        cluster.bind("shop", "a", ("Role", "reader"), ("Group", "staff"));
        cluster.bind("shop", "b", ("Role", "reader"), ("Group", "guests"));
        let ann = UserInfo {
            groups: ["staff", "guests", "staff", "others"].map(String::from).to_vec(),
            ..UserInfo::default()
        };
        let names: Vec<&str> = cluster.index.bindings_of(&ann).map(|(_, name, _)| name).collect();
        assert_eq!(names, ["staff", "guests"]);
    }

    #[test]
    fn a_grant_names_its_binding() {
        let mut cluster = Cluster::default();
        cluster.role("", "reader", "get", "pods");
        cluster.bind("shop", "some", ("ClusterRole", "reader"), ("User", "ann"));
        let access = Access {
            verb: "get",
            resource: "pods",
            namespace: "shop",
            ..Access::default()
        };
        let grants = cluster.index.who_can(access);
        assert_eq!(
            grants[0].to_string(),
            r#"RBAC: allowed by RoleBinding "some/shop" of ClusterRole "reader" to User "ann""#
        );
        assert!(
            cluster
                .index
                .who_can(Access {
                    namespace: "",
                    ..access
                })
                .is_empty()
        );
        assert_eq!(RbacIndex::of(&cluster.world).who_can(access), grants);
    }

    #[test]
    fn many_bindings_make_a_decision_costly_unless_a_cluster_role_binding_allows_it() {
        let mut cluster = Cluster::default();
        cluster.role("", "reader", "get", "pods");
        let user = UserInfo {
            username: "ann".into(),
            groups: vec!["staff".into()],
            ..UserInfo::default()
        };
        let access = Access {
            verb: "get",
            resource: "pods",
            namespace: "shop",
            ..Access::default()
        };
        let decide = |cluster: &Cluster| cluster.index.decide_cheaply(&user, access).map(|grant| grant.is_some());
        for number in 0..CHEAP_DECISION_BYTES / DECISION_ITEM_MIN_BYTES {
            cluster.bind("shop", &format!("b{number}"), ("Role", "none"), ("User", "ann"));
        }
        assert_eq!(decide(&cluster), Ok(false));
        cluster.bind("shop", "last", ("ClusterRole", "reader"), ("User", "ann"));
        assert_eq!(decide(&cluster), Err(TooCostly));
        assert!(cluster.index.decide(&user, access).is_some());
        cluster.bind("", "all", ("ClusterRole", "reader"), ("Group", "staff"));
        assert_eq!(decide(&cluster), Ok(true));
    }
}
